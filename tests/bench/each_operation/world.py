"""A furnished broker with its clients, and the recipes that act on it."""
import contextlib
import dataclasses
import json
import string
from typing import Any, Callable, Sequence

from harness import Fail, Http, quote, until
from harness.wire import Gone, Wire

QUEUES, EXCHANGES, USERS, POLICIES, VHOSTS, CONNECTIONS = 1000, 20, 50, 10, 5, 100   # what a large broker adds
BODY = b"m" * 100
GUEST_HASH = "c2FsdDRwMuw4kgNZhm0cEYx1m4NAR6BCdplxDdFbnDjbRIKq"   # of the password guest
Q = "queues/%2F/"
DURABLE = {"durable": True}
ALL = {"configure": ".*", "write": ".*", "read": ".*"}
TOPICS = {"exchange": "amq.topic", "write": "^a", "read": "^b"}
MESSAGE = {"properties": {"delivery_mode": 2}, "payload": BODY.decode(), "payload_encoding": "string"}
WAITING = {"messages": [{**MESSAGE, "routing_key": "k", "delay_ms": 86_400_000}] * 10}
RETRIES = {"x-delayed-retry-min": 86_400_000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "sink"}
SHOVEL = {"value": {"src-uri": "$uri", "src-queue": "idle", "dest-uri": "$uri", "dest-queue": "sink"}}
UPSTREAM = {"value": {"uri": "$uri/spare"}}
SCHEDULE = {"cron": "0 0 29 2 *", "exchange": "", "routing_key": "sink", "payload": "m"}

Step = Callable[["World"], object]
Steps = Sequence[Step]


@dataclasses.dataclass(frozen=True)
class Recipe:
    """A batch takes the steps `first` once, then `before`, `run` and `after` for each $n in turn, and `last` once.

    Only `run` is timed.
    """

    run: Steps
    before: Steps = ()
    after: Steps = ()
    first: Steps = ()
    last: Steps = ()
    most: int = 200      # operations in one batch
    count: int = 0       # If set, `run` is taken once and makes $n operations, of which this is the usual number.
    bare: str = ""       # The bare server can run it too, and stores nothing ("none") or syncs ("sync").
    peers: bool = True   # False if the other brokers accept it, but do something else.
    tool: bool = False   # The CPU time of the programs that it runs counts too.
    title: str = ""      # An everyday operation has one, for the manual.


