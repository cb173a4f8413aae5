#!/usr/bin/env -S sh -c 'exec "$(dirname "$0")/../../tools/python" "$0" "$@"'
"""Checks that a build opens the data of every release.

    tools/test tests/released/check.py
    tests/released/check.py BIN_DIR [RELEASE_DIR ...]

The script starts the build on copies of each release's data and compares the content with expected.json, and checks
that the upgrade leaves the files in place. It does the same after kills during the migration.
"""
import functools
import json
import lzma
import os
import pathlib
import re
import shutil
import sys
import tarfile
import time
from typing import Any

if __name__ == "__main__":  # This comes before the imports that need pytest's search path.
    if len(sys.argv) < 2 or not os.access(sys.argv[1] + "/tarrymq", os.X_OK):
        sys.exit(__doc__)
    os.environ.update(TARRYMQ=sys.argv[1] + "/tarrymq", TARRY_TEST_RELEASES=os.pathsep.join(sys.argv[2:]))
    os.execv(sys.executable, [sys.executable, "-B", "-m", "pytest", "-v", __file__])

import pika
import pytest

from compare import HERE, STOP_S, Object, Report, broker_on, connect, digest, read_stream, set_clock, time_of_day
from harness import BUILD, Broker, cases, check, holds_within, parameter, quote
from typed_tables import PROPERTIES, Typed, patched_pika

PARTS = {"data after a clean stop": pytest.mark.core, "data after a kill": pytest.mark.core,
         "kills during the migration": pytest.mark.faults}
KILLS = 20


def message_of(method: Any, properties: Any, body: bytes) -> Object:
    """Converts a delivery to the form that expected.json uses."""
    headers = dict(properties.headers or {})
    found = {
        "body": digest(body),
        "exchange": method.exchange,
        "key": method.routing_key,
        "redelivered": method.redelivered,
        "count": headers.pop("x-delivery-count", ["l", 0])[1],
        "headers": headers,
    }
    for name in PROPERTIES:
        if name != "headers" and getattr(properties, name) is not None:
            found[name] = getattr(properties, name)
    return found


def bodies(messages: list[Object]) -> list[str]:
    return sorted(one["body"] for one in messages)


def read_queue(channel: Any, name: str) -> list[Object]:
    found: list[Object] = []
    while True:
        method, properties, body = channel.basic_get(name)
        if method is None:
            return found
        found.append(message_of(method, properties, body))


def check_messages(report: Report, where: str, expected: list[Object], found: list[Object]) -> None:
    """Compares messages in order. One marked `may` can be missing: it was transient, or settled just before a kill."""
    at = 0
    for number, message in enumerate(expected):
        message = dict(message)
        may = message.pop("may", False)
        if at < len(found) and found[at]["body"] == message["body"]:
            report.same(message, found[at], f"{where}, message {number}")
            at += 1
        elif not may:
            report.that(
                False,
                f"{where}, message {number} of {len(expected)}",
                f"is {found[at]['body'] if at < len(found) else 'missing'}, was {message['body']}",
            )
            return
    report.that(at == len(found), f"{where}: no extra messages", f"{len(found) - at} more of {len(found)}")


def check_waiting(report: Report, broker: Broker, where: str, vhost: str, name: str, expected: list[Object]) -> None:
    status, page = broker.request(
        "GET", f"/api/queues/{quote(vhost)}/{quote(name)}/delayed?page_size=500&payload_bytes=65536"
    )
    if not report.that(status == 200, f"{where}: the list of delayed messages", f"{status} {page}"):
        return
    found = {item["payload"]: item for item in page["items"]}
    report.that(
        len(expected) == page["total_count"], f"{where}: how many wait", f"{page['total_count']}, were {len(expected)}"
    )
    for message in expected:
        item = found.get(message["payload"], {})
        if not report.that(item, f"{where}: '{message['payload'][:40]}' waits"):
            continue
        first, last = (time_of_day(broker, ms) for ms in message["due"])
        # Since format 15, a planned job goes back to its time of day soon after set_clock() has moved that.
        is_planned = "eta" in item["properties"].get("headers", {})
        report.that(
            first <= item["due_at"] <= last or is_planned and message["due"][0] <= item["due_at"] <= message["due"][1],
            f"{where}: when '{message['payload'][:40]}' is due",
            f"{item['due_at']}, was {first} to {last}",
        )
        report.same(message["item"], item, f"{where}: '{message['payload'][:40]}'")


