"""Checks tarrymqctl's commands for retry rules, and its other commands on queues declared without retries.

Run it with `tools/test conformance/ctl/ctl_retry_rules.py`.
"""
import subprocess

import pytest
from ctl_rig import FORBIDDEN, NOT_FOUND, REFUSED, USAGE, WELL, Rig, contains
from harness import DEADLINE_S, Broker, check, steps, until

pytestmark = pytest.mark.clients

QUEUES = {
    "shop.bare": {},
    "shop.safe": {"x-dead-letter-exchange": "amq.fanout", "x-delivery-limit": 7},
    "shop.lost": {"x-dead-letter-exchange": "absent", "x-delivery-limit": -1},
    "shop.unique": {"x-message-deduplication": True},
    "shop.vip": {},
    "plain": {},
}
SHOP = ("retry_rule_set", "shop", r"^shop\.", "--min", "600000", "--limit", "2")


def a_dry_run_names_the_queues_and_changes_nothing(rig: Rig) -> None:
    rig.run("retry_rule_set", "vip", "vip$", "--min", "5", "--priority", "1")
    out, _ = rig.run(*SHOP, "--dry-run")
    contains(out, "retry 2: 20m later", "covered queues (3):\n  shop.bare\n  shop.lost\n  shop.safe\n",
             "another rule wins (1):\n  shop.vip: vip\n", "skipped queues (1):\n  shop.unique: ", "deduplication",
             "\n  shop.lost: its dead-letter exchange 'absent' does not exist\n",
             "without a dead-letter exchange (1):\n  shop.bare\n", "may never end (1):\n  shop.lost\n",
             "would cover 3 queues and skip 1\n", "exchange: 1; their messages would be dropped", "nothing was changed")
    check(rig.json(*SHOP, "--dry-run")["queue_names_without_dead_letter_exchange"] == ["shop.bare"], "JSON")
    check(rig.json("list_retry_rules", "name") == [{"name": "vip"}], "the dry run set the rule")


def a_rule_is_set_replaced_shown_and_listed(rig: Rig) -> None:
    totals = ("skipped queues (1):\n  shop.unique: ", "the rule covers 3 queues and skips 1\n",
              "without a dead-letter exchange: 1; their messages are dropped at the limit\n")
    contains(rig.run(*SHOP)[0], "created retry rule 'shop' in vhost '/'\nretry 1: 10m later", *totals)
    contains(rig.run(*SHOP, "--jitter", "0")[0], "replaced retry rule 'shop' in vhost '/'\n", *totals)
    contains(rig.run("retry_rule", "shop")[0], "pattern: ^shop\\.\n", "jitter=0 limit=2 min=600000\n", *totals)
    check(rig.json(*SHOP) == rig.api("GET", "retry-rules/%2F/shop"), "JSON")
    out, err = rig.run("list_retry_rules", "--quiet", "--sort", "priority", "--reverse")
    check([line.split() for line in out.splitlines()] == [
        ["vip", "vip$", "1", "5", "1", "1"], ["shop", r"^shop\.", "0", "600000", "2", "3", "1"]] and not err, out + err)
    rows = rig.json("list_queues", "name", "retry_enabled", "retry_rule")
    check({"name": "shop.bare", "retry_enabled": True, "retry_rule": "shop"} in rows, rows)
    check({"name": "plain", "retry_enabled": False, "retry_rule": None} in rows, rows)


def retry_shows_where_each_value_comes_from(rig: Rig) -> None:
    check(rig.run("retry_set", "shop.safe", "--max", "700s") == ((
        "retry 1: 10m later, 10m after the first rejection\n"
        "retries 2 to 7: each 11m40s later, until 1h20m after the first rejection\n"
        "maximum deliveries: 8, total delay: 1h20m\n"), (
        "tarrymqctl: warning: The queue's arguments take precedence over these settings of retry rule 'shop': limit.\n"
    )), "another remark although retries were on")
    out, _ = rig.run("retry", "shop.safe")
    contains(out, "retries: on\n", "rule: 'shop' with limit=2 min=600000\n", "override: max=700000\n",
             "limit=declared max=override min=rule\n")
    check("drops" not in out, out)
    contains(rig.run("retry_clear", "shop.safe")[1], "still has retries from retry rule 'shop'")
    contains(rig.run("retry", "shop.bare")[0], "at the limit, because it has no dead-letter exchange")
    contains(rig.run("retry", "shop.lost")[0], "first rejection\n... and so on\nmaximum deliveries: no limit\n")
    rig.run("retry_set", "shop.lost", "--limit", "3")
    contains(rig.run("retry", "shop.lost")[0], "because its dead-letter exchange 'absent' does not exist")
    contains(rig.run("retry", "shop.unique")[0], "retries: off, and the queue cannot have them: ", "deduplication")
    contains(rig.run("retry_set", "shop.unique", "--min", "5", status=REFUSED)[1], "deduplication")


