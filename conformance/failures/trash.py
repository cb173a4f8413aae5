"""Tests the trash, which keeps the messages that no queue has taken (retry-spec 50).

Run it with `tools/test conformance/failures/trash.py`.
"""
import os
import shlex

import pytest
from ctl_rig import Rig
from harness import Http, until
from harness.client import Client, connect, receive
from harness.trash import (NO_RETRY, NO_ROUTE, await_redrives, await_trash, bring_back, drop, figures, kept_and_lost,
                           stored)

pytestmark = pytest.mark.core

FULL = {"x-max-length": 0, "x-overflow": "reject-publish"}
TO_FULL = {**NO_ROUTE, "x-dead-letter-routing-key": "full"}
PERMANENT = {"x-retry-permanent": True, "x-retry-error": "bad"}
REFUSES = {"x-max-length": 0, "x-overflow": "reject-publish-dlx"}
MIB = 1 << 20


def concerns(http):
    return [(item["kind"], item["queue"], item["level"]) for item in http.api("attention")["items"]
            if item["kind"] in ("dropped", "lost")]


def act(http, action, **body):
    return http.api("messages/%2F/" + action, body)


@pytest.mark.parametrize("arguments, ending, reason", [
    ({"x-delayed-retry-min": 1, "x-delivery-limit": 2}, "nack", "delivery_limit"),
    ({**NO_RETRY, "x-queue-type": "quorum", "x-dead-letter-strategy": "at-least-once"}, "nack", "delivery_limit"),
    ({**NO_RETRY, "x-group-by": "routing-key"}, "nack", "delivery_limit"),
    ({"x-delayed-retry-min": 5, "x-delayed-retry-max-age": 10}, "nack", "max_age"),
    ({}, "permanent", "rejected"),
    (NO_ROUTE, "reject", "rejected"),
    (TO_FULL, "reject", "rejected"),
    ({"x-message-ttl": 1, "x-dead-letter-exchange": "missing"}, "", "expired"),
    ({"x-message-ttl": 1, "x-dead-letter-exchange": ""}, "", "expired"),
    ({"x-max-length": 0, **NO_ROUTE}, "", "maxlen"),
    ({**REFUSES, **NO_ROUTE}, "", "maxlen"),
    ({**REFUSES, **TO_FULL}, "", "maxlen"),
    ({}, "reject", None),
    ({"x-message-ttl": 1}, "", None),
    ({"x-max-length": 0}, "", None),
    (REFUSES, "", None)])
def test_it_keeps_what_the_user_has_not_asked_to_drop(broker, arguments, ending, reason):
    wire = connect(broker.start())
    wire.declare(1, "full", FULL)
    wire.declare(1, "q", arguments)
    wire.publish(1, "", "q", b"7", flush=True)
    if ending:
        wire.consume(1, "q")

    def is_dropped():
        for delivery in wire.take_early() + wire.poll(0.01):
            if ending == "permanent":
                wire.publish(1, "amq.retry", str(delivery.tag), b"", PERMANENT, flush=True)
            else:
                wire.nack(1, delivery.tag, requeue=ending == "nack")
        return figures(broker, "q").get("retry_stats", {}).get("dropped")

    assert sum(until(is_dropped, "the message was not dropped").values()) == 1
    await_trash(broker, "q", 1 if reason else 0)
    items = broker.api("messages?state=dropped")["items"]
    assert [(one["state"], one["queue"], one["routing_key"], one["reason"], one["payload"]) for one in items] == (
        [("dropped", "q", "q", reason, "7")] if reason else [])
    assert ending != "permanent" or (items[0]["cause"], items[0]["attempts"][0]["kind"]) == ("bad", "permanent")
    assert concerns(broker) == ([("dropped", "q", "action")] if reason else [])
    assert figures(broker, "q")["messages"] == figures(broker, "q")["messages_dead_lettering"] == 0


def test_a_drop_is_loud_across_a_crash_until_the_messages_are_back(broker):
    drop(broker.start(), "it's", range(20))
    broker.logged("tarrymqctl retry_messages --queue 'it'.''s' --state dropped")
    broker.kill()
    await_trash(broker.start(), "it's", 20)
    assert concerns(broker) == [("dropped", "it's", "action")]
    assert [(row["waiting"], row["dead"], row["dropped"]) for row in broker.api("failures")["causes"]] == [(0, 0, 20)]
    assert [one["name"] for one in broker.api("queues") + broker.api("definitions")["queues"]] == ["it's"] * 2
    assert 'tarrymq_trash_messages{vhost="/",queue="it\'s"} 20' in broker.request("GET", "/metrics/per-object").text
    assert bring_back(broker, "it's")["affected"] == 20
    assert concerns(broker) == []
    wire = connect(broker)
    wire.consume(1, "it's")
    assert [int(one.body) for one in receive(wire, 20)] == list(range(20))


