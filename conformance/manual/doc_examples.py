"""Runs the README's worker and the examples on retries, flow, dead letters, streams, links and migration, as written.

own_word.py and retry_rules.py run the remaining examples. This script also checks the index of the pages and
the installed links. Run it with `tools/test conformance/manual/doc_examples.py`.
"""
import contextlib
import glob
import json
import os
import re
import subprocess
import sys
from typing import Any, Iterator

import pika
import pytest
from examples import PAGES, example, pages, redirected, shell
from harness import BUILD, DEADLINE_S, ROOT, Broker, Process, cases, check, need, skip, until

HOUR_MS = 3600000
# These pages also have blocks for package managers, Kubernetes or etcd, or blocks that a test finds by itself.
NEED_OTHER_SOFTWARE = tuple(f"docs/{name}.md" for name in (
    "etcd", "install", "kubernetes", "monitoring", "oauth", "reference/clustering", "reference/definitions",
    "reference/http-api", "reference/operations"))
TO_FAILED: dict[str, Any] = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "failed-messages"}


class Session:
    """A broker and a channel in confirm mode."""

    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.connection = self.connect()
        self.channel = self.connection.channel()
        self.channel.confirm_delivery()

    def connect(self) -> Any:
        return pika.BlockingConnection(pika.URLParameters(self.broker.url + "?heartbeat=0"))

    def python(self, code: str) -> None:
        exec(code, {"channel": self.channel})

    def shell(self, code: str) -> str:
        return shell(self.broker, code)

    def api(self, path: str) -> Any:
        return self.broker.api(path)

    def expect(self, queue: str, **figures: int) -> None:
        until(lambda: figures.items() <= self.api(f"queues/%2F/{queue}").items(), f"{queue} has {figures}")

    def ready(self, queue: str) -> int:
        return self.channel.queue_declare(queue, passive=True).method.message_count

    def publish(self, queue: str, body: str, headers: dict[str, Any] | None = None) -> None:
        self.channel.basic_publish("", queue, body.encode(), pika.BasicProperties(delivery_mode=2, headers=headers))

    def fail(self, queue: str, body: str, settlement: dict[str, Any], headers: dict[str, Any] | None = None) -> None:
        """Publishes a message to a queue with nothing ready, takes it and settles it through amq.retry."""
        self.publish(queue, body, headers)
        tag = until(lambda: self.channel.basic_get(queue)[0], f"a message in {queue}").delivery_tag
        self.channel.basic_publish("amq.retry", str(tag), b"", pika.BasicProperties(headers=settlement))

    def orders_with_waiting_messages(self) -> None:
        self.python(example("queue").replace("refunds", "orders"))
        for body, error, tenant in (("a", "read timeout", "t2"), ("b", "no account", "t1"), ("c", "no stock", "t2")):
            self.fail("orders", body, {"x-retry-delay": HOUR_MS, "x-retry-error": error}, {"tenant": tenant})


def the_worker_of_the_readme(s: Session) -> None:
    s.shell(example("worker-protect").replace("build/release/", ""))
    expected = example("worker-output").splitlines()
    worker = Process(os.path.join(s.broker.dir, "worker.log"))
    worker.spawn([sys.executable, "-u", "-c", redirected(s.broker, example("worker"))])
    try:
        worker.logged("\n", len(expected))
        for line, wanted in zip(worker.log().splitlines(), expected):
            seconds, _, text = line.partition(" s ")
            wanted_seconds, _, wanted_text = wanted.partition(" s ")
            check(text == wanted_text, f"the worker printed {line!r}, and the README has {wanted!r}")
            # A slow machine may be later than the README, but a retry is never earlier than its jitter allows.
            check(float(seconds) >= round(0.8 * float(wanted_seconds)), f"{line!r} is earlier than {wanted!r}")
        s.expect("shop.charges", messages=0, messages_delayed=0)
        check(s.ready("failed-messages") == 0, "the message was dead-lettered")
    finally:
        worker.end()


def the_five_situations(s: Session) -> None:
    """The program asserts its results. It forks, so it gets a process of its own."""
    arguments = map(repr, [{"x-group-by": "header:key", "x-group-order": "keep"}, {"x-group-by": "header:key"},
                           {"x-breaker-failures": 5}, {"x-isolate-suspects": True},
                           {"x-rate-limit": "10/s", "x-group-by": "header:key", "x-group-rate": "2/s"}])
    program = os.path.join(ROOT, "conformance", "support", "flow_situations.py")
    done = subprocess.run([sys.executable, program, s.broker.url, *arguments], capture_output=True, text=True,
                          timeout=5 * DEADLINE_S)
    check(done.returncode == 0 and not done.stderr, done.stderr[-2000:])
    for queue in ("events", "payments", "images", "calls"):
        s.expect(queue, messages=0, messages_delayed=0)
    check("large" in s.shell(example("flow-groups")), "the listing lacks the large tenant")
    group = s.api("queues/%2F/exports/group?key=large")
    check((group["ready"], group["exception"]["limit"]) == (0, 2), f"the group is {group}")
    check("The bank is being upgraded" in s.shell(example("flow-pause")), "the note is not shown")
    check(not s.api("queues/%2F/payments/flow")["paused"], "the queue is still paused")


