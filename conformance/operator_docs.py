"""Checks the operator's pages under docs/ against the programs.

It runs the code blocks that follow a marker, on a new broker for each page, and checks that the commands, flags,
settings, fields, routes, metrics and alerts that the pages name exist. The markers are:

    <!-- example -->          A shell script that must succeed. Any NAME below, except `start`, also means this.
    <!-- example: start -->   A shell script whose last line starts a broker, or a configuration file. The broker must
                              become ready. A directly following `client` block runs against it.
    <!-- example: NAME -->    A script that a check of its own also uses, or settings that only such a check uses.

The default ports become free ones, the package's paths move into a temporary directory, and a line
`systemctl ACTION tarrymq` acts on the page's broker.

Run it with `tools/test conformance/operator_docs.py`.
"""
import contextlib
import json
import os
import re
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import pika
import pytest
from harness import BUILD, DEADLINE_S, ROOT, Broker, cases, check, free_ports, need, until

pytestmark = pytest.mark.clients

PAGES = {
    Path(name).name: Path(ROOT, "docs", name + ".md").read_text()
    for name in ("install", "sizing", "security", "operations", "monitoring", "on-call", "troubleshooting",
                 "clustering", "reference/settings", "reference/command-line", "reference/http-api",
                 "reference/metrics", "reference/definitions", "reference/compatibility")
}
RULES = Path(ROOT, "config", "prometheus-alerts.yml").read_text()
RULE_TESTS = Path(ROOT, "tests", "alerts", "prometheus-alerts-test.yml").read_text()
# http_tools.py runs the curl lines of http-api.md, and cluster_docs.py the examples of clustering.md.
# tests/crash/quorum_priorities.py runs the one in compatibility.md.
PAGES_WITH_EXAMPLES = ("settings", "security", "command-line", "monitoring", "operations", "on-call",
                       "troubleshooting", "definitions")
# Names that the programs do not print in the state that Site creates, or that belong to other software.
OTHER_NAMES = {
    "failed_share", "lost_share", "wait_ms", "work_ms",   # Only a queue that has had work shows these.
    "ack_requeue_false", "ack_requeue_true", "reject_requeue_false", "reject_requeue_true", "delay_ms",
    "delivery_count_max", "delivery_count_min", "due_after", "etcd_member", "user_id", "key_base64",
    "garbage_collection", "messages_ram", "rule_files", "set_timestamp",
    "https_proxy", "resource_access", "offline_access", "update_secret", "authorization_details",
    "cause_id", "dead_letters", "no_consumer", "no_stream", "feed_stopped", "no_target", "older_rule",
    "due_time", "standing_by", "failures_seen", "completed_by_protect",
    "with_own_dead_letter_exchange", "queue_names_with_own_dead_letter_exchange",
    "confirm_p50_us", "confirm_p99_us", "lag_p99_ms", "wait_p1_ms", "wait_p99_ms", "read_bytes_each",
    "apply_to", "classic_queues", "quorum_queues", "lavinmq_version", "error_queue",
    "close_breakers", "connection_name", "dead_letter", "dead_lettering", "finish_upgrade", "hand_over",
}
ADD_LINKS = """tarrymqctl add_shovel s --src-exchange amq.topic --src-exchange-key a --dest-queue b
tarrymqctl add_shovel t --src-queue b --dest-exchange amq.direct --dest-exchange-key c
tarrymqctl add_federation_upstream u amqp://guest:guest@127.0.0.1:5672 --queue orders
tarrymqctl set_policy f '^failed' '{"federation-upstream": "u"}'"""
ADD_STREAM = """tarrymqctl declare_queue kept --type stream; tarrymqctl publish kept m
tarrymqctl move_reader kept r first"""
SHELL_PRELUDE = """set -euo pipefail
curl() { command curl --fail --silent --show-error --noproxy '*' "$@"; }
"""


class Example(NamedTuple):
    name: str
    language: str
    text: str


def examples(page: str) -> list[Example]:
    found = re.findall(r"^<!-- example(?:: (\w+))? -->\n```(sh|toml)\n(.*?)^```$", PAGES[page], re.M | re.S)
    check(len(found) == PAGES[page].count("<!-- example"), f"{page}.md has a marker without a code block")
    return [Example(*one) for one in found]


def named_example(page: str, name: str) -> str:
    [text] = [one.text for one in examples(page) if one.name == name]
    return text


