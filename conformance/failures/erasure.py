"""Tests that an action takes all that its filter selects or says what it left, and that a person can be erased.

Run it with `tools/test conformance/failures/erasure.py`.
"""
import concurrent.futures
import json

import pika
import pytest
from ctl_rig import REFUSED, USAGE, Rig, contains
from harness import Http, until
from harness.wipe import await_wipe, check_gone, files_with

pytestmark = pytest.mark.details

HOUR_MS = 3_600_000
BODY, CUSTOMER, ERROR = "erika@example.com", "c-erika-42", "SMTP 550 mailbox of Erika Mustermann is full"
SECRETS = BODY, CUSTOMER, "Mustermann"
HERS = "--header", "customer", "--value", CUSTOMER
JOBS = {"x-delayed-retry-min": HOUR_MS, "x-job-due-by": "header:eta"}
LETTERS = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}


class Crm(Rig):
    def __init__(self, broker, *flags):
        broker.flags = list(flags)
        super().__init__(broker.start())
        self.reconnect()
        self.declare("dead", {})
        self.declare("mail", JOBS | LETTERS)

    def reconnect(self):
        self.channel = self.connect("/").channel()
        self.channel.confirm_delivery()

    def declare(self, queue, arguments):
        self.channel.queue_declare(queue, durable=True, arguments=arguments)

    def publish(self, queue, body=BODY, customer=CUSTOMER, exchange="", **headers):
        self.channel.basic_publish(exchange, queue, body, pika.BasicProperties(
            delivery_mode=2, headers={"customer": customer, **headers}))

    def take(self, queue):
        return until(lambda: self.channel.basic_get(queue)[0], "a message is ready").delivery_tag

    def report(self, tag, error=ERROR, dies=False, delay_ms=HOUR_MS):
        self.channel.basic_publish("amq.retry", str(tag), b"", pika.BasicProperties(headers={
            "x-retry-error": error, "x-retry-permanent": dies, "x-retry-delay": delay_ms}))

    def fail(self, queue, error=ERROR, dies=False, **message):
        self.publish(queue, **message)
        self.report(self.take(queue), error, dies)

    def states(self, text=BODY):
        return sorted(one["state"] for one in self.api("GET", "messages?state=any&limit=500&text=" + text)["items"])

    def expect(self, *states):
        until(lambda: self.states() == sorted(states), f"the states are {states}")

    def fill_every_state(self):
        """Returns the tag of the message that a worker holds."""
        self.declare("sms", JOBS)
        self.publish("sms")
        self.channel.queue_purge("sms")
        self.fail("sms", dies=True)
        self.fail("mail")
        self.fail("mail", dies=True)
        self.publish("mail")
        tag = self.take("mail")
        self.publish("mail", eta="2100-01-01T00:00:00Z")
        self.publish("mail", "for somebody else", "c-other")
        self.publish("mail")
        self.channel.exchange_declare("later", "x-delayed-message", durable=True,
                                      arguments={"x-delayed-type": "direct"})
        self.publish("mail", exchange="later", **{"x-delay": HOUR_MS})
        self.declare("held", {"x-queue-type": "quorum", "x-dead-letter-exchange": "nowhere",
                              "x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"})
        self.publish("held")
        self.channel.basic_reject(self.take("held"), requeue=False)
        self.expect("discarded", "dropped", "waiting", "dead", "unacked", "planned", "ready", "waiting", "moving")
        return tag

    def records(self):
        paths = "timeline", "audit", "failures", "attention", "redrives", "logs", "queues/%2F/mail/flow"
        return json.dumps([self.api("GET", path) for path in paths])


