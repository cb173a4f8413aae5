"""Recognises the known differences. The table in known.py says which function belongs to which, and how it is used.

What a rule may allow is in the row of its entry in docs/internals/comparison.md, "The differences in full".

Keep each rule narrow, because it hides every fault that looks the same. Where TarryMQ may keep or deliver more than
RabbitMQ, the rule checks that it has not lost anything instead.
"""
import collections
import operator
from typing import Iterable

from . import steps
from .mismatch import Mismatch
from .player import Channel, Source
from .situation import Situation, possible_targets
from .steps import QUEUES, Table

# -- Rules that rewrite an event


def drop_history(_: Situation, __: Source, event: Table) -> None:
    event.pop("x-tarry-attempts", None)


def drop_counts_of_letters(now: Situation, _: Source, event: Table) -> None:
    if "x-death" in event and event["body"] in now.given_back():
        for name in ("x-delivery-count", "x-acquired-count", "redelivered"):
            event.pop(name, None)


def sort_keys_of_letters(now: Situation, _: Source, event: Table) -> None:
    if deaths := event.get("x-death"):
        event["x-death"] = [{**death, "routing-keys": sorted(death["routing-keys"])} for death in deaths]
        if any("x-dead-letter-routing-key" in now.arguments(death["queue"]) for death in deaths):
            event.pop("CC", None)
            for death in event["x-death"][:-1]:
                del death["routing-keys"]


def drop_quorum_consumers(now: Situation, source: Source, event: Table) -> None:
    if source.kind == "queue" and now.is_quorum(source.queue):
        del event["consumers"]


# -- Rules that leave a step out


def reroutes_transaction(now: Situation) -> bool:
    may_delete = isinstance(now.step, (steps.Cancel, steps.Close)) and any(
        now.is_auto_delete(consumer.queue) for consumer in now.channel.consumers.values())
    return (may_delete or isinstance(now.step, (steps.Queue, steps.Exchange, steps.Bind, steps.Delete))) and any(
        channel.publishes for channel in now.ours.channels.values())


def cancels_busy_active(now: Situation) -> bool:
    if not isinstance(now.step, steps.Cancel):
        return False
    consumer = now.channel.picked_by(now.step)
    return now.is_single_active(consumer.queue) and any(one.consumer == consumer.tag for one in now.channel.unsettled())


def settles_orphan(now: Situation) -> bool:
    """It takes a message of the new queue that is being held, for which the old one can be mistaken."""
    busy = {one.queue for channel in now.ours.channels.values() for one in channel.unsettled()
            if one not in now.orphans}
    return not isinstance(now.step, steps.Close) and any(
        one in now.orphans and one.queue in busy for one in now.foreseen().settled())


def gets_from_active_quorum(now: Situation) -> bool:
    return (isinstance(now.step, (steps.Get, steps.Drain)) and now.is_quorum(now.step.queue)
            and now.is_single_active(now.step.queue))


def contests_exclusive_quorum(now: Situation) -> bool:
    step = now.step
    if not isinstance(step, steps.Consume) or not now.is_quorum(step.queue) or now.is_single_active(step.queue):
        return False
    return any(step.exclusive or other.exclusive for channel in now.ours.channels.values()
               for other in channel.consumers.values() if other.queue == step.queue)


def limits_channel_of_quorum(now: Situation) -> bool:
    if isinstance(now.step, steps.Consume):
        return now.is_quorum(now.step.queue) and now.channel.shared_prefetch > 0
    queues = [one.queue for one in now.channel.consumers.values()] + [one.queue for one in now.channel.unsettled()]
    return isinstance(now.step, steps.Prefetch) and now.step.shared and any(map(now.is_quorum, queues))


def deletes_quorum_conditionally(now: Situation) -> bool:
    return (isinstance(now.step, steps.Delete) and (now.step.if_unused or now.step.if_empty)
            and now.is_quorum(now.step.name))


def follows_channel_prefetch(now: Situation) -> bool:
    return isinstance(now.step, steps.Prefetch) and not now.step.shared and now.channel.shared_prefetch > 0


def limits_channel_late(now: Situation) -> bool:
    return isinstance(now.step, steps.Prefetch) and now.step.shared and (
        bool(now.channel.settlements) or any(not one.consumer for one in now.channel.unsettled()))


