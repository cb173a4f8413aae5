"""Checks what the broker and tarrymqctl say before a policy, a rule or an import removes messages, and after it."""
import http.server
import json
import threading
from pathlib import Path
from typing import Any, Iterator

import pytest
from ctl_rig import NOT_FOUND, REFUSED, Rig, Terminal, contains
from harness import Broker, until

pytestmark = pytest.mark.clients

QUESTION = " Continue? [y/N] "
TEN = '{"max-length":10}'


@pytest.fixture
def rig(broker: Broker) -> Iterator[Rig]:
    with Rig(broker.start()) as one:
        yield one


def ready(rig: Rig, queue: str) -> int:
    return int(rig.api("GET", "queues/%2F/" + queue)["messages_ready"])


def fill(rig: Rig, queue: str, count: int, body: bytes = b"m", **arguments: object) -> None:
    channel = rig.connect("/").channel()
    declared = channel.queue_declare(queue, durable=True, arguments={
        "x-" + key.replace("_", "-"): value for key, value in arguments.items()})
    for _ in range(count):
        channel.basic_publish("", queue, body)
    until(lambda: ready(rig, queue) == declared.method.message_count + count, "the queue is filled")


def dry_run(rig: Rig, pattern: str, definition: object) -> Any:
    return rig.api("PUT", "dry-run/policies/%2F/p", {"pattern": pattern, "definition": definition})


def recorded(rig: Rig, kind: str) -> str:
    return str(rig.json("audit", "--kind", kind)[0]["text"])


@pytest.mark.parametrize("command", ["set_policy", "set_operator_policy"])
def test_a_terminal_is_asked_before_messages_leave(rig: Rig, command: str) -> None:
    fill(rig, "jobs", 100)
    with Terminal(rig, command, "cap", "^jobs", TEN) as terminal:
        terminal.expect(QUESTION)
        terminal.type("\n")
        contains(terminal.finish(REFUSED), "'jobs' gives up 90 of its 100", "lost for good", "'cap' in vhost '/'")
    with Terminal(rig, command, "cap", "^jobs", TEN) as terminal:
        terminal.expect(QUESTION)
        fill(rig, "jobs", 1)
        terminal.type("y\n")
        contains(terminal.finish(REFUSED), "nothing was changed", "--yes")
    assert ready(rig, "jobs") == 101
    with Terminal(rig, command, "cap", "^jobs", TEN) as terminal:
        terminal.expect(QUESTION)
        terminal.type("y\n")
        contains(terminal.finish(), "this has removed 91 messages")
    until(lambda: ready(rig, "jobs") == 10, "the limit is in force")
    with Terminal(rig, command, "cap", "^jobs", '{"max-length":10,"message-ttl":60000}') as terminal:
        assert terminal.finish() == ""


def test_a_script_is_told_and_not_asked(rig: Rig) -> None:
    rig.run("set_policy", "roomy", "^jobs", '{"max-length":1000}', "--priority", "1")
    assert rig.run("set_policy", "tight", "^jobs", TEN) == ("", "")
    fill(rig, "jobs", 30)
    contains(rig.run("clear_policy", "roomy", "--dry-run")[0], "gives up 20 of its 30")
    assert ready(rig, "jobs") == 30
    contains(rig.run("clear_policy", "roomy")[1], "gives up 20 of its 30", "this has removed 20 messages")
    assert recorded(rig, "policy") == "deleted the policy, which removed 20 messages"
    assert rig.run("-q", "set_policy", "tight", "^jobs", '{"max-length":1}') == ("", "")
    assert recorded(rig, "policy") == "changed the policy, which removed 9 messages"
    rig.run("clear_policy", "roomy", status=NOT_FOUND)


