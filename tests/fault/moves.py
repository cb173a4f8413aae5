"""Every move of the broker against every answer of its target: each cell of the table in retry-spec, section 9."""
import contextlib
import re

import pytest

from harness import until
from harness.client import Client
from harness.shims import faulty_disk, set_fault

pytestmark = pytest.mark.faults

ARRIVES, HELD, STAYS = "arrives", "held", "stays"
# The other outcomes name the field of retry_stats that counts the drop.
DROPPED, COPY, DUPLICATE = "dropped", "copies_dropped", "duplicates_dropped"
ANSWERS = ("stored", "duplicate", "full", "one_full", "missing", "unroutable", "disk")
TABLE = {
    "at_most_once": (ARRIVES, ARRIVES, DROPPED, COPY, DROPPED, DROPPED, HELD),
    "at_least_once": (ARRIVES, ARRIVES, HELD, COPY, HELD, HELD, HELD),
    "by_operator": (ARRIVES, ARRIVES, STAYS, COPY, STAYS, STAYS, STAYS),
    "delayed": (ARRIVES, DUPLICATE, HELD, COPY, COPY, COPY, HELD),
    "redrive": (ARRIVES, ARRIVES, STAYS, None, STAYS, STAYS, STAYS),
    "shovel": (ARRIVES, ARRIVES, STAYS, None, STAYS, None, STAYS),
    "import": (ARRIVES, STAYS, HELD, None, STAYS, None, STAYS),
}
KEY = {"x-deduplication-header": "4711"}
MESSAGE = {"payload": "m", "payload_encoding": "string", "properties": {"delivery_mode": 2, "headers": KEY}}
FULL = {"x-max-length": 1, "x-overflow": "reject-publish"}
CACHE = {"x-message-deduplication": True, "x-cache-size": 10}


class Scene:
    """One message moves from `source` to the queue "target", if need be through the exchange "x"."""

    def __init__(self, broker, move, answer):
        self.broker, self.move, self.answer = broker, move, answer
        self.client = Client(broker.amqp)
        self.source = {"delayed": "amq.delayed-x", "import": "target"}.get(move, "source")
        self.accepted = False   # by the import

    def declare(self, name, arguments):
        self.broker.api("queues/%2F/" + name, {"durable": True, "arguments": arguments}, "PUT")

    def declare_exchange(self):
        delayed = {"type": "x-delayed-message", "arguments": {"x-delayed-type": "fanout"}}
        kind = delayed if self.move == "delayed" else {"type": "fanout"}
        self.broker.api("exchanges/%2F/x", {"durable": True, **kind}, "PUT")

    def declare_target(self, arguments, name="target", bound=True):
        retries = self.move == "import" and self.answer != "duplicate"   # Deduplication excludes retries.
        self.declare(name, {**arguments, **({"x-delayed-retry-min": 1} if retries else {})})
        self.declare_exchange()
        if bound:
            self.broker.api("bindings/%2F/e/x/q/" + name, {})

    def publish(self, queue, body="m"):
        self.broker.api("exchanges/%2F/amq.default/publish", {**MESSAGE, "payload": body, "routing_key": queue})

    def prepare(self):
        if self.answer != "missing":
            arguments = {"duplicate": CACHE, "full": FULL, "one_full": FULL, "disk": FULL}
            self.declare_target(arguments.get(self.answer, {}), bound=self.answer != "unroutable")
            if self.answer in arguments:
                self.publish("target", "earlier")
        if self.answer == "duplicate":
            assert self.client.get("target")
        if self.answer == "one_full":
            self.declare_target({}, "other")
        if self.move == "delayed":
            self.declare_exchange()
            self.broker.api("exchanges/%2F/x/publish", {**MESSAGE, "routing_key": "", "properties": {
                "delivery_mode": 2, "headers": {**KEY, "x-delay": 1}}})
        elif self.move == "by_operator":
            self.declare("source", {"x-dead-letter-exchange": "x", "x-delayed-retry-min": 1})
            self.broker.api("queues/%2F/source/delayed", {"messages": [{**MESSAGE, "delay_ms": 3_600_000}]})
        elif self.move != "import":
            strategy = "at-least-once" if self.move == "at_least_once" else "at-most-once"
            self.declare("source", {"x-dead-letter-exchange": "x", "x-dead-letter-strategy": strategy})
            self.publish("source")

    def fill_disk(self):
        """The target is full until now, so that a delayed message cannot get there first."""
        set_fault(self.broker, "F")
        assert self.client.get("target")
        until(lambda: self.broker.api("nodes")[0]["disk_free_alarm"], "the disk alarm")

    def start(self, repaired=False):
        if self.move.endswith("_once"):
            self.client.nack(1, self.client.get("source", no_ack=False).tag, requeue=False)
            self.client.sync()
        if self.move.endswith("_once") or self.move == "delayed":
            return
        redrive = {} if self.answer == "unroutable" else {"target": "target"}
        method, path, body = {
            "by_operator": ("POST", "queues/%2F/source/delayed/dead-letter", {"all": True}),
            "redrive": ("POST", "queues/%2F/source/redrive", redrive),
            "shovel": ("PUT", "parameters/shovel/%2F/s", {"value": {
                "src-uri": "amqp://", "dest-uri": "amqp://", "src-queue": "source", "dest-queue": "target",
                "src-delete-after": "queue-length", "dest-predeclared": True}}),
            "import": ("POST", "queues/%2F/target/delayed", {"messages": [{**MESSAGE, "delay_ms": 1}]}),
        }[self.move]
        waits = {"timeout": 0.5} if self.answer == "disk" and self.move != "import" and not repaired else {}
        with contextlib.suppress(*([TimeoutError] if waits else [])):
            status = self.broker.request(method, "/api/" + path, body, **waits).status
            self.accepted = status < 300
        if not waits:
            until(lambda: all(one["state"] != "running" for one in self.broker.api("redrives")), "the redrive ends")

    def repair(self):
        if self.answer == "disk":
            set_fault(self.broker, "0")
            until(lambda: not self.broker.api("nodes")[0]["disk_free_alarm"], "the end of the disk alarm")
        elif self.answer == "full":
            assert self.client.get("target").body == b"earlier"
        else:
            self.broker.request("DELETE", "/api/queues/%2F/target")
            self.answer = "stored"
            self.declare_target({})

    def figure(self, name, queue=None):
        one = self.broker.api("queues/%2F/" + (queue or self.source))
        value = one["retry_stats"].get(name, one.get(name))
        return sum(value.values()) if isinstance(value, dict) else value

    def left_in_source(self):
        return self.figure("messages")


