"""What a shovel does with messages and with broken lines (rules S1 to S18, S20 and S25 to S27).

    tools/test conformance/links/shovels.py [-k S11]

No case waits for a long pause, because Site.let_pass and LinkBroker.skip move the clock of the links.
"""
import signal
import time

import pika
import pytest
from pika import spec

from harness import free_port, until
from link_peers import Basic, Peer, Server
from link_rig import DEAD_LETTERS, FIXTURES, RETRIES, numbered, pause_s, says

pytestmark = pytest.mark.faults
globals().update(FIXTURES)


def to_peer(here, peer, bodies, **keys):
    here.fill("q", bodies)
    here.shovel(dest_uri=peer.uri(), dest_queue="out", **keys)


def give_back(peer, message):
    peer.send(Basic.Return(312, "NO_ROUTE", message.method.exchange, message.method.routing_key), message.properties,
              message.body)


@pytest.mark.core
def test_S1_the_source_keeps_what_the_target_has_not_confirmed(here, peer):
    to_peer(here, peer, numbered(5))
    peer.wait_for(5)
    here.holds("q", 0, 5)
    peer.send(Basic.Ack(4))
    here.holds("q", 0, 4)
    peer.send(Basic.Ack(2, multiple=True))
    here.holds("q", 0, 2)
    peer.confirms = True
    peer.cut()
    assert [message.body for message in peer.wait_for(7)[5:]] == [b"2", b"4"]
    here.holds("q", 0)
    here.status(forwarded=5, pending=0)


@pytest.mark.parametrize("mode", ["on-publish", "no-ack"])
def test_S2_the_other_modes_need_no_confirm_and_say_that_they_may_lose(here, peer, mode):
    to_peer(here, peer, numbered(50), ack_mode=mode, src_prefetch_count=10)
    assert [message.body for message in peer.wait_for(50)] == numbered(50)
    here.holds("q", 0)
    here.status(forwarded=50, warning=says("may lose"))


@pytest.mark.core
def test_S3_an_unroutable_message_is_held_until_it_has_a_route(here, there):
    here.fill("q", numbered(100))
    here.shovel(dest_uri=there.uri(), dest_exchange="amq.fanout")
    here.status(returned=bool, forwarded=0, blocked_status="flow", last_error=says("no queue"))
    here.shows("queues/{}/q", {"messages": 100})
    there.declare("out")
    there.bind("out", "amq.fanout")
    assert sorted(there.bodies("out", 100)) == sorted(numbered(100))
    here.holds("q", 0)


@pytest.mark.parametrize("kind", ["queue", "exchange"])
def test_S3_messages_for_a_deleted_target_are_held(here, there, kind):
    def make_target():
        there.declare("out")
        there.put("exchanges/{}/out", {"type": "fanout"})
        there.bind("out", "out")

    make_target()
    here.shovel(dest_uri=there.uri(), **{"dest_" + kind: "out"})
    here.status(state="running")
    there.delete(kind + "s/{}/out")
    here.fill("q", numbered(50))
    here.status(last_error=bool, forwarded=0)
    here.shows("queues/{}/q", {"messages": 50})
    make_target()
    assert sorted(there.bodies("out", 50)) == sorted(numbered(50))


def test_S3_an_unroutable_event_of_an_exchange_is_dropped_and_counted(here, there):
    there.declare("out")
    there.bind("out", "amq.topic", "wanted")
    here.shovel(src_queue=None, src_exchange="amq.topic", src_exchange_key="#", dest_uri=there.uri())
    here.status(state="running")
    here.fill("unwanted", numbered(3), exchange="amq.topic")
    here.fill("wanted", [b"m"], exchange="amq.topic")
    assert there.bodies("out", 1) == [b"m"]
    here.status(returned=3, forwarded=1, pending=0)
    here.holds(*here.queues(), 0)


def test_S3_a_missing_exchange_holds_its_messages_and_doubles_no_others(here, there):
    here.declare("q")
    here.put("exchanges/{}/only-here", {"type": "fanout"})
    here.bind("q", "only-here", "")
    there.declare("q")
    here.fill("q", numbered(100))
    here.publish("k", b"held", "only-here")
    here.shovel(dest_uri=there.uri())
    here.status(state="running", forwarded=100, pending=1, last_error=says("only-here"))
    there.holds("q", 100)


