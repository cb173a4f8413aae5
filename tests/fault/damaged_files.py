"""Damages segment files and the journal, and checks tarrymq-dump, its --recover and the queue's content over AMQP.

    tools/test tests/fault/damaged_files.py [-k NAME]
"""
import functools
import os
import pathlib
import re
import subprocess
from typing import Callable, Iterable

import pytest

from harness import DEADLINE_S, DUMP, Broker, cases, check, until
from harness.client import connect, receive
from harness.listing import Listed
from harness.shims import faulty_disk
from harness.stored_files import JOURNAL, RECORD_HEAD
from harness.wire import Wire

pytestmark = pytest.mark.faults

IN_JOURNAL = "the journal holds"


def body(number: int) -> bytes:
    """Twenty of these are little enough to go to the journal, and enough to be written back from there."""
    return b"%03000d" % number


def commit(wire: Wire) -> None:
    wire.call(1, 90, 20, b"", (90, 21))


def write_back(broker: Broker, wire: Wire, delivered: int) -> None:
    """Fills the journal through other queues until the broker has moved all of the queue to its files.

    The broker records the deliveries a little later, and that event must not stay in the journal either.
    """
    fillers = [f"filler-{i}" for i in range(16)]
    for name in fillers:
        wire.declare(1, name, {"x-max-length": 1})

    def moved() -> bool:
        for _ in range(8):
            for name in fillers:
                wire.publish(1, "", name, bytes(60_000))
            commit(wire)
        run = run_dump(broker, "--queue", "q", "--records", "--gone")
        recorded = run.stdout.count("delivered before") == delivered
        return run.returncode == 0 and recorded and IN_JOURNAL not in run.stdout

    until(moved, "the queue stays in the journal", pause_s=0.02)
    for name in fillers:
        broker.request("DELETE", "/api/queues/%2F/" + name)
    until(lambda: len(os.listdir(broker.data + "/queues")) == 1, "the other queues keep their directories")


def work(broker: Broker, publish: Iterable[int] = (), ack: Iterable[int] = (), delay: Iterable[int] = (),
         prefetch: int = 0, to_files: bool = False, kill: bool = False) -> None:
    """Starts the broker, publishes and settles the messages with these numbers, and stops it.

    Each message is a write of its own. The other messages that the consumer receives are requeued when its connection
    closes. With to_files, acknowledge at most an eighth: otherwise the broker seals and compacts the segment once the
    queue has been idle for five seconds, and the files depend on the machine's speed.
    """
    wire = connect(broker.start())
    wire.declare(1, "q", {"x-delayed-retry-min": 3_600_000, "x-delayed-retry-type": "returned"})
    wire.call(1, 90, 10, b"", (90, 11))  # tx.select
    for number in publish:
        wire.publish(1, "", "q", body(number))
        commit(wire)
    count = (prefetch or wire.depth(1, "q")) if ack else 0
    if ack:
        wire.qos(1, prefetch)
        wire.consume(1, "q")
        tags = {int(delivery.body): delivery.tag for delivery in receive(wire, count)}
        for number in ack:
            wire.ack(1, tags[number])
        for number in delay:
            wire.nack(1, tags[number])
        commit(wire)
    wire.close()
    if to_files:
        wire = connect(broker)
        wire.call(1, 90, 10, b"", (90, 11))
        write_back(broker, wire, count)
        wire.close()
    check(broker.kill() == "" if kill else broker.stop() == 0, "the stop failed")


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


def run_dump(broker: Broker, *flags: str,
             environment: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    command = [DUMP, *flags, broker.data]
    return subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, env=environment)


def dump(broker: Broker, status: int, text: str, *flags: str, environment: dict[str, str] | None = None) -> str:
    run = run_dump(broker, *flags, environment=environment)
    check(run.returncode == status and text in run.stdout + run.stderr, str(run))
    return run.stdout


def expect_queue(broker: Broker, numbers: Iterable[int], delayed: int = 0, damage: bool = False,
                 may_repeat: str | None = None) -> None:
    seen = len(broker.log())
    wire = connect(broker.start())
    expected = list(numbers)
    wire.consume(1, "q")
    found = [int(delivery.body) for delivery in receive(wire, len(expected))]
    until(lambda: wire.depth(1, "q") == 0, "the queue holds more messages")
    found += [int(delivery.body) for delivery in receive(wire, 0)]
    check(found == expected, f"the queue holds {found}")
    until(lambda: broker.api("queues/%2F/q")["messages_delayed"] == delayed, "a delay is lost")
    errors = [line for line in re.findall(r".* error .*", broker.log()[seen:])
              if not (may_repeat and line.endswith(may_repeat))]
    check(bool(errors) == damage, f"the errors in the log are {errors}")


