"""Checks that no HTTP request kills the broker, and that changes on a full disk do not block readers.

    tools/test tests/fault/long_answers.py [-k NAME]
"""
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from typing import Any, List

import pytest

from disk_faults import broker_on
from full_disk_retries import LONG_RETRY, Client, fill
from harness import DEADLINE_S, Broker, Http, check, until
from harness.small_machine import SmallMachine

pytestmark = pytest.mark.faults

WAITING = "queues/%2F/q/delayed"


def at_once(broker: Broker, count: int, path: str, body: object = None) -> List[Any]:
    http = Http(broker.http, timeout=count * DEADLINE_S)   # A request may have to wait for all the others.
    with ThreadPoolExecutor(count) as pool:
        return list(pool.map(lambda _: http.api(path, body), range(count)))


def test_waiting_messages_in_128_mib(broker: Broker) -> None:
    with SmallMachine(broker, 128):
        Client(broker.start()).declare(1, "q", LONG_RETRY)
        message = {"payload": "x" * 1000, "delay_ms": 3_600_000, "last_error": "E" * 4096,
                   "properties": {"headers": {"h": "H" * 4096}}}
        for _ in range(100):
            broker.api(WAITING, {"messages": [message] * 100})
        for page in at_once(broker, 3, WAITING + "?page_size=10000"):
            check(page["item_count"] == len({item["id"] for item in page["items"]}) == 10_000, "the page is not whole")
            check(page["items"][-1]["last_error"] == message["last_error"], "the error text is missing")


def test_payloads_that_grow_in_json_in_128_mib(broker: Broker) -> None:
    size = 4 << 20
    with SmallMachine(broker, 128):
        client = Client(broker.start())
        client.declare(1, "q", LONG_RETRY)
        client.publish(1, "", "q", b"\0" * size, flush=True)
        until(lambda: broker.api("queues/%2F/q")["messages"], "the message did not arrive")
        [got] = broker.api("queues/%2F/q/get", {"ackmode": "reject_requeue_true"})
        check(got["payload"] == "\0" * size, "a get changed the payload")
        [item] = broker.api(WAITING)["items"]
        for one in at_once(broker, 4, WAITING + "/" + item["id"]):
            check(one["payload"] == "\0" * size, "the list changed the payload")


def test_many_lists_in_128_mib(broker: Broker) -> None:
    count = 4500
    with SmallMachine(broker, 128):
        client = Client(broker.start())
        for n in range(count):
            client.declare(1, "q%d" % n, {"x-delayed-retry-min": 1000}, durable=False)
        check(all(len(queues) >= count for queues in at_once(broker, 8, "queues")), "a list is not whole")
        exports = at_once(broker, 8, "definitions")
        check(all(len(export["queues"]) == count for export in exports), "an export is not whole")


def send_only(broker: Broker, method: str, path: str, body: str) -> HTTPConnection:
    connection = Http(broker.http).connect()
    connection.request(method, "/api/" + path, body, {"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q="})
    return connection


def test_reading_while_changes_wait_for_the_disk(tmp_path: Any) -> None:
    with broker_on(tmp_path) as (broker, disk):
        fill(broker, "q", LONG_RETRY, 20)
        client = Client(broker)
        delivery = client.get_when_ready("q")
        disk.say(b"F")
        client.nack(1, delivery.tag)
        until(lambda: "refuse new messages" in broker.log(), "the broker did not notice the failure")
        policy = '{"pattern": "^none$", "definition": {"max-length": 1}}'
        waiting = []
        for n in range(10):
            waiting.append(send_only(broker, "PUT", "policies/%%2F/p%d" % n, policy))
            waiting.append(send_only(broker, "POST", "queues/%2F/q/get", '{"ackmode": "reject_requeue_true"}'))
            waiting.append(send_only(broker, "POST", "definitions", '{"vhosts": [{"name": "v%d"}]}' % n))
        # More changes are abandoned than the server has connections.
        for n in range(1100):
            send_only(broker, "PUT", "policies/%2F/again", policy).close()
        until(lambda: "too many changes" in broker.request("PUT", "/api/policies/%2F/bad", b"{").text,
              "no change is refused")
        for path in ("/api/overview", "/api/queues", "/api/definitions", "/api/logs", "/api/" + WAITING, "/metrics",
                     "/metrics/per-object"):
            check(broker.request("GET", path).status == 200, path + " failed")
        check(broker.api("queues/%2F/q/get", {"ackmode": "ack_requeue_true"}), "a look at a message failed")
        disk.say(b"0")
        check(all(one.getresponse().status < 300 for one in waiting), "a change that waited has failed")
