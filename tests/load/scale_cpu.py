"""Reads from Linux how much CPU time a process and its threads have used."""
import ctypes
import os
import time

from harness import check, until
from scale_clients import STALL_S

LIBC = ctypes.CDLL(None)
IDLE_WINDOW_S = 0.002
IDLE_SHARE = 0.1


def process_cpu_s(pid: int) -> float:
    clock = ctypes.c_int()
    check(LIBC.clock_getcpuclockid(pid, ctypes.byref(clock)) == 0, "the broker has ended")
    return time.clock_gettime(clock.value)


def read_thread_file(pid: int, thread: str, name: str) -> bytes:
    """Returns nothing if the thread has ended."""
    try:
        with open(f"/proc/{pid}/task/{thread}/{name}", "rb", buffering=0) as file:
            return file.read(512)
    except (FileNotFoundError, ProcessLookupError):
        return b""


def thread_cpu_s(pid: int, thread: str) -> float:
    return int(read_thread_file(pid, thread, "schedstat").partition(b" ")[0] or 0) / 1e9


def times_scheduled(pid: int) -> dict[str, int]:
    """Returns how often each thread has been given a core."""
    return {thread: int(read_thread_file(pid, thread, "schedstat").rpartition(b" ")[2] or 0)
            for thread in os.listdir(f"/proc/{pid}/task")}


def has_active_thread(pid: int) -> bool:
    """Reports whether a thread runs, waits for a core or waits for the disk."""
    return any(read_thread_file(pid, thread, "stat").rpartition(b") ")[2][:1] in (b"R", b"D")
               for thread in os.listdir(f"/proc/{pid}/task"))


def wait_until_idle(pid: int) -> None:
    """Waits until all threads sleep and have hardly run for a moment. Waiting for a core does not count as sleep."""
    def idle() -> bool:
        before_s = process_cpu_s(pid)
        time.sleep(IDLE_WINDOW_S)
        return not has_active_thread(pid) and process_cpu_s(pid) - before_s < IDLE_WINDOW_S * IDLE_SHARE

    until(idle, "the broker stays busy", STALL_S, pause_s=0)
