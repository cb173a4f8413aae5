"""Checks the Prometheus routes: what public dashboards and alert rules read, what RabbitMQ answers, and the values
after known traffic.

Run it with `tools/test conformance/api/prometheus.py`.
"""
import base64
import contextlib
import fnmatch
import re
import resource
import struct
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pika
import pytest
from harness import ROOT, Broker, Http, cases, check, free_ports, steps, until
from harness.certificates import Authority
from harness.client import Client
from harness.wire import short
from prometheus_client.parser import text_string_to_metric_families
from sources import skip_list

pytestmark = pytest.mark.clients

HERE = Path(__file__).resolve().parent
LEFT_OUT = [pattern for pattern, _ in skip_list(HERE.parent / "skips" / "metrics.txt")]
SUMS, EACH, DETAILED = "/metrics", "/metrics/per-object", "/metrics/detailed"
ODD_VHOST = 'a "b" \\c é'


class Sample(NamedTuple):
    name: str
    labels: dict[str, str]
    value: float
    type: str


class Scraper(Http):
    """Keeps one HTTP connection open, as Prometheus does."""

    def __init__(self, port: int) -> None:
        super().__init__(port, keep_alive=True)

    def put(self, path: str, body: Any) -> None:
        status, text = self.request("PUT", path, body)
        check(status in (201, 204), f"PUT {path}: {status} {text}")

    def scrape(self, route: str) -> list[Sample]:
        status, text = self.request("GET", route)
        check(status == 200, f"{route}: {status} {text}")
        headers = re.findall(r"^# TYPE (\S+)", text, re.M)
        check(len(headers) == len(set(headers)), f"{route} has a family twice")
        samples = [Sample(one.name, one.labels, one.value, family.type)
                   for family in text_string_to_metric_families(text) for one in family.samples]
        check(len({(one.name, str(one.labels)) for one in samples}) == len(samples), f"{route} has a series twice")
        return samples

    def expect(self, route: str, wanted: dict[str, float], prefix: str = "rabbitmq_") -> None:
        """Waits until the series that each selector finds add up to its value."""
        def wrong() -> list[str]:
            samples = self.scrape(route)
            found = {selector: total(samples, prefix + selector) for selector in wanted}
            return [f"{name} is {found[name]}, not {value}" for name, value in wanted.items() if found[name] != value]

        until(lambda: not wrong(), lambda: f"{route}: {'; '.join(wrong())}")


def parse_selector(selector: str) -> tuple[str, dict[str, str | None]]:
    """Returns the name and the labels of `name{label, label="value"}`."""
    name, _, labels = selector.partition("{")
    return name, {found[1]: found[2] for found in re.finditer(r'(\w+)(?:="([^"]*)")?', labels)}


def has_label(sample: Sample, label: str, value: str | None) -> bool:
    return label in sample.labels and value in (None, sample.labels[label])


def total(samples: list[Sample], selector: str) -> float | None:
    name, labels = parse_selector(selector)
    values = [one.value for one in samples
              if one.name == name and all(has_label(one, *label) for label in labels.items())]
    return sum(values) if values else None


def detailed(*families: str) -> str:
    return DETAILED + "?" + "&".join("family=" + family for family in families)


def connect(broker: Broker, vhost: str = "/") -> Any:
    return pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", broker.amqp, vhost, heartbeat=0))


