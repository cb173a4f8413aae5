"""The rows of Bunny and Kicks.

RubyGems is not used. The pinned Bunny is that of Debian 12, and the newest is that of Debian's unstable suite, on
conda-forge's Ruby. Debian does not have Kicks, so its row runs only where that gem has been installed.
"""
import fcntl
import functools
import os
import re
import subprocess
import tempfile
from pathlib import Path
from typing import Callable

import sources
from framework_columns import COLUMNS, COLUMNS_OF_A_VARIANT, columns_with, lost_connections, odd_errors
from framework_rig import WORKERS, Rig
from frameworks import Framework
from harness import need, skip
from verdict_columns import verdict_columns


def unpack_newest_bunny(folder: Path) -> list[Path]:
    """Returns the folders for Ruby's load path."""
    environment = sources.private_apt(folder / "apt", "deb", ["sid"])
    with tempfile.TemporaryDirectory(dir=folder) as box:
        sources.run(["apt-get", "download", "ruby-bunny", "ruby-amq-protocol"], 120, cwd=box, env=environment)
        trees = [folder / archive.stem for archive in Path(box).iterdir()]
        for tree in trees:
            if not tree.exists():
                sources.run(["dpkg-deb", "--extract", f"{tree.name}.deb", "tree"], 60, cwd=box)
                Path(box, "tree").rename(tree)
    return [library for tree in trees for library in tree.glob("usr/share/rubygems-integration/all/gems/*/lib")]


@functools.cache
def ruby_with_bunny(newest: bool) -> list[str]:
    """Returns the command. Bunny's newest releases do not run on the Ruby of Debian 12."""
    if not newest:
        need("ruby")
        return ["ruby"]
    folder = Path(sources.KEPT, "bunny")
    folder.mkdir(parents=True, exist_ok=True)
    with open(folder / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        libraries = unpack_newest_bunny(folder)
        if not (folder / "has-ruby").exists():
            sources.run(["micromamba", "create", "-y", "-p", str(folder / "ruby"), "-c", "conda-forge", "ruby"], 600)
            (folder / "has-ruby").touch()
    return [str(folder / "ruby" / "bin" / "ruby"), "-I", os.pathsep.join(map(str, libraries))]


class Bunny(Framework):
    name, source = "bunny", "bunny_worker.rb"
    columns = columns_with(*verdict_columns(", e)", ', e, permanent: e.message.include?("refused"), delay: 1)'))
    in_ci: tuple[Callable[[Rig], None], ...] = lost_connections, odd_errors
    window = 10
    reconnects_in_a_job = True

    @classmethod
    @functools.cache
    def install(cls, newest: bool) -> str:
        return sources.run([*ruby_with_bunny(newest), "-rbunny", "-e", "puts Bunny::VERSION"], 60).split()[-1]

    def prepare(self) -> None:
        self.command = [*ruby_with_bunny(self.newest), self.source]


class BunnyThreads(Bunny):
    """The jobs run in threads of the application, which go on after a reconnect."""
    columns = columns_with(common=COLUMNS_OF_A_VARIANT)
    in_ci = lost_connections,

    def prepare(self) -> None:
        super().prepare()
        self.environment["OWN_THREADS"] = "1"


class Kicks(Framework):
    name, source = "kicks", "kicks_worker.rb"
    command = ["ruby", source]
    columns = COLUMNS
    window = 10
    reconnects_in_a_job = True

    @classmethod
    @functools.cache
    def install(cls, newest: bool) -> str:
        """The newest release is the highest one that is installed."""
        need("ruby")
        pinned, = re.findall(r"gem 'kicks', '(.*)'", (WORKERS / cls.source).read_text())
        found = subprocess.run(["ruby", "-e", "gem 'kicks', ARGV[0]; print Gem.loaded_specs['kicks'].version",
                                f">= {pinned}" if newest else pinned], capture_output=True, text=True)
        if found.returncode:
            skip(f"Debian does not have Kicks, so run with Ruby 3.2 or later: gem install kicks -v {pinned}")
        return found.stdout

    def prepare(self) -> None:
        source = self.folder / self.source
        source.write_text(re.sub(r"gem 'kicks', .*", f"gem 'kicks', '{self.install(self.newest)}'", source.read_text()))


ROWS = Bunny, BunnyThreads, Kicks
