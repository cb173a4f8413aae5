"""Plays AMQP programs on TarryMQ and on a real RabbitMQ, and compares what the clients see.

Run it with `tools/test conformance/protocol/random_programs.py`. docs/internals/comparison.md says more.
TARRY_TEST_SEED and TARRY_TEST_PROGRAMS choose the random programs. With a RabbitMQ older than 4.3 they have no quorum
queues, and recorded_programs.py tests those.
"""
import pytest
from differential import campaign
from differential.known import KNOWN
from differential.referee import Referee
from differential.setups import started
from harness import DEADLINE_S, parameter

pytestmark = [pytest.mark.clients, pytest.mark.together]

# A slow machine can only delay an agreement. So a case that expects one waits long, and the others need not.
BRIEF_S = 0.2
LOOKS = 3


@pytest.fixture(scope="module")
def rabbitmq():
    with started("rabbitmq") as set_up:
        yield set_up


@pytest.fixture(scope="module")
def referee(rabbitmq):
    with started("tarrymq --workers 1") as ours, Referee(rabbitmq, ours, looks=LOOKS) as one:
        yield one


@pytest.mark.parametrize("workers", [1, 2])
def test_random_programs_show_only_known_differences(rabbitmq, workers):
    first, count = parameter("seed", 1), parameter("programs", 50)
    with started(f"tarrymq --workers {workers}") as ours:
        plan = campaign.Plan(rabbitmq, ours, patience_s=DEADLINE_S / 2, shrink_s=0, looks=LOOKS)
        results = []
        with plan.referee() as referee:
            for seed in range(first + (workers - 1) * count, first + workers * count):
                results.append(result := campaign.play_seed(plan, referee, seed))
                assert not result.finding, f"tools/compare_brokers shrinks this seed, {seed}:\n{result.finding}"
    # Rules that end or empty most programs would let anything pass.
    assert sum(len(result.outcome.played) for result in results) > 25 * count, campaign.summary(results)


@pytest.mark.parametrize("known", [one for one in KNOWN if not one.has_quorum_queue()], ids=lambda known: known.name)
def test_the_example_of_a_known_difference(referee, known):
    others = known.others()
    outcome = referee.play(known.example, DEADLINE_S, known=[known, *others])
    assert not outcome.mismatch, campaign.describe(outcome, referee.names)
    if known.reorders and not known.explains or known.leaves_out:
        assert known.name in [*outcome.reordered_by, *outcome.left_out, outcome.ended_by]
    if not known.is_race:
        assert referee.play(known.example, BRIEF_S, known=others).mismatch, "the brokers agree, so remove the entry"


@pytest.mark.parametrize("policy", ['{"max-length": 2}', '{"message-ttl": 0}'], ids=["limit", "ttl"])
def test_the_known_differences_do_not_hide_a_loss(rabbitmq, policy):
    with started(f"tarrymq --workers 1 + set_policy lossy '^p' '{policy}'") as lossy:
        plan = campaign.Plan(rabbitmq, lossy, patience_s=BRIEF_S, shrink_s=0)
        assert any(campaign.play_batch(plan, [seed])[0].finding for seed in range(1, 30))
