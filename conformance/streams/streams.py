"""Streams as clients know them: declaring, reading from an offset, filters, credit, publishing and refusals.

    tools/test conformance/streams/streams.py [-k NAME]
"""
import random
import struct
import time
from typing import Any

import pytest

from harness import Broker, until
from harness.client import Client, queue_declare
from harness.streams import (EXCLUSIVE, NO_ACK, Reader, Writer, arguments, consume, numbered, numbers, offsets, path,
                             shows, timestamp)
from harness.wire import Delivery, Method, Returned, short, table

pytestmark = pytest.mark.details

DURABLE, PRIVATE, AUTO_DELETE = 2, 4, 8


def refuses_stream(broker: Broker, words: str, name: str = "s", flags: int = DURABLE, **named: Any) -> None:
    declare = queue_declare(name, arguments(queue_type="stream") | arguments(**named), flags)
    Client(broker.amqp).ask(50, 10, declare, 406, words)


def refuses_reader(broker: Broker, code: int, words: str, prefetch: int = 10, flags: int = 0, **named: object) -> None:
    client = Client(broker.amqp)
    client.qos(1, prefetch)
    client.ask(60, 20, consume("s", "c", flags, **named), code, words, connection=code == 540)
    shows(broker, "s", consumers=0)


def await_second(second: int) -> None:
    """The broker's clock may differ from this one by a few milliseconds."""
    until(lambda: time.time() > second + 0.1, "the clock stands still")


# Declaring

def test_a_stream_is_named_durable_and_shared(broker: Broker, writer: Writer) -> None:
    refuses_stream(broker, "durable", flags=0)
    refuses_stream(broker, "exclusive", flags=DURABLE | PRIVATE)
    refuses_stream(broker, "auto.delete", flags=DURABLE | AUTO_DELETE)
    refuses_stream(broker, "name", name="")
    refuses_stream(broker, "x-queue-type", queue_type="Stream")
    assert broker.api("queues") == []
    writer.stream()
    shows(broker, "s", type="stream", durable=True)


@pytest.mark.parametrize("initial", [1000, (1 << 62) - 1])
def test_a_stream_begins_at_its_initial_offset(broker: Broker, writer: Writer, initial: int) -> None:
    for bad in -1, 1 << 62, "1000":
        refuses_stream(broker, "x-stream-initial-offset", stream_initial_offset=bad)
    writer.stream(stream_initial_offset=initial).stream("empty", stream_initial_offset=initial)
    shows(broker, "s", first_offset=initial, next_offset=initial)
    readers = [Reader(broker, start) for start in ("first", "next", 0, initial)]
    writer.queue("fed", stream_source="s").add(numbered(range(2)))
    for reader in *readers, Reader(broker, queue="fed"):
        assert offsets(reader.take(2)) == [initial, initial + 1]
    writer.stream().stream(stream_initial_offset=5).queue("plain", stream_initial_offset="any")
    for name in "s", "plain":
        broker.logged(f"'{name}'.*x-stream-initial-offset has no effect")
    broker.kill()
    broker.start()
    Writer(broker).add(numbered([2])).add(numbered([0]), "empty")
    assert offsets(Reader(broker, "first").take(3)) == [initial, initial + 1, initial + 2]
    assert offsets(Reader(broker, "first", "empty").take(1)) == [initial]


def test_the_arguments_of_other_types_are_refused_by_name(broker: Broker, writer: Writer) -> None:
    foreign: dict[str, Any] = dict(
        message_ttl=1000, expires=60_000, dead_letter_exchange="x", dead_letter_routing_key="k",
        dead_letter_strategy="at-least-once", overflow="reject-publish", max_priority=3,
        single_active_consumer=True, delivery_limit=5, queue_mode="lazy", queue_version=2,
        max_in_memory_length=5, max_in_memory_bytes=5, quorum_initial_group_size=3,
        delayed_retry_min=100, delayed_retry_delays="1s,2s", group_by="routing-key", rate_limit=5,
        stream_source="other")
    writer.stream("other")
    for name, value in foreign.items():
        refuses_stream(broker, f"(?=.*x-{name.replace('_', '-')})(?=.*stream)", **{name: value})
    refuses_stream(broker, "x-max-age", message_ttl=1000)


