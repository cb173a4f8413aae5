"""A recipe for each route of the OpenAPI document. A GET needs none of its own if its captures are known."""
import contextlib
import dataclasses
import json
import re
import shutil
from typing import Any, Sequence

from harness import quote, until
from harness.wire import Closed, Gone

from .world import (ALL, DURABLE, MESSAGE, RETRIES, SCHEDULE, SHOVEL, TOPICS, UPSTREAM, WAITING, Q, Recipe, Step, Steps,
                    World, policy)

NEEDS_CLUSTER, NEEDS_PROVIDER, ENDS_SERVICE = "needs a cluster", "needs an OAuth provider", "ends the service"
LEFT_OUT = {
    **dict.fromkeys(("GET /api/cluster", "POST /api/cluster/finish-upgrade", "POST /api/cluster/hand-over",
                     "DELETE /api/cluster/nodes/{name}", "POST /api/cluster/recover"), NEEDS_CLUSTER),
    "POST /api/auth/check_oauth": NEEDS_PROVIDER, "POST /api/drain": ENDS_SERVICE}
TITLES = {"GET /api/queues": "`GET /api/queues`", "GET /api/definitions": "The export of the definitions",
          "GET /api/overview": "The overview"}
# What a GET names. The first pattern that fits the route decides what {name} is.
CAPTURES = {"vhost": "%2F", "node": "$node", "user": "app", "queue": "jobs", "stream": "log", "exchange": "events",
            "source": "events", "props": "k", "password": "secret", "within": "1", "unit": "days", "port": "$port",
            "protocol": "amqp", "pattern": "plain", "limit_ms": "100000", "component": "shovel"}
SPECIAL = [("/api/queues/.*/groups?$", {"queue": "tenants"}), ("/api/queues/", {"name": "plain", "id": "$waiting"}),
           ("/api/exchanges/", {"name": "events"}), ("/api/bindings/.*/q/", {"destination": "plain"}),
           ("/api/bindings/", {"destination": "other"}), ("/api/channels/", {"name": "$channel"}),
           ("/api/connections/", {"name": "$connection", "user": "guest"}), ("/api/nodes/", {"name": "$node"}),
           ("/api/redrives/", {"id": "$redrive"}), ("/api/user-limits/", {"limit": "max-connections"}),
           ("/api/vhost-limits/", {"vhost": "spare", "limit": "max-queues"}), ("", {"name": "one"})]
QUERIES = {"/api/queues/{vhost}/{queue}/group": "?key=a", "/api/retry-preview": "?min=1000&multiplier=2&limit=10",
           "/api/schedule-preview": "?cron=0+3+*+*+*", "/metrics/detailed": "?family=queue_coarse_metrics"}
# A change names an object of its own.
NEW = dict.fromkeys(("name", "queue", "user"), "new$n")


def api(method: str, path: str, body: object = None, content_type: str = "application/json") -> Step:
    return lambda world: world.request(method, path, body, content_type)


def address(path: str, **captures: str) -> str:
    special = next(values for pattern, values in SPECIAL if re.match(pattern, path))
    return path.format_map({**CAPTURES, **special, **captures}) + QUERIES.get(path, "")


@dataclasses.dataclass(frozen=True)
class Thing:
    """What an operation needs, and how it goes away again."""

    make: Steps = ()
    remove: Steps = ()

    def then(self, *steps: Step) -> "Thing":
        return Thing([*self.make, *steps], self.remove)


def thing(path: str, body: object) -> Thing:
    return Thing([api("PUT", path, body)], [api("DELETE", path)])


def publish(queue: str, **properties: Any) -> Step:
    return api("POST", "exchanges/%2F/amq.default/publish",
               {**MESSAGE, "routing_key": queue, "properties": {"delivery_mode": 2, **properties}})


def keep(step: Step, key: str) -> Step:
    """Makes this member of the step's answer $kept."""
    def take(world: World) -> None:
        response: Any = step(world)
        world.kept[world.n] = response.body[key]
    return take


def connect_as_app(world: World) -> None:
    world.client = world.connect("app")
    world.kept[world.n] = quote(world.name_of(world.client))


def be_closed(world: World) -> None:
    try:
        until(lambda: any(isinstance(event, Closed) for event in world.client.poll(1)), "it is closed", pause_s=0)
        world.client.method(0, 10, 51)
    except Gone:
        pass
    world.client.close()


