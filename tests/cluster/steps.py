"""Steps that several cases of the checklist share."""
import contextlib
import random
from typing import Iterator

from clients import Client, Messages
from cluster_rig import Cluster
from harness import check
from ledger_audit import final_audit
from ledger_load import Load
from servers import Node

LEASE_S = 5
# No case lasts this long, so a case with such a lease or timeout shows that the cluster does not wait for it.
LONG_LEASE_S, LONG_TIMEOUT_MS = 300, 300_000


def end_level(cluster: Cluster, messages: Messages) -> None:
    """Starts all nodes, and checks that each has the same store with all confirmed messages."""
    leader = cluster.start()[0]
    messages.add(leader).verify(leader)
    cluster.compare_stores()


def confirm_beyond_the_lease(cluster: Cluster, leader: Node, client: Client, messages: Messages) -> None:
    """The one connection must get confirms until the leader's lease is long over."""
    def is_over() -> bool:
        messages.add_on(client, 1)
        return leader.metrics().get("lease_age_seconds", 0) > 2 * LEASE_S

    cluster.wait_for(is_over, "the lease is long over")
    messages.add_on(client, 1)


def check_that_it_waits(cluster: Cluster, node: Node) -> str:
    """Returns the sentence with which a node says why nobody leads."""
    status = cluster.own_status(node)
    check(status["role"] == "waiting" and not status["leader"], f"{node} should wait, but its status is {status}")
    check(status["waiting_for"], f"{node} does not say what it waits for: {status}")
    return str(status["waiting_for"])


def recover(cluster: Cluster, node: Node) -> str:
    """Returns what the command says when it lacks --accept-loss."""
    words = ["cluster", "recover", "--secret-file", str(cluster.secret_file)]
    refused = cluster.ctl(node, *words)
    check(refused.returncode != 0, f"the command did not ask for --accept-loss: {refused.stdout}")
    check(cluster.status() is None, "a node leads although the loss was not accepted")
    cluster.ctl_ok(node, *words, "--accept-loss")
    return refused.stdout


@contextlib.contextmanager
def under_load(cluster: Cluster) -> Iterator[Load]:
    """Runs the ledger's clients, and checks the ledger and the stores afterwards."""
    load = Load(cluster.nodes, random.randrange(1 << 24), pace_s=0.1)
    with load.running():
        wait_for_confirms(cluster, load)
        yield load
        wait_for_confirms(cluster, load)
    cluster.compare_stores()
    final_audit(load, cluster.leader())


def wait_for_confirms(cluster: Cluster, load: Load) -> None:
    before = load.confirmed()
    cluster.wait_for(lambda: load.book.faults or load.confirmed() > before + 60, "the clients get confirms")
