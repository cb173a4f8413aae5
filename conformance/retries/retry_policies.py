"""Tests retries from policies, a queue's settings with their sources, and the previews of changes (retry-spec 7).

Run it with `tools/test conformance/retries/retry_policies.py`.
"""
import contextlib
import json
import random
from collections.abc import Iterator
from typing import Any

import pytest
from examples import example, shell
from harness import Broker, parameter
from retry_world import HOUR_MS, World

pytestmark = pytest.mark.details
QUORUM = {"x-queue-type": "quorum"}
RABBITMQ = {"delayed-retry-type": "all", "delayed-retry-min": HOUR_MS}


@pytest.fixture
def w(broker: Broker) -> Iterator[World]:
    with contextlib.closing(World(broker.start())) as world:
        yield world
        assert broker.stop() == 0


def put(w: World, definition: Any, status: int = 201, name: str = "p", kind: str = "policies", **keys: Any) -> Any:
    return w.call("PUT", f"{kind}/%2F/{name}", {"pattern": "^q", "definition": definition, **keys}, status)


def settings(w: World, queue: str) -> dict[str, Any]:
    return w.call("GET", f"queues/%2F/{queue}/settings")["settings"]


def values(w: World, queue: str) -> dict[str, Any]:
    return {name: one["value"] for name, one in settings(w, queue).items()}


def test_the_keys_of_rabbitmq_delay_only_quorum_queues_and_grow_only_up_to_a_maximum(w: World) -> None:
    w.declare("q", QUORUM)
    w.declare("q.classic")
    put(w, RABBITMQ)
    assert set(w.retry("q")["schedule"]) == {HOUR_MS}
    put(w, RABBITMQ | {"delayed-retry-max": 3 * HOUR_MS}, 204)
    assert w.retry("q")["schedule"][:4] == [HOUR_MS, 2 * HOUR_MS, 3 * HOUR_MS, 3 * HOUR_MS]
    for queue, waiting in ("q", 1), ("q.classic", 0):
        w.publish(queue)
        w.reject(queue)
        w.figures_become(queue, 1 - waiting, waiting)
    assert "quorum" in w.call("GET", "queues/%2F/q.classic/settings")["unused"][0]["reason"]
    put(w, RABBITMQ, 204, **{"apply-to": "classic_queues"})
    assert [w.retry(queue)["enabled"] for queue in ("q", "q.classic")] == [False, True]
    assert w.call("GET", "retry-rules") == []


@pytest.mark.parametrize("options, keys", [
    ("", {}),
    ("--framework celery --off breaker,suspects --no-dead-letter-queue",
     {"framework": "celery", "no-dead-letter-queue": "true", "off": "breaker, suspects"}),
    ("--min 2s --multiplier 3 --max 1h --limit 7 --max-age 2d --dead-letter-queue dead",
     {"min": "2s", "multiplier": "3", "max": "1h", "limit": 7, "max-age": "2d", "dead-letter-queue": "dead"}),
    ("--delays 1s,1m --deadline 5m --rate-limit 10/s --retry-rejected --group-by header:tenant --group-limit 2",
     {"delays": ["1s", "1m"], "deadline": "5m", "rate-limit": "10/s", "retry-rejected": "true",
      "group_by": "header:tenant", "group-limit": "2"})])
def test_the_key_protect_gives_what_the_command_gives(w: World, options: str, keys: dict[str, Any]) -> None:
    for queue in "q", "ruled":
        w.declare(queue)
    put(w, {"protect": "true", **keys})
    assert values(w, "q").get("dead_letter_queue", "q") in w.names()
    shell(w.broker, f"tarrymqctl protect '^ruled' {options}")
    assert values(w, "q") == values(w, "ruled")
    assert {(one["source"], one["source_name"]) for one in settings(w, "q").values()} <= {
        ("policy", "p"), ("default", None)}
    assert w.call("GET", "policies/%2F/p")["definition"] == {"protect": "true", **keys}


