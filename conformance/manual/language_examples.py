"""Runs the programs in docs/examples, each from a copy and against a broker of its own.

The one in Go is built from its manifest. The others get the libraries that the other tests of clients already have.

    tools/test conformance/manual/language_examples.py
"""
import json
import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

import row_java
import row_spring
import sources
from examples import example, shell
from framework_rig import WORKERS
from harness import ROOT, Broker, Process, check, need, until

pytestmark = [pytest.mark.clients, sources.TIME_LIMIT]

EXAMPLES = Path(ROOT, "docs", "examples")
BUSY = "the mail server is busy"
REMINDER_MS = 3000


def build(command: list[str], folder: Path, **environment: str) -> str:
    """Unlike sources.run, this fails the case, because the program is ours."""
    done = subprocess.run(command, cwd=folder, env={**os.environ, **environment}, stdin=subprocess.DEVNULL,
                          capture_output=True, text=True, timeout=sources.BUILD_S)
    check(done.returncode == 0, f"{command[:2]}: {done.stdout}{done.stderr}")
    return done.stdout


# Each of these prepares the copy of its folder, and returns the command that runs the program.

def python(folder: Path) -> list[str]:
    return [sys.executable, "emails.py"]


def node(folder: Path) -> list[str]:
    installed = Path(sources.npm_packages("clients/amqplib"))
    wanted, tested = (json.loads((place / "package.json").read_text())["dependencies"]["amqplib"]
                      for place in (folder, installed))
    check(wanted == f"^{tested}", f"package.json asks for amqplib {wanted}, and the tests have {tested}")
    (folder / "node_modules").symlink_to(installed / "node_modules")
    return ["node", "emails.js"]


def libraries_of(pom: Path) -> list[str | None]:
    project = ElementTree.parse(pom)
    return [project.findtext("{*}parent/{*}version"),
            *(name.text for name in project.iterfind("{*}dependencies/{*}dependency/{*}artifactId"))]


def java(folder: Path) -> list[str]:
    wanted, tested = libraries_of(folder / "pom.xml"), libraries_of(WORKERS / "spring" / "pom.xml")
    check(wanted == tested, f"pom.xml asks for {wanted}, and the tests have {tested}")
    kept = row_spring.fetch_spring(False)
    build([*row_java.JAVAC, "-cp", row_java.libraries(kept), "src/main/java/example/Emails.java"], folder)
    return row_spring.java_command(kept, "classes:src/main/resources", "example.Emails")


def go(folder: Path) -> list[str]:
    need("go", "gofmt")
    difference = build(["gofmt", "-d", "."], folder)
    check(not difference, difference)
    sources.run(["go", "list", "-deps", "."], 300, cwd=folder, env=os.environ | sources.GO_MODULES)
    for command in ["go", "vet", "."], ["go", "build", "-o", "emails", "."]:
        build(command, folder, **sources.GO_MODULES)
    return ["./emails"]


def php(folder: Path) -> list[str]:
    loader = "/usr/share/php/PhpAmqpLib/autoload.php"
    need("php", loader)
    json.loads((folder / "composer.json").read_text())
    (folder / "vendor").mkdir()
    (folder / "vendor" / "autoload.php").write_text(f"<?php require '{loader}';")
    return ["php", "emails.php"]


def ruby(folder: Path) -> list[str]:
    need("ruby")
    sources.run(["ruby", "-e", "gem 'bunny'"], sources.BUILD_S)
    return ["ruby", "emails.rb"]


LANGUAGES = [python, node, java, go, php, ruby]


def lines_of(output: str) -> list[str]:
    """Leaves out how the language prints an error, and the order, which depends on the machine's speed."""
    return sorted(re.sub(rf"(failed|last error): .*{BUSY}.*", rf"\1: {BUSY}", output).splitlines())


