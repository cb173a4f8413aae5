"""Cases for what operators and stock clients do with a cluster."""
import json
import re
import shutil
import signal
import ssl
import subprocess
import sys
import time
from pathlib import Path

import pika

from clients import Client, Messages, Refused
from cluster_rig import Cluster, in_sync
from harness import CTL, PROGRAM, ROOT, Http, Process, check, free_port, free_ports
from harness.wire import Gone, Wire
from servers import DEADLINE_S
from steps import LONG_TIMEOUT_MS, end_level, under_load, wait_for_confirms


def a_rolling_restart_under_load_loses_nothing(cluster: Cluster) -> None:
    nodes = cluster.form()
    with under_load(cluster) as load:
        for node in nodes:
            if cluster.leader() is node:
                cluster.ctl_ok(node, "cluster", "hand-over")
                cluster.leader(among=cluster.others(node))
            node.stop()
            wait_for_confirms(cluster, load)
            node.start()
            cluster.wait_for_member(node, lambda member: member["in_sync"] and member["connected"], "is back")
            cluster.ctl_ok(node, "cluster", "await-in-sync")
        cluster.ctl_ok(nodes[0], "cluster", "finish-upgrade")


def a_stopped_leader_hands_over_and_a_stopped_cluster_starts_again(cluster: Cluster) -> None:
    old, follower, _ = cluster.form()
    messages = Messages().add(old)
    old.stop()
    messages.add(follower)
    for node in cluster.running():
        node.stop()
    end_level(cluster, messages)


def pika_recovers_through_a_follower_and_its_retry_is_not_early(cluster: Cluster) -> None:
    old, follower, _ = cluster.form()
    parameters = pika.ConnectionParameters(follower.host, follower.amqp, heartbeat=0, retry_delay=0.5,
                                           connection_attempts=20, stack_timeout=DEADLINE_S)
    channel = pika.BlockingConnection(parameters).channel()
    channel.confirm_delivery()
    channel.queue_declare("work", durable=True, arguments={"x-delayed-retry-min": 3000})
    channel.basic_publish("", "work", b"order", pika.BasicProperties(delivery_mode=2))
    method, _, _ = channel.basic_get("work")
    rejected = time.monotonic()
    channel.basic_publish("amq.retry", str(method.delivery_tag), b"",
                          pika.BasicProperties(headers={"x-retry-error": "the bank does not answer"}))
    old.kill()
    try:
        channel.connection.sleep(DEADLINE_S)
        raise AssertionError("the follower has kept the connection open")
    except pika.exceptions.AMQPConnectionError:
        channel = pika.BlockingConnection(parameters).channel()
    method, properties, body = next(channel.consume("work", inactivity_timeout=DEADLINE_S))
    check(body == b"order" and time.monotonic() - rejected >= 3, f"{body!r} came early or not at all")
    check(properties.headers == {"x-delivery-count": 1, "x-last-error": "the bank does not answer"}, properties.headers)


def guest_stays_on_loopback_through_a_follower(cluster: Cluster) -> None:
    cluster.network.require()
    first, second = cluster.prepare(size=2, default_user_loopback_only="true", bind="0.0.0.0")
    for node in first, second:
        node.start()
        cluster.wait_for(lambda: node.has_role("leader" if node is first else "follower"), f"{node} has its role")
    for node in first, second:
        try:
            Client(node).close()
            raise AssertionError(f"guest has logged in at {node} from another machine")
        except (Gone, Refused):
            pass
        status, _ = node.try_api("GET", "overview")
        check(status == 401, f"{node} answers a remote guest with {status}")
        local = subprocess.run([*node.wrapper, CTL, "--port", str(node.http), "list_queues"],
                               capture_output=True, text=True, timeout=DEADLINE_S)
        check(local.returncode == 0, f"guest cannot log in on the machine of {node}: {local.stderr}")


def tls_protects_the_links_and_passes_through_a_follower(cluster: Cluster) -> None:
    nodes = cluster.prepare(cluster_tls="true")
    cert, key = cluster.dir / "cert.pem", cluster.dir / "key.pem"
    names = ",".join(f"IP:{address}" for address in {node.host for node in nodes})
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                    "-subj", "/CN=cluster", "-addext", "subjectAltName=" + names, "-out", cert, "-keyout", key],
                   check=True, capture_output=True)
    ports = {node: free_ports(2) for node in nodes}
    for node, (amqps, https) in ports.items():
        node.settings.update(tls_cert=cert, tls_key=key, tls_ca=cert, amqps_port=amqps, https_port=https)
    old, follower, _ = cluster.start()
    context = ssl.create_default_context(cafile=cert)
    context.check_hostname = False
    amqps, https = ports[follower]
    messages = Messages().add(follower, port=amqps, tls=context)
    with Client(follower, port=amqps, tls=context):
        cluster.wait_for(lambda: any(each["ssl"] for each in old.get("connections")), "a connection is listed with TLS")
    secure = Http(https, host=follower.host, tls=context, timeout=DEADLINE_S)
    check(secure.request("GET", "/api/overview").status == 200, "HTTPS does not pass through the follower")
    old.kill()
    messages.add(follower, port=amqps, tls=context)
    end_level(cluster, messages)


