"""Checks how requests name things, such as bindings and channels, and requests that cover many objects.

Run it with `tools/test conformance/api/http_paths.py`.
"""
import contextlib
import json
from typing import Any
from urllib.parse import urljoin

import pika
import pytest

from harness import Broker, Http, cases, check, quote

pytestmark = pytest.mark.details

PAIR = "/api/bindings/%2F/e/amq.topic/q/q"
# RabbitMQ 4.2.5 gives these routing keys the same properties_key, except for the last two.
KEYS = {
    "plain": "plain", "": "~", "~": "%7E", "a~b": "a%7Eb", "#": "%23", "a.#": "a.%23", "a.*": "a.%2A",
    "eu/orders": "eu%2Forders", "what?": "what%3F", "50%": "50%25", "%41": "%2541", "a b": "a+b", "c+d": "c%2Bd",
    "e #f": "e+%23f", "\u00fc": "%C3%BC", ".": "%2E", "..": "%2E%2E",
}


class Api:
    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.link = Http(broker.http, keep_alive=True)
        self.location = ""

    def call(self, status: int, method: str, target: str, body: Any = None, **headers: str) -> Any:
        answer = self.link.request(method, target, body, headers)
        check(answer.status == status, f"{method} {target}: {answer.status}, expected {status}: {answer.raw!r}")
        self.location = answer.headers.get("Location", "")
        return json.loads(answer.raw) if answer.raw else None

    def bind(self, key: str, arguments: Any = None) -> None:
        self.call(201, "POST", PAIR, {"routing_key": key, "arguments": arguments})

    def listed(self, path: str = PAIR) -> dict[str, str]:
        return {one["routing_key"]: one["properties_key"] for one in self.call(200, "GET", path)}

    def unbind_all(self) -> None:
        self.call(204, "DELETE", "/api/queues/%2F/q")
        self.call(201, "PUT", "/api/queues/%2F/q", {})


def a_key_works_as_listed_and_encoded_again(api: Api) -> None:
    for arguments in None, {"x": 1}:
        for again in False, True:
            for key in KEYS:
                api.bind(key, arguments)
            left = api.listed()
            check(arguments or left == KEYS, left)
            for key, name in list(left.items()):
                sent = quote(name) if again else name
                api.call(204, "DELETE", f"{PAIR}/{sent}")
                del left[key]
                check(api.listed() == left, f"deleting {sent} left {api.listed()}")


def the_empty_key_and_the_tilde_are_told_apart(api: Api) -> None:
    api.bind("")
    check(api.call(200, "GET", PAIR + "/%7E")["routing_key"] == "", "a client that encodes ~ finds nothing")
    api.bind("~")
    for name, key in ("~", ""), ("%7E", "~"), ("%257E", "~"):
        check(api.call(200, "GET", f"{PAIR}/{name}")["routing_key"] == key, name)
    api.call(204, "DELETE", PAIR + "/~")
    api.call(404, "DELETE", PAIR + "/~")
    api.bind("")
    api.call(204, "DELETE", PAIR + "/%257E")
    api.call(404, "DELETE", PAIR + "/%257E")
    check(api.listed() == {"": "~"}, api.listed())
    api.unbind_all()


def a_key_that_is_encoded_again_is_never_ambiguous(api: Api) -> None:
    for key in "#", "%23", "%2523", "a b", "a+b", "a%2Bb":
        api.bind(key)
    for key, name in api.listed().items():
        check(api.call(200, "GET", f"{PAIR}/{quote(name)}")["routing_key"] == key, name)
    api.unbind_all()


def the_keys_of_earlier_releases_work(api: Api) -> None:
    """They were the routing key itself, with the same hash of the arguments."""
    for key in KEYS.keys() - {"", "~"}:
        api.bind(key)
        api.call(204, "DELETE", f"{PAIR}/{quote(key)}")
        api.bind(key, {"x": 1})
        api.call(204, "DELETE", f"{PAIR}/{quote(key)}~MBbJjAqk-e5Dx3AkHEtN")
    check(api.listed() == {}, api.listed())


def the_default_exchange_has_such_keys_too(api: Api) -> None:
    api.call(201, "PUT", "/api/queues/%2F/a%2Fb%23", {})
    pair = "/api/bindings/%2F/e/amq.default/q/a%2Fb%23"
    check(api.listed(pair) == {"a/b#": "a%2Fb%23"}, api.listed(pair))
    api.call(200, "GET", pair + "/a%2Fb%23")


