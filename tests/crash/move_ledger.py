"""Plays one seeded program twice: on a single broker, and during `tarrymqctl move_from` between two.

The program publishes, replaces, repeats and cancels jobs, while workers finish, retry and give up on them. During the
move, the clients change their broker at random steps. Three seeds out of four also kill either broker and the command.
Both plays must end with the same jobs done, planned, waiting and dead. Without kills, each attempt must run once, in
the order of its group. Run it with `TARRY_TEST_SEEDS=200 tools/test tests/crash/move_ledger.py`.
"""
import collections
import json
import os
import random
import time

import pytest
from harness import CTL, Broker, Http, Process, check, parameter, until
from harness.wire import Confirm, Delivery, Gone, Wire, short

pytestmark = pytest.mark.faults

FIRST_SEED, SEEDS = parameter("SEED", 1), parameter("SEEDS", 4)
STEPS, HOUR_MS = 200, 3600000
RETRIES = {"x-delayed-retry-min": 5, "x-delayed-retry-max": HOUR_MS, "x-delivery-limit": 1000,
           "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead", "x-dead-letter-strategy": "at-least-once"}
IDS = {"x-job-due-by": "header:eta", "x-job-id-by": "header:id"}
QUEUES = {"plain": RETRIES, "last": {**RETRIES, **IDS},
          "first": {**RETRIES, **IDS, "x-job-keep": "first", "x-job-window": HOUR_MS},
          "ordered": {**RETRIES, **IDS, "x-group-by": "header:key", "x-group-order": "keep"}}


def make_program(dice):
    """Returns steps of a queue, a body and headers. A step without a body is a cancel."""
    now_ms, steps = int(time.time() * 1000), []
    for number in range(STEPS):
        queue = dice.choice(["plain", "last", "last", "first", "ordered"])
        ending = dice.choice(["done", "done", "waits", "dies"]) if queue != "ordered" else "done"
        body, headers = f"{queue} {number} {dice.randrange(3)} {ending}", {}
        if queue == "ordered":
            headers["key"] = f"k{number % 3}"
        elif queue == "first":
            # Of two jobs with one id, a move may keep the later one, so they are alike.
            name = dice.randrange(25)
            body, headers = f"first {name} {name % 3} {['done', 'waits', 'dies', 'done'][name % 4]}", {"id": name}
            headers.update({"eta": now_ms + HOUR_MS + name} if name % 5 == 0 else {})
        elif queue == "last" and dice.random() < 0.8:
            name = f"reminder-{dice.randrange(12)}"
            headers = {"id": name, "eta": now_ms + HOUR_MS + number}
            if dice.random() < 0.4:
                body, headers = "", {"x-retry-cancel": name}
        steps.append((queue, body, headers))
    return steps


class Publisher:
    def __init__(self, broker):
        self.wire = Wire(broker.amqp)
        self.wire.confirm(self.wire.open())

    def send(self, queue, body, headers):
        self.wire.publish(1, "" if body else "amq.retry", queue, body.encode(), headers, flush=True)
        confirm, = until(lambda: [one for one in self.wire.poll(1) if isinstance(one, Confirm)], "a confirm", pause_s=0)
        check(confirm.ok, f"{queue} has refused {body or headers}")


class Worker:
    """A body says how often its job fails, and whether it then succeeds, waits for an hour or dies."""

    def __init__(self, broker, runs):
        self.wire, self.runs = Wire(broker.amqp), runs
        self.wire.qos(self.wire.open(), 3)
        self.wire.consume_each(1, QUEUES)

    def work(self, seconds=0.001):
        for one in self.wire.take_early() + self.wire.poll(seconds):
            if not isinstance(one, Delivery):
                continue
            body, count = one.body.decode(), one.headers.get("x-delivery-count", 0)
            _, _, failures, ending = body.split()
            check("x-tarry-record" not in one.headers, f"{body} shows its record")
            self.runs.append((body, count, one.headers.get("key")))
            if count >= int(failures) and ending == "done":
                self.wire.ack(1, one.tag)
                continue
            word = {"x-retry-error": "error of " + body, "x-retry-delay": 20}
            if count >= int(failures):
                word.update({"x-retry-permanent": True} if ending == "dies" else {"x-retry-delay": HOUR_MS})
            self.wire.publish(1, "amq.retry", str(one.tag), b"", word, flush=True)

    def leave(self):
        for queue in QUEUES:
            self.wire.call(1, 60, 30, short(queue) + b"\0", (60, 31))
        self.work()
        self.wire.call(1, 20, 40, b"\0\xc8\0\0\0\0\0", (20, 41))
        self.wire.close()


def declare(broker):
    for name, arguments in {"dead": {}, **QUEUES}.items():
        broker.api("queues/%2F/" + name, {"durable": True, "arguments": arguments}, "PUT")


def stored(broker):
    answer = Http(broker.http).request("GET", "/api/messages?state=any&format=jsonl")
    return [json.loads(line) for line in answer.raw.splitlines()]


