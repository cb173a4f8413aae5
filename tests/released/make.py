#!/usr/bin/python3
"""Writes the fixtures of a release into tests/released/NAME.

    tests/released/make.py BIN_DIR NAME [WORK_DIR]

docs/storage-versions.md describes the files. expected.json is derived from this script's actions and the documented
rules, not from the broker's answers.
"""
import base64
import crypt
import hashlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
from typing import Any, Callable

import pika

import surface
from harness import HERE, Broker, Object, digest, quote, until
from typed_tables import Typed

YEAR = 365 * 86400_000


def now_ms() -> int:
    return int(time.time() * 1000)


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
        "password_hash": crypt.crypt("slow-word", "$2b$04$abcdefghijklmnopqrstuu"),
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
USER_LIMITS = {"watch": {"max-connections": 50, "max-channels": 500}}
VHOST_LIMITS = {"shop": {"max-connections": 500, "max-queues": 400}}


RETRY_RULES: list[Object] = [
    {"vhost": "shop", "name": "règle", "pattern": "^ruled$", "priority": 2, "min": 2_000_000_000, "multiplier": 2,
     "max": 3_000_000_000, "limit": 8, "jitter": 0, "max_age": 50 * YEAR},
    {"vhost": "shop", "name": "low", "pattern": "^(ruled|dedup)$", "priority": -1, "min": 1},
]


class Ledger:
    """Acts on the queues of a vhost and records what they must contain afterwards."""

    def __init__(self, vhost: str) -> None:
        self.vhost = vhost
        self.ready: dict[str, list[Object]] = {}
        self.waiting: dict[str, list[Object]] = {}
        self.with_others: dict[str, str] = {}

    def attach(self, broker: Broker) -> None:
        self.broker, self.link = broker, broker.connect(self.vhost)
        self.channel = self.link.channel()
        self.channel.confirm_delivery()

    def publish(
        self,
        queue: str,
        body: str | bytes,
        exchange: str = "",
        key: str | None = None,
        expect: bool = True,
        headers: Object | None = None,
        **properties: Any,
    ) -> Object:
        body = body if isinstance(body, bytes) else body.encode()
        key = queue if key is None else key
        properties = {"delivery_mode": 2, **{name: value for name, value in properties.items() if value is not None}}
        self.channel.basic_publish(
            exchange, key, body, pika.BasicProperties(headers=Typed(headers) if headers else None, **properties)
        )
        message = {
            "body": digest(body),
            "exchange": exchange,
            "key": key,
            "count": 0,
            "headers": headers or {},
            **properties,
        }
        if properties["delivery_mode"] != 2:
            message["may"] = True  # A transient message need not survive a restart.
        if expect:
            self.ready.setdefault(queue, []).append(message)
        return message

    def take(self, queue: str, body: str | None = None) -> int:
        """Gets the next message, checks its body if one is given, and returns its delivery tag."""
        method, _, got = self.channel.basic_get(queue)
        assert method and (body is None or got == body.encode()), (queue, body, got)
        return method.delivery_tag

    def reject_with(self, tag: int, **headers: Any) -> None:
        """Rejects a delivery through amq.retry. The rejection is durable when this returns."""
        types = {"delay": L, "error": S, "permanent": T}
        self.channel.basic_publish(
            "amq.retry",
            str(tag),
            b"",
            pika.BasicProperties(
                headers=Typed({"x-retry-" + name: types[name](value) for name, value in headers.items()})
            ),
        )

    def wait(
        self,
        queue: str,
        body: str,
        act: Callable[[], Any],
        delay: int,
        spread: int = 0,
        attempt: int = 1,
        error: str | None = None,
        headers: Object | None = None,
    ) -> None:
        """Calls `act`, which must delay the message by about `delay` ms, and records the due time."""
        before = now_ms()
        act()
        due = [before - 5 + delay - spread, now_ms() + 5 + delay + spread]
        self.waiting.setdefault(queue, []).append(
            {
                "payload": body,
                "due": due,
                "item": {
                    "attempt": attempt,
                    "delivery_count": attempt,
                    "last_error": error,
                    "payload_bytes": len(body.encode()),
                    **(headers or {}),
                },
            }
        )

    def count(self, queue: str) -> int:
        return self.channel.queue_declare(queue, passive=True).method.message_count

    def letter(
        self,
        queue: str,
        target: str,
        body: str,
        reason: str,
        act: Callable[[], Any],
        exchange: str,
        key: str,
        count: int | None = None,
        error: str | None = None,
    ) -> None:
        """Calls `act`, which must dead-letter a message from `queue` to `target`, and records the result."""
        there = len(self.ready.get(target, []))
        act()
        assert until(lambda: self.count(target) == there + 1), (queue, body, self.count(target), there)
        self.ready.setdefault(target, []).append(self.dead(queue, body, reason, exchange, key, count, error))

    def dead(
        self,
        queue: str,
        body: str,
        reason: str,
        exchange: str,
        key: str,
        count: int | None = None,
        error: str | None = None,
        **properties: Any,
    ) -> Object:
        death = {
            "count": L(1),
            "reason": S(reason),
            "queue": S(queue),
            "exchange": S(""),
            "routing-keys": ["A", [S(queue)]],
        }
        headers = {
            "x-death": ["A", [["F", death]]],
            "x-first-death-queue": S(queue),
            "x-first-death-reason": S(reason),
            "x-first-death-exchange": S(""),
            "x-last-death-reason": S(reason),
        }
        if error:
            headers["x-last-error"] = S(error)
        message = {
            "body": digest(body.encode()),
            "exchange": exchange,
            "key": key,
            "headers": headers,
            "delivery_mode": 2,
            **properties,
        }
        return message if count is None else {**message, "count": count}

    def queues(self) -> list[Object]:
        names = sorted(self.ready.keys() | self.waiting.keys())
        return [
            {
                "vhost": self.vhost,
                "name": name,
                **({"ready": self.ready[name]} if name in self.ready else {}),
                **({"waiting": self.waiting[name]} if name in self.waiting else {}),
                **({"with": self.with_others[name]} if name in self.with_others else {}),
            }
            for name in names
        ]


