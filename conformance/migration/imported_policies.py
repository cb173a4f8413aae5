"""Policies of RabbitMQ and LavinMQ in an import, with their retries, and a rule's keys `type` and `apply-to`.

Run it with `tools/test conformance/migration/imported_policies.py`.
"""
import json
from pathlib import Path
from typing import Any

import pytest
from ctl_rig import REFUSED, Rig, contains
from harness import cases, check

pytestmark = pytest.mark.details

RABBITMQ_3, RABBITMQ_4_3 = {"rabbit_version": "3.13.7"}, {"rabbit_version": "4.3.1"}
LAVINMQ = {"lavinmq_version": "2.9.1"}
TTL = {"message-ttl": 60000}
DANGER = "can delete messages"
ENDLESS = 1_000_000_000


def same(found: Any, expected: Any) -> None:
    check(found == expected, f"{found}, not {expected}")


def policy(name: str, pattern: str, priority: int, definition: dict[str, Any], to: str = "all") -> dict[str, Any]:
    return {"vhost": "/", "name": name, "pattern": pattern, "priority": priority, "apply-to": to,
            "definition": definition}


def queue(name: str, kind: str = "classic", **arguments: Any) -> dict[str, Any]:
    return {"vhost": "/", "name": name,
            "arguments": {"x-queue-type": kind, **{"x-" + k.replace("_", "-"): v for k, v in arguments.items()}}}


def delayed(**keys: Any) -> dict[str, Any]:
    return {"delayed-retry-" + key: value for key, value in keys.items()}


def load(rig: Rig, origin: dict[str, Any], policies: list[Any], queues: list[Any], **more: Any) -> str:
    answer = rig.api("POST", "definitions", {**origin, "policies": policies, "queues": queues, **more})
    return "\n".join(answer["skipped"]) if answer else ""


def declare(rig: Rig, name: str, kind: str) -> None:
    rig.api("PUT", "queues/%2F/" + name, {"durable": True, "arguments": {"x-queue-type": kind}})


def policies_of(rig: Rig, vhost: str = "%2F", field: str = "policy") -> dict[str, Any]:
    return {one["name"]: one.get(field) or None for one in rig.api("GET", "queues/" + vhost)
            if not one["name"].startswith("amq.")}


def retries_of(rig: Rig, name: str, vhost: str = "%2F") -> Any:
    """Returns None without retries, and otherwise the type, the first three delays and the limit."""
    retry = rig.api("GET", f"queues/{vhost}/{name}/retry")
    effective = retry["effective"]
    return (effective["type"], retry["schedule"][:3], effective["limit"]) if retry["enabled"] else None


def survives_an_export(rig: Rig) -> None:
    exported = rig.api("GET", "definitions/%2F")
    rig.api("PUT", "vhosts/copy")
    rig.api("PUT", "permissions/copy/guest", {"configure": ".*", "write": ".*", "read": ".*"})
    rig.api("POST", "definitions/copy", exported)
    same(policies_of(rig, "copy"), policies_of(rig))
    for name in policies_of(rig):
        same(retries_of(rig, name, "copy"), retries_of(rig, name))


def keys_of_another_type(rig: Rig) -> None:
    report = load(rig, RABBITMQ_3, [
        policy("limit", "^a", 2, {"delivery-limit": 5, **TTL}), policy("lazy", "^l", 2, {"queue-mode": "lazy", **TTL}),
        policy("neither", "^n", 2, {"queue-mode": "lazy", "delivery-limit": 5, **TTL}),
        policy("age", "^s", 2, {"max-age": "1h", "max-length-bytes": 9000000}),
        policy("rest", "", 0, {"dead-letter-exchange": "dead"})],
        [queue("archive"), queue("audit", "quorum"), queue("ledger", "quorum"), queue("news"), queue("s1"),
         queue("s2", "stream"), queue("b")],
        operator_policies=[policy("cap", "^b", 0, {"delivery-limit": 1, "max-length": 1}, "queues")])
    contains(report, "applies to quorum_queues, because RabbitMQ skips a policy with delivery-limit for classic queues",
             "'archive'", "'ledger'", "'news'", "'s1'", "'b'", "policy 'neither' in vhost '/' left out")
    check(DANGER not in report, report)
    declare(rig, "a-later", "classic")
    declare(rig, "l-later", "classic")
    same(policies_of(rig), {"archive": "rest", "audit": "limit", "ledger": "rest", "news": "rest", "s1": "rest",
                            "s2": "age", "b": "rest", "a-later": "rest", "l-later": "lazy"})
    same(policies_of(rig, field="operator_policy")["b"], None)
    survives_an_export(rig)


