"""Checks what tarrymqctl does for a person at a terminal, and that scripts get none of it.

Run it with `tools/test conformance/ctl/ctl_terminal.py`.
"""
import json
import os
import signal
import subprocess
import unicodedata

import pytest
from ctl_rig import REFUSED, USAGE, Rig, Terminal, is_open
from harness import cases, check, until

pytestmark = pytest.mark.clients

QUESTION = " Continue? [y/N] "


def typed_passwords_are_not_echoed(rig: Rig) -> None:
    for words, password in ((("add_user", "kim"), "first"), (("change_password", "kim"), "s\u00e9cond one"),
                            (("authenticate_user", "kim"), "s\u00e9cond one"), (("hash_password",), "third one")):
        with Terminal(rig, *words) as terminal:
            terminal.expect("Password: ")
            terminal.type(password + "\n")
            check(password not in terminal.finish(), f"{words} echoed the password")
            check(terminal.echoes(), f"{words} left the echo off")
    rig.run("authenticate_user", "kim", "s\u00e9cond one")


def the_echo_returns_after_an_interruption(rig: Rig) -> None:
    for keys, status in ("\x03", -signal.SIGINT), ("\x15\x04", USAGE), ("", -signal.SIGTERM):
        with Terminal(rig, "hash_password") as terminal:
            terminal.expect("Password: ")
            check(not terminal.echoes(), "the echo is on at the prompt")
            terminal.type("half" + keys)
            if not keys:
                terminal.process.terminate()
            terminal.finish(status)
            check(terminal.echoes(), f"the echo is off after {keys!r}")
    with Terminal(rig, "hash_password") as terminal:
        terminal.expect("Password: ")
        terminal.type("\x1a")  # No shell controls this job, so the kernel lets it go on at once.
        terminal.expect("Password: ", times=2)
        check(not terminal.echoes(), "the echo is on at the prompt after Ctrl-Z")


def password_files_from_windows_work(rig: Rig) -> None:
    rig.run("add_user", "lee", stdin=b"\xef\xbb\xbfword\r\n")
    rig.run("authenticate_user", "lee", "word")
    check("UTF-16" in rig.run("change_password", "lee", stdin="word\r\n".encode("utf-16"), status=USAGE)[1], "UTF-16")


def fill_vhost(rig: Rig, vhost: str) -> None:
    """Gives the vhost a queue `jobs` with three ready and two waiting messages, and an empty queue `spare`."""
    rig.api("PUT", f"vhosts/{vhost}", {})
    rig.api("PUT", f"queues/{vhost}/jobs", {"durable": True, "arguments": {"x-delayed-retry-min": 600000}})
    rig.api("PUT", f"queues/{vhost}/spare", {"durable": True})
    rig.api("POST", f"queues/{vhost}/jobs/delayed", {"messages": [{"payload": "m", "delay_ms": 600000}] * 2})
    for number in range(3):
        rig.api("POST", f"exchanges/{vhost}/amq.default/publish", {
            "routing_key": "jobs", "payload": "m", "payload_encoding": "string",
            "properties": {"headers": {"n": number}}})
    until(lambda: contents(rig, vhost) == (3, 2), "the messages are counted")


def contents(rig: Rig, vhost: str) -> tuple[int, int]:
    queue = rig.api("GET", f"queues/{vhost}/jobs")
    return queue["messages_ready"], queue["messages_delayed"]


def actions_on_many_things_count_and_ask(rig: Rig) -> None:
    fill_vhost(rig, "v")
    rig.api("PUT", "users/app", {"password": "app", "tags": ""})
    rig.api("PUT", "permissions/v/app", {"configure": "", "write": "", "read": ""})
    connections = [rig.connect("v", "app") for _ in range(2)]
    file = os.path.join(rig.broker.dir, "two.json")
    with open(file, "w") as out:
        json.dump({"queues": [{"name": name, "durable": True} for name in "ab"]}, out)
    before = rig.api("GET", "definitions")
    source = rig.broker.url.replace("%2F", "v")
    warnings = {"delete_vhost v": ("5 messages will be lost for good", "2 connections will be closed"),
                "delete_user app": ("2 connections of user 'app' will be closed",)}
    for command, plan in {
        "close_all_connections": "close 2 connections in all vhosts",
        "close_all_connections -p v --of-user app": "close 2 connections of user 'app' in vhost 'v'",
        "purge_queue -p v jobs -q": "remove 5 messages from queue 'jobs' in vhost 'v'",
        "delete_queue -p v jobs spare": "delete 2 queues in vhost 'v' with 5 messages and 0 consumers",
        "delete_vhost v": "delete the vhost 'v'",
        "delete_user app": "delete the user 'app'",
        "delayed_drop -p v jobs --all -f json": "erase 2 waiting messages of queue 'jobs' in vhost 'v'",
        'delayed_redeliver -p v jobs --filter {"error":"x"}':
            "redeliver the matches among 2 waiting messages of queue 'jobs' in vhost 'v'",
        "redrive -p v jobs --target spare --header n --value 1":
            "move 1 message from queue 'jobs' in vhost 'v' to queue 'spare'",
        f"migrate_waiting -p v jobs --wait-queue jobs --limit 2 --from {source}":
            "move 2 messages from 1 wait queue to queue 'jobs' in vhost 'v'",
        f"import_definitions -p v {file}": "import 2 definitions (queues: 2) into vhost 'v'",
        "drain": "refuse new clients until the broker restarts, and close 2 connections after at most 30s",
    }.items():
        with Terminal(rig, *command.split()) as terminal:
            terminal.expect(f"This will {plan}.{QUESTION}")
            for warning in warnings.get(command, ()):
                check(warning in terminal.screen(), f"{command} does not say: {warning}")
            terminal.type("\n")
            check("nothing was changed" in terminal.finish(REFUSED), command)
    check(all(map(is_open, connections)) and contents(rig, "v") == (3, 2) and rig.api("GET", "definitions") == before
          and rig.api("GET", "drain")["state"] == "none", "a cancelled command acted")