def a_defeated_override_is_reported(rig: Rig) -> None:
    warning = "tarrymqctl: warning: The delivery limit of 2 from retry rule 'shop' ends the retries before the last"
    contains(rig.run("retry_set", "shop.bare", "--delays", "1s, 1m,1h")[1], warning)
    out, err = rig.run("retry", "shop.bare")
    contains(out, "override: delays=1s,1m,1h\n", "retry 2: 1m later")
    contains(err, warning)
    rig.run("retry_clear", "shop.bare")
    check(rig.json("retry_preview", "--delays", "1s,1m")["schedule"] == [1000, 60000], "the preview")


def an_override_turns_retries_on_and_off(rig: Rig) -> None:
    contains(rig.run("retry", "plain")[0], "retries: off; ", "rule: none\n", "maximum deliveries: no limit")
    contains(rig.run("retry_set", "plain", "--limit", "3", status=REFUSED)[1], "min")
    contains(rig.run("retry_set", "plain", "--min", "600000")[1], "retries are now on for queue 'plain'",
             "warning: the queue drops a message when delivery 21 fails, because it has no dead-letter exchange")
    rig.run("publish", "plain", "m")
    rig.run("get", "plain", "--mode", "reject")
    until(lambda: rig.json("list_delayed", "plain"), "the message waits")
    contains(rig.run("retry_clear", "plain")[1], "retries are now off")
    check(rig.run("retry_clear", "plain") == ("", ""), "a remark although nothing changed")
    check(len(rig.json("list_delayed", "plain")) == 1, "the message no longer waits")
    check(rig.json("delayed_redeliver", "plain", "--all")["affected"] == 1, "the message was not redelivered")


def migrate_waiting_accepts_a_queue_that_a_rule_covers(rig: Rig) -> None:
    rig.run("declare_queue", "wait.1h")
    rig.run("publish", "wait.1h", "m")
    source = ("--wait-queue", "wait.1h", "--from", rig.broker.url)
    contains(rig.run("migrate_waiting", "shop.unique", *source, status=REFUSED)[1], "with protect")
    check(rig.json("migrate_waiting", "shop.bare", *source) == {"moved": 1}, "the message was not moved")


def mistakes_are_named(rig: Rig) -> None:
    before = rig.api("GET", "retry-rules")
    for status, words, word in (
            (USAGE, ("r", "^a"), "--min"), (USAGE, ("", "^a", "--min", "1"), "empty"),
            (USAGE, ("r", "^a", "--min", "1", "--limit="), "empty"), (REFUSED, ("r", "(", "--min", "1"), "pattern"),
            (REFUSED, ("r", "^a", "--min", "1", "--limit", "-1"), "limit"),
            (REFUSED, ("r", "^a", "--min", "1", "--jitter", "101"), "jitter")):
        contains(rig.run("retry_rule_set", *words, status=status)[1], word)
    for command in "retry_rule", "retry_rule_clear":
        contains(rig.run(command, "absent", status=NOT_FOUND)[1], "retry rule 'absent'")
    rig.api("PUT", "users/kim", {"password": "kim", "tags": "management"})
    rig.api("PUT", "permissions/%2F/kim", {"configure": ".*", "write": ".*", "read": ".*"})
    rig.run(*SHOP, "-u", "kim", "--password", "kim", status=FORBIDDEN)
    check(rig.api("GET", "retry-rules") == before, "a refused command changed a rule")


