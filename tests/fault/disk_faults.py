"""The daemon on a disk that is full, fails, has no descriptors left or is slow, and then is well again.

    tools/test tests/fault/disk_faults.py [-k NAME]

While it lasts: nothing unstored is confirmed (the publish is nacked, or its confirm waits, or the connection is told that
it is blocked), consumers go on, a rejection is requeued at once with a warning that names the queue (retry-spec 28), and
the log says what is wrong. Afterwards everything goes on by itself: publishes are confirmed, declarations answered. Then
kill -9: what was confirmed is there, what was acknowledged is not back.
Cases that name a place run once with the messages in the journal and once with them in segment files.
The faults come from tests/fault/disk_shim.c (preloaded into the daemon); "full" is also a real file system in memory,
where mounting is allowed.
"""
import contextlib
import tempfile
import threading
import time
from functools import partial
from pathlib import Path

import pytest

from harness import DEADLINE_S, Broker, cases, check, holds_within, skip, until
from harness.shims import faulty_disk, set_fault
from harness.small_machine import mounted
from harness.stored_files import JOURNAL, PLACES, SEGMENTS
from harness.wire import Confirm, Delivery, Method, Wire, short, table

pytestmark = pytest.mark.faults

BODY = b"x" * 2000
RETRY = {"x-delayed-retry-min": 200, "x-delayed-retry-multiplier": 1, "x-delivery-limit": 50}


class Disk:
    """Tells the shim what is wrong. With a `place`, the files of the other place keep working."""

    def __init__(self, broker, place=None):
        self.broker = broker
        broker.environment = faulty_disk(broker, "0")
        if place:
            broker.environment["DISK_SHIM_SPARE"] = place.other

    def say(self, word):
        set_fault(self.broker, word.decode())


@contextlib.contextmanager
def broker_on(folder, mount=None, flags=(), place=None):
    """A broker that runs, and what tells its disk what to do (None where it has a file system of its own)."""
    broker = Broker(tempfile.mkdtemp(dir=folder), *flags)
    with contextlib.ExitStack() as stack:
        if mount and not stack.enter_context(mounted(broker, *mount)):
            skip("mounting is not allowed here")
        disk = None if mount else Disk(broker, place)
        yield stack.enter_context(broker), disk


class Publisher:
    """Confirms on; remembers what was confirmed. Bodies are "queue number" and filling."""

    def __init__(self, port):
        self.wire = Wire(port)
        self.ch = self.wire.open()
        self.wire.confirm(self.ch)
        self.tag, self.unanswered, self.confirmed, self.refused = 0, {}, set(), 0

    def publish(self, queue, n, place=JOURNAL):
        self.tag += 1
        self.unanswered[self.tag] = (queue, n)
        filling = BODY if place is JOURNAL else b"x" * place.body_bytes
        self.wire.publish(self.ch, "", queue, b"%s %d " % (queue.encode(), n) + filling, flush=True)

    def look(self, seconds=0.05):
        for e in self.wire.poll(seconds):
            if isinstance(e, Confirm):
                for tag in [tag for tag in self.unanswered if tag == e.tag or (e.multiple and tag < e.tag)]:
                    what = self.unanswered.pop(tag)
                    if e.ok:
                        self.confirmed.add(what)
                    else:
                        self.refused += 1

    def waiting(self):
        return len(self.unanswered)

    def settle_one(self, queue, n, why="no confirm, though the disk is well again"):
        """Publishes one more, which must be taken, now that all before it is settled too."""
        self.settle(why)
        self.publish(queue, n)
        self.settle(why)
        check((queue, n) in self.confirmed, "refused, though the disk is well again")

    def settle(self, why):
        def settled():
            if self.waiting():
                self.look(0.1)
            return not self.waiting()

        until(settled, why, pause_s=0)


class Consumer:
    def __init__(self, port, queue, prefetch):
        self.queue, self.more = queue, []
        self.wire = Wire(port)
        self.ch = self.wire.open()
        self.wire.qos(self.ch, prefetch)
        self.wire.consume(self.ch, queue)
        self.acked = set()

    def has_more(self):
        self.more += [e for e in self.wire.take_early() + self.wire.poll(0.1) if isinstance(e, Delivery)]
        return self.more

    def next(self, why):
        return until(self.has_more, why, pause_s=0).pop(0)

    def ack(self, delivery):
        self.acked.add(name_of(delivery.body))
        self.wire.ack(self.ch, delivery.tag)

    def make_durable(self):
        """A message behind the acknowledgements, on their channel and into their queue, is confirmed: they are on the disk.
        Returns its name."""
        name = (self.queue, 10_000_000)
        self.wire.confirm(self.ch)
        self.wire.publish(self.ch, "", self.queue, b"%s %d " % (self.queue.encode(), name[1]), flush=True)
        confirms = until(lambda: [e for e in self.wire.take_early() + self.wire.poll(0.1) if isinstance(e, Confirm)],
                         "no confirm behind the acknowledgements", pause_s=0)
        check(confirms[0].ok, "refused, though the disk is well again")
        return name