class Site:
    """A broker in a directory that stands in for a machine with the package installed."""

    def __init__(self, folder: str) -> None:
        self.folder = Path(folder)
        self.log = self.folder / "log" / "tarrymq.log"
        self.log.parent.mkdir()
        (self.folder / "data-backups").mkdir()
        metrics, amqps, https = free_ports(3)
        self.broker = Broker(folder, "--metrics-port", str(metrics), "--log-file", str(self.log))
        self.ports = {"5672": self.broker.amqp, "15672": self.broker.http, "15692": metrics, "5671": amqps,
                      "15671": https}
        self.environment = {name: value for name, value in os.environ.items()
                            if not name.startswith("TARRYMQ") and not name.lower().endswith("_proxy")}
        self.environment.update(
            PATH=BUILD + os.pathsep + os.environ["PATH"],
            TARRYMQCTL_URI=f"http://guest:guest@127.0.0.1:{self.broker.http}",
            TARRYMQ_AMQP_PORT=str(self.broker.amqp), TARRYMQ_HTTP_PORT=str(self.broker.http))

    def fill(self) -> None:
        """Gives `orders` one ready message and one waiting retry, and `failed-messages` one dead letter."""
        with pika.BlockingConnection(pika.URLParameters(self.broker.url)) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("failed-messages", durable=True)
            channel.queue_declare("orders", durable=True, arguments={
                "x-delayed-retry-min": 3_600_000, "x-dead-letter-exchange": "",
                "x-dead-letter-routing-key": "failed-messages"})
            for body, requeue in ((b"dead", False), (b"waiting", True), (b"ready", None)):
                channel.basic_publish("", "orders", body, pika.BasicProperties(delivery_mode=2))
                if requeue is not None:
                    channel.basic_reject(channel.basic_get("orders")[0].delivery_tag, requeue=requeue)
        self.wait_until_filled()

    def wait_until_filled(self) -> None:
        wanted = {"orders": (1, 1), "amq.retry-orders": (1, 0), "failed-messages": (1, 0)}
        until(lambda: wanted == {
            queue["name"]: (queue["messages_ready"], queue["messages_delayed"]) for queue in self.json("/api/queues")},
            f"the queues hold {wanted}")

    def get(self, path: str) -> tuple[int, str]:
        response = self.broker.request("GET", path)
        return response.status, response.text

    def json(self, path: str) -> Any:
        status, text = self.get(path)
        check(status == 200, f"GET {path}: {status} {text}")
        return json.loads(text)

    def localized(self, text: str) -> str:
        text = re.sub(r"\b(?:%s)\b" % "|".join(self.ports), lambda port: str(self.ports[port[0]]), text)
        for theirs, ours in (("0.0.0.0", "127.0.0.1"), ("tarrymq:tarrymq", f"{os.getuid()}:{os.getgid()}"),
                             ("/var/lib/tarrymq", str(self.folder / "data")),
                             ("/var/log/tarrymq", str(self.log.parent))):
            text = re.sub(r"(?<![\d.])" + re.escape(theirs), ours, text)
        return text

    def shell(self, script: str) -> str:
        done = subprocess.run(["bash", "-c", SHELL_PRELUDE + self.localized(script)], cwd=self.folder, text=True,
                              env=self.environment, stdin=subprocess.DEVNULL, capture_output=True, timeout=DEADLINE_S)
        check(done.returncode == 0, f"status {done.returncode}: {done.stderr[-200:]} in: {script}")
        return done.stdout

    def systemctl(self, action: str) -> None:
        check(action in ("start", "stop", "restart", "reload"), "unknown action " + action)
        if action == "reload":
            self.broker.signal(signal.SIGHUP)
        if action in ("stop", "restart"):
            check(self.broker.stop() == 0, "the broker did not stop cleanly")
        if action in ("start", "restart"):
            self.broker.start()

    def run(self, text: str) -> None:
        # Splitting at a pattern with one group puts the actions at the odd positions.
        for position, part in enumerate(re.split(r"^systemctl (\w+) tarrymq$", text, flags=re.M)):
            if position % 2:
                self.systemctl(part)
            elif part.strip():
                self.shell(part)
        # A reader's shell keeps exported variables for the next block.
        for name, value in re.findall(r"^export (\w+)=(.*)$", text, re.M):
            self.environment[name] = self.shell(f'printf %s "{value}"')

    @contextlib.contextmanager
    def started_by(self, example: Example) -> Iterator[None]:
        """Runs the broker that an example starts, in place of the site's own."""
        if example.language == "toml":
            (self.folder / "example.toml").write_text(self.localized(example.text))
            command = "tarrymq --config example.toml"
        else:
            preparation, _, command = example.text.rstrip().rpartition("\n")
            self.shell(preparation)
        # The script ignores its arguments, which are the site's own command.
        self.broker.wrapper = ["bash", "-c", "exec env " + self.localized(command)]
        try:
            self.broker.start(cwd=self.folder, env=self.environment)
            yield
            check(self.broker.stop() == 0, "no clean stop after: " + example.text)
        finally:
            self.broker.end()


