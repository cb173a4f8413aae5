"""What finish-upgrade stores, and the way back after it (docs/reference/clustering.md).

    TARRY_TEST_OLDER_BROKER=PROGRAM_OF_0_9 tools/test tests/cluster/upgrades.py

Without that variable, this program plays the older version in a cluster of its format.
"""
import os
import subprocess

import pytest

from clients import Messages, publisher
from cluster_rig import Cluster, run_apart
from harness import PROGRAM, parameter
from servers import DEADLINE_S, Node
from steps import LONG_LEASE_S, LONG_TIMEOUT_MS

pytestmark = pytest.mark.cluster
OLDER_FORMAT, EVENTS = 9, 20


def start_unfinished(cluster: Cluster) -> list[Node]:
    cluster.form(size=2, cluster_lease_seconds=LONG_LEASE_S, cluster_follower_timeout_ms=LONG_TIMEOUT_MS)
    cluster.kill_nodes()
    cluster.etcd.write("state", cluster.etcd.read("state") | {"format": OLDER_FORMAT})
    return cluster.start()


def copy_events(cluster: Cluster, node: Node, count: int) -> list[str]:
    """Adds events to a stream, and returns all that its shovel has copied by the time of the last one."""
    def copies() -> list[str]:
        request = {"count": 1000, "ackmode": "ack_requeue_true", "encoding": "auto"}
        found = [one["payload"] for one in node.api("queues/%2F/copies/get", request)]
        return found if bodies[-1] in found else []

    bodies = [f"{number} of {count}" for number in range(count)]
    node.api("queues/%2F/events", {"durable": True, "arguments": {"x-queue-type": "stream"}}, "PUT")
    node.api("queues/%2F/copies", {"durable": True}, "PUT")
    with publisher(node) as client:
        for body in bodies:
            client.send("events", body.encode())
        client.wait_for_confirms()
    return cluster.wait_for(copies, "the events are copied")


def add_shovel(node: Node) -> None:
    node.api("queues/%2F/events", {"durable": True, "arguments": {"x-queue-type": "stream"}}, "PUT")
    node.api("parameters/shovel/%2F/copier", {"value": {
        "src-uri": "amqp://", "src-queue": "events", "src-predeclared": True,
        "src-consumer-args": {"x-stream-offset": "first"}, "dest-uri": "amqp://", "dest-queue": "copies"}}, "PUT")


def obstacles(node: Node) -> list[str]:
    """Returns the objects that the check names."""
    done = subprocess.run([PROGRAM, "--data-dir", node.data, "--check-going-back", f"0.{OLDER_FORMAT}"],
                          capture_output=True, text=True, timeout=DEADLINE_S)
    assert done.returncode in (0, 1), done.stderr
    return [line.partition(":")[0] for line in done.stdout.splitlines()] if done.returncode else []


def test_finish_upgrade_stores_the_place_of_a_quiet_shovel() -> None:
    def case(cluster: Cluster) -> None:
        leader, follower = start_unfinished(cluster)
        add_shovel(leader)
        assert len(copy_events(cluster, leader, EVENTS)) == EVENTS
        cluster.ctl_ok(leader, "pause_shovel", "copier")   # It reports its place for the last time when its run ends.
        cluster.wait_for(lambda: not leader.get("consumers"), "the shovel has stopped")
        assert obstacles(leader) == []
        cluster.ctl_ok(leader, "cluster", "finish-upgrade")
        cluster.hand_over(follower)
        cluster.ctl_ok(follower, "resume_shovel", "copier")
        assert len(copy_events(cluster, follower, 1)) == EVENTS + 1

    run_apart(case)


def test_a_cluster_goes_back_after_finish_upgrade_with_all_confirmed_messages() -> None:
    def case(cluster: Cluster) -> None:
        leader, follower = start_unfinished(cluster)
        ledger = Messages().add(leader)
        cluster.ctl_ok(leader, "cluster", "finish-upgrade")
        leader.api("queues/%2F/jobs", {"durable": True, "arguments": {"x-job-due-by": "header:eta"}}, "PUT")
        leader.api("queues/%2F/purged", {"durable": True, "arguments": {"x-delayed-retry-min": 1000}}, "PUT")
        with publisher(leader) as client:
            client.send("purged", b"discarded")
            client.wait_for_confirms()
            client.purge("purged")
        ledger.add(leader)
        named = {"the arguments of queue 'jobs' in vhost '/'", "queue 'purged' in vhost '/'", "the cluster"}
        cluster.wait_for(lambda: set(obstacles(leader)) == named, f"the check names {named}")
        for queue in "jobs", "purged":
            cluster.ctl_ok(leader, "delete_queue", queue, "--if-empty", "--erase")
        ledger.add(leader)

        follower.stop()
        assert leader.name in cluster.ctl_ok(leader, "cluster", "status")
        leader.stop()
        assert obstacles(leader) == ["the cluster"]
        assert leader.run_to_end("--leave-cluster")[0] == 0 and obstacles(leader) == []
        assert follower.run_to_end("--set-data-aside")[0] == 0
        cluster.etcd.delete_keys()
        for node in leader, follower:
            node.program = os.path.abspath(parameter("older_broker", PROGRAM))
            cluster.start(node)
        cluster.hand_over(follower)
        ledger.add(follower).verify(follower)

    run_apart(case)
