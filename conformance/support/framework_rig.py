"""Runs a framework's workers against a broker, and plays both their supervisor and the bank that each job calls.

A worker sends the bank the line "WORKER JOB ATTEMPT", and its job fails unless the answer is "ok". With the attempt 0
the line is a *note*, by which a callback says that it has run. The bank and the supervisor act only within Rig.until(),
so no job ends while a case does something else.

An answer that begins with "down" goes out with the job's name at both ends. The worker puts it into its error, after
it has replaced HALF by the broken text that its language allows, such as half of an emoji. The workers connect through
a relay, which shows the rig on which job each error has landed.

A column runs twice: under `protect`, and as a *control* without it. Both runs count their harm.
"""
import collections
import contextlib
import dataclasses
import json
import re
import shlex
import shutil
import signal
import socket
import time
from pathlib import Path
from typing import Any, Callable, Iterable

from examples import shell
from framework_relay import JOB, NAMED_JOB, Relay
from frameworks import RECIPES, Framework, Recipe
from harness import DEADLINE_S, ROOT, Broker, Fail, Process, check, is_readable, skip, until

WORKERS = Path(ROOT, "conformance", "frameworks", "workers")
SPEED = 100_000  # A schedule of four days takes three seconds.
UNITS_MS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}


def ctl(broker: Broker, *arguments: str) -> Any:
    return json.loads(shell(broker, shlex.join(["tarrymqctl", "--format", "json", *arguments])))


@dataclasses.dataclass
class Call:
    worker: Process
    job: str
    attempt: int
    line: socket.socket
    began_s: float = dataclasses.field(default_factory=time.monotonic)

    def age_s(self) -> float:
        return time.monotonic() - self.began_s


