#!/usr/bin/env python3
"""Prints the files that clang-tidy must read to check each given source once.

  tools/lint_batches.py BUILD_DIR SOURCE...

BUILD_DIR is a unity build that is only used for lint. A batch parses its headers once for all its sources. This script
removes the other sources from the batches, and CMake restores them when it configures the directory again.
"""
import json
import re
import sys
from pathlib import Path


def main() -> None:
    wanted = {Path(name).resolve() for name in sys.argv[2:]}
    commands = json.loads((Path(sys.argv[1]) / "compile_commands.json").read_text())
    for batch in (Path(command["file"]) for command in commands if "/Unity/" in command["file"]):
        sources = [Path(name).resolve() for name in re.findall(r'^#include "(.*)"', batch.read_text(), re.MULTILINE)]
        kept = [source for source in sources if source in wanted]
        if kept:
            batch.write_text("".join(f'#include "{source}"\n' for source in kept))
            wanted -= set(kept)
            print(batch)
    for source in sorted(wanted):
        print(source)


if __name__ == "__main__":
    main()
