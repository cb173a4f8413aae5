"""The dry runs of purges and deletions in the cases that the checks of the pages do not reach.

Run it with `tools/test conformance/api/removal_dry_runs.py`.
"""
from collections.abc import Iterator
from typing import Any

import pytest
from ctl_rig import Rig, contains
from harness import Broker, until

pytestmark = pytest.mark.details

RETRIES = {"x-delayed-retry-min": 3600000}


class Site(Rig):
    def queue(self, name: str, count: int, arguments: dict[str, Any], size: int = 1) -> None:
        self.api("PUT", "queues/%2F/" + name, {"durable": True, "arguments": arguments})
        for _ in range(count):
            self.publish("amq.default", name, "m" * size, {})

    def publish(self, exchange: str, key: str, payload: str, headers: dict[str, Any]) -> None:
        self.api("POST", f"exchanges/%2F/{exchange}/publish", {
            "routing_key": key, "payload": payload, "payload_encoding": "string", "properties": {"headers": headers}})

    def dry_run(self, path: str, user: str = "guest") -> Any:
        return self.broker.request("DELETE", "/api/dry-run/" + path, login=f"{user}:{user}")

    def confirm(self, path: str) -> Any:
        token = self.dry_run(path).body["token"]
        return self.broker.request("DELETE", "/api/" + path, headers={"Tarry-Confirm": token}).body


@pytest.fixture
def site(broker: Broker) -> Iterator[Site]:
    broker.flags += ["--trash-max-bytes", "1000000"]
    made = Site(broker.start())
    with made:
        yield made


def test_a_small_trash_is_foreseen_and_reported(site: Site) -> None:
    site.queue("jobs", 20, RETRIES, 100000)
    shown = site.dry_run("queues/%2F/jobs/contents").body
    assert shown["messages"] == 20 and 10 <= shown["messages_lost"] < 20
    contains(shown["warnings"][0], "The trash has room for about")
    assert site.dry_run("queues/%2F/jobs/contents?erase=true").body["messages_lost"] == 20
    contains(site.confirm("queues/%2F/jobs/contents")["summary"], "Purged 20 messages", "and the others are lost")


def test_waiting_and_delayed_messages_are_counted(site: Site) -> None:
    site.queue("jobs", 3, RETRIES)
    site.api("POST", "queues/%2F/jobs/get", {"count": 2, "ackmode": "reject_requeue_true"})
    until(lambda: site.dry_run("queues/%2F/amq.retry-jobs/contents").body["messages"] == 2, "two wait")
    assert site.dry_run("queues/%2F/amq.retry-jobs").status == 400
    assert site.dry_run("queues/%2F/jobs?if-empty=true").status == 400
    contains(site.confirm("queues/%2F/amq.retry-jobs/contents")["summary"], "Purged 2 messages", "The trash keeps them")

    site.api("PUT", "exchanges/%2F/later",
             {"type": "x-delayed-message", "durable": True, "arguments": {"x-delayed-type": "direct"}})
    site.api("POST", "bindings/%2F/e/later/q/jobs", {"routing_key": "k"})
    site.publish("later", "k", "m", {"x-delay": 3600000})
    contains(site.dry_run("exchanges/%2F/later").body["summary"], "with 1 planned message", "The trash will keep it")


def test_a_dry_run_needs_the_rights_of_the_change_and_hides_what_the_user_may_not_list(site: Site) -> None:
    site.queue("mine", 1, {})
    site.queue("other", 1, {})
    site.api("PUT", "exchanges/%2F/shared", {"type": "fanout"})
    site.api("POST", "bindings/%2F/e/shared/q/other", {})
    site.api("PUT", "retry-rules/%2F/hidden", {"pattern": "^other$", "min": "1h", "dead_letter_queue": "mine"})
    site.api("PUT", "schedules/%2F/hidden", {"cron": "@yearly", "routing_key": "mine"})
    site.api("PUT", "users/kim", {"password": "kim", "tags": "management"})
    site.api("PUT", "permissions/%2F/kim", {"configure": "^mine$", "write": "^mine$", "read": "^mine$"})
    for path in ("queues/%2F/other", "queues/%2F/other/contents", "exchanges/%2F/shared",
                 "bindings/%2F/e/shared/q/other/~"):
        assert site.dry_run(path, "kim").status == 403, path
    shown = site.dry_run("queues/%2F/mine", "kim").text
    contains(shown, "of 1 retry rule", "of 1 schedule")
    assert "hidden" not in shown


def test_there_is_no_undo_that_would_restore_only_a_part(site: Site) -> None:
    site.queue("jobs", 0, {})
    site.api("PUT", "exchanges/%2F/brief", {"type": "fanout", "auto_delete": True})
    site.api("POST", "bindings/%2F/e/brief/q/jobs", {})
    contains(site.dry_run("bindings/%2F/e/brief/q/jobs/~").body["warnings"][0], "goes with its last binding")
    assert site.confirm("bindings/%2F/e/brief/q/jobs/~")["undo"] is None
    site.api("PUT", "parameters/shovel/%2F/s",
             {"value": {"src-uri": "amqp://", "src-queue": "jobs", "dest-uri": "amqp://", "dest-queue": "copies"}})
    site.api("PUT", "shovels/%2F/s/pause")
    assert site.confirm("parameters/shovel/%2F/s")["undo"] is None
