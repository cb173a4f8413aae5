"""The Debian packages that a release is made of. pins.txt has the exact files, and `tools/release pin` writes it."""
import functools
import hashlib
import re
import subprocess
import tempfile
from pathlib import Path
from typing import Iterable, NamedTuple

ROOT = Path(__file__).resolve().parent.parent
PINS = ROOT / "packaging" / "pins.txt"
DOWNLOADS = ROOT / "build" / "static" / "downloads"
SUITE = "bookworm"
TRIPLETS = {"amd64": "x86_64-linux-gnu", "arm64": "aarch64-linux-gnu"}
GCC = "GPL-3.0-or-later WITH GCC-exception-3.1"
GPL3, LGPL = "GPL-3.0-or-later", "LGPL-2.1-or-later"

# Each package has its licence as an SPDX expression. Dependencies are not followed, so a set must be complete.
SETS = {
    # Headers and static libraries.
    "libraries": {
        "libc6-dev": "LGPL-2.1-or-later", "linux-libc-dev": "GPL-2.0-only WITH Linux-syscall-note",
        "libgcc-12-dev": GCC, "libstdc++-12-dev": GCC, "libcrypt-dev": "LGPL-2.1-or-later",
        "libboost1.81-dev": "BSL-1.0", "nlohmann-json3-dev": "MIT", "libtomlplusplus-dev": "MIT",
        "libcli11-dev": "BSD-3-Clause", "libssl-dev": "Apache-2.0", "libre2-dev": "BSD-3-Clause",
        "libpcre2-dev": "BSD-3-Clause", "librocksdb-dev": "Apache-2.0 AND BSD-3-Clause",
        "libsnappy-dev": "BSD-3-Clause", "liblz4-dev": "BSD-2-Clause", "libzstd-dev": "BSD-3-Clause",
        "libbz2-dev": "bzip2-1.0.6", "zlib1g-dev": "Zlib", "libabsl-dev": "Apache-2.0",
        "libcjose-dev": "MIT", "libjansson-dev": "MIT", "libboost-url1.81-dev": "BSL-1.0",
        # These have the copyright files of packages above.
        "gcc-12-base": GCC, "libre2-9": "BSD-3-Clause", "libbz2-1.0": "bzip2-1.0.6"},
    # Source packages, in the order in which sysroot.py builds them. Debian has no usable static library of these.
    "sources": {"fmtlib": "MIT", "spdlog": "MIT", "libisal": "BSD-3-Clause"},
    # What the container image has beside the programs.
    "image": {
        "base-files": "GPL-2.0-or-later", "bash": GPL3, "coreutils": GPL3, "findutils": GPL3,
        "dash": "BSD-3-Clause AND GPL-2.0-or-later", "libc-bin": f"{LGPL} AND GPL-2.0-or-later",
        "grep": GPL3, "sed": GPL3, "tar": GPL3, "gzip": GPL3, "busybox": "GPL-2.0-only", "openssl": "Apache-2.0",
        "ca-certificates": "MPL-2.0 AND GPL-2.0-or-later", "tzdata": "LicenseRef-public-domain", "ncurses-base": "X11",
        "libc6": LGPL, "libacl1": LGPL, "libattr1": LGPL,
        "libpcre2-8-0": "BSD-3-Clause", "libselinux1": "LicenseRef-public-domain", "libssl3": "Apache-2.0",
        "libtinfo6": "X11", "netcat-openbsd": "BSD-3-Clause", "libbsd0": "BSD-3-Clause", "libmd0": "BSD-3-Clause"},
}


class Pin(NamedTuple):
    package: str
    arch: str  # An architecture, "all" or "source".
    version: str
    source: str
    source_version: str
    sha256: str
    path: str


def output(*command: object) -> str:
    return subprocess.run([str(word) for word in command], check=True, stdout=subprocess.PIPE, text=True).stdout


@functools.cache
def mirror(suite: str) -> str:
    """Returns the address from which this machine's apt gets a suite."""
    found = output("apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI)", f"Release: {suite}")
    if not found:
        raise SystemExit(f"tools/release: apt has no source for {suite}. A release is built on Debian 12.")
    return found.split()[0]


def every_pin() -> list[Pin]:
    return [Pin(*line.split()) for line in PINS.read_text().splitlines() if not line.startswith("#")]


def copyleft_sources(pins: Iterable[Pin]) -> set[tuple[str, str]]:
    """Returns the name and version of the source of each package whose licence asks for that to be passed on."""
    licences = SETS["libraries"] | SETS["image"]
    return {(pin.source, pin.source_version) for pin in pins if re.search("GPL|MPL", licences.get(pin.package, ""))}


