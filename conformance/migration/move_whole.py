"""Checks that `tarrymqctl move_from` moves the queues of another TarryMQ whole (job-spec 32 to 36).

tests/crash/move_ledger.py does that under load and kills. Run it with `tools/test conformance/migration/move_whole.py`.
"""
import contextlib
import json
import os
import time
from typing import Any

import pytest
from ctl_rig import REFUSED, USAGE, contains
from harness import Broker, Http, cases, until
from harness.client import Client
from harness.shims import faulty_disk, set_fault
from harness.wire import Confirm, Delivery
from move_site import HOUR_MS, Site, policy, run_case

pytestmark = pytest.mark.details


def declare(s: Site, **more: Any) -> Client:
    s.queue("dead", delayed_retry_min=HOUR_MS)
    s.queue("jobs", delayed_retry_min=HOUR_MS, dead_letter_exchange="", dead_letter_routing_key="dead",
            job_due_by="header:eta", job_id_by="header:id", **more)
    return publisher(s.old)


def publisher(broker) -> Client:
    client = Client(broker.amqp)
    client.confirm(1)
    return client


def send(client: Client, body: str, headers: dict[str, object], exchange: str = "", key: str = "jobs") -> None:
    client.publish(1, exchange, key, body.encode(), headers, flush=True)
    assert client.next(Confirm).ok


def plan(client: Client, body: str, name: str) -> None:
    send(client, body, {"id": name, "eta": int(time.time() * 1000) + HOUR_MS})


def cancel(client: Client, name: str) -> None:
    send(client, "", {"x-retry-cancel": name}, "amq.retry")


def fail(client: Client, body: str, queue: str = "jobs", **word: object) -> None:
    send(client, body, {"id": body}, key=queue)
    tag = client.get(queue, no_ack=False).tag
    send(client, "", {"x-retry-error": "error of " + body, **{"x-retry-" + key: word[key] for key in word}},
         "amq.retry", str(tag))


def stored(broker) -> dict[str, dict]:
    lines = broker.request("GET", "/api/messages?state=any&format=jsonl").raw.splitlines()
    return {one["payload"]: {key: one[key] for key in one.keys() - {"id", "record"}} for one in map(json.loads, lines)}


def start(s: Site) -> None:
    s.start()
    until(lambda: any(one["direction"] == "in" for one in s.broker.api("moves")), "the queue expects its jobs")


def j32_jobs_move_in_every_state_without_waiting_until_they_are_due(s: Site) -> None:
    client = declare(s)
    s.queue("lossy", delayed_retry_min=HOUR_MS)
    s.old.api("exchanges/%2F/later", {
        "type": "x-delayed-message", "durable": True, "arguments": {"x-delayed-type": "fanout"}}, "PUT")
    s.old.api("bindings/%2F/e/later/q/jobs", {})
    # It must not reach the outboxes.
    policy(s.old, "short", "^amq", 0, {"max-length": 1, "message-ttl": 1})
    fail(client, "waiting")
    fail(client, "snoozed", delay=HOUR_MS, free=True)
    fail(client, "dead", permanent=True)
    fail(client, "dropped", "lossy", permanent=True)
    plan(client, "planned", "p")
    send(client, "halted", {"eta": "soon"})
    send(client, "large " + os.urandom(1 << 20).hex(), {})
    send(client, "delayed", {"x-delay": HOUR_MS}, "later")
    client.close()
    until(lambda: [stored(s.old).get(name, {}).get("state") for name in ("dead", "dropped")] == ["dead", "dropped"],
          "the letters have arrived")
    before = stored(s.old)
    out, _ = s.move()
    contains(out, "7 moved", "0 unaccounted")
    assert stored(s.broker) == before and len(before) == 8
    assert list(stored(s.old)) == ["dropped"]
    assert not [one for one in s.old.api("queues") if one["name"].startswith("amq.move-")]
    assert not [one for one in s.old.api("moves") + s.broker.api("moves") if one["direction"]]
    assert not s.broker.api("shovels")


def j34_a_cancel_or_a_replacement_holds_on_either_broker(s: Site) -> None:
    old = declare(s)
    for name in "abcdef":
        plan(old, name + " old", name)
    start(s)
    s.command.kill()
    new = publisher(s.broker)
    cancel(new, "a")
    plan(new, "b new", "b")
    s.broker.kill()
    s.broker.start()
    s.start()
    until(lambda: "f old" in stored(s.broker), "the cancel has begun the move of its queue")
    s.command.kill()
    cancel(old, "c")
    plan(old, "d again", "d")
    cancel(old, "e")
    plan(old, "e again", "e")
    expected = {"b new", "d again", "e again", "f old"}
    until(lambda: stored(s.broker).keys() == expected, lambda: str(list(stored(s.broker))))
    old.close()
    s.move()
    assert stored(s.broker).keys() == expected and not stored(s.old)


def j35_a_window_and_its_ids_move(s: Site) -> None:
    old = declare(s, job_keep="first", job_window=HOUR_MS)
    send(old, "done", {"id": "done"})
    assert old.get("jobs").body == b"done"
    plan(old, "first", "planned")
    start(s)
    new = publisher(s.broker)
    plan(new, "second", "planned")
    old.close()
    s.ends()
    s.broker.kill()
    new = publisher(s.broker.start())
    send(new, "repeated", {"id": "done"})
    send(new, "other", {"id": "other"})
    states = {body: one["state"] for body, one in stored(s.broker).items()}
    assert states == {"first": "planned", "repeated": "discarded", "other": "ready"}


