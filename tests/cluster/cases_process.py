"""Cases for a node's process: the files that it reads, its signals, its service manager and its upgrade."""
import json
import os
import shutil
import signal
import socket
import ssl
import struct
import subprocess
import threading
from pathlib import Path
from typing import Any

from clients import Client, Messages, publisher, with_client
from cluster_rig import Cluster
from harness import CTL, PROGRAM, Http, check, free_port, parameter, until
from servers import DEADLINE_S, Node
from steps import LONG_TIMEOUT_MS, under_load, wait_for_confirms

OLDEST_FORMAT = 15


def hand_over_with_one_election(cluster: Cluster, target: Node) -> None:
    epoch = cluster.epoch()
    cluster.hand_over(target)
    check(cluster.wait_until_in_sync() is target and cluster.epoch() == epoch + 1, "there was a further election")


def a_rolling_upgrade_under_load_loses_nothing(cluster: Cluster) -> None:
    for node in cluster.prepare(cluster_follower_timeout_ms=LONG_TIMEOUT_MS):
        node.program = os.path.abspath(parameter("older_broker", PROGRAM))
    older = cluster.start()[0].program
    if older == PROGRAM:   # The cluster is taken back to the format that an older program would have founded.
        cluster.kill_nodes()
        cluster.etcd.write("state", cluster.etcd.read("state") | {"format": OLDEST_FORMAT})
    leader, first, second = cluster.start()

    def upgrade(node: Node) -> None:
        cluster.ctl_ok(node, "cluster", "await-in-sync", "--nodes", "3")
        cluster.ctl_ok(node, "check", "quorum")
        if cluster.leader() is node:
            cluster.ctl_ok(node, "cluster", "hand-over")
        node.stop()
        node.program = PROGRAM
        node.start()
        wait_for_confirms(cluster, load)

    with under_load(cluster) as load:
        upgrade(first)
        for node in first, leader:   # Each version leads the other for a while.
            cluster.hand_over(node)
            cluster.ctl_ok(node, "cluster", "await-in-sync", "--nodes", "3")
            wait_for_confirms(cluster, load)
        upgrade(second)
        upgrade(leader)
        cluster.ctl_ok(leader, "cluster", "await-in-sync", "--nodes", "3")
        before = cluster.wait_for_status(bool, "a node leads")["format"]
        cluster.ctl_ok(leader, "cluster", "finish-upgrade")
        status = cluster.wait_for_status(bool, "a node leads")
        check(all(member["format_max"] == status["format"] for member in status["members"]), status)
        check(older != PROGRAM or before < status["format"], "the format has not risen")
        if older != PROGRAM and before < status["format"]:
            first.stop()
            first.program = older
            code, output = first.run_to_end()
            check(code == 2 and "upgrade this node" in output, f"the older program ended with {code}: {output}")
            first.program = PROGRAM
            first.start()


def f44_flow_settings_survive_a_failover(cluster: Cluster) -> None:
    leader = cluster.form()[0]
    leader.api("queues/%2F/q", {"durable": True}, "PUT")
    changes = {"queues/%2F/ordered": {"durable": True, "arguments": {"x-group-by": "queue", "x-group-order": "keep"}},
               "retry-rules/%2F/r": {"pattern": "q", "rate": 5}, "queues/%2F/q/flow": {"group_by": "routing-key"},
               "queues/%2F/q/pause": {"note": "kept", "duration": "1d"}, "queues/%2F/q/retry": {"delays": "1s"},
               "retry-rules/%2F/keyed": {"pattern": "q", "dead_letter_queue": "failed"},
               "retry-rules/%2F/typed": {"pattern": "q", "min": 5, "type": "all", "priority": 1},
               "retry-rules/%2F/quorum": {"pattern": "q", "min": 5, "apply-to": "quorum_queues", "priority": 2}}
    for path, body in (changes | {"queues/%2F/q/group?key=a": {"limit": 1}}).items():
        check(leader.try_api("PUT", path, body)[0] in (201, 204), f"{path} was refused")
    paths = ["queues/%2F/ordered/flow", "queues/%2F/q/flow", "queues/%2F/q/retry"]
    before = [leader.get(path) for path in paths]
    leader.kill()
    successor = cluster.wait_for_election(without=leader)
    after = [successor.get(path) for path in paths]
    # The end of a pause is in broker time, which a new leader takes over only to within the time of a message.
    moved_ms = after[1]["pause"].pop("until") - before[1]["pause"].pop("until")
    check(after[1].pop("held") and before[1].pop("held"), "the pause is not shown")
    check(abs(moved_ms) < 60_000, f"the end of the pause has moved by {moved_ms} ms")
    check(after == before, f"the new leader has {after} instead of {before}")


