"""Measures the figures of docs/performance.md for `tools/bench manual`, and prints the page's tables.

The tables go to standard output, and all else to standard error. A figure that could not be measured reads "failed".
"""
import argparse
import contextlib
import datetime
import multiprocessing
import os
import platform
import re
import resource
import statistics
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path
from typing import Any, Callable, Iterable, Iterator, Sequence

import pytest

sys.path += [str(Path(__file__).resolve().parents[1] / "tests" / folder) for folder in ("", "load", "cluster", "bench")]
import bench_clusters  # noqa: E402
import bench_ids  # noqa: E402
import bench_links  # noqa: E402
import bench_perftest  # noqa: E402
import bench_tls  # noqa: E402
import many_failures  # noqa: E402
import many_queues  # noqa: E402
import measure  # noqa: E402
import sizing  # noqa: E402
from cluster_rig import Cluster, in_sync, run_apart  # noqa: E402
from each_operation import report, run  # noqa: E402
from harness import PROGRAM, Broker, check  # noqa: E402
from harness.rabbitmq import RabbitMQ, version_of  # noqa: E402

Figures = dict[str, float]   # by the keys of tarrymqperf's result
Cell = Callable[[Figures], str]
Lines = Iterator[str]

FAILED = "failed"
COMPARED_SECONDS = 1.5   # of one round, when several brokers take turns
TITLES = {"tarrymq": "TarryMQ", "lavinmq": "LavinMQ", "rabbitmq": "RabbitMQ, classic queues",
          "quorum": "RabbitMQ, quorum queues"}
MANY, BUSY = "50 durable queues at full speed", "One busy queue, persistent messages of 1 KiB"


def number(value: float, digits: int = 2) -> str:
    return f"{float(f'{value:.{digits}g}'):,.10g}"


def rate(value: float) -> str:
    return number(value, 3) + "/s"


def duration(seconds: float) -> str:
    return f"{number(seconds)} s" if seconds >= 1 else f"{number(seconds * 1e3)} ms"


def size(count: float) -> str:
    return f"{number(count / 2**20)} MiB" if count >= 2**20 else f"{number(count / 2**10)} KiB"


def cell(key: str, form: Callable[[float], str] = rate, factor: float = 1) -> Cell:
    return lambda found: form(found[key] * factor)


def times(prefix: str) -> Cell:
    return lambda found: " and ".join(number(found[f"{prefix}{part}_us"] / 1e3) for part in ("p50", "p99")) + " ms"


RATE, CONFIRM = cell("received_per_s"), times("confirm_")
CPU = cell("broker_cpu_ns_per_message", lambda us: f"{number(us)} µs", 1e-3)
CLIENT_CPU = cell("client_cpu_ns_per_message", lambda us: f"{number(us)} µs", 1e-3)
MEMORY_EACH = cell("heap_bytes_each", size)
LATENESS = cell("lag_p99_ms", duration, 1e-3)


def medians(rounds: list[Figures]) -> Figures:
    return {key: statistics.median(each[key] for each in rounds)
            for key, value in rounds[0].items() if not isinstance(value, str)}


def ratio(rounds: list[Figures], control: list[Figures], key: str) -> str:
    each = [mine[key] / its[key] for mine, its in zip(rounds, control)]
    return f"{statistics.median(each):.2f} ({min(each):.2f} to {max(each):.2f})"


def row(*cells: str) -> str:
    return "| " + " | ".join(cells) + " |"


def head(*titles: str, align: str = "---:") -> str:
    return f"\n{row(*titles)}\n|---|" + f"{align}|" * (len(titles) - 1)


def attempt(work: Callable[..., Any], *arguments: Any) -> Any:
    """Returns None after an error, so that the other measurements go on."""
    try:
        return work(*arguments)
    except (Exception, pytest.skip.Exception):
        traceback.print_exc()
        return None


def on_a_cluster(work: Callable[..., Any], *arguments: Any) -> Any:
    """Calls work(cluster, *arguments) in a child that has three new nodes, and returns its result."""
    results = multiprocessing.get_context("fork").SimpleQueue()

    def case(cluster: Cluster) -> None:
        cluster.form()
        results.put(work(cluster, *arguments))

    run_apart(case)
    return results.get()


