"""An ordinary pika worker. After SIGTERM it finishes its job and closes its connection."""
import os
import signal
import threading

import pika
from shop import ARGUMENTS, handle
from tarrymq_pika import report_failure  # noqa: F401

stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())

with pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])) as connection:
    channel = connection.channel()
    channel.queue_declare("orders", durable=True, arguments=ARGUMENTS)
    channel.basic_qos(prefetch_count=10)  # printed[0]
    for method, properties, body in channel.consume("orders", inactivity_timeout=0.1):
        if method:
            attempt = (properties.headers or {}).get("x-delivery-count", 0) + 1
            try:
                handle(body.decode(), attempt)
            except Exception as error:  # noqa: F841
                channel.basic_nack(method.delivery_tag)  # printed[1]
            else:
                channel.basic_ack(method.delivery_tag)
        if stopping.is_set():
            break
