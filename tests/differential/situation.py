"""What the rules for known differences may ask about a program that is being played."""
import collections
from typing import Iterable

from .mismatch import Mismatch
from .player import Channel, Player
from .steps import QUEUES, Bind, Close, Exchange, Prefetch, Publish, Rollback, Select, Settle, Step, Table

LIMITS = ("x-max-length", "x-max-length-bytes")


def possible_targets(step: Publish) -> set[str]:
    keys = {step.key, *step.headers.get("CC", []), *step.headers.get("BCC", [])}
    return {queue for queue in QUEUES if step.exchange or queue in keys}


class Situation:
    """Until the present step the brokers have agreed, so either player can answer for both."""

    def __init__(self, *players: Player) -> None:
        self.players = players
        self.ours, self.theirs = sorted(players, key=lambda player: player.observer.is_rabbitmq)
        self.step: Step = Close()
        # The queues whose ready messages may be in different orders, each with the known difference that caused it
        self.reordered: dict[str, str] = {}
        self.expiring: set[str] = set()   # the bodies of the messages with an expiration of 0
        self.expired_before: collections.Counter[str] = collections.Counter()
        self.letter_sources_before: set[str] = set()   # those of the last step
        self.longest_body = self.highest_priority = 0

    def turn_to(self, step: Step) -> None:
        self.step = step
        if isinstance(step, Publish):
            self.expiring.update(step.bodies() if step.expiration == "0" else [])
            self.highest_priority = max(self.highest_priority, step.priority or 0)
            self.longest_body = max(self.longest_body, *map(len, step.bodies()))

    @property
    def channel(self) -> Channel:
        return self.ours.channels.get(self.step.channel) or Channel()

    def arguments(self, queue: str) -> Table:
        """They are also known after the queue's deletion."""
        return getattr(self.ours.declared.get(queue), "arguments", {})

    def is_quorum(self, queue: str) -> bool:
        return self.arguments(queue).get("x-queue-type") == "quorum"

    def is_single_active(self, queue: str) -> bool:
        return "x-single-active-consumer" in self.arguments(queue)

    def is_auto_delete(self, queue: str) -> bool:
        return bool(getattr(self.ours.declared.get(queue), "auto_delete", False))

    def has_priorities(self, queue: str) -> bool:
        return "x-max-priority" in self.arguments(queue)

    def overflow(self, queue: str) -> str:
        """It is empty for a queue without a length limit."""
        arguments = self.arguments(queue)
        return arguments.get("x-overflow", "drop-head") if any(name in arguments for name in LIMITS) else ""

    def may_be_full(self, queue: str, ready: int | None = None) -> bool:
        """Tells whether one more message may exceed a limit, by default with those that TarryMQ has ready."""
        ready, arguments = self.ours.ready.get(queue, 0) if ready is None else ready, self.arguments(queue)
        return any((ready + 1) * size > arguments[name] for name, size in zip(LIMITS, (1, self.longest_body))
                   if name in arguments)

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
        self.letter_sources_before = self.letter_sources()
        for queue in self.letter_sources_before & reordered.keys():
            if self.may_drop_requeued(queue):
                reordered = dict.fromkeys(self.letter_reach([queue]), reordered[queue]) | reordered
        self.reordered = {queue: name for queue, name in reordered.items() if self.ours.ready.get(queue)}
        self.expired_before = collections.Counter(
            {queue: count for queue, count in self.expired().items() if self.ours.ready.get(queue)})

    def may_follow_from_order(self, queue: str, mismatch: Mismatch) -> bool:
        """Another order changes which messages come. Only sizes and expirations let it change how many come."""
        reach = {queue, *(self.letter_reach([queue]) if self.may_drop(queue) else [])}
        counts_hold = queue not in self.expired() and "x-max-length-bytes" not in self.arguments(queue)
        sources = mismatch.sources()
        return any(source.queue in reach for source in sources) and not (counts_hold and any(
            source.queue == queue and not mismatch.has_equal_counts(source) for source in sources))
