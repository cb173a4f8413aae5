"""What a stream keeps: limits, policies, trimming and restarts, and how listings and metrics show it.

    tools/test conformance/streams/stream_retention.py [-k NAME]
"""
import re
import time
from pathlib import Path
from typing import Any, Callable

import pytest

from harness import Broker, until
from harness.streams import Reader, Writer, arguments, numbered, numbers, offsets, path, shows, stands_at, timestamp

pytestmark = pytest.mark.details


def first_offset(broker: Broker, stream: str = "s") -> int:
    return int(broker.api(path(stream))["first_offset"])


def keeps(broker: Broker, end: int, least: int, most: int, stream: str = "s") -> int:
    """Waits until so many of the newest messages are left, reads them, and returns the first offset."""
    shows(broker, stream, next_offset=end)
    until(lambda: end - first_offset(broker, stream) <= most, f"{stream} keeps more than {most} messages")
    deliveries = Reader(broker, "first", stream).read_to(end - 1)
    assert offsets(deliveries) == numbers(deliveries) == list(range(end - len(deliveries), end))
    assert least <= len(deliveries) <= most
    return end - len(deliveries)


def put_policy(broker: Broker, name: str, definition: dict[str, object], kind: str = "policies", **more: Any) -> int:
    policy: dict[str, object] = {"pattern": "", "definition": definition}
    return broker.request("PUT", f"/api/{kind}/%2F/{name}", policy | more).status


def metrics(broker: Broker, route: str = "/metrics/per-object") -> dict[str, float]:
    lines = (line.rpartition(" ") for line in broker.request("GET", route).text.splitlines())
    return {name: float(value) for name, _, value in lines if name and not name.startswith("#")}


def metric(broker: Broker, pattern: str) -> list[float]:
    return [value for name, value in metrics(broker).items() if re.match(pattern, name)]


def test_a_size_limit_drops_the_oldest_segments(broker: Broker, writer: Writer) -> None:
    writer.stream(max_length_bytes=50_000, stream_max_segment_size_bytes=10_000)
    for body in numbered(range(200), 1000):
        writer.add([body])
    first = keeps(broker, 200, 30, 60)
    for point in 0, first - 1, first, -1000, "1h", timestamp(0):
        assert offsets(Reader(broker, point).take(1)) == [first]
    assert writer.depth(1, "s") == 200 - first


def test_segments_fit_the_size_limit_by_default(broker: Broker, writer: Writer) -> None:
    writer.stream(max_length_bytes=2_000_000).add(numbered(range(3000), 2000))
    keeps(broker, 3000, 800, 1070)


def test_a_length_limit_drops_whole_segments(broker: Broker, writer: Writer) -> None:
    writer.stream(max_length=160).add(numbered(range(1000)))
    keeps(broker, 1000, 150, 170)


def test_the_newest_segment_always_stays(broker: Broker, writer: Writer) -> None:
    limits: list[dict[str, object]] = [{"max_length_bytes": 0}, {"max_length_bytes": 1}, {"max_length": 0},
                                       {"max_age": "1s"}]
    for number, limit in enumerate(limits):
        writer.stream(f"s{number}", stream_max_segment_size_bytes=1000, **limit)
        writer.add(numbered(range(10), 2000), f"s{number}")
    for _ in range(2):
        for number in reversed(range(len(limits))):
            keeps(broker, 10, 1, 1, f"s{number}")
        assert broker.stop() == 0
        broker.start()


def test_old_segments_go_without_a_publisher(broker: Broker, writer: Writer) -> None:
    began = time.monotonic()
    writer.stream(max_age="2s", stream_max_segment_size_bytes=5000).add(numbered(range(50), 1000))
    until(lambda: first_offset(broker), "nothing is dropped")
    assert time.monotonic() - began > 1.9
    keeps(broker, 50, 1, 6)


def test_time_closes_the_segments_of_a_quiet_stream(broker: Broker, writer: Writer) -> None:
    writer.stream(max_age="1s").add(numbered(range(5)))
    stored = time.monotonic()
    until(lambda: time.monotonic() > stored + 0.3, "the clock stands still")
    writer.add(numbered([5]))
    keeps(broker, 6, 1, 1)


def test_a_restart_drops_only_what_is_too_old(broker: Broker, writer: Writer) -> None:
    for name, age in ("s", "1h"), ("short", "2s"):
        writer.stream(name, max_age=age, stream_max_segment_size_bytes=5000).add(numbered(range(50), 1000), name)
    assert broker.kill() == ""
    keeps(broker.start(), 50, 1, 6, "short")
    keeps(broker, 50, 50, 50)


