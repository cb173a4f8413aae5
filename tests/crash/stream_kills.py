"""Kills the broker under the load of harness/stream_ledger.py, backs it up under that load, and changes streams
at random while they are in use.

    TARRY_TEST_KILLS=1000 tools/test tests/crash/stream_kills.py --timeout 0 -s
"""
import concurrent.futures
import contextlib
import copy
import random
import shutil
from pathlib import Path

import pytest

from harness import Broker, check, parameter, until
from harness.stream_ledger import LARGE_MESSAGE_BYTES, StreamLedger
from harness.streams import Reader, Writer, arguments, ended, numbered, numbers, offsets, path
from harness.wire import Gone

pytestmark = pytest.mark.faults
KILLS_PER_AUDIT = 20


def begin(broker: Broker, chance: random.Random, workers: int) -> StreamLedger:
    broker.flags += ["--large-message-bytes", str(LARGE_MESSAGE_BYTES), "--workers", str(workers)]
    ledger = StreamLedger(chance)
    ledger.declare(broker.start())
    return ledger


@pytest.mark.parametrize("workers", [1, 3])
def test_kills_and_stops(workers: int) -> None:
    seed, kills = parameter("seed", random.randrange(1 << 24)), parameter("kills", KILLS_PER_AUDIT)
    print(f"seed {seed}")
    chance = random.Random(seed)
    for first in range(0, kills, KILLS_PER_AUDIT):
        broker = Broker()
        try:
            ledger = begin(broker, chance, workers)
            for _ in range(min(KILLS_PER_AUDIT, kills - first)):
                ledger.connect(broker)
                ledger.run(chance.choice([0, 30, 300, 1000]))
                ledger.replay(broker)
                ledger.run(chance.choice([0, 30, 300]))
                check(not (broker.stop() if chance.random() < 0.15 else broker.kill()), "the broker ended badly")
                broker.start()
                if chance.random() < 0.2:   # The feeds and the replay are just finding their places.
                    check(not broker.kill(), "the broker had ended")
                    broker.start()
            print(ledger.audit(broker))
            check(" error " not in broker.log(), "the log has an error")
        finally:
            broker.end()


def test_a_backup_under_load(broker: Broker) -> None:
    ledger = begin(broker, random.Random(), 2)
    ledger.connect(broker)
    for _ in range(parameter("backups", 3)):
        ledger.run(1000)
        ledger.replay(broker)
        ledger.run(100)
        book, restored = copy.deepcopy(ledger.book), Broker(None, *broker.flags)
        try:
            broker.api("backup", {"directory": restored.data})
            ledger.run_until(lambda: broker.api("backup")["state"] != "running", "the backup does not end")
            check(broker.api("backup")["state"] == "done", broker.api("backup"))
            # The copy has all that was promised before the backup, and may know of what was done while it ran.
            book.sent, book.done = ledger.book.sent, copy.deepcopy(ledger.book.done)
            ledger.run(300)
            print(StreamLedger(ledger.chance, book).audit(restored.start(), restored=True))
            check(" error " not in restored.log(), restored.log_end())
        finally:
            restored.end()


def test_no_restore_of_a_backup_gives_an_offset_again(broker: Broker) -> None:
    writer = Writer(broker.start()).stream().queue("fed", stream_source="s", max_length=1).queue("replayed")
    Reader(broker, "first", name="r").leave()
    writer.add(numbered(range(3)))
    backup = broker.dir + "/backup"
    broker.api("backup", {"directory": backup})
    until(lambda: broker.api("backup")["state"] == "done", "the backup does not end")
    writer.add(numbered([3]))
    seen = 3
    for number in 4, 5:
        assert broker.kill() == ""
        shutil.rmtree(broker.data)
        shutil.copytree(backup, broker.data)
        broker.start()
        if number == 5:
            until(lambda: not Path(broker.data, "copy").exists(), "the mark stays")
            assert broker.kill() == ""
            broker.start()
        own = Reader(broker, seen + 1)
        Writer(broker).add(numbered([number]))
        [seen] = offsets(own.read_to(number))
        assert len(broker.api(path("s", "stream"), {"offset": seen, "count": 5})) == 1
        assert ended(broker, broker.api(path("s", "replay"), {"target": "replayed"})["id"])["moved"] == 4
        for reader in Reader(broker, name="r"), Reader(broker, queue="fed"), Reader(broker, queue="replayed"):
            assert numbers(reader.read(4)) == [0, 1, 2, number]
    assert broker.stop() == 0
    Writer(broker.start()).add(numbered([6]))
    assert offsets(Reader(broker, seen).read(2)) == [seen, seen + 1] and " error " not in broker.log()


