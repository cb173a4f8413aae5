"""Checks tarrymq --check-going-back against the data that each release has written."""
import re
import subprocess
import tarfile
from pathlib import Path

import pika
import pytest

from harness import DEADLINE_S, PROGRAM, ROOT, Broker, until

pytestmark = pytest.mark.details
# Each fixture uses what its format has added. The check knows no version before 0.4.
ROWS = re.findall(r"^\| (\d+) \| \w+ \| `tests/released/(\w+)`",
                  Path(ROOT, "docs/internals/storage-versions.md").read_text(), re.M)
FIXTURES = {int(number): name for number, name in ROWS if int(number) > 4}
FIRST_VERSIONS = {13: 14, 14: 17, 15: 18, 16: 22}


def going_back(data: object, version: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([PROGRAM, "--data-dir", str(data), "--check-going-back", version], capture_output=True,
                          text=True, timeout=DEADLINE_S)


@pytest.mark.parametrize("number", range(6, max(FIXTURES) + 1))
def test_data_can_go_back_to_its_own_release_and_no_further(number: int, folder: str) -> None:
    with tarfile.open(Path(__file__).with_name(FIXTURES[number]) / "data.tar.xz") as tar:
        setattr(tar, "extraction_filter", getattr(tarfile, "data_filter", None))
        tar.extractall(folder)
    data, version = Path(folder, "data"), FIRST_VERSIONS.get(number, number)
    files = {path: path.stat().st_mtime_ns for path in data.rglob("*")}
    assert going_back(data, f"0.{version}.0").returncode == 0
    assert going_back(data, f"0.{version - 1}").returncode == 1
    assert files == {path: path.stat().st_mtime_ns for path in data.rglob("*")}


def test_a_running_broker_is_checked_and_what_cannot_be_checked_fails(broker: Broker, folder: str) -> None:
    broker.start()
    broker.api("queues/%2F/once", {"durable": True, "arguments": {"x-job-id-by": "message-id"}}, "PUT")
    broker.api("queues/%2F/once/pause", {}, "PUT")
    lines = going_back(broker.data, "0.5").stdout.splitlines()
    assert len(lines) == 2 and "job ids" in lines[0] and "delete_queue" in lines[0] and "resume_queue" in lines[1]
    assert going_back(broker.data, "0.14").returncode == 0
    for version in "0.1.0", "0.999", "14":
        assert going_back(broker.data, version).returncode == 2
    for wrong in folder + "/missing", broker.data + "/journal", __file__:
        refused = going_back(wrong, "0.14")
        assert refused.returncode == 2 and "holds no data of a broker" in refused.stderr


def test_a_purge_is_found_in_the_ack_log_of_a_queue_with_retries(broker: Broker) -> None:
    broker.start()
    with pika.BlockingConnection(pika.URLParameters(broker.url)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for queue, arguments in ("plain", {}), ("jobs", {"x-delayed-retry-min": 1000}):
            channel.queue_declare(queue, durable=True, arguments=arguments)
            for body in b"keeps the segment", b"purged":
                channel.basic_publish("", queue, body, pika.BasicProperties(delivery_mode=2))
            channel.basic_get(queue)
            channel.queue_purge(queue)
    assert broker.stop() == 0
    [line] = going_back(broker.data, "0.17").stdout.splitlines()
    assert line.startswith("queue 'jobs' in vhost '/': 0.17 does not know discarded messages.")


def test_a_backlog_that_an_older_version_would_lose_is_named_until_it_is_consumed(broker: Broker) -> None:
    broker.start()
    with pika.BlockingConnection(pika.URLParameters(broker.url)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for queue, delivery_mode in ("kept", 1), ("spared", 2):
            channel.queue_declare(queue, durable=True)
            channel.basic_publish("", queue, b"backlog", pika.BasicProperties(delivery_mode=delivery_mode))
        broker.api("queues/%2F/kept/retry", {"min": 1000}, "PUT")
        broker.api("policies/%2F/short", {"pattern": "^spared$", "definition": {"message-ttl": 60_000}}, "PUT")

        def named() -> list[str]:
            return re.findall(r"^queue '(\w+)'", going_back(broker.data, "0.21").stdout, re.M)

        until(lambda: named() == ["kept", "spared"], "the check names both queues")
        for queue in "kept", "spared":
            assert channel.basic_get(queue, auto_ack=True)[2] == b"backlog"
    until(lambda: going_back(broker.data, "0.21").returncode == 0, "nothing stands in the way")
