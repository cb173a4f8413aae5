"""The dry run of an import of definitions, and what `move_from` predicts with it.

Run it with `tools/test conformance/migration/import_dry_run.py`. TARRY_TEST_SEED and TARRY_TEST_ROUNDS choose the
random files.
"""
import json
import random
import threading
import time
from typing import Any, Callable, Iterator

import pytest
from ctl_rig import FORBIDDEN, NOT_FOUND, REFUSED, Rig, contains
from harness import Broker, parameter, until
from move_site import disguised

pytestmark = pytest.mark.details

HOUR_MS = 3600000
ALL = {"configure": ".*", "write": ".*", "read": ".*"}
ORIGINS: list[dict[str, str]] = [{"product_name": "TarryMQ"}, {}, {"rabbit_version": "3.13.7"},
                                 {"rabbit_version": "4.3.1"}, {"lavinmq_version": "2.11.0"}]
KEYS: dict[str, list[Any]] = {
    "message-ttl": [HOUR_MS, 2 * HOUR_MS], "expires": [HOUR_MS], "max-length": [5, 50], "max-age": ["1h", "7D"],
    "max-length-bytes": [10 ** 7, 10 ** 8], "delivery-limit": [-1, 3, 30], "queue-mode": ["lazy"],
    "overflow": ["drop-head", "reject-publish"], "dead-letter-exchange": ["x", "y"], "ha-mode": ["all"],
    "delayed-retry-min": [100, 200], "delayed-retry-type": ["all", "failed"], "alternate-exchange": ["x"]}
OPERATOR_KEYS = ["message-ttl", "expires", "max-length", "max-length-bytes", "delivery-limit", "delayed-retry-min"]
PATTERNS = ["", "^a", "^b", "[12]$", "^*a", "(?<!a)3", "(?i)^B", "("]   # Only RE2 takes ^*, and nobody the last.
ARGUMENTS = [{}, {}, {"x-queue-type": "classic"}, {"x-queue-type": "quorum"}, {"x-queue-type": "stream"},
             {"x-queue-type": "stream", "x-max-age": "1D"}, {"x-delayed-retry-min": 500}, {"x-max-length": 9},
             {"x-dead-letter-exchange": "x", "x-message-ttl": HOUR_MS}, {"x-stream-source": "a1"},
             {"x-max-length": "many"}]
LISTED = ["type", "durable", "auto_delete", "exclusive", "arguments", "policy", "operator_policy", "retry_rule",
          "effective_policy_definition", "retry_enabled", "keeps_jobs", "dead_letter_queue"]


@pytest.fixture
def rig(broker: Broker) -> Iterator[Rig]:
    with Rig(broker.start()) as one:
        yield one


def policy(name: str, pattern: str, definition: dict[str, Any], **more: Any) -> dict[str, Any]:
    return {"vhost": "/", "name": name, "pattern": pattern, "definition": definition, **more}


def declare(broker: Broker, name: str, messages: int = 0, **arguments: object) -> None:
    broker.api("queues/%2F/" + name, {"durable": True, "arguments": {
        "x-" + key.replace("_", "-"): value for key, value in arguments.items()}}, "PUT")
    for _ in range(messages):
        publish(broker, name)


def publish(broker: Broker, key: str, **properties: object) -> None:
    broker.api("exchanges/%2F/amq.default/publish",
               {"routing_key": key, "payload": "m", "payload_encoding": "string", "properties": properties})


def dry_run(rig: Rig, file: dict[str, Any], *options: str, **how: Any) -> tuple[str, str]:
    return rig.run("import_definitions", "--dry-run", *options, "-", stdin=json.dumps(file).encode(), **how)