class Program:
    """One example and its broker. The last four methods each run it once, and depend on their order."""

    def __init__(self, broker: Broker, folder: Path, command: list[str]) -> None:
        self.broker, self.folder, self.command = broker, folder, command
        self.process = Process(folder / "output", {"AMQP_URL": broker.url})

    def start(self) -> Process:
        Path(self.process.log_path).unlink(missing_ok=True)
        self.process.spawn(self.command, cwd=self.folder)
        return self.process

    def messages(self, *states: str) -> list[dict[str, Any]]:
        return [item for state in states for item in self.broker.api(f"messages?queue=emails&state={state}")["items"]]

    def check_totals(self, runs: int) -> None:
        """Each run delivers five times and acknowledges three times, which leaves no room for the cancelled job."""
        def totals() -> list[int]:
            queue = self.broker.api("queues/%2F/emails")
            counts, retries = queue["message_stats"], queue["retry_stats"]
            return [queue["messages"], queue["messages_delayed"], counts["deliver"], counts["ack"],
                    retries["redelivered"], retries["cancelled"], len(self.messages("dead"))]
        until(lambda: totals() == [0, 0, 5 * runs, 3 * runs, runs, runs, runs], lambda: f"the totals are {totals()}")

    def stops_without_the_setup(self) -> None:
        """This leaves five jobs in the queue, which the next run has to replace."""
        run = self.start()
        check(run.wait() != 0 and "PRECONDITION_FAILED" in run.log(), run.log())

    def does_what_the_page_says(self) -> None:
        shell(self.broker, example("languages-setup"))
        began = time.monotonic()
        run = self.start()
        check(run.wait() == 0 and lines_of(run.log()) == lines_of(example("languages-output")), run.log())
        check(time.monotonic() - began >= REMINDER_MS / 1000, "the planned job ran early")
        self.check_totals(runs=1)
        letter, = self.messages("dead")
        seen = letter["properties"]["message_id"], letter["stored_in"], letter["attempt"], letter["last_error"]
        check(seen == ("welcome-eve", "failed-messages", 1, 'not an email address: "eve"'), letter)
        check(letter["last_error"] in shell(self.broker, example("languages-dead-letter")), "the list lacks the error")

    def runs_again_step_by_step(self) -> None:
        """A pause and a long delay hold the jobs, so that the API can show them however slow the machine is."""
        shell(self.broker, "tarrymqctl retry_set emails --min 1h; tarrymqctl pause_queue emails")
        began_ms = int(time.time() * 1000)
        run = self.start()
        until(lambda: self.broker.api("queues/%2F/emails")["consumers"], run.log)

        def held() -> dict[str, Any]:
            return {item["properties"]["message_id"]: item["properties"] for item in self.messages("planned", "ready")}
        until(lambda: held().keys() == {"welcome-ada", "welcome-bob", "welcome-eve", "reminder-ada"},
              lambda: f"the queue has {held()}")
        reminder = until(lambda: held().get("reminder-ada"), "the reminder is listed")
        check(began_ms <= reminder["headers"]["eta"] - REMINDER_MS <= time.time() * 1000, reminder)
        check(reminder["delivery_mode"] == 2, reminder)

        # This time, the bad input is not even JSON.
        self.broker.api("exchanges/%2F/amq.default/publish", {
            "routing_key": "emails", "payload": "{", "payload_encoding": "string",
            "properties": {"message_id": "welcome-eve", "delivery_mode": 2}})
        shell(self.broker, "tarrymqctl resume_queue emails")
        retry, = until(lambda: self.messages("waiting"), run.log)
        check(retry["properties"]["message_id"] == "welcome-bob" and BUSY in retry["last_error"], retry)
        shell(self.broker, "tarrymqctl retry_messages --queue emails --state waiting")
        check(run.wait() == 0, run.log())
        self.check_totals(runs=2)
        letter = self.messages("dead")[0]
        check(letter["attempt"] == 1 and letter["last_error"].startswith("cannot read the job: "), letter)

    def notices_a_nack(self) -> None:
        shell(self.broker, """tarrymqctl set_policy full emails '{"max-length": 1, "overflow": "reject-publish"}'""")
        run = self.start()
        check(run.wait() != 0 and "nack" in run.log().lower(), run.log())
        check("welcome-ada: published" in run.log() and "welcome-bob: published" not in run.log(), run.log())


@pytest.mark.parametrize("language", LANGUAGES, ids=lambda language: language.__name__)
def test(language, broker, folder):
    copy = Path(folder, language.__name__)
    shutil.copytree(EXAMPLES / copy.name, copy, ignore=shutil.ignore_patterns("node_modules", "vendor", "target", ".*"))
    program = Program(broker, copy, language(copy))
    broker.start()
    try:
        program.stops_without_the_setup()
        program.does_what_the_page_says()
        program.runs_again_step_by_step()
        program.notices_a_nack()
    finally:
        program.process.end()
    check(broker.stop() == 0, "the broker did not stop cleanly")


def test_the_page_links_to_every_file():
    """cmake/install.cmake installs a file of an example only if a page links to it."""
    files = sources.run(["git", "ls-files", "*/*"], 60, cwd=EXAMPLES).split()
    check({name.split("/")[0] for name in files} == {language.__name__ for language in LANGUAGES}, files)
    page = (EXAMPLES / "README.md").read_text()
    missing = [name for name in files if f"]({name})" not in page]
    check(not missing, f"the page lacks links to {missing}")