def test_S4_a_return_is_matched_by_key_properties_and_body(here, peer):
    here.declare("q")
    for exchange in "amq.topic", "amq.fanout":
        here.bind("q", exchange, "#")
    twin = ("amq.topic", "k", "id", b"body")
    for exchange, key, message_id, body in (
            ("amq.fanout", "k", "id", b"body"), ("amq.topic", "K", "id", b"body"), ("amq.topic", "k", "ID", b"body"),
            ("amq.topic", "k", "id", b"BODY"), twin, twin, twin):
        here.publish(key, body, exchange, message_id=message_id)
    here.shovel(dest_uri=peer.uri())
    sent = peer.wait_for(7)
    assert all(message.method.mandatory for message in sent)
    peer.confirms = True
    give_back(peer, sent[5])
    give_back(peer, sent[6])
    peer.send(Basic.Ack(7, multiple=True))
    here.holds("q", 0)
    assert [(m.method.exchange, m.method.routing_key, m.properties.message_id, m.body)
            for m in peer.published[7:]] == [twin, twin]


def test_S5_a_full_target_does_not_empty_the_source(here, there):
    there.declare("out", {"x-max-length": 10, "x-overflow": "reject-publish"})
    here.fill("q", numbered(30))
    here.shovel(dest_uri=there.uri(), dest_queue="out")
    here.status(forwarded=10, returned=bool, blocked_status="flow")
    here.shows("queues/{}/q", {"messages": 20})
    client = there.consumer("out")
    until(lambda: here.let_pass(1) or here.status()["forwarded"] == 30, "the rest does not follow")
    client.close()
    assert there.bodies("out", 30) == numbered(30)


def test_S5_the_pause_after_a_nack_doubles_up_to_a_minute_and_the_oldest_goes_first(here, peer):
    to_peer(here, peer, numbered(2))
    peer.wait_for(2)
    for pause in 1, 2, 4, 8, 16, 32, 60, 60, 60:
        count, nacked = len(peer.published), time.monotonic()
        peer.send(Basic.Nack(count, multiple=True))
        here.status(returned=count)
        here.broker.skip(skipped := pause - 0.3)
        again = peer.wait_for(count + 1)[-1]
        assert again.body == b"0" and again.at - nacked + skipped >= pause - 0.01
    here.holds("q", 0, 2)


def test_S5_what_is_held_goes_back_to_the_source_within_25_minutes(here, peer, serve):
    target = serve(Peer())
    here.shovel(src_uri=peer.uri(), dest_uri=target.uri(), dest_queue="out")
    peer.deliver([b"m"])
    target.wait_for(1)
    target.send(Basic.Nack(1))
    here.status(returned=1)
    peer.methods.clear()
    here.broker.skip(24 * 60)
    until(lambda: not peer.sockets or peer.accepted > 1 or any(
        getattr(method, "requeue", True) for method in peer.got(Basic.Nack, Basic.Reject, Basic.Recover,
                                                                spec.Channel.Close)), "the message is still held")
    assert not peer.acked()


def test_S5_a_target_that_stays_stuck_does_not_use_up_the_attempts_of_a_remote_source(here, there, peer):
    there.declare("q", {"x-queue-type": "quorum", "x-delivery-limit": 4})
    there.fill("q", numbered(5))
    here.shovel(src_uri=there.uri(), dest_uri=peer.uri(), dest_queue="out", reconnect_delay=0.01)
    for count in 5, 10, 15, *range(16, 22):   # After three runs it tries with a copy of the oldest.
        peer.wait_for(count)
        peer.cut()
    assert [message.body for message in peer.wait_for(22)[15:]] == [b"0"] * 7
    there.holds("q", 5, consumers=0)
    peer.confirms = True
    peer.send(Basic.Ack(1))
    assert [message.body for message in peer.wait_for(27)[22:]] == numbered(5)
    there.holds("q", 0)


def test_S6_a_message_that_the_target_refuses_becomes_a_dead_letter_here(here, own):
    there = own("--max-message-bytes", "1000")
    here.declare("dead")
    here.declare("q", DEAD_LETTERS)
    here.fill("q", [*numbered(20), b"x" * 2000, *numbered(20, 20)])
    here.shovel(dest_uri=there.uri(), dest_queue="out")
    letter, = here.take("dead", 1)
    assert letter.body == b"x" * 2000 and says("1000")(letter.headers["x-last-error"])
    here.holds("q", 0)
    here.status(state="running", refused=1, forwarded=40)
    assert set(there.bodies("out", there.get("queues/{}/out")["messages"])) == set(numbered(40))