def shields(rig: Rig) -> None:
    policies = [policy("ttl", "^[pz]", 0, {**TTL, "alternate-exchange": "other"}),
                policy("mirror", "^pay", 1, {"ha-mode": "all"}), policy("idle", "^x", -1, {"ha-mode": "all"})]
    # Only RabbitMQ mirrors, so the file needs no version.
    report = load(rig, {}, policies, [queue("payments"), queue("pay-q", "quorum"), queue("z")],
                  exchanges=[{"vhost": "/", "name": "pay", "type": "topic"}],
                  operator_policies=[policy("cap", "", 0, {"max-length": 5}, "queues"),
                                     policy("mirror", "^z", 1, {"ha-mode": "all"}, "queues")])
    contains(report, "stay away from queue 'payments'", "'idle' in vhost '/' left out: none of its settings")
    declare(rig, "pay-later", "classic")
    same(policies_of(rig), {"payments": "mirror", "pay-later": "mirror", "pay-q": "ttl", "z": "ttl"})
    same(policies_of(rig, field="operator_policy")["z"], "mirror")
    same(rig.api("GET", "exchanges/%2F/pay")["policy"], "mirror.exchanges")
    survives_an_export(rig)


def policies_of_lavinmq(rig: Rig) -> None:
    load(rig, LAVINMQ, [policy("size", "^q", 1, {"max-length-bytes": 9}, "quorum_queues"),
                        policy("both", "^s", 1, {**TTL, "max-age": "7D", "delivery-limit": 3}),
                        policy("plugin", "^d", 1, {"delayed-message": True}),
                        policy("weak", "^[ds]", 0, {"max-age": "1s", "max-length-bytes": 9})],
         [queue("q1"), queue("q2", "stream"), queue("s1"), queue("s2", "stream"), queue("d")])
    same(policies_of(rig), {"q1": "size.classic_queues", "q2": None, "s1": "both", "s2": "both.streams", "d": "plugin"})


def equal_priorities(rig: Rig) -> None:
    policies = [policy("keep", "^t", 0, {"dead-letter-exchange": "dead"}), policy("drop", "", 0, TTL),
                policy("top", "^tt", 1, {"max-length": 9})]
    queues = [queue("t"), queue("tt"), queue("u")]
    for _ in range(2):
        contains(load(rig, RABBITMQ_3, policies, queues), "'keep' in vhost '/' gets the priority 1", "queue 't'")
        same(policies_of(rig), {"t": "keep", "tt": "top", "u": "drop"})
    survives_an_export(rig)
    load(rig, LAVINMQ, [policy("x", "^l", 9, TTL), policy("y", "^l", 9, {"max-length": 9})], [queue("l")])
    same(policies_of(rig)["l"], "y")


def own_policies_keep_their_effect(rig: Rig) -> None:
    ours = policy("ours", "^a", 0, {"delivery-limit": 5, **TTL})
    same(load(rig, {"product_name": "TarryMQ", "rabbit_version": "4.0.0"}, [ours], [queue("a1")]), "")
    contains(load(rig, {}, [ours], [queue("a2")]), DANGER, "RabbitMQ would skip it", "'a2'")
    same(load(rig, {}, [ours], [queue("a2")]), "")
    contains(load(rig, RABBITMQ_3, [ours], [queue("a3")]), "keeps its effect", DANGER, "'a3'")
    same(policies_of(rig), {"a1": "ours", "a2": "ours", "a3": "ours"})


