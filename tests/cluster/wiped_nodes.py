"""Cases in which erased messages have to leave the files of every node (src/storage/WIPE.md)."""
import pytest

from cluster_rig import Cluster, run_apart
from harness import check
from harness.wipe import DONE, Mixed, check_gone, files_with
from servers import Node

pytestmark = pytest.mark.cluster


def await_wiped(cluster: Cluster, nodes: list[Node], *queues: Mixed) -> None:
    for node in nodes:
        cluster.wait_for_member(node, lambda member: member["wipe"] == "done", "has wiped its files")
        for mixed in queues:
            check_gone(node.data, *mixed.secrets)


def fill(cluster: Cluster, leader: Node) -> list[Mixed]:
    queues = [Mixed(leader, "small"), Mixed(leader, "large", size=9000)]
    for mixed in queues:
        mixed.fail(leader)
    for node in cluster.nodes:
        check(all(files_with(node.data, secret) for mixed in queues for secret in mixed.secrets), "a node lacks them")
    return queues


def with_a_follower_down(cluster: Cluster) -> None:
    """The leader changes meanwhile, so that nobody remembers what the follower has missed."""
    leader, follower, absent = cluster.form()
    queues = fill(cluster, leader)
    absent.kill()
    for mixed in queues:
        mixed.erase(leader)
    await_wiped(cluster, [leader, follower], *queues)
    check(cluster.wait_for_member(absent, bool, "is listed")["wipe"] != "done", "the stopped node counts as wiped")
    cluster.hand_over(follower)
    check(files_with(absent.data, *queues[0].secrets), "the stopped node has lost the messages")
    cluster.start()
    await_wiped(cluster, cluster.nodes, *queues)
    absent.logged(DONE)
    cluster.compare_stores()
    cluster.hand_over(absent)
    for mixed in queues:
        mixed.check_rest(absent, have_failed=True)
    check(not any("damaged" in node.log() for node in cluster.nodes), "a node has reported damage")


def with_a_failover(cluster: Cluster) -> None:
    """The second erasure comes during the pause after the first, so its wipe has not begun at the kill."""
    leader = cluster.form()[0]
    first, second = fill(cluster, leader)
    first.erase(leader)
    await_wiped(cluster, cluster.nodes, first)
    second.erase(leader)
    leader.kill()
    cluster.wait_for_election(without=leader)
    leader = cluster.start()[0]
    await_wiped(cluster, cluster.nodes, second)
    second.check_rest(leader, have_failed=True)
    cluster.compare_stores()


def test_erased_messages_leave_a_follower_that_was_down() -> None:
    run_apart(with_a_follower_down)


def test_a_wipe_that_is_owed_survives_a_failover() -> None:
    run_apart(with_a_failover)
