"""Acts on a broker for make.py, and records what its queues must contain afterwards."""
import time
from typing import Any, Callable

import pika

from compare import Object, connect, digest
from fixture_definitions import L, S, T
from harness import Broker, holds_within
from typed_tables import Typed


def now_ms() -> int:
    return int(time.time() * 1000)


class Ledger:
    """Acts on the queues of a vhost and records what they must contain afterwards."""

    def __init__(self, vhost: str) -> None:
        self.vhost = vhost
        self.ready: dict[str, list[Object]] = {}
        self.waiting: dict[str, list[Object]] = {}
        self.with_others: dict[str, str] = {}
        self.streams: list[Object] = []

    def attach(self, broker: Broker) -> None:
        self.broker, self.link = broker, connect(broker, self.vhost)
        self.channel = self.link.channel()
        self.channel.confirm_delivery()

    def publish(
        self,
        queue: str,
        body: str | bytes,
        exchange: str = "",
        key: str | None = None,
        expect: bool = True,
        headers: Object | None = None,
        **properties: Any,
    ) -> Object:
        body = body if isinstance(body, bytes) else body.encode()
        key = queue if key is None else key
        properties = {"delivery_mode": 2, **{name: value for name, value in properties.items() if value is not None}}
        self.channel.basic_publish(
            exchange, key, body, pika.BasicProperties(headers=Typed(headers) if headers else None, **properties)
        )
        message = {
            "body": digest(body),
            "exchange": exchange,
            "key": key,
            "count": 0,
            "headers": headers or {},
            **properties,
        }
        if properties["delivery_mode"] != 2:
            message["may"] = True  # A transient message need not survive a restart.
        if expect:
            self.ready.setdefault(queue, []).append(message)
        return message

    def take(self, queue: str, body: str | None = None) -> int:
        """Gets the next message, checks its body if one is given, and returns its delivery tag."""
        method, _, got = self.channel.basic_get(queue)
        assert method and (body is None or got == body.encode()), (queue, body, got)
        return method.delivery_tag

    def reject_with(self, tag: int, **headers: Any) -> None:
        """Rejects a delivery through amq.retry. The rejection is durable when this returns."""
        types = {"delay": L, "error": S, "permanent": T, "free": T}
        self.channel.basic_publish(
            "amq.retry",
            str(tag),
            b"",
            pika.BasicProperties(
                headers=Typed({"x-retry-" + name: types[name](value) for name, value in headers.items()})
            ),
        )

    def wait(
        self,
        queue: str,
        body: str,
        act: Callable[[], Any],
        delay: int,
        spread: int = 0,
        attempt: int = 1,
        error: str | None = None,
        headers: Object | None = None,
    ) -> None:
        """Calls `act`, which must delay the message by about `delay` ms, and records the due time."""
        before = now_ms()
        act()
        due = [before - 5 + delay - spread, now_ms() + 5 + delay + spread]
        self.waiting.setdefault(queue, []).append(
            {
                "payload": body,
                "due": due,
                "item": {
                    "attempt": attempt,
                    "delivery_count": attempt,
                    "last_error": error,
                    "payload_bytes": len(body.encode()),
                    **(headers or {}),
                },
            }
        )

    def count(self, queue: str) -> int:
        return self.channel.queue_declare(queue, passive=True).method.message_count

    def letter(
        self,
        queue: str,
        target: str,
        body: str,
        reason: str,
        act: Callable[[], Any],
        exchange: str,
        key: str,
        count: int | None = None,
        error: str | None = None,
    ) -> None:
        """Calls `act`, which must dead-letter a message from `queue` to `target`, and records the result."""
        there = len(self.ready.get(target, []))
        act()
        assert holds_within(lambda: self.count(target) == there + 1), (queue, body, self.count(target), there)
        self.ready.setdefault(target, []).append(self.dead(queue, body, reason, exchange, key, count, error))

    def dead(
        self,
        queue: str,
        body: str,
        reason: str,
        exchange: str,
        key: str,
        count: int | None = None,
        error: str | None = None,
        **properties: Any,
    ) -> Object:
        death = {
            "count": L(1),
            "reason": S(reason),
            "queue": S(queue),
            "exchange": S(""),
            "routing-keys": ["A", [S(queue)]],
        }
        headers = {
            "x-death": ["A", [["F", death]]],
            "x-first-death-queue": S(queue),
            "x-first-death-reason": S(reason),
            "x-first-death-exchange": S(""),
            "x-last-death-reason": S(reason),
        }
        if error:
            headers["x-last-error"] = S(error)
        message = {
            "body": digest(body.encode()),
            "exchange": exchange,
            "key": key,
            "headers": headers,
            "delivery_mode": 2,
            **properties,
        }
        return message if count is None else {**message, "count": count}

    def queues(self) -> list[Object]:
        names = sorted(self.ready.keys() | self.waiting.keys())
        return [
            {
                "vhost": self.vhost,
                "name": name,
                **({"ready": self.ready[name]} if name in self.ready else {}),
                **({"waiting": self.waiting[name]} if name in self.waiting else {}),
                **({"with": self.with_others[name]} if name in self.with_others else {}),
            }
            for name in names
        ]
