"""Tests the routes for failed messages: causes, lists, exports and actions (retry-spec 46 to 49).

Run it with `tools/test conformance/failures/failures.py`.
"""
import csv
import io
import json
import time
import urllib.parse

import pika
import pytest
from harness import Http, until

pytestmark = pytest.mark.details

HOUR_MS = 3_600_000
RETRY = {"x-delayed-retry-min": HOUR_MS, "x-delivery-limit": 2, "x-dead-letter-exchange": "",
         "x-dead-letter-routing-key": "failed"}
BANK, TIMEOUT, DECLINED = "HTTP 503 from the bank (request *)", "no answer in * ms", "declined for order *"


class Shop:
    def __init__(self, broker):
        self.broker = broker
        self.connect()
        self.channel.queue_declare("failed", durable=True)
        for queue in ("pay", "mail"):
            self.channel.queue_declare(queue, durable=True, arguments=RETRY)

    def connect(self):
        parameters = pika.URLParameters(self.broker.url)
        parameters.client_properties = {"connection_name": "worker"}
        self.channel = pika.BlockingConnection(parameters).channel()
        self.channel.tx_select()

    def crash(self):
        self.broker.kill()
        self.broker.start()
        self.connect()

    def fail(self, queue, orders, cause, dead=False, attempts=1):
        for order in orders:
            self.channel.basic_publish("", queue, f"order {order}", pika.BasicProperties(
                delivery_mode=2, message_id=f"m{order}", correlation_id=f"c{order}", headers={"n": order}))
        self.channel.tx_commit()
        for attempt in range(1, attempts + 1):
            deliveries = self.channel.consume(queue, inactivity_timeout=60)
            for _ in orders:
                method, properties, _ = next(deliveries)
                self.channel.basic_publish("amq.retry", str(method.delivery_tag), b"", pika.BasicProperties(headers={
                    "x-retry-error": cause.replace("*", str(properties.headers["n"])),
                    "x-retry-permanent": dead and attempt == attempts,
                    "x-retry-delay": HOUR_MS if attempt == attempts else 0}))
            self.channel.cancel()
            self.channel.tx_commit()

    def causes(self, http=None):
        rows = (http or self.broker).api("failures")["causes"]
        return {(row["queue"], row["cause"]): (row["waiting"], row["dead"]) for row in rows}

    def page(self, **query):
        return self.broker.api("messages/%2F?" + urllib.parse.urlencode(query, doseq=True))

    def orders(self, **query):
        page = self.page(**query)
        items, matched = page["items"], page["matched"]
        while page["next"]:
            page = self.page(**query, cursor=page["next"])
            items += page["items"]
        assert sum(matched.values()) == len(items)
        return [int(item["payload"].split()[1]) for item in items]

    def act(self, action, **body):
        return self.broker.api("messages/%2F/" + action, body)

    def ready(self, queue):
        return self.broker.api("queues/%2F/" + queue)["messages_ready"]

    def await_redrives(self):
        until(lambda: all(one["state"] != "running" for one in self.broker.api("redrives")), "a redrive still runs")


COUNTS = {("pay", BANK): (10, 20), ("pay", TIMEOUT): (5, 9), ("pay", DECLINED): (0, 6), ("mail", TIMEOUT): (4, 3)}


@pytest.fixture
def shop(broker):
    made = Shop(broker.start())
    made.fail("pay", range(100, 120), BANK, dead=True, attempts=3)
    made.fail("pay", range(200, 209), TIMEOUT, dead=True)
    made.fail("pay", range(300, 306), DECLINED, dead=True)
    made.fail("mail", range(400, 403), TIMEOUT, dead=True)
    made.fail("pay", range(500, 510), BANK)
    made.fail("pay", range(600, 605), TIMEOUT, attempts=2)
    made.fail("mail", range(700, 704), TIMEOUT)
    until(lambda: made.ready("failed") == 38, "the dead letters did not arrive")
    return made


def test_causes_and_histories_survive_a_crash(shop):
    for _ in range(2):
        assert shop.causes() == COUNTS
        top = shop.broker.api("failures/%2F?queue=pay")["causes"][0]
        assert (top["stored_in"], top["reasons"]) == ({"failed": 20}, {"rejected": 20})
        assert top["first_seen"] <= top["last_dead_at"] <= top["last_seen"]
        for order, kinds in ((100, ["retry", "retry", "permanent"]), (600, ["retry", "retry"])):
            [message] = shop.page(message_id=f"m{order}")["items"]
            assert [(one["attempt"], one["kind"], one["consumer"], one["error"]) for one in message["attempts"]] == [
                (n, kind, "worker", message["last_error"]) for n, kind in enumerate(kinds, 1)]
            assert shop.page(id=message["id"])["items"] == [message]
        shop.crash()


