"""Runs the examples of the guides on delayed jobs, deduplication, cron jobs, timeouts, dead letters, webhooks, links
and guarantees as they are written, and checks the effects that the guides describe.

Run it with `tools/test conformance/manual/job_guides.py`.
"""
import base64
import contextlib
import hmac
import json
import sqlite3
import sys
from pathlib import Path
from typing import Any, Iterator

import pika
import pytest
from examples import example, redirected, shell
from harness import Broker, Process, free_port, until
from link_peers import Web, reply

pytestmark = pytest.mark.details

DAY_MS = 86_400_000


class Reader:
    """Follows a guide: its Python examples continue one program, and its files go to one folder."""

    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.folder = Path(broker.dir)
        self.names: dict[str, Any] = {}

    def shell(self, code: str) -> str:
        return shell(self.broker, f"cd '{self.folder}'\n{code}")

    def python(self, code: str) -> None:
        exec(redirected(self.broker, code), self.names)

    @contextlib.contextmanager
    def program(self, code: str) -> Iterator[Process]:
        process = Process(self.folder / "program.log")
        process.spawn([sys.executable, "-u", "-c", redirected(self.broker, code)], cwd=self.folder)
        try:
            yield process
        finally:
            process.end()

    def expect(self, queue: str, vhost: str = "%2F", **figures: int) -> None:
        def seen() -> dict[str, Any]:
            found = [one for one in self.broker.api(f"queues/{vhost}") if one["name"] == queue]
            return found[0] | found[0].get("retry_stats", {}) if found else {}
        until(lambda: figures.items() <= seen().items(), lambda: f"{queue} should have {figures}, but has {seen()}")

    def messages(self, options: str) -> Any:
        return json.loads(self.shell(f"tarrymqctl --format json list_messages {options}"))


@pytest.fixture
def reader(broker: Broker) -> Reader:
    return Reader(broker.start())


def test_one_queue_delays_moves_snoozes_and_cancels_a_job(reader: Reader) -> None:
    def due_at() -> int:
        job, = reader.broker.api("messages?queue=reminders&state=planned")["items"]
        return int(job["due_at"])

    reader.shell(example("job-due-setup"))
    reader.python(example("job-due"))
    first = due_at()
    assert abs(first - reader.names["tomorrow"].timestamp() * 1000) < 1000
    reader.python(example("job-move"))
    assert abs(due_at() - first - 6 * DAY_MS) < 1000
    reader.python(example("job-cancel"))
    reader.expect("reminders", replaced=1, cancelled=1, messages_planned=0)

    reader.python(example("job-move"))
    assert "planned" in reader.shell(example("job-due-commands"))
    reader.names["properties"] = until(lambda: reader.names["channel"].basic_get("reminders")[1], "the job comes")
    reader.python(example("job-snooze"))
    reader.python(example("job-cancel"))
    reader.expect("reminders", snoozed=1, cancelled=2, messages=0, messages_delayed=0)
    with pytest.raises(pika.exceptions.UnroutableError):
        reader.python(example("job-cancel").replace("}))", "}), mandatory=True)"))


def test_the_other_ways_to_delay_a_job(reader: Reader) -> None:
    reader.python(example("job-due") + example("job-id") + example("job-delay"))
    until(lambda: reader.broker.api("exchanges/%2F/later")["messages_delayed"] == 1, "the delayed message")
    reader.python(example("job-move").replace("reminders", "follow-ups"))
    reader.expect("follow-ups", messages_planned=1)
    reader.python(example("job-cancel").replace("reminders", "follow-ups"))
    reader.expect("follow-ups", cancelled=1, messages_planned=0)


def test_each_mode_of_deduplication(reader: Reader, capsys: pytest.CaptureFixture[str]) -> None:
    reader.shell(example("job-once-setup") + example("job-debounce-setup"))
    reader.python(example("job-once") + example("job-debounce"))
    assert capsys.readouterr().out == "1\n"
    reader.expect("payments", messages=1, duplicates_dropped=1)
    reader.expect("indexing", messages_planned=1, replaced=2)
    reader.shell(example("job-duplicate"))
    reader.expect("payments", messages=2, discarded_messages=0)
    shown = reader.shell(example("job-unique") + example("job-latest"))
    assert [text in shown for text in ("first click", "second click", "9.90", "8.50")] == [True, False, False, True]


