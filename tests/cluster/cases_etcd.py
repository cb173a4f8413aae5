"""Cases in which etcd is away, slow or wrong."""
import shutil
import signal

from clients import Messages, publisher
from cluster_rig import Cluster, in_sync
from harness import check
from servers import Node
from steps import LONG_TIMEOUT_MS, check_that_it_waits, confirm_beyond_the_lease, end_level, recover


def row_09_confirms_go_on_while_etcd_is_away(cluster: Cluster) -> None:
    leader, follower, _ = cluster.form(cluster_follower_timeout_ms=LONG_TIMEOUT_MS)
    messages, epoch = Messages(), cluster.epoch()
    with publisher(follower) as client:
        cluster.etcd.kill()
        confirm_beyond_the_lease(cluster, leader, client, messages)
        check(leader.metrics()["etcd_reachable"] == 0, "the metric says that etcd is reachable")
        messages.add(follower)
        cluster.etcd.start()
        status = cluster.wait_for_status(lambda status: status["coordinator_reachable"], "the leader reaches etcd")
        check(status["epoch"] == epoch and len(in_sync(status)) == 3, f"the cluster has changed: {status}")
        messages.add_on(client, 1)
    leader.kill()
    messages.add(follower)
    end_level(cluster, messages)


def row_10_a_leader_without_etcd_goes_on_until_a_follower_has_to_be_dropped(cluster: Cluster) -> None:
    cluster.network.require()
    old, apart, other = cluster.form()
    messages = Messages()
    with publisher(old) as client, cluster.network.black_hole(old.host, cluster.etcd.hosts):
        confirm_beyond_the_lease(cluster, old, client, messages)
        with cluster.network.black_hole(old.host, [apart.host]):
            messages.sent += 1
            client.send(messages.queue, messages.body(messages.sent - 1))
            client.wait_for_end_without_confirm()
            messages.add(cluster.leader(among=[apart, other]))
    end_level(cluster, messages)


def recover_with_the_newest_data(cluster: Cluster, lose_state: bool) -> None:
    first, second, behind = cluster.form()
    messages, etcd = Messages().add(first), cluster.etcd.members[0]
    etcd.pause()
    shutil.copytree(etcd.data, etcd.path("backup"))
    etcd.resume()
    cluster.wait_until_in_sync()
    cluster.hand_over(second)
    cluster.wait_until_in_sync()
    behind.stop()
    cluster.wait_until_dropped(behind)
    cluster.hand_over(first)
    messages.add(first)
    epoch = cluster.epoch()
    cluster.kill_nodes()
    etcd.kill()
    etcd.empty_disk()
    if not lose_state:
        etcd.path("backup").rename(etcd.data)
    cluster.etcd.start()
    for node in behind, first, second:
        node.start()
    for node in cluster.nodes:
        check_that_it_waits(cluster, node)
    recover(cluster, behind)
    check(cluster.leader() is not behind, "the node with the oldest data leads")
    check(cluster.epoch() > epoch, "an epoch is used twice")
    end_level(cluster, messages)


def row_13_nobody_leads_after_etcd_has_lost_its_data(cluster: Cluster) -> None:
    recover_with_the_newest_data(cluster, lose_state=True)


def row_13_nobody_leads_after_etcd_has_come_back_from_an_old_backup(cluster: Cluster) -> None:
    recover_with_the_newest_data(cluster, lose_state=False)


def row_13_followers_stay_with_their_leader_when_etcd_comes_back_from_an_old_backup(cluster: Cluster) -> None:
    leader, restarted, _ = cluster.form(cluster_follower_timeout_ms=LONG_TIMEOUT_MS)
    messages, etcd = Messages(), cluster.etcd.members[0]
    etcd.pause()
    shutil.copytree(etcd.data, etcd.path("backup"))
    etcd.resume()
    restarted.stop()
    cluster.wait_until_dropped(restarted)   # This makes the backup old.
    cluster.start()
    with publisher(restarted) as client:
        etcd.kill()
        etcd.empty_disk()
        etcd.path("backup").rename(etcd.data)
        cluster.etcd.start()
        cluster.wait_for(lambda: "restored from a backup" in restarted.log(restarted.log_start), "the follower notices")
        messages.add_on(client, 20)
    cluster.ctl_ok(leader, "cluster", "recover", "--accept-loss")
    end_level(cluster, messages)


