"""Runs a framework's worker against a broker of its own, and observes both from outside.

The workers' business code (conformance/workers) records each call in a ledger, and behaves as the message's name says:
"hopeless..." always fails, "flaky" fails twice, and "stuck..." never returns from its first attempt.
"""
import contextlib
import os
import shutil
from pathlib import Path
from typing import Any, Callable, NamedTuple

import pika

from examples import redirected
from harness import ROOT, Broker, Fail, Process, until

WORKERS = Path(ROOT, "conformance", "workers")


class Call(NamedTuple):
    attempt: int
    seconds: float  # on the monotonic clock, which all processes share


class Rig:
    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.folder = Path(broker.dir, "app")
        shutil.copytree(WORKERS, self.folder)
        self.ledger = self.folder / "ledger"
        self.ledger.touch()
        self.worker: Process | None = None
        self.channel = pika.BlockingConnection(pika.URLParameters(broker.url + "?heartbeat=0")).channel()
        self.channel.confirm_delivery()

    def close(self) -> None:
        self.kill_worker()
        with contextlib.suppress(pika.exceptions.AMQPError):
            self.channel.connection.close()

    def write(self, name: str, text: str) -> None:
        (self.folder / name).write_text(redirected(self.broker, text))

    def start_worker(self, command: list[str]) -> None:
        self.kill_worker()
        self.worker = Process(self.folder / "worker.log", dict(
            LEDGER=str(self.ledger), AMQP_URL=self.broker.url, C_FORCE_ROOT="1",
            MESSENGER_TRANSPORT_DSN=self.broker.url + "/messages", PYTHONDONTWRITEBYTECODE="1",
            NODE_PATH=os.path.join(ROOT, "conformance", "npm", "node_modules")))
        self.worker.spawn(command, cwd=self.folder, start_new_session=True)

    def kill_worker(self) -> None:
        """Kills the worker together with its child processes, and waits until the broker has noticed.

        A child can hold the worker's socket a little longer. A message sent meanwhile would lose an attempt to it.
        """
        if self.worker and self.worker.process:
            self.worker.end_group()
            until(lambda: len(self.broker.api("connections")) <= 1 and not self.broker.api("consumers"),
                  "the killed worker is disconnected")
        self.worker = None

    def until(self, holds: Callable[[], Any], what: str | Callable[[], str]) -> Any:
        """Fails at once if the worker ends."""
        def holds_or_works() -> Any:
            value = holds()
            if not value and self.worker and not self.worker.running():
                raise Fail(f"{what() if callable(what) else what}: the worker has ended")
            return value
        return until(holds_or_works, what)

    def calls(self, name: str, at_least: int = 0) -> list[Call]:
        """Returns the handler's calls for a message, once there are enough of them."""
        def read() -> list[Call]:
            rows = [line.split() for line in self.ledger.read_text().split("\n")[:-1]]
            return [Call(int(attempt), float(seconds)) for noted, attempt, seconds in rows if noted == name]
        self.until(lambda: len(read()) >= at_least, lambda: f"call {at_least} for {name}, after {read()}")
        return read()

    def queues(self) -> dict[str, Any]:
        """Returns the queues by name, without the companions."""
        return {queue["name"]: queue for queue in self.broker.api("queues") if not queue.get("internal")}

    def expect(self, queue: str, **figures: int) -> None:
        """Waits until the queue exists and has these figures."""
        wanted: dict[str, Any] = {"name": queue, **figures}
        self.until(lambda: wanted.items() <= self.queues().get(queue, {}).items(), f"{queue} has {figures}")

    def take(self, queue: str) -> tuple[dict[str, Any], bytes]:
        """Waits for a message, removes it, and returns its headers and body."""
        def get() -> Any:
            method, properties, body = self.channel.basic_get(queue, auto_ack=True)
            return method and (properties.headers or {}, body)
        return self.until(get, f"a message in {queue}")
