"""Streams on a disk that is full, fails for a while or has damaged files.

    tools/test tests/fault/stream_faults.py [-k NAME]
"""
import os
import random
import re
import time
from pathlib import Path
from typing import Callable, Iterable

import pytest

from harness import Broker, check, skip, until
from harness.shims import faulty_disk, set_fault
from harness.small_machine import SmallDisk
from harness.stored_files import JOURNAL, MARK_KIND, PLACES, SEGMENTS, Place, journal_records, placed_records
from harness.stream_ledger import LARGE_MESSAGE_BYTES, StreamLedger
from harness.streams import Reader, Writer, ended, numbered, numbers, offsets, path, shows, stands_at
from harness.wire import Confirm

pytestmark = pytest.mark.faults
MIB = 1 << 20
BYTES = SEGMENTS.body_bytes


def restart(broker: Broker) -> Broker:
    check(broker.stop() == 0, "the stop was not clean")
    return broker.start()


@pytest.mark.parametrize("fault", "FEYM")
def test_failing_writes_under_load_break_no_promise(broker: Broker, fault: str) -> None:
    broker.flags += ["--large-message-bytes", str(10 * LARGE_MESSAGE_BYTES), "--workers", "2"]
    broker.environment = faulty_disk(broker, "0")
    ledger = StreamLedger(random.Random())
    ledger.declare(broker.start())
    for recovers in True, False:
        ledger.connect(broker)
        ledger.run(500)
        ledger.replay(broker)
        alarms = broker.log_count("disk alarm(?! is over)")
        set_fault(broker, fault)
        ledger.run_until(lambda: broker.log_count("disk alarm(?! is over)") > alarms, "no alarm")   # noqa: B023
        if fault != "M":   # A reader may need a descriptor too.
            assert numbers(Reader(broker, "first").read(500)) == list(range(500))
        if recovers:
            set_fault(broker, "0")
            ledger.run(500)
        assert broker.kill() == ""
        set_fault(broker, "0")
        broker.start()
    ledger.audit(broker, disk_has_failed=True)


def test_nobody_reads_a_message_before_it_is_durable(broker: Broker) -> None:
    broker.environment = faulty_disk(broker, "0")
    writer = Writer(broker.start()).stream().queue("fed", stream_source="s").add(numbered([0]))
    readers = [Reader(broker, "first"), Reader(broker, queue="fed")]
    assert [numbers(reader.take(1)) for reader in readers] == [[0], [0]]
    set_fault(broker, "H")
    writer.publish(1, "", "s", numbered([1])[0], persistent=False, flush=True)
    writer.depth(1, "s")
    for reader in readers:
        reader.gets_nothing()
    assert len(broker.api(path("s", "stream"), {"offset": 0, "count": 5})) == 1
    set_fault(broker, "0")
    assert [numbers(reader.take(1)) for reader in readers] == [[1], [1]]


@pytest.mark.parametrize("way", ["age", "size", "trim"])
@pytest.mark.parametrize("leave_bytes", [0, 2 * MIB])
def test_a_full_disk_is_freed_while_publishers_are_blocked(broker: Broker, way: str, leave_bytes: int) -> None:
    broker.flags += ["--disk-free-min-bytes", str(4 * MIB)]
    with SmallDisk(broker, 64) as disk:
        if not disk.real:
            skip("mounting is not allowed here")
        began = time.monotonic()
        writer = Writer(broker.start()).stream(stream_max_segment_size_bytes=MIB).add(numbered(range(300), BYTES))
        reader = Reader(broker, "last", name="r")
        disk.fill(leave_bytes)
        until(lambda: "disk alarm" in broker.log(), "no disk alarm")
        writer.publish(1, "", "s", numbered([300])[0], flush=True)
        assert numbers(reader.read(1)) == [299] and Reader(broker, "first").read_to(299)
        if way == "trim":
            broker.api(path("s", "trim"), {"before": 290})
        else:   # No message has the age yet, so a timer has to drop them.
            age = f"{time.monotonic() - began + 2:.0f}s"
            key, value = ("max-age", age) if way == "age" else ("max-length-bytes", MIB)
            broker.api("policies/%2F/p", {"pattern": "s", "definition": {key: value}}, "PUT")
        broker.logged("disk alarm is over")
        last = 301 if writer.next(Confirm).ok else 300   # It may have come before the publisher was blocked.
        Writer(broker).add(numbered([last]))
        assert numbers(reader.read_to(last)) == list(range(300, last + 1))
        assert broker.kill() == ""
        deliveries = Reader(broker.start(), "first").read_to(last)
        assert offsets(deliveries) == numbers(deliveries) == list(range(last + 1 - len(deliveries), last + 1))


