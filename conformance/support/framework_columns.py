"""The situations that every row of framework_matrix.py goes through."""
import re
import time
from typing import Any, Callable

from examples import example
from framework_rig import Call, Rig, without_control
from harness import DEADLINE_S, Process, check, parameter

FULL_SIZE = parameter("full_size", 0)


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


def broker_killed(rig: Rig, *options: str) -> None:
    begin_outage(rig, *options)
    rig.workers_may_exit = True
    rig.restart_broker()
    rig.calls.clear()
    rig.expect(lambda: len(rig.calls) > 20, "more jobs have failed than were prefetched", 2 * DEADLINE_S)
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
        # A control may never run a charge that often, so its outage ends with the schedule.
        return has_passed() and (not rig.protected or any(len(rig.attempts(job)) > rig.limit + 1 for job in charges))
    rig.until(lambda: outlasted() or rig.dead_letters(), "the charges keep failing", 5 * DEADLINE_S)
    end_outage(rig)


def check_no_attempt_lost(rig: Rig) -> None:
    counted = {call.job: call.attempt for call in rig.calls if call.attempt > 1 and call.job not in rig.bad}
    rig.require(not counted, f"{len(counted)} healthy jobs lost attempts: {counted}")


def stop_in_a_job(rig: Rig, worker: Process) -> None:
    """Only this worker's jobs end meanwhile, so that the same messages come back in several deployments."""
    signalled_s = time.monotonic()
    rig.answer = lambda call: (
        "ok" if call.worker is worker and time.monotonic() > max(signalled_s, call.began_s) + 0.2 else None)
    rig.stop_worker(worker)


def deployments(rig: Rig, backlog: int = 200) -> None:
    """Each worker is stopped in the middle of a job and with a full prefetch, which `backlog` has to exceed thrice."""
    rig.protect()
    rig.start()
    rig.send(backlog)
    for _ in range(10):
        rig.answer = lambda call: None
        rig.add_worker()
        rig.expect(lambda: {call.worker for call in rig.waiting} >= set(rig.workers), "every worker has a job",
                   2 * DEADLINE_S)
        stop_in_a_job(rig, rig.workers[0])
        rig.send(backlog - len(rig.sent) + len(set(rig.done)))
    rig.answer = lambda call: "ok"
    rig.finish()
    check_no_attempt_lost(rig)


def bad_job(rig: Rig, effect: Callable[[Call], str | None], healthy_s: float = 0) -> list[int]:
    """Healthy jobs of the same kind come before it, in the same prefetch, and during its retries."""
    rig.start()
    bad = rig.send(30)[2]
    rig.bad.append(bad)
    rig.answer = lambda call: effect(call) if call.job == bad else "ok" if call.age_s() >= healthy_s else None
    rig.expect(lambda: len(rig.attempts(bad)) > 1, "the bad job is retried", 2 * DEADLINE_S)
    rig.send(10)
    rig.finish()
    check_no_attempt_lost(rig)
    return rig.attempts(bad)


def always_fails(rig: Rig) -> None:
    rig.protect()
    attempts = bad_job(rig, lambda call: "down")
    rig.require(len(attempts) == rig.limit + 1, f"the bad job had the attempts {attempts}")
    rig.check_error_is_kept(*rig.bad)
    if FULL_SIZE:  # A stalled machine could fail this.
        last_s = max(call.began_s for call in rig.calls if call.job in rig.bad)
        late = set(rig.sent[:30]) - {call.job for call in rig.calls if call.began_s <= last_s}
        rig.require(not late, f"{len(late)} healthy jobs had to wait for the bad one's last attempt")


def kills_its_worker(rig: Rig) -> None:
    rig.protect(limit=3)
    attempts = bad_job(rig, lambda call: call.worker.end_group())
    rig.require(len(attempts) > rig.limit, f"the bad job had only the attempts {attempts}")