def test_S6_a_refusal_for_size_doubles_nothing_and_drops_nothing(here, own):
    there = own("--max-message-bytes", "10000")
    here.declare("q")
    here.fill("q", [*numbered(200), b"x" * 20000, *numbered(20, 200)])
    here.shovel(dest_uri=there.uri(), dest_queue="out")
    here.status(state="running", refused=1, forwarded=220, last_error=says("stays in the source"))
    here.holds("q", 0, 1)
    there.holds("out", 220)


def test_S6_a_refused_message_of_another_broker_stays_there_and_the_rest_goes_on(here, there):
    there.declare("q", DEAD_LETTERS)
    there.publish("q", b"foreign", login=there.user("sender"), user_id="sender")
    there.fill("q", numbered(40))
    here.shovel(src_uri=there.uri(), dest_uri=there.uri(), dest_queue="out", dest_keep_user_id=True,
                src_prefetch_count=5)
    here.status(state="running", refused=1, forwarded=40, last_error=says("user.id"))
    there.holds("q", 0, 1)
    assert there.bodies("out", 40) == numbered(40)
    here.delete("parameters/shovel/{}/s")
    assert there.bodies("q", 1) == [b"foreign"]


@pytest.mark.parametrize("user, keep, arrives", [("sender", None, "sender"), ("other", None, None),
                                                 ("other", True, "sender")])
def test_S7_user_id_is_dropped_for_another_user_unless_it_is_to_be_kept(here, peer, user, keep, arrives):
    here.declare("q")
    here.publish("q", login=here.user("sender"), user_id="sender")
    here.shovel(dest_uri=peer.uri().replace("guest", user), dest_queue="out", dest_keep_user_id=keep)
    assert peer.wait_for(1)[0].properties.user_id == arrives


@pytest.mark.parametrize("tags, arrives", [("policymaker", "dead"), ("administrator", "out")])
def test_S7_only_an_administrators_link_may_publish_here_as_another_user(here, tags, arrives):
    here.declare("dead")
    here.declare("q", DEAD_LETTERS)
    here.fill("q", [b"m"])
    here.shovel(login=here.user(tags, tags), dest_queue="out", dest_publish_properties={"user_id": "guest"})
    assert here.bodies(arrives, 1) == [b"m"]


def test_S8_cc_and_bcc_are_not_routed_again(here, peer):
    here.declare("copy")
    here.shovel(src_uri=peer.uri(), dest_queue="out")
    peer.deliver([b"m"], headers={"CC": ["copy"], "BCC": ["copy"]})
    assert here.take("out", 1)[0].headers == {"x-original-cc": ["copy"]}
    here.holds("copy", 0)


def test_S9_everything_else_stays_and_the_attempts_start_anew(here, there):
    sent = {"content_type": "a/b", "content_encoding": "gzip", "delivery_mode": 2, "priority": 7, "correlation_id": "c",
            "reply_to": "r", "expiration": "600000", "message_id": "i", "timestamp": 5, "type": "t", "app_id": "a",
            "user_id": "guest", "headers": {"x-death": [{"count": 3, "queue": "old"}], "deep": {"list": [1, "ü", None]},
                                            "bytes": b"\0\xff"}}
    here.declare("q", RETRIES)
    here.publish("q", body := bytes(range(256)) * 2000, **sent)
    here.publish("q", b"")
    with here.channel() as channel:
        channel.basic_reject(channel.basic_get("q")[0].delivery_tag)
    here.holds("q", 2)
    here.shovel(dest_uri=there.uri(), dest_queue="out")
    got = {message[2]: message for message in (there.take_one("out"), there.take_one("out"))}
    assert vars(got[body][1]) == vars(pika.BasicProperties(**sent)) and not got[body][0].redelivered
    assert vars(got[b""][1]) == vars(pika.BasicProperties())


def test_S9_what_a_link_gives_back_is_no_attempt(here, peer):
    here.declare("q", {**RETRIES, "x-delivery-limit": 1})
    to_peer(here, peer, [b"m"])
    for count in 1, 2, 3:
        peer.wait_for(count)
        peer.cut()
    peer.wait_for(4)
    here.delete("parameters/shovel/{}/s")
    here.ended()
    here.broker.skip(5)   # It waits so long for the confirm.
    assert not here.take("q", 1)[0].headers.get("x-delivery-count")


