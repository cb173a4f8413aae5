"""Tests that the trash keeps its word, or says that it could not (retry-spec 50).

Run it with `tools/test conformance/failures/trash_losses.py`.
"""
import shlex

import pytest
from ctl_rig import REFUSED, Rig
from harness import Http, skip, until
from harness.client import connect
from harness.shims import faulty_disk, set_fault
from harness.small_machine import SmallDisk
from harness.trash import drop, figures, stored
from harness.wire import short

pytestmark = pytest.mark.details

RETRIES = {"x-delayed-retry-min": 3_600_000}
MIB = 1 << 20
SMALL = f"--trash-max-bytes={MIB}"


def fill(broker, queue, numbers, size=0, arguments=RETRIES):
    wire = connect(broker)
    wire.declare(1, queue, arguments)
    wire.call(1, 90, 10, b"", (90, 11))
    for number in numbers:
        wire.publish(1, "", queue, (b"%d" % number).ljust(size))
    wire.call(1, 90, 20, b"", (90, 21))
    wire.close()


def findings(http, kind="lost"):
    return [(item["queue"], item["level"], item["text"]) for item in http.api("attention")["items"]
            if item["kind"] == kind]


def lost(http, queue):
    """Returns the level of the queue's loss, and how many messages it counts."""
    return [(level, int(text.split()[0])) for name, level, text in findings(http) if name == queue]


def command_in(text):
    return shlex.split(text.split("tarrymqctl ")[-1])


def remove(broker, path):
    return broker.api(f"queues/%2F/{path}?count=true", method="DELETE")


@pytest.mark.parametrize("way", ["undo", "delete again"])
def test_an_interrupted_deletion_is_shown_until_somebody_sees_to_it(broker, way):
    broker.environment.update(faulty_disk(broker, "0"))
    fill(broker.start(), "q", range(5))
    set_fault(broker, "H")
    wire = connect(broker)
    wire.method(1, 50, 40, b"\0\0" + short("q") + b"\0")
    wire.flush()
    broker.logged("may have deleted the queue")
    broker.kill()
    set_fault(broker, "0")
    assert stored(broker.start(), "q", "discarded") == list(range(5)) and figures(broker, "q")["messages"] == 0
    broker.logged("interrupted the deletion")
    broker.kill()
    [(queue, level, text)] = findings(broker.start(), "deletion")
    assert (queue, level) == ("q", "action") and "up to 5 of" in text
    until(lambda: " ".join(command_in(text)) in Rig(broker).run("timeline")[0], "the timeline lacks the command")
    assert "may have deleted the queue" in Rig(broker).run("timeline")[0]
    if way == "delete again":
        fill(broker, "q", [5])
        answer = remove(broker, "q")
        assert answer["kept"] == 6 and findings(broker, "deletion") == []
        text = answer["undo"]
    Rig(broker).run(*command_in(text))
    assert stored(broker, "q", "ready") == list(range(5 if way == "undo" else 6))
    assert findings(broker, "deletion") == []
    remove(broker, "q/contents")
    broker.stop()
    assert stored(broker.start(), "q", "discarded") and findings(broker, "deletion") == findings(broker) == []


def test_an_undo_brings_back_what_is_left_and_fails_if_that_is_not_all(broker):
    broker.flags = [SMALL]
    fill(broker.start(), "q", range(600), 1000)
    undo = command_in(remove(broker, "q")["undo"])
    drop(broker, "failed", range(600), 1000)

    def is_settled():
        return [count for _, count in lost(broker, "q")] == [600 - len(stored(broker, "q", "discarded"))]

    def fits():
        return len(stored(broker, "q", "discarded")) < 400 and figures(broker, "failed")["trash_messages"] == 600
    until(lambda: fits() and is_settled(), lambda: f"the overview has {findings(broker)}")
    assert lost(broker, "q")[0][0] == "action"
    broker.logged("purged or deleted messages cannot be brought back")
    broker.api("users/u", {"password": "p", "tags": "management"}, "PUT")
    broker.api("permissions/%2F/u", {"configure": "", "write": "", "read": "^failed$"}, "PUT")
    assert findings(Http(broker.http, "u:p")) == []
    broker.stop()
    broker.flags = []
    left = stored(broker.start(), "q", "discarded")
    assert f"found {len(left)} of 600 expected messages" in Rig(broker).run(*undo, status=REFUSED)[1]
    assert left and stored(broker, "q", "ready") == left
    older = ["retry_messages", "--queue", "q", "--state", "discarded", "--reason", "deleted", "--wait"]
    assert "found none of the messages" in Rig(broker).run(*older, status=REFUSED)[1]


@pytest.mark.parametrize("path", ["q", "q/contents"])
def test_what_does_not_fit_is_reported_unless_it_is_erased(broker, path):
    broker.flags = [SMALL]
    fill(broker.start(), "q", range(2000), 1000)
    broker.api(f"queues/%2F/{path}?erase=true", method="DELETE")
    assert findings(broker) == []
    fill(broker, "q", range(2000), 1000)
    kept = remove(broker, path)["kept"]
    assert len(stored(broker, "q", "discarded")) == kept and lost(broker, "q") == [("action", 2000 - kept)]
    broker.logged(f"{2000 - kept} purged or deleted messages cannot be brought back")


@pytest.mark.parametrize("path", ["q", "q/contents"])
def test_what_a_full_disk_keeps_out_is_reported(broker, path):
    broker.flags += ["--disk-free-min-bytes", str(16 * MIB)]
    with SmallDisk(broker, 64) as disk:
        if not disk.real:
            skip("no disk can be mounted")
        fill(broker.start(), "q", range(5))
        disk.fill()
        broker.logged("disk alarm")
        remover = connect(broker)
        remover.method(1, 50, 40 if path == "q" else 30, b"\0\0" + short("q") + b"\0")
        remover.flush()
        [(queue, level, text)] = until(lambda: findings(broker), "nothing is reported")
        assert (queue, level) == ("q", "action") and "the disk is full" in text and int(text.split()[0]) == 5
        disk.make_room()


def test_a_trash_that_is_turned_off_owes_nothing(broker):
    broker.flags = ["--trash-keeps-discarded=false"]
    fill(broker.start(), "q", range(3))
    assert remove(broker, "q")["kept"] == 0 and findings(broker) == []


def test_the_overview_names_the_largest_losses_and_sums_up_the_others(broker):
    broker.flags = [SMALL]
    broker.start()
    for number in range(23):
        fill(broker, f"q{number}", range(2 if number == 21 else 1), MIB)
        remove(broker, f"q{number}")
    assert len(findings(broker)) == 21 and lost(broker, "q21") == [("action", 2)]
    assert lost(broker, None) == [("action", 3)]