def halted_groups_and_a_rule_with_flow_settings(s: Session) -> None:
    s.channel.queue_declare("order-events", arguments={"x-delayed-retry-min": 1, "x-group-by": "header:key",
                                                       "x-group-order": "strict"})
    for key in ("order 17", "order 18"):
        s.fail("order-events", key, {"x-retry-permanent": True}, {"key": key})
    check("order 18" in s.shell(example("flow-halted")), "the listing lacks a halted group")
    s.expect("order-events", messages_ready=1, groups_halted=1)

    s.channel.queue_declare("shop.mails", durable=True)
    s.shell(r"""
        tarrymqctl protect '^shop\.' --group-by header:order --group-order keep
        tarrymqctl flow_set shop.mails --rate-limit 10/s
    """)
    sources = s.api("queues/%2F/shop.mails/flow")["sources"]
    check([sources[key] for key in ("group_order", "breaker_failures", "rate")] == ["rule", "rule", "override"],
          f"the sources are {sources}")


def override_commands(s: Session) -> None:
    s.python(example("queue").replace("refunds", "orders"))
    commands = ("retry_set orders --min 1s --limit 3", "retry orders", "retry_clear orders")
    for command, override in zip(commands, [{"min": 1000, "limit": 3}] * 2 + [{}], strict=True):
        s.shell("tarrymqctl " + command)
        check(s.api("queues/%2F/orders/retry")["override"] == override, f"the override after {command}")


def waiting_messages_by_command(s: Session) -> None:
    s.orders_with_waiting_messages()
    shown = s.shell(r"""
        tarrymqctl list_messages --queue orders --state waiting
        tarrymqctl retry_messages --queue orders --state waiting --error timeout
        tarrymqctl dead_letter_messages --queue orders --header tenant --value t1
        tarrymqctl drop_messages --queue orders --state waiting
    """)
    check("no stock" in shown, "the listing lacks an error text")
    s.expect("orders", messages_ready=1, messages_delayed=0)
    s.expect("failed-messages", messages_ready=1)
    bodies = [s.channel.basic_get(queue)[2] for queue in ("orders", "failed-messages")]
    check(bodies == [b"a", b"b"], f"the filters chose {bodies}")


def waiting_messages_over_http(s: Session) -> None:
    s.orders_with_waiting_messages()
    curl = "curl -sf -u guest:guest localhost:15672/api/queues/%2F/orders/delayed"
    page = json.loads(s.shell(curl + "'?page=1&page_size=100'"))
    outcome = json.loads(s.shell(curl + """/redeliver -d '{"filter": {"error": "timeout"}}'"""))
    check([item["payload"] for item in page["items"]] == ["a", "b", "c"], f"the page is {page}")
    check(outcome == {"affected": 1}, f"the outcome is {outcome}")


def finding_out_why_messages_fail(s: Session) -> None:
    s.orders_with_waiting_messages()
    s.fail("orders", "order 4711", {"x-retry-permanent": True, "x-retry-error": "bad checksum"})
    until(lambda: s.api("queues/%2F/orders")["retry_stats"]["dead_lettered"], "the dead letter is counted")
    commands = example("diagnosis").splitlines() + example("finding").splitlines()
    parts = ("bad checksum", "read timeout", "bad checksum", "failed-messages")
    for command, part in zip(commands, parts, strict=True):
        check(part in s.shell(command), f"{command} does not show {part!r}")
    s.expect("failed-messages", messages_ready=1)


def crash_loop(s: Session, queue: str, prefetch: int, count: int) -> int:
    """Restarts a worker that dies on the message "bad" until all messages are settled. Returns how often it died."""
    crashes = handled = 0

    def left() -> int:
        return count - handled - s.ready("failed-messages")

    def worker_finishes() -> bool:
        nonlocal crashes
        with s.connect() as connection:
            channel = connection.channel()
            channel.basic_qos(prefetch_count=prefetch)
            inbox: list[tuple[int, bytes]] = []
            channel.basic_consume(queue, lambda _, method, __, body: inbox.append((method.delivery_tag, body)))

            def work() -> str | None:
                nonlocal handled
                if left() == 0:
                    return "finished"
                connection.process_data_events(0 if inbox else 0.01)
                if inbox and inbox[0][1] != b"bad":
                    channel.basic_ack(inbox.pop(0)[0])
                    handled += 1
                elif len(inbox) == prefetch:  # Dying only with a full prefetch makes the result independent of speed.
                    return "died"
                return None

            if until(work, lambda: f"{left()} messages are left", pause_s=0) == "finished":
                return True
            crashes += 1
            # An error closes the channel at once. An orderly close would make pika cancel and reject first.
            with contextlib.suppress(pika.exceptions.ChannelClosedByBroker):
                channel.queue_declare("missing", passive=True)
        return False

    until(worker_finishes, lambda: f"{left()} messages are left after {crashes} crashes", pause_s=0)
    return crashes


