"""The last administrator stays, and the dry runs of users and limits say what a change would take.

Run it with `tools/test conformance/security/administrators.py`.
"""
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pika
import pytest
from token_rig import FIXTURES

from harness import CTL, DEADLINE_S

pytestmark = pytest.mark.details
globals().update(FIXTURES)

ADMIN = {"password": "p", "tags": "administrator"}
TAKING_GUEST = (("DELETE", "users/guest", None),
                ("POST", "users/bulk-delete", {"users": ["app", "guest"]}),
                ("PUT", "users/guest", {"password": "guest", "tags": "monitoring"}),
                ("PUT", "users/guest", {"keep_password": True, "tags": []}),
                ("PUT", "users/guest", {"password_hash": "", "tags": "administrator"}),
                ("PUT", "users/guest", {"tags": "administrator"}))


def test_no_request_takes_the_last_administrator(broker):
    broker.start().api("users/app", {"password": "p", "tags": "monitoring"}, "PUT")
    broker.api("users/by-certificate", {"password_hash": "", "tags": "administrator"}, "PUT")
    before = broker.api("users")
    for method, path, body in TAKING_GUEST:
        for prefix in ("", "dry-run/") if method != "POST" else ("",):
            status, answer = broker.request(method, f"/api/{prefix}{path}", body)
            assert status == 409 and "no local administrator could log in" in answer["reason"], (path, body)
    report = broker.api("definitions", {"users": [{"name": "guest", "password": "guest", "tags": []}]})
    assert "no local administrator" in report["skipped"][0]
    for words in (["delete_user", "guest"], ["clear_password", "guest"], ["set_user_tags", "guest"]):
        done = subprocess.run([CTL, "--port", str(broker.http), "--yes", *words], capture_output=True, text=True,
                              timeout=DEADLINE_S)
        assert done.returncode == 1 and "no local administrator" in done.stderr, done.stderr
    assert broker.api("users") == before
    broker.api("users/guest", ADMIN, "PUT")


def test_an_import_may_name_the_new_administrator_after_the_old_one(broker):
    users = [{"name": "guest", "password": "guest", "tags": []}, {"name": "ops", **ADMIN}]
    assert broker.start().request("POST", "/api/definitions", {"users": users}).status == 204
    assert broker.request("GET", "/api/users/guest", login="ops:p").body["tags"] == []


def test_two_administrators_cannot_take_each_other_at_once(broker):
    broker.flags += ["--login-failure-delay-ms", "0"]
    broker.start().api("users/a", ADMIN, "PUT")
    broker.request("DELETE", "/api/users/guest", login="a:p")
    left = "a"
    with ThreadPoolExecutor(2) as pool:
        for turn in range(20):
            other = f"user-{turn}"
            assert broker.request("PUT", f"/api/users/{other}", ADMIN, login=f"{left}:p").status == 201
            changes = (pool.submit(broker.request, "DELETE", f"/api/users/{left}", login=f"{left}:p"),
                       pool.submit(broker.request, "PUT", f"/api/users/{other}", {"keep_password": True, "tags": []},
                                   login=f"{other}:p"))
            statuses = [change.result().status for change in changes]
            assert sorted(statuses) == [204, 409]
            left = other if statuses[0] == 204 else left
    assert broker.request("GET", "/api/users", login=f"{left}:p").status == 200


def test_an_administrator_of_the_provider_may_remove_the_last_local_one(site):
    token = site.ready().token("tag:administrator")
    assert site.request("DELETE", "/api/users/guest").status == 409
    assert "No local administrator" in site.call(token, "dry-run/users/guest", "DELETE").body["warnings"][0]
    assert site.call(token, "users/guest", "DELETE").status == 204
    assert site.call(token, "users").body == []


def test_keep_password_changes_only_the_tags(broker):
    broker.start().api("users/app", {"password": "p", "tags": ""}, "PUT")
    keep = {"keep_password": True, "tags": "management"}
    broker.api("users/app", keep, "PUT")
    assert broker.request("GET", "/api/whoami", login="app:p").body["tags"] == ["management"]
    assert broker.request("PUT", "/api/users/nobody", keep).status == 404
    assert broker.request("PUT", "/api/users/app", {**keep, "password": "q"}).status == 400


def test_a_dry_run_of_a_limit_says_that_it_is_reached(broker):
    broker.start().api("queues/%2F/q", {}, "PUT")
    for value, warnings in ((1, 1), (2, 0), (-1, 0)):
        assert len(broker.api("dry-run/vhost-limits/%2F/max-queues", {"value": value}, "PUT")["warnings"]) == warnings
    assert broker.request("PUT", "/api/dry-run/vhost-limits/%2F/max-channels", {"value": 1}).status == 400
    assert broker.request("PUT", "/api/dry-run/user-limits/nobody/max-channels", {"value": 1}).status == 404
    assert broker.api("vhost-limits") == []


def test_a_reason_in_latin_1_reaches_the_client_as_utf_8(broker):
    broker.start()
    with pytest.raises(pika.exceptions.ConnectionClosedByBroker, match="Müller"):
        connection = pika.BlockingConnection(pika.ConnectionParameters(broker.host, broker.amqp))
        assert broker.request("DELETE", "/api/connections/username/guest", headers={"X-Reason": "Müller"}).status == 204
        connection.sleep(DEADLINE_S)
