"""Kills and stops the broker under load while retry rules and overrides come, change and go.

    tools/test tests/crash/rule_loop.py

The environment may set TARRY_TEST_KILLS, which is the number of restarts, and TARRY_TEST_SEED.

The queues are declared without retry arguments. Each has a worker that publishes with confirms, acknowledges, rejects
and holds deliveries, changes the queue's override, and sometimes deletes the queue and declares it anew. An operator
changes two overlapping rules meanwhile. The broker is killed with SIGKILL, and every fourth time it is stopped cleanly
instead. The script checks that
  - no confirmed message is lost, and none outlives the deletion of its queue;
  - no retry is early, even if retries are turned off or the broker restarts while the message waits;
  - no x-delivery-count goes down, and the count includes each rejection that was made while retries were on;
  - each answered change of a rule or an override is stored and in force after the restart.
If these restarts are too few to reach each of these situations, the loop goes on until it has reached them.
A failure keeps the data directory.
"""
import collections
import dataclasses
import itertools
import math
import random
import threading
import time
from http.client import HTTPException
from typing import Any, Callable

import pytest

from harness import DEADLINE_S, Broker, check, parameter, until
from harness.client import connect
from harness.wire import Closed, Confirm, Delivery, Gone, Wire, short

pytestmark = pytest.mark.faults

DEAD = "dead"
QUEUES = ("jobs.a", "jobs.b", "jobs.c", "mail.a", "mail.b")
RENEWED = ("jobs.b", "mail.b")
# Each rule has a pattern and the queues that match it. A later rule has a higher priority.
RULES = {"jobs": (r"^jobs\.", QUEUES[:3]), "letters": (r"\.[ab]$", QUEUES[:2] + QUEUES[3:])}
DELAYS_MS = (100, 400, 1200)
BACKLOG_MAX = 300
EXTRA_KILLS_MAX = 100
SITUATIONS = ("retries", "retries across a restart", "retries across turning off", "counts across a restart",
              "renewed queues")
CONSUMING, PUBLISHING = 1, 2   # channels


class Setting:
    """Records when a rule or an override may have had which `min`. The value 0 means that it does not exist.

    One thread changes a setting, and any thread may read it.
    """

    def __init__(self, path: str) -> None:
        self.path = path
        self.spans: list[list[float]] = [[0, -math.inf, math.inf]]   # value, from, until

    def begin_change(self, min_ms: int) -> None:
        self.spans.append([min_ms, time.monotonic(), math.inf])

    def end_change(self) -> None:
        for span in self.spans[-2:-1]:
            span[2] = time.monotonic()

    def values(self, start: float, end: float) -> set[float]:
        spans = itertools.takewhile(lambda span: span[2] >= start, reversed(self.spans))
        return {value for value, since, _ in spans if since <= end}

    def check_stored(self, min_ms: int) -> None:
        """A change without an answer may or may not be stored."""
        now = time.monotonic()
        check(min_ms in self.values(now, now), f"{self.path} has min {min_ms}, not one of {self.values(now, now)}")
        for span in self.spans[-2:]:
            span[2] = min(span[2], now)
        self.begin_change(min_ms)

    def change(self, broker: Broker, rnd: random.Random, min_ms: int, **more: Any) -> None:
        existed = self.spans[-1][0] != 0
        self.begin_change(min_ms)
        if min_ms:
            body = {"min": min_ms, "multiplier": 1, "limit": rnd.choice((4, None, None)), **more}
            status, answer = broker.request("PUT", self.path, {k: v for k, v in body.items() if v is not None})
        else:
            status, answer = broker.request("DELETE", self.path)
        if status not in (201, 204) and (existed or min_ms or status != 404):
            raise Gone(f"{self.path} answered {status}: {answer}")
        self.end_change()


@dataclasses.dataclass
class Message:
    count: int = 0          # the lowest counter that its next delivery may have
    stored_count: int = 0   # the same after a restart
    shown_in_run: int = -1
    rejected_at: float = 0
    delay_s: float = 0      # the shortest time that it has to wait after that rejection
    rejected_in_run: int = 0
    rejection_is_stored: bool = False


