"""Gives the same tokens to RabbitMQ 4.2 and to TarryMQ, and has pika renew one.

docs/reference/compatibility.md lists the differences. Run it with `tools/test conformance/security/oauth_peers.py`.
"""
import contextlib
import subprocess
import sys
import time

import pytest

from harness import DEADLINE_S, Http, until
from harness.identity_provider import EVERYTHING, Key, bearer, scopes
from harness.rabbitmq import RabbitMQ
from harness.wire import Gone, short, table
from token_rig import FIXTURES, connect, publish, refusal, renew

pytestmark = pytest.mark.clients
globals().update(FIXTURES)

OK = "ok"
CONFIGURE = scopes("configure:*/*")
# The outcomes in TarryMQ and in RabbitMQ. All other trials end alike.
DIFFERENCES: dict[str, object] = {
    **dict.fromkeys(("no exp", "exp as text", "expired with a fraction", "future nbf", "future iat", "other iss",
                     "no iss", "aud with spaces", "no name", "P-521 key", "short key", "201 scopes", "*/a+b for a b",
                     "*/{star}-1 for red-1"), ("403", OK)),
    **dict.fromkeys(("*/a+b for a+b", "*/*ab for abab", "*/{vhost}q for /q", "eu.1 with write:*/*",
                     "eu.1 with write:*/* write:*/other/us.*", "topic binding"), (OK, "403")),
    "12 KiB": (OK, "cut"), "resource_access": (OK, "530"), "{home}/q for q": (OK, "530"),
    "*/50% for 50%": ("530", "403"), "name in sub": ("operator", "unknown"), "roles as text": ("530", OK),
    "tag:management tag:king": (["management"], ["king", "management"]),
    "renewal: expired": ("530", OK), "renewal: no vhost": ("530", OK),
    "renewal: fewer rights": ("consumers: 0", "consumers: 1"), "after the expiry": ("320", "403")}


def code(said):
    return said.split()[1] if said.startswith("closed: ") else "cut"


