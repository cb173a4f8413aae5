"""tarrymqctl with OAuth: check_oauth, a token as the password, --owner, and the keys of RabbitMQ and LavinMQ.

Run it with `tools/test conformance/security/oauth_tools.py`.
"""
import json
import os
import re
import subprocess
import tomllib

import pika
import pytest

from harness import Broker, until
from harness.broker import CTL
from harness.identity_provider import DISCOVERY, IdentityProvider, bearer, scopes

pytestmark = pytest.mark.clients

SHOVEL = {"src-uri": "amqp://", "src-queue": "a", "dest-uri": "amqp://", "dest-queue": "b"}


@pytest.fixture(scope="module")
def provider():
    with IdentityProvider() as running:
        yield running


@pytest.fixture(scope="module")
def site(provider):
    with Broker(None, *provider.flags) as broker:
        yield broker


def ctl(broker, *words, token=None, given=b"", status=0):
    """Returns the output and the errors, which must have no token."""
    done = subprocess.run([CTL, *(["-P", str(broker.http)] if broker else []), *words], input=given, timeout=120,
                          capture_output=True, env={**os.environ, **({"TARRYMQCTL_PASSWORD": token} if token else {})})
    out, errors = done.stdout.decode(), done.stderr.decode()
    assert done.returncode == status and "eyJ" not in out + errors, (words, out, errors)
    return out, errors


def report(broker, token, login=None):
    words = "check_oauth", "--token", "-", "--format", "json"
    return json.loads(ctl(broker, *words, given=token.encode(), token=login)[0])["token"]


def test_check_oauth_says_what_a_token_allows(site, provider):
    assert re.findall(r"(?m)^(\w+) +(\w+)", ctl(site, "check_oauth")[0]) == [
        ("ok", "settings"), ("ok", "rights"), ("ok", "discovery"), ("ok", "keys"), ("ok", "pages")]
    token = provider.token(sub="a\x1b[2J", scope=scopes("read:%2F/a*") + " rabbitmq.write:*/*", exp=4102444800)
    out, _ = ctl(site, "check_oauth", "--token", "-", given=token.encode())
    for line in "user +a", "expires +2100-01-01", r"allows +read:%2F/a\*", "vhost +/", "ignored .*rabbitmq.write":
        assert re.search(line, out) and "\x1b" not in out, out
    assert report(site, token)["scopes"] == ["read:%2F/a*"]


def test_check_oauth_says_why_a_token_is_of_no_use(site, provider):
    for token, cause in ((provider.token(aud="account"), "token: .*audience"), ("opaque", "token: .*not a signed JWT"),
                         (provider.token(seconds=-100), "token: .*expired"), (provider.token(scope=""), "scopes: "),
                         (provider.token(more="x" * 20000), "token: .*the limit")):
        out, errors = ctl(site, "check_oauth", "--token", "-", "-f", "json", given=token.encode(), status=1)
        assert re.match("tarrymqctl: " + cause, errors) and json.loads(out)["ok"] is False


def test_check_oauth_names_the_first_fault(broker):
    assert "settings: oauth_issuer is not set" in ctl(broker.start(), "check_oauth", status=1)[1]
    with IdentityProvider() as provider:
        provider.answers[DISCOVERY] = 500, b""
        with Broker(None, *provider.flags) as other:
            out, errors = ctl(other, "check_oauth", "--token", "-", given=provider.token().encode(), status=1)
    assert out.count("FAILED") == 2 and re.fullmatch("tarrymqctl: discovery: .*500.*\n", errors)


def test_a_token_is_read_as_people_save_it(site, provider, tmp_path):
    token, file = provider.token(), tmp_path / "token"
    answer = json.dumps({"id_token": provider.token(aud="pages"), "access_token": token}, indent=2)
    texts = (token + "\n", f'"{token}"\n', f" '{token}' ", "bearer " + token, f'"Authorization: Bearer {token}"',
             answer, json.dumps({"accessToken": token}))
    encoded = [(text + "\r\n").encode(code) for text in (token, answer) for code in ("utf-8-sig", "utf-16")]
    for content in *map(str.encode, texts), *encoded:
        file.write_bytes(content)
        assert "valid for user 'operator'" in ctl(site, "check_oauth", "--token", file)[0]
    for content, cause in (("", "no token"), ("null\n", "no token"), ("x" * 200_000, "too large"),
                           ('{"error": "invalid_client"}', "access_token"), (answer[:-9], "access_token")):
        file.write_text(content)
        assert cause in ctl(site, "check_oauth", "--token", file, status=2)[1]
    assert "Is a directory" in ctl(site, "check_oauth", "--token", tmp_path, status=2)[1]


