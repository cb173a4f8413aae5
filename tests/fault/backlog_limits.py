"""Changes the settings of a large backlog in little memory, and of one on a full disk (retry-spec 26 and 50).

TARRY_TEST_MESSAGES changes the size.
"""
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import Broker, parameter, until
from harness.backlog import HOUR_MS, LARGE_BYTES, LARGE_FLAG, check_filled, fill, send, set_ttl
from harness.client import connect
from harness.small_machine import SmallDisk, SmallMachine
from harness.trash import figures

pytestmark = pytest.mark.faults

RULE = {"pattern": "^q$", "min": HOUR_MS}


def test_a_backlog_that_is_larger_than_the_memory_is_stored_and_outlives_a_ttl(broker: Broker) -> None:
    count = parameter("messages", 50_000)
    with SmallMachine(broker, 128):
        connect(broker.start()).declare(1, "q")
        send(broker, "q", range(count), persistent=False, size=3000)
        broker.api("retry-rules/%2F/r", RULE, "PUT")
        set_ttl(broker, 1)
        broker.kill()
        send(broker.start(), "q", range(count // 5))
        until(lambda: figures(broker, "q")["discarded_messages"] == count // 5, "the later messages do not expire")
        assert figures(broker, "q")["messages"] == count


def test_without_room_for_a_body_neither_the_answer_nor_the_queue_claims_that_jobs_are_kept(broker: Broker) -> None:
    broker.flags += ["--disk-free-min-bytes", str(16 << 20), LARGE_FLAG]
    with SmallDisk(broker, 128) as disk, ThreadPoolExecutor() as pool:
        worker = fill(broker.start())
        disk.fill((10 << 20) + LARGE_BYTES // 2)
        first = pool.submit(broker.api, "retry-rules/%2F/r", RULE, "PUT")
        if disk.real:
            broker.logged("keeps jobs only when it has stored its backlog: the disk has no room")
        again = pool.submit(broker.api, "retry-rules/%2F/r", RULE, "PUT")
        assert not figures(broker, "q")["keeps_jobs"] and not first.done() and not again.done()
        disk.make_room()
        again.result()
        assert figures(broker, "q")["keeps_jobs"]
        first.result()
        broker.kill()
        worker.close()
        check_filled(broker.start())
