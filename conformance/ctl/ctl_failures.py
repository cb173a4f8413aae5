"""Checks tarrymqctl's commands that list, find, follow and act on failed messages.

Run it with `tools/test conformance/ctl/ctl_failures.py`.
"""
import collections
import csv
import io
import json
import re
import shlex
import signal
from typing import Any

import pika
import pytest
from ctl_rig import NOT_FOUND, REFUSED, USAGE, WELL, Rig, Terminal, contains
from harness import cases, check, until

pytestmark = pytest.mark.clients

HOUR_MS = 3_600_000
TRACE = 'Traceback (most recent call last):\n  File "worker.py", line 4, in charge\nKeyError: \'CHF\''
ODD = "=1+1 \x1b[2J\u009b31m\u202egnp"
ACTIONS = (["retry_messages"], ["postpone_messages", "--for", "1h"], ["dead_letter_messages"], ["drop_messages"])


class Shop(Rig):
    """Orders 1 and 2 wait after a 503, and 3 after a bug. Order 4 has died of a 503, and 5 is ready elsewhere."""

    def fill(self) -> None:
        self.channel = self.connect("/").channel()
        self.channel.confirm_delivery()
        self.run("retry_rule_set", "r", "pay", "--min", "1h", "--limit", "3", "--dead-letter-queue", "dead")
        for queue in "pay", "mail":
            self.channel.queue_declare(queue, durable=True)
        for order in 1, 2:
            self.fail(f"order-{order}", f"HTTP 503 for request {order}00")
        self.fail("order-3", "timeout", TRACE)
        self.fail("order-4", "HTTP 503 for request 400", dies=True)
        self.publish("mail", "order-5")
        self.expect(waiting=3, dead=1)

    def publish(self, queue: str, name: str) -> None:
        self.channel.basic_publish("", queue, "body of " + name, pika.BasicProperties(message_id=name, delivery_mode=2))

    def fail(self, name: str, *errors: str, dies: bool = False, queue: str = "pay") -> None:
        """Publishes a message that fails once with each error, and then waits or dies."""
        self.publish(queue, name)
        for number, error in enumerate(errors, 1):
            tag = until(lambda: self.channel.basic_get(queue)[0], f"{name} is ready").delivery_tag
            is_last = number == len(errors)
            headers = {"x-retry-error": error, "x-retry-delay": HOUR_MS if is_last else 1,
                       "x-retry-permanent": is_last and dies}
            self.channel.basic_publish("amq.retry", str(tag), b"", pika.BasicProperties(headers=headers))

    def drop(self, *names: str) -> None:
        """Fails messages for good in a queue that has no dead-letter exchange."""
        self.channel.queue_declare("sms", durable=True, arguments={"x-delayed-retry-min": HOUR_MS})
        before = self.api("GET", "failures")["dropped"]
        for name in names:
            self.fail(name, "no credit", dies=True, queue="sms")
        self.expect(dropped=before + len(names))

    def expect(self, **counts: int) -> None:
        until(lambda: counts.items() <= self.api("GET", "failures").items(), f"the failures are {counts}")

    def names(self, *words: str) -> list[str]:
        return [message["properties"]["message_id"] for message in self.json(*words)]

    def one(self, name: str) -> Any:
        message, = self.json("list_messages", "--message-id", name)
        return message


def causes_are_counted_with_any_filter(shop: Shop) -> None:
    def counts(*words: str) -> list[tuple[int, int]]:
        return [(row["waiting"], row["dead"]) for row in shop.json("list_failures", *words)]

    check(counts() == counts("--queue", "pay") == counts("--attempt-min", "1") == [(2, 1), (1, 0)], counts())
    check(counts("--state", "dead") == [(0, 1)] and counts("--body", "order-2") == [(1, 0)], "a filter")
    head, first, second = shop.run("list_failures")[0].splitlines()
    check(head.split() == ["id", "queue", "waiting", "dead", "first_seen", "last_seen", "cause"], head)
    check(re.fullmatch(r"\w+ +pay +2 +1 +(2\S+Z +){2}HTTP 503 .*", first) and second.endswith("KeyError: 'CHF'"), first)
    causes = [word for line in (first, second) for word in ("--cause", line.split()[0])]
    check(shop.names("list_messages", *causes[2:]) == ["order-3"], "one cause")
    check(len(shop.names("list_messages", *causes)) == 4, "two causes")
    with Terminal(shop, "list_failures") as terminal:
        contains(terminal.finish(), " ago\n  KeyError: 'CHF'\n")
    out, err = shop.run("list_failures", "--queue", "mail")
    check(out == "" and err.startswith("no failed message matches the filter\n") and "--state ready" in err, err)