def test_a_token_on_the_command_line_is_not_repeated(site, provider):
    token = provider.token()
    assert "not the token" in ctl(site, "check_oauth", "--token", token, status=2)[1]
    assert "opaque" not in ctl(site, "check_oauth", "--token=opaque", status=2)[1]
    for words in ["check_oauth", token], ["check_oauth", "--token", "Bearer", token], ["status", "--token=" + token]:
        assert ctl(site, *words, status=2)[1]


def test_a_broker_without_the_route_is_named(site):
    uri = "--uri", f"http://127.0.0.1:{site.http}/api/absent"
    assert "does not support check_oauth" in ctl(None, *uri, "check_oauth", status=1)[1]
    assert "does not support --owner" in ctl(None, *uri, "add_shovel", "s", "--owner", "guest", status=1)[1]


def test_a_token_is_a_password(site, provider):
    large = provider.token(more="x" * 11500)
    assert 15500 < len(large) <= 16384
    for token, words in (large, []), (provider.token() + "\r\n", []), (provider.token(), ["--user="]):
        assert "guest" in ctl(site, *words, "list_users", token=token)[0]
    for claims, cause in (({"seconds": -100}, "refused the token"), ({"scope": scopes("read:*/*")}, "has no tag"),
                          ({"scope": scopes("tag:management")}, "permission denied for the token")):
        errors = ctl(site, "list_users", token=provider.token(**claims), status=4)[1]
        assert cause in errors and "guest" not in errors
    assert "no user's password" in ctl(site, "authenticate_user", "guest", provider.token(), status=4)[1]


def test_a_token_names_an_owner(site, provider):
    token = provider.token(sub="guest")
    ctl(site, "add_vhost", "owned", token=token)
    assert site.api("vhosts/owned/permissions") == []
    ctl(site, "add_user", "links", "secret", "--tags", "policymaker", token=token)
    ctl(site, "-p", "owned", "set_permissions", "links", ".*", ".*", ".*", token=token)
    file = json.dumps({"parameters": [{"component": "shovel", "name": "imported", "value": SHOVEL}]}).encode()
    for words in (["add_shovel", "s", "--src-queue", "a", "--dest-queue", "b"], ["import_definitions", "-"],
                  ["add_federation_upstream", "u", "amqp:///owned"], ["schedule_set", "s", "@yearly", "--queue", "a"],
                  ["set_parameter", "shovel", "p", json.dumps(SHOVEL)]):
        assert "--owner" in ctl(site, "-p", "owned", *words, token=token, given=file, status=4)[1]
        ctl(site, "-p", "owned", *words, "--owner", "links", token=token, given=file)
    exported = site.api("definitions/owned")
    assert [one["tarry_owner"] for one in exported["parameters"] + exported["schedules"]] == ["links"] * 5


def test_a_move_refuses_a_token_before_it_changes_anything(site, provider, broker):
    broker.start().api("vhosts/old", {}, "PUT")
    words = "move_from", broker.url.removesuffix("/%2F"), "--management", f"http://127.0.0.1:{broker.http}"
    assert "local administrator" in ctl(site, *words, token=provider.token(), status=4)[1]
    assert "dry run" in ctl(site, *words, "--dry-run", token=provider.token())[0]
    assert site.request("GET", "/api/vhosts/old").status == 404


def test_waiting_messages_migrate_with_a_token(site, provider):
    token = provider.token()
    ctl(site, "declare_queue", "work", "--arguments", '{"x-delayed-retry-min": 1000}', token=token)
    ctl(site, "declare_queue", "wait", token=token)
    ctl(site, "publish", "wait", "m", "--properties", '{"expiration": "3600000"}', token=token)
    source = site.url.replace("guest:guest", "any:" + provider.token(more="x" * 6000))
    ctl(site, "migrate_waiting", "work", "--wait-queue", "wait", "--from", source, token=token)
    until(lambda: site.api("queues/%2F/work")["messages_delayed"] == 1, "the message waits here")


