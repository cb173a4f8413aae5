#!/usr/bin/python3
"""Checks where `cmake --install` writes. Each installation has a DESTDIR, so that a fault cannot touch the machine."""
import os
import re
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "support"))
from broker import DEADLINE_S, PROGRAM, in_folder  # noqa: E402
from report import Report, Skip, check  # noqa: E402

BUILD = Path(PROGRAM).resolve().parent
SETTINGS = ("etc/tarrymq/tarrymq.toml", "etc/logrotate.d/tarrymq")
UNIT = "lib/systemd/system/tarrymq.service"


def install(folder: str, prefix: str, *options: str) -> set[str]:
    """Installs from the working directory `folder` into its subdirectory `root`, and returns the files there."""
    if not (BUILD / "cmake_install.cmake").exists():
        raise Skip("the broker is not in a build directory")
    root = Path(folder, "root")
    done = subprocess.run(["cmake", "--install", str(BUILD), "--prefix", prefix, *options], cwd=folder, text=True,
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
    if not all((BUILD / program).exists() for program in ("tarrymqctl", "tarrymqperf", "tarrymq-dump")):
        raise Skip("not all programs are built")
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


def main() -> None:
    report = Report("install")
    report.run([(test.__name__.replace("_", " "), in_folder(test)) for test in (
        everything_is_below_the_prefix, the_settings_of_usr_are_in_etc, the_root_is_a_prefix,
        a_relative_prefix_becomes_absolute, edited_settings_are_kept)])
    report.end()


if __name__ == "__main__":
    main()
