"""A cluster of real daemons with a real etcd, in a temporary directory."""
import contextlib
import multiprocessing
import os
import secrets
import shutil
import subprocess
import sys
import tempfile
import traceback
import warnings
from pathlib import Path
from typing import Any, Callable, Iterable, Iterator, Optional, TypeVar

import pytest

from harness import CTL, DUMP, Fail, Process, check, skip, until
from harness.process import end_with_parent
from network import Host, Network, isolate
from servers import DEADLINE_S, Etcd, Node, Server

T = TypeVar("T")
SKIPPED = 77   # the exit status of a case's process


def hosts(servers: Iterable[Server]) -> list[Host]:
    return [server.host for server in servers]


class Cluster:
    def __init__(self, directory: Path, network: Network) -> None:
        self.dir, self.network, self.name = directory, network, "tarrymq"
        self.nodes: list[Node] = []
        self.servers: list[Server] = []
        self.secret, self.secret_file = secrets.token_hex(24), self.dir / "secret"
        self.secret_file.touch(0o600)
        self.secret_file.write_text(self.secret + "\n")
        self.etcd: Etcd
        self.shared_settings: dict[str, object] = {}

    def prepare(self, size: int = 3, etcd_size: int = 1, **settings: object) -> list[Node]:
        """Starts etcd, and returns nodes that are not started yet."""
        self.etcd = Etcd(self.dir, self.network, etcd_size)
        self.servers += self.etcd.members
        self.shared_settings = settings
        self.etcd.start()
        return [self.add_node() for _ in range(size)]

    def beside(self, name: str, size: int = 3, **settings: object) -> "Cluster":
        """Returns a further cluster on this one's etcd, which is not started yet and ends with this one."""
        (self.dir / name).mkdir()
        other = Cluster(self.dir / name, self.network)
        other.name, other.etcd, other.servers = name, self.etcd, self.servers
        other.shared_settings = {"cluster_name": name, **settings}
        for _ in range(size):
            other.add_node()
        return other

    def add_node(self) -> Node:
        node = Node(self.dir / f"node{len(self.nodes) + 1}", self.network)
        node.cluster_settings = {
            "cluster_node": node.name, "cluster_bind": f"{node.host}:{node.cluster_port}",
            "cluster_secret_file": self.secret_file, "etcd_endpoints": self.etcd.endpoints}
        for name, value in self.shared_settings.items():
            (node.cluster_settings if name.startswith(("cluster_", "etcd_")) else node.settings)[name] = value
        self.nodes.append(node)
        self.servers.append(node)
        return node

    def start(self, *nodes: Node) -> list[Node]:
        """Starts these nodes, or all that are not running. Returns the leader and the others once they are in sync."""
        starting = nodes or [node for node in self.nodes if not node.is_up]
        for node in starting:
            node.launch()
        for node in starting:
            node.wait_until_ready()
        leader = self.wait_until_in_sync()
        return [leader, *self.others(leader)]

    def form(self, size: int = 3, etcd_size: int = 1, **settings: object) -> list[Node]:
        self.prepare(size, etcd_size, **settings)
        return self.start()

    def kill_nodes(self) -> None:
        """No node outlives another long enough to react."""
        running = self.running()
        for node in running:
            node.pause()
        for node in running:
            node.kill()

    def __enter__(self) -> "Cluster":
        return self

    def __exit__(self, error: object, *_: object) -> None:
        try:
            if not error:
                self.check_alive()
        finally:
            for server in self.servers:
                server.end()

    # What the nodes say

    def running(self) -> list[Node]:
        return [node for node in self.nodes if node.is_up and not node.paused]

    def others(self, *nodes: Node) -> list[Node]:
        return [node for node in self.running() if node not in nodes]

    def named(self, name: str) -> Node:
        return next(node for node in self.nodes if node.name == name)

    def check_alive(self) -> None:
        for server in self.servers:
            server.check_alive()

    def wait_for(self, condition: Callable[[], Optional[T]], what: str, seconds: float = DEADLINE_S) -> T:
        def checked() -> Optional[T]:
            self.check_alive()
            return condition()

        return until(checked, f"waiting until {what}", seconds)

    def status(self, among: Optional[Iterable[Node]] = None) -> Any:
        """Returns the answer to GET /api/cluster of the node that leads in the highest epoch, or None."""
        answers = [node.try_api("GET", "cluster", timeout=15) for node in among or self.running()
                   if node.has_role("leader")]
        leading = [answer for status, answer in answers if status == 200 and answer["role"] == "leader"]
        return max(leading, key=lambda answer: int(answer["epoch"]), default=None)

    def wait_for_status(self, condition: Callable[[Any], object], what: str, among: Optional[Iterable[Node]] = None,
                        seconds: float = DEADLINE_S) -> Any:
        last = None

        def matching() -> Any:
            nonlocal last
            last = self.status(among)
            return last if last and condition(last) else None

        try:
            return self.wait_for(matching, what, seconds)
        except AssertionError as error:
            raise AssertionError(f"{error}; the leader's last status was {last}") from None

    def leader(self, among: Optional[Iterable[Node]] = None) -> Node:
        return self.named(self.wait_for_status(bool, "a node leads", among)["node"])

    def wait_for_election(self, without: Node) -> Node:
        """Returns another node as soon as etcd names it as the leader, which is before it serves."""
        def elected() -> Any:
            name = (self.etcd.read("leader") or {}).get("node")
            return name != without.name and name

        return self.named(until(elected, f"no other node than {without} was elected", DEADLINE_S, pause_s=0.005))

    def epoch(self) -> int:
        return int(self.wait_for_status(bool, "a node leads")["epoch"])

    def wait_for_member(self, node: Node, condition: Callable[[Any], object], what: str) -> Any:
        """Waits until the leader's view of a node meets the condition, and returns that view."""
        def view(status: Any) -> Any:
            return next((member for member in status["members"] if member["name"] == node.name), None)

        return view(self.wait_for_status(lambda status: view(status) and condition(view(status)), f"{node} {what}"))

    def wait_until_dropped(self, node: Node) -> None:
        self.wait_for_status(lambda status: node.name not in in_sync(status), f"{node} is out of sync")

    def wait_until_in_sync(self, seconds: float = DEADLINE_S) -> Node:
        """Waits until all running nodes follow the leader without lag, and returns the leader."""
        names = {node.name for node in self.running()}

        def is_level(status: Any) -> bool:
            level = {member["name"] for member in status["members"] if member["in_sync"] and member["lag_bytes"] == 0
                     and (member["connected"] or member["name"] == status["node"])}
            return bool(status["confirming"]) and names <= level

        return self.named(self.wait_for_status(is_level, f"{sorted(names)} are in sync", seconds=seconds)["node"])

    def own_status(self, node: Node) -> Any:
        """Returns the status of a node that knows no leader. It answers only after it has waited for one."""
        def answer() -> Any:
            status, body = node.try_api("GET", "cluster", bearer=self.secret)
            return body if status == 200 else None

        return self.wait_for(answer, f"{node} tells its status")

    # Tools

    def ctl(self, node: Node, *words: str) -> subprocess.CompletedProcess[str]:
        """The result's `stdout` includes the errors."""
        uri = f"http://guest:guest@{node.host}:{node.http}"
        return subprocess.run([CTL, "--uri", uri, *words], text=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, timeout=2 * DEADLINE_S)

    def ctl_ok(self, node: Node, *words: str) -> str:
        done = self.ctl(node, *words)
        check(done.returncode == 0, f"tarrymqctl {' '.join(words)} ended with {done.returncode}: {done.stdout}")
        return done.stdout

    def hand_over(self, target: Node) -> None:
        status = self.wait_for_status(lambda status: status["coordinator_reachable"], "the leader reaches etcd")
        self.ctl_ok(self.named(status["node"]), "cluster", "hand-over", target.name)
        self.leader(among=[target])

    def digest(self, node: Node) -> Optional[list[str]]:
        """Returns None if the store could not be read, which can happen while it changes."""
        done = subprocess.run([DUMP, "--digest", node.data], text=True, capture_output=True, timeout=DEADLINE_S)
        node.path("digest").write_text(done.stdout + done.stderr)
        return done.stdout.splitlines() if done.returncode == 0 else None

    def compare_stores(self) -> int:
        """Checks that the stores of the running nodes become equal without clients. Returns the digest's length.

        A due message or the removal of a segment may change the stores at any time, so the check is repeated until it
        has met a quiet moment. The nodes keep running, because a pause could cause an election, and the comparison
        that follows an election would repair the very difference that this check looks for.
        """
        self.wait_until_in_sync()
        nodes = self.running()
        digests: list[Optional[list[str]]] = []

        def common_length() -> int:
            self.check_alive()
            digests[:] = map(self.digest, nodes)
            return len(digests[0] or []) if all(digest == digests[0] for digest in digests) else 0

        def difference() -> str:
            common = set.intersection(*(set(digest or []) for digest in digests))
            own = {node: digest and sorted(set(digest) - common)[:4] for node, digest in zip(nodes, digests)}
            return f"the stores differ; these lines are not on all nodes: {own}"

        return int(until(common_length, difference, DEADLINE_S, pause_s=0.3))


