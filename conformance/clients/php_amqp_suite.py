"""php-amqp's own tests (.phpt), from Debian's source, with Debian's extension of that version. See skips/php-amqp.txt
for those that are left out.

    tools/test conformance/clients/php_amqp_suite.py
"""
import fnmatch
import os
import subprocess
import urllib.parse

import pytest

import phpt
import sources
from harness import DEADLINE_S, check, need, skip

pytestmark = [pytest.mark.clients, sources.TIME_LIMIT]


def test(report, folder, url):
    version = sources.SOURCES["php-amqp"][1].partition("-")[0]
    need("php")
    there = subprocess.run(["php", "-r", "echo phpversion('amqp');"], stdout=subprocess.PIPE, timeout=DEADLINE_S).stdout.decode()
    if there != version:
        skip("php-amqp %s is not installed (there is: %s)" % (version, there or "none"))
    tests = os.path.join(sources.unpack("php-amqp", folder), "tests")
    address = urllib.parse.urlsplit(url)
    settings = ["amqp.port=%d" % address.port]   # the host is localhost: what the tests show of a connection says so
    for name in os.listdir(tests):   # what is shown of a connection has its port
        with open(os.path.join(tests, name), encoding="utf-8", errors="surrogateescape") as file:
            text = file.read()
        with open(os.path.join(tests, name), "w", encoding="utf-8", errors="surrogateescape") as file:
            file.write(text.replace("int(5672)", "int(%d)" % address.port))
    names = sorted(name[:-len(".phpt")] for name in os.listdir(tests) if name.endswith(".phpt"))
    check(len(names) > 150, "only %d tests in it" % len(names))
    for pattern, reason in sources.skip_list("php-amqp.txt"):
        fits = fnmatch.filter(names, pattern)
        check(fits, "%s fits no test" % pattern)
        for name in fits:
            report.say("SKIP", name, reason)
            names.remove(name)
    # One at a time: their names are times in tenths of a millisecond, two at once may get the same.
    for name in names:
        verdict, why = phpt.run(os.path.join(tests, name + ".phpt"), settings, DEADLINE_S)
        report.say(verdict, name, why)