def test_unknown_and_idle_arguments_are_taken(broker: Broker, writer: Writer) -> None:
    given = dict(stream_filter_size_bytes=32, initial_cluster_size=3, queue_leader_locator="balanced",
                 consumer_timeout=60_000, stream_offset="first", colour="blue")
    writer.stream(**given).add(numbered([0]))
    shows(broker, "s", arguments=arguments(queue_type="stream", **given))
    reader = Reader(broker, colour="red", name_of_mine=1)
    writer.add(numbered([1]))
    assert numbers(reader.take(1)) == [1]


def test_an_age_is_a_whole_number_and_one_unit(broker: Broker, writer: Writer) -> None:
    for age in "1Y", "2M", "14D", "7d", "3h", "90m", "1s", "100000Y":
        writer.stream(age, max_age=age)
    for wrong in "0s", "0d", "1H", "1h30m", "1.5h", "5", "5x", "1h ", "", "-1s", " 1s", "s", 5, 1.5, True, ["1s"]:
        refuses_stream(broker, "x-max-age", max_age=wrong)


def test_sizes_are_checked(broker: Broker, writer: Writer) -> None:
    wrong: dict[str, list[Any]] = {
        "max_length_bytes": [-1, "100", True, 1.5], "max_length": [-1, "100"],
        "stream_max_segment_size_bytes": [-1, "100", True, 3_000_000_001],
        "stream_filter_size_bytes": [15, 256, "16"], "initial_cluster_size": [0, -1, "3"],
        "queue_leader_locator": ["anywhere", 1]}
    for name, values in wrong.items():
        for value in values:
            refuses_stream(broker, "x-" + name.replace("_", "-"), **{name: value})
    writer.stream("least", max_length_bytes=0, stream_max_segment_size_bytes=0, stream_filter_size_bytes=16,
                  initial_cluster_size=1)
    writer.stream("most", max_length_bytes=1 << 62, stream_max_segment_size_bytes=3_000_000_000,
                  stream_filter_size_bytes=255)
    for name in "least", "most":
        writer.add(numbered(range(3)), name)
        assert Reader(broker, "first", name).read_to(2)


def test_declaring_again_needs_the_same_arguments(broker: Broker, writer: Writer) -> None:
    first = dict(max_age="1h", max_length_bytes=10**6, stream_max_segment_size_bytes=10**5,
                 stream_filter_size_bytes=16, initial_cluster_size=1, queue_leader_locator="balanced")
    other = dict(max_age="61m", max_length_bytes=10**7, stream_max_segment_size_bytes=10**4,
                 stream_filter_size_bytes=32, initial_cluster_size=3, queue_leader_locator="client-local")
    writer.stream(**first).add(numbered(range(3)))
    for name in first:
        for value in other[name], None:
            refuses_stream(broker, "x-" + name.replace("_", "-"), **dict[str, Any](first, **{name: value}))
    refuses_stream(broker, "inequivalent", queue_type="quorum")
    writer.queue("classic")
    refuses_stream(broker, "x-queue-type", name="classic")
    writer.stream(**first, colour="blue")
    assert numbers(Reader(broker, "first").take(3)) == [0, 1, 2]


def test_declare_ok_has_current_counts(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(7)))
    readers = [Reader(broker, "first") for _ in range(2)]
    readers[0].read(7)
    assert writer.declare(1, "s", arguments(queue_type="stream")) == (7, 2)


