#!/usr/bin/env python3
"""Brings *.damaged files back with tarrymq-dump --recover, and checks the queue's content over AMQP.

    tests/fault/damaged_files.py --broker build/release/tarrymq [--only TEXT]
"""
import os
import pathlib
import re
import subprocess
import sys
from typing import Iterable

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "support"))
from process import Broker  # noqa: E402
from broker_cases import DEADLINE_S, api, check, connect, faulty_disk, receive, run_script, until  # noqa: E402


def body(number: int) -> bytes:
    return b"%0500d" % number


def work(broker: Broker, publish: Iterable[int] = (), ack: Iterable[int] = (), delay: Iterable[int] = (),
         prefetch: int = 0) -> None:
    """Starts the broker, publishes and settles the messages with these numbers, and stops it.

    The other messages that the consumer receives are requeued when its connection closes.
    """
    wire = connect(broker.start())
    wire.declare(1, "q", {"x-delayed-retry-min": 3_600_000, "x-delayed-retry-type": "returned"})
    wire.call(1, 90, 10, b"", (90, 11))  # tx.select
    for number in publish:
        wire.publish(1, "", "q", body(number))
    wire.call(1, 90, 20, b"", (90, 21))  # tx.commit
    if ack:
        count = prefetch or wire.depth(1, "q")
        wire.qos(1, prefetch)
        wire.consume(1, "q")
        tags = {int(delivery.body): delivery.tag for delivery in receive(wire, count)}
        for number in ack:
            wire.ack(1, tags[number])
        for number in delay:
            wire.nack(1, tags[number])
        wire.call(1, 90, 20, b"", (90, 21))
    wire.close()
    check(broker.stop() == 0, "the stop failed")


def files(broker: Broker, pattern: str) -> list[pathlib.Path]:
    return sorted(pathlib.Path(broker.dir).glob("data/queues/*/*/" + pattern))


def contents(broker: Broker) -> dict[pathlib.Path, bytes]:
    return {path: path.read_bytes() for path in files(broker, "*")}


def set_aside(broker: Broker, pattern: str = "*") -> None:
    """Renames whole files, as release b09eec7 did after a read error."""
    for path in files(broker, pattern):
        path.rename(f"{path}.damaged")


def overwrite_start(path: pathlib.Path, size: int) -> None:
    path.write_bytes(b"?" * size + path.read_bytes()[size:])


def dump(broker: Broker, status: int, text: str, *flags: str, environment: dict[str, str] | None = None) -> str:
    command = [broker.binary + "-dump", *flags, broker.dir + "/data"]
    run = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, env=environment)
    check(run.returncode == status and text in run.stdout + run.stderr, str(run))
    return run.stdout


def expect_queue(broker: Broker, numbers: Iterable[int], delayed: int = 0, damage: bool = False) -> None:
    seen = len(broker.log())
    wire = connect(broker.start())
    depth = wire.depth(1, "q")
    wire.consume(1, "q")
    found = [int(delivery.body) for delivery in receive(wire, depth)]
    check(found == list(numbers), f"the queue holds {found}")
    until(lambda: api(broker, "queues/%2F/q")["messages_delayed"] == delayed, "a delay is lost")
    errors = re.findall(r".* error .*", broker.log()[seen:])
    check(bool(errors) == damage, f"the errors in the log are {errors}")


def whole_files(broker: Broker) -> None:
    work(broker, range(2000), ack=range(10), delay=[10])
    set_aside(broker)
    work(broker, range(2000, 2010))
    work(broker)  # This start seals the newer segment.
    dump(broker, 0, "renamed to", "--recover")
    dump(broker, 0, "0 restored, 0 left aside", "--recover")
    dump(broker, 0, " 0 findings of damage")
    expect_queue(broker, range(11, 2010), delayed=1)


def listed_in_inventory(broker: Broker) -> None:
    work(broker, range(20), ack=[0])
    set_aside(broker)
    dump(broker, 0, "2 restored", "--recover")
    expect_queue(broker, range(1, 20))


def ack_log_alone(broker: Broker) -> None:
    work(broker, range(20), ack=range(5), delay=[5, 6, 19])
    set_aside(broker, "*.ack")
    work(broker, ack=[6, 7], prefetch=8)
    dump(broker, 0, "merged", "--recover")
    # Messages 0 to 5 were requeued after the ack log was lost. That does not undo the acks of 0 to 4, but it ends the
    # delay of 5. Message 19 has no newer event, so it waits again.
    expect_queue(broker, [5, *range(8, 19)], delayed=1)


def lost_headers(broker: Broker) -> None:
    work(broker, range(20), ack=range(5))
    for path in files(broker, "*"):
        overwrite_start(path, 64)
    work(broker)
    dump(broker, 0, "header was rebuilt", "--recover")
    expect_queue(broker, range(5, 20))


def lost_block(broker: Broker) -> None:
    work(broker, range(20))
    overwrite_start(files(broker, "*.seg")[0], 4096)  # This reaches into the eighth record.
    original = files(broker, "*.seg")[0].read_bytes()
    work(broker)
    dump(broker, 0, "header was rebuilt", "--recover")
    kept = [path.read_bytes() for path in pathlib.Path(broker.dir).glob("data/originals/*")]
    check(kept == [original], "the original was not kept")
    expect_queue(broker, range(8, 20), damage=True)


def unusable_files(broker: Broker) -> None:
    work(broker, range(20))
    segment = files(broker, "*.seg")[0]
    whole = segment.read_bytes()
    for name, data in {
        segment.name: whole,
        "00000001.seg": whole,
        "00000002.seg": b"?" * 999,
        "00000003.ack": b"",
        "x": b"",
    }.items():
        segment.with_name(name + ".damaged").write_bytes(data)
    before = contents(broker)
    dump(broker, 1, "0 restored, 5 left aside", "--recover")
    check(contents(broker) == before, "a file was changed")
    broker.start()
    dump(broker, 2, "stop the broker first", "--recover")


def read_errors(broker: Broker) -> None:
    work(broker, range(20), ack=[0])
    for fault in "RAD":
        output = dump(broker, 2, "Input/output error", environment=faulty_disk(broker, fault))
        check("DAMAGE" not in output, f"an error is reported as damage: {output}")
    set_aside(broker)
    os.remove(broker.dir + "/data/inventory")
    before = contents(broker)
    dump(broker, 2, "0 restored, 0 left aside, 2 errors", "--recover", environment=faulty_disk(broker, "A"))
    check(contents(broker) == before, "a file was changed")


if __name__ == "__main__":
    cases = whole_files, listed_in_inventory, ack_log_alone, lost_headers, lost_block, unusable_files, read_errors
    sys.exit(run_script("damaged files", {case.__name__.replace("_", " "): case for case in cases}))
