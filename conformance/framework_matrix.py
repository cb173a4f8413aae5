"""Puts real workers under `tarrymqctl protect` through outages, deployments and bad messages.

In every cell, no healthy job is lost or dead-lettered, healthy work goes on, and a bad job ends as one dead letter.
The workers have the configuration that `protect` prints, which framework_pages.py checks.

    tools/test conformance/framework_matrix.py                           # the cells that CI runs
    TARRY_TEST_FULL_SIZE=1 tools/test conformance/framework_matrix.py    # all cells

Debian does not have Dramatiq, so its row is skipped unless /usr/bin/python3 can import it, as through PYTHONPATH.
"""
import re
import time
from typing import Any, Callable

import pytest

from framework_rig import Call, Rig, ctl
from frameworks import Celery, Dramatiq, Framework, Golevelup, Java, Nestjs, Pika, Symfony, from_manual
from harness import DEADLINE_S, Broker, Fail, Process, check, parameter

pytestmark = pytest.mark.clients

FULL_SIZE = parameter("full_size", 0)
Column = Callable[[Rig], None]
Cell = tuple[type[Framework], Column]


def schedule_timer(rig: Rig) -> Callable[[], bool]:
    """Returns a function that tells whether the whole schedule, with any jitter, has passed since now."""
    end_s = time.monotonic() + 1.5 * sum(rig.delays_ms) / 1000
    return lambda: time.monotonic() > end_s


def begin_outage(rig: Rig, *options: str) -> None:
    rig.protect(*options)
    rig.start()
    rig.answer = lambda call: "down"
    rig.send(15, "charge")
    rig.send(15, "mail")
    rig.until(lambda: len(rig.calls) >= 10, "jobs fail")


def end_outage(rig: Rig) -> None:
    rig.answer = lambda call: "ok"
    rig.finish()


def total_outage(rig: Rig) -> None:
    begin_outage(rig)
    rig.until(schedule_timer(rig), "the schedule has passed")
    end_outage(rig)


def broker_killed(rig: Rig) -> None:
    # When Celery reconnects, it sometimes loses touch with a pool process, and never settles that one's next task.
    begin_outage(rig, *(["--deadline", "5s"] if isinstance(rig.framework, Celery) else []))
    check(not rig.broker.kill(), "the broker had ended before")
    rig.broker.start()
    rig.calls.clear()
    rig.until(lambda: len(rig.calls) > 20, "the workers have failed more jobs than they had prefetched")
    rig.until(schedule_timer(rig), "the schedule has passed")
    end_outage(rig)


def partial_outage(rig: Rig) -> None:
    """Mails succeed all the time, until a charge has failed more often than the schedule allows."""
    rig.protect()
    rig.start(workers=1)
    rig.answer = lambda call: "down" if call.job.startswith("charge") else "ok" if call.age_s() > 0.02 else None
    charges = rig.send(5, "charge")
    has_passed = schedule_timer(rig)

    def outlasted() -> bool:
        rig.until_done(rig.send(10, "mail"))
        return has_passed() and any(len(rig.attempts(job)) > len(rig.delays_ms) + 1 for job in charges)
    rig.until(lambda: outlasted() or rig.dead_letters(), "the charges keep failing", 5 * DEADLINE_S)
    end_outage(rig)


def check_no_attempt_lost(rig: Rig, bad: str = "") -> None:
    counted = {call.job: call.attempt for call in rig.calls if call.attempt > 1 and call.job != bad}
    check(not counted, f"{len(counted)} healthy jobs lost attempts: {counted}")


def stop_in_a_job(rig: Rig, worker: Process) -> None:
    """Only this worker's jobs end meanwhile, so that the same messages come back in several deployments."""
    if isinstance(rig.framework, Nestjs):
        # Nest abandons its jobs. If that keeps happening within 5 s, which no setting scales, the job is blamed.
        first = next(call for call in rig.waiting if call.worker is worker)
        rig.until(lambda: first.age_s() > 6, "the job has run for a while")
    signalled_s = time.monotonic()
    rig.answer = lambda call: (
        "ok" if call.worker is worker and time.monotonic() > max(signalled_s, call.began_s) + 0.2 else None)
    rig.stop_worker(worker)


