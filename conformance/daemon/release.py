"""Checks the scripts of tools/release without a release build. packaging/try_release checks a real release.

Run it with `tools/test conformance/daemon/release.py`.
"""
import hashlib
import os
import re
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest
from harness import BUILD, ROOT, skip

sys.path.insert(0, os.path.join(ROOT, "packaging"))
import bill  # noqa: E402
import packages  # noqa: E402
import pins  # noqa: E402

pytestmark = pytest.mark.clients


def test_both_architectures_pin_the_same_versions():
    for name in pins.SETS:
        amd64, arm64 = ({(pin.package, pin.source_version) for pin in pins.pinned(name, arch)}
                        for arch in pins.TRIPLETS)
        assert amd64 == arm64


def test_the_list_of_libraries_is_current():
    assert Path(ROOT, "LIBRARIES.md").read_text() == bill.libraries_page(), "run tools/release pin"
    names = {one["name"] for one in bill.components(bill.PROGRAM_SETS, "arm64")}
    assert {"preact", "spdlog", "librocksdb-dev"} <= names


def test_the_static_build_has_every_library_that_a_target_links():
    def named(*files):
        target = r"\b\w+::[\w-]+"
        return {name for file in files for name in re.findall(target, Path(ROOT, file).read_text())}
    assert named("CMakeLists.txt", "tools/CMakeLists.txt") == named("cmake/static.cmake")


def test_only_the_pinned_bytes_are_taken(tmp_path, monkeypatch):
    monkeypatch.setattr(pins, "DOWNLOADS", tmp_path / "downloads")
    monkeypatch.setattr(pins, "mirror", lambda suite: f"copy:{tmp_path}/")
    pin = pins.Pin("a", "all", "1", "a", "1", hashlib.sha256(b"pinned").hexdigest(), "a_1+b~c.deb")
    (tmp_path / pin.path).write_bytes(b"pinned")
    pins.fetch(pin).write_bytes(b"damaged")
    assert pins.fetch(pin).read_bytes() == b"pinned"
    (tmp_path / pin.path).write_bytes(b"changed")
    with pytest.raises(SystemExit, match="tools/release pin"):
        pins.fetch(pin._replace(sha256=hashlib.sha256(b"other").hexdigest()))


@pytest.fixture
def staged(tmp_path, monkeypatch):
    """The service's real files, with stand-ins for the large ones."""
    if not Path(BUILD, "cmake_install.cmake").exists():
        skip("the broker is not in a build directory")
    monkeypatch.setattr(packages, "WORK", tmp_path)
    root = tmp_path / "staged"
    pins.output("env", f"DESTDIR={root}", "cmake", "--install", BUILD, "--prefix", "/usr", "--component", "service")
    for name in ("usr/bin/tarrymq", "usr/share/man/man1/tarrymq.1"):
        (root / name).parent.mkdir(parents=True)
        (root / name).write_text(name)
    return root


def test_the_tarball_has_one_folder_and_no_service(staged, tmp_path):
    packages.make_tarball(staged, "arm64", "1.2.3", 86400, tmp_path)
    with tarfile.open(tmp_path / "tarrymq-1.2.3-linux-arm64.tar.gz") as tarball:
        assert [(member.name, member.uid, member.mtime) for member in tarball if member.isfile()] == [
            ("tarrymq-1.2.3/bin/tarrymq", 0, 86400), ("tarrymq-1.2.3/share/man/man1/tarrymq.1", 0, 86400)]


def test_the_package_leaves_the_settings_to_its_script(staged, tmp_path):
    packages.make_deb(staged, "arm64", "1.2.3", "20260101000000", tmp_path)
    package, root = tmp_path / "tarrymq_1.2.3-20260101000000_arm64.deb", tmp_path / "unpacked"
    pins.output("dpkg-deb", "--raw-extract", package, root)
    assert not (root / "etc/tarrymq/tarrymq.toml").exists()
    assert 'data_dir = "/var/lib/tarrymq"' in (root / "usr/share/tarrymq/tarrymq.toml").read_text()
    assert "/usr/share/tarrymq/tarrymq.toml" in (root / "DEBIAN/postinst").read_text()
    for script in ("postinst", "prerm", "postrm"):
        subprocess.run(["sh", "-n", root / "DEBIAN" / script], check=True)
    spec = packages.filled("rpm/tarrymq.spec", version="1.2.3", stamp=7, licence="MIT AND Zlib")
    assert "Release: 7\n" in spec and "License: MIT AND Zlib\n" in spec
