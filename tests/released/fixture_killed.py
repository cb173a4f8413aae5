"""Writes the data directory of a broker that was killed under load."""
import threading
import time

import pika

from compare import Object, broker_on, connect, digest
from fixture_ledger import now_ms


def make_killed(bin_dir: str, data: str, seconds: float = 4) -> Object:
    """Kills a broker while two publishers and two consumers are working."""
    broker = broker_on(bin_dir, data, "--large-message-bytes", "350").start()
    link = connect(broker)
    link.channel().queue_declare("load", durable=True)
    link.channel().queue_declare("load-retry", durable=True, arguments={"x-delayed-retry-min": 4_000_000_000})
    ledgers: Object = {"load": {}, "load-retry": {}}

    def publish(queue: str) -> None:
        ledger = ledgers[queue]
        try:
            channel = connect(broker).channel()
            channel.confirm_delivery()
            for i in range(100000):
                id, body = f"{queue}-{i:06}", f"{i} " * (i % 97)
                ledger[id] = {"id": id, "state": "may", "body": digest(body.encode())}
                channel.basic_publish("", queue, body.encode(), pika.BasicProperties(message_id=id, delivery_mode=2))
                ledger[id]["state"] = "ready"  # confirmed
                time.sleep(0.004)
        except (pika.exceptions.AMQPError, OSError):
            pass

    def consume(queue: str) -> None:
        channel = connect(broker).channel()
        channel.confirm_delivery()
        number = 0
        try:
            while True:
                method, properties, _ = channel.basic_get(queue)
                if method is None:
                    time.sleep(0.01)
                    continue
                number += 1
                message = ledgers[queue][properties.message_id]
                if number % 3 == 0:
                    continue  # This one stays unacknowledged, so it is ready after the kill.
                while message["state"] == "may" and broker.process.poll() is None:
                    time.sleep(0.001)  # Wait until the publisher has recorded the confirm.
                message["state"] = "may"
                if number % 3 == 1 or queue == "load":
                    channel.basic_ack(method.delivery_tag)
                    continue
                error, before = f"error {number}", now_ms()
                channel.basic_publish(
                    "amq.retry", str(method.delivery_tag), b"", pika.BasicProperties(headers={"x-retry-error": error})
                )
                message.update(
                    state="waiting", error=error, due=[before - 5 + 4_000_000_000, now_ms() + 5 + 4_000_000_000]
                )
        except (pika.exceptions.AMQPError, OSError):
            pass

    threads = [threading.Thread(target=act, args=[queue]) for act in (publish, consume) for queue in ledgers]
    for thread in threads:
        thread.start()
    time.sleep(seconds)
    broker.kill()
    for thread in threads:
        thread.join()
    return {
        "killed_ms": now_ms(),
        "queues": [{"name": name, "messages": list(ledger.values())} for name, ledger in ledgers.items()],
    }
