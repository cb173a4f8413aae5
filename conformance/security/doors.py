"""Who can come in with a default login, which messages can be handed in, and what a stranger can write into the log.

Run it with `tools/test conformance/security/doors.py`.
"""
import base64
import json
import re
import socket
import struct
import subprocess
from pathlib import Path

import pytest

from harness import DEADLINE_S, ROOT, Broker, until
from harness.broker import CTL
from harness.client import Client
from harness.wire import Gone, long, short, table

pytestmark = pytest.mark.details

BEHIND_PROXY = ["--http-proxy-protocol-trusted-sources", "127.0.0.0/8", "--login-failure-delay-ms", "0"]
OPEN = "can log in from other machines with the well-known password"
OPENED = ["--default-user-loopback-only", "false", "--default-password", "guest"]
EVERYTHING = {"configure": ".*", "write": ".*", "read": ".*"}


def login_from(broker, address, login="guest:guest", host="localhost"):
    """Returns the status of a request that a proxy has passed on."""
    word = base64.b64encode(login.encode()).decode()
    with socket.create_connection((broker.host, broker.http), DEADLINE_S) as connection:
        connection.sendall(f"PROXY TCP4 {address} 127.0.0.1 1 2\r\nGET /api/whoami HTTP/1.1\r\nHost: {host}\r\n"
                           f"Authorization: Basic {word}\r\n\r\n".encode())
        return int(connection.makefile("rb").readline().split()[1])


def definitions_file(broker, *users):
    path = Path(broker.dir, "definitions.json")
    path.write_text(json.dumps({"users": [{"name": name, "password": password, "tags": tags}
                                          for name, password, tags in users]}))
    return ["--load-definitions", str(path)]


def amqp_login_from_afar(broker, password):
    """Returns the broker's answer to the login of guest, which a proxy has passed on."""
    properties = table({"capabilities": {"authentication_failure_close": True}})
    login = b"\0\x0a\0\x0b" + properties + short("PLAIN") + long(b"\0guest\0" + password.encode()) + short("en_US")
    with socket.create_connection((broker.host, broker.amqp), DEADLINE_S) as connection:
        connection.sendall(b"PROXY TCP4 192.0.2.1 127.0.0.1 1 2\r\nAMQP\0\0\x09\x01")
        frames = connection.makefile("rb")

        def frame():
            return frames.read(struct.unpack(">BHI", frames.read(7))[2] + 1)
        frame()
        connection.sendall(struct.pack(">BHI", 1, 0, len(login)) + login + b"\xce")
        return frame()


def test_the_default_password_works_from_afar_only_while_the_settings_give_it(broker):
    """Each start has the data of the one before it, and the variable of the image."""
    Path(broker.dir, "password").write_text("guest\n")
    broker.flags += [*BEHIND_PROXY, "--proxy-protocol-trusted-sources", "127.0.0.1"]
    for variables, working in (
            ({}, None), ({"RABBITMQ_DEFAULT_PASS": "guest"}, "guest"), ({"TARRYMQ_DEFAULT_PASSWORD": "guest"}, "guest"),
            ({"TARRYMQ_DEFAULT_PASSWORD_FILE": broker.dir + "/password"}, "guest"),
            ({"RABBITMQ_DEFAULT_PASS": ""}, None),
            ({"TARRYMQ_CONFIG": ROOT + "/config/tarrymq.toml"}, None), ({"TARRYMQ_DEFAULT_PASSWORD": ""}, None),
            ({"TARRYMQ_DEFAULT_PASSWORD": "first"}, "first"), ({"TARRYMQ_DEFAULT_PASSWORD": "second"}, "first")):
        with Broker(broker.dir, *broker.flags,
                    environment={"TARRYMQ_DEFAULT_USER_LOOPBACK_ONLY": "false", **variables}) as one:
            for password in "guest", "", "first", "second":
                answer = amqp_login_from_afar(one, password)
                assert answer.startswith(b"\0\x0a\0\x1e") == (password == working), (variables, password)
                assert (b"TARRYMQ_DEFAULT_PASSWORD" in answer) == (password == "guest" != working)
                assert (login_from(one, "192.0.2.1", "guest:" + password) == 200) == (password == working)
            assert (login_from(one, "127.0.0.1") == 200) == (working != "first")
            assert one.stop() == 0
    assert re.search("from 192.0.2.1 refused: the default password .* set TARRYMQ_DEFAULT_PASSWORD", one.log())


def test_an_empty_default_password_stays_local(broker):
    broker.flags += [*BEHIND_PROXY, "--default-user-loopback-only", "false", "--default-password", ""]
    broker.start()
    assert [login_from(broker, address, "guest:") for address in ("192.0.2.1", "127.0.0.1")] == [401, 200]