def lists_and_exports_reach_every_message(shop: Shop) -> None:
    for _ in range(2):
        shop.api("POST", "queues/%2F/pay/delayed",
                 {"messages": [{"payload": "m", "delay_ms": HOUR_MS, "last_error": "many"}] * 550})
    ids = [line.split()[0] for line in shop.run("list_messages", "--error", "many")[0].splitlines()]
    check(ids[0] == "id" and len(ids) == len(set(ids)) == 1101, f"{len(ids)} lines")
    check(len(shop.json("list_messages", "--count", "501")) == 501, "the limit")
    with Terminal(shop, "list_messages") as terminal:
        contains(terminal.finish(), "these are 50 of 1104 matches")
    lines = shop.run("export_messages", "--error", "many")[0].splitlines()
    check({json.loads(line)["id"] for line in lines} == set(ids[1:]), f"the export has {len(lines)} lines")
    check(len(list(csv.reader(io.StringIO(shop.run("export_messages", "--format", "csv")[0])))) == 1105, "the CSV")
    with open("/dev/full", "w") as full, Terminal(shop, "export_messages", stdout=full) as terminal:
        contains(terminal.finish(REFUSED), "cannot write")


def a_list_finds_a_dead_letter_queue_by_its_name(shop: Shop) -> None:
    for words in ["list_messages"], ["list_messages", "--error", "503"], ["find", "order"]:
        check(shop.names(*words, "--queue", "dead") == ["order-4"], words)
    for words in ["list_failures"], ["list_failures", "--error", "503"]:
        rows = shop.json(*words, "--queue", "dead")
        check([(row["queue"], row["waiting"], row["dead"]) for row in rows] == [("pay", 0, 1)], rows)
    check(json.loads(shop.run("export_messages", "--queue", "dead")[0])["stored_in"] == "dead", "the export")
    check(shop.names("list_messages", "--queue", "dead", "--stored-in", "pay") == [], "both conditions")
    check(len(shop.names("list_messages", "--queue", "pay")) == 4, "the queue in which they failed")
    check(shop.api("GET", "messages?queue=dead")["items"] == [], "the key queue of the API")


