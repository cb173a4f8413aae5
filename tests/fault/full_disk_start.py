"""Checks that the broker starts on a full disk, that clients can make room, and that it does not fill a disk itself.

    tools/test tests/fault/full_disk_start.py [-k NAME]

The disk is a small ext4 image. Where it cannot be mounted, disk_shim.c fails the writes, and the cases that need a
disk with a size are skipped. Cases that name a place have their backlog there.
TARRY_TEST_FULL_SIZE=1 lets the fast publishers fill 300 MiB instead of 100 MiB.
"""
import errno
import json
import os
import subprocess
from functools import partial
from pathlib import Path
from typing import Any, Callable

import pytest

from harness import PERF, ROOT, Broker, Process, cases, check, parameter, skip, until
from harness.client import connect, receive
from harness.shims import faulty_disk, set_fault
from harness.small_machine import MIB, SmallDisk
from harness.stored_files import JOURNAL, PLACES, SEGMENTS, Place
from harness.wire import Confirm, Unconfirmed, Wire, short, table

pytestmark = pytest.mark.faults

COUNT = 1000   # messages of 10 kB
ROOM_TO_MOVE_MIB = 24   # The journal has no holes. It writes that backlog to segment files if twice as much is free.
DURABLE, EXCLUSIVE, NO_WAIT = 2, 4, 16
RETRIES = {"x-delayed-retry-min": 3_600_000, "x-delivery-limit": 5}


def small_disk(broker: Broker, place: Place = SEGMENTS, margin_mib: int = 4) -> SmallDisk:
    """A backlog stays in the journal only while the disk is far from full."""
    broker.flags += ["--disk-free-min-bytes", str(margin_mib * MIB), "--workers", "2"]
    return SmallDisk(broker, 300 if place is JOURNAL else 48)


def need_size(disk: SmallDisk) -> None:
    if not disk.real:
        skip("no file system can be mounted")


def bind(wire: Wire, queue: str) -> None:
    wire.call(1, 50, 20, b"\0\0" + short(queue) + short("x") + short(queue) + b"\0" + table(None), (50, 21))


def declare_all(wire: Wire) -> Wire:
    for name, kind, arguments in (("x", "direct", None), ("later", "x-delayed-message", {"x-delayed-type": "direct"})):
        wire.call(1, 40, 10, b"\0\0" + short(name) + short(kind) + bytes([DURABLE]) + table(arguments), (40, 11))
    for queue in ("q", "kept"):
        wire.declare(1, queue, RETRIES)
        bind(wire, queue)
    return wire


def publish(broker: Broker, queue: str, count: int, place: Place = JOURNAL) -> None:
    """Commits batches whose size sends them to `place`."""
    wire, batch = connect(broker), 5 if place is JOURNAL else 100
    wire.call(1, 90, 10, b"", (90, 11))
    for first in range(0, count, batch):
        for number in range(first, min(first + batch, count)):
            wire.publish(1, "", queue, b"%10000d" % number)
        wire.call(1, 90, 20, b"", (90, 21))
    wire.close()


def store_backlog(broker: Broker, place: Place) -> None:
    declare_all(connect(broker.start())).close()
    publish(broker, "q", COUNT, place)
    publish(broker, "kept", 3)
    check(bool(SEGMENTS.files(broker)) == (place is SEGMENTS), "the backlog is not in " + place.name)


def made_room(broker: Broker, place: Place) -> bool:
    """The backlog had 10 MB. A journal that held it keeps its newest file and its reserve."""
    return bool(broker.disk_mib() < (5 if place is JOURNAL else 1))


def alarm(broker: Broker) -> Any:
    return broker.api("overview").get("disk_alarm_reason")


def start_without_room(broker: Broker, disk: SmallDisk) -> None:
    # The start removes the old due index, which would give it a little room.
    subprocess.run(["rm", "-rf", broker.data + "/definitions-and-index/due"], check=True)
    disk.fill()
    check(alarm(broker.start()), "the alarm is off")


def consume(wire: Wire, queue: str = "q", count: int = COUNT, keep_every: int = 0) -> None:
    """Checks the queue's messages and acknowledges them, except for every n-th one."""
    wire.consume(1, queue, tag=queue)
    got = receive(wire, count)
    check([int(one.body) for one in got] == list(range(count)), "messages are lost, doubled or out of order")
    for number, one in enumerate(got):
        if not keep_every or number % keep_every:
            wire.ack(1, one.tag)