@pytest.mark.core
@pytest.mark.parametrize("way", ["push", "pull"])
def test_S10_the_order_is_kept(here, there, way):
    source, target = (here, there) if way == "push" else (there, here)
    source.fill("q", numbered(3000))
    here.shovel(**{"dest_uri" if way == "push" else "src_uri": there.uri()}, dest_queue="out", src_prefetch_count=64)
    assert target.bodies("out", 3000) == numbered(3000)
    source.holds("q", 0)


def test_S10_a_blocked_target_pauses_the_link_with_at_most_its_prefetch(here, peer):
    peer.confirms = True
    to_peer(here, peer, [], src_prefetch_count=10)
    here.status(state="running")
    peer.send(spec.Connection.Blocked("low on memory"))
    here.status(state="running", blocked_status="blocked")
    here.fill("q", numbered(100))
    here.let_pass(5)
    assert not peer.published and here.get("queues/{}/q")["messages_ready"] >= 90
    peer.send(spec.Connection.Unblocked())
    assert [message.body for message in peer.wait_for(100)] == numbered(100)
    here.status(blocked_status="running", forwarded=100)


@pytest.mark.core
def test_S11_queue_length_moves_what_was_there_at_the_start_also_over_a_reconnect(here, peer):
    to_peer(here, peer, numbered(30), src_delete_after="queue-length", src_prefetch_count=20)
    peer.wait_for(20)
    here.fill("q", numbered(10, 30))
    peer.send(Basic.Ack(15, multiple=True))
    peer.wait_for(30)
    here.status(remaining=0, remaining_unacked=15)
    peer.cut()
    assert [message.body for message in peer.wait_for(45)[30:]] == numbered(15, 15)
    peer.send(Basic.Ack(14, multiple=True))
    here.status(remaining_unacked=1)
    peer.send(Basic.Ack(15))
    here.ended()
    assert here.bodies("q", 10) == numbered(10, 30) and len(peer.published) == 45


@pytest.mark.parametrize("key, value, length, moved", [
    ("src_delete_after", "queue-length", 2500, 2500), ("src_delete_after", "queue-length", 0, 0),
    ("src_delete_after", 5, 100, 5), ("delete_after", 0, 100, 0)])
def test_S11_a_shovel_ends_after_exactly_its_number(here, there, key, value, length, moved):
    there.fill("q", numbered(length))
    here.declare("out")
    here.shovel(src_uri=there.uri(), dest_queue="out", **{key: value})
    here.ended()
    assert here.bodies("out", moved) == numbered(moved)
    assert there.bodies("q", length - moved) == numbered(length - moved, moved)


def test_S11_queue_length_ends_when_others_have_emptied_the_source(here, peer):
    to_peer(here, peer, numbered(30), src_delete_after="queue-length", src_prefetch_count=5)
    peer.wait_for(5)
    here.delete("queues/{}/q/contents")
    peer.send(Basic.Ack(5, multiple=True))
    here.ended()


def test_S12_a_pause_keeps_the_shovel_and_outlives_a_restart(own, peer):
    here = own()
    to_peer(here, peer, numbered(30), src_delete_after="queue-length", src_prefetch_count=5)
    peer.wait_for(5)
    here.put("shovels/{}/s/pause")
    here.status(paused=True)
    here.broker.skip(5)   # It waits so long for confirms.
    here.holds("q", 30, consumers=0)
    here.broker.kill()
    here.broker.start()
    here.status(state="terminated", reason="paused", paused=True)
    here.holds("q", 30, consumers=0)
    peer.confirms = True
    here.put("shovels/{}/s/resume")
    here.ended()
    assert [message.body for message in peer.published[5:]] == numbered(30)


def test_S13_a_shovel_into_its_own_source_is_refused(here):
    here.declare("q")
    for target in ({"dest_queue": "q"}, {"dest_queue": "q", "dest_uri": "amqp:///" + here.vhost}, {},
                   {"dest_exchange": "", "dest_exchange_key": "q"}, {"dest_queue": "q", "dest_protocol": "local"},
                   {"dest_queue": "q", "src_uri": here.uri(), "dest_uri": here.uri()},
                   {"src_queue": None, "src_exchange": "amq.topic", "src_exchange_key": "#"}):
        status, answer = here.try_shovel(**target)
        assert status == 400 and says("same|itself|loop|back")(answer["reason"]), (target, status, answer)


