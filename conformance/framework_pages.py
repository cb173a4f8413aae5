"""Runs the frameworks' pages under docs/: each page's commands and code, exactly as written, with a real worker.

Of the pages whose frameworks cannot be installed, only the commands are run.

    tools/test conformance/framework_pages.py
    tools/test conformance/framework_pages.py::test_celery
"""
import contextlib
import functools
import json
import sys
import textwrap
import time
import uuid
from typing import Any, Callable, Iterator

import pika
import pytest

from examples import example, shell
from framework_rig import WORKERS, Call, Rig
from harness import Broker, cases, check, need, steps
from sources import npm_packages

pytestmark = pytest.mark.clients

DELAYS_S = (0.5, 1, 2)  # The rule has this schedule.
Check = tuple[str, Callable[[Any], None]]


def replaced(text: str, old: str, new: str) -> str:
    check(text.count(old) == 1, f"the program has {old!r} {text.count(old)} times")
    return text.replace(old, new)


def check_schedule(calls: list[Call], count: int) -> None:
    check([call.attempt for call in calls] == list(range(1, count + 1)), f"the calls are {calls}")
    for before, after, delay in zip(calls, calls[1:], DELAYS_S):
        check(after.seconds - before.seconds >= delay, f"attempt {after.attempt} was early: {calls}")


def run_rule_commands(rig: Rig, page: str) -> None:
    """The commands are the same for all frameworks, and the framework's page gives their pattern."""
    shell(rig.broker, example(f"{page}-queues", FRAMEWORK_PAGES) + example("rule", FRAMEWORK_PAGES))


def check_coverage(rig: Rig, work_queues: set[str]) -> None:
    queues = rig.queues()
    for field, value in ("retry_rule", "work"), ("dead_letter_queue", "failed-messages"):
        covered = {name for name, queue in queues.items() if queue.get(field) == value}
        check(covered == work_queues, f"the {field} covers {covered} of {list(queues)}")


