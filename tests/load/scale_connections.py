"""The cases of scale.py with many connections or channels."""
import resource
import socket
import struct
from functools import partial

from harness import check, skip, until
from harness.wire import long, short, table
from scale_clients import STALL_S, method, open_channel, read_methods, reset
from scale_trial import Case, Trial

HANDSHAKE = b"".join([
    b"AMQP\0\0\x09\x01",
    method(10, 11, table(None) + short("PLAIN") + long(b"\0guest\0guest") + short("en_US"), 0),
    method(10, 31, struct.pack(">HIH", 100, 131072, 0), 0),
    method(10, 40, short("/") + short("") + b"\0", 0),
    open_channel(1),
])
HANDSHAKE_REPLIES = 4


def set_limits(trial: Trial, limits: tuple[str, ...]) -> None:
    trial.http.call_all("PUT", ((f"/api/{limit}", {"value": 1_000_000}) for limit in limits))


def total(trial: Trial, what: str) -> int:
    return int(trial.http.get("/api/overview")["object_totals"][what])


def expect_total(trial: Trial, what: str, count: int) -> None:
    until(lambda: total(trial, what) == count, f"the broker does not have {count} {what}")


class Crowd:
    """Connections with one channel each, which log in at the same time."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.sockets: list[socket.socket] = []

    def connect(self, count: int) -> None:
        for _ in range(count):
            self.sockets.append(socket.socket())
            self.sockets[-1].settimeout(STALL_S)
            self.sockets[-1].connect(("127.0.0.1", self.port))
        for connection in self.sockets:
            connection.sendall(HANDSHAKE)
        for connection in self.sockets:
            buffer, replies = bytearray(), 0
            while replies < HANDSHAKE_REPLIES:
                data = connection.recv(4096)
                check(data, "the broker closed a connection")
                buffer += data
                replies += len(read_methods(buffer))

    def close(self) -> None:
        while self.sockets:
            reset(self.sockets.pop())


def connections(limits: tuple[str, ...], trial: Trial, size: int) -> None:
    files_needed = size * 11 // 10 + 200   # The broker keeps a share for other uses.
    if resource.getrlimit(resource.RLIMIT_NOFILE)[0] < files_needed:
        skip(f"{size} connections need a limit of {files_needed} open files")
    set_limits(trial, limits)
    others, crowd = total(trial, "connections"), Crowd(trial.broker.amqp)
    trial.clients.callback(crowd.close)
    with trial.step("connect"):
        crowd.connect(size)
    expect_total(trial, "connections", others + size)
    if not limits:
        for what in ("connections", "channels"):
            with trial.step(f"list the {what}"):
                listing = trial.http.call("GET", f"/api/{what}")
            check(listing.count(b'"vhost":') == others + size, f"the list of {what} is incomplete")
        with trial.step("reconnect"):
            crowd.close()
            crowd.connect(size)
        expect_total(trial, "connections", others + size)
    with trial.step("disconnect"):
        crowd.close()
    expect_total(trial, "connections", others)


def channels(limits: tuple[str, ...], trial: Trial, size: int) -> None:
    set_limits(trial, limits)
    others, client = total(trial, "channels"), trial.connect()
    with trial.step("open"):
        client.call_all(open_channel(n) for n in range(2, size + 1))
    expect_total(trial, "channels", others + size)
    with trial.step("close a tenth"):
        closed = client.call_all(method(20, 40, bytes(7), n) for n in range(1, size + 1, 10))
    expect_total(trial, "channels", others + size - len(closed))
    with trial.step("end the connection"):
        client.close()
    expect_total(trial, "channels", others)


MAX_CONNECTIONS = ("vhost-limits/%2F/max-connections", "user-limits/guest/max-connections")
MAX_CHANNELS = ("user-limits/guest/max-channels",)

CASES = [
    Case("connections", partial(connections, ()), 800, 18_000),
    Case("connections with max-connections", partial(connections, MAX_CONNECTIONS), 2000, 18_000),
    Case("connections with max-channels", partial(connections, MAX_CHANNELS), 2000, 18_000),
    Case("channels", partial(channels, ()), 0, 65_535),
    Case("channels with max-channels", partial(channels, MAX_CHANNELS), 10_000, 65_535),
]