def test_an_overtaken_reader_goes_on_with_the_oldest_and_is_counted(broker: Broker, writer: Writer) -> None:
    writer.stream(max_length_bytes=30_000, stream_max_segment_size_bytes=10_000)
    reader = Reader(broker, prefetch=2)
    writer.add(numbered(range(2), 1000))
    held = reader.take(2)
    writer.add(numbered(range(2, 200), 1000))
    first = keeps(broker, 200, 10, 40)
    reader.ack(1, held[1].tag, multiple=True)
    assert offsets(reader.read_to(199)) == list(range(first, 200))
    shows(broker, "s", messages_overtaken=first - 2)
    assert metric(broker, "tarrymq_stream_overtaken_total") == [first - 2]
    broker.logged(r"warning .*retention")


def test_dropped_messages_free_their_files(broker: Broker, writer: Writer) -> None:
    writer.stream(max_length_bytes=5_000_000).add(numbered(range(12), 2_000_000))
    keeps(broker, 12, 1, 3)
    until(lambda: len(list(Path(broker.data).glob("bodies/*"))) <= 3, "the files of dropped bodies stay")
    writer.remove("s")
    until(lambda: not [*Path(broker.data).glob("bodies/*"), *Path(broker.data).glob("queues/*")], "files stay")


def test_a_policy_rules_over_the_arguments_in_both_directions(broker: Broker, writer: Writer) -> None:
    writer.stream(max_length_bytes=20_000, max_age="1h", stream_max_segment_size_bytes=5000)
    assert put_policy(broker, "p", {"max-length-bytes": 10**6}) == 201
    writer.add(numbered(range(100), 1000))
    keeps(broker, 100, 100, 100)
    assert put_policy(broker, "p", {"max-length-bytes": 60_000}) == 204
    keeps(broker, 100, 45, 65)
    broker.api("policies/%2F/p", method="DELETE")
    keeps(broker, 100, 10, 25)
    assert put_policy(broker, "p", {"max-age": "1s"}) == 201
    keeps(broker, 100, 1, 6)


def test_a_policy_may_lengthen_the_age_and_give_the_segment_size(broker: Broker, writer: Writer) -> None:
    definition = {"max-age": "1h", "stream-max-segment-size-bytes": 5000, "stream-filter-size-bytes": 32}
    assert put_policy(broker, "p", definition, pattern="^s$", **{"apply-to": "streams"}) == 201
    writer.stream(max_age="1s").stream("witness", max_age="1s", stream_max_segment_size_bytes=5000)
    for name in "s", "witness":
        writer.add(numbered(range(50), 1000), name)
    keeps(broker, 50, 1, 6, "witness")
    keeps(broker, 50, 50, 50)
    assert shows(broker, "s", policy="p", effective_policy_definition=definition)["segments"] >= 9


def test_a_policy_with_a_key_of_queues_does_not_apply(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q")
    assert put_policy(broker, "low", {"max-length-bytes": 10**6}, priority=1) == 201
    for key, value in {"message-ttl": 1, "overflow": "reject-publish", "expires": 10**6, "delivery-limit": 1,
                       "dead-letter-exchange": "x"}.items():
        assert put_policy(broker, "high", {"max-length-bytes": 1, key: value}, priority=2) in (201, 204)
        shows(broker, "q", policy="high")
        assert broker.api(path("s"))["policy"] == "low", key


def test_apply_to_tells_streams_from_queues(broker: Broker, writer: Writer) -> None:
    writer.stream().queue("q")
    for apply_to, names in {"streams": "s", "queues": "qs", "all": "qs", "classic_queues": "q", "quorum_queues": "",
                            "exchanges": ""}.items():
        assert put_policy(broker, "p", {"max-length-bytes": 10**6}, **{"apply-to": apply_to}) in (201, 204)
        assert "".join(each["name"] for each in broker.api("queues") if each.get("policy")) == names, apply_to


def test_wrong_ages_in_policies_are_refused(broker: Broker, writer: Writer) -> None:
    for wrong in "", "-1s", " 1s", "0s", "0d", "1h30m", 5:
        assert put_policy(broker, "p", {"max-age": wrong}) == 400, wrong
    assert put_policy(broker, "p", {"max-age": "1h"}, "operator-policies") == 400


def test_an_operator_policy_caps_the_size(broker: Broker, writer: Writer) -> None:
    writer.stream(max_length_bytes=10**6, stream_max_segment_size_bytes=5000).add(numbered(range(100), 1000))
    assert put_policy(broker, "p", {"max-length-bytes": 10**7}) == 201
    assert put_policy(broker, "cap", {"max-length-bytes": 20_000}, "operator-policies", **{"apply-to": "queues"}) == 201
    keeps(broker, 100, 10, 25)


def test_a_retry_rule_leaves_streams_alone(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(2)))
    broker.api("retry-rules/%2F/all", {"pattern": ".*", "min": 1}, "PUT")
    assert broker.request("PUT", "/api/" + path("s", "retry"), {"min": 1}).status == 400
    reader = Reader(broker, "first", prefetch=1)
    reader.nack(1, reader.take(1)[0].tag)
    assert offsets(reader.read(1)) == [1]
    reader.gets_nothing()
    assert [queue["name"] for queue in broker.api("queues")] == ["s"]


