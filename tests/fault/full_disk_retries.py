"""Checks retries, dead letters and requests while the disk refuses writes or reads (docs/reference/guarantees.md).

    tools/test tests/fault/full_disk_retries.py [-k NAME]

TARRY_TEST_FULL_SIZE=1 rejects 20,000 messages instead of 300.
"""
import time
from functools import partial
from typing import Any, Callable, Dict, List, Optional

import pytest

from disk_faults import Disk, broker_on
from harness import DEADLINE_S, Broker, Response, cases, check, parameter, until
from harness.stored_files import JOURNAL, PLACES, SEGMENTS, Place
from harness.wire import Closed, Confirm, Delivery, Method, Unconfirmed, Wire, short, table

pytestmark = pytest.mark.faults

TO_DEAD: Dict[str, Any] = {"x-dead-letter-exchange": "amq.fanout"}
RETRY = {"x-delayed-retry-min": 60_000, "x-delayed-retry-multiplier": 1, "x-delivery-limit": 5, **TO_DEAD}
LONG_RETRY = {**RETRY, "x-delayed-retry-min": 3_600_000}
NO_SPACE = ["--disk-free-min-bytes", str(1 << 50)]
ONE_SHARD = ("--workers", "1")
PACE_PER_S = 100
EIO = "Input/output error"


class Client(Wire):
    """A connection with channel 1 open."""

    def __init__(self, broker: Broker) -> None:
        super().__init__(broker.amqp)
        self.open()
        self.events: List[Any] = []

    def next(self) -> Any:
        self.events += self.take_early()
        if not self.events:
            self.events = self.poll(DEADLINE_S)
        check(self.events, "the broker sent nothing")
        return self.events.pop(0)

    def get(self, queue: str) -> Any:
        self.method(1, 60, 70, b"\0\0" + short(queue) + b"\0")
        return self.next()

    def get_when_ready(self, queue: str) -> Delivery:
        def ready() -> Any:
            got = self.get(queue)
            return isinstance(got, Delivery) and got

        delivery: Delivery = until(ready, "no message came from %s" % queue, pause_s=0.02)
        return delivery

    def bind(self, queue: str, exchange: str, durable: bool = True) -> None:
        self.declare(1, queue, durable=durable)
        self.call(1, 50, 20, b"\0\0" + short(queue) + short(exchange) + short("") + b"\0" + table(None), (50, 21))

    def transact(self) -> None:
        self.call(1, 90, 10, b"", (90, 11))

    def commit(self) -> None:
        self.call(1, 90, 20, b"", (90, 21))


def api(broker: Broker, path: str, body: Optional[Dict[str, Any]] = None) -> Response:
    return broker.request("POST" if body else "GET", "/api/queues/%2F/" + path, body)


def expect_error(broker: Broker, path: str, body: Optional[Dict[str, Any]], cause: str) -> None:
    status, answer = api(broker, path, body)
    check(status == 500 and cause in answer["reason"], "%s answered %d %.300s" % (path, status, answer))


def await_figure(broker: Broker, queue: str, name: str, value: int) -> None:
    until(lambda: api(broker, queue).body.get(name, 0) == value, "%s of %s is not %d" % (name, queue, value))


def fill(broker: Broker, queue: str, arguments: Dict[str, Any], count: int, padding: int = 0, batch: int = 0) -> None:
    """Declares the queue and publishes confirmed messages whose bodies are their numbers."""
    client, unconfirmed = Client(broker), Unconfirmed()
    client.declare(1, queue, arguments)
    client.confirm(1)
    for n in range(count):
        client.publish(1, "", queue, b"%d" % n + b" " * padding)
        unconfirmed.sent += 1
        if len(unconfirmed) != batch and n + 1 < count:
            continue
        client.flush()
        while len(unconfirmed):
            confirm = client.next()
            check(confirm.ok, "a healthy disk refused a publish")
            unconfirmed.settle(confirm)
    client.close()