def test_each_limit_says_what_it_removes(rig: Rig) -> None:
    fill(rig, "jobs", 20, b"x" * 10)
    fill(rig, "unbound", 20, dead_letter_exchange="amq.fanout")
    fill(rig, "log", 20, queue_type="stream")
    for pattern, definition, figures, words in [
        ("^jobs", {"max-length": 20}, [0, 0], "max-length would be 20 instead of none"),
        ("^jobs", {"max-length": 1, "overflow": "reject-publish"}, [0, 0], "max-length would be 1"),
        ("^jobs", {"max-length-bytes": 55}, [15, 15], "about 15 of its 20"),
        ("^jobs", {"message-ttl": 1}, [0, 0], "for later messages. What a limit removes is lost for good"),
        ("^jobs", {"delivery-limit": 1}, [0, 0], "delivery-limit would be 1"),
        ("^jobs", {"expires": 60000}, [20, 20], "deleted with its 20 messages when it has been unused for 1m"),
        ("^unbound", {"max-length": 5}, [15, 0], "goes to the trash"),
        ("^log", {"max-length-bytes": 1}, [20, 20], "drops whole segments, with up to 20 messages"),
        ("^log", {"max-age": "7D"}, [0, 0], "max-age would be"),
        ("", {"max-length": 1000}, [0, 0], "An empty pattern matches every name."),
    ]:
        answer = dry_run(rig, pattern, definition)
        assert [answer["messages"], answer["messages_lost"]] == figures, definition
        contains(" ".join(answer["warnings"]), words)
    assert [ready(rig, name) for name in ("jobs", "unbound", "log")] == [20, 20, 20]


def test_the_record_has_the_true_count_of_a_limit_in_bytes(rig: Rig) -> None:
    fill(rig, "jobs", 9)
    fill(rig, "jobs", 1, b"x" * 991)
    assert dry_run(rig, "^jobs", {"max-length-bytes": 500})["messages"] == 5
    rig.run("set_policy", "p", "^jobs", '{"max-length-bytes":500}')
    assert recorded(rig, "policy") == "created the policy, which removed 10 messages"


@pytest.mark.parametrize("setting, clearing", [(["retry_rule_set", "r", "^jobs"], ["retry_rule_clear", "r"]),
                                               (["retry_set", "jobs"], ["retry_clear", "jobs"])])
def test_a_dead_letter_queue_that_would_expire_is_named(rig: Rig, setting: list[str], clearing: list[str]) -> None:
    fill(rig, "jobs", 0)
    rig.run(*setting, "--min", "1s", "--dead-letter-queue", "failed")
    fill(rig, "failed", 3)
    assert rig.run("set_policy", "tidy", "^failed", '{"expires":3600000}') == ("", "")
    with Terminal(rig, *clearing) as terminal:
        terminal.expect(QUESTION)
        terminal.type("\n")
        contains(terminal.finish(REFUSED), "'failed' has no consumer, so it is deleted with its 3 messages")
    assert rig.api("GET", "queues/%2F/jobs")["dead_letter_queue"] == "failed"


def test_an_import_says_what_it_replaces_and_removes(rig: Rig, tmp_path: Path) -> None:
    fill(rig, "jobs", 20)
    rig.api("PUT", "users/app", {"password": "new", "tags": ""})
    file = tmp_path / "old.json"
    file.write_text(json.dumps({"users": [{"name": "app", "password": "old", "tags": []}], "policies": [
        {"vhost": "/", "name": "cap", "pattern": "^jobs", "definition": {"max-length": 1}}]}))
    contains(rig.run("import_definitions", "--dry-run", str(file))[0], "gives up 19 of its 20")
    with Terminal(rig, "import_definitions", str(file)) as terminal:
        terminal.expect(QUESTION)
        contains(terminal.screen(), "gives up 19 of its 20", "user 'app': another password_hash")
        terminal.type("y\n")
        contains(terminal.finish(), "this has removed 19 messages")
    assert recorded(rig, "definitions") == "imported definitions, which removed 19 messages"


def test_a_broker_without_dry_runs_gets_each_change_once(rig: Rig) -> None:
    seen: list[str] = []

    class Older(http.server.BaseHTTPRequestHandler):
        def answer(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            is_known = self.command != "GET" and not self.path.startswith("/api/dry-run/")
            if is_known:
                seen.append(f"{self.command} {self.path}")
            self.send_response(204 if is_known else 404)
            self.end_headers()
        do_GET = do_PUT = do_POST = do_DELETE = answer

    with http.server.HTTPServer(("127.0.0.1", 0), Older) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        uri = f"--uri=http://127.0.0.1:{server.server_port}"
        rig.run(uri, "set_policy", "p", "^a", TEN, "--dry-run", status=REFUSED)
        rig.run(uri, "set_policy", "p", "^a", TEN)
        rig.run(uri, "clear_policy", "p")
        rig.run(uri, "import_definitions", "-", stdin=b'{"policies":[{"name":"p"}]}')
        server.shutdown()
    assert seen == ["PUT /api/policies/%2F/p", "DELETE /api/policies/%2F/p", "POST /api/definitions"]