def names_cannot_control_the_terminal(rig: Rig) -> None:
    name = "odd\x1b[2J/\u00e4"
    rig.run("declare_queue", name)
    for words in (("retry_rule_set", name, "^odd", "--min", "1", "--dry-run"),
                  ("retry_rule_set", name, "^odd", "--min", "1"), ("retry_rule", name), ("retry", name)):
        out, _ = rig.run(*words)
        check("odd\\x1b[2J/\u00e4" in out and "\x1b" not in out, f"{words}: {out}")
    rig.run("retry_rule_clear", name)


def rules_travel_in_definitions_and_can_be_removed(rig: Rig) -> None:
    definitions = rig.run("export_definitions", "-")[0]
    rig.run("retry_rule_clear", "shop")
    rig.run("retry_rule_clear", "vip")
    check(rig.json("list_retry_rules") == [] and not rig.json("retry", "shop.safe")["enabled"], "a rule is left")
    contains(rig.run("import_definitions", "-", stdin=definitions.encode())[1], "retry_rules: 2")
    check(rig.json("retry_rule", "shop")["queues"] == 3, "the imported rule")


def durations_take_units(rig: Rig) -> None:
    wanted = {"min": 30_000, "max": 3_600_000, "max_age": 86_400_000}
    shown = rig.json("retry_set", "plain", "--min", "30s", "--max", "1h", "--max-age", "1d")
    check(shown["override"] == wanted, shown)
    texts = {"min": "30s", "max": "1h", "max_age": "1d"}
    rig.api("PUT", "queues/%2F/plain/retry", texts)
    check(rig.json("retry", "plain")["override"] == wanted, "the override over HTTP")
    rule = rig.api("PUT", "retry-rules/%2F/units", {"pattern": "^x", "dry_run": True, **texts})
    check(wanted.items() <= rule.items(), rule)
    check(rig.api("GET", "retry-preview?min=2s&limit=2")["schedule"] == [2000, 4000], "the preview over HTTP")
    rig.run("--timeout", "2m", "check", "retries", "30s")
    for wrong in "1.5", "30x", "0s", "3M", "s":
        contains(rig.run("retry_set", "plain", "--min", wrong, status=USAGE)[1], "--min", "ms, s, m, h or d")


def safe_rule(rig: Rig, vhost: str, pattern: str, *more: str, status: int = WELL) -> tuple[str, str]:
    return rig.run("-p", vhost, "retry_rule_set", "r", pattern, "--min", "1h", "--limit", "0", *more, status=status)


def fail_once(rig: Rig, vhost: str, queue: str, target: str) -> None:
    rig.run("-p", vhost, "publish", queue, "from " + queue)
    rig.run("-p", vhost, "get", queue, "--mode", "reject")
    until(lambda: "from " + queue in rig.run("-p", vhost, "get", target, "-n", "9")[0], f"the letter is in {target}")


def one_command_sets_up_a_dead_letter_queue(rig: Rig) -> None:
    rig.run("add_vhost", "safe")
    own = {"x-dead-letter-exchange": "amq.direct"}
    for name, arguments in ("a.work", {}), ("a.own", own), ("b.work", {}), ("elsewhere", {}):
        rig.api("PUT", f"queues/safe/{name}", {"durable": True, "arguments": arguments})
    rig.run("-p", "safe", "bind", "amq.direct", "elsewhere", "a.own")
    before, option = rig.api("GET", "definitions"), ("--dead-letter-queue", "a.dead")
    out, _ = safe_rule(rig, "safe", r"^a\.", *option, "--dry-run")
    contains(out, "would cover 2 queues", "would go to queue 'a.dead'", "without a dead-letter exchange: 0\n")
    contains(out, "takes precedence (1):\n  a.own\n")
    check(rig.api("GET", "definitions") == before, "the dry run changed something")
    contains(safe_rule(rig, "safe", r"^a\.", *option)[0], "covers 2 queues")
    after = rig.api("GET", "definitions")
    safe_rule(rig, "safe", r"^a\.", *option)
    check(rig.api("GET", "definitions") == after, "a repetition changed something")
    dead = rig.api("GET", "queues/safe/a.dead")
    check(dead["durable"] and not dead["retry_rule"] and not dead.get("policy"), dead)
    fail_once(rig, "safe", "a.work", "a.dead")
    fail_once(rig, "safe", "a.own", "elsewhere")
    safe_rule(rig, "safe", "work$")
    fail_once(rig, "safe", "b.work", "a.dead")
    contains(rig.run("-p", "safe", "retry_rule", "r")[0], "dead letters go to queue 'a.dead'")
    contains(rig.run("-p", "safe", "retry_rule_clear", "r")[1], "no more dead letters go to queue 'a.dead'")
    check(rig.api("GET", "policies/safe") == [] == rig.api("GET", "retry-rules/safe"), "something is left")
    check(len(rig.json("-p", "safe", "get", "a.dead", "-n", "9")) == 2, "the dead letters are gone")


