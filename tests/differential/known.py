"""The harmless differences between TarryMQ and RabbitMQ 4.3. docs/internals/comparison.md has a row for each."""
import dataclasses
from typing import Callable, Iterable

from . import retry_rules, rules
from .mismatch import Mismatch
from .player import Source
from .situation import Situation
from .steps import (Bind, Cancel, Close, Commit, Consume, Delete, Exchange, Get, Policy, Prefetch, Publish, Purge,
                    Queue, Select, Settle, Step, Table)


@dataclasses.dataclass(frozen=True)
class Known:
    """The kinds of rules are in the order of preference, because each lets less be compared than the one before."""
    name: str
    example: list[Step]
    # It removes the difference from an event, and the program goes on.
    normalises: Callable[[Situation, Source, Table], None] | None = None
    # It names queues that may hold their messages in another order. The program goes on until that shows.
    reorders: Callable[[Situation], Iterable[str]] | None = None
    # It tells whether a mismatch is of the kind that this order can cause in a queue. Without it, every kind is.
    fits_order: Callable[[Situation, Mismatch, str], bool] | None = None
    # It is asked before a step, and the program goes on without that step.
    leaves_out: Callable[[Situation], bool] | None = None
    # It accounts for a mismatch. The program ends, because the brokers now hold different things.
    explains: Callable[[Situation, Mismatch], bool] | None = None
    # The program ends even without a mismatch, because one could show later.
    ends: Callable[[Situation], bool] | None = None
    # One broker may give different results, so the rules also apply between two of a kind.
    is_race: bool = False
    # RabbitMQ never recovers from the step that the rule leaves out, so it must not get the whole example.
    hangs: bool = False

    def others(self) -> list["Known"]:
        """Returns the entries that the example needs beside this one, which only rewrite events."""
        return [one for one in KNOWN if one.normalises and one is not self]

    def has_quorum_queue(self) -> bool:
        return any(isinstance(step, Queue) and QUORUM.items() <= step.arguments.items() for step in self.example)


QUORUM: Table = {"x-queue-type": "quorum"}
ACTIVE: Table = {"x-single-active-consumer": True}
REFUSING: Table = {"x-overflow": "reject-publish"}
A, B, C = (Publish("q0", body) for body in "abc")
GET, CONSUME, REJECT, REQUEUE = Get("q0"), Consume("q0", "c"), Settle("reject"), Settle("reject", requeue=True)
NACK = Settle("nack", requeue=True)
HOUR_MS = 3_600_000


def letters_to(queue: str) -> Table:
    return {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}


def retry_keys(kind: str, low: int, high: int = 0) -> Table:
    return {"delayed-retry-type": kind, "delayed-retry-min": low, **({"delayed-retry-max": high} if high else {})}


def retrying(kind: str, low: int, high: int = 0) -> Table:
    return QUORUM | {"x-" + key: value for key, value in retry_keys(kind, low, high).items()}


