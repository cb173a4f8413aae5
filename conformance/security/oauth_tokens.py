"""Which tokens log in, and what their scopes allow. Run it with `tools/test conformance/security/oauth_tokens.py`."""
import contextlib
import hmac
import json
import time

import pytest

from harness import until
from harness.identity_provider import EVERYTHING, Key, base64url, bearer, scopes
from harness.wire import Gone
from token_rig import FIXTURES, LOGIN_REFUSED, connect, publish, refusal, renew

pytestmark = [pytest.mark.clients, pytest.mark.together]
globals().update(FIXTURES)

ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384")


def unsigned(token, **header):
    return base64url(json.dumps({"kid": "first", **header}).encode()) + "." + token.split(".")[1]


def declares(site, words, name, **claims):
    with contextlib.closing(site.client(words, **claims)) as client:
        said = refusal(client.declare, 1, name, durable=False)
    assert not said or "403 ACCESS_REFUSED - configure access" in said
    return not said


@pytest.mark.core
def test_a1_a_token_is_a_password_with_any_name_and_local_users_come_first(shared):
    token = shared.token()
    assert shared.admits(token) == "operator"
    for user, password in (("", token), ("anything", token), ("guest", token), ("x", f"Bearer {token}\r\n")):
        connect(shared, password, user).close()
        assert shared.request("GET", "/api/whoami", login=f"{user}:{password}").body["name"] == "operator"
    shared.user("odd", "management", password=token)
    assert shared.request("GET", "/api/whoami", login="odd:" + token).body == {"name": "odd", "tags": ["management"]}
    assert refusal(connect, shared, "ey.two-parts", "odd") == LOGIN_REFUSED
    shared.logged("wrong password, and the password is not a token")


def test_a2_eight_algorithms_work_and_a_setting_narrows_them(site):
    keys = {name: Key(name, name) for name in ALGORITHMS}
    site.provider.keys += [key.jwk(alg=name) for name, key in keys.items()]
    site.ready()
    for key in keys.values():
        site.admits(token := site.token(key=key))
        site.refuses(site.token(key=key, sub="other").rpartition(".")[0] + token[token.rfind("."):], "signature")
    site.admits(site.token(key=Key("first", "PS512")))
    for kid, algorithm in (("RS256", "PS256"), ("first", "ES256"), ("ES256", "RS256"), ("ES256", "ES384")):
        site.refuses(site.token(key=Key(kid, algorithm)), f"{algorithm} does not fit the key '{kid}'")
    site.reload(oauth_algorithms=["ES384"])
    site.admits(site.token(key=keys["ES384"]))
    site.refuses(site.token(), "allows only ES384")


@pytest.mark.core
def test_a2_none_and_a_mac_with_the_public_key_are_refused(shared):
    for name in ("none", "None", "", None, ["RS256"]):
        shared.refuses(unsigned(shared.token(), alg=name) + ".", "its algorithm")
    text = unsigned(shared.token(), alg="HS256")
    mac = hmac.digest(shared.provider.key.pem().encode(), text.encode(), "sha256")
    shared.refuses(text + "." + base64url(mac), "its algorithm .* 'HS256'")


def test_a3_a_token_names_its_key_unless_there_is_only_one(shared, site):
    shared.admits(shared.token(header={"kid": None}))
    one, other = Key("one"), Key("other")
    site.provider.keys = [one.jwk(), other.jwk()]
    site.ready().admits(site.token(key=other))
    site.refuses(site.token(key=one, header={"kid": None}), "names no key")
    site.refuses(site.token(key=one, header={"kid": "other"}), "signature is wrong for the key 'other'")


