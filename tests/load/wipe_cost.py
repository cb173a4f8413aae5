"""Measures how long a wipe takes, and checks that its cost does not follow the backlog (src/storage/WIPE.md).

    tools/test -n 0 -s tests/load/wipe_cost.py

TARRY_TEST_BACKLOG_MIB and TARRY_TEST_QUEUES set the sizes.
"""
import re
from pathlib import Path

import pytest
from harness import parameter
from harness.backlog import commit, send
from harness.client import connect, receive
from harness.wipe import DONE, Mixed, await_wipe, check_gone

pytestmark = pytest.mark.load

MESSAGE_BYTES = 8000


def moved_mib(broker):
    counts = dict(line.split(": ") for line in Path(f"/proc/{broker.pid}/io").read_text().splitlines())
    return (int(counts["rchar"]) + int(counts["wchar"])) / (1 << 20)


def wipe(broker, mixed, what):
    """Returns the MiB that the broker has read and written for it."""
    before = moved_mib(broker)
    mixed.erase(broker)
    await_wipe(broker)
    moved = moved_mib(broker) - before
    print(f"{what}: {re.findall(DONE + r'.*\((.*)\)', broker.log())[-1]}, {moved:.0f} MiB read and written")
    return moved


def test_a_backlog_costs_nothing_until_its_messages_are_settled(broker):
    mib = parameter("backlog_mib", 256)
    count, mixed = (mib << 20) // MESSAGE_BYTES, Mixed(broker.start())
    worker = connect(broker)
    worker.declare(1, "backlog")
    send(broker, "backlog", range(count), size=MESSAGE_BYTES)
    assert wipe(broker, mixed, f"beside a backlog of {mib} MiB") < 64
    check_gone(broker.data, *mixed.secrets)
    worker.consume(1, "backlog")
    for tag in [one.tag for one in receive(worker, count)][::100]:
        worker.ack(1, tag)
    worker.depth(1, "backlog")
    wipe(broker, mixed, "with one in 100 of them settled")
    assert wipe(broker, mixed, "once more") < 16


def test_many_queues_with_a_settled_message(broker):
    count, mixed = parameter("queues", 200), Mixed(broker.start())
    wire, queues = connect(broker), [f"q{number}" for number in range(count)]
    for queue in queues:
        wire.declare(1, queue)
    wire.call(1, 90, 10, b"", (90, 11))
    for queue in queues * 2:
        wire.publish(1, "", queue, b"job")
    commit(wire)
    wire.consume_each(1, queues)
    for tag in {one.consumer: one.tag for one in receive(wire, 2 * count)}.values():
        wire.ack(1, tag)
    commit(wire)
    wipe(broker, mixed, f"{count} queues")
    check_gone(broker.data, *mixed.secrets)
