"""Checks that ack logs and segments shrink to what their live messages need.

    tools/test tests/fault/ack_logs.py [-k NAME]
"""
from pathlib import Path

import pytest

from harness import DEADLINE_S, check, until
from harness.client import connect, receive
from harness.small_machine import SmallMachine

pytestmark = pytest.mark.faults

RETRIES = {"x-delayed-retry-min": 3_600_000}


def queue_bytes(broker):
    try:
        return sum(path.stat().st_blocks * 512 for path in Path(broker.data, "queues").rglob("*.*"))
    except FileNotFoundError:
        return float("inf")


def fail(wire, delivery, text):
    wire.publish(1, "amq.retry", str(delivery.tag), b"", {"x-retry-error": text})


def deliver(broker, count, body):
    wire = connect(broker)
    wire.declare(1, "q", RETRIES)
    for _ in range(count):
        wire.publish(1, "", "q", body)
    wire.consume(1, "q")
    return wire, receive(wire, count)


def waiting_errors(broker, count):
    until(lambda: broker.api("queues/%2F/q")["messages_delayed"] == count, f"{count} messages should wait")
    return {item["last_error"] for item in broker.api("queues/%2F/q/delayed")["items"]}


@pytest.mark.parametrize("durability", ["fsync", "os"])
def test_one_waiting_message_keeps_only_its_own_space(broker, durability):
    broker.flags += ["--durability", durability]
    wire, deliveries = deliver(broker.start(), 4000, b"x" * 1000)
    fail(wire, deliveries[-100], "the last one")
    wire.ack(1, deliveries[-1].tag, multiple=True)
    until(lambda: queue_bytes(broker) <= 64 << 10, "the queue keeps the space of settled messages")
    check(broker.kill() == "", broker.log_end())
    check(waiting_errors(broker.start(), 1) == {"the last one"}, "the error text is lost")


def test_a_transient_queue_reports_the_space_that_it_keeps(broker):
    broker.flags += ["--tail-memory-bytes", str(4 << 20)]
    wire = connect(broker.start())
    wire.declare(1, "q", RETRIES, durable=False)
    for _ in range(20000):
        wire.publish(1, "", "q", b"x" * 1000)
    wire.flush()
    until(lambda: broker.api("queues/%2F/q")["disk_bytes"] > 4 << 20, "the messages stay in memory")
    wire.consume(1, "q")
    deliveries = receive(wire, 20000)
    for delivery in deliveries[::2500]:
        fail(wire, delivery, "it waits")
    wire.ack(1, deliveries[-1].tag, multiple=True)
    until(lambda: 0 < broker.api("queues/%2F/q")["disk_bytes"] < 256 << 10, "disk_bytes is wrong")


def test_a_start_keeps_no_error_texts_of_due_retries_in_memory(broker):
    wire, deliveries = deliver(broker.start(), 16000, b"x")
    for delivery in deliveries:
        fail(wire, delivery, "E" * 4000)
    wire.flush()
    waiting_errors(broker, 16000)
    wire.close()
    broker.api("queues/%2F/q/delayed/redeliver", {"all": True}, "POST")
    until(lambda: broker.api("queues/%2F/q")["messages_ready"] == 16000, "the retries have not returned")
    check(broker.stop() == 0, broker.log_end())
    broker.start()
    until(lambda: broker.api("queues/%2F/q")["messages_ready"] == 16000, "the retries have not returned")
    check(broker.peak_mib() < 48, f"the start took {broker.peak_mib()} MiB for 61 MiB of error texts")


def test_an_ack_log_beyond_4_gib_opens_in_128_mib_and_shrinks(broker):
    wire, deliveries = deliver(broker.start(), 50, b"x" * 1000)
    for delivery in deliveries:
        fail(wire, delivery, "E" * 4000)
    wire.flush()
    waiting_errors(broker, 50)
    check(broker.stop() == 0, broker.log_end())
    [log] = Path(broker.data, "queues").rglob("*.ack")
    with log.open("r+b") as file:   # The events appear again, on both sides of the limit of 32 bits.
        events = file.read()[64:]
        file.seek((1 << 32) - len(events) // 2)
        file.write(events)
    with SmallMachine(broker, 128):
        broker.start(10 * DEADLINE_S)
        check(waiting_errors(broker, 50) == {"E" * 4000}, "an error text is wrong")
        until(lambda: log.stat().st_size < 2 * len(events), "the ack log has not shrunk", 10 * DEADLINE_S)
        check(waiting_errors(broker, 50) == {"E" * 4000}, "an error text is wrong")
        check(broker.kill() == "", broker.log_end())
        check(waiting_errors(broker.start(), 50) == {"E" * 4000}, "an error text is wrong")