def the_location_is_relative_and_leads_to_the_binding(api: Api) -> None:
    api.call(201, "PUT", "/api/queues/%2F/a%20b%3A", {})
    check(api.location == "", "RabbitMQ sends a Location only for bindings")
    for pair, key, location in (
        (PAIR, "a.#", "q/a.%2523"), (PAIR, "", "q/~"), (PAIR, "~", "q/%257E"), (PAIR, "a b", "q/a%2Bb"),
        (PAIR, "..", "q/%252E%252E"), ("/api/bindings/%2F/e/amq.topic/e/amq.fanout", "k", "amq.fanout/k"),
        ("/api/bindings/%2F/e/amq.topic/q/a%20b%3A", "k", "a%20b%3A/k"),
    ):
        api.call(201, "POST", pair, {"routing_key": key})
        check(api.location == location, f"{api.location}, expected {location}")
        check(api.call(200, "GET", urljoin(pair, location))["routing_key"] == key, location)
    with pika.BlockingConnection(pika.URLParameters(api.broker.url)) as link:
        link.channel().queue_bind("q", "amq.topic", "again", {"z": 1, "a": 2})
    api.bind("again", {"a": 2, "z": 1})
    api.call(204, "DELETE", urljoin(PAIR, api.location))
    api.unbind_all()


def one_of_many_bindings_is_found_by_its_hash(api: Api) -> None:
    pair = "/api/bindings/%2F/e/amq.headers/q/q"

    def bind(number: int) -> str:
        api.call(201, "POST", pair, {"arguments": {"n": number}})
        return urljoin(pair, api.location)

    paths = [bind(n) for n in range(60)]
    for path in paths[::2]:
        api.call(204, "DELETE", path)
        api.call(404, "GET", path)
    paths += [bind(0), bind(60)]
    found = [api.call(200, "GET", path)["arguments"]["n"] for path in paths[1:60:2] + paths[60:]]
    check(found == [*range(1, 60, 2), 0, 60], found)
    api.unbind_all()
    api.call(404, "GET", paths[1])


def the_bindings_of_a_pair_are_selected_by_key(api: Api) -> None:
    for key in "", "a b", "c":
        api.bind(key)
    check(api.listed(PAIR + "?routing_key=a%20b") == {"a b": "a+b"}, "another binding was listed")
    check(api.listed(PAIR + "?routing_key=") == {"": "~"}, "another binding was listed")
    api.unbind_all()


def a_channel_shows_only_its_own_consumers(api: Api) -> None:
    with pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", api.broker.amqp)) as connection:
        first, second = connection.channel(), connection.channel()
        for n in range(600):
            first.queue_declare(f"own{n // 2}", exclusive=True)
            first.basic_consume(f"own{n // 2}", print, consumer_tag=f"c{n}")
        second.basic_consume("own0", print, consumer_tag="other")
        check(len({one["consumer_tag"] for one in api.call(200, "GET", "/api/consumers")}) == 601, "some are missing")
        name = api.call(200, "GET", "/api/connections")[0]["name"]
        for number, tags in (1, [f"c{n}" for n in range(600)]), (2, ["other"]):
            details = api.call(200, "GET", "/api/channels/" + quote(f"{name} ({number})"))["consumer_details"]
            check(sorted(one["consumer_tag"] for one in details) == sorted(tags), f"channel {number}: {details}")
        for wrong in "(3)", "(01)", "(1) ", "(65537)", "(":
            api.call(404, "GET", "/api/channels/" + quote(f"{name} {wrong}"))
        details = api.call(200, "GET", "/api/queues/%2F/own0?consumer_details_max=2")["consumer_details"]
        check(len(details) == 2, details)
        api.call(400, "GET", "/api/queues/%2F/own0?consumer_details_max=few")


def many_users_and_permissions_change_in_one_request(api: Api) -> None:
    names = [f"n{n:03}" for n in range(300)]
    api.call(204, "POST", "/api/definitions", {
        "vhosts": [{"name": name} for name in names],
        "users": [{"name": name, "password_hash": "", "tags": []} for name in names]})
    rights = {name: {"configure": "", "write": "", "read": ""} for name in names}
    api.call(201, "PUT", "/api/users/ann", {"tags": [], "permissions": rights})
    listed = api.call(200, "GET", "/api/users?name=ann&columns=name,vhosts")
    check(listed == [{"name": "ann", "vhosts": names}], listed)
    api.call(404, "GET", "/api/permissions//ann")
    rights["n200"]["read"] = "("
    api.call(400, "PUT", "/api/users/ann", {"tags": [], "permissions": rights})
    api.call(204, "POST", "/api/users/bulk-delete", {"users": [*names, "ann", "nobody"]})
    check(api.call(200, "GET", "/api/users?columns=name") == [{"name": "guest"}], "some users are left")


