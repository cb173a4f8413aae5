"""Checks what operators see of streams: the HTTP routes, the listings, the metrics and tarrymqctl.

Run it with `tools/test conformance/streams/operate_streams.py`.
"""
import base64
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest
from ctl_rig import NOT_FOUND, REFUSED, Rig, contains
from harness import Broker, cases, check, quote, until

pytestmark = pytest.mark.details

ODD_NAME = 'a/b "c" \x1b[2J\u00e4'


class Site(Rig):
    def stream(self, name: str, count: int, **arguments: Any) -> str:
        """Declares a stream with the messages m0, m1 and so on, and returns its path."""
        self.declare(name, queue_type="stream", **arguments)
        self.publish(name, count)
        return f"queues/%2F/{name}"

    def declare(self, name: str, **arguments: Any) -> None:
        named = {"x-" + key.replace("_", "-"): value for key, value in arguments.items()}
        self.api("PUT", f"queues/%2F/{name}", {"durable": True, "arguments": named})

    def publish(self, name: str, count: int) -> None:
        end = self.api("GET", f"queues/%2F/{name}")["next_offset"] + count
        channel = self.connect("/").channel()
        channel.confirm_delivery()
        for number in range(end - count, end):
            channel.basic_publish("", name, f"m{number}")
        until(lambda: self.api("GET", f"queues/%2F/{name}")["next_offset"] == end, "the stream shows them")

    def payloads(self, queue: str, count: int) -> list[str]:
        until(lambda: self.api("GET", f"queues/%2F/{queue}")["messages"] == count, f"{queue} has {count} messages")
        return [one["payload"] for one in self.api("POST", f"queues/%2F/{queue}/get", {"count": count})]

    def metrics(self, route: str = "/per-object") -> str:
        return self.broker.request("GET", "/metrics" + route).text

    def findings(self, queue: str) -> list[tuple[str, str, str]]:
        return [(one["level"], one["kind"], one["text"]) for one in self.api("GET", "attention")["items"]
                if one["queue"] == queue]


def st72_a_stream_is_read_in_pages(site: Site) -> None:
    at = site.stream("pages", 12)
    answer = site.broker.request("POST", f"/api/{at}/stream", {"offset": "3", "count": 2})
    check([(one["offset"], one["payload"], one["message_count"]) for one in answer.body]
          == [(3, "m3", 12), (4, "m4", 12)], answer.text)
    check((answer.headers["Tarry-Next-Offset"], answer.headers["Tarry-At-End"]) == ("5", "false"), answer.headers)
    answer = site.broker.request("POST", f"/api/{at}/stream", {"count": 9, "filter": {"body": "m1"}})
    check([one["offset"] for one in answer.body] == [1, 10, 11], answer.text)
    check((answer.headers["Tarry-Next-Offset"], answer.headers["Tarry-At-End"]) == ("12", "true"), answer.headers)
    cut, = site.api("POST", at + "/stream", {"offset": "last", "encoding": "base64", "truncate": 2})
    check((base64.b64decode(cut["payload"]), cut["payload_bytes"]) == (b"m1", 3), cut)

    stored = datetime.fromtimestamp(cut["stored_at"] / 1000, timezone(timedelta(hours=-5, minutes=-30)))
    for point, offsets in (("7d", [0]), (-2, [10]), ("next", []), (99, []), ("1960-01-01T00:00Z", [0]),
                           ((stored - timedelta(hours=1)).isoformat(), [0]),
                           ((stored + timedelta(minutes=1)).isoformat(), [])):
        check([one["offset"] for one in site.api("POST", at + "/stream", {"offset": point})] == offsets, point)


