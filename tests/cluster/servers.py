"""The processes of a test cluster: members of etcd and nodes of the broker."""
import base64
import glob
import json
import random
import shutil
import signal
import uuid
from http.client import HTTPException
from pathlib import Path
from typing import Any, Optional

from harness import Broker, Fail, Http, Process, check, free_port, free_ports, need, skip, until
from harness.shims import faulty_disk, preload
from network import Network, is_isolated
from power_cut import UnsyncedWrites

DEADLINE_S = 90   # A cluster may need several elections, and each setback doubles its patience.
NO_ANSWER = 0


def try_request(http: Http, *request: Any) -> tuple[int, Any]:
    """Returns the status and the body, or NO_ANSWER and the error."""
    try:
        response = http.request(*request)
        return response.status, response.body
    except (OSError, HTTPException) as error:
        return NO_ANSWER, repr(error)


class Server(Process):
    """A process on a host of its own, which must not end by itself."""

    dir: str
    data: str
    is_up = False   # whether it is meant to run
    paused = False

    def settle(self, network: Network) -> None:
        Path(self.dir).mkdir()
        self.name, self.host = Path(self.dir).name, network.add_host()
        self.wrapper = network.enter.get(self.host, [])

    def __repr__(self) -> str:
        return self.name

    def path(self, name: str) -> Path:
        return Path(self.dir, name)

    def spawn(self, command: Any, **popen: Any) -> None:
        self.check_alive()
        super().spawn(command, **popen)
        self.is_up = True

    def check_alive(self) -> None:
        if self.is_up and not self.running():
            raise Fail(f"{self} ended by itself with status {self.process.returncode}: {self.log()[-600:]}")

    def wait(self, seconds: float = DEADLINE_S) -> int:
        status = super().wait(seconds)
        self.is_up = self.paused = False
        return status

    def kill(self) -> str:
        check(self.is_up, f"{self} is not running")
        self.check_alive()
        ended = super().kill()
        self.is_up = self.paused = False
        return ended

    def stop(self, seconds: float = DEADLINE_S) -> int:
        check(self.is_up, f"{self} is not running")
        self.check_alive()
        status = super().stop(seconds)
        check(status == 0, f"{self} stopped with status {status}")
        return status

    def pause(self) -> None:
        def has_stopped(thread: Path) -> bool:
            try:
                return (thread / "stat").read_text().rpartition(") ")[2][0] in "TZX"
            except (FileNotFoundError, ProcessLookupError):   # It has ended since it was listed.
                return True

        self.signal(signal.SIGSTOP)
        self.paused = True
        threads = Path(f"/proc/{self.pid}/task")
        until(lambda: all(map(has_stopped, threads.iterdir())), f"{self} is not paused", DEADLINE_S)

    def resume(self) -> None:
        self.signal(signal.SIGCONT)
        self.paused = False

    def empty_disk(self) -> None:
        shutil.rmtree(self.data)


class EtcdMember(Server):
    def __init__(self, directory: Path, network: Network) -> None:
        super().__init__(directory / "etcd.log")
        self.dir, self.data = str(directory), str(directory / "data")
        self.settle(network)
        self.port = free_port()
        self.url, self.peer_url = f"http://{self.host}:{self.port}", f"http://{self.host}:{free_port()}"
        self.peers = ""

    def start(self) -> None:
        self.spawn(["etcd", "--name", self.name, "--data-dir", self.data, "--initial-cluster", self.peers,
                    "--listen-client-urls", self.url, "--advertise-client-urls", self.url,
                    "--listen-peer-urls", self.peer_url, "--initial-advertise-peer-urls", self.peer_url])

    def call(self, path: str, body: object) -> Any:
        """Returns the answer, or None after an error."""
        status, answer = try_request(Http(self.port, None, self.host, timeout=10), "POST", "/v3/" + path, body)
        return answer if status == 200 else None

    def leads(self) -> bool:
        status = self.call("maintenance/status", {})
        return bool(status and status.get("leader") == status["header"]["member_id"])


class Etcd:
    def __init__(self, top: Path, network: Network, size: int) -> None:
        need("etcd")
        self.members = [EtcdMember(top / f"etcd{number + 1}", network) for number in range(size)]
        for member in self.members:
            member.peers = ",".join(f"{each.name}={each.peer_url}" for each in self.members)
        self.hosts = [member.host for member in self.members]
        self.endpoints = ",".join(member.url for member in self.members)

    def start(self) -> None:
        """Starts the members that are not running, and returns when etcd answers."""
        for member in self.members:
            if not member.is_up:
                member.start()
        until(lambda: self.read("state") is not None, "etcd does not answer", DEADLINE_S)

    def kill(self) -> None:
        for member in self.members:
            if member.is_up:
                member.kill()

    def leader(self) -> EtcdMember:
        return until(lambda: [each for each in self.members if each.leads()], "etcd has no leader", DEADLINE_S)[0]

    def write(self, key: str, value: object) -> None:
        texts = {"key": f"/tarrymq/tarrymq/{key}", "value": json.dumps(value)}
        request = {name: base64.b64encode(text.encode()).decode() for name, text in texts.items()}
        until(lambda: self.members[0].call("kv/put", request), "etcd does not take a write", DEADLINE_S)

    def delete_keys(self) -> None:
        texts = {"key": "/tarrymq/tarrymq/", "range_end": "/tarrymq/tarrymq0"}
        request = {name: base64.b64encode(text.encode()).decode() for name, text in texts.items()}
        until(lambda: self.members[0].call("kv/deleterange", request), "etcd does not delete the keys", DEADLINE_S)

    def read(self, key: str, cluster: str = "tarrymq") -> Any:
        """Returns the value of one of the cluster's keys, {} if it does not exist, and None without an answer."""
        for member in self.members:
            member.check_alive()
            request = {"key": base64.b64encode(f"/tarrymq/{cluster}/{key}".encode()).decode()}
            if member.is_up and not member.paused and (answer := member.call("kv/range", request)):
                return json.loads(base64.b64decode(answer["kvs"][0]["value"])) if "kvs" in answer else {}
        return None


