"""Tests messages that wait for the time in a header (job-spec 5 to 8, and 29).

Run it with `tools/test conformance/jobs/due_times.py`.
"""
import datetime
import re
import time
from typing import Any, Iterator

import pika
import pytest
from examples import example, shell
from harness import DEADLINE_S, Broker, until

pytestmark = pytest.mark.core

HOUR_MS = 3_600_000
RETRY = {"x-delayed-retry-min": HOUR_MS}
GROUPS = {"x-group-by": "header:k"}
KINDS: dict[str, dict[str, Any]] = {
    "plain": {}, "priorities": {"x-max-priority": 9}, "quorum": {"x-queue-type": "quorum"}, "groups": GROUPS,
    "ordered": {**GROUPS, "x-group-order": "keep"}, "ttl": {"x-message-ttl": 9 * HOUR_MS}, "retries": RETRY}
PLANNED = {"state": "planned"}


def in_ms(ms: int) -> int:
    return int(time.time() * 1000) + ms


class Rig:
    def __init__(self, broker: Broker) -> None:
        self.broker, self.api = broker, broker.api
        self.start()

    def start(self) -> None:
        self.channel = pika.BlockingConnection(pika.URLParameters(self.broker.start().url + "?heartbeat=0")).channel()
        self.channel.confirm_delivery()

    def declare(self, queue: str, arguments: Any = None, due: bool = True) -> None:
        self.channel.queue_declare(queue, durable=True, arguments=arguments)
        if due:
            self.set_flow(queue)

    def set_flow(self, queue: str) -> None:
        self.api(f"queues/%2F/{queue}/flow", {"job_due_by": "header:eta"}, "PUT")

    def publish(self, queue: str, body: str, eta: Any = None, key: str = "", **more: Any) -> None:
        properties = pika.BasicProperties(delivery_mode=2, headers={"eta": eta, "k": key or body}, **more)
        self.channel.basic_publish("", queue, body.encode(), properties)

    def take(self, queue: str, body: str, first: bool = True) -> int:
        method, properties, got = until(lambda: (one := self.channel.basic_get(queue))[0] and one, f"{body} comes")
        assert (queue, got.decode(), method.redelivered) == (queue, body, not first)
        assert not (first and properties.headers.get("x-delivery-count"))
        return int(method.delivery_tag)

    def expect(self, queue: str, **figures: int) -> None:
        until(lambda: figures.items() <= self.api(f"queues/%2F/{queue}").items(), f"{queue} has {figures}")

    def listed(self, query: str) -> dict[str, Any]:
        return {item["payload"]: item for item in self.api("messages?" + query)["items"]}

    def concerns(self, kind: str) -> dict[str, Any]:
        return {item["queue"]: item for item in self.api("attention")["items"] if item["kind"] == kind}

    def act(self, action: str, selection: Any, **more: Any) -> int:
        return int(self.api("messages/%2F/" + action, {"filter": selection, **more})["affected"])


@pytest.fixture
def rig(broker: Broker) -> Iterator[Rig]:
    yield Rig(broker)
    assert broker.stop() == 0