def expires_behind_backlog(now: Situation) -> bool:
    return isinstance(now.step, steps.Publish) and now.step.expiration == "0" and any(
        map(now.ours.ready.get, possible_targets(now.step)))


def feeds_itself(now: Situation, channel: Channel) -> bool:
    """Tells whether the messages that a closing channel gives back may reach one of its own consumers."""
    held = {one.queue for one in channel.unsettled()}
    fed = now.letter_reach(filter(now.may_drop_requeued, held))
    for queue in filter(now.is_quorum, held):
        readers = {one.consumer for one in channel.unsettled() if one.queue == queue}
        if len(readers | {tag for tag, consumer in channel.consumers.items() if consumer.queue == queue}) > 1:
            fed.add(queue)
    return any(consumer.queue in fed for consumer in channel.consumers.values())


def closes_channel_that_feeds_itself(now: Situation) -> bool:
    return isinstance(now.step, steps.Close) and feeds_itself(now, now.channel)


# -- Rules that end a program whether it differs or not


def has_lost_channel_that_is_fed(now: Situation) -> bool:
    """A commit that fails has still given its messages to the queues that had room."""
    fed = now.receivers() if isinstance(now.step, steps.Commit) else set()
    return bool(now.theirs.effects.closed) and any(
        feeds_itself(now, channel) or any(consumer.queue in fed for consumer in channel.consumers.values())
        for channel in now.ours.effects.closed)


def has_failed_to_commit_settlements(now: Situation) -> bool:
    return all(player.effects.closed and player.effects.has_committed_settlements for player in now.players)


def has_lost_outranked_active(now: Situation) -> bool:
    """The active consumer has held messages while its channel closed, and one of a higher priority has come before."""
    holders = [consumer for channel in now.ours.effects.closed for consumer in channel.consumers.values()
               if any(one.consumer == consumer.tag for one in channel.unsettled())]
    return any(now.is_quorum(one.queue) and now.is_single_active(one.queue) and now.gain(one.queue) >= 0
               and any(other.queue == one.queue and other.priority > one.priority
                       for other in now.ours.subscribed.values())
               for one in holders)


# -- Rules that name the queues whose order is open after a step


def merged_queues(now: Situation) -> Iterable[str]:
    origins = [now.publish_targets(), *map(now.dead_letter_targets, now.letter_sources())]
    return [queue for queue in QUEUES if sum(queue in targets for targets in origins) > 1]


def quorum_queues_with_returns(now: Situation) -> Iterable[str]:
    return [queue for queue in filter(now.is_quorum, now.requeued_to())
            if (bodies := now.requeued_bodies(queue, False)) and len(bodies + now.returned[queue]) > 1]


def are_returns_swapped(now: Situation, mismatch: Mismatch, queue: str) -> bool:
    """Only requeued messages may have changed places, unless the queue drops some or has two with one body."""
    pairs = [(one, other) for source in mismatch.sources() if source.queue == queue and source.kind != "queue"
             for one, other in zip(*mismatch.events(source)) if one != other]
    return now.may_drop(queue) or bool(pairs) and all(
        {one.get("body"), other.get("body")} <= now.given_back()
        and (one["body"] != other["body"] or "x-death" in one | other) for one, other in pairs)


def full_priority_queues(now: Situation) -> Iterable[str]:
    return [queue for queue in now.receivers() | now.requeued_to()
            if "x-max-priority" in now.arguments(queue) and now.overflow(queue) == "drop-head"
            and now.may_be_full(queue)]


def priority_queues_with_batches(now: Situation) -> Iterable[str]:
    is_batch = len(now.ours.effects.published) + len(now.ours.effects.settled()) > 1 or now.letter_sources()
    expiring = [queue for queue in now.requeued_to() if now.has_priorities(queue) and now.may_expire(queue)
                and sum(one.queue == queue for one in now.ours.effects.requeued) > 1]
    return [*now.letter_reach(expiring), *(queue for queue in now.receivers() | now.requeued_to()
                                           if is_batch and now.has_priorities(queue) and now.ours.delivered(queue))]