def check_definitions(report: Report, broker: Broker, expected: Object) -> None:
    status, found = broker.request("GET", "/api/definitions")
    report.that(status == 200, "GET /api/definitions", status)
    names = [
        "vhost",
        "name",
        "user",
        "source",
        "destination",
        "destination_type",
        "routing_key",
        "exchange",
        "component",
    ]

    def identity(one: Object) -> str:
        return json.dumps(
            [one.get(name) for name in names] + [one.get("arguments") if "source" in one else 0], sort_keys=True
        )

    for section, entries in expected.items():
        there = {identity(one): one for one in found.get(section, [])}
        for entry in entries:
            label = " ".join(str(entry[name]) for name in names if name in entry)
            report.same(entry, there.get(identity(entry), {}), f"definitions, {section}: {label}")


def check_clean(report: Report, bin_dir: str, data: str, expected: Object, restored: bool = False) -> None:
    """In a restored backup, the offsets of streams jump ahead and links wait to be resumed."""
    set_clock(data, expected["stopped_ms"] + 3600_000)
    with broker_on(bin_dir, data) as broker:
        bad = [line for line in broker.log().splitlines(keepends=True) if re.search(r" (error|critical) ", line)]
        report.that(not bad, "the start logs no error", "".join(bad[:2]).strip())
        check_definitions(report, broker, expected["definitions"])
        for user, password, vhost in expected["logins"]:
            try:
                connect(broker, vhost, user, password).close()
                report.that(True, "")
            except Exception as error:  # pika has several exception classes for a refusal
                report.that(False, f"log-in of '{user}'", repr(error)[:200])
        jumps: dict[str, int] = {}
        for path, answer in expected["answers"].items():
            shown = broker.request("GET", path.replace("/groups/", "/group?key=")).body  # Most fixtures name that path.
            if restored and "next_offset" in answer:
                report.that(shown["next_offset"] > answer["next_offset"], f"the offsets of {path} jump ahead")
                jumps[shown["name"]] = shown["next_offset"]
                answer = {**answer, "next_offset": shown["next_offset"]}
            report.same(answer, shown, f"GET {path}")
        for entry in expected["queues"]:
            if "waiting" in entry:
                check_waiting(
                    report, broker, f"{entry['vhost']} {entry['name']}", entry["vhost"], entry["name"], entry["waiting"]
                )
        links: Object = {}
        patience = time.monotonic() + 60  # for all messages that came due or expired while no broker ran
        for entry in expected["declared"]:
            link = links.get(entry["vhost"]) or links.setdefault(entry["vhost"], connect(broker, entry["vhost"]))
            declare_again(report, link, entry)
        for entry in expected.get("publishes", []):
            channel = links[entry["vhost"]].channel()
            channel.confirm_delivery()
            channel.basic_publish("", entry["queue"], entry["body"].encode(),
                                  pika.BasicProperties(delivery_mode=2, message_id=entry["id"]))
        for entry in expected["queues"]:
            where = f"{entry['vhost']} {entry['name']}"
            if entry["vhost"] not in links:
                links[entry["vhost"]] = connect(broker, entry["vhost"])
            channel = links[entry["vhost"]].channel()
            if "with" in entry:  # a redrive is moving them from one to the other
                found = read_queue(channel, entry["name"]) + read_queue(channel, entry["with"])
                report.that(
                    bodies(found) == bodies(entry["ready"]),
                    f"{where} and {entry['with']}: each dead letter appears once",
                )
            elif "ready" in entry:
                least = sum(not one.get("may") for one in entry["ready"])
                holds_within(
                    lambda: channel.queue_declare(entry["name"], passive=True).method.message_count >= least,
                    patience - time.monotonic(),
                )
                check_messages(report, where, entry["ready"], read_queue(channel, entry["name"]))
        if restored:
            broker.api("links/resume", {}, "PUT")
        for entry in expected.get("streams", []):
            check_stream(report, links[entry["vhost"]], entry, jumps.get(entry["name"], len(entry["messages"])))
        report.that(broker.stop(STOP_S) == 0, "the broker stops cleanly")