def define(broker: Broker) -> None:
    """Creates users, vhosts, permissions, parameters and limits over HTTP."""

    def put(path: str, body: Any, method: str = "PUT") -> None:
        status, answer = broker.ask(method, path, body)
        assert status in (200, 201, 204), (path, status, answer)

    for vhost in VHOSTS:
        put(f"/api/vhosts/{quote(vhost['name'])}", vhost)
    for user in USERS:
        put(f"/api/users/{quote(user['name'])}", user)
    for p in PERMISSIONS:
        put(f"/api/permissions/{quote(p['vhost'])}/{quote(p['user'])}", p)
    for p in TOPIC_PERMISSIONS:
        put(f"/api/topic-permissions/{quote(p['vhost'])}/{quote(p['user'])}", p)
    for p in GLOBAL_PARAMETERS:
        put(f"/api/global-parameters/{p['name']}", p)
    for kind, table in ("user", USER_LIMITS), ("vhost", VHOST_LIMITS):
        for name, limits in table.items():
            for limit, value in limits.items():
                put(f"/api/{kind}-limits/{name}/{limit}", {"value": value})
    put("/api/vhosts/shop/deletion/protection", None, "POST")
    put("/api/cluster-name", {"name": "the-shop"})


def declare(ledger: Ledger) -> None:
    channel = ledger.channel
    for name, (kind, internal, auto_delete, arguments) in EXCHANGES.items():
        channel.exchange_declare(
            name, kind, durable=True, internal=internal, auto_delete=auto_delete, arguments=Typed(arguments)
        )
    for name, arguments in QUEUES.items():
        channel.queue_declare(name, durable=True, arguments=Typed(arguments))
    channel.queue_declare("leaves", durable=True, auto_delete=True)
    for source, kind, destination, key, arguments in BINDINGS:
        bind = channel.queue_bind if kind == "queue" else channel.exchange_bind
        bind(destination, source, key, arguments=Typed(arguments))
    for section, policies in ("policies", POLICIES), ("operator-policies", OPERATOR_POLICIES):
        for p in policies:
            status, answer = ledger.broker.ask("PUT", f"/api/{section}/shop/{p['name']}", p)
            assert status == 201, answer


