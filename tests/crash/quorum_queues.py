"""A queue of the type quorum keeps messages without a delivery mode over a kill, however they have entered it.

    tools/test tests/crash/quorum_queues.py
"""
import base64
import random
from typing import Any, Callable

import pytest

from harness import Broker, cases, check, until
from harness.client import Client
from harness.wire import Confirm, short

pytestmark = pytest.mark.core

QUORUM = {"x-queue-type": "quorum"}
TO_KEPT = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "kept"}
SMALL, LARGE = b"small", random.Random(1).randbytes(700_000)   # The second goes to a file.
BODIES = [SMALL, LARGE, SMALL + b" again"]


def send(client: Client, exchange: str, key: str, **options: Any) -> None:
    client.confirm(1)
    for body in BODIES:
        client.publish(1, exchange, key, body, persistent=False, flush=True, **options)
        check(client.next(Confirm).ok, "a publish was refused")


def wait_for_arrival(client: Client) -> None:
    until(lambda: client.depth(1, "kept") == len(BODIES), "the messages have not arrived")
    # The confirm of a later message shows that the earlier ones are on the disk.
    client.publish(1, "", "kept", b"last", flush=True)
    check(client.next(Confirm).ok, "a publish was refused")


def confirmed(_: Broker, client: Client) -> None:
    client.declare(1, "classic")
    for queue in "kept", "classic":
        client.bind(queue, "amq.fanout")
    send(client, "amq.fanout", "")


def bound_before_the_commit(_: Broker, client: Client) -> None:
    client.call(1, 90, 10, b"", (90, 11))
    for body in BODIES:
        client.publish(1, "amq.fanout", "", body, persistent=False)
    client.bind("kept", "amq.fanout")
    client.call(1, 90, 20, b"", (90, 21))


def published_over_http(broker: Broker, _: Client) -> None:
    for body in BODIES:
        broker.api("exchanges/%2F/amq.default/publish", {"routing_key": "kept", "properties": {}, **payload(body)})


def payload(body: bytes) -> dict[str, Any]:
    return {"payload": base64.b64encode(body).decode(), "payload_encoding": "base64"}


def given_as_waiting_retries(broker: Broker, _: Client) -> None:
    broker.api("queues/%2F/kept/delayed", {"messages": [{"delay_ms": 1, **payload(body)} for body in BODIES]})


def delayed_by_an_exchange(_: Broker, client: Client) -> None:
    client.exchange("later", "x-delayed-message", {"x-delayed-type": "fanout"}, flags=2)
    client.bind("kept", "later")
    send(client, "later", "", headers={"x-delay": 500})


def dead_lettered_by_a_classic_queue(_: Broker, client: Client) -> None:
    client.declare(1, "source", {"x-message-ttl": 0, **TO_KEPT})
    send(client, "", "source")
    wait_for_arrival(client)


def moved_by_a_redrive(broker: Broker, client: Client) -> None:
    client.declare(1, "source", durable=False)
    send(client, "", "source")
    broker.api("queues/%2F/source/redrive", {"target": "kept"})
    wait_for_arrival(client)


def dead_lettered_to_a_classic_queue(_: Broker, client: Client) -> None:
    client.call(1, 50, 40, b"\0\0" + short("kept") + b"\0", (50, 41))
    client.declare(1, "kept")
    client.declare(1, "source", {"x-message-ttl": 0, **TO_KEPT, **QUORUM})
    send(client, "", "source")


def by_the_default_of_the_vhost(broker: Broker, client: Client) -> None:
    client.call(1, 50, 40, b"\0\0" + short("kept") + b"\0", (50, 41))
    broker.api("vhosts/%2F", {"default_queue_type": "quorum"}, "PUT")
    client.declare(1, "kept")
    send(client, "", "kept")


@cases([
    confirmed, bound_before_the_commit, published_over_http, given_as_waiting_retries, delayed_by_an_exchange,
    dead_lettered_by_a_classic_queue, moved_by_a_redrive, dead_lettered_to_a_classic_queue,
    by_the_default_of_the_vhost])
def test(case: Callable[[Broker, Client], None], broker: Broker) -> None:
    broker.flags += ["--large-message-bytes", "262144"]
    client = Client(broker.start().amqp)
    client.declare(1, "kept", {"x-delayed-retry-min": 1, **QUORUM})
    case(broker, client)
    check(not broker.kill(), "the broker had ended by itself")
    client = Client(broker.start().amqp)
    until(lambda: client.depth(1, "kept") >= len(BODIES), "messages are missing")
    got = broker.api("queues/%2F/kept/get", {"count": len(BODIES), "ackmode": "ack_requeue_true", "encoding": "base64"})
    check([base64.b64decode(message["payload"]) for message in got] == BODIES, "the bodies differ")
    check(not any("delivery_mode" in message["properties"] for message in got), "the properties have changed")
    if case is confirmed:
        check(client.depth(1, "classic") == 0, "the classic queue has kept transient messages")