def crash_loops(s: Session) -> None:
    s.channel.queue_declare("failed-messages", durable=True)
    rows = (("Not set", 1, 4, 0), ("Not set", 10, 4, 9), ("all", 1, 4, 0), ("all", 10, 4, 9))
    for kind, prefetch, crashes, healthy in rows:
        queue = f"{kind} {prefetch}"
        arguments: dict[str, Any] = {"x-delayed-retry-min": 50, "x-delivery-limit": 3, **TO_FAILED}
        if kind != "Not set":
            arguments["x-delayed-retry-type"] = kind
        s.channel.queue_declare(queue, durable=True, arguments=arguments)
        for body in ["bad"] + ["good"] * 29:
            s.publish(queue, body)
        seen = crash_loop(s, queue, prefetch, 30), s.channel.queue_purge("failed-messages").method.message_count
        check(seen == (crashes, healthy + 1), f"{queue}: crashes and dead letters are {seen}")


def dead_lettering_by_argument_and_policy(s: Session) -> None:
    s.channel.queue_declare("failed-messages", durable=True)
    s.channel.queue_declare("invoices", durable=True, arguments=TO_FAILED)
    s.channel.queue_declare("reports", durable=True)
    s.shell(r"""
        tarrymqctl set_policy dead-letters '^reports' --apply-to queues \
            '{"dead-letter-exchange": "", "dead-letter-routing-key": "failed-messages"}'
    """)
    for count, queue in enumerate(("invoices", "reports"), 1):
        s.fail(queue, "m", {"x-retry-permanent": True})
        s.expect("failed-messages", messages_ready=count)
    letters = json.loads(s.shell("tarrymqctl --format json get failed-messages --count 10"))
    origins = [letter["properties"]["headers"]["x-death"][0]["queue"] for letter in letters]
    check(origins == ["invoices", "reports"], f"the letters come from {origins}")


def redrives(s: Session) -> None:
    s.channel.queue_declare("failed-messages", durable=True)
    s.channel.queue_declare("invoices", durable=True, arguments=TO_FAILED)
    s.channel.queue_declare("orders", durable=True, arguments={"x-delivery-limit": 0, **TO_FAILED})
    redrive = "tarrymqctl redrive failed-messages --rate 100"
    for commands in (example("redrive-commands"), f"{redrive} --dry-run; {redrive} --wait; tarrymqctl list_redrives"):
        s.fail("invoices", "a bad input", {"x-retry-permanent": True})
        s.fail("orders", "over the limit", {})
        s.expect("failed-messages", messages_ready=2)
        s.shell(commands)
        s.expect("failed-messages", messages=0)
        for queue in "orders", "invoices":
            s.expect(queue, messages_ready=1)
            s.channel.queue_purge(queue)
    s.fail("invoices", "rejected", {"x-retry-permanent": True})
    s.expect("failed-messages", messages_ready=1)
    s.shell(r"""
        curl -sf -u guest:guest localhost:15672/api/queues/%2F/failed-messages/redrive \
            -d '{"filter": {"queue": "invoices"}, "rate": 100}'
        curl -sf -u guest:guest localhost:15672/api/redrives
    """)
    s.expect("invoices", messages_ready=1)
    s.expect("failed-messages", messages=0)


def trash(s: Session) -> None:
    s.channel.queue_declare("invoices", durable=True)
    s.fail("invoices", "rejected", {"x-retry-permanent": True})
    s.expect("invoices", trash_messages=1)
    s.shell(example("trash"))
    s.expect("invoices", messages_ready=1, trash_messages=0)
    s.channel.queue_declare("scratch", durable=True, arguments={"x-delayed-retry-min": 1000})
    s.publish("scratch", "purged")
    s.channel.queue_purge("scratch")
    s.publish("scratch", "erased")
    s.shell(example("erase"))
    check(s.api("messages?queue=scratch&state=any")["items"] == [], "the trash has erased messages")


