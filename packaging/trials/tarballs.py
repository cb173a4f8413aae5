"""Runs the tarballs in bare roots, from a folder with a space in its name, as a user who has no account."""
import contextlib
import os
import secrets
import socketserver
import struct
import threading
from pathlib import Path
from typing import Iterator

import pytest

from dist import PROGRAMS, check_time_zones, check_worker, tarball, unpack
from harness import Broker, Process, check, free_ports
from harness.certificates import Authority, enable_tls
from harness.wire import Wire
from kill_loop import kill_loop
from roots import DEBIAN, Root, attempt, debian, own_network, run

pytestmark = pytest.mark.release
USER = 4711
IN_HOSTS, IN_DNS = "listed.test", "asked.test"
DEBIANS_BUNDLE, RED_HATS_BUNDLE = "/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"


class Unpacked:
    def __init__(self, root: Root, architecture: str) -> None:
        self.root, self.as_user = root, root.enter(USER, USER)
        self.programs = unpack(architecture, root / "srv/odd place")
        self.brokers = contextlib.ExitStack()

    def broker(self, *flags: str) -> Broker:
        """Returns a broker that is not started yet, with an empty folder of the user's."""
        home = self.root / secrets.token_hex(4)
        home.mkdir()
        os.chown(home, USER, USER)
        broker = Broker(home, *flags, program=str(self.programs / "tarrymq"))
        broker.wrapper = self.as_user
        self.brokers.callback(broker.end)
        return broker

    def trust(self, bundle: str, *authorities: Authority) -> None:
        """Makes this the system's only bundle of certificates."""
        run("rm", "-rf", self.root / "etc/ssl", self.root / "etc/pki")
        if authorities:
            self.root.write(bundle, "".join(Path(authority.cert).read_text() for authority in authorities))


class NameServer(socketserver.BaseRequestHandler):
    """Knows only that IN_DNS is 127.0.0.1."""

    def handle(self) -> None:
        query, link = self.request
        name = query[12:query.index(0, 12) + 1]
        question = query[12:12 + len(name) + 4]
        known = name == b"".join(bytes([len(label)]) + label for label in (IN_DNS + ".").encode().split(b"."))
        answer = struct.pack(">HHHIH4B", 0xC00C, 1, 1, 60, 4, 127, 0, 0, 1) * (known and question[-4:-2] == b"\0\1")
        header = struct.pack(">5H", 0x8180 if known else 0x8183, 1, bool(answer), 0, 0)
        link.sendto(query[:2] + header + question + answer, self.client_address)


@contextlib.contextmanager
def host_names(root: Root) -> Iterator[None]:
    root.write("/etc/hosts", f"127.0.0.1 localhost {IN_HOSTS}\n")
    (root / "etc/resolv.conf").unlink(missing_ok=True)   # It may be a link that leaves the root.
    root.write("/etc/resolv.conf", "nameserver 127.0.0.1\n")
    with socketserver.UDPServer(("127.0.0.1", 53), NameServer) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield
        finally:
            server.shutdown()


def check_worker_and_tls(unpacked: Unpacked) -> None:
    for program in PROGRAMS:
        run(*unpacked.as_user, unpacked.programs / program, "--help")
    broker = unpacked.broker()
    port, context = enable_tls(broker)
    run("chown", "-R", USER, broker.dir)
    check_worker(broker.start())
    check_time_zones(broker)
    check(broker.status("Uid") == USER, "the broker runs as another user")
    with contextlib.closing(Wire(port, tls=context)) as wire:
        wire.open()
        wire.declare(1, "over TLS")
    check(broker.stop() == 0, "the broker did not stop cleanly")


def check_names_and_trust(unpacked: Unpacked) -> None:
    """tarrymqctl connects to a broker, and further brokers to etcd. None of them is told whom to trust."""
    server = unpacked.broker()
    ours, other = Authority(server.dir), Authority(server.dir, "other")
    cert, key = ours.sign("server", "server", f"DNS:{IN_HOSTS},DNS:{IN_DNS}")
    secret = Path(server.dir, "secret")
    secret.touch(0o600)
    secret.write_text(secrets.token_hex(24))
    run("chown", "-R", USER, server.dir)
    https, etcd_port, cluster_port = free_ports(3)
    server.flags = [f"--https-port={https}", f"--tls-cert={cert}", f"--tls-key={key}",
                    f"--http-allowed-hosts={IN_HOSTS},{IN_DNS}"]
    server.start()
    etcd, url = Process(server.dir + "/etcd.log"), f"https://127.0.0.1:{etcd_port}"
    unpacked.brokers.callback(etcd.end)
    etcd.spawn(["etcd", "--data-dir", server.dir + "/etcd", "--listen-client-urls", url, "--advertise-client-urls", url,
                "--cert-file", cert, "--key-file", key])

    trials: list[tuple[str, str, list[Authority]]] = [
        (IN_HOSTS, DEBIANS_BUNDLE, [other, ours]), (IN_DNS, DEBIANS_BUNDLE, [other]), (IN_HOSTS, "no bundle", []),
        (IN_DNS, RED_HATS_BUNDLE, [other, ours]), (IN_HOSTS, RED_HATS_BUNDLE, [other])]
    for number, (name, bundle, authorities) in enumerate(trials):
        unpacked.trust(bundle, *authorities)
        what = f"{name}, with {[authority.name for authority in authorities]} in {bundle}"
        ctl = attempt(*unpacked.as_user, unpacked.programs / "tarrymqctl", f"--uri=https://guest:guest@{name}:{https}",
                      "list_users")
        node = unpacked.broker(f"--etcd-endpoints=https://{name}:{etcd_port}", f"--cluster-name=trial{number}",
                               "--cluster-node=node", f"--cluster-bind=127.0.0.1:{cluster_port}",
                               f"--cluster-secret-file={secret}").start()
        if ours in authorities:
            check(ctl.returncode == 0 and "guest" in ctl.stdout, f"tarrymqctl refuses {what}: {ctl.stdout}")
            node.logged("was elected to lead")
        else:
            check(ctl.returncode != 0 and "certificate" in ctl.stdout, f"tarrymqctl accepts {what}: {ctl.stdout}")
            node.logged("cannot reach etcd.*certificate verify failed")
        node.kill()


def try_tarball(architecture: str, root: Root) -> None:
    unpacked = Unpacked(root, architecture)
    with own_network(), host_names(root), unpacked.brokers:
        check_worker_and_tls(unpacked)
        check_names_and_trust(unpacked)
        kill_loop(unpacked.broker(), 5)


@pytest.mark.parametrize("architecture", ["amd64", "arm64"])
def test_size(architecture: str) -> None:
    size = tarball(architecture).stat().st_size
    check(size < 30_000_000, f"the tarball has {size} bytes")


@pytest.mark.parametrize("release", DEBIAN)
def test_in_a_bare_root(release: str, folder: str) -> None:
    try_tarball("amd64", Root(folder, debian(release)))


@pytest.mark.parametrize("architecture", ["amd64", "arm64"])
def test_without_a_c_library(architecture: str, folder: str) -> None:
    try_tarball(architecture, Root(folder, None))