def test_a_vhost_may_have_streams_as_its_default_type(broker: Broker, writer: Writer) -> None:
    broker.api("vhosts/v", {"default_queue_type": "stream"}, "PUT")
    broker.api("permissions/v/guest", {"configure": ".*", "write": ".*", "read": ".*"}, "PUT")
    assert broker.api("vhosts/v")["default_queue_type"] == "stream"
    client = Writer(broker, vhost="v")
    for _ in range(2):
        client.queue("durable").queue("typed", queue_type="classic").queue("aged", max_age="1h")
        client.declare(1, "transient", durable=False)
        client.temp(name="private", flags=DURABLE | PRIVATE)
    client.stream("durable")
    unnamed = client.temp()
    broker.api("queues/v/over-http", {"durable": True}, "PUT")
    assert {queue["name"]: queue["type"] for queue in broker.api("queues/v")} == {
        **dict.fromkeys(["durable", "aged", "over-http"], "stream"),
        **dict.fromkeys(["typed", "transient", "private", unnamed], "classic")}
    client.add(numbered([0]), "durable")
    client.qos(1, 1)
    client.call(1, 60, 20, consume("durable", stream_offset="first"), (60, 21))
    assert offsets([client.next(Delivery)]) == [0]


# Consuming

def test_a_reader_needs_a_prefetch_and_acknowledgements(broker: Broker, writer: Writer) -> None:
    writer.stream()
    refuses_reader(broker, 406, "prefetch", prefetch=0)
    refuses_reader(broker, 406, "prefetch", prefetch=0, flags=NO_ACK)
    refuses_reader(broker, 540, "ack", flags=NO_ACK)
    refuses_reader(broker, 406, "x-priority", priority=1)
    Client(broker.amqp).ask(60, 20, consume("s"), 406, "prefetch")
    client = Client(broker.amqp)
    client.qos(1, 10)
    client.call(1, 60, 10, struct.pack(">IHB", 0, 10, 1), (60, 11))
    client.ask(60, 20, consume("s"), 540, "global", connection=True)


def test_an_exclusive_reader_excludes_nobody(broker: Broker, writer: Writer) -> None:
    writer.stream()
    readers = [Reader(broker, flags=flags) for flags in (EXCLUSIVE, 0, EXCLUSIVE)]
    writer.add(numbered([0]))
    assert [numbers(reader.take(1)) for reader in readers] == [[0]] * 3
    assert sorted(each["exclusive"] for each in broker.api("consumers")) == [False, True, True]


def test_first_last_and_next(broker: Broker, writer: Writer) -> None:
    starts = {"first": 0, "last": 2999, "next": 3000, None: 3000}
    writer.stream()
    early = [Reader(broker, word) for word in starts]
    writer.add(numbered(range(3000)))
    late = {start: Reader(broker, word) for word, start in starts.items()}
    writer.add(numbered([3000]))
    assert [offsets(reader.take(1)) for reader in early] == [[0]] * 4
    for start, reader in late.items():
        deliveries = reader.read_to(3000)
        assert offsets(deliveries) == numbers(deliveries) == list(range(start, 3001))
        assert not any(delivery.redelivered for delivery in deliveries)


def test_an_offset_of_any_integer_type(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(20)))
    for kind, form in zip("bBsuIilL", "bBhHiIqQ"):
        assert offsets(Reader(broker, kind.encode() + struct.pack(">" + form, 17)).take(3)) == [17, 18, 19], kind


def test_every_offset_is_found_before_and_after_a_restart(broker: Broker, writer: Writer) -> None:
    writer.stream(stream_max_segment_size_bytes=700_000).add(numbered(range(2000), 1000))
    for _ in range(2):
        for start in 0, 1, 1999, *random.Random(1).sample(range(2000), 30):
            [delivery] = Reader(broker, start, prefetch=1).take(1)
            assert offsets([delivery]) == numbers([delivery]) == [start]
        assert broker.stop() == 0
        broker.start()


def test_an_offset_beyond_the_end_is_waited_for(broker: Broker, writer: Writer) -> None:
    writer.stream(stream_max_segment_size_bytes=200).add(numbered(range(5)))
    at_end, beyond, never = Reader(broker, 5), Reader(broker, 20), Reader(broker, (1 << 63) - 1)
    writer.add(numbered(range(5, 20)))
    assert offsets(at_end.take(15)) == list(range(5, 20))
    beyond.gets_nothing()
    writer.add(numbered(range(20, 23)))
    assert offsets(beyond.take(3)) == [20, 21, 22]
    never.gets_nothing()


