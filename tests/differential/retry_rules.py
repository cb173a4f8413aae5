"""Recognises the known differences in the limits and retries of quorum queues. See rules.py for the others."""
from typing import Iterable

from . import settings, steps
from .mismatch import Mismatch
from .player import Effects
from .situation import Situation
from .steps import EXCHANGES, QUEUES

DEFAULT_LIMIT = 20
PROPERTIES_MAX = 1500   # the bytes of a message's properties, with its history as a dead letter


def full_quorum_queues(now: Situation) -> Iterable[str]:
    """RabbitMQ drops the message that is next, which is the oldest unless priorities or requeues come into it."""
    changed = now.receivers() | now.requeued_to() | ({now.step.queue} if isinstance(now.step, steps.Policy) else set())
    return [queue for queue in filter(now.is_quorum, changed)
            if now.overflow(queue) == "drop-head" and now.may_be_full(queue)
            and (len(now.priorities) > 1 or now.returned[queue] or now.requeued_bodies(queue, False))]


def is_limit_reached_by_properties(now: Situation, mismatch: Mismatch) -> bool:
    """The limit must be so low that properties alone could reach it. Random programs draw none of those."""
    return any(now.gain(queue) > 0 and now.arguments(queue)["x-max-length-bytes"] < PROPERTIES_MAX
               for queue in filter(now.is_quorum, mismatch.queues()) if "x-max-length-bytes" in now.arguments(queue))


def is_limit_spent_on_nacks(now: Situation, effects: Effects) -> bool:
    return any(now.is_over_delivery_limit(one.queue, one.requeues + 1)
               and not now.is_over_delivery_limit(one.queue, one.failures + is_failure)
               for one, is_failure in effects.requeues())


def spends_limit_on_nacks(now: Situation) -> bool:
    return is_limit_spent_on_nacks(now, now.foreseen())


def has_spent_limit_on_nacks(now: Situation) -> bool:
    """A refusal has closed the channel, which no rule can foresee."""
    return is_limit_spent_on_nacks(now, now.ours.effects)


def is_limit_spent_elsewhere(now: Situation, effects: Effects) -> bool:
    """RabbitMQ has brought failures along from the queue that a dead letter comes from."""
    return any(now.is_over_delivery_limit(one.queue, now.their_failures.get(one, 0) + is_failure)
               and not now.is_over_delivery_limit(one.queue, one.failures + is_failure)
               for one, is_failure in effects.requeues())


def spends_limit_of_letter(now: Situation) -> bool:
    return is_limit_spent_elsewhere(now, now.foreseen())


def has_spent_limit_of_letter(now: Situation) -> bool:
    return is_limit_spent_elsewhere(now, now.ours.effects)


def is_kept_without_limit(now: Situation, _: Mismatch) -> bool:
    return any(one.failures >= DEFAULT_LIMIT and now.gain(one.queue) > 0 and now.is_quorum(one.queue)
               and "x-delivery-limit" not in now.arguments(one.queue)
               and not settings.has_retries(now.arguments(one.queue)) for one in now.ours.effects.failed)


def is_longer_without_maximum(now: Situation, mismatch: Mismatch) -> bool:
    return mismatch.symptoms() == {"answer early"} and [{"early": False}] in now.ours.seen.values() and any(
        settings.MAX not in now.arguments(queue) for queue in now.requeued_to())


def is_contested(now: Situation, effects: Effects) -> bool:
    """Tells whether a message waits in one broker and not in the other, or outlasts the program in only one."""
    delays = [[now.delay_ms(*requeue, in_rabbitmq) for in_rabbitmq in (False, True)] for requeue in effects.requeues()]
    return any(min(pair) < bound <= max(pair) for pair in delays for bound in (1, settings.LONG_MS))


def requeues_under_contested_settings(now: Situation) -> bool:
    return is_contested(now, now.foreseen())


def has_requeued_under_contest(now: Situation) -> bool:
    return is_contested(now, now.ours.effects)


def expires_while_waiting(now: Situation, effects: Effects) -> bool:
    return any(now.delay_ms(one, is_failure) >= settings.LONG_MS and now.has_expired(one)
               for one, is_failure in effects.requeues())


def delays_expired_message(now: Situation) -> bool:
    return expires_while_waiting(now, now.foreseen())


def has_delayed_expired_message(now: Situation) -> bool:
    return expires_while_waiting(now, now.ours.effects)


def is_room_left_by_former_retries(now: Situation, mismatch: Mismatch) -> bool:
    return any(now.waiting[queue] and (queue in now.with_leftovers or not settings.has_retries(now.arguments(queue)))
               and now.gain(queue) > 0 and now.may_be_full(queue) for queue in mismatch.queues())


def is_deleted_with_retries(now: Situation, mismatch: Mismatch) -> bool:
    if not isinstance(now.step, steps.Delete) or mismatch.symptoms() != {"answer messages"}:
        return False
    ours, theirs = (player.seen[mismatch.sources()[0]][0]["messages"] for player in (now.ours, now.theirs))
    return bool(ours - theirs == len(now.waiting[now.step.name]))


def may_be_refused(now: Situation) -> bool:
    step = now.step
    if isinstance(step, steps.Commit):
        return bool(now.channel.publishes) and any(now.overflow(queue).startswith("reject") for queue in QUEUES)
    if isinstance(step, (steps.Queue, steps.Exchange, steps.Policy)):
        return False
    names = [getattr(step, field, "") for field in ("queue", "source", "target", "exchange")]
    consumers = [step, *now.ours.subscribed.values()] if isinstance(step, steps.Consume) else []
    return (isinstance(step, steps.Delete) and (step.if_empty or step.if_unused)
            or any(one.exclusive for one in consumers)
            or any(name not in now.ours.queues for name in names if name in QUEUES)
            or any(name not in now.ours.declared or name in now.deleted or now.is_auto_delete(name)
                   for name in names if name in EXCHANGES))


def overfills_with_retries(now: Situation) -> bool:
    """Tells whether the waiting messages alone may come to exceed a limit, also because a refusal closes a channel."""
    effects, fed = now.foreseen(), set()
    if may_be_refused(now):
        effects.lose(now.channel)
        if isinstance(now.step, steps.Commit):   # Its own consumers may get what it publishes before it fails.
            fed = {consumer.queue for consumer in now.channel.consumers.values()}
    for queue in filter(now.is_quorum, now.ours.queues):
        sizes = [now.sizes[one.body] for one, is_failure in effects.requeues()
                 if one.queue == queue and settings.delay_ms(now.arguments(queue, True), is_failure, 0)]
        is_fed = queue in fed and settings.delay_ms(now.arguments(queue, True), True, 0)
        if now.overflow(queue) == "drop-head" and (is_fed or now.exceeds_limit(queue, sizes, PROPERTIES_MAX)):
            return True
    return False
