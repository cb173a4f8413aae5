"""Tests that a redrive destroys nothing, finishes, and runs no job that is out of date (retry-spec 38, job-spec 28).

Run it with `tools/test conformance/failures/redrives.py`.
"""
import shlex
from typing import Any

import pytest
from ctl_rig import REFUSED, Rig, contains
from harness import Broker, until
from harness.client import Client
from harness.trash import NO_RETRY, NO_ROUTE, await_trash, drop, figures, stored
from harness.wire import Confirm

pytestmark = pytest.mark.core

TO_DEAD = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
IDS = {"x-job-id-by": "header:id"}


def await_ready(broker: Broker, queue: str, count: int) -> None:
    until(lambda: figures(broker, queue)["messages_ready"] == count, f"{queue} has {count} messages")


def publish(client: Client, queue: str, number: int, **headers: Any) -> None:
    client.publish(1, "", queue, b"%d" % number, headers, flush=True)


def take(client: Client, queue: str) -> Any:
    return until(lambda: client.get(queue, no_ack=False), f"{queue} has a message")


@pytest.mark.parametrize("limit", [{"x-max-length": 3}, {"x-max-length-bytes": 3}], ids=["count", "bytes"])
@pytest.mark.parametrize("command", ["redrive", "replay"])
def test_rule38_a_full_target_gives_up_nothing(broker: Broker, command: str, limit: Any) -> None:
    client = Client(broker.start().amqp)
    client.declare(1, "source", {"x-queue-type": "stream"} if command == "replay" else {})
    client.declare(1, "target", limit)
    publish(client, "target", 0)
    for number in range(1, 7):
        publish(client, "source", number)
    until(lambda: figures(broker, "source")["messages"] == 6, "the source has its messages")
    contains(Rig(broker).run(command, "source", "--target", "target", "--wait", status=REFUSED)[1], "it is full")
    assert stored(broker, "target", "ready") == [0, 1, 2]
    assert command == "replay" or stored(broker, "source", "ready") == [3, 4, 5, 6]


def test_rule38_a_replay_that_one_queue_has_missed_is_not_done(broker: Broker) -> None:
    client = Client(broker.start().amqp)
    client.declare(1, "source", {"x-queue-type": "stream"})
    for queue, arguments in ("full", {"x-max-length": 1}), ("roomy", {}):
        client.declare(1, queue, arguments)
        client.bind(queue, "amq.fanout")
    for number in 1, 2:
        publish(client, "source", number)
    until(lambda: figures(broker, "source")["messages"] == 2, "the stream has its messages")
    Rig(broker).run("replay", "source", "--target-exchange", "amq.fanout", "--wait", status=REFUSED)
    assert (stored(broker, "full", "ready"), stored(broker, "roomy", "ready")) == ([1], [1, 2])


def test_rule37_an_operators_dead_letter_pushes_out_no_other(broker: Broker) -> None:
    Client(broker.start().amqp).declare(1, "dead", {"x-max-length": 2})
    drop(broker, "work", [1, 2, 3], arguments={**TO_DEAD, "x-delayed-retry-min": 3_600_000})
    Rig(broker).run("dead_letter_messages", "--queue", "work", status=REFUSED)
    assert (stored(broker, "work", "dead"), stored(broker, "work", "waiting")) == ([1, 2], [3])


def test_rule38_a_missing_or_full_queue_stops_no_other(broker: Broker) -> None:
    client = Client(broker.start().amqp)
    client.declare(1, "dead")
    for queue, count in ("gone", 1), ("small", 3), ("orders", 40):
        drop(broker, queue, range(count), arguments=TO_DEAD, requeue=False)
    await_ready(broker, "dead", 44)
    broker.api("queues/%2F/gone", method="DELETE")
    broker.api("policies/%2F/small", {"pattern": "^small$", "definition": {"max-length": 1}}, "PUT")
    errors = Rig(broker).run("retry_messages", "--state", "dead", "--wait", status=REFUSED)[1]
    contains(errors, "41 messages of 44 were moved", "'gone' in vhost '/' does not exist", "This leaves 3 messages")
    assert stored(broker, "orders", "ready") == list(range(40))
    assert (stored(broker, "gone", "dead"), stored(broker, "small", "dead")) == ([0], [1, 2])
    assert [(one["state"], one["failed"]) for one in broker.api("redrives")] == [("stopped", 3)]


@pytest.mark.parametrize("directly", [False, True], ids=["printed", "target"])
def test_rule50_the_remedies_bring_a_dead_letter_from_a_trash_to_its_worker(broker: Broker, directly: bool) -> None:
    client, rig = Client(broker.start().amqp), Rig(broker)
    client.declare(1, "dead")
    drop(broker, "work", [1, 2], arguments=TO_DEAD, requeue=False)
    await_ready(broker, "dead", 2)
    lossy = {"max-length": 0, "dead-letter-exchange": "missing"}
    broker.api("policies/%2F/tidy", {"pattern": "^dead$", "definition": lossy}, "PUT")
    await_trash(broker, "dead", 2)
    broker.api("policies/%2F/tidy", method="DELETE")
    if directly:
        rig.run("redrive", "dead", "--state", "dropped", "--target", "work", "--wait")
    else:
        said = "".join(rig.run("retry_messages", "--queue", "dead", "--state", "dropped", "--wait"))
        assert stored(broker, "work", "dead") == [1, 2]
        rig.run(*shlex.split(said.split("run: tarrymqctl ")[1].splitlines()[0]))
    for message in broker.api("queues/%2F/work/get", {"count": 2, "ackmode": "ack_requeue_true", "encoding": "auto"}):
        headers = message["properties"]["headers"]
        assert [death["queue"] for death in headers["x-death"]] == [headers["x-last-death-queue"]] == ["work"]
        assert message["routing_key"] == "work"
    assert stored(broker, "work", "ready") == [1, 2]


@pytest.mark.parametrize("state, way", [("dead", TO_DEAD), ("dropped", NO_ROUTE)], ids=["dead", "dropped"])
def test_j28_a_retry_leaves_what_was_cancelled_or_replaced(broker: Broker, state: str, way: Any) -> None:
    client = Client(broker.start().amqp)
    client.declare(1, "dead")
    client.declare(1, "q", {**IDS, **NO_RETRY, **way})
    for number, job in enumerate(["kept", "cancelled", "replaced", "failed twice", "failed twice"]):
        publish(client, "q", number, id=job)
        client.nack(1, take(client, "q").tag)
        until(lambda: number in stored(broker, "q", state), "the job has failed")
    assert broker.stop() == 0
    client = Client(broker.start().amqp)
    publish(client, "q", 5, id="replaced")
    assert until(lambda: client.get("q"), "the replacement runs").body == b"5"
    client.confirm(1)
    client.send_headers("amq.retry", "q", {"x-retry-cancel": "cancelled"})
    assert client.next(Confirm).ok
    broker.kill()
    rig = Rig(broker.start())
    contains(rig.run("retry_messages", "--queue", "q", "--state", state, "--wait", status=REFUSED)[1],
             "This leaves 3 messages")
    assert (stored(broker, "q", "ready"), stored(broker, "q", state)) == ([0, 4], [1, 2, 3])
    source = ["dead"] if state == "dead" else ["q", "--state", "dropped"]
    rig.run("redrive", *source, "--target", "q", "--wait")
    assert stored(broker, "q", "ready") == [0, 1, 2, 3, 4]
    assert broker.api("parameters") == []
