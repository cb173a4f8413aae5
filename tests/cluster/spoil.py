"""Damages the files of a node, or takes them back in time."""
import itertools
import os
import random
import shutil
from pathlib import Path

from cluster_rig import Cluster
from servers import Node

FILES = {"journal": "journal/*.jnl", "segment": "queues/*/*/*.seg", "ack_log": "queues/*/*/*.ack", "body": "bodies/*",
         "definitions": "definitions-and-index/*.log", "table": "definitions-and-index/*.sst",
         "tables": "definitions-and-index/MANIFEST-*", "manifest": "manifest", "inventory": "inventory",
         "clock": "clock", "member": "member"}
WAYS = ("flip", "block", "zero_end", "cut_end", "half", "gone")
SNAPSHOT = ("snapshot", "old")
DAMAGES = [SNAPSHOT, *itertools.product(FILES, WAYS)]


def take_snapshot(node: Node) -> None:
    node.pause()
    shutil.rmtree(node.path("snapshot"), ignore_errors=True)
    shutil.copytree(node.data, node.path("snapshot"))
    node.resume()


def spoil(node: Node, kind: str, way: str, chance: random.Random) -> str:
    """Says what it has changed."""
    if (kind, way) == SNAPSHOT:
        node.empty_disk()
        node.path("snapshot").rename(node.data)
        return "everything"
    used = {path: len(path.read_bytes().rstrip(b"\0")) for path in sorted(Path(node.data).glob(FILES[kind]))}
    paths = [path for path in used if used[path] > 1]
    if not paths:
        return "there is no such file"
    path = chance.choice([chance.choice(paths), max(paths, key=lambda each: each.stat().st_mtime_ns)])
    end = used[path]
    at = chance.randrange(max(0, end - 50_000), end) if way.endswith("end") else chance.randrange(end)
    with open(path, "r+b") as file:
        if way == "gone":
            path.unlink()
        elif way in ("half", "cut_end"):
            file.truncate(end // 2 if way == "half" else at)
        elif way == "flip":
            os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, at)[0] ^ 4]), at)
        else:
            os.pwrite(file.fileno(), bytes(end - at if way == "zero_end" else min(4096, end - at)), at)
    return f"{path.relative_to(node.data)} at {at} of {end}"


def launch_spoiled(node: Node, kind: str) -> None:
    """A node without its member file refuses to start, and says what the operator has to do."""
    if kind == "member":
        status, output = node.run_to_end()
        assert status == 2 and "--set-data-aside" in output, f"{node} ended with {status}: {output}"
        node.run_to_end("--set-data-aside")
    node.launch()


def wait_until_repaired(cluster: Cluster) -> None:
    def is_whole(member: dict[str, object]) -> bool:
        return bool(member["in_sync"] and member["running"] and not member["trouble"] and member["role"] != "waiting")

    cluster.wait_for_status(lambda status: all(map(is_whole, status["members"])), "the damage is repaired")
