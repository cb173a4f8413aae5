"""Tests that every place takes the same spellings of a retry or flow setting (retry-spec 3 and 6, flow-spec 1).

Run it with `tools/test conformance/retries/setting_spellings.py`.
"""
from typing import Any, Iterator

import pytest
from ctl_rig import REFUSED, USAGE, Rig, contains
from flow_settings import Api, channel_of, refusal
from harness import Broker

pytestmark = pytest.mark.details

ARGUMENTS = {"min": "x-delayed-retry-min", "multiplier": "x-delayed-retry-multiplier", "max": "x-delayed-retry-max",
             "limit": "x-delivery-limit", "jitter": "x-delayed-retry-jitter", "max_age": "x-delayed-retry-max-age",
             "delays": "x-delayed-retry-delays", "group_by": "x-group-by", "group_limit": "x-group-limit",
             "group_rate": "x-group-rate", "rate": "x-rate-limit", "breaker_failures": "x-breaker-failures",
             "breaker_hold_max": "x-breaker-hold-max", "isolate_suspects": "x-isolate-suspects"}
# Each setting has a spelling, and the form in which it is stored.
RETRIES: list[dict[str, tuple[Any, Any]]] = [
    {"min": ("30s", 30_000), "multiplier": ("2", 2), "max": ("1h30m", 5_400_000), "limit": ("5", 5),
     "jitter": ("20%", 20), "max_age": ("90d", 7_776_000_000)},
    {"delays": (1000, "1s")}, {"delays": ("500, 1.5s,1m30s", "500ms,1500ms,90s")}]
FLOW: dict[str, tuple[Any, Any]] = {
    "group_by": ("queue", "queue"), "group_limit": ("3", 3), "group_rate": ("0.5/s", "1/2s"), "rate": ("10", "10/s"),
    "breaker_failures": ("5", 5), "breaker_hold_max": ("7D", 604_800_000), "isolate_suspects": ("True", True)}
TYPED, STORED = 0, 1


def values(settings: dict[str, tuple[Any, Any]], form: int) -> dict[str, Any]:
    return {key: both[form] for key, both in settings.items()}


def arguments(settings: dict[str, Any]) -> dict[str, Any]:
    return {ARGUMENTS[key]: value for key, value in settings.items()}


def flag(key: str) -> str:
    return "--rate-limit" if key == "rate" else "--" + key.replace("_", "-")


def flags(settings: dict[str, Any]) -> list[str]:
    return [f"{flag(key)}={value}" for key, value in settings.items()]


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    with Broker() as broker:
        yield Api(broker)


@pytest.mark.parametrize("number", range(len(RETRIES)))
def test_every_place_takes_a_spelling_and_stores_one_form(api: Api, number: int) -> None:
    retry, rig, n = RETRIES[number], Rig(api.broker), str(number)
    typed, stored = values(retry | FLOW, TYPED), values(retry | FLOW, STORED)
    with channel_of(api) as channel:
        for settings in (typed, stored, typed):
            channel.queue_declare("amqp" + n, durable=True, arguments=arguments(settings))
        for settings in (stored, typed):
            channel.queue_declare("old" + n, durable=True, arguments=arguments(settings))
    api.declare("http" + n, arguments(typed))
    api.rule("http" + n, "^$", **typed)
    api.declare("over-http" + n)
    api.put(f"over-http{n}/retry", **values(retry, TYPED))
    api.put(f"over-http{n}/flow", **values(FLOW, TYPED))
    api.declare("over-ctl" + n)
    rig.run("retry_rule_set", "ctl" + n, "^$", *flags(typed))
    rig.run("retry_set", "over-ctl" + n, *flags(values(retry, TYPED)))
    rig.run("flow_set", "over-ctl" + n, *flags(values(FLOW, TYPED)))
    file = {"queues": [{"name": "file" + n, "arguments": arguments(typed)},
                       {"name": "over-file" + n, "retry_override": values(retry, TYPED),
                        "flow_override": values(FLOW, TYPED)}],
            "retry_rules": [{"name": "file" + n, "pattern": "^$", **typed}]}
    for _ in range(2):
        assert not (api.broker.api("definitions/%2F", file, "POST") or {}).get("skipped")
    api.crash()
    # Among a queue's arguments, a list or a rate stays as it was written.
    texts = {key: typed[key] for key in typed.keys() & {"delays", "group_rate", "rate"} if isinstance(typed[key], str)}
    for place in ("amqp", "old", "http", "file"):
        assert api("GET", place + n)["arguments"] == arguments(stored if place == "old" else stored | texts), place
    for place in ("http", "ctl", "file"):
        assert stored.items() <= api("GET", f"/retry-rules/%2F/{place}{n}").items(), place
        queue = f"over-{place}{n}"
        assert api("GET", queue + "/retry")["override"] | api.flow(queue)["override"] == stored, place


