"""A token shares nothing with a local user of its name, and owns no link or schedule.

Run it with `tools/test conformance/security/access_tokens.py`.
"""
import pytest

from harness import quote, until
from harness.wire import Delivery, short
from token_rig import FIXTURES, connect, publish, refusal

pytestmark = pytest.mark.clients
globals().update(FIXTURES)

POLICYMAKER = "tag:policymaker configure:*/* write:*/* read:*/*"
SHOVEL = {"value": {"src-uri": "amqp://", "src-queue": "q", "dest-uri": "amqp://", "dest-queue": "copy"}}
OWNED = {"parameters/shovel/%2F/s": SHOVEL,
         "parameters/federation-upstream/%2F/u": {"value": {"uri": "amqp:///%2F"}},
         "schedules/%2F/s": {"cron": "@yearly", "routing_key": "q", "payload": "SECRET"}}


@pytest.fixture
def twin(site):
    """The broker has the queue q, and the local policymaker "operator", whose name the tokens have too."""
    site.ready(link_allowed_hosts="127.0.0.1").user("operator", "policymaker")
    site.api("queues/%2F/q", {"durable": True, "arguments": {"x-delayed-retry-min": 1000}}, "PUT")
    return site


def local(site, path, method="GET", body=None):
    return site.request(method, "/api/" + path, body, login="operator:secret")


def owners(site):
    exported = site.api("definitions")
    return [row["tarry_owner"] for rows in exported.values() if isinstance(rows, list) for row in rows
            if "tarry_owner" in row]


@pytest.mark.parametrize("auth", ["oauth", None])
def test_namesakes_neither_see_nor_close_each_others_connections(twin, auth):
    def call(*request):
        return twin.call(twin.token(POLICYMAKER), *request) if auth else local(twin, *request)

    clients = {"oauth": twin.client(), None: connect(twin, "secret", "operator")}
    for client in clients.values():
        client.consume(1, "q")
    for path in "connections", "channels", "connections/username/operator", "vhosts/%2F/connections":
        assert [row.get("auth") for row in call(path).body] == [auth], path
    assert [row["channel_details"].get("auth") for row in call("consumers").body] == [auth]
    assert call("overview").body["object_totals"]["connections"] == 1
    [other] = [row for row in twin.api("connections/username/operator") if row.get("auth") != auth]
    name = quote(other["name"])
    for path in f"connections/{name}", f"connections/{name}/channels", f"channels/{name}%20(1)":
        assert call(path).status == 403
    assert call("connections/" + name, "DELETE").status == 403
    assert call("connections/username/operator", "DELETE").status == 204
    clients[auth].refused(320, connection=True)
    clients[other.get("auth")].sync()


def test_deleting_the_local_user_leaves_the_tokens_connection(twin):
    by_token, by_password = twin.client(), connect(twin, "secret", "operator")
    twin.api("users/operator", None, "DELETE")
    by_password.refused(320, connection=True)
    assert by_token.temp()
    twin.api("connections/username/operator", None, "DELETE")
    by_token.refused(320, connection=True)


def test_namesakes_share_no_vhost_audit_entry_or_tag(twin):
    twin.api("vhosts/shop", {}, "PUT")
    token = twin.token("tag:management tag:impersonator configure:shop/* read:shop/*")
    client = connect(twin, token, vhost="shop")
    client.declare(1, "q")
    client.call(1, 50, 30, b"\0\0" + short("q") + b"\0", (50, 31))
    assert twin.call(token, "queues/shop/q/contents", "DELETE").status == 204
    assert local(twin, "queues/%2F/q/contents", "DELETE").status == 204
    assert "closed: 530" in refusal(connect, twin, token, "operator")
    assert "closed: 530" in refusal(connect, twin, "secret", "operator", vhost="shop")
    until(lambda: len(twin.api("audit?action=purge")["items"]) == 3, "the purges are recorded")
    for rows, expected in ((twin.call(token, "audit?action=purge").body, [("operator", "shop", "oauth")] * 2),
                           (local(twin, "audit?action=purge").body, [("operator", "/", None)])):
        assert [(row["user"], row["vhost"], row.get("auth")) for row in rows["items"]] == expected
    assert [row["name"] for row in twin.call(token, "vhosts").body] == ["shop"]
    assert [row["name"] for row in local(twin, "vhosts").body] == ["/"]
    for tags, client in (("", connect(twin, "secret", "operator")), ("impersonator", twin.client())):
        twin.user("operator", tags)
        client.send("", "q", b"m", 1 << 4, short("other"))
        client.refused(406, "user_id")


def test_a_token_does_not_see_the_secrets_of_its_namesake(twin):
    hook = {"value": {"src-uri": "amqp://", "src-queue": "q", "dest-uri": twin.provider.issuer + "/SECRET"}}
    for path, body in (OWNED | {"parameters/shovel/%2F/s": hook}).items():
        assert local(twin, path, "PUT", body).status == 201
    for path in "parameters", "parameters/shovel/%2F/s", "shovels", "shovels/vhost/%2F/s", "schedules/%2F/s":
        until(lambda: "SECRET" in local(twin, path).text, "the owner sees the secret in " + path)
        answer = twin.call(twin.token(POLICYMAKER), path)
        assert answer.status == 200 and "SECRET" not in answer.text, path


