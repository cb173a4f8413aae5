"""Readers whose place a stream remembers, looking into a stream over HTTP, and replays.

    tools/test conformance/streams/stream_readers.py [-k NAME]
"""
import base64
import datetime
from typing import Any

import pytest

from harness import Broker, until
from harness.client import Client, queue_declare
from harness.streams import (Reader, Writer, arguments, consume, ended, number_of, numbered, numbers, offsets, path,
                             places, shows, stands_at)
from harness.wire import short

pytestmark = pytest.mark.details


def status(broker: Broker, method: str, route: str, body: object = None, **options: Any) -> int:
    return broker.request(method, "/api/" + route, body, **options).status


def look(broker: Broker, stream: str = "s", **query: object) -> Any:
    return broker.api(path(stream, "stream"), {"offset": "first", "count": 100, "encoding": "auto", **query})


def replay(broker: Broker, start: object = "first", stream: str = "s", **order: object) -> Any:
    return ended(broker, broker.api(path(stream, "replay"), {"from": start, **order})["id"])


def taken_from(broker: Broker, queue: str) -> list[int]:
    reader = Reader(broker, queue=queue, prefetch=1)
    shows(broker, queue, consumers=1)
    deliveries = reader.read(broker.api(path(queue))["messages"])
    reader.gets_nothing()
    reader.leave()
    return numbers(deliveries)


def iso(ms: int) -> str:
    instant = datetime.datetime.fromtimestamp(0, datetime.timezone.utc) + datetime.timedelta(milliseconds=ms)
    return instant.isoformat(timespec="milliseconds").replace("+00:00", "Z")


# Named readers

def test_a_named_reader_goes_on_at_its_lowest_unacknowledged_offset(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(20)))
    reader = Reader(broker, "first", prefetch=10, name="r")
    deliveries = reader.take(10)
    for index in 0, 1, 2, 4, 7:
        reader.ack(1, deliveries[index].tag)
    assert stands_at(broker, "r", 3).items() >= {"lag": 17, "connected": True}.items()
    reader.ack(1, deliveries[3].tag)
    reader.leave()
    assert stands_at(broker, "r", 5).items() >= {"lag": 15, "connected": False}.items()
    assert offsets(Reader(broker, "last", name="r").take(15)) == list(range(5, 20))
    assert offsets(Reader(broker, "last", name="other").take(1)) == [19]


def test_only_a_requeue_holds_the_place_back(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(10)))
    reader = Reader(broker, "first", prefetch=3, name="r")
    deliveries = reader.take(3)
    reader.nack(1, deliveries[0].tag, requeue=False)
    reader.nack(1, deliveries[1].tag, requeue=True)
    reader.ack(1, deliveries[2].tag)
    assert offsets(reader.read(7)) == list(range(3, 10))
    reader.leave()
    reader = Reader(broker, name="r", prefetch=3)
    assert offsets(reader.read(2) + reader.take(3)) == [1, 2, 3, 4, 5]
    reader.call(1, 60, 110, b"\1", (60, 111))   # basic.recover
    assert offsets(reader.read(4)) == [6, 7, 8, 9]
    reader.leave()
    assert offsets(Reader(broker, name="r").take(1)) == [3]


def test_acknowledgements_after_a_cancel_count(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(10)))
    reader = Reader(broker, "first", prefetch=5, name="r")
    deliveries = reader.take(5)
    reader.call(1, 60, 30, short("r") + b"\0", (60, 31))
    reader.ack(1, deliveries[3].tag, multiple=True)
    reader.leave()
    assert offsets(Reader(broker, name="r").take(1)) == [4]


def test_the_place_moves_past_what_a_filter_leaves_out(broker: Broker, writer: Writer) -> None:
    writer.stream()
    reader = Reader(broker, name="r", stream_filter="mine")
    writer.add(numbered(range(5))).add(numbered([5]), headers=arguments(stream_filter_value="mine"))
    writer.add(numbered(range(6, 10)))
    [delivery] = reader.take(1)
    stands_at(broker, "r", 5)
    reader.ack(1, delivery.tag)
    assert stands_at(broker, "r", 10)["lag"] == 0


