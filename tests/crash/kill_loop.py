"""Kills the daemon with SIGKILL at random moments under load and keeps a ledger.

    tools/test tests/crash/kill_loop.py [-k NAME]

The environment may set TARRY_TEST_KILLS, TARRY_TEST_SEED, TARRY_TEST_SECONDS_BETWEEN (at most; the moment is drawn) and
TARRY_TEST_BROKER_ARGS (more arguments for the daemon).

Load: confirmed persistent publishes into a quorum queue and a priority queue, both with retries and a limit (what runs out
goes to `dead`, on another shard), through a fanout exchange into two plain queues, into one whose messages expire to
`expired`, and into `stage1`, from which workers move them to `stage2` in transactions; consumers that ack, reject with and
without requeue, by what the message's number says. journal_load.py adds many queues with small batches, idle queues and a
backlog of small writes, and harness/order_book.py a queue that keeps the order of several keys. After the last kill
everything is drained. It must hold that
  - no confirmed message is lost: each was acked by a consumer, or is drained from its queue or from `dead`;
  - nothing is doubled by the broker: while it runs, no message is with two consumers or in two places; the drain sees
    each at most once;
  - no counter is lowered: x-delivery-count of a message never goes down, and no more deliveries than limit + 1 carry a
    raised count;
  - no retry and no expiry is early;
  - what a committed transaction has taken does not come back;
  - a key of the ordered queue may repeat its last delivery, but never an earlier one (flow-spec 14);
  - no job of harness/id_book.py is lost or stored twice, and none is back after a confirmed replacement or cancel;
  - each of its confirmed duplicates is in the trash, which reports no loss;
  - each confirmed message of harness/trash.py is in its queue or in the trash, and not in both;
  - each confirmed job of harness/rescue_book.py is done or can be found, whatever purges, deletions and policies do;
  - the daemon calls nothing damaged;
  - journal files were retired, and segments were copied forward and written back, in runs that ended with a kill. If the
    machine is too slow for that within the given kills, the loop goes on until it has happened.
A failure keeps the data directory.
"""
import collections
import contextlib
import random
import threading
import time

import pytest

import journal_load
from harness import check, parameter, until
from harness.id_book import IdBook
from harness.order_book import OrderBook
from harness.rescue_book import RescueBook
from harness.trash import TrashBook
from harness.wire import Closed, Confirm, Delivery, Gone, Wire

pytestmark = pytest.mark.faults

WORK, PRIO, DEAD, LEFT, RIGHT = "work", "prio", "dead", "left", "right"
TTL, EXPIRED, STAGE1, STAGE2 = "ttl", "expired", "stage1", "stage2"
RETRYING = (WORK, PRIO)
QUORUM = {"x-queue-type": "quorum"}
TTL_MS = 150
EXTRA_KILLS_MAX = 100
MIN_MS, LIMIT = 40, 3
ARGS = {"x-delayed-retry-min": MIN_MS, "x-delayed-retry-multiplier": 1, "x-delivery-limit": LIMIT,
        "x-dead-letter-exchange": "", "x-dead-letter-routing-key": DEAD}


class Ledger:
    def __init__(self):
        self.lock = threading.Lock()
        self.next = 0
        self.confirmed = set()          # (queue, number)
        self.acked = set()              # acks sent; may or may not have reached the disk
        self.counts = {}                # number -> highest x-delivery-count seen
        self.rejected_at = {}           # number -> (time, count after)
        self.settled = set()            # (queue, number) acked or rejected for good since the last start
        self.faults = []
        self.deliveries = 0
        self.published_at = {}          # number -> time, of those that expire
        self.moved = set()              # numbers whose transaction was committed for sure
        self.disk_may_refuse = False    # a refused publish is then no fault

    def fault(self, text):
        with self.lock:
            self.faults.append(text)


def fate(n):
    """What the consumers do with message n: 0-4 ack at once, 5-6 fail once, 7 fail until dead, 8 reject for good."""
    return n % 9


