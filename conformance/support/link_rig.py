"""Brokers and fixtures for the tests of shovels, federation links and deliveries to a URL.

A script takes the fixtures with `globals().update(FIXTURES)`. Its cases share two brokers, on each of which a case gets
a vhost of its own: `here`, where its links run, and `there`.
"""
import contextlib
import itertools
import os
import re
import struct
import time
from pathlib import Path
from typing import Any, Callable, Iterable, Iterator

import pika
import pytest

from harness import Broker, Response, check, quote, until
from harness.client import Client, receive
from harness.shims import preload
from harness.wire import Confirm, Delivery, Unconfirmed
from link_peers import Peer, Proxy, Web

DEAD_LETTERS: dict[str, Any] = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
RETRIES: dict[str, Any] = {"x-delayed-retry-min": 50, "x-delayed-retry-multiplier": 1, **DEAD_LETTERS}
LOCAL = "amqp://?heartbeat=0"   # Otherwise a skipped minute would end the connection.
vhost_numbers = itertools.count(1)


def numbered(count: int, start: int = 0, size: int = 0) -> list[bytes]:
    return [(b"%d" % number).ljust(size) for number in range(start, start + count)]


def keys(**named: Any) -> dict[str, Any]:
    """Spells src_queue as src-queue, and leaves out what is None."""
    return {name.replace("_", "-"): value for name, value in named.items() if value is not None}


class LinkBroker(Broker):
    """It runs under link_shim.c, so that it asks no real resolver and can connect only to the tests' ports."""

    def __init__(self, *flags: str, **variables: str) -> None:
        super().__init__(None, *flags)
        self.skipped_ms = 0
        Path(self.dir, "hosts").mkdir()
        Path(self.dir, "connects").touch()
        Path(self.dir, "skipped").write_bytes(bytes(16))
        self.environment = {**preload(self, "fault/link_shim.c"), "LINK_SHIM_DIR": self.dir,
                            "http_proxy": "", "https_proxy": "", **variables}

    def resolve(self, name: str, *answers: str) -> None:
        """Each lookup gets the next answer, and the last one repeats. Without any, lookups wait for the next call."""
        Path(self.dir, "answers").write_text("\n".join(answers))
        Path(self.dir, "answers").replace(Path(self.dir, "hosts", name))

    def connects(self, verdict: str) -> list[str]:
        """Returns "ADDRESS PORT" of each connect() in this case that the shim has "passed" or "stopped"."""
        lines = (line.partition(" ") for line in Path(self.dir, "connects").read_text().splitlines())
        return [address for word, _, address in lines if word == verdict]

    def forget_connects(self) -> None:
        os.truncate(Path(self.dir, "connects"), 0)

    def skip(self, seconds: float) -> None:
        """Moves the steady clock of the links, and of nothing else."""
        self.skipped_ms += round(seconds * 1000)
        with open(Path(self.dir, "skipped"), "r+b") as file:
            file.write(struct.pack("=q", self.skipped_ms))

    def step_clock(self, seconds: int) -> None:
        """Sets the broker's time of day ahead. Under libfaketime, links do not run after such a step."""
        with open(Path(self.dir, "skipped"), "r+b") as file:
            file.write(struct.pack("=qq", self.skipped_ms, seconds))