def test_a_protected_job_is_retried_and_then_found_in_the_dead_letter_queue(w: World) -> None:
    put(w, {"protect": True, "delays": "1ms,1ms", "except": "q.left"})
    w.crash()
    for queue in "q", "q.left":
        w.declare(queue)
    w.publish("q")
    assert [w.reject("q") for _ in range(3)] == [None, 1, 2]
    assert w.take("failed-messages")[1]["x-death"][0]["reason"] == "delivery_limit"
    assert not w.retry("q.left")["enabled"]


@pytest.mark.parametrize("definition, reason", [
    ({"delayed-retry-min": 5}, 'requires delayed-retry-type or "protect": true'),
    ({"delayed-retry-type": "all"}, "delayed-retry-min is required"),
    (RABBITMQ | {"delayed-retry-max": 5}, "must not be smaller"),
    (RABBITMQ | {"delayed-retry-type": "always"}, "delayed-retry-type: "),
    (RABBITMQ | {"breaker-failures": 5}, 'requires "protect": true'),
    ({"delays": "1s"}, 'requires "protect": true'),
    ({"protect": "perhaps"}, "protect: "),
    ({"protect": True, "limit": "many"}, "limit: "),
    ({"protect": True, "framework": "unknown"}, "expected one of"),
    ({"protect": True, "min": 1, "delayed-retry-min": 2}, "repeats the setting"),
    ({"protect": True, "limit": "-1"}, "delivery-limit"),
    ({"protect": True, "limt": 1}, "did you mean limit?"),
    ({"x-delayed-retry-min": 1}, "did you mean delayed-retry-min?")])
def test_an_invalid_policy_is_refused_with_the_cause(w: World, definition: Any, reason: str) -> None:
    assert reason in put(w, definition, 400)["reason"]
    assert (w.call("GET", "policies"), w.names()) == ([], set())


def test_each_setting_comes_from_its_strongest_source(w: World) -> None:
    w.declare("q", {"x-delayed-retry-min": 7, "x-max-length": 50, "x-message-ttl": HOUR_MS, **QUORUM})
    put(w, {"protect": True, "max": 500, "jitter": 1, "max-length": 90, "overflow": "reject-publish"})
    put(w, {"message-ttl": 60_000}, name="o", kind="operator-policies")
    w.rule("r", "^q", min=9, jitter=2)
    w.override("q", limit=3)
    shown = {name: (one["value"], one["source"], one["source_name"]) for name, one in settings(w, "q").items()}
    assert shown.items() >= {
        "limit": (3, "override", None), "min": (7, "declared", None), "jitter": (2, "rule", "r"),
        "max": (500, "policy", "p"), "max-length": (50, "declared", None),
        "overflow": ("reject-publish", "policy", "p"), "message-ttl": (60_000, "operator_policy", "o"),
        "dead_letter_queue": ("failed-messages", "policy", "p"), "breaker_failures": (5, "policy", "p")}.items()
    unused = {(one["setting"], one["source"]) for one in w.call("GET", "queues/%2F/q/settings")["unused"]}
    assert unused >= {("min", "rule"), ("delays", "policy"), ("max-length", "policy"), ("message-ttl", "declared")}
    assert "operator policy 'o'" in shell(w.broker, "tarrymqctl queue_settings q")


def test_a_rule_of_protect_that_gives_way_to_the_policy_hides_no_other_rule(w: World) -> None:
    w.declare("q")
    put(w, {"protect": True, "delays": "5s"})
    w.rule("r", "^q$", min=1000, limit=50)
    shell(w.broker, "tarrymqctl protect '^q$' --deadline 1m || true")
    assert values(w, "q")["limit"] == 50


def test_a_new_retry_type_drops_nothing_for_the_messages_that_wait(w: World) -> None:
    w.declare("q", {"x-max-length": 2, **QUORUM})
    w.rule("r", "^q", min=HOUR_MS)
    for _ in range(2):
        w.publish("q")
        w.reject("q")
    for _ in range(2):
        w.publish("q")
    put(w, RABBITMQ)
    assert w.channel.queue_declare("q", passive=True).method.message_count == 2
    w.publish("q")
    w.figures_become("q", 2, 2)