def test_a_declaration_is_compared_by_its_meaning_and_keeps_its_text(api: Api) -> None:
    first: dict[str, Any] = {
        "x-delayed-retry-delays": "1s, 60s", "x-rate-limit": 10, "x-group-by": "queue", "x-group-rate": "5/60s"}
    api.declare("same", first)
    with channel_of(api) as channel:
        channel.queue_declare("same", durable=True, arguments={
            **first, "x-delayed-retry-delays": [1000, "1m"], "x-rate-limit": "10/s", "x-group-rate": "5/m"})
    assert api("GET", "same")["arguments"] == first
    for name, value in (("x-delayed-retry-delays", "1s,61s"), ("x-rate-limit", "10/m"), ("x-rate-limit", "fast")):
        assert f"inequivalent arg '{name}'" in refusal(api, {**first, name: value}, "same")


def test_a_policy_and_a_shovel_store_that_form_too(api: Api) -> None:
    api("PUT", "/policies/%2F/p", {"pattern": "^$", "definition": {"delivery-limit": "5"}}, 201)
    assert api("GET", "/policies/%2F/p")["definition"] == {"delivery-limit": 5}
    api.declare("endless", {"x-delivery-limit": "-1"})
    assert api("GET", "endless")["arguments"] == {"x-delivery-limit": -1}
    shovel = {"src-uri": "amqp://", "src-queue": "from", "dest-uri": "amqp://", "dest-queue": "to",
              "dest-queue-args": {"x-delayed-retry-min": "2s"}}
    api("PUT", "/parameters/shovel/%2F/s", {"value": shovel}, 201)
    assert api("GET", "/parameters/shovel/%2F/s")["value"]["dest-queue-args"] == {"x-delayed-retry-min": 2000}


def test_a_refusal_names_the_argument_key_or_flag_and_shows_a_right_value(api: Api) -> None:
    rig = Rig(api.broker)
    api.declare("wrong")
    for key, value, right, status in [
            ("multiplier", "1.5", "such as 2; a list of delays", USAGE), ("jitter", "lots", "20%", USAGE),
            ("max_age", "soon", "such as 30s", USAGE), ("limit", -2, "an integer >= 0", REFUSED),
            ("delays", "1s,90d", "entry 2", REFUSED), ("rate", "fast", "10/s", REFUSED),
            ("breaker_failures", "1s", "from 1 to 100", REFUSED)]:
        given = {"min": 1, key: value}
        for text, name in ((refusal(api, arguments(given)), f"'{ARGUMENTS[key]}'"),
                           (api.rule("wrong", "", 400, **given)["reason"], key + ": "),
                           (rig.run("retry_rule_set", "r", "", *flags(given), status=status)[1], flag(key))):
            contains(text, name, right)
            assert "longstr" not in text and "convert" not in text
    contains(rig.run("flow_set", "wrong", "--group-limit", "1", status=REFUSED)[1], "--group-limit requires --group-by")
    contains(rig.run("retry_set", "wrong", "--limit", "1", status=REFUSED)[1], "--min is missing")


def test_commands_print_their_results_with_one_form_of_duration(api: Api) -> None:
    rig = Rig(api.broker)
    api.declare("shown", {"x-group-by": "queue"})
    contains(rig.run("flow_set", "shown", "--rate-limit", "7")[0], "override: rate=7/s\n", "effective: group_by=queue")
    assert rig.json("flow_set", "shown", "--rate-limit", "8/m")["override"] == {"rate": "8/m"}
    assert rig.run("group_set", "shown", "*", "--limit", "2")[0] == "exception: limit=2 paused=false\n"
    contains(rig.run("retry_preview", "--delays", "90s,30s")[0], "retry 1: 1m30s later", "retry 2: 30s later, 2m after")