def pinned(name: str, arch: str) -> list[Pin]:
    """Returns the files of a set for an architecture."""
    every = every_pin()
    kinds = ("source",) if name == "sources" else (arch, "all")
    found = [pin for package in SETS[name] for pin in every if pin.package == package and pin.arch in kinds]
    if missing := SETS[name].keys() - {pin.package for pin in found}:
        raise SystemExit(f"tools/release: pins.txt lacks {', '.join(sorted(missing))}. Run tools/release pin.")
    return found


def sha256(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def fetch(pin: Pin) -> Path:
    file = DOWNLOADS / Path(pin.path).name
    if file.exists() and sha256(file) == pin.sha256:
        return file
    DOWNLOADS.mkdir(parents=True, exist_ok=True)
    file.unlink(missing_ok=True)
    address = mirror(f"{SUITE}-security" if pin.path.startswith("pool/updates/") else SUITE) + pin.path
    done = subprocess.run(["/usr/lib/apt/apt-helper", "-o", "APT::Sandbox::User=root", "download-file", address, file,
                           f"SHA256:{pin.sha256}"], capture_output=True, text=True)
    if done.returncode != 0:
        raise SystemExit(f"{done.stderr}tools/release: cannot download {file.name} with its pinned checksum. Debian "
                         f"removes superseded versions. Run tools/release pin, or put the file into {DOWNLOADS}.")
    return file


def fetch_all(architectures: list[str]) -> list[Path]:
    """Returns the files that a release is built from, and the sources that it has to pass on."""
    found = [pin for pin in every_pin() if pin.arch in (*architectures, "all", "source")]
    if missing := copyleft_sources(found) - {(pin.package, pin.version) for pin in found if pin.arch == "source"}:
        raise SystemExit(f"tools/release: pins.txt lacks the sources {sorted(missing)}. Run tools/release pin.")
    return sorted({fetch(pin) for pin in found})


def unpack(name: str, arch: str, root: Path) -> None:
    """Unpacks the binary packages of a set, without running their scripts."""
    root.mkdir(parents=True, exist_ok=True)
    for pin in pinned(name, arch):
        output("dpkg-deb", "--extract", fetch(pin), root)


def newest(records: str, version: str = "") -> dict[str, str]:
    """Returns the fields of this version, or else of the highest, in the output of apt-cache."""
    best: dict[str, str] = {}
    for record in records.strip().split("\n\n"):
        fields = dict(re.findall(r"^([\w-]+): ?(.*(?:\n .*)*)", record, re.M))
        if fields.get("Version") == version:
            return fields
        if not best or subprocess.call(["dpkg", "--compare-versions", fields["Version"], "gt", best["Version"]]) == 0:
            best = fields
    return best


def update() -> None:
    """Pins what Debian offers today. apt checks the signatures of the lists, which have the checksums."""
    found = set()
    with tempfile.TemporaryDirectory() as state:
        Path(state, "lists").mkdir()
        Path(state, "sources.list").write_text("".join(
            f"{kind} [arch={','.join(TRIPLETS)}] {mirror(suite)} {suite} main\n"
            for kind in ("deb", "deb-src") for suite in (SUITE, f"{SUITE}-security")))
        options = [f"-o{option}" for option in (
            f"Dir::Etc::SourceList={state}/sources.list", f"Dir::Etc::SourceParts={state}/lists",
            f"Dir::State::Lists={state}/lists", f"Dir::Cache::pkgcache={state}/cache", "Dir::State::status=/dev/null",
            f"Dir::Cache={state}", "APT::Sandbox::User=root", *(f"APT::Architectures::={arch}" for arch in TRIPLETS))]
        output("apt-get", *options, "--error-on=any", "update")
        for package in SETS["libraries"] | SETS["image"]:
            for arch in TRIPLETS:
                fields = newest(output("apt-cache", *options, "show", f"{package}:{arch}"))
                if not fields:  # apt lists a package for all architectures only under the machine's own.
                    continue
                source, _, version = fields.get("Source", package).partition(" ")
                found.add(Pin(package, fields["Architecture"], fields["Version"], source,
                              version.strip("()") or fields["Version"], fields["SHA256"], fields["Filename"]))
        for package, wanted in copyleft_sources(found) | {(package, "") for package in SETS["sources"]}:
            fields = newest(output("apt-cache", *options, "showsrc", "--only-source", package), wanted)
            version = fields["Version"]
            for digest, _, file in map(str.split, fields["Checksums-Sha256"].strip().splitlines()):
                found.add(Pin(package, "source", version, package, version, digest, f"{fields['Directory']}/{file}"))
    PINS.write_text(f"# Written by `tools/release pin`. The columns are: {' '.join(Pin._fields)}\n"
                    + "".join(" ".join(pin) + "\n" for pin in sorted(found)))