def test_nacks_that_were_no_failures_stay_so_under_protect(w: World) -> None:
    w.declare("q", QUORUM)
    put(w, {"delayed-retry-type": "failed", "delayed-retry-min": 1})
    w.publish("q")
    for _ in range(5):
        w.channel.basic_nack(w.take("q")[0])
    w.channel.queue_declare("q", passive=True)
    put(w, {"protect": True, "delays": "1ms,1ms"}, 204)
    for failures in None, 1, 2:
        tag, headers = w.take("q")
        assert (headers.get("x-delivery-count"), headers["x-acquired-count"]) == (failures, 5 + (failures or 0))
        w.channel.basic_nack(tag)
    w.take("failed-messages")


def test_an_operator_policy_raises_the_minimum_and_lowers_the_maximum(w: World) -> None:
    w.declare("q", QUORUM)
    put(w, {"delayed-retry-type": "all", "delayed-retry-min": 30, "delayed-retry-max": 900})
    put(w, {"delayed-retry-type": "failed", "delayed-retry-min": 20, "delayed-retry-max": 100},
        kind="operator-policies")
    assert [values(w, "q")[name] for name in ("type", "min", "max")] == ["failed", 30, 100]
    put(w, {"delayed-retry-type": "disabled", "delayed-retry-min": 40}, 204)
    assert [values(w, "q")[name] for name in ("type", "min", "max")] == ["failed", 40, 100]
    assert "ordinary policy" in put(w, {"protect": True}, 400, kind="operator-policies")["reason"]


@pytest.mark.parametrize("command", ["clear_policy p", """set_policy p ^q '{"protect": false, "min": "1h"}'""",
                                     """set_policy other . '{"max-length": 9}' --priority 1"""])
def test_a_policy_that_takes_retries_away_says_so_and_what_waits_stays(w: World, command: str) -> None:
    w.declare("q")
    put(w, {"protect": True, "min": "1h"})
    w.publish("q")
    w.reject("q")
    w.figures_become("q", 0, 1)
    waiting = w.call("GET", "queues/%2F/q/delayed")["items"]
    assert "retries" in shell(w.broker, f"tarrymqctl {command} --dry-run 2>&1") and w.retry("q")["enabled"]
    assert "retries" in shell(w.broker, f"tarrymqctl {command} 2>&1") and not w.retry("q")["enabled"]
    assert "the change takes " in w.broker.log()
    w.crash()
    assert [one["id"] for one in w.call("GET", "queues/%2F/q/delayed")["items"]] == [waiting[0]["id"]]
    w.call("POST", "queues/%2F/q/delayed/redeliver", {"all": True})
    w.take("q")


@pytest.mark.parametrize("origin", [{"rabbit_version": "4.3.6"}, {"product_name": "TarryMQ"}, {}])
def test_an_export_returns_the_policies_that_were_imported(w: World, origin: dict[str, str]) -> None:
    policies = [{"vhost": "/", "name": name, "pattern": f"^{name}", "apply-to": to, "priority": 0, "definition": keys}
                for name, to, keys in (("a", "quorum_queues", RABBITMQ | {"delivery-limit": -1}),
                                       ("b", "queues", RABBITMQ), ("c", "queues", {"protect": "true", "min": "2s"}))]
    typed = {"x-delayed-retry-type": "all", **QUORUM}
    queues = [{"vhost": "/", "name": name, "durable": True, "arguments": typed} for name in "abc"]
    w.call("POST", "definitions", {**origin, "policies": policies, "queues": queues}, 204)
    exported = w.call("GET", "definitions")
    assert (exported["policies"], exported.get("retry_rules", [])) == (policies, [])
    assert [values(w, queue)["min"] for queue in "abc"] == [HOUR_MS, HOUR_MS, 2000]
    assert "override" not in {one["source"] for queue in "abc" for one in settings(w, queue).values()}
    assert "failed-messages" in w.names()