def migration(s: Session) -> None:
    s.python(example("queue").replace("refunds", "orders"))
    for queue in ("orders.retry.30s", "orders.retry.5m"):
        s.channel.queue_declare(queue, durable=True)
    s.publish("orders.retry.5m", "old", {"x-retry-count": 3})
    s.shell(example("migrate"))
    s.expect("orders.retry.5m", messages=0)
    s.shell(example("add-waiting"))
    waiting = [(item["payload"], item["delivery_count"]) for item in s.api("queues/%2F/orders/delayed")["items"]]
    check(waiting == [("old", 3), ("order 4711", 2)], f"{waiting} are waiting")


def streams(s: Session) -> None:
    s.python(redirected(s.broker, example("stream")))
    s.python(example("named-reader"))
    s.python(example("fed-queue"))
    s.shell(example("fed-queue-retries") + example("stream-archive"))

    def places() -> list[tuple[str, int]]:
        s.connection.process_data_events()
        return [(reader["name"], reader["offset"]) for reader in s.api("queues/%2F/events/readers")]
    until(lambda: places() == [("billing", 1), ("reports", 1)], "the reader and the queue have had the message")
    tag = until(lambda: s.channel.basic_get("billing")[0], "the message in the fed queue").delivery_tag
    failure = pika.BasicProperties(headers={"x-retry-permanent": True, "x-retry-error": "read timeout"})
    s.channel.basic_publish("amq.retry", str(tag), b"", failure)
    s.expect("failures", messages=1)
    check("order 4711" in s.shell(example("replay")), "read_stream does not show the message")
    s.expect("billing", messages_ready=1)
    s.shell("tarrymqctl replay failures --from 1d --error timeout")
    s.expect("billing", messages_ready=2)


def links(s: Session) -> None:
    s.channel.queue_declare("orders", durable=True)
    s.publish("orders", "old")
    s.shell(example("shovel"))
    until(lambda: s.api("shovels")[0]["state"] == "running", "the shovel has declared its target")
    s.expect("old-orders", messages_ready=1)
    s.shell(example("federation"))
    until(lambda: [link["status"] for link in s.api("federation-links")] == ["running"], "the federation link runs")


@pytest.mark.core
def test_every_example_is_tested() -> None:
    scripts = ""
    for name in glob.glob("conformance/*/*.py", root_dir=ROOT) + glob.glob("tests/*/*.py", root_dir=ROOT):
        with open(os.path.join(ROOT, name), encoding="utf-8") as script:
            scripts += script.read()
    # framework_pages.py computes the names of the frameworks' blocks, and operator_docs.py runs those without a name.
    for page in (one for one in PAGES if not one.startswith(("docs/frameworks/", *NEED_OTHER_SOFTWARE))):
        for line_before in re.findall(r"^(.*)\n```(?!mermaid)\w+$", pages((page,)), re.M):
            marker = re.fullmatch(r"<!-- example(?:: (\S+))? -->", line_before)
            check(marker and (not marker[1] or f'"{marker[1]}"' in scripts),
                  f"no test runs the block after {line_before!r} in {page}")


@pytest.mark.core
def test_the_index_lists_every_page() -> None:
    check("(docs/README.md)" in pages(("README.md",)), "the README does not lead to the index")
    index = pages(("docs/README.md",))
    names = glob.glob("**/*.md", root_dir=os.path.join(ROOT, "docs"), recursive=True)
    missing = [name for name in names if name != "README.md" and f"({name})" not in index]
    check(not missing, f"the index lacks {missing}")


@pytest.mark.core
def test_installed_links_work(folder: str) -> None:
    if not os.path.exists(os.path.join(BUILD, "cmake_install.cmake")):
        skip("the broker is not in a build directory")
    subprocess.run(["cmake", "--install", BUILD, "--component", "docs", "--prefix", folder], check=True,
                   stdout=subprocess.DEVNULL, timeout=DEADLINE_S)
    installed = os.path.join(folder, "share", "doc", "tarrymq")
    check(os.path.exists(os.path.join(installed, "docs", "retries.md")), "the pages are not installed")
    done = subprocess.run([os.path.join(ROOT, "tools", "check_style"), installed], capture_output=True, text=True)
    check(done.returncode == 0, done.stdout + done.stderr)


@pytest.fixture
def session(broker: Broker) -> Iterator[Session]:
    s = Session(broker.start())
    with s.connection:
        yield s
    check(broker.stop() == 0, "the broker did not stop cleanly")


@pytest.mark.core
@cases([
    the_worker_of_the_readme, override_commands, waiting_messages_by_command, finding_out_why_messages_fail,
    crash_loops, dead_lettering_by_argument_and_policy, the_five_situations,
    halted_groups_and_a_rule_with_flow_settings, streams,
])
def test(case, session):
    case(session)


@pytest.mark.clients
@cases([waiting_messages_over_http, redrives, trash, links, migration])
def test_with_curl(case, session):
    need("curl")
    case(session)
