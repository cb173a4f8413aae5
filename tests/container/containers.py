"""The container image as an engine runs it: with a read-only root, and its own processes, mounts and network.

It needs root. docker/try_image runs these cases on the image of a release. Otherwise the image's scripts run with the
ordinary build and this machine's tools: `tools/test tests/container/containers.py`.
"""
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
from harness.identity_provider import Key

sys.path.append(os.path.join(ROOT, "packaging"))
import image  # noqa: E402

pytestmark = pytest.mark.faults

ARCHIVE = parameter("image", "")
OUTSIDE = "192.0.2.1"   # The container's own address, at which a client does not count as local.
OWN, THEIRS = "/var/lib/tarrymq", "/var/lib/rabbitmq"
CHECKS = ("ping", "check_running", "check_port_connectivity", "check_local_alarms", "status", "node_health_check",
          "check_port_listener 5672", "await_startup --timeout 30")


@pytest.fixture(scope="module")
def unpacked(tmp_path_factory):
    """Returns the image's root and settings, and the mounts that complete it."""
    if os.geteuid() != 0 or subprocess.call(["unshare", "--mount", "--pid", "--net", "--fork", "true"]) != 0:
        skip("a container needs root and namespaces")
    need("ip")
    work = tmp_path_factory.mktemp("image")
    root = work / "bundle/rootfs"
    if ARCHIVE:
        source = f"docker-archive:{ARCHIVE}"
        subprocess.run(["skopeo", "--insecure-policy", "copy", "--quiet", source, f"oci:{work}/oci:it"], check=True)
        subprocess.run(["umoci", "unpack", "--image", f"{work}/oci:it", work / "bundle"], check=True)
        config = subprocess.check_output(["skopeo", "inspect", "--config", "--raw", source])
        return root, json.loads(config)["config"], {}
    image.add_own_files(root)
    borrowed = [name for name in ("/bin", "/lib", "/lib64", "/usr/bin", "/usr/sbin", "/usr/lib") if Path(name).exists()]
    return root, image.settings(), {"/usr/local/sbin": BUILD} | {name: name for name in borrowed}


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

    def create(self, *command, mounts=None, user=None, entrypoint=None, **variables):
        """Replaces the container with a new one, which has new anonymous volumes."""
        if self.running():
            os.kill(self.first(), getattr(signal, self.config["StopSignal"]))
            assert self.wait() == 0
        Path(self.log_path).write_text("")
        self.user = user or self.config["User"]
        self.variables = ["env", "-i", *self.config["Env"], *(f"{name}={text}" for name, text in variables.items())]
        mounts = self.borrowed | {path: self.volume(path) for path in self.config["Volumes"]} | (mounts or {})
        steps = [["ip", "link", "set", "lo", "up"], ["ip", "address", "add", OUTSIDE, "dev", "lo"],
                 ["mount", "--bind", "-o", "ro", self.root, self.root],
                 ["mount", "-t", "proc", "proc", self.root / "proc"], ["mount", "--rbind", "/dev", self.root / "dev"]]
        for inside, outside in sorted(mounts.items()):
            os.makedirs(f"{self.root}{inside}", exist_ok=True)
            steps.append(["mount", "--bind", outside, f"{self.root}{inside}"])
        steps.append(["exec", shutil.which("chroot"), f"--userspec={self.user}", self.root, *self.variables,
                      *(entrypoint or self.config["Entrypoint"]), *command])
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

    def shell(self, line, status=0):
        """Works like `docker exec` or a health check, and returns the output."""
        user, group = self.user.split(":")
        done = subprocess.run(["nsenter", f"--target={self.first()}", "--mount", "--pid", "--net", "--root", "--wd",
                               f"--setuid={user}", f"--setgid={group}", *self.variables, "sh", "-c", line], text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=DEADLINE_S)
        assert done.returncode == status, f"{line}: {done.stdout}"
        return done.stdout

    def ctl(self, arguments, login="guest:guest", status=0):
        return self.shell(f"tarrymqctl --uri http://{login}@{OUTSIDE}:15672 {arguments}", status)

    def store_message(self):
        self.ctl("declare_queue orders")
        self.ctl("""publish orders kept --properties '{"delivery_mode": 2}'""")

    def has_message(self):
        return "kept" in self.ctl("get orders")