class Framework:
    """The checks that every framework gets. They run in order, and each leaves the work queue empty."""
    page: str
    queue = "orders"
    require: Callable[[], object] = staticmethod(lambda: None)  # Skips the case if the framework is missing.

    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.sends_errors = False  # Whether start() makes the change of the section "Sending the error".

    def example(self, name: str) -> str:
        return example(f"{self.page}-{name}", FRAMEWORK_PAGES)

    def program(self, name: str) -> str:
        """Returns a worker's source, which must read the attempt number as the page says."""
        text = (WORKERS / name).read_text()
        check(self.example("attempt") in text, f"{name} does not read the attempt number as the page does")
        return text

    def start(self, with_type: bool = False) -> None:
        raise NotImplementedError

    def send(self, name: str) -> None:
        self.rig.channel.basic_publish("", self.queue, self.body(name).encode(), pika.BasicProperties(delivery_mode=2))

    def body(self, name: str) -> str:
        return name

    def scheduled(self) -> int:
        return self.rig.queues()[self.queue]["retry_stats"]["scheduled"]

    def start_over(self) -> None:
        """Ends the worker and deletes its queue, so that the next worker declares it anew."""
        self.rig.kill_worker()
        self.rig.channel.queue_delete(self.queue)

    def run_to_the_end(self, name: str, calls: int) -> list[Call]:
        self.send(name)
        self.rig.calls(name, calls)
        self.rig.expect(self.queue, messages=0, messages_delayed=0)
        return self.rig.calls(name)

    def check_dead_letter(self, name: str, reason: str) -> None:
        headers, body = self.rig.take("failed-messages")
        death = headers["x-death"][0]
        check(name.encode() in body and (death["queue"], death["reason"]) == (self.queue, reason),
              f"the dead letter is {body!r} with {death}")

    @classmethod
    def checks(cls) -> list[Check]:
        return [
            ("the rule and the policy cover only the work queue of a running worker", cls.set_rule),
            ("retries are counted and never early, and the limit dead-letters", cls.retries),
            *cls.own_checks(),
            ("a worker that sends its errors keeps the schedule, and the broker names the cause", cls.errors),
            ("a killed worker's message is requeued at once and counted, and the worker can declare again", cls.crash),
            ("on a new queue of the type all, a killed worker's message waits", cls.crash_with_type),
        ]

    @classmethod
    def own_checks(cls) -> list[Check]:
        return []

    def set_rule(self) -> None:
        self.start()
        self.rig.expect(self.queue)
        self.run_to_the_end("first", 1)
        run_rule_commands(self.rig, self.page)
        check_coverage(self.rig, {self.queue})

    def retries(self) -> None:
        self.send("flaky")
        check_schedule(self.run_to_the_end("hopeless", 4), 4)
        check_schedule(self.rig.calls("flaky", 3), 3)
        self.check_dead_letter("hopeless", "delivery_limit")
        self.rig.expect("failed-messages", messages=0)

    def errors(self) -> None:
        self.sends_errors = True
        self.start()
        self.sends_errors = False
        check_schedule(self.run_to_the_end("hopeless-with-text", 4), 4)
        self.rig.expect("failed-messages", messages=1)
        row, = self.rig.broker.api("failures")["causes"]
        check("the bank does not answer" in row["cause"], f"the cause is {row}")
        self.check_dead_letter("hopeless-with-text", "delivery_limit")

    def crash(self) -> None:
        scheduled = self.scheduled()
        self.send("stuck")
        self.rig.calls("stuck", 1)
        self.rig.kill_worker()
        self.rig.expect(self.queue, messages_ready=1)
        self.start()
        check([call.attempt for call in self.rig.calls("stuck", 2)] == [1, 2], "the crash was not counted")
        self.rig.expect(self.queue, messages=0)
        check(self.scheduled() == scheduled, "the message was delayed")

    def crash_with_type(self) -> None:
        self.start_over()
        self.start(with_type=True)
        self.rig.expect(self.queue)
        check_coverage(self.rig, {self.queue})
        self.send("stuck-again")
        self.rig.calls("stuck-again", 1)
        killed = time.monotonic()
        self.rig.kill_worker()
        headers, _ = self.rig.take(self.queue)
        check(time.monotonic() - killed >= DELAYS_S[0], "the message came back early")
        check(headers["x-delivery-count"] == 1, f"the headers are {headers}")
        self.rig.until(lambda: self.scheduled() == 1, "the retry is counted")


class Pika(Framework):
    page = "pika"

    def start(self, with_type: bool = False) -> None:
        text = self.example("worker")
        if with_type:
            text = replaced(text, 'channel.queue_declare("orders", durable=True, arguments={"x-max-priority": 5})\n',
                            self.example("type"))
        if self.sends_errors:
            text = "import traceback\n" + replaced(text, " " * 8 + "channel.basic_nack(method.delivery_tag)\n",
                                                   textwrap.indent(self.example("error"), " " * 8))
        self.rig.write("worker.py", text)
        self.rig.start_worker([sys.executable, "worker.py"])


class Amqplib(Framework):
    page = "amqplib"
    require = staticmethod(lambda: npm_packages("npm"))

    def start(self, with_type: bool = False) -> None:
        text = self.example("worker")
        if with_type:
            text = replaced(text, "await channel.assertQueue('orders', {durable: true, maxPriority: 5});\n",
                            self.example("type"))
        if self.sends_errors:
            text = replaced(text, "catch {\n      channel.nack(message);\n    }\n", self.example("error"))
        self.rig.write("worker.js", text)
        self.rig.start_worker(["node", "worker.js"])


