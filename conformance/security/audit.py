"""Checks the record of who changed what, over AMQP, HTTP and tarrymqctl.

Run it with `tools/test conformance/security/audit.py`.
"""
import contextlib
import json
import re
import urllib.parse
from pathlib import Path
from typing import Any

import pika
import pytest
from ctl_rig import USAGE, Rig, is_open
from harness import Broker, Http, quote, until
from harness.shims import faulty_disk, set_fault

pytestmark = pytest.mark.details

ALL = {"configure": ".*", "write": ".*", "read": ".*"}
RETRIES = {"durable": True, "arguments": {"x-delayed-retry-min": 600000, "x-group-by": "routing-key"}}
ODD = 'a"\x1b[2J\u202e<b>#'


@pytest.fixture
def broker(broker: Broker) -> Broker:
    return broker.start()


def entries(broker: Broker, login: str = "guest:guest", **query: object) -> list[Any]:
    items: list[Any] = Http(broker.http, login).api("audit?" + urllib.parse.urlencode(query))["items"]
    return items


def texts(broker: Broker, **query: Any) -> list[str]:
    """Returns the oldest first."""
    return [entry["text"] for entry in reversed(entries(broker, **query))]


def connect(broker: Broker, name: str = "release script") -> Any:
    return pika.BlockingConnection(pika.ConnectionParameters(
        "127.0.0.1", broker.amqp, heartbeat=0, client_properties={"connection_name": name}))


def fill(channel: Any, queue: str, count: int) -> None:
    for _ in range(count):
        channel.basic_publish("", queue, b"m")


def test_amqp_changes_name_their_author_and_survive_a_kill(broker: Broker) -> None:
    with connect(broker) as connection:
        channel = connection.channel()
        channel.queue_declare("q", durable=True, arguments={"x-max-length": 9})
        channel.exchange_declare("x", "topic", durable=True)
        channel.queue_bind("q", "x", "k")
        for _ in range(2):   # The second time changes nothing.
            channel.queue_unbind("q", "x", "k")
            channel.exchange_delete("x")
        fill(channel, "q", 1)
        channel.queue_delete("q")
        channel.queue_delete("q")
        channel.queue_declare("q", durable=True)
        fill(channel, "q", 4)
        with pytest.raises(pika.exceptions.ChannelClosedByBroker):
            channel.queue_delete("q", if_empty=True)
        connection.channel().queue_purge("q")
    broker.kill()
    broker.start()
    unbind = "removed a binding from 'x' with the key 'k'"
    assert texts(broker, kind="queue", name="q") == [unbind, "deleted the queue with 1 message", "purged 4 messages"]
    assert texts(broker, kind="exchange", name="x") == [unbind, "deleted the exchange"]
    purge, deletion = entries(broker, kind="queue")
    assert purge == {"id": 4, "time": purge["time"], "user": "guest", "address": "127.0.0.1", "via": "amqp",
                     "client": "release script", "action": "purge", "kind": "queue", "vhost": "/", "name": "q",
                     "count": 4, "old": None, "new": None, "text": "purged 4 messages"}
    assert deletion["old"]["arguments"] == {"x-max-length": 9}
    assert broker.api("parameters") == broker.api("global-parameters") == broker.api("definitions")["parameters"] == []


