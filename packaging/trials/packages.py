"""Installs, upgrades and removes the Debian package and the RPM, in roots with and without a running systemd."""
import contextlib
import hashlib
import os
import re
import shutil
import struct
from pathlib import Path
from typing import Iterator

import pytest

from compare import Report
from dist import PROGRAMS, check_time_zones, check_worker, released
from harness import ROOT, Broker, Http, check, holds_within, parameter
from roots import CACHE, DEBIAN, Root, attempt, debian, own_network, run, unless_cached
from stock import Stock
from typed_tables import patched_pika

pytestmark = pytest.mark.release
# The commands that make the package of an earlier commit. The first links the system's libraries, and librabbitmq.
OLD_PACKAGES = {
    "781a45b": "cmake --preset release -DTARRY_TESTS=OFF -DTARRY_BENCH=OFF -DCMAKE_CXX_FLAGS_RELWITHDEBINFO=-O0; "
               "CMAKE_BUILD_PARALLEL_LEVEL=$(nproc) tools/package",
    "89e7654": "tools/release pin; tools/release amd64"}   # Debian may no longer have what it had pinned.
GIVEN_PACKAGE = parameter("old_package", "")
SETTINGS, DATA, BACKUPS = "/etc/tarrymq/tarrymq.toml", "/var/lib/tarrymq", "/var/lib/tarrymq-backups"
UNIT, ENABLED = "/usr/lib/systemd/system/tarrymq.service", "/etc/systemd/system/multi-user.target.wants/tarrymq.service"
FILES = [
    SETTINGS, UNIT, "/usr/lib/sysusers.d/tarrymq.conf", "/etc/logrotate.d/tarrymq", "/usr/share/doc/tarrymq/copyright",
    "/usr/share/bash-completion/completions/tarrymqctl", "/usr/share/zsh/vendor-completions/_tarrymqctl",
    "/usr/share/fish/vendor_completions.d/tarrymqctl.fish",
    *(f"/usr/share/man/man1/{program}.1*" for program in PROGRAMS),
    *(f"/usr/share/doc/tarrymq/licences/{library}*" for library in (
        "htm", "preact", "uplot", "nlohmann-json3", "libtomlplusplus", "libcli11"))]
EDITED_PORT = 5680
OWN_ADDRESS, OTHER_ADDRESS = "192.0.2.1", "192.0.2.2"


def deb(architecture: str = "amd64") -> Path:
    return released(f"tarrymq_*_{architecture}.deb")


def old_deb(commit: str) -> Path:
    if GIVEN_PACKAGE:
        return Path(GIVEN_PACKAGE)
    path, source = CACHE / f"{commit}.deb", CACHE / commit
    with unless_cached(path) as partial:
        if partial:
            source.mkdir(exist_ok=True)
            run("sh", "-ec", 'git -C "$0" archive "$1" | tar -xC "$2"; cd "$2"; PATH="$0/build/tools/bin:$PATH"; '
                + OLD_PACKAGES[commit], ROOT, commit, source)
            next(source.glob("build/*/tarrymq_*.deb")).rename(partial)
            shutil.rmtree(source)
    return path


def install(root: Root, package: Path, *options: str) -> None:
    """There is no network, so the root must already have all that the package needs. Nobody answers questions."""
    root.run("apt-get", "install", "-y", *options, root.bring(package))


def check_installed(root: Root) -> None:
    for program in PROGRAMS:
        root.run(program, "--help")
    for pattern in FILES:
        check(any(path.stat().st_size for path in root.top.glob(pattern[1:])), f"there is no {pattern}")
    modes = root.run("stat", "-c", "%U:%G:%a", DATA, BACKUPS, SETTINGS).split()
    check(modes == ["tarrymq:tarrymq:750", "tarrymq:tarrymq:750", "root:tarrymq:640"], f"the owners and modes: {modes}")
    # The package depends on all that its unit calls: kill, say, is not on each machine a program of its own.
    for program in re.findall(r"^Exec\w+=(\S+)", (root / UNIT).read_text(), re.M):
        root.run("test", "-x", program)


def edit_settings(root: Root) -> str:
    text, count = re.subn(r"^(# )?amqp_port = .*", f"amqp_port = {EDITED_PORT}", (root / SETTINGS).read_text(), 1, re.M)
    check(count, "the settings lack amqp_port")
    root.write(SETTINGS, text)
    return text