class Worker:
    """Owns one queue. It uses one connection at a time, so it sees each message's deliveries in their order."""

    def __init__(self, broker: Broker, queue: str, rules: dict[str, Setting], seed: int) -> None:
        self.broker, self.queue, self.rnd = broker, queue, random.Random(f"{seed} {queue}")
        self.override = Setting(f"/api/queues/%2F/{queue}/retry")
        self.sources = [self.override] + [rules[name] for name in reversed(RULES) if queue in RULES[name][1]]
        self.messages: dict[int, Message] = collections.defaultdict(Message)
        self.owed: set[int] = set()    # confirmed, and not acknowledged
        self.acked: set[int] = set()
        self.published = self.first_of_queue = self.run = 0
        self.renewing = True
        self.seen: collections.Counter[str] = collections.Counter()

    def delays_ms(self, start: float, end: float) -> set[float]:
        """Returns each `min` that the queue may have had in this time, with 0 for no retries."""
        choices = itertools.product(*(source.values(start, end) for source in self.sources))
        return {next(filter(None, choice), 0) for choice in choices}

    def renew(self) -> None:
        self.renewing = True
        self.owed.clear()
        self.messages.clear()
        wire = connect(self.broker)
        try:
            self.override.begin_change(0)
            wire.call(1, 50, 40, b"\0\0" + short(self.queue) + b"\0", (50, 41))
            self.override.end_change()
            arguments: dict[str, Any] = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": DEAD}
            wire.declare(1, self.queue, {**arguments, "x-max-priority": 2} if self.queue == "jobs.c" else arguments)
        finally:
            wire.close()
        self.first_of_queue, self.renewing = self.published, False

    def after_restart(self, killed: bool) -> None:
        self.run += 1
        for message in self.messages.values():
            message.count = message.stored_count
            if killed and not message.rejection_is_stored:
                message.delay_s = 0
        status, retry = self.broker.request("GET", self.override.path)
        check(status == 200 or (status == 404 and self.renewing), f"{self.queue} answers {status} after the restart")
        self.override.check_stored((retry.get("override") or {}).get("min") or 0)
        if self.renewing:
            return self.renew()
        now = time.monotonic()
        check({retry["effective"]["min"] or 0} == self.delays_ms(now, now),
              f"{self.queue} should have min {self.delays_ms(now, now)} after the restart, but has {retry}")

    def work(self, ending: threading.Event) -> None:
        while not ending.is_set():
            self.use_connection(self.rnd.uniform(0.05, 0.5))
            # The rules also change while the queue has requeued messages and no consumer.
            ending.wait(self.rnd.uniform(0, 0.1))
            if self.queue in RENEWED and self.rnd.random() < 0.15:
                self.renew()
                self.seen["renewed queues"] += 1
            elif self.rnd.random() < 0.4:
                self.change_override()

    def change_override(self) -> None:
        self.override.change(self.broker, self.rnd, self.rnd.choice(DELAYS_MS + (0, 0, 0, 0)))

    def use_connection(self, seconds: float, draining: bool = False) -> None:
        began, transacted = time.monotonic(), self.rnd.random() < 0.5
        wire = connect(self.broker)
        try:
            wire.confirm(wire.open(PUBLISHING))
            wire.qos(CONSUMING, 100)
            if transacted:
                wire.call(CONSUMING, 90, 10, b"", (90, 11))
            wire.consume(CONSUMING, self.queue)
            first, unconfirmed = self.published, set[int]()
            while time.monotonic() < began + seconds:
                if not draining and len(self.owed) + len(unconfirmed) < BACKLOG_MAX:
                    unconfirmed.update(self.publish(wire) for _ in range(8))
                deliveries = []
                for event in wire.take_early() + wire.poll(0.01):
                    if isinstance(event, Closed):
                        raise Gone(f"closed with {event.code} {event.text}")
                    if isinstance(event, Confirm):
                        self.note_confirm(event, first + event.tag - 1, unconfirmed)
                    elif isinstance(event, Delivery):
                        deliveries.append((event.tag, self.check_delivery(event, began)))
                self.settle(wire, deliveries, transacted, draining)
                if not draining and self.rnd.random() < 0.01:
                    self.change_override()
            wire.call(0, 10, 50, b"\0\xc8\0\0\0\0\0", (10, 51))
        finally:
            wire.close()

    def publish(self, wire: Wire) -> int:
        number, self.published = self.published, self.published + 1
        wire.publish(PUBLISHING, "", self.queue, f"{self.queue} {number} {'x' * (number % 300)}".encode(),
                     priority=number % 3, flush=True)
        return number

    def note_confirm(self, confirm: Confirm, last: int, unconfirmed: set[int]) -> None:
        numbers = {number for number in unconfirmed if number <= last} if confirm.multiple else {last}
        check(confirm.ok, f"{self.queue} refused the messages {sorted(numbers)}")
        unconfirmed -= numbers
        self.owed |= numbers - self.acked
        self.seen["confirmed"] += len(numbers)

    def check_delivery(self, delivery: Delivery, connected_at: float) -> int:
        now, number = time.monotonic(), int(delivery.body.split()[1])
        message, name = self.messages[number], f"message {number} of {self.queue}"
        check(number >= self.first_of_queue, f"{name} has outlived the deletion of its queue")
        if message.delay_s:
            waited_s = now - message.rejected_at
            check(waited_s >= message.delay_s, f"{name} came back after {waited_s:.3f} s, not {message.delay_s} s")
            self.seen["retries"] += 1
            self.seen["retries across a restart"] += message.rejected_in_run != self.run
            self.seen["retries across turning off"] += 0 in self.delays_ms(message.rejected_at,
                                                                           message.rejected_at + message.delay_s)
            message.delay_s = 0
        count = delivery.headers.get("x-delivery-count", 0)
        delays_ms = self.delays_ms(connected_at, now)
        check(not count or delays_ms != {0}, f"{name} shows a count although retries are off")
        if count or 0 not in delays_ms:
            check(count >= message.count, f"{name} shows the count {count}, not at least {message.count}")
            self.seen["counts across a restart"] += 0 <= message.shown_in_run < self.run and message.stored_count > 0
            message.count = message.stored_count = count
            message.shown_in_run = self.run
        return number

    def settle(self, wire: Wire, deliveries: list[tuple[int, int]], transacted: bool, draining: bool) -> None:
        if not deliveries:
            return
        began, rejected = time.monotonic(), []
        for tag, number in deliveries:
            fate = 0 if draining else self.rnd.random()
            if fate < 0.3:
                self.note_ack(number)
                wire.ack(CONSUMING, tag, flush=False)
            elif fate < 0.85:   # The others are held until the connection ends.
                rejected.append(self.messages[number])
                wire.nack(CONSUMING, tag, flush=False)
        # Either reply proves that the queue has the rejections, and that of a commit also that they are stored.
        if transacted:
            wire.call(CONSUMING, 90, 20, b"", (90, 21))
        else:
            wire.depth(CONSUMING, self.queue)
        delay_s = min(self.delays_ms(began, time.monotonic())) / 1000
        for message in rejected:
            message.count += delay_s > 0   # Other requeues are forgotten when retries are turned on.
            message.rejected_at, message.delay_s, message.rejected_in_run = began, delay_s, self.run
            message.rejection_is_stored = transacted
            if transacted and delay_s:
                message.stored_count = message.count

    def note_ack(self, number: int) -> None:
        self.acked.add(number)
        self.owed.discard(number)
        self.messages.pop(number, None)


