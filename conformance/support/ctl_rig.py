"""Runs tarrymqctl against a test's own broker, through pipes or on a pseudo-terminal."""
import contextlib
import fcntl
import json
import os
import struct
import subprocess
import termios
from typing import Any

import pika
from harness import CTL, DEADLINE_S, Broker, check, is_readable, until

WELL, REFUSED, USAGE, UNREACHABLE, FORBIDDEN, NOT_FOUND = range(6)


class Rig:
    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.environment = dict(os.environ, TARRYMQCTL_URI=f"http://guest:guest@127.0.0.1:{broker.http}", LC_ALL="C")
        self.opened: list[Any] = []

    def __enter__(self) -> "Rig":
        return self

    def __exit__(self, *_: object) -> None:
        for connection in self.opened:
            with contextlib.suppress(pika.exceptions.AMQPError):   # The broker has closed it.
                connection.close()

    def run(self, *words: str, status: int = WELL, stdin: bytes = b"") -> tuple[str, str]:
        """Returns the output and the errors of a command that must end with this status."""
        done = subprocess.run([CTL, *words], input=stdin, capture_output=True, env=self.environment, timeout=DEADLINE_S)
        out, err = done.stdout.decode(), done.stderr.decode()
        check(done.returncode == status, f"{words}: status {done.returncode}, expected {status}: {out} {err}")
        return out, err

    def json(self, *words: str) -> Any:
        return json.loads(self.run("--format", "json", *words)[0])

    def api(self, method: str, path: str, body: object = None) -> Any:
        return self.broker.api(path, body, method)

    def connect(self, vhost: str, user: str = "guest") -> Any:
        """Opens a connection with one channel. Each user's password is its name."""
        connection = pika.BlockingConnection(pika.ConnectionParameters(
            "127.0.0.1", self.broker.amqp, vhost, pika.PlainCredentials(user, user), heartbeat=0))
        self.opened.append(connection)
        connection.channel()
        return connection


def contains(text: str, *parts: str) -> None:
    for part in parts:
        check(part in text, f"{part!r} is not in: {text}")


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
        while is_readable(self.master):
            self.shown += os.read(self.master, 65536)
        return self.shown.decode(errors="replace").replace("\r\n", "\n")

    def expect(self, text: str, times: int = 1) -> None:
        def ended() -> bool:
            return self.process.poll() is not None
        until(lambda: self.screen().count(text) >= times or ended(), f"the terminal shows {text!r}")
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
        until(ended, "the command ends")
        check(self.process.returncode == status, f"status {self.process.returncode}, not {status}: {self.screen()}")
        return self.screen()