@contextlib.contextmanager
def known_traffic(broker: Broker, scraper: Scraper) -> Iterator[None]:
    """Makes the traffic whose figures the checks expect, and keeps its connections open."""
    vhost = "a%20%22b%22%20%5Cc%20%C3%A9"
    scraper.put("/api/vhosts/" + vhost, {})
    scraper.put(f"/api/permissions/{vhost}/guest", {"configure": ".*", "write": ".*", "read": ".*"})
    with connect(broker) as connection, connect(broker, ODD_VHOST) as other:
        tenant = other.channel()
        tenant.queue_declare("other", durable=True, arguments={"x-queue-type": "quorum"})
        tenant.basic_publish("", "other", b"x" * 1001)

        publisher = connection.channel()
        publisher.confirm_delivery()
        publisher.exchange_declare("x")
        for passive in (False, False, True):
            publisher.queue_declare("q", durable=True, passive=passive)
        publisher.queue_bind("q", "x", "key")
        publisher.queue_declare("full", arguments={"x-max-length": 0, "x-overflow": "reject-publish"})
        for _ in range(20):
            publisher.basic_publish("x", "key", b"x" * 100, pika.BasicProperties(delivery_mode=2))
        for mandatory in (False, False, True, True, True):
            with contextlib.suppress(pika.exceptions.UnroutableError):
                publisher.basic_publish("x", "nowhere", b"x" * 101, mandatory=mandatory)
        with contextlib.suppress(pika.exceptions.NackError):
            publisher.basic_publish("", "full", b"")

        consumer = connection.channel()
        consumer.basic_ack(consumer.basic_get("q")[0].delivery_tag)
        for _ in range(2):
            consumer.basic_get("q", auto_ack=True)
        for _ in range(7):
            consumer.basic_get("full")
        consumer.basic_qos(prefetch_count=4)
        consumer.basic_consume("q", lambda *_: None)

        transaction = connection.channel()
        transaction.tx_select()
        for _ in range(3):
            transaction.basic_publish("x", "key", b"x" * 10)
        transaction.tx_commit()
        transaction.basic_publish("x", "key", b"uncommitted")
        transaction.basic_get("q")
        transaction.basic_ack(transaction.basic_get("q")[0].delivery_tag, multiple=True)
        yield


PUBLISHES = {"published_total": 30, "confirmed_total": 25, "unroutable_dropped_total": 2,
             "unroutable_returned_total": 3}
DELIVERIES = {"get_ack_total": 3, "get_total": 2, "get_empty_total": 7, "messages_delivered_ack_total": 4,
              "messages_delivered_total": 0, "messages_redelivered_total": 0, "messages_acked_total": 1}
CHANNEL_COUNTERS = {**{"channel_messages_" + name: value for name, value in PUBLISHES.items()},
                    **{"channel_" + name: value for name, value in DELIVERIES.items()}}
CHANNEL_GAUGES = {"channel_consumers": 1, "channel_messages_unacked": 4, "channel_messages_unconfirmed": 0,
                  "channel_messages_uncommitted": 1, "channel_acks_uncommitted": 2, "consumer_prefetch": 4}
CHURN = {"connections_opened_total": 2, "channels_opened_total": 4, "queues_declared_total": 4,
         "queues_created_total": 3}


def totals_are_right(scraper: Scraper) -> None:
    for route in (SUMS, EACH):
        scraper.expect(route, {
            **CHANNEL_COUNTERS, **CHANNEL_GAUGES, **CHURN,
            **{"queue_" + name: value for name, value in DELIVERIES.items()},
            "connection_channels": 4, "queue_messages_ready": 15, "queue_messages_unacked": 6,
            "exchange_messages_published_total": 30, "queue_exchange_messages_published_total": 24,
            "global_publishers": 3, "global_consumers": 1, "global_messages_received_total": 30,
            "global_messages_received_confirm_total": 26, "global_messages_confirmed_total": 25,
            "global_messages_get_empty_total": 7, "global_messages_acknowledged_total": 1,
            "alarms_file_descriptor_limit": 0,
            'message_size_bytes_bucket{le="100"}': 24, 'message_size_bytes_bucket{le="1000"}': 29,
            'message_size_bytes_bucket{le="10000"}': 30, "message_size_bytes_count": 30,
            "message_size_bytes_sum": 20 * 100 + 5 * 101 + 3 * 10 + 1001})


