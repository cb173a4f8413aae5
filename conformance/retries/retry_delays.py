"""Tests lists of delays (flow-spec 30 and 31), and the warnings about overrides and retry rules that are defeated.

Run it with `tools/test conformance/retries/retry_delays.py`.
"""
import contextlib
import time
from typing import Any, Iterator

import pytest
from harness import Broker, cases, check
from retry_rules import TO_DEAD, World, same

pytestmark = pytest.mark.core

DELAYS, MIN, MAX, LIMIT = "x-delayed-retry-delays", "x-delayed-retry-min", "x-delayed-retry-max", "x-delivery-limit"


def f30_each_retry_waits_for_its_entry_and_the_last_ends_them(w: World) -> None:
    w.declare("dead")
    w.declare("q", {DELAYS: "80ms, 20ms", **TO_DEAD})
    w.publish("q")
    tag, _ = w.take("q")
    for delay_s in 0.08, 0.02:
        rejected = time.monotonic()
        w.channel.basic_nack(tag)
        tag, _ = w.take("q")
        check(time.monotonic() - rejected >= delay_s, "a retry came early")
    w.channel.basic_nack(tag)
    same(w.take("dead")[1]["x-death"][0]["reason"], "delivery_limit")


def f30_the_last_entry_repeats_and_the_other_settings_apply(w: World) -> None:
    for query, schedule in (("", [5000, 1000]), ("&limit=3", [5000, 1000, 1000]), ("&max=2000", [2000, 1000]),
                            ("&limit=9&max_age=5500", [5000, 1000])):
        same(w.call("GET", "retry-preview?delays=5s,1s" + query)["schedule"], schedule)
    same(w.call("GET", "retry-preview?delays=5s,1s&limit=5000")["total_ms"], 5_004_000)
    same(w.call("GET", "retry-preview?delays=" + ",".join(["49d"] * 100))["deliveries_max"], 101)
    same(w.rule("r", "q", 200, delays="1m,1h", dry_run=True)["schedule"], [60_000, 3_600_000])


def f31_the_first_source_decides_between_a_list_and_a_minimum(w: World) -> None:
    def shown(queue: str) -> Any:
        retry = w.retry(queue)
        return retry["schedule"][:3], {key: retry["sources"].get(key) for key in ("min", "multiplier", "delays")}
    w.declare("list", {DELAYS: "1s,2s"})
    w.declare("formula", {MIN: 5, "x-delayed-retry-multiplier": 3})
    w.declare("plain")
    w.rule("r", "", delays="7s")
    same(shown("plain"), ([7000], {"min": None, "multiplier": None, "delays": "rule"}))
    same(shown("formula"), ([5, 15, 45], {"min": "declared", "multiplier": "declared", "delays": None}))
    w.rule("r", "", 204, min=9, multiplier=2)
    same(shown("list"), ([1000, 2000], {"min": None, "multiplier": None, "delays": "declared"}))
    w.override("list", min=10)
    same(shown("list"), ([10, 20, 40], {"min": "override", "multiplier": "rule", "delays": None}))
    w.override("formula", delays="60s")
    same(shown("formula"), ([60_000], {"min": None, "multiplier": None, "delays": "override"}))
    same(w.retry("formula")["effective"]["delays"], "1m")


def f31_an_invalid_list_is_refused_with_the_cause(w: World) -> None:
    w.declare("q")
    wrong: list[tuple[Any, dict[str, int], str]] = [
        ("", {}, "empty"), ("1s,", {}, "entry 2 is ''"), ("1s,10x", {}, "entry 2 is '10x'"), ("0s", {}, "entry 1"),
        ("50d", {}, "49 days"), (",".join(["1s"] * 101), {}, "too many"), ({"s": 5}, {}, "1 to 100"),
        ([], {}, "1 to 100"), ("1s", {"min": 1}, "leave out min"), ("1s", {"multiplier": 2}, "out multiplier")]
    for delays, more, cause in wrong:
        arguments = {DELAYS: delays, **{"x-delayed-retry-" + key: value for key, value in more.items()}}
        for answer in (w.override("q", 400, delays=delays, **more), w.rule("r", "q", 400, delays=delays, **more),
                       w.call("PUT", "queues/%2F/new", {"arguments": arguments}, 400)):
            check(cause in answer["reason"], answer)
    answer = w.call("PUT", "queues/%2F/new", {"arguments": {"x-delayed-retry-dealys": "1s"}}, 400)
    check(f"did you mean {DELAYS}?" in answer["reason"], answer)
    same(w.names(), {"q"})


def f31_lists_survive_a_crash_and_travel_in_definitions(w: World) -> None:
    w.declare("declared", {DELAYS: "1s"})
    w.declare("overridden")
    w.declare("ruled")
    w.override("overridden", delays="2s")
    w.rule("r", "ruled", delays="3s")
    w.crash()
    definitions = w.call("GET", "definitions/%2F")
    queues = "declared", "overridden", "ruled"
    same([w.retry(queue)["schedule"] for queue in queues], [[1000], [2000], [3000]])
    w.delete_rule("r")
    for queue in queues:
        w.channel.queue_delete(queue)
    w.call("POST", "definitions/%2F", definitions, 204)
    same([w.retry(queue)["schedule"] for queue in queues], [[1000], [2000], [3000]])