def incidents_and_figures_survive_a_failover_and_a_hand_over(cluster: Cluster) -> None:
    cluster.form()
    leader = cluster.wait_until_in_sync()
    Messages("q").add(leader, 3)
    leader.api("queues/%2F/q/pause", {}, "PUT")
    cluster.wait_for(lambda: leader.get("timeline?kind=paused")["items"], "the pause is recorded")
    leader.api("queues/%2F/q/resume", {}, "PUT")
    # The round that ends the pause comes after the one that has stored it and the figures.
    cluster.wait_for(lambda: leader.get("timeline?kind=paused")["items"][0]["ended"], "its end is recorded")
    leader.api("queues/%2F/later", {"durable": True}, "PUT")
    leader.kill()
    successor = cluster.wait_for_election(without=leader)
    leader.start()
    cluster.wait_until_in_sync()
    cluster.ctl_ok(successor, "cluster", "hand-over")
    third = cluster.wait_for_election(without=successor)
    planned, sudden = third.get("timeline?kind=failover")["items"]
    check(sudden["level"] == "action" and f"from node {leader.name}, which had failed" in sudden["text"], sudden)
    check(planned["level"] == "notice" and f"from node {successor.name}, which gave up" in planned["text"], planned)
    check(len(third.get("timeline?kind=paused")["items"]) == 1, "the pause is not one incident")
    stats = third.get("queues/%2F/q?msg_rates_age=3600&msg_rates_incr=3600")["message_stats"]
    check([one["sample"] for one in stats["publish_details"]["samples"]] == [3, 0], stats)


def the_audit_record_survives_a_failover_and_a_hand_over(cluster: Cluster) -> None:
    cluster.form()
    leader = cluster.wait_until_in_sync()
    for path in "queues/%2F/q", "queues/%2F/q/pause":
        check(leader.try_api("PUT", path, {} if path.endswith("pause") else {"durable": True})[0] < 300, path)
    before = leader.get("audit")["items"]
    check([entry["action"] for entry in before] == ["pause", "create"], before)
    leader.kill()
    successor = cluster.wait_for_election(without=leader)
    check(successor.get("audit")["items"] == before, "the new leader has another record")
    leader.start()
    cluster.wait_until_in_sync()
    cluster.ctl_ok(successor, "cluster", "hand-over")
    newest, *older = cluster.wait_for_election(without=successor).get("audit")["items"]
    check(newest["action"] == "hand_over" and older == before, newest)


def changes_that_wait_for_the_followers_are_in_the_audit_record(cluster: Cluster) -> None:
    leader, *followers = cluster.form()
    for queue in "http", "amqp", "got":
        Messages(queue).add(leader, 3)
    for queue in "dropped", "waiting":
        leader.api("queues/%2F/" + queue, {"durable": True, "arguments": {"x-delayed-retry-min": 1}}, "PUT")
        leader.api(f"queues/%2F/{queue}/delayed", {"messages": [
            {"payload": "m", "delay_ms": 3600000, "properties": {"delivery_mode": 2}}]})
    last_id = leader.get("audit")["items"][0]["id"]

    def texts(node: Node) -> list[str]:
        return sorted(f"{one['name']}: {one['text'].split(' (')[0]}" for one in node.get("audit")["items"]
                      if one["id"] > last_id)

    def ask(*request: Any) -> None:
        threading.Thread(target=leader.try_api, args=request, daemon=True).start()

    for node in followers:
        node.kill()
    ask("PUT", "vhosts/v", {})
    cluster.wait_for(lambda: texts(leader) == ["v: may have created the vhost"], "the request shows")
    cluster.start()
    cluster.wait_for(lambda: texts(leader) == ["v: created the vhost"], "its outcome has replaced it")
    expected = ["amqp: purged 3 messages", "db-password: may have created the parameter",
                "dropped: may have erased messages", "got: got 2 messages without putting them back in place",
                "http: purged 3 messages", "v: created the vhost",
                "waiting: may have purged messages that waited for a retry or a delay"]
    with Client(leader) as client:
        for node in followers:
            node.kill()
        client.method(1, 50, 30, b"\0\0\4amqp\0")   # queue.purge
        ask("DELETE", "queues/%2F/http/contents")
        ask("DELETE", "queues/%2F/amq.retry-waiting/contents")
        ask("POST", "queues/%2F/dropped/delayed/drop", {"all": True})
        ask("POST", "queues/%2F/got/get", {"count": 2, "ackmode": "ack_requeue_false"})
        ask("PUT", "global-parameters/db-password", {"value": "SECRET"})
        until(lambda: texts(leader) == expected, lambda: f"the record has {texts(leader)}")
    for text in expected:
        leader.logged(text.split(": ")[1])
    check("SECRET" not in leader.log(), "the log has a secret")
    leader.stop()
    # A leader that misses one follower before the other drops it, and that one is no witness. Two followers could
    # elect each other, and neither has these changes.
    still_in_sync = cluster.etcd.read("state")["in_sync"]
    cluster.start(leader, next(node for node in followers if node.name in still_in_sync))
    check(texts(cluster.leader()) == expected, texts(cluster.leader()))


