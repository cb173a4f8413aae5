"""Tests retry rules and overrides on queues that were declared without retries (retry-spec 43 to 45).

Run it with `tools/test conformance/retries/retry_rules.py`.
"""
import contextlib
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Iterator

import pika
import pytest
from examples import shell
from harness import Broker, cases, check, need
from retry_world import HOUR_MS, World, same

TO_DEAD = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}


def rule43_a_rule_retries_present_and_later_queues_up_to_the_limit(w: World) -> None:
    w.declare("dead")
    w.declare("work.old", TO_DEAD)
    w.publish("work.old")
    same(w.rule("r", "^work", min=40, multiplier=2, limit=2),
         {"vhost": "/", "name": "r", "pattern": "^work", "priority": 0, "min": 40, "multiplier": 2, "limit": 2,
          "queues": 1, "without_dead_letter_exchange": 0, "with_unroutable_dead_letters": 0, "skipped": [],
          "asking_for_no_limit": 0, "queue_names_asking_for_no_limit": [],
          "dead_lettering_to_themselves": 0, "queue_names_dead_lettering_to_themselves": []})
    w.declare("work.new", TO_DEAD)
    w.publish("work.new")
    same(w.names(), {"dead", "work.old", "work.new", "amq.retry-work.old", "amq.retry-work.new"})
    for queue in ("work.old", "work.new"):
        tag, _ = w.take(queue)
        for count, delay_s in ((1, 0.04), (2, 0.08)):
            rejected = time.monotonic()
            w.channel.basic_nack(tag)
            tag, headers = w.take(queue)
            check(time.monotonic() - rejected >= delay_s, f"retry {count} came early")
            same(headers, {"x-delivery-count": count})
        w.channel.basic_nack(tag)
        death = w.take("dead")[1]["x-death"][0]
        same((death["queue"], death["reason"]), (queue, "delivery_limit"))
        w.declare(queue, TO_DEAD)
        shown = w.queue(queue)
        same((shown["retry_enabled"], shown["retry_rule"], shown["arguments"]), (True, "r", TO_DEAD))


def rule43_each_setting_comes_from_the_override_the_arguments_or_the_rule(w: World) -> None:
    w.declare("q", {"x-delayed-retry-min": 7, "x-delayed-retry-jitter": 0, "x-delayed-retry-max": 70})
    w.rule("r", "q", min=1, multiplier=3, max=10, jitter=50, limit=9)
    w.override("q", max=700)
    shown = w.retry("q")
    same(shown["effective"], {"min": 7, "multiplier": 3, "delays": None, "max": 700, "jitter": 0, "limit": 9,
                              "max_age": None, "type": None})
    same(shown["sources"],
         {"min": "declared", "multiplier": "rule", "max": "override", "jitter": "declared", "limit": "rule"})
    for of_policy, limit, source in ((4, 4, "policy"), (30, 9, "rule")):
        w.call("PUT", f"policies/%2F/p{of_policy}", {"pattern": "q", "priority": of_policy,
                                                     "definition": {"delivery-limit": of_policy}}, 201)
        shown = w.retry("q")
        same((shown["effective"]["limit"], shown["sources"]["limit"], shown["rule"]["name"]), (limit, source, "r"))
    w.declare("limited", {"x-delivery-limit": 3})
    w.declare("unlimited", {"x-delivery-limit": -1})
    w.rule("limits", "limited", min=1)
    same([w.retry(queue)["effective"]["limit"] for queue in ("limited", "unlimited")], [3, -1])


def rule43_only_the_rule_with_the_highest_priority_counts(w: World) -> None:
    w.declare("q")
    w.rule("b", "", min=2, limit=2)
    for name, priority, wanted in (("c", 0, "b"), ("a", 0, "a"), ("low", -1, "a"), ("z", 1, "z")):
        w.rule(name, "^q$", min=1, priority=priority)
        same(w.queue("q")["retry_rule"], wanted)
    same(w.retry("q")["effective"]["limit"], 20)
    same({rule["name"]: rule["queues"] for rule in w.call("GET", "retry-rules")},
         {"a": 0, "b": 0, "c": 0, "low": 0, "z": 1})
    w.rule("z", "^other", 204, min=1, priority=1)
    same(w.queue("q")["retry_rule"], "a")
    w.delete_rule("a")
    same(w.retry("q")["effective"]["limit"], 2)