def test_http_changes_have_old_and_new_values(broker: Broker) -> None:
    policy, rule = {"pattern": "^p", "definition": {"max-length": 1}}, {"pattern": "^r", "min": 5}
    changes: list[tuple[str, str, Any, str | None]] = [
        ("PUT", "queues/%2F/q", RETRIES, "created the queue"),
        ("PUT", "queues/%2F/q", RETRIES, None),
        ("PUT", "exchanges/%2F/x", {"type": "direct"}, "created the exchange"),
        ("POST", "bindings/%2F/e/x/q/q", {"routing_key": "k"}, "added a binding from 'x' with the key 'k'"),
        ("PUT", "policies/%2F/p", policy, "created the policy"),
        ("PUT", "policies/%2F/p", policy, None),
        ("PUT", "policies/%2F/p", policy | {"priority": 2, "dry_run": True}, None),
        ("DELETE", "policies/%2F/p?dry_run=true", None, None),
        ("PUT", "policies/%2F/p", policy | {"priority": 2}, "changed the policy"),
        ("DELETE", "policies/%2F/p", None, "deleted the policy"),
        ("PUT", "operator-policies/%2F/p", policy, "created the operator policy"),
        ("PUT", "retry-rules/%2F/r?dry_run=1", rule, None),
        ("PUT", "retry-rules/%2F/r", rule, "created the retry rule"),
        ("PUT", "queues/%2F/q/retry", {"limit": 3}, "set the retry override"),
        ("DELETE", "queues/%2F/q/retry", None, "removed the retry override"),
        ("PUT", "queues/%2F/q/flow", {"rate": 5}, "set the flow override"),
        ("PUT", "queues/%2F/q/group?key=g", {"limit": 1}, "set the exception of the group 'g'"),
        ("PUT", "queues/%2F/q/pause", {"note": "why"}, "paused the queue"),
        ("PUT", "queues/%2F/q/resume", None, "resumed the queue"),
        ("PUT", "queues/%2F/q/resume", None, None),
        ("DELETE", "queues/%2F/q/breaker", None, "closed the breakers"),
        ("PUT", "vhosts/v", {}, "created the vhost"),
        ("PUT", "vhost-limits/v/max-queues", {"value": 5}, "set the limits"),
        ("POST", "vhosts/v/deletion/protection", None, "changed the protection from deletion"),
        ("PUT", "users/kim", {"password": "a", "tags": "management"}, "created the user"),
        ("PUT", "users/kim", {"password": "b", "tags": "management"}, "changed the user and the password"),
        ("PUT", "user-limits/kim/max-channels", {"value": 5}, "set the limits"),
        ("PUT", "permissions/v/kim", ALL, "created the permissions"),
        ("PUT", "topic-permissions/v/kim", ALL | {"exchange": "amq.topic"}, "set the topic permissions"),
        ("DELETE", "topic-permissions/v/kim/amq.topic", None, "removed the topic permissions"),
        ("DELETE", "connections/username/kim", None, "closed the user's connections"),
        ("POST", "users/bulk-delete", {"users": ["kim"]}, "deleted the user"),
        ("PUT", "global-parameters/g", {"value": 1}, "created the parameter"),
        ("PUT", "cluster-name", {"name": "shop"}, "changed the broker's name"),
        ("PUT", "auth/hash_password", {"password": "a"}, None),
        ("POST", "definitions/v", {"queues": [{"name": "i", "durable": True}]}, "imported definitions"),
        ("POST", "backup", {"directory": broker.dir + "/backup"}, "started a backup"),
    ]
    expected = []
    for method, path, body, text in changes:
        broker.api(path, body, method)
        expected += [text] if text else []
        assert texts(broker) == expected, (method, path)
    assert broker.request("PUT", "/api/policies/%2F/p", {"pattern": "("}).status == 400
    assert broker.request("DELETE", "/api/queues/%2F/missing/contents").status == 404
    assert texts(broker) == expected
    change, = entries(broker, kind="policy", action="change")
    assert change["old"] | {"priority": 2} == change["new"] == policy | {"priority": 2, "apply-to": "all"}
    assert entries(broker, kind="retry_rule")[0]["new"] == rule | {"priority": 0}
    assert entries(broker, action="resume")[0]["old"]["note"] == "why"
    assert entries(broker, kind="definitions", vhost="v")[0]["new"] == {"queues": 1}
    connection = connect(broker)
    broker.api("connections/" + quote(broker.api("connections")[0]["name"]), None, "DELETE")
    assert not is_open(connection)
    assert entries(broker, kind="connection")[0]["old"]["user_provided_name"] == "release script"