def test_every_key_of_the_filter_selects_the_same_for_a_list_and_an_action(shop):
    for terms, expected in (
            ({"queue": "mail"}, 7), ({"stored_in": "failed"}, 38), ({"cause": [BANK, DECLINED]}, 36),
            ({"error": "no answer", "state": "waiting"}, 9), ({"reason": "rejected"}, 38), ({"reason": "expired"}, 0),
            ({"attempt_min": 2}, 25), ({"attempt_max": 1}, 32), ({"age_min": "1h"}, 0), ({"age_max": "1h"}, 57),
            ({"message_id": "m101"}, 1), ({"correlation_id": "c701"}, 1), ({"header": "n", "value": 600}, 1),
            ({"body": "order 20"}, 9), ({"text": "20"}, 0), ({"text": "205"}, 1), ({"routing_key": "mail"}, 7),
            ({"due_after": 1}, 19), ({"halted": "true"}, 0)):
        assert len(set(shop.orders(**terms, limit=7))) == expected, terms
        assert sum(shop.act("drop", filter=terms, dry_run=True)["matched"].values()) == expected, terms
    assert shop.causes() == COUNTS
    assert shop.orders(state="dead", limit=4) == [*range(402, 399, -1), *range(305, 299, -1), *range(208, 199, -1),
                                                  *range(119, 99, -1)]


def test_a_mistake_never_widens_an_action(shop):
    for path, body in [("drop", {"filter": terms}) for terms in (
            {"eror": "x"}, {"error": ""}, {"error": None}, {"cause": []}, {"id": []}, {"queue": ""}, {}, "x", None,
            {"state": "unacked"}, {"age_min": 30}, {"error": {"like": "x"}}, {"error": " "},
            {"failed_after": int(time.time())})] + [
            ("drop", {"all": True, "dry_run": None}),
            ("drop", {}), ("drop", {"filtr": {"error": "x"}, "all": True}), ("drop", {"all": True, "dryrun": True}),
            ("drop", {"all": True, "filter": {"error": "x"}}), ("drop?error=x", {"all": True}),
            ("postpone", {"all": True}), ("dead-letter", {"filter": {"state": "dead"}})]:
        assert shop.broker.request("POST", "/api/messages/%2F/" + path, body).status == 400, body
    for path in ("failed/redrive", "pay/delayed/drop"):
        for terms in ({"eror": None}, {"error": ""}):
            assert shop.broker.request("POST", "/api/queues/%2F/" + path, {"filter": terms}).status == 400
        for query in ("?dry_run=true", "?cause=x"):
            body = {"filter": {"error": "HTTP"}}
            assert shop.broker.request("POST", "/api/queues/%2F/" + path + query, body).status == 400
    assert "'eror' is not a key" in shop.broker.request("GET", "/api/messages?eror=x", None).body["reason"]
    assert shop.causes() == COUNTS


def test_a_redrive_of_two_causes_moves_exactly_those_across_crashes(shop):
    terms = {"state": "dead", "queue": "pay", "cause": [BANK, TIMEOUT]}
    assert shop.act("retry", filter=terms, rate=30)["started"] == 29
    for _ in range(2):
        shop.crash()
    shop.await_redrives()
    assert sorted(shop.orders(state="ready")) == [*range(100, 120), *range(200, 209)]
    assert shop.ready("failed") == 9


def test_a_cause_is_retried_across_queues_and_states(shop):
    dry = shop.act("retry", filter={"cause": TIMEOUT}, dry_run=True)
    assert dry["summary"].startswith("9 waiting messages and 12 dead letters match, and 5 are on their last attempt.")
    assert " They failed in 'mail' (7) and 'pay' (14). " in dry["summary"]
    until(lambda: shop.act("drop", all=True, dry_run=True)["at"] > dry["at"] + 2, "the clock stands still")
    shop.fail("mail", [800], TIMEOUT)
    done = shop.act("retry", filter={"cause": TIMEOUT, "failed_before": dry["at"]}, reset_budget=True)
    assert (done["queues"], done["problems"]) == ({"pay": 14, "mail": 7, "failed": 12}, [])
    shop.await_redrives()
    assert (shop.ready("pay"), shop.ready("mail"), shop.orders(cause=TIMEOUT)) == (14, 7, [800])
    assert "x-delivery-count" not in shop.channel.basic_get("pay")[1].headers


