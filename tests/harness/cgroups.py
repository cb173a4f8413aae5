"""Finds the cgroup below which a test can make one with a limit."""
import contextlib
import errno
from pathlib import Path

MOUNT, MEMBERSHIP = Path("/sys/fs/cgroup"), Path("/proc/self/cgroup")


def parent_for(controller: str, mount: Path = MOUNT, membership: Path = MEMBERSHIP) -> tuple[Path, bool]:
    """Returns a cgroup whose children get the controller, and whether it has version 1. It may raise OSError."""
    lines = [line.split(":", 2) for line in membership.read_text().splitlines()]
    paths = {name: path.lstrip("/") for _, names, path in lines for name in names.split(",")}
    if controller in paths:
        return mount / controller / paths[controller], True
    # The machine's real root has no type, so a mount with one is the root of a container.
    in_container = (mount / "cgroup.type").exists()
    parent = mount if in_container else mount / paths.get("", "")
    if controller not in (parent / "cgroup.subtree_control").read_text().split():
        if not in_container or controller not in (parent / "cgroup.controllers").read_text().split():
            raise OSError(errno.ENOTSUP, f"{parent} does not pass the {controller} controller on")
        _pass_on(parent, controller)
    return parent, False


def _pass_on(root: Path, controller: str) -> None:
    """Under version 2, only a cgroup without processes passes a controller on. So the container's processes move into a
    child, where its limits still apply to them."""
    leaf = root / "init"
    leaf.mkdir(exist_ok=True)
    for attempts_left in reversed(range(100)):
        for pid in (root / "cgroup.procs").read_text().split():
            with contextlib.suppress(ProcessLookupError):
                (leaf / "cgroup.procs").write_text(pid)
        try:
            (root / "cgroup.subtree_control").write_text("+" + controller)
            return
        except OSError as error:
            if error.errno != errno.EBUSY or not attempts_left:   # A process has forked meanwhile.
                raise