def rule43_an_invalid_rule_is_refused_with_the_cause(w: World) -> None:
    for body, cause in (({"pattern": "q"}, "min is missing"), ({"min": 1}, "'pattern'"),
                        ({"pattern": "(", "min": 1}, "pattern:"), ({"pattern": "q", "min": 0}, "min: got 0"),
                        ({"pattern": "q", "min": 1, "jitter": 101}, "jitter"),
                        ({"pattern": "q", "min": 1, "type": "some"}, "type: got 'some', expected all, failed"),
                        ({"pattern": "q", "min": 1, "dryrun": True}, "'dryrun'"),
                        ({"pattern": "q", "min": 1, "priority": "high"}, "priority")):
        reason = w.call("PUT", "retry-rules/%2F/r", body, 400)["reason"]
        check(cause in reason, f"{body}: {reason}")
    w.rule("r?dry-run=true", "q", 400, min=1)
    w.rule("n" * 256, "q", 400, min=1)
    w.call("PUT", "retry-rules/nowhere/r", {"pattern": "q", "min": 1}, 404)
    w.call("DELETE", "retry-rules/%2F/r", status=404)
    same(w.call("GET", "retry-rules/%2F"), [])
    read = w.rule("r", "q", min=1, max=None)
    w.call("PUT", "retry-rules/%2F/r", read, 204)
    same(w.call("GET", "retry-rules/%2F/r"), read)


def rule43_rules_and_overrides_survive_a_crash_and_travel_in_definitions(w: World) -> None:
    w.declare("ruled")
    w.declare("overridden")
    w.declare("dormant")
    w.rule("gone", "", min=1, priority=9)
    w.override("dormant", limit=1)
    w.rule("r", "^ruled", min=HOUR_MS, multiplier=2, max=HOUR_MS * 2, limit=0, jitter=5, max_age=9, priority=-3)
    w.delete_rule("gone")
    w.override("ruled", limit=4)
    w.override("overridden", min=HOUR_MS)
    before = [w.call("GET", "retry-rules"), w.retry("ruled"), w.retry("overridden")]
    exported = w.call("GET", "definitions")
    w.crash()
    same([w.call("GET", "retry-rules"), w.retry("ruled"), w.retry("overridden")], before)
    w.call("DELETE", "vhosts/%2F", status=204)
    w.call("PUT", "vhosts/%2F", status=201)
    w.crash()
    same(w.call("GET", "retry-rules"), [])
    w.call("POST", "definitions", exported, 204)
    same([w.call("GET", "retry-rules"), w.retry("ruled"), w.retry("overridden")], before)
    same((w.retry("dormant")["override"], w.retry("dormant")["enabled"]), ({"limit": 1}, False))
    skipped = w.call("POST", "definitions/%2F", {"retry_rules": [
        {"name": "text", "pattern": "x", "min": "5", "limit": None}, {"name": "no-min", "pattern": "x"},
        {"name": "zero", "pattern": "x", "min": 0}]})["skipped"]
    same(sorted(line.split("'")[1] for line in skipped), ["no-min", "zero"])
    same(w.call("GET", "definitions/%2F")["retry_rules"][1], {"name": "text", "pattern": "x", "priority": 0, "min": 5})
    misspelt = {"retry_rules": [{"name": "age", "pattern": "x", "min": 5, "max-age": 9}]}
    check("did you mean 'max_age'" in w.call("POST", "definitions/%2F", misspelt)["skipped"][0], "the hint")


