"""Cases in which a node dies, pauses or loses its links."""
import contextlib
import socket
import time
from pathlib import Path
from typing import Callable, Optional

from clients import Client, Messages, publisher, read_all, with_client
from cluster_rig import Cluster, hosts, in_sync
from harness import check
from harness.wire import Confirm, Gone
from servers import DEADLINE_S, Node
from steps import LEASE_S, LONG_LEASE_S, LONG_TIMEOUT_MS, check_that_it_waits, end_level, recover

HOLD_S, DAY_S = 10, 86_400


def row_01_a_paused_leader_confirms_nothing_when_it_wakes(cluster: Cluster) -> None:
    old, *others = cluster.form()
    messages = Messages().add(old)
    with publisher(old) as client:
        old.pause()
        for _ in range(10):
            client.send(messages.queue, b"for the paused leader")
            client.send("new", b"for a queue that only the next leader has")
        messages.add(cluster.leader(among=others))
        Messages("new").add(cluster.leader(among=others))
        old.resume()
        client.wait_for_end_without_confirm()
    end_level(cluster, messages)


def row_02_a_replaced_leader_stops_delivering(cluster: Cluster) -> None:
    cluster.network.require()
    old, *others = cluster.form()
    messages = Messages().add(old)
    with Client(old) as consumer, cluster.network.black_hole(old.host, hosts(others) + cluster.etcd.hosts):
        consumer.consume(1, messages.queue)
        consumer.wait_for_end_without_confirm()
        cluster.wait_for(lambda: old.has_role("waiting"), "the old leader waits")
        messages.add(cluster.leader(among=others))
    end_level(cluster, messages)


def queue_digest(cluster: Cluster, node: Node) -> Optional[list[str]]:
    """Leaves out the definitions, which the timeline changes at any time."""
    digest = cluster.digest(node)
    return digest and [line for line in digest if not line.startswith("definitions:")]


def row_03_a_tail_that_only_the_old_leader_has_is_cut(cluster: Cluster) -> None:
    cluster.network.require()
    old, *others = cluster.form()
    messages = Messages().add(old)
    cluster.compare_stores()
    before = queue_digest(cluster, old)
    with publisher(old) as client, cluster.network.black_hole(old.host, hosts(others)):
        for size in 100, 100_000:
            client.send(messages.queue, bytes(size))
        cluster.wait_for(lambda: queue_digest(cluster, old) not in (None, before),
                         "the old leader has written its tail")
        old.kill()
        messages.add(cluster.leader(among=others))
    cluster.start()
    cluster.compare_stores()
    cluster.hand_over(old)
    end_level(cluster, messages)


def row_04_acknowledgements_that_only_the_old_leader_has_are_undone(cluster: Cluster) -> None:
    """This is also row 38: the message whose acknowledgement was lost comes again, and is flagged."""
    cluster.network.require()
    old, *others = cluster.form()
    messages = Messages().add(old, 3)
    with Client(old) as client:
        cluster.compare_stores()
        undelivered = queue_digest(cluster, old)
        tags = [delivery.tag for delivery in read_all(client, messages.queue)]
        cluster.wait_for(lambda: queue_digest(cluster, old) not in (None, undelivered), "the deliveries are noted")
        cluster.compare_stores()
        before = queue_digest(cluster, old)
        with cluster.network.black_hole(old.host, hosts(others)):
            client.ack(1, tags[0])
            cluster.wait_for(lambda: queue_digest(cluster, old) not in (None, before),
                             "the acknowledgement is written")
            old.kill()
            new = cluster.leader(among=others)
            messages.add(new)
    with Client(new) as client:
        first, second, *_ = read_all(client, messages.queue)
        check(first.body == messages.body(0) and first.redelivered, f"the first delivery is {first}")
        client.begin_transactions()
        client.ack(1, second.tag)
        client.commit()
    messages.confirmed.remove(1)
    cluster.start()
    cluster.compare_stores()
    cluster.hand_over(old)
    messages.verify(old)
    check(1 not in messages.read(old), "the message that the new leader settled is back")