@pytest.mark.core
def test_a4_no_claim_counts_without_the_signature(site):
    curve, stranger = Key("curve"), Key("curve")
    site.provider.keys.append(curve.jwk())
    site.ready()
    for key in site.provider.key, Key("first", "PS256"), curve:
        head, claims, signature = site.token(key=key).split(".")
        for wrong in ("", "A", "AAAA", signature[:-4], signature * 2, "A" * len(signature), "_" * len(signature)):
            site.refuses(f"{head}.{claims}.{wrong}", "signature is wrong")
        site.refuses(f"{head}.{site.token(sub='forged', seconds=-900).split('.')[1]}.{signature}", "signature is wrong")
    site.refuses(site.token(key=stranger, header={"jwk": stranger.jwk(), "jku": site.provider.issuer + "/own"}),
                 "signature is wrong")
    site.refuses(site.token(header={"crit": ["b64"]}), "crit")
    assert "forged" not in site.log() and not site.provider.requests["/own"]


def test_a5_the_expiry_is_a_number_and_has_a_grace(shared, site):
    for good in (time.time() + 900.5, 1e300, 2 ** 64):
        shared.admits(shared.token(exp=good))
    for bad in (None, "9999999999", True, [9999999999]):
        shared.refuses(shared.token(exp=bad), "expiry .* is missing or not a number")
    for past in (time.time() - 31, 0, -1):
        shared.refuses(shared.token(exp=past), r"expired \d+ s ago")
    site.ready(oauth_clock_skew_s=600).admits(site.token(seconds=-60))
    site.refuses(site.token(seconds=-601), "expired")


def test_a6_a_token_from_the_future_is_refused_beyond_the_grace(shared):
    for claim in "nbf", "iat":
        shared.admits(shared.token(**{claim: time.time() + 25}))
        shared.refuses(shared.token(**{claim: time.time() + 900}), claim + r" is \d+ s in the future")
        shared.refuses(shared.token(**{claim: "0"}), claim + " is not a number")


def test_a7_the_issuer_is_the_same_but_for_a_final_slash(shared, site):
    issuer = shared.provider.issuer
    shared.admits(shared.token(iss=issuer + "/"))
    for wrong in (None, "", issuer + "/other", issuer[:-1], issuer.upper(), [issuer]):
        shared.refuses(shared.token(iss=wrong), "its issuer")
    site.ready(oauth_issuer=site.provider.issuer + "/").admits(site.token())


def test_a8_the_audience_is_a_text_or_a_list_with_the_broker(site):
    site.ready().admits(site.token(aud=["account", 1, "tarrymq"]))
    for wrong in (None, [], "tarrymq2", "TARRYMQ", ["account"], {"a": "tarrymq"}, [["tarrymq"]]):
        site.refuses(site.token(aud=wrong), "its audience")
    site.reload(oauth_audience="api://mq")
    site.admits(site.token(aud="api://mq"))
    site.refuses(site.token(), "oauth_audience is 'api://mq'")
    site.reload(oauth_verify_aud=False)
    site.admits(site.token(aud=None))


def test_a8_a_token_of_cognito_names_a_known_client_in_place_of_an_audience(site):
    site.ready(oauth_client_id="pages", oauth_pages_url=site.pages, oauth_service_subjects="worker",
               oauth_additional_scopes_keys="scope")
    for client in "pages", "worker":
        site.admits(site.token(aud=None, token_use="access", client_id=client))
        site.refuses(site.token(aud="other", token_use="access", client_id=client), "its audience")
    for client in "other", "", None:
        site.refuses(site.token(aud=None, token_use="access", client_id=client), "its audience")


def test_only_a_plain_access_token_logs_in(shared):
    for claims in ({"typ": "ID"}, {"token_use": "id"}, {"typ": "Refresh"}, {"header": {"typ": "id_token+jwt"}},
                   {"header": {"typ": "application/logout+jwt"}},
                   {"events": {"http://schemas.openid.net/event/backchannel-logout": {}}}):
        shared.refuses(shared.token(**claims), "use the access token")
    shared.refuses(shared.token(cnf={"jkt": "key"}), "bound to a key")
    shared.admits(shared.token(typ="Bearer", token_use="access", nonce="n", header={"typ": "application/at+jwt"}))


