"""Reads the examples of the README and the manual, and runs them against a test's own broker.

An example is the fenced block or table that follows a line `<!-- example: NAME -->`. It may be on any page.
"""
import glob
import os
import re
import subprocess

from harness import BUILD, DEADLINE_S, ROOT, Broker, check

PAGES = ("README.md", *sorted(glob.glob("docs/**/*.md", root_dir=ROOT, recursive=True)))


def pages(names: tuple[str, ...] = PAGES) -> str:
    text = ""
    for name in names:
        with open(os.path.join(ROOT, name), encoding="utf-8") as page:
            text += page.read()
    return text


def example(name: str) -> str:
    found = re.findall(rf"<!-- example: {re.escape(name)} -->\n(?:```\w+\n(.*?)```|(\|.*?)\n\n)", pages(), re.S)
    check(len(found) == 1, f"the pages have {len(found)} examples named {name}")
    return "".join(found[0])


def redirected(broker: Broker, code: str) -> str:
    """Replaces every address that has a default port with the broker's."""
    code = re.sub(r"[\w.]+:15672\b", f"127.0.0.1:{broker.http}", code)
    return re.sub(r"amqp://\S+:5672/%2F", broker.url, code)


def shell(broker: Broker, code: str) -> str:
    """Runs the commands, which must all succeed, and returns their output."""
    environment = dict(os.environ, PATH=BUILD + os.pathsep + os.environ["PATH"],
                       TARRYMQCTL_URI=f"http://guest:guest@127.0.0.1:{broker.http}")
    done = subprocess.run(["sh", "-ec", redirected(broker, code)], env=environment, capture_output=True, text=True,
                          stdin=subprocess.DEVNULL, timeout=DEADLINE_S)
    check(done.returncode == 0, f"status {done.returncode}, {done.stderr[-200:]}: {code}")
    return done.stdout
