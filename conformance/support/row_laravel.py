"""The rows of Laravel, with its own polling worker and with the consumer of the driver.

Debian does not have the driver, so CI runs none of these cells. TARRY_TEST_LARAVEL has to name a folder whose
vendor/autoload.php provides laravel/framework 13 and vladimir-yuldashev/laravel-queue-rabbitmq 15, as in a project of
Composer. That folder decides the release, so there is no separate newest one. TARRY_TEST_LARAVEL_PHP names the
interpreter if it is not `php`. It has to be PHP 8.3 or later, with pcntl, sockets and SQLite.
"""
import contextlib
import json
import os
import sqlite3
from typing import Any

import pika

import framework_columns
import sources
from framework_columns import columns_with
from framework_rig import Call, Rig, ctl, without_control
from frameworks import Framework, Recipe
from harness import check, need, parameter, skip

PROJECT = parameter("laravel", "")
PHP = parameter("laravel_php", "php")


def fails_once(rig: Rig, call: Call) -> str:
    return "down" if len(rig.attempts(call.job)) == 1 else "ok"


def finish(rig: Rig) -> None:
    """Laravel itself gives up the bad jobs, so each has one call of failed() and one row in failed_jobs."""
    rig.wanted_notes += [f"failed:{job}" for job in rig.bad]
    rig.finish()
    check(not rig.harm["healthy jobs not done"] and not rig.harm["wrong callbacks"], f"{+rig.harm}: {rig.notes}")
    with contextlib.closing(sqlite3.connect(rig.folder / "database" / "database.sqlite")) as database:
        rig.until(lambda: database.execute("select count(*) from failed_jobs").fetchone() == (len(rig.bad),),
                  "Laravel has recorded the bad jobs")


def dependent_jobs(rig: Rig) -> None:
    """Each job of a batch and of three chains fails once."""
    rig.protect()
    rig.start()
    rig.answer = lambda call: fails_once(rig, call)
    batch = rig.send(30, "refund", together="batch")
    chains = [rig.send(3, "refund", together="chain") for _ in range(3)]
    rig.wanted_notes += [f"then:{batch[0]}", f"finally:{batch[0]}"]
    finish(rig)
    for chain in chains:
        check([job for job in rig.done if job in chain] == chain, f"a chain is out of order: {rig.done}")


def dependent_jobs_fail(rig: Rig) -> None:
    """In a batch and in a chain, one job succeeds on its last attempt, and another fails for good."""
    rig.protect(limit=3)
    rig.start()
    batch = rig.send(10, "refund", together="batch", allow_failures=True)
    chain = rig.send(3, "refund", together="chain")
    cut_off = rig.sent.pop()
    rig.bad += [batch[1], chain[1]]
    rig.answer = lambda call: (
        "down" if call.job in rig.bad or call.job in (batch[0], chain[0]) and call.attempt <= rig.limit else "ok")
    rig.wanted_notes += [f"catch:{batch[0]}", f"finally:{batch[0]}", f"catch:{chain[0]}"]
    finish(rig)
    for job in *batch[:2], *chain[:2]:
        check(rig.attempts(job) == [1, 2, 3, 4], f"{job} had the attempts {rig.attempts(job)}")
    check(not rig.attempts(cut_off), "the chain went on after its failure")
    if rig.protected:
        cause, = rig.broker.api("failures")["causes"]
        check("the bank does not answer" in cause["cause"], f"the cause is {cause}")


def releases(rig: Rig) -> None:
    """Jobs wait for a lock, for a rate limit, or release themselves. Only the one that throws is a failure."""
    def answer(call: Call) -> str | None:
        check(sum(other.job in bookings for other in rig.waiting) <= 1, "two jobs have the lock")
        if call.job in bookings:
            return None if call.age_s() < 0.1 else fails_once(rig, call) if call.job == bookings[0] else "ok"
        return "release" if call.job in impatient and call.attempt < 3 else "ok"
    rig.protect()
    rig.start()
    bookings, impatient = rig.send(10, "booking"), rig.send(6, "refund")
    rig.send(7, "text")
    rig.answer = answer
    finish(rig)
    rig.require(rig.protected and rig.queue()["retry_stats"]["scheduled"] == 1, "a release was taken for a failure")


def unique_jobs(rig: Rig) -> None:
    """A unique job keeps its lock between its attempts, and gives it up when it fails for good."""
    rig.protect(limit=3)
    rig.start(workers=1)
    rig.bad += rig.send(1, "report")
    rig.answer = lambda call: "down" if call.attempt < 3 else None
    rig.until(lambda: len(rig.calls) == 3, "the job is retried")
    rig.framework.send(["report.twin.0"])
    rig.answer = lambda call: "down" if call.job in rig.bad else "ok"
    finish(rig)
    rig.until_done(rig.send(1, "report"))
    check(not rig.attempts("report.twin.0"), "a second job got the lock")


def own_settings(rig: Rig) -> None:
    """$tries, $backoff and fail() hold. Laravel learns of a job's end even if the rule's limit is lower."""
    rig.protect(limit=3)
    rig.start()
    brief, = rig.send(1, "refund", tries=2, backoff=1)
    patient, = rig.send(1, "refund", tries=6)
    hopeless, = rig.send(1, "refund")
    rig.bad += [brief, patient, hopeless]
    rig.answer = lambda call: "fail" if call.job == hopeless else "down"
    finish(rig)
    runs = [len(rig.attempts(job)) for job in rig.bad]
    check(runs == [2, 4 if rig.protected else 6, 1], f"the jobs had the attempts {[*map(rig.attempts, rig.bad)]}")
    first_s, second_s = (call.began_s for call in rig.calls if call.job == brief)
    check(second_s - first_s >= 1, "the retry did not wait for $backoff")


