"""Checks that a message which is read out of order costs about what it weighs.

It counts the bytes that the broker reads from files, which do not depend on the machine's speed.
"""
import contextlib
import random
import re
from pathlib import Path

import pytest

import sizing
from harness import Broker, until
from harness.client import connect, receive

pytestmark = pytest.mark.load
BYTES_MAX = 8000
COUNT, BATCH = 20_000, 1000
RETRY = ("retry", *sizing.PERSISTENT, "--size", "500", "--prefetch", "1000", "--retry-min", "1000",
         "--retry-jitter", "50")
# With more memory, the broker keeps the blocks that it reads often.
SMALL = ("--memory-limit-bytes", str(80 << 20))


@pytest.mark.parametrize("flags", [(), SMALL], ids=["default", "small"])
@pytest.mark.parametrize("kind", [
    "", "--planned", "--own-delay", "--queue-args x-message-ttl=3600000", "--consumers 10 --queues 10 --publishers 10",
    "--keys 10 --queue-args x-group-by=header:key x-isolate-suspects=true"])
def test_retries_with_jitter_read_little_and_keep_their_spread(kind, flags):
    with Broker(None, *flags) as broker:
        found = sizing.perf(broker, "--broker-pid", str(broker.pid), *RETRY, "--count", str(2 * COUNT), *kind.split())
    assert found["early"] == 0 and found["wait_p99_ms"] > 1400
    assert found["read_bytes_each"] < BYTES_MAX


def read_bytes(broker):
    return int(re.findall(r"rchar: (\d+)", Path(f"/proc/{broker.pid}/io").read_text())[0])


@contextlib.contextmanager
def reading_little(broker, count):
    before = read_bytes(broker)
    yield
    assert (read_bytes(broker) - before) / count < BYTES_MAX


def fail_some(broker, count, one_in, delay):
    """Fills a backlog with bodies of many sizes, and then works through it. Returns the bodies that have failed."""
    draw, failed = random.Random(1), []
    wire = connect(broker)
    wire.declare(1, "jobs", {"x-delayed-retry-min": 1000})
    for n in range(count):
        wire.publish(1, "", "jobs", b"%d " % n + bytes(draw.randrange(1500)), flush=n % BATCH == 0)
    until(lambda: wire.depth(1, "jobs") == count, "the backlog is not complete")
    wire.qos(1, BATCH)
    wire.consume(1, "jobs")
    for _ in range(count // BATCH):
        for delivery in receive(wire, BATCH):
            if draw.randrange(one_in):
                wire.ack(1, delivery.tag, flush=False)
                continue
            failed.append(delivery.body)
            wire.publish(1, "amq.retry", str(delivery.tag), b"", {
                "x-retry-delay": delay + draw.randrange(delay), "x-retry-error": "Service " + "ABCDE"[len(failed) % 5]})
        wire.flush()
    until(lambda: broker.api("queues/%2F/jobs")["messages_delayed"] == len(failed), "not all failures wait")
    wire.close()
    return failed


def retry_now(broker, count, **chosen):
    """Returns the bodies of the waiting messages that the filter chooses."""
    wire = connect(broker)
    wire.consume(1, "jobs", no_ack=True)
    assert broker.api("messages/%2F/retry", {"filter": chosen}, "POST")["affected"] == count
    bodies = [delivery.body for delivery in receive(wire, count)]
    wire.close()
    return bodies


@pytest.mark.parametrize("restart", [False, True])
def test_a_few_failures_in_a_backlog_are_read_without_their_neighbours(restart):
    with Broker(None, *SMALL) as broker:
        failed = fail_some(broker, 3 * COUNT, 50, 3_600_000)
        if restart:
            broker.stop()
            broker.start()
        with reading_little(broker, len(failed)):
            assert sorted(retry_now(broker, len(failed), queue="jobs")) == sorted(failed)


def test_a_retry_by_cause_reads_little_more_than_its_matches():
    with Broker(None, *SMALL) as broker:
        chosen = fail_some(broker, COUNT, 1, 3_600_000)[::5]
        with reading_little(broker, len(chosen)):
            assert sorted(retry_now(broker, len(chosen), cause="Service B")) == sorted(chosen)