def until_redriven(world: World) -> None:
    until(lambda: world.get("redrives/$kept")["state"] != "running", "the redrive ends", pause_s=0.002)


def until_backed_up(world: World) -> None:
    until(lambda: world.get("backup")["state"] != "running", "the backup ends")


def remove_backup(world: World) -> None:
    shutil.rmtree(world.fill("$dir/backup"))


def until_shovel_runs(world: World) -> None:
    until(lambda: any(one["name"] == world.fill("new$n") and one["state"].lower() == "running"
                      for one in world.get("shovels")), "the shovel runs", 10, pause_s=0.002)


NOTHING = Thing()
PURGE_SINK = api("DELETE", Q + "sink/contents")
QUEUE = thing(Q + "new$n", DURABLE)
FILLED = QUEUE.then(publish("new$n"))
RETRYING = thing(Q + "new$n", {**DURABLE, "arguments": RETRIES})
WITH_WAITING = RETRYING.then(api("POST", Q + "new$n/delayed", WAITING))
GROUPED = thing(Q + "new$n", {**DURABLE, "arguments": {"x-group-by": "header:tenant"}})
EXCHANGE = thing("exchanges/%2F/new$n", {"type": "topic", **DURABLE})
USER = thing("users/new$n", {"password": "secret", "tags": "management"})
VHOST = thing("vhosts/new$n", {})
SHOVELLING = thing("parameters/shovel/%2F/new$n", SHOVEL).then(until_shovel_runs)
SCHEDULED = thing("schedules/%2F/new$n", SCHEDULE)
CONNECTED = Thing([connect_as_app])
DEFINITIONS = {"queues": [{"vhost": "/", "name": "new$n", "durable": True, "auto_delete": False, "arguments": {}}],
               "bindings": [{"vhost": "/", "source": "events", "destination": "new$n", "destination_type": "queue",
                             "routing_key": "new", "arguments": {}}]}
UPLOAD = ('--part\r\nContent-Disposition: form-data; name="file"; filename="definitions.json"\r\n'
          f"Content-Type: application/json\r\n\r\n{json.dumps(DEFINITIONS)}\r\n--part--\r\n")