def replacing_names_what_it_removes(rig: Rig) -> None:
    rig.run("add_vhost", "less")
    rig.run("-p", "less", "declare_queue", "q")
    safe_rule(rig, "less", "q", "--dead-letter-queue", "dead", "--group-by", "queue")
    contains(safe_rule(rig, "less", "q", "--dry-run")[0], "would remove from the rule: group_by=queue\n")
    rule = "-p", "less", "retry_rule_set", "r", "q", "--rate-limit", "5"
    contains(rig.run(*rule)[0], "rule: limit=0 min=3600000 group_by=queue;", "no retries any more", "queue 'dead'")
    contains(rig.run(*rule, "--no-dead-letter-queue", "--format", "json")[1], "rule: dead_letter_queue=dead\n")
    override = "-p", "less", "retry_set", "q", "--min", "1h"
    rig.run(*override, "--jitter", "5", "--dead-letter-queue", "own")
    contains(rig.run(*override, "--limit", "0")[1], "removed from the override: jitter=5\n")
    fail_once(rig, "less", "q", "own")
    contains(rig.run(*override, "--no-dead-letter-queue")[1], "dead_letter_queue=own", "no dead-letter exchange")


def a_rule_with_a_policy_keeps_working(rig: Rig) -> None:
    """An export of an older version has such a policy, which an import takes as an ordinary one."""
    rig.run("add_vhost", "old")
    exchange = "tarry.dead-letters.dead"
    as_released = {
        "queues": [{"name": name} for name in ("q1", "dead")],
        "exchanges": [{"name": exchange, "type": "fanout"}], "bindings": [{"source": exchange, "destination": "dead"}],
        "retry_rules": [{"name": "r", "pattern": "^q", "min": 1, "limit": 0}],
        "policies": [{"name": "tarry.rule.r", "pattern": "^q", "apply-to": "queues", "priority": -1000000,
                      "definition": {"dead-letter-exchange": exchange, "dead-letter-strategy": "at-least-once"}}]}
    rig.api("POST", "definitions/old", as_released)
    fail_once(rig, "old", "q1", "dead")


def options_are_completed(rig: Rig) -> None:
    script = rig.run("completion", "bash")[0]
    script += 'COMP_WORDS=(tarrymqctl retry_rule_set --dr); COMP_CWORD=2; _tarrymqctl; echo "${COMPREPLY[@]}"'
    out = subprocess.run(["/bin/bash", "-c", script], stdout=subprocess.PIPE, timeout=DEADLINE_S).stdout
    check(out == b"--dry-run\n", out)


@pytest.fixture(scope="module")
def rig():
    with Broker() as broker:
        for name, arguments in QUEUES.items():
            broker.api(f"queues/%2F/{name}", {"durable": True, "arguments": arguments}, "PUT")
        broker.api("bindings/%2F/e/amq.fanout/q/plain", {"routing_key": ""})
        yield Rig(broker)


@steps([
    a_dry_run_names_the_queues_and_changes_nothing, a_rule_is_set_replaced_shown_and_listed,
    retry_shows_where_each_value_comes_from, a_defeated_override_is_reported, an_override_turns_retries_on_and_off,
    migrate_waiting_accepts_a_queue_that_a_rule_covers, mistakes_are_named, names_cannot_control_the_terminal,
    rules_travel_in_definitions_and_can_be_removed, options_are_completed, durations_take_units,
    one_command_sets_up_a_dead_letter_queue, replacing_names_what_it_removes, a_rule_with_a_policy_keeps_working,
])
def test(case, rig):
    case(rig)
