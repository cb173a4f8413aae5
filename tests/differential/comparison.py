"""The comparison itself, without RabbitMQ. It finds a planted difference, shrinks it, and says how to replay it."""
import re
import subprocess
from pathlib import Path

import pytest

from differential import steps
from differential.draw import FEATURES, draw
from differential.known import KNOWN
from harness import ROOT

pytestmark = pytest.mark.details

PLAIN = "tarrymq --workers 1"
SHORT = PLAIN + """ + set_policy short '^p' '{"max-length": 2}'"""
# Without these features, nothing races and no known difference applies, so a seed has one result.
CALM = [f"--without={name}" for name in FEATURES if name != "bursts"]


def compare(*arguments, text=None):
    done = subprocess.run([ROOT + "/tools/compare_brokers", *arguments], input=text, capture_output=True, text=True)
    return done.returncode, done.stdout + done.stderr


def test_a_planted_difference_is_shrunk_and_can_be_replayed():
    status, output = compare(PLAIN, SHORT, "--seeds=1", "--from=2", "--shrink=600", "--patience=2", *CALM)
    assert status == 1 and "0 seeds passed and 1 failed" in output, output
    finding = re.search(r"^Seed 2 fails\. Replay it with: .* --seed 2\n(.*?)\n\n", output, re.M | re.S)
    queue, *publishes = steps.from_text(finding[1])
    assert isinstance(queue, steps.Queue) and sum(publish.count for publish in publishes) == 3, output

    status, output = compare(PLAIN, SHORT, "--program=-", "--patience=2", text=finding[1])
    assert status == 1 and re.search(r"'ready': 3}\n.*set_policy.*'ready': 2}", output), output
    assert compare(PLAIN, PLAIN, "--program=-", "--patience=60", text=finding[1])[0] == 0


def test_a_running_broker_agrees_with_one_of_its_kind(broker):
    broker.flags += ["--workers", "2"]
    status, output = compare(broker.start().url, PLAIN, "--seeds=5", "--from=1", "--patience=60", *CALM)
    assert status == 0 and re.search(r"^5 seeds passed and 0 failed, .* [1-9]\d+ deliveries", output, re.M), output
    assert broker.api("queues") == []


@pytest.mark.parametrize("set_up, complaint", [("tarymq", "there is no program"), ("tarrymq + protec", "failed")])
def test_a_set_up_that_cannot_start_is_no_pass(set_up, complaint):
    status, output = compare(PLAIN, set_up, "--seeds=1")
    assert status == 2 and complaint in output, output


def test_a_program_survives_its_text():
    for seed in range(50):
        program = draw(seed, having=["interruptions"] * (seed % 2))
        assert steps.from_text(steps.as_text(program)) == program
    for line in ("Queue()", "Queues('q0')", "Queue(print(1))", "q0", "Queue('q0'"):
        with pytest.raises(ValueError, match="this is no step"):
            steps.from_text(line)


def test_every_step_and_argument_is_drawn():
    text = "".join(steps.as_text(draw(seed, having=["interruptions"] * (seed % 2))) for seed in range(200))
    words = [*(kind + "(" for kind in steps.KINDS), "shared=True", "'x-max-length': 0", "'x-max-length-bytes': 0",
             "'drop-head'", "'reject-publish'", "'reject-publish-dlx'", "'x-message-ttl': 0", "expiration='0'",
             "x-max-priority", "x-dead-letter-routing-key", "'CC'", "'BCC'", "'tx'", "'confirm'", "count=8",
             "x-single-active-consumer", "'quorum'", "x-delivery-limit", "alternate-exchange", "'direct'", "'topic'",
             "kind='headers'", "'x-delayed-retry-type': 'all'", "'delayed-retry-type': 'failed'", "'returned'",
             "'disabled'", "'delayed-retry-max'", "'delivery-limit'", "'max-length'", "operator=True"]
    assert [word for word in words if word not in text] == []


def test_a_program_without_failures_gives_nothing_back():
    text = "".join(steps.as_text(draw(seed, ["failures"])) for seed in range(100))
    assert "Settle('ack'" in text and not re.search(r"'nack'|'reject'|Recover|Close", text)


def test_interruptions_have_one_kill_at_most_and_no_rejection():
    texts = [steps.as_text(draw(seed, ["failures"], having=["interruptions"])) for seed in range(100)]
    assert {text.count("Kill(") for text in texts} == {0, 1}
    assert not re.search(r"'nack'|'reject'|Recover", "".join(texts))


@pytest.mark.parametrize("crashes, verdict", [
    ("Kill(); Get('q0'); Close(); Get('q0'); Disconnect(); Peek('q0')", "10 steps."),
    ("Purge('q1'); Get('q0'); Close()", "7 steps."),
    ("Purge('q1'); Get('q0'); Kill()", "6 steps. Known differences: second-crash."),
    ("Kill(); Get('q0'); Purge('q1')", "6 steps. Known differences: second-crash.")])
def test_only_a_second_crash_keeps_a_program_from_going_on(crashes, verdict):
    """The purge of a queue that does not exist closes the channel."""
    text = f"Queue('q0'); Publish('q0', 'a'); Get('q0'); {crashes}; Drain('q0')"
    status, output = compare(PLAIN, PLAIN, "--program=-", "--patience=60", "--without=failures", text=text)
    assert status == 0 and output.endswith(f"They agree on {verdict}\n"), output


def test_the_manual_lists_each_known_difference():
    page = Path(ROOT, "docs/internals/comparison.md").read_text()
    section = page.partition("### The differences in full\n")[2].partition("\n#")[0]
    assert re.findall(r"^\| `([a-z-]+)` \|", section, re.M) == [known.name for known in KNOWN]
