"""The ledger's clients. Each connects to any node, and to another one when its connection ends.

Only jobs with ids are published twice, so a second copy is always the broker's doing. A replaced leader may deliver
for a moment before it learns of that. What its deliveries show therefore counts only when the same connection
gets a confirm or a commit-ok afterwards, which a replaced leader can never give.
"""
import contextlib
import random
import threading
import time
import traceback
from typing import Callable, Iterator, Optional, Sequence

from clients import PROBE_QUEUE, Client, Refused, with_client
from harness.wire import Confirm, Delivery, Gone
from ledger_book import ARCHIVE, DEAD, KEPT, MOVED, NEVER_AGAIN, REDRIVEN, Book, Entry, body_of
from servers import NO_ANSWER, Node

WORK, STAGE, PARKED, BOUND = "work", "stage", "parked", "bound"
BOTH, LATER = "both", "later"   # exchanges
RETRY_MS, DELIVERY_LIMIT = 50, 4
LONG_DELAY_MS = 2000            # Many such delays span a failover.
# Bodies above the first size bypass the journal, and those above the second get a file of their own.
JOURNAL_BYTES, LARGE_MESSAGE_BYTES = 66_000, 100_000

# The exchange, the routing key, and the places where the message ends.
ROUTES = [("", KEPT, (KEPT,))] * 3 + [("", WORK, (DEAD,))] * 3 + [
    (BOTH, "", (KEPT, ARCHIVE)), ("", STAGE, (MOVED,)), (LATER, "", (MOVED,)), ("", PARKED, (REDRIVEN,))]


def declare_all(client: Client) -> None:
    for queue in KEPT, ARCHIVE, MOVED, DEAD, REDRIVEN, STAGE, PARKED, BOUND:
        client.declare(1, queue)
    client.declare(1, PROBE_QUEUE, {"x-max-length": 10})
    client.declare(1, WORK, {"x-delayed-retry-min": RETRY_MS, "x-delayed-retry-multiplier": 1,
                             "x-delivery-limit": DELIVERY_LIMIT, "x-dead-letter-exchange": "",
                             "x-dead-letter-routing-key": DEAD})
    client.declare_exchange(BOTH, "fanout")
    client.declare_exchange(LATER, "x-delayed-message", {"x-delayed-type": "fanout"})
    for queue, exchange in (KEPT, BOTH), (ARCHIVE, BOTH), (STAGE, LATER):
        client.bind(queue, exchange)


def definition_path(kind: str, name: str) -> str:
    return {"queues": "queues/%2F/", "users": "users/", "retry_rules": "retry-rules/%2F/",
            "bindings": f"bindings/%2F/e/amq.direct/q/{BOUND}/"}[kind] + name


