"""Several clusters on one etcd, and the preferred leader. tools/bench_clusters.py measures their rates."""
import json
import os

import pytest

from clients import Messages, publisher
from cluster_rig import Cluster, run_apart
from harness import PROGRAM, check, parameter
from steps import LONG_LEASE_S, LONG_TIMEOUT_MS, under_load

pytestmark = pytest.mark.cluster
PATIENT = {"cluster_lease_seconds": LONG_LEASE_S, "cluster_follower_timeout_ms": LONG_TIMEOUT_MS}


def test_a_failover_a_compaction_and_commands_leave_the_other_cluster_alone() -> None:
    def case(top: Cluster) -> None:
        top.prepare(size=0)
        # The nodes have the same names, and "mq0" is the first key after the range of "mq/".
        one, other = top.beside("mq", 3, **PATIENT), top.beside("mq0", 2, **PATIENT)
        leader, bystander = one.start()[0], other.start()[0]
        ours, theirs = Messages(body_bytes=100).add(leader), Messages(body_bytes=200)
        state, etcd = top.etcd.read("state", other.name), top.etcd.members[0]
        with publisher(bystander) as client:
            theirs.add_on(client, 5)
            revision = etcd.call("maintenance/status", {})["header"]["revision"]
            check(etcd.call("kv/compaction", {"revision": revision, "physical": True}), "etcd does not compact")
            leader.kill()
            theirs.add_on(client, 5)
            ours.add(one.leader())
            one.start()
            one.hand_over(leader)
            leaving = one.start()[1]
            leaving.stop()
            one.ctl_ok(leader, "cluster", "forget", leaving.name)
            refused = one.ctl(bystander, "--secret-file", str(one.secret_file), "cluster", "hand-over")
            check("refused the secret" in refused.stdout, refused.stdout)
            theirs.add_on(client, 5)
        check(state and top.etcd.read("state", other.name) == state, "the other cluster's state has changed")
        ours.verify(leader)
        theirs.verify(bystander)

        uris = ",".join(f"http://{node.host}:{node.http}" for node in one.running() + other.running())
        queues = json.loads(one.ctl_ok(leader, "--uri", uris, "--format", "json", "top"))["queues"]
        check(sorted(row["cluster"] for row in queues) == ["mq", "mq0"], f"a cluster does not count once: {queues}")

    run_apart(case)


def test_a_node_with_the_data_port_or_name_of_another_cluster_is_refused() -> None:
    def case(top: Cluster) -> None:
        top.prepare(size=0)
        one, other = top.beside("mq", 1, **PATIENT), top.beside("mq-2", 1, **PATIENT)
        node, stranger = one.start()[0], other.start()[0]
        messages = Messages().add(node)
        stranger.stop()
        stranger.cluster_settings["cluster_name"] = one.name
        for stranger.data, words in (stranger.data, "of the cluster mq-2"), (node.data, "in use by another process"):
            status, output = stranger.run_to_end()
            check(status == 2 and words in output, output)

        new = other.add_node()
        new.cluster_settings["cluster_name"] = one.name
        new.start().logged("a node of another cluster needs another cluster_name")
        check(top.etcd.read("state", one.name)["members"] == [node.name], "a node with another secret has joined")

        neighbour = other.add_node()
        neighbour.wrapper, neighbour.settings["bind"] = node.wrapper, node.host
        neighbour.cluster_settings["cluster_bind"] = node.cluster_settings["cluster_bind"]
        status, output = neighbour.run_to_end()
        check(status == 2 and "cluster_bind" in output, output)
        messages.add(node).verify(node)

    run_apart(case)


def test_the_lead_moves_to_the_preferred_node_under_load() -> None:
    def case(cluster: Cluster) -> None:
        first, older, preferred = cluster.prepare(cluster_lease_seconds=2, cluster_follower_timeout_ms=LONG_TIMEOUT_MS)
        older.program = os.path.abspath(parameter("older_broker", PROGRAM))
        preferred.cluster_settings["cluster_preferred_leader"] = "true"
        cluster.start(first)
        cluster.start()
        with under_load(cluster):
            cluster.leader(among=[preferred])
        first.logged("The lead moves to the preferred node node3")

    run_apart(case)


def test_a_drain_and_an_operators_choice_keep_the_lead_from_the_preferred_node() -> None:
    def case(cluster: Cluster) -> None:
        def status_says(text: str) -> None:
            cluster.wait_for(lambda: text in cluster.ctl(first, "cluster", "status").stdout, f"the status says {text}")

        first, preferred = cluster.prepare(2, 1, **PATIENT)
        preferred.cluster_settings["cluster_preferred_leader"] = "true"
        cluster.start(first)
        cluster.start()
        status_says("Preferred    node2. The lead moves to")
        cluster.ctl_ok(first, "drain", "--no-wait")
        status_says("because the broker is being drained")
        cluster.hand_over(first)
        status_says("an operator has chosen node1")
        hint = f"tarrymqctl --uri 'http://{first.host}:{first.http}' cluster hand-over node2 moves it"
        status_says(hint)
        cluster.hand_over(preferred)
        status_says("Preferred    node2\n")
        cluster.wait_until_in_sync()
        cluster.hand_over(first)
        status_says("an operator has chosen node1")

    run_apart(case)
