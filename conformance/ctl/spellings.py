"""Checks that commands, routes and settings take the same durations, instants, rates and ids.

Run it with `tools/test conformance/ctl/spellings.py`.
"""
import subprocess
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest
from ctl_rig import NOT_FOUND, REFUSED, USAGE, Rig, contains
from harness import PERF, Broker, until

pytestmark = pytest.mark.details

HOUR_MS = 3_600_000
QUEUE = "queues/%2F/q"


@pytest.fixture
def rig(broker: Broker) -> Iterator[Rig]:
    """The queue q has three messages that wait for 1, 10 and 20 hours."""
    with Rig(broker.start()) as made:
        made.api("PUT", QUEUE, {"durable": True, "arguments": {"x-delayed-retry-min": HOUR_MS}})
        made.api("POST", QUEUE + "/delayed", {"messages": [
            {"payload": str(delay), "delay_ms": delay, "delivery_count": 1} for delay in (HOUR_MS, "10h", "19h60m")]})
        until(lambda: len(made.json("list_messages")) == 3, "all three wait")
        yield made


def in_zone(hours_ahead: int) -> str:
    """The offset is larger than the distance from now, so a parser that ignores it is found out."""
    return (datetime.now(timezone(timedelta(hours=8))) + timedelta(hours=hours_ahead)).isoformat(timespec="seconds")


def refusal(rig: Rig, method: str, path: str, body: Any = None) -> str:
    answer = rig.broker.request(method, "/api/" + path, body)
    assert answer.status == 400, answer.text
    return answer.text


def test_the_delayed_commands_take_the_ids_of_both_lists(rig: Rig) -> None:
    ids = [one["id"] for one in rig.json("list_messages")]
    waits = [one["id"] for one in rig.json("list_delayed", "q")]
    assert rig.json("delayed_show", "q", ids[1])["payload"] == "10h"
    contains(rig.run("show_message", waits[0], status=NOT_FOUND)[1], "delayed_show")
    contains(rig.run("drop_messages", waits[0], status=NOT_FOUND)[1], "list_delayed")
    assert rig.json("delayed_drop", "q", ids[2], waits[0])["affected"] == 2
    for gone in ids[2], waits[0]:
        contains(rig.run("delayed_drop", "q", gone, status=NOT_FOUND)[1], "no such message")
    assert [one["payload"] for one in rig.json("list_delayed", "q")] == ["10h"]


@pytest.mark.parametrize("command", ["drop_messages", "retry_messages", "delayed_drop q"])
def test_an_action_says_that_some_ids_matched_nothing(rig: Rig, command: str) -> None:
    first, second, _ = (one["id"] for one in rig.json("list_messages"))
    assert "matched" not in rig.run("drop_messages", first, first)[1]
    contains(rig.run(*command.split(), first, second)[1], "only 1 of the 2 ids matched")


def test_an_action_names_the_states_in_which_it_sought_an_id(rig: Rig) -> None:
    rig.run("retry_set", "q", "--dead-letter-queue", "failed")
    rig.run("dead_letter_messages", "--all")
    dead = until(lambda: rig.json("list_messages", "--state", "dead"), "a message is dead")[0]["id"]
    contains(rig.run("postpone_messages", dead, "--for", "1h", status=REFUSED)[0], "This leaves 1 dead letter")
    contains(rig.run("drop_messages", dead, "--queue", "other", status=NOT_FOUND)[1], "that fits the filter")


def test_filters_take_any_age_and_instant(rig: Rig) -> None:
    for key, value, count in (
            ("age_min", "90d", 0), ("age_max", "1Y", 3), ("age_max", "1h30m", 3), ("failed_after", "5h", 3),
            ("failed_before", "5h", 0), ("failed_after", in_zone(-1), 3), ("failed_after", in_zone(1), 0),
            ("due_before", "5h", 1), ("due_before", "5h ago", 0), ("due_after", in_zone(5), 2)):
        assert len(rig.json("list_messages", "--" + key.replace("_", "-"), value)) == count, (key, value)
        # The + of an offset arrives as a space.
        assert len(rig.api("GET", f"messages?{key}={value.replace(' ', '%20')}")["items"]) == count, (key, value)
        plan = rig.api("POST", "messages/%2F/drop", {"filter": {key: value}, "dry_run": True})
        assert plan["matched"]["waiting"] == count, (key, value)
    assert rig.api("GET", f"{QUEUE}/delayed?due_before={in_zone(5)}")["filtered_count"] == 1