def test_the_first_place_survives_a_kill_and_later_ones_a_stop(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(5)))
    Reader(broker, name="r")
    assert broker.kill() == ""
    Writer(broker.start()).add(numbered(range(5, 10)))
    reader = Reader(broker, name="r")
    assert offsets(reader.read(3)) == [5, 6, 7]
    stands_at(broker, "r", 8)
    assert broker.stop() == 0
    assert offsets(Reader(broker.start(), "first", name="r").take(1)) == [8]


def test_a_second_reader_of_a_name_stands_by(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(10)))
    first, second, third = (Reader(broker, "first", name="r") for _ in range(3))
    first.read(4)
    stands_at(broker, "r", 4)
    second.gets_nothing()
    assert sorted(each["active"] for each in broker.api("consumers")) == [False, False, True]
    first.close()
    assert offsets(second.take(6)) == list(range(4, 10))
    third.gets_nothing()


@pytest.mark.parametrize("tag", ["", "ctag1." + "0f" * 16, "None1"])
def test_a_generated_tag_is_no_name(broker: Broker, writer: Writer, tag: str) -> None:
    writer.stream().qos(1, 1)
    writer.ask(60, 20, consume("s", tag, stream_automatic_offset_tracking=True), 406, "tag")
    assert not places(broker)


def test_an_operator_moves_and_forgets_readers(broker: Broker, writer: Writer) -> None:
    name = "a/b %2F <é>"
    route = path("s", "reader", name=name)
    writer.stream().add(numbered(range(10)))
    broker.api(route, {"offset": 7}, "PUT")
    assert broker.kill() == ""
    reader = Reader(broker.start(), "first", name=name)
    held = reader.take(3)
    assert offsets(held) == [7, 8, 9]
    broker.api(route, {"offset": 2}, "PUT")
    assert offsets(reader.take(8)) == list(range(2, 10))
    reader.ack(1, held[-1].tag, multiple=True)
    assert status(broker, "DELETE", route) == 409
    reader.leave()
    stands_at(broker, name, 2)
    assert [status(broker, "DELETE", route) for _ in range(2)] == [204, 404]
    assert broker.kill() == ""
    assert not places(broker.start())
    for wrong in {}, {"offset": "soon"}, {"offset": 1.5}, {"offset": None}:
        assert status(broker, "PUT", route, wrong) == 400


def test_retention_does_not_wait_for_a_named_reader(broker: Broker, writer: Writer) -> None:
    writer.stream(max_length_bytes=30_000, stream_max_segment_size_bytes=10_000)
    Reader(broker, name="r").leave()
    writer.add(numbered(range(200), 1000))
    until(lambda: places(broker)["r"]["lag"] <= 40, "retention has waited")
    found = offsets(Reader(broker, name="r").read_to(199))
    assert found == list(range(200 - len(found), 200)) and len(found) <= 40
    stands_at(broker, "r", 200)


def test_the_number_of_places_is_bounded(broker: Broker, writer: Writer) -> None:
    writer.stream().qos(1, 1)
    clients = [Client(broker.amqp) for _ in range(50)]   # Each waits for the disk at each new reader.
    for first, client in enumerate(clients):
        client.qos(1, 1)
        for tag in map(str, range(first, 10_000, len(clients))):
            client.method(1, 60, 20, consume("s", tag, 8, stream_automatic_offset_tracking=True), flush=False)
            client.method(1, 60, 30, short(tag) + b"\1", flush=False)
        client.flush()
    until(lambda: len(places(broker)) == 10_000, "not all readers are known")
    writer.ask(60, 20, consume("s", "more", stream_automatic_offset_tracking=True), 406, "10,?000")
    writer.ask(50, 10, queue_declare("fed", arguments(stream_source="s"), 2), 406, "10,?000")
    assert status(broker, "GET", path("fed")) == 404
    assert status(broker, "PUT", path("s", "reader", name="more"), {"offset": 0}) == 400
    Reader(broker, name="17").gets_nothing()


# Looking into a stream

