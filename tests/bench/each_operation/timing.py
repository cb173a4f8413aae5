"""Measures the CPU time that a broker spends on one operation."""
import contextlib
import ctypes
import os
import re
import resource
import statistics
import time
from typing import Iterator

from harness import check

from .world import Recipe, World

SAMPLE_NS = 10e6   # the CPU time that one broker's operations should take in one round
FEW = 20
SETTLE_MAX_S = 0.5
BUSY = re.compile(rb"\) [RD] ")


class Meter:
    def __init__(self, world: World) -> None:
        self.world, self.tasks = world, f"/proc/{world.broker.pid}/task"
        clock = ctypes.c_int()
        check(ctypes.CDLL(None).clock_getcpuclockid(world.broker.pid, ctypes.byref(clock)) == 0, "no CPU clock")
        self.clock = clock.value
        self.idle_share = 0.0    # of a core, between the broker's larger periodic tasks
        self.spent_ns = 0.0
        self.each_ns = 0.0       # for an operation of the last batch

    def read(self) -> int:
        return time.clock_gettime_ns(self.clock)

    def is_busy(self) -> bool:
        for task in os.listdir(self.tasks):
            with contextlib.suppress(OSError), open(f"{self.tasks}/{task}/stat", "rb", buffering=0) as stat:
                if BUSY.search(stat.read(100)):
                    return True
        return False

    def settle(self) -> int:
        """Reads the clock once no thread runs or waits for the disk. It lags behind a thread that is running."""
        end = time.monotonic() + SETTLE_MAX_S
        while True:
            before = self.read()
            time.sleep(0.0002)
            if not self.is_busy() and self.read() == before or time.monotonic() > end:
                return self.read()

    def learn_idle_share(self) -> None:
        def share() -> float:
            began, before = time.monotonic_ns(), self.read()
            time.sleep(0.02)
            return (self.read() - before) / (time.monotonic_ns() - began)

        self.settle()
        self.idle_share = statistics.median(share() for _ in range(9))

    @contextlib.contextmanager
    def timer(self, recipe: Recipe) -> Iterator[None]:
        def tools_ns() -> float:
            usage = resource.getrusage(resource.RUSAGE_CHILDREN)
            return (usage.ru_utime + usage.ru_stime) * 1e9 * recipe.tool

        before, began = self.settle() + tools_ns(), time.monotonic_ns()
        yield
        spent = self.settle() + tools_ns() - before
        self.spent_ns += max(spent - self.idle_share * (time.monotonic_ns() - began), spent / 10)

    def batch(self, recipe: Recipe, count: int) -> None:
        before = self.spent_ns
        self.world.play(recipe, count, self.timer(recipe))
        self.each_ns = max(1, (self.spent_ns - before) / count)

    def warm_up(self, recipe: Recipe) -> None:
        self.each_ns = SAMPLE_NS
        if not recipe.tool:   # Each command starts cold anyway.
            self.batch(recipe, 1)
        if self.each_ns < SAMPLE_NS / 10 and recipe.most > FEW and not recipe.count:   # The first ran on cold caches.
            self.batch(recipe, FEW)

    def sample(self, recipe: Recipe, scale: float) -> float:
        """Returns the microseconds for one operation. Their number does not depend on how busy the machine is."""
        fitting = max(1, int(scale * (recipe.count or SAMPLE_NS / self.each_ns)))
        count = fitting if recipe.count else min(fitting, recipe.most)
        batches = max(1, min(fitting // count, int(scale * max(1, 3 // count))))
        self.spent_ns = 0
        for _ in range(batches):
            self.batch(recipe, count)
        return self.spent_ns / (count * batches) / 1e3
