"""The rows of RabbitMQ's Java client with its defaults, which include automatic recovery."""
import fcntl
import filecmp
import functools
import shutil
import tempfile
from pathlib import Path
from typing import Callable

import sources
from framework_columns import COLUMNS_OF_A_VARIANT, always_fails, columns_with, lost_connections, odd_errors
from framework_rig import WORKERS, Rig
from frameworks import Framework, Recipe
from harness import need
from verdict_columns import verdict_columns

JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]
JAVAC = ["javac", "-J-XX:TieredStopAtLevel=1", "-Xlint:all", "-Werror", "-proc:none", "-parameters", "-d", "classes"]
MAVEN = ["mvn", "-B", "-q", "--strict-checksums"]


def fetch(project: str, newest: bool, afterwards: Callable[[Path], None] = lambda folder: None) -> Path:
    """Returns a folder whose `lib` has the libraries of this project in workers/. `afterwards` completes a new one."""
    need("mvn", "javac")
    pinned = WORKERS / project / "pom.xml"
    with open(pinned) as lock, tempfile.TemporaryDirectory() as scratch:
        fcntl.flock(lock, fcntl.LOCK_EX)
        wanted = shutil.copy(pinned, scratch)
        if newest:  # A letter marks a milestone or a release candidate.
            sources.run([*MAVEN, "-U", "versions:update-parent", "versions:use-latest-releases",
                         "-Dmaven.version.ignore=.*[A-Za-z].*"], sources.BUILD_S, cwd=scratch)
        is_pinned = filecmp.cmp(pinned, wanted, shallow=False)
        kept = Path(sources.KEPT, project if is_pinned else f"{project}-newest")
        fetched = kept / "fetched.xml"
        if not fetched.exists() or not filecmp.cmp(wanted, fetched, shallow=False):
            shutil.rmtree(kept, ignore_errors=True)
            shutil.copytree(scratch, kept)
            sources.run([*MAVEN, "dependency:copy-dependencies", "-DoutputDirectory=lib"], sources.BUILD_S, cwd=kept)
            afterwards(kept)
            shutil.copy(wanted, fetched)
    return kept


def libraries(kept: Path) -> str:
    return ":".join(map(str, sorted(kept.glob("lib/*.jar"))))


def version_of(artifact: str, kept: Path) -> str:
    jar, = kept.glob(f"lib/{artifact}-[0-9]*.jar")
    return jar.stem.removeprefix(f"{artifact}-")


@functools.cache
def fetch_client(newest: bool) -> Path:
    return fetch("java", newest)


VERDICTS = verdict_columns("TarryMq.fail(channel, delivery, error);", """
    if (error.getMessage().contains("refused")) TarryMq.giveUp(channel, delivery, error);
    else TarryMq.fail(channel, delivery, error, java.time.Duration.ofSeconds(1));""")


class Java(Framework):
    name, source = "java", "Worker.java"
    columns = columns_with(*VERDICTS)
    in_ci: tuple[Callable[[Rig], None], ...] = always_fails, odd_errors, VERDICTS[0]
    reconnects_in_a_job = True

    @classmethod
    def install(cls, newest: bool) -> str:
        return version_of("amqp-client", fetch_client(newest))

    def prepare(self) -> None:
        jars = libraries(fetch_client(self.newest))
        self.command = [*JAVA, "-cp", f"{jars}:classes", "Worker"]
        self.run(*JAVAC, "-cp", jars, self.source, *Recipe(self.name).files)


class JavaThreads(Java):
    """Four threads run the jobs, and settle them on one channel."""
    columns = columns_with(common=COLUMNS_OF_A_VARIANT)
    in_ci = lost_connections,

    def prepare(self) -> None:
        self.environment["THREADS"] = "4"
        super().prepare()


ROWS = Java, JavaThreads
