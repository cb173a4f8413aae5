"""Shovels from an exchange: their own queue, and its binding when the shovel or the exchange changes (rule S19).

    tools/test conformance/links/shovel_exchanges.py
"""
import pytest
from pika import spec

from harness import until
from link_rig import FIXTURES, LOCAL, says

pytestmark = pytest.mark.faults
globals().update(FIXTURES)


def test_S19_an_exchange_is_read_through_a_queue_that_outlives_the_line(here, there):
    here.shovel("feed", src_uri=there.uri(), src_queue=None, src_exchange="amq.topic", src_exchange_key="a.*",
                dest_queue="out")
    here.status("feed", state="running")
    queue, = there.get("queues/{}")
    assert queue["durable"] and not queue["exclusive"] and "x-expires" not in queue["arguments"]
    assert says("feed", here.vhost)(queue["name"])
    here.put("shovels/{}/feed/pause")
    there.holds(queue["name"], 0, consumers=0)
    for key in "a.1", "b.1":
        there.fill(key, [key.encode()], exchange="amq.topic")
    here.put("shovels/{}/feed/resume")
    assert here.bodies("out", 1) == [b"a.1"]
    here.delete("parameters/shovel/{}/feed")
    until(lambda: not there.queues(), "the shovel's queue stays")


def read_events(here, source, key, exchange="amq.topic", **keys):
    here.shovel(**{"src_uri": LOCAL if source is here else source.uri("?heartbeat=0"), "src_queue": None,
                   "src_exchange": exchange, "src_exchange_key": key, "dest_queue": "out", **keys})


def bound(source, *pairs):
    def bindings():
        return [(one["source"], one["routing_key"]) for one in source.get("bindings/{}") if one["source"]]

    until(lambda: bindings() == list(pairs), lambda: f"the bindings should be {pairs}, but are {bindings()}")


def test_S19_a_new_key_is_bound_before_the_old_one_goes(here, peer):
    for key in "old", "new":
        here.shovel(src_uri=peer.uri(), src_queue=None, src_exchange="events", src_exchange_key=key, dest_queue="out")
        here.status(state="running", src_exchange_key=key)
    steps = [(method.NAME, method.routing_key) for method in peer.got(spec.Queue.Bind, spec.Queue.Unbind)]
    assert list(dict.fromkeys(steps)) == [("Queue.Bind", "old"), ("Queue.Bind", "new"), ("Queue.Unbind", "old")]


@pytest.mark.parametrize("remote", [False, True], ids=["local", "remote"])
def test_S19_the_key_and_the_exchange_change_while_the_target_is_away(here, there, remote):
    source = there if remote else here
    for exchange, key in ("amq.topic", "a.*"), ("amq.topic", "#"), ("amq.direct", "a.1"):
        read_events(here, source, key, exchange, dest_predeclared=True)
        bound(source, (exchange, key))
        source.fill("a.1", [key.encode()], exchange=exchange)
    for key in "b", "c", "a.1", "d", "a.1":
        read_events(here, source, key, "amq.direct", dest_predeclared=True)
    here.declare("out")
    assert here.bodies("out", 3) == [b"a.*", b"#", b"a.1"]
    bound(source, ("amq.direct", "a.1"))


def test_S19_an_old_key_goes_although_the_source_was_away_until_a_restart(own, there):
    here = own()
    read_events(here, there, "old", src_uri=there.uri(login=there.user("reader")))
    bound(there, ("amq.topic", "old"))
    read_events(here, there, "new", src_uri=there.uri(login="reader:later"))
    here.status(state="terminated", src_exchange_key="new")
    here.broker.kill()
    there.user("reader", password="later")
    here.broker.start()
    bound(there, ("amq.topic", "new"))


def test_S19_a_shovel_does_not_run_with_a_binding_that_it_may_not_remove(here):
    read_events(here, here, "#")
    here.status(state="running")
    read_events(here, here, "", "amq.fanout", login=here.user("maker", "policymaker", read="fanout|^tarry"))
    here.status(state="terminated", reason=says("old binding", "amq.topic"))


