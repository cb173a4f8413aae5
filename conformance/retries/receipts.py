"""Checks that a publish to amq.retry reaches its own delivery or nothing (retry-spec 35, 57 and 58).

TARRY_TEST_SEED and TARRY_TEST_SEEDS choose the random workers. frameworks/framework_matrix.py has the real clients.
"""
import asyncio
import contextlib
import random
import struct

import aio_pika
import pytest
from ctl_rig import Rig
from harness import parameter, until
from harness.client import Client, receive
from harness.wire import Closed, Confirm, Delivery, short, table

pytestmark = pytest.mark.details
core = pytest.mark.core

RECEIPT, LAST = "x-tarry-receipt", "x-tarry-last-attempt"
HEADERS, MESSAGE_ID = 1 << 13, 1 << 7
GIVE_UP = {"x-retry-error": "bad input", "x-retry-permanent": True}
REPORTS = [GIVE_UP, {"x-retry-error": "busy"}, {"x-retry-delay": "1h", "x-retry-free": True}, {"x-retry-extend": "1h"},
           {"x-retry-done": True}]


class Worker(Client):
    def __init__(self, broker, *jobs, queue="q", arguments=None, **options):
        """It publishes these jobs, each with its body as its id."""
        super().__init__(broker.amqp, **options)
        self.queue = queue
        self.declare(1, queue, arguments)
        self.confirm(1)
        for job in jobs:
            self.send("", queue, job.encode(), MESSAGE_ID, short(job))
            assert self.next(Confirm).ok

    def take(self):
        return until(lambda: self.get(self.queue, no_ack=False), "a job is ready")

    def report(self, key, headers, message_id=None, ch=1):
        """Returns whether the broker has confirmed it."""
        self.send("amq.retry", str(key), b"", HEADERS | (MESSAGE_ID if message_id else 0),
                  table(headers) + (short(message_id) if message_id else b""), ch=ch)
        return self.next(Confirm).ok

    def consume_with(self, arguments):
        self.method(1, 60, 20, b"\0\0" + short(self.queue) + short("c") + b"\x08" + table(arguments))


def protect(broker, *options):
    Rig(broker).run("protect", "^q", "--delays", "1ms", "--off", "breaker", *options)


@pytest.fixture
def site(broker):
    protect(broker.start(), "--limit", "1000")
    return broker


def dead_letters(broker, count):
    def listed():
        letters = broker.api("messages?state=dead")["items"]
        return len(letters) >= count and [letters]
    return {one["payload"]: one["properties"]["headers"] for one in until(listed, f"{count} dead letters")[0]}


def check_untouched(worker, delivery):
    """The worker still holds it, so it can report it, and it then comes back after one failure."""
    assert worker.report(delivery.tag, {"x-retry-error": "its own"})
    again = worker.take()
    assert (again.body, again.headers["x-last-error"]) == (delivery.body, "its own")


@core
@pytest.mark.parametrize("restart", [False, True], ids=["reconnect", "restart"])
def test_r57_a_receipt_from_before_a_reconnect_reaches_nothing(site, restart):
    old = Worker(site, "bad")
    stale = old.take()
    old.close()
    if restart:
        site.kill()
        site.start()
    worker = Worker(site, "healthy", queue="q2")
    healthy = worker.take()
    assert healthy.tag == stale.tag
    assert not any(worker.report(stale.headers[RECEIPT], headers) for headers in REPORTS)
    check_untouched(worker, healthy)


def test_r57_a_receipt_ends_with_its_channel(site):
    worker = Worker(site, "a")
    stale = worker.take()
    worker.call(1, 20, 40, struct.pack(">H", 200) + short("") + bytes(4), (20, 41))
    worker.open(1)
    worker.confirm(1)
    again = worker.take()
    assert not worker.report(stale.headers[RECEIPT], GIVE_UP)
    check_untouched(worker, again)


def test_r57_a_receipt_gives_another_connection_no_right(site):
    worker, other = Worker(site, "a", "b"), Worker(site)
    held, _ = worker.take(), other.take()
    assert not any(other.report(held.headers[RECEIPT], headers) for headers in REPORTS)
    check_untouched(worker, held)


def test_r57_any_channel_of_the_connection_may_report(site):
    worker = Worker(site, "a", "b")
    first, second = worker.take(), worker.take()
    worker.open(2)
    worker.confirm(2)
    assert worker.report(first.headers[RECEIPT], GIVE_UP, ch=2)
    assert worker.report(second.headers[RECEIPT], {"x-retry-done": True}, ch=2)
    worker.nack(1, first.tag)
    worker.sync()
    site.kill()
    assert dead_letters(site.start(), 1)["a"]["x-last-error"] == "bad input"
    assert Worker(site).depth(1, "q") == 0


