"""The processes of a test cluster: members of etcd and nodes of the broker."""
import base64
import glob
import http.client
import json
import os
import random
import shutil
import signal
import subprocess
import time
import uuid
from pathlib import Path
from typing import Any, Callable, Optional, TypeVar

from broker_cases import TESTS, Skip, check
from network import Host, Network, is_isolated
from ports import free_port, free_ports
from power_cut import UnsyncedWrites

DEADLINE_S = 90
GUEST = "Basic Z3Vlc3Q6Z3Vlc3Q="
NO_ANSWER = 0
# The user's settings and proxies must not reach the test's programs.
ENVIRONMENT = {name: value for name, value in os.environ.items()
               if not name.startswith(("TARRYMQ", "ETCD")) and not name.lower().endswith("_proxy")}

T = TypeVar("T")


def wait_for(condition: Callable[[], Optional[T]], what: str, seconds: float = DEADLINE_S) -> T:
    """Returns the condition's first true result."""
    began = time.monotonic()
    while not (result := condition()):
        waited = time.monotonic() - began
        check(waited < seconds, f"waited {seconds} s in vain until {what}")
        time.sleep(min(0.25, 0.02 + waited / 20))
    return result


def send(address: str, port: int, method: str, path: str, body: object = None, authorization: str = "",
         timeout: float = DEADLINE_S) -> tuple[int, Any]:
    """Returns the status and the body, decoded if it is JSON, or NO_ANSWER and the error."""
    connection = http.client.HTTPConnection(address, port, timeout=timeout)
    headers = {"Content-Type": "application/json", **({"Authorization": authorization} if authorization else {})}
    try:
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        reply = connection.getresponse()
        text = reply.read().decode()
        return reply.status, json.loads(text) if text and "json" in reply.getheader("Content-Type", "") else text
    except (OSError, http.client.HTTPException) as error:
        return NO_ANSWER, repr(error)
    finally:
        connection.close()


class Server:
    """Start it only from the main thread, because it is killed when the thread that started it ends."""

    def __init__(self, name: str, top: Path, host: Host) -> None:
        self.name, self.host, self.dir = name, host, top / name
        self.data, self.log_path = self.dir / "data", self.dir / "log"
        self.dir.mkdir()
        self.log_path.touch()
        self.process: Optional[subprocess.Popen[bytes]] = None   # None unless the server is meant to run
        self.paused = False

    def __repr__(self) -> str:
        return self.name

    @property
    def pid(self) -> int:
        assert self.process, f"{self} is not running"
        return self.process.pid

    def spawn(self, command: list[str]) -> None:
        check(not self.process, f"{self} is running already")
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen([*self.host.enter, "setpriv", "--pdeathsig", "KILL", *command],
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=ENVIRONMENT)

    def log(self, start: int = 0) -> str:
        with open(self.log_path, "rb") as file:
            file.seek(start)
            return file.read().decode(errors="replace")

    def check_alive(self) -> None:
        if self.process and self.process.poll() is not None:
            raise AssertionError(f"{self} ended by itself with status {self.process.returncode}: {self.log()[-600:]}")

    def wait_for_exit(self) -> int:
        assert self.process
        status = self.process.wait(DEADLINE_S)
        self.process, self.paused = None, False
        return status

    def kill(self) -> None:
        self.check_alive()
        os.kill(self.pid, signal.SIGKILL)
        self.wait_for_exit()

    def stop(self) -> None:
        self.check_alive()
        os.kill(self.pid, signal.SIGTERM)
        status = self.wait_for_exit()
        check(status == 0, f"{self} stopped with status {status}")

    def pause(self) -> None:
        def has_stopped(thread: Path) -> bool:
            try:
                return (thread / "stat").read_text().rpartition(") ")[2][0] in "TZX"
            except (FileNotFoundError, ProcessLookupError):   # It has ended since it was listed.
                return True

        os.kill(self.pid, signal.SIGSTOP)
        self.paused = True
        wait_for(lambda: all(map(has_stopped, Path(f"/proc/{self.pid}/task").iterdir())), f"{self} is paused")

    def resume(self) -> None:
        os.kill(self.pid, signal.SIGCONT)
        self.paused = False

    def empty_disk(self) -> None:
        shutil.rmtree(self.data)

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(") ")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class EtcdMember(Server):
    def __init__(self, name: str, top: Path, host: Host) -> None:
        super().__init__(name, top, host)
        self.port = free_port()
        self.url, self.peer_url = f"http://{host.address}:{self.port}", f"http://{host.address}:{free_port()}"
        self.peers = ""

    def start(self) -> None:
        self.spawn(["etcd", "--name", self.name, "--data-dir", str(self.data), "--initial-cluster", self.peers,
                    "--listen-client-urls", self.url, "--advertise-client-urls", self.url,
                    "--listen-peer-urls", self.peer_url, "--initial-advertise-peer-urls", self.peer_url])

    def call(self, path: str, body: object) -> Any:
        """Returns the answer, or None after an error."""
        status, answer = send(self.host.address, self.port, "POST", "/v3/" + path, body, timeout=10)
        return answer if status == 200 else None

    def leads(self) -> bool:
        status = self.call("maintenance/status", {})
        return bool(status and status.get("leader") == status["header"]["member_id"])


