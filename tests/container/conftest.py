"""The unpacked image, and a container of it for each case."""
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from harness.broker import BUILD, ROOT
from harness.checks import need, skip
from image_rig import ARCHIVE, Container

sys.path.append(os.path.join(ROOT, "packaging"))
import image  # noqa: E402


@pytest.fixture(scope="module")
def unpacked(tmp_path_factory):
    """Returns the image's root and settings, and the mounts that complete it."""
    if os.geteuid() != 0 or subprocess.call(["unshare", "--mount", "--pid", "--net", "--fork", "true"]) != 0:
        skip("a container needs root and namespaces")
    need("ip", "setpriv")
    work = tmp_path_factory.mktemp("image")
    root = work / "bundle/rootfs"
    if ARCHIVE:
        source = f"docker-archive:{ARCHIVE}"
        subprocess.run(["skopeo", "--insecure-policy", "copy", "--quiet", source, f"oci:{work}/oci:it"], check=True)
        subprocess.run(["umoci", "unpack", "--image", f"{work}/oci:it", work / "bundle"], check=True)
        config = subprocess.check_output(["skopeo", "inspect", "--config", "--raw", source])
        return root, json.loads(config)["config"], {}
    need("busybox")
    image.add_own_files(root)
    folders = "/bin", "/lib", "/lib64", "/usr/bin", "/usr/sbin", "/usr/lib", "/usr/share/zoneinfo"
    borrowed = [name for name in folders if Path(name).exists()]
    config = image.settings()
    config["Env"] = [one + ":/opt/build" if one.startswith("PATH=") else one for one in config["Env"]]
    return root, config, {"/opt/build": BUILD} | {name: name for name in borrowed}


@pytest.fixture
def container(unpacked, tmp_path):
    container = Container(unpacked, tmp_path)
    yield container
    container.end()
