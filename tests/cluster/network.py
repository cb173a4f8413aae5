"""Gives each server of a test a network namespace of its own, with links that can be cut or delayed.

The test runs in a new namespace too, which routes between the others. Nothing outside these namespaces is changed.
Where the machine allows no namespaces, all servers share 127.0.0.1 and a fault of a link skips the case.
"""
import concurrent.futures
import contextlib
import ctypes
import fcntl
import os
import queue
import struct
import subprocess
import threading
import time
from pathlib import Path
from typing import Iterable, Iterator

from harness import check, skip

CLONE_NEWUSER, CLONE_NEWNET = 0x10000000, 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
FORWARDING = "/proc/sys/net/ipv4/ip_forward"

Host = str   # its address
_isolated = False


def is_isolated() -> bool:
    return _isolated


def isolate() -> None:
    """Moves this process into namespaces of its own for good, if the machine allows that. It must have one thread."""
    global _isolated
    for name in list(os.environ):   # The user's settings and proxies must not reach the test's programs.
        if name.startswith(("TARRYMQ", "ETCD")) or name.lower().endswith("_proxy"):
            del os.environ[name]
    trial = f"ip link add name trial0 type veth peer name trial1 && ip rule add blackhole && echo 1 >{FORWARDING}"
    if subprocess.run(["unshare", "-rn", "sh", "-c", trial], capture_output=True).returncode != 0:
        return
    as_root = {"setgroups": "deny", "uid_map": f"0 {os.geteuid()} 1", "gid_map": f"0 {os.getegid()} 1"}
    check(ctypes.CDLL(None).unshare(CLONE_NEWUSER | CLONE_NEWNET) == 0, "cannot make a user namespace")
    for name, text in as_root.items():
        Path("/proc/self", name).write_text(text)
    _isolated = True


def run_ip(commands: Iterable[str], enter: Iterable[str] = ()) -> None:
    done = subprocess.run([*enter, "ip", "-batch", "-"], input="\n".join(commands), text=True, capture_output=True)
    check(done.returncode == 0, f"ip failed: {done.stderr}")


def new_namespace() -> str:
    """Returns the path of a network namespace that lives as long as this process."""
    def leave() -> int:
        check(ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0, "cannot make a network namespace")
        return os.open("/proc/thread-self/ns/net", os.O_RDONLY)

    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        return f"/proc/{os.getpid()}/fd/{thread.submit(leave).result()}"


class DelayLine:
    """A device that returns each packet to the router after a delay. Not every kernel has tc's netem."""

    def __init__(self, name: str, seconds: float) -> None:
        try:
            self.device = os.open("/dev/net/tun", os.O_RDWR)
            fcntl.ioctl(self.device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
        except OSError as error:
            skip(f"a delayed link needs /dev/net/tun: {error}")
        self.seconds = seconds
        self.packets: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()
        for work in self.take, self.give_back:
            threading.Thread(target=work, daemon=True).start()

    def take(self) -> None:
        while True:
            packet = os.read(self.device, 1 << 16)
            self.packets.put((time.monotonic() + self.seconds, packet))

    def give_back(self) -> None:
        while True:
            due, packet = self.packets.get()
            time.sleep(max(0.0, due - time.monotonic()))
            os.write(self.device, packet)


class Network:
    def __init__(self) -> None:
        self.devices: dict[Host, str] = {}        # the router's device for each host
        self.enter: dict[Host, list[str]] = {}    # A command runs on a host if it follows these words.
        self.delay_lines = 0
        if not is_isolated():
            return
        run_ip(["link set lo up"])
        for path, value in ((FORWARDING, "1"), ("/proc/sys/net/ipv4/conf/all/rp_filter", "0"),
                            ("/proc/sys/net/ipv4/conf/default/rp_filter", "0")):
            with open(path, "w") as file:
                file.write(value)

    @staticmethod
    def require() -> None:
        if not is_isolated():
            skip("this machine does not allow network namespaces (unshare -rn)")

    def add_host(self) -> Host:
        if not is_isolated():
            return "127.0.0.1"
        number, namespace = len(self.devices) + 1, new_namespace()
        device, subnet = f"host{number}", f"10.77.{number}"
        host = subnet + ".2"
        self.enter[host] = ["nsenter", "--net=" + namespace]
        run_ip([f"link add name {device} type veth peer name eth0 netns {namespace}",
                f"address add {subnet}.1/24 dev {device}", f"link set {device} up"])
        run_ip(["link set lo up", f"address add {host}/24 dev eth0", "link set eth0 up",
                f"route add default via {subnet}.1"], self.enter[host])
        self.devices[host] = device
        return host

    @contextlib.contextmanager
    def rules(self, rules: list[str]) -> Iterator[None]:
        self.require()
        run_ip(f"rule add {rule}" for rule in rules)
        try:
            yield
        finally:
            run_ip(f"rule delete {rule}" for rule in rules)

    def between(self, host: Host, others: Iterable[Host], action: str) -> contextlib.AbstractContextManager[None]:
        self.require()
        pairs = [pair for other in others for pair in ((host, other), (other, host))]
        return self.rules([f"iif {self.devices[source]} to {target} {action}" for source, target in pairs])

    def black_hole(self, host: Host, others: Iterable[Host]) -> contextlib.AbstractContextManager[None]:
        """Drops the packets between a host and the others, and tells nobody."""
        return self.between(host, others, "blackhole")

    def one_way(self, sources: Iterable[Host], target: Host) -> contextlib.AbstractContextManager[None]:
        """Drops the packets from the sources to the target, and lets those in the other direction pass."""
        self.require()
        return self.rules([f"iif {self.devices[source]} to {target} blackhole" for source in sources])

    def cut(self, host: Host, others: Iterable[Host]) -> contextlib.AbstractContextManager[None]:
        """Drops the packets and tells the sender, so that new connections fail at once."""
        return self.between(host, others, "unreachable")

    def unplug(self, host: Host) -> contextlib.AbstractContextManager[None]:
        """Nothing reaches the host, not even the test's clients, and it reaches no other host."""
        return self.rules([f"from {host} blackhole", f"to {host} blackhole"])

    def delay(self, host: Host, others: Iterable[Host], seconds: float) -> contextlib.AbstractContextManager[None]:
        """Delays each packet between a host and the others, in both directions."""
        self.require()
        self.delay_lines += 1
        name, table = f"delay{self.delay_lines}", 100 + self.delay_lines
        DelayLine(name, seconds)
        run_ip([f"link set {name} up", f"route add default dev {name} table {table}"])
        return self.between(host, others, f"lookup {table}")
