"""What the rules for known differences may ask about a program that is being played."""
import collections
from typing import Iterable

from . import settings
from .mismatch import Mismatch, bodies
from .player import Channel, Effects, Held, Player
from .steps import (QUEUES, Bind, Close, Commit, Delete, Disconnect, Exchange, Policy, Prefetch, Publish, Purge,
                    Recover, Rollback, Select, Settle, Step, Table)

LIMITS = ("x-max-length", "x-max-length-bytes")


def possible_targets(step: Publish) -> set[str]:
    keys = {step.key, *step.headers.get("CC", []), *step.headers.get("BCC", [])}
    return {queue for queue in QUEUES if step.exchange or queue in keys}


class Situation:
    """Until the present step the brokers have agreed, so either player can answer for both."""

    def __init__(self, *players: Player) -> None:
        self.players = players
        self.ours, self.theirs = sorted(players, key=lambda player: player.is_rabbitmq)
        self.step: Step = Close()
        # The queues whose ready messages may be in different orders, each with the known difference that caused it
        self.reordered: dict[str, str] = {}
        self.expiring: set[str] = set()   # the bodies of the messages with an expiration of 0
        self.expired_before: collections.Counter[str] = collections.Counter()
        self.letter_sources_before: set[str] = set()   # those of the last step
        self.their_failures: dict[Held, int] = {}   # RabbitMQ's count for each message that was held before the step
        self.sizes: dict[str, int] = {}   # by the body
        self.priorities: set[int] = set()   # those of all publishes, as a quorum queue counts them
        self.given_back_before: set[str] = set()
        self.crashed_before: set[tuple[str, str]] = set()   # pairs of a queue and a body
        self.orphans: set[Held] = set()   # Clients hold them, and their queues have been deleted.
        self.with_leftovers: set[str] = set()   # the queues that have been without retries while their messages waited
        self.deleted: set[str] = set()   # the names that a step has tried to delete
        # The bodies of the requeued messages in each queue: those that wait for a long delay, and those that are ready
        self.waiting: dict[str, list[str]] = collections.defaultdict(list)
        self.returned: dict[str, list[str]] = collections.defaultdict(list)

    def turn_to(self, step: Step) -> None:
        self.step = step
        self.their_failures = {one: one.failures for channel in self.theirs.channels.values()
                               for one in channel.unsettled()}
        if isinstance(step, Publish):
            self.expiring.update(step.bodies() if step.expiration == "0" else [])
            self.priorities.add(4 if step.priority is None else min(step.priority, 31))
            self.sizes |= {body: max(len(body), step.size) for body in step.bodies()}
        elif isinstance(step, Delete):
            self.deleted.add(step.name)

    @property
    def channel(self) -> Channel:
        return self.ours.channels.get(self.step.channel) or Channel()

    def arguments(self, queue: str, in_rabbitmq: bool = False) -> Table:
        """They include what policies set, also in the present step, and are still known after the queue's deletion."""
        policies = self.ours.policies
        if isinstance(self.step, Policy) and settings.is_valid(self.step.definition):
            policies = policies | {(self.step.queue, self.step.operator): self.step.definition}
        return settings.resolved(getattr(self.ours.declared.get(queue), "arguments", {}),
                                 policies.get((queue, False), {}), policies.get((queue, True), {}), in_rabbitmq)

    def foreseen(self) -> Effects:
        """Returns what the present step will settle or give back, before it is played."""
        effects, step, channel = Effects({}), self.step, self.channel
        if isinstance(step, Settle) and channel.mode != "tx":
            effects.add(step, channel.covered_by(step))
        elif isinstance(step, Commit):
            for settlement in channel.settlements:
                effects.add(*settlement)
        elif isinstance(step, Recover):
            effects.requeued += channel.held.values()
        for closed in self.ours.closed_by(step).values():
            effects.lose(closed)
        return effects

    def is_over_delivery_limit(self, queue: str, count: int) -> bool:
        return bool(0 <= self.arguments(queue).get("x-delivery-limit", -1) < count)

    def delay_ms(self, one: Held, is_failure: bool, in_rabbitmq: bool = False) -> int:
        """Returns how long a message waits after this requeue. One that is given up does not wait."""
        if self.is_over_delivery_limit(one.queue, one.failures + is_failure):
            return 0
        failures = self.their_failures.get(one, one.failures) if in_rabbitmq else one.failures
        return settings.delay_ms(self.arguments(one.queue, in_rabbitmq), is_failure, failures)

    def short_delay_ms(self) -> int:
        """Returns the longest delay that has begun in the present step and will end."""
        delays = [self.delay_ms(*requeue, in_rabbitmq) for requeue in self.ours.effects.requeues()
                  for in_rabbitmq in (False, True)]
        # TarryMQ's timer ends the wait of an expired message with its next tick.
        delays += [1 for one, _ in self.ours.effects.requeues() if self.has_expired(one)]
        return max((delay for delay in delays if delay < settings.LONG_MS), default=0)

    def has_expired(self, one: Held) -> bool:
        return one.body in self.expiring or self.arguments(one.queue).get("x-message-ttl") == 0

    def requeued_bodies(self, queue: str, to_wait: bool) -> list[str]:
        """Returns those that the present step has requeued, either for a long delay or not."""
        return [one.body for one, is_failure in self.ours.effects.requeues()
                if one.queue == queue and (self.delay_ms(one, is_failure) >= settings.LONG_MS) == to_wait]

    def exceeds_limit(self, queue: str, sizes: list[int], overhead: int = 0) -> bool:
        """Tells whether messages of these sizes and those that already wait are too much for the queue."""
        sizes, arguments = sizes + [self.sizes[body] for body in self.waiting[queue]], self.arguments(queue)
        amounts = len(sizes), sum(sizes) + overhead * len(sizes)
        return any(amount > arguments[name] for name, amount in zip(LIMITS, amounts) if name in arguments)

    def is_quorum(self, queue: str) -> bool:
        return self.arguments(queue).get("x-queue-type") == "quorum"

    def is_single_active(self, queue: str) -> bool:
        return "x-single-active-consumer" in self.arguments(queue)

    def is_auto_delete(self, queue: str) -> bool:
        return bool(getattr(self.ours.declared.get(queue), "auto_delete", False))

    def has_priorities(self, queue: str) -> bool:
        return "x-max-priority" in self.arguments(queue) or self.is_quorum(queue) and len(self.priorities) > 1

    def overflow(self, queue: str) -> str:
        """It is empty for a queue without a length limit."""
        arguments = self.arguments(queue)
        return arguments.get("x-overflow", "drop-head") if any(name in arguments for name in LIMITS) else ""

    def may_be_full(self, queue: str, ready: int | None = None) -> bool:
        """Tells whether one more message may exceed a limit, by default with those that TarryMQ has ready."""
        ready = self.ours.ready.get(queue, 0) if ready is None else ready
        count = ready + 1 + len(self.requeued_bodies(queue, True))
        return self.exceeds_limit(queue, [max(self.sizes.values(), default=0)] * count)

    def lead(self, queue: str) -> int:
        """Returns how many more messages TarryMQ has delivered in this step than RabbitMQ."""
        return self.ours.delivered(queue) - self.theirs.delivered(queue)

    def gain(self, queue: str) -> int:
        """Returns how many more messages TarryMQ has delivered in this step or has ready than RabbitMQ."""
        return self.lead(queue) + self.ours.ready.get(queue, 0) - self.theirs.ready.get(queue, 0)

    def dead_letter_targets(self, queue: str) -> set[str]:
        """It may name too many, because it does not follow bindings and keys."""
        arguments = self.arguments(queue)
        if "x-dead-letter-exchange" not in arguments:
            return set()
        if not arguments["x-dead-letter-exchange"] and "x-dead-letter-routing-key" in arguments:
            return {arguments["x-dead-letter-routing-key"]}
        return set(QUEUES)

    def letter_reach(self, queues: Iterable[str]) -> set[str]:
        """Returns the queues that the dead letters of these may reach within one step."""
        reached = {target for queue in queues for target in self.dead_letter_targets(queue)}
        for _ in QUEUES:
            reached = reached.union(*map(self.dead_letter_targets, filter(self.may_drop, reached)))
        return reached

    def may_expire(self, queue: str) -> bool:
        return queue in self.expired() or self.arguments(queue).get("x-message-ttl") == 0

    def may_drop(self, queue: str) -> bool:
        return bool(self.overflow(queue)) or self.may_expire(queue)

    def may_drop_requeued(self, queue: str) -> bool:
        return self.may_drop(queue) or "x-delivery-limit" in self.arguments(queue)

    def given_back(self) -> set[str]:
        """Returns the bodies that have been requeued or rejected so far."""
        effects = self.ours.effects
        return self.given_back_before | {one.body for one in effects.requeued + effects.rejected}

    def crashed(self) -> set[tuple[str, str]]:
        """Returns the queue and the body of each message that a kill or a refusal has returned in the present step."""
        effects = self.ours.effects
        is_crash = effects.closed and not isinstance(self.step, (Close, Disconnect))
        return {(one.queue, one.body) for one in effects.settled() if is_crash}

    def requeued_to(self) -> set[str]:
        return {one.queue for one in self.ours.effects.requeued}

    def publish_targets(self) -> set[str]:
        """Returns the queues that the publishes of the present step may have reached."""
        return {queue for step in self.ours.effects.published for queue in possible_targets(step)}

    def expired(self) -> collections.Counter[str]:
        """Counts the messages with an expiration of 0 that may have entered each queue since it was last empty."""
        effects = self.ours.effects
        entered = [queue for step in effects.published if step.expiration == "0"
                   for queue in [*possible_targets(step)] * step.count]
        entered += [one.queue for one in effects.requeued if one.body in self.expiring]
        return self.expired_before + collections.Counter(entered)

    def letter_sources(self) -> set[str]:
        """Returns the queues that may have sent dead letters in the present step."""
        sources = {one.queue for one in self.ours.effects.rejected}
        sources.update(filter(self.may_drop_requeued, self.requeued_to()))
        sources.update(filter(self.may_drop, self.publish_targets()))
        if isinstance(self.step, Policy) and self.overflow(self.step.queue):
            sources.add(self.step.queue)
        # A message that has expired waits until it is at the head.
        sources |= self.expired_before.keys()
        sources.update(filter(self.may_drop, self.letter_reach(sources)))
        return {queue for queue in sources if self.dead_letter_targets(queue)}

    def receivers(self) -> set[str]:
        """Returns the queues that may have been given a new message in the present step."""
        return self.publish_targets().union(*map(self.dead_letter_targets, self.letter_sources()))

    def is_inert(self) -> bool:
        """Tells whether the step that has just been played can have set no message in motion."""
        effects = self.ours.effects
        return not (effects.published or effects.settled() or effects.closed) and (
            isinstance(self.step, (Exchange, Bind, Select, Publish, Settle, Rollback))
            or isinstance(self.step, Prefetch) and not self.channel.consumers)

    def may_wait_for_disk(self) -> bool:
        return not self.is_inert() and (any(map(self.is_quorum, self.ours.queues)) or bool(self.letter_sources()))

    def finish_step(self, reordered: dict[str, str]) -> None:
        """A queue that drops from another order passes other messages on. An empty queue has no order."""
        self.letter_sources_before, self.given_back_before = self.letter_sources(), self.given_back()
        self.crashed_before |= self.crashed()
        for queue in self.letter_sources_before & reordered.keys():
            if self.may_drop_requeued(queue):
                reordered = dict.fromkeys(self.letter_reach([queue]), reordered[queue]) | reordered
        self.reordered = {queue: name for queue, name in reordered.items() if self.ours.ready.get(queue)}
        self.expired_before = collections.Counter(
            {queue: count for queue, count in self.expired().items() if self.ours.ready.get(queue)})
        self.orphans = {one for channel in self.ours.channels.values() for one in channel.unsettled()
                        if one in self.orphans or one.queue not in self.ours.queues}
        for queue in QUEUES:
            self.waiting[queue] += self.requeued_bodies(queue, True)
            if queue not in self.ours.queues or self.step == Purge(queue, channel=self.step.channel):
                self.waiting[queue].clear()
                self.with_leftovers.discard(queue)
            if self.waiting[queue] and not settings.has_retries(self.arguments(queue)):
                self.with_leftovers.add(queue)
            returned = collections.Counter(self.returned[queue] + self.requeued_bodies(queue, False))
            returned.subtract(body for source, events in self.ours.seen.items() if source.queue == queue
                              for body in bodies(events))
            self.returned[queue] = list(returned.elements()) if self.ours.ready.get(queue) else []

    def may_follow_from_order(self, queue: str, mismatch: Mismatch) -> bool:
        """Another order changes which messages come. Only sizes and expirations let it change how many come."""
        reach = {queue, *(self.letter_reach([queue]) if self.may_drop(queue) else [])}
        counts_hold = queue not in self.expired() and "x-max-length-bytes" not in self.arguments(queue)
        sources = mismatch.sources()
        return any(source.queue in reach for source in sources) and not (counts_hold and any(
            source.queue == queue and not mismatch.has_equal_counts(source) for source in sources))
