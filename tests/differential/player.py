"""Plays a program on one broker, and notes what the clients see."""
import collections
import contextlib
import dataclasses
import struct
import time
import uuid
from typing import Any, Callable, Iterator, NamedTuple

from harness.client import exchange_declare, queue_declare
from harness.wire import Closed, Confirm, Delivery, Gone, Returned, short, table

from . import steps
from .connection import Connection
from .observer import Observer
from .steps import EXCHANGES, QUEUES, Step, Table, connection_of

PING = (40, 10, exchange_declare("amq.direct", "direct", flags=1))
GOODBYE = struct.pack(">H", 200) + short("") + bytes(4)


class Source(NamedTuple):
    """Events of one source have an order. `kind` is consumer, get, answer, return, confirm or queue."""
    kind: str
    name: str
    queue: str = ""

    def __str__(self) -> str:
        return f"{self.kind} {self.name}" + (f" of {self.queue}" if self.kind == "consumer" else "")


View = dict[Source, list[Table]]


@dataclasses.dataclass(frozen=True, order=True)
class Held:
    queue: str
    body: str
    consumer: str   # It is empty after basic.get.
    # How often the queue has taken the message back, and how many of those were failures
    requeues: int = dataclasses.field(default=0, compare=False)
    failures: int = dataclasses.field(default=0, compare=False)


@dataclasses.dataclass
class Channel:
    mode: str = ""
    prefetch: int = 0
    shared_prefetch: int = 0
    consumers: dict[str, steps.Consume] = dataclasses.field(default_factory=dict)
    held: dict[int, Held] = dataclasses.field(default_factory=dict)
    has_acked: bool = False
    published: int = 0
    unconfirmed: dict[int, str] = dataclasses.field(default_factory=dict)
    # These two wait for a commit.
    publishes: list[steps.Publish] = dataclasses.field(default_factory=list)
    settlements: list[tuple[steps.Settle, dict[int, Held]]] = dataclasses.field(default_factory=list)

    def unsettled(self) -> list[Held]:
        """Returns what the broker regards as held."""
        return [*self.held.values(), *(one for _, covered in self.settlements for one in covered.values())]

    def covered_by(self, step: steps.Settle) -> dict[int, Held]:
        """Delivery tags differ between brokers, so a step picks by the message."""
        tags = sorted(self.held, key=self.held.__getitem__)
        last = tags[step.pick % len(tags)]
        return {tag: one for tag, one in self.held.items() if tag == last or step.multiple and tag < last}

    def picked_by(self, step: steps.Cancel) -> steps.Consume:
        return self.consumers[sorted(self.consumers)[step.pick % len(self.consumers)]]


@dataclasses.dataclass
class Effects:
    """What the clients have handed to the queues in the present step, and how many messages were ready before."""
    ready_before: dict[str, int]
    published: list[steps.Publish] = dataclasses.field(default_factory=list)
    acked: list[Held] = dataclasses.field(default_factory=list)
    requeued: list[Held] = dataclasses.field(default_factory=list)
    failed: list[Held] = dataclasses.field(default_factory=list)   # the requeued ones that count as failures
    rejected: list[Held] = dataclasses.field(default_factory=list)
    closed: list[Channel] = dataclasses.field(default_factory=list)
    has_committed_settlements: bool = False

    def settled(self) -> list[Held]:
        return [*self.acked, *self.requeued, *self.rejected]

    def add(self, step: steps.Settle, covered: dict[int, Held]) -> None:
        (self.acked if step.how == "ack" else self.requeued if step.requeue else self.rejected).extend(covered.values())
        if step.requeue and step.how == "reject":
            self.failed += covered.values()

    def lose(self, channel: Channel) -> None:
        self.requeued += channel.unsettled()
        self.failed += channel.unsettled()
        self.closed.append(channel)

    def requeues(self) -> list[tuple[Held, bool]]:
        """Returns each requeued message, and whether it has failed."""
        return [(one, any(one is other for other in self.failed)) for one in self.requeued]