def broken_worker(rig: Rig) -> None:
    """One of three workers fails each job at once, so it is always the first to have room for another."""
    def is_named() -> bool:
        rig.send(60)
        rig.finish()
        return not rig.protected or any(item["kind"] == "worker" and rig.broker.host in item["text"]
                                        for item in rig.broker.api("attention")["items"])
    rig.protect(limit=2)
    rig.start(workers=3)
    rig.answer = lambda call: "down" if call.worker is rig.workers[0] else "ok" if call.age_s() > 0.05 else None
    rig.until(is_named, "the overview names the broken worker")


def slow_crash(rig: Rig) -> None:
    """A job kills its whole worker after 7 s, as if it had filled the memory, while short jobs keep coming."""
    def crash(call: Call) -> None:
        if call.age_s() > 7:
            call.worker.end_group()
        elif rig.protected and len(rig.sent) - len(set(rig.done)) < 10:
            rig.send(10)
    rig.protect(limit=1)
    attempts = bad_job(rig, crash, healthy_s=0.3)
    if FULL_SIZE:  # On a stalled machine, a crash could come after the time for which the broker waits for it.
        rig.require(len(attempts) <= 3 + rig.limit + 1, f"the bad job had the attempts {attempts}")


def hangs(rig: Rig) -> None:
    """The job never returns. A liveness probe kills its worker, but not before the broker has acted on the deadline."""
    def probe(call: Call) -> None:
        if call.age_s() > 3.5 and (not rig.protected or rig.queue()["retry_stats"].get("overdue")):
            call.worker.end_group()
    rig.protect("--deadline", "1s", limit=3)
    bad_job(rig, probe)


def flood(rig: Rig) -> None:
    key, = re.findall(rf"^\| .*`{rig.framework.name}`.* `(\S+)` \|$", example("keys"), re.M)
    rig.protect("--group-by", key)
    rig.start(workers=1)
    rig.answer = lambda call: None
    rig.send(300, tenant="large")
    small = rig.send(5, tenant="small")
    rig.answer = lambda call: "ok"
    rig.until_done(small)
    ahead = [call.job for call in rig.calls].index(small[-1])
    rig.harm["tenants held up"] = ahead >= 100
    rig.require(ahead < 100, f"the small tenant's healthy jobs waited for {ahead} others")
    rig.finish()


def exits_in_outage(rig: Rig) -> None:
    """The low limit lets 25 restarts outlast the schedule."""
    rig.protect(limit=3)
    rig.start(workers=1)
    rig.answer = lambda call: call.worker.end_group()
    rig.send(10)
    rig.expect(lambda: len(rig.started) > 25 or rig.dead_letters(), "the worker keeps exiting", 10 * DEADLINE_S)
    end_outage(rig)


def work_off_a_backlog(rig: Rig, send: Callable[[], list[str]]) -> None:
    """One worker finds the jobs that `send` returns, and has to start them in that order."""
    rig.protect()
    rig.start(workers=1)
    rig.stop_worker(rig.workers[0])
    pending = send()
    rig.add_worker()
    rig.finish()
    for call in rig.calls:
        rig.harm["jobs out of order"] += pending.index(call.job) > rig.framework.window
        pending.remove(call.job)
    check(not rig.harm["jobs out of order"], f"{rig.harm['jobs out of order']} healthy jobs overtook others")


def order(rig: Rig) -> None:
    """Nothing fails, and each mail reports the three charges before it."""
    work_off_a_backlog(rig, lambda: rig.send_kinds(["charge", "charge", "charge", "mail"] * 25))


def priorities(rig: Rig) -> None:
    """Nothing fails, and urgent mails come after a backlog of charges. PRIORITIES asks for x-max-priority 9."""
    def send() -> list[str]:
        charges = rig.send(60, priority=0)
        return rig.send(40, "mail", priority=9) + charges
    rig.framework.environment["PRIORITIES"] = "1"
    work_off_a_backlog(rig, send)


