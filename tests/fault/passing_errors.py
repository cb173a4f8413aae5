"""Checks that the daemon loses nothing when reads fail or when it has more logs than descriptors.

    tools/test tests/fault/passing_errors.py [-k NAME]

TARRY_TEST_FULL_SIZE=1 uses up to 100,000 queues and takes several minutes.
"""
import contextlib
import os
import resource
import shutil
import tempfile
from functools import partial
from pathlib import Path
from typing import Any, Callable, Iterator

import pytest

from disk_faults import Disk
from harness import Broker, cases, check, parameter, until
from harness.stored_files import JOURNAL, PLACES, SEGMENTS, Place
from harness.wire import Closed, Delivery, Wire, short, table

pytestmark = pytest.mark.faults

FULL_SIZE = parameter("full_size", 0)
DEADLINE_S = 240
DURABLE, NO_WAIT = 2, 16


@contextlib.contextmanager
def limited_broker(folder: str, descriptors: int = 1024) -> Iterator[Broker]:
    broker = Broker(tempfile.mkdtemp(dir=folder), "--workers", "2")
    broker.limits[resource.RLIMIT_NOFILE] = descriptors
    try:
        yield broker
        check("damaged" not in broker.log(), "the log reports damage")
    finally:
        broker.end()


def connect(broker: Broker) -> Wire:
    wire = Wire(broker.amqp, timeout=DEADLINE_S)
    wire.open()
    wire.call(1, 90, 10, b"", (90, 11))
    return wire


def commit(wire: Wire) -> None:
    wire.call(1, 90, 20, b"", (90, 21), timeout=DEADLINE_S)


def restart(broker: Broker) -> None:
    check(broker.stop(DEADLINE_S) == 0, "the stop was not clean")
    broker.start(DEADLINE_S)


def declare(wire: Wire, count: int, arguments: Any = None) -> list[str]:
    queues = ["q%d" % n for n in range(count)]
    for queue in queues:
        wire.method(1, 50, 10, b"\0\0" + short(queue) + bytes([DURABLE | NO_WAIT]) + table(arguments))
    return queues


def subscribe(broker: Broker, queues: list[str]) -> Wire:
    wire = connect(broker)
    wire.consume_each(1, queues)
    return wire


def receive(wire: Wire, count: int) -> list[Delivery]:
    deliveries: list[Delivery] = []
    while len(deliveries) < count:
        events = wire.take_early() or wire.poll(DEADLINE_S)
        check(events and not isinstance(events[-1], Closed),
              "%d of %d came: %s" % (len(deliveries), count, events[-1:]))
        deliveries += [event for event in events if isinstance(event, Delivery)]
    return deliveries


def survives_restarts(broker: Broker, queues: list[str], bodies: list[bytes]) -> None:
    """Checks that each queue has these bodies after a kill and two clean restarts, and can settle them."""
    check(broker.kill() == "", "the broker had ended by itself")
    broker.start(DEADLINE_S)
    restart(broker)
    restart(broker)
    for first in range(0, len(queues), 10000):
        some = queues[first:first + 10000]
        wire = subscribe(broker, some)
        found = {(delivery.consumer, delivery.body) for delivery in receive(wire, len(some) * len(bodies))}
        check(found == {(queue, body) for queue in some for body in bodies}, "other messages came")
        wire.ack(1, 0, multiple=True)
        commit(wire)
        wire.close()
    check("Too many open files" not in broker.log(), "the broker ran out of descriptors")


def body_for(place: Place, text: bytes) -> bytes:
    return text.ljust(place.body_bytes if place is SEGMENTS else 0)


def expect_segment_files(broker: Broker, place: Place, logs: int) -> None:
    count = len(SEGMENTS.files(broker))
    check(count >= logs if place is SEGMENTS else count == 0, "%d logs have %d segment files" % (logs, count))


def many_queues(place: Place, folder: str) -> None:
    with limited_broker(folder, 4096 if FULL_SIZE else 256) as broker:
        wire, body = connect(broker.start()), body_for(place, b"one")
        queues = declare(wire, 400 if not FULL_SIZE else 100000 if place is JOURNAL else 10000)
        for queue in queues:
            wire.publish(1, "", queue, body)
        commit(wire)
        expect_segment_files(broker, place, len(queues))
        survives_restarts(broker, queues, [body])


def fanout(place: Place, folder: str) -> None:
    with limited_broker(folder, 4096 if FULL_SIZE else 256) as broker:
        wire, body = connect(broker.start()), body_for(place, b"all")
        queues = declare(wire, 400 if not FULL_SIZE else 50000 if place is JOURNAL else 10000)
        for queue in queues:
            wire.method(1, 50, 20, b"\0\0" + short(queue) + short("amq.fanout") + short("") + b"\1" + table(None))
        wire.publish(1, "amq.fanout", "", body)
        commit(wire)
        expect_segment_files(broker, place, len(queues))
        survives_restarts(broker, queues, [body])


