"""Queue federation (rules F1 to F8), and links in imported definitions (V2).

    tools/test conformance/links/federation.py [-k F3]
"""
import re

import pytest
from pika import spec

from harness import free_port, quote, until
from harness.wire import Delivery, short, table
from link_peers import Basic
from link_rig import FIXTURES, RETRIES, Site, keys, numbered, says

pytestmark = pytest.mark.faults
globals().update(FIXTURES)


def work(client, count):
    """Acknowledges and returns so many deliveries."""
    taken = []
    for _ in range(count):
        taken.append(client.next(Delivery, f"message {len(taken) + 1} of {count}"))
        client.ack(1, taken[-1].tag)
    client.sync()
    return taken


def linked(here, *pairs):
    def links():
        return sorted((link["queue"], link["upstream"]) for link in here.get("federation-links/{}"))

    until(lambda: links() == sorted(pairs), lambda: f"the links should be {pairs}, but are {links()}")


@pytest.mark.core
def test_upstreams_sets_and_policies_are_checked(here):
    def put(component, value):
        return here.request("PUT", f"parameters/{component}/{{}}/u", {"value": value})

    def policy(apply_to="queues", **definition):
        return here.request("PUT", "policies/{}/p", {"pattern": "x", "apply-to": apply_to,
                                                     "definition": keys(**definition)})

    uri = {"uri": "amqp://nowhere.test"}
    refusals = [(put("federation-upstream", value), word) for value, word in (
        ({}, "uri"), ({"uri": []}, "uri"), ({"uri": "http://nowhere.test"}, "uri"), ({**uri, "colour": 1}, "colour"),
        ({**uri, "prefetch-count": -1}, "prefetch-count"), ({**uri, "ack-mode": "never"}, "ack-mode"),
        ({**uri, "reconnect-delay": -1}, "reconnect-delay"), ({**uri, "trust-user-id": 5}, "trust-user-id"))]
    refusals += [(put("federation-upstream-set", value), word) for value, word in (
        ({"upstream": "u"}, "list|array"), ([{}], "upstream"), ([{"upstream": "u", "colour": 1}], "colour"))]
    refusals += [(policy(federation_upstream="u", federation_upstream_set="all"), "federation-upstream-set"),
                 (policy(federation_upstream=5), "federation-upstream"),
                 (policy(federation_upstream_pattern="("), "pattern"),
                 (policy("exchanges", federation_upstream="u"), "exchange")]
    assert not [(answer.status, answer.text, word) for answer, word in refusals
                if answer.status != 400 or not says(word)(answer.body["reason"])]
    assert put("federation-upstream", uri | keys(
        exchange="e", max_hops=1, expires=3600000, message_ttl=1000, queue_type="quorum", bind_nowait=False,
        resource_cleanup_mode="default", channel_use_mode="multiple")).status == 201
    assert policy("all", federation_upstream="unknown").status == 201


def test_F1_each_matching_queue_has_a_link_to_each_of_its_upstreams(here, there):
    for queue in "q1", "q2", "other":
        here.declare(queue, RETRIES)
    here.client().temp(name="q.exclusive")
    for name in "east", "west":
        here.upstream(name, there.uri())
    here.policy("q", federation_upstream_set="all")
    linked(here, ("q1", "east"), ("q1", "west"), ("q2", "east"), ("q2", "west"))
    here.policy(federation_upstream_pattern="^w")
    here.declare("q3")
    linked(here, ("q1", "west"), ("q2", "west"), ("q3", "west"))
    here.put("parameters/federation-upstream-set/{}/few", {"value": [{"upstream": "east", "queue": "elsewhere"}]})
    here.policy("q1", federation_upstream_set="few")
    linked(here, ("q1", "east"))
    there.fill("elsewhere", [b"m"])
    assert work(here.consumer("q1"), 1)[0].body == b"m"


def test_F1_a_link_consumes_with_a_low_priority(here, peer):
    here.federate(peer.uri())
    here.consumer("q")
    consume = peer.first(Basic.Consume)
    assert (consume.queue, consume.consumer_tag, consume.no_ack) == ("q", "federation-link-u", False)
    assert consume.arguments["x-priority"] == -1


