"""Queues that a stream feeds, with everything that a queue can do for its workers.

    tools/test conformance/streams/stream_feeds.py [-k NAME]
"""
import collections
import time
from pathlib import Path

import pytest

from harness import Broker, until
from harness.client import Client, queue_declare
from harness.streams import (Reader, Writer, arguments, ended, number_of, numbered, numbers, offsets, path, places,
                             shows, stands_at, timestamp)
from harness.wire import Delivery, short

pytestmark = pytest.mark.details

FED = {"stream_source": "s", "stream_offset": "first"}
HOUR_MS = 3_600_000


def gives(broker: Broker, expected: range | list[int], queue: str = "q") -> list[Delivery]:
    worker = Reader(broker, queue=queue)
    deliveries = worker.read(len(expected))
    assert numbers(deliveries) == list(expected)
    worker.gets_nothing()
    worker.leave()
    return deliveries


def test_a_feed_begins_where_it_is_told_and_filters(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(5)))
    starts = {None: 5, "next": 5, "first": 0, "last": 4, 2: 2, -2: 3, "1h": 0, 7: 7, timestamp(1): 0}
    for number, point in enumerate(starts):
        writer.queue(f"q{number}", stream_source="s", stream_offset=point)
    writer.queue("chosen", **FED, stream_filter=["a", "c"]).queue("rest", **FED, stream_filter="b",
                                                                  stream_match_unfiltered=True)
    for number, value in enumerate("abc", 5):
        writer.add(numbered([number]), headers=arguments(stream_filter_value=value))
    for number, start in enumerate(starts.values()):
        assert offsets(gives(broker, range(start, 8), f"q{number}")) == list(range(start, 8))
    gives(broker, [5, 7], "chosen")
    gives(broker, [0, 1, 2, 3, 4, 6], "rest")
    shows(broker, "s", messages=8)


