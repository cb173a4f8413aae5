"""Other people's test suites: the upstream part of Debian's source packages, fetched when they are wanted and kept in
build/conformance. apt is asked with a configuration of our own, so that the machine's own list of sources stays as it is;
it checks the signatures."""
import fcntl
import glob
import os
import re
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest

from harness import ROOT, Process, check, free_ports, need, skip

HERE = os.path.join(ROOT, "conformance")
KEPT = os.path.join(ROOT, "build", "conformance")
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
# What: (source package, version, release of Debian that has it, folder in the archive). The versions are pinned here.
SOURCES = {
    "pika": ("python-pika", "1.3.2-1", "trixie", "pika-1.3.2"),
    "py-amqp": ("python-amqp", "5.3.1-2", "trixie", "amqp-5.3.1"),
    "kombu": ("kombu", "5.5.3-1", "trixie", "kombu-5.5.3"),
    "java-client": ("rabbitmq-java-client", "5.0.0-1.1", "bookworm", "rabbitmq-java-client-5.0.0"),
    "bunny": ("ruby-bunny", "2.23.0-1", "trixie", "ruby-amqp-bunny-*"),
    "anyevent-rabbitmq": ("libanyevent-rabbitmq-perl", "1.22~dfsg-1", "bookworm", "AnyEvent-RabbitMQ-1.22"),
    "aiormq": ("python-aiormq", "6.8.1-1", "trixie", "python-aiormq-6.8.1"),
    "php-amqp": ("php-amqp", "1.11.0-5", "bookworm", "amqp-1.11.0"),
    "librabbitmq": ("librabbitmq", "0.11.0-1+deb12u2", "bookworm", "rabbitmq-c-0.11.0"),
}
# The limits for compiling and for running a suite, and for the whole case. They allow for a busy machine.
BUILD_S, SUITE_S = 900, 1800
TIME_LIMIT = pytest.mark.timeout(3600)
# The variables with which Go keeps modules and compiled packages in KEPT.
GO_MODULES = {"GO111MODULE": "on", "GOFLAGS": "-modcacherw -buildvcs=false", "GOCACHE": os.path.join(KEPT, "go"),
              "GOMODCACHE": os.path.join(KEPT, "go-modules")}


def run(arguments, seconds, **more):
    """Returns its output, and skips the case if it does not succeed."""
    try:
        done = subprocess.run(arguments, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              timeout=seconds, **more)
    except FileNotFoundError:
        skip("%s is not there" % arguments[0])
    except subprocess.TimeoutExpired:
        skip("%s: nothing within %d s" % (" ".join(arguments[:2]), seconds))
    text = done.stdout.decode(errors="replace")
    if done.returncode != 0:
        errors = [line for line in text.splitlines() if line.startswith("E:")] or text.splitlines()[-3:]
        errors = re.sub(r"\[IP[^]]*\]", "", " ".join(errors))
        skip("%s failed: %s" % (" ".join(arguments[:2]), " ".join(errors.split())[:400]))
    return text


def run_suite(report, command, **popen):
    """Returns the exit status and the output. Nothing that the suite has started outlives it."""
    suite = Process(os.path.join(report.folder, "suite.log"))
    earlier = os.path.getsize(suite.log_path) if suite.log() else 0
    suite.spawn(command, start_new_session=True, **popen)
    try:
        return suite.wait(SUITE_S), suite.log(earlier)
    finally:
        suite.end_group()


def skip_list(path):
    """[(pattern, reason)] of a file in skips/ with lines "PATTERN -- REASON"; "#" begins a comment."""
    entries = []
    with open(os.path.join(HERE, "skips", path)) as file:
        for number, line in enumerate(file, 1):
            if line.strip() and not line.startswith("#"):
                pattern, dash, reason = line.strip().partition(" -- ")
                check(dash and reason, "%s:%d: no reason" % (path, number))
                entries.append((pattern.strip(), reason))
    return entries


def npm_packages(name):
    """Returns this folder of conformance/, with the packages of its lock file. Skips the case if they can't be had."""
    need("node")
    folder = os.path.join(HERE, name)
    pinned, installed = (os.path.join(folder, file) for file in ("package-lock.json", "node_modules/.package-lock.json"))
    with open(pinned) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not os.path.exists(installed) or os.path.getmtime(pinned) > os.path.getmtime(installed):
            run(["npm", "ci", "--ignore-scripts"], 300, cwd=folder)
    return folder