def test_only_an_administrator_names_an_owner_and_a_token_needs_one(twin):
    administrator, policymaker = twin.token(), twin.token(POLICYMAKER)
    for path, body in OWNED.items():
        for token, query, status, cause in (
                (administrator, "", 403, "?owner="), (policymaker, "", 403, "end with the token"),
                (policymaker, "?owner=operator", 403, "only an administrator"),
                (administrator, "?owner=nobody", 400, "no local user"), (administrator, "?owner=", 400, "owner")):
            answer = twin.call(token, path + query, "PUT", body)
            assert answer.status == status and cause in answer.text, (path, query, answer.text)
        assert local(twin, path + "?owner=guest", "PUT", body).status == 403
        assert twin.call(administrator, path + "?owner=operator", "PUT", body).status == 201
        assert twin.call(policymaker, path, "PUT", body).status == 403
    assert owners(twin) == ["operator"] * 3
    for path in OWNED:
        assert twin.call(policymaker, path, "DELETE").status == 204


def test_the_named_owner_needs_the_tag_and_the_rights(twin):
    twin.user("untagged")
    twin.api("users/outsider", {"password": "secret", "tags": "policymaker"}, "PUT")
    statuses = {(path, owner): twin.call(twin.token(), f"{path}?owner={owner}", "PUT", body).status
                for path, body in OWNED.items() for owner in ("untagged", "outsider")}
    assert set(statuses.values()) == {403}, statuses


def test_a_link_follows_its_owner_even_if_local_users_cannot_log_in(twin):
    twin.reload(auth_backends="oauth")
    token, client = twin.token(), twin.client()
    client.declare(1, "copy")
    client.consume(1, "copy")
    assert twin.call(token, "parameters/shovel/%2F/s?owner=operator", "PUT", SHOVEL).status == 201
    publish(client, "", "q")
    assert client.next(Delivery).body == b"m"
    assert twin.call(token, "permissions/%2F/operator", "DELETE").status == 204
    until(lambda: "owner lacks a right" in twin.call(token, "shovels").text, "the shovel stops")


@pytest.mark.parametrize("route", ["definitions", "definitions/%2F"])
def test_an_import_by_a_token_needs_an_owner_for_each_link_and_schedule(twin, route):
    token = twin.token()
    for path, body in OWNED.items():
        twin.api(path, body, "PUT")
        exported = twin.api(route)
        twin.api(path, None, "DELETE")
        nameless = {name: [{key: value for key, value in row.items() if key != "tarry_owner"} for row in rows]
                    for name, rows in exported.items() if isinstance(rows, list)}
        status, answer = twin.call(token, route, "POST", nameless)
        assert status == 403 and "has no tarry_owner" in answer["reason"] and not owners(twin)
        for definitions, query, owner in ((nameless, "?owner=operator", "operator"), (exported, "", "guest"),
                                          (exported, "?owner=operator", "guest")):
            assert twin.call(token, route + query, "POST", definitions).status == 204
            assert owners(twin) == [owner]
            twin.api(path, None, "DELETE")


def test_a_replay_obeys_the_keys_of_the_scopes(twin):
    twin.client().declare(1, "log", {"x-queue-type": "stream"})
    for write, key, allowed in (("*/*/eu.*", {}, False), ("*/*/eu.*", {"routing_key": "us.1"}, False),
                                ("*/*/eu.*", {"routing_key": "eu.1"}, True), ("*/*/*", {}, True), ("*/*", {}, True)):
        status, answer = twin.call(twin.token("tag:management read:*/* write:" + write), "queues/%2F/log/replay",
                                   "POST", {"exchange": "amq.topic", **key})
        assert status < 300 if allowed else status == 403 and "topic" in answer["reason"], (write, key, answer)


def test_a_fault_goes_back_only_if_its_token_could_use_the_queue(twin):
    client = twin.client("configure:*/own write:*/own read:*/own")
    client.declare(1, "own")
    client.bind("own", client.exchange("own", "fanout"))
    client.send_headers("own", "", {"NServiceBus.FailedQ": "q"})
    assert client.depth(1, "own") == 1
    answer = twin.api("messages/%2F/retry", {"filter": {"stored_in": "own"}})
    assert answer["affected"] == 0 and "target" in answer["summary"]
    reader = twin.client("write:*/own read:*/q")
    reader.send_headers("own", "", {"NServiceBus.FailedQ": "q"})
    assert reader.depth(1, "own") == 2
    assert twin.api("messages/%2F/retry", {"filter": {"queue": "q"}})["affected"] == 1
    until(lambda: client.depth(1, "q") == 1, "the reader's fault is back")
