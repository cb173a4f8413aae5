"""Dependent jobs in Celery and Dramatiq, whose sources can send jobs as a chord (a group with a callback) or a chain.

Their notes name the first job: "callback", "errback", and "success" or "failure" from a caller that waits for a chain.
"""
from typing import Callable

import framework_columns
from framework_rig import Rig, ctl
from frameworks import Recipe, TaskQueue
from harness import check


def start_with_results(rig: Rig, limit: int) -> None:
    assert isinstance(rig.framework, TaskQueue)
    rig.framework.start_redis()
    rig.protect(limit=limit)
    rig.start(workers=1)


def change_limit_under_chains(rig: Rig, notes: Callable[[str], list[str]]) -> None:
    assert isinstance(rig.framework, TaskQueue)
    rig.framework.start_redis()
    framework_columns.changed_limit(rig, notes, canvas="chain")


def start_unprotected(rig: Rig) -> None:
    """The worker has the recipe, but the rule covers another queue."""
    assert isinstance(rig.framework, TaskQueue)
    rig.framework.start_redis()
    ctl(rig.broker, "protect", "^other$", "--framework", rig.framework.name)
    rig.framework.apply(Recipe(rig.framework.name).lines)
    rig.start(workers=1)


def send_with_passing_failures(rig: Rig) -> tuple[list[list[str]], list[list[str]]]:
    """Returns ten chords and three chains, in each of which the last job fails once."""
    start_with_results(rig, limit=3)
    chords = [rig.send(5, canvas="chord") for _ in range(10)]
    chains = [rig.send(3, canvas="chain") for _ in range(3)]
    flaky = {jobs[-1] for jobs in chords + chains}
    rig.answer = lambda call: "down" if call.job in flaky and len(rig.attempts(call.job)) == 1 else "ok"
    return chords, chains


def send_with_last_failures(rig: Rig) -> tuple[list[str], list[str], list[str]]:
    """Returns a chord and a chain whose last jobs always fail, and a chain whose last job has an expected error."""
    start_with_results(rig, limit=3)
    chord, chain, refused = rig.send(5, canvas="chord"), rig.send(3, canvas="chain"), rig.send(2, canvas="chain")
    rig.bad += chord[-1], chain[-1], refused[-1]
    rig.answer = lambda call: "unrecoverable" if call.job == refused[-1] else "down" if call.job in rig.bad else "ok"
    return chord, chain, refused


def finish_last_failures(rig: Rig) -> None:
    rig.finish()
    check([len(rig.attempts(job)) for job in rig.bad] == [4, 4, 1], "the bad jobs had other numbers of attempts")


def last_attempt_in_outage(rig: Rig) -> None:
    """With one retry, jobs reach their last attempt under the open breaker. A reported failure has to be final."""
    start_with_results(rig, limit=1)
    jobs = [rig.send(1, canvas="chain")[0] for _ in range(12)]
    rig.answer = lambda call: "down"
    rig.expect(lambda: len(rig.calls) > 60, "the outage has lasted")
    rig.answer = lambda call: "ok"
    rig.until(lambda: sum(note.startswith(("success", "failure")) for note in rig.notes) == len(jobs)
              and not rig.holds_jobs(), "each caller has a result")
    rig.bad = [job for job in jobs if f"failure:{job}" in rig.notes]
    rig.harm["jobs that failed for good"] = len(rig.bad)
    check(not set(rig.bad) & set(rig.done), "jobs ran again after their callers had got a failure")
    rig.require(sorted(rig.dead_letters()) == sorted(rig.bad), "the dead letters are not the reported failures")
