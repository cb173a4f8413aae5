"""Checks `tarrymqctl cluster` against a server that plays a cluster's answers in a fixed order, and on a single node.

The script decides what happens between two requests, so it can show orders of events that real nodes rarely produce.

Run it with `tools/test conformance/ctl/ctl_cluster.py`.
"""
import contextlib
import http.server
import json
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from ctl_rig import FORBIDDEN, NOT_FOUND, REFUSED, UNREACHABLE, USAGE, Rig
from harness import DEADLINE_S, cases, check

pytestmark = pytest.mark.clients

Answer = tuple[int, Any]
HANG_UP: Answer = (0, None)
NO_LEADER: Answer = (503, {"error": "no_leader", "reason": "waiting for node c"})
DONE: Answer = (200, {"message": "it is done"})
COPYING = {"in_sync": False, "copied_bytes": 10**9, "bytes_to_copy": 4 * 10**9}


def status(leader: str = "a", epoch: int = 1, c: dict[str, Any] | None = None, **fields: Any) -> Answer:
    """Returns the leader's status of the nodes a, b and c. `c` has the fields in which that node differs."""
    members = [{"name": name, "running": True, "role": "leader" if name == leader else "follower", "in_sync": True,
                "address": name + ":25672", "version": "1.0", "format_max": 1, "connected": name != leader,
                "lag_bytes": 0, "lag_ms": 0, "trouble": "", **((c or {}) if name == "c" else {})} for name in "abc"]
    return 200, {"clustered": True, "cluster": "shop", "node": leader, "role": "leader", "epoch": epoch,
                 "leader": leader, "min_in_sync": 2, "format": 1, "confirming": True, "waiting_for": "",
                 "coordinator_reachable": True, "members": members, **fields}


STUCK = status("", node="b", role="waiting", confirming=False, waiting_for="waiting for node c",
               c={"running": False, "data_epoch": 1, "data_time_ms": 1_700_000_000_000})


class Played:
    """What the server has seen. `commands` leaves out the requests for the status."""

    def __init__(self) -> None:
        self.commands: list[tuple[str, str, Any]] = []
        self.logins: set[str] = set()
        self.options: list[str] = []


