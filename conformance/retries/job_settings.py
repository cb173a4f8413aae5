"""Tests the settings for jobs (job-spec 1 and 3), and the sources of a group's key (flow-spec 5).

Run it with `tools/test conformance/retries/job_settings.py`.
"""
from typing import Any, Iterator

import pika
import pytest
from ctl_rig import Rig, contains
from flow_settings import RETRY, Api, channel_of, refusal
from harness import Broker, until

pytestmark = pytest.mark.details

JOBS = {"x-job-due-by": "header:eta", "x-job-deadline": "10m", "x-job-id-by": "message-id", "x-job-keep": "first",
        "x-job-window": "1h"}
SETTINGS: dict[str, Any] = {"job_due_by": "header:eta", "job_deadline": 600_000, "retry_rejected": True,
                            "job_id_by": "message-id", "job_keep": "first", "job_window": 3_600_000}
NEST = '{"pattern":"order.paid","data":{"items":[{"tenant":"no"}],"tenant":"acme"},"id":"5"}'
DRAMATIQ = '{"queue_name":"default","actor_name":"charge","args":[1],"kwargs":{},"options":{}}'
CELERY = '[[1, {"tenant": "no"}], {"tenant": 42}, {"callbacks": null, "errbacks": null, "chain": null, "chord": null}]'
PIECE, LARGE = 65536, 200_001  # how much is read from a file at a time, and the size of a body in one
# The source, the body and the key. Every message has the type "Mail" and the headers of send().
KEYS = [
    ("type", "", "Mail"), ("json:pattern", NEST, "order.paid"), ("json:data.tenant", NEST, "acme"),
    ("json:$.data.items[0].tenant", NEST, "no"), ("json:actor_name", DRAMATIQ, "charge"),
    ("json:1.tenant", CELERY, "42"), ("json:$[1].tenant", CELERY, "42"), ("json:tenant", CELERY, None),
    ("header:task, json:1.tenant", CELERY, "add,42"), ("header:none,type", "", ",Mail"),
    ("header:none,json:a", "", None), ("header:a,b", "", "comma"), ("json:data", NEST, None),
    ("json:pattern.cmd", NEST, None), ("json:data.id", NEST, None), ("json:1", '{"1":-7}', "-7"),
    ("json:$type", '{"$type":"T"}', "T"), ("json:a", '\ufeff {"\\u0061":"gr\\u00fcn\\/"}', "grün/"),
    ("json:a", '{"a":"first","a":"second","cut', "first"), ("json:a", '{"a":"cut', None), ("json:a", '{"a":12', None),
    ("json:a", "<a>1</a>", None), ("json:a", '{"a":1.5}', None), ("json:a", '{"a":null}', None),
    ("json:a,type", '{"a":"%s"}' % ("k" * 300), "k" * 255), ("json:a", '{"b":"%s","a":1}' % ("x" * 70_000), "1"),
    ("json:a", '{"b":NaN,"c":"\\ud83d","d":{"a":"\\"}\\\\"},"a":%d}' % 10 ** 30, str(10 ** 30)),
    ("json:1", "[" * 999 + "]" * 998 + ",7]", "7"), ("json:a", '{"a":1234}'.rjust(PIECE + 3).ljust(LARGE), "1234"),
    ("json:b,type,json:a", '{"a":1,"c":"%s","b":"2"}' % ("\\" * 2 * LARGE), "2,Mail,1"),
    ("json:a", "{}".rjust(LARGE), None)]


@pytest.fixture
def api() -> Iterator[Api]:
    with Broker(None, "--large-message-bytes", "200000") as broker:
        yield Api(broker)


def send(channel: Any, queue: str, body: str) -> None:
    properties = pika.BasicProperties(delivery_mode=2, type="Mail", headers={"task": "add", "a,b": "comma"})
    channel.basic_publish("", queue, body.encode(), properties)


def only_key(api: Api, queue: str) -> Any:
    until(lambda: any(api.flow(queue)[field] for field in ("groups", "without_key")), "the sorting")
    return None if api.flow(queue)["without_key"] else api("GET", queue + "/groups")[0]["key"]


