"""Imports random policies from a real RabbitMQ, and compares the settings that each queue has on both brokers.

Run it with `tools/test conformance/migration/imported_policies_peer.py`.
TARRY_TEST_SEED and TARRY_TEST_ROUNDS choose the policies.
"""
import random
from typing import Any

import pytest
from harness import Broker, check, holds_within, parameter
from harness.rabbitmq import RabbitMQ

pytestmark = pytest.mark.clients

FRESH = "%2F?disable_stats=true"   # With statistics, RabbitMQ shows a policy only after seconds.
KINDS = ("classic", "quorum", "stream")
STREAM_KEYS = {"max-age", "max-length-bytes"}
QUEUE_KEYS = {"message-ttl", "max-length", "max-length-bytes", "delivery-limit", "dead-letter-exchange"}
OTHER_KEYS = {"queue-mode": "lazy", "queue-version": 2, "dead-letter-strategy": "at-most-once", "target-group-size": 1,
              "max-in-memory-length": 5, "queue-leader-locator": "balanced", "initial-cluster-size": 1,
              "consumer-timeout": 900000}
OPERATOR_KEYS = {"message-ttl", "max-length", "max-length-bytes", "delivery-limit", "max-in-memory-length",
                 "target-group-size"}


def random_policy(dice: random.Random, for_operators: bool) -> dict[str, Any]:
    number = 10_000_000 + dice.randrange(1000)
    values: dict[str, Any] = {**OTHER_KEYS, **dict.fromkeys(sorted(QUEUE_KEYS), number), "max-age": f"{number}s",
                              "dead-letter-exchange": f"x{number}"}
    keys = dice.sample(sorted(OPERATOR_KEYS if for_operators else values), dice.randint(1, 3))
    return {"pattern": dice.choice(["", "^a", "^b", "m$"]), "priority": dice.randrange(3),
            "apply-to": dice.choice(["queues", "queues", "classic_queues", "quorum_queues", "streams"]
                                    + ["all"] * (0 if for_operators else 3)),
            "definition": {key: values[key] for key in keys}}


def settings(broker: Any, route: str) -> dict[str, Any]:
    return {queue["name"]: {key: value for key, value in (queue.get("effective_policy_definition") or {}).items()
                            if key in (STREAM_KEYS if queue["type"] == "stream" else QUEUE_KEYS)}
            for queue in broker.api("queues/" + route)}


def test_each_queue_has_the_settings_that_it_has_in_rabbitmq(broker: Broker) -> None:
    dice = random.Random(parameter("seed", 1))
    broker.start()
    with RabbitMQ() as old:
        for name in (start + "-" + kind for start in "ab" for kind in KINDS):
            old.api("queues/%2F/" + name, {"durable": True, "arguments": {"x-queue-type": name[2:]}}, "PUT")
        for vhost in (f"v{n}" for n in range(parameter("rounds", 60))):
            for route, count in (("policies", 5), ("operator-policies", 2)):
                for n in range(count):
                    old.api(f"{route}/%2F/p{n}", random_policy(dice, route != "policies"), "PUT")
            exported = old.api("definitions/%2F")
            broker.api("vhosts/" + vhost, None, "PUT")
            report = broker.api("definitions/" + vhost, exported, "POST")
            check(holds_within(lambda: settings(old, FRESH) == settings(broker, vhost), pause_s=0.5),
                  f"{settings(old, FRESH)} became {settings(broker, vhost)} with {exported} and {report}")
