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
from shlex import join, quote

import pytest

from harness.broker import BUILD, ROOT
from harness.certificates import Authority
from harness.checks import DEADLINE_S, need, parameter, skip, until
from harness.process import Process
from harness.identity_provider import Key

sys.path.append(os.path.join(ROOT, "packaging"))
import image  # noqa: E402

pytestmark = pytest.mark.faults

ARCHIVE = parameter("image", "")
OUTSIDE = "192.0.2.1"   # The container's own address, at which a client does not count as local.
OWN, THEIRS = "/var/lib/tarrymq", "/var/lib/rabbitmq"
AWAITED = "Server startup complete"
CHECKS = ("ping", "check_running", "check_port_connectivity", "check_local_alarms", "status", "node_health_check",
          "check_port_listener 5672", "await_startup --timeout 30")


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


def test_the_time_zones_are_there(container):
    container.start()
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


@pytest.mark.parametrize("place", [OWN, THEIRS, THEIRS + "/mnesia", "/data"])
def test_root_takes_a_new_directory_over_and_drops_its_rights(container, tmp_path, place):
    for name in ("data/lost+found", "backups"):
        (tmp_path / name).mkdir(0o700, parents=True)
    (tmp_path / "data/.gitkeep").touch()
    mounts = {place: tmp_path / "data", OWN + "-backups": tmp_path / "backups"}
    flags = ["--data-dir", place] if place == "/data" else []
    assert f"cannot write to {place}; add 'user: root'" in container.refusal(*flags, mounts=mounts)
    container.start(*flags, mounts=mounts, user="0:0")
    status = Path(f"/proc/{container.first()}/status").read_text().split()
    assert " ".join(status).count("999 999 999 999") == 2 and int(status[status.index("CapPrm:") + 1], 16) == 0
    container.store_message()
    container.shell(f"tarrymqctl backup {OWN}-backups/first")
    for user in ("0:0", None):
        container.start(*flags, mounts=mounts, user=user)
        assert container.has_message() and container.broker_user() == 999


def test_data_of_root_keeps_the_broker_root(container, tmp_path):
    (tmp_path / "data").mkdir()
    mounts = {THEIRS: tmp_path / "data"}
    container.start("--data-dir", THEIRS + "/tarrymq", mounts=mounts, user="0:0", entrypoint=["tarrymq"])
    container.store_message()
    container.start(mounts=mounts, user="0:0")
    assert container.has_message() and container.broker_user() == 0 and "run 'chown -R 999'" in container.log()
    container.shell("rabbitmqctl status")
    assert f"cannot write to {THEIRS}" in container.refusal(mounts=mounts)
    subprocess.run(["chown", "-R", "999", tmp_path / "data"], check=True)
    container.start(mounts=mounts, user="0:0")
    assert container.has_message() and container.broker_user() == 999


@pytest.mark.parametrize("flags, options, reason", [
    ([], {"lacks": "chown"}, "lacks the rights"), ([], {"lacks": "dac_override"}, "lacks the rights"),
    ([], {"RABBITMQ_DEFAULT_PASS_FILE": "/run/my secret"}, "cannot use /run/my secret"),
    (["--config", "/run/own.toml"], {}, "cannot use /run/my secret"),
    (["--log-file", "/run/log"], {}, "cannot use /run/"), (["--http-port=80"], {}, "cannot use port 80")])
def test_a_new_broker_stays_root_if_its_settings_need_that(container, flags, options, reason):
    files = container.files({"my secret": "secret", "own.toml": 'default_password_file = "/run/my secret"'})
    (files / "my secret").chmod(0o600)
    os.chown(files, 0, 0)
    files.chmod(0o755)
    container.start(*flags, mounts={"/run": files}, user="0:0", **options)
    assert container.broker_user() == 0 and reason in container.log()
    container.shell("tarrymqctl list_queues")


def test_the_broker_cannot_get_root_back_through_its_files(container):
    own, files = container.volume(OWN), container.files({"secret": "secret"})
    (files / "secret").chmod(0o600)
    container.start(mounts={OWN: own}, user="0:0")
    (files / "rabbitmq.conf").write_text("load_definitions = /etc/rabbitmq/secret")
    refusal = container.refusal(mounts={OWN: own, "/etc/rabbitmq": files}, user="0:0")
    assert "Permission denied" in refusal and "give that user access to /etc/rabbitmq/secret" in refusal