def test_a_selection_is_postponed_dead_lettered_and_dropped_for_good(shop):
    def ids(*orders):
        return {"id": [shop.page(message_id=f"m{order}")["items"][0]["id"] for order in orders]}

    assert shop.act("postpone", filter=ids(500, 700, 100), delay="2d")["affected"] == 2
    assert shop.act("dead-letter", filter=ids(501))["affected"] == 1
    assert shop.act("drop", filter=ids(502, 101, 400))["queues"] == {"pay": 2, "mail": 1, "failed": 2}
    shop.crash()
    assert sorted(shop.orders(due_after=shop.act("drop", all=True, dry_run=True)["at"] + 24 * HOUR_MS)) == [500, 700]
    assert shop.causes() == {**COUNTS, ("pay", BANK): (8, 20), ("mail", TIMEOUT): (4, 2)}
    assert len(shop.page(message_id="m501")["items"][0]["attempts"]) == 1


def test_the_time_of_a_dry_run_also_fixes_an_age(shop):
    old, now = (shop.act("drop", filter=terms, dry_run=True)["at"] for terms in ({"age_min": "1h"}, {"queue": "pay"}))
    assert old + HOUR_MS <= now


def test_a_dry_run_names_what_is_in_the_way(shop):
    shop.broker.api("queues/%2F/mail", method="DELETE")
    [problem] = shop.act("retry", all=True, dry_run=True)["problems"]
    assert problem.startswith("queue 'mail' in vhost '/' does not exist")


def test_a_user_sees_and_changes_only_what_the_permissions_allow(shop):
    shop.broker.api("users/reader", {"password": "p", "tags": "management"}, "PUT")
    reader = Http(shop.broker.http, "reader:p")
    assert (shop.causes(reader), reader.api("messages?state=any")["items"]) == ({}, [])
    assert reader.request("POST", "/api/messages/%2F/drop", {"all": True}).status == 403
    shop.broker.api("permissions/%2F/reader", {"configure": "", "write": "", "read": "^mail$"}, "PUT")
    assert shop.causes(reader) == {("mail", TIMEOUT): (4, 0)}
    assert reader.api("messages?state=any")["matched"] == {"waiting": 4, "dead": 0, "ready": 0}
    for path in ("failures", "messages"):
        assert reader.api(path)["problems"] == ["the user may not read 2 queues with messages"]
    assert reader.api("messages/%2F/drop", {"all": True})["queues"] == {"mail": 4}
    shop.broker.api("permissions/%2F/reader", {"configure": "", "write": "", "read": "^failed$"}, "PUT")
    assert "cannot be redriven" in reader.api("messages/%2F/retry", {"all": True, "dry_run": True})["problems"][0]
    refused = reader.api("messages/%2F/retry", {"all": True})
    assert (refused["affected"], refused["failed"], shop.ready("failed")) == (0, 38, 38)


def test_an_export_has_every_match_and_no_formula(broker):
    shop = Shop(broker.start())
    texts = ["=cmd|' /C calc'!A0", " +1", "@x", "-2\r\n\"two\",=3", "\tx"]
    for text in texts:
        shop.fail("mail", [1], text)
    shop.fail("pay", range(2500), BANK, dead=True)
    shop.channel.basic_publish("", "pay", bytes([255]) * (3 << 20))
    shop.channel.tx_commit()
    until(lambda: shop.ready("failed") == 2500, "the dead letters did not arrive")
    export = broker.request("GET", "/api/messages?state=any&format=jsonl", None).raw
    lines = [json.loads(line) for line in export.splitlines()]
    assert len({line["id"] for line in lines}) == len(lines) == 2506
    assert [len(line["payload"]) for line in lines if line["state"] == "ready"] == [4 << 20]
    rows = list(csv.DictReader(io.StringIO(broker.request("GET", "/api/messages?format=csv", None).text, newline="")))
    assert len(rows) == 2505
    assert sorted(row["last_error"] for row in rows[2500:]) == sorted("'" + text for text in texts)
    assert not [cell for row in rows for cell in row.values() if cell.lstrip(" ")[:1] in tuple("=+-@\t\r")]


def test_letters_of_refused_publishes_are_counted_after_a_restart(broker):
    shop = Shop(broker.start())
    shop.channel.queue_declare("full", durable=True, arguments={
        **RETRY, "x-max-length": 0, "x-overflow": "reject-publish-dlx"})
    channel = shop.channel.connection.channel()
    for _ in range(300):   # They fill several segments.
        channel.basic_publish("", "full", bytes(2000), pika.BasicProperties(delivery_mode=2))
    until(lambda: shop.ready("failed") == 300, "the dead letters did not arrive")
    broker.stop()
    broker.start()
    assert shop.causes() == {("full", "Queue was full"): (0, 300)}
