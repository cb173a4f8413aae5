"""Makes a program that differs as short and plain as it can be while it still differs in the same way."""
import dataclasses
import time
from typing import Callable, Iterator, Sequence

from .referee import Outcome, Referee
from .steps import EXCHANGES, QUEUES, Publish, Step, default_of

# A mismatch that a short wait fakes is caught at the end, when the result is played with the full patience.
HASTY_S = 0.05
# With these values of `swapped`, each connection has been on the worker of each queue and on the other one.
PLACEMENTS = (False, False, True)
Program = list[Step]


def without_steps(program: Program) -> Iterator[Program]:
    for name in (*EXCHANGES, *QUEUES):
        yield [step for step in program if name not in vars(step).values()]
    for kind in dict.fromkeys(map(type, program)):
        yield [step for step in program if not isinstance(step, kind)]
    for size in (8, 3, 1):
        for end in range(len(program) - 1, size - 1, -size):
            yield program[:end - size] + program[end:]


def plainer_steps(step: Step) -> Iterator[Step]:
    for field in dataclasses.fields(step):
        value, default = getattr(step, field.name), default_of(field)
        if isinstance(value, dict):
            for key in value:
                # A part of the retry keys, or a classic queue with them or with a limit, is another difference.
                if key == "x-queue-type" and value.keys() & {"x-delivery-limit", "x-delayed-retry-type"}:
                    continue
                ends_retries = key.endswith(("retry-type", "retry-min"))
                rest = {name: value[name] for name in value if name != key and not (ends_retries and "retry-" in name)}
                yield dataclasses.replace(step, **{field.name: rest})  # type: ignore[arg-type]
        elif default is not dataclasses.MISSING and value != default and field.name != "size":
            yield dataclasses.replace(step, **{field.name: default})
    if isinstance(step, Publish):
        if step.count > 2:
            yield from (dataclasses.replace(step, count=count) for count in (2, step.count - 1))
        if step.exchange:
            yield from (dataclasses.replace(step, exchange="", key=queue) for queue in QUEUES)


def with_plainer_steps(program: Program) -> Iterator[Program]:
    for channel in {step.channel for step in program} - {1}:
        yield [dataclasses.replace(step, channel=1) if step.channel == channel else step for step in program]
    for place, step in enumerate(program):
        for plainer in plainer_steps(step):
            yield [*program[:place], plainer, *program[place + 1:]]


def shrink(referee: Referee, found: Outcome, seconds: float, patience_s: float) -> Outcome | None:
    """Returns the smallest outcome that has been confirmed, or None if the difference does not show again."""
    assert found.mismatch
    symptoms, end = found.mismatch.symptoms(), time.monotonic() + seconds
    trail, wait_s = [found.played], HASTY_S

    def differs(program: Program, wait_s: float, placements: Sequence[bool]) -> Outcome | None:
        outcomes = (referee.play(program, wait_s, swapped) for swapped in placements)
        return next((one for one in outcomes if one.mismatch and one.mismatch.symptoms() & symptoms), None)

    def reduce(candidates: Callable[[Program], Iterator[Program]]) -> bool:
        """After a success it goes on at the same place in the list, since the earlier candidates have just failed."""
        place, before = 0, len(trail)
        while time.monotonic() < end and (rest := list(candidates(trail[-1]))[place:]):
            if rest[0] != trail[-1] and (outcome := differs(rest[0], wait_s, placements)):
                trail.append(outcome.played)
            else:
                place += 1
        return len(trail) > before

    is_steady = all(differs(found.played, wait_s, [swapped]) for swapped in PLACEMENTS)
    placements = PLACEMENTS[:1] if is_steady else PLACEMENTS
    while trail:
        while reduce(without_steps) | reduce(with_plainer_steps):
            pass
        if confirmed := differs(trail[-1], patience_s, PLACEMENTS * 2):
            return confirmed
        # A broker was only slow at some point, so go back to before that, and wait longer from there on.
        del trail[len(trail) // 2:]
        wait_s, placements = min(4 * wait_s, patience_s), PLACEMENTS
    return None
