"""Measures what a broker with default settings takes on a small machine, for `tools/bench manual small`.

A measurement fails if the broker is killed or loses a message.
"""
import contextlib
import json
import os
import statistics
import subprocess
import time
from typing import Any, Iterator

from harness import PERF, Broker, check, holds_within
from harness.client import connect, receive
from harness.small_machine import MIB, SmallMachine
from harness.wire import Gone, Wire, short, table

QUEUE_STEP, QUEUES_MAX, CONNECTIONS_MAX = 100, 50_000, 10_000
WINDOW = ("--confirm-window", "1000")
PERSISTENT = ("--durable", "--persistent")


@contextlib.contextmanager
def small_broker(memory_mib: int) -> Iterator[Broker]:
    broker = Broker()
    try:
        with SmallMachine(broker, memory_mib, one_core=True):
            yield broker.start()
    finally:
        broker.end()


def perf(broker: Broker, *args: str, timeout: int = 120) -> Any:
    """Runs tarrymqperf on the cores that the broker does not use, if there are any."""
    cores = os.sched_getaffinity(0) - os.sched_getaffinity(broker.pid) or os.sched_getaffinity(0)
    return json.loads(subprocess.check_output(
        ["taskset", "-c", ",".join(map(str, cores)), PERF, *([] if "--confirm-window" in args else WINDOW),
         "--uri", f"amqp://guest:guest@127.0.0.1:{broker.amqp}/", "--json-only", *args], timeout=timeout))


def rate(broker: Broker, rounds: int, seconds: float, *args: str) -> float:
    return float(statistics.median(
        perf(broker, "--seconds", str(seconds), "--size", "1024", "--prefetch", "1000", "--ack-batch", "100", *args,
             "throughput")["received_per_s"] for _ in range(rounds)))


def queues(broker: Broker) -> str:
    """Adds durable queues with one message each until the broker refuses, and reads the messages after a kill."""
    wire = connect(broker)
    wire.call(1, 90, 10, b"", (90, 11))
    count = 0
    try:
        while count < QUEUES_MAX:
            names = [f"q{n}" for n in range(count, count + QUEUE_STEP)]
            for name in names:   # durable, no-wait
                wire.method(1, 50, 10, b"\0\0" + short(name) + b"\x12" + table(None), flush=False)
            for name in names:
                wire.publish(1, "", name, bytes(1000))
            wire.call(1, 90, 20, b"", (90, 21))
            count += QUEUE_STEP
    except Gone as why:
        check("memory_limit_bytes" in str(why), why)
    check(not broker.kill(), "the broker ended by itself")
    wire = connect(broker.start())
    for first in range(0, count, QUEUE_STEP):
        for n in range(first, first + QUEUE_STEP):
            wire.method(1, 60, 70, b"\0\0" + short(f"q{n}") + b"\1", flush=False)
        wire.flush()
        receive(wire, QUEUE_STEP)
    return f"{count:,}" + (" or more" if count == QUEUES_MAX else "")


def connections(broker: Broker) -> str:
    """Opens connections until the broker refuses. Each then publishes and consumes one message."""
    crowd: list[Wire] = []
    with contextlib.suppress(Gone):
        while len(crowd) < CONNECTIONS_MAX:
            crowd.append(connect(broker))
    crowd[0].declare(1, "work")
    for wire in crowd:
        wire.qos(1, 1)
        wire.consume(1, "work")
    for wire in crowd:
        wire.publish(1, "", "work", bytes(1000), flush=True)
    for wire in crowd:
        receive(wire, 1)
    check(len(crowd) == CONNECTIONS_MAX or "already open and connections_max" in broker.log(),
          "the broker refused nobody")
    return f"{len(crowd):,}" + (" or more" if len(crowd) == CONNECTIONS_MAX else "")


def largest_message(broker: Broker) -> str:
    """Starts at the default of max_message_bytes and halves the size until two messages at once get through."""
    size = 128 * MIB
    while size >= MIB:
        with contextlib.suppress(subprocess.CalledProcessError):
            if perf(broker, "--size", str(size), "--count", "2", "--publishers", "2", *PERSISTENT,
                    "throughput")["received"] == 2:
                return f"{size // MIB} MiB"
        size //= 2
    raise AssertionError("not even a message of 1 MiB gets through")


def grouped_backlog(broker: Broker, count: int, keys: int, order: str, *more: str) -> dict[str, float]:
    """Fills a queue with groups, kills the broker, lets it sort again, and takes every message in its key's order."""
    arguments = ["backlog", "--count", str(count), "--size", "100", "--keys", str(keys), "--prefetch", "1000",
                 "--ack-batch", "100", *PERSISTENT, *more, "--queue-args", "x-group-by=header:key",
                 f"x-group-order={order}"]

    def seconds_until_sorted(since: float) -> float:
        def is_sorted() -> bool:
            flow = broker.api("queues/%2F/tarrymqperf.0/flow")
            return bool(flow["groups"] > 0 and flow["unsorted"] == 0)

        check(holds_within(is_sorted, 1800), "the queue was not sorted")
        return time.monotonic() - since

    found = perf(broker, *arguments, "--fill-only", timeout=1800)
    seconds_until_sorted(0)
    groups = broker.api("queues/%2F/tarrymqperf.0/flow")["groups"]
    check(0.9 * keys < groups <= keys, f"{groups} groups for {keys} keys")
    check(not broker.kill(), "the broker ended by itself")
    began = time.monotonic()
    broker.start()
    sorted_per_s = count / seconds_until_sorted(began)
    found |= perf(broker, *arguments, "--drain-only", timeout=3600)
    return {**found, "sorted_per_s": sorted_per_s, "peak_bytes": broker.peak_mib() * MIB}