def a_large_get_keeps_the_order(api: Api) -> None:
    bodies = [str(n) for n in range(1000)]
    with pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", api.broker.amqp)) as connection:
        channel = connection.channel()
        for name in "on-one-shard", "on-the-next":
            channel.queue_declare(name)
            for body in bodies:
                channel.basic_publish("", name, body.encode())
            channel.queue_declare(name, passive=True)
            path = f"/api/queues/%2F/{name}/get"
            for mode in "ack_requeue_true", "reject_requeue_true", "ack_requeue_false":
                got = api.call(200, "POST", path, {"count": 2000, "ackmode": mode})
                check([one["payload"] for one in got] == bodies, f"{name}, {mode}: {len(got)} messages")
            check(api.call(200, "POST", path, {"count": 1}) == [], "a message is left")


def an_absolute_uri_is_accepted(api: Api) -> None:
    own = f"http://127.0.0.1:{api.broker.http}"
    check(api.call(200, "GET", own + "/api/vhosts/%2F?columns=name") == {"name": "/"}, "another answer")
    # The URI's host counts, whatever the Host header says.
    api.call(204, "PUT", own + "/api/queues/%2F/q", {}, Host="other.example", Origin=own)
    api.call(403, "PUT", own + "/api/queues/%2F/q", {}, Host="other.example", Origin="http://other.example")


def the_version_is_a_string(api: Api) -> None:
    version = api.call(200, "GET", "/api/version")
    check(version == api.call(200, "GET", "/api/overview")["product_version"], version)


CASES = [a_key_works_as_listed_and_encoded_again, the_empty_key_and_the_tilde_are_told_apart,
         a_key_that_is_encoded_again_is_never_ambiguous, the_keys_of_earlier_releases_work,
         the_default_exchange_has_such_keys_too, the_location_is_relative_and_leads_to_the_binding,
         one_of_many_bindings_is_found_by_its_hash, the_bindings_of_a_pair_are_selected_by_key,
         a_channel_shows_only_its_own_consumers, many_users_and_permissions_change_in_one_request,
         a_large_get_keeps_the_order, an_absolute_uri_is_accepted, the_version_is_a_string]


@cases(CASES)
def test(case, broker):
    api = Api(broker.start())
    with contextlib.closing(api.link):
        api.call(201, "PUT", "/api/queues/%2F/q", {})
        case(api)


def test_any_key_or_name_fits_in_the_query(broker: Broker) -> None:
    call, at = Api(broker.start()).call, "/api/queues/%2F/"
    for name, arguments in {"q": {"x-group-by": "header:key"}, "log": {"x-queue-type": "stream"},
                            "fed": {"x-stream-source": "log"}}.items():
        call(201, "PUT", at + name, {"durable": True, "arguments": arguments})
    keys = ["..", ".", "a&b=c +/#", "a"]
    for key in keys:
        broker.api("exchanges/%2F/amq.default/publish", {
            "routing_key": "q", "payload": "m", "payload_encoding": "string", "properties": {"headers": {"key": key}}})
    for query in "", "?key=", "?name=a", "?key=a&b", "?key=a&dry_run=true":
        call(400, "DELETE", at + "q/group/contents" + query)
    for key in keys:
        group, reader = at + "q/group?key=" + quote(key), at + "log/reader?name=" + quote(key)
        call(204, "PUT", group, {"paused": True})
        assert call(200, "GET", group)["state"] == "paused"
        assert call(200, "DELETE", group.replace("?", "/contents?")) == {"message_count": 1}
        call(204, "DELETE", group)
        call(200, "PUT", reader, {"offset": "first"})
        call(204, "DELETE", reader)
        assert [entry["text"] for entry in broker.api("audit?limit=4")["items"]] == [
            f"{words} '{key}'" for words in ("removed the place of the reader", "changed the place of the reader",
                                             "removed the exception of the group", "purged 1 message of the group")]
    call(200, "PUT", at + "log/feed?queue=fed", {"offset": "first"})
    for path in "fed/", "q", "log":
        call(204, "DELETE", at + path)
