"""How to start each framework's worker from conformance/workers, and how to send it jobs.

A job is a text such as "charge.acme.7", which names its kind, its tenant and its number.
"""
import glob
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pika
import pytest

from examples import example
from harness import DEADLINE_S, ROOT, need
from sources import npm_packages

PAGES = tuple(glob.glob("docs/frameworks/*.md", root_dir=ROOT))


def from_manual(name: str) -> str:
    return example(name, PAGES)


def kind_and_tenant(job: str) -> list[str]:
    return job.split(".")[:2]


class Framework:
    name: str  # as in "protect --framework"
    source: str
    command: list[str]
    queue = "orders"
    dead_letter_queue = "failed-messages"

    def __init__(self, folder: Path, url: str) -> None:
        self.folder, self.url = folder, url
        self.environment = {"AMQP_URL": url, "PYTHONDONTWRITEBYTECODE": "1"}

    def prepare(self) -> None:
        """Runs before the first worker starts, and skips the case if the framework is missing."""

    def run(self, *command: str) -> None:
        subprocess.run(command, cwd=self.folder, env=os.environ | self.environment, check=True, timeout=2 * DEADLINE_S)

    def message(self, job: str, kind: str, tenant: str) -> tuple[str, dict[str, Any]]:
        """Returns the body and the properties."""
        return job, {"type": kind, "headers": {"tenant": tenant}}

    def send(self, jobs: list[str]) -> None:
        """Returns when the broker has stored them."""
        with pika.BlockingConnection(pika.URLParameters(self.url)) as connection:
            channel = connection.channel()
            channel.tx_select()
            for job in jobs:
                body, properties = self.message(job, *kind_and_tenant(job))
                channel.basic_publish("", self.queue, body, pika.BasicProperties(delivery_mode=2, **properties))
            channel.tx_commit()


class Pika(Framework):
    name, source = "pika", "pika_worker.py"
    command = [sys.executable, source]


class Java(Framework):
    name, source = "java", "Worker.java"
    command = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "Worker"]

    def prepare(self) -> None:
        jars = [f"/usr/share/java/{name}.jar" for name in ("amqp-client", "slf4j-api", "slf4j-nop")]
        need("javac", *jars)
        self.environment["CLASSPATH"] = ":".join([".", *jars])
        self.run("javac", "-J-XX:TieredStopAtLevel=1", self.source)


class Celery(Framework):
    name, source, queue = "celery", "celery_tasks.py", "celery"
    command = [sys.executable, "-m", "celery", "-A", "celery_tasks", "worker", "-c", "2", "--without-mingle"]

    def prepare(self) -> None:
        self.celery = pytest.importorskip("celery")
        self.environment["C_FORCE_ROOT"] = "1"

    def send(self, jobs: list[str], **options: Any) -> None:
        with self.celery.Celery(broker=self.url, set_as_current=False) as app:
            with app.connection_for_write(transport_options={"confirm_publish": True}) as connection:
                for job in jobs:
                    kind, tenant = kind_and_tenant(job)
                    app.send_task(kind, [job], {"tenant": tenant}, connection=connection, **options)


class Dramatiq(Framework):
    name, source, queue, dead_letter_queue = "dramatiq", "dramatiq_actors.py", "default", "default.XQ"
    command = [sys.executable, "-m", "dramatiq", "dramatiq_actors", "--processes", "1", "--threads", "4"]

    def prepare(self) -> None:
        self.dramatiq = pytest.importorskip("dramatiq")

    def message(self, job: str, kind: str, tenant: str) -> tuple[str, dict[str, Any]]:
        return self.dramatiq.Message(self.queue, kind, (job,), {"tenant": tenant}, {}).encode().decode(), {}


class Symfony(Framework):
    name, source, queue = "symfony", "symfony_console.php", "messages"
    command = ["php", source, "messenger:consume", "async", "--sleep=0.02"]

    def prepare(self) -> None:
        need("php", "/usr/share/php/Symfony/Bundle/FrameworkBundle/autoload.php")
        self.send([])  # This compiles the container once for all workers.

    def send(self, jobs: list[str]) -> None:
        self.run("php", self.source, "send", *jobs)


class Amqplib(Framework):
    name, source = "amqplib", "amqplib_worker.js"
    command = ["node", source]

    def prepare(self) -> None:
        self.environment["NODE_PATH"] = os.path.join(npm_packages("npm"), "node_modules")


class Nestjs(Amqplib):
    name, source = "nestjs", "nestjs_microservice.js"
    command = ["node", source]

    def message(self, job: str, kind: str, tenant: str) -> tuple[str, dict[str, Any]]:
        return json.dumps({"pattern": kind, "data": {"job": job, "tenant": tenant}}), {}


class Golevelup(Nestjs):
    name, source = "golevelup", "nestjs_golevelup.js"
    command = ["node", source]