@pytest.mark.parametrize("answer", ["report", "nack", "crash"])
def test_a_person_is_erased_in_every_state_and_from_the_records(broker, answer, tmp_path):
    with Crm(broker) as crm:
        tag = crm.fill_every_state()
        until(lambda: "Mustermann" in crm.run("timeline")[0], "the timeline has the error")
        crm.run("postpone_messages", "--error", "Mustermann", "--state", "waiting", "--for", "2h")
        crm.declare("other", {})
        crm.run("redrive", "other", *HERS, "--target", "mail", "--wait")
        assert all(files_with(broker.data, secret) for secret in SECRETS)
        assert sum(crm.json("erase_messages", *HERS, "--dry-run")["matched"].values()) == len(crm.states()) == 9
        contains(crm.run("erase_messages", *HERS)[0], "erased 9 messages", "still has its copy", "incident")
        assert crm.states() == []
        if answer == "report":
            crm.report(tag, delay_ms=1)
        elif answer == "nack":
            crm.channel.basic_nack(tag)
        else:
            broker.kill()
            broker.start()
            crm.reconnect()
        crm.channel.queue_declare("mail", passive=True)   # The queue answers after it has taken the settlement.
        until(lambda: crm.api("GET", "queues/%2F/mail")["messages"] == 1, "only the other message is left")
        assert (crm.states(), crm.states("somebody")) == ([], ["ready"])
        for secret in SECRETS:
            assert secret not in crm.records()
        contains(crm.run("audit")[0], "and their error texts")
        crm.run("backup", str(tmp_path / "backup"))
        await_wipe(broker)
        check_gone(broker.data, *SECRETS)
        check_gone(tmp_path / "backup", *SECRETS)


def test_a_drop_refuses_an_unclear_state_and_names_what_it_leaves(broker):
    with Crm(broker) as crm:
        crm.fill_every_state()
        before = crm.states()
        for action in "drop_messages", "retry_messages":
            for dry_run in [], ["--dry-run"]:
                contains(crm.run(action, *HERS, "--state", "any", *dry_run, status=REFUSED)[1],
                         "nothing was changed", "1 planned", "--state planned", "erase_messages")
                contains(crm.run(action, "--state", "dropped", *dry_run, status=REFUSED)[1], "--state dropped_only")
                contains(crm.run(action, "--queue", "dead", *dry_run, status=REFUSED)[1], "--stored-in")
        contains(crm.run("postpone_messages", "--all", "--for", "2h", status=REFUSED)[0],
                 "This leaves 1 dead letter", "postponed 1 message")
        contains(crm.run("retry_messages", "--queue", "mail", "--state", "ready")[0], "no retry is needed")
        crm.run("erase_messages", "--state", "any", status=USAGE)
        assert broker.request("POST", "/api/messages/%2F/erase", {"all": True}).status == 400
        assert crm.states() == before

        until(lambda: "Mustermann" in crm.run("timeline")[0], "the timeline has the error")
        ready, = (one for one in crm.json("find", BODY) if one["state"] == "ready")
        contains(crm.run("drop_messages", ready["id"])[0], "erased 1 message")
        named = [word for state in ("waiting", "dead", "ready", "planned", "dropped", "discarded")
                 for word in ("--state", state)]
        for dry_run in ["--dry-run"], []:
            contains(crm.run("drop_messages", *HERS, *named, *dry_run, status=REFUSED)[0],
                     "This leaves 1 unacknowledged message")
        # A held dead letter cannot be taken while it is being tried.
        until(lambda: crm.api("POST", "messages/%2F/drop", {"filter": {"queue": "held", "state": "ready"}})["complete"],
              "the held letter is erased")
        assert crm.states() == ["unacked"]
        contains(crm.run("timeline")[0], "Mustermann", "erased 1 message")
        contains(crm.run("erase_messages", "--text", "Mustermann")[0], "removed from", "erased 0 messages")
        assert "Mustermann" not in crm.records()


def test_an_erasure_without_a_vhost_names_the_matches_in_others(broker):
    with Crm(broker) as crm:
        for vhost in "shop", "empty":
            crm.run("add_vhost", vhost)
        crm.run("-p", "shop", "declare_queue", "mail")
        crm.run("-p", "shop", "publish", "mail", BODY)
        crm.publish("mail")
        out, error = crm.run("erase_messages", "--text", BODY, status=REFUSED)
        contains(out, "erased 1 message")
        contains(error, "also selects 1 message in vhost 'shop';")
        crm.run("-p", "/", "erase_messages", "--text", BODY)
        contains(crm.run("-p", "shop", "erase_messages", "--text", BODY)[0], "erased 1 message")
        crm.run("erase_messages", "--text", BODY)