class Rig:
    def __init__(self, broker: Broker, framework: type[Framework], protected: bool = True,
                 newest: bool = False) -> None:
        self.broker, self.protected = broker, protected
        self.folder = Path(shutil.copytree(WORKERS, Path(broker.dir, "app")))
        shutil.copytree(RECIPES, self.folder, dirs_exist_ok=True)
        self.relay = Relay(broker)
        self.framework = framework(self.folder, self.relay.url, protected, newest)
        self.bank = socket.create_server(("127.0.0.1", 0))
        self.answer: Callable[[Call], str | None] = lambda call: "ok"  # None lets the call wait.
        self.started: list[Process] = []
        self.workers: list[Process] = []  # The supervisor replaces these when they end.
        self.workers_may_exit = False
        self.calls: list[Call] = []
        self.waiting: list[Call] = []
        self.sent: list[str] = []
        self.done: list[str] = []
        self.framework.environment["BANK_PORT"] = str(self.bank.getsockname()[1])
        self.bad: list[str] = []  # These jobs never succeed.
        self.notes: list[str] = []
        self.wanted_notes: list[str] = []
        self.harm: collections.Counter[str] = collections.Counter()
        self.delays_ms: list[int] = []
        self.limit = 0
        self.active_s = time.monotonic()  # when a job was last sent, begun or answered
        self.held_s = 0.0  # when jobs were last seen waiting for a worker, which may be about to begin them
        self.runs: collections.Counter[str] = collections.Counter()  # of each job, since any was sent or first done

    def __enter__(self) -> "Rig":
        return self

    def __exit__(self, *_: object) -> None:
        for worker in self.started:
            if worker.running():
                worker.end_group()
        for line in self.bank, *(call.line for call in self.waiting):
            line.close()
        self.framework.cleanup.close()
        self.relay.close()

    def edit(self, old: str, new: str) -> None:
        """Changes the worker's source before it starts."""
        source = self.folder / self.framework.source
        text = source.read_text()
        check(text.count(old) == 1, f"{source.name} has {old!r} {text.count(old)} times")
        source.write_text(text.replace(old, new))

    def short_schedule(self) -> list[str]:
        """Returns the option for the delays of `protect`, divided by SPEED."""
        delays = ctl(self.broker, "protect", ".*", "--framework", self.framework.name, "--dry-run")["delays"]
        self.delays_ms = [max(1, int(number) * UNITS_MS[unit] // SPEED)
                          for number, unit in re.findall(r"(\d+)([a-z]+)", delays)]
        return ["--delays", ",".join(f"{delay}ms" for delay in self.delays_ms)]

    def protect(self, *options: str, limit: int | None = None) -> None:
        """Runs the command and follows its recipe. A control gets as many retries from its framework instead."""
        schedule = self.short_schedule()
        self.limit = len(self.delays_ms) if limit is None else limit
        if not self.protected:
            self.framework.environment["RETRIES"] = str(self.limit)
            return
        # The breaker's hold keeps its length, because it has to outlast starts of workers, which get no faster.
        ctl(self.broker, "protect", ".*", "--framework", self.framework.name, *schedule,
            *([] if limit is None else ["--limit", str(limit)]), "--breaker-probe-max", "100ms", *options)
        self.framework.apply(Recipe(self.framework.name).lines)

    def change_limit(self, limit: int) -> None:
        """The workers are not told."""
        self.limit = limit
        ctl(self.broker, "protect", ".*", "--limit", str(limit))

    def restart_broker(self) -> None:
        check(not self.broker.kill(), "the broker had ended before")
        self.relay.close()
        self.broker.start()
        self.relay.listen()

    def start(self, workers: int = 2) -> None:
        """Returns when each worker has done a job."""
        self.framework.prepare()
        for _ in range(workers):
            self.add_worker()

        def all_have_worked() -> bool:
            if len({call.worker for call in self.calls}) == workers:
                return True
            queue = self.queue()  # A worker binds its queue before it consumes.
            if len(self.done) == len(self.sent) and queue and (queue.get("consumers") or not self.framework.exchange):
                self.send(workers, "mail")
            return False
        self.answer = lambda call: "ok" if call.age_s() > 0.1 else None
        self.until(all_have_worked, "each worker has got a job", 2 * DEADLINE_S)
        self.answer = lambda call: "ok"
        self.until(lambda: set(self.sent) == set(self.done) and not self.holds_jobs(), "the first jobs are done")
        self.calls, self.sent, self.done, self.notes = [], [], [], []

    def add_worker(self) -> Process:
        number = str(len(self.started))
        worker = Process(self.folder / f"worker-{number}.log", self.framework.environment | {"WORKER": number})
        worker.spawn(self.framework.command, cwd=self.folder, start_new_session=True)
        self.started.append(worker)
        self.workers.append(worker)
        return worker

    def stop_worker(self, worker: Process) -> None:
        self.workers.remove(worker)
        worker.signal(signal.SIGTERM)
        self.until(lambda: not worker.running(), "the worker has stopped")

    def send(self, count: int, kind: str = "charge", tenant: str = "acme", **options: Any) -> list[str]:
        return self.send_kinds([kind] * count, tenant, **options)

    def send_kinds(self, kinds: list[str], tenant: str = "acme", **options: Any) -> list[str]:
        jobs = [f"{kind}.{tenant}.{number}" for number, kind in enumerate(kinds, len(self.sent))]
        self.framework.send(jobs, **options)
        self.sent += jobs
        self.active_s = time.monotonic()
        self.runs.clear()
        return jobs

    def take_calls(self) -> None:
        patience_s = 0.02
        while is_readable(self.bank, patience_s):
            patience_s = 0
            line, _ = self.bank.accept()
            line.settimeout(DEADLINE_S)
            with line.makefile() as text:
                words = text.readline().split()
            self.active_s = time.monotonic()
            if not words:  # The worker was killed as it called.
                line.close()
            elif words[2] == "0":
                self.notes.append(words[1])
                with line, contextlib.suppress(ConnectionError):
                    line.sendall(b"ok")
            else:
                self.calls.append(Call(self.started[int(words[0])], words[1], int(words[2]), line))
                self.waiting.append(self.calls[-1])
                self.runs[words[1]] += 1

    def answer_calls(self) -> None:
        for call in list(self.waiting):
            if answer := self.answer(call) if call.worker.running() else "too late":
                self.waiting.remove(call)
                if answer.startswith("down"):
                    answer = f"<{call.job}> {answer} <{call.job}>"
                with call.line, contextlib.suppress(ConnectionError):
                    call.line.sendall(answer.encode())
                self.active_s = time.monotonic()
                if answer == "ok":
                    if call.job not in self.done:  # In a crash loop, the same jobs succeed without being acknowledged.
                        self.runs.clear()
                    self.done.append(call.job)

    def replace_ended_workers(self) -> None:
        for worker in [worker for worker in self.workers if not worker.running()]:
            check(worker.wait() == -signal.SIGKILL or self.workers_may_exit, "a worker has ended by itself")
            worker.end_group()
            self.workers.remove(worker)
            self.add_worker()

    def until(self, holds: Callable[[], Any], what: str, seconds: float = DEADLINE_S) -> Any:
        def turn() -> Any:
            self.take_calls()
            self.answer_calls()
            self.replace_ended_workers()
            return holds()

        def state() -> str:
            figures = {key: self.queue().get(f"messages_{key}") for key in ("ready", "unacknowledged", "delayed")}
            return f"{what}: {len(self.calls)} calls did {len(set(self.done))} of {len(self.sent)} jobs, {figures}"
        return until(turn, state, seconds, pause_s=0)

    def is_futile(self) -> bool:
        """Tells whether a bad job only goes in circles, or the jobs are gone, or one worker has taken them all."""
        quiet_s = time.monotonic() - self.active_s
        if any(self.runs[job] > self.limit + 3 for job in self.bad):
            return True
        if self.waiting:
            return quiet_s > 10 and not self.queue().get("messages_ready")
        if quiet_s > 0.5 and self.holds_jobs():
            self.held_s = time.monotonic()
        return time.monotonic() - max(self.active_s, self.held_s) > 3

    def expect(self, holds: Callable[[], Any], what: str, seconds: float = DEADLINE_S) -> None:
        """Waits for something that `protect` has to bring about, and that a control may never reach."""
        self.until(lambda: holds() or not self.protected and self.is_futile(), what, seconds)

    def require(self, holds: object, complaint: str) -> None:
        """Checks something that only `protect` promises."""
        check(holds or not self.protected, complaint)

    def until_done(self, jobs: Iterable[str]) -> None:
        self.expect(lambda: set(jobs) <= set(self.done), "healthy work goes on")

    def attempts(self, job: str) -> list[int]:
        return [call.attempt for call in self.calls if call.job == job]

    def queue(self, name: str = "") -> dict[str, Any]:
        """Returns the figures of a queue, by default the work queue, and none if it is missing."""
        response = self.broker.request("GET", f"/api/queues/%2F/{name or self.framework.queue}")
        return response.body if response.status == 200 else {}

    def holds_jobs(self) -> bool:
        return any(queue.get("messages") for queue in self.broker.api("queues")
                   if self.framework.holds_jobs(queue["name"]))

    def dead_letters_with_errors(self) -> list[tuple[str, str]]:
        name = self.framework.dead_letter_queue
        if not self.queue(name).get("messages"):
            return []
        letters = self.broker.api(f"queues/%2F/{name}/get",
                                  {"count": 1000, "ackmode": "ack_requeue_true", "encoding": "auto"}, "POST")
        return [(re.findall(JOB, letter["payload"])[0],
                 str((letter["properties"] or {}).get("headers", {}).get("x-last-error", ""))) for letter in letters]

    def dead_letters(self) -> list[str]:
        return [job for job, _ in self.dead_letters_with_errors()]

    def check_reports(self) -> None:
        """Every error is on the job that raised it, and no report or settlement has closed a channel."""
        for job, error in self.relay.errors + self.dead_letters_with_errors():
            check(set(re.findall(NAMED_JOB, error)) <= {job}, f"{job} has another job's error: {error[:300]}")
        check(not self.relay.refusals, f"the broker has closed channels: {self.relay.refusals[:3]}")

    def check_error_is_kept(self, job: str) -> None:
        error = dict(self.dead_letters_with_errors()).get(job, "")
        self.require(f"<{job}>" in error, f"the dead letter {job} lacks its error, and has {error[:300]!r}")

    def finish(self) -> None:
        """Waits for the end and counts the harm. Under `protect`, each healthy job is done and each bad one is kept."""
        checked_s = 0.0

        def settled() -> bool:
            nonlocal checked_s
            if time.monotonic() < checked_s + 0.1:  # Asking more often would only keep the workers waiting.
                return False
            dead, healthy, checked_s = self.dead_letters(), set(self.sent) - set(self.bad), time.monotonic()
            self.require(not healthy & set(dead), f"{len(healthy & set(dead))} healthy jobs were dead-lettered")
            return set(self.sent) <= {*self.done, *dead} and not self.holds_jobs()
        # A control has to write these notes too, or the column would compare nothing.
        wanted = collections.Counter(self.wanted_notes)
        try:
            self.until(lambda: wanted <= collections.Counter(self.notes), "the callbacks have run", 2 * DEADLINE_S)
        except Fail as timeout:
            raise Fail(f"{timeout}, without {[*wanted - collections.Counter(self.notes)]}") from None
        self.expect(settled, "every job is done or dead-lettered", DEADLINE_S * (5 if self.bad else 2))
        dead, healthy = self.dead_letters(), set(self.sent) - set(self.bad)
        self.require(sorted(dead) == sorted(self.bad), f"the dead letters are {dead}")
        self.harm["healthy jobs not done"] = len(healthy - set(self.done))
        self.harm["healthy jobs dead-lettered"] = len(healthy & set(dead))
        self.harm["bad jobs not dead-lettered"] = len(set(self.bad) - set(dead))
        self.harm["wrong callbacks"] = (collections.Counter(self.notes) - wanted).total()


def without_control[Column](column: Column) -> Column:
    """Marks a column about reports, which a control does not send."""
    setattr(column, "has_control", False)
    return column


def compare(row: type[Framework], column: Callable[[Rig], None], newest: bool = False) -> None:
    """Runs a cell and its control, and checks that `protect` has added to no kind of harm."""
    def harm(protected: bool) -> collections.Counter[str]:
        with Broker() as broker, Rig(broker, row, protected, newest) as rig:
            column(rig)
            if protected:
                rig.check_reports()
            print(f"{row.__name__} {version} {column.__name__} {'with' if protected else 'without'} protect:",
                  f"{len(rig.sent)} jobs, {len(rig.calls)} runs, {len(rig.notes)} notes, {len(rig.started)} workers,",
                  f"runs of bad jobs {[len(rig.attempts(job)) for job in rig.bad]}, {dict(+rig.harm) or 'no harm'}")
            return rig.harm
    version = row.install(newest)
    if newest and version == row.install(False):
        skip(f"the pinned release, {version}, is the newest")
    protected = harm(True)
    control = harm(False) if getattr(column, "has_control", True) else collections.Counter()
    check(protected <= control, f"protect has made it worse: {dict(+protected)}, against {dict(+control)} without it")
