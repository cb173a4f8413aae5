"""Checks what the dry runs of all routes share: their tokens, the preconditions, and that they change nothing.

Run it with `tools/test conformance/api/dry_runs.py`.
"""
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

pytestmark = pytest.mark.details

POLICY = "policies/%2F/cap"
QUEUE = "queues/%2F/q"


@pytest.fixture
def broker(broker):
    broker.start().api(QUEUE, {"durable": True}, "PUT")
    return broker


def cap(length):
    return {"pattern": "^q$", "definition": {"max-length": length}}


def publish(broker, count):
    for _ in range(count):
        broker.api("exchanges/%2F/amq.default/publish", {
            "routing_key": "q", "payload": "m", "payload_encoding": "string", "properties": {"delivery_mode": 2}})


def held(broker):
    return broker.api("dry-run/" + QUEUE + "/contents", method="DELETE")["messages"]


def confirm(broker, method, path, token, body=None):
    return broker.request(method, "/api/" + path, body, {"Tarry-Confirm": token})


def test_no_route_acts_on_a_request_for_a_dry_run(broker):
    publish(broker, 3)
    broker.api("users/q", {"password": "secret", "tags": ""}, "PUT")
    before = broker.api("definitions"), broker.api("audit")
    described = 0
    for path, methods in broker.api("openapi.json")["paths"].items():
        target = re.sub(r"{(\w+)}", lambda name: "%2F" if name[1] == "vhost" else "q", path)[len("/api/"):]
        for method in methods.keys() - {"get"}:
            answer = broker.request(method.upper(), "/api/dry-run/" + target)
            asked = broker.request(method.upper(), f"/api/{target}?dry_run=true")
            assert max(answer.status, asked.status) < 500, f"{method} {path}: {answer.text} {asked.text}"
            for misspelt in "dry-run=true", "DryRun":
                assert broker.request(method.upper(), f"/api/{target}?{misspelt}").status >= 400, f"{method} {path}"
            if "x-tarry-dry-run" not in methods[method]:
                assert answer.status == 400, f"{method} {path}: {answer.text}"
            elif answer.status < 300:
                assert answer.body["summary"].endswith(".") and answer.body["token"], f"{method} {path}"
                described += 1
    assert described >= 10
    assert (broker.api("definitions"), broker.api("audit"), held(broker)) == (*before, 3)


def test_a_token_holds_for_its_own_request_and_outlasts_a_restart(broker):
    publish(broker, 5)
    plan = broker.api("dry-run/" + POLICY, cap(3), "PUT")
    assert (plan["messages"], plan["messages_lost"]) == (2, 2)
    assert confirm(broker, "PUT", POLICY, plan["token"], cap(4)).status == 412
    assert confirm(broker, "PUT", POLICY + "2", plan["token"], cap(3)).status == 412
    for token in ("yes", "1.2.3", "1.-2.3.4", "1.2.3.4.5", "1.18446744073709551615.3.4"):
        assert confirm(broker, "PUT", POLICY, token, cap(3)).status == 400
    assert (broker.api("policies"), held(broker)) == ([], 5)
    broker.stop()
    broker.start()
    done = confirm(broker, "PUT", POLICY, plan["token"], cap(3))
    assert done.status == 200 and "2 messages" in done.text
    assert confirm(broker, "PUT", POLICY, plan["token"], cap(3)).status == 412


def test_more_messages_than_confirmed_need_the_open_token(broker):
    publish(broker, 2)
    plan = broker.api("dry-run/" + QUEUE + "/contents", method="DELETE")
    publish(broker, 1)
    refusal = confirm(broker, "DELETE", QUEUE + "/contents", plan["token"])
    assert (refusal.status, refusal.body["error"], held(broker)) == (412, "more_messages", 3)
    assert confirm(broker, "DELETE", QUEUE + "/contents", plan["open_token"]).body["summary"].startswith("Purged 3 ")


@pytest.mark.parametrize("path, body", [
    (POLICY, cap),
    ("users/new", lambda n: {"password": f"secret {n}", "tags": ""}),
    ("vhosts/new", lambda n: {"description": str(n)})])
def test_of_several_forms_for_one_object_only_one_is_saved(broker, path, body):
    def race(first, headers):
        with ThreadPoolExecutor(8) as pool:
            numbers = range(first, first + 8)
            answers = pool.map(lambda n: broker.request("PUT", "/api/" + path, body(n), headers), numbers)
            return sorted(answer.status for answer in answers)

    assert race(1, {"If-None-Match": "*"}) == [201] + [412] * 7
    etag = broker.request("GET", "/api/" + path, headers={"Prefer": "etag"}).headers["ETag"]
    assert race(11, {"If-Match": etag}) == [204] + [412] * 7
    etag = broker.request("GET", "/api/" + path, headers={"Prefer": "etag"}).headers["ETag"]
    broker.api(path, method="DELETE")
    assert race(21, {"If-Match": etag}) == [412] * 8
