"""Checks what a shovel with `dest-on-demand` moves for the readers of its target queue.

Run it with `tools/test conformance/links/shovels_on_demand.py`.
"""
from typing import Any, Iterator

import pika
import pytest
from harness import Broker, check, until

pytestmark = pytest.mark.details

VALUE = {"src-uri": "amqp://", "src-queue": "there", "dest-uri": "amqp://", "dest-queue": "here", "dest-as-is": True}


class Pair:
    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.connection = pika.BlockingConnection(pika.URLParameters(broker.url + "?heartbeat=0"))
        self.channel = self.connection.channel()
        self.channel.confirm_delivery()

    def start(self, messages: int, auto_delete: bool = False) -> None:
        for queue in "there", "here":
            self.channel.queue_declare(queue, durable=True, auto_delete=auto_delete)
        self.publish("there", messages)
        self.declare(True)

    def publish(self, queue: str, count: int) -> None:
        for number in range(count):
            self.channel.basic_publish("", queue, f"{queue} {number}".encode())

    def declare(self, on_demand: bool) -> None:
        self.broker.api("parameters/shovel/%2F/s", {"value": VALUE | {"dest-on-demand": on_demand}}, "PUT")

    def shows(self, **figures: object) -> None:
        until(lambda: figures.items() <= self.broker.api("shovels")[0].items(),
              lambda: f"{figures}: {self.broker.api('shovels')}")

    def figure(self, queue: str, name: str) -> Any:
        return self.broker.api("queues/%2F/" + queue)[name]

    def consume(self, prefetch: int) -> tuple[Any, Iterator[Any]]:
        channel = self.connection.channel()
        channel.basic_qos(prefetch_count=prefetch)
        return channel, channel.consume("here", inactivity_timeout=60)


@pytest.fixture
def pair(broker: Broker) -> Iterator[Pair]:
    one = Pair(broker.start())
    with one.connection:
        yield one


def test_a_busy_consumer_gets_no_more_and_the_source_stays_in_use(pair):
    pair.start(50)
    pair.shows(state="running", waiting_for="readers", forwarded=0)
    check(pair.figure("there", "consumers") == 0, "it consumes for nobody")
    channel, deliveries = pair.consume(3)
    taken = [next(deliveries) for _ in range(3)]
    until(lambda: pair.broker.api("shovels")[0]["pending"] > 0, "the next messages wait in the shovel")
    pair.shows(waiting_for="readers", forwarded=3)
    check((pair.figure("here", "messages"), pair.figure("there", "consumers")) == (3, 1), "the busy consumer")
    for _ in range(47):
        channel.basic_ack(taken[-3][0].delivery_tag)
        taken.append(next(deliveries))
    check([body for _, _, body in taken] == [b"there %d" % number for number in range(50)], "the order has changed")
    channel.close()
    until(lambda: pair.figure("there", "consumers") == 0, "it stops consuming with the last reader")


def test_a_poller_gets_all_in_order(pair):
    pair.start(300)
    pair.shows(state="running")
    bodies = [until(lambda: pair.channel.basic_get("here", auto_ack=True)[2], "a message") for _ in range(300)]
    check(bodies == [b"there %d" % number for number in range(300)], "the order has changed")


def test_messages_come_although_the_queue_is_never_empty(pair):
    pair.start(5)
    pair.publish("here", 5)
    channel, deliveries = pair.consume(1)

    def works() -> bool:
        pair.publish("here", 1)
        channel.basic_ack(next(deliveries)[0].delivery_tag)
        return pair.figure("there", "messages") == 0
    until(works, "the source's messages get their turn")


def test_the_key_changes_without_a_new_consumer_at_an_auto_delete_source(pair):
    pair.start(20, auto_delete=True)
    next(pair.consume(1)[1])
    pair.shows(forwarded=1, pending=1)
    pair.declare(False)
    pair.shows(forwarded=20, pending=0)
    pair.declare(True)
    pair.shows(forwarded=20)
    until(lambda: [one["prefetch_count"] for one in pair.figure("there", "consumer_details")] == [1], "the window")
    pair.publish("there", 5)
    pair.shows(forwarded=20, pending=1, waiting_for="readers")


def test_what_it_holds_outlasts_a_kill(broker):
    pair = Pair(broker.start())
    for queue in "there", "here":
        pair.channel.queue_declare(queue, durable=True, arguments={"x-queue-type": "quorum"})
    pair.publish("there", 20)
    pair.declare(True)
    next(pair.consume(1)[1])
    pair.shows(forwarded=1, pending=1)
    broker.kill()
    pair = Pair(broker.start())
    deliveries, bodies = pair.consume(0)[1], set()
    until(lambda: bodies.add(next(deliveries)[2]) or bodies == {b"there %d" % number for number in range(20)},
          lambda: f"only {bodies} came", pause_s=0)


@pytest.mark.parametrize("wrong", [{"dest-as-is": False}, {"ack-mode": "no-ack"}, {"src-delete-after": 5},
                                   {"src-queue": None, "src-exchange": "amq.topic"}])
def test_it_refuses_keys_that_do_not_fit(broker, wrong):
    answer = broker.start().request("PUT", "/api/parameters/shovel/%2F/s",
                                    {"value": VALUE | wrong | {"dest-on-demand": True}})
    check(answer.status == 400 and "dest-on-demand" in answer.text, answer.text)


def test_it_stays_for_a_backlog_that_has_no_other_consumer(pair):
    pair.start(20)
    channel, deliveries = pair.consume(1)
    next(deliveries)
    pair.shows(forwarded=1, pending=1)
    channel.close()
    pair.shows(waiting_for="readers")
    channel, deliveries = pair.consume(0)
    check([next(deliveries)[2] for _ in range(20)] == [b"there %d" % number for number in range(20)], "the order")


def test_a_pause_does_not_delete_an_auto_delete_source_with_its_backlog(pair):
    pair.start(20, auto_delete=True)
    next(pair.consume(1)[1])
    pair.shows(forwarded=1, pending=1)
    pair.broker.api("shovels/%2F/s/pause", None, "PUT")
    until(lambda: (pair.figure("there", "consumers"), pair.figure("there", "messages")) == (0, 19), "the backlog stays")
