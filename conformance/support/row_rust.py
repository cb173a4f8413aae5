"""The row of lapin."""
import contextlib
import fcntl
import functools
import os
import re
import shutil
import subprocess
import tomllib
from pathlib import Path
from typing import Iterator

import sources
from framework_columns import columns_with, lost_connections, odd_errors
from framework_rig import WORKERS
from frameworks import Framework
from harness import check, need
from verdict_columns import verdict_columns


@contextlib.contextmanager
def package(newest: bool) -> Iterator[Path]:
    """Locks the folder in which all cells build their workers."""
    folder = Path(sources.KEPT, "lapin", "newest" if newest else "pinned")
    (folder / "src").mkdir(parents=True, exist_ok=True)
    with open(folder / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield folder


def update(path: Path, text: str) -> None:
    """Cargo goes by the time of a file, so an unchanged one is left alone."""
    if not path.exists() or path.read_text() != text:
        path.write_text(text)


@functools.cache
def fetch(newest: bool) -> str:
    need("cargo", "clippy-driver")
    with package(newest) as folder:
        manifest = (WORKERS / "lapin" / "Cargo.toml").read_text()
        if newest:
            manifest = re.sub(r'(?m)^(lapin = \{ version = )"[^"]*"', r'\1"*"', manifest)
        update(folder / "Cargo.toml", manifest)
        (folder / "src" / "main.rs").open("a").close()  # Cargo refuses a package without a target.
        if newest:
            sources.run(["cargo", "generate-lockfile"], 300, cwd=folder)
        else:
            update(folder / "Cargo.lock", (WORKERS / "lapin" / "Cargo.lock").read_text())
        sources.run(["cargo", "fetch", "--target", "host-tuple"], 300, cwd=folder)
        locked = (folder / "Cargo.lock").read_text()
        check(newest or locked == (WORKERS / "lapin" / "Cargo.lock").read_text(), "Cargo.lock is out of date")
        version, = (crate["version"] for crate in tomllib.loads(locked)["package"] if crate["name"] == "lapin")
        return version


class Lapin(Framework):
    name, source = "lapin", "lapin/src/main.rs"
    command = ["lapin/worker"]
    columns = columns_with(*verdict_columns("error, tarrymq::FailOptions::default()", """&error, tarrymq::FailOptions {
        permanent: error.to_string().contains("refused"), delay: Some(std::time::Duration::from_secs(1)) }"""))
    in_ci = lost_connections, odd_errors
    window = 10
    reconnects_in_a_job = True

    @classmethod
    def install(cls, newest: bool) -> str:
        return fetch(newest)

    def prepare(self) -> None:
        """Clippy compiles the worker and the recipe, which saves the second pass of `cargo clippy` over the crates."""
        fetch(self.newest)
        with package(self.newest) as folder:
            for source in self.folder / self.source, self.folder / "tarrymq.rs":
                update(folder / "src" / source.name, source.read_text())
            done = subprocess.run(["cargo", "build", "--frozen", "--target-dir", "target"], cwd=folder,
                                  env=os.environ | {"RUSTC_WORKSPACE_WRAPPER": "clippy-driver"}, capture_output=True,
                                  text=True, timeout=sources.BUILD_S)
            check(done.returncode == 0, f"cargo build: {done.stderr}")
            shutil.copy(folder / "target" / "debug" / "worker", self.folder / "lapin")


ROWS = Lapin,
