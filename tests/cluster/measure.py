#!/usr/bin/env -S sh -c 'exec "$(dirname "$0")/../../tools/python" "$0" "$@"'
"""Measures a cluster on one machine. It checks nothing, and is not part of tools/test.

    [TARRYMQ=build/release/tarrymq] tests/cluster/measure.py [PART...]

    failover   the time from a fault to the next confirm: a killed leader, a lost machine, a hand-over
    queues     the same for a killed leader with --queues queues that each hold a message
    join       a new follower takes --gigabytes under load: the copy's rate and the longest confirm
    speed      T1, T2, T3 and L1 of tools/bench without a cluster, and with 1 and 2 followers. L0 is the confirm of a
               transient message, which takes one round trip

All processes share the machine's cores and its disk. The CPU time for each message therefore says more about separate
machines than the rate does. It is the user and system time of a node's process, divided by the messages.
"""
import argparse
import contextlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from typing import Any, Callable, Iterator

import pytest

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))
from clients import Messages, next_confirm, publisher  # noqa: E402
from cluster_rig import Cluster, cluster_folder, in_sync  # noqa: E402
from harness import PERF, Process, check, until  # noqa: E402
from harness.wire import short, table  # noqa: E402
from network import Network, isolate  # noqa: E402
from servers import Node  # noqa: E402

PATIENCE_S = 3600
DURABLE = ["--persistent", "--durable"]
ACKED = ["--ack-batch", "100", "--prefetch", "1000"]
SCENARIOS = {"T1": ["throughput", "--size", "16"],
             "T2": ["throughput", "--size", "16", *DURABLE, *ACKED],
             "T3": ["throughput", "--size", "1024", *DURABLE, "--confirm-window", "1000", *ACKED],
             "L0": ["confirm-latency", "--size", "16"],
             "L1": ["confirm-latency", "--size", "16", *DURABLE]}


@contextlib.contextmanager
def temporary_cluster(network: Network) -> Iterator[Cluster]:
    with cluster_folder() as top, Cluster(top, network) as cluster:
        yield cluster


def start_perf(node: Node, prefix: str, *words: object) -> Process:
    perf = Process(node.path("perf.log"))
    perf.spawn([PERF, "--uri", node.url, "--json-only", "--queue-prefix", prefix, *words], stdout=subprocess.PIPE)
    return perf


def result_of(perf: Process) -> Any:
    lines = perf.process.communicate()[0].splitlines()
    check(lines, f"tarrymqperf printed no result: {perf.log_end()}")
    return json.loads(lines[-1])


@contextlib.contextmanager
def killed_leader(cluster: Cluster, leader: Node) -> Iterator[float]:
    began = time.monotonic()
    leader.kill()
    yield began


@contextlib.contextmanager
def lost_machine(cluster: Cluster, leader: Node) -> Iterator[float]:
    with cluster.network.unplug(leader.host), killed_leader(cluster, leader) as began:
        yield began


@contextlib.contextmanager
def lost_machine_with_the_leader_of_etcd(cluster: Cluster, leader: Node) -> Iterator[float]:
    member = cluster.etcd.leader()
    with cluster.network.unplug(member.host), lost_machine(cluster, leader) as began:
        member.kill()
        yield began


@contextlib.contextmanager
def leader_cut_off_from_its_followers(cluster: Cluster, leader: Node) -> Iterator[float]:
    with cluster.network.black_hole(leader.host, [node.host for node in cluster.others(leader)]):
        yield time.monotonic()


@contextlib.contextmanager
def hand_over(cluster: Cluster, leader: Node) -> Iterator[float]:
    with publisher(leader) as client:
        began = time.monotonic()
        leader.try_api("POST", "cluster/hand-over", {})
        client.wait_for_end_without_confirm()
    yield began


Outage = Callable[[Cluster, Node], contextlib.AbstractContextManager[float]]


def time_outage(cluster: Cluster, outage: Outage) -> float:
    """Returns the seconds from the fault to the next confirm."""
    cluster.etcd.start()
    leader = cluster.start()[0]
    next_confirm([leader], cluster.check_alive)
    with outage(cluster, leader) as began:
        return next_confirm(cluster.others(leader), cluster.check_alive, PATIENCE_S) - began


def time_outages(cluster: Cluster, outage: Outage, rounds: int, remark: str = "") -> None:
    title = outage.__name__.replace("_", " ") + remark
    try:
        seconds = [time_outage(cluster, outage) for _ in range(rounds)]
    except pytest.skip.Exception as why:
        print(f"{title}: {why}")
        return
    print(f"{title}: median {statistics.median(seconds):.2f} s, maximum {max(seconds):.2f} s of {rounds}", flush=True)


def failover(network: Network, options: argparse.Namespace) -> None:
    with temporary_cluster(network) as cluster:
        Messages().add(cluster.form(etcd_size=3)[0], 1000)
        for outage in (killed_leader, hand_over, lost_machine, lost_machine_with_the_leader_of_etcd,
                       leader_cut_off_from_its_followers):
            time_outages(cluster, outage, options.rounds)


def fill_queues(leader: Node, count: int) -> None:
    with publisher(leader) as client:
        for first in range(0, count, 1000):
            names = [f"queue{number}" for number in range(first, min(first + 1000, count))]
            for name in names:
                client.method(1, 50, 10, b"\0\0" + short(name) + b"\x12" + table(None), flush=False)   # no-wait
            for name in names:
                client.send(name, bytes(100))
            client.wait_for_confirms()