def test_a_look_changes_nothing_and_begins_at_any_point(broker: Broker, writer: Writer) -> None:
    writer.stream()
    assert look(broker) == []
    writer.add(numbered(range(10), 20), headers={"colour": "blue"}).add([b"\xff\0"])
    for point, expected in ("first", [0, 1, 2]), (4, [4, 5, 6]), ("last", [10]), (-2, [9, 10]), ("next", []), (99, []):
        assert [each["offset"] for each in look(broker, offset=point, count=3)] == expected
    assert len(look(broker, offset="7d")) == 11
    [cut] = look(broker, offset=3, count=1, truncate=3)
    assert (cut["payload"], cut["payload_bytes"], cut["routing_key"]) == ("<3>", 20, "s")
    assert cut["properties"]["headers"] == {"colour": "blue", "x-stream-offset": 3}
    assert base64.b64decode(look(broker, offset="last")[0]["payload"]) == b"\xff\0"
    assert [each["offset"] for each in look(broker, filter={"body": "<7>"})] == [7]
    shows(broker, "s", messages=11, consumers=0)


def test_times_are_exact_to_the_millisecond(broker: Broker, writer: Writer) -> None:
    writer.stream(stream_max_segment_size_bytes=1000).queue("q")
    for body in numbered(range(30), 100):
        writer.add([body])
    times = [each["stored_at"] for each in look(broker)]
    assert times == sorted(times)
    for ms in times[0], times[9], times[9] + 1, times[20]:
        found = look(broker, offset=iso(ms), count=1)
        assert [each["offset"] for each in found] == [n for n in range(30) if times[n] >= ms][:1]
    replay(broker, iso(times[9]), to=iso(times[20]), target="q")
    assert taken_from(broker, "q") == [n for n in range(30) if times[9] <= times[n] <= times[20]]


