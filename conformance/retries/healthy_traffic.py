"""Checks that `protect` changes nothing for clients until a message fails, which no look or single kill makes it do.

Run it with `tools/test conformance/retries/healthy_traffic.py`. TARRY_TEST_SEED and TARRY_TEST_PROGRAMS choose the
random programs, of which docs/internals/comparison.md says more.
"""
import pika
import pytest
from ctl_rig import Rig
from differential import campaign
from differential.setups import started
from harness import DEADLINE_S, parameter, until

pytestmark = pytest.mark.clients


def differences(option, first, count, patience_s=DEADLINE_S / 2):
    with started("tarrymq") as plain, started(f"tarrymq + protect '.*' {option}") as protected:
        plan = campaign.Plan(plain, protected, ["failures"], patience_s, shrink_s=0, looks=3, kinds=True,
                             having=["interruptions"])
        with plan.referee() as referee:
            for seed in range(first, first + count):
                if finding := campaign.play_seed(plan, referee, seed).finding:
                    yield f"tools/compare_brokers shrinks this seed, {seed}:\n{finding}"


def test_programs_without_failures_see_no_difference(broker):
    broker.start()
    frameworks = Rig(broker).json("protect", ".*", "--dry-run")["frameworks"]
    first, count = parameter("seed", 1), parameter("programs", 6)
    for number, option in enumerate(["", *(f"--framework {name}" for name in frameworks)]):
        assert not next(differences(option, first + number * count, count), None), option


def test_the_programs_notice_turns():
    assert any(differences("--group-by type", 1, 30, patience_s=0.2))


class Protected:
    """A protected queue with these arguments, whose failed messages wait for an hour."""

    def __init__(self, rig, arguments):
        self.rig, self.channel = rig, rig.connect("/").channel()
        self.channel.confirm_delivery()
        self.channel.queue_declare("positions", durable=True, arguments=arguments)
        rig.run("protect", ".*", "--delays", "1h", "--breaker-failures", "2")

    def publish(self, *bodies):
        for body in bodies:
            try:
                self.channel.basic_publish("", "positions", body, pika.BasicProperties(delivery_mode=2))
            except pika.exceptions.NackError:
                pass

    def fail(self, *bodies):
        for body in bodies:
            self.publish(body)
            self.channel.basic_nack(self.channel.basic_get("positions")[0].delivery_tag)

    def listed(self, state):
        items = self.rig.api("GET", f"messages/%2F?state={state}")["items"]
        return sorted(one["payload"] for one in items if one["state"] == state)


@pytest.fixture
def rig(broker):
    broker.start()
    with Rig(broker) as one:
        yield one


@pytest.mark.parametrize("arguments", [
    {"x-max-length": 0}, {"x-max-length-bytes": 1}, {"x-message-ttl": 1},
    {"x-max-length": 0, "x-overflow": "reject-publish-dlx"}], ids=["length", "bytes", "ttl", "refusal"])
def test_what_a_limit_removes_from_healthy_traffic_is_discarded(rig, arguments):
    queue = Protected(rig, arguments)
    queue.publish("one", "two", "three")
    until(lambda: rig.api("GET", "queues/%2F/positions")["message_stats"].get("dropped") == 3, "all are discarded")
    assert queue.listed("dead") + queue.listed("dropped") == []


def test_a_limit_dead_letters_a_message_that_has_failed(rig):
    queue = Protected(rig, {})
    rig.run("set_policy", "short", "^positions$", '{"message-ttl": 1}')
    held = []
    queue.channel.basic_qos(prefetch_count=1)
    queue.channel.basic_consume("positions", lambda _, method, *rest: held.append(method.delivery_tag))
    queue.publish("failed")
    until(lambda: queue.channel.connection.process_data_events() or held, "the worker gets the message")
    queue.publish("healthy")
    until(lambda: queue.listed("discarded") == ["healthy"], "the trash has the healthy message")
    queue.channel.basic_nack(held[0])
    until(lambda: queue.listed("dead"), "the failed message expires")
    assert queue.listed("ready") + queue.listed("dead") + queue.listed("dropped") == ["failed"]


def test_the_trash_keeps_what_a_limit_removes_under_an_open_breaker(rig):
    queue = Protected(rig, {"x-max-length": 1})
    queue.fail("first", "second")
    until(lambda: rig.api("GET", "queues/%2F/positions")["breaker_open"], "the breaker opens")
    queue.publish("held", "latest")
    until(lambda: queue.listed("dropped") == ["held"], "the trash has the message")
    assert queue.listed("dead") == []