class Etcd:
    def __init__(self, top: Path, network: Network, size: int) -> None:
        if not shutil.which("etcd"):
            raise Skip("etcd is not installed (package etcd-server)")
        self.members = [EtcdMember(f"etcd{number + 1}", top, network.add_host()) for number in range(size)]
        for member in self.members:
            member.peers = ",".join(f"{each.name}={each.peer_url}" for each in self.members)
        self.hosts = [member.host for member in self.members]
        self.endpoints = ",".join(member.url for member in self.members)

    def start(self) -> None:
        """Starts the members that are not running, and returns when etcd answers."""
        for member in self.members:
            if not member.process:
                member.start()
        wait_for(lambda: self.read("state") is not None, "etcd answers")

    def kill(self) -> None:
        for member in self.members:
            if member.process:
                member.kill()

    def leader(self) -> EtcdMember:
        return wait_for(lambda: [member for member in self.members if member.leads()], "etcd has a leader")[0]

    def read(self, key: str) -> Any:
        """Returns the value of one of the cluster's keys, {} if it does not exist, and None without an answer."""
        for member in self.members:
            member.check_alive()
            request = {"key": base64.b64encode(f"/tarrymq/tarrymq/{key}".encode()).decode()}
            if member.process and not member.paused and (answer := member.call("kv/range", request)):
                return json.loads(base64.b64decode(answer["kvs"][0]["value"])) if "kvs" in answer else {}
        return None


