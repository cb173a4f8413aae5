"""One vhost cannot use up another's share of a bound (docs/reference/operations.md).
In each case a neighbour fills the bound.
tests/unit/http has the incidents over hours, the week and the charts.

    tools/test conformance/protocol/shares.py
TARRY_TEST_SCALE multiplies the neighbour's queues, and TARRY_TEST_VHOSTS is the number of neighbours.
"""
import contextlib
import json
import re
import socket

import pytest
from examples import example, shell
from harness import Broker, parameter, until
from harness.client import Client, queue_declare, receive
from harness.wire import short, table
from link_peers import Web
from link_rig import Site

pytestmark = pytest.mark.details
SCALE, VHOSTS = parameter("scale", 1), parameter("vhosts", 1)
BREAKER = {"x-delayed-retry-min": 600000, "x-breaker-failures": 1}
RETRIES = {"x-delayed-retry-min": 600000}
NO_RETRY = {"x-delivery-limit": 0}
SMALL = "--memory-limit-bytes", str(64 << 20), "--workers", "1"


def declare(site, queues, arguments, durable=True):
    with contextlib.closing(site.client()) as client:
        for queue in queues:
            client.method(1, 50, 10, queue_declare(queue, arguments, flags=2 * durable | 16), flush=False)   # no-wait
        client.declare(1, queues[-1], arguments, durable)


def fail(site, queues, arguments, count=1, size=1, error=lambda _: "the bank is down", durable=True):
    """Lets so many messages fail in each queue."""
    declare(site, queues, arguments, durable)
    with contextlib.closing(site.client()) as client:
        for queue in queues:
            for _ in range(count):
                client.publish(1, "", queue, b"m" * size)
        client.consume_each(1, queues)
        for number, message in enumerate(receive(client, count * len(queues))):
            client.publish(1, "amq.retry", str(message.tag), b"", {"x-retry-error": error(number)})
        client.sync()


def names(count):
    return [f"q{number}" for number in range(count)]


def neighbours(broker):
    """Their names sort before the shop's."""
    return [Site(broker, f"neighbour{number}") for number in range(VHOSTS)]


def restart(broker):
    assert broker.stop() == 0
    broker.start()


def test_an_open_breaker_is_listed_and_told_beside_a_flood_of_them():
    with Broker(None, "--incident-exchange", "amq.topic") as broker, Site(broker, "shop") as shop:
        shell(broker, "tarrymqctl declare_queue news; tarrymqctl bind amq.topic news 'tarry.action.#'")
        for site in neighbours(broker):
            fail(site, names(210 * SCALE), BREAKER)
        until(lambda: broker.api("timeline?kind=unrecorded&level=action")["items"], "the bound is full", pause_s=0.2)
        fail(shop, ["pay"], BREAKER, error=lambda _: "see https://login.example/reset or www.example.org")
        assert ("shop", "breaker") in [(one["vhost"], one["kind"]) for one in broker.api("attention")["items"]]
        client = Client(broker.amqp)
        client.consume(1, "news")
        news = []

        def told():
            news.extend(json.loads(message.body) for message in client.take_early() + client.poll(0.1))
            return [one["text"] for one in news if one["incident"]["vhost"] == "shop"]

        [text] = until(told, "the shop's outage is not told")
        assert "login" in text and not re.search(r"[.:]\S", text.partition("shop:")[2])
        assert all(one["event"] == "began" for one in news if one["incident"]["vhost"])


def test_the_chat_of_the_manual_lets_the_vhosts_take_turns(tmp_path):
    (tmp_path / "settings").write_text(example("incident-settings"))
    with Broker(tmp_path, "--config", str(tmp_path / "settings")) as broker, contextlib.closing(Web()) as chat:
        fail(Site(broker, "neighbour"), names(150), BREAKER)
        fail(Site(broker, "shop"), ["pay"], BREAKER)
        shell(broker, example("incident-chat").replace("https://chat.example/hooks/token", chat.uri()))
        until(lambda: any(b'"vhost":"shop"' in request.body for request in chat.requests), "the shop waits in line")


def test_the_trash_keeps_what_is_within_a_vhosts_share():
    with Broker(None, "--trash-max-bytes", str((1 + VHOSTS) << 19)) as broker, Site(broker, "shop") as shop:
        def in_trash(site):
            queues = site.get("queues/{}")
            return (sum(queue["trash_messages"] for queue in queues),
                    sum(queue.get("retry_stats", {}).get("trash_lost", 0) for queue in queues))

        fail(shop, ["pay"], NO_RETRY, 100, 1000)
        others = neighbours(broker)
        for _ in range(2):
            for site in others:
                fail(site, names(100 * SCALE), NO_RETRY, 15, 1000)
            until(lambda: all(kept < 1000 and lost for kept, lost in map(in_trash, others)), "the trash is too large")
            assert in_trash(shop) == (100, 0)
            restart(broker)
        shop.delete("queues/{}/pay")
        for site in others:
            site.delete("vhosts/{}")
        fail(shop, ["alone"], NO_RETRY, 250 * (1 + VHOSTS), 1000)
        shop.shows("queues/{}/alone", {"trash_messages": 250 * (1 + VHOSTS)})