class Site(contextlib.ExitStack):
    """A new vhost. Messages are persistent and queues durable. A shovel is named "s" unless the case names it."""

    def __init__(self, broker: Any, vhost: str = "") -> None:
        super().__init__()
        self.broker, self.vhost = broker, vhost or f"v{next(vhost_numbers)}"
        self.put("vhosts/{}", {})
        self.put("permissions/{}/guest", {"configure": ".*", "write": ".*", "read": ".*"})

    def uri(self, query: str = "", port: int = 0, login: str = "guest:guest") -> str:
        return f"amqp://{login}@127.0.0.1:{port or self.broker.amqp}/{quote(self.vhost)}{query}"

    # In a path below /api/, {} stands for the vhost.

    def request(self, method: str, path: str, body: object = None, **options: Any) -> Response:
        return self.broker.request(method, "/api/" + path.format(quote(self.vhost)), body, **options)

    def get(self, path: str) -> Any:
        return self.broker.api(path.format(quote(self.vhost)))

    def put(self, path: str, body: object = None) -> None:
        self.broker.api(path.format(quote(self.vhost)), body, "PUT")

    def delete(self, path: str) -> None:
        self.broker.api(path.format(quote(self.vhost)), None, "DELETE")

    def user(self, name: str, tags: str = "", password: str = "secret", **rights: str) -> str:
        """Returns the login."""
        self.put(f"users/{quote(name)}", {"password": password, "tags": tags})
        self.put("permissions/{}/" + quote(name), {"configure": ".*", "write": ".*", "read": ".*", **rights})
        return f"{name}:{password}"

    def declare(self, queue: str, arguments: dict[str, Any] | None = None) -> None:
        self.put("queues/{}/" + quote(queue), {"durable": True, "arguments": arguments or {}})

    def bind(self, queue: str, exchange: str, key: str = "") -> None:
        self.broker.api(f"bindings/{quote(self.vhost)}/e/{exchange}/q/{queue}", {"routing_key": key})

    def queues(self) -> list[str]:
        return [queue["name"] for queue in self.get("queues/{}")]

    def shows(self, path: str, wanted: dict[str, Any], pick: Callable[[Any], Any] = lambda body: body) -> Any:
        """Waits until each of these fields has its value or meets its condition, and returns them all."""
        __tracebackhide__ = True
        last = None

        def matches() -> Any:
            nonlocal last
            status, last = self.request("GET", path)
            found = status == 200 and pick(last)
            return found and all(name in found and (value(found[name]) if callable(value) else found[name] == value)
                                 for name, value in wanted.items()) and found

        return until(matches, lambda: f"{path} should show {wanted}, but shows {last}")

    def holds(self, queue: str, ready: int, unacked: int = 0, **more: Any) -> None:
        __tracebackhide__ = True
        self.shows("queues/{}/" + quote(queue), {"messages_ready": ready, "messages_unacknowledged": unacked, **more})

    # Messages

    def client(self) -> Client:
        client = Client(self.broker.amqp, vhost=self.vhost)
        self.callback(client.close)
        return client

    def fill(self, queue: str, bodies: Iterable[bytes], headers: dict[str, Any] | None = None,
             exchange: str = "") -> None:
        """Declares the queue if it is missing, and returns when the messages are confirmed."""
        if not exchange and self.request("GET", "queues/{}/" + quote(queue)).status == 404:
            self.declare(queue)
        with contextlib.closing(self.client()) as client:
            client.confirm(1)
            waiting = Unconfirmed()
            for body in bodies:
                client.publish(1, exchange, queue, body, headers, flush=len(client.out) > 1 << 16)
                waiting.sent += 1
            client.flush()
            while waiting:
                waiting.settle(confirm := client.next(Confirm))
                check(confirm.ok, "a publish got basic.nack")

    @contextlib.contextmanager
    def channel(self, login: str = "guest:guest") -> Iterator[Any]:
        with pika.BlockingConnection(pika.URLParameters(self.uri(login=login))) as connection:
            yield connection.channel()

    def publish(self, key: str, body: bytes = b"m", exchange: str = "", login: str = "guest:guest",
                **properties: Any) -> None:
        with self.channel(login) as channel:
            channel.confirm_delivery()
            channel.basic_publish(exchange, key, body, pika.BasicProperties(**properties))

    def take_one(self, queue: str) -> Any:
        """Returns pika's method, properties and body of the next message."""
        self.shows("queues/{}/" + queue, {"messages_ready": bool})
        with self.channel() as channel:
            return channel.basic_get(queue, auto_ack=True)

    def consumer(self, queue: str, prefetch: int = 0) -> Client:
        client = self.client()
        client.qos(1, prefetch)
        client.consume(1, queue)
        return client

    def take(self, queue: str, count: int) -> list[Delivery]:
        """Consumes so many messages, and fails if there is one more."""
        self.shows("queues/{}/" + queue, {})
        with contextlib.closing(self.consumer(queue)) as client:
            taken = receive(client, count)
            check(len(taken) == count, f"{len(taken)} messages came, and not {count}")
            client.ack(1, count, multiple=True)
            client.sync()
        self.holds(queue, 0)
        return taken

    def bodies(self, queue: str, count: int) -> list[bytes]:
        return [message.body for message in self.take(queue, count)]

    # Links

    def try_shovel(self, name: str = "s", login: str = "guest:guest", **named: Any) -> Response:
        """Unless the keys say otherwise, both ends are here and the source is the queue "q"."""
        value = keys(**{"src_uri": LOCAL, "src_queue": "q", "dest_uri": LOCAL, "reconnect_delay": 0.2, **named})
        return self.request("PUT", "parameters/shovel/{}/" + name, {"value": value}, login=login)

    def shovel(self, name: str = "s", **named: Any) -> None:
        status, answer = self.try_shovel(name, **named)
        check(status in (201, 204), f"the shovel was refused with {status}: {answer}")

    def status(self, name: str = "s", **wanted: Any) -> Any:
        __tracebackhide__ = True
        return self.shows("shovels/{}/" + name, wanted)

    def ended(self, name: str = "s") -> None:
        until(lambda: self.request("GET", "parameters/shovel/{}/" + name).status == 404 and not self.get("shovels/{}"),
              lambda: f"the shovel is still there: {self.get('shovels/{}')}")

    def upstream(self, name: str, uri: str, **named: Any) -> None:
        self.put("parameters/federation-upstream/{}/" + name, {"value": keys(uri=uri, reconnect_delay=0.2, **named)})

    def policy(self, pattern: str = "^q", **definition: Any) -> None:
        self.put("policies/{}/p", {"pattern": pattern, "apply-to": "queues", "definition": keys(**definition)})

    def federate(self, uri: str, **named: Any) -> None:
        """Gives the queue "q" the upstream "u"."""
        self.declare("q")
        self.upstream("u", uri, **named)
        self.policy(federation_upstream="u")

    def link(self, **wanted: Any) -> Any:
        """Like status(), for the only federation link."""
        __tracebackhide__ = True
        return self.shows("federation-links/{}", wanted, lambda links: len(links) == 1 and links[0])

    def let_pass(self, seconds: float) -> None:
        """Returns when the links have had the chance to do what is due within that time."""
        self.broker.skip(seconds)
        began = time.monotonic()
        until(lambda: self.get("shovels/{}") is not None and time.monotonic() > began + 0.1, "the links do not answer")