def a_follower_that_imports_an_administrator_is_the_way_back_in(cluster: Cluster) -> None:
    first, second = cluster.form(size=2)
    messages = Messages().add(first)
    target, = cluster.others(cluster.leader())
    cluster.ctl_ok(first, "change_password", "guest", "forgotten")
    file = cluster.dir / "rescue.json"
    file.write_text(json.dumps({"users": [{"name": "rescue", "password": "new", "tags": ["administrator"]}]}))
    target.stop()
    target.settings["load_definitions"] = file
    target.start()
    hand_over = ["--secret-file", str(cluster.secret_file), "cluster", "hand-over", target.name]
    cluster.wait_for(lambda: cluster.ctl(target, *hand_over).returncode == 0, "the follower takes the lead")
    cluster.wait_for(lambda: "imported the definitions" in target.log(), "the new leader has imported the file")
    subprocess.run([CTL, "--uri", f"http://rescue:new@{target.host}:{target.http}", "change_password", "guest",
                    "guest"], check=True, timeout=DEADLINE_S)
    cluster.wait_until_in_sync()
    messages.verify(second)


def a_hand_over_is_tried_out_and_then_confirmed(cluster: Cluster) -> None:
    cluster.form(size=2)
    leader, epoch = cluster.leader(), cluster.epoch()
    target, = cluster.others(leader)
    http, body = Http(target.http, host=target.host), {"node": target.name}
    check(http.request("POST", "/api/dry-run/cluster/hand-over", {"node": "nobody"}).status == 404, "an unknown node")
    tried = http.api("dry-run/cluster/hand-over", body)
    check(target.name in tried["summary"] and tried["warnings"] and cluster.epoch() == epoch, str(tried))
    status, done = http.request("POST", "/api/cluster/hand-over", body, {"Tarry-Confirm": tried["token"]})
    check(status == 200 and f"hands the lead over to {target.name}" in done["summary"], str(done))
    cluster.leader(among=[target])


def each_leader_imports_the_definitions_and_a_bad_file_stops_no_election(cluster: Cluster) -> None:
    file = cluster.dir / "definitions.json"
    file.write_text(json.dumps({
        "users": [{"name": "ops", "password": "made up", "tags": ["monitoring"]}],
        "queues": [{"vhost": "/", "name": "imported"}],
        "bindings": [{"vhost": "/", "source": "amq.direct", "destination": "imported", "routing_key": "key"}]}))
    first, second = cluster.prepare(size=2, load_definitions=file, cluster_min_in_sync=2, announce_as_rabbitmq="true")
    first.start()
    cluster.leader()   # It serves although the import has to wait for a second node.
    with publisher(first) as client:
        client.send("key", b"routed", exchange="amq.direct")
        cluster.wait_for(lambda: any(each["state"] == "blocked" for each in first.get("connections")), "it is blocked")
        check("Server startup complete" not in first.log(), "the start counts as complete during the import")
        cluster.start()
        client.wait_for_confirms()
    cluster.wait_for(lambda: "Server startup complete" in first.log(), "the start is complete")
    cluster.ctl_ok(first, "set_user_tags", "ops", "management")
    cluster.ctl_ok(first, "add_user", "added", "made up")
    messages = Messages().add(first)
    hand_over_with_one_election(cluster, second)
    cluster.wait_for(lambda: "imported the definitions" in second.log(), "the new leader has imported the file")
    check(first.get("users/ops")["tags"] == ["monitoring"], "the file does not count as it does after a restart")
    check(first.get("users/added")["name"] == "added", "the import has removed a user")
    policy = {"vhost": "/", "name": "p", "pattern": "", "definition": {"expires": 1}}
    file.write_text(json.dumps({"policies": [policy]}))
    tried = cluster.ctl_ok(first, "import_definitions", "--dry-run", str(file))
    check("'imported' in vhost '/' can lose messages" in tried and not first.get("policies"), tried)
    file.write_text("{")
    hand_over_with_one_election(cluster, first)
    check(all("load_definitions: " in node.log() for node in cluster.nodes), "a node does not log the bad file")
    check(with_client(second, lambda client: client.depth(1, "imported")) == 1, "the first message was not routed")
    messages.add(second).verify(second)


