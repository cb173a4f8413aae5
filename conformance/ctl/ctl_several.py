"""top, find and list_failures with several addresses. tests/cluster/several.py runs top on real clusters."""
import json
import re
import shlex
import socket
from typing import Iterator

import pytest
from ctl_rig import FORBIDDEN, NOT_FOUND, UNREACHABLE, USAGE, Rig, Terminal, contains
from harness import Broker, check, free_port, until

pytestmark = pytest.mark.clients
PASSWORD = "hush,hush"
COMMANDS = (["top"], ["find", "order"], ["list_failures"])


def uri(port: int, password: str = PASSWORD) -> str:
    return f"http://ops:{password}@127.0.0.1:{port}"


@pytest.fixture
def rigs() -> Iterator[list[Rig]]:
    """The first rig has both addresses. East has one message in its trash, and west has two."""
    with Broker() as east, Broker() as west:
        both = Rig(east)
        both.environment["TARRYMQCTL_URI"] = f"{uri(east.http)},{uri(west.http)}"
        for broker, name, count in (east, "east", 1), (west, "west", 2):
            broker.api("cluster-name", {"name": name}, "PUT")
            broker.api("users/ops", {"password": PASSWORD, "tags": "management"}, "PUT")
            broker.api("permissions/%2F/ops", {"configure": ".*", "write": ".*", "read": ".*"}, "PUT")
            broker.api("queues/%2F/pay", {"durable": True, "arguments": {"x-dead-letter-exchange": "none"}}, "PUT")
            for _ in range(count):
                Rig(broker).run("publish", "pay", "order of " + name)
            Rig(broker).run("get", "pay", "--mode", "dead-letter", "--count", str(count))
            until(lambda: broker.api("failures")["dropped"] == count, "the messages are in the trash")
        yield [both, Rig(east), Rig(west)]


def test_each_row_names_its_cluster_and_counts_once(rigs: list[Rig]) -> None:
    both, east, west = rigs
    both.environment["TARRYMQCTL_URI"] += ", " + uri(west.broker.http).replace("127.0.0.1", "localhost")
    address = f"http://ops@127.0.0.1:{west.broker.http}"
    look = both.json("top")
    for rows in look["queues"], both.json("list_failures"):
        check([(row["cluster"], row["dropped"]) for row in rows] == [("west", 2), ("east", 1)], rows)
        check(rows[0]["uri"] == address, rows)
    for count, clusters in ("0", ["east", "west", "west"]), ("1", ["east", "west"]):
        rows = both.json("find", "order", "--count", count)
        check([row["cluster"] for row in rows] == [row["payload"][-4:] for row in rows] == clusters, rows)
    for command in COMMANDS:
        out, err = both.run(*command)
        check(len(re.findall(r"\bcluster  ", out)) == 1 and "hush" not in out + err, out + err)
        contains(out + err, "east  ", "west  ", f"tarrymqctl --uri '{address}'")
        check("cluster" not in east.run("--format", "json", *command)[0], "one address has the new fields")

    advice = next(item["text"] for item in look["attention"] if (item["cluster"], item["kind"]) == ("west", "dropped"))
    both.run("--password", PASSWORD, *shlex.split(advice.partition("tarrymqctl")[2]))
    until(lambda: [row["cluster"] for row in both.json("list_failures")] == ["east"], "only west's trash is empty")

    west.api("PUT", "vhosts/shop", {})
    west.api("PUT", "permissions/shop/ops", {"configure": "", "write": "", "read": ".*"})
    check(both.json("top", "-p", "shop")["clusters"] == ["west"], "a cluster without the vhost is not left out")
    for command in COMMANDS:
        contains(both.run(*command, "-p", "absent", status=NOT_FOUND)[1], "no vhost 'absent'")
    west.api("PUT", "cluster-name", {"name": "east"})
    check(both.json("top")["clusters"] == [f"127.0.0.1:{rig.broker.http}" for rig in (east, west)], "equal names")


