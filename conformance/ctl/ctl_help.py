"""Checks that `tarrymqctl help` knows the words that people search for, that the commands it recommends work, and that
the tool points out slips."""
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from ctl_rig import USAGE, Rig, contains
from harness import CTL, ROOT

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


def test_a_second_way_names_the_first(broker):
    rig = Rig(broker)
    others = re.search(r"Other ways to do the same:\n(.*?)\n\n", rig.run("help")[0], re.S)[1]
    ways = re.findall(r"^  (\w+) .*; the usual way is (\w+)(.*)$", others, re.M)
    assert ("delayed_redeliver", "retry_messages", "") in ways and len(ways) == len(others.splitlines())
    for other, usual, options in ways:
        contains(rig.run(usual, "--help")[0], *options.split())
        assert not re.search(rf"^  (\$ tarrymqctl )?{other} ", rig.run("--help")[0] + rig.run("help", "tasks")[0], re.M)


def test_one_command_shows_the_settings_and_the_delays(broker):
    rig = Rig(broker.start())
    rig.run("declare_queue", "orders")
    assert "retry 1" not in rig.run("queue_settings", "orders")[0]
    rig.run("protect", "^orders$", "--min", "1s", "--multiplier", "2", "--limit", "3")
    contains(rig.run("queue_settings", "orders")[0], "rule 'protect-orders'", "retry 3: 4s later", "deliveries: 4")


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
    own = {"definitions.json": definitions, "/var/lib/tarrymq-backups/monday": str(tmp_path / "monday")}
    rig.run("publish", "orders", "order 4711")
    own["orders.jsonl"] = str(tmp_path / "orders.jsonl")
    (tmp_path / "orders.jsonl").write_text(rig.run("export_messages", "--queue", "orders", "--state", "any")[0])
    commands = re.findall(r"^  \$ tarrymqctl (.*)", rig.run("help", "tasks")[0], re.M)
    assert len(commands) > 20
    for command in commands:
        rig.run(*(own.get(word, word) for word in shlex.split(command)))


def test_the_settings_point_out_a_misspelt_argument(broker):
    with Rig(broker.start()) as rig:
        rig.connect("/").channel().queue_declare("orders", durable=True, arguments={"x-group-id": "header:tenant"})
        contains(rig.run("queue_settings", "orders")[1], "x-group-id", "did you mean x-group-by?")


def test_a_policy_that_streams_ignore_is_pointed_out(broker):
    rig = Rig(broker.start())
    warning = "Streams ignore this whole policy, because max-length is not for them."
    contains(rig.run("set_policy", "keep", ".", '{"max-age": "7D", "max-length": 9}')[1], warning)
    contains(rig.run("set_policy", "keep", ".", '{"max-length": 9}', "--apply-to", "streams")[1], warning)
    for definition in '{"max-age": "7D", "max-length-bytes": 9}', '{"max-length": 9}':
        assert "Streams" not in rig.run("set_policy", "keep", ".", definition)[1]


def test_a_wrong_path_in_the_address_is_named(broker):
    wrong = f"http://guest:guest@127.0.0.1:{broker.start().http}/wrong"
    done = subprocess.run([CTL, "--uri", wrong, "-p", "/", "list_queues"], capture_output=True, text=True)
    contains(done.stderr, "no vhost '/' (under the path /wrong of --uri)")
