"""In a shared dead-letter queue, each letter is judged by the queue in which it failed.

Run it with `tools/test conformance/security/dead_letter_readers.py`.
"""
import pika
import pytest

from harness import Broker, until
from harness.http_client import Http
from harness.identity_provider import IdentityProvider, bearer, scopes

pytestmark = pytest.mark.details

SHARED = "queues/%2F/failed"
LOOK = {"count": 9, "ackmode": "ack_requeue_true", "encoding": "auto"}
# A permission on the shared queue is not needed, and adds nothing.
READS = pytest.mark.parametrize("read", ["^orders$", "^(orders|failed)$"])


def fail(broker, queue, count=1):
    with pika.BlockingConnection(pika.URLParameters(broker.url)) as connection:
        channel = connection.channel()
        channel.queue_declare(queue, durable=True)
        channel.confirm_delivery()
        before = depth(broker, "failed")
        for _ in range(count):
            channel.basic_publish("", queue, f"job of {queue}")
            channel.basic_publish("amq.retry", str(channel.basic_get(queue)[0].delivery_tag), b"", pika.BasicProperties(
                headers={"x-retry-permanent": True, "x-retry-error": f"error of {queue}"}))
    until(lambda: depth(broker, "failed") == before + count, "the dead letters arrive")


def depth(broker, queue):
    return broker.api(f"queues/%2F/{queue}")["messages"]


def on_call(broker, read, write="", configure=""):
    """Orders and payroll have three dead letters each."""
    broker.start().api("retry-rules/%2F/all",
                       {"pattern": "^(orders|payroll)$", "min": 1000, "dead_letter_queue": "failed"}, "PUT")
    for queue in "payroll", "orders":
        fail(broker, queue, 3)
    rights = {"configure": configure, "write": write, "read": read}
    broker.api("users/anna", {"password": "p", "tags": "management", "permissions": {"/": rights}}, "PUT")
    return Http(broker.http, "anna:p")


def ended(broker, number):
    return until(lambda: (one := broker.api(f"redrives/{number}"))["state"] != "running" and one, "the redrive ends")


@READS
def test_lists_counts_and_exports_have_only_the_own_letters(broker, read):
    anna = on_call(broker, read)
    foreign = broker.api("messages?queue=payroll")["items"][0]["id"]
    for _ in range(2):   # The first count of causes labels the letters, and later searches go by the labels.
        for path in ("messages", "messages?state=any", "messages?stored_in=failed", "messages?in_queue=failed",
                     "messages?format=jsonl", "messages?format=csv", "failures", "failures?stored_in=failed",
                     "attention"):
            text = anna.request("GET", "/api/" + path).text
            assert "payroll" not in text and "orders" in text, path
        assert anna.api("messages?limit=1")["matched"]["dead"] == anna.api("failures")["dead"] == 3
        for query in "queue=payroll", "text=payroll", "error=payroll", f"id={foreign}":
            found = anna.api("messages?state=any&" + query)
            assert not found["items"] and not any(found["matched"].values()), query


@READS
@pytest.mark.parametrize("action, back", [("drop", 0), ("retry", 3)])
def test_an_action_takes_only_the_own_letters(broker, read, action, back):
    anna = on_call(broker, read)
    foreign = broker.api("messages?queue=payroll")["items"][0]["id"]
    for terms in {"queue": "payroll"}, {"id": foreign}:
        assert anna.api(f"messages/%2F/{action}", {"filter": terms})["affected"] == 0
    assert anna.api(f"messages/%2F/{action}", {"all": True, "dry_run": True})["problems"] == []
    outcome = anna.api(f"messages/%2F/{action}", {"all": True})
    assert (outcome["affected"], outcome["problems"]) == (3, [])
    until(lambda: [depth(broker, queue) for queue in ("orders", "payroll", "failed")] == [back, 0, 3], "the result")
    assert broker.api("messages?queue=payroll")["matched"]["dead"] == 3


def test_a_redrive_to_another_queue_takes_only_the_own_letters(broker):
    anna = on_call(broker, "^(orders|failed)$", write=r"^amq\.default$")
    assert ended(broker, anna.api(SHARED + "/redrive", {"target": "orders"})["id"])["moved"] == 3
    broker.api("permissions/%2F/anna", {"configure": "", "write": "", "read": "^payroll$"}, "PUT")
    assert anna.request("POST", f"/api/{SHARED}/redrive", {"target": "orders"}).status == 403
    assert broker.api("messages?queue=payroll")["matched"]["dead"] == 3