def says(*patterns: str) -> Callable[[Any], bool]:
    return lambda text: all(re.search(pattern, str(text), re.I) for pattern in patterns)


def pause_s(status: Any) -> float:
    """Returns how long a link waits after its last error."""
    return (status["next_attempt_at"] - status["last_error_at"]) / 1000


def shared_broker() -> Iterator[Broker]:
    with LinkBroker("--workers", "2") as broker:
        yield broker
        check(broker.stop() == 0, "the broker did not stop cleanly")


def site_on(broker: LinkBroker) -> Iterator[Site]:
    broker.forget_connects()
    with Site(broker) as site:
        yield site
    site.delete("vhosts/{}")
    check(not broker.connects("stopped"), f"the broker tried to connect to {broker.connects('stopped')}")


def here(near: LinkBroker) -> Iterator[Site]:
    yield from site_on(near)


def there(far: LinkBroker) -> Iterator[Site]:
    yield from site_on(far)


def own() -> Iterator[Callable[..., Site]]:
    """Starts a broker with these flags and variables for one case, which may also stop it."""
    def start(*flags: str, **variables: str) -> Site:
        return stack.enter_context(Site(stack.enter_context(LinkBroker(*flags, **variables))))

    with contextlib.ExitStack() as stack:
        yield start


def serve() -> Iterator[Callable[[Any], Any]]:
    """Closes a server at the end of the case."""
    with contextlib.ExitStack() as stack:
        yield lambda server: stack.enter_context(contextlib.closing(server))


def peer(serve: Any) -> Peer:
    return serve(Peer())


def web(serve: Any) -> Web:
    return serve(Web())


def proxy(serve: Any, far: LinkBroker) -> Proxy:
    return serve(Proxy(far.amqp))


MAKERS: list[Any] = [here, there, own, serve, peer, web, proxy]
FIXTURES = {f"{make.__name__}_fixture": pytest.fixture(make, name=make.__name__) for make in MAKERS}
FIXTURES |= {f"{name}_fixture": pytest.fixture(shared_broker, name=name, scope="module") for name in ("near", "far")}
