"""Finds out where a broker has put its messages (src/storage/JOURNAL.md)."""
import struct
from pathlib import Path
from typing import Iterator, NamedTuple

from .broker import Broker

APPLIED_KIND, MARK_KIND, COPY_FLAG = 3, 6, 2
RECORD_HEAD = struct.Struct("<4xII4xBB26x")


class Place(NamedTuple):
    """The journal or the segment files, for cases that run once for each."""

    name: str
    suffix: str       # of its files
    other: str        # a part of the other place's paths
    body_bytes: int   # A message of this size goes there if it is the queue's only unconfirmed one.

    def files(self, broker: Broker) -> list[Path]:
        return sorted(Path(broker.data).glob("journal/*.jnl" if self is JOURNAL else "queues/*/*/*.seg"))


JOURNAL = Place("the journal", ".jnl", "/queues", 50_000)
SEGMENTS = Place("segment files", ".seg", "/journal", 70_000)
PLACES = (JOURNAL, SEGMENTS)


def placed_records(path: Path) -> Iterator[tuple[int, int, int]]:
    """Yields the position, the kind and the flags of each record in a journal file. It does not verify checksums."""
    content, seed, at = path.read_bytes(), int(path.stem.split("-")[1], 16), 0
    while at + RECORD_HEAD.size <= len(content):
        mark, payload_bytes, kind, flags = RECORD_HEAD.unpack_from(content, at)
        if mark != seed ^ at:
            return
        yield at, kind, flags
        at += RECORD_HEAD.size + payload_bytes


def journal_records(path: Path) -> list[tuple[int, int]]:
    return [(kind, flags) for _, kind, flags in placed_records(path)]
