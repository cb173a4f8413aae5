"""Tests how the broker reads the rejections of frameworks (flow-spec 45 to 47).

Frames that belong together are sent in one write, so that no case depends on the machine's speed.
"""
import struct

import pytest
from harness import until
from harness.client import Client, receive
from harness.wire import short

pytestmark = pytest.mark.core

WAITS = {"x-message-ttl": 3_600_000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "q"}


def start(broker, count=1, product="test", **settings):
    rule = {"pattern": "^q$", "delays": "1h", "dead_letter_queue": "dead", "retry_rejected": True, **settings}
    assert broker.start().request("PUT", "/api/retry-rules/%2F/r", rule).status == 201
    client = Client(broker.amqp, product=product)
    client.declare(1, "q")
    for number in range(count):
        client.publish(1, "", "q", b"job %d" % number)
    return client


def expect(broker, waiting, dead):
    def found():
        return broker.api("queues/%2F/q")["messages_delayed"], broker.api("queues/%2F/dead")["messages"]
    until(lambda: found() == (waiting, dead), lambda: f"{found()} are waiting and dead")


def test_f45_a_rejection_without_requeue_is_a_failure_and_survives_a_kill(broker):
    client = start(broker, 6, breaker_failures=4)
    assert client.depth(1, "q") == 6
    broker.request("POST", "/api/queues/%2F/q/get", {"count": 1, "ackmode": "reject_requeue_false", "encoding": "auto"})
    client.consume(1, "q")
    receive(client, 5)
    client.publish(1, "amq.retry", "1", b"", {"x-retry-permanent": True})
    client.nack(1, 3, requeue=False, multiple=True)
    client.nack(1, 5, requeue=False)
    client.method(1, 60, 90, struct.pack(">QB", 4, 0))
    expect(broker, waiting=4, dead=2)
    assert broker.api("queues/%2F/q/flow")["breaker"]["state"] == "open"
    client.call(1, 90, 10, b"", (90, 11))
    client.publish(1, "", "q", b"makes the rejections durable")
    client.call(1, 90, 20, b"", (90, 21))
    broker.kill()
    expect(broker.start(), waiting=4, dead=2)


@pytest.mark.parametrize("order", ["copy first", "rejection first", "transaction"])
def test_f46_a_message_that_its_worker_has_copied_is_not_retried(broker, order):
    client = start(broker, 6)
    assert client.depth(1, "q") == 6
    for name in "wait", "delay_messages__1000_retry", "delay_messages__1000_delay":
        client.declare(1, name, WAITS)
    client.declare(1, "events")
    if order == "transaction":
        client.call(1, 90, 10, b"", (90, 11))
    for key, body, headers in [
            ("wait", b"job 0", None), ("wait", b"job 0", None), ("delay_messages__1000_retry", b"?", None),
            ("wait", b"O:49:RedeliveryStamp", None), ("wait", b"?", {"X-Message-Stamp-RedeliveryStamp": "[]"}),
            ("delay_messages__1000_delay", b"another job", None)]:
        tag = client.get("q", no_ack=False).tag
        if order != "copy first":
            client.nack(1, tag, requeue=False, flush=False)
        client.publish(1, "", key, body, headers)
        client.publish(1, "", "events", b"it has failed")
        if order == "copy first":
            client.nack(1, tag, requeue=False)
        if order == "transaction":
            client.call(1, 90, 20, b"", (90, 21))
    client.call(0, 10, 50, b"\0\xc8\0\0\0\0\0", (10, 51))
    expect(broker, waiting=2, dead=4)
    reader = Client(broker.amqp)
    letters = [reader.get("dead") for _ in range(4)]
    assert sorted(letter.body for letter in letters) == [b"job 0", b"job 2", b"job 3", b"job 4"]
    assert all("turn off its own retries" in str(letter.headers["x-last-error"]) for letter in letters)


@pytest.mark.parametrize("exchange, key, comes_back", [
    ("", "audit", False), ("", "nowhere", False), ("", "log", False), ("", "q", True), ("", "wait", True),
    ("", "leads back", True), ("later", "q", True), ("amq.fanout", "", True), ("", "source", True)])
def test_f46_only_what_can_come_back_is_a_copy(broker, exchange, key, comes_back):
    client = start(broker, 0, pattern="^(q|audit)$")
    for name in "log", "source":
        client.declare(1, name, {"x-queue-type": "stream"})
    if key == "source":
        broker.request("DELETE", "/api/queues/%2F/q")
        client.declare(1, "q", {"x-stream-source": "source"})
    client.declare(1, "audit")
    client.declare(1, "wait", WAITS)
    client.declare(1, "leads back")
    broker.api("queues/%2F/leads%20back/retry", {"min": "1s", "dead_letter_queue": "q"}, "PUT")
    client.exchange("later", "x-delayed-message", {"x-delayed-type": "direct"})
    client.bind("q", "later", "q")
    for name in "audit", "wait":
        client.bind(name, "amq.fanout")
    for body in b"4711", b"", b"job":
        client.publish(1, "", "source" if key == "source" else "q", body)
    jobs = [until(lambda: client.get("q", no_ack=False), "a job") for _ in range(3)]
    for job, note in zip(jobs, [b"4711", b"", b"a line about a RedeliveryStamp"]):
        client.publish(1, exchange, key, note, {"x-delay": 3_600_000})
        client.nack(1, job.tag, requeue=False)
        client.qos(1, 0)  # Otherwise the rejection would look ahead at the next publish.
    expect(broker, waiting=0 if comes_back else 3, dead=3 if comes_back else 0)


def test_f46_copies_that_differ_only_in_their_bodies_all_count(broker):
    client = start(broker, 3)
    client.declare(1, "wait", WAITS)
    client.consume(1, "q")
    jobs = receive(client, 3)
    for job in jobs:
        client.publish(1, "", "wait", job.body, {"reason": "the same for all"})
    client.nack(1, jobs[-1].tag, requeue=False, multiple=True)
    expect(broker, waiting=0, dead=3)


def test_f47_what_pika_rejects_before_a_cancel_has_not_failed(broker):
    client = start(broker, 10, "Pika Python Client Library", isolate_suspects=True, breaker_failures=5,
                   retry_rejected=False)
    client.consume(1, "q")
    receive(client, 10)
    client.method(1, 60, 90, struct.pack(">QB", 1, 1))
    expect(broker, waiting=1, dead=0)
    for tag in range(2, 11):
        client.method(1, 60, 90, struct.pack(">QB", tag, 1), flush=False)
    client.call(1, 60, 30, short("c") + b"\0", (60, 31))
    client.open(2)
    assert client.depth(2, "q") == 9
    client.consume(1, "q")
    assert not any(delivery.headers.get("x-delivery-count") for delivery in receive(client, 9))


def test_f47_a_postponed_rejection_cannot_be_settled_again(broker):
    client = start(broker)
    tag = client.get("q", no_ack=False).tag
    client.nack(1, tag, requeue=False, flush=False)
    client.ack(1, tag)
    client.refused(406, "unknown delivery tag")
    expect(broker, waiting=1, dead=0)
