"""Servers on loopback at which the tests of links point a broker: a proxy, a scripted broker and a web server."""
import contextlib
import dataclasses
import socket
import ssl
import struct
import threading
import time
from typing import Any, Callable, Iterable

import pika.frame
from pika import spec

from harness import free_port, until

Basic = spec.Basic


class Server:
    """Serves each connection on a thread of its own. This class closes it at once."""

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        self.port, self.tls = free_port(), tls
        self.accepted = 0
        self.sockets: set[socket.socket] = set()   # those that are open
        self.listener = socket.create_server(("127.0.0.1", self.port), backlog=1024)
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError), self.listener:
            while True:
                threading.Thread(target=self._run, args=self.listener.accept()[:1], daemon=True).start()

    def _run(self, line: socket.socket) -> None:
        with contextlib.suppress(OSError):
            self.accepted += 1
            line.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            line = self.tls.wrap_socket(line, server_side=True) if self.tls else line
            self.sockets.add(line)
            self.serve(line)
        self.sockets.discard(line)
        line.close()

    def serve(self, line: socket.socket) -> None:
        pass

    def cut(self) -> None:
        for line in list(self.sockets):
            with contextlib.suppress(OSError):
                socket.socket.shutdown(line, socket.SHUT_RDWR)

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.cut()


class Proxy(Server):
    """A frozen connection stays open and loses all that is sent, as a dropped line does."""

    def __init__(self, target_port: int) -> None:
        self.target_port = target_port
        self.frozen: set[socket.socket] = set()
        super().__init__()

    def freeze(self) -> None:
        self.frozen |= self.sockets

    def serve(self, line: socket.socket) -> None:
        def copy(source: socket.socket, target: socket.socket) -> None:
            with contextlib.suppress(OSError):
                while data := source.recv(1 << 16):
                    if line not in self.frozen:
                        target.sendall(data)
            with contextlib.suppress(OSError):
                target.shutdown(socket.SHUT_RDWR)

        with socket.create_connection(("127.0.0.1", self.target_port)) as onward:
            onward.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=copy, args=(onward, line), daemon=True).start()
            copy(line, onward)


@dataclasses.dataclass
class Published:
    number: int   # on its channel
    method: Any
    properties: Any = None
    body: bytes = b""
    at: float = 0