@pytest.mark.parametrize("user", [None, "0:0"])
def test_the_tools_share_a_login_that_a_start_script_has_read(container, user):
    mounts = {"/run": container.files({"secret": "p@ss: 1\n"}), "/etc/rabbitmq": container.files({})}
    container.start("sh", "-euc", """export RABBITMQ_DEFAULT_PASS="$(cat /run/secret)"
        echo 'default_pass = $(RABBITMQ_DEFAULT_PASS)' >> /etc/rabbitmq/rabbitmq.conf
        echo 'management.tcp.port = 8080' >> /etc/rabbitmq/rabbitmq.conf
        exec docker-entrypoint.sh rabbitmq-server""", mounts=mounts, user=user, RABBITMQ_DEFAULT_USER="a@b")
    assert container.broker_user() == 999
    for tool in ("tarrymqctl -q list_users", "rabbitmqctl -q list_users", "rabbitmqadmin -q list users",
                 "TARRYMQCTL_URI=localhost:8080 tarrymqctl -q list_users"):
        assert container.shell(f"{tool} name") == container.shell(f"{tool} name", user="0:0") == "a@b\n"
    container.shell("healthcheck && rabbitmqctl add_user ops own --tags monitoring")
    container.shell("tarrymqctl -u ops --password own list_nodes && rabbitmqadmin -u ops -p own list nodes")
    container.shell("TARRYMQCTL_PASSWORD=wrong tarrymqctl list_nodes", 4)
    # Neither another address nor another user of the container gets the password, and no file has it.
    for other in (f"tarrymqctl --uri a%40b@{OUTSIDE}:8080", f"rabbitmqctl -u a@b -H {OUTSIDE} --port 8080",
                  f"tarrymqctl -u a@b -qH{OUTSIDE} -qP8080", f"TARRYMQCTL_URI=a%40b@{OUTSIDE}:8080 tarrymqctl"):
        container.shell(f"{other} list_users", 4)
    container.shell("TARRYMQCTL_URI=localhost:8080 tarrymqctl list_users", 4, user="65534:65534")
    assert container.shell(f"grep -rsF 'p@ss' {OWN} /etc/rabbitmq /proc/1/cmdline; true") == ""
    assert "p@ss" not in container.log()


def test_the_tools_find_a_login_in_flags_and_files(container):
    mounts = {"/run": container.files({"own.toml": 'default_password = "secret"'})}
    container.start("--config=/run/own.toml", "--default-user", "ops", mounts=mounts)
    assert container.shell("tarrymqctl -q list_users name") == "ops\n"
    container.start("--default-password", "secret", "--default-user=ops")
    assert container.shell("tarrymqctl -q list_users name") == "ops\n"
    container.ctl("list_users", "ops:secret")


@pytest.mark.parametrize("conf", [{}, {"rabbitmq.conf": "loopback_users = none"}], ids=["plain", "rabbitmq.conf"])
def test_guest_comes_from_outside_only_with_a_password_of_the_settings(container, conf):
    mounts = {OWN: container.volume(OWN), "/etc/rabbitmq": container.files(conf)}
    container.start(mounts=mounts, **GUEST)
    container.ctl("list_queues", "guest:guest")
    container.start(mounts=mounts)
    assert "TARRYMQ_DEFAULT_PASSWORD" in container.ctl("list_queues", "guest:guest", 4)
    container.shell("tarrymqctl list_queues")
    container.start(mounts=mounts, TARRYMQ_DEFAULT_PASSWORD="secret")
    container.ctl("list_queues", "guest:guest", 4)
    container.ctl("list_queues", "guest:secret")
    container.shell("tarrymqctl list_queues")


@pytest.mark.parametrize("driver, warning", [("9p", "a network file system"), ("shiftfs", "the supported file")])
def test_the_table_of_mounts_exposes_a_file_system_that_reports_the_type_of_another(container, driver, warning):
    own = container.volume(OWN)
    device = f"{os.major(own.stat().st_dev)}:{os.minor(own.stat().st_dev)}"
    files = container.files({"mounts": f"36 35 {device} / {OWN} rw shared:1 - {driver} share rw\n"})
    container.start("mount --bind /run/mounts /proc/1/mountinfo && exec tarrymq", entrypoint=["sh", "-c"], user="0:0",
                    mounts={OWN: own, "/run": files})
    container.logged(warning)


