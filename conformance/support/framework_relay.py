"""Stands between a framework's workers and the broker. It can cut their connections, and reads what they receive."""
import contextlib
import re
import socket
import struct
import threading
from typing import Iterator

from harness import Broker, free_ports

JOB = r"[a-z]+\.[a-z]+\.\d+"
NAMED_JOB = rf"<({JOB})>"  # The bank writes this into each error.
LAST_ERROR = b"\x0cx-last-errorS"
METHOD, HEADER, BODY = 1, 2, 3
CHANNEL_CLOSED_WITH_406 = struct.pack(">HHH", 20, 40, 406)
CHANNEL_OPENED, CONSUMER_STARTED = struct.pack(">HH", 20, 11), struct.pack(">HH", 60, 21)


def frames(source: socket.socket, target: socket.socket) -> Iterator[tuple[int, int, bytes]]:
    """Passes on what arrives, and yields the type, channel and payload of each frame."""
    pending = b""
    while chunk := source.recv(1 << 16):
        with contextlib.suppress(OSError):  # What the worker has sent before its end must still reach the broker.
            target.sendall(chunk)
        pending += chunk
        start = 0
        while len(pending) >= start + 7:
            kind, channel, size = struct.unpack_from(">BHI", pending, start)
            if len(pending) < start + size + 8:
                break
            yield kind, channel, pending[start + 7:start + 7 + size]
            start += size + 8
        pending = pending[start:]


class Relay:
    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.port, = free_ports(1)
        self.url = f"amqp://guest:guest@127.0.0.1:{self.port}/%2F"
        self.sockets: list[socket.socket] = []
        self.errors: list[tuple[str, str]] = []  # the job and the x-last-error of each delivery that had one
        self.refusals: list[bytes] = []  # the texts with which the broker has closed channels
        self.refusals_of_consumers: list[bytes] = []  # the same for the channels that had a consumer
        self.listen()

    def listen(self) -> None:
        self.listener = socket.create_server(("127.0.0.1", self.port))
        self.acceptor = threading.Thread(target=self.accept, daemon=True)
        self.acceptor.start()

    def close(self) -> None:
        """Refuses new connections, and cuts the others."""
        with self.listener, contextlib.suppress(OSError):
            self.listener.shutdown(socket.SHUT_RDWR)
        self.acceptor.join()
        self.cut()

    def cut(self) -> None:
        """Ends all connections without a word of AMQP."""
        for end in list(self.sockets):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                worker, _ = self.listener.accept()
                threading.Thread(target=self.serve, args=(worker,), daemon=True).start()

    def serve(self, worker: socket.socket) -> None:
        with worker, contextlib.suppress(ConnectionError), \
                socket.create_connection((self.broker.host, self.broker.amqp)) as broker:
            for end in worker, broker:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self.sockets.append(end)
            reader = threading.Thread(target=self.read_deliveries, args=(broker, worker), daemon=True)
            reader.start()
            with contextlib.suppress(OSError):
                while chunk := worker.recv(1 << 16):
                    broker.sendall(chunk)
            with contextlib.suppress(OSError):
                broker.shutdown(socket.SHUT_WR)
            reader.join()

    def read_deliveries(self, broker: socket.socket, worker: socket.socket) -> None:
        errors: dict[int, str] = {}  # by channel, until the body comes
        consuming: dict[int, bool] = {}
        with contextlib.suppress(OSError):
            for kind, channel, payload in frames(broker, worker):
                if kind == METHOD and payload.startswith(CHANNEL_CLOSED_WITH_406):
                    self.refusals.append(payload[7:-4])
                    if consuming[channel]:
                        self.refusals_of_consumers.append(payload[7:-4])
                elif kind == METHOD and payload.startswith((CHANNEL_OPENED, CONSUMER_STARTED)):
                    consuming[channel] = payload.startswith(CONSUMER_STARTED)
                elif kind == HEADER and LAST_ERROR in payload:
                    rest = payload.partition(LAST_ERROR)[2]
                    errors[channel] = rest[4:4 + int.from_bytes(rest[:4])].decode(errors="replace")
                elif kind == BODY and channel in errors:
                    error = errors.pop(channel)
                    self.errors += [(job, error) for job in re.findall(JOB, payload.decode(errors="replace"))[:1]]
        with contextlib.suppress(OSError):
            worker.shutdown(socket.SHUT_RDWR)
