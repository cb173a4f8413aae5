"""An urgent message overtakes the backlog of a quorum queue, however it has entered it, and also after a kill.

    tools/test tests/crash/quorum_priorities.py
"""
import struct
from typing import Any, Callable

import pytest

from examples import example, shell
from harness import Broker, cases, check, until
from harness.client import Client
from harness.wire import Confirm, Delivery, short, table

pytestmark = pytest.mark.details

QUORUM = {"x-queue-type": "quorum"}
BACKLOG = 20
URGENT = b"urgent" * 60_000   # It goes to a file.


def send(client: Client, key: str, body: bytes = URGENT, priority: int = 9, exchange: str = "", **options: Any) -> None:
    client.publish(1, exchange, key, body, priority=priority, flush=True, **options)
    check(client.next(Confirm).ok, "a publish was refused")


def published(_: Broker, client: Client) -> None:
    send(client, "jobs")


def published_over_http(broker: Broker, _: Client) -> None:
    broker.api("exchanges/%2F/amq.default/publish", {
        "routing_key": "jobs", "properties": {"priority": 5}, "payload": URGENT.decode(), "payload_encoding": "string"})


def committed(broker: Broker, _: Client) -> None:
    other = Client(broker.amqp)
    other.call(1, 90, 10, b"", (90, 11))
    other.publish(1, "", "jobs", URGENT, priority=9)
    other.call(1, 90, 20, b"", (90, 21))


def requeued_with_the_backlog(broker: Broker, client: Client) -> None:
    send(client, "jobs")
    worker = Client(broker.amqp)
    worker.consume(1, "jobs")
    for _ in range(BACKLOG + 1):
        worker.next(Delivery)
    worker.close()


def retried(_: Broker, client: Client) -> None:
    send(client, "jobs")
    client.nack(1, client.get("jobs", no_ack=False).tag)
    client.sync()


def delayed_by_an_exchange(_: Broker, client: Client) -> None:
    client.exchange("later", "x-delayed-message", {"x-delayed-type": "fanout"}, flags=2)
    client.bind("jobs", "later")
    send(client, "", exchange="later", headers={"x-delay": 1})


def dead_lettered(_: Broker, client: Client) -> None:
    client.declare(1, "source", {"x-message-ttl": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "jobs"})
    send(client, "source")


def redriven(broker: Broker, client: Client) -> None:
    client.declare(1, "source", QUORUM)
    send(client, "source")
    broker.api("queues/%2F/source/redrive", {"target": "jobs"})


@pytest.mark.parametrize("killed", [False, True])
@cases([published, published_over_http, committed, requeued_with_the_backlog, retried, delayed_by_an_exchange,
        dead_lettered, redriven])
def test(case: Callable[[Broker, Client], None], killed: bool, broker: Broker) -> None:
    broker.flags += ["--large-message-bytes", "262144"]
    client = Client(broker.start().amqp)
    client.declare(1, "jobs", {"x-delayed-retry-min": 1, **QUORUM})
    client.confirm(1)
    for number in range(BACKLOG):
        send(client, "jobs", b"%d" % number, 4 - number // 5)
    case(broker, client)
    until(lambda: client.depth(1, "jobs") == BACKLOG + 1, "the urgent message is ready")
    send(client, "jobs", b"%d" % BACKLOG, 0)   # Its confirm shows that everything before it is on the disk.
    if killed:
        check(not broker.kill(), "the broker had ended by itself")
        client = Client(broker.start().amqp)
        until(lambda: client.depth(1, "jobs") == BACKLOG + 2, "all messages are ready")
    bodies = [client.get("jobs").body for _ in range(BACKLOG + 2)]
    check(bodies == [URGENT] + [b"%d" % number for number in range(BACKLOG + 1)], [body[:6] for body in bodies])


def test_the_documented_policy_sets_a_default_limit(broker: Broker) -> None:
    client = Client(broker.start().amqp)
    client.declare(1, "jobs", QUORUM)
    client.declare(1, "classic")
    shell(broker, example("quorum-limit"))
    limits = {queue["name"]: queue["delivery_limit"] for queue in broker.api("queues")}
    check(limits == {"jobs": 20, "classic": None}, limits)


@pytest.mark.parametrize("no_ack", [False, True])
def test_a_consumer_of_a_higher_priority_takes_over(no_ack: bool, broker: Broker) -> None:
    def statuses() -> dict[str, str]:
        return {one["consumer_tag"]: one["activity_status"] for one in broker.api("consumers")}

    client = Client(broker.start().amqp)
    client.declare(1, "jobs", {"x-single-active-consumer": True, "x-delivery-limit": -1, **QUORUM})
    check(broker.api("queues/%2F/jobs")["delivery_limit"] == "unlimited", "the limit")
    client.confirm(1)
    client.consume(1, "jobs", "low", no_ack)
    send(client, "jobs", b"first")
    held = client.next(Delivery)
    arguments = struct.pack(">H", 0) + short("jobs") + short("high") + b"\0" + table({"x-priority": 1})
    client.call(1, 60, 20, arguments, (60, 21))
    send(client, "jobs", b"second")
    if not no_ack:
        check(statuses() == {"low": "single_active", "high": "waiting"}, statuses())
        check(client.depth(1, "jobs") == 1, "a message was delivered before the first was settled")
        client.ack(1, held.tag)
    check(client.next(Delivery).consumer == "high", "the first consumer was served")
    check(statuses() == {"low": "waiting", "high": "single_active"}, statuses())
