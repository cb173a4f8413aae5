"""Shovels from and into streams, and the exchanges that a replay may use.

Run it with `tools/test conformance/links/link_streams.py`.
"""
import json
from typing import Any, Callable

import pytest

from link_peers import Basic, Peer, Web
from link_rig import FIXTURES, LOCAL, Site, numbered, says

pytestmark = pytest.mark.details
globals().update(FIXTURES)

STREAM = {"x-queue-type": "stream"}
FIRST = {"x-stream-offset": "first"}


def test_a_shovel_copies_a_stream_into_a_stream(here: Site, there: Site) -> None:
    here.declare("q", STREAM)
    here.fill("q", numbered(50))
    there.declare("copy", STREAM)
    there.declare("out", {"x-stream-source": "copy"})
    here.shovel(dest_uri=there.uri(), dest_queue="copy", src_consumer_args={"x-stream-offset": 10},
                src_prefetch_count=7)
    copies = there.take("out", 40)
    assert [(one.body, one.headers["x-stream-offset"]) for one in copies] == list(zip(numbered(40, 10), range(40)))
    here.holds("q", 50)


def test_a_shovel_with_a_name_goes_on_where_it_stopped(own: Callable[..., Site]) -> None:
    site = own()
    site.declare("q", STREAM)
    site.fill("q", numbered(20))
    site.shovel(dest_queue="out", src_consumer_name="copier",
                src_consumer_args={**FIRST, "x-stream-automatic-offset-tracking": True})
    site.shows("queues/{}/q/readers", {"name": "copier", "offset": 20}, lambda readers: readers and readers[0])
    assert site.broker.stop() == 0
    site.broker.start()
    site.fill("q", numbered(5, 20))
    site.status(forwarded=5)
    assert site.bodies("out", 25) == numbered(25)


def pause(here: Site, source: Site) -> None:
    here.put("shovels/{}/s/pause")
    source.shows("queues/{}/q", {"consumers": 0})


@pytest.mark.parametrize("arguments", [None, FIRST], ids=["next", "first"])
@pytest.mark.parametrize("remote", [False, True], ids=["local", "remote"])
def test_a_shovel_goes_on_where_it_stopped(own: Callable[..., Site], there: Site, remote: bool, arguments: Any) -> None:
    def declare(**more: Any) -> None:
        here.shovel(src_uri=there.uri() if remote else LOCAL, dest_queue="out", src_consumer_args=arguments, **more)

    def arrive(start: int) -> None:
        assert here.bodies("out", 5) == numbered(5, start)
        here.status(pending=0)

    here = own()
    source = there if remote else here
    source.declare("q", STREAM)
    declare()
    here.status(state="running")
    for start in 0, 5:   # At first it has not seen a message.
        pause(here, source)
        source.fill("q", numbered(5, start))
        here.put("shovels/{}/s/resume")
        arrive(start)
    declare(src_prefetch_count=2)
    source.fill("q", numbered(5, 10))
    arrive(10)
    pause(here, source)
    assert here.broker.stop() == 0
    here.broker.start()
    source.fill("q", numbered(5, 15))
    here.put("shovels/{}/s/resume")
    arrive(15)
    assert here.broker.stop() == 0
    here.broker.start()
    source.fill("q", numbered(5, 20))
    arrive(20)


def test_a_cut_repeats_only_from_the_first_message_that_was_not_confirmed(here: Site, peer: Peer) -> None:
    here.declare("q", STREAM)
    here.fill("q", [b"old"])
    here.shovel(dest_uri=peer.uri(), dest_queue="out", src_delete_after=6)
    here.status(state="running")
    here.fill("q", numbered(10))
    peer.wait_for(6)
    peer.send(Basic.Ack(2, multiple=True))
    peer.send(Basic.Ack(4))
    here.status(forwarded=3)
    peer.confirms = True
    peer.cut()
    here.ended()
    assert [message.body for message in peer.published] == numbered(6) + numbered(4, 2)


@pytest.mark.parametrize("paused", [False, True], ids=["running", "paused"])
@pytest.mark.parametrize("remote", [False, True], ids=["local", "remote"])
def test_a_stream_that_is_declared_anew_is_read_from_its_start(here: Site, there: Site, remote: bool,
                                                               paused: bool) -> None:
    source = there if remote else here
    source.declare("q", STREAM)
    here.shovel(src_uri=there.uri("?heartbeat=0") if remote else LOCAL, dest_queue="out")
    here.status(state="running")
    source.fill("q", numbered(5))
    assert here.bodies("out", 5) == numbered(5)
    here.status(pending=0)
    if paused:
        pause(here, source)
    source.delete("queues/{}/q")
    source.declare("q", STREAM)
    count = 2 if remote and paused else 8   # It can tell a stream elsewhere only by its length.
    source.fill("q", numbered(count, 5))
    if paused:
        here.put("shovels/{}/s/resume")
        here.status(state="running")
        here.broker.skip(11)
    assert here.bodies("out", count) == numbered(count, 5)


