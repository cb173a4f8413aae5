"""Plays many seeds in several processes, and reports the differences."""
import collections
import dataclasses
import functools
import multiprocessing
import signal
import textwrap
from pathlib import Path
from typing import Collection, Iterator, Sequence

from harness.process import end_with_parent

from . import interruptions, recording, rules
from .draw import draw
from .known import KNOWN, Known
from .programs import PROGRAMS
from .referee import PATIENCE_S, Outcome, Referee
from .setups import SetUp
from .shrink import shrink
from .steps import Commit, Step, as_text

BATCH = 10
# These apply to programs without failures, by which a broker is compared with and without `protect`.
WITHOUT_FAILURES = [
    Known("receipt", [], normalises=interruptions.drop_receipt),
    Known("no-progress", [], leaves_out=interruptions.closes_without_progress),
    Known("second-crash", [], leaves_out=interruptions.kills_again, ends=interruptions.has_crashed_again),
    Known("crash-history", [], normalises=interruptions.drop_crashes),
    Known("counted-return", [], normalises=interruptions.drop_counts, leaves_out=interruptions.spends_limit,
          ends=interruptions.has_spent_limit),
    # It depends on the shard of the queue, which any further queue changes, such as that for a rule's dead letters.
    Known("last-place", [], explains=rules.is_race_for_last_place),
]
# TarryMQ gives nothing back to a channel that is closing, so only a refused commit has this race.
REFUSED = Known("closing", [], explains=lambda now, _: (
    isinstance(now.step, Commit) and rules.has_lost_channel_that_is_fed(now)))


@dataclasses.dataclass(frozen=True)
class Plan:
    first: SetUp
    second: SetUp
    without: Collection[str] = ()
    patience_s: float = PATIENCE_S
    shrink_s: float = 60
    looks: int = 2
    kinds: bool = False
    having: Collection[str] = ()
    records: bool = False

    @functools.cached_property
    def lacking(self) -> list[str]:
        return list(dict.fromkeys([*self.first.lacks(), *self.second.lacks()]))

    def program(self, seed: int) -> list[Step]:
        return draw(seed, [*self.without, *self.lacking], self.kinds, self.having)

    def referee(self) -> Referee:
        referee = (recording.Recorder if self.records else Referee)(self.first, self.second, looks=self.looks)
        if "failures" in self.without:
            if not any(observer.is_rabbitmq for observer in referee.observers):
                referee.known = [REFUSED if one.name == REFUSED.name else one for one in referee.known]
            referee.known += WITHOUT_FAILURES
        return referee


@dataclasses.dataclass(frozen=True)
class Result:
    seed: int
    outcome: Outcome
    finding: str = ""   # It describes the unknown difference, if there is one.


def describe(outcome: Outcome, names: tuple[str, str]) -> str:
    """The text can be played as a program, because all but the steps are comments."""
    assert outcome.mismatch
    return as_text(outcome.played) + textwrap.indent(outcome.mismatch.describe(names), "# ")


def play_seed(plan: Plan, referee: Referee, seed: int) -> Result:
    outcome = referee.play(plan.program(seed), plan.patience_s)
    if not outcome.mismatch:
        return Result(seed, outcome)
    shortest = shrink(referee, outcome, plan.shrink_s, plan.patience_s) if plan.shrink_s else outcome
    note = "" if shortest else "\n# It has not shown again."
    return Result(seed, outcome, describe(shortest or outcome, referee.names) + note)


def play_batch(plan: Plan, seeds: Sequence[int]) -> list[Result]:
    with plan.referee() as referee:
        return [play_seed(plan, referee, seed) for seed in seeds]


def become_worker() -> None:
    """The pool ends its workers with SIGTERM. An inherited handler in Python misses that while they wait for work."""
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    end_with_parent()


def play_seeds(plan: Plan, seeds: Sequence[int], jobs: int) -> Iterator[Result]:
    batches = [seeds[start:start + BATCH] for start in range(0, len(seeds), BATCH)]
    with multiprocessing.Pool(jobs, become_worker) as pool:
        for results in pool.imap_unordered(functools.partial(play_batch, plan), batches):
            yield from results


def record(plan: Plan, results: Sequence[Result], path: Path) -> None:
    """Saves the answers to the seeds, to the handwritten programs and to the examples of the known differences."""
    outcomes = {f"seed {result.seed}": result.outcome for result in sorted(results, key=lambda result: result.seed)}
    with plan.referee() as referee:
        for name, program in PROGRAMS.items():
            outcomes[f"program {name}"] = referee.play(program, plan.patience_s)
        for known in KNOWN:
            outcomes[f"example {known.name}"] = referee.play(
                known.example, plan.patience_s, known=[known] * known.hangs + known.others())
    recording.save(path, plan.first.rabbitmq_version(),
                   {name: recording.Recording(one.played, one.answers) for name, one in outcomes.items()})


def summary(results: Sequence[Result]) -> str:
    """It shows how much the known differences have cost, because a rule that is too wide hides faults."""
    def listed(names: Iterator[str]) -> str:
        counts = collections.Counter(filter(None, names))
        return ", ".join(f"{name} {count}" for name, count in counts.most_common()) or "none"

    outcomes = [result.outcome for result in results]
    failed = sum(bool(result.finding) for result in results)
    drawn = sum("delayed-retry-type" in as_text(one.played) for one in outcomes)
    early = [one for one in outcomes if one.ended_by]
    played = (type(step).__name__ for one in outcomes for step in one.played if isinstance(step, interruptions.STEPS))
    at_interruptions = (one.ended_by for one in early if isinstance(one.played[-1], interruptions.STEPS))
    return (f"{len(results) - failed} seeds passed and {failed} failed, with {sum(len(one.played) for one in outcomes)}"
            f" steps and {sum(one.deliveries for one in outcomes)} deliveries.\n"
            f"{drawn} programs had retries. In {sum(one.delayed > 0 for one in outcomes)} of them a message was"
            f" delayed, {sum(one.delayed for one in outcomes)} times in all.\n"
            f"Looks, closes and kills: {listed(played)}\n"
            f"Steps that returned messages: {listed(name for one in outcomes for name in one.returns)}\n"
            f"{len(early)} programs ended early at a known difference: {listed(one.ended_by for one in early)}\n"
            f"Those that ended at a look, a close or a kill: {listed(at_interruptions)}\n"
            f"Steps that were left out: {listed(name for one in outcomes for name in one.left_out)}")
