"""What a shovel's keys and URIs mean, and who may declare and see one (rules S21 to S23).

    tools/test conformance/links/shovel_definitions.py
"""
import json
import os
import subprocess
from pathlib import Path

import pytest
from pika import spec

from harness import free_port, until
from harness.certificates import Authority
from link_peers import Basic
from link_rig import FIXTURES, RETRIES, Site, pause_s, says

pytestmark = pytest.mark.faults
globals().update(FIXTURES)

AWAY = "amqp://nowhere.test"   # The tests' resolver does not know it.
# The keys that differ from a valid shovel, and a word of the reason.
REFUSED = [
    ({"src_uri": None}, "src-uri"), ({"dest_uri": None}, "dest-uri"), ({"src_uri": []}, "src-uri"),
    ({"dest_uri": []}, "dest-uri"), ({"src_uri": 5}, "src-uri"), ({"dest_uri": [5]}, "dest-uri"),
    ({"src_uri": ""}, "src-uri"), ({"src_uri": "http://nowhere.test"}, "src-uri"),
    *(({"dest_uri": uri}, "dest-uri") for uri in (
        "nowhere.test", "ftp://nowhere.test", AWAY + ":65536", AWAY + ":x", AWAY + "/a/b", AWAY + "/%zz", "amqp://[::1",
        "amqp://no where.test", "amqp://no\r\nwhere.test", AWAY + "?heartbeat=soon", AWAY + "?auth_mechanism=magic",
        "amqps://nowhere.test?verify=perhaps")),
    ({"src_protocol": "amqp10"}, "amqp10"), ({"dest_protocol": "amqp10"}, "amqp10"),
    ({"dest_protocol": "smtp"}, "dest-protocol"),
    ({"src_queue": None}, "src-queue"), ({"src_exchange": "amq.topic"}, "src-exchange"),
    ({"src_queue": ""}, "src-queue"), ({"src_queue": "q" * 256}, "src-queue"), ({"src_queue": 5}, "src-queue"),
    ({"src_queue_args": 5}, "src-queue-args"), ({"src_queue_args": {"x-message-ttl": -1}}, "x-message-ttl"),
    ({"dest_uri": "amqp:///%2F", "dest_queue_args": {"x-max-length": "many"}}, "x-max-length"),
    ({"src_predeclared": "perhaps"}, "src-predeclared"),
    *(({"src_prefetch_count": count}, "prefetch-count") for count in (-1, 65536, 1.5, "10")),
    ({"src_delete_after": "soon"}, "delete-after"), ({"src_delete_after": -1}, "delete-after"),
    ({"src_delete_after": 5, "ack_mode": "no-ack"}, "no-ack"),
    ({"src_delete_after_duration": "long"}, "src-delete-after-duration"),
    ({"src_consumer_args": 5}, "src-consumer-args"), ({"src_consumer_name": "n" * 256}, "src-consumer-name"),
    ({"dest_exchange": "amq.topic"}, "dest-exchange"),
    ({"dest_publish_properties": {"headers": {"a": 1}}}, "headers"),
    ({"dest_publish_properties": {"colour": "red"}}, "colour"),
    ({"dest_publish_properties": {"priority": 256}}, "priority"),
    ({"dest_publish_properties": {"app_id": "a" * 256}}, "app_id"),
    ({"dest_add_forward_headers": 5}, "forward-headers"), ({"ack_mode": "never"}, "ack-mode"),
    ({"reconnect_delay": -1}, "reconnect-delay"), ({"src_queeu": "q"}, "src-queeu")]


@pytest.mark.core
def test_a_faulty_definition_is_refused_with_its_cause(here):
    wrong = []
    for change, word in REFUSED:
        status, answer = here.try_shovel(**{"dest_uri": AWAY, "dest_queue": "out", **change})
        if status != 400 or answer["error"] != "bad_request" or word not in answer["reason"]:
            wrong.append(f"{change}: {status} {answer}")
    assert not wrong, "\n".join(wrong)
    reason = here.try_shovel(dest_uri=None, ack_mode="never", colour="red").body["reason"]
    assert says("dest-uri", "ack-mode", "colour")(reason), "each fault must be named"
    for value in None, [], "text":
        assert here.request("PUT", "parameters/shovel/{}/s", {"value": value}).status == 400


