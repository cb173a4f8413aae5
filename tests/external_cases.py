"""Runs the suite that `tools/test --all --cases DIR` names against a broker.

DIR/run.sh gets the broker's ports in AMQP_PORT and HTTP_PORT, and a Python with pika in PYTHON. It prints a line
"PASS|FAIL|SKIP NAME" for each case, and ends with the line "cases passed=N ...". The cases that it skips for lack of
BROKER_CMD start a broker themselves. They are named in a second run, in which BROKER_CMD starts one on the same ports.
"""
import os
import shlex
import sys

import pytest

from harness import PROGRAM, check

# The suite limits the time of each of its cases, and some of them have upper bounds on a delay.
pytestmark = [pytest.mark.clients, pytest.mark.alone, pytest.mark.timeout(0)]


def test(broker, report, pytestconfig):
    def run(*names, **more):
        environment = {**os.environ, "PYTHON": sys.executable, "JOBS": "1", "AMQP_PORT": str(broker.amqp),
                       "HTTP_PORT": str(broker.http), **more}
        output = report.run([os.path.join(pytestconfig.option.cases, "run.sh"), *names], env=environment)
        check("\ncases passed=" in output, "the suite did not come to its end")

    broker.start()
    run(BROKER_CMD="")
    check(broker.stop() == 0, "the broker did not stop cleanly")

    postponed = [result for result in report.results if result[0] == "SKIP" and "BROKER_CMD" in result[1]]
    if not postponed:
        return
    for result in postponed:
        report.results.remove(result)
    before = len(report.results)
    # The ports are written out. If the command names the variables, the suite picks ports among those that the kernel
    # gives to clients, and a socket of its own client may take one before the broker does.
    command = shlex.join([PROGRAM, "--amqp-port", str(broker.amqp), "--http-port", str(broker.http)])
    log = shlex.quote(os.path.join(broker.dir, "broker.log"))   # A failure shows its end.
    run(*(name.split(":")[0] for _, name, _ in postponed), BROKER_CMD=f'exec {command} --data-dir "$DATA_DIR" 2>>{log}')
    check(len(report.results) - before == len(postponed), "the second run left out a case")