@pytest.mark.core
def test_F2_a_link_fetches_only_for_consumers_of_an_empty_queue(here, there):
    there.fill("q", numbered(20))
    here.fill("q", [b"a", b"b"])
    here.federate(there.uri())
    here.link(status="running", waiting_for="consumers")
    there.holds("q", 20)
    client = here.consumer("q", prefetch=1)
    here.link(waiting_for="consumers with room")
    there.holds("q", 20)
    assert [message.body for message in work(client, 22)] == [b"a", b"b", *numbered(20)]
    here.link(waiting_for="messages")
    client.close()
    here.link(waiting_for="consumers")
    there.holds("q", 0, consumers=0)
    there.fill("q", [b"stays"])
    here.let_pass(5)
    there.holds("q", 1)


def test_F2_two_brokers_do_not_pass_messages_to_and_fro(here, there):
    there.declare("q")
    here.federate(there.uri())
    there.federate(here.uri())
    low = here.client()
    low.call(1, 60, 20, b"\0\0" + short("q") + short("low") + b"\0" + table({"x-priority": -1}), (60, 21))
    there.fill("q", numbered(20))
    for site in here, there:
        site.let_pass(5)
        site.link(status="running", waiting_for=says("consumers"), forwarded=0)
    there.holds("q", 20)
    low.close()
    assert [len(message.headers["x-received-from"]) for message in work(here.consumer("q", 5), 20)] == [1] * 20
    there.link(forwarded=0)


@pytest.mark.parametrize("room", [1, 7])
def test_F3_a_link_fetches_no_more_than_the_consumers_have_room_for(here, there, room):
    there.fill("q", numbered(500))
    here.federate(there.uri())
    client = here.consumer("q", room)
    for done in 0, 10, 20:
        here.link(waiting_for="consumers with room")
        here.let_pass(1)
        here.holds("q", 0, room)
        there.shows("queues/{}/q", {"messages_ready": 500 - done - room})
        work(client, 10)


def test_F3_the_last_consumer_of_a_backlog_stays_and_takes_nothing(here, there):
    """The queue there may be auto-delete, and only TarryMQ would keep it for a link that has left."""
    there.fill("q", numbered(10))
    here.federate(there.uri("?heartbeat=0"))
    client = here.consumer("q", 2)
    here.link(waiting_for="consumers with room")
    client.close()
    here.link(waiting_for="consumers")
    here.let_pass(5)
    there.holds("q", 8, 2, consumers=1)
    here.holds("q", 2)
    other = there.consumer("q", 1)
    there.holds("q", 7, 1, consumers=1)
    assert other.next(Delivery).body == b"2"


def test_F3_a_link_that_stays_acknowledges_before_a_consumer_timeout(own, there):
    here = own()
    there.fill("q", numbered(10))
    here.federate(there.uri("?heartbeat=0"))
    here.consumer("q", 2)
    here.link(waiting_for="consumers with room")
    there.holds("q", 8, 2)
    here.let_pass(16 * 60)
    there.holds("q", 7, 1, consumers=1)
    here.holds("q", 1, 2)


def test_F3_an_auto_delete_queue_goes_only_when_it_is_empty(here, there):
    there.put("queues/{}/q", {"durable": True, "auto_delete": True})
    there.fill("q", numbered(10))
    here.federate(there.uri())
    client = here.consumer("q", 1)
    assert work(client, 1)[0].body == b"0"
    here.link(waiting_for="consumers with room")
    here.delete("policies/{}/p")
    there.holds("q", 8, consumers=0)
    here.policy(federation_upstream="u")
    assert [message.body for message in work(client, 9)] == numbered(9, 1)
    there.fill("q", [b"busy"])
    here.link(waiting_for="consumers with room")
    here.let_pass(5)
    there.fill("q", [b"last"])
    assert [message.body for message in work(client, 2)] == [b"busy", b"last"]
    client.close()
    until(lambda: not there.queues(), "the empty queue stays")


ORDERED = {**RETRIES, "x-delayed-retry-min": 3_600_000, "x-group-by": "header:key", "x-group-order": "keep"}


