"""The settings that people bring from RabbitMQ and LavinMQ: variables, rabbitmq.conf and lavinmq.ini.

Run it with `tools/test conformance/migration/foreign_settings.py`.
"""
import re
import signal
import subprocess
from pathlib import Path

import pika
import pytest

from harness import Broker, until
from harness.broker import CTL

pytestmark = pytest.mark.details

VARIABLES = {"RABBITMQ_DEFAULT_USER": "admin", "RABBITMQ_DEFAULT_PASS": "secret", "RABBITMQ_DEFAULT_VHOST": "shop"}
RABBITMQ_CONF = """## for the shop
listeners.tcp.local = 127.0.0.1:5672
default_user = admin
default_pass = 'se#cr"et'
default_vhost = shop    # the only one
ssl_options.password = hidden
"""


def test_the_variables_of_rabbitmq_make_the_first_user(tmp_path):
    others = {"RABBITMQ_ERLANG_COOKIE": "hidden", "RABBITMQ_PORT": "tcp://192.0.2.1:5672"}
    with Broker(tmp_path, environment={**VARIABLES, **others}) as broker:
        permissions = broker.request("GET", "/api/permissions", login="admin:secret").body
        assert [(row["user"], row["vhost"]) for row in permissions] == [("admin", "shop")]
        assert broker.request("GET", "/api/whoami").status == 401
        listing = subprocess.run([CTL, "-P", str(broker.http), "-u", "admin", "--password", "secret", "list_queues"],
                                 capture_output=True, text=True)
        assert "with --vhost" in listing.stderr
        log = broker.log()
        assert "RABBITMQ_ERLANG_COOKIE" in log and "hidden" not in log and "RABBITMQ_PORT" not in log


def test_our_settings_override_the_variables_of_rabbitmq(tmp_path):
    (tmp_path / "own.toml").write_text('default_user = "ops"\n')
    environment = {**VARIABLES, "RABBITMQ_DEFAULT_VHOST": ""}
    with Broker(tmp_path, "--config", str(tmp_path / "own.toml"), environment=environment) as broker:
        assert [row["name"] for row in broker.request("GET", "/api/vhosts", login="ops:secret").body] == ["/"]
        broker.logged("RABBITMQ_DEFAULT_USER is ignored, because .*own.toml sets default_user")


def test_the_variables_of_rabbitmq_may_name_files(tmp_path):
    for name, value in VARIABLES.items():
        (tmp_path / name).write_text(value + "\n")
    files = {f"{name}_FILE": str(tmp_path / name) for name in VARIABLES}
    with Broker(tmp_path, environment={**files, "RABBITMQ_DEFAULT_PASS": "other"}) as broker:
        assert broker.request("GET", "/api/vhosts/shop", login="admin:secret").status == 200
    (tmp_path / "RABBITMQ_DEFAULT_PASS").unlink()
    assert re.search("RABBITMQ_DEFAULT_PASS_FILE .*: No such file", broker.refused_start())


@pytest.mark.parametrize("text, flags, password", [
    ("se cret", [], "se cret"), ("secret\r\n", [], "secret"), ("secret\n", ["--default-password", "flag"], "flag")])
def test_the_password_comes_from_a_file(tmp_path, text, flags, password):
    file = tmp_path / "password"
    file.write_text(text)
    environment = {"TARRYMQ_DEFAULT_PASSWORD_FILE": str(file), "TARRYMQ_DEFAULT_PASSWORD": "other"}
    with Broker(tmp_path, *flags, environment=environment) as broker:
        assert broker.request("GET", "/api/whoami", login="guest:" + password).status == 200
        file.write_text("\n")
        broker.signal(signal.SIGHUP)
        broker.logged("reloaded the settings")
    broker.flags = []
    assert re.search("default_password_file .*: the file is empty", broker.refused_start())
    assert "has changed" not in broker.log()


def test_only_imported_users_exist_without_a_default_user(tmp_path):
    (tmp_path / "users.json").write_text('{"users": [{"name": "ops", "password": "secret", "tags": "administrator"}]}')
    assert "must not be empty without load_definitions" in Broker(tmp_path, "--default-user", "").refused_start()
    with Broker(tmp_path, "--default-user", "", "--load-definitions", str(tmp_path / "users.json")) as broker:
        assert [row["name"] for row in broker.request("GET", "/api/users", login="ops:secret").body] == ["ops"]
        assert "does not exist" not in broker.log()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_converted_file_starts_the_broker(broker, encoding):
    theirs, ours = Path(broker.dir, "rabbitmq.conf"), Path(broker.dir, "tarrymq.toml")
    theirs.write_text(RABBITMQ_CONF.replace("\n", "\r\n"), encoding)
    broker.flags += ["--config", str(theirs)]
    assert f"convert it with: tarrymqctl convert_config {theirs}" in broker.refused_start()
    done = subprocess.run([CTL, "convert_config", theirs], capture_output=True, text=True, check=True)
    assert done.stderr.startswith("ssl_options.password: no equal") and "hidden" not in done.stdout + done.stderr
    ours.write_text(done.stdout)
    broker.flags[-1] = str(ours)
    assert broker.start().request("GET", "/api/vhosts/shop", login='admin:se#cr"et').status == 200


def start_converted(broker, text):
    ours = Path(broker.dir, "tarrymq.toml")
    text += "\nlisteners.tcp.1 = 127.0.0.1:5672"
    done = subprocess.run([CTL, "convert_config", "-"], input=text, capture_output=True, text=True, check=True)
    assert "no equal" not in done.stdout
    ours.write_text(done.stdout)
    broker.flags = ["--config", str(ours)]
    return broker.start()


