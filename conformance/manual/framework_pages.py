"""Runs the commands and code of docs/frameworks, exactly as written, and compares them with what `protect` prints.

framework_matrix.py runs the recipes, except those for MassTransit.
"""
import json
import re
from pathlib import Path

import pytest

from examples import example, pages, shell
from framework_rig import WORKERS, Rig, ctl
from frameworks import RECIPES, Framework, Recipe
from harness import ROOT, Broker, check
from row_celery import Celery
from row_dramatiq import Dramatiq
from row_java import Java
from row_node import Amqplib
from row_python import Pika
from row_symfony import Symfony

pytestmark = pytest.mark.clients


def test_protect_and_the_manual_have_the_same_recipes(broker: Broker) -> None:
    broker.start()
    rows = dict(row.split("`")[1:4:2] for row in example("keys").splitlines()[2:])
    used = set()
    for name, key in rows.items():
        printed, recipe = ctl(broker, "protect", ".*", "--framework", name, "--dry-run"), Recipe(name)
        assert (name, printed["breaker_by"], printed["configuration_note"]) == (name, key, recipe.note)
        *files, lines = re.split(r"(?:#|//) ---- End of docs/recipes/\S+ ----\n\n", "\n".join(printed["configuration"]))
        assert files == [(RECIPES / file).read_text() for file in recipe.files]
        assert lines.splitlines() == recipe.lines
        assert example(f"{name}-lines").splitlines() == recipe.lines
        used.update(recipe.files)
    assert sorted(printed["frameworks"]) == sorted(rows)
    assert used == {path.name for path in RECIPES.iterdir() if path.is_file()}
    assert used == set(re.findall(r"\]\(\.\./recipes/(\S+?)\)", pages()))
    for file in used:
        check(file in "".join((RECIPES / file).read_text().splitlines()[:3]), f"{file} does not begin with its name")


def test_no_recipe_depends_on_the_limit(broker: Broker) -> None:
    def printed(name: str, limit: str) -> object:
        answer = ctl(broker, "protect", ".*", "--framework", name, "--limit", limit, "--dry-run")
        return answer["configuration_note"], answer["configuration"]
    for name in ctl(broker.start(), "protect", ".*", "--dry-run")["frameworks"]:
        assert printed(name, "2") == printed(name, "50")


def test_the_manual_names_the_pinned_versions() -> None:
    def pinned(path: str, pattern: str) -> str:
        return re.findall(pattern, (WORKERS / path).read_text())[0]
    pins = dict(re.findall(r"(\S+)==(\S+)", Path(ROOT, "tools", "requirements.txt").read_text()))
    pins |= json.loads(Path(ROOT, "conformance", "clients", "npm", "package.json").read_text())["dependencies"]
    pins |= {"nestjs": pins["@nestjs/microservices"], "golevelup": pins["@golevelup/nestjs-rabbitmq"],
             "spring boot": pinned("spring/pom.xml", r"<version>(.*)</version>"),
             "java client": pinned("java/pom.xml", r"amqp-client</artifactId>\s*<version>(.*)</version>"),
             "amqp091-go": pinned("go/go.mod", r"amqp091-go v(\S+)"),
             "lapin": pinned("lapin/Cargo.lock", r'name = "lapin"\nversion = "(.*)"'),
             "kicks": pinned("kicks_worker.rb", r"gem 'kicks', '(.*)'")}
    for name in ("pika", "amqplib", "amqp-connection-manager", "java client", "amqp091-go", "lapin", "celery",
                 "dramatiq", "spring boot", "nestjs", "golevelup", "faststream", "aio-pika", "kicks", "rascal"):
        check(f"| {name} {pins[name]} " in example("versions").lower(), f"the table lacks {name} {pins[name]}")


def test_the_workers_have_the_lines_of_the_manual() -> None:
    sources = {f"{one.name}-attempt": one.source for one in (Pika, Java, Celery)}
    sources |= {"symfony-stamp": Symfony.source, "amqplib-attempt": "shop.js"}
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


@pytest.mark.parametrize("framework", [Pika, Java, Amqplib, Celery, Dramatiq, Symfony], ids=lambda one: one.name)
def test_the_broker_finds_the_cause_in_a_long_error(framework: type[Framework], broker: Broker) -> None:
    with Rig(broker.start(), framework) as rig:
        rig.protect(limit=2)
        rig.start(workers=1)
        rig.answer = lambda call: "\u00e4" * 3000  # This makes the error longer than the broker keeps.
        job, = rig.send(1)
        rig.bad.append(job)
        rig.finish()
        assert rig.attempts(job) == [1, 2, 3]
        row, = rig.broker.api("failures")["causes"]
        assert "the bank does not answer" in row["cause"]