@contextlib.contextmanager
def running_site() -> Iterator[Site]:
    with tempfile.TemporaryDirectory(prefix="tarrymq-test-") as folder:
        site = Site(folder)
        with site.broker:
            site.fill()
            yield site


# -- Examples

def examples_work(page: str) -> None:
    need("curl")
    blocks = examples(page)
    check(blocks, "the page has no examples")
    scripts = [one for one in blocks if one.name not in ("start", "client") and one.language != "toml"]
    if scripts:
        with running_site() as site:
            for one in scripts:
                site.run(one.text)
    for position, one in enumerate(blocks):
        if one.name == "start":
            with tempfile.TemporaryDirectory(prefix="tarrymq-test-") as folder, (site := Site(folder)).started_by(one):
                for following in blocks[position + 1 : position + 2]:
                    if following.name == "client":
                        site.run(following.text)


def restore_brings_back_the_backup() -> None:
    with running_site() as site:
        waiting = site.json("/api/queues/%2F/orders/delayed")["items"]
        site.run(named_example("operations", "backup"))
        site.shell("tarrymqctl purge_queue orders; tarrymqctl delete_queue failed-messages\n"
                   "tarrymqctl declare_queue later; tarrymqctl add_user later password")
        site.run(named_example("operations", "restore"))
        site.wait_until_filled()
        check([user["name"] for user in site.json("/api/users")] == ["guest"], "a later user is still there")
        restored = site.json("/api/queues/%2F/orders/delayed")["items"]
        for field in ("id", "payload", "attempt"):
            check([one[field] for one in restored] == [one[field] for one in waiting], f"{waiting} became {restored}")
        for queue, body in (("orders", "ready"), ("failed-messages", "dead")):
            found = json.loads(site.shell(f"tarrymqctl --format json get {queue} --count 10"))
            check([one["payload"] for one in found] == [body], f"{queue} holds {found}")
        replaced = site.shell("tarrymq-dump --definitions /var/lib/tarrymq-backups/replaced")
        check("later" in replaced, "the replaced data is gone")


def rotation_opens_a_new_log(site: Site) -> None:
    site.run(named_example("operations", "rotation"))
    until(lambda: site.log.exists() and site.log.stat().st_size > 0, "the new log has a line")


def everyday_commands_work(site: Site) -> None:
    site.shell(r"""
tarrymqctl status
tarrymqctl declare_queue invoices --arguments '{"x-delayed-retry-min": 500, "x-delivery-limit": 5}'
tarrymqctl declare_exchange topic billing
tarrymqctl bind billing invoices 'invoice.#'
tarrymqctl publish invoice.created '{"id": 1}' --exchange billing --properties '{"delivery_mode": 2}'
tarrymqctl get invoices --count 10
tarrymqctl add_vhost shop
tarrymqctl --vhost shop set_vhost_limits '{"max-connections": 100, "max-queues": 50}'
tarrymqctl --vhost shop set_policy short '^tmp\.' '{"max-length": 1000}' --apply-to queues
tarrymqctl declare_queue history --type stream --arguments '{"x-max-age": "7D"}'
tarrymqctl publish history '{"id": 1}'
tarrymqctl read_stream history --from 2h --count 5
tarrymqctl replay history --from 3h --to 1h --target invoices --dry-run
tarrymqctl move_reader history reports first
tarrymqctl list_readers history
tarrymqctl list_queues name type first_offset next_offset reader_lag
tarrymqctl trim_stream history 1d
tarrymqctl add_shovel to-shop --src-queue invoices --dest-uri amqp:///shop --dest-queue invoices
tarrymqctl pause_shovel to-shop
tarrymqctl list_shovels
tarrymqctl delete_shovel to-shop
tarrymqctl flow_set invoices --group-by header:tenant --group-rate 10/s --breaker-failures 5
tarrymqctl pause_queue invoices --note 'the bank is migrating' --for 30m
tarrymqctl flow invoices
tarrymqctl resume_queue invoices
tarrymqctl group_set invoices t1 --rate '100/m burst 10' --limit 2
tarrymqctl list_groups invoices --state halted
tarrymqctl delayed_redeliver invoices --halted --group t1
tarrymqctl list_queues name retry_enabled retry_rule retry_stats.dead_lettered --name orders --format json
tarrymqctl list_connections name user state
tarrymqctl backup /var/lib/tarrymq-backups/today
tarrymq-dump /var/lib/tarrymq-backups/today
tarrymq-dump /var/lib/tarrymq-backups/today --queue orders --records
tarrymqperf --uri amqp://guest:guest@127.0.0.1:5672/%2F --count 100 retry --rejects 2 --retry-min 50
tarrymqperf --uri amqp://guest:guest@127.0.0.1:5672/%2F backlog --stream --count 1000 --fill-only
tarrymqperf --uri amqp://guest:guest@127.0.0.1:5672/%2F backlog --stream --count 100 \
    --drain-only --offset 500 --consumers 3
""")


