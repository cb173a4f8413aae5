"""Tests that lists, exports, dry runs and actions agree with a model on what a filter selects (retry-spec 48, 49).

Each seed fills random queues with messages in every state, and then tries random filters.

Run it with `tools/test conformance/failures/one_filter.py`.
"""
import collections
import dataclasses
import json
import random
import urllib.parse

import pika
import pytest
from harness import parameter, until

pytestmark = pytest.mark.details

FIRST_SEED, SEEDS, ROUNDS = parameter("seed", 1), parameter("seeds", 6), parameter("rounds", 12)
HOUR_MS = 3_600_000
STATES = ["waiting", "dead", "ready", "planned", "dropped", "discarded"]
TAKES = {"retry": {"waiting", "planned", "dead", "dropped", "discarded"}, "postpone": {"waiting"},
         "dead-letter": {"waiting", "planned"}, "drop": set(STATES), "erase": {*STATES, "unacked"}}
ALSO_ACCEPTS = {"retry": ["ready"], "postpone": ["planned"]}
# The planned jobs are due long after the end of a postponement.
NEEDLESS = {"retry": {"ready", "unacked"}, "postpone": {"planned"}, "dead-letter": {"dead"}}


@dataclasses.dataclass
class Job:
    name: str
    queue: str
    state: str
    customer: str
    error: str = ""

    @property
    def stored_in(self):
        return "dead" if self.state == "dead" else self.queue

    def is_selected(self, terms, default=("waiting", "dead")):
        states = set(terms.get("state", default))
        if states == {"dropped"}:
            states.add("discarded")
        if "ready" in states:
            states.add("unacked")
        if "dropped_only" in states:
            states.add("dropped")
        return (bool(states & {self.state, "any"})
                and terms.get("queue", self.queue) == self.queue
                and terms.get("stored_in", self.stored_in) == self.stored_in
                and terms.get("in_queue", self.queue) in (self.queue, self.stored_in)
                and terms.get("value", self.customer) == self.customer
                and terms.get("body", "") in self.name + " of " + self.customer
                and terms.get("error", "") in self.error
                and terms.get("attempt_min", 0) <= bool(self.error))


