"""The definitions and the sample values that make.py stores in a fixture."""
import base64
import hashlib
from typing import Any, Callable

from compare import Object

YEAR = 365 * 86400_000


def typed_as(kind: str) -> Callable[[Any], list[Any]]:
    return lambda value: [kind, value]


S, L, T = typed_as("S"), typed_as("l"), typed_as("t")  # string, 64-bit integer, boolean

EVERY_TYPE = {  # one header of each field type
    "bool": T(True),
    "int8": ["b", -5],
    "uint8": ["B", 250],
    "int16": ["s", -300],
    "uint16": ["u", 65000],
    "int32": ["I", -70000],
    "uint32": ["i", 4000000000],
    "int64": L(-(2**40)),
    "short": ["U", -7],
    "uint64": ["L", 2**63 + 5],
    "float": ["f", 1.5],
    "double": ["d", 0.1],
    "decimal": ["D", [2, 314]],
    "text": S("grüße \U0001f98a"),
    "bytes": ["x", "00ff10"],
    "time": ["T", 1700000000],
    "nothing": ["V", None],
    "list": ["A", [S("a"), L(2), ["A", []], ["F", {"deep": T(False)}]]],
    "table": ["F", {"inner": ["F", {"n": ["I", 1]}], "none": ["F", {}]}],
    "": S("a header without a name"),
}
EVERY_PROPERTY: Object = dict(
    content_type="application/json",
    content_encoding="identity",
    delivery_mode=2,
    priority=3,
    correlation_id="c-1",
    reply_to="answers",
    expiration=str(40 * 86400_000),
    message_id="m-1",
    timestamp=1700000001,
    type="order.made",
    user_id="guest",
    app_id="make.py",
    cluster_id="one",
)