def random_file(dice: random.Random, vhost: str) -> dict[str, Any]:
    def some(most: int, make: Callable[[], dict[str, Any]]) -> list[dict[str, Any]]:
        return [{"vhost": vhost, **make()} for _ in range(dice.randint(0, most))]

    def name() -> str:
        return dice.choice("ab") + dice.choice("12345")

    def ranked() -> dict[str, Any]:
        return {"name": f"p{dice.randrange(6)}", "pattern": dice.choice(PATTERNS), "priority": dice.randrange(3)}

    def a_policy(keys: list[str]) -> dict[str, Any]:
        return {**ranked(), "apply-to": dice.choice(["all", "queues", "classic_queues", "quorum_queues", "streams"]),
                "definition": {key: dice.choice(KEYS[key]) for key in dice.sample(keys, dice.randint(1, 3))}}

    return {
        **dice.choice(ORIGINS),
        "vhosts": [{"name": vhost, **dice.choice([{}, {}, {"default_queue_type": "quorum"},
                                                  {"limits": {"max-queues": 7}}])}],
        "permissions": [{"vhost": vhost, "user": "guest", **ALL}],
        "policies": some(5, lambda: a_policy(list(KEYS))),
        "operator_policies": some(2, lambda: a_policy(OPERATOR_KEYS)),
        "retry_rules": some(2, lambda: {**ranked(), **dice.choice([
            {"min": 300}, {"min": 400, "limit": 2, "dead_letter_queue": name()}, {"type": "disabled"},
            {"rate": "5/s"}, {"min": 9, "breaker_failures": 3, "protects": True}])}),
        "exchanges": some(2, lambda: {"name": dice.choice("xy"), **dice.choice([
            {"type": "topic"}, {"type": "fanout"}, {"type": "odd"},
            {"type": "x-delayed-message", "arguments": {"x-delayed-type": "direct"}}])}),
        "queues": some(6, lambda: {"name": name(), "arguments": dice.choice(ARGUMENTS), **dice.choice([
            {}, {}, {}, {"durable": False}, {"retry_override": {"min": 700, "dead_letter_queue": name()}},
            {"flow_override": {"rate": "9/s"}}])}),
        "bindings": some(4, lambda: {"source": dice.choice("xy"), "destination": name()}),
        "schedules": some(1, lambda: {"name": "s", "cron": "0 0 1 1 *", "exchange": "x", "routing_key": name()})}


def queue_states(broker: Broker, vhost: str) -> dict[str, Any]:
    states = {}
    for queue in broker.api("queues/" + vhost):
        if queue["internal"]:
            continue
        state = states[queue["name"]] = {key: queue[key] for key in [*LISTED, "dead_letter_exchange"]}
        state["delivery_limit"] = None if queue["delivery_limit"] == "unlimited" else queue["delivery_limit"]
        if queue["retry_enabled"]:
            effective = broker.api(f"queues/{vhost}/{queue['name']}/retry")["effective"]
            state["retry"] = {key: effective[key] for key in ("min", "max", "type")}
    return states


def as_listed(state: dict[str, Any]) -> dict[str, Any]:
    listed = {key: state.get(key) for key in [*LISTED, "delivery_limit"]}
    listed["dead_letter_exchange"] = state["settings"].get("dead-letter-exchange")
    if "retry" in state:
        listed["retry"] = {key: state["retry"].get(key) for key in ("min", "max", "type")}
    return listed


def objects_in(broker: Broker, vhost: str) -> dict[tuple[Any, ...], Any]:
    export = broker.api("definitions/" + vhost) if vhost in [one["name"] for one in broker.api("vhosts")] else {}
    return {(section, one.get("name"), one.get("source"), one.get("destination")): None if section == "queues" else one
            for section in ("policies", "operator_policies", "retry_rules", "exchanges", "queues", "bindings",
                            "schedules") for one in export.get(section, [])}


