"""Runs the examples of the guides on protect, retries, poison messages, outages, ordering, rate limits and testing."""
import contextlib
import os
import sys
import textwrap
import time
from email.message import Message
from typing import Any, Iterator
from urllib.error import HTTPError

import pika
import pytest

from examples import example, redirected, shell
from harness import Broker, Process, check, until

pytestmark = pytest.mark.details


@pytest.fixture
def channel(broker: Broker) -> Iterator[Any]:
    """Starts the broker."""
    with pika.BlockingConnection(pika.URLParameters(broker.start().url + "?heartbeat=0")) as connection:
        one = connection.channel()
        one.confirm_delivery()
        yield one


@contextlib.contextmanager
def running(broker: Broker, program: str) -> Iterator[Process]:
    worker = Process(os.path.join(broker.dir, "worker.log"))
    worker.spawn([sys.executable, "-u", "-c", redirected(broker, program)])
    try:
        yield worker
    finally:
        worker.end()


def printed(worker: Process, count: int) -> list[str]:
    until(lambda: worker.log_count("\n") >= count, worker.log)
    return worker.log().splitlines()


def settings(broker: Broker, queue: str, kind: str) -> Any:
    return broker.api(f"queues/%2F/{queue}/{kind}")["effective"]


def delays(broker: Broker, queue: str) -> Any:
    return broker.api(f"queues/%2F/{queue}/retry")["schedule"]


def failed(broker: Broker, state: str) -> Any:
    return until(lambda: broker.api(f"messages?state={state}")["items"], f"a message is {state}")


def test_protect_and_its_changes(broker: Broker, channel: Any) -> None:
    shell(broker, example("protect-queues"))
    for queue in "shop.orders", "shop.mails":
        channel.queue_declare(queue, durable=True)
    assert len(delays(broker, "shop.mails")) == 18
    assert settings(broker, "shop.mails", "retry")["dead_letter_queue"] == "failed-messages"
    shell(broker, example("protect-changes"))
    assert [len(delays(broker, queue)) for queue in ("shop.orders", "shop.mails")] == [10, 10]
    assert [settings(broker, queue, "flow").get("rate") for queue in ("shop.orders", "shop.mails")] == [None, "10/s"]


def test_arguments_win_over_protect(broker: Broker, channel: Any) -> None:
    exec(example("queue").replace("refunds", "orders"), {"channel": channel})
    assert "arguments take precedence" in shell(broker, "tarrymqctl protect '^orders$' 2>&1")
    assert delays(broker, "orders") == [500, 1000, 2000, 4000, 8000]
    flow = settings(broker, "orders", "flow")
    assert (flow["breaker_failures"], flow["isolate_suspects"]) == (5, True)
    assert settings(broker, "orders", "retry")["jitter"] == 20


def test_backoff(broker: Broker) -> None:
    shell(broker.start(), example("backoff-setup"))
    with running(broker, example("backoff-program")) as worker:
        assert printed(worker, 2) == ["attempt 1 failed: the mail server does not answer", "attempt 2 succeeded"]
    assert broker.api("queues/%2F/mails")["retry_stats"]["scheduled"] == 1
    wanted = [10_000, 60_000, 600_000, 3_600_000], [min(1000 * 2**n, 600_000) for n in range(12)]
    for command, schedule in zip(example("backoff-delays").splitlines(), wanted, strict=True):
        shell(broker, command)
        assert delays(broker, "mails") == schedule


def test_the_error_text_reaches_the_next_attempt(broker: Broker) -> None:
    shell(broker.start(), example("backoff-setup"))
    lines = textwrap.indent(example("backoff-error"), " " * 8).strip()
    program = example("backoff-program").replace("channel.basic_nack(method.delivery_tag, requeue=True)", lines)
    with running(broker, program + "        print(properties.headers['x-last-error'])") as worker:
        assert printed(worker, 3)[2] == "ConnectionError('the mail server does not answer')"


