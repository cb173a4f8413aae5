"""Gives a queue a backlog of transient messages in every state, and checks it later (retry-spec 26 and 50)."""
from typing import Any

from .checks import check, until
from .client import connect, receive
from .trash import figures
from .wire import Wire

LARGE_BYTES = 5 << 20
LARGE_FLAG = f"--large-message-bytes={1 << 20}"   # It gives such a body a file of its own.
SIZES = [10, LARGE_BYTES, 10, 10, LARGE_BYTES, 10]
HOUR_MS = 3_600_000


def commit(wire: Wire) -> None:
    wire.call(1, 90, 20, b"", (90, 21))


def send(broker: Any, queue: str, numbers: range, persistent: bool = True, size: int = 0) -> None:
    wire = connect(broker)
    wire.call(1, 90, 10, b"", (90, 11))
    for number in numbers:
        wire.publish(1, "", queue, (b"%d" % number).ljust(size), persistent=persistent)
        if number % 2000 == 0:
            commit(wire)
    commit(wire)
    wire.close()


def fill(broker: Any, queue: str = "q") -> Wire:
    """Job 0 is done, the returned worker holds job 1, and the others are ready. None has a delivery mode."""
    worker = connect(broker)
    worker.declare(1, queue)
    for number, size in enumerate(SIZES):
        send(broker, queue, range(number, number + 1), persistent=False, size=size)
    worker.qos(1, 1)
    worker.consume(1, queue)
    worker.ack(1, receive(worker, 1)[0].tag)
    receive(worker, 1)
    return worker


def check_filled(broker: Any, queue: str = "q") -> None:
    """Checks that what fill() has left comes back whole and in order."""
    count = len(SIZES) - 1
    check(figures(broker, queue)["messages"] == count, figures(broker, queue))
    worker = connect(broker)
    worker.consume(1, queue)
    got = receive(worker, count)
    check([one.body for one in got] == [(b"%d" % n).ljust(SIZES[n]) for n in range(1, len(SIZES))], "other messages")
    check(got[0].redelivered, "the job that a worker had looks new")
    worker.close()
    until(lambda: figures(broker, queue)["consumers"] == 0, "the worker is still there")


def set_ttl(broker: Any, ttl_ms: int, kind: str = "policies") -> None:
    broker.api(kind + "/%2F/ttl", {"pattern": "^q", "definition": {"message-ttl": ttl_ms}}, "PUT")


def check_only_later_ones_expire(broker: Any, backlog: int, queue: str = "q") -> None:
    """The TTL must be short. The later messages expire behind the backlog, and so show that it has had its chance."""
    send(broker, queue, range(1000, 1003))
    until(lambda: figures(broker, queue)["messages"] <= backlog, "the later messages do not expire")
    check(figures(broker, queue)["messages"] == backlog, figures(broker, queue))