class Service(Broker):
    """The installed broker, as its clients see it."""

    def __init__(self, root: Root, amqp: int = 5672) -> None:
        super().__init__(root.top.parent)
        self.root, self.data, self.amqp, self.http = root, str(root / DATA), amqp, 15672

    def command(self) -> list[object]:
        """Starts it without systemd."""
        user, group = (int(self.root.run("id", option, "tarrymq")) for option in ("-u", "-g"))
        return [*self.root.enter(user, group), "tarrymq", "--config", SETTINGS]

    def systemctl(self, *words: str) -> None:
        self.root.run("systemctl", *words, "tarrymq")

    def show(self, name: str) -> str:
        return self.root.run("systemctl", "show", "--value", "-p", name, "tarrymq")

    def state(self) -> tuple[str, str]:
        """It waits for a start or stop that a package's script has only asked for."""
        holds_within(lambda: not self.show("Job"))
        return self.show("UnitFileState"), self.show("ActiveState")

    def expect(self, *state: str) -> None:
        check(self.state() == state, f"the service is {self.state()} and should be {state}")

    def check_stock(self, stock: Stock) -> None:
        report = Report()
        stock.compare(report, self)
        check(not report.mismatches, "\n".join(report.mismatches))


@contextlib.contextmanager
def booted(root: Root) -> Iterator[None]:
    with own_network(), root.booted(), patched_pika():
        try:
            yield
        finally:   # pytest shows it after a failure.
            print(attempt(*root.enter(), "journalctl", "-n40", "-u", "tarrymq").stdout)


def check_sandbox(service: Service) -> None:
    """The broker does its work within the limits that the unit sets."""
    pid = service.show("MainPID")
    status = service.root.run("cat", f"/proc/{pid}/status")
    check("Seccomp:\t2" in status and "NoNewPrivs:\t1" in status, f"the sandbox is not in force: {status}")
    check_worker(service)
    check_time_zones(service)
    for host, expected in (OWN_ADDRESS, 200), (OTHER_ADDRESS, 401):
        answer = Http(service.http).request("GET", "/api/whoami", headers={"Host": host})
        check(answer.status == expected, f"guest gets {answer.status} under the name {host}")
    service.root.run("tarrymqctl", "backup", BACKUPS + "/today")
    check(attempt(*service.root.enter(), "tarrymqctl", "backup", "/tmp/today").returncode, "a backup went to /tmp")
    service.systemctl("reload")
    service.api("overview")
    check(service.show("MainPID") == pid, "the broker has been restarted")


def check_removed(root: Root) -> None:
    check(not (root / "usr/bin/tarrymq").exists(), "the program is still there")
    check((root / DATA / "queues").is_dir(), "the data is gone after a removal")


@pytest.mark.parametrize("release, architecture", [*((name, "amd64") for name in DEBIAN), ("debian_12", "arm64")])
def test_deb_without_systemd(release: str, architecture: str, folder: str) -> None:
    root = Root(folder, debian(release, architecture=architecture))
    with own_network():
        install(root, deb(architecture))
        check_installed(root)
        check((root / ENABLED).is_symlink(), "the service is not enabled")
        with Service(root) as broker:
            check_worker(broker)
            check(broker.stop() == 0, "the broker did not stop cleanly")
        check(not root.run("find", DATA, "!", "-user", "tarrymq"), "some of the data is another user's")
        settings = edit_settings(root)
        install(root, deb(architecture), "--reinstall")
        root.run("apt-get", "remove", "-y", "tarrymq")
        check_removed(root)
        check((root / SETTINGS).read_text() == settings, "the settings were overwritten")
        root.run("apt-get", "purge", "-y", "tarrymq")
    for path in DATA, "/etc/tarrymq", ENABLED:
        check(not os.path.lexists(root / path), f"{path} is left after a purge")


@pytest.mark.parametrize("release", DEBIAN)
def test_deb_with_systemd(release: str, folder: str) -> None:
    root = Root(folder, debian(release, "systemd"))
    service = Service(root)
    with booted(root):
        run("ip", "address", "add", OWN_ADDRESS, "dev", "lo")
        install(root, deb())
        check_installed(root)
        service.expect("enabled", "active")
        check_sandbox(service)
        root.run("apt-get", "remove", "-y", "tarrymq")
        check(service.state()[1] == "inactive", "the service is not stopped after a removal")
        install(root, deb())
        service.expect("enabled", "active")


