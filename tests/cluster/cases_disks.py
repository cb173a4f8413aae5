"""Cases in which a disk is full, slow, new, copied or damaged, or loses power."""
import contextlib
import os
import random
import shutil
import tarfile
import time
from pathlib import Path
from typing import Any

from clients import Messages, publisher
from cluster_rig import Cluster, in_sync
from harness import check
from harness.shims import set_fault
from ledger_load import LARGE_MESSAGE_BYTES
from servers import Node
from spoil import SNAPSHOT, spoil, take_snapshot
from steps import LONG_TIMEOUT_MS, check_that_it_waits, end_level, recover, under_load

MIB = 1 << 20


def form_on_faulty_disks(cluster: Cluster, follower_timeout_ms: int = 3000) -> list[Node]:
    for node in cluster.prepare(cluster_follower_timeout_ms=follower_timeout_ms):
        node.allow_disk_faults()
    return cluster.start()


def disk_alarms(leader: Node) -> list[str]:
    return [node["name"].rpartition("@")[2] for node in leader.get("nodes") if node["disk_free_alarm"]]


def row_18_a_follower_with_a_slow_disk_is_dropped(cluster: Cluster) -> None:
    leader, slow, _ = form_on_faulty_disks(cluster, follower_timeout_ms=1000)
    messages, log_start = Messages(), leader.log_bytes()
    set_fault(slow, "S")

    def is_dropped(status: Any) -> bool:
        """The node returns soon after the publishes have ended, so one look has to see everything."""
        if slow.name not in in_sync(status) and leader.metrics().get("in_sync_nodes") == 2:
            return True
        messages.add(leader, 1)
        return False

    cluster.wait_for_status(is_dropped, f"{slow} is dropped")
    cluster.wait_for(lambda: f"{slow} is no longer in sync" in leader.log(log_start), "the leader's log names it")
    set_fault(slow, "0")
    end_level(cluster, messages)


def row_20_a_follower_with_a_full_disk_says_so_and_goes_on_by_itself(cluster: Cluster) -> None:
    leader, full, _ = form_on_faulty_disks(cluster)
    set_fault(full, "F")
    messages = Messages().add(leader)
    cluster.wait_for_member(full, lambda member: member["trouble"] and member["connected"] and not member["in_sync"],
                            "is connected, out of sync and in trouble")
    cluster.wait_for(lambda: disk_alarms(leader) == [full.name], "only that node has a disk alarm")
    Messages("large", 100_000).add(leader, 5)
    set_fault(full, "0")
    end_level(cluster, messages)
    cluster.wait_for_member(full, lambda member: not member["trouble"], "is out of trouble")


def row_20_a_follower_with_a_nearly_full_disk_is_not_chosen_to_lead(cluster: Cluster) -> None:
    old, short, roomy = cluster.prepare(cluster_follower_timeout_ms=LONG_TIMEOUT_MS)
    # The node has less room than its alarm asks for, but more than half of that, below which it would refuse changes.
    short.settings["disk_free_min_bytes"] = shutil.disk_usage(cluster.dir).free * 7 // 5
    cluster.start(old)
    cluster.start()
    messages = Messages().add(old)
    cluster.wait_for_member(short, lambda member: member["in_sync"] and "nearly full" in member["trouble"],
                            "is in sync and reports its disk")
    check(disk_alarms(old) == [short.name], disk_alarms(old))
    cluster.wait_until_in_sync()
    answer = cluster.ctl_ok(old, "cluster", "hand-over")
    check(roomy.name in answer and short.name not in answer, answer)
    end_level(cluster, messages)


def row_22_a_leader_whose_disk_hangs_is_replaced(cluster: Cluster) -> None:
    old, *others = form_on_faulty_disks(cluster)
    messages = Messages().add(old)
    with publisher(old) as client:
        set_fault(old, "H")
        messages.sent += 1
        client.send(messages.queue, messages.body(messages.sent - 1))
        messages.add(cluster.leader(among=others))
        client.wait_for_end_without_confirm()
    set_fault(old, "0")
    end_level(cluster, messages)


