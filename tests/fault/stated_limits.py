"""Tries the manual's limits on requests from both sides, through each door that takes them, in a container of 256 MiB.

    tools/test tests/fault/stated_limits.py [-k NAME]

At its limit a request is accepted. One step past it, and far past it, it gets a refusal that names the limit. No
request may cost more than BUDGET_S of the broker's CPU time, which does not depend on the machine's load.
"""
import contextlib
import dataclasses
import itertools
import json
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Callable, Iterator

import pytest

from harness import DEADLINE_S, Broker, check
from harness.client import connect
from harness.http_client import quote
from harness.small_machine import MIB, SmallMachine
from harness.wire import Closed, Gone, Wire, short, table

pytestmark = pytest.mark.faults

BUDGET_S = 2
MEMORY_LIMIT_BYTES = 256 * MIB // 10 * 6
RETRIES = {"x-delayed-retry-min": 3_600_000}
NUMBERS = itertools.count()

Json = dict[str, Any]
Door = Callable[[Broker, int], str | None]   # It makes a request of that size, and returns the refusal if there is one.


@dataclasses.dataclass
class Limit:
    most: int
    doors: dict[str, Door]
    says: str = ""   # The refusal contains this, or else the limit.
    far: int = 0     # It is ten times the limit, unless a wider limit would refuse that first.


def fresh() -> str:
    return f"n{next(NUMBERS)}"


def name_of(size: int) -> str:
    return fresh().ljust(size, "x")


def refusal(broker: Broker, method: str, path: str, body: object = None) -> str | None:
    response = broker.request(method, "/api/" + path, body)
    check(response.status < 300 or response.status in (400, 413, 431), f"{response.status} {response.raw[:300]!r}")
    has_skipped = path == "definitions" and response.status == 200 and "is kept" not in response.text
    return f"{response.status} {response.text}" if response.status >= 300 or has_skipped else None


def http(method: str, path: str, body: Callable[[int], object] = lambda _: None) -> Door:
    """{size} in the path stands for the size."""
    return lambda broker, size: refusal(broker, method, path.format(size=size), body(size))


def amqp(request: Callable[[Wire, int], object]) -> Door:
    def door(broker: Broker, size: int) -> str | None:
        with contextlib.closing(connect(broker)) as wire:
            try:
                request(wire, size)
                wire.qos(1, 0)
            except Gone as gone:
                return str(gone)
        return None

    return door


def defined(section: str, path: str, fields: Callable[[int], Json], method: str = "PUT") -> dict[str, Door]:
    """A definition comes in through its route or an import. The fields that the path names are not in the body."""
    def whole(size: int) -> Json:
        return {"vhost": "/", "name": fresh(), **fields(size)}

    def route(broker: Broker, size: int) -> str | None:
        one = whole(size)
        body = {key: value for key, value in one.items() if key not in ("vhost", "name") and f"{{{key}}}" not in path}
        return refusal(broker, method, path.format(**{key: quote(value) for key, value in one.items()}), body)

    return {f"the route for {section}": route,
            f"an import of {section}": http("POST", "definitions", lambda size: {section: [whole(size)]})}


def queue(fields: Callable[[int], Json]) -> dict[str, Door]:
    return defined("queues", "queues/%2F/{name}", lambda size: {"durable": True, **fields(size)})


def policy(fields: Callable[[int], Json], kind: str = "policies") -> dict[str, Door]:
    return defined(kind.replace("-", "_"), kind + "/%2F/{name}",
                   lambda size: {"pattern": "^none$", "definition": {"max-length": 5}, "apply-to": "queues",
                                 **fields(size)})


def rule(fields: Callable[[int], Json]) -> dict[str, Door]:
    return defined("retry_rules", "retry-rules/%2F/{name}",
                   lambda size: {"pattern": "^none$", "min": 1000, **fields(size)})


def cron_job(fields: Callable[[int], Json]) -> dict[str, Door]:
    return defined("schedules", "schedules/%2F/{name}",
                   lambda size: {"cron": "0 0 29 2 *", "routing_key": "q", **fields(size)})


def arguments(make: Callable[[int], Json]) -> dict[str, Door]:
    return {"AMQP": amqp(lambda wire, size: wire.declare(1, fresh(), make(size))),
            **queue(lambda size: {"arguments": make(size)})}


def setting(argument: str, key: str, value: Callable[[int], object], base: Json = RETRIES) -> dict[str, Door]:
    """A retry or flow setting is an argument of a queue, or a key of a rule."""
    return {**arguments(lambda size: {**base, argument: value(size)}),
            **rule(lambda size: {key: value(size), **({} if base else {"min": None})})}