def behind_a_waiting_key(here, there, count, **arguments):
    """The first of so many messages of one key waits for its retry, and a message of another key follows them."""
    there.fill("q", numbered(count), {"key": "failing"})
    here.declare("q", {**ORDERED, **keys(**arguments)})
    here.upstream("u", there.uri())
    here.policy(federation_upstream="u")
    client = here.consumer("q", 5)
    client.nack(1, client.next(Delivery).tag, requeue=True)
    client.sync()
    there.fill("q", [b"other"], {"key": "healthy"})
    return client


def test_F3_a_key_that_waits_does_not_hold_up_the_others(here, there):
    client = behind_a_waiting_key(here, there, 50)
    assert work(client, 1)[0].body == b"other"
    here.put("queues/{}/q/pause")
    here.link(waiting_for="consumers with room")
    there.fill("q", numbered(20))
    here.let_pass(2)
    there.shows("queues/{}/q", {"messages_ready": lambda left: left >= 15})


def test_F3_an_open_breaker_gets_a_new_message_to_probe_with(here, there):
    there.fill("q", [*numbered(8), b"healthy"])
    here.declare("q", keys(x_delayed_retry_min=1, x_delayed_retry_multiplier=1, x_breaker_failures=2,
                           x_breaker_probe_max=50))
    here.upstream("u", there.uri())
    here.policy(federation_upstream="u")
    client = here.consumer("q", 1)

    def is_healthy():
        delivery = client.next(Delivery)
        client.nack(1, delivery.tag, requeue=True)
        return delivery.body == b"healthy"

    until(is_healthy, "the healthy message stays upstream")


@pytest.mark.parametrize("limit, most", [({"x_max_length": 20}, 10), ({"x_max_length_bytes": 1000}, 5)], ids=str)
def test_F3_what_is_fetched_behind_a_waiting_key_stays_below_a_length_limit(here, there, limit, most):
    behind_a_waiting_key(here, there, 50, **limit)
    here.link(waiting_for="consumers with room")
    here.let_pass(1)
    there.shows("queues/{}/q", {"messages_ready": lambda left: left >= 50 - most})


def test_F3_a_link_asks_for_no_more_than_its_prefetch_count(here, peer):
    here.federate(peer.uri(), prefetch_count=5, consumer_tag="mine")
    here.consumer("q", prefetch=0)
    assert peer.first(Basic.Consume).consumer_tag == "mine"
    assert {qos.prefetch_count for qos in peer.got(Basic.Qos)} <= {1, 2, 3, 4, 5} and peer.got(Basic.Qos)


def test_F4_a_missing_queue_is_looked_for_again_but_never_declared(here, there, peer):
    here.federate(there.uri())
    client = here.consumer("q")
    here.link(error=says(r"\bq\b"))
    assert not there.queues()
    there.fill("q", [b"m"])
    assert work(client, 1)[0].body == b"m"
    here.upstream("u", peer.uri())
    peer.first(Basic.Consume)
    assert all(declare.passive for declare in peer.got(spec.Queue.Declare))


def test_F5_a_message_keeps_its_properties_and_says_where_it_came_from(here, there):
    there.declare("old")
    there.bind("old", "amq.direct", "key")
    sent = {"content_type": "a/b", "priority": 3, "message_id": "i", "delivery_mode": 2, "expiration": "600000"}
    there.publish("key", b"first", "amq.direct", headers={"own": 1, "x-received-from": "not a list"}, **sent)
    visit = {"uri": there.uri().replace("guest:guest@", ""), "queue": "old", "redelivered": False, "visit-count": 1}
    original = {"x-original-exchange": "e", "x-original-routing-key": "k"}
    there.publish("old", b"again", headers={"x-received-from": [{"uri": "amqp://x"}, visit], **original})
    here.federate(there.uri(), queue="old")
    with here.channel() as channel:
        deliveries = channel.consume("q", inactivity_timeout=60)
        first, again = next(deliveries)[1], next(deliveries)[1]
    assert vars(first).items() >= sent.items()
    assert first.headers == {"own": 1, "x-received-from": [visit], "x-original-exchange": "amq.direct",
                             "x-original-routing-key": "key"}
    assert again.headers == {"x-received-from": [visit | {"visit-count": 2}, {"uri": "amqp://x"}], **original}


