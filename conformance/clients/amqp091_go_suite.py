"""amqp091-go's own tests, unit and integration, from Debian's -dev package. See skips/amqp091-go.txt for those that
are left out.

    tools/test conformance/clients/amqp091_go_suite.py
"""
import fnmatch
import os
import re
import shutil
from pathlib import Path

import pytest

import sources
from harness import check, skip
from sources import KEPT, run, skip_list

pytestmark = [pytest.mark.clients, sources.TIME_LIMIT]

PACKAGE = "github.com/rabbitmq/amqp091-go"
GOPATH = "/usr/share/gocode"


def lengthen_deadlines(tree):
    """Gives a minute to each timer that fails a test. The suite's own are as short as a millisecond."""
    for name in ("client", "confirms", "connection", "integration", "tls"):
        path = Path(tree, name + "_test.go")
        text, count = re.subn(r"(time\.After(?:Func)?\()[^,)]*time\.[^,)]+", r"\1time.Minute", path.read_text())
        check(count, "%s has no timer" % path.name)
        path.write_text(text.replace("const timeout = 5 * time.Second", "const timeout = time.Minute"))


def test(report, folder, url):
    if not os.path.exists(os.path.join(GOPATH, "src", PACKAGE, "integration_test.go")):
        skip("golang-github-rabbitmq-amqp091-go-dev is not installed")
    # Three tests are only for a product of the name RabbitMQ, and else leave a connection open: they are for us too.
    ours = os.path.join(folder, "src", PACKAGE)
    shutil.copytree(os.path.join(GOPATH, "src", PACKAGE), ours)
    sources.edit(ours, [('product.(string) == "RabbitMQ"', 'product.(string) != ""'),
                        ('server == "RabbitMQ"', 'server != ""')], "integration_test.go")
    lengthen_deadlines(ours)
    environment = dict(os.environ, GOPATH=folder + ":" + GOPATH, GO111MODULE="off", GOFLAGS="", GOCACHE=os.path.join(KEPT, "go"),
                       AMQP_URL=url)
    binary = os.path.join(folder, "suite.test")
    run(["go", "test", "-c", "-tags", "integration", "-o", binary, PACKAGE], sources.BUILD_S, env=environment)
    listed = run([binary, "-test.list", "."], 60, env=environment).split()
    tests = [name for name in listed if re.match(r"(Test|Example)", name)]
    check(len(tests) > 100, "only %d tests in it" % len(tests))
    for pattern, reason in skip_list("amqp091-go.txt"):
        fits = fnmatch.filter(tests, pattern)
        check(fits, "%s fits no test" % pattern)
        for name in fits:
            report.say("SKIP", name, reason)
            tests.remove(name)
    status, output = sources.run_suite(   # Its own limit comes first, because it then shows where it hangs.
        report, [binary, "-test.v", "-test.timeout", "%ds" % (sources.SUITE_S - 60), "-test.run", "^(%s)$" % "|".join(tests)],
        cwd=ours, env=environment)
    verdicts = dict((name, verdict) for verdict, name in
                    re.findall(r"^\s*--- (PASS|FAIL|SKIP): (\w+) \(", output, re.MULTILINE))
    for name in tests:
        verdict = verdicts.get(name, "FAIL")
        said = re.search(r"--- %s: %s .*\n((?:    .*\n)*)" % (verdict, name), output)
        report.say(verdict, name, "" if verdict == "PASS" else said.group(1) if said else "it did not come to its end")
    check(status == 0 or report.count("FAIL"), "ended with %d: %s" % (status, output[-400:]))
