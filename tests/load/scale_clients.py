"""AMQP and HTTP clients that send many requests at little cost to themselves."""
import json
import select
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Iterable, Mapping, Sequence

from harness import Http, check, until
from harness.wire import Wire, short, table

STALL_S = 300
HTTP_CONNECTIONS = 16

PASSIVE, DURABLE, EXCLUSIVE, AUTO_DELETE = 1, 2, 4, 8
CLOSE_METHODS = (struct.pack(">HH", 10, 50), struct.pack(">HH", 20, 40))

Table = Mapping[str, object]


def method(class_id: int, method_id: int, arguments: bytes, channel: int = 1) -> bytes:
    return struct.pack(">BHIHH", 1, channel, len(arguments) + 4, class_id, method_id) + arguments + b"\xce"


def open_channel(channel: int) -> bytes:
    return method(20, 10, b"\0", channel)


def declare_queue(name: str, flags: int = 0) -> bytes:
    return method(50, 10, b"\0\0" + short(name) + bytes([flags]) + table(None))


def delete_queue(name: str) -> bytes:
    return method(50, 40, b"\0\0" + short(name) + b"\0")


def declare_exchange(name: str, kind: str, arguments: Table | None = None) -> bytes:
    return method(40, 10, b"\0\0" + short(name) + short(kind) + bytes([DURABLE]) + table(arguments))


def delete_exchange(name: str) -> bytes:
    return method(40, 20, b"\0\0" + short(name) + b"\0")


def bind(queue: str, exchange: str, key: str, arguments: Table | None = None) -> bytes:
    return method(50, 20, b"\0\0" + short(queue) + short(exchange) + short(key) + b"\0" + table(arguments))


def unbind(queue: str, exchange: str, key: str, arguments: Table | None = None) -> bytes:
    return method(50, 50, b"\0\0" + short(queue) + short(exchange) + short(key) + table(arguments))


def consume(queue: str, tag: str) -> bytes:
    return method(60, 20, b"\0\0" + short(queue) + short(tag) + b"\0" + table(None))


def cancel(tag: str) -> bytes:
    return method(60, 30, short(tag) + b"\0")


def read_methods(buffer: bytearray) -> list[bytes]:
    """Takes the complete frames out of the buffer and returns the payloads of the methods. A close is a failure."""
    methods, at = [], 0
    while len(buffer) - at >= 8 and (end := at + 8 + struct.unpack_from(">I", buffer, at + 3)[0]) <= len(buffer):
        if buffer[at] == 1:
            methods.append(bytes(buffer[at + 7:end - 1]))
            if methods[-1].startswith(CLOSE_METHODS):
                raise AssertionError(f"the broker answered {methods[-1][7:-4]!r}")
        at = end
    del buffer[:at]
    return methods


class Amqp:
    """A connection whose channel 1 is open."""

    def __init__(self, port: int, vhost: str) -> None:
        self.wire = Wire(port, timeout=STALL_S, channel_max=65535, vhost=vhost)
        self.wire.open()

    def call_all(self, requests: Iterable[bytes]) -> list[bytes]:
        """Sends the requests without waiting in between, and returns the reply to each."""
        frames = list(requests)
        self.wire.out += b"".join(frames)
        replies: list[bytes] = []
        ready = select.poll()
        while len(replies) < len(frames):
            ready.register(self.wire.s, select.POLLIN | (0 if self.wire.offer() else select.POLLOUT))
            events = ready.poll(STALL_S * 1000)
            check(events, f"only {len(replies)} of {len(frames)} requests were answered")
            if events[0][1] != select.POLLOUT:
                data = self.wire.s.recv(1 << 18)
                check(data, "the broker closed the connection")
                self.wire.buf += data
                replies += read_methods(self.wire.buf)
        return replies

    def publish_all(self, exchange: str, messages: Iterable[tuple[str, Table | None]]) -> None:
        """Publishes a persistent message for each routing key and header table, and waits until all are routed."""
        for key, headers in messages:
            self.wire.publish(1, exchange, key, b"message", headers)
        self.call_all([method(60, 10, bytes(7))])

    def expect_messages(self, queues: Sequence[str], count: int) -> None:
        requests = [declare_queue(queue, PASSIVE) for queue in queues]
        until(lambda: sum(struct.unpack(">I", reply[-8:-4])[0] for reply in self.call_all(requests)) == count,
              f"the queues do not hold {count} messages")

    def expect_consumers(self, queue: str, count: int) -> None:
        until(lambda: self.wire.declare(1, queue, durable=False)[1] == count,
              f"{queue} does not have {count} consumers")

    def close(self) -> None:
        reset(self.wire.s)


def reset(connection: socket.socket) -> None:
    """Closes the socket without leaving its port in TIME_WAIT, because the cases would run out of ports."""
    if connection.fileno() >= 0:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        connection.close()


class Api:
    """Sends requests to the HTTP API as guest."""

    def __init__(self, port: int) -> None:
        self.port = port

    def call_all(self, verb: str, requests: Iterable[tuple[str, object]]) -> list[bytes]:
        """Sends a request for each path and body, several at a time, and returns the bodies of the responses."""
        def send(http: Http, request: tuple[str, object]) -> bytes:
            response = http.request(verb, *request)
            check(response.status < 300, f"{verb} {request[0]} got {response.status} {response.raw[:200]!r}")
            return response.raw

        todo = list(requests)
        clients = [Http(self.port, timeout=STALL_S, keep_alive=True) for _ in range(HTTP_CONNECTIONS)]
        try:
            with ThreadPoolExecutor(HTTP_CONNECTIONS) as pool:
                return [body for first in range(0, len(todo), HTTP_CONNECTIONS)
                        for body in pool.map(send, clients, todo[first:first + HTTP_CONNECTIONS])]
        finally:
            for http in clients:
                http.close()

    def call(self, verb: str, path: str, body: object = None) -> bytes:
        return self.call_all(verb, [(path, body)])[0]

    def get(self, path: str) -> Any:
        return json.loads(self.call("GET", path))

    def import_definitions(self, definitions: object) -> None:
        report = self.call("POST", "/api/definitions", definitions)
        check(not report, f"the import reported {report[:200]!r}")

    def expect_count(self, path: str, count: int, name: str = "") -> None:
        """Waits until a listing has this many entries whose name matches the expression."""
        query = f"{path}?page=1&page_size=1&use_regex=true&name={name}"
        until(lambda: self.get(query)["filtered_count"] == count, f"{path} does not list {count} entries")
