"""The row of amqp091-go."""
import fcntl
import functools
import os
import shutil
import subprocess
from pathlib import Path

import sources
from framework_columns import columns_with, lost_connections, odd_errors
from framework_rig import WORKERS
from frameworks import Framework
from harness import check, need
from verdict_columns import verdict_columns

CLIENT = "github.com/rabbitmq/amqp091-go"
MANIFEST = "go.mod", "go.sum"
ENVIRONMENT = os.environ | sources.GO_MODULES


@functools.cache
def module(newest: bool) -> tuple[Path, str]:
    """Returns the folder of the manifest and the version of the client, whose code is then in the cache."""
    need("go")
    folder = Path(sources.KEPT, "amqp091-go", "newest" if newest else "pinned")
    folder.mkdir(parents=True, exist_ok=True)

    def go(*arguments: str) -> str:
        return sources.run(["go", *arguments], 300, cwd=folder, env=ENVIRONMENT)
    with open(folder / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for name in MANIFEST:
            shutil.copy(WORKERS / "go" / name, folder)
        if newest:
            go("get", f"{CLIENT}@latest")
        go("mod", "download", CLIENT)
        return folder, go("list", "-m", "-f", "{{.Version}}", CLIENT).split()[-1].removeprefix("v")


class Amqp091Go(Framework):
    name, source = "amqp091-go", "go/worker.go"
    command = ["go/worker"]
    columns = columns_with(*verdict_columns("failOptions{}", """failOptions{
        Permanent: strings.Contains(err.Error(), "refused"), Delay: time.Second}"""))
    in_ci = lost_connections, odd_errors
    window = 10
    reconnects_in_a_job = True

    @classmethod
    def install(cls, newest: bool) -> str:
        return module(newest)[1]

    def prepare(self) -> None:
        """The compiled libraries are in the cache that all cells share, which Go locks by itself."""
        folder, (installed, _) = self.folder / "go", module(self.newest)
        shutil.copy(self.folder / "tarrymq.go", folder)
        with open(installed / "lock") as lock:
            fcntl.flock(lock, fcntl.LOCK_SH)
            for name in MANIFEST:
                shutil.copy(installed / name, folder)
        for command in ["go", "build", "-o", "worker", "."], ["go", "vet", "."]:
            done = subprocess.run(command, cwd=folder, env=ENVIRONMENT, capture_output=True, text=True,
                                  timeout=sources.BUILD_S)
            check(done.returncode == 0, f"{command[:2]}: {done.stderr}")


ROWS = Amqp091Go,
