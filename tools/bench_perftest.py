"""Lets RabbitMQ's own load generator, PerfTest, measure the brokers for `tools/bench manual perftest`.

It needs Maven and a JDK, which `tools/setup clients` installs. Maven puts PerfTest in build/perftest on the first use.
All figures but the CPU times are those that PerfTest prints.
"""
import contextlib
import filecmp
import os
import re
import shutil
import statistics
import subprocess
import sys
import threading
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import pika

from harness import ROOT, Process, check, need

Figures = dict[str, float]   # with keys like those of tarrymqperf's result

SOURCES, KEPT = Path(ROOT, "tests/bench/perftest"), Path(ROOT, "build/perftest")
INTERVAL_S, PATIENCE_S = 3, 120
QUEUE = "perftest-%d"
REPORT = re.compile(r"time (?P<time>[\d.]+) s, .* nacked: (?P<nacked>[\d.]+) msg/s, received: (?P<rate>[\d.]+) msg/s, "
                    r".* consumer latency: (?P<consumer>[\d/]+) .* confirm latency: (?P<confirm>[\d/]+) ")


class Load(NamedTuple):
    """Each durable queue has one publisher of persistent messages and one consumer."""

    queues: int
    options: str

    def arguments(self) -> str:
        return (f"--queue-pattern {QUEUE} --queue-pattern-from 1 --queue-pattern-to {self.queues} "
                f"--producers {self.queues} --consumers {self.queues} --flag persistent --auto-delete false "
                + self.options)


# These follow the scenarios M1, T3 and M2 of tools/bench.
MANY = Load(50, "--size 500 --confirm 10 --qos 10")
BUSY = Load(1, "--size 1024 --confirm 1000 --qos 1000 --multi-ack-every 100")
STEADY = Load(20, "--size 500 --confirm 10 --qos 10 --rate 250")
# "matched" is MANY at the rate that LavinMQ has reached in it, so that the times of all brokers are for equal work.
WORKLOADS = {"many": MANY, "matched": MANY, "busy": BUSY, "steady": STEADY}


def fetch() -> None:
    pinned, fetched = SOURCES / "pom.xml", KEPT / "fetched.xml"
    if fetched.exists() and filecmp.cmp(pinned, fetched, shallow=False):
        return
    need("mvn")
    shutil.rmtree(KEPT, ignore_errors=True)
    shutil.copytree(SOURCES, KEPT, ignore=shutil.ignore_patterns("*.java"))
    subprocess.run(["mvn", "-B", "-q", "--strict-checksums", "dependency:copy-dependencies", "-DoutputDirectory=lib"],
                   cwd=KEPT, stdout=sys.stderr, check=True)
    shutil.copy(pinned, fetched)


@contextlib.contextmanager
def java() -> Iterator[Process]:
    """Yields a JVM that waits for the arguments of a run."""
    need("java", "javac")
    fetch()
    jvm = Process(os.devnull)
    # PerfTest also takes options from variables with names such as SIZE, unless they must have a prefix.
    jvm.environment["RABBITMQ_PERF_TEST_ENV_PREFIX"] = "TARRY_PERFTEST"
    jvm.spawn(["java", "-Duser.language=en", "-Duser.country=US", "-cp", f"{KEPT}/lib/*", SOURCES / "Runs.java"],
              stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, bufsize=1, errors="replace")
    try:
        yield jvm
    finally:
        jvm.end()


def lines_of_run(jvm: Process, arguments: str, seconds: int) -> Iterator[str]:
    """Yields the lines as PerfTest prints them, and fails unless the run ends well."""
    watchdog = threading.Timer(seconds + PATIENCE_S, jvm.process.kill)
    watchdog.start()
    try:
        print(f"{arguments} --time {seconds}", file=jvm.process.stdin)
        lines = []
        while (line := jvm.process.stdout.readline()) and not line.startswith("exit status"):
            lines.append(line)
            yield line
        check(line == "exit status 0\n", f"PerfTest failed:\n{''.join(lines[-40:])}{line}")
    finally:
        watchdog.cancel()


def run(jvm: Process, broker: Any, load: Load, interval: int) -> Figures:
    """The figures are those of PerfTest's second interval. In the first, the clients start and the broker warms up."""
    os.sync()   # LavinMQ syncs the whole file system, and so would pay for what others have written.
    arguments = f"--uri {broker.uri} {load.arguments()} --disable-connection-recovery --interval {interval}"
    reports = [(report, {"broker": broker.cpu_seconds(), "client": jvm.cpu_seconds()})
               for line in lines_of_run(jvm, arguments, 2 * interval + 1) if (report := REPORT.search(line))]
    with pika.BlockingConnection(pika.URLParameters(broker.uri)) as connection:
        channel = connection.channel()
        for n in range(1, load.queues + 1):
            channel.queue_delete(QUEUE % n)   # What is left would look late in the next run.
    check(len(reports) >= 2, "PerfTest has not reported two intervals")
    (first, cpu_before), (second, cpu_after) = reports[:2]
    rate, seconds = float(second["rate"]), float(second["time"]) - float(first["time"])
    check(rate > 0 and float(second["nacked"]) == 0, f"PerfTest reported {second[0]}")
    found = {"received_per_s": rate}
    for side in cpu_after:
        found[f"{side}_cpu_ns_per_message"] = (cpu_after[side] - cpu_before[side]) * 1e9 / (rate * seconds)
    for prefix, group in ("", "consumer"), ("confirm_", "confirm"):
        _, found[f"{prefix}p50_us"], _, _, found[f"{prefix}p99_us"] = map(float, second[group].split("/"))
    return found


def figures(brokers: Mapping[str, Any], rounds: int, scale: float,
            chosen: Collection[str]) -> dict[str, dict[str, Figures]]:
    """Returns the medians of the chosen workloads on each broker. The brokers take turns, after the JVM has warmed up.

    "matched" brings "many" along, and is left out without LavinMQ.
    """
    def one_round(title: str, load: Load) -> Iterator[tuple[str, Figures]]:
        for name, broker in brokers.items():
            found = run(jvm, broker, load, max(1, round(INTERVAL_S * scale)))
            shown = " ".join(f"{key} {value:.0f}" for key, value in found.items())
            print(f"PerfTest queues {load.queues} {title} {name}: {shown}", file=sys.stderr)
            yield name, found

    def medians(load: Load) -> dict[str, Figures]:
        turns = [dict(one_round(f"round {n + 1}", load)) for n in range(rounds)]
        return {name: {key: statistics.median(turn[name][key] for turn in turns) for key in first}
                for name, first in turns[0].items()}

    check(set(chosen) <= set(WORKLOADS), f"The workloads are {', '.join(WORKLOADS)}.")
    names = [name for name in WORKLOADS if name in chosen or (name == "many" and "matched" in chosen)]
    results: dict[str, dict[str, Figures]] = {}
    with java() as jvm:
        for load in [BUSY] * ("busy" in names) + [MANY] * (names != ["busy"]):
            list(one_round("warm-up", load))
        for name in names:
            load = WORKLOADS[name]
            if name == "matched":
                if "lavinmq" not in brokers:
                    continue
                each = results["many"]["lavinmq"]["received_per_s"] / load.queues
                load = Load(load.queues, f"{load.options} --rate {each:.0f}")
            results[name] = medians(load)
    return results
