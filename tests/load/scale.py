"""Checks that the broker's cost grows no faster than the work, and that large changes do not hold up other clients.

Each case runs at one size and at ten times that size. It fails if one of its steps then takes more than fifteen times
the CPU time, or keeps a worker in one long turn. At the full sizes, it also fails if a neighbour waited longer than
50 ms, which needs an otherwise idle machine. docs/internals/scheduling.md describes the method and the parameters.

    tools/test tests/load/scale.py
    TARRY_TEST_FULL_SIZE=1 tools/test tests/load/scale.py -n 0 -s --timeout 0
"""
import functools

import pytest

import scale_bindings
import scale_connections
import scale_management
import scale_policies
import scale_queues
import scale_storage
from harness import Broker, cases, check, parameter
from scale_trial import Case, Step, Trial

FULL_SIZE = parameter("full_size", 0)
SIZE = parameter("size", 0)   # It replaces the larger size of each case.
WORKERS = parameter("workers", 2)
GROWTH = 10
RATIO_MAX = 15
NOISE_S = 0.01   # It is added to the smaller cost, so that a tiny denominator cannot fail a case.
WAIT_MAX_S = 0.05

# The quick run judges only CPU time, with enough margin for a busy machine.
pytestmark = [pytest.mark.load, pytest.mark.alone] if FULL_SIZE else [pytest.mark.load]

CASES = scale_queues.CASES + scale_bindings.CASES + scale_policies.CASES + scale_connections.CASES \
    + scale_management.CASES + scale_storage.CASES


def measure(case: Case, broker: Broker, size: int) -> dict[str, Step]:
    broker.flags = ["--workers", str(WORKERS), "--channel-max", "65535", "--handshake-timeout-ms", "300000"]
    if not FULL_SIZE:
        broker.flags += ["--durability", "os"]
    with Trial(broker, WORKERS) as trial:
        case.scenario(trial, size)
    return trial.steps


def judge(label: str, size: int, small: list[Step], large: list[Step]) -> list[str]:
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
    if FULL_SIZE and wait_s > WAIT_MAX_S:
        faults.append(f"{label} held up a neighbour for {wait_s * 1000:.0f} ms")
    return faults


def run(case: Case, broker: Broker) -> None:
    check(not SIZE or SIZE >= 200, "TARRY_TEST_SIZE must be at least 200")
    size = SIZE or (case.full_size if FULL_SIZE else case.quick_size)
    trial = functools.partial(measure, case, broker)
    small = [trial(size // GROWTH)]
    large = [trial(size)]
    small.append(trial(size // GROWTH))
    if not FULL_SIZE:
        large.append(trial(size))
    faults = []
    for label in large[0]:
        faults += judge(label, size, [steps[label] for steps in small], [steps[label] for steps in large])
    check(not faults, "; ".join(faults))


@cases({case.name: functools.partial(run, case) for case in CASES if case.quick_size or SIZE or FULL_SIZE})
def test(case, broker):
    case(broker)