# The queues of the vhost "shop" use every queue argument at least once.
QUEUES: Object = {
    "plain": {},
    "big": {},
    "mixed": {},
    "returned": {"x-delivery-limit": ["I", 10]},
    "priorities": {"x-max-priority": ["I", 5]},
    "short": {"x-max-length": L(20)},
    "short-bytes": {"x-max-length-bytes": L(1000), "x-overflow": S("drop-head")},
    "full": {"x-max-length": ["I", 3], "x-overflow": S("reject-publish")},
    "full-dlx": {
        "x-max-length": ["I", 3],
        "x-overflow": S("reject-publish-dlx"),
        "x-dead-letter-exchange": S("graves"),
    },
    "ttl": {"x-message-ttl": L(40 * 86400_000)},
    "expires": {"x-expires": L(100 * YEAR)},
    "single": {"x-single-active-consumer": T(True)},
    "patient": {"x-consumer-timeout": L(3600_000)},
    "dedup": {
        "x-message-deduplication": T(True),
        "x-cache-size": ["I", 100],
        "x-cache-ttl": ["I", 60000],
        "x-deduplication-header": S("x-once"),
    },
    "quorum": {"x-queue-type": S("quorum"), "x-quorum-initial-group-size": ["I", 3]},
    "classic": {"x-queue-type": S("classic"), "x-queue-mode": S("lazy"), "x-my-own": S("kept")},
    "retry": {"x-delayed-retry-min": L(3_000_000_000), "x-delivery-limit": ["I", 7]},
    "retry-all": {
        "x-delayed-retry-min": L(1_000_000_000),
        "x-delayed-retry-multiplier": ["b", 3],
        "x-delayed-retry-max": L(2_500_000_000),
        "x-delayed-retry-jitter": ["B", 10],
        "x-delayed-retry-max-age": L(50 * YEAR),
        "x-delayed-retry-type": S("all"),
        "x-delivery-limit": ["s", 9],
        "x-dead-letter-exchange": S("graves"),
        "x-dead-letter-routing-key": S("dead"),
    },
    "retry-failed": {"x-delayed-retry-min": ["I", 5], "x-delayed-retry-type": S("failed")},
    "retry-returned": {"x-delayed-retry-min": ["I", 5], "x-delayed-retry-type": S("returned")},
    "retry-disabled": {"x-delayed-retry-min": ["I", 5], "x-delayed-retry-type": S("disabled")},
    "retry-override": {"x-delayed-retry-min": ["I", 40], "x-delayed-retry-multiplier": ["I", 1]},
    "retry-soon": {"x-delayed-retry-min": ["I", 60000]},
    "ruled": {},
    "ruled-once": {},
    "ruled-by-override": {},
    "jobs": {"x-job-due-by": S("header:eta"), "x-job-deadline": L(600_000), "x-group-by": S("type,json:1.tenant"),
             "x-delayed-retry-min": L(1000)},
    "once": {"x-job-id-by": S("message-id"), "x-job-keep": S("first"), "x-job-window": L(86_400_000)},
    "latest": {"x-group-by": S("message-id")},
    "ordered": {
        "x-group-by": S("header:order"),
        "x-group-order": S("strict"),
        "x-group-limit": ["I", 2],
        "x-group-rate": S("300/15m burst 5"),
        "x-rate-limit": ["I", 1000],
        "x-breaker-failures": ["b", 5],
        "x-breaker-probe-max": L(2000),
        "x-breaker-hold-max": L(60000),
        "x-isolate-suspects": T(True),
        "x-delayed-retry-delays": S("1s,10s,1d"),
    },
    "paused": {},
    "parked": {"x-delayed-retry-min": ["I", 1000]},
    "dying": {"x-dead-letter-exchange": S("graves"), "x-dead-letter-routing-key": S("dead")},
    "dying-short": {
        "x-max-length": ["I", 1],
        "x-dead-letter-exchange": S("graves"),
        "x-dead-letter-routing-key": S("dead"),
    },
    "dying-tried": {
        "x-delayed-retry-min": ["I", 10],
        "x-delivery-limit": ["I", 1],
        "x-dead-letter-exchange": S("graves"),
        "x-dead-letter-routing-key": S("dead"),
    },
    "dying-old": {
        "x-delayed-retry-min": ["I", 10],
        "x-delayed-retry-max-age": ["I", 1],
        "x-dead-letter-exchange": S("graves"),
        "x-dead-letter-routing-key": S("dead"),
    },
    "events": {
        "x-queue-type": S("stream"),
        "x-max-age": S("100Y"),
        "x-max-length": ["I", 100000],
        "x-max-length-bytes": L(10**9),
        "x-stream-max-segment-size-bytes": ["I", 4000],
        "x-stream-filter-size-bytes": ["I", 16],
        "x-initial-cluster-size": ["I", 1],
    },
    "fed": {
        "x-stream-source": S("events"),
        "x-stream-offset": S("first"),
        "x-stream-filter": S("red"),
        "x-stream-match-unfiltered": T(True),
        "x-filter-match-type": S("any"),
    },
    "replayed": {},
    "dead": {},
    "dead-down": {},
    "after-delay": {},
    "failed": {},
    "down": {
        "x-message-ttl": ["I", 60000],
        "x-dead-letter-exchange": S(""),
        "x-dead-letter-routing-key": S("dead-down"),
    },
    "origin": {"x-dead-letter-exchange": S(""), "x-dead-letter-routing-key": S("failed")},
    "held": {
        "x-dead-letter-exchange": S(""),
        "x-dead-letter-routing-key": S("not-there-yet"),
        "x-dead-letter-strategy": S("at-least-once"),
    },
}
EXCHANGES: Object = {  # name: type, internal, auto-delete, arguments
    "graves": ("direct", False, False, {}),
    "by-key": ("direct", False, False, {"alternate-exchange": S("lost")}),
    "lost": ("fanout", True, False, {}),
    "by-topic": ("topic", False, True, {}),
    "by-header": ("headers", False, False, {}),
    "later": ("x-delayed-message", False, False, {"x-delayed-type": S("topic")}),
    "later-too": ("fanout", False, False, {"x-delayed-exchange": T(True)}),
    "by-hash": ("x-consistent-hash", False, False, {"x-hash-on": S("tenant"), "x-algorithm": S("jump")}),
    "by-property": ("x-consistent-hash", False, False, {"hash-property": S("message_id")}),
    "by-modulus": ("x-modulus-hash", False, False, {}),
    "by-chance": ("x-random", False, False, {}),
    "nearby": ("x-local-random", False, False, {}),
    "once": (
        "direct",
        False,
        False,
        {"x-message-deduplication": T(True), "x-cache-size": ["I", 10], "x-cache-ttl": ["I", 1000]},
    ),
}
BINDINGS: list[tuple[str, str, str, str, Object]] = [  # source, kind of destination, destination, key, arguments
    ("graves", "queue", "dead", "dead", {}),
    ("by-key", "queue", "plain", "a key/with %2F", {}),
    ("lost", "queue", "classic", "", {}),
    ("by-topic", "queue", "plain", "*.made.#", {}),
    ("by-topic", "exchange", "lost", "#", {}),
    ("by-header", "queue", "plain", "", {"x-match": S("any"), "tenant": S("t1"), "n": ["I", 5]}),
    ("by-header", "queue", "plain", "", {"x-match": S("all-with-x"), "x-a": T(True)}),
    ("later", "queue", "after-delay", "later.*", {}),
    ("by-hash", "queue", "plain", "2", {}),
    ("by-hash", "queue", "quorum", "1", {}),
    ("by-modulus", "queue", "plain", "", {}),
    ("by-chance", "queue", "plain", "", {}),
    ("nearby", "queue", "plain", "", {}),
    ("once", "queue", "plain", "k", {}),
]