def test_a_trim_drops_whole_segments_for_good(broker: Broker, writer: Writer) -> None:
    writer.stream(stream_max_segment_size_bytes=10_000).add(numbered(range(100), 1000))
    broker.api(path("s", "trim"), {"before": 0})
    keeps(broker, 100, 100, 100)
    broker.api(path("s", "trim"), {"before": 55})
    first = keeps(broker, 100, 45, 55)
    assert broker.kill() == ""
    assert keeps(broker.start(), 100, 45, 55) == first
    broker.api(path("s", "trim"), {"before": "next"})
    keeps(broker, 100, 1, 10)
    Writer(broker).add(numbered([100]))
    keeps(broker, 101, 1, 11)


def test_the_listing_of_a_stream(broker: Broker, writer: Writer) -> None:
    writer.stream(max_age="1h").queue("q")
    shows(broker, "s", messages=0, first_offset=0, next_offset=0)
    writer.add(numbered(range(10), 100)).add([b"m"], "q")
    reader = Reader(broker, 2, prefetch=3)
    reader.ack(1, reader.take(3)[0].tag)
    reader.take(1)
    node = broker.api("overview")["node"]
    listed = shows(broker, "s", type="stream", state="running", messages=10, messages_ready=10, consumers=1,
                   messages_unacknowledged=0, first_offset=0, next_offset=10, segments=1, readers={node: 1},
                   leader=node, members=[node], online=[node], arguments=arguments(queue_type="stream", max_age="1h"))
    assert listed["message_bytes"] >= 1000 and listed["first_timestamp"]
    assert [(each["offset"], each["lag"]) for each in listed["consumer_details"]] == [(6, 4)]
    assert [listed["message_stats"][name] for name in ("publish", "deliver", "ack")] == [10, 4, 1]
    assert {each["name"]: (each["type"], each["messages"]) for each in broker.api("queues")} == {
        "q": ("classic", 1), "s": ("stream", 10)}
    totals = broker.api("overview")["queue_totals"]
    assert [totals[name] for name in ("messages", "messages_ready", "messages_unacknowledged")] == [1, 1, 0]


def test_the_metrics_of_a_stream(broker: Broker, writer: Writer) -> None:
    writer.stream().add(numbered(range(10)))
    reader = Reader(broker, "first", prefetch=4, name="billing")
    reader.ack(1, reader.take(4)[2].tag, multiple=True)
    stands_at(broker, "billing", 3)
    assert metric(broker, r'rabbitmq_stream_segments\{.*queue="s"') == [1]
    assert metric(broker, r'rabbitmq_queue_info\{.*queue_type="rabbit_stream_queue"') == [1]
    assert metric(broker, 'tarrymq_stream_reader_lag.*reader="billing"') == [7]
    until(lambda: metric(broker, "tarrymq_stream_lag") == [7], "the stream shows another lag")
    assert metrics(broker, "/metrics")["rabbitmq_queue_messages_ready"] == 0


def test_definitions_carry_streams_and_fed_queues(broker: Broker, writer: Writer) -> None:
    declared = {"arguments": arguments(queue_type="stream", max_age="7D", max_length_bytes=10**9)}
    assert broker.request("PUT", "/api/" + path("s"), declared | {"durable": False}).status == 400
    assert broker.request("PUT", "/api/" + path("s"), declared | {"durable": True}).status == 201
    writer.queue("fed", stream_source="s", stream_offset="first").bind("s", "amq.fanout")
    exported = broker.api("definitions")
    assert [each["arguments"] for each in exported["queues"] if each["name"] == "s"] == [declared["arguments"]]
    with Broker() as other:
        other.api("definitions", exported)
        assert other.api("definitions")["queues"] == exported["queues"]
        Writer(other).add(numbered([0]), "", "amq.fanout")
        assert offsets(Reader(other, queue="fed").take(1)) == [0]


@pytest.mark.parametrize("end", [Broker.stop, Broker.kill])
def test_a_restart_keeps_messages_and_offsets(broker: Broker, writer: Writer, end: Callable[[Broker], object]) -> None:
    writer.stream(stream_max_segment_size_bytes=3000)
    for run in range(4):
        assert not end(broker)
        writer = Writer(broker.start())
        assert writer.depth(1, "s") == 25 * run
        at_end = Reader(broker)
        writer.add(numbered(range(25 * run, 25 * run + 25), 200), persistent=run % 2 == 0)
        assert offsets(at_end.take(1)) == [25 * run]
    keeps(broker, 100, 100, 100)
