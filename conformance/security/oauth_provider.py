"""The provider's keys and troubles, and the settings.
Run it with `tools/test conformance/security/oauth_provider.py`."""
import json
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from harness import until
from harness.certificates import Authority, self_signed
from harness.identity_provider import DISCOVERY, KEYS, IdentityProvider, Key
from link_peers import Proxy
from token_rig import FIXTURES, LOGIN_REFUSED, MAPPED, connect, new_site, publish, refusal, renew

pytestmark = pytest.mark.clients
globals().update(FIXTURES)

NONSENSE: tuple = (
    ((503, {}), "status 503"), ((200, b"<html>"), "not a JSON object"), ((302, b"", {"Location": "/else"}), "redirect"),
    ((200, b"[" * 100_000), "not a JSON object"), ((200, {"keys": "x" * (2 << 20)}), ""), (b"\0\xff\r\n\r\n", ""),
    (b"", ""), (b"HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n{", ""), ((200, {"issuer": 1, "keys": [1, [], {}]}), ""),
    ((200, b'{"keys":' + b"[" * 60_000 + b"]" * 60_000 + b"}"), ""))


def problem(site):
    """Has the broker ask the provider again, and returns the first thing that is wrong, or ""."""
    return next((step["text"] for step in site.api("auth/check_oauth", {})["steps"] if not step["ok"]), "")


def reports(site, cause):
    until(lambda: (text := problem(site)) and cause in text, lambda: f"{cause!r} is not in {problem(site)!r}")


def recovers(site):
    until(lambda: not problem(site), lambda: problem(site))


def serves_local_users(site):
    client = connect(site, "guest", "guest")
    publish(client, "", queue := client.temp())
    assert client.get(queue).body == b"m" and site.api("whoami")["name"] == "guest"


def test_a19_discovery_must_name_the_issuer_and_a_safe_address(site):
    provider, right = site.provider, dict(site.provider.discovery)
    provider.discovery["issuer"] += "/other"
    site.start().logged("it names the issuer '.*/other'")
    site.refuses(site.token(), "keys cannot be fetched")
    provider.discovery = right | {"jwks_uri": f"http://{MAPPED}:{provider.port}{KEYS}"}
    reports(site, "is not an https URL")
    assert not provider.requests[KEYS]
    provider.discovery = right
    recovers(site)
    site.admits(site.token())


def test_a19_an_address_of_the_keys_replaces_discovery(site):
    site.ready(oauth_jwks_uri=site.provider.issuer + KEYS + "?p=1").admits(site.token())
    assert site.provider.last == {KEYS: {"p": "1"}}


def test_a19_key_files_replace_the_provider(site):
    rsa, curve, certified = site.provider.key, Key("curve", "ES384"), Key("certified")
    certificate, private = self_signed(site.dir)
    certified.private = load_pem_private_key(Path(private).read_bytes(), None)
    site.ready(oauth_key_files=["certified=" + certificate, "curve=" + site.file("curve.pem", curve.pem())])
    site.admits(site.token(key=certified))
    site.admits(site.token(key=curve))
    site.refuses(site.token(), "'first' is unknown")
    for encoding, end in (("utf-8", "\n"), ("utf-8-sig", "\r\n"), ("utf-16", "\r\n")):
        for key, text in ((rsa, rsa.pem()), (certified, Path(certificate).read_text()), (rsa, json.dumps(rsa.jwk())),
                          (curve, json.dumps({"keys": [curve.jwk()]}, indent=1))):
            site.reload(oauth_key_files=site.file("key", text.replace("\n", end).encode(encoding)))
            site.admits(site.token(key=key))
    assert not site.provider.requests


def test_a20_keys_are_fetched_again_after_their_max_age(site):
    site.provider.max_age = 1
    client, successor = site.ready().client(), Key("successor")
    site.provider.keys = [successor.jwk()]
    site.logged("may have the keys 'successor'")
    site.admits(site.token(key=successor))
    site.refuses(site.token(), "'first' is unknown")
    client.sync()
    site.provider.stop()
    site.logged("the known keys stay valid")
    site.admits(site.token(key=successor))


def test_a20_the_broker_starts_without_the_provider_and_keeps_trying(site):
    site.provider.stop()
    serves_local_users(site.start())
    site.refuses(site.token(), "keys cannot be fetched")
    site.provider.start()
    site.logged("may have the keys")
    site.admits(site.token())


