"""Runs a framework's workers against a broker, and plays both their supervisor and the bank that each job calls.

A worker sends the bank the line "WORKER JOB ATTEMPT", and its job fails unless the answer is "ok". The bank and the
supervisor act only within Rig.until(), so no job ends while a case does something else.
"""
import contextlib
import dataclasses
import json
import re
import select
import shlex
import shutil
import signal
import socket
import time
from pathlib import Path
from typing import Any, Callable, Iterable

from examples import shell
from frameworks import Framework
from harness import DEADLINE_S, ROOT, Broker, Process, check, until

WORKERS = Path(ROOT, "conformance", "workers")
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
    def __init__(self, broker: Broker, framework: type[Framework]) -> None:
        self.broker = broker
        self.folder = Path(shutil.copytree(WORKERS, Path(broker.dir, "app")))
        self.framework = framework(self.folder, broker.url)
        self.bank = socket.create_server(("127.0.0.1", 0))
        self.answer: Callable[[Call], str | None] = lambda call: "ok"  # None lets the call wait.
        self.started: list[Process] = []
        self.workers: list[Process] = []  # The supervisor replaces these when they end.
        self.calls: list[Call] = []
        self.waiting: list[Call] = []
        self.sent: list[str] = []
        self.done: list[str] = []
        self.delays_ms: list[int] = []

    def __enter__(self) -> "Rig":
        return self

    def __exit__(self, *_: object) -> None:
        for worker in self.started:
            if worker.running():
                worker.end_group()
        for line in self.bank, *(call.line for call in self.waiting):
            line.close()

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

    def protect(self, *options: str) -> None:
        """The breaker's hold keeps its length, because it has to outlast starts of workers, which get no faster."""
        ctl(self.broker, "protect", ".*", "--framework", self.framework.name, *self.short_schedule(),
            "--breaker-probe-max", "100ms", *options)

    def start(self, workers: int = 2) -> None:
        """Returns when each worker has done a job."""
        self.framework.prepare()
        for _ in range(workers):
            self.add_worker()
        self.until(self.queue, "a worker has declared the queue")

        def all_have_worked() -> bool:
            if len({call.worker for call in self.calls}) == workers:
                return True
            if len(self.done) == len(self.sent):
                self.send(workers, "mail")
            return False
        self.answer = lambda call: "ok" if call.age_s() > 0.1 else None
        self.until(all_have_worked, "each worker has got a job")
        self.answer = lambda call: "ok"
        self.finish()
        self.calls, self.sent, self.done = [], [], []

    def add_worker(self) -> Process:
        number = str(len(self.started))
        worker = Process(self.folder / f"worker-{number}.log", dict(
            self.framework.environment, WORKER=number, BANK_PORT=str(self.bank.getsockname()[1])))
        worker.spawn(self.framework.command, cwd=self.folder, start_new_session=True)
        self.started.append(worker)
        self.workers.append(worker)
        return worker

    def stop_worker(self, worker: Process) -> None:
        self.workers.remove(worker)
        worker.signal(signal.SIGTERM)
        self.until(lambda: not worker.running(), "the worker has stopped")

    def send(self, count: int, kind: str = "charge", tenant: str = "acme", **options: Any) -> list[str]:
        jobs = [f"{kind}.{tenant}.{len(self.sent) + number}" for number in range(count)]
        self.framework.send(jobs, **options)
        self.sent += jobs
        return jobs

    def take_calls(self) -> None:
        patience_s = 0.02
        while select.select([self.bank], [], [], patience_s)[0]:
            patience_s = 0
            line, _ = self.bank.accept()
            line.settimeout(DEADLINE_S)
            with line.makefile() as text:
                words = text.readline().split()
            if words:
                self.calls.append(Call(self.started[int(words[0])], words[1], int(words[2]), line))
                self.waiting.append(self.calls[-1])
            else:  # The worker was killed as it called.
                line.close()

    def answer_calls(self) -> None:
        for call in list(self.waiting):
            if answer := self.answer(call) if call.worker.running() else "too late":
                self.waiting.remove(call)
                with call.line, contextlib.suppress(ConnectionError):
                    call.line.sendall(answer.encode())
                if answer == "ok":
                    self.done.append(call.job)

    def replace_ended_workers(self) -> None:
        for worker in [worker for worker in self.workers if not worker.running()]:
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

    def until_done(self, jobs: Iterable[str]) -> None:
        self.until(lambda: set(jobs) <= set(self.done), "healthy work goes on")

    def attempts(self, job: str) -> list[int]:
        return [call.attempt for call in self.calls if call.job == job]

    def queue(self, name: str = "") -> dict[str, Any]:
        """Returns the figures of a queue, by default the work queue, and none if it is missing."""
        response = self.broker.request("GET", f"/api/queues/%2F/{name or self.framework.queue}")
        return response.body if response.status == 200 else {}

    def dead_letters(self) -> list[str]:
        name = self.framework.dead_letter_queue
        if not self.queue(name).get("messages"):
            return []
        letters = self.broker.api(f"queues/%2F/{name}/get",
                                  {"count": 1000, "ackmode": "ack_requeue_true", "encoding": "auto"}, "POST")
        return [re.findall(r"[a-z]+\.[a-z]+\.\d+", letter["payload"])[0] for letter in letters]

    def finish(self, *bad: str) -> None:
        """Checks that the bad jobs end as one dead letter each, that all others get done, and that nothing is left."""
        def settled() -> bool:
            dead = self.dead_letters()
            check(set(dead) <= set(bad), f"{len(set(dead) - set(bad))} healthy jobs were dead-lettered")
            return set(self.sent) == {*self.done, *dead} and not any(
                map(self.queue().get, ("messages", "messages_delayed", "messages_dead_lettering")))
        self.until(settled, "every job is done or dead-lettered", DEADLINE_S * (5 if bad else 1))
        check(sorted(self.dead_letters()) == sorted(bad), f"the dead letters are {self.dead_letters()}")
