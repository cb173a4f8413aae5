"""Tests that a job is done or can be found, whatever a user asks to remove (retry-spec 50).

Run it with `tools/test conformance/jobs/discarded_jobs.py`.
"""
import os
import shlex
import time

import pytest
from ctl_rig import REFUSED, Rig
from harness import Http, until
from harness.client import Client, connect, receive
from harness.trash import await_redrives, await_trash, drop, figures, stored
from harness.wire import short

pytestmark = pytest.mark.core

RETRIES = {"x-delayed-retry-min": 3_600_000}
JOBS: dict[str, object] = {**RETRIES, "x-job-due-by": "header:eta"}
STATES = ("ready", "waiting", "planned")
MIB = 1 << 20


def tomorrow():
    return {"eta": int(time.time() + 86_400) * 1000}


def send(broker, queue, numbers, headers=None, size=0, persistent=True):
    wire = connect(broker)
    wire.call(1, 90, 10, b"", (90, 11))
    for number in numbers:
        wire.publish(1, "", queue, (b"%d" % number).ljust(size), headers, persistent)
    wire.call(1, 90, 20, b"", (90, 21))
    wire.close()


def fill(broker, queue="q", arguments=JOBS):
    """Job 0 waits for a retry, 1 is planned, and 2 and 3 are ready."""
    drop(broker, queue, [0], arguments=arguments)
    send(broker, queue, [1], tomorrow())
    send(broker, queue, [2, 3], {"own": "header"})


def alarms(http):
    return [(item["kind"], item["queue"]) for item in http.api("attention")["items"]
            if item["kind"] in ("dropped", "lost")]


def undo_in(errors):
    return shlex.split(errors.split("tarrymqctl ")[-1])


def policy(broker, definition, pattern=".*"):
    broker.api("policies/%2F/tidy", {"pattern": pattern, "definition": definition}, "PUT")


@pytest.mark.parametrize("arguments, flags, left", [
    (RETRIES, [], [1, 2]), ({"x-job-id-by": "message-id"}, [], [1, 2]), ({}, [], []),
    (RETRIES, ["--store-every-job=false"], [])])
def test_a_queue_for_jobs_stores_every_message(broker, arguments, flags, left):
    broker.flags = ["--large-message-bytes=1000", *flags]
    connect(broker.start()).declare(1, "q", arguments)
    send(broker, "q", [1], persistent=False)
    send(broker, "q", [2], size=5000, persistent=False)
    broker.kill()
    assert stored(broker.start(), "q", "ready") == left
    assert not any("delivery_mode" in one["properties"] for one in broker.api("messages?state=ready")["items"])


@pytest.mark.parametrize("arguments, reason", [
    ({"x-message-ttl": 1}, "expired"), ({"x-max-length": 0}, "maxlen"), ({}, "rejected")])
def test_what_a_user_asked_for_is_kept_and_wakes_nobody(broker, arguments, reason):
    client = Client(broker.start().amqp)
    client.declare(1, "q", {**RETRIES, **arguments})
    send(broker, "q", [7])
    if reason == "rejected":
        client.nack(1, client.get("q", no_ack=False).tag, requeue=False)
    until(lambda: figures(broker, "q")["discarded_messages"] == 1, "it is not in the trash")
    broker.stop()
    items = broker.start().api("messages?state=dropped")["items"]
    assert [(one["state"], one["reason"], one["payload"]) for one in items] == [("discarded", reason, "7")]
    assert alarms(broker) == [] and figures(broker, "q")["trash_messages"] == broker.api("failures")["dropped"] == 0
    assert "--state discarded" in Rig(broker).run("retry_messages", "--state", "dropped", status=REFUSED)[1]
    assert "--state discarded" in Rig(broker).run("retry_messages", "--state", "dropped_only")[1]
    assert broker.api("messages/%2F/drop", {"filter": {"state": "discarded"}})["affected"] == 1
    assert stored(broker, "q", "any") == []


