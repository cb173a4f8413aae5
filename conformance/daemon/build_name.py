"""The name of a build, and how a release is hardened. Run it with `tools/test conformance/daemon/build_name.py`."""
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from harness import BUILD, CTL, DUMP, PERF, PROGRAM, ROOT, Broker, need, skip

pytestmark = pytest.mark.core
PROGRAMS = PROGRAM, CTL, PERF, DUMP


def run(*words, **more):
    return subprocess.run(words, check=True, stdout=subprocess.PIPE, text=True, **more).stdout


def name_of(program):
    line = run(program, "--version")
    named = re.fullmatch(Path(program).name + r" (\d+\.\d+\.\d+) \(commit ([0-9a-f]{10}(?:-dirty)?|unknown)\)\n", line)
    assert named, line
    return named.groups()


def test_every_program_and_report_names_the_same_build():
    (version, commit), = {name_of(program) for program in PROGRAMS}
    with Broker(None, "--log-level", "info") as broker:
        broker.logged(re.escape(f"tarrymq {version} (commit {commit}) started"))
        overview = broker.api("overview")
        assert (overview["product_version"], overview["product_commit"]) == (version, commit)
        assert f"{version} (commit {commit})" in run(CTL, "--port", str(broker.http), "status")
        line, = re.findall(r"^tarrymq_build_info.*", broker.request("GET", "/metrics").text, re.M)
        assert f'version="{version}"' in line and f'commit="{commit}"' in line


def test_the_version_has_kept_up_with_the_formats_and_the_upgrade_steps():
    def highest(pattern, page):
        return max(map(int, re.findall(pattern, Path(ROOT, "docs", page).read_text(), re.M)))

    minor = int(name_of(PROGRAM)[0].split(".")[1])
    assert minor >= highest(r"^\| (\d+) \|", "internals/storage-versions.md")
    assert minor == highest(r"^\| 0\.(\d+) \|", "upgrading.md")


def test_the_commit_is_that_of_the_sources(tmp_path):
    need("git")
    clone, archive = tmp_path / "a clone", tmp_path / "archive"

    def commit_in(top):
        run("cmake", f"-DTOP={top}", "-DVERSION=1.2.3", f"-DOUT={tmp_path}/out.cc", "-P", top / "cmake/version.cmake")
        return re.findall(r'kCommit = "(.*)"', (tmp_path / "out.cc").read_text())[0]

    def git(*words):
        return run("git", "-C", clone, "-c", "user.name=a", "-c", "user.email=a@localhost", *words)

    for file in "cmake/version.cmake", ".gitattributes", "src/README.md":
        (clone / file).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(Path(ROOT, file), clone / file)
    script = clone / "cmake/version.cmake"   # If this tree is itself an archive, git has filled it in.
    script.write_text(re.sub(r'(?<=set\(commit ")\w{40}', "$Format:%H$", script.read_text()))
    assert commit_in(clone) == "unknown"
    git("init", "--quiet")
    git("add", ".")
    git("commit", "--quiet", "--no-gpg-sign", "--message", "a")
    head = git("rev-parse", "HEAD")[:10]
    assert commit_in(clone) == head
    (clone / "src/README.md").write_text("changed")
    assert commit_in(clone) == head + "-dirty"
    git("archive", "--output", tmp_path / "a.tar", "HEAD")
    shutil.unpack_archive(tmp_path / "a.tar", archive)
    assert commit_in(archive) == head


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda program: Path(program).name)
def test_a_release_is_hardened(program):
    if Path(BUILD).name != "release":
        skip("only a release is hardened")
    symbols = run("nm", "--dynamic", program)
    assert "__stack_chk_fail" in symbols and re.search(r"__\w+printf_chk", symbols)
    assert "BIND_NOW" in run("readelf", "--dynamic", program)
