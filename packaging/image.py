"""The container image: its files, and the archives of a release. Its settings are those of docker/Dockerfile."""
import gzip
import hashlib
import io
import json
import os
import re
import shutil
import tarfile
import time
from pathlib import Path
from typing import Any

import bill
import pins

DOCKER = pins.ROOT / "docker"
USER_ID = 999
# The user owns these. As in RabbitMQ's image, any other id may write to them too.
WRITABLE = ("var/lib/tarrymq", "var/lib/tarrymq-backups", "var/lib/rabbitmq", "var/lib/rabbitmq/mnesia",
            "var/log/rabbitmq", "etc/rabbitmq", "etc/rabbitmq/conf.d")
SCRIPTS = {"entrypoint": ("docker-entrypoint.sh", "rabbitmq-server", "rabbitmq-plugins"),
           "healthcheck": ("rabbitmq-diagnostics", "rabbitmqctl", "tarrymqctl"), "rabbitmqadmin": ()}
ACCOUNTS = {"root": (0, "/root"), "tarrymq": (USER_ID, "/var/lib/tarrymq"), "rabbitmq": (USER_ID, "/var/lib/rabbitmq"),
            "nobody": (65534, "/nonexistent")}
NOTICES = ("copyright", "licences", "sbom.cdx.json")
# The image has to stay under 80 MB.
UNUSED = {"usr/lib/*": "gconv engines-3 libmvec.* libnsl.* libnss_compat.* libnss_hesiod.* libthread_db.* libtic.* "
                       "libBrokenLocale.* libc_malloc_debug.* libmemusage.* libpcprofile.*",
          "usr/libexec": "coreutils",
          "usr/share": "doc-base info initramfs-tools lintian locale man menu zoneinfo/posix zoneinfo/right "
                       "zoneinfo/*.tab",
          "usr/sbin": "iconvconfig ldconfig rmt-tar tarcat zic",
          "usr/bin": "b2sum base32 basenc bashbug chcon clear_console csplit dir dircolors factor fmt gzexe localedef "
                     "numfmt pathchk pinky pldd pr ptx runcon sha224sum sha384sum stdbuf sum tsort tzselect users vdir "
                     "zdump zforce znew"}
# BusyBox provides the tools that no package brings. It also replaces those of GNU that start scripts rarely use, or
# only with options that it has too.
BUSYBOX = ("[ arch awk bunzip2 bzip2 clear cmp diff dmesg expand expr fallocate false fold free getopt groups "
           "hexdump hostid hostname ionice ip kill killall less link logger logname mkfifo mknod more mount netstat nl "
           "nslookup paste pidof ping ps pwd renice rev run-parts setsid shred shuf stty sync tac taskset top true tty "
           "umount uname unexpand unlink unxz uptime vi watch wget which who whoami yes")
OCI = "application/vnd.oci.image."


def add_own_files(root: Path) -> None:
    """Adds the scripts, the accounts and the directories, which depend on no package."""
    for name in ("usr/local/bin", "opt/rabbitmq", "dev", "proc", "sys", "run", "root"):
        (root / name).mkdir(parents=True, exist_ok=True)
    for name in ("tmp", "var/tmp", *WRITABLE):
        (root / name).mkdir(parents=True, exist_ok=True)
        (root / name).chmod(0o1777)
        if name in WRITABLE and os.geteuid() == 0:
            os.chown(root / name, USER_ID, USER_ID)
    for script, names in SCRIPTS.items():
        shutil.copyfile(DOCKER / script, root / "usr/local/bin" / script).chmod(0o755)
        for name in names:
            (root / "usr/local/bin" / name).symlink_to(script)
    (root / "opt/rabbitmq/sbin").symlink_to("/usr/local/bin")
    (root / "etc/passwd").write_text("".join(f"{name}:x:{number}:{number}::{home}:/bin/bash\n"
                                             for name, (number, home) in ACCOUNTS.items()))
    (root / "etc/group").write_text("".join(f"{name}:x:{number}:\n" for name, (number, _) in ACCOUNTS.items()))
    (root / "etc/nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files dns\n")


def make_root(arch: str, staged: Path, root: Path) -> None:
    """Fills an empty directory. `staged` has the result of `cmake --install` with the prefix /usr."""
    pins.unpack("image", arch, root)
    for name in ("bin", "sbin", "lib", "lib64"):
        if (root / name).is_dir():
            shutil.copytree(root / name, root / "usr" / name, symlinks=True, dirs_exist_ok=True)
            shutil.rmtree(root / name)
            (root / name).symlink_to(f"usr/{name}")
    for name in ("usr/bin", "etc/tarrymq", "usr/share/doc/tarrymq"):
        shutil.copytree(staged / name, root / name, dirs_exist_ok=True)
    documents = [path for path in root.glob("usr/share/doc/*/*") if path.name not in NOTICES]
    unused = [path for folder in UNUSED for name in UNUSED[folder].split() for path in root.glob(f"{folder}/{name}")]
    for path in documents + unused:
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)  # The directory of one package may be a link to another's.
    add_own_files(root)

    # The scripts of Debian's packages would do the rest.
    for name in BUSYBOX.split():
        (root / "usr/bin" / name).unlink(missing_ok=True)
        (root / "usr/bin" / name).symlink_to("busybox")
    (root / "var/run").rmdir()
    (root / "var/run").symlink_to("../run")
    (root / "usr/bin/nc").symlink_to("nc.openbsd")  # Health checks use its option -z, which BusyBox lacks.
    authorities = sorted(root.glob("usr/share/ca-certificates/mozilla/*.crt"))
    (root / "etc/ssl/certs/ca-certificates.crt").write_bytes(b"".join(path.read_bytes() for path in authorities))
    (root / "usr/local/share/ca-certificates").mkdir(parents=True)
    (root / "etc/ca-certificates.conf").write_text("".join(f"mozilla/{path.name}\n" for path in authorities))


