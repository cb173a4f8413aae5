"""Publishers go away or reconnect while an alarm blocks them, or the broker stops (docs/reference/operations.md).

    tools/test tests/fault/blocked_publishers.py [-k NAME]

With TARRY_TEST_FULL_SIZE=1 the unreachable client has no heartbeats, so that the broker waits 20 s for it.
"""
import ctypes
import signal
import socket
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import Broker, cases, check, need, parameter, skip, until
from harness.certificates import enable_tls
from harness.client import connect, receive
from harness.shims import disk_with_alarm, set_disk_alarm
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


def reset(wire: Wire) -> None:
    wire.s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    wire.close()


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
                reset(wire)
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


def departed_publishers(broker: Broker) -> None:
    """Each client holds a job. Its acknowledgement lies between its publishes, and comes too late."""
    secure = enable_tls(broker)
    broker.environment = disk_with_alarm(broker)
    watcher = connect(broker.start())
    for queue in "work", "results":
        watcher.declare(1, queue)
    for _ in range(12):
        watcher.publish(1, "", "work", b"job")
    watcher.depth(1, "work")
    set_disk_alarm(broker, True)
    wires = []
    for port, tls in ((broker.amqp, None), secure):
        for ending in "FIN", "reset", "connection.close":
            for settlement in "basic.ack", "amq.retry":
                wire = block(Wire(port, capabilities=TOLD, tls=tls, heartbeat=1), holding=True)
                wire.publish(1, "", "results", b"before")
                if settlement == "basic.ack":
                    wire.ack(1, 1)
                else:
                    wire.publish(1, "amq.retry", "1", b"")
                wire.method(1, 60, 20, b"\0\0" + short("work") + short("c") + b"\x0a" + table(None))   # no-ack, no-wait
                wire.publish(1, "", "results", b"after", flush=True)
                if ending == "connection.close":
                    wire.method(0, 10, 50, struct.pack(">H", 200) + bytes(5))
                wires.append((wire, reset if ending == "reset" else Wire.close))
    for wire, leave in wires:
        leave(wire)
    await_release(broker, messages=12, queues=2)
    check(watcher.depth(1, "results") == 0, "a publish was taken during the alarm")
    set_disk_alarm(broker, False)
    until(lambda: watcher.depth(1, "results") == 24, lambda: f"{watcher.depth(1, 'results')} of 24 publishes arrived")
    until(lambda: all(one["state"] == "running" and one["timeout"] == 0 for one in broker.api("connections")),
          "connections stay")
    check(watcher.depth(1, "work") == 12, "jobs went to clients that were gone")


def departed_transactions(broker: Broker) -> None:
    broker.environment = disk_with_alarm(broker)
    watcher = connect(broker.start())
    for queue in "work", "results":
        watcher.declare(1, queue)
    watcher.publish(1, "", "work", b"job")
    watcher.depth(1, "work")
    set_disk_alarm(broker, True)
    for way in "settles", "is not committed", "is committed":
        wire = Wire(broker.amqp, capabilities=TOLD)
        wire.call(wire.open(), 90, 10, b"", (90, 11))
        if way == "settles":
            wire.consume(1, "work")
            wire.ack(1, receive(wire, 1)[0].tag)
        wire.publish(1, "", "results", way.encode(), flush=True)
        if way != "is not committed":
            wire.method(1, 90, 20)
        wire.expect(0, 10, 60)
        wire.close()
    broker.logged("closed the connection during an alarm", 3)
    until(lambda: watcher.depth(1, "work") == 1, "the job does not come back")
    set_disk_alarm(broker, False)
    until(lambda: len(broker.api("connections")) == 1, "connections stay")
    results = broker.api("queues/%2F/results/get", {"count": 3, "ackmode": "ack_requeue_false", "encoding": "auto"})
    check([one["payload"] for one in results] == ["is committed"] and watcher.depth(1, "work") == 1, results)


def departed_and_limits(broker: Broker) -> None:
    broker.environment = disk_with_alarm(broker)
    broker.start().api("queues/%2F/work", {"durable": True}, "PUT")
    for limit in ("vhost-limits/%2F/max-connections", "user-limits/guest/max-connections",
                  "user-limits/guest/max-channels"):
        broker.api(limit, {"value": 2}, "PUT")
    set_disk_alarm(broker, True)
    for round_ in 1, 2:
        for wire in [block(Wire(broker.amqp, capabilities=TOLD)) for _ in range(2)]:
            wire.publish(1, "", "work", b"job", flush=True)
            wire.close()
        broker.logged("closed the connection during an alarm", 2 * round_)
    consumer = connect(broker)
    consumer.consume(1, "work")
    set_disk_alarm(broker, False)
    receive(consumer, 4)
    until(lambda: len(broker.api("connections")) == 1, "connections stay")
    other = connect(broker)
    other.method(2, 20, 10, short(""))
    told = other.poll(60)[0]
    check(isinstance(told, Closed) and told.code == 530, f"the limit of channels no longer holds: {told}")


def ending_in_an_alarm(broker: Broker, drains: bool) -> None:
    secure = enable_tls(broker)
    start_in_alarm(broker, 0, "--goodbye-timeout-ms", "100")
    wires = [block(Wire(port, capabilities=TOLD, tls=tls)) for port, tls in ((broker.amqp, None), secure) * 2]
    for wire in wires:
        for _ in range(100):
            wire.publish(1, "", "work", bytes(200))
        wire.flush()
    for wire in wires[:2]:
        wire.close()
    if drains:
        broker.api("drain", {"timeout_ms": 1})
        until(lambda: broker.api("drain")["state"] == "drained", "the drain does not end")
    check(broker.stop() == 0, "the stop was not clean")
    depth = connect(broker.start()).depth(1, "work")
    check(depth == 400, f"{depth} of 400 publishes were stored")


def stop_with_unread_input(broker: Broker) -> None:
    broker.flags = ["--goodbye-timeout-ms", "100"]
    wires = [connect(broker.start())] + [connect(broker) for _ in range(200)]
    wires[0].declare(1, "work")
    broker.signal(signal.SIGSTOP)
    for wire in wires:
        # Each declaration makes the broker pause its reading, so it cannot be through before it closes the connection.
        for _ in range(20):
            wire.method(1, 50, 10, b"\0\0" + short("work") + b"\1" + table(None), flush=False)
            wire.publish(1, "", "work", b"job")
        wire.flush()
    broker.signal(signal.SIGTERM)
    broker.signal(signal.SIGCONT)
    check(broker.wait() == 0, "the stop was not clean")
    depth = connect(broker.start()).depth(1, "work")
    check(depth == 20 * len(wires), f"{depth} of {20 * len(wires)} publishes were stored")


CASES = (
    ("what departed clients have published arrives after the alarm", departed_publishers),
    ("their transactions are applied wholly or not at all", departed_transactions),
    ("they do not count against the limits of users and vhosts", departed_and_limits),
    ("a stop stores what an alarm has held up", lambda broker: ending_in_an_alarm(broker, False)),
    ("a drain stores it too", lambda broker: ending_in_an_alarm(broker, True)),
    ("a stop stores what has reached the sockets", stop_with_unread_input),
    ("closed sockets are noticed, with and without TLS", closed_sockets),
    ("an unreachable host is noticed", lambda broker: unreachable_host(broker, 0 if FULL_SIZE else 2)),
    ("reconnecting publishers leave room for consumers", reconnecting),
    ("a new connection's first publish waits too", first_publishes),
    ("closing under back-pressure loses nothing", close_without_alarm),
)


@cases(CASES)
def test(case, broker):
    case(broker)