def pattern_doors(make: Callable[[int], str]) -> dict[str, Door]:
    return {**policy(lambda size: {"pattern": make(size)}),
            **policy(lambda size: {"pattern": make(size)}, "operator-policies"),
            **{"federation by " + name: door for name, door in
               policy(lambda size: {"definition": {"federation-upstream-pattern": make(size)}}).items()},
            **rule(lambda size: {"pattern": make(size)}),
            **defined("permissions", "permissions/%2F/{user}",
                      lambda size: {"user": "kim", "configure": "", "write": "", "read": make(size)}),
            **defined("topic_permissions", "topic-permissions/%2F/{user}",
                      lambda size: {"user": "kim", "exchange": "amq.topic", "write": "", "read": make(size)})}


def nested(depth: int) -> Json:
    return {"a": nested(depth - 1)} if depth > 1 else {"a": 1}


def padded(size: int, document: Json) -> bytes:
    return json.dumps(document).encode().ljust(size)


def message(**fields: object) -> Json:
    return {"routing_key": "q", "properties": {}, "payload": "", "payload_encoding": "string", **fields}


def header_of(broker: Broker, size: int) -> str | None:
    with socket.create_connection((broker.host, broker.http), DEADLINE_S) as client:
        client.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\nX-Padding: ".ljust(size - 4, b"x") + b"\r\n\r\n")
        status = client.recv(100).split()[1].decode()
    return None if status == "200" else status


def header_in_pieces(broker: Broker, size: int) -> str | None:
    """Each piece ends just behind a field, so the HTTP library takes the fields one by one."""
    first, last = b"GET / HTTP/1.1\r\nHost: localhost\r\nX", b": x\r\n\r\n"
    count, rest = divmod(size - len(first) - len(last), 1000)
    with socket.create_connection((broker.host, broker.http), DEADLINE_S) as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(ConnectionError):
            for piece in first, *[b": ".ljust(997, b"x") + b"\r\nX"] * count, b"x" * rest + last:
                client.sendall(piece)
                broker.api("whoami")   # The broker has read the piece by then.
        status = client.recv(100).split()[1].decode()
    return None if status == "200" else status


def frame_of(wire: Wire, size: int) -> None:
    """As in RabbitMQ, the eight bytes around a frame's payload do not count."""
    wire.body_bytes_max = size
    wire.publish(1, "", "nowhere", bytes(size))


def announce(wire: Wire, size: int) -> None:
    """Sends the body only while the broker does not object."""
    wire.method(1, 60, 40, b"\0\0" + short("") + short("nowhere") + b"\0")
    wire.out += struct.pack(">BHIHHQH", 2, 1, 14, 60, 0, size, 0) + b"\xce"
    wire.open(2)
    for at in range(0, size, 100_000):
        part = min(100_000, size - at)
        wire.out += struct.pack(">BHI", 3, 1, part) + bytes(part) + b"\xce"
        wire.flush()


def channels(broker: Broker, count: int) -> str | None:
    with contextlib.closing(Wire(broker.amqp, channel_max=2047)) as wire:
        for number in range(1, count + 1):
            wire.method(number, 20, 10, short(""))
            if isinstance(answer := wire.poll(DEADLINE_S)[0], Closed):
                return answer.text
    return None


def read_stream(wire: Wire, size: int) -> None:
    wire.qos(1, 1)
    wire.call(1, 60, 20, b"\0\0" + short("stream") + short("") + b"\0" + table({"x-stream-filter": "x" * size}),
              (60, 21))


def shovel(prefetch: int) -> Json:
    return {"component": "shovel", "value": {"src-uri": "amqp://", "src-queue": "idle", "dest-uri": "amqp://",
                                             "dest-queue": "q", "src-prefetch-count": prefetch}}


def ids(count: int) -> list[str]:
    return [f"1-0-0-{number}" for number in range(count)]


