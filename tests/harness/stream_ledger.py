"""A load on streams that writes down what it is told and given, so that it can audit a broker after any fault.

One publisher sends numbered messages to the stream `s` and to `short`, which keeps only its end. The consumers are:

    tail, short   readers without a name, which note the message at each offset
    named         a reader whose place the stream remembers
    copies        a fed queue, whose messages are acknowledged in transactions
    work          a fed queue with retries, in which every tenth message fails twice and goes to the stream `archive`

Replays copy stretches of `s` into queues that only the audit reads.
"""
import collections
import contextlib
import dataclasses
import random
import select
from typing import Any, Callable

from .broker import Broker
from .checks import check, holds_within, until
from .streams import Reader, Writer, ended, number_of, numbered, numbers, offset_of, offsets, path
from .wire import Closed, Confirm, Delivery, Gone, Method, Wire

LARGE_MESSAGE_BYTES = 100_000
UNCONFIRMED_MAX = 200


def body_of(number: int) -> bytes:
    """Most messages go to the journal, some to a segment's file, and a few to files of their own."""
    return numbered([number], 150_000 if number % 499 == 1 else 70_000 if number % 199 == 1 else number % 300)[0]


@dataclasses.dataclass
class Book:
    sent: int = 0
    confirmed: set[int] = dataclasses.field(default_factory=set)
    # The number at each offset that a consumer has seen, for each stream
    seen: dict[str, dict[int, int]] = dataclasses.field(default_factory=lambda: {"s": {}, "short": {}})
    # For each connection of `named` and `copies`, the numbers that it may miss and those that it got
    runs: list[tuple[str, set[int], list[int]]] = dataclasses.field(default_factory=list)
    # The numbers that each consumer has acknowledged or given up, whether or not the broker has heard of it
    done: dict[str, set[int]] = dataclasses.field(default_factory=lambda: collections.defaultdict(set))
    committed: set[int] = dataclasses.field(default_factory=set)
    replays: list[tuple[int, int, int]] = dataclasses.field(default_factory=list)   # id, first and last offset