def hashed(algorithm: str, password: str) -> str:
    return base64.b64encode(b"salt" + hashlib.new(algorithm, b"salt" + password.encode()).digest()).decode()


USERS: list[Object] = [
    {
        "name": "ops",
        "password_hash": hashed("sha256", "ops-word"),
        "hashing_algorithm": "rabbit_password_hashing_sha256",
        "tags": ["administrator"],
    },
    {
        "name": "watch",
        "password_hash": hashed("sha512", "watch-word"),
        "hashing_algorithm": "rabbit_password_hashing_sha512",
        "tags": ["monitoring", "my-own-tag"],
    },
    {
        "name": "slow",
        "password_hash": "$2b$04$abcdefghijklmnopqrstuu99tfb2IRB0jJmk4Nk453UgbK4E.SRkq",  # of "slow-word"
        "hashing_algorithm": "bcrypt",
        "tags": ["management", "policymaker"],
    },
    {"name": "nobody", "password_hash": "", "hashing_algorithm": "rabbit_password_hashing_sha256", "tags": []},
    {
        "name": "käse/1",
        "password_hash": hashed("sha256", "grün"),
        "hashing_algorithm": "rabbit_password_hashing_sha256",
        "tags": [],
    },
]
VHOSTS: list[Object] = [
    {"name": "shop", "description": "All kinds", "tags": ["a", "b"], "default_queue_type": "classic"},
    {"name": "gäste/ü", "description": "", "tags": [], "default_queue_type": "quorum"},
]
PERMISSIONS: list[Object] = [
    {"user": user, "vhost": vhost, "configure": "^mine", "write": ".*", "read": ""}
    for user, vhost in [("ops", "shop"), ("watch", "shop"), ("slow", "shop"), ("käse/1", "gäste/ü")]
]
PERMISSIONS += [
    {"user": "guest", "vhost": vhost, "configure": ".*", "write": ".*", "read": ".*"}
    for vhost in ("/", "shop", "gäste/ü")
]
TOPIC_PERMISSIONS = [{"user": "ops", "vhost": "shop", "exchange": "by-topic", "write": "^{username}", "read": ".*"}]
POLICIES: list[Object] = [
    {
        "vhost": "shop",
        "name": "cap",
        "pattern": "^ttl$",
        "apply-to": "queues",
        "priority": 7,
        "definition": {
            "max-length": 100000,
            "message-ttl": 40 * 86400_000,
            "overflow": "reject-publish",
            "dead-letter-exchange": "graves",
        },
    },
    {
        "vhost": "shop",
        "name": "spare",
        "pattern": "^by-topic$",
        "apply-to": "exchanges",
        "priority": 0,
        "definition": {"alternate-exchange": "lost"},
    },
    {
        "vhost": "shop",
        "name": "federated",
        "pattern": "^patient$",
        "apply-to": "queues",
        "priority": 0,
        "definition": {"federation-upstream-set": "both"},
    },
]
OPERATOR_POLICIES: list[Object] = [
    {
        "vhost": "shop",
        "name": "roof",
        "pattern": "^(ttl|plain)$",
        "apply-to": "queues",
        "priority": 1,
        "definition": {"max-length": 90000, "max-length-bytes": 10**9},
    }
]
GLOBAL_PARAMETERS: list[Object] = [
    {"name": "my-setting", "value": {"a": [1, "two", None], "b": 1.5}},
    {"name": "word", "value": "text"},
]
LINKS: list[Object] = [  # They stay within the broker, and their queues are empty or missing.
    {"component": "shovel", "vhost": "shop", "name": "später", "value": {
        "src-uri": "amqp://", "src-queue": "retry-returned", "dest-uri": "amqp://", "dest-queue": "plain",
        "src-delete-after": 7}},
    {"component": "federation-upstream", "vhost": "shop", "name": "old", "value": {"uri": "amqp:///%2F"}},
    {"component": "federation-upstream-set", "vhost": "shop", "name": "both",
     "value": [{"upstream": "old", "queue": "legacy"}]},
    {"component": "federation-upstream", "vhost": "shop", "name": "moved",
     "value": {"uri": "amqp:///%2F", "as-is": True}},
    {"component": "shovel", "vhost": "shop", "name": "hook", "value": {
        "src-uri": "amqp://", "src-queue": "absent", "src-predeclared": True, "dest-uri": "https://hooks.invalid/in",
        "dest-http-headers": {"X-Shop": "ü"}, "dest-http-proxy": "http://proxy.invalid:3128"}},
    {"component": "shovel", "vhost": "shop", "name": "rebound", "value": {
        "src-uri": "amqp:///absent", "src-exchange": "events", "src-exchange-key": "new", "dest-uri": "amqp://",
        "dest-queue": "plain"}},
]
USER_LIMITS = {"watch": {"max-connections": 50, "max-channels": 500}}
VHOST_LIMITS = {"shop": {"max-connections": 500, "max-queues": 400}}
RETRY_RULES: list[Object] = [
    {"vhost": "shop", "name": "règle", "pattern": "^ruled$", "priority": 2, "min": 2_000_000_000, "multiplier": 2,
     "max": 3_000_000_000, "limit": 8, "jitter": 0, "max_age": 50 * YEAR, "dead_letter_queue": "dead"},
    {"vhost": "shop", "name": "protect-none", "pattern": "^none", "priority": -100, "apply-to": "work_queues",
     "except": ["none.kept"], "min": 1},
    {"vhost": "shop", "name": "protect-marked", "pattern": "^marked", "priority": -100, "apply-to": "work_queues",
     "protects": True, "min": 1, "breaker_failures": 5, "breaker_by": "header:task"},
    {"vhost": "shop", "name": "low", "pattern": "^(ruled|dedup)$", "priority": -1, "min": 1},
    {"vhost": "shop", "name": "turns", "pattern": "^paused$", "priority": 0, "group_by": "routing-key"},
    {"vhost": "shop", "name": "typed", "pattern": "^none$", "priority": 0, "apply-to": "quorum_queues", "min": 1,
     "type": "all"},
    {"vhost": "shop", "name": "jobs", "pattern": "^jobs$", "priority": 0, "min": 1000, "retry_rejected": True},
    {"vhost": "shop", "name": "ids", "pattern": "^latest$", "priority": 0, "job_id_by": "message-id"},
]