def test_a9_the_name_is_the_first_text_among_the_claims(site):
    site.ready(oauth_username_claims=["upn", "email"], oauth_additional_scopes_keys="scope")
    claims = {"upn": "Größe <b>", "email": "e", "sub": "s", "client_id": "c"}
    for (claim, name), no_name in zip(list(claims.items()), (["u"], "", 7, None)):
        assert site.admits(site.token(**claims)) == name
        claims = {**claims, claim: no_name}
    site.refuses(site.token(**claims), "names the user: upn, email, sub, client_id")
    site.refuses(site.token(sub="x" * 256), "255 bytes")


def test_a10_a_token_has_at_most_16_kib_and_200_scopes(shared):
    size = (16384 - len(shared.token(filler=""))) * 3 // 4
    shared.admits(largest := shared.token(filler="x" * (size - 1)))
    assert shared.request("GET", "/api/whoami", login=":" + largest).status == 200
    shared.refuses(shared.token(filler="x" * (size + 2)), "the limit is 16384")
    many = EVERYTHING.split() + [f"tarrymq.read:v/{n}" for n in range(196)] + [f"other{n}" for n in range(300)]
    shared.admits(shared.token(scope=many))
    shared.refuses(shared.token(scope=[*many, "tarrymq.read:v/last"]), "more than 200")


def test_a10_only_a_token_may_exceed_frame_max(site):
    token = site.ready(frame_max=4096).token(filler="x" * 9000)
    assert len(token) > 12 << 10
    client = connect(site, token, frame_max=4096)
    renew(client, token)
    assert "closed: 501" in refusal(client.temp, {"filler": "x" * 9000})
    assert "closed: 501" in refusal(renew, connect(site, "guest", "guest", frame_max=4096), token)


def test_a11_a_refusal_waits_like_that_of_a_password(site):
    site.ready(login_failure_delay_ms=100)
    for token, cause in ((site.token(seconds=-900), "expired"), ("ey.a.b", "malformed"),
                         (site.token(filler="x" * 13000), "the limit")):
        began = time.monotonic()
        site.refuses(token, cause)
        assert time.monotonic() - began >= 2 * 0.099


def test_a11_invalid_tokens_count_for_the_address_and_expired_ones_do_not(site):
    def log_in(password, user=""):
        return refusal(connect, site, password, user, before=b"PROXY TCP4 192.0.2.1 192.0.2.2 1000 5672\r\n")

    site.ready(login_failures_per_minute=2, proxy_protocol_trusted_sources="127.0.0.1").user("worker")
    site.provider.stop()
    for token in [site.token(seconds=-900), site.token(key=Key("unknown"))] * 4:
        assert log_in(token) == LOGIN_REFUSED
    assert log_in("secret", "worker") == log_in(site.token()) == ""
    for _ in range(4):
        assert log_in(site.token(aud="other"))
    assert log_in("secret", "worker") and log_in(site.token())
    site.logged("192.0.2.1: logins from this address are temporarily blocked")


def test_a11_a_new_key_that_has_to_wait_for_its_fetch_locks_nobody_out(site):
    site.ready(login_failures_per_minute=3, proxy_protocol_trusted_sources="127.0.0.1")
    far = b"PROXY TCP4 192.0.2.1 192.0.2.2 1000 5672\r\n"
    for token in [site.token(key=Key("new"))] * 6:
        assert refusal(connect, site, token, before=far) == LOGIN_REFUSED
    assert refusal(connect, site, site.token(), before=far) == ""


def test_a12_accounts_of_one_name_are_shown_apart_and_share_the_limits(shared):
    shared.user("twin")
    for limit in "max-connections", "max-channels":
        shared.api("user-limits/twin/" + limit, {"value": 2}, "PUT")
    clients = [shared.client(sub="twin"), connect(shared, "secret", "twin")]
    for path in "connections", "channels":
        until(lambda: {row.get("auth") for row in shared.api(path) if row["user"] == "twin"} == {None, "oauth"}, path)
    assert "limit" in refusal(shared.client, sub="twin") and "limit" in refusal(connect, shared, "secret", "twin")
    assert "number of channels" in refusal(clients[0].open, 2)