class NestGolevelup(Framework):
    page = "nestjs"
    require = staticmethod(lambda: npm_packages("npm"))

    def source(self) -> str:
        return self.program("nestjs_golevelup.js")

    def start(self, with_type: bool = False) -> None:
        text = self.source()
        if with_type:
            text = replaced(text, "queueOptions: {durable: true},\n", self.example("type"))
        self.start_source(self.with_retry(text) + self.example("error") if self.sends_errors else text)

    def with_retry(self, text: str) -> str:
        return replaced(text, "queue: 'orders',", "queue: 'orders', errorHandler: retry,")

    def start_source(self, text: str) -> None:
        self.rig.write("worker.js", text)
        self.rig.start_worker(["node", "worker.js"])

    def body(self, name: str) -> str:
        return json.dumps({"pattern": "order", "data": name})

    @classmethod
    def own_checks(cls) -> list[Check]:
        return [("a request that fails is not requeued", cls.failed_request)]

    def request(self, queue: str) -> None:
        """Sends a request whose handler throws, and checks that it runs once."""
        self.rig.channel.queue_declare("replies")
        body = json.dumps({"pattern": "quote", "data": "hopeless-request", "id": "1"})
        self.rig.channel.basic_publish("", queue, body.encode(),
                                       pika.BasicProperties(reply_to="replies", correlation_id="1"))
        self.rig.calls("hopeless-request", 1)
        self.rig.expect(queue, messages=0, messages_delayed=0)
        check_schedule(self.rig.calls("hopeless-request"), 1)

    def failed_request(self) -> None:
        check(self.example("rpc") in self.source(), "the worker does not have the page's option for requests")
        self.rig.expect("quotes", consumers=1)
        self.request("quotes")


class NestMicroservice(NestGolevelup):
    def source(self, service: str = "") -> str:
        return replaced(self.program("nestjs_microservice.js"), "// EXAMPLES", service or self.example("service"))

    def with_retry(self, text: str) -> str:
        return replaced(text, "error: () => channel.nack(message, false, !message.properties.replyTo),\n",
                        self.example("intercept"))

    @classmethod
    def checks(cls) -> list[Check]:
        return [*super().checks(), ("with the default of noAck, a rule retries nothing", cls.defaults)]

    def failed_request(self) -> None:
        self.request(self.queue)
        self.check_dead_letter("hopeless-request", "rejected")
        _, reply = self.rig.take("replies")
        check("err" in json.loads(reply), f"the reply is {reply!r}")

    def defaults(self) -> None:
        self.start_over()
        creation = self.example("service").partition("app.useGlobalInterceptors")[0]
        self.start_source(self.source(replaced(creation, "noAck: false,", "") + "await app.listen();"))
        self.rig.expect(self.queue)
        check_schedule(self.run_to_the_end("hopeless-by-default", 1), 1)
        check(self.scheduled() == 0, "a retry was scheduled")


