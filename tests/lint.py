"""The parts of tools/lint --ci. They run at idle priority, in the CPU time that the other cases leave."""
from pathlib import Path

import pytest

from harness import ROOT, Process, check, need

# A busy machine can hold them up for as long as the other cases run, so no time limit applies.
pytestmark = [pytest.mark.lint, pytest.mark.together, pytest.mark.timeout(0)]


def lower_the_session():
    """Where Linux schedules each session as a group, only the group's priority counts against other sessions."""
    try:
        Path("/proc/self/autogroup").write_text("19")
    except OSError:
        pass


@pytest.mark.parametrize("part, programs", [
    pytest.param(part, programs, id=part) for part, programs in {
        "cppcheck": ["cppcheck"],   # It cannot keep two cores busy, so it runs while the other cases do.
        **dict.fromkeys(["changed", "tree", "tests"], ["clang++-22", "clang-tidy-22"]),
        "scripts": ["shellcheck", "npm"]}.items()])
def test(part, programs, folder):
    need(*programs)
    lint = Process(folder + "/lint.log")
    lint.before_exec = lower_the_session
    lint.spawn(["chrt", "--idle", "0", ROOT + "/tools/lint", "--" + part], start_new_session=True)
    try:
        check(lint.process.wait() == 0, lint.log_end(100))
    finally:
        lint.end_group()