def name_of(body):
    queue, n = body.split(b" ")[:2]
    return queue.decode(), int(n)


def prepare(broker, place=JOURNAL):
    """A plain queue and one with retries, each with confirmed messages."""
    wire = Wire(broker.amqp)
    ch = wire.open()
    wire.declare(ch, "plain")
    wire.declare(ch, "work", RETRY)
    wire.close()
    publisher = Publisher(broker.amqp)
    for n in range(40):
        publisher.publish("plain", n, place)
        publisher.publish("work", n, place)
        if n % 10 == 9:
            publisher.settle("not confirmed on a good disk")
    check(bool(SEGMENTS.files(broker)) == (place is SEGMENTS), "the messages are not in " + place.name)
    check(len(publisher.confirmed) == 80, "refused on a good disk")
    return publisher


def drain(port, queue, expected):
    """All that is in the queue. Waits for what is expected of it; what is there besides has come by then."""
    found = []
    wire = Wire(port)
    ch = wire.open()
    wire.consume(ch, queue, no_ack=True)

    def complete():
        found.extend(name_of(e.body) for e in wire.take_early() + wire.poll(0.1) if isinstance(e, Delivery))
        return expected <= set(found) and wire.depth(ch, queue) == 0

    holds_within(complete, pause_s=0)
    found += [name_of(e.body) for e in wire.take_early() if isinstance(e, Delivery)]
    wire.close()
    return found


def after_kill(broker, publisher, consumers):
    """Kill -9 and start anew; each confirmed message is there once unless its ack was sent."""
    confirmed = publisher.confirmed | {c.make_durable() for c in consumers}
    broker.kill()
    broker.start()
    acked = set().union(*(c.acked for c in consumers))
    for queue in sorted({m[0] for m in confirmed}):
        expected = {m for m in confirmed if m[0] == queue} - acked
        found = drain(broker.amqp, queue, expected)
        check(len(found) == len(set(found)), "doubled in %s" % queue)
        lost = expected - set(found)
        check(not lost, "lost in %s: %s" % (queue, sorted(lost)[:5]))
        back = acked & set(found)
        check(not back, "acknowledged and back in %s: %s" % (queue, sorted(back)[:5]))


def answered(wire, cls, mid):
    return any(isinstance(e, Method) and (e.cls, e.mid) == (cls, mid) for e in wire.poll(0.05))


def names_failure(broker, suffix, cause):
    return "%s: %s" % (suffix, cause) in broker.log()


def fails(word, cause, place, folder):
    """Writes or syncs fail outright for a while."""
    with broker_on(folder, place=place) as (broker, disk):
        publisher = prepare(broker, place)
        plain, work = Consumer(broker.amqp, "plain", 5), Consumer(broker.amqp, "work", 1)
        disk.say(word)
        publisher.publish("plain", 1000, place)
        # Nobody is told that it is stored; the next ones are nacked or wait, the log says why.
        until(lambda: "disk alarm" in broker.log(), "no disk alarm in the log")
        until(lambda: names_failure(broker, place.suffix, cause), "the log does not name the file and the cause")
        publisher.publish("plain", 1001, place)
        # A definition waits too, and only its own channel with it.
        definer = Wire(broker.amqp)
        ch = definer.open()
        definer.method(ch, 50, 10, b"\0\0" + short("meanwhile") + bytes([2]) + table(None))
        for _ in range(20):
            plain.ack(plain.next("consumers do not go on"))
        work.wire.nack(work.ch, work.next("no delivery").tag)
        again = work.next("a rejection is not requeued")
        until(lambda: "work" in broker.log() and "requeued without delay" in broker.log(), "no warning of rule 28")
        other = Wire(broker.amqp)
        other_ch = other.open()
        for n in range(50):
            other.declare(other_ch, "passing-%d" % n, durable=False)
        other.close()
        publisher.look()
        check(not {("plain", 1000), ("plain", 1001)} & publisher.confirmed, "confirmed, though the disk fails")
        check(not answered(definer, 50, 11), "declare-ok, though the disk fails")
        disk.say(b"0")
        publisher.settle_one("plain", 2000)
        until(lambda: "disk alarm is over" in broker.log(), "the alarm stays")
        definer.expect(ch, 50, 11, timeout=DEADLINE_S)
        definer.close()
        work.ack(again)
        wire = Wire(broker.amqp)
        wire.declare(wire.open(), "new")
        wire.close()
        after_kill(broker, publisher, (plain, work))