def test_r57_a_transaction_holds_only_its_own_channels_reports(site):
    worker = Worker(site, "a", "b")
    foreign = worker.take()
    worker.open(2)
    worker.call(2, 90, 10, b"", (90, 11))
    worker.consume(2, "q")
    own, = receive(worker, 1)
    for ending in 30, 20:  # a rollback, and a commit
        assert site.api("queues/%2F/q")["message_stats"].get("ack", 0) == 0
        worker.publish(2, "amq.retry", own.headers[RECEIPT], b"", {"x-retry-done": True})
        worker.call(2, 90, ending, b"", (90, ending + 1))
    until(lambda: site.api("queues/%2F/q")["messages"] == 1, "the commit has acknowledged it")
    worker.publish(2, "amq.retry", foreign.headers[RECEIPT], b"", GIVE_UP, flush=True)
    assert "only the deliveries of its own channel" in worker.next(Closed).text
    check_untouched(worker, foreign)


@core
@pytest.mark.parametrize("by_receipt", [True, False], ids=["receipt", "tag"])
def test_r35_whatever_follows_a_report_is_ignored(site, by_receipt):
    worker = Worker(site, "a")
    held = worker.take()
    key = held.headers[RECEIPT] if by_receipt else held.tag
    assert worker.report(key, {"x-retry-error": "busy"})
    again = worker.take()
    worker.ack(1, held.tag)
    worker.nack(1, held.tag, requeue=False)
    worker.nack(1, held.tag, multiple=True)
    worker.method(1, 60, 90, struct.pack(">QB", held.tag, 0))
    assert not any(worker.report(key, headers) for headers in REPORTS)
    assert not worker.report(99, GIVE_UP)
    check_untouched(worker, again)


@pytest.mark.parametrize("queue", ["q", "with-arguments"])
def test_r35_a_tag_with_another_jobs_message_id_fails_no_job(site, queue):
    worker = Worker(site, "healthy", queue=queue, arguments={"x-delayed-retry-min": 1})
    worker.publish(1, "", queue, b"without an id", flush=True)
    assert worker.next(Confirm).ok
    site.kill()  # The queue then has to read the ids from the disk.
    worker = Worker(site.start(), queue=queue, arguments={"x-delayed-retry-min": 1})
    healthy, nameless = worker.take(), worker.take()
    for held in healthy, nameless:
        assert not any(worker.report(held.tag, headers, "bad") for headers in REPORTS)
    check_untouched(worker, nameless)
    assert worker.report(healthy.tag, {"x-retry-error": "its own"}, "healthy")
    assert worker.take().headers["x-last-error"] == "its own"


@pytest.mark.parametrize("end", ["deadline", "deletion"])
def test_r35_a_report_for_a_job_that_is_gone_is_refused(site, end):
    worker, other = Worker(site, "a", "b"), Worker(site)
    first, second = worker.take(), worker.take()
    if end == "deletion":
        site.api("queues/%2F/q", None, "DELETE")
    else:
        protect(site, "--deadline", "1s")
        for _ in range(2):
            until(lambda: other.get("q"), "an overdue job has come back")
    assert not worker.report(first.tag, GIVE_UP, "a")
    assert not worker.report(second.headers[RECEIPT], GIVE_UP)
    worker.sync()


def test_r35_the_ids_that_aiormq_invents_do_not_count(site):
    async def give_up():
        async with await aio_pika.connect(site.url) as connection:
            channel = await connection.channel()
            message = await (await channel.get_queue("q")).get()
            async with message.process():
                await (await channel.get_exchange("amq.retry")).publish(
                    aio_pika.Message(b"", headers=dict(GIVE_UP)), str(message.delivery_tag))
            await channel.get_queue("q")
    Worker(site, "a")
    asyncio.run(give_up())
    assert dead_letters(site, 1)["a"]["x-last-error"] == "bad input"


def test_r57_only_protected_queues_and_consumers_that_ask_get_receipts(site):
    protected = Worker(site, "a")
    assert protected.get("q", no_ack=True).headers == {}
    worker = Worker(site, "a", queue="own", arguments={"x-delayed-retry-min": 1, "x-delivery-limit": 1})
    held = worker.take()
    assert held.headers == {}
    worker.consume_with({"x-tarry-receipts": "yes"})
    worker.refused(406, "x-tarry-receipts.*a boolean")
    worker.confirm(1)
    worker.consume_with({"x-tarry-receipts": True})
    last, = receive(worker, 1)
    assert last.headers[LAST] is True and worker.report(last.headers[RECEIPT], {})


def test_r57_a_copy_keeps_neither_header(site):
    worker = Worker(site, queue="plain")
    copied = {"mine": 1, RECEIPT: "0123456789.1.1.last", LAST: True}
    for headers in copied, copied, {**copied, "BCC": ["nowhere"]}:
        worker.publish(1, "", "plain", b"m", headers)
    site.api("exchanges/%2F/amq.default/publish", {
        "routing_key": "plain", "properties": {"headers": copied}, "payload": "m", "payload_encoding": "string",
    }, "POST")
    assert [worker.take().headers for _ in range(4)] == [{"mine": 1}] * 4


