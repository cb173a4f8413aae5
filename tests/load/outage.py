"""Plays a day on which every delivery fails, with a fast clock, in 128 MiB and 1 GB of disk.

    tools/test tests/load/outage.py
    TARRY_TEST_FULL_SIZE=1 tools/test -n 0 -s --timeout 0 tests/load/outage.py

In each round the clock jumps, and every message of `work` fails with an error text of its own. A tenth of them die in
the course of the day, and are held because `dead` is full. The retries of `full` find their queue full all day. Stops
and kills interrupt some rounds. Disk, memory and start time must level off, and in the end each message must arrive
once. TARRY_TEST_MESSAGES, TARRY_TEST_ROUNDS (at least 8) and TARRY_TEST_ERROR_BYTES change the size. The disk needs
about 200,000 failures to level off, and those must fit into the first quarter of the day.
"""
import itertools
import signal
import statistics
import struct
import time
from array import array
from typing import Any, Callable, Iterator

import pytest

from harness import DEADLINE_S, Broker, Fail, check, parameter, until
from harness.client import connect, publish_args
from harness.shims import preload
from harness.small_machine import SmallDisk, SmallMachine
from harness.wire import Confirm, Unconfirmed, table

pytestmark = pytest.mark.load

FULL_SIZE = parameter("full_size", 0)
MESSAGES = parameter("messages", 1_000_000 if FULL_SIZE else 20_000)
ROUNDS = parameter("rounds", 60 if FULL_SIZE else 48)
ERROR_BYTES = parameter("error_bytes", 100 if FULL_SIZE else 300)
ROUND_S = 24 * 3600 // ROUNDS
BLOCKED, DEAD_MAX = MESSAGES // 20, 10
RETRIES: dict[str, Any] = {"x-delayed-retry-min": ROUND_S * 900, "x-delayed-retry-multiplier": 1,
                           "x-delivery-limit": 10 * ROUNDS}
COUNT_FIELD = b"x-delivery-countl"
FRAME, DELIVER = struct.Struct(">BHI"), struct.Struct(">BHII2xQ")   # The consumer's tag has one letter.
CONFIRM = struct.Struct(">11xQ?x")   # The whole frame is as long as DELIVER.


def error_text(number: int, round_: int) -> bytes:
    return (b"message %08d failed in round %04d " % (number, round_)).ljust(ERROR_BYTES, b".")


def last_round(number: int) -> int:
    """Returns the round in which a message of `work` dies, or one that never comes."""
    return number // 10 % ROUNDS + 1 if number % 10 == 0 else ROUNDS + 2


def frame(kind: int, payload: bytes) -> bytes:
    return FRAME.pack(kind, 1, len(payload)) + payload + b"\xce"


def failure_format(permanent: bool) -> bytes:
    """Returns a publish to amq.retry that takes a delivery tag and an error text."""
    tag, text = "T" * 10, "E" * len(error_text(0, 0))
    headers = table({"x-retry-error": text, **({"x-retry-permanent": True} if permanent else {})})
    frames = (frame(1, struct.pack(">HH", 60, 40) + publish_args("amq.retry", tag))
              + frame(2, struct.pack(">HHQH", 60, 0, 0, 1 << 13) + headers))
    return frames.replace(b"%", b"%%").replace(tag.encode(), b"%010d").replace(text.encode(), b"%b")


FAIL, DIE = failure_format(False), failure_format(True)


class Worker:
    """A consumer that decodes only what the ledger needs, because Wire is too slow for millions of deliveries."""

    def __init__(self, broker: Broker, queue: str, answer: Callable[[int, int, bytes], bytes]) -> None:
        """`answer` gets a delivery's tag, number and content header, and returns the frames that settle it."""
        self.broker, self.queue, self.answer, self.wire = broker, queue, answer, connect(broker)
        self.wire.qos(1, 2000)
        self.wire.confirm(1)
        self.unconfirmed = Unconfirmed()   # the failures that are not durable yet
        self.wire.method(1, 60, 20, b"\0\0%c%b\x01c\x08" % (len(queue), queue.encode()) + table(None))
        self.unread = b""

    def run_until(self, done: Callable[[], object]) -> None:
        while not done():
            until(lambda: self.step() or done(), self.describe_stall, pause_s=0)

    def describe_stall(self) -> str:
        return (f"the deliveries of {self.queue} have stopped with {len(self.wire.out)} bytes unsent and "
                f"{len(self.unconfirmed)} failures unconfirmed: {self.broker.api('queues/%2F/' + self.queue)}")

    def step(self) -> bool:
        if not self.wire.readable.poll(20 if self.wire.offer() else 1):
            return False
        more = self.wire.s.recv(1 << 18)
        check(more, "the broker has closed the connection")
        data, at, answers = self.unread + more, 0, []
        try:
            while True:
                _, _, size, method, tag = DELIVER.unpack_from(data, at)
                if method == 60 << 16 | 80:
                    tag, multiple = CONFIRM.unpack_from(data, at)
                    self.unconfirmed.settle(Confirm(tag, multiple, True))
                    at += CONFIRM.size
                    continue
                if method != 60 << 16 | 60:
                    raise Fail(f"not a delivery: {data[at:at + 200]!r}")
                header = at + size + 8
                body = header + FRAME.unpack_from(data, header)[2] + 8
                end = body + FRAME.unpack_from(data, body)[2] + 8
                if end > len(data):
                    break
                answers.append(self.answer(tag, int(data[body + 7:body + 15]), data[header:body]))
                at = end
        except struct.error:   # The rest has yet to come.
            pass
        self.unread = data[at:]
        self.unconfirmed.sent += sum(b"amq.retry" in answer for answer in answers)
        self.wire.out += b"".join(answers)
        self.wire.offer()
        return True


