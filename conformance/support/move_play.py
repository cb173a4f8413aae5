"""A random topology with its messages, and consumers whose decisions depend only on the message.

Each delivery therefore happens whatever the timing is, and two brokers can be compared by their deliveries. Only a
length limit depends on the order of arrival, so a queue that has one gets messages only from the publisher.
"""
import collections
import random
from typing import Any

import pika

KEYS = ["order.new", "order.paid", "mail.new", "mail.bounced"]
DEAD_KEYS = ["order.dead", "mail.dead"]
PATTERNS = [*KEYS, *DEAD_KEYS, "order.*", "*.new", "mail.#", "#"]
TYPES = ["direct", "topic", "fanout", "headers"]
DAY_MS = 86400000
REJECTIONS_MAX = 2


class Topology:
    """A queue's role is work, limited (work with a length limit), end, ttl (a wait queue) or own (its messages have an
    expiration)."""

    def __init__(self, seed: int, apps: int = 3) -> None:
        self.seed, self.random = seed, random.Random(seed)
        # A full quorum queue drops its oldest message here, but one of high priority on RabbitMQ.
        self.top_priority = 4 + seed % 2
        self.roles: dict[str, str] = {}
        self.targets: dict[str, list[str]] = collections.defaultdict(list)  # of dead letters
        self.requeuing: set[str] = set()
        self.definitions: dict[str, list[dict[str, Any]]] = collections.defaultdict(list)
        self.operator_policies: dict[str, dict[str, Any]] = {}
        self.entrances: list[tuple[str, str | None, bool]] = []  # the exchange, a fixed key, and whether they expire
        for app in range(apps):
            self.add_app(f"app{app}.")
        self.read_early = self.some("work")
        self.early = [self.message(number) for number in range(60 * apps)]
        self.late = [self.message(number) for number in range(1000, 1000 + 15 * apps)]

    def some(self, *roles: str) -> list[str]:
        return [name for name, role in self.roles.items() if role in roles and self.random.random() < 0.5]

    def exchange(self, name: str, queues: list[str], spare: str) -> str:
        kind, arguments = self.random.choice(TYPES), {}
        if self.random.random() < 0.4:
            self.definitions["exchanges"].append({"name": name + ".rest", "type": "fanout", "durable": True})
            self.bind(name + ".rest", spare, "")
            if self.random.random() < 0.5:
                arguments["alternate-exchange"] = name + ".rest"
            else:
                self.policy(name, "exchanges", {"alternate-exchange": name + ".rest"})
        self.definitions["exchanges"].append({"name": name, "type": kind, "durable": True, "arguments": arguments})
        for queue in queues:
            for key in self.random.sample(PATTERNS if kind == "topic" else KEYS + DEAD_KEYS, 3):
                self.bind(name, queue, key, {"x-match": "any", "tenant": key[0]} if kind == "headers" else {})
        return name

    def bind(self, source: str, queue: str, key: str, arguments: dict[str, str] | None = None) -> None:
        self.definitions["bindings"].append({"source": source, "destination": queue, "destination_type": "queue",
                                             "routing_key": key, "arguments": arguments or {}})

    def policy(self, name: str, target: str, keys: dict[str, Any]) -> None:
        self.definitions["policies"].append({
            "name": name, "pattern": f"^{name}$", "apply-to": target, "priority": 1, "definition": keys})

    def add_app(self, app: str) -> None:
        pick = self.random.choice
        roles = ["work", "work", "limited", "end", "end", "ttl", pick(["work", "ttl"]), "own"]
        names = {f"{app}{pick([role, 'wait' if role in ('ttl', 'own') else 'q'])}{number}": role
                 for number, role in enumerate(roles)}
        self.roles |= names

        def of(*wanted: str) -> list[str]:
            return [name for name, role in names.items() if role in wanted]

        for name, role in names.items():
            kind, keys, arguments = pick(["classic", "classic", "quorum"]), dict[str, Any](), {}
            if role != "end" and self.random.random() < 0.9:
                targets = self.random.sample([one for one in of("work", "end", "ttl") if one != name], 2)
                # RabbitMQ takes a way back through a delivery limit for a cycle, and drops the letter.
                if role == "work" and kind == "quorum" and self.random.random() < 0.7:
                    targets = of("end")
                    self.requeuing.add(name)
                self.targets[name] = targets
                if self.random.random() < 0.25:
                    keys |= {"dead-letter-exchange": "", "dead-letter-routing-key": targets[0]}
                else:
                    keys["dead-letter-exchange"] = self.exchange(name + ".dlx", targets, pick(of("end")))
                    if self.random.random() < 0.3:
                        keys["dead-letter-routing-key"] = pick(DEAD_KEYS)
            if role == "ttl":
                keys["message-ttl"] = pick([100, 500, 3000])
            elif role == "limited":
                keys["max-length"] = self.random.randint(3, 12)
                kind = "classic" if self.top_priority > 4 else kind
            elif role == "work" and self.random.random() < 0.3:
                keys["message-ttl"] = DAY_MS
            if role == "work" and kind == "quorum":
                keys["delivery-limit"] = self.random.randint(2, 4)
            if role == "work" and kind == "classic" and self.random.random() < 0.4:
                arguments["x-max-priority"] = 5
            if role == "limited" and self.random.random() < 0.3:
                self.operator_policies[name] = {"max-length": keys.pop("max-length")}
            if keys and self.random.random() < 0.4:
                self.policy(name, "queues", keys)
            else:
                arguments |= {"x-" + key: value for key, value in keys.items()}
            self.definitions["queues"].append({"name": name, "durable": True, "auto_delete": False,
                                               "arguments": arguments | {"x-queue-type": kind}})
        for number in range(2):
            queues = self.random.sample(of("work", "limited", "ttl"), 3)
            self.entrances += [(self.exchange(f"{app}in{number}", queues, pick(of("end"))), None, False)] * 2
        self.entrances += [("", pick(of("work", "limited")), False),
                           (self.exchange(app + "later", of("own"), pick(of("ttl"))), None, True)]

    def message(self, number: int) -> tuple[str, str, pika.BasicProperties]:
        pick = self.random.choice
        exchange, key, expires = pick(self.entrances)
        headers: dict[str, object] = {"tenant": pick("om")}
        if exchange and self.random.random() < 0.2:
            headers["CC"] = [pick(KEYS)]
        return exchange, key or pick(KEYS), pika.BasicProperties(
            message_id=str(number), headers=headers, delivery_mode=pick([1, 2, 2]),
            priority=pick([None, 1, self.top_priority]),
            expiration=str(pick([500, 3000, 6000])) if expires else pick([None, None, None, str(DAY_MS)]))