def test_S14_forward_headers_name_each_shovel_with_the_last_one_first(here, there):
    there.fill("q", [b"m"], {"x-shovelled": [{"shovel-name": "earlier"}]})
    began = int(time.time())
    here.shovel(src_uri=there.uri(), dest_queue="out", add_forward_headers=True, dest_add_timestamp_header=True)
    headers = here.take("out", 1)[0].headers
    ours, earlier = headers["x-shovelled"]
    assert ours.pop("shovelled-by") and ours.pop("shovel-id") and earlier == {"shovel-name": "earlier"}
    assert ours == {"shovel-type": "dynamic", "shovel-name": "s", "shovel-vhost": here.vhost, "dest-uri": "amqp://",
                    "src-uri": there.uri().replace("guest:guest@", ""), "src-queue": "q", "dest-queue": "out"}
    assert began <= headers["x-shovelled-timestamp"] <= time.time()


def test_S14_a_message_that_comes_back_stops_the_shovel(here, there):
    here.fill("q", [b"m"], {"x-shovelled": "not a list"})
    here.shovel(dest_uri=there.uri(), dest_queue="q", dest_add_forward_headers=True)
    here.shovel("back", src_uri=there.uri(), dest_queue="q")
    here.status(state="terminated", reason=says("loop"), forwarded=1)
    here.holds("q", 1, consumers=0)


def test_S15_the_pause_grows_from_the_tenth_failure_and_a_good_minute_resets_it(here, peer):
    def fail():
        """Returns the pause that follows."""
        before = peer.accepted
        peer.cut()
        pause = pause_s(here.status(state="terminated"))
        here.broker.skip(pause + 1)
        until(lambda: peer.accepted > before, "it has given up")
        here.status(state="running")
        return pause

    here.shovel(dest_uri=peer.uri(), dest_queue="out", reconnect_delay=10)
    here.status(state="running")
    pauses = [fail() for _ in range(14)]
    here.let_pass(61)
    pauses.append(fail())
    for pause, about in zip(pauses, [10] * 9 + [20, 40, 60, 60, 60, 10]):
        assert 0.8 * about - 0.1 <= pause <= 1.2 * about + 0.1, pauses
    assert len({round(pause, 1) for pause in pauses[9:14]} - {20, 40, 60}) > 0, "the pauses have no jitter"


def test_S15_a_reconnect_delay_of_0_means_never_again(here, serve):
    closer = serve(Server())
    here.shovel(dest_uri=f"amqp://127.0.0.1:{closer.port}", dest_queue="out", reconnect_delay=0)
    assert not here.status(state="terminated").get("next_attempt_at")
    here.let_pass(3600)
    assert closer.accepted == 1


@pytest.mark.parametrize("fault", ["cut", "freeze"])
@pytest.mark.parametrize("end", ["src_uri", "dest_uri"])
def test_S16_a_lost_line_closes_both_ends_and_both_come_back(here, there, proxy, end, fault):
    def connections():
        return {connection["name"] for connection in there.get("vhosts/{}/connections")}

    through = there.uri("?heartbeat=1" if fault == "freeze" else "", proxy.port)
    here.shovel(**{"src_uri": there.uri(), "dest_uri": there.uri(), end: through}, dest_queue="out")
    here.status(state="running")
    first = connections()
    getattr(proxy, fault)()
    there.fill("q", numbered(50))
    here.status(last_error=bool)
    until(lambda: not first & connections(), "an old connection is still open")
    there.holds("q", 0)
    assert set(there.bodies("out", there.get("queues/{}/out")["messages"])) == set(numbered(50))


@pytest.mark.parametrize("query, seconds", [("", 10), ("?connection_timeout=300000", 300)])
def test_S16_a_peer_that_never_answers_runs_into_the_time_limit(here, peer, query, seconds):
    peer.reads.clear()
    here.shovel(dest_uri=peer.uri(query), dest_queue="out", reconnect_delay=0)
    until(lambda: peer.sockets, "it does not connect")
    if query:
        here.let_pass(100)
        here.status(state="starting")
    here.broker.skip(seconds)
    here.status(state="terminated", reason=says("time"))


def test_S16_heartbeats_keep_an_idle_line_and_find_a_silent_one_within_a_minute(here, peer):
    here.shovel(dest_uri=peer.uri(""), dest_queue="out", reconnect_delay=0)
    here.status(state="running")
    here.broker.skip(20)
    until(lambda: peer.heartbeats, "it sends no heartbeat")
    here.broker.skip(40)
    here.status(state="terminated", reason=says("heartbeat"))


