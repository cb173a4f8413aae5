"""Checks that `tarrymqctl import_messages` brings back what `export_messages` has written (job-spec 30 and 31).

Run it with `tools/test conformance/ctl/ctl_import.py`.
"""
import json
import os
import random
import struct
import subprocess
import time

import pytest
from ctl_rig import REFUSED, USAGE, Rig, contains
from harness import CTL, Broker, parameter, until
from harness.client import Client
from harness.wire import Confirm, long, short, table

pytestmark = pytest.mark.details

HOUR_MS = 3600000
ORDERS = {"x-delayed-retry-min": HOUR_MS, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead",
          "x-job-due-by": "header:eta", "x-job-id-by": "header:id", "x-group-by": "header:tenant"}
TYPES = {"z": b"b\xff", "short": b"s\x01\x02", "when": b"T" + struct.pack(">Q", 1700000000), "big": 2 ** 62 + 1,
         "float": b"f" + struct.pack(">f", 0.1), "decimal": b"D\x02" + struct.pack(">I", 1999), "none": None,
         "bytes": b"x" + long(b"\0\xff"), "latin": b"S" + long(b"\xe4"), "nested": {"b": [b"u\0\x07"], "a": 1.0}}
# These name the place of a message, which an import changes.
PLACES = {"id", "record"}


def declare(broker):
    for name, arguments in {"dead": {}, "orders": ORDERS, "plain": {}}.items():
        broker.api("queues/%2F/" + name, {"durable": True, "arguments": arguments}, "PUT")
    broker.api("exchanges/%2F/later", {
        "type": "x-delayed-message", "durable": True, "arguments": {"x-delayed-type": "fanout"}}, "PUT")
    broker.api("bindings/%2F/e/later/q/plain", {})
    return Rig(broker)


def publish(broker, queue, bodies, headers=None):
    client = Client(broker.amqp)
    client.confirm(1)
    for body in bodies:
        client.publish(1, "", queue, body, headers)
    client.flush()
    while client.next(Confirm).tag < len(bodies):
        pass
    client.close()


def fill(broker):
    """Makes a message in each state."""
    rig, client = declare(broker), Client(broker.amqp)
    eta = int(time.time() * 1000) + HOUR_MS
    client.publish(1, "", "orders", b"purged", flush=True)
    client.sync()
    rig.run("purge_queue", "orders")
    for body, words in {"waiting": [{"x-retry-delay": 1}, {}], "dead": [{"x-retry-permanent": True}],
                        "snoozed": [{"x-retry-delay": HOUR_MS, "x-retry-free": True}],
                        "due": [{"x-retry-delay": 1}]}.items():
        client.publish(1, "", "orders", body.encode(), {"id": body, "tenant": "t1"}, flush=True)
        for number, word in enumerate(words):
            tag = until(lambda: client.get("orders", no_ack=False), "the job is ready").tag
            client.publish(1, "amq.retry", str(tag), b"", {"x-retry-error": f"{body} {number}", **word}, flush=True)
    client.publish(1, "", "orders", b"planned", {"id": "p", "eta": eta})
    client.publish(1, "", "orders", b"postponed", {"id": "q", "eta": eta})
    client.publish(1, "", "orders", b"halted", {"eta": "tomorrow"})
    client.publish(1, "later", "k", b"delayed", {"x-delay": HOUR_MS}, flush=True)
    client.sync()
    rig.run("postpone_messages", "--state", "planned", "--body", "postponed", "--for", "5h")
    states = {"purged": "discarded", "waiting": "waiting", "dead": "dead", "snoozed": "waiting", "due": "ready",
              "planned": "planned", "postponed": "planned", "halted": "waiting", "delayed": "waiting"}
    until(lambda: {one["payload"]: one["state"] for one in exported(rig)} == states, lambda: exported(rig))
    return rig


def export(rig, *words):
    return rig.run("export_messages", "--state", "any", *words)[0].encode()


def exported(rig):
    return [json.loads(line) for line in export(rig).splitlines()]


def contents(rig):
    return {one["payload"]: {key: one[key] for key in one.keys() - PLACES} for one in exported(rig)}


def about(value, key=""):
    """Lets instants differ a little, because each start measures anew how broker time differs from the time of day."""
    if isinstance(value, dict):
        return {name: one if name == "properties" else about(one, name) for name, one in value.items()}
    if isinstance(value, list):
        return [about(one) for one in value]
    return pytest.approx(value, abs=1000) if (key == "time" or key.endswith("_at")) and value else value


def take_all(broker, queue):
    client = Client(broker.amqp)
    return [one.body for one in iter(lambda: client.get(queue), None)]


