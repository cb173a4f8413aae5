"""The log, and every other route, keeps what tells of a queue's messages from a user who may not read the queue."""
import json
import re

import pytest

from harness import Http, quote
from link_peers import reply
from link_rig import FIXTURES, RETRIES, says

pytestmark = pytest.mark.details
globals().update(FIXTURES)

SECRETS = {"hushkey", "hushfilter", "hushjob", "hushhalt", "hushprobe", "hushanswer"}


def login(broker, name, vhost=None, read=""):
    broker.api(f"users/{name}", {"password": name, "tags": "monitoring,policymaker"}, "PUT")
    if vhost:
        broker.api(f"permissions/{quote(vhost)}/{name}", {"configure": "", "write": "", "read": read}, "PUT")
    return Http(broker.http, login=f"{name}:{name}", keep_alive=True)


def secrets_in(answer):
    return set(re.findall(r"hush[a-z]+", json.dumps(answer)))


def everything(http, vhost):
    """Returns the answers of all routes for GET, for each queue and link of the test."""
    paths = [path for path, methods in http.api("openapi.json")["paths"].items() if "get" in methods]
    known = {"{vhost}": quote(vhost), "{id}": "1", "{component}": "shovel"}
    urls = {re.sub(r"\{\w+\}", lambda part: known.get(part[0], name), path)
            for path in paths for name in ("strict", "fragile", "hooks", "s") if "aliveness" not in path}
    urls |= {"/api/logs?count=10000", "/api/logs?format=text", "/metrics/per-object"}
    return {url: http.request("GET", url).text for url in urls}


def test_only_the_readers_of_a_queue_learn_of_its_messages(here, web):
    broker, queues = here.broker, f"queues/{quote(here.vhost)}"
    here.declare("strict", {**RETRIES, "x-group-by": "header:key", "x-group-order": "strict",
                            "x-job-id-by": "header:job"})
    broker.api(f"{queues}/strict/group?key=hushkey", {"paused": True}, "PUT")
    broker.api(f"{queues}/strict/flow", {"group_rate": 100}, "PUT")
    broker.api(f"{queues}/strict/redrive", {"filter": {"body": "hushfilter", "message_id": "hushjob"}}, "POST")
    here.fill("strict", [b"m"], {"key": "hushhalt", "job": "hushjob"})
    broker.api(f"{queues}/strict/get", {"count": 1, "ackmode": "reject_requeue_false", "encoding": "auto"}, "POST")
    answers = {b"probe": reply("500 No", body=b"hushprobe"), b"m": reply("400 No", body=b"hushanswer")}
    web.answer = lambda request: answers[request.body]
    here.declare("fragile", {"x-delayed-retry-min": 10, "x-breaker-failures": 1, "x-breaker-probe-max": 100})
    here.fill("fragile", [b"probe"])
    here.shovel(name="f", src_queue="fragile", dest_uri=web.uri("/"))
    here.declare("hooks", RETRIES)
    here.fill("hooks", [b"m"])
    here.shovel(src_queue="hooks", dest_uri=web.uri("/"))
    here.status(last_error=says("hushanswer"))
    broker.logged("first probe failed.*hushprobe")
    broker.logged("has halted group 'hushhalt'")

    logged = secrets_in(broker.log())
    assert logged >= SECRETS
    reader = login(broker, "reader", here.vhost, ".*")
    assert secrets_in(broker.api("logs?count=10000")) == secrets_in(reader.api("logs?count=10000")) == logged
    assert secrets_in(reader.api("shovels")) == {"hushprobe", "hushanswer"}
    for user in login(broker, "member", here.vhost), login(broker, "stranger"):
        shown = everything(user, here.vhost)
        assert {url: secrets_in(text) for url, text in shown.items() if secrets_in(text)} == {}
        for brief in "has halted a group", "the first probe failed", "HTTP status 400":
            assert brief in shown["/api/logs?count=10000"]


def test_the_log_has_the_audit_entries_that_the_record_shows(broker):
    broker.start()
    for _ in range(2):   # The second vhost inherits nothing from the first.
        broker.request("DELETE", "/api/vhosts/shop")
        broker.api("vhosts/shop", {}, "PUT")
        broker.api("permissions/shop/guest", {"configure": ".*", "write": ".*", "read": ".*"}, "PUT")
        for vhost in "shop", "%2F":
            broker.api(f"queues/{vhost}/q", {"durable": True}, "PUT")
            broker.api(f"policies/{vhost}/p", {"pattern": "^q$", "definition": {"max-length": 5}}, "PUT")
    users = [login(broker, "member", "shop"), login(broker, "stranger"), Http(broker.http)]
    counts = []
    for user in users:
        recorded = [(entry["action"], entry["kind"]) for entry in reversed(user.api("audit")["items"])]
        lines = user.api("logs?category=audit")["lines"]
        assert [re.match(r'action="(\w+)" kind="(\w+)"', line["text"]).groups() for line in lines] == recorded
        counts.append(len(recorded))
    assert counts[:2] == [2, 0] and counts[2] > 10
