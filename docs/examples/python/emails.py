"""Publishes five email jobs to TarryMQ, cancels one, and works on the others.

Set up the queue once:  tarrymqctl protect '^emails$' --job-due-by header:eta --job-id-by message-id
"""
import json
import os
import time

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.exceptions import UnroutableError

URL = os.environ.get("AMQP_URL", "amqp://guest:guest@localhost:5672")
QUEUE = "emails"


# The publisher. Its channel is in confirm mode, so basic_publish waits until the broker has stored the message.
# It raises NackError if the broker refuses the message, and UnroutableError if no queue takes a mandatory one.

def publish(channel: BlockingChannel, job_id: str, to: str, delay_s: float = 0) -> None:
    # The header eta is the time at which the job is due, in milliseconds since 1970.
    headers = {"eta": int((time.time() + delay_s) * 1000)} if delay_s else {}
    properties = pika.BasicProperties(
        message_id=job_id, headers=headers, content_type="application/json", delivery_mode=2)  # 2 is persistent.
    channel.basic_publish("", QUEUE, json.dumps({"to": to}).encode(), properties, mandatory=True)
    print(f"{job_id}: {'planned' if delay_s else 'published'}")


def cancel(channel: BlockingChannel, job_id: str) -> None:
    properties = pika.BasicProperties(headers={"x-retry-cancel": job_id})
    try:
        channel.basic_publish("amq.retry", QUEUE, b"", properties, mandatory=True)
        print(f"{job_id}: cancelled")
    except UnroutableError:  # The queue has no such job, or a worker already has it.
        print(f"{job_id}: too late to cancel")


# The worker.

class BadInput(Exception):
    """The job can never succeed, so a retry would not help."""


def send_email(body: bytes, attempt: int) -> None:
    """Put your own work here. A job can be delivered twice, so the work should be safe to repeat."""
    try:
        to = json.loads(body)["to"]
    except (ValueError, KeyError, TypeError) as error:
        raise BadInput(f"cannot read the job: {error!r}") from error
    if not isinstance(to, str) or "@" not in to:
        raise BadInput(f"not an email address: {json.dumps(to)}")
    if to == "bob@example.com" and attempt == 1:  # This simulates a temporary failure.
        raise ConnectionError("the mail server is busy")


def fail(channel: BlockingChannel, delivery_tag: int, receipt: str | None, error: str, permanent: bool) -> None:
    """Rejects a delivery with an error text. Use the connection that received it."""
    if not receipt:  # Only a protected queue gives receipts.
        channel.basic_reject(delivery_tag, requeue=not permanent)
        return
    if len(error) > 2000:  # Headers must fit into one frame.
        error = f"{error[:1000]} ... {error[-1000:]}"
    headers = {"x-retry-error": error.encode(errors="replace").decode(), "x-retry-permanent": permanent}
    channel.basic_publish("amq.retry", receipt, b"", pika.BasicProperties(headers=headers))


def handle(channel: BlockingChannel, delivery_tag: int, properties: pika.BasicProperties, body: bytes) -> bool:
    """Works on one delivery. Returns False if the job will be retried."""
    job_id, headers = properties.message_id, properties.headers or {}
    attempt, receipt = headers.get("x-delivery-count", 0) + 1, headers.get("x-tarry-receipt")
    if "x-last-error" in headers:
        print(f"{job_id}: attempt {attempt}, last error: {headers['x-last-error']}")
    try:
        send_email(body, attempt)
    except BadInput as error:  # The job goes to the dead-letter queue at once.
        fail(channel, delivery_tag, receipt, str(error), permanent=True)
        print(f"{job_id}: gave up: {error}")
        return True
    except Exception as error:  # The broker delivers the job again after a delay.
        fail(channel, delivery_tag, receipt, repr(error), permanent=False)
        print(f"{job_id}: failed: {error!r}")
        return False
    channel.basic_ack(delivery_tag)  # Acknowledge only after the work is done.
    print(f"{job_id}: sent")
    return True


def work(channel: BlockingChannel, jobs: int) -> None:
    """Returns when this many jobs have ended. A real worker would not count, and would keep running."""
    channel.basic_qos(prefetch_count=10)
    for method, properties, body in channel.consume(QUEUE):
        if handle(channel, method.delivery_tag, properties, body):
            jobs -= 1
        if jobs == 0:
            return
    raise RuntimeError("the broker cancelled the consumer")


def main() -> None:
    with pika.BlockingConnection(pika.URLParameters(URL)) as connection:
        channel = connection.channel()
        channel.queue_declare(QUEUE, durable=True)
        channel.confirm_delivery()

        publish(channel, "welcome-ada", "ada@example.com")
        publish(channel, "welcome-bob", "bob@example.com")
        publish(channel, "welcome-eve", "eve")
        publish(channel, "reminder-ada", "ada@example.com", delay_s=3)
        publish(channel, "reminder-bob", "bob@example.com", delay_s=2)
        cancel(channel, "reminder-bob")

        work(connection.channel(), jobs=4)


if __name__ == "__main__":
    main()
