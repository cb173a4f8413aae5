"""Plays programs on TarryMQ, and compares what the clients see with recorded answers of RabbitMQ 4.3.

The answers cover quorum queues and retries, which the RabbitMQ that CI installs is too old for.
docs/internals/comparison.md says how to record them again.
"""
import pytest
from differential import campaign, recording
from differential.known import KNOWN
from differential.player import Player, Source
from differential.programs import PROGRAMS
from differential.setups import started
from differential.steps import Purge, Settle
from harness import DEADLINE_S, until

pytestmark = pytest.mark.details

# A slow machine can only delay an agreement. So a case that expects one waits long, and the others need not.
BRIEF_S = 0.05
PARTS = 4
VERSION, RECORDINGS = recording.load()
SEEDS = [name for name in RECORDINGS if name.startswith("seed ")]


@pytest.fixture(scope="module")
def referee():
    with started("tarrymq --workers 1") as ours, recording.Replay(ours, VERSION, KNOWN) as one:
        yield one


def recorded(name, program):
    """A recording ends at the first difference, so it may be shorter than its program."""
    assert name in RECORDINGS, f"{name} has no answers yet, so record them again"
    steps = RECORDINGS[name].program
    assert steps == program[:len(steps)], f"{name} has changed, so record the answers again"
    return RECORDINGS[name]


@pytest.mark.parametrize("part", range(PARTS))
def test_random_programs_show_only_known_differences(referee, part):
    names, played, delayed = SEEDS[part::PARTS], 0, 0
    for name in names:
        outcome = referee.replay(RECORDINGS[name], DEADLINE_S / 2)
        assert not outcome.mismatch, f"{name}:\n{campaign.describe(outcome, referee.names)}"
        played, delayed = played + len(outcome.played), delayed + outcome.delayed
    # Rules that end most programs early would let anything pass.
    assert played > 0.95 * sum(len(RECORDINGS[name].program) for name in names)
    assert delayed > 2 * len(names) >= 100


@pytest.mark.parametrize("name", PROGRAMS)
def test_a_handwritten_program_shows_no_difference(referee, name):
    answers = recorded(f"program {name}", PROGRAMS[name])
    outcome = referee.replay(answers, DEADLINE_S)
    assert not outcome.mismatch, campaign.describe(outcome, referee.names)
    assert outcome.played == PROGRAMS[name] and not outcome.ended_by
    assert "'early': True" not in str(answers.answers), "RabbitMQ does not wait as long as the program says"


@pytest.mark.parametrize("known", KNOWN, ids=lambda known: known.name)
def test_the_example_of_a_known_difference(referee, known):
    answers = recorded(f"example {known.name}", known.example)
    if known.hangs:
        assert answers.program == known.example[:-1]
        return
    outcome = referee.replay(answers, DEADLINE_S, [known, *known.others()])
    assert not outcome.mismatch, campaign.describe(outcome, referee.names)
    if known.reorders and not known.explains or known.leaves_out:
        assert known.name in [*outcome.reordered_by, *outcome.left_out, outcome.ended_by]
    if not known.is_race:
        assert referee.replay(answers, BRIEF_S, known.others()).mismatch, "the brokers agree, so remove the entry"


def test_the_step_that_hangs_rabbitmq_loses_nothing(referee):
    example = next(known.example for known in KNOWN if known.name == "retry-overflow")
    player = Player(referee.observers[0])
    try:
        for step in [*example, Purge("q0")]:
            if isinstance(step, Settle):
                until(lambda: player.look() and player.channels[1].held, "a message is delivered")
            player.play(step)
        view = player.look()
    finally:
        player.end()
    assert view[Source("answer", "on channel 1")] == [{"method": "50.31", "messages": 2}]


@pytest.mark.parametrize("command", [
    "set_operator_policy lossy '^p' '{\"delivery-limit\": 1}' --priority -1",
    "set_operator_policy lossy '^p' '{\"max-length\": 3}' --priority -1",
    "retry_rule_set slow '^p' --min 1h --type all --apply-to quorum_queues"], ids=["limit", "length", "delay"])
def test_the_known_differences_do_not_hide_a_loss(command):
    with started(f"tarrymq --workers 1 + {command}") as lossy, recording.Replay(lossy, VERSION, KNOWN) as referee:
        assert any(referee.replay(RECORDINGS[name], BRIEF_S).mismatch for name in SEEDS[:30])