def targets_of_mixed_rejections(now: Situation) -> Iterable[str]:
    effects = now.ours.effects
    readers = {(one.queue, one.consumer) for one in effects.rejected}
    readers |= {(one.queue, one.consumer) for one in effects.requeued if now.may_drop_requeued(one.queue)}
    is_mixed = len(readers) > 1 or (isinstance(now.step, steps.Commit) and len(effects.rejected) > 1)
    return now.letter_reach(queue for queue, _ in readers) if is_mixed else []


# -- Rules that explain a mismatch


def is_commit_to_deleted_queue(now: Situation, _: Mismatch) -> bool:
    """An error has closed the channel of an auto-delete queue's last consumer, which no rule can foresee.

    Only RabbitMQ may then close the connection.
    """
    ours, theirs = (any("lost" in event for source, events in player.seen.items() if source.kind == "answer"
                        for event in events) for player in (now.ours, now.theirs))
    return isinstance(now.step, steps.Commit) and now.theirs.is_rabbitmq and theirs and not ours and any(
        now.is_auto_delete(queue) and queue not in now.ours.queues for queue in now.publish_targets())


def rivals(now: Situation, mismatch: Mismatch) -> list[list[steps.Consume]]:
    """Returns the consumers that differ, by queue, if the brokers have only dealt the same messages in another way."""
    sources, queues = mismatch.sources(), mismatch.queues()
    if any(source.kind != "consumer" for source in sources) or any(
            now.is_single_active(queue) or operator.ne(*mismatch.delivered(queue)) for queue in queues):
        return []
    groups = [[now.ours.subscribed[source.name] for source in sources if source.queue == queue] for queue in queues]
    return groups if all(len(group) > 1 for group in groups) else []


def is_other_turn(now: Situation, mismatch: Mismatch) -> bool:
    groups = rivals(now, mismatch)
    return bool(groups) and all(len({consumer.priority for consumer in group}) == 1 for group in groups)


def is_turn_lost_under_channel_prefetch(now: Situation, mismatch: Mismatch) -> bool:
    for channel in now.ours.channels.values():
        # If the turn has filled the channel, a consumer without acknowledgements misses the later messages too.
        differing = [channel.consumers[one.name] for one in mismatch.sources() if one.name in channel.consumers]
        if 0 < channel.shared_prefetch <= len(channel.unsettled()) and any(
                high.no_ack and high.queue == low.queue and high.priority > low.priority
                and (now.gain(high.queue) >= 0 or now.may_drop(high.queue))
                for high in differing for low in differing):
            return True
    return any(now.ours.channels.get(consumer.channel, Channel()).shared_prefetch
               for group in rivals(now, mismatch) for consumer in group)


def is_other_share(now: Situation, mismatch: Mismatch) -> bool:
    """The room under a channel's prefetch may go to any of its consumers, but all of it must be used."""
    for number in now.ours.channels.keys() & now.theirs.channels.keys():
        ours, theirs = now.ours.channels[number], now.theirs.channels[number]
        is_full = 0 < ours.shared_prefetch <= min(len(ours.unsettled()), len(theirs.unsettled()))
        differing = [ours.consumers[source.name] for source in mismatch.sources() if source.name in ours.consumers]
        # A consumer without acknowledgements needs room too, but uses none.
        if is_full and (len(differing) > 1 or any(one.no_ack for one in differing) and len(ours.consumers) > 1):
            return True
        # If TarryMQ has served such a consumer first, only RabbitMQ's channel may be full.
        if 0 < ours.shared_prefetch <= len(theirs.unsettled()) and len(differing) > 1 and any(
                one.no_ack and now.gain(one.queue) >= 0 for one in differing):
            return True
    return False


def is_requeue_overtaken(now: Situation, mismatch: Mismatch) -> bool:
    return now.channel.shared_prefetch > 0 and any(
        now.ours.effects.ready_before.get(queue) and now.ours.delivered(queue) and now.lead(queue) == 0
        and operator.ne(*mismatch.delivered(queue)) for queue in now.requeued_to())


def has_taken_too_many(now: Situation, queue: str) -> bool:
    ready = now.ours.ready.get(queue, 0)
    return (ready > now.ours.effects.ready_before.get(queue, 0) and queue not in now.requeued_to()
            and now.exceeds_limit(queue, [min(now.sizes.values())] * ready))


