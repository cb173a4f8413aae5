"""Damages one node of three in every kind of file and in every way. No confirmed message may be lost.

    TARRY_TEST_DAMAGES=all tools/test tests/cluster/damage.py --timeout 0 -s

Each damage is tried after a crash and after a clean stop, with the node starting first, second and last, and on a
running follower that then gets the lead. Without the variable, the test takes a sample.
"""
import itertools
import random

import pytest

from clients import Client, Messages, read_all, with_client
from cluster_rig import Cluster, run_apart
from harness import check, parameter
from ledger_load import LARGE_MESSAGE_BYTES
from servers import Node
from spoil import DAMAGES, SNAPSHOT, launch_spoiled, spoil, take_snapshot, wait_until_repaired

pytestmark = pytest.mark.cluster
RUNNING = ("running", 0)
MOMENTS = [*itertools.product(("crash", "stop"), range(3)), RUNNING]
USUAL = [(SNAPSHOT, ("crash", 0)), (("journal", "cut_end"), ("crash", 0)), (("segment", "cut_end"), ("crash", 0)),
         (("definitions", "half"), ("crash", 0))]


def settle_half(client: Client, messages: Messages) -> None:
    """So many events at once go to a file, and not to the journal."""
    client.begin_transactions()
    for delivery in list(read_all(client, messages.queue))[::2]:
        client.ack(1, delivery.tag, flush=False)
    client.commit()
    messages.confirmed = set(range(1, messages.sent, 2))


def fill(leader: Node, number: int, kind: str) -> list[Messages]:
    """Leaves segments with files, large bodies, and messages that only the journal has."""
    settled = Messages(f"settled{number}", 20).add(leader, 20_000 if kind == "ack_log" else 20)
    with Client(leader) as client:
        settle_half(client, settled)
    return [settled, Messages(f"bulk{number}", 30_000).add(leader, 40),
            Messages(f"large{number}", 2 * LARGE_MESSAGE_BYTES).add(leader, 2),
            Messages(f"small{number}").add(leader, 200)]


def restart_all(cluster: Cluster, victim: Node, kind: str, place: int, chance: random.Random) -> None:
    order = chance.sample([node for node in cluster.nodes if node is not victim], 2)
    order.insert(place, victim)
    for node in order:
        launch_spoiled(node, kind if node is victim else "")
        node.wait_until_ready()
        if node is order[0]:
            cluster.wait_for(lambda: " cluster: This node" in order[0].log(order[0].log_start), "the first node waits")


def try_damage(cluster: Cluster, number: int, damage: tuple[str, str], moment: tuple[str, int],
               chance: random.Random) -> None:
    (kind, way), (ending, place) = damage, moment
    leader, *followers = cluster.start()
    victim = chance.choice(followers if moment == RUNNING else cluster.nodes)
    take_snapshot(victim)
    queues = fill(leader, number, kind)
    cluster.wait_until_in_sync()
    if ending == "crash":
        cluster.kill_nodes()
    elif ending == "stop":
        cluster.etcd.kill()   # The set of nodes in sync stays as it is, as when all machines shut down together.
        for node in [*followers, leader]:
            node.stop()
        cluster.etcd.start()
    print(f"{ending}, {victim} in place {place}: {kind} {way}: {spoil(victim, kind, way, chance)}", flush=True)
    if moment == RUNNING:
        leader.try_api("POST", "cluster/hand-over", {"node": victim.name})
    else:
        restart_all(cluster, victim, kind, place, chance)
    wait_until_repaired(cluster)
    for messages in queues:
        found = messages.read(victim)
        check(found == sorted(messages.confirmed),
              f"{messages.queue} has {len(found)} messages instead of {len(messages.confirmed)}")
    cluster.compare_stores()
    for messages in queues:
        with_client(victim, lambda client: client.delete(messages.queue))   # noqa: B023


@pytest.mark.parametrize("part", range(2))
def test_damage(part: int) -> None:
    seed, wanted = parameter("seed", random.randrange(1 << 24)), parameter("damages", "2")
    chance = random.Random(seed)
    trials = [(damage, moment) for damage in DAMAGES for moment in MOMENTS if (damage, moment) != (SNAPSHOT, RUNNING)]
    if wanted.isdigit():
        trials = USUAL + chance.sample(trials, int(wanted))
    elif wanted != "all":
        trials = [trial for trial in trials if trial[0][0] in wanted.split(",")]

    def play(cluster: Cluster) -> None:
        print(f"seed {seed}")
        cluster.prepare(cluster_lease_seconds=2, large_message_bytes=LARGE_MESSAGE_BYTES, workers=2)
        for number, (damage, moment) in enumerate(trials[part::2]):
            try_damage(cluster, number, damage, moment, chance)

    run_apart(play)