def whole_files(broker: Broker) -> None:
    work(broker, range(20), ack=[0, 1], delay=[2], to_files=True)
    set_aside(broker)
    work(broker, range(20, 40), to_files=True)
    work(broker)  # This start seals the newer segment.
    dump(broker, 0, "renamed to", "--recover")
    dump(broker, 0, "0 restored, 0 left aside", "--recover")
    dump(broker, 0, " 0 findings of damage")
    expect_queue(broker, range(3, 40), delayed=1)


def listed_in_inventory(broker: Broker) -> None:
    work(broker, range(20), ack=[0], to_files=True)
    set_aside(broker)
    dump(broker, 0, "2 restored", "--recover")
    expect_queue(broker, range(1, 20))


def ack_log_alone(broker: Broker) -> None:
    work(broker, range(20), ack=[0, 1], delay=[2, 3, 19], to_files=True)
    set_aside(broker, "*.ack")
    work(broker, ack=[3, 4], prefetch=5)
    dump(broker, 0, IN_JOURNAL)
    dump(broker, 0, "merged", "--recover")
    dump(broker, 0, "15 ready, 1 delayed, 0 dying, 4 gone; 0 findings")
    # Messages 0 to 2 were requeued after the ack log was lost. That does not undo the acks of 0 and 1, but it ends
    # the delay of 2. Message 19 has no newer event, so it waits again.
    expect_queue(broker, [2, *range(5, 19)], delayed=1)


def lost_headers(broker: Broker) -> None:
    work(broker, range(20), ack=[0, 1], to_files=True)
    for path in files(broker, "*"):
        overwrite_start(path, 64)
    work(broker)
    dump(broker, 0, "header was rebuilt", "--recover")
    expect_queue(broker, range(2, 20))


def lost_block(broker: Broker) -> None:
    work(broker, range(20), to_files=True)
    overwrite_start(files(broker, "*.seg")[0], 4096)  # This reaches into the second record.
    original = files(broker, "*.seg")[0].read_bytes()
    work(broker)
    dump(broker, 0, "header was rebuilt", "--recover")
    kept = [path.read_bytes() for path in pathlib.Path(broker.dir).glob("data/originals/*")]
    check(kept == [original], "the original was not kept")
    expect_queue(broker, range(2, 20), damage=True)


def unusable_files(broker: Broker) -> None:
    work(broker, range(20), to_files=True)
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
    work(broker, range(20), ack=[0], to_files=True)
    spare_journal = {"DISK_SHIM_SPARE": "/journal"}
    for fault in "RAD":
        disk = faulty_disk(broker, fault)
        for environment in disk, disk | spare_journal:
            output = dump(broker, 2, "Input/output error", environment=environment)
            check("DAMAGE" not in output, f"an error is reported as damage: {output}")
    set_aside(broker)
    os.remove(broker.data + "/inventory")
    before = contents(broker)
    disk = faulty_disk(broker, "A")
    dump(broker, 2, "0 restored, 0 left aside, 2 errors", "--recover", environment=disk | spare_journal)
    dump(broker, 2, ".jnl: Input/output error", "--recover", environment=disk)
    check(contents(broker) == before, "a file was changed")


def everything(broker: Broker) -> dict[pathlib.Path, bytes]:
    return {path: path.read_bytes() for path in pathlib.Path(broker.dir).glob("data/**/*") if path.is_file()}


def queue_without_files(broker: Broker) -> None:
    work(broker, range(10), ack=range(3), delay=[3], kill=True)
    check(not os.listdir(broker.data + "/queues"), "the queue has a directory")
    before = everything(broker)
    output = dump(broker, 0, "6 ready, 1 delayed, 0 dying, 3 gone; 0 findings", "--records", "--body", "3000")
    for text in "journal: 1 files", "'q' in vhost '/'", "it has no files", body(9).decode():
        check(text in output, f"the output lacks {text[:40]!r}: {output[:500]}")
    check(everything(broker) == before, "a file was changed")


def file_with_gaps(broker: Broker) -> None:
    """Long messages go to the file, and short ones to the journal. The first segment is too short for both."""
    wire = connect(broker.start())
    wire.declare(1, "q", {})
    wire.call(1, 90, 10, b"", (90, 11))
    for message in bytes(70_000), body(0), bytes(70_000), body(1):
        wire.publish(1, "", "q", message)
        commit(wire)
    check(broker.kill() == "", "the broker had ended")
    check(body(0) not in b"".join(contents(broker).values()), "the short message is in a file")
    dump(broker, 0, "4 ready, 0 delayed, 0 dying, 0 gone; 0 findings")
    JOURNAL.files(broker)[0].unlink()
    dump(broker, 1, "bytes are damaged")


