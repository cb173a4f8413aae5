"""Takes from a killed daemon's files what it had not synced, by the notes of power_shim.c.

Each file loses its unsynced writes, truncations and holes, or only the later ones. Changes of names are all kept.
"""
import collections
import random
import struct
from pathlib import Path
from typing import NamedTuple

LENGTH, ENTRY = struct.Struct("=Q"), struct.Struct("=5Q")
CHANGED = 1
ALL_FILES = 0


class Change(NamedTuple):
    inode: int
    old_size: int
    offset: int
    old_bytes: bytes


class UnsyncedWrites:
    """Use it only while the daemon is not running."""

    def __init__(self, notes: Path) -> None:
        self.notes, self.log = notes, notes / "log"
        notes.mkdir()
        self.keep([])

    def read(self) -> list[Change]:
        log, at = self.log.read_bytes(), LENGTH.size
        end = LENGTH.unpack_from(log)[0]
        changes: list[tuple[int, int, int, int, int]] = []
        synced: dict[int, int] = collections.defaultdict(int)
        while at < end:
            kind, inode, size, offset, length = ENTRY.unpack_from(log, at)
            at += ENTRY.size
            if kind == CHANGED:
                changes.append((at, inode, size, offset, length))
            else:
                synced[inode] = max(synced[inode], offset + ENTRY.size)
            at += length
        named = {int(link.name) for link in self.notes.glob("[0-9]*") if link.stat().st_nlink > 1}
        return [Change(inode, size, offset, log[at:at + length]) for at, inode, size, offset, length in changes
                if inode in named and at >= max(synced[inode], synced[ALL_FILES])]

    def keep(self, changes: list[Change]) -> None:
        entries = b"".join(ENTRY.pack(CHANGED, inode, size, offset, len(old)) + old
                           for inode, size, offset, old in changes)
        self.log.write_bytes(LENGTH.pack(LENGTH.size + len(entries)) + entries)
        needed = {str(change.inode) for change in changes}
        for link in self.notes.glob("[0-9]*"):
            if link.name not in needed:
                link.unlink()

    def shorten(self) -> None:
        """Frees the space of the notes. What a killed process has not synced can still be lost later."""
        self.keep(self.read())

    def lose(self, chance: random.Random) -> int:
        """Returns the number of changes that it has undone."""
        by_file: dict[int, list[Change]] = collections.defaultdict(list)
        for change in self.read():
            by_file[change.inode].append(change)
        undone = 0
        for inode, changes in by_file.items():
            survivors = chance.choice([0, 0, chance.randrange(len(changes))])
            with open(self.notes / str(inode), "r+b") as file:
                for change in reversed(changes[survivors:]):
                    file.seek(change.offset)
                    file.write(change.old_bytes)
                    file.truncate(change.old_size)
                    undone += 1
        self.keep([])
        return undone
