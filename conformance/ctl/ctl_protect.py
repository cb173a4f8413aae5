"""Checks `tarrymqctl protect`: its rule, the queues that it leaves out, and what it says.

Run it with `tools/test conformance/ctl/ctl_protect.py`.
"""
from urllib.parse import quote

import pika
import pytest
from ctl_rig import FORBIDDEN, REFUSED, USAGE, Rig, contains
from harness import until
from harness.client import Client

pytestmark = pytest.mark.clients


@pytest.fixture
def rig(broker):
    broker.start()
    return Rig(broker)


def declare(rig, queues, **flags):
    for name, arguments in queues.items():
        rig.api("PUT", f"queues/%2F/{quote(name, safe='')}", {"durable": True, "arguments": arguments, **flags})


def rules_of_queues(rig):
    return {q["name"]: q["retry_rule"] for q in rig.api("GET", "queues") if q.get("retry_rule")}


def dead_letters_to(queue):
    return {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}


def warnings_about(answer, queue):
    return " ".join(text for text in answer["warnings"] if queue in text.split(": ")[0].split(", "))


def test_a_second_call_changes_only_what_it_names(rig):
    declare(rig, {"shop.a": {}})
    call = ("protect", r"^shop\.")
    contains(rig.run(*call, "--dry-run")[0], "Would create", "nothing was changed")
    assert rig.api("GET", "retry-rules") == [] and len(rig.api("GET", "queues")) == 1
    contains(rig.run(*call)[0], "Created retry rule 'protect-shop'", "Protected: shop.a", "retried 18 times",
             "'failed-messages'", "dead-lettered at once", "--framework")

    def changed(*options):
        return [line.split(":")[0] for line in rig.json(*call, *options)["changes"]]
    assert changed() == []
    assert changed("--min", "1s", "--multiplier", "2") == ["delays", "min", "multiplier"]
    assert changed("--delays", "1s,2s") == ["delays", "min", "multiplier"]
    assert changed("--off", "breaker,retry-rejected") == ["breaker_failures", "breaker_hold_max", "retry_rejected"]
    assert changed("--group-by", "user-id", "--no-dead-letter-queue") == ["dead_letter_queue", "group_by"]
    assert changed("--framework", "Celery") == ["job_due_by"]
    contains(rig.run(*call, "--framework", "celery", "--deadline", "10m")[0],
             "job_deadline: from none to 10m", "use_tarrymq_retries", "grouped by user-id")
    entries = rig.api("GET", "audit?kind=retry_rule")["items"]
    assert [e["action"] for e in entries] == ["change"] * 6 + ["create"]
    assert entries[0]["name"] == "protect-shop" and entries[0]["new"] == entries[0]["old"] | {"job_deadline": 600000}
    assert rig.json("protect", "^shop$")["name"] == "protect-shop-2"
    rig.run("protect", "^mail", "--name", "mine")
    assert rig.json("protect", "^mail", "--jitter", "5")["name"] == "mine"


def test_names_leave_queues_out_only_with_apply_to_work_queues(rig, broker):
    others = dict.fromkeys(("w@h.celery.pidbox", "celeryev.1", "celery_delayed_3", "default.DQ", "default.XQ",
                            "delay_messages__1000_retry", "pay_error", "pay_skipped", "pay.dlq", "pay.reply"), {})
    others |= {"later": {"x-message-ttl": 5, **dead_letters_to("plain")}, "plain.retry": dead_letters_to("plain"),
               "0b0c6f3e-1c1d-3a55-8f5e-0123456789ab": {"x-expires": 86400000}}
    work = {"plain": {}, "ttl": {"x-message-ttl": 60000}, "delay_reports": {}, "send-reply": {},
            "own": dead_letters_to("morgue"), "morgue": {}}
    declare(rig, work)
    declare(rig, {"brief": {}, "x.pidbox": {}}, auto_delete=True)
    assert "except" not in rig.json("protect", ".*")
    declare(rig, others)
    covered = dict.fromkeys([*work, *others, "brief"], "protect-all")
    with pika.BlockingConnection(pika.URLParameters(broker.url)) as connection:
        connection.channel().queue_declare("private", exclusive=True)
        unnamed = connection.channel().queue_declare("").method.queue

        def left_out(*options):
            return {one["queue"] for one in rig.json("protect", ".*", *options)["left_out"]}
        assert rules_of_queues(rig) == covered | dict.fromkeys((unnamed, "x.pidbox"), "protect-all")
        assert left_out() == {"private", "failed-messages"}
        assert left_out("--apply-to", "work_queues") == {"private", unnamed, "x.pidbox", "failed-messages"}
        assert rules_of_queues(rig) == covered
    assert rig.json("protect", "^pay_error$")["protected"] == ["pay_error"]
    definitions = rig.api("GET", "definitions")
    rig.run("retry_rule_clear", "protect-all")
    rig.api("POST", "definitions", {"retry_rules": definitions["retry_rules"]})
    broker.kill()
    broker.start()
    assert rules_of_queues(rig) == covered | {"pay_error": "protect-pay_error"}
    rig.run("retry_rule_set", "protect-all", ".*", "--min", "1s", "--apply-to", "work_queues", "--priority", "-100")
    assert set(rules_of_queues(rig)) == {*work, "brief", "pay_error"}