def families_are_right(scraper: Scraper) -> None:
    families: dict[str, dict[str, float]] = {
        "connection_churn_metrics": {**CHURN},
        "channel_metrics": {**CHANNEL_GAUGES},
        "channel_exchange_metrics": {'channel_messages_published_total{vhost="/"}': 29},
        "channel_queue_metrics": {"channel_" + name: value for name, value in DELIVERIES.items()},
        "connection_metrics": {'connection_channels{vhost="/", user="guest"}': 3},
        "queue_metrics": {'queue_messages_persistent_bytes{queue="other"}': 1001,
                          'queue_consumer_capacity{queue="other"}': 0,
                          'queue_info{queue="other", queue_type="rabbit_quorum_queue"}': 1,
                          'queue_info{queue="q", queue_type="rabbit_classic_queue"}': 1},
        "queue_delivery_metrics": {'queue_get_empty_total{queue="full"}': 7, 'queue_get_total{queue="q"}': 2},
        "queue_exchange_metrics": {'queue_exchange_messages_published_total{queue="q"}': 23},
        "exchange_metrics": {'exchange_messages_published_total{exchange="x"}': 28,
                             'exchange_messages_unroutable_dropped_total{exchange="x"}': 2,
                             'exchange_messages_unroutable_returned_total{exchange="x"}': 3,
                             'exchange_messages_unroutable_dropped_total{exchange=""}': 0},
        "auth_attempt_metrics": {'auth_attempts_total{protocol="amqp091"}': 2},
        "auth_attempt_detailed_metrics": {'auth_attempts_detailed_total{protocol="amqp091", username="guest"}': 2},
    }
    for family, wanted in families.items():
        scraper.expect(detailed(family), wanted, "rabbitmq_detailed_")
    scraper.expect(detailed("exchange_bindings"), {'exchange_bindings{exchange="x", type="direct"}': 1},
                   "rabbitmq_cluster_")


def parameters_select(scraper: Scraper) -> None:
    for route in (DETAILED, detailed("unknown"), detailed("queue_metrics") + "&vhost=unknown"):
        names = {one.name for one in scraper.scrape(route)}
        check(names == {"rabbitmq_build_info", "rabbitmq_identity_info"}, f"{route} has {names}")
    names = {one.name for one in scraper.scrape(detailed("queue_delivery_metrics")) if "detailed" in one.name}
    check(names == {"rabbitmq_detailed_queue_" + name for name in DELIVERIES}, f"the family has {names}")
    for family in ("queue_metrics", "queue_delivery_metrics", "exchange_metrics", "exchange_names", "channel_metrics",
                   "connection_metrics"):
        for query, wanted in (("", {"/", ODD_VHOST}), ("&vhost=%2F&vhost=unknown", {"/"})):
            vhosts = {one.labels["vhost"] for one in scraper.scrape(detailed(family) + query) if "vhost" in one.labels}
            check(vhosts == wanted, f"{family}{query} has the vhosts {vhosts}")


def identity_is_on_every_route(scraper: Scraper) -> None:
    scraper.put("/api/cluster-name", {"name": 'our "shop"\n'})
    for route, endpoint in ((SUMS, "aggregated"), (EACH, "per-object"), (DETAILED, "detailed")):
        [labels] = [one.labels for one in scraper.scrape(route) if one.name == "rabbitmq_identity_info"]
        check((labels["rabbitmq_endpoint"], labels["rabbitmq_cluster"]) == (endpoint, 'our "shop"\n'), labels)


def sections(file: str) -> Iterator[tuple[str, list[str]]]:
    """Yields each route of each heading in a file of metrics/, with the lines below that heading."""
    text = re.sub(r"^#.*", "", (HERE / "metrics" / file).read_text(), flags=re.M)
    for routes, body in re.findall(r"^\[(.*)\]\n([^[]*)", text, re.M):
        for route in routes.split():
            yield route, [line for line in body.splitlines() if line]


def lacking(samples: list[Sample], name: str, labels: dict[str, str | None]) -> set[str]:
    """Returns what the samples lack of a metric and its labels, in the form of skips/metrics.txt."""
    found = [one for one in samples if one.name == name]
    name = name.replace("rabbitmq_detailed_", "rabbitmq_")
    if not found:
        return {name}
    return {f"{name}{{{label}}}" for label, value in labels.items()
            if not any(has_label(one, label, value) for one in found)}


def require_explained(route: str, missing: set[str]) -> None:
    unexplained = sorted(one for one in missing if not any(fnmatch.fnmatchcase(one, pattern) for pattern in LEFT_OUT))
    check(not unexplained, f"{route} lacks {unexplained}")


def public_queries_find_their_series(scraper: Scraper) -> None:
    asked = 0
    for route, selectors in sections("public_queries.txt"):
        samples = scraper.scrape(route)
        require_explained(route, {one for selector in selectors for one in lacking(samples, *parse_selector(selector))})
        asked += len(selectors)
    check(asked > 150, f"found only {asked} selectors")


