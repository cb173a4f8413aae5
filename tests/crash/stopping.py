"""Stops tools/run in several ways, and interrupts the broker's start.

    tools/test tests/crash/stopping.py [-k NAME]

tools/run works in a temporary tree, in which stubs replace the setup and the build.
"""
import contextlib
import json
import os
import pathlib
import pty
import shutil
import signal
import subprocess
from typing import Callable, Iterator

import pytest

from harness import DEADLINE_S, ROOT, Broker, Process, cases, check, until
from harness.client import connect
from harness.shims import faulty_disk

pytestmark = pytest.mark.faults

MESSAGES = 2000


class Terminal(Process):
    """Runs a command in the foreground of a new pseudo-terminal."""

    def __init__(self, command: list[str], environment: dict[str, str]) -> None:
        super().__init__(os.devnull, environment)
        master, slave = pty.openpty()
        os.set_blocking(master, False)
        self.master, self.text = open(master, "r+b", buffering=0), ""
        # A test that runs in the background inherits an ignored SIGINT, which a shell cannot trap.
        self.spawn(["env", "--default-signal", "setsid", "--ctty", *command], stdin=slave, stdout=slave, stderr=slave)
        os.close(slave)

    def shows(self, text: str) -> bool:
        with contextlib.suppress(OSError, ValueError):
            while chunk := self.master.read(65536):
                self.text += chunk.decode(errors="replace")
        return text in self.text

    def ctrl_c(self) -> None:
        self.master.write(b"\x03")

    def expect_success(self) -> None:
        status = self.process.wait(DEADLINE_S)
        self.shows("")
        check(status == 0, f"the exit status is {status}: {self.text[-300:]}")


@contextlib.contextmanager
def tools_run(broker: Broker, *flags: str, build: str = "") -> Iterator[Terminal]:
    root = pathlib.Path(broker.dir)
    (root / "build/release").mkdir(parents=True)
    (root / "build/release/tarrymq").symlink_to(broker.program)
    (root / "tools").mkdir()
    shutil.copy(f"{ROOT}/tools/run", root / "tools")
    for name, script in ("setup", ""), ("build", build):
        (root / "tools" / name).write_text(f"#!/bin/sh\n{script}\n")
        (root / "tools" / name).chmod(0o755)
    command = [f"{root}/tools/run", "--amqp-port", str(broker.amqp), "--http-port", str(broker.http), *flags]
    terminal = Terminal(command, broker.environment)
    try:
        yield terminal
    finally:
        terminal.end()
        terminal.end_group()
        terminal.master.close()


def keeps_messages(stop: Callable[[Terminal], None], killed: bool = False) -> Callable[[Broker], None]:
    def case(broker: Broker) -> None:
        # The client never answers connection.close, so a stray second signal has time to cut the stop short.
        with tools_run(broker, "--goodbye-timeout-ms", "300") as terminal:
            until(lambda: terminal.shows("Ctrl-C"), "tools/run does not print its welcome")
            wire = connect(broker)
            wire.declare(1, "q")
            for _ in range(MESSAGES):
                wire.publish(1, "", "q", b"unconfirmed")
            wire.depth(1, "q")
            stop(terminal)
            if killed:
                subprocess.run(["flock", broker.data + "/lock", "true"], check=True, timeout=DEADLINE_S)
            else:
                terminal.expect_success()
        with open(broker.data + "/inventory") as inventory:
            check("definitions ?" not in inventory.read(), "the stop was not clean")
        depth = connect(broker.start()).depth(1, "q")
        check(depth == MESSAGES, f"{depth} of {MESSAGES} messages are left")

    return case


def second_ctrl_c(broker: Broker) -> None:
    with tools_run(broker, "--goodbye-timeout-ms", "600000") as terminal:
        until(lambda: terminal.shows("Ctrl-C"), "tools/run does not print its welcome")
        wire = connect(broker)

        def ended() -> bool:
            terminal.process.send_signal(signal.SIGINT)
            return terminal.process.poll() is not None

        until(ended, "repeating Ctrl-C does not end the stop", pause_s=0.02)
        check(terminal.process.returncode == 1, f"the exit status is {terminal.process.returncode}")
        wire.close()


def during_build(broker: Broker) -> None:
    with tools_run(broker, build="exec 9>building; flock 9; touch begun; exec sleep 600") as terminal:
        until(lambda: os.path.exists(broker.dir + "/begun"), "the build does not begin")
        terminal.ctrl_c()
        terminal.expect_success()
        subprocess.run(["flock", broker.dir + "/building", "true"], check=True, timeout=DEADLINE_S)
        check(not os.path.exists(broker.data), "the broker was started")