def test_j5_a_time_that_cannot_be_read_halts_its_job_and_needs_action(rig: Rig) -> None:
    for queue, eta in {"none": None, "empty": "", "zero": 0, "past": in_ms(-HOUR_MS) // 1000}.items():
        rig.declare(queue)
        rig.publish(queue, "now", eta)
        rig.take(queue, "now")
    values: list[Any] = [3600000, "5/1/2031 9:00:00 AM", "Thu May 01 09:00:00 CST 2031", "soon"]
    mistaken = dict(zip(KINDS, values * 2))
    for queue, eta in mistaken.items():
        rig.declare(queue, KINDS[queue])
        rig.publish(queue, "later", eta)
        assert rig.channel.basic_get(queue)[0] is None
    rig.declare("backlog", due=False)
    rig.publish("backlog", "later", mistaken.setdefault("backlog", "tomorrow"))
    rig.set_flow("backlog")
    assert rig.channel.basic_get("backlog")[0] is None
    rig.declare("reminders", {"x-job-due-by": "header:eta", "x-job-id-by": "message-id"}, False)
    for job in "mended", "forced":
        rig.publish("reminders", job, "tomorrow", message_id=job)
    rig.broker.kill()
    rig.start()
    for queue, eta in mistaken.items():
        assert rig.channel.basic_get(queue)[0] is None
        rig.expect(queue, messages_halted=1)
        assert f"'{eta}' in the header eta" in rig.listed(f"queue={queue}&halted=true")["later"]["last_error"]
    found = rig.concerns("halted")
    assert found.keys() == {*mistaken, "reminders"} and {one["level"] for one in found.values()} == {"action"}
    rig.publish("reminders", "mended", in_ms(HOUR_MS), message_id="mended")
    rig.expect("reminders", messages_halted=1, messages_planned=1)
    assert rig.act("retry", {"queue": "reminders"}) == rig.act("retry", {"state": "waiting"}) == 0
    assert "forced" in shell(rig.broker, example("due-unreadable"))
    until(lambda: rig.channel.basic_get("reminders")[2] == b"forced", "the operator has sent the job")


def test_a_dead_letter_does_not_skip_an_x_delay_that_cannot_be_read(rig: Rig) -> None:
    rig.channel.exchange_declare("later", "x-delayed-message", arguments={"x-delayed-type": "fanout"})
    rig.declare("target", due=False)
    rig.channel.queue_bind("target", "later")
    rig.declare("source", {"x-message-ttl": 0, "x-dead-letter-exchange": "later"}, False)
    rig.channel.basic_publish("", "source", b"job", pika.BasicProperties(headers={"x-delay": "soon"}))
    until(lambda: "job" in rig.listed("state=dropped"), "the letter is in the trash")
    assert rig.channel.basic_get("target")[0] is None


def test_j5_forms_of_a_time(rig: Rig) -> None:
    at, last = 4_144_374_000_000, 253_402_300_799_000
    table = example("due-texts").replace("2031", "2101")
    texts = re.findall(r"`([^`]*2101[^`]*)`", table)
    forms = {at + 7: at + 7, at // 1000: at, at * 10 ** 6: at, str(at): at, datetime.datetime(2101, 5, 1, 7): at,
             b"2101-05-01T07:00:00.250001Z": at + 251, last + 999: last, **dict.fromkeys(texts, at)}
    past = [None, 0, "2001-01-01T00:00:00Z"]
    others = [-1, 1000, True, "soon", "in 5h", "2100-02-30T00:00:00Z", [at]]
    rig.declare("q")
    for eta in [*forms, *past, *others]:
        rig.publish("q", repr(eta), eta)
    rig.expect("q", messages_ready=len(past), messages_planned=len(forms), messages_halted=len(others))
    rig.expect("amq.retry-q", messages=len(forms) + len(others))
    listed = rig.listed("state=planned")
    assert texts and {eta: listed[repr(eta)]["due_at"] for eta in forms} == pytest.approx(forms, abs=2)


def test_j2_a_delay_and_an_extension_may_be_durations(rig: Rig) -> None:
    rig.declare("q", {**RETRY, "x-delayed-retry-max": 9 * HOUR_MS})
    rig.publish("q", "a")
    tag, earliest = str(rig.take("q", "a")), in_ms(2 * HOUR_MS)
    for headers in {"x-retry-extend": "30m"}, {"x-retry-delay": "2h"}:
        rig.channel.basic_publish("amq.retry", tag, b"", pika.BasicProperties(headers=headers))
    assert earliest - 2 <= rig.listed("state=waiting")["a"]["due_at"] <= in_ms(2 * HOUR_MS) + 2


def test_j29_a_quorum_queue_needs_no_setting_and_its_dead_letters_wait_too(rig: Rig) -> None:
    names: dict[str, Any] = {"channel": rig.channel, "pika": pika, "time": time}
    exec(example("job-delivery-time"), names)
    quorum, later = {"x-queue-type": "quorum"}, names["tomorrow_ms"]
    rig.declare("groups", quorum | GROUPS, False)
    rig.declare("via", {"x-message-ttl": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "groups"}, False)
    rig.declare("dead", quorum, False)
    rig.declare("brief", {**quorum, "x-message-ttl": 1}, False)
    rig.api("queues/%2F/brief/retry", {"dead_letter_queue": "dead"}, "PUT")
    for queue in "via", "brief":
        rig.channel.basic_publish("", queue, b"letter", pika.BasicProperties(headers={"x-opt-delivery-time": later}))
    rig.expect("groups", messages_planned=1)
    rig.expect("dead", messages_ready=1)
    rig.broker.kill()
    rig.start()
    rig.expect("dead", messages_ready=1)
    for queue in "renewals", "groups":
        rig.expect(queue, messages_planned=1, messages_ready=0, keeps_jobs=False)
        shown = rig.api(f"queues/%2F/{queue}?columns=next_delayed_at,last_delayed_at")
        assert len(shown) == 2 and all(abs(at - later) < 1000 for at in shown.values())
    assert "next_delayed_at" not in rig.api("queues/%2F/dead")
    assert rig.act("retry", {"queue": "renewals", **PLANNED}) == 1
    rig.take("renewals", "renew 17")


@pytest.mark.parametrize("backlog", [False, True])
def test_j6_no_kind_of_queue_is_early(rig: Rig, backlog: bool) -> None:
    for queue, arguments in KINDS.items():
        rig.declare(queue, arguments, due=not backlog)
        rig.publish(queue, "later", in_ms(HOUR_MS), priority=7)
        rig.publish(queue, "now")
        rig.publish(queue, "much later", in_ms(2 * HOUR_MS))
        rig.set_flow(queue)
        rig.channel.basic_ack(rig.take(queue, "now"))
        rig.publish(queue, "soon", eta := in_ms(60))
        method, _, body = next(rig.channel.consume(queue, inactivity_timeout=DEADLINE_S))
        assert (body, method.redelivered) == (b"soon", False) and in_ms(2) >= eta
        rig.channel.cancel()
        rig.expect(queue, messages_planned=2, messages_delayed=2, messages_ready=0)


def test_j6_dead_letters_redrives_feeds_and_imports_are_planned(rig: Rig) -> None:
    rig.declare("dead", due=False)
    rig.declare("q", {**RETRY, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
    rig.declare("via", {"x-message-ttl": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "q"}, False)
    rig.publish("via", "letter", in_ms(HOUR_MS))
    rig.expect("q", messages_planned=1)
    assert rig.api("failures")["causes"] == []
    assert rig.act("dead-letter", PLANNED) == 1
    rig.expect("dead", messages=1)
    assert rig.act("retry", {"state": "dead"}) == 1
    rig.expect("q", messages_planned=1)
    rig.api("queues/%2F/q/delayed", {"messages": [
        {"payload": "new", "delay_ms": HOUR_MS}, {"payload": "failed", "delay_ms": HOUR_MS, "delivery_count": 1},
        {"payload": "ahead", "delay_ms": 0, "delivery_count": 1, "properties": {"headers": {"eta": in_ms(HOUR_MS)}}}]})
    assert rig.listed("state=planned").keys() == {"letter", "new", "ahead"}
    rig.declare("log", {"x-queue-type": "stream"}, False)
    rig.declare("fed", {"x-stream-source": "log", "x-stream-offset": "first"})
    rig.publish("log", "later", in_ms(HOUR_MS))
    rig.publish("log", "now")
    rig.take("fed", "now")
    rig.expect("fed", messages_planned=1)


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_j7_a_restart_keeps_plans_and_first_deliveries(rig: Rig, end: str) -> None:
    for queue, arguments in KINDS.items():
        rig.declare(queue, arguments)
        for body in ("back", "sent", "later"):
            rig.publish(queue, body, in_ms(HOUR_MS))
        rig.publish(queue, "now")
        rig.channel.basic_ack(rig.take(queue, "now"))
    rig.act("retry", {**PLANNED, "body": "back"})
    for queue in KINDS:
        rig.take(queue, "back")
    rig.channel.basic_recover(requeue=True)
    for queue in KINDS:
        rig.take(queue, "back", first=False)
    rig.act("retry", {**PLANNED, "body": "sent"})
    getattr(rig.broker, end)()
    rig.start()
    for queue in KINDS:
        rig.expect(queue, messages_planned=1, messages_ready=2)
        got = [rig.channel.basic_get(queue, auto_ack=True) for _ in range(2)]
        assert {body: method.redelivered for method, _, body in got} == {b"sent": False, b"back": True}
        assert rig.act("retry", {**PLANNED, "queue": queue}) == 1
        rig.take(queue, "later")


def test_j7_a_delivery_before_a_kill_is_remembered(rig: Rig) -> None:
    rig.declare("q")
    rig.publish("q", "a", in_ms(100))
    rig.take("q", "a")
    rig.publish("q", "its confirm covers that delivery", in_ms(HOUR_MS))
    rig.broker.kill()
    rig.start()
    rig.take("q", "a", first=False)


def test_j7_only_its_id_or_state_selects_it(rig: Rig) -> None:
    rig.declare("q", RETRY)
    for body in "abc":
        rig.publish("q", body, in_ms(HOUR_MS))
    rig.publish("q", "failed")
    rig.channel.basic_nack(rig.take("q", "failed"))
    rig.expect("q", messages_delayed=4, messages_planned=3)
    assert rig.api("failures")["waiting"] == 1 and rig.listed("").keys() == {"failed"}
    page = rig.api("messages?state=any&limit=2")
    assert page["matched"].items() >= {"waiting": 1, "planned": 3, "ready": 0}.items()
    assert [page["items"][0][key] for key in ("state", "cause", "failed_at")] == ["planned", None, None]
    assert rig.listed("state=planned&cursor=" + page["next"]).keys() == {"c"}
    unclear = {"filter": {"state": "any"}, "delay": "2h"}
    assert rig.broker.request("POST", "/api/messages/%2F/postpone", unclear).status == 400
    assert rig.act("postpone", {"queue": "q"}, delay="2h") == 1
    assert rig.api("messages/%2F/retry", {"all": True})["affected"] == 1
    rig.take("q", "failed", first=False)
    for selection in ({"all": True}, {"filter": {"body": "a"}}):
        assert rig.api("queues/%2F/q/delayed/drop", selection)["affected"] == 0
    assert rig.act("drop", {**PLANNED, "age_min": "1d"}) == 0
    assert rig.act("postpone", PLANNED, delay="3h") == 3
    assert rig.act("retry", {"id": page["items"][0]["id"]}) == 1
    rig.channel.basic_nack(rig.take("q", "a"))
    until(lambda: rig.listed("state=waiting").keys() == {"a"}, "it is a failure now")
    assert [item["planned"] for item in rig.api("queues/%2F/q/delayed?page=1")["items"]] == [False, True, True]


@pytest.mark.parametrize("groups", [{}, GROUPS])
def test_j7_breakers(rig: Rig, groups: Any) -> None:
    figure = "groups_breaker_open" if groups else "breaker_open"
    rig.declare("q", {**RETRY, **groups, "x-breaker-failures": 2, "x-breaker-probe-max": 100})
    rig.publish("q", "later", in_ms(HOUR_MS), "k")
    rig.publish("q", "probe", in_ms(HOUR_MS), "k")
    for _ in range(2):
        rig.publish("q", "bad", key="k")
        rig.channel.basic_nack(rig.take("q", "bad"))
    rig.expect("q", **{figure: 1})
    rig.act("retry", {"state": "waiting"})
    rig.act("retry", {**PLANNED, "body": "probe"})
    rig.channel.basic_reject(rig.take("q", "probe"), requeue=False)
    for _ in range(2):
        rig.channel.basic_reject(rig.take("q", "bad", first=False), requeue=False)
    rig.expect("q", messages_planned=1, **{figure: 0})


def test_j8_limits(rig: Rig) -> None:
    rig.declare("full", {"x-max-length": 1, "x-overflow": "reject-publish"})
    rig.publish("full", "later", in_ms(HOUR_MS))
    rig.publish("full", "now")
    with pytest.raises(pika.exceptions.NackError):
        rig.publish("full", "refused", in_ms(HOUR_MS))
    rig.act("retry", PLANNED)
    rig.take("full", "now")
    rig.take("full", "later")

    rig.declare("q", {**KINDS["ordered"], "x-dead-letter-exchange": "amq.fanout"})
    rig.publish("q", "expires", in_ms(HOUR_MS), "k", expiration="50")
    rig.publish("q", "behind", key="k")
    rig.channel.basic_ack(rig.take("q", "behind"))
    for purged in ("q/contents", "q/group/contents?key=k", "amq.retry-q/contents"):
        rig.publish("q", "later", in_ms(HOUR_MS), "k")
        rig.publish("q", "behind", key="k")
        assert rig.channel.basic_get("q")[0] is None
        rig.api(f"queues/%2F/{purged}", method="DELETE")
        rig.expect("q", messages_delayed=0, messages_planned=0)


def test_j8_a_group_that_waits_behind_a_planned_job_is_shown(rig: Rig) -> None:
    rig.declare("q", KINDS["ordered"])
    rig.publish("q", "later", in_ms(HOUR_MS), "k")
    rig.publish("q", "behind", key="k")
    rig.expect("q", groups_planned=1)
    assert "1 ordered group has" in rig.concerns("planned")["q"]["text"]
    assert "planned for later" in rig.api("queues/%2F/q/flow")["held"]
    assert "planned" in shell(rig.broker, "tarrymqctl list_groups q --state planned")
    rig.act("retry", PLANNED)
    rig.take("q", "later")
    until(lambda: not rig.concerns("planned"), "the overview is calm")


def test_j8_the_log_counts_the_jobs_that_end_with_an_unused_queue(rig: Rig) -> None:
    rig.declare("q")
    rig.publish("q", "later", in_ms(HOUR_MS))
    rig.api("policies/%2F/unused", {"pattern": "^q$", "definition": {"expires": 1}}, "PUT")
    rig.broker.logged("is deleted by .*expires with 1 message.*of which 1 are")


def test_the_log_counts_the_held_dead_letters_that_end_with_an_unused_queue(rig: Rig) -> None:
    rig.declare("q", {"x-dead-letter-exchange": "missing", "x-dead-letter-strategy": "at-least-once"})
    rig.publish("q", "a")
    rig.channel.basic_reject(rig.take("q", "a"), requeue=False)
    rig.expect("q", messages_dead_lettering=1)
    rig.api("policies/%2F/unused", {"pattern": "^q$", "definition": {"expires": 1}}, "PUT")
    rig.broker.logged("is deleted by .*expires with 1 message.*of which 1 are")


@pytest.mark.parametrize("arguments, more", [
    ({"x-message-ttl": 1}, {}), ({}, {"expiration": "1"})], ids=["queue", "own"])
def test_j8_a_ttl_starts_at_the_due_time(rig: Rig, arguments: Any, more: Any) -> None:
    rig.declare("q", arguments)
    rig.publish("q", "later", in_ms(HOUR_MS), **more)
    for round_ in 1, 2:
        rig.publish("q", "now", **more)
        rig.expect("q", discarded_messages=round_, messages_planned=1)
        rig.broker.stop()
        rig.start()
    assert "expires before it is due" not in rig.broker.log()


def test_j8_a_job_that_still_expires_before_it_is_due_needs_attention(rig: Rig) -> None:
    rig.declare("q", {"x-message-ttl": 1})
    rig.publish("q", "later", in_ms(HOUR_MS))
    rig.api("queues/%2F/q/flow", {"job_id_by": "message-id"}, "PUT")   # The TTL now counts from the arrival.
    rig.expect("q", trash_messages=1)
    assert ("dropped", "q") in [(item["kind"], item["queue"]) for item in rig.api("attention")["items"]]


def test_j8_a_wait_queue_passes_a_planned_job_on(rig: Rig) -> None:
    rig.declare("q")
    rig.declare("wait", {"x-message-ttl": 1, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "q"})
    rig.publish("wait", "later", in_ms(HOUR_MS))
    rig.expect("q", messages_planned=1)


def test_j8_the_log_warns_of_a_job_that_expires_before_it_is_due(rig: Rig) -> None:
    for queue, due_in_ms in ("in-time", HOUR_MS), ("too-late", 3 * HOUR_MS):
        rig.declare(queue, {"x-message-ttl": 2 * HOUR_MS, "x-dead-letter-exchange": "amq.fanout"})
        rig.publish(queue, "later", in_ms(due_in_ms))
    rig.broker.logged("too-late.* expires before it is due")
    assert rig.broker.log().count("expires before it is due") == 1


def test_j8_the_maximum_age_counts_from_the_due_time(rig: Rig) -> None:
    rig.declare("q", {"x-delayed-retry-min": 20, "x-delayed-retry-max-age": 1})
    rig.publish("q", "a", in_ms(HOUR_MS))
    rig.expect("q", messages_planned=1)
    rig.act("retry", PLANNED)
    for attempt in range(3):
        rig.channel.basic_nack(rig.take("q", "a", first=attempt == 0))