def sighup_reloads_a_leader_and_a_follower_that_leads_later(cluster: Cluster) -> None:
    nodes = cluster.prepare(size=2, cluster_tls="true")

    def configure(name: str) -> bytes:
        """Gives the nodes a new certificate and a new log file, and returns the certificate."""
        cert, key = cluster.dir / f"{name}.crt", cluster.dir / f"{name}.key"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                        "-subj", "/CN=" + name, "-out", cert, "-keyout", key], check=True, capture_output=True)
        for node in nodes:
            node.path("config").write_text(f'tls_cert = "{cert}"\ntls_key = "{key}"\ntls_ca = "{cert}"\n'
                                           f'log_file = "{node.path(name)}.log"\n')
        return ssl.PEM_cert_to_DER_cert(cert.read_text())

    def certificate_at(node: Node) -> bytes:
        address = node.host, int(str(node.settings["amqps_port"]))
        return ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate(address, timeout=DEADLINE_S))

    configure("old")
    for node in nodes:
        node.settings.update(config=node.path("config"), amqps_port=free_port())
    leader, follower = cluster.start()
    messages, new = Messages(), configure("new")
    for path in cluster.dir.glob("old.*"):
        path.unlink()
    with publisher(follower) as client:
        for node in nodes:
            os.kill(node.pid, signal.SIGHUP)
        for log in (node.path("new.log") for node in nodes):
            cluster.wait_for(lambda: log.exists() and "reloaded the settings" in log.read_text(), f"{log} is written")
        cluster.wait_for(lambda: certificate_at(follower) == new, "clients get the new certificate")
        messages.add_on(client, 1)
    hand_over_with_one_election(cluster, follower)
    check(certificate_at(leader) == new, "the new leader has the old certificate")
    cluster.wait_until_in_sync()
    (cluster.dir / "new.crt").write_text("not a certificate")
    follower.kill()
    cluster.leader(among=[leader])
    check(certificate_at(leader) == new, "a node that was elected with a bad file has lost its certificate")
    messages.add(leader).verify(leader)


class ServiceManager:
    """Collects the lines that a node sends to NOTIFY_SOCKET, each with the sender's process id."""

    def __init__(self, node: Node) -> None:
        self.lines: list[tuple[int, str]] = []
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        self.socket.bind(str(node.path("notify")))
        node.variables.update(NOTIFY_SOCKET=node.path("notify"), WATCHDOG_USEC=60_000_000)
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self) -> None:
        while True:
            text, [(_, _, credentials)], _, _ = self.socket.recvmsg(4096, socket.CMSG_SPACE(12))
            self.lines += [(struct.unpack("3i", credentials)[0], line) for line in text.decode().splitlines()]

    def count(self, wanted: str) -> int:
        return sum(line == wanted for _, line in self.lines)


def the_service_manager_hears_from_a_node_in_every_role(cluster: Cluster) -> None:
    node, other = cluster.prepare(size=2)
    manager = ServiceManager(node)

    def wait_for_watchdog() -> None:
        before = manager.count("WATCHDOG=1")
        cluster.wait_for(lambda: manager.count("WATCHDOG=1") > before, "the node notifies the watchdog")

    cluster.start(other)
    cluster.start()
    pid = node.pid
    for leader in node, other:
        wait_for_watchdog()
        cluster.hand_over(leader)
        cluster.wait_until_in_sync()
    cluster.wait_for(lambda: manager.count("READY=1") >= 2, "the restarted node says that it is ready")
    wait_for_watchdog()
    os.kill(pid, signal.SIGHUP)
    cluster.wait_for(lambda: manager.count("RELOADING=1") == 1 and manager.count("READY=1") >= 3, "the reload ends")
    check(manager.count("STOPPING=1") == 0, "the node has announced a stop when it lost the lead")
    node.stop()
    cluster.wait_for(lambda: manager.count("STOPPING=1"), "the node has announced its stop")
    check({sender for sender, _ in manager.lines} == {pid}, "a line came from another process")


def a_former_leader_keeps_its_program_when_the_file_is_replaced(cluster: Cluster) -> None:
    node, other = cluster.prepare(size=2)
    program = Path(shutil.copy(PROGRAM, node.path("tarrymq")))
    node.program = str(program)
    cluster.start(node)
    cluster.start()
    messages = Messages().add(node)
    program.unlink()
    program.write_text("#!/bin/sh\nexit 99\n")
    program.chmod(0o755)
    for leader in other, node, other:
        cluster.hand_over(leader)
        cluster.wait_until_in_sync()
    check(Path(f"/proc/{node.pid}/comm").read_text() == "tarrymq\n", "the process has another name")
    messages.add(node).verify(node)