def check_stream(report: Report, link: Any, entry: Object, next_offset: int) -> None:
    """The fed queue and a shovel's target are empty by now, so they must get the next message and no old one."""
    name, stored = entry["name"], entry["messages"]
    for reader, place in {"": 0, **entry["readers"]}.items():
        found = [message_of(*one) for one in read_stream(link.channel(), name, len(stored) - place, reader)]
        check_messages(report, f"stream {name}, reader '{reader}'", stored[place:], found)
    channel = link.channel()
    channel.basic_publish("", name, b"new")
    new = {"body": digest(b"new"), "headers": {"x-stream-offset": ["l", next_offset]}}
    for queue in [entry[key] for key in ("fed", "copy") if key in entry]:
        holds_within(lambda: channel.queue_declare(queue, passive=True).method.message_count > 0)
        check_messages(report, f"{queue}, filled from {name}", [new], read_queue(channel, queue))


def declare_again(report: Report, link: Any, entry: Object) -> None:
    """Repeats a declaration with the same arguments, as a client does whenever it starts."""
    what = f"the same declaration of {entry['kind']} '{entry['name']}' in '{entry['vhost']}'"
    channel, arguments = link.channel(), Typed(entry["arguments"])
    try:
        if entry["kind"] == "queue":
            channel.queue_declare(entry["name"], durable=True, auto_delete=entry["auto_delete"], arguments=arguments)
        else:
            channel.exchange_declare(
                entry["name"],
                entry["type"],
                durable=True,
                auto_delete=entry["auto_delete"],
                internal=entry["internal"],
                arguments=arguments,
            )
        channel.close()
        report.that(True, what)
    except pika.exceptions.AMQPError as error:
        report.that(False, what, error)


def check_killed(report: Report, bin_dir: str, data: str, expected: Object) -> None:
    with broker_on(bin_dir, data) as broker:
        now = time.time() * 1000
        link = connect(broker)
        for entry in expected["queues"]:
            where, channel = f"killed: {entry['name']}", link.channel()
            path = f"/api/queues/%2F/{quote(entry['name'])}/delayed?page_size=1000&payload_bytes=0"
            items = broker.request("GET", path).body.get("items", [])
            waiting = {item["properties"]["message_id"]: item for item in items}
            ready = read_queue(channel, entry["name"])
            ids = [one["message_id"] for one in ready]
            of = {one["message_id"]: one for one in ready}
            report.that(len(ids) == len(of), f"{where}: nothing is there twice")
            report.that(not waiting.keys() & of.keys(), f"{where}: nothing waits and is ready")
            for message in entry["messages"]:
                id, state = message["id"], message["state"]
                if state == "ready":
                    report.that(
                        id in of and of[id]["body"] == message["body"], f"{where}: {id}, confirmed and never settled"
                    )
                elif state == "waiting":  # until it is due, then it is ready
                    item, due = waiting.get(id), [time_of_day(broker, ms) for ms in message["due"]]
                    well = (
                        id in of
                        and of[id]["count"] == 1
                        and of[id]["headers"].get("x-last-error") == ["S", message["error"]]
                        and now > due[0]
                    ) or (
                        item
                        and due[0] <= item["due_at"] <= due[1]
                        and item["attempt"] == 1
                        and item["last_error"] == message["error"]
                    )
                    report.that(well, f"{where}: {id} waits, as was confirmed", item or of.get(id, "missing"))
            known = {message["id"] for message in entry["messages"]}
            report.that(of.keys() | waiting.keys() <= known, f"{where}: every message was published")
            fresh = [id for id in ids if of[id]["count"] == 0]
            report.that(fresh == sorted(fresh), f"{where}: in order")


def unpack(archive: str, into: str) -> str:
    with tarfile.open(archive) as tar:
        tar.extractall(into)
    return into + "/data"


def log_files(data: str) -> dict[str, tuple[int, bytes]]:
    """Returns the inode and the content of each segment, ack log and body file."""
    paths = [path for folder in ("queues", "bodies") for path in pathlib.Path(data, folder).rglob("*")]
    return {str(path.relative_to(data)): (path.stat().st_ino, path.read_bytes()) for path in paths if path.is_file()}


