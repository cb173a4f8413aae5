"""A majority that can talk confirms within 15 seconds. These are shrunk cases of the simulation's random partitions."""
import time
from typing import Sequence

import pytest

from clients import Messages, next_confirm
from cluster_rig import Cluster, hosts, run_apart
from harness import check
from harness.shims import set_fault
from servers import Node

pytestmark = [pytest.mark.cluster, pytest.mark.alone]
RULE_S = 15


def check_rule(cluster: Cluster, majority: Sequence[Node], messages: Messages) -> None:
    began = time.monotonic()
    waited = next_confirm(majority, cluster.check_alive) - began
    print(f"{list(majority)} confirmed after {waited:.1f} s.")
    check(waited <= RULE_S, f"{list(majority)} needed {waited:.1f} s for a confirm")
    messages.verify(majority[0])


def test_row_51_two_nodes_that_can_talk_again_replace_a_leader_that_is_cut_off() -> None:
    def case(cluster: Cluster) -> None:
        old, *pair = cluster.form()
        messages = Messages().add(old)

        def reaches_nobody(node: Node) -> bool:
            return len((cluster.etcd.read(f"nodes/{node}") or {}).get("unreached", [])) == 2

        with cluster.network.black_hole(old.host, hosts(pair)):
            with cluster.network.black_hole(pair[0].host, [pair[1].host]):
                cluster.wait_for(lambda: all(map(reaches_nobody, cluster.nodes)), "all nodes report the cuts")
            check_rule(cluster, pair, messages)

    run_apart(case)


def test_row_52_a_leader_that_hears_nobody_is_replaced() -> None:
    def case(cluster: Cluster) -> None:
        old, *pair = cluster.form()
        messages = Messages().add(old)
        with cluster.network.one_way(hosts(pair), old.host):
            check_rule(cluster, pair, messages)

    run_apart(case)


def test_row_53_a_winner_whose_start_hangs_gives_way() -> None:
    def case(cluster: Cluster) -> None:
        for node in cluster.prepare():
            node.allow_disk_faults()
            node.variables["DISK_SHIM_DIR"] = f"{node.data}/definitions-and-index"
        old, *others = cluster.start()
        messages = Messages().add(old)
        for node in others:   # A follower does not notice this as long as no definition changes.
            set_fault(node, "H")
        old.kill()
        winner = cluster.wait_for_election(without=old)
        third, = cluster.others(winner)
        set_fault(third, "0")
        old.launch()
        check_rule(cluster, [third, old], messages)
        assert "gives up the lead because the start of its broker hangs" in winner.log()

    run_apart(case)


def test_row_54_a_node_that_has_given_up_the_lead_leads_again_without_a_witness() -> None:
    def case(cluster: Cluster) -> None:
        old, second, third = cluster.form()
        third.stop()
        cluster.wait_until_dropped(third)
        messages = Messages().add(old)
        with cluster.network.black_hole(old.host, cluster.etcd.hosts):
            second.kill()
            cluster.wait_for(lambda: "restarting to follow" in old.log(), f"{old} gives up the lead")
            third.start()
        check_rule(cluster, [old, third], messages)

    run_apart(case)