def test_the_audit_record_keeps_a_vhosts_entries_also_while_others_come_and_go():
    with Broker(None, "--audit-entries-max", str(40 + 20 * VHOSTS)) as broker, Site(broker, "shop") as shop:
        shop.declare("pay")
        for _ in range(10):
            shop.delete("queues/{}/pay/contents")
        others = neighbours(broker)
        for round_number in range(2):
            for site in others:
                site.declare("q")
                for _ in range(70 * SCALE):
                    site.delete("queues/{}/q/contents")
            for number in range(15):
                Site(broker, f"trial{round_number}-{number}").delete("vhosts/{}")
            assert len(broker.api("audit?vhost=shop&action=purge")["items"]) == 10
            assert len(broker.api("audit?limit=500")["items"]) == 40 + 20 * VHOSTS
            restart(broker)


def test_the_result_of_a_redrive_outlasts_a_neighbours_redrives():
    with Broker() as broker, Site(broker, "shop") as shop, Site(broker, "neighbour") as neighbour:
        for site, count in (shop, 1), (neighbour, 105):
            declare(site, names(count), {})
            for queue in names(count):
                assert site.request("POST", "queues/{}/" + queue + "/redrive", {}).status < 300
        until(lambda: [one["state"] for one in broker.api("redrives") if one["vhost"] == "neighbour"]
              == ["completed"] * 100, "the oldest are not forgotten")
        restart(broker)
        assert [one["vhost"] for one in broker.api("redrives")].count("shop") == 1


def test_a_schedule_that_cannot_publish_is_foreseen_beside_a_thousand_others():
    with Broker() as broker, Site(broker, "shop") as shop, Site(broker, "neighbour") as neighbour:
        yearly = {"cron": "0 0 29 2 *", "exchange": "", "routing_key": "q", "payload": ""}
        for site in shop, neighbour:
            site.declare("q")
        broker.api("definitions", {"schedules": [{"vhost": "neighbour", "name": name, **yearly}
                                                 for name in names(1000)]})
        assert len(neighbour.get("schedules/{}")) == 1000
        shop.put("schedules/{}/s", yearly)
        shop.delete("queues/{}/q")
        assert [(one["kind"], one["vhost"]) for one in broker.api("attention")["items"]] == [("schedule", "shop")]


def test_a_streams_reader_is_in_the_metrics_beside_a_thousand_streams_that_lag_more():
    with Broker() as broker, Site(broker, "shop") as shop, Site(broker, "neighbour") as neighbour:
        reader = {"x-stream-automatic-offset-tracking": True, "x-stream-offset": "first"}
        for site, streams, lag in (shop, ["s"], 1), (neighbour, names(1000), 2):
            declare(site, streams, {"x-queue-type": "stream"})
            client = site.client()
            client.qos(1, 1)
            for stream in streams:
                client.method(1, 60, 20, b"\0\0" + short(stream) * 2 + b"\x08" + table(reader), flush=False)
                for _ in range(lag):
                    client.publish(1, "", stream, b"m", persistent=False)
            client.sync()

        def lags(vhost, lag):
            text = broker.request("GET", "/metrics/per-object").text
            return len(re.findall(rf'^tarrymq_stream_reader_lag{{.*vhost="{vhost}".* {lag}$', text, re.M))

        until(lambda: lags("neighbour", 2) >= 999, "the neighbour's readers do not lag", pause_s=0.2)
        assert lags("shop", 1) == 1


def test_a_neighbours_warnings_hold_back_none_of_another_vhost():
    with Broker(None, "--workers", "1") as broker, Site(broker, "shop") as shop, Site(broker, "neighbour") as neighbour:
        declare(neighbour, names(20), {"x-group-id": "a"})
        declare(shop, ["pay"], {"x-group-id": "a"})
        assert broker.log_count("in vhost 'shop': .*x-group-id") == 1
        assert broker.log_count("in vhost 'neighbour': .*x-group-id") == 8


