"""Checks that `protect` holds back only the party that fails: a worker, a tenant, the service, or none at all.

Run it with `tools/test conformance/retries/blame.py`. An empty answer to basic.get shows that a job is held back, so
no case has to measure a time.
"""
import itertools
import random
import time

import pytest
from ctl_rig import Rig
from differential.player import GOODBYE
from harness import until
from harness.client import Client, receive
from harness.wire import Confirm, Delivery

pytestmark = pytest.mark.core

QUEUE = "jobs"


def bodies(deliveries):
    return [one.body.decode() for one in deliveries]


class Worker:
    """It polls unless it has a prefetch. `fails` tells from a job's name whether it is rejected."""

    def __init__(self, site, prefetch=0, fails=lambda job: False):
        self.site, self.prefetch, self.fails = site, prefetch, fails
        self.client, self.runs = Client(site.broker.amqp), 0
        site.workers.append(self)
        if prefetch:
            self.client.qos(1, prefetch)
            self.client.consume(1, QUEUE)

    def get(self):
        return self.client.get(QUEUE, no_ack=False)

    def run(self, delivery):
        self.runs += 1
        if self.fails(job := delivery.body.decode()):
            self.client.nack(1, delivery.tag)
        else:
            self.client.ack(1, delivery.tag)
            self.site.done.append(job)
            self.site.counted += [job] * bool(delivery.headers.get("x-delivery-count"))

    def work(self):
        """Runs the jobs that have come, and returns them."""
        events = self.client.take_early() + self.client.poll(0.001) if self.prefetch else [self.get()]
        for delivery in (deliveries := [event for event in events if isinstance(event, Delivery)]):
            self.run(delivery)
        return deliveries

    def leave(self, how="connection"):
        """It closes its channel or its connection first, unless it is killed."""
        if how != "killed":
            channel, kind, method = (1, 20, 40) if how == "channel" else (0, 10, 50)
            self.client.call(channel, kind, method, GOODBYE, (kind, method + 1))
        self.client.close()
        self.site.workers.remove(self)


class Site:
    """One protected queue. A job's name is its tenant and a number."""

    def __init__(self, broker):
        self.broker, self.sender = broker, Client(broker.amqp)
        self.workers, self.sent, self.done = [], [], []
        self.counted = []   # the jobs that had lost an attempt when they were done
        self.sender.declare(1, QUEUE)
        self.sender.confirm(1)

    def protect(self, *options, delay="10ms", limit=2):
        Rig(self.broker).run("protect", f"^{QUEUE}$", "--limit", str(limit), "--delays", delay, *options)

    def send(self, count, tenant="shop"):
        jobs = [f"{tenant}.{number}" for number in range(len(self.sent), len(self.sent) + count)]
        for job in jobs:
            self.sender.publish(1, "", QUEUE, job.encode(), {"tenant": tenant}, persistent=False)
        self.sender.flush()
        self.sent += jobs
        while jobs and self.sender.next(Confirm).tag < len(self.sent):
            pass
        return jobs

    def queue(self):
        return self.broker.api("queues/%2F/" + QUEUE)

    def dead(self):
        return sum(one["messages"] for one in self.broker.api("queues") if one["name"] == "failed-messages")

    def concerns(self, **wanted):
        return [item["text"] for item in self.broker.api("attention")["items"] if wanted.items() <= item.items()]

    def work_until(self, holds, what):
        def turn():
            for worker in self.workers:
                worker.work()
            return holds()
        return until(turn, what, pause_s=0)

    def finish(self, more=0):
        self.send(more)
        self.work_until(lambda: len(self.done) + self.dead() >= len(self.sent), "every job is done or dead")
        assert sorted(self.done) == sorted(self.sent), f"{self.dead()} healthy jobs are dead"

    def wait_until_all_are_back(self):
        until(lambda: self.queue()["messages_unacknowledged"] == 0, "the broker has taken the jobs back")


@pytest.fixture
def site(broker):
    one = Site(broker.start())
    yield one
    for client in one.sender, *(worker.client for worker in one.workers):
        client.close()


def rest_a_worker(site, prefetch):
    """Returns three healthy workers and a broken one, once the overview names that."""
    site.protect("--breaker-probe-max", "1s")
    broken = Worker(site, prefetch and 10, fails=lambda job: True)
    healthy = [Worker(site, prefetch) for _ in range(3)]
    text, = until(lambda: site.finish(100) or site.concerns(kind="worker"), "the overview names a worker")
    assert site.broker.host in text
    return healthy, broken


@pytest.mark.parametrize("prefetch", [2, 0], ids=["subscribed", "polling"])
def test_a_broken_worker_is_rested_until_it_is_mended(site, prefetch):
    healthy, broken = rest_a_worker(site, prefetch)
    runs, site.counted = broken.runs, []
    site.finish(400)
    assert broken.runs - runs < 50 and site.counted == []

    broken.fails = lambda job: False
    until(lambda: site.finish(20) or not site.concerns(kind="worker"), "a probe has succeeded")
    for worker in healthy:
        worker.leave()
    site.finish(100)


def test_a_rested_worker_gets_all_jobs_when_it_is_the_last(site):
    healthy, broken = rest_a_worker(site, 2)
    for worker in healthy:
        worker.leave()
    jobs = site.send(10)
    assert sorted(bodies(receive(broken.client, 10))) == sorted(jobs)


@pytest.mark.parametrize("workers", [1, 3])
def test_if_all_workers_fail_it_is_an_outage(site, workers):
    site.protect("--breaker-probe-max", "100ms")
    for _ in range(workers):
        Worker(site, 2)
    site.finish(20)
    for worker in site.workers:
        worker.fails, worker.runs = lambda job: True, 0
    site.send(30)
    site.work_until(lambda: site.queue()["breaker_open"] and sum(one.runs for one in site.workers) > 20, "it probes")
    assert site.concerns(kind="worker") == []
    for worker in site.workers:
        worker.fails = lambda job: False
    site.finish()


