"""A container of the image, with a read-only root, and its own processes, mounts and network."""
import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from shlex import join

import pytest

from harness.broker import BUILD, ROOT
from harness.checks import DEADLINE_S, need, parameter, skip, until
from harness.process import Process

sys.path.append(os.path.join(ROOT, "packaging"))
import image  # noqa: E402

ARCHIVE = parameter("image", "")
OUTSIDE = "192.0.2.1"   # The container's own address, at which a client does not count as local.
OWN, THEIRS = "/var/lib/tarrymq", "/var/lib/rabbitmq"
AWAITED = "Server startup complete"
CHECKS = ("ping", "check_running", "check_port_connectivity", "check_local_alarms", "status", "node_health_check",
          "check_port_listener 5672", "await_startup --timeout 30")
GUEST = {"RABBITMQ_DEFAULT_USER": "guest", "RABBITMQ_DEFAULT_PASS": "guest"}


class Container(Process):
    def __init__(self, unpacked, directory):
        super().__init__(directory / "log")
        self.root, self.config, self.borrowed = unpacked
        self.dir = directory

    def volume(self, like):
        """Returns a new volume, which gets its owner and mode from the image."""
        path = self.dir / f"volume-{len(list(self.dir.iterdir()))}"
        subprocess.run(["cp", "-a", f"{self.root}{like}", path], check=True)
        return path

    def files(self, texts):
        """Returns a directory to mount that has these files."""
        path = self.volume("/etc/rabbitmq")
        for name, text in texts.items():
            (path / name).write_text(text)
        return path

    def create(self, *command, mounts=None, user=None, entrypoint=None, lacks="", **variables):
        """Replaces the container with a new one, which has new anonymous volumes."""
        if self.running():
            os.kill(self.first(), getattr(signal, self.config["StopSignal"]))
            assert self.wait() == 0
        Path(self.log_path).write_text("")
        self.user = user or self.config["User"]
        self.variables = ["env", "-i", *self.config["Env"], *(f"{name}={text}" for name, text in variables.items())]
        # Docker's root has neither of these capabilities.
        self.limit = ["setpriv", "--bounding-set=-sys_ptrace,-dac_read_search" + (lacks and f",-{lacks}")]
        mounts = self.borrowed | {path: self.volume(path) for path in self.config["Volumes"]} | (mounts or {})
        steps = [["ip", "link", "set", "lo", "up"], ["ip", "address", "add", OUTSIDE, "dev", "lo"],
                 ["mount", "--bind", "-o", "ro", self.root, self.root],
                 ["mount", "-t", "proc", "proc", self.root / "proc"], ["mount", "--rbind", "/dev", self.root / "dev"]]
        for inside, outside in sorted(mounts.items()):
            os.makedirs(f"{self.root}{inside}", exist_ok=True)
            steps.append(["mount", "--bind", outside, f"{self.root}{inside}"])
        steps.append(["exec", *self.limit, shutil.which("chroot"), f"--userspec={self.user}", self.root,
                      *self.variables, *(entrypoint or self.config["Entrypoint"]), *command])
        script = " && ".join(join(map(str, step)) for step in steps)
        self.spawn(["unshare", "--mount", "--pid", "--net", "--fork", "--kill-child", "sh", "-c", script])

    def start(self, *command, **options):
        self.create(*command, **options)
        until(lambda: " ready: " in self.log() or not self.running(), "the broker does not start")
        assert self.running(), self.log()

    def refusal(self, *command, **options):
        self.create(*command, **options)
        assert self.wait() == 2
        return self.log()

    def first(self):
        return int(Path(f"/proc/{self.pid}/task/{self.pid}/children").read_text())

    def end(self):
        if self.running():
            os.kill(self.first(), signal.SIGKILL)
            self.wait()

    def broker_user(self):
        return Path(f"/proc/{self.first()}").stat().st_uid

    def shell(self, line, status=0, user=None):
        """Works like `docker exec` or a health check, and returns the output."""
        user, group = (user or self.user).split(":")
        entered = ["nsenter", f"--target={self.first()}", "--mount", "--pid", "--net"]
        done = subprocess.run([*entered, *self.limit, "chroot", f"--userspec={user}:{group}", self.root,
                               *self.variables, "sh", "-c", line], text=True, stdin=subprocess.DEVNULL,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=DEADLINE_S)
        assert done.returncode == status, f"{line}: {done.stdout}"
        return done.stdout

    def ctl(self, arguments, login=None, status=0):
        """Comes from outside with a login, and otherwise from inside as guest."""
        server = f"{login}@{OUTSIDE}" if login else "guest:guest@127.0.0.1"
        return self.shell(f"tarrymqctl --uri http://{server}:15672 {arguments}", status)

    def awaited(self, words=AWAITED):
        """Waits as Testcontainers does. Its waits count the lines, also after a restart."""
        until(lambda: words in self.log() or not self.running(), self.log)
        assert self.log().count(words) == 1, self.log()

    def connect(self, parameters, tls=""):
        """Opens an AMQP connection from outside, and returns whether that worked. The texts are Python."""
        program = f"""import pika, ssl
context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.check_hostname = False
{tls}
pika.BlockingConnection(pika.ConnectionParameters({OUTSIDE!r}, {parameters})).close()"""
        return subprocess.call(["nsenter", f"--target={self.first()}", "--net", sys.executable, "-c", program]) == 0

    def listed(self, kind, *columns):
        rows = json.loads(self.shell(join(["rabbitmqadmin", "-f", "raw_json", "list", kind, *columns])))
        return [[row[column] for column in columns] for row in rows]

    def store_message(self):
        self.ctl("declare_queue orders")
        self.ctl("""publish orders kept --properties '{"delivery_mode": 2}'""")

    def has_message(self):
        return "kept" in self.ctl("get orders")


@pytest.fixture(scope="module")
def unpacked(tmp_path_factory):
    """Returns the image's root and settings, and the mounts that complete it."""
    if os.geteuid() != 0 or subprocess.call(["unshare", "--mount", "--pid", "--net", "--fork", "true"]) != 0:
        skip("a container needs root and namespaces")
    need("ip", "setpriv")
    work = tmp_path_factory.mktemp("image")
    root = work / "bundle/rootfs"
    if ARCHIVE:
        source = f"docker-archive:{ARCHIVE}"
        subprocess.run(["skopeo", "--insecure-policy", "copy", "--quiet", source, f"oci:{work}/oci:it"], check=True)
        subprocess.run(["umoci", "unpack", "--image", f"{work}/oci:it", work / "bundle"], check=True)
        config = subprocess.check_output(["skopeo", "inspect", "--config", "--raw", source])
        return root, json.loads(config)["config"], {}
    need("busybox")
    image.add_own_files(root)
    folders = "/bin", "/lib", "/lib64", "/usr/bin", "/usr/sbin", "/usr/lib", "/usr/share/zoneinfo"
    borrowed = [name for name in folders if Path(name).exists()]
    config = image.settings()
    config["Env"] = [one + ":/opt/build" if one.startswith("PATH=") else one for one in config["Env"]]
    return root, config, {"/opt/build": BUILD} | {name: name for name in borrowed}


@pytest.fixture
def container(unpacked, tmp_path):
    container = Container(unpacked, tmp_path)
    yield container
    container.end()
