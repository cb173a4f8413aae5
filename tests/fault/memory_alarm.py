"""Loads that grow in a small container: the broker lives, and every memory alarm ends by itself.

    tools/test tests/fault/memory_alarm.py [-k NAME]

With TARRY_TEST_FULL_SIZE=1 the machine has 128 MiB. Otherwise it has 80 MiB and the loads are a quarter as large.
tarrymqperf must be in the broker's directory.
"""
import contextlib
import functools
import os
import socket
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Callable, Iterable

import pytest

from harness import PERF, Broker, cases, check, parameter, until
from harness.client import connect, receive
from harness.small_machine import SmallMachine
from harness.wire import Gone, Wire, short, table

pytestmark = pytest.mark.faults

Case = Callable[[Broker, int], None]   # the number is a million at full size
FULL_SIZE = parameter("full_size", 0)
HOUR_MS = 3_600_000
PUBLISH = "/api/exchanges/%2F/amq.default/publish"
DELIVER = struct.pack(">HH", 60, 60)


def perf(broker: Broker, arguments: str) -> None:
    """Runs tarrymqperf, which fails if a message is lost, doubled or early."""
    command = [PERF, "--json-only", "--queue-prefix", "q", "--uri", broker.url, "--drain-seconds", "60",
               *arguments.split()]
    done = subprocess.run(command, capture_output=True, text=True, timeout=600)
    check(done.returncode == 0, done.stdout[-400:] + done.stderr[-200:])


def message(key: str, size: int = 16, exchange: str = "", headers: Any = None, ttl_ms: int = 0) -> bytes:
    """Returns the frames of a persistent message on channel 1."""
    header = struct.pack(">HHQH", 60, 0, size, bool(headers) << 13 | 1 << 12 | bool(ttl_ms) << 8)
    header += (table(headers) if headers else b"") + b"\2" + (short(str(ttl_ms)) if ttl_ms else b"")
    parts = struct.pack(">HHH", 60, 40, 0) + short(exchange) + short(key) + b"\0", header, b"x" * size
    return b"".join(struct.pack(">BHI", kind, 1, len(part)) + part + b"\xce" for kind, part in enumerate(parts, 1))


def send(wire: Wire, messages: Iterable[bytes], times: int = 1) -> None:
    block = b"".join(messages)
    for _ in range(times):
        wire.s.sendall(block)


def consume(wire: Wire, queues: Iterable[str], no_ack: bool = False) -> None:
    """Starts consumers without a prefetch limit, and reads nothing."""
    for name in queues:
        wire.method(1, 60, 20, b"\0\0" + short(name) + short(name) + bytes([8 | no_ack << 1]) + table(None), False)
    wire.flush()


def skim(wire: Wire, count: int, when_quiet: Callable[[], None] = lambda: None) -> None:
    """Counts the deliveries of queues whose names start with q. Decoding them would take too long."""
    rest = b""

    def readable() -> bool:
        if not (ready := bool(wire.readable.poll(10))):
            when_quiet()
        return ready

    while count > 0:
        until(readable, f"{count} deliveries are missing", pause_s=0.02)
        more = wire.s.recv(1 << 20)
        check(more, "the broker closed the connection")
        data = rest + more
        count -= sum(data.count(DELIVER + bytes([length]) + b"q") for length in range(1, 5))
        rest = data[-5:]


def declare_many(wire: Wire, count: int, arguments: Any = None, durable: bool = False) -> list[str]:
    names = [f"q{i}" for i in range(count)]
    for name in names:
        wire.declare(1, name, arguments, durable)
    return names


def wait_for_total(broker: Broker, field: str, count: int) -> None:
    until(lambda: broker.api("overview")["queue_totals"][field] == count, f"{field} never became {count}")


def bind(wire: Wire, exchange: str, key: str, arguments: Any = None) -> None:
    wire.call(1, 50, 20, b"\0\0" + short("q") + short(exchange) + short(key) + b"\0" + table(arguments), (50, 21))


def declare_exchange(wire: Wire, name: str, kind: str = "direct", arguments: Any = None, durable: bool = False) -> None:
    wire.call(1, 40, 10, b"\0\0" + short(name) + short(kind) + bytes([durable << 1]) + table(arguments), (40, 11))