def test_the_routes_need_a_stream_and_the_right_to_read_it(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q").queue("fed", stream_source="s")
    broker.api("users/u", {"password": "p", "tags": "management"}, "PUT")
    broker.api("permissions/%2F/u", {"configure": ".*", "write": ".*", "read": "^(q|mine)$"}, "PUT")
    for method, route, body in [("POST", "/stream", {"offset": 0, "count": 1}), ("POST", "/replay", {"target": "q"}),
                                ("PUT", "/reader?name=r", {"offset": 0}), ("PUT", "/feed?queue=fed", {"offset": 0}),
                                ("POST", "/trim", {"before": 0})]:
        assert status(broker, method, path("missing") + route, body) == 404, route
        assert status(broker, method, path("fed") + route, body) == 400, route
        assert status(broker, method, path("s") + route, body, login="u:p") in (401, 403), route
    Client(broker.amqp, user="u", password="p").ask(50, 10, queue_declare("mine", arguments(stream_source="s"), 2), 403)


# Replays

def test_a_replay_copies_a_stretch_into_a_queue(broker: Broker, writer: Writer) -> None:
    writer.stream(stream_max_segment_size_bytes=2000).queue("q").add(numbered(range(3000)))
    done = replay(broker, 10, to=2500, target="q")
    assert [done[name] for name in ("state", "matched", "moved", "failed")] == ["completed", 2491, 2491, 0]
    assert done in broker.api("redrives")
    assert taken_from(broker, "q") == list(range(10, 2501))
    orders: list[tuple[dict[str, Any], list[int]]] = [
        ({"limit": 3}, [0, 1, 2]), ({"start": -2}, [2998, 2999]), ({"start": 5, "to": 5}, [5]), ({"start": "next"}, []),
        ({"start": "1h", "filter": {"body": "<77>"}}, [77]), ({"start": 2998, "to": 10**9}, [2998, 2999])]
    for order, expected in orders:
        assert replay(broker, target="q", **order)["moved"] == len(expected), order
        assert taken_from(broker, "q") == expected
    shows(broker, "s", messages=3000)


def test_a_dry_run_only_counts(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q").add(numbered(range(30)))
    order = {"from": 5, "target": "q", "filter": {"body": "<1"}, "dry_run": True}
    assert broker.api(path("s", "replay"), order)["matched"] == 10
    assert writer.depth(1, "q") == 0 and broker.api("redrives") == []


def test_a_replay_through_an_exchange_never_returns_to_its_stream(broker: Broker, writer: Writer) -> None:
    writer.stream().stream("copy").queue("q")
    for queue, key in ("s", "#"), ("q", "a"), ("copy", "z"):
        writer.bind(queue, "amq.topic", key)
    for number, key in enumerate("abab"):
        writer.add(numbered([number], 2_000_000 if number == 2 else 0), key, "amq.topic")
    assert taken_from(broker, "q") == [0, 2]
    done = replay(broker, exchange="amq.topic")
    assert (done["moved"], done["failed"]) == (2, 2) and taken_from(broker, "q") == [0, 2]
    assert replay(broker, 1, exchange="amq.topic", routing_key="z")["moved"] == 3
    copies = Reader(broker, "first", "copy").take(3)
    assert (numbers(copies), offsets(copies), len(copies[1].body)) == ([1, 2, 3], [0, 1, 2], 2_000_000)
    assert status(broker, "POST", path("s", "replay"), {"target": "s"}) == 400
    assert writer.depth(1, "s") == 4


def test_one_replay_runs_at_a_time_at_its_rate_until_it_is_cancelled(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q").add(numbered(range(5000)))
    order = {"target": "q", "rate": 10}
    started = broker.api(path("s", "replay"), order)["id"]
    assert status(broker, "POST", path("s", "replay"), order) == 409
    until(lambda: writer.depth(1, "q") >= 3, "nothing is replayed")
    broker.api(f"redrives/{started}", method="DELETE")
    done = ended(broker, started)
    assert done["state"] == "cancelled" and done["moved"] < 2000
    assert broker.kill() == ""
    assert taken_from(broker.start(), "q") == list(range(done["moved"]))


def test_a_replay_goes_on_after_a_kill_and_leaves_newer_messages_out(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q").add(numbered(range(300)))
    started = broker.api(path("s", "replay"), {"target": "q", "rate": 200, "limit": 250})["id"]
    writer.add(numbered(range(300, 310)))
    until(lambda: writer.depth(1, "q") >= 20, "nothing is replayed")
    assert broker.kill() == ""
    assert ended(broker.start(), started)["moved"] == 250
    assert taken_from(broker, "q") == list(range(250))


def test_a_replay_stops_when_its_target_refuses_or_an_end_is_deleted(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("full", max_length=5, overflow="reject-publish").add(numbered(range(5000)))
    done = replay(broker, target="full")
    assert (done["state"], done["moved"]) == ("stopped", 5) and "full" in done["reason"]
    for deleted in "q", "s":
        writer.queue("q")
        started = broker.api(path("s", "replay"), {"target": "q", "rate": 10})["id"]
        writer.remove(deleted)
        assert ended(broker, started)["state"] == "stopped"


def test_failures_are_replayed_from_an_archive_to_where_they_died(broker: Broker, writer: Writer) -> None:
    writer.stream("archive", max_age="30D")
    for queue, first in ("billing", 0), ("mail", 10):
        writer.queue(queue, delayed_retry_min=1, dead_letter_exchange="", dead_letter_routing_key="archive")
        writer.add(numbered(range(first, first + 4)), queue)
        worker = Reader(broker, queue=queue)
        for delivery in worker.take(4):
            error = "timeout" if number_of(delivery.body) % 2 else "malformed"
            worker.send_headers("amq.retry", str(delivery.tag), arguments(retry_permanent=True, retry_error=error))
        worker.leave()
    shows(broker, "archive", messages=8)
    writer.add(numbered([99]), "archive")
    assert replay(broker, "1h", "archive", filter={"queue": "billing", "error": "timeout"})["moved"] == 2
    assert (taken_from(broker, "billing"), taken_from(broker, "mail")) == ([1, 3], [])
    assert replay(broker, stream="archive")["moved"] == 8
    assert (taken_from(broker, "billing"), taken_from(broker, "mail")) == ([0, 1, 2, 3], [10, 11, 12, 13])
    shows(broker, "archive", messages=9)
