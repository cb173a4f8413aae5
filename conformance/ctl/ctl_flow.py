"""Checks tarrymqctl's commands for flow settings, pauses, breakers and groups.

Run it with `tools/test conformance/ctl/ctl_flow.py`.
"""
import json
import shlex
from typing import Any

import pytest
from ctl_retry_rules import contains
from ctl_rig import NOT_FOUND, REFUSED, USAGE, Rig
from harness import Broker, Http, cases, check, until

pytestmark = pytest.mark.clients

ODD_KEY = "a/b ?%\x1b[2J\u00e4"


def declare(rig: Rig, queue: str, keys: list[str], **arguments: Any) -> None:
    """Declares a queue whose groups come from the header k, with one message for each of the keys."""
    named = {"x-" + name.replace("_", "-"): value for name, value in arguments.items()}
    rig.run("declare_queue", queue, "--arguments", json.dumps({"x-group-by": "header:k", **named}))
    for key in keys:
        rig.run("publish", queue, "m", "--properties", json.dumps({"headers": {"k": key}}))
    until(lambda: sum(group["ready"] for group in rig.json("list_groups", queue)) == len(keys), "all are sorted")


def f4_one_command_sets_a_rule_with_retry_and_flow_settings(rig: Rig) -> None:
    rig.run("declare_queue", "shop.orders")
    rig.run("declare_queue", "shop.urgent", "--arguments", '{"x-max-priority": 2}')
    out, _ = rig.run(*shlex.split(r"retry_rule_set shop '^shop\.' --delays 1s,10s,1m,1h --group-by header:order "
                                  "--group-order keep --breaker-failures 5 --isolate-suspects"))
    contains(out, "created retry rule 'shop'", "\n  shop.urgent: ", "x-max-priority", "covers 2 queues")
    flow = "group_by=header:order group_order=keep breaker_failures=5 isolate_suspects=true\n"
    contains(rig.run("retry_rule", "shop")[0], "settings: delays=1s,10s,1m,1h " + flow)
    contains(rig.run("list_retry_rules")[0], "1s,10s,1m,1h", flow.strip())
    check(rig.json("list_retry_rules")[0]["flow"]["breaker_failures"] == 5, "the list in JSON")
    contains(rig.run("flow", "shop.orders")[0], "rule: 'shop' with ", flow, "group_by=rule")
    contains(rig.run("flow", "shop.urgent")[1], "is skipped: group_order ", "x-max-priority")
    out, _ = rig.run("retry_rule_set", "slow", "orders", "--rate-limit", "5", "--priority", "1", "--dry-run")
    check("covered queues (1)" in out and "maximum deliveries" not in out and "dropped" not in out, out)


def f3_an_override_is_set_shown_and_cleared(rig: Rig) -> None:
    declare(rig, "over", [], delayed_retry_min=1, isolate_suspects=True)
    check(rig.run("flow_set", "over", "--rate-limit", "7", "--group-rate", "300/15m burst 5", "--group-limit", "2",
                  "--breaker-failures", "1", "--breaker-probe-max", "3s", "--breaker-hold-max", "5000",
                  "--isolate-suspects=false")[1].endswith(" has lost isolate_suspects\n"), "the remark")
    check(rig.json("flow", "over")["override"] == {
        "rate": "7/s", "group_rate": "300/15m burst 5", "group_limit": 2, "breaker_failures": 1,
        "breaker_probe_max": 3000, "breaker_hold_max": 5000, "isolate_suspects": False}, "the override")
    contains(rig.run("flow", "over")[0], "declared: group_by=header:k isolate_suspects=true\n", " rate=override",
             "breaker_probe_max=3s breaker_hold_max=5s", "breaker: closed\n")
    contains(rig.run("flow_set", "over", "--rate-limit", "8")[1], "group_limit=2 is no longer set")
    rig.run("flow_clear", "over")
    contains(rig.run("flow", "over")[0], "override: none\n")


def f38_a_pause_has_a_note_and_an_end(rig: Rig) -> None:
    rig.run("declare_queue", "held")
    rig.run("pause_queue", "held", "--note", "7\x1b[2J", "--for", "30m")
    pause = rig.json("flow", "held")["pause"]
    check(abs(pause["until"] - pause["since"] - 1_800_000) < 1000, pause)
    contains(rig.run("flow", "held")[0].splitlines()[0], "paused", "7\\x1b[2J")
    until(lambda: '\ntarrymq_queue_paused{vhost="/",queue="held"} 1' in metrics(rig), "the metric shows the pause")
    rig.run("pause_queue", "held")
    check(rig.json("flow", "held")["pause"]["until"] is None, "the pause has an end")
    rig.run("resume_queue", "held")
    check(rig.json("flow", "held")["held"] is None, "the queue is still held")
    check('tarrymq_queue_paused{vhost="/",queue="held"}' not in metrics(rig), "a plain queue has the metric")


def metrics(rig: Rig) -> str:
    return Http(rig.broker.http).request("GET", "/metrics/per-object").raw.decode()


