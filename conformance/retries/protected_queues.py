"""Checks which queues and settings the rule of `protect` gives, what it leaves as it was, and how an older one is
converted (flow-spec 4).

Run it with `tools/test conformance/retries/protected_queues.py`.
"""
import tarfile
import time
from pathlib import Path

import pika
import pytest
from ctl_rig import Rig, contains
from harness import Broker, until

pytestmark = pytest.mark.details


class Site(Rig):
    def __init__(self, broker):
        super().__init__(broker)
        self.channel = self.new_channel()

    def new_channel(self):
        channel = self.connect("/").channel()
        channel.confirm_delivery()
        return channel

    def protect(self, *options, pattern=".*"):
        return self.json("protect", pattern, "--delays", "1h", *options)

    def declare(self, name, arguments=None):
        self.channel.queue_declare(name, durable=True, arguments=arguments)

    def send(self, queue, body=b"job", **properties):
        self.channel.basic_publish("", queue, body, pika.BasicProperties(delivery_mode=2, **properties))

    def get(self, queue):
        def next_one():
            answer = self.channel.basic_get(queue)
            return answer if answer[0] else None
        return until(next_one, f"a message of {queue}")

    def work(self, queue):
        """Returns the channel of a new consumer and its deliveries."""
        channel = self.new_channel()
        channel.basic_qos(prefetch_count=10)
        return channel, channel.consume(queue, inactivity_timeout=60)

    def kill(self, origin, queue):
        """Makes a dead letter of `origin` in `queue`."""
        self.declare(origin, letters_to(queue))
        self.send(origin, b"letter")
        self.channel.basic_reject(self.get(origin)[0].delivery_tag, requeue=False)

    def wait_for(self, queue, **figures):
        until(lambda: figures.items() <= self.api("GET", f"queues/%2F/{queue}").items(), f"{queue} has {figures}")

    def effective(self, queue, part="flow"):
        return self.api("GET", f"queues/%2F/{queue}/{part}")["effective"]


@pytest.fixture
def site(broker):
    with Site(broker.start()) as one:
        yield one


def letters_to(queue, **more):
    return {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue, **more}


def test_f4_every_durable_queue_with_a_failing_worker_is_protected(site):
    names = {"sms": {}, "billing": {}, "payment.failed": {}, "mail.reply": {}, "import_error": {},
             "orders.retry": letters_to("sms"), "invoices": letters_to("billing", **{"x-message-ttl": 86400000})}
    site.declare("sms.backoff", letters_to("sms"))
    for name in list(names)[::2]:
        site.declare(name, names[name])
    site.protect("--retry-rejected")
    for name, arguments in names.items():
        site.declare(name, arguments)
        channel, deliveries = site.work(name)
        for count, requeue in (1, True), (2, False):
            site.send(name)
            channel.basic_nack(next(deliveries)[0].delivery_tag, requeue=requeue)
            site.wait_for(name, messages_delayed=count)
    answer = site.protect()
    assert answer["unprotected"] == [] and answer["failures_seen"]


@pytest.mark.parametrize("durable", [True, False])
@pytest.mark.parametrize("name", ["shop.reply.send", "shop.payment.failed", "shop.DQ"])
def test_f4_the_name_of_a_queue_spares_no_failure(site, name, durable):
    site.protect("--deadline", "1h", "--job-id-by", "message-id")
    site.channel.queue_declare(name, durable=durable)
    assert site.effective(name)["job_deadline"] and site.effective(name)["job_id_by"]
    site.send(name, correlation_id="trace")
    site.channel.basic_nack(site.get(name)[0].delivery_tag)
    site.wait_for(name, messages_delayed=1)
    site.send(name, correlation_id="trace")
    channel, deliveries = site.work(name)
    channel.basic_nack(next(deliveries)[0].delivery_tag)
    site.wait_for(name, messages_delayed=2)


