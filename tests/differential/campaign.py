"""Plays many seeds in several processes, and reports the differences."""
import collections
import dataclasses
import functools
import multiprocessing
import signal
import textwrap
from typing import Collection, Iterator, Sequence

from harness.process import end_with_parent

from . import rules
from .draw import draw
from .known import Known
from .referee import PATIENCE_S, Outcome, Referee
from .setups import SetUp
from .shrink import shrink
from .steps import as_text

BATCH = 10
# A refusal closes the channel, and what that held returns to its queues although the program has drawn no failure.
ACCIDENT = Known("accidental-failure", [], ends=lambda now: (
    all(player.effects.requeued for player in now.players) or rules.has_failed_to_commit_settlements(now)))
# It depends on the shard of the queue, which any further queue changes, such as that for a rule's dead letters.
LAST_PLACE = Known("last-place", [], explains=rules.is_race_for_last_place)


@dataclasses.dataclass(frozen=True)
class Plan:
    first: SetUp
    second: SetUp
    without: Collection[str] = ()
    patience_s: float = PATIENCE_S
    shrink_s: float = 60
    looks: int = 2
    kinds: bool = False

    def referee(self) -> Referee:
        referee = Referee(self.first, self.second, looks=self.looks)
        if "failures" in self.without:
            referee.known += [ACCIDENT, LAST_PLACE]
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
    outcome = referee.play(draw(seed, plan.without, plan.kinds), plan.patience_s)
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


def summary(results: Sequence[Result]) -> str:
    """It shows how much the known differences have cost, because a rule that is too wide hides faults."""
    def listed(names: Iterator[str]) -> str:
        counts = collections.Counter(filter(None, names))
        return ", ".join(f"{name} {count}" for name, count in counts.most_common()) or "none"

    outcomes = [result.outcome for result in results]
    failed = sum(bool(result.finding) for result in results)
    return (f"{len(results) - failed} seeds passed and {failed} failed, with {sum(len(one.played) for one in outcomes)}"
            f" steps and {sum(one.deliveries for one in outcomes)} deliveries.\n"
            f"Programs that a known difference has ended: {listed(one.ended_by for one in outcomes)}\n"
            f"Steps that were left out: {listed(name for one in outcomes for name in one.left_out)}")
