"""How a case checks, waits and is skipped."""
import os
import select
import shutil
import time
from typing import Any, Callable, NoReturn, TypeVar

import pytest

DEADLINE_S = 60
T = TypeVar("T", int, float, str)


class Fail(AssertionError):
    """A check does not hold. The text says why."""


def check(holds: object, complaint: object) -> None:
    __tracebackhide__ = True
    if not holds:
        raise Fail(complaint)


def holds_within(condition: Callable[[], Any], seconds: float = DEADLINE_S, pause_s: float | None = None) -> Any:
    """Returns the condition's first true result, or its last false one when the time is over.

    A condition that waits by itself, as on a socket, passes pause_s=0.
    """
    began = time.monotonic()
    while not (result := condition()) and (waited := time.monotonic() - began) < seconds:
        time.sleep(min(0.25, 0.01 + waited / 20) if pause_s is None else pause_s)
    return result


def until(condition: Callable[[], Any], what: str | Callable[[], str], seconds: float = DEADLINE_S,
          pause_s: float | None = None) -> Any:
    """Like holds_within, but fails when the time is over. A function as `what` can describe the last state."""
    __tracebackhide__ = True
    if result := holds_within(condition, seconds, pause_s):
        return result
    raise Fail(f"timed out after {seconds:g} s: {what() if callable(what) else what}")


def is_readable(source: Any, seconds: float = 0) -> bool:
    """Waits for input on a descriptor or a socket. select() cannot, once a process has kept a thousand ports."""
    waiter = select.poll()
    waiter.register(source, select.POLLIN)
    return bool(waiter.poll(seconds * 1000))


def skip(reason: str) -> NoReturn:
    """Skips a case that this machine cannot run. In CI the case fails instead."""
    __tracebackhide__ = True
    raise pytest.skip.Exception(reason)


def need(*programs: str) -> None:
    """Skips the case unless these programs, or the files at these absolute paths, are installed."""
    for program in programs:
        if not (os.path.exists(program) if os.path.isabs(program) else shutil.which(program)):
            skip(f"{program} is not installed")


def parameter(name: str, default: T) -> T:
    """Returns a size or seed that a developer may change: parameter("kills", 50) reads TARRY_TEST_KILLS."""
    return type(default)(os.environ.get("TARRY_TEST_" + name.upper(), default))
