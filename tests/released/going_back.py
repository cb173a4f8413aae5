"""Checks tarrymq --check-going-back."""
import subprocess
import tarfile
from pathlib import Path

import pika
import pytest

from harness import DEADLINE_S, PROGRAM, Broker, until

pytestmark = pytest.mark.details


def going_back(data: object, version: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([PROGRAM, "--data-dir", str(data), "--check-going-back", version], capture_output=True,
                          text=True, timeout=DEADLINE_S)


def test_migrated_data_can_go_back_to_0_21_and_no_further(folder: str) -> None:
    with tarfile.open(Path(__file__).with_name("older_forms.tar.xz")) as tar:
        setattr(tar, "extraction_filter", getattr(tarfile, "data_filter", None))
        tar.extractall(folder)
    with Broker(folder) as broker:
        assert broker.stop() == 0 and " migration: " in broker.log()
    files = {path: path.stat().st_mtime_ns for path in Path(broker.data).rglob("*")}
    assert going_back(broker.data, "0.21.0").returncode == 0
    refused = going_back(broker.data, "0.20")
    assert refused.returncode == 1 and "restore the backup" in refused.stdout
    assert files == {path: path.stat().st_mtime_ns for path in Path(broker.data).rglob("*")}


def test_a_running_broker_is_checked_and_what_cannot_be_checked_fails(broker: Broker, folder: str) -> None:
    broker.start()
    assert going_back(broker.data, "0.21").returncode == 0
    for version in "0.999", "21":
        assert going_back(broker.data, version).returncode == 2
    for wrong in folder + "/missing", broker.data + "/journal", __file__:
        refused = going_back(wrong, "0.21")
        assert refused.returncode == 2 and "holds no data of a broker" in refused.stderr


@pytest.mark.parametrize("delivery_mode, path, change", [
    (1, "queues/%2F/q/retry", {"min": 1000}),
    (2, "policies/%2F/short", {"pattern": "q", "definition": {"message-ttl": 60_000}})])
def test_a_backlog_that_0_21_would_lose_is_an_obstacle_until_it_is_consumed(
        broker: Broker, delivery_mode: int, path: str, change: object) -> None:
    broker.start()
    with pika.BlockingConnection(pika.URLParameters(broker.url)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("q", durable=True)
        channel.basic_publish("", "q", b"backlog", pika.BasicProperties(delivery_mode=delivery_mode))
        broker.api(path, change, "PUT")
        until(lambda: going_back(broker.data, "0.21").returncode == 1, "the check fails")
        assert going_back(broker.data, "0.21").stdout.startswith("queue 'q' in vhost '/': ")
        assert going_back(broker.data, "0.22").returncode == 0
        assert channel.basic_get("q", auto_ack=True)[2] == b"backlog"
    until(lambda: going_back(broker.data, "0.21").returncode == 0, "nothing stands in the way")


def test_format_17_is_an_obstacle_only_where_it_is_used(broker: Broker) -> None:
    def publish(priority: int) -> None:
        broker.api("exchanges/%2F/amq.default/publish", {
            "routing_key": "q", "payload": "", "payload_encoding": "string", "properties": {"priority": priority}})

    broker.start().api("queues/%2F/q", {"durable": True, "arguments": {"x-queue-type": "quorum"}}, "PUT")
    publish(4)
    broker.api("policies/%2F/p", {"pattern": "q", "definition": {"protect": True}}, "PUT")
    refused = going_back(broker.data, "0.23")
    assert refused.returncode == 1 and refused.stdout.startswith("policy 'p' in vhost '/': ")
    broker.api("policies/%2F/p", method="DELETE")
    assert going_back(broker.data, "0.23").returncode == 0
    publish(5)
    assert [going_back(broker.data, version).returncode for version in ("0.23", "0.24")] == [1, 0]


def test_a_move_is_an_obstacle_until_it_has_ended(broker: Broker) -> None:
    broker.start().api("queues/%2F/q", {"durable": True}, "PUT")
    broker.api("messages/%2F/import", {"id": "1-0-1-0", "stored_in": "q", "state": "ready", "payload": "imported"})
    assert going_back(broker.data, "0.26").returncode == 0
    broker.api("moves/%2F/q", {"direction": "in"}, "PUT")
    refused = going_back(broker.data, "0.26")
    assert refused.returncode == 1 and refused.stdout.startswith("queue 'q' in vhost '/': ")
    assert going_back(broker.data, "0.27").returncode == 0
    broker.api("moves/%2F/q", method="DELETE")
    assert going_back(broker.data, "0.26").returncode == 0