def fdatasync_seconds() -> float:
    with tempfile.TemporaryFile(buffering=0) as file:
        def overwrite() -> None:
            os.pwrite(file.fileno(), os.urandom(4096), 0)
            os.fdatasync(file.fileno())

        return float(statistics.median(many_queues.seconds_of(overwrite) for _ in range(1000)))


def output(*command: str) -> str:
    return subprocess.check_output(command, text=True, timeout=60).strip()


def field(text: str, name: str) -> str:
    return str(re.findall(rf"^{name}\s*:\s*(.*)", text, re.M)[0])


class Manual:
    def __init__(self, options: argparse.Namespace, brokers: list[str], scenarios: dict[str, Any],
                 new_bench: Callable[[], Any]) -> None:
        """`new_bench` makes a Bench of tools/bench. Each section gets its own."""
        self.options, self.brokers, self.scenarios, self.new_bench = options, brokers, scenarios, new_bench
        self.bench: Any = None
        self.queue_count = max(100, int(100_000 * options.scale))

    def print_sections(self, names: list[str]) -> int:
        sections = {"many": ("Many queues and small batches", self.many), "busy": ("One busy queue", self.busy),
                    "retries": ("Retries", self.retries),
                    "perftest": ("Measured with RabbitMQ's PerfTest", self.perftest),
                    "operations": ("Every operation", self.operations), "outage": ("After an outage", self.outage),
                    "backlogs": ("Backlogs", self.backlogs), "failures": ("Causes and searches", self.failures),
                    "protect": ("Protected queues", self.protect), "groups": ("Groups", self.groups),
                    "ids": ("Job ids", self.ids), "streams": ("Streams", self.streams),
                    "links": ("Shovels and webhooks", self.links), "queues": ("Very many queues", self.queues),
                    "small": ("Small machines", self.small), "tls": ("TLS", self.tls),
                    "cluster": ("Cluster", self.cluster), "clusters": ("Several clusters", self.clusters),
                    "machine": ("Machine and method", self.machine)}
        if unknown := set(names) - set(sections):
            sys.exit(f"There is no section {', '.join(sorted(unknown))}. The sections are {', '.join(sections)}.")
        resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
        page, failed = sys.stdout, False

        def print_section(title: str, lines: Lines) -> bool:
            print(f"\n## {title}", file=page, flush=True)
            complete = True
            for line in lines:
                print(line, file=page, flush=True)
                complete &= FAILED not in line
            return complete

        with contextlib.redirect_stdout(sys.stderr):
            for name in names or sections:
                began, (title, section) = time.monotonic(), sections[name]
                with self.new_bench() as self.bench:
                    complete = attempt(print_section, title, section())
                print(f"Section {name} {'took' if complete else 'failed after'} {time.monotonic() - began:.0f} s.")
                failed |= not complete
        return int(failed)

    def run(self, name: str, brokers: Sequence[str], rounds: int, seconds: float = 0) -> dict[str, Figures]:
        """The result omits the brokers that failed."""
        return dict(self.bench.figures(self.scenarios[name], brokers, rounds, seconds))

    def compare(self, name: str, *rows: tuple[str, Cell]) -> Lines:
        """Runs a scenario on all brokers that it applies to, and gives each a column."""
        brokers = [broker for broker in self.brokers if broker in self.scenarios[name].brokers]
        found = attempt(self.run, name, brokers, self.options.rounds, COMPARED_SECONDS) or {}
        for title, form in rows:
            yield row(title, *(form(found[broker]) if broker in found else FAILED if broker in brokers else ""
                               for broker in self.brokers))

    def alone(self, name: str, *rows: tuple[str, Cell], broker: str = "tarrymq") -> Lines:
        """Runs a scenario only once, because later rounds would reuse the memory of the first."""
        found = attempt(self.run, name, [broker], 1)
        return (row(title, form(found[broker]) if found else FAILED) for title, form in rows)

    def perftest(self) -> Lines:
        found = bench_perftest.figures(self.bench.started(self.brokers), self.options.rounds, self.options.scale,
                                       self.options.workloads or bench_perftest.WORKLOADS)
        titles = {"many": MANY, "matched": "The same, asked for LavinMQ's top rate", "busy": BUSY,
                  "steady": "20 durable queues, asked for 5,000/s in all"}
        yield head("Workload", *(TITLES[broker] for broker in self.brokers))
        for load in found:
            rows = {f"**{titles[load]}**": RATE, "Time to confirm": CONFIRM,
                    "Time from publisher to consumer": times(""), "The broker's CPU time for each message": CPU,
                    "PerfTest's CPU time for each message": CLIENT_CPU}
            for name, form in rows.items():
                yield row(name, *(form(found[load][broker]) for broker in self.brokers))

    def operations(self) -> Lines:
        brokers = [broker for broker in self.brokers if broker != "quorum"]
        return report.for_the_manual(run.figures(self.options, brokers, self.bench.start, []), TITLES)

    def many(self) -> Lines:
        yield head("Workload", *(TITLES[broker] for broker in self.brokers))
        yield from self.compare("M1", (MANY, RATE), ("Time to confirm at that speed", CONFIRM))
        yield from self.compare("M2", ("20 durable queues at 5,000/s in all: time to confirm", CONFIRM),
                                ("CPU time for each of those messages", CPU))
        yield from self.compare("M3", ("50 queues with transient messages at full speed", RATE))
        yield from self.compare("W1", ("One durable queue and 50 consumers with a prefetch count of 1", RATE))
        yield from self.compare("F3", ("A topic exchange with 500 bindings to 50 queues, transient messages", RATE))
        yield from self.compare("F1", ("Fan-out of transient messages of 16 bytes to ten queues: deliveries", RATE))
        yield from self.compare("L3", ("One persistent message at a time: time to confirm", times("")))

    def busy(self) -> Lines:
        yield head("Workload", *(TITLES[broker] for broker in self.brokers))
        yield from self.compare("T1", ("Transient messages of 16 bytes", RATE))
        yield from self.compare("T0", ("Transient messages of 500 bytes", RATE))
        yield from self.compare("T3", ("Persistent messages of 1 KiB", RATE))
        yield from self.compare("T6", ("Persistent messages of 64 KiB", RATE), ("Time to confirm them", CONFIRM))

    def retries(self) -> Lines:
        done = cell("completed_per_s")
        yield head("Workload", *(TITLES[broker] for broker in self.brokers))
        yield from self.compare("R6", ("Under `protect`, while a fifth of the messages fail once", done))
        yield from self.compare("R0", ("Each message is retried once", done), ("Lateness of a retry", LATENESS))
        yield from self.compare("R5", ("The same with a prefetch count of 10", done))
        yield from self.compare("R3", ("Lateness at 2,000 retries a second", LATENESS))
        yield from self.compare("R2", ("Three retries of 1 ms, then a dead letter", cell("dead_per_s")))

    def streams(self) -> Lines:
        yield head("Workload", "TarryMQ", "RabbitMQ", "Ratio")
        for name, title in (("E1", "Confirmed publishes of 1 KiB"),
                            ("E2", "Ten readers at the end, 16 bytes: deliveries"), ("E3", "The same with 1 KiB"),
                            ("E4", "One reader through stored messages of 16 bytes"), ("E5", "The same with 1 KiB"),
                            ("E6", "Through a stream and a fed queue, 16 bytes"), ("E7", "The same with 1 KiB")):
            scenario = self.scenarios[name]
            brokers = [broker for broker in scenario.brokers if broker in self.brokers]
            found = attempt(self.run, name, brokers, self.options.rounds) or {}
            rates = (rate(found[broker][scenario.figures[0][1]]) if broker in found else FAILED * (broker in brokers)
                     for broker in ("tarrymq", "rabbitmq"))
            yield row(title, *rates, str(found["rabbitmq"]["ratio"]) if "rabbitmq" in found else "")

    def backlogs(self) -> Lines:
        def confined(kind: str) -> Figures:
            """The messages fill ten times the memory, and the first is due when most have failed."""
            arguments = self.scenarios[f"D1 {kind}"].args
            for option, value in ("--size", "4000"), ("--retry-min", "30000"):
                arguments = [value if before == option else each for before, each in zip(["", *arguments], arguments)]
            with sizing.small_broker(128) as broker:
                return dict(sizing.perf(broker, "--broker-pid", str(broker.pid), *arguments,
                                        "--count", str(count), timeout=900))

        restart = "Start after `kill -9` with them", cell("restart_ms", duration, 1e-3)
        memory = "Additional memory while they wait", cell("heap_growth_bytes", size)
        backlog, parked = (f"{self.scenarios[name].count * self.options.scale:,.0f}" for name in ("B1r", "P1r"))
        yield head("Workload", "Result")
        yield from self.alone("P1r", (f"Publishing and rejecting {parked} messages", cell("rejected_per_s")), memory,
                              restart)
        yield from self.alone("B1r", (f"Publishing {backlog} messages without a consumer", cell("fill_per_s")), memory,
                              restart, ("Consuming them", cell("drain_per_s")))
        count = int(320_000 * self.options.scale)
        yield head(f"{count:,} messages of 4 KB in 128 MiB", "CPU time for each", "Lateness, p99")
        for kind, title in ("burst", "Retries"), ("planned", "Planned jobs"):
            found = attempt(confined, kind)
            yield row(title, *(form(found) if found else FAILED for form in (CPU, LATENESS)))

    def in_turns(self, *names: str) -> list[list[Figures]]:
        """Runs the scenarios in turns on new brokers, and returns the rounds of each."""
        rounds = [[self.run(name, ["tarrymq"], 1)["tarrymq"] for name in names] for _ in range(self.options.rounds)]
        return [list(each) for each in zip(*rounds)]

    def outage(self) -> Lines:
        plain, outage = self.in_turns("O1 plain", "O1 outage")
        yield head("A million jobs in 50 queues", "Plain backlog", "Outage under `protect`", "Ratio")
        for title, form, key in (("Catching up", cell("catch_up_s", duration), "catch_up_s"),
                                 ("CPU time for each job", CPU, "broker_cpu_ns_per_message")):
            yield row(title, form(medians(plain)), form(medians(outage)), ratio(outage, plain, key))
        yield row("Before that, waiting for a probe", "", duration(medians(outage)["first_success_s"]), "")

    def groups(self) -> Lines:
        def speed(name: str, key: str = "received_per_s") -> str:
            found = attempt(self.run, name, ["tarrymq"], self.options.rounds)
            return rate(found["tarrymq"][key]) if found else FAILED

        def confined(*arguments: Any) -> Figures:
            with sizing.small_broker(128) as broker:
                return sizing.grouped_backlog(broker, *arguments)

        yield head("Workload", "With groups", "Plain queue")
        yield row("1,000 groups, one publisher and one consumer", speed("G1"), speed("G1 plain"))
        plain = speed("G2 plain", "drain_per_s")
        yield row("Consuming a backlog of 1,000 groups that arrived in turn", speed("G2", "drain_per_s"), plain)
        yield row("The same if they arrived at random", speed("G2 random", "drain_per_s"), plain)
        yield row("10,000 groups with order, four consumers", speed("G3"), "")
        count = int(10_000_000 * self.options.scale)
        cells = cell("fill_per_s"), cell("sorted_per_s"), cell("drain_per_s"), cell("peak_bytes", size)
        yield head("In 128 MiB", "Publishing", "Sorting after a start", "Consuming", "Peak memory")
        backlogs: tuple[tuple[Any, ...], ...] = (
            (f"{count:,} messages in one group", count, 1, "none"),
            (f"{count:,} in {count // 10:,} ordered groups, in turn", count, count // 10, "keep", "--keys-in-turn"),
            (f"{count // 10:,} in {count // 100:,} ordered groups, at random", count // 10, count // 100, "keep"))
        for title, *arguments in backlogs:
            found = attempt(confined, *arguments)
            yield row(title, *(form(found) if found else FAILED for form in cells))

    def ids(self) -> Lines:
        def speed(name: str, kind: str) -> str:
            if f"{name} {kind}" not in names:
                return ""
            share = statistics.median(each[f"{name} {kind}"] / each[f"{name} plain"] for each in rounds)
            return f"{rate(statistics.median(each[f'{name} {kind}'] for each in rounds))} ({share:.2f})"

        count, names = int(1_000_000 * self.options.scale), [name for name in self.scenarios if name.startswith("J")]
        rounds = [{name: self.run(name, ["tarrymq"], 1)["tarrymq"]["confirmed_per_s"] for name in names}
                  for _ in range(self.options.rounds)]
        yield head(f"Publishing {count:,} messages", "Without a consumer", "With a consumer")
        for kind, title in (("plain", "Plain queue"), ("last", "New ids, `last`"), ("first", "New ids, `first`"),
                            ("window", "New ids, `first` with a window"), ("replacing", "Replacing 1,000 ids")):
            yield row(title, speed("J1", kind), speed("J2", kind))
        yield head(f"Failover with {count:,} jobs", "With ids", "Without ids")
        for title, planned in ("Ready", False), ("Planned", True):
            yield row(title, *(duration(on_a_cluster(bench_ids.failover_seconds, count, planned, with_ids,
                                                     self.options.rounds)) for with_ids in (True, False)))
        count = int(10_000_000 * self.options.scale)
        cells = (cell("confirmed_per_s"), cell("peak_bytes", size), cell("disk_bytes", size), cell("wait_s", duration))
        yield head(f"{count:,} ids in 128 MiB", "Publishing", "Peak memory", "Disk", "Wait after a kill")
        for title, settled in ("Ready", False), ("Acknowledged, in a window", True):
            found = attempt(bench_ids.in_128_mib, count, settled)
            yield row(title, *(form(found) if found else FAILED for form in cells))

    def failures(self) -> Lines:
        def measured(machine: contextlib.AbstractContextManager[Broker]) -> Figures:
            with machine as broker:
                return dict(many_failures.measure(broker, count))

        count = max(1, int(200 * self.options.scale)) * many_failures.BATCH
        found = [attempt(measured, machine) for machine in (Broker(), sizing.small_broker(128))]
        yield head(f"With {count:,} waiting retries", "Default", "In 128 MiB on one core")
        for key, title in (("first", "The first count of causes"), ("again", "A later count"),
                           ("restarted", "The first count after a kill and a start"),
                           ("find", "Finding one order by its number"), ("list", "Listing those with an error text"),
                           ("held_up", "The longest wait of another client during these two"),
                           ("retry", "Retrying a tenth by its cause")):
            yield row(title, *(duration(one[key]) if one else FAILED for one in found))
        yield row("Peak memory", *(size(one["peak_bytes"]) if one else FAILED for one in found))

    def queues(self) -> Lines:
        names = [f"many-queues.orders.{n}" for n in range(self.queue_count)]

        def timed(title: str, work: Callable[..., object], *arguments: object) -> str:
            return row(title, duration(many_queues.seconds_of(lambda: work(*arguments))))

        yield head(f"With {len(names):,} queues", "Result")
        with Broker() as broker:
            yield timed("Declaring them all", many_queues.declare, broker, names)
            yield row("Publishing the first message to each", rate(many_queues.publish(broker, names, 1, 1000)))
            yield row("Peak memory", size(broker.peak_mib() * 2**20))
            yield timed("One page of `/api/queues`", broker.api, "queues?page=1&page_size=100")
            yield timed("Reading `/metrics/per-object`", many_queues.scrape, broker, [])
            yield timed("Stop", many_queues.stop, broker)
            yield row("Disk space", size(many_queues.allocated_bytes(broker)))
            yield timed("Start after a clean stop", broker.start)
            many_queues.take_messages(broker, names, 1)
            yield row("Publishing to the same queues again", rate(many_queues.publish(broker, names, 2, 1000)))
            check(not broker.kill(), "the broker ended by itself")
            yield timed("Start after `kill -9`", broker.start)
            yield timed("Setting a retry rule for them all", broker.api, "retry-rules/%2F/all",
                        {"pattern": "^many", "min": 1000, "limit": 5}, "PUT")
            many_queues.take_messages(broker, names, 2)

    def small(self) -> Lines:
        def speed(*arguments: str) -> Callable[[Broker], str]:
            seconds = max(0.5, 2 * self.options.scale)
            return lambda broker: rate(sizing.rate(broker, self.options.rounds, seconds, *arguments))

        def confined(memory_mib: int, work: Callable[[Broker], str]) -> str:
            with sizing.small_broker(memory_mib) as broker:
                return work(broker)

        speeds = {"Transient messages": speed(), "Persistent messages": speed(*sizing.PERSISTENT),
                  "Largest message": sizing.largest_message}
        for columns in speeds, {"Queues": sizing.queues, "Connections": sizing.connections}:   # for sizing.md
            yield head("Memory", *columns)
            for mib in 128, 256, 512:
                yield row(f"{mib} MiB", *(attempt(confined, mib, work) or FAILED for work in columns.values()))
        yield head("Idle object", "Memory")
        yield from self.alone("Q1p", ("Empty durable queue", MEMORY_EACH))
        yield from self.alone("C1", ("Connection with one channel", MEMORY_EACH))

    def links(self) -> Lines:
        def rounds(share: float, work: Callable[..., Any], *arguments: Any) -> list[list[Any]]:
            """Returns the results of all rounds for each size of a body."""
            return [[work(*arguments, size, max(100, int(count * share * self.options.scale)))
                     for _ in range(self.options.rounds)] for size, count in ((16, 2_000_000), (1024, 500_000))]

        def typical(rates: Iterable[float]) -> str:
            return number(statistics.median(rates), 3)

        def shovels(new_broker: Callable[[], Any], share: float) -> tuple[list[str], list[str]]:
            """Returns the cells of the publishes, and those of the shovels."""
            with new_broker() as source, new_broker() as target:
                ways = [rounds(share, bench_links.shovel_rates, source, target, way) for way in ("pull", "push")]
            return ([typical(published for published, _ in pull + push) for pull, push in zip(*ways)],
                    [" and ".join(typical(moved for _, moved in way) for way in both) for both in zip(*ways)])

        def requests() -> list[str]:
            with Broker() as broker:
                return [typical(rates) for rates in rounds(0.1, bench_links.web_rate, broker)]

        def rabbitmq() -> RabbitMQ:
            return RabbitMQ(["rabbitmq_management", "rabbitmq_shovel"], measured=self.options.rabbitmq.absolute())

        failed = [FAILED] * 2
        yield head("Messages a second", "16 bytes", "1 KiB")
        published, moved = attempt(shovels, Broker, 1) or (failed, failed)
        yield row("Confirmed publishes to one broker, for comparison", *published)
        yield row("Shovel, pulling and pushing", *moved)
        if "rabbitmq" in self.brokers:
            _, moved = attempt(shovels, rabbitmq, 0.05) or (failed, failed)
            yield row("RabbitMQ's shovel, pulling and pushing", *moved)
        yield row("Signed requests to a URL", *(attempt(requests) or failed))

    def variants(self, names: list[str]) -> Lines:
        """Gives each variant a column, with its rate and its CPU time as a multiple of the plain broker's."""
        brokers = list(dict.fromkeys(each for name in names for each in (name.partition("+")[0], name)))
        for scenario, title in ("M1", MANY), ("T3", BUSY):
            found = attempt(self.run, scenario, brokers, self.options.rounds, COMPARED_SECONDS) or {}
            yield row(title, *(f"{RATE(found[name])} ({str(found[name]['cpu_ratio']).split()[0]})"
                               if len(found) == len(brokers) else FAILED for name in names))

    def protect(self) -> Lines:
        yield head("Workload", "Under `protect`", "Also with 1,000 groups")
        yield from self.variants(["tarrymq+protect", "tarrymq+groups"])

    def tls(self) -> Lines:
        brokers = [broker for broker in self.brokers if broker != "quorum"]
        yield head("With TLS", *(TITLES[broker] for broker in brokers))
        yield from self.variants([f"{broker}+tls" for broker in brokers])
        yield head("With TLS", "Result")
        yield from self.alone("C1 few", ("Opening connections, one at a time", cell("made_per_s")),
                              ("Memory of an idle connection with one channel", MEMORY_EACH), broker="tarrymq+tls")
        count = max(1, int(2000 * self.options.scale))
        cells = (cell("seconds", duration), cell("broker_cpu_s", duration, 1 / count),
                 cell("confirm_p99_ms", duration, 1e-3))
        yield head(f"{count:,} workers connect at once", "Until all consume", "CPU time for each",
                   "Another client's confirms, p99")
        for key in "P-256", "RSA-2048":
            found = attempt(bench_tls.reconnect_storm, count, key)
            yield row(key, *(form(found) if found and found["admitted"] == count else FAILED for form in cells))

    def clusters(self) -> Lines:
        def line(title: str, found: Figures) -> str:
            return row(title, RATE(found), rate(found["each_per_s"]), duration(found["confirm_p99_us"] / 1e6))

        growth, failover = bench_clusters.figures(self.options.rounds)
        yield head("Clusters", "Rate of all", "Rate of each", "Time to confirm, p99")
        yield from (line(str(count), found) for count, found in growth.items())
        yield line("3, while a fourth fails over", failover)

    def cluster(self) -> Lines:
        def speed(cluster: Cluster, name: str) -> Figures:
            results = []
            for _ in range(self.options.rounds):
                arguments = self.scenarios[name].command("tarrymq", self.options.scale)
                perf = measure.start_perf(cluster.wait_until_in_sync(), name, *arguments)
                results.append(measure.result_of(perf))
                check(perf.process.returncode == 0, f"tarrymqperf found a fault: {results[-1]}")
                check(len(in_sync(cluster.status())) == len(cluster.nodes), "a follower fell out of sync")
            return medians(results)

        def failover(cluster: Cluster, outage: Any, queues: int) -> str:
            measure.fill_queues(cluster.leader(), queues)
            return duration(statistics.median(measure.time_outage(cluster, outage) for _ in range(self.options.rounds)))

        yield head("On three nodes", "Rate", "Time to confirm")
        for name, title, cells in (("M1", MANY, (RATE, CONFIRM)), ("T3", BUSY, (RATE, CONFIRM)),
                                   ("L1", "One persistent message of 16 bytes at a time", (lambda _: "", times("")))):
            found = attempt(on_a_cluster, speed, name)
            yield row(title, *(form(found) if found else FAILED for form in cells))
        yield head("Failover", "Time until the next confirm")
        for title, outage, queues in (
                ("The leader hands over.", measure.hand_over, 100),
                ("The leader's process is killed.", measure.killed_leader, 100),
                ("The leader's machine is lost.", measure.lost_machine, 100),
                (f"A leader with {self.queue_count:,} queues is killed.", measure.killed_leader, self.queue_count)):
            yield row(title, attempt(on_a_cluster, failover, outage, queues) or FAILED)

    def machine(self) -> Lines:
        facts: dict[str, Callable[[], str]] = {
            "Date": lambda: datetime.date.today().isoformat(),
            "Processor": lambda: field(output("lscpu"), "Model name") + f", {len(os.sched_getaffinity(0))} cores",
            "Memory": lambda: f"{os.sysconf('SC_PHYS_PAGES') * os.sysconf('SC_PAGE_SIZE') / 2**30:.0f} GiB",
            "System": lambda: f"{platform.freedesktop_os_release()['PRETTY_NAME']}, Linux "
                              + ".".join(platform.release().split(".")[:2]),
            "File system": lambda: output("findmnt", "-fno", "FSTYPE", "-T", tempfile.gettempdir()),
            "Median time of an `fdatasync`": lambda: duration(fdatasync_seconds()),
            "TarryMQ": lambda: output(PROGRAM, "--version").split()[1],
            "etcd": lambda: field(output("etcd", "--version"), "etcd Version")}
        if "lavinmq" in self.brokers:
            facts["LavinMQ"] = lambda: output(str(self.options.lavinmq), "--version")
        if {"rabbitmq", "quorum"} & set(self.brokers):
            facts["RabbitMQ"] = lambda: version_of(self.options.rabbitmq)
        yield head("Part", "This run", align="---")
        yield from (row(title, attempt(fact) or FAILED) for title, fact in facts.items())
