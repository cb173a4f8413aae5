"""Tests that frameworks' own error queues count as dead letters, and the names of tasks (retry-spec 51).

Run it with `tools/test conformance/frameworks/error_queues.py`.
"""
import json

import pytest
from fault_rig import DOTNET, FAILED_MS, JAVA, App, masstransit, nservicebus, spring
from harness import until

pytestmark = pytest.mark.details


@pytest.fixture
def app(broker):
    return App(broker.start())


def test_they_are_listed_after_restarts_and_go_back_only_by_name(app):
    app.declare("mt", "mt_error", "nsb", "error", "errors")
    app.declare("spring", exchange="orders")
    app.declare("events.billing", "events.mail", exchange="events")
    app.declare("events.billing.dlq", exchange="DLX")
    app.publish("error", {})
    app.publish("mt_error", masstransit("mt"))
    app.publish("error", nservicebus("nsb"))
    app.publish("errors", spring("orders", "new"))
    app.publish("events.billing", spring("events", "paid"), "DLX")
    origins = {"events.billing": 1, "mt": 1, "nsb": 1, "spring": 1}
    for end in app.broker.kill, app.broker.stop:
        assert app.dead() == origins
        app.restart(end)
    found = {message["queue"]: message for message in app.found(reason="error_queue")}
    assert [(found[queue]["cause"], found[queue]["failed_at"]) for queue in ("mt", "nsb")] == [
        (DOTNET, pytest.approx(FAILED_MS, abs=1000))] * 2
    assert found["spring"]["cause"].startswith(JAVA) and found["mt"]["attempt"] == 4
    concerns = app.broker.api("attention")["items"]
    assert {item["queue"] for item in concerns if item["kind"] == "dead_letters"} == set(origins)

    for action in "retry", "drop":
        for body in {"all": True}, {"filter": {"state": "dead", "attempt_min": 1, "age_max": "9000d"}}:
            answer = app.act(action, **body)
            assert answer["affected"] == 0 and "leaves 4 messages" in answer["summary"]
    assert "error_queue" in app.redrive("mt_error")["reason"]
    assert app.dead() == origins

    assert app.act("retry", filter={"reason": "error_queue"})["affected"] == 4
    assert app.dead() == {} and app.ready() == ["error", *origins]
    assert all(message["properties"]["headers"] == {"own": 1} for message in app.found(state="ready"))
    assert app.found(state="ready", exchange="orders", routing_key="new")


def test_a_sweep_takes_only_the_brokers_letters_from_a_shared_queue(app):
    app.declare("error")
    app.channel.queue_declare("work", arguments={
        "x-max-length": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "error"})
    app.publish("error", nservicebus("nsb"))
    app.publish("work", {})
    until(lambda: app.dead() == {"nsb": 1, "work": 1}, "both are dead")
    trial = app.broker.api("queues/%2F/error/redrive", {"dry_run": True})
    assert trial["matched"] == 1 and "leaves 1 message " in trial["reason"]
    assert app.act("drop", all=True)["affected"] == 1 and app.dead() == {"nsb": 1}
    assert app.act("drop", filter={"queue": "nsb"})["affected"] == 1 and app.dead() == {}


def test_a_message_that_is_back_with_its_headers_is_not_dead(app):
    app.declare("a", "b", exchange="events")
    for headers in masstransit("a"), nservicebus("a"), spring("events", "k"), spring("", "a"):
        app.publish("a", headers)
    app.publish("k", spring("events", "k"), "events")
    app.publish("b", {**nservicebus("a"), "NServiceBus.ProcessingEnded": "2024-01-01 00:00:00:000000 Z"})
    assert app.dead() == {} and len(app.ready()) == 7


def test_an_unknown_origin_needs_a_target(app):
    app.declare("a", "b", exchange="events")
    app.declare("errors")
    for headers in (spring("events", "k"), spring("x" * 300, "k"), masstransit("other-vhost/a"), nservicebus("q" * 300),
                    {"NServiceBus.FailedQ": 7, "NServiceBus.TimeOfFailure": "9999-" * 9}):
        app.publish("errors", headers)
    answer = app.act("retry", filter={"stored_in": "errors"})
    assert answer["affected"] == 0 and "leaves 5" in answer["summary"] and "target" in answer["summary"]
    assert app.redrive("errors", target="b", filter={"reason": "error_queue"})["moved"] == 5
    assert app.dead() == {} and app.ready() == ["b"] * 5


def test_each_arrives_once_across_kills(app):
    app.declare("mt", "mt_error")
    bodies = [str(n) for n in range(200)]
    app.publish("mt_error", masstransit("mt"), bodies=bodies)
    [number] = app.broker.api("messages/%2F/retry", {"filter": {"queue": "mt"}, "rate": 200})["redrives"]
    for moved in 20, 100:
        until(lambda: app.broker.api(f"redrives/{number}")["moved"] >= moved, "the redrive advances")
        app.restart(app.broker.kill)
    assert app.ended(number)["state"] == "completed"
    assert sorted(message["payload"] for message in app.found(state="ready", queue="mt")) == sorted(bodies)
    assert app.dead() == {}


def test_dramatiq_has_its_trace_in_the_body(app):
    app.declare("default.XQ")
    app.channel.queue_declare("default", arguments={
        "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "default.XQ"})
    trace = 'Traceback (most recent call last):\n  File "a.py", line 4, in charge\nKeyError: \'CHF\'\n'
    app.publish("default", {}, bodies=[json.dumps({"actor_name": "charge", "options": {"traceback": trace}})])
    app.channel.basic_nack(app.channel.basic_get("default")[0].delivery_tag, requeue=False)
    app.channel.tx_commit()
    [message] = until(app.found, "it is dead")
    assert (message["task"], message["cause"]) == ("charge", "KeyError: 'CHF'")


def test_tasks_have_names(app):
    app.declare("jobs")
    jobs = [("shop.charge", {"task": "shop.charge"}, "[]"),
            ("shop.Order", {"__TypeId__": "shop.Order"}, "{}"),
            ("Shop.Pay", {"NServiceBus.EnclosedMessageTypes": "Shop.Pay, Shop, Version=1.0.0.0;Shop.IPay"}, "{}"),
            ("Shop.Paid", {}, '{"messageType": ["urn:message:Shop:Paid"]}'),
            ("App\\Mail", {"type": "App\\Mail"}, "{}"),
            ("App\\Sms", {}, r'O:36:\"..\\Envelope\":2:{s:45:\"\0..\\Envelope\0message\";O:7:\"App\\Sms\":0:{}}'),
            ("App\\Jobs\\Ship", {}, json.dumps({"displayName": "App\\Jobs\\Ship", "job": "Handler@call"})),
            ("created", {}, '{"pattern":"created","data":1}'),
            ("sum", {}, '{"pattern":{"cmd":"sum"},"data":1}'),
            (None, {"task": [1]}, '{"displayName": "Ada"}')]
    for _, headers, body in jobs:
        app.publish("jobs", headers, bodies=[body])
    app.publish("jobs", {}, type="plain")
    names = [message["task"] for message in reversed(app.found(state="ready", payload_bytes=0))]
    assert names == [job[0] for job in jobs] + ["plain"]