def test_actions_on_messages_are_counted(broker: Broker) -> None:
    for queue in "q", "other":
        broker.api("queues/%2F/" + queue, RETRIES, "PUT")
    waiting = {"messages": [{"payload": "private", "routing_key": "q", "delay_ms": 600000}] * 2}
    broker.api("queues/%2F/q/delayed", waiting)
    broker.api("queues/%2F/q/delayed/drop", {"all": True})
    broker.api("queues/%2F/q/delayed", waiting)
    broker.api("queues/%2F/amq.retry-q/contents", None, "DELETE")
    with connect(broker) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        fill(channel, "q", 6)
    broker.api("queues/%2F/q/get", {"count": 2, "ackmode": "ack_requeue_true"})
    broker.api("queues/%2F/q/get", {"count": 2, "ackmode": "ack_requeue_false"})
    broker.api("queues/%2F/q/redrive", {"target": "other", "dry_run": True})
    redrive = broker.api("queues/%2F/q/redrive", {"target": "other", "rate": 0.001})["id"]
    until(lambda: broker.api(f"redrives/{redrive}")["moved"] == 1, "the first message has moved")
    broker.api(f"redrives/{redrive}", None, "DELETE")
    assert [text.partition("; to undo that, run: ")[0] for text in texts(broker, kind="queue", name="q")[1:]] == [
        "imported 2 messages to wait for a retry", "erased 2 messages", "imported 2 messages to wait for a retry",
        "purged 2 messages that waited for a retry or a delay", "got 2 messages without putting them back in place",
        "started a redrive", "moved 1 of 4 messages from queue 'q' to queue 'other'; redrive 1 was cancelled: "
        "user 'guest' asked for it", "cancelled a redrive"]
    assert "private" not in json.dumps(entries(broker))


def test_an_action_across_queues_shows_in_the_history_of_each(broker: Broker) -> None:
    for queue, count in ("a", 1), ("b", 2), ("untouched", 0):
        broker.api("queues/%2F/" + queue, RETRIES, "PUT")
        broker.api(f"queues/%2F/{queue}/delayed", {"messages": [
            {"payload": "m", "delay_ms": 600000, "last_error": error} for error in ["other"] + ["HTTP 503"] * count]})
    order = {"filter": {"error": "503"}}
    broker.api("messages/%2F/drop", order | {"dry_run": True})
    assert entries(broker, action="drop") == []
    for _ in range(2):   # The second time finds nothing.
        broker.api("messages/%2F/drop", order)
    drops = entries(broker, kind="queue", action="drop")
    assert [(entry["name"], entry["text"], entry["new"]) for entry in drops] == [
        ("a", "erased 1 message", order), ("b", "erased 2 messages", order)]


def test_a_request_that_has_ended_leaves_no_intent_behind(broker: Broker) -> None:
    assert broker.request("PUT", "/api/policies/%2F/p", {"pattern": "("}).status == 400
    for _ in range(2):
        broker.api("vhosts/v", {}, "PUT")
    broker.kill()
    assert texts(broker.start()) == ["created the vhost"]


def test_a_start_records_the_request_that_a_crash_has_cut_short(broker: Broker) -> None:
    broker.stop()
    broker.environment.update(faulty_disk(broker, "0"))
    broker.start().api("vhosts/v", {}, "PUT")
    set_fault(broker, "H")
    with contextlib.closing(Http(broker.http).connect()) as client:
        client.request("DELETE", "/api/vhosts/v", headers={"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q="})
        definitions = Path(broker.data, "definitions-and-index")
        until(lambda: any(b"may have deleted" in log.read_bytes() for log in definitions.glob("*.log")),
              "the intent is written")
    broker.kill()
    set_fault(broker, "0")
    lines = broker.log_count("may have deleted")
    for _ in range(2):
        entry, = entries(broker.start(), action="delete")
        assert entry["unfinished"] and (entry["name"], entry["user"]) == ("v", "guest")
        broker.stop()
    assert broker.log_count("may have deleted") == lines + 1


def test_no_secret_is_recorded(broker: Broker) -> None:
    uri = "amqp://guest:SECRET@localhost:%d" % broker.amqp
    broker.api("users/kim", {"password": "SECRET", "tags": ""}, "PUT")
    hashed = broker.api("users/kim")["password_hash"]
    broker.api("users/lee", {"password_hash": hashed, "tags": ""}, "PUT")
    broker.api("users/kim", None, "DELETE")
    broker.api("definitions", {"users": [{"name": "max", "password": "SECRET", "tags": []}]})
    broker.api("global-parameters/db-password", {"value": "SECRET"}, "PUT")
    broker.api("global-parameters/g", {"value": {"up": [uri], "Api-Key": "SECRET"}}, "PUT")
    broker.api("global-parameters/g", None, "DELETE")
    for queue in "a", "b":
        broker.api("queues/%2F/" + queue, {"durable": True, "arguments": {"source": uri}}, "PUT")
    broker.api("parameters/shovel/%2F/s", {"value": {"src-uri": uri, "dest-uri": uri, "src-queue": "a",
                                                     "dest-queue": "b", "src-delete-after": "queue-length"}}, "PUT")
    with connect(broker, uri) as connection:
        connection.channel().queue_delete("b")
    assert len(entries(broker)) == 11 and entries(broker, name="a")[0]["action"] == "redrive"
    broker.logged(" audit.*action=", 11)
    for text in json.dumps(entries(broker)), broker.log():
        assert "SECRET" not in text and hashed not in text


