"""The cases of scale.py with many vhosts or users, and with large HTTP responses."""
import json
import re

from harness import check
from scale_clients import DURABLE, bind, consume, declare_queue
from scale_queues import queue_names
from scale_trial import Case, Trial

# For each path, an expression that its response matches once for each queue.
LISTINGS = {
    "/api/queues": rb'"name": ?"q\d+"',
    "/api/bindings": rb'"routing_key":"key\d+"',
    "/api/consumers": rb'"consumer_tag":"q\d+"',
    "/api/definitions": rb'"name": ?"q\d+"',
    "/metrics/per-object": rb'\nrabbitmq_queue_messages_ready\{[^}]*queue="q\d+"',
}


def named_objects(trial: Trial, path: str, names: list[str], body: object, permissions: list[str]) -> None:
    with trial.step("create"):
        trial.http.call_all("PUT", ((f"{path}/{name}", body) for name in names))
    with trial.step("set permissions"):
        rights = {"configure": "^own", "write": ".*", "read": ".*"}
        trial.http.call_all("PUT", ((f"/api/permissions/{permission}", rights) for permission in permissions))
    with trial.step("read each"):
        found = trial.http.call_all("GET", ((f"{path}/{name}", None) for name in names))
    check([json.loads(one)["name"] for one in found] == names, "the broker returned other objects")
    with trial.step("list"):
        listing = trial.http.get(path)
    check(len(listing) == len(names) + 1, f"{path} lists {len(listing)} entries")
    with trial.step("delete"):
        trial.http.call_all("DELETE", ((f"{path}/{name}", None) for name in names))
    check(len(trial.http.get(path)) == len(trial.http.get("/api/permissions")) == 1, "something was not deleted")


def vhosts(trial: Trial, size: int) -> None:
    names = [f"v{n}" for n in range(size)]
    named_objects(trial, "/api/vhosts", names, None, [f"{name}/guest" for name in names])


def users(trial: Trial, size: int) -> None:
    names = [f"u{n}" for n in range(size)]
    named_objects(trial, "/api/users", names, {"password": "secret", "tags": ""}, [f"%2F/{name}" for name in names])


def listings(trial: Trial, size: int) -> None:
    client, names = trial.connect(), queue_names(size)
    client.call_all(declare_queue(name, DURABLE) for name in names)
    client.call_all(bind(name, "amq.direct", f"key{n}") for n, name in enumerate(names))
    client.call_all(consume(name, name) for name in names)
    for path, expression in LISTINGS.items():
        with trial.step(path):
            response = trial.http.call("GET", path)
        found = len(re.findall(expression, response))
        check(found == size, f"{path} has {found} of {size} entries")
    with trial.step("a sorted page of queues"):
        page = trial.http.get("/api/queues?page=1&page_size=100&sort=name&sort_reverse=true")
    check(page["items"][0]["name"] == max(names), "the page begins with another queue")
    with trial.step("/api/overview"):
        overview = trial.http.get("/api/overview")
    check(overview["object_totals"]["consumers"] == size, "the overview misses consumers")
    with trial.step("/metrics"):
        metrics = trial.http.call("GET", "/metrics")
    check(b"\nrabbitmq_consumers %d\n" % size in metrics, "the metrics miss consumers")


CASES = [
    Case("vhosts", vhosts, 800, 5000),
    Case("users", users, 200, 20_000),
    Case("listings", listings, 1000, 100_000),
]