def test_a_restart_does_not_hide_the_drop_of_a_transient_message(broker):
    wire = connect(broker.start())
    wire.declare(1, "q", {"x-max-length": 0, **NO_ROUTE})
    wire.publish(1, "", "q", b"1", persistent=False, flush=True)
    await_trash(broker, "q", 1)
    wire.close()
    broker.stop()
    assert concerns(broker.start()) == [("dropped", "q", "action")]


def test_an_action_takes_them_only_by_state_or_id(broker):
    drop(broker.start(), "q", range(5))
    await_trash(broker, "q", 5)
    for action in ("retry", "drop"):
        for body in ({"all": True}, {"filter": {"queue": "q"}}, {"filter": {"reason": "delivery_limit"}}):
            assert act(broker, action, **body)["affected"] == 0
        assert broker.request("POST", "/api/messages/%2F/" + action, {"filter": {"state": "any"}}).status == 400
    broker.api("queues/%2F/q/contents", method="DELETE")
    assert broker.api("messages")["items"] == []
    page = broker.api("messages?state=dropped&limit=3")
    items = page["items"] + broker.api("messages?state=dropped&cursor=" + page["next"])["items"]
    assert [one["payload"] for one in items] == list("43210")
    assert act(broker, "drop", filter={"id": items[0]["id"]})["affected"] == 1
    assert act(broker, "retry", filter={"id": items[1]["id"]})["affected"] == 1
    await_redrives(broker)
    broker.api("queues/%2F/other", {"durable": True}, "PUT")
    broker.api("queues/%2F/q/redrive", {"target": "other", "limit": 1, "filter": {"state": "dropped"}})
    await_redrives(broker)
    assert (stored(broker, "q"), stored(broker, "q", "ready"), stored(broker, "other", "ready")) == ([1, 2], [3], [0])
    assert act(broker, "drop", filter={"state": "dropped"})["affected"] == 2
    assert concerns(broker) == []


def test_only_a_reader_of_the_queue_sees_them_and_they_are_erased_with_it(broker):
    broker.start()
    for queue in ("mine", "theirs"):
        drop(broker, queue, range(3), 100_000)
        await_trash(broker, queue, 3)
    broker.api("users/reader", {"password": "p", "tags": "management"}, "PUT")
    broker.api("permissions/%2F/reader", {"configure": "", "write": "", "read": "^mine$"}, "PUT")
    reader = Http(broker.http, "reader:p")
    hidden = broker.api("messages?state=dropped&queue=theirs")["items"][0]["id"]
    assert reader.api("messages?id=" + hidden)["items"] == [] and concerns(reader) == [("dropped", "mine", "action")]
    elsewhere = {"target": "theirs", "filter": {"state": "dropped"}}
    assert reader.request("POST", "/api/queues/%2F/mine/redrive", elsewhere).status in (401, 403)
    named = {"filter": {"queue": "theirs", "state": "dropped"}}
    assert reader.request("POST", "/api/messages/%2F/drop", named).status == 403
    assert act(reader, "retry", filter={"state": "dropped"})["queues"] == {"mine": 3}
    await_trash(broker, "mine", 0)
    assert "may not read 1 queue" in act(reader, "drop", filter={"state": "dropped"})["summary"]
    broker.api("queues/%2F/theirs?if-empty=true&erase=true", method="DELETE")
    broker.logged("3 message.s. in its trash")
    broker.api("queues/%2F/theirs", {"durable": True}, "PUT")
    assert stored(broker, "theirs") == []
    broker.api("vhosts/%2F", method="DELETE")
    until(lambda: not os.listdir(os.path.join(broker.data, "queues")), "files are left")


def test_a_retry_pushes_no_message_out_of_a_full_queue(broker):
    drop(broker.start(), "q", range(20))
    await_trash(broker, "q", 20)
    broker.api("policies/%2F/short", {"pattern": "q", "definition": {"max-length": 5}}, "PUT")
    bring_back(broker, "q")
    why, remedy = broker.api("redrives")[0]["reason"].split(": tarrymqctl ")
    assert "full" in why
    assert (stored(broker, "q", "ready"), stored(broker, "q")) == (list(range(5)), list(range(5, 20)))
    broker.api("queues/%2F/QUEUE", {"durable": True}, "PUT")
    Rig(broker).run(*shlex.split(remedy))
    assert stored(broker, "QUEUE", "any") + stored(broker, "q") == list(range(5, 20))


