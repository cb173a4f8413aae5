"""Cases about what a leader tells its clients, and about the clients that followers pass on."""
import concurrent.futures
import contextlib
import socket
import struct
import subprocess
import sys
from pathlib import Path
from typing import Any

from clients import Client, Messages, publisher
from cluster_rig import Cluster
from harness import Http, check, until
from harness.certificates import Authority
from harness.client import connect, receive
from harness.shims import disk_with_alarm, set_disk_alarm
from harness.wire import Confirm, short, table
from servers import DEADLINE_S, Node
from steps import LONG_LEASE_S, LONG_TIMEOUT_MS, end_level

# None of these changes anything.
IDLE_METHODS = {
    "declare": (50, 10, b"\0\0" + short("empty") + b"\2" + table(None)),
    "bind": (50, 20, b"\0\0" + short("empty") + short("amq.fanout") + short("") + b"\0" + table(None)),
    "unbind": (50, 50, b"\0\0" + short("empty") + short("amq.direct") + short("") + table(None)),
    "purge": (50, 30, b"\0\0" + short("empty") + b"\0"),
    "delete": (50, 40, b"\0\0" + short("absent") + b"\0"),
    "delete an exchange": (40, 20, b"\0\0" + short("absent") + b"\0"),
    "commit": (90, 20, b""),
}
IDLE_KEYS = "nowhere", "returned", "transient", "unique"
IDLE_REQUESTS: list[tuple[str, str, Any, int]] = [
    ("PUT", "queues/%2F/empty", {"durable": True}, 204),
    ("DELETE", "queues/%2F/absent", None, 404),
    ("DELETE", "policies/%2F/absent", None, 404),
    ("POST", "queues/%2F/empty/get", {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}, 200),
    ("POST", "exchanges/%2F/amq.direct/publish",
     {"routing_key": "nowhere", "properties": {}, "payload": "", "payload_encoding": "string"}, 200),
]


def kinds_up_to_the_answer(client: Client) -> list[str]:
    def is_answered() -> bool:
        kinds.extend(type(event).__name__ for event in client.events(1))
        return "Method" in kinds or "Confirm" in kinds

    kinds: list[str] = []
    until(is_answered, "no answer has come", DEADLINE_S)
    return kinds


def nothing_is_promised_without_the_followers(cluster: Cluster) -> None:
    """A leader cannot tell silent followers from ones that have elected another node."""
    leader, *followers = cluster.form(cluster_follower_timeout_ms=LONG_TIMEOUT_MS, cluster_lease_seconds=LONG_LEASE_S)
    with concurrent.futures.ThreadPoolExecutor(len(IDLE_REQUESTS)) as threads, contextlib.ExitStack() as stack:
        other = stack.enter_context(publisher(leader))
        other.declare(1, "empty")
        other.bind("empty", "amq.fanout")
        other.declare(1, "transient", durable=False)
        other.declare(1, "unique", {"x-message-deduplication": True})
        same = {"x-deduplication-header": "same"}
        other.send("unique", b"first", headers=same)
        other.wait_for_confirms()
        asking = {name: stack.enter_context(Client(leader)) for name in IDLE_METHODS}
        asking["commit"].begin_transactions()
        sending = {name: stack.enter_context(publisher(leader)) for name in IDLE_KEYS}
        for node in followers:
            node.pause()
            stack.callback(node.resume)
        for name, method in IDLE_METHODS.items():
            asking[name].method(1, *method)
        for name, client in sending.items():
            client.publish(1, "", name, b"m", same, persistent=name != "nowhere", flush=True,
                           mandatory=name == "returned")
        statuses = [threads.submit(leader.try_api, *request[:3]) for request in IDLE_REQUESTS]

        # These promise nothing that lasts.
        other.declare(1, "mine", durable=False)
        other.bind("mine", "amq.topic")
        cluster.wait_for(lambda: other.depth(1, "transient") == 1, "the leader has taken the messages")
        leader.get("queues")
        for name, client in {**asking, **sending}.items():
            check(not client.events(0.05), f"{name} was answered")
        check(not any(status.done() for status in statuses), "an HTTP request was answered")

        for node in followers:
            node.resume()
        for name, client in {**asking, **sending}.items():
            kinds = kinds_up_to_the_answer(client)
            wanted = ["Method"] if name in asking else ["Returned", "Confirm"] if name == "returned" else ["Confirm"]
            check(kinds == wanted, f"{name} got {kinds}")
        got = [status.result()[0] for status in statuses]
        check(got == [request[3] for request in IDLE_REQUESTS], f"the statuses are {got}")