def test_a_replay_waits_for_the_end_of_a_disk_alarm(broker: Broker) -> None:
    broker.flags += ["--disk-free-min-bytes", str(16 * MIB)]
    with SmallDisk(broker, 64) as disk:
        if not disk.real:
            skip("mounting is not allowed here")
        Writer(broker.start()).stream().queue("replayed").add(numbered(range(5)))
        disk.fill(12 * MIB)
        broker.logged("disk alarm")
        reader = Reader(broker, queue="replayed")
        started = broker.api(path("s", "replay"), {"target": "replayed"})["id"]
        Reader(broker, "first", name="r").read(5)
        stands_at(broker, "r", 5)
        reader.gets_nothing()
        disk.make_room()
        assert numbers(reader.read(5)) == list(range(5)) and ended(broker, started)["moved"] == 5


@pytest.mark.parametrize("place", PLACES, ids=["journal", "segments"])
def test_readers_feeds_and_replays_wait_for_reads_that_fail(broker: Broker, place: Place) -> None:
    broker.environment = faulty_disk(broker, "0") | {"DISK_SHIM_SPARE": place.other}
    writer = Writer(broker.start()).stream(stream_max_segment_size_bytes=500_000).queue("replayed")
    for body in numbered(range(40), place.body_bytes):
        writer.add([body])
    restart(broker)
    set_fault(broker, "R")
    Writer(broker).queue("fed", stream_source="s", stream_offset="first")
    readers = [Reader(broker, "first"), Reader(broker, "1h", name="r"), Reader(broker, queue="fed"),
               Reader(broker, queue="replayed")]
    middle = Reader(broker, 17)
    until(lambda: broker.api("overview")["read_alarm"], "no read alarm")
    assert "'s'" in broker.api("overview")["read_alarm_reason"]
    started = broker.api(path("s", "replay"), {"target": "replayed"})["id"]
    status, answer = broker.request("POST", "/api/" + path("s", "stream"), {"offset": 17, "count": 1})
    assert status == 500 and "Input/output error" in answer["reason"]
    set_fault(broker, "0")
    assert [numbers(reader.read(40)) for reader in readers] == [list(range(40))] * 4
    assert numbers(middle.read(23)) == list(range(17, 40)) and ended(broker, started)["moved"] == 40
    until(lambda: not broker.api("overview")["read_alarm"], "the read alarm stays")
    assert "damaged" not in broker.log()


def where(broker: Broker, number: int, place: Place = SEGMENTS) -> tuple[Path, int]:
    """Returns the file and the position of the middle of a message."""
    mark = numbered([number], 20)[0]
    file = next(file for file in place.files(broker) if mark in file.read_bytes())   # The stream's comes first.
    return file, file.read_bytes().index(mark) + place.body_bytes // 2


def overwrite(file: Path, position: int, data: bytes) -> None:
    with open(file, "r+b") as opened:
        os.pwrite(opened.fileno(), data, position)


def held_by(file: Path) -> list[int]:
    return [int(digits) for digits in re.findall(rb"<(\d+)>\.{10}", file.read_bytes())]


# Each of these damages a stream of the messages 0 to 29, and returns those that may be lost.

def wrong_byte_in_the_middle(broker: Broker) -> Iterable[int]:
    overwrite(*where(broker, 13), b"?")
    return [13]


def wrong_byte_in_the_last_record(broker: Broker) -> Iterable[int]:
    overwrite(*where(broker, 29), b"?")
    return [29]


def zeroes_over_the_head_of_a_record(broker: Broker) -> Iterable[int]:
    file, middle = where(broker, 12)
    overwrite(file, middle, bytes(BYTES))
    return [12, 13]


def header_of(number: int) -> Callable[[Broker], Iterable[int]]:
    def damage(broker: Broker) -> Iterable[int]:
        file = where(broker, number)[0]
        overwrite(file, 0, b"?" * 64)
        return held_by(file)
    return damage


def cut_at(number: int) -> Callable[[Broker], Iterable[int]]:
    def damage(broker: Broker) -> Iterable[int]:
        file, middle = where(broker, number)
        lost = [each for each in held_by(file) if each >= number]
        os.truncate(file, middle)
        return lost
    return damage


def removal_of(*some: int) -> Callable[[Broker], Iterable[int]]:
    def damage(broker: Broker) -> Iterable[int]:
        files = {where(broker, number)[0] for number in some}
        lost = [number for file in files for number in held_by(file)]
        for file in files:
            file.unlink()
        return lost
    return damage


DAMAGES = {
    **{damage.__name__: damage for damage in (wrong_byte_in_the_middle, wrong_byte_in_the_last_record,
                                              zeroes_over_the_head_of_a_record)},
    "first_header": header_of(0), "middle_header": header_of(13), "last_header": header_of(29),
    "middle_segment_cut": cut_at(13), "last_segment_cut": cut_at(28), "first_segment_gone": removal_of(0),
    "middle_segment_gone": removal_of(13), "last_segment_gone": removal_of(29), "all_gone": removal_of(*range(30))}


