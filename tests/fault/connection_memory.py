"""Hundreds of clients use a broker with 128 MiB at once (docs/internals/budgets.md).

    tools/test tests/fault/connection_memory.py [-k NAME]

Only cgroup v2 counts the kernel's socket buffers, so the cases add them to the broker's memory themselves.
"""
import os
import random
import re
import signal
import socket
import ssl
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor
from typing import Callable

import pytest

from harness import Broker, cases, check, need, until
from harness.certificates import enable_tls
from harness.client import connect, receive
from harness.small_machine import MIB, SmallMachine
from harness.wire import Gone, Wire, short

pytestmark = pytest.mark.faults

MEMORY_MIB, CROWD = 128, 500
QUEUE = "work"


def check_with_sockets(broker: Broker, port: int = 0) -> None:
    need("ss")
    listing = subprocess.check_output(["ss", "-Htmn", f"sport = :{port or broker.amqp}"], text=True)
    sockets = sum(int(size) for size in re.findall(r"[(,][rfw](\d+)", listing)) / MIB
    own = broker.status("RssAnon") / 1024
    print(f"the process uses {own:.0f} MiB and its sockets {sockets:.0f} MiB", flush=True)
    check(own + sockets < MEMORY_MIB * 0.9, "that leaves too little for the program's code and the page cache")


def start_with_backlog(broker: Broker, count: int = 0, size: int = 0) -> Wire:
    wire = connect(broker.start())
    wire.declare(1, QUEUE)
    wire.publish(1, "", QUEUE, bytes(size))
    wire.out *= count
    until(lambda: wire.depth(1, QUEUE) == count, "the backlog is incomplete")
    return wire


def deaf_client(broker: Broker, port: int = 0, tls: ssl.SSLContext | None = None) -> Wire:
    wire = Wire(port or broker.amqp, tls=tls)
    wire.open()
    wire.s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 << 10)
    return wire


def consume_at_once(crowd: list[Wire]) -> None:
    for wire in crowd:
        wire.call(1, 20, 20, b"\0", (20, 21))   # channel.flow
        wire.consume(1, QUEUE)
    for wire in crowd:
        wire.method(1, 20, 20, b"\1")


def check_neighbour(broker: Broker, rounds: int = 100) -> None:
    wire = connect(broker)
    wire.declare(1, "neighbour", durable=False)
    wire.consume(1, "neighbour", no_ack=True)
    for _ in range(rounds):
        wire.publish(1, "", "neighbour", b"hello", flush=True)
        receive(wire, 1)


def simultaneous_publishers(broker: Broker) -> None:
    port, tls = enable_tls(broker)
    watcher = start_with_backlog(broker)
    body = os.urandom(120_000)
    crowd = [Wire(port, tls=tls) for _ in range(CROWD)]
    for wire in crowd:
        wire.open()
    for wire in crowd:
        wire.publish(1, "", QUEUE, body)
        wire.s.sendall(wire.out[:-10])
        del wire.out[:-10]
    check_with_sockets(broker, port)
    for wire in crowd:
        wire.flush()
    watcher.consume(1, QUEUE, no_ack=True)
    check(all(message.body == body for message in receive(watcher, CROWD)), "a body was changed")


def blocked_publishers(broker: Broker) -> None:
    broker.flags += ["--disk-free-min-bytes", str(1 << 50)]
    broker.start()
    until(lambda: broker.api("nodes")[0]["disk_free_alarm"], "there is no alarm")
    crowd = [connect(broker) for _ in range(CROWD)]
    for wire in crowd:
        wire.publish(1, "", "nowhere", bytes(1000))
        wire.out *= 400
        wire.offer()
    until(lambda: sum(c["state"] == "blocked" for c in broker.api("connections?columns=state")) == CROWD,
          "not all publishers are blocked")
    check_with_sockets(broker)
    check(broker.status("RssAnon") < 30 << 10, "the broker keeps too much of what blocked publishers have sent")


def deaf_consumers(broker: Broker) -> None:
    watcher = start_with_backlog(broker, 150_000, 1000)
    crowd = [deaf_client(broker) for _ in range(CROWD)]
    consume_at_once(crowd)
    depths: list[int] = []

    def settled() -> bool:
        depths.append(watcher.depth(1, QUEUE))
        return depths.count(depths[-1]) >= 20 and depths[-1] < 140_000

    until(settled, "the deliveries do not come to rest", pause_s=0.02)
    check_neighbour(broker)
    check_with_sockets(broker)
    check("is not reading" not in broker.log(), "a consumer was closed although there was room")
    receive(crowd[-1], 100)