class Loop:
    def __init__(self, broker: Broker, seed: int) -> None:
        self.broker, self.rnd, self.operator_rnd = broker, random.Random(seed), random.Random(seed + 1)
        self.rules = {name: Setting(f"/api/retry-rules/%2F/{name}") for name in RULES}
        self.workers = {queue: Worker(broker, queue, self.rules, seed) for queue in QUEUES}
        self.faults: list[str] = []
        self.rule_changes = 0

    def seen(self) -> collections.Counter[str]:
        return sum((worker.seen for worker in self.workers.values()), collections.Counter())

    def missing(self) -> list[str]:
        return [situation for situation in SITUATIONS if not self.seen()[situation]]

    def operate(self, ending: threading.Event) -> None:
        rnd = self.operator_rnd
        while not ending.wait(rnd.uniform(0, 0.3)):
            priority, name = rnd.choice(list(enumerate(RULES)))
            self.rules[name].change(self.broker, rnd, rnd.choice(DELAYS_MS + (0, 0, 0, 0)), pattern=RULES[name][0],
                                    priority=priority)
            self.rule_changes += 1

    def run_job(self, job: Callable[[threading.Event], None], ending: threading.Event) -> None:
        try:
            job(ending)
        except (Gone, OSError, HTTPException) as error:
            if not ending.is_set():
                self.faults.append(f"a request failed while the broker was running: {error!r}")
        except Exception as error:
            self.faults.append(repr(error))

    def take_dead_letters(self) -> None:
        wire = connect(self.broker)
        left = wire.depth(1, DEAD)
        wire.consume(1, DEAD, no_ack=True)
        while left > 0:
            events = wire.take_early() or wire.poll(DEADLINE_S)
            check(events, "the dead letters are not delivered")
            left -= self.note_dead_letters(events)
        wire.call(1, 60, 30, short("c") + b"\0", (60, 31))
        self.note_dead_letters(wire.take_early())
        wire.close()

    def note_dead_letters(self, events: list[Any]) -> int:
        letters = [event for event in events if isinstance(event, Delivery)]
        for letter in letters:
            queue, number = letter.body.decode().split()[:2]
            check(letter.headers["x-first-death-reason"] == "delivery_limit", f"a letter has {letter.headers}")
            self.workers[queue].note_ack(int(number))
            self.workers[queue].seen["dead letters"] += 1
        return len(letters)

    def run_until_restart(self, kills: bool) -> None:
        ending = threading.Event()
        jobs = [self.operate] + [worker.work for worker in self.workers.values()]
        threads = [threading.Thread(target=self.run_job, args=(job, ending), daemon=True) for job in jobs]
        for thread in threads:
            thread.start()
        time.sleep(self.rnd.uniform(0.2, 1.3))
        ending.set()
        own_end = self.broker.kill() if kills else self.broker.stop()
        for thread in threads:
            thread.join()
        check(not own_end, f"the broker did not end as it was told: {own_end}")
        check(not self.faults, "; ".join(self.faults))
        self.broker.start()
        for rule in self.rules.values():
            status, stored = self.broker.request("GET", rule.path)
            check(status in (200, 404), f"{rule.path} answers {status} after the restart")
            rule.check_stored(stored.get("min", 0))
        for worker in self.workers.values():
            worker.after_restart(kills)
        self.take_dead_letters()

    def drain(self) -> None:
        def lost() -> dict[str, list[int]]:
            return {worker.queue: sorted(worker.owed)[:5] for worker in self.workers.values() if worker.owed}

        def drained() -> bool:
            for queue in lost():
                self.workers[queue].use_connection(0.1, draining=True)
            self.take_dead_letters()
            return not lost()

        until(drained, lambda: f"confirmed messages are lost, such as {lost()}", pause_s=0)

    def run(self, restarts: int) -> int:
        """Returns the number of restarts that it has made."""
        self.broker.start()
        wire = connect(self.broker)
        wire.declare(1, DEAD)
        wire.close()
        for worker in self.workers.values():
            worker.renew()
        done = 0
        while done < restarts + (EXTRA_KILLS_MAX if self.missing() else 0):
            done += 1
            self.run_until_restart(kills=done % 4 != 0)
            print(f"restart {done}: {self.seen()['confirmed']} confirmed, {self.seen()['retries']} retries", flush=True)
        self.drain()
        check(not self.missing(), f"the load never reached {self.missing()}")
        check("is damaged" not in self.broker.log(), "the broker reports damage")
        return done


def test_rule_loop(broker):
    seed = parameter("seed", random.randrange(1 << 24))
    print(f"seed {seed}; a failure keeps the data in {broker.dir}")
    loop, broker.owns_dir = Loop(broker, seed), False
    restarts = loop.run(parameter("kills", 10))
    broker.owns_dir = True
    seen = ", ".join(f"{count} {situation}" for situation, count in sorted(loop.seen().items()))
    print(f"{restarts} restarts, {loop.rule_changes} rule changes, {seen}")
