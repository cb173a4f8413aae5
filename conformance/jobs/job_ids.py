"""Tests replacing, cancelling and publishing once by a job's id (job-spec 9 to 20).

Run it with `tools/test conformance/jobs/job_ids.py`.
"""
from typing import Any, Iterator

import pytest
from due_times import HOUR_MS, KINDS, RETRY, in_ms
from examples import shell
from harness import Broker, until
from harness.client import Client
from harness.wire import Confirm, Delivery, Returned

pytestmark = pytest.mark.core

LAST: dict[str, Any] = {"x-job-id-by": "header:id", "x-job-due-by": "header:eta"}
FIRST: dict[str, Any] = {**LAST, "x-job-keep": "first"}
WINDOW = {**FIRST, "x-job-window": HOUR_MS}
FULL = {"x-max-length": 1, "x-overflow": "reject-publish"}
TO_DEAD = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
LARGE = "x" * 200_000
SELECT, COMMIT, ROLLBACK = 10, 20, 30


def send_cancel(client: Client, queue: str, job: Any, mandatory: bool = True, body: bytes = b"", **more: Any) -> None:
    client.publish(1, "amq.retry", queue, body, {"x-retry-cancel": job, **more}, mandatory=mandatory, flush=True)


def tx(client: Client, method: int) -> None:
    client.call(1, 90, method, b"", (90, method + 1))


class Rig:
    def __init__(self, broker: Broker) -> None:
        self.broker, self.api = broker, broker.api
        self.connect()

    def connect(self) -> None:
        self.client = Client(self.broker.amqp)
        self.client.confirm(1)

    def crash(self) -> None:
        self.broker.kill()
        self.broker.start()
        self.connect()

    def declare(self, queue: str, *arguments: Any) -> None:
        self.client.declare(1, queue, {name: value for part in arguments for name, value in part.items()})

    def publish(self, queue: str, job: Any, body: str, exchange: str = "", accepted: bool = True,
                options: Any = None, **headers: Any) -> None:
        self.client.publish(1, exchange, queue, body.encode(), {"id": job, "k": "k", **headers}, flush=True,
                            mandatory=True, **options or {})
        assert self.answer(accepted)

    def cancel(self, queue: str, job: Any) -> bool:
        send_cancel(self.client, queue, job)
        return self.answer()

    def answer(self, accepted: bool = True) -> bool:
        """Awaits the next confirm. Returns False if a return came first."""
        event = self.client.next((Returned, Confirm))
        returned = isinstance(event, Returned)
        assert (self.client.next(Confirm) if returned else event).ok == accepted
        return not returned

    def over_http(self, exchange: str, queue: str, headers: Any) -> Any:
        return self.broker.request("POST", f"/api/exchanges/%2F/{exchange}/publish", {
            "routing_key": queue, "payload": "http", "payload_encoding": "string",
            "properties": {"delivery_mode": 2, "headers": headers}})

    def take(self, queue: str) -> Any:
        return until(lambda: self.client.get(queue, no_ack=False), f"{queue} has a message")

    def drain(self, queue: str, *bodies: str) -> None:
        for body in bodies:
            delivery = self.take(queue)
            assert (queue, delivery.body.decode()) == (queue, body)
            self.client.ack(1, delivery.tag)
        self.expect(queue, messages=0, messages_delayed=0)

    def expect(self, queue: str, **wanted: Any) -> None:
        def found() -> Any:
            figures = self.api(f"queues/%2F/{queue}")
            return {name: {**figures, **figures["retry_stats"]}[name] for name in wanted}
        until(lambda: found() == wanted, lambda: f"{queue} has {found()} instead of {wanted}")


@pytest.fixture
def rig() -> Iterator[Rig]:
    with Broker(None, "--workers", "2", "--large-message-bytes", "100000") as broker:
        yield (made := Rig(broker))
        made.client.close()
        assert broker.stop() == 0


def test_j9_an_id_is_compared_whole_and_belongs_to_one_queue(rig: Rig) -> None:
    for queue in "a", "b":
        rig.declare(queue, LAST)
        for n, job in enumerate(["i" * 300 + "1", "i" * 300 + "2", "", "", True, True, 7, "7"]):
            rig.publish(queue, job, str(n))
    assert rig.cancel("a", "i" * 300 + "2") and rig.cancel("a", 7)
    rig.drain("a", *"02345")
    rig.drain("b", *"0123457")