def test_an_id_is_valid_only_in_its_cluster(rigs: list[Rig]) -> None:
    both, east, west = rigs
    west.api("PUT", "cluster-name", {"name": "mq@west"})
    theirs, ours, _ = (row["id"] for row in both.json("find", "order"))
    contains("".join(both.run("find", "order")), theirs, "@east ", "@mq@west ", "add the password")
    for words in (["show_message"], ["drop_messages", ours], ["retry_messages"], ["delayed_show", "pay"],
                  ["delayed_drop", "pay"]):
        contains(west.run(*words, theirs, status=USAGE)[1], "belongs to 'east'")
    west.run("delayed_drop", "pay", "--filter", json.dumps({"id": [theirs]}), status=USAGE)
    west.run("drop_messages", "@mq@west", status=USAGE)
    contains(west.run("drop_messages", ours)[0], "erased 1 message")

    west.api("PUT", "cluster-name", {"name": "east"})
    east.run("publish", "pay", "for ann@example.org")
    theirs = both.json("find", "ann@example.org")[0]["id"]
    west.run("show_message", theirs, status=USAGE)
    for word in theirs, theirs.partition("@")[0]:
        contains(east.run("show_message", word)[0], "for ann@example.org")


def test_a_cluster_without_access_does_not_look_healthy(rigs: list[Rig]) -> None:
    both, _, west = rigs
    west.api("DELETE", "permissions/%2F/ops")
    for tags in "management", "monitoring", "administrator":
        west.api("PUT", "users/ops", {"password": PASSWORD, "tags": tags})
        for command in COMMANDS:
            text = "".join(both.run(*command))
            check("west: the user may not read" in text and "east: the user" not in text, f"{tags}: {text}")


def test_a_cluster_that_fails_is_named_and_hides_no_other(rigs: list[Rig]) -> None:
    both, east, west = rigs
    for port, password, status in (free_port(), PASSWORD, UNREACHABLE), (east.broker.http, "hush", FORBIDDEN):
        for command in COMMANDS if status == UNREACHABLE else COMMANDS[:1]:
            words = ["--uri", uri(port, password), "--uri", uri(west.broker.http), *command]
            out, err = both.run(*words, "--format", "json", status=status)
            check(json.loads(out) and '"west"' in out and f"127.0.0.1:{port}" in err, out + err)
            check("hush" not in out + err, out + err)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        words = ["--uri", uri(silent.getsockname()[1]), "--uri", uri(west.broker.http), "--timeout", "1"]
        with Terminal(both, *words, "top", columns=200) as terminal:
            terminal.expect("no response from")
            terminal.expect("west: pay")
            terminal.type("q")
            terminal.finish(UNREACHABLE)


def test_other_commands_and_malformed_lists_are_refused(rigs: list[Rig]) -> None:
    both, east, west = rigs
    first, second = uri(east.broker.http), uri(west.broker.http)
    for words, text in ((["delete_queue", "pay"], "takes one address"), (["cluster", "status"], "takes one address"),
                        (["top", "--port", str(east.broker.http)], "several addresses"),
                        (["top", "--uri", first, "--uri", ""], "empty"),
                        (["top", "--uri", f"{first},127.0.0.1:{west.broker.http}"], "must begin with http"),
                        (["top", "--uri", first, second], "***"), (["--uri", first, second, "top"], "***")):
        err = both.run(*words, status=USAGE)[1]
        check(text in err and "hush" not in err, err)
    here, there = (f"127.0.0.1:{rig.broker.http}" for rig in (east, west))
    for start in f"http://{here},ops", f"{first},ops:hush", "http://ops@localhost,ops":   # Each could be a login.
        err = both.run("--uri", f"{start}@{there}", "top", status=FORBIDDEN)[1]
        check("must begin with http" in err and "hush" not in err, err)
    check(len(both.json("top", "--uri", f"{first},{second},")["clusters"]) == 2, "a trailing comma")
    both.run("help")
    contains(both.run("--uri", first, "list_queues")[0], "pay")
