"""Publishers go away or reconnect while an alarm blocks them (docs/troubleshooting.md).

    tools/test tests/fault/blocked_publishers.py [-k NAME]

With TARRY_TEST_FULL_SIZE=1 the unreachable client has no heartbeats, so that the broker waits 20 s for it.
"""
import ctypes
import socket
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import Broker, cases, check, need, parameter, skip, until
from harness.certificates import enable_tls
from harness.client import connect, receive
from harness.wire import Closed, Wire, short, table

pytestmark = pytest.mark.faults

FULL_SIZE = parameter("full_size", 0)
CLONE_NEWNET = 0x40000000
TOLD = ["connection.blocked"]


def start_in_alarm(broker: Broker, messages: int, *args: str) -> None:
    wire = connect(broker.start())
    wire.declare(1, "work")
    for _ in range(messages):
        wire.publish(1, "", "work", b"job")
    wire.depth(1, "work")
    wire.close()
    broker.stop()
    broker.flags += ["--memory-limit-bytes", "1", *args]
    broker.start()
    until(lambda: broker.api("nodes")[0]["mem_alarm"], "there is no alarm")


def block(wire: Wire, holding: bool = False) -> Wire:
    """Publishes and waits to be blocked. With `holding`, the client first takes a delivery and an exclusive queue."""
    wire.open()
    if holding:
        wire.call(1, 50, 10, b"\0\0" + short("") + b"\4" + table(None), (50, 11))
        wire.method(1, 60, 70, b"\0\0" + short("work") + b"\0")
        receive(wire, 1)
    wire.publish(1, "", "nowhere", b"first", flush=True)
    wire.expect(0, 10, 60)
    return wire


def fill_window(wire: Wire) -> None:
    while wire.offer():
        wire.publish(1, "", "nowhere", bytes(100_000))


def await_release(broker: Broker, messages: int, queues: int) -> None:
    wire = connect(broker)
    until(lambda: wire.depth(1, "work") == messages, "deliveries are not requeued")
    until(lambda: len(broker.api("queues")) == queues, "exclusive queues are not deleted")


def closed_sockets(broker: Broker) -> None:
    secure = enable_tls(broker)
    start_in_alarm(broker, 7)
    patient = block(Wire(broker.amqp, capabilities=TOLD), holding=True)
    fill_window(patient)
    for port, tls in ((broker.amqp, None), secure):
        for ending in ("FIN", "reset", "FIN behind a full window"):
            wire = block(Wire(port, capabilities=TOLD, tls=tls), holding=True)
            wire.publish(1, "", "work", b"unread", flush=True)
            if ending == "reset":
                wire.s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            elif ending != "FIN":
                fill_window(wire)
            wire.close()
    await_release(broker, messages=6, queues=2)
    check(patient.poll(0.01) == [], "the client that waited was closed")


def unreachable_host(broker: Broker, heartbeat: int) -> None:
    def in_own_network() -> None:
        if ctypes.CDLL(None).unshare(CLONE_NEWNET) != 0:
            skip("a network namespace cannot be made")
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        start_in_alarm(broker, 1)
        wire = block(Wire(broker.amqp, capabilities=TOLD, heartbeat=heartbeat), holding=True)
        subprocess.run(["ip", "link", "set", "lo", "down"], check=True)
        until(lambda: "became unreachable" in broker.log(), "the broker does not notice")
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        await_release(broker, messages=1, queues=1)
        wire.close()

    need("ip")
    with ThreadPoolExecutor() as thread:   # the namespace belongs to that thread and its children only
        thread.submit(in_own_network).result()


def reconnecting(broker: Broker) -> None:
    start_in_alarm(broker, 10, "--connections-max", "20")
    patient = block(Wire(broker.amqp, capabilities=TOLD))
    leaked = []
    for attempt in range(100):
        wire = block(Wire(broker.amqp, capabilities=TOLD))
        if attempt % 2:
            leaked.append(wire)
        else:
            wire.close()
    leaked += [block(Wire(broker.amqp, capabilities=TOLD)) for _ in range(20)]
    with ThreadPoolExecutor(10) as threads:
        consumers = list(threads.map(connect, [broker] * 10))
    for wire in consumers:
        wire.qos(1, 1)
        wire.consume(1, "work")
        receive(wire, 1)
    told = leaked[-1].poll(60)[0]
    check(isinstance(told, Closed) and told.code == 320 and "connections_max" in told.text, told)
    check(patient.poll(0.01) == [], "the oldest publisher lost its place")


def first_publishes(broker: Broker) -> None:
    start_in_alarm(broker, 1)
    wires = [Wire(broker.amqp, capabilities=TOLD) for _ in range(4)]
    for wire, way in zip(wires, ("plain", "confirm", "commit", "close")):
        wire.open()
        if way == "confirm":
            wire.confirm(1)
        elif way == "commit":
            wire.call(1, 90, 10, b"", (90, 11))
        wire.publish(1, "", "work", b"new")
        if way == "commit":
            wire.method(1, 90, 20)
        elif way == "close":
            wire.method(0, 10, 50, struct.pack(">H", 200) + bytes(5))
        wire.flush()
        wire.expect(0, 10, 60)
    consumer = connect(broker)
    consumer.declare(1, "moved")
    check(consumer.depth(1, "work") == 1, "a publish was taken")
    shovel = {"src-uri": "amqp://", "src-queue": "work", "dest-uri": "amqp://", "dest-queue": "moved"}
    broker.api("parameters/shovel/%2F/s", {"value": shovel}, "PUT")
    until(lambda: [link.get("blocked_status") for link in broker.api("shovels")] == ["blocked"], "the link is not held")
    check(consumer.depth(1, "moved") == 0, "the link's publish was taken")


def close_without_alarm(broker: Broker) -> None:
    broker.flags = ["--workers", "2", "--tail-memory-bytes", str(4 << 20)]
    watcher = connect(broker.start())
    watcher.declare(1, "work")
    for wire in [connect(broker), connect(broker)]:   # one of them is not on the queue's shard
        wire.publish(1, "", "work", bytes(1000))
        wire.out *= 20_000
        wire.flush()
        wire.close()
    until(lambda: watcher.depth(1, "work") == 40_000, "messages were lost")


CASES = (
    ("closed sockets are noticed, with and without TLS", closed_sockets),
    ("an unreachable host is noticed", lambda broker: unreachable_host(broker, 0 if FULL_SIZE else 2)),
    ("reconnecting publishers leave room for consumers", reconnecting),
    ("a new connection's first publish waits too", first_publishes),
    ("closing under back-pressure loses nothing", close_without_alarm),
)


@cases(CASES)
def test(case, broker):
    case(broker)