def fill_place(broker: Broker, place: Place, queue: str, arguments: Dict[str, Any], count: int) -> None:
    fill(broker, queue, arguments, count, place.body_bytes, batch=1 if place is JOURNAL else 0)
    check(bool(SEGMENTS.files(broker)) == (place is SEGMENTS), "the messages are not in " + place.name)


def restart(broker: Broker, flags: List[str]) -> None:
    check(broker.stop() == 0, "the broker did not stop cleanly")
    broker.flags = flags
    broker.start()


def fail_writes(broker: Broker, disk: Disk) -> None:
    """Returns once the broker has noticed that writes fail."""
    client = Client(broker)
    client.declare(1, "trigger")
    disk.say(b"F")
    client.publish(1, "", "trigger", b"", flush=True)
    until(lambda: "refuse new messages" in broker.log(), "the broker did not notice the failure")
    client.close()


def count_of(delivery: Delivery) -> int:
    return int(delivery.headers.get("x-delivery-count", 0))


def rejections(folder: str, count: int, writes_fail: bool, kill: bool) -> None:
    """Rejects every delivery while the disk refuses. Afterwards each message has all its attempts left."""
    with broker_on(folder) as (broker, disk):
        fill(broker, "work", RETRY, count)
        if writes_fail:
            fail_writes(broker, disk)
        else:
            restart(broker, NO_SPACE)
        client, seen, pace = Client(broker), set(), min(count, PACE_PER_S)
        rounds = 10 if count > 1000 else 2
        client.qos(1, 50)
        began = time.monotonic()
        client.consume(1, "work")
        for n in range(1, count + rounds * pace + 1):
            delivery = client.next()
            seen.add(delivery.body)
            check(count_of(delivery) == 0, "a rejection was counted")
            check(len(seen) == min(n, count), "a redelivery overtook a fresh message")
            check(n - count <= pace * (time.monotonic() - began + 0.5), "the redeliveries are not paced")
            client.nack(1, delivery.tag)
        client.close()
        await_figure(broker, "work", "consumers", 0)
        await_figure(broker, "work", "messages_ready", count)
        if kill:
            check(not broker.kill(), "the broker ended by itself")
        disk.say(b"0")
        if kill:
            broker.flags = []
            broker.start()
        else:
            until(lambda: "disk alarm is over" in broker.log(), "the alarm stays")
        client = Client(broker)
        client.consume(1, "work")
        deliveries = [client.next() for _ in range(count)]
        check({d.body for d in deliveries} == seen, "messages were lost or doubled")
        check(not any(map(count_of, deliveries)), "an attempt was spent")
        client.nack(1, deliveries[-1].tag, multiple=True)
        await_figure(broker, "work", "messages_delayed", count)


def first_failed_write(folder: str) -> None:
    """The broker learns of the failure from the very write that counts a requeue."""
    with broker_on(folder) as (broker, disk):
        fill(broker, "limited", {"x-delivery-limit": 1}, 2)
        client = Client(broker)
        first = client.get("limited")
        disk.say(b"E")
        client.nack(1, first.tag)
        check(client.get("limited").body == b"1", "the fresh message did not come next")
        check(count_of(client.get_when_ready("limited")) == 0, "a counter was shown that is not stored")


def transactions(folder: str) -> None:
    with broker_on(folder) as (broker, _):
        fill(broker, "work", {**RETRY, "x-delivery-limit": 0}, 1)
        restart(broker, NO_SPACE)
        client = Client(broker)
        client.transact()
        client.nack(1, client.get("work").tag)
        client.commit()
        check(client.depth(1, "work") == 1, "the rejection at the limit dropped the message")
        client.publish(1, "amq.retry", str(client.get_when_ready("work").tag), b"")
        client.commit()
        check(client.depth(1, "work") == 1, "amq.retry dropped the message")