def no_descriptors(place, folder):
    """New files cannot be opened: consumers go on, and a publish that needs a new file waits."""
    with broker_on(folder, place=place) as (broker, disk):
        publisher = prepare(broker)
        wire = Wire(broker.amqp)
        wire.declare(wire.open(), "other")
        wire.close()
        plain = Consumer(broker.amqp, "plain", 5)
        disk.say(b"M")
        n = 0

        def needs_a_file():   # the journal's file must fill up first
            nonlocal n
            while publisher.waiting() < (20 if place is JOURNAL else 1):
                n += 1
                publisher.publish("other", n, place)
            publisher.look()
            return names_failure(broker, place.suffix, "Too many open files")

        until(needs_a_file, "the log does not name the file and the cause", pause_s=0)
        for _ in range(20):
            plain.ack(plain.next("consumers do not go on"))
        publisher.look()
        check(publisher.waiting() and ("other", n) not in publisher.confirmed, "confirmed without a file")
        disk.say(b"0")
        publisher.settle("no confirm, though files can be opened again")
        until(lambda: "disk alarm is over" in broker.log(), "the alarm stays")
        publisher.settle_one("other", n + 1)
        after_kill(broker, publisher, (plain,))


def slow(place, folder):
    """A sync takes 2 s: confirms take that long, deliveries and acknowledgements do not."""
    with broker_on(folder, place=place) as (broker, disk):
        publisher = prepare(broker, place)
        plain, work = Consumer(broker.amqp, "plain", 5), Consumer(broker.amqp, "work", 1)
        disk.say(b"S")
        began = time.monotonic()
        publisher.publish("plain", 3000, place)
        for _ in range(30):
            plain.ack(plain.next("consumers do not go on"))
        publisher.look()
        check(time.monotonic() - began >= 2 or ("plain", 3000) not in publisher.confirmed, "confirmed before its sync")
        publisher.settle("no confirm on a slow disk")
        check(time.monotonic() - began >= 2, "confirmed before the sync had ended")
        work.wire.nack(work.ch, work.next("no delivery").tag)
        work.ack(work.next("the retry does not come"))
        disk.say(b"0")
        publisher.settle_one("plain", 3001)
        after_kill(broker, publisher, (plain, work))


def write_back_fails(folder):
    """Segment files cannot be written or synced when the journal is cleaned, so the messages stay in the journal."""
    for word in (b"E", b"Y"):
        with broker_on(folder, place=SEGMENTS) as (broker, disk):
            publisher = prepare(broker)
            disk.say(word)
            [first_file] = JOURNAL.files(broker)

            def retired():
                # A directory that cannot be synced raises the disk alarm. Failing writes must not hold anybody up.
                if word == b"Y" and "disk alarm" in broker.log():
                    disk.say(b"0")
                while publisher.waiting() < 25:
                    publisher.publish("plain", publisher.tag)
                publisher.look()
                return not first_file.exists()

            until(retired, "the journal keeps its oldest file", pause_s=0)
            check("the data stays in the journal" in broker.log(), "the log does not report the failed write-back")
            publisher.settle("the journal takes no more messages")
            check(word == b"Y" or not publisher.refused, "a publish was refused")
            disk.say(b"0")
            after_kill(broker, publisher, ())


def timeline_fails(folder):
    """The timeline cannot be saved. Publishers go on until a declaration has to wait too."""
    with broker_on(folder) as (broker, disk):
        publisher = prepare(broker)
        disk.say(b"W")

        def reported():
            publisher.settle_one("plain", publisher.tag, "the timeline holds a publisher up")
            return "could not write definitions" in broker.log()

        until(reported, "the log does not report the failed write", pause_s=0.2)
        publisher.settle_one("plain", publisher.tag, "the timeline holds a publisher up")
        check("disk alarm" not in broker.log(), "the timeline has raised the disk alarm")
        definer = Wire(broker.amqp)
        ch = definer.open()
        definer.method(ch, 50, 10, b"\0\0" + short("meanwhile") + bytes([2]) + table(None))
        until(lambda: "disk alarm" in broker.log(), "a declaration waits without an alarm")
        disk.say(b"0")
        definer.expect(ch, 50, 11, timeout=DEADLINE_S)
        after_kill(broker, publisher, ())