def answers_are_like_rabbitmq(scraper: Scraper) -> None:
    all_missing = {"erlang_vm_dist_node_state"}
    for route, lines in sections("rabbitmq_answers.txt"):
        samples = scraper.scrape(route)
        types = {one.name: one.type for one in samples}
        missing: set[str] = set()
        for kind, name, *labels in map(str.split, lines):
            check(types.get(name, kind) == kind, f"{route}: {name} is not a {kind}")
            missing |= lacking(samples, name, dict.fromkeys(labels))
        require_explained(route, missing)
        all_missing |= missing
    stale = [pattern for pattern in LEFT_OUT if not fnmatch.filter(all_missing, pattern)]
    check(not stale, f"skips/metrics.txt lists {stale}, which the broker has")


def page_is_right(scraper: Scraper) -> None:
    page = Path(ROOT, "docs", "reference", "metrics.md").read_text()
    section = page.partition("\n## RabbitMQ's dashboards and alert rules")[2]
    offered, _, left_out = section.partition("\n### What is left out")
    unlisted = [pattern for pattern in LEFT_OUT if f"`{pattern}`" not in left_out]
    check(not unlisted, f"metrics.md does not list {unlisted}")
    families = re.findall(r"`(\w+)`", " ".join(re.findall(r"^\| (`[^|]*) \|", offered, re.M)))
    families = [name for name in families if not name.startswith("rabbitmq_")]
    check(len(families) > 20, f"found only the families {families}")
    for family in families:
        check(len(scraper.scrape(detailed(family))) > 2, f"the family {family} is empty")
    names = {one.name.removesuffix("_sum") for route in (SUMS, EACH, detailed(*families))
             for one in scraper.scrape(route)} | {"rabbitmq_endpoint", "rabbitmq_cluster"}
    unknown = [name for name in re.findall(r"`(rabbitmq_[\w*]+)`", offered) if not fnmatch.filter(names, name)]
    check(not unknown, f"metrics.md names {unknown}")


def totals_survive_their_channels(folder: str) -> None:
    # pika rejects its deliveries when it closes, which may cause more of them.
    counters = {name: value for name, value in CHANNEL_COUNTERS.items() if "delivered" not in name}
    with Broker(folder) as broker:
        scraper = Scraper(broker.http)
        with known_traffic(broker, scraper):
            scraper.expect(SUMS, {**CHANNEL_COUNTERS})
        scraper.expect(SUMS, {**counters, **dict.fromkeys(CHANNEL_GAUGES, 0), "connections": 0,
                              "global_publishers": 0, "message_size_bytes_count": 30,
                              "global_messages_received_confirm_total": 26})


def publish_and_close_in_one_write(folder: str) -> None:
    with Broker(folder) as broker:
        client = Client(broker.amqp)
        client.open(2)
        header = struct.pack(">HHQH", 60, 0, 0, 0)
        for channel, closer in ((1, (1, 20, 40)), (2, (0, 10, 50))):
            client.method(channel, 60, 40, b"\0\0" + short("") + short("nowhere") + b"\0", flush=False)
            client.out += struct.pack(">BHI", 2, channel, len(header)) + header + b"\xce"
            client.method(*closer, struct.pack(">H", 200) + short("") + bytes(4))
        Scraper(broker.http).expect(SUMS, {"connections": 0, "channel_messages_published_total": 2,
                                           "channel_messages_unroutable_dropped_total": 2})


def large_and_dropped_messages(folder: str) -> None:
    with Broker(folder, "--large-message-bytes", "262144") as broker, connect(broker) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("q")
        channel.basic_publish("", "q", b"x" * 300_000)
        channel.basic_reject(channel.basic_get("q")[0].delivery_tag, requeue=False)
        rejected = "global_messages_dead_lettered_rejected_total"
        Scraper(broker.http).expect(SUMS, {
            "message_size_bytes_sum": 300_000, 'message_size_bytes_bucket{le="100000"}': 0,
            rejected + '{dead_letter_strategy="disabled"}': 1, rejected + '{dead_letter_strategy="at_most_once"}': 0})


