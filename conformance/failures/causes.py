"""Tests the causes of long traces, of failures without a text, and of open breakers (retry-spec 46).

Run it with `tools/test conformance/failures/causes.py`.
"""
import pathlib

import pika
import pytest
from harness import until

pytestmark = pytest.mark.details

TRACES = pathlib.Path(__file__).parents[2] / "tests/traces/texts"
HOUR_MS = 3_600_000
CRASH, TIMEOUT, PLAIN = "The consumer crashed or closed its channel", "The consumer timeout has passed", "No error text"
SNOOZE = {"x-retry-free": True, "x-retry-delay": HOUR_MS}


class Worker:
    def __init__(self, broker, arguments):
        self.broker = broker
        broker.flags += ["--workers", "1"]  # crash() needs both queues on one shard.
        self.start()
        self.channel.queue_declare("failed", durable=True)
        self.channel.queue_declare("q", durable=True, arguments={"x-delayed-retry-min": HOUR_MS, **arguments})

    def start(self):
        self.broker.start()
        self.connection = pika.BlockingConnection(pika.URLParameters(self.broker.url))
        self.channel = self.connection.channel()
        self.channel.confirm_delivery()

    def crash(self):
        self.publish("failed")  # Its confirm makes everything before it durable.
        self.broker.kill()
        self.start()

    def publish(self, queue="q"):
        self.channel.basic_publish("", queue, b"", pika.BasicProperties(delivery_mode=2, headers={"tenant": "a"}))

    def fail(self, headers=None):
        tag = until(lambda: self.channel.basic_get("q")[0], "no delivery").delivery_tag
        if headers:
            self.channel.basic_publish("amq.retry", str(tag), b"", pika.BasicProperties(headers=headers))
        else:
            self.channel.basic_nack(tag)

    def rows(self):
        return self.broker.api("failures")["causes"]

    def expect(self, field, counts):
        until(lambda: {row["cause"]: row[field] for row in self.rows()} == counts, f"{field} is not {counts}")


@pytest.mark.parametrize("state, arguments", [
    ("waiting", {}), ("dropped", {"x-delivery-limit": 0}),
    ("dead", {"x-delivery-limit": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "failed"})])
def test_each_way_to_fail_has_its_cause(broker, state, arguments):
    worker = Worker(broker, {"x-delayed-retry-type": "all", **arguments})
    for headers in (None, SNOOZE, {"x-retry-error": (TRACES / "python_deep.txt").read_text()}):
        worker.publish()
        worker.fail(headers)
    worker.publish()
    with worker.connection.channel() as channel:
        assert channel.basic_get("q")[0]
    worker.publish()
    worker.connection.channel().basic_consume("q", lambda *_: None, arguments={"x-consumer-timeout": 100})
    counts = {PLAIN: 1, "KeyError: 'CHF'": 1, CRASH: 1, TIMEOUT: 1}
    worker.expect(state, counts)
    rows = worker.rows()
    worker.crash()
    for row in rows:  # No count has labelled the messages since the start.
        found, = until(lambda: broker.api(f"messages?state={state}&cause={row['id']}")["items"], row["cause"])
        assert found["cause"] == row["cause"] and len(found["last_error"] or "") <= 4096
    worker.expect(state, counts)


def test_a_snooze_is_no_failure_and_no_attempt(broker):
    worker = Worker(broker, {})
    worker.publish()
    for headers, counts, attempts in [(SNOOZE, {}, []), (None, {PLAIN: 0}, ["nack"]), (SNOOZE, {}, ["nack"]),
                                      ({**SNOOZE, "x-retry-error": "locked"}, {"locked": 1}, ["nack"])]:
        worker.fail(headers)
        found, = until(lambda: broker.api("messages?state=waiting")["items"], "nothing waits")
        assert [one["kind"] for one in found["attempts"]] == attempts
        worker.expect("snoozed", counts)
        broker.api("messages/%2F/retry", {"filter": {"queue": "q"}})


def test_a_message_that_is_handed_in_keeps_its_cause(broker):
    worker = Worker(broker, {})
    broker.api("queues/%2F/q/delayed", {"messages": [
        {"payload": "m", "delay_ms": HOUR_MS, "last_error": (TRACES / "python_deep.txt").read_text()}]})
    worker.expect("waiting", {"KeyError: 'CHF'": 1})


@pytest.mark.parametrize("groups", [{}, {"x-group-by": "header:tenant"}], ids=["queue", "group"])
def test_an_open_breaker_has_its_cause_and_time(broker, groups):
    worker = Worker(broker, {"x-delayed-retry-min": 1, "x-delivery-limit": 1000, "x-breaker-failures": 3, **groups})

    def reject_all():
        tags = [until(lambda: worker.channel.basic_get("q")[0], "no delivery").delivery_tag for _ in range(3)]
        worker.channel.basic_nack(tags[-1], multiple=True)

    def blamed():
        return [(row["cause"], row["breaker_since"]) for row in worker.rows() if row["breaker_since"]]

    for _ in range(3):
        worker.publish()
    reject_all()
    worker.expect("due", {PLAIN: 3})
    (_, since), = blamed()
    worker.fail({"x-retry-error": "HTTP 503"})
    worker.expect("due", {PLAIN: 2, "HTTP 503": 1})
    assert blamed() == [("HTTP 503", pytest.approx(since, abs=50))]

    worker.crash()
    reject_all()
    worker.expect("due", {PLAIN: 2, "HTTP 503": 1})
    assert [cause for cause, _ in blamed()] == ["HTTP 503"]
    until(lambda: worker.channel.basic_get("q", auto_ack=True)[0], "no probe")
    worker.expect("due", {})