def lose_connection_in_a_job(rig: Rig, lose: Callable[[], None]) -> None:
    """The running jobs end after the loss, and where possible when their tags belong to other jobs.

    Every second of them fails, and so do some of the jobs that then have their tags. The first job always fails.
    """
    def answer(call: Call) -> str:
        number = jobs.index(call.job)
        if call in stale:
            return "down" if number % 2 == 0 else "ok"
        is_first = call is next(one for one in rig.calls if one.job == call.job and one not in stale)
        return "down" if number == 0 or is_first and number % 3 == 1 else "ok"

    def is_back() -> bool:
        return bool(connections() - before and rig.queue().get("messages_unacknowledged"))

    def connections() -> set[str]:
        return {one["channel_details"]["connection_name"] for one in rig.broker.api("consumers")}
    rig.answer = lambda call: None
    jobs = rig.send(10)
    rig.bad.append(jobs[0])
    rig.until(lambda: rig.waiting and rig.waiting[-1].age_s() > 0.3, "the worker is busy")
    stale, before = list(rig.waiting), connections()
    lose()
    if rig.framework.reconnects_in_a_job:
        rig.until(is_back, "the worker has reconnected", 2 * DEADLINE_S)
    rig.answer = lambda call: answer(call) if call in stale or call.age_s() > 0.1 else None
    rig.finish()
    rig.check_error_is_kept(jobs[0])


@without_control
def lost_connections(rig: Rig) -> None:
    """The connection is cut while jobs run, and later the broker is killed and restarted."""
    rig.protect(limit=3)
    rig.start(workers=1)
    rig.workers_may_exit = True
    lose_connection_in_a_job(rig, rig.relay.cut)
    lose_connection_in_a_job(rig, rig.restart_broker)


ODD_TEXTS = ("ZoHALF", "\0\x1b[31m\r\n\u202e%s {0} \\ '\"", "\U0001f600\u00e4" * 60_000, "x" + "\U0001f600" * 90_000)


@without_control
def odd_errors(rig: Rig) -> None:
    """Errors have broken text, control characters, or more bytes than a frame. No connection may break over them."""
    rig.protect(limit=1)
    rig.start(workers=1)
    for text in ODD_TEXTS:
        bad, *healthy = rig.send(4)
        rig.bad.append(bad)
        rig.answer = lambda call: f"down {text}" if call.job == bad else "ok"
        rig.finish()
        rig.check_error_is_kept(bad)
        runs = [rig.attempts(job) for job in (bad, *healthy)]
        check(runs == [[1, 2], [1], [1], [1]], f"with the error {text[:20]!r}, the jobs had the attempts {runs}")


@without_control
def changed_limit(rig: Rig, notes: Callable[[str], list[str]] = lambda job: [], **options: Any) -> None:
    """The limit rises and falls under a running worker. `notes` gives those that a job's last failure has to write."""
    rig.protect(limit=2)
    rig.start(workers=1)
    rig.answer = lambda call: "down" if call.job in rig.bad else "ok"
    for limit in 4, 1:
        rig.change_limit(limit)
        bad, = rig.send(1, **options)
        rig.bad.append(bad)
        rig.wanted_notes += notes(bad)
        rig.finish()
        check(rig.attempts(bad) == list(range(1, limit + 2)), f"with {limit=}, the attempts were {rig.attempts(bad)}")


COLUMNS: tuple[Callable[[Rig], None], ...] = (
    total_outage, partial_outage, deployments, always_fails, kills_its_worker, broken_worker, slow_crash, hangs, flood,
    broker_killed, exits_in_outage, order, priorities, lost_connections, odd_errors, changed_limit)
# A further pool or container of a framework has only the columns in which it can differ.
COLUMNS_OF_A_VARIANT: tuple[Callable[[Rig], None], ...] = (
    total_outage, deployments, always_fails, kills_its_worker, lost_connections, odd_errors, changed_limit)


def columns_with(*own: Callable[[Rig], None], common: Any = COLUMNS) -> tuple[Callable[[Rig], None], ...]:
    """Returns the common columns and a row's own, which replace those of the same name."""
    return tuple({column.__name__: column for column in common + own}.values())
