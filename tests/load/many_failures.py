"""Counts, searches and redrives a large backlog of failures on a small machine (retry-spec 46 to 49).

    tools/test tests/load/many_failures.py    # 100,000 waiting retries
    tools/bench manual failures               # a million, with the times
"""
import threading
import time

import pytest

import sizing
from harness import check, until
from harness.client import connect, receive

pytestmark = pytest.mark.load
BATCH = 5000


def fail_all(broker, count):
    """One message in ten gets an error text. The delays have jitter, so their order is not that of the log."""
    wire = connect(broker)
    wire.declare(1, "mail", {"x-delayed-retry-min": 7_200_000, "x-delayed-retry-jitter": 50})
    wire.consume(1, "mail")
    for first in range(0, count, BATCH):
        for n in range(first, first + BATCH):
            wire.publish(1, "", "mail", b'{"order": %d, "note": "%s"}' % (n, b"x" * 150))
        wire.flush()
        for n, delivery in enumerate(receive(wire, BATCH), first):
            if n % 10:
                wire.nack(1, delivery.tag, flush=False)
            else:
                wire.publish(1, "amq.retry", str(delivery.tag), b"", {"x-retry-error": f"SMTP 421 for order {n}"})
    wire.flush()
    until(lambda: broker.api("queues/%2F/mail")["messages_delayed"] == count, "not all messages wait")
    wire.close()
    # The queue stores things in order, so this confirm says that the rejections will survive a kill.
    broker.request("POST", "/api/exchanges/%2F/amq.default/publish",
                   {"routing_key": "mail", "payload": "", "payload_encoding": "string", "properties": {}})


def longest_wait_s(broker, work):
    """Runs `work`, and returns how long the busy queue has kept another client waiting at most."""
    wire, done, waits = connect(broker), threading.Event(), [0.0]

    def ask():
        while not done.wait(0.002):
            began = time.monotonic()
            wire.depth(1, "mail")
            waits.append(time.monotonic() - began)

    asking = threading.Thread(target=ask)
    asking.start()
    try:
        work()
    finally:
        done.set()
        asking.join()
    return max(waits)


def measure(broker, count):
    """Returns the seconds that each request takes. It fails if an answer is wrong."""
    found = {}

    def timed(name, path, body=None):
        began = time.monotonic()
        answer = broker.request("GET" if body is None else "POST", "/api/" + path, body, timeout=600).body
        found[name] = time.monotonic() - began
        return answer

    def count_causes(name):
        counts = {row["cause"]: row["waiting"] for row in timed(name, "failures")["causes"]}
        check(counts == {"No error text": count // 10 * 9, "SMTP 421 for order *": count // 10}, counts)

    def search():
        check(len(timed("find", "messages?state=any&text=4711")["items"]) == 1, "the order was not found")
        check(timed("list", "messages?error=SMTP")["matched"]["waiting"] == count // 10, "the list is wrong")

    fail_all(broker, count)
    count_causes("first")
    count_causes("again")
    check(not broker.kill(), "the broker ended by itself")
    broker.start()
    count_causes("restarted")
    found["held_up"] = longest_wait_s(broker, search)
    done = timed("retry", "messages/%2F/retry", {"filter": {"cause": "SMTP 421 for order *"}, "rate": 1000})
    check(done["affected"] == count // 10, done)
    return {**found, "peak_bytes": broker.peak_mib() * 2**20}


def test_a_backlog_of_failures_is_counted_and_searched_in_128_mib():
    with sizing.small_broker(128) as broker:
        measure(broker, 100_000)
