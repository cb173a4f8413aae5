"""Runs the examples of the guides on users, TLS, single sign-on and migration, and checks their effect.

Run it with `tools/test conformance/manual/server_docs.py`.
"""
import contextlib
import json
import os
import re
import ssl
import subprocess
import sys
from pathlib import Path
from typing import Any, Iterator

import pika
import pytest
from examples import example, shell
from harness import BUILD, DEADLINE_S, Broker, check, free_ports, need, until
from token_rig import new_site

pytestmark = pytest.mark.details


@contextlib.contextmanager
def channel_of(broker: Broker, user: str, password: str = "") -> Iterator[Any]:
    """Without a password, it takes the one that the example has saved."""
    login = pika.PlainCredentials(user, password or Path(broker.dir, user + ".password").read_text().strip())
    with pika.BlockingConnection(pika.ConnectionParameters(broker.host, broker.amqp, credentials=login)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        yield channel


def python(code: str, folder: str, **variables: str) -> None:
    subprocess.run([sys.executable, "-c", code], cwd=folder, env={**os.environ, "no_proxy": "*", **variables},
                   check=True, timeout=DEADLINE_S)


def test_a_lost_administrator_comes_back_with_all_data() -> None:
    need("openssl")
    with Broker() as broker:
        broker.api("queues/%2F/orders", {"durable": True}, "PUT")
        with channel_of(broker, "guest", "guest") as channel:
            channel.basic_publish("", "orders", b"order-1", pika.BasicProperties(delivery_mode=2))
        shell(broker, f"cd {broker.dir}\n" + example("own-administrator") + "rm ops.password")
        Path(broker.dir, "rescue.json").write_text(example("rescue-file"))
        broker.stop()
        flags = broker.flags
        broker.flags = [*flags, "--load-definitions", f"{broker.dir}/rescue.json"]
        shell(broker.start(), f"cd {broker.dir}\n" + example("rescue"))
        broker.stop()
        broker.flags = flags
        check(broker.start().request("GET", "/api/whoami", login="rescue:NEW-PASSWORD").status == 401, "rescue stays")
        with channel_of(broker, "ops") as channel:
            check(channel.basic_get("orders")[2] == b"order-1", "the message is gone")


def test_each_user_may_do_only_its_own_work() -> None:
    need("openssl")
    with Broker() as broker:
        def run(script: str, user: str = "ops") -> str:
            login = f'export TARRYMQCTL_URI="http://{user}:$(cat {user}.password)@localhost:15672"'
            return shell(broker, f"cd {broker.dir}\n{login}\n{script}")

        shell(broker, f"cd {broker.dir}\n" + example("own-administrator"))
        check(broker.request("GET", "/api/whoami").status == 401, "guest can still log in")
        run(example("service-users") + example("on-call-user"))
        with channel_of(broker, "web") as web:
            web.basic_publish("shop", "orders", b"order-1", mandatory=True)
            with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="403"):
                web.basic_publish("", "orders", b"order-2")
        with channel_of(broker, "worker") as worker:
            def fail(headers: dict[str, Any]) -> None:
                tag = until(lambda: worker.basic_get("orders")[0], "the order is delivered").delivery_tag
                worker.basic_publish("amq.retry", str(tag), b"", pika.BasicProperties(headers=headers))

            worker.queue_declare("orders", durable=True)
            fail({"x-retry-delay": 1})
            fail({"x-retry-permanent": True, "x-retry-error": "no such customer"})
            until(lambda: "no such customer" in run("tarrymqctl list_messages --state dead", "anna"), "a dead letter")
            run("tarrymqctl retry_messages --queue orders --state dead --wait --yes", "anna")
            check(until(lambda: worker.basic_get("orders")[2], "the order is back") == b"order-1", "another body")
            with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="403"):
                worker.basic_get("failed-messages")
        audit = run(example("audit-record"))
        check("created the queue" in audit and "^shop$" in audit, audit)