class Celery(Framework):
    page = "celery"
    queue = "celery"
    require = staticmethod(lambda: pytest.importorskip("celery"))

    def start(self, with_type: bool = False) -> None:
        setup = self.example("settings") + self.example("class") + "order_base = RequeueOnError\n"
        setup += self.example("error") if self.sends_errors else ""
        self.start_with(setup + (self.example("type") if with_type else ""))

    def start_with(self, setup: str) -> None:
        self.rig.write("tasks.py", replaced(self.program("celery_tasks.py"), "# EXAMPLES", setup))
        self.rig.start_worker([sys.executable, "-m", "celery", "-A", "tasks", "worker", "-c", "3", "--without-mingle",
                               "-Q", "celery,reminders"])

    def send(self, name: str, eta: str | None = None, task: str = "order", queue: str = "celery") -> None:
        """Publishes a task in Celery's message protocol 2."""
        self.publish(queue, json.dumps([[name], {}, {}]), task, eta)

    def publish(self, queue: str, body: str, task: str, eta: str | None = None) -> None:
        self.rig.channel.basic_publish("", queue, body.encode(), pika.BasicProperties(
            content_type="application/json", content_encoding="utf-8", delivery_mode=2,
            headers={"task": task, "id": str(uuid.uuid4()), "eta": eta}))

    def set_rule(self) -> None:
        super().set_rule()
        names = " ".join(self.rig.queues())
        check("celeryev." in names and ".celery.pidbox" in names, f"the worker has only the queues {names}")

    @classmethod
    def own_checks(cls) -> list[Check]:
        return [("a task whose process dies waits, other failures are dead letters, and nothing loops", cls.settings)]

    @classmethod
    def checks(cls) -> list[Check]:
        return [*super().checks(),
                ("with the defaults, a rule retries nothing, but it counts the returns of an ETA task", cls.defaults)]

    def settings(self) -> None:
        scheduled = self.scheduled()
        self.rig.expect("reminders", consumers=1)
        tasks = (  # the name of the message, its task and queue, and how often it runs
            ("fatal", "plain", "celery", 2),
            ("fatal-outside", "reminder", "reminders", 1),
            ("hopeless-outside", "reminder", "reminders", 1),
            ("hopeless-without-class", "plain", "celery", 1),
            ("hopeless-autoretry", "autoretry", "celery", 3),
            ("stuck-too-long", "limited", "celery", 1))
        self.publish(self.queue, "not JSON", "order")
        for name, task, queue, _ in tasks:
            self.send(name, task=task, queue=queue)
        for name, _, queue, runs in tasks:
            self.rig.calls(name, runs)
            self.rig.expect(queue, messages=0, messages_delayed=0)
            check(len(self.rig.calls(name)) == runs, f"the calls for {name} are {self.rig.calls(name)}")
        check_schedule(self.rig.calls("fatal"), 2)
        check(self.scheduled() == scheduled + 1, f"{self.scheduled() - scheduled} retries were scheduled")
        self.rig.expect("failed-messages", messages=3)
        dead = {json.loads(self.rig.take("failed-messages")[1])[0][0] for _ in range(3)}
        check(dead == {"hopeless-without-class", "hopeless-autoretry", "stuck-too-long"},
              f"the dead letters are {dead}")

    def defaults(self) -> None:
        self.start_over()
        self.start_with("")
        self.rig.expect(self.queue)
        check_schedule(self.run_to_the_end("hopeless-by-default", 1), 1)
        self.send("later", eta="2999-01-01T00:00:00+00:00")
        self.rig.expect(self.queue, messages_unacknowledged=1)
        self.rig.kill_worker()
        headers, _ = self.rig.take(self.queue)
        check(headers["x-delivery-count"] == 1, f"the headers are {headers}")


class Symfony(Framework):
    page = "symfony"
    queue = "messages"
    require = staticmethod(lambda: need("php", "/usr/share/php/Symfony/Bundle/FrameworkBundle/autoload.php"))

    def start(self, with_type: bool = False) -> None:
        settings = self.example("settings")
        # The application has a second bus, for which it repeats the page's list of middleware.
        settings += settings.partition("buses:\n")[2].replace("messenger.bus.default", "event.bus")
        settings += " " * 8 + "default_bus: messenger.bus.default\n"
        if with_type:
            settings = replaced(settings, "async:\n", "async:\n" + textwrap.indent(self.example("type"), " " * 16))
        self.start_with(settings)

    def start_unchanged(self) -> None:
        transport = {"dsn": "%env(MESSENGER_TRANSPORT_DSN)%", "retry_strategy": {"max_retries": 1, "delay": 100}}
        self.start_with(json.dumps({"framework": {"messenger": {"transports": {"async": transport}}}}))

    def start_with(self, settings: str) -> None:
        self.rig.write("messenger.yaml", settings)
        transport = self.example("class")
        if self.sends_errors:
            nack = "$this->amqp->nack($received->getAmqpEnvelope(), $received->getQueueName(), \\AMQP_REQUEUE);"
            transport = replaced(transport, nack, self.example("error"))
        self.rig.write("RequeueTransportFactory.php", transport)
        self.rig.write("console.php", self.program("symfony_console.php"))
        self.rig.start_worker(["php", "console.php", "messenger:consume", "async", "--sleep=0.02"])

    def body(self, name: str) -> str:
        """Returns an envelope as Messenger's PhpSerializer encodes it. Only "flaky" is for the second bus."""
        def text(value: str) -> str:
            return f's:{len(value)}:"{value}";'
        envelope = "Symfony\\Component\\Messenger\\Envelope"
        stamps, message = (text(f"\0{envelope}\0{field}") for field in ("stamps", "message"))
        order = f'O:9:"App\\Order":1:{{{text("name")}{text(name)}}}'
        stamp = "Symfony\\Component\\Messenger\\Stamp\\BusNameStamp"
        bus = text(f"\0{stamp}\0busName") + text("event.bus" if name == "flaky" else "messenger.bus.default")
        stamps += f'a:1:{{{text(stamp)}a:1:{{i:0;O:{len(stamp)}:"{stamp}":1:{{{bus}}}}}}}'
        serialized = f'O:{len(envelope)}:"{envelope}":2:{{{stamps}{message}{order}}}'
        return serialized.replace("\\", "\\\\").replace('"', '\\"').replace("\0", "\\0")

    @classmethod
    def own_checks(cls) -> list[Check]:
        return [("unrecoverable and recoverable exceptions keep their meaning", cls.marked_exceptions)]

    @classmethod
    def checks(cls) -> list[Check]:
        return [*super().checks(),
                ("with the stock transport, a rule retries nothing and each failure is a dead letter", cls.defaults)]

    def set_rule(self) -> None:
        """Follows the page's order: the old worker stops, the rule is set, and the changed worker starts."""
        self.start_unchanged()
        self.rig.expect(self.queue)
        self.run_to_the_end("first", 1)
        self.rig.kill_worker()
        run_rule_commands(self.rig, self.page)
        self.start()
        check_coverage(self.rig, {self.queue})

    def retries(self) -> None:
        super().retries()
        check(len(self.rig.calls("audit-flaky")) == 3, "the handler that succeeded did not run on each retry")

    def marked_exceptions(self) -> None:
        scheduled = self.scheduled()
        self.run_to_the_end("recoverable", 2)
        check_schedule(self.run_to_the_end("unrecoverable", 1), 1)
        self.check_dead_letter("unrecoverable", "rejected")
        check(self.scheduled() == scheduled, "the broker retried as well")

    def defaults(self) -> None:
        self.start_over()
        self.start_unchanged()
        self.rig.expect(self.queue)
        self.run_to_the_end("hopeless-by-default", 2)
        check_coverage(self.rig, {self.queue})
        for _ in range(2):
            self.check_dead_letter("hopeless-by-default", "rejected")
        check(self.scheduled() == 0, "a retry was scheduled")


