"""Tests that an action takes no more than was confirmed, and reports what has happened (retry-spec 38, 49).

Run it with `tools/test conformance/failures/confirmed.py`.
"""
import csv
import io
import time
from typing import Any

import pytest
from ctl_rig import REFUSED, Rig, Terminal, contains
from harness import Broker, until
from harness.client import Client
from harness.trash import await_redrives, drop, figures, stored

pytestmark = pytest.mark.core

TO_DEAD = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
HOUR_MS = 3_600_000


def dry_run(broker: Broker, path: str, body: Any) -> Any:
    return broker.api("dry-run/" + path, body)


def confirm(broker: Broker, path: str, body: Any, shown: Any, method: str = "POST") -> Any:
    return broker.request(method, "/api/" + path, body, {"Tarry-Confirm": shown["token"]})


def kill(broker: Broker, queue: str, numbers: Any) -> None:
    Client(broker.amqp).declare(1, "dead")
    before = len(stored(broker, queue, "dead"))
    drop(broker, queue, numbers, arguments=TO_DEAD, requeue=False)
    until(lambda: len(stored(broker, queue, "dead")) == before + len(numbers), "the letters have arrived")


def deeds(broker: Broker, action: str) -> list[Any]:
    return [(one["name"], one["count"], one["text"]) for one in broker.api("audit?action=" + action)["items"]]