# -- Names

def code_of(text: str) -> list[str]:
    """The lines of a page's code blocks, and its code spans."""
    parts = text.split("```")
    lines = [line for block in parts[1::2] for line in block.splitlines()[1:]]
    return lines + [span for prose in parts[::2] for span in re.findall(r"`([^`]+)`", prose)]


# prometheus.py checks the names in this last section of metrics.md, many of which need traffic or do not exist.
RABBITMQ_METRICS = "\n## RabbitMQ's dashboards and alert rules"
# cluster_docs.py checks the fields and metrics in these sections, which only the nodes of a cluster have.
CLUSTER_SECTION = re.compile(r"^### Clusters$.*?(?=^## )", re.M | re.S)
CODE = [piece for text in PAGES.values()
        for piece in code_of(CLUSTER_SECTION.sub("", text.partition(RABBITMQ_METRICS)[0]))]


def require_known(what: str, named: set[str], known: set[str]) -> None:
    check(named, f"found no {what}")
    check(named <= known, f"{what}: {sorted(named - known)}")


def commands_of(site: Site) -> set[str]:
    """The commands of tarrymqctl, without their aliases."""
    return set(re.findall(r"^  ([a-z_]+)(?:, [a-z_]+)*(?:  |$)", site.shell("tarrymqctl help"), re.M))


def commands_exist(site: Site) -> None:
    commands = commands_of(site)
    calls = re.findall(r"\btarrymqctl(?: --\S+ \S+)* ([a-z_]+)", "\n".join(CODE))
    require_known("unknown commands", set(calls), commands)
    listed = set(re.findall(r"\w+", " ".join(code_of(PAGES["command-line"]))))
    require_known("commands that command-line.md lacks", commands, listed)


def flags_exist(site: Site) -> None:
    calls = ["tarrymq", "tarrymq-dump", "tarrymqperf", "tarrymqperf retry", "tarrymqperf backlog"]
    calls += ["tarrymqctl " + command for command in commands_of(site) if any(command in piece for piece in CODE)]
    calls += ["tarrymqctl cluster await-in-sync", "tarrymqctl cluster recover"]
    helps = site.shell("\n".join(call + " --help" for call in calls) + "\ntarrymqctl help")
    ours = "\n".join(piece for piece in CODE if piece.startswith(("--", "tarrymq")))
    flag = r"(?<![\w-])--[a-z][a-z-]*"
    require_known("unknown flags", set(re.findall(flag, ours)), set(re.findall(flag, helps)))


def settings_and_fields_exist(site: Site) -> None:
    """A word with an underscore is a setting, command, field or value, and some output of the programs must have it."""
    site.shell("tarrymqctl retry_set orders --limit 3; tarrymqctl redrive failed-messages --reason none --wait")
    site.broker.api("queues/%2F/grouped", {}, "PUT")
    site.broker.api("queues/%2F/grouped/flow", {"group_by": "routing-key"}, "PUT")
    site.broker.api("queues/%2F/grouped/groups/a", {"limit": 1}, "PUT")
    output = site.shell("tarrymq --print-config; tarrymqctl help; tarrymqctl list_channels --help")
    output += site.shell(f"cat '{ROOT}'/docker/{{entrypoint,healthcheck,rabbitmqadmin}}")
    output += site.shell("tarrymqctl --format json retry_rule_set trial . --min 1 --dry-run")
    output += site.shell("tarrymqctl --format json protect . --dry-run")
    output += site.shell("tarrymqctl --format json retry_messages --all --dry-run")
    site.shell(ADD_LINKS)
    output += site.shell(ADD_STREAM + "; tarrymqctl --format json read_stream kept")
    until(lambda: site.json("/api/federation-links"), "the queue is federated")
    until(lambda: "idle_since" in site.get("/api/queues")[1], "a queue is idle")
    for path in ("/api/openapi.json", "/api/overview", "/api/queues?page=1", "/api/queues/%2F/orders/retry",
                 "/api/queues/%2F/orders/delayed", "/api/redrives", "/api/bindings", "/api/definitions", "/metrics",
                 "/api/queues/%2F/orders/alerts",
                 "/api/queues/%2F/grouped/flow", "/api/failures", "/api/messages", "/api/attention",
                 "/api/shovels", "/api/federation-links", "/api/queues/%2F/kept", "/api/schedule-preview?cron=@daily"):
        output += site.get(path)[1]
    words = {word for piece in CODE for word in re.findall(r"^[a-z]+(?:_[a-z0-9]+)+(?=$|[ .=])", piece)}
    metrics = {word for word in words if word.startswith("tarrymq_")}
    require_known("unknown names", words - metrics, set(re.findall(r"\w+", output)) | OTHER_NAMES)
    settings = re.findall(r"^(\w+) = ", output, re.M)
    variables = {"TARRYMQ_" + name.upper() for name in [*settings, "config", "password", "secret"]}
    require_known("unknown variables", set(re.findall(r"\bTARRYMQ_\w+", "\n".join(CODE))), variables)