def test_S17_each_uri_of_a_list_is_tried_in_random_order(here, serve):
    peers, closer = [serve(Peer()), serve(Peer())], serve(Server())
    bad = [f"amqp://127.0.0.1:{free_port()}", "amqp://nowhere.test", "amqp://[", f"amqp://localhost:{closer.port}"]
    here.shovel(dest_uri=[*bad, *(peer.uri() for peer in peers)], dest_queue="out", reconnect_delay=0)
    for _ in range(40):
        before = sum(peer.accepted for peer in peers)
        here.delete("shovels/vhost/{}/s/restart")
        until(lambda: sum(peer.accepted for peer in peers) > before, "a bad URI has stopped it")
        here.status(state="running")
        if all(peer.accepted for peer in peers):
            return
    pytest.fail("it always chooses the same URI")


def test_S18_a_deleted_source_is_not_declared_again(here, there):
    here.shovel(src_uri=there.uri(), dest_queue="out")
    here.status(state="running")
    there.delete("queues/{}/q")
    first = here.status(state="terminated", reason=says(r"\bq\b"))["next_attempt_at"]
    here.broker.skip(2)
    here.status(state="terminated", next_attempt_at=lambda at: at != first)
    assert not there.queues()
    there.fill("q", [b"m"])
    assert here.bodies("out", 1) == [b"m"]


def test_S20_a_stop_waits_for_confirms_but_not_for_ever(own, peer):
    here = own()
    to_peer(here, peer, numbered(10))
    peer.wait_for(10)
    here.broker.signal(signal.SIGTERM)
    here.broker.logged("stopping|SIGTERM")
    peer.send(Basic.Ack(6, multiple=True))
    assert here.broker.wait() == 0
    here.broker.start()
    assert [message.body for message in peer.wait_for(14)[10:]] == numbered(4, 6)


def test_S25_acks_are_combined_and_the_last_one_does_not_wait_for_more(here, peer, serve):
    target = serve(Peer())
    here.shovel(src_uri=peer.uri(), dest_uri=target.uri(), dest_queue="out", src_prefetch_count=1000)
    peer.deliver(numbered(1000))
    target.wait_for(1000)   # The whole prefetch is in flight without a confirm.
    target.send(Basic.Ack(999, multiple=True))
    until(lambda: peer.acked() == set(range(1, 1000)), "not all that is confirmed is acknowledged")
    assert len(peer.got(Basic.Ack)) <= 2
    target.send(Basic.Ack(1000))
    until(lambda: 1000 in peer.acked(), "the last message is not acknowledged")


def test_S26_a_large_backlog_moves_between_two_brokers_without_a_loss_or_a_copy(here, there):
    """`tools/bench manual links` measures the speed."""
    there.fill("q", numbered(30_000))
    here.shovel(src_uri=there.uri(), dest_uri=there.uri(), dest_queue="out")
    here.status(forwarded=30_000, pending=0, returned=0)
    there.holds("q", 0)
    assert there.bodies("out", 30_000) == numbered(30_000)


def test_S27_a_frozen_peer_or_resolver_holds_up_nothing_else(own, there, peer):
    here = own("--workers", "1")
    here.broker.resolve("slow.test")
    here.shovel("resolving", src_queue="a", dest_uri=there.uri().replace("127.0.0.1", "slow.test"), dest_queue="late")
    here.shovel("writing", src_queue="b", dest_uri=peer.uri(), dest_queue="out")
    here.status("writing", state="running")
    peer.reads.clear()
    here.fill("b", numbered(30, size=1 << 20))   # more than the sockets hold
    here.status("writing", pending=bool)
    here.fill("q", numbered(100))
    here.shovel(dest_uri=there.uri(), dest_queue="out")
    assert there.bodies("out", 100) == numbered(100)
    here.delete("parameters/shovel/{}/writing")
    here.holds("b", 30)
    assert "late" not in there.queues() and here.broker.stop() == 0


@pytest.mark.parametrize("answer", [b"HTTP/1.1 400 Bad Request\r\n\r\n", b"AMQP\0\1\0\0", b"\1\0\0\xff\xff\xff\xff",
                                    b"\1\0\0\0\0\0\4\0\x3c\0\x3c\xce", b"\3\0\1\0\0\0\1x\xce"])
def test_S27_a_peer_that_talks_nonsense_costs_only_its_link(here, serve, answer):
    class Nonsense(Server):
        def serve(self, line):
            line.sendall(answer)
            while line.recv(100):
                pass

    here.shovel(dest_uri=f"amqp://127.0.0.1:{serve(Nonsense()).port}?connection_timeout=600000", dest_queue="out")
    here.status(state="terminated", reason=bool, next_attempt_at=bool)
