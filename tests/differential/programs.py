"""Handwritten programs for what the random ones do not reach: long runs of failures, and the lengths of delays."""
from .known import A, B, CONSUME, GET, HOUR_MS, NACK, QUORUM, REFUSING, REQUEUE, letters_to, retry_keys, retrying
from .steps import Cancel, Close, Consume, Get, Policy, Prefetch, Publish, Purge, Queue, Recover, Select, Settle, Step


def waits(how: str, *delays_ms: int) -> list[Step]:
    return [Settle(how, requeue=True, delay_ms=delay_ms) for delay_ms in delays_ms]


LETTERS = Queue("q1")
PROGRAMS: dict[str, list[Step]] = {
    "failures-lengthen-the-delay":
        [Queue("q0", retrying("all", 60, 150)), A, CONSUME, *waits("reject", 60, 120, 150)],
    "a-nack-waits-as-long-as-the-last-failure":
        [Queue("q0", retrying("all", 50, 1000)), A, CONSUME, *waits("nack", 50), *waits("reject", 50, 100),
         *waits("nack", 100)],
    "a-new-policy-sets-the-next-delay":
        [Queue("q0", QUORUM), Policy("q0", retry_keys("failed", 30)), A, CONSUME, *waits("reject", 30),
         Policy("q0", retry_keys("all", 80, 1000)), *waits("reject", 160)],
    "the-higher-minimum-of-two-policies-holds":
        [Queue("q0", QUORUM), Policy("q0", retry_keys("failed", 100)), Policy("q0", retry_keys("returned", 10), True),
         A, CONSUME, *waits("nack", 100)],
    "the-lower-maximum-of-two-policies-holds":
        [Queue("q0", QUORUM), Policy("q0", retry_keys("all", HOUR_MS, HOUR_MS)),
         Policy("q0", retry_keys("all", 10, 50), True), A, CONSUME, *waits("reject", 50)],
    "a-message-waits-on-without-its-policy":
        [Policy("q0", retry_keys("all", HOUR_MS)), Queue("q0", QUORUM), A, B, GET, NACK, Policy("q0"), GET, NACK, GET,
         GET, Purge("q0")],
    "the-default-limit-counts-failures":
        [Queue("q0", retrying("all", 1, 1) | letters_to("q1")), LETTERS, A, CONSUME, *[NACK] * 5, *[REQUEUE] * 21,
         Get("q1")],
    "the-default-limit-holds-under-a-policy":
        [Queue("q0", QUORUM | letters_to("q1")), LETTERS, Policy("q0", retry_keys("returned", 1)), A,
         *[GET, Close()] * 21, Get("q1")],
    "nacks-never-end-a-job":
        [Queue("q0", retrying("returned", 1, 1)), A, CONSUME, *[NACK, Recover()] * 15],
    "no-limit-is-no-limit":
        [Queue("q0", retrying("failed", 1, 1) | {"x-delivery-limit": -1}), A, CONSUME, *[REQUEUE] * 25],
    "waiting-messages-refuse-publishes":
        [Queue("q0", retrying("all", HOUR_MS) | {"x-max-length": 2} | REFUSING), CONSUME, Publish("q0", "a", count=3),
         Cancel(), *[REQUEUE] * 3, Select("confirm"), B, GET, Purge("q0")],
    "a-timeout-cancels-the-consumer":
        [Queue("q0", QUORUM | {"x-consumer-timeout": 1000}), A, B, Prefetch(1), Consume("q0", "c", timeout_ms=1000),
         Get("q0", channel=2), Get("q0", channel=2), Settle("ack"), Close(), Close(channel=2), GET, GET],
}
