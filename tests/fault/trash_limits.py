"""Tries the trash with little memory, a small disk and a disk that fails (retry-spec 50).

TARRY_TEST_MESSAGES and TARRY_TEST_QUEUES change the sizes.
"""
import pytest
from harness import Http, parameter, until
from harness.client import connect, receive
from harness.shims import faulty_disk, set_fault
from harness.small_machine import MIB, SmallDisk, SmallMachine
from harness.trash import (NO_RETRY, NO_ROUTE, await_redrives, await_trash, bring_back, drop, figures, kept_and_lost,
                           stored)
from harness.wire import short

pytestmark = pytest.mark.faults


def test_a_flood_of_drops_fits_into_128_mib(broker):
    count = parameter("messages", 200_000)
    with SmallMachine(broker, 128):
        wire = connect(broker.start())
        wire.declare(1, "q", NO_ROUTE)
        wire.call(1, 90, 10, b"", (90, 11))
        for number in range(1, count + 1):
            wire.publish(1, "", "q", b"%d" % number)
            if number % 2000 == 0 or number == count:
                wire.call(1, 90, 20, b"", (90, 21))   # Only what is committed has to survive the kill.
        broker.api("policies/%2F/slip", {"pattern": "q", "definition": {"max-length": 0}}, "PUT")
        until(lambda: kept_and_lost(broker, "q")[0] > 0, "nothing is dropped")
        broker.kill()
        await_trash(broker.start(), "q", count)
        assert broker.api("failures")["dropped"] == count
        broker.api("policies/%2F/slip", method="DELETE")
        bring_back(broker, "q")
        assert figures(broker, "q")["messages_ready"] == count


def publish_jobs(broker, queue, count):
    wire = connect(broker)
    wire.declare(1, queue, {"x-delayed-retry-min": 1000})
    wire.call(1, 90, 10, b"", (90, 11))
    for number in range(1, count + 1):
        wire.publish(1, "", queue, b"%d" % number)
        if number % 2000 == 0 or number == count:
            wire.call(1, 90, 20, b"", (90, 21))
    wire.close()


def test_a_large_purge_and_a_large_deletion_are_undone_in_128_mib(broker):
    count = parameter("messages", 200_000)
    with SmallMachine(broker, 128):
        publish_jobs(broker.start(), "q", count)
        patient = Http(broker.http, timeout=600)
        for path in "queues/%2F/q/contents", "queues/%2F/q":
            assert patient.api(path + "?count=true", method="DELETE")["kept"] == count
            broker.kill()
            patient = Http(broker.start().http, timeout=600)
            answer = patient.api("messages/%2F/retry", {"filter": {"state": "discarded"}})
            assert answer["affected"] + answer["started"] == count
            await_redrives(broker)
            assert figures(broker, "q")["messages_ready"] == count


def delete_tiny_queues(broker, numbers, arguments, size=1):
    wire = connect(broker)
    for number in numbers:
        wire.declare(1, f"q{number}", {"x-delayed-retry-min": 1000, **arguments})
        for _ in range(size):
            wire.publish(1, "", f"q{number}", b"%d" % number)
        wire.call(1, 50, 40, b"\0\0" + short(f"q{number}") + b"\0", (50, 41))


def await_discarded(broker, count):
    until(lambda: broker.api("messages?state=discarded&limit=0")["matched"]["discarded"] == count, "there are too many")


def test_the_trashes_of_deleted_queues_are_bounded_in_128_mib(broker):
    """The smallest go first, then the oldest, and temporary queues push out only each other."""
    with SmallMachine(broker, 128):
        publish_jobs(broker.start(), "large", 5000)
        broker.api("queues/%2F/large", method="DELETE")
        connect(broker).declare(1, "q9999", {"x-delayed-retry-min": 1000})   # Its id is low, but its trash is young.
        delete_tiny_queues(broker, [*range(1048), 9999], {})
        await_discarded(broker, 5999)
        broker.logged("at most 1000 deleted queues")
        assert any(item["kind"] == "lost" and item["level"] == "action" for item in broker.api("attention")["items"])
        broker.stop()
        assert (stored(broker.start(), "q49", "discarded"), stored(broker, "q50", "discarded")) == ([], [50])
        delete_tiny_queues(broker, range(2000, 2550), {"x-expires": 3_600_000}, 2)
        await_discarded(broker, 5000 + 499 + 2 * 500)
        assert [len(stored(broker, name, "discarded")) for name in ("q549", "q550", "q9999", "q2049", "large")] == [
            0, 1, 1, 0, 5000]


def test_many_queues_with_a_trash_fit_into_128_mib(broker):
    names = [f"q{number}" for number in range(parameter("queues", 2000))]
    with SmallMachine(broker, 128):
        broker.start().api("definitions", {"queues": [
            {"name": name, "vhost": "/", "durable": True, "arguments": {"x-max-length": 0, **NO_ROUTE}}
            for name in names]})
        wire = connect(broker)
        for name in names:
            wire.publish(1, "", name, b"1", flush=True)
        until(lambda: broker.api("failures")["dropped"] == len(names), "messages are missing")
        broker.stop()
        assert broker.start().api("failures")["dropped"] == len(names)
        patient = Http(broker.http, timeout=600)   # The action takes the queues one by one.
        assert patient.api("messages/%2F/drop", {"filter": {"state": "dropped"}})["affected"] == len(names)


def test_it_takes_its_part_of_the_disk_and_gives_way_before_the_alarm(broker):
    with SmallDisk(broker, 400) as disk:
        if not disk.real:
            broker.flags = [f"--trash-max-bytes={20 * MIB}"]
        drop(broker.start(), "quiet", range(5))
        drop(broker, "busy", range(600), 100_000)
        until(lambda: sum(kept_and_lost(broker, "busy")) == 600, "messages are missing")
        assert 10 * MIB < figures(broker, "busy")["trash_bytes"] <= 20 * MIB
        if disk.real:
            disk.fill(55 * MIB)
            until(lambda: disk.free_bytes() > 65 * MIB and kept_and_lost(broker, "busy")[0] < 50,
                  "the trash does not give way")
        assert stored(broker, "quiet") == list(range(5)) and "disk alarm" not in broker.log()


def test_a_write_error_loses_no_dropped_message(broker):
    broker.environment.update(faulty_disk(broker, "0"))
    wire = connect(broker.start())
    wire.declare(1, "q", NO_RETRY)
    writer = connect(broker)
    writer.call(1, 90, 10, b"", (90, 11))
    for number in range(4):
        writer.publish(1, "", "q", b"%d" % number)
    writer.call(1, 90, 20, b"", (90, 21))
    wire.consume(1, "q")
    deliveries = receive(wire, 4)

    def fail(delivery):   # A rejection would only requeue it once the broker has noticed the fault (retry-spec 28).
        wire.publish(1, "amq.retry", str(delivery.tag), b"", {"x-retry-permanent": True}, flush=True)

    set_fault(broker, "E")
    fail(deliveries[0])
    broker.logged("refuse new messages")
    for delivery in deliveries[1:]:
        fail(delivery)
    broker.logged("are held")
    set_fault(broker, "0")
    await_trash(broker, "q", 4)
    assert stored(broker, "q") == list(range(4))