def times_out(rig: Rig) -> None:
    """Laravel ends the worker of a job that passes its $timeout. The driver alone does not count that."""
    rig.protect(limit=2)
    rig.start(workers=1)
    hung, = rig.send(1, "refund", timeout=2, tries=6)
    rig.bad.append(hung)
    rig.send(20)
    rig.answer = lambda call: "hang" if call.job == hung else "ok"
    rig.wanted_notes += [f"failed:{hung}"] if rig.protected else []
    rig.finish()
    rig.require(rig.attempts(hung) == [1, 2, 3], f"the job had the attempts {rig.attempts(hung)}")


def unchanged(rig: Rig) -> None:
    """The queue is protected, and the worker still has only its own retries."""
    source = rig.folder / rig.framework.source
    before = source.read_text()
    rig.protect(limit=3)
    source.write_text(before)
    rig.framework.environment["RETRIES"] = "2"
    rig.start()
    rig.bad += rig.send(1, "refund")
    rig.send(10, "refund")
    rig.answer = lambda call: "down" if call.job in rig.bad else fails_once(rig, call)
    finish(rig)
    check(rig.attempts(rig.bad[0]) == [1, 2, 3], f"the bad job had the attempts {rig.attempts(rig.bad[0])}")


def fails_after_crash(rig: Rig) -> None:
    """A redelivered job may have no count yet. A copy of it would look like a success, and close the breaker."""
    rig.protect(limit=2)
    rig.start(workers=1)
    rig.bad += rig.send(1, "refund")
    rig.answer = lambda call: call.worker.end_group() if call is rig.calls[0] else "down"
    finish(rig)
    check(rig.attempts(rig.bad[0]) == [1, 1, 2, 3], f"the job had the attempts {rig.attempts(rig.bad[0])}")
    if rig.protected:
        letter, = rig.broker.api("queues/%2F/failed-messages/get",
                                 {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}, "POST")
        check(letter["properties"]["headers"]["laravel"] == {"attempts": 0}, "the dead letter is a copy of the job")


def older_rule(rig: Rig) -> None:
    """A rule from before 0.17 retries every rejection, and still must not bring back what Laravel has given up."""
    if rig.protected:
        ctl(rig.broker, "protect", ".*", "--retry-rejected")
    own_settings(rig)


@without_control
def unprotected_queue(rig: Rig) -> None:
    """The worker has the class, and its queue has no rule. Laravel follows --tries and $backoff by itself."""
    rig.framework.apply(Recipe(rig.framework.name).lines)
    rig.framework.environment["RETRIES"] = "2"
    rig.start(workers=1)
    rig.answer = lambda call: "down"
    job, = rig.send(1, "refund", backoff=1)
    rig.until(lambda: rig.notes and not rig.holds_jobs(), "Laravel has given up")
    check(rig.attempts(job) == [1, 2, 3], f"the job had the attempts {rig.attempts(job)}")


@without_control
def changed_limit(rig: Rig) -> None:
    framework_columns.changed_limit(rig, lambda job: [f"failed:{job}"], kind="refund")


class Laravel(Framework):
    name, source, queue = "laravel", "laravel_artisan.php", "default"
    command = [PHP, source, "queue:work", "rabbitmq", "--sleep=0.02"]
    columns = columns_with(dependent_jobs, dependent_jobs_fail, releases, unique_jobs, own_settings, times_out,
                           unchanged, fails_after_crash, older_rule, unprotected_queue, changed_limit)

    @classmethod
    def install(cls, newest: bool) -> str:
        if not PROJECT:
            skip("Debian lacks Laravel's driver for RabbitMQ, and TARRY_TEST_LARAVEL names no project that has it")
        need(PHP)
        program = r"require 'vendor/autoload.php'; echo Illuminate\Foundation\Application::VERSION;"
        return str(sources.run([PHP, "-r", program], 60, cwd=PROJECT))

    def prepare(self) -> None:
        self.environment["COMPOSER_PROJECT"] = os.path.abspath(PROJECT)
        if "RETRIES" in self.environment:
            self.command = [*self.command, f"--tries={int(self.environment['RETRIES']) + 1}"]
        for folder in "bootstrap/cache", "database/migrations":
            (self.folder / folder).mkdir(parents=True)
        for command in ["make:queue-batches-table"], ["make:queue-failed-table"], ["migrate", "--force"]:
            self.run(PHP, self.source, *command, "--quiet")
        # The driver's rabbitmq:queue-declare takes no number for --max-priority.
        arguments = {"x-max-priority": 9} if "PRIORITIES" in self.environment else {}
        with pika.BlockingConnection(pika.URLParameters(self.url)) as connection:
            connection.channel().queue_declare(self.queue, durable=True, arguments=arguments)

    def send(self, jobs: list[str], **options: Any) -> None:
        if jobs:
            self.run(PHP, self.source, "send", json.dumps(options), *jobs)


class LaravelConsumer(Laravel):
    command = [PHP, Laravel.source, "rabbitmq:consume", "rabbitmq", "--sleep=0.02", "--prefetch-count=10"]


ROWS = Laravel, LaravelConsumer
