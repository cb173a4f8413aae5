"""Where the harness makes its cgroups. Folders stand in for those of version 2, which a machine may lack."""
import errno
from pathlib import Path

import pytest

from harness import Broker, small_machine
from harness.cgroups import parent_for

pytestmark = pytest.mark.faults


def lay_out(mount: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (mount / name).parent.mkdir(exist_ok=True)
        (mount / name).write_text(text)
    return mount / "membership"


def test_a_container_empties_its_root_and_passes_the_controller_on(tmp_path: Path) -> None:
    membership = lay_out(tmp_path, {"membership": "0::/\n", "cgroup.type": "domain", "cgroup.procs": "7\n",
                                    "cgroup.controllers": "cpu memory", "cgroup.subtree_control": ""})
    assert parent_for("memory", tmp_path, membership) == (tmp_path, False)
    assert (tmp_path / "init/cgroup.procs").read_text() == "7"
    assert (tmp_path / "cgroup.subtree_control").read_text() == "+memory"
    lay_out(tmp_path, {"membership": "0::/init\n", "cgroup.subtree_control": "memory"})
    assert parent_for("memory", tmp_path, membership) == (tmp_path, False)


def test_no_process_of_a_real_machine_is_moved(tmp_path: Path) -> None:
    membership = lay_out(tmp_path, {"membership": "0::/session\n", "session/cgroup.procs": "7\n",
                                    "session/cgroup.controllers": "memory", "session/cgroup.subtree_control": ""})
    with pytest.raises(OSError, match="does not pass the memory controller on"):
        parent_for("memory", tmp_path, membership)
    assert not list(tmp_path.rglob("init"))


def test_a_limit_that_nothing_enforces_is_a_warning(broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_: str) -> None:
        raise OSError(errno.EROFS, "Read-only file system")

    monkeypatch.delenv("SMALL_MACHINE_NO_CGROUP", raising=False)
    monkeypatch.setattr(small_machine, "parent_for", refuse)
    with pytest.warns(UserWarning, match="no memory limit is enforced.*Read-only"):
        with small_machine.SmallMachine(broker, 64):
            assert "--memory-limit-bytes" in broker.flags