def queues(network: Network, options: argparse.Namespace) -> None:
    with temporary_cluster(network) as cluster:
        fill_queues(cluster.form()[0], options.queues)
        for outage in killed_leader, hand_over:
            time_outages(cluster, outage, options.rounds, f" with {options.queues:,} queues")


def join(network: Network, options: argparse.Namespace) -> None:
    def load(name: str, seconds: float) -> Process:
        return start_perf(leader, name, *SCENARIOS["T3"], "--rate", options.join_load, "--seconds", seconds)

    with tempfile.TemporaryDirectory(dir=options.new_node_in) as own_disk, temporary_cluster(network) as cluster:
        leader, follower, new = cluster.prepare(cluster_copy_rate=options.copy_rate)
        new.data = own_disk
        cluster.start(leader)
        cluster.start(follower)
        backlog = Messages("backlog", 64 << 10)
        with publisher(leader) as client:
            while backlog.sent * backlog.body_bytes < options.gigabytes * 1e9:
                backlog.add_on(client, 200)
        cluster.wait_until_in_sync()
        before = result_of(load("before", options.seconds))
        during: list[Any] = []
        perf, began = load("during", options.seconds), time.monotonic()

        def has_joined() -> bool:
            nonlocal perf
            cluster.check_alive()
            if (status := cluster.status([leader])) and new.name in in_sync(status):
                return True
            if not perf.running():
                during.append(result_of(perf))
                perf = load("during", options.seconds)
            return False

        new.launch()
        until(has_joined, f"{new} has not joined", PATIENCE_S, pause_s=0.1)
        seconds = time.monotonic() - began
        during.append(result_of(perf))
        print(f"a new follower took {options.gigabytes:g} GB in {seconds:.1f} s, "
              f"{options.gigabytes * 1000 / seconds:.0f} MB/s")
        for title, results in ("before", [before]), ("meanwhile", during):
            rate = statistics.mean(result["received_per_s"] for result in results)
            p99, longest = (max(result[f"confirm_{key}_us"] for result in results) / 1000 for key in ("p99", "max"))
            print(f"  {title}: {rate:,.0f} messages/s, confirm p99 {p99:.1f} ms, longest {longest:.1f} ms", flush=True)


def run_scenario(cluster: Cluster, name: str, seconds: float) -> list[float]:
    """Returns the rate or the p50, and the microseconds of CPU for a message on the leader and on each follower."""
    nodes = cluster.running() if len(cluster.nodes) == 1 else cluster.start()
    before = [node.cpu_seconds() for node in nodes]
    result = result_of(start_perf(nodes[0], name, *SCENARIOS[name], "--seconds", seconds))
    if len(nodes) > 1:
        if len(in_sync(cluster.status())) < len(nodes):
            print(f"  A follower fell out of sync in {name}, so this round's figure is too good.")
        cluster.wait_until_in_sync()
    count = result.get("received") or result["confirmed"]
    return [result["p50_us" if name.startswith("L") else "received_per_s"],
            *((node.cpu_seconds() - cpu) * 1e6 / count for node, cpu in zip(nodes, before))]


def speed(network: Network, options: argparse.Namespace) -> None:
    """The setups take turns, and each ratio compares runs of the same round, because machines are noisy."""
    with contextlib.ExitStack() as stack:
        setups = {title: stack.enter_context(temporary_cluster(network))
                  for title in ("no cluster", "1 follower", "2 followers")}
        for followers, cluster in enumerate(setups.values()):
            if followers == 0:
                cluster.prepare(size=1)[0].start(alone=True)
            else:
                cluster.form(size=1 + followers)
        print("| Scenario | Nodes | Messages/s, or p50 in µs | Ratio | Leader's CPU µs | Ratio | Followers' CPU µs |")
        print("|---|---|---:|---:|---:|---:|---:|")
        for name in options.scenarios.split(","):
            rounds = [[run_scenario(cluster, name, options.seconds) for cluster in setups.values()]
                      for _ in range(options.rounds)]
            for index, title in enumerate(setups):
                figure, cpu, *others = map(statistics.median, zip(*(each[index] for each in rounds)))
                ratio, cpu_ratio = (statistics.median(each[index][column] / each[0][column] for each in rounds)
                                    for column in (0, 1))
                print(f"| {name} | {title} | {figure:,.0f} | {ratio:.2f} | {cpu:.3f} | {cpu_ratio:.2f} | "
                      f"{', '.join(f'{each:.3f}' for each in others)} |", flush=True)


PARTS = {part.__name__: part for part in (failover, queues, join, speed)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", default=list(PARTS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=3, help="the length of one run of tarrymqperf")
    parser.add_argument("--scenarios", default=",".join(SCENARIOS))
    parser.add_argument("--queues", type=int, default=100_000)
    parser.add_argument("--gigabytes", type=float, default=2)
    parser.add_argument("--join-load", type=int, default=0, help="messages/s of T3 during the copy; 0 is full speed")
    parser.add_argument("--copy-rate", type=int, default=0, help="the setting cluster_copy_rate")
    parser.add_argument("--new-node-in", help="a directory on another disk, for the data of the node that joins")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS) | set(options.scenarios.split(",")) - set(SCENARIOS):
        parser.error(f"there is no {', '.join(sorted(unknown))}")
    isolate()
    network = Network()
    for part in options.parts:
        PARTS[part](network, options)


if __name__ == "__main__":
    main()
