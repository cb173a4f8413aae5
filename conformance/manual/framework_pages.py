"""Runs the commands and code of docs/frameworks, exactly as written, and compares them with what `protect` prints.

framework_matrix.py runs the printed lines, except those for MassTransit.
"""
import json
import re
import textwrap
from pathlib import Path
from typing import Callable

import pytest

from examples import example, shell
from framework_rig import WORKERS, Rig, ctl
from frameworks import Framework
from harness import ROOT, Broker, cases, check, quote
from row_celery import Celery
from row_clients import Amqplib, Java, Pika
from row_dramatiq import Dramatiq
from row_nestjs import Golevelup, Nestjs
from row_symfony import Symfony

pytestmark = pytest.mark.clients


def test_the_manual_has_the_lines_and_keys_of_protect(broker: Broker) -> None:
    broker.start()
    for row in example("keys").splitlines()[2:]:
        name, key = row.split("`")[1:4:2]
        printed = ctl(broker, "protect", ".*", "--framework", name, "--dry-run")
        blocks = {"golevelup": "", "kicks": "", "symfony": "lines class"}.get(name, "lines").split()
        lines = "".join(example(f"{name}-{block}") for block in blocks).splitlines()
        assert (name, printed["breaker_by"], printed["configuration"]) == (name, key, lines)
    assert sorted(printed["frameworks"]) == sorted(row.split("`")[1] for row in example("keys").splitlines()[2:])


def test_the_manual_names_the_pinned_versions() -> None:
    pins = dict(re.findall(r"(\S+)==(\S+)", Path(ROOT, "tools", "requirements.txt").read_text()))
    pins |= json.loads(Path(ROOT, "conformance", "clients", "npm", "package.json").read_text())["dependencies"]
    pins |= {"nestjs": pins["@nestjs/microservices"], "golevelup": pins["@golevelup/nestjs-rabbitmq"]}
    pins["spring boot"], = re.findall(r"<version>(.*)</version>", (WORKERS / "spring" / "pom.xml").read_text())
    pins["kicks"], = re.findall(r"gem 'kicks', '(.*)'", (WORKERS / "kicks_worker.rb").read_text())
    for name in ("pika", "amqplib", "celery", "dramatiq", "spring boot", "nestjs", "golevelup", "faststream",
                 "aio-pika", "kicks", "rascal"):
        check(f"| {name} {pins[name]} " in example("versions").lower(), f"the table lacks {name} {pins[name]}")


def test_the_workers_have_the_lines_of_the_manual() -> None:
    sources = {f"{one.name}-attempt": one.source for one in (Pika, Java, Celery)}
    sources |= {"symfony-stamp": Symfony.source, "amqplib-attempt": "shop.js", "golevelup-rpc": Golevelup.source}
    for name, source in sources.items():
        for line in example(name).splitlines():
            check(line in (WORKERS / source).read_text(), f"{source} lacks {line!r}")


def test_a_long_schedule_can_be_stepped_through(broker: Broker) -> None:
    with Rig(broker.start(), Pika) as rig:
        ctl(broker, "protect", "^orders$")
        rig.start(workers=1)
        rig.answer = lambda call: "down"
        job, = rig.send(1)
        rig.until(lambda: rig.queue()["retry_stats"]["scheduled"], "the job waits")
        while (calls := len(rig.calls)) < 7:  # The last of these delays are longer than this case waits.
            shell(broker, "set +e\n" + example("next-attempt") + "true")  # A short delay may have ended already.
            rig.until(lambda: rig.queue()["retry_stats"]["scheduled"] == len(rig.calls) > calls, "the next failure")
        assert rig.attempts(job) == list(range(1, len(rig.calls) + 1))


def test_jobs_that_fail_in_a_users_tests_end_at_once(broker: Broker) -> None:
    """Seven are more than a breaker lets pass."""
    with Rig(broker.start(), Pika) as rig:
        shell(broker, example("protect").replace("celery", "pika") + example("short-delays"))
        rig.start(workers=1)
        rig.answer = lambda call: "down"
        for _ in range(7):
            rig.bad += rig.send(1)
            rig.finish()
            assert rig.attempts(rig.bad[-1]) == list(range(1, 20))


def reconnect(rig: Rig) -> None:
    def consumers() -> set[str]:
        return {one["channel_details"]["connection_name"] for one in rig.broker.api("consumers")}
    old, = consumers()
    rig.broker.api(f"connections/{quote(old)}", None, "DELETE")
    rig.until(lambda: consumers() - {old}, "the worker is back")


def check_the_cause(rig: Rig) -> None:
    rig.start(workers=1)
    if isinstance(rig.framework, Java):  # Its client then shifts the delivery tags.
        reconnect(rig)
    rig.answer = lambda call: "\u00e4" * 3000  # This makes Python's traceback longer than the broker keeps.
    job, = rig.send(1)
    rig.bad.append(job)
    rig.finish()
    assert rig.attempts(job) == [1, 2, 3]
    row, = rig.broker.api("failures")["causes"]
    assert "the bank does not answer" in row["cause"]


@pytest.mark.parametrize("framework", [Pika, Java, Amqplib], ids=lambda one: one.name)
def test_a_client_sends_the_error(framework: type[Framework], broker: Broker) -> None:
    with Rig(broker.start(), framework) as rig:
        rig.protect(limit=2)
        rejection = example(f"{framework.name}-lines").splitlines()[-1]
        rig.edit(rejection, textwrap.indent(example(f"{framework.name}-error"), " " * 16).strip())
        if framework is Pika:
            rig.edit("import os", "import os, traceback")
        if framework is Java:
            rig.edit("import java.io.*;", "import java.io.*; import com.rabbitmq.client.impl.recovery.*;")
        check_the_cause(rig)


@pytest.mark.parametrize("framework", [Celery, Dramatiq, Symfony], ids=lambda one: one.name)
def test_the_printed_lines_send_the_error(framework: type[Framework], broker: Broker) -> None:
    with Rig(broker.start(), framework) as rig:
        rig.protect(limit=2)
        check_the_cause(rig)


def check_a_failed_request_runs_once(rig: Rig, queue: str) -> None:
    job = "quote.acme.0"
    rig.until(lambda: rig.queue(queue), "the queue for requests exists")
    rig.broker.api("exchanges/%2F/amq.default/publish", {
        "routing_key": queue, "properties": {"reply_to": "replies", "correlation_id": "1"},
        "payload": json.dumps({"pattern": "quote", "data": {"job": job}, "id": "1"}), "payload_encoding": "string",
    }, "POST")
    rig.until(lambda: job in rig.dead_letters(), "the request is a dead letter")
    assert rig.attempts(job) == [1]


def nestjs(broker: Broker) -> None:
    with Rig(broker, Nestjs) as rig:
        rig.protect(limit=2)
        rig.edit("class Orders", example("nestjs-error") + "class Orders")
        rig.edit("const fail = () => channel.nack(message, false, !message.properties.replyTo);",
                 example("nestjs-fail"))
        check_the_cause(rig)
        check_a_failed_request_runs_once(rig, "orders")


def golevelup(broker: Broker) -> None:
    with Rig(broker, Golevelup) as rig:
        rig.protect(limit=2)
        rig.edit("class Orders", example("nestjs-error") + "class Orders")
        rig.edit("queue: 'orders',", "queue: 'orders', errorHandler: retry,")
        check_the_cause(rig)
        check_a_failed_request_runs_once(rig, "quotes")


@cases([nestjs, golevelup])
def test_a_framework_sends_the_error(case: Callable[[Broker], None], broker: Broker) -> None:
    case(broker.start())