def rule44_queues_without_a_limit_and_their_own_targets_are_named(w: World) -> None:
    def target(exchange: str, key: str = "") -> dict[str, str]:
        return {"x-dead-letter-exchange": exchange, **({"x-dead-letter-routing-key": key} if key else {})}

    w.call("PUT", "policies/%2F/p", {"pattern": "policy", "definition": {"delivery-limit": -1}}, 201)
    w.declare("a.policy")
    w.declare("a.policy-and-limit", {"x-delivery-limit": 3})
    for number in range(101):
        w.declare(f"b.{number:03}", {"x-delivery-limit": -1})
    w.channel.exchange_declare("chain", "fanout")
    w.channel.exchange_bind("amq.topic", "chain")
    for name, to in (("own.chain", target("chain", "x.y")), ("own.key", target("", "own.key")),
                     ("own.no-key", target("amq.topic")), ("own.topic", target("amq.topic", "x.y")),
                     ("other.key", target("", "own.key")), ("other.topic", target("amq.topic", "y.x"))):
        w.declare(name, to)
        w.channel.queue_bind(name, "amq.topic", "x.*")
    for answer in w.rule("r", "", 200, min=1, dry_run=True), w.rule("r", "", min=1):
        same(answer["asking_for_no_limit"], 102)
        same(answer["queue_names_asking_for_no_limit"], ["a.policy"] + [f"b.{number:03}" for number in range(99)])
        same(answer["queue_names_dead_lettering_to_themselves"], ["own.chain", "own.key", "own.no-key", "own.topic"])
    w.call("PUT", "retry-rules/%2F/r", answer, 204)
    same([w.headers["Tarry-" + name] for name in ("Asking-For-No-Limit", "Dead-Lettering-To-Themselves")], ["102", "4"])
    rule = {"name": "r", "pattern": "", "min": 1, "limit": -1}
    for refusal in (w.rule("r", "", 400, min=1, limit=-1), w.override("a.policy", 400, limit=-1),
                    w.call("POST", "definitions/%2F", {"retry_rules": [rule]})):
        check("give a large number" in str(refusal), refusal)


def rule44_the_answer_and_the_dry_run_name_the_queues(w: World) -> None:
    long = "q" * 246
    for name, arguments in (("q.bare", None), ("q.safe", TO_DEAD), ("q.by-policy", None), ("q.taken", None),
                            ("other", None), ("q.nowhere", {"x-dead-letter-exchange": "missing"}),
                            (long, None), (long[1:], TO_DEAD), ("q.dedup", {"x-message-deduplication": True}),
                            ("q.off", {"x-delayed-retry-type": "disabled"})):
        w.declare(name, arguments)
    w.channel.exchange_declare("q.later", "x-delayed-message", arguments={"x-delayed-type": "direct"})
    w.call("PUT", "policies/%2F/p", {"pattern": "by-policy", "definition": {"dead-letter-exchange": "amq.direct"}}, 201)
    w.rule("first", "taken", min=1, priority=1)
    dry = w.rule("r", r"q\.|qq", 200, min=100, limit=2, dry_run=True)
    same(dry, w.rule("r?dry_run=true", r"q\.|qq", 200, min=100, limit=2))
    same(dry["queue_names"], ["q.bare", "q.by-policy", "q.nowhere", "q.safe", long[1:]])
    same(dry["queue_names_without_dead_letter_exchange"], ["q.bare"])
    same({one["queue"]: one["reason"] for one in dry["unroutable_dead_letters"]},
         {"q.by-policy": "its dead-letter exchange 'amq.direct' has no bindings",
          "q.nowhere": "its dead-letter exchange 'missing' does not exist",
          "q.safe": "its dead-letter queue 'dead' does not exist",
          long[1:]: "its dead-letter queue 'dead' does not exist"})
    same(dry["overruled"], [{"queue": "q.taken", "rule": "first"}])
    same(dry["schedule"], [100, 200])
    same([one["queue"] for one in dry["skipped"]], ["q.dedup", "q.off", long])
    for one, word in zip(dry["skipped"], ("deduplication", "disabled", "245 bytes")):
        check(word in one["reason"], one["reason"])
    w.call("GET", "retry-rules/%2F/r", status=404)
    same(w.retry("q.bare")["enabled"], False)
    made = w.rule("r", r"q\.|qq", min=100, limit=2)
    same((made["queues"], made["without_dead_letter_exchange"], made["skipped"]), (5, 1, dry["skipped"]))
    same((made["with_unroutable_dead_letters"], dry["with_unroutable_dead_letters"]), (4, 4))
    same(w.retry("q.safe")["dead_letter_problem"], "its dead-letter queue 'dead' does not exist")
    w.declare("dead")
    w.channel.queue_bind("dead", "amq.direct", "any")
    narrower = w.rule("r", "safe|policy|qq", 200, min=100, dry_run=True)
    same((narrower["queue_names_no_longer_covered"], narrower["unroutable_dead_letters"]),
         (["q.bare", "q.nowhere"], []))
    w.rule("r", r"q\.|qq", 204, min=200)
    same([w.headers["Tarry-" + name] for name in ("Queues", "Without-Dead-Letter-Exchange", "Skipped")],
         ["5", "1", "3"])
    w.declare("q.dedup-later", {"x-message-deduplication": True})
    for pattern in ("skips queue 'q.dedup' .*deduplication", "skips queue 'q.dedup-later'",
                    "rule 'r' .* 1 queue.* without a dead-letter exchange, such as 'q.bare'"):
        w.broker.logged(pattern)
    for name in ("q.dedup", long):
        shown = w.retry(name)
        check(not shown["enabled"] and shown["unavailable"] in w.override(name, 400, min=1)["reason"], shown)
    w.override("q.off", 400, limit=1)
    w.override("q.off", min=5)
    same((w.retry("q.off")["enabled"], w.retry("q.off")["rule"]), (True, None))


