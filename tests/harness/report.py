"""The results of another program's cases, such as a client's own test suite, within one case of pytest."""
import re
import subprocess
from typing import Any, Sequence

from .checks import check
from .process import Process


class Report:
    """The fixture `report`. Its results count in the summary, and one failure among them fails the case."""

    def __init__(self, folder: str) -> None:
        self.folder = folder
        self.results: list[tuple[str, str, str]] = []

    def say(self, verdict: str, name: str, reason: object = "") -> None:
        """The verdict is PASS, FAIL or SKIP."""
        self.results.append((verdict, name, " ".join(str(reason).split())[:400]))

    def count(self, verdict: str) -> int:
        return sum(result[0] == verdict for result in self.results)

    def run(self, command: Sequence[object], **popen: Any) -> str:
        """Runs a program that prints a line "PASS|FAIL|SKIP NAME -- REASON" for each case, and returns its output."""
        program = Process(f"{self.folder}/program.log")
        program.spawn(command, stdout=subprocess.PIPE, start_new_session=True, **popen)
        try:
            output = program.process.communicate()[0].decode(errors="replace")
        finally:
            program.end_group()
        found = re.findall(r"^(PASS|FAIL|SKIP) (.*?)(?: -- (.*))?$", output, re.M)
        for result in found:
            self.say(*result)
        status = program.process.returncode
        check(found and (status == 0 or self.count("FAIL")), f"it ended with status {status}: {output[-1000:]}")
        return str(output)
