"""Slow and dead peers, large messages and many links on a machine with 128 MiB.

    tools/test tests/fault/link_memory.py
"""
import contextlib
import threading

import pytest
from pika import frame, spec

from harness import until
from harness.small_machine import MIB, SmallMachine
from harness.wire import Delivery
from link_peers import Basic, Peer, reply
from link_rig import FIXTURES, RETRIES, LinkBroker, Site, numbered, says

pytestmark = pytest.mark.faults
globals().update(FIXTURES)


@pytest.fixture
def small():
    with contextlib.ExitStack() as stack:
        stack.callback((broker := LinkBroker()).end)
        machine = stack.enter_context(SmallMachine(broker, 128))
        yield stack.enter_context(Site(broker.start()))
        print(f"peak: {machine.peak_mib():.0f} MiB")
        assert broker.stop() == 0


def others_work(here, there):
    there.fill("good", numbered(200))
    here.shovel("good", src_uri=there.uri(), src_queue="good", dest_queue="good")
    assert here.bodies("good", 200) == numbered(200)


@pytest.mark.parametrize("target", ["does not read", "does not confirm", "does not answer"])
def test_S10_stuck_targets_hold_a_bounded_number_of_bytes(small, there, peer, web, target):
    links, each, gate = 12, 10, threading.Event()
    web.answer = lambda _: reply() if gate.wait(300) else b""
    for link in range(links):
        small.declare(f"q{link}", RETRIES)
        small.shovel(f"s{link}", src_queue=f"q{link}", **(
            {"dest_uri": web.uri(), "src_prefetch_count": 1000, "dest_timeout": 600} if target == "does not answer"
            else {"dest_uri": peer.uri()}))
        small.status(f"s{link}", state="running")
    if target == "does not read":
        peer.reads.clear()
    for link in range(links):
        small.fill(f"q{link}", numbered(each, size=MIB))
    others_work(small, there)
    peer.confirms = True
    peer.cut()
    peer.reads.set()
    gate.set()
    for link in range(links):
        small.holds(f"q{link}", 0)
    assert len(web.requests or peer.published) >= links * each


def test_S10_a_large_backlog_of_another_broker_waits_there(small, there, peer):
    there.fill("q", numbered(130, size=MIB))
    small.shovel(src_uri=there.uri(), dest_uri=peer.uri(), dest_queue="out")
    peer.wait_for(1)
    others_work(small, there)
    assert small.status()["pending"] < 64
    small.shovel(src_uri=there.uri(), dest_queue="out")
    small.status(dest_uri="amqp://")
    small.broker.skip(5)   # The shovel that it replaces waits so long for confirms.
    small.holds("out", 130)


def test_S10_a_message_that_is_too_large_for_the_memory_stops_no_other(small, there):
    there.fill("q", [b"first", bytes(120 * MIB), b"last"])
    small.shovel(src_uri=there.uri(), dest_queue="out")
    small.status(state="running", forwarded=2, refused=1, last_error=says("memory_limit_bytes"))
    there.holds("q", 0, 1)


def test_a_source_that_ignores_the_prefetch_or_lies_about_a_size_costs_only_its_link(small, there, serve):
    def flood():
        with contextlib.suppress(OSError):
            flooder.deliver(bytes(100_000) for _ in range(3000))

    flooder, liar, silent = serve(Peer()), serve(Peer()), serve(Peer())
    for name, source in ("flooded", flooder), ("deceived", liar):
        small.shovel(name, src_uri=source.uri(), dest_uri=silent.uri(), src_prefetch_count=10, reconnect_delay=0)
        small.status(name, state="running")
    threading.Thread(target=flood, daemon=True).start()
    liar.send(Basic.Deliver(liar.consumer, 1, False, "", "q"))
    line, channel = liar.channel
    with contextlib.suppress(OSError):
        line.settimeout(5)
        line.sendall(frame.Header(channel, 1 << 62, spec.BasicProperties()).marshal())
        for _ in range(2000):
            line.sendall(frame.Body(channel, bytes(100_000)).marshal())
    others_work(small, there)


@pytest.mark.parametrize("machine, consumed", [("small", 50), ("here", 1000)])
def test_a_thousand_queues_are_federated(request, there, machine, consumed):
    here, names = request.getfixturevalue(machine), [f"q{number}" for number in range(1000)]
    for site in here, there:
        site.broker.api("definitions/" + site.vhost, {"queues": [{"name": name, "durable": True} for name in names]})
    publisher = there.client()
    for name in names:
        publisher.publish(1, "", name, name.encode())
    publisher.sync()
    publisher.close()
    here.upstream("u", there.uri())
    here.policy(federation_upstream="u")
    consumer = here.client()
    consumer.consume_each(1, wanted := names[-consumed:])
    got = [consumer.next(Delivery) for _ in wanted]
    assert {message.consumer: message.body.decode() for message in got} == dict(zip(wanted, wanted))
    until(lambda: [link["status"] for link in here.get("federation-links/{}")] == ["running"] * 1000, "a link is down")
    assert len(there.get("vhosts/{}/connections")) <= consumed + 32, "links without consumers should not connect"
    here.delete("policies/{}/p")
    until(lambda: not here.get("federation-links/{}") and not there.get("vhosts/{}/connections"), "links stay")