class World:
    """`product` is tarrymq, lavinmq, rabbitmq or bare, and `ctl` the program with its commands."""

    def __init__(self, broker: Any, product: str, ctl: str = "", perf: str = "") -> None:
        self.broker, self.product, self.ctl, self.perf = broker, product, ctl, perf
        self.http = Http(broker.amqp if product == "bare" else broker.http, keep_alive=True)
        self.values = {"port": str(broker.amqp), "dir": broker.dir,
                       "uri": f"amqp://guest:guest@{broker.host}:{broker.amqp}"}
        self.residents: list[Wire] = []
        self.wire = self.connect()
        self.n = 0
        self.kept: dict[int, Any] = {}   # what a step leaves for a later one with the same $n
        self.client: Any = None          # the same for the whole batch
        self.answer_bytes = 0

    def connect(self, user: str = "guest") -> Wire:
        return Wire(self.broker.amqp, user=user, channel_max=2047)

    def name_of(self, wire: Wire) -> str:
        return f"{self.broker.host}:{wire.s.getsockname()[1]} -> {self.broker.host}:{self.broker.amqp}"

    def fill(self, text: str) -> str:
        return string.Template(text).safe_substitute(self.values, n=self.n, kept=self.kept.get(self.n))

    def request(self, method: str, path: str, body: object = None, content_type: str = "application/json") -> Any:
        """Returns a response that is a success. A relative path is below /api/, and a text is sent as it is."""
        path = self.fill(path if path.startswith("/") else "/api/" + path)
        payload = None if body is None else self.fill(body if isinstance(body, str) else json.dumps(body)).encode()
        response = self.http.request(method, path, payload, None if body is None else {"Content-Type": content_type})
        if response.status >= 400:
            self.http.close()   # A peer may have left the body unread.
            raise Fail(f"{method} {path}: {response.status} {response.raw[:300]!r}")
        self.answer_bytes = len(response.raw)
        return response

    def get(self, path: str) -> Any:
        return self.request("GET", path).body

    def take(self, steps: Steps, numbers: Sequence[int] = (0,)) -> None:
        for self.n in numbers:
            for step in steps:
                step(self)

    def play(self, recipe: Recipe, count: int, timer: contextlib.AbstractContextManager[Any]) -> None:
        """Runs one batch, with channel 1 open. After a failure it still removes what it can."""
        numbers = range(count)
        self.kept.clear()
        try:
            self.http.close()   # The broker may have closed it for being idle.
            self.wire.open()
            self.request("GET", "whoami")
            self.take(recipe.first, [count])
            self.take(recipe.before, numbers)
            self.answer_bytes = 0
            with timer:
                self.take(recipe.run, [count] if recipe.count else numbers)
            answer_bytes = self.answer_bytes
            self.take(recipe.after, numbers)
            self.take(recipe.last)
            self.wire.call(1, 20, 40, bytes(7), (20, 41))   # This also reveals the failure of a method without answer.
            self.wire.take_early()
            self.answer_bytes = answer_bytes
        except Exception:
            self.wire.close()
            self.wire = self.connect()
            self.wire.open()
            for step, number in [*((step, n) for n in numbers for step in recipe.after),
                                 *((step, 0) for step in recipe.last)]:
                with contextlib.suppress(Exception):
                    self.take([step], [number])
            self.wire.close()
            self.wire = self.connect()
            raise

    def furnish(self, large: bool) -> None:
        """Makes one object of each kind that the broker has, and on a large broker many of the common kinds."""
        wanted = definitions(large)
        if self.product == "rabbitmq":   # Its classic queues refuse retry arguments.
            next(queue for queue in wanted["queues"] if queue["name"] == "jobs")["arguments"] = {}
        self.request("POST", "definitions", wanted)
        for path, body in (("topic-permissions/%2F/app", TOPICS), ("user-limits/app/max-connections", {"value": 500}),
                           ("vhost-limits/spare/max-queues", {"value": 500}), ("global-parameters/one", {"value": 1}),
                           ("operator-policies/%2F/one", policy("^plain$")), ("schedules/%2F/one", SCHEDULE),
                           ("retry-rules/%2F/one", {"pattern": "^none$", "min": 1000}),
                           ("parameters/shovel/%2F/one", SHOVEL), ("parameters/federation-upstream/%2F/one", UPSTREAM),
                           (Q + "log/reader?name=one", {"offset": 0}),
                           ("policies/%2F/federated", {"pattern": "^federated$", "apply-to": "queues",
                                                       "definition": {"federation-upstream": "one"}})):
            try:
                self.request("PUT", path, body)
            except (Fail, ConnectionError):
                if self.product == "tarrymq":
                    raise
        self.wire.open(2)
        self.wire.confirm(2)
        filled = ["plain", "log", "tenants", *(f"queue{n}" for n in range(CONNECTIONS, QUEUES * large, 3))]
        for queue in filled * 10:
            self.wire.publish(2, "", queue, BODY, {"tenant": "a"})
        self.wire.flush()
        until(lambda: all(self.wire.depth(2, queue) == 10 for queue in filled if queue != "log"), "the queues fill")
        self.wire.call(2, 20, 40, bytes(7), (20, 41))
        for queue in ["busy", *(f"queue{n}" for n in range(CONNECTIONS * large))]:
            self.residents.append(wire := self.connect())
            wire.qos(wire.open(), 10)
            wire.consume(1, queue)
        self.learn_names()

    def learn_names(self) -> None:
        name = self.name_of(self.residents[0])
        channel = until(lambda: [one["name"] for one in self.get("channels")
                                 if one["connection_details"].get("name") == name], "the channel is listed")[0]
        self.values.update(connection=quote(name), channel=quote(channel), node=quote(self.get("nodes")[0]["name"]))
        if self.product != "tarrymq":
            return
        self.request("POST", Q + "jobs/delayed", WAITING)
        self.values.update(
            waiting=str(self.get(Q + "jobs/delayed")["items"][0]["id"]),
            message=self.get("messages?queue=jobs")["items"][0]["id"],
            redrive=str(self.request("POST", Q + "work/redrive", {"target": "sink"}).body["id"]),
            link=until(lambda: self.get("federation-links"), "the federation link is listed")[0]["id"],
            export=self.request("GET", "messages?queue=jobs&format=jsonl").text)

    def close(self) -> None:
        self.http.close()
        for wire in self.wire, *self.residents:
            with contextlib.suppress(Gone):
                wire.close()


def policy(pattern: str) -> dict[str, Any]:
    return {"pattern": pattern, "definition": {"max-length": 100_000}, "apply-to": "queues", "priority": 0}


def definitions(large: bool) -> dict[str, Any]:
    def many(prefix: str, count: int) -> list[str]:
        return [f"{prefix}{n}" for n in range(count * large)]

    def binding(source: str, destination: str, key: str, kind: str = "queue") -> dict[str, Any]:
        return {"vhost": "/", "source": source, "destination": destination, "destination_type": kind,
                "routing_key": key, "arguments": {}}

    common = {"vhost": "/", "durable": True, "auto_delete": False}
    plain = ["plain", "busy", "work", "sink", "idle", "federated", *many("queue", QUEUES)]
    queues: dict[str, Any] = {**dict.fromkeys(plain, {}), "jobs": RETRIES, "tenants": {"x-group-by": "header:tenant"},
                              "log": {"x-queue-type": "stream"}, "fed": {"x-stream-source": "log"}}
    users, vhosts = ["app", *many("user", USERS)], ["spare", *many("vhost", VHOSTS)]
    return {
        "vhosts": [{"name": name} for name in vhosts],
        "users": [{"name": name, "tags": "management", "hashing_algorithm": "rabbit_password_hashing_sha256",
                   "password_hash": GUEST_HASH} for name in users],
        "permissions": [*({"user": name, "vhost": "/", **ALL} for name in users),
                        *({"user": "guest", "vhost": name, **ALL} for name in vhosts)],
        "queues": [*({**common, "name": name, "arguments": arguments} for name, arguments in queues.items()),
                   {**common, "vhost": "spare", "name": "federated", "arguments": {}}],
        "exchanges": [{**common, "name": name, "type": "topic", "internal": False, "arguments": {}}
                      for name in ["events", "other", *many("exchange", EXCHANGES)]],
        "bindings": [binding("events", "plain", "k"), binding("events", "other", "k", "exchange"),
                     *(binding(f"exchange{n % EXCHANGES}", name, f"key.{n}")
                       for n, name in enumerate(many("queue", QUEUES)))],
        "policies": [{"vhost": "/", "name": "one", **policy("^plain$")},
                     *({"vhost": "/", "name": name, **policy(f"^queue{n}.$")}
                       for n, name in enumerate(many("policy", POLICIES)))]}