def test_the_dry_run_equals_the_import(broker: Broker) -> None:
    dice = random.Random(parameter("seed", 1))
    broker.start()
    seen = {"changed queues": 0, "risks": 0, "changed objects": 0, "reports": 0}
    for vhost in (f"v{n}" for n in range(parameter("rounds", 25))):
        states: dict[str, Any] = {}
        for step in range(4):
            file, objects = random_file(dice, vhost), objects_in(broker, vhost)
            to = "/" + vhost if step > 0 and dice.random() < 0.3 else ""
            answer = broker.api("definitions-dry-run" + to, file)
            assert objects_in(broker, vhost) == objects, file
            report = broker.api("definitions" + to, file)
            # Steps that wait for the disk report later.
            assert sorted(answer["skipped"]) == sorted(report["skipped"] if report else []), file
            for queue in answer["queues"]:
                assert (queue["before"] and as_listed(queue["before"])) == states.get(queue["name"]), file
                states[queue["name"]] = as_listed(queue["after"])
                seen["changed queues"] += queue["before"] is not None
                seen["risks"] += len(queue["risks"])
            assert queue_states(broker, vhost) == states, file
            changes = {(one["section"], one.get("name"), one.get("source"), one.get("destination")):
                       one["before"] is None for one in answer["changes"]
                       if one["section"] not in ("vhosts", "permissions", "parameters")}
            assert changes == {key: key not in objects for key, one in objects_in(broker, vhost).items()
                               if key not in objects or objects[key] != one}, file
            seen["changed objects"] += list(changes.values()).count(False)
            seen["reports"] += len(answer["skipped"])
        broker.api("vhosts/" + vhost, method="DELETE")
    assert all(seen.values()), seen


def test_it_leaves_no_trace_and_shows_no_secret(rig: Rig) -> None:
    broker = rig.broker
    declare(broker, "jobs", 2)
    broker.api("users/kim", {"password": "SECRET-1", "tags": "monitoring"}, "PUT")
    broker.api("users/max", {"password": "SECRET-2", "tags": ""}, "PUT")
    file = {
        "vhosts": [{"name": "new"}], "global_parameters": [{"name": "g", "value": "SECRET-3"}],
        "users": [{"name": "kim", "password": "SECRET-1", "tags": "monitoring"},
                  {"name": "max", "password": "SECRET-4", "tags": "management"}],
        "permissions": [{"user": "max", "vhost": "new", **ALL}],
        "policies": [policy("short", "jobs", {"message-ttl": 1})],
        "retry_rules": [{"vhost": "/", "name": "logged", "pattern": "jobs", "min": 5}],
        "queues": [{"vhost": "new", "name": "q"}],
        "schedules": [{"vhost": "/", "name": "s", "cron": "* * * * *", "routing_key": "jobs", "payload": "SECRET-5"}],
        "parameters": [{"vhost": "/", "component": "shovel", "name": "away", "value": {
            "src-uri": "amqp://", "src-queue": "jobs", "dest-queue": "other",
            "dest-uri": f"amqp://max:SECRET-6@127.0.0.1:{broker.amqp}"}}]}

    def traces() -> list[Any]:
        return [broker.api("definitions"), broker.api("audit"), broker.api("shovels"), broker.log_count("warn|audit"),
                broker.api("overview")["churn_rates"]["queue_created"], broker.api("queues/%2F/jobs")["messages"]]

    before = traces()
    out, err = dry_run(rig, file)
    contains(out, "would create vhost 'new'", "would create queue 'q' in vhost 'new'", "would create schedule 's'",
             "would create shovel 'away' in vhost '/': value (hidden)", "would create global parameter 'g'",
             "would create permissions of user 'max' in vhost 'new'", "would create retry rule 'logged'",
             "would change user 'max': another password_hash, tags [\"management\"] instead of []",
             "would create policy 'short' in vhost '/'", "queue 'jobs' in vhost '/' would get policy \"short\"",
             "queue 'jobs' in vhost '/' can lose messages: message-ttl would be 1 instead of none for later",
             "it holds 2 ready")
    contains(err, "nothing was imported", "create 8 objects and change 1", "1 queue that can lose")
    contains(dry_run(rig, {"users": [{"name": "kim", "tags": "monitoring"}]})[0],
             "would change user 'kim': it would lose its password")
    as_json = dry_run(rig, file, "--format", "json")[0]
    assert json.loads(as_json) == broker.api("definitions-dry-run", file)
    assert "SECRET" not in out + as_json and "'kim'" not in out
    assert traces() == before
    broker.stop()
    assert broker.start().api("definitions") == before[0]