@pytest.mark.parametrize("terms, state", [({}, "stopped"), ({"filter": {"queue": "orders"}}, "running")])
def test_a_crash_does_not_widen_a_redrive(broker, terms, state):
    anna = on_call(broker, "^orders$")
    number = anna.api(SHARED + "/redrive", {"rate": 0.001, **terms})["id"]
    until(lambda: broker.api(f"redrives/{number}")["moved"] == 1, "the first letter has moved")
    broker.kill()
    assert broker.start().api(f"redrives/{number}")["state"] == state
    broker.api(f"redrives/{number}", method="DELETE")
    number = Http(broker.http, "anna:p").api(SHARED + "/redrive", {})["id"]
    ended(broker, number)
    assert [depth(broker, queue) for queue in ("orders", "payroll", "failed")] == [3, 0, 3]


def test_the_user_can_cancel_the_own_redrive(broker):
    anna = on_call(broker, "^orders$")
    number = anna.api(SHARED + "/redrive", {"rate": 0.001})["id"]
    anna.api(f"redrives/{number}", method="DELETE")
    assert ended(broker, number)["state"] == "cancelled"


def test_the_whole_queue_needs_the_right_to_all_its_letters(broker):
    anna = on_call(broker, "^(orders|failed)$", configure="^failed$")
    requests = (("POST", "/get", LOOK), ("DELETE", "/contents", None), ("DELETE", "?erase=true", None))
    for method, path, body in requests:
        status, answer = anna.request(method, f"/api/{SHARED}{path}", body)
        assert status == 403 and "may not read" in answer["reason"] and "payroll" not in answer["reason"]
    assert broker.api("messages/%2F/drop", {"filter": {"queue": "payroll"}})["affected"] == 3
    statuses = [anna.request(method, f"/api/{SHARED}{path}", body).status for method, path, body in requests]
    assert statuses == [200, 204, 204]


@READS
def test_the_trash_of_the_shared_queue_is_judged_likewise(broker, read):
    anna = on_call(broker, read)
    broker.api(SHARED + "/contents", method="DELETE")
    assert [one["payload"] for one in anna.api("messages?state=discarded")["items"]] == ["job of orders"] * 3
    assert anna.api("messages/%2F/drop", {"filter": {"state": "discarded"}})["affected"] == 3
    assert [one["payload"] for one in broker.api("messages?state=discarded")["items"]] == ["job of payroll"] * 3


def test_a_token_is_judged_by_its_scopes():
    with IdentityProvider(algorithm="ES256") as provider:
        broker = Broker(None, *provider.flags)
        try:
            on_call(broker, "^payroll$")
            token = provider.token(sub="anna", scope=scopes("tag:management read:%2F/orders"))
            found = broker.request("GET", "/api/messages", headers=bearer(token)).body
            assert [one["queue"] for one in found["items"]] == ["orders"] * 3
        finally:
            broker.end()


def test_a_consumer_of_the_shared_queue_gets_all_letters(broker):
    on_call(broker, "^failed$")
    with pika.BlockingConnection(pika.URLParameters(broker.url.replace("guest:guest", "anna:p"))) as connection:
        channel = connection.channel()
        assert {channel.basic_get("failed")[2] for _ in range(6)} == {b"job of orders", b"job of payroll"}


def test_an_erase_needs_the_right_to_the_letters_in_the_trash(broker):
    anna = on_call(broker, "^(orders|failed)$", configure="^failed$")
    broker.api(SHARED + "/contents", method="DELETE")
    assert anna.request("DELETE", f"/api/{SHARED}?erase=true").status == 403
    assert len(broker.api("messages?state=discarded")["items"]) == 6


@pytest.mark.parametrize("read", ["^orders$", ".*"])
@pytest.mark.parametrize("change", [
    ("users/anna", None, "DELETE"), ("permissions/%2F/anna", None, "DELETE"),
    ("permissions/%2F/anna", {"configure": "", "write": "", "read": "^failed$"}, "PUT")], ids=["user", "all", "read"])
def test_a_redrive_ends_with_the_rights_of_its_user(broker, read, change):
    anna = on_call(broker, read)
    number = anna.api(SHARED + "/redrive", {"rate": 0.001})["id"]
    broker.api("permissions/%2F/anna", {"configure": ".*", "write": "", "read": read}, "PUT")
    assert broker.api(f"redrives/{number}")["state"] == "running"
    broker.api(*change)
    assert ended(broker, number)["state"] == "cancelled" and depth(broker, "failed") >= 5


def test_an_erase_needs_the_right_to_the_letters_that_a_consumer_holds(broker):
    anna = on_call(broker, "^(orders|failed)$", configure="^failed$")
    with pika.BlockingConnection(pika.URLParameters(broker.url)) as connection:
        channel = connection.channel()
        assert [channel.basic_get("failed")[2] for _ in range(3)] == [b"job of payroll"] * 3
        assert anna.request("DELETE", f"/api/{SHARED}?erase=true").status == 403