def test_actions_take_any_duration_and_rate(rig: Rig) -> None:
    contains(rig.run("postpone_messages", "--all", "--for", "90m", "--dry-run")[0], "at least 1h30m.")
    for rate, time in ("100/s", "1s"), ("1/m", "3m"), ("0.5", "6s"):
        contains(rig.run("retry_messages", "--all", "--rate", rate, "--dry-run")[0], f"about {time}.")
        contains(rig.api("POST", "messages/%2F/retry", {"all": True, "rate": rate, "dry_run": True})["summary"], time)
        rig.run("redrive", "q", "--rate", rate, "--limit", "1", "--dry-run")
    rig.run("pause_queue", "q", "--for", "1h30m")
    for number in "+50", "0x40":   # Flags have always taken these.
        rig.run("--timeout", number, "redrive", "q", "--rate", number, "--dry-run")
    pause = rig.api("GET", QUEUE + "/flow")["pause"]
    assert pause["until"] - pause["since"] == 1.5 * HOUR_MS
    for end in "2h", in_zone(2):
        rig.api("PUT", QUEUE + "/pause", {"until": end})
    rig.api("GET", "health/checks/retries-on-time/1m30s")
    rig.api("POST", "drain", {"timeout_ms": "1m30s"})


def test_a_refusal_names_what_was_typed_and_shows_a_right_spelling(rig: Rig) -> None:
    for command, flag, value, right in (
            ("list_messages", "--failed-before", "2026-02-30T12:00:00Z", "2026-01-31T12:00:00Z"),
            ("list_messages", "--age-max", "5M", "1h30m"), ("audit", "--since", "2026-01-31T12:00", "zone"),
            ("redrive q", "--rate", "fast", "100/s"), ("redrive q", "--limit", "1k", "whole number"),
            ("redrive q", "--limit", "1.5", "whole number"),
            ("postpone_messages --all", "--for", "30", "30s"), ("status", "--timeout", "2d", "to 1d")):
        contains(rig.run(*command.split(), flag, value, status=USAGE)[1], f"{flag}: got '{value}'", right)
    rig.api("PUT", "queues/%2F/s", {"durable": True, "arguments": {"x-queue-type": "stream"}})
    for words in "pause_queue q --for soon", "read_stream s --from 2026-02-30T12:00Z", "redrive q --rate 2000000/s":
        contains(rig.run(*words.split(), status=REFUSED)[1], words.split()[2] + " must be", "such as")
    contains(refusal(rig, "GET", "messages?failed_after=2026-02-30T12:00:00Z"), "'failed_after'", "2026-01-31T")
    contains(refusal(rig, "POST", QUEUE + "/redrive", {"rate": "10/s burst 5"}), "'rate'", "100/s")
    contains(refusal(rig, "PUT", QUEUE + "/pause", {"duration": "soon"}), "'duration'", "1h30m")


def test_the_audit_is_filtered_by_time(rig: Rig) -> None:
    entries = rig.json("audit")
    assert entries == rig.json("audit", "--since", "5h", "--until", in_zone(1), "--count", "100")
    assert [] == rig.json("audit", "--until", "5h") == rig.json("audit", "--since", in_zone(1))
    time = entries[0]["time"]
    assert entries[0] in rig.api("GET", f"audit?since={time}&until={time}")["items"]
    contains(refusal(rig, "GET", "audit?since=1h&until=2h"), "not be later")
    contains(refusal(rig, "GET", f"audit?since={time // 1000}"), "not seconds")


def test_new_spellings_are_stored_in_the_form_that_older_releases_read(rig: Rig) -> None:
    for age in "7d", "7D":
        rig.api("PUT", "queues/%2F/s", {"durable": True, "arguments": {"x-queue-type": "stream", "x-max-age": age}})
        assert rig.api("GET", "queues/%2F/s")["arguments"]["x-max-age"] == "7D"
    rig.api("PUT", "queues/%2F/fed", {"durable": True, "arguments": {"x-stream-source": "s", "x-stream-offset": "2d"}})
    assert rig.api("GET", "queues/%2F/fed")["arguments"]["x-stream-offset"] == "2D"
    own = {"max-age": "7d", "x-stream-offset": "7d"}   # On this queue they are the program's own.
    rig.api("PUT", "queues/%2F/plain", {"durable": True, "arguments": own})
    assert rig.api("GET", "queues/%2F/plain")["arguments"] == own
    rig.api("PUT", "policies/%2F/p", {"pattern": "^s$", "definition": {"max-age": "90d"}})
    assert rig.api("GET", "policies/%2F/p")["definition"] == {"max-age": "90D"}
    for point in "1h30m", "1.5s", "3M", "5h ago", in_zone(-1):
        assert rig.json("read_stream", "s", "--from", point) == []
    shovel = {"src-uri": "amqp://", "src-queue": "a", "dest-uri": "amqp://", "dest-queue": "b"}
    for given, seconds in ("1m30s", 90), ("1.5s", 1.5), ("7", 7):
        rig.api("PUT", "parameters/shovel/%2F/x", {"value": {**shovel, "reconnect-delay": given}})
        assert rig.api("GET", "parameters/shovel/%2F/x")["value"]["reconnect-delay"] == seconds


def test_the_load_generator_takes_units(rig: Rig) -> None:
    perf = [PERF, "throughput", "--uri", f"amqp://127.0.0.1:{rig.broker.amqp}"]
    subprocess.run([*perf, "--seconds", "100ms", "--rate", "600/m"], check=True, capture_output=True, timeout=60)
    contains(subprocess.run([*perf, "--rate", "fast"], capture_output=True, text=True, timeout=60).stderr, "100/s")