def test_a_forwarded_request_is_not_local(broker):
    broker.flags += ["--login-failure-delay-ms", "0"]
    broker.start().api("users/ops", {"password": "p", "tags": "management"}, "PUT")
    for name in "Forwarded", "via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip":
        assert broker.request("GET", "/api/whoami", headers={name: "127.0.0.1"}).status == 401, name
        assert broker.request("GET", "/api/whoami", headers={name: "127.0.0.1"}, login="ops:p").status == 200


def test_guest_stays_local_when_the_default_user_changes(broker):
    broker.start().stop()
    broker.flags += [*BEHIND_PROXY, "--default-user", "admin", "--default-password", "secret"]
    broker.start()
    assert [login_from(broker, address) for address in ("192.0.2.1", "127.0.0.1")] == [401, 200]
    broker.logged("default_user 'admin' does not exist")
    assert OPEN not in broker.log()


def test_loopback_users_stay_local_when_the_default_user_does_not(broker):
    broker.flags += [*BEHIND_PROXY, *definitions_file(broker, ("guest", "guest", "administrator")),
                     "--default-user", "admin", "--default-password", "secret",
                     "--default-user-loopback-only", "false", "--loopback-users", "ops, guest"]
    broker.start()
    assert [login_from(broker, "192.0.2.1", login) for login in ("guest:guest", "admin:secret")] == [401, 200]
    broker.logged(r"only from this machine \(loopback_users\)")
    assert OPEN not in broker.log() and "does not exist" not in broker.log()


def test_an_open_default_login_is_warned_of_while_it_lasts(broker):
    broker.flags += OPENED
    broker.start()
    assert f"user 'guest' {OPEN}" in broker.log()
    for name, tags in (("ops", "administrator"), ("watcher", "monitoring")):
        broker.api(f"users/{name}", {"password": "p", "tags": tags}, "PUT")

    def warning(login="ops:p"):
        return broker.request("GET", "/api/overview?columns=login_warning", login=login).body["login_warning"]

    assert OPEN in warning() and warning("watcher:p") == ""
    status = subprocess.run([CTL, "--port", str(broker.http), "status"], capture_output=True, text=True, check=True)
    assert OPEN in status.stdout
    for method, password, is_open in (("PUT", "other", False), ("PUT", "guest", True), ("DELETE", None, False)):
        body = password and {"password": password, "tags": "administrator"}
        assert broker.request(method, "/api/users/guest", body, login="ops:p").status == 204
        assert (OPEN in warning()) == is_open


def test_an_open_login_is_found_behind_a_slow_hash(broker):
    broker.flags += OPENED
    user = {"password_hash": "$2b$04$QdaHDvh0bA62/KaeKc/tD.xqo0QTFRm.mqKnJcXFEehUc80wuIi2u",
            "hashing_algorithm": "bcrypt", "tags": "administrator"}
    broker.start().api("users/guest", user, "PUT")
    until(lambda: broker.log().count(OPEN) == 2, "a warning for the first hash and for the new one")
    assert OPEN in broker.api("overview")["login_warning"]


def test_a_password_from_the_definitions_of_the_start_needs_no_warning(broker):
    broker.flags += [*OPENED, *definitions_file(broker, ("guest", "x", "management"))]
    assert OPEN not in broker.start().log()


def test_a_local_login_needs_a_name_of_this_machine(broker):
    broker.flags += [*BEHIND_PROXY, *definitions_file(broker, ("ops", "p", "management")),
                     "--http-allowed-hosts", "Rabbit.example, *.test"]
    broker.start()
    for host in ("localhost:15672", "LOCALHOST.", "mq.localhost", "127.0.0.1", "127.8.9.1:1", "[::1]:15672", "[::1]",
                 "0.0.0.0:80", socket.gethostname(), "", "rabbit.example:15672", "a.b.test"):
        assert login_from(broker, "127.0.0.1", host=host) == 200, host
    for host in ("rebound.example", "localhost.rebound.example", "127.0.0.1.rebound.example:15672", "notlocalhost",
                 "localhost:1@rebound.example", "[::1].example", "198.51.100.7", "test", "x.rabbit.example", ".", "["):
        assert login_from(broker, "127.0.0.1", host=host) == 401, host
        assert login_from(broker, "127.0.0.1", "ops:p", host) == 200, host
    broker.logged(r"the Host 'rebound.example' is not one of its names \(http_allowed_hosts\)")


def test_a_protected_user_changes_only_by_the_definitions_of_the_start(broker):
    broker.start().api("users/ops", {"password": "first", "tags": "management,protected"}, "PUT")
    for method, body in (("PUT", {"password": "second", "tags": "management"}), ("DELETE", None)):
        status, answer = broker.request(method, "/api/users/ops", body)
        assert status == 400 and "Protected users cannot be modified" in answer["reason"]
    broker.api("users/bulk-delete", {"users": ["ops"]})
    report = broker.api("definitions", {"users": [{"name": "ops", "password": "second", "tags": []}]})
    assert "protected" in report["skipped"][0]
    assert broker.request("POST", "/api/definitions", broker.api("definitions")).status == 204
    assert broker.request("GET", "/api/whoami", login="ops:first").status == 200
    broker.stop()
    broker.flags += definitions_file(broker, ("ops", "second", "management"))
    assert broker.start().request("GET", "/api/whoami", login="ops:second").status == 200
    broker.api("users/ops", method="DELETE")


