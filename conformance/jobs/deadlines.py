"""Tests what snoozes and deadlines do in a queue (job-spec 4 and 22 to 26), and their examples in the manual.

Healthy workers acknowledge automatically here, so that a slow machine cannot make them miss a deadline. The clocks
are tested in tests/unit/session/deadlines_test.cc. Run it with `tools/test conformance/jobs/deadlines.py`.
"""
import struct
from typing import Any, Iterator

import pika
import pytest
from examples import example, shell
from harness import Broker, until
from harness.client import Client
from harness.wire import Delivery, short

pytestmark = pytest.mark.details

SLOW = {"x-delayed-retry-min": 3_600_000}
ONE_RETRY = {"x-delivery-limit": 1, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}


class Scene:
    """A broker with the queues `reports` and `dead`."""

    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.clients: list[Client] = []
        self.main = self.connect()
        self.main.declare(1, "dead")

    def connect(self) -> Client:
        self.clients.append(Client(self.broker.amqp))
        return self.clients[-1]

    def declare(self, arguments: dict[str, Any], *bodies: bytes, deadline_ms: int = 1000) -> None:
        self.main.declare(1, "reports", {"x-delayed-retry-min": 1, "x-job-deadline": deadline_ms, **arguments})
        self.publish(*bodies)

    def publish(self, *bodies: bytes) -> None:
        for body in bodies:
            self.main.publish(1, "", "reports", body, {"key": "k"})
        self.main.depth(1, "reports")

    def worker(self, prefetch: int = 0, of_channel: bool = False, healthy: bool = False) -> Client:
        client = self.connect()
        client.call(1, 60, 10, struct.pack(">IHB", 0, prefetch, of_channel), (60, 11))
        client.consume(1, "reports", no_ack=healthy)
        return client

    def expect(self, **wanted: int) -> None:
        def figures() -> dict[str, int]:
            queue = self.broker.api("queues/%2F/reports")
            return {name: {**queue, **queue["retry_stats"]}[name] for name in wanted}

        until(lambda: figures() == wanted, lambda: f"{figures()} becomes {wanted}")

    def dead_letter(self) -> Any:
        return until(lambda: self.main.get("dead"), "a dead letter")


@pytest.fixture
def s(broker: Broker) -> Iterator[Scene]:
    scene = Scene(broker.start())
    yield scene
    for client in scene.clients:
        client.close()
    assert broker.stop() == 0


def counts(client: Client, number: int) -> list[tuple[bytes, int]]:
    deliveries = [client.next(Delivery) for _ in range(number)]
    return [(one.body, (one.headers or {}).get("x-delivery-count", 0)) for one in deliveries]


def test_j4_a_snooze_spends_no_attempt_and_is_no_failure(s: Scene) -> None:
    s.declare({**ONE_RETRY, "x-breaker-failures": 2}, b"a", deadline_ms=3_600_000)
    worker = s.worker()
    worker.nack(1, worker.next(Delivery).tag)
    last = worker.next(Delivery)
    s.publish(b"b")
    for one in (last, worker.next(Delivery)):
        worker.send_headers("amq.retry", str(one.tag), {"x-retry-delay": 1, "x-retry-free": True})
    assert sorted(counts(worker, 2)) == [(b"a", 1), (b"b", 0)]
    s.expect(snoozed=2, overdue=0, breaker_open=0)


def test_j22_the_attempt_of_a_get_is_a_timeout_and_survives_a_kill(s: Scene) -> None:
    s.declare(ONE_RETRY, b"a")
    assert s.main.get("reports", no_ack=False)
    s.expect(overdue=1, messages_ready=1)
    s.broker.kill()
    s.broker.start()
    s.main = s.connect()
    again = until(lambda: s.main.get("reports", no_ack=False), "the retry")
    assert (again.headers["x-delivery-count"], again.headers["x-last-error"]) == (1, "The deadline has passed")
    s.expect(overdue=1, messages_unacknowledged=1)
    s.main.nack(1, again.tag)
    assert s.dead_letter().headers["x-death"][0]["reason"] == "delivery_limit"


def test_j23_a_message_that_always_hangs_reaches_the_limit_on_one_worker(s: Scene) -> None:
    s.declare({**ONE_RETRY, "x-isolate-suspects": True, "x-breaker-failures": 2}, b"hangs", b"healthy")
    s.worker()
    assert s.dead_letter().body == b"hangs"
    assert counts(s.worker(healthy=True), 1) == [(b"healthy", 0)]


@pytest.mark.parametrize("how", ["single", "multiple", "transaction", "get"])
def test_j24_a_late_acknowledgement_ends_the_job(s: Scene, how: str) -> None:
    s.declare(SLOW, b"slow", b"behind it")
    worker = s.connect() if how == "get" else s.worker(2)
    for _ in range(2):
        assert worker.get("reports", no_ack=False) if how == "get" else worker.next(Delivery)
    s.expect(overdue=2, messages_unacknowledged=0)
    if how != "get":
        worker.call(1, 60, 30, short("c") + b"\0", (60, 31))  # basic.cancel
    if how == "transaction":
        worker.call(1, 90, 10, b"", (90, 11))
    if how != "multiple":
        worker.ack(1, 1)
    worker.ack(1, 2, multiple=how == "multiple")
    if how == "transaction":
        worker.call(1, 90, 20, b"", (90, 21))
        s.broker.kill()
        s.broker.start()
    else:
        until(lambda: s.broker.api("queues/%2F/reports")["message_stats"].get("ack") == 2, "both count")
        assert "acknowledged after its deadline" in s.broker.log()
    s.expect(messages=0, messages_delayed=0)