def test_j10_no_end_of_a_withdrawn_delivery_is_a_failure(rig: Rig) -> None:
    rig.declare("dead")
    rig.declare("q", LAST, RETRY, TO_DEAD, {"x-breaker-failures": 1})
    worker = Client(rig.broker.amqp)
    worker.consume(1, "q")
    for end in (lambda tag: worker.nack(1, tag), lambda tag: worker.nack(1, tag, requeue=False),
                lambda tag: worker.send_headers("amq.retry", str(tag), {"x-retry-delay": 1}), lambda _: worker.close()):
        rig.publish("q", "a", LARGE)
        tag = worker.next(Delivery).tag
        assert not rig.cancel("q", "a")
        end(tag)
        rig.drain("q")
    rig.api("queues/%2F/q/flow", {"job_deadline": 1000}, "PUT")
    rig.publish("q", "a", "hangs")
    rig.expect("q", cancelled=4, scheduled=0, trash_messages=0)
    rig.take("q")
    rig.cancel("q", "a")
    rig.drain("q")
    rig.drain("dead")


def test_j10_a_group_waits_for_a_withdrawn_delivery_but_not_for_a_cancelled_halt(rig: Rig) -> None:
    rig.declare("q", LAST, RETRY, {"x-group-by": "header:k", "x-group-order": "strict"})
    rig.publish("q", "a", "old")
    old = rig.take("q")
    rig.publish("q", "a", "new")
    rig.publish("q", "b", "next")
    assert rig.client.get("q") is None
    rig.client.nack(1, old.tag, requeue=False)
    rig.client.nack(1, rig.take("q").tag, requeue=False)
    rig.expect("q", messages_halted=1)
    assert rig.cancel("q", "a")
    rig.drain("q", "next")


def test_j11_every_kind_of_queue_keeps_the_last_also_after_a_crash(rig: Rig) -> None:
    for queue, arguments in KINDS.items():
        rig.declare(queue, LAST, arguments)
        rig.publish(queue, "a", "failed")
        rig.client.nack(1, rig.take(queue).tag)
        rig.publish(queue, "a", LARGE, options={"priority": 7})
        rig.publish(queue, "a", "planned", eta=in_ms(HOUR_MS))
        rig.publish(queue, "b", "other")
        rig.expect(queue, replaced=2, messages_delayed=1, messages_planned=1)
    rig.crash()
    for queue in KINDS:
        rig.publish(queue, "a", "last")
        rig.drain(queue, "other", "last")


def test_j12_a_refused_publish_withdraws_nothing_and_a_confirmed_one_does_for_good(rig: Rig) -> None:
    rig.declare("full", LAST, FULL)
    rig.declare("q", LAST)
    for queue in "full", "q":
        rig.publish(queue, "a", "old")
    rig.take("q")
    rig.publish("full", "a", "new", accepted=False)
    rig.publish("q", "a", "new")
    rig.crash()
    rig.drain("full", "old")
    rig.drain("q", "new")


def test_j13_a_duplicate_is_confirmed_and_counted_even_by_a_full_queue(rig: Rig) -> None:
    rig.declare("q", FIRST, FULL)
    metrics = rig.broker.request("GET", "/metrics/per-object").raw.decode()
    for name in "replaced", "cancelled", "duplicates_dropped":
        assert f'tarrymq_{name}_total{{vhost="/",queue="q"}} 0' in metrics
    for body in "first", LARGE:
        rig.publish("q", "a", body)
    rig.expect("q", duplicates_dropped=1)
    first = rig.take("q")
    assert first.body == b"first"
    rig.client.ack(1, first.tag, flush=False)  # The publish comes in the same read, and must not overtake this.
    rig.publish("q", "a", "again")
    rig.drain("q", "again")


def test_j13_what_celery_sends_in_place_of_a_task_is_no_duplicate(rig: Rig) -> None:
    rig.declare("q", WINDOW)
    for body in "first", "duplicate":
        rig.publish("q", "a", body, task="add", retries=0)
    rig.publish("q", "a", "no task", retries=1)
    rig.publish("q", "a", "retry", task="add", retries=1)
    rig.publish("q", "a", "successor", task="add", retries=0, replaced_task_nesting=1)
    rig.publish("q", "a", "of Celery 5.2", task="add", parent_id="a")
    rig.drain("q", "first", "retry", "successor", "of Celery 5.2")