def test_a_definition_is_made_replaced_and_deleted(here, there):
    here.fill("q", [b"first"])
    assert here.try_shovel(dest_uri=there.uri(), dest_queue="one").status == 201
    assert there.bodies("one", 1) == [b"first"]
    here.holds("q", 0)
    assert here.try_shovel(dest_uri=there.uri(), dest_queue="two").status == 204
    here.status(state="running", dest_queue="two")
    here.fill("q", [b"second"])
    assert there.bodies("two", 1) == [b"second"]
    value = here.get("parameters/shovel/{}/s")["value"]
    assert here.request("PUT", "parameters/shovel/missing/s", {"value": value}).status == 404
    here.delete("parameters/shovel/{}/s")
    here.holds("q", 0, consumers=0)
    until(lambda: not there.get("vhosts/{}/connections"), "its connection stays open")


def test_the_defaults_reach_the_peer(here, peer):
    here.shovel(src_uri=peer.uri(""), dest_queue="out", reconnect_delay=None)
    consume = peer.first(Basic.Consume)
    assert (consume.queue, consume.no_ack, consume.exclusive) == ("q", False, False)
    assert peer.first(Basic.Qos).prefetch_count == 1000
    assert peer.first(spec.Connection.TuneOk).heartbeat == 30
    assert peer.first(spec.Connection.Open).virtual_host == "/"
    peer.cut()
    assert 3.9 <= pause_s(here.status(state="terminated")) <= 6.1


def test_the_keys_of_the_source_reach_the_peer(here, peer):
    here.shovel(src_uri=peer.uri(), dest_queue="out", prefetch_count=7, src_consumer_name="mine",
                src_consumer_args={"x-priority": 3}, src_protocol="amqp091", dest_protocol="local")
    consume = peer.first(Basic.Consume)
    assert (consume.consumer_tag, consume.arguments) == ("mine", {"x-priority": 3, "tarry-keep-backlog": True})
    assert peer.first(Basic.Qos).prefetch_count == 7


def test_missing_queues_are_declared_with_their_arguments_and_others_are_taken_as_they_are(here, there):
    here.shovel(src_queue_args={"x-max-length": 5}, dest_uri=there.uri(), dest_queue="out",
                dest_queue_args={"x-message-ttl": 9000})
    here.holds("q", 0, durable=True, arguments=says("'x-max-length': 5"))
    there.holds("out", 0, durable=True, arguments=says("'x-message-ttl': 9000"))
    there.declare("other", {"x-max-priority": 3})
    here.shovel("t", src_uri=there.uri(), src_queue="other", src_queue_args={"x-max-length": 1}, dest_queue="q")
    here.status("t", state="running")


@pytest.mark.parametrize("end", ["src", "dest"])
def test_a_predeclared_queue_is_waited_for(here, there, end):
    site, queue = (here, "q") if end == "src" else (there, "out")
    here.shovel(dest_uri=there.uri(), dest_queue="out", **{end + "_predeclared": True})
    here.status(last_error=says(queue))
    assert queue not in site.queues()
    site.declare(queue)
    here.fill("q", [b"m"])
    assert there.bodies("out", 1) == [b"m"]


@pytest.mark.parametrize("target, arrives", [
    ({}, ("amq.direct", "k")), ({"dest_exchange": "amq.topic"}, ("amq.topic", "k")),
    ({"dest_exchange": "amq.topic", "dest_exchange_key": "new"}, ("amq.topic", "new")),
    ({"dest_exchange_key": "new"}, ("amq.direct", "new")), ({"dest_queue": "out"}, ("", "out"))], ids=str)
