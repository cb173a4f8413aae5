"""The part of both ledgers that checks the order of each key (flow-spec 11, 12 and 14)."""
import itertools
import threading
from typing import Callable

from .wire import Closed, Confirm, Delivery, Gone, Unconfirmed, Wire

ORDERED, ORDERED_DEAD = "ordered", "ordered-dead"
KEYS, BATCH, BACKLOG_MAX = 6, 24, 120


class OrderBook:
    """A key may repeat its last delivery but no earlier one, and no confirmed message is lost.

    Each client has a thread and an open connection of its own. It ends with Gone or when `stop` is set.
    """

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.publishers = itertools.count()
        self.confirmed: set[tuple[str, int]] = set()
        self.done: set[tuple[str, int]] = set()   # acknowledged in either queue
        self.last: dict[str, int] = {}            # the highest number that each key has delivered

    @staticmethod
    def declare(wire: Wire) -> None:
        wire.declare(1, ORDERED_DEAD)
        wire.declare(1, ORDERED, {"x-group-by": "header:key", "x-group-order": "keep", "x-delayed-retry-min": 5,
                                  "x-delayed-retry-multiplier": 1, "x-delivery-limit": 1000,
                                  "x-dead-letter-exchange": "", "x-dead-letter-routing-key": ORDERED_DEAD})

    def owed(self) -> set[tuple[str, int]]:
        with self.lock:
            return self.confirmed - self.done

    def publish(self, wire: Wire, stop: threading.Event, pause_s: float = 0.01) -> None:
        """Each connection has new keys, because publishes of the previous one may still be on their way."""
        wire.confirm(1)
        publisher, unconfirmed = next(self.publishers), Unconfirmed()
        while not stop.wait(pause_s):
            if len(self.owed()) > BACKLOG_MAX:
                continue
            batch = [(f"{publisher}-{n % KEYS}", n) for n in range(unconfirmed.sent, unconfirmed.sent + BATCH)]
            for key, number in batch:
                wire.publish(1, "", ORDERED, b"%d" % number, {"key": key})
            wire.flush()
            unconfirmed.sent += BATCH
            while len(unconfirmed) > 0:
                for event in wire.poll(0.1):
                    if isinstance(event, Closed) or (isinstance(event, Confirm) and not event.ok):
                        raise Gone(str(event))
                    if isinstance(event, Confirm):
                        unconfirmed.settle(event)
            with self.lock:
                self.confirmed.update(batch)

    def work(self, wire: Wire, stop: threading.Event, doubt: Callable[[str], None]) -> None:
        """Lets some messages fail once and rejects others for good. It also collects those."""
        wire.qos(1, 3)
        wire.consume_each(1, [ORDERED, ORDERED_DEAD])
        while not stop.is_set():
            for event in wire.take_early() or wire.poll(0.05):
                if isinstance(event, Closed):
                    raise Gone(str(event))
                if isinstance(event, Delivery):
                    self._settle(wire, event, doubt)
            wire.flush()

    def _settle(self, wire: Wire, delivery: Delivery, doubt: Callable[[str], None]) -> None:
        key, number = delivery.headers["key"], int(delivery.body)
        if delivery.consumer == ORDERED:
            with self.lock:
                last = self.last[key] = max(number, self.last.get(key, 0))
            if number < last:
                doubt(f"key {key} has delivered message {number} after message {last}")
            if number % 7 == 0 or (number % 5 == 0 and "x-delivery-count" not in delivery.headers):
                wire.nack(1, delivery.tag, requeue=number % 7 != 0, flush=False)
                return
        wire.ack(1, delivery.tag, flush=False)
        with self.lock:
            self.done.add((key, number))

    def check_all_done(self, fault: Callable[[str], None]) -> None:
        """Both queues must be empty."""
        if lost := self.owed():
            fault(f"{len(lost)} confirmed messages of the ordered queue are lost, such as {sorted(lost)[:5]}")