def rule44_an_override_turns_retries_on_and_off(w: World) -> None:
    w.declare("q")
    shown = w.retry("q")
    same((shown["enabled"], shown["schedule"], shown["deliveries_max"], set(shown["effective"].values())),
         (False, [], None, {None}))
    check("min is missing" in w.override("q", 400, limit=3)["reason"], "the reason")
    w.call("PUT", "queues/%2F/q/retry?dry_run=true", {"min": 1}, 400)
    w.override("q", min=HOUR_MS)
    w.override("q", 400)
    same((w.retry("q")["deliveries_max"], w.queue("amq.retry-q")["owner"]), (21, "q"))
    for _ in range(2):
        w.call("DELETE", "queues/%2F/q/retry", status=204)
    same((w.names(), w.queue("q")["delivery_limit"]), ({"q"}, None))
    w.override("q", min=HOUR_MS)
    w.channel.queue_delete("q")
    w.declare("q")
    same(w.retry("q")["enabled"], False)


def rule44_only_the_returns_under_a_limit_count_and_outlast_a_crash(w: World) -> None:
    w.declare("q")
    w.publish("q")
    same([w.reject("q") for _ in range(3)], [None] * 3)
    w.rule("r", "q", min=1)
    same([w.reject("q") for _ in range(2)], [None, 1])
    same(w.take("q")[1], {"x-delivery-count": 2})
    w.crash()
    same(w.reject("q"), 2)
    w.delete_rule("r")
    same([w.reject("q") for _ in range(2)], [None] * 2)
    w.override("q", min=1)
    same(w.take("q")[1], {"x-delivery-count": 3})
    w.crash()
    same(w.take("q")[1], {"x-delivery-count": 3})