@pytest.mark.parametrize("name", ["orders.dlq", "morgue"])
def test_f4_a_look_into_a_dead_letter_queue_costs_nothing(site, name):
    site.protect("--retry-rejected", "--deadline", "1h")
    site.declare(name, {"x-message-ttl": 7 * 86400000})
    site.declare("orders", letters_to(name, **{"x-delivery-limit": 1, "x-delayed-retry-min": 1}))
    bodies = [b"%d" % n for n in range(3)]
    for body in bodies:
        site.send("orders", body)
        for _ in range(2):
            site.channel.basic_nack(site.get("orders")[0].delivery_tag)
    site.wait_for(name, messages_ready=3)
    for _ in range(3):  # One counted return would end this rule's retries.
        got = [site.get(name) for _ in bodies]
        assert [(one[2], one[1].headers["x-delivery-count"]) for one in got] == [(body, 1) for body in bodies]
        site.channel.basic_nack(got[-1][0].delivery_tag, multiple=True)
        site.wait_for(name, messages_ready=3)
        assert len(site.api("POST", f"queues/%2F/{name}/get", {
            "count": 3, "ackmode": "reject_requeue_true", "encoding": "auto"})) == 3
        site.wait_for(name, messages_ready=3)
        channel, deliveries = site.work(name)
        for one in got:
            assert next(deliveries)[1].headers | {"x-tarry-receipt": ""} == one[1].headers | {"x-tarry-receipt": ""}
        with pytest.raises(pika.exceptions.ChannelClosedByBroker):  # The tool fails, and hands nothing back.
            channel.queue_declare("missing", passive=True)
        site.wait_for(name, messages_ready=3)
    assert site.api("GET", f"queues/%2F/{name}/flow")["suspects"] == 0
    assert len(site.api("GET", "messages?state=dead")["items"]) == 3
    site.channel.basic_reject(site.get(name)[0].delivery_tag, requeue=False)
    site.wait_for(name, messages=2, messages_delayed=0)
    site.run("--yes", "redrive", name, "--wait")
    site.wait_for("orders", messages_ready=2)


def test_f4_a_polling_worker_is_protected_also_behind_a_wait_queue(site):
    site.protect("--retry-rejected")
    site.declare("jobs")
    site.declare("jobs.delay.1", letters_to("jobs", **{"x-message-ttl": 1}))
    site.send("jobs.delay.1")
    site.channel.basic_reject(site.get("jobs")[0].delivery_tag, requeue=False)
    site.wait_for("jobs", messages_delayed=1)


def test_f4_each_message_is_judged_by_itself(site):
    site.protect()
    site.declare("mixed")
    site.declare("idle", letters_to("mixed", **{"x-message-ttl": 1}))
    site.declare("busy", letters_to("mixed"))
    site.send("mixed")
    site.kill("orders", "mixed")
    site.send("mixed", b"fault", headers={"NServiceBus.FailedQ": "orders"})
    site.send("mixed", b"own fault", headers={"NServiceBus.FailedQ": "mixed"})
    site.send("idle", b"has waited")
    site.send("busy")
    site.channel.basic_ack(site.get("busy")[0].delivery_tag)
    site.wait_for("busy", messages=0)
    site.send("busy", b"too old", expiration="1")
    site.wait_for("mixed", messages_ready=6)
    site.channel.basic_nack([site.get("mixed") for _ in range(6)][-1][0].delivery_tag, multiple=True)
    site.wait_for("mixed", messages_ready=3, messages_delayed=3)
    assert {site.get("mixed")[2] for _ in range(3)} == {b"letter", b"fault", b"too old"}


def test_f4_a_loop_of_looks_ends(site):
    site.protect()
    site.declare("morgue")
    site.kill("orders", "morgue")
    looks = [site.get("morgue")[0]]

    def look():
        site.channel.basic_nack(looks[-1].delivery_tag)
        looks.append(site.channel.basic_get("morgue")[0])
        return looks[-1] is None
    until(look, "the message waits", pause_s=0)
    assert len(looks) > 11
    site.wait_for("morgue", messages_delayed=1)


def test_f4_a_dead_letter_that_kills_its_worker_reaches_the_limit(site):
    site.protect("--limit", "1", "--off", "suspects")
    site.declare("morgue")
    site.kill("orders", "morgue")
    for crashes in [False] * 20 + [True] * 12:
        channel, deliveries = site.work("morgue")
        next(deliveries)
        if not crashes:
            channel.close()
            continue
        with pytest.raises(pika.exceptions.ChannelClosedByBroker):
            channel.queue_declare("missing", passive=True)
    site.wait_for("failed-messages", messages_ready=1)


def test_f4_wait_queues_keep_their_own_times(site):
    site.protect("--framework", "celery")
    site.declare("seen")
    site.declare("pause", letters_to("seen", **{"x-message-ttl": 1}))
    site.declare("work", letters_to("seen", **{"x-message-ttl": 86400000}))
    eta = {"eta": int(time.time() + 3600) * 1000}
    for queue in "pause", "work":
        site.send(queue, headers=eta)
    site.wait_for("seen", messages_planned=1)
    site.wait_for("work", messages_planned=1)