def deployments(rig: Rig) -> None:
    """Each worker is stopped in the middle of a job and with a full prefetch."""
    backlog = 200
    if isinstance(rig.framework, Java):
        rig.edit("basicQos(10)", "basicQos(250)")  # Spring's default
        backlog = 900
    # Dramatiq hides the count, so there any counted return has to make a dead letter.
    rig.protect(*(["--limit", "0"] if isinstance(rig.framework, Dramatiq) else []))
    rig.start()
    rig.send(backlog)
    for _ in range(10):
        rig.answer = lambda call: None
        rig.add_worker()
        rig.until(lambda: {call.worker for call in rig.waiting} >= set(rig.workers), "every worker has a job")
        stop_in_a_job(rig, rig.workers[0])
        rig.send(backlog - len(rig.sent) + len(set(rig.done)))
    rig.answer = lambda call: "ok"
    rig.finish()
    check_no_attempt_lost(rig)


def bad_job(rig: Rig, effect: Callable[[Call], str | None]) -> str:
    """Healthy jobs of the same kind come before it, in the same prefetch, and during its retries."""
    rig.start()
    healthy = rig.send(30)
    bad = healthy.pop(2)
    rig.answer = lambda call: effect(call) if call.job == bad else "ok"
    rig.until(lambda: len(rig.attempts(bad)) > 1, "the bad job is retried")
    rig.send(10)
    rig.finish(bad)
    check_no_attempt_lost(rig, bad)
    if FULL_SIZE:  # A stalled machine could fail this.
        last_s = max(call.began_s for call in rig.calls if call.job == bad)
        late = set(healthy) - {call.job for call in rig.calls if call.began_s < last_s}
        check(not late, f"{len(late)} healthy jobs had to wait for the bad one's last attempt")
    return bad


def always_fails(rig: Rig) -> None:
    rig.protect()
    attempts = rig.attempts(bad_job(rig, lambda call: "down"))
    check(len(attempts) == len(rig.delays_ms) + 1, f"the bad job had the attempts {attempts}")


def kills_its_worker(rig: Rig) -> None:
    rig.protect()
    attempts = rig.attempts(bad_job(rig, lambda call: call.worker.end_group()))
    check(len(attempts) > len(rig.delays_ms), f"the bad job had only the attempts {attempts}")


def hangs(rig: Rig) -> None:
    """The job never returns. A liveness probe kills its worker, but not before the broker has acted on the deadline."""
    def probe(call: Call) -> None:
        if call.age_s() > 3.5 and rig.queue()["retry_stats"].get("overdue"):
            call.worker.end_group()
    rig.protect("--deadline", "1s")
    bad_job(rig, probe)


def flood(rig: Rig) -> None:
    key, = re.findall(rf"^\| .*`{rig.framework.name}`.* `(\S+)` \|$", from_manual("keys"), re.M)
    rig.protect("--group-by", key)
    rig.start(workers=1)
    rig.send(300, tenant="large")
    small = rig.send(5, tenant="small")
    rig.until_done(small)
    check(len(rig.done) < 100, f"the small tenant's healthy jobs waited for {len(rig.done) - len(small)} others")
    rig.finish()


def exits_in_outage(rig: Rig) -> None:
    """The low limit lets 25 restarts outlast the schedule."""
    rig.protect("--limit", "3")
    rig.start(workers=1)
    rig.answer = lambda call: call.worker.end_group()
    rig.send(10)
    rig.until(lambda: len(rig.started) > 25 or rig.dead_letters(), "the worker keeps exiting", 5 * DEADLINE_S)
    end_outage(rig)


def countdown_across_restart(rig: Rig) -> None:
    rig.protect()
    rig.start(workers=1)
    later, = rig.send(1, countdown=3600)
    rig.until(lambda: rig.queue()["messages_delayed"] == 1, "the task waits in the broker")
    rig.stop_worker(rig.workers[0])
    rig.add_worker()
    rig.until_done(rig.send(20) + rig.send(1, countdown=1))
    rig.until(lambda: rig.queue()["messages_delayed"] == 1, "the task still waits")
    check(not rig.attempts(later) and not rig.dead_letters(), "the task ran early or was dead-lettered")