def test_a_cron_job_skips_a_run_only_while_the_previous_one_is_queued(reader: Reader) -> None:
    reader.shell(example("job-repeat-alone").replace("*/5 * * * *", "0 0 29 2 *"))  # No regular run interferes.
    reader.shell("tarrymqctl schedule_run stock; tarrymqctl schedule_run stock")
    reader.expect("stock-sync", messages=1, duplicates_dropped=1)
    reader.shell("tarrymqctl get stock-sync --mode take; tarrymqctl schedule_run stock")
    reader.expect("stock-sync", messages=1, duplicates_dropped=1)


def test_a_hanging_job_comes_back(reader: Reader) -> None:
    reader.shell(example("job-hang-setup"))
    with reader.program(example("job-hang")) as worker:
        assert worker.wait() == 0
        assert worker.log() == "The first attempt never answers.\nThe job is back: The deadline has passed\n"
    reader.expect("hanging", messages=0, messages_delayed=0)


def test_a_dead_letter_is_found_and_redriven(reader: Reader) -> None:
    reader.shell(example("dead-letter-setup"))
    reader.expect("failed-messages", messages_ready=1)
    for command in example("dead-letter-look").splitlines():
        assert "invoices" in reader.shell(command), command
    reader.shell(example("redrive-commands"))
    reader.expect("invoices", messages_ready=1)
    reader.expect("failed-messages", messages=0)


def test_the_error_queue_of_a_framework_is_counted(reader: Reader) -> None:
    headers = {"x-exception-message": "no stock", "x-original-exchange": "", "x-original-routingKey": "billing"}
    reader.shell(f"""tarrymqctl declare_queue billing; tarrymqctl declare_queue errors
                     tarrymqctl publish errors job --properties '{json.dumps({"headers": headers})}'""")
    until(lambda: reader.messages("--reason error_queue"), "the message is listed")
    reader.shell(example("error-queues").replace("--dry-run", "--wait"))
    reader.expect("billing", messages_ready=1)


def test_a_webhook_reaches_the_receiver(reader: Reader) -> None:
    port = str(free_port())
    with reader.program(example("webhook-receiver").replace("8080", port)) as receiver:
        reader.shell(example("webhook").replace("8080", port))  # The retries cover a receiver that starts slowly.
        receiver.logged('order-4711 {"order": 4711}')
        reader.expect("notifications", messages=0, messages_delayed=0)


def test_a_webhook_is_signed_and_a_refused_one_becomes_a_dead_letter(reader: Reader) -> None:
    with contextlib.closing(Web()) as web:
        web.answer = lambda _: reply("422 Unprocessable Content")
        *setup, _, publish = example("webhook").splitlines()
        reader.shell("\n".join([*setup, example("webhook-signed").replace("8080", str(web.port)), publish]))
        request, = web.wait_for(1)
        reader.expect("failed-messages", messages_ready=1)
    key = base64.b64decode((reader.folder / "webhook-secret").read_text().removeprefix("whsec_"))
    signed = f"order-4711.{request['webhook-timestamp']}.".encode() + request.body
    assert request["webhook-signature"] == "v1," + base64.b64encode(hmac.digest(key, signed, "sha256")).decode()


def test_shovels_move_a_queue_and_copy_an_exchange(reader: Reader) -> None:
    reader.shell(example("shovel-local") + example("shovel-exchange"))
    reader.expect("parcels", "warehouse", messages_ready=1)
    reader.expect("parcels", messages=0)
    until(lambda: [link["state"] for link in reader.broker.api("shovels")] == ["running"] * 2, "both shovels run")
    reader.shell("tarrymqctl publish order.paid 4711 --exchange amq.topic")
    reader.expect("order-events", "warehouse", messages_ready=1)


def test_the_idempotent_worker_books_a_repeated_job_once(reader: Reader) -> None:
    reader.shell(example("confirm-setup"))
    reader.python(example("confirm") * 2)
    with reader.program(example("idempotent-worker")) as worker:
        worker.logged("booked refund-4711\nskipped refund-4711\n")
        reader.expect("credits", messages=0, messages_delayed=0)
    with contextlib.closing(sqlite3.connect(reader.folder / "shop.db")) as db:
        assert db.execute("SELECT cents FROM credits").fetchall() == [(990,)]
