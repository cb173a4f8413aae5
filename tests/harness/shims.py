"""Libraries that a broker preloads to meet a faulty disk or clock."""
import os
import subprocess

from .broker import ROOT, Broker
from .checks import need, until


def preload(broker: Broker, source: str) -> dict[str, str]:
    """Compiles a C file below tests/ and returns the environment that preloads it."""
    need("cc")
    library = os.path.join(broker.dir, os.path.basename(source) + ".so")
    subprocess.run(["cc", "-shared", "-fPIC", "-w", "-o", library, os.path.join(ROOT, "tests", source), "-ldl"],
                   check=True)
    return {"LD_PRELOAD": library}


def faulty_disk(broker: Broker, fault: str) -> dict[str, str]:
    """Returns the environment in which the data directory has one of the faults of disk_shim.c."""
    word = os.path.join(broker.dir, "word")
    with open(word, "w") as file:
        file.write(fault)
    return {**preload(broker, "fault/disk_shim.c"), "DISK_SHIM_WORD": word, "DISK_SHIM_DIR": broker.data}


def disk_with_alarm(broker: Broker) -> dict[str, str]:
    """Returns the environment in which set_disk_alarm() works."""
    with open(os.path.join(broker.dir, "space"), "w") as file:
        file.truncate(1 << 30)
    return {**preload(broker, "crash/space_shim.c"), "SPACE_SHIM_FILE": file.name,
            "TARRYMQ_DISK_FREE_MIN_BYTES": str(64 << 20)}


def set_disk_alarm(broker: Broker, on: bool) -> None:
    """Waits until the broker has noticed. The disk still takes writes during this alarm."""
    os.truncate(os.path.join(broker.dir, "space"), 48 << 20 if on else 1 << 30)
    until(lambda: any(node["disk_free_alarm"] for node in broker.api("nodes")) == on, "the alarm does not change")


def set_fault(broker: Broker, fault: str) -> None:
    """Changes the fault of faulty_disk(), also for a broker that is running."""
    with open(os.path.join(broker.dir, "word"), "r+") as file:   # The shim has mapped it, so it must not be truncated.
        file.write(fault)