class World:
    def __init__(self, broker, seed):
        self.broker, self.random, self.jobs = broker, random.Random(seed), []
        self.channel = pika.BlockingConnection(pika.URLParameters(broker.url + "?heartbeat=0")).channel()
        self.channel.confirm_delivery()
        self.channel.queue_declare("dead", durable=True)
        self.queues = {f"q{n}": n == 0 or self.random.random() < 0.5 for n in range(self.random.randint(2, 4))}
        for queue, has_letters in self.queues.items():
            self.fill(queue, has_letters)
        self.await_model()

    def fill(self, queue, has_letters):
        arguments = {"x-delayed-retry-min": HOUR_MS, "x-job-due-by": "header:eta"} | self.random.choice([
            {}, {"x-max-priority": 3}, {"x-group-by": "header:customer"}, {"x-queue-type": "quorum"}])
        if has_letters:
            arguments |= {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
        self.channel.queue_declare(queue, durable=True, arguments=arguments)
        for _ in self.some():
            self.publish(queue, "discarded")
        self.channel.queue_purge(queue)
        for state in "waiting", "dead" if has_letters else "dropped":
            for _ in self.some():
                self.fail(self.publish(queue, state), HOUR_MS)
        for _ in self.some():
            self.take(self.publish(queue, "unacked"))
        self.fail(self.publish(queue, "ready"), 1)
        for _ in self.some():
            self.publish(queue, "planned", eta="2100-01-01T00:00:00Z")
        for _ in self.some():
            self.publish(queue, "ready")

    def some(self):
        return range(self.random.randint(0, 4))

    def publish(self, queue, state, **headers):
        job = Job(f"job{len(self.jobs)}", queue, state, self.random.choice(["ann", "bob", "cy"]))
        self.jobs.append(job)
        self.channel.basic_publish("", queue, f"{job.name} of {job.customer}", pika.BasicProperties(
            message_id=job.name, priority=self.random.randint(0, 3), headers={"customer": job.customer, **headers}))
        return job

    def take(self, job):
        return until(lambda: self.channel.basic_get(job.queue)[0], f"{job} is ready").delivery_tag

    def fail(self, job, delay_ms):
        job.error = self.random.choice(["timeout", "refused"])
        self.channel.basic_publish("amq.retry", str(self.take(job)), b"", pika.BasicProperties(headers={
            "x-retry-error": job.error, "x-retry-delay": delay_ms,
            "x-retry-permanent": job.state in ("dead", "dropped")}))

    def random_filter(self):
        pick = self.random.choice
        choices = [
            {pick(["queue", "stored_in", "in_queue"]): pick([*self.queues, "dead"])},
            pick([{"header": "customer", "value": pick(["ann", "bob"])}, {"body": pick(["of cy", "job1"])}]),
            pick([{"error": pick(["timeout", "refused"])}, {"attempt_min": 1}])]
        terms = {key: value for one in self.random.sample(choices, pick([1, 1, 2])) for key, value in one.items()}
        states = pick([None, ["any"], ["dropped"], ["dropped_only"], STATES, self.random.sample(STATES, 3),
                       self.random.sample(STATES, 2), [pick(STATES)]])
        return terms | ({"state": states} if states else {})

    def get(self, terms, **more):
        return self.broker.request("GET", "/api/messages/%2F?" + urllib.parse.urlencode(terms | more, doseq=True))

    def await_model(self):
        def stored():
            return {(one["properties"]["message_id"], one["stored_in"], one["state"])
                    for one in self.get({"state": "any"}, limit=500).body["items"]}
        until(lambda: stored() == {(job.name, job.stored_in, job.state) for job in self.jobs}, "the model is reached")

    def check_lists(self, terms):
        expected = sorted(job.name for job in self.jobs if job.is_selected(terms))
        page = self.get(terms, limit=7).body
        items, count = page["items"], sum(page["matched"].values())
        while page["next"]:
            page = self.get(terms, limit=7, cursor=page["next"]).body
            items += page["items"]
        assert sorted(one["properties"]["message_id"] for one in items) == expected and count == len(expected), terms
        lines = self.get(terms, format="jsonl").raw.splitlines()
        assert sorted(json.loads(line)["properties"]["message_id"] for line in lines) == expected, terms

    def check_action(self, action, terms, dry_run):
        """Returns the jobs that the action takes."""
        body = {"filter": terms, "dry_run": dry_run} | ({"delay": "2h"} if action == "postpone" else {})
        response = self.broker.request("POST", "/api/messages/%2F/" + action, body)
        what = action, body, response.body
        selected = [job for job in self.jobs
                    if job.is_selected(terms, ["any"] if action == "erase" else ["waiting", "dead"])]
        taken = [job for job in selected if job.state in TAKES[action]]
        states = [state.removesuffix("_only") for state in terms.get("state", ["waiting"])]
        is_unclear = action != "erase" and any(job.state not in {"waiting", "dead", *states} for job in taken)
        if is_unclear or not {*TAKES[action], "any", *ALSO_ACCEPTS.get(action, [])} & set(states):
            assert response.status == 400, what
            return []
        answer = response.body
        left = collections.Counter(job.state for job in selected if job not in taken)
        assert +collections.Counter(answer["matched"]) == collections.Counter(job.state for job in taken), what
        assert answer["left"] == left, what
        done = [job for job in taken if action != "dead-letter" or self.queues[job.queue]]
        assert answer["complete"] == (done == taken and set(left) <= NEEDLESS.get(action, set())), what
        assert answer["affected"] == (0 if dry_run else len(done)), what
        return done


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + SEEDS))
def test_a_filter_selects_the_same_everywhere(broker, seed):
    world = World(broker.start(), seed)
    for number in range(1, ROUNDS + 1):
        terms = world.random_filter()
        world.check_lists(terms)
        for action in TAKES:
            world.check_action(action, terms, dry_run=True)
        # The model does not follow a message through a second move, so only the last round moves some.
        action = world.random.choice(["drop", "erase", "postpone"] if number < ROUNDS else ["retry", "dead-letter"])
        for job in world.check_action(action, terms, dry_run=False):
            if action in ("drop", "erase"):
                world.jobs.remove(job)
            elif action != "postpone":
                job.state = "ready" if action == "retry" else "dead"
        world.await_model()
