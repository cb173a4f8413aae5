"""Checks that the API uses the time of day after a clock step, and that a suspend does not stop delays and TTLs.

    tools/test tests/crash/time_of_day.py [-k NAME]
"""
import datetime
import signal
import time
from typing import Any, Callable

import pytest

from clock_steps import DAY_S, FakeClock
from harness import Broker, cases, check, until
from harness.client import connect, receive
from harness.shims import preload
from harness.wire import Wire

pytestmark = pytest.mark.faults

DELAY_MS = 3_000_000  # less than the simulated suspend
TO_DEAD: dict[str, Any] = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
QUEUE = "queues/%2F/late"


def delay_one(broker: Broker, wire: Wire, queue: str, delay_ms: int) -> None:
    wire.declare(1, queue, {"x-delayed-retry-min": delay_ms, **TO_DEAD})
    wire.publish(1, "", queue, queue.encode())
    wire.consume(1, queue, tag=queue)
    wire.nack(1, receive(wire, 1)[0].tag)
    until(lambda: broker.api("queues/%2F/" + queue)["messages_delayed"] == 1, "the message is not delayed")


def instants(broker: Broker, step_s: int, restart: bool) -> None:
    clock = FakeClock(broker.dir)
    broker.environment = clock.environment()
    began = time.time()
    delay_one(broker, connect(broker.start()), "late", DELAY_MS)
    clock.set(step_s)
    if restart:
        broker.stop()
        broker.start()

    def during_test(name: str, ms: float) -> None:
        seconds = ms / 1000 - step_s
        check(began - 1 <= seconds <= time.time() + 1, f"{name} is off by {seconds - began:.0f} s")

    page = broker.api(QUEUE + "/delayed")
    item = page["items"][0]
    due = item["due_at"]
    during_test("due_at", due - DELAY_MS)
    during_test("rejected_at", item["rejected_at"])
    check(page["histogram"][0]["from"] <= due < page["histogram"][0]["to"], "the histogram does not cover due_at")
    check(broker.api(f"{QUEUE}/delayed/{item['id']}")["due_at"] == due, "due_at differs between two requests")
    idle = until(
        lambda: broker.api("queues/%2F?page=1&name=^late&use_regex=true")["items"][0].get("idle_since"),
        "the queue is never idle",
    )
    during_test("idle_since", datetime.datetime.fromisoformat(idle).timestamp() * 1000)
    for answer in page, broker.api(QUEUE), broker.api("queues/%2F/amq.retry-late"):
        for field in "next_due_at", "last_due_at":
            during_test(field, answer[field] - DELAY_MS)
    for limit, count in (0, 0), (due, 0), (due + 1, 1), (2**63 - 1, 1):
        found = broker.api(f"{QUEUE}/delayed?due_before={limit}")["filtered_count"]
        check(found == count, f"due_before={limit} finds {found} messages that are due at {due}")
    wire = connect(broker)
    wire.declare(1, "dead")
    wire.consume(1, "dead")
    around = {"due_after": due - 1, "due_before": due + 1}
    for condition, count in ({"due_before": due}, 0), ({"due_after": due}, 0), (around, 1):
        answer = broker.api(QUEUE + "/delayed/dead-letter", {"filter": condition})
        check(answer["affected"] == count, f"{condition} gives {answer}")
    during_test("the time in x-death", receive(wire, 1)[0].headers["x-death"][0]["time"] * 1000)


def timed_pause(broker: Broker) -> None:
    clock = FakeClock(broker.dir)
    broker.environment = clock.environment()
    broker.start().api(QUEUE, {"durable": True}, "PUT")
    broker.api(QUEUE + "/pause", {"duration": DELAY_MS}, "PUT")
    end_ms = broker.api(QUEUE + "/flow")["pause"]["until"]
    clock.set(DAY_S)
    broker.stop()
    pause = broker.start().api(QUEUE + "/flow")["pause"]
    check(pause and abs(pause["until"] - end_ms - DAY_S * 1000) < 60_000, f"the pause is {pause}")
    broker.api(QUEUE + "/pause", {"duration": 1}, "PUT")
    until(lambda: not broker.api(QUEUE + "/flow")["paused"], "a pause that began after the step does not end")


def suspend(broker: Broker) -> None:
    broker.environment = preload(broker, "crash/suspend_shim.c")
    wire = connect(broker.start())
    wire.declare(1, "dead")
    wire.consume(1, "dead")
    wire.declare(1, "ttl", {"x-message-ttl": DELAY_MS, **TO_DEAD})
    wire.publish(1, "", "ttl", b"ttl")
    delay_one(broker, wire, "late", DELAY_MS)
    delay_one(broker, wire, "later", 3 * DELAY_MS)
    due = broker.api("queues/%2F/later")["next_due_at"]
    broker.signal(signal.SIGUSR1)
    bodies = sorted(delivery.body for delivery in receive(wire, 2))
    check(bodies == [b"late", b"ttl"], f"{bodies} were delivered")
    check(broker.api("queues/%2F/later")["next_due_at"] == due, "the suspend moved a due time")


CASES: dict[str, Callable[[Broker], None]] = {
    "instants after a step forward": lambda broker: instants(broker, DAY_S, False),
    "instants after a step back and a restart": lambda broker: instants(broker, -DAY_S, True),
    "a step does not end a timed pause": timed_pause,
    "delays and TTLs run during a suspend": suspend,
}


@cases(CASES)
def test(case, broker):
    case(broker)