def test_it_counts_all_that_a_queue_holds(rig: Rig) -> None:
    broker = rig.broker
    for name in "busy", "purged", "deleted":
        declare(broker, name, 6, delayed_retry_min=HOUR_MS, job_due_by="header:due")
    publish(broker, "busy", headers={"due": int(time.time() * 1000) + HOUR_MS})
    channel = rig.connect("/").channel()
    tags = [channel.basic_get("busy")[0].delivery_tag for _ in range(4)]
    for tag in tags[:3]:
        channel.basic_reject(tag)
    broker.api("queues/%2F/purged/contents", method="DELETE")
    broker.api("queues/%2F/deleted", method="DELETE")
    file = {"policies": [policy("p", "", {"max-length": 1})], "queues": [{"vhost": "/", "name": "deleted"}]}

    def holdings() -> dict[str, Any]:
        return {one["name"]: {key: count for key, count in one["holds"].items() if count}
                for one in broker.api("definitions-dry-run", file)["queues"]}

    until(lambda: holdings() == {"busy": {"ready": 2, "unacknowledged": 1, "waiting": 3, "planned": 1},
                                 "purged": {"trash": 6}, "deleted": {"trash": 6}}, lambda: str(holdings()))


def test_only_a_change_for_the_worse_is_a_risk(broker: Broker) -> None:
    broker.start()
    mild = {"message-ttl": HOUR_MS, "max-length": 9, "overflow": "reject-publish", "dead-letter-exchange": "x",
            "dead-letter-strategy": "at-least-once"}
    broker.api("definitions", {
        "policies": [policy("p", "^q", mild)], "retry_rules": [{"vhost": "/", "name": "r", "pattern": "^r", "min": 5}],
        "queues": [{"vhost": "/", "name": "q"}, {"vhost": "/", "name": "r"},
                   {"vhost": "/", "name": "s", "arguments": {"x-queue-type": "stream", "x-max-age": "1D"}}]})

    def risks(section: str, entry: dict[str, Any]) -> list[str]:
        answer = broker.api("definitions-dry-run", {"product_name": "TarryMQ", section: [{"vhost": "/", **entry}]})
        return [risk.split()[0] for queue in answer["queues"] for risk in queue["risks"]]

    for key, value, is_risk in (
            ("message-ttl", 2 * HOUR_MS, False), ("message-ttl", 5, True), ("max-length", 10, False),
            ("expires", HOUR_MS, True), ("overflow", "reject-publish-dlx", False), ("overflow", "drop-head", True),
            ("dead-letter-exchange", "y", True), ("dead-letter-routing-key", "k", True), ("delivery-limit", 3, True),
            ("delivery-limit", -1, False), ("dead-letter-strategy", "at-most-once", True)):
        assert risks("policies", policy("p", "^q", {**mild, key: value})) == [key] * is_risk
    assert risks("policies", policy("s", "^s", {"max-age": "7D"})) == []
    assert risks("policies", policy("s", "^s", {"max-age": "1h"})) == ["max-age"]
    rule = {"name": "r", "pattern": "^r", "min": 5}
    assert risks("retry_rules", {**rule, "limit": 3}) == ["delivery-limit"]
    assert risks("retry_rules", {**rule, "max_age": HOUR_MS}) == ["max_age"]
    assert risks("retry_rules", {**rule, "limit": 3, "dead_letter_queue": "dead"}) == []
    assert risks("retry_rules", {**rule, "pattern": "^other"}) == ["keeps_jobs"]