LIMITS = {
    "the name of a queue": Limit(255, queue(lambda size: {"name": name_of(size)})),
    "the name of an exchange": Limit(255, defined("exchanges", "exchanges/%2F/{name}",
                                                  lambda size: {"name": name_of(size), "type": "direct"})),
    "the name of a user": Limit(255, defined("users", "users/{name}",
                                             lambda size: {"name": name_of(size), "password": "secret", "tags": ""})),
    "the name of a vhost": Limit(255, defined("vhosts", "vhosts/{name}", lambda size: {"name": name_of(size)})),
    "the name of a rule": Limit(255, rule(lambda size: {"name": name_of(size)})),
    "the name of a cron job": Limit(239, cron_job(lambda size: {"name": name_of(size)})),
    "a routing key": Limit(255, {
        **defined("bindings", "bindings/%2F/e/{source}/q/{destination}",
                  lambda size: {"source": "amq.direct", "destination": "q", "routing_key": name_of(size)}, "POST"),
        **cron_job(lambda size: {"routing_key": name_of(size)}),
        "a publish": http("POST", "exchanges/%2F/amq.direct/publish",
                          lambda size: message(routing_key=name_of(size)))}),
    "a pattern": Limit(32_768, pattern_doors(name_of), far=100_000),
    "the depth of a table": Limit(64, {"AMQP": amqp(lambda wire, depth: wire.declare(1, fresh(), nested(depth)))},
                                  far=200),
    "the depth of JSON": Limit(64, {"a route": http("PUT", "global-parameters/deep",
                                                    lambda depth: {"value": nested(depth - 1)}),
                                    "an import": http("POST", "definitions", lambda depth: {"global_parameters": [
                                        {"name": "deep", "value": nested(depth - 3)}]})}),
    "arguments over HTTP": Limit(131_072, queue(lambda size: {"arguments": {"a": "x" * (size - 11)}}), far=1_000_000),
    "a list of delays": Limit(100,
                              setting("x-delayed-retry-delays", "delays", lambda size: ",".join(["1s"] * size), {})),
    "the jitter": Limit(100, setting("x-delayed-retry-jitter", "jitter", int)),
    "the failures of a breaker": Limit(100, setting("x-breaker-failures", "breaker_failures", int)),
    "the count of a rate": Limit(1_000_000, setting("x-rate-limit", "rate", lambda size: f"{size}/s")),
    "the burst of a rate": Limit(1_000_000, setting("x-rate-limit", "rate", lambda size: f"1/s burst {size}")),
    "the exceptions of a rule": Limit(1000, rule(lambda size: {"except": [fresh() for _ in range(size)]})),
    "the payload of a cron job": Limit(65_536, cron_job(lambda size: {"payload": "x" * size}), says="64 KiB"),
    "the prefetch of a shovel": Limit(65_535, defined("parameters", "parameters/{component}/%2F/{name}", shovel)),
    "the filter of a stream": Limit(16_384, {"AMQP": amqp(read_stream)}, says="16 KiB", far=100_000),
    "the note of a pause": Limit(1024, {"HTTP": http("PUT", "queues/%2F/q/pause", lambda size: {"note": "x" * size})}),
    "the days of a pause": Limit(49,
                                 {"HTTP": http("PUT", "queues/%2F/q/pause", lambda size: {"duration": f"{size}d"})}),
    "waiting messages that are added": Limit(1000, {"HTTP": http(
        "POST", "queues/%2F/q/delayed", lambda size: {"messages": [{"payload": "", "delay_ms": 3_600_000}] * size})}),
    "the ids of waiting messages": Limit(10_000, {"HTTP": http("POST", "queues/%2F/q/delayed/drop",
                                                               lambda size: {"ids": ids(size)})}, far=50_000),
    "the ids in a filter": Limit(1000, {"HTTP": http("POST", "messages/%2F/drop",
                                                     lambda size: {"filter": {"id": ids(size)}, "dry_run": True})}),
    "a page of a list": Limit(10_000, {"HTTP": http("GET", "queues?page=1&page_size={size}")}),
    "a page of messages": Limit(500, {"HTTP": http("GET", "messages?limit={size}")}),
    "a page of the audit record": Limit(500, {"HTTP": http("GET", "audit?limit={size}")}),
    "a page of a stream": Limit(10_000,
                                {"HTTP": http("POST", "queues/%2F/stream/stream", lambda size: {"count": size})}),
    "a list of groups": Limit(1000, {"HTTP": http("GET", "queues/%2F/grouped/groups?count={size}")}),
    "the preview of a cron job": Limit(100, {"HTTP": http("GET", "schedule-preview?cron=0+0+*+*+*&count={size}")}),
    "the header of a request": Limit(32_768, {"HTTP": header_of, "HTTP in pieces": header_in_pieces}, says="431",
                                     far=60_000),
    "the body of a request": Limit(MIB, {"HTTP": http("PUT", "queues/%2F/idle",
                                                      lambda size: padded(size, {"durable": True}))},
                                   far=2 * MIB),
    "a body with definitions or messages": Limit(MEMORY_LIMIT_BYTES // 32, {
        "an import": http("POST", "definitions", lambda size: padded(size, {"queues": []})),
        "a publish": http("POST", "exchanges/%2F/amq.direct/publish", lambda size: padded(size, message()))},
                                                 far=6 * MIB),
    "frame_max": Limit(131_072, {"AMQP": amqp(frame_of)}, says="501", far=140_000),
    "channel_max": Limit(2047, {"AMQP": channels}),
    "max_message_bytes": Limit(128 * MIB, {"AMQP": amqp(announce)}),
}