# These cases replay the RabbitMQ modules of Testcontainers. The modules copy files in as root, with the mode 0644.

GUEST = {"RABBITMQ_DEFAULT_USER": "guest", "RABBITMQ_DEFAULT_PASS": "guest"}


def with_certificates(container, files):
    """Returns the mounts, and the text for connect() that trusts the broker and the one that shows a certificate."""
    authority = Authority(str(container.dir))
    cert, key = authority.sign("mq", "mq")
    copied = {"ca_cert.pem": authority.cert, "rabbitmq_cert.pem": cert, "rabbitmq_key.pem": key}
    mounts = {"/etc/rabbitmq": container.files(files | {name: Path(path).read_text() for name, path in copied.items()})}
    trust = f"context.load_verify_locations({authority.cert!r})"
    return mounts, trust, f"{trust}; context.load_cert_chain({cert!r}, {key!r})"


@pytest.mark.parametrize("name", ["guest", "rabbitmq"], ids=["node", "dotnet"])
def test_testcontainers_wait_for_words(container, name):
    container.create(RABBITMQ_DEFAULT_USER=name, RABBITMQ_DEFAULT_PASS=name)
    container.awaited()
    assert container.connect(f"credentials=pika.PlainCredentials({name!r}, {name!r})")


def test_testcontainers_for_python_connect(container):
    container.start(RABBITMQ_NODE_PORT=5673, RABBITMQ_DEFAULT_USER="app", RABBITMQ_DEFAULT_PASS="secret",
                    RABBITMQ_DEFAULT_VHOST="shop")
    assert container.connect("5673, 'shop', pika.PlainCredentials('app', 'secret')")


def test_testcontainers_for_go_with_tls(container):
    mounts, trust, _ = with_certificates(container, {"rabbitmq-testcontainers.conf": """default_user = guest
        default_pass = guest
        listeners.tcp = none
        listeners.ssl.default = 5671
        ssl_options.cacertfile = /etc/rabbitmq/ca_cert.pem
        ssl_options.certfile = /etc/rabbitmq/rabbitmq_cert.pem
        ssl_options.keyfile = /etc/rabbitmq/rabbitmq_key.pem
        ssl_options.depth = 1
        ssl_options.verify = verify_peer
        ssl_options.fail_if_no_peer_cert = false"""})
    container.create(mounts=mounts, RABBITMQ_CONFIG_FILE="/etc/rabbitmq/rabbitmq-testcontainers.conf", **GUEST)
    container.awaited()
    container.awaited("started TLS (SSL) listener on [::]:5671")
    assert container.connect("5671, ssl_options=pika.SSLOptions(context)", trust)
    assert "rabbitmq_shovel is enabled" in container.shell("rabbitmq-plugins is_enabled rabbitmq_shovel")
    container.shell("rabbitmq-plugins is_enabled rabbitmq_mqtt", 1)


def test_testcontainers_for_java_with_tls(container):
    mounts, trust, show = with_certificates(container, {"rabbitmq-custom.config": "[{rabbit, []}]."})
    tls = {"CACERTFILE": "/etc/rabbitmq/ca_cert.pem", "CERTFILE": "/etc/rabbitmq/rabbitmq_cert.pem", "DEPTH": 1,
           "KEYFILE": "/etc/rabbitmq/rabbitmq_key.pem", "VERIFY": "verify_peer", "FAIL_IF_NO_PEER_CERT": "true"}
    variables = GUEST | {f"RABBITMQ_SSL_{name}": value for name, value in tls.items()}
    container.create(mounts=mounts, RABBITMQ_CONFIG_FILE="/etc/rabbitmq/rabbitmq-custom.config", **variables)
    container.awaited()
    assert container.connect("5671, ssl_options=pika.SSLOptions(context)", show)
    assert not container.connect("5671, ssl_options=pika.SSLOptions(context)", trust)
    container.shell("tarrymqctl --uri https://localhost:15671 --insecure status && rabbitmqadmin list queues")
    container.start(**variables)
    assert "it ignores RABBITMQ_SSL_" in container.log()


