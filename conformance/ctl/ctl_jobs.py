"""A command that waits for a job ends with 0 only if that job was done, also across a restart.

Run it with `tools/test conformance/ctl/ctl_jobs.py`.
"""
import os
from collections.abc import Iterator

import pika
import pytest
from ctl_rig import REFUSED, Rig, Terminal, contains
from harness import Broker, until
from harness.shims import faulty_disk

pytestmark = pytest.mark.details


@pytest.fixture
def rig(broker: Broker) -> Iterator[Rig]:
    with Rig(broker) as made:
        yield made


def restart_under(command: Terminal, broker: Broker) -> None:
    command.expect("[")   # The progress bar shows that the job has begun.
    broker.kill()
    command.expect("trying again")
    broker.start()


def test_a_backup_that_a_restart_has_ended_is_a_failure(rig: Rig, broker: Broker) -> None:
    volume = broker.dir + "/volume"
    os.mkdir(volume)
    broker.environment.update(faulty_disk(broker, "H"), DISK_SHIM_DIR=volume)
    broker.start()
    with Terminal(rig, "backup", volume + "/today") as command:
        restart_under(command, broker)
        contains(command.finish(REFUSED), "no longer knows this backup")


def test_a_backup_says_that_it_leaves_out_transient_messages(rig: Rig, broker: Broker) -> None:
    def backup_after_publish(queue: str, *options: str) -> str:
        rig.run("declare_queue", queue)
        rig.run("publish", queue, "m", *options)
        until(lambda: broker.api(f"queues/%2F/{queue}")["messages"] == 1, "the message is counted")
        return rig.run("backup", os.path.join(broker.dir, queue))[1]
    broker.start()
    transient = "--properties", '{"delivery_mode": 1}'
    rig.run("protect", "^protected$")
    assert "transient" not in backup_after_publish("persistent") + backup_after_publish("protected", *transient)
    contains(backup_after_publish("plain", *transient), "transient messages", "'plain'")


def test_a_drain_that_a_restart_has_ended_is_a_failure(rig: Rig, broker: Broker) -> None:
    broker.start()
    rig.connect("/")
    with Terminal(rig, "--yes", "drain", "--timeout", "1h") as command:
        restart_under(command, broker)
        contains(command.finish(REFUSED), "accepts clients again")


def test_the_wait_for_a_redrive_goes_on_after_a_restart(rig: Rig, broker: Broker) -> None:
    broker.start()
    for queue in "a", "b":
        rig.api("PUT", "queues/%2F/" + queue, {"durable": True})
    channel = rig.connect("/").channel()
    channel.tx_select()
    for _ in range(1000):
        channel.basic_publish("", "a", b"m", pika.BasicProperties(delivery_mode=2))
    channel.tx_commit()
    with Terminal(rig, "--yes", "redrive", "a", "--target", "b", "--rate", "1", "--wait") as command:
        restart_under(command, broker)
        rig.run("cancel_redrive", "1")
        contains(command.finish(REFUSED), "the redrive was cancelled")


def test_messages_that_are_left_out_are_a_failure(rig: Rig, broker: Broker) -> None:
    broker.start()
    rig.run("declare_queue", "log", "--type", "stream")
    rig.run("publish", "log", "m")
    contains(rig.run("replay", "log", "--target-exchange", "amq.topic", "--wait", status=REFUSED)[1],
             "1 message did not arrive")
    rig.api("PUT", "queues/%2F/q", {"arguments": {"x-delayed-retry-min": 1, "x-dead-letter-exchange": "amq.topic"}})
    rig.api("POST", "queues/%2F/q/delayed", {"messages": [{"payload": "m", "delay_ms": 3600000}]})
    rig.run("delayed_dead_letter", "q", "--all", status=REFUSED)