def test_j30_every_state_arrives_as_it_was_and_survives_a_kill(broker):
    source = fill(broker.start())
    with Broker() as other:
        rig = declare(other)
        contains(rig.run("import_messages", "-", stdin=export(source))[0], "imported 9 messages")
        assert contents(rig) == contents(source)
        assert contents(rig)["waiting"]["attempt"] == len(contents(rig)["waiting"]["attempts"]) == 2
        other.kill()
        other.start()
        assert contents(rig) == about(contents(source))
        contains(rig.run("import_messages", "-", stdin=export(source))[0], "imported 0 messages, and skipped 9")

        client = Client(other.amqp)
        client.publish(1, "amq.retry", "orders", b"", {"x-retry-cancel": "p"}, flush=True)
        until(lambda: "planned" not in contents(rig), "its id cancels the imported job")
        assert "t1" in rig.run("list_groups", "orders")[0]
        rig.run("retry_messages", "--state", "dead", "--wait")
        rig.run("retry_messages", "--body", "waiting", "--state", "waiting")
        counts = {one.body: one.headers.get("x-delivery-count") for one in iter(lambda: client.get("orders"), None)}
        assert counts == {b"dead": None, b"waiting": 2, b"due": 1}


def test_j30_properties_keep_their_bytes_and_an_edit_changes_only_itself(broker):
    rig, client = declare(broker.start()), Client(broker.amqp)
    flags = 1 << 15 | 1 << 13 | 1 << 10 | 1 << 8 | 1 << 6 | 1 << 4
    rest = short(b"\xfe\0") + short("7200000") + struct.pack(">Q", 5) + short("guest")
    client.send("", "plain", b"\xff\0body", flags, short("a/b") + table(TYPES) + rest)
    client.send("", "plain", b"")
    client.sync()
    lines = export(rig)
    sent = [(client.get("plain").body, client.last_header) for _ in range(2)]
    broker.api("users/restorer", {"password": "p", "tags": "administrator"}, "PUT")
    broker.api("permissions/%2F/restorer", {"configure": ".*", "write": ".*", "read": ".*"}, "PUT")
    rig.run("--user", "restorer", "--password", "p", "import_messages", "-", stdin=lines)
    assert [(client.get("plain").body, client.last_header) for _ in range(2)] == sent

    line, = [one for one in map(json.loads, lines.splitlines()) if one["payload"]]
    line.update(payload="mended", payload_encoding="string")
    del line["properties"]["headers"]["big"]
    line["properties"]["headers"]["short"] = "text"
    rig.run("import_messages", "-", "--label", "edited", stdin=json.dumps(line).encode())
    assert client.get("plain").body == b"mended"
    kept = {**{name: TYPES[name] for name in sorted(TYPES) if name != "big"}, "short": "text"}
    assert client.last_header.endswith(table(kept) + rest)


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_a_large_file_in_utf16_is_converted_in_parts_that_cut_no_character(broker, folder, encoding):
    """The blank shifts the line by half a character, so that the first part ends within one in one of the files."""
    rig, body = declare(broker.start()), "\N{GRINNING FACE}" * 600_000
    publish(broker, "plain", [b"short"])
    line = json.loads(export(rig)) | {"payload": body}
    rig.run("purge_queue", "plain")
    file = os.path.join(folder, "export.jsonl")
    for number, start in enumerate(["\ufeff", "\ufeff "]):
        with open(file, "w", encoding=encoding) as out:
            out.write(start + json.dumps(line, ensure_ascii=False))
        rig.run("import_messages", file, "--label", str(number))
    assert take_all(broker, "plain") == [body.encode()] * 2


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_j30_a_file_from_windows_is_read_in_order_and_a_bad_line_loses_nothing_else(broker, folder, encoding):
    rig, bodies = declare(broker.start()), [f"größe {number}".encode() for number in range(30)]
    publish(broker, "plain", bodies)
    lines = export(rig).decode().splitlines()
    rig.run("purge_queue", "plain")
    good = list(lines)
    lines[3], lines[7] = lines[3][:-9], lines[7].replace('"stored_in":"plain"', '"stored_in":"gone"')
    file = os.path.join(folder, "export.jsonl")

    def save(texts):
        with open(file, "w", encoding=encoding, newline="\r\n") as out:
            out.write("\n".join(texts[:2] + ["", "  "] + texts[2:]) + "\n\n")

    save(lines)
    contains(rig.run("import_messages", file, "--dry-run", status=REFUSED)[0], "28 messages can be read")
    assert take_all(broker, "plain") == []
    out, err = rig.run("import_messages", file, status=REFUSED)
    contains(out + err, "imported 28 messages", "line 6: it is no JSON object", "line 10: no queue 'gone'")
    missing = [json.loads(good[number])["payload"].encode() for number in (7, 3)]
    assert take_all(broker, "plain") == [body for body in bodies if body not in missing]
    save(good)
    contains(rig.run("import_messages", file)[0], "imported 2 messages, and skipped 28")
    assert take_all(broker, "plain") == missing


