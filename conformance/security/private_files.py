"""Other users of the machine find no secret or message in the programs' files or in the process list.

Run it with `tools/test conformance/security/private_files.py`.
"""
import socket
import subprocess
from pathlib import Path

import pytest

from harness import DEADLINE_S
from harness.broker import CTL, DUMP, PERF

pytestmark = pytest.mark.details


def open_to_others(top):
    """Returns the files that another user can read."""
    entries = [entry for entry in Path(top).iterdir() if entry.stat().st_mode & 0o007]
    return [found for entry in entries for found in (open_to_others(entry) if entry.is_dir() else [entry])]


def with_message(broker):
    broker.start(umask=0).api("queues/%2F/jobs", {"durable": True}, "PUT")
    subprocess.run([CTL, "--port", str(broker.http), "publish", "jobs", "private", "--properties",
                    '{"delivery_mode": 2}'],
                   check=True)
    return broker


def test_no_file_of_the_broker_is_open_to_others(broker, tmp_path):
    Path(broker.data).mkdir(0o755)
    broker.flags += ["--log-file", str(tmp_path / "log")]
    subprocess.run([CTL, "--port", str(with_message(broker).http), "backup", tmp_path / "backup"], check=True)
    assert broker.stop() == 0
    written = [*Path(broker.data).rglob("*"), *(tmp_path / "backup").rglob("*"), tmp_path / "log"]
    assert [path for path in written if path.stat().st_mode & 0o007] == [] and len(written) > 20


def test_a_start_closes_data_that_is_open(broker):
    with_message(broker).stop()
    subprocess.run(["chmod", "-R", "o+rX", broker.data], check=True)
    broker.start()
    # The files at the top hold only numbers.
    assert [path for path in open_to_others(broker.data) if path.parent != Path(broker.data)] == []
    assert open_to_others(Path(broker.data, "definitions-and-index")) == []


def test_a_redirected_export_is_closed_to_others(broker, tmp_path):
    ctl = [CTL, "--port", str(with_message(broker).http)]
    for command, word in (([*ctl, "export_messages", "--state", "any"], "private"),
                          ([*ctl, "export_definitions", "-"], "hash"),
                          ([DUMP, broker.data, "--definitions"], "guest")):
        file = tmp_path / "export"
        with file.open("w") as output:
            file.chmod(0o644)
            subprocess.run(command, stdout=output, check=True)
        assert word in file.read_text() and file.stat().st_mode & 0o777 == 0o640


def test_the_broker_hides_its_secret_flags(broker):
    broker.flags += ["--default-password", "first-secret", "--oauth-client-secret=second-secret"]
    words = Path(f"/proc/{broker.start().pid}/cmdline").read_text()
    assert "first-secret" not in words and "second-secret" not in words and broker.data in words
    assert broker.request("GET", "/api/whoami", login="guest:first-secret").status == 200


@pytest.mark.parametrize("command", [
    [CTL, "--uri", "http://ops:hush@{}", "--password=hush", "add_user", "app", "hush"],
    [PERF, "--uri", "amqp://ops:hush@{}", "throughput"]], ids=["ctl", "perf"])
def test_a_tool_hides_its_arguments_before_it_connects(command):
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(DEADLINE_S)
        with subprocess.Popen([word.format("127.0.0.1:%d" % server.getsockname()[1]) for word in command]) as tool:
            try:
                with server.accept()[0]:
                    words = Path(f"/proc/{tool.pid}/cmdline").read_text()
            finally:
                tool.kill()
    assert command[0] in words and "hush" not in words