def test_testcontainers_for_java_and_go_set_the_broker_up(container):
    container.create(**GUEST)
    container.awaited()
    for line in ("declare vhost name=v", "declare vhost name=traced tracing=true",
                 "declare vhost_limit vhost=v name=max-connections value=1",
                 "declare exchange name=x type=direct", "declare queue name=q", "declare queue name=q",
                 "--vhost=v declare exchange name=-x type=topic auto_delete=false internal=true durable=false "
                 "arguments={}",
                 """--vhost=v declare queue 'name=a b' auto_delete=true durable=false 'arguments={"x-max-length":9}'""",
                 "declare binding source=x destination=q",
                 "--vhost=v declare binding source=-x 'destination=a b' routing_key=k=1 destination_type=queue "
                 "arguments={}",
                 "declare user name=app password=old tags=", "declare user name=ops password=x tags=monitoring",
                 "declare user name=app password=-new tags=management,policymaker",
                 "declare permission vhost=v user=app configure= 'write=.*' 'read=.*'",
                 """declare policy 'name=a b' pattern=^q priority=1 apply-to=queues 'definition={"max-length":9}'""",
                 """declare policy --vhost=v name=ae pattern=x 'definition={"alternate-exchange":"x"}'""",
                 """declare operator_policy name=o pattern=^q 'definition={"message-ttl":999999}'""",
                 """declare parameter component=federation-upstream name=u 'value={"uri":"amqp://localhost:1"}'"""):
        container.shell(f"rabbitmqadmin {line}")
    container.shell("rabbitmq-plugins enable rabbitmq_shovel rabbitmq_random_exchange")
    assert "rabbitmq_shovel\n" in container.shell("rabbitmq-plugins list --enabled")
    assert container.listed("queues", "vhost", "name", "durable", "auto_delete", "arguments.x-max-length") == [
        ["/", "q", True, False, None], ["v", "a b", False, True, 9]]
    assert ["-x", "topic", False, True] in container.listed("exchanges", "name", "type", "durable", "internal")
    assert ["-x", "a b", "k=1"] in container.listed("bindings", "source", "destination", "routing_key")
    assert ["app", ["management", "policymaker"]] in container.listed("users", "name", "tags")
    assert ["app", "v", "", ".*"] in container.listed("permissions", "user", "vhost", "configure", "read")
    assert container.listed("policies", "vhost", "name", "priority") == [["/", "a b", 1], ["v", "ae", 0]]
    assert container.listed("operator_policies", "name") + container.listed("parameters", "name") == [["o"], ["u"]]
    assert container.listed("vhost_limits", "vhost", "value") == [["v", {"max-connections": 1}]]
    assert container.connect("5672, 'v', pika.PlainCredentials('app', '-new')")


def test_rabbitmqadmin_moves_messages_deletes_and_refuses_the_rest(container):
    container.start(mounts={"/tmp": container.volume("/tmp")})
    for line in ("declare queue name=q queue_type=quorum", "declare exchange name=x type=fanout",
                 "declare binding source=x destination=q 'routing_key=a b'", "export /tmp/all.json",
                 "publish exchange=x routing_key= payload=-",
                 "publish routing_key=q payload=aGk= payload_encoding=base64"):
        container.shell(f"rabbitmqadmin {line}")
    got = json.loads(container.shell("rabbitmqadmin -f pretty_json get queue=q count=2 ackmode=ack_requeue_false"))
    assert [message["payload"] for message in got] == ["-", "hi"]
    for line in ("delete binding source=x destination_type=queue destination=q properties_key=a%20b",
                 "purge queue name=q", "delete queue name=q", "delete exchange name=x"):
        container.shell(f"rabbitmqadmin {line}")
    assert container.listed("queues", "name") == []
    container.shell("rabbitmqadmin import /tmp/all.json")
    assert container.listed("queues", "name", "type") == [["q", "quorum"]]
    container.shell("rabbitmqadmin -f tsv declare queue name=a")
    assert container.shell("rabbitmqadmin -f bash list queues").strip() == "a q"
    assert container.shell("rabbitmqadmin -f tsv -q list queues name --sort=name -R").split() == ["q", "a"]
    for line, text in (("-f tsv list queues name type", "one column"),
                       ("publish routing_key=q payload=% payload_encoding=base64", "not base64"),
                       ("", "these commands"), ("declare queue", "needs name="), ("--vhost", "needs a value"),
                       ("declare queue name=q durabel=true", "no field 'durabel'"), ("--depth=1 list users", "--depth"),
                       ("declare queue name=q durable=1", "true or false"), ("get queue=q ackmode=x", "one of"),
                       ("declare queue 'name durable=x'", "no field")):
        assert text in container.shell(f"rabbitmqadmin {line}", 64)
    container.shell(f"rabbitmqadmin declare queue name=r arguments={quote('{')}", 2)


