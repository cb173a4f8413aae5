"""A cluster of real daemons with a real etcd, in a temporary directory."""
import contextlib
import secrets
import shutil
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any, Callable, Iterable, Iterator, Optional, TypeVar

from broker_cases import Skip, check
from network import Host, Network
from servers import DEADLINE_S, ENVIRONMENT, Etcd, Node, Server, wait_for

T = TypeVar("T")


def hosts(servers: Iterable[Server]) -> list[Host]:
    return [server.host for server in servers]


class Cluster:
    """tarrymqctl and tarrymq-dump must be beside the broker's program."""

    def __init__(self, binary: str, network: Optional[Network] = None) -> None:
        self.binary = self.older_binary = Path(binary).absolute()   # An upgrade begins with the older one.
        self.dir = Path(tempfile.mkdtemp(prefix="tarrymq-cluster-")).resolve()
        self.network = network or Network()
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

    def add_node(self) -> Node:
        node = Node(f"node{len(self.nodes) + 1}", self.dir, self.network.add_host(), self.binary)
        node.cluster_settings = {
            "cluster_node": node.name, "cluster_bind": f"{node.host.address}:{node.cluster_port}",
            "cluster_secret_file": self.secret_file, "etcd_endpoints": self.etcd.endpoints}
        for name, value in self.shared_settings.items():
            (node.cluster_settings if name.startswith(("cluster_", "etcd_")) else node.settings)[name] = value
        self.nodes.append(node)
        self.servers.append(node)
        return node

    def start(self, *nodes: Node) -> list[Node]:
        """Starts these nodes, or all that are not running. Returns the leader and the others once they are in sync."""
        starting = nodes or [node for node in self.nodes if not node.process]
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

    def end(self, keep_files: bool) -> None:
        for server in self.servers:
            if server.process:
                server.process.kill()
                server.wait_for_exit()
        if not keep_files:
            shutil.rmtree(self.dir)

    # What the nodes say

    def running(self) -> list[Node]:
        return [node for node in self.nodes if node.process and not node.paused]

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

        return wait_for(checked, what, seconds)

    def status(self, among: Optional[Iterable[Node]] = None) -> Any:
        """Returns the answer to GET /api/cluster of the node that leads in the highest epoch, or None."""
        answers = [node.request("GET", "cluster", timeout=15) for node in among or self.running()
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
        end = time.monotonic() + DEADLINE_S
        while (name := (self.etcd.read("leader") or {}).get("node")) in (None, without.name):
            check(time.monotonic() < end, f"no other node than {without} was elected in {DEADLINE_S} s")
            time.sleep(0.005)
        return self.named(str(name))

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
            status, body = node.request("GET", "cluster", authorization="Bearer " + self.secret)
            return body if status == 200 else None

        return self.wait_for(answer, f"{node} tells its status")

    # Tools

    def ctl(self, node: Node, *words: str) -> subprocess.CompletedProcess[str]:
        """The result's `stdout` includes the errors."""
        uri = f"http://guest:guest@{node.host.address}:{node.http_port}"
        return subprocess.run([self.binary.with_name("tarrymqctl"), "--uri", uri, *words], text=True, env=ENVIRONMENT,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              timeout=2 * DEADLINE_S)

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
        done = subprocess.run([self.binary.with_name("tarrymq-dump"), "--digest", node.data], text=True,
                              capture_output=True, timeout=DEADLINE_S)
        (node.dir / "digest").write_text(done.stdout + done.stderr)
        return done.stdout.splitlines() if done.returncode == 0 else None

    def compare_stores(self) -> int:
        """Checks that the stores of the running nodes become equal without clients. Returns the digest's length.

        A due message or the removal of a segment may change the stores at any time, so the check is repeated until it
        has met a quiet moment. The nodes keep running, because a pause could cause an election, and the comparison
        that follows an election would repair the very difference that this check looks for.
        """
        self.wait_until_in_sync()
        nodes, end = self.running(), time.monotonic() + DEADLINE_S
        while True:
            digests = [self.digest(node) for node in nodes]
            if digests[0] and all(digest == digests[0] for digest in digests):
                return len(digests[0])
            if time.monotonic() > end:
                common = set.intersection(*(set(digest or []) for digest in digests))
                own = {node: digest and sorted(set(digest) - common)[:4] for node, digest in zip(nodes, digests)}
                raise AssertionError(f"the stores differ; these lines are not on all nodes: {own}")
            self.check_alive()
            time.sleep(0.3)

    def log_tails(self, lines: int = 12) -> str:
        return "\n".join(f"  {node}: {line[:300]}" for node in self.nodes for line in node.log().splitlines()[-lines:])


def in_sync(status: Any) -> set[str]:
    return {member["name"] for member in status["members"] if member["in_sync"]}


@contextlib.contextmanager
def temporary_cluster(binary: str, network: Optional[Network] = None) -> Iterator[Cluster]:
    """After a failure, it prints the end of each node's log and keeps the files."""
    cluster, failed = Cluster(binary, network), False
    try:
        yield cluster
        cluster.check_alive()
    except Skip:
        raise
    except Exception:
        failed = True
        print(f"{cluster.log_tails()}\n  The logs and the data are kept in {cluster.dir}.", flush=True)
        raise
    finally:
        cluster.end(keep_files=failed)
