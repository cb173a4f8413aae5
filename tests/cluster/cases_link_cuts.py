"""Cases for the links of a leader that is cut off or lost. Their other end is a node that runs alone."""
import collections
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from cases_links import start_apart
from clients import Client, Messages, publisher
from cluster_rig import Cluster, hosts
from harness import check, free_port
from servers import Node


def fill(node: Node, queue: str, arguments: dict[str, Any], numbers: range) -> None:
    with publisher(node) as client:
        client.declare(1, queue, arguments)
        for number in numbers:
            client.send(queue, Messages().body(number))
        client.wait_for_confirms()


def shovel(node: Node, source: str, target: str, queue: str, **more: Any) -> None:
    """It has the name of its queue."""
    value = {"src-uri": source, "src-queue": queue, "dest-uri": target, "reconnect-delay": 1}
    if target.startswith("amqp"):
        value["dest-queue"] = queue + ".out"
    value |= {name.replace("_", "-"): one for name, one in more.items()}
    node.api("parameters/shovel/%2F/" + queue, {"value": value}, "PUT")


def depth(node: Node, queue: str) -> int:
    status, answer = node.try_api("GET", "queues/%2F/" + queue)
    return int(answer["messages"]) if status == 200 else -1


def copies(node: Node, queue: str) -> list[int]:
    return Messages(queue + ".out").read(node)


def serve_requests(host: str) -> tuple[str, list[tuple[bytes, str]]]:
    """Returns a URL, and the body and the id of each request to it. The server ends with the case's process."""
    requests = []

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            requests.append((self.rfile.read(int(self.headers["Content-Length"])), self.headers["webhook-id"]))
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_: Any) -> None:
            pass

    server = ThreadingHTTPServer((host, free_port()), Receiver)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://{host}:{server.server_port}/", requests


def a_leader_that_is_cut_off_doubles_only_the_prefetch_of_its_links(cluster: Cluster) -> None:
    count, prefetch, here = 200, 4, "amqp://"
    cluster.network.require()
    old, *followers = cluster.form()
    other = start_apart(cluster)
    there = f"amqp://guest:guest@{other.host}:{other.amqp}"
    url, requests = serve_requests(other.host.rpartition(".")[0] + ".1")
    # The rate makes the messages of a queue last until the followers have elected a leader.
    paced: dict[str, Any] = {"x-rate-limit": "40/s burst 1", "x-delayed-retry-min": 50}
    stream = {"x-queue-type": "stream"}
    queues = {"out": (here, there), "in": (there, here), "within": (here, here), "past": (there, there),
              "hook": (here, url)}
    streams = {"near": (here, there), "tracked": (here, there), "far": (there, there)}
    ways, early = queues | streams, range(20)
    for name, (source, _) in ways.items():
        node = old if source == here else other
        fill(node, name, paced if name in queues else stream, range(count) if name in queues else early)
    for name, (source, target) in ways.items():
        reader = {"x-stream-offset": "first", "x-stream-automatic-offset-tracking": name == "tracked"}
        shovel(old, source, target, name, src_prefetch_count=prefetch,
               src_consumer_args=reader if name in streams else {})
    cluster.wait_for(lambda: requests and all(depth(other, name + ".out") == len(early) for name in streams),
                     "the links run")
    with cluster.network.black_hole(old.host, hosts(followers)):
        fill(other, "far", stream, range(len(early), count - 1))
        new = cluster.leader(among=followers)
        cluster.wait_for(lambda: not old.has_role("leader"), "the old leader has given up")
    for name in streams:
        fill(other if name == "far" else new, name, stream, range(count - 1 if name == "far" else len(early), count))
    for queue, (source, target) in ways.items():
        if queue in streams:
            cluster.wait_for(lambda: count - 1 in copies(other, queue), f"{queue} is copied")
        else:
            cluster.wait_for(lambda: depth(new if source == here else other, queue) == 0, f"{queue} is empty")
        arrived: list[Any] = [body for body, _ in requests]
        if target != url:
            arrived = copies(new if target == here else other, queue)
        check(len(set(arrived)) == count, f"{queue}: {len(set(arrived))} of {count} messages have arrived")
        check(len(arrived) <= count + prefetch, f"{queue}: {len(arrived) - count} messages are doubled")
    ids = collections.Counter(name for _, name in set(requests))
    check(len(ids) == ids.total() == count, "the failover has changed a webhook-id")


def a_draining_shovel_waits_for_what_a_lost_leader_held(cluster: Cluster) -> None:
    """Later messages could take the place of those, and a reader cannot leave a mark in the old broker."""
    cluster.network.require()
    old, *followers = cluster.form()
    other = start_apart(cluster)
    other.api("users/reader", {"password": "reader", "tags": ""}, "PUT")
    other.api("permissions/%2F/reader", {"configure": "^$", "write": "^$", "read": ".*"}, "PUT")
    drains = {"all": ("guest", "queue-length", 0), "first": ("guest", "queue-length", 30), "count": ("guest", 30, 30),
              "read": ("reader", "queue-length", 30)}
    sent = {queue: Messages(queue).add(other, 30) for queue in drains}
    old.api("policies/%2F/full", {"pattern": "out$", "definition": {"max-length": 0, "overflow": "reject-publish"}},
            "PUT")
    for queue, (user, end, later) in drains.items():
        shovel(old, f"amqp://{user}:{user}@{other.host}:{other.amqp}?heartbeat=6", "amqp://", queue,
               src_delete_after=end)
        cluster.wait_for(lambda: other.get("queues/%2F/" + queue)["messages_ready"] == 0, f"{queue} is taken")
        sent[queue].add(other, later)
    with cluster.network.unplug(old.host):
        old.kill()
        new = cluster.leader(among=followers)
        new.api("policies/%2F/full", None, "DELETE")
        cluster.wait_for(lambda: not new.get("parameters/shovel"), "the shovels have ended")
    for queue in drains:
        check(copies(new, queue) == list(range(30)), f"{queue}: the shovel has moved other messages")
    cluster.wait_for(lambda: {queue["name"] for queue in other.get("queues")} == set(drains), "no mark is left")


def a_shovel_on_demand_serves_the_readers_of_the_next_leader(cluster: Cluster) -> None:
    old, *followers = cluster.form()
    other = start_apart(cluster)
    sent = Messages("work").add(other, 30)
    Messages("work.out").add(old, 0)
    shovel(old, f"amqp://guest:guest@{other.host}:{other.amqp}", "amqp://", "work", dest_as_is=True,
           dest_on_demand=True)
    with Client(old) as busy:
        busy.qos(1, 2)
        busy.consume(1, "work.out")
        busy.next_delivery()
        cluster.wait_for(lambda: [(one["forwarded"], one["pending"] > 0) for one in old.get("shovels")] == [(2, True)],
                         "messages wait in the shovel")
        old.kill()
    missing = {sent.body(number) for number in sent.confirmed}
    with Client(cluster.leader(among=followers)) as worker:
        worker.consume(1, "work.out")
        while missing:
            missing.discard(worker.next_delivery().body)