def remaining_dangers(rig: Rig) -> None:
    rig.api("PUT", "policies/%2F/here", policy("here", "^h", 0, TTL))
    many = [f"tie{n}" for n in range(45)]
    report = load(rig, RABBITMQ_3, [
        policy("a", "^tie", 0, TTL), policy("b", "^tie", 0, {"dead-letter-exchange": "dead"}),
        policy("bad", "^bad", 1, {"max-length": -1}), policy("weak", "^bad", 0, TTL),
        policy("full", "^full", 0, {"max-length": 1, "overflow": "reject-publish"}),
        policy("quorum", "^typed", 0, TTL, "quorum_queues")],
        [*map(queue, many), queue("bad"), queue("h"), queue("full", "quorum", overflow="drop-head"),
         {"vhost": "/", "name": "typed", "type": "classic"}], vhosts=[{"name": "/", "default_queue_type": "quorum"}])
    dangers = "\n".join(line for line in report.splitlines() if DANGER in line)
    contains(dangers, *(f"'{name}'" for name in [*many, "h"]), "queue 'bad'", "queue 'full'", "queue 'typed'")


def retries_of_rabbitmq(rig: Rig) -> None:
    policies = [policy("retry", "", 0, {**delayed(type="all", min=1000, max="2500"), "delivery-limit": 5}),
                policy("flat", "^flat", 1, delayed(type="failed", min=700)),
                policy("endless", "^endless", 1, {**delayed(type="returned", min=5), "delivery-limit": -1}),
                policy("typeless", "^typeless", 1, delayed(min=5)), policy("plain", "^plain", 1, {"max-length": 9})]
    names = ["q", "flat", "endless", "typeless", "plain", "op"]
    queues = [*(queue(name, "quorum") for name in names), queue("flat-classic"),
              queue("own", "quorum", delayed_retry_type="failed", delayed_retry_min=2000),
              queue("flat-unlimited", "quorum", delivery_limit=-1)]
    operators = [policy("slow", "^op", 0, delayed(type="failed", min=1500), "queues")]
    contains(load(rig, RABBITMQ_4_3, policies, queues, operator_policies=operators),
             "policy 'typeless' in vhost '/': delayed-retry-min left out")
    for name, kind in (("later", "quorum"), ("plain-later", "quorum"), ("classic", "classic")):
        declare(rig, name, kind)
    growing = ("all", [1000, 2000, 2500], 5)
    expected = {"q": growing, "later": growing, "own": ("failed", [2000, 2500, 2500], 5),
                "flat": ("failed", [700] * 3, 20), "endless": ("returned", [5] * 3, -1),
                "flat-unlimited": ("failed", [700] * 3, -1), "op": ("failed", [1500, 2500, 2500], 5),
                "typeless": None, "plain": None, "plain-later": None, "classic": None, "flat-classic": None}
    same({name: retries_of(rig, name) for name in expected}, expected)
    same(policies_of(rig)["flat"], "flat")   # The weaker policy's limit stays away.
    survives_an_export(rig)
    rig.broker.stop()
    rig.broker.start()
    same({name: retries_of(rig, name) for name in expected}, expected)
    same(rig.api("GET", "retry-rules"), [])


def retry_keys_without_a_type(rig: Rig) -> None:
    report = load(rig, LAVINMQ, [policy("p", "^q", 0, {**delayed(min=100, multiplier=3), **TTL})], [queue("q")])
    contains(report, "delayed-retry-min left out", "delayed-retry-multiplier left out", "requires delayed-retry-type")
    same((retries_of(rig, "q"), rig.api("GET", "policies/%2F/p")["definition"]), (None, TTL))


