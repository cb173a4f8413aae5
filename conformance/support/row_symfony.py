"""The row of Symfony Messenger."""
from typing import Any

from framework_columns import broker_killed, columns_with
from framework_rig import Rig
from frameworks import Framework, with_printed_lines
from harness import check, need


def start_unchanged(rig: Rig) -> None:
    settings = rig.folder / "tarrymq.yaml"
    unchanged = settings.read_text()
    rig.protect()
    settings.write_text(unchanged)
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


class Symfony(Framework):
    name, source, queue = "symfony", "symfony_console.php", "messages"
    command = ["php", source, "messenger:consume", "async", "--sleep=0.02"]
    columns = columns_with(own_retries, own_retries_after_crash)
    in_ci = broker_killed, own_retries

    def apply(self, printed: list[str]) -> None:
        settings = self.folder / "tarrymq.yaml"
        settings.write_text(with_printed_lines(settings.read_text(), printed))

    def prepare(self) -> None:
        need("php", "/usr/share/php/Symfony/Bundle/FrameworkBundle/autoload.php")
        self.send([])  # This compiles the container once for all workers.

    def send(self, jobs: list[str], **options: Any) -> None:
        self.run("env", f"PRIORITY={options.get('priority', 0)}", "php", self.source, "send", *jobs)