def mistakes_get_400_and_change_nothing(site: Site) -> None:
    at = site.stream("strict", 3)
    site.declare("plain")
    points = ["", "soon", 1.5, True, [], "0s", 2**63, "2026-02-30T00:00:00Z", "2026-01-31T12:00:00", "2026-01-31",
              "26-01-31T12:00:00Z"]
    for method, path, body, words in [
            *(("POST", at + "/stream", {"offset": point}, "'offset' must be an offset") for point in points),
            ("POST", at + "/stream", {"filter": {"bdy": "m"}}, "not a key of a filter"),
            ("POST", at + "/trim", {}, "'before' must be"), ("PUT", at + "/reader?name=r", {}, "'offset' must be"),
            ("POST", at + "/trim", {"before": 1, "dry_run": True}, "unknown key 'dry_run'"),
            ("POST", at + "/trim", {"before": 1767225600000}, "write 2026-01-01T00:00:00Z"),
            ("PUT", at + "/reader?name=r", {"offset": "1767225600000"}, "far beyond the end"),
            ("PUT", at + "/reader?name=r", {"offset": 4500}, "beyond the end of"),
            ("PUT", at + "/reader?name=" + "r" * 256, {"offset": 0}, "1 to 255 bytes"),
            ("POST", at + "/replay", {"from": 2, "to": 1}, "later than"),
            ("POST", at + "/replay", {"from": "1h", "to": "2h"}, "later than"),
            ("POST", at + "/replay", {"target": "plain", "exchange": "amq.direct"}, "not both"),
            ("POST", at + "/replay", {"target": "plain", "routing_key": "k"}, "needs an 'exchange'"),
            ("POST", at + "/redrive", {"from": 1}, "unknown key 'from'"),
            ("POST", at + "/get", {}, "/stream"), ("DELETE", at + "/contents", None, "/trim"),
            ("POST", "queues/%2F/plain/stream", {}, "not a stream"),
            ("POST", "queues/%2F/plain/replay", {}, "not a stream"),
            ("GET", "queues/%2F/plain/readers", None, "not a stream")]:
        status, answer = site.broker.request(method, "/api/" + path, body)
        check(status == 400 and words in answer["reason"], f"{path} {body}: {status} {answer}")
    check(site.api("GET", at + "/readers") == [] and site.payloads("plain", 0) == [], "something has changed")


def st70_st71_a_stream_is_listed_and_counted_apart(site: Site) -> None:
    before = site.api("GET", "overview")["queue_totals"]
    at = site.stream("listed", 10)
    channel = site.connect("/").channel()
    channel.basic_qos(prefetch_count=4)
    channel.basic_consume("listed", print, arguments={"x-stream-offset": "first"})
    until(lambda: [(one["offset"], one["lag"]) for one in site.api("GET", at)["consumer_details"]] == [(4, 6)],
          "the consumer has its prefetch")
    shown = site.api("GET", at)
    wanted = {"type": "stream", "messages": 10, "messages_ready": 10, "messages_unacknowledged": 0, "first_offset": 0,
              "next_offset": 10, "segments": 1, "readers": {shown["node"]: 1}, "members": [shown["node"]]}
    check({key: shown[key] for key in wanted} == wanted and shown["first_timestamp"] > 0, shown)
    for totals in site.api("GET", "overview")["queue_totals"], site.api("GET", "vhosts/%2F"):
        check([totals[key] - before[key] for key in ("messages", "stream_messages")] == [0, 10], totals)
    labels = '{vhost="/",queue="listed"'
    contains(site.metrics(), f"tarrymq_stream_messages{labels}}} 10\n", f"rabbitmq_stream_segments{labels}}} 1\n",
             f"rabbitmq_queue_messages_ready{labels}}} 0\n", labels + ',queue_type="rabbit_stream_queue"')
    channel.close()
    until(lambda: site.api("GET", at)["consumers"] == 0, "the consumer has left")
    check(site.findings("listed") == [], "the stream is taken for a backlog")
    check([row["ready"] for row in site.json("top")["queues"] if row["queue"] == "listed"] == [0], "top")
    contains(site.run("status")[0], "Kept in streams")