def test_a_negative_offset_counts_from_the_end(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(10)))
    starts = {-1: 9, -4: 6, -10: 0, -11: 0, -(1 << 63): 0}
    readers = {back: Reader(broker, back) for back in starts}
    writer.add(numbered([10]))
    for back, start in starts.items():
        assert offsets(readers[back].read_to(10)) == list(range(start, 11))


def test_a_timestamp_and_an_age_begin_at_the_first_message_since_then(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(5)))
    between = int(time.time() + 0.1) + 1
    await_second(between + 2)
    began = time.time()
    writer.add(numbered(range(5, 10)))
    recent = offsets(Reader(broker, "2s").take(1)) if time.time() < began + 1 else [5]
    assert recent == [5]
    starts = {timestamp(0): 0, timestamp(between): 5, timestamp(between + 10**6): 10, timestamp((1 << 64) - 1): 10,
              "1h": 0, "10m": 0, "7D": 0, "1M": 0, "1Y": 0, "100000Y": 0}
    readers = {point: Reader(broker, point) for point in starts}
    writer.add(numbered([10]))
    for point, start in starts.items():
        assert offsets(readers[point].read_to(10)) == list(range(start, 11)), point
    assert broker.stop() == 0
    assert offsets(Reader(broker.start(), timestamp(between)).take(1)) == [5]


def test_an_age_that_no_message_has_gives_the_new_ones(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered([0]))
    stored = time.time()
    until(lambda: time.time() > stored + 1.1, "the clock stands still")
    reader = Reader(broker, "1s")
    writer.add(numbered([1]))
    assert offsets(reader.take(1)) == [1]


def test_other_offsets_are_refused(broker: Broker, writer: Writer) -> None:
    writer.stream()
    for wrong in "0s", "5", "5x", "0d", "1h30m", "-1s", "First", "foo", "", True, b"V", 1.5, [1], {"a": 1}:
        refuses_reader(broker, 406, "x-stream-offset", stream_offset=wrong)


def test_a_delivery_has_one_offset_which_is_a_long(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered([0]))
    for own in 77, "text", {"a": 1}:
        writer.add([b"m"], headers={"before": 1, "x-stream-offset": own, "after": 2})
    for offset in range(4):
        reader = Reader(broker, offset, prefetch=1)
        [delivery] = reader.take(1)
        assert delivery.headers == {"x-stream-offset": offset, **({"before": 1, "after": 2} if offset else {})}
        assert reader.last_header.count(b"x-stream-offset") == 1
        assert b"x-stream-offsetl" + struct.pack(">q", offset) in reader.last_header


def test_filters_are_exact(broker: Broker, writer: Writer) -> None:
    values = ["a", "b", None, "a,b", "ab", "", 5, "b, c"]
    writer.stream()
    for number, value in enumerate(values):
        writer.add(numbered([number]), headers=arguments(stream_filter_value=value))
    chosen: list[tuple[dict[str, Any], list[int]]] = [
        ({"stream_filter": "a"}, [0]), ({"stream_filter": ["b", "a", "b"]}, [0, 1]), ({"stream_filter": "a,b"}, [3]),
        ({"stream_filter": "A"}, []), ({"stream_filter": ""}, [5]),
        ({"stream_filter": "a", "stream_match_unfiltered": True}, [0, 2, 6]),
        ({"stream_filter": "a", "stream_match_unfiltered": False}, [0]),
        ({"stream_match_unfiltered": True}, list(range(8))),
        ({"stream_filter": "a,c", "filter_match_type": "any"}, [0, 3, 7]),
        ({"stream_filter": ["b", "a"], "filter_match_type": "all"}, [3])]
    for named, expected in chosen:
        reader = Reader(broker, "first", **named)
        assert offsets(reader.take(len(expected))) == expected, named
        reader.gets_nothing()


def test_a_filter_finds_a_rare_message_and_spends_no_credit_on_others(broker: Broker, writer: Writer) -> None:
    writer.stream()
    waiting = Reader(broker, prefetch=1, stream_filter="rare")
    for start in 0, 3001:
        writer.add(numbered(range(start, start + 3000), 500), headers=arguments(stream_filter_value="common"))
        writer.add(numbered([start + 3000]), headers=arguments(stream_filter_value="rare"))
    for reader in waiting, Reader(broker, "first", prefetch=1, stream_filter="rare"):
        assert offsets(reader.read(2)) == [3000, 6001]


