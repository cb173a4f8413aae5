#!/usr/bin/env python3
"""Runs etcd and three nodes on this machine until it gets Ctrl-C or SIGTERM. tools/run --cluster calls it.

    tools/local_cluster.py BROKER DIRECTORY [FLAGS FOR EACH NODE...]
"""
import http.client
import json
import os
import secrets
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import Any, Optional

HOST = "127.0.0.1"
ETCD_PORT = 23790   # An etcd of the system has 2379.
NODES = 3
RESTART_S, START_S, STOP_S = 5, 120, 30
CANNOT_START = 2


class Failure(Exception):
    pass


class Ports:
    def __init__(self) -> None:
        self.given: set[int] = set()

    def at_or_above(self, port: int) -> int:
        while True:
            with socket.socket() as trial:
                trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                try:
                    trial.bind((HOST, port))
                except OSError:
                    self.given.add(port)
            if port not in self.given:
                self.given.add(port)
                return port
            port += 1


class Server:
    def __init__(self, name: str, top: Path, command: list[str]) -> None:
        self.name, self.log, self.command = name, top / f"{name}.log", command
        self.ended_at: Optional[float] = None
        self.process = self.start()

    def start(self) -> "subprocess.Popen[bytes]":
        # The terminal's signals reach only this script, which stops the nodes before etcd.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("ETCD_")}
        with open(self.log, "ab") as log:
            return subprocess.Popen(["setpriv", "--pdeathsig", "TERM", *self.command], stdin=subprocess.DEVNULL,
                                    stdout=log, stderr=log, env=environment, start_new_session=True)

    def check(self) -> None:
        if self.process.poll() is not None:
            tail = "\n".join(self.log.read_text(errors="replace").splitlines()[-3:])
            raise Failure(f"{self.name} ended with status {self.process.returncode}. {self.log} ends with:\n{tail}")

    def keep_running(self) -> None:
        if self.process.poll() == CANNOT_START:
            self.check()
        if self.process.poll() is None:
            return
        if self.ended_at is None:
            self.ended_at = time.monotonic()
            print(f"{self.name} has ended, and starts again in {RESTART_S} s.", flush=True)
        elif time.monotonic() > self.ended_at + RESTART_S:
            self.process, self.ended_at = self.start(), None
            print(f"{self.name} runs again as process {self.process.pid}.", flush=True)

    def wait_for_end(self) -> None:
        try:
            self.process.wait(STOP_S)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


def cluster_status(port: int, secret: str) -> Any:
    connection = http.client.HTTPConnection(HOST, port, timeout=1)
    try:
        connection.request("GET", "/api/cluster", headers={"Authorization": "Bearer " + secret})
        reply = connection.getresponse()
        return json.load(reply) if reply.status == 200 else {}
    except (OSError, http.client.HTTPException):
        return {}
    finally:
        connection.close()


class LocalCluster:
    def __init__(self, broker: str, top: Path, flags: list[str]) -> None:
        self.broker, self.top, self.flags = broker, top, flags
        self.servers: list[Server] = []
        self.client_ports: list[tuple[int, int]] = []   # for AMQP and HTTP
        self.is_stopping = False

    def start(self) -> None:
        self.top.mkdir(parents=True, exist_ok=True)
        secret = self.top / "secret"
        if not secret.exists():
            secret.touch(0o600)
            secret.write_text(secrets.token_hex(32) + "\n")
        ports = Ports()
        url, peer_url = (f"http://{HOST}:{ports.at_or_above(ETCD_PORT)}" for _ in range(2))
        self.servers.append(Server("etcd", self.top, [
            "etcd", "--data-dir", str(self.top / "etcd"), "--listen-client-urls", url, "--advertise-client-urls", url,
            "--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url,
            "--initial-cluster", "default=" + peer_url, "--auto-compaction-retention", "1h"]))
        for number in range(1, NODES + 1):
            name, amqp, api = f"node{number}", ports.at_or_above(5672), ports.at_or_above(15672)
            self.client_ports.append((amqp, api))
            self.servers.append(Server(name, self.top, [
                self.broker, "--data-dir", str(self.top / name), "--amqp-port", str(amqp), "--http-port", str(api),
                "--cluster-node", name, "--cluster-bind", f"{HOST}:{ports.at_or_above(25672)}",
                "--cluster-secret-file", str(secret), "--etcd-endpoints", url, *self.flags]))

    def wait_for_leader(self) -> Optional[str]:
        """Returns the leader's name once all nodes are in sync, or None after a signal."""
        end, secret = time.monotonic() + START_S, (self.top / "secret").read_text().strip()
        while not self.is_stopping:
            for server in self.servers:
                server.check()
            status = cluster_status(self.client_ports[0][1], secret)
            ready = [member for member in status.get("members", []) if member["in_sync"]
                     and (member["connected"] or member["role"] == "leader")]
            if status.get("confirming") and len(ready) == NODES:
                return str(status["leader"])
            if time.monotonic() > end:
                raise Failure(f"the nodes are not in sync after {START_S} s. Their logs are in {self.top}. "
                              + status.get("waiting_for", ""))
            time.sleep(0.1)
        return None

    def welcome(self, leader: str) -> None:
        print(f"\nThree nodes are in sync, and {leader} leads. Clients may connect to any of them.\n")
        for node, (amqp, api) in zip(self.servers[1:], self.client_ports):
            print(f"  {node.name}   amqp://guest:guest@{HOST}:{amqp}/   http://{HOST}:{api}/   pid {node.process.pid}")
        pid = next(server.process.pid for server in self.servers if server.name == leader)
        ctl = os.path.relpath(Path(self.broker).with_name("tarrymqctl"))
        if not os.path.exists(ctl):
            print("\ntarrymqctl is still being built. A line will say when it is ready.")
        print(f"""
The data and the logs are in {self.top}. To watch a failover, run these in another terminal:

  kill -9 {pid}
  {ctl} --port {self.client_ports[1 if leader == 'node1' else 0][1]} cluster status

A node that ends starts again after {RESTART_S} s. Press Ctrl-C to stop the cluster.
""", flush=True)

    def run(self) -> None:
        try:
            self.start()
            if leader := self.wait_for_leader():
                self.welcome(leader)
            while not self.is_stopping:
                for server in self.servers:
                    server.keep_running()
                time.sleep(0.1)
        finally:
            for group in self.servers[1:], self.servers[:1]:
                for server in group:
                    server.process.terminate()
                for server in group:
                    server.wait_for_end()


def main() -> int:
    if len(sys.argv) < 3:
        print(__doc__, file=sys.stderr)
        return 2
    cluster = LocalCluster(sys.argv[1], Path(sys.argv[2]), sys.argv[3:])
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda *_: setattr(cluster, "is_stopping", True))
    try:
        cluster.run()
    except (Failure, OSError) as failure:
        print(f"tools/run: {failure}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