@pytest.mark.parametrize("trust, arrives", [(None, None), (True, "guest")])
def test_F5_user_id_stays_only_from_a_trusted_upstream(here, peer, trust, arrives):
    here.federate(peer.uri(), trust_user_id=trust)
    with here.channel() as channel:
        channel.basic_consume("q", lambda *delivery: got.append(delivery[2]))
        got = []
        peer.deliver([b"m"], user_id="guest")
        until(lambda: channel.connection.process_data_events(0.1) or got, "nothing is delivered")
    assert got[0].user_id == arrives


def test_F6_get_does_not_fetch_and_the_order_holds(here, there):
    there.fill("q", numbered(1000))
    here.federate(there.uri())
    here.link(status="running")
    assert here.client().get("q") is None
    here.let_pass(5)
    there.holds("q", 1000)
    assert [message.body for message in work(here.consumer("q", 100), 1000)] == numbered(1000)
    there.holds("q", 0)


def test_F7_links_are_listed_and_can_be_restarted(here, there, proxy):
    there.declare("old")
    here.federate(there.uri(port=proxy.port), queue="old")
    link = here.link(status="running", type="queue", vhost=here.vhost, queue="q", upstream="u", upstream_queue="old",
                     consumer_tag="federation-link-u", uri=f"amqp://127.0.0.1:{proxy.port}/{there.vhost}",
                     local_connection=bool, node=bool, timestamp=says(r"^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d$"))
    assert re.fullmatch("[0-9a-f]{8}", link["id"])
    assert link["id"] in [each["id"] for each in here.get("federation-links")]
    assert not here.get("federation-links/{}/state/down")
    for name, status in ("00000000", 404), (link["id"], 204):
        path = f"federation-links/vhost/{here.vhost}/{name}/{quote(link['node'])}/restart"
        assert here.request("DELETE", path).status == status
    until(lambda: proxy.accepted == 2, "it does not connect again")
    here.upstream("u", f"amqp://127.0.0.1:{free_port()}")
    for path in "federation-links/{}/state/down", "federation-links/state/down":
        here.shows(path, {"error": says("refused")},
                   lambda links: next((each for each in links if each["vhost"] == here.vhost), None))


@pytest.mark.parametrize("what", ["policies/{}/p", "parameters/federation-upstream/{}/u", "queues/{}/q"])
def test_F8_a_link_goes_with_its_policy_upstream_or_queue(here, there, what):
    there.declare("q")
    here.federate(there.uri())
    here.shovel(src_queue="other", dest_queue="out")
    here.consumer("q")
    there.holds("q", 0, consumers=1)
    here.delete(what)
    linked(here)
    until(lambda: not there.get("vhosts/{}/connections"), "its connection stays open")
    here.status(state="running")


@pytest.mark.core
def test_V2_imported_links_start_after_their_queues_and_survive_a_restart(own, there):
    there.fill("q", [b"fetched"])
    there.fill("backlog", [b"shovelled"])
    parameters = [{"vhost": "new", "component": component, "name": name, "value": value} for component, name, value in (
        ("federation-upstream", "u", {"uri": there.uri()}), ("federation-upstream-set", "set", [{"upstream": "u"}]),
        ("shovel", "s", keys(src_uri=there.uri(), src_queue="backlog", dest_uri="amqp://", dest_queue="out")))]
    broker = own().broker
    broker.api("definitions", {
        "parameters": parameters, "vhosts": [{"name": "new"}],
        "policies": [{"vhost": "new", "name": "p", "pattern": "^q", "definition": {"federation-upstream-set": "set"}}],
        "queues": [{"vhost": "new", "name": name, "durable": True, "arguments": RETRIES} for name in ("q", "out")]})
    with Site(broker, "new") as here:
        assert here.bodies("out", 1) == [b"shovelled"]
        here.holds("out", 0, arguments=says("x-delayed-retry-min"))
        broker.kill()
        broker.start()
        assert work(here.consumer("q"), 1)[0].body == b"fetched"
        here.status(state="running")
        assert sorted(broker.api("definitions")["parameters"], key=lambda each: each["component"]) == parameters