def test_a13_the_prefix_is_the_servers_id_or_a_setting(site):
    words = "tarrymq.read:v/a rabbitmq.read:v/b api://read:v/c read:v/d tarrymqXread:v/e"
    assert site.ready().scopes_of(scope=words) == {"read:v/a"}
    site.reload(oauth_resource_server_id="rabbitmq")
    assert site.scopes_of(scope=words, aud="rabbitmq") == {"read:v/b"}
    for prefix, counted in (("api://", "read:v/c"), ("", "read:v/d")):
        site.reload(oauth_scope_prefix=prefix)
        assert site.scopes_of(scope=words) == {counted}


def test_a13_scopes_are_collected_from_all_places(site):
    def read(name):
        return scopes("read:v/" + name)

    site.ready(oauth_additional_scopes_keys="scope,realm_access.roles, teams.rights,urn:a.b/roles")
    assert site.scopes_of(
        scope=[read("a"), 5, None, "tarrymq.tag:king", "tarrymq.delete:*/*", "tarrymq.read:*", read("1/2/3")],
        resource_access={"tarrymq": {"roles": [read("b")]}, "other": {"roles": [read("no")]}},
        authorization={"permissions": [{"scopes": [read("c")]}, {"scopes": [read("d")]}]},
        realm_access={"roles": [read("e")]}, teams=[{"rights": read("f")}], groups=[read("no")],
        **{"urn:a.b/roles": [read("g")]}) == {"read:v/" + name for name in "abcdefg"}


@pytest.mark.core
def test_a14_a_pattern_matches_whole_names_and_only_the_star_is_special(shared):
    for pattern, allowed, refused in (
            ("job", "job", "jobs a-job Job"), ("a*b*c", "abc a-b-c abcbc", "ab abcd xabc"), ("*ab", "ab aab", "aba"),
            ("a.c", "a.c", "abc"), ("^[ab]+$", "^[ab]+$", "a"), ("a%2A", "a*", "ab"), ("a%2fb", "a/b", "a%2fb"),
            ("%C3%A4ö", "äö", "ä"), ("%252A", "%2A", "*"), ("*a" * 60 + "b", "a" * 99 + "b", "a" * 250)):
        names = f"{allowed} {refused}".split()
        assert [name for name in names if declares(shared, "configure:%2F/" + pattern, name)] == allowed.split()


def test_a14_a_third_part_limits_the_keys_of_a_topic_exchange(shared):
    words = "configure:*/* write:*/* read:*/* write:*/amq.*/eu.* read:*/amq.topic/us.*"
    client = shared.client(words)
    client.bind(client.temp(), "amq.topic", "us.#")
    for exchange, key in (("amq.topic", "eu.1"), ("amq.direct", "us.1"), (client.exchange("free", "topic"), "us.1")):
        publish(client, exchange, key)
    assert "read access to topic '#'" in refusal(client.bind, client.temp(), "amq.topic", "#")
    assert "write access to topic 'us.1'" in refusal(publish, shared.client(words), "amq.topic", "us.1")
    client = shared.client(words)
    client.send_headers("amq.topic", "eu.1", {"BCC": ["us.1"]})
    client.refused(403, "topic 'us.1'")


def test_a15_the_vhost_and_claims_go_in_as_text(shared):
    for team, allowed, refused in (("red", "red-1", "blue-1"), ("*", "*-1", "red-1"), ("%41/", "%41/-1", "A/-1"),
                                   ("{sub}", "{sub}-1", "operator-1"), (None, "{team}-1", "-1"), ("", "{team}-1", "-1"),
                                   (["red"], "{team}-1", "red-1")):
        assert declares(shared, "configure:*/{team}-*", allowed, team=team)
        assert not declares(shared, "configure:*/{team}-*", refused, team=team)
    shared.api("vhosts/s*", {}, "PUT")
    assert declares(shared, "configure:{team}/{vhost}-q", "s*-q", vhost="s*", team="s*")
    assert not declares(shared, "configure:*/{vhost}-q", "shop-q", vhost="s*")
    assert "closed: 530" in refusal(shared.client, "read:{team}/*", team="*")


