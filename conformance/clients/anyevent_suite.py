"""The tests of AnyEvent::RabbitMQ (Perl) that want a broker, from Debian's source. Its protocol header is the one of 0-9.

    tools/test conformance/clients/anyevent_suite.py
"""
import re
import urllib.parse

import pytest

import sources

pytestmark = [pytest.mark.clients, sources.TIME_LIMIT]

SCRIPTS = ("04_anyevent.t", "05_multi_channel.t", "06_close.t")


def test(report, folder, url):
    sources.run(["perl", "-MAnyEvent", "-MNet::AMQP", "-MTest::Exception", "-MFile::ShareDir", "-e", "1"], 60)
    tree = sources.unpack("anyevent-rabbitmq", folder)
    port = urllib.parse.urlsplit(url).port
    sources.edit(tree, [("5672", str(port))], *["xt/" + name for name in SCRIPTS])
    for script in SCRIPTS:
        tap(report, tree, script)


def tap(report, tree, script):
    """One script, whose output is TAP: "ok N - NAME", "not ok N - NAME", at some place the plan "1..N"."""
    status, output = sources.run_suite(report, ["perl", "-Ilib", "xt/" + script], cwd=tree)
    skipped = re.search(r"^1\.\.0 # SKIP (.*)", output, re.M)
    if skipped:
        return report.say("FAIL", script, "left itself out: " + skipped.group(1))
    results = re.findall(r"^(not )?ok (\d+)(?: - (.*))?", output, re.M)
    for bad, number, name in results:
        report.say("FAIL" if bad else "PASS", "%s %s %s" % (script, number, name))
    plan = re.search(r"^1\.\.(\d+)", output, re.M)
    if status != 0 or not plan or int(plan.group(1)) != len(results):
        report.say("FAIL", script, "ended with %d after %d tests: %s" % (status, len(results), output[-300:]))