def test_a_purge_is_undone_by_the_command_that_the_tool_and_the_timeline_show(broker):
    connect(broker.start()).declare(1, "q", JOBS)
    send(broker, "q", [9])
    Rig(broker).run("purge_queue", "q")
    assert stored(broker, "q", "discarded") == [9]
    fill(broker)
    out, errors = Rig(broker).run("purge_queue", "q")
    assert out == "purged 4 messages from queue 'q'\n" and "the trash keeps 4 messages;" in errors
    assert " ".join(undo_in(errors)) + "\n" in Rig(broker).run("timeline")[0]
    assert alarms(broker) == [] and figures(broker, "q")["messages_delayed"] == 0
    send(broker, "q", [10])
    Rig(broker).run("purge_queue", "q")
    broker.kill()
    Rig(broker.start()).run(*undo_in(errors))
    assert [stored(broker, "q", state) for state in (*STATES, "discarded")] == [[2, 3], [0], [1], [9, 10]]
    wire = connect(broker)
    wire.consume(1, "q")
    assert [one.headers for one in receive(wire, 2)] == [{"own": "header"}] * 2


def test_a_deletion_is_undone_with_the_arguments_overrides_and_bindings(broker):
    client = Client(broker.start().amqp)
    client.declare(1, "q", RETRIES)
    client.bind("q", "amq.topic", "orders.#")
    broker.api("queues/%2F/q/flow", {"job_due_by": "header:eta"}, "PUT")
    fill(broker, arguments=RETRIES)
    assert client.get("q", no_ack=False).body == b"2"
    errors = Rig(broker).run("delete_queue", "q")[1]
    broker.kill()
    assert broker.start().api("queues") == [] and stored(broker, "q", "discarded") == [0, 1, 2, 3]
    Rig(broker).run(*undo_in(errors))
    assert [stored(broker, "q", state) for state in STATES] == [[2, 3], [0], [1]]
    assert figures(broker, "q")["arguments"] == RETRIES
    assert [one["routing_key"] for one in broker.api("queues/%2F/q/bindings")] == ["q", "orders.#"]


@pytest.mark.parametrize("restarts", [False, True])
def test_an_undo_leaves_the_jobs_that_the_new_queue_has_replaced_or_cancelled(broker, restarts):
    def restart():
        if restarts:
            broker.kill()
            broker.start()
    ids = {"x-job-id-by": "header:id"}
    connect(broker.start()).declare(1, "q", ids)
    for number in range(3):
        send(broker, "q", [number], {"id": f"job{number}"})
    errors = Rig(broker).run("delete_queue", "q")[1]
    restart()
    client = Client(broker.amqp)
    client.declare(1, "q", ids)
    client.confirm(1)
    client.publish(1, "amq.retry", "q", b"", {"x-retry-cancel": "job1"}, flush=True)
    client.sync()
    send(broker, "q", [10], {"id": "job0"})
    restart()
    assert "This leaves 2 messages" in Rig(broker).run(*undo_in(errors), status=REFUSED)[1]
    assert (stored(broker, "q", "ready"), stored(broker, "q", "discarded")) == ([2, 10], [0, 1])


def test_a_queue_that_a_client_has_declared_again_gets_its_bindings_and_runs_nothing_early(broker):
    fill(broker.start())
    Client(broker.amqp).bind("q", "amq.topic", "orders.#")
    undo = undo_in(Rig(broker).run("delete_queue", "q")[1])
    connect(broker).declare(1, "q", RETRIES)
    assert "no longer has due times" in Rig(broker).run(*undo, status=REFUSED)[1]
    Rig(broker).run("flow_set", "q", "--job-due-by", "header:eta")
    Rig(broker).run(*undo)
    assert [stored(broker, "q", state) for state in STATES] == [[2, 3], [0], [1]]
    assert [one["routing_key"] for one in broker.api("queues/%2F/q/bindings")] == ["q", "orders.#"]