@pytest.mark.parametrize("keep", ["first", "last"])
def test_j9_an_id_may_come_twice_only_to_a_wait_queue(site, keep):
    site.protect("--job-id-by", "message-id", "--job-keep", keep)
    ttl = {"x-message-ttl": 3600000}
    site.declare("morgue")
    site.declare("work", letters_to("morgue", **ttl))
    site.declare("pause", letters_to("work", **ttl))
    for _ in range(2):
        site.send("work", message_id="a")
    site.wait_for("work", messages=1)
    next(site.work("work")[1])
    site.wait_for("work", consumers=1)
    for _ in range(2):
        site.send("pause", message_id="a")
    site.wait_for("pause", messages=2)


def test_f4_a_worker_may_hold_the_delayed_messages_of_dramatiq(site):
    site.protect("--deadline", "1s", "--limit", "1", "--off", "suspects")
    site.declare("held")
    site.send("held", b'{"queue_name":"default.DQ","actor_name":"add","options":{"eta":4070908800000}}')
    for _ in range(15):  # It loses them with each restart.
        channel, deliveries = site.work("held")
        assert not (next(deliveries)[1].headers or {}).get("x-delivery-count")
        with pytest.raises(pika.exceptions.ChannelClosedByBroker):
            channel.queue_declare("missing", passive=True)
    site.send("held", b'{"queue_name":"default","actor_name":"add","kwargs":{"eta":1},"options":{}}')
    for _ in range(2):
        site.get("held")
    site.wait_for("held", messages_delayed=1)
    assert site.api("GET", "queues/%2F/held")["retry_stats"]["overdue"] == 1


@pytest.mark.parametrize("auto_delete", [False, True])
def test_f4_the_reply_of_another_client_comes_back_at_once(site, auto_delete):
    site.protect()
    site.channel.queue_declare("inbox", durable=True, auto_delete=auto_delete)
    site.send("inbox", correlation_id="7")
    channel, deliveries = site.work("inbox")
    if not auto_delete:
        channel.basic_publish("", "rpc", b"", pika.BasicProperties(reply_to="inbox", correlation_id="8"))
    for _ in range(5):
        channel.basic_nack(next(deliveries)[0].delivery_tag)
    assert next(deliveries)[1].correlation_id == "7"


@pytest.mark.parametrize("restarts", [False, True])
def test_f4_a_request_is_not_run_again_after_its_caller_has_gone(site, restarts):
    site.protect("--off", "breaker")
    site.declare("rpc")
    gone, waits = site.new_channel(), site.new_channel()
    for body, caller in (b"gone", gone), (b"waits", waits):
        caller.basic_consume("amq.rabbitmq.reply-to", print, auto_ack=True)
        queues = [caller.queue_declare(name, exclusive=True).method.queue for name in ("", body.decode())]
        for reply_to in "amq.rabbitmq.reply-to", *queues:
            caller.basic_publish("", "rpc", body, pika.BasicProperties(reply_to=reply_to))
    site.send("rpc", b"job", reply_to="never declared")
    gone.connection.close()
    until(lambda: site.broker.request("GET", "/api/queues/%2F/gone").status == 404, "the queue is gone")
    site.channel.basic_nack([site.get("rpc") for _ in range(7)][-1][0].delivery_tag, multiple=True)
    site.wait_for("rpc", messages_delayed=7)
    if restarts:  # That ends all callers, but the broker forgets which queues were exclusive.
        assert site.broker.stop() == 0
        site.broker.start()
    with Site(site.broker) as later:
        later.run("--yes", "retry_messages", "--queue", "rpc")
        runs = [b"gone", b"job", b"waits"] if restarts else [b"job", b"waits", b"waits", b"waits"]
        _, deliveries = later.work("rpc")
        assert sorted(next(deliveries)[2] for _ in runs) == runs
        later.wait_for("failed-messages", messages_ready=7 - len(runs))
        assert later.get("failed-messages")[1].headers["x-last-error"] == "The caller of this request has gone"


def test_r44_protect_in_an_outage_counts_from_0(site):
    site.declare("q")
    site.send("q")
    channel, deliveries = site.work("q")
    for _ in range(30):
        channel.basic_nack(next(deliveries)[0].delivery_tag)
    held = next(deliveries)[0]
    site.protect("--limit", "1")
    channel.basic_nack(held.delivery_tag)
    site.wait_for("q", messages_delayed=1)