def test_rabbitmqadmin_takes_the_syntax_of_version_2(container):
    conf = container.files({"rabbitmq.conf": "management.path_prefix = /mq\ndefault_queue_type = quorum"})
    container.start(mounts={"/tmp": container.volume("/tmp"), "/etc/rabbitmq": conf})
    container.shell("healthcheck && rabbitmq-diagnostics check_port_listener 5672")
    binding = "--source x --destination-type queue --destination q --routing-key"
    for line in ("vhosts declare --name v --description 'a b' --tracing", "declare queue --name plain",
                 "--vhost v queues declare --name q --type quorum --durable true",
                 """declare queue --name=own --arguments '{"x-queue-type": "quorum"}'""",
                 """streams declare --name s --expiration 7D --max-length-bytes 9 --arguments '{"a": 1}'""",
                 "declare stream --name t --expiration 1h", "-V v declare exchange --name x",
                 f"-V v exchanges bind {binding} k", f"declare binding --vhost v {binding} 100%",
                 f"-V v bindings delete {binding} 100%", "users declare --name app --password=-pw --tags management",
                 "-u guest -p guest declare user --name other --password pw", "delete user --name other",
                 "-V v declare permissions --username app --configure '' --read '.*' --write '.*'",
                 "user_limits declare --user app --name max-connections --value 3",
                 "-V v declare vhost_limit --name max-queues --value 9",
                 """policies declare --name p --pattern ^q --apply-to queues --definition '{"max-length":9}'""",
                 """operator_policies set --name o --pattern q --applies-to all --definition '{"max-length":9}'""",
                 "global_parameters set --name g --value 1", "global_parameters clear --name g",
                 "vhosts enable_deletion_protection --name v", "health_check local_alarms", "show overview",
                 "health_check port_listener --port 5672", "queues delete --name missing --idempotently",
                 "-V v publish message -e x -k k -m first -p '{\"message_id\": \"1\"}'",
                 "definitions export --file /tmp/all.json",
                 "-V v -H localhost -P 15672 --path-prefix /mq/api -u app -p -pw publish message --routing-key q "
                 "--payload-file /tmp/all.json"):
        container.shell(f"rabbitmqadmin {line}")
    assert container.listed("queues", "vhost", "name", "type") == [
        ["/", "own", "quorum"], ["/", "plain", "classic"], ["/", "s", "stream"], ["/", "t", "stream"],
        ["v", "q", "quorum"]]
    assert container.listed("queues", "arguments")[2] == [
        {"x-queue-type": "stream", "x-max-age": "7D", "x-max-length-bytes": 9, "a": 1}]
    assert [row for row in container.listed("bindings", "source", "routing_key") if row[0]] == [["x", "k"]]
    assert container.listed("policies", "name") + container.listed("operator_policies", "name") == [["p"], ["o"]]
    assert container.listed("vhosts", "description", "default_queue_type")[1] == ["a b", "quorum"]
    assert "first" in container.shell("rabbitmqadmin -V v get messages -q q")
    listing = "rabbitmqadmin --non-interactive queues list --columns name,messages"
    assert container.shell("RABBITMQADMIN_TARGET_VHOST=v " + listing).split() == ["q", "1"]
    assert container.shell(listing).split()[::2] == ["own", "plain", "s", "t"]
    for kind in "users", "policies", "bindings", "parameters", "vhost_limits", "connections", "nodes", "streams":
        container.shell(f"rabbitmqadmin {kind} list")
    container.shell("rabbitmqadmin -V v queues purge --name q && rabbitmqadmin -V v delete queue --name q")
    container.shell("rabbitmqadmin -V v delete queue --name q", 5)
    container.shell("rabbitmqadmin definitions import --stdin </tmp/all.json")
    assert '"q"' in container.shell("rabbitmqadmin -V v definitions export_from_vhost --stdout")
    for line, text in (("queues declare", "--name"), ("queues declare --name", "needs a value"),
                       ("queues declare --name q --durabel true", "no field 'durabel'"),
                       ("queues list --page 1", "no field 'page'"), ("policies patch --name p", "these commands"),
                       ("users declare --name u --password-hash x", "no field 'password_hash'"),
                       ("--config f queues list", "--config"), ("publish message -f /missing", "cannot read")):
        assert text in container.shell(f"rabbitmqadmin {line}", 64)


