"""Runs one case of scale.py at one size on a new broker, and measures its steps."""
import contextlib
import dataclasses
import os
import shutil
import time
from typing import Callable, Iterator, NamedTuple

from harness import Broker, check, skip
from scale_clients import STALL_S, Amqp, Api
from scale_cpu import process_cpu_s, wait_until_idle
from scale_neighbours import Neighbours, Wait


@dataclasses.dataclass
class Step:
    cpu_s: float   # the CPU time of all the broker's threads
    turn_s: float = 0   # the most CPU time that a worker used while a request waited for it
    wait: Wait = Wait(0, "")   # the longest of all neighbours


class Trial:
    def __init__(self, broker: Broker, workers: int) -> None:
        self.broker, self.workers = broker, workers
        self.steps: dict[str, Step] = {}
        self.clients = contextlib.ExitStack()

    def __enter__(self) -> "Trial":
        if not os.path.exists("/proc/self/schedstat"):
            skip("the kernel does not report the CPU time of threads")
        shutil.rmtree(self.broker.data, ignore_errors=True)
        self.broker.start()
        try:
            self._attach()
        except BaseException:
            self.clients.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        failure = self.broker.kill()
        self.clients.close()
        check(not failure, failure)

    def _attach(self) -> None:
        wait_until_idle(self.broker.pid)
        self.neighbours = self.clients.enter_context(contextlib.closing(Neighbours(self.broker, self.workers)))
        self.neighbours.worst_since(0)   # They answer once they have connected.
        self.http = Api(self.broker.http)

    def connect(self, vhost: str = "/") -> Amqp:
        return self.clients.enter_context(contextlib.closing(Amqp(self.broker.amqp, vhost)))

    @contextlib.contextmanager
    def step(self, label: str) -> Iterator[None]:
        """Measures the enclosed work, including what the broker goes on to do in the background."""
        pid = self.broker.pid
        wait_until_idle(pid)
        before_s, start = process_cpu_s(pid), time.monotonic()
        yield
        wait_until_idle(pid)
        self.steps[label] = Step(process_cpu_s(pid) - before_s, *self.neighbours.worst_since(start))

    def restart(self, label: str, *arguments: str) -> None:
        """Closes all clients, stops the broker, and measures its next start."""
        self.clients.close()
        check(self.broker.stop(STALL_S) == 0, "the broker did not stop cleanly")
        self.broker.flags += arguments
        self.broker.start(STALL_S)
        self._attach()
        self.steps[label] = Step(process_cpu_s(self.broker.pid))


class Case(NamedTuple):
    name: str
    scenario: Callable[[Trial, int], None]
    quick_size: int   # 0 leaves the case out of the quick run
    full_size: int
