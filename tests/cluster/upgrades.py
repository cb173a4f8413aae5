"""What waits for finish-upgrade, the way back after it, and old clusters (docs/reference/clustering.md).

    TARRY_TEST_OLDER_BROKER=PROGRAM_OF_0_21 tools/test tests/cluster/upgrades.py

Without that variable, this program plays the older version in a cluster of its format.
"""
import os
import subprocess

import pytest

from clients import Messages
from cluster_rig import Cluster, run_apart
from harness import PROGRAM, parameter
from harness.trash import stored
from servers import DEADLINE_S, Node
from steps import LONG_LEASE_S, LONG_TIMEOUT_MS

pytestmark = pytest.mark.cluster
OLDER_FORMAT = 15


def start_in_format(cluster: Cluster, number: int) -> tuple[Messages, list[Node]]:
    nodes = cluster.form(size=2, cluster_lease_seconds=LONG_LEASE_S, cluster_follower_timeout_ms=LONG_TIMEOUT_MS)
    ledger = Messages().add(nodes[0])
    for node in reversed(nodes):
        node.stop()
    cluster.etcd.write("state", cluster.etcd.read("state") | {"format": number})
    return ledger, cluster.start()


def can_go_back(node: Node) -> bool:
    done = subprocess.run([PROGRAM, "--data-dir", node.data, "--check-going-back", "0.21"],
                          capture_output=True, text=True, timeout=DEADLINE_S)
    assert done.returncode in (0, 1), done.stderr
    return done.returncode == 0


def test_the_first_leader_raises_a_format_below_the_oldest_that_it_writes() -> None:
    def case(cluster: Cluster) -> None:
        ledger, (leader, follower) = start_in_format(cluster, 9)
        assert cluster.etcd.read("state")["format"] == OLDER_FORMAT
        cluster.hand_over(follower)
        ledger.add(follower).verify(follower)

    run_apart(case)


def test_duplicates_reach_the_trash_once_the_upgrade_is_finished() -> None:
    def publish(node: Node, number: int) -> None:
        node.api("exchanges/%2F/amq.default/publish", {"routing_key": "q", "payload": str(number),
                                                       "payload_encoding": "string", "properties": {"message_id": "a"}})

    def case(cluster: Cluster) -> None:
        _, (leader, _) = start_in_format(cluster, OLDER_FORMAT)
        once = {"x-job-id-by": "message-id", "x-job-keep": "first"}
        leader.api("queues/%2F/q", {"durable": True, "arguments": once}, "PUT")
        for number in 1, 2:
            publish(leader, number)
        assert can_go_back(leader)
        cluster.ctl_ok(leader, "cluster", "finish-upgrade")
        publish(leader, 3)
        assert (stored(leader, "q", "ready"), stored(leader, "q", "discarded")) == ([1], [3])

    run_apart(case)


def test_strict_priorities_and_retry_policies_wait_until_the_upgrade_is_finished() -> None:
    def publish(node: Node, *priorities: int) -> None:
        for priority in priorities:
            node.api("exchanges/%2F/amq.default/publish", {
                "routing_key": "q", "payload": str(priority), "payload_encoding": "string",
                "properties": {"priority": priority}})

    def case(cluster: Cluster) -> None:
        _, (leader, follower) = start_in_format(cluster, OLDER_FORMAT)
        policy = "set_policy", "p", "^jobs", '{"protect": true}'
        leader.api("queues/%2F/q", {"durable": True, "arguments": {"x-queue-type": "quorum"}}, "PUT")
        publish(leader, 1, 5, 4, 9)
        assert "finish-upgrade" in cluster.ctl(leader, *policy).stdout and can_go_back(leader)
        cluster.ctl_ok(leader, "cluster", "finish-upgrade")
        cluster.ctl_ok(leader, *policy)
        publish(leader, 0, 3, 20, 6)
        cluster.hand_over(follower)
        taken = follower.api("queues/%2F/q/get", {"count": 9, "ackmode": "ack_requeue_false", "encoding": "auto"})
        assert [int(one["payload"]) for one in taken] == [5, 9, 20, 6, 1, 4, 3, 0]
        follower.api("queues/%2F/jobs", {"durable": True}, "PUT")
        assert follower.api("queues/%2F/jobs/settings")["retries"]

    run_apart(case)


def test_imports_and_moves_wait_until_the_upgrade_is_finished() -> None:
    def case(cluster: Cluster) -> None:
        _, (leader, _) = start_in_format(cluster, 17)
        leader.api("queues/%2F/q", {"durable": True}, "PUT")
        requests = [("POST", "/api/messages/%2F/import", {"stored_in": "q", "state": "ready", "payload": "imported"}),
                    ("PUT", "/api/moves/%2F/q", {"direction": "in"})]
        assert all("finish-upgrade" in leader.request(*request).text for request in requests)
        cluster.ctl_ok(leader, "cluster", "finish-upgrade")
        assert [leader.request(*request).status for request in requests] == [200, 204]

    run_apart(case)


def test_a_cluster_goes_back_after_finish_upgrade_with_all_confirmed_messages() -> None:
    def case(cluster: Cluster) -> None:
        ledger, (leader, follower) = start_in_format(cluster, OLDER_FORMAT)
        cluster.ctl_ok(leader, "cluster", "finish-upgrade")
        ledger.add(leader)
        cluster.wait_for(lambda: not can_go_back(leader), "the check fails")

        follower.stop()
        assert leader.name in cluster.ctl_ok(leader, "cluster", "status")
        leader.stop()
        assert leader.run_to_end("--leave-cluster")[0] == 0 and can_go_back(leader)
        assert follower.run_to_end("--set-data-aside")[0] == 0
        cluster.etcd.delete_keys()
        for node in leader, follower:
            node.program = os.path.abspath(parameter("older_broker", PROGRAM))
            cluster.start(node)
        cluster.hand_over(follower)
        ledger.add(follower).verify(follower)

    run_apart(case)
