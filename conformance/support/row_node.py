"""The rows of the clients for Node.js."""
import fcntl
import functools
import json
from pathlib import Path

from framework_columns import COLUMNS, always_fails, lost_connections, odd_errors, slow_crash
from frameworks import Framework
from sources import KEPT, npm_packages, run


@functools.cache
def newest_packages(packages: tuple[str, ...]) -> Path:
    """Returns a folder with the newest release of the first package, and with the others and their peers."""
    version = run(["npm", "view", "--loglevel", "error", packages[0], "version"], 60).strip()
    folder = Path(KEPT, "npm", f"{packages[0]}@{version}".replace("/", "+"))
    folder.mkdir(parents=True, exist_ok=True)
    with open(folder / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "installed").exists():
            run(["npm", "install", "--prefix", folder, "--ignore-scripts", "--no-audit", "--no-fund",
                 f"{packages[0]}@{version}", *packages[1:]], 300)
            (folder / "installed").touch()
    return folder


class FromNpm(Framework):
    packages: tuple[str, ...]  # the framework, and what its users have to install beside it
    window = 10
    reconnects_in_a_job = True

    @classmethod
    def modules(cls, newest: bool) -> Path:
        return Path(newest_packages(cls.packages) if newest else npm_packages("clients/npm"), "node_modules")

    @classmethod
    def install(cls, newest: bool) -> str:
        return str(json.loads((cls.modules(newest) / cls.packages[0] / "package.json").read_text())["version"])

    def prepare(self) -> None:
        link = self.folder / "node_modules"  # The recipes are ES modules, which ignore NODE_PATH.
        link.unlink(missing_ok=True)
        link.symlink_to(self.modules(self.newest))


class Amqplib(FromNpm):
    name, source = "amqplib", "amqplib_worker.js"
    command = ["node", source]
    packages = "amqplib",
    columns = COLUMNS
    in_ci = slow_crash, lost_connections, odd_errors


class AmqpConnectionManager(FromNpm):
    name, source = "amqp-connection-manager", "connection_manager_worker.js"
    command = ["node", source]
    packages = "amqp-connection-manager", "amqplib"
    columns = COLUMNS
    in_ci = lost_connections,


class Rascal(FromNpm):
    name, source = "rascal", "rascal_worker.js"
    command = ["node", source]
    packages = "rascal",
    columns = COLUMNS
    in_ci = always_fails, lost_connections, odd_errors


ROWS = Amqplib, AmqpConnectionManager, Rascal