def test_filters_of_other_types_are_refused(broker: Broker, writer: Writer) -> None:
    writer.stream()
    for wrong in 5, True, {"a": "b"}, ["a", 5], [["a"]], "a" * 20_000:
        refuses_reader(broker, 406, "x-stream-filter", stream_filter=wrong)
    refuses_reader(broker, 406, "x-stream-match-unfiltered", stream_filter="a", stream_match_unfiltered="perhaps")
    refuses_reader(broker, 406, "x-filter-match-type", stream_filter="a", filter_match_type="most")


def test_the_readers_of_one_channel_are_independent(broker: Broker, writer: Writer) -> None:
    writer.stream()
    for number in range(20):
        writer.add(numbered([number]), headers=arguments(stream_filter_value="odd" if number % 2 else "even"))
    reader = Reader(broker, "first", prefetch=2)
    for tag, prefetch, start, value in ("late", 3, 10, None), ("odd", 4, 0, "odd"):
        reader.qos(1, prefetch)
        reader.call(1, 60, 20, consume("s", tag, stream_offset=start, stream_filter=value), (60, 21))
    deliveries = reader.take(9)
    by_tag = {tag: [each for each in deliveries if each.consumer == tag] for tag in ("c", "late", "odd")}
    assert list(map(offsets, by_tag.values())) == [[0, 1], [10, 11, 12], [1, 3, 5, 7]]
    reader.ack(1, by_tag["odd"][0].tag)
    assert [(each.consumer, *offsets([each])) for each in reader.take(1)] == [("odd", 9)]
    reader.call(1, 60, 30, short("late") + b"\0", (60, 31))
    reader.ack(1, by_tag["late"][0].tag)
    reader.gets_nothing()


def test_only_a_reader_that_asks_for_it_has_an_acknowledgement_timeout(broker: Broker, writer: Writer) -> None:
    writer.stream(consumer_timeout=100).add(numbered(range(2)))
    patient, asking = (Reader(broker, "first", prefetch=1, consumer_timeout=ms) for ms in (None, 2500))
    [held] = patient.take(1)
    asking.refused(406, "time")
    patient.ack(1, held.tag)
    assert offsets(patient.take(1)) == [1]


def test_many_readers_at_the_end_get_every_message(broker: Broker, writer: Writer) -> None:
    writer.stream()
    readers = [Reader(broker, prefetch=1 + number % 3) for number in range(25)]
    for number in range(10):
        writer.add(numbered([number]))
        assert [offsets(reader.read(1)) for reader in readers] == [[number]] * 25


def test_a_reader_that_does_not_read_holds_nobody_up(broker: Broker, writer: Writer) -> None:
    writer.stream()
    without_credit, deaf, quick = Reader(broker, prefetch=1), Reader(broker, prefetch=65_535), Reader(broker)
    for start in range(0, 1500, 100):
        writer.add(numbered(range(start, start + 100), 20_000))
        assert offsets(quick.read(100)) == list(range(start, start + 100))
    for reader in without_credit, deaf:
        assert numbers(reader.read(1500)) == list(range(1500))


# Settling

def test_each_kind_of_settlement_only_makes_room(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(100)))
    reader = Reader(broker, "first", prefetch=8)
    deliveries = reader.take(8)

    def more(count: int) -> None:
        deliveries.extend(reader.take(count))
        reader.gets_nothing()

    reader.ack(1, 8)
    more(1)
    for tag, requeue in (7, True), (6, False):
        reader.nack(1, tag, requeue)
        more(1)
        reader.method(1, 60, 90, struct.pack(">QB", tag - 2, requeue))   # basic.reject
        more(1)
    reader.nack(1, 9, multiple=True)
    more(4)
    reader.ack(1, 0, multiple=True)
    more(8)
    reader.call(1, 60, 110, b"\1", (60, 111))   # basic.recover
    more(8)
    assert offsets(deliveries) == list(range(33)) and not any(each.redelivered for each in deliveries)
    shows(broker, "s", messages=100, messages_ready=100, messages_unacknowledged=0)


