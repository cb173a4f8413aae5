"""The end of a token, and connection.update-secret. Run it with `tools/test conformance/security/oauth_expiry.py`.

Where a token ends, libfaketime stops the broker's time of day just before that, so no case depends on speed.
"""
import glob
import os
import time

import pytest

from harness import skip, until
from harness.identity_provider import Key
from harness.wire import Delivery, Method, long, short
from token_rig import FIXTURES, connect, publish, refusal, renew

pytestmark = pytest.mark.faults
globals().update(FIXTURES)

NOW = int(time.time())
SOON = NOW - 30 + 0.1   # A token with this expiry is in the last 100 ms of its grace.
RETRIES: dict = {"x-delayed-retry-min": 3_600_000}


def set_clock(site, seconds):
    os.replace(site.file("clock.new", time.strftime("%F %T\n", time.gmtime(seconds))), site.dir + "/clock")


@pytest.fixture
def frozen(site):
    library = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    if not library:
        skip("libfaketime is not installed (package faketime)")
    set_clock(site, NOW)
    site.environment.update(LD_PRELOAD=library[0], FAKETIME_TIMESTAMP_FILE=site.dir + "/clock", FAKETIME_NO_CACHE="1",
                            FAKETIME_DONT_FAKE_MONOTONIC="1", FAKETIME_DISABLE_SHM="1", TZ="UTC")
    return site.ready()


def expires(client):
    client.refused(320, "the token of user 'operator' has expired", connection=True)
    client.method(0, 10, 51)


def cancelled(client):
    """Returns the tags for which basic.cancel has come."""
    client.kept += client.take_early()
    return [e.args[1:-1].decode() for e in client.kept if isinstance(e, Method) and (e.cls, e.mid) == (60, 30)]


@pytest.mark.parametrize("arguments", [
    {}, RETRIES, {**RETRIES, "x-group-by": "routing-key", "x-group-order": "strict"},
    {**RETRIES, "x-breaker-failures": 1, "x-isolate-suspects": True, "x-delivery-limit": 0}],
    ids=["plain", "retries", "groups", "breaker"])
def test_a24_the_end_closes_with_320_and_held_messages_return(frozen, arguments):
    client, successor = frozen.client(exp=SOON), frozen.client(sub="successor")
    client.declare(1, "q", arguments)
    for body in b"1", b"2":
        client.send("", "q", body)
    client.consume(1, "q")
    assert not client.next(Delivery).redelivered
    frozen.logged("the token of user 'operator' ends in 1 s")
    set_clock(frozen, NOW + 1)
    expires(client)
    successor.consume(1, "q")
    first = successor.next(Delivery)
    assert (first.body, first.redelivered) == (b"1", True)
    successor.ack(1, first.tag)
    assert successor.next(Delivery).body == b"2"
    assert frozen.log_count("ends in") == 1 and not frozen.log_count("breaker")


@pytest.mark.parametrize("arguments", [{}, RETRIES, {**RETRIES, "x-isolate-suspects": True}],
                         ids=["limit", "retries", "suspects"])
def test_the_end_of_a_token_costs_no_attempt_and_makes_no_suspect(frozen, arguments):
    keeper = frozen.client()
    keeper.declare(1, "q", {**arguments, "x-delivery-limit": 1})
    for _ in range(3):
        publish(keeper, "", "q")
    for turn in range(5):
        client = frozen.client(exp=SOON + turn)
        client.consume(1, "q")
        assert [client.next(Delivery).redelivered for _ in range(3)] == [turn > 0] * 3
        if turn == 4:
            assert "closed: 530" in refusal(renew, client, frozen.token(exp=1))
        else:
            set_clock(frozen, NOW + turn + 1)
            expires(client)
    until(lambda: keeper.depth(1, "q") == 3, "the messages are back")
    assert not frozen.api("queues/%2F/q").get("messages_suspect")
    held = frozen.api("queues/%2F/q/get", {"count": 3, "ackmode": "ack_requeue_false", "encoding": "auto"})
    assert [one["properties"].get("headers", {}).get("x-delivery-count", 0) for one in held] == [0] * 3


