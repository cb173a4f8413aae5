"""A broker of a test's own, on free ports, with a data directory that outlives its restarts."""
import contextlib
import os
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Any, Mapping

from .checks import DEADLINE_S, Fail, is_readable
from .http_client import Http, Response
from .ports import free_ports
from .process import Process

ROOT = str(Path(__file__).resolve().parents[2])
PROGRAM = os.path.abspath(os.environ.get("TARRYMQ") or os.path.join(ROOT, "build", "release", "tarrymq"))
BUILD = os.path.dirname(PROGRAM)
CTL, PERF, DUMP = (os.path.join(BUILD, name) for name in ("tarrymqctl", "tarrymqperf", "tarrymq-dump"))


class DidNotStart(Fail):
    pass


class Broker(Process):
    """As a context it is started on entry and ended on exit. Without a directory, it has a temporary one."""

    def __init__(self, directory: str | Path | None = None, *flags: str, program: str = PROGRAM,
                 environment: Mapping[str, str] | None = None) -> None:
        self.owns_dir = directory is None
        self.dir = str(directory or tempfile.mkdtemp(prefix="tarrymq-test-"))
        super().__init__(os.path.join(self.dir, "broker.log"), environment)
        self.program, self.flags = program, list(flags)
        self.data = os.path.join(self.dir, "data")
        self.host = "127.0.0.1"
        self.amqp, self.http = free_ports(2)
        self.ready_line = ""

    @property
    def url(self) -> str:
        return f"amqp://guest:guest@{self.host}:{self.amqp}/%2F"

    def command(self) -> list[object]:
        return [self.program, "--data-dir", self.data, "--amqp-port", self.amqp, "--http-port", self.http, *self.flags]

    def start(self, seconds: float = DEADLINE_S, **popen: Any) -> "Broker":
        """Returns once clients may connect. `broker.spawn(broker.command())` starts it without waiting."""
        self.spawn(self.command(), stdout=subprocess.PIPE, **popen)
        self.ready_line = self.process.stdout.readline().decode() if is_readable(self.process.stdout, seconds) else ""
        if " ready: " not in self.ready_line:
            if is_readable(self.process.stdout):   # It has closed its output, so it is about to exit.
                self.wait()
            self.kill()
            raise DidNotStart(f"the broker did not start (status {self.process.returncode}): {self.log_end()}")
        return self

    def refused_start(self) -> str:
        """Checks that the broker refuses to start, and returns its log."""
        try:
            self.start()
        except DidNotStart:
            if self.process.returncode != 2:
                raise
            return self.log()
        self.kill()
        raise Fail("the broker started")

    def end(self) -> None:
        super().end()
        if self.owns_dir:
            shutil.rmtree(self.dir, ignore_errors=True)

    def __enter__(self) -> "Broker":
        try:
            return self.start()
        except BaseException:
            self.end()
            raise

    def __exit__(self, *_: object) -> None:
        self.end()

    def request(self, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None,
                **options: Any) -> Response:
        """Sends one request on a connection of its own. The options are those of Http."""
        return Http(self.http, host=self.host, **options).request(method, path, body, headers)

    def api(self, path: str, body: object = None, method: str | None = None) -> Any:
        return Http(self.http, host=self.host).api(path, body, method)

    def unread_bytes(self, port: int = 0) -> int:
        """Returns what clients have sent and the broker has not read yet, by default on its AMQP port."""
        rows = [line.split() for line in Path(f"/proc/{self.pid}/net/tcp").read_text().splitlines()[1:]]
        return sum(int(row[4].split(":")[1], 16) for row in rows
                   if int(row[1].split(":")[1], 16) == (port or self.amqp) and row[3] != "0A")   # 0A is the listener.

    def files(self) -> int:
        return sum(len(names) for _, _, names in os.walk(self.data))

    def disk_mib(self) -> float:
        blocks = 0
        for folder, _, names in os.walk(self.data):
            for name in names:
                with contextlib.suppress(OSError):   # The broker has removed it meanwhile.
                    blocks += os.stat(os.path.join(folder, name)).st_blocks
        return blocks / 2048