def test_a_policy_for_all_queues_costs_a_rule_no_dead_letter(broker):
    limit = {"max-length": 0}
    broker.start()
    for name in ("shop", "mail"):
        broker.api("retry-rules/%2F/" + name, {"pattern": "^" + name, "dead_letter_queue": "failed-" + name}, "PUT")
        drop(broker, name, range(3))
        until(lambda: figures(broker, "failed-" + name)["messages"] == 3, "the letters did not arrive")
    broker.api("policies/%2F/own", {"pattern": "^failed-mail$", "priority": 1, "definition": limit}, "PUT")
    broker.api("policies/%2F/all", {"pattern": ".*", "definition": {"expires": 1, **limit}}, "PUT")
    left = [{"name": "failed-mail", "messages": 0}, {"name": "failed-shop", "messages": 0}]
    until(lambda: broker.api("queues?columns=name,messages") == left, "the policies have no effect")
    for name in ("failed-mail", "failed-shop"):
        await_trash(broker, name, 3)
    assert sorted(concerns(broker)) == [("dropped", "failed-mail", "action"), ("dropped", "failed-shop", "action")]


def test_a_policys_ttl_drops_a_later_dead_letter_and_spares_the_earlier_ones(broker):
    broker.start().api("retry-rules/%2F/shop", {"pattern": "^shop", "dead_letter_queue": "failed"}, "PUT")
    drop(broker, "shop", range(3))
    until(lambda: figures(broker, "failed")["messages"] == 3, "the letters did not arrive")
    broker.api("policies/%2F/own", {"pattern": "^failed$", "definition": {"message-ttl": 1}}, "PUT")
    drop(broker, "shop", [3])
    await_trash(broker, "failed", 1)
    assert figures(broker, "failed")["messages"] == 3 and concerns(broker).count(("dropped", "failed", "action")) == 1


def test_a_policy_for_all_queues_costs_an_override_no_dead_letter(broker):
    limit = {"max-length": 0}
    broker.start()
    for name in ("shop", "mail"):
        connect(broker).declare(1, name, NO_RETRY)
        broker.api(f"queues/%2F/{name}/retry", {"dead_letter_queue": "failed-" + name}, "PUT")
        drop(broker, name, range(3))
        until(lambda: figures(broker, "failed-" + name)["messages"] == 3, "the letters did not arrive")
    broker.stop()
    worker = connect(broker.start())
    worker.consume(1, "shop")
    broker.api("queues/%2F/mail/retry", method="DELETE")
    broker.api("policies/%2F/all", {"pattern": ".*", "definition": {"expires": 1, **limit}}, "PUT")
    left = [{"name": "failed-shop", "messages": 0}, {"name": "shop", "messages": 0}]
    until(lambda: broker.api("queues?columns=name,messages") == left, "the policy has no effect")
    await_trash(broker, "failed-shop", 3)
    assert broker.api("queues/%2F/shop/retry")["warnings"] == []
    worker.close()
    until(lambda: broker.api("queues") == [], "the dead-letter queue has outlived its override")


def test_a_delayed_message_without_a_route_is_routed_again_at_once(broker):
    client, holding = Client(broker.start().amqp), "amq.delayed-later"
    client.exchange("later", "x-delayed-message", {"x-delayed-type": "direct"}, flags=2)
    client.publish(1, "later", "key", b"1", {"x-delay": 3_600_000}, flush=True)
    until(lambda: broker.api(f"queues/%2F/{holding}/delayed/redeliver", {"all": True})["affected"], "it does not wait")
    until(lambda: stored(broker, holding), "it is not in the trash")
    assert [row["cause"] for row in broker.api("failures")["causes"]] == ["No route"]
    client.declare(1, "q")
    client.bind("q", "later", "key")
    trial = {"target": "q", "filter": {"state": "dropped"}, "dry_run": True}
    assert broker.api(f"queues/%2F/{holding}/redrive", trial)["matched"] == 1
    bring_back(broker, holding)
    message = until(lambda: client.get("q"), "it did not arrive")
    assert (message.exchange, message.key, message.headers["x-delay"]) == ("later", "key", -3_600_000)


def test_a_busy_queue_pushes_out_only_its_own_oldest_messages(broker):
    broker.flags = [f"--trash-max-bytes={MIB}"]
    drop(broker.start(), "quiet", range(5), 1000)
    drop(broker, "quiet", [5], 2 * MIB)
    drop(broker, "busy", range(3000), 1000)
    await_trash(broker, "quiet", 5, 1)
    until(lambda: sum(kept_and_lost(broker, "busy")) == 3000 and figures(broker, "busy")["trash_bytes"] < MIB,
          "it is too large")
    kept = stored(broker, "busy")
    assert len(kept) > 500 and kept == list(range(kept[0], 3000))
    assert ("lost", "busy", "action") in concerns(broker)


@pytest.mark.parametrize("flag", ["--trash-max-bytes=0", "--trash-max-age-ms=1000"])
def test_what_the_bounds_do_not_allow_is_counted_and_loud(broker, flag):
    drop(broker.start(), "q", range(3))
    broker.stop()
    broker.flags = [flag]
    drop(broker.start(), "q", range(2))
    await_trash(broker, "q", 0, 5)
    broker.logged("cannot be brought back")
    assert concerns(broker) == [("lost", "q", "action")]