def test_a25_a_new_token_replaces_the_expiry(frozen):
    longer, shorter = frozen.client(exp=SOON), frozen.client()
    renew(longer, frozen.token())
    renew(shorter, frozen.token(exp=SOON))
    set_clock(frozen, NOW + 1)
    expires(shorter)
    assert longer.temp()


@pytest.mark.core
def test_a25_a_new_token_replaces_the_rights_even_on_a_used_route(shared):
    for words, exchange, cause in (("read:*/*", "", "exchange 'amq.default'"), ("write:*/x", "amq.fanout", "exchange"),
                                   ("write:*/*/other", "amq.topic", "topic 'k'")):
        client = shared.client("read:*/*")
        renew(client, shared.token())
        for _ in range(3):
            publish(client, exchange, "k")
        client.method(0, 10, 70, long(shared.token(words).encode()) + short(""), flush=False)
        assert "403 ACCESS_REFUSED - write access to " + cause in refusal(publish, client, exchange, "k")


def test_a25_a_new_token_replaces_the_tags(shared):
    client = shared.client("tag:impersonator write:*/*")
    client.send("", "k", b"m", 1 << 4, short("other"))
    renew(client, shared.token())
    client.send("", "k", b"m", 1 << 4, short("other"))
    client.refused(406, "user_id")


def test_a25_a_bad_token_closes_with_530_and_a_password_user_gets_nothing(shared):
    for token, cause in ((shared.token(sub="other"), "another user"), (shared.token(seconds=-900), "expired"),
                         (shared.token(aud="other"), "audience"), (shared.token("read:other/*"), "no permission"),
                         (shared.token(key=Key("new")), "unknown"), ("guest", "JWT"), ("", "JWT")):
        said = refusal(renew, shared.client(), token)
        assert said.startswith("closed: 530") and cause in said
    client = connect(shared, "guest", "guest")
    for token in "nonsense", shared.token("tag:impersonator read:*/x", sub="guest"):
        renew(client, token)
    assert client.temp()
    client.send("", "k", b"m", 1 << 4, short("other"))
    client.refused(406, "user_id")


@pytest.mark.parametrize("kind", ["classic", "quorum", "stream"])
def test_a26_only_consumers_that_lose_their_right_are_cancelled(shared, kind):
    client, kept = shared.client(), "kept-" + kind
    client.qos(1, 10)
    for queue in kind, kept:
        client.declare(1, queue, {"x-queue-type": kind})
        client.consume(1, queue, queue)
    client.send("", kind)
    held = client.next(Delivery)
    renew(client, shared.token("write:*/* read:*/kept-*"))
    assert cancelled(client) == [kind]
    client.ack(1, held.tag)
    client.send("", kind)
    client.send("", kept)
    assert client.next(Delivery).consumer == kept

    def figures():
        row = shared.api("queues/%2F/" + kind)
        return row["consumers"], row["messages_unacknowledged"], row["messages_ready"]

    until(lambda: figures() == (0, 0, 2 if kind == "stream" else 1), lambda: str(figures()))
    assert "read access" in refusal(client.consume, 1, kind)


def test_a26_the_same_rights_keep_direct_replies_and_exclusive_queues(shared):
    words = "configure:*/own read:*/own"
    client = shared.client(words)
    client.consume(1, "amq.rabbitmq.reply-to", "replies", no_ack=True)
    client.consume(1, client.temp(name="own"))
    renew(client, shared.token(words))
    assert not cancelled(client)


def test_a27_a_timer_ends_an_idle_connection(frozen):
    idle, later = frozen.client(exp=SOON), frozen.client(exp=SOON + 1)
    set_clock(frozen, NOW + 1)
    expires(idle)
    frozen.refuses(frozen.token(exp=SOON), "expired")
    later.sync()
    set_clock(frozen, NOW + 2)
    expires(later)


def test_a_transaction_is_committed_with_the_rights_of_the_new_token(shared):
    client = shared.client()
    client.call(1, 90, 10, b"", (90, 11))
    client.send("", client.temp())
    renew(client, shared.token("read:*/*"))
    assert "write access" in refusal(client.call, 1, 90, 20, b"", (90, 21))
