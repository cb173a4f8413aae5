"""The row of Symfony Messenger. The pinned release is Debian 12's, and the newest is from Debian's later suites."""
import fcntl
import functools
import shutil
from pathlib import Path
from typing import Any

import framework_columns
import sources
from framework_columns import broker_killed, columns_with, odd_errors
from framework_rig import Rig, without_control
from frameworks import Framework, Recipe
from harness import check, need, skip

MESSENGER = "php-symfony-amqp-messenger"
PACKAGES = "php-cli", "php-amqp", MESSENGER, "php-symfony-console", "php-symfony-framework-bundle", "php-symfony-yaml"
EXTENSIONS = "amqp ctype dom iconv intl mbstring posix simplexml tokenizer xml".split()
NEWEST = Path(sources.KEPT, "symfony")


def upstream(version: str) -> str:
    return version.partition("+")[0].partition("-")[0]


@functools.cache
def fetch_newest() -> str:
    """Unpacks the newest Symfony below NEWEST, with the PHP and the libraries that it needs. Returns its version."""
    apt = NEWEST / "apt"
    NEWEST.mkdir(parents=True, exist_ok=True)
    with open(NEWEST / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        environment = sources.private_apt(apt, "deb", ["sid", "experimental"])
        offers = sources.run(["apt-cache", "madison", MESSENGER], 120, env=environment).splitlines()
        versions = [upstream(line.split("|")[1].strip()) for line in offers if "|" in line]
        version = max((one for one in versions if "~" not in one), key=numbers, default="")  # A tilde marks a beta.
        if not version:
            skip(f"Debian's later suites have no release of {MESSENGER}")
        if not (NEWEST / version).exists():
            pin = f"Package: php-symfony-*\nPin: version {version}[+-]*\nPin-Priority: 600\n"
            (apt / "preferences").write_text(pin)
            sources.run(["apt-get", "install", "--download-only", "--no-install-recommends", "-qy", *PACKAGES],
                        sources.BUILD_S, env=environment)
            # Symfony needs one class of Composer, whose other parts may depend on an older Symfony.
            sources.run(["apt-get", "download", "composer"], 120, env=environment, cwd=apt / "cache" / "archives")
            shutil.rmtree(NEWEST / "partial", ignore_errors=True)
            for archive in (apt / "cache" / "archives").glob("*.deb"):
                sources.run(["dpkg-deb", "--extract", str(archive), str(NEWEST / "partial")], 120)
                archive.unlink()
            (NEWEST / "partial").rename(NEWEST / version)
    return version


def numbers(version: str) -> list[int]:
    return [int(part) for part in version.split(".")]


def newest_php() -> list[str]:
    """Returns the command for the unpacked PHP, which needs its own C library and therefore its own loader."""
    usr = NEWEST / fetch_newest() / "usr"
    loader, = usr.glob("lib/*/ld-linux*")
    program, = usr.glob("bin/php[0-9]*")
    amqp, = usr.glob("lib/php/*/amqp.so")
    return [str(loader), "--library-path", str(loader.parent), str(program), "-n", f"-dinclude_path={usr}/share/php",
            f"-dextension_dir={amqp.parent}", *(f"-dextension={name}" for name in EXTENSIONS)]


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
    copied = [1, 2, 3, 4, 5] if rig.protected else [1, 2, 3, 4]  # The broker counts anew for the parcel's copy.
    check(attempts == [[1, 2, 3, 4], [1], copied], f"the bad jobs had the attempts {attempts}")


def start_unchanged(rig: Rig) -> None:
    rig.protect()
    if rig.protected:
        shutil.rmtree(rig.folder / "src")
        (rig.folder / "tarrymq.yaml").unlink()
    rig.framework.environment["RETRIES"] = "3"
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


@without_control
def unprotected_queue(rig: Rig) -> None:
    """The worker has the recipe, and its queue has no rule. Messenger retries three times by itself."""
    rig.framework.environment["ERROR_LISTENER"] = "1"
    rig.framework.apply(Recipe(rig.framework.name).lines)
    rig.start(workers=1)
    rig.answer = lambda call: call.worker.end_group() if call is rig.calls[0] else "down"
    job, = rig.send(1)
    rig.until(lambda: rig.notes and not rig.holds_jobs(), "Messenger has given up")
    check(rig.attempts(job) == [1, 2, 3, 4], f"the job had the attempts {rig.attempts(job)}")


@without_control
def named_delay(rig: Rig) -> None:
    """A recoverable exception asks for an hour, where the rule waits for milliseconds. The broker does the waiting."""
    if numbers(rig.framework.install(rig.framework.newest)) < [7, 2]:
        skip("retryDelay needs Symfony 7.2, which TARRY_TEST_NEWEST=1 fetches")
    rig.protect(limit=3)
    rig.start(workers=1)
    later, soon = rig.send(2)
    rig.answer = lambda call: "later" if call.job == later else "recoverable" if call.attempt < 4 else "ok"
    rig.until_done([soon])
    rig.until(lambda: rig.queue()["messages_waiting"] == 1, "the broker holds the job")
    check(rig.attempts(later) == [1], f"the job had the attempts {rig.attempts(later)}")
    waiting, = rig.broker.api(f"queues/%2F/{rig.framework.queue}/delayed")["items"]
    wait_ms = waiting["due_at"] - waiting["rejected_at"]
    check(abs(wait_ms - 3_600_000) < 1000, f"the job waits for {wait_ms} ms")


@without_control
def late_failure(rig: Rig) -> None:
    """A job fails after its deadline. The broker refuses the stale report, and the worker goes on."""
    rig.protect("--deadline", "1s", limit=3)
    rig.start(workers=1)
    rig.answer = lambda call: (
        "ok" if call is not rig.calls[0] else "down" if rig.queue()["retry_stats"].get("overdue") else None)
    rig.send(3)
    rig.finish()


@without_control
def failure_transport(rig: Rig) -> None:
    """The failure transport and the dead-letter queue each get the job once, after its last attempt."""
    rig.framework.environment["FAILURE_TRANSPORT"] = "failed"
    rig.protect(limit=2)
    rig.start(workers=1)
    rig.answer = lambda call: "down"
    job, = rig.send(1)
    rig.until(lambda: rig.dead_letters() == [job] and rig.queue("failed").get("messages") == 1, "both have the job")
    check(rig.attempts(job) == [1, 2, 3], f"the job had the attempts {rig.attempts(job)}")


@without_control
def changed_limit(rig: Rig) -> None:
    rig.framework.environment["ERROR_LISTENER"] = "1"
    framework_columns.changed_limit(rig, lambda job: [f"errback:{job}"])


class Symfony(Framework):
    name, source, queue = "symfony", "symfony_console.php", "messages"
    columns = columns_with(dependent_jobs, dependent_jobs_fail, own_retries, own_retries_after_crash, unprotected_queue,
                           named_delay, late_failure, failure_transport, changed_limit)
    in_ci = broker_killed, dependent_jobs_fail, own_retries, odd_errors

    @classmethod
    def install(cls, newest: bool) -> str:
        if newest:
            return fetch_newest()
        need("php", "/usr/share/php/Symfony/Bundle/FrameworkBundle/autoload.php")
        return upstream(sources.run(["dpkg-query", "--show", "--showformat=${Version}", MESSENGER], 60))

    def apply(self, printed: list[str]) -> None:
        (self.folder / "src").mkdir()
        for name in Recipe(self.name).files:
            (self.folder / name).rename(self.folder / "src" / name)
        (self.folder / "tarrymq.yaml").write_text("\n".join(printed))

    def prepare(self) -> None:
        self.install(self.newest)
        self.console = [*(newest_php() if self.newest else ["php"]), self.source]
        self.command = [*self.console, "messenger:consume", "async", "--sleep=0.02"]
        self.send([])  # This compiles the container once for all workers.

    def send(self, jobs: list[str], **options: Any) -> None:
        self.run("env", f"PRIORITY={options.get('priority', 0)}", *self.console, "send", *jobs)


ROWS = Symfony,