class Role:
    """One client's thread."""

    def __init__(self, load: "Load", stop: threading.Event) -> None:
        self.load, self.book, self.stop = load, load.book, stop
        self.chance = random.Random(load.chance.getrandbits(64))

    def run(self, work: Callable[["Role", Node], None]) -> None:
        while not self.stop.is_set():
            try:
                work(self, self.chance.choice([node for node in self.load.nodes if node.is_up] or self.load.nodes))
            except Gone:
                self.stop.wait(0.05)
            except Refused as refusal:
                self.book.fault(f"{work.__name__} was refused: {refusal}")
                return
            except Exception:
                self.book.fault(f"{work.__name__} failed: {traceback.format_exc()}")
                return

    def rest(self, factor: float = 1) -> None:
        self.stop.wait(self.chance.uniform(0, 2 * self.load.pace_s * factor))

    def publish_some(self, client: Client, publisher: int) -> list[list[Entry]]:
        batch = []
        for _ in range(self.chance.randint(1, 8)):
            exchange, key, places = self.chance.choice(ROUTES)
            number, entries = self.book.new_message(places, publisher)
            size = self.chance.choices([0, JOURNAL_BYTES, 3 * LARGE_MESSAGE_BYTES], [400, 4, 1])[0]
            headers = None
            if exchange == LATER:
                delay_ms = self.chance.randint(1, LONG_DELAY_MS)
                headers = {"x-delay": delay_ms, "due": time.monotonic() + delay_ms / 1000}
                self.book.count("delayed")
            if size > LARGE_MESSAGE_BYTES:
                self.book.count("large")
            client.publish(1, exchange, key, body_of(number, size + self.chance.randrange(600)), headers)
            batch.append(entries)
        client.flush()
        return batch

    def publish_with_confirms(self, node: Node) -> None:
        with Client(node, self.stop) as client:
            client.confirm(1)
            publisher, tags = self.book.next_serial(), 0
            waiting: dict[int, list[Entry]] = {}
            while True:
                if len(waiting) < 50:
                    for entries in self.publish_some(client, publisher):
                        tags += 1
                        waiting[tags] = entries
                next_batch = time.monotonic() + self.chance.uniform(0, 2 * self.load.pace_s)
                while (left := next_batch - time.monotonic()) > 0:
                    for confirm in (event for event in client.events(left) if isinstance(event, Confirm)):
                        lowest = 0 if confirm.multiple else confirm.tag
                        for tag in [tag for tag in waiting if lowest <= tag <= confirm.tag]:
                            entries = waiting.pop(tag)
                            if confirm.ok:
                                self.book.promise(entries)

    def publish_in_transactions(self, node: Node) -> None:
        with Client(node, self.stop) as client:
            client.begin_transactions()
            publisher = self.book.next_serial()
            while True:
                batch = self.publish_some(client, publisher)
                client.commit()
                for entries in batch:
                    self.book.promise(entries)
                self.rest(2)

    def move(self, node: Node) -> None:
        """Consumes from one queue and publishes to another in one transaction."""
        with Client(node, self.stop) as client:
            client.qos(1, 50)
            client.begin_transactions()
            client.consume(1, STAGE)
            while True:
                numbers = []
                for delivery in client.deliveries(1):
                    numbers.append(self.book.number_of(delivery))
                    self.book.check_time(numbers[-1], delivery.headers.get("due", 0))
                    client.publish(1, "", MOVED, delivery.body)
                    client.ack(1, delivery.tag, flush=False)
                if numbers:
                    self.book.begin_move(numbers)
                    client.commit()
                    self.book.commit_move(numbers)

    def settle(self, client: Client, number: int, delivery: Delivery,
               returns: dict[int, float]) -> Optional[tuple[int, int, int]]:
        """Settles as the number says. Returns the arguments of Book.confirm_retry() if a confirm will come."""
        fate, count = number % 4, delivery.headers.get("x-delivery-count", 0)
        if fate == 0 and count > 0:
            returns[number] = float("inf")
            self.book.entries[DEAD][number].found = True
            client.ack(1, delivery.tag)
            return None
        if fate == 1:
            returns[number] = time.monotonic() + RETRY_MS / 1000
            client.nack(1, delivery.tag)
            return None
        is_last, serial = fate != 0 and count >= fate - 1, self.book.next_serial()
        delay_ms = self.chance.randint(1, LONG_DELAY_MS if count == 0 else RETRY_MS)
        headers: dict[str, object] = {"x-retry-permanent": True} if is_last else {"x-retry-delay": delay_ms}
        headers["x-retry-error"] = f"{serial} {0 if is_last else time.monotonic() + delay_ms / 1000}"
        client.send(str(delivery.tag), b"", "amq.retry", headers)
        return number, NEVER_AGAIN if is_last else count + 1, serial

    def work(self, node: Node) -> None:
        """Retries each message, and then acknowledges it or lets it become a dead letter."""
        with Client(node, self.stop) as client:
            client.qos(1, 100)
            client.confirm(1)
            client.consume(1, WORK)
            returns: dict[int, float] = {}   # when a message that was settled here may be back
            while True:
                doubts, settlements = [], []
                for delivery in client.deliveries(1):
                    number = self.book.number_of(delivery)
                    self.book.check_time(number, returns.pop(number, 0))
                    doubts += self.book.doubts_about_retry(number, delivery)
                    settlements.append(self.settle(client, number, delivery, returns))
                if doubts:
                    client.send(PROBE_QUEUE, b"")
                client.wait_for_confirms()
                for doubt in doubts:
                    self.book.fault(doubt)
                for settlement in settlements:
                    if settlement:
                        self.book.confirm_retry(*settlement)

    def publish_in_order(self, node: Node) -> None:
        with Client(node, self.stop) as client:
            self.book.order.publish(client, self.stop, self.load.pace_s)

    def work_in_order(self, node: Node) -> None:
        with Client(node, self.stop) as client:
            def doubt(text: str) -> None:
                client.send(PROBE_QUEUE, b"")
                client.wait_for_confirms()
                self.book.fault(text)

            client.confirm(1)
            self.book.order.work(client, self.stop, doubt)

    def publish_with_ids(self, node: Node) -> None:
        with Client(node, self.stop) as client:
            self.book.ids.publish(client, self.stop, self.load.pace_s)

    def work_with_ids(self, node: Node) -> None:
        with Client(node, self.stop) as client:
            self.book.ids.work(client, self.stop)

    def drain_ids(self, node: Node) -> None:
        with Client(node, self.stop) as client:
            self.book.ids.drain(client, self.stop)

    def work_carelessly(self, node: Node) -> None:
        with Client(node, self.stop) as client:
            self.book.rescue.work(client, self.stop, 2 * self.load.pace_s)

    def limit_or_restore(self, node: Node) -> None:
        self.book.rescue.stir(lambda method, path, body: self.ask(node, method, path, body))
        self.rest(40)

    def ask(self, node: Node, method: str, path: str, body: object = None) -> int:
        status, answer = node.try_api(method, path, body, timeout=3)
        if status in (NO_ANSWER, 503):
            raise Gone(answer)
        if status >= 300 and status != 409:
            raise Refused(f"{method} {path}: {status} {answer}")
        return status

    def define(self, node: Node) -> None:
        """Makes a definition with a new name, and deletes every second one again."""
        kind = self.chance.choice(["queues", "users", "retry_rules", "bindings"])
        name = f"ledger{self.book.next_serial()}"
        path = definition_path(kind, name)
        self.book.definitions[kind, name] = None
        if kind == "bindings":
            self.ask(node, "POST", path.rpartition("/")[0], {"routing_key": name})
        else:
            self.ask(node, "PUT", path, {"queues": {"durable": True}, "users": {"password": name, "tags": ""},
                                         "retry_rules": {"pattern": f"^{name}$", "min": 1000}}[kind])
        self.book.count("definitions")
        self.rest(5)
        stays = self.chance.random() < 0.5
        if not stays:
            self.ask(node, "DELETE", path)
        self.book.definitions[kind, name] = stays

    def purge_or_delete(self, node: Node) -> None:
        name = f"ledger{self.book.next_serial()}"
        with Client(node, self.stop) as client:
            self.book.definitions["queues", name] = None
            client.confirm(1)
            client.declare(1, name)
            for size in 100, self.chance.choice([100, JOURNAL_BYTES, LARGE_MESSAGE_BYTES + 1]), 100:
                client.send(name, bytes(size))
            client.wait_for_confirms()
            self.rest(10)
            stays = self.chance.random() < 0.5
            if stays:
                client.purge(name)
                client.send(name, b"after the purge")
                client.wait_for_confirms()
                self.book.depths[name] = 1
            else:
                client.delete(name)
            self.book.definitions["queues", name] = stays
            self.book.count("purges and deletions")
        self.rest(10)

    def redrive(self, node: Node) -> None:
        ready = self.book.promised(REDRIVEN)
        if self.ask(node, "POST", f"queues/%2F/{PARKED}/redrive", {"target": REDRIVEN, "rate": 1000}) == 202:
            self.book.redrive_floor |= ready
            self.book.count("redrives")
        self.rest(40)


CONSUMERS = [Role.work, Role.work, Role.move, Role.move, Role.work_in_order, Role.work_in_order]
ALL_ROLES = CONSUMERS + [Role.publish_with_confirms, Role.publish_with_confirms, Role.publish_in_transactions,
                         Role.publish_in_order, Role.define, Role.purge_or_delete, Role.redrive,
                         Role.publish_with_ids, Role.work_with_ids, Role.work_carelessly, Role.limit_or_restore]


class Load:
    def __init__(self, nodes: list[Node], seed: int, pace_s: float) -> None:
        """`pace_s` is the mean pause between a publisher's batches. An older format refuses flow settings."""
        self.nodes, self.chance, self.pace_s = nodes, random.Random(seed), pace_s
        self.book = Book()
        for declare in declare_all, self.book.order.declare, self.book.ids.declare:
            with_client(next(node for node in nodes if node.is_up), declare)

    @contextlib.contextmanager
    def running(self, roles: Sequence[Callable[[Role, Node], None]] = ALL_ROLES) -> Iterator[None]:
        stop = threading.Event()
        threads = [threading.Thread(target=Role(self, stop).run, args=(work,), daemon=True) for work in roles]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.join()

    def confirmed(self) -> int:
        return self.book.counts["confirmed"]
