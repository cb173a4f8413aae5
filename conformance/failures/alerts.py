"""What needs action, in the overview, in tarrymqctl, in the metrics and in the chat. The waits are shortened with
stuck_after_ms. tests/sim/days has the rules that need days.

    tools/test conformance/failures/alerts.py
"""
import json
import re
import time
from collections.abc import Iterator
from typing import Any

import pytest
from examples import shell
from harness import Broker, until
from harness.client import receive
from harness.ports import free_port
from link_rig import Site

pytestmark = pytest.mark.clients
FLAGS = "--stuck-after-ms", "1000", "--incident-quiet-ms", "0", "--incident-exchange", "amq.topic"


class Watched:
    def __init__(self, broker: Broker, site: Site) -> None:
        self.broker, self.site = broker, site
        shell(broker, "tarrymqctl declare_queue chat; tarrymqctl bind amq.topic chat 'tarry.action.#'")
        self.news: list[dict[str, Any]] = []

    def listed(self) -> list[dict[str, Any]]:
        return [one for one in self.broker.api("attention")["items"] if one["vhost"] == "shop"]

    def told(self) -> set[tuple[str, str]]:
        """Returns what the chat believes to need action."""
        body = {"count": 100, "ackmode": "ack_requeue_false", "encoding": "auto"}
        taken = self.broker.request("POST", "/api/queues/%2F/chat/get", body).body
        self.news += [json.loads(one["payload"]) for one in taken]
        last = {one["incident"]["id"]: one for one in self.news if one["incident"]["vhost"] == "shop"}
        return {(one["incident"]["kind"], one["incident"]["queue"] or "") for one in last.values()
                if one["event"] == "began"}

    def views(self) -> list[set[tuple[str, str]]]:
        series = re.findall(r"^tarrymq_needs_action\{(.*shop.*)\} 1$",
                            self.broker.request("GET", "/metrics/per-object").text, re.M)
        labels = [dict(re.findall(r'(\w+)="(.*?)"', one)) for one in series]
        return [{(one["kind"], one["queue"] or "") for one in self.listed() if one["level"] == "action"},
                {(one["kind"], one["queue"]) for one in labels}, self.told()]

    def expect(self, *red: tuple[str, str]) -> None:
        until(lambda: self.views() == 3 * [set(red)], lambda: f"{self.views()} are not all {red}", pause_s=0.2)

    def ctl(self, line: str) -> str:
        return str(shell(self.broker, "tarrymqctl -p shop " + line))


@pytest.fixture
def watched() -> Iterator[Watched]:
    with Broker(None, *FLAGS) as broker, Site(broker, "shop") as site:
        yield Watched(broker, site)


def test_all_views_agree_on_absent_workers_a_stated_wait_and_a_mute(watched: Watched) -> None:
    shop = watched.site
    for queue in "gone", "patient", "muted":
        shop.fill(queue, [b"m"])
    shop.fill("unread", [b"m"])
    shop.fill("parked", [b"m"])
    assert "max wait: 3h" in watched.ctl("alerts patient --max-wait 3h")
    assert "muted: until" in watched.ctl("alerts muted --mute 1h")
    watched.ctl("alerts unread --max-wait 1s")
    for queue in "gone", "patient", "muted":
        shop.take(queue, 1)
        shop.fill(queue, [b"m"])
    watched.expect(("no_consumer", "gone"), ("no_consumer", "unread"))
    until(lambda: re.search(r"^- muted in shop: \(muted\)", watched.ctl("top --once"), re.M), "top shows the mute")
    assert set(re.findall(r"^! (\w+)", watched.ctl("top --once"), re.M)) == {"gone", "unread"}

    for tags, told in ("monitoring", ["1 queue that you may not read needs action"]), ("management", []):
        login = shop.user(tags, tags, read="^gone$")
        items = watched.broker.request("GET", "/api/attention", login=login).body["items"]
        assert [one["text"].split(".")[0] for one in items if one["queue"] != "gone"] == told

    assert set(watched.broker.api("queues/shop/gone/alerts")["usual"]) == {
        "wait_ms", "work_ms", "failed_share", "lost_share", "since"}
    watched.ctl("alerts gone --mute always")
    watched.ctl("alerts muted --mute off")
    watched.ctl("alerts unread --max-wait usual --mute 1h")
    watched.expect(("no_consumer", "muted"))
    assert any(one["text"].startswith("Muted after") for one in watched.news)

    assert watched.broker.stop() == 0
    watched.broker.start()
    assert "muted: always" in watched.ctl("alerts gone") and "max wait: 3h" in watched.ctl("alerts patient")
    watched.expect(("no_consumer", "muted"))


