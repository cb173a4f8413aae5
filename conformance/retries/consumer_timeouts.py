"""A consumer timeout on a quorum queue cancels the consumer and keeps its channel (retry-spec 12).

Run it with `tools/test conformance/retries/consumer_timeouts.py`.
"""
from collections.abc import Iterator
from typing import Any

import pika
import pytest
from harness import Broker, until

pytestmark = pytest.mark.details
TIMEOUT = {"x-consumer-timeout": 100}
QUORUM = {"x-queue-type": "quorum"}


@pytest.fixture
def channel(broker: Broker) -> Iterator[Any]:
    with pika.BlockingConnection(pika.URLParameters(broker.start().url)) as connection:
        opened = connection.channel()
        opened.confirm_delivery()
        yield opened
    assert broker.stop() == 0


def serve_until(channel: Any, condition: Any, what: str) -> None:
    until(lambda: channel.connection.process_data_events(0.01) or condition(), what)


def time_out(channel: Any, count: int = 1, of_queue: Any = TIMEOUT, of_consumer: Any = None) -> list[int]:
    """Lets a consumer hold messages until it is cancelled and they are back, and returns their tags."""
    channel.queue_declare("q", durable=True, arguments=QUORUM | of_queue)
    for number in range(count):
        channel.basic_publish("", "q", b"%d" % number)
    tags: list[int] = []
    cancelled: list[Any] = []
    channel.add_on_cancel_callback(cancelled.append)
    channel.basic_consume("q", lambda _, method, *__: tags.append(method.delivery_tag), arguments=of_consumer)
    serve_until(channel, lambda: cancelled, "the consumer is cancelled")
    until(lambda: channel.queue_declare("q", passive=True).method.message_count == count, "the messages are back")
    return tags


@pytest.mark.parametrize("of_queue, of_consumer", [(TIMEOUT, None), ({}, TIMEOUT)])
def test_all_late_messages_come_back_in_order_and_without_a_failure(
        channel: Any, of_queue: Any, of_consumer: Any) -> None:
    time_out(channel, 1500, of_queue, of_consumer)
    assert channel.queue_declare("q", passive=True).method.consumer_count == 0
    got = [channel.basic_get("q", auto_ack=True) for _ in range(1500)]
    assert [int(body) for _, _, body in got] == list(range(1500))
    assert got[0][1].headers == {"x-acquired-count": 1}


@pytest.mark.parametrize("settle", [
    lambda channel, tag: channel.basic_ack(tag),
    lambda channel, tag: channel.basic_ack(tag, multiple=True),
    lambda channel, tag: channel.basic_reject(tag, requeue=False)], ids=["ack", "multiple", "reject"])
def test_a_late_settlement_has_no_effect(channel: Any, settle: Any) -> None:
    settle(channel, time_out(channel)[0])
    assert channel.basic_get("q", auto_ack=True)[2] == b"0"


def test_a_late_publish_to_amq_retry_is_refused(channel: Any) -> None:
    with pytest.raises(pika.exceptions.NackError):
        channel.basic_publish("amq.retry", str(time_out(channel)[0]), b"")
    assert channel.basic_get("q", auto_ack=True)[2] == b"0"


def test_a_tag_that_was_never_given_still_closes_the_channel(channel: Any) -> None:
    channel.basic_ack(time_out(channel)[0] + 1)
    with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="unknown delivery tag"):
        channel.queue_declare("q", passive=True)


@pytest.mark.parametrize("arguments, by_get", [({}, False), (QUORUM, True)])
def test_a_classic_queue_or_a_get_closes_the_channel(channel: Any, arguments: Any, by_get: bool) -> None:
    channel.queue_declare("q", durable=True, arguments=arguments | TIMEOUT)
    channel.basic_publish("", "q", b"")
    if by_get:
        channel.basic_get("q")
    else:
        channel.basic_consume("q", lambda *_: None)
    with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="timed out"):
        until(lambda: not channel.queue_declare("q", passive=True), "the channel is closed")
