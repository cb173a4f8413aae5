"""Runs the suite that `tools/test --all --cases DIR` names against a broker.

DIR/run.sh gets the broker's ports in AMQP_PORT and HTTP_PORT, and in BROKER_CMD a command that starts another broker.
It prints a line "PASS|FAIL|SKIP NAME" for each case, and ends with the line "cases passed=N ...".
"""
import os
import shlex

import pytest

from harness import PROGRAM, check

# The suite limits the time of each of its cases, and some of them have upper bounds on a delay.
pytestmark = [pytest.mark.clients, pytest.mark.alone, pytest.mark.timeout(0)]


def test(broker, report, pytestconfig):
    broker.start()
    another = f'exec {shlex.quote(PROGRAM)} --data-dir "$DATA_DIR" --amqp-port "$AMQP_PORT" --http-port "$HTTP_PORT"'
    environment = {"JOBS": "1", "AMQP_PORT": str(broker.amqp), "HTTP_PORT": str(broker.http), "BROKER_CMD": another}
    output = report.run([os.path.join(pytestconfig.option.cases, "run.sh")], env={**os.environ, **environment})
    check("\ncases passed=" in output, "the suite did not come to its end")
    check(broker.stop() == 0, "the broker did not stop cleanly")
