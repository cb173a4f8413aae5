"""No message overtakes one that a full queue has refused, whichever way it is moved.

    tools/test conformance/links/move_order.py
"""
import re

import pytest

from harness import until
from harness.client import receive
from link_rig import FIXTURES, LOCAL, numbered

pytestmark = pytest.mark.faults
globals().update(FIXTURES)

# A queue with these arguments has room for one large body and all the small ones.
SMALL = {"x-max-length-bytes": 3000, "x-overflow": "reject-publish"}
BODIES = [body.ljust(2000 if int(body) % 3 == 1 else 0) for body in numbered(9)]
STRETCHES = [BODIES[:4], BODIES[4:7], BODIES[7:]]
STREAM = {"x-queue-type": "stream"}


def move(site, way, **request):
    started = site.request("POST", "queues/{}/q/" + way, request).body
    return site.shows(f"redrives/{started['id']}", {"state": lambda state: state != "running"})


def rest_of(replay):
    found = re.search(r"to continue, replay from (\d+) to (\d+)", replay["reason"])
    return {"from": int(found[1]), "to": int(found[2])} if found else {}


@pytest.mark.parametrize("way", ["redrive", "replay"])
def test_a_stopped_move_can_be_continued_in_order(here, way):
    here.declare("q", STREAM if way == "replay" else {})
    here.declare("out", SMALL)
    here.fill("q", BODIES)
    done = {"reason": ""}
    for stretch in STRETCHES:
        done = move(here, way, target="out", **rest_of(done))
        assert here.bodies("out", done["moved"]) == stretch
    assert done["state"] == "completed"


def test_the_trash_gives_back_its_messages_in_order(here):
    here.declare("q", {"x-message-ttl": 0, "x-dead-letter-exchange": "absent"})
    here.declare("out", {**SMALL, "x-overflow": "drop-head"})
    here.fill("q", BODIES)
    here.holds("q", 0, trash_messages=len(BODIES))
    for stretch in STRETCHES:
        done = move(here, "redrive", target="out", filter={"state": "dropped"})
        assert here.bodies("out", done["moved"]) == stretch


def test_a_replay_into_several_queues_gives_each_what_fits_and_says_so(here):
    here.declare("q", STREAM)
    for queue, arguments in ("out", SMALL), ("all", {}):
        here.declare(queue, arguments)
        here.bind(queue, "amq.fanout")
    here.fill("q", BODIES)
    assert "a full queue has missed 2 " in move(here, "replay", exchange="amq.fanout")["reason"]
    here.holds("out", 7)
    here.holds("all", 9)


def drain(here, site, queue, count):
    """Makes room while the link is sending."""
    taken = []
    with site.channel() as channel:
        def has_all():
            here.broker.skip(1)
            while body := channel.basic_get(queue, auto_ack=True)[2]:
                taken.append(body)
            return len(taken) >= count

        until(has_all, lambda: f"only {len(taken)} messages came")
    return taken


@pytest.mark.parametrize("remote", [False, True])
def test_a_shovel_keeps_the_order(here, there, remote):
    site = there if remote else here
    site.declare("out", SMALL)
    here.fill("q", BODIES * 3)
    here.shovel(dest_uri=there.uri("?heartbeat=0") if remote else LOCAL, dest_queue="out")
    here.status(returned=bool)
    assert drain(here, site, "out", 27) == BODIES * 3


def test_a_federation_link_keeps_the_order(here, there):
    there.fill("q", BODIES)
    here.declare("q", {**SMALL, "x-group-by": "routing-key", "x-group-order": "keep"})
    client = here.consumer("q", 100)
    here.upstream("u", there.uri("?heartbeat=0"))
    here.policy(federation_upstream="u")
    here.link(returned=bool)
    for body in BODIES:
        delivery, = receive(client, 1)
        assert delivery.body == body
        client.ack(1, delivery.tag)
        here.broker.skip(1)
