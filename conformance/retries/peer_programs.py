"""Tests what programs for RabbitMQ 4.4 and LavinMQ 2.11 ask for: retries without a limit, and some fields of a queue.

Run it with `tools/test conformance/retries/peer_programs.py`.
"""
from typing import Any, Iterator

import pika
import pytest
from examples import shell
from flow_settings import Api
from harness import DEADLINE_S, Broker

pytestmark = pytest.mark.details

QUICK = {"x-delayed-retry-min": 1, "x-delayed-retry-max": 1}
ENDLESS = {"x-delivery-limit": -1, "x-queue-type": "quorum"}


@pytest.fixture
def api(broker: Broker) -> Iterator[Api]:
    yield Api(broker.start())
    assert broker.stop() == 0


def channel_of(api: Api) -> Any:
    return pika.BlockingConnection(pika.URLParameters(api.broker.url)).channel()


def policy(api: Api, queue: str, definition: dict[str, Any], kind: str = "policies") -> None:
    api("PUT", f"/{kind}/%2F/{queue}", {"pattern": f"^{queue}$", "definition": definition}, 201)


def test_rule7_retries_without_a_limit_go_on_after_a_crash(api: Api) -> None:
    api.declare("argument", QUICK | ENDLESS)
    api.declare("policy", QUICK)
    policy(api, "policy", {"delivery-limit": -1})
    api.crash()
    channel = channel_of(api)
    channel.queue_declare("argument", durable=True, arguments=QUICK | ENDLESS)
    for queue in "argument", "policy":
        channel.basic_publish("", queue, b"job")
        for method, properties, _ in channel.consume(queue, inactivity_timeout=DEADLINE_S):
            if (properties.headers or {}).get("x-delivery-count") == 22:
                break
            channel.basic_nack(method.delivery_tag)
        channel.cancel()
        retry = api("GET", queue + "/retry")
        assert (retry["deliveries_max"], retry["total_ms"], retry["warnings"]) == (None, 0, [])
        assert api("GET", queue)["delivery_limit"] == "unlimited"
    assert "maximum deliveries: no limit\n" in shell(api.broker, "tarrymqctl retry argument")
    assert api("GET", "/definitions")["queues"][0]["arguments"] == QUICK | ENDLESS


def test_rule3_only_a_quorum_queue_takes_both_retries_and_minus_one(api: Api) -> None:
    queue = {"durable": True, "arguments": QUICK | {"x-delivery-limit": -1}}
    assert "a quorum queue or a policy" in str(api("PUT", "/queues/%2F/q", queue, 400))
    api("PUT", "/vhosts/%2F", {"default_queue_type": "quorum"}, 204)
    api("PUT", "/queues/%2F/q", queue, 201)


def test_rule7_minus_one_is_higher_than_any_other_limit(api: Api) -> None:
    # The limits of the override, the argument, the rule, the policy and the operator policy, and their result.
    cases = [(None, -1, None, None, None, -1, "declared"), (None, -1, 5, None, None, -1, "declared"),
             (7, -1, 5, -1, None, 7, "override"), (None, -1, None, 30, None, 30, "policy"),
             (None, 30, None, -1, None, 30, "declared"), (None, None, None, -1, None, -1, "policy"),
             (None, None, 5, -1, None, 5, "rule"), (None, None, None, -1, 40, 40, "policy"),
             (None, None, None, 40, -1, 40, "policy"), (None, None, None, None, -1, -1, "policy")]
    for number, (override, argument, rule, ordinary, operator, limit, source) in enumerate(cases):
        queue = f"q{number}"
        api.declare(queue, {} if argument is None else {"x-delivery-limit": argument})
        api.rule(queue, f"^{queue}$", min=1, **({"limit": rule} if rule else {}))
        if override:
            api.put(queue + "/retry", limit=override)
        for kind, value in ("policies", ordinary), ("operator-policies", operator):
            if value:
                policy(api, queue, {"delivery-limit": value}, kind)
        retry = api("GET", queue + "/retry")
        assert (queue, retry["effective"]["limit"], retry["sources"]["limit"]) == (queue, limit, source)
        assert api("GET", queue)["delivery_limit"] == ("unlimited" if limit < 0 else limit)
        assert bool(retry["warnings"]) == (rule is not None and not override), retry["warnings"]
    assert "may never be given up" in shell(api.broker, "tarrymqctl protect '^q5$' --priority 1 --dry-run 2>&1")
    assert api("GET", "/retry-preview?min=1&limit=-1")["deliveries_max"] is None
    assert api("GET", "/retry-preview?min=10&max_age=15&limit=-1")["deliveries_max"] == 3


def test_rule4_a_type_alone_waits_for_the_delays_of_a_rule(api: Api) -> None:
    api.declare("q", {"x-delayed-retry-type": "failed"})
    api.crash()
    queue = api("GET", "q")
    assert queue["delayed_retry"] == "disabled" and "turns no retries on" in queue["argument_hints"][0]
    api.rule("r", "q", min=1000, max=5000)
    assert api("GET", "q")["delayed_retry"] == "failed (min: 1000ms, max: 5000ms)"


def test_delayed_retry_has_the_shortest_and_the_longest_delay(api: Api) -> None:
    api.declare("a", {"x-delayed-retry-delays": "2s,1s,9s,3s"})
    api.declare("b", {"x-delayed-retry-min": 7, "x-delayed-retry-multiplier": 1, "x-delayed-retry-type": "returned"})
    api.declare("c", {"x-delayed-retry-min": 7})
    assert api("GET", "/queues?hide_companions=true&columns=delayed_retry") == [
        {"delayed_retry": text} for text in
        ("all (min: 1000ms, max: 9000ms)", "returned (min: 7ms, max: 7ms)", "all (min: 7ms, max: 4294967295ms)")]


def test_effective_arguments_leave_out_what_is_ignored_or_replaced(api: Api) -> None:
    api.declare("q", {**QUICK, **ENDLESS, "x-max-length": 9, "x-message-ttl": 9, "x-queue-mode": "lazy", "own": 1,
                      "x-rate-limit": "5/s"})

    def shown() -> set[str]:
        return set(api("GET", "q?columns=effective_arguments")["effective_arguments"])

    assert shown() == {*QUICK, *ENDLESS, "x-max-length", "x-message-ttl", "x-rate-limit"}
    policy(api, "q", {"max-length": 1, "message-ttl": 10, "delivery-limit": 3})
    api.put("q/retry", max=5)
    api.put("q/flow", rate="1/s")
    assert shown() == {"x-delayed-retry-min", "x-message-ttl", "x-queue-type"}


def test_equal_ages_of_a_stream_are_equivalent(api: Api) -> None:
    channel = channel_of(api)
    for age in "24h", "1D", "1d", "86400s":
        channel.queue_declare("s", durable=True, arguments={"x-queue-type": "stream", "x-max-age": age})
    with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="406.*x-max-age"):
        channel.queue_declare("s", durable=True, arguments={"x-queue-type": "stream", "x-max-age": "2D"})