@pytest.mark.parametrize("how", ["channel", "connection"])
def test_a_dump_gets_every_job_each_time(site, how):
    site.protect(delay="1h")
    jobs = site.send(30)
    for _ in range(25):
        tool = Worker(site)
        assert bodies(iter(tool.get, None)) == jobs
        tool.leave(how)
        site.wait_until_all_are_back()
    Worker(site, 10)
    site.finish()
    assert (site.done, site.counted) == (jobs, [])


@pytest.mark.parametrize("how", ["channel", "connection"])
def test_one_job_for_each_connection_keeps_order_and_attempts(site, how):
    site.protect(delay="1h")
    jobs = site.send(40)
    for place in range(len(jobs)):
        worker, batch = Worker(site, 30), jobs[place:place + 30]
        deliveries = receive(worker.client, len(batch))
        assert bodies(deliveries) == batch
        worker.run(deliveries[0])
        worker.leave(how)
        site.wait_until_all_are_back()
    assert (site.done, site.counted) == (jobs, [])


@pytest.mark.parametrize("how", ["channel", "connection"])
def test_a_rejection_counts_although_a_close_follows_in_the_same_packet(site, how):
    site.protect()
    site.send(1)
    for count in range(3):
        worker = Worker(site, 1)
        delivery, = receive(worker.client, 1)
        assert delivery.headers.get("x-delivery-count", 0) == count
        worker.client.nack(1, delivery.tag, flush=False)
        worker.leave(how)
    until(lambda: site.dead() == 1, "the job is a dead letter")


def test_a_look_leaves_no_trace_in_the_history(site):
    site.protect(limit=0)
    site.send(1)
    tool = Worker(site)
    assert tool.get()
    tool.leave()
    site.wait_until_all_are_back()
    assert Worker(site, fails=lambda job: True).work()
    until(site.dead, "the job is a dead letter")
    letter, = site.broker.api("queues/%2F/failed-messages/get",
                              {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}, "POST")
    assert [one["kind"] for one in letter["properties"]["headers"]["x-tarry-attempts"]] == ["nack"]


def test_a_get_from_a_quorum_queue_takes_a_returned_job_before_higher_priorities(site):
    Rig(site.broker).run("protect", "^quorum$")
    site.broker.api("queues/%2F/quorum", {"durable": True, "arguments": {"x-queue-type": "quorum"}}, "PUT")
    site.sender.publish(1, "", "quorum", b"returned", flush=True)
    tool = Worker(site)
    until(lambda: tool.client.get("quorum", no_ack=False), "the tool has the job")
    tool.leave()
    site.sender.publish(1, "", "quorum", b"urgent", priority=9, flush=True)
    until(lambda: site.broker.api("queues/%2F/quorum")["messages_ready"] == 2, "both are ready")
    assert Worker(site).client.get("quorum").body == b"returned"


@pytest.mark.parametrize("prefetch", [20, 0], ids=["subscribed", "polling"])
def test_one_kill_holds_nothing_back(site, prefetch):
    site.protect(delay="1h")
    site.send(10)
    victim = Worker(site, 10)
    receive(victim.client, 10)
    victim.leave("killed")
    site.wait_until_all_are_back()

    worker = Worker(site, prefetch)
    site.send(1)
    if prefetch:
        assert worker.client.depth(1, QUEUE) == 0
    batch = receive(worker.client, 11) if prefetch else list(iter(worker.get, None))
    assert bodies(batch) == site.sent
    for delivery in batch:
        worker.run(delivery)
    assert site.counted == []


@pytest.mark.parametrize("known", [True, False], ids=["known", "new"])
def test_healthy_tenants_do_not_wait_for_30_that_are_down(site, known):
    site.protect("--group-by", "header:tenant", delay="1h")
    worker = Worker(site, fails=lambda job: job.startswith("down"))
    site.finish(5)
    for number in range(30):
        site.send(8, f"down{number}")
    for number in range(40):
        until(lambda: not worker.work(), "the worker is idle", pause_s=0)
        job, = site.send(1, "shop" if known else f"new{number}")
        until(lambda: job in site.done or not worker.work(), "the worker is idle", pause_s=0)
        assert job in site.done, "a healthy tenant waits beside an idle worker"
    assert worker.runs - len(site.done) >= 30
    assert site.concerns(level="action") == [] and site.dead() == 0


def test_work_goes_on_while_70_percent_fail_and_stops_when_all_do(site):
    """Without a breaker, each poll would get a job. A slower machine only has fewer polls in a pause."""
    site.protect(delay="1h")
    dice = random.Random(1)
    worker = Worker(site, fails=lambda job: dice.random() < 0.7)
    site.send(1000)
    for _ in range(500):
        worker.work()
        time.sleep(0.01)
    assert worker.runs >= 400

    worker.fails, runs = lambda job: True, worker.runs
    until(lambda: not worker.work(), "the breaker opens", pause_s=0)
    assert site.queue()["breaker_open"] and worker.runs - runs <= 100


def test_jobs_at_their_limit_do_not_stop_the_work_in_a_partial_outage(site):
    """Two of three calls fail, and every tenth streak is long enough to spare a job."""
    site.protect(limit=0)
    outcomes = itertools.cycle([True, True, False] * 9 + [True] * 12 + [False])
    worker = Worker(site, fails=lambda job: next(outcomes))
    site.send(1000)
    for _ in range(300):
        assert worker.work()
        time.sleep(0.005)