def test_rule49_a_relative_time_counts_from_the_dry_run(broker: Broker) -> None:
    client = Client(broker.start().amqp)
    client.declare(1, "q", {"x-job-due-by": "header:due"})
    path, body = "messages/%2F/drop", {"filter": {"state": "planned", "due_before": "1h"}}
    for attempt in range(8):   # The margin grows until the dry run comes in time.
        margin_ms, now_ms = 400 << attempt, int(time.time() * 1000)
        broker.api("queues/%2F/q/contents?erase=true", method="DELETE")
        for number, due_ms in (1, HOUR_MS // 2), (2, HOUR_MS + margin_ms):
            client.publish(1, "", "q", b"%d" % number, {"due": now_ms + due_ms}, flush=True)
        until(lambda: stored(broker, "q", "planned") == [1, 2], "the jobs are planned")
        if (shown := dry_run(broker, path, body))["messages"] == 1:
            break
    until(lambda: dry_run(broker, path, body)["messages"] == 2, "the second job is due within the hour")
    assert confirm(broker, path, body, shown).body["summary"] == "Erased 1 message of queue 'q' in vhost '/'."
    assert stored(broker, "q", "planned") == [2]


@pytest.mark.parametrize("path, body", [
    ("messages/%2F/drop", {"all": True}), ("messages/%2F/retry", {"all": True}),
    ("messages/%2F/erase", {"filter": {"queue": "work"}}), ("queues/%2F/dead/redrive", {"target": "work"})])
def test_rule49_what_arrives_after_the_dry_run_stays(broker: Broker, path: str, body: Any) -> None:
    kill(broker.start(), "work", [1, 2, 3])
    shown = until(lambda: (now := dry_run(broker, path, body))["messages"] == 3 and now, "the dry run counts them")
    assert shown["messages_lost"] == (3 if path.endswith(("drop", "erase")) else 0)
    assert Client(broker.amqp).get("dead").body == b"1"
    until(lambda: stored(broker, "work", "dead") == [2, 3], "the first one is gone")
    kill(broker, "work", [4, 5])
    assert " 2 messages " in confirm(broker, path, body, shown).body["summary"]
    assert stored(broker, "work", "dead") == [4, 5]


def test_rule49_more_matches_than_confirmed_change_nothing(broker: Broker) -> None:
    kill(broker.start(), "work", [1, 2])
    client = Client(broker.amqp)
    held = client.get("dead", no_ack=False)
    path, body = "messages/%2F/drop", {"all": True}
    shown = until(lambda: (now := dry_run(broker, path, body))["messages"] == 1 and now, "the dry run counts one")
    client.nack(1, held.tag)
    until(lambda: dry_run(broker, path, body)["messages"] == 2, "the letter is back")
    assert confirm(broker, path, body, shown).status == 412
    assert stored(broker, "work", "dead") == [1, 2]


@pytest.mark.parametrize("command", ["retry_messages --all", "redrive dead --wait"])
def test_the_tool_keeps_to_its_question(broker: Broker, command: str) -> None:
    kill(broker.start(), "work", [1, 2])
    until(lambda: dry_run(broker, "messages/%2F/retry", {"all": True})["messages"] == 2, "the dry run counts them")
    with Terminal(Rig(broker), *command.split()) as terminal:
        terminal.expect("[y/N]")
        kill(broker, "work", [3])
        terminal.type("y\n")
        terminal.finish()
    assert (stored(broker, "work", "ready"), stored(broker, "work", "dead")) == ([1, 2], [3])


def test_a_confirmed_replay_copies_nothing_that_came_later(broker: Broker) -> None:
    client = Client(broker.start().amqp)
    client.declare(1, "s", {"x-queue-type": "stream"})
    client.declare(1, "q")
    path, body = "queues/%2F/s/replay", {"target": "q", "from": "last"}
    client.publish(1, "", "s", b"1", flush=True)
    shown = until(lambda: (now := dry_run(broker, path, body))["messages"] == 1 and now, "the dry run counts one")
    assert dry_run(broker, path, {"target": "missing"})["messages"] == 0
    client.publish(1, "", "s", b"2", flush=True)
    until(lambda: figures(broker, "s")["messages"] == 2, "the stream has both")
    answer = confirm(broker, path, body, shown).body
    assert answer["summary"].startswith("Copied 0 messages") and answer["warnings"]
    assert stored(broker, "q", "ready") == []


def test_rule49_a_result_counts_what_has_arrived(broker: Broker) -> None:
    kill(broker.start(), "gone", range(8))
    broker.api("queues/%2F/gone", method="DELETE")
    answer = broker.api("messages/%2F/retry", {"filter": {"queue": "gone"}})
    assert (answer["affected"], answer["started"], answer["failed"], answer["complete"]) == (0, 0, 8, False)
    assert deeds(broker, "retry") == []
    assert [(name, count) for name, count, _ in deeds(broker, "end_redrive")] == [("gone", 0), ("dead", 0)]
    out, err = Rig(broker).run("retry_messages", "--queue", "gone", status=REFUSED)
    contains(out + err, "retried 0 messages", "'gone' in vhost '/' does not exist")


def test_rule49_a_postponement_counts_what_it_changes(broker: Broker) -> None:
    drop(broker.start(), "q", [1], arguments={"x-delayed-retry-min": 24 * HOUR_MS, "x-delayed-retry-max": 24 * HOUR_MS})
    answer = broker.api("messages/%2F/postpone", {"all": True, "delay": "30m"})
    assert (answer["affected"], answer["left"], answer["complete"]) == (0, {"waiting": 1}, True)
    assert broker.api("messages/%2F/postpone", {"all": True, "delay": "2d"})["affected"] == 1


def test_rule38_a_slow_redrive_blocks_no_other_and_ends_with_its_count(broker: Broker) -> None:
    kill(broker.start(), "slow", range(5))
    kill(broker, "quick", range(3))
    slow = broker.api("messages/%2F/retry", {"filter": {"queue": "slow"}, "rate": "1/h"})
    assert (slow["affected"], slow["started"]) == (0, 5)
    assert broker.api("messages/%2F/retry", {"filter": {"queue": "quick"}})["affected"] == 3
    assert stored(broker, "quick", "ready") == [0, 1, 2]
    until(lambda: broker.api("redrives/1")["moved"] == 1, "the first letter has moved")
    contains(Rig(broker).run("cancel_redrive", "1")[1], "was cancelled: user 'guest' asked for it", "moved 1 of 5")
    assert {text for _, _, text in deeds(broker, "retry")} == {"started to retry 5 messages", "retried 3 messages"}
    assert [count for _, count, _ in deeds(broker, "end_redrive")] == [1, 1]


def test_rule38_a_queue_has_a_bounded_number_of_redrives(broker: Broker) -> None:
    kill(broker.start(), "work", range(40))
    statuses = [broker.request("POST", "/api/queues/%2F/dead/redrive", {"rate": "1/h"}).status for _ in range(17)]
    assert statuses == [202] * 16 + [409]


@pytest.mark.parametrize("kills", [0, 3])
def test_rule38_redrives_of_the_same_messages_move_each_once(broker: Broker, kills: int) -> None:
    count, targets = 600, ["work", "a", "b"]
    kill(broker.start(), "work", range(count))
    for target in targets[1:]:
        Client(broker.amqp).declare(1, target)
    Client(broker.amqp).declare(1, "full", {"x-max-length": 7})
    for target in "origin", "a", "full", "b":
        broker.api("queues/%2F/dead/redrive", {"target": target, "rate": 100})
    for round_ in range(kills):
        until(lambda: figures(broker, "dead")["messages"] <= count - 100 * (round_ + 1), "the redrives go on")
        broker.kill()
        broker.start()
    await_redrives(broker)
    # A letter that the full queue has refused may come back behind all other redrives.
    broker.api("messages/%2F/retry", {"all": True})
    await_redrives(broker)
    found = [number for queue in [*targets, "full"] for number in stored(broker, queue, "ready")]
    assert sorted(found) == list(range(count)) and stored(broker, "work", "dead") == []
    assert kills or sum(one["moved"] for one in broker.api("redrives")) == count


def test_rule50_each_purge_has_its_own_undo(broker: Broker) -> None:
    client = Client(broker.start().amqp)
    arguments = {"x-group-by": "header:key", "x-delayed-retry-min": HOUR_MS, "x-delayed-retry-max": HOUR_MS}
    client.declare(1, "q", arguments)
    for number in range(6):
        client.publish(1, "", "q", b"%d" % number, {"key": "ab"[number // 3]}, flush=True)
    client.nack(1, until(lambda: client.get("q", no_ack=False), "a message").tag)
    until(lambda: (stored(broker, "q", "waiting"), len(stored(broker, "q", "ready"))) == ([0], 5), "one waits")
    broker.api("queues/%2F/q/group/contents?key=a", method="DELETE")
    broker.api("queues/%2F/q", method="DELETE")
    deletion, purge = [one["new"]["undo_request"] for one in broker.api("audit?kind=queue&name=q")["items"][:2]]
    assert broker.api(purge["path"], purge["body"])["affected"] == 3
    assert (stored(broker, "q", "waiting"), stored(broker, "q", "ready")) == ([0], [1, 2])
    assert broker.api(deletion["path"], deletion["body"])["affected"] == 3
    assert "none of these" in dry_run(broker, purge["path"], purge["body"])["warnings"][0]


def test_a_dead_letter_is_shown_as_it_was_published(broker: Broker) -> None:
    client = Client(broker.start().amqp)
    client.declare(1, "dead")
    client.declare(1, "q", {**TO_DEAD, "x-delayed-retry-min": HOUR_MS})
    broker.api("bindings/%2F/e/amq.topic/q/q", {"routing_key": "order.#"})
    client.publish(1, "amq.topic", "order.paid", b"1", flush=True)
    error = "Traceback (most recent call last):\n  File \"a.py\", line 1\n\x1b[31mKeyError: order 4711\x1b[0m"
    tag = until(lambda: client.get("q", no_ack=False), "a message").tag
    client.send_headers("amq.retry", str(tag), {"x-retry-error": error, "x-retry-permanent": True})
    letter, = until(lambda: broker.api("messages?state=dead")["items"], "the letter")
    row, = csv.DictReader(io.StringIO(broker.request("GET", "/api/messages?format=csv").text))
    assert (row["exchange"], row["routing_key"], row["published_at"]) == ("amq.topic", "order.paid", "")
    contains(Rig(broker).run("list_messages")[0], "KeyError: order 4711")
    assert [one["id"] for one in broker.api(f"messages?state=any&text={letter['id']}")["items"]] == [letter["id"]]
