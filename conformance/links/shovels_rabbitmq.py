"""Shovels from the streams and exchanges of a real RabbitMQ.

    tools/test conformance/links/shovels_rabbitmq.py
"""
from typing import Any, Callable, Iterator

import pytest

from harness import until
from harness.http_client import Http
from harness.rabbitmq import RabbitMQ
from link_rig import FIXTURES, Site, numbered, says

pytestmark = [pytest.mark.clients, pytest.mark.together]
globals().update(FIXTURES)

STREAM = {"x-queue-type": "stream"}


@pytest.fixture(scope="module")
def server() -> Iterator[RabbitMQ]:
    with RabbitMQ() as one:
        yield one


class Old(Site):
    def fill_stream(self, bodies: list[bytes]) -> None:
        """The messages have an offset already, as copies from another stream do."""
        self.fill("q", bodies, {"x-stream-offset": 7})

    def request(self, method: str, path: str, body: object = None, **options: Any) -> Any:
        return Http(self.broker.http).request(method, "/api/" + path.format(self.vhost), body)


@pytest.fixture
def old(server: RabbitMQ) -> Iterator[Old]:
    with Old(server) as site:
        yield site


@pytest.mark.parametrize("arguments", [None, {"x-stream-offset": "first"}], ids=["next", "first"])
def test_a_shovel_from_a_stream_goes_on_where_it_stopped(own: Callable[..., Site], old: Old, arguments: Any) -> None:
    here = own()
    old.declare("q", STREAM)
    here.shovel(src_uri=old.uri("?heartbeat=0"), dest_queue="out", src_consumer_args=arguments, src_prefetch_count=3)
    here.status(state="running")
    for start in 0, 10, 20:   # At first it has not seen a message.
        assert here.broker.stop() == 0
        old.fill_stream(numbered(10, start))
        here.broker.start()
        assert here.bodies("out", 10) == numbered(10, start)
        here.status(pending=0)
    old.delete("queues/{}/q")
    old.declare("q", STREAM)
    old.fill_stream(numbered(40))
    assert here.bodies("out", 40) == numbered(40)
    here.status(pending=0)
    assert here.broker.stop() == 0
    old.delete("queues/{}/q")
    old.declare("q", STREAM)
    old.fill_stream(numbered(2))
    here.broker.start()
    here.status(state="running")
    here.broker.skip(11)
    assert here.bodies("out", 2) == numbered(2)


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_another_queue_is_not_taken_for_a_stream(here: Site, old: Old, kind: str) -> None:
    old.declare("q", {"x-queue-type": kind})
    here.shovel(src_uri=old.uri(), dest_queue="out")
    for _ in range(2):
        old.fill_stream([b"m"])
        assert here.bodies("out", 1) == [b"m"]
        assert not here.status(pending=0).get("last_error")
        here.delete("shovels/vhost/{}/s/restart")


def test_a_shovel_follows_its_key_and_its_exchange(here: Site, old: Old) -> None:
    def bound(key: str) -> None:
        until(lambda: [one["routing_key"] for one in old.get("bindings/{}") if one["source"]] == [key], "no binding")
        old.fill("a.1", [key.encode()], exchange="events")

    old.put("exchanges/{}/events", {"type": "topic", "durable": True})
    for key in "a.*", "#":
        here.shovel(src_uri=old.uri(), src_queue=None, src_exchange="events", src_exchange_key=key, dest_queue="out",
                    dest_predeclared=True)
        bound(key)
    here.declare("out")
    assert here.bodies("out", 2) == [b"a.*", b"#"]
    here.status(pending=0)
    old.delete("exchanges/{}/events")
    here.status(state="terminated", reason=says("no exchange 'events'"))
    old.put("exchanges/{}/events", {"type": "fanout", "durable": True})
    bound("#")
    assert here.bodies("out", 1) == [b"#"]
