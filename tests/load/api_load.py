"""Load on every kind of route of the HTTP API, for long_run.py.

Several threads do this at once with the same names, so a request may well be refused. Only the status 500 is a fault.
"""
import collections
import contextlib
import random
import re
import shutil
from typing import Any

from harness import Broker, Http, check, quote
from harness.wire import Gone, Wire

RETRY = {"min": 50, "limit": 2}
TO_DEAD = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
MESSAGE = {"routing_key": "q", "properties": {"delivery_mode": 2}, "payload": "1 ", "payload_encoding": "string"}
RIGHTS = {"configure": ".*", "write": ".*", "read": ".*"}
# Each of these is PUT with its body, and deleted some time later.
OBJECTS: dict[str, Any] = {
    "vhosts/v": {}, "users/u": {"password": "u", "tags": "management"}, "permissions/v/u": RIGHTS,
    "permissions/v/guest": RIGHTS, "topic-permissions/v/u": {"exchange": "amq.topic", "write": ".*", "read": ".*"},
    "vhost-limits/v/max-queues": {"value": 9}, "user-limits/u/max-channels": {"value": 9},
    "exchanges/v/q": {"type": "fanout", "durable": True}, "queues/v/dead": {"durable": True},
    "queues/v/q": {"durable": True, "arguments": {"x-queue-type": "quorum", **TO_DEAD}}, "queues/v/q/retry": RETRY,
    "queues/%2F/right/retry": RETRY, "retry-rules/%2F/q": {"pattern": "^churn", **RETRY},
    "policies/%2F/q": {"pattern": "^churn", "definition": {"max-length": 1000}},
    "operator-policies/v/q": {"pattern": ".", "definition": {"message-ttl": 500}}, "global-parameters/q": {"value": 1},
}
POSTS: list[tuple[str, Any]] = [
    ("bindings/v/e/q/q/q", {}), ("exchanges/v/q/publish", MESSAGE), ("exchanges/%2F/amq.fanout/publish", MESSAGE),
    ("queues/v/q/get", {"count": 5, "ackmode": "reject_requeue_false", "encoding": "auto"}),
    ("queues/%2F/work/get", {"count": 5, "ackmode": "ack_requeue_true", "encoding": "auto"}),
    ("queues/v/q/delayed", {"messages": [{"payload": "1 ", "delay_ms": 300}]}),
    ("queues/%2F/work/delayed/redeliver", {"all": True}), ("queues/%2F/work/delayed/dead-letter", {"all": True}),
    ("queues/v/q/delayed/drop", {"all": True}), ("queues/v/dead/redrive", {"target": "origin"}),
    ("queues/%2F/dead/redrive", {"target": "left", "limit": 50}),
]
ENDED = ["queues/v/q/contents", "bindings/v/e/q/q/q/~", "connections/username/u"]
QUERIES = ["", "", "?page=1&page_size=20&sort=name&sort_reverse=true", "?page=1&name=^[a-m]&use_regex=true",
           "?lengths_age=60&lengths_incr=5&msg_rates_age=60&msg_rates_incr=5", "?columns=name&min=100"]


def ask(http: Http, seen: collections.Counter[str], method: str, path: str, body: object = None) -> Any:
    answer = http.request(method, path, body)
    check(answer.status != 500, f"{method} {path}: {answer.text}")
    seen["HTTP successes" if answer.status < 300 else "HTTP refusals"] += 1
    return answer.body if answer.status < 300 else None


def read_everything(broker: Broker) -> collections.Counter[str]:
    """Asks for each route that the OpenAPI document lists for GET, with the names of objects that come and go."""
    http, seen = Http(broker.http, host=broker.host, keep_alive=True), collections.Counter[str]()
    kinds = "queues", "connections", "channels", "nodes", "redrives"
    names = {kind: [each.get("name") or each["id"] for each in http.api(kind)] or ["q"] for kind in kinds}
    paths = [path for path, methods in http.api("openapi.json")["paths"].items() if "get" in methods]
    for path in random.sample(paths, len(paths)):
        vhost = random.choice(["/", "/", "v"])
        name = random.choice(names.get(path.removeprefix("/api/").split("/")[0], ["q"])) if vhost == "/" else "q"
        known = {"vhost": vhost, "user": "u", "node": names["nodes"][0], "within": 1, "unit": "days", "limit_ms": 1000}
        target = re.sub(r"{(\w+)}", lambda part: quote(known.get(part[1], name)), path) + random.choice(QUERIES)
        if random.random() < 0.2:   # A client that leaves without its answer.
            with contextlib.closing(http.connect()) as leaving:
                leaving.request("GET", target, headers={"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q="})
        ask(http, seen, "GET", target)
    http.close()
    return seen


def change_everything(broker: Broker) -> collections.Counter[str]:
    http, seen = Http(broker.http, host=broker.host, keep_alive=True), collections.Counter[str]()
    for path, body in OBJECTS.items():
        ask(http, seen, "PUT", "/api/" + path, body)
    with contextlib.ExitStack() as clients:
        with contextlib.suppress(Gone):   # The requests below close this connection.
            clients.callback(Wire(broker.amqp, broker.host, vhost="v", user="u", password="u").close)
        for path, body in POSTS + random.choices(POSTS, k=len(POSTS)):
            ask(http, seen, "POST", "/api/" + path, body)
        ask(http, seen, "POST", "/api/definitions/v", ask(http, seen, "GET", "/api/definitions/v") or {})
        redrives = [f"redrives/{each['id']}" for each in http.api("redrives")[-2:]]
        for path in ENDED + redrives + random.sample(list(OBJECTS), 5):
            ask(http, seen, "DELETE", "/api/" + path)
    http.close()
    return seen


def back_up(broker: Broker) -> collections.Counter[str]:
    http, seen = Http(broker.http, host=broker.host), collections.Counter[str]()
    if (ask(http, seen, "GET", "/api/backup") or {}).get("state") != "running":
        shutil.rmtree(broker.dir + "/backup", ignore_errors=True)
        ask(http, seen, "POST", "/api/backup", {"directory": broker.dir + "/backup"})
    return seen
