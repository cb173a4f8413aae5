"""Shovels from and into streams, and the exchanges that a replay may use.

Run it with `tools/test conformance/link_streams.py`.
"""
import json
from typing import Any, Callable

import pytest

from link_peers import Web
from link_rig import FIXTURES, Site, numbered, says

pytestmark = pytest.mark.core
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
