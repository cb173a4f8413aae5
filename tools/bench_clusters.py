"""Measures several clusters on one etcd for `tools/bench manual clusters`.

A cgroup holds the three nodes of each cluster to the same share of a core, which stands for machines of its own. The
disk is shared, and etcd and the clients use the rest of the cores. Each cluster has one publisher and one consumer of
persistent messages of 1 KiB with confirms (T3), and tarrymqperf checks that each message arrives once and in order.
"""
import contextlib
import multiprocessing
import statistics
import time
from typing import Any, Iterable, Sequence

import measure
from clients import next_confirm
from cluster_rig import Cluster, run_apart
from harness import check
from harness.small_machine import share_of_a_core

Figures = dict[str, float]
COUNTS = (1, 2, 4)
SHARE = 0.2   # of a core, for each cluster


def medians(rounds: Iterable[Figures]) -> Figures:
    found = list(rounds)
    return {key: statistics.median(each[key] for each in found) for key in found[0]}


def load(clusters: Sequence[Cluster], seconds: float, victim: Cluster | None = None) -> Figures:
    """Loads the clusters at once. After a third of the time, it kills the leader of a further, loaded cluster."""
    def states() -> list[Any]:
        return [each.etcd.read("state", each.name) for each in clusters]

    def cpu_seconds() -> float:
        return float(sum(node.cpu_seconds() for each in clusters for node in each.nodes))

    leaders = [each.wait_until_in_sync() for each in [*clusters, *filter(None, [victim])]]
    before, cpu, began = states(), cpu_seconds(), time.monotonic()
    perfs = [measure.start_perf(leader, f"T3-{began}", *measure.SCENARIOS["T3"], "--seconds", seconds)
             for leader in leaders]
    found = {}
    if victim:
        time.sleep(seconds / 3)
        with measure.killed_leader(victim, leaders[-1]) as killed:
            found["failover_s"] = next_confirm(victim.running(), victim.check_alive) - killed
        perfs.pop().end()
    results = [measure.result_of(perf) for perf in perfs]
    check(all(perf.process.returncode == 0 for perf in perfs), f"tarrymqperf found a fault: {results}")
    check(states() == before, "a cluster has changed its leader or its nodes in sync")
    rate = sum(result["received_per_s"] for result in results)
    return {**found, "received_per_s": rate, "each_per_s": rate / len(clusters),
            "cores_each": (cpu_seconds() - cpu) / (time.monotonic() - began) / len(clusters),
            **{key: max(result[key] for result in results) for key in ("confirm_p99_us", "confirm_max_us")}}


def figures(rounds: int = 3, seconds: float = 3, share: float = SHARE) -> tuple[dict[int, Figures], Figures]:
    """Returns the figures by the number of loaded clusters, and those of the others while one of four fails over.

    Both have the keys of load(), and `ratio`. In the first, that compares the total rate with one cluster's in the
    same round. In the second, it compares each cluster's rate with that of four without a failover.
    """
    results = multiprocessing.get_context("fork").SimpleQueue()

    def case(top: Cluster) -> None:
        top.prepare(size=0)
        clusters = [top.beside(f"part{number}", workers=1) for number in range(max(COUNTS))]
        with contextlib.ExitStack() as stack:
            for each in clusters:
                stack.enter_context(share_of_a_core(each.nodes, share))
                each.start()
            load(clusters, 1)   # The first messages pay for new memory and files.
            growth, failovers = [], []
            for _ in range(rounds):
                growth.append({count: load(clusters[:count], seconds) for count in COUNTS})
                for found in growth[-1].values():
                    found["ratio"] = found["received_per_s"] / growth[-1][1]["received_per_s"]
                failovers.append(load(clusters[:-1], seconds, clusters[-1]))
                failovers[-1]["ratio"] = failovers[-1]["each_per_s"] / growth[-1][max(COUNTS)]["each_per_s"]
                clusters[-1].start()
        results.put(({count: medians(each[count] for each in growth) for count in COUNTS}, medians(failovers)))

    run_apart(case)
    return results.get()
