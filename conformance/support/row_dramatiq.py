"""The rows of Dramatiq, with threads and with gevent."""
import sys
from pathlib import Path
from typing import Callable

from canvas_columns import (change_limit_under_chains, finish_last_failures, last_attempt_in_outage,
                            send_with_last_failures, send_with_passing_failures, start_unprotected)
from framework_columns import COLUMNS_OF_A_VARIANT, columns_with, lost_connections, odd_errors
from framework_rig import Rig, without_control
from frameworks import TaskQueue
from harness import check
from row_python import InPython


def dependent_jobs(rig: Rig) -> None:
    """on_failure runs after each failed attempt, as it does under Dramatiq's own retries."""
    chords, chains = send_with_passing_failures(rig)
    rig.wanted_notes = [note for jobs in chords + chains for note in (f"callback:{jobs[0]}", f"failed:{jobs[-1]}")]
    rig.wanted_notes += [f"success:{jobs[0]}" for jobs in chains]
    rig.finish()


def dependent_jobs_fail(rig: Rig) -> None:
    group, pipeline, refused = send_with_last_failures(rig)
    for job in group[-1], pipeline[-1]:
        rig.wanted_notes += [f"failed:{job}"] * 4 + [f"exhausted:{job}"]
    rig.wanted_notes += f"failed:{refused[-1]}", f"failure:{pipeline[0]}", f"failure:{refused[0]}"
    finish_last_failures(rig)


@without_control
def changed_limit(rig: Rig) -> None:
    change_limit_under_chains(
        rig, lambda job: [f"failed:{job}"] * (rig.limit + 1) + [f"exhausted:{job}", f"failure:{job}"])


@without_control
def unprotected_queue(rig: Rig) -> None:
    """Dramatiq retries by itself, as it does without the recipe."""
    rig.edit('"min_backoff": 50', '"max_retries": 2, "min_backoff": 50')
    start_unprotected(rig)
    rig.answer = lambda call: "down"
    job, = rig.send(1)
    rig.bad.append(job)
    rig.wanted_notes = [f"failed:{job}"] * 3 + [f"exhausted:{job}"]
    rig.finish()
    check(rig.attempts(job) == [1, 2, 3], f"the job had the attempts {rig.attempts(job)}")


ARGUMENTS = "dramatiq_actors", "--processes", "1", "--threads", "4"


class Dramatiq(InPython, TaskQueue):
    name, source, queue, dead_letter_queue = "dramatiq", "dramatiq_actors.py", "default", "default.XQ"
    beside = "pika", "redis", "gevent"
    command = [sys.executable, "-m", "dramatiq", *ARGUMENTS]
    columns = columns_with(changed_limit, dependent_jobs, dependent_jobs_fail, last_attempt_in_outage,
                           unprotected_queue)
    in_ci: tuple[Callable[[Rig], None], ...] = dependent_jobs_fail, lost_connections, odd_errors
    window = 12
    reconnects_in_a_job = True


class DramatiqGevent(Dramatiq):
    command = [sys.executable, str(Path(sys.executable).with_name("dramatiq-gevent")), *ARGUMENTS]
    columns = columns_with(changed_limit, common=COLUMNS_OF_A_VARIANT)
    in_ci = changed_limit,


ROWS = Dramatiq, DramatiqGevent
