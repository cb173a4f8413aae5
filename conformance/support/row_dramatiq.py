"""The row of Dramatiq."""
import sys

from canvas_columns import (finish_last_failures, last_attempt_in_outage, send_with_last_failures,
                            send_with_passing_failures)
from framework_columns import columns_with
from framework_rig import Rig
from frameworks import TaskQueue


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


class Dramatiq(TaskQueue):
    name, source, queue, dead_letter_queue = "dramatiq", "dramatiq_actors.py", "default", "default.XQ"
    command = [sys.executable, "-m", "dramatiq", "dramatiq_actors", "--processes", "1", "--threads", "4"]
    columns = columns_with(dependent_jobs, dependent_jobs_fail, last_attempt_in_outage)
    in_ci = dependent_jobs_fail,
    window = 12


ROWS = Dramatiq,