def an_action_says_which_letters_a_named_queue_only_holds(shop: Shop) -> None:
    shop.channel.queue_declare("pay2", durable=True, arguments={
        "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "pay"})
    shop.fail("order-6", "bad input", dies=True, queue="pay2")
    shop.expect(waiting=3, dead=2)
    for action in "retry_messages", "drop_messages":
        contains(shop.run(action, "--queue", "dead", status=REFUSED)[1], "1 dead letter that 'dead' holds",
                 "--stored-in")
    contains(shop.run("postpone_messages", "--queue", "dead", "--for", "1h", status=REFUSED)[0],
             "No message is taken. This leaves 1 dead letter")
    shop.run("drop_messages", "--queue", "pay", status=REFUSED)
    shop.expect(waiting=3, dead=2)
    either = shop.api("POST", "messages/%2F/drop", {"filter": {"in_queue": "pay"}, "dry_run": True})
    check(either["matched"] == {"waiting": 3, "dead": 2} and either["left_stored"] == 0, either)
    own = shop.api("POST", "messages/%2F/drop", {"filter": {"queue": "pay"}})
    check((own["affected"], own["left_stored"]) == (4, 1) and "This leaves 1 dead letter" in own["summary"], own)
    shop.expect(waiting=0, dead=1)
    check(shop.names("list_messages", "--queue", "pay") == ["order-6"], "what is left")
    shop.api("POST", "messages/%2F/retry", {"filter": {"in_queue": "pay"}})
    until(lambda: shop.api("GET", "queues/%2F/pay2")["messages_ready"] == 1, "the letter is back")


def a_message_is_found_and_shown(shop: Shop) -> None:
    check(sorted(shop.names("find", "order-")) == [f"order-{n}" for n in range(1, 6)], shop.names("find", "order-"))
    check(shop.run("-q", "find", "order-4")[0].split()[1:5] == ["pay", "dead", "dead", "1"], "the place")
    check(shop.names("find", "order-", "--state", "ready") == ["order-5"], "a narrowed search")
    check(shop.run("find", "absent") == ("", "no message matches\n") and shop.json("find", "absent") == [], "no match")
    for command in "list_messages", "list_failures", "retry_messages":
        contains(shop.run(command, "--queue", "pa")[1], "there is no queue 'pa'")
    check(shop.run("list_messages", "--queue", "mail")[1].splitlines() == [
        "no message matches", "ready and unacked messages were not searched; --state any includes them"],
        "a queue that exists")
    check(not shop.channel.basic_get("mail")[0].redelivered, "the search counted a delivery")
    out, _ = shop.run("show_message", shop.one("order-3")["id"])
    contains(out, "state: waiting", "\n  KeyError: 'CHF'\n", 'File "worker.py"', "\n  body of order-3\n")
    check(re.search(r"\n1 +2\S+Z +retry .* timeout\n2 +2\S+Z +retry .* KeyError: 'CHF'\n", out), out)
    gone = shop.one("order-1")["id"]
    shop.run("drop_messages", gone)
    for command in "show_message", "drop_messages":
        shop.run(command, gone, status=NOT_FOUND)


def actions_take_ids_a_filter_or_all(shop: Shop) -> None:
    for action in ACTIONS:
        out, _ = shop.run(*action, "--all", "--dry-run", status=REFUSED if "--for" in action else WELL)
        check(out.startswith("3 ") and "nothing was changed" in out, out)
    shop.expect(waiting=3, dead=1)
    due = shop.one("order-1")["due_at"]
    shop.run("postpone_messages", "--message-id", "order-1", "--for", "1d")
    check(shop.one("order-1")["due_at"] > due + HOUR_MS, "the message was not postponed")
    shop.run("dead_letter_messages", shop.one("order-3")["id"])
    shop.expect(waiting=2, dead=2)
    contains(shop.run("retry_messages", "--error", "503", "--rate", "1000", "--wait")[1], "moved 1 dead letter\n")
    until(lambda: shop.api("GET", "queues/%2F/pay")["messages_ready"] == 3, "three messages are ready")
    check(shop.names("list_messages") == ["order-3"], shop.names("list_messages"))
    check(shop.json("drop_messages", "--all")["affected"] == 1 and len(shop.names("find", "order")) == 4, "the drop")


def the_older_commands_take_the_filter(shop: Shop) -> None:
    for words, count in (("--error", "503", "--queue", "pay"), 1), (("--error", "503", "--queue", "mail"), 0):
        check(shop.json("redrive", "dead", *words, "--dry-run")["matched"] == count, words)
    shop.run("drop_messages", "--error", "--dry-run", status=USAGE)
    shop.run("redrive", "dead", "--limit", "", status=USAGE)
    shop.run("delayed_drop", "pay", "--error", "5", "--filter", '{"error": "x"}', status=USAGE)
    check(shop.json("delayed_drop", "pay", "--attempt-min", "2")["affected"] == 1, "the count")
    check(shop.names("list_messages", "--state", "waiting") == ["order-1", "order-2"], "the wrong one was dropped")


def a_mistake_never_widens_an_action(shop: Shop) -> None:
    for line in ("", "''", "--eror x", "--error ''", "--error=", "--cause ''", "--cause", "--attempt-min ''",
                 "--age-min 30", "--state ded", "--failed-before today", "--failed-before ''", "--all --queue mail",
                 "--all 1", "--all=false", "--queue mail --queue pay", "--all --dryrun", "--queue pay --body ''"):
        for action in ACTIONS:
            shop.run(*action, *shlex.split(line), status=USAGE)
    for words in ["--value", "x"], ["--cause", "absent", "KeyError: 'CHF'"]:
        shop.run("drop_messages", *words, status=REFUSED)
    check(shop.json("drop_messages", "--failed-before", "2001-01-01T00:00:00Z")["affected"] == 0, "a time")
    check(len(shop.names("list_messages")) == 4, "a message is gone")


def a_question_covers_only_what_it_counted(shop: Shop) -> None:
    with Terminal(shop, "drop_messages", "--all") as terminal:
        terminal.expect("This will erase 4 messages in vhost '/'. Continue? [y/N] ")
        shop.fail("order-6", "first", "later")
        terminal.type("y\n")
        terminal.finish()
    check(shop.names("list_messages") == ["order-6"], shop.names("list_messages"))


def top_shows_what_is_wrong_and_restores_the_terminal(shop: Shop) -> None:
    out, _ = shop.run("top")
    check(re.search(r"^[!-] pay: ", out, re.M) and "amq.retry" not in out and "\x1b" not in out, out)
    check(re.search(r"cause\npay +0 +0 +0 +3 +1 .* HTTP 503 ", out), out)
    check({row["queue"] for row in shop.json("top")["queues"]} == {"pay", "dead", "mail"}, "JSON")
    with Terminal(shop, "top", "--once", columns=70) as terminal:
        check(max(map(len, terminal.finish().splitlines())) <= 70, terminal.screen())
    for number, (keys, status) in enumerate((("q", 0), ("\x03", -signal.SIGINT))):
        with Terminal(shop, "top", "--interval", "200ms") as terminal:
            terminal.expect("unacked")
            check(not terminal.echoes(), "the echo is on")
            shop.channel.queue_declare(f"new{number}")
            terminal.expect(f"new{number}")
            terminal.type(keys)
            check(terminal.finish(status).endswith("\x1b[?25h\x1b[?1049l") and terminal.echoes(), terminal.screen())


def tail_prints_each_new_failure_once(shop: Shop) -> None:
    shop.run("tail", "absent", status=NOT_FOUND)
    with Terminal(shop, "tail", "pay", "--format", "json") as work, Terminal(shop, "tail", "dead") as letters:
        for terminal in work, letters:
            terminal.expect("following")
        shop.fail("order-6", "one", "two", "three", dies=True)
        for _ in range(2):
            shop.fail("twin", "same")
        work.expect('"twin"', times=2)
        letters.expect("order-6  attempt 3 dead (rejected): three")
        shop.fail("order-7", "last")
        work.expect('"last"')
        events = [json.loads(line) for line in work.screen().splitlines()[1:]]
        check("twin" not in letters.screen() and "order-4" not in letters.screen(), letters.screen())
    check(collections.Counter((event["error"], event["event"]) for event in events) == {
        ("one", "failed"): 1, ("two", "failed"): 1, ("three", "dead (rejected)"): 1, ("same", "failed"): 2,
        ("last", "failed"): 1}, events)
    shop.expect(waiting=6, dead=2)


def the_trash_is_shown_and_tables_keep_their_columns(shop: Shop) -> None:
    shop.drop("sms-1")
    with Terminal(shop, "tail", "sms") as terminal:
        terminal.expect("following")
        shop.drop("sms-2")
        terminal.expect("sms-2  attempt 1 dropped (rejected): no credit")
    check(shop.names("list_messages", "--state", "dropped") == shop.names("find", "sms-") == ["sms-2", "sms-1"],
          "the list and the search")
    contains(shop.run("show_message", shop.json("find", "sms-1")[0]["id"])[0], "state: dropped (rejected)")
    for words in ("--queue", "sms"), ("--error", "credit"):
        check([row["dropped"] for row in shop.json("list_failures", *words)] == [2], words)
    out, err = shop.run("list_failures")
    check("dropped" not in out and "no credit" in out and "the trash has 2 messages" in err, out + err)
    check(shop.run("-q", "list_failures", "--state", "dropped")[0].split()[1:5] == ["sms", "0", "0", "2"], "the column")
    for command in ["list_failures"], ["top", "--once"]:
        with Terminal(shop, *command) as terminal:
            check(re.search(r"dead +dropped .*sms( +0)+ +2 ", terminal.finish(), re.S), terminal.screen())
    check(re.search(r"^! sms: .*--state dropped.*\n +Top cause", shop.run("top")[0], re.M), "top names no remedy")


def the_trash_is_taken_only_by_its_state_or_an_id(shop: Shop) -> None:
    shop.drop("sms-1", "sms-2", "sms-3")
    shop.run("drop_messages", "--all")
    for line in ("list_messages", "export_messages", "export_messages --format csv", "retry_messages --queue sms",
                 "drop_messages --all", "redrive sms"):
        contains(shop.run(*line.split())[1], "the trash has 3 such messages")
    for line, question in (("drop_messages --state dropped", "erase 3 messages"), ("delete_vhost /", "3 in the trash"),
                           ("delete_queue sms --erase", "3 messages in the trash"),
                           ("redrive sms --state dropped", "3 messages from the trash")):
        with Terminal(shop, *line.split()) as terminal:
            terminal.expect("[y/N]")
            contains(terminal.screen(), question)
    shop.run("drop_messages", shop.json("find", "sms-1")[0]["id"])
    shop.run("redrive", "sms", "--state", "dropped", "--target", "mail", "--message-id", "sms-2", "--wait")
    contains(shop.run("retry_messages", "--queue", "sms", "--state", "dropped", "--wait")[1], "moved 1 message\n")
    shop.expect(dropped=0)
    places = {(message["properties"]["message_id"], message["stored_in"]) for message in shop.json("find", "sms-")}
    check(places == {("sms-2", "mail"), ("sms-3", "sms")}, places)


def deleting_a_delayed_exchange_names_its_trash(shop: Shop) -> None:
    shop.channel.exchange_declare("later", "x-delayed-message", arguments={"x-delayed-type": "direct"})
    shop.channel.basic_publish("later", "nowhere", b"m", pika.BasicProperties(headers={"x-delay": 1}))
    shop.expect(dropped=1)
    contains(shop.run("delete_exchange", "later")[1], "1 message in the trash")


def texts_stay_text(shop: Shop) -> None:
    queue = ODD + "pay"
    shop.channel.queue_declare(queue, durable=True)
    with Terminal(shop, "tail", queue) as terminal:
        terminal.expect("following")
        shop.fail(ODD, ODD + "\r\nstate: forged", queue=queue)
        terminal.expect("attempt 1")
        outputs = [terminal.screen()]
    for words in (["list_failures"], ["list_messages"], ["find", ODD], ["show_message", shop.one(ODD)["id"]],
                  ["top", "--once"], ["export_messages"], ["export_messages", "--format", "csv"]):
        for format_word in "table", "json":
            with Terminal(shop, "--no-truncate", "-f", format_word, *words) as terminal:
                outputs.append(terminal.finish())
    for out in outputs:
        check("gnp" in out and not re.search("[\x1b\r\u009b\u202e]", out), repr(out))
    check("\nstate: forged" not in shop.run("show_message", shop.one(ODD)["id"])[0], "an error poses as a field")
    cells = [cell for row in csv.reader(io.StringIO(shop.run("export_messages", "--format", "csv")[0])) for cell in row]
    check(any("1+1" in cell for cell in cells) and not any(cell.startswith(tuple("=+-@")) for cell in cells), cells)


@cases([
    causes_are_counted_with_any_filter, lists_and_exports_reach_every_message, a_message_is_found_and_shown,
    a_list_finds_a_dead_letter_queue_by_its_name, an_action_says_which_letters_a_named_queue_only_holds,
    actions_take_ids_a_filter_or_all, the_older_commands_take_the_filter, a_mistake_never_widens_an_action,
    a_question_covers_only_what_it_counted, top_shows_what_is_wrong_and_restores_the_terminal,
    tail_prints_each_new_failure_once, the_trash_is_shown_and_tables_keep_their_columns,
    the_trash_is_taken_only_by_its_state_or_an_id, deleting_a_delayed_exchange_names_its_trash, texts_stay_text,
])
def test(case, broker):
    with Shop(broker.start()) as shop:
        shop.fill()
        case(shop)