def leave_one_behind(cluster: Cluster) -> tuple[Node, list[Node], Messages, Messages]:
    """Returns a running node that is out of sync, the dead others, what it holds and what it lacks."""
    leader, follower, behind = cluster.form()
    early = Messages("early").add(leader)
    cluster.wait_until_in_sync()
    behind.stop()
    cluster.wait_until_dropped(behind)
    late = Messages("late").add(leader)
    cluster.kill_nodes()
    behind.start()
    return behind, [follower, leader], early, late


def row_07_a_node_that_is_out_of_sync_waits_and_says_for_whom(cluster: Cluster) -> None:
    def names_all(sentence: str) -> bool:
        return all(node.name in sentence for node in others)

    behind, others, early, late = leave_one_behind(cluster)
    cluster.wait_for(lambda: names_all(check_that_it_waits(cluster, behind)), "it says for whom it waits")
    status, answer = behind.try_api("GET", "overview")
    check(status == 503 and others[0].name in str(answer), f"its API answers {status} {answer}")
    check(cluster.start(*others)[0] in others, "the node that was out of sync leads")
    early.verify(behind)
    end_level(cluster, late)


def row_08_recover_makes_a_node_lead_that_was_out_of_sync(cluster: Cluster) -> None:
    behind, others, early, _ = leave_one_behind(cluster)
    check_that_it_waits(cluster, behind)
    warning = recover(cluster, behind)
    check(behind.name in warning, f"the command does not say whose data it would use: {warning}")
    cluster.leader(among=[behind])
    for node in others:
        node.empty_disk()
    end_level(cluster, early)


def row_08_a_node_that_returns_after_a_recovery_keeps_its_later_messages(cluster: Cluster) -> None:
    behind, others, early, late = leave_one_behind(cluster)
    check_that_it_waits(cluster, behind)
    recover(cluster, behind)
    cluster.leader(among=[behind])
    end_level(cluster, early)
    check("late" not in [queue["name"] for queue in behind.get("queues")], "the cluster has the later queue")
    cluster.kill_nodes()
    for node in others:
        kept = f"{node.data}/set-aside/1"
        check(f"this node's data was moved to {kept};" in node.log(), f"the log of {node} does not name {kept}")
        node.data = kept
        node.start(alone=True)
        late.verify(node)


def row_11_a_follower_that_only_the_leader_cannot_reach_is_dropped(cluster: Cluster) -> None:
    cluster.network.require()
    leader, apart, _ = cluster.form()
    messages, epoch = Messages(), cluster.epoch()
    with publisher(leader) as client, cluster.network.cut(leader.host, [apart.host]):
        messages.add_on(client, 20)
        cluster.wait_until_dropped(apart)
        check(cluster.own_status(apart)["role"] == "waiting", "the follower does not wait")
        messages.add_on(client, 20)
        check(cluster.epoch() == epoch, "there was an election")
    end_level(cluster, messages)


def row_12_a_leader_that_only_clients_reach_closes_them_without_confirms(cluster: Cluster) -> None:
    cluster.network.require()
    old, *others = cluster.form()
    messages = Messages().add(old)
    with publisher(old) as client, cluster.network.cut(old.host, hosts(others) + cluster.etcd.hosts):
        client.send(messages.queue, b"for the leader that is cut off")
        client.wait_for_end_without_confirm()
        messages.add(cluster.leader(among=others))
    end_level(cluster, messages)


def a_leader_that_reaches_etcd_but_no_follower_gives_up(cluster: Cluster) -> None:
    cluster.network.require()
    old, *others = cluster.form()
    messages = Messages().add(old)
    with publisher(old) as client, cluster.network.black_hole(old.host, hosts(others)):
        client.send(messages.queue, b"for the leader that is cut off")
        client.wait_for_end_without_confirm()
        messages.add(cluster.leader(among=others))
    end_level(cluster, messages)


