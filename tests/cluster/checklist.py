"""Runs the failure cases of README.md, and the operators' tasks, on real daemons with a real etcd.

    tools/test tests/cluster/checklist.py [-k row_01]

Each case has a cluster and a process of its own. None of them has an upper bound on a time, except for generous
deadlines; measure.py measures the times.
"""
import ast
import inspect
import re
from pathlib import Path
from types import ModuleType
from typing import Callable

import pytest

import cases_backlogs
import cases_clients
import cases_disks
import cases_etcd
import cases_failover
import cases_link_cuts
import cases_links
import cases_operators
import cases_process
import cases_schedules
import cases_streams
import cases_trash
from cluster_rig import Cluster, run_apart
from harness import ROOT, cases, check

pytestmark = pytest.mark.cluster
ROWS = 54


def every_row_has_a_test(_: Cluster) -> None:
    table = dict(re.findall(r"^\| (\d+) \|.*\|(.*)\|$", Path(ROOT, "tests/cluster/README.md").read_text(), re.M))
    known = set(CASES)
    for source in Path(ROOT, "tests").rglob("*_test.cc"):
        known.update(re.findall(r"^TEST(?:_[FP])?\(\s*\w+,\s*(\w+)\)", source.read_text(), re.M))
    for row in range(1, ROWS + 1):
        patterns = re.findall(r"`(\w+)\*`", table.get(str(row), ""))
        check(patterns, f"README.md names no test for row {row}")
        for start in patterns:
            check(any(name.startswith(start) for name in known), f"no test of row {row} begins with {start}")


MODULES = (cases_etcd, cases_disks, cases_operators, cases_process, cases_failover, cases_clients, cases_links,
           cases_link_cuts, cases_schedules, cases_streams, cases_trash, cases_backlogs)
# A case is a function that takes only a cluster and returns nothing.
CASES: dict[str, Callable[[Cluster], None]] = {
    name: function
    for module in MODULES
    for name, function in vars(module).items()
    if inspect.isfunction(function) and function.__annotations__ == {"cluster": Cluster, "return": None}}
CASES[every_row_has_a_test.__name__] = every_row_has_a_test


@cases(CASES, marks={
    "row_42_a_killed_leader_is_replaced_without_waiting_for_its_lease": pytest.mark.core,
    # The followers rightly replace a leader without a lease if it is silent for 2 s, and no setting changes that time.
    "row_10_a_leader_without_etcd_goes_on_until_a_follower_has_to_be_dropped": pytest.mark.alone,
    "row_41_a_slow_etcd_costs_no_leader_and_shows_in_a_metric": pytest.mark.alone})
def test(case: Callable[[Cluster], None]) -> None:
    run_apart(case)


def unused_functions(module: ModuleType) -> set[str]:
    """Returns those that no case of the module reaches, directly or through its other functions, classes and tables."""
    uses: dict[str, set[str]] = {}
    for statement in ast.parse(inspect.getsource(module)).body:
        names = [node for node in ast.walk(statement) if isinstance(node, ast.Name)]
        defined = ([statement.name] if isinstance(statement, (ast.FunctionDef, ast.ClassDef))
                   else [name.id for name in names if isinstance(name.ctx, ast.Store)])
        for one in defined:
            uses.setdefault(one, set()).update(name.id for name in names)
    reached = [name for name, value in vars(module).items() if name in CASES and CASES[name] is value]
    for used in reached:
        reached += uses.pop(used, ())
    return {name for name in uses if inspect.isfunction(getattr(module, name, None))}


@pytest.mark.core
def test_every_function_is_a_case_or_used_by_one() -> None:
    """A case would otherwise never run if it lacked an annotation, had another case's name, or its file were new."""
    files = {path.stem for path in Path(__file__).parent.glob("cases_*.py")}
    check(files == {module.__name__ for module in MODULES}, f"MODULES must list {sorted(files)}")
    unused = [f"{module.__name__}.{name}" for module in MODULES for name in sorted(unused_functions(module))]
    check(not unused, f"{unused} never run; a case has a name of its own and the signature (cluster: Cluster) -> None")
