"""What the ledger's clients were promised, and what they have seen since."""
import collections
import dataclasses
import random
import threading
import time
from typing import Optional

from harness.id_book import IdBook
from harness.order_book import OrderBook
from harness.rescue_book import RescueBook
from harness.wire import Delivery

# Each message ends in one or two of these places, where an audit collects it.
KEPT, ARCHIVE, MOVED, DEAD, REDRIVEN = "kept", "archive", "moved", "dead", "redriven"
NEVER_AGAIN = 1 << 30


def body_of(number: int, size: int) -> bytes:
    return b"%d %d " % (number, size) + random.Random(number).randbytes(size)


@dataclasses.dataclass
class Entry:
    publisher: int
    promised: bool = False    # A confirm or a commit-ok has come.
    copies_max: int = 1       # Each commit of a move may have added one, even if its answer never came.
    found: bool = False       # An audit has seen it, or a worker has acknowledged it.
    taken: int = 0            # by commits of audits


@dataclasses.dataclass
class Retry:
    count_min: int = 0        # of later deliveries
    error_min: int = 0        # the serial number of the last error text that was confirmed


class Book:
    """Any thread may call its methods."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.faults: list[str] = []
        self.counts: collections.Counter[str] = collections.Counter()
        self.serial = 0
        self.entries: dict[str, dict[int, Entry]] = collections.defaultdict(dict)   # by place and number
        self.retries: dict[int, Retry] = collections.defaultdict(Retry)
        self.moved: set[int] = set()
        self.redrive_floor: set[int] = set()   # messages that an accepted redrive has to move
        # Whether a definition must exist. It is None while the last request about it has no answer.
        self.definitions: dict[tuple[str, str], Optional[bool]] = {}
        self.depths: dict[str, int] = {}       # of purged queues
        self.order = OrderBook()
        self.ids = IdBook()
        self.rescue = RescueBook()

    def fault(self, text: str) -> None:
        with self.lock:
            self.faults.append(text)

    def count(self, what: str, times: int = 1) -> None:
        with self.lock:
            self.counts[what] += times

    def next_serial(self) -> int:
        with self.lock:
            self.serial += 1
            return self.serial

    def new_message(self, places: tuple[str, ...], publisher: int) -> tuple[int, list[Entry]]:
        with self.lock:
            number = self.next_serial()
            for place in places:
                self.entries[place][number] = Entry(publisher, copies_max=0 if place == MOVED else 1)
            return number, [self.entries[place][number] for place in places]

    def promise(self, entries: list[Entry]) -> None:
        with self.lock:
            self.counts["confirmed"] += 1
            for entry in entries:
                entry.promised = True

    def number_of(self, delivery: Delivery) -> int:
        number, size = map(int, delivery.body.split(b" ", 2)[:2])
        if delivery.body != body_of(number, size):
            self.fault(f"the body of message {number} has changed")
        return number

    def promised(self, place: str) -> set[int]:
        with self.lock:
            return {number for number, entry in self.entries[place].items() if entry.promised and not entry.found}

    def check_time(self, number: int, due: float) -> None:
        if (early := due - time.monotonic()) > 0:
            self.fault(f"message {number} came {early * 1000:.1f} ms before it was due")

    def doubts_about_retry(self, number: int, delivery: Delivery, is_dead: bool = False) -> list[str]:
        """Returns what is wrong with a delivery, unless it came from a leader that had been replaced."""
        count = delivery.headers.get("x-delivery-count", 0)
        serial, _, due = delivery.headers.get("x-last-error", "0 0").partition(" ")
        doubts = []
        with self.lock:
            retry = self.retries[number]
            if int(serial) < retry.error_min:
                doubts.append(f"message {number} has error text {serial}, but text {retry.error_min} was confirmed")
            if is_dead:
                return doubts
            self.check_time(number, float(due))
            if retry.count_min == NEVER_AGAIN:
                doubts.append(f"message {number} is back after its dead-lettering was confirmed")
            elif count < retry.count_min:
                doubts.append(f"the counter of message {number} went down from {retry.count_min} to {count}")
            retry.count_min = max(retry.count_min, count)
        return doubts

    def confirm_retry(self, number: int, count_min: int, error: int) -> None:
        with self.lock:
            retry = self.retries[number]
            retry.count_min, retry.error_min = max(retry.count_min, count_min), max(retry.error_min, error)
            self.counts["retries"] += 1

    def begin_move(self, numbers: list[int]) -> None:
        with self.lock:
            for number in numbers:
                self.entries[MOVED][number].copies_max += 1

    def commit_move(self, numbers: list[int]) -> None:
        with self.lock:
            for number in numbers:
                if number in self.moved:
                    self.fault(f"message {number} is doubled: two transactions have consumed it")
                self.moved.add(number)
                self.entries[MOVED][number].promised = True
            self.counts["moved in transactions"] += len(numbers)

    def check_all_found(self, place: str, among: Optional[set[int]] = None) -> None:
        lost = self.promised(place) if among is None else self.promised(place) & among
        if lost:
            self.fault(f"{len(lost)} confirmed messages for {place} are lost, such as {sorted(lost)[:5]}")
