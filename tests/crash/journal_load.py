"""The part of kill_loop.py that keeps the journal and its cleaning busy.

One client writes small batches to many queues and consumes them, leaves a few messages in idle queues, which are copied
forward, and builds a backlog of small writes, which is written back. Its ledger also knows which acknowledgements are
durable: those that were followed by a confirmed publish to the same queue on the same channel.
"""
import collections
import hashlib
import random
import threading
from typing import Any, Callable

from harness import Broker
from harness.shims import preload
from harness.stored_files import APPLIED_KIND, COPY_FLAG, JOURNAL, journal_records
from harness.wire import Closed, Confirm, Delivery, Gone, Wire

BUSY = [f"busy-{n}" for n in range(30)]
IDLE = [f"idle-{n}" for n in range(20)]
BACKLOG = [f"backlog-{n}" for n in range(8)]
QUEUES = BUSY + IDLE + BACKLOG
UNCONFIRMED_MAX = 3     # for each queue, so that a write of the backlog stays below 64 KiB
BACKLOG_MAX = 400       # for each queue; a longer backlog gets a consumer
BACKLOG_BYTES = 19_200


def filling(queue: str, number: int) -> str:
    """It travels in a header, because --large-message-bytes would send a body to a file of its own."""
    digest = hashlib.sha256(f"{queue} {number}".encode()).hexdigest()
    return digest * (BACKLOG_BYTES // len(digest) if queue in BACKLOG else 1 + number % 8)


class QueueLedger:
    def __init__(self) -> None:
        self.published = 0
        self.owed: set[int] = set()       # confirmed, and not acknowledged
        self.acked: set[int] = set()
        self.gone: set[int] = set()       # acknowledged durably
        self.begin_run()

    def begin_run(self) -> None:
        self.unconfirmed = 0
        self.last_delivered = -1
        self.fresh_acks: list[int] = []   # sent since the last publish


class JournalLoad:
    def __init__(self, fault: Callable[[str], None], seed: int) -> None:
        self.fault, self.random = fault, random.Random(seed)
        self.queues = {queue: QueueLedger() for queue in QUEUES}
        self.confirmed = 0
        self.tag = 0
        self.sent: dict[int, tuple[str, int, list[int]]] = {}   # by tag: the queue, the number and earlier acks

    def declare(self, port: int) -> None:
        wire = Wire(port)
        wire.open()
        for queue in QUEUES:
            wire.declare(1, queue)
        wire.close()

    def begin_run(self) -> None:
        self.tag, self.sent = 0, {}
        for ledger in self.queues.values():
            ledger.begin_run()

    def start(self, port: int, stop: threading.Event) -> threading.Thread:
        thread = threading.Thread(target=self._run, args=(port, stop), daemon=True)
        thread.start()
        return thread

    def check_delivery(self, delivery: Delivery) -> int:
        """Returns the message's number."""
        queue, number = delivery.consumer, int(delivery.body)
        ledger = self.queues[queue]
        if number in ledger.gone:
            self.fault(f"{number} is back in {queue} after its acknowledgement was durable")
        if number <= ledger.last_delivered:
            self.fault(f"{queue} delivered {number} after {ledger.last_delivered}")
        if delivery.headers.get("filling") != filling(queue, number):
            self.fault(f"{number} in {queue} has other bytes than were published")
        ledger.last_delivered = number
        ledger.owed.discard(number)
        ledger.acked.add(number)
        return number

    def check_drained(self) -> None:
        for queue, ledger in self.queues.items():
            if ledger.owed:
                self.fault(f"{queue} lost {len(ledger.owed)} confirmed messages, e.g. {sorted(ledger.owed)[:5]}")

    def _run(self, port: int, stop: threading.Event) -> None:
        try:
            self._work(Wire(port), stop)
        except Gone:
            pass
        except Exception as error:
            self.fault(f"the client of the journal's queues failed: {error!r}")

    def _work(self, wire: Wire, stop: threading.Event) -> None:
        wire.open()
        wire.confirm(1)
        wire.qos(1, 10)
        for queue in self.random.sample(IDLE, 2):
            self._publish(wire, queue)
        shrinking = [queue for queue in BACKLOG if len(self.queues[queue].owed) > BACKLOG_MAX]
        wire.consume_each(1, BUSY + shrinking)
        while not stop.is_set():
            for queue in BACKLOG + self.random.sample(BUSY, 8):
                ledger = self.queues[queue]
                # One publish at a time lets a consumer catch up, and still makes its acknowledgements durable.
                while ledger.unconfirmed < (1 if queue in shrinking else UNCONFIRMED_MAX):
                    self._publish(wire, queue)
            wire.flush()
            for event in wire.take_early() + wire.poll(0.05):
                self._handle(wire, event)

    def _publish(self, wire: Wire, queue: str) -> None:
        ledger = self.queues[queue]
        number = ledger.published
        ledger.published += 1
        ledger.unconfirmed += 1
        self.tag += 1
        self.sent[self.tag] = (queue, number, ledger.fresh_acks)
        ledger.fresh_acks = []
        wire.publish(1, "", queue, b"%d" % number, {"filling": filling(queue, number)})

    def _handle(self, wire: Wire, event: Any) -> None:
        if isinstance(event, Delivery):
            self.queues[event.consumer].fresh_acks.append(self.check_delivery(event))
            wire.ack(1, event.tag, flush=False)
        elif isinstance(event, Confirm) and event.ok:
            for tag in [tag for tag in self.sent if tag == event.tag or (event.multiple and tag < event.tag)]:
                queue, number, acks = self.sent.pop(tag)
                ledger = self.queues[queue]
                ledger.unconfirmed -= 1
                ledger.gone.update(acks)
                if number not in ledger.acked:
                    ledger.owed.add(number)
                self.confirmed += 1
        elif isinstance(event, (Confirm, Closed)):
            self.fault(f"the client of the journal's queues got {event}")


class Cleaning:
    """Makes the broker clean its journal, and counts the runs that left traces of that."""

    TRACES = ("retired", "copied forward", "written back")

    def __init__(self, broker: Broker) -> None:
        self.broker, self.usual_flags, self.usual_environment = broker, broker.flags, broker.environment
        self.little_space = {**preload(broker, "crash/space_shim.c"), "SPACE_SHIM_FREE_BYTES": str(300 << 20)}
        self.runs: collections.Counter[str] = collections.Counter()
        self.oldest, self.newest = "", ""

    def prepare_start(self, run: int) -> None:
        """Some runs find the disk nearly full, so that the journal is cleaned from 2 MiB on instead of 40 MiB.

        The real free space will not do. Other programs change it, and the trash gives way when it runs out.
        """
        nearly_full = 3 <= run % 25 <= 9
        self.broker.flags = self.usual_flags + (["--disk-free-min-bytes", str(150 << 20)] if nearly_full else [])
        self.broker.environment = {**self.usual_environment, **(self.little_space if nearly_full else {})}

    def look_after_kill(self) -> None:
        files = JOURNAL.files(self.broker)
        if not files:
            return
        records = {record for file in files if file.name > self.newest for record in journal_records(file)}
        self.runs["retired"] += "" < self.oldest < files[0].name
        self.runs["copied forward"] += any(flags & COPY_FLAG for _, flags in records)
        self.runs["written back"] += any(kind == APPLIED_KIND for kind, _ in records)
        self.oldest, self.newest = files[0].name, files[-1].name

    def missing(self) -> list[str]:
        return [trace for trace in self.TRACES if not self.runs[trace]]

    def summary(self) -> str:
        return ", ".join(f"{trace} in {self.runs[trace]} runs" for trace in self.TRACES)
