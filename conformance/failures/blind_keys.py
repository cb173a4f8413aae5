"""A dead letter is routed with its BCC keys, and nobody sees them (retry-spec 30).

Run it with `tools/test conformance/failures/blind_keys.py`.
"""
import pytest
from harness import until
from harness.client import Client, receive
from harness.wire import Returned, short, table

pytestmark = pytest.mark.details

HEADERS = {"own": 1, "CC": ["open"], "BCC": ["blind"]}


@pytest.fixture(params=["1", "2"], ids=["one_worker", "two_workers"])
def client(broker, request):
    """A message dies from `first` into `second`, and from there into `third`. Only its BCC key leads to those two."""
    broker.flags += ["--workers", request.param]
    client = Client(broker.start().amqp)
    for queue, dies_to in ("first", "second"), ("second", "third"), ("third", None):
        client.exchange(queue, "direct", flags=2)
        client.declare(1, queue, {"x-dead-letter-exchange": dies_to} if dies_to else {})
        client.bind(queue, queue, "blind")
    return client


def reject(client, queue):
    got = until(lambda: client.get(queue, no_ack=False), f"nothing has reached {queue}")
    assert b"blind" not in client.last_header and b"BCC" not in client.last_header
    assert (got.key, got.headers["own"], got.headers["CC"]) == ("key", 1, ["open"])
    client.nack(1, got.tag, requeue=False)
    return got.headers


def test_the_keys_last_through_a_restart_and_two_deaths(broker, client):
    client.publish(1, "first", "key", b"m", HEADERS)
    reject(client, "first")
    until(lambda: client.depth(1, "second") == 1, "the letter has missed its queue")
    broker.stop()
    client = Client(broker.start().amqp)
    reject(client, "second")
    assert [death["routing-keys"] for death in reject(client, "third")["x-death"]] == [["key", "open"]] * 2


def test_the_keys_last_through_a_delayed_exchange(client):
    client.exchange("later", "x-delayed-message", {"x-delayed-type": "direct"})
    client.bind("first", "later", "blind")
    client.publish(1, "later", "key", b"m", HEADERS | {"x-delay": 1})
    reject(client, "first")
    reject(client, "second")


def test_the_keys_of_a_publish_over_http_count_and_the_api_hides_them(broker, client):
    message = {"routing_key": "key", "payload": "m", "payload_encoding": "string", "properties": {"headers": HEADERS}}
    broker.api("exchanges/%2F/first/publish", message, "POST")
    shown = broker.api("queues/%2F/first/get", {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}, "POST")
    assert shown[0]["properties"]["headers"] == {"own": 1, "CC": ["open"]}
    reject(client, "first")
    reject(client, "second")


def test_a_search_does_not_find_them(broker, client):
    client.publish(1, "first", "key", b"m", HEADERS | {"inner": {"BCC": "nested"}})
    until(lambda: client.depth(1, "first") == 1, "the message has not arrived")
    queries = "text=open", "text=nested", "header=CC", "text=blind", "header=BCC"
    found = [len(broker.api(f"messages/%2F?state=any&{query}")["items"]) for query in queries]
    assert found == [1, 1, 1, 0, 0]


def test_a_dead_letter_routing_key_replaces_them_for_good(client):
    target = {"x-dead-letter-exchange": "first", "x-dead-letter-routing-key": "new"}
    client.declare(1, "renames", target | {"x-message-ttl": 0})
    client.bind("first", "first", "new")
    client.bind("third", "second", "new")
    client.publish(1, "", "renames", b"m", HEADERS)
    client.nack(1, until(lambda: client.get("first", no_ack=False), "no letter").tag, requeue=False)
    assert until(lambda: client.get("third"), "no second letter").key == "new"
    assert client.depth(1, "second") == 0


def test_the_keys_last_beside_a_note_of_origins(broker, client):
    broker.api("users/narrow", {"password": "secret", "tags": ""}, "PUT")
    broker.api("permissions/%2F/narrow", {"configure": "", "write": "^first$", "read": ""}, "PUT")
    narrow = Client(broker.amqp, user="narrow", password="secret")
    claim = {"x-death": [{"queue": "third", "reason": "rejected"}]}
    narrow.publish(1, "first", "key", b"m", HEADERS | claim, flush=True)
    for queue in "first", "second", "third":
        assert "x-tarry-origins" not in reject(client, queue)


def test_consumers_readers_and_returns_do_not_show_them(client):
    client.declare(1, "stream", {"x-queue-type": "stream"})
    client.bind("stream", "first", "blind")
    client.qos(1, 10)
    for queue in "first", "stream":
        arguments = table({"x-stream-offset": "first"})
        client.call(1, 60, 20, b"\0\0" + short(queue) + short(queue) + b"\0" + arguments, (60, 21))
    client.publish(1, "first", "key", b"m", HEADERS, flush=True)
    assert [set(one.headers) - {"x-stream-offset"} for one in receive(client, 2)] == [{"own", "CC"}] * 2
    client.send_headers("amq.direct", "key", HEADERS, mandatory=True)
    client.next(Returned)
    assert b"open" in client.last_header and b"blind" not in client.last_header