def change_at_random(broker: Broker, chance: random.Random) -> None:
    """Any of these may be refused, because other threads have changed the same objects."""
    stream, queue, name = chance.choice("st"), chance.choice("pq"), chance.choice("ab")
    point = chance.choice(["first", "last", "next", "1s", -50, chance.randrange(500)])
    fed = arguments(stream_source=stream, stream_offset="first", delivery_limit=0, dead_letter_exchange="amq.fanout")
    method, route, body = chance.choice([
        *[("PUT", path(stream), {"durable": True, "arguments": arguments(queue_type="stream", max_length=300)}),
          ("PUT", path(queue), {"durable": queue == "p", "arguments": fed}),
          ("POST", "bindings/%2F/e/amq.fanout/q/" + stream, {})] * 2,
        ("DELETE", path(chance.choice([stream, queue])), None), ("DELETE", path(queue, "contents"), None),
        ("PUT", path(stream, "reader", name=name), {"offset": point}),
        ("DELETE", path(stream, "reader", name=name), None),
        ("PUT", path(stream, "feed", queue=queue), {"offset": point}),
        ("POST", path(stream, "trim"), {"before": point}),
        ("POST", path(stream, "stream"), {"offset": point, "count": 20}), ("GET", path(stream), None),
        ("POST", path(stream, "replay"), {"from": point, "target": chance.choice("pqst"), "rate": 5000}),
        ("POST", path(stream, "replay"), {"from": point, "exchange": "amq.fanout"})])
    status, answer = broker.request(method, "/api/" + route, body)
    check(status < 500, f"{method} {route}: {status} {answer}")
    with contextlib.suppress(Gone), contextlib.closing(
            Reader(broker, point, chance.choice([stream, queue]), name=chance.choice(["", name]))) as reader:
        for message in numbered(range(30), 100) + numbered([30], chance.choice([0, 2 * LARGE_MESSAGE_BYTES])):
            reader.publish(1, "", stream, message)
        reader.flush()
        for delivery in reader.gather(0.005):
            reader.nack(1, delivery.tag, requeue=chance.random() < 0.5)


def test_changes_while_streams_are_in_use(broker: Broker) -> None:
    def play(chance: random.Random) -> None:
        for _ in range(parameter("changes", 60)):
            change_at_random(broker, chance)

    broker.flags += ["--large-message-bytes", str(LARGE_MESSAGE_BYTES), "--workers", "3"]
    for is_killed in True, False:
        broker.start()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(play, [random.Random() for _ in range(4)]))
        check(not (broker.kill() if is_killed else broker.stop()), "the broker ended badly")
    writer = Writer(broker.start())
    for name in "pqst":
        writer.remove(name)
    writer.stream().queue("p", stream_source="s").add(numbered([0]))
    check(offsets(Reader(broker, queue="p").take(1)) == [0], "a new queue is not fed")
    for name in "ps":
        writer.remove(name)
    for name in "pq":   # A trash outlives its queue.
        broker.api(path(name), {"durable": True}, "PUT")
        broker.api(path(name) + "?erase=true", method="DELETE")
    until(lambda: not [*Path(broker.data).glob("bodies/*"), *Path(broker.data).glob("queues/*")], "files stay")
    check(" error " not in broker.log(), "the log has an error")
