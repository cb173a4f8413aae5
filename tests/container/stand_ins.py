"""The image in the place of RabbitMQ's, for Testcontainers and for scripts that call rabbitmqadmin.

It needs root. Run it with `tools/test tests/container/stand_ins.py`.
"""
import json
from pathlib import Path
from shlex import quote

import pytest

from harness.certificates import Authority
import image_rig
from image_rig import GUEST

pytestmark = pytest.mark.faults
container, unpacked = image_rig.container, image_rig.unpacked   # the fixtures


def with_certificates(container, files):
    """Returns the mounts, and the text for connect() that trusts the broker and the one that shows a certificate."""
    authority = Authority(str(container.dir))
    cert, key = authority.sign("mq", "mq")
    copied = {"ca_cert.pem": authority.cert, "rabbitmq_cert.pem": cert, "rabbitmq_key.pem": key}
    mounts = {"/etc/rabbitmq": container.files(files | {name: Path(path).read_text() for name, path in copied.items()})}
    trust = f"context.load_verify_locations({authority.cert!r})"
    return mounts, trust, f"{trust}; context.load_cert_chain({cert!r}, {key!r})"


@pytest.mark.parametrize("name", ["guest", "rabbitmq"], ids=["node", "dotnet"])
def test_testcontainers_wait_for_words(container, name):
    container.create(RABBITMQ_DEFAULT_USER=name, RABBITMQ_DEFAULT_PASS=name)
    container.awaited()
    assert container.connect(f"credentials=pika.PlainCredentials({name!r}, {name!r})")


def test_testcontainers_for_python_connect(container):
    container.start(RABBITMQ_NODE_PORT=5673, RABBITMQ_DEFAULT_USER="app", RABBITMQ_DEFAULT_PASS="secret",
                    RABBITMQ_DEFAULT_VHOST="shop")
    assert container.connect("5673, 'shop', pika.PlainCredentials('app', 'secret')")


def test_testcontainers_for_go_with_tls(container):
    mounts, trust, _ = with_certificates(container, {"rabbitmq-testcontainers.conf": """default_user = guest
        default_pass = guest
        listeners.tcp = none
        listeners.ssl.default = 5671
        ssl_options.cacertfile = /etc/rabbitmq/ca_cert.pem
        ssl_options.certfile = /etc/rabbitmq/rabbitmq_cert.pem
        ssl_options.keyfile = /etc/rabbitmq/rabbitmq_key.pem
        ssl_options.depth = 1
        ssl_options.verify = verify_peer
        ssl_options.fail_if_no_peer_cert = false"""})
    container.create(mounts=mounts, RABBITMQ_CONFIG_FILE="/etc/rabbitmq/rabbitmq-testcontainers.conf", **GUEST)
    container.awaited()
    container.awaited("started TLS (SSL) listener on [::]:5671")
    assert container.connect("5671, ssl_options=pika.SSLOptions(context)", trust)
    assert "rabbitmq_shovel is enabled" in container.shell("rabbitmq-plugins is_enabled rabbitmq_shovel")
    container.shell("rabbitmq-plugins is_enabled rabbitmq_mqtt", 1)


def test_testcontainers_for_java_with_tls(container):
    mounts, trust, show = with_certificates(container, {"rabbitmq-custom.config": "[{rabbit, []}]."})
    tls = {"CACERTFILE": "/etc/rabbitmq/ca_cert.pem", "CERTFILE": "/etc/rabbitmq/rabbitmq_cert.pem", "DEPTH": 1,
           "KEYFILE": "/etc/rabbitmq/rabbitmq_key.pem", "VERIFY": "verify_peer", "FAIL_IF_NO_PEER_CERT": "true"}
    variables = GUEST | {f"RABBITMQ_SSL_{name}": value for name, value in tls.items()}
    container.create(mounts=mounts, RABBITMQ_CONFIG_FILE="/etc/rabbitmq/rabbitmq-custom.config", **variables)
    container.awaited()
    assert container.connect("5671, ssl_options=pika.SSLOptions(context)", show)
    assert not container.connect("5671, ssl_options=pika.SSLOptions(context)", trust)
    container.shell("tarrymqctl --uri https://localhost:15671 --insecure status && rabbitmqadmin list queues")
    container.start(**variables)
    assert "it ignores RABBITMQ_SSL_" in container.log()