@contextlib.contextmanager
def playing(*answers: Answer) -> Iterator[Played]:
    """Gives one answer to each request, and repeats the last. All of them must have been asked for in the end."""
    played, given = Played(), [0]

    class Handler(http.server.BaseHTTPRequestHandler):
        def answer(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            played.logins.add(self.headers["Authorization"])
            if self.command != "GET":
                played.commands.append((self.command, self.path, json.loads(body or "null")))
            code, content = answers[min(given[0], len(answers) - 1)]
            given[0] += 1
            if code:
                self.send_response(code)
                self.end_headers()
                self.wfile.write(json.dumps(content).encode())

        do_GET = do_POST = do_DELETE = answer

        def log_message(self, *_: Any) -> None:
            pass

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        played.options = ["--port", str(server.server_port)]
        thread = threading.Thread(target=server.serve_forever, args=[0.01])
        thread.start()
        try:
            yield played
        finally:
            server.shutdown()
            thread.join()
    check(given[0] >= len(answers), f"the command ended after {given[0]} of {len(answers)} answers")


def status_shows_each_member(rig: Rig) -> None:
    answer = status(c={**COPYING, "trouble": "slow\x1b[2J", "lag_bytes": 2000, "lag_ms": 7})
    with playing(answer) as played:
        out = rig.run(*played.options, "cluster", "status")[0]
        lines = [" ".join(line.split()) for line in out.splitlines()]
        for line in ("Leader a", "Confirming yes", "In sync 2 of 3 nodes, 2 needed", "etcd reachable",
                     "a leader yes a:25672 1.0 - in sync"):
            check(line in lines, f"{line!r} is not in {out}")
        check("2.0 KB, 7ms copying, 1.0 GB of 4.0 GB (slow" in lines[-1] and "\x1b" not in out, out)
        check(rig.run(*played.options, "cluster_status")[0] == out, "cluster_status differs")
        check(rig.json(*played.options, "cluster", "status") == answer[1], "the JSON differs")


def status_without_a_leader_needs_the_secret(rig: Rig) -> None:
    with playing(NO_LEADER) as played:
        err = rig.run(*played.options, "cluster", "status", status=REFUSED)[1]
        check("waiting for node c" in err and "--secret-file" in err, err)
    with playing(STUCK, STUCK, (401, {})) as played:
        secret = Path(rig.broker.dir, "secret")
        err = rig.run(*played.options, "cluster", "status", "--secret-file", str(secret), status=USAGE)[1]
        check("No such file" in err, err)
        secret.write_bytes("the secret\r\n".encode("utf-16"))
        out = rig.run(*played.options, "cluster", "status", "--secret-file", str(secret))[0]
        check("Problem      waiting for node c" in out and "2023-11-14T22:13:20Z" in out, out)
        rig.run(*played.options, "--secret-file", str(secret), "cluster_status")
        err = rig.run(*played.options, "cluster", "--secret-file", str(secret), "status", status=FORBIDDEN)[1]
        check("refused the secret" in err and played.logins == {"Bearer the secret"}, f"{err} {played.logins}")


def hand_over_waits_until_the_new_leader_serves(rig: Rig) -> None:
    for reply in DONE, HANG_UP:
        with playing(status(c=COPYING), status(c=COPYING), status(), reply, status(), HANG_UP, NO_LEADER,
                     status("c", 2, confirming=False), status("c", 2)) as played:
            out = rig.run(*played.options, "cluster", "hand-over", "tarrymq@c")[0]
        check(out == "Node c leads in epoch 2.\n", out)
        check(played.commands == [("POST", "/api/cluster/hand-over", {"node": "c"})], played.commands)


def hand_over_reports_any_other_outcome(rig: Rig) -> None:
    with playing(status()) as played:
        check("already leads" in rig.json(*played.options, "cluster", "hand-over", "a")["message"], "no message")
        check(played.commands == [("POST", "/api/cluster/hand-over", {"node": "a"})], played.commands)
    with playing(status(), (404, {"reason": "there is no node x"})) as played:
        check("no node x" in rig.run(*played.options, "cluster", "hand-over", "x", status=NOT_FOUND)[1], "no reason")
    for words, winner in (("c", "b"), ("", "a")):
        with playing(status(), DONE, status(winner, 2)) as played:
            err = rig.run(*played.options, "cluster", "hand-over", *words.split(), status=REFUSED)[1]
            check(f"Node {winner} leads in epoch 2" in err, err)


def await_in_sync_rides_out_a_change_of_leader(rig: Rig) -> None:
    with playing(HANG_UP, status(c=COPYING), NO_LEADER, STUCK, status("b", 2, c={"connected": False}),
                 status("b", 2)) as played:
        check(rig.run(*played.options, "cluster", "await-in-sync")[0] == "Nodes in sync: 3 of 3.\n", "no summary")
    with playing(status(c=COPYING)) as played:
        rig.run(*played.options, "cluster", "await-in-sync", "--nodes", "2")
        err = rig.run(*played.options, "cluster", "await-in-sync", "--timeout", "1", status=UNREACHABLE)[1]
        check("timed out after 1 s" in err, err)


def recover_changes_nothing_without_consent(rig: Rig) -> None:
    with playing(STUCK, (409, {"reason": "messages after noon may be lost"})) as played:
        out, err = rig.run(*played.options, "cluster", "recover", status=REFUSED)
    check("after noon" in out and "nothing was changed" in err and played.commands[0][2] == {}, out + err)
    with playing(STUCK, DONE, STUCK, status(waiting_for="etcd has lost the state"), status("b", 2)) as played:
        out = rig.run(*played.options, "cluster", "recover", "--accept-loss")[0]
    check("Node b leads" in out and played.commands[0][2] == {"accept_loss": True}, out)


def forget_and_finish_upgrade_print_the_answer(rig: Rig) -> None:
    with playing(DONE, DONE, (409, {"reason": "node c is running"})) as played:
        check(rig.run(*played.options, "cluster", "forget", "c")[0] == "it is done\n", "no message")
        check(rig.json(*played.options, "cluster", "finish-upgrade") == DONE[1], "no JSON")
        check("is running" in rig.run(*played.options, "cluster", "forget", "c", status=REFUSED)[1], "no reason")
    check([command[:2] for command in played.commands[:2]] ==
          [("DELETE", "/api/cluster/nodes/c"), ("POST", "/api/cluster/finish-upgrade")], played.commands)


def a_single_node_says_that_it_is_one(rig: Rig) -> None:
    check("single node" in rig.run("cluster", "status")[0], "status does not say so")
    check(rig.json("cluster_status")["clustered"] is False, "the JSON does not say so")
    for words in ("hand-over", "await-in-sync", "forget a", "finish-upgrade", "recover", "recover --accept-loss"):
        check("single node" in rig.run("cluster", *words.split(), status=REFUSED)[1], words)
    rig.run("check", "quorum")


def mistakes_are_named_and_words_are_completed(rig: Rig) -> None:
    for words, hint in (("handover", "did you mean 'hand-over'"), ("xyz", "tarrymqctl cluster --help"),
                        ("recover --accept-los", "did you mean '--accept-loss'"), ("forget", "node is required"),
                        ("await-in-sync --nodes 0", "--nodes"), ("", "required")):
        err = rig.run("cluster", *words.split(), status=USAGE)[1]
        check(hint in err, f"{words}: {err}")
    script = rig.run("completion", "bash")[0]
    for words in "cluster ha", "--secret-file f cluster recover --acc":
        script += f'COMP_WORDS=(c {words}); COMP_CWORD={len(words.split())}; _tarrymqctl; echo "${{COMPREPLY[@]}}"\n'
    out = subprocess.run(["/bin/bash", "-c", script], stdout=subprocess.PIPE, timeout=DEADLINE_S).stdout
    check(out == b"hand-over\n--accept-loss\n", out)
    for shell in "zsh", "fish":
        check("await-in-sync" in rig.run("completion", shell)[0], shell)


@cases([
    status_shows_each_member, status_without_a_leader_needs_the_secret, hand_over_waits_until_the_new_leader_serves,
    hand_over_reports_any_other_outcome, await_in_sync_rides_out_a_change_of_leader,
    recover_changes_nothing_without_consent, forget_and_finish_upgrade_print_the_answer,
    a_single_node_says_that_it_is_one, mistakes_are_named_and_words_are_completed,
])
def test(case, broker):
    case(Rig(broker.start()))