def fill(shop: Ledger) -> None:
    """Publishes ready messages that span several segments and use every property and field type."""
    shop.publish("plain", "everything", headers=EVERY_TYPE, **EVERY_PROPERTY)
    shop.publish("plain", b"")
    shop.publish("plain", bytes(range(256)), content_type="application/octet-stream")
    for i in range(900):
        shop.publish(
            "plain",
            f"{i:06} " * 100,
            message_id=f"p-{i}",
            delivery_mode=1 if i % 50 == 7 else 2,
            headers={"n": ["I", i]},
        )
    for i in range(3):
        shop.publish("big", f"{i} is a large one. ".encode().ljust(2**20, b"%d" % i))
    for i in range(40):
        shop.publish("priorities", f"level {i % 7}, {i}", priority=i % 7)
    shop.ready["priorities"].sort(key=lambda m: -min(m["priority"], 5))
    for i in range(30):
        shop.publish("short", f"one of the last {i}")
        shop.publish("short-bytes", f"{i:0100}")
    shop.ready["short"], shop.ready["short-bytes"] = shop.ready["short"][-20:], shop.ready["short-bytes"][-10:]
    for name in (
        "full",
        "full-dlx",
        "ttl",
        "expires",
        "single",
        "patient",
        "quorum",
        "classic",
        "retry",
        "retry-failed",
        "retry-disabled",
    ):
        for i in range(3):
            shop.publish(name, f"{name} {i}", expiration=str(45 * 86400_000) if i == 1 else None)
    for i in range(4):
        shop.publish("dedup", f"once {i // 2}", expect=i % 2 == 0, headers={"x-once": S(str(i // 2))})
    # Settle messages 100 to 159 and every third one after them. Closing the channel requeues the others.
    channel, messages = shop.link.channel(), shop.ready["plain"]
    tags = [channel.basic_get("plain")[0].delivery_tag for _ in range(300)]
    settled = {i for i in range(300) if 100 <= i < 160 or i > 160 and i % 3 == 0}
    for i in settled:
        channel.basic_ack(tags[i])
    channel.close()
    for i in range(300):
        messages[i]["redelivered"] = True
    shop.ready["plain"] = [m for i, m in enumerate(messages) if i not in settled]
    for i in range(3):
        shop.publish("returned", f"returned {i}")
    for turn in range(2):  # The first two are delivered twice and the third once.
        channel = shop.link.channel()
        for i in range(3 - turn):
            channel.basic_get("returned")
            shop.ready["returned"][i]["count"] += 1  # A queue with a delivery limit counts these.
        channel.close()


def mix(shop: Ledger) -> None:
    """Creates a segment whose long messages are in its file. The short ones and all events are in the journal."""
    for i in range(7):
        shop.publish("mixed", f"mixed {i} " * (9000 if i % 4 == 1 else 10), expect=i > 1)
    shop.channel.basic_ack(shop.take("mixed"))
    shop.channel.basic_ack(shop.take("mixed"))
    shop.count("mixed")


def check_layout(bin_dir: str, data: str) -> None:
    """Checks that the directory has messages in the journal alone, and in a file and the journal together."""

    def dump(queue: str) -> str:
        return subprocess.check_output([bin_dir + "/tarrymq-dump", "--queue", queue, data], text=True)

    assert re.search(r"holds [1-9]\d* bytes of its records and [1-9]\d* of its ack log\n", dump("mixed")), dump("mixed")
    assert re.search(r" [1-9]\d* delayed.*\n.*it has no files", dump("retry")), dump("retry")


def retry(shop: Ledger) -> None:
    """Creates delayed messages with various attempts, errors and due times."""
    shop.publish("retry", "rejected twice", expect=False)
    shop.ready["retry"], plain = [], shop.ready["retry"]
    for message in plain:  # A plain rejection waits 35 days.
        body = f"retry {plain.index(message)}"
        tag = shop.take("retry", body)
        if "expiration" in message:  # It expires after the retry is due.
            shop.wait(
                "retry",
                body,
                lambda: shop.channel.basic_reject(tag, requeue=True) or shop.count("retry"),
                3_000_000_000,
            )
        else:
            shop.wait(
                "retry",
                body,
                lambda: shop.reject_with(tag, error=f"why {body}", delay=4_000_000_000 + len(body)),
                4_000_000_000 + len(body),
                error=f"why {body}",
            )
    tag = shop.take("retry", "rejected twice")
    shop.reject_with(tag, delay=30, error="the first time")
    assert until(lambda: shop.count("retry") == 1)
    tag = shop.take("retry", "rejected twice")  # min * n: the second delay would be above the cap
    shop.wait("retry", "rejected twice", lambda: shop.reject_with(tag), 2**32 - 1, attempt=2, error="the first time")
    shop.publish("retry-all", "with everything", expect=False, headers={"tenant": S("t1")}, message_id="id")
    tag = shop.take("retry-all")
    shop.wait(
        "retry-all",
        "with everything",
        lambda: shop.reject_with(tag, error="ü" * 2048),
        1_000_000_000,
        spread=100_000_000,
        error="ü" * 2048,
        headers={
            "properties": {"delivery_mode": 2, "message_id": "id", "headers": {"tenant": "t1"}},
            "routing_key": "retry-all",
        },
    )
    # Three retries follow the declared arguments, and the fourth follows the override.
    shop.publish("retry-override", "overridden", expect=False)
    for turn in range(3):
        assert until(lambda: shop.count("retry-override") == 1)
        shop.channel.basic_nack(shop.take("retry-override"), requeue=True)
    assert until(lambda: shop.count("retry-override") == 1)
    status, answer = shop.broker.ask(
        "PUT",
        "/api/queues/shop/retry-override/retry",
        {"min": 2_000_000_000, "limit": 30, "max": 2_100_000_000, "jitter": 0},
    )
    assert status == 204, answer
    tag = shop.take("retry-override")
    shop.wait(
        "retry-override",
        "overridden",
        lambda: shop.reject_with(tag, error="busy"),
        2_000_000_000,
        attempt=4,
        error="busy",
    )
    shop.publish("retry-override", "back again")  # ready, with a counter and an error
    tag = shop.take("retry-override", "back again")
    shop.reject_with(tag, delay=20, error="once")
    assert until(lambda: shop.count("retry-override") == 1)
    shop.ready["retry-override"][0].update(count=1, headers={"x-last-error": S("once")})
    # Retries and parked messages wait at most 50 days. Only x-delay can last years.
    for years, attempt, error in (1, 0, ""), (30, 3, "from elsewhere"), (500, 12, ""):
        body = f"parked for {years} years"
        given = {
            "routing_key": "parked",
            "payload": body,
            "delay_ms": years * YEAR,
            "delivery_count": attempt,
            "last_error": error,
            "properties": {"delivery_mode": 2, "headers": {"y": years}},
        }
        shop.wait(
            "parked",
            body,
            lambda: shop.broker.ask("POST", "/api/queues/shop/parked/delayed", {"messages": [given]}),
            2**32 - 1,
            attempt=attempt,
            error=error or None,
        )
    for years in 20, 50, 5000:
        body, delay = f"in {years} years", years * YEAR
        shop.wait(
            "amq.delayed-later",
            body,
            lambda: shop.publish("", body, "later", "later.on", expect=False, headers={"x-delay": L(delay)}),
            delay,
            attempt=0,
        )


def rule(shop: Ledger) -> None:
    """Makes messages wait in queues that get their retries from a rule or an override."""

    def change(method: str, path: str, body: Any = None) -> None:
        status, answer = shop.broker.ask(method, "/api/" + path, body)
        assert status in (201, 204), (path, status, answer)

    # This message is requeued twice before its queue counts, and turning retries on stores that counter.
    shop.publish("ruled", "waits by a rule", expect=False)
    shop.publish("ruled", "requeued before the rule").update(count=2)
    first = shop.take("ruled")
    for _ in range(2):
        shop.channel.basic_nack(shop.take("ruled", "requeued before the rule"), requeue=True)
        assert until(lambda: shop.count("ruled") == 1)
    for one in RETRY_RULES:
        change("PUT", f"retry-rules/shop/{quote(one['name'])}", one)
    change("PUT", "retry-rules/shop/gone", {"pattern": "^ruled-once$", "min": 2_000_000_000})
    change("PUT", "queues/shop/ruled-by-override/retry", {"min": 2_000_000_000, "limit": 4})
    shop.wait("ruled", "waits by a rule", lambda: shop.reject_with(first), 2_000_000_000)
    for queue in "ruled-once", "ruled-by-override":
        shop.publish(queue, "waits", expect=False)
        tag = shop.take(queue)
        shop.wait(queue, "waits", lambda: shop.reject_with(tag), 2_000_000_000)
    change("DELETE", "retry-rules/shop/gone")


def die(shop: Ledger) -> int:
    """Creates dead letters for every reason, held dead letters and a finished redrive, whose id it returns."""

    def reject(queue: str, requeue: bool = False) -> None:
        shop.channel.basic_reject(shop.take(queue), requeue=requeue)

    def published(queue: str, body: str, **properties: Any) -> None:
        shop.publish(queue, body, expect=False, **properties)

    published("dying", "rejected")
    shop.letter("dying", "dead", "rejected", "rejected", lambda: reject("dying"), "graves", "dead")
    shop.letter(
        "dying", "dead", "expired", "expired", lambda: published("dying", "expired", expiration="20"), "graves", "dead"
    )
    published("dying-short", "pushed out")
    shop.letter(
        "dying-short", "dead", "pushed out", "maxlen", lambda: shop.publish("dying-short", "the last"), "graves", "dead"
    )
    published("dying", "never again")
    shop.letter(
        "dying",
        "dead",
        "never again",
        "rejected",
        lambda: shop.reject_with(shop.take("dying"), permanent=True, error="malformed"),
        "graves",
        "dead",
        error="malformed",
    )
    published("dying-tried", "tried")
    reject("dying-tried", True)
    assert until(lambda: shop.count("dying-tried") == 1)
    shop.letter("dying-tried", "dead", "tried", "delivery_limit", lambda: reject("dying-tried", True), "graves", "dead")
    published("dying-old", "too old")
    time.sleep(0.05)
    shop.letter("dying-old", "dead", "too old", "max_age", lambda: reject("dying-old", True), "graves", "dead")
    for i in range(4):  # These are held until their target is declared.
        published("held", f"held {i}")
        reject("held")
        shop.ready.setdefault("not-there-yet", []).append(
            shop.dead("held", f"held {i}", "rejected", "", "not-there-yet")
        )
    for i in range(7):
        published("origin", f"failed {i}")
        shop.letter("origin", "failed", f"failed {i}", "rejected", lambda: reject("origin"), "", "failed")
    status, answer = shop.broker.ask("POST", "/api/queues/shop/failed/redrive", {"target": "classic", "limit": 1})
    assert status == 202 and until(
        lambda: shop.broker.ask("GET", f"/api/redrives/{answer['id']}")[1]["state"] == "completed"
    ), answer
    moved = shop.ready["failed"].pop(0)
    shop.ready["classic"].append({"body": moved["body"]})
    return answer["id"]


def end(shop: Ledger) -> Object:
    """Creates messages that come due or expire while no broker runs, and starts a slow redrive."""
    for i in range(5):
        body = f"expired while down {i}"
        shop.publish("down", body, expect=False)
        shop.ready.setdefault("dead-down", []).append(shop.dead("down", body, "expired", "", "dead-down"))
    for i in range(3):
        shop.publish("retry-soon", f"overdue {i}")
        shop.reject_with(shop.take("retry-soon", f"overdue {i}"), error=f"error {i}")
        shop.ready["retry-soon"][-1].update(count=1, headers={"x-last-error": S(f"error {i}")})
    for i in range(2):
        shop.publish("after-delay", f"let go {i}", "later", "later.soon", headers={"x-delay": ["I", 60000]})
        shop.ready["after-delay"][-1]["headers"] = {"x-delay": ["I", -60000]}
    order = {"rate": 0.001, "filter": {"queue": "origin", "reason": "rejected"}, "reset_budget": False}
    status, answer = shop.broker.ask("POST", "/api/queues/shop/failed/redrive", order)
    assert status == 202, answer
    shop.with_others["failed"] = "origin"
    return {
        f"/api/redrives/{answer['id']}": {
            "id": answer["id"],
            "vhost": "shop",
            "queue": "failed",
            "target": "origin",
            "state": "running",
            "rate": 0.001,
            "limit": None,
            "filter": order["filter"],
            "reset_budget": False,
        }
    }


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


def make_clean(bin_dir: str, data: str) -> Object:
    shop, guests = Ledger("shop"), Ledger("gäste/ü")
    with Broker(bin_dir, data, "--large-message-bytes", "100000") as broker:
        define(broker)
        shop.attach(broker)
        declare(shop)
        fill(shop)
        mix(shop)
        retry(shop)
        rule(shop)
        over = die(shop)
        assert broker.stop() == 0
    # A second run appends to the ack logs and adds segments after sealed ones.
    shop.ready["plain"] = [m for m in shop.ready["plain"] if not m.get("may")]
    with Broker(bin_dir, data) as broker:
        shop.attach(broker)
        guests.attach(broker)
        for i in range(100):
            shop.publish("plain", f"second run {i} " * 60, delivery_mode=1 if i % 30 == 7 else 2)
        guests.channel.queue_declare("gäste", durable=True, arguments=Typed({"x-queue-type": S("quorum")}))
        guests.publish("gäste", "herzlich willkommen", headers={"für": S("alle")})
        answers = end(shop)
        assert broker.stop() == 0
    answers.update(
        {
            f"/api/redrives/{over}": {"state": "completed", "moved": 1, "target": "classic", "limit": 1},
            "/api/queues/shop/retry-override/retry": {
                "override": {"min": 2_000_000_000, "limit": 30, "max": 2_100_000_000, "jitter": 0}
            },
            "/api/queues/shop/ruled": {"retry_enabled": True, "retry_rule": "règle", "delivery_limit": 8},
            "/api/queues/shop/ruled-once": {"retry_enabled": False, "messages_delayed": 1},
            "/api/queues/shop/ruled-by-override/retry": {
                "enabled": True,
                "override": {"min": 2_000_000_000, "limit": 4},
            },
            "/api/queues/shop/held": {"messages_dead_lettering": 4},
            "/api/vhosts/shop": {"protected_from_deletion": True},
            "/api/operator-policies/shop/roof": OPERATOR_POLICIES[0],
            "/api/user-limits/watch": [{"user": "watch", "value": USER_LIMITS["watch"]}],
            "/api/vhost-limits/shop": [{"vhost": "shop", "value": VHOST_LIMITS["shop"]}],
            "/api/queues/shop/ttl": {
                "policy": "cap",
                "operator_policy": "roof",
                "effective_policy_definition": {"max-length": 90000},
            },
        }
    )
    declared = [
        {"kind": "exchange", "vhost": "shop", "name": n, "type": t, "internal": i, "auto_delete": d, "arguments": a}
        for n, (t, i, d, a) in EXCHANGES.items()
    ]
    declared += [
        {"kind": "queue", "vhost": "shop", "name": n, "auto_delete": False, "arguments": a} for n, a in QUEUES.items()
    ]
    declared.append({"kind": "queue", "vhost": "shop", "name": "not-there-yet", "auto_delete": False, "arguments": {}})
    return {
        "stopped_ms": now_ms(),
        "definitions": definitions(),
        "declared": declared,
        "answers": answers,
        "logins": [
            ["ops", "ops-word", "shop"],
            ["watch", "watch-word", "shop"],
            ["slow", "slow-word", "shop"],
            ["käse/1", "grün", "gäste/ü"],
        ],
        "queues": shop.queues() + guests.queues(),
    }


def make_killed(bin_dir: str, data: str, seconds: float = 4) -> Object:
    """Kills a broker while two publishers and two consumers are working."""
    broker = Broker(bin_dir, data, "--large-message-bytes", "350")
    link = broker.connect()
    link.channel().queue_declare("load", durable=True)
    link.channel().queue_declare("load-retry", durable=True, arguments={"x-delayed-retry-min": 4_000_000_000})
    ledgers: Object = {"load": {}, "load-retry": {}}

    def publish(queue: str) -> None:
        ledger = ledgers[queue]
        try:
            channel = broker.connect().channel()
            channel.confirm_delivery()
            for i in range(100000):
                id, body = f"{queue}-{i:06}", f"{i} " * (i % 97)
                ledger[id] = {"id": id, "state": "may", "body": digest(body.encode())}
                channel.basic_publish("", queue, body.encode(), pika.BasicProperties(message_id=id, delivery_mode=2))
                ledger[id]["state"] = "ready"  # confirmed
                time.sleep(0.004)
        except (pika.exceptions.AMQPError, OSError):
            pass

    def consume(queue: str) -> None:
        channel = broker.connect().channel()
        channel.confirm_delivery()
        number = 0
        try:
            while True:
                method, properties, _ = channel.basic_get(queue)
                if method is None:
                    time.sleep(0.01)
                    continue
                number += 1
                message = ledgers[queue][properties.message_id]
                if number % 3 == 0:
                    continue  # This one stays unacknowledged, so it is ready after the kill.
                while message["state"] == "may" and broker.process.poll() is None:
                    time.sleep(0.001)  # Wait until the publisher has recorded the confirm.
                message["state"] = "may"
                if number % 3 == 1 or queue == "load":
                    channel.basic_ack(method.delivery_tag)
                    continue
                error, before = f"error {number}", now_ms()
                channel.basic_publish(
                    "amq.retry", str(method.delivery_tag), b"", pika.BasicProperties(headers={"x-retry-error": error})
                )
                message.update(
                    state="waiting", error=error, due=[before - 5 + 4_000_000_000, now_ms() + 5 + 4_000_000_000]
                )
        except (pika.exceptions.AMQPError, OSError):
            pass

    threads = [threading.Thread(target=act, args=[queue]) for act in (publish, consume) for queue in ledgers]
    for thread in threads:
        thread.start()
    time.sleep(seconds)
    broker.stop(signal.SIGKILL)
    for thread in threads:
        thread.join()
    return {
        "killed_ms": now_ms(),
        "queues": [{"name": name, "messages": list(ledger.values())} for name, ledger in ledgers.items()],
    }


def pack(data: str, archive: str) -> None:
    def anonymous(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid = entry.gid = 0
        entry.uname = entry.gname = "root"
        return entry

    with tarfile.open(archive, "w:xz") as tar:
        tar.add(data, "data", filter=anonymous)


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    bin_dir, out = sys.argv[1], f"{HERE}/{sys.argv[2]}"
    work = tempfile.mkdtemp(prefix="make-", dir=sys.argv[3] if len(sys.argv) > 3 else None)
    os.makedirs(out, exist_ok=True)
    expected = {"clean": make_clean(bin_dir, f"{work}/data")}
    check_layout(bin_dir, f"{work}/data")
    pack(f"{work}/data", f"{out}/data.tar.xz")
    os.mkdir(f"{work}/killed")
    expected["killed"] = make_killed(bin_dir, f"{work}/killed/data")
    pack(f"{work}/killed/data", f"{out}/data-killed.tar.xz")
    with open(f"{out}/expected.json", "w") as file:
        json.dump(expected, file, ensure_ascii=False, separators=(",", ":"))
    surface.freeze(bin_dir, f"{work}/data", expected["clean"]["stopped_ms"], f"{out}/api.json", work)
    shutil.rmtree(work)
    for name in sorted(os.listdir(out)):
        print(f"{os.path.getsize(f'{out}/{name}'):>9} {name}")


if __name__ == "__main__":
    main()