def expect_recovery(broker: Broker, disk: SmallDisk, place: Place) -> None:
    """On a real disk the clients' work must end the alarm."""
    if not disk.real:
        until(lambda: made_room(broker, place), "no room was made")
        disk.make_room()
    until(lambda: not alarm(broker), "the alarm does not end")


def expect_intact(broker: Broker, left: int = 0) -> None:
    wire = declare_all(connect(broker))
    for queue in ("new", "new on the other shard"):
        wire.declare(1, queue)
        publish(broker, queue, 1)
    check(not broker.kill(), "the broker has died")
    wire = connect(broker.start())
    check([wire.depth(1, queue) for queue in ("q", "kept", "new")] == [left, 3, 1], "messages are lost or back")
    consume(wire, "kept", 3)
    for words in ("damaged", "lost", "is missing"):
        check(words not in broker.log(), f"the log says '{words}'")


def consumers_make_room(place: Place, broker: Broker) -> None:
    with small_disk(broker, place) as disk:
        store_backlog(broker, place)
        for clean in (False, False, True):
            check(not (broker.stop() if clean else broker.kill()), "the broker did not end as expected")
            start_without_room(broker, disk)
        publisher = Wire(broker.amqp, capabilities=["connection.blocked"])
        publisher.confirm(publisher.open())
        publisher.publish(1, "", "nowhere", b"", flush=True)
        check(b"low on disk" in publisher.expect(0, 10, 60), "connection.blocked has no reason")
        status, body = broker.request("POST", "/api/exchanges/%2F/x/publish", {
            "routing_key": "q", "properties": {}, "payload": "", "payload_encoding": "string"})
        check(status == 500 and "disk alarm" in body["reason"], body)
        consume(declare_all(connect(broker)))
        expect_recovery(broker, disk, place)
        publisher.expect(0, 10, 61)
        expect_intact(broker)


def room_is_taken_at_once(place: Place, broker: Broker) -> None:
    """No write ever succeeds, and the log file is on the same disk."""
    store_backlog(broker, place)
    broker.stop()
    broker.environment = faulty_disk(broker, "F")
    broker.flags += ["--log-file", broker.data + "/broker.log"]
    waiting = connect(broker.start())
    waiting.method(1, 50, 10, b"\0\0" + short("waits") + bytes([DURABLE]) + table(None))
    wire = declare_all(connect(broker))
    wire.call(1, 50, 10, b"\0\0" + short("mine") + bytes([EXCLUSIVE]) + table(None), (50, 11))
    bind(wire, "mine")
    consume(wire)
    wire.call(1, 20, 40, b"\0\xc8\0\0\0\0\0", (20, 41))
    until(lambda: made_room(broker, place), "no room was made")
    check("No space left" in broker.log(), "stderr does not get the lines that the log file refuses")
    logs = list(Path(broker.data, "definitions-and-index").glob("*.log"))
    check(len(logs) <= 2, "failed attempts to open the definitions leave files behind")
    check(not waiting.poll(0.05), "a queue that is not stored was confirmed")
    set_fault(broker, "0")
    waiting.expect(1, 50, 11)
    until(lambda: not alarm(broker), "the alarm does not end")
    expect_intact(broker)


def operator_makes_room(action: str, place: Place, broker: Broker) -> None:
    with small_disk(broker, place) as disk:
        store_backlog(broker, place)
        broker.kill()
        start_without_room(broker, disk)
        wire, method = connect(broker), {"purge": 30, "delete": 40}[action]
        wire.method(1, 50, method, b"\0\0" + short("q") + b"\0")
        expect_recovery(broker, disk, place)
        wire.expect(1, 50, method + 1)
        expect_intact(broker)