COSTLY_PATTERNS = {
    "repetitions": "a{1,999}" * 40,
    "more repetitions": "a{1,999}" * 2500,
    "as many repetitions as RE2 gets": "a{1,999}" * 4,
    "nested repetitions": "(a{1,31}){1,32}" * 100,
    "a repeated long group": "(" + ".*a" * 1000 + "){1000}",
    "repetitions behind a quotation": r"\Q[\E" + "a{1,999}" * 100,
    "classes of Unicode": r"\pL" * 4000,
    "wide ranges in any case": "(?i)(?!x)é" + r"[\x{100}-\x{10ffff}]" * 300,
    "many short choices": "|".join(map("".join, itertools.product("abcdefghijklmnopq", repeat=3))),
    "many optional parts": "(a|)" * 3000 + "c",
    "long steps": "(?!x)(a|a?)+" + r"\B" * 3000 + "c",
}


@pytest.fixture
def small(broker: Broker) -> Iterator[Broker]:
    with SmallMachine(broker, 256):
        broker.flags += ["--workers", "2"]
        broker.start().api("definitions", {
            "users": [{"name": "kim", "password": "secret", "tags": ""}],
            "queues": [{"vhost": "/", "name": "q", "arguments": RETRIES}, {"vhost": "/", "name": "idle"},
                       {"vhost": "/", "name": "grouped", "arguments": {"x-group-by": "routing-key"}},
                       {"vhost": "/", "name": "stream", "arguments": {"x-queue-type": "stream"}}]})
        yield broker
        check("memory alarm" not in broker.log(), "a request raised the memory alarm")


def within_budget(broker: Broker, door: Door, size: int, what: str) -> str | None:
    before_s = broker.cpu_seconds()
    answer = door(broker, size)
    cost_s = broker.cpu_seconds() - before_s
    check(cost_s <= BUDGET_S, f"{what} took {cost_s:.1f} s of CPU time")
    return answer


def test_each_limit_from_both_sides(small: Broker) -> None:
    faults = []
    for name, limit in LIMITS.items():
        for way, door in limit.doors.items():
            for size in limit.most, limit.most + 1, limit.far or 10 * limit.most:
                what = f"{name} of {size} through {way}"
                answer = within_budget(small, door, size, what)
                if size == limit.most and answer is not None:
                    faults.append(f"{what} was refused: {answer[:300]}")
                elif size > limit.most and (limit.says or str(limit.most)) not in (answer or "").replace(",", ""):
                    faults.append(f"{what} got: {answer and answer[-300:]}")
    check(not faults, "\n".join(faults))


@pytest.mark.parametrize("name", COSTLY_PATTERNS)
def test_a_costly_pattern_is_cheap_or_refused(small: Broker, name: str) -> None:
    pattern = COSTLY_PATTERNS[name]
    small.api("definitions", {"queues": [{"vhost": "/", "name": "a" * size + "b"} for size in range(200, 250)]})
    text = quote(pattern).replace("%7B", "{{").replace("%7D", "}}").replace("%2C", ",").replace("%7C", "|")
    doors = {**pattern_doors(lambda _: pattern),
             "a filter": http("GET", "queues?columns=name&use_regex=true&name=" + text)}
    for way in "a filter", "the route for policies", "an import of retry_rules", "the route for permissions":
        answer = within_budget(small, doors[way], 0, way)
        check(answer is None or "too large" in answer or "too long" in answer, f"{way}: {answer and answer[-200:]}")


def test_many_large_patterns_do_not_fill_the_memory(small: Broker) -> None:
    policies = [{"vhost": "/", "name": fresh(), "pattern": "^" + fresh() + "é" + "." * 20_000,
                 "definition": {"max-length": 5}}
                for _ in range(100)]
    answer = refusal(small, "POST", "definitions", {"policies": policies})
    check("memory_limit_bytes" in (answer or ""), answer)


def test_showing_many_consumers_needs_little_memory(small: Broker) -> None:
    count, wire = 15_000, connect(small)
    for _ in range(count):
        wire.method(1, 60, 20, b"\0\0" + short("idle") + short(fresh()) + b"\x08" + table(None), flush=False)
    wire.depth(1, "idle")
    before_mib = small.peak_mib()
    paths = ["queues/%2F/idle", "channels/" + quote(small.api("channels")[0]["name"])] * 2
    with ThreadPoolExecutor(len(paths)) as threads:
        for shown in threads.map(small.api, paths):
            check(len({one["consumer_tag"] for one in shown["consumer_details"]}) == count, "consumers are missing")
    check(small.peak_mib() - before_mib < 40, f"the peak rose from {before_mib:.0f} to {small.peak_mib():.0f} MiB")
    few = small.api("queues/%2F/idle?columns=consumer_details&consumer_details_max=2")
    check(list(few) == ["consumer_details"] and len(few["consumer_details"]) == 2, few)
