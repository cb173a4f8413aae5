"""No frame that the broker sends is larger than the frame_max of its connection (docs/reference/compatibility.md).

Run it with `tools/test conformance/protocol/frame_size.py`.
"""
from typing import Any, Callable

import pytest

from harness import cases, check
from harness.client import Client, queue_declare
from harness.wire import Delivery, Returned, short, table

pytestmark = pytest.mark.details

SMALLEST = 4096
TRACE = "\u20ac" * 20000
MARK = "x-tarry-shortened-from"
HEADERS_FLAG, REPLY_TO_FLAG = 1 << 13, 1 << 9
REPLIES = "amq.rabbitmq.reply-to"


def dead_letters(client: Any, name: str, more: dict[str, Any]) -> None:
    """Declares a queue whose dead letters go to NAME.failed."""
    client.declare(1, name + ".failed")
    client.declare(1, name, {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": name + ".failed", **more})


def one_delivery(client: Any, queue: str) -> Any:
    client.consume(1, queue, tag=queue)
    return client.next(Delivery)


def check_cut(got: Any, body: bytes) -> None:
    trace = got.headers["trace"]
    check(len(trace) > 1000 and TRACE.startswith(trace), "the text has %d characters" % len(trace))
    check(got.headers["tenant"] == "shop" and got.headers[MARK] > 60000 and got.body == body, list(got.headers))


def larger_publisher(small: Any, large: Any) -> None:
    large.declare(1, "wide")
    for body in (b"", b"b" * 10000, b"b" * 300000):
        large.publish(1, "", "wide", body, {"trace": TRACE, "tenant": "shop"}, flush=True)
        large.depth(1, "wide")
        got = small.get("wide", no_ack=False)
        check_cut(got, body)
        small.nack(1, got.tag)
        small.depth(1, "wide")
        check(large.get("wide").headers == {"trace": TRACE, "tenant": "shop"}, "the stored message has changed")
    large.publish(1, "", "wide", b"m", {"trace": TRACE, "tenant": "shop"}, flush=True)
    check_cut(one_delivery(small, "wide"), b"m")


def error_texts(small: Any, large: Any) -> None:
    dead_letters(small, "errors", {"x-delayed-retry-min": 1})
    small.publish(1, "", "errors", b"m", {"own": "o" * 500}, flush=True)
    error = "\u20ac" * 1330
    small.send_headers("amq.retry", str(one_delivery(small, "errors").tag), {"x-retry-error": error})
    retry = small.next(Delivery)
    small.send_headers("amq.retry", str(retry.tag), {"x-retry-permanent": True})
    letter = one_delivery(small, "errors.failed")
    for got in (retry, letter):
        cut = got.headers["x-last-error"]
        check(900 < len(cut) < len(error) and error.startswith(cut), "the text has %d characters" % len(cut))
        check(got.headers["own"] == "o" * 500 and got.headers["x-delivery-count"] == 1, list(got.headers))
    check(letter.headers["x-death"][0]["queue"] == "errors" and MARK not in letter.headers, list(letter.headers))
    small.close()
    check(one_delivery(large, "errors.failed").headers["x-last-error"] == error, "the stored text has changed")


def full_frame(small: Any, _: Any) -> None:
    dead_letters(small, "full", {"x-delivery-limit": 1})
    own = {"own": "o" * 4060}
    small.publish(1, "", "full", b"m", own, flush=True)
    first = one_delivery(small, "full")
    check(small.largest_frame == SMALLEST, "the message fills %d bytes" % small.largest_frame)
    small.nack(1, first.tag)
    second = small.next(Delivery)
    small.nack(1, second.tag)
    for got in (first, second, one_delivery(small, "full.failed")):
        check(got.headers == own, list(got.headers))


def returns(small: Any, _: Any) -> None:
    # The broker accepts a payload of frame_max bytes, but it does not send one.
    small.send_headers("", "nowhere", {"own": "o" * 4069}, mandatory=True)
    small.next(Returned)
    # The reply address is longer than the name that it replaces.
    small.consume(1, REPLIES, no_ack=True)
    small.send("", "nowhere", b"m", HEADERS_FLAG | REPLY_TO_FLAG, table({"own": "o" * 4039}) + short(REPLIES), 1)
    small.next(Returned)


def direct_replies(small: Any, large: Any) -> None:
    # The broker replaces the reply-to, which is the last property of the returned request.
    small.consume(1, REPLIES, no_ack=True)
    small.send("", "nowhere", b"", REPLY_TO_FLAG, short(REPLIES), 1)
    small.next(Returned)
    address = small.last_header[small.last_header.index(REPLIES.encode()):]
    large.publish(1, "", address, b"m", {"trace": TRACE, "tenant": "shop"}, flush=True)
    check_cut(small.next(Delivery), b"m")


def close_texts(small: Any, _: Any) -> None:
    small.ask(50, 10, queue_declare("closing", {"x-overflow": TRACE[:1300]}), 406, "^[^\ufffd]*x-overflow[^\ufffd]*$")


def with_clients(broker: Any, case: Callable[[Any, Any], None]) -> None:
    broker.flags += ["--large-message-bytes", "131072"]
    broker.start()
    small, large = Client(broker.amqp, frame_max=SMALLEST), Client(broker.amqp)
    try:
        case(small, large)
        check(small.largest_frame <= SMALLEST, "a frame had %d bytes" % small.largest_frame)
    finally:
        small.close()
        large.close()


CASES = (
    ("a publisher with larger frames, and the stored message stays whole", larger_publisher),
    ("the error text of a retry and of a dead letter is cut at a character", error_texts),
    ("headers that fill a frame stay whole in redeliveries and dead letters", full_frame),
    ("returned messages", returns),
    ("direct replies", direct_replies),
    ("the text of a close", close_texts),
)


@cases(CASES)
def test(case, broker):
    with_clients(broker, case)


def test_the_log_names_the_cause(broker):
    with_clients(broker, larger_publisher)
    broker.logged("shortening the headers.*frame_max of 4096")
