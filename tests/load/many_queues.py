"""Measures a broker that has very many durable queues with one persistent message of 100 bytes in each.

It prints the rate of confirmed publishes, the times of HTTP requests, the confirms of a neighbour during a scrape and
during changes of a policy and a retry rule, the disk space, and the times to stop and to start. It fails if a
message is lost, an answer is wrong or a queue takes too much memory, but never because the broker is slow. The data
directory is below TMPDIR. docs/performance.md has the figures.

    tools/test tests/load/many_queues.py
    TARRY_TEST_QUEUES=100000 TARRY_TEST_BATCH=1000 tools/test tests/load/many_queues.py -n 0 -s --timeout 0
"""
import functools
import os
import re
import statistics
import struct
import time
from typing import Callable, Iterator

import pytest

from harness import Broker, Http, cases, check, parameter
from harness.client import connect
from harness.wire import Confirm, Delivery, Unconfirmed, Wire, short, table
from neighbours import measure

pytestmark = pytest.mark.load

QUEUES = parameter("queues", 500)
BATCH = parameter("batch", 200)   # the messages in each confirmed batch
PATIENCE_S = 600
PAGE_SIZE = 100
BODY_BYTES = 100
CONFIRM_FRAME = struct.Struct(">7xHHQ?x")   # class, method, delivery tag, multiple
DURABLE_NO_WAIT = b"\x12"


def show(title: str, figure: str) -> None:
    print(f"{title:52} {figure}", flush=True)


def seconds_of(work: Callable[[], object]) -> float:
    start = time.monotonic()
    work()
    return time.monotonic() - start


def batches(names: list[str], size: int) -> Iterator[list[str]]:
    return (names[first:first + size] for first in range(0, len(names), size))


def body_of(queue: str, turn: int) -> bytes:
    return f"{queue} {turn} ".encode().ljust(BODY_BYTES, b".")


def declare(broker: Broker, names: list[str]) -> None:
    wire = connect(broker)
    for batch in batches(names, 1000):
        for name in batch[:-1]:
            wire.method(1, 50, 10, b"\0\0" + short(name) + DURABLE_NO_WAIT + table(None), flush=False)
        wire.declare(1, batch[-1])
    wire.close()


def send_confirmed(wire: Wire, encoded: list[tuple[int, bytearray]]) -> None:
    """Sends each batch when the one before it is confirmed. It bypasses Wire's parser, which would limit the rate."""
    unconfirmed, received = Unconfirmed(), b""
    wire.s.settimeout(PATIENCE_S)
    for count, frames in encoded:
        wire.s.sendall(frames)
        unconfirmed.sent += count
        while len(unconfirmed) > 0:
            more = wire.s.recv(1 << 18)
            check(more, "the broker closed the publisher's connection")
            received += more
            whole = len(received) - len(received) % CONFIRM_FRAME.size
            for class_id, method_id, tag, multiple in CONFIRM_FRAME.iter_unpack(received[:whole]):
                if (class_id, method_id) != (60, 80):
                    raise AssertionError(f"the publisher got method {class_id}.{method_id} instead of basic.ack")
                unconfirmed.settle(Confirm(tag, multiple, True))
            received = received[whole:]


def publish(broker: Broker, names: list[str], turn: int, batch_size: int) -> float:
    """Publishes one message to each queue, and returns the rate."""
    wire = connect(broker)
    wire.confirm(1)
    encoded = []
    for batch in batches(names, batch_size):
        for name in batch:
            wire.publish(1, "", name, body_of(name, turn))
        encoded.append((len(batch), wire.out))
        wire.out = bytearray()
    seconds = seconds_of(lambda: send_confirmed(wire, encoded))
    wire.close()
    return len(names) / seconds


def get_from_each(wire: Wire, names: list[str]) -> list[Delivery]:
    for name in names:
        wire.method(1, 60, 70, b"\0\0" + short(name) + b"\1", flush=False)
    wire.flush()
    answers: list[Delivery] = []
    while len(answers) < len(names):
        events = wire.poll(PATIENCE_S)
        check(events and all(isinstance(event, Delivery) for event in events),
              f"a message is missing in one of the queues from {names[0]} to {names[-1]}")
        answers += events
    return answers


