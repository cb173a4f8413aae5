"""A real Celery worker against a broker of this script's own.

Nothing waits for a time: every wait is for an event, with a deadline; delays are lower bounds.

    tools/test conformance/frameworks/celery_worker.py
"""
import contextlib
import importlib
import os
import sys
import time

import kombu.pools
import pytest
from kombu import Connection, Queue

from examples import example, shell
from harness import ROOT, Broker, Process, cases, check, until

pytestmark = [pytest.mark.clients, pytest.mark.together]

WAIT_S = 120
APP_PATH = os.path.join(ROOT, "conformance", "frameworks", "celery_app")


class Bench:
    def __init__(self, broker, app, tasks, ledger):
        self.broker, self.app, self.tasks, self.ledger = broker, app, tasks, ledger

    def times(self, name):
        """When the tasks with this name ran."""
        try:
            with open(self.ledger) as file:
                rows = [line.split() for line in file if line.endswith("\n")]
        except OSError:
            return []
        return [float(at) for noted, at in rows if noted == name]

    def order(self, names):
        with open(self.ledger) as file:
            return [line.split()[0] for line in file if line.split()[0] in names]

    def dead_letters(self, count):
        """The next ones of the dead-letter queue, taken from it."""
        found = []
        with Connection(self.broker.url) as connection:
            queue = self.dead_queue(connection.channel())

            def more():
                message = queue.get(no_ack=True)
                if message:
                    found.append(message)
                return len(found) >= count
            until(more, "%d dead letters" % count, WAIT_S)
        return found

    def dead_queue(self, channel):
        queue = Queue("conformance.dead", self.tasks.dead, durable=True)(channel)
        queue.declare()
        return queue


def results(bench):
    sent = [bench.tasks.add.delay(i, i) for i in range(50)]
    got = [r.get(timeout=WAIT_S) for r in sent]
    check(got == [2 * i for i in range(50)], "results %r" % got)


def retries(bench):
    result = bench.tasks.fails_first.delay("flaky", 3, 0.3)
    check(result.get(timeout=WAIT_S) == 3, "retries %r" % result.result)
    at = bench.times("flaky")
    check(len(at) == 4, "ran %d times" % len(at))
    gaps = [b - a for a, b in zip(at, at[1:])]
    check(min(gaps) >= 0.25, "gaps %r" % gaps)   # the worker's own timer, which may be some ms early


def retries_with_ids(bench):
    flow = "queues/%2F/conformance.tasks/flow"
    for keep in "last", "first":
        bench.broker.api(flow, {"job_id_by": "header:id", "job_keep": keep}, "PUT")
        check(bench.tasks.fails_first.delay("keeps." + keep, 2, 0).get(timeout=WAIT_S) == 2, keep)
    bench.broker.api(flow, method="DELETE")


def retries_end(bench):
    result = bench.tasks.always_fails.delay("hopeless")
    error = result.get(timeout=WAIT_S, propagate=False)
    check(isinstance(error, KeyError), "result %r" % error)
    check(len(bench.times("hopeless")) == 3, "ran %d times, not 3" % len(bench.times("hopeless")))


def many_etas(bench):
    """Celery raises its prefetch by one for each ETA that it holds, so that other tasks go on."""
    waiting = [bench.tasks.noted.apply_async(("held.%d" % n,), countdown=3600) for n in range(5)]
    check(bench.tasks.add.delay(1, 2).get(timeout=WAIT_S) == 3, "a task behind five ETAs")
    bench.app.control.revoke([r.id for r in waiting], destination=["one@conformance"])


def eta(bench):
    began = time.time()
    late, soon = (bench.tasks.noted.apply_async(("eta.%d" % n,), countdown=n) for n in (2, 1))
    check(soon.get(timeout=WAIT_S) == "eta.1" and late.get(timeout=WAIT_S) == "eta.2", "results")
    for n in (1, 2):
        check(bench.times("eta.%d" % n)[0] - began >= n - 0.05, "eta.%d ran %.3f s after it was sent"
              % (n, bench.times("eta.%d" % n)[0] - began))


def lost_worker(bench):
    result = bench.tasks.dies_first.delay("dies")
    check(result.get(timeout=WAIT_S) == "second life", "result %r" % result.result)
    check(len(bench.times("dies")) == 2, "ran %d times" % len(bench.times("dies")))


def priorities(bench):
    control = bench.app.control

    def consumed():
        queues = (control.inspect(timeout=1).active_queues() or {}).get("one@conformance")
        return queues and [q["name"] for q in queues]

    control.cancel_consumer("conformance.priority", destination=["one@conformance"])
    until(lambda: "conformance.priority" not in (consumed() or ["conformance.priority"]), "cancelled", WAIT_S)
    names = {}
    sent = []
    for priority in (1, 9, 5, 1, 9, 5, 0):
        name = "priority.%d.%d" % (priority, len(names))
        names[name] = priority
        sent.append(bench.tasks.noted.apply_async((name,), queue="conformance.priority", priority=priority))
    control.add_consumer("conformance.priority", reply=True, timeout=WAIT_S, destination=["one@conformance"])
    for r in sent:
        r.get(timeout=WAIT_S)
    ran = bench.order(names)
    check(ran == sorted(names, key=lambda n: -names[n]), "order %r" % ran)


def remote_control(bench):
    control = bench.app.control
    pong = until(lambda: control.ping(timeout=1, destination=["one@conformance"]), "ping", WAIT_S)
    check(pong == [{"one@conformance": {"ok": "pong"}}], "ping %r" % pong)
    queues = until(lambda: control.inspect(timeout=2).active_queues(), "queues", WAIT_S)
    check("conformance.priority" in [q["name"] for q in queues["one@conformance"]], "queues %r" % queues)
    registered = until(lambda: control.inspect(timeout=2).registered(), "tasks", WAIT_S)
    check("conformance_tasks.add" in registered["one@conformance"], "tasks %r" % registered)


