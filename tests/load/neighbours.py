"""Measures the confirms of light publishers while the broker is busy, on a machine with 128 MiB.

Each worker has a neighbour that publishes one durable message every 50 ms. No confirm may take more than a third of
the time that the load lasts. The full size is five times the load with 1, 2 and 4 workers. There the chains must also
keep every confirm within 100 ms, which needs an otherwise idle machine.

    tools/test tests/load/neighbours.py
    TARRY_TEST_FULL_SIZE=1 tools/test tests/load/neighbours.py -n 0 -s --timeout 0
"""
import functools
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Callable

import pytest

from harness import DEADLINE_S, Broker, cases, check, parameter, until
from harness.client import connect
from harness.small_machine import SmallMachine
from harness.wire import Confirm, Wire, short, table

# A confirm waits for the disk and for a core, which other cases would take.
pytestmark = [pytest.mark.load, pytest.mark.alone]

FULL_SIZE = parameter("full_size", 0)
MEMORY_MIB = parameter("memory_mib", 128)
INTERVAL_S = 0.05
CHAIN_LIMIT_S = 0.1
HICCUP_S = 2.0   # a shared machine can stall this long by itself

Load = Callable[[], None]
Scenario = Callable[[Broker, int], Load]   # prepares a load, whose size it divides by the number