def test_the_examples_of_the_reference(w: World) -> None:
    for queue in "shop.orders", "mails.out", "orders":
        w.declare(queue, QUORUM)
    shell(w.broker, example("retry-policies"))
    assert (values(w, "shop.orders")["limit"], w.retry("mails.out")["schedule"][:2]) == (10, [1000, 2000])
    w.override("orders", min=5)
    assert "override" in shell(w.broker, example("queue-settings"))


ARGUMENTS: list[Any] = [{}, QUORUM, {"x-delayed-retry-min": 7, "x-max-length": 5},
                        {"x-delivery-limit": -1, "x-delayed-retry-type": "returned", **QUORUM},
                        {"x-dead-letter-exchange": "amq.topic", "x-message-ttl": 100}, {"x-queue-type": "stream"}]
POLICY_KEYS: list[Any] = [RABBITMQ, {"delayed-retry-type": "disabled"}, {"delivery-limit": 3}, {"message-ttl": 50},
                          {"delayed-retry-type": "failed", "delayed-retry-min": 2, "delayed-retry-max": 9},
                          {"max-length-bytes": 10**9}]
ORDINARY_KEYS: list[Any] = [{"protect": True}, {"protect": True, "min": 3, "off": "breaker", "deadline": "1m"},
                            {"protect": False}, {"dead-letter-exchange": "amq.fanout"}]
RULE_KEYS: list[Any] = [{"min": 4}, {"delays": "1s,2s", "limit": 9}, {"type": "disabled"}, {"rate": "5/s"},
                        {"dead_letter_queue": "dead"}, {"min": 6, "protects": True, "breaker_failures": 2}]


@pytest.mark.parametrize("seed", range(parameter("first_seed", 0), parameter("first_seed", 0) + parameter("seeds", 3)))
def test_every_dry_run_is_the_difference_that_the_change_makes(w: World, seed: int) -> None:
    draw = random.Random(seed)
    queues = [f"{letter}{number}" for letter in "ab" for number in range(len(ARGUMENTS))]
    for queue in queues:
        w.declare(queue, ARGUMENTS[int(queue[1])])
    w.override("b0", min=11)
    before = {queue: settings(w, queue) for queue in queues}
    present: set[str] = set()
    for _ in range(60):
        kind = draw.choice(["policies", "policies", "operator-policies", "retry-rules"])
        path = f"{kind}/%2F/{draw.choice('xyz')}"
        body: Any = {"pattern": draw.choice(["^a", "^b", "^[ab]", "[0-2]$"]), "priority": draw.randrange(3),
                     "apply-to": draw.choice(["queues", "queues", "quorum_queues", "classic_queues"])}
        keys = POLICY_KEYS + (ORDINARY_KEYS if kind == "policies" else [])
        body |= draw.choice(RULE_KEYS) if kind == "retry-rules" else {"definition": draw.choice(keys)}
        method, body = ("DELETE", None) if path in present and draw.random() < 0.4 else ("PUT", body)
        preview = w.call(method, path + "?dry_run=true", body)
        assert {queue: settings(w, queue) for queue in queues} == before
        w.call(method, path, body, 204 if path in present else 201)
        present = present - {path} if method == "DELETE" else present | {path}
        after = {queue: settings(w, queue) for queue in queues}
        foretold = {(queue, one["setting"]): (one["before"], one["after"])
                    for one in preview["changes"] for queue in one["queue_names"] if queue in queues}
        found = {(queue, name): (before[queue].get(name), after[queue].get(name))
                 for queue in queues for name in before[queue] | after[queue]
                 if before[queue].get(name, {}).get("value") != after[queue].get(name, {}).get("value")}
        assert foretold == found, f"{method} {path} {json.dumps(body)}"
        before = after
    w.crash()
    assert {queue: settings(w, queue) for queue in queues} == before