def test_programs_do_not_push_the_operators_entries_out() -> None:
    with Broker(None, "--audit-entries-max", "9") as broker:
        broker.api("policies/%2F/p", {"pattern": "^p", "definition": {"max-length": 1}}, "PUT")
        with connect(broker) as connection:
            channel = connection.channel()
            for options in {"exclusive": True}, {"auto_delete": True}, {"arguments": {"x-expires": 600000}}:
                channel.queue_declare("temporary", **options)
                channel.queue_delete("temporary")
            assert len(entries(broker)) == 1
            channel.queue_declare("q", durable=True)
            fill(channel, "q", 2)
            channel.queue_purge("q")
            for i in range(30):
                channel.queue_declare(f"job-{i}")
                channel.queue_delete(f"job-{i}")
        before = entries(broker)
        assert [entry["name"] for entry in before] == [f"job-{i}" for i in range(29, 22, -1)] + ["q", "p"]
        for limit, expected in ("100", before), ("2", before[:1] + before[-2:-1]), ("0", []), ("100", []):
            assert broker.stop() == 0
            broker.flags = ["--audit-entries-max", limit]
            assert entries(broker.start()) == expected, limit


def test_large_values_are_cut_and_count_against_the_bound() -> None:
    with Broker(None, "--audit-entries-max", "100") as broker:
        for i in range(40):
            broker.api("global-parameters/g", {"value": f"{i} " + "ü" * 9000}, "PUT")
        kept = entries(broker)
        assert 20 < len(kept) < 40 and kept[0]["new"]["truncated"].startswith('{"name":"g","value":"39 ü')


def test_others_see_only_the_objects_of_their_vhosts(broker: Broker) -> None:
    broker.api("users/kim", {"password": "kim", "tags": "monitoring"}, "PUT")
    for name in "former", "present":
        broker.request("DELETE", "/api/vhosts/v")
        broker.api("vhosts/v", {}, "PUT")
        for vhost in "v", "%2F":
            broker.api(f"queues/{vhost}/{name}", {}, "PUT")
    assert entries(broker, "kim:kim") == []
    broker.api("permissions/v/kim", ALL, "PUT")
    assert [(entry["vhost"], entry["name"]) for entry in entries(broker, "kim:kim")] == [("v", "present")]
    assert entries(broker, "kim:kim", vhost="/") == []


def test_pages_follow_each_other_and_bad_queries_are_refused(broker: Broker) -> None:
    for i in range(4):
        broker.api(f"queues/%2F/{i}", {}, "PUT")
    first = broker.api("audit?limit=2&vhost=")
    second = broker.api(f"audit?limit=2&before={first['next']}")
    assert [entry["name"] for entry in first["items"] + second["items"]] == list("3210") and second["next"] is None
    for query in "limit=0", "limit=501", "before=x", "queue=q":
        status, answer = broker.request("GET", "/api/audit?" + query)
        assert status == 400 and query.split("=")[0] in answer["reason"]


def test_the_command_and_the_log_keep_odd_texts_as_text(broker: Broker) -> None:
    rig = Rig(broker)
    rig.run("declare_queue", ODD)
    with connect(broker, ODD + "\nforged") as connection:
        connection.channel().queue_purge(ODD)
    purge, creation = rig.json("audit", ODD)
    assert (purge["name"], purge["client"]) == (ODD, ODD + "\nforged") and creation["client"].startswith("tarrymqctl/")
    assert rig.json("audit", "--action", "purge", "--by", "guest", "--kind", "queue", "-p", "/") == [purge]
    table, remark = rig.run("audit", "--count", "1", "--values")
    assert re.search(r"\n\d{4}-.*Z +guest +127.0.0.1 .* purged 0 messages", table) and "older entries" in remark
    assert "no such entries" in rig.run("audit", "other")[1]
    rig.run("audit", "", status=USAGE)
    until(lambda: broker.log_count('action="purge"') == 1, "the line in the log")
    for text in table, broker.log():
        assert not re.search("\x1b|\u202e|\nforged", text)
