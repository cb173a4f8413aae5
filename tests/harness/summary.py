"""The last lines of a run: a row for each group, the reasons for skips, and the totals."""
import collections
import re
from pathlib import Path

import pytest


def totals(count):
    return f"{count['PASS']} passed, {count['FAIL']} failed, {count['SKIP']} skipped"


class Summary:
    """In CI a case that the machine cannot run is a failure. What a third-party suite leaves out is not."""

    def __init__(self, groups, verdicts_file, in_ci):
        self.groups, self.verdicts_file, self.in_ci = groups, verdicts_file, in_ci
        self.verdicts = {}   # by group and name
        self.seconds = collections.Counter()
        self.skipped = collections.defaultdict(set)   # the cases, by group and reason

    def record(self, report):
        group = getattr(report, "groups", ["core"])[-1]
        name = re.sub(r"@\w+$", "", report.nodeid)   # xdist appends the name of the cases that run together.
        self.seconds[group] += getattr(report, "duration", 0)
        results = getattr(report, "results", [])
        for verdict, inner_name, _ in results:
            key = f"{name} {inner_name}"
            while (group, key) in self.verdicts:   # A third-party suite may use a name twice.
                key += "'"
            self.verdicts[group, key] = verdict
        if report.skipped:
            self.skipped[group, report.longrepr[2].removeprefix("Skipped: ")].add(name)
            self.verdicts[group, name] = "FAIL" if self.in_ci else "SKIP"
        elif report.failed:
            if not any(result[0] == "FAIL" for result in results):
                self.verdicts[group, name] = "FAIL"
        elif report.when == "call" and not results:
            self.verdicts[group, name] = "PASS"

    def pytest_runtest_logreport(self, report):
        self.record(report)

    def pytest_collectreport(self, report):
        if not report.passed:
            self.record(report)

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)   # after pytest's own last line
    def pytest_sessionfinish(self, session):
        yield
        if session.config.option.collectonly:
            return
        if self.in_ci and self.skipped:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED
        write = session.config.get_terminal_writer().line
        write()
        for group in self.groups:
            if count := collections.Counter(v for (g, _), v in self.verdicts.items() if g == group):
                write(f"{group:<8} {totals(count)}; the times of its cases add up to {self.seconds[group]:.0f} s")
        for (group, reason), names in self.skipped.items():
            write(f"{group:<8} skipped {len(names)}{', which fails in CI' if self.in_ci else ''}: {reason}")
        write("\n" + totals(collections.Counter(self.verdicts.values())))
        if self.verdicts_file:
            lines = sorted((name, verdict) for (_, name), verdict in self.verdicts.items())
            Path(self.verdicts_file).write_text("".join(f"{verdict} {name}\n" for name, verdict in lines))