def a_node_with_a_wrong_secret_gets_no_data(cluster: Cluster) -> None:
    leader, stranger = cluster.prepare(size=2)
    cluster.start(leader)
    messages = Messages().add(leader)
    stranger.path("secret").touch(0o600)
    stranger.path("secret").write_text("This is not the secret of the cluster.\n")
    stranger.cluster_settings["cluster_secret_file"] = stranger.path("secret")
    stranger.start()
    cluster.wait_for(lambda: re.search(r"(warning|error) .*secret", stranger.log()), "the node's log names the cause")
    messages.add(leader)
    check(in_sync(cluster.status()) == {leader.name}, "the node is in sync")
    check(stranger.try_api("GET", "overview")[0] == 503, "the node passes clients on")
    check(stranger.try_api("GET", "cluster", bearer="wrong")[0] == 401, "a wrong secret opens the API")
    stranger.stop()
    check(not any(messages.body(0) in path.read_bytes() for path in Path(stranger.data).rglob("*") if path.is_file()),
          "the node has got a message")
    stranger.path("secret").write_bytes(b"\xef\xbb\xbf" + cluster.secret.encode() + b"\r\n")
    end_level(cluster, messages)


def a_wrong_address_is_reported_before_the_node_leads(cluster: Cluster) -> None:
    leader, wrong = cluster.prepare(size=2)
    address = f"{wrong.host}:{free_port()}"
    wrong.cluster_settings["cluster_advertise"] = address
    cluster.start(leader)
    cluster.start()
    report = f"the leader cannot reach it at {address}: cannot connect"
    cluster.wait_for_member(wrong, lambda member: member["trouble"].startswith(report), "reports its address")
    check(all(report in node.log() for node in cluster.nodes), "a node does not log the address")
    wrong.stop()
    del wrong.cluster_settings["cluster_advertise"]
    cluster.start()
    cluster.wait_for_member(wrong, lambda member: not member["trouble"], "is out of trouble")
    cluster.hand_over(wrong)
    end_level(cluster, Messages())


def a_node_that_cannot_start_or_serve_says_why(cluster: Cluster) -> None:
    [node] = cluster.prepare(size=1)
    status, output = node.run_to_end("--set-data-aside")
    check(status == 0 and "does not exist yet" in output and not Path(node.data).exists(), f"{status}: {output}")
    node.start()
    cluster.leader()
    second = cluster.add_node()
    second.host, second.wrapper = node.host, node.wrapper
    second.settings.update(bind=node.host, metrics_port=node.metrics_port)
    second.cluster_settings["cluster_bind"] = f"{node.host}:{second.cluster_port}"
    status, output = second.run_to_end()
    check(status == 2 and f":{node.metrics_port} (metrics_port): " in output, f"{status}: {output}")
    node.kill()
    cluster.etcd.kill()
    node.start()
    done = cluster.ctl(node, "ping", "--no-login")
    check(done.returncode == 1 and "503: " in done.stdout and "etcd" in done.stdout, done.stdout)


def a_backup_founds_a_new_cluster(cluster: Cluster) -> None:
    _, follower, _ = cluster.form()
    messages = Messages().add(follower)
    cluster.ctl_ok(follower, "add_user", "ops", "made up")
    cluster.ctl_ok(follower, "backup", str(cluster.dir / "backup"))
    cluster.kill_nodes()
    for node in cluster.nodes:
        node.empty_disk()
        node.cluster_settings["cluster_name"] = "restored"
    shutil.copytree(cluster.dir / "backup", follower.data)
    cluster.start(follower)
    cluster.start()
    follower.kill()
    check(cluster.leader().get("users/ops")["name"] == "ops", "the user is lost")
    end_level(cluster, messages)


def a_member_runs_alone_only_after_it_has_left(cluster: Cluster) -> None:
    leader, follower = cluster.form(size=2)
    messages = Messages().add(leader)
    follower.stop()
    status, output = follower.run_to_end(alone=True)
    check(status == 2 and "--leave-cluster" in output, f"it ended with {status}: {output}")
    status, output = follower.run_to_end("--leave-cluster")
    check(status == 0 and "other nodes may have later messages" in output, f"it ended with {status}: {output}")
    follower.start(alone=True)
    messages.verify(follower)


