"""Many readers of a stream fit a machine with 256 MiB, and each gets the right messages.

    tools/test tests/load/many_stream_readers.py                                                  # a stream of 300 MB
    TARRY_TEST_STREAM_MB=10000 tools/test tests/load/many_stream_readers.py -n 0 -s --timeout 0
        # 10 GB, with the figures

  scattered   1,000 readers begin at different places, by offset or by time, before and after a kill. Some do not read
              their sockets until the others are done. Another client's confirms go on meanwhile.
  waiting     10,000 readers wait at the end, and one message reaches them all.
"""
import collections
import contextlib
import random
import select
import socket
import struct
import time

import pytest

import sizing
from harness import DEADLINE_S, Broker, Fail, check, parameter, until
from harness.client import connect, receive
from harness.wire import Confirm, Delivery, Wire, short, table

pytestmark = pytest.mark.load

MEMORY_MIB = 256
PREFIX = "events"
STREAM = PREFIX + ".0"   # as tarrymqperf names it
BODY_BYTES = 1000
LATER = b"published later"
STREAM_MB = parameter("stream_mb", 300)
PARTS = max(4, STREAM_MB // 250)   # The stream is published in parts, each of which begins in a new second.
PART_MESSAGES = STREAM_MB * 1_000_000 // BODY_BYTES // PARTS
STORED = PARTS * PART_MESSAGES
CONNECTIONS, READERS_EACH = 200, 5
STALLED_EVERY = 5   # Every fifth connection has the largest prefetch count and reads nothing for a while.
PREFETCH, MESSAGES_EACH = 50, 150


def subscribe(wire: Wire, tag: str, start: object) -> None:
    """Adds a basic.consume to what the connection has to send."""
    arguments = b"\0\0" + short(STREAM) + short(tag) + b"\0" + table({"x-stream-offset": start})
    wire.method(1, 60, 20, arguments, flush=False)


def fill(broker: Broker) -> list[int]:
    """Publishes the parts, whose messages are each numbered from 0. Returns the second in which each part began."""
    seconds = []
    for _ in range(PARTS):
        seconds.append(int(time.time()) + 1)   # AMQP's timestamps have whole seconds.
        until(lambda: time.time() > seconds[-1] + 0.1, "the clock stands still")
        found = sizing.perf(broker, "backlog", "--stream", "--fill-only", "--keep-queues", "--queue-prefix", PREFIX,
                            "--size", str(BODY_BYTES), "--count", str(PART_MESSAGES), "--persistent", timeout=3600)
        check(found["confirmed"] == PART_MESSAGES, found)
    return seconds


class Readers:
    """The readers of one connection. Each needs MESSAGES_EACH messages, and checks all that it gets."""

    def __init__(self, broker: Broker, starts: list[tuple[object, int]], stalled: bool) -> None:
        """`starts` has each reader's x-stream-offset and the offset at which it must begin."""
        self.wire, self.stalled = connect(broker), stalled
        self.next = {str(number): offset for number, (_, offset) in enumerate(starts)}
        self.ends = {tag: offset + MESSAGES_EACH for tag, offset in self.next.items()}
        self.wire.qos(1, 65535 if stalled else PREFETCH)
        for tag, (start, _) in zip(self.next, starts):
            subscribe(self.wire, tag, start)

    def done(self) -> bool:
        return all(self.next[tag] >= end for tag, end in self.ends.items())

    def has_a_delivery_waiting(self) -> bool:
        readable = self.wire.readable.poll(0)
        return bool(readable) and len(self.wire.s.recv(BODY_BYTES, socket.MSG_PEEK)) == BODY_BYTES

    def read(self) -> None:
        for event in self.wire.poll(0.001):
            if not isinstance(event, Delivery):
                check(event[1:3] == (60, 21), f"a reader got {event}")
                continue
            offset = self.next[event.consumer]
            body = struct.pack(">Q", offset % PART_MESSAGES).ljust(BODY_BYTES, b"x") if offset < STORED else LATER
            if (event.headers["x-stream-offset"], event.body) != (offset, body):
                raise Fail(f"a reader at {offset} got {event}")
            check(self.stalled or offset < self.ends[event.consumer], "a reader got more than its prefetch count")
            self.next[event.consumer] += 1
            if offset + PREFETCH < self.ends[event.consumer]:
                self.wire.ack(1, event.tag, flush=False)
        self.wire.flush()


class Neighbour:
    """Publishes to the same stream, one confirmed message at a time."""

    def __init__(self, broker: Broker) -> None:
        self.wire = connect(broker)
        self.wire.confirm(1)
        self.seconds: list[float] = []

    def publish(self) -> None:
        began = time.monotonic()
        self.wire.publish(1, "", STREAM, LATER, flush=True)
        events = self.wire.poll(DEADLINE_S)
        check(len(events) == 1 and isinstance(events[0], Confirm) and events[0].ok, f"no confirm, but {events}")
        self.seconds.append(time.monotonic() - began)

    def figures(self) -> str:
        times, self.seconds = sorted(self.seconds), []
        return ", ".join(f"{name} {times[int(share * (len(times) - 1))] * 1e3:.1f} ms"
                         for name, share in (("median", 0.5), ("p99", 0.99), ("longest", 1)))


def read_everywhere(broker: Broker, seconds: list[int], chance: random.Random) -> None:
    def somewhere() -> tuple[object, int]:
        if chance.random() < 0.2:
            part = chance.randrange(PARTS)
            return b"T" + struct.pack(">Q", seconds[part]), part * PART_MESSAGES
        offset = chance.randrange(STORED - MESSAGES_EACH)
        return offset, offset

    def read_all(group: list[Readers]) -> None:
        sockets, unfinished = select.poll(), {readers.wire.s.fileno(): readers for readers in group}
        for descriptor in unfinished:
            sockets.register(descriptor, select.POLLIN)
        while unfinished:
            ready = sockets.poll(DEADLINE_S * 1000)
            check(ready, f"the readers of {len(unfinished)} connections get no more messages")
            for descriptor, _ in ready:
                neighbour.publish()
                unfinished[descriptor].read()
                if unfinished[descriptor].done():
                    sockets.unregister(descriptor)
                    del unfinished[descriptor]

    neighbour = Neighbour(broker)
    for _ in range(200):
        neighbour.publish()
    alone = neighbour.figures()
    crowd = [Readers(broker, [somewhere() for _ in range(READERS_EACH)], number % STALLED_EVERY == 0)
             for number in range(CONNECTIONS)]
    began = time.monotonic()
    for readers in crowd:
        readers.wire.flush()
    read_all([readers for readers in crowd if not readers.stalled])
    stalled = [readers for readers in crowd if readers.stalled]
    until(lambda: all(readers.has_a_delivery_waiting() for readers in stalled), "a stalled connection got nothing")
    read_all(stalled)
    print(f"{time.monotonic() - began:.1f} s, peak {broker.peak_mib():.0f} MiB; confirms beside the readers: "
          f"{neighbour.figures()}; before them: {alone}")
    check(broker.peak_mib() <= MEMORY_MIB, f"the broker used {broker.peak_mib():.0f} MiB")
    for readers in crowd:
        readers.wire.close()
    neighbour.wire.close()


def test_scattered_readers_fit_256_mib() -> None:
    chance = random.Random(parameter("seed", 1))
    with sizing.small_broker(MEMORY_MIB) as broker:
        with contextlib.closing(connect(broker)) as wire:
            wire.declare(1, STREAM, {"x-queue-type": "stream"})
        seconds = fill(broker)
        read_everywhere(broker, seconds, chance)
        check(not broker.kill(), "the broker ended by itself")
        read_everywhere(broker.start(), seconds, chance)


def test_one_message_reaches_all_waiting_readers() -> None:
    tags = [str(number) for number in range(100)]

    def publish_to_all(offset: int) -> None:
        publisher.publish()
        for wire in crowd:
            got = collections.Counter((event.consumer, event.headers["x-stream-offset"], event.body)
                                      for event in receive(wire, len(tags)))
            check(got == {(tag, offset, LATER): 1 for tag in tags}, got)

    with sizing.small_broker(MEMORY_MIB) as broker:
        publisher = Neighbour(broker)
        publisher.wire.declare(1, STREAM, {"x-queue-type": "stream"})
        publisher.publish()   # Nobody gets this one.
        crowd = [connect(broker) for _ in range(100)]
        before_mib = broker.rss_mib()
        for wire in crowd:
            wire.qos(1, 10)
            for tag in tags:
                subscribe(wire, tag, "next")
            wire.flush()
        until(lambda: publisher.wire.declare(1, STREAM, {"x-queue-type": "stream"})[1] == len(crowd) * len(tags),
              "some readers are missing")
        print(f"10,000 waiting readers take {broker.rss_mib() - before_mib:.1f} MiB")
        publish_to_all(1)
        publish_to_all(2)   # The first message came only once, and the readers wait again.
        check(broker.peak_mib() <= MEMORY_MIB, f"the broker used {broker.peak_mib():.0f} MiB")