def test_j30_what_cannot_be_whole_is_refused(broker):
    rig = declare(broker.start())
    large = os.urandom(9 << 20)
    publish(broker, "plain", [large])
    listed, whole = rig.json("list_messages", "--state", "ready")[0], export(rig)
    cut = broker.request("GET", "/api/messages?state=any&format=jsonl&payload_bytes=9").raw
    table_of_it = export(rig, "--format", "csv")
    rig.run("purge_queue", "plain")
    for lines, reason in ((json.dumps(listed).encode(), "shorter"), (cut, "shorter"), (table_of_it, "format jsonl")):
        contains(rig.run("import_messages", "-", stdin=lines, status=REFUSED)[1], reason)
    broker.api("queues/%2F/full", {"durable": True, "arguments": {"x-max-length": 1}}, "PUT")
    publish(broker, "full", [b"first"])
    contains(rig.run("import_messages", "-", "--target", "full", stdin=whole, status=REFUSED)[1], "is full")
    assert take_all(broker, "full") == [b"first"]
    broker.api("users/reader", {"password": "p", "tags": "management"}, "PUT")
    broker.api("permissions/%2F/reader", {"configure": "", "write": "", "read": ".*"}, "PUT")
    contains(rig.run("--user", "reader", "--password", "p", "import_messages", "-", stdin=whole, status=REFUSED)[1],
             "line 1", "refused")
    both = whole + whole.replace(b'"vhost":"/"', b'"vhost":"other"')
    contains(rig.run("-p", "/", "import_messages", "-", stdin=both, status=USAGE)[1], "'/' and 'other'")
    rig.run("import_messages", "-", stdin=whole)
    assert take_all(broker, "plain") == [large]


def test_j31_one_queue_is_restored_from_a_backup_without_doubling_what_it_still_has(broker, folder):
    rig = fill(broker.start())
    before = contents(rig)
    rig.run("backup", os.path.join(folder, "data"))
    rig.run("drop_messages", "--queue", "orders", "--state", "planned")
    rig.run("drop_messages", "--queue", "orders", "--state", "dead")
    with Broker(folder) as copy:
        lines = export(Rig(copy), "--queue", "orders")
    contains(rig.run("import_messages", "-", stdin=lines)[0], "imported 3 messages, and skipped 5")
    assert contents(rig) == before


def test_j31_an_import_that_kills_interrupt_doubles_nothing(broker, folder):
    count, dice = parameter("MESSAGES", 12000), random.Random(parameter("SEED", 1))
    rig, bodies = declare(broker.start()), [b"%d" % number for number in range(count)]
    publish(broker, "orders", bodies[::2], {"eta": int(time.time() * 1000) + HOUR_MS})
    publish(broker, "plain", bodies[1::2])
    file = os.path.join(folder, "export.jsonl")
    with open(file, "wb") as out:
        out.write(export(rig))
    with Broker() as other:
        rig = declare(other)

        def held():
            return sum(one["messages"] for one in other.api("queues") if one["name"] in ("orders", "plain"))

        for mark in sorted(dice.sample(range(1, count), parameter("KILLS", 5))):
            with subprocess.Popen([CTL, "import_messages", file], env=rig.environment, stdout=subprocess.DEVNULL,
                                  stderr=subprocess.DEVNULL):
                until(lambda: held() >= mark, "the import goes on", pause_s=0)
                other.kill()
            other.start()
        rig.run("import_messages", file)
        found = exported(rig)
        assert sorted(int(one["payload"]) for one in found) == list(range(count))


def test_a_wrong_encoding_a_cut_line_and_a_mistyped_queue_are_named(broker, tmp_path):
    rig, line = declare(broker.start()), '{"stored_in": "plain", "state": "ready", "payload": "grün"}'
    (tmp_path / "file").write_bytes(line.encode("cp1252") + b"\n" + line[:30].encode())
    contains(rig.run("import_messages", str(tmp_path / "file"), status=REFUSED)[1],
             "line 1: it is not in UTF-8", "line 2: it is no JSON object; it may be cut off")
    contains(rig.run("export_messages", "--queue", "typo", "--state", "any")[1], "there is no queue 'typo'")
