"""Tests where flow settings come from, how they are stored, and their routes (flow-spec 1 to 4, 10, 38, 40 and 44).

Run it with `tools/test conformance/retries/flow_settings.py`.
"""
import contextlib
import os
import time
from typing import Any, Iterator

import pika
import pytest
from harness import Broker, Http, quote, until

pytestmark = pytest.mark.core

BY = {"x-group-by": "header:k"}
RETRY = {"x-delayed-retry-min": 3_600_000}
ROUTES = [("GET", "flow"), ("GET", "groups"), ("GET", "group?key=a"), ("DELETE", "group/contents?key=a"),
          ("PUT", "flow"), ("DELETE", "flow"), ("PUT", "pause"), ("PUT", "resume"), ("DELETE", "breaker"),
          ("PUT", "group?key=a"), ("DELETE", "group?key=a")]


class Api:
    """A broker's HTTP API. A path that does not begin with a slash is below /api/queues/%2F/."""

    def __init__(self, broker: Broker) -> None:
        self.broker = broker

    def __call__(self, method: str, path: str, body: Any = None, status: int = 200) -> Any:
        answer = self.broker.request(method, "/api" + (path if path[0] == "/" else "/queues/%2F/" + path), body)
        assert answer.status == status, f"{method} {path}: {answer.raw!r}"
        return answer.body

    def declare(self, queue: str, arguments: Any = None, durable: bool = True) -> None:
        self("PUT", queue, {"durable": durable, "arguments": arguments or {}}, 201)

    def put(self, path: str, **body: Any) -> None:
        self("PUT", path, body, 204)

    def refused(self, path: str, **body: Any) -> str:
        return str(self("PUT", path, body, 400)["reason"])

    def rule(self, name: str, pattern: str, status: int = 201, **keys: Any) -> Any:
        return self("PUT", "/retry-rules/%2F/" + name, {"pattern": pattern, **keys}, status)

    def flow(self, queue: str) -> Any:
        return self("GET", queue + "/flow")

    def in_effect(self, queue: str) -> dict[str, Any]:
        """Returns the value and the source of each setting that does not have its default."""
        flow = self.flow(queue)
        return {key: (flow["effective"][key], source) for key, source in flow["sources"].items() if source != "default"}

    def crash(self) -> None:
        self.broker.kill()
        self.broker.start()


@pytest.fixture
def api(broker: Broker) -> Iterator[Api]:
    yield Api(broker.start())
    assert broker.stop() == 0