@pytest.mark.parametrize("before", [[], ["--deadline", "1h"]])
def test_j21_a_new_or_shorter_deadline_frees_what_is_out(site, before):
    site.declare("q")
    if before:
        site.protect(*before)
    for _ in range(3):
        site.send("q")
    site.get("q")
    next(site.work("q")[1])
    site.wait_for("q", messages_unacknowledged=3)
    site.protect("--deadline", "1s")
    until(lambda: site.api("GET", "queues/%2F/q")["retry_stats"]["overdue"] >= 3, "all are overdue")


@pytest.mark.parametrize("keyed", [True, False])
def test_f4_a_retry_loop_of_the_program_goes_on(site, keyed):
    site.protect("--retry-rejected")
    site.declare("work", letters_to("pause") if keyed else {"x-dead-letter-exchange": "amq.direct"})
    channel, deliveries = site.work("work")
    back = letters_to("work") if keyed else {"x-dead-letter-exchange": "amq.topic"}
    site.declare("pause", back | {"x-message-ttl": 1})
    site.channel.queue_bind("pause", "amq.direct", "created")
    site.channel.queue_bind("work", "amq.topic", "created")
    site.channel.basic_publish("amq.topic", "created", b"job")
    channel.basic_reject(next(deliveries)[0].delivery_tag, requeue=False)
    for rounds in range(1, 4):
        method, properties, _ = next(deliveries)
        assert {death["count"] for death in properties.headers["x-death"]} == {rounds}
        if rounds == 3:
            contains(" ".join(site.protect()["warnings"]), "work: It has a retry loop of its own")
            site.run("flow_set", "work", "--retry-rejected")
        channel.basic_reject(method.delivery_tag, requeue=False)
    site.wait_for("work", messages_delayed=1)


def test_f4_what_no_stronger_rule_names_comes_from_protect(site):
    site.declare("q")
    site.protect("--framework", "celery", "--limit", "7")
    assert site.run("retry_rule_set", "later", "^q", "--rate-limit", "9/s", "--min", "2s",
                    "--breaker-failures", "3")[1] == ""
    flow, retry = site.effective("q"), site.effective("q", "retry")
    assert (flow["rate"], flow["breaker_failures"], flow["breaker_by"]) == ("9/s", 3, "header:task")
    assert flow["job_due_by"] == "header:eta" and flow["retry_rejected"] and flow["isolate_suspects"]
    assert [retry[key] for key in ("min", "delays", "limit", "jitter")] == [2000, None, 7, 20]
    contains(site.run("flow", "q")[0], "'later' over 'protect-all'")
    assert site.api("GET", "retry-rules/%2F/protect-all")["queues"] == 1
    site.protect("--off", "breaker", "--priority", "-50", pattern="^q$")
    site.run("retry_rule_set", "later", "^q", "--rate-limit", "9/s")
    assert site.effective("q")["breaker_failures"] is None and site.effective("q")["retry_rejected"]
    site.run("retry_rule_set", "later", "^q", "--type", "disabled")
    assert not site.api("GET", "queues/%2F/q/retry")["enabled"]


def test_f2_kinds_take_turns_only_if_somebody_asks_for_groups(site):
    site.declare("q")

    def keys():
        return [site.effective("q")[key] for key in ("group_by", "breaker_by")]
    site.protect("--framework", "celery")
    assert keys() == [None, "header:task"]
    site.send("q", headers={"task": "add"})
    until(lambda: [group["key"] for group in site.json("list_groups", "q")] == ["add"], "the kind is listed")
    site.run("group_set", "q", "add", "--limit", "1")
    site.run("--yes", "purge_group", "q", "add")
    site.run("flow_set", "q", "--group-rate", "5/s")
    assert keys() == ["header:task", None]
    site.run("flow_set", "q", "--group-by", "type")
    assert keys() == ["type", None]
    site.run("flow_clear", "q")
    site.protect("--group-limit", "2", "--off", "breaker")
    assert keys() == ["header:task", None] and site.effective("q")["group_limit"] == 2
    site.protect("--off", "groups")
    assert keys() == [None, None]


