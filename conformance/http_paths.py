#!/usr/bin/python3
"""Checks how requests name things: the keys of bindings, the Location header and absolute URIs."""
import http.client
import json
import os
import sys
from typing import Any
from urllib.parse import quote, urljoin

import pika

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "support"))
from broker import DEADLINE_S, Broker, scratch  # noqa: E402
from report import Report, check  # noqa: E402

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
        self.link = http.client.HTTPConnection("127.0.0.1", broker.http, timeout=DEADLINE_S)
        self.location = ""

    def call(self, status: int, method: str, target: str, body: Any = None, **headers: str) -> Any:
        headers["Authorization"] = "Basic Z3Vlc3Q6Z3Vlc3Q="
        self.link.request(method, target, None if body is None else json.dumps(body), headers)
        answer = self.link.getresponse()
        text = answer.read()
        check(answer.status == status, f"{method} {target}: {answer.status}, expected {status}: {text!r}")
        self.location = answer.getheader("Location", "")
        return json.loads(text) if text else None

    def bind(self, key: str, arguments: Any = None) -> None:
        self.call(201, "POST", PAIR, {"routing_key": key, "arguments": arguments})

    def listed(self, path: str = PAIR) -> dict[str, str]:
        return {one["routing_key"]: one["properties_key"] for one in self.call(200, "GET", path)}

    def unbind_all(self) -> None:
        self.call(204, "DELETE", "/api/queues/%2F/q")
        self.call(201, "PUT", "/api/queues/%2F/q", {})


def encode(text: str) -> str:
    return quote(text, safe="")


def a_key_works_as_listed_and_encoded_again(api: Api) -> None:
    for arguments in None, {"x": 1}:
        for again in False, True:
            for key in KEYS:
                api.bind(key, arguments)
            left = api.listed()
            check(arguments or left == KEYS, left)
            for key, name in list(left.items()):
                sent = encode(name) if again else name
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
        check(api.call(200, "GET", f"{PAIR}/{encode(name)}")["routing_key"] == key, name)
    api.unbind_all()


def the_keys_of_earlier_releases_work(api: Api) -> None:
    """They were the routing key itself, with the same hash of the arguments."""
    for key in KEYS.keys() - {"", "~"}:
        api.bind(key)
        api.call(204, "DELETE", f"{PAIR}/{encode(key)}")
        api.bind(key, {"x": 1})
        api.call(204, "DELETE", f"{PAIR}/{encode(key)}~MBbJjAqk-e5Dx3AkHEtN")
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


def an_absolute_uri_is_accepted(api: Api) -> None:
    own = f"http://127.0.0.1:{api.broker.http}"
    check(api.call(200, "GET", own + "/api/vhosts/%2F?columns=name") == {"name": "/"}, "another answer")
    # The URI's host counts, whatever the Host header says.
    api.call(204, "PUT", own + "/api/queues/%2F/q", {}, Host="other.example", Origin=own)
    api.call(403, "PUT", own + "/api/queues/%2F/q", {}, Host="other.example", Origin="http://other.example")


def the_version_is_a_string(api: Api) -> None:
    version = api.call(200, "GET", "/api/version")
    check(version == api.call(200, "GET", "/api/overview")["product_version"], version)


def main() -> None:
    report = Report("http-paths")
    with scratch() as folder, Broker(folder) as broker:
        api = Api(broker)
        api.call(201, "PUT", "/api/queues/%2F/q", {})
        report.run([(one.__name__.replace("_", " "), one) for one in (
            a_key_works_as_listed_and_encoded_again, the_empty_key_and_the_tilde_are_told_apart,
            a_key_that_is_encoded_again_is_never_ambiguous, the_keys_of_earlier_releases_work,
            the_default_exchange_has_such_keys_too, the_location_is_relative_and_leads_to_the_binding,
            an_absolute_uri_is_accepted, the_version_is_a_string)], api)
    report.end()


main()