def is_overshoot(now: Situation, _: Mismatch) -> bool:
    """TarryMQ may deliver less only if the messages that wait for a retry leave no room."""
    return any(now.gain(queue) > 0 or now.may_be_full(queue) and now.lead(queue) >= 0
               or bool(now.waiting[queue] or now.requeued_bodies(queue, True)) and now.may_be_full(queue, ready=0)
               for queue in now.receivers() if now.is_quorum(queue) and now.overflow(queue) == "reject-publish"
               and not has_taken_too_many(now, queue))


def is_served_though_full(now: Situation, _: Mismatch) -> bool:
    return any(now.overflow(queue).startswith("reject-publish") and now.may_be_full(queue, ready=0)
               and now.lead(queue) > 0 for queue in now.receivers())


def is_race_for_last_place(now: Situation, mismatch: Mismatch) -> bool:
    """A message that does not fit is accepted for a consumer whose channel is about to be full, or else refused."""
    limited = [one for one in now.ours.channels.values() if 0 < one.shared_prefetch <= len(one.held)]
    served = {consumer.queue for channel in limited for consumer in channel.consumers.values()}
    return any(now.overflow(queue).startswith("reject-publish") and now.may_be_full(queue, ready=0)
               for queue in served & now.receivers() & mismatch.queues())


def is_last_place_taken_by_letter(now: Situation, mismatch: Mismatch) -> bool:
    """A dead letter and a publish race for the last place of a queue, which ends up equally full in both brokers."""
    return all(source.kind == "confirm" for source in mismatch.sources()) and any(
        now.overflow(queue).startswith("reject-publish") and now.may_be_full(queue) and now.gain(queue) == 0
        for queue in now.publish_targets().intersection(merged_queues(now)))


def is_requeued_though_full(now: Situation, mismatch: Mismatch) -> bool:
    return any(now.overflow(queue) == "drop-head" and now.ours.delivered(queue) and now.gain(queue) >= 0
               for queue in now.requeued_to() & mismatch.queues())


def is_dropped_before_requeue(now: Situation, queue: str) -> bool:
    """In RabbitMQ's quorum queue, a requeue may make room for a publish of its commit before a limit or TTL drops that.

    In TarryMQ, a requeue makes none for those publishes (retry-spec 53).
    """
    requeued = sum(one.queue == queue for one in now.ours.effects.requeued)
    return now.is_quorum(queue) and now.may_drop(queue) and queue in now.publish_targets() and (
        -requeued <= now.gain(queue) < 0)


def is_served_between_settlements(now: Situation, mismatch: Mismatch) -> bool:
    settled = now.ours.effects.settled()
    if isinstance(now.step, steps.Commit):
        if any(is_dropped_before_requeue(now, queue) for queue in mismatch.queues()):
            return True
        is_several = bool(settled) and len(settled) + len(now.ours.effects.published) > 1
    else:
        is_several = isinstance(now.step, (steps.Settle, steps.Recover)) and len({one.consumer for one in settled}) > 1
    return is_several and any(now.ours.delivered(queue) and now.gain(queue) >= 0 for queue in mismatch.queues())


def is_burst_overtaken(now: Situation, mismatch: Mismatch, queue: str) -> bool:
    """RabbitMQ's queue answers questions and settlements before publishes. While it expires a burst, it seems idle."""
    first, second = mismatch.delivered(queue)
    more, effects = set(first) ^ set(second), now.ours.effects
    return (now.theirs.is_rabbitmq and 0 < len(more) == -now.lead(queue)
            and not (effects.requeued or effects.ready_before.get(queue))
            and (more <= now.expiring or now.arguments(queue).get("x-message-ttl") == 0))


def is_expired_early(now: Situation, mismatch: Mismatch) -> bool:
    if any(is_burst_overtaken(now, mismatch, queue) for queue in mismatch.queues() - now.receivers()):
        return True
    return any(queue in mismatch.queues() and now.gain(queue) >= -count and now.lead(queue) >= 0
               and (now.ours.ready.get(queue) or now.ours.effects.ready_before.get(queue))
               for queue, count in now.expired().items())


def is_kept_in_cycle(now: Situation, _: Mismatch) -> bool:
    """Nothing waits for a letter that RabbitMQ drops, so on a busy machine it may show only in the next step."""
    return any(now.gain(target) > 0 for target in now.letter_reach(now.letter_sources() | now.letter_sources_before)
               if "x-delivery-limit" in now.arguments(target) and target in now.letter_reach([target]))


