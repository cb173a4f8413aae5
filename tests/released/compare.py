"""Runs a broker on a given data directory and counts the results of comparisons."""
import base64
import hashlib
import http.client
import json
import os
import signal
import subprocess
import sys
import time
import urllib.parse
from typing import Any, Callable

import pika

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "support"))
from ports import free_port  # noqa: E402
from process import end_with_parent  # noqa: E402

Object = dict[str, Any]  # a JSON object


def quote(text: object) -> str:
    return urllib.parse.quote(str(text), safe="")


def listens(pid: int, port: int) -> bool:
    """Reports whether this process listens on the port. Another process may have taken the port first."""
    own = set()
    for fd in os.listdir(f"/proc/{pid}/fd"):
        try:
            own.add(os.readlink(f"/proc/{pid}/fd/{fd}"))
        except OSError:
            pass
    with open("/proc/net/tcp") as table:
        lines = [line.split() for line in table][1:]
    return any(f[3] == "0A" and int(f[1].split(":")[1], 16) == port and f"socket:[{f[9]}]" in own for f in lines)


class Broker:
    def __init__(self, bin_dir: str, data: str, *flags: str) -> None:
        self.bin_dir, self.data, self.flags = os.path.abspath(bin_dir), data, flags
        self.log = data + ".log"
        for _ in range(3):
            if self.try_start():
                return
        raise RuntimeError("the broker did not start: " + self.log_end())

    def try_start(self) -> bool:
        self.amqp, self.http, self.metrics = free_port(), free_port(), free_port()
        ports = ["--amqp-port", self.amqp, "--http-port", self.http, "--metrics-port", self.metrics]
        # A relative path keeps this machine's directory names out of the fixtures.
        command = [self.bin_dir + "/tarrymq", "--data-dir", os.path.basename(self.data), *map(str, ports), *self.flags]
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(
                command, cwd=os.path.dirname(self.data), stdout=log, stderr=log, preexec_fn=end_with_parent
            )
        for _ in range(1200):
            if self.process.poll() is not None:
                return False
            if all(listens(self.process.pid, port) for port in (self.amqp, self.http, self.metrics)):
                return True
            time.sleep(0.05)
        self.stop(signal.SIGKILL)
        return False

    def time_of_day(self, broker_ms: int) -> int:
        """Converts a stored instant to what the API shows, by the offset that the broker wrote at its start."""
        with open(self.data + "/clock") as file:
            return broker_ms - round(int(file.read().split()[2]) / 10**6)

    def log_end(self) -> str:
        with open(self.log) as log:
            return " / ".join(log.read().splitlines()[-3:])

    def stop(self, how: int = signal.SIGTERM) -> int:
        if self.process.poll() is None:
            self.process.send_signal(how)
        return self.process.wait(30)

    def __enter__(self) -> "Broker":
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def connect(self, vhost: str = "/", user: str = "guest", password: str = "guest") -> pika.BlockingConnection:
        login = pika.PlainCredentials(user, password)
        return pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", self.amqp, vhost, login, heartbeat=0))

    def ask(
        self, method: str, path: str, body: Any = None, port: int | None = None, login: str = "guest:guest"
    ) -> tuple[int, Any]:
        """Sends an HTTP request. Returns the status and the body, which is decoded if it is JSON."""
        link = http.client.HTTPConnection("127.0.0.1", port or self.http, timeout=20)
        headers = {"Authorization": "Basic " + base64.b64encode(login.encode()).decode()}
        link.request(method, path, None if body is None else json.dumps(body), headers)
        answer = link.getresponse()
        text = answer.read().decode()
        link.close()
        return answer.status, json.loads(text) if "json" in (answer.getheader("Content-Type") or "") and text else text

    def ctl(self, *arguments: str, uri: str = "", text: str = "") -> subprocess.CompletedProcess[str]:
        uri = uri or f"http://guest:guest@127.0.0.1:{self.http}"
        return subprocess.run(
            [self.bin_dir + "/tarrymqctl", "--uri", uri, *arguments],
            input=text,
            timeout=30,
            capture_output=True,
            text=True,
        )


class Report:
    def __init__(self) -> None:
        self.passed = self.failed = 0

    def that(self, holds: object, what: str, detail: object = "") -> bool:
        if holds:
            self.passed += 1
        else:
            self.failed += 1
            print(f"  mismatch: {what}" + (f": {detail}" if detail != "" else ""), flush=True)
        return bool(holds)

    def same(self, expected: Any, found: Any, what: str) -> bool:
        return self.that(not (lack := lacks(expected, found)), what, lack)


def lacks(expected: Any, found: Any, where: str = "") -> str:
    """Describes the first part of `expected` that `found` lacks. Returns "" if it lacks nothing."""
    if isinstance(expected, dict) and isinstance(found, dict):
        for key, value in expected.items():
            if key not in found:
                return f"{where}.{key} is gone (was {str(value)[:80]})"
            if lack := lacks(value, found[key], f"{where}.{key}"):
                return lack
        return ""
    if isinstance(expected, list) and isinstance(found, list) and len(expected) == len(found):
        return next(
            (lack for i, (e, f) in enumerate(zip(expected, found)) if (lack := lacks(e, f, f"{where}[{i}]"))), ""
        )
    same = expected == found and isinstance(expected, bool) == isinstance(found, bool)
    return "" if same else f"{where} was {str(expected)[:120]}, is {str(found)[:120]}"


def digest(body: bytes) -> str:
    return f"{len(body)}:{hashlib.sha256(body).hexdigest()[:20]}"


def until(condition: Callable[[], Any], seconds: float = 60) -> Any:
    end = time.monotonic() + seconds
    while not (result := condition()) and time.monotonic() < end:
        time.sleep(0.1)
    return result


def set_clock(data: str, now_ms: int) -> None:
    """Sets the broker time of the next start, so that the fixture's delayed messages still wait on any date."""
    line = f"tarrymq-clock 3 {now_ms * 10**6 - time.time_ns()} {now_ms * 10**6} 0 - "
    checksum = 2166136261
    for byte in line.encode():
        checksum = (checksum ^ byte) * 16777619 % 2**32
    with open(data + "/clock", "w") as file:
        file.write(f"{line}{checksum:08x}\n")
