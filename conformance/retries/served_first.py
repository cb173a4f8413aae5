"""A consumer with room is served before a length limit or a TTL acts (retry-spec 53).

Run it with `tools/test conformance/retries/served_first.py`. Each case uses several queues, so that with two workers
some are
on another one than their consumer.
"""
import struct

import pytest
from harness import until
from harness.client import Client, receive
from harness.wire import Confirm, Delivery, Unconfirmed, short

pytestmark = pytest.mark.details

QUEUES = [f"q{n}" for n in range(4)]
REJECTS = {"x-overflow": "reject-publish"}
either_prefetch = pytest.mark.parametrize("shared", [False, True], ids=["own", "shared"])


@pytest.fixture(params=["1", "2"], ids=["one_worker", "two_workers"])
def port(broker, request):
    broker.flags += ["--workers", request.param]
    return broker.start().amqp


def consumer(port, queues, prefetch, shared=True, no_ack=False):
    client = Client(port)
    client.call(1, 60, 10, struct.pack(">IHB", 0, prefetch, shared), (60, 11))
    for queue in queues:
        client.consume(1, queue, queue, no_ack)
    return client


def declared(port, arguments):
    client = Client(port)
    for queue in QUEUES:
        client.declare(1, queue, arguments)
    return client


def numbered(count, size=0):
    return [str(n).encode().ljust(size) for n in range(count)]


def burst(port, key, bodies, exchange="", headers=None):
    """Publishes in one write, and returns the indexes of the refused bodies."""
    client, unconfirmed, refused = Client(port), Unconfirmed(), []
    client.confirm(1)
    for n, body in enumerate(bodies):
        client.publish(1, exchange, key, body, headers(n) if headers else None)
    unconfirmed.sent = len(bodies)
    client.flush()
    while len(unconfirmed):
        confirm = client.next(Confirm)
        unconfirmed.settle(confirm)
        refused += [] if confirm.ok else [confirm.tag - 1]
    client.close()
    return sorted(refused)


def bodies(client, count):
    return [one.body for one in receive(client, count)]


@either_prefetch
@pytest.mark.parametrize("arguments", [
    {"x-max-length": 10}, {"x-max-length": 0}, {"x-max-length-bytes": 5}, {"x-message-ttl": 0}, {"x-message-ttl": 1},
    {"x-max-length": 10} | REJECTS, {"x-max-length": 0} | REJECTS,
    {"x-max-length": 2, "x-queue-type": "quorum", "x-single-active-consumer": True}], ids=str)
def test_an_idle_consumer_gets_a_whole_burst(port, arguments, shared):
    declared(port, arguments)
    for queue in QUEUES:
        reader = consumer(port, [queue], 50, shared)
        assert burst(port, queue, numbered(50)) == []
        assert bodies(reader, 50) == numbered(50)


@pytest.mark.parametrize("no_ack", [False, True])
@pytest.mark.parametrize("arguments", [{"x-max-length": 1}, {"x-message-ttl": 0}], ids=str)
def test_a_burst_that_takes_several_passes_arrives_whole(port, arguments, no_ack):
    client, sent = declared(port, arguments), numbered(8, 100_000)
    client.call(1, 90, 10, b"", (90, 11))
    for queue in QUEUES:
        reader = consumer(port, [queue], 8, no_ack=no_ack)
        for body in sent:
            client.publish(1, "", queue, body)
        client.call(1, 90, 20, b"", (90, 21))
        assert bodies(reader, 8) == sent


@either_prefetch
@pytest.mark.parametrize("limit", [{"x-max-length": 10}, {"x-max-length-bytes": 40},
                                   {"x-max-length": 10, "x-group-by": "header:key"}], ids=str)
def test_exactly_what_fits_all_consumers_and_the_queue_is_accepted(port, limit, shared):
    client = declared(port, limit | REJECTS)
    for queue in QUEUES:
        readers = [consumer(port, [queue], 4, shared) for _ in range(3)]
        assert burst(port, queue, numbered(25, 4), headers=lambda n: {"key": n}) == [22, 23, 24]
        assert sorted(body for reader in readers for body in bodies(reader, 4)) == sorted(numbered(12, 4))
        assert client.depth(1, queue) == 10


def test_room_that_queues_share_counts_once(port):
    client = declared(port, {"x-max-length": 3} | REJECTS)
    for queue in QUEUES:
        client.bind(queue, "amq.fanout")
    reader = consumer(port, QUEUES, 10)
    assert burst(port, "", numbered(100), "amq.fanout")[-80:] == list(range(20, 100))
    assert len(bodies(reader, 10)) == 10
    assert [client.depth(1, queue) for queue in QUEUES] == [3] * 4


