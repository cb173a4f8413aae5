#!/usr/bin/python3
"""Rejects one message until it is dead-lettered, and then shows how a breaker spares the retries during an outage.

It starts a temporary broker for that. tools/run --demo calls it.

    tools/demo.py BROKER [FLAGS FOR THE BROKER...]
"""
import os
import signal
import subprocess
import sys
import tempfile
import time

import pika

# The package harness needs pytest, which the demo does without.
sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "tests", "harness"))
from ports import free_ports  # noqa: E402

LIMIT, MIN_MS, MULTIPLIER, MAX_MS = 5, 200, 2, 3000
PAYMENTS, BREAKER_FAILURES, OUTAGE_S = 200, 5, 2
DEADLINE_S, HANG_S, STOP_S = 40, 120, 20


def planned_ms(attempt: int) -> int:
    return min(MIN_MS * MULTIPLIER ** (attempt - 1), MAX_MS)


def show_retries(port: int) -> int:
    connection = pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port))
    channel = connection.channel()
    channel.confirm_delivery()
    channel.queue_declare("failed-messages", durable=True)
    channel.queue_declare("orders", durable=True, arguments={
        "x-delayed-retry-min": MIN_MS,
        "x-delayed-retry-multiplier": MULTIPLIER,
        "x-delayed-retry-max": MAX_MS,
        "x-delivery-limit": LIMIT,
        "x-dead-letter-exchange": "",
        "x-dead-letter-routing-key": "failed-messages"})
    print("Queue 'orders' retries after %d ms and doubles the delay each time, up to %d ms.\n"
          "After %d redeliveries, it moves a rejected message to 'failed-messages'." % (MIN_MS, MAX_MS, LIMIT))
    channel.basic_publish("", "orders", b"order 4711", pika.BasicProperties(delivery_mode=2))
    print("The demo publishes 'order 4711' and rejects every delivery:\n")
    print("delivery  x-delivery-count  planned delay  real delay")

    rejected_at = None
    early = wrong = 0
    attempt = 0
    begin = time.monotonic()
    for method, properties, _ in channel.consume("orders", inactivity_timeout=0.05):
        if method is None:
            if attempt > LIMIT or time.monotonic() - begin > DEADLINE_S:
                break
            continue
        now = time.monotonic()
        count = (properties.headers or {}).get("x-delivery-count", 0)
        attempt += 1
        wrong += count != attempt - 1
        if rejected_at is None:
            print("%8d  %16s  %13s  %10s" % (attempt, "-", "-", "-"))
        else:
            real = (now - rejected_at) * 1000
            early += real < planned_ms(attempt - 1)
            print("%8d  %16d  %10d ms  %7.1f ms" % (attempt, count, planned_ms(attempt - 1), real))
        rejected_at = time.monotonic()
        channel.basic_reject(method.delivery_tag, requeue=True)
        if attempt > LIMIT:
            break
    channel.cancel()

    dead = None
    while dead is None and time.monotonic() - begin < DEADLINE_S:
        method, properties, body = channel.basic_get("failed-messages", auto_ack=True)
        if method is not None:
            dead = (properties, body)
        else:
            connection.process_data_events(time_limit=0.02)
    if dead is None:
        print("\nNo dead letter arrived.")
        return 1
    print("\nThe message exceeded the delivery limit and is now in 'failed-messages':")
    print("  body     %s" % dead[1].decode())
    death = dead[0].headers["x-death"][0]
    for key in sorted(death):
        print("  x-death  %-14s %s" % (key, death[key]))
    connection.close()
    well = attempt == LIMIT + 1 and not early and not wrong and death["reason"] == "delivery_limit"
    print("\n%s: %d deliveries, %d early, reason %s" % ("done" if well else "WRONG", attempt, early, death["reason"]))
    return 0 if well else 1


def show_outage(port: int) -> int:
    connection = pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port))
    channel = connection.channel()
    channel.queue_declare("payments", arguments={
        "x-delayed-retry-delays": "100ms,200ms,200ms",
        "x-breaker-failures": BREAKER_FAILURES,
        "x-dead-letter-exchange": "",
        "x-dead-letter-routing-key": "failed-messages"})
    for number in range(PAYMENTS):
        channel.basic_publish("", "payments", b"payment %d" % number)
    print(f"\nQueue 'payments' has {PAYMENTS} messages and retries for only 0.5 s, but the bank is down for"
          f" {OUTAGE_S} s.\nWith x-breaker-failures: {BREAKER_FAILURES}, the broker notices the outage:\n")

    channel.basic_qos(prefetch_count=1)
    failed = paid = 0
    begin = time.monotonic()
    for method, _, _ in channel.consume("payments", inactivity_timeout=DEADLINE_S):
        if method is None:
            break
        seconds = time.monotonic() - begin
        if seconds < OUTAGE_S or failed <= BREAKER_FAILURES:  # Even a slow machine shows a probe.
            failed += 1
            channel.basic_reject(method.delivery_tag, requeue=True)
            if failed == BREAKER_FAILURES:
                print(f"{seconds:5.1f} s  {failed} different messages have failed, so the breaker opens")
            elif failed > BREAKER_FAILURES:
                print(f"{seconds:5.1f} s  a probe fails, which costs no retry")
            continue
        paid += 1
        channel.basic_ack(method.delivery_tag)
        if paid == 1:
            print(f"{seconds:5.1f} s  a probe succeeds, so the breaker closes")
        if paid == PAYMENTS:
            break
    dead = channel.queue_declare("failed-messages", passive=True).method.message_count
    connection.close()
    well = paid == PAYMENTS and dead == 0
    print(f"\n{'done' if well else 'WRONG'}: {paid} of {PAYMENTS} paid, {dead} dead letters, {failed} failed calls")
    return 0 if well else 1


def main() -> int:
    if len(sys.argv) < 2:
        print(__doc__, file=sys.stderr)
        return 2
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    signal.signal(signal.SIGALRM, lambda *_: sys.exit(f"The demo did not end within {HANG_S} s."))
    signal.alarm(HANG_S)
    amqp, http = free_ports(2)
    with tempfile.TemporaryDirectory() as data, tempfile.TemporaryFile("w+", errors="replace") as log:
        broker = subprocess.Popen(["setpriv", "--pdeathsig", "TERM", sys.argv[1], "--data-dir", data,
                                   "--amqp-port", str(amqp), "--http-port", str(http), *sys.argv[2:]],
                                  stdout=subprocess.PIPE, stderr=log, start_new_session=True)
        try:
            ready = broker.stdout and b" ready: " in broker.stdout.readline()
            status = (show_retries(amqp) or show_outage(amqp)) if ready else 1
        finally:
            broker.terminate()
            try:
                broker.wait(STOP_S)
            except subprocess.TimeoutExpired:
                broker.kill()
            if broker.wait() != 0:
                status = 1
                log.seek(0)
                sys.stderr.write(log.read())
    return status


sys.exit(main())