def released_data(broker: Broker) -> None:
    """The directory has waiting retries, and load_definitions adds to it."""
    definitions = Path(broker.dir, "definitions.json")
    definitions.write_text(json.dumps({
        "users": [{"name": "loaded", "password": "secret", "tags": []}],
        "permissions": [{"user": "loaded", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}],
        "queues": [{"vhost": "/", "name": "loaded", "durable": True}]}))
    broker.flags += ["--load-definitions", str(definitions), "--announce-as-rabbitmq"]
    with small_disk(broker) as disk:
        os.makedirs(broker.data, exist_ok=True)
        subprocess.run(["tar", "-xf", ROOT + "/tests/released/b09eec7/data-killed.tar.xz", "--strip-components=1",
                        "-C", broker.data + "/"], check=True)
        start_without_room(broker, disk)
        Wire(broker.amqp, user="loaded", password="secret").close()
        output = broker.process.stdout
        os.set_blocking(output.fileno(), False)
        check(not output.read(), "the start counts as complete before the import has finished")
        disk.make_room()
        until(lambda: output.read() == b"Server startup complete\n", "the start does not become complete")
        until(lambda: "imported" in broker.log() and not alarm(broker), "the import does not finish")
        publish(broker, "loaded", 1)
        check(broker.stop() == 0 and "damaged" not in broker.log(), "the stop was not clean")


def no_inodes(place: Place, broker: Broker) -> None:
    with small_disk(broker, place) as disk:
        need_size(disk)
        store_backlog(broker, place)
        broker.kill()
        subprocess.run(["rm", "-r", broker.data + "/definitions-and-index/due"], check=True)
        other = Path(broker.dir, "disk", "other")
        other.mkdir()
        try:
            for number in range(os.statvfs(other).f_favail + 1):
                (other / str(number)).touch()
        except OSError as error:
            check(error.errno == errno.ENOSPC, error)
        broker.flags += ["--log-file", str(other / "log")]
        check("No space left" in alarm(broker.start()), "the alarm has no reason")
        wire = declare_all(connect(broker))
        if place is JOURNAL:   # Its reserve stores the acknowledgements, so it has no reason to shrink.
            wire.call(1, 90, 10, b"", (90, 11))
            consume(wire)
            wire.call(1, 90, 20, b"", (90, 21))
        else:
            consume(wire)
            until(lambda: made_room(broker, place), "no room was made")
        for number in range(100):
            (other / str(number)).unlink()
        expect_recovery(broker, disk, place)
        expect_intact(broker)
        check("disk alarm is over" in (other / "log").read_text(), "the log file was not created later")


