"""Checks the pages of the manual against the programs.

The manual is the promise to users. So the commands, flags, settings, fields, routes, metrics and alerts that the pages
name must exist, and the pages must name each command, flag, setting, route and metric that exists. This also runs the
code blocks that follow these markers, on a new broker for each page (support/operator_site.py):

    <!-- example -->          A shell script that must succeed. Those of a page run in their order.
    <!-- example: start -->   A shell script whose last line starts a broker, or a configuration file. The broker must
                              become ready. A directly following `client` block runs against it.

A block with any other name has a test of its own. Run this script with
`tools/test conformance/manual/operator_docs.py`.
"""
import re
import tempfile
from functools import partial
from pathlib import Path

import pytest
from harness import ROOT, cases, check, need, until
from operator_site import Example, Site, running_site

pytestmark = pytest.mark.clients

DOCS = Path(ROOT, "docs")
# The pages for developers, on frameworks and on benchmarks are full of the names of other software.
PAGES = {str(page.relative_to(DOCS).with_suffix("")): page.read_text()
         for page in sorted([*DOCS.glob("*.md"), *DOCS.glob("reference/*.md")])
         if page.stem not in ("frameworks", "performance")}
RULES = Path(ROOT, "config", "prometheus-alerts.yml").read_text()
RULE_TESTS = Path(ROOT, "tests", "alerts", "prometheus-alerts-test.yml").read_text()
# Names that the programs do not print in the state that Site creates, or that belong to other software.
UNDO_AND_CANCEL = """tarrymqctl declare_queue undone; tarrymqctl retry_set undone --min 1h
tarrymqctl publish undone first; tarrymqctl purge_queue undone
for body in second third; do tarrymqctl publish undone $body; done
id=$(tarrymqctl --format json redrive undone --target grouped --rate 1/h | jq .id)
tarrymqctl cancel_redrive $id; tarrymqctl --format json audit"""
OTHER_NAMES = {
    "failed_share", "lost_share", "wait_ms", "work_ms",   # Only a queue that has had work shows these.
    "ack_requeue_false", "ack_requeue_true", "reject_requeue_false", "reject_requeue_true", "delay_ms",
    "delivery_count_max", "delivery_count_min", "standing_by",   # An upgrade step names them.
    "due_after", "etcd_member", "user_id", "key_base64",
    "garbage_collection", "messages_ram", "rule_files", "set_timestamp",
    "https_proxy", "resource_access", "offline_access", "update_secret", "authorization_details",
    "auth_time", "extra_scope",
    # These four are RabbitMQ's.
    "consumer_timeout", "quorum_queue", "consumer_cancel_notify", "rabbitmq_policy",
    "cause_id", "dead_letters", "no_consumer", "no_stream", "feed_stopped", "no_target",
    "no_key", "failures_seen", "changes_truncated", "completed_by_protect",
    "with_own_dead_letter_exchange", "queue_names_with_own_dead_letter_exchange",
    "confirm_p50_us", "confirm_p99_us", "lag_p99_ms", "wait_p1_ms", "wait_p99_ms", "read_bytes_each",
    "apply_to", "classic_queues", "quorum_queues", "work_queues", "lavinmq_version", "error_queue",
    "close_breakers", "connection_name", "dead_letter", "dead_lettering", "finish_upgrade", "hand_over",
    "auth_mechanism", "auth_time", "connection_timeout", "extra_scope", "http_proxy", "no_proxy", "reply_to",
    "server_name_indication", "uri_path", "verify_none", "basic_nack", "basic_publish", "test_orders", "to_s",
}
ETCD_FLAGS = {"--config-file", "--trusted-ca-file"}
REMOVED_FLAGS = {"--delayed-retry-min", "--delivery-limit"}   # An upgrade step names them.
ADD_LINKS = """tarrymqctl add_shovel s --src-exchange amq.topic --src-exchange-key a --dest-queue b
tarrymqctl add_shovel t --src-queue b --dest-exchange amq.direct --dest-exchange-key c
tarrymqctl add_federation_upstream u amqp://guest:guest@127.0.0.1:5672 --queue orders
tarrymqctl set_policy f '^failed' '{"federation-upstream": "u"}'"""
ADD_STREAM = """tarrymqctl declare_queue kept --type stream; tarrymqctl publish kept m
tarrymqctl move_reader kept r first"""
MARKER = r"^<!-- example(?:: (start|client))? -->\n"


# -- Examples

def examples(page: str) -> list[Example]:
    found = re.findall(MARKER + r"```(sh|toml)\n(.*?)^```$", PAGES[page], re.M | re.S)
    check(len(found) == len(re.findall(MARKER, PAGES[page], re.M)), f"{page}.md has a marker without a code block")
    return [Example(*one) for one in found]


def examples_work(page: str) -> None:
    need("curl")
    blocks = examples(page)
    scripts = [one for one in blocks if not one.name]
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
    """The lines of a page's code blocks other than programs, and its code spans."""
    parts = text.split("```")
    lines = [line for block in parts[1::2] if not block.startswith("python") for line in block.splitlines()[1:]]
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
    calls = re.findall(r"\btarrymqctl(?: --(?:yes|quiet)| (?:--\S+|-p) \S+)* ([a-z_]+)", "\n".join(CODE))
    require_known("unknown commands", set(calls), commands)
    listed = set(re.findall(r"\w+", " ".join(code_of(PAGES["reference/command-line"]))))
    require_known("commands that command-line.md lacks", commands, listed)


