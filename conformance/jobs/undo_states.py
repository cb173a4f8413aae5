"""Tests that the undo of a purge or a deletion brings back what held the jobs up (retry-spec 50).

Run it with `tools/test conformance/jobs/undo_states.py`.
"""
import json
import shlex
import time

import pytest
from ctl_rig import Rig
from harness import parameter, until
from harness.client import Client, connect
from harness.trash import await_redrives, drop, stored

pytestmark = pytest.mark.details

GROUPS: dict[str, object] = {"x-delayed-retry-min": 3_600_000, "x-group-by": "header:tenant"}
JOBS = {**GROUPS, "x-job-due-by": "header:eta", "x-group-order": "strict"}
MANY = parameter("waiting", 3000)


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


def report(broker, number, headers):
    """Publishes a job in a group of its own, and reports on its delivery."""
    send(broker, [number], {"tenant": f"t{number}"})
    client = Client(broker.amqp)
    delivery = until(lambda: client.get("q", no_ack=False), "the job is not delivered")
    client.send_headers("amq.retry", str(delivery.tag), headers, b"")
    client.sync()
    client.close()


def states(broker, *keys):
    keys = keys or ("state", "due_at", "failed_at", "attempt", "last_error", "attempts", "snoozed", "halted", "cause")
    export = broker.request("GET", "/api/messages?format=jsonl&state=any&queue=q")
    return {int(one["payload"]): {key: one[key] for key in keys} for one in map(json.loads, export.raw.splitlines())}


def assert_same(after, before):
    """An instant is stored in broker time, so each start may show it a little differently."""
    assert after.keys() == before.keys()
    for number, old in before.items():
        times = {key: pytest.approx(old[key], abs=1000) for key in ("due_at", "failed_at") if old.get(key)}
        assert after[number] == {**old, **times}, number


def fill(broker):
    """Job 0 waits after two failures, 1 is snoozed, 2 halted, 3 planned, and 4 planned and then postponed."""
    connect(broker.start()).declare(1, "q", JOBS)
    report(broker, 0, {"x-retry-error": "first", "x-retry-delay": 1})
    client = Client(broker.amqp)
    again = until(lambda: client.get("q", no_ack=False), "the retry does not come")
    client.send_headers("amq.retry", str(again.tag), {"x-retry-error": "second", "x-retry-delay": 6 * 3_600_000}, b"")
    client.sync()
    report(broker, 1, {"x-retry-free": True, "x-retry-delay": 24 * 3_600_000})
    report(broker, 2, {"x-retry-error": "for good", "x-retry-permanent": True})
    for number in (3, 4):
        send(broker, [number], {"tenant": f"t{number}", "eta": int(time.time() + 86_400) * 1000})
    broker.api("messages/%2F/postpone", {"filter": {"queue": "q", "state": "planned", "group": "t4"}, "delay": "3d"})
    before = states(broker)
    assert [(one["state"], one["snoozed"], one["halted"]) for _, one in sorted(before.items())] == [
        ("waiting", False, False), ("waiting", True, False), ("waiting", False, True)] + [("planned", False, False)] * 2
    assert len(before[0]["attempts"]) == 2 and before[4]["due_at"] > before[3]["due_at"] + 3_600_000
    return before


def purge_groups(broker):
    for number in range(5):
        Rig(broker).run("purge_group", "q", f"t{number}")
    return ["retry_messages", "--queue", "q", "--state", "discarded", "--wait"]


@pytest.mark.parametrize("remove", [
    pytest.param(lambda broker: removed_by(broker, "purge_queue", "q"), id="purge"),
    pytest.param(lambda broker: removed_by(broker, "purge_queue", "amq.retry-q"), id="companion"),
    pytest.param(purge_groups, id="groups"),
    pytest.param(lambda broker: removed_by(broker, "delete_queue", "q"), id="deletion")])
def test_each_job_waits_as_it_did(broker, remove):
    before = fill(broker)
    Rig(broker).run(*remove(broker))
    assert_same(states(broker), before)
    undo = remove(broker)
    restart(broker)
    Rig(broker).run(*undo)
    restart(broker)
    assert_same(states(broker), before)
    client = Client(broker.amqp)
    assert client.get("q") is None
    broker.api("messages/%2F/retry", {"filter": {"queue": "q", "group": "t0"}})
    headers = until(lambda: client.get("q"), "the retry does not come").headers
    assert (headers["x-delivery-count"], headers["x-last-error"]) == (2, "second")
    assert not {"x-tarry-record", "x-tarry-removed"} & headers.keys()


def test_a_kill_during_the_way_to_the_trash_loses_no_wait(broker):
    drop(broker.start(), "q", list(range(MANY)), arguments={"x-delayed-retry-min": 3_600_000,
                                                            "x-delayed-retry-jitter": 50})
    before = states(broker, "state", "due_at", "attempt")
    broker.api("queues/%2F/q/contents", method="DELETE")
    restart(broker)
    broker.api("messages/%2F/retry", {"filter": {"queue": "q", "state": "discarded"}})
    await_redrives(broker)
    assert len(before) == MANY
    assert_same(states(broker, "state", "due_at", "attempt"), before)


def test_a_retry_whose_time_has_passed_is_ready_with_its_count(broker):
    connect(broker.start()).declare(1, "q", GROUPS)
    report(broker, 0, {"x-retry-delay": 1})
    until(lambda: stored(broker, "q", "ready") == [0], "the retry does not come")
    Rig(broker).run(*removed_by(broker, "purge_queue", "q"))
    assert Client(broker.amqp).get("q").headers["x-delivery-count"] == 1


@pytest.mark.parametrize("is_purged", [True, False])
def test_a_client_cannot_write_the_state(broker, is_purged):
    connect(broker.start()).declare(1, "q", GROUPS)
    forged = {"kind": 1, "count": 7, "due": int(time.time() + 86_400) * 1000}
    send(broker, [0], {"x-tarry-record": forged, "x-tarry-removed": "purged"})
    if is_purged:
        Rig(broker).run("purge_queue", "q")
    else:
        client = Client(broker.amqp)
        client.nack(1, client.get("q", no_ack=False).tag, requeue=False)
    until(lambda: stored(broker, "q", "discarded") == [0], "it is not in the trash")
    Rig(broker).run("retry_messages", "--queue", "q", "--state", "discarded", "--wait")
    assert not Client(broker.amqp).get("q").headers.get("x-delivery-count")
