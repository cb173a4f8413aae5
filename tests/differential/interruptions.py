"""Rules for the looks, closes and kills of a program without failures, after which `protect` must change nothing."""
from .player import Effects, Source
from .situation import Situation
from .steps import Close, Disconnect, Kill, Look, Peek, Table

STEPS = (Look, Peek, Close, Disconnect, Kill)


def name_of(now: Situation) -> str:
    """Describes the present step for the summary. It is empty unless a peek or a close has returned messages."""
    effects = now.ours.effects
    if not effects.requeued or not (effects.closed or isinstance(now.step, Peek)):
        return ""
    if not isinstance(now.step, (Close, Disconnect)):
        return {Peek: "peek", Kill: "kill"}.get(type(now.step), "refusal")
    holders = {one.consumer for one in effects.requeued} - {""}
    subscribed = {tag for channel in effects.closed for tag in channel.consumers}
    who = "look" if not holders else "worker" if holders <= subscribed else "cancelled worker"
    return f"{who} and {'channel' if isinstance(now.step, Close) else 'connection'}.close"


def closes_without_progress(now: Situation) -> bool:
    """A subscriber that gives messages back and has acknowledged none may be failing."""
    return not isinstance(now.step, Kill) and any(
        one.consumer and not channel.has_acked for channel in now.foreseen().closed for one in channel.unsettled())


def kills_again(now: Situation) -> bool:
    return isinstance(now.step, Kill) and any(
        (one.queue, one.body) in now.crashed_before for one in now.foreseen().requeued)


def has_crashed_again(now: Situation) -> bool:
    """A refusal has closed the channel, which no rule can foresee."""
    return bool(now.crashed() & now.crashed_before)


def crashed_bodies(now: Situation) -> set[str]:
    return {body for _, body in now.crashed_before | now.crashed()}


def drop_counts(now: Situation, source: Source, event: Table) -> None:
    """A quorum queue counts each return as a failure, unless it is protected."""
    queues = [source.queue, *(one["queue"] for one in event.get("x-death", []))]
    if event.get("body") in now.given_back() | crashed_bodies(now) and any(map(now.is_quorum, queues)):
        for name in "x-delivery-count", "x-acquired-count", "x-tarry-attempts":
            event.pop(name, None)


def drop_receipt(_: Situation, __: Source, event: Table) -> None:
    for name in "x-tarry-receipt", "x-tarry-last-attempt":
        event.pop(name, None)


def drop_crashes(now: Situation, _: Source, event: Table) -> None:
    """Only a queue that counts deliveries keeps a history."""
    if event.get("body") in crashed_bodies(now):
        event.pop("x-tarry-attempts", None)


def is_limit_spent(now: Situation, effects: Effects) -> bool:
    return any(now.is_over_delivery_limit(one.queue, one.failures + 1) for one in effects.failed)


def spends_limit(now: Situation) -> bool:
    return is_limit_spent(now, now.foreseen())


def has_spent_limit(now: Situation) -> bool:
    return is_limit_spent(now, now.ours.effects)