def test_f5_each_source_gives_the_same_key_after_a_crash(api: Api) -> None:
    with channel_of(api) as channel:
        for n, (source, body, key) in enumerate(KEYS):
            channel.queue_declare(str(n), durable=True, arguments={"x-group-by": source})
            send(channel, str(n), body)
            assert only_key(api, str(n)) == key, (n, source)
    api.crash()
    assert [only_key(api, str(n)) for n in range(len(KEYS))] == [key for _, _, key in KEYS]
    for wrong in "json:", "json:$", "json:a..b", "json:a[*]", "json:a,typ", "type,", "json:a" + ".a" * 16:
        assert "json:PATH" in refusal(api, {"x-group-by": wrong})


@pytest.mark.parametrize("size", [0, LARGE])
def test_f5_a_key_from_a_body_halts_and_filters_but_is_not_logged(api: Api, size: int) -> None:
    api.declare("q", {**RETRY, "x-group-by": "type,json:data.tenant", "x-group-order": "strict"})
    with channel_of(api) as channel:
        send(channel, "q", NEST.rjust(size))
        channel.basic_reject(channel.basic_get("q")[0].delivery_tag, requeue=False)
    api.broker.logged("has halted a group")
    assert "acme" not in api.broker.log()
    for group, affected in ("Mail,no", 0), ("Mail,acme", 1):
        assert api("POST", "q/delayed/drop", {"filter": {"group": group}})["affected"] == affected


def level_of_keys(api: Api) -> Any:
    return next((one["level"] for one in api.broker.api("attention")["items"] if one["kind"] == "no_key"), None)


@pytest.mark.parametrize("paid, shipped, level", [
    ('{"a":"%s","order":1}' % ("x" * 70_000), '{"order":1}', None),
    ('{"order":1}', '{"a":"%s","order":1}' % ("x" * (17 << 20)), None),
    ('{"a":"%s","order":1}' % ("x" * LARGE), '{"order":"1"}', None),
    ("\x1f\x8b compressed", "<order>1</order>".ljust(LARGE), "action"),
    ('{"order":{"$oid":"a"}}', '{"order":1.5}', "action"), ('[{"order":17}]', '[{"order":17}]', "action")],
    ids=["late", "huge", "file", "no JSON", "other types", "wrapped"])
def test_f5_no_body_lets_a_message_overtake(api: Api, paid: str, shipped: str, level: Any) -> None:
    api.declare("q", {"x-group-by": "json:order", "x-group-order": "keep"})
    with channel_of(api) as channel:
        for body in paid, shipped, '{"order":2}':
            send(channel, "q", body)
    for _ in "before a crash", "after it":
        with channel_of(api) as channel:
            assert {channel.basic_get("q")[2] for _ in range(2)} == {paid.encode(), b'{"order":2}'}
            assert channel.basic_get("q")[0] is None
            until(lambda: level_of_keys(api) == level, "the overview judges the keys")
        api.crash()


def test_f5_the_overview_tells_of_messages_that_have_no_key_and_so_no_order(api: Api) -> None:
    api.declare("q", {"x-group-by": "header:misspelt", "x-group-order": "keep"})
    with channel_of(api) as channel:
        send(channel, "q", "")
    until(lambda: level_of_keys(api) == "notice", "the overview has a notice")


def test_j1_wrong_values_and_streams_are_refused_but_other_names_are_not(api: Api) -> None:
    for name, value, words in [("x-job-due-by", "eta", "header:NAME"), ("x-job-due-by", "json:eta", "header:NAME"),
                               ("x-job-deadline", 999, "1000 to 4294967295"), ("x-job-deadline", 2**32, "1000 to"),
                               ("x-job-id-by", "type", "message-id"), ("x-job-keep", "all", "first"),
                               ("x-job-keep", "last", "requires x-job-id-by"), ("x-job-window", "25h", "86400000")]:
        contains(refusal(api, {**RETRY, name: value}), name, words)
    for name, value in JOBS.items():
        assert name in refusal(api, {"x-queue-type": "stream", name: value})
    api.declare("stream", {"x-queue-type": "stream"})
    api.refused("stream/flow", job_due_by="header:eta")
    api.declare("q", {"x-job-id": 1, "x-job-name": 1, "x-retry-rejected": True, "x": 1, "": True})
    assert api.in_effect("q") == {} and not api("GET", "q").get("argument_hints")
    assert "requires retries" in api.refused("q/flow", job_deadline=1000)
    assert "requires retries" in api.refused("q/flow", retry_rejected=True)
    api.put("q/flow", job_due_by="header:eta")