def test_discarded_and_unroutable_jobs_need_action_and_a_few_do_not(watched: Watched) -> None:
    shop = watched.site
    for queue, bad in ("few", 3), ("many", 50):
        shop.fill(queue, [b"m"] * 100)
        worker = shop.consumer(queue)
        for number, message in enumerate(receive(worker, 100)):
            worker.nack(1, message.tag, requeue=False) if number < bad else worker.ack(1, message.tag)
        for _ in range(bad):
            worker.publish(1, "", "missing", b"m")
        worker.sync()
    watched.expect(("losing", "many"), ("unroutable", ""))
    assert "rejected without requeue, and no dead-letter queue took them: 50 of" in str(watched.news)
    assert any("'amq.default' could not route 5" in one["text"] for one in watched.listed())
    watched.ctl("alerts amq.default --exchange --mute always")
    watched.expect(("losing", "many"))


def test_a_stuck_worker_is_named_and_stands_for_its_backlog(watched: Watched) -> None:
    watched.site.fill("mails", [b"m"] * 5)
    watched.ctl("alerts mails --max-wait 1h")
    worker = watched.site.consumer("mails", 1)
    watched.expect(("stuck", "mails"))
    assert re.search(r"4 messages are ready\. The worker is '127\.0\.0\.1:\d+", watched.listed()[0]["text"])
    for _ in range(5):
        worker.ack(1, receive(worker, 1)[0].tag)
    watched.expect()
    assert re.search(r"The worker '.*' was stuck", watched.news[-1]["incident"]["text"])


def test_a_message_that_keeps_coming_back_needs_action(watched: Watched) -> None:
    watched.site.fill("loop", [b"m"])
    worker = watched.site.consumer("loop")

    def is_red() -> bool:
        worker.nack(1, receive(worker, 1)[0].tag)
        return ("failing", "loop") in watched.told()

    until(is_red, "the loop is announced", pause_s=0.05)
    assert "The same messages kept coming back" in watched.news[-1]["text"]


def test_a_link_that_is_down_gets_time_to_come_back() -> None:
    flags = "--incident-quiet-ms", "30000", "--incident-exchange", "amq.topic"   # A link gets a fifth of that.
    with Broker(None, *flags) as broker, Site(broker, "shop") as site:
        watched = Watched(broker, site)
        broker.api("parameters/shovel/shop/s", {"value": {
            "src-uri": "amqp:///shop", "src-queue": "q", "dest-uri": f"amqp://127.0.0.1:{free_port()}",
            "dest-queue": "q"}}, "PUT")
        began = time.monotonic()
        until(lambda: any(one["level"] == "action" for one in watched.listed()), "the link needs action")
        assert time.monotonic() - began > 5
        until(lambda: [{kind for kind, _ in view} for view in watched.views()] == 3 * [{"link"}], "all views agree")


def test_the_settings_are_checked_audited_and_exported(watched: Watched) -> None:
    broker, shop, path = watched.broker, watched.site, "/api/queues/shop/q/alerts"
    shop.declare("q")
    for wrong in {}, {"max_wait": "soon"}, {"max_wait": 0}, {"mute": True}, {"muted": False, "mute_for": "1h"}:
        assert broker.request("PUT", path, wrong).status == 400, wrong
    assert broker.request("PUT", "/api/queues/shop/missing/alerts", {"muted": True}).status == 404
    assert broker.request("PUT", path, {"muted": True}, login=shop.user("reader", "management")).status == 403
    stranger = shop.user("stranger", "policymaker", read="^other$")
    assert broker.request("PUT", path, {"muted": True}, login=stranger).status == 403
    for change in {"max_wait": "90s"}, {"muted": True}:
        assert broker.request("PUT", path, change).status == 204
    stated = {"max_wait": 90_000, "muted": True, "muted_until": None, "usual": None}
    assert broker.request("GET", path).body == stated
    assert [one["text"] for one in broker.api("audit?name=q")["items"][:2]] == ["muted it", "allowed a wait of 90s"]

    definitions = broker.api("definitions/shop")
    assert broker.request("DELETE", path).status == 204 and broker.api("parameters") == []
    assert broker.request("POST", "/api/definitions/shop", definitions).status < 300
    assert broker.request("GET", path).body == stated
    definitions["parameters"][0]["value"]["max_wait"] = "soon"
    assert "'max_wait' must be" in broker.request("POST", "/api/definitions/shop", definitions).text