def duplicate(place: Place, folder: str) -> None:
    """A duplicate is not confirmed while the first copy is only in memory."""
    with broker_on(folder, flags=ONE_SHARD, place=place) as (broker, disk):
        client = Client(broker)
        client.declare(1, "once", {"x-message-deduplication": True})
        client.confirm(1)
        body = bytes(place.body_bytes if place is SEGMENTS else 0)
        disk.say(b"F")
        for _ in range(2):
            client.publish(1, "", "once", body, {"x-deduplication-header": "a"})
        client.flush()
        until(lambda: "refuse new messages" in broker.log(), "the broker did not notice the failure")
        check(not any(isinstance(e, Confirm) and e.ok for e in client.poll(0.2)), "confirmed, but not stored")


def dead_letters(folder: str, kill: bool) -> None:
    """Each letter has two targets. The durable one refuses it, and the other one accepts it."""
    with broker_on(folder) as (broker, disk):
        client = Client(broker)
        client.bind("dead", "amq.fanout")
        client.bind("memory", "amq.fanout", durable=False)
        fill(broker, "rejected", TO_DEAD, 1)
        fill(broker, "maxlen", {**TO_DEAD, "x-max-length": 1}, 1)
        rejected, oldest = client.get("rejected"), client.get("maxlen")
        fill(broker, "maxlen", {**TO_DEAD, "x-max-length": 1}, 1)
        arguments = table({"x-delayed-type": "fanout"})
        client.call(1, 40, 10, b"\0\0" + short("later") + short("x-delayed-message") + b"\2" + arguments, (40, 11))
        client.bind("dead", "later")
        client.bind("memory", "later", durable=False)
        client.confirm(1)
        client.publish(1, "later", "", b"", {"x-delay": 1000}, flush=True)
        check(client.next().ok, "a healthy disk refused a publish")
        fill(broker, "expired", {**TO_DEAD, "x-message-ttl": 1000}, 1)
        fail_writes(broker, disk)
        client.nack(1, rejected.tag, requeue=False)
        client.nack(1, oldest.tag)
        until(lambda: client.depth(1, "memory") >= 4, "the letters did not reach the queue in memory")
        if kill:
            check(not broker.kill(), "the broker ended by itself")
        disk.say(b"0")
        if kill:
            broker.start()
            client = Client(broker)
            client.nack(1, client.get("rejected").tag, requeue=False)  # the first rejection was never stored
        until(lambda: client.depth(1, "dead") >= 4, "a dead letter was lost")
        for queue in ("rejected", "maxlen", "expired"):
            await_figure(broker, queue, "messages_dead_lettering", 0)
        check(client.depth(1, "dead") == 4 and (kill or client.depth(1, "memory") == 4), "a letter was doubled")


def reject_all(broker: Broker, queue: str, count: int) -> None:
    client = Client(broker)
    client.transact()
    client.consume(1, queue)
    client.nack(1, [client.next() for _ in range(count)][-1].tag, multiple=True)
    client.commit()
    client.close()


def operator(folder: str) -> None:
    with broker_on(folder) as (broker, disk):
        Client(broker).bind("dead", "amq.fanout")
        fill(broker, "work", LONG_RETRY, 3)
        reject_all(broker, "work", 3)
        fail_writes(broker, disk)
        expect_error(broker, "work/delayed/dead-letter", {"all": True}, "applied to 3 ")
        check(api(broker, "work/redrive", {"dry_run": True}).status == 200, "the dry run failed")
        disk.say(b"0")
        await_figure(broker, "dead", "messages", 3)
        await_figure(broker, "work", "messages_delayed", 0)