def test_a_transaction_publishes_and_makes_room_at_its_commit(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(3)))
    reader, at_end = Reader(broker, "first", prefetch=2), Reader(broker)
    reader.call(1, 90, 10, b"", (90, 11))
    reader.take(2)
    for body, ending in (b"dropped", 30), (b"kept", 20):
        reader.ack(1, 2, multiple=True)
        reader.publish(1, "", "s", body)
        reader.gets_nothing()
        at_end.gets_nothing()
        reader.call(1, 90, ending, b"", (90, ending + 1))
    assert offsets(reader.take(2)) == [2, 3]
    assert at_end.take(1)[0].body == b"kept"


def test_a_reader_without_a_name_is_not_remembered(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(10)))
    for end in Reader.close, Reader.leave:
        reader, bystander = Reader(broker, "first"), Reader(broker)
        reader.ack(1, reader.take(10)[3].tag, multiple=True)
        end(reader)
        resumed = Reader(broker, 4).take(6)
        assert offsets(resumed) == list(range(4, 10)) and not any(each.redelivered for each in resumed)
        bystander.gets_nothing()
        Reader(broker).gets_nothing()
    assert broker.api(path("s", "readers")) == []


def test_get_and_purge_are_refused(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(3)))
    for cls, method, bit in (60, 70, 0), (60, 70, 1), (50, 30, 0):
        Client(broker.amqp).ask(cls, method, b"\0\0" + short("s") + bytes([bit]), 540, "stream", connection=True)
    status, answer = broker.request("POST", "/api/" + path("s", "get"),
                                    {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"})
    assert status == 400 and "/stream" in answer["reason"]
    status, answer = broker.request("DELETE", "/api/" + path("s", "contents"))
    assert status == 400 and "/trim" in answer["reason"]
    assert offsets(Reader(broker, "first").take(3)) == [0, 1, 2]


def test_a_retry_word_is_refused(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered([0]))
    reader = Reader(broker, "first")
    reader.send_headers("amq.retry", str(reader.take(1)[0].tag), arguments(retry_delay=10))
    reader.refused(406, "stream|retr")


def test_deleting_looks_at_its_conditions_and_cancels_the_readers(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(5)))
    readers = [Reader(broker, "first"), Reader(broker, name="named")]
    held = readers[0].take(5)
    for bit, words in (1, "in use"), (2, "not empty"):
        Client(broker.amqp).ask(50, 40, b"\0\0" + short("s") + bytes([bit]), 406, words)
    assert writer.remove("s") == 5
    for reader in readers:
        assert reader.next(Method)[1:3] == (60, 30)
    readers[0].ack(1, held[-1].tag, multiple=True)
    readers[0].sync()
    writer.stream().add([b"new"])
    assert [(each.body, *offsets([each])) for each in Reader(broker, "first", name="named").take(1)] == [(b"new", 0)]
    writer.stream("empty").call(1, 50, 40, b"\0\0" + short("empty") + b"\3", (50, 41))


# Publishing

def test_a_stream_is_bound_like_a_queue(broker: Broker, writer: Writer) -> None:
    writer.stream().stream("t").queue("q")
    for queue, key in ("s", "a.*"), ("s", "#.b"), ("t", "a.b"), ("q", "a.#"):
        writer.bind(queue, "amq.topic", key)
    writer.add([b"first"], "t").add([b"all"], "a.b", "amq.topic", mandatory=True)
    writer.call(1, 50, 50, b"\0\0" + short("s") + short("amq.topic") + short("#.b") + table(None), (50, 51))
    writer.add([b"none"], "z.b", "amq.topic", mandatory=True).add([b"last"], mandatory=True)
    assert writer.next(Returned) == Returned(312, b"none") and not writer.kept
    assert [(each.exchange, each.key, each.body) for each in Reader(broker, 0).take(2)] == [
        ("amq.topic", "a.b", b"all"), ("", "s", b"last")]
    assert Reader(broker, 1, "t").take(1)[0].body == b"all"
    assert writer.get("q").headers == {}


def test_the_messages_of_many_publishers_keep_their_order(broker: Broker, writer: Writer) -> None:
    writer.stream(stream_max_segment_size_bytes=20_000)
    publishers = [Client(broker.amqp) for _ in range(4)]
    for number in range(2000):
        publishers[number % 4].publish(1, "", "s", numbered([number])[0], persistent=number % 3 == 0, flush=True)
    deliveries = Reader(broker, "first").read(2000)
    assert offsets(deliveries) == list(range(2000))
    for who in range(4):
        assert [number for number in numbers(deliveries) if number % 4 == who] == list(range(who, 2000, 4))


def test_every_byte_of_the_properties_is_kept(broker: Broker, writer: Writer) -> None:
    headers = table({"table": {"list": [1, "a", {"b": None}]}, "decimal": b"D\2\0\0\1\0", "void": None,
                     "bytes": b"x\0\0\0\2\xff\0", "x-stream-filter-value": 5})
    before = short("text/plain") + short("gzip")
    after = (b"\1\x09" + short("correlation") + short("reply") + short("1") + short("id") + struct.pack(">Q", 17)
             + short("type") + short("guest") + short("app") + short("cluster"))
    writer.stream().add_raw(b"full", 0xfffc, before + headers + after).add_raw(b"bare", 0, b"")
    assert broker.kill() == ""
    broker.start()
    for offset, flags, head, fields, tail in (0, 0xfffc, before, headers[4:], after), (1, 0x2000, b"", b"", b""):
        reader = Reader(broker, offset, prefetch=1)
        reader.take(1)
        own = table({"x-stream-offset": offset})[4:]
        assert reader.last_header[12:].replace(own, b"") == (
            struct.pack(">H", flags) + head + struct.pack(">I", len(fields + own)) + fields + tail)


def test_priorities_and_expirations_have_no_effect(broker: Broker, writer: Writer) -> None:
    writer.stream()
    for number in range(4):
        writer.add_raw(numbered([number])[0], 1 << 11 | 1 << 8, bytes([number * 3]) + short("0"))
    assert numbers(Reader(broker, "first").take(4)) == [0, 1, 2, 3]


def test_bodies_of_every_size_come_back(broker: Broker, writer: Writer) -> None:
    sizes = 0, 30_000, 1, 0, 262_144, 5_000_000, 2, 1 << 20, (1 << 20) - 1, 0
    bodies = [random.Random(size).randbytes(size) for size in sizes]
    writer.stream(stream_max_segment_size_bytes=30_000)
    at_end = Reader(broker, prefetch=1)
    writer.add(bodies)
    assert [each.body for each in at_end.read(len(bodies))] == bodies
    for _ in range(2):
        assert [each.body for each in Reader(broker, "first").read(len(bodies))] == bodies
        assert broker.kill() == ""
        broker.start()


def test_dead_letters_arrive_as_in_a_queue(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("plain").queue("work", dead_letter_exchange="amq.fanout")
    for queue in "s", "plain":
        writer.bind(queue, "amq.fanout")
    writer.add([b"rejected"], "work", headers={"x-stream-offset": 9})
    writer.nack(1, writer.get("work", no_ack=False).tag, requeue=False)
    reader = Reader(broker, "first")
    [rejected] = reader.take(1)
    writer.add_raw(b"expired", 1 << 8, short("1"), "work")
    [expired] = reader.take(1)
    assert not reader.last_header[12] & 1, "the expiration is still there"
    assert expired.headers["x-death"][0]["original-expiration"] == "1"
    for offset, (letter, copy) in enumerate(zip((rejected, expired), Reader(broker, queue="plain").take(2))):
        assert letter.headers["x-first-death-reason"] == letter.body.decode()
        assert letter.headers["x-first-death-queue"] == letter.headers["x-death"][0]["queue"] == "work"
        assert letter.headers == copy.headers | {"x-stream-offset": offset}
