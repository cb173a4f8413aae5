"""Makes the program of a seed.

Each program uses a random part of the features. One that was always on could hide the faults of another, as a short
length limit would hide those of a backlog.
"""
import dataclasses
import random
from typing import Callable, Collection

from .steps import (CHANNELS, EXCHANGES, QUEUES, TOOL_CHANNEL, Bind, Cancel, Close, Commit, Consume, Delete, Disconnect,
                    Drain, Exchange, Get, Kill, Look, Peek, Policy, Prefetch, Publish, Purge, Queue, Recover, Rollback,
                    Select, Settle, Step, Table, connection_of)

# The share of the programs that have each feature
FEATURES = {
    "prefetch": 0.7, "channel-prefetch": 0.35, "limits": 0.5, "ttl": 0.35, "priorities": 0.3, "dead-letters": 0.5,
    "cc": 0.35, "transactions": 0.3, "confirms": 0.5, "bursts": 0.5, "single-active": 0.25, "rivals": 0.4,
    "quorum": 0.3, "routing": 0.4, "deletions": 0.2,
    "failures": 0.85,   # Without it, no delivery is rejected or recovered.
    "retries": 0.25, "policies": 0.6,
    "interruptions": 0,   # It is drawn only on request, because no rule knows what RabbitMQ does after a kill.
}
# A feature is off without those that it needs. Retries turn quorum queues on.
NEEDS = {"retries": {"quorum", "failures"}, "policies": {"quorum", "failures"}, "interruptions": set()}
KEYS = ("red", "green", "red.green", "red.green.blue", "red..blue", "")
PATTERNS = ("#", "*", "red.*", "red.#", "#.blue", "*.*", "*.green.#", "#.*.#")
LENGTH = 40
NEVER_MS = 3_600_000
# RabbitMQ's quorum queues count properties toward a limit in bytes. With bodies of this size, those never decide.
BLOCK = 10_000
RETRY_TYPES = ("all", "all", "all", "all", "all", "failed", "failed", "returned", "returned", "disabled")
# Pairs of a minimum and a maximum. A delay either ends within its step or outlasts the program.
DELAYS_MS = ((1, None), (3, 3), (2, 5), (1, NEVER_MS), (NEVER_MS, None), (NEVER_MS, NEVER_MS), (NEVER_MS, 2 * NEVER_MS))


