"""Makes pika send and receive field tables with the type of every value, such as ["S", "text"].

By itself, pika forgets which integer type a value had.
"""
import contextlib
import struct
from typing import Any, Iterator
from unittest import mock

import pika.data
import pika.spec


class Typed(dict[str, Any]):
    """A field table of the form {name: [type, value]}."""


INTEGERS = {
    "b": ">b",
    "B": ">B",
    "s": ">h",
    "U": ">h",
    "u": ">H",
    "I": ">i",
    "i": ">I",
    "l": ">q",
    "L": ">Q",
    "T": ">Q",
}


def put_value(typed: list[Any]) -> bytes:
    kind, value = typed
    if kind in INTEGERS:
        data = struct.pack(INTEGERS[kind], value)
    elif kind == "t":
        data = bytes([value])
    elif kind in "fd":
        data = struct.pack(">" + kind, value)
    elif kind == "D":
        data = struct.pack(">Bi", *value)
    elif kind in "Sx":
        data = value.encode() if kind == "S" else bytes.fromhex(value)
        data = struct.pack(">I", len(data)) + data
    elif kind == "A":
        data = b"".join(put_value(one) for one in value)
        data = struct.pack(">I", len(data)) + data
    else:
        data = put_table(value) if kind == "F" else b""
    return kind.encode() + data


def put_table(table: dict[str, Any]) -> bytes:
    data = b"".join(bytes([len(k.encode())]) + k.encode() + put_value(v) for k, v in table.items())
    return struct.pack(">I", len(data)) + data


def take_value(data: bytes, at: int) -> tuple[list[Any], int]:
    kind = chr(data[at])
    at += 1
    if kind in INTEGERS:
        size = struct.calcsize(INTEGERS[kind])
        return [kind, struct.unpack_from(INTEGERS[kind], data, at)[0]], at + size
    if kind == "t":
        return [kind, data[at] != 0], at + 1
    if kind in "fd":
        return [kind, struct.unpack_from(">" + kind, data, at)[0]], at + struct.calcsize(kind)
    if kind == "D":
        return [kind, list(struct.unpack_from(">Bi", data, at))], at + 5
    if kind == "V":
        return [kind, None], at
    if kind == "F":
        table, at = take_table(data, at)
        return [kind, table], at
    end = at + 4 + struct.unpack_from(">I", data, at)[0]
    if kind == "A":
        items, at = [], at + 4
        while at < end:
            item, at = take_value(data, at)
            items.append(item)
        return [kind, items], end
    if kind == "S":
        return [kind, data[at + 4 : end].decode("utf-8", "replace")], end
    return [kind, data[at + 4 : end].hex()], end


def take_table(data: bytes, at: int) -> tuple[dict[str, Any], int]:
    end, table = at + 4 + struct.unpack_from(">I", data, at)[0], {}
    at += 4
    while at < end:
        name = data[at + 1 : at + 1 + data[at]].decode()
        table[name], at = take_value(data, at + 1 + data[at])
    return table, end


PROPERTIES = [
    "content_type",
    "content_encoding",
    "headers",
    "delivery_mode",
    "priority",
    "correlation_id",
    "reply_to",
    "expiration",
    "message_id",
    "timestamp",
    "type",
    "user_id",
    "app_id",
    "cluster_id",
]


def decode_properties(self: Any, data: bytes, at: int = 0) -> Any:
    flags = struct.unpack_from(">H", data, at)[0]
    at += 2
    for bit, name in enumerate(PROPERTIES):
        if not flags & 1 << 15 - bit:
            continue
        if name == "headers":
            self.headers, at = take_table(data, at)
        elif name in ("delivery_mode", "priority"):
            setattr(self, name, data[at])
            at += 1
        elif name == "timestamp":
            self.timestamp = struct.unpack_from(">Q", data, at)[0]
            at += 8
        else:
            setattr(self, name, data[at + 1 : at + 1 + data[at]].decode())
            at += 1 + data[at]
    return self


@contextlib.contextmanager
def patched_pika() -> Iterator[None]:
    """Other cases use pika in the same process, so the patch ends with the block."""
    plain = pika.data.encode_table

    def encode_table(pieces: list[bytes], table: Any) -> int:
        if not isinstance(table, Typed):
            return plain(pieces, table)
        pieces.append(put_table(table))
        return len(pieces[-1])

    with (
        mock.patch.object(pika.data, "encode_table", encode_table),
        mock.patch.object(pika.spec.BasicProperties, "decode", decode_properties),
    ):
        yield