def take_messages(broker: Broker, names: list[str], turn: int) -> None:
    """Checks and removes the message of each queue. After a kill, the one that was taken before may precede it."""
    wire = connect(broker)
    for batch in batches(names, 1000):
        got = dict(zip(batch, get_from_each(wire, batch)))
        again = [name for name in batch if got[name].body == body_of(name, turn - 1)]
        got.update(zip(again, get_from_each(wire, again)))
        for name in batch:
            check(got[name].body == body_of(name, turn), f"{name} has the message {got[name].body!r}")
    wire.close()


def measure_page(broker: Broker, title: str, path: str, ordered: list[str], total: int) -> None:
    """Requests the middle page of a list that must have the queues `ordered`."""
    number = len(ordered) // PAGE_SIZE // 2 + 1
    expected = ordered[(number - 1) * PAGE_SIZE:number * PAGE_SIZE]
    times = []
    for _ in range(5):
        start = time.monotonic()
        page = broker.api(f"{path}page={number}&page_size={PAGE_SIZE}")
        times.append(time.monotonic() - start)
        check([(queue["name"], queue["messages"]) for queue in page["items"]] == [(name, 1) for name in expected],
              f"{path} has the wrong queues")
        check((page["filtered_count"], page["total_count"]) == (len(ordered), total), f"{path} has the wrong counts")
    show(title, f"median {statistics.median(times) * 1000:,.0f} ms, slowest {max(times) * 1000:,.0f} ms")


def measure_pages(broker: Broker, names: list[str]) -> None:
    ordered, total = sorted(names), len(names)
    measure_page(broker, "one page of /api/queues", "queues?", ordered, total)
    measure_page(broker, "  of one vhost, in reverse", "queues/%2F?sort=name&sort_reverse=true&", ordered[::-1], total)
    measure_page(broker, "  by messages, two columns", "queues?sort=messages&columns=name,messages&", ordered, total)
    measure_page(broker, "  by a rate", "queues?sort=message_stats.ack_details.rate&", ordered, total)
    measure_page(broker, "  filtered by name", "queues?name=0&", [name for name in ordered if "0" in name], total)


def scrape(broker: Broker, pieces: list[bytes]) -> None:
    """Reads in pieces, because one large allocation would stall the neighbour's thread."""
    connection = Http(broker.http, timeout=PATIENCE_S).connect()
    connection.request("GET", "/metrics/per-object", headers={"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q="})
    reply = connection.getresponse()
    check(reply.status == 200, f"/metrics/per-object has status {reply.status}")
    while piece := reply.read(1 << 20):
        pieces.append(piece)
    # A chunked body has no length, and read() raises IncompleteRead if its last chunk is missing.
    check(reply.chunked or reply.length == 0, "/metrics/per-object ended early")
    connection.close()


def measure_metrics(broker: Broker, names: list[str]) -> None:
    pieces: list[bytes] = []
    _, alone = measure(broker, lambda: time.sleep(1), 1)
    seconds, meanwhile = measure(broker, lambda: scrape(broker, pieces), 1)
    text = b"".join(pieces)
    show("/metrics/per-object", f"{seconds:.2f} s for {len(text) / 1e6:.1f} MB")
    show("  a neighbour's slowest confirm meanwhile", f"{meanwhile[-1] * 1000:.1f} ms of {len(meanwhile)}")
    show("  its slowest confirm in the second before", f"{alone[-1] * 1000:.1f} ms of {len(alone)}")
    for family, value in (("tarrymq_queue_messages_ready", 1), ("rabbitmq_queue_messages_bytes", BODY_BYTES)):
        samples = re.findall(rb'\n%b\{vhost="/",queue="(many[^"]*)"\} (\d+)' % family.encode(), text)
        expected = sorted((name.encode(), b"%d" % value) for name in names)
        check(sorted(samples) == expected, f"{family} has the wrong samples")
        check(text.count(f"# TYPE {family} ".encode()) == 1, f"{family} does not have exactly one header")


