"""Incidents, their notifications and the stored figures. The broker looks every five seconds, so these cases mostly
wait. tests/unit/http has the rules that need hours, and pages/night.js a whole night.

    tools/test conformance/failures/timeline.py
"""
import json
import re
from contextlib import closing
from pathlib import Path

import pytest
from examples import example, shell
from harness import Broker, until
from harness.client import Client, queue_declare, receive
from link_peers import Web, reply
from link_rig import Site

pytestmark = pytest.mark.clients
QUICK = "--stuck-after-ms", "3000"   # An outage then needs action at the first look.
WEEK = "?msg_rates_age=604800&msg_rates_incr=3600&lengths_age=604800&lengths_incr=3600"
TO_DEAD = {"x-delayed-retry-min": 3600000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}


def incidents(broker, query="", login="guest:guest"):
    return broker.request("GET", "/api/timeline?type=incident&" + query, login=login).body["items"]


def recorded(broker, query, holds=bool):
    return until(lambda: next(filter(holds, incidents(broker, query)), None),
                 lambda: f"no fitting incident for {query} among {incidents(broker)}", pause_s=0.2)


def fail(site, queue, count, error, **headers):
    site.fill(queue, [b"m"] * count)
    client = site.consumer(queue)
    for message in receive(client, count):
        client.publish(1, "amq.retry", str(message.tag), b"", {"x-retry-error": error, **headers})
    client.sync()
    client.close()


def growth(broker, path, stat):
    samples = broker.api(path + WEEK)["message_stats"][stat + "_details"]["samples"]
    return samples[0]["sample"] - samples[-1]["sample"]


def test_incidents_and_figures_outlast_a_stop_and_a_kill():
    with Broker(None, *QUICK) as broker, Site(broker, "shop") as shop:
        shop.declare("dead")
        for queue in "pay", "mail":
            shop.declare(queue, TO_DEAD)
        shop.fill("work", [b"m"] * 7)
        shop.take("work", 7)
        fail(shop, "pay", 12, "HTTP 503 from the bank")
        fail(shop, "mail", 3, "no such address", **{"x-retry-permanent": True})
        outage = recorded(broker, "name=pay&kind=failing&level=action",
                          lambda one: one["counts"] == {"waited": 12, "failed": 12, "dead": 0})
        deaths = recorded(broker, "name=mail&kind=dead_letters", lambda one: one["ended"])
        assert (outage["level"], outage["ended"]) == ("action", None)
        assert deaths["text"] == "no such address. 3 messages died."

        assert broker.stop() == 0
        broker.start()
        shop.fill("work", [b"m"] * 2)
        shop.declare("later")   # Definitions are stored in order, so the note of the start is there too.
        broker.kill()
        broker.start()
        assert [one["kind"] for one in incidents(broker) if not one["queue"]] == ["crash", "restart", "start"]
        assert broker.log_count("the last run crashed") == 1
        for path in "overview", "vhosts/shop":
            assert [growth(broker, path, stat) for stat in ("ack", "reject", "dead_lettered")] == [7, 15, 3]
        assert broker.api("queues/shop/pay" + WEEK)["messages_delayed_details"]["samples"][1]["sample"] == 12
        assert growth(broker, "queues/shop/pay", "retry_scheduled") == 12
        recorded(broker, "name=work&level=action", lambda one: "no consumer has come back" in one["text"])
        assert [one["level"] for one in broker.api("attention")["items"] if one["queue"] == "work"] == ["action"]
        assert incidents(broker, "kind=failing") == [outage] and incidents(broker, "kind=dead_letters") == [deaths]
        assert re.search(r"^! [\d:]+ until now, pay in shop: HTTP 503 from the bank. So far, .* 12 messages, and",
                         shell(broker, "tarrymqctl timeline pay --since 1h"), re.M)

        paged, cursor = [], ""
        while cursor is not None:
            page = broker.api("timeline?limit=2&cursor=" + cursor)
            paged, cursor = paged + page["items"], page["next"]
        assert [(one["type"], one["id"]) for one in paged] == [
            (one["type"], one["id"]) for one in broker.api("timeline")["items"]]
        for wrong in "cursor=1", "type=all", "level=red", "queue=pay", "since=never":
            assert broker.request("GET", "/api/timeline?" + wrong).status == 400

        login = shop.user("mailer", "monitoring", read="^mail$")
        assert {one["queue"] for one in incidents(broker, login=login)} == {None, "mail"}
        shop.delete("vhosts/{}")
        Site(broker, "shop").user("mailer", "monitoring")
        until(lambda: {one["queue"] for one in incidents(broker, login=login)} == {None}, "the old vhost is hidden")
        assert growth(broker, "vhosts/shop", "reject") == 0 and incidents(broker, "name=mail")


def test_dead_letters_from_just_before_a_stop_are_recorded_after_it():
    with Broker() as broker, Site(broker, "shop") as shop:
        shop.declare("dead")
        shop.declare("mail", TO_DEAD)
        fail(shop, "mail", 1, "no such address", **{"x-retry-permanent": True})
        shop.holds("dead", 1)
        assert broker.stop() == 0
        assert recorded(broker.start(), "kind=dead_letters")["counts"]["dead"] == 1