def test_the_target_keys_choose_exchange_and_routing_key(here, peer, target, arrives):
    here.declare("q")
    here.bind("q", "amq.direct", "k")
    here.publish("k", exchange="amq.direct")
    here.shovel(dest_uri=peer.uri(), **target)
    publish = peer.wait_for(1)[0].method
    assert (publish.exchange, publish.routing_key) == arrives


def test_publish_properties_replace_those_of_the_message(here, there):
    new = {"delivery_mode": 2, "priority": 4, "content_type": "text/plain", "expiration": "600000", "timestamp": 7}
    here.declare("q")
    here.publish("q", priority=1, app_id="kept")
    here.shovel(dest_uri=there.uri(), dest_queue="out", dest_publish_properties=new)
    assert vars(there.take_one("out")[1]).items() >= {**new, "app_id": "kept"}.items()


def test_a_duration_ends_a_shovel_after_a_minute_at_least(own, peer):
    here = own(LINK_SHIM_BROKER_TIME="1")
    here.shovel(dest_uri=peer.uri(), dest_queue="out", src_delete_after_duration=1)
    here.status(state="running")
    here.let_pass(5)
    here.status(state="running")
    here.broker.skip(55)
    here.ended()


def test_a_step_of_the_clock_does_not_end_a_timed_shovel(own):
    here, day_s = own(LINK_SHIM_BROKER_TIME="1"), 86400
    here.shovel(dest_queue="out", src_delete_after_duration=3600)
    since_ms = here.status(state="running")["connected_since"]
    here.broker.step_clock(day_s)
    here.let_pass(1)
    assert here.status(state="running")["connected_since"] == pytest.approx(since_ms + day_s * 1000, abs=60_000)
    here.broker.stop()
    here.broker.start()
    here.fill("q", [b"m"])
    here.status(forwarded=1)
    here.broker.skip(3600)
    here.ended()


def test_a_uri_is_decoded_and_its_query_is_used(here, peer):
    here.shovel(src_uri=f"amqp://a%40b:p%3A%2F+w@localhost:{peer.port}/x%2Fy%20z?heartbeat=7&channel_max=9"
                        "&auth_mechanism=plain&connection_timeout=60000", dest_queue="out")
    assert peer.first(spec.Connection.Open).virtual_host == "x/y z"
    assert peer.first(spec.Connection.StartOk).response in ("\0a@b\0p:/+w", b"\0a@b\0p:/+w")
    assert peer.first(spec.Connection.TuneOk).heartbeat == 7


def test_what_rabbitmq_takes_is_taken(here, peer):
    here.shovel(src_uri=peer.uri("?auth_mechanism=external&auth_mechanism=plain&customize_hostname_check=https"
                                 "&versions=tlsv1.2"), dest_queue="out", src_prefetch_count=0)
    assert peer.first(spec.Connection.StartOk).mechanism == "EXTERNAL"
    assert peer.first(Basic.Qos).prefetch_count == 1000
    here.broker.logged("ignores .*'versions'")


def test_a_login_mechanism_that_the_server_lacks_is_passed_over(here, there):
    here.shovel(src_uri=there.uri("?auth_mechanism=external&auth_mechanism=plain&auth_mechanism=external"),
                dest_queue="out")
    here.status(state="running")


def test_a_source_that_may_not_be_looked_at_is_consumed(here, peer):
    """RabbitMQ 4.3 asks for the right to configure in a passive declaration."""
    usual = peer.answer
    peer.answer = lambda method, channel: (
        peer.send(spec.Channel.Close(403, "ACCESS_REFUSED", 50, 10), channel=channel)
        if isinstance(method, spec.Queue.Declare) else usual(method, channel))
    here.shovel(src_uri=peer.uri(), dest_queue="out")
    peer.deliver([b"m"])
    assert here.bodies("out", 1) == [b"m"]
    here.shovel(src_uri=peer.uri(), dest_queue="out", src_delete_after="queue-length")
    here.status(state="terminated", reason=says("403", "queue-length"))


