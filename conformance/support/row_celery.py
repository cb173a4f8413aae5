"""The rows of Celery, one for each of its pools."""
import shlex
import sys
from typing import Callable

import framework_columns
from canvas_columns import (change_limit_under_chains, finish_last_failures, last_attempt_in_outage,
                            send_with_last_failures, send_with_passing_failures, start_unprotected, start_with_results)
from framework_columns import COLUMNS_OF_A_VARIANT, columns_with, lost_connections, odd_errors, partial_outage
from framework_rig import Call, Rig, without_control
from frameworks import TaskQueue
from harness import DEADLINE_S, check
from row_python import InPython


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


@without_control
def changed_limit(rig: Rig) -> None:
    change_limit_under_chains(rig, lambda job: [f"errback:{job}", f"failure:{job}"])


def end_abruptly(rig: Rig, kind: str, answer: str | None, error: str) -> None:
    """One task does so in both of its attempts, and another only in the first."""
    start_with_results(rig, limit=1)
    bad, flaky = (rig.send(1, kind, canvas="chain")[0] for _ in range(2))
    rig.bad.append(bad)
    rig.answer = lambda call: "ok" if call.job == flaky and call.attempt > 1 else answer
    rig.wanted_notes = [f"success:{flaky}", f"failure:{bad}", f"errback:{bad}"]
    rig.finish()
    check(rig.attempts(bad) == rig.attempts(flaky) == [1, 2], f"the attempts were {rig.calls}")
    check(error in dict(rig.dead_letters_with_errors())[bad], f"the dead letter is {rig.dead_letters_with_errors()}")


@without_control
def task_exits(rig: Rig) -> None:
    end_abruptly(rig, "mail", "sys.exit", "SystemExit")


@without_control
def hard_time_limit(rig: Rig) -> None:
    end_abruptly(rig, "export", None, "TimeLimitExceeded")


@without_control
def unprotected_queue(rig: Rig) -> None:
    """A task that fails or passes its time limit is over at once, as it is without the recipe."""
    start_unprotected(rig)
    jobs = [rig.send(1, kind, canvas="chain")[0] for kind in ("mail", "export")]
    rig.answer = lambda call: "down" if call.job == jobs[0] else None
    wanted = sorted(f"{note}:{job}" for job in jobs for note in ("errback", "failure"))
    rig.until(lambda: sorted(rig.notes) == wanted and not rig.holds_jobs(), "both tasks have failed", 2 * DEADLINE_S)
    check(len(rig.calls) == 2, f"the tasks ran {len(rig.calls)} times")


def worker(options: str) -> list[str]:
    python = shlex.quote(sys.executable)
    return ["sh", "-c", f"exec {python} -m celery -A celery_tasks worker {options} -n w$WORKER --without-mingle"]


class Celery(InPython, TaskQueue):
    name, source, queue = "celery", "celery_tasks.py", "celery"
    beside = "redis", "gevent", "eventlet"
    command = worker("-c 2")
    columns = columns_with(broker_killed, changed_limit, dependent_jobs, dependent_jobs_fail, last_attempt_in_outage,
                           pool_process_ends, task_exits, hard_time_limit, unprotected_queue, countdown_across_restart,
                           expired_tasks)
    in_ci: tuple[Callable[[Rig], None], ...] = (
        partial_outage, dependent_jobs, dependent_jobs_fail, countdown_across_restart, odd_errors)
    window = 10
    reconnects_in_a_job = True

    def prepare(self) -> None:
        self.environment["C_FORCE_ROOT"] = "1"

    def holds_jobs(self, queue: str) -> bool:
        return queue == self.queue


class CeleryThreads(Celery):
    command = worker("-P threads -c 2")
    columns = columns_with(changed_limit, task_exits, common=COLUMNS_OF_A_VARIANT)
    in_ci = lost_connections,


class CelerySolo(CeleryThreads):
    command = worker("-P solo -c 2")
    in_ci = task_exits,
    reconnects_in_a_job = False


class CeleryGevent(Celery):
    """A full pool would keep the consumer from noticing a lost connection, so it has room for the whole prefetch."""
    command = worker("-P gevent -c 12 --prefetch-multiplier 1")
    columns = columns_with(changed_limit, task_exits, hard_time_limit, common=COLUMNS_OF_A_VARIANT)
    in_ci = changed_limit,


class CeleryEventlet(CeleryGevent):
    command = worker("-P eventlet -c 12 --prefetch-multiplier 1")
    columns = CeleryThreads.columns
    in_ci = task_exits,


ROWS = Celery, CeleryThreads, CelerySolo, CeleryGevent, CeleryEventlet
