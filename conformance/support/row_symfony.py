"""The row of Symfony Messenger."""
import re
from typing import Any

from framework_columns import broker_killed, columns_with
from framework_rig import Rig
from frameworks import Framework
from harness import check, need

FILES = "tarrymq.yaml", "ProtectedTransportFactory.php"


def dependent_jobs(rig: Rig) -> None:
    """Each job fails once. A parcel's other handler runs once, and no listener hears of a last failure."""
    rig.framework.environment["ERROR_LISTENER"] = "1"
    rig.protect(limit=3)
    rig.start(workers=1)
    rig.answer = lambda call: "down" if len(rig.attempts(call.job)) == 1 else "ok"
    rig.send(3)
    rig.wanted_notes = [f"tracked:{job}" for job in rig.send(3, "parcel")]
    rig.finish()


def dependent_jobs_fail(rig: Rig) -> None:
    """A listener hears once of each job that fails for good. A recoverable error outlasts the limit."""
    rig.framework.environment["ERROR_LISTENER"] = "1"
    rig.protect(limit=3)
    rig.start(workers=1)
    bad, refused, parcel, busy = rig.send_kinds(["charge", "charge", "parcel", "mail"])
    rig.bad += bad, refused, parcel
    rig.answer = lambda call: ("unrecoverable" if call.job == refused else "down" if call.job != busy else
                               "recoverable" if len(rig.attempts(busy)) < 7 else "ok")
    rig.wanted_notes = [f"tracked:{parcel}", *(f"errback:{job}" for job in rig.bad)]
    rig.finish()
    attempts = [rig.attempts(job) for job in rig.bad]
    check(attempts == [[1, 2, 3, 4], [1], [1, 2, 3, 4]], f"the bad jobs had the attempts {attempts}")


def start_unchanged(rig: Rig) -> None:
    rig.protect()
    for name in FILES:
        (rig.folder / name).unlink(missing_ok=True)
    rig.framework.environment.update(RETRIES="3", AMQP_URL=rig.relay.url)
    rig.start(workers=1)


def check_runs(rig: Rig, job: str, runs: int) -> None:
    def drained() -> bool:
        check(len(rig.attempts(job)) <= runs, f"the job has multiplied, and ran {len(rig.attempts(job))} times")
        return len(rig.attempts(job)) == runs and not rig.holds_jobs()
    rig.until(drained, "only dead letters are left")
    check(len(rig.dead_letters()) <= runs, f"the job has left {len(rig.dead_letters())} dead letters")


def own_retries(rig: Rig) -> None:
    """Unchanged, Symfony publishes a copy and then rejects, three times."""
    start_unchanged(rig)
    rig.answer = lambda call: "down"
    check_runs(rig, rig.send(1)[0], runs=4)


def own_retries_after_crash(rig: Rig) -> None:
    """Unchanged, Symfony rejects a redelivered message unseen, and only then publishes the copy."""
    start_unchanged(rig)
    rig.answer = lambda call: call.worker.end_group() if call is rig.calls[0] else "ok"
    check_runs(rig, rig.send(1)[0], runs=2)


class Symfony(Framework):
    name, source, queue = "symfony", "symfony_console.php", "messages"
    command = ["php", source, "messenger:consume", "async", "--sleep=0.02"]
    columns = columns_with(dependent_jobs, dependent_jobs_fail, own_retries, own_retries_after_crash)
    in_ci = broker_killed, dependent_jobs_fail, own_retries

    def apply(self, printed: list[str]) -> None:
        for name, text in zip(FILES, re.split(r"(?=<\?php)", "\n".join(printed)), strict=True):
            (self.folder / name).write_text(text)
        self.environment["AMQP_URL"] = "protected+" + self.url

    def prepare(self) -> None:
        need("php", "/usr/share/php/Symfony/Bundle/FrameworkBundle/autoload.php")
        self.send([])  # This compiles the container once for all workers.

    def send(self, jobs: list[str], **options: Any) -> None:
        self.run("env", f"PRIORITY={options.get('priority', 0)}", "php", self.source, "send", *jobs)


ROWS = Symfony,
