"""Tests that the undo of a purge or a deletion brings back what held the jobs up (retry-spec 50).

Run it with `tools/test conformance/jobs/undo_states.py`.
"""
import shlex

import pytest
from ctl_rig import Rig
from harness import until
from harness.client import Client, connect
from harness.trash import stored

pytestmark = pytest.mark.details

GROUPS = {"x-delayed-retry-min": 3_600_000, "x-group-by": "header:tenant"}


def send(broker, numbers, headers):
    wire = connect(broker)
    wire.call(1, 90, 10, b"", (90, 11))
    for number in numbers:
        wire.publish(1, "", "q", b"%d" % number, headers)
    wire.call(1, 90, 20, b"", (90, 21))
    wire.close()


def removed_by(broker, *command):
    """Returns the words of the undo that the command prints."""
    return shlex.split(Rig(broker).run(*command)[1].split("tarrymqctl ")[-1])


def restart(broker):
    broker.kill()
    broker.start()


def test_a_deleted_queue_comes_back_with_its_pause_and_those_of_its_groups(broker):
    connect(broker.start()).declare(1, "q", GROUPS)
    send(broker, [1], {"tenant": "a"})
    send(broker, [2], {"tenant": "b"})
    Rig(broker).run("group_set", "q", "a", "--paused", "--rate", "10/m")
    Rig(broker).run("pause_queue", "q", "--note", "migration", "--for", "6h")
    before = [broker.api("queues/%2F/q/flow")["pause"], broker.api("queues/%2F/q/group?key=a")["exception"]]
    undo = removed_by(broker, "delete_queue", "q")
    restart(broker)
    Rig(broker).run(*undo)
    for _ in range(2):
        pause = broker.api("queues/%2F/q/flow")["pause"]
        assert (pause["note"], pause["since"]) == ("migration", before[0]["since"])
        assert abs(pause["until"] - before[0]["until"]) < 1000
        assert broker.api("queues/%2F/q/group?key=a")["exception"] == before[1]
        assert stored(broker, "q", "ready") == [1, 2] and Client(broker.amqp).get("q") is None
        restart(broker)
    Rig(broker).run("resume_queue", "q")
    client = Client(broker.amqp)
    assert until(lambda: client.get("q"), "the other group gets nothing").body == b"2"
    assert client.get("q") is None


def test_an_undo_leaves_the_settings_of_a_queue_that_was_declared_again(broker):
    connect(broker.start()).declare(1, "q", GROUPS)
    send(broker, [1], {"tenant": "a"})
    for key in "ab":
        Rig(broker).run("group_set", "q", key, "--paused")
    Rig(broker).run("pause_queue", "q", "--note", "old")
    undo = removed_by(broker, "delete_queue", "q")
    connect(broker).declare(1, "q", GROUPS)
    Rig(broker).run("group_set", "q", "a", "--limit", "3")
    Rig(broker).run("pause_queue", "q", "--note", "new")
    Rig(broker).run(*undo)
    assert broker.api("queues/%2F/q/flow")["pause"]["note"] == "new"
    assert [broker.api("queues/%2F/q/group?key=" + key)["exception"]["paused"] for key in "ab"] == [False, True]


def test_a_pause_that_has_run_out_stays_over(broker):
    connect(broker.start()).declare(1, "q", GROUPS)
    send(broker, [1], {"tenant": "a"})
    connect(broker).declare(1, "clock", {})
    for queue in ("q", "clock"):
        Rig(broker).run("pause_queue", queue, "--for", "1s")
    undo = removed_by(broker, "delete_queue", "q")
    until(lambda: not broker.api("queues/%2F/clock/flow")["paused"], "the pause does not end")
    Rig(broker).run(*undo)
    assert broker.api("queues/%2F/q/flow")["pause"] is None and Client(broker.amqp).get("q").body == b"1"