def test_j11_celerys_retry_of_an_old_task_leaves_the_new_one(rig: Rig) -> None:
    rig.declare("q", LAST)
    rig.publish("q", "a", "new", task="add", retries=0)
    rig.publish("q", "a", "retry", task="add", retries=1)
    rig.drain("q", "new", "retry")


def test_j14_a_window_outlasts_every_end_a_crash_and_a_restore(rig: Rig) -> None:
    rig.declare("q", WINDOW, FULL)
    ends: dict[str, Any] = {
        "acked": lambda: rig.drain("q", LARGE), "rejected": lambda: rig.client.nack(1, rig.take("q").tag, False),
        "purged": lambda: rig.api("queues/%2F/q/contents", method="DELETE"), "gone": lambda: rig.cancel("q", "gone")}
    for job, end in ends.items():
        rig.publish("q", job, LARGE)
        rig.publish("q", "refused", "early", accepted=False)
        end()
    rig.crash()
    restored = Broker()
    shell(rig.broker, f"tarrymqctl backup {restored.data}")
    with restored:
        for one in rig, Rig(restored):
            for job in *ends, "refused":
                one.publish("q", job, job)
            one.drain("q", "refused")


def test_j14_duplicates_do_not_lengthen_a_window(rig: Rig) -> None:
    rig.declare("q", FIRST, {"x-job-window": 300})
    ends_ms = in_ms(298)

    def arrives() -> Any:
        rig.publish("q", "a", "m")
        return rig.client.get("q")
    assert arrives() and until(arrives, "the window ends") and in_ms(0) >= ends_ms


@pytest.mark.parametrize("ids", [LAST, WINDOW], ids=["last", "first"])
def test_j15_the_brokers_moves_lose_nothing(rig: Rig, ids: Any) -> None:
    rig.declare("dead", ids)
    rig.declare("expiring", TO_DEAD, {"x-message-ttl": 0})
    rig.declare("q", ids, RETRY, {"x-delivery-limit": 0})
    rig.publish("q", "a", "into the trash")
    rig.client.nack(1, rig.take("q").tag)
    rig.expect("q", trash_messages=1)
    for body in "12":
        rig.publish("expiring", "a", body)
    rig.expect("dead", messages=2)
    shell(rig.broker, "tarrymqctl redrive dead --target q --wait\ntarrymqctl redrive q --state dropped --wait")
    given = {"routing_key": "q", "payload": "", "delay_ms": HOUR_MS, "properties": {"headers": {"id": "a"}}}
    rig.api("queues/%2F/q/delayed", {"messages": [given]})
    rig.expect("q", messages_ready=3, messages_delayed=1)
    assert rig.cancel("q", "a")
    rig.drain("q")


@pytest.mark.parametrize("ids", [LAST, WINDOW], ids=["last", "first"])
def test_j15_a_transient_message_ends_no_persistent_job(broker: Broker, ids: Any) -> None:
    broker.flags = ["--store-every-job=false"]
    rig = Rig(broker.start())
    rig.declare("q", ids)
    rig.publish("q", "b", "transient", options={"persistent": False})
    rig.publish("q", "b", "persistent")
    rig.publish("q", "b", "transient", options={"persistent": False})
    rig.drain("q", *sorted(["persistent", "transient"], reverse=ids is WINDOW))


@pytest.mark.parametrize("ids", [LAST, WINDOW], ids=["last", "first"])
def test_j15_feeds_links_delays_and_http_publish(rig: Rig, ids: Any) -> None:
    counter = "replaced" if ids is LAST else "duplicates_dropped"
    rig.declare("stream", {"x-queue-type": "stream"})
    rig.declare("q", ids, {"x-stream-source": "stream", "x-stream-offset": "first"})
    rig.declare("source")
    rig.client.bind("q", rig.client.exchange("later", "x-delayed-message", {"x-delayed-type": "fanout"}, 2))
    for queue in ["stream", "source"] * 3:
        rig.publish(queue, "a", "m")
    rig.api("parameters/shovel/%2F/s", {"value": {
        "src-uri": "amqp://", "src-queue": "source", "dest-uri": "amqp://", "dest-queue": "q"}}, "PUT")
    delay: Any = {"x-delay": 20}
    rig.publish("q", "a", "m", "later", **delay)
    rig.expect("q", **{counter: 6})
    assert rig.over_http("amq.default", "q", {"id": "a"}).body == {"routed": True}
    rig.drain("q", "http" if ids is LAST else "m")
    rig.drain("source")