def lavinmq_has_no_default_limit(rig: Rig) -> None:
    for vhost, version, default in ("a", "2.11.0", ENDLESS), ("b", "2.11.0-rc.1", 20), ("c", "2.10.2", ENDLESS):
        rig.api("PUT", "vhosts/" + vhost)
        rig.api("PUT", f"permissions/{vhost}/guest", {"configure": ".*", "write": ".*", "read": ".*"})
        early = [queue(f"early{n}", delayed_retry_min=5) for n in range(30)]
        rig.api("POST", "definitions/" + vhost, {"queues": early})
        file = {"lavinmq_version": version,
                "policies": [policy("cap", "^capped", 0, {"delivery-limit": 4})],
                "queues": [*early, queue("q", delayed_retry_min=5), queue("capped", delayed_retry_min=5),
                           queue("own", delayed_retry_min=5, delivery_limit=3)]}
        for _ in range(2):
            report = rig.api("POST", "definitions/" + vhost, file)["skipped"]
            named = [line for line in report if "early" in line]
            same(len(named), default == ENDLESS)
            for line in named:
                contains(line, "no default delivery limit", "after 20 retries", "and 10 more", "declared later")
        channel = rig.connect(vhost).channel()
        channel.queue_declare("q", durable=True, arguments=queue("q", delayed_retry_min=5)["arguments"])
        expected = {"q": default, "capped": 4, "own": 3, "early0": 20}
        same({name: retries_of(rig, name, vhost)[2] for name in expected}, expected)


def lavinmq_stores_every_message(rig: Rig) -> None:
    def about_storage(report: str) -> list[str]:
        return [line for line in report.splitlines() if "stores every message" in line]

    plain = [{"vhost": "/", "name": "plain"}, {"vhost": "/", "name": "gone", "durable": False}]
    kept, lost = about_storage(load(rig, LAVINMQ, [], [*plain, queue("typed"), queue("job", delayed_retry_min=5)],
                                    vhosts=[{"name": "/"}]))
    contains(kept, "default queue type of vhost '/'")
    contains(lost, "delivery_mode 2 in queue 'typed' in vhost '/';")
    same(load(rig, LAVINMQ, [], plain, vhosts=[{"name": "/"}]), "")
    channel = rig.connect("/").channel()
    channel.confirm_delivery()
    for name in "plain", "later":
        channel.queue_declare(name, durable=True)
    for name in "plain", "later", "job":
        channel.basic_publish("", name, b"transient")
    rig.broker.stop()
    rig.broker.start()
    channel = rig.connect("/").channel()
    same([channel.basic_get(name)[2] for name in ("plain", "later", "job")], [b"transient"] * 3)
    # A vhost that is in use, or whose type somebody has chosen, stays as it is.
    rig.api("POST", "definitions", {"vhosts": [{"name": "used"}, {"name": "chosen", "default_queue_type": "classic"}],
                                    "queues": [{"vhost": "used", "name": "other"}]})
    line, = about_storage(load(rig, LAVINMQ, [], [{"vhost": vhost, "name": f"q{n}"} for vhost in ("used", "chosen")
                                                  for n in range(15)], vhosts=[{"name": "used"}, {"name": "chosen"}]))
    contains(line, "'q0' in vhost 'used'", "'q0' in vhost 'chosen'", "and 10 more", "declared later")