def serves_the_rest(broker: Broker, lost: set[int]) -> None:
    """Of the 30 messages, the named reader `r` has acknowledged none, and the queue `fed` has got the first."""
    intact = [number for number in range(30) if number not in lost]
    Writer(broker.start()).add(numbered([30]))
    deliveries = Reader(broker, "first").read_to(30)
    *old, new = zip(offsets(deliveries), numbers(deliveries))
    assert all(offset == number for offset, number in old) and new[0] >= 30
    assert [number for _, number in old if number not in lost] == intact
    for start in 12, 13, 14, 29, 30:
        assert offsets(Reader(broker, start).take(1)) == [min(each for each in offsets(deliveries) if each >= start)]
    assert offsets(Reader(broker, name="r").read_to(30)) == offsets(deliveries)
    fed = numbers(Reader(broker, queue="fed").read_to(30))
    assert [number for number in fed if number not in lost] == [*intact, 30]
    assert " error " in broker.log() or len(old) == 30, "the loss is not reported"
    assert broker.kill() == ""
    Writer(broker.start()).add(numbered([31]))
    again = Reader(broker, "first").read_to(31)
    assert offsets(again[:-1]) == offsets(deliveries) and offsets(again)[-1] > new[0]


def fill(broker: Broker, place: Place) -> None:
    writer = Writer(broker.start()).stream(stream_max_segment_size_bytes=5 * place.body_bytes)
    writer.queue("fed", stream_source="s", max_length=1).add(numbered([0], place.body_bytes))
    shows(broker, "fed", messages=1)
    Reader(broker, "first", name="r").leave()   # This stores the places, so nothing records the later offsets.
    for body in numbered(range(1, 30), place.body_bytes):
        writer.add([body])


def late_kill(broker: Broker) -> object:
    """Until the broker has stored the stream's end, damage there looks like a write that was never confirmed."""
    end = b"\x05countl" + (30).to_bytes(8, "big")
    until(lambda: any(end in log.read_bytes() for log in Path(broker.data).glob("definitions-and-index/*.log")),
          "the end of the stream is stored")
    return broker.kill()


@pytest.mark.parametrize("end", [Broker.stop, late_kill])
@pytest.mark.parametrize("damage", DAMAGES)
def test_damaged_segments(broker: Broker, damage: str, end: Callable[[Broker], object]) -> None:
    fill(broker, SEGMENTS)
    assert not end(broker)
    serves_the_rest(broker, set(DAMAGES[damage](broker)))


@pytest.mark.parametrize("number, end", [(13, Broker.stop), (29, Broker.stop), (13, Broker.kill), (29, Broker.kill)])
def test_a_damaged_journal(broker: Broker, number: int, end: Callable[[Broker], object]) -> None:
    fill(broker, JOURNAL)
    assert not end(broker)
    overwrite(*where(broker, number, JOURNAL), b"?")
    serves_the_rest(broker, {number})


def test_a_torn_write_to_the_journal_is_no_damage(broker: Broker) -> None:
    writer = Writer(broker.start()).stream()
    for queue in "one", "two":
        writer.queue(queue).bind(queue, "amq.fanout")
    writer.add(numbered([0]))
    [file] = JOURNAL.files(broker)
    until(lambda: [kind for kind, _ in journal_records(file)][-2:] == [MARK_KIND] * 2, "the last mark is committed")
    body = numbered([1], JOURNAL.body_bytes)[0]
    writer.add([body], "", "amq.fanout")
    assert broker.kill() == ""
    # Had the sync not returned, no mark would follow the first copy.
    first_copy = file.read_bytes().index(body)
    for at in [at for at, kind, _ in placed_records(file) if kind == MARK_KIND and at > first_copy]:
        overwrite(file, at, bytes(8))
    overwrite(*where(broker, 1, JOURNAL), bytes(4096))
    Writer(broker.start()).add(numbered([2]))
    assert offsets(Reader(broker, "first").take(2)) == [0, 1]
    assert "interrupted before its sync" in broker.log() and " error " not in broker.log()


def test_a_missing_journal(broker: Broker) -> None:
    fill(broker, JOURNAL)
    assert broker.kill() == ""
    for file in JOURNAL.files(broker):
        file.unlink()
    broker.flags.append("--accept-journal-loss")
    serves_the_rest(broker, set(range(30)))


def test_damage_that_appears_while_the_broker_runs(broker: Broker) -> None:
    fill(broker, SEGMENTS)
    wrong_byte_in_the_middle(restart(broker))
    for _ in range(2):
        deliveries = Reader(broker, "first").read_to(29)
        assert offsets(deliveries) == numbers(deliveries) == [*range(13), *range(14, 30)]
    broker.logged("error .*damaged")


def test_a_missing_body_file_costs_only_its_message(broker: Broker) -> None:
    broker.flags += ["--large-message-bytes", str(LARGE_MESSAGE_BYTES)]
    Writer(broker.start()).stream().add([*numbered([0]), *numbered([1], MIB), *numbered([2])])
    assert broker.stop() == 0
    [body] = Path(broker.data).glob("bodies/*")
    body.unlink()
    Writer(broker.start()).queue("fed", stream_source="s", stream_offset="first")
    for queue in "s", "fed":
        assert offsets(Reader(broker, "first", queue).take(2)) == [0, 2]
