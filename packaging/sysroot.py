"""Builds the static programs of one architecture against the pinned libraries and nothing else of this machine's."""
import os
import shutil
import subprocess
from pathlib import Path

import pins
from pins import ROOT, TRIPLETS

WORK = ROOT / "build" / "static"
# The options of the sources that CMake builds.
OPTIONS = {
    "fmtlib": "FMT_TEST=OFF FMT_DOC=OFF",
    "spdlog": "SPDLOG_FMT_EXTERNAL=ON SPDLOG_BUILD_EXAMPLE=OFF",
}


def run(*command: object, cwd: Path = ROOT) -> None:
    """Runs a command, and shows its output only if it fails."""
    done = subprocess.run([str(word) for word in command], cwd=cwd, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True, errors="replace")
    if done.returncode != 0:
        raise SystemExit(f"{done.stdout}tools/release: {command[0]} failed.")


def emptied(folder: Path) -> Path:
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    return folder


def toolchain(arch: str) -> list[str]:
    return [f"-DCMAKE_TOOLCHAIN_FILE={ROOT}/cmake/toolchain.cmake", f"-DTARRY_TRIPLET={TRIPLETS[arch]}",
            f"-DCMAKE_SYSROOT={WORK}/sysroot-{arch}"]


def add_source(pin: pins.Pin, arch: str, root: Path) -> None:
    print(f"tools/release: building {pin.package} for {arch}.", flush=True)
    source, triplet = emptied(WORK / "source") / pin.package, TRIPLETS[arch]
    run("dpkg-source", "--extract", pins.fetch(pin), source)
    if pin.package == "libisal":
        run("make", "-f", "Makefile.unx", "lib", "units=crc", f"host_cpu={triplet.split('-')[0]}", "lib_debug=",
            f"CC={triplet}-gcc-12 --sysroot={root} -fstack-protector-strong -D_FORTIFY_SOURCE=2", f"AR={triplet}-ar",
            *(["arch=aarch64"] if arch == "arm64" else []), cwd=source)
        shutil.copy(source / "bin/isa-l.a", root / "usr/lib" / triplet / "libisal.a")
        shutil.copytree(source / "include", root / "usr/include/isa-l")
    else:
        options = f"CMAKE_BUILD_TYPE=Release BUILD_SHARED_LIBS=OFF CMAKE_INSTALL_PREFIX={root}/usr".split(" ", 2)
        options += [f"CMAKE_INSTALL_LIBDIR=lib/{triplet}", *OPTIONS[pin.package].split()]
        run("cmake", "-GNinja", "-S", source, "-B", source / "out", *toolchain(arch), *(f"-D{o}" for o in options))
        run("ninja", "-C", source / "out", f"-j{len(os.sched_getaffinity(0))}", "install")
    documents = emptied(root / "usr/share/doc" / pin.package)
    shutil.copy(source / "debian/copyright", documents)


def make_sysroot(arch: str) -> Path:
    """Returns a directory with the pinned headers and libraries. It is made again when one of its inputs changes."""
    root, sources = WORK / f"sysroot-{arch}", pins.pinned("sources", arch)
    inputs = repr([pins.pinned("libraries", arch), sources, OPTIONS, pins.sha256(ROOT / "cmake/toolchain.cmake")])
    if (root / "inputs").exists() and (root / "inputs").read_text() == inputs:
        return root
    # The packages' files keep their dates, so ninja would not notice that they changed.
    shutil.rmtree(ROOT / "build" / f"static-{arch}", ignore_errors=True)
    pins.unpack("libraries", arch, emptied(root))
    for link in list(root.glob("usr/lib/**/*.so")):
        link.unlink()
    # The linker would warn of every function that can load a module, which static_start.cc prevents.
    run(f"{TRIPLETS[arch]}-objcopy", "--remove-section=.gnu.warning.*", root / "usr/lib" / TRIPLETS[arch] / "libc.a")
    for pin in sources:
        pins.fetch(pin)
    for pin in sources:
        if pin.path.endswith(".dsc"):
            add_source(pin, arch, root)
    (root / "inputs").write_text(inputs)
    return root


def build(arch: str) -> Path:
    """Builds the programs, their manual pages and their completions, and returns the build directory."""
    folder = ROOT / "build" / f"static-{arch}"
    # ninja would not notice a library that has been replaced in the sysroot, as LIBRARIES.md describes.
    for program in folder.glob("tarrymq*"):
        program.unlink()
    if subprocess.call([ROOT / "tools/build", "--preset", f"static-{arch}", "tarrymq", "extras"]) != 0:
        raise SystemExit(1)
    return folder