@pytest.mark.parametrize("as_is", [False, True])
def test_r57_a_shovel_passes_no_receipt_on(site, as_is):
    """What moves as it is skips the checks of a publish, so only the link can remove the receipt."""
    worker = Worker(site, "a")
    worker.declare(1, "target")
    site.api("parameters/shovel/%2F/s", {"value": {
        "src-uri": site.url, "src-queue": "q", "dest-uri": "amqp://", "dest-queue": "target", "dest-as-is": as_is,
    }}, "PUT")
    assert until(lambda: worker.get("target"), "it has moved").headers == {}


def test_r57_the_receipt_outlasts_the_other_headers_in_a_small_frame(site):
    worker = Worker(site, "a", frame_max=4096)
    assert worker.report(worker.take().headers[RECEIPT], {"x-retry-error": "e" * 4000})
    again = worker.take()
    assert worker.largest_frame <= 4096 and worker.report(again.headers[RECEIPT], GIVE_UP)


@core
@pytest.mark.parametrize("arguments", [{}, {"x-queue-type": "quorum"}], ids=["classic", "quorum"])
@pytest.mark.parametrize("limit", [0, 12])
def test_r58_only_the_last_attempt_says_so(site, limit, arguments):
    protect(site, "--limit", str(limit))
    worker = Worker(site, "a", arguments=arguments)
    worker.consume(1, "q")
    for attempt in range(limit + 1):
        held = worker.next(Delivery)
        assert held.headers.get(LAST) is (True if attempt == limit else None)
        assert worker.report(held.headers[RECEIPT], {"x-retry-error": "busy"})
    assert not {RECEIPT, LAST} & set(dead_letters(site, 1)["a"])


def test_r58_a_lowered_limit_ends_no_job_that_was_not_told(site):
    worker = Worker(site, "a")
    held = worker.take()
    protect(site, "--limit", "0")
    assert LAST not in held.headers and worker.report(held.headers[RECEIPT], {})
    last = worker.take()
    assert last.headers[LAST] and worker.report(last.headers[RECEIPT], {})
    assert dead_letters(site, 1)["a"]["x-death"][0]["reason"] == "delivery_limit"


def test_r58_a_job_beyond_its_maximum_age_is_told_before_it_ends(site):
    protect(site, "--max-age", "200ms", "--limit", "1000000")
    worker = Worker(site, "a")
    while LAST not in (held := worker.take()).headers:
        assert worker.report(held.headers[RECEIPT], {})
    assert worker.report(held.headers[RECEIPT], {})
    assert dead_letters(site, 1)["a"]["x-death"][0]["reason"] == "max_age"


def play(broker, seed):
    """Two connections take jobs and reconnect. Any of them reports any receipt that either has ever seen."""
    draw, queue = random.Random(seed), f"q{seed}"
    jobs = [f"{seed}.{number}" for number in range(8)]
    workers = [Worker(broker, *jobs, queue=queue), Worker(broker, queue=queue)]
    receipts, held, ended = {}, {}, {}  # The job and the holder of each receipt, and the last report of each job.
    while len(ended) < len(jobs):
        worker, step = draw.choice(workers), draw.random()
        if step < 0.4:
            if delivery := worker.get(queue, no_ack=False):
                job, receipt = delivery.body.decode(), delivery.headers[RECEIPT]
                assert job not in ended and receipt not in receipts and delivery.headers.get("x-last-error", job) == job
                receipts[receipt], held[receipt] = job, (worker, delivery.tag)
        elif step < 0.45:
            worker.call(0, 10, 50, struct.pack(">H", 200) + short("") + bytes(4), (10, 51))
            worker.s.close()
            workers[workers.index(worker)] = Worker(broker, queue=queue)
        elif receipts:
            receipt = draw.choice(list(receipts)[-draw.choice([3, 100]):])
            job, (holder, tag) = receipts[receipt], held.get(receipt, (None, 0))
            headers = draw.choice([{"x-retry-error": job}, {"x-retry-error": job, "x-retry-permanent": True},
                                   {"x-retry-done": True}, {"x-retry-delay": 1, "x-retry-free": True}])
            assert worker.report(receipt, headers) == (holder is worker), f"seed {seed}"
            if holder is worker:
                del held[receipt]
                draw.choice([worker.ack, worker.nack, lambda *_: None])(1, tag)
                if {"x-retry-done", "x-retry-permanent"} & set(headers):
                    ended[job] = headers
    given_up = {job: job for job, headers in ended.items() if "x-retry-error" in headers}
    letters = [until(lambda: workers[0].get("failed-messages"), "a dead letter") for _ in given_up]
    assert {one.body.decode(): one.headers["x-last-error"] for one in letters} == given_up, f"seed {seed}"
    until(lambda: broker.api(f"queues/%2F/{queue}")["messages"] == 0, f"seed {seed} has left no job")
    for worker in workers:
        with contextlib.closing(worker):
            worker.sync()


def test_r57_random_reports_reach_their_own_job_or_nothing(site):
    first = parameter("seed", 1)
    for seed in range(first, first + parameter("seeds", 20)):
        play(site, seed)
