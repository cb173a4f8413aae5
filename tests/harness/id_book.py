"""The part of both ledgers that checks job ids (job-spec 11 to 14, 16 and 19).

A publisher repeats what is unconfirmed, and some of what is confirmed, into queues that keep the first of an id for a
window. Each sending has a mark of its own, so a redelivery shows the same mark and a second copy another one. A copy
may be delivered before it is durable, and if a crash then takes it, its repeat is rightly stored. A copy therefore
counts as stored once its consumer has got a confirm from the same queue after the delivery.

TARRY_TEST_JOB_WINDOW_MS=0 leaves out the window, and the ledgers must then fail.
"""
import dataclasses
import functools
import json
import random
import threading
import time
from typing import Any, Callable, Sequence

from .checks import check, parameter
from .wire import Closed, Confirm, Delivery, Gone, Wire

ONCE, LATEST = ("once", "once-retried"), "latest"
ID_QUEUES = (*ONCE, LATEST)
BATCH, CONFIRMED_REPEATS, OPEN_REMINDERS = 12, 20, 12


class Channel:
    """Channel 1 of a connection, in confirm mode."""

    def __init__(self, wire: Wire) -> None:
        wire.confirm(1)
        self.wire, self.sent = wire, 0
        self.waiting: dict[int, Callable[[], None]] = {}

    def send(self, queue: str, headers: dict[str, Any], on_confirm: Callable[[], None], exchange: str = "") -> None:
        self.sent += 1
        self.waiting[self.sent] = on_confirm
        self.wire.publish(1, exchange, queue, bytes(0 if exchange else self.sent * 37 % 300), headers)

    def poll(self) -> list[Delivery]:
        self.wire.flush()
        events = self.wire.take_early() or self.wire.poll(0.05)
        for event in events:
            check(not isinstance(event, Closed), event)
            if isinstance(event, Confirm):
                if not event.ok:
                    raise Gone(str(event))
                for tag in [tag for tag in self.waiting if tag <= event.tag] if event.multiple else [event.tag]:
                    self.waiting.pop(tag)()
        return [event for event in events if isinstance(event, Delivery)]

    def wait_for_confirms(self) -> None:
        while self.waiting:
            self.poll()


@dataclasses.dataclass
class Job:
    """An id that must be stored once. The marks of its sendings count from 1."""
    number: int
    sendings: int = 0
    confirmed: int = 0     # the first mark that was confirmed
    acked_after: int = 0   # the number of sendings before its first acknowledgement
    delivered: set[int] = dataclasses.field(default_factory=set)
    stored: set[int] = dataclasses.field(default_factory=set)
    promised: set[int] = dataclasses.field(default_factory=set)   # all marks that were confirmed


@dataclasses.dataclass
class Reminder:
    """An id that is replaced and cancelled. Nobody consumes it before the end."""
    number: int
    changes: int = 0
    is_owed: bool = False
    allowed: set[int] = dataclasses.field(default_factory=set)
    delivered: set[int] = dataclasses.field(default_factory=set)