@pytest.mark.parametrize("patterns", [(".*", "^shop", r"^shop\.a$"), (r"^shop\.a$", "^shop", ".*"),
                                      (".*", r"^shop\.a$", "^shop")])
def test_the_narrower_pattern_wins_in_any_order(rig, patterns):
    for pattern in patterns:
        rig.run("protect", pattern)
    declare(rig, {"shop.a": {}, "shop.b": {}, "mail": {}})
    assert rules_of_queues(rig) == {"shop.a": "protect-shop-a", "shop.b": "protect-shop", "mail": "protect-all"}


def test_a_narrower_rule_keeps_the_exceptions_of_a_broader_one(rig):
    declare(rig, {"shop.a": {}, "shop.b": {}})
    rig.run("protect", ".*", "--except", "shop.b")
    assert rig.json("protect", "^shop", "--max", "10ms")["protected"] == ["shop.a"]
    assert rules_of_queues(rig) == {"shop.a": "protect-shop"}


def test_nothing_is_silently_taken_from_another_rule(rig):
    declare(rig, {"shop.a": {}, "shop.b": {}, "mail": {}})
    rig.run("retry_rule_set", "shop", "^shop", "--group-by", "header:order", "--group-order", "keep")
    broad = rig.json("protect", ".*")
    assert broad["protected"] == ["mail", "shop.a", "shop.b"]
    assert rig.json("protect", r"^shop\.a$", "--framework", "celery")["protected"] == ["shop.a"]
    flow = rig.api("GET", "queues/%2F/shop.a/flow")["effective"]
    assert (flow["group_by"], flow["group_order"], flow["breaker_failures"]) == ("header:order", "keep", 5)
    contains(warnings_about(rig.json("protect", ".*", "--priority", "5"), "shop.b"), "loses", "group_order",
             "the place of rule 'shop'")
    contains(warnings_about(rig.json("protect", "^shop", "--name", "protect-all"), "mail"), "loses", "retries")


def test_a_framework_is_not_lost_between_rules(rig, broker):
    declare(rig, {"celery": {}, "q.failed": {}})
    worker = Client(broker.amqp, product="py-amqp")
    worker.qos(1, 4)
    worker.consume(1, "celery")
    narrow = rig.json("protect", "^celery$")
    assert narrow["partly_protected"] == ["celery"]
    contains(warnings_about(narrow, "celery"), "--framework celery")
    contains(warnings_about(rig.json("protect", ".*", "--framework", "celery"), "celery"), "at once", "'^celery$'")
    spelt = rig.json("protect", r"^q\.(a|failed)$")
    assert spelt["protected"] == ["q.failed"] and spelt["retry_rejected"]


def test_later_calls_keep_exceptions_and_good_values(rig):
    declare(rig, {"old": {"x-message-ttl": 14 * 86400000, **dead_letters_to("grave")}, "grave": {}})
    assert rig.json("protect", ".*", "--except", "a", "--off", "breaker")["queues"] == 2
    rule = rig.json("protect", ".*", "--except", "b", "--breaker-failures", "3")
    assert (rule["except"], rule["breaker_hold_max"]) == (["a", "b"], 7 * 86400000)
    assert "except" not in rig.json("protect", ".*", "--off", "except")
    assert "loses" not in warnings_about(rig.json("protect", "^old", "--limit", "30"), "old")