def test_j1_a_window_needs_first_and_deduplication_excludes_ids(api: Api) -> None:
    assert "first for x-job-keep" in refusal(api, {"x-job-id-by": "message-id", "x-job-window": 1})
    assert "x-message-deduplication" in refusal(api, {"x-job-id-by": "message-id", "x-message-deduplication": True})
    api.declare("q", {"x-message-deduplication": True})
    assert "x-message-deduplication" in api.refused("q/flow", job_id_by="message-id")
    api.rule("r", "q", job_id_by="message-id")
    assert api.in_effect("q") == {}


def test_j9_a_broad_rule_gives_ids_whatever_a_lasting_queue_is_called(api: Api) -> None:
    rig, names = Rig(api.broker), ["orders", "orders_error", "orders.dlq", "celery_delayed_3", "a.reply.b"]
    for name in names:
        api.declare(name)
    rig.api("PUT", "queues/%2F/brief", {"auto_delete": True})
    said = rig.run("retry_rule_set", "all", ".*", "--job-id-by", "message-id", "--job-keep", "first")
    contains("".join(said), "brief", "spells out", "auto-delete")
    assert all(map(api.in_effect, names)) and not api.in_effect("brief")
    api.rule("one", "^brief$", priority=1, job_id_by="message-id")
    assert api.in_effect("brief")


def test_j3_the_settings_of_each_source_outlast_a_crash_and_an_export(api: Api) -> None:
    rig, options = Rig(api.broker), ["--job-due-by", "header:eta", "--job-deadline", "10m", "--retry-rejected"]
    options += ["--job-id-by", "message-id", "--job-keep", "first", "--job-window", "1h"]
    api.declare("declared", {**RETRY, **JOBS})
    api.declare("rule")
    api.declare("override", RETRY)
    rig.run("retry_rule_set", "r", "^rule$", "--min", "1s", *options)
    rig.run("flow_set", "override", *options)
    api.crash()
    contains(rig.run("flow", "rule")[0], "job_due_by=header:eta", "job_deadline=", "retry_rejected=true")
    contains(str(api("GET", "/openapi.json")), *SETTINGS)
    with Broker() as second:
        Api(second)("POST", "/definitions", api("GET", "/definitions"), 204)
        for source in "declared", "rule", "override":
            wanted = {key: (value, source) for key, value in SETTINGS.items()
                      if (key, source) != ("retry_rejected", "declared")}
            assert api.in_effect(source) == Api(second).in_effect(source) == wanted


def test_f2_arguments_may_rely_on_a_rule_and_outlast_it(api: Api) -> None:
    arguments = {"x-job-deadline": 1000, "x-breaker-failures": 5}
    api.rule("r", "^q", min=100)
    assert "requires retries" in refusal(api, arguments, "other")
    assert "requires retries" in refusal(api, {**arguments, "x-delayed-retry-type": "disabled"})
    api.declare("q", arguments)
    assert len(api.in_effect("q")) == 2
    api("DELETE", "/retry-rules/%2F/r", status=204)
    api.crash()
    api("PUT", "q", {"durable": True, "arguments": {**arguments, "x-job-deadline": "1s"}}, 204)
    exported = api("GET", "/definitions")
    api("DELETE", "q", status=204)
    api.broker.api("definitions", exported, "POST")
    assert api.in_effect("q") == {} and len(api.flow("q")["skipped"]) == 2