@contextlib.contextmanager
def channel_of(api: Api) -> Iterator[Any]:
    with pika.BlockingConnection(pika.URLParameters(api.broker.url)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        yield channel


def publish(channel: Any, queue: str, *keys: Any) -> None:
    for key in keys:
        channel.basic_publish("", queue, b"m", pika.BasicProperties(delivery_mode=2, headers={"k": key}))


def refusal(api: Api, arguments: Any, queue: str = "q") -> str:
    with channel_of(api) as channel, pytest.raises(pika.exceptions.ChannelClosedByBroker) as closed:
        channel.queue_declare(queue, durable=True, arguments=arguments)
    assert closed.value.reply_code == 406
    return str(closed.value.reply_text)


def test_f1_a_wrong_argument_is_named_and_creates_nothing(api: Api) -> None:
    for name, value, words in [
            ("x-group-by", "tenant", "header:NAME"), ("x-group-by", "header:", "header:NAME"),
            ("x-group-by", "header:" + "h" * 256, "header:NAME"), ("x-group-order", True, "keep or strict"),
            ("x-group-limit", 0, "got 0, expected an integer >= 1"), ("x-group-limit", "2s", "an integer"),
            ("x-rate-limit", 1_000_001, "10/s"), ("x-group-rate", "5/lunch", "10/s"),
            ("x-breaker-failures", 101, "1 to 100"), ("x-isolate-suspects", 1, "true or false")]:
        text = refusal(api, {**BY, **RETRY, name: value})
        assert f"'{name}'" in text and words in text
    assert api("GET", "/queues") == []


def test_f1_an_unknown_name_near_an_argument_is_accepted_with_a_hint(api: Api) -> None:
    meant = {"x-group-limt": "x-group-limit", "x-group-id": "x-group-by", "x-rate-limits": "x-rate-limit",
             "x_rate_limit": "x-rate-limit", "x-breaker-failure": "x-breaker-failures",
             "x-stream-sorce": "x-stream-source", "x-dead-letter-queue": "dead_letter_queue"}
    with channel_of(api) as channel:
        for name, hint in meant.items():
            channel.queue_declare(name, durable=True, arguments={name: 1})
            channel.queue_declare(name, durable=True, arguments={"x-group-name": 1, "x-delayed-reply-delay": 1})
            assert [hint in text for text in api("GET", name)["argument_hints"]] == [True]
    api.broker.logged("argument 'x-group-limt' is unknown and has no effect; did you mean x-group-limit")
    api.declare("many", {f"x-group-{n}": n for n in range(100)})
    report = api("POST", "/definitions/%2F", {"queues": [{"name": "imported", "arguments": {"x-group-id": "a"}}]})
    assert "x-group-by?" in report["skipped"][0]
    api.crash()
    assert api("GET", "imported")["arguments"] == {"x-group-id": "a"}
    assert len(api("GET", "many")["argument_hints"]) == 5


def test_f1_a_redeclaration_compares_the_arguments_but_not_the_override(api: Api) -> None:
    api.declare("q", {**BY, "x-group-limit": 2})
    api.put("q/flow", group_limit=9)
    api("PUT", "q", {"durable": True, "arguments": {**BY, "x-group-limit": 2}}, 204)
    assert "inequivalent arg 'x-group-limit'" in refusal(api, {**BY, "x-group-limit": 9})
    assert "inequivalent arg 'x-group-limit'" in refusal(api, BY)


def test_f2_a_declaration_needs_its_own_prerequisites(api: Api) -> None:
    api.rule("r", "", group_by="queue")
    assert "requires x-group-by" in refusal(api, {"x-group-rate": 1})
    assert "requires x-breaker-failures" in refusal(api, {**RETRY, "x-breaker-hold-max": 1})
    assert "requires retries" in refusal(api, {"x-breaker-failures": 5})
    assert "requires retries" in refusal(api, {**BY, "x-group-order": "strict"})
    assert "x-max-priority" in refusal(api, {**BY, "x-group-order": "keep", "x-max-priority": 2})
    api.declare("quorum", {**BY, "x-group-order": "keep", "x-queue-type": "quorum"})
    assert api.flow("quorum")["effective"]["group_order"] == "keep"


def test_f2_an_override_without_effect_is_refused_and_changes_nothing(api: Api) -> None:
    api.declare("q", {"x-max-priority": 2})
    api.put("q/flow", rate=5)
    assert "group_limit requires group_by" in api.refused("q/flow", group_limit=1)
    assert "requires retries" in api.refused("q/flow", breaker_failures=1)
    assert "x-max-priority" in api.refused("q/flow", group_by="queue", group_order="keep")
    assert "unknown key 'min'" in api.refused("q/flow", min=1)
    assert "rate: got -1, expected" in api.refused("q/flow", rate=-1)
    assert "/api/dry-run/" in api.refused("q/flow?dry_run=true", rate=1)
    api("PUT", "q/flow", [], 400)
    assert api.flow("q")["override"] == {"rate": "5/s"}


def test_f2_a_breaker_and_strict_order_follow_the_retries_of_any_source(api: Api) -> None:
    api.declare("q", BY)
    api.put("q/retry", min=100)
    api.put("q/flow", group_order="strict", breaker_failures=5)

    def state() -> Any:
        flow = api.flow("q")
        return flow["effective"]["group_order"], flow["effective"]["breaker_failures"], len(flow["skipped"])
    assert state() == ("strict", 5, 0)
    api("DELETE", "q/retry", status=204)
    assert state() == ("keep", None, 2)
    assert {"setting": "breaker_failures", "reason": "breaker_failures requires retries"} in api.flow("q")["skipped"]
    api.rule("r", "q", delays="1s")
    assert state() == ("strict", 5, 0)


def test_f3_each_setting_comes_from_the_override_the_arguments_or_the_rule(api: Api) -> None:
    api.declare("q", {**BY, "x-group-limit": 2, "x-rate-limit": 2})
    api.rule("r", "q", group_limit=3, rate="3/s", group_rate="300/15m burst 3")
    api.put("q/retry", min=100)
    api.put("q/flow", rate="1/m", isolate_suspects=True, group_order=None)
    wanted = {"group_by": ("header:k", "declared"), "group_limit": (2, "declared"), "rate": ("1/m", "override"),
              "group_rate": ("300/15m burst 3", "rule"), "isolate_suspects": (True, "override")}
    assert api.in_effect("q") == wanted
    api.put("q/retry", min=200)
    api.crash()
    assert api.in_effect("q") == wanted
    assert api.flow("q")["rule"] == {"name": "r", "group_limit": 3, "rate": "3/s", "group_rate": "300/15m burst 3"}
    api("DELETE", "q/flow", status=204)
    assert api.in_effect("q")["rate"] == ("2/s", "declared")
    assert api("GET", "q/retry")["override"] == {"min": 200}


def test_f4_a_rule_is_chosen_once_for_retries_and_once_for_flow(api: Api) -> None:
    api.declare("old")
    api.rule("both", "", min=100, group_by="queue", rate=1)
    dry = api.rule("rate", "", 200, priority=1, rate=7, dry_run=True)
    assert (dry["queue_names"], dry["schedule"], dry["without_dead_letter_exchange"]) == (["old"], [], 0)
    assert api.rule("rate", "", priority=1, rate=7)["queues"] == 1
    api.declare("new")
    for queue in "old", "new":
        assert api.in_effect(queue) == {"rate": ("7/s", "rule")}
        assert api("GET", queue + "/retry")["rule"] == {"name": "both", "min": 100}
    assert [(rule["name"], rule["queues"]) for rule in api("GET", "/retry-rules")] == [("both", 2), ("rate", 2)]
    assert api.rule("low", "old", 200, rate=1, dry_run=True)["overruled"] == [{"queue": "old", "rule": "rate"}]
    assert api.rule("both", "", 200, rate=1, dry_run=True)["queue_names_no_longer_covered"] == ["new", "old"]
    api("PUT", "/retry-rules/%2F/rate", api("GET", "/retry-rules/%2F/rate"), 204)
    api("DELETE", "/retry-rules/%2F/rate", status=204)
    assert api.in_effect("old") == {"group_by": ("queue", "rule"), "rate": ("1/s", "rule")}
    assert "min is missing" in api.rule("r", "", 400, limit=3, rate=1)["reason"]
    assert "group_by: got 'tenant', expected" in api.rule("r", "", 400, group_by="tenant")["reason"]


def test_f4_the_answer_and_the_dry_run_name_the_skipped_queues(api: Api) -> None:
    api.declare("fit", RETRY)
    api.declare("plain")
    api.declare("urgent", {**RETRY, "x-max-priority": 2})
    settings: dict[str, Any] = {"group_by": "routing-key", "group_order": "keep", "breaker_failures": 5}
    skipped = [{"queue": "plain", "reason": "breaker_failures requires retries"},
               {"queue": "urgent", "reason": "group_order cannot be combined with x-max-priority"}]
    assert api.rule("r", "", 200, dry_run=True, min=100, **settings)["skipped"] == skipped[1:]
    assert api.rule("r", "", 200, dry_run=True, **settings)["skipped"] == skipped
    assert api.in_effect("fit") == {}
    assert api.rule("r", "", **settings)["skipped"] == skipped
    assert set(api.in_effect("urgent")) == {"group_by", "breaker_failures"}


def test_f10_exceptions_are_replaced_stored_and_deleted_with_their_queue(api: Api) -> None:
    api.declare("q", BY)
    odd = "q/group?key=" + quote("a/b %<ü>\n")
    api.put(odd, limit=1, paused=True)
    api.put(odd, limit=2, rate=5)
    api.put("q/group?key=gone", paused=True)
    api("DELETE", "q/group?key=gone", status=204)
    assert "limit: got 0, expected" in api.refused("q/group?key=a", limit=0)
    assert "unknown key 'pause'" in api.refused("q/group?key=a", pause=True)
    assert "255 bytes" in api.refused("q/group?key=" + "k" * 256, limit=1)
    api.crash()
    assert api.flow("q")["exceptions"] == 1
    assert api("GET", odd) == {"key": "a/b %<ü>\n", "ready": 0, "unacked": 0, "delayed": 0, "state": "idle",
                               "exception": {"limit": 2, "rate": "5/s", "paused": False}}
    api("DELETE", "q", status=204)
    api.declare("q", BY)
    api.crash()
    assert api.flow("q")["exceptions"] == 0


def test_f10_a_queue_has_at_most_10000_exceptions(api: Api) -> None:
    def queue(name: str, count: int) -> Any:
        exceptions = {key: {"limit": 1} for key in range(count)}
        return {"vhost": "/", "name": name, "arguments": BY, "group_exceptions": exceptions}
    report = api("POST", "/definitions", {"queues": [queue("full", 10_000), queue("more", 10_001)]})
    assert len(report["skipped"]) == 1 and "'more'" in report["skipped"][0]
    assert "at most 10000" in api.refused("full/group?key=new", limit=1)
    api.put("full/group?key=7", limit=2)
    api("DELETE", "full/group?key=8", status=204)
    api.put("full/group?key=new", limit=1)
    assert (api.flow("full")["exceptions"], api.flow("more")["exceptions"]) == (10_000, 0)


def test_f10_definitions_carry_overrides_exceptions_and_rules_but_no_pause(api: Api) -> None:
    api.declare("q")
    api.rule("r", "q", group_by="user-id")
    api.put("q/flow", group_limit=4)
    api.put("q/group?key=a", rate="1/h", paused=True)
    api.put("q/pause")
    exported = api("GET", "/definitions")
    assert exported["queues"][0]["flow_override"] == {"group_limit": 4}
    assert exported["queues"][0]["group_exceptions"] == {"a": {"limit": None, "rate": "1/h", "paused": True}}
    with Broker() as second:
        other = Api(second)
        for _ in range(2):
            other("POST", "/definitions", exported, 204)
        assert other("GET", "/definitions") == exported
        assert not other.flow("q")["paused"]
    wrong = {"flow_override": {"rate": "fast"}, "group_exceptions": {"a": {"limit": 0}, "b": {"limit": "2"}}}
    report = api("POST", "/definitions", {"queues": [
        {"vhost": "/", "name": "wrong", **wrong}, {"vhost": "/", "name": "q", "flow_override": {}},
        {"vhost": "/", "name": "idle", "flow_override": {"group_limit": 1}}]})["skipped"]
    for line, words in zip(report, ["rate: got 'fast'", "exception 'a'", "keeps its", "has no effect"], strict=True):
        assert words in line
    assert (api.flow("wrong")["exceptions"], api.flow("q")["override"]) == (1, {"group_limit": 4})


def test_f38_a_pause_holds_across_a_crash_until_it_is_resumed(api: Api) -> None:
    api.declare("p")
    api.declare("q")
    api.put("q/pause", note="first", duration="1h")
    first = api.flow("q")["pause"]
    assert first["until"] - first["since"] == 3_600_000
    api.put("q/pause", note="two\nlines")
    api.crash()
    flow = api.flow("q")
    assert flow["paused"] and flow["pause"] == {"note": "two\nlines", "since": first["since"], "until": None}
    assert flow["held"] == 'The queue is paused, with the note "two\\x0alines".'
    page = api("GET", "/queues?page=1&sort=state")["items"]
    assert [(queue["name"], queue["state"]) for queue in page] == [("q", "paused"), ("p", "running")]
    with channel_of(api) as channel:
        publish(channel, "q", "a")
        assert channel.basic_get("q")[0] is None
        api.put("q/resume")
        assert channel.basic_get("q")[0] is not None
    assert api("GET", "q")["state"] == "running"
    api.crash()
    assert [api.flow("q")[field] for field in ("paused", "pause", "held")] == [False, None, None]


def test_f38_a_pause_ends_by_itself_and_vanishes_with_its_queue(api: Api) -> None:
    api.declare("q", durable=False)
    soon = int(time.time() * 1000) + 3_600_000
    for key, value in ("duration", 0), ("duration", "1w"), ("until", 1), ("note", "n" * 1025), ("for", "1h"):
        assert f"'{key}'" in api.refused("q/pause", **{key: value})
    assert "either" in api.refused("q/pause", until=soon, duration=1)
    api.put("q/pause", until=soon)
    api.put("q/flow", rate=1)
    assert api.flow("q")["pause"]["until"] == soon
    api.put("q/pause", duration=50)
    until(lambda: api.flow("q")["pause"] is None and api("GET", "q")["state"] == "running", "the end of the pause")
    api("PUT", "q/pause", status=204)
    api("DELETE", "q", status=204)
    api.declare("q", durable=False)
    assert not api.flow("q")["paused"] and api.in_effect("q") == {}


def test_groups_are_listed_filtered_and_purged(api: Api) -> None:
    api.declare("q", {**BY, **RETRY, "x-group-order": "strict"})
    with channel_of(api) as channel:
        publish(channel, "q", 7, 7, 7, b"\xff", b"\xff", "c")
        until(lambda: api.flow("q")["groups"] == 3, "the sorting")
        channel.basic_reject(channel.basic_get("q")[0].delivery_tag, requeue=False)
        until(lambda: api.flow("q")["groups_halted"] == 1, "the halt")
    assert api.flow("q")["held"].startswith("1 group is halted")
    groups = api("GET", "q/groups?count=2&state=")
    assert [(one["state"], one["ready"], one["delayed"]) for one in groups] == [("halted", 2, 1), ("ready", 2, 0)]
    assert groups[1]["key_base64"] == "/w=="
    assert [one["key"] for one in api("GET", "q/groups?state=halted")] == ["7"]
    assert [(one["halted"], one["due_at"]) for one in api("GET", "q/delayed")["items"]] == [(True, None)]
    for condition, affected in ({"halted": False}, 0), ({"group": "c"}, 0), ({"group": 7, "halted": True}, 1):
        assert api("POST", "q/delayed/drop", {"filter": condition})["affected"] == affected
    assert api("DELETE", "q/group/contents?key=%FF") == {"message_count": 2}
    assert api("GET", "q")["messages"] == 3
    for query in "count=0", "count=1001", "count=x", "state=asleep":
        api("GET", "q/groups?" + query, status=400)


def test_a_halt_has_a_metric_after_its_rule_is_gone(api: Api) -> None:
    api.rule("strict", "^q$", min=60_000, group_by="header:k", group_order="strict")
    api.declare("q")
    with channel_of(api) as channel:
        channel.basic_publish("", "q", b"m", pika.BasicProperties(delivery_mode=2, headers={"k": 1}))
        channel.basic_reject(next(channel.consume("q"))[0].delivery_tag, requeue=False)
        until(lambda: api("GET", "q")["messages_halted"] == 1, "the halt")
    api("DELETE", "/retry-rules/%2F/strict", status=204)
    api.broker.stop()
    api.broker.start()
    for path, labels in ("/metrics", ""), ("/metrics/per-object", '{vhost="/",queue="q"}'):
        until(lambda: f"\ntarrymq_queue_messages_halted{labels} 1\n" in api.broker.request("GET", path).body, path)


def test_the_routes_refuse_missing_internal_and_ungrouped_queues(api: Api) -> None:
    api.declare("q", RETRY)
    api("PUT", "/exchanges/%2F/later", {"type": "fanout", "arguments": {"x-delayed-exchange": True}}, 201)
    internal = [queue["name"] for queue in api("GET", "/queues") if queue["internal"]]
    assert len(internal) == 2
    for method, route in ROUTES:
        api(method, "missing/" + route, status=404)
        for queue in internal:
            assert "internal" in api(method, f"{quote(queue)}/{route}", status=400)["reason"]
        if route.startswith("group"):
            assert "has no groups" in api(method, "q/" + route, status=400)["reason"]


def test_reading_and_purging_need_read_and_other_changes_configure(api: Api) -> None:
    api.declare("q", BY)
    api("PUT", "/users/u", {"password": "p", "tags": "management"}, 201)
    for right, allowed in ("read", ROUTES[:4]), ("configure", ROUTES[4:]), ("write", ROUTES[:0]):
        api.broker.api("permissions/%2F/u", {"read": "", "configure": "", "write": "", right: "^q$"}, "PUT")
        statuses = {(method, route): Http(api.broker.http, "u:p").request(method, "/api/queues/%2F/q/" + route).status
                    for method, route in ROUTES}
        assert statuses == {one: (200 if right == "read" else 204) if one in allowed else 403 for one in ROUTES}


def test_f40_a_settlement_in_a_transaction_frees_its_group_at_the_commit(api: Api) -> None:
    api.declare("q", {**BY, "x-group-order": "keep"})
    with channel_of(api) as channel:
        publish(channel, "q", "a", "a")
        worker = channel.connection.channel()
        worker.tx_select()
        tag = worker.basic_get("q")[0].delivery_tag
        for end in worker.tx_rollback, worker.tx_commit:
            worker.basic_ack(tag)
            assert channel.basic_get("q")[0] is None
            end()
        assert not channel.basic_get("q")[0].redelivered


def test_f44_a_backup_has_all_of_it(api: Api) -> None:
    api.declare("q", BY)
    api.rule("r", "q", rate=3)
    api.put("q/flow", group_limit=2)
    api.put("q/group?key=a", limit=1)
    api.put("q/pause", note="kept", duration="1d")
    restored = Broker(os.path.join(api.broker.dir, "restored"))
    os.mkdir(restored.dir)
    api.broker.api("backup", {"directory": restored.data}, "POST")
    until(lambda: api("GET", "/backup")["state"] == "done", "the end of the backup")
    with restored:
        assert Api(restored).flow("q") == api.flow("q")