def test_a_feed_needs_a_stream_and_sound_arguments(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("plain").queue("q", **FED)

    def refuses(name: str, code: int, words: str, **named: object) -> None:
        Client(broker.amqp).ask(50, 10, queue_declare(name, arguments(**named), 2), code, words)

    refuses("new", 404, "missing", stream_source="missing")
    refuses("new", 406, "plain", stream_source="plain")
    refuses("new", 406, "x-stream-source", stream_source=5)
    refuses("new", 406, "x-stream-offset", stream_source="s", stream_offset="soon")
    refuses("new", 406, "x-stream-filter", stream_source="s", stream_filter=5)
    refuses("q", 406, "x-stream-source")
    refuses("plain", 406, "x-stream-source", **FED)
    assert [queue["name"] for queue in broker.api("queues")] == ["plain", "q", "s"]
    writer.add(numbered([0])).queue("q", **FED)
    gives(broker, [0])


def test_a_fed_message_is_whole_but_does_not_expire(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q", **FED).bind("s", "amq.topic", "#")
    writer.add([b"routed"], "a.b", "amq.topic", headers={"colour": "blue"}).add_raw(b"brief", 1 << 8, short("0"))
    worker = Reader(broker, queue="q")
    routed, brief = worker.take(2)
    assert routed[1:6] == (False, "amq.topic", "a.b", {"colour": "blue", "x-stream-offset": 0}, b"routed")
    assert brief.body == b"brief" and not worker.last_header[12] & 1


def test_the_backlog_stays_in_the_stream(broker: Broker, writer: Writer) -> None:
    # The messages come first, because a feed that has to wait for them may stop at a queue that is over half full.
    writer.stream().add(numbered(range(5000))).queue("q", **FED)
    shows(broker, "q", messages_ready=1000)
    assert stands_at(broker, "q", 1000)["lag"] == 4000
    gives(broker, range(5000))
    assert stands_at(broker, "q", 5000)["lag"] == 0


def test_workers_share_the_messages_and_groups_do_not_notice_each_other(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q", **FED).queue("other", queue_type="quorum", **FED).queue("idle", **FED)
    workers = [Reader(broker, queue="q", prefetch=5) for _ in range(3)]
    writer.add(numbered(range(2400)))
    shares: list[list[int]] = [[] for _ in workers]

    def work() -> bool:
        for worker, share in zip(workers, shares):
            share += numbers(worker.read(len(worker.gather(0.001))))
        return sum(map(len, shares)) >= 2400

    until(work, "messages are missing", pause_s=0)
    assert all(shares) and sorted(sum(shares, [])) == list(range(2400))
    gives(broker, range(2400), "other")


def test_a_rejection_waits_is_counted_and_ends_as_a_dead_letter(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("dead").queue("other", **FED)
    writer.queue("q", **FED, delayed_retry_min=200, delayed_retry_multiplier=1, delivery_limit=2,
                 dead_letter_exchange="", dead_letter_routing_key="dead").add(numbered(range(3)))
    worker = Reader(broker, queue="q")
    failing, *_, last = worker.take(3)
    for count in 1, 2:
        rejected = time.monotonic()
        worker.nack(1, failing.tag)
        [failing] = worker.take(1)
        assert time.monotonic() - rejected >= 0.199
        assert failing.headers == {"x-stream-offset": 0, "x-delivery-count": count}
    worker.nack(1, failing.tag)
    worker.ack(1, last.tag, multiple=True)
    [letter] = gives(broker, [0], "dead")
    assert (letter.headers["x-first-death-reason"], letter.headers["x-stream-offset"]) == ("delivery_limit", 0)
    worker.leave()
    gives(broker, range(3), "other")
    shows(broker, "s", messages=3)


def test_waiting_retries_do_not_stop_the_feed_and_survive_a_kill(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q", **FED, delayed_retry_min=HOUR_MS).add(numbered(range(2500)))
    worker = Reader(broker, queue="q", prefetch=500)
    worker.call(1, 90, 10, b"", (90, 11))
    for _ in range(5):
        worker.nack(1, worker.take(500)[-1].tag, multiple=True)
        worker.call(1, 90, 20, b"", (90, 21))
    assert broker.kill() == ""
    Writer(broker.start()).add(numbered([2500]))
    gives(broker, [2500])
    shows(broker, "q", messages_delayed=2500, messages_ready=0)


def test_a_queue_is_not_fed_its_own_dead_letters(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q", **FED, dead_letter_exchange="", dead_letter_routing_key="s").queue("other", **FED)
    writer.add(numbered([0]))
    worker = Reader(broker, queue="q")
    worker.nack(1, worker.take(1)[0].tag, requeue=False)
    shows(broker, "s", messages=2)
    writer.add(numbered([1]))
    assert offsets(worker.take(1)) == [2]
    gives(broker, [0, 0, 1], "other")


def test_queues_that_expire_into_their_stream_make_few_copies(broker: Broker, writer: Writer) -> None:
    writer.stream()
    for queue in "abcde":
        writer.queue(queue, **FED, message_ttl=1, dead_letter_exchange="", dead_letter_routing_key="s")
    writer.add(numbered([0]))
    for queue in "abcde":
        stands_at(broker, queue, 1 + 5 + 5 * 4)
        shows(broker, queue, messages=0)
    shows(broker, "s", messages=1 + 5 + 5 * 4)


def test_queues_that_expire_into_their_fanout_make_few_copies(broker: Broker, writer: Writer) -> None:
    writer.queue("all").bind("all", "amq.fanout", "")
    for queue in "abcde":
        writer.queue(queue, message_ttl=1, dead_letter_exchange="amq.fanout").bind(queue, "amq.fanout", "")
    writer.add(numbered([0]), "", "amq.fanout")
    gives(broker, [0] * (1 + 5 + 5 * 4), "all")


def test_each_key_keeps_its_order_across_retries(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q", **FED, group_by="header:key", group_order="keep", delayed_retry_min=5)
    for number in range(300):
        writer.add(numbered([number]), headers={"key": str(number % 7)})
    worker, done = Reader(broker, queue="q"), collections.defaultdict[int, list[int]](list)
    while sum(len(some) for some in done.values()) < 300:
        [delivery] = worker.take(1)
        if number_of(delivery.body) % 10 == 0 and not delivery.redelivered:
            worker.nack(1, delivery.tag)
        else:
            done[int(delivery.headers["key"])].append(number_of(delivery.body))
            worker.ack(1, delivery.tag)
    assert done == {key: list(range(key, 300, 7)) for key in range(7)}


def test_a_key_that_waits_does_not_hold_up_the_keys_behind_it(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q", **FED, group_by="header:key", group_order="keep", delayed_retry_min=HOUR_MS)
    writer.add(numbered(range(3500)), headers={"key": "stuck"}).add(numbered([3500]), headers={"key": "free"})
    worker = Reader(broker, queue="q")
    worker.nack(1, worker.take(1)[0].tag)
    assert numbers(worker.take(1)) == [3500]


def holds_back(broker: Broker, count: int) -> None:
    until(lambda: broker.api(path("q", "flow"))["held_back"] == count, lambda: str(broker.api(path("q", "flow"))))


@pytest.mark.parametrize("flow, held", [({}, 0), ({"group_order": "keep"}, 1199), ({"group_limit": 3}, 1197),
                                        ({"group_rate": "1/h"}, 1199), ({"rate_limit": "1/h burst 5"}, 1196)], ids=str)
def test_a_small_tenant_is_second(broker: Broker, writer: Writer, flow: dict[str, object], held: int) -> None:
    writer.stream().queue("q", **FED, group_by="header:key", **flow)
    writer.add(numbered(range(1200)), headers={"key": "large"}).add(numbered([1200]), headers={"key": "small"})
    shows(broker, "q", messages_ready=1201)
    until(lambda: broker.api(path("q", "flow"))["unsorted"] == 0, "the messages are not sorted")
    holds_back(broker, held)
    assert numbers([writer.get("q"), writer.get("q")]) == [0, 1200]


def test_a_queue_that_is_full_of_a_paused_key_says_so_and_goes_on_with_room(broker: Broker, writer: Writer) -> None:
    broker.api("policies/%2F/short", {"pattern": "^q$", "definition": {"max-length": 10}}, "PUT")
    writer.stream().queue("q", **FED, group_by="header:key")
    broker.api(path("q", "group", key="away"), {"paused": True}, "PUT")
    writer.add(numbered(range(1200)), headers={"key": "away"}).add(numbered([1200, 1201]), headers={"key": "here"})
    broker.logged("is full with 10 messages")
    broker.api("policies/%2F/short", {"pattern": "^q$", "definition": {"max-length": 1201}}, "PUT")
    assert numbers(until(lambda: writer.get("q"), "nothing is fed") for _ in range(2)) == [1200, 1201]
    holds_back(broker, 1200)
    broker.api(path("q", "group", key="away"), {"limit": 200}, "PUT")
    holds_back(broker, 1000)


@pytest.mark.parametrize("flow", [{}, {"group_by": "header:key", "group_order": "keep"}], ids=str)
def test_a_probe_finds_the_healthy_message_in_the_stream(broker: Broker, writer: Writer, flow: dict[str, str]) -> None:
    writer.stream().queue("q", **FED, delayed_retry_min=HOUR_MS, breaker_failures=2, breaker_probe_max=20, **flow)
    for key in "abc":
        writer.add([b"bad"] * 400, headers={"key": key})
    worker = Reader(broker, queue="q", prefetch=1)
    for _ in range(2):
        worker.nack(1, worker.take(1)[0].tag)
    [probe] = worker.take(1)
    writer.add([b"good"], headers={"key": "d"})
    shows(broker, "q", messages_ready=1198)
    for _ in range(2):
        if probe.body == b"bad":
            worker.nack(1, probe.tag)
            [probe] = worker.take(1)
    assert probe.body == b"good"


def test_priorities_order_what_has_been_fed(broker: Broker, writer: Writer) -> None:
    writer.stream()
    for number in range(9):
        writer.add(numbered([number]), priority=number % 3)
    writer.queue("q", **FED, max_priority=2)
    shows(broker, "q", messages_ready=9)
    assert broker.kill() == ""
    gives(broker.start(), [2, 5, 8, 1, 4, 7, 0, 3, 6])


@pytest.mark.parametrize("overflow", ["drop-head", "reject-publish", "reject-publish-dlx"])
def test_a_length_limit_slows_the_feed_and_loses_nothing(broker: Broker, writer: Writer, overflow: str) -> None:
    writer.stream().add(numbered(range(200), 100))
    writer.queue("count", **FED, max_length=7, overflow=overflow)
    writer.queue("bytes", **FED, max_length_bytes=750, overflow=overflow)
    shows(broker, "count", messages_ready=7)
    assert 1 <= until(lambda: writer.depth(1, "bytes"), "nothing is fed") <= 7
    for queue in "count", "bytes":
        gives(broker, range(200), queue)


@pytest.mark.parametrize("durable", [True, False])
def test_a_feed_that_competes_with_publishers_for_room_doubles_nothing(broker: Broker, writer: Writer,
                                                                       durable: bool) -> None:
    writer.stream().add(numbered(range(300)))
    writer.declare(1, "q", arguments(**FED, max_length=20, overflow="reject-publish"), durable)
    worker, rival, fed = Reader(broker, queue="q", prefetch=5), Client(broker.amqp), list[int]()

    def work() -> bool:
        rival.publish(1, "", "q", b"direct", flush=True)
        fed.extend(numbers(each for each in worker.read(len(worker.gather(0.01))) if each.body != b"direct"))
        return len(set(fed)) == 300

    until(work, "messages are missing", pause_s=0)
    assert fed == list(range(300))


@pytest.mark.parametrize("limit", [{"max_length": 10}, {"max_length_bytes": 1000}])
def test_a_full_queue_drops_nothing_that_comes_back(broker: Broker, writer: Writer, limit: dict[str, int]) -> None:
    writer.stream().add(numbered(range(40), 100)).queue("q", **FED, **limit)
    worker = Reader(broker, queue="q", prefetch=10)
    worker.take(10)
    shows(broker, "q", messages_ready=10, messages_unacknowledged=10)
    worker.leave()
    gives(broker, range(40))


def test_a_retry_does_not_wait_for_room_behind_the_backlog(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(20))).queue("q", **FED, max_length=1, delayed_retry_min=50)
    worker = Reader(broker, queue="q", prefetch=1)
    worker.nack(1, worker.take(1)[0].tag)
    worker.take(1)
    shows(broker, "q", messages_ready=2, messages_delayed=0)


def test_a_full_queue_takes_returns_redrives_and_replays(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(5))).queue("q", **FED, max_length=2).queue("dead")
    writer.queue("wait", message_ttl=1, dead_letter_exchange="", dead_letter_routing_key="q")
    shows(broker, "q", messages_ready=2)
    writer.add(numbered([10, 11]), "wait").add(numbered([20, 21]), "dead")
    shows(broker, "q", messages_ready=4)
    for source, action in ("dead", "redrive"), ("s", "replay"):
        assert ended(broker, broker.api(path(source, action), {"target": "q"})["id"])["state"] == "completed"
    assert broker.kill() == ""
    gives(broker.start(), [0, 1, 10, 11, 20, 21, *range(5), 2, 3, 4])


def test_a_new_limit_drops_nothing(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q", **FED).add(numbered([0]))
    gives(broker, [0])
    broker.api("policies/%2F/short", {"pattern": "^q$", "definition": {"max-length": 3}}, "PUT")
    writer.add(numbered(range(1, 50)))
    gives(broker, range(1, 50))


def test_a_message_above_the_size_limit_keeps_its_turn(broker: Broker, writer: Writer) -> None:
    writer.stream().add([*numbered([0], 10), *numbered([1], 5000), *numbered([2], 10)])
    writer.queue("q", **FED, max_length_bytes=1000)
    shows(broker, "q", messages_ready=1)
    gives(broker, range(3))


def test_a_full_queue_gets_its_place_back_after_a_kill(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(3000))).queue("q", **FED)
    stands_at(broker, "q", 1000)
    broker.kill()
    stands_at(broker.start(), "q", 1000)
    gives(broker, range(3000))


def test_a_paused_queue_goes_on_where_it_was(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(3000))).queue("q", stream_source="s")
    broker.api(path("q", "pause"), {}, "PUT")
    worker = Reader(broker, queue="q")
    broker.api(path("s", "feed", queue="q"), {"offset": 0}, "PUT")
    shows(broker, "q", messages_ready=1000)
    worker.gets_nothing()
    assert places(broker)["q"]["offset"] == 1000
    broker.api(path("q", "resume"), {}, "PUT")
    assert numbers(worker.read(3000)) == list(range(3000))


def test_a_fed_queue_takes_publishes_gets_and_purges(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q", **FED).add([b"direct"], "q").add(numbered(range(1500)))
    assert writer.get("q").body == b"direct"
    assert numbers([until(lambda: writer.get("q"), "nothing is fed")]) == [0]
    until(lambda: places(broker)["q"]["offset"] == 1 + writer.depth(1, "q") > 500, "the queue is not filled")
    purged = int.from_bytes(writer.call(1, 50, 30, b"\0\0" + short("q") + b"\0", (50, 31)), "big")
    gives(broker, range(1 + purged, 1500))


def test_large_bodies_outlive_the_segments_that_they_came_from(broker: Broker, writer: Writer) -> None:
    bodies = [*numbered(range(5), 3_000_000), *numbered([5], 12_000_000), *numbered([6])]
    writer.stream(stream_max_segment_size_bytes=1000).queue("q", **FED).add(bodies)
    until(lambda: writer.depth(1, "q") >= 2, "nothing is fed")
    broker.api(path("s", "trim"), {"before": 2})
    assert broker.kill() == ""
    assert [each.body for each in gives(broker.start(), range(7))] == bodies
    assert [each.body for each in Reader(broker, 2).read(5)] == bodies[2:]
    Writer(broker).remove("s")
    until(lambda: not list(Path(broker.data).glob("bodies/*")), "the files of the bodies stay")


def test_a_new_stream_of_the_same_name_feeds_from_its_first_message(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q", stream_source="s").add(numbered(range(3)))
    shows(broker, "q", messages_ready=3)
    writer.remove("s")
    writer.stream().add(numbered([3]))
    shows(broker, "q", messages_ready=4)
    writer.remove("s")
    assert broker.kill() == ""
    Writer(broker.start()).queue("q", stream_source="s").stream().add(numbered([4]))
    assert offsets(gives(broker, range(5))) == [0, 1, 2, 0, 0]


def test_a_deleted_queue_loses_its_place(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q", **FED).add(numbered(range(3000)))
    writer.remove("q")
    until(lambda: not places(broker), "the place stays")
    writer.queue("q", stream_source="s", stream_offset=-2)
    gives(broker, [2998, 2999])
    writer.remove("q")
    assert broker.kill() == ""
    assert not places(broker.start())


def test_a_private_queue_is_fed_while_it_lasts(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(2)))
    clients = [Client(broker.amqp) for _ in range(2)]
    for client in clients:
        client.consume(1, client.temp(arguments(**FED)), no_ack=True)
        assert offsets(client.next(Delivery) for _ in range(2)) == [0, 1]
    clients[0].close()
    until(lambda: len(places(broker)) == 1, "the place stays")
    assert broker.kill() == ""
    assert not places(broker.start())


def test_the_start_of_a_feed_survives_a_kill(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(3))).queue("q", stream_source="s", stream_offset="last")
    writer.add(numbered([3]))
    assert broker.kill() == ""
    Writer(broker.start()).add(numbered([4]))
    gives(broker, [2, 3, 4])
    assert broker.stop() == 0
    Writer(broker.start()).add(numbered([5]))
    gives(broker, [5])


def test_an_operator_moves_a_feed(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q", **FED).queue("plain").add(numbered(range(10)))
    shows(broker, "q", messages_ready=10)
    broker.api(path("s", "feed", queue="q"), {"offset": 6}, "PUT")
    assert broker.kill() == ""
    gives(broker.start(), [*range(10), *range(6, 10)])
    assert broker.request("PUT", "/api/" + path("s", "feed", queue="plain"), {"offset": 0}).status == 404


def test_retention_does_not_wait_for_a_feed(broker: Broker, writer: Writer) -> None:
    writer.stream(max_length_bytes=30_000, stream_max_segment_size_bytes=10_000).queue("q", **FED, max_length=2)
    writer.add(numbered(range(2), 1000))
    shows(broker, "q", messages_ready=2)
    writer.add(numbered(range(2, 200), 1000))
    until(lambda: places(broker)["q"]["lag"] <= 40, "retention has waited")
    found = numbers(Reader(broker, queue="q").read_to(199))
    assert found == [0, 1, *range(202 - len(found), 200)] and len(found) <= 42
    broker.logged(r"warning .*retention")


def test_a_restart_remembers_what_was_missed_until_a_move(broker: Broker, writer: Writer) -> None:
    def missed() -> list[int]:
        return [place["overtaken"] for place in places(broker).values()]

    writer.stream(stream_max_segment_size_bytes=3000).queue("q", **FED, max_length=2).add(numbered(range(20), 1000))
    stands_at(broker, "q", 2)
    broker.api(path("s", "reader", name="r"), {"offset": 0}, "PUT")
    broker.api(path("s", "trim"), {"before": 10})
    first = places(broker)["r"]["offset"]
    writer.queue("stored after the places")
    assert broker.kill() == ""
    stands_at(broker.start(), "q", first)
    assert missed() == [first - 2, first]
    until(lambda: "before the fed queue" in str(broker.api("attention")), "nothing points it out")
    gives(broker, [0, 1, *range(first, 20)])
    broker.api(path("s", "feed", queue="q"), {"offset": "next"}, "PUT")
    assert missed() == [0, first]