def test_the_lists_tell_a_token_from_its_namesake(site, provider):
    token = provider.token(sub="twin")
    ctl(site, "add_user", "twin", "secret")
    ctl(site, "set_policy", "local", "^none$", '{"max-length": 1}')
    ctl(site, "set_policy", "remote", "^none$", '{"max-length": 1}', token=token)
    until(lambda: re.search("twin +oauth", ctl(site, "audit", "remote")[0]), "the audit record names the token")
    assert "twin (oauth) " in ctl(site, "timeline", "remote")[0]
    assert "auth" not in ctl(site, "audit", "local")[0] + ctl(site, "timeline", "local")[0]
    with pika.BlockingConnection(pika.URLParameters(site.url.replace("guest:guest", "any:" + token))) as connection:
        connection.channel()
        for command in "list_connections", "list_channels":
            until(lambda: re.search("twin .* oauth", ctl(site, command)[0]), command + " names the token")
        assert "close" not in ctl(site, "delete_user", "twin")[1]
        assert connection.channel().is_open


def converted(folder, text):
    """Returns a broker with the converted settings, the settings and the remarks."""
    toml, remarks = ctl(None, "convert_config", "-", given=text.encode())
    (folder / "own.toml").write_text(toml)
    return Broker(folder, "--config", str(folder / "own.toml"), "--bind", "127.0.0.1"), tomllib.loads(toml), remarks


def test_the_keys_of_rabbitmq_give_the_same_rights(provider, tmp_path):
    broker, settings, remarks = converted(tmp_path, f"""
        auth_backends.1 = rabbit_auth_backend_oauth2
        auth_oauth2.issuer = {provider.issuer}
        auth_oauth2.resource_server_id = mq
        auth_oauth2.additional_scopes_key = roles realm_access.roles
        auth_oauth2.preferred_username_claims.10 = email
        auth_oauth2.preferred_username_claims.2 = name
        auth_oauth2.algorithms.1 = HS256
        auth_oauth2.algorithms.2 = RS256
        auth_oauth2.https.peer_verification = verify_none
        auth_oauth2.scope_aliases.dev = mq.tag:management tag:administrator mq.tag:other mq.read:*/% mq.read://a
        auth_oauth2.scope_aliases.1.alias = api://cn=a;b.c
        auth_oauth2.scope_aliases.1.scope = mq.read:%2F/{{name}},x=*
        auth_oauth2.resource_servers.1.id = second
        management.oauth_enabled = true
        management.oauth_client_id = pages
        management.oauth_client_secret = hidden""")
    for cause in "HS256 is not", "always verified", "'tag:administrator' is left", "one resource", "oauth_pages_url":
        assert cause in remarks
    assert "only for services" in remarks and settings["oauth_additional_scopes_keys"] == "roles,realm_access.roles"
    assert "hidden" not in remarks and settings["oauth_client_secret"] == "hidden"
    token = provider.token(aud="mq", name="n", email="e", roles=["dev"], realm_access={"roles": ["api://cn=a;b.c"]})
    with broker:
        shown = report(broker, token, login=token)
        assert (shown["user"], shown["scopes"]) == ("n", ["tag:management", "read:%2F/n%2Cx%3D*"])
        assert broker.request("GET", "/api/whoami").status == 401
        for probe in ["ping", "--no-login"], ["check", "alive"], ["check", "ready"]:   # those of the image
            ctl(broker, "--user", "", *probe)


def test_without_an_issuer_the_log_names_it(provider, tmp_path):
    (tmp_path / "key.pem").write_text(provider.key.pem())
    broker, _, remarks = converted(tmp_path, f"""
        auth_backends.1 = oauth2
        auth_oauth2.resource_server_id = tarrymq
        auth_oauth2.default_key = first
        auth_oauth2.signing_keys.first = {tmp_path}/key.pem""")
    assert re.fullmatch("auth_oauth2.issuer: no token works until you set oauth_issuer.*\n.*only for services.*\n",
                        remarks)
    with broker:
        assert broker.request("GET", "/api/whoami", headers=bearer(provider.token())).status == 401
        broker.logged(f"its issuer .*{provider.issuer}")
    broker.flags += provider.flags
    with broker:
        assert broker.request("GET", "/api/whoami", headers=bearer(provider.token())).status == 200


def test_the_keys_of_lavinmq_give_the_same_rights(provider, tmp_path):
    broker, _, remarks = converted(tmp_path, f"""
        [main]
        auth_backends = local, oauth
        [oauth]
        issuer = {provider.issuer}/
        audience = mq
        preferred_username_claims = name, email
        client_id = pages
        mgmt_base_url = http://localhost:1/mq""")
    with broker:
        shown = report(broker, provider.token(aud="mq", email="e", scope="read:*/*"))
        assert (shown["user"], shown["scopes"]) == ("e", ["read:*/*"])
        assert re.fullmatch("oauth: here, the claim scope counts only for services.*\n", remarks)
        assert "http://localhost:1/mq/oauth/callback" in ctl(broker, "check_oauth")[0]