def row_49_a_leader_that_cannot_read_its_disk_hands_over(cluster: Cluster) -> None:
    first, old, _ = form_on_faulty_disks(cluster)
    messages = Messages("backlog", 100_000).add(first, 30)
    cluster.hand_over(old)   # It has nothing of the messages in memory.
    cluster.wait_until_in_sync()
    set_fault(old, "R")
    messages.verify(first)
    check(old.wait() == 2, "the node follows although it cannot read its data")
    check("gives up the lead because its disk fails: cannot read" in old.log(),
          "the log does not say why the leader has changed")
    set_fault(old, "0")
    end_level(cluster, messages)


def row_49_a_leader_whose_syncs_take_seconds_hands_over(cluster: Cluster) -> None:
    old, *_ = form_on_faulty_disks(cluster)
    messages = Messages()
    set_fault(old, "S")
    cluster.wait_for(lambda: messages.add(old, 1) and "its disk is much slower" in old.log(), "the leader gives way")
    set_fault(old, "0")
    cluster.start()
    check(messages.confirmed <= set(messages.read(old)), "confirmed messages are lost")


def row_22_a_leader_whose_log_blocks_closes_its_clients(cluster: Cluster) -> None:
    old, *others = cluster.prepare()
    os.mkfifo(old.path("pipe"))
    pipe = os.open(old.path("pipe"), os.O_RDWR | os.O_NONBLOCK)
    old.settings["log_file"] = old.path("pipe")
    cluster.start(old)
    cluster.start()
    messages = Messages().add(old)
    cluster.hand_over(old)   # It still leads, unless the machine has stalled.
    with publisher(old) as client:
        with contextlib.suppress(BlockingIOError):
            while True:
                os.write(pipe, b"\n")
        others[0].kill()   # The leader logs that.
        others[0].start()
        client.wait_for_end_without_confirm()
    messages.add(cluster.leader(among=others)).verify(others[0])
    old.kill()
    os.close(pipe)


def row_23_a_follower_whose_syncs_failed_stores_the_bytes_again(cluster: Cluster) -> None:
    leader, failing, _ = form_on_faulty_disks(cluster)
    set_fault(failing, "Y")
    small, large = Messages().add(leader), Messages("large", 100_000).add(leader, 5)
    cluster.wait_until_dropped(failing)
    set_fault(failing, "0")
    cluster.compare_stores()
    cluster.hand_over(failing)
    large.verify(failing)
    end_level(cluster, small)


def row_28_confirms_do_not_wait_for_a_new_follower_whose_copy_is_limited(cluster: Cluster) -> None:
    rate = 50_000   # The copy would take longer than the case may.
    slow, fast, new = cluster.prepare(cluster_follower_timeout_ms=LONG_TIMEOUT_MS)
    slow.cluster_settings["cluster_copy_rate"] = rate
    cluster.start(slow)
    cluster.start(fast)
    backlog, messages = Messages("backlog", 100_000).add(slow, 200), Messages()
    began = time.monotonic()
    new.start()
    cluster.wait_for_member(new, lambda member: member["copied_bytes"] > 0 and member["bytes_to_copy"] > 4 * MIB,
                            "gets its copy of the backlog")
    for _ in range(10):
        messages.add(slow)
    member = cluster.wait_for_member(new, bool, "is listed")
    allowed = rate * (time.monotonic() - began) + 4 * MIB
    check(not member["in_sync"] and member["bytes_to_copy"] > 0 and member["copied_bytes"] < allowed,
          f"the copy is not limited: {member}")
    answers = [node.try_api("GET", "health/checks/node-is-in-sync")[0] for node in (slow, fast, new)]
    check(answers == [200, 200, 503], f"only the new node should fail the check of being in sync: {answers}")
    cluster.hand_over(fast)
    cluster.compare_stores()
    cluster.hand_over(new)
    backlog.verify(new)
    messages.verify(new)