@pytest.mark.parametrize("query, idle_s", [("", 30), ("?heartbeat=0", 30), ("?heartbeat=100", 100)])
def test_tcp_keep_alive_ends_a_silent_line_no_sooner_than_its_heartbeats(here, peer, query, idle_s):
    def timer_s():
        """The kernel shows when it will send its first probe."""
        for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
            _, _, remote, state, _, timer, *_ = line.split()
            if remote.endswith(f":{peer.port:04X}") and state == "01" and timer.startswith("02:"):
                return int(timer[3:], 16) / os.sysconf("SC_CLK_TCK")
        return 0

    here.shovel(src_uri=peer.uri(query), dest_queue="out")
    until(lambda: idle_s / 3 < timer_s() <= idle_s, lambda: f"the first probe is due in {timer_s()} s")


def test_a_uri_without_a_host_may_name_another_vhost_here(here):
    with Site(here.broker, here.vhost + "/other") as other:
        here.fill("q", [b"m"])
        here.shovel(dest_uri=f"amqp:///{here.vhost}%2Fother", dest_queue="q")
        assert other.bodies("q", 1) == [b"m"]


def test_each_scheme_has_its_default_port(own):
    """The shim stops these connections before they begin."""
    here = own()
    here.declare("q", RETRIES)
    here.fill("q", [b"m"])
    for scheme, port in ("amqp", 5672), ("amqps", 5671), ("http", 80), ("https", 443):
        here.shovel(dest_uri=f"{scheme}://localhost")
        until(lambda: f"127.0.0.1 {port}" in here.broker.connects("stopped"), f"{scheme} does not use {port}")


def test_S21_declaring_takes_the_tag_policymaker(here):
    here.declare("q")
    for tags, status in ("management", 403), ("monitoring", 403), ("policymaker", 201):
        assert here.try_shovel(login=here.user(tags, tags), dest_queue="out").status == status
    here.status(state="running")


@pytest.mark.parametrize("right", ["read", "write", "configure"])
def test_S21_a_local_end_has_the_rights_of_its_declarer_at_each_start(here, right):
    here.fill("q", [b"m"])
    login = here.user("maker", "policymaker", **{right: "^$"})
    assert here.try_shovel(login=login, dest_queue="out").status == 403
    here.user("maker", "policymaker")
    here.shovel(login=login, dest_queue="out")
    assert here.bodies("out", 1) == [b"m"]

    here.user("maker", "policymaker", read="^$")
    here.delete("shovels/vhost/{}/s/restart")
    here.status(state="terminated", reason=says("access"))
    here.user("maker", "policymaker", configure="^$")   # Both queues exist now.
    here.fill("q", [b"again"])
    assert here.bodies("out", 1) == [b"again"]


def test_S21_a_link_does_not_outlive_its_declarer_or_reach_a_foreign_vhost(here):
    with Site(here.broker) as foreign:
        foreign.fill("q", [b"private"])
        login = here.user("leaver", "policymaker")
        assert here.try_shovel(login=login, src_uri=f"amqp:///{foreign.vhost}", dest_queue="out").status == 403
        here.shovel(login=login, dest_queue="out")
        here.status(state="running")
        here.delete("users/leaver")
        here.status(state="terminated", reason=says("leaver"))
        foreign.holds("q", 1)