def passed_connections(leader: Node, follower: Node) -> int:
    peer = socket.inet_aton(follower.host)[::-1].hex().upper()
    rows = (line.split() for line in Path(f"/proc/{leader.pid}/net/tcp").read_text().splitlines()[1:])
    port = f":{leader.cluster_port:04X}"
    return sum(row[1].endswith(port) and row[2].startswith(peer) and row[3] == "01" for row in rows)


def free_the_clients_of_a_hanging_follower(cluster: Cluster, **settings: Any) -> None:
    """The follower's kernel keeps answering, so TCP alone would never end these connections."""
    cluster.network.require()
    leader, lost, well = cluster.form(**settings)
    messages = Messages().add(leader, 1)
    with Client(lost) as gone, Client(well) as staying:
        gone.call(1, 50, 10, b"\0\0" + short("mine") + b"\4" + table(None), (50, 11))
        gone.declare(1, "single", {"x-single-active-consumer": True})
        gone.consume(1, "single", tag="active")
        staying.consume(1, "single", tag="next")
        gone.consume(1, messages.queue)
        gone.next_delivery()
        web = Http(lost.http, host=lost.host, timeout=DEADLINE_S, keep_alive=True)
        web.api("overview")
        lost.pause()
        cluster.wait_for(lambda: len(leader.get("connections")) == 1, "only the other node's client is left")
        cluster.wait_for(lambda: passed_connections(leader, lost) == 0, "the HTTP connection is closed", 30)
        staying.call(1, 50, 10, b"\0\0" + short("mine") + b"\4" + table(None), (50, 11))
        messages.verify(leader)
        staying.publish(1, "", "single", b"m", flush=True)
        check(staying.next_delivery().consumer == "next", "the next consumer is not active")
        lost.resume()
        gone.wait_for_end_without_confirm()
    end_level(cluster, messages)


def the_clients_of_a_lost_follower_are_closed(cluster: Cluster) -> None:
    free_the_clients_of_a_hanging_follower(cluster)


def the_clients_of_a_lost_follower_are_closed_with_tls(cluster: Cluster) -> None:
    cert, key = Authority(str(cluster.dir)).sign("node", "node")
    free_the_clients_of_a_hanging_follower(cluster, cluster_tls="true", tls_cert=cert, tls_key=key)


def every_port_of_a_node_listens_on_all_its_addresses(cluster: Cluster) -> None:
    cluster.network.require()
    for node in cluster.prepare():
        node.settings["bind"] = f"localhost,{node.host}"
        node.cluster_settings["cluster_bind"] = f"localhost,{node.host}:{node.cluster_port}"
    leader, *_ = cluster.start()
    leader.kill()
    cluster.wait_for_election(leader)
    for node in cluster.start():
        Client(node).close()
        for port in node.amqp, node.http, node.metrics_port, node.cluster_port:
            script = f"import socket; socket.create_connection(('127.0.0.1', {port}))"
            subprocess.run([*cluster.network.enter[node.host], sys.executable, "-c", script], check=True)


def a_planned_message_is_a_first_delivery_after_a_failover(cluster: Cluster) -> None:
    leader = cluster.form()[0]
    connect(leader).declare(1, "q", {"x-job-due-by": "header:eta", "x-delayed-retry-min": 1000})
    for body, eta in ("later", "2100-01-01T00:00:00Z"), ("halted", "soon"), ("now", None):
        leader.api("exchanges/%2F/amq.default/publish",
                   {"routing_key": "q", "payload": body, "payload_encoding": "string",
                    "properties": {"delivery_mode": 2, "headers": {"eta": eta}}})
    leader.kill()
    leader = cluster.start()[0]
    wire = connect(leader)
    wire.consume(1, "q")
    check(receive(wire, 1)[0].body == b"now", "a planned or halted message came early")
    check(leader.api("queues/%2F/q")["messages_halted"] == 1, "the unreadable time is not halted")
    check(leader.api("messages/%2F/retry", {"filter": {"state": "planned"}})["affected"] == 1, "it is not planned")
    got = receive(wire, 1)[0]
    check(not got.redelivered and not got.headers.get("x-delivery-count"), f"it is no first delivery: {got}")


