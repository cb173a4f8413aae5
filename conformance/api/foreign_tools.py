"""Tests what tools for RabbitMQ read about queues with retries: `messages`, the rows of companions, and timestamps.

Run it with `tools/test conformance/api/foreign_tools.py`.
"""
import re
import subprocess
from urllib.parse import quote

import pika
import pytest
from harness import until
from harness.broker import CTL

pytestmark = pytest.mark.details

RETRIES = {"x-delayed-retry-min": 600_000}


def channel_of(broker):
    channel = pika.BlockingConnection(pika.URLParameters(broker.url)).channel()
    channel.confirm_delivery()
    return channel


def publish(channel, queue, **properties):
    channel.basic_publish("", queue, b"job", pika.BasicProperties(delivery_mode=2, **properties))


def reject(channel, queue, requeue=True):
    channel.basic_reject(channel.basic_get(queue)[0].delivery_tag, requeue)


def with_waiting_retry(broker, queue):
    channel = channel_of(broker)
    channel.queue_declare(queue, durable=True, arguments=RETRIES)
    publish(channel, queue)
    reject(channel, queue)
    until(lambda: broker.api(f"queues/%2F/{queue}")["messages_delayed"] == 1, "a retry should wait")
    return channel


def test_each_message_counts_once_in_every_state(broker):
    channel = channel_of(broker.start())
    held = {"x-dead-letter-exchange": "missing", "x-dead-letter-strategy": "at-least-once"}
    channel.queue_declare("q", durable=True, arguments=RETRIES | held | {"x-job-due-by": "header:due"})
    for _ in range(4):
        publish(channel, "q")
    publish(channel, "q", headers={"due": "2999-01-01T00:00:00Z"})
    reject(channel, "q")
    reject(channel, "q", requeue=False)
    channel.basic_get("q")
    parts = "messages_ready,messages_unacknowledged,messages_waiting,messages_planned,messages_dead_lettering"
    until(lambda: set(broker.api("queues/%2F/q?columns=" + parts).values()) == {1}, "one in each state")

    totals = broker.api("overview")["queue_totals"]
    for shown in broker.api("queues/%2F/q"), broker.api("vhosts/%2F"), totals:
        assert shown["messages"] == 5
    assert totals["message_bytes"] == 4 * len("job") and broker.api("overview")["object_totals"]["queues"] == 1
    for rows in broker.api("queues"), broker.api("queues?page=1&sort=messages")["items"]:
        assert [(row["name"], row.get("owner_messages_delayed")) for row in rows] == [("amq.retry-q", 2), ("q", None)]
        for field in "messages", "messages_ready", "messages_delayed", "message_bytes":
            assert sum(row[field] for row in rows) == totals[field], field
    assert broker.api("queues/%2F/amq.retry-q")["messages"] == 2
    for path in "/metrics", "/metrics/per-object":
        text = str(broker.request("GET", path).body)
        assert re.findall(r"^rabbitmq_queue_messages(?:{.*})? (\d+)", text, re.M) == ["5"]
    listed = subprocess.check_output([CTL, "-qP", str(broker.http), "list_queues", "name", "messages"], text=True)
    assert listed.split() == ["q", "5"]


def test_a_sweep_of_empty_queues_takes_no_waiting_retry(broker):
    channel = with_waiting_retry(broker.start(), "q")
    assert [row["name"] for row in broker.api("queues") if row["messages"] == 0] == ["amq.retry-q"]
    for path, words in ("amq.retry-q", "purge it first"), ("q?if-empty=true", "not empty"):
        answer = broker.request("DELETE", "/api/queues/%2F/" + path)
        assert answer.status == 400 and words in answer.body["reason"]
    with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="not empty"):
        channel.queue_delete("q", if_empty=True)
    assert broker.api("queues/%2F/q")["messages"] == 1
    for path in "amq.retry-q/contents", "amq.retry-q", "q?if-empty=true":
        assert broker.request("DELETE", "/api/queues/%2F/" + path).status == 204


def test_a_pattern_finds_a_companion_only_if_it_names_it(broker):
    broker.start()
    for queue in "amqp-jobs", "retry-mail":
        with_waiting_retry(broker, queue)

    def found(pattern, more=""):
        """Asks as KEDA does."""
        query = f"page=1&use_regex=true&pagination=false&name={quote(pattern)}&page_size=100"
        page = broker.api(f"queues/%2F?{query}{more}")
        assert page["filtered_count"] == len(page["items"])
        return [row["name"] for row in page["items"]]

    assert found(".*") == ["amqp-jobs", "retry-mail"]
    assert found("jobs$") == found("amqp-.*") == ["amqp-jobs"] and found("retry-") == ["retry-mail"]
    assert found(r"^amq\.retry-") == ["amq.retry-amqp-jobs", "amq.retry-retry-mail"]
    assert found("jobs$", "&hide_companions=false") == ["amq.retry-amqp-jobs", "amqp-jobs"]


def test_a_list_has_the_timestamp_of_the_next_message(broker):
    def expect(**wanted):
        def listed():
            return {row["name"]: row["head_message_timestamp"] for row in broker.api("queues")}
        until(lambda: listed() == wanted, lambda: str(listed()))

    channel = channel_of(broker.start())
    channel.queue_declare("dead", durable=True)
    channel.queue_declare("q", durable=True, arguments={
        "x-max-priority": 2, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
    expect(q=None, dead=None)
    for timestamp in 100, None, 300, 400:
        publish(channel, "q", timestamp=timestamp)
    expect(q=100, dead=None)
    publish(channel, "q", timestamp=500, priority=1)
    expect(q=500, dead=None)
    reject(channel, "q", requeue=False)
    expect(q=100, dead=500)
    tag = channel.basic_get("q")[0].delivery_tag
    expect(q=None, dead=500)
    channel.basic_reject(tag)
    expect(q=100, dead=500)
    assert broker.stop() == 0

    # After a start, the message is read when its queue is used or asked for.
    publish(channel_of(broker.start()), "q")
    until(lambda: broker.api("queues/%2F/dead")["head_message_timestamp"] == 500, "the dead letter's timestamp")
    expect(q=100, dead=500)
    broker.api("queues/%2F/q/contents", method="DELETE")
    expect(q=None, dead=500)