def outcome(broker, worker, is_exact):
    """Lets the worker finish, and returns what has become of each job."""
    def rest():
        for _ in range(20):
            worker.work()
        figures = [queue for queue in broker.api("queues") if queue["name"] in QUEUES]
        messages = [one for one in stored(broker) if one["reason"] != "duplicate"]
        soon_ms = time.time() * 1000 + HOUR_MS / 2
        busy = [one for one in messages if one["state"] != "dead" and (one["due_at"] or 0) < soon_ms]
        # A job that changes its state may slip through a search.
        held = sum(queue["messages"] for queue in figures)
        return not busy and held == sum(one["state"] != "dead" for one in messages) and [messages]

    messages, = until(rest, "the workers have nothing left to do")
    ends = [(one["payload"], one["state"], one["queue"], one["last_error"], one["attempt"] if is_exact else None,
             round(one["due_at"] - one["properties"]["headers"]["eta"], -3) if one["state"] == "planned" else None)
            for one in messages]
    runs = [(body, count) for body, count, _ in worker.runs]
    done = {body for body, count in runs if body.endswith("done") and count >= int(body.split()[2])}
    order = collections.defaultdict(list)
    for body, _, key in worker.runs:
        order[key].append(int(body.split()[1]))
    check(not is_exact or all(numbers == sorted(numbers) for key, numbers in order.items() if key), f"{order}")
    count = collections.Counter if is_exact else set
    return {"ends": count(ends), "done": done, "runs": count(runs if is_exact else (body for body, _ in runs))}


def play_alone(program, is_exact):
    with Broker() as broker:
        declare(broker)
        publisher, worker = Publisher(broker), Worker(broker, [])
        for step in program:
            publisher.send(*step)
            worker.work()
        return outcome(broker, worker, is_exact)


class MovingPlay:
    def __init__(self, old, new, dice, kills):
        self.old, self.new, self.dice, self.runs = old, new, dice, []
        declare(old)
        self.command = Process(os.path.join(new.dir, "move.log"))
        self.publishers, self.workers = {old: Publisher(old)}, {old: Worker(old, self.runs)}
        begin, arrive, leave, switch = sorted(dice.sample(range(30, STEPS - 20), 4))
        self.events = collections.defaultdict(list, {
            begin: [self.begin], arrive: [self.add_worker], leave: [lambda: self.workers.pop(old).leave()],
            switch: [lambda: self.publishers.pop(old).wire.close()]})
        self.events[dice.randrange(begin, switch)].append(lambda: self.publishers.setdefault(new, Publisher(new)))
        for _ in range(kills):
            self.events[dice.randrange(begin, STEPS)].append(self.kill)
        self.has_ids = False

    def spawn(self):
        self.command.spawn([CTL, "--port", self.new.http, "move_from", self.old.url, "--management",
                            f"http://127.0.0.1:{self.old.http}", "--settle", "600ms"])

    def begin(self):
        self.spawn()
        self.command.logged("The links are set up")

    def add_worker(self):
        self.workers[self.new] = Worker(self.new, self.runs)

    def kill(self):
        victim = self.dice.choice([self.old, self.new, self.command])
        victim.kill()
        if victim is self.command:
            return self.spawn()
        victim.start()
        if victim in self.publishers:
            self.publishers[victim] = Publisher(victim)
        if victim in self.workers:
            self.workers[victim] = Worker(victim, self.runs)
        # A command that has not had its first look ends if a broker is away.
        self.command.kill()
        self.spawn()

    def work(self):
        for worker in self.workers.values():
            worker.work()

    def ids_have_moved(self):
        self.work()
        queues = {one["name"]: one["messages"] for one in self.old.api("queues")}
        move, = [one for one in self.old.api("moves") if one["name"] == "first"]
        return move["direction"] == "out" and not move["ids_left"] and queues.get("amq.move-first") == 0

    def broker_for(self, queue):
        """It keeps to the manual: a group has one publisher, and an id is known here once its queue has moved."""
        if self.old in self.publishers and (queue == "ordered" or (queue == "first" and not self.has_ids)):
            return self.old
        broker = self.dice.choice(list(self.publishers))
        if broker is self.new and queue == "first" and not self.has_ids:
            self.has_ids = until(self.ids_have_moved, "the ids have moved")
        if broker is self.new and queue == "ordered":
            until(lambda: self.work() or not any(
                one["messages"] for one in self.old.api("queues") if "ordered" in one["name"]), "the group has moved")
        return broker

    def run(self, program, is_exact):
        for number, step in enumerate(program):
            for event in self.events[number]:
                event()
            self.has_ids = self.has_ids or (self.new in self.workers and number % 10 == 0 and self.ids_have_moved())
            self.publishers[self.broker_for(step[0])].send(*step)
            # The clocks of two brokers cannot tell events apart that are closer than this.
            next_step_at = time.monotonic() + 0.008
            while self.work() or time.monotonic() < next_step_at:
                pass
        until(lambda: self.work() or not self.command.running(), self.command.log_end)
        check(self.command.wait() == 0, self.command.log_end())
        left = [one for one in stored(self.old) if one["reason"] != "duplicate"]
        check(not left and not any(one["direction"] for one in self.old.api("moves") + self.new.api("moves")), left)
        return outcome(self.new, self.workers[self.new], is_exact)


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + SEEDS))
def test_a_move_changes_no_outcome(seed):
    dice = random.Random(seed)
    program, kills = make_program(dice), seed % 4
    expected = play_alone(program, kills == 0)
    with Broker() as old, Broker() as new:
        play = MovingPlay(old, new, dice, kills)
        try:
            found = play.run(program, kills == 0)
        except Gone as error:
            check(False, f"{error}: {play.command.log_end()}")
        finally:
            play.command.end()
    assert {end[1] for end in expected["ends"]} == {"planned", "waiting", "dead"}
    for part, alone in expected.items():
        assert (alone - found[part], found[part] - alone) == (alone - alone,) * 2, f"{part}: missing, and extra"