def test_j16_cancels_follow_publishes_and_each_return_precedes_its_confirm(rig: Rig) -> None:
    queues, client, rounds = "abcd", rig.client, 40
    for queue in queues:
        rig.declare(queue, LAST)
    for n in range(rounds):
        client.publish(1, "", queues[n % 4], (LARGE if n % 9 == 0 else "m").encode(), {"id": n})
        for _ in "hit", "miss":
            send_cancel(client, queues[n % 4], n, body=b"ignored")
    unconfirmed, returned = set(range(1, 3 * rounds + 1)), []
    while unconfirmed:
        event = client.next((Returned, Confirm))
        if event == Returned(312, b""):
            event = client.next((Returned, Confirm))
            returned.append(event.tag)
        assert event.ok
        unconfirmed -= set(range(1 if event.multiple else event.tag, event.tag + 1))
    assert sorted(returned) == list(range(3, 3 * rounds + 1, 3))
    rig.crash()
    for queue in queues:
        rig.drain(queue)


def test_j16_a_cancel_follows_a_wide_publish_and_needs_no_confirms(rig: Rig) -> None:
    client = Client(rig.broker.amqp)
    rig.declare("q", LAST)
    for queue in ["q"] + [client.temp() for _ in range(1030)]:
        client.bind(queue, "amq.fanout")
    client.publish(1, "amq.fanout", "", b"m", {"id": "a"})
    send_cancel(client, "q", "a")
    for _ in range(300):  # These are more bytes than may be unanswered at once.
        send_cancel(client, "q", "i" * 4000, mandatory=False)
    send_cancel(client, "q", "the last one", body=LARGE.encode())
    assert client.next(Returned).body == b"" and b"the last one" in client.last_header
    rig.expect("q", cancelled=1, messages=0)


def test_j16_an_alarm_stops_no_cancel_and_a_cancel_admits_no_publish(rig: Rig) -> None:
    rig.declare("q", LAST)
    for job in "abc":
        rig.publish("q", job, job)
    rig.broker.flags = [*rig.broker.flags, "--disk-free-min-bytes", str(2 ** 50)]
    rig.crash()
    until(lambda: rig.api("nodes")[0]["disk_free_alarm"], "the alarm")
    assert rig.cancel("q", "a")
    assert [rig.over_http("amq.retry", "q", {"x-retry-cancel": "b"}).body["routed"] for _ in "12"] == [True, False]
    client = Client(rig.broker.amqp)
    tx(client, SELECT)
    send_cancel(client, "q", "c")
    tx(client, COMMIT)
    send_cancel(client, "q", "d")
    client.publish(1, "", "q", b"m", flush=True)
    until(lambda: "blocked" in [one["state"] for one in rig.api("connections")], "the publish is blocked")
    rig.drain("q")


def test_j17_a_cancel_needs_only_read_and_names_its_errors(rig: Rig) -> None:
    rig.api("users/u", {"password": "p", "tags": "management"}, "PUT")
    rig.api("permissions/%2F/u", {"configure": "", "write": "^secret$", "read": "^q"}, "PUT")
    for queue, arguments in ("q", LAST), ("secret", LAST), ("q.plain", {}), ("q.stream", {"x-queue-type": "stream"}):
        rig.declare(queue, arguments)
    rig.client.temp(name="q.private")
    rig.publish("q", "a", "m")
    user = Client(rig.broker.amqp, user="u", password="p")
    for queue, code, words in [("secret", 403, ""), ("missing", 403, ""), ("amq.retry-q", 403, ""), ("q.no", 404, ""),
                               ("q.private", 405, ""), ("q.plain", 406, "x-job-id-by"), ("q.stream", 406, "no job ids"),
                               ("q", 406, "not empty")]:
        send_cancel(user, queue, "")
        user.refused(code, words)
    for headers in {"x-retry-cancel": True}, {"x-retry-cancel": "a", "x-retry-delay": 1}, {}:
        user.send_headers("amq.retry", "q", headers)
        user.refused(406, "x-retry-cancel")
        assert rig.over_http("amq.retry", "q", headers).status == 400
    send_cancel(user, "q", "a")
    rig.expect("q", cancelled=1)


