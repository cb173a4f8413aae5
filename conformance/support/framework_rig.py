"""Runs a framework's worker against a broker of its own, and observes both from outside.

The workers' business code (conformance/workers) records each call in a ledger, and behaves as the message's name says:
"hopeless..." always fails, "flaky" fails twice, and "stuck..." never returns from its first attempt.
"""
import base64
import contextlib
import json
import os
import shutil
import signal
import subprocess
import time
import urllib.request
from pathlib import Path
from typing import Any, Callable, NamedTuple

import pika

from broker import DEADLINE_S, ROOT, Broker
from examples import redirected
from report import check

WORKERS = Path(ROOT, "conformance", "workers")


class Call(NamedTuple):
    attempt: int
    seconds: float  # on the monotonic clock, which all processes share


class Rig:
    def __init__(self, folder: str, broker: Broker) -> None:
        self.broker = broker
        self.folder = Path(folder, "app")
        shutil.copytree(WORKERS, self.folder)
        self.ledger, self.log = self.folder / "ledger", self.folder / "worker.log"
        self.ledger.touch()
        self.log.touch()
        self.worker: subprocess.Popen[bytes] | None = None
        self.channel = pika.BlockingConnection(pika.URLParameters(broker.url + "?heartbeat=0")).channel()
        self.channel.confirm_delivery()

    def write(self, name: str, text: str) -> None:
        (self.folder / name).write_text(redirected(self.broker, text))

    def start_worker(self, command: list[str]) -> None:
        self.kill_worker()
        environment = dict(os.environ, LEDGER=str(self.ledger), AMQP_URL=self.broker.url, C_FORCE_ROOT="1",
                           MESSENGER_TRANSPORT_DSN=self.broker.url + "/messages", PYTHONDONTWRITEBYTECODE="1",
                           NODE_PATH=os.path.join(ROOT, "conformance", "npm", "node_modules"))
        with self.log.open("ab") as log:
            self.worker = subprocess.Popen(command, cwd=self.folder, env=environment, stdin=subprocess.DEVNULL,
                                           stdout=log, stderr=log, start_new_session=True)

    def kill_worker(self) -> None:
        """Kills the worker together with its child processes."""
        if self.worker:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.worker.pid, signal.SIGKILL)
            self.worker.wait()
            self.worker = None

    def until(self, what: str, holds: Callable[[], Any]) -> Any:
        deadline = time.monotonic() + DEADLINE_S
        while not (value := holds()):
            check(not self.worker or self.worker.poll() is None, f"{what}: the worker has ended")
            check(time.monotonic() < deadline, f"{what}: not within {DEADLINE_S} s")
            time.sleep(0.02)
        return value

    def calls(self, name: str, at_least: int = 0) -> list[Call]:
        """Returns the handler's calls for a message, once there are enough of them."""
        def read() -> list[Call]:
            rows = [line.split() for line in self.ledger.read_text().split("\n")[:-1]]
            return [Call(int(attempt), float(seconds)) for noted, attempt, seconds in rows if noted == name]
        self.until(f"call {at_least} for {name}", lambda: len(read()) >= at_least)
        return read()

    def queues(self) -> dict[str, Any]:
        """Returns the queues by name, without the companions."""
        request = urllib.request.Request(f"http://127.0.0.1:{self.broker.http}/api/queues", headers={
            "Authorization": "Basic " + base64.b64encode(b"guest:guest").decode()})
        with urllib.request.urlopen(request, timeout=DEADLINE_S) as response:
            return {queue["name"]: queue for queue in json.load(response) if not queue.get("internal")}

    def expect(self, queue: str, **figures: int) -> None:
        """Waits until the queue exists and has these figures."""
        wanted: dict[str, Any] = {"name": queue, **figures}
        self.until(f"{queue} has {figures}", lambda: wanted.items() <= self.queues().get(queue, {}).items())

    def take(self, queue: str) -> tuple[dict[str, Any], bytes]:
        """Waits for a message, removes it, and returns its headers and body."""
        def get() -> Any:
            method, properties, body = self.channel.basic_get(queue, auto_ack=True)
            return method and (properties.headers or {}, body)
        return self.until(f"a message in {queue}", get)