class Node(Server, Broker):
    def __init__(self, directory: Path, network: Network) -> None:
        super().__init__(directory)
        self.settle(network)
        self.metrics_port, self.cluster_port = free_ports(2)
        self.settings: dict[str, object] = {
            "bind": self.host, "metrics_port": self.metrics_port, "default_user_loopback_only": "false",
            "default_password": "guest"}
        self.cluster_settings: dict[str, object] = {}
        self.variables: dict[str, object] = {}   # Unlike `environment`, they do not reach nsenter and mount.
        self.unsynced: Optional[UnsyncedWrites] = None
        self.log_start = 0   # where the lines of the present run begin

    def log_bytes(self) -> int:
        return Path(self.log_path).stat().st_size if self.process else 0

    def launch(self, *flags: str, alone: bool = False) -> None:
        """Starts the process and returns at once. With `alone`, it gets no cluster settings."""
        if self.unsynced:
            self.unsynced.shorten()
        settings = self.settings if alone else self.settings | self.cluster_settings
        self.flags = [*(f"--{name.replace('_', '-')}={value}" for name, value in settings.items()), *flags]
        command = ["env", *(f"{name}={value}" for name, value in self.variables.items()), *self.command()]
        if self.path("boot_id").exists():
            script = 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"'
            command = ["unshare", "--mount", "sh", "-c", script, self.path("boot_id"), *command]
        self.log_start = self.log_bytes()
        self.spawn(command)

    def wait_until_ready(self, seconds: float = DEADLINE_S) -> None:
        def is_ready() -> bool:
            self.check_alive()
            return " ready: " in self.log(self.log_start)

        until(is_ready, f"{self} has not opened its ports", seconds)

    def start(self, seconds: float = DEADLINE_S, **options: Any) -> "Node":
        """The options are those of launch()."""
        self.launch(**options)
        self.wait_until_ready(seconds)
        return self

    def run_to_end(self, *flags: str, alone: bool = False) -> tuple[int, str]:
        """Returns the exit status and the output of a run that ends by itself."""
        self.launch(*flags, alone=alone)
        return self.wait(), self.log(self.log_start)

    def try_api(self, method: str, path: str, body: object = None, bearer: str = "",
                timeout: float = DEADLINE_S) -> tuple[int, Any]:
        headers = {"Authorization": "Bearer " + bearer} if bearer else None
        return try_request(Http(self.http, host=self.host, timeout=timeout), method, "/api/" + path, body, headers)

    def get(self, path: str) -> Any:
        """Repeats the request until it succeeds."""
        def attempt() -> Optional[list[Any]]:
            status, answer = self.try_api("GET", path)
            return [answer] if status == 200 else None

        return until(attempt, f"{self} does not answer GET /api/{path}", DEADLINE_S)[0]

    def metrics(self) -> dict[str, float]:
        """Returns the node's own cluster metrics without their prefix, or nothing if it does not answer."""
        prefix = "tarrymq_cluster_"
        status, text = try_request(Http(self.metrics_port, None, self.host, timeout=10), "GET", "/metrics")
        lines = (line.rpartition(" ") for line in text.splitlines() if status == 200 and line.startswith(prefix))
        return {name.removeprefix(prefix): float(value) for name, _, value in lines}

    def has_role(self, role: str) -> bool:
        return self.metrics().get(f'role{{role="{role}"}}') == 1

    # The methods whose names begin with "allow" take effect at the next start. A node may use one of them.

    def allow_disk_faults(self) -> None:
        self.variables.update(faulty_disk(self, "0"))

    def allow_power_cuts(self) -> None:
        self.variables.update(preload(self, "cluster/power_shim.c"))
        self.unsynced = UnsyncedWrites(self.path("unsynced"))
        self.variables.update(POWER_SHIM_NOTES=self.unsynced.notes, POWER_SHIM_DIR=self.data)

    def allow_clock_steps(self) -> None:
        found = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
        if not found:
            skip("libfaketime is not installed (package faketime)")
        self.set_clock(0)
        self.variables.update(LD_PRELOAD=found[0], FAKETIME_TIMESTAMP_FILE=self.path("clock"), FAKETIME_NO_CACHE=1,
                              FAKETIME_DONT_FAKE_MONOTONIC=1, FAKETIME_DISABLE_SHM=1)

    def set_clock(self, offset_s: int) -> None:
        self.path("clock.new").write_text(f"{offset_s:+d}\n")
        self.path("clock.new").replace(self.path("clock"))

    def reboot(self, chance: random.Random) -> int:
        """Makes a killed node's machine look as after a power cut. Returns the number of writes that were lost."""
        assert self.unsynced and not self.is_up
        if is_isolated():
            self.path("boot_id").write_text(f"{uuid.uuid4()}\n")
        return self.unsynced.lose(chance)