@pytest.mark.parametrize("remote", [False, True], ids=["local", "remote"])
def test_a_shovel_says_what_it_has_missed_of_a_stream(here: Site, there: Site, remote: bool) -> None:
    source = there if remote else here
    source.declare("q", {**STREAM, "x-stream-max-segment-size-bytes": 1500})
    source.fill("q", numbered(2, size=1000))
    here.shovel(src_uri=there.uri() if remote else LOCAL, dest_queue="out", src_consumer_args=FIRST)
    here.status(forwarded=2, pending=0)
    pause(here, source)
    source.fill("q", numbered(8, 2, 1000))
    first = source.broker.api(f"queues/{source.vhost}/q/trim", {"before": 7})["first_offset"]
    source.shows("queues/{}/q", {"first_offset": first})
    here.put("shovels/{}/s/resume")
    here.status(forwarded=12 - first, last_error=says(f"offsets 2 to {first - 1},"))


def test_another_stream_or_another_start_has_another_bookmark(here: Site) -> None:
    for name, bodies in ("q", numbered(5)), ("other", numbered(8, 5)):
        here.declare(name, STREAM)
        here.fill(name, bodies)
        here.shovel(src_queue=name, dest_queue="out", src_consumer_args=FIRST)
        assert here.bodies("out", len(bodies)) == bodies
        here.status(pending=0)
    here.shovel(src_queue="other", dest_queue="out", src_consumer_args={"x-stream-offset": 6})
    assert here.bodies("out", 2) == numbered(2, 11)


def test_a_refused_message_of_a_stream_is_named_and_passed(here: Site, there: Site) -> None:
    here.declare("q", STREAM)
    here.publish("q", b"foreign", login=here.user("stranger"), user_id="stranger")
    here.fill("q", numbered(3))
    here.shovel(dest_uri=there.uri(login=there.user("carrier")), dest_queue="out", dest_keep_user_id=True,
                src_consumer_args=FIRST, src_prefetch_count=1)
    here.status(refused=1, forwarded=3, pending=0, last_error=says("offset 0"))
    pause(here, here)
    here.fill("q", numbered(1, 3))
    here.put("shovels/{}/s/resume")
    assert there.bodies("out", 4) == numbered(4)


def test_the_offsets_in_a_fed_queue_are_no_bookmark(here: Site, there: Site) -> None:
    there.declare("events", STREAM)
    there.declare("q", {"x-stream-source": "events"})
    here.shovel(src_uri=there.uri(), dest_queue="out")
    there.fill("events", [b"m"])
    assert here.bodies("out", 1) == [b"m"]
    there.holds("q", 0)
    pause(here, there)
    there.fill("q", [b"again"], {"x-stream-offset": 0})
    here.put("shovels/{}/s/resume")
    assert here.bodies("out", 1) == [b"again"]


def test_a_webhook_needs_a_fed_queue(here: Site, web: Web) -> None:
    here.declare("q", STREAM)
    status, answer = here.try_shovel(dest_uri=web.uri())
    assert status == 400 and says("is a stream", "x-stream-source")(answer)


def test_a_replay_is_a_publish_of_its_user(here: Site) -> None:
    def replay(login: str = "guest:guest", **order: Any) -> str:
        status, answer = here.request("POST", "queues/{}/q/replay", {**order, "dry_run": True}, login=login)
        return f"{status} {json.dumps(answer)}"

    here.declare("q", STREAM)
    here.put("exchanges/{}/inner", {"type": "fanout", "internal": True})
    here.put("exchanges/{}/later", {"type": "x-delayed-message", "arguments": {"x-delayed-type": "direct"}})
    assert says("^404 .*no exchange 'none'")(replay(exchange="none"))
    assert says("^400 .*is internal")(replay(exchange="inner"))
    for exchange in "later", "amq.retry":
        assert says("^400 .*delays or retries")(replay(exchange=exchange))
    user = here.user("replayer", "management", write="^amq.(default|topic)$")
    assert says("^403 .*amq.fanout")(replay(user, exchange="amq.fanout"))
    assert says("^200 ")(replay(user, exchange="amq.topic"))
    here.put("topic-permissions/{}/replayer", {"exchange": "amq.topic", "write": "^mine$", "read": ""})
    assert says("^403 .*needs a routing_key")(replay(user, exchange="amq.topic"))
    assert says("^403 .*theirs")(replay(user, exchange="amq.topic", routing_key="theirs"))
    assert says("^200 ")(replay(user, exchange="amq.topic", routing_key="mine"))
