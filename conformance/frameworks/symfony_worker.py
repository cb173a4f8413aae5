"""A real worker of Symfony Messenger (Debian's) against a broker of this script's own.

Symfony builds a queue for each delay, with a TTL, that dead-letters back and expires itself soon after. Nothing waits
for a time: every wait is for an event, with a deadline; delays are lower bounds.

    tools/test conformance/frameworks/symfony_worker.py
"""
import os
import subprocess
import time

import pika
import pytest

from harness import ROOT, Process, cases, check, need, until

pytestmark = pytest.mark.clients

WAIT_S = 120
RETRY_DELAYS_S = (0.2, 0.4, 0.8)   # of the strategy in symfony/app.php
APP = os.path.join(ROOT, "conformance", "frameworks", "symfony", "app.php")


class Bench:
    def __init__(self, broker):
        self.broker = broker
        self.ledger = os.path.join(broker.dir, "ledger")
        self.environment = {"LEDGER": self.ledger, "AMQP_DSN": "amqp://guest:guest@127.0.0.1:%d/%%2f" % broker.amqp}
        self.worker = Process(os.path.join(broker.dir, "worker.log"), self.environment)
        self.app("setup")
        self.start_worker()

    def start_worker(self):
        self.worker.spawn(["php", APP, "messenger:consume", "async", "plain", "--sleep=0.05"])

    def app(self, *arguments):
        done = subprocess.run(["php", APP, *arguments], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, timeout=WAIT_S, env={**os.environ, **self.environment})
        check(done.returncode == 0, "app.php %s: %s" % (arguments[0], done.stdout.decode(errors="replace")))

    def send(self, transport, name, failures=0, delay_ms=0):
        """When it was sent, at the earliest."""
        began = time.time()
        self.app("send", transport, name, str(failures), str(delay_ms))
        return began

    def runs(self, name):
        """[(retry, time)] of a message's deliveries."""
        try:
            with open(self.ledger) as file:
                rows = [line.split() for line in file if line.endswith("\n")]
        except OSError:
            return []
        return [(int(retry), float(at)) for noted, retry, at in rows if noted == name]

    def get(self, queue):
        """The next message of a queue, taken from it."""
        connection = pika.BlockingConnection(pika.URLParameters(self.broker.url))
        try:
            channel = connection.channel()
            return until(lambda: (lambda got: got if got[0] else None)(channel.basic_get(queue, auto_ack=True)), "a message in " + queue, WAIT_S)
        finally:
            connection.close()


def handled(bench):
    for n in range(5):
        bench.send("async", "plain.%d" % n)
    until(lambda: all(bench.runs("plain.%d" % n) for n in range(5)), "five messages", WAIT_S)
    check(all(len(bench.runs("plain.%d" % n)) == 1 for n in range(5)), "one came twice")


def every_round(bench):
    bench.send("async", "flaky", failures=3)
    runs = until(lambda: (lambda r: r if len(r) == 4 else None)(bench.runs("flaky")), "four rounds", WAIT_S)
    check([retry for retry, _ in runs] == [0, 1, 2, 3], "retries %r" % runs)
    gaps = [b - a for (_, a), (_, b) in zip(runs, runs[1:])]
    check(all(gap >= delay for gap, delay in zip(gaps, RETRY_DELAYS_S)), "gaps %r" % gaps)


def failure_transport(bench):
    bench.send("async", "hopeless", failures=99)
    _, properties, body = bench.get("failed")
    check(b"hopeless" in body, "%r" % body[:200])
    check([retry for retry, _ in bench.runs("hopeless")] == [0, 1, 2, 3], "retries %r" % bench.runs("hopeless"))


def two_delays(bench):
    slow = bench.send("async", "slow", delay_ms=3000)
    fast = bench.send("async", "fast", delay_ms=500)
    until(lambda: bench.runs("fast"), "the fast one", WAIT_S)
    until(lambda: bench.runs("slow"), "the slow one", WAIT_S)
    check(bench.runs("fast")[0][1] - fast >= 0.5 and bench.runs("slow")[0][1] - slow >= 3, "too early")
    check(len(bench.runs("fast")) == 1 and len(bench.runs("slow")) == 1, "one came twice")


def rejected(bench):
    """Without a strategy of Symfony's the worker rejects, and the broker dead-letters."""
    bench.send("plain", "rejected", failures=99)
    _, properties, _ = bench.get("failed")
    death = properties.headers["x-death"][0]
    check(death["reason"] == "rejected" and death["queue"] == "plain", "x-death %r" % death)
    check(len(bench.runs("rejected")) == 1, "%r" % bench.runs("rejected"))


def restart(bench):
    """A worker ends when its connection is lost, and its supervisor starts another: here that is us."""
    bench.send("async", "before")
    until(lambda: bench.runs("before"), "the worker is connected", WAIT_S)
    began = bench.send("async", "waits", delay_ms=4000)
    check(bench.broker.stop() == 0, "no clean stop")
    bench.broker.start()
    until(lambda: not bench.worker.running(), "the worker's end", WAIT_S)
    bench.start_worker()
    until(lambda: bench.runs("waits"), "what waited over the restart", WAIT_S)
    check(bench.runs("waits")[0][1] - began >= 4, "too early")
    bench.send("async", "after", failures=1)
    until(lambda: len(bench.runs("after")) == 2, "a retry after the restart", WAIT_S)


CHECKS = (
    ("messages are handled once", handled),
    ("three retries with growing delays, every round delivered", every_round),
    ("after the last retry it goes to the failure transport", failure_transport),
    ("two delays side by side", two_delays),
    ("without a strategy: rejected, then a dead letter of the broker", rejected),
    ("the broker restarts: what waited is delivered to the next worker", restart),
)


@cases(CHECKS)
def test(case, broker):
    need("php", "/usr/share/php/Symfony/Component/Messenger/Bridge/Amqp/autoload.php")
    bench = Bench(broker.start())
    try:
        case(bench)
    finally:
        bench.worker.end()