def rule44_an_earlier_count_of_a_client_is_not_shown(w: World) -> None:
    w.declare("q")
    w.publish("q", {"before": 1, "x-delivery-count": 7, "after": 2})
    w.rule("r", "q", min=1)
    peeked = w.call("POST", "queues/%2F/q/get", {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"})
    same(peeked[0]["properties"]["headers"], {"before": 1, "after": 2})
    same([w.reject("q") for _ in range(2)], [None, 1])


def rule45_waiting_messages_outlast_their_rule(w: World) -> None:
    w.declare("q")
    w.rule("r", "q", min=HOUR_MS)
    w.override("q", limit=1)
    for _ in range(2):
        w.publish("q")
    w.reject("q")
    due_at = w.call("GET", "queues/%2F/q/delayed")["next_due_at"]
    w.rule("r", "q", 204, min=1)
    w.delete_rule("r")
    # The override has no minimum, so its limit must not drop the second message.
    same([w.reject("q") for _ in range(3)], [None] * 3)
    w.crash()
    w.declare("q")
    w.figures_become("q", 1, 1)
    same((w.queue("q")["retry_enabled"], w.queue("amq.retry-q")["messages"]), (False, 1))
    check(abs(w.call("GET", "queues/%2F/q/delayed")["next_due_at"] - due_at) < 60_000, "the due time has moved")
    same(w.call("POST", "queues/%2F/q/delayed/redeliver", {"all": True})["affected"], 1)
    w.figures_become("q", 2, 0)
    same(w.names(), {"q"})


def rule45_an_accepted_delay_holds_when_retries_end_before_the_commit(w: World) -> None:
    w.declare("q")
    w.publish("q")
    channel = w.channel.connection.channel()
    tag = channel.basic_get("q")[0].delivery_tag
    w.rule("r", "q", min=1)
    channel.tx_select()
    channel.basic_publish("amq.retry", str(tag), b"", pika.BasicProperties(headers={"x-retry-delay": HOUR_MS}))
    channel.queue_declare("q", passive=True)
    w.delete_rule("r")
    channel.tx_commit()
    w.figures_become("q", 0, 1)


def a_rule_reaches_all_of_many_queues_while_others_are_deleted(w: World) -> None:
    count = 3000
    w.call("POST", "definitions/%2F", {"queues": [{"name": f"q{i}", "durable": False} for i in range(count)]}, 204)
    with ThreadPoolExecutor(1) as pool:
        put = pool.submit(w.rule, "r", "^q", 201, min=5)
        for i in range(0, count, 30):
            w.channel.queue_delete(f"q{i}")
        put.result()
    left = count - count // 30
    same((w.call("GET", "retry-rules/%2F/r")["queues"], len(w.names())), (left, 2 * left))
    w.delete_rule("r")
    same(len(w.names()), left)


@pytest.mark.clients
def test_rules_and_overrides_by_command_and_over_http(w: World) -> None:
    need("curl")
    w.declare("shop.orders")
    w.declare("orders")
    set_rule = (r"tarrymqctl retry_rule_set shop '^shop\.' --min 500ms --multiplier 2 --limit 5"
                " --dead-letter-queue failed-messages")
    check("shop.orders" in shell(w.broker, set_rule + " --dry-run"), "the dry run does not name the queue")
    same(w.call("GET", "retry-rules"), [])
    shell(w.broker, set_rule + "; tarrymqctl list_retry_rules")
    shown = w.retry("shop.orders")
    same((shown["schedule"], shown["effective"]["dead_letter_queue"]),
         ([500, 1000, 2000, 4000, 8000], "failed-messages"))
    w.queue("failed-messages")
    answers = shell(w.broker, r"""
        curl -sf -u guest:guest -X PUT localhost:15672/api/retry-rules/%2F/shop \
            -d '{"pattern": "^shop\\.", "min": 500, "dry_run": true}'
        curl -sf -u guest:guest -X PUT localhost:15672/api/retry-rules/%2F/shop \
            -d '{"pattern": "^shop\\.", "min": 500, "dead_letter_queue": "failed-messages"}'
        curl -sf -u guest:guest localhost:15672/api/retry-rules/%2F/shop
        curl -sf -u guest:guest -X DELETE localhost:15672/api/retry-rules/%2F/shop
    """)
    check('"queues":1' in answers, "the rule covers no queue")
    same(w.call("GET", "retry-rules"), [])
    for command, enabled in (("retry_set orders --min 1s --limit 3", True), ("retry orders", True),
                             ("retry_clear orders", False)):
        shell(w.broker, "tarrymqctl " + command)
        same(w.retry("orders")["enabled"], enabled)


@pytest.fixture
def w(broker: Broker) -> Iterator[World]:
    with contextlib.closing(World(broker.start())) as world:
        yield world
        same(broker.stop(), 0)


@pytest.mark.core
@cases([
    rule43_a_rule_retries_present_and_later_queues_up_to_the_limit,
    rule43_each_setting_comes_from_the_override_the_arguments_or_the_rule,
    rule43_only_the_rule_with_the_highest_priority_counts, rule43_an_invalid_rule_is_refused_with_the_cause,
    rule43_rules_and_overrides_survive_a_crash_and_travel_in_definitions,
    rule44_queues_without_a_limit_and_their_own_targets_are_named,
    rule44_the_answer_and_the_dry_run_name_the_queues, rule44_an_override_turns_retries_on_and_off,
    rule44_only_the_returns_under_a_limit_count_and_outlast_a_crash, rule44_an_earlier_count_of_a_client_is_not_shown,
    rule45_waiting_messages_outlast_their_rule, rule45_an_accepted_delay_holds_when_retries_end_before_the_commit,
    a_rule_reaches_all_of_many_queues_while_others_are_deleted,
])
def test(case, w):
    case(w)
