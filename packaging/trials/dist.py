"""Finds the files of the release, and has the checks that several trials share."""
from pathlib import Path

import doc_examples
from harness import ROOT, Broker, check, parameter
from roots import run

DIST = Path(parameter("dist", ROOT + "/build/dist"))
PROGRAMS = ("tarrymq", "tarrymqctl", "tarrymqperf", "tarrymq-dump")


def released(pattern: str) -> Path:
    found = list(DIST.glob(pattern))
    check(len(found) == 1, f"{DIST} has {len(found)} files named {pattern}")
    return found[0]


def tarball(architecture: str) -> Path:
    return released(f"tarrymq-*-linux-{architecture}.tar.gz")


def unpack(architecture: str, into: Path) -> Path:
    """Returns the folder of the programs."""
    into.mkdir(parents=True)
    run("tar", "-xf", tarball(architecture), "-C", into)
    top, = into.iterdir()
    return top / "bin"


def check_worker(broker: Broker) -> None:
    session = doc_examples.Session(broker)
    with session.connection:
        doc_examples.the_worker_of_the_readme(session)


def check_time_zones(broker: Broker) -> None:
    preview = broker.api("schedule-preview?cron=@daily&time_zone=Asia/Tokyo&after=2040-01-01T00:00Z&count=1")
    check(preview["turns"] == [2_209_042_800_000], f"midnight in Tokyo is not at 15:00 UTC: {preview}")