def priorities(place: Place, folder: str) -> None:
    with limited_broker(folder, 256) as broker:
        wire = connect(broker.start())
        queues = declare(wire, 2, {"x-max-priority": 255})
        bodies = [body_for(place, b"%d" % priority) for priority in range(255)]
        for queue in queues:
            for priority, body in enumerate(bodies):
                wire.publish(1, "", queue, body, priority=priority)
        commit(wire)
        expect_segment_files(broker, place, len(queues) * len(bodies))
        survives_restarts(broker, queues, bodies)


def fill(broker: Broker, place: Place, first: int = 0, count: int = 20000) -> list[bytes]:
    """Commits messages to q0, in batches whose size sends them to `place`."""
    wire = connect(broker)
    declare(wire, 1)
    bodies = [b"%0200d" % n for n in range(first, first + count)]
    batch = 100 if place is JOURNAL else 1000
    for start in range(0, count, batch):
        for body in bodies[start:start + batch]:
            wire.publish(1, "", "q0", body)
        commit(wire)
    wire.close()
    expect_segment_files(broker, place, 1)
    return bodies


def failing_reads(place: Place, folder: str) -> None:
    for word, cause in ((b"R", "Input/output error"), (b"M", "Too many open files")):
        with limited_broker(folder, 256) as broker:
            disk = Disk(broker, place)
            broker.start()
            # Each run begins a journal file, and the broker has too few descriptors to keep twelve of them open.
            runs, bodies = 12 if place is JOURNAL else 1, list[bytes]()
            for _ in range(runs):
                bodies += fill(broker, place, len(bodies), 24000 // runs)
                restart(broker)
            disk.say(word)
            wire = subscribe(broker, ["q0"])
            until(lambda: broker.api("overview")["read_alarm"], "no read alarm was raised")
            reason = broker.api("overview")["read_alarm_reason"]
            check(place.suffix + ": " + cause in reason and "'q0'" in reason, "the alarm says: " + reason)
            disk.say(b"0")
            check([delivery.body for delivery in receive(wire, len(bodies))] == bodies, "other messages came")
            until(lambda: not broker.api("overview")["read_alarm"], "the read alarm did not end")


def expect_refusal(broker: Broker, words: str) -> None:
    """Checks that two starts in a row are refused with these words and change no file."""
    def files() -> dict[Path, bytes]:
        return {path: path.read_bytes() if path.is_file() else b"" for path in Path(broker.data).rglob("*")}

    before = files()
    for _ in range(2):
        check(words in broker.refused_start().splitlines()[-1], "the refusal does not say: " + words)
        changed = {str(path) for path, _ in before.items() ^ files().items()}
        check(not changed, "the refused start changed %s" % sorted(changed))


def failing_start(place: Place, folder: str) -> None:
    for clean in (True, False):
        with limited_broker(folder) as broker:
            disk = Disk(broker, place)
            bodies = fill(broker.start(), place)
            check(not (broker.stop() if clean else broker.kill()), "the broker ended badly")
            for word in (b"R", b"D", b"A"):
                disk.say(word)
                expect_refusal(broker, "Input/output error")
            disk.say(b"0")
            survives_restarts(broker.start(), ["q0"], bodies)


def other_refusals(folder: str) -> None:
    with limited_broker(folder) as broker:
        definitions, older = Path(broker.data, "definitions-and-index"), Path(broker.dir, "older")
        broker.start().stop()
        shutil.copytree(definitions, older)
        fill(broker.start(), JOURNAL)
        broker.stop()
        Path(broker.dir, "cut.json").write_text('{"queues": [')
        for name in ("missing.json", "cut.json"):
            broker.flags = ["--load-definitions", os.path.join(broker.dir, name)]
            expect_refusal(broker, name)
        broker.flags = []
        shutil.rmtree(definitions)
        older.rename(definitions)
        expect_refusal(broker, "have changed since the last stop")


def deleted_queues(folder: str) -> None:
    with limited_broker(folder) as broker:
        broker.start()
        for _ in range(50 if FULL_SIZE else 3):
            wire = connect(broker)
            queues = declare(wire, 100)
            for number, queue in enumerate(queues):
                wire.publish(1, "", queue, body_for(PLACES[number % 2], b"gone"))
            commit(wire)
            expect_segment_files(broker, SEGMENTS, len(queues) // 2)
            for queue in queues[1:]:
                wire.method(1, 50, 40, b"\0\0" + short(queue) + b"\4", flush=False)
            wire.call(1, 50, 40, b"\0\0" + short(queues[0]) + b"\0", (50, 41))
            check(broker.kill() == "", "the broker had ended by itself")
            broker.start()
            until(lambda: not os.listdir(os.path.join(broker.data, "queues")), "directories are left")


CASES_FOR_EACH_PLACE = {
    "more queues than descriptors": many_queues,
    "a fanout to more queues than descriptors": fanout,
    "more priorities than descriptors": priorities,
    "reads fail for a while": failing_reads,
    "reads fail during a start": failing_start,
}
CASES: dict[str, Callable[[str], None]] = {
    **{f"{name} ({place.name})": partial(run, place) for name, run in CASES_FOR_EACH_PLACE.items() for place in PLACES},
    "a refusal stays a refusal": other_refusals,
    "a kill leaves no directory of a deleted queue": deleted_queues,
}


@cases(CASES)
def test(case, folder):
    case(folder)