@pytest.fixture
def container(unpacked, tmp_path):
    container = Container(unpacked, tmp_path)
    yield container
    container.end()


def test_the_health_checks_need_no_password(container):
    secrets = {"/run": container.files({"password": "secret\r\n"})}
    container.start("rabbitmq-server", mounts=secrets, RABBITMQ_DEFAULT_USER="admin", RABBITMQ_DEFAULT_VHOST="shop",
                    RABBITMQ_DEFAULT_PASS_FILE="/run/password", RABBITMQ_ERLANG_COOKIE="cookie")
    container.shell(container.config["Healthcheck"]["Test"][1])
    for check in CHECKS:
        container.shell(f"rabbitmq-diagnostics -q {check}")
    assert container.shell("/opt/rabbitmq/sbin/rabbitmqctl -n rabbit@localhost ping -t 9") == "Ping succeeded\n"
    assert "nothing listens" in container.shell("rabbitmq-diagnostics check_port_listener 1883", 1)
    for wrong, text in (("", "not support"), ("observer", "The checks are"), ("ping --what", "one of its options"),
                        ("ping -n rabbit@other", "only the broker in this"), ("ping -t", "needs a value")):
        assert text in container.shell(f"rabbitmq-diagnostics {wrong}", 64)
    container.shell("rabbitmqctl add_user app pw && rabbitmqctl set_permissions -p shop app '.*' '.*' '.*'")
    assert container.shell("rabbitmqctl -q list_users name").split() == ["admin", "app"]
    container.shell("! rabbitmqctl stop_app")
    container.ctl("-p shop list_queues", "admin:secret")
    container.ctl("backup /var/lib/tarrymq-backups/first", "admin:secret")
    container.ctl("drain", "admin:secret")
    for check in ("check_running", "check_port_connectivity", "await_startup -t 1"):
        assert "being drained" in container.shell(f"rabbitmq-diagnostics {check}", 1)
    assert "login of" not in container.log()


def test_the_time_zones_need_no_files(container):
    container.start(TZDIR="/missing")
    turns = container.ctl("schedule_preview @daily --time-zone Asia/Tokyo --after 2040-01-01T00:00Z")
    assert "2040-01-01T15:00" in turns


def test_the_health_checks_follow_the_broker(container):
    container.start("--http-port", "8080", "--disk-free-min-bytes", str(2**50), entrypoint=["tarrymq"])
    container.shell("healthcheck && rabbitmq-diagnostics check_running")
    container.logged("disk alarm")
    assert "blocked by an alarm" in container.shell("rabbitmq-diagnostics check_local_alarms", 1)
    assert "login of" not in container.log()
    container.start("--http-port=0")
    container.shell("healthcheck")
    assert "needs the broker's http_port" in container.shell("rabbitmq-diagnostics ping", 1)
    container.start("sh", "-c", "trap 'exit 0' TERM; echo ' ready: '; sleep 600 & wait")
    for check in ("healthcheck", "rabbitmq-diagnostics ping", "rabbitmqctl await_startup -t 1"):
        assert "not running" in container.shell(check, 1)


@pytest.mark.parametrize("place, user", [(OWN, None), (THEIRS, "1234:0"), (THEIRS + "/mnesia", None)])
def test_a_message_survives_the_container_wherever_its_volume_is_mounted(container, place, user):
    volume = container.volume(place)
    container.start(mounts={place: volume}, user=user)
    container.store_message()
    for later in (place, THEIRS if place == OWN else OWN):
        container.start(mounts={later: volume}, user=user)
        assert container.has_message()