def settings() -> dict[str, Any]:
    """Returns the last stage of the Dockerfile in the form of an image's configuration."""
    config: dict[str, Any] = {"Env": [], "WorkingDir": "/"}
    for word, rest in re.findall(r"^(\w+) (.*)", (DOCKER / "Dockerfile").read_text().split("FROM scratch")[1], re.M):
        if word == "ENV":
            config["Env"] += rest.split()
        elif word in ("USER", "STOPSIGNAL"):
            config["User" if word == "USER" else "StopSignal"] = rest
        elif word == "VOLUME":
            config["Volumes"] = {path: {} for path in rest.split()}
        elif word == "EXPOSE":
            config["ExposedPorts"] = {f"{port}/tcp": {} for port in rest.split()}
        elif word == "ENTRYPOINT":
            config["Entrypoint"] = json.loads(rest)
        elif word == "HEALTHCHECK":
            options, command = rest.split("CMD ", 1)
            config["Healthcheck"] = {"Test": ["CMD-SHELL", command]} | {
                name.title().replace("-", ""): int(time_s.removesuffix("s")) * 10**9
                for name, time_s in re.findall(r"--(\S+)=(\S+)", options)}
        elif word != "COPY":
            raise SystemExit(f"packaging/image.py does not know the Dockerfile's instruction {word}")
    return config


def archive(directory: Path, epoch: int) -> bytes:
    def normalise(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid = entry.gid = USER_ID if entry.name in WRITABLE else 0
        entry.uname = entry.gname = ""
        entry.mtime = epoch
        # The builder's umask must not matter.
        entry.mode = entry.mode if entry.mode & 0o1000 else 0o755 if entry.mode & 0o100 else 0o644
        return entry

    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for path in sorted(directory.iterdir()):
            tar.add(path, path.name, filter=normalise)
    return packed.getvalue()


def make_images(roots: dict[str, Path], version: str, commit: str, out: Path) -> None:
    """Writes an archive for `docker load` for each architecture, and an OCI archive that has them all.

    umoci could not do this: it drops the health check, and it makes no image for several architectures.
    """
    epoch = int(os.environ["SOURCE_DATE_EPOCH"])
    created = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(epoch))
    blobs: dict[str, bytes] = {}

    def encoded(content: Any) -> bytes:
        return content if isinstance(content, bytes) else json.dumps(content).encode()

    def blob(kind: str, content: Any) -> dict[str, Any]:
        digest = hashlib.sha256(data := encoded(content)).hexdigest()
        blobs[f"blobs/sha256/{digest}"] = data
        return {"mediaType": OCI + kind, "digest": f"sha256:{digest}", "size": len(data)}

    def listing(kind: str, **fields: Any) -> dict[str, Any]:
        return blob(kind, {"schemaVersion": 2, "mediaType": OCI + kind, **fields})

    def write(name: str, files: dict[str, Any]) -> None:
        with tarfile.open(out / f"tarrymq-{version}-{name}.tar", "w") as tar:
            for path, content in files.items():
                entry = tarfile.TarInfo(path)
                entry.size, entry.mtime = len(encoded(content)), epoch
                tar.addfile(entry, io.BytesIO(encoded(content)))

    manifests = []
    labels = {"org.opencontainers.image.version": version, "org.opencontainers.image.revision": commit}
    for arch, root in sorted(roots.items()):
        files, platform = archive(root, epoch), {"architecture": arch, "os": "linux"}
        labels["org.opencontainers.image.licenses"] = bill.licence_of(tuple(pins.SETS), arch)
        config: dict[str, Any] = {
            **platform, "created": created, "config": {**settings(), "Labels": labels},
            "history": [{"created": created}],
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(files).hexdigest()}"]}}
        layer = gzip.compress(files, 6, mtime=0)
        tags = [f"tarrymq:{version}", "tarrymq:latest"]
        write(f"image-{arch}", {"config.json": config, "layer.tar.gz": layer, "manifest.json": [
            {"Config": "config.json", "RepoTags": tags, "Layers": ["layer.tar.gz"]}]})
        manifests.append(listing("manifest.v1+json", config=blob("config.v1+json", config),
                                 layers=[blob("layer.v1.tar+gzip", layer)]) | {"platform": platform})
    index = listing("index.v1+json", manifests=manifests)
    index["annotations"] = {"org.opencontainers.image.ref.name": version}
    write("image.oci", {"oci-layout": {"imageLayoutVersion": "1.0.0"},
                        "index.json": {"schemaVersion": 2, "manifests": [index]}, **blobs})