def test_S22_only_parameters_and_exports_show_a_password(here, there, web):
    good, wrong = there.user("carrier", password="right-hush"), "carrier:wrong-hush"
    here.declare("hooks", RETRIES)
    here.fill("q", [b"m"])
    here.shovel(dest_uri=there.uri(login=good), dest_queue="out", dest_add_forward_headers=True)
    here.shovel("refused", src_uri=[there.uri(login=wrong)], dest_queue="out")
    here.shovel("tls", src_uri=f"amqps://localhost:{free_port()}?password=key-hush", dest_queue="out")
    here.shovel("hook", src_queue="hooks", dest_uri=web.uri("/?token=query-hush", "u:basic-hush@localhost"),
                dest_http_secret="signing-hush")
    here.upstream("u", there.uri(login=wrong))
    here.policy(federation_upstream="u")
    here.status("refused", state="terminated")
    here.status("tls", state="terminated")
    shown = {"message": str(there.take("out", 1)), "metrics": here.broker.request("GET", "/metrics").text,
             "refusal": here.try_shovel("bad", dest_uri=f"amqp://{wrong}@localhost:x/a/b").text}
    for path in ("shovels", "federation-links", "connections", "consumers", "audit",
                 *(f"shovels/vhost/{{}}/{name}" for name in ("s", "refused", "tls", "hook"))):
        shown[path] = json.dumps(here.get(path))
    shown["log"] = here.broker.log()
    assert not {where: text for where, text in shown.items() if "hush" in text}
    for path in "parameters/shovel/{}/s", "definitions", "definitions/{}":
        assert "right-hush" in json.dumps(here.get(path))


@pytest.fixture
def secure(own, folder):
    """A broker with TLS whose certificate is for good.test. The one for old.test has expired."""
    authority, port = Authority(folder), free_port()
    cert, key = authority.sign("server", "server", "DNS:good.test")
    os.mkdir(authority.path("names"))
    authority.sign("names/old.test", "old", "DNS:old.test", days=-1)
    site = own("--amqps-port", str(port), "--tls-cert", cert, "--tls-key", key, "--tls-ca", authority.cert,
               "--tls-sni-dir", authority.path("names"), "--tls-verify", "peer", "--tls-user-from", "common_name")

    def uri(host, query, login="guest:guest@"):
        return f"amqps://{login}{host}:{port}/{site.vhost}?{query}"

    return authority, site, uri


def test_S23_tls_is_verified_and_the_error_names_the_fault(here, secure):
    authority, site, uri = secure
    trusting = "cacertfile=" + authority.cert
    for host in "good.test", "other.test", "old.test":
        here.broker.resolve(host, "127.0.0.1")
    faults = {"issuer|self.signed": uri("good.test", ""), "mismatch": uri("other.test", trusting),
              "address mismatch": uri("127.0.0.1", trusting), "expired": uri("old.test", trusting),
              "missing.pem": uri("good.test", "cacertfile=" + authority.path("missing.pem"))}
    for fault, address in faults.items():
        here.shovel(dest_uri=address, dest_queue="out")
        here.status(state="terminated", reason=says(fault))
    assert not site.queues()
    for address in (uri("good.test", trusting + "&verify=verify_peer&fail_if_no_peer_cert=true"),
                    uri("127.0.0.1", trusting + "&server_name_indication=good.test"),
                    uri("other.test", "verify=verify_none")):
        here.shovel(dest_uri=address, dest_queue="out")
        here.fill("q", [body := os.urandom(300_000)])
        assert site.bodies("out", 1) == [body]
        here.holds("q", 0)


def test_S23_the_systems_authorities_are_trusted_and_a_certificate_logs_in(own, secure):
    authority, site, uri = secure
    site.user("carrier")
    cert, key = authority.sign("client", "carrier")
    subprocess.run(["openssl", "pkey", "-in", key, "-aes128", "-passout", "pass:open sesame", "-out", key + ".locked"],
                   check=True)
    here = own(SSL_CERT_FILE=authority.cert)
    here.broker.resolve("good.test", "127.0.0.1")
    here.fill("q", [b"m"])
    here.shovel(dest_queue="out", dest_uri=uri(
        "good.test", f"auth_mechanism=external&certfile={cert}&keyfile={key}.locked&password=open%20sesame", login=""))
    assert site.bodies("out", 1) == [b"m"]
    assert "carrier" in [connection["user"] for connection in site.get("connections")]