def check_in_place(report: Report, bin_dir: str, data: str, stopped_ms: int) -> None:
    """Checks that a start and a stop neither copy nor rewrite the stored messages. The files may only grow."""
    set_clock(data, stopped_ms)  # No message expires, so every queue keeps its files.
    before, journal_bytes = log_files(data), used_journal_bytes(data)
    # The links keep a new file from getting the inode of the one that it replaces.
    shutil.copytree(data, data + "-links", copy_function=os.link)
    with broker_on(bin_dir, data) as broker:
        report.that(broker.stop(STOP_S) == 0, "the upgraded broker stops cleanly")
    after = log_files(data)
    for name, (inode, content) in before.items():
        if name in after:
            report.that(after[name][0] == inode and after[name][1].startswith(content), f"{name} is not rewritten")
    stored = sum(len(content) for _, content in before.values())
    kept = sum(len(content) for name, (_, content) in before.items() if name in after)
    added = sum(len(content) for _, content in after.values()) - kept + used_journal_bytes(data) - journal_bytes
    # A start removes emptied segments and adds footers and a few events.
    report.that(kept >= stored * 0.95, "the files stay", f"{kept} of {stored} bytes")
    report.that(added <= stored * 0.05, "the messages are not copied", f"{added} bytes were added to {stored}")


def used_journal_bytes(data: str) -> int:
    return sum(len(path.read_bytes().rstrip(b"\0")) for path in pathlib.Path(data).glob("journal/*.jnl"))


def kill_during_the_migration(report: Report, bin_dir: str, data: str, stopped_ms: int) -> None:
    """Kills the first start ever later, up to the time that a whole one takes. Afterwards a start migrates nothing."""
    set_clock(data, stopped_ms)
    whole, broker = broker_on(bin_dir, shutil.copytree(data, data + "-whole/data")), broker_on(bin_dir, data)
    began = time.monotonic()
    with whole:
        start_s = time.monotonic() - began
    for step in range(1, KILLS + 1):
        set_clock(data, stopped_ms)
        broker.spawn(broker.command())
        time.sleep(start_s * step / KILLS)
        broker.kill()
    with broker:
        report.that(broker.stop(STOP_S) == 0, "the migrated broker stops cleanly")
    report.that(changes_in(broker.log()) == changes_in(whole.log()), "the migration is that of a whole start")
    logged = len(broker.log().encode())
    with broker:
        report.that(not changes_in(broker.log(logged)), "the next start migrates nothing")
        broker.stop(STOP_S)


def changes_in(log: str) -> set[str]:
    return set(re.findall(r" migration: (.*)\n", log))


def check_part(release: str, part: str, report: Report, bin_dir: str, folder: str) -> None:
    with lzma.open(f"{release}/expected.json.xz") as file:
        expected = json.load(file)
    if part == "data after a kill":
        check_killed(report, bin_dir, unpack(f"{release}/data-killed.tar.xz", folder), expected["killed"])
        return
    data = unpack(f"{release}/data.tar.xz", folder)
    if part == "data after a clean stop":
        check_clean(report, bin_dir, data, expected["clean"])
        data = unpack(f"{release}/data.tar.xz", folder + "/again")
        check_in_place(report, bin_dir, data, expected["clean"]["stopped_ms"])
        return
    kill_during_the_migration(report, bin_dir, data, expected["clean"]["stopped_ms"])
    expected["clean"]["answers"].pop("/api/redrives/2", None)  # That redrive has gone on with each start.
    check_clean(report, bin_dir, data, expected["clean"])


def releases() -> list[str]:
    given = [os.path.abspath(path) for path in parameter("releases", "").split(os.pathsep) if path]
    found = given or sorted(str(path.parent) for path in pathlib.Path(HERE).glob("*/expected.json.xz"))
    check(found, "there is no release to compare with")
    return found


@cases([(f"{os.path.basename(release)}, {part}", functools.partial(check_part, release, part))
        for release in releases() for part in PARTS],
       marks={f"{os.path.basename(release)}, {part}": group for release in releases() for part, group in PARTS.items()})
def test(case, folder):
    report = Report()
    try:
        with patched_pika():
            case(report, BUILD, folder)
    finally:  # A mismatch may explain an exception.
        print(f"{report.passed} of {report.passed + len(report.mismatches)} comparisons hold")
        check(not report.mismatches, "\n".join(report.mismatches))
