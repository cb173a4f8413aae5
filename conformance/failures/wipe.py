"""Erases messages, and searches every file of the data directory and of later backups for their bytes.

Run it with `tools/test conformance/failures/wipe.py`.
"""
import os
import subprocess
from pathlib import Path

import pytest
from ctl_rig import Rig, contains
from harness import DUMP, Broker, until
from harness.backlog import commit
from harness.client import Client, connect, receive
from harness.trash import await_redrives, await_trash, stored
from harness.wipe import DONE, RETRIES, Mixed, await_wipe, check_gone, files_with, marker

pytestmark = pytest.mark.details


def put(broker, queue, body, arguments=None, headers=None, durable=True, exchange=""):
    wire = connect(broker)
    wire.declare(1, queue, arguments, durable)
    wire.call(1, 90, 10, b"", (90, 11))
    wire.publish(1, exchange, queue, body.encode(), headers)
    commit(wire)
    wire.close()


def purge(broker, queue):
    broker.api(f"queues/%2F/{queue}/contents?erase=true", method="DELETE")


@pytest.mark.parametrize("count, size, place", [(40, 0, ".jnl"), (60, 9000, ".seg"), (4, 70_000, "bodies/")],
                         ids=["journal", "segment", "body files"])
@pytest.mark.parametrize("end", ["running", "kill", "after a restart"])
def test_erased_messages_leave_their_live_neighbours_and_no_byte(broker, count, size, place, end):
    broker.flags = ["--large-message-bytes=50000"]
    mixed = Mixed(broker.start(), count=count, size=size)
    mixed.fail(broker)
    if end == "after a restart":
        broker.stop()
        broker.start()
    assert any(place in name for name in files_with(broker.data, mixed.secrets[0]))
    assert all(files_with(broker.data, secret) for secret in mixed.secrets)
    mixed.erase(broker)
    if end == "kill":
        broker.kill()
        broker.start()
    await_wipe(broker)
    check_gone(broker.data, *mixed.secrets)
    if end != "running":
        broker.kill()
        assert broker.start().api("overview")["wipe"] == "done"
    mixed.check_rest(broker, have_failed=True)
    assert "damage" not in broker.log()


def test_the_cursor_goes_on_between_wiped_records(broker):
    mixed = Mixed(broker.start(), count=600, size=3000)
    assert Client(broker.amqp).get("mixed").body == mixed.body(0)
    put(broker, "mixed", mixed.body(0).decode(), RETRIES, {"id": "0"})
    mixed.erase(broker)
    await_wipe(broker)
    check_gone(broker.data, *mixed.secrets)
    mixed.check_rest(broker)
    assert broker.log_count(DONE) == 1 and "damage" not in broker.log()


def test_retries_that_a_start_has_only_counted_are_wiped(broker):
    mixed = Mixed(broker.start(), count=2400)
    mixed.fail(broker)
    broker.stop()
    mixed.erase(broker.start())
    await_wipe(broker)
    check_gone(broker.data, *mixed.secrets)
    broker.stop()
    subprocess.run([DUMP, broker.data], check=True, capture_output=True)
    mixed.check_rest(broker.start(), have_failed=True)


@pytest.mark.parametrize("durable", [True, False], ids=["durable queue", "transient queue"])
def test_transient_messages_that_had_to_be_written_are_wiped(broker, durable):
    broker.flags = ["--tail-memory-bytes=4194304"]
    secret, client = marker(), Client(broker.start().amqp)
    client.declare(1, "q", {"x-max-priority": 3}, durable)
    for body in [b"held"] + [secret.encode() * 500] * 1000:
        client.publish(1, "", "q", body, persistent=False, priority=2, flush=True)
    held = client.get("q", no_ack=False)
    until(lambda: client.depth(1, "q") == 1000 and files_with(broker.data, secret), "nothing was written")
    purge(broker, "q")
    await_wipe(broker)
    check_gone(broker.data, secret)
    client.nack(1, held.tag)
    assert until(lambda: client.get("q"), "the held message is lost").body == b"held"


def test_erasing_a_customer_leaves_no_byte(broker):
    mixed = Mixed(broker.start())
    mixed.fail(broker)
    broker.stop()
    Rig(broker.start()).run("erase_messages", "--header", "customer", "--value", mixed.secrets[1])
    await_wipe(broker)
    check_gone(broker.data, *mixed.secrets)
    mixed.check_rest(broker, have_failed=True)


def test_dropping_from_the_trash_wipes_both_copies(broker):
    secret, jobs = marker(), {"x-delayed-retry-min": 1000}
    put(broker.start(), "q", secret, jobs)
    put(broker, "q", "1", jobs)
    client = Client(broker.amqp)
    first, _ = client.get("q", no_ack=False), client.get("q", no_ack=False)
    client.publish(1, "amq.retry", str(first.tag), b"", {"x-retry-permanent": True}, flush=True)
    await_trash(broker, "q", 1)
    Rig(broker).run("drop_messages", "--queue", "q", "--state", "dropped")
    await_wipe(broker)
    check_gone(broker.data, secret)


def test_an_erasure_during_a_disk_alarm_answers_and_is_wiped_later(broker):
    secret = marker()
    put(broker.start(), "q", secret)
    broker.stop()
    broker.flags = [f"--disk-free-min-bytes={1 << 50}"]
    purge(broker.start(), "q")
    broker.stop()
    broker.flags = []
    await_wipe(broker.start())
    check_gone(broker.data, secret)