class Author:
    def __init__(self, seed: int, without: Collection[str], kinds: bool, having: Collection[str]) -> None:
        self.kinds = kinds
        self.dice = random.Random(seed)
        # Those in NEEDS have dice of their own, so that a change to them leaves other programs as they are.
        other_dice = random.Random(f"quorum {seed}")
        features = {name for name, share in FEATURES.items()
                    if (other_dice if name in NEEDS else self.dice).random() < share}.union(having)
        if "retries" in features and not {"retries", *NEEDS["retries"]} & set(without):
            # These often keep a quorum queue from handing out anything that could fail.
            features -= {name for name in ("channel-prefetch", "single-active", "ttl")
                         if self.chance(0.5) and name not in having}
            features |= NEEDS["retries"]
        features -= set(without)
        self.features = {name for name in features if NEEDS.get(name, set()) <= features}
        self.queues = QUEUES[:self.dice.choice((2, 2, 3) if "dead-letters" in self.features else (1, 1, 2, 3))]
        self.exchanges = {name: self.dice.choice(("direct", "fanout", "topic", "headers"))
                          for name in EXCHANGES[:self.dice.randint(2, 3) if "routing" in self.features else 1]}
        self.channels = self.dice.sample(CHANNELS, self.dice.choice((2, 3, 3)))
        self.modes = {channel: "tx" if self.uses("transactions") else "confirm" if self.uses("confirms", 0.8) else ""
                      for channel in self.channels}
        self.is_heavy = "limits" in self.features and self.uses("quorum", 0.4)
        self.readers: list[int] = []   # The channels that have asked for messages, which are worth a settlement
        self.consumed: set[str] = set()
        self.program: list[Step] = []

    def chance(self, share: float) -> bool:
        return self.dice.random() < share

    def uses(self, feature: str, share: float = 0.5) -> bool:
        return feature in self.features and self.chance(share)

    def any_queue(self) -> str:
        return self.dice.choice(self.queues + self.queues[:1] * (3 if "retries" in self.features else 1))

    def any_exchange(self) -> str:
        return self.dice.choice(list(self.exchanges))

    def any_channel(self) -> int:
        return self.dice.choice(self.channels)

    def any_reader(self) -> int:
        return self.dice.choice(self.readers or self.channels)

    def any_key(self, exchange: str) -> str:
        return self.dice.choice(KEYS[:self.dice.choice((2, len(KEYS)))]) if exchange else self.any_queue()

    def labels(self) -> Table:
        return {name: self.dice.choice((7, "seven")) for name in ("size", "shape", "x-mark") if self.chance(0.4)}

    def retries(self) -> Table:
        low, high = self.dice.choice(DELAYS_MS)
        keys = {"type": self.dice.choice(RETRY_TYPES), "min": low, "max": high}
        return {"delayed-retry-" + key: value for key, value in keys.items() if value}

    def delivery_limit(self) -> int:
        return self.dice.choice((-1, 0, 1, 1, 2, 2, 4))

    def byte_limit(self) -> int:
        if self.is_heavy:
            return self.dice.choice((1, 2, 3, 4, 6)) * BLOCK - 1
        return self.dice.choice((0, 4, 8, 13, 20)) * (25 if self.kinds else 1)

    def policy(self, queue: str = "") -> list[Step]:
        operator = self.chance(0.3)
        definition = self.retries() if self.uses("retries", 1 if queue else 0.75) else {}
        if definition.get("delayed-retry-type", "disabled") != "disabled" and self.chance(0.05):   # It is refused.
            definition["delayed-retry-min"], definition["delayed-retry-max"] = 9, 8
            if self.chance(0.5):
                del definition["delayed-retry-min"]
        if self.chance(0.25):
            definition["delivery-limit"] = self.delivery_limit()
        if self.uses("limits", 0.3):
            definition |= ({"max-length-bytes": self.byte_limit()} if self.is_heavy
                           else {"max-length": self.dice.choice((1, 2, 3, 5))})
        return [Policy(queue or self.any_queue(), definition, operator)]

    def queue(self, name: str) -> Queue:
        arguments: Table = {}
        if quorum := self.uses("quorum", 1 if "retries" in self.features and name == QUEUES[0] else 0.7):
            arguments["x-queue-type"] = "quorum"
            if self.chance(0.4):
                arguments["x-delivery-limit"] = self.delivery_limit()
            if self.uses("retries", 0.25 if "policies" in self.features else 1 if name == QUEUES[0] else 0.6):
                arguments |= {"x-" + key: value for key, value in self.retries().items()}
        elif self.uses("priorities", 0.7):
            arguments["x-max-priority"] = self.dice.choice((1, 2, 5))
        if self.uses("limits", 0.6):
            counts_bytes = self.is_heavy or not quorum
            if not counts_bytes or self.chance(0.3 if self.is_heavy else 0.7):
                arguments["x-max-length"] = self.dice.choice((0, 1, 1, 2, 3, 5))
            if counts_bytes and ("x-max-length" not in arguments or self.chance(0.15)):
                arguments["x-max-length-bytes"] = self.byte_limit()
            if mode := self.dice.choice(("", "drop-head", "reject-publish", "" if quorum else "reject-publish-dlx")):
                arguments["x-overflow"] = mode
        if self.uses("ttl", 0.4):
            arguments["x-message-ttl"] = self.dice.choice((0, 0, 0, NEVER_MS))
        if self.uses("dead-letters", 0.9 if name == QUEUES[0] else 0.4):
            exchange = arguments["x-dead-letter-exchange"] = "" if self.chance(0.5) else self.any_exchange()
            if self.chance(0.3 if "cc" in self.features else 0.5 if exchange else 0.8):
                arguments["x-dead-letter-routing-key"] = self.any_key(exchange) if exchange else self.dice.choice(
                    self.queues + self.queues[1:])
        if self.uses("single-active", 0.7):
            arguments["x-single-active-consumer"] = True
        return Queue(name, arguments, auto_delete=not quorum and self.uses("deletions", 0.3))

    def exchange(self, name: str) -> Exchange:
        arguments = {"alternate-exchange": self.any_exchange()} if self.uses("routing", 0.3) else {}
        return Exchange(name, self.exchanges[name], arguments, auto_delete=self.uses("deletions", 0.3))

    def binding(self) -> Bind:
        source = self.any_exchange()
        target = self.any_exchange() if self.uses("routing", 0.25) else self.dice.choice(self.queues)
        if self.exchanges[source] == "headers":
            match = self.dice.choice(("all", "any", "all-with-x", "any-with-x"))
            return Bind(source, target, arguments={"x-match": match, **self.labels()})
        is_pattern = self.exchanges[source] == "topic" and self.chance(0.7)
        return Bind(source, target, self.dice.choice(PATTERNS) if is_pattern else self.any_key(source))

    def open(self, channel: int) -> list[Step]:
        steps: list[Step] = [Select(self.modes[channel], channel=channel)] if self.modes[channel] else []
        if self.uses("prefetch", 0.7):
            steps.append(Prefetch(self.dice.randint(1, 3), channel=channel))
        if self.uses("channel-prefetch", 0.7):
            steps.append(Prefetch(self.dice.choice((1, 2, 3, 6)), shared=True, channel=channel))
        return steps

    def publish(self) -> list[Step]:
        exchange = self.any_exchange() if self.chance(0.7 if "routing" in self.features else 0.2) else ""
        headers = self.labels() if "headers" in self.exchanges.values() else {}
        for name in ("CC", "BCC"):
            if self.uses("cc"):
                headers[name] = [self.any_key(exchange if self.chance(0.7) else self.dice.choice(("", "x0")))]
        priorities = (0, 1, 2, 5, 255) + (4, 31, 32) * ("quorum" in self.features)
        return self.perhaps_committed(Publish(
            self.any_key(exchange), f"m{len(self.program):02}" + "_" * self.dice.choice((0, 0, 1, 3)), exchange,
            count=self.dice.randint(2, 8) if self.uses("bursts", 0.4) else 1, headers=headers,
            priority=self.dice.choice(priorities) if self.uses("priorities", 0.8) else None,
            expiration=str(self.dice.choice((0, 0, NEVER_MS))) if self.uses("ttl", 0.3) else None,
            persistent=self.chance(0.3), mandatory=self.chance(0.3), channel=self.any_channel(),
            kind=self.dice.choice(("add", "add", "pay", "ship", "")) if self.kinds else "",
            size=self.dice.choice((1, 1, 2)) * BLOCK if self.is_heavy else 0))

    def perhaps_committed(self, step: Step) -> list[Step]:
        commits = self.modes[step.channel] == "tx" and self.chance(0.4)
        return [step, Commit(channel=step.channel)] if commits else [step]

    def consume(self) -> list[Step]:
        queue = self.any_queue()
        if queue in self.consumed and not self.features & {"rivals", "single-active"}:
            return []
        self.consumed.add(queue)
        self.readers.append(channel := self.any_channel())
        return [Consume(queue, f"c{len(self.program):02}", no_ack=self.chance(0.12), exclusive=self.chance(0.06),
                        priority=self.dice.choice((-1, 1, 2)) if self.uses("rivals") else 0, channel=channel)]

    def get(self) -> list[Step]:
        self.readers.append(channel := self.any_channel())
        return [Get(self.any_queue(), no_ack=self.chance(0.2), channel=channel)]

    def settle(self) -> list[Step]:
        failing, requeuing = (0.8, 0.8) if "retries" in self.features else (0.6, 0.5)
        how = self.dice.choice(("nack", "reject")) if self.uses("failures", failing) else "ack"
        return self.perhaps_committed(Settle(
            how, self.dice.randrange(4), requeue=how != "ack" and self.chance(requeuing),
            multiple=how != "reject" and self.chance(0.35), channel=self.any_reader()))

    def fail(self) -> list[Step]:
        """A message is handed out and requeued, so that each of these steps is likely to make sense."""
        queue, channel = self.any_queue(), self.any_reader()
        self.readers.append(channel)
        body = f"m{len(self.program):02}"
        return [*self.perhaps_committed(Publish(queue, body, size=BLOCK * self.is_heavy, channel=channel)),
                Get(queue, channel=channel),
                *self.perhaps_committed(Settle(self.dice.choice(("nack", "reject")), -1, True, channel=channel))]

    def prefetch(self) -> list[Step]:
        return [Prefetch(self.dice.randrange(4), shared, channel=self.any_channel())
                for shared, feature in ((False, "prefetch"), (True, "channel-prefetch")) if self.uses(feature, 0.6)]

    def end_transaction(self) -> list[Step]:
        channel = self.any_channel()
        return [self.dice.choice((Commit, Commit, Rollback))(channel=channel)] if self.modes[channel] == "tx" else []

    def leave(self) -> list[Step]:
        channel = self.any_reader()
        if self.uses("failures", 0.25):
            return [Recover(channel=channel)]
        self.consumed.clear()
        if self.uses("failures", 0.4):
            return [Close(channel=channel), *self.open(channel)]
        return [Cancel(self.dice.randrange(3), channel=channel)]

    def look(self) -> list[Step]:
        """A tool looks at a queue, often several times in a row."""
        queue, steps = self.any_queue(), self.publish()
        for _ in range(self.dice.choice((1, 1, 2, 6))):
            steps += [Peek(queue, self.dice.choice((1, 2, 100)), channel=TOOL_CHANNEL)] if self.chance(0.25) else [
                Look(queue, self.dice.choice((0, 0, 1, 2)), channel=TOOL_CHANNEL),
                self.dice.choice((Close, Disconnect))(channel=TOOL_CHANNEL)]
        return steps

    def restart(self) -> list[Step]:
        """A worker with a backlog is killed, or stops after a job. Another one takes its place."""
        queue, channel, name = self.any_queue(), self.any_reader(), f"{len(self.program):02}"
        self.readers.append(channel)
        commit = [Commit(channel=channel)] * (self.modes[channel] == "tx")
        steps = [Publish(queue, "m" + name, count=self.dice.randint(2, 5), size=BLOCK * self.is_heavy, channel=channel,
                         kind="add" * self.kinds), *commit]
        if queue not in self.consumed:
            steps.append(Consume(queue, "c" + name, channel=channel))
        may_kill = not any(isinstance(step, Kill) for step in self.program)
        end = Kill if may_kill and self.chance(0.4) else self.dice.choice((Close, Disconnect))
        if end is not Kill or self.chance(0.5):
            steps += [Settle("ack", self.dice.randrange(4), channel=channel), *commit]
        if end is not Kill and self.chance(0.4):
            steps.append(Cancel(self.dice.randrange(3), channel=channel))
        steps.append(end(channel=channel))
        for one in self.channels:
            if one == channel or end is not Close and connection_of(one) == connection_of(channel):
                steps += self.open(one)
        self.consumed = {queue} if self.chance(0.6) else set()
        return steps + [Consume(queue, "d" + name, channel=channel) for queue in self.consumed]

    def rearrange(self) -> list[Step]:
        earlier = self.dice.choice([step for step in self.program if isinstance(step, (Queue, Exchange, Bind))])
        if isinstance(earlier, Bind):
            step: Step = dataclasses.replace(earlier, undo=not earlier.undo) if self.chance(0.5) else self.binding()
        elif self.uses("deletions", 0.6):
            step = Delete(earlier.name, if_unused=self.chance(0.3), if_empty=self.chance(0.3))
        else:
            step = Purge(self.any_queue()) if self.chance(0.4) else earlier
        return [dataclasses.replace(step, channel=self.any_channel())]

    def write(self) -> list[Step]:
        self.program += [*map(self.exchange, self.exchanges), *map(self.queue, self.queues)]
        if "policies" in self.features:   # It comes before or after its queue.
            place = self.dice.choice((0, len(self.program)))
            self.program[place:place] = self.policy(QUEUES[0])
        self.program += [self.binding() for _ in range(2 * len(self.exchanges))]
        for channel in self.channels:
            self.program += self.open(channel)
        if self.chance(0.8 if "retries" in self.features else 0.5):
            self.program += self.consume()
        weights: dict[Callable[[], list[Step]], int] = {
            self.publish: 32, self.settle: 26, self.get: 10, self.consume: 9, self.leave: 6, self.end_transaction: 6,
            self.prefetch: 3, self.rearrange: 9 if "deletions" in self.features else 4,
            self.policy: 6 * ("policies" in self.features)}
        if "retries" in self.features:   # A message must come and go several times for its counts to matter.
            weights |= {self.settle: 48, self.get: 10, self.fail: 9}
        if "interruptions" in self.features:
            weights |= {self.look: 9, self.restart: 9}
        end = len(self.program) + LENGTH * (
            4 if "interruptions" in self.features else 3 if "retries" in self.features else 2) // 2
        while len(self.program) < end:
            self.program += self.dice.choices(list(weights), list(weights.values()))[0]()
        if self.features & {"failures", "interruptions"}:
            self.program += [Close(channel=channel) for channel in self.channels]
        self.program += map(Drain, self.queues)
        # Only a purge tells how many messages still wait.
        return self.program + [Purge(queue) for queue in self.queues if "retries" in self.features]


def draw(seed: int, without: Collection[str] = (), kinds: bool = False, having: Collection[str] = ()) -> list[Step]:
    return Author(seed, without, kinds, having).write()
