"""Runs a test's broker as it would run in a small container.

    with SmallMachine(broker, 128, one_core=True, descriptors=256) as machine, SmallDisk(broker, 300) as disk:
        broker.start()
        ...

Both apply to every start inside the block and kill the broker at its end. They add to `broker.flags` and
`broker.environment`, so set those first. Each prints a line that says how it enforces its limit, and a memory
limit that nothing enforces is a warning at the end of the run.
SMALL_MACHINE_NO_CGROUP=1 and SMALL_MACHINE_NO_MOUNT=1 force the modes that need no privileges.
"""
import contextlib
import errno
import os
import resource
import subprocess
import tempfile
import threading
import warnings
from pathlib import Path
from typing import Iterator, Sequence

from .broker import Broker
from .cgroups import parent_for
from .checks import check
from .process import Process
from .shims import faulty_disk, set_fault

MIB = 1 << 20


@contextlib.contextmanager
def share_of_a_core(processes: Sequence[Process], share: float) -> Iterator[None]:
    """Holds the processes to this share together from their next start, and then kills them. It needs a cgroup."""
    def enter() -> None:
        (group / "cgroup.procs").write_text(str(os.getpid()))

    parent, is_v1 = parent_for("cpu")
    group, quota_us = Path(tempfile.mkdtemp(prefix="tarrymq-test-", dir=parent)), round(share * 100_000)
    try:
        (group / ("cpu.cfs_quota_us" if is_v1 else "cpu.max")).write_text(str(quota_us))   # in each 100 ms
        for process in processes:
            process.before_exec = enter
        yield
    finally:
        for process in processes:
            Process.end(process)
            process.before_exec = None
        group.rmdir()


def _make_cgroup(size: int) -> Path:
    """Returns a new memory cgroup that has `size` bytes and no swap. It raises OSError if none can be made."""
    parent, is_v1 = parent_for("memory")
    limit, swap = ("memory.limit_in_bytes", "memory.swappiness") if is_v1 else ("memory.max", "memory.swap.max")
    group = Path(tempfile.mkdtemp(prefix="tarrymq-test-", dir=parent))
    try:
        with open(group / limit, "r+") as file:   # Only the kernel may have made the file.
            file.write(str(size))
        if (group / swap).exists():
            (group / swap).write_text("0")
    except OSError:
        group.rmdir()
        raise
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
            try:
                self.cgroup = _make_cgroup(self.memory_mib * MIB)
            except OSError as error:
                warnings.warn(f"no memory limit is enforced, because no cgroup can be made ({error.strerror}); "
                              "only the broker's peak resident size is checked")
        if not self.cgroup and "--memory-limit-bytes" not in self.broker.flags:
            self.broker.flags += ["--memory-limit-bytes", str(self.memory_mib * MIB // 10 * 6)]
        if self.descriptors:
            self.broker.limits[resource.RLIMIT_NOFILE] = self.descriptors
        self.broker.before_exec = self._confine
        self._watcher.start()
        print(f"machine: {self.memory_mib} MiB, {self.mode}")
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._watcher.join()
        try:
            self.check()   # also after another error, which a killed broker would explain
        finally:
            Process.end(self.broker)   # Broker.end would also remove its directory.
            self.broker.before_exec = None
            if self.cgroup:
                self.cgroup.rmdir()

    @property
    def mode(self) -> str:
        return "enforced by a cgroup" if self.cgroup else "checked against the peak resident size (no cgroup)"

    def peak_mib(self) -> float:
        """Returns the largest resident size of all starts so far."""
        with contextlib.suppress(OSError):
            if self.broker.process and self.broker.process.returncode is None:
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


@contextlib.contextmanager
def mounted(broker: Broker, *arguments: str) -> Iterator[Path | None]:
    """Puts the data directory on the file system that `mount ARGUMENTS` gives, and kills the broker at the end.

    It yields the root of the file system, or None where mounting is not allowed. The mount is in the namespace of a
    process of its own, so it ends with that process however the test ends. Others reach it through /proc.
    """
    holder, root = Process(Path(broker.dir, "mount.log")), Path(broker.dir, "disk")
    with tempfile.TemporaryDirectory(dir=broker.dir) as point:
        script = 'mount "$@" "$0" && cd "$0" && echo && exec sleep infinity'
        holder.spawn(["unshare", "--mount", "sh", "-c", script, point, *arguments], stdout=subprocess.PIPE)
        try:
            if real := holder.process.stdout.readline():
                root.symlink_to(f"/proc/{holder.pid}/cwd")
                (root / "data").mkdir()
                Path(broker.data).symlink_to(root / "data")
            yield root if real else None
        finally:
            Process.end(broker)
            holder.end()
            holder.process.stdout.close()


class SmallDisk:
    """Puts the data directory on a disk that the test can fill. Enter it before the first start.

    The disk is an ext4 image, because the pages of a tmpfs would count as the broker's memory. Where it cannot be
    mounted, `real` is false: the disk has no size, and disk_shim.c fails all writes between fill() and make_room().
    """

    def __init__(self, broker: Broker, size_mib: int) -> None:
        self.broker, self.size_mib, self.real = broker, size_mib, False
        self._root = Path(broker.dir, "disk")
        self._ballast = self._root / "ballast"
        self._mount = contextlib.ExitStack()

    def __enter__(self) -> "SmallDisk":
        self.real = not os.environ.get("SMALL_MACHINE_NO_MOUNT") and self._mount_image()
        if not self.real:
            self.broker.environment.update(faulty_disk(self.broker, "0"))
        mode = f"{self.size_mib} MiB of ext4" if self.real else "simulated by the disk shim (no mount)"
        print(f"disk: {mode}")
        return self

    def __exit__(self, *_: object) -> None:
        Process.end(self.broker)
        self._mount.close()

    def free_bytes(self) -> int:
        status = os.statvfs(self._root if self.real else self.broker.dir)
        return status.f_bavail * status.f_frsize

    def fill(self, leave_bytes: int = 0) -> None:
        """Takes the free space, as another program would. Calling it again takes what was freed since."""
        if not self.real:
            return set_fault(self.broker, "F")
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
            return set_fault(self.broker, "0")
        if some_bytes:
            return os.truncate(self._ballast, self._ballast.stat().st_size - some_bytes)
        self._ballast.unlink(missing_ok=True)

    def _mount_image(self) -> bool:
        with tempfile.NamedTemporaryFile(dir=self.broker.dir) as image:
            image.truncate(self.size_mib * MIB)
            try:
                subprocess.run(["mkfs.ext4", "-q", "-m", "0", "-b", "4096", "-J", "size=4", image.name], check=True,
                               capture_output=True)
                return bool(self._mount.enter_context(mounted(self.broker, "-o", "loop", image.name)))
            except (OSError, subprocess.CalledProcessError):
                return False
