"""Tests the dead-letter queue of retry rules and overrides (retry-spec 43).

Run it with `tools/test conformance/retries/dead_letter_queue.py`.
"""
from typing import Any, Iterator

import pytest
from flow_settings import Api, channel_of, publish
from harness import Broker, Http, until

pytestmark = pytest.mark.core


@pytest.fixture
def api(broker: Broker) -> Iterator[Api]:
    yield Api(broker.start())
    assert broker.stop() == 0


def reject_one(api: Api, queue: str) -> None:
    with channel_of(api) as channel:
        publish(channel, queue, "k")
        channel.basic_reject(channel.basic_get(queue)[0].delivery_tag, requeue=False)


def wait_for(api: Api, queue: str, count: int) -> None:
    until(lambda: api("GET", queue)["messages"] == count, f"{queue} has {count} messages")


def names(api: Api) -> list[str]:
    return [queue["name"] for queue in api("GET", "/queues") if not queue["internal"]]


def test_only_an_exchange_or_another_dead_letter_queue_takes_its_place(api: Api) -> None:
    api.declare("q", {"x-dead-letter-strategy": "at-most-once"})
    api.declare("unique", {"x-message-deduplication": True}, durable=False)
    api.rule("r", "", min=1, dead_letter_queue="dead")
    api.rule("stronger", "^q", min=2, priority=1)
    keys = {"max-length": 9, "dead-letter-routing-key": "nowhere"}
    api("PUT", "/policies/%2F/p", {"pattern": "", "definition": keys}, 201)
    for queue in "q", "unique":
        reject_one(api, queue)
    wait_for(api, "dead", 2)
    dead = api("GET", "dead")
    assert (dead["durable"], dead["retry_rule"], dead["dead_letter_exchange"]) == (True, None, None)
    rules = api("GET", "/retry-rules")
    assert [(rule["queues"], rule["without_dead_letter_exchange"]) for rule in rules] == [(2, 0), (1, 0)]
    api.declare("archive", {"x-queue-type": "stream"})
    api.put("q/retry", dead_letter_queue="archive")
    api.crash()
    reject_one(api, "q")
    wait_for(api, "archive", 1)
    api.put("/policies/%2F/p", pattern="", definition={"dead-letter-exchange": "amq.fanout"})
    retry = api("GET", "q/retry")
    assert (retry["dead_letter_exchange"], retry["holds_dead_letters"]) == ("amq.fanout", False)
    assert "'archive' is not used" in retry["warnings"][-1]


def test_letters_wait_for_a_deleted_queue_and_can_be_sent_back(api: Api) -> None:
    api.rule("r", "^q", group_by="routing-key", dead_letter_queue="dead")
    api.declare("q")
    api("DELETE", "dead", status=204)
    reject_one(api, "q")
    until(lambda: "no_target" in str(api("GET", "/attention")), "the overview reports the held letter")
    api.rule("r", "^q", 204, group_by="routing-key", dead_letter_queue="dead")
    wait_for(api, "dead", 1)
    api("POST", "dead/redrive", {}, 202)
    wait_for(api, "q", 1)
    with channel_of(api) as channel:
        assert channel.basic_get("q")[0].routing_key == "q"


def test_a_queue_that_would_lose_or_return_the_letters_is_refused(api: Api) -> None:
    api.declare("q")
    api.declare("brief", durable=False)
    api.declare("idle", {"x-expires": 3_600_000})
    for name in "brief", "idle", "", "amq.retry-q", "a\n", "n" * 256, True:
        assert "dead_letter_queue" in api.rule("r", "^q", 400, dead_letter_queue=name)["reason"]
        assert "dead_letter_queue" in api.refused("q/retry", dead_letter_queue=name)
    assert "its own" in api.refused("q/retry", dead_letter_queue="q")
    assert "min is missing" in api.refused("q/retry", limit=1, dead_letter_queue="new")
    api.rule("r", "(", 400, dead_letter_queue="new")
    api.rule("r", "^q", 200, dead_letter_queue="new", dry_run=True)
    api.rule("one", "^x", dead_letter_queue="y")
    assert "circle" in api.rule("two", "^y", 400, dead_letter_queue="x")["reason"]
    assert "circle" in api.refused("y/retry", dead_letter_queue="x")
    api.rule("two", "^y", dead_letter_queue="z")
    assert names(api) == ["brief", "idle", "q", "y", "z"]


def test_a_user_gains_no_rights(api: Api) -> None:
    for queue in "mine", "theirs":
        api.declare(queue)
    api("PUT", "/users/u", {"password": "u", "tags": "policymaker"}, 201)

    def accepted(target: str, **rights: str) -> list[bool]:
        api.broker.api("permissions/%2F/u", {"configure": "^mine", "write": "^mine", "read": "^mine", **rights}, "PUT")
        user, body = Http(api.broker.http, "u:u"), {"dead_letter_queue": target}
        answers = (user.request("PUT", "/api/retry-rules/%2F/r", {"pattern": "^mine$", **body}),
                   user.request("PUT", "/api/queues/%2F/mine/retry", body))
        return [{201: True, 204: True, 403: False}[answer.status] for answer in answers]

    assert accepted("theirs") == accepted("new", write=".*") == accepted("mine.new", write="") == [False, False]
    assert names(api) == ["mine", "theirs"]
    assert accepted("theirs", write="amq.default", read="") == [True, False]
    assert accepted("mine.dead") == accepted("theirs", write="amq.default") == [True, True]


def test_definitions_carry_it_and_an_import_declares_what_is_missing(api: Api) -> None:
    rules: Any = [{"name": name, "pattern": "^" + name, "priority": 0, "dead_letter_queue": target}
                  for name, target in (("a", "new"), ("b", "long"))]
    queues = [{"name": "q", "retry_override": {"dead_letter_queue": "7"}},
              {"name": "long", "arguments": {"x-max-length": 9}}]
    api.broker.api("definitions/%2F", {"retry_rules": rules, "queues": queues})
    api.crash()
    exported = api("GET", "/definitions/%2F")
    assert exported["retry_rules"] == rules and names(api) == ["7", "long", "new", "q"]
    assert exported["queues"][1]["arguments"] == {"x-max-length": 9}
    assert exported["queues"][3]["retry_override"] == {"dead_letter_queue": "7"}
    circle = {"retry_rules": [{"name": "back", "pattern": "^new", "dead_letter_queue": "a"}]}
    assert "circle" in api("POST", "/definitions/%2F", circle)["skipped"][0]
    assert api("GET", "/retry-rules/%2F/back")["queue_names_dead_lettering_to_themselves"] == ["new"]


def test_the_next_letter_follows_a_changed_binding(api: Api) -> None:
    """Letters share a route while the move of an earlier one is open."""
    api.declare("q", {"x-dead-letter-exchange": "amq.fanout"})
    with channel_of(api) as channel:
        for target in ["one", "other"] * 5:
            channel.queue_declare(target, durable=True)
            channel.queue_bind(target, "amq.fanout")
            publish(channel, "q", "k")
            channel.basic_reject(channel.basic_get("q")[0].delivery_tag, requeue=False)
            until(lambda: channel.basic_get(target, auto_ack=True)[0], f"the letter is in {target}")
            channel.queue_unbind(target, "amq.fanout")