def pool_process_ends(rig: Rig) -> None:
    """One task hits Celery's hard time limit, and another ends its pool process. The worker lives on."""
    rig.edit('name="charge"', 'name="charge", time_limit=2')
    rig.edit("handle(job, attempt)", "try: handle(job, attempt)\n    except ConnectionError: os._exit(1)")
    rig.protect("--limit", "1")
    rig.start(workers=1)
    hung, fatal = rig.send(1) + rig.send(1, "mail")
    rig.answer = lambda call: None if call.job == hung or call.age_s() < 0.2 else "down" if call.job == fatal else "ok"
    rig.send(10, "mail")
    rig.finish(hung, fatal)
    check({*rig.attempts(hung)} == {*rig.attempts(fatal)} == {1, 2}, "the tasks were not retried")


def start_unchanged_symfony(rig: Rig) -> None:
    (rig.folder / "tarrymq.yaml").write_text(
        "framework: {messenger: {transports: {async: {retry_strategy: {delay: 50}}}}}")
    rig.protect()
    rig.start(workers=1)


def check_runs(rig: Rig, job: str, runs: int) -> None:
    def drained() -> bool:
        check(len(rig.attempts(job)) <= runs, f"the job has multiplied, and ran {len(rig.attempts(job))} times")
        return len(rig.attempts(job)) == runs and not any(
            queue["messages"] for queue in rig.broker.api("queues") if queue["name"] != "failed-messages")
    rig.until(drained, "only dead letters are left")
    check(len(rig.dead_letters()) <= runs, f"the job has left {len(rig.dead_letters())} dead letters")


def own_retries(rig: Rig) -> None:
    """Unchanged, Symfony publishes a copy and then rejects, three times."""
    start_unchanged_symfony(rig)
    rig.answer = lambda call: "down"
    check_runs(rig, rig.send(1)[0], runs=4)


def own_retries_after_crash(rig: Rig) -> None:
    """Unchanged, Symfony rejects a redelivered message unseen, and only then publishes the copy."""
    start_unchanged_symfony(rig)
    rig.answer = lambda call: call.worker.end_group() if call is rig.calls[0] else "ok"
    check_runs(rig, rig.send(1)[0], runs=2)


ROWS = Pika, Java, Celery, Dramatiq, Symfony, Nestjs
COLUMNS = total_outage, partial_outage, deployments, always_fails, kills_its_worker, hangs, flood, broker_killed
ALL: list[Cell] = [
    *((row, column) for row in ROWS for column in (*COLUMNS, exits_in_outage)),
    (Golevelup, total_outage), (Golevelup, always_fails), (Celery, countdown_across_restart),
    (Celery, pool_process_ends), (Symfony, own_retries), (Symfony, own_retries_after_crash)]
# These do not depend on the machine's speed.
IN_CI: list[Cell] = [
    (Pika, kills_its_worker), (Pika, exits_in_outage), (Java, always_fails), (Celery, partial_outage),
    (Celery, countdown_across_restart), (Symfony, broker_killed), (Symfony, own_retries), (Nestjs, total_outage),
    (Nestjs, flood)]


def cells(every: list[Cell], in_ci: list[Cell]) -> Any:
    return pytest.mark.parametrize("row, column", [pytest.param(row, column, id=f"{row.name}-{column.__name__}")
                                                   for row, column in (every if FULL_SIZE else in_ci)])


@cells(ALL, IN_CI)
def test_protected(row: type[Framework], column: Column, broker: Broker) -> None:
    with Rig(broker.start(), row) as rig:
        column(rig)


class OnlyRetries(Rig):
    def protect(self, *options: str) -> None:
        ctl(self.broker, "retry_rule_set", "plain", f"^{self.framework.queue}$", *self.short_schedule(),
            "--dead-letter-queue", "failed-messages")


@cells([(Pika, total_outage), (Pika, partial_outage), (Java, deployments), (Pika, kills_its_worker), (Pika, flood),
        (Pika, broker_killed), (Pika, exits_in_outage), (Celery, total_outage), (Symfony, total_outage)],
       in_ci=[(Pika, flood)])
def test_the_same_delays_alone_do_harm(row: type[Framework], column: Column, broker: Broker) -> None:
    with OnlyRetries(broker.start(), row) as rig, pytest.raises(Fail, match="healthy jobs"):
        column(rig)
