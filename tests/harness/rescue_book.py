"""A ledger of jobs in a queue that is purged, deleted and limited at random (retry-spec 50).

Each confirmed job must be acknowledged, or else be listed exactly once.
"""
import collections
import random
import threading
import time
from typing import Any, Callable

from .checks import check, until
from .trash import stored
from .wire import Confirm, Delivery, Returned, Wire, short

QUEUE = "careless"
ARGUMENTS = {"x-delayed-retry-min": 5, "x-delivery-limit": 1, "x-job-due-by": "header:eta"}
POLICY = f"policies/%2F/{QUEUE}"
LIMITS = [{"message-ttl": 20}, {"max-length": 3}]
NO_LIMIT = {"max-length": 1 << 30}
DAY_MS = 86_400_000

Request = Callable[[str, str, Any], object]   # It takes a method, a path and a body.


def limit(request: Request, definition: dict[str, int]) -> None:
    request("PUT", POLICY, {"pattern": f"^{QUEUE}$", "definition": definition})


class RescueBook:
    def __init__(self) -> None:
        self.next, self.chance = 0, random.Random()
        self.confirmed: set[int] = set()
        self.acknowledged: set[int] = set()
        self.removals = 0

    def stir(self, request: Request) -> None:
        """Sets a policy that removes jobs, or takes it away and brings back what is in the trash."""
        if self.chance.random() < 0.5:
            return limit(request, self.chance.choice(LIMITS))
        limit(request, NO_LIMIT)
        request("POST", "messages/%2F/retry", {"filter": {"queue": QUEUE, "state": ["dropped", "discarded"]}})

    def work(self, wire: Wire, stop: threading.Event, pause_s: float = 0.01) -> None:
        """Publishes, fails and acknowledges jobs on channel 1, and purges or deletes their queue."""
        wire.confirm(1)
        wire.qos(1, 10)
        sent: dict[int, int] = {}
        tag, has_queue = 0, False
        while not stop.is_set():
            if not has_queue:
                wire.declare(1, QUEUE, ARGUMENTS)
                wire.consume(1, QUEUE, f"life{self.removals}")
                has_queue = True
            if len(sent) < 4:
                self.next, tag = self.next + 1, tag + 1
                sent[tag] = self.next
                headers = {"eta": int(time.time() * 1000) + DAY_MS} if self.next % 5 == 0 else None
                wire.publish(1, "", QUEUE, b"%d" % self.next, headers, persistent=self.next % 2 == 0, flush=True,
                             mandatory=True)
            for event in wire.take_early() + wire.poll(pause_s):
                self._take(wire, event, sent)
            if self.chance.random() < 0.03:
                self.removals += 1
                has_queue = self.chance.random() < 0.5
                purge_or_delete = 30 if has_queue else 40
                wire.call(1, 50, purge_or_delete, b"\0\0" + short(QUEUE) + b"\0", (50, purge_or_delete + 1))

    def _take(self, wire: Wire, event: object, sent: dict[int, int]) -> None:
        if isinstance(event, Returned):
            sent.update({tag: 0 for tag, number in sent.items() if number == int(event.body)})
        elif isinstance(event, Confirm):
            for tag in [one for one in sent if one == event.tag or event.multiple and one < event.tag]:
                if (number := sent.pop(tag)) and event.ok:
                    self.confirmed.add(number)
        elif isinstance(event, Delivery) and (answer := self.chance.randrange(4)) == 0:
            self.acknowledged.add(int(event.body))
            wire.ack(1, event.tag)
        elif isinstance(event, Delivery) and self.chance.random() < 0.95:   # It holds the others.
            wire.nack(1, event.tag, requeue=answer > 1)

    def audit(self, broker: Any) -> str:
        """Checks the rule while no client runs, erases the queue, and returns a summary."""
        limit(lambda method, path, body: broker.api(path, body, method), NO_LIMIT)

        def at_rest() -> bool:
            moves = [one for one in broker.api("redrives") if one["queue"] == QUEUE and one["state"] == "running"]
            queues = [one for one in broker.api("queues") if one["name"] == QUEUE]
            return not moves and not any(one["consumers"] + one["messages_unacknowledged"] or
                                         one["messages_delayed"] > one["messages_planned"] for one in queues)

        until(at_rest, f"{QUEUE} does not come to rest")
        places = collections.Counter(stored(broker, QUEUE, "any"))
        doubled = [number for number, count in places.items() if count > 1]
        missing = self.confirmed - self.acknowledged - set(places)
        check(not doubled and not missing, f"{QUEUE}: doubled {doubled[:5]}, missing {sorted(missing)[:5]}")
        broker.api(f"queues/%2F/{QUEUE}", {"durable": True, "arguments": ARGUMENTS}, "PUT")
        broker.api(f"queues/%2F/{QUEUE}?erase=true", method="DELETE")
        confirmed, self.confirmed = len(self.confirmed), set()
        return (f"{confirmed} jobs were confirmed, and the {len(places)} that are not done are found after "
                f"{self.removals} purges and deletions")