def channel_of(broker):
    return pika.BlockingConnection(pika.URLParameters(broker.url)).channel()


def declare(broker, name, arguments=None, **flags):
    """Returns the reply code, which is 0 for a success."""
    try:
        channel_of(broker).queue_declare(name, arguments=arguments, **({"durable": True} | flags))
    except pika.exceptions.ChannelClosedByBroker as refusal:
        return refusal.reply_code
    return 0


def test_the_consumer_timeout_is_for_queues_that_have_none(broker):
    start_converted(broker, "consumer_timeout = 300")
    broker.api("policies/%2F/p", {"pattern": "^policy", "definition": {"consumer-timeout": 700_000}}, "PUT")
    channel = channel_of(broker)
    for name, arguments in ("plain", {}), ("argument", {"x-consumer-timeout": 600_000}), ("policy", {}):
        assert declare(broker, name, arguments) == 0
        channel.basic_publish("", name, b"job")
    hung = {name: channel_of(broker) for name in ("argument", "policy", "plain")}
    for name, worker in hung.items():
        next(worker.consume(name))
    until(lambda: broker.api("queues/%2F/plain")["messages_ready"] == 1, "the job should come back")
    assert [broker.api("queues/%2F/" + name)["messages_unacknowledged"] for name in hung] == [1, 1, 0]
    channel.basic_consume("plain", lambda *_: None, auto_ack=True)
    shown = {one["queue"]["name"]: one["consumer_timeout"] for one in broker.api("consumers")}
    assert shown == {"plain": 300, "argument": 600_000, "policy": 700_000}
    assert broker.api("queues/%2F/plain")["consumer_details"][0]["consumer_timeout"] == 300


def test_the_default_queue_type_is_for_vhosts_that_have_none(broker):
    broker.start().api("vhosts/own", {"default_queue_type": "classic"}, "PUT")
    assert declare(broker, "old") == 0 and broker.stop() == 0
    start_converted(broker, "default_queue_type = quorum").api("vhosts/new", {}, "PUT")
    assert {row["name"]: row["default_queue_type"] for row in broker.api("vhosts")} == {
        "/": "quorum", "new": "quorum", "own": "classic"}
    assert declare(broker, "old") == declare(broker, "q") == declare(broker, "q", {"x-queue-type": "quorum"}) == 0
    assert declare(broker, "q", {"x-queue-type": "classic"}) == 406 and declare(broker, "brief", auto_delete=True) == 0
    assert {row["name"]: row["type"] for row in broker.api("queues")} == {
        "old": "classic", "q": "quorum", "brief": "classic"}


def test_a_relaxed_check_lets_old_clients_declare_a_quorum_queue(broker):
    start_converted(broker, "quorum_queue.property_equivalence.relaxed_checks_on_redeclaration = true")
    limit, quorum = {"x-max-length": 5}, {"x-queue-type": "quorum"}
    assert declare(broker, "q", quorum | limit | {"x-delivery-limit": 3}) == declare(broker, "classic") == 0
    assert declare(broker, "q", limit) == declare(broker, "q", limit, durable=False, auto_delete=True) == 0
    assert declare(broker, "q", limit | {"x-queue-type": "classic", "x-max-priority": 9}) == 0
    for arguments in {}, {"x-max-length": 6}, limit | {"x-message-ttl": 1}, quorum | limit:
        assert declare(broker, "q", arguments) == 406, arguments
    assert declare(broker, "classic", quorum) == declare(broker, "classic", durable=False) == 406
    assert broker.api("queues/%2F/q")["arguments"] == quorum | limit | {"x-delivery-limit": 3}


@pytest.mark.parametrize("given, prefix", [("/admin/mq", "/admin/mq"), ("mq/", "/mq"), ("/api", "/api")])
def test_everything_is_served_below_the_path_prefix_too(broker, given, prefix):
    start_converted(broker, "management.path_prefix = " + given)
    asset = re.search(r'src="(assets/[^"]+)"', str(broker.request("GET", prefix + "/").body))[1]
    for path in "api/overview", "api/health/checks/is-in-service", "oauth/enabled", "metrics", asset:
        assert broker.request("GET", f"{prefix}/{path}").status == broker.request("GET", "/" + path).status == 200
    assert broker.request("PUT", prefix + "/api/queues/%2F/q", {}).status == 201
    assert broker.request("GET", prefix + "/api/overview", login="guest:wrong").status == 401
    assert broker.request("GET", prefix + "x/api/overview").status == 404
    moved = broker.request("GET", prefix)
    assert (moved.status, moved.headers["location"]) == (302, f".{prefix[prefix.rfind('/'):]}/")
    for path in "", prefix:
        subprocess.run([CTL, "--uri", f"http://127.0.0.1:{broker.http}{path}", "purge_queue", "q"], check=True)


def test_default_pass_leads_to_default_password(broker, tmp_path):
    (tmp_path / "own.toml").write_text('default_pass = "secret"\n')
    for flags, hint in ((["--config", str(tmp_path / "own.toml")], "default_password"),
                        (["--default-pass", "secret"], "--default-password")):
        broker.flags = flags
        assert f"did you mean {hint}?" in broker.refused_start().splitlines()[-1]
    with Broker(environment={"TARRYMQ_DEFAULT_PASS": "secret"}) as other:
        other.logged("did you mean TARRYMQ_DEFAULT_PASSWORD")