def outcomes(server, token, keys):
    """Returns the reply code or the result of each trial."""
    def attempt(act=lambda client: None, words=None, **claims):
        try:
            with contextlib.closing(connect(server, token(words, **claims))) as client:
                return act(client) or OK
        except Gone as gone:
            return code(str(gone))

    def declares(name="q", words=None, **claims):
        return attempt(lambda client: client.declare(1, name) and OK, words, **claims)

    def who(field, words=None, **claims):
        status, body = Http(server.http).request("GET", "/api/whoami", headers=bearer(token(words, **claims)))
        return body[field] if status == 200 else status

    def consumers_without_the_right(client):
        client.consume(1, client.temp(name="consumed"))
        renew(client, token("configure:*/*"))
        return "consumers: %d" % client.call(1, 50, 10, b"\0\0" + short("consumed") + b"\1" + table(None), (50, 11))[-1]

    def after_the_expiry():
        for seconds in 2, 8, 32:   # On a busy machine, a short token may have ended before it arrives.
            with contextlib.suppress(Gone):
                client = connect(server, brief := token(seconds=seconds))
                break
        until(lambda: refusal(connect, server, brief), "the token expires", pause_s=0.5)
        with contextlib.closing(client):
            return code(until(lambda: refusal(client.temp), "the connection notices"))

    later = int(time.time()) + 900
    found = {name: declares(**claims) for name, claims in dict[str, dict]({
        "a good token": {}, "no exp": {"exp": None}, "expired": {"seconds": -900}, "exp as text": {"exp": "1"},
        "exp with a fraction": {"exp": later + 0.5}, "expired with a fraction": {"exp": 1000.5},
        "future nbf": {"nbf": later}, "future iat": {"iat": later}, "other iss": {"iss": "x"}, "no iss": {"iss": None},
        "other aud": {"aud": "x"}, "no aud": {"aud": None}, "aud as list": {"aud": ["x", "tarrymq"]},
        "aud with spaces": {"aud": "x tarrymq"}, "no name": {"sub": None}, "no kid": {"header": {"kid": None}},
        "unknown kid": {"header": {"kid": "x"}}, "wrong signature": {"key": Key("curve")},
        "PS256": {"key": Key("first", "PS256")}, **{key.kid + " key": {"key": key} for key in keys},
        "6 KiB": {"filler": "x" * 4200}, "12 KiB": {"filler": "x" * 9000},
        "201 scopes": {"scope": EVERYTHING + "".join(f" tarrymq.read:v/{n}" for n in range(197))},
        "scope as list": {"scope": [CONFIGURE]}, "spaces in a list": {"scope": ["openid " + CONFIGURE]},
        "no prefix": {"scope": "configure:*/*"}, "only a tag": {"words": "tag:administrator"},
        "alias in scope": {"scope": "openid staff"}, "alias in roles": {"scope": None, "roles": ["staff"]},
        "alias with the prefix": {"words": "staff"}, "roles as text": {"scope": None, "roles": "x " + CONFIGURE},
        "roles by server": {"scope": None, "roles": {"tarrymq": ["configure:*/*"]}},
        "realm_access": {"scope": None, "realm_access": {"roles": [CONFIGURE]}},
        "resource_access": {"scope": None, "resource_access": {"tarrymq": {"roles": [CONFIGURE]}}},
        "authorization": {"scope": None, "authorization": {"permissions": [{"scopes": [CONFIGURE]}]}},
        "unlisted claim": {"scope": None, "groups": [CONFIGURE]}, "Configure": {"words": "Configure:*/*"}}).items()}
    for pattern, names in {
            "%2F/a*c": "abc,abcd,xabc", "%2f/q": "q,Q", "*/a%2A": "a*,ab", "*/a+b": "a+b,a b", "*/a%20b": "a b",
            "*/a.c": "a.c,abc", "*/*ab": "abab", "*/a**b": "axb", "*/a:b": "a:b", "*/50%": "50%", "*/%C3%A4": "ä",
            "*/ä": "ä", "*": "q", "*/": "q", "//q": "q", "*/q/k": "q", "*/q/k/l": "q", "*/{team}-*": "red-1,blue-1",
            "*/{star}-1": "red-1", "*/{none}*": "q", "*/{vhost}q": "/q", "{home}/q": "q"}.items():
        for name in names.split(","):
            found[f"{pattern} for {name}"] = declares(name, "configure:" + pattern, team="red", star="*", home="/")
    for words in ("write:*/*", "write:*/*/*", "write:*/*/eu.*", "write:*/*/us.*", "write:*/*/#", "write:*/*/{team}.*",
                  "write:*/* write:*/*/us.*", "write:*/* write:*/other/us.*"):
        found["eu.1 with " + words] = attempt(lambda client: publish(client, "amq.topic", "eu.1"), words, team="eu")
    found["topic binding"] = attempt(lambda client: client.bind("q", "amq.topic", "eu.#"))
    found["default exchange"] = attempt(lambda client: publish(client, ""), "write:*/amq.default")
    found["passive"] = attempt(lambda client: client.depth(1, "q"), "write:*/other")
    for words in "tag:monitoring", "tag:Administrator", "tag:management tag:king", "read:*/*":
        found[words] = sorted(tags) if isinstance(tags := who("tags", words), list) else tags
    found["name in the setting's claim"], found["name in sub"] = who("name", upn="named"), who("name")
    for name, new in {"good": token(upn="one"), "another user": token(upn="other"), "nonsense": "nonsense",
                      "expired": token(upn="one", seconds=-900), "no vhost": token("read:x/*", upn="one")}.items():
        found["renewal: " + name] = attempt(lambda client: renew(client, new), upn="one")
    found["renewal: fewer rights"] = attempt(consumers_without_the_right)
    found["after the expiry"] = after_the_expiry()
    return found


def test_rabbitmq_differs_only_as_documented(site):
    keys = [site.provider.key, Key("curve"), Key("P-521", "ES512"), Key("short", "RS256", 1024)]
    site.provider.keys = [key.jwk() for key in keys]
    site.ready(oauth_additional_scopes_keys="roles,realm_access.roles,scope", oauth_aliases="staff = configure:*/*",
               oauth_username_claims="upn", oauth_clock_skew_s=0, goodbye_timeout_ms=10_000)
    settings = {"resource_server_id": "tarrymq", "additional_scopes_key": "roles realm_access.roles",
                "scope_aliases.staff": CONFIGURE, "preferred_username_claims.1": "upn",
                **{"signing_keys." + key.kid: site.file(key.kid + ".pem", key.pem()) for key in keys}}
    text = "".join(f"auth_oauth2.{name} = {value}\n" for name, value in settings.items())
    with RabbitMQ(["rabbitmq_auth_backend_oauth2"], "auth_backends.1 = rabbit_auth_backend_oauth2\n" + text) as peer:
        ours, theirs = (outcomes(server, site.token, keys) for server in (site, peer))
    assert ours["a good token"] == OK
    assert {name: (ours[name], theirs[name]) for name in ours if ours[name] != theirs[name]} == DIFFERENCES


PIKA = """
import sys, pika
port, first, second = sys.argv[1:]
connection = pika.BlockingConnection(
    pika.ConnectionParameters("127.0.0.1", int(port), credentials=pika.PlainCredentials("", first)))
channel = connection.channel()
connection.update_secret(second, "a test")
channel.queue_declare("renewed")
connection.close()
"""


def test_pika_renews_its_token(site):
    subprocess.run([sys.executable, "-c", PIKA, str(site.ready().amqp), site.token("read:*/*"), site.token()],
                   check=True, timeout=DEADLINE_S)
    assert [queue["name"] for queue in site.api("queues")] == ["renewed"]