def revoke(bench):
    waits = bench.tasks.noted.apply_async(("revoked",), countdown=3600)
    until(lambda: any(t["request"]["id"] == waits.id for t in
                      (bench.app.control.inspect(timeout=1).scheduled() or {}).get("one@conformance", [])), "scheduled", WAIT_S)
    bench.app.control.revoke(waits.id, reply=True, timeout=WAIT_S, destination=["one@conformance"])
    revoked = until(lambda: waits.id in (bench.app.control.inspect(timeout=1).revoked() or {}).get("one@conformance", []), "revoked", WAIT_S)
    check(revoked and bench.times("revoked") == [], "it ran")


def reject_to_the_dead_letters(bench):
    bench.tasks.rejects.apply_async(("reject", False), queue="conformance.rejects")
    death = bench.dead_letters(1)[0].headers["x-death"][0]
    check(death["reason"] == "rejected" and death["queue"] == "conformance.rejects", "x-death %r" % death)
    check(len(bench.times("reject")) == 1, "ran %d times" % len(bench.times("reject")))


def the_brokers_retries(bench):
    bench.tasks.rejects.apply_async(("broker", True), queue="conformance.retries")
    death = bench.dead_letters(1)[0].headers["x-death"][0]
    check(death["reason"] == "delivery_limit" and death["queue"] == "conformance.retries", "x-death %r" % death)
    at = bench.times("broker")
    check(len(at) == 3, "ran %d times" % len(at))
    # From the rejection, which comes after the note.
    check(at[1] - at[0] >= 0.1 and at[2] - at[1] >= 0.2, "gaps %r" % at)


def schedule(bench):
    line = example("celery-schedule").replace("shop.report", "conformance_tasks.noted")
    shell(bench.broker, line.replace("--queue celery", "--queue conformance.tasks").replace("30 2", "* * *"))
    until(lambda: len(bench.times("daily")) >= 2, "two turns", WAIT_S)
    bench.broker.api("schedules/%2F/report", method="DELETE")


def restart(bench):
    """What waits and what was delivered and not acknowledged is there after a restart, and the worker comes back by itself."""
    waits = bench.tasks.noted.apply_async(("restart.eta",), countdown=8)
    until(lambda: any(t["request"]["id"] == waits.id for t in
                      (bench.app.control.inspect(timeout=1).scheduled() or {}).get("one@conformance", []))
          or bench.times("restart.eta"), "scheduled", WAIT_S)   # a worker that answers late
    status = bench.broker.stop()
    check(status == 0, "the broker's status %d" % status)
    bench.broker.start()
    bench.tasks.noted.apply_async(("restart.later",), retry=True)
    until(lambda: bench.times("restart.later"), "the task sent after the restart", WAIT_S)
    until(lambda: bench.times("restart.eta"), "the task that waited over the restart", WAIT_S)


CHECKS = (
    ("50 tasks, results over rpc", results),
    ("a task that calls retry comes back after its countdown, each time", retries),
    ("autoretry ends after max_retries", retries_end),
    ("two ETAs, the later one sent first", eta),
    ("a queue with job ids loses none of Celery's own retries", retries_with_ids),
    ("a task behind more ETAs than the prefetch is not held up", many_etas),
    ("acks_late and reject_on_worker_lost: a killed worker process's task runs again", lost_worker),
    ("priorities: highest first, then in order", priorities),
    ("remote control: ping, queues, tasks", remote_control),
    ("remote control: a revoked ETA never runs", revoke),
    ("Reject without requeue goes to the dead letters", reject_to_the_dead_letters),
    ("Reject with requeue on a queue with retries: later each time, then the dead letters", the_brokers_retries),
    ("a schedule sends a task in place of beat", schedule),
    ("the broker restarts: worker and tasks come back", restart),
)


@contextlib.contextmanager
def application(url):
    """Imports the worker's module for the sending side, and afterwards closes the connections that Celery keeps."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AMQP_URL", url)
        patch.setattr(sys, "path", [APP_PATH, *sys.path])
        tasks = importlib.import_module("conformance_tasks")
    try:
        yield tasks
    finally:
        del sys.modules["conformance_tasks"]
        if results := tasks.app.backend.result_consumer._connection:
            results.collect()
        kombu.pools.reset()
        tasks.app.close()


@pytest.fixture(scope="module")
def bench():
    with Broker() as broker, application(broker.url) as tasks:
        bench = Bench(broker, tasks.app, tasks, os.path.join(broker.dir, "ledger"))
        with tasks.app.connection_for_write() as connection:
            bench.dead_queue(connection.channel())
        worker = Process(os.path.join(broker.dir, "worker.log"), {
            "AMQP_URL": broker.url, "LEDGER": bench.ledger, "PYTHONPATH": APP_PATH, "C_FORCE_ROOT": "1"})
        # One process, so that the order of what it does is the order in which it was delivered.
        worker.spawn([sys.executable, "-m", "celery", "-A", "conformance_tasks", "worker", "-c", "1", "-n", "one@conformance",
                      "--without-mingle", "-l", "INFO"], cwd=broker.dir, start_new_session=True)
        try:
            until(lambda: tasks.app.control.ping(timeout=0.5), "the worker", WAIT_S)
            yield bench
        finally:
            worker.end_group()


@cases(CHECKS)
def test(case, bench):
    case(bench)