def commands_of(names: tuple[str, ...], rig: Rig) -> None:
    page, work_queue, *other_queues = names
    if page == "laravel":
        shell(rig.broker, example("laravel-type", FRAMEWORK_PAGES))
    else:
        rig.channel.queue_declare(work_queue, durable=True)
    for name in other_queues:
        rig.channel.queue_declare(name, durable=True)
    run_rule_commands(rig, page)
    check_coverage(rig, {work_queue})


def command_checks() -> list[Check]:
    return [(f"the commands for {names[0]} cover only its work queue", functools.partial(commands_of, names))
            for names in (
                ("laravel", "default", "default.delay.5000", "default.failed"),
                ("spring", "orders", "orders.dlq", "spring.gen-MRBv9sqISkuCiPfOYfpo4g"),
                ("masstransit", "submit-order", "submit-order_error", "submit-order_skipped", "web1_shop_bus_yryyyy"))]


FRAMEWORK_PAGES = tuple(f"docs/frameworks/{name}.md" for name in (
    "README", "amqplib", "celery", "laravel", "masstransit", "nestjs", "pika", "spring-amqp", "symfony-messenger"))


@pytest.fixture(scope="module")
def framework(request: Any) -> Iterator[Framework]:
    request.param.require()
    with Broker() as broker, contextlib.closing(Rig(broker)) as rig:
        yield request.param(rig)


def steps_of(kind: type[Framework]) -> Any:
    @steps(kind.checks())
    @pytest.mark.parametrize("framework", [kind], ids=["page"], indirect=True)
    def test(case: Any, framework: Framework) -> None:
        case(framework)
    return test


test_celery = steps_of(Celery)
test_symfony = steps_of(Symfony)
test_nestjs = steps_of(NestMicroservice)
test_golevelup = steps_of(NestGolevelup)
test_amqplib = steps_of(Amqplib)
test_pika = steps_of(Pika)


@cases(command_checks())
def test_commands(case: Any, broker: Broker) -> None:
    with contextlib.closing(Rig(broker.start())) as rig:
        case(rig)