MINUTELY = {"min": 60_000, "multiplier": 1, "limit": 100}
# Each row has the arguments, the override, the rule, the policy, and a part of the only warning, if there is one.
WARNINGS: list[tuple[Any, Any, Any, Any, str]] = [
    ({MIN: 500, MAX: 3000}, MINUTELY, {}, {},
     "The cap of 3s from the queue's arguments cuts the delay of 1m from the override, so 100 retries take 5m."),
    ({MIN: 500, MAX: 3000}, {**MINUTELY, "max": 60_000}, {}, {}, ""),
    ({MIN: 500, MAX: 3000}, {"multiplier": 2}, {}, {}, ""),
    ({MIN: 500, MAX: 500}, {"multiplier": 2}, {}, {}, "leaves the override's multiplier without effect"),
    ({MIN: 500}, {"max": 1}, {}, {}, ""),
    ({MIN: 500, MAX: 1, "x-message-ttl": 1}, {}, {}, {}, ""),
    ({MIN: 500}, {"min": 2**40}, {}, {}, "longest possible delay"),
    ({}, {"delays": "1s,1h"}, {"min": 1, "max": 5000}, {}, "5s from retry rule 'r' cuts the delay of 1h"),
    ({MIN: 500}, MINUTELY, {}, {"delivery-limit": 5}, "is 5 and not the 100 from the override, because policy 'p'"),
    ({}, {}, MINUTELY, {"delivery-limit": 5}, "not the 100 from retry rule 'r'"),
    ({MIN: 500}, MINUTELY, {}, {"delivery-limit": 100}, ""),
    ({MIN: 500, LIMIT: 2}, {"delays": "1s,2s,3s"}, {}, {}, "before the last of the 3 delays from the override"),
    ({}, {"min": 1}, {}, {}, "at most 20 retries"),
    ({}, {"delays": "1s"}, {}, {}, ""),
    ({LIMIT: -1}, {}, MINUTELY, {}, "take precedence over these settings of retry rule 'r': limit"),
    ({}, {}, MINUTELY, {"delivery-limit": -1}, "at most 100 retries"),
    ({MIN: 500, "x-delayed-retry-max-age": 600_000}, MINUTELY, {}, {}, "maximum age of 10m from the queue's"),
    ({MIN: 500}, {**MINUTELY, "max_age": 600_000}, {}, {}, ""),
    ({"x-message-ttl": 600_000}, {}, MINUTELY, {}, "TTL of 10m from the queue's arguments"),
    ({}, MINUTELY, {}, {"message-ttl": 600_000}, "TTL of 10m from policy 'p' ends the retries early"),
    ({DELAYS: "1s"}, {"multiplier": 2}, {}, {}, "multiplier has no effect"),
    ({MIN: 500, LIMIT: 100}, {}, MINUTELY, {}, "precedence over these settings of retry rule 'r': min."),
]


def a_defeated_override_or_rule_gets_a_warning(w: World) -> None:
    for arguments, override, rule, policy, warning in WARNINGS:
        w.call("PUT", "vhosts/v", {}, 201)
        w.call("PUT", "queues/v/q", {"arguments": arguments}, 201)
        if rule:
            w.call("PUT", "retry-rules/v/r", {"pattern": "q", **rule}, 201)
        if policy:
            w.call("PUT", "policies/v/p", {"pattern": "q", "definition": policy}, 201)
        if override:
            w.call("PUT", "queues/v/q/retry", override, 204)
        shown = w.call("GET", "queues/v/q/retry")["warnings"]
        check(len(shown) == 1 and warning in shown[0] if warning else shown == [], f"expected {warning!r}: {shown}")
        w.call("DELETE", "vhosts/v", status=204)


def an_override_that_has_lost_its_rule_gets_a_warning(w: World) -> None:
    w.declare("q")
    w.rule("r", "q", min=1)
    w.override("q", limit=3)
    w.delete_rule("r")
    same(w.retry("q")["warnings"], ["The override has no effect, because nothing gives the queue min or delays."])


@pytest.fixture
def w(broker: Broker) -> Iterator[World]:
    with contextlib.closing(World(broker.start())) as world:
        yield world
        same(broker.stop(), 0)


@cases([
    f30_each_retry_waits_for_its_entry_and_the_last_ends_them, f30_the_last_entry_repeats_and_the_other_settings_apply,
    f31_the_first_source_decides_between_a_list_and_a_minimum, f31_an_invalid_list_is_refused_with_the_cause,
    f31_lists_survive_a_crash_and_travel_in_definitions, a_defeated_override_or_rule_gets_a_warning,
    an_override_that_has_lost_its_rule_gets_a_warning,
])
def test(case, w):
    case(w)