def test_the_exit_status(rig: Rig) -> None:
    declare(rig.broker, "jobs")
    harmless, risky = {"queues": [{"vhost": "/", "name": "new"}]}, {"policies": [policy("p", "", {"expires": 9})]}
    dry_run(rig, harmless, "--strict")
    for file in risky, {"queues": [{"vhost": "/", "name": "jobs", "durable": False}]}:
        dry_run(rig, file)
        dry_run(rig, file, "--strict", status=REFUSED)
        assert json.loads(dry_run(rig, file, "--strict", "--format", "json", status=REFUSED)[0])
    contains(dry_run(rig, {"queues": [{"name": "q"}]}, status=REFUSED)[1], "has no vhost")
    contains(dry_run(rig, {"queues": [{"name": "q"}]}, "--vhost=/")[0], "queue 'q' in vhost '/'")
    dry_run(rig, harmless, "--vhost", "missing", status=NOT_FOUND)
    rig.api("PUT", "users/kim", {"password": "kim", "tags": "policymaker,monitoring"})
    rig.api("PUT", "permissions/%2F/kim", ALL)
    for options in list[str](), ["--vhost=/"]:
        assert not dry_run(rig, risky, "--user", "kim", "--password", "kim", *options, status=FORBIDDEN)[0]
    rig.api("DELETE", "vhosts/%2F")
    contains(dry_run(rig, harmless, "--vhost=/", status=NOT_FOUND)[1], "no vhost '/'")


def test_a_file_that_does_not_fit_takes_no_room_from_clients() -> None:
    with Broker(None, "--memory-limit-bytes", str(96 << 20), "--workers", "1") as broker:
        file = {"queues": [{"vhost": "/", "name": f"q{n}"} for n in range(8000)]}
        answers: list[Any] = []
        asking = threading.Thread(target=lambda: answers.append(broker.api("definitions-dry-run", file)))
        asking.start()
        while asking.is_alive():
            declare(broker, "mine")
            broker.api("queues/%2F/mine", method="DELETE")
        answer, = answers
        assert answer["queues"] and len(answer["queues"]) + len(answer["skipped"]) == 8000
        contains(answer["skipped"][0], "memory_limit_bytes leaves no room")


def move(rig: Rig, old: Broker, management: int, *options: str, **how: Any) -> str:
    return rig.run("move_from", f"amqp://guest:guest@127.0.0.1:{old.amqp}", "--management",
                   f"http://127.0.0.1:{management}", "--dry-run", *options, **how)[1]


def test_a_move_sees_what_the_import_would_do(rig: Rig) -> None:
    with Broker() as old:
        declare(rig.broker, "binned", 1, delayed_retry_min=HOUR_MS)
        rig.api("DELETE", "queues/%2F/binned/contents")
        until(lambda: rig.api("GET", "queues/%2F/binned")["discarded_messages"] == 1, "the trash has the message")
        old.api("policies/%2F/re2", policy("re2", "^*binned", {"expires": 1000}), "PUT")
        err = move(rig, old, old.http, status=REFUSED)
        contains(err, "'binned' in vhost '/': it has messages here", "policy 're2' expires", "because 1 queue")
        old.api("policies/%2F/re2", method="DELETE")
        move(rig, old, old.http)


def test_a_move_knows_the_habits_of_lavinmq(rig: Rig) -> None:
    """The old broker is a TarryMQ that names itself LavinMQ, and hides the fields of its own."""
    def as_lavinmq(path: str, status: int, body: Any) -> tuple[int, Any]:
        if path.startswith("/api/queues?"):
            hidden = "type", "delivery_limit", "retry_enabled", "keeps_jobs"
            body["items"] = [{key: value for key, value in one.items() if key not in hidden} for one in body["items"]]
        if path in ("/api/overview", "/api/definitions"):
            body = {**body, "product_name": "LavinMQ", "lavinmq_version": version}
        return status, body

    version = "2.11.0"
    with Broker() as old, disguised(old, as_lavinmq) as port:
        declare(old, "plain", 1)
        declare(old, "jobs", 1, delayed_retry_min=5)
        declare(old, "log", queue_type="stream")
        move(rig, old, port)
        declare(rig.broker, "jobs", delayed_retry_min=5)
        contains(move(rig, old, port, status=REFUSED),
                 "'jobs' in vhost '/': delivery-limit would be 20 instead of none",
                 "'plain' in vhost '/': a restart would lose", "because 2 queues")
        version = "2.11.0-rc.1"
        contains(move(rig, old, port, status=REFUSED), "'plain'", "because 1 queue")