def with_ports(count):
    """Returns an environment in which ports.js has this many ports to give out."""
    return dict(os.environ, TARRY_TEST_PORTS=" ".join(map(str, free_ports(count))))


def mirror():
    """Where this machine takes Debian from."""
    text = run(["apt-get", "indextargets", "--format", "$(RELEASE) $(COMPONENT) $(REPO_URI)", "Created-By: Packages"], 30)
    for line in text.splitlines():
        words = line.split()
        if words[:2] == ["bookworm", "main"] and len(words) == 3:
            return words[2]
    skip("apt has no Debian 12 to take source packages from")


def private_apt(folder, kind, suites, refresh=True):
    """Returns an environment in which apt has only these suites, of the kind deb or deb-src, and nothing installed.

    The machine's own list of sources stays as it is. Without `refresh`, the lists of an earlier call will do.
    """
    folder = Path(folder)
    wanted = "".join(f"{kind} [signed-by={KEYRING}] {mirror()} {suite} main\n" for suite in suites)
    environment = dict(os.environ, APT_CONFIG=str(folder / "apt.conf"))
    fetched = folder / "fetched"
    if not refresh and fetched.exists() and fetched.read_text() == wanted:
        return environment
    for name in "lists/partial", "cache/archives/partial":
        (folder / name).mkdir(parents=True, exist_ok=True)
    (folder / "status").touch()
    (folder / "sources.list").write_text(wanted)
    places = {"Etc::sourcelist": "sources.list", "Etc::sourceparts": "none", "Etc::preferences": "preferences",
              "State::lists": "lists", "State::status": "status", "Cache": "cache"}
    # The archives are ours to read, not another user's.
    (folder / "apt.conf").write_text("".join(f'Dir::{key} "{folder / name}";\n' for key, name in places.items())
                                     + 'APT::Sandbox::User "root";\n')
    run(["apt-get", "update", "--error-on=any"], 300, env=environment)
    fetched.write_text(wanted)
    return environment


def unpack(what, into):
    """Puts the tree of SOURCES[what] below the folder `into`; its path. Skips the case if it can't be had."""
    package, version, release, folder = SOURCES[what]
    archive = os.path.join(KEPT, "sources", "%s-%s.tar.gz" % (package, version))
    os.makedirs(os.path.dirname(archive), exist_ok=True)
    with open(os.path.join(KEPT, "lock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)   # suites run side by side, apt's folder is one
        if not os.path.exists(archive):
            suites = sorted({source[2] for source in SOURCES.values()})
            environment = private_apt(os.path.join(KEPT, "apt"), "deb-src", suites, refresh=False)
            box = os.path.join(KEPT, "sources", "in")
            shutil.rmtree(box, ignore_errors=True)
            os.makedirs(box)
            said = ""
            try:
                run(["apt-get", "-q", "source", "--download-only", "--tar-only", "%s=%s" % (package, version)], 120,
                    env=environment, cwd=box)
            except pytest.skip.Exception as reason:   # of several archives the one that is wanted may have come all the same
                said = str(reason)
            tars = [name for name in os.listdir(box) if ".orig.tar." in name]
            if len(tars) != 1:
                skip("%s %s: no archive: %s" % (package, version, said))
            os.replace(os.path.join(box, tars[0]), archive)
    with tarfile.open(archive) as tar:
        tar.extractall(into)
    trees = glob.glob(os.path.join(into, folder))
    if len(trees) != 1:
        skip("the source package %s %s has no folder %s" % (package, version, folder))
    return trees[0]


def edit(tree, pairs, *paths):
    """Replaces texts in files below `tree`, and says so if one is not found."""
    for path in paths:
        full = os.path.join(tree, path)
        with open(full) as file:
            text = file.read()
        for old, new in pairs:
            if old not in text:
                raise ValueError("%s has no %r" % (path, old))
            text = text.replace(old, new)
        with open(full, "w") as file:
            file.write(text)