class StreamLedger:
    def __init__(self, chance: random.Random, book: Book | None = None) -> None:
        self.chance, self.book = chance, book or Book()
        self.wires: dict[str, Wire] = {}
        self.unconfirmed: dict[int, int] = {}   # numbers by their publish tag
        self.runs: dict[str, list[int]] = {}
        self.uncommitted: list[Delivery] = []
        self.committing: list[int] = []
        self.tag = 0

    def declare(self, broker: Broker) -> None:
        writer = Writer(broker).stream(stream_max_segment_size_bytes=100_000).stream("archive")
        writer.stream("short", max_length_bytes=300_000, stream_max_segment_size_bytes=30_000)
        writer.queue("copies", stream_source="s")
        writer.queue("work", stream_source="s", delayed_retry_min=10, delayed_retry_multiplier=1, delivery_limit=10**6,
                     dead_letter_exchange="", dead_letter_routing_key="archive")
        for stream in "s", "short":
            writer.bind(stream, "amq.fanout")
        writer.close()
        Reader(broker, name="named").leave()

    def connect(self, broker: Broker) -> None:
        """Ends the earlier connections. Their broker must be gone, so that nothing of theirs is in flight."""
        self.disconnect()
        self.wires = {"publisher": Writer(broker), "named": Reader(broker, name="named"),
                      "tail": Reader(broker, max(self.book.seen["s"], default=0), prefetch=1000),
                      "short": Reader(broker, "first", "short", prefetch=1000),
                      "copies": Reader(broker, queue="copies"), "work": Reader(broker, queue="work")}
        self.wires["copies"].call(1, 90, 10, b"", (90, 11))
        self.unconfirmed, self.uncommitted, self.committing, self.tag = {}, [], [], 0
        self.runs = {"named": [], "copies": []}
        # A crash may keep any part of a commit that it has interrupted.
        self.book.runs += [("named", set(), self.runs["named"]),
                           ("copies", self.book.done["copies"] - self.book.committed, self.runs["copies"])]

    def disconnect(self) -> None:
        """What has arrived already still counts."""
        for name, wire in self.wires.items():
            with contextlib.suppress(Gone):
                while events := wire.take_early() or wire.poll(0.001):
                    for event in events:
                        self.note(name, event)
            wire.close()
        self.wires = {}

    def note(self, name: str, event: Any) -> None:
        if isinstance(event, Closed):
            check(event.code == 320, f"{name}: {event}")
            raise Gone(event.text)
        if isinstance(event, Confirm):
            tags = [tag for tag in self.unconfirmed if tag <= event.tag] if event.multiple else [event.tag]
            answered = [self.unconfirmed.pop(tag) for tag in tags]
            self.book.confirmed.update(answered if event.ok else [])
        elif isinstance(event, Method) and (event.cls, event.mid) == (90, 21):
            self.book.committed.update(self.committing)
            self.committing = []
        elif isinstance(event, Delivery):
            number, offset = number_of(event.body), offset_of(event)
            check(event.body == body_of(number), f"{name} got a changed body for {number}")
            earlier = self.book.seen["short" if name == "short" else "s"].setdefault(offset, number)
            check(earlier == number, f"{name} got {number} at offset {offset}, where {earlier} was")
            check(name != "copies" or number not in self.book.committed, f"{number} came again after its commit")
            self.runs.get(name, []).append(number)

    def settle(self, name: str, delivery: Delivery) -> None:
        wire, number = self.wires[name], number_of(delivery.body)
        if name == "copies":
            self.uncommitted.append(delivery)
        elif name != "work" or number % 10:
            wire.ack(1, delivery.tag, flush=False)
            self.book.done[name].add(number)
        elif "x-delivery-count" not in delivery.headers:
            wire.nack(1, delivery.tag, flush=False)
        else:
            wire.nack(1, delivery.tag, requeue=False, flush=False)
            self.book.done[name].add(number)

    def step(self, publishing: bool = True) -> None:
        for _ in range(min(self.chance.randrange(40), UNCONFIRMED_MAX - len(self.unconfirmed)) if publishing else 0):
            self.tag += 1
            self.unconfirmed[self.tag] = self.book.sent
            self.wires["publisher"].publish(1, "amq.fanout", "", body_of(self.book.sent))
            self.book.sent += 1
        if self.uncommitted and not self.committing:
            self.wires["copies"].ack(1, self.uncommitted[-1].tag, multiple=True, flush=False)
            self.wires["copies"].method(1, 90, 20, flush=False)
            self.committing, self.uncommitted = numbers(self.uncommitted), []
            self.book.done["copies"].update(self.committing)
        sockets = select.poll()
        for wire in self.wires.values():
            wire.flush()
            sockets.register(wire.s, select.POLLIN)
        ready = dict(sockets.poll(5))
        for name, wire in self.wires.items():
            for event in wire.take_early() + (wire.poll(0.001) if wire.s.fileno() in ready else []):
                self.note(name, event)
                if isinstance(event, Delivery):
                    self.settle(name, event)

    def run_until(self, condition: Callable[[], object], what: str | Callable[[], str],
                  publishing: bool = True) -> None:
        def stepped() -> object:
            self.step(publishing)
            return condition()

        until(stepped, what, pause_s=0)

    def run(self, messages: int) -> None:
        """Returns with publishes and settlements in flight."""
        goal = len(self.book.confirmed) + messages
        self.run_until(lambda: len(self.book.confirmed) >= goal, "too few publishes are confirmed")

    def replay(self, broker: Broker) -> None:
        """Starts one that lasts about a third of a second, unless the previous one is still running."""
        last = max(self.book.seen["s"], default=0)
        first, target = max(0, last - 300), f"replay{len(self.book.replays)}"
        if last and all(each["state"] != "running" for each in broker.api("redrives")):
            broker.api(path(target), {"durable": True}, "PUT")
            started = broker.api(path("s", "replay"), {"from": first, "to": last, "target": target, "rate": 1000})
            self.book.replays.append((started["id"], first, last))

    def audit(self, broker: Broker, disk_has_failed: bool = False, restored: bool = False) -> str:
        """Lets all consumers finish, checks every promise, and says what it has checked."""
        book = self.book
        self.connect(broker)
        Writer(broker).add([body_of(book.sent)], "", "amq.fanout").close()
        deliveries = Reader(broker, "first").read_to(book.sent)
        book.sent += 1
        stored, at = numbers(deliveries), dict(zip(offsets(deliveries), numbers(deliveries)))
        check(stored == sorted(set(stored)) and offsets(deliveries) == sorted(at), "the stream is not in order")
        check(restored or max(at) < 10**9, "the stream has left out offsets as if it had been damaged")
        check(book.confirmed <= set(stored), f"confirmed and lost: {sorted(book.confirmed - set(stored))[:10]}")
        failing = [number for number in stored if number % 10 == 0]

        def count(queue: str) -> int:
            return int(broker.api(path(queue))["messages"])

        def missing() -> dict[str, list[int]]:
            lacking = {name: set(stored) - book.done[name] for name in ("named", "copies", "work")}
            return {name: sorted(some)[:10] for name, some in lacking.items() if some}

        def is_finished() -> bool:
            return (not missing() and stored[-1] in book.done["short"] and not self.committing
                    and count("copies") + count("work") == 0 and count("archive") >= len(failing))

        self.run_until(is_finished, lambda: f"never delivered: {missing()}; {count('archive')} of {len(failing)} "
                       "dead letters have arrived", publishing=False)
        self.disconnect()
        check(book.seen["s"] == at, f"read and then lost: {sorted(book.seen['s'].items() - at.items())[:10]}")
        index = {number: position for position, number in enumerate(stored)}
        for name, may_be_gone, run in book.runs:
            for one, then in zip(run, run[1:]):
                check(one < then and may_be_gone.issuperset(stored[index[one] + 1:index[then]]),
                      f"{name} got {then} after {one}")
        holds(broker, "archive", failing, in_order=False)
        for number, (started, first, last) in enumerate(book.replays):
            end, stretch = ended(broker, started), [at[offset] for offset in at if first <= offset <= last]
            check((end["state"], end["moved"]) == ("completed", len(stretch))
                  or disk_has_failed and "disk is full" in end["reason"], end)
            holds(broker, f"replay{number}", stretch[:end["moved"]])
        return f"{len(stored)} messages, {len(book.confirmed)} confirmed, {len(book.replays)} replays"


def holds(broker: Broker, queue: str, expected: list[int], in_order: bool = True) -> None:
    """Checks that each of these is there once and nothing else is. They stay there."""
    reader = Reader(broker, "first", queue, prefetch=65_535)
    holds_within(lambda: len(reader.gather(0.1)) >= len(expected), pause_s=0)
    found = numbers(reader.take(len(reader.waiting)))
    check((found if in_order else sorted(found)) == expected,
          f"{queue} lacks {sorted(set(expected) - set(found))[:10]} and has {len(found)} of {len(expected)} messages")
    reader.gets_nothing()
    reader.leave()
