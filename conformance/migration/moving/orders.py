"""A pika program that retries through a wait queue and parks what is hopeless. Its argument is publish or consume."""
import os
import sys
import time
from typing import Any

import pika
from ledger import new_names, note

# Only these arguments make RabbitMQ keep a dead letter through a crash.
WAIT_ARGUMENTS = {"x-queue-type": "quorum", "x-message-ttl": 1000, "x-dead-letter-exchange": "",
                  "x-dead-letter-routing-key": "orders", "x-dead-letter-strategy": "at-least-once",
                  "x-overflow": "reject-publish"}


def send(channel: Any, queue: str, name: str, **headers: object) -> None:
    channel.basic_publish("", queue, name, pika.BasicProperties(delivery_mode=2, user_id="app", headers=headers),
                          mandatory=True)


def on_order(channel: Any, method: Any, properties: Any, body: bytes) -> None:
    name = body.decode()
    if name.endswith("3") and "failed" not in (properties.headers or {}):
        send(channel, "orders.wait", name, failed=True)
    elif name.endswith("7"):
        send(channel, "orders.parked", name)
        note("parked", "orders", name)
    else:
        note("handled", "orders", name)
    channel.basic_ack(method.delivery_tag)


def main() -> None:
    names, name = new_names("orders"), None
    while True:
        try:
            channel = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])).channel()
            channel.confirm_delivery()
            channel.queue_declare("orders", durable=True)
            channel.queue_declare("orders.wait", durable=True, arguments=WAIT_ARGUMENTS)
            channel.queue_declare("orders.parked", durable=True)
            while sys.argv[1] == "publish":
                name = name or next(names)
                send(channel, "orders", name)
                name = None
            channel.basic_qos(prefetch_count=10)
            channel.basic_consume("orders", on_order)
            channel.start_consuming()
        except (pika.exceptions.AMQPError, pika.adapters.utils.connection_workflow.AMQPConnectorException) as error:
            print(repr(error), flush=True)
            time.sleep(0.2)


if __name__ == "__main__":
    main()