class TlsBroker(Broker):
    """Its directory stands in for /etc/tarrymq, and has the certificate of the guide's trial."""

    def __init__(self) -> None:
        super().__init__(environment={"PATH": BUILD + os.pathsep + os.environ["PATH"]})
        need("openssl")
        self.amqps, self.https = free_ports(2)
        certificate, _, self.line = example("tls-trial").rstrip().rpartition("\n")
        self.run(certificate)

    def localized(self, text: str) -> str:
        text = re.sub(r"\b1?5671\b", lambda port: str(self.amqps if port[0] == "5671" else self.https), text)
        return text.replace("/etc/tarrymq", self.dir).replace("0.0.0.0", "127.0.0.1").replace(" -g tarrymq", "")

    def run(self, script: str) -> str:
        return shell(self, f"cd {self.dir}\n" + self.localized(script))

    def command(self) -> list[object]:
        return ["sh", "-c", f"cd {self.dir} && exec {self.localized(self.line)}"]

    def configured(self, settings: str) -> "TlsBroker":
        Path(self.dir, "tarrymq.toml").write_text(self.localized(settings))
        self.line = "tarrymq --config tarrymq.toml"
        return self

    def serves_the_clients(self) -> None:
        python(self.localized(example("tls-python")), self.dir)
        self.run(example("tls-ctl"))
        check("orders" in self.run(example("tls-ctl").replace("status", "list_queues")), "the queue is missing")


def test_the_trial_serves_both_clients_over_tls() -> None:
    broker = TlsBroker()
    with broker:
        broker.serves_the_clients()


def test_the_settings_of_a_server_serve_both_clients_over_tls() -> None:
    broker = TlsBroker()
    broker.run("mkdir new; mv server.* new; cd new\n" + example("tls-install"))
    with broker.configured(example("tls-settings") + example("proxy-settings")):
        broker.serves_the_clients()


def test_only_a_client_with_a_certificate_connects() -> None:
    broker = TlsBroker()
    broker.run("cp server.crt ca.crt")   # The self-signed certificate also serves as the client's.
    with broker.configured(example("tls-settings") + example("tls-client-certificates")):
        context = ssl.create_default_context(cafile=f"{broker.dir}/server.crt")
        parameters = pika.ConnectionParameters(broker.host, broker.amqps,
                                               ssl_options=pika.SSLOptions(context, "localhost"))
        with pytest.raises((pika.exceptions.AMQPConnectionError, OSError)):
            pika.BlockingConnection(parameters)
        context.load_cert_chain(f"{broker.dir}/server.crt", f"{broker.dir}/server.key")
        pika.BlockingConnection(parameters).close()


def test_a_service_connects_with_the_token_of_its_role() -> None:
    with new_site() as broker:
        issuer = broker.provider.issuer
        token = broker.provider.token(scope=None, realm_access={"roles": ["order-worker"]})
        broker.provider.answers["/protocol/openid-connect/token"] = 200, {"access_token": token}
        settings = example("oauth").replace("https://mq.example.org", broker.pages) + example("oauth-worker-alias")
        broker.file("settings.toml", settings.replace("https://login.example.org/realms/company", issuer))
        broker.start().logged("may have the keys")
        shell(broker, "tarrymqctl check_oauth")
        program = example("oauth-worker").replace("https://login.example.org/realms/company", issuer)
        python(program.replace("amqps://mq.example.org:5671", f"amqp://127.0.0.1:{broker.amqp}"), broker.dir,
               CLIENT_SECRET="secret")
        check(broker.api("queues/%2F/orders")["durable"], "the queue is missing")


def test_retries_take_over_from_wait_queues() -> None:
    with Broker() as broker, channel_of(broker, "guest", "guest") as channel:
        for queue in "orders", "orders.retry.30s", "orders.retry.5m":
            channel.queue_declare(queue, durable=True)
        channel.basic_publish("", "orders.retry.5m", b"old", pika.BasicProperties(headers={"x-retry-count": 2}))
        shell(broker, example("replace-wait-queues") + example("migrate"))
        retry = json.loads(shell(broker, "tarrymqctl --format json retry orders"))
        check(retry["schedule"] == [30_000, 300_000], retry)
        waiting = broker.api("queues/%2F/orders/delayed")["items"]
        check([(one["payload"], one["delivery_count"]) for one in waiting] == [("old", 2)], waiting)