def overwrite(path: pathlib.Path, offset: int, data: bytes) -> None:
    with open(path, "r+b") as file:
        file.seek(offset)
        file.write(data)


def middle_of(path: pathlib.Path, number: int) -> int:
    return path.read_bytes().index(body(number)) + len(body(number)) // 2


def head_of(path: pathlib.Path, number: int) -> int:
    """Returns the offset of the journal record that holds the message."""
    data, inside, head, end = path.read_bytes(), middle_of(path, number), 0, 0
    while end <= inside:
        head, end = end, end + RECORD_HEAD.size + RECORD_HEAD.unpack_from(data, end)[1]
    return head


# Each of these damages one of two files, which hold messages 0 to 9 and 10 to 19, and returns the lost messages.
Damage = Callable[[pathlib.Path, pathlib.Path], Iterable[int]]


def wrong_byte_in_a_payload(_: pathlib.Path, last: pathlib.Path) -> Iterable[int]:
    overwrite(last, middle_of(last, 15), b"?")
    return [15]


def wrong_byte_in_a_head(_: pathlib.Path, last: pathlib.Path) -> Iterable[int]:
    overwrite(last, head_of(last, 15) + 11, b"?")  # This is the highest byte of the payload's size.
    return []


def zeroed_block(_: pathlib.Path, last: pathlib.Path) -> Iterable[int]:
    overwrite(last, middle_of(last, 15), bytes(4096))
    return [15, 16]


def truncated_file(_: pathlib.Path, last: pathlib.Path) -> Iterable[int]:
    os.truncate(last, middle_of(last, 15))
    return range(15, 20)


def damaged_journal(damage: Damage, kill: bool, broker: Broker) -> None:
    work(broker, range(10))
    work(broker, range(10, 20), kill=kill)
    first, last = JOURNAL.files(broker)
    lost = list(damage(first, last))
    left = [number for number in range(20) if number not in lost]
    # Without the inventory of a clean stop, a missing end looks like a write that was never confirmed.
    noticed = not (kill and damage is truncated_file)
    before = everything(broker)
    output = dump(broker, int(noticed), f" segments: {len(left)} ready")
    check(everything(broker) == before, "the dump changed a file")
    if noticed:
        check(re.search(r"DAMAGE .*\.jnl", output), f"no journal file is named: {output}")
    expect_queue(broker, left, damage=noticed)
    if noticed:
        until(lambda: not last.exists(), "the damaged file is not retired")
    check(broker.stop() == 0, "the stop failed")
    work(broker, [20])
    expect_queue(broker, [*left, 20])


def missing_journal_files(missing: list[int], kill: bool, broker: Broker) -> None:
    """Each of three runs begins a file and writes five messages to it."""
    for run in range(3):
        work(broker, range(5 * run, 5 * run + 5), kill=kill)
    files = JOURNAL.files(broker)
    lost = [files[run] for run in missing]
    for path in lost:
        path.unlink()
    if lost == files:
        files[0].parent.rmdir()
    before = everything(broker)
    refusal, output = broker.refused_start(), dump(broker, 1, "DAMAGE")
    check("--accept-journal-loss" in refusal, f"the refusal names no way out: {refusal}")
    for text in refusal, output:
        check([path for path in files if path.name in text] == lost, f"other files are named: {text}")
    check(everything(broker) == before, "a file was changed")
    left = [number for number in range(15) if number // 5 not in missing]
    broker.flags.append("--accept-journal-loss")
    expect_queue(broker, left, damage=True)
    broker.flags.pop()
    check(broker.kill() == "", "the broker had ended")
    # The loss of the file is accepted for good, but the kill may come before the emptied segment is removed.
    expect_queue(broker, left, may_repeat=": 5 messages skipped")
    check(broker.stop() == 0, "the stop failed")
    expect_queue(broker, left)


CASES: Listed = [
    whole_files, listed_in_inventory, ack_log_alone, lost_headers, lost_block, unusable_files, read_errors,
    queue_without_files, file_with_gaps,
    *((f"journal: {damage.__name__} after {'kill -9' if kill else 'a clean stop'}",
       functools.partial(damaged_journal, damage, kill))
      for damage in (wrong_byte_in_a_payload, wrong_byte_in_a_head, zeroed_block, truncated_file)
      for kill in (False, True)),
    *((f"journal: missing {name} after {'kill -9' if kill else 'a clean stop'}",
       functools.partial(missing_journal_files, missing, kill))
      for name, missing in {"oldest file": [0], "middle file": [1], "newest file": [2], "directory": [0, 1, 2]}.items()
      for kill in (False, True)),
]


@cases(CASES, marks={"journal: wrong byte in a payload after kill -9": pytest.mark.core,
                     "journal: missing directory after kill -9": pytest.mark.core})
def test(case, broker):
    case(broker)