def test_the_files_of_rabbitmq_stay_and_data_is_never_switched(container):
    own, theirs = container.volume(OWN), container.volume(THEIRS)
    schema = theirs / "mnesia/rabbit@mq/schema.DAT"
    schema.parent.mkdir()
    schema.write_text("theirs")
    container.start(mounts={OWN: own})
    container.store_message()
    container.start(mounts={OWN: own, THEIRS: theirs})
    assert container.has_message() and f"the volume at {THEIRS} is not used" in container.log()
    container.start(mounts={THEIRS: theirs})
    assert "its messages, queues and users are not read" in container.log() and schema.read_text() == "theirs"
    assert f"both {THEIRS}/tarrymq and {OWN} hold data" in container.refusal(mounts={OWN: own, THEIRS: theirs})
    container.start("--data-dir", OWN, mounts={OWN: own, THEIRS: theirs})
    assert container.has_message()


def test_the_log_tells_of_a_volume_that_has_gone(container):
    own = container.volume(OWN)
    container.start(mounts={OWN: own, THEIRS: container.volume(THEIRS)})
    container.start(mounts={OWN: own})
    assert f"the earlier data in {THEIRS}/tarrymq is no longer mounted" in container.log()


@pytest.mark.parametrize("place", [OWN, THEIRS])
def test_a_directory_of_root_needs_root(container, tmp_path, place):
    (tmp_path / "data").mkdir()
    mounts = {place: tmp_path / "data"}
    assert f"cannot write to {place};" in container.refusal(mounts=mounts)
    container.start(mounts=mounts, user="0:0")
    container.shell("rabbitmqctl status")
    assert f"cannot write to {place}" in container.refusal(mounts=mounts)


def test_the_settings_of_rabbitmq_apply(container):
    mounts = {"/etc/rabbitmq": container.files({
        "rabbitmq.conf": 'default_user = admin\r\ndefault_pass = a"\\$(END)\r\nnet_ticktime = 9\r\ndefault_vhost = old',
        "conf.d/20-port.conf": "management.tcp.port = 8080\nlisteners.tcp.default = 5000\n",
        "enabled_plugins": "[rabbitmq_management,\n rabbitmq_mqtt]. % rabbitmq_stomp\n"})}
    container.start(mounts=mounts, END="&z", RABBITMQ_DEFAULT_VHOST="shop", TARRYMQ_AMQP_PORT="6000")
    container.shell("rabbitmq-diagnostics check_port_listener 6000 && rabbitmqctl check_port_listener 15692")
    container.ctl("-P 8080 -p shop list_queues", "admin:a%22%5C%26z")
    assert "net_ticktime: no equal" in container.log() and "no equal here: rabbitmq_mqtt\n" in container.log()
    mounts["/run"] = container.files({"own.toml": ""})
    container.start("--config=/run/own.toml", mounts=mounts)
    assert "rabbitmq.conf is not read" in container.log()
    container.ctl("list_queues")


def test_the_oauth_keys_of_rabbitmq_apply_once_the_issuer_is_named(container):
    key = Key("k")
    mounts = {"/etc/rabbitmq": container.files({"k.pem": key.pem(), "rabbitmq.conf": """
        auth_backends.1 = oauth2
        auth_oauth2.issuer = https://localhost
        auth_oauth2.resource_server_id = mq
        auth_oauth2.scope_prefix = ''
        auth_oauth2.scope_aliases.dev = tag:management
        auth_oauth2.signing_keys.k = /etc/rabbitmq/k.pem"""})}
    container.start(mounts=mounts)
    container.ctl("list_queues")
    assert "set TARRYMQ_OAUTH_ISSUER=https://localhost\n" in container.log()
    container.end()
    container.start(mounts=mounts, TARRYMQ_OAUTH_ISSUER="https://localhost")
    container.shell("healthcheck && rabbitmqctl status && rabbitmq-plugins enable rabbitmq_auth_backend_oauth2")
    token = key.sign({"iss": "https://localhost", "aud": "mq", "sub": "app", "exp": 2**32, "scope": "dev read:*/*"})
    container.ctl("list_queues", ":" + token)
    container.ctl("list_queues", status=4)