def body_of(event: Delivery | Returned) -> str:
    return str(event.body.decode().rstrip())


class Player:
    """Names get a prefix on the broker, so that several programs can share it."""

    def __init__(self, observer: Observer, swapped: bool = False) -> None:
        """A broker deals connections to its workers in rotation, so `swapped` gives each the other one's worker."""
        self.observer, self.prefix = observer, f"p{uuid.uuid4().hex[:12]}-"
        self.is_rabbitmq = observer.is_rabbitmq
        self.connections = {number: Connection(observer.address) for number in ((1, 0) if swapped else (0, 1))}
        self.channels: dict[int, Channel] = {}
        self.queues: dict[str, Table] = {}   # the arguments of those that exist
        self.declared: dict[str, Step] = {}
        self.policies: dict[tuple[str, bool], Table] = {}   # by the queue, and whether it is an operator's
        self.subscribed: dict[str, steps.Consume] = {}
        self.ready: dict[str, int] = {}
        self.effects = Effects({})
        self.seen: View = collections.defaultdict(list)
        self.getting = steps.Get("")

    def delivered(self, queue: str) -> int:
        """Counts the messages that have come from this queue in the present step."""
        return sum("body" in event for source, events in self.seen.items() if source.queue == queue for event in events)

    def can_play(self, step: Step) -> bool:
        return True

    def play(self, step: Step) -> None:
        self.seen.clear()
        self.effects = Effects(dict(self.ready))
        if step.channel not in self.channels:
            self.channels[step.channel] = Channel()
            self.call(step.channel, 20, 10, short(""))
        getattr(self, "play_" + type(step).__name__.lower())(step, self.channels[step.channel])

    def await_rest(self, disk: bool, delay_ms: int) -> None:
        if disk:
            self.observer.await_disk()
        if delay_ms:
            self.look()   # The delays begin when the queues have taken the messages back.
            self.observer.await_retries(delay_ms)

    def look(self) -> View:
        """Returns all that the present step has led to so far."""
        for queue, counts in zip(list(self.queues), self.observer.counts(self.named(list(self.queues)))):
            if counts:
                self.ready[queue] = counts[0]
                self.seen[Source("queue", queue, queue)] = [{"ready": counts[0], "consumers": counts[1]}]
            else:
                self.seen.pop(Source("queue", queue, queue), None)
                del self.queues[queue]
                self.ready.pop(queue, None)
        for number in [number for number, channel in self.channels.items() if channel.consumers or channel.unconfirmed]:
            if number in self.channels:
                self.call(number, *PING)
        return {source: list(events) for source, events in self.seen.items()}

    def awaits_confirms(self) -> bool:
        return any(channel.unconfirmed for channel in self.channels.values())

    def end(self) -> None:
        try:
            self.observer.delete(*([self.prefix + name for name in names if name in self.declared]
                                   for names in (QUEUES, EXCHANGES)))
            for (queue, operator), definition in self.policies.items():
                if definition:
                    self.observer.set_policy(self.named(queue), {}, operator)
        finally:
            for connection in self.connections.values():
                connection.close()

    # -- The steps

    def play_queue(self, step: steps.Queue, _: Channel) -> None:
        self.declared[step.name] = step
        request = queue_declare(self.named(step.name), self.named(step.arguments), 2 | step.auto_delete << 3)
        if self.ask(step, 50, 10, request):
            self.queues.setdefault(step.name, step.arguments)

    def play_exchange(self, step: steps.Exchange, _: Channel) -> None:
        self.declared[step.name] = step
        self.ask(step, 40, 10, exchange_declare(self.named(step.name), step.kind, self.named(step.arguments),
                                                step.auto_delete << 2))

    def play_bind(self, step: steps.Bind, _: Channel) -> None:
        method = ((50, 20), (50, 50)) if step.target in QUEUES else ((40, 30), (40, 40))
        no_wait = b"" if method[step.undo] == (50, 50) else b"\0"
        self.ask(step, *method[step.undo],
                 self.names(step.target, step.source, step.key) + no_wait + table(step.arguments))

    def play_delete(self, step: steps.Delete, _: Channel) -> None:
        if step.name in QUEUES:
            self.ask(step, 50, 40, self.names(step.name) + bytes([step.if_unused | step.if_empty << 1]), counts=True)
        else:
            self.ask(step, 40, 20, self.names(step.name) + bytes([step.if_unused]))

    def play_policy(self, step: steps.Policy, _: Channel) -> None:
        if accepted := self.observer.set_policy(self.named(step.queue), self.named(step.definition), step.operator):
            self.policies[step.queue, step.operator] = step.definition
        self.seen[Source("answer", "over HTTP")].append({"accepted": accepted})

    def play_purge(self, step: steps.Purge, _: Channel) -> None:
        self.ask(step, 50, 30, self.names(step.queue) + b"\0", counts=True)

    def play_publish(self, step: steps.Publish, channel: Channel) -> None:
        (channel.publishes if channel.mode == "tx" else self.effects.published).append(step)
        properties = {"headers": self.named(step.all_headers()) or None,
                      "delivery-mode": 2 if step.persistent else None,
                      "priority": step.priority, "expiration": step.expiration, "type": step.kind or None}
        for body in step.bodies():
            if channel.mode == "confirm":
                channel.published += 1
                channel.unconfirmed[channel.published] = body
            self.connection(step.channel).add_message(step.channel, self.named(step.exchange), self.named(step.key),
                                                      body.ljust(step.size).encode(), properties, step.mandatory)
        self.call(step.channel, *PING)

    def play_prefetch(self, step: steps.Prefetch, channel: Channel) -> None:
        if step.shared:
            channel.shared_prefetch = step.count
        else:
            channel.prefetch = step.count
        self.ask(step, 60, 10, struct.pack(">IHB", 0, step.count, step.shared))

    def play_consume(self, step: steps.Consume, channel: Channel) -> None:
        channel.consumers[step.tag] = self.subscribed[step.tag] = step
        began = time.monotonic()
        self.ask(step, 60, 20, self.names(step.queue, step.tag) + bytes([step.no_ack << 1 | step.exclusive << 2])
                 + table({"x-priority": step.priority} if step.priority else {}))
        self.await_event(step, began, step.timeout_ms, lambda: step.tag not in channel.consumers)

    def play_cancel(self, step: steps.Cancel, channel: Channel) -> None:
        tag = channel.picked_by(step).tag
        self.ask(step, 60, 30, short(tag) + b"\0")
        channel.consumers.pop(tag, None)

    def play_get(self, step: steps.Get, _: Channel) -> None:
        self.getting = step
        self.ask(step, 60, 70, self.names(step.queue) + bytes([step.no_ack]))

    def play_drain(self, step: steps.Drain, channel: Channel) -> None:
        for _ in range(self.ready.get(step.queue, 0)):
            if step.channel in self.channels:
                self.play_get(steps.Get(step.queue, no_ack=True, channel=step.channel), channel)

    def play_look(self, step: steps.Look, channel: Channel) -> None:
        for _ in range(step.count or self.ready.get(step.queue, 0)):
            if step.channel in self.channels:
                self.play_get(steps.Get(step.queue, channel=step.channel), channel)

    def play_peek(self, step: steps.Peek, _: Channel) -> None:
        for one in self.observer.peek(self.named(step.queue), step.count):
            properties, body = dict(one["properties"] or {}), one["payload"].rstrip()
            properties |= properties.pop("headers", {})
            self.effects.requeued.append(Held(step.queue, body, ""))
            self.seen[Source("get", f"from {step.queue}", step.queue)].append(self.shown({
                "body": body, "exchange": one["exchange"], "key": one["routing_key"],
                "redelivered": one["redelivered"], **properties}))

    def play_settle(self, step: steps.Settle, channel: Channel) -> None:
        covered = channel.covered_by(step)
        for tag in covered:
            del channel.held[tag]
        if channel.mode == "tx":
            channel.settlements.append((step, covered))
        else:
            self.effects.add(step, covered)
            channel.has_acked |= step.how == "ack"
        method, flags = {"ack": (80, int(step.multiple)), "nack": (120, step.multiple | step.requeue << 1),
                         "reject": (90, int(step.requeue))}[step.how]
        began, kept = time.monotonic(), len(channel.held)
        self.connection(step.channel).method(step.channel, 60, method, struct.pack(">QB", max(covered), flags), False)
        self.call(step.channel, *PING)
        self.await_event(step, began, step.delay_ms, lambda: len(channel.held) > kept)

    def play_recover(self, step: steps.Recover, channel: Channel) -> None:
        self.effects.requeued += channel.held.values()
        channel.held.clear()
        self.ask(step, 60, 110, b"\1")

    def play_select(self, step: steps.Select, channel: Channel) -> None:
        channel.mode = step.mode
        self.ask(step, *((90, 10, b"") if step.mode == "tx" else (85, 10, b"\0")))

    def play_commit(self, step: steps.Commit, channel: Channel) -> None:
        self.effects.published += channel.publishes
        self.effects.has_committed_settlements = bool(channel.settlements)
        for settlement in channel.settlements:
            self.effects.add(*settlement)
        channel.has_acked |= bool(self.effects.acked)
        channel.publishes, channel.settlements = [], []
        self.ask(step, 90, 20, b"")

    def play_rollback(self, step: steps.Rollback, channel: Channel) -> None:
        for _, covered in channel.settlements:
            channel.held.update(covered)
        channel.publishes, channel.settlements = [], []
        self.ask(step, 90, 30, b"")

    def play_close(self, step: steps.Close, _: Channel) -> None:
        self.ask(step, 20, 40, GOODBYE)
        self.forget(step.channel)

    def play_disconnect(self, step: steps.Disconnect, _: Channel) -> None:
        with contextlib.closing(self.leave(step)) as connection:
            connection.method(0, 10, 50, GOODBYE)
            while all(number for number, _, _ in connection.events()):
                pass

    def play_kill(self, step: steps.Kill, _: Channel) -> None:
        with contextlib.closing(self.leave(step)) as connection:
            connection.drop()

    # -- Requests and events

    def named(self, value: Any) -> Any:
        if isinstance(value, dict):
            return {key: self.named(one) for key, one in value.items()}
        if isinstance(value, list):
            return [self.named(one) for one in value]
        return self.prefix + value if value in QUEUES or value in EXCHANGES else value

    def names(self, *names: str) -> bytes:
        return b"\0\0" + b"".join(short(self.named(name)) for name in names)

    def shown(self, value: Any) -> Any:
        """Removes the prefix, and the times and clients' addresses in a message's history, which never repeat."""
        if isinstance(value, dict):
            return {key: self.shown(one) for key, one in sorted(value.items()) if key not in ("time", "consumer")}
        if isinstance(value, list):
            return [self.shown(one) for one in value]
        return value.removeprefix(self.prefix) if isinstance(value, str) else value

    def connection(self, channel: int) -> Connection:
        if connection_of(channel) not in self.connections:
            self.connections[connection_of(channel)] = Connection(self.observer.address)
        return self.connections[connection_of(channel)]

    def closed_by(self, step: Step) -> dict[int, Channel]:
        if isinstance(step, (steps.Disconnect, steps.Kill)):
            return {number: one for number, one in self.channels.items()
                    if connection_of(number) == connection_of(step.channel)}
        return {step.channel: self.channels[step.channel]} if isinstance(step, steps.Close) else {}

    def leave(self, step: Step) -> Connection:
        for number in self.closed_by(step):
            self.forget(number)
        return self.connections.pop(connection_of(step.channel))

    def forget(self, number: int) -> None:
        if channel := self.channels.pop(number, None):
            self.effects.lose(channel)

    def await_event(self, step: Step, began: float, least_ms: int, has_come: Callable[[], bool]) -> None:
        """A slow machine can only make the event later. The brokers round their times to milliseconds."""
        if least_ms:
            while step.channel in self.channels and not has_come():
                list(self.take(self.connection(step.channel)))
            self.note("answer", step.channel, {"early": (time.monotonic() - began) * 1000 < least_ms - 2})

    def ask(self, step: Step, kind: int, method: int, arguments: bytes, counts: bool = False) -> bool:
        """Notes the answer. Returns False if the broker closes the channel instead."""
        answer = self.call(step.channel, kind, method, arguments)
        if answer and not isinstance(answer, Delivery):
            details = {"messages": struct.unpack(">I", answer.args)[0]} if counts else {}
            self.note("answer", step.channel, {"method": f"{answer.cls}.{answer.mid}", **details})
        return answer is not None

    def call(self, number: int, kind: int, method: int, arguments: bytes) -> Any:
        """Returns the answer, or None if the broker closes the channel."""
        connection = self.connection(number)
        connection.method(number, kind, method, arguments, flush=False)
        while number in self.channels:
            if answers := list(self.take(connection)):
                return answers[0]
        return None

    def note(self, kind: str, channel: int, event: Table) -> None:
        self.seen[Source(kind, f"on channel {channel}")].append(event)

    def take(self, connection: Connection) -> Iterator[Any]:
        """Notes the events that have come, and yields those that answer a request."""
        for number, event, properties in connection.events():
            if isinstance(event, Closed) and event.connection:
                raise Gone(f"closed with {event.code}")
            if (channel := self.channels.get(number)) is None:
                continue   # RabbitMQ's queues may still deliver behind its channel.close.
            if isinstance(event, Closed):
                connection.method(number, 20, 41)
                self.note("answer", number, {"closed": event.code})
                self.forget(number)
            elif isinstance(event, Delivery):
                self.take_delivery(channel, event, properties)
                if not event.consumer:
                    yield event
            elif isinstance(event, Returned):
                self.note("return", number, self.shown({"body": body_of(event), "code": event.code, **properties}))
            elif isinstance(event, Confirm):
                self.take_confirm(number, channel, event)
            elif (event.cls, event.mid) == (60, 30):
                consumer = channel.consumers.pop(event.args[1:-1].decode())
                self.seen[Source("consumer", consumer.tag, consumer.queue)].append({"cancelled": True})
            else:
                yield event

    def take_delivery(self, channel: Channel, event: Delivery, properties: Table) -> None:
        reader: steps.Consume | steps.Get = channel.consumers[event.consumer] if event.consumer else self.getting
        if not reader.no_ack:
            channel.held[event.tag] = Held(reader.queue, body_of(event), event.consumer,
                                           properties.get("x-acquired-count", 0), properties.get("x-delivery-count", 0))
        kind, name = ("consumer", event.consumer) if event.consumer else ("get", f"from {reader.queue}")
        self.seen[Source(kind, name, reader.queue)].append(self.shown({
            "body": body_of(event), "exchange": event.exchange, "key": event.key,
            "redelivered": event.redelivered, **properties}))

    def take_confirm(self, number: int, channel: Channel, event: Confirm) -> None:
        """Confirms may come in any order, so each publish is a source of its own."""
        for tag in [tag for tag in channel.unconfirmed if tag <= event.tag] if event.multiple else [event.tag]:
            body = channel.unconfirmed.pop(tag, f"the unknown publish {tag}")
            self.seen[Source("confirm", f"of {body} on channel {number}")].append({"accepted": event.ok})