def in_sync(status: Any) -> set[str]:
    return {member["name"] for member in status["members"] if member["in_sync"]}


@contextlib.contextmanager
def cluster_folder() -> Iterator[Path]:
    """After a failure, it prints the end of each node's log and keeps the files."""
    top, keep = Path(tempfile.mkdtemp(prefix="tarrymq-cluster-")).resolve(), False
    try:
        yield top
    except (Exception, pytest.fail.Exception):   # The second is pytest's time limit.
        keep = True
        for log in sorted(top.rglob("broker.log")):
            print(f"The end of the log of {log.parent.relative_to(top)}:\n{Process(log).log_end(12)}")
        print(f"The logs and the data are kept in {top}.", flush=True)
        raise
    finally:
        if not keep:
            shutil.rmtree(top, ignore_errors=True)


def run_apart(case: Callable[[Cluster], None]) -> None:
    """Runs a case in a child, because a process cannot leave the namespaces that isolate() enters."""
    __tracebackhide__ = True
    worker = os.getpid()

    def play() -> None:
        status = 0
        try:
            isolate()
            end_with_parent()
            check(os.getppid() == worker, "pytest has ended")
            with Cluster(top, Network()) as cluster:
                case(cluster)
        except pytest.skip.Exception as why:
            outcome.write_text(str(why))
            status = SKIPPED
        except Exception as why:
            outcome.write_text(f"{why!r}\n{traceback.format_exc()}")
            status = 1
        # A worker may run its cases outside the main thread. Python's usual end of a child then gives the status 1.
        sys.stdout.flush()
        os._exit(status)

    with cluster_folder() as top:
        outcome, child = top / "outcome", multiprocessing.get_context("fork").Process(target=play)
        # The other thread of a pytest worker only reads its commands, so it holds no lock that the child needs.
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            child.start()
        try:
            child.join()
        finally:
            child.kill()   # Its servers end with it.
            child.join()
        if child.exitcode == SKIPPED:
            skip(outcome.read_text())
        if child.exitcode != 0:
            raise Fail(outcome.read_text() if outcome.exists() else f"the case ended with status {child.exitcode}")
