"""Follows docs/tutorial.md from start to end, with its files and commands, and compares the outputs that it shows.

The commands run on a terminal, as the reader's do. In an output, a line `...` stands for any lines.
"""
import contextlib
import os
import pty
import re
import subprocess
import sys
import termios
from pathlib import Path

import pytest

from examples import example, pages, redirected
from harness import BUILD, DEADLINE_S, Broker, Process, check, until

pytestmark = pytest.mark.details

VARYING = re.compile(r"\w+ ago|\d+-\d+-[0-9a-f]+-[0-9a-f]+|(?<=holds back )\d+")  # times, ids and a count
COLOURS = re.compile(r"\x1b\[[0-9;]*m")


def comparable(text: str) -> list[str]:
    return [" ".join(line.split()) for line in VARYING.sub("*", COLOURS.sub("", text)).splitlines()]


def matches(output: str, shown: str) -> bool:
    pattern = "".join(r"(?:.*\n)*" if line == "..." else re.escape(line) + "\n" for line in comparable(shown))
    return bool(re.fullmatch(pattern, "".join(line + "\n" for line in comparable(output))))


class Reader:
    """Has a home folder, a clone with the built programs, and two terminals."""

    def __init__(self, broker: Broker) -> None:
        self.home = Path(broker.dir)
        self.clone = self.home / "clone"
        (self.clone / "build").mkdir(parents=True)
        (self.clone / "build" / "release").symlink_to(BUILD)
        self.environment = {"HOME": broker.dir, "PYTHONUNBUFFERED": "1",
                            "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin",
                            "TARRYMQCTL_URI": f"http://guest:guest@127.0.0.1:{broker.http}"}
        self.worker = Process(self.home / "worker.log", self.environment)
        self.read = 0  # how much of the worker's output the earlier steps have explained

    def shell(self, commands: str) -> list[str]:
        return ["bash", "-ec", example("tutorial-setup") + commands]

    def types(self, commands: str) -> str:
        """The commands must succeed. One that asks a question gets no answer, and fails by the deadline."""
        screen, terminal = pty.openpty()
        termios.tcsetwinsize(terminal, (50, 120))
        with open(screen, "rb", buffering=0) as display:
            try:  # The outputs are smaller than the terminal's buffer.
                done = subprocess.run(self.shell(commands), cwd=self.clone, env=os.environ | self.environment,
                                      stdin=terminal, stdout=terminal, stderr=terminal, timeout=DEADLINE_S)
            finally:
                os.close(terminal)
            output = b""
            with contextlib.suppress(OSError):  # A terminal ends with EIO.
                while part := display.read(4096):
                    output += part
        check(done.returncode == 0, f"status {done.returncode} of {commands}{output.decode()}")
        return output.decode()

    def sees(self, commands: str, shown: str) -> None:
        output = self.types(commands)
        check(matches(output, shown), f"{commands}printed\n{output}and the page has\n{shown}")

    def sees_soon(self, commands: str, shown: str) -> None:
        """For commands that change nothing, and show what the worker has caused."""
        until(lambda: matches(self.types(commands), shown), lambda: f"{commands}prints\n{self.types(commands)}")

    def sees_the_worker(self, shown: str) -> None:
        def explained() -> str:
            news = self.worker.log(self.read)
            return news if news.endswith("\n") and matches(news, shown) else ""

        self.read += len(until(explained, lambda: f"the worker printed\n{self.worker.log(self.read)}and not\n{shown}"))

    def charged(self) -> list[int]:
        return sorted(map(int, re.findall(r"order (\d+), attempt \d+: charged\n", self.worker.log())))


def test_the_tutorial(broker: Broker) -> None:
    reader = Reader(broker.start())
    reader.sees(example("tutorial-publish"), example("tutorial-publish-output"))
    (reader.home / "tarrymq-tutorial" / "worker.py").write_text(redirected(broker, example("tutorial-worker")))
    reader.worker.spawn(reader.shell(example("tutorial-start")), cwd=reader.clone, start_new_session=True)
    try:
        reader.sees_the_worker(example("tutorial-start-worker"))
        reader.sees(example("tutorial-protect"), example("tutorial-protect-output"))

        reader.types(example("tutorial-retry"))
        reader.sees_the_worker(example("tutorial-retry-worker"))

        reader.types(example("tutorial-bad-input"))
        reader.sees_the_worker(example("tutorial-bad-input-worker"))
        reader.sees_soon(example("tutorial-list"), example("tutorial-list-output"))

        reader.sees(example("tutorial-outage"), "")
        reader.sees_the_worker(example("tutorial-outage-worker"))
        until(lambda: broker.api("queues/%2F/payments/flow")["breaker"]["state"] == "open", "the breaker opens")
        reader.sees_soon(example("tutorial-open"), example("tutorial-open-output"))
        check(reader.charged() == [1, 2], "a payment was charged during the outage")
        reader.types(example("tutorial-recover"))
        until(lambda: reader.charged() == [1, 2, *range(4, 24)], reader.worker.log, 3 * DEADLINE_S)
        reader.read = len(reader.worker.log())
        until(lambda: broker.api("queues/%2F/payments/flow")["breaker"]["state"] == "closed", "the breaker closes")

        reader.sees(example("tutorial-redrive"), example("tutorial-redrive-output"))
        reader.sees_the_worker(example("tutorial-redrive-worker"))
        check(reader.charged() == list(range(1, 24)), "not every order was charged exactly once")
    finally:
        reader.worker.end_group()
    reader.types(example("tutorial-clean-up"))
    left = [(queue["name"], queue["messages"]) for queue in broker.api("queues")]
    check(left == [("failed-messages", 0)] and not broker.api("retry-rules"), f"a rule or a queue is left: {left}")


def test_the_steps_are_followed_in_the_order_of_the_page() -> None:
    followed = re.findall(r'example\("([\w-]+)"\)', Path(__file__).read_text())
    assert followed == re.findall(r"<!-- example: (\S+) -->", pages(("docs/tutorial.md",)))