def st95_readers_are_moved_and_show_their_lag(site: Site) -> None:
    at = site.stream("lagging", 10)
    site.declare("workers", stream_source="lagging")
    check(site.json("move_reader", "lagging", ODD_NAME, "3") == {"offset": 3}, "the new place")
    check({one["name"]: (one["kind"], one["offset"], one["lag"]) for one in site.json("list_readers", "lagging")}
          == {ODD_NAME: ("reader", 3, 7), "workers": ("queue", 10, 0)}, "the list")
    check("\x1b" not in site.run("list_readers", "lagging")[0], "a name reaches the terminal as it is")
    contains(site.metrics(), 'queue="lagging",kind="queue",reader="workers"} 0\n', '\\"c\\" \x1b[2J\u00e4"} 7\n')
    check(len(site.api("GET", at + "?consumer_details_max=1")["reader_details"]) == 1, "the limit")
    check(site.json("move_reader", "lagging", ODD_NAME, "10") == {"offset": 10, "skipped": 7}, "a move to the end")
    contains(site.run("move_reader", "lagging", "workers", "11", "--fed-queue", status=REFUSED)[1], "beyond the end")
    contains(site.run("move_reader", "lagging", "workers", "-2", "--fed-queue")[0], "repeated: 2")
    check(site.payloads("workers", 2) == ["m8", "m9"], "the feed was not moved")
    site.api("DELETE", f"{at}/reader?name={quote(ODD_NAME)}")
    site.run("forget_reader", "lagging", ODD_NAME, status=NOT_FOUND)
    check([one["text"] for one in site.api("GET", "audit?name=lagging&action=change")["items"]] == [
        f"removed the place of the reader '{ODD_NAME}'", "changed the place of the fed queue 'workers'",
        *[f"changed the place of the reader '{ODD_NAME}'"] * 2], "the audit record")
    check(site.findings("workers")[0][1] == "no_consumer", "a fed queue is a queue")
    site.api("DELETE", at)
    check(site.findings("workers")[0] == (
        "action", "no_stream", "Nothing feeds the queue, because there is no stream 'lagging'."), "no finding")


def st95_an_overtaken_reader_needs_action(site: Site) -> None:
    at = site.stream("short", 0, max_length=32)
    site.run("move_reader", "short", "away", "first")
    site.publish("short", 100)
    until(lambda: site.findings("short"), "there is a finding")
    (level, kind, text), = site.findings("short")
    check((level, kind) == ("action", "overtaken") and "before the reader 'away'" in text, text)
    check(site.api("GET", at)["messages_overtaken"] > 0, "it is not counted")
    check("\ntarrymq_stream_overtaken_total 0\n" not in site.metrics(""), "the metric is 0")


def st92_a_stretch_is_replayed(site: Site) -> None:
    site.stream("again", 10)
    site.declare("copies")
    site.api("POST", "bindings/%2F/e/amq.direct/q/copies", {"routing_key": "k"})
    stretch = ["replay", "again", "--from", "2", "--to", "4"]
    check(site.json(*stretch, "--target", "copies", "--dry-run") == {"matched": 3}, "the dry run")
    check(site.json(*stretch, "--target", "copies", "--wait")["moved"] == 3, "the replay")
    done = site.json("replay", "again", "--from", "2020-01-31T13:00:00.25+01:00", "--body", "m7", "--wait",
                     "--target-exchange", "amq.direct", "--target-key", "k")
    check([done[key] for key in ("from", "to", "target", "exchange", "routing_key")]
          == ["2020-01-31T12:00:00.250Z", "next", None, "amq.direct", "k"], done)
    check(site.payloads("copies", 4) == ["m2", "m3", "m4", "m7"], "the copies")
    check(len(site.api("GET", "audit?name=again&action=replay")["items"]) == 2, "a dry run was recorded")
    check(len(site.json("read_stream", "again", "-n", "99")) == 10, "the stream has lost messages")
    contains(site.run("read_stream", "again", "--from", "last")[0], "stored_at", "m9")
    contains(site.run("read_stream", "again", "--from", "soon", status=REFUSED)[1], "must be an offset")


def a_trim_drops_whole_segments(site: Site) -> None:
    site.stream("trimmed", 100, max_length=160)
    done = site.json("trim_stream", "trimmed", "55")
    check(0 < done["first_offset"] == done["message_count"] <= 55, done)
    check(site.json("read_stream", "trimmed", "-n", "1")[0]["offset"] == done["first_offset"], "the first message")
    check(site.api("GET", "audit?name=trimmed&action=trim")["items"][0]["count"] == done["message_count"], "the record")


@pytest.fixture(scope="module")
def site():
    with Broker() as broker, Site(broker) as rig:
        yield rig


@cases([
    st72_a_stream_is_read_in_pages, mistakes_get_400_and_change_nothing, st70_st71_a_stream_is_listed_and_counted_apart,
    st95_readers_are_moved_and_show_their_lag, st95_an_overtaken_reader_needs_action, st92_a_stretch_is_replayed,
    a_trim_drops_whole_segments,
])
def test(case, site):
    case(site)