def row_16_a_stepped_clock_makes_no_retry_early_or_late(cluster: Cluster) -> None:
    for node in cluster.prepare():
        node.allow_clock_steps()
    _, ahead, back = cluster.start()
    ahead.set_clock(DAY_S)
    back.set_clock(-DAY_S)

    def park(client: Client, delay_ms: int) -> None:
        client.send("work", b"%d" % delay_ms)
        client.send(str(client.next_delivery().tag), b"", "amq.retry", {"x-retry-delay": delay_ms})
        client.wait_for_confirms()

    for successor, delays_ms in (ahead, [3_600_000, 4000]), (back, [4000]):
        with publisher(cluster.leader()) as client:
            client.declare(1, "work", {"x-delayed-retry-min": 1000})
            client.consume(1, "work")
            began = time.monotonic()
            for delay_ms in delays_ms:
                park(client, delay_ms)
            client.call(1, 60, 30, b"\1c\0", (60, 31))   # basic.cancel
        cluster.hand_over(successor)
        with Client(successor) as client:
            client.begin_transactions()
            client.consume(1, "work")
            delivery = client.next_delivery()
            check(delivery.body == b"4000" and time.monotonic() - began >= 4, f"{successor} delivered a retry early")
            client.ack(1, delivery.tag)
            client.commit()
        check(successor.get("queues/%2F/work")["messages_delayed"] == 1, "the retry of an hour no longer waits")
        cluster.wait_until_in_sync()


def has_connection(node: Node, peer: Node) -> bool:
    peer_address = socket.inet_aton(peer.host)[::-1].hex().upper()
    rows = (line.split() for line in Path(f"/proc/{node.pid}/net/tcp").read_text().splitlines()[1:])
    return any(row[2].startswith(peer_address) and row[3] == "01" for row in rows)


def row_17_both_sides_close_a_half_open_link(cluster: Cluster) -> None:
    cluster.network.require()
    leader, follower, _ = cluster.form()
    check(has_connection(leader, follower), "the test does not see the link")
    with cluster.network.black_hole(leader.host, [follower.host]):
        cluster.wait_for(lambda: not has_connection(leader, follower), "the leader has closed the link")
        cluster.wait_for(lambda: not has_connection(follower, leader), "the follower has closed the link")
    end_level(cluster, Messages())


def row_39_publishers_wait_while_too_few_nodes_are_in_sync(cluster: Cluster) -> None:
    leader, *followers = cluster.form()
    messages = Messages().add(leader)
    with publisher(leader) as client:
        for node in followers:
            node.kill()
        messages.sent += 1
        client.send(messages.queue, messages.body(messages.sent - 1))
        cluster.wait_for(lambda: leader.metrics().get("confirming") == 0, "the leader says that it cannot confirm")
        with contextlib.suppress(Gone):
            check(not any(isinstance(event, Confirm) for event in client.events(LEASE_S)), "one node alone confirmed")
        check(leader.metrics().get("min_in_sync_nodes") == 2, f"the metrics are {leader.metrics()}")
        report = cluster.ctl_ok(leader, "status")
        check("Confirms need 2 nodes in sync" in report, report)
        followers[0].start()
        with contextlib.suppress(Gone):
            client.wait_for_confirms()
            messages.confirmed.add(messages.sent - 1)
    end_level(cluster, messages)


