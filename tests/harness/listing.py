"""Turns a script's list of cases into pytest's parameter `case`.

    @cases(CHECKS)
    def test(case, broker):
        case(broker.start())

A case is a function or a pair of a name and a function. In its name, other characters than letters and digits become
underscores, so that `-k NAME` selects it.
"""
import re
from typing import Any, Callable, Iterable, Mapping

import pytest

Case = Callable[..., Any]
Listed = Iterable[Case | tuple[str, Case]] | Mapping[str, Case]


def identifier(name: str) -> str:
    return re.sub(r"\W+", "_", name, flags=re.ASCII).strip("_")


def named(listed: Listed) -> list[tuple[str, Case]]:
    entries = listed.items() if isinstance(listed, Mapping) else listed
    return [(identifier(e[0]), e[1]) if isinstance(e, tuple) else (e.__name__, e) for e in entries]


def cases(listed: Listed, marks: Mapping[str, Any] | None = None) -> Any:
    """Cases that do not depend on each other. `marks` gives a pytest mark to the cases with these names."""
    entries = named(listed)
    marks = {identifier(name): mark for name, mark in (marks or {}).items()}
    if unknown := marks.keys() - dict(entries).keys():
        raise ValueError(f"no case is named {', '.join(unknown)}")
    return pytest.mark.parametrize("case", [pytest.param(case, id=name, marks=marks.get(name, ()))
                                            for name, case in entries])


def steps(listed: Listed) -> Callable[[Case], Case]:
    """Cases that build on what the earlier ones left in a fixture of the module.

    They run in order in one process. A step that is selected alone runs the earlier steps first.
    """
    entries = named(listed)
    played = 0

    def up_to(last: int) -> Case:
        def play(*arguments: Any) -> None:
            nonlocal played
            assert played <= last, "this step was selected after a later one"
            while played <= last:
                played += 1
                entries[played - 1][1](*arguments)
        return play

    parametrized = cases([(name, up_to(number)) for number, (name, _) in enumerate(entries)])
    return lambda test: pytest.mark.together(parametrized(test))
