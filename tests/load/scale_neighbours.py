"""Light clients that notice when the broker holds them up.

They run in a process of their own, so that the interpreter's lock does not make them wait for the load's client.
"""
import functools
import gc
import multiprocessing
import threading
import time
from multiprocessing.connection import Connection
from typing import Callable, NamedTuple

from harness import Broker, check
from harness.client import connect
from harness.process import end_with_parent
from harness.wire import Wire, short
from neighbours import INTERVAL_S, time_confirm
from scale_clients import STALL_S
from scale_cpu import thread_cpu_s, times_scheduled

PROBE_INTERVAL_S = 0.01
PINGS_TO_FIND_WORKER = 40


class Wait(NamedTuple):
    seconds: float
    waiter: str


def time_declaration(wire: Wire, queue: str, durable: bool) -> float:
    start = time.monotonic()
    wire.declare(1, queue, durable=durable)
    declared = time.monotonic()
    wire.call(1, 50, 40, b"\0\0" + short(queue) + b"\0", (50, 41))
    return max(declared - start, time.monotonic() - declared)


def find_worker(pid: int, wire: Wire) -> str:
    """Returns the thread that serves the connection. The broker must be idle."""
    before = times_scheduled(pid)
    for _ in range(PINGS_TO_FIND_WORKER):
        wire.qos(1, 0)
    after = times_scheduled(pid)
    return max(after, key=lambda thread: after[thread] - before.get(thread, 0))


def time_turn(pid: int, worker: str, wire: Wire) -> float:
    """Returns the CPU time that the worker used while a request that needs no other thread waited for it.

    A reading counts only if the answer is still missing after it. A delay of this process therefore cannot raise the
    result, and neither can a worker that waits for a core.
    """
    wire.method(1, 60, 10, bytes(7))
    first_s = last_s = reading_s = thread_cpu_s(pid, worker)
    while not wire.readable.poll(2):
        last_s, reading_s = reading_s, thread_cpu_s(pid, worker)
    wire.expect(1, 60, 11)
    return last_s - first_s


class Watcher:
    """Repeats one measurement on a thread."""

    def __init__(self, measure: Callable[[], float], interval_s: float) -> None:
        self.measure, self.interval_s = measure, interval_s
        self.lock = threading.Lock()   # held during a measurement
        self.samples: list[tuple[float, float]] = []   # the end of each measurement, and its result
        self.failure: Exception | None = None
        threading.Thread(target=self._run, daemon=True).start()

    def _run(self) -> None:
        while not self.failure:
            with self.lock:
                try:
                    result = self.measure()
                    self.samples.append((time.monotonic(), result))
                except Exception as failure:
                    self.failure = failure
            time.sleep(self.interval_s)

    def worst_since(self, start: float) -> float:
        with self.lock:
            return max((result for end, result in self.samples if end >= start), default=0)


def serve(broker: Broker, workers: int, parent: Connection) -> None:
    end_with_parent()
    gc.freeze()   # Collecting the objects inherited from pytest would look like a wait for the broker.
    pid = broker.pid
    # The broker gives consecutive connections, and consecutive queues, to its workers in turn.
    probes = [(find_worker(pid, wire), wire) for wire in [connect(broker) for _ in range(workers)]]
    publishers = {f"neighbour{n}": connect(broker) for n in range(workers)}
    for queue, wire in publishers.items():
        wire.declare(1, queue)
        wire.confirm(1)
        time_confirm(wire, queue)
    turns = [Watcher(functools.partial(time_turn, pid, *probe), PROBE_INTERVAL_S) for probe in probes]
    waits = {Watcher(functools.partial(time_confirm, wire, queue), INTERVAL_S): "(confirm)"
             for queue, wire in publishers.items()}
    for kind in ("transient", "durable"):
        declare = functools.partial(time_declaration, connect(broker), f"neighbour-{kind}", kind == "durable")
        waits[Watcher(declare, INTERVAL_S)] = f"({kind} queue)"
    while True:
        start = parent.recv()
        parent.send((max(watcher.worst_since(start) for watcher in turns),
                     max(Wait(watcher.worst_since(start), name) for watcher, name in waits.items()),
                     [repr(watcher.failure) for watcher in [*turns, *waits] if watcher.failure]))


class Neighbours:
    """Create it before any other client, because its process inherits the open sockets."""

    def __init__(self, broker: Broker, workers: int) -> None:
        context = multiprocessing.get_context("fork")
        self.pipe, other_end = context.Pipe()
        self.process = context.Process(target=serve, args=(broker, workers, other_end), daemon=True)
        self.process.start()
        other_end.close()

    def worst_since(self, start: float) -> tuple[float, Wait]:
        """Returns the longest turn and the longest wait that ended after this reading of the monotonic clock."""
        self.pipe.send(start)
        check(self.pipe.poll(STALL_S), "a neighbour gets no answer")
        turn_s, wait, failures = self.pipe.recv()
        check(not failures, f"a neighbour failed: {failures}")
        return turn_s, wait

    def close(self) -> None:
        self.process.kill()
        self.process.join()
        self.pipe.close()
