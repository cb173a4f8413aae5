"""Fills and reads the trash (retry-spec 50), and keeps a ledger of it across crashes."""
import collections
import json
from typing import Any

from .checks import check, until
from .client import connect, receive
from .http_client import quote
from .wire import Confirm, Delivery

NO_RETRY: dict[str, Any] = {"x-delivery-limit": 0}
NO_ROUTE: dict[str, Any] = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "missing"}


def figures(broker, queue):
    return broker.api("queues/%2F/" + quote(queue))


def kept_and_lost(broker, queue):
    found = figures(broker, queue)
    return found["trash_messages"], found.get("retry_stats", {}).get("trash_lost", 0)


def await_trash(broker, queue, kept, lost=0):
    until(lambda: kept_and_lost(broker, queue) == (kept, lost),
          lambda: f"{queue} has kept and lost {kept_and_lost(broker, queue)}")


def drop(broker, queue, numbers, size=0, arguments=NO_RETRY, requeue=True):
    """Declares the queue, and lets a message for each number fail there. The failures are durable on return."""
    wire, step = connect(broker), max(1, min(2000, (1 << 20) // (size or 1)))
    wire.declare(1, queue, arguments)
    wire.call(1, 90, 10, b"", (90, 11))
    wire.consume(1, queue)
    for first in range(0, len(numbers), step):
        batch = numbers[first:first + step]
        for number in batch:
            wire.publish(1, "", queue, (b"%d" % number).ljust(size))
        wire.call(1, 90, 20, b"", (90, 21))
        wire.nack(1, receive(wire, len(batch))[-1].tag, requeue=requeue, multiple=True)
    wire.call(1, 90, 20, b"", (90, 21))
    wire.close()


def stored(broker, queue, state="dropped"):
    """Returns the sorted numbers of a queue's messages."""
    export = broker.request("GET", f"/api/messages?format=jsonl&payload_bytes=12&state={state}&queue={quote(queue)}")
    check(export.status == 200, export.text)
    return sorted(int(json.loads(line)["payload"]) for line in export.raw.splitlines())


def await_redrives(broker):
    until(lambda: all(one["state"] != "running" for one in broker.api("redrives")), "a redrive still runs")


def bring_back(broker, queue):
    answer = broker.api("messages/%2F/retry", {"filter": {"queue": queue, "state": "dropped_only"}})
    await_redrives(broker)
    return answer


class TrashBook:
    """Messages fail in two queues and come back from the trash again and again. Nobody acknowledges one."""
    QUEUES = {"spent": {"x-delayed-retry-min": 5, "x-delivery-limit": 1}, "astray": {**NO_RETRY, **NO_ROUTE}}

    def __init__(self):
        self.next, self.confirmed = 0, {queue: set() for queue in self.QUEUES}

    def declare(self, wire):
        for queue, arguments in self.QUEUES.items():
            wire.declare(1, queue, arguments)

    def stir(self, broker):
        """Starts further redrives, as far as the broker allows."""
        for queue in self.QUEUES:
            broker.api("messages/%2F/retry", {"filter": {"queue": queue, "state": "dropped_only"}, "rate": 250})

    def work(self, wire, stop):
        wire.open(2)
        wire.confirm(2)
        wire.qos(1, 20)
        wire.consume_each(1, self.QUEUES)
        sent, tag = {}, 0
        while not stop.is_set():
            for queue in self.QUEUES if len(sent) < 4 else ():
                self.next, tag = self.next + 1, tag + 1
                sent[tag] = queue, self.next
                wire.publish(2, "", queue, (b"%d" % self.next).ljust(self.next % 300))
            wire.flush()
            for event in wire.take_early() + wire.poll(0.01):
                if isinstance(event, Delivery) and int(event.body) % 3 == 0:
                    wire.publish(1, "amq.retry", str(event.tag), b"", {"x-retry-permanent": True})
                elif isinstance(event, Delivery):
                    wire.nack(1, event.tag, flush=False)
                elif isinstance(event, Confirm):
                    for done in [one for one in sent if one == event.tag or event.multiple and one < event.tag]:
                        queue, number = sent.pop(done)
                        if event.ok:
                            self.confirmed[queue].add(number)

    def audit(self, broker):
        """Checks that each confirmed message is in one place, and deletes the queues. Returns how many were dropped."""
        for redrive in broker.api("redrives"):
            if redrive["state"] == "running":
                broker.api(f"redrives/{redrive['id']}", method="DELETE")
        return sum(self._audit_queue(broker, queue) for queue in self.QUEUES)

    def _audit_queue(self, broker, queue):
        def at_rest():
            now = figures(broker, queue)
            return now["messages_delayed"] == 0 and len(stored(broker, queue, "ready")) == now["messages_ready"]

        until(at_rest, f"{queue} does not come to rest")
        places = collections.Counter(stored(broker, queue, "any"))
        doubled = [number for number, count in places.items() if count > 1]
        missing = self.confirmed[queue] - set(places)
        kept, lost = kept_and_lost(broker, queue)
        check(not doubled and not missing and lost == 0,
              f"{queue}: doubled {doubled[:5]}, missing {sorted(missing)[:5]}, lost {lost}")
        broker.api(f"queues/%2F/{queue}?erase=true", method="DELETE")
        return kept
