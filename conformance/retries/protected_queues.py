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
    assert answer["standing_by"] == [] and answer["unprotected"] == [] and answer["failures_seen"]
    contains(" ".join(answer["warnings"]), "payment.failed: It is named like a dead-letter queue", "whole name")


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
        assert [next(deliveries)[1].headers for _ in bodies] == [one[1].headers for one in got]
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


def test_f4_wait_queues_keep_their_own_times(site):
    site.protect("--framework", "celery", "--deadline", "1h")
    site.declare("seen")
    site.declare("celery_delayed_0", letters_to("seen", **{"x-message-ttl": 1}))
    site.send("celery_delayed_0", headers={"eta": int(time.time() + 86400) * 1000})
    site.wait_for("seen", messages_planned=1)
    site.declare("default.DQ")
    assert site.effective("default.DQ")["job_deadline"] is None
    for _ in range(3):
        site.send("default.DQ")
    for _ in range(3):  # Dramatiq holds its delayed jobs, and loses them with each restart.
        channel, deliveries = site.work("default.DQ")
        assert not any((next(deliveries)[1].headers or {}).get("x-delivery-count") for _ in range(3))
        with pytest.raises(pika.exceptions.ChannelClosedByBroker):
            channel.queue_declare("missing", passive=True)


def test_f4_the_reply_of_another_client_comes_back_at_once(site):
    site.protect()
    site.declare("shop.reply")
    site.send("shop.reply", correlation_id="7")
    channel, deliveries = site.work("shop.reply")
    for _ in range(5):
        channel.basic_nack(next(deliveries)[0].delivery_tag)
    assert next(deliveries)[1].correlation_id == "7"
    answer = site.protect()
    assert answer["partly_protected"] == ["shop.reply"]
    contains(str(answer["warnings"]), "comes back at once", "by its whole name")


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
    contains(site.run("protect", ".*", "--limit", "4")[0], "The limit is now 4", "--framework prints")
    assert "The limit is now" not in site.run("protect", ".*", "--jitter", "5")[0]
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
