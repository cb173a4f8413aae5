"""The id that the broker gives a request whose message has none, and the consumer timeout of a webhook's queue.

    tools/test conformance/links/webhook_ids.py
"""
import subprocess
import threading

import pytest

from harness import CTL
from harness.trash import await_redrives
from link_peers import reply
from link_rig import FIXTURES, RETRIES, numbered, says

pytestmark = pytest.mark.faults
globals().update(FIXTURES)

ONCE = {**RETRIES, "x-delivery-limit": 0}
TWINS = [b"twin", b"twin"]


def ids(web, turn):
    """Returns the ids of the twins in their first, second or later turn."""
    found = {request["webhook-id"] for request in web.wait_for(2 * turn)[-2:]}
    assert len(found) == 2, "two messages share an id"
    return found


def refuse_twins(here, web, arguments):
    web.answer = lambda _: reply("504 Late")
    here.declare("dead")
    here.declare("q", arguments)
    here.fill("q", TWINS)
    here.shovel(dest_uri=web.uri())
    return ids(web, 1)


def post(here, path, body):
    assert (answer := here.request("POST", "queues/{}/" + path, body)).status < 300, answer


@pytest.mark.core
def test_an_id_outlasts_redrives_and_adds_no_header(here, web):
    first = refuse_twins(here, web, ONCE)
    for turn in 2, 3:
        here.holds("dead", 2)
        await_redrives(here.broker)
        post(here, "dead/redrive", {})
        assert ids(web, turn) == first
    assert not [name for name in here.take("dead", 2)[0].headers if not says("death|attempts|error|count")(name)]


def test_an_id_outlasts_the_trash(here, web):
    first = refuse_twins(here, web, {"x-delayed-retry-min": 50, "x-delivery-limit": 0})
    here.holds("q", 0, trash_messages=2)
    here.broker.api(f"messages/{here.vhost}/retry", {"filter": {"queue": "q", "state": "dropped"}})
    assert ids(web, 2) == first


def test_an_id_outlasts_an_operators_dead_lettering_and_a_wait_queue(here, web):
    here.declare("wait", {"x-message-ttl": 10, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "q"})
    first = refuse_twins(here, web, {**RETRIES, "x-delayed-retry-min": 600_000, "x-dead-letter-routing-key": "wait"})
    here.holds("q", 0, messages_delayed=2)
    post(here, "q/delayed/dead-letter", {"all": True})
    assert ids(web, 2) == first


@pytest.mark.parametrize("place", ["q", "dead"])
def test_an_id_outlasts_a_restore_and_later_messages_get_others(own, web, place):
    here = own()
    first = refuse_twins(here, web, ONCE if place == "dead" else {"x-delayed-retry-min": 600_000})
    here.holds("dead", 2) if place == "dead" else here.holds("q", 0, messages_delayed=2)
    broker = here.broker
    ctl = [CTL, "--uri", f"http://guest:guest@127.0.0.1:{broker.http}"]
    subprocess.run([*ctl, "backup", broker.dir + "/backup"], check=True)
    here.fill("q", TWINS)
    lost = ids(web, 2)
    broker.kill()
    broker.data = broker.dir + "/backup"
    broker.start()
    subprocess.run([*ctl, "resume_links"], check=True)
    post(here, *(("dead/redrive", {}) if place == "dead" else ("q/delayed/redeliver", {"all": True})))
    assert ids(web, 3) == first
    here.fill("q", TWINS)
    assert len(first | lost | ids(web, 4)) == 6


def test_a_stream_gives_the_same_id_to_each_feed_and_replay(here, web):
    here.declare("events", {"x-queue-type": "stream"})
    here.fill("events", TWINS)
    fed = {**RETRIES, "x-stream-source": "events", "x-stream-offset": "first"}
    here.declare("q", fed)
    here.shovel(dest_uri=web.uri())
    first = ids(web, 1)
    post(here, "events/replay", {"target": "q"})
    assert ids(web, 2) == first
    here.holds("q", 0)
    here.delete("queues/{}/q")
    here.declare("q", fed)
    assert ids(web, 3) == first
    here.delete("queues/{}/events")
    here.declare("events", {"x-queue-type": "stream"})
    here.fill("events", TWINS)
    assert not ids(web, 4) & first


def test_a_message_that_is_published_again_is_a_new_one(here, web):
    first = refuse_twins(here, web, ONCE)
    headers = here.take_one("dead")[1].headers
    here.delete("queues/{}/q")
    here.declare("q", ONCE)
    for twin in TWINS:
        here.publish("q", twin, headers=headers)
    assert not ids(web, 2) & first


def test_the_consumer_timeout_costs_an_attempt_only_of_the_request_that_it_cuts(here, web):
    web.answer = lambda request: reply() if request.body != b"0" or threading.Event().wait(120) else b""
    here.declare("dead")
    here.declare("q", {**RETRIES, "x-delivery-limit": 1, "x-consumer-timeout": 1000})
    here.fill("q", numbered(1))
    here.shovel(dest_uri=web.uri(), dest_timeout=600, reconnect_delay=600)
    assert says("consumer timeout")(here.take("dead", 1)[0].headers["x-last-error"])
    here.fill("q", numbered(3, 1))
    here.status(state="running", forwarded=3, returned=2)