@pytest.mark.parametrize("move, answer, outcome", [
    pytest.param(move, answer, outcome, id=f"{move}-{answer}")
    for move, row in TABLE.items() for answer, outcome in zip(ANSWERS, row) if outcome])
def test(broker, move, answer, outcome):
    if answer == "disk":
        broker.environment = faulty_disk(broker, "0")
    scene = Scene(broker.start(), move, answer)
    scene.prepare()
    if answer == "disk":
        scene.fill_disk()
    scene.start()
    if outcome == HELD:
        until(lambda: scene.figure("postponed" if move == "import" else "messages_dead_lettering"), "it is held")
        scene.repair()
    elif outcome == STAYS:
        until(lambda: not scene.accepted if move == "import" else scene.left_in_source() == 1, "the message stays")
        scene.repair()
        scene.start(repaired=True)
    elif outcome != ARRIVES:
        counted_in = "target" if outcome == DUPLICATE else scene.source
        until(lambda: scene.figure(outcome, counted_in) == 1, "the drop is counted")
        for path, labels in (("/metrics", ""), ("/metrics/per-object", f'queue="{counted_in}"')):
            assert re.search(f"^tarrymq_{outcome}_total.*{labels}.* 1$", broker.request("GET", path).text, re.M)
    receiver = "other" if answer == "one_full" else "target" if outcome in (ARRIVES, HELD, STAYS) else None
    if receiver:
        assert until(lambda: scene.client.get(receiver), "the message arrives").body == b"m"
    until(lambda: scene.left_in_source() == 0, "the source lets go")
    assert not receiver or not scene.client.get(receiver)


def test_a_held_delayed_message_survives_a_kill_but_not_its_exchange(broker):
    scene = Scene(broker.start(), "delayed", "full")
    scene.prepare()
    until(lambda: scene.figure("messages_dead_lettering"), "the message is held")
    broker.kill()
    scene = Scene(broker.start(), "delayed", "full")
    until(lambda: scene.figure("messages_dead_lettering"), "the message is held again")
    scene.repair()
    assert until(lambda: scene.client.get("target"), "the message arrives").body == b"m"
    scene.prepare()
    until(lambda: scene.figure("messages_dead_lettering"), "another message is held")
    broker.api("exchanges/%2F/x", method="DELETE")
    assert broker.stop() == 0
