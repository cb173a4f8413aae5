"""The ledger's faults. Each is a generator that yields the nodes which must go on confirming while it lasts."""
import collections
import random
import time
from typing import Callable, Iterator

from cluster_rig import Cluster, hosts, in_sync
from network import is_isolated
from servers import Node
from spoil import DAMAGES, SNAPSHOT, launch_spoiled, spoil, take_snapshot, wait_until_repaired

Survivors = Iterator[list[Node]]


class Faults:
    def __init__(self, cluster: Cluster, chance: random.Random, lease_s: int) -> None:
        self.cluster, self.network, self.chance, self.lease_s = cluster, cluster.network, chance, lease_s
        self.began = 0.0   # when the fault that the cluster has to get over happened
        self.lost_writes = 0
        self.excused: dict[Node, list[range]] = collections.defaultdict(list)   # where its log may report damage

    def begin(self) -> None:
        self.began = time.monotonic()

    def linger(self, seconds: float) -> None:
        time.sleep(self.chance.uniform(0, seconds))

    def follower(self, leader: Node) -> Node:
        return self.chance.choice(self.cluster.others(leader))

    def kill(self, node: Node) -> None:
        """Every second time, the node also loses what it has not synced."""
        self.begin()
        node.kill()
        if self.chance.random() < 0.5:
            self.lost_writes += node.reboot(self.chance)

    def kill_leader(self, leader: Node) -> Survivors:
        self.kill(leader)
        yield self.cluster.running()

    def kill_follower(self, leader: Node) -> Survivors:
        self.kill(self.follower(leader))
        yield self.cluster.running()

    def restart_leader_at_once(self, leader: Node) -> Survivors:
        self.kill(leader)
        leader.launch()
        yield self.cluster.running()

    def two_kills(self, leader: Node) -> Survivors:
        victims = self.chance.sample(self.cluster.nodes, 2)
        self.kill(victims[0])
        self.linger(0.3)
        self.kill(victims[1])
        self.chance.choice(victims).launch()
        yield self.cluster.running()

    def kill_during_promotion(self, leader: Node) -> Survivors:
        self.kill(leader)
        elected = self.cluster.wait_for_election(without=leader)
        self.linger(0.05)
        self.kill(elected)
        self.chance.choice([leader, elected]).launch()
        yield self.cluster.running()

    def kill_during_catch_up(self, leader: Node) -> Survivors:
        behind = self.follower(leader)
        self.kill(behind)
        self.linger(1.5)
        behind.start()
        self.linger(0.1)
        self.kill(self.chance.choice([leader, behind]))
        yield self.cluster.running()

    def pause(self, node: Node) -> Survivors:
        self.begin()
        node.pause()
        yield self.cluster.running()
        node.resume()

    def pause_leader(self, leader: Node) -> Survivors:
        return self.pause(leader)

    def pause_follower(self, leader: Node) -> Survivors:
        return self.pause(self.follower(leader))

    def hand_over(self, leader: Node) -> Survivors:
        self.cluster.wait_for_status(lambda status: len(in_sync(status)) > 1, "a follower is in sync")
        self.begin()
        # A refusal is no fault of the broker, because the follower may have fallen behind since.
        self.cluster.ctl(leader, "cluster", "hand-over")
        yield self.cluster.running()

    def empty_disk(self, leader: Node) -> Survivors:
        node = self.chance.choice(self.cluster.nodes)
        self.kill(node)
        node.empty_disk()
        node.launch()
        yield self.cluster.running()

    def kill_etcd_member(self, leader: Node) -> Survivors:
        etcd = self.cluster.etcd
        member = self.chance.choice([etcd.leader(), *etcd.members])
        self.begin()
        member.kill()
        yield self.cluster.running()
        self.linger(self.lease_s)

    def power_cut_of_all(self, leader: Node) -> Survivors:
        """The machines fail one after the other, and come back in another order."""
        for node in self.chance.sample(self.cluster.nodes, len(self.cluster.nodes)):
            node.pause()
            self.linger(self.chance.choice([0, 0.02]))
        self.cluster.etcd.kill()
        for node in self.cluster.nodes:
            node.kill()
            self.lost_writes += node.reboot(self.chance)
        self.begin()
        for member in self.cluster.etcd.members:
            member.start()
        for node in self.chance.sample(self.cluster.nodes, len(self.cluster.nodes)):
            node.launch()
            self.linger(0.3)
        yield self.cluster.running()

    def damage(self, crashing: list[Node]) -> Survivors:
        """The first of the nodes comes back first, with a damaged file or from a snapshot."""
        victim, (kind, way) = crashing[0], self.chance.choice(DAMAGES + [SNAPSHOT] * 10)
        wait_until_repaired(self.cluster)
        take_snapshot(victim)
        self.linger(0.5)
        log_start = victim.log_bytes()
        for node in self.chance.sample(crashing, len(crashing)):
            node.pause()
        for node in crashing:
            node.kill()
            self.lost_writes += node.reboot(self.chance)
        print(f"{victim}: {kind} {way}: {spoil(victim, kind, way, self.chance)}", flush=True)
        launch_spoiled(victim, kind)
        self.begin()
        for node in crashing[1:]:
            self.linger(1)
            node.launch()
            self.begin()
        yield self.cluster.running()
        wait_until_repaired(self.cluster)
        self.excused[victim].append(range(log_start, victim.log_bytes()))

    def damage_one_node(self, leader: Node) -> Survivors:
        return self.damage([self.chance.choice(self.cluster.nodes)])

    def damage_in_power_cut_of_all(self, leader: Node) -> Survivors:
        return self.damage(self.chance.sample(self.cluster.nodes, len(self.cluster.nodes)))

    def lose_machine_of_leader(self, leader: Node) -> Survivors:
        with self.network.unplug(leader.host):
            self.begin()
            leader.kill()
            self.lost_writes += leader.reboot(self.chance)
            yield self.cluster.running()

    def separate(self, node: Node, others: list[Node], with_etcd: bool, survivors: list[Node]) -> Survivors:
        kind = self.chance.choice([self.network.cut, self.network.black_hole])
        with kind(node.host, hosts(others) + self.cluster.etcd.hosts * with_etcd):
            self.begin()
            yield survivors

    def cut_off_leader(self, leader: Node) -> Survivors:
        return self.separate(leader, self.cluster.others(leader), True, self.cluster.others(leader))

    def cut_off_follower(self, leader: Node) -> Survivors:
        node = self.follower(leader)
        return self.separate(node, self.cluster.others(node), True, self.cluster.others(node))

    def cut_leader_from_follower(self, leader: Node) -> Survivors:
        node = self.follower(leader)
        return self.separate(leader, [node], False, self.cluster.others(node))

    def cut_leader_from_both_followers(self, leader: Node) -> Survivors:
        return self.separate(leader, self.cluster.others(leader), False, self.cluster.others(leader))

    def cut_leader_from_etcd(self, leader: Node) -> Survivors:
        for survivors in self.separate(leader, [], True, self.cluster.running()):
            yield survivors
            self.linger(1.5 * self.lease_s)


