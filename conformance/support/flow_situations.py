"""Tries five sets of queue arguments on ordinary workers. doc_examples.py has them, and runs it."""
import ast
import os
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Callable, Iterable

import pika

broker = pika.URLParameters(sys.argv[1])
in_order, in_turns, breaker, isolated, rates = map(ast.literal_eval, sys.argv[2:])
channel = pika.BlockingConnection(broker).channel()


def count(queue: str) -> int:
    return channel.queue_declare(queue, passive=True).method.message_count


def fill(queue: str, arguments: dict[str, Any], keys: Iterable[str]) -> None:
    """Publishes the numbers 0, 1, 2, ... with these keys."""
    channel.queue_declare(queue + ".failed")
    channel.queue_declare(queue, arguments={
        "x-delayed-retry-delays": "100ms,200ms,200ms", **arguments,
        "x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue + ".failed"})
    for number, key in enumerate(keys):
        channel.basic_publish("", queue, str(number), pika.BasicProperties(headers={"key": key}))
    count(queue)  # waits until they have arrived


def work(queue: str, wanted: int, succeeds: Callable[[int], bool] = lambda number: True, workers: int = 1,
         prefetch: int = 10) -> list[int]:
    """Returns the numbers in the order in which they were done."""
    done = []

    def worker(_: int) -> None:
        with pika.BlockingConnection(broker) as connection:
            consumer = connection.channel()
            consumer.basic_qos(prefetch_count=prefetch)
            for method, _, body in consumer.consume(queue, inactivity_timeout=0.1):
                if method and succeeds(int(body)):
                    done.append(int(body))
                    consumer.basic_ack(method.delivery_tag)
                elif method:
                    consumer.basic_nack(method.delivery_tag)
                if len(done) >= wanted:
                    break
    list(ThreadPoolExecutor(workers).map(worker, range(workers)))
    return done


fill("events", in_order | {"x-delivery-limit": 20}, [f"order {n // 3}" for n in range(3000)])  # 1,000 orders
done = work("events", 3000, lambda number: random.random() > 0.05, workers=4)  # 5% of the deliveries fail.
assert sorted(done, key=lambda number: number // 3) == list(range(3000))       # No order's events were swapped.

fill("exports", in_turns, ["large"] * 10000 + ["small"])
assert work("exports", 2) == [0, 10000]  # The small tenant's job is the second delivery.

fill("payments", breaker, [""] * 1200)
failed_calls: list[int] = []
back_at = time.monotonic() + 2  # The outage lasts four times as long as the retries.


def charge(number: int) -> bool:
    if time.monotonic() > back_at:
        return True
    failed_calls.append(number)
    return False


work("payments", 1200, charge)
assert count("payments.failed") == 0 and len(failed_calls) < 30


def resize() -> None:
    """Message 0 kills the process. Otherwise this returns once a message is dead and no other comes."""
    own = pika.BlockingConnection(broker).channel()
    own.basic_qos(prefetch_count=100)
    for method, _, body in own.consume("images", inactivity_timeout=0.1):
        if body == b"0":
            os._exit(1)
        if method:
            own.basic_ack(method.delivery_tag)
        elif own.queue_declare("images.failed", passive=True).method.message_count:
            return


fill("images", isolated, [""] * 100)
while True:  # a supervisor that restarts the worker
    if os.fork() == 0:
        resize()
        os._exit(0)
    if os.wait()[1] == 0:
        break
assert count("images") == 0 and count("images.failed") == 1  # The 99 healthy messages are done.
assert channel.basic_get("images.failed", auto_ack=True)[2] == b"0"

for keys in ("abcdefghijk", "zzz"):  # Eleven keys take a second, and so do three messages of one key.
    fill("calls", rates, keys)
    start = time.monotonic()
    work("calls", len(keys), workers=2)
    assert time.monotonic() - start > 0.98