def test_j24_a_job_that_was_acknowledged_late_does_not_die_of_its_second_run(s: Scene) -> None:
    s.declare(ONE_RETRY, b"a")
    first = s.main.get("reports", no_ack=False)
    s.expect(overdue=1, messages_ready=1)
    s.broker.api("queues/%2F/reports/flow", {"job_deadline": "1h"}, "PUT")
    other = s.worker()
    second = other.next(Delivery)
    s.main.ack(1, first.tag)
    s.main.depth(1, "reports")
    other.nack(1, second.tag, requeue=False)
    s.expect(messages=0, messages_delayed=0)
    assert s.main.depth(1, "dead") == 0


@pytest.mark.parametrize("acknowledges", [True, False])
def test_j22_the_last_attempt_waits_for_its_worker(s: Scene, acknowledges: bool) -> None:
    s.declare({**ONE_RETRY, "x-delivery-limit": 0}, b"a", deadline_ms=2000)
    worker = s.worker()
    tag = worker.next(Delivery).tag
    s.expect(overdue=1, messages_unacknowledged=1)
    if acknowledges:
        worker.ack(1, tag)
    worker.call(1, 20, 40, bytes(7), (20, 41))  # channel.close
    s.expect(messages=0, messages_delayed=0)
    if acknowledges:
        assert s.main.depth(1, "dead") == 0
    else:
        assert s.dead_letter().headers["x-last-error"] == "The deadline has passed"


def test_j18_a_commit_that_acknowledges_late_keeps_the_successor(s: Scene) -> None:
    s.declare({**SLOW, "x-job-id-by": "header:key", "x-job-keep": "first"}, b"first")
    worker = s.connect()
    worker.call(1, 90, 10, b"", (90, 11))
    tag = worker.get("reports", no_ack=False).tag
    s.expect(overdue=1)
    worker.publish(1, "", "reports", b"successor", {"key": "k"})
    worker.ack(1, tag)
    worker.call(1, 90, 20, b"", (90, 21))
    s.expect(messages_ready=1, messages_delayed=0, duplicates_dropped=0)
    assert s.main.get("reports").body == b"successor"


@pytest.mark.parametrize("of_channel", [False, True])
def test_j24_overdue_tags_keep_their_places_and_free_returns_do_not_wait(s: Scene, of_channel: bool) -> None:
    s.declare(SLOW, b"hangs", b"a", b"b")
    hung = s.worker(3, of_channel)
    s.expect(overdue=3, messages_ready=2, messages_delayed=1, messages_unacknowledged=0)
    hung.call(1, 60, 110, b"\1", (60, 111))  # basic.recover
    assert counts(hung, 5)[3:] == [(b"a", 0), (b"b", 0)]


def test_j24_a_consumer_with_a_thousand_overdue_tags_gets_no_more(s: Scene) -> None:
    s.declare(SLOW, *[b"m"] * 1000)
    hung = s.worker()
    s.expect(messages_ready=999, messages_unacknowledged=0)
    hung.close()
    s.expect(consumers=0, messages_ready=999, messages_delayed=1)


@pytest.mark.parametrize("single", [False, True])
def test_j24_a_hung_consumer_yields_its_ordered_group_to_others(s: Scene, single: bool) -> None:
    s.declare({"x-group-by": "header:key", "x-group-order": "keep", "x-single-active-consumer": single})
    s.publish(b"a", b"b", b"c")
    hung = s.worker(10)
    hung.next(Delivery)
    healthy = s.worker(healthy=True)
    assert [body for body, _ in counts(healthy, 3)] == [b"a", b"b", b"c"]
    hung.sync()
    assert {one.body for one in hung.kept + hung.take_early() if isinstance(one, Delivery)} <= {b"a"}
    healthy.call(1, 20, 40, bytes(7), (20, 41))  # channel.close
    s.publish(b"d")
    until(lambda: hung.next(Delivery).body == b"d", "the only consumer is served")


def test_j24_a_suspect_does_not_wait_for_a_hung_consumer(s: Scene) -> None:
    s.declare({**SLOW, "x-isolate-suspects": True}, b"hangs")
    s.worker(1)
    s.expect(overdue=1)
    s.broker.api("queues/%2F/reports/flow", {"job_deadline": "1h"}, "PUT")
    crashing = s.worker(1)
    s.publish(b"suspect", *[b"m"] * 50)
    crashing.next(Delivery)
    busy = s.worker(2)
    s.expect(messages_unacknowledged=3)
    crashing.close()
    s.expect(consumers=2, messages_unacknowledged=2)
    for _ in range(2):
        busy.ack(1, busy.next(Delivery).tag)
        busy.depth(1, "reports")
    assert busy.next(Delivery).body == b"suspect"


def test_the_examples(s: Scene) -> None:
    s.main.declare(1, "reports", {"x-delayed-retry-min": 1})
    s.publish(b"a")
    shell(s.broker, example("job-deadline"))
    with pika.BlockingConnection(pika.URLParameters(s.broker.url)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        names = {"pika": pika, "channel": channel, "properties": channel.basic_get("reports")[1]}
        exec(example("job-extend") + example("job-snooze"), names)
    s.expect(snoozed=1, messages_unacknowledged=0)
    assert "tarrymq_snoozed_total" in s.broker.request("GET", "/metrics").text