def test_a16_an_alias_turns_a_role_into_scopes(site):
    site.ready('[oauth.aliases]\ndevelopers = ["tag:management", "configure:*/{sub}-*"]\nreaders = ["read:*/*"]',
               oauth_additional_scopes_keys="groups,scope")
    site.admits(site.token(scope="openid developers"))
    assert site.scopes_of(groups=["developers"], resource_access={"tarrymq": {"roles": ["readers"]}}) == {
        "tag:management", "configure:*/operator-*", "read:*/*"}
    assert not site.scopes_of(groups=["Developers", "former developers"], roles=["readers"])
    assert declares(site, "", "operator-1", groups="developers") and not declares(site, "", "q", groups="developers")


def test_a17_a_permission_opens_a_vhost_and_a_tag_opens_the_api(shared):
    """access_amqp.py and access_http.py try every operation with tokens."""
    for words in ("", "tag:administrator", "read:other/*"):
        with pytest.raises(Gone, match="530 NOT_ALLOWED - access to vhost '/' refused for user 'operator'"):
            shared.client(words)
    for words in ("read:*/*", "tag:impersonator", "tag:king"):
        assert shared.call(shared.token(words), "overview").status == 401
    shared.client().declare(1, "passive", durable=False)
    assert shared.client("read:*/other").depth(1, "passive") == 0
    publish(shared.client("write:*/amq.default"), "", "passive")
    assert "exchange 'amq.default'" in refusal(publish, shared.client("write:*/passive"), "", "passive")


def test_a18_making_a_vhost_gives_no_rights_in_it(shared):
    shared.user("founder")
    token = shared.token("tag:administrator read:%2F/*", sub="founder")
    assert shared.call(token, "vhosts/founded", "PUT", {}).status == 201
    assert shared.api("vhosts/founded/permissions") == []
    assert "closed: 530" in refusal(connect, shared, token, vhost="founded")
    shared.client("read:found*/*", vhost="founded").close()


def test_malformed_and_misplaced_tokens_are_refused_and_stay_out_of_the_log(site):
    good, key = site.ready(log_level="trace").token(), site.provider.key
    for claims in (b"", b"[]", b"{", b'{"sub":"\xff"}', b"[" * 11000, b'{"exp":1e999}'):
        site.refuses(key.sign(claims), "malformed")
    site.refuses(key.sign(b'{"iss":' + b"[" * 5500 + b"]" * 5500 + b"}"), "its issuer")
    for text, cause in (("ey..", "malformed"), (good + "==", "malformed"), (good + ".a.b", "not a signed JWT"),
                        (f'"{good}"', "not a signed JWT"), (good + "A" * 17000, "the limit")):
        site.refuses(text, cause)
        assert "closed: 530" in refusal(renew, site.client(), text)
    for user in good, "Bearer " + good:
        assert refusal(connect, site, "", user) == LOGIN_REFUSED
        assert site.request("GET", "/api/whoami", login=user + ":").status == 401
    connect(site, good, good).close()
    assert refusal(connect, site, good + "A" * 40000) and refusal(renew, site.client(), good + "A" * 200000)
    assert site.request("GET", "/api/whoami", headers=bearer(good + "A" * 70000)).status == 431
    assert site.request("GET", "/api/whoami?access_token=" + good, login=None).status == 401
    assert site.api("auth/check_oauth", {"token": good})["ok"]
    assert site.call(site.token("", sub="x\nforged line"), "whoami").status == 401
    node = site.api("overview")["node"]
    shown = json.dumps([site.api(path) for path in ("audit", "connections", f"auth/attempts/{node}/source")])
    assert site.stop() == 0 and "\nforged line" not in site.log()
    assert not any(part[:20] in shown + site.log() for part in good.split("."))