@pytest.mark.parametrize("waits", [False, True], ids=["at once", "later"])
@pytest.mark.parametrize("remote", [False, True], ids=["local", "remote"])
def test_S19_an_exchange_that_is_declared_anew_is_bound_again(here, there, remote, waits):
    source = there if remote else here
    source.put("exchanges/{}/events", {"type": "topic"})
    read_events(here, source, "#", "events", reconnect_delay=600)
    here.status(state="running")
    source.delete("exchanges/{}/events")
    if waits:
        here.status(state="terminated", reason=says("no exchange 'events'"))
    source.put("exchanges/{}/events", {"type": "topic"})
    bound(source, ("events", "#"))
    source.fill("k", [b"m"], exchange="events")
    assert here.bodies("out", 1) == [b"m"]


@pytest.mark.parametrize("remote", [False, True], ids=["local", "remote"])
def test_S19_a_paused_shovel_keeps_its_binding_and_its_pause(here, there, remote):
    source = there if remote else here
    source.put("exchanges/{}/events", {"type": "topic"})
    read_events(here, source, "old", "events")
    here.status(state="running")
    here.put("shovels/{}/s/pause")
    queue, = [name for name in source.queues() if name != "out"]
    source.holds(queue, 0, consumers=0)
    source.delete("exchanges/{}/events")
    here.status(reason="paused", last_error=says("no exchange 'events'"))
    source.put("exchanges/{}/events", {"type": "topic"})
    for key in "old", "new":
        if key == "new":
            read_events(here, source, key, "events")
        bound(source, ("events", key))
        source.fill(key, [key.encode()], exchange="events")
    source.holds(queue, 2, consumers=0)
    here.status(state="terminated", reason="paused", next_attempt_at=None)
    here.put("shovels/{}/s/resume")
    assert here.bodies("out", 2) == [b"old", b"new"]


def test_S19_a_queue_that_is_already_gone_is_not_declared_again(here, peer):
    here.shovel(src_uri=peer.uri(), src_queue=None, src_exchange="events", dest_queue="out")
    here.status(state="running")
    usual = peer.answer
    peer.answer = lambda method, channel: (
        peer.send(spec.Channel.Close(404, "NOT_FOUND", 50, 40), channel=channel)
        if isinstance(method, spec.Queue.Delete) else usual(method, channel))
    here.delete("parameters/shovel/{}/s")
    until(lambda: len(peer.got(spec.Connection.Close)) == 2, "the link and its cleanup have closed")
    assert peer.got(spec.Channel.CloseOk) and [method.passive for method in peer.got(spec.Queue.Declare)] == [True]


def test_S19_a_queue_with_an_expiry_is_used_as_it_is(here, there):
    read_events(here, there, "#", src_queue_args={"x-expires": 86_400_000}, dest_predeclared=True)
    bound(there, ("amq.topic", "#"))
    there.fill("k", [b"m"], exchange="amq.topic")
    read_events(here, there, "#")
    assert here.bodies("out", 1) == [b"m"]
    assert [queue["arguments"]["x-expires"] for queue in there.get("queues/{}")] == [86_400_000]
    here.delete("parameters/shovel/{}/s")
    until(lambda: not there.queues(), "the shovel's queue stays")


def test_S19_a_deleted_shovel_removes_its_queue_when_the_source_is_back(own, there):
    here = own()
    read_events(here, there, "#", src_uri=there.uri("?heartbeat=0", login=there.user("away")))
    here.status(state="running")
    there.user("away", password="other")
    here.delete("parameters/shovel/{}/s")
    here.broker.logged("has not removed its queue 'tarry.shovel.* it keeps trying")
    here.shovel(dest_queue="out")
    here.status(state="running")
    there.user("away")
    until(lambda: here.let_pass(10) or not there.queues(), "the shovel's queue stays")


@pytest.mark.parametrize("collected", [0, 1])
def test_S19_a_shovel_that_turns_to_a_queue_leaves_only_what_it_has_collected(here, there, collected):
    read_events(here, there, "#", dest_predeclared=True)
    bound(there, ("amq.topic", "#"))
    there.fill("k", [b"m"] * collected, exchange="amq.topic")
    here.shovel(dest_queue="out")
    here.status(state="running", src_queue="q")
    bound(there)
    assert [queue["messages"] for queue in there.get("queues/{}")] == [1] * collected
