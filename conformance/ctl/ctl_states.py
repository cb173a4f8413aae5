"""Checks that the API and tarrymqctl agree on what is waiting, due, planned and snoozed during an outage.

Run it with `tools/test conformance/ctl/ctl_states.py`.
"""
import re
from typing import Any

import pika
import pytest
from ctl_rig import Rig, Terminal, contains
from harness import Http, cases, check, until

pytestmark = pytest.mark.clients

HOUR_MS = 3_600_000
SNOOZED, FAILED, DUE, PLANNED = 2, 3, 4, 6
WAITING = SNOOZED + FAILED


def begin_outage(rig: Rig) -> None:
    """The last failure opens the breaker of the queue "pay". One more message is in a delayed exchange."""
    channel = rig.connect("/").channel()
    channel.confirm_delivery()
    channel.queue_declare("pay", durable=True, arguments={
        "x-delayed-retry-min": HOUR_MS, "x-breaker-failures": FAILED + DUE, "x-job-due-by": "header:at"})
    channel.exchange_declare("later", "x-delayed-message", arguments={"x-delayed-type": "direct"})

    def publish(exchange: str, key: str, headers: dict[str, Any]) -> None:
        channel.basic_publish(exchange, key, b"", pika.BasicProperties(headers=headers))

    snooze: dict[str, Any] = {"x-retry-free": True, "x-retry-delay": HOUR_MS}
    endings = [snooze, {**snooze, "x-retry-error": "locked"}]
    endings += [{"x-retry-error": "451 greylisted", "x-retry-delay": ms} for ms in [HOUR_MS] * FAILED + [1] * DUE]
    for _ in endings:
        publish("", "pay", {})
    for _ in range(PLANNED):
        publish("", "pay", {"at": "2100-01-01T00:00:00Z"})
    publish("later", "pay", {"x-delay": HOUR_MS})
    tags = [until(lambda: channel.basic_get("pay")[0], "a message is ready").delivery_tag for _ in endings]
    for tag, headers in zip(tags, endings, strict=True):
        publish("amq.retry", str(tag), headers)
    figures = {"breaker_open": 1, "messages_ready": DUE, "messages_delayed": WAITING + PLANNED}
    until(lambda: figures.items() <= rig.api("GET", "queues/%2F/pay").items(), f"the queue has {figures}")


def table(text: str, heading: str) -> list[dict[str, str]]:
    """Returns the rows below the line that begins with `heading`. Cells with spaces spoil the later ones."""
    head, *rows = re.findall(f"^{heading} .*", text, re.M | re.S)[0].splitlines()
    return [dict(zip(head.split(), row.split(), strict=False)) for row in rows]


def every_place_has_the_same_number_of_waiting_messages(rig: Rig) -> None:
    def newest_sample(path: str, *keys: str) -> int:
        found = rig.api("GET", path + "?lengths_age=10&lengths_incr=5")
        for key in keys:
            found = found[key]
        return found["messages_waiting_details"]["samples"][0]["sample"]

    failures = rig.api("GET", "failures?queue=pay")
    seen = {
        "list_messages": len(rig.json("list_messages", "--queue", "pay", "--state", "waiting")),
        "the queue": rig.api("GET", "queues/%2F/pay")["messages_waiting"],
        "the overview": rig.api("GET", "overview")["queue_totals"]["messages_waiting"],
        "the causes": failures["failed_waiting"] + failures["snoozed_waiting"],
        "top": table(rig.run("top")[0], "queue")[0]["waiting"],
        "list_queues": rig.run("-q", "list_queues", "messages_waiting", "--name", "pay")[0],
        "list_failures": re.findall(r"of the (\d+) waiting", rig.run("list_failures")[1])[0],
        "status": re.findall(r"Waiting for a retry:? +(\d+)", rig.run("status")[0])[0],
        "retry": re.findall(r"(\d+) waiting now", rig.run("retry", "pay")[0])[0]}
    check({int(count) for count in seen.values()} == {WAITING}, seen)
    until(lambda: newest_sample("queues/%2F/pay") == newest_sample("overview", "queue_totals") == WAITING, "the charts")
    with Terminal(rig, "top", "--once", columns=120) as terminal:
        row = table(terminal.finish(), "queue")[0]
    check([int(row[key]) for key in ("waiting", "held_back", "planned")] == [WAITING, DUE, PLANNED], row)


def the_older_fields_keep_their_values(rig: Rig) -> None:
    totals = rig.api("GET", "overview")["queue_totals"]
    check((totals["messages_delayed"], totals["messages_planned"]) == (WAITING + PLANNED + 1, PLANNED), totals)
    rows = {row["cause"]: (row["waiting"], row["due"], row["snoozed"]) for row in rig.json("list_failures")}
    check(rows == {"451 greylisted": (FAILED + DUE, DUE, 0), "locked": (1, 0, 1)}, rows)
    stats = rig.api("GET", "queues/%2F/pay")["message_stats"]
    check((stats["reject"], stats["snooze"]) == (WAITING + DUE, SNOOZED), stats)
    check(rig.api("GET", "queues/%2F/amq.retry-pay")["messages_ready"] == WAITING + PLANNED, "the companion")
    contains(Http(rig.broker.http).request("GET", "/metrics").text, f"\ntarrymq_queue_messages_planned {PLANNED}\n")


def snoozes_are_no_failures(rig: Rig) -> None:
    for words in ["list_failures"], ["list_failures", "--age-max", "1d"]:
        out, err = rig.run(*words)
        check([row["waiting"] for row in table(out, "id")] == [str(FAILED)], out)
        contains(err, f"leaves out {SNOOZED} snoozed jobs of the {WAITING} waiting messages")
    with Terminal(rig, "list_failures", columns=160) as terminal:
        check(table(terminal.finish(), "id")[0]["held_back"] == str(DUE), terminal.screen())
    check(rig.run("list_messages")[0].count(" snoozed") == SNOOZED, "the marks in the list")


def a_list_names_what_it_leaves_out(rig: Rig) -> None:
    planned = f"this leaves out {PLANNED} planned jobs, which --state planned selects"
    for command in "list_messages", "export_messages":
        contains(rig.run(command, "--queue", "pay")[1], planned, f"holds back {DUE} failed messages")
        check(rig.run("-q", command, "--queue", "pay")[1] == "", "remarks in spite of -q")
    contains(rig.run("list_messages", "--header", "at")[1], "no message matches", planned, "--state any")
    contains(rig.run("drop_messages", "--header", "at")[1], planned)
    check(rig.run("list_messages", "--state", "planned")[1] == "", "a remark on a whole list")


def list_queues_shows_a_message_once(rig: Rig) -> None:
    out, err = rig.run("list_queues")
    check([row["name"] for row in table(out, "name")] == ["amq.delayed-later", "pay"], out)
    contains(err, f"messages_delayed includes {PLANNED} planned jobs")
    for words in ["--companions"], ["--name", "amq.retry-pay"], ["name", "owner"]:
        contains(rig.run("list_queues", *words)[0], "amq.retry-pay")


@cases([
    every_place_has_the_same_number_of_waiting_messages, the_older_fields_keep_their_values, snoozes_are_no_failures,
    a_list_names_what_it_leaves_out, list_queues_shows_a_message_once,
])
def test(case, broker):
    with Rig(broker.start()) as rig:
        begin_outage(rig)
        case(rig)
