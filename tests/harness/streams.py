"""Clients for the tests of streams. An argument is given without its "x-", as in stream_offset="first"."""
import struct
from typing import Any, Iterable, Iterator

from .broker import Broker
from .checks import check, until
from .client import Client
from .http_client import quote
from .wire import Closed, Confirm, Delivery, Unconfirmed, short, table

NO_ACK, EXCLUSIVE = 2, 4   # bits of basic.consume


def arguments(**named: object) -> dict[str, object]:
    return {"x-" + name.replace("_", "-"): value for name, value in named.items() if value is not None}


def timestamp(seconds: int) -> bytes:
    return b"T" + struct.pack(">Q", seconds)


def numbered(numbers: Iterable[int], size: int = 0) -> list[bytes]:
    return [(b"<%d>" % number).ljust(size, b".") for number in numbers]


def number_of(body: bytes) -> int:
    return int(body[1:body.index(b">")])


def numbers(deliveries: Iterable[Delivery]) -> list[int]:
    return [number_of(delivery.body) for delivery in deliveries]


def offset_of(delivery: Delivery) -> int:
    return int(delivery.headers["x-stream-offset"])


def offsets(deliveries: Iterable[Delivery]) -> list[int]:
    return list(map(offset_of, deliveries))


def path(queue: str, /, *parts: str, **query: str) -> str:
    parameters = "&".join(f"{name}={quote(value)}" for name, value in query.items())
    return "/".join(["queues/%2F", *map(quote, [queue, *parts])]) + (parameters and "?" + parameters)


def consume(queue: str, tag: str = "c", flags: int = 0, **named: object) -> bytes:
    return b"\0\0" + short(queue) + short(tag) + bytes([flags]) + table(arguments(**named))


def shows(broker: Broker, queue: str, **expected: object) -> Any:
    """Waits until the queue's listing has these values, and returns it."""
    listed: dict[str, Any] = {}

    def matches() -> bool:
        listed.update(broker.api(path(queue)))
        return all(listed.get(name) == value for name, value in expected.items())

    until(matches, lambda: f"{queue} shows {({name: listed.get(name) for name in expected})}, not {expected}")
    return listed


def places(broker: Broker, stream: str = "s") -> dict[str, Any]:
    return {reader["name"]: reader for reader in broker.api(path(stream, "readers"))}


def stands_at(broker: Broker, name: str, offset: int, stream: str = "s") -> Any:
    until(lambda: places(broker, stream).get(name, {}).get("offset") == offset,
          lambda: f"{name} is not at {offset}: {places(broker, stream)}")
    return places(broker, stream)[name]


def ended(broker: Broker, redrive: int) -> Any:
    until(lambda: broker.api(f"redrives/{redrive}")["state"] != "running", "the replay does not end")
    return broker.api(f"redrives/{redrive}")


class Writer(Client):
    """Its channel is in confirm mode."""

    def __init__(self, broker: Broker, **options: Any) -> None:
        super().__init__(broker.amqp, host=broker.host, **options)
        self.broker, self.unconfirmed = broker, Unconfirmed()
        self.confirm(1)

    def stream(self, name: str = "s", /, **named: object) -> "Writer":
        return self.queue(name, queue_type="stream", **named)

    def queue(self, name: str, **named: object) -> "Writer":
        self.declare(1, name, arguments(**named))
        return self

    def add(self, bodies: Iterable[bytes], key: str = "s", exchange: str = "", **options: Any) -> "Writer":
        """Returns when all are confirmed. The options are those of publish()."""
        for body in bodies:
            self.publish(1, exchange, key, body, **options)
            self.unconfirmed.sent += 1
        self.flush()
        while self.unconfirmed:
            confirm = self.next(Confirm, "confirm")
            check(confirm.ok, "a publish was refused")
            self.unconfirmed.settle(confirm)
        return self

    def add_raw(self, body: bytes, flags: int, properties: bytes, key: str = "s") -> "Writer":
        self.send("", key, body, flags, properties)
        self.unconfirmed.sent += 1
        return self.add([])

    def remove(self, queue: str) -> int:
        return int.from_bytes(self.call(1, 50, 40, b"\0\0" + short(queue) + b"\0", (50, 41)), "big")


class Reader(Client):
    """A consumer on a connection of its own. With a `name`, the stream remembers its place."""

    def __init__(self, broker: Broker, offset: object = None, queue: str = "s", prefetch: int = 100, name: str = "",
                 flags: int = 0, **named: object) -> None:
        super().__init__(broker.amqp, host=broker.host, capabilities=["consumer_cancel_notify"])
        self.queue, self.waiting = queue, list[Delivery]()
        self.qos(1, prefetch)
        if name:
            named["stream_automatic_offset_tracking"] = True
        self.call(1, 60, 20, consume(queue, name or "c", flags, stream_offset=offset, **named), (60, 21))

    def gather(self, seconds: float) -> list[Delivery]:
        for event in self.take_early() or self.poll(seconds):
            check(not isinstance(event, Closed), event)
            (self.waiting if isinstance(event, Delivery) else self.kept).append(event)
        return self.waiting

    def take(self, count: int) -> list[Delivery]:
        """Returns the next deliveries, and leaves them unacknowledged."""
        until(lambda: len(self.waiting) >= count or len(self.gather(0.2)) >= count,
              lambda: f"{len(self.waiting)} of {count} messages came from {self.queue}", pause_s=0)
        taken, self.waiting = self.waiting[:count], self.waiting[count:]
        return taken

    def each(self) -> Iterator[Delivery]:
        """Acknowledges each delivery before it yields it."""
        while True:
            [delivery] = self.take(1)
            self.ack(1, delivery.tag)
            yield delivery

    def read(self, count: int) -> list[Delivery]:
        return [delivery for _, delivery in zip(range(count), self.each())]

    def read_to(self, number: int) -> list[Delivery]:
        """Reads up to and including the numbered message."""
        deliveries = self.read(1)
        while number_of(deliveries[-1].body) != number:
            deliveries += self.read(1)
        return deliveries

    def gets_nothing(self) -> None:
        """What the queue was about to deliver comes before the last of these answers."""
        for _ in range(3):
            self.depth(1, self.queue)
        check(not self.gather(0.02), f"unexpected messages: {[each.body[:20] for each in self.waiting[:5]]}")

    def leave(self) -> None:
        self.call(1, 20, 40, struct.pack(">H", 200) + short("") + bytes(4), (20, 41))
        self.close()
