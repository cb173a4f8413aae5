"""A command that the log, the API or tarrymqctl prints does what it says when it is pasted into a shell."""
import os
import re
import subprocess
from collections.abc import Iterator

import pytest
from ctl_rig import Rig, Terminal, contains
from harness import CTL, DEADLINE_S, Broker, quote, until
from harness.client import Client

pytestmark = pytest.mark.details

NAMES = ["a\tb", "a\\x09b", "it's", '"$HOME" `id` !1', "-a", "--wait", "--", "++", "-\x1b[1m%s\\n'", "a  b ",
         "=a", "[a,b]", "*", "a\u202eb", "grüße\x7f", "status", "tarrymqctl x", "#a;b"]


@pytest.fixture
def rig(broker: Broker) -> Iterator[Rig]:
    with Rig(broker.start()) as one:
        one.environment["PATH"] = os.path.dirname(CTL) + os.pathsep + os.environ["PATH"]
        yield one


def paste(rig: Rig, command: str, shell: str = "sh") -> None:
    done = subprocess.run([shell, "-c", command], env=rig.environment, stdin=subprocess.DEVNULL, capture_output=True,
                          timeout=DEADLINE_S)
    assert done.returncode == 0, done


def trash(rig: Rig) -> set[tuple[str, str]]:
    return {(row["vhost"], row["queue"]) for row in rig.api("GET", "failures")["causes"] if row["dropped"]}


def drop(rig: Rig, queue: str, vhost: str = "/", **arguments: object) -> str:
    """Puts a message into a new queue's trash, and returns the command that the API gives for it."""
    arguments = {"x-dead-letter-exchange": "none", **{key.replace("_", "-"): value for key, value in arguments.items()}}
    rig.api("PUT", f"queues/{quote(vhost)}/{quote(queue)}", {"durable": True, "arguments": arguments})
    publish(rig, queue, vhost)
    rig.api("POST", f"queues/{quote(vhost)}/{quote(queue)}/get",
            {"count": 1, "ackmode": "reject_requeue_false", "encoding": "auto"})
    texts = until(lambda: [item["text"] for item in rig.api("GET", "attention")["items"]
                           if (item["kind"], item["vhost"], item["queue"]) == ("dropped", vhost, queue)], "no remedy")
    return texts[0].partition("back with: ")[2]


def publish(rig: Rig, queue: str, vhost: str = "/") -> None:
    rig.api("POST", f"exchanges/{quote(vhost)}/amq.default/publish",
            {"routing_key": queue, "payload": "m", "payload_encoding": "string", "properties": {}})


def test_the_remedy_selects_exactly_its_queue(rig: Rig) -> None:
    places = [("/", name) for name in NAMES] + [(vhost, "q") for vhost in ("a\nb", "a", "a\n", "-v")]
    for vhost, _ in places[len(NAMES):]:
        rig.api("PUT", f"vhosts/{quote(vhost)}", {})
        rig.api("PUT", f"permissions/{quote(vhost)}/guest", {"configure": ".*", "write": ".*", "read": ".*"})
    commands = {(vhost, queue): drop(rig, queue, vhost) for vhost, queue in places}
    top = rig.run("top")[0]
    while commands:
        place, command = commands.popitem()
        assert command + "\n" in top and command + "\n" in rig.broker.log(), command
        paste(rig, command, "bash" if place[0].endswith("\n") else "sh")
        until(lambda: trash(rig) == set(commands), lambda: f"{command} leaves {trash(rig)}")


def test_a_queue_that_no_command_can_name_gets_none(rig: Rig) -> None:
    client = Client(rig.broker.amqp)
    client.declare(1, "a\0b", {"x-dead-letter-exchange": "none", "x-message-ttl": 0})
    client.send("", "a\0b")
    rig.broker.logged("no command can name this queue")
    client.close()
    assert "tarrymqctl" not in rig.run("top")[0]


def test_the_hint_for_a_new_user_names_that_user(rig: Rig) -> None:
    for name in "a b", "-a", "a\tb'", "++":
        paste(rig, rig.run("add_user", "--", name, "password")[1].partition("run: ")[2])
        assert [row["user"] for row in rig.api("GET", f"users/{quote(name)}/permissions")] == [name]


@pytest.mark.parametrize("columns", [20, 80, 140, 160])
def test_a_command_is_whole_at_every_width(rig: Rig, columns: int) -> None:
    queue = "-daily orders"
    command = drop(rig, queue, x_max_length=1, x_overflow="reject-publish")
    with Terminal(rig, "top", "--once", columns=columns) as terminal:
        contains(terminal.finish(), command + "\n")
    with Terminal(rig, "top", columns=max(columns, 40)) as terminal:
        terminal.expect(command + "\033[")

    publish(rig, queue)
    rig.run("redrive", "--state", "dropped", "--", queue)
    reason = until(lambda: rig.api("GET", "redrives")[0]["reason"], "the redrive does not stop at the full queue")
    with Terminal(rig, "list_redrives", columns=columns) as terminal:
        shown = re.findall(r"tarrymqctl .*", terminal.finish())
    assert shown == re.findall(r"tarrymqctl .*", reason)
    rig.api("PUT", "queues/%2F/QUEUE", {"durable": True})
    paste(rig, shown[0])
    until(lambda: not trash(rig), "the message is still in the trash")