def unreadable(place: Place, folder: str) -> None:
    """Every request is answered while reads fail, the broker stays idle, and it keeps all messages."""
    with broker_on(folder, place=place) as (broker, disk):
        for queue in ("plain", "purged", "deleted"):
            fill_place(broker, place, queue, {}, 100)
        fill(broker, "work", LONG_RETRY, 3000, padding=100, batch=100 if place is JOURNAL else 0)
        reject_all(broker, "work", 3000)
        restart(broker, [])
        disk.say(b"R")
        for queue in ("plain", "purged", "deleted"):
            client = Client(broker)
            got = client.get(queue)
            while isinstance(got, Delivery):  # the broker has read ahead
                got = client.get(queue)
            check(isinstance(got, Closed) and EIO in got.text and not got.connection, "basic.get gave %s" % (got,))
            client.close()
            await_figure(broker, queue, "messages_ready", 100)
        client = Client(broker)
        client.consume(1, "plain")
        began, used = time.monotonic(), broker.cpu_seconds()
        expect_error(broker, "work/delayed", None, EIO)
        expect_error(broker, "work/delayed/dead-letter", {"all": True}, EIO)
        expect_error(broker, "plain/redrive", {"dry_run": True}, EIO)
        expect_error(broker, "plain/get", {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}, EIO)
        check(broker.cpu_seconds() - used < (time.monotonic() - began) / 4, "the broker spins")
        client.call(1, 60, 30, short("c") + b"\0", (60, 31))
        client.call(1, 50, 30, b"\0\0" + short("purged") + b"\0", (50, 31))
        client.call(1, 50, 40, b"\0\0" + short("deleted") + b"\0", (50, 41))
        client.declare(1, "plain")
        client.call(1, 20, 40, bytes(7), (20, 41))
        check(isinstance(Client(broker).get("purged"), Method), "the purged queue is not empty")
        check(broker.stop() == 0, "the broker did not stop cleanly")
        disk.say(b"0")
        broker.start()
        await_figure(broker, "plain", "messages_ready", 100)
        await_figure(broker, "work", "messages_delayed", 3000)


def unreadable_rejections(place: Place, folder: str) -> None:
    """Rejections commit although their messages cannot be read, and everything continues when they can."""
    with broker_on(folder, place=place) as (broker, disk):
        Client(broker).bind("dead", "amq.fanout")
        fill_place(broker, place, "work", LONG_RETRY, 100)
        restart(broker, [])
        client = Client(broker)
        client.transact()
        client.consume(1, "work")
        tags = [client.next().tag for _ in range(100)]
        disk.say(b"R")
        client.nack(1, tags[9], requeue=False, multiple=True)
        client.nack(1, tags[-1], multiple=True)
        client.commit()
        expect_error(broker, "work/delayed", None, EIO)
        check(api(broker, "work/delayed/redeliver", {"all": True}).body == {"affected": 90}, "not all were waiting")
        disk.say(b"0")
        again = sorted((int(d.body), count_of(d)) for d in (client.next() for _ in range(90)))
        check(again == [(n, 1) for n in range(10, 100)], "the retries are not those that were rejected")
        await_figure(broker, "dead", "messages", 10)


MANY = 20_000 if parameter("full_size", 0) else 300
CASES: Dict[str, Callable[[str], None]] = {
    "rejections of one message": lambda f: rejections(f, 1, writes_fail=True, kill=False),
    "rejections while writes fail": lambda f: rejections(f, MANY, writes_fail=True, kill=False),
    "rejections while writes fail, kill -9": lambda f: rejections(f, MANY, writes_fail=True, kill=True),
    "rejections without free space, kill -9": lambda f: rejections(f, MANY, writes_fail=False, kill=True),
    "a requeue is the first write to fail": first_failed_write,
    "transactions at the delivery limit": transactions,
    "dead letters arrive once": lambda f: dead_letters(f, kill=False),
    "dead letters arrive once, kill -9": lambda f: dead_letters(f, kill=True),
    "operators get answers": operator,
}
for where in PLACES:
    CASES[f"a duplicate waits for the first copy ({where.name})"] = partial(duplicate, where)
    CASES[f"reads fail, requests get answers ({where.name})"] = partial(unreadable, where)
    CASES[f"reads fail, settlements are kept ({where.name})"] = partial(unreadable_rejections, where)


@cases(CASES)
def test(case, folder):
    case(folder)
