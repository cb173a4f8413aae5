"""What a row of framework_matrix.py has to say: how to start its worker, and how to send jobs.

A job is a text such as "charge.acme.7", which names its kind, its tenant and its number.

A worker's source is the application as its users run it without `protect`, with the number of its own retries in the
variable RETRIES. For a protected run, comments at the ends of lines say what changes:

    printed[1], printed[2:]    these of the lines that `protect` prints below the recipe's files take the line's place
    unless protected           the line is removed

The files of docs/recipes lie beside the worker's source.
"""
import contextlib
import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any, Callable

import pika

from harness import DEADLINE_S, ROOT, Process, check, free_ports, need

RECIPES = Path(ROOT, "docs", "recipes")


class Recipe:
    """What `protect` prints for a framework. src/http/protect/frameworks/README.md describes the format."""

    def __init__(self, name: str) -> None:
        text = Path(ROOT, "src", "http", "protect", "frameworks", f"{name}.txt").read_text()
        files, note, *lines = text.split("\n\n", 2)
        self.files = files.removeprefix("Files:").split()
        self.note = " ".join(note.split())
        self.lines = "".join(lines).splitlines()


def kind_and_tenant(job: str) -> list[str]:
    return job.split(".")[:2]


def with_printed_lines(source: str, printed: list[str]) -> str:
    used: list[str] = []

    def replace(mark: re.Match[str]) -> str:
        first = int(mark["first"])
        lines = printed[first:int(mark["end"] or len(printed))] if mark["range"] else [printed[first]]
        used.extend(lines)
        return "\n".join(mark["indent"] + line for line in lines)
    source = re.sub(r"^.*(#|//) unless protected\n", "", source, flags=re.M)
    source = re.sub(r"^(?P<indent> *).*(#|//) printed\[(?P<first>\d+)(?P<range>:(?P<end>\d*))?\]$", replace, source,
                    flags=re.M)
    check(set(used) == set(printed), f"the worker has no place for {set(printed) - set(used)}")
    return source


class Framework:
    name: str  # as in "protect --framework"
    source: str
    command: list[str]
    columns: tuple[Callable[[Any], None], ...]  # Each takes a Rig.
    in_ci: tuple[Callable[[Any], None], ...] = ()  # These must not depend on the machine's speed.
    queue = "orders"
    exchange = ""  # With one, a job's kind is its routing key.
    dead_letter_queue = "failed-messages"
    window = 0  # A worker that runs jobs side by side may start one ahead of this many earlier ones.
    reconnects_in_a_job = False  # It takes new deliveries after a lost connection, while its old jobs still run.

    @classmethod
    def install(cls, newest: bool) -> str:
        """Fetches the pinned or the newest release unless it is there, and returns its version. It may skip."""
        raise NotImplementedError

    def __init__(self, folder: Path, url: str, protected: bool, newest: bool = False) -> None:
        self.folder, self.url, self.protected, self.newest = folder, url, protected, newest
        self.environment = {"AMQP_URL": url, "PYTHONDONTWRITEBYTECODE": "1"}
        self.cleanup = contextlib.ExitStack()

    def apply(self, printed: list[str]) -> None:
        """Follows the recipe, whose lines these are. This runs before prepare(), and never in a control."""
        source = self.folder / self.source
        source.write_text(with_printed_lines(source.read_text(), printed))

    def prepare(self) -> None:
        """Runs before the first worker starts, and skips the case if the framework is missing."""

    def holds_jobs(self, queue: str) -> bool:
        """Tells whether the messages in this queue are jobs that will still run."""
        return queue != self.dead_letter_queue

    def run(self, *command: str) -> None:
        subprocess.run(command, cwd=self.folder, env=os.environ | self.environment, check=True, timeout=2 * DEADLINE_S)

    def message(self, job: str, kind: str, tenant: str) -> tuple[str, dict[str, Any]]:
        """Returns the body and the properties."""
        return job, {"type": kind, "headers": {"tenant": tenant}}

    def send(self, jobs: list[str], **options: Any) -> None:
        """Returns when the broker has stored them. The column `priorities` passes the option `priority`."""
        with pika.BlockingConnection(pika.URLParameters(self.url)) as connection:
            channel = connection.channel()
            channel.tx_select()
            for job in jobs:
                body, properties = self.message(job, *kind_and_tenant(job))
                channel.basic_publish(self.exchange, kind_and_tenant(job)[0] if self.exchange else self.queue, body,
                                      pika.BasicProperties(delivery_mode=2, **properties, **options))
            channel.tx_commit()


class TaskQueue(Framework):
    """Its source is also the sender, which takes one order as JSON from each line of its input and answers "sent"."""
    sender: Process | None = None

    def start_redis(self) -> None:
        """Makes the application keep results. Call it before the first worker starts."""
        program = os.path.join(ROOT, "build", "tools", "bin", "redis-server")
        need(program)
        port, = free_ports(1)
        redis = Process(self.folder / "redis.log")
        redis.spawn([program, "--bind", "127.0.0.1", "--port", port, "--save", ""], cwd=self.folder)
        self.cleanup.callback(redis.end)
        redis.logged("Ready to accept connections")
        self.environment["REDIS_URL"] = f"redis://127.0.0.1:{port}"

    def send(self, jobs: list[str], **options: Any) -> None:
        if not self.sender:
            self.sender = Process(self.folder / "sender.log", self.environment | {"WORKER": "0"})
            program = f"import {Path(self.source).stem} as app, shop; shop.serve(app.send)"
            self.sender.spawn([sys.executable, "-uc", program], cwd=self.folder, stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE, text=True)
            self.cleanup.callback(self.sender.end)
        print(json.dumps({"jobs": jobs, **options}), file=self.sender.process.stdin, flush=True)
        check(self.sender.process.stdout.readline() == "sent\n", "the sender has failed")