def test_a_new_queue_takes_over_the_trash_and_another_can_get_its_messages(broker):
    fill(broker.start())
    wire = connect(broker)
    wire.call(1, 50, 40, b"\0\0" + short("q") + b"\0", (50, 41))
    wire.declare(1, "other")
    Rig(broker).run("redrive", "q", "--state", "discarded", "--target", "other", "--limit", "1", "--wait")
    wire.declare(1, "q", JOBS)
    until(lambda: figures(broker, "q")["discarded_messages"] == 3, "the new queue does not show the trash")
    assert stored(broker, "other", "ready") == [0] and wire.depth(1, "q") == 0


def test_an_undo_needs_the_rights_to_read_and_to_declare(broker):
    fill(broker.start())
    broker.api("queues/%2F/q", method="DELETE")
    broker.api("users/u", {"password": "p", "tags": "management"}, "PUT")
    user, undo = Http(broker.http, "u:p"), {"filter": {"queue": "q", "state": "discarded"}}
    broker.api("permissions/%2F/u", {"configure": ".*", "write": ".*", "read": "^other$"}, "PUT")
    assert user.api("messages?state=discarded")["items"] == []
    assert user.request("POST", "/api/messages/%2F/retry", undo).status == 403
    assert user.request("POST", "/api/queues/%2F/q/redrive", {"target": "other", **undo}).status in (401, 403)
    broker.api("permissions/%2F/u", {"configure": "", "write": "", "read": ".*"}, "PUT")
    answer = user.api("messages/%2F/retry", undo)
    assert (answer["affected"], answer["failed"]) == (0, 4) and "configure" in answer["problems"][0]


def test_a_purge_of_the_companion_or_of_a_group_is_kept_too(broker):
    fill(broker.start(), arguments={**JOBS, "x-group-by": "header:own"})
    assert broker.api("queues/%2F/amq.retry-q/contents?count=true", method="DELETE")["kept"] == 2
    broker.api("queues/%2F/q/group/contents?key=header", method="DELETE")
    assert stored(broker, "q", "discarded") == [0, 1, 2, 3]


def test_a_policy_that_removes_planned_jobs_or_retries_needs_attention(broker):
    fill(broker.start())
    policy(broker, {"expires": 1})
    until(lambda: len(stored(broker, "q")) == 4, "the jobs are not in the trash")
    broker.api("policies/%2F/tidy", method="DELETE")
    assert alarms(broker) == [("dropped", "q")] and stored(broker, "q", "discarded") == [2, 3]
    remedy = next(item["text"] for item in broker.api("attention")["items"] if item["kind"] == "dropped")
    Rig(broker).run(*undo_in(remedy))
    assert stored(broker, "q", "waiting") + stored(broker, "q", "planned") == [0, 1] and alarms(broker) == []


def test_the_messages_of_a_deleted_exchange_keep_their_time(broker):
    client, holding = Client(broker.start().amqp), "amq.delayed-later"
    client.exchange("later", "x-delayed-message", {"x-delayed-type": "fanout"}, flags=2)
    client.publish(1, "later", "", b"1", {"x-delay": 3_600_000}, persistent=False, flush=True)
    until(lambda: figures(broker, holding)["messages"] == 1, "it does not wait")
    broker.api("exchanges/%2F/later", method="DELETE")
    assert broker.api("queues") == []
    undo = undo_in(broker.api("audit?kind=exchange")["items"][0]["new"]["undo"])
    assert "declare and bind it again" in Rig(broker).run(*undo, status=REFUSED)[1]
    client.exchange("later", "x-delayed-message", {"x-delayed-type": "fanout"}, flags=2)
    Rig(broker).run(*undo)
    waiting = until(lambda: broker.api(f"queues/%2F/{holding}/delayed")["items"], "it does not wait again")
    assert 3_000_000 < waiting[0]["due_at"] - time.time() * 1000 <= 3_600_100


