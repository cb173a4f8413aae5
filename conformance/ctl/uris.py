"""Gives tarrymqctl, its command migrate_waiting and tarrymqperf the URIs that people write, also with TLS."""
import json
import random
import socket
import subprocess
from pathlib import Path

import pika
import pytest
from harness import CTL, DEADLINE_S, PERF, Broker, check, free_port, parameter, quote, skip
from harness.certificates import Authority

pytestmark = pytest.mark.details
REFUSED, USAGE, UNREACHABLE, FORBIDDEN = 1, 2, 3, 4


def run(status: int, *command: str) -> str:
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=DEADLINE_S)
    check(done.returncode == status and "s3" not in done.stdout + done.stderr, done)
    return done.stdout + done.stderr


def perf(uri: str, status: int = 0) -> str:
    return run(status, PERF, "--uri", uri, "--json-only", "throughput", "--count", "10")


def migrate(broker: Broker, uri: str, *words: str, status: int = 0) -> str:
    return run(status, CTL, "--uri", f"127.0.0.1:{broker.http}", "migrate_waiting", "work", "--wait-queue", "wait.1h",
               "--from", uri, *words)


def prepare(broker: Broker, password: str, *bodies: bytes) -> None:
    """Starts the broker with the user kim, and with these messages in a wait queue."""
    broker.start()
    broker.api("users/kim", {"password": password, "tags": "administrator"}, "PUT")
    broker.api("permissions/%2F/kim", {"configure": ".*", "read": ".*", "write": ".*"}, "PUT")
    with pika.BlockingConnection(pika.URLParameters(broker.url)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("work", durable=True, arguments={"x-delayed-retry-min": 1000})
        channel.queue_declare("wait.1h", durable=True)
        for body in bodies:
            channel.basic_publish("", "wait.1h", body)


def test_migrate_waiting_takes_the_uris_of_a_shovel(broker: Broker) -> None:
    prepare(broker, "s3@:t", b"1")
    here = f"127.0.0.1:{broker.amqp}"
    for uri in (f"amqp://{here}/", f"amqp://{here}?heartbeat=30", f" AMQP://kim:s3@:t@{here}//\r\n",
                f"amqp://:{broker.amqp}/%2f"):
        check("1 waiting" in migrate(broker, uri, "--dry-run"), uri)
    check("'heartbaet'" in migrate(broker, f"amqp://{here}?heartbaet=5", "--dry-run"), "a mistyped option is not named")
    for uri in here, "amqp://kim:s3", f"amqp://kim:s3/t@{here}", f"http://kim:s3@{here}", f"amqp://{here}?heartbeat=s3":
        check("amqp://user:password@host" in migrate(broker, uri, status=USAGE), uri)
    check("ACCESS_REFUSED" in migrate(broker, f"amqp://kim:s3@{here}", status=FORBIDDEN), "a wrong password")
    check("absent" in migrate(broker, f"amqp://{here}/absent", status=REFUSED), "a wrong vhost")
    check("refused" in migrate(broker, f"amqp://kim:s3@127.0.0.1:{free_port()}", status=UNREACHABLE), "no broker")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        for scheme in "amqp", "amqps":
            uri = f"{scheme}://127.0.0.1:{silent.getsockname()[1]}?connection_timeout=100"
            check("answer" in migrate(broker, uri, status=UNREACHABLE), uri)


def test_migrate_waiting_moves_messages_over_tls(broker: Broker, tmp_path: Path) -> None:
    authority, port = Authority(str(tmp_path)), free_port()
    cert, key = authority.sign("broker", "broker", "IP:127.0.0.1")
    broker.flags += ["--amqps-port", str(port), "--tls-cert", cert, "--tls-key", key]
    bodies = [b"", b"small", bytes(range(256)) * 1200]
    prepare(broker, "s3", *bodies)
    uri = f"amqps://kim:s3@127.0.0.1:{port}"
    check("cacertfile" in migrate(broker, uri, status=UNREACHABLE), "an unknown authority is trusted")
    check("amqps://" in migrate(broker, f"amqp://127.0.0.1:{port}", status=UNREACHABLE), "TLS is not suggested")
    for words in ["--insecure"], ["--cacert", authority.cert]:
        check("3 waiting" in migrate(broker, uri, "--dry-run", *words), words)
    migrate(broker, f"{uri}?cacertfile={quote(authority.cert)}")
    broker.api("queues/%2F/work/delayed/redeliver", {"all": True}, "POST")
    with pika.BlockingConnection(pika.URLParameters(broker.url)) as connection:
        channel = connection.channel()
        check(channel.queue_declare("wait.1h", passive=True).method.message_count == 0, "messages are left")
        deliveries = channel.consume("work", inactivity_timeout=DEADLINE_S)
        check({next(deliveries)[2] for _ in bodies} == set(bodies), "the bodies have changed")


def test_a_password_may_be_typed_as_it_is(broker: Broker) -> None:
    password = "s3@?#:%"
    prepare(broker, password)
    for typed in password, quote(password):
        run(0, CTL, "--uri", f"kim:{typed}@127.0.0.1:{broker.http}", "list_vhosts")
    perf(f"amqp://kim:{quote(password)}@127.0.0.1:{broker.amqp}")
    check("query of --uri is ignored" in perf(f"{broker.url}?heartbeat=30"), "the query is dropped silently")


def test_no_password_is_taken_for_a_list_of_addresses(broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    chance = random.Random(parameter("seed", 1))
    pieces = [",", ",", "@", ":", " ", "?", "#", "[", "15671", "15672", "localhost", "10.0.0.1", "http:", "x"]
    passwords = ["15672,x", "15671,", "12345,abc", "p@ss,word", "a@b:1,c", "end,", ",", "x@localhost,y",
                 "x@10.0.0.1:15672,y:z"]
    passwords += ["".join(chance.choices(pieces, k=chance.randint(2, 7))) for _ in range(parameter("passwords", 20))]
    prepare(broker, "s3")
    for password in passwords:
        user = chance.choice(["kim", "localhost", "10.0.0.1", "kim@localhost,lee"])
        broker.api(f"users/{quote(user)}", {"password": password, "tags": "management"}, "PUT")
        broker.api(f"permissions/%2F/{quote(user)}", {"configure": ".*", "read": ".*", "write": ".*"}, "PUT")
        place = f"{user}:{password}@127.0.0.1:{broker.http}"
        monkeypatch.setenv("TARRYMQCTL_URI", chance.choice([place, f"http://{place}/#/queues/a@b,c"]))
        check("work" in run(0, CTL, "list_queues"), place)
        look = json.loads(run(0, CTL, "--uri", f"http://{place},http://{place},", "--format", "json", "top"))
        check({row["uri"] for row in look["queues"]} == {f"http://{quote(user)}@127.0.0.1:{broker.http}"}, place)
        if password in passwords[:2]:
            perf(f"amqp://{user}:{password}@127.0.0.1:{broker.amqp}")
            migrate(broker, f"amqp://{user}:{password}@127.0.0.1:{broker.amqp}", "--dry-run")
    run(FORBIDDEN, CTL, "--uri", f"http://kim:15672,s3@127.0.0.1:{broker.http}", "list_queues")


def test_the_tools_take_an_ipv6_address(broker: Broker) -> None:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        skip("this machine has no IPv6")
    broker.flags += ["--bind", "127.0.0.1,::1"]
    prepare(broker, "s3")
    run(0, CTL, "--uri", f"http://[::1]:{broker.http}", "list_vhosts")
    run(0, CTL, "--uri", "http://::1", "--port", str(broker.http), "list_vhosts")
    perf(f"amqp://[::1]:{broker.amqp}")
    migrate(broker, f"amqp://[::1]:{broker.amqp}", "--dry-run")


@pytest.mark.parametrize("rest", ["127.0.0.1:x", "127.0.0.1:65536", "kim:s3", "kim:s3/t@127.0.0.1", "[::1"])
def test_a_refusal_shows_a_right_uri_and_no_password(rest: str) -> None:
    check("amqp://user:password@host:5672" in perf("amqp://" + rest, status=1), rest)
    check("http://user:password@host:15672" in run(USAGE, CTL, "--uri", "http://" + rest, "status"), rest)