def type_of_rules_and_overrides(rig: Rig) -> None:
    declare(rig, "q", "quorum")
    declare(rig, "c", "classic")
    rig.run("retry_rule_set", "r", ".", "--min", "1h", "--type", "some", status=REFUSED)
    rig.run("retry_rule_set", "r", ".", "--min", "1h", "--apply-to", "streams", status=REFUSED)
    contains(rig.run("retry_rule_set", "r", ".", "--min", "1h", "--type", "failed", "--apply-to", "quorum_queues")[0],
             "covers 1 queue")
    contains(rig.run("retry", "q")[0], "type=failed", "type=rule")
    same(retries_of(rig, "c"), None)
    channel = rig.connect("/").channel()
    channel.confirm_delivery()

    def is_delayed(settle: Any) -> bool:
        channel.queue_purge("q")
        channel.basic_publish("", "q", b"m")
        settle(channel.basic_get("q")[0].delivery_tag)
        return channel.basic_get("q", auto_ack=True)[0] is None

    same([is_delayed(channel.basic_reject), is_delayed(channel.basic_nack)], [True, False])
    rig.run("retry_set", "q", "--type", "returned")
    same([is_delayed(channel.basic_reject), is_delayed(channel.basic_nack)], [False, True])
    rig.run("retry_set", "q", "--type", "disabled")
    rig.run("retry_set", "q", "--type", "disabled")
    same([is_delayed(channel.basic_reject), retries_of(rig, "q")], [False, None])
    rig.run("retry_clear", "q")
    contains(rig.run("retry_rule_set", "off", "^q", "--type", "disabled", "--priority", "1")[0], "covers 1 queue")
    same([is_delayed(channel.basic_reject), retries_of(rig, "q")], [False, None])
    rig.run("retry_set", "q", "--min", "1h")
    same(retries_of(rig, "q")[0], None)


def values_of_links(rig: Rig) -> None:
    given = {"src-uri": "amqp://", "src-queue": 7, "dest-uri": "amqp://", "dest-queue": "to",
             "src-prefetch-count": "10", "reconnect-delay": "0.5", "src-delete-after": 9.0,
             "dest-add-forward-headers": "True",
             "dest-queue-args": {"x-max-length": "5"}, "dest-publish-properties": {"delivery_mode": "2"}}
    upstream = {"uri": "amqp://", "prefetch-count": 10.0, "trust-user-id": "false"}
    same(load(rig, {}, [], [], parameters=[
        {"vhost": "/", "component": component, "name": "n", "value": value} for component, value in (
            ("shovel", given), ("federation-upstream", upstream),
            ("federation-upstream-set", [{"upstream": "n", "prefetch-count": "3"}]))]), "")
    same(rig.api("GET", "parameters/shovel/%2F/n")["value"], {
        **given, "src-queue": "7", "src-prefetch-count": 10, "reconnect-delay": 0.5, "dest-add-forward-headers": True,
        "dest-queue-args": {"x-max-length": 5}, "dest-publish-properties": {"delivery_mode": 2}})


def named_everywhere(rig: Rig) -> None:
    file = Path(rig.broker.dir, "policies.json")
    file.write_text(json.dumps({**RABBITMQ_3, "policies": [policy("p", "", 0, {"delivery-limit": 5, **TTL})],
                                "queues": [queue("archive")]}))
    contains(rig.run("import_definitions", str(file))[0], "does not apply to queue 'archive'")
    rig.broker.stop()
    rig.broker.flags += ["--load-definitions", str(file)]
    rig.broker.start().logged("does not apply to queue 'archive'")


@cases([
    ("a policy with a key for another type of queue stays away", keys_of_another_type),
    ("a policy without a supported key still shields", shields),
    ("policies of LavinMQ reach what they reach there", policies_of_lavinmq),
    ("of equal priorities the old broker's choice wins", equal_priorities),
    ("policies of this broker keep their effect", own_policies_keep_their_effect),
    ("each queue that can still lose messages is named", remaining_dangers),
    ("policies of RabbitMQ keep their retries", retries_of_rabbitmq),
    ("retry keys without a type are left out", retry_keys_without_a_type),
    ("LavinMQ has no default limit", lavinmq_has_no_default_limit),
    ("LavinMQ stores every message", lavinmq_stores_every_message),
    ("rules and overrides have a type", type_of_rules_and_overrides),
    ("values of links are converted", values_of_links),
    ("the command and the log name the queues", named_everywhere),
])
def test(case, broker):
    with Rig(broker.start()) as rig:
        case(rig)