def test_testcontainers_for_java_and_go_set_the_broker_up(container):
    container.create(**GUEST)
    container.awaited()
    for line in ("declare vhost name=v", "declare vhost name=traced tracing=true",
                 "declare vhost_limit vhost=v name=max-connections value=1",
                 "declare exchange name=x type=direct", "declare queue name=q", "declare queue name=q",
                 "--vhost=v declare exchange name=-x type=topic auto_delete=false internal=true durable=false "
                 "arguments={}",
                 """--vhost=v declare queue 'name=a b' auto_delete=true durable=false 'arguments={"x-max-length":9}'""",
                 "declare binding source=x destination=q",
                 "--vhost=v declare binding source=-x 'destination=a b' routing_key=k=1 destination_type=queue "
                 "arguments={}",
                 "declare user name=app password=old tags=", "declare user name=ops password=x tags=monitoring",
                 "declare user name=app password=-new tags=management,policymaker",
                 "declare permission vhost=v user=app configure= 'write=.*' 'read=.*'",
                 """declare policy 'name=a b' pattern=^q priority=1 apply-to=queues 'definition={"max-length":9}'""",
                 """declare policy --vhost=v name=ae pattern=x 'definition={"alternate-exchange":"x"}'""",
                 """declare operator_policy name=o pattern=^q 'definition={"message-ttl":999999}'""",
                 """declare parameter component=federation-upstream name=u 'value={"uri":"amqp://localhost:1"}'"""):
        container.shell(f"rabbitmqadmin {line}")
    container.shell("rabbitmq-plugins enable rabbitmq_shovel rabbitmq_random_exchange")
    assert "rabbitmq_shovel\n" in container.shell("rabbitmq-plugins list --enabled")
    assert container.listed("queues", "vhost", "name", "durable", "auto_delete", "arguments.x-max-length") == [
        ["/", "q", True, False, None], ["v", "a b", False, True, 9]]
    assert ["-x", "topic", False, True] in container.listed("exchanges", "name", "type", "durable", "internal")
    assert ["-x", "a b", "k=1"] in container.listed("bindings", "source", "destination", "routing_key")
    assert ["app", ["management", "policymaker"]] in container.listed("users", "name", "tags")
    assert ["app", "v", "", ".*"] in container.listed("permissions", "user", "vhost", "configure", "read")
    assert container.listed("policies", "vhost", "name", "priority") == [["/", "a b", 1], ["v", "ae", 0]]
    assert container.listed("operator_policies", "name") + container.listed("parameters", "name") == [["o"], ["u"]]
    assert container.listed("vhost_limits", "vhost", "value") == [["v", {"max-connections": 1}]]
    assert container.connect("5672, 'v', pika.PlainCredentials('app', '-new')")


def test_rabbitmqadmin_moves_messages_deletes_and_refuses_the_rest(container):
    container.start(mounts={"/tmp": container.volume("/tmp")})
    for line in ("declare queue name=q queue_type=quorum", "declare exchange name=x type=fanout",
                 "declare binding source=x destination=q 'routing_key=a b'", "export /tmp/all.json",
                 "publish exchange=x routing_key= payload=-",
                 "publish routing_key=q payload=aGk= payload_encoding=base64"):
        container.shell(f"rabbitmqadmin {line}")
    got = json.loads(container.shell("rabbitmqadmin -f pretty_json get queue=q count=2 ackmode=ack_requeue_false"))
    assert [message["payload"] for message in got] == ["-", "hi"]
    for line in ("delete binding source=x destination_type=queue destination=q properties_key=a%20b",
                 "purge queue name=q", "delete queue name=q", "delete exchange name=x"):
        container.shell(f"rabbitmqadmin {line}")
    assert container.listed("queues", "name") == []
    container.shell("rabbitmqadmin import /tmp/all.json")
    assert container.listed("queues", "name", "type") == [["q", "quorum"]]
    container.shell("rabbitmqadmin -f tsv declare queue name=a")
    assert container.shell("rabbitmqadmin -f bash list queues").strip() == "a q"
    assert container.shell("rabbitmqadmin -f tsv -q list queues name --sort=name -R").split() == ["q", "a"]
    for line, text in (("-f tsv list queues name type", "one column"),
                       ("publish routing_key=q payload=% payload_encoding=base64", "not base64"),
                       ("", "these commands"), ("declare queue", "needs name="), ("--vhost", "needs a value"),
                       ("declare queue name=q durabel=true", "no field 'durabel'"), ("--depth=1 list users", "--depth"),
                       ("declare queue name=q durable=1", "true or false"), ("get queue=q ackmode=x", "one of"),
                       ("declare queue 'name durable=x'", "no field")):
        assert text in container.shell(f"rabbitmqadmin {line}", 64)
    container.shell(f"rabbitmqadmin declare queue name=r arguments={quote('{')}", 2)