def test_f4_whatever_takes_a_setting_away_says_so(site):
    site.declare("q")
    site.protect("--deadline", "1h")
    off = ("retry_rule_set", "off", "^q", "--type", "disabled")
    contains(site.run(*off, "--dry-run")[1], "would take breaker_failures", "job_deadline, retries from 1 queue: q")
    contains(site.run(*off)[1], "has taken breaker_failures")
    assert "taken" not in site.run("retry_rule_clear", "off")[1]
    contains(site.run("retry_set", "q", "--type", "disabled")[1], "has lost breaker_failures")
    site.run("retry_set", "q", "--max-age", "9d")
    contains(site.run("retry_clear", "q")[1], "has lost max_age")
    contains(site.run("flow_set", "q", "--rate-limit", "1/s", "--isolate-suspects=false")[1],
             "has lost isolate_suspects")
    contains(site.run("flow_clear", "q")[1], "has lost rate")
    contains(site.run("protect", ".*", "--off", "deadline", "--dry-run")[0], "q: It loses job_deadline.")

    rule = site.api("GET", "retry-rules/%2F/protect-all")
    for body, lost in (rule, None), (rule | {"protects": None}, "protection"):
        answer = site.broker.request("PUT", "/api/retry-rules/%2F/protect-all", body)
        assert (answer.status, answer.headers["Tarry-Settings-Lost"]) == (204, lost)
    site.api("PUT", "retry-rules/%2F/protect-all", rule)
    exported, = site.api("GET", "definitions")["retry_rules"]
    assert exported["protects"] is True
    contains(str(site.api("POST", "definitions", {"retry_rules": [exported | {"job_deadline": None}]})),
             "take job_deadline from queue 'q'")
    contains(site.run("retry_rule_clear", "protect-all", "--dry-run")[1], "would take", "protection, retries")
    contains(site.run("retry_rule_clear", "protect-all")[1], "has taken", "dead_letter_queue")


def test_whatever_changes_a_protected_limit_or_target_says_so(site):
    site.declare("q")
    site.protect("--limit", "3")
    contains(site.run("protect", ".*", "--limit", "4")[0], "limit: from 3 to 4")
    assert "limit: from" not in site.run("protect", ".*", "--jitter", "5")[0]
    for more in ["--dry-run"], []:
        contains(site.run("retry_rule_set", "slow", "^q", "--min", "5s", *more)[0], "what protect adds for 1 queue")
    policy = '{"dead-letter-exchange": "amq.fanout"}'
    assert "taken" not in site.run("set_policy", "other", "^other$", policy)[1]
    contains(site.run("set_policy", "letters", "^q$", policy)[1], "has taken dead_letter_queue from 1 queue: q")


def test_protect_warns_of_a_worker_that_rejects_without_requeue(site):
    site.declare("q")
    site.protect()
    site.send("q")
    site.channel.basic_reject(site.get("q")[0].delivery_tag, requeue=False)
    until(lambda: "but no retry" in str(site.protect()["warnings"]), "the warning")
    assert "but no retry" not in str(site.protect("--retry-rejected")["warnings"])


def test_the_recipe_for_tests_gives_a_dead_letter_for_each_failure(site):
    site.declare("q")
    site.run("protect", "^q$")
    contains(site.run("retry_set", "q", "--max", "10ms")[1], "an open breaker stops the count", "--off breaker")
    site.run("retry_clear", "q")
    assert site.json("protect", "^q$", "--max", "10ms", "--off", "breaker")["protected"] == ["q"]
    channel, deliveries = site.work("q")
    for test in range(1, 8):
        site.send("q")
        for _ in range(19):
            channel.basic_nack(next(deliveries)[0].delivery_tag)
        until(lambda: site.channel.queue_declare("failed-messages", passive=True).method.message_count == test, "death")


def test_protect_says_whether_it_has_seen_a_failure(site):
    for name in "a", "b":
        site.declare(name)
    contains(site.run("protect", ".*", "--delays", "1h")[0], "No failure has been seen yet in: a, b", "acknowledges",
             "--retry-rejected")
    site.send("a")
    site.channel.basic_nack(site.get("a")[0].delivery_tag)
    site.wait_for("a", messages_delayed=1)
    contains(site.run("protect", ".*")[0], "seen failures in: a\n", "seen yet in: b\n")


def test_a_released_rule_is_converted_and_stays_so(tmp_path):
    with tarfile.open(Path(__file__).parents[2] / "tests/released/a0d843c/data.tar.xz") as archive:
        archive.extractall(tmp_path)
    with Broker(tmp_path) as broker:
        rig = Rig(broker)
        rig.api("PUT", "permissions/shop/guest", dict.fromkeys(("configure", "write", "read"), ".*"))
        before = rig.api("GET", "retry-rules/shop/protect-none")
        assert rig.json("protect", "^none", "-p", "shop")["changes"] == ["protects: from none to true"]
        broker.kill()
        broker.start()
        assert rig.api("GET", "retry-rules/shop/protect-none") == before | {"protects": True}