def during_background_build(broker: Broker) -> None:
    build = '[ "$1" = tarrymq ] && exit; exec 9>building; flock 9; touch begun; exec sleep 600'
    with tools_run(broker, build=build) as terminal:
        until(lambda: terminal.shows("Ctrl-C"), "the broker waits for the build of the other programs")
        until(lambda: os.path.exists(broker.dir + "/begun"), "the build does not begin")
        terminal.ctrl_c()
        terminal.expect_success()
        check(subprocess.run(["flock", "--nonblock", broker.dir + "/building", "true"]).returncode == 0,
              "the build outlives the script")


def during_demo(broker: Broker) -> None:
    broker.environment["TMPDIR"] = broker.dir
    with tools_run(broker, "--demo") as terminal:
        until(lambda: terminal.shows("real delay"), "the demo does not begin")
        terminal.ctrl_c()
        check(terminal.process.wait(DEADLINE_S) == 1, "the demo's exit status is not passed on")
        check(not list(pathlib.Path(broker.dir).glob("tarrymq-demo-*")), "the demo's data is left")


def refused_start(broker: Broker) -> None:
    with tools_run(broker, "--no-such-flag") as terminal:
        check(terminal.process.wait(DEADLINE_S) == 2, "the broker's exit status is not passed on")


def interrupted_import(broker: Broker, hanging_read: bool) -> None:
    """The definitions come through a pipe, so the test decides how far the start gets."""
    wire = connect(broker.start())
    wire.declare(1, "q")
    wire.publish(1, "", "q", b"kept")
    wire.depth(1, "q")
    wire.close()
    broker.stop()
    pipe = broker.dir + "/definitions"
    os.mkfifo(pipe)
    broker.environment = faulty_disk(broker, "W")

    def open_pipe() -> int:
        with contextlib.suppress(OSError):
            return os.open(pipe, os.O_WRONLY | os.O_NONBLOCK)
        return 0

    with tools_run(broker, "--load-definitions", pipe, "--shutdown-timeout-ms", "600000") as terminal:
        with open(until(open_pipe, "the broker does not read the definitions"), "w") as writer:
            if not hanging_read:
                json.dump({"queues": [{"vhost": "/", "name": "new", "durable": True}]}, writer)
                writer.close()
                until(lambda: terminal.shows("Input/output error"), "the disk does not fail")
            terminal.ctrl_c()
            terminal.expect_success()
        check(terminal.shows("the start was interrupted"), "the log does not mention the interruption")
    broker.environment = {}
    check(connect(broker.start()).depth(1, "q") == 1, "the message is lost")


def interrupted_recovery(broker: Broker) -> None:
    def pending_signal() -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
        os.kill(os.getpid(), signal.SIGTERM)

    command = [broker.program, "--data-dir", broker.data, "--amqp-port", str(broker.amqp), "--http-port", "0"]
    for _ in "a new data directory", "one with a queue":
        run = subprocess.run(command, preexec_fn=pending_signal, capture_output=True, text=True, timeout=DEADLINE_S)
        check(run.returncode == 0 and "the start was interrupted" in run.stderr and not run.stdout, str(run))
        connect(broker.start()).declare(1, "q")
        check(broker.stop() == 0, "the stop failed")


CASES: dict[str, Callable[[Broker], None]] = {
    "Ctrl-C": keeps_messages(Terminal.ctrl_c),
    "SIGTERM to the script": keeps_messages(lambda terminal: terminal.process.terminate()),
    "SIGTERM to the group": keeps_messages(lambda terminal: os.killpg(terminal.process.pid, signal.SIGTERM)),
    "a closed terminal": keeps_messages(lambda terminal: terminal.master.close()),
    "SIGKILL to the script": keeps_messages(lambda terminal: terminal.process.kill(), killed=True),
    "a later Ctrl-C cuts the stop short": second_ctrl_c,
    "Ctrl-C during the build": during_build,
    "Ctrl-C during the build of the other programs": during_background_build,
    "a refused start": refused_start,
    "Ctrl-C during the demo": during_demo,
    "a start that hangs in a read": lambda broker: interrupted_import(broker, True),
    "a start that waits for a failing disk": lambda broker: interrupted_import(broker, False),
    "a signal before the queues are opened": interrupted_recovery,
}


@cases(CASES, marks={"a signal before the queues are opened": pytest.mark.core})
def test(case, broker):
    case(broker)