def only_a_yes_goes_on(rig: Rig) -> None:
    fill_vhost(rig, "w")
    for keys, status in ("no\n", REFUSED), ("yellow\n", REFUSED), ("\x04", REFUSED), ("\x03", -signal.SIGINT):
        with Terminal(rig, "purge_queue", "-p", "w", "jobs", stderr=subprocess.DEVNULL) as terminal:
            terminal.expect(QUESTION)
            terminal.type(keys)
            terminal.finish(status)
    with Terminal(rig, "purge_queue", "-p", "w", "jobs", "-f", "json", stdout=subprocess.PIPE) as terminal:
        terminal.expect(QUESTION)
        terminal.type(" Y\n")
        terminal.finish()
        [purged] = json.loads(terminal.process.communicate()[0])
        check(purged.pop("undo") and purged == {"name": "jobs", "purged": 5, "kept": 5}, "the JSON output")


def scripts_are_not_asked(rig: Rig) -> None:
    shown = "purged 5 messages from queue 'jobs'\n"
    shown += "the trash keeps 5 messages; to undo this, run:\n  tarrymqctl retry_messages --vhost x --queue jobs "
    fill_vhost(rig, "x")
    with Terminal(rig, "purge_queue", "-p", "x", "jobs", "--yes") as terminal:
        check(terminal.finish().startswith(shown), terminal.screen())
    fill_vhost(rig, "x")
    with Terminal(rig, "purge_queue", "-p", "x", "jobs", stdin=subprocess.DEVNULL) as terminal:
        check(terminal.finish().startswith(shown), terminal.screen())
    fill_vhost(rig, "x")
    out, err = rig.run("purge_queue", "-p", "x", "jobs", "spare", "-f", "json")
    counts = [(one["name"], one["purged"]) for one in json.loads(out)]
    check(counts == [("jobs", 5), ("spare", 0)] and not err, out + err)
    check(rig.run("-q", "purge_queue", "-p", "x", "jobs") == ("", ""), "--quiet printed something")
    check(rig.api("DELETE", "queues/x/jobs/contents") == "", "a purge without count=true has a body")


def width(text: str) -> int:
    return sum(0 if unicodedata.combining(c) else 2 if unicodedata.east_asian_width(c) == "W" else 1 for c in text)


def lists_fit_the_terminal(rig: Rig) -> None:
    names = ["a" * 200, "e\u0301" * 80, "short", "\u65e5\u672c" * 40, "\U0001f600" * 60]
    rig.api("PUT", "vhosts/wide", {})
    rig.api("POST", "definitions/wide", {"queues": [{"name": name, "durable": True} for name in names]})
    words = ("list_queues", "-p", "wide", "name", "messages", "--sort", "name")
    for columns, kept in (40, (29, 58, 14)), (41, (30, 60, 15)):
        with Terminal(rig, *words, columns=columns) as terminal:
            lines = terminal.finish().splitlines()
        cut = [names[0][:kept[0]], names[1][:kept[1]], names[3][:kept[2]], names[4][:kept[2]]]
        expected = [text + "\u2026" for text in cut[:2]] + ["short"] + [text + "\u2026" for text in cut[2:]]
        check([line.split()[0] for line in lines[1:]] == expected, lines)
        check(width(lines[0]) == columns and {width(line) for line in lines[1:]} == {columns - 7}, lines)
    for more in ("--no-truncate",), ("--format", "json"):
        with Terminal(rig, *words, *more, columns=40) as terminal:
            screen = terminal.finish()
        check(all(name in screen for name in names), f"{more} cut a name")
    with Terminal(rig, *words, columns=40, stdout=subprocess.PIPE) as terminal:
        piped = terminal.process.communicate()[0].decode()
    check(all(name in piped for name in names), "a name was cut in a pipe")


def ids_and_times_are_never_cut(rig: Rig) -> None:
    fill_vhost(rig, "y")
    with Terminal(rig, "list_delayed", "-p", "y", "jobs", "-q", columns=20) as terminal:
        first = terminal.finish().split()
    check(first[:2] == rig.run("list_delayed", "-p", "y", "jobs", "-q")[0].split()[:2], first)


def names_cannot_control_the_terminal(rig: Rig) -> None:
    name = "a\x1b[2J\u009bb\u202ec"
    rig.run("declare_queue", name)
    for text in (rig.run("list_queues")[0], rig.run("purge_queue", name)[0], rig.run(name, status=USAGE)[1]):
        check(r"a\x1b[2J\xc2\x9bb\xe2\x80\xaec" in text, repr(text))
    for text in (rig.run("list_queues", "--format", "json")[0], rig.run("export_definitions", "-")[0]):
        check(r"a\u001b[2J\u009bb\u202ec" in text, repr(text))


@cases([
    typed_passwords_are_not_echoed, the_echo_returns_after_an_interruption, password_files_from_windows_work,
    actions_on_many_things_count_and_ask, only_a_yes_goes_on, scripts_are_not_asked, lists_fit_the_terminal,
    ids_and_times_are_never_cut, names_cannot_control_the_terminal,
])
def test(case, broker):
    with Rig(broker.start()) as rig:
        case(rig)
