"""Checks where `cmake --install` writes. Each installation has a DESTDIR, so that a fault cannot touch the machine.

The installations share only the manifest in the build directory, which none of them reads.
Run it with `tools/test conformance/daemon/install.py`.
"""
import os
import re
import subprocess
from pathlib import Path

import pytest
from harness import BUILD, CTL, DEADLINE_S, DUMP, PERF, cases, check, need, skip

pytestmark = pytest.mark.clients

SETTINGS = ("etc/tarrymq/tarrymq.toml", "etc/logrotate.d/tarrymq")
UNIT = "lib/systemd/system/tarrymq.service"


def install(folder: str, prefix: str, *options: str) -> set[str]:
    """Installs from the working directory `folder` into its subdirectory `root`, and returns the files there."""
    if not Path(BUILD, "cmake_install.cmake").exists():
        skip("the broker is not in a build directory")
    root = Path(folder, "root")
    done = subprocess.run(["cmake", "--install", BUILD, "--prefix", prefix, *options], cwd=folder, text=True,
                          env={**os.environ, "DESTDIR": str(root)}, capture_output=True, timeout=DEADLINE_S)
    check(done.returncode == 0, done.stderr)
    return {"/" + str(path.relative_to(root)) for path in root.rglob("*") if path.is_file()}


def check_service(folder: str, given: str, prefix: str, etc_parent: str, command: str) -> None:
    files = install(folder, given, "--component", "service")
    expected = {f"{etc_parent}/{name}" for name in SETTINGS}
    check(files == expected | {f"{prefix}/{UNIT}", f"{prefix}/lib/sysusers.d/tarrymq.conf"}, files)
    unit = Path(f"{folder}/root{prefix}/{UNIT}").read_text()
    check(re.findall("^ExecStart=(.*)", unit, re.M) == [command], unit)


def everything_is_below_the_prefix(folder: str) -> None:
    need(CTL, PERF, DUMP)
    files = install(folder, "/opt/mq")
    check({"/opt/mq/bin/tarrymq", "/opt/mq/" + SETTINGS[0], "/opt/mq/" + UNIT} <= files, files)
    outside = [name for name in files if not name.startswith("/opt/mq/")]
    check(not outside, outside)


def the_settings_of_usr_are_in_etc(folder: str) -> None:
    check_service(folder, "/usr/", "/usr", "", "/usr/bin/tarrymq --config /etc/tarrymq/tarrymq.toml")


def the_root_is_a_prefix(folder: str) -> None:
    check_service(folder, "/", "", "", "/bin/tarrymq --config /etc/tarrymq/tarrymq.toml")


def a_relative_prefix_becomes_absolute(folder: str) -> None:
    prefix = os.path.realpath(folder) + "/my 100%"
    word = prefix.replace("%", "%%")
    command = f'"{word}/bin/tarrymq" --config "{word}/etc/tarrymq/tarrymq.toml"'
    check_service(os.path.realpath(folder), "./my 100%", prefix, prefix, command)


def edited_settings_are_kept(folder: str) -> None:
    install(folder, "/usr/local", "--component", "service")
    edited = [Path(folder, "root/usr/local", name) for name in SETTINGS]
    for path in edited:
        path.write_text("# edited\n")
    install(folder, "/usr/local", "--component", "service")
    check(all(path.read_text() == "# edited\n" for path in edited), "the second installation overwrote a file")


@cases([
    everything_is_below_the_prefix, the_settings_of_usr_are_in_etc, the_root_is_a_prefix,
    a_relative_prefix_becomes_absolute, edited_settings_are_kept,
])
def test(case, folder):
    case(folder)
