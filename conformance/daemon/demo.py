"""Runs tarrymq --demo beside a real broker, interrupts it, and gives it flags and directories that it cannot use.

    tools/test conformance/daemon/demo.py [-k NAME]
"""
import os
import re
import signal
import subprocess
from pathlib import Path

import pytest
from harness import DEADLINE_S, PROGRAM, Broker, Process, check, free_port
from harness.client import connect

pytestmark = pytest.mark.core


def start_demo(folder: str, *flags: str, **variables: str) -> Process:
    """Its working directory and TMPDIR are the empty directory `folder`/tmp, and its log has only the errors."""
    os.mkdir(f"{folder}/tmp")
    demo = Process(f"{folder}/errors", {"TMPDIR": f"{folder}/tmp", **variables})
    demo.spawn([PROGRAM, "--demo", *flags], stdout=subprocess.PIPE, text=True, cwd=f"{folder}/tmp")
    return demo


def expect_end(demo: Process, status: int, complaint: str) -> None:
    check(demo.wait(5 * DEADLINE_S) == status, f"the status is {demo.process.returncode}: {demo.log()}")
    demo.process.stdout.close()
    check(complaint in demo.log() if complaint else not demo.log(), demo.log())
    left = os.listdir(Path(demo.log_path).with_name("tmp"))
    check(not left, f"the demo has left {left}")


def test_both_scenes_run_whatever_the_environment_says(broker: Broker, folder: str) -> None:
    wire = connect(broker.start())
    wire.declare(1, "orders")
    demo = start_demo(folder, "--default-user", "ann", "--default-password", "secret", "--default-vhost", "shop",
                      TARRYMQ_DATA_DIR=broker.data, TARRYMQ_AMQP_PORT=str(broker.amqp), TARRYMQ_BIND="127.0.0.2",
                      TARRYMQ_METRICS_PORT=str(broker.http), TARRYMQ_CONFIG=f"{folder}/missing.toml",
                      TARRYMQ_ETCD_ENDPOINTS=f"http://127.0.0.1:{broker.http}", TARRYMQ_LOG_FILE="log")
    output = demo.process.stdout.read()
    expect_end(demo, 0, "")
    check(re.search(rf"broker: amqp 127\.0\.0\.1:\d+, data {re.escape(folder)}/tmp/tarrymq-demo-", output), output)
    delays = re.findall(r" (\d+) ms +([\d.]+) ms$", output, re.M)
    check([int(planned) for planned, _ in delays] == [200, 400, 800, 1600, 3000], output)
    check(all(float(real) >= int(planned) for planned, real in delays), output)
    check("done: 6 deliveries, 0 early, reason delivery_limit" in output, output)
    check(re.search(r"done: 200 of 200 paid, 0 dead letters, 1?\d failed calls\n\n.* without --demo", output), output)
    check(wire.depth(1, "orders") == 0, "the demo has used the real broker")


@pytest.mark.parametrize("how", ["SIGINT", "SIGTERM", "SIGHUP", "pipe"])
def test_an_interrupted_demo_leaves_nothing(folder: str, how: str) -> None:
    port = free_port()
    demo = start_demo(folder, "--amqp-port", str(port))
    line = demo.process.stdout.readline()
    check(f"amqp 127.0.0.1:{port}," in line, line + demo.log())
    if how == "pipe":
        demo.process.stdout.close()
    else:
        demo.signal(signal.Signals[how])
    expect_end(demo, 1, "Broken pipe" if how == "pipe" else "interrupted")


@pytest.mark.parametrize("flags", ["--data-dir=data", "--bind 127.0.0.2", "--config tarrymq.toml", "--leave-cluster",
                                   "--set-data-aside", "--etcd-user ann", "--cluster-node one"])
def test_flags_for_a_real_broker_are_refused(folder: str, flags: str) -> None:
    expect_end(start_demo(folder, *flags.split()), 2, re.split("[ =]", flags)[0] + " cannot be used with --demo")


def test_a_missing_directory_is_named(folder: str) -> None:
    expect_end(start_demo(folder, TMPDIR=f"{folder}/missing"), 2, "/missing: No such file or directory; set TMPDIR")


def test_a_small_disk_is_refused(folder: str) -> None:
    expect_end(start_demo(folder, "--disk-free-min-bytes", str(2 ** 50)), 2, "MiB are free; set TMPDIR")


def test_wrong_results_fail(folder: str) -> None:
    Path(folder, "definitions.json").write_text("""{"vhosts": [{"name": "/"}], "policies": [{"vhost": "/",
        "name": "short", "pattern": "^orders$", "definition": {"message-ttl": 0}}]}""")
    demo = start_demo(folder, "--load-definitions", f"{folder}/definitions.json")
    output = demo.process.stdout.read()
    expect_end(demo, 1, "the results are wrong")
    check("WRONG: " in output and "done" not in output, output)
