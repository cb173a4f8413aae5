#!/usr/bin/python3
"""Runs the failure cases of README.md, and the operators' tasks, on real daemons with a real etcd.

    tests/cluster/checklist.py --broker build/release/tarrymq [--only row_01,row_4] [--jobs 6] [--list]

Each case has a cluster and a process of its own. The cases mostly wait, so several run at once. None of them has an
upper bound on a time, except for generous deadlines; measure.py measures the times.
"""
import argparse
import concurrent.futures
import inspect
import os
import re
import subprocess
import sys
import time
import traceback
from pathlib import Path
from typing import Callable

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "support"))
import cases_disks  # noqa: E402
import cases_etcd  # noqa: E402
import cases_failover  # noqa: E402
import cases_operators  # noqa: E402
import cases_process  # noqa: E402
from broker_cases import TESTS, Skip, check  # noqa: E402
from harness import Cluster, temporary_cluster  # noqa: E402
from network import isolate  # noqa: E402

ROWS = 47
CASE_SECONDS_MAX = 400


def every_row_has_a_test(_: Cluster) -> None:
    table = dict(re.findall(r"^\| (\d+) \|.*\|(.*)\|$", Path(TESTS, "cluster/README.md").read_text(), re.M))
    known = set(CASES)
    for source in Path(TESTS).rglob("*_test.cc"):
        known.update(re.findall(r"^TEST(?:_[FP])?\(\s*\w+,\s*(\w+)\)", source.read_text(), re.M))
    for row in range(1, ROWS + 1):
        patterns = re.findall(r"`(\w+)\*`", table.get(str(row), ""))
        check(patterns, f"README.md names no test for row {row}")
        for start in patterns:
            check(any(name.startswith(start) for name in known), f"no test of row {row} begins with {start}")


# A case is a function that takes only a cluster and returns nothing.
CASES: dict[str, Callable[[Cluster], None]] = {
    name: function for module in (cases_etcd, cases_disks, cases_operators, cases_process, cases_failover)
    for name, function in vars(module).items()
    if inspect.isfunction(function) and function.__annotations__ == {"cluster": Cluster, "return": None}}
CASES[every_row_has_a_test.__name__] = every_row_has_a_test


def run_here(binary: str, older_binary: str, name: str) -> None:
    isolate()
    began = time.monotonic()
    try:
        with temporary_cluster(binary) as cluster:
            cluster.older_binary = Path(older_binary).absolute()
            CASES[name](cluster)
        print(f"PASS cluster: {name} -- {time.monotonic() - began:.0f} s")
    except Skip as why:
        print(f"SKIP cluster: {name} -- {why}")
    except Exception as why:
        places = [f"{Path(frame.filename).name}:{frame.lineno}" for frame in traceback.extract_tb(why.__traceback__)]
        print(f"FAIL cluster: {name} -- {why!r} at {', '.join(places[1:4])}")


def run_apart(binary: str, older_binary: str, name: str) -> bool:
    """Returns whether the case has passed or was skipped."""
    done = subprocess.run(["setpriv", "--pdeathsig", "KILL", "timeout", "--foreground", str(CASE_SECONDS_MAX),
                           "setpriv", "--pdeathsig", "KILL", sys.executable, __file__, "--broker", binary,
                           "--older-broker", older_binary, "--case", name],
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    verdict = re.search(r"^(PASS|SKIP|FAIL) ", done.stdout, re.M)
    ending = "" if verdict else f"FAIL cluster: {name} -- it ended with status {done.returncode} and no verdict\n"
    print(done.stdout + ending, end="", flush=True)
    return verdict is not None and verdict[1] != "FAIL"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--broker", default="build/release/tarrymq",
                        help="tarrymqctl and tarrymq-dump must be beside it")
    parser.add_argument("--older-broker", help="the program with which the rolling upgrade begins; by default --broker")
    parser.add_argument("--only", default="", help="run the cases whose name contains one of these texts")
    parser.add_argument("--jobs", type=int, default=6, help="the number of cases that run at once")
    parser.add_argument("--list", action="store_true", help="print the names of the cases")
    parser.add_argument("--case", help=argparse.SUPPRESS)
    options = parser.parse_args()
    programs = options.broker, options.older_broker or options.broker
    names = [name for name in CASES if any(part in name for part in options.only.split(","))]
    if not names:
        parser.error(f"no case has {options.only} in its name")
    if options.list:
        print("\n".join(names))
    elif options.case:
        run_here(*programs, options.case)
    else:
        with concurrent.futures.ThreadPoolExecutor(options.jobs) as pool:
            return 0 if all(list(pool.map(lambda name: run_apart(*programs, name), names))) else 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
