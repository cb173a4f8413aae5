"""Writes the data directory of a broker that has used every stored feature and was then stopped."""
import re
import subprocess
import time
from typing import Any

from compare import STOP_S, Object, broker_on, digest, read_stream
from fixture_definitions import (
    BINDINGS, EVERY_PROPERTY, EVERY_TYPE, EXCHANGES, GLOBAL_PARAMETERS, L, LINKS, OPERATOR_POLICIES, PERMISSIONS,
    POLICIES, QUEUES, RETRY_RULES, S, TOPIC_PERMISSIONS, USERS, USER_LIMITS, VHOSTS, VHOST_LIMITS, YEAR, definitions)
from fixture_ledger import Ledger, now_ms
from fixture_queues import discard, move, rank, spare
from harness import Broker, holds_within, quote
from typed_tables import Typed


def define(broker: Broker) -> None:
    """Creates users, vhosts, permissions, parameters and limits over HTTP."""

    def put(path: str, body: Any, method: str = "PUT") -> None:
        status, answer = broker.request(method, path, body)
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
            status, answer = ledger.broker.request("PUT", f"/api/{section}/shop/{p['name']}", p)
            assert status == 201, answer


def link(broker: Broker) -> Object:
    """Stores the links, and pauses the shovel once it has started. Returns what the API must show of them."""
    shown: Object = {f"/api/parameters/{p['component']}/shop/{quote(p['name'])}": p for p in LINKS}
    for path, parameter in shown.items():
        if "src-exchange-key" in parameter["value"]:   # The shovel remembers the binding that it has yet to remove.
            broker.request("PUT", path, {"value": {**parameter["value"], "src-exchange-key": "old"}})
        assert broker.request("PUT", path, parameter).status in (201, 204), path
    shovel = f"/api/shovels/shop/{quote(LINKS[0]['name'])}"
    assert holds_within(lambda: broker.api(shovel.removeprefix("/api/"))["state"] == "running", STOP_S)
    assert broker.request("PUT", shovel + "/pause").status == 204
    shown[shovel] = {"paused": True, "remaining": 7}
    shown["/api/federation-links/shop"] = [{"queue": "patient", "upstream": "old", "upstream_queue": "legacy"}]
    return shown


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
    assert holds_within(lambda: shop.count("retry") == 1)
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
        assert holds_within(lambda: shop.count("retry-override") == 1)
        shop.channel.basic_nack(shop.take("retry-override"), requeue=True)
    assert holds_within(lambda: shop.count("retry-override") == 1)
    status, answer = shop.broker.request(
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
    assert holds_within(lambda: shop.count("retry-override") == 1)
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
            lambda: shop.broker.request("POST", "/api/queues/shop/parked/delayed", {"messages": [given]}),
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
        status, answer = shop.broker.request(method, "/api/" + path, body)
        assert status in (201, 204), (path, status, answer)

    # This message is requeued twice before its queue counts, and turning retries on forgets that.
    shop.publish("ruled", "waits by a rule", expect=False)
    shop.publish("ruled", "requeued before the rule")
    first = shop.take("ruled")
    for _ in range(2):
        shop.channel.basic_nack(shop.take("ruled", "requeued before the rule"), requeue=True)
        assert holds_within(lambda: shop.count("ruled") == 1)
    for one in RETRY_RULES:
        change("PUT", f"retry-rules/shop/{quote(one['name'])}", one)
    change("PUT", "retry-rules/shop/gone", {"pattern": "^ruled-once$", "min": 2_000_000_000})
    change("PUT", "queues/shop/ruled-by-override/retry",
           {"min": 2_000_000_000, "limit": 4, "dead_letter_queue": "dead"})
    shop.wait("ruled", "waits by a rule", lambda: shop.reject_with(first), 2_000_000_000)
    for queue in "ruled-once", "ruled-by-override":
        shop.publish(queue, "waits", expect=False)
        tag = shop.take(queue)
        shop.wait(queue, "waits", lambda: shop.reject_with(tag), 2_000_000_000)
    change("DELETE", "retry-rules/shop/gone")


def flow(shop: Ledger) -> Object:
    """Stores a halted message, a flow override, an exception and a pause. Returns what the API must show of them."""
    shop.publish("ordered", "halts", expect=False, headers={"order": S("1")})
    shop.reject_with(shop.take("ordered"), permanent=True)
    override, retries = {"group_limit": 3, "rate": "10/s"}, {"delays": "1m,1h"}
    exception = {"limit": 1, "rate": "1/d burst 2", "paused": True}
    for path, body in (("flow", override), ("retry", retries), ("group?key=gr%C3%BCn", exception),
                       ("pause", {"note": "ü"})):
        shop.broker.api("queues/shop/paused/" + path, body, "PUT")
    return {
        "/api/queues/shop/ordered/delayed": {"items": [{"payload": "halts", "halted": True, "due_at": None}]},
        "/api/queues/shop/ordered/flow": {"effective": {"group_order": "strict", "breaker_failures": 5}},
        "/api/queues/shop/paused/flow": {"override": override, "pause": {"note": "ü", "until": None}},
        "/api/queues/shop/paused/retry": {"override": retries},
        "/api/queues/shop/paused/group?key=gr%C3%BCn": {"exception": exception},
    }


def jobs(shop: Ledger) -> Object:
    """Stores a snoozed message, a planned one and an override of the deadline. Returns what the API must show."""
    shop.broker.api("queues/shop/jobs/flow", {"job_deadline": 900_000}, "PUT")
    snoozed, planned, delay = '[[], {"tenant": "snoozed"}]', '[[], {"tenant": "planned"}]', 2_000_000_000
    shop.publish("jobs", snoozed, expect=False, type="mail")
    shop.wait("jobs", snoozed, lambda: shop.reject_with(shop.take("jobs"), free=True, delay=delay), delay, attempt=0)
    shop.wait("jobs", planned,
              lambda: shop.publish("jobs", planned, expect=False, headers={"eta": L(now_ms() + 50 * YEAR)}),
              50 * YEAR, attempt=0)
    return {
        "/api/queues/shop/jobs/flow": {
            "effective": {"job_due_by": "header:eta", "job_deadline": 900_000, "retry_rejected": True}},
        "/api/messages/shop?queue=jobs&state=waiting&group=mail,snoozed": {"items": [{"payload": snoozed}]},
        "/api/messages/shop?queue=jobs&state=planned": {"items": [{"payload": planned}]},
    }


def ids(shop: Ledger) -> list[Object]:
    """Stores live ids, and ended ones in a window. Returns the publishes that a check makes before it reads the queues.

    A check sets the broker's clock to an hour after the stop, so the window is open on any date.
    """
    shop.publish("once", "done", expect=False, message_id="done")
    shop.channel.basic_ack(shop.take("once"))
    for queue in "once", "latest":
        shop.publish(queue, "cancelled", expect=False, message_id="cancelled")
        shop.publish(queue, "", "amq.retry", expect=False, headers={"x-retry-cancel": S("cancelled")})
        for body in "first", "second":
            shop.publish(queue, body, expect=(queue, body) == ("once", "first"), message_id="live")
    shop.ready["latest"] = [{"body": digest(b"again")}]
    return [{"vhost": "shop", "queue": queue, "id": job, "body": "again"}
            for queue, job in [("once", "done"), ("once", "cancelled"), ("once", "live"), ("latest", "live")]]


def schedule(broker: Broker) -> Object:
    """Stores schedules, and returns what the API must show. Their turns reach no queue, whenever a check runs."""
    stored = {"cron": "30 2 29 2 *", "time_zone": "Europe/Berlin", "late_max": 300_000, "exchange": "amq.direct",
              "routing_key": "nobody", "properties": {"type": "report"}, "payload": "grün"}
    broker.api("schedules/shop/leap", stored, "PUT")
    resting = {"cron": "0 18 L * *", "exchange": "amq.direct", "id_header": "id", "paused": True}
    broker.api("schedules/shop/resting", resting, "PUT")
    return {"/api/schedules/shop/leap": {**stored, "owner": "guest"}, "/api/schedules/shop/resting": resting}


def stream(shop: Ledger) -> Object:
    """Stores a stream of several segments with a named reader, a fed queue, a shovel and a slow replay.

    Returns what the API must show of them.
    """
    messages = []
    for offset in range(60):
        colour = {} if offset % 3 == 0 else {"x-stream-filter-value": S("red" if offset % 3 == 1 else "green")}
        message = shop.publish("events", f"event {offset} " * 20, expect=False, headers=colour)
        messages.append({**message, "headers": {**colour, "x-stream-offset": L(offset)}})
    fed = [message for offset, message in enumerate(messages) if offset % 3 != 2]
    assert holds_within(lambda: shop.count("fed") == len(fed))
    for _ in range(5):
        shop.channel.basic_ack(shop.take("fed"))
    shop.ready["fed"] = fed[5:]
    reader = shop.link.channel()
    assert len(read_stream(reader, "events", 25, "käse")) == 25
    reader.basic_ack(25, multiple=True)
    reader.close()
    shop.streams.append({"vhost": "shop", "name": "events", "messages": messages, "readers": {"käse": 25},
                         "fed": "fed", "copy": "copied"})
    copier = {"src-uri": "amqp://", "src-queue": "events", "src-consumer-args": {"x-stream-offset": 50},
              "dest-uri": "amqp://", "dest-queue": "copied"}
    shop.broker.api("parameters/shovel/shop/copier", {"value": copier}, "PUT")
    assert holds_within(lambda: shop.broker.api("shovels/shop/copier")["forwarded"] == 10, STOP_S)
    shop.channel.queue_purge("copied")
    order: Object = {"from": 10, "to": 40, "exchange": "", "routing_key": "replayed"}
    started = shop.broker.api("queues/shop/events/replay", {**order, "rate": 0.001})["id"]
    assert holds_within(lambda: shop.broker.api(f"redrives/{started}")["matched"] == 31)
    return {
        f"/api/redrives/{started}": {**order, "state": "running", "matched": 31},
        "/api/queues/shop/events": {"type": "stream", "first_offset": 0, "next_offset": 60},
    }


def trash(shop: Ledger) -> Object:
    """Drops messages at their delivery limit. Returns what the API must show of the trash."""
    shop.broker.api("queues/shop/dropping", {"durable": True, "arguments": {"x-delivery-limit": 0}}, "PUT")
    for i in range(3):
        shop.publish("dropping", f"dropped {i}", expect=False)
        shop.reject_with(shop.take("dropping"), error="no luck")
    assert holds_within(lambda: shop.broker.api("queues/shop/dropping")["trash_messages"] == 3)
    items = [{"payload": f"dropped {i}", "reason": "delivery_limit", "last_error": "no luck"} for i in (2, 1, 0)]
    return {"/api/messages/shop?queue=dropping&state=dropped": {"items": items}}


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
    assert holds_within(lambda: shop.count("dying-tried") == 1)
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
    status, answer = shop.broker.request("POST", "/api/queues/shop/failed/redrive", {"target": "classic", "limit": 1})
    assert status == 202 and holds_within(
        lambda: shop.broker.request("GET", f"/api/redrives/{answer['id']}").body["state"] == "completed"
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
    order = {"rate": 0.001, "filter": {"queue": "origin", "reason": "rejected", "body": "failed"},
             "reset_budget": False}
    status, answer = shop.broker.request("POST", "/api/queues/shop/failed/redrive", order)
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


def make_clean(bin_dir: str, data: str) -> Object:
    shop, guests = Ledger("shop"), Ledger("gäste/ü")
    with broker_on(bin_dir, data, "--large-message-bytes", "100000") as broker:
        define(broker)
        shop.attach(broker)
        declare(shop)
        fill(shop)
        mix(shop)
        retry(shop)
        rule(shop)
        flows = flow(shop) | jobs(shop) | schedule(broker)
        publishes = ids(shop)
        over = die(shop)
        assert broker.stop(STOP_S) == 0
    # A second run appends to the ack logs and adds segments after sealed ones.
    shop.ready["plain"] = [m for m in shop.ready["plain"] if not m.get("may")]
    with broker_on(bin_dir, data) as broker:
        shop.attach(broker)
        guests.attach(broker)
        for i in range(100):
            shop.publish("plain", f"second run {i} " * 60, delivery_mode=1 if i % 30 == 7 else 2)
        guests.channel.queue_declare("gäste", durable=True, arguments=Typed({"x-queue-type": S("quorum")}))
        guests.publish("gäste", "herzlich willkommen", headers={"für": S("alle")})
        shop.channel.queue_declare("deleted", durable=True)
        shop.publish("deleted", "lost", expect=False)
        shop.channel.queue_delete("deleted")
        flows.update(link(broker))
        answers = end(shop)
        answers.update(stream(shop))
        answers.update(trash(shop))
        answers.update(discard(shop))
        answers.update(spare(shop))
        answers.update(rank(shop))
        answers.update(move(shop))
        assert broker.stop(STOP_S) == 0
    answers.update(
        {
            **flows,
            "/api/audit?kind=queue&name=paused&action=pause": {
                "items": [{"user": "guest", "via": "http", "vhost": "shop", "old": None, "new": {"note": "ü"}}]
            },
            "/api/timeline?type=incident&kind=start": {"items": [{"type": "incident", "kind": "start"}]},
            "/api/audit?name=deleted": {"items": [{"via": "amqp", "action": "delete", "count": 1}]},
            "/api/messages/shop?queue=retry&body=rejected%20twice": {
                "items": [{"attempts": [{"attempt": 1, "kind": "retry", "error": "the first time"},
                                        {"attempt": 2, "kind": "retry"}]}]
            },
            "/api/messages/shop?queue=dying-tried&state=dead": {
                "items": [{"attempts": [{"attempt": 1, "kind": "reject"}, {"attempt": 2, "kind": "reject"}]}]
            },
            f"/api/redrives/{over}": {"state": "completed", "moved": 1, "target": "classic", "limit": 1},
            "/api/queues/shop/retry-override/retry": {
                "override": {"min": 2_000_000_000, "limit": 30, "max": 2_100_000_000, "jitter": 0}
            },
            "/api/queues/shop/ruled": {"retry_enabled": True, "retry_rule": "règle", "delivery_limit": 8,
                                       "dead_letter_queue": "dead"},
            "/api/queues/shop/ruled-once": {"retry_enabled": False, "messages_delayed": 1},
            "/api/queues/shop/ruled-by-override/retry": {
                "enabled": True,
                "override": {"min": 2_000_000_000, "limit": 4, "dead_letter_queue": "dead"},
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
        "publishes": publishes,
        "logins": [
            ["ops", "ops-word", "shop"],
            ["watch", "watch-word", "shop"],
            ["slow", "slow-word", "shop"],
            ["käse/1", "grün", "gäste/ü"],
        ],
        "queues": shop.queues() + guests.queues(),
        "streams": shop.streams,
    }