def no_segment_becomes_empty(place: Place, broker: Broker) -> None:
    with small_disk(broker, place, ROOM_TO_MOVE_MIB + 2 if place is JOURNAL else 4) as disk:
        need_size(disk)
        store_backlog(broker, place)
        broker.kill()
        start_without_room(broker, disk)
        wire = connect(broker)
        consume(wire, keep_every=5)
        if place is JOURNAL:
            disk.make_room(ROOM_TO_MOVE_MIB * MIB)
        expect_recovery(broker, disk, place)
        expect_intact(broker, COUNT // 5)


def idle_message_in_oldest_file(broker: Broker) -> None:
    """The journal's oldest file can go only after the idle queue's messages were copied, and no byte is free."""
    with small_disk(broker, JOURNAL) as disk:
        need_size(disk)
        declare_all(connect(broker.start())).close()
        publish(broker, "kept", 3)
        publish(broker, "q", COUNT)
        until(Path(broker.data, "journal", "reserve").exists, "the journal has no reserve")
        check(broker.stop() == 0 and not SEGMENTS.files(broker), "the backlog is not in the journal")
        start_without_room(broker, disk)
        consume(connect(broker))
        expect_recovery(broker, disk, JOURNAL)
        expect_intact(broker)


def open_segments_are_pinned(durable: bool, place: Place, broker: Broker) -> None:
    broker.flags += ["--tail-memory-bytes", str(4 * MIB)]
    free_mib = ROOM_TO_MOVE_MIB if place is JOURNAL else 3
    with small_disk(broker, place, free_mib + 1) as disk:
        need_size(disk)
        wire = connect(broker.start())
        wire.declare(1, "q", durable=durable)
        publish(broker, "q", COUNT, place)
        consume(wire, keep_every=50)

        def compacted() -> bool:
            disk.fill(free_mib * MIB)   # keeps the alarm on
            return made_room(broker, place)

        until(compacted, "a few messages keep their segments", pause_s=0.02)
        disk.make_room()
        expect_recovery(broker, disk, place)
        wire.nack(1, 0, multiple=True)
        check([int(one.body) for one in receive(wire, COUNT // 50)] == list(range(0, COUNT, 50)), "messages are lost")


def fast_publisher(size_mib: int, durable: bool, broker: Broker) -> None:
    with SmallDisk(broker, size_mib) as disk:
        need_size(disk)
        wire = connect(broker.start())
        wire.declare(1, "q.0", durable=durable)
        command = [PERF, "--uri", broker.url, "--consumers", "0",
                   "--size", "65536", "--count", str(32 * size_mib), "--persistent", "--confirm-window", "0",
                   "--keep-queues", "--queue-prefix", "q", "throughput"]
        load = Process(broker.dir + "/perf.log")
        load.spawn(command)
        try:
            until(lambda: alarm(broker), "the alarm does not begin", pause_s=0.02)
            wire.declare(1, "q.0", durable=durable)
        finally:
            load.end()
        print(f"{disk.free_bytes() / MIB:.0f} MiB are free during the alarm")
        wire.consume(1, "q.0", no_ack=True)

        def drained() -> bool:
            while wire.poll(0.1):
                pass
            return not alarm(broker)

        until(drained, "the alarm does not end", pause_s=0)
        check("refuse" not in broker.log(), "the publisher used more than half of the margin")


def many_queues_fill_the_disk(broker: Broker) -> None:
    """Each queue holds so little that it stays in the journal, which has to shrink when they are consumed."""
    with small_disk(broker) as disk:
        need_size(disk)
        wire, queues = connect(broker.start()), list[str]()
        declare_all(wire)
        publish(broker, "kept", 3)
        wire.confirm(1)
        unconfirmed = Unconfirmed()
        while not alarm(broker):
            check(len(queues) < 5000, "the alarm does not begin")
            for _ in range(10):
                queues.append(f"many-{len(queues)}")
                wire.method(1, 50, 10, b"\0\0" + short(queues[-1]) + bytes([DURABLE | NO_WAIT]) + table(None))
                wire.publish(1, "", queues[-1], bytes(40_000), flush=True)
                unconfirmed.sent += 1

            def answered() -> bool:
                for event in wire.poll(0.1):
                    check(isinstance(event, Confirm) and event.ok, event)
                    unconfirmed.settle(event)
                return not unconfirmed or bool(alarm(broker))

            until(answered, "confirms are missing", pause_s=0)
        check(not SEGMENTS.files(broker), "the messages are not in the journal")
        consumer, confirmed = connect(broker), len(queues) - len(unconfirmed)
        consumer.consume_each(1, queues[:confirmed])
        consumer.ack(1, receive(consumer, confirmed)[-1].tag, multiple=True)
        expect_recovery(broker, disk, JOURNAL)
        until(lambda: made_room(broker, JOURNAL), "the journal does not shrink")
        expect_intact(broker)


def for_each_place(listed: dict[str, Callable[[Place, Broker], None]]) -> dict[str, Callable[[Broker], None]]:
    return {f"{name} ({place.name})": partial(case, place) for name, case in listed.items() for place in PLACES}


FILLED_MIB = 300 if parameter("full_size", 0) else 100
CASES: dict[str, Callable[[Broker], None]] = {
    **for_each_place({
        "consumers make room after repeated starts": consumers_make_room,
        "another process takes all room at once": room_is_taken_at_once,
        "a purge makes room": partial(operator_makes_room, "purge"),
        "a delete makes room": partial(operator_makes_room, "delete"),
        "no inodes": no_inodes,
        "no segment becomes empty": no_segment_becomes_empty,
        "a few messages in a durable queue": partial(open_segments_are_pinned, True),
    }),
    "released data and load_definitions": released_data,
    "a few messages in a transient queue": partial(open_segments_are_pinned, False, SEGMENTS),
    "a fast publisher to a durable queue": partial(fast_publisher, FILLED_MIB, True),
    "a fast publisher to a transient queue": partial(fast_publisher, FILLED_MIB, False),
    "an idle message in the journal's oldest file": idle_message_in_oldest_file,
    "small writes to many queues fill the disk": many_queues_fill_the_disk,
}


@cases(CASES)
def test(case, broker):
    case(broker)