def busy_workers(broker: Broker) -> None:
    secure = enable_tls(broker)
    watcher, body = start_with_backlog(broker), random.Random(1).randbytes(250_000)
    crowd = [deaf_client(broker, *secure) if number % 2 else deaf_client(broker) for number in range(200)]
    for wire in crowd:
        wire.qos(1, 1)
        watcher.publish(1, "", QUEUE, body, flush=True)
    until(lambda: watcher.depth(1, QUEUE) == len(crowd), "the backlog is incomplete")
    consume_at_once(crowd)
    until(lambda: watcher.depth(1, QUEUE) == 0, "the first workers keep the others waiting")
    check_neighbour(broker)
    with ThreadPoolExecutor(len(crowd)) as pool:
        check(all(pool.map(lambda wire: receive(wire, 1)[0].body == body, crowd)), "a body differs")


def deaf_consumers_on_a_full_disk(broker: Broker) -> None:
    start_with_backlog(broker, 700, 250_000).close()
    broker.stop()
    broker.flags += ["--disk-free-min-bytes", str(1 << 40)]
    watcher = connect(broker.start())
    crowd = [deaf_client(broker) for _ in range(250)]
    consume_at_once(crowd)
    until(lambda: re.search("is not reading.*memory_limit_bytes", broker.log()), "no consumer is closed")
    check_with_sockets(broker)
    for wire in crowd:
        wire.close()
    until(lambda: watcher.depth(1, QUEUE) == 700, "messages were lost")


def simultaneous_gets(broker: Broker) -> None:
    start_with_backlog(broker, CROWD, 250_000)
    waiting = [connect(broker) for _ in range(CROWD)]
    broker.signal(signal.SIGSTOP)   # so that it finds all requests at once
    for wire in waiting:
        wire.method(1, 60, 70, b"\0\0" + short(QUEUE) + b"\1")
    broker.signal(signal.SIGCONT)

    def all_answered() -> bool:
        waiting[:] = [wire for wire in waiting if not (wire.readable.poll(0) and wire.poll(0.002))]
        return not waiting

    until(all_answered, "a basic.get is not answered", pause_s=0.02)


def unread_replies(broker: Broker) -> None:
    server = start_with_backlog(broker)
    client = deaf_client(broker)
    client.consume(1, "amq.rabbitmq.reply-to", no_ack=True)
    client.method(1, 60, 40, b"\0\0" + short("") + short(QUEUE) + b"\0")
    header = struct.pack(">HHQH", 60, 0, 0, 1 << 9) + short("amq.rabbitmq.reply-to")
    client.out += struct.pack(">BHI", 2, 1, len(header)) + header + b"\xce"
    until(lambda: client.depth(1, QUEUE), "the request does not arrive")
    question = broker.api(f"queues/%2F/{QUEUE}/get", {"ackmode": "ack_requeue_false"})[0]
    for _ in range(8000):
        server.publish(1, "", question["properties"]["reply_to"], bytes(20_000), flush=True)
    check_neighbour(broker)
    check_with_sockets(broker)


def refusal(step: Callable[[int], object], most: int) -> str:
    try:
        for number in range(most):
            step(number)
    except Gone as why:
        return str(why)
    raise AssertionError(f"none of {most} was refused")


def many_connections(broker: Broker) -> None:
    broker.start()
    crowd: list[Wire] = []
    refusal(lambda _: crowd.append(connect(broker)), 900)
    check(len(crowd) >= CROWD, f"only {len(crowd)} connections were admitted")
    until(lambda: "already open and connections_max is" in broker.log(), "the log does not name the setting")


def many_channels(broker: Broker) -> None:
    start_with_backlog(broker)
    first = Wire(broker.amqp, channel_max=2047)
    for number in range(1, 2048):
        first.open(number)
    second, third = Wire(broker.amqp, channel_max=2047), connect(broker)
    why = refusal(lambda number: second.open(number + 1), 2000)
    check("506" in why and "memory_limit_bytes" in why, why)
    check_neighbour(broker, 1)
    second.close()
    why = refusal(lambda number: third.consume(1, QUEUE, str(number)), 5000)
    check("506" in why and "memory_limit_bytes" in why, why)
    first.close()
    third.close()
    until(lambda: not broker.api("connections"), "the connections stay")
    last = Wire(broker.amqp)
    for number in range(1, 100):
        last.open(number)


CASES = (
    ("TLS publishers in the middle of a frame", simultaneous_publishers),
    ("blocked publishers", blocked_publishers),
    ("consumers that do not read are paused", deaf_consumers),
    ("busy workers keep their connections, with and without TLS", busy_workers),
    ("consumers that use up the share on a full disk are closed", deaf_consumers_on_a_full_disk),
    ("simultaneous gets", simultaneous_gets),
    ("direct replies that are not read", unread_replies),
    ("too many connections are refused", many_connections),
    ("too many channels and consumers are refused", many_channels),
)


@cases(CASES)
def test(case, broker):
    broker.flags = ["--workers", "2"]
    with SmallMachine(broker, MEMORY_MIB):
        case(broker)