def flood(folder):
    """A publisher without confirms that is much faster than the disk is read no further; consumers go on."""
    mib, size, count = 1 << 20, 16384, 5120
    flags = ("--tail-memory-bytes", str(16 * mib))
    with broker_on(folder, flags=flags) as (broker, disk):
        publisher = prepare(broker)
        plain = Consumer(broker.amqp, "plain", 5)
        before = broker.rss_mib()
        wire = Wire(broker.amqp, timeout=120)
        channel = wire.open()
        wire.declare(channel, "other")
        disk.say(b"S")

        def send():
            for _ in range(count):
                wire.publish(channel, "", "other", b"x" * size, flush=True)

        def sent():
            plain.ack(plain.next("consumers do not go on"))
            publisher.publish("plain", publisher.tag + 100000)
            sender.join(0.02)
            return not sender.is_alive()

        sender = threading.Thread(target=send, daemon=True)
        sender.start()
        holds_within(sent, 8, pause_s=0)   # a few syncs; without the pause all would be taken in one second
        disk.say(b"0")
        sender.join(DEADLINE_S)
        check(not sender.is_alive(), "the publisher is held up for good")
        grown = broker.peak_mib() - before
        check(grown < 48, "%d MiB published, memory grew by %d MiB" % (size * count // mib, grown))
        publisher.settle("no confirm")
        until(lambda: wire.depth(channel, "other") == count, "not all that was published is there")
        after_kill(broker, publisher, (plain,))


def full_for_real(place, folder):
    """A publisher fills the free 8 MiB of a file system in memory until it is refused; consumers make room again."""
    mount = ["-t", "tmpfs", "-o", "size=12m", "tarrymq-test"]
    with broker_on(folder, mount, ("--disk-free-min-bytes", "1000000")) as (broker, _):
        ballast = Path(broker.dir, "disk", "ballast")
        ballast.write_bytes(b"x" * (4 << 20))
        publisher = prepare(broker)
        n = 100

        def full():
            nonlocal n
            while publisher.waiting() < (25 if place is JOURNAL else 4):
                publisher.publish("plain", n, place)
                n += 1
            publisher.look(0.05)
            return "disk alarm" in broker.log() or publisher.refused

        until(full, "never full", pause_s=0)
        until(lambda: "disk alarm" in broker.log(), "no disk alarm")
        # It goes on serving; what is consumed is freed and the alarm ends. What was on its way may fill it again.
        plain = Consumer(broker.amqp, "plain", 200)

        def recovered():
            publisher.look(0.001)
            if plain.has_more():
                plain.ack(plain.more.pop(0))
            return "disk alarm is over" in broker.log() and not publisher.waiting()

        until(recovered, "room came back and nobody noticed, or no word on what was published before", pause_s=0)
        # The consumer stops here, so the room that it has made may be too little for the next writes.
        ballast.unlink()
        until(lambda: broker.api("nodes")[0]["disk_free"] >= 3 << 20, "the removal of a file was not noticed")
        publisher.settle_one("plain", 1000000)
        after_kill(broker, publisher, (plain,))


CASES_FOR_EACH_PLACE = (
    ("full: refused, consumers go on, and on by itself", partial(fails, b"F", "No space left")),
    ("writes fail: the same", partial(fails, b"E", "Input/output error")),
    ("syncs fail: the same", partial(fails, b"Y", "Input/output error")),
    ("no descriptors: who needs none goes on", no_descriptors),
    ("a sync takes 2 s: only confirms wait for it", slow),
    ("a real full file system", full_for_real),
)
CASES = [("%s (%s)" % (name, place.name), partial(run, place)) for name, run in CASES_FOR_EACH_PLACE for place in PLACES] + [
    ("a failed write-back loses nothing", write_back_fails),
    ("a timeline that cannot be saved blocks no publisher", timeline_fails),
    ("a publisher faster than a slow disk waits for it", flood),
]


@cases(CASES)
def test(case, folder):
    case(folder)