def test_an_outage_on_a_queue_without_retries_is_recorded():
    with Broker(None, *QUICK) as broker, Site(broker, "shop") as shop:
        shop.fill("plain", [b"m"] * 50)
        worker = shop.consumer("plain", 1)
        until(lambda: worker.nack(1, receive(worker, 1)[0].tag) or incidents(broker, "kind=failing&level=action"),
              "the outage is recorded", pause_s=0.2)
        shop.shows("queues/{}/plain", {"messages_unacknowledged": 1})
        for _ in range(50):
            worker.ack(1, receive(worker, 1)[0].tag)
        assert re.match(r"Deliveries failed. The backlog reached (49|50) messages, and none died.",
                        recorded(broker, "kind=failing", lambda one: one["ended"])["text"])


def test_snoozes_are_no_outage_and_hide_none():
    with Broker() as broker, Site(broker, "shop") as shop:
        def failing():
            return [one for one in broker.api("attention")["items"] if one["kind"] == "failing"]

        # With this type, a nack returns the message at once.
        shop.declare("jobs", {"x-delayed-retry-min": 1000, "x-delayed-retry-type": "failed", "x-delivery-limit": 1000})
        shop.fill("jobs", [b"m"] * 12)
        assert not failing()
        worker = shop.consumer("jobs", 1)
        snooze = {"x-retry-delay": 1, "x-retry-free": True}

        def has_snoozed_for_a_round():
            worker.publish(1, "amq.retry", str(receive(worker, 1)[0].tag), b"", snooze, flush=True)
            assert not failing()
            return growth(broker, "queues/shop/jobs", "redeliver") > 20

        until(has_snoozed_for_a_round, "the history has the redeliveries", pause_s=0.1)
        [outage] = until(lambda: worker.nack(1, receive(worker, 1)[0].tag) or failing(), "the outage is listed",
                         pause_s=0.1)
        assert outage["text"].startswith("All deliveries fail.")


def test_a_large_broker_shows_its_week_before_its_first_sample():
    with Broker(None, "--memory-limit-bytes", str(1 << 30)) as broker, Site(broker, "shop") as shop:
        shop.fill("q", [b"m"] * 3)
        assert broker.stop() == 0
        client = Client(broker.start().amqp)
        for number in range(10_001):
            client.method(1, 50, 10, queue_declare(f"idle-{number}", flags=2 | 16), flush=False)   # durable, no-wait
        client.declare(1, "last")
        broker.kill()
        assert growth(broker.start(), "queues/shop/q", "publish") == 3


def test_the_recipe_tells_a_chat_and_a_failing_chat_does_not_feed_itself(tmp_path):
    Path(tmp_path, "settings").write_text(example("incident-settings"))
    flags = "--config", str(tmp_path / "settings"), "--incident-quiet-ms", "0", *QUICK
    with Broker(tmp_path, *flags) as broker, Site(broker, "shop") as shop, closing(Web()) as chat:
        shop.declare("dead")
        shop.declare("pay", TO_DEAD)
        fail(shop, "pay", 12, "the bank says <!channel> @all")
        assert "does not exist" in recorded(broker, "kind=notifications")["text"]
        recorded(broker, "name=pay&level=action")
        chat.answer = lambda _: reply("503 Down")
        shell(broker, example("incident-chat").replace("https://chat.example/hooks/token", chat.uri()))
        recorded(broker, "name=chat&kind=breaker")
        taken = []
        chat.answer = lambda request: taken.append(json.loads(request.body)) or reply()
        recorded(broker, "name=chat&kind=breaker", lambda one: one["ended"])
        shell(broker, "tarrymqctl -p shop drop_messages --queue pay")
        until(lambda: taken and taken[-1]["event"] == "ended" and taken[-1]["incident"]["cause"], lambda: str(taken))
        assert {one["incident"]["queue"] for one in taken} == {"pay"}
        began, ended = (one for one in taken if one["incident"]["cause"])
        assert began["event"] == "began" and began["incident"]["id"] == ended["incident"]["id"]
        assert ended["incident"]["cause"] == "the bank says <!channel> @all" and not re.search("[<>@]", ended["text"])
        assert re.match(r"Over after .*, pay in shop: the bank .* reached 12 messages, and none died. A user removed",
                        ended["text"])


def test_a_crash_and_an_alarm_are_published_during_the_alarm_and_without_http():
    with Broker(None, "--incident-exchange", "amq.topic") as broker:
        shell(broker, "tarrymqctl declare_queue news; tarrymqctl bind amq.topic news 'tarry.action.#'")
        broker.kill()
        broker.flags += ["--memory-limit-bytes", "1"]
        broker.http = 0
        client = Client(broker.start().amqp)
        client.consume(1, "news")
        news = [json.loads(message.body) for message in receive(client, 2)]
        assert [(one["event"], one["incident"]["kind"]) for one in news] == [("ended", "crash"), ("began", "alarm")]