def row_29_a_copy_goes_on_where_it_was_interrupted(cluster: Cluster) -> None:
    leader, new = cluster.prepare(size=2, cluster_copy_rate=12 * MIB)
    cluster.start(leader)
    backlog = Messages("backlog", 128 << 10)
    for _ in range(10):
        backlog.add(leader, 48)
    size = backlog.sent * backlog.body_bytes
    new.start()
    cluster.wait_for_member(new, lambda member: member["copied_bytes"] > 0.8 * size, "has most of its copy")
    new.kill()
    cluster.start()
    copied = cluster.wait_for_member(new, bool, "is listed")["copied_bytes"]
    check(copied < 1.5 * size, f"{copied} bytes were copied for a backlog of {size}")
    cluster.compare_stores()


def row_32_all_nodes_lose_power_under_load(cluster: Cluster) -> None:
    chance = random.Random()
    for node in cluster.prepare(large_message_bytes=LARGE_MESSAGE_BYTES):
        node.allow_power_cuts()
    cluster.start()
    with under_load(cluster):
        for node in chance.sample(cluster.nodes, 3):
            node.kill()
        cluster.etcd.kill()
        for node in cluster.nodes:
            node.reboot(chance)
        cluster.etcd.start()
        for node in chance.sample(cluster.nodes, 3):
            node.start()


def row_33_at_durability_os_a_node_does_not_lead_by_itself_after_a_power_cut(cluster: Cluster) -> None:
    cluster.network.require()   # A node gets another boot id in a mount namespace.
    for node in cluster.prepare(durability="os"):
        node.allow_power_cuts()
    messages = Messages().add(cluster.start()[0])
    cluster.kill_nodes()
    messages.verify(cluster.start()[0])   # Without a boot, the kernel still has everything.
    cluster.kill_nodes()
    for node in cluster.nodes:
        node.reboot(random.Random())
        node.start()
    for node in cluster.nodes:
        check_that_it_waits(cluster, node)
    recover(cluster, cluster.nodes[0])
    end_level(cluster, Messages("later"))


def row_34_a_node_with_an_empty_disk_is_not_in_sync(cluster: Cluster) -> None:
    emptied, second, _ = cluster.form(cluster_follower_timeout_ms=LONG_TIMEOUT_MS)
    messages = Messages().add(emptied)
    cluster.kill_nodes()
    emptied.empty_disk()
    emptied.start()
    check_that_it_waits(cluster, emptied)
    check(cluster.start(second)[0] is second, "the empty node leads")
    cluster.hand_over(emptied)
    end_level(cluster, messages)


def row_35_a_second_node_on_a_copied_disk_exits(cluster: Cluster) -> None:
    nodes = cluster.form(cluster_follower_timeout_ms=LONG_TIMEOUT_MS, cluster_lease_seconds=10)
    messages, epoch = Messages().add(nodes[0]), cluster.epoch()
    twins = {original: cluster.add_node() for original in nodes[:2]}
    for original, twin in twins.items():
        original.pause()
        shutil.copytree(original.data, twin.data)
        original.resume()
        twin.cluster_settings["cluster_node"] = original.name
        twin.launch()
    for original, twin in twins.items():
        status = twin.wait()
        check(status > 0 and original.name in twin.log().splitlines()[-1], f"the twin ended with {status}")
        cluster.nodes.remove(twin)
    check(cluster.epoch() == epoch, "there was an election")
    end_level(cluster, messages)


