"""Cases for shovels and federation links, whose other end is a node that runs alone."""
import os
import shutil

from clients import Client, Messages
from cluster_rig import Cluster
from harness import check
from servers import Node


def links_to(other: Node) -> dict[str, object]:
    uri = f"amqp://guest:guest@{other.host}:{other.amqp}"
    return {
        "parameters/shovel/%2F/s": {"value": {"src-uri": uri, "src-queue": "backlog", "src-predeclared": True,
                                              "dest-uri": "amqp://", "dest-queue": "backlog", "reconnect-delay": 1}},
        "parameters/federation-upstream/%2F/u": {"value": {"uri": uri, "reconnect-delay": 1}},
        "policies/%2F/p": {"pattern": "^federated$", "apply-to": "queues", "definition": {"federation-upstream": "u"}}}


def start_apart(cluster: Cluster) -> Node:
    other = cluster.add_node()
    cluster.nodes.remove(other)
    return other.start(alone=True)


def only_the_leader_runs_links_and_they_go_on_after_a_failover(cluster: Cluster) -> None:
    leader = cluster.form()[0]
    other = start_apart(cluster)
    backlog, federated = Messages("backlog").add(other, 0), Messages("federated").add(other, 0).add(leader, 0)
    for path, body in links_to(other).items():
        leader.api(path, body, "PUT")

    def links_work() -> None:
        backlog.add(other, 200)
        federated.add(other, 1)
        with Client(leader) as client:
            client.consume(1, "federated", no_ack=True)
            while client.next_delivery().body != federated.body(federated.sent - 1):
                pass
        cluster.wait_for(lambda: not any(queue["messages"] for queue in other.get("queues")), "all has moved")
        cluster.wait_for(lambda: [each["peer_host"] for each in other.get("connections")] == [leader.host] * 2,
                         f"only the links of {leader} are connected")

    links_work()
    leader.kill()
    leader = cluster.start()[0]
    links_work()
    cluster.hand_over(leader := cluster.others(leader)[0])
    links_work()
    backlog.verify(leader)


def the_links_of_a_restored_cluster_stay_paused_after_a_failover(cluster: Cluster) -> None:
    def paused() -> bool:
        return bool(cluster.leader().get("shovels/%2F/s")["paused"])

    first = cluster.prepare()[0].start(alone=True)
    cluster.ctl_ok(first, "add_shovel", "s", "--src-queue", "a", "--dest-queue", "b")
    cluster.ctl_ok(first, "backup", str(first.path("backup")))
    first.stop()
    shutil.rmtree(first.data)
    os.unlink(first.path("backup/copy"))   # It is like that of an earlier release now.
    first.path("backup").rename(first.data)
    cluster.start(first)
    cluster.start()
    check(paused(), "the founder runs the link")
    first.kill()
    successor = cluster.wait_for_election(without=first)
    check(paused(), "its successor runs the link")
    cluster.ctl_ok(successor, "resume_links")
    cluster.start()
    cluster.hand_over(first)
    check(not paused(), "the founder has paused the link again")
    cluster.kill_nodes()
    check("resume_links" in first.run_to_end("--leave-cluster")[1], "leaving does not mention the links")
    check(first.start(alone=True).get("shovels/%2F/s")["paused"], "a node that has left runs the link")


def no_link_reaches_etcd(cluster: Cluster) -> None:
    def refusal(url: str) -> str:
        value = {"src-uri": "amqp://", "src-queue": "q", "src-queue-args": {"x-delayed-retry-min": 50}, "dest-uri": url}
        status, answer = leader.try_api("PUT", "parameters/shovel/%2F/s", {"value": value})
        return str(answer["reason"]) if status == 400 else ""

    leader = cluster.form(size=2)[0]
    cluster.wait_for_status(lambda status: any(each["id"] for each in status["etcd_members"]), "etcd is inspected")
    for member in cluster.etcd.members:
        for url in member.url, member.peer_url, f"http://localhost:{member.port}":
            cluster.wait_for(lambda: "etcd" in refusal(url + "/v3/kv/put"), f"a webhook to {url} is refused")
    check(not refusal(f"http://{leader.host}:{leader.metrics_port}"), "another port is refused too")