@pytest.mark.parametrize("arguments, left", [({"x-max-length": 2}, 2), ({"x-message-ttl": 0}, 0)], ids=str)
def test_the_limit_acts_when_the_channel_is_full(port, arguments, left):
    client = declared(port, arguments)
    reader = consumer(port, QUEUES, 5)
    for queue in QUEUES:
        assert burst(port, queue, numbered(20)) == []
        until(lambda queue=queue: client.depth(1, queue) == left, "the limit has not acted")
    assert bodies(reader, 5) == numbered(5)


def test_the_limit_acts_when_the_client_does_not_read(port):
    client = declared(port, {"x-max-length": 2})
    reader = consumer(port, QUEUES[:1], 1000, no_ack=True)
    sent = numbered(400, 100_000)
    assert burst(port, QUEUES[0], sent) == []
    # The kernel may still take more for the reader after the limit has acted, but never all 40 MB.
    until(lambda: client.depth(1, QUEUES[0]) <= 2, lambda: f"the queue keeps {client.depth(1, QUEUES[0])} messages")
    # The limit drops only the oldest (retry-spec 25), so the reader still gets the two newest.
    got: list[int] = []
    while len(sent) - 1 not in got:
        got += map(int, bodies(reader, 1))
    assert got == sorted(set(got)) and got[-2] == len(sent) - 2 and len(got) < len(sent)
    reader.close()


@either_prefetch
@pytest.mark.parametrize("transactional", [False, True], ids=["plain", "tx"])
@pytest.mark.parametrize("arguments", [{"x-message-ttl": 0}, {"x-max-length": 0}, {"x-max-length": 0} | REJECTS],
                         ids=str)
def test_an_acknowledgement_makes_room_for_the_publish_behind_it(port, arguments, transactional, shared):
    declared(port, arguments)
    for queue in QUEUES:
        worker = consumer(port, [queue], 1, shared)
        if transactional:
            worker.call(1, 90, 10, b"", (90, 11))
        assert burst(port, queue, [b"first"]) == []
        got = worker.next(Delivery)
        for body in numbered(5):
            worker.ack(1, got.tag, flush=False)
            worker.publish(1, "", queue, body)
            worker.call(1, 90, 20, b"", (90, 21)) if transactional else worker.flush()
            got = worker.next(Delivery)
            assert got.body == body


@either_prefetch
@pytest.mark.parametrize("acks", [True, False], ids=["ack", "nack"])
def test_a_commit_makes_room_for_one_message_with_an_expiration_of_zero(port, acks, shared):
    client = declared(port, {})
    for queue in QUEUES:
        worker = consumer(port, [queue], 1, shared)
        worker.call(1, 90, 10, b"", (90, 11))
        burst(port, queue, [b"first"])
        tag = worker.next(Delivery).tag
        worker.ack(1, tag) if acks else worker.nack(1, tag, requeue=False)
        worker.send("", queue, b"second", 1 << 8, short("0"))
        worker.call(1, 90, 20, b"", (90, 21))
        assert worker.next(Delivery).body == b"second"
        burst(port, queue, [b"third"])
        assert client.depth(1, queue) == 1


@pytest.mark.parametrize("arguments", [{"x-delivery-limit": 0}, {"x-delayed-retry-min": 3_600_000}], ids=str)
def test_a_requeue_makes_no_room_for_the_publishes_of_its_commit(port, arguments):
    client = declared(port, arguments | {"x-max-length": 1})
    for queue in QUEUES:
        worker = consumer(port, [queue], 1)
        worker.call(1, 90, 10, b"", (90, 11))
        burst(port, queue, [b"first"])
        worker.nack(1, worker.next(Delivery).tag)
        for body in numbered(2):
            worker.publish(1, "", queue, body)
        worker.call(1, 90, 20, b"", (90, 21))
        assert worker.next(Delivery).body == b"1"
        assert client.depth(1, queue) == 0


def test_messages_that_expire_at_once_fill_no_queue(port):
    declared(port, {"x-max-length": 2, "x-message-ttl": 0} | REJECTS)
    assert [burst(port, queue, numbered(50)) for queue in QUEUES] == [[]] * 4


def test_a_requeue_into_a_full_queue_drops_nothing(port):
    client = declared(port, {"x-max-length": 2})
    for queue in QUEUES:
        reader = consumer(port, [queue], 3)
        burst(port, queue, numbered(5))
        reader.nack(1, receive(reader, 3)[-1].tag, multiple=True)
        assert bodies(reader, 3) == numbered(3)
        assert client.depth(1, queue) == 2


@either_prefetch
def test_dead_letters_that_fit_are_not_refused(port, shared):
    client = declared(port, {"x-max-length": 10} | REJECTS)
    for queue in QUEUES:
        target = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}
        client.declare(1, "to-" + queue, target | {"x-max-length": 0})
        reader = consumer(port, [queue], 10, shared)
        burst(port, "to-" + queue, numbered(20))
        assert bodies(reader, 10) == numbered(10)
        until(lambda queue=queue: client.depth(1, queue) == 10, "letters were refused")