def test_the_awaited_words_follow_the_import_and_ignore_the_log_settings(container):
    queues = [{"vhost": "/", "name": f"q{number}", "durable": True} for number in range(200)]
    files = container.files({"all.json": json.dumps({"vhosts": [{"name": "/"}], "queues": queues}), "bad.json": "{",
                             "rabbitmq.conf": "log.console.level = error\nlog.console.formatter = json"})
    container.create("--log-file=/etc/rabbitmq/log", mounts={"/etc/rabbitmq": files},
                     TARRYMQ_LOAD_DEFINITIONS="/etc/rabbitmq/all.json")
    container.awaited()
    assert len(container.listed("queues", "name")) == len(queues) and "started TLS" not in container.log()
    assert AWAITED not in container.refusal(mounts={"/run": files}, TARRYMQ_LOAD_DEFINITIONS="/run/bad.json")


def test_a_checkout_on_windows_has_the_same_bytes(tmp_path):
    if not Path(ROOT, ".git").exists():
        skip("the source has come without git")
    names = subprocess.check_output(["git", "-C", ROOT, "ls-files", "docker", "tools", "tests/fuzz/corpus/http"])
    for autocrlf in ("true", "false"):
        subprocess.run(["git", "-C", ROOT, "-c", f"core.autocrlf={autocrlf}", "checkout-index", "--stdin",
                        f"--prefix={tmp_path}/{autocrlf}/"], input=names, check=True)
    subprocess.run(["diff", "-rq", tmp_path / "true", tmp_path / "false"], check=True)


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
    token = key.sign({"iss": "https://localhost", "aud": "mq", "sub": "app", "azp": "app", "exp": 2**32,
                      "scope": "dev read:*/*"})
    container.ctl("list_queues", ":" + token)
    container.ctl("list_queues", status=4)


@pytest.mark.parametrize("line", ["loopback_users.guest = true", "default_pass = $(MISSING)"])
def test_the_image_does_not_open_what_rabbitmq_kept_closed(container, line):
    container.start(mounts={"/etc/rabbitmq": container.files({"rabbitmq.conf": line})}, **GUEST)
    container.shell("tarrymqctl list_queues")
    container.ctl("list_queues", "guest:guest", 4)


@pytest.mark.parametrize("files, variables", [
    ({"rabbitmq.conf": "management.load_definitions = /etc/rabbitmq/definitions.json"}, {}),
    ({"rabbitmq.config": '[{rabbitmq_management, [{load_definitions, "/etc/rabbitmq/definitions.json"}]}].'}, {}),
    ({}, {"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": '-rabbit load_definitions "/etc/rabbitmq/definitions.json"'})])
def test_imported_users_take_the_place_of_guest(container, files, variables):
    users = {"definitions.json": '{"users": [{"name": "ops", "password": "secret", "tags": "administrator"}]}'}
    container.start(mounts={"/etc/rabbitmq": container.files(users | files)}, **variables)
    assert container.ctl("-q list_users name", "ops:secret").split() == ["ops"]


def test_an_imported_administrator_is_the_way_back_in(container):
    data = {OWN: container.volume(OWN)}
    container.start(mounts=data, TARRYMQ_DEFAULT_PASSWORD="forgotten")
    container.ctl("declare_queue orders", "guest:forgotten")
    users = {"rescue.json": '{"users": [{"name": "rescue", "password": "new", "tags": ["administrator"]}]}'}
    container.start(mounts=data | {"/rescue": container.files(users)}, TARRYMQ_LOAD_DEFINITIONS="/rescue")
    container.ctl("change_password guest found", "rescue:new")
    assert container.ctl("-q list_queues name", "guest:found").split() == ["orders"]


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
        assert "not found" not in container.shell("ldd /usr/bin/* /usr/sbin/* /usr/lib/*/*.so*; expr 1 + 1")
        container.shell("nc -z 127.0.0.1 5672 && ! nc -z 127.0.0.1 1883")
        container.start("--http-port=0", "--https-port=15671", "--tls-cert=/tmp/tls.pem", "--tls-key=/tmp/tls.pem",
                        mounts=mounts)
        container.shell("healthcheck && rabbitmq-diagnostics check_running")
        container.create("--demo", mounts=mounts)
        assert container.wait() == 0
