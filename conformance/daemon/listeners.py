"""The addresses on which the broker listens: several at once, IPv4 and IPv6, and host names."""
import contextlib
import socket
import subprocess
from pathlib import Path
from typing import Iterator

import pytest

from harness import PROGRAM, Broker, Http, check, free_ports, need, skip, until
from harness.certificates import enable_tls
from harness.client import Client

pytestmark = pytest.mark.details


@pytest.fixture
def daemon() -> Iterator[Broker]:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        skip("this machine has no IPv6 loopback")
    broker = Broker()
    yield broker
    broker.end()


def addresses_of(broker: Broker) -> list[str]:
    return [one["ip_address"] for one in broker.api("overview")["listeners"] if one["protocol"] == "amqp"]


def start_in_namespaces(broker: Broker, kinds: str, script: str) -> None:
    need("unshare")
    if subprocess.run(["unshare", kinds, "sh", "-c", script], capture_output=True).returncode != 0:
        skip(f"this machine does not allow unshare {kinds}")
    command = broker.command()
    setattr(broker, "command", lambda: ["unshare", kinds, "sh", "-c", script + ' && exec "$@"', "sh", *command])
    broker.start()


def test_every_port_serves_localhost_over_both_protocols(daemon: Broker) -> None:
    amqps, tls = enable_tls(daemon)
    https, metrics = free_ports(2)
    daemon.flags += ["--https-port", str(https), "--metrics-port", str(metrics)]
    daemon.start()
    check(f"amqp 127.0.0.1:{daemon.amqp}, " in daemon.ready_line and "also on ::1" in daemon.ready_line,
          daemon.ready_line)
    check(addresses_of(daemon) == ["127.0.0.1", "::1"], addresses_of(daemon))
    for host in "127.0.0.1", "::1":
        Client(daemon.amqp, host=host).close()
        Client(amqps, host=host, tls=tls).close()
        Http(daemon.http, host=host).api("whoami")
        Http(https, host=host, tls=tls).api(f"health/checks/port-listener/{amqps}")
        lines = Http(metrics, None, host).request("GET", "/metrics").text.splitlines()
        check(sum(line.startswith("tarrymq_tls_certificate_expiry") for line in lines) == 2, "a series for each port")


def test_a_list_may_have_addresses_and_host_names(daemon: Broker) -> None:
    hosts, config = Path(daemon.dir, "hosts"), Path(daemon.dir, "tarrymq.toml")
    hosts.write_text("::1 mq.test\n127.0.0.3 mq.test\n2001:db8::1 mq.test\n")
    config.write_text('bind = ["127.0.0.2", "mq.test", "[::1]"]\n')
    daemon.flags += ["--config", str(config)]
    daemon.host = "127.0.0.3"
    start_in_namespaces(daemon, "-rm", f"mount --bind {hosts} /etc/hosts")
    check(addresses_of(daemon) == ["127.0.0.2", "127.0.0.3", "::1"], addresses_of(daemon))
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", daemon.amqp))


def test_an_ipv4_client_keeps_its_address_beside_ipv6(daemon: Broker) -> None:
    daemon.flags += ["--bind", "::"]
    daemon.start()
    with contextlib.closing(Client(daemon.amqp)), contextlib.closing(Client(daemon.amqp, host="::1")):
        until(lambda: {one["peer_host"] for one in daemon.api("connections")} == {"127.0.0.1", "::1"}, "no such peers")


@pytest.mark.parametrize("flags", [[], ["--bind", "::"]])
def test_a_machine_without_ipv6_addresses_starts(daemon: Broker, flags: list[str]) -> None:
    daemon.flags += flags
    start_in_namespaces(daemon, "-rn", "ip link set lo up && echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6")
    check("::1" not in daemon.ready_line, daemon.ready_line)


def test_the_url_for_a_health_check_follows_the_settings() -> None:
    for flags, url in (("--bind 0.0.0.0", "http://127.0.0.1:15672"), ("--http-port 0", ""),
                       ("--bind fd00::1 --http-port 0 --https-port 7 --tls-cert a --tls-key b", "https://[fd00::1]:7")):
        check(subprocess.check_output([PROGRAM, "--print-url", *flags.split()], text=True).strip() == url, flags)


def test_what_cannot_be_bound_is_named(daemon: Broker) -> None:
    with socket.create_server(("::1", daemon.http), family=socket.AF_INET6):
        check(f"cannot listen on [::1]:{daemon.http} (http_port)" in daemon.refused_start(), daemon.log())
    for bind, words in (("localhost, 2001:db8::1", "cannot listen on [2001:db8::1]:"),
                        ("::1,localhost:5672", "without ports")):
        daemon.flags = ["--bind", bind]
        check(words in daemon.refused_start(), daemon.log())
