"""Cases for streams, mostly under the load of harness/stream_ledger.py."""
import random

from cases_disks import rot
from cluster_rig import Cluster
from harness import check, parameter
from harness.stream_ledger import LARGE_MESSAGE_BYTES, StreamLedger
from harness.streams import Reader, Writer, numbered, numbers, offsets, path, stands_at
from servers import Node
from steps import check_that_it_waits, recover


def load(ledger: StreamLedger, node: Node) -> None:
    ledger.connect(node)
    ledger.run(ledger.chance.choice([100, 600]))
    ledger.replay(node)
    ledger.run(ledger.chance.choice([0, 30, 200]))


def streams_keep_their_promises_across_failovers(cluster: Cluster) -> None:
    ledger = StreamLedger(random.Random())
    ledger.declare(cluster.form(large_message_bytes=LARGE_MESSAGE_BYTES, workers=2)[0])
    for turn in range(parameter("faults", 4)):
        leader, follower, other = cluster.start()
        if turn % 4 == 1:   # It has to catch up with segments that were begun and dropped without it.
            follower.kill()
        load(ledger, leader)
        if turn % 4 == 2:
            cluster.hand_over(other)
        else:
            leader.kill()
    print(ledger.audit(cluster.start()[0]))
    cluster.compare_stores()


def a_shovel_from_a_stream_goes_on_after_a_failover(cluster: Cluster) -> None:
    """The shovel waits for its target while the leader changes and the stream grows."""
    leader = cluster.form()[0]
    Writer(leader).stream().add(numbered([0])).queue("out")
    leader.api("parameters/shovel/%2F/s", {"value": {"src-uri": "amqp://", "src-queue": "s", "dest-uri": "amqp://",
                                                     "dest-queue": "out", "reconnect-delay": 0.2}}, "PUT")
    cluster.wait_for(lambda: leader.get("shovels/%2F/s")["state"] == "running", "the shovel runs")
    for start in 1, 11:
        Writer(leader).remove("out")
        leader.kill() if start == 1 else cluster.hand_over(cluster.others(leader)[0])
        leader = cluster.start()[0]
        Writer(leader).add(numbered(range(start, start + 10))).queue("out")
        check(numbers(Reader(leader, queue="out").read(10)) == list(range(start, start + 10)), "other messages came")
        cluster.wait_for(lambda: leader.get("shovels/%2F/s")["pending"] == 0, "the shovel has its confirms")


def streams_keep_their_promises_when_all_nodes_lose_power(cluster: Cluster) -> None:
    ledger = StreamLedger(random.Random())
    for node in cluster.prepare(large_message_bytes=LARGE_MESSAGE_BYTES, workers=2):
        node.allow_power_cuts()
    ledger.declare(cluster.start()[0])
    for _ in range(parameter("faults", 2)):
        load(ledger, cluster.start()[0])
        cluster.kill_nodes()
        for node in cluster.nodes:
            node.reboot(ledger.chance)
    print(ledger.audit(cluster.start()[0]))
    cluster.compare_stores()


def streams_keep_their_promises_when_a_single_broker_loses_power(cluster: Cluster) -> None:
    ledger, [node] = StreamLedger(random.Random()), cluster.prepare(1, large_message_bytes=LARGE_MESSAGE_BYTES)
    node.allow_power_cuts()
    ledger.declare(node.start(alone=True))
    for _ in range(parameter("faults", 12)):
        load(ledger, node)
        node.kill()
        node.reboot(ledger.chance)
        node.start(alone=True)
    print(ledger.audit(node))


def a_new_leader_knows_the_places_of_readers_and_what_was_trimmed(cluster: Cluster) -> None:
    old, new, _ = cluster.form()
    Writer(old).stream(stream_max_segment_size_bytes=10_000).add(numbered(range(100), 1000))
    Reader(old, "first", name="r").read(70)
    stands_at(old, "r", 70)
    old.api(path("s", "reader", name="moved"), {"offset": 60}, "PUT")
    old.api(path("s", "trim"), {"before": 50})
    first = offsets(Reader(old, "first").take(1))
    cluster.hand_over(new)
    check(offsets(Reader(new, "first").take(1)) == first != [0], "the trimmed messages are back")
    check(offsets(Reader(old, name="moved").take(1)) == [60], "the moved reader is elsewhere")
    check(offsets(Reader(new, name="r").take(1)) == [70], "the reader is elsewhere")
    cluster.compare_stores()


def a_leader_repairs_a_rotten_message_of_a_stream(cluster: Cluster) -> None:
    old, rotten, _ = cluster.form()
    bodies = numbered(range(30), 100_000)
    Writer(old).stream(stream_max_segment_size_bytes=500_000).add(bodies)
    cluster.wait_until_in_sync()
    cluster.hand_over(rotten)   # It has nothing of the messages in memory.
    rot(cluster, rotten, bodies[12])
    check([each.body for each in Reader(rotten, "first").read_to(29)] == bodies, "a message is missing or changed")
    check("was repaired with a follower's copy" in rotten.log(), "the repair is not reported")
    cluster.compare_stores()


def an_elected_node_with_a_damaged_stream_costs_no_message_and_no_offset(cluster: Cluster) -> None:
    old, rotten, _ = cluster.form()
    bodies = numbered(range(10), 200)
    Writer(old).stream().add(bodies)
    rot(cluster, rotten, bodies[9])
    old.try_api("POST", "cluster/hand-over", {"node": rotten.name})
    cluster.wait_for(lambda: "damaged" in rotten.log(), "the damage is reported")
    leader = cluster.wait_until_in_sync()
    Writer(leader).add(numbered([10]))
    deliveries = Reader(leader, "first").read_to(10)
    check(numbers(deliveries) == offsets(deliveries) == list(range(11)), offsets(deliveries))
    cluster.compare_stores()


def a_recovery_gives_no_offset_twice(cluster: Cluster) -> None:
    old, second, behind = cluster.form()
    writer = Writer(old).stream().queue("fed", stream_source="s", max_length=1)
    Reader(old, "first", name="r").leave()
    writer.add(numbered(range(3)))
    cluster.wait_until_in_sync()
    behind.kill()
    cluster.wait_until_dropped(behind)
    Writer(old).add(numbered(range(3, 10)))
    cluster.kill_nodes()
    check_that_it_waits(cluster, behind.start())
    cluster.wait_for(lambda: not any(cluster.etcd.read(f"nodes/{node.name}") for node in (old, second)),
                     "the leases end")
    recover(cluster, behind)
    cluster.wait_for_election(without=old)
    behind.kill()
    cluster.start()
    behind.kill()   # No message has shown the new offsets to the next leader.
    new = cluster.wait_until_in_sync()
    Writer(new).add(numbered([10]))
    [offset] = offsets(Reader(new, 10).read_to(10))
    for reader in Reader(new, name="r"), Reader(new, queue="fed"):
        check(numbers(reader.read(4)) == [0, 1, 2, 10], "a message is skipped")
    cluster.start()
    cluster.hand_over(behind)
    Writer(behind).add(numbered([11]))
    check(offsets(Reader(behind, offset).read(2)) == [offset, offset + 1], "the offsets have jumped again")