def j35_jobs_that_move_back_are_no_duplicates_of_themselves(s: Site) -> None:
    old = declare(s, job_keep="first", job_window=HOUR_MS)
    send(old, "done", {"id": "done"})
    assert old.get("jobs").body == b"done"
    fail(old, "waiting")
    plan(old, "planned", "planned")
    send(old, "ready", {"id": "ready"})
    old.close()
    before = stored(s.old)
    s.move()
    s.there.run("move_from", s.broker.url, "--management", f"http://127.0.0.1:{s.broker.http}", "--settle", "600ms")
    assert stored(s.old) == before and len(before) == 3 and not stored(s.broker)
    send(publisher(s.old), "repeated", {"id": "done"})
    assert stored(s.old)["repeated"]["state"] == "discarded"


def j36_a_dead_letter_that_is_out_of_date_stays_so(s: Site) -> None:
    old = declare(s)
    for name in "early", "during", "late", "current":
        fail(old, name, permanent=True)
    cancel(old, "early")
    start(s)
    cancel(publisher(s.broker), "during")
    old.close()
    s.ends()
    cancel(publisher(s.broker), "late")
    s.run("retry_messages", "--state", "dead", "--wait", status=REFUSED)
    assert [body for body, one in stored(s.broker).items() if one["state"] == "ready"] == ["current"]


def j32_a_paused_queue_stays_and_an_outbox_takes_nothing_from_clients(s: Site) -> None:
    old = declare(s)
    send(old, "job", {})
    s.there.run("pause_queue", "jobs")
    old.close()
    start(s)
    s.shows(lambda state: not state["clients"] and "paused" in state["queues"][0]["note"], "the pause is named")
    worker = Client(s.broker.amqp)
    worker.consume(1, "jobs")
    s.waits_for("jobs", "paused")
    old = publisher(s.old)
    assert not stored(s.broker)
    s.there.run("resume_queue", "jobs")
    assert worker.next(Delivery).body == b"job"
    until(lambda: s.old.request("GET", "/api/queues/%2F/amq.move-jobs").status == 200, "the outbox exists")
    old.publish(1, "", "amq.move-jobs", b"forged", {"x-tarry-record": {"kind": 5, "id": "x"}}, flush=True)
    assert not old.next(Confirm).ok


def j33_the_old_broker_delivers_again_when_the_links_are_removed(s: Site) -> None:
    old = declare(s)
    start(s)
    worker = Client(s.broker.amqp)
    worker.consume(1, "jobs")
    send(old, "moved", {})
    assert worker.next(Delivery).body == b"moved"
    s.command.kill()
    contains(s.run("move_from", "--remove-links", status=USAGE)[1], "name it")
    s.move("--remove-links")
    send(old, "stays", {})
    assert old.get("jobs").body == b"stays" and not s.broker.api("shovels")


def j33_jobs_stay_while_their_outbox_is_missing(s: Site) -> None:
    old = declare(s)
    s.old.api("moves/%2F/jobs", {"direction": "out"}, "PUT")
    s.old.api("queues/%2F/amq.move-jobs", method="DELETE")
    plan(old, "planned", "p")
    send(old, "ready", {})
    old.publish(1, "amq.retry", "jobs", b"", {"x-retry-cancel": "other"}, flush=True)
    assert not old.next(Confirm).ok
    old.close()
    s.move()
    assert {body: one["state"] for body, one in stored(s.broker).items()} == {"planned": "planned", "ready": "ready"}


@cases([j32_jobs_move_in_every_state_without_waiting_until_they_are_due,
       j34_a_cancel_or_a_replacement_holds_on_either_broker, j35_a_window_and_its_ids_move,
       j35_jobs_that_move_back_are_no_duplicates_of_themselves, j36_a_dead_letter_that_is_out_of_date_stays_so,
       j32_a_paused_queue_stays_and_an_outbox_takes_nothing_from_clients,
       j33_the_old_broker_delivers_again_when_the_links_are_removed, j33_jobs_stay_while_their_outbox_is_missing])
def test(case, broker) -> None:
    run_case(case, broker)


def test_j34_a_queue_is_listed_as_moving_in_only_when_it_remembers_cancels(broker: Broker) -> None:
    broker.environment.update(faulty_disk(broker, "0"))
    broker.start().api("queues/%2F/jobs", {"durable": True, "arguments": {"x-job-id-by": "header:id"}}, "PUT")
    client = publisher(broker)
    set_fault(broker, "S")
    with contextlib.closing(Http(broker.http).connect()) as tool:
        tool.request("PUT", "/api/moves/%2F/jobs", '{"direction": "in"}', {"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q="})
        until(lambda: broker.api("moves")[0]["direction"] == "in", "the queue expects its jobs")
        set_fault(broker, "0")
        cancel(client, "job")
        assert tool.getresponse().status == 204
    assert broker.api("moves")[0]["has_cancels"]
