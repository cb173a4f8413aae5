"""Stored regular expressions that a newer library refuses do not keep the broker from starting."""
import pytest

from harness import Broker, check, until
from harness.shims import preload

pytestmark = pytest.mark.details
PATTERN = r"^(?!amq\.)[\w-.]+$"
DEFINITIONS: dict[str, dict[str, object]] = {
    "permissions/%2F/kim": {"configure": PATTERN, "write": ".*", "read": ".*"},
    "topic-permissions/%2F/kim": {"exchange": "amq.topic", "write": PATTERN, "read": ".*"},
    "policies/%2F/p": {"pattern": PATTERN, "definition": {"max-length": 5}},
    "operator-policies/%2F/o": {"pattern": PATTERN, "definition": {"max-length": 6}},
    "retry-rules/%2F/r": {"pattern": PATTERN, "min": 3_600_000},
}
MESSAGE = {"routing_key": "q", "properties": {"delivery_mode": 2}, "payload": "kept", "payload_encoding": "string"}


def test_they_are_kept_and_match_nothing(broker: Broker) -> None:
    def get(mode: str) -> list[str]:
        messages = broker.api("queues/%2F/q/get", {"count": 1, "ackmode": mode, "encoding": "auto"})
        return [one["payload"] for one in messages]

    def statuses_of_kim() -> list[int]:
        return [broker.request(method, "/api/" + path, body, login="kim:secret").status for method, path, body in (
            ("PUT", "queues/%2F/q", {"durable": True}), ("POST", "exchanges/%2F/amq.topic/publish", MESSAGE),
            ("POST", "exchanges/%2F/amq.direct/publish", MESSAGE))]

    broker.start()
    broker.api("users/kim", {"password": "secret", "tags": "management"}, "PUT")
    for path, body in DEFINITIONS.items():
        broker.api(path, body, "PUT")
    check(statuses_of_kim() == [201, 200, 200], "the permissions do not work")
    broker.api("exchanges/%2F/amq.default/publish", MESSAGE)
    get("reject_requeue_true")
    until(lambda: broker.api("queues/%2F/q").get("messages_delayed") == 1, "the message does not wait")
    exported = broker.api("definitions")
    check(broker.stop() == 0, "no clean stop")

    broker.environment = preload(broker, "fault/pcre_shim.c")
    broker.start()
    for name in "configure permission of user 'kim'", "topic write permission", "policy 'p'", "policy 'o'", "rule 'r'":
        broker.logged(name)
    check(broker.api("definitions") == exported, "the export has changed")
    check(statuses_of_kim() == [403, 403, 200], statuses_of_kim())
    queue = broker.api("queues/%2F/q")
    check(not queue.get("policy") and not queue.get("operator_policy") and queue["messages_delayed"] == 1, queue)
    broker.api("queues/%2F/q/delayed/redeliver", {"all": True})
    check(until(lambda: get("ack_requeue_false"), "the message is lost") == ["kept"], "another message")

    for path, body in DEFINITIONS.items():
        broker.api(path, {key: ".*" if value == PATTERN else value for key, value in body.items()}, "PUT")
    check(statuses_of_kim() == [204, 200, 200] and broker.api("queues/%2F/q")["policy"] == "p", "not replaced")