def row_14_the_leaders_of_etcd_and_of_the_brokers_are_lost_together(cluster: Cluster) -> None:
    cluster.network.require()
    old, follower, _ = cluster.form(etcd_size=3)
    messages, member = Messages().add(old), cluster.etcd.leader()
    with cluster.network.unplug(old.host), cluster.network.unplug(member.host):
        old.kill()
        member.kill()
        cluster.leader()
        messages.add(follower).verify(follower)
    end_level(cluster, messages)


def row_41_a_slow_etcd_costs_no_leader_and_shows_in_a_metric(cluster: Cluster) -> None:
    cluster.network.require()
    leader, *_ = cluster.form(cluster_follower_timeout_ms=LONG_TIMEOUT_MS)
    messages, epoch, ages = Messages(), cluster.epoch(), [0.0]
    etcd = cluster.etcd.members[0]

    def has_renewed_twice() -> bool:
        messages.add_on(client, 1)
        ages.append(leader.metrics()["lease_age_seconds"])
        return sum(after < before for before, after in zip(ages, ages[1:])) >= 2 and max(ages) >= 2 or max(ages) > 15

    with publisher(leader) as client, cluster.network.delay(etcd.host, [node.host for node in cluster.nodes], 1):
        cluster.wait_for(has_renewed_twice, "the metric has shown slow renewals")
    check(cluster.epoch() == epoch, "there was an election")
    end_level(cluster, messages)


def require_login(cluster: Cluster, password: str) -> None:
    for path, body in [("user/add", {"name": "root", "password": password}), ("role/add", {"name": "root"}),
                       ("user/grant", {"user": "root", "role": "root"}), ("enable", {})]:
        check(cluster.etcd.members[0].call("auth/" + path, body), f"etcd refused {path}")


def form_with_login(cluster: Cluster) -> list[Node]:
    (cluster.dir / "password").write_text("made up\n")
    cluster.prepare(size=2, cluster_follower_timeout_ms=LONG_TIMEOUT_MS, etcd_user="root",
                    etcd_password_file=cluster.dir / "password")
    for _ in range(100):   # A token names the number of changes so far, which a new etcd must not reach.
        cluster.etcd.members[0].call("kv/put", {"key": "AA=="})
    require_login(cluster, "made up")
    return cluster.start()


def nodes_log_in_to_etcd(cluster: Cluster) -> None:
    old, follower = form_with_login(cluster)
    messages = Messages().add(follower)
    old.kill()
    messages.add(follower).verify(follower)


def nodes_log_in_to_a_new_etcd_and_read_its_password_on_sighup(cluster: Cluster) -> None:
    leader, follower = form_with_login(cluster)
    messages = Messages().add(follower)
    cluster.etcd.kill()
    cluster.etcd.members[0].empty_disk()
    cluster.etcd.start()
    cluster.wait_for_status(lambda status: "etcd has lost" in status["waiting_for"], "the leader reads the new etcd")
    require_login(cluster, "another")
    cluster.wait_for_status(lambda status: "password" in status["coordinator_error"], "the old password fails")
    (cluster.dir / "password").write_text("another\n")
    for node in leader, follower:
        node.signal(signal.SIGHUP)
    cluster.wait_for(lambda: all(node.metrics()["etcd_reachable"] for node in cluster.nodes), "the nodes log in")
    cluster.wait_for(lambda: "still leads" in cluster.ctl(leader, "cluster", "recover").stdout, "the leader is known")
    cluster.ctl_ok(leader, "cluster", "recover", "--accept-loss")
    end_level(cluster, messages)
