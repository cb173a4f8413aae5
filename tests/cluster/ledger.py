#!/usr/bin/python3
"""Lets faults hit three daemons and their etcd under load, and keeps a ledger of what clients were promised.

    tests/cluster/ledger.py --broker build/release/tarrymq --faults 1000 [--seed N] [--only pause]

A round has several faults. While each lasts, the remaining nodes must confirm a publish. After each round the clients
stop, the stores of all nodes are compared, and the queues and definitions are compared with the ledger. README.md
lists the checks. The seed fixes the order of the faults, but not their timing.
"""
import argparse
import collections
import os
import random
import statistics
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "support"))
from broker_cases import Skip, check  # noqa: E402
from clients import next_confirm  # noqa: E402
from harness import Cluster, temporary_cluster  # noqa: E402
from ledger_audit import audit, final_audit, raise_faults  # noqa: E402
from ledger_faults import Fault, Faults, schedule  # noqa: E402
from ledger_load import LARGE_MESSAGE_BYTES, Load  # noqa: E402
from network import is_isolated, isolate  # noqa: E402

ROUNDS_PER_ARCHIVE = 5


class Run:
    def __init__(self, cluster: Cluster, options: argparse.Namespace) -> None:
        self.cluster, self.options, self.chance = cluster, options, random.Random(options.seed)
        self.schedule = schedule(options.faults, self.chance, options.only)
        for node in cluster.prepare(etcd_size=options.etcd_members, cluster_lease_seconds=options.lease_seconds,
                                    cluster_follower_timeout_ms=options.follower_timeout_ms, workers=2,
                                    large_message_bytes=LARGE_MESSAGE_BYTES):
            node.allow_power_cuts()
        cluster.start()
        self.load = Load(cluster.nodes, options.seed, options.pace_ms / 1000)
        self.faults = Faults(cluster, self.chance, options.lease_seconds)
        self.outages: dict[str, list[float]] = collections.defaultdict(list)

    def watch(self) -> None:
        self.cluster.check_alive()
        raise_faults(self.load.book)

    def strike(self, fault: Fault) -> None:
        confirmed = self.load.confirmed()
        self.cluster.wait_for(lambda: self.load.book.faults or self.load.confirmed() > confirmed + 20,
                              "the clients get confirms")
        leader = self.cluster.leader()
        self.faults.linger(0.3)
        self.note(f"{fault.__name__} while {leader} leads")
        for survivors in fault(self.faults, leader):
            self.outages[fault.__name__].append(next_confirm(survivors, self.watch) - self.faults.began)
        self.note(f"a confirm came after {self.outages[fault.__name__][-1]:.2f} s")
        self.cluster.etcd.start()
        for node in self.cluster.nodes:
            if not node.process:
                node.launch()
        for node in self.cluster.nodes:
            node.wait_until_ready()

    def note(self, text: str) -> None:
        line = f"{time.strftime('%H:%M:%S')}.{int(time.time() * 1000) % 1000:03d} {text}"
        with open(self.cluster.dir / "faults", "a") as file:
            print(line, file=file)
        if self.options.verbose:
            print(line, flush=True)

    def play(self) -> None:
        began, size = time.monotonic(), self.options.faults_per_round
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
            damage = [line for line in node.log().splitlines() if "is damaged" in line]
            check(not damage, f"{node} has reported damage: {damage[:3]}")

    def report(self) -> None:
        print(f"{'fault':32} count   seconds until the next confirm: median, maximum")
        for name, seconds in sorted(self.outages.items()):
            print(f"{name:32} {len(seconds):5} {statistics.median(seconds):7.2f} {max(seconds):7.2f}")
        counts = {**self.load.book.counts, "unsynced writes undone": self.faults.lost_writes}
        print(", ".join(f"{count} {what}" for what, count in sorted(counts.items())))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--broker", required=True, help="tarrymqctl and tarrymq-dump must be beside it")
    parser.add_argument("--faults", type=int, default=18)
    parser.add_argument("--faults-per-round", type=int, default=10)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 24))
    parser.add_argument("--only", default="", help="use the faults whose name contains this text")
    parser.add_argument("--etcd-members", type=int, default=3, choices=[1, 3])
    parser.add_argument("--lease-seconds", type=int, default=2)
    parser.add_argument("--follower-timeout-ms", type=int, default=1000)
    parser.add_argument("--pace-ms", type=float, default=15, help="the mean pause between a publisher's batches")
    parser.add_argument("--verbose", action="store_true", help="print each fault")
    options = parser.parse_args()
    isolate()
    print(f"seed {options.seed}", flush=True)
    if not is_isolated():
        print("No link is cut, because this machine does not allow network namespaces.")
    try:
        with temporary_cluster(options.broker) as cluster:
            run = Run(cluster, options)
            try:
                run.play()
            finally:
                run.report()
        print(f"PASS cluster: ledger -- {options.faults} faults, {run.load.confirmed()} confirmed, 0 lost, 0 doubled")
    except Skip as why:
        print(f"SKIP cluster: ledger -- {why}")
    except Exception as why:
        print(f"FAIL cluster: ledger with seed {options.seed} -- {why!r}")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