GET = {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
RECIPES: dict[str, Recipe] = {}


def change(route: str, body: object = None, needs: Thing = NOTHING, undo: Steps = (), *, query: str = "",
           captures: dict[str, str] | None = None, content_type: str = "application/json", then: Steps = (),
           **options: Any) -> Step:
    """Adds a recipe, and returns its request. The steps `then` are timed too. A comma in `route` begins a variant."""
    method, path = route.partition(",")[0].split()
    request = api(method, address(path, **{**NEW, **(captures or {})}) + query, body, content_type)
    RECIPES[route] = Recipe([request, *then], needs.make, [*undo, *needs.remove],
                            **{"most": 20, "bare": "sync", **options})
    return request


def setting(path: str, body: object, needs: Thing = NOTHING, methods: Sequence[str] = ("PUT",),
            **options: Any) -> None:
    """Adds the recipes for setting and for removing something."""
    remove = change("DELETE " + path, **options)
    for method in methods:
        put = change(f"{method} {path}", body, needs, [remove], **options)
    change("DELETE " + path, None, needs.then(put), **options)


def pausing(path: str, needs: Thing, body: object = None, **options: Any) -> None:
    pause = change(f"PUT {path}/pause", body, needs, **options)
    change(f"PUT {path}/resume", None, needs.then(pause), **options)


def add_topology() -> None:
    setting("/api/queues/{vhost}/{name}", DURABLE)
    setting("/api/exchanges/{vhost}/{name}", {"type": "topic", **DURABLE})
    for kind in "qe":
        path = f"/api/bindings/{{vhost}}/e/{{source}}/{kind}/{{destination}}"
        unbind = api("DELETE", address(path) + "/new$n")
        bind = change("POST " + path, {"routing_key": "new$n", "arguments": {}}, undo=[unbind])
        change(f"DELETE {path}/{{props}}", needs=Thing([bind]), captures={"props": "new$n"})
    for path in "/api/definitions", "/api/definitions/{vhost}":
        change("POST " + path, DEFINITIONS, undo=QUEUE.remove)
        change(f"POST {path}/upload", UPLOAD, undo=QUEUE.remove, content_type="multipart/form-data; boundary=part")
        change("POST " + path.replace("definitions", "definitions-dry-run"), DEFINITIONS, bare="none")
    for path in "/api/policies/{vhost}/{name}", "/api/operator-policies/{vhost}/{name}":
        setting(path, policy("^work$"), most=5)
    setting("/api/global-parameters/{name}", {"value": 1})
    setting("/api/parameters/{component}/{vhost}/{name}", UPSTREAM, captures={"component": "federation-upstream"})


def add_access() -> None:
    own_vhost: dict[str, Any] = {"captures": {"vhost": "new$n"}, "most": 5}
    setting("/api/users/{user}", {"password": "secret", "tags": "management"})
    change("POST /api/users/bulk-delete", {"users": ["new$n"]}, Thing(USER.make))
    setting("/api/permissions/{vhost}/{user}", ALL, USER)
    setting("/api/topic-permissions/{vhost}/{user}", TOPICS, USER)
    change("DELETE /api/topic-permissions/{vhost}/{user}/{exchange}", captures={"exchange": "amq.topic"},
           needs=USER.then(api("PUT", "topic-permissions/%2F/new$n", TOPICS)))
    setting("/api/user-limits/{user}/{limit}", {"value": 5}, USER, ("POST", "PUT"))
    setting("/api/vhosts/{vhost}", {}, **own_vhost)
    setting("/api/vhost-limits/{vhost}/{limit}", {"value": 5}, VHOST, ("POST", "PUT"), **own_vhost)
    protection = "/api/vhosts/{vhost}/deletion/protection"
    setting(protection, {}, VHOST, ("POST",), **own_vhost)
    change("PUT /api/auth/hash_password", {"password": "secret"}, bare="none")
    for path in "/api/auth/attempts/{node}", "/api/auth/attempts/{node}/source":
        change("DELETE " + path, bare="none")
    change("DELETE /api/connections/{name}", None, CONNECTED, captures={"name": "$kept"}, then=[be_closed], most=1,
           bare="")
    change("DELETE /api/connections/username/{user}", None, CONNECTED, captures={"user": "app"}, then=[be_closed],
           most=1, bare="")


def add_messages() -> None:
    change("POST /api/exchanges/{vhost}/{name}/publish", {**MESSAGE, "routing_key": "sink"}, last=[PURGE_SINK],
           captures={"name": "amq.default"}, most=200)
    change("POST /api/queues/{vhost}/{name}/get", GET, Thing([publish("sink")]), captures={"name": "sink"},
           bare="none")
    change("DELETE /api/queues/{vhost}/{name}/contents", None, FILLED)
    queue = "/api/queues/{vhost}/{queue}"
    change(f"POST {queue}/delayed", WAITING, RETRYING)
    for action in "redeliver", "dead-letter", "drop":
        change(f"POST {queue}/delayed/{{id}}, {action}", {"all": True}, WITH_WAITING, captures={"id": action},
               last=[PURGE_SINK])
    for action in "retry", "postpone", "dead-letter", "drop", "erase":
        body = {"filter": {"queue": "new$n", "state": "waiting", **({"body": "m"} if action == "erase" else {})},
                **({"delay": "2d"} if action == "postpone" else {})}
        change(f"POST /api/messages/{{vhost}}/{{action}}, {action}", body, WITH_WAITING, captures={"action": action},
               last=[PURGE_SINK])
    change("POST /api/messages/{vhost}/import", "$export", RETRYING, query="?target=new$n",
           content_type="application/x-ndjson")
    for route, needs in (f"POST {queue}/redrive", FILLED), ("POST /api/queues/{vhost}/{stream}/replay", NOTHING):
        start = change(route, {"target": "sink"}, needs, last=[PURGE_SINK], most=1)
        RECIPES[route] = dataclasses.replace(RECIPES[route], run=[keep(start, "id")],
                                             after=[until_redriven, *needs.remove])
    slowly = api("POST", Q + "new$n/redrive", {"target": "sink", "rate": "1/h"})
    change("DELETE /api/redrives/{id}", None, FILLED.then(publish("new$n"), publish("new$n"), keep(slowly, "id")),
           captures={"id": "$kept"}, last=[PURGE_SINK], most=1)
    stream = "/api/queues/{vhost}/{stream}"
    change(f"POST {stream}/stream", {"count": 10, "offset": "first", "encoding": "auto"}, bare="none", most=200)
    change(f"POST {stream}/trim", {"before": "next"})
    setting(f"{stream}/reader", {"offset": 5}, query="?name=new$n")
    change(f"PUT {stream}/feed", {"offset": "first"}, query="?queue=fed", undo=[api("DELETE", Q + "fed/contents")],
           most=1)


def add_flow() -> None:
    queue = "/api/queues/{vhost}/{queue}"
    setting(f"{queue}/retry", {"min": 1000}, QUEUE)
    setting(f"{queue}/flow", {"group_by": "header:tenant"}, QUEUE)
    setting(f"{queue}/group", {"limit": 5}, GROUPED)
    setting(f"{queue}/alerts", {"muted": True}, QUEUE)
    setting("/api/exchanges/{vhost}/{exchange}/alerts", {"muted": True}, EXCHANGE, captures={"exchange": "new$n"})
    setting("/api/moves/{vhost}/{name}", {"direction": "in"}, QUEUE)
    setting("/api/retry-rules/{vhost}/{name}", {"pattern": "^work$", "min": 1000}, most=1)
    change("PUT /api/protect/{vhost}", {"pattern": "^work$", "name": "new$n", "dead_letter_queue": "sink"}, most=1,
           undo=[api("DELETE", "retry-rules/%2F/new$n")])
    change(f"DELETE {queue}/group/contents", None, GROUPED.then(publish("new$n", headers={"tenant": "a"})),
           query="?key=a")
    change(f"DELETE {queue}/breaker", None, RETRYING)
    pausing(queue, QUEUE)


def add_links() -> None:
    setting("/api/schedules/{vhost}/{name}", SCHEDULE)
    pausing("/api/schedules/{vhost}/{name}", SCHEDULED)
    change("POST /api/schedules/{vhost}/{name}/run", captures={"name": "one"}, last=[PURGE_SINK])
    pausing("/api/shovels/{vhost}/{name}", SHOVELLING, most=1, bare="")
    change("DELETE /api/shovels/vhost/{vhost}/{name}", None, Thing(SHOVELLING.make), most=1, bare="")
    change("DELETE /api/shovels/vhost/{vhost}/{name}/restart", None, SHOVELLING, most=1, bare="")
    change("DELETE /api/federation-links/vhost/{vhost}/{id}/{node}/restart", captures={"id": "$link"}, most=1)
    for path in "/api/links/resume", "/api/links/{vhost}/resume":
        change("PUT " + path, bare="none")


def add_others() -> None:
    change("PUT /api/cluster-name", {"name": "name$n"})
    change("POST /api/backup", {"directory": "$dir/backup"}, undo=[remove_backup], then=[until_backed_up], most=1)
    # These only exist for RabbitMQ's tools, and do nothing here.
    idle: dict[str, Any] = {"peers": False, "bare": "none"}
    change("PUT /api/feature-flags/{name}/enable", {}, captures={"name": "quorum_queue"}, **idle)
    change("POST /api/queues/{vhost}/{name}/actions", {"action": "sync"}, captures={"name": "plain"}, **idle)
    change("POST /api/rebalance/queues", {}, **idle)
    change("POST /api/vhosts/{vhost}/start/{node}", {}, **idle)


for add in add_topology, add_access, add_messages, add_flow, add_links, add_others:
    add()


def table(world: World) -> list[str]:
    return [f"{method.upper()} {path}" for path, methods in world.get("openapi.json")["paths"].items()
            for method in methods]


def recipes(routes: list[str]) -> dict[str, Recipe]:
    reads = {}
    for route in routes:
        method, path = route.split()
        if method == "GET" and route not in LEFT_OUT:
            with contextlib.suppress(KeyError):   # It is then reported as having no recipe.
                reads[route] = Recipe([api(method, address(path))], bare="none", title=TITLES.get(route, ""))
    reads["GET /api/queues, a page of 100"] = Recipe([api("GET", "queues?page=1&page_size=100")], bare="none")
    reads["GET /api/queues, two columns"] = Recipe([api("GET", "queues?columns=name,messages")], bare="none",
                                                   peers=False)
    return {**reads, **RECIPES}
