"""Tests what a change of a queue's settings does to the messages that it already has (retry-spec 26 and 50).

Run it with `tools/test conformance/jobs/backlogs.py`.
"""
import os
from typing import Any, Callable

import pytest
from ctl_rig import Rig
from harness import Broker, until
from harness.backlog import (
    HOUR_MS, LARGE_FLAG, check_filled, check_only_later_ones_expire, commit, fill, send, set_ttl)
from harness.client import connect, receive
from harness.trash import figures, stored

pytestmark = pytest.mark.details


def lower_often(broker: Broker) -> None:
    for ttl_ms in *range(HOUR_MS + 40, HOUR_MS, -1), 1:
        set_ttl(broker, ttl_ms)


RULE: dict[str, Any] = {"pattern": "^q$", "min": HOUR_MS}
WAYS_TO_KEEP: dict[str, Callable[[Broker], Any]] = {
    "protect": lambda broker: Rig(broker).run("protect", "^q$"),
    "rule": lambda broker: broker.api("retry-rules/%2F/r", RULE, "PUT"),
    "override": lambda broker: broker.api("queues/%2F/q/retry", {"min": HOUR_MS}, "PUT"),
    "job-setting": lambda broker: broker.api("queues/%2F/q/flow", {"job_due_by": "header:eta"}, "PUT"),
    "import": lambda broker: broker.api("definitions", {"retry_rules": [{"vhost": "/", "name": "r", **RULE}]}),
    "letters-of-rule": lambda broker: broker.api(
        "retry-rules/%2F/r", {"pattern": "^other$", "min": 5, "dead_letter_queue": "q"}, "PUT"),
    "letters-of-override": lambda broker: broker.api(
        "queues/%2F/other/retry", {"min": 5, "dead_letter_queue": "q"}, "PUT")}
WAYS_TO_LIMIT: dict[str, Callable[[Broker], Any]] = {
    "policy": lambda broker: set_ttl(broker, 1),
    "operator-policy": lambda broker: set_ttl(broker, 1, "operator-policies"),
    "lowered": lower_often,
    "import": lambda broker: broker.api("definitions", {"policies": [
        {"vhost": "/", "name": "ttl", "pattern": "^q", "definition": {"message-ttl": 1}}]})}


@pytest.fixture(autouse=True)
def large_bodies_have_files(broker: Broker) -> None:
    broker.flags += [LARGE_FLAG]


def start_again(broker: Broker, killed: bool = True) -> None:
    broker.kill() if killed else broker.stop()
    broker.start()


@pytest.mark.parametrize("way", WAYS_TO_KEEP)
def test_rule50_the_backlog_is_stored_when_the_command_succeeds(broker: Broker, way: str) -> None:
    connect(broker.start()).declare(1, "other")
    worker = fill(broker)
    assert not figures(broker, "q")["keeps_jobs"]
    WAYS_TO_KEEP[way](broker)
    assert figures(broker, "q")["keeps_jobs"]
    start_again(broker)
    worker.close()
    check_filled(broker)


@pytest.mark.parametrize("killed", [False, True], ids=["stopped", "killed"])
def test_rule50_a_stored_backlog_keeps_its_waits_and_counts(broker: Broker, killed: bool) -> None:
    worker = fill(broker.start())
    WAYS_TO_KEEP["rule"](broker)
    worker.call(1, 90, 10, b"", (90, 11))
    worker.nack(1, 2)
    commit(worker)
    for _ in range(2):
        start_again(broker, killed)
        assert (stored(broker, "q", "waiting"), stored(broker, "q", "ready")) == ([1], [2, 3, 4, 5])
    assert broker.api("queues/%2F/q/delayed")["items"][0]["delivery_count"] == 1
    assert len(os.listdir(f"{broker.data}/bodies")) == 2 and "missing" not in broker.log()


def test_rule50_queues_share_the_copy_of_a_large_body_and_free_it(broker: Broker) -> None:
    wire, body = connect(broker.start()), os.urandom(5 << 20)
    for queue in "q", "q2":
        wire.declare(1, queue)
        broker.api(f"bindings/%2F/e/amq.fanout/q/{queue}", {})
    wire.publish(1, "amq.fanout", "", body, persistent=False)
    until(lambda: wire.depth(1, "q2") == 1, "the message does not arrive")
    for queue in "q", "q2":
        broker.api(f"queues/%2F/{queue}/retry", {"min": HOUR_MS}, "PUT")
    until(lambda: len(os.listdir(f"{broker.data}/bodies")) == 1, "the transient file stays")
    start_again(broker)
    wire = connect(broker)
    for queue in "q", "q2":
        wire.consume(1, queue, queue, no_ack=True)
        assert receive(wire, 1)[0].body == body
    until(lambda: not os.listdir(f"{broker.data}/bodies"), "the copy stays")


def test_rule50_what_an_earlier_start_has_dropped_stays_away(broker: Broker) -> None:
    connect(broker.start()).declare(1, "q")
    send(broker, "q", range(0, 2), persistent=False)
    send(broker, "q", range(2, 3))   # It takes the others to the disk.
    start_again(broker, killed=False)
    send(broker, "q", range(3, 5), persistent=False)
    WAYS_TO_KEEP["rule"](broker)
    broker.api("retry-rules/%2F/r", method="DELETE")
    send(broker, "q", range(5, 6), persistent=False)
    start_again(broker, killed=False)
    assert stored(broker, "q", "ready") == [2, 3, 4]


@pytest.mark.parametrize("way", WAYS_TO_LIMIT)
def test_rule26_a_new_ttl_leaves_the_backlog_alone(broker: Broker, way: str) -> None:
    worker = connect(broker.start())
    worker.declare(1, "q", {"x-delayed-retry-min": HOUR_MS})
    send(broker, "q", range(5))
    worker.call(1, 90, 10, b"", (90, 11))
    worker.qos(1, 2)
    worker.consume(1, "q")
    receive(worker, 2)
    worker.call(1, 60, 30, b"\x01c\0", (60, 31))
    worker.nack(1, 1)
    commit(worker)
    WAYS_TO_LIMIT[way](broker)
    check_only_later_ones_expire(broker, 5)
    for killed in True, False:
        start_again(broker, killed)
        check_only_later_ones_expire(broker, 5)
        # An export still lists an expired message until it has reached the trash.
        until(lambda: all(number < 1000 for number in stored(broker, "q", "ready")), "the later ones miss the trash")
        assert (stored(broker, "q", "waiting"), stored(broker, "q", "ready")) == ([0], [1, 2, 3, 4])


def test_rule26_a_start_spares_no_message_that_came_under_the_ttl(broker: Broker) -> None:
    """One queue is older than the policy and one is newer. Their messages are held until the start."""
    worker = connect(broker.start())
    worker.declare(1, "q")
    set_ttl(broker, 1)
    worker.declare(1, "q2")
    for queue in "q", "q2":
        worker.consume(1, queue, queue)
        send(broker, queue, range(1))
        receive(worker, 1)
    start_again(broker)
    until(lambda: [one["messages"] for one in broker.api("queues")] == [0, 0], "a message has outlived its TTL")
    assert broker.api("parameters") == [] == broker.api("definitions")["parameters"]