def test_a21_unknown_keys_cause_one_fetch_for_all_logins(site):
    provider, new, began = site.ready().provider, Key("new"), time.monotonic()
    provider.keys.append(new.jwk())
    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(site.admits, [site.token(key=new)] * 4)) == ["operator"] * 4
    for number in range(30):
        assert refusal(connect, site, site.token(key=new, header={"kid": str(number)})) == LOGIN_REFUSED
    assert 2 <= provider.requests[KEYS] <= 2 + (time.monotonic() - began) // 30


def test_a21_a_login_gives_up_before_the_fetch_does(site):
    site.ready().provider.answering.clear()
    assert refusal(site.client, key=Key("new")) == LOGIN_REFUSED
    site.logged("refused: .*the provider has not answered yet")


@pytest.mark.alone   # The others must be served within the 5 s for which the login waits.
def test_a21_a_slow_provider_holds_up_only_unknown_keys(site):
    site.ready(workers=1).provider.answering.clear()
    site.provider.keys.append((new := Key("new")).jwk())
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(site.client, key=new)
        until(lambda: site.provider.requests[KEYS] == 2, "the broker asks for the key")
        serves_local_users(site)
        site.admits(site.token())
        site.refuses("ey.a.b", "malformed")
        site.provider.answering.set()
        assert waiting.result().temp()


def test_a22_only_keys_for_signatures_count_and_a_wrong_list_changes_nothing(site):
    plain, signing, sealing, weak = Key("plain"), Key("signing"), Key("sealing"), Key("weak", "RS256", 1024)
    site.provider.keys = [None, {"kty": "oct", "kid": "mac", "k": "AAAA"}, sealing.jwk(use="enc"), weak.jwk(),
                          plain.jwk(kid="broken", x="AAAA"), plain.jwk(), signing.jwk(use="sig", alg="ES256")]
    site.ready().admits(site.token(key=signing))
    for key in sealing, weak:
        site.refuses(site.token(key=key), "the known keys are 'plain', 'signing'")
    for answer, cause in (({"key": [sealing.jwk()]}, "no list named 'keys', only 'key'"), ({"keys": [1]}, "no usable")):
        site.provider.answers[KEYS] = 200, answer
        reports(site, cause)
        site.logged(cause)
        site.admits(site.token(key=plain))


def test_a_key_that_a_valid_list_lacks_is_withdrawn_even_if_no_other_is_usable(site):
    key = site.ready().provider.key
    for keys, cause in (([{"kty": "OKP", "kid": "new"}], "its type is 'OKP'"), ([], "is empty"),
                        ([key.jwk(key_ops=["encrypt"])], "key_ops")):
        site.provider.keys = keys
        reports(site, cause)
        site.refuses(site.token(), "'first' is unknown")
        site.provider.keys = [key.jwk(key_ops=["verify"])]
        recovers(site)
        site.admits(site.token())


def test_the_check_names_the_steps_that_kubernetes_and_entra_id_need(site):
    site.provider.answers[DISCOVERY] = 403, {}
    reports(site.start(), "or set oauth_key_files")
    site.reload(oauth_key_files=site.file("key.pem", site.provider.key.pem()))
    token = site.token(sub="system:serviceaccount:shop:worker", scope=None)
    assert "add 'sub' to" in site.api("auth/check_oauth", {"token": token})["token"]["ignored"][0]
    site.refuses(site.token(iss="https://sts.windows.net/tenant/"), "requestedAccessTokenVersion")
    site.reload('[oauth.aliases]\n"system:serviceaccount:shop:worker" = "read:*/*"', oauth_additional_scopes_keys="sub",
                oauth_key_files=site.dir + "/key.pem")
    connect(site, token).close()


def test_a23_the_providers_certificate_is_verified(folder):
    authority = Authority(folder)
    with new_site(tls=authority.sign("wrong", "wrong", "IP:127.0.0.2")) as site:
        reports(site.start(), "oauth_ca names the authorities")
        site.reload(oauth_ca=authority.cert)
        reports(site, "certificate")
        assert not site.provider.requests
        site.provider.stop()
        site.provider.tls = authority.sign("right", "right", "IP:127.0.0.1")
        site.provider.start()
        recovers(site)
        site.admits(site.token())


class Tunnels(Proxy):
    head = b""

    def serve(self, line: socket.socket) -> None:
        self.head = line.recv(1 << 16)
        line.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
        super().serve(line)