class IdBook:
    """One thread publishes and one consumes. Each ends with Gone or when `stop` is set."""

    def __init__(self) -> None:
        self.jobs: list[Job] = []
        self.unconfirmed: set[int] = set()
        self.reminders: list[Reminder] = []
        self.open: list[Reminder] = []   # These may change again.
        self.replaced = self.cancelled = 0
        self.early_ends = self.excused = 0   # This many of the first jobs may have lost their window.

    @staticmethod
    def declare(wire: Wire) -> None:
        once: dict[str, Any] = {"x-job-id-by": "header:id", "x-job-keep": "first"}
        if window_ms := parameter("job_window_ms", 86_400_000):
            once["x-job-window"] = window_ms
        wire.declare(1, ONCE[0], once)
        wire.declare(1, ONCE[1], {**once, "x-queue-type": "quorum", "x-delayed-retry-min": 50,
                                  "x-delayed-retry-multiplier": 1, "x-delivery-limit": 1000})
        wire.declare(1, LATEST, {"x-job-id-by": "header:id", "x-job-due-by": "header:due"})

    def repeat(self, wire: Wire) -> Channel:
        """Sends all unconfirmed jobs again, and also the newest and some older ones."""
        channel, numbers = Channel(wire), range(len(self.jobs))
        older = random.sample(numbers, min(len(numbers), CONFIRMED_REPEATS))
        for number in sorted(self.unconfirmed.union(numbers[-CONFIRMED_REPEATS:], older)):
            self._send(channel, self.jobs[number])
        channel.wait_for_confirms()
        return channel

    def publish(self, wire: Wire, stop: threading.Event, pause_s: float = 0.005) -> None:
        channel = self.repeat(wire)
        while not stop.wait(pause_s):
            for number in range(len(self.jobs), len(self.jobs) + BATCH):
                self.jobs.append(Job(number))
                self.unconfirmed.add(number)
                self._send(channel, self.jobs[number])
            for _ in range(BATCH // 2):
                self._change_a_reminder(channel)
            channel.wait_for_confirms()

    def _send(self, channel: Channel, job: Job) -> None:
        def confirmed() -> None:
            job.confirmed = job.confirmed or job.sendings
            job.promised.add(mark)
            self.unconfirmed.discard(job.number)

        mark = job.sendings = job.sendings + 1
        channel.send(ONCE[job.number % 2], {"id": f"{job.number}", "mark": job.sendings}, confirmed)

    def _change_a_reminder(self, channel: Channel) -> None:
        """A change without a confirm is the last of its id, so that the end shows what the fault has left."""
        def confirmed() -> None:
            self.replaced += was_owed and not cancels
            self.cancelled += was_owed and cancels
            reminder.is_owed, reminder.allowed = not cancels, set() if cancels else {reminder.changes}
            if random.random() < 0.7:
                self.open.append(reminder)

        while len(self.open) < OPEN_REMINDERS:
            self.reminders.append(Reminder(len(self.reminders)))
            self.open.append(self.reminders[-1])
        reminder = self.open.pop(random.randrange(len(self.open)))
        cancels, was_owed = random.random() < 0.3, reminder.is_owed
        reminder.changes += 1
        if cancels:
            reminder.is_owed = False
            channel.send(LATEST, {"x-retry-cancel": f"{reminder.number}"}, confirmed, "amq.retry")
        else:
            reminder.allowed.add(reminder.changes)
            due_ms = int(time.time() * 1000) + random.randint(-1000, 1000)
            channel.send(LATEST, {"id": f"{reminder.number}", "mark": reminder.changes, "due": due_ms}, confirmed)

    def work(self, wire: Wire, stop: threading.Event, queues: Sequence[str] = ONCE) -> None:
        """Settles most jobs only when they count as stored, so that no copy of them can escape the count.

        It settles the others at once, which may be before the broker has written them.
        """
        def settle(job: Job, delivery: Delivery) -> None:
            if job.number % 5 == 0 and not delivery.redelivered:
                wire.nack(1, delivery.tag, flush=False)
            else:
                job.acked_after = job.acked_after or job.sendings
                wire.ack(1, delivery.tag, flush=False)

        def stored(batch: list[tuple[Job, Delivery]]) -> None:
            for job, delivery in batch:
                job.stored.add(delivery.headers["mark"])
                if job.number % 3 != 0:
                    settle(job, delivery)

        channel = Channel(wire)
        wire.qos(1, 200)
        wire.consume_each(1, queues)
        while not stop.is_set():
            batches: dict[str, list[tuple[Job, Delivery]]] = {}
            for delivery in channel.poll():
                if delivery.consumer == LATEST:
                    self.reminders[int(delivery.headers["id"])].delivered.add(delivery.headers["mark"])
                if delivery.consumer == LATEST or "id" not in delivery.headers:
                    wire.ack(1, delivery.tag, flush=False)
                    continue
                job = self.jobs[int(delivery.headers["id"])]
                job.delivered.add(delivery.headers["mark"])
                batches.setdefault(delivery.consumer, []).append((job, delivery))
                if job.number % 3 == 0:
                    settle(job, delivery)
            for queue, batch in batches.items():
                channel.send(queue, {}, functools.partial(stored, batch))

    def drain(self, wire: Wire, stop: threading.Event) -> None:
        self.work(wire, stop, ID_QUEUES)

    def note_early_ends(self, log: str) -> None:
        """The disk alarm may end windows, if the broker says so (job-spec 20)."""
        if (count := log.count("job_window ends early")) > self.early_ends:
            self.early_ends, self.excused = count, len(self.jobs)

    def check_all_done(self, fault: Callable[[str], None]) -> None:
        """A last repeat() must have ended, and drain() must have emptied the queues."""
        findings: dict[str, Sequence[object]] = {
            "jobs are lost": [job for job in self.jobs if not job.acked_after],
            "jobs were stored twice": [job for job in self.jobs[self.excused:]
                                       if len(job.stored) > 1 or max(job.stored, default=0) > job.confirmed],
            "reminders are lost": [each for each in self.reminders if each.is_owed and not each.delivered],
            "withdrawn reminders are back": [each for each in self.reminders if each.delivered - each.allowed]}
        for what, found in findings.items():
            if found:
                fault(f"{len(found)} {what}, such as {found[:3]}")

    def check_duplicates(self, broker: Any, fault: Callable[[str], None]) -> None:
        """Like check_all_done(), for a broker whose trash has always had room: no confirmed sending has vanished."""
        export = broker.request("GET", "/api/messages?format=jsonl&payload_bytes=0&state=discarded&reason=duplicate")
        headers = [json.loads(line)["properties"]["headers"] for line in export.raw.splitlines()]
        kept = {(int(one["id"]), one["mark"]) for one in headers}
        owed = {(job.number, mark) for job in self.jobs for mark in job.promised - job.delivered}
        if owed - kept:
            fault(f"{len(owed - kept)} of {len(owed)} duplicates are not in the trash, such as {min(owed - kept)}")

    def summary(self) -> str:
        repeated = [job for job in self.jobs if job.confirmed > 1]
        met = [job for job in repeated if job.delivered and max(job.delivered) < job.confirmed]
        again = [job for job in self.jobs if 0 < job.confirmed < job.sendings]
        return (f"{len(self.jobs)} jobs with ids: {len(repeated)} repeated for want of a confirm, of which {len(met)} "
                f"met a stored copy; {len(again)} repeated after a confirm, of which "
                f"{sum(0 < job.acked_after < job.sendings for job in again)} were acknowledged before; "
                f"{sum(len(job.delivered) > 1 for job in self.jobs)} delivered from two sendings; "
                f"{self.replaced} reminders replaced and {self.cancelled} cancelled; {self.excused} jobs excused")
