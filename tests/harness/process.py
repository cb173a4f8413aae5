"""A server or worker that a test starts, signals and measures through Linux's /proc."""
import contextlib
import ctypes
import os
import re
import resource
import signal
import subprocess
from pathlib import Path
from typing import Any, Callable, Mapping, Sequence

from .checks import DEADLINE_S, check, until

PR_SET_PDEATHSIG = 1
prctl = ctypes.CDLL(None).prctl

# The processes of the current case and of its module's fixtures. A failure shows the ends of their logs.
started: list["Process"] = []


def end_with_parent() -> None:
    """Called in a child, makes the kernel kill it when the thread that started it ends."""
    prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


class Process:
    """Start it from a thread that outlives it. Each start appends to the same log."""

    def __init__(self, log_path: str | Path, environment: Mapping[str, str] | None = None) -> None:
        self.log_path = str(log_path)
        self.process: Any = None   # the subprocess.Popen of the last start
        # These apply to the next start.
        self.environment = dict(environment or {})   # added to that of the tests
        self.limits: dict[int, int] = {}             # the soft and hard limit for each resource.RLIMIT_*
        self.before_exec: Callable[[], object] | None = None
        self.wrapper: list[str] = []                 # a command that executes the real one, such as nsenter

    def spawn(self, command: Sequence[object], **popen: Any) -> None:
        def prepare() -> None:
            end_with_parent()
            if self.before_exec:
                self.before_exec()
            for which, value in self.limits.items():
                resource.setrlimit(which, (value, value))

        check(not self.running(), f"{command[0]} is running already")
        with open(self.log_path, "ab") as log:
            popen = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log,
                     "env": {**os.environ, **self.environment}, **popen}
            self.process = subprocess.Popen([*self.wrapper, *map(str, command)], preexec_fn=prepare, **popen)
        if self not in started:
            started.append(self)

    @property
    def pid(self) -> int:
        return int(self.process.pid)

    def running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def signal(self, number: int) -> None:
        self.process.send_signal(number)

    def wait(self, seconds: float = DEADLINE_S) -> int:
        """Returns the exit status. A process that does not end in time is killed, and the case fails."""
        try:
            return int(self.process.wait(seconds))
        except subprocess.TimeoutExpired:
            self.kill()
            raise

    def stop(self, seconds: float = DEADLINE_S) -> int:
        self.signal(signal.SIGTERM)
        return self.wait(seconds)

    def kill(self) -> str:
        """Returns "" if the kill ended the process, and otherwise says how it had ended before."""
        self.signal(signal.SIGKILL)
        status = self.process.wait()
        return "" if status == -signal.SIGKILL else f"it ended by itself with status {status}: {self.log()[-2000:]}"

    def end(self) -> None:
        if self.running():
            self.kill()

    def end_group(self) -> None:
        """Kills a process that was spawned with start_new_session, and all that it has started."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.pid, signal.SIGKILL)
        self.process.wait()

    def log(self, start: int = 0) -> str:
        """Returns the log from this byte on."""
        with contextlib.suppress(FileNotFoundError), open(self.log_path, "rb") as file:
            file.seek(start)
            return file.read().decode(errors="replace")
        return ""

    def log_end(self, lines: int = 20) -> str:
        """A sanitizer's report comes whole, because its first lines matter most and it may never occur again."""
        log = self.log()
        report = re.search(r"(WARNING|ERROR): \w+Sanitizer", log)
        return log[report.start():] if report else "".join(log.splitlines(keepends=True)[-lines:])

    def log_count(self, pattern: str) -> int:
        return len(re.findall(pattern, self.log()))

    def logged(self, pattern: str, count: int = 1) -> None:
        """Waits until the log has the pattern this many times."""
        until(lambda: self.log_count(pattern) >= count, f"the log has no {pattern!r}")

    def status(self, key: str) -> int:
        found = re.search(rf"^{key}:\s+(\d+)", Path(f"/proc/{self.pid}/status").read_text(), re.M)
        return int(found[1]) if found else 0

    def rss_mib(self) -> float:
        return self.status("VmRSS") / 1024

    def peak_mib(self) -> float:
        return self.status("VmHWM") / 1024

    def threads(self) -> int:
        return self.status("Threads")

    def descriptors(self) -> int:
        return len(os.listdir(f"/proc/{self.pid}/fd"))

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(") ")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