def test_a_cause_that_others_share_stays_without_its_example(broker):
    with Crm(broker) as crm:
        crm.fail("mail", "no mailbox 471100")
        crm.fail("mail", "no mailbox 815000", body="other", customer="c-other")
        until(lambda: "no mailbox 471100" in crm.records(), "the cause has an example")
        crm.run("erase_messages", *HERS)
        cause, = crm.api("GET", "failures")["causes"]
        assert (cause["cause"], cause["waiting"]) == ("no mailbox *", 1) and "471100" not in crm.records()


def test_a_breaker_and_the_log_forget_the_error(broker):
    with Crm(broker) as crm:
        crm.declare("flaky", {"x-delayed-retry-min": 1, "x-delayed-retry-max": 1, "x-breaker-failures": 1})
        crm.publish("flaky", "other", "c-other")
        crm.report(crm.take("flaky"), "timeout")
        crm.publish("flaky")

        def has_failed_a_probe():
            if method := crm.channel.basic_get("flaky")[0]:
                crm.report(method.delivery_tag, delay_ms=1)
            return "Mustermann" in json.dumps(crm.api("GET", "logs"))
        until(has_failed_a_probe, "the log has the error")
        assert "Mustermann" in json.dumps(crm.api("GET", "queues/%2F/flaky/flow"))
        crm.run("erase_messages", *HERS)
        assert "Mustermann" not in crm.records() + json.dumps(crm.api("GET", "queues/%2F/flaky/flow"))


def test_messages_that_keep_changing_their_state_do_not_escape(broker):
    with Crm(broker) as crm:
        for queue, target in ("ping", "pong"), ("pong", "ping"):
            crm.declare(queue, {"x-delayed-retry-min": 1, "x-delayed-retry-max": 1, "x-delivery-limit": 1000,
                                "x-dead-letter-exchange": "", "x-dead-letter-routing-key": target})
            crm.channel.basic_consume(queue, lambda channel, method, *_: channel.basic_reject(
                method.delivery_tag, requeue=method.delivery_tag % 4 > 0))
        for _ in range(50):
            crm.publish("ping")
        with concurrent.futures.ThreadPoolExecutor() as pool:
            erasure = pool.submit(crm.run, "erase_messages", *HERS)
            while not erasure.done():
                crm.channel.connection.process_data_events(0.01)
            erasure.result()
        crm.channel.connection.close()
        until(lambda: not any(one["messages"] for one in crm.api("GET", "queues")), "all queues are empty")


def test_what_cannot_be_searched_or_erased_is_named(broker):
    with Crm(broker, "--large-message-bytes=1000") as crm:
        for stream in "events", "clean":
            crm.declare(stream, {"x-queue-type": "stream"})
            crm.publish(stream, "for somebody else", "c-other")
        crm.publish("events")
        crm.publish("mail", BODY.ljust(5000))
        contains(crm.run("find", BODY)[1], "'events'", "read_stream", "large_message_bytes")
        contains(crm.run("export_messages", "--state", "any", "--body", BODY)[1], "'events'", "large_message_bytes")
        for words in ["erase_messages"], ["erase_messages", "--dry-run"], ["drop_messages", "--state", "ready"]:
            out, _ = crm.run(*words, "--body", BODY, status=REFUSED)
            contains(out, "matches in stream 'events', because", "trim_stream", "1 message has a body above")
        contains(crm.run("erase_messages", *HERS, status=REFUSED)[0], "erased 1 message")
        crm.channel.queue_delete("events")
        crm.run("erase_messages", *HERS)


def test_a_user_erases_only_in_the_queues_that_it_may_read(broker):
    with Crm(broker) as crm:
        crm.declare("own", JOBS)
        crm.fail("own", "another error")
        crm.fail("mail", dies=True)
        until(lambda: "Mustermann" in crm.run("timeline")[0], "the timeline has the error")
        crm.api("PUT", "users/anna", {"password": "anna", "tags": "management"})
        crm.api("PUT", "permissions/%2F/anna", {"configure": "", "write": "", "read": "^own$"})
        anna = Http(broker.http, "anna:anna")
        for text, count in (BODY, 1), ("Mustermann", 0):
            answer = anna.api("messages/%2F/erase", {"filter": {"text": text}})
            assert (answer["affected"], answer["complete"]) == (count, False) and "may not read" in answer["summary"]
        assert crm.states() == ["dead"] and "Mustermann" in crm.run("timeline")[0]