def test_duplicates_are_found_beside_many_full_caches():
    with Broker(None, *SMALL) as broker, Site(broker, "shop") as shop, Site(broker, "neighbour") as neighbour:
        def send(site, queues, count, limit):
            declare(site, queues, {"x-message-deduplication": True, "x-cache-size": 100000, "x-max-length": limit})
            with contextlib.closing(site.client()) as client:
                for queue in queues:
                    for number in range(count):
                        client.publish(1, "", queue, b"", {"x-deduplication-header": f"{number:2000}"}, False)
                client.sync()

        send(neighbour, names(100), 70, 0)
        broker.logged("is evicting its oldest values")
        for _ in range(2):
            send(shop, ["pay"], 300, 1000)
        shop.holds("pay", 300)


def test_causes_keep_their_names_beside_many_queues_with_causes():
    with Broker(None, *SMALL) as broker, Site(broker, "shop") as shop, Site(broker, "neighbour") as neighbour:
        def causes(site):
            return [one["cause"] for one in site.get("failures/{}")["causes"]]

        def error(number):
            return "error " + "".join(chr(ord("g") + int(digit)) for digit in str(number))

        fail(neighbour, names(100), RETRIES, 40, error=error)
        assert "Other errors" in causes(neighbour)
        fail(shop, ["pay"], RETRIES, 50, error=error)
        assert sorted(causes(shop)) == sorted(map(error, range(50)))


def test_a_consumer_gets_its_prefetch_beside_many_channels_that_acknowledge_nothing():
    with Broker(None, *SMALL) as broker, Site(broker, "shop") as shop, Site(broker, "neighbour") as neighbour:
        neighbour.declare("q", RETRIES)
        neighbour.fill("q", [b""] * 80000)
        client = neighbour.client()
        for channel in range(2, 92):
            client.open(channel)
            client.qos(channel, 800)
            client.consume(channel, "q")
        receive(client, 65536)
        shop.declare("pay", RETRIES)
        worker = shop.consumer("pay")
        for _ in range(5):
            shop.fill("pay", [b""] * 500)
            assert len(receive(worker, 500)) == 500


def test_failed_messages_get_a_history_beside_many_queues_with_histories():
    with Broker(None, *SMALL) as broker, Site(broker, "shop") as shop, Site(broker, "neighbour") as neighbour:
        def without_history(site, queue):
            export = site.request("GET", "messages/{}?format=jsonl&queue=" + queue)
            return sum(not json.loads(line)["attempts"] for line in export.raw.splitlines())

        # A transient queue has its histories in memory, so fewer of them fill the pool.
        fail(neighbour, names(100), RETRIES, 150, error=lambda _: "e" * 200, durable=False)
        fail(shop, ["pay"], RETRIES, 300, error=lambda _: "e" * 200, durable=False)
        assert sum(without_history(neighbour, queue) for queue in ("q0", "q99")) > 0
        assert without_history(shop, "pay") == 0


def test_a_vhost_gets_links_when_a_neighbour_has_all_that_memory_allows():
    with Broker(None, *SMALL) as broker, Site(broker, "shop") as shop, Site(broker, "neighbour") as neighbour:
        with socket.socket() as silent:
            silent.bind(("127.0.0.1", 0))
            uri = f"amqp://127.0.0.1:{silent.getsockname()[1]}"
            broker.api("definitions", {"parameters": [
                {"vhost": "neighbour", "component": "federation-upstream", "name": name,
                 "value": {"uri": uri, "reconnect-delay": 60}} for name in names(1024)]})
            assert neighbour.try_shovel().status == 400
            neighbour.declare("q")
            neighbour.policy(federation_upstream_set="all")
            shop.federate(uri)
            shop.link()
            assert len(neighbour.get("federation-links/{}")) == 1023


def test_a_neighbours_links_give_up_connections():
    with Broker(None, "--connections-max", "40") as broker, Site(broker, "shop") as shop:
        neighbour = Site(broker, "neighbour")

        def running():
            return [one["state"] for one in neighbour.get("shovels/{}")].count("running")

        shop.fill("q", [b"m"])
        for name in names(12):
            neighbour.shovel(name, dest_queue="to")
        until(lambda: running() >= 9 and broker.log_count("no connection is left"), "the neighbour has them all")
        shop.shovel(dest_queue="to")
        shop.holds("to", 1)
        until(lambda: running() >= 5, "the neighbour keeps its share")


def test_links_within_the_broker_leave_connections_for_clients():
    with Broker(None, "--connections-max", "40") as broker, Site(broker, "shop") as shop:
        for name in names(12):
            shop.shovel(name, dest_queue="to")
        until(lambda: [one["state"] for one in shop.get("shovels/{}")].count("running") >= 9, "they have them all")
        broker.logged("no connection is left")
        until(lambda: broker.api("nodes")[0]["sockets_used"] == 18, "only the running shovels are connected")
        with contextlib.ExitStack() as clients:
            for _ in range(4):
                clients.callback(Client(broker.amqp).close)
            with socket.create_connection((broker.host, broker.amqp)):
                broker.logged("connections_max is 40; links hold the other 18")