class Peer(Server):
    """An AMQP broker that agrees to everything and notes what it gets. A test scripts the rest with send()."""

    ANSWERS = {
        spec.Connection.StartOk: spec.Connection.Tune(2047, 131072, 60), spec.Connection.Open: spec.Connection.OpenOk(),
        spec.Connection.Close: spec.Connection.CloseOk(), spec.Channel.Open: spec.Channel.OpenOk(),
        spec.Channel.Close: spec.Channel.CloseOk(), spec.Confirm.Select: spec.Confirm.SelectOk(),
        spec.Exchange.Declare: spec.Exchange.DeclareOk(), spec.Queue.Bind: spec.Queue.BindOk(),
        spec.Queue.Unbind: spec.Queue.UnbindOk(), spec.Queue.Delete: spec.Queue.DeleteOk(0), Basic.Qos: Basic.QosOk(),
        Basic.Recover: Basic.RecoverOk()}

    def __init__(self) -> None:
        self.methods: list[Any] = []
        self.published: list[Published] = []
        self.confirms, self.reads = False, threading.Event()
        self.reads.set()
        self.delivered, self.heartbeats, self.consumer = 0, 0, ""
        self.channel: Any = None   # the socket and the number of the channel that last consumed or asked for confirms
        self.sending = threading.Lock()
        super().__init__()

    def uri(self, rest: str = "?heartbeat=0") -> str:
        return f"amqp://guest:guest@127.0.0.1:{self.port}{rest}"

    def got(self, *kinds: type) -> list[Any]:
        return [method for method in self.methods if isinstance(method, kinds)]

    def first(self, *kinds: type) -> Any:
        return until(lambda: self.got(*kinds), lambda: f"no {kinds} came, only {self.methods[-20:]}")[0]

    def wait_for(self, count: int) -> list[Published]:
        until(lambda: len(self.published) >= count, lambda: f"{len(self.published)} of {count} messages came")
        return self.published[:count]

    def send(self, method: Any, properties: Any = None, body: bytes = b"", channel: Any = None) -> None:
        line, number = channel or self.channel
        number = 0 if method.INDEX >> 16 == spec.Connection.INDEX else number
        frames = [pika.frame.Method(number, method)]
        if properties:
            frames.append(pika.frame.Header(number, len(body), properties))
            frames += [pika.frame.Body(number, body[at:at + 100_000]) for at in range(0, len(body), 100_000)]
        with self.sending:
            line.sendall(b"".join(frame.marshal() for frame in frames))

    def deliver(self, bodies: Iterable[bytes], **properties: Any) -> None:
        until(lambda: self.consumer, "nobody consumes")
        for body in bodies:
            self.delivered += 1
            self.send(Basic.Deliver(self.consumer, self.delivered, False, "", "q"), spec.BasicProperties(**properties),
                      body)

    def acked(self) -> set[int]:
        return {tag for ack in self.got(Basic.Ack)
                for tag in range(1 if ack.multiple else ack.delivery_tag, ack.delivery_tag + 1)}

    def serve(self, line: socket.socket) -> None:
        with line.makefile("rb") as stream:
            stream.read(8)
            offers = dict.fromkeys(["publisher_confirms", "basic.nack", "consumer_cancel_notify"], True)
            self.send(spec.Connection.Start(0, 9, {"capabilities": offers}, "PLAIN EXTERNAL"), channel=(line, 0))
            count, size, message = 0, 0, Published(0, None)
            while self.reads.wait() and len(head := stream.read(7)) == 7:
                frame = pika.frame.decode_frame(head + stream.read(struct.unpack(">BHI", head)[2] + 1))[1]
                if isinstance(frame, pika.frame.Method):
                    count = 0 if isinstance(frame.method, spec.Confirm.Select) else count
                    if isinstance(frame.method, Basic.Publish):
                        message = Published(count := count + 1, frame.method)
                    else:
                        self.answer(frame.method, (line, frame.channel_number))
                    continue
                if isinstance(frame, pika.frame.Header):
                    size, message.properties = frame.body_size, frame.properties
                elif isinstance(frame, pika.frame.Body):
                    message.body += frame.fragment
                else:
                    self.heartbeats += 1
                    continue
                if len(message.body) == size:
                    message.at = time.monotonic()
                    self.published.append(message)
                    if self.confirms:
                        self.send(Basic.Ack(count), channel=(line, frame.channel_number))

    def answer(self, method: Any, channel: Any) -> None:
        answer, consumer = self.ANSWERS.get(type(method)), self.consumer
        if isinstance(method, (Basic.Consume, spec.Confirm.Select)):
            self.channel = channel
        if isinstance(method, spec.Queue.Declare):
            answer = spec.Queue.DeclareOk(method.queue, 0, 0)
        elif isinstance(method, Basic.Consume):
            answer = Basic.ConsumeOk(consumer := method.consumer_tag or "made-up")
        elif isinstance(method, Basic.Cancel):
            answer, consumer = Basic.CancelOk(method.consumer_tag), ""
        if answer and not getattr(method, "nowait", False):
            self.send(answer, channel=channel)
        self.consumer = consumer
        self.methods.append(method)


@dataclasses.dataclass
class Request:
    head: bytes   # without the empty line
    body: bytes
    at: float

    @property
    def line(self) -> str:
        return self.head.split(b"\r\n")[0].decode("latin-1")

    def all(self, name: str) -> list[str]:
        fields = (line.decode("utf-8", "replace").partition(":") for line in self.head.split(b"\r\n")[1:])
        return [value.strip() for key, _, value in fields if key.lower() == name.lower()]

    def __getitem__(self, name: str) -> str:
        value, = self.all(name)
        return value


def reply(status: str = "200 OK", *fields: str, body: bytes = b"") -> bytes:
    return "\r\n".join([f"HTTP/1.1 {status}", f"Content-Length: {len(body)}", *fields, "", ""]).encode() + body


class Web(Server):
    """`answer` returns the bytes of an answer, or several pieces after which the connection is closed."""

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        self.requests: list[Request] = []
        self.answer: Callable[[Request], bytes | Iterable[bytes]] = lambda _: reply()
        super().__init__(tls)

    def uri(self, path: str = "/hook", host: str = "127.0.0.1") -> str:
        return f"{'https' if self.tls else 'http'}://{host}:{self.port}{path}"

    def wait_for(self, count: int) -> list[Request]:
        until(lambda: len(self.requests) >= count, lambda: f"{len(self.requests)} of {count} requests came")
        return self.requests[:count]

    def serve(self, line: socket.socket) -> None:
        with line.makefile("rb") as stream:
            while head := stream.readline():
                while not head.endswith(b"\r\n\r\n"):
                    if not (more := stream.readline()):
                        return
                    head += more
                request = Request(head[:-4], b"", time.monotonic())
                request.body = stream.read(size := int(request["Content-Length"]))
                if len(request.body) < size:
                    return
                self.requests.append(request)
                answer = self.answer(request)
                for piece in [answer] if isinstance(answer, bytes) else answer:
                    line.sendall(piece)
                if not isinstance(answer, bytes):
                    return