def routes_exist(site: Site) -> None:
    described = [(method.upper(), re.sub(r"{\w+}", "[^/]+", path))
                 for path, methods in site.json("/api/openapi.json")["paths"].items() for method in methods]
    route = r"((?:(?:GET|PUT|POST|DELETE) )+)(/[^ ?]+)(?:\?.*)?"
    named = {(method, found[2]) for piece in CODE if (found := re.fullmatch(route, piece))
             for method in found[1].split()}
    check(len(named) > 80, f"found only {len(named)} routes")
    unknown = [(method, path) for method, path in sorted(named)
               if not any(method == known and re.fullmatch(pattern, path) for known, pattern in described)]
    check(not unknown, f"unknown routes: {unknown}")
    left_out = [piece for piece in code_of(PAGES["http-api"].partition("## What is left out")[2]) if piece[0] == "/"]
    check(left_out, "found no routes that are left out")
    for path in left_out:
        check(site.get(path)[0] == 404, path + " is described as left out")


def metrics_exist(site: Site) -> None:
    named = set(re.findall(r"\b(?:tarrymq_(?!cluster_)[a-z]|rabbitmq_(?!version))[a-z_]+", "\n".join([*CODE, RULES])))
    named.remove("tarrymq_tls_certificate_expiry_timestamp_seconds")  # It needs TLS, so prometheus.py checks it.
    # A queue's series of dropped messages appears with its first drop.
    site.shell("tarrymqctl declare_queue drops; tarrymqctl publish drops m; tarrymqctl get drops --mode dead-letter")
    until(lambda: "\ntarrymq_dropped_total{" in site.get("/metrics/per-object")[1], "the drop is counted")
    site.shell("tarrymqctl pause_queue drops")  # Only such a queue has the series of groups, breakers and pauses.
    site.shell(ADD_LINKS)
    site.shell(ADD_STREAM)
    without_sum = {"tarrymq_stream_first_offset", "tarrymq_stream_next_offset", "tarrymq_stream_reader_lag"}
    for path, wanted in (("/metrics", named - without_sum), ("/metrics/per-object", named)):
        samples = set(re.findall(r"^\w+", site.get(path)[1], re.M))
        require_known("metrics that " + path + " lacks", wanted, samples | {s.removesuffix("_bucket") for s in samples})


def alerts_are_documented_and_tested() -> None:
    alerts = set(re.findall(r"- alert: (\w+)", RULES))
    check(alerts, "found no alerts")
    for where, found in (("monitoring.md", re.findall(r"^\| `(TarryMQ\w+)`", PAGES["monitoring"], re.M)),
                         ("the rule tests", re.findall(r'alertname="(\w+)"', RULE_TESTS))):
        check(set(found) == alerts, f"the rules and {where} differ in {sorted(alerts ^ set(found))}")


@cases([
    *((f"the examples of {page}.md work", partial(examples_work, page)) for page in PAGES_WITH_EXAMPLES),
    ("the restore steps bring back what the backup steps saved", restore_brings_back_the_backup),
    ("every alert is documented and has a test", alerts_are_documented_and_tested),
])
def test(case):
    case()


@cases([
    ("the rotation steps open a new log", rotation_opens_a_new_log),
    ("the named commands exist, and all commands are named", commands_exist),
    ("the everyday commands work", everyday_commands_work),
    ("the named flags exist", flags_exist),
    ("the named settings, variables and fields exist", settings_and_fields_exist),
    ("the named routes exist, and those that are left out do not", routes_exist),
    ("the metrics of the pages and the alert rules exist", metrics_exist),
])
def test_on_a_site(case):
    with running_site() as site:
        case(site)