def test_a_purge_says_how_many_fit_and_keeps_the_waiting_and_the_newest(broker):
    broker.flags = [f"--trash-max-bytes={MIB}"]
    fill(broker.start())
    send(broker, "q", range(4, 3000), size=1000)
    answer = broker.api("queues/%2F/q/contents?count=true", method="DELETE")
    assert answer["message_count"] == 3000 and 600 < answer["kept"] < 1000
    assert stored(broker, "q", "discarded") == [0, 1, *range(3002 - answer["kept"], 3000)]
    assert alarms(broker) == [("lost", "q")]


@pytest.mark.parametrize("flags", [[], ["--large-message-bytes=1000"]], ids=["in a segment", "in a file"])
def test_a_message_that_is_too_large_for_the_trash_costs_no_others(broker, flags):
    broker.flags = [f"--trash-max-bytes={MIB}", *flags]
    fill(broker.start())
    send(broker, "q", [4], size=2 * MIB)
    assert broker.api("queues/%2F/q/contents?count=true", method="DELETE")["kept"] == 4
    send(broker, "q", [5], size=2 * MIB)
    assert "the trash keeps none" in Rig(broker).run("purge_queue", "q")[1]
    assert stored(broker, "q", "discarded") == [0, 1, 2, 3]


def test_discarded_messages_are_the_first_to_leave_a_full_trash(broker):
    broker.flags = [f"--trash-max-bytes={MIB}"]
    drop(broker.start(), "failed", range(400), 1000)
    drop(broker, "q", range(2000), 1000, RETRIES, requeue=False)
    drop(broker, "failed", range(400, 600), 1000)
    await_trash(broker, "failed", 600)
    until(lambda: figures(broker, "q")["trash_bytes"] + figures(broker, "failed")["trash_bytes"] <= MIB,
          "the trash is too large")
    assert stored(broker, "q", "discarded")[-1] == 1999
    assert [(item["kind"], item["queue"], item["level"]) for item in broker.api("attention")["items"]
            if item["kind"] in ("dropped", "lost")] == [("dropped", "failed", "action"), ("lost", "q", "notice")]


@pytest.mark.parametrize("way", ["purge_queue", "delete_queue", "vhost", "setting"])
def test_messages_can_be_erased_at_once(broker, way):
    broker.flags = ["--trash-keeps-discarded=false"] * (way == "setting")
    fill(broker.start())
    if way == "delete_queue":
        Rig(broker).run("purge_queue", "amq.retry-q")
    erase = ["--erase"] * way.endswith("_queue")
    errors = Rig(broker).run(way if erase else "delete_queue", "q", *erase)[1]
    assert ("to undo this" in errors) == (way == "vhost")
    if way == "vhost":
        broker.api("vhosts/%2F", method="DELETE")
    assert broker.api("messages?state=any")["items"] == []
    if way != "purge_queue":
        until(lambda: not os.listdir(os.path.join(broker.data, "queues")), "files are left")


def test_a_dead_letter_queue_keeps_what_is_purged_and_never_expires_by_a_policy(broker):
    broker.start().api("retry-rules/%2F/shop", {"pattern": "^shop", "dead_letter_queue": "failed"}, "PUT")
    drop(broker, "shop", range(3))
    until(lambda: figures(broker, "failed")["messages"] == 3, "the letters did not arrive")
    connect(broker).declare(1, "failed-control")
    policy(broker, {"expires": 1}, "^failed")
    until(lambda: len(broker.api("queues")) == 2, "the policy has no effect")
    Rig(broker).run(*undo_in(Rig(broker).run("purge_queue", "failed")[1]))
    assert broker.api("messages/%2F/retry", {"filter": {"state": "dead"}})["affected"] == 3
    await_redrives(broker)
    assert stored(broker, "shop", "ready") == [0, 1, 2]
