"""The rows of pika, aio-pika and FastStream, which have no retries of their own, and the base of all rows in Python."""
import fcntl
import functools
import hashlib
import importlib.metadata
import json
import subprocess
import sys
from pathlib import Path

from framework_columns import (always_fails, columns_with, exits_in_outage, kills_its_worker, lost_connections,
                               odd_errors, total_outage)
from framework_rig import Call, Rig, without_control
from frameworks import Framework
from harness import ROOT, check, skip


def pip_install(*arguments: str) -> str:
    command = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", *arguments]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=600)
    if ended.returncode:
        skip(f"pip cannot install the newest release: {ended.stderr[-500:]}")
    return ended.stdout


@functools.cache
def newest_packages(*names: str) -> Path:
    """Returns a folder with the newest releases of these packages and of all that they need."""
    report = json.loads(pip_install("--dry-run", "--ignore-installed", "--report", "-", *names))
    pins = sorted("{name}=={version}".format_map(one["metadata"]) for one in report["install"])
    folder = Path(ROOT, "build", "conformance", "python-newest", hashlib.sha256(repr(pins).encode()).hexdigest()[:16])
    folder.mkdir(parents=True, exist_ok=True)
    with open(folder / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "installed").exists():
            pip_install("--no-deps", "--upgrade", "--target", str(folder), *pins)
            (folder / "installed").write_text("\n".join(pins))
    return folder


class InPython(Framework):
    """The pinned releases are those of tools/requirements.txt. The newest come before them in PYTHONPATH."""
    beside: tuple[str, ...] = ()  # the packages that the worker needs, and that the framework does not bring

    @classmethod
    def install(cls, newest: bool) -> str:
        path = [str(newest_packages(cls.name, *cls.beside))] if newest else sys.path
        return next(iter(importlib.metadata.distributions(name=cls.name, path=path))).version

    def __init__(self, folder: Path, url: str, protected: bool, newest: bool = False) -> None:
        super().__init__(folder, url, protected, newest)
        if newest:
            self.environment["PYTHONPATH"] = str(newest_packages(self.name, *self.beside))


@without_control
def own_verdicts(rig: Rig) -> None:
    """The worker gives a job up while others run or wait on the same channel. Then it names a job's delay."""
    def answer(call: Call) -> str | None:
        if call.job == refused:
            return "unrecoverable"
        if call.job == busy and call.attempt == 1:
            return "busy"
        return "ok" if call.age_s() > 0.3 else None
    assert isinstance(rig.framework, Client)
    rig.protect()
    rig.edit(*rig.framework.verdicts)
    rig.start(workers=1)
    refused, *_ = rig.send(4)
    busy = ""
    rig.bad.append(refused)
    rig.answer = answer
    rig.finish()
    busy, = rig.send(1)
    rig.finish()
    (_, error), = rig.dead_letters_with_errors()
    check("there is no such account" in error, f"the dead letter has the error {error!r}")
    runs = [rig.attempts(job) for job in rig.sent]
    check(runs == [[1], [1], [1], [1], [1, 2]], f"the jobs had the attempts {runs}")
    waited_s = rig.calls[-1].began_s - rig.calls[-2].began_s
    check(waited_s > 0.29, f"the job waited for {waited_s:.3f} s instead of 0.3 s")


class Client(InPython):
    verdicts: tuple[str, str]  # This edit makes the worker give up on a LookupError, and wait after a TimeoutError.
    columns = columns_with(own_verdicts)


def raised_verdicts(module: str) -> tuple[str, str]:
    return "from shop import ARGUMENTS, handle_async\n", f"""import shop
from shop import ARGUMENTS
from {module} import GiveUp, RetryAfter
async def handle_async(*arguments):
    try:
        await shop.handle_async(*arguments)
    except LookupError as error:
        raise GiveUp(error)
    except TimeoutError:
        raise RetryAfter(300)
"""


class Pika(Client):
    name, source = "pika", "pika_worker.py"
    command = [sys.executable, source]
    verdicts = "error)", ("error, permanent=isinstance(error, LookupError), "
                          "delay_ms=300 if isinstance(error, TimeoutError) else None)")
    in_ci = kills_its_worker, exits_in_outage, odd_errors


class Faststream(Client):
    name, source, beside = "faststream", "faststream_app.py", ("aio-pika",)
    command = [sys.executable, source]
    verdicts = raised_verdicts("tarrymq_faststream")
    in_ci = always_fails, lost_connections, odd_errors, own_verdicts
    window = 10
    reconnects_in_a_job = True


class AioPika(Client):
    name, source = "aio-pika", "aio_pika_worker.py"
    command = [sys.executable, source]
    verdicts = raised_verdicts("tarrymq_aio_pika")
    in_ci = total_outage, lost_connections, odd_errors, own_verdicts
    window = 10
    reconnects_in_a_job = True


ROWS = Pika, Faststream, AioPika