KNOWN = [
    # Consumers and prefetch
    Known("turns", [Queue("q0"), A, Prefetch(1), CONSUME, Consume("q0", "d", channel=2), REQUEUE],
          explains=rules.is_other_turn, is_race=True),
    Known("shared-turns",
          [Queue("q0"), Queue("q1"), Prefetch(1, shared=True), CONSUME, Consume("q1", "d"), Publish("q1", "b", count=2),
           A, Settle("ack")],
          explains=rules.is_other_share, is_race=True),
    Known("shared-priority",
          [Queue("q0"), Prefetch(1, shared=True), CONSUME, Consume("q0", "d", priority=-1, channel=2), A],
          explains=rules.is_turn_lost_under_channel_prefetch, is_race=True),
    Known("shared-requeue", [Queue("q0"), A, B, Prefetch(1, shared=True), CONSUME, REQUEUE],
          explains=rules.is_requeue_overtaken, is_race=True),
    Known("two-prefetches", [Queue("q0"), A, B, Prefetch(1, shared=True), Prefetch(2), CONSUME],
          leaves_out=rules.follows_channel_prefetch),
    Known("late-prefetch", [Queue("q0"), A, B, GET, Prefetch(1, shared=True), CONSUME],
          leaves_out=rules.limits_channel_late),
    Known("active-cancel", [Queue("q0", ACTIVE), CONSUME, Consume("q0", "d"), A, Cancel(), B],
          leaves_out=rules.cancels_busy_active),
    Known("closing",
          [Queue("q0", {"x-max-length": 0, **letters_to("q1")}), Queue("q1"), CONSUME, Consume("q1", "d"), A, Close()],
          leaves_out=rules.closes_channel_that_feeds_itself, ends=rules.has_lost_channel_that_is_fed, is_race=True),
    Known("stale-settlement", [Queue("q0"), A, GET, Delete("q0"), Queue("q0"), B, GET, REQUEUE],
          leaves_out=rules.settles_orphan),

    # Transactions and batches
    Known("tx-routing", [Exchange("x0"), Queue("q0"), Select("tx"), Publish("", "a", "x0"), Bind("x0", "q0"), Commit()],
          leaves_out=rules.reroutes_transaction, explains=rules.is_commit_to_deleted_queue),
    Known("failed-commit",
          [Queue("q0", {"x-max-length": 1, **REFUSING}), A, GET, Select("tx"), Settle("ack"), B, C, Commit()],
          ends=rules.has_failed_to_commit_settlements),
    Known("settle-order",
          [Queue("q0"), A, B, C, Select("tx"), Prefetch(2), CONSUME, Settle("ack", pick=1), REQUEUE, Commit()],
          explains=rules.is_served_between_settlements, reorders=rules.targets_of_mixed_rejections, is_race=True),
    Known("priority-batch",
          [Queue("q0", {"x-max-priority": 1}), CONSUME, Select("tx"), A, Publish("q0", "b", priority=1), Commit()],
          reorders=rules.priority_queues_with_batches, is_race=True),

    # Length limits and TTLs
    Known("priority-victim",
          [Queue("q0", {"x-max-priority": 1, "x-max-length": 1}), A, Publish("q0", "b", priority=1), GET],
          reorders=rules.full_priority_queues),
    Known("full-but-idle", [Queue("q0", {"x-max-length": 0, **REFUSING}), CONSUME, A],
          explains=rules.is_served_though_full),
    Known("requeue-when-full", [Queue("q0", {"x-max-length": 1}), Prefetch(1), CONSUME, A, B, REQUEUE],
          explains=rules.is_requeued_though_full),
    Known("early-expiry", [Queue("q0"), A, Publish("q0", "b", expiration="0")],
          leaves_out=rules.expires_behind_backlog, explains=rules.is_expired_early, is_race=True),

    # Dead letters
    Known("letter-history", [Queue("q0", QUORUM | letters_to("q1")), Queue("q1"), A, GET, REJECT, Get("q1")],
          normalises=rules.drop_history),
    Known("letter-counts", [Queue("q0", QUORUM | letters_to("q1")), Queue("q1", QUORUM), A, GET, REJECT, Get("q1")],
          normalises=rules.drop_counts_of_letters),
    Known("letter-limit",
          [Queue("q0", letters_to("q1")), Queue("q1", {**QUORUM, "x-delivery-limit": 1}), A, GET, REJECT, Get("q1"),
           REQUEUE],
          leaves_out=retry_rules.spends_limit_of_letter, ends=retry_rules.has_spent_limit_of_letter),
    Known("letter-keys",
          [Queue("q0", letters_to("q0")), Publish("q0", "a", headers={"CC": ["red"]}), GET, REJECT, GET],
          normalises=rules.sort_keys_of_letters),
    Known("letter-merge",
          [Queue("q0", {"x-max-length": 0, **letters_to("q1")}), Queue("q1"),
           Publish("q0", "a", count=2, headers={"CC": ["q1"]}), Consume("q1", "c")],
          reorders=rules.merged_queues, explains=rules.is_last_place_taken_by_letter, is_race=True),
    Known("letter-or-room",
          [Queue("q0", {"x-max-length": 1, **letters_to("q0")}), A, Prefetch(1, shared=True), CONSUME, B, REJECT],
          explains=rules.is_served_before_letter, is_race=True),
    Known("letter-reason",
          [Queue("q0", {"x-max-length": 0, "x-message-ttl": 0, **letters_to("q1")}), Queue("q1"), CONSUME, A, REQUEUE,
           Get("q1")],
          explains=rules.is_other_reason),
    Known("last-letters",
          [Queue("q0", {"x-message-ttl": 0, **letters_to("q1")}, auto_delete=True), Queue("q1"), CONSUME, A, Close()],
          explains=rules.is_letter_of_deleted_queue, is_race=True),
    Known("limit-cycle", [Queue("q0", {**QUORUM, "x-delivery-limit": 0, **letters_to("q0")}), A, GET, REQUEUE],
          explains=rules.is_kept_in_cycle),

    # Quorum queues
    Known("quorum-overshoot", [Queue("q0", {**QUORUM, "x-max-length": 1, **REFUSING}), A, B],
          explains=rules.is_overshoot),
    Known("quorum-returns", [Queue("q0", QUORUM), A, B, GET, GET, Settle("reject", 1, requeue=True), REQUEUE, GET],
          reorders=rules.quorum_queues_with_returns, fits_order=rules.are_returns_swapped),
    Known("quorum-victim", [Queue("q0", {**QUORUM, "x-max-length": 1}), A, Publish("q0", "b", priority=5), GET],
          reorders=retry_rules.full_quorum_queues),
    Known("quorum-bytes", [Queue("q0", {**QUORUM, "x-max-length-bytes": 4}), A, B],
          explains=retry_rules.is_limit_reached_by_properties),
    Known("quorum-no-ack",
          [Queue("q0", QUORUM), Prefetch(1), Consume("q0", "c", no_ack=True), Consume("q0", "d", priority=-1),
           Consume("q0", "e", priority=1, channel=2), A, B, Close(channel=2)],
          explains=rules.is_unlimited_without_acks),
    Known("quorum-successor",
          [Queue("q0", QUORUM | ACTIVE), A, CONSUME, Prefetch(2, channel=2), Consume("q0", "d", channel=2),
           Consume("q0", "e", channel=3), Close()],
          explains=rules.is_other_successor),
    Known("quorum-resume",
          [Queue("q0", QUORUM | ACTIVE), CONSUME, A, Consume("q0", "d", priority=1, channel=2), B, Close(channel=2)],
          explains=rules.is_resumed_after_successor),
    Known("quorum-ghost",
          [Queue("q0", QUORUM | ACTIVE), CONSUME, A, Consume("q0", "d", priority=1, channel=2), Cancel(channel=2),
           Close()],
          ends=rules.has_lost_outranked_active),
    Known("quorum-consumers", [Queue("q0", QUORUM | ACTIVE), CONSUME, Consume("q0", "d")],
          normalises=rules.drop_quorum_consumers),
    Known("quorum-exclusive", [Queue("q0", QUORUM), Consume("q0", "c", exclusive=True), Consume("q0", "d", channel=2)],
          leaves_out=rules.contests_exclusive_quorum),
    Known("quorum-active-get", [Queue("q0", QUORUM | ACTIVE), GET], leaves_out=rules.gets_from_active_quorum),
    Known("quorum-channel-prefetch", [Queue("q0", QUORUM), Prefetch(1, shared=True), CONSUME],
          leaves_out=rules.limits_channel_of_quorum),
    Known("quorum-delete", [Queue("q0", QUORUM), Delete("q0", if_empty=True)],
          leaves_out=rules.deletes_quorum_conditionally),

    # Delivery limits and retries of quorum queues
    Known("stated-limit", [Queue("q0", {**QUORUM, "x-delivery-limit": 0}), A, GET, NACK],
          leaves_out=retry_rules.spends_limit_on_nacks, ends=retry_rules.has_spent_limit_on_nacks),
    Known("default-limit", [Queue("q0", QUORUM), A, CONSUME, *[REQUEUE] * 21],
          explains=retry_rules.is_kept_without_limit),
    Known("retry-growth",
          [Queue("q0", retrying("all", 300)), A, CONSUME, REQUEUE, Settle("reject", requeue=True, delay_ms=600)],
          explains=retry_rules.is_longer_without_maximum),
    Known("retry-precedence",
          [Queue("q0", retrying("all", HOUR_MS)), Policy("q0", retry_keys("all", 1)), A, GET, REQUEUE],
          leaves_out=retry_rules.requeues_under_contested_settings, ends=retry_rules.has_requeued_under_contest),
    Known("retry-expiry",
          [Queue("q0", {**retrying("all", HOUR_MS), "x-message-ttl": 0}), CONSUME, A, REQUEUE, Purge("q0")],
          leaves_out=retry_rules.delays_expired_message, ends=retry_rules.has_delayed_expired_message),
    Known("retry-leftovers",
          [Queue("q0", {**QUORUM, "x-max-length": 1}), Policy("q0", retry_keys("all", HOUR_MS)), A, GET, REQUEUE,
           Policy("q0"), B],
          explains=retry_rules.is_room_left_by_former_retries),
    Known("retry-delete", [Queue("q0", retrying("all", HOUR_MS)), A, GET, REQUEUE, Delete("q0")],
          explains=retry_rules.is_deleted_with_retries),
    Known("retry-overflow",
          [Queue("q0", {**retrying("all", HOUR_MS), "x-max-length": 1}), CONSUME, A, B, REQUEUE, REQUEUE],
          leaves_out=retry_rules.overfills_with_retries, hangs=True),
]
