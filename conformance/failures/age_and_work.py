"""The figures of age and work, the holders of unacknowledged messages, and the request of the manual's recipe for KEDA.

Run it with `tools/test conformance/failures/age_and_work.py`.
"""
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pika
import pytest
from ctl_rig import REFUSED, Rig, contains
from harness import ROOT, Broker, until
from harness.http_client import Http

pytestmark = pytest.mark.details

RECIPE = dict(re.findall(r"^ +(url|valueLocation): (\S+)", Path(ROOT, "docs", "monitoring.md").read_text(), re.M))
RETRIES: dict[str, Any] = {"x-delayed-retry-type": "all", "x-delayed-retry-min": 3_600_000}


@pytest.fixture(scope="module")
def rig() -> Iterator[Rig]:
    with Broker(None, "--stuck-after-ms", "300") as broker, Rig(broker) as made:
        for user, read in ("keda", "^$"), ("reader", ".*"):
            made.api("PUT", f"users/{user}", {"password": user, "tags": "management"})
            made.api("PUT", f"permissions/%2F/{user}", {"configure": "^$", "write": "^$", "read": read})
        yield made


def filled(rig: Rig, queue: str, count: int, arguments: object = None, body: bytes = b"m", **headers: object) -> Any:
    channel = rig.connect("/").channel()
    channel.queue_declare(queue, durable=True, arguments=arguments)
    for _ in range(count):
        channel.basic_publish("", queue, body, pika.BasicProperties(headers=headers))
    channel.queue_declare(queue, passive=True)
    return channel


def ask(rig: Rig, user: str, path: str) -> Any:
    http = Http(rig.broker.http, f"{user}:{user}")
    status, body = http.request("GET", path)
    http.close()
    assert status == 200, body
    return body


def keda_sees(rig: Rig, queue: str, wanted: int) -> None:
    """KEDA's scaler metrics-api sends a GET with a basic login, and needs the status 200 and a number."""
    path = "/" + RECIPE["url"].split("/", 3)[3].replace("orders", queue)
    until(lambda: ask(rig, "keda", path)[RECIPE["valueLocation"]] == wanted, lambda: str(ask(rig, "keda", path)))


def shown(rig: Rig, queue: str) -> Any:
    return rig.api("GET", f"queues/%2F/{queue}")


def unacked(rig: Rig, queue: str, user: str = "guest") -> Any:
    return ask(rig, user, f"/api/messages?state=unacked&queue={queue}")


def test_keda_counts_work_in_progress_but_no_retry_and_nothing_paused(rig: Rig) -> None:
    channel = filled(rig, "orders", 10, RETRIES)
    channel.basic_reject(channel.basic_get("orders")[0].delivery_tag)
    channel.basic_get("orders")
    keda_sees(rig, "orders", 9)
    keda_sees(rig, "amq.retry-orders", 0)
    rig.api("PUT", "queues/%2F/orders/pause", {})
    keda_sees(rig, "orders", 1)
    row = {"name": "orders", "messages_held_back": 8, "messages_deliverable": 0}
    assert row in rig.json("list_queues", *row)


def test_keda_keeps_one_worker_for_a_probe_a_rate_or_an_ordered_group(rig: Rig) -> None:
    channel = filled(rig, "outage", 20, {**RETRIES, "x-breaker-failures": 1})
    channel.basic_reject(channel.basic_get("outage")[0].delivery_tag)
    channel.close()
    filled(rig, "slow", 20, {"x-rate-limit": "1/s"})
    filled(rig, "ordered", 20, {"x-group-by": "routing-key", "x-group-order": "keep"})
    for queue in "outage", "slow", "ordered":
        keda_sees(rig, queue, 1)
    filled(rig, "brisk", 20, {"x-rate-limit": "12/s"})
    filled(rig, "brisk-keys", 20, {"x-group-by": "routing-key", "x-group-rate": "12/s"})
    for queue in "brisk", "brisk-keys":
        keda_sees(rig, queue, 12)


def test_a_fed_queue_counts_its_stream_and_says_when_it_has_stalled(rig: Rig) -> None:
    channel = filled(rig, "log", 50, {"x-queue-type": "stream"}, key="a")
    fed: dict[str, Any] = {"x-stream-source": "log", "x-stream-offset": "first", "x-max-length": 5}
    filled(rig, "fed", 0, fed)
    keda_sees(rig, "fed", 50)
    filled(rig, "stalls", 0, {**fed, **RETRIES, "x-group-by": "header:key", "x-group-order": "keep"})
    channel.basic_reject(until(lambda: channel.basic_get("stalls")[0], "a copy").delivery_tag)

    def held() -> str:
        return str(rig.api("GET", "queues/%2F/stalls/flow")["held"])

    until(lambda: "44 others wait in its stream" in held(), held)
    keda_sees(rig, "stalls", 0)
    rig.run("--yes", "retry_messages", "--queue", "stalls")
    until(lambda: "stream" not in held(), held)
    channel.queue_delete("log")
    keda_sees(rig, "fed", 5)