def login_names_are_text_and_private(folder: str) -> None:
    [port] = free_ports(1)
    with Broker(folder, "--metrics-port", str(port), "--login-failure-delay-ms", "0") as broker:
        login = "Basic " + base64.b64encode(b'a"\xff:wrong').decode()
        broker.request("GET", "/api/overview", headers={"Authorization": login})
        route = detailed("auth_attempt_detailed_metrics")
        names = {one.labels.get("username") for one in Scraper(broker.http).scrape(route)}
        check('a"\\xff' in names, f"the user names are {names}")
        check(len(Scraper(port).scrape(route)) == 2, "metrics_port shows who tried to log in")


def descriptor_alarm(folder: str) -> None:
    alarm = "alarms_file_descriptor_limit"
    with Broker(folder, "--connections-max", "1") as broker, connect(broker):
        scraper = Scraper(broker.http)
        scraper.expect(SUMS, {alarm: 0, "process_open_tcp_sockets": 1, "process_max_tcp_sockets": 1})
        limits = resource.prlimit(broker.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(broker.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        scraper.expect(SUMS, {alarm: 1, "process_open_fds": 3, "process_max_fds": 3})
        resource.prlimit(broker.pid, resource.RLIMIT_NOFILE, limits)
        scraper.expect(SUMS, {alarm: 0})


def descriptor_share_alarm(folder: str) -> None:
    broker = Broker(folder, "--workers", "2")
    broker.limits[resource.RLIMIT_NOFILE] = 256
    with broker:
        scraper = Scraper(broker.http)
        clients = [Client(broker.amqp) for _ in range(119)]
        scraper.expect(SUMS, {"alarms_file_descriptor_limit": 0, "connections": 119, "process_max_tcp_sockets": 120})
        clients.append(Client(broker.amqp))
        scraper.expect(SUMS, {"alarms_file_descriptor_limit": 1})


def held_dead_letters_and_certificates(folder: str) -> None:
    before = time.time()
    certificate, key = Authority(folder).sign("server", "localhost", days=10)
    [port] = free_ports(1)
    with Broker(folder, "--amqps-port", str(port), "--tls-cert", certificate, "--tls-key", key) as broker:
        scraper = Scraper(broker.http)
        expiry = total(scraper.scrape(SUMS), 'tarrymq_tls_certificate_expiry_timestamp_seconds{protocol="amqp/ssl"}')
        check(expiry and before - 1 <= expiry - 10 * 86400 <= time.time(), f"the certificate expires at {expiry}")
        with connect(broker) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("q", durable=True, arguments={
                "x-queue-type": "quorum", "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "missing",
                "x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"})
            channel.basic_publish("", "q", b"m")
            channel.basic_reject(channel.basic_get("q")[0].delivery_tag, requeue=False)
            scraper.expect(EACH, {'queue_messages_dead_lettering{queue="q"}': 1}, "tarrymq_")


@pytest.fixture(scope="module")
def busy_broker() -> Iterator[Broker]:
    with Broker() as broker, known_traffic(broker, Scraper(broker.http)):
        yield broker


@steps([
    ("the totals are those of the traffic", totals_are_right),
    ("the detailed families have the values of each object", families_are_right),
    ("family and vhost select what is detailed", parameters_select),
    ("every route names the cluster and itself", identity_is_on_every_route),
    ("public dashboards and alert rules find their series", public_queries_find_their_series),
    ("names, types and labels are RabbitMQ's", answers_are_like_rabbitmq),
    ("metrics.md says what there is and what is left out", page_is_right),
])
def test_with_known_traffic(case, busy_broker):
    with contextlib.closing(Scraper(busy_broker.http)) as scraper:
        case(scraper)


@cases([
    ("the totals include closed channels", totals_survive_their_channels),
    ("a publish that arrives together with a close is counted", publish_and_close_in_one_write),
    ("bodies in files and dropped messages are counted", large_and_dropped_messages),
    ("tried user names are valid text and need a login", login_names_are_text_and_private),
    ("held dead letters and the certificate's expiry are shown", held_dead_letters_and_certificates),
    ("the descriptor alarm is on while no descriptor is left", descriptor_alarm),
    ("the descriptor alarm is on when the clients' share is used up", descriptor_share_alarm),
])
def test(case, folder):
    case(folder)
