"""Unusual requests must neither stop the broker nor keep it from starting again (src/INVARIANTS.md).

    tools/test tests/fault/odd_requests.py [-k NAME]
"""
import concurrent.futures
import os
import resource
import socket

import pytest

from harness import DEADLINE_S, Broker, DidNotStart, cases, check, until
from harness.client import connect
from harness.wire import Gone, Wire, short, table

pytestmark = pytest.mark.faults

MIB = 1 << 20


def restart(broker: Broker) -> None:
    check(broker.stop() == 0, "the broker did not stop cleanly")
    broker.start()


def bind_headers(wire: Wire, arguments: dict[str, object]) -> None:
    wire.call(1, 50, 20, b"\0\0" + short("q") + short("amq.headers") + short("") + b"\0" + table(arguments), (50, 21))


def nan_binding_expires(broker: Broker) -> None:
    wire = connect(broker.start())
    wire.declare(1, "q")
    bind_headers(wire, {"rate": float("nan")})
    wire.close()
    restart(broker)
    broker.request("PUT", "/api/policies/%2F/p", {"pattern": "q", "definition": {"expires": 1}})
    until(lambda: broker.request("GET", "/api/queues/%2F/q").status == 404, "the queue does not expire")
    restart(broker)


def deepest_arguments(broker: Broker) -> None:
    arguments: dict[str, object] = {}
    for _ in range(63):
        arguments = {"a": arguments}
    wire = connect(broker.start())
    wire.declare(1, "q", arguments)
    bind_headers(wire, arguments)
    wire.close()
    restart(broker)
    check(broker.request("GET", "/api/queues/%2F/q").body["arguments"] == arguments, "the arguments changed")


def deep_definitions_file(broker: Broker) -> None:
    path = os.path.join(broker.dir, "definitions.json")
    with open(path, "w") as file:
        file.write('{"global_parameters": [{"name": "p", "value": ' + "[" * 200_000 + "]" * 200_000 + "}]}")
    broker.flags = ["--load-definitions", path]
    check("nested more than" in broker.refused_start(), "the refusal does not name the depth")


def exchange_chain(broker: Broker) -> None:
    """The small stack lets a chain of a few thousand exchanges show a recursion."""
    broker.limits[resource.RLIMIT_STACK] = MIB
    wire = connect(broker.start())
    auto_delete_no_wait, length = bytes([4 | 16]), 5000
    for n in range(length):
        wire.method(1, 40, 10, b"\0\0" + short(f"x{n}") + short("fanout") + auto_delete_no_wait + table(None))
    for n in range(1, length):
        wire.method(1, 40, 30, b"\0\0" + short(f"x{n - 1}") + short(f"x{n}") + short("") + b"\1" + table(None))
    wire.call(1, 40, 20, b"\0\0" + short("x0") + b"\0", (40, 21))
    left = [x["name"] for x in broker.request("GET", "/api/exchanges").body if x["auto_delete"]]
    check(not left, f"{len(left)} exchanges are left")


def long_trailer(broker: Broker) -> None:
    broker.start()
    for size, status in ((60_000, b" 200 "), (70_000, b" 400 ")):
        with socket.create_connection(("127.0.0.1", broker.http), DEADLINE_S) as client:
            client.sendall(b"GET / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nA: "
                           + b"a" * size + b"\r\n\r\n")
            line = client.makefile("rb").readline()
            check(status in line, line)


def last_chunk_in_pieces(broker: Broker) -> None:
    """Boost 1.81 has an assertion that fails for it."""
    broker.start()
    with socket.create_connection(("127.0.0.1", broker.http), DEADLINE_S) as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for piece in b"GET / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n", b"0\r\n", b"\r", b"\n":
            client.sendall(piece)
            until(lambda: not broker.unread_bytes(broker.http), "the broker does not read")
        line = client.makefile("rb").readline()
        check(b" 200 " in line, line)