@pytest.mark.parametrize("host", [MAPPED, "127.0.0.1"], ids=["elsewhere", "here"])
def test_a23_the_proxy_of_the_environment_is_used_for_other_machines(folder, host):
    authority = Authority(folder)
    with new_site(tls=authority.sign("p", "p", "IP:127.0.0.1,IP:::ffff:127.0.0.1"), host=host) as site:
        proxy = Tunnels(site.provider.port)
        try:
            site.environment["https_proxy"] = f"http://a:b@127.0.0.1:{proxy.port}"
            site.ready(oauth_ca=authority.cert).admits(site.token())
        finally:
            proxy.close()
        if host == MAPPED:
            assert proxy.head.startswith(f"CONNECT {host}:{site.provider.port} ".encode())
            assert b"Proxy-Authorization: Basic YTpi" in proxy.head
        else:
            assert not proxy.head


@pytest.mark.parametrize("path", [DISCOVERY, KEYS], ids=["discovery", "keys"])
def test_nonsense_at_the_start_and_later_changes_nothing(site, path):
    site.provider.answers[path] = NONSENSE[0][0]
    site.start()
    for knows_keys in False, True:
        for answer, cause in NONSENSE:
            site.provider.answers[path] = answer
            reports(site, cause)
            serves_local_users(site)
            assert refusal(site.client) == ("" if knows_keys else LOGIN_REFUSED)
        site.provider.answers.clear()
        recovers(site)
    assert not site.provider.requests["/else"]


def test_tokens_with_many_scopes_have_a_share_of_the_memory(site):
    token = site.ready(memory_limit_bytes=32 << 20).token(
        " ".join(f"read:*/{number}{{team}}" for number in range(200)), team="t" * 150)
    clients = []
    while not refusal(lambda: clients.append(connect(site, token))):
        assert len(clients) < 60
    assert len(clients) > 20
    site.logged("used up their share of memory_limit_bytes")
    site.admits(site.token())
    clients.pop().close()
    until(lambda: not refusal(connect, site, token), "a closed connection gives its part back")


def test_the_broker_starts_while_the_provider_is_silent(site):
    site.provider.answering.clear()
    serves_local_users(site.start())
    site.provider.answering.set()
    site.logged("may have the keys")
    site.admits(site.token())


@pytest.mark.parametrize("end", ["stop", "reload"])
@pytest.mark.parametrize("waiter", ["amqp", "http", "renewal", "check"])
def test_a_stop_or_a_reload_ends_the_wait_for_the_provider(site, waiter, end):
    client, token = site.ready().client(), site.token(key=Key("new"))
    site.provider.answering.clear()
    with ThreadPoolExecutor() as pool:
        refused = pool.submit({"amqp": lambda: refusal(connect, site, token),
                               "http": lambda: site.call(token, "whoami").status != 200,
                               "renewal": lambda: refusal(renew, client, token),
                               "check": lambda: not site.api("auth/check_oauth", {"token": token})["ok"]}[waiter])
        until(lambda: site.provider.requests[KEYS] == 2, "the broker asks for the key")
        if end == "stop":
            assert site.stop() == 0 and (refused.exception() or refused.result())
        else:
            site.reload()
            site.provider.answering.set()
            assert refused.result()


def test_a_stop_ends_the_logins_that_wait_for_a_slow_hash(site):
    site.ready().api("users/slow", {"password_hash": "$2b$13$" + "." * 53, "hashing_algorithm": "bcrypt", "tags": ""},
                     "PUT")
    with ThreadPoolExecutor(8) as pool:
        logins = [pool.submit(connect, site, "wrong", "slow") for _ in range(8)]
        site.logged("login of user 'slow'")
        assert site.stop() == 0 and all(login.exception() for login in logins)


def test_sighup_turns_tokens_on_and_off_and_keeps_good_settings(site):
    token = site.configure(oauth_issuer="").start().token(scope="staff")
    assert refusal(site.client) == LOGIN_REFUSED and site.call(token, "whoami").status == 401
    assert not site.provider.requests
    site.reload(oauth_aliases="staff = tag:management read:*/*")
    site.logged("may have the keys")
    client = connect(site, token)
    site.provider.stop()
    site.reload(oauth_aliases="staff = tag:monitoring")
    assert site.call(token, "whoami").body["tags"] == ["monitoring"]
    site.reload(oauth_aliases="staff = tag:king")
    site.logged("OAuth keeps its current settings: .*tag:king")
    assert "the last SIGHUP failed" in problem(site)
    assert site.call(token, "whoami").body["tags"] == ["monitoring"]
    site.reload(oauth_issuer="")
    assert refusal(site.client) == LOGIN_REFUSED and site.call(token, "whoami").status == 401
    client.sync()
    assert "no longer takes tokens" in refusal(renew, client, site.token())
    serves_local_users(site)