def a_receipt_of_the_old_leader_reaches_no_job(cluster: Cluster) -> None:
    def first_job(node: Node) -> tuple[Any, str]:
        wire = connect(node)
        wire.confirm(1)
        wire.consume(1, "q")
        return wire, receive(wire, 1)[0].headers["x-tarry-receipt"]

    def gives_up(wire: Any, receipt: str) -> bool:
        wire.publish(1, "amq.retry", receipt, b"", {"x-retry-permanent": True}, flush=True)
        return bool(wire.poll(DEADLINE_S)[0].ok)

    leader = cluster.form()[0]
    leader.api("protect/%2F", {"pattern": "^q$"}, "PUT")
    wire = connect(leader)
    wire.declare(1, "q")
    wire.confirm(1)
    wire.publish(1, "", "q", b"m", flush=True)
    check(wire.poll(DEADLINE_S)[0].ok, "the job was refused")
    old_wire, stale = first_job(leader)
    leader.kill()
    wire, receipt = first_job(cluster.start()[0])
    check(not gives_up(wire, stale) and gives_up(wire, receipt), "the wrong receipt has counted")
    old_wire.close()


def a_confirmed_cancel_holds_after_a_failover(cluster: Cluster) -> None:
    def finds(node: Node, job: str) -> bool:
        wire = connect(node)
        wire.confirm(1)
        wire.publish(1, "amq.retry", "q", b"", {"x-retry-cancel": job}, flush=True, mandatory=True)
        return bool(wire.poll(DEADLINE_S)[0] == Confirm(1, False, True))

    leader = cluster.form()[0]
    wire = connect(leader)
    wire.declare(1, "q", {"x-job-id-by": "header:id"})
    for job in "ab":
        wire.publish(1, "", "q", b"m", {"id": job})
    check(wire.depth(1, "q") == 2 and finds(leader, "a"), "the cancel was returned")
    leader.kill()
    leader = cluster.start()[0]
    check([finds(leader, job) for job in "ab"] == [False, True], "the new leader has other jobs")


def a_committed_late_acknowledgement_holds_after_a_failover(cluster: Cluster) -> None:
    leader = cluster.form()[0]
    wire = connect(leader)
    wire.declare(1, "q", {"x-delayed-retry-min": 1, "x-job-deadline": 1000})
    for body in b"done", b"left":
        wire.publish(1, "", "q", body)
    wire.call(1, 90, 10, b"", (90, 11))   # tx.select
    wire.qos(1, 1)
    wire.consume(1, "q")
    tag = receive(wire, 1)[0].tag
    cluster.wait_for(lambda: wire.depth(1, "q") == 2, "the job is taken back")
    wire.call(1, 60, 30, short("c") + b"\0", (60, 31))   # basic.cancel
    wire.ack(1, tag)
    wire.call(1, 90, 20, b"", (90, 21))   # tx.commit
    leader.kill()
    wire = connect(cluster.start()[0])
    check(wire.depth(1, "q") == 1, "the new leader has not one job")
    wire.consume(1, "q")
    check(receive(wire, 1)[0].body == b"left", "the acknowledged job is back")


def keep_the_publishes_of_departed_clients(cluster: Cluster, **settings: Any) -> None:
    for node in cluster.prepare(size=2, cluster_follower_timeout_ms=LONG_TIMEOUT_MS, **settings):
        node.variables.update(disk_with_alarm(node))
    leader, follower = cluster.start()
    watcher = connect(leader)
    watcher.declare(1, "q")
    set_disk_alarm(leader, True)
    for resets in False, True:
        wire = connect(follower)
        wire.s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
        for _ in range(5):
            wire.publish(1, "", "q", b"order", flush=True)
        wire.close()
    leader.logged("closed the connection during an alarm", 2)
    set_disk_alarm(leader, False)
    cluster.wait_for(lambda: watcher.depth(1, "q") == 10, "all publishes have arrived")
    set_disk_alarm(leader, True)
    wire = connect(follower)
    wire.publish(1, "", "q", b"order", flush=True)
    cluster.wait_for(lambda: "blocked" in [one["state"] for one in leader.get("connections")], "the client is blocked")
    check(leader.stop() == 0, "the leader did not stop cleanly")
    check(connect(cluster.start()[0]).depth(1, "q") == 11, "the leader's stop has lost a publish")


def publishes_through_a_follower_outlast_an_alarm_and_a_stop(cluster: Cluster) -> None:
    keep_the_publishes_of_departed_clients(cluster)


def publishes_through_a_follower_outlast_an_alarm_and_a_stop_with_tls(cluster: Cluster) -> None:
    cert, key = Authority(str(cluster.dir)).sign("node", "node")
    keep_the_publishes_of_departed_clients(cluster, cluster_tls="true", tls_cert=cert, tls_key=key)