def test_whatever_defeats_it_is_named(rig):
    cases = {"ttl": ({"x-message-ttl": 60000}, "TTL of 1m"), "limit": ({"x-delivery-limit": 2}, "limit of 2"),
             "own": (dead_letters_to("own.XQ"), "reach no queue"), "short": ({"x-max-length": 5}, "length limit"),
             "unique": ({"x-message-deduplication": True}, "deduplication"), "policy": ({}, "policy 'p'"),
             "flow": ({"x-isolate-suspects": False}, "isolate_suspects"), "override": ({}, "override")}
    declare(rig, {name: arguments for name, (arguments, _) in cases.items()})
    rig.run("set_policy", "p", "^policy$", '{"delivery-limit": 1}')
    rig.run("retry_set", "override", "--min", "5")
    answer = rig.json("protect", ".*")
    assert answer["protected"] == [] and answer["unprotected"] == ["unique"]
    for name, (_, words) in cases.items():
        contains(warnings_about(answer, name), words)


def test_a_warning_counts_the_retries_that_the_queue_gets(rig):
    declare(rig, {"own": {"x-delayed-retry-delays": "1s,1m"}})
    contains(warnings_about(rig.json("protect", "^own$", "--max", "10ms"), "own"), "2 retries take 20ms")


def test_the_recipe_for_tests_draws_no_warning(rig):
    declare(rig, {"a": {}})
    rig.run("protect", "^a$", "--max", "10ms", "--off", "breaker")
    assert rig.run("retry", "a")[1] == ""


def test_the_summary_and_the_list_name_a_maximum_age(rig):
    declare(rig, {"a": {}})
    said = rig.run("protect", "^a$", "--max-age", "1ms", "--group-by", "header:k", "--group-limit", "2")[0]
    contains(said, "older than 1ms", "at most 2 jobs")
    rig.run("publish", "a", "m")

    def has_died_of_age():
        rig.run("get", "a", "--mode", "reject")
        return "given up at its maximum age" in rig.run("list_messages")[0]
    until(has_died_of_age, "the message is too old for a retry")


def test_off_takes_each_name_of_an_option(rig):
    contains(rig.run("protect", "^a$", "--rate-limit", "5/s", "--limit", "3")[0], "limited to 5/s")
    contains(rig.run("protect", "^a$", "--rate", "5/s", status=USAGE)[1], "did you mean '--rate-limit'")
    changes = rig.json("protect", "^a$", "--off", "rate-limit,limit")["changes"]
    assert sorted(line.split(":")[0] for line in changes) == ["limit", "rate"]


def test_the_consumers_are_checked(rig, broker):
    declare(rig, dict.fromkeys(("auto", "greedy", "limited", "shared", "idle"), {}))
    with pika.BlockingConnection(pika.URLParameters(broker.url)) as connection:
        for name in "auto", "greedy", "limited", "shared":
            channel = connection.channel()
            channel.basic_qos(prefetch_count=0 if name == "greedy" else 5, global_qos=name == "shared")
            channel.basic_consume(name, print, auto_ack=name == "auto")
        answer = rig.json("protect", ".*")
    assert (answer["unprotected"], answer["partly_protected"], len(answer["warnings"])) == (["auto"], ["greedy"], 3)
    for name, words in ("auto", "automatic ack"), ("greedy", "no prefetch limit"), ("idle", "no consumers"):
        contains(warnings_about(answer, name), words)


def test_frameworks_mistakes_and_rights(rig):
    for name in [*rig.json("protect", "a", "--dry-run")["frameworks"], "Symfony Messenger", "Nest.js", "spring-amqp"]:
        assert rig.json("protect", "a", "--framework", name, "--dry-run")["breaker_by"]
    for options, words in ((("--framework", "rails"), "celery, dramatiq"), (("--off", "braker"), "breaker"),
                           (("--off", "delays"), "needs retries"), (("--multiplier", "2"), "--min"),
                           (("--deadline", "5"), "deadline"), (("--jitter", "5", "--off", "jitter"), "both")):
        contains(rig.run("protect", "a", *options, status=REFUSED)[1], words)
    rig.run("protect", "(", status=REFUSED)
    rig.api("PUT", "users/maker", {"password": "secret", "tags": "policymaker"})
    rig.api("PUT", "permissions/%2F/maker", {"configure": "^a", "write": "^a", "read": "^a"})
    as_maker = ("--user", "maker", "--password", "secret", "protect", "^a")
    rig.run(*as_maker, status=FORBIDDEN)
    assert rig.api("GET", "retry-rules") == []
    rig.run(*as_maker, "--dead-letter-queue", "a.dead")
