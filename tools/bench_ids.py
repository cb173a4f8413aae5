"""Measures queues with job ids for `tools/bench manual ids`. Messages are persistent and have 100 bytes."""
import itertools
import random
import statistics
import struct
import time
from typing import Any, Iterable

import measure
import sizing
from clients import next_confirm
from cluster_rig import Cluster
from harness import Broker, check, until
from harness.client import connect
from harness.small_machine import MIB, SmallMachine
from harness.wire import Confirm, Unconfirmed

QUEUE, DAY_MS, PATIENCE_S = "tarrymqperf.0", 86_400_000, 3600
DUE, IDS = {"x-job-due-by": "header:due"}, {"x-job-id-by": "header:key"}
Headers = dict[str, int]
pack = struct.Struct(">q").pack


def send(broker: Broker, messages: Iterable[Headers], batch: int = 10_000) -> None:
    """Waits for the confirms of each batch. All messages have the same headers, so only their values are encoded."""
    def is_confirmed() -> bool:
        for event in wire.poll(1):
            check(isinstance(event, Confirm) and event.ok, event)
            unconfirmed.settle(event)
        return len(unconfirmed) == 0

    wire, unconfirmed, rest = connect(broker), Unconfirmed(), iter(messages)
    wire.confirm(1)
    while some := list(itertools.islice(rest, batch)):
        wire.publish(1, "", QUEUE, bytes(100), dict.fromkeys(some[0], -1))
        form = bytes(wire.out).replace(b"%", b"%%").replace(pack(-1), b"%b")
        wire.out[:] = form * len(some) % tuple(pack(value) for headers in some for value in headers.values())
        wire.flush()
        unconfirmed.sent += len(some)
        until(is_confirmed, "a confirm is missing", PATIENCE_S, pause_s=0)
    wire.close()


def jobs(keys: Iterable[int], planned: bool) -> Iterable[Headers]:
    """Planned jobs are due at random times of the next month."""
    now_ms = int(time.time() * 1000)
    return ({"key": key, "due": now_ms + random.randrange(DAY_MS, 30 * DAY_MS) if planned else 0} for key in keys)


def expect(broker: Broker, count: int) -> None:
    def held() -> int:
        queue = broker.api(f"queues/%2F/{QUEUE}")
        return int(queue["messages"])

    until(lambda: held() == count, lambda: f"the queue has {held()} messages instead of {count}")


def await_rest(broker: Broker) -> None:
    """Waits for the work that the broker has put off."""
    def rests() -> bool:
        before = broker.cpu_seconds()
        time.sleep(2)
        return broker.cpu_seconds() - before < 0.025

    until(rests, "the broker stays busy", PATIENCE_S)


def failover_seconds(cluster: Cluster, count: int, planned: bool, with_ids: bool, rounds: int) -> float:
    """Returns the time from the kill of the leader until the queue confirms a publish."""
    def once() -> float:
        with measure.killed_leader(cluster, cluster.start()[0]) as began:
            next_confirm(cluster.running(), cluster.check_alive)
            send(cluster.running()[0], jobs([count - 1], planned))
            return float(time.monotonic() - began)

    connect(cluster.leader()).declare(1, QUEUE, DUE | IDS if with_ids else DUE)
    send(cluster.leader(), jobs(range(count), planned))
    seconds = statistics.median(once() for _ in range(rounds))
    expect(cluster.leader(), count if with_ids else count + rounds)
    return seconds


def in_128_mib(count: int, settled: bool) -> dict[str, Any]:
    """Publishes the ids, kills the broker, and checks that it still knows a sample of them."""
    broker = Broker()
    try:
        with SmallMachine(broker, 128, one_core=True) as machine:
            window: dict[str, Any] = {"x-job-window": DAY_MS} if settled else {}
            connect(broker.start()).declare(1, QUEUE, {**IDS, "x-job-keep": "first", **window})
            found = sizing.perf(broker, "throughput", "--count", str(count), "--keys", str(count), "--keys-in-turn",
                                "--size", "100", "--bare", "--consumers", str(int(settled)), "--prefetch", "1000",
                                "--ack-batch", "100", "--keep-queues", *sizing.PERSISTENT, timeout=PATIENCE_S)
            check(found["confirmed"] == count, found)
            await_rest(broker)
            found["disk_bytes"] = broker.disk_mib() * MIB
            check(not broker.kill(), "the broker ended by itself")
            began = time.monotonic()
            send(broker.start(), [{"key": count}])
            found["wait_s"] = time.monotonic() - began
            send(broker, ({"key": key} for key in range(0, count, 997)))
            expect(broker, 1 if settled else count + 1)
            check(machine.cgroup, "without a cgroup, the page cache has no limit")
            return {**found, "peak_bytes": machine.peak_mib() * MIB}
    finally:
        broker.end()