def measure_rules(broker: Broker, names: list[str]) -> None:
    """Sets and deletes a policy and a retry rule in turns. Both match every queue."""
    bodies = {"policies": {"pattern": "^many", "definition": {"delivery-limit": 5}},
              "retry-rules": {"pattern": "^many", "min": 1000, "limit": 5}}
    runs: dict[str, list[tuple[float, float]]] = {kind: [] for kind in bodies}

    def change(method: str, kind: str) -> None:
        status, answer = broker.request(method, f"/api/{kind}/%2F/all", bodies[kind] if method == "PUT" else None)
        check(status in (201, 204), f"{method} of {kind} has status {status}")
        check(not answer or answer["queues"] == len(names), f"the rule does not cover all queues: {answer}")

    for _ in range(5):
        for kind in bodies:
            seconds, confirms = measure(broker, functools.partial(change, "PUT", kind), 1, interval_s=0.001)
            runs[kind].append((seconds, confirms[-1]))
            check(broker.api(f"queues/%2F/{names[0]}")["delivery_limit"] == 5, f"{kind} did not reach {names[0]}")
            change("DELETE", kind)
    for kind, title in (("policies", "a policy"), ("retry-rules", "a retry rule")):
        seconds, slowest = (statistics.median(column) for column in zip(*runs[kind]))
        show(f"setting {title} for all queues", f"median {seconds * 1000:,.1f} ms")
        show("  a neighbour's slowest confirm meanwhile", f"median {slowest * 1000:,.1f} ms")


def allocated_bytes(broker: Broker) -> int:
    """Counts the blocks of directories as well as those of files."""
    return sum(os.lstat(os.path.join(folder, name)).st_blocks * 512
               for folder, _, files in os.walk(broker.data) for name in [".", *files])


def stop(broker: Broker) -> None:
    status = broker.stop(PATIENCE_S)
    check(status == 0, f"the broker stopped with status {status}")


def run(broker: Broker) -> None:
    check(QUEUES >= 1 and BATCH >= 1, "TARRY_TEST_QUEUES and TARRY_TEST_BATCH must be at least 1")
    names = [f"many-queues.orders.{n}" for n in range(QUEUES)]
    start = functools.partial(broker.start, PATIENCE_S)
    start()
    stop(broker)
    empty = allocated_bytes(broker)
    start()
    show(f"declarations of {len(names):,} queues", f"{len(names) / seconds_of(lambda: declare(broker, names)):,.0f}/s")
    show(f"publishes in confirmed batches of {BATCH:,}", f"{publish(broker, names, 1, BATCH):,.0f}/s")
    measure_pages(broker, names)
    measure_metrics(broker, names)
    show("peak memory", f"{broker.peak_mib():,.0f} MiB")
    show("stop", f"{seconds_of(lambda: stop(broker)):.2f} s")
    used = allocated_bytes(broker)
    show("disk space after the stop", f"{used / 1e6:,.1f} MB, {used / len(names):,.0f} bytes for each queue")
    show("  beyond that of an empty broker", f"{(used - empty) / len(names):,.0f} bytes for each queue")
    show("start after the stop", f"{seconds_of(start):.2f} s")
    take_messages(broker, names, 1)
    show("publishes to the same queues again", f"{publish(broker, names, 2, BATCH):,.0f}/s")
    crash = broker.kill()
    check(not crash, crash)
    show("start after kill -9", f"{seconds_of(start):.2f} s")
    measure_rules(broker, names)
    take_messages(broker, names, 2)


def small_queues_take_little_memory(broker: Broker) -> None:
    """Each takes about 3 KiB. The first queues also pay for buffers and caches, so they do not count."""
    names = [f"many-queues.orders.{n}" for n in range(10_000)]
    broker.start()
    used_kib = []
    for some in names[:2000], names[2000:]:
        for batch in batches(some, 1000):
            declare(broker, batch)
            publish(broker, batch, 1, 100)
        used_kib.append(broker.status("RssAnon"))
    each_kib = (used_kib[1] - used_kib[0]) / 8000
    show("memory of a queue with one message", f"{each_kib:.1f} KiB")
    check(each_kib < 5, f"a queue with one message takes {each_kib:.1f} KiB")


@cases({f"{QUEUES} queues": run, "small queues take little memory": small_queues_take_little_memory})
def test(case, broker):
    case(broker)
