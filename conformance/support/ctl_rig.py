"""Runs tarrymqctl against a test's own broker, through pipes or on a pseudo-terminal."""
import base64
import fcntl
import json
import os
import select
import struct
import subprocess
import termios
import time
import urllib.request
from typing import Any, Callable

import pika
from broker import DEADLINE_S, PROGRAM, Broker
from report import check

CTL = os.environ.get("TARRYMQCTL") or os.path.join(os.path.dirname(PROGRAM), "tarrymqctl")
WELL, REFUSED, USAGE, UNREACHABLE, FORBIDDEN, NOT_FOUND = range(6)


def wait_until(what: str, holds: Callable[[], object]) -> None:
    end = time.monotonic() + DEADLINE_S
    while not holds():
        check(time.monotonic() < end, "timed out waiting until " + what)
        select.select([], [], [], 0.01)


class Rig:
    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.environment = {k: v for k, v in os.environ.items() if not k.startswith("TARRYMQCTL_")}
        self.environment.update(TARRYMQCTL_URI=f"http://guest:guest@127.0.0.1:{broker.http}", LC_ALL="C")

    def run(self, *words: str, status: int = WELL, stdin: bytes = b"") -> tuple[str, str]:
        """Returns the output and the errors of a command that must end with this status."""
        done = subprocess.run([CTL, *words], input=stdin, capture_output=True, env=self.environment, timeout=DEADLINE_S)
        out, err = done.stdout.decode(), done.stderr.decode()
        check(done.returncode == status, f"{words}: status {done.returncode}, expected {status}: {out} {err}")
        return out, err

    def json(self, *words: str) -> Any:
        return json.loads(self.run("--format", "json", *words)[0])

    def api(self, method: str, path: str, body: object = None) -> Any:
        request = urllib.request.Request(
            f"http://127.0.0.1:{self.broker.http}/api/{path}", None if body is None else json.dumps(body).encode(),
            {"Authorization": "Basic " + base64.b64encode(b"guest:guest").decode(), "Content-Type": "application/json"},
            method=method)
        with urllib.request.urlopen(request, timeout=DEADLINE_S) as response:
            return json.loads(response.read() or "null")

    def connect(self, vhost: str, user: str = "guest") -> Any:
        """Opens a connection with one channel. Each user's password is its name."""
        connection = pika.BlockingConnection(pika.ConnectionParameters(
            "127.0.0.1", self.broker.amqp, vhost, pika.PlainCredentials(user, user), heartbeat=0))
        connection.channel()
        return connection


def is_open(connection: Any) -> bool:
    try:
        connection.channel().close()
        return True
    except pika.exceptions.AMQPError:
        return False


class Terminal:
    """A command on a pseudo-terminal. `streams` can redirect its stdin, stdout or stderr elsewhere."""

    def __init__(self, rig: Rig, *words: str, columns: int = 80, **streams: Any) -> None:
        self.master, self.slave = os.openpty()
        fcntl.ioctl(self.slave, termios.TIOCSWINSZ, struct.pack("HHHH", 24, columns, 0, 0))
        self.shown = b""
        streams = {"stdin": self.slave, "stdout": self.slave, "stderr": self.slave, **streams}
        self.process = subprocess.Popen([CTL, *words], env=rig.environment, start_new_session=True,
                                        preexec_fn=lambda: fcntl.ioctl(self.slave, termios.TIOCSCTTY, 0), **streams)

    def __enter__(self) -> "Terminal":
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self.master)
        os.close(self.slave)

    def screen(self) -> str:
        while select.select([self.master], [], [], 0)[0]:
            self.shown += os.read(self.master, 65536)
        return self.shown.decode(errors="replace").replace("\r\n", "\n")

    def expect(self, text: str, times: int = 1) -> None:
        def ended() -> bool:
            return self.process.poll() is not None
        wait_until(f"the terminal shows {text!r}", lambda: self.screen().count(text) >= times or ended())
        check(self.screen().count(text) >= times, f"the terminal lacks {text!r}: {self.screen()}")

    def type(self, text: str) -> None:
        os.write(self.master, text.encode())

    def echoes(self) -> bool:
        return bool(termios.tcgetattr(self.slave)[3] & termios.ECHO)

    def finish(self, status: int = WELL) -> str:
        """Waits for the command to end with this status, and returns all that the terminal showed."""
        def ended() -> bool:
            self.screen()
            return self.process.poll() is not None
        wait_until("the command ends", ended)
        check(self.process.returncode == status, f"status {self.process.returncode}, not {status}: {self.screen()}")
        return self.screen()
