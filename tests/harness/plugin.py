"""Tells pytest about the groups, the C++ tests, the fixtures and the order of the cases. conftest.py loads it."""
import fcntl
import os
import re
import resource
import signal
import tempfile
import threading
from pathlib import Path

import pytest

from . import process
from .broker import PROGRAM, ROOT, Broker
from .ctest import CTestList
from .report import Report
from .streams import Writer
from .summary import Summary

# In the order in which they start.
GROUPS = {
    "lint": "static analysis",
    "clients": "third-party clients, frameworks and tools",
    "pages": "the web pages in a browser",
    "faults": "kills, bad disks, damaged files and too little memory",
    "cluster": "several nodes with etcd",
    "load": "memory and CPU time at larger sizes",
    "details": "the other unit tests, and the corner cases of each feature",
    "core": "what tools/test runs without options",
    "release": "the released files, which only packaging/try_release tries",
}


def pytest_addoption(parser):
    parser.addoption("--only", action="append", choices=list(GROUPS), help="run this group; may be repeated")
    parser.addoption("--cases", metavar="DIR", help="also run an external suite of cases through DIR/run.sh")
    parser.addoption("--verdicts", metavar="FILE", help="write the verdict and the name of each case to this file")


def pytest_configure(config):
    for group, about in GROUPS.items():
        config.addinivalue_line("markers", f"{group}: {about}")
    config.addinivalue_line("markers", "together: these cases of a script share a fixture, so one process runs them")
    config.addinivalue_line("markers", "alone: it judges times, so only the lint runs beside it")
    if hasattr(config, "workerinput"):
        config.shared_folder = Path(config.option.basetemp).parent
    else:
        config.shared_folder = None
        config.pluginmanager.register(Summary(GROUPS, config.option.verdicts, in_ci=bool(os.environ.get("CI"))))
    # The manual's programs use BlockingConnection, and the cases compare what they print.
    os.environ["PYTHONWARNINGS"] = "ignore:BlockingConnection is deprecated:DeprecationWarning"
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    # A shell starts a background job with SIGINT ignored, and the programs under test would inherit that.
    if signal.getsignal(signal.SIGINT) == signal.SIG_IGN and threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers():
    """Most cases wait more than they compute."""
    return min(3 * len(os.sched_getaffinity(0)), 12)


def selected_groups(config):
    return config.option.only or list(GROUPS)


def groups_named_in(path):
    return set(re.findall(r"\bpytest\.mark\.(\w+)", path.read_text())) & GROUPS.keys()


def pytest_ignore_collect(collection_path, config):
    """Only a script that names a selected group is imported, so it may import what only that group installs."""
    if collection_path.suffix == ".py" and not groups_named_in(collection_path) & {*selected_groups(config)}:
        return True
    if collection_path.name == "external_cases.py" and not config.option.cases:
        return True
    return None


def pytest_collect_file(file_path, parent):
    if file_path == Path(ROOT, "tests", "CMakeLists.txt"):
        return CTestList.from_parent(parent, path=file_path)
    return None


@pytest.hookimpl(hookwrapper=True)
def pytest_make_collect_report(collector):
    report = (yield).get_result()
    if report.failed and (missing := re.search(r"ModuleNotFoundError: No module named (\S+)", str(report.longrepr))):
        report.outcome = "skipped"
        report.longrepr = (str(collector.path), 0, f"Python's module {missing[1]} is not installed")
    if report.skipped:
        report.groups = sorted(groups_named_in(collector.path))


@pytest.hookimpl(tryfirst=True)   # xdist reads the marks in the same hook.
def pytest_collection_modifyitems(config, items):
    for item in items:
        marks = {mark.name for mark in item.iter_markers()}
        if not marks & GROUPS.keys():
            raise pytest.UsageError(f"{item.nodeid} is in no group")
        item.groups = [group for group in selected_groups(config) if group in marks]
        if marks & {"alone", "together"}:
            item.add_marker(pytest.mark.xdist_group("alone" if "alone" in marks else item.path.stem))
    items[:] = sorted((item for item in items if item.groups),
                      key=lambda item: (bool(item.get_closest_marker("alone")), list(GROUPS).index(item.groups[0])))


@pytest.hookimpl(hookwrapper=True, tryfirst=True)   # The case's time limit begins after this wait.
def pytest_runtest_protocol(item):
    folder = item.config.shared_folder
    with open(folder / "machine.lock" if folder else os.devnull, "w") as machine:
        if folder and "lint" not in item.groups:
            fcntl.flock(machine, fcntl.LOCK_EX if item.get_closest_marker("alone") else fcntl.LOCK_SH)
        yield
    process.started[:] = [one for one in process.started if one.running()]


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    report = (yield).get_result()
    report.groups = item.groups
    if call.when == "call" and (inner := getattr(item, "funcargs", {}).get("report")):
        report.results = inner.results
        failures = [f"{name}: {reason}" for verdict, name, reason in inner.results if verdict == "FAIL"]
        if not report.failed and (failures or report.passed and not inner.results):
            report.outcome, report.longrepr = "failed", "\n".join(failures) or "it reported no result"
    if report.failed:
        report.sections += [(f"the end of {one.log_path}", one.log_end()) for one in process.started[-6:]]


@pytest.fixture(scope="session", autouse=True)
def same_environment_everywhere():
    """Third-party suites leave tests out in CI, and the user's settings must not reach the programs under test."""
    for name in list(os.environ):
        if name in ("CI", "CONTINUOUS_INTEGRATION", "GITHUB_ACTIONS", "GITLAB_CI", "TRAVIS") or name.startswith(
                ("TARRYMQ_", "TARRYMQCTL_", "ETCD", "PYTEST_XDIST")):
            del os.environ[name]
    os.environ["TARRYMQ"] = PROGRAM   # for the scripts in other languages


def temporary_folder():
    with tempfile.TemporaryDirectory(prefix="tarrymq-test-", ignore_cleanup_errors=True) as path:
        yield path


folder = pytest.fixture(temporary_folder, name="folder")
module_folder = pytest.fixture(temporary_folder, name="module_folder", scope="module")


@pytest.fixture
def broker():
    """A broker that is not started yet."""
    one = Broker()
    yield one
    one.end()


@pytest.fixture
def url(broker):
    """The address of a running broker, which must stop cleanly afterwards. AMQP_URL names another one instead."""
    if other := os.environ.get("AMQP_URL"):
        yield other
    else:
        yield broker.start().url
        assert broker.stop() == 0, "the broker did not stop cleanly"


@pytest.fixture
def writer(broker):
    """A publisher for streams. It starts the broker, which must stop cleanly afterwards and must log no error."""
    broker.flags += ["--workers", "2", "--large-message-bytes", str(1 << 20)]
    broker.flags += ["--goodbye-timeout-ms", "100"]   # The clients do not answer when it stops.
    yield Writer(broker.start())
    assert broker.stop() == 0 and " error " not in broker.log(), broker.log_end()


@pytest.fixture
def report(folder):
    return Report(folder)
