"""Tests where duplicates go (job-spec 13), and queues with x-message-deduplication (job-spec 1).

Run it with `tools/test conformance/jobs/duplicates.py`.
"""
import struct

import pytest
from ctl_rig import REFUSED, Rig
from harness import until
from harness.client import Client
from harness.shims import faulty_disk, set_fault
from harness.trash import await_redrives, drop, figures, stored
from harness.wire import Confirm

pytestmark = pytest.mark.details

KEY = "x-deduplication-header"
PLUGIN = {"x-message-deduplication": True}
FIRST = {"x-job-id-by": "header:" + KEY, "x-job-keep": "first"}
MIB = 1 << 20


def publisher(broker, arguments, durable=True):
    client = Client(broker.amqp)
    client.declare(1, "q", arguments, durable=durable)
    client.confirm(1)
    return client


def publish(client, number, key="k", size=0, exchange="", **headers):
    """Returns whether the message was confirmed."""
    client.publish(1, exchange, "q", (b"%d" % number).ljust(size), {KEY: key, **headers}, flush=True)
    return client.next(Confirm).ok


def levels(broker):
    return {(item["kind"], item["queue"], item["level"]) for item in broker.api("attention")["items"]}


@pytest.mark.parametrize("arguments", [FIRST, PLUGIN, {**PLUGIN, "x-cache-size": 10}], ids=["id", "key", "cache"])
@pytest.mark.parametrize("size", [0, 5000], ids=["in a segment", "in a file"])
def test_a_confirmed_duplicate_survives_a_kill_and_runs_only_by_name(broker, arguments, size):
    broker.flags = ["--large-message-bytes=1000"]
    client = publisher(broker.start(), arguments)
    assert publish(client, 1)
    worker = Client(broker.amqp)
    job = worker.get("q", no_ack=False)
    assert publish(client, 2, size=size, attempt=2) and publish(client, 3)
    worker.ack(1, job.tag)
    worker.sync()
    broker.kill()
    Client(broker.start().amqp).get("q")   # The kill may have undone the acknowledgement.
    items = sorted(broker.api("messages?state=discarded")["items"], key=lambda one: one["payload"])
    assert [(one["reason"], one["payload"].strip()) for one in items] == [("duplicate", "2"), ("duplicate", "3")]
    assert not [one for one in levels(broker) if one[0] in ("dropped", "lost", "losing")]
    out, _ = Rig(broker).run("retry_messages", "--state", "discarded", "--wait", status=REFUSED)
    assert "the reason duplicate" in out
    other = {"target": "elsewhere", "filter": {"state": "discarded"}, "dry_run": True}
    Client(broker.amqp).declare(1, "elsewhere")
    assert broker.api("queues/%2F/q/redrive", other)["matched"] == 0
    Rig(broker).run("retry_messages", items[0]["id"], "--wait")
    again = Client(broker.amqp).get("q")
    assert (again.body, again.headers) == (b"2".ljust(size), {KEY: "k", "attempt": 2})
    Rig(broker).run("retry_messages", "--state", "discarded", "--reason", "duplicate", "--wait")
    assert stored(broker, "q", "any") == stored(broker, "q", "ready") == [3]


def test_a_delayed_duplicate_is_kept_and_an_erase_takes_it(broker):
    client = publisher(broker.start(), FIRST)
    client.exchange("later", "x-delayed-message", {"x-delayed-type": "fanout"}, flags=2)
    client.bind("q", "later")
    assert publish(client, 1) and publish(client, 2, exchange="later", **{"x-delay": 1})
    until(lambda: stored(broker, "q", "discarded") == [2], "the duplicate is not in the trash")
    assert broker.api("messages/%2F/drop", {"filter": {"state": "discarded"}})["affected"] == 1
    await_redrives(broker)
    assert stored(broker, "q", "any") == [1]


def test_a_duplicate_that_the_disk_does_not_take_is_refused(broker):
    broker.environment.update(faulty_disk(broker, "0"))
    client = publisher(broker.start(), FIRST)
    assert publish(client, 1)
    set_fault(broker, "E")
    Client(broker.amqp).publish(1, "", "q", b"0", flush=True)
    broker.logged("refuse new messages")
    answer = broker.request("POST", "/api/exchanges/%2F/amq.default/publish", {
        "routing_key": "q", "payload": "2", "payload_encoding": "string", "properties": {"headers": {KEY: "k"}}})
    assert answer.status >= 400 and figures(broker, "q")["retry_stats"]["duplicates_dropped"] == 0
    set_fault(broker, "0")


def test_a_flood_of_duplicates_pushes_out_only_duplicates_and_wakes_nobody(broker):
    broker.flags = [f"--trash-max-bytes={MIB}"]
    drop(broker.start(), "failed", range(100), 1000)
    client = publisher(broker, FIRST)
    for number in range(200):
        assert publish(client, number, number, 1000)
    broker.api("queues/%2F/q/contents", method="DELETE")
    for number in range(1000, 1200):
        assert publish(client, number, size=10_000)
    until(lambda: figures(broker, "q")["trash_bytes"] + figures(broker, "failed")["trash_bytes"] <= MIB,
          "the trash is too large")
    kept = stored(broker, "q", "discarded")
    assert kept[:200] == list(range(200)) and kept[-1] == 1199 and len(kept) < 300
    assert stored(broker, "failed") == list(range(100))
    assert {queue for _, queue, level in levels(broker) if level == "action"} == {"failed"}
    assert ("lost", "q", "notice") in levels(broker)
    for number in range(200, 600):   # The duplicates have taken all the room that was left.
        assert publish(client, number, number, 1000)
    assert broker.api("queues/%2F/q/contents?count=true", method="DELETE")["kept"] == 401
    assert stored(broker, "q", "discarded")[:601] == [*range(600), 1000]


@pytest.mark.parametrize("durable", [True, False])
@pytest.mark.parametrize("end", ["ack", "reject", "get", "purge"])
def test_a_key_ends_with_its_message(broker, durable, end):
    client, worker = publisher(broker.start(), PLUGIN, durable), Client(broker.amqp)
    for number in range(3):
        assert publish(client, number) and publish(client, 9)
        assert stored(broker, "q", "ready") == [number]
        if end == "purge":
            broker.api("queues/%2F/q/contents", method="DELETE")
            continue
        job = worker.get("q", no_ack=end == "get")
        if end != "get":
            assert publish(client, 9)   # A worker has the message, so its key is still taken.
            worker.ack(1, job.tag) if end == "ack" else worker.nack(1, job.tag, requeue=False)
        assert worker.get("q") is None
    assert not figures(broker, "q")["keeps_jobs"]


def test_keys_are_compared_with_their_types_and_outlast_a_restart(broker):
    arguments = {**PLUGIN, KEY: "other"}
    keys = [5, "5", "", "\0i5", True, b"d" + struct.pack(">d", 1.5)]
    for _ in range(2):
        client = publisher(broker.start(), arguments)
        for number, key in enumerate(keys):
            assert publish(client, number, other=key)
        assert stored(broker, "q", "ready") == list(range(len(keys)))
        broker.stop()


@pytest.mark.parametrize("cache", [{"x-cache-size": 128}, {"x-cache-ttl": 3_600_000}])
def test_a_cache_keeps_a_key_beyond_its_message(broker, cache):
    client = publisher(broker.start(), {**PLUGIN, **cache})
    assert publish(client, 1) and client.get("q") and publish(client, 2)
    assert (stored(broker, "q", "ready"), stored(broker, "q", "discarded")) == ([], [2])