def park(broker: Broker, count: int, arguments: dict[str, object]) -> None:
    wire = connect(broker.start())
    wire.declare(1, "dead")
    wire.declare(1, "q", {"x-delayed-retry-min": 1000, "x-dead-letter-exchange": "",
                          "x-dead-letter-routing-key": "dead", **arguments})
    message = {"payload": "m", "delay_ms": 7_200_000, "properties": {"delivery_mode": 2}}
    for _ in range(count // 100):
        reply = broker.request("POST", "/api/queues/%2F/q/delayed", {"messages": [message] * 100})
        check(reply.status == 200, reply.text)


def act_on_all(broker: Broker, act: str) -> int:
    return int(broker.request("POST", "/api/queues/%2F/q/delayed/" + act, {"all": True}).body["affected"])


def never_delivered(broker: Broker) -> None:
    park(broker, 100, {"x-message-ttl": 3_600_000})
    check(act_on_all(broker, "redeliver") == 100, "not all messages were redelivered")


def concurrent_acts(broker: Broker) -> None:
    park(broker, 10_000, {})
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        affected = sum(pool.map(lambda _: act_on_all(broker, "dead-letter"), range(4)))
    dead = connect(broker).depth(1, "dead")
    check(affected == dead == 10_000, f"{affected} messages were affected, and {dead} arrived")


def no_threads(broker: Broker) -> None:
    """A new thread fails because its stack does not fit into the address space that is left."""
    broker.limits[resource.RLIMIT_STACK] = 512 * MIB
    broker.flags = ["--workers", "1"]
    broker.start()
    broker.request("PUT", "/api/users/b", {
        "password_hash": "$2b$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW",
        "hashing_algorithm": "bcrypt", "tags": ""})
    broker.request("PUT", "/api/permissions/%2F/b", {"configure": "", "write": "", "read": ""})
    backup = {"directory": os.path.join(broker.dir, "backup")}
    before = resource.prlimit(broker.pid, resource.RLIMIT_AS)
    resource.prlimit(broker.pid, resource.RLIMIT_AS, (broker.status("VmSize") * 1024 + 384 * MIB, before[1]))
    reply = broker.request("POST", "/api/backup", backup)
    check("cannot start a thread" in reply.text, reply.text)
    try:
        Wire(broker.amqp, user="b", password="secret")
        raise AssertionError("the password was checked without a thread")
    except Gone:
        check("could not check a bcrypt password" in broker.log(), "the log does not say why the login failed")
    resource.prlimit(broker.pid, resource.RLIMIT_AS, before)
    Wire(broker.amqp, user="b", password="secret").close()
    check(broker.request("POST", "/api/backup", backup).status == 202, "the second backup is refused")


def few_threads_at_start(broker: Broker) -> None:
    """Each start has room for one more thread's stack than the one before, until it has enough."""
    broker.flags = ["--workers", "2"]
    broker.environment = {"MALLOC_ARENA_MAX": "1"}
    other_bytes = broker.start().status("VmPeak") * 1024
    broker.stop()
    broker.limits[resource.RLIMIT_STACK] = 512 * MIB
    for threads in range(32):
        broker.limits[resource.RLIMIT_AS] = other_bytes + (128 + threads * 512) * MIB
        try:
            broker.start()
            return
        except DidNotStart:
            check(broker.process.returncode == 2, f"start {threads} hangs or crashes: {broker.process.returncode}")
    raise AssertionError("the broker never starts")


CASES = (
    ("a queue with a NaN in a stored binding expires", nan_binding_expires),
    ("arguments of the greatest depth survive a restart", deepest_arguments),
    ("a deeply nested definitions file is refused", deep_definitions_file),
    ("a long chain of auto-delete exchanges is deleted", exchange_chain),
    ("an oversized HTTP trailer is refused", long_trailer),
    ("the last chunk of a request arrives in pieces", last_chunk_in_pieces),
    ("a message that was parked beyond its TTL is redelivered", never_delivered),
    ("concurrent requests dead-letter each waiting message once", concurrent_acts),
    ("a backup and a login fail while no thread can start", no_threads),
    ("a start that gets too few threads is refused", few_threads_at_start),
)


@cases(CASES)
def test(case, broker):
    case(broker)
