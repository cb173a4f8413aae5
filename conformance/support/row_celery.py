"""The row of Celery."""
import shlex
import sys

import framework_columns
from canvas_columns import (finish_last_failures, last_attempt_in_outage, send_with_last_failures,
                            send_with_passing_failures, start_with_results)
from framework_columns import columns_with, partial_outage
from framework_rig import Call, Rig
from frameworks import TaskQueue
from harness import check


def broker_killed(rig: Rig) -> None:
    # When Celery reconnects, it sometimes loses touch with a pool process, and never settles that one's next task.
    framework_columns.broker_killed(rig, "--deadline", "5s")


def dependent_jobs(rig: Rig) -> None:
    chords, chains = send_with_passing_failures(rig)
    rig.wanted_notes = [f"callback:{jobs[0]}" for jobs in chords] + [f"success:{jobs[0]}" for jobs in chains]
    rig.finish()


def dependent_jobs_fail(rig: Rig) -> None:
    chord, *chains = send_with_last_failures(rig)
    rig.wanted_notes = [f"errback:{jobs[0]}" for jobs in (chord, *chains)] + [f"failure:{jobs[0]}" for jobs in chains]
    finish_last_failures(rig)


def pool_process_ends(rig: Rig) -> None:
    """Two tasks hit the hard time limit, and two end their pool process. One of each does so only once."""
    start_with_results(rig, limit=1)
    jobs = [rig.send(1, kind, canvas="chain")[0] for kind in ("export", "mail", "export", "mail")]
    rig.bad += jobs[:2]

    def answer(call: Call) -> str | None:
        if call.job not in rig.bad and len(rig.attempts(call.job)) > 1:
            return "ok"
        return "exit" if call.job.startswith("mail") else "late" if call.age_s() > 15 else None
    rig.answer = answer
    failing = rig.bad if rig.protected else jobs  # Celery retries neither by itself.
    rig.wanted_notes = [f"{'failure' if job in failing else 'success'}:{job}" for job in jobs]
    rig.wanted_notes += [f"errback:{job}" for job in failing]
    rig.finish()


def expired_tasks(rig: Rig) -> None:
    """Tasks that pass their `expires` while no worker runs are meant to vanish."""
    rig.protect()
    rig.start(workers=1)
    rig.stop_worker(rig.workers[0])
    rig.send(5, expires=1)
    rig.sent.clear()
    rig.until(lambda: not rig.holds_jobs(), "the tasks have expired")
    rig.add_worker()
    rig.send(5, "mail")
    rig.finish()


def countdown_across_restart(rig: Rig) -> None:
    rig.protect()
    rig.start(workers=1)
    later, = rig.send(1, countdown=3600)
    held = "messages_delayed" if rig.protected else "messages_unacknowledged"
    rig.until(lambda: rig.queue()[held] == 1, "the task waits")
    rig.stop_worker(rig.workers[0])
    rig.add_worker()
    rig.until_done(rig.send(20) + rig.send(1, countdown=1))
    rig.until(lambda: rig.queue()[held] == 1, "the task still waits")
    check(not rig.attempts(later) and not rig.dead_letters(), "the task ran early or was dead-lettered")


class Celery(TaskQueue):
    name, source, queue = "celery", "celery_tasks.py", "celery"
    command = ["sh", "-c",
               f"exec {shlex.quote(sys.executable)} -m celery -A celery_tasks worker -c 2 -n w$WORKER --without-mingle"]
    columns = columns_with(broker_killed, dependent_jobs, dependent_jobs_fail, last_attempt_in_outage,
                           pool_process_ends, countdown_across_restart, expired_tasks)
    in_ci = partial_outage, dependent_jobs, dependent_jobs_fail, countdown_across_restart
    window = 10

    def prepare(self) -> None:
        self.environment["C_FORCE_ROOT"] = "1"

    def holds_jobs(self, queue: str) -> bool:
        return queue == self.queue


ROWS = Celery,