def check_upgrade(root: Root, state: tuple[str, str], *upgrade: str) -> None:
    """Brings the running service into the state, and checks what the command that upgrades it keeps."""
    settings, service = edit_settings(root), Service(root, EDITED_PORT)
    service.systemctl("restart")
    stock = Stock(service, with_groups=False)
    if state[1] == "inactive":
        service.systemctl("stop")
    service.systemctl({"enabled": "enable", "disabled": "disable", "masked": "mask"}[state[0]])
    service.expect(*state)
    before = service.show("InvocationID")
    root.run(*upgrade)
    service.expect(*state)
    check(state[1] == "inactive" or service.show("InvocationID") != before, "the old program still runs")
    check((root / SETTINGS).read_text() == settings, "the settings were overwritten")
    check_installed(root)
    service.systemctl("unmask")
    service.systemctl("start")
    service.check_stock(stock)


STATES = pytest.mark.parametrize("state", [
    ("enabled", "active"), ("enabled", "inactive"), ("disabled", "active"), ("disabled", "inactive"),
    ("masked", "inactive")], ids="_".join)


@STATES
@pytest.mark.parametrize("commit", ["given"] if GIVEN_PACKAGE else OLD_PACKAGES)
def test_upgrade_from_the_old_deb(commit: str, state: tuple[str, str], folder: str) -> None:
    libraries = re.findall(r"\blib[\w.+-]+", run("dpkg-deb", "--field", old_deb(commit), "Depends"))
    here = next(name for name, suite in DEBIAN.items() if suite in Path("/etc/os-release").read_text())
    root = Root(folder, debian(here, "systemd", *libraries))
    with booted(root):
        install(root, old_deb(commit))
        check_upgrade(root, state, "apt-get", "install", "-y", root.bring(deb()))
        check(root.run("dpkg-query", "-Wf", "${Version}", "tarrymq") == run("dpkg-deb", "--field", deb(), "Version"),
              "the old package is still installed")


@pytest.mark.parametrize("architecture, machine", [("amd64", "x86_64"), ("arm64", "aarch64")])
def test_rpm_has_the_files_of_the_deb(architecture: str, machine: str, folder: str) -> None:
    run("dpkg-deb", "--extract", deb(architecture), folder)
    in_deb = {line.replace("  .", " ", 1)
              for line in run("env", "-C", folder, "find", "-type", "f", "-exec", "sha256sum", "{}", "+").splitlines()}
    rows = run("rpm", "-qp", "--qf", "[%{FILEDIGESTS} %{FILENAMES}\n]", released(f"tarrymq-*.{machine}.rpm"))
    in_rpm = {row for row in rows.splitlines() if re.match(r"\w{64} ", row)}   # A folder has no digest.
    check(in_deb and in_deb == in_rpm, f"only one of them has {sorted(in_deb ^ in_rpm)}")


def with_a_lower_release(rpm: Path) -> bytes:
    """Stands in for an earlier RPM. It mends the digests that rpm's database keeps, but not that of the whole file."""
    release, sha1, sha256 = run("rpm", "-qp", "--qf", "%{RELEASE} %{SHA1HEADER} %{SHA256HEADER}", rpm).encode().split()
    data = rpm.read_bytes().replace(release, b"1" + release[1:])   # It begins with the year.
    start = data.index(b"\x8e\xad\xe8\x01", 100)   # The first such header holds the digests of this second one.
    entries, size = struct.unpack_from(">II", data, start + 8)
    header = data[start:start + 16 + 16 * entries + size]
    for digest, function in (sha1, hashlib.sha1), (sha256, hashlib.sha256):
        data = data.replace(digest, function(header).hexdigest().encode())
    return data


@STATES
def test_rpm(state: tuple[str, str], folder: str) -> None:
    root, new = Root(folder, debian("debian_12", "systemd", "rpm")), released("tarrymq-*.x86_64.rpm")
    old = Path(folder, "old.rpm")
    old.write_bytes(with_a_lower_release(new))
    rpm = ["rpm", "--nodeps"]   # Debian's rpm does not know what dpkg has installed.
    service = Service(root)
    with booted(root):
        root.run(*rpm, "--install", "--nodigest", root.bring(old))
        check_installed(root)
        service.systemctl("start")
        check_upgrade(root, state, *rpm, "--upgrade", root.bring(new))
        check(root.run("rpm", "-q", "tarrymq") == new.stem, "the old package is still installed")
        settings = (root / SETTINGS).read_text()
        root.run(*rpm, "--erase", "tarrymq")
        check(service.state()[1] == "inactive" and not os.path.lexists(root / ENABLED), "the service is left")
    check_removed(root)
    check(settings in [path.read_text() for path in (root / SETTINGS).parent.iterdir()], "the settings are gone")