Fault = Callable[[Faults, Node], Survivors]

# The weights favor the faults that take little time.
PROCESS_FAULTS: dict[Fault, int] = {
    Faults.kill_leader: 16, Faults.power_cut_of_all: 11, Faults.kill_follower: 8, Faults.kill_during_promotion: 8,
    Faults.hand_over: 10, Faults.pause_leader: 4, Faults.two_kills: 8, Faults.kill_during_catch_up: 6,
    Faults.empty_disk: 4, Faults.restart_leader_at_once: 6, Faults.pause_follower: 3, Faults.kill_etcd_member: 2,
    Faults.damage_in_power_cut_of_all: 16, Faults.damage_one_node: 4}
LINK_FAULTS: dict[Fault, int] = {
    Faults.cut_off_leader: 3, Faults.cut_leader_from_follower: 3, Faults.lose_machine_of_leader: 3,
    Faults.cut_leader_from_etcd: 2, Faults.cut_off_follower: 2, Faults.cut_leader_from_both_followers: 1}


def schedule(count: int, chance: random.Random, only: str) -> list[Fault]:
    """Returns a list in which no kind comes twice unless all come once."""
    weights = {fault: weight for fault, weight in {**PROCESS_FAULTS, **(LINK_FAULTS if is_isolated() else {})}.items()
               if only in fault.__name__}
    faults = chance.sample(list(weights), min(count, len(weights)))
    faults += chance.choices(list(weights), list(weights.values()), k=count - len(faults))
    chance.shuffle(faults)
    return faults