def test_every_way_in_makes_the_same_checks(broker):
    broker.flags += ["--max-message-bytes", "1000"]
    broker.start().api("queues/%2F/jobs", {"arguments": {"x-delayed-retry-min": 1000}}, "PUT")
    for name, tags in (("app", "management"), ("mover", "management,impersonator")):
        rights = {"/": {**EVERYTHING, "write": r"^amq\.(default|topic)$"}}
        broker.api(f"users/{name}", {"password": "p", "tags": tags, "permissions": rights}, "PUT")
    broker.api("topic-permissions/%2F/app", {"exchange": "amq.topic", "write": "^app", "read": ""}, "PUT")

    def statuses(user="app", exchange="", routing_key="jobs", payload="x", **properties):
        message = {"routing_key": routing_key, "payload": payload, "payload_encoding": "string",
                   "properties": properties}
        ways = ((f"exchanges/%2F/{exchange or 'amq.default'}/publish", message),
                ("queues/%2F/jobs/delayed", {"messages": [{**message, "exchange": exchange, "delay_ms": 0}]}))
        return {broker.request("POST", "/api/" + path, body, login=user + ":p").status for path, body in ways}

    assert statuses(user_id="guest") == statuses(headers={"CC": "one"}) == statuses(headers={"BCC": [1]}) == {400}
    assert statuses(expiration="4294967296") == statuses(payload="x" * 1001) == {400}
    assert statuses(exchange="amq.direct") == statuses(exchange="amq.topic", routing_key="admin.stop") == {403}
    assert statuses(user_id="app", headers={"BCC": ["hidden"]}) == statuses("mover", user_id="guest") == {200}
    assert statuses(exchange="amq.topic", routing_key="app.go") == {200}
    copied = {"routing_key": "app.go", "payload": "", "payload_encoding": "string",
              "properties": {"headers": {"BCC": ["admin.stop"]}}}
    assert broker.request("POST", "/api/exchanges/%2F/amq.topic/publish", copied, login="app:p").status == 403
    until(lambda: broker.api("queues/%2F/jobs")["messages_ready"] == 5, "the accepted messages")
    got = broker.api("queues/%2F/jobs/get", {"count": 9, "ackmode": "ack_requeue_false", "encoding": "auto"})
    assert len(got) == 5 and "hidden" not in json.dumps(got)


@pytest.mark.parametrize("form", ["text", "json"])
def test_a_name_stays_one_short_line_in_every_form_of_the_log(broker, form):
    broker.flags += ["--log-format", form, "--login-failure-delay-ms", "0"]
    broker.start()
    for name in (b"a\n2026 forged\x1b[2J\xc2\x9b\xe2\x80\xa8\xff\xc3\xa4\"\\", b"\xff" * 20000):
        header = {"Authorization": "Basic " + base64.b64encode(name + b":p").decode()}
        assert broker.request("GET", "/api/whoami", headers=header, login=None).status == 401
    with pytest.raises(Gone):
        Client(broker.amqp, user="\u00e4" * 1500, password="p")
    tail = subprocess.run([CTL, "--port", str(broker.http), "log_tail"], capture_output=True, check=True).stdout
    written = Path(broker.dir, "broker.log").read_bytes().decode()
    if form == "json":
        written = "\n".join(json.loads(line)["text"] for line in written.splitlines())
    listed = "\n".join(line["text"] for line in broker.api("logs")["lines"])
    for text in (written, listed, tail.decode(), broker.api("logs?format=text")):
        lines = [line for line in text.splitlines() if "login of user" in line]
        assert len(lines) == 3 and r"a\x0a2026 forged\x1b[2J\xc2\x9b\xe2\x80\xa8\xff" + "\u00e4\"\\'" in lines[0]
        assert all(len(line.encode()) < 500 and line.endswith("refused: there is no such user") for line in lines)


def test_each_refused_login_logs_its_reason(broker):
    broker.flags += [*BEHIND_PROXY, *definitions_file(broker, ("app", "p", "")), "--login-failures-per-minute", "1"]
    broker.start()
    assert login_from(broker, "127.0.0.1", "no colon") == 401
    broker.logged("refused: the Authorization header is not of the form")
    assert login_from(broker, "127.0.0.1", "app:p") == 403
    broker.logged("login of user 'app' from 127.0.0.1 refused: the user has no tag")
    assert [login_from(broker, "192.0.2.1", "app:wrong") for _ in range(3)] == [401] * 3
    reasons = re.findall("'app' from 192.0.2.1 refused: (.*)", broker.log())
    assert len(reasons) == 3 and reasons[0] == "wrong password" and "the address is blocked" in reasons[2]