def test_an_unacknowledged_message_names_its_holder(rig: Rig) -> None:
    channel = filled(rig, "held", 3)
    channel.basic_get("held")
    channel.basic_qos(prefetch_count=1)
    channel.basic_consume("held", print, consumer_tag="worker-7")
    until(lambda: shown(rig, "held")["messages_unacknowledged"] == 2, "the delivery")
    until(lambda: shown(rig, "held")["oldest_unacked_age_ms"] and shown(rig, "held")["oldest_ready_age_ms"], "the ages")
    found = unacked(rig, "held")
    assert found["matched"] == {"waiting": 0, "dead": 0, "ready": 0, "unacked": 2}
    consumed, got = found["items"]
    assert (consumed["holder"]["consumer_tag"], consumed["holder"]["channel"]) == ("worker-7", channel.channel_number)
    assert (got["holder"]["name"], got["holder"]["user"]) == ("basic.get", "guest")
    assert got["holder"]["connection"] == consumed["holder"]["connection"]
    assert [key for key, value in unacked(rig, "held", "reader")["items"][0]["holder"].items() if value] == ["name"]
    assert not unacked(rig, "held", "keda")["items"]
    for query, count in ("", 3), ("&unacked=false", 1):
        assert rig.api("GET", "messages?queue=held&state=ready" + query)["matched"]["ready"] == count
    contains(rig.run("list_messages", "--queue", "held", "--state", "unacked")[0], "worker-7", "basic.get")
    contains(rig.run("show_message", consumed["id"])[0], "worker-7", "delivered_at")
    contains(rig.run("--yes", "drop_messages", "--state", "unacked", status=REFUSED)[1], "only an erasure takes")
    assert rig.api("POST", "messages/%2F/drop", {"filter": {"id": got["id"]}})["affected"] == 0


def test_a_dead_letter_names_its_holder_too(rig: Rig) -> None:
    channel = filled(rig, "letters", 0)
    filled(rig, "dies", 2, {"x-message-ttl": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "letters"})
    until(lambda: channel.basic_get("letters")[0], "a dead letter")
    until(lambda: [one["holder"]["name"] for one in unacked(rig, "letters")["items"]] == ["basic.get"], "its holder")


def test_planned_messages_have_a_metric_and_do_not_wait_in_top(rig: Rig) -> None:
    filled(rig, "later", 2, {"x-job-due-by": "header:eta"}, eta="2099-01-01T00:00:00+00:00")
    metric = 'tarrymq_queue_messages_planned{vhost="/",queue="later"} 2'
    until(lambda: metric in rig.broker.request("GET", "/metrics/per-object").text, "the metric")
    assert [row["waiting"] for row in rig.json("top", "--once")["queues"] if row["queue"] == "later"] == [0]


def test_a_worker_that_hangs_is_stuck_and_one_that_holds_scheduled_tasks_is_not(rig: Rig) -> None:
    # The hung ones come last, so the others would be listed by the time that they are.
    etas = {"celery": "2099-01-01T00:00:00+00:00", "dramatiq": None, "hangs.DQ": None, "overdue": None}
    delayed = b'{"queue_name":"default.DQ","actor_name":"add","options":{"eta":4070908800000}}'
    for queue, eta in etas.items():
        channel = filled(rig, queue, 3, {**RETRIES, "x-job-deadline": "1s"} if queue == "overdue" else None,
                         delayed if queue == "dramatiq" else b"m", eta=eta)
        channel.basic_qos(prefetch_count=2)
        channel.basic_consume(queue, print)

    def stuck() -> set[str]:
        return {item["queue"] for item in rig.api("GET", "attention")["items"] if item["kind"] == "stuck"} & set(etas)

    until(lambda: shown(rig, "overdue")["retry_stats"]["overdue"], "the deadline")
    until(lambda: stuck() == {"hangs.DQ", "overdue"}, lambda: str(stuck()))
    assert all(one["holder"] for one in unacked(rig, "celery")["items"])
    channel.close()
    until(lambda: stuck() == {"hangs.DQ"}, lambda: str(stuck()))