def row_48_a_node_that_two_old_snapshots_outvote_keeps_its_messages(cluster: Cluster) -> None:
    good, *bad = cluster.form(cluster_lease_seconds=2, cluster_follower_timeout_ms=LONG_TIMEOUT_MS)
    for node in bad:
        take_snapshot(node)
    messages = Messages().add(good)
    cluster.kill_nodes()
    for node in bad:
        spoil(node, *SNAPSHOT, random.Random())
    cluster.start(*bad)
    cluster.start()
    reader = cluster.add_node()
    shutil.copytree(Path(good.data, "set-aside/originals"), reader.data)
    messages.verify(reader.start(alone=True))


def a_killed_node_of_format_5_has_its_stamp_and_its_messages(cluster: Cluster) -> None:
    """The fixture is the directory of a node1 that was killed after these messages. Never make it anew."""
    node, = cluster.prepare(size=1)
    with tarfile.open(Path(__file__).with_name("format_5.tar.xz")) as fixture:
        fixture.extractall(node.dir)
    node.start()
    record = cluster.wait_for(lambda: (found := cluster.etcd.read("nodes/node1") or {}).get("stamp_epoch") and found,
                              "the node has a stamp")
    check((record["stamp_epoch"], record["stamp_position"], record["trouble"]) == (1, 1007074, ""), record)
    recover(cluster, node)
    check(Messages("bulk", 100_000).read(node) == list(range(10)) and Messages().read(node) == list(range(20)),
          "messages are lost")


def files_with(node: Node, content: bytes) -> list[Path]:
    paths = []
    for path in Path(node.data).rglob("*"):
        with contextlib.suppress(FileNotFoundError):   # A running node renames temporary files.
            if path.is_file() and content in path.read_bytes():
                paths.append(path)
    return paths


def rot(cluster: Cluster, node: Node, body: bytes) -> None:
    cluster.compare_stores()
    paths = files_with(node, body)
    check(paths, f"{node} lacks the message")
    for path in paths:
        with open(path, "r+b") as file:
            os.pwrite(file.fileno(), b"!", file.read().index(body) + len(body) // 2)


def row_36_an_elected_node_that_finds_damage_gives_way_and_is_repaired(cluster: Cluster) -> None:
    old, rotten, _ = cluster.form()
    messages = Messages("backlog", 200).add(old, 10)   # A start reads all of so few messages.
    rot(cluster, rotten, messages.body(3))
    status, answer = old.try_api("POST", "cluster/hand-over", {"node": rotten.name})
    check(status < 300, f"the hand-over was refused: {answer}")
    cluster.wait_for(lambda: "damaged" in rotten.log(), "the damage is reported")
    end_level(cluster, messages)


def row_36_a_leader_repairs_a_rotten_message_with_a_followers_copy(cluster: Cluster) -> None:
    old, rotten, _ = cluster.form()
    messages = Messages("backlog", 100_000).add(old, 30)
    cluster.hand_over(rotten)   # It has nothing of the messages in memory.
    rot(cluster, rotten, messages.body(20))
    messages.verify(rotten)
    check("was repaired with a follower's copy" in rotten.log(), "the repair is not reported")
    end_level(cluster, messages)


def row_46_a_broker_with_data_of_its_own_refuses_to_join(cluster: Cluster) -> None:
    leader, follower, loner = cluster.prepare()
    cluster.start(leader, follower)
    messages = Messages().add(leader)
    loner.start(alone=True)
    own = Messages("own").add(loner)
    loner.stop()
    status, output = loner.run_to_end()
    check(status == 2 and "--set-data-aside" in output, f"it ended with {status}: {output}")
    loner.start(alone=True)
    own.verify(loner)
    loner.stop()
    status, output = loner.run_to_end("--set-data-aside")
    check(status == 0 and files_with(loner, own.body(0)), f"its data was not set aside: {output}")
    end_level(cluster, messages)
    cluster.wait_for_status(lambda status: len(in_sync(status)) == 3, "it has joined")
    check("own" not in [queue["name"] for queue in loner.get("queues")], "its own queue is in the cluster")
