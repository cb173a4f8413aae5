"""Clients open more connections than the broker has file descriptors (docs/internals/budgets.md).

    tools/test tests/fault/connection_floods.py [-k NAME]

The first case uses 100 durable queues at a limit of 256. With TARRY_TEST_FULL_SIZE=1 it holds at least 1,800
connections beside 500 durable queues at a limit of 2,048.
"""
import contextlib
import re
import resource
import socket

import pytest

from harness import DEADLINE_S, Broker, Http, cases, check, free_port, parameter, until
from harness.client import connect
from harness.wire import Gone, Wire

pytestmark = pytest.mark.faults


def start(broker: Broker, limit: int, *args: str) -> None:
    broker.limits[resource.RLIMIT_NOFILE] = limit
    broker.flags = ["--workers", "2", "--handshake-timeout-ms", "600000", *args]
    broker.start()


def amqp_share(broker: Broker) -> int:
    broker.logged(" started: ")
    return int(re.findall(r"allows (\d+) AMQP connections", broker.log())[-1])


def silent_sockets(stack: contextlib.ExitStack, port: int, count: int, source: str = "127.0.0.1") -> None:
    for _ in range(count):
        stack.enter_context(socket.create_connection(("127.0.0.1", port), DEADLINE_S, (source, 0)))


def admitted(stack: contextlib.ExitStack, broker: Broker) -> bool:
    try:
        stack.callback(Wire(broker.amqp).close)
        return True
    except Gone:
        return False


def commit_to_new_queues(wire: Wire, count: int) -> None:
    for n in range(count):
        wire.declare(1, f"q{n}")
    wire.call(1, 90, 10, b"", (90, 11))
    for n in range(count):
        wire.publish(1, "", f"q{n}", b"kept")
    wire.call(1, 90, 20, b"", (90, 21))


def check_restart(broker: Broker, queues: int) -> None:
    check(broker.stop() == 0, "SIGTERM did not stop the broker cleanly")
    wire = connect(broker.start())
    kept = sum(wire.depth(1, f"q{n}") for n in range(queues))
    check(kept == queues, f"{kept} of {queues} messages are left")
    check("Too many open files" not in broker.log(), "the broker ran out of descriptors")


def flood_beside_queues(broker: Broker) -> None:
    limit, queues, wanted = (2048, 500, 1800) if parameter("full_size", 0) else (256, 100, 100)
    start(broker, limit)
    wire = connect(broker)
    with contextlib.ExitStack() as stack:
        held = 1 + sum(admitted(stack, broker) for _ in range(limit))
        silent_sockets(stack, broker.http, limit)
        check(broker.request("GET", "/api/overview").status == 200, "HTTP does not answer")
        commit_to_new_queues(wire, queues)
        check(wanted <= held <= amqp_share(broker), f"{held} connections were admitted")
        check(broker.request("GET", "/api/health/checks/alarms").status == 200, "an alarm is on")
        check_restart(broker, queues)


def the_log_names_the_setting(broker: Broker) -> None:
    start(broker, 256, "--connections-max", "20")
    broker.logged(r"allows 20 AMQP connections \(all that connections_max asks for\)")


def handshakes_count(broker: Broker) -> None:
    metrics = free_port()
    start(broker, 256, "--metrics-port", str(metrics), "--proxy-protocol-trusted-sources", "127.0.0.2",
          "--connections-max", "5000")
    share = amqp_share(broker)
    check(f"connections_max is lowered from 5000 to {share}" in broker.log(), "there is no warning")
    wire = connect(broker)
    with contextlib.ExitStack() as stack:
        with contextlib.ExitStack() as proxies:
            silent_sockets(proxies, broker.amqp, 256, "127.0.0.2")
            until(lambda: not admitted(proxies, broker), "connections beyond the share are admitted")
            for port in (broker.http, metrics):
                silent_sockets(stack, port, 256)
                check(Http(port).request("GET", "/metrics").status == 200, "the metrics are not served")
            commit_to_new_queues(wire, 4)
        until(lambda: admitted(stack, broker), "no connection is admitted after the clients have gone")
        check_restart(broker, 4)


def accept_fails(broker: Broker) -> None:
    """Lowering the limit of the running broker makes every accept fail with EMFILE."""
    start(broker, 256)
    wire = connect(broker)
    wire.declare(1, "q", durable=False)
    resource.prlimit(broker.pid, resource.RLIMIT_NOFILE, (3, 256))
    with contextlib.ExitStack() as stack:
        for port, line in ((broker.amqp, "cannot accept new connections"), (broker.http, "cannot accept a connection")):
            silent_sockets(stack, port, 3)
            until(lambda: line in broker.log(), f"the log does not say '{line}'")
        check(wire.depth(1, "q") == 0, "an open connection is not served")
        resource.prlimit(broker.pid, resource.RLIMIT_NOFILE, (256, 256))
        check(admitted(stack, broker), "AMQP does not accept again")
        check(broker.request("GET", "/api/overview").status == 200, "HTTP does not accept again")
    check(broker.log().count("cannot accept a connection") == 1, "the warning is repeated")
    check(broker.stop() == 0, "SIGTERM did not stop the broker cleanly")


def small_limit(broker: Broker) -> None:
    for limit, workers, words in ((255, 1, "at least 256 are needed"), (256, 100, "fewer workers")):
        broker.limits[resource.RLIMIT_NOFILE] = limit
        broker.flags = ["--workers", str(workers)]
        check(words in broker.refused_start(), f"the refusal does not say '{words}'")
        check(broker.files() == 0, "the refused start wrote files")


CASES = (
    ("storage, HTTP and SIGTERM work while clients use up their share", flood_beside_queues),
    ("the log names connections_max if that is the limit", the_log_names_the_setting),
    ("sockets in a handshake count, and connections_max is capped", handshakes_count),
    ("accepting resumes after EMFILE", accept_fails),
    ("a limit that is too small is refused", small_limit),
)


@cases(CASES)
def test(case, broker):
    case(broker)
