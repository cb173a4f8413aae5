"""A connection beside those of the programs, which counts messages, waits for the disk and removes what is left."""
import struct
import uuid
from typing import Any, Iterable, Sequence

from harness import check
from harness.client import queue_declare
from harness.wire import Closed, Confirm, Gone, short

from .connection import Address, Connection

FENCE_CHANNEL = 9


class Observer:
    def __init__(self, address: Address) -> None:
        self.address, self.connection = address, Connection(address)
        self.is_rabbitmq = self.connection.product == "RabbitMQ"
        self.opened: set[int] = set()
        self.fence = ""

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

    def delete(self, queues: Iterable[str], exchanges: Iterable[str] = ()) -> None:
        self.ask([(kind, method, b"\0\0" + short(name) + b"\0")
                  for kind, method, names in ((50, 40, queues), (40, 20, exchanges)) for name in names])

    def close(self) -> None:
        try:
            self.delete([self.fence] if self.fence else [])
        finally:
            self.connection.close()
