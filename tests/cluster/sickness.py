"""A leader with a fault in one kind of file, and nodes whose clocks disagree."""
import contextlib
from typing import Any

import pytest

from clients import Messages, Refused, publisher
from cluster_rig import Cluster, run_apart
from harness.shims import set_fault
from harness.wire import Gone
from servers import Node

pytestmark = pytest.mark.cluster


def form_with_faults_below(cluster: Cluster, folder: str, **settings: Any) -> list[Node]:
    for node in cluster.prepare(**settings):
        node.allow_disk_faults()
        node.variables["DISK_SHIM_DIR"] = f"{node.data}/{folder}"
    return cluster.start()


def concerns(node: Node) -> str:
    return " ".join(item["text"] for item in node.get("attention")["items"] if item["kind"] == "cluster")


def test_a_leader_that_cannot_write_its_journal_gives_way() -> None:
    def case(cluster: Cluster) -> None:
        old, *others = form_with_faults_below(cluster, "journal")
        messages = Messages().add(old)
        set_fault(old, "E")
        messages.add(others[0]).verify(others[0])
        assert "gives up the lead because its disk fails: could not write to" in old.log()

    run_apart(case)


def test_a_leader_that_cannot_write_definitions_says_so_and_stays_until_a_follower_can() -> None:
    def case(cluster: Cluster) -> None:
        old, *others = form_with_faults_below(cluster, "definitions-and-index")
        messages = Messages().add(old)
        for node in cluster.nodes:
            set_fault(node, "E")
        old.try_api("PUT", "queues/%2F/waits", {"durable": True}, timeout=1)
        status = cluster.wait_for_status(lambda status: "No healthy follower" in status["waiting_for"],
                                         "the leader says that it cannot commit")
        assert status["leader"] == old.name and not status["confirming"]
        assert "repair the disk" in concerns(old)
        for node in others:
            set_fault(node, "0")
        new = cluster.leader(among=others)
        messages.add(new).verify(new)

    run_apart(case)


def test_a_leader_whose_definitions_hang_gives_way() -> None:
    def case(cluster: Cluster) -> None:
        old, *others = form_with_faults_below(cluster, "definitions-and-index")
        messages = Messages().add(old)
        set_fault(old, "H")
        Messages("declared").add(others[0])
        assert "gives up the lead because its disk does not answer" in old.log()
        messages.verify(others[0])

    run_apart(case)


def test_a_leader_that_cannot_write_large_bodies_gives_way_and_is_no_successor() -> None:
    def case(cluster: Cluster) -> None:
        old, *others = form_with_faults_below(cluster, "bodies", large_message_bytes=100_000)
        messages = Messages("large", 200_000).add(old, 1)
        set_fault(old, "E")

        def has_given_way() -> bool:
            with contextlib.suppress(Gone, Refused), publisher(old) as client:
                messages.add_on(client, 1)
            return "gives up the lead because its disk fails: cannot write" in old.log()

        cluster.wait_for(has_given_way, "the leader gives way")
        set_fault(old, "0")
        cluster.wait_for(lambda: f"{old} has a problem: it gave up the lead" in concerns(others[0]), "that is reported")
        messages.add(others[0], 1).verify(others[0])

    run_apart(case)


def test_clocks_that_disagree_are_reported_until_they_agree() -> None:
    def case(cluster: Cluster) -> None:
        for node in cluster.prepare(size=2):
            node.allow_clock_steps()
        leader, follower = cluster.start()
        follower.set_clock(-86_430)
        cluster.wait_for(lambda: f"{follower} is 1d behind" in concerns(leader), "the clocks are reported")
        assert "clock 1d behind" in cluster.ctl_ok(leader, "cluster", "status")
        leader.set_clock(-86_430)
        cluster.wait_for(lambda: "clocks" not in concerns(leader), "the report ends")

    run_apart(case)