def test_the_check_tells_of_a_file_that_was_not_reloaded(site):
    site.ready().configure("[").signal(signal.SIGHUP)
    reports(site, "the last SIGHUP failed")
    site.reload()
    recovers(site)


def test_the_check_names_the_claims_with_roles_that_are_not_read(shared):
    roles = {"roles": ["staff"]}
    token = shared.token(realm_access=roles, resource_access={"pages": roles}, _claim_names={"groups": "source"},
                         **{"https://localhost/roles": ["staff"]})
    ignored = " ".join(shared.api("auth/check_oauth", {"token": token})["token"]["ignored"])
    for cause in "'realm_access.roles'", "'resource_access.pages.roles'", "'https://localhost/roles'", "too many":
        assert cause in ignored


def test_another_issuer_does_not_inherit_the_keys(site):
    with IdentityProvider(algorithm="ES256") as other:
        other.answers[DISCOVERY] = 503, {}
        site.ready().reload(oauth_issuer=other.issuer)
        site.refuses(site.token(iss=other.issuer), "'first' is unknown")
        other.answers.clear()
        recovers(site)
        site.admits(other.token())


def test_auth_backends_says_who_may_log_in(site):
    site.ready(auth_backends="oauth").admits(site.token())
    assert refusal(connect, site, "guest", "guest") == LOGIN_REFUSED
    assert site.request("GET", "/api/whoami").status == 401
    site.logged("auth_backends does not have local")
    site.reload(auth_backends=["local"])
    assert refusal(site.client) == LOGIN_REFUSED and site.call(site.token(), "whoami").status == 401
    serves_local_users(site)


def test_a_bad_setting_refuses_the_start_and_names_the_cause(site):
    issuer, unsafe = site.provider.issuer, f"http://{MAPPED}:{site.provider.port}"
    pem = site.file("public.pem", site.provider.key.pem())
    for name, value, cause in (
            ("oauth_issuer", unsafe, "https://"), ("oauth_issuer", issuer + "?a", "no query"),
            ("oauth_issuer", issuer.replace("//", "//user:SECRET@"), "no user or password"),
            ("oauth_jwks_uri", unsafe, "https://"), ("oauth_algorithms", "HS256", "RS256"),
            ("oauth_ca", site.dir + "/none", "/none"), ("oauth_key_files", site.dir + "/none", "No such file"),
            ("oauth_key_files", site.dir, "directory"), ("oauth_key_files", self_signed(site.dir)[1], "public key"),
            ("oauth_key_files", [pem, pem], "KID=FILE"), ("oauth_client_id", "pages", "needs both"),
            ("oauth_key_files", site.file("weak.pem", Key("weak", "RS256", 1024).pem()), "2048 bits"),
            ("oauth_aliases", "staff", "ROLE = SCOPE"), ("oauth_aliases", "staff = read:*", "VHOST/NAME"),
            ("auth_backends", "ldap", "local and oauth"), ("auth_backends", "", "nobody could log in")):
        site.file("broker.log", "")
        log = site.configure(**{name: value}).refused_start()
        assert name in log and cause in log and "SECRET" not in log
    for tables, cause in (("[oauth.aliases]\nstaff = 1", "list of scopes"), ('[oauth]\nid = "x"', "no other table"),
                          ('[oauth.aliases]\nlog_level = "info"', "must stand before this table")):
        assert cause in site.configure(tables).refused_start()


def test_aliases_take_the_roles_of_any_provider_in_every_spelling(site):
    site.ready()
    roles = ("Domain Admins", "CN=mq,OU=groups", "/staff/mq", "api://mq/Read.All", "a;b", "100%", "a%41", "Büro", "a+b")
    for role, tables in (
            *((role, f'[oauth.aliases]\n"{role}" = ["tag:management", "read:%2F/q"]') for role in roles),
            ("MQ.Read", '[oauth.aliases]\r\nMQ.Read = "tag:management read:%2F/q"\r\n'),
            ("workers", '[oauth_aliases]\nworkers = ["tarrymq.tag:management", "tarrymq.read:%2F/q"]'),
            ("inline", 'oauth.aliases = { inline = "tag:management, read:%2F/q" }'),
            ("text", 'oauth_aliases = "text=tag:management; text = read:%2F/q;"')):
        site.reload(tables)
        assert site.scopes_of(scope=[role]) == {"tag:management", "read:%2F/q"}, role