def test_j18_a_transaction_acts_in_order_at_its_commit(rig: Rig) -> None:
    rig.declare("dead")
    rig.declare("q", LAST, TO_DEAD)
    rig.publish("q", "held", "held")
    client = Client(rig.broker.amqp)
    held = client.get("q", no_ack=False)
    tx(client, SELECT)
    for end in ROLLBACK, COMMIT:
        client.nack(1, held.tag, requeue=False)
        client.publish(1, "", "q", LARGE.encode(), {"id": "a"})
        for job in "a", "held":
            send_cancel(client, "q", job, body=b"ignored")
        for _ in range(200):  # The transaction goes to a file, and its commit has to wait for the queue.
            send_cancel(client, "q", "i" * 4000, mandatory=False)
        client.publish(1, "", "q", b"stays", {"id": "a"})
        client.sync()
        rig.expect("q", cancelled=0, messages=1)
        tx(client, end)
    assert client.take_early() == [Returned(312, b"")]
    rig.crash()
    rig.drain("q", "stays")
    rig.drain("dead")


@pytest.mark.parametrize("kind", ["plain", "priorities", "groups"])
def test_j18_a_transaction_may_publish_each_job_that_it_holds_once(rig: Rig, kind: str) -> None:
    client = Client(rig.broker.amqp)
    tx(client, SELECT)
    for queue, arguments in ("q", FIRST), ("window", WINDOW):
        rig.declare(queue, arguments, KINDS[kind])
        for job in "abcd":
            rig.publish(queue, job, job + "1")
        tags = {job: client.get(queue, no_ack=False).tag for job in "abcd"}
        for job in "dab":
            client.ack(1, tags[job])
        for body in "a2", "a3", "b2", "c2", "d2":
            client.publish(1, "", queue, body.encode(), {"id": body[0], "k": "k"})
    tx(client, COMMIT)
    rig.crash()
    for queue in "q", "window":
        rig.drain(queue, "c1", "a2", "b2", "c2", "d2")


@pytest.mark.parametrize("ids", [LAST, FIRST, WINDOW], ids=["last", "first", "window"])
def test_j18_a_workers_republish_loses_no_job(rig: Rig, ids: Any) -> None:
    worker = Client(rig.broker.amqp)
    worker.open(2)
    for queue in "abcd":  # Some are on another shard than the worker.
        rig.declare(queue, ids)
        rig.publish(queue, "a", "old")
        tag = worker.get(queue, no_ack=False).tag
        rig.publish(queue, "a", "new")
        worker.publish(2, "", queue, b"again", {"id": "a"})
        worker.ack(1, tag)
        worker.sync()
        rig.drain(queue, *["new"] * (ids is LAST), "again")


@pytest.mark.parametrize("ids", [LAST, WINDOW], ids=["last", "first"])
def test_j18_only_a_death_in_this_queue_or_a_fault_marks_a_return(rig: Rig, ids: Any) -> None:
    rig.declare("q", ids)
    marks: dict[str, Any] = {
        "first": {}, "passed on": {"x-death": [{"queue": "other"}], "x-delivery-count": 1},
        "letter": {"x-death": [{"queue": "other"}, {"queue": "q"}]}, "fault": {"NServiceBus.FailedQ": "q"}}
    for body, headers in marks.items():
        rig.publish("q", "a", body, **headers)
    rig.drain("q", "passed on" if ids is LAST else "first", "letter", "fault")


def test_j19_the_ids_are_read_again_after_a_change_and_a_start(rig: Rig) -> None:
    count = 3000
    rig.declare("q")

    def publish_all() -> None:
        client = Client(rig.broker.amqp)
        tx(client, SELECT)
        for n in range(count):
            client.publish(1, "", "q", b"m", {"id": n, "half": n % 2})
        tx(client, COMMIT)
    publish_all()
    rig.api("queues/%2F/q/flow", {"job_id_by": "header:id", "job_keep": "first"}, "PUT")
    publish_all()
    rig.crash()
    publish_all()
    rig.api("queues/%2F/q/flow", {"job_id_by": "header:half"}, "PUT")
    assert rig.cancel("q", 1)
    rig.expect("q", messages=count // 2, duplicates_dropped=count)


def test_j20_replacing_one_id_does_not_fill_the_disk(rig: Rig) -> None:
    rig.declare("q", LAST)
    for _ in range(400):
        rig.publish("q", "a", "x" * 90_000, eta=in_ms(HOUR_MS))
    rig.expect("q", replaced=399, messages_delayed=1)
    until(lambda: 0 < rig.api("queues/%2F/q")["disk_bytes"] < 18_000_000, "half of the bytes are gone")
