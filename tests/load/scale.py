#!/usr/bin/env python3
"""Checks that the broker's cost grows no faster than the work, and that large changes do not hold up other clients.

Each case runs at one size and at ten times that size. It fails if one of its steps then takes more than fifteen times
the CPU time, or keeps a worker in one long turn. With --full-size, it also fails if a neighbour waited longer than
50 ms, which needs an otherwise idle machine. docs/scale.md describes the method.
"""
import argparse
import functools
import os
import resource
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "support"))
import scale_bindings  # noqa: E402
import scale_connections  # noqa: E402
import scale_management  # noqa: E402
import scale_policies  # noqa: E402
import scale_queues  # noqa: E402
import scale_storage  # noqa: E402
from broker_cases import check, run_cases  # noqa: E402
from process import Broker  # noqa: E402
from scale_trial import Case, Step, Trial  # noqa: E402

GROWTH = 10
RATIO_MAX = 15
NOISE_S = 0.01   # It is added to the smaller cost, so that a tiny denominator cannot fail a case.
WAIT_MAX_S = 0.05

CASES = scale_queues.CASES + scale_bindings.CASES + scale_policies.CASES + scale_connections.CASES \
    + scale_management.CASES + scale_storage.CASES


def measure(case: Case, options: argparse.Namespace, broker: Broker, size: int) -> dict[str, Step]:
    broker.args = ["--workers", str(options.workers), "--channel-max", "65535", "--handshake-timeout-ms", "300000"]
    if not options.full_size:
        broker.args += ["--durability", "os"]
    with Trial(broker, options.workers) as trial:
        case.scenario(trial, size)
    return trial.steps


def judge(label: str, size: int, small: list[Step], large: list[Step], full_size: bool) -> list[str]:
    """Prints the figures of one step and returns its faults."""
    # Other programs can only add to a cost, so one disturbed trial must not decide the result.
    small_s, large_s = max(step.cpu_s for step in small), min(step.cpu_s for step in large)
    turn_s, (wait_s, waiter) = min(step.turn_s for step in large), min(step.wait for step in large)
    ratio = large_s / (small_s + NOISE_S)
    print(f"  {label:<34} {size // GROWTH:>6}: {small_s * 1000:5.0f} ms  {size:>6}: {large_s * 1000:6.0f} ms  "
          f"ratio {ratio:5.1f}  turn {turn_s * 1000:4.0f} ms  neighbour {wait_s * 1000:4.0f} ms {waiter}", flush=True)
    faults = []
    if ratio > RATIO_MAX:
        faults.append(f"{label} cost {ratio:.1f} times as much")
    if turn_s > WAIT_MAX_S:
        faults.append(f"{label} had a turn of {turn_s * 1000:.0f} ms")
    if full_size and wait_s > WAIT_MAX_S:
        faults.append(f"{label} held up a neighbour for {wait_s * 1000:.0f} ms")
    return faults


def run(case: Case, options: argparse.Namespace, broker: Broker) -> None:
    size = options.size or (case.full_size if options.full_size else case.quick_size)
    trial = functools.partial(measure, case, options, broker)
    small = [trial(size // GROWTH)]
    large = [trial(size)]
    small.append(trial(size // GROWTH))
    if not options.full_size:
        large.append(trial(size))
    faults = []
    for label in large[0]:
        faults += judge(label, size, [steps[label] for steps in small], [steps[label] for steps in large],
                        options.full_size)
    check(not faults, "; ".join(faults))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", required=True)
    parser.add_argument("--only", default="", help="run the cases whose name contains this text")
    parser.add_argument("--full-size", action="store_true", help="run the full sizes and limit the neighbours' waits")
    parser.add_argument("--size", type=int, help="use this as the larger size of each case (at least 200)")
    parser.add_argument("--workers", type=int, default=2)
    options = parser.parse_args()
    if options.size is not None and options.size < 200:
        parser.error("--size must be at least 200")
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    cases = [(case.name, functools.partial(run, case, options)) for case in CASES
             if case.quick_size or options.size or options.full_size]
    return run_cases("scale", options.broker, options.only, cases)


if __name__ == "__main__":
    sys.exit(main())