@pytest.mark.parametrize("line", ["loopback_users.guest = true", "default_pass = $(MISSING)"])
def test_the_image_does_not_open_what_rabbitmq_kept_closed(container, line):
    container.start(mounts={"/etc/rabbitmq": container.files({"rabbitmq.conf": line})})
    container.shell("tarrymqctl list_queues")
    container.ctl("list_queues", status=4)


@pytest.mark.parametrize("files, variables", [
    ({"rabbitmq.conf": "management.load_definitions = /etc/rabbitmq/definitions.json"}, {}),
    ({"rabbitmq.config": '[{rabbitmq_management, [{load_definitions, "/etc/rabbitmq/definitions.json"}]}].'}, {}),
    ({}, {"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": '-rabbit load_definitions "/etc/rabbitmq/definitions.json"'})])
def test_imported_users_take_the_place_of_guest(container, files, variables):
    users = {"definitions.json": '{"users": [{"name": "ops", "password": "secret", "tags": "administrator"}]}'}
    container.start(mounts={"/etc/rabbitmq": container.files(users | files)}, **variables)
    assert container.ctl("-q list_users name", "ops:secret").split() == ["ops"]


def test_settings_that_cannot_be_read_stop_the_start(container):
    for name, text, refusal in (("rabbitmq.config", '[{rabbit, [{default_pass, <<"x">>}]}].', "from Erlang terms"),
                                ("rabbitmq.conf", "not\na\nfile\nof\nany\nsettings", "cannot use /etc/rabbitmq")):
        assert refusal in container.refusal(mounts={"/etc/rabbitmq": container.files({name: text})})


def test_a_command_may_enable_the_plugins_that_are_built_in(container):
    container.start("bash", "-c", "rabbitmq-plugins enable --offline rabbitmq_management && exec rabbitmq-server")
    container.shell("rabbitmq-plugins enable rabbitmq_shovel rabbitmq_shovel_management rabbitmq_federation")
    assert "no equal here: rabbitmq_mqtt" in container.shell("rabbitmq-plugins enable rabbitmq_mqtt", 1)


if ARCHIVE:
    def test_the_image_is_small_and_its_programs_work(container):
        assert int(subprocess.check_output(["du", "-s", "-B1", container.root]).split()[0]) < 80_000_000
        assert container.config["User"] == "999:999"
        mounts = {"/tmp": container.volume("/tmp")}
        container.start("--config", "/etc/tarrymq/tarrymq.toml", mounts=mounts)
        container.shell("openssl req -x509 -newkey ed25519 -nodes -subj /CN=mq -out /tmp/tls.pem -keyout /tmp/tls.pem")
        assert "OK" in container.shell("openssl verify /usr/share/ca-certificates/mozilla/ISRG_Root_X1.crt")
        assert container.shell("whoami; TZ=Asia/Tokyo date +%Z").split() == ["tarrymq", "JST"]
        assert container.shell("ls /usr/bin/tarry* | xargs -n1 sh -c '$0 --help' | awk /^Usage/ | wc -l") == "4\n"
        container.shell("tar czf /tmp/etc.tgz /etc/tarrymq && find /tmp | grep -P tgz | sed 1q && ps && pidof tarrymq")
        container.shell("nc -z 127.0.0.1 5672 && ! nc -z 127.0.0.1 1883")
        container.start("--http-port=0", "--https-port=15671", "--tls-cert=/tmp/tls.pem", "--tls-key=/tmp/tls.pem",
                        mounts=mounts)
        container.shell("healthcheck && rabbitmq-diagnostics check_running")
        container.create("--demo", mounts=mounts)
        assert container.wait() == 0