def publisher(port, ledger, stop):
    try:
        w = Wire(port)
        w.open()
        w.confirm(1)
        sent, low = {}, 0
        seq = 0
        while not stop.is_set():
            for _ in range(16):
                with ledger.lock:
                    n = ledger.next
                    ledger.next += 1
                seq += 1
                kind = n % 12
                if kind in (1, 5, 9):
                    queue = {1: PRIO, 5: TTL, 9: STAGE1}[kind]
                    if queue == TTL:
                        ledger.published_at[n] = time.monotonic()
                    w.publish(1, "", queue, b"%d" % n + b"x" * (n % 300), priority=n // 12 % 7)
                    sent[seq] = [(queue, n)]
                elif n % 4 == 3:
                    w.publish(1, "both", "", b"%d" % n + b"x" * (n % 700))
                    sent[seq] = [(LEFT, n), (RIGHT, n)]
                else:
                    w.publish(1, "", WORK, b"%d" % n + b"x" * (n % 300))
                    sent[seq] = [(WORK, n)]
            w.flush()
            for e in w.poll(0.2 if len(sent) > 400 else 0.002):
                if isinstance(e, Confirm):
                    first = low + 1 if e.multiple else e.tag
                    for t in range(first, e.tag + 1):
                        what = sent.pop(t, None)
                        if what and e.ok:
                            with ledger.lock:
                                ledger.confirmed.update(what)
                        elif what and not ledger.disk_may_refuse:
                            ledger.fault("publish %s was refused" % what)
                    if e.multiple:
                        low = max(low, e.tag)
                elif isinstance(e, Closed):
                    if e.code != 320:
                        ledger.fault("publisher closed: %d %s" % (e.code, e.text))
                    return
    except Gone:
        pass


def number(body):
    return int(body.split(b"x", 1)[0])


def consumer(port, ledger, queue, stop):
    try:
        w = Wire(port)
        w.open()
        w.qos(1, 50)
        w.consume(1, queue)
        events = w.take_early()
        while not stop.is_set():
            for e in events:
                if isinstance(e, Closed):
                    if e.code != 320:
                        ledger.fault("consumer of %s closed: %d %s" % (queue, e.code, e.text))
                    return
                if isinstance(e, Delivery):
                    settle(w, ledger, queue, e)
            w.flush()
            events = w.poll(0.05)
    except Gone:
        pass


def settle(w, ledger, queue, e):
    n, t = number(e.body), time.monotonic()
    key = (queue, n)
    count = e.headers.get("x-delivery-count", 0)
    with ledger.lock:
        ledger.deliveries += 1
        if key in ledger.settled:
            ledger.faults.append("%s came again after it was settled, without a restart" % (key,))
        if queue in RETRYING:
            if count < ledger.counts.get(n, 0):
                ledger.faults.append("counter of %d went down: %d after %d" % (n, count, ledger.counts[n]))
            ledger.counts[n] = max(count, ledger.counts.get(n, 0))
            if count > LIMIT:
                ledger.faults.append("%d delivered with counter %d over the limit" % (n, count))
            at = ledger.rejected_at.get(n)
            if at and count >= at[1] and t - at[0] < MIN_MS / 1000.0:
                ledger.faults.append("%d came back %.1f ms after its rejection" % (n, (t - at[0]) * 1000))
        f = fate(n)
        if queue == DEAD and f not in (5, 6, 7, 8):
            ledger.faults.append("%d is dead, but nobody rejected it" % n)
        rejects = queue in RETRYING and (f == 7 or (f in (5, 6) and count == 0))
        if rejects:
            ledger.rejected_at[n] = (time.monotonic(), count + 1)
        else:
            ledger.settled.add(key)
    if rejects:
        w.nack(1, e.tag, requeue=True, flush=False)
    elif queue in RETRYING and f == 8:
        w.nack(1, e.tag, requeue=False, flush=False)
    else:
        w.ack(1, e.tag, flush=False)
        with ledger.lock:
            ledger.acked.add(key)


def mover(port, ledger, stop):
    """Takes from stage1 and publishes to stage2 in one transaction, some messages at a time."""
    try:
        w = Wire(port)
        w.open()
        w.qos(1, 20)
        w.call(1, 90, 10, b"", (90, 11))
        w.consume(1, STAGE1)
        batch = []
        while not stop.is_set():
            for e in w.take_early() + w.poll(0.02):
                if isinstance(e, Closed):
                    return
                if isinstance(e, Delivery):
                    n = number(e.body)
                    if n in ledger.moved:
                        ledger.fault("%d is back in stage1 after its transaction was committed" % n)
                    w.publish(1, "", STAGE2, e.body)
                    w.ack(1, e.tag, flush=False)
                    batch.append(n)
            if batch:
                w.call(1, 90, 20, b"", (90, 21))
                ledger.moved.update(batch)
                batch = []
    except Gone:
        pass


def left(broker):
    """How many messages are anywhere in the broker, waiting or on its way."""
    return sum(queue["messages"] for queue in broker.api("queues?columns=messages"))


def drain(broker, ledger, journal=None):
    """Everything that is left, by queue; waits until retries, expiries and dead letters are through, too."""
    seen = collections.defaultdict(list)
    w = Wire(broker.amqp)
    w.open()
    w.qos(1, 0)
    for q in (WORK, PRIO, DEAD, LEFT, RIGHT, TTL, EXPIRED, STAGE1, STAGE2):
        w.consume(1, q, tag=q)
    if journal:
        journal.begin_run()
        w.consume_each(1, journal_load.QUEUES)
    quiet = time.monotonic() + 1.5

    def drained():
        nonlocal quiet
        for e in w.take_early() + w.poll(0.1):
            if isinstance(e, Delivery):
                n = journal.check_delivery(e) if e.consumer in journal_load.QUEUES else number(e.body)
                seen[e.consumer].append(n)
                early = time.monotonic() - ledger.published_at.get(n, 0) < TTL_MS / 1000.0
                if e.consumer == EXPIRED and early:
                    ledger.fault("%d expired early" % n)
                w.ack(1, e.tag, flush=False)
                quiet = time.monotonic() + 1.5
        w.flush()
        return time.monotonic() >= quiet and left(broker) == 0

    until(drained, "the queues do not become empty", 120, pause_s=0)
    w.close()
    return seen


def check_drained(ledger, seen):
    for q, numbers in seen.items():
        if q == STAGE2:
            continue   # a transaction of which nobody heard may have published, and is done again
        for n, times in collections.Counter(numbers).items():
            if times > 1:
                ledger.fault("%s holds %d %d times" % (q, n, times))
    for source, target in ((WORK, DEAD), (PRIO, DEAD), (TTL, EXPIRED)):
        for n in set(seen[source]) & set(seen[target]):
            ledger.fault("%d is in %s and in %s" % (n, source, target))
    for n in set(seen[STAGE1]) & ledger.moved:
        ledger.fault("%d is in stage1 after its transaction was committed" % n)
    there = {(q, n) for q in (WORK, PRIO, LEFT, RIGHT, TTL, STAGE1) for n in seen[q]}
    there |= {(TTL, n) for n in seen[EXPIRED]} | {(STAGE1, n) for n in seen[STAGE2]}
    there |= {(q, n) for q in RETRYING for n in seen[DEAD]}
    lost_moves = ledger.moved - set(seen[STAGE2])
    if lost_moves:
        ledger.fault("%d committed transactions lost, e.g. %s" % (len(lost_moves), sorted(lost_moves)[:5]))
    lost = ledger.confirmed - ledger.acked - there
    if lost:
        ledger.fault("%d confirmed messages lost, e.g. %s" % (len(lost), sorted(lost)[:5]))


def whole(broker, ledger):
    """A killed process damages nothing on a disk: who says so has read wrongly, and gives up a message."""
    for line in broker.log().splitlines():
        if "is damaged" in line:
            ledger.fault(line)


def kill_it(broker, ledger):
    own_end = broker.kill()
    if own_end:
        ledger.fault(own_end)


def declare_all(broker):
    w = Wire(broker.amqp)
    w.open()
    w.declare(1, DEAD, QUORUM)
    w.declare(1, WORK, dict(ARGS, **QUORUM))
    w.declare(1, PRIO, dict(ARGS, **{"x-max-priority": 3}))
    for q in (EXPIRED, STAGE1, STAGE2):
        w.declare(1, q)
    w.declare(1, TTL, {"x-message-ttl": TTL_MS, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": EXPIRED})
    w.call(1, 40, 10, b"\0\0" + b"\4both\6fanout" + b"\2" + b"\0\0\0\0", (40, 11))
    for q in (LEFT, RIGHT):
        w.declare(1, q)
        w.call(1, 50, 20, b"\0\0" + bytes([len(q)]) + q.encode() + b"\4both\0\0" + b"\0\0\0\0", (50, 21))
    w.close()


def start_clients(broker, ledger, stop):
    # `dead` has no consumer: its messages pile up for the final count.
    jobs = [(publisher, (broker.amqp, ledger, stop))] * 2
    jobs += [(consumer, (broker.amqp, ledger, q, stop)) for q in (WORK, WORK, PRIO, LEFT, RIGHT)]
    jobs += [(mover, (broker.amqp, ledger, stop))] * 2
    threads = [threading.Thread(target=f, args=args, daemon=True) for f, args in jobs]
    for t in threads:
        t.start()
    return threads


def start_order_clients(broker, ledger, order, stop, publishers=1, others=()):
    def run(work, *more):
        try:
            w = Wire(broker.amqp)
            w.open()
            work(w, stop, *more)
        except Gone:
            pass
        except Exception as error:
            ledger.fault("a client failed: %r" % error)

    jobs = [(order.publish,)] * publishers + [(order.work, ledger.fault)] * 2 + [(work,) for work in others]
    threads = [threading.Thread(target=run, args=job, daemon=True) for job in jobs]
    for t in threads:
        t.start()
    return threads


def kill_loop(broker, kills, *flags, wipes=False):
    kills, seed = parameter("kills", kills), parameter("seed", random.randrange(1 << 24))
    broker.flags = [*flags, *parameter("broker_args", "").split()]
    rnd, ledger, order, trash, ids = random.Random(seed), Ledger(), OrderBook(), TrashBook(), IdBook()
    rescue = RescueBook()
    journal, cleaning = journal_load.JournalLoad(ledger.fault, seed), journal_load.Cleaning(broker)
    print("seed %d; a failure keeps the data in %s" % (seed, broker.dir))
    broker.owns_dir = False
    broker.start()
    declare_all(broker)
    journal.declare(broker.amqp)
    with contextlib.closing(Wire(broker.amqp)) as w:
        w.open()
        order.declare(w)
        trash.declare(w)
        ids.declare(w)
        w.declare(1, "erased")
    kill = 0

    def goes_on():
        return not ledger.faults and kill < kills + (EXTRA_KILLS_MAX if cleaning.missing() else 0)

    while goes_on():
        kill += 1
        stop = threading.Event()
        journal.begin_run()
        threads = [journal.start(broker.amqp, stop)] + start_clients(broker, ledger, stop)
        threads += start_order_clients(broker, ledger, order, stop,
                                       others=[trash.work, rescue.work, ids.publish, ids.work])
        trash.stir(broker)
        rescue.stir(lambda method, path, body: broker.api(path, body, method))
        if wipes:
            time.sleep(rnd.uniform(0, 0.3))
            broker.api("queues/%2F/erased/contents?erase=true", method="DELETE")
        time.sleep(rnd.uniform(0.05, parameter("seconds_between", 0.7)))
        kill_it(broker, ledger)
        stop.set()
        for t in threads:
            t.join(20)
        whole(broker, ledger)
        ledger.settled.clear()
        cleaning.look_after_kill()
        ids.note_early_ends(broker.log())
        cleaning.prepare_start(kill + 1 if goes_on() else 0)
        began = time.monotonic()
        broker.start()
        print("kill %d: %d published, %d confirmed, %d deliveries, up again in %.0f ms, %d faults"
              % (kill, ledger.next, len(ledger.confirmed), ledger.deliveries, (time.monotonic() - began) * 1000,
                 len(ledger.faults)), flush=True)
    print("%d of %d failing messages are in the trash" % (trash.audit(broker), trash.next))
    print(rescue.audit(broker))
    with contextlib.closing(Wire(broker.amqp)) as w:
        w.open()
        ids.repeat(w)
    stop = threading.Event()
    threads = start_order_clients(broker, ledger, order, stop, publishers=0, others=[ids.drain])
    check_drained(ledger, drain(broker, ledger, journal))
    stop.set()
    for t in threads:
        t.join(20)
    order.check_all_done(ledger.fault)
    ids.check_all_done(ledger.fault)
    ids.check_duplicates(broker, ledger.fault)
    if "cannot be brought back" in broker.log():
        ledger.fault("the trash reports a loss")
    print(ids.summary())
    journal.check_drained()
    if cleaning.missing():
        ledger.fault("the kills did not meet the journal's cleaning: " + cleaning.summary())
    kill_it(broker, ledger)
    whole(broker, ledger)
    check(not ledger.faults, "%d faults:\n%s" % (len(ledger.faults), "\n".join(ledger.faults[:20])))
    broker.owns_dir = True
    print("%d kills, %d confirmed, %d deliveries, %d in order, 0 lost, 0 doubled; journal: %s"
          % (kill, len(ledger.confirmed) + journal.confirmed, ledger.deliveries, len(order.done), cleaning.summary()))


def test_many_kills(broker):
    kill_loop(broker, 50)


def test_with_body_files(broker):
    kill_loop(broker, 15, "--large-message-bytes=270")


def test_with_wipes(broker):
    """Any erasure has the settled messages of all queues wiped, between those that the ledger expects."""
    kill_loop(broker, 15, wipes=True)


@pytest.mark.core
def test_a_few_kills(broker):
    kill_loop(broker, 5)