def send(wire: Wire, exchange: str, key: str, count: int, size: int = 100) -> None:
    wire.publish(1, exchange, key, bytes(size))
    message, wire.out = bytes(wire.out), bytearray()
    batch = max(1, (1 << 20) // len(message))
    for sent in range(0, count, batch):
        wire.s.sendall(message * min(batch, count - sent))


def wait_for_depth(wire: Wire, queue: str, count: int) -> None:
    depth = wire.depth(1, queue)
    while depth != count:
        time.sleep(0.02)
        until(lambda: wire.depth(1, queue) != depth, f"{queue} stays at {depth} of {count} messages")
        depth = wire.depth(1, queue)


def dead_letters_to(queue: str) -> dict[str, Any]:
    return {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}


def bind_queues(wire: Wire, count: int) -> list[str]:
    names = [f"target{n}" for n in range(count)]
    for name in names:
        wire.declare(1, name)
        wire.call(1, 50, 20, b"\0\0" + short(name) + short("amq.fanout") + b"\0\0" + table(None), (50, 21))
    return names


def eviction(broker: Broker, wire: Wire, ends: list[str], count: int) -> Load:
    """Returns a load that dead-letters everything in the source queues at once."""
    def load() -> None:
        policy = {"pattern": "^source", "definition": {"max-length": 0}}
        broker.api("policies/%2F/evict", policy, "PUT")
        for end in ends:
            wait_for_depth(wire, end, count)
    return load


def chain(length: int, count: int, broker: Broker, divisor: int) -> Load:
    wire = connect(broker)
    for n in range(length):
        wire.declare(1, f"source{n}", dead_letters_to(f"source{n + 1}" if n + 1 < length else "end"))
    wire.declare(1, "end")
    send(wire, "", "source0", count // divisor)
    wait_for_depth(wire, "source0", count // divisor)
    return eviction(broker, wire, ["end"], count // divisor)


def many_queues(broker: Broker, divisor: int) -> Load:
    wire, queues, count = connect(broker), 1000 // divisor, 1000
    wire.declare(1, "end")
    for n in range(queues):
        wire.declare(1, f"source{n}", dead_letters_to("end"))
        send(wire, "", f"source{n}", count)
    wait_for_depth(wire, f"source{queues - 1}", count)
    return eviction(broker, wire, ["end"], queues * count)


def letter_fan_out(broker: Broker, divisor: int) -> Load:
    wire, count = connect(broker), 30
    targets = bind_queues(wire, 500 // divisor)
    wire.declare(1, "source", {"x-dead-letter-exchange": "amq.fanout"})
    send(wire, "", "source", count, 50_000)
    wait_for_depth(wire, "source", count)
    return eviction(broker, wire, targets, count)


def publisher_fan_out(broker: Broker, divisor: int) -> Load:
    wire, count = connect(broker), 500
    targets = bind_queues(wire, 1000 // divisor)

    def load() -> None:
        send(wire, "amq.fanout", "", count, 1000)
        for target in targets:
            wait_for_depth(wire, target, count)
    return load


def drop_head(broker: Broker, divisor: int) -> Load:
    wire, count = connect(broker), 1_000_000 // divisor
    wire.declare(1, "end")
    wire.declare(1, "source", {"x-max-length": 10, **dead_letters_to("end")})

    def load() -> None:
        send(wire, "", "source", count + 10)
        wait_for_depth(wire, "end", count)
    return load


def heavy_publishers(broker: Broker, divisor: int) -> Load:
    wires, count = [connect(broker) for _ in range(16)], 4000 // divisor
    wires[0].declare(1, "end")

    def load() -> None:
        with ThreadPoolExecutor(len(wires)) as pool:
            list(pool.map(lambda wire: send(wire, "", "end", count, 16_000), wires))
        wait_for_depth(wires[0], "end", count * len(wires))
    return load


def purge(broker: Broker, divisor: int) -> Load:
    wire, count = connect(broker), 64_000 // divisor
    wire.declare(1, "source")
    send(wire, "", "source", count, 16_000)
    wait_for_depth(wire, "source", count)

    def load() -> None:
        wire.call(1, 50, 30, b"\0\0" + short("source") + b"\0", (50, 31))
    return load


def time_confirm(wire: Wire, queue: str) -> float:
    start = time.monotonic()
    wire.publish(1, "", queue, bytes(100), flush=True)
    events = wire.poll(DEADLINE_S)
    check(events and isinstance(events[0], Confirm) and events[0].ok, f"the neighbour got {events}")
    return time.monotonic() - start


def neighbour(wire: Wire, queue: str, ended: threading.Event, interval_s: float) -> list[float]:
    times = [time_confirm(wire, queue)]
    while not ended.wait(interval_s):
        times.append(time_confirm(wire, queue))
    return times


def measure(broker: Broker, load: Load, workers: int, interval_s: float = INTERVAL_S) -> tuple[float, list[float]]:
    """Returns the duration of the load and the sorted durations of the neighbours' confirms."""
    wires = {f"neighbour{n}": connect(broker) for n in range(workers)}
    for queue, wire in wires.items():
        wire.declare(1, queue)
        wire.confirm(1)
        time_confirm(wire, queue)
    ended = threading.Event()
    with ThreadPoolExecutor(workers) as pool:
        results = [pool.submit(neighbour, wire, queue, ended, interval_s) for queue, wire in wires.items()]
        start = time.monotonic()
        try:
            load()
        finally:
            ended.set()
        return time.monotonic() - start, sorted(took for result in results for took in result.result())


SCENARIOS: dict[str, Scenario] = {
    "chain of 20": functools.partial(chain, 20, 100_000),
    "chain of 5": functools.partial(chain, 5, 500_000),
    "many queues dead-letter": many_queues,
    "dead letters fan out": letter_fan_out,
    "publishes fan out": publisher_fan_out,
    "drop-head": drop_head,
    "heavy publishers": heavy_publishers,
    "purge": purge,
}


def run(name: str, workers: int, broker: Broker) -> None:
    broker.flags += ["--workers", str(workers)]
    with SmallMachine(broker, MEMORY_MIB) as machine:
        broker.start()
        duration, times = measure(broker, SCENARIOS[name](broker, 1 if FULL_SIZE else 5), workers)
        print(f"{name}, workers={workers}: {duration:.1f} s, peak {machine.peak_mib():.0f} MiB, {len(times)} confirms, "
              f"median {times[len(times) // 2] * 1000:.0f} ms, slowest {times[-1] * 1000:.0f} ms", flush=True)
    limit = CHAIN_LIMIT_S if FULL_SIZE and name.startswith("chain") else max(duration / 3, HICCUP_S)
    check(times[-1] <= limit, f"a confirm took {times[-1]:.3f} s of the load's {duration:.1f} s")


@cases({f"{name}, workers={workers}": functools.partial(run, name, workers)
        for name in SCENARIOS for workers in ((1, 2, 4) if FULL_SIZE else (2,))})
def test(case, broker):
    case(broker)
