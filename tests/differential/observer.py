"""A connection beside those of the programs, which counts messages, waits for the broker and removes what is left."""
import multiprocessing
import struct
import uuid
from typing import Any, Iterable, Sequence

from harness import Http, check, quote
from harness.client import queue_declare
from harness.wire import Closed, Confirm, Delivery, Gone, short, table

from .connection import Address, Connection
from .steps import Table

FENCE_CHANNEL, CLOCK_CHANNEL = 9, 10
TICK_MS = 5
CLOCK = {"x-queue-type": "quorum", "x-delivery-limit": -1, "x-delayed-retry-type": "all",
         "x-delayed-retry-min": TICK_MS, "x-delayed-retry-max": TICK_MS}
# For each change RabbitMQ matches all policies against all queues, so two changes at once could undo each other.
POLICY_LOCK = multiprocessing.Lock()


class Observer:
    def __init__(self, address: Address) -> None:
        self.address, self.connection = address, Connection(address)
        self.is_rabbitmq = self.connection.server.get("product") == "RabbitMQ"
        self.opened: set[int] = set()
        self.fence = self.clock = ""
        self.tick = 0   # the delivery tag of the clock's message

    def ask(self, requests: Sequence[tuple[int, int, bytes]], first_channel: int = 1) -> list[Any]:
        """Each request has a channel of its own, so that a refusal does not affect the others."""
        channels = range(first_channel, first_channel + len(requests))
        for channel, request in zip(channels, requests):
            if channel not in self.opened:
                self.opened.add(channel)
                self.connection.method(channel, 20, 10, short(""), flush=False)
            self.connection.method(channel, *request, flush=False)
        answers: dict[int, Any] = {}
        while len(answers) < len(requests):
            for channel, event, _ in self.connection.events():
                if isinstance(event, Closed):
                    if event.connection:
                        raise Gone(event.text)
                    self.connection.method(channel, 20, 41)
                    self.opened.remove(channel)
                    answers[channel] = None
                elif (event.cls, event.mid) != (20, 11):
                    answers[channel] = event.args
        return [answers[channel] for channel in channels]

    def counts(self, queues: Sequence[str]) -> list[tuple[int, ...] | None]:
        """Returns the numbers of ready messages and of consumers, or None for a queue that does not exist."""
        answers = self.ask([(50, 10, queue_declare(queue, flags=1)) for queue in queues])
        return [answer and struct.unpack(">II", answer[-8:]) for answer in answers]

    def await_disk(self) -> None:
        """Both brokers commit the writes of all queues together, so a confirm comes after the earlier writes."""
        if not self.fence:
            self.fence = f"fence-{uuid.uuid4().hex}"
            for request in ((50, 10, queue_declare(self.fence, {"x-queue-type": "quorum"}, flags=2)), (85, 10, b"\0")):
                check(self.ask([request], FENCE_CHANNEL) != [None], "the broker refuses a quorum queue with confirms")
        self.connection.add_message(FENCE_CHANNEL, "", self.fence, b"", {"delivery-mode": 2})
        events = [event for _, event, _ in self.connection.events()]
        check(len(events) == 1 and isinstance(events[0], Confirm), f"{events} came in place of a confirm")

    def await_retries(self, delay_ms: int) -> None:
        """Timers fire in order, so the retries that wait this long are due once a later one of its own has come."""
        def next_tick() -> int:
            while not (tags := [one.tag for _, one, _ in self.connection.events() if isinstance(one, Delivery)]):
                pass
            return int(tags[0])

        if not self.clock:
            self.clock = f"clock-{uuid.uuid4().hex}"
            for request in ((50, 10, queue_declare(self.clock, CLOCK, flags=2)),
                            (60, 20, b"\0\0" + short(self.clock) + short("clock") + b"\0" + table({}))):
                check(self.ask([request], CLOCK_CHANNEL) != [None], "the broker refuses a quorum queue with retries")
            self.connection.add_message(CLOCK_CHANNEL, "", self.clock, b"", {})
            self.tick = next_tick()
        for _ in range(0, delay_ms, TICK_MS):
            self.connection.nack(CLOCK_CHANNEL, self.tick)
            self.tick = next_tick()

    def http(self) -> Http:
        address = self.address
        check(address.http, "this step needs the broker's HTTP port, so add ?http=PORT to its URL")
        return Http(address.http, f"{address.user}:{address.password}", address.host)

    def peek(self, queue: str, count: int) -> list[Table]:
        return list(self.http().api(f"queues/{quote(self.address.vhost)}/{queue}/get",
                                    {"count": count, "ackmode": "ack_requeue_true", "encoding": "auto"}))

    def set_policy(self, queue: str, definition: Table, operator: bool) -> bool:
        """Returns whether the broker accepts it. Both brokers answer only when the queue has the new settings."""
        path = f"/api/{'operator-' * operator}policies/{quote(self.address.vhost)}/{queue}"
        # Retry keys have no effect on a classic queue. With other keys beside them, RabbitMQ would ignore those too.
        kind = "queues" if all(key.startswith("delayed-retry-") for key in definition) else "quorum_queues"
        body = {"pattern": f"^{queue}$", "apply-to": kind, "definition": definition} if definition else None
        with POLICY_LOCK:
            answer = self.http().request("PUT" if definition else "DELETE", path, body)
        check(answer.status in (201, 204, 400, 404), f"{path} gives {answer.status}: {answer.text}")
        return answer.status < 300

    def delete(self, queues: Iterable[str], exchanges: Iterable[str] = ()) -> None:
        self.ask([(kind, method, b"\0\0" + short(name) + b"\0")
                  for kind, method, names in ((50, 40, queues), (40, 20, exchanges)) for name in names])

    def close(self) -> None:
        try:
            if self.clock:   # Its consumer would be cancelled among the answers.
                self.ask([(60, 30, short("clock") + b"\0")], CLOCK_CHANNEL)
            self.delete(filter(None, [self.fence, self.clock]))
        finally:
            self.connection.close()
