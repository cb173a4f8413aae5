"""Offers each test that CMake has registered as a case of pytest. Its label is its group."""
import json
import os
import subprocess

import pytest

from .broker import BUILD
from .checks import Fail
from .process import end_with_parent

# A crash test starts thousands of brokers in one process. This keeps the memory of each for the next one.
KEEP_MEMORY = {"GLIBC_TUNABLES": f"glibc.malloc.trim_threshold={256 << 20}:glibc.malloc.mmap_threshold={32 << 20}"}


class CTestList(pytest.File):
    def collect(self):
        listed = subprocess.run(["ctest", "--test-dir", BUILD, "--show-only=json-v1"], stdout=subprocess.PIPE,
                                check=True)
        for test in json.loads(listed.stdout)["tests"]:
            properties = {entry["name"]: entry["value"] for entry in test["properties"]}
            case = CTestCase.from_parent(self, name=test["name"])
            case.command, case.folder = test.get("command"), properties["WORKING_DIRECTORY"]
            # A program that is not built has one entry, without a label and a command.
            for label in properties.get("LABELS", ["core"]):
                case.add_marker(label)
            yield case


class CTestCase(pytest.Item):
    def runtest(self):
        if not self.command:
            raise Fail("the program is not built")
        environment = {**os.environ, **KEEP_MEMORY} if self.get_closest_marker("faults") else None
        done = subprocess.run(self.command, cwd=self.folder, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, text=True, errors="replace", preexec_fn=end_with_parent,
                              env=environment)
        if done.returncode != 0:
            raise Fail(f"{' '.join(self.command)} ended with status {done.returncode}:\n{done.stdout[-64000:]}")
        if "[  SKIPPED ]" in done.stdout:
            pytest.skip(" ".join(done.stdout.partition("Skipped\n")[2].partition("[  SKIPPED ]")[0].split()))

    def repr_failure(self, excinfo):
        return str(excinfo.value)

    def reportinfo(self):
        return self.path, 0, self.name
