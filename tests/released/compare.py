"""Runs a broker on a given data directory and counts the results of comparisons."""
import hashlib
import os
import time
from typing import Any

import pika

from harness import Broker
from typed_tables import Typed

HERE = os.path.dirname(os.path.abspath(__file__))
STOP_S = 30

Object = dict[str, Any]  # a JSON object


def broker_on(bin_dir: str, data: str, *flags: str) -> Broker:
    """Returns a broker that is not started yet."""
    broker = Broker(os.path.dirname(data), *flags, program=os.path.abspath(bin_dir) + "/tarrymq")
    # A relative path keeps this machine's directory names out of the fixtures.
    broker.data, broker.before_exec = os.path.basename(data), lambda: os.chdir(broker.dir)
    return broker


def connect(broker: Broker, vhost: str = "/", user: str = "guest", password: str = "guest") -> pika.BlockingConnection:
    login = pika.PlainCredentials(user, password)
    return pika.BlockingConnection(pika.ConnectionParameters(
        broker.host, broker.amqp, vhost, login, heartbeat=0, client_properties={"connection_name": "released"}))


def read_stream(channel: Any, name: str, count: int, reader: str = "") -> list[Any]:
    """Returns up to `count` deliveries, from the place of a named reader or else from the first message."""
    found: list[Any] = []
    arguments = Typed({"x-stream-offset": ["S", "first"], "x-stream-automatic-offset-tracking": ["t", bool(reader)]})
    channel.basic_qos(prefetch_count=count)
    channel.basic_consume(name, lambda _, *delivery: found.append(delivery), consumer_tag=reader or None,
                          arguments=arguments)
    deadline = time.monotonic() + 60
    while len(found) < count and time.monotonic() < deadline:
        channel.connection.process_data_events(0.1)
    return found[:count]


def time_of_day(broker: Broker, broker_ms: int) -> int:
    """Converts a stored instant to what the API shows, by the offset that the broker wrote at its start."""
    with open(os.path.join(broker.dir, broker.data, "clock")) as file:
        offset_ns, broker_ns, boot_ns = map(int, file.read().split()[2:5])
    # The line gives the offset in two ways. A pause between two readings of clocks makes one of them too low.
    since_boot_ns = time.clock_gettime_ns(time.CLOCK_BOOTTIME)
    return broker_ms - round(max(offset_ns, broker_ns + since_boot_ns - boot_ns - time.time_ns()) / 10**6)


class Report:
    def __init__(self) -> None:
        self.passed = 0
        self.mismatches: list[str] = []

    def that(self, holds: object, what: str, detail: object = "") -> bool:
        if holds:
            self.passed += 1
        else:
            self.mismatches.append(what + (f": {detail}" if detail != "" else ""))
        return bool(holds)

    def same(self, expected: Any, found: Any, what: str) -> bool:
        return self.that(not (lack := lacks(expected, found)), what, lack)


def lacks(expected: Any, found: Any, where: str = "") -> str:
    """Describes the first part of `expected` that `found` lacks. Returns "" if it lacks nothing."""
    if isinstance(expected, dict) and isinstance(found, dict):
        for key, value in expected.items():
            if key not in found:
                return f"{where}.{key} is gone (was {str(value)[:80]})"
            if lack := lacks(value, found[key], f"{where}.{key}"):
                return lack
        return ""
    if isinstance(expected, list) and isinstance(found, list) and len(expected) == len(found):
        return next(
            (lack for i, (e, f) in enumerate(zip(expected, found)) if (lack := lacks(e, f, f"{where}[{i}]"))), ""
        )
    same = expected == found and isinstance(expected, bool) == isinstance(found, bool)
    return "" if same else f"{where} was {str(expected)[:120]}, is {str(found)[:120]}"


def digest(body: bytes) -> str:
    return f"{len(body)}:{hashlib.sha256(body).hexdigest()[:20]}"


def set_clock(data: str, now_ms: int) -> None:
    """Sets the broker time of the next start, so that the fixture's delayed messages still wait on any date."""
    line = f"tarrymq-clock 3 {now_ms * 10**6 - time.time_ns()} {now_ms * 10**6} 0 - "
    checksum = 2166136261
    for byte in line.encode():
        checksum = (checksum ^ byte) * 16777619 % 2**32
    with open(data + "/clock", "w") as file:
        file.write(f"{line}{checksum:08x}\n")