def definitions() -> Object:
    """Returns the definitions in the form of GET /api/definitions."""

    def plain(table: Object) -> Object:
        return {
            name: {k: plain({k: v})[k] for k, v in value.items()} if kind == "F" else value
            for name, (kind, value) in table.items()
        }

    return {
        "vhosts": [{"name": "/"}]
        + [{"name": v["name"], "metadata": {"description": v["description"], "tags": v["tags"]}} for v in VHOSTS],
        "users": [{"name": "guest", "tags": ["administrator"]}] + USERS,
        "permissions": PERMISSIONS,
        "topic_permissions": TOPIC_PERMISSIONS,
        "policies": POLICIES,
        "retry_rules": RETRY_RULES,
        "global_parameters": GLOBAL_PARAMETERS + [{"name": "cluster_name", "value": "the-shop"}],
        "queues": [
            {"vhost": "shop", "name": n, "durable": True, "auto_delete": False, "arguments": plain(a)}
            for n, a in QUEUES.items()
        ]
        + [{"vhost": "shop", "name": "leaves", "durable": True, "auto_delete": True, "arguments": {}}],
        "exchanges": [
            {
                "vhost": "shop",
                "name": n,
                "type": t,
                "durable": True,
                "auto_delete": d,
                "internal": i,
                "arguments": plain(a),
            }
            for n, (t, i, d, a) in EXCHANGES.items()
        ],
        "bindings": [
            {
                "vhost": "shop",
                "source": s,
                "destination": d,
                "destination_type": t,
                "routing_key": k,
                "arguments": plain(a),
            }
            for s, t, d, k, a in BINDINGS
        ],
    }