def test_the_earlier_copies_of_a_message_go_too(broker):
    """It is delayed, dead-lettered, redriven and purged to the trash, and a live message keeps each segment."""
    secret, client = marker(), Client(broker.start().amqp)
    dead_letters = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    client.exchange("later", "x-delayed-message", {"x-delayed-type": "direct"}, flags=2)
    for queue, arguments in ("work", dead_letters), ("dead", None), ("again", {"x-delayed-retry-min": 1000}):
        put(broker, queue, "0", arguments)
        assert client.get(queue, no_ack=False)
    client.bind("work", "later", "work")
    put(broker, "work", "0", dead_letters, {"x-delay": 3_600_000}, exchange="later")
    put(broker, "work", secret, dead_letters, {"x-delay": 1}, exchange="later")
    client.nack(1, until(lambda: client.get("work", no_ack=False), "it is not released").tag, requeue=False)
    until(lambda: client.depth(1, "dead") == 1, "it is no dead letter")
    broker.api("queues/%2F/dead/redrive", {"target": "again"})
    await_redrives(broker)
    broker.api("queues/%2F/again/contents", method="DELETE")
    until(lambda: broker.api("messages?state=discarded")["items"], "it is not in the trash")
    broker.api("queues/%2F/again?erase=true", method="DELETE")
    await_wipe(broker)
    check_gone(broker.data, secret)
    broker.kill()
    assert stored(broker.start(), "work", "ready") == stored(broker, "dead", "ready") == [0]


def test_reused_files_keep_nothing(broker):
    """A segment of the largest size goes to the pool, from which another queue takes its file."""
    secret, wire = marker(), connect(broker.start())
    wire.call(1, 90, 10, b"", (90, 11))
    for queue in "old", "new":
        wire.declare(1, queue)

    def fill(queue, text, count):
        for _ in range(count):
            wire.publish(1, "", queue, text.encode() * (100_000 // len(text)))
            commit(wire)

    fill("new", "kept", 60)
    fill("old", secret, 420)
    broker.api("queues/%2F/old/contents", method="DELETE")
    until(lambda: list(Path(broker.data).glob("spare/*")), "no file is kept for reuse")
    fill("new", "kept", 180)
    assert files_with(broker.data, secret)
    purge(broker, "old")
    await_wipe(broker)
    check_gone(broker.data, secret)
    broker.kill()
    assert Client(broker.start().amqp).depth(1, "new") == 240 and "damage" not in broker.log()


def test_deleting_a_vhost_wipes_its_messages_and_definitions(broker):
    """The queues are declared over AMQP, because the audit record keeps the arguments of an HTTP request."""
    body, argument = marker(), marker()

    def declare(queue):
        Client(broker.amqp, vhost="tenant").declare(1, queue, {"x-note": argument})

    broker.start().api("vhosts/tenant", {}, "PUT")
    broker.api("permissions/tenant/guest", {"configure": ".*", "write": ".*", "read": ".*"}, "PUT")
    declare("q")
    broker.api("exchanges/tenant/amq.default/publish", {
        "routing_key": "q", "payload": body, "payload_encoding": "string", "properties": {"delivery_mode": 2}})
    broker.stop()
    assert files_with(broker.data, body) and any(name.endswith(".sst") for name in files_with(broker.data, argument))
    broker.start()
    declare("other")
    assert any(name.endswith(".log") for name in files_with(broker.data, argument))
    broker.api("vhosts/tenant", method="DELETE")
    await_wipe(broker)
    check_gone(broker.data, body, argument)


def test_a_backup_has_nothing_that_was_erased_before(broker, tmp_path):
    """The second erasure comes during the pause after the first, which the backup ends."""
    for name in "first", "second":
        mixed = Mixed(broker if broker.running() else broker.start(), name, size=2000)
        mixed.fail(broker)
        mixed.erase(broker)
        Rig(broker).run("backup", str(tmp_path / name))
        check_gone(tmp_path / name, *mixed.secrets)
    copy = Broker(tmp_path)
    os.rename(tmp_path / "second", copy.data)
    with copy:
        mixed.check_rest(copy, have_failed=True)


def test_a_message_that_a_worker_holds_is_wiped_when_it_is_settled(broker):
    mixed, worker = Mixed(broker.start(), count=2), connect(broker)
    worker.consume(1, "mixed")
    held = receive(worker, 2)[1]
    mixed.erase(broker)
    contains(await_wipe(broker, "waiting"), "mixed", "consumer")
    contains(Rig(broker).run("status")[0], "waiting: ")
    contains(Rig(broker).run("backup", broker.dir + "/copy")[1], "may have bytes of erased messages", "mixed")
    worker.ack(1, held.tag)
    await_wipe(broker)
    check_gone(broker.data, *mixed.secrets)


def test_a_window_keeps_its_ids_and_the_wipe_says_so(broker):
    secret, window = marker(), {"x-job-id-by": "header:id", "x-job-keep": "first"}
    Client(broker.start().amqp).declare(1, "q", window)
    Rig(broker).run("flow_set", "q", "--job-window", "1h")
    put(broker, "q", secret, window, {"id": "a"})
    purge(broker, "q")
    contains(await_wipe(broker, "waiting"), "'q'", "job_window")
    broker.kill()
    contains(await_wipe(broker.start(), "waiting"), "job_window")
    put(broker, "q", "1", window, {"id": "a"})
    assert stored(broker, "q", "ready") == []
    Rig(broker).run("flow_set", "q", "--job-window", "1ms")
    await_wipe(broker)
    check_gone(broker.data, secret)


def test_a_loop_of_erasures_shares_its_wipes_and_the_log_names_what_stays(broker):
    Path(broker.start().data, "originals").mkdir()
    Path(broker.data, "originals", "copy").touch()
    secrets = [marker() for _ in range(30)]
    for secret in secrets:
        put(broker, "q", secret)
        purge(broker, "q")
    await_wipe(broker)
    check_gone(broker.data, *secrets)
    assert broker.log_count(DONE) < 10
    broker.logged("the wipe leaves out .*/originals")