def is_served_before_letter(now: Situation, _: Mismatch) -> bool:
    waiting = {consumer.queue for consumer in now.channel.consumers.values()}
    return bool(now.ours.effects.settled()) and any(
        now.may_drop(queue) and now.ours.delivered(queue) and now.gain(queue) > 0
        for queue in waiting & now.letter_reach(now.letter_sources()))


def is_letter_of_deleted_queue(now: Situation, _: Mismatch) -> bool:
    gone = [queue for queue in now.requeued_to() if now.is_auto_delete(queue) and queue not in now.ours.queues]
    return any(now.gain(target) > 0 for target in now.letter_reach(filter(now.may_drop_requeued, gone)))


def is_other_successor(now: Situation, mismatch: Mismatch) -> bool:
    """It takes three consumers for a choice, and TarryMQ must be serving one of them."""
    busy = {one.queue for channel in now.ours.channels.values() for one in channel.unsettled() if one.consumer}

    def has_less_room(queue: str) -> bool:
        """The brokers have served different consumers, and the queue drops what the one in TarryMQ has no room for."""
        ours, theirs = ({source for source in player.seen if source.kind == "consumer" and source.queue == queue}
                        for player in (now.ours, now.theirs))
        return now.may_drop(queue) and bool(ours and theirs) and ours.isdisjoint(theirs)

    return any(now.is_quorum(queue) and now.is_single_active(queue) and (now.gain(queue) >= 0 or has_less_room(queue))
               and sum(consumer.queue == queue for consumer in now.ours.subscribed.values()) > 2
               and (queue in busy or now.ours.delivered(queue))
               for queue in {source.queue for source in mismatch.sources() if source.kind == "consumer"})


def is_resumed_after_successor(now: Situation, mismatch: Mismatch) -> bool:
    """TarryMQ must be ahead, and a consumer with a higher priority must have left."""
    present = {tag for channel in now.ours.channels.values() for tag in channel.consumers}
    left = [one for one in now.ours.subscribed.values() if one.tag not in present]
    return any(now.is_quorum(one.queue) and now.is_single_active(one.queue) and mismatch.queues() == {one.queue}
               and now.lead(one.queue) > 0 and now.gain(one.queue) == 0
               and any(other.queue == one.queue and other.priority < one.priority
                       for other in now.ours.subscribed.values())
               for one in left)


def is_other_reason(now: Situation, mismatch: Mismatch) -> bool:
    """The same letters come, and only `expired` and `maxlen` are swapped, for a queue in which both can apply."""
    open_queues = {queue for queue in QUEUES if now.overflow(queue) == "drop-head"
                   and ("x-message-ttl" in now.arguments(queue) or now.expiring)}

    def either(queue: str, reason: str) -> tuple[str, str]:
        return queue, "expired" if reason == "maxlen" and queue in open_queues else reason

    def without_choice(event: Table) -> Table:
        """Deaths of one queue and reason share an entry, so only their sums can be compared."""
        deaths: collections.Counter[tuple[str, str]] = collections.Counter()
        for death in event.get("x-death", []):
            deaths[either(death["queue"], death["reason"])] += death["count"]
        reasons = {f"x-{end}-death-reason": either(event[f"x-{end}-death-queue"], event[f"x-{end}-death-reason"])
                   for end in ("first", "last") if f"x-{end}-death-reason" in event}
        return event | reasons | {"x-death": deaths}

    def reasons_of(event: Table) -> list[object]:
        return [event.get("x-first-death-reason"), event.get("x-last-death-reason"),
                *((death["queue"], death["reason"], death["count"]) for death in event.get("x-death", []))]

    views = [mismatch.events(source) for source in mismatch.sources()]
    return all(len(first) == len(second) for first, second in views) and all(
        reasons_of(one) != reasons_of(other) and without_choice(one) == without_choice(other)
        for first, second in views for one, other in zip(first, second) if one != other)


def is_unlimited_without_acks(now: Situation, mismatch: Mismatch) -> bool:
    return any(now.is_quorum(source.queue) and now.ours.subscribed[source.name].no_ack
               and not mismatch.has_equal_counts(source) and now.gain(source.queue) >= 0
               for source in mismatch.sources() if source.kind == "consumer")
