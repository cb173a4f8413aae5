"""A broker with a client, for the tests of retry rules and of retries from policies."""
import contextlib
from typing import Any

import pika
from harness import Broker, Http, check, quote, until

HOUR_MS = 3_600_000


def same(got: Any, wanted: Any) -> None:
    check(got == wanted, f"expected {wanted!r}, got {got!r}")


class World:
    """A broker with one HTTP connection and one channel."""

    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.headers: dict[str, str] = {}
        self.connect()

    def connect(self) -> None:
        self.http = Http(self.broker.http, keep_alive=True)
        self.channel = pika.BlockingConnection(pika.URLParameters(self.broker.url)).channel()
        self.channel.confirm_delivery()

    def close(self) -> None:
        self.http.close()
        with contextlib.suppress(pika.exceptions.AMQPError):   # The broker is gone.
            self.channel.connection.close()

    def crash(self) -> None:
        self.broker.kill()
        self.close()
        self.broker.start()
        self.connect()

    def call(self, method: str, path: str, body: Any = None, status: int = 200) -> Any:
        answer = self.http.request(method, "/api/" + path, body)
        self.headers = dict(answer.headers.items())
        check(answer.status == status, f"{method} {path} gave {answer.status}, not {status}: {answer.raw!r}")
        return answer.body

    def rule(self, name: str, pattern: str, status: int = 201, **keys: Any) -> Any:
        return self.call("PUT", "retry-rules/%2F/" + name, {"pattern": pattern, **keys}, status)

    def delete_rule(self, name: str) -> None:
        self.call("DELETE", "retry-rules/%2F/" + name, status=204)

    def override(self, queue: str, status: int = 204, **keys: Any) -> Any:
        return self.call("PUT", f"queues/%2F/{queue}/retry", keys, status)

    def retry(self, queue: str) -> Any:
        return self.call("GET", f"queues/%2F/{quote(queue)}/retry")

    def queue(self, name: str) -> Any:
        return self.call("GET", "queues/%2F/" + name)

    def names(self) -> set[str]:
        return {queue["name"] for queue in self.call("GET", "queues?columns=name")}

    def declare(self, name: str, arguments: Any = None) -> None:
        self.channel.queue_declare(name, durable=True, arguments=arguments)

    def publish(self, queue: str, headers: Any = None) -> None:
        self.channel.basic_publish("", queue, b"m", pika.BasicProperties(delivery_mode=2, headers=headers))

    def take(self, queue: str) -> tuple[int, Any]:
        """Waits for a message, and returns its delivery tag and its headers."""
        def get() -> Any:
            method, properties, _ = self.channel.basic_get(queue)
            return method and (method.delivery_tag, properties.headers or {})
        tag, headers = until(get, f"a delivery from {queue}", pause_s=0.005)
        return tag, headers

    def reject(self, queue: str) -> Any:
        """Rejects the next message with requeue, and returns the count that it showed."""
        tag, headers = self.take(queue)
        self.channel.basic_reject(tag)
        self.channel.queue_declare(queue, passive=True)
        return headers.get("x-delivery-count")

    def figures_become(self, queue: str, ready: int, delayed: int) -> None:
        def figures() -> tuple[int, int]:
            shown = self.queue(queue)
            return shown["messages_ready"], shown["messages_delayed"]
        until(lambda: figures() == (ready, delayed), f"{queue} has {ready} ready and {delayed} waiting")
