"""The harness's raw client, with events that name their channel and messages that show all that a program sets."""
import contextlib
import dataclasses
import socket
import struct
from typing import Any

from harness import DEADLINE_S
from harness.wire import Delivery, Gone, Returned, Wire, short, table, untable

from .steps import Table

# The properties up to the last one that a program sets, in the order of their flags
PROPERTIES = ("content-type", "content-encoding", "headers", "delivery-mode", "priority", "correlation-id", "reply-to",
              "expiration")
OCTETS = ("delivery-mode", "priority")


@dataclasses.dataclass(frozen=True)
class Address:
    host: str
    port: int
    user: str = "guest"
    password: str = "guest"
    vhost: str = "/"
    http: int = 0   # the port of the management API, if it is known


def encode_properties(properties: Table) -> bytes:
    flags, data = 0, b""
    for place, name in enumerate(PROPERTIES):
        if (value := properties.get(name)) is not None:
            flags |= 0x8000 >> place
            data += table(value) if name == "headers" else bytes([value]) if name in OCTETS else short(value)
    return struct.pack(">H", flags) + data


def decode_properties(header: bytes) -> Table:
    """Headers stand beside the properties, so that an empty table is the same as none."""
    flags, offset = struct.unpack_from(">H", header, 12)[0], 14
    properties: Table = {}
    for place, name in enumerate(PROPERTIES):
        if not flags & 0x8000 >> place:
            continue
        if name == "headers":
            headers, offset = untable(header, offset)
            properties.update(headers)
        elif name in OCTETS:
            properties[name], offset = header[offset], offset + 1
        else:
            end = offset + 1 + header[offset]
            properties[name], offset = header[offset + 1:end].decode(), end
    if flags & 0xFF:
        properties["further properties"] = (flags & 0xFF, header[offset:].hex())
    return properties


class Connection(Wire):
    """Once it is open, `poll` returns triples of a channel, an event and the properties of a message."""

    def __init__(self, address: Address) -> None:
        self.is_open = False
        self.server: Table = {}
        super().__init__(address.port, address.host, DEADLINE_S, vhost=address.vhost, user=address.user,
                         password=address.password, capabilities=["consumer_cancel_notify", "basic.nack"])
        self.is_open = True

    def _frame(self, kind: int, ch: int, p: bytes) -> Any:
        event = super()._frame(kind, ch, p)
        if not self.is_open and p[:4] == struct.pack(">HH", 10, 10):
            self.server = untable(p, 6)[0]
        if event is None or not self.is_open:
            return event
        return ch, event, decode_properties(self.last_header) if isinstance(event, (Delivery, Returned)) else {}

    def add_message(self, channel: int, exchange: str, key: str, body: bytes, properties: Table,
                    mandatory: bool = False) -> None:
        """The message goes out with the next flush."""
        self.method(channel, 60, 40, b"\0\0" + short(exchange) + short(key) + bytes([mandatory]), flush=False)
        for kind, payload in ((2, struct.pack(">HHQ", 60, 0, len(body)) + encode_properties(properties)), (3, body)):
            if payload:
                self.out += struct.pack(">BHI", kind, channel, len(payload)) + payload + b"\xce"

    def drop(self) -> None:
        """The broker sees the end of a killed process. Only one direction is shut, to learn when it has noticed."""
        self.s.shutdown(socket.SHUT_WR)
        with contextlib.suppress(Gone):
            while True:
                self.events()

    def events(self) -> list[tuple[int, Any, Table]]:
        """Waits for at least one."""
        self.flush()
        if events := self.poll(DEADLINE_S):
            return list(events)
        raise TimeoutError(f"no answer within {DEADLINE_S} s")
