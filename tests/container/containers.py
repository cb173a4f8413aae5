"""The container image as an engine runs it: with a read-only root, and its own processes, mounts and network.

It needs root. docker/try_image runs these cases on the image of a release. Otherwise the image's scripts run with the
ordinary build and this machine's tools: `tools/test tests/container/containers.py`.
"""
import json
import os
import subprocess
from pathlib import Path

import pytest

from harness.broker import ROOT
from harness.checks import skip
from harness.identity_provider import Key
import image_rig
from image_rig import ARCHIVE, AWAITED, CHECKS, GUEST, OUTSIDE, OWN, THEIRS

pytestmark = pytest.mark.faults
container, unpacked = image_rig.container, image_rig.unpacked   # the fixtures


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