def f10_groups_are_listed_given_exceptions_and_purged(rig: Rig) -> None:
    declare(rig, "tenants", [ODD_KEY, "small", ODD_KEY])
    rig.run("group_set", "tenants", ODD_KEY, "--paused", "--limit", "2", "--rate", "10/m")
    shown = rig.json("group", "tenants", ODD_KEY)
    check((shown["state"], shown["exception"]) == ("paused", {"limit": 2, "rate": "10/m", "paused": True}), shown)
    out, _ = rig.run("list_groups", "tenants", "-n", "1")
    check("\\x1b[2J\u00e4  paused  2" in out and "small" not in out, out)
    check([group["key"] for group in rig.json("list_groups", "tenants", "--state", "ready")] == ["small"], "--state")
    out, _ = rig.run("flow", "tenants")
    contains(out, "1 group is paused.\n", "groups with their own pause, limit or rate: 1\n")
    check(not any(word in out for word in ("exception", "without", "unsorted", "breaker", "job_keep")), out)
    contains(rig.run("group_set", "tenants", ODD_KEY, "--limit", "3")[1], "paused=true is no longer set")
    rig.run("group_clear", "tenants", ODD_KEY)
    contains(rig.run("group", "tenants", ODD_KEY)[0], "state: ready\n")
    out, err = rig.run("purge_group", "tenants", ODD_KEY)
    check(out.startswith("purged 2 messages from group") and not err and "\x1b" not in out + err, out + err)
    until(lambda: rig.json("list_queues", "--name", "tenants", "groups") == [{"groups": 1}], "one group is left")
    declare(rig, "spaces", ["a"], group_by="header: k ")
    rig.run("publish", "spaces", "no key")
    until(lambda: rig.json("flow", "spaces")["without_key"] == 1, "one message has no key")
    contains(rig.run("flow", "spaces")[0], "messages without a group key: 1\n")
    declare(rig, "dots", ["..", "other"])   # In a URL, this key could name the whole queue.
    contains(rig.run("purge_group", "dots", "..")[0], "purged 1 message")
    check([group["key"] for group in rig.json("list_groups", "dots")] == ["other"], "the purge of '..'")


def f13_halted_messages_are_listed_and_selected(rig: Rig) -> None:
    declare(rig, "strict", ["1", "2", "3"], group_order="strict", delayed_retry_min=600_000)
    rig.run("get", "strict", "--mode", "dead-letter", "--count", "2")
    rig.run("get", "strict", "--mode", "reject")
    until(lambda: [row["halted"] for row in rig.json("list_delayed", "strict")] == [False, True, True], "two halts")
    check(rig.run("list_delayed", "strict")[0].count(" halted ") == 2, "the table")
    check(rig.json("delayed_drop", "strict", "--halted", "--filter", '{"error": "x"}')["affected"] == 0, "a filter")
    for words in (("--halted", "--group", "2"), ("--halted",), ("--halted=false",)):
        check(rig.json("delayed_drop", "strict", *words)["affected"] == 1, words)


def f24_an_open_breaker_is_shown_and_closed(rig: Rig) -> None:
    declare(rig, "down", ["1"], delayed_retry_min=600_000, breaker_failures=1)
    rig.run("get", "down", "--mode", "reject")
    until(lambda: "breaker.state: open\n" in rig.run("flow", "down")[0], "the breaker opens")
    contains(rig.run("flow", "down")[0], "breaker.opened_at: 2")
    rig.run("breaker_close", "down")
    contains(rig.run("flow", "down")[0], "breaker: closed\n")


def mistakes_are_named(rig: Rig) -> None:
    rig.run("declare_queue", "plain")
    for status, line, word in (
            (USAGE, "flow_set plain", "flow_clear"), (USAGE, "flow_set plain --rate-limit=", "empty"),
            (REFUSED, "flow_set plain --rate-limit fast", "fast"),
            (REFUSED, "flow_set plain --group-limit 1", "group-by"),
            (NOT_FOUND, "flow absent", "absent"), (REFUSED, "pause_queue plain --for soon", "duration"),
            (REFUSED, "list_groups plain", "group"), (USAGE, "list_groups plain --state haltd", "'halted'"),
            (USAGE, "pause_queue plain --for 30", "unit"),
            (USAGE, "group_set plain k", "--paused"), (USAGE, "purge_group plain ''", "empty"),
            (USAGE, "delayed_drop plain --all --halted", "exactly one"),
            (USAGE, "delayed_drop plain --group=", "empty")):
        contains(rig.run(*shlex.split(line), status=status)[1], word)


@pytest.fixture(scope="module")
def rig():
    with Broker() as broker:
        yield Rig(broker)


@cases([
    f4_one_command_sets_a_rule_with_retry_and_flow_settings, f3_an_override_is_set_shown_and_cleared,
    f38_a_pause_has_a_note_and_an_end, f10_groups_are_listed_given_exceptions_and_purged,
    f13_halted_messages_are_listed_and_selected, f24_an_open_breaker_is_shown_and_closed, mistakes_are_named,
])
def test(case, rig):
    case(rig)