def row_40_clients_are_held_while_nobody_leads(cluster: Cluster) -> None:
    old, follower, _ = cluster.form()
    etcd = cluster.etcd.members[0]
    etcd.pause()
    old.kill()
    cluster.wait_for(lambda: follower.has_role("waiting"), "the follower knows no leader")

    def is_greeted(meanwhile: Callable[[], None] = lambda: None) -> bool:
        began = time.monotonic()
        with socket.create_connection((follower.host, follower.amqp), DEADLINE_S) as held:
            held.sendall(b"AMQP\0\0\x09\x01")
            meanwhile()
            with contextlib.suppress(ConnectionResetError):
                if held.recv(1) == b"\1":
                    return True
        check(time.monotonic() - began >= HOLD_S - 0.1, f"a client was held for only {time.monotonic() - began:.1f} s")
        return False

    check(not is_greeted(), "a client was greeted while nobody led")
    if not is_greeted(meanwhile=etcd.resume):
        cluster.leader()   # The port is closed for a moment while an elected node starts.
        cluster.wait_for(is_greeted, "a client is passed on")
    end_level(cluster, Messages())


def row_42_a_killed_leader_is_replaced_without_waiting_for_its_lease(cluster: Cluster) -> None:
    old, follower, _ = cluster.form(cluster_lease_seconds=LONG_LEASE_S)
    messages = Messages().add(follower)
    old.kill()
    messages.add(follower)
    end_level(cluster, messages)


def row_43_a_publish_that_is_sent_again_after_a_lost_confirm_is_there_twice(cluster: Cluster) -> None:
    old, follower, _ = cluster.form()
    messages = Messages().add(old, 1)
    with publisher(old) as client:
        client.send(messages.queue, messages.body(99))   # Its confirm is never read.
        cluster.wait_for(lambda: old.get("queues/%2F/" + messages.queue)["messages"] == 2, "the publish is there")
        messages.add(old, 1)
        old.kill()
    cluster.leader()
    with publisher(follower) as client:
        client.send(messages.queue, messages.body(99))
        client.wait_for_confirms()
    check(messages.read(follower) == [0, 99, 1, 99], f"the queue holds {messages.read(follower)}")


def row_44_a_node_that_dies_right_after_its_election_is_replaced(cluster: Cluster) -> None:
    old, *_ = cluster.form()
    messages = Messages().add(old)
    old.kill()
    cluster.wait_for_election(without=old).kill()
    old.start()
    messages.add(cluster.leader()).verify(old)
    end_level(cluster, messages)


def row_45_confirms_after_a_failover_do_not_wait_for_the_dead_leader(cluster: Cluster) -> None:
    old, follower, _ = cluster.form(cluster_follower_timeout_ms=LONG_TIMEOUT_MS)
    old.kill()
    check(old.name not in in_sync(cluster.wait_for_status(bool, "a node leads")), "the election kept the old leader")
    Messages().add(follower).verify(follower)


def row_47_confirms_do_not_wait_for_a_follower_that_was_stopped(cluster: Cluster) -> None:
    leader, follower, _ = cluster.form(cluster_follower_timeout_ms=LONG_TIMEOUT_MS)
    messages = Messages()
    with publisher(leader) as client:
        follower.stop()
        messages.add_on(client, 20)
    cluster.wait_until_dropped(follower)
    end_level(cluster, messages)


def two_nodes_go_on_when_either_dies(cluster: Cluster) -> None:
    messages = Messages()
    cluster.prepare(size=2, cluster_follower_timeout_ms=LONG_TIMEOUT_MS)
    for victim in 0, 1:
        nodes = cluster.start()
        messages.add(nodes[1])
        nodes[victim].kill()
        messages.add(nodes[1 - victim])
    end_level(cluster, messages)


def the_next_leader_knows_the_priorities_of_a_quorum_queue(cluster: Cluster) -> None:
    old, *others = cluster.form()
    with publisher(old) as client:
        client.declare(1, "jobs", {"x-queue-type": "quorum"})
        for body in b"a", b"b", b"A", b"B", b"C":
            client.publish(1, "", "jobs", body, priority=9 if body.isupper() else None, flush=True)
            client.unconfirmed.sent += 1
        client.wait_for_confirms()
    old.kill()
    bodies = with_client(cluster.leader(among=others), lambda client: [one.body for one in read_all(client, "jobs")])
    check(b"".join(bodies) == b"ABCab", bodies)