class Player:
    """Publishes and consumes in one vhost, and counts the deliveries by all that they show."""

    def __init__(self, topology: Topology, url: str) -> None:
        self.topology = topology
        self.deliveries: collections.Counter[tuple[object, ...]] = collections.Counter()
        self.connect(url)

    def connect(self, url: str) -> None:
        self.connection = pika.BlockingConnection(pika.URLParameters(url + "?heartbeat=0"))
        self.channel = self.connection.channel()
        self.channel.confirm_delivery()
        self.channel.basic_qos(prefetch_count=10)
        self.consumed: set[str] = set()

    def publish(self, messages: list[tuple[str, str, pika.BasicProperties]]) -> None:
        for exchange, key, properties in messages:
            self.channel.basic_publish(exchange, key, b"body", properties)

    def length(self, queue: str) -> int:
        return int(self.channel.queue_declare(queue, passive=True).method.message_count)

    def take_some(self, queue: str) -> None:
        for method, properties, _ in [self.channel.basic_get(queue) for _ in range(8)]:
            if method:
                self.settle(queue, method, properties)

    def consume(self, queues: list[str]) -> None:
        for queue in sorted(set(queues) - self.consumed):
            self.consumed.add(queue)
            self.channel.basic_consume(queue, lambda _, method, properties, body, queue=queue:
                                       self.settle(queue, method, properties))

    def work(self) -> None:
        self.connection.process_data_events(0.02)

    def settle(self, queue: str, method: Any, properties: pika.BasicProperties) -> None:
        headers = properties.headers
        deaths = tuple(sorted((one["queue"], one["reason"], int(one["count"])) for one in headers.get("x-death", [])))
        dice = random.Random(f"{self.topology.seed} {queue} {properties.message_id} {deaths}").random()
        failures = sum(count for _, reason, count in deaths if reason in ("rejected", "delivery_limit"))
        if self.topology.roles[queue] == "end" or failures >= REJECTIONS_MAX or dice < 0.3:
            act = "ack"
            self.channel.basic_ack(method.delivery_tag)
        else:
            act = "requeue" if queue in self.topology.requeuing and dice > 0.6 else "reject"
            self.channel.basic_reject(method.delivery_tag, requeue=act == "requeue")
        # A moved dead letter's attempts begin anew, and RabbitMQ counts one if a link stops fetching just then.
        if act == "requeue" and (deaths or queue in self.topology.read_early):
            return
        self.deliveries[properties.message_id, queue, act, method.exchange, method.routing_key, deaths,
                        properties.priority, properties.expiration] += 1