def test_rabbitmqadmin_takes_the_syntax_of_version_2(container):
    conf = container.files({"rabbitmq.conf": "management.path_prefix = /mq\ndefault_queue_type = quorum"})
    container.start(mounts={"/tmp": container.volume("/tmp"), "/etc/rabbitmq": conf})
    container.shell("healthcheck && rabbitmq-diagnostics check_port_listener 5672")
    binding = "--source x --destination-type queue --destination q --routing-key"
    for line in ("vhosts declare --name v --description 'a b' --tracing", "declare queue --name plain",
                 "--vhost v queues declare --name q --type quorum --durable true",
                 """declare queue --name=own --arguments '{"x-queue-type": "quorum"}'""",
                 """streams declare --name s --expiration 7D --max-length-bytes 9 --arguments '{"a": 1}'""",
                 "declare stream --name t --expiration 1h", "-V v declare exchange --name x",
                 f"-V v exchanges bind {binding} k", f"declare binding --vhost v {binding} 100%",
                 f"-V v bindings delete {binding} 100%", "users declare --name app --password=-pw --tags management",
                 "-u guest -p guest declare user --name other --password pw", "delete user --name other",
                 "-V v declare permissions --username app --configure '' --read '.*' --write '.*'",
                 "user_limits declare --user app --name max-connections --value 3",
                 "-V v declare vhost_limit --name max-queues --value 9",
                 """policies declare --name p --pattern ^q --apply-to queues --definition '{"max-length":9}'""",
                 """operator_policies set --name o --pattern q --applies-to all --definition '{"max-length":9}'""",
                 "global_parameters set --name g --value 1", "global_parameters clear --name g",
                 "vhosts enable_deletion_protection --name v", "health_check local_alarms", "show overview",
                 "health_check port_listener --port 5672", "queues delete --name missing --idempotently",
                 "-V v publish message -e x -k k -m first -p '{\"message_id\": \"1\"}'",
                 "definitions export --file /tmp/all.json",
                 "-V v -H localhost -P 15672 --path-prefix /mq/api -u app -p -pw publish message --routing-key q "
                 "--payload-file /tmp/all.json"):
        container.shell(f"rabbitmqadmin {line}")
    assert container.listed("queues", "vhost", "name", "type") == [
        ["/", "own", "quorum"], ["/", "plain", "classic"], ["/", "s", "stream"], ["/", "t", "stream"],
        ["v", "q", "quorum"]]
    assert container.listed("queues", "arguments")[2] == [
        {"x-queue-type": "stream", "x-max-age": "7D", "x-max-length-bytes": 9, "a": 1}]
    assert [row for row in container.listed("bindings", "source", "routing_key") if row[0]] == [["x", "k"]]
    assert container.listed("policies", "name") + container.listed("operator_policies", "name") == [["p"], ["o"]]
    assert container.listed("vhosts", "description", "default_queue_type")[1] == ["a b", "quorum"]
    assert "first" in container.shell("rabbitmqadmin -V v get messages -q q")
    listing = "rabbitmqadmin --non-interactive queues list --columns name,messages"
    assert container.shell("RABBITMQADMIN_TARGET_VHOST=v " + listing).split() == ["q", "1"]
    assert container.shell(listing).split()[::2] == ["own", "plain", "s", "t"]
    for kind in "users", "policies", "bindings", "parameters", "vhost_limits", "connections", "nodes", "streams":
        container.shell(f"rabbitmqadmin {kind} list")
    container.shell("rabbitmqadmin -V v queues purge --name q && rabbitmqadmin -V v delete queue --name q")
    container.shell("rabbitmqadmin -V v delete queue --name q", 5)
    container.shell("rabbitmqadmin definitions import --stdin </tmp/all.json")
    assert '"q"' in container.shell("rabbitmqadmin -V v definitions export_from_vhost --stdout")
    for line, text in (("queues declare", "--name"), ("queues declare --name", "needs a value"),
                       ("queues declare --name q --durabel true", "no field 'durabel'"),
                       ("queues list --page 1", "no field 'page'"), ("policies patch --name p", "these commands"),
                       ("users declare --name u --password-hash x", "no field 'password_hash'"),
                       ("--config f queues list", "--config"), ("publish message -f /missing", "cannot read")):
        assert text in container.shell(f"rabbitmqadmin {line}", 64)
