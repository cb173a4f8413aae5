"""Large messages and long transactions in 128 MiB of memory, with default settings (docs/reference/operations.md).

    tools/test tests/fault/large_messages.py [-k NAME]

TARRY_TEST_FULL_SIZE=1 also times commits of up to 4 GB.
"""
import base64
import functools
import random
import shutil
import socket
import struct
import subprocess
import threading
import time
from pathlib import Path
from typing import Any, Callable

import pytest

from harness import DUMP, Broker, cases, check, parameter, until
from harness.client import connect, receive
from harness.shims import faulty_disk, set_fault
from harness.small_machine import SmallDisk, SmallMachine
from harness.wire import Closed, Confirm, Gone, Returned, Wire, short, table

pytestmark = pytest.mark.faults

MB = 1_000_000
TO_DEAD: dict[str, Any] = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}


def body_of(size: int, seed: int = 0) -> bytes:
    """The period is prime, so a misplaced frame or block changes the result."""
    return (random.Random(seed).randbytes(100_003) * (size // 100_003 + 1))[:size]


def body_files(broker: Broker) -> list[Path]:
    return list(Path(broker.data, "bodies").glob("*"))


def wait_for_no_files(broker: Broker) -> None:
    until(lambda: not body_files(broker), "body files are left over")


def next_event(wire: Wire, *kinds: type) -> Any:
    def arrived() -> Any:
        events = wire.take_early() + wire.poll(0.5)
        found = next((event for event in events if isinstance(event, kinds)), None)
        wire.early.extend(event for event in events if event is not found)
        return found

    return until(arrived, f"none of {kinds} arrived", pause_s=0)


def publish(broker: Broker, exchange: str, key: str, body: bytes, **options: Any) -> str:
    """Returns "" for a confirm, or the text of the refusal."""
    wire = connect(broker)
    wire.confirm(1)
    wire.publish(1, exchange, key, body, flush=True, **options)
    answer = next_event(wire, Confirm, Closed)
    wire.close()
    return str(answer.text) if isinstance(answer, Closed) else "" if answer.ok else "nack"


def store(broker: Broker, exchange: str, key: str, body: bytes, **options: Any) -> None:
    refusal = publish(broker, exchange, key, body, **options)
    check(not refusal, refusal)


def expect(broker: Broker, queue: str, bodies: list[bytes], reject: bool = False) -> None:
    """Takes the given messages from the queue, one after the other."""
    wire = connect(broker)
    for body in bodies:
        until(lambda: wire.depth(1, queue), f"{queue} stays empty")
        wire.method(1, 60, 70, b"\0\0" + short(queue) + b"\0")
        [got] = receive(wire, 1)
        check(got.body == body, f"{queue} has delivered another body")
        if reject:
            wire.nack(1, got.tag)
        else:
            wire.ack(1, got.tag)
    wire.depth(1, queue)
    wire.close()


def bind(wire: Wire, queue: str, exchange: str) -> None:
    wire.declare(1, queue)
    wire.call(1, 50, 20, b"\0\0" + short(queue) + short(exchange) + short("") + b"\0" + table(None), (50, 21))


def crash(broker: Broker) -> None:
    check(not broker.kill(), "the broker had ended by itself")
    broker.start()


def largest_messages(broker: Broker) -> None:
    bodies = [body_of(100 * MB, 1), b"small", body_of(128 << 20, 2)]
    connect(broker.start()).declare(1, "q")
    for body in bodies:
        store(broker, "", "q", body)
    crash(broker)
    wire = connect(broker)
    wire.consume(1, "q", no_ack=True)
    check([got.body for got in receive(wire, 3)] == bodies, "the bodies differ")
    wait_for_no_files(broker)


def moves(broker: Broker) -> None:
    body, wire = body_of(20 * MB), connect(broker.start())
    wire.declare(1, "dead")
    wire.declare(1, "q", {"x-delayed-retry-min": 1, "x-delivery-limit": 1, **TO_DEAD})
    store(broker, "", "q", body)
    files = body_files(broker)
    expect(broker, "q", [body, body], reject=True)
    until(lambda: wire.depth(1, "dead"), "there is no dead letter")
    check(broker.stop() == 0, "the stop failed")
    broker.start().api("queues/%2F/dead/redrive", {"target": "origin"})
    check(body_files(broker) == files, "the body was copied")
    expect(broker, "q", [body])

    wire = connect(broker)
    broker.request("PUT", "/api/exchanges/%2F/later",
                   {"type": "x-delayed-message", "durable": True, "arguments": {"x-delayed-type": "fanout"}})
    bind(wire, "dead", "later")
    wire.declare(1, "expiring", {"x-message-ttl": 100, **TO_DEAD})
    store(broker, "later", "", body, headers={"x-delay": 200})
    store(broker, "", "expiring", body)
    crash(broker)
    expect(broker, "dead", [body, body])
    wire = connect(broker)
    wire.declare(1, "full", {"x-max-length-bytes": MB, "x-overflow": "reject-publish-dlx", **TO_DEAD})
    check(publish(broker, "", "full", body) == "nack", "x-max-length-bytes ignores the body")
    expect(broker, "dead", [body])
    wire.publish(1, "", "nowhere", body, mandatory=True, flush=True)
    check(next_event(wire, Returned).body == body, "another body was returned")
    wait_for_no_files(broker)


def fan_out(broker: Broker) -> None:
    body, wire = body_of(250_000), connect(broker.start())
    for n in range(600):
        bind(wire, f"q{n}", "amq.fanout")
    store(broker, "amq.fanout", "", body, persistent=False)
    check(len(body_files(broker)) == 1, "the queues do not share one file")
    expect(broker, "q599", [body])
    broker.request("DELETE", "/api/vhosts/%2F")
    wait_for_no_files(broker)


def unfinished_messages(broker: Broker) -> None:
    wire = Wire(broker.start().amqp, channel_max=1000)
    wire.declare(wire.open(), "q")
    body = body_of(262_000)
    for channel in range(2, 1001):
        wire.publish(wire.open(channel), "", "q", body, persistent=False)
        del wire.out[-(len(body) - 131_064 + 8):]  # the second body frame
    check(wire.depth(1, "q") == 0 and body_files(broker), "the unfinished messages are not in files")
    wire.close()
    wait_for_no_files(broker)


def management(broker: Broker) -> None:
    body = body_of(20 * MB)
    connect(broker.start()).declare(1, "q", {"x-delayed-retry-min": 3_600_000})
    store(broker, "", "q", body)
    refusal = broker.request("POST", "/api/queues/%2F/q/get", {"ackmode": "ack_requeue_false"}).body
    check("memory_limit_bytes" in refusal["reason"], refusal)
    [got] = broker.api("queues/%2F/q/get", {"ackmode": "reject_requeue_true", "truncate": 50_000})
    [waiting] = until(lambda: broker.api("queues/%2F/q/delayed?payload_bytes=50000")["items"], "nothing waits")
    for shown in (got, waiting):
        check(shown["payload_bytes"] == len(body), shown["payload_bytes"])
        check(base64.b64decode(shown["payload"])[:49_990] == body[:49_990], "the payload differs")

    connect(broker).declare(1, "saved")
    store(broker, "", "saved", body)
    broker.api("backup", {"directory": broker.dir + "/copy"})
    until(lambda: broker.api("backup")["state"] == "done", "the backup does not finish")
    broker.kill()
    shutil.rmtree(broker.data)
    Path(broker.dir, "copy").rename(broker.data)
    expect(broker.start(), "saved", [body])


def damaged_body(broker: Broker) -> None:
    wire = connect(broker.start())
    wire.declare(1, "q")
    store(broker, "", "q", body_of(5 * MB))
    store(broker, "", "q", b"next")
    [path] = body_files(broker)
    with open(path, "r+b") as file:
        file.seek(4 * MB)
        file.write(b"damage")
    dump = subprocess.run([DUMP, broker.data], capture_output=True, text=True)
    check(f"DAMAGE {path} is damaged" in dump.stdout, dump.stdout)
    expect_cut(wire, "q")
    wire = connect(broker)
    wire.consume(1, "q")
    check(receive(wire, 1)[0].body == b"next", "the damaged message was delivered")
    until(lambda: "1 message skipped" in broker.log(), "the log does not report the damage")


def expect_cut(wire: Wire, queue: str) -> None:
    try:
        wire.consume(1, queue)
        receive(wire, 1)
    except Gone:
        return
    raise AssertionError("a message that cannot be read was delivered")


def unreadable_body(broker: Broker) -> None:
    body, wire = body_of(MB), connect(broker.start())
    wire.declare(1, "q", {"x-delivery-limit": 0})
    store(broker, "", "q", body)
    [path] = body_files(broker)
    away = path.rename(broker.dir + "/away")
    expect_cut(wire, "q")
    wire = connect(broker)
    wire.consume(1, "q")
    until(lambda: broker.api("overview")["read_alarm"], "there is no read alarm")
    away.rename(path)
    check(receive(wire, 1)[0].body == body, "the body differs")


def failed_sync(broker: Broker) -> None:
    broker.environment = faulty_disk(broker, "0")
    connect(broker.start()).declare(1, "q")
    store(broker, "", "q", body_of(MB))
    set_fault(broker, "Y")
    refusal = publish(broker, "", "q", body_of(MB))
    check("Input/output error" in refusal, refusal)


def failed_copy(broker: Broker) -> None:
    broker.environment = faulty_disk(broker, "0")
    body, wire = body_of(MB), connect(broker.start())
    wire.declare(1, "dead", {"x-queue-type": "quorum"})
    wire.declare(1, "q", TO_DEAD, durable=False)
    store(broker, "", "q", body, persistent=False)
    wire.consume(1, "q")
    [got] = receive(wire, 1)
    set_fault(broker, "E")
    wire.nack(1, got.tag, requeue=False)
    until(lambda: "writes to it fail" in broker.log(), "the letter is not held")
    set_fault(broker, "0")
    expect(broker, "dead", [body])
    wait_for_no_files(broker)


def no_room(broker: Broker) -> None:
    with SmallDisk(broker, 100) as disk:
        wire = connect(broker.start())
        wire.declare(1, "q")
        if not disk.real:
            disk.fill()
        cause = "disk_free_min_bytes" if disk.real else "No space left"
        wire.call(1, 90, 10, b"", (90, 11))
        publish_many(wire, 1000, 70_000)
        for refusal in (next_event(wire, Closed).text, publish(broker, "", "q", body_of(70 * MB))):
            check(cause in refusal, refusal)
        wait_for_no_files(broker)
        disk.make_room()
        store(broker, "", "q", body_of(20 * MB))
        check(connect(broker).depth(1, "q") == 1, "a refused message was stored")


def full_disk(broker: Broker) -> None:
    broker.flags += ["--disk-free-min-bytes", str(10 * MB)]
    with SmallDisk(broker, 100) as disk:
        bodies = [body_of(15 * MB, seed) for seed in range(3)]
        connect(broker.start()).declare(1, "q")
        for body in bodies:
            store(broker, "", "q", body)
        broker.kill()
        disk.fill()
        broker.start()
        disk.fill()
        expect(broker, "q", bodies[:1])
        until(lambda: len(body_files(broker)) == 2, "the consumer has made no room")
        if not disk.real:
            disk.make_room()
        until(lambda: not broker.api("overview").get("disk_alarm_reason"), "the alarm does not end")
        check(broker.stop() == 0, "the stop failed")
        expect(broker.start(), "q", bodies[1:])


def commit_on_a_small_disk(broker: Broker) -> None:
    with SmallDisk(broker, 200):
        wire = begin_transaction(broker.start(), 110_000, 1000)
        wire.call(1, 90, 20, b"", (90, 21))
        check(wire.depth(1, "q") == 110_000, "the commit is incomplete")


def written_by_a_larger_machine(broker: Broker) -> None:
    bodies = [body_of(100 * MB), b"small"]
    with Broker(None, "--large-message-bytes", str(200 * MB), "--memory-limit-bytes", str(4000 * MB)) as larger:
        connect(larger).declare(1, "q")
        store(larger, "", "q", bodies[0])
        check(not body_files(larger) and not larger.kill(), "the body is not in its segment")
        Path(larger.data).rename(broker.data)
    store(broker.start(), "", "q", bodies[1])
    expect(broker, "q", bodies)
    wait_for_no_files(broker)


def publish_many(wire: Wire, count: int, size: int) -> None:
    batch = 1000 if size <= 1000 else 1
    wire.publish(1, "", "q", body_of(size))
    frames, wire.out = bytes(wire.out) * batch, bytearray()
    for _ in range(count // batch):
        wire.s.sendall(frames)


def begin_transaction(broker: Broker, count: int, size: int) -> Wire:
    wire = connect(broker)
    wire.declare(1, "q")
    wire.call(1, 90, 10, b"", (90, 11))
    publish_many(wire, count, size)
    check(wire.depth(1, "q") == 0, "messages are visible before the commit")
    return wire


def long_commit(broker: Broker, count: int, size: int, timed: bool = False) -> None:
    neighbour, waits, done = connect(broker.start()), [], threading.Event()
    neighbour.declare(1, "neighbour")
    neighbour.confirm(1)

    def publish_beside() -> None:
        while not done.wait(0.05):
            begun = time.monotonic()
            neighbour.publish(1, "", "neighbour", b"x", flush=True)
            next_event(neighbour, Confirm)
            waits.append(time.monotonic() - begun)

    thread = threading.Thread(target=publish_beside, daemon=True)
    thread.start()
    wire = begin_transaction(broker, count, size)
    begun = time.monotonic()
    wire.call(1, 90, 20, b"", (90, 21), timeout=300)
    seconds = time.monotonic() - begun
    done.set()
    thread.join()
    if timed:
        print(f"commit {seconds:.1f} s, slowest confirm {max(waits) * 1000:.0f} ms, peak {broker.peak_mib():.0f} MiB")
        check(max(waits) < 1, "the neighbour waited for a second")
    crash(broker)
    check(connect(broker).depth(1, "q") == count, "the commit is incomplete")
    expect(broker, "q", [body_of(size)])


def interrupted_transactions(broker: Broker) -> None:
    count = 500_000
    begin_transaction(broker.start(), count, 100).close()
    wait_for_no_files(broker)
    wire = begin_transaction(broker, count, 100)
    crash(broker)
    wait_for_no_files(broker)

    wire, watcher = begin_transaction(broker, count, 100), connect(broker)
    wire.method(1, 90, 20)
    until(lambda: watcher.depth(1, "q"), "the commit does not begin", pause_s=0.02)
    wire.s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    wire.close()
    check(broker.stop() == 0, "the stop failed")
    check(connect(broker.start()).depth(1, "q") == count, "the commit was applied in part")


CASES: dict[str, Callable[[Broker], None]] = {
    "messages of 100 MB and 128 MiB survive a kill": largest_messages,
    "a body file follows every move of its message": moves,
    "600 queues share one body": fan_out,
    "999 unfinished messages fit": unfinished_messages,
    "the HTTP API shows and backs up large messages": management,
    "a damaged body is never delivered": damaged_body,
    "an unreadable body costs no attempt": unreadable_body,
    "a body whose sync fails is not confirmed": failed_sync,
    "a dead letter waits while its body cannot be copied for a quorum queue": failed_copy,
    "what the disk cannot take is refused": no_room,
    "consuming a large message makes room on a full disk": full_disk,
    "a commit needs no room for a second copy": commit_on_a_small_disk,
    "a large record from a larger machine is delivered": written_by_a_larger_machine,
    "a million publishes are committed": functools.partial(long_commit, count=MB, size=100),
    "an interrupted transaction leaves all or nothing": interrupted_transactions,
}
TIMED: dict[str, Callable[[Broker], None]] = {
    f"timed commit of {count} x {size} bytes": functools.partial(long_commit, count=count, size=size, timed=True)
    for count, size in ((MB, 100), (10 * MB, 100), (40_000, 100_000), (4_000, MB), (40, 100 * MB))
    if parameter("full_size", 0)}


@cases({**CASES, **TIMED}, marks=dict.fromkeys(TIMED, pytest.mark.alone))
def test(case, broker):
    broker.flags += ["--shutdown-timeout-ms", "50000"]
    with SmallMachine(broker, 128, descriptors=256):
        case(broker)
