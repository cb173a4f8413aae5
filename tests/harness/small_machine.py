"""Runs a test's broker as it would run in a small container.

    with SmallMachine(broker, 128, one_core=True, descriptors=256) as machine, SmallDisk(broker, 300) as disk:
        broker.start()
        ...

Both apply to every start inside the block and kill the broker at its end. They add to `broker.args` and
`broker.environment`, so set those first. Each prints a line that says how it enforces its limit.
SMALL_MACHINE_NO_CGROUP=1 and SMALL_MACHINE_NO_MOUNT=1 force the modes that need no privileges.
"""
import contextlib
import ctypes
import errno
import os
import resource
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

from broker_cases import check, faulty_disk
from .broker import Broker

MIB = 1 << 20
CLONE_NEWNS = 0x20000


def _kill(broker: Broker) -> None:
    if broker.p and broker.p.poll() is None:
        broker.kill()


def _make_cgroup(size: int) -> Path | None:
    """Returns a new child of this process's memory cgroup that has `size` bytes and no swap, if one can be made."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    paths = {controller: path for _, controllers, path in lines for controller in controllers.split(",")}
    if "memory" in paths:
        parent = "/sys/fs/cgroup/memory" + paths["memory"]
        limit, swap = "memory.limit_in_bytes", "memory.swappiness"
    else:
        parent = "/sys/fs/cgroup" + paths.get("", "")
        limit, swap = "memory.max", "memory.swap.max"
    try:
        group = Path(tempfile.mkdtemp(prefix="tarrymq-test-", dir=parent))
    except OSError:
        return None
    try:
        # Under cgroup v2 the file is missing unless the parent passes the memory controller on.
        with open(group / limit, "r+") as file:
            file.write(str(size))
        if (group / swap).exists():
            (group / swap).write_text("0")
    except OSError:
        group.rmdir()
        return None
    return group


class SmallMachine:
    """Limits the broker's memory, and fails at the end of the block if the broker needed more.

    Without a cgroup the broker gets the memory limit that it would have derived from one, and its peak resident size
    is compared with the machine's size.
    """

    def __init__(self, broker: Broker, memory_mib: int, one_core: bool = False, descriptors: int = 0) -> None:
        self.broker, self.memory_mib, self.one_core, self.descriptors = broker, memory_mib, one_core, descriptors
        self.cgroup: Path | None = None
        self._peak_mib = 0.0
        self._ended = threading.Event()
        self._watcher = threading.Thread(target=self._watch, daemon=True)

    def __enter__(self) -> "SmallMachine":
        if not os.environ.get("SMALL_MACHINE_NO_CGROUP"):
            self.cgroup = _make_cgroup(self.memory_mib * MIB)
        if not self.cgroup and "--memory-limit-bytes" not in self.broker.args:
            self.broker.args += ["--memory-limit-bytes", str(self.memory_mib * MIB // 10 * 6)]
        if self.descriptors:
            self.broker.limits[resource.RLIMIT_NOFILE] = self.descriptors
        self.broker.before_exec = self._confine
        self._watcher.start()
        print(f"machine: {self.memory_mib} MiB, {self.mode}", file=sys.stderr, flush=True)
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._watcher.join()
        try:
            self.check()   # also after another error, which a killed broker would explain
        finally:
            _kill(self.broker)
            self.broker.before_exec = None
            if self.cgroup:
                self.cgroup.rmdir()

    @property
    def mode(self) -> str:
        return "enforced by a cgroup" if self.cgroup else "checked against the peak resident size (no cgroup)"

    def peak_mib(self) -> float:
        """Returns the largest resident size of all starts so far."""
        with contextlib.suppress(OSError):
            if self.broker.p and self.broker.p.returncode is None:
                self._peak_mib = max(self.broker.peak_mib(), self._peak_mib)
        return self._peak_mib

    def check(self) -> None:
        """Fails if the broker has needed more memory than the machine has."""
        peak = self.peak_mib()
        if not self.cgroup:
            return check(peak <= self.memory_mib, f"the broker used {peak:.0f} of {self.memory_mib} MiB")
        for file in (self.cgroup / "memory.oom_control", self.cgroup / "memory.events"):
            if file.exists():
                counts = dict(line.split() for line in file.read_text().splitlines())
                check(counts.get("oom_kill", "0") == "0", f"the kernel killed the broker at {self.memory_mib} MiB")

    def _watch(self) -> None:
        while not self._ended.wait(0.05):   # the kernel forgets the peak when a test kills the process
            self.peak_mib()

    def _confine(self) -> None:
        if self.cgroup:
            (self.cgroup / "cgroup.procs").write_text(str(os.getpid()))
        if self.one_core:
            os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})


class SmallDisk:
    """Puts the data directory on a disk that the test can fill. Enter it before the first start.

    The disk is an ext4 image, because the pages of a tmpfs would count as the broker's memory. It is mounted in a
    namespace that only the calling thread and its later threads and children see. Where that fails, `real` is false:
    the disk has no size, and disk_shim.c fails all writes between fill() and make_room().
    """

    def __init__(self, broker: Broker, size_mib: int) -> None:
        self.broker, self.size_mib, self.real = broker, size_mib, False
        self._root = Path(broker.dir, "disk")
        self._ballast = self._root / "ballast"

    def __enter__(self) -> "SmallDisk":
        self.real = not os.environ.get("SMALL_MACHINE_NO_MOUNT") and self._mount()
        if self.real:
            (self._root / "data").mkdir()
            Path(self.broker.dir, "data").symlink_to(self._root / "data")
        else:
            self.broker.environment = {**(self.broker.environment or {}), **faulty_disk(self.broker, "0")}
        mode = f"{self.size_mib} MiB of ext4" if self.real else "simulated by the disk shim (no mount)"
        print(f"disk: {mode}", file=sys.stderr, flush=True)
        return self

    def __exit__(self, *_: object) -> None:
        _kill(self.broker)
        if self.real:
            subprocess.run(["umount", "--lazy", self._root], check=True)

    def free_bytes(self) -> int:
        status = os.statvfs(self._root if self.real else self.broker.dir)
        return status.f_bavail * status.f_frsize

    def fill(self, leave_bytes: int = 0) -> None:
        """Takes the free space, as another program would. Calling it again takes what was freed since."""
        if not self.real:
            return self._tell_shim("F")
        with open(self._ballast, "ab") as file:
            step = self.size_mib * MIB
            while (step := min(step, self.free_bytes() - leave_bytes)) > 0:
                try:
                    os.posix_fallocate(file.fileno(), self._ballast.stat().st_size, step)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    step //= 2

    def make_room(self, some_bytes: int = 0) -> None:
        """Gives back what fill() took, or only `some_bytes` of it."""
        if not self.real:
            return self._tell_shim("0")
        if some_bytes:
            return os.truncate(self._ballast, self._ballast.stat().st_size - some_bytes)
        self._ballast.unlink(missing_ok=True)

    def _tell_shim(self, fault: str) -> None:
        with open(self.broker.environment["DISK_SHIM_WORD"], "r+") as file:
            file.write(fault)

    def _mount(self) -> bool:
        if ctypes.CDLL(None).unshare(CLONE_NEWNS) != 0:
            return False
        self._root.mkdir()
        with tempfile.NamedTemporaryFile(dir=self.broker.dir) as image:
            image.truncate(self.size_mib * MIB)
            try:
                for command in (["mount", "--make-rprivate", "/"],
                                ["mkfs.ext4", "-q", "-m", "0", "-b", "4096", "-J", "size=4", image.name],
                                ["mount", "-o", "loop", image.name, str(self._root)]):
                    subprocess.run(command, check=True, capture_output=True)
            except (OSError, subprocess.CalledProcessError):
                return False
        return True
