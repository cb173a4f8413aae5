#!/usr/bin/env -S sh -c 'exec "$(dirname "$0")/../../tools/python" "$0" "$@"'
"""Writes the fixtures of a release into tests/released/NAME, or into NAME if that is an absolute path.

    tests/released/make.py BIN_DIR NAME [WORK_DIR]

docs/internals/storage-versions.md describes the files. expected.json is derived from this script's actions and the
documented rules, not from the broker's answers.
"""
import json
import lzma
import os
import shutil
import sys
import tarfile
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))
from compare import HERE  # noqa: E402
from fixture_clean import check_layout, make_clean  # noqa: E402
from fixture_killed import make_killed  # noqa: E402
from typed_tables import patched_pika  # noqa: E402


def pack(data: str, archive: str) -> None:
    def anonymous(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid = entry.gid = 0
        entry.uname = entry.gname = "root"
        return entry

    with tarfile.open(archive, "w:xz") as tar:
        tar.add(data, "data", filter=anonymous)


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    bin_dir, out = sys.argv[1], os.path.join(HERE, sys.argv[2])
    work = tempfile.mkdtemp(prefix="make-", dir=sys.argv[3] if len(sys.argv) > 3 else None)
    os.makedirs(out, exist_ok=True)
    expected = {"clean": make_clean(bin_dir, f"{work}/data")}
    check_layout(bin_dir, f"{work}/data")
    pack(f"{work}/data", f"{out}/data.tar.xz")
    os.mkdir(f"{work}/killed")
    expected["killed"] = make_killed(bin_dir, f"{work}/killed/data")
    pack(f"{work}/killed/data", f"{out}/data-killed.tar.xz")
    with lzma.open(f"{out}/expected.json.xz", "wt", encoding="utf-8") as file:
        json.dump(expected, file, ensure_ascii=False, separators=(",", ":"))
    shutil.rmtree(work)
    for name in sorted(os.listdir(out)):
        print(f"{os.path.getsize(f'{out}/{name}'):>9} {name}")


if __name__ == "__main__":
    with patched_pika():
        main()