def flags_exist(site: Site) -> None:
    calls = ["tarrymq", "tarrymq-dump", "tarrymqperf", "tarrymqperf retry", "tarrymqperf backlog"]
    calls += ["tarrymqctl " + command for command in commands_of(site) if any(command in piece for piece in CODE)]
    calls += ["tarrymqctl cluster await-in-sync", "tarrymqctl cluster recover"]
    helps = site.shell("\n".join(call + " --help" for call in calls) + "\ntarrymqctl help")
    ours = "\n".join(piece for piece in CODE if piece.startswith(("--", "tarrymq")))
    flag = r"(?<![\w-])--[a-z][a-z-]*"
    require_known("unknown flags", set(re.findall(flag, ours)) - REMOVED_FLAGS,
                  set(re.findall(flag, helps)) | ETCD_FLAGS)


def settings_and_fields_exist(site: Site) -> None:
    """A word with an underscore is a setting, command, field or value, and some output of the programs must have it."""
    site.shell("tarrymqctl retry_set orders --limit 3; tarrymqctl redrive failed-messages --reason none --wait")
    site.broker.api("queues/%2F/grouped", {}, "PUT")
    site.broker.api("queues/%2F/grouped/flow", {"group_by": "routing-key"}, "PUT")
    site.broker.api("queues/%2F/grouped/group?key=a", {"limit": 1}, "PUT")
    output = site.shell("tarrymq --print-config; tarrymqctl help; tarrymqctl list_channels --help")
    output += site.shell(f"cat '{ROOT}'/docker/{{entrypoint,healthcheck,rabbitmqadmin}}")
    output += site.shell("tarrymqctl --format json retry_rule_set trial . --min 1 --dry-run")
    output += site.shell("tarrymqctl --format json protect . --dry-run")
    output += site.shell("tarrymqctl --format json retry_messages --all --dry-run")
    output += site.shell(UNDO_AND_CANCEL)
    output += site.broker.request("DELETE", "/api/dry-run/queues/%2F/undone/contents").text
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
    left_out = [piece for piece in code_of(PAGES["reference/http-api"].partition("## What is left out")[2])
                if piece[0] == "/"]
    check(left_out, "found no routes that are left out")
    for path in left_out:
        check(site.get(path)[0] == 404, path + " is described as left out")


def metrics_exist(site: Site) -> None:
    named = set(re.findall(r"\b(?:tarrymq_(?!cluster_)[a-z]|rabbitmq_(?!version|policy))[a-z_]+",
                           "\n".join([*CODE, RULES])))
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


def everything_is_named(site: Site) -> None:
    """The metrics under RabbitMQ's names follow its manual, and prometheus.py checks them."""
    manual = "".join(page.read_text() for page in DOCS.glob("**/*.md") if "internals" not in page.parts)
    words = set(re.findall(r"[\w-]+", manual))
    settings = set(re.findall(r"^(\w+) = ", site.shell("tarrymq --print-config"), re.M))
    require_known("settings that the manual lacks", settings, words)

    calls = ["tarrymq", "tarrymq-dump", "tarrymqperf", "tarrymqctl"]
    calls += ["tarrymqctl " + command for command in commands_of(site) - {"help"}]
    calls += ["tarrymqctl cluster " + command for command in ("hand-over", "await-in-sync", "forget", "recover")]
    declared = re.findall(r"^  (-\S+)", site.shell("\n".join(call + " --help" for call in calls)), re.M)
    flags = set(re.findall(r"--[a-z][a-z0-9-]*", " ".join(declared)))
    require_known("flags that the manual lacks", flags, words | {"--" + name.replace("_", "-") for name in settings})

    def shape(path: str) -> str:
        return re.sub(r"{\w+}", "{}", path)

    routes = {f"{method.upper()} {shape(path)}"
              for path, methods in site.json("/api/openapi.json")["paths"].items() for method in methods}
    named = {f"{method} {shape(path)}" for methods, path in re.findall(r"`((?:[A-Z]+ )+)(/[^ ?`]+)", manual)
             for method in methods.split()}
    with_any_action = {route.removesuffix("drop") + "{}" for route in named if route.endswith("/drop")}
    require_known("routes that the manual lacks", routes, named | with_any_action)

    site.shell(f"{ADD_LINKS}\n{ADD_STREAM}\ntarrymqctl pause_queue orders")
    metrics = site.get("/metrics")[1] + site.get("/metrics/per-object")[1]
    require_known("metrics that the manual lacks", set(re.findall(r"^# TYPE (tarrymq_\w+)", metrics, re.M)), words)


def alerts_are_documented_and_tested() -> None:
    alerts = set(re.findall(r"- alert: (\w+)", RULES))
    check(alerts, "found no alerts")
    for where, found in (("the manual", re.findall(r"^\| `(TarryMQ\w+)`", "".join(PAGES.values()), re.M)),
                         ("the rule tests", re.findall(r'alertname="(\w+)"', RULE_TESTS))):
        check(set(found) == alerts, f"the rules and {where} differ in {sorted(alerts ^ set(found))}")


@cases([
    *((f"the examples of {page}.md work", partial(examples_work, page))
      for page, text in PAGES.items() if re.search(MARKER, text, re.M)),
    ("every alert is documented and has a test", alerts_are_documented_and_tested),
])
def test(case):
    case()


@cases([
    ("the named commands exist, and all commands are named", commands_exist),
    ("the everyday commands work", everyday_commands_work),
    ("the named flags exist", flags_exist),
    ("the named settings, variables and fields exist", settings_and_fields_exist),
    ("the named routes exist, and those that are left out do not", routes_exist),
    ("the metrics of the pages and the alert rules exist", metrics_exist),
    ("the manual names each flag, setting, route and metric", everything_is_named),
])
def test_on_a_site(case):
    with running_site() as site:
        case(site)