def retries(broker: Broker, million: int, queues: int = 1, durable: bool = True, kill: bool = False) -> None:
    wire, count = connect(broker), 2 * million
    delay_ms = 15_000 if million == 1_000_000 else 1500   # on a slow machine some are rejected twice
    names = declare_many(wire, queues, {"x-delayed-retry-min": delay_ms, "x-delayed-retry-multiplier": 1}, durable)
    send(wire, (message(names[i % queues]) for i in range(1000)), count // 1000)
    wait_for_total(broker, "messages_ready", count)
    consume(wire, names)
    skim(wire, count, lambda: wire.nack(1, 0, multiple=True))
    wire.nack(1, 0, multiple=True)
    until(lambda: broker.api("overview")["message_stats"]["retry_scheduled"] >= count, "not all were rejected")
    wire.close()
    wire = connect(broker)
    if kill:
        wire.call(1, 90, 10, b"", (90, 11))
        send(wire, [message(names[0])])
        wire.call(1, 90, 20, b"", (90, 21))   # all before the commit is durable too
        count += 1
        check(not broker.kill(), "the broker had ended")
        wire = connect(broker.start())
    until(lambda: wire.depth(1, names[-1]) > 1, "nothing came due")
    consume(wire, names)
    skim(wire, count, lambda: wire.ack(1, 0, multiple=True))
    wire.ack(1, 0, multiple=True)
    wait_for_total(broker, "messages", 0)


def scattered_retries(broker: Broker, million: int) -> None:
    wire, count = connect(broker), million // 10
    wire.declare(1, "q", {"x-delayed-retry-min": 1000, "x-delayed-retry-jitter": 50})
    send(wire, [message("q", 1000)] * 1000, count // 1000)
    consume(wire, ["q"])
    skim(wire, 2 * count, lambda: wire.nack(1, 0, multiple=True))


def own_ttl(broker: Broker, million: int) -> None:
    wire = connect(broker)
    wire.declare(1, "q")
    send(wire, [message("q", ttl_ms=2 * HOUR_MS)])
    send(wire, (message("q", ttl_ms=HOUR_MS - i if i % 4 else 1000 - i) for i in range(1000)), 4 * million // 1000)
    wait_for_total(broker, "messages_ready", 3 * million + 1)


def delayed(broker: Broker, million: int) -> None:
    wire = connect(broker)
    wire.declare(1, "q")
    declare_exchange(wire, "later", "x-delayed-message", {"x-delayed-type": "direct"}, durable=True)
    bind(wire, "later", "")
    send(wire, (message("", 16, "later", {"x-delay": HOUR_MS - i if i % 10 else 1000 - i}) for i in range(1000)),
         2 * million // 1000)
    until(lambda: wire.depth(1, "q") == million // 5, "the short delays did not end")
    priorities = {os.getpriority(os.PRIO_PROCESS, int(thread)) for thread in os.listdir(f"/proc/{broker.pid}/task")}
    check(len(priorities) == 1, f"a busy machine would starve a thread that deliveries wait for: {priorities}")


def deduplication(broker: Broker, million: int) -> None:
    wire = connect(broker)
    wire.declare(1, "q", {"x-message-deduplication": True, "x-cache-size": 10_000_000})
    template = message("q", headers={"x-deduplication-header": "########" + "v" * 100})
    send(wire, (template.replace(b"########", b"%08d" % i) for i in [*range(million), million - 1000]))
    check(wire.depth(1, "q") == million, "a recent duplicate passed")
    until(lambda: "is evicting its oldest values" in broker.log(), "the log does not tell")


def backlog(broker: Broker, million: int) -> None:
    for kind in "", "--durable --persistent":
        perf(broker, f"--count {million * million // 7_000_000} --size 16000 --publishers 4 {kind} backlog")


def unacknowledged(broker: Broker, million: int) -> None:
    wire = connect(broker)
    wire.declare(1, "q", {"x-message-ttl": HOUR_MS})
    send(wire, [message("q", 300)] * 1000, million // 1000)
    consume(wire, ["q"])
    skim(wire, million)
    wire.close()   # the queue now reads each message for its expiry
    wait_for_total(broker, "messages_ready", million)


def many_queues(broker: Broker, million: int) -> None:
    wire = connect(broker)
    names = declare_many(wire, million // 1000)
    send(wire, (message(name, 1000) for name in names), 600)
    wait_for_total(broker, "messages_ready", 600 * len(names))
    consume(wire, names, no_ack=True)
    skim(wire, 600 * len(names))


def many_queues_with_long_records(broker: Broker, million: int) -> None:
    wire = connect(broker)
    names = declare_many(wire, 800)
    for name in names:
        send(wire, [message(name, 131_000)], 2)
    wait_for_total(broker, "messages_ready", 2 * len(names))
    consume(wire, names, no_ack=True)
    skim(wire, 2 * len(names))


def http_bodies(broker: Broker, million: int) -> None:
    connect(broker).declare(1, "q")
    largest = broker.api("nodes")[0]["mem_limit"] // 32
    with socket.create_connection(("127.0.0.1", broker.http), 60) as raw:
        raw.sendall(f"POST {PUBLISH} HTTP/1.1\r\nHost: h\r\nContent-Length: {largest + 1}\r\n\r\n".encode())
        check(b"memory_limit_bytes" in raw.makefile("rb").read(), "a large body was not refused")
    status, answer = broker.request("POST", "/api/definitions", {"queues": [{}] * (largest // 5)})
    check(status == 413 and "memory_limit_bytes" in answer["reason"], status)

    def publish(size: int) -> int:
        body = {"routing_key": "q", "payload": "x" * size, "payload_encoding": "string", "properties": {}}
        with contextlib.suppress(ConnectionError):   # a refusal closes the connection
            return broker.request("POST", PUBLISH, body).status
        return 503

    with ThreadPoolExecutor(100) as pool:
        statuses = list(pool.map(publish, [largest - 1000, 1_000_000] * (million // 10_000)))
    check(200 in statuses and set(statuses) <= {200, 503}, statuses)
    wait_for_total(broker, "messages_ready", statuses.count(200))
    queues = [{"name": f"i{i}", "vhost": "/"} for i in range(largest // 60)]
    check("memory_limit_bytes" in broker.api("definitions", {"queues": queues})["skipped"][0], "all were imported")
    broker.request("DELETE", "/api/queues/%2F/q")


def declarations(broker: Broker, million: int, declare: Callable[[Wire, str], object]) -> None:
    wire = connect(broker)
    wire.declare(1, "q")
    try:
        for i in range(million):
            declare(wire, f"n{i}")
        check(False, "nothing was refused")
    except Gone as refusal:
        check("406" in str(refusal) and "memory_limit_bytes" in str(refusal), refusal)
    declare(connect(broker), "n0")
    for path in "queues", "exchanges", "bindings", "definitions":
        check(broker.request("GET", "/api/" + path).status == 200, path)
    for path in "queues/%2F/q", "exchanges/%2F/n0":
        broker.request("DELETE", "/api/" + path)
    until(lambda: broker.request("PUT", "/api/queues/%2F/new", {}).status == 201, "deleting made no room")


def alarm_ends(broker: Broker, _: int) -> None:
    """Parameters are the cause because an administrator may store any number of them."""
    count = 0
    while not broker.api("nodes")[0]["mem_alarm"]:
        count += 1
        check(count < 2000, "no alarm")
        broker.request("PUT", f"/api/global-parameters/p{count}", {"value": "x" * 100_000})
    for i in range(count):   # the last one stays and pins the top of the heap
        broker.request("DELETE", f"/api/global-parameters/p{i}")
    until(lambda: (node := broker.api("nodes")[0])["mem_used"] < node["mem_limit"] * 0.7, "freed memory still counts")


CASES: dict[str, Case] = {
    "an alarm ends when its cause is gone": alarm_ends,
    "retries of a durable queue": retries,
    "retries of a transient queue": functools.partial(retries, durable=False),
    "retries across a kill": functools.partial(retries, kill=True),
    "retries of many queues": lambda broker, million: retries(broker, million, queues=million // 10_000),
    "retries with jitter": scattered_retries,
    "messages with their own TTL": own_ttl,
    "delayed messages": delayed,
    "deduplication": deduplication,
    "a backlog from fast publishers": backlog,
    "unacknowledged deliveries": unacknowledged,
    "many queues are consumed at once": many_queues,
    "many queues with long records are consumed at once": many_queues_with_long_records,
    "HTTP publishes and imports": http_bodies,
    "endless queues": functools.partial(declarations, declare=lambda wire, name: wire.declare(1, name, None, False)),
    "endless exchanges": functools.partial(declarations, declare=declare_exchange),
    "endless bindings": functools.partial(declarations, declare=lambda wire, name: bind(wire, "t", name)),
    "endless large bindings": functools.partial(
        declarations, declare=lambda wire, name: bind(wire, "t", name, {"a": "x" * 100_000})),
}


@cases(CASES)
def test(case, broker):
    with SmallMachine(broker, 128 if FULL_SIZE else 80) as machine:
        wire = connect(broker.start())
        wire.declare(1, "afterwards")
        declare_exchange(wire, "t", "topic")
        case(broker, 1_000_000 if FULL_SIZE else 250_000)
        until(lambda: not broker.api("nodes")[0]["mem_alarm"], "the alarm did not end")
        wire = connect(broker)
        wire.consume(1, "afterwards")
        send(wire, [message("afterwards")], 3)
        receive(wire, 3)
        print(f"peak: {machine.peak_mib():.0f} MiB resident, {broker.log().count('memory alarm:')} alarms")
