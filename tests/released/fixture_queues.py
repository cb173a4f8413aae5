"""Fills the queues of a fixture with what the formats from 15 on can store."""
from compare import Object
from fixture_definitions import L
from fixture_ledger import Ledger, now_ms
from harness import until


def discard(shop: Ledger) -> Object:
    """Purges one queue with retries and deletes another. Returns what the API must show of their trashes."""
    answers = {}
    for reason, remove in ("purged", shop.channel.queue_purge), ("deleted", shop.channel.queue_delete):
        name = f"{reason}-jobs"
        shop.broker.api(f"queues/shop/{name}", {"durable": True, "arguments": {"x-delayed-retry-min": 1000}}, "PUT")
        shop.channel.queue_bind(name, "amq.direct", name)
        for i in range(3):
            shop.publish(name, f"{reason} {i}", expect=False, delivery_mode=1)
        remove(name)
        path = f"messages/shop?queue={name}&state=discarded"
        assert len(shop.broker.api(path)["items"]) == 3
        answers[f"/api/{path}"] = {"items": [{"payload": f"{reason} {i}", "reason": reason} for i in (2, 1, 0)]}
    return answers


def spare(shop: Ledger) -> Object:
    """Stores backlogs from before retries and a TTL, and a duplicate. Returns what the API must show of that."""
    for name in "kept", "spared":
        shop.broker.api(f"queues/shop/{name}", {"durable": True}, "PUT")
    for body in "transient", "transient and large " * 10_000:
        del shop.publish("kept", body, delivery_mode=1)["may"]
    shop.broker.api("queues/shop/kept/retry", {"min": 1000}, "PUT")
    shop.publish("spared", "from before the TTL")
    policy = {"pattern": "^spared$", "priority": 100, "definition": {"message-ttl": 60_000}}
    shop.broker.api("policies/shop/spared", policy, "PUT")
    shop.publish("spared", "expires while no broker runs", expect=False)
    arguments = {"x-job-id-by": "message-id", "x-job-keep": "first"}
    shop.broker.api("queues/shop/twice", {"durable": True, "arguments": arguments}, "PUT")
    for body in "first", "duplicate":
        shop.publish("twice", body, expect=body == "first", message_id="job")
    duplicates = [{"payload": "duplicate", "reason": "duplicate"}]
    return {"/api/messages/shop?queue=twice&state=discarded": {"items": duplicates}}


def rank(shop: Ledger) -> Object:
    """Stores a quorum queue with priorities, a policy's retries and a count of failures. Returns what the API shows."""
    keys = {"delayed-retry-type": "failed", "delayed-retry-min": 2_000_000_000}
    for name, definition in ("ranked", keys), ("guarded", {"protect": "true", "dead-letter-queue": "dead"}):
        shop.broker.api(f"queues/shop/{name}", {"durable": True, "arguments": {"x-queue-type": "quorum"}}, "PUT")
        shop.broker.api(f"policies/shop/{name}", {"pattern": f"^{name}$", "definition": definition}, "PUT")
    nacked = shop.publish("ranked", "nacked twice", priority=31)
    for _ in range(2):
        shop.channel.basic_nack(shop.take("ranked"))
    nacked["headers"] = {"x-acquired-count": L(2)}
    for priority in 0, 9, None, 3, 20:
        shop.publish("ranked", f"priority {priority}", priority=priority)
    shop.ready["ranked"].sort(key=lambda message: -message.get("priority", 4))
    return {"/api/queues/shop/ranked/retry": {"enabled": True, "effective": {"type": "failed", "min": 2_000_000_000}},
            "/api/queues/shop/guarded/settings": {"settings": {"breaker_failures": {"value": 5, "source": "policy"}}}}


def move(shop: Ledger) -> Object:
    """Stores imported messages, and queues that are moving in and out. Returns what the API shows."""
    broker, due_ms = shop.broker, now_ms() + 2_000_000_000
    arguments = {"x-job-id-by": "message-id", "x-delayed-retry-min": 1000}
    waiting = {"id": "1-0-1-0", "state": "waiting", "payload": "imported", "attempt": 3, "last_error": "timeout",
               "published_at": 1700000000000, "properties": {"message_id": "job"}}
    for name, direction in ("arriving", "in"), ("leaving", "out"):
        broker.api(f"queues/shop/{name}", {"durable": True, "arguments": arguments}, "PUT")
        line = {**waiting, "stored_in": name, "due_at": due_ms}
        assert broker.api("messages/shop/import", line)["imported"] == 1
        broker.api(f"moves/shop/{name}", {"direction": direction}, "PUT")
    broker.api("exchanges/shop/amq.retry/publish", {
        "routing_key": "arriving", "payload": "", "payload_encoding": "string",
        "properties": {"headers": {"x-retry-cancel": "other"}}})
    until(lambda: broker.api("queues/shop/leaving")["messages"] == 0, "the outbox has the message")
    # Its trash keeps the pause of a group, and the wait of a job.
    broker.api("queues/shop/gone", {"durable": True, "arguments": {**arguments, "x-group-by": "type"}}, "PUT")
    broker.api("queues/shop/gone/group?key=a", {"paused": True}, "PUT")
    assert broker.api("messages/shop/import", {**line, "stored_in": "gone"})["imported"] == 1
    broker.api("queues/shop/gone", method="DELETE")
    until(lambda: broker.api("messages/shop?queue=gone&state=discarded")["items"], "the trash has the message")
    del waiting["id"], waiting["published_at"]
    return {"/api/messages/shop?queue=arriving": {"items": [waiting]},
            "/api/messages/shop?queue=gone&state=discarded": {"items": [{"payload": "imported"}]},
            "/api/messages/shop?queue=amq.move-leaving&state=ready": {"items": [{"payload": "imported", "properties": {
                "headers": {"x-tarry-record": {"kind": 1, "count": 3, "moved": 1}}}}]}}