class Node(Server):
    def __init__(self, name: str, top: Path, host: Host, binary: Path) -> None:
        super().__init__(name, top, host)
        self.binary = binary
        self.amqp_port, self.http_port, self.metrics_port, self.cluster_port = free_ports(4)
        self.settings: dict[str, object] = {
            "data_dir": self.data, "bind": host.address, "amqp_port": self.amqp_port, "http_port": self.http_port,
            "metrics_port": self.metrics_port, "default_user_loopback_only": "false"}
        self.cluster_settings: dict[str, object] = {}
        self.libraries: list[str] = []
        self.variables: dict[str, object] = {}
        self.unsynced: Optional[UnsyncedWrites] = None
        self.log_start = 0   # where the lines of the present run begin

    def command(self, *flags: str, alone: bool = False) -> list[str]:
        settings = self.settings if alone else self.settings | self.cluster_settings
        command = [str(self.binary), *(f"--{name.replace('_', '-')}={value}" for name, value in settings.items())]
        variables = self.variables | {"LD_PRELOAD": ":".join(self.libraries)}
        command = ["env", *(f"{name}={value}" for name, value in variables.items()), *command, *flags]
        if (self.dir / "boot_id").exists():
            script = 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"'
            return ["unshare", "--mount", "sh", "-c", script, str(self.dir / "boot_id"), *command]
        return command

    def launch(self, *flags: str, alone: bool = False) -> None:
        """Starts the process and returns at once. With `alone`, it gets no cluster settings."""
        if self.unsynced:
            self.unsynced.shorten()
        self.log_start = self.log_path.stat().st_size
        self.spawn(self.command(*flags, alone=alone))

    def wait_until_ready(self) -> None:
        def is_ready() -> bool:
            self.check_alive()
            return " ready: " in self.log(self.log_start)

        wait_for(is_ready, f"{self} has opened its ports")

    def start(self, alone: bool = False) -> None:
        self.launch(alone=alone)
        self.wait_until_ready()

    def run_to_end(self, *flags: str, alone: bool = False) -> tuple[int, str]:
        """Returns the exit status and the output of a run that ends by itself."""
        self.launch(*flags, alone=alone)
        return self.wait_for_exit(), self.log(self.log_start)

    def request(self, method: str, path: str, body: object = None, authorization: str = GUEST,
                timeout: float = DEADLINE_S) -> tuple[int, Any]:
        return send(self.host.address, self.http_port, method, "/api/" + path, body, authorization, timeout)

    def get(self, path: str) -> Any:
        """Repeats the request until it succeeds."""
        def attempt() -> Optional[list[Any]]:
            status, answer = self.request("GET", path)
            return [answer] if status == 200 else None

        return wait_for(attempt, f"{self} answers GET /api/{path}")[0]

    def metrics(self) -> dict[str, float]:
        """Returns the node's own cluster metrics without their prefix, or nothing if it does not answer."""
        prefix = "tarrymq_cluster_"
        status, text = send(self.host.address, self.metrics_port, "GET", "/metrics", timeout=10)
        lines = (line.rpartition(" ") for line in text.splitlines() if status == 200 and line.startswith(prefix))
        return {name.removeprefix(prefix): float(value) for name, _, value in lines}

    def has_role(self, role: str) -> bool:
        return self.metrics().get(f'role{{role="{role}"}}') == 1

    # The methods whose names begin with "allow" take effect at the next start.

    def preload(self, source: str) -> None:
        library = self.dir.parent / (Path(source).stem + ".so")
        if not library.exists():
            subprocess.run(["cc", "-shared", "-fPIC", "-w", "-o", library, Path(TESTS, source), "-ldl"], check=True)
        self.libraries.append(str(library))

    def allow_disk_faults(self) -> None:
        self.preload("fault/disk_shim.c")
        (self.dir / "word").write_text("0")
        self.variables.update(DISK_SHIM_WORD=self.dir / "word", DISK_SHIM_DIR=self.data)

    def allow_power_cuts(self) -> None:
        self.preload("cluster/power_shim.c")
        self.unsynced = UnsyncedWrites(self.dir / "unsynced")
        self.variables.update(POWER_SHIM_NOTES=self.unsynced.notes, POWER_SHIM_DIR=self.data)

    def allow_clock_steps(self) -> None:
        found = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
        if not found:
            raise Skip("libfaketime is not installed (package faketime)")
        self.libraries.append(found[0])
        self.set_clock(0)
        self.variables.update(FAKETIME_TIMESTAMP_FILE=self.dir / "clock", FAKETIME_NO_CACHE=1,
                              FAKETIME_DONT_FAKE_MONOTONIC=1, FAKETIME_DISABLE_SHM=1)

    def set_disk_fault(self, word: str) -> None:
        """tests/fault/disk_shim.c lists the words."""
        with open(self.dir / "word", "r+") as file:
            file.write(word)

    def set_clock(self, offset_s: int) -> None:
        (self.dir / "clock.new").write_text(f"{offset_s:+d}\n")
        (self.dir / "clock.new").replace(self.dir / "clock")

    def reboot(self, chance: random.Random) -> int:
        """Makes a killed node's machine look as after a power cut. Returns the number of writes that were lost."""
        assert self.unsynced and not self.process
        if is_isolated():
            (self.dir / "boot_id").write_text(f"{uuid.uuid4()}\n")
        return self.unsynced.lose(chance)
