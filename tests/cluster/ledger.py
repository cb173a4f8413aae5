"""Lets faults hit three daemons and their etcd under load, and keeps a ledger of what clients were promised.

    TARRY_TEST_FAULTS=1000 tools/test tests/cluster/ledger.py --timeout 0 -n 0 -s

A round has several faults. While each lasts, the remaining nodes must confirm a publish. After each round the clients
stop, the stores of all nodes are compared, and the queues and definitions are compared with the ledger. README.md
lists the checks and the parameters. The seed fixes the order of the faults, but not their timing.
"""
import collections
import random
import re
import statistics
import time
from pathlib import Path

import pytest

from clients import next_confirm
from cluster_rig import Cluster, run_apart
from harness import check, parameter
from ledger_audit import audit, final_audit, raise_faults
from ledger_faults import Fault, Faults, schedule
from ledger_load import LARGE_MESSAGE_BYTES, Load
from network import is_isolated

pytestmark = pytest.mark.cluster
ROUNDS_PER_ARCHIVE = 5


class Run:
    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.cluster, self.chance, lease_s = cluster, random.Random(seed), parameter("lease_seconds", 2)
        self.schedule = schedule(parameter("faults", 8), self.chance, parameter("only_faults", ""))
        for node in cluster.prepare(etcd_size=parameter("etcd_members", 3), cluster_lease_seconds=lease_s,
                                    cluster_follower_timeout_ms=parameter("follower_timeout_ms", 1000), workers=2,
                                    large_message_bytes=LARGE_MESSAGE_BYTES):
            node.allow_power_cuts()
        cluster.start()
        self.load = Load(cluster.nodes, seed, parameter("pace_ms", 15.0) / 1000)
        self.faults = Faults(cluster, self.chance, lease_s)
        self.outages: dict[str, list[float]] = collections.defaultdict(list)

    def watch(self) -> None:
        self.cluster.check_alive()
        raise_faults(self.load.book)

    def watch_outage(self) -> None:
        """If only one node of the in-sync set is left and it has restarted, it rightly waits for another."""
        self.watch()
        if time.monotonic() - self.faults.began < 5 or all(node.is_up for node in self.cluster.nodes):
            return
        in_set = [self.cluster.named(name) for name in (self.cluster.etcd.read("state") or {}).get("in_sync", [])]
        left = [node for node in in_set if node.is_up]
        if len(left) == 1 and (self.cluster.etcd.read(f"nodes/{left[0]}") or {}).get("lacks_witness"):
            self.load.book.counts["starts of a witness"] += 1
            next(node for node in in_set if not node.is_up).launch()

    def strike(self, fault: Fault) -> None:
        confirmed = self.load.confirmed()
        self.cluster.wait_for(lambda: self.load.book.faults or self.load.confirmed() > confirmed + 20,
                              "the clients get confirms")
        leader = self.cluster.leader()
        self.faults.linger(0.3)
        self.note(f"{fault.__name__} while {leader} leads")
        for survivors in fault(self.faults, leader):
            self.outages[fault.__name__].append(next_confirm(survivors, self.watch_outage) - self.faults.began)
        self.note(f"a confirm came after {self.outages[fault.__name__][-1]:.2f} s")
        self.cluster.etcd.start()
        for node in self.cluster.nodes:
            if not node.is_up:
                node.launch()
        for node in self.cluster.nodes:
            node.wait_until_ready()

    def note(self, text: str) -> None:
        line = f"{time.strftime('%H:%M:%S')}.{int(time.time() * 1000) % 1000:03d} {text}"
        with open(self.cluster.dir / "faults", "a") as file:
            print(line, file=file)
        print(line, flush=True)

    def play(self) -> None:
        began, size = time.monotonic(), parameter("faults_per_round", 10)
        for number, first in enumerate(range(0, len(self.schedule), size), 1):
            faults = self.schedule[first:first + size]
            with self.load.running():
                for fault in faults:
                    self.strike(fault)
                self.cluster.wait_for_status(lambda status: all(member["in_sync"] for member in status["members"]),
                                             "all nodes are in sync under load")
            lines = self.cluster.compare_stores()
            audit(self.load, self.chance.choice(self.cluster.nodes), with_archive=number % ROUNDS_PER_ARCHIVE == 0)
            print(f"round {number}: {first + len(faults)} faults, {self.load.confirmed()} confirmed, equal digests of "
                  f"{lines} lines, {time.monotonic() - began:.0f} s", flush=True)
        final_audit(self.load, self.chance.choice(self.cluster.nodes))
        self.cluster.compare_stores()
        for node in self.cluster.nodes:
            reports = re.finditer(rb"^.*is damaged.*$", Path(node.log_path).read_bytes(), re.M)
            excused = self.faults.excused[node]
            damage = [line[0] for line in reports if not any(line.start() in part for part in excused)]
            check(not damage, f"{node} has reported damage: {damage[:3]}")

    def report(self) -> None:
        print(f"{'fault':32} count   seconds until the next confirm: median, maximum")
        for name, seconds in sorted(self.outages.items()):
            print(f"{name:32} {len(seconds):5} {statistics.median(seconds):7.2f} {max(seconds):7.2f}")
        counts = {**self.load.book.counts, "unsynced writes undone": self.faults.lost_writes,
                  "in order": len(self.load.book.order.done)}
        print(", ".join(f"{count} {what}" for what, count in sorted(counts.items())))
        print(self.load.book.ids.summary())


def ledger(cluster: Cluster) -> None:
    seed = parameter("seed", random.randrange(1 << 24))
    print(f"seed {seed}", flush=True)
    if not is_isolated():
        print("No link is cut, because this machine does not allow network namespaces.")
    run = Run(cluster, seed)
    try:
        run.play()
    finally:
        run.report()


def test_ledger() -> None:
    run_apart(ledger)
