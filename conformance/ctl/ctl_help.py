"""Checks that `tarrymqctl help` knows the words that people search for, and that the commands it recommends work."""
import re
import shlex
from pathlib import Path

import pytest
from ctl_rig import USAGE, Rig, contains
from harness import ROOT

pytestmark = pytest.mark.details

SEARCHES = {
    "backoff": "retries", "Circuit Breaker": "outages", "circuit-breaker": "outages", "poison": "poison-messages",
    "idempotent": "deduplication", "dedup": "deduplication", "debounce": "deduplication", "DLQ": "dead-letters",
    "dead letters": "dead-letters", "redrive": "dead-letters", "alert": "alerts", "restore": "backup",
    "throttle": "rate-limits", "timeouts": "timeouts", "cron": "cron-jobs", "fifo": "ordering", "HA": "clustering",
    "signature": "webhooks", "concurrency": "ordering", "except": "protect", "max-age": "retries",
    "history": "on-call", "disk": "troubleshooting", "blocked": "troubleshooting",
}


@pytest.mark.parametrize("words", SEARCHES)
def test_a_usual_word_leads_to_a_page_that_has_it(broker, words):
    page = f"docs/{SEARCHES[words]}.md"
    contains(Rig(broker).run("help", *words.split())[0], page)
    if words != "HA":
        contains(Path(ROOT, page).read_text().lower().replace("-", " "), words.lower().replace("-", " ").rstrip("s"))


def test_a_short_word_is_not_the_beginning_of_another(broker):
    assert "docs/timeouts.md" not in Rig(broker).run("help", "ha")[0]
    Rig(broker).run("help", "%%", status=USAGE)


def test_help_finds_the_commands_that_have_an_option(broker):
    contains(Rig(broker).run("help", "late-max")[0], "schedule_set")


def test_help_takes_a_command_of_two_words(broker):
    contains(Rig(broker).run("help", "cluster", "hand-over")[0], "Usage: tarrymqctl cluster hand-over")


@pytest.mark.parametrize("command, expected", [
    ("check", "the argument what is required: one of alive,ready,alarms,port,retries,quorum"),
    ("cluster forget", "the argument node is required: Name of the node"),
])
def test_a_missing_argument_is_described(broker, command, expected):
    contains(Rig(broker).run(*command.split(), status=USAGE)[1], expected)


def test_a_task_that_is_no_command_is_explained(broker):
    contains(Rig(broker).run("dlq", status=USAGE)[1], "unknown command 'dlq'", "run: tarrymqctl help dlq")


def test_every_recommended_command_works(broker, tmp_path):
    rig = Rig(broker.start())
    for queue in "orders", "reports":
        rig.run("declare_queue", queue)
    definitions = str(tmp_path / "definitions.json")
    rig.run("export_definitions", definitions)
    own = {"definitions.json": definitions, "/var/backups/tarrymq/monday": str(tmp_path / "monday")}
    rig.run("publish", "orders", "order 4711")
    own["orders.jsonl"] = str(tmp_path / "orders.jsonl")
    (tmp_path / "orders.jsonl").write_text(rig.run("export_messages", "--queue", "orders", "--state", "any")[0])
    commands = re.findall(r"^  \$ tarrymqctl (.*)", rig.run("help", "tasks")[0], re.M)
    assert len(commands) > 20
    for command in commands:
        rig.run(*(own.get(word, word) for word in shlex.split(command)))