def publish(broker: Broker, queue: str, numbers: range) -> None:
    wire, unconfirmed = connect(broker), Unconfirmed()
    wire.confirm(1)
    for first in range(0, len(numbers), 5000):
        for number in numbers[first:first + 5000]:
            wire.publish(1, "", queue, (b"%08d" % number).ljust(100, b"x"))
            unconfirmed.sent += 1
        wire.flush()
        while unconfirmed:
            for event in until(lambda: wire.poll(1), "a confirm is missing", pause_s=0):
                check(isinstance(event, Confirm) and event.ok, event)
                unconfirmed.settle(event)
    wire.close()


class Outage:
    def __init__(self, broker: Broker) -> None:
        self.broker, self.round, self.failures, self.slept_s = broker, 0, 0, 0
        self.alive, self.failed = MESSAGES, 0   # of `work`; `failed` counts those of this round
        self.interrupted = False                # in this round
        self.failed_in, self.counters = array("H", bytes(2 * MESSAGES)), array("H", bytes(2 * MESSAGES))
        self.samples: dict[str, list[tuple[int, float]]] = {"disk MiB": [], "memory MiB": [], "start CPU s": []}

    def begin(self) -> None:
        wire = connect(self.broker.start())
        wire.declare(1, "dead", {"x-max-length": DEAD_MAX, "x-overflow": "reject-publish"})
        wire.declare(1, "full", {**RETRIES, "x-max-length": BLOCKED, "x-overflow": "reject-publish"})
        wire.declare(1, "work", {**RETRIES, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead",
                                 "x-dead-letter-strategy": "at-least-once"})
        wire.close()
        publish(self.broker, "full", range(BLOCKED))
        worker = Worker(self.broker, "full", lambda tag, number, _: FAIL % (tag, error_text(number, 0)))
        worker.run_until(lambda: self.figures("full")["messages_delayed"] == BLOCKED)
        worker.wire.close()
        until(lambda: self.figures("full")["consumers"] == 0, "the consumer stays")
        publish(self.broker, "full", range(BLOCKED, 2 * BLOCKED))
        publish(self.broker, "work", range(MESSAGES))
        self.worker = Worker(self.broker, "work", self.fail)

    def figures(self, queue: str) -> dict[str, int]:
        return dict(self.broker.api("queues/%2F/" + queue))

    def sample(self, name: str, value: float) -> None:
        self.samples[name].append((self.round, value))

    def jump(self) -> None:
        """Wait for a delivery before you connect again, or the handshake may time out."""
        self.slept_s += ROUND_S
        self.broker.environment["SUSPEND_SHIM_SLEPT"] = str(self.slept_s)
        self.broker.signal(signal.SIGUSR1)

    def fail(self, tag: int, number: int, header: bytes) -> bytes:
        """Checks a delivery against the ledger. Only an interruption may undo a failure of this round."""
        round_, before, last = self.round, self.failed_in[number], last_round(number)
        again = before == round_
        at = header.find(COUNT_FIELD) + len(COUNT_FIELD)
        counter = int.from_bytes(header[at:at + 8], "big") if at >= len(COUNT_FIELD) else 0
        if (round_ > last or again and not self.interrupted
                or round_ > 1 and counter < self.counters[number] + (not again)
                or round_ > 1 and error_text(number, round_ - 1) not in header):
            raise Fail(f"round {round_}: message {number} last failed in round {before} with the counter "
                       f"{self.counters[number]}, and comes with {header!r}")
        self.failed_in[number], self.counters[number] = round_, counter
        self.failed += not again
        self.failures += 1
        return (DIE if round_ == last else FAIL) % (tag, error_text(number, round_))

    def restart(self, kill: bool) -> None:
        self.sample("memory MiB", self.broker.peak_mib())
        check(self.broker.kill() == "" if kill else self.broker.stop() == 0, self.broker.log_end())
        self.worker.wire.close()
        began = time.monotonic()
        self.broker.start(10 * DEADLINE_S)
        self.sample("start CPU s", self.broker.cpu_seconds())
        print(f"a start after a {'kill' if kill else 'stop'} took {time.monotonic() - began:.2f} s")
        self.interrupted = True
        self.worker = Worker(self.broker, "work", self.fail)

    def play_round(self, kills: Iterator[bool]) -> None:
        self.round, self.failed, self.interrupted = self.round + 1, 0, False
        if self.round > 1:
            self.jump()
        self.worker.run_until(lambda: self.failed >= self.alive // 2)
        self.sample("disk MiB", self.broker.disk_mib())
        if self.round % 4 == 0:
            self.restart(next(kills))
        self.worker.run_until(lambda: self.failed == self.alive)
        self.alive -= len(range(10 * (self.round - 1), MESSAGES, 10 * ROUNDS))
        expected = {"messages_delayed": self.alive, "messages_ready": 0, "messages_unacknowledged": 0,
                    "messages_dead_lettering": max(MESSAGES - self.alive - DEAD_MAX, 0)}
        self.worker.run_until(lambda: expected.items() <= self.figures("work").items())
        self.worker.run_until(lambda: not self.worker.unconfirmed)   # Or the next round's kill could undo failures.
        self.sample("disk MiB", self.broker.disk_mib())
        print(f"round {self.round}: {self.failures} failures, {self.broker.disk_mib():.0f} MiB on disk, "
              f"{self.broker.rss_mib():.0f} MiB resident, {time.process_time():.0f} s of the client's CPU", flush=True)

    def drain(self, queue: str, expected: bytearray, waiting: int, failed_in: Callable[[int], int | None]) -> None:
        """Acknowledges the messages whose numbers are marked, each of which must come once with its last error."""
        left = sum(expected)

        def acknowledge(tag: int, number: int, header: bytes) -> bytes:
            nonlocal left
            check(expected[number], f"message {number} of {queue} is doubled")
            round_ = failed_in(number)
            check(round_ is None or error_text(number, round_) in header, (queue, number, header))
            expected[number], left = 0, left - 1
            return frame(1, struct.pack(">HHQB", 60, 80, tag, 0))

        def empty() -> bool:
            figures = self.figures(queue)
            return figures["messages"] == 0

        worker = Worker(self.broker, queue, acknowledge)
        worker.run_until(lambda: left <= waiting)
        if waiting:
            self.jump()
        worker.run_until(lambda: left == 0)
        worker.run_until(empty)
        worker.wire.close()

    def recover(self) -> None:
        self.worker.wire.close()
        until(lambda: self.figures("work")["consumers"] == 0, "the consumer stays")
        self.drain("dead", bytearray(n % 10 == 0 for n in range(MESSAGES)), 0, last_round)
        self.drain("work", bytearray(n % 10 != 0 for n in range(MESSAGES)), self.alive, lambda _: ROUNDS)
        self.drain("full", bytearray([1]) * 2 * BLOCKED, BLOCKED, lambda number: 0 if number < BLOCKED else None)

    def check_level(self, name: str, slack: float, by_peaks: bool = False) -> None:
        """What grows with the failures is twice as large in the second half of the day as in its second quarter.

        The disk and the start need medians, because their peaks depend on how far the background work lags behind
        (crash-safety.md, "Work that outlasts its answer").
        """
        first, second = (statistics.median(value for round_, value in self.samples[name] if end // 2 < round_ <= end)
                         for end in (ROUNDS // 2, ROUNDS))
        peak = max(value for _, value in self.samples[name])
        print(f"{name}: {first:.2f} in the day's second quarter, {second:.2f} in its second half, at most {peak:.2f}")
        check(second <= 1.3 * first + slack, f"{name} has grown from {first:.2f} to {second:.2f}")
        if by_peaks:
            early = max(value for round_, value in self.samples[name] if round_ <= ROUNDS // 2)
            check(peak <= 1.3 * early + slack, f"the peak of {name} has grown from {early:.2f} to {peak:.2f}")


def test_a_day_of_failures_costs_no_more_than_the_messages_that_wait(broker):
    with SmallMachine(broker, 128), SmallDisk(broker, 950):
        shims = [preload(broker, "crash/suspend_shim.c")["LD_PRELOAD"], broker.environment.get("LD_PRELOAD", "")]
        broker.environment.update(LD_PRELOAD=" ".join(shims), SUSPEND_SHIM_SECONDS=str(ROUND_S))
        outage, kills = Outage(broker), itertools.cycle((True, False))
        outage.begin()
        for _ in range(ROUNDS):
            outage.play_round(kills)
        outage.recover()
        outage.check_level("memory MiB", 8, by_peaks=True)
        outage.check_level("disk MiB", 16)
        outage.check_level("start CPU s", 0.3)
