"""What clients send and rely on: names read from files, misspelt arguments, odd values and the order of replies.

Run it with `tools/test conformance/protocol/client_habits.py`.
"""
import contextlib
import struct
from typing import Any

import pytest

from harness import cases, check, until
from harness.client import Client, exchange_declare, queue_declare
from harness.wire import Delivery, Method, short, table

pytestmark = pytest.mark.core

TICKET = b"\0\0"
DURABLE = 2


class Site:
    """A broker with one AMQP client."""

    def __init__(self, broker: Any) -> None:
        self.broker = broker
        self.client = Client(broker.amqp, capabilities=["consumer_cancel_notify"])

    def http(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        response = self.broker.request(method, "/api/" + path, body)
        return response.status, response.body

    def status(self, method: str, path: str, body: Any = None) -> int:
        return self.http(method, path, body)[0]

    def get(self, path: str) -> Any:
        return self.http("GET", path)[1]

    def sources(self, queue: str) -> list[str]:
        return [binding["source"] for binding in self.get(f"queues/%2F/{queue}/bindings") if binding["source"]]


def equal(got: Any, expected: Any) -> None:
    check(got == expected, f"got {got!r}, expected {expected!r}")


def delete_queue(name: str) -> bytes:
    return TICKET + short(name) + b"\0"


def line_ends_in_methods(site: Site) -> None:
    c = site.client
    equal(c.temp(name="lq\r\n", flags=DURABLE), "lq")
    for name in ("lx\n", "front\n"):
        c.exchange(name, "direct", flags=DURABLE)
    c.bind("lq\n", "lx\n", "k")
    c.bind_exchange("lx\n", "front\n", "k")
    for exchange, key in (("lx\n", "k"), ("front\r\n", "k"), ("", "lq\n")):
        c.send(exchange, key)
        equal(c.get("lq\n").exchange, exchange.strip())
    c.send_headers("", "nowhere", {"CC": ["lq\n"]})
    equal(c.call(1, 50, 30, TICKET + short("lq\n") + b"\0", (50, 31)), struct.pack(">I", 1))
    c.consume(1, "lq\n")
    c.call(1, 50, 50, TICKET + short("lq\n") + short("lx\n") + short("k") + table(None), (50, 51))
    equal(site.sources("lq"), [])
    c.call(1, 40, 40, TICKET + short("lx\n") + short("front\n") + short("k") + b"\0" + table(None), (40, 51))
    equal(site.get("exchanges/%2F/front/bindings/source"), [])
    c.call(1, 40, 20, TICKET + short("lx\n") + b"\0", (40, 21))
    c.call(1, 50, 40, delete_queue("lq\n"), (50, 41))
    equal([site.status("GET", path) for path in ("exchanges/%2F/lx", "queues/%2F/lq")], [404, 404])
    check("\n" not in c.temp({"x-name-prefix": "worker\n"}), "the generated name has a line end")


def blank_lines_name_no_queue(site: Site) -> None:
    c = site.client
    for blank in ("\n", "\r\n"):
        c.send("", c.temp(name="last", flags=DURABLE), b"m")
        equal(c.call(1, 50, 40, delete_queue(blank), (50, 41)), struct.pack(">I", 0))
        c.ask(50, 30, TICKET + short(blank) + b"\0", 404, "no queue")
        equal(c.get("last").body, b"m")


def line_ends_in_arguments(site: Site) -> None:
    c = site.client
    failed = c.temp(name="la-failed")
    c.exchange("la-last\n", "fanout")
    c.bind(failed, "la-last")
    c.exchange("la-first\n", "direct", {"alternate-exchange": "la-last\n"})
    c.consume(1, failed, no_ack=True)
    c.exchange("la-default", "direct", {"alternate-exchange": "\n"})
    for exchange in ("la-first\n", "la-default", "", "\r\n"):
        queue = c.temp({"x-dead-letter-exchange": exchange, "x-dead-letter-routing-key": failed + "\n"})
        c.send("", queue)
        c.send_headers("amq.retry\n", str(c.get(queue, no_ack=False).tag), {"x-retry-permanent": True})
        equal(c.next(Delivery).headers["x-death"][0]["queue"], queue)


def line_ends_over_http(site: Site) -> None:
    queue, exchange, binding = "queues/%2F/hq%0A", "exchanges/%2F/hx%0A", "bindings/%2F/e/hx%0A/q/hq%0A"
    equal([site.status("PUT", queue, {"durable": True}) for _ in range(2)], [201, 204])
    equal([site.status("PUT", exchange, {"type": "direct"}) for _ in range(2)], [201, 204])
    equal(site.status("POST", binding, {"routing_key": "k"}), 201)
    equal(site.sources("hq%0A"), ["hx"])
    message: dict[str, Any] = {"routing_key": "k", "payload": "m", "payload_encoding": "string", "properties": {}}
    equal(site.http("POST", exchange + "/publish", message), (200, {"routed": True}))
    to_queue = {**message, "routing_key": "hq"}
    equal(site.http("POST", "exchanges/%2F/amq.default%0A/publish", to_queue), (200, {"routed": True}))
    equal([site.status("DELETE", path) for path in (binding + "/k", queue + "/contents")], [204, 204])
    equal((site.sources("hq"), site.client.depth(1, "hq")), ([], 0))
    equal([site.status("DELETE", path) for path in (queue, exchange)], [204, 204])
    equal([site.status("GET", path) for path in ("queues/%2F/hq", "exchanges/%2F/hx")], [404, 404])
    equal(site.status("PUT", "queues/%2F/%0A", {}), 400)
    site.http("POST", "definitions", {
        "queues": [{"name": "iq\r\n", "vhost": "/", "durable": True}],
        "bindings": [{"source": "amq.direct\n", "destination": "iq\r\n", "destination_type": "queue", "vhost": "/"}]})
    equal(site.sources("iq"), ["amq.direct"])


def line_ends_and_permissions(site: Site) -> None:
    """The pattern allows any name with a line end, but not the name that is meant."""
    site.client.temp(name="secret", flags=DURABLE)
    site.http("PUT", "users/limited", {"password": "limited", "tags": ""})
    site.http("PUT", "permissions/%2F/limited", dict.fromkeys(("configure", "write", "read"), "^mine$|\\n"))
    c = Client(site.broker.amqp, user="limited", password="limited")
    c.ask(50, 40, delete_queue("secret\n"), 403)
    c.ask(60, 70, TICKET + short("secret\n") + b"\1", 403)
    c.ask(50, 10, queue_declare("mine", {"x-dead-letter-exchange": "amq.direct\n"}), 403)
    c.ask(40, 10, exchange_declare("mine", "direct", {"alternate-exchange": "amq.direct\n"}), 403)
    c.send("amq.direct\n", "k")
    c.refused(403)
    c.close()
    site.client.ask(50, 40, delete_queue("amq.retry\n-secret"), 403, "internal")


def misspelt_arguments(site: Site) -> None:
    c, prefix = site.client, "x-delayed-retry-"
    for given, meant in ((prefix + "mni", "min"), (prefix + "mxa", "max"), (prefix + "minimum", "min"),
                         (prefix + "maximum", "max"), (prefix + "mult", "multiplier"), (prefix + "maxage", "max-age"),
                         (prefix + "jiter", "jitter"), (prefix + "min\n", "min"), ("x_delayed_retry_type", "type"),
                         ("X-Delayed-Retry-Max", "max"), ("x-delay-retry-min", "min"), ("x-dealyed-rety-max", "max"),
                         ("delayed-retry-min", "min"), ("xDelayedRetryJitter", "jitter"),
                         (prefix + "factor", "multiplier"), (prefix + "age", "max-age"), (prefix + "max-delay", "max")):
        c.ask(50, 10, queue_declare("mq", {prefix + "max": 9, given: 5}), 406, f"did you mean {prefix}{meant}\\?$")
    c.ask(50, 10, queue_declare("mq", {prefix + "limit": 5}), 406, "x-delivery-limit")
    status, answer = site.http("PUT", "queues/%2F/mq", {"arguments": {prefix + "mim": 5}})
    check(status == 400 and prefix + "min?" in answer["reason"], answer)
    equal(site.status("GET", "queues/%2F/mq"), 404)
    c.temp({prefix + "min": 5, prefix + "type": "all", "x-delayed-type": "direct", "x-retry-count": 1}, "mq")
    c.ask(50, 10, queue_declare("mq", {prefix + "mim": 5}), 406, "did you mean")
    queues = [{"name": "imported", "vhost": "/", "durable": True, "arguments": {prefix + "mim": 5}}]
    report = site.http("POST", "definitions", {"queues": queues})[1]
    check(prefix + "min?" in str(report), report)
    equal(site.get("queues/%2F/imported")["arguments"], {})


def nan_in_bindings(site: Site) -> None:
    c, nan = site.client, float("nan")
    for arguments in ({"rate": nan}, {"list": [nan]}, {"deep": {"rate": nan}}):
        for exchange in ("amq.headers", "amq.direct"):
            c.temp(name="nan")
            c.bind("nan", exchange, "k", arguments)
            c.call(1, 50, 50, TICKET + short("nan") + short(exchange) + short("k") + table(arguments), (50, 51))
            equal(site.sources("nan"), [])
            c.bind("nan", exchange, "k", arguments)
            c.call(1, 50, 40, delete_queue("nan"), (50, 41))


def delete_ok_comes_first(site: Site) -> None:
    c = site.client
    c.open(2)
    for number in range(8):  # The queues are on different shards, and the durable ones wait for the disk.
        queue = c.temp(name=f"order{number}", flags=DURABLE if number < 4 else 4)
        c.consume(1, queue)
        c.consume(2, queue)
        c.method(1, 50, 40, delete_queue(queue))
        equal([c.next(Method)[1:3] for _ in range(3)], [(50, 41), (60, 30), (60, 30)])
    c.consume(2, c.temp(name="order"))
    c.ask(50, 40, TICKET + short("order") + b"\1", 406, "in use")
    c.method(1, 50, 40, TICKET + short("order") + b"\4")  # without a reply
    equal(c.next(Method)[:3], (2, 60, 30))


def large_timestamps(site: Site) -> None:
    c, most = site.client, 2**64 - 1
    c.temp(name="times", flags=DURABLE)
    stamp = b"T" + struct.pack(">Q", most)
    c.send("", "times", b"m", 1 << 13 | 1 << 6, table({"at": stamp, "all": [{"at": stamp}]}) + stamp[1:])
    c.depth(1, "times")
    message = {"routing_key": "times", "payload": "", "payload_encoding": "string", "properties": {"timestamp": most}}
    equal(site.status("POST", "exchanges/%2F/amq.default/publish", message), 200)
    got = site.http("POST", "queues/%2F/times/get", {"count": 2, "ackmode": "ack_requeue_false", "encoding": "auto"})[1]
    equal([one["properties"] for one in got],
          [{"timestamp": most, "headers": {"at": most, "all": [{"at": most}]}}, {"timestamp": most}])


def rejections_of_a_channel(site: Site) -> None:
    c = site.client
    queue = c.temp()
    for _ in range(7):
        c.send("", queue)
    for _ in range(7):
        c.get(queue, no_ack=False)
    c.ack(1, 2, multiple=True)
    c.nack(1, 4, requeue=False, multiple=True)
    c.method(1, 60, 90, struct.pack(">QB", 5, 1))
    c.send("amq.retry", "6")
    c.call(1, 60, 110, b"\1", (60, 111))  # basic.recover returns the last one.
    port = c.s.getsockname()[1]

    def channel() -> Any:
        shown, = [one for one in site.get("channels") if one["connection_details"]["peer_port"] == port]
        return shown

    until(lambda: (now := channel())["messages_unacknowledged"] == 0 and now["message_stats"]["reject"] >= 4, channel)
    equal([channel()["message_stats"][name] for name in ("ack", "reject")], [2, 4])


CASES = (
    ("a name with a line end means the same in every method", line_ends_in_methods),
    ("a blank line does not stand for the last declared queue", blank_lines_name_no_queue),
    ("line ends in the names of dead-letter and alternate exchanges", line_ends_in_arguments),
    ("line ends in names over HTTP and in an import", line_ends_over_http),
    ("permissions apply to a name without its line ends", line_ends_and_permissions),
    ("a misspelt retry argument is refused with the nearest name", misspelt_arguments),
    ("a binding with a NaN can be removed", nan_in_bindings),
    ("queue.delete-ok precedes the cancels of the same connection", delete_ok_comes_first),
    ("timestamps above 2^63 are shown as they are", large_timestamps),
    ("a channel counts rejections apart from acks", rejections_of_a_channel),
)


@cases(CASES)
def test(case, broker):
    site = Site(broker.start())
    with contextlib.closing(site.client):
        case(site)