def test_retry_after(broker: Broker, channel: Any) -> None:
    shell(broker, "tarrymqctl protect '^mails' --delays 10h --jitter 0")
    for number, (value, seconds) in enumerate([("3600", 3600), ("Fri, 31 Dec 2100 23:59:59 GMT", 36000), ("0", 0)]):
        queue = f"mails{number}"
        channel.queue_declare(queue, durable=True)
        channel.basic_publish("", queue, b"")
        answer = Message()
        answer["Retry-After"] = value
        began = time.time()
        exec(example("backoff-retry-after"), {"pika": pika, "channel": channel,
                                              "properties": channel.basic_get(queue)[1],
                                              "error": HTTPError("", 429, "", answer, None)})
        if seconds:
            due = until(lambda: broker.api(f"queues/%2F/{queue}").get("next_due_at"), "the message waits") / 1000
            assert began - 1 <= due - seconds <= time.time() + 1
        else:
            assert until(lambda: channel.basic_get(queue)[1], "the retry").headers["x-last-error"] == "HTTP 429"


def test_a_bad_input_is_given_up(broker: Broker) -> None:
    shell(broker.start(), example("poison-setup"))
    with running(broker, example("poison-program")):
        failed(broker, "dead")
    row = shell(broker, "tarrymqctl --quiet list_messages --queue imports")
    check(row.split()[1:4] == ["imports", "dead", "1"] and "Expecting value" in row, row)


def test_a_message_that_crashes_its_worker_is_dead_lettered(broker: Broker, channel: Any) -> None:
    shell(broker, example("poison-setup").strip() + " --delays 10h,10h")
    program = example("poison-program").replace("print(json.loads(body))", "import os; os._exit(1)")
    channel.queue_declare("imports", durable=True)
    channel.basic_publish("", "imports", b"poison")
    for _ in range(3):
        with running(broker, program.replace('channel.basic_publish("", "imports"', "# ")) as worker:
            assert worker.wait() == 1
    failed(broker, "waiting")
    shell(broker, example("poison-crash"))
    assert len(failed(broker, "dead")) == 1


def test_an_outage(broker: Broker, channel: Any) -> None:
    shell(broker, example("outage-setup"))
    with running(broker, example("outage-program")) as worker:
        lines = printed(worker, 110)
    assert sorted(lines[10:]) == sorted(f"payment {number} done" for number in range(100))
    assert "its breaker is open" in broker.log()
    channel.queue_declare("tasks", durable=True)
    shell(broker, example("outage-kinds"))
    assert settings(broker, "tasks", "flow")["breaker_by"] == "header:task"


def test_order_and_tenants(broker: Broker, channel: Any) -> None:
    shell(broker, example("ordering-setup"))
    with running(broker, example("ordering-program")) as worker:
        lines = printed(worker, 3)
    shown = example("ordering-output").splitlines()
    # Only the order within a group is promised, whatever the speed.
    assert sorted(lines, key=lambda line: line.split()[1]) == sorted(shown, key=lambda line: line.split()[1])

    shell(broker, example("ordering-tenants"))
    channel.queue_declare("exports", durable=True)
    for tenant in ["large"] * 8 + ["small"]:
        channel.basic_publish("", "exports", tenant, pika.BasicProperties(headers={"tenant": tenant}))
    assert [channel.basic_get("exports")[2] for _ in range(7)] == [b"large", b"small", *[b"large"] * 4, None]


def test_rates(broker: Broker) -> None:
    shell(broker.start(), example("rate-setup"))
    with running(broker, example("rate-program")) as worker:
        assert float(printed(worker, 20)[19].split()[0]) >= 2.0  # A slow machine is later, but never earlier.
    for commands, rates in ((example("rate-burst"), ["950/h burst 50", None]),
                            (example("rate-tenants"), ["950/h burst 50", "2/s"]), (example("rate-off"), [None, None])):
        shell(broker, commands)
        assert [settings(broker, "calls", "flow").get(key) for key in ("rate", "group_rate")] == rates


def test_the_test_of_a_failing_job(broker: Broker) -> None:
    """Seven in a row are more than a breaker would let pass."""
    shell(broker.start(), example("short-delays"))
    names: dict[str, Any] = {}
    exec(redirected(broker, example("testing-program")), names)
    for _ in range(7):
        names["test_a_failing_job_becomes_a_dead_letter"]()