def tarrymqctl_shows_and_changes_the_cluster(cluster: Cluster) -> None:
    leader, second, third = cluster.form(cluster_follower_timeout_ms=LONG_TIMEOUT_MS)
    table = cluster.ctl_ok(second, "cluster", "status")
    check(all(word in table for word in (leader.name, second.name, third.name, "leader", "follower")), table)
    overview = leader.get("overview")
    check(table.count(f" {overview['product_version']}+{overview['product_commit']} ") == 3, table)
    status = json.loads(cluster.ctl_ok(third, "--format", "json", "cluster", "status"))
    check(status["leader"] == leader.name and len(in_sync(status)) == 3, status)
    for words in ("hand-over", "nobody"), ("forget", "nobody"), ("forget", third.name), ("recover", "--accept-loss"):
        done = cluster.ctl(second, "--yes", "cluster", *words)
        check(done.returncode in (1, 5) and done.stdout.strip(), f"{words} ended with {done.returncode}: {done.stdout}")
    cluster.ctl_ok(third, "cluster", "hand-over", second.name)
    cluster.leader(among=[second])
    cluster.ctl_ok(leader, "cluster", "await-in-sync")
    cluster.ctl_ok(leader, "cluster", "finish-upgrade")
    third.stop()
    cluster.wait_for_member(third, lambda member: not member["running"], "is down")
    cluster.ctl_ok(leader, "--yes", "cluster", "forget", third.name)
    cluster.wait_for_status(lambda status: len(status["members"]) == 2, "the node is forgotten")
    Messages().add(leader).verify(leader)


def the_nodes_the_health_checks_and_the_metrics_show_a_lost_node(cluster: Cluster) -> None:
    leader, follower, lost = cluster.form(cluster_follower_timeout_ms=LONG_TIMEOUT_MS)

    def running() -> dict[str, bool]:
        return {node["name"].rpartition("@")[2]: node["running"] for node in follower.get("nodes")}

    def quorum_check() -> int:
        return follower.try_api("GET", "health/checks/node-is-quorum-critical")[0]

    check(running() == dict.fromkeys([leader.name, follower.name, lost.name], True), follower.get("nodes"))
    check(quorum_check() == 200, "the quorum is critical with three nodes")
    for name in "alarms", "is-in-service", "ready-to-serve-clients":
        follower.get("health/checks/" + name)
    metrics = leader.metrics()
    expected = {"in_sync_nodes": 3, "min_in_sync_nodes": 2, "members": 3, "confirming": 1, "etcd_reachable": 1,
                "epoch": cluster.epoch()}
    check(expected.items() <= metrics.items() and f'follower_lag_bytes{{node="{lost.name}"}}' in metrics, metrics)
    check(follower.has_role("follower"), f"the follower's metrics are {follower.metrics()}")
    lost.kill()
    cluster.wait_for(lambda: not running()[lost.name], "the node is listed as not running")
    cluster.wait_for(lambda: quorum_check() == 503, "the quorum is critical")
    cluster.start()
    cluster.wait_for(lambda: quorum_check() == 200, "the quorum is no longer critical")


def the_local_cluster_starts_stops_and_keeps_its_data(cluster: Cluster) -> None:
    cluster.network.require()   # It takes the usual ports.
    for run in range(2):
        script = Process(cluster.dir / f"output{run}")
        script.spawn([sys.executable, Path(ROOT, "tools/local_cluster.py"), PROGRAM, cluster.dir / "local"])
        cluster.wait_for(lambda: "Ctrl-C" in script.log() or not script.running(), "the cluster is ready")
        check(script.running(), script.log())
        ports = re.findall(r"amqp://guest:guest@127.0.0.1:(\d+)/ +http://127.0.0.1:(\d+)/", script.log())
        check(len(ports) == 3, script.log())
        for amqp, api in ports:
            check(len(in_sync(Http(int(api)).api("cluster"))) == 3, "not in sync")
        wire = Wire(int(amqp))
        wire.open()
        if run == 0:
            wire.declare(1, "kept")
        wire.depth(1, "kept")
        wire.close()
        children = Path(f"/proc/{script.pid}/task/{script.pid}/children").read_text().split()
        script.signal(signal.SIGINT)
        check(script.wait(DEADLINE_S) == 0, script.log())
        check(not any(Path("/proc", pid).exists() for pid in children), "a process is left")
