"""Sequences that applications run all day, through pika or plain HTTP, and native retries."""
import subprocess
import warnings
from typing import Any

import pika

from harness import check

from .methods import PURGE, call, fill
from .routes import GET, PURGE_SINK, api, publish
from .world import BODY, Q, Recipe, Step, World

PERSISTENT = pika.BasicProperties(delivery_mode=2)


def connect(world: World) -> None:
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        world.client = pika.BlockingConnection(pika.URLParameters(world.broker.url)).channel()


def disconnect(world: World) -> None:
    world.client.connection.close()


def send(world: World) -> None:
    world.client.basic_publish("", "work", BODY, PERSISTENT)


def get_and_ack(world: World) -> None:
    world.client.basic_ack(world.client.basic_get("work")[0].delivery_tag)


def consume(world: World) -> None:
    def on_message(channel: Any, method: Any, *_: object) -> None:
        channel.basic_ack(method.delivery_tag)
        world.kept[0] = method.delivery_tag

    world.client.basic_qos(prefetch_count=100)
    world.client.basic_consume("work", on_message)


def until_consumed(world: World, count: int) -> None:
    for _ in range(count + 10):
        if world.kept.get(0) == count:
            return
        world.client.connection.process_data_events(1)
    check(False, "the messages did not arrive")


def send_all_then_consume(world: World) -> None:
    for _ in range(world.n):
        send(world)
    consume(world)
    until_consumed(world, world.n)


def hang_up(world: World) -> None:
    world.http.close()


def retries(*arguments: str, count: int, title: str) -> Recipe:
    """Each message is published, rejected, delivered again after 20 ms, and acknowledged."""
    def run(world: World) -> None:
        done = subprocess.run(
            [world.perf, "--uri", world.broker.url, "--json-only", "retry", "--size", "500", "--persistent",
             "--durable", "--retry-min", "20", "--count", str(world.n), "--queue-prefix", "retried", "--keep-queues",
             *arguments],
            capture_output=True, text=True, timeout=120, check=False)
        # A peer's coarse clock may end a delay early, which tarrymqperf counts as a failure.
        check(done.returncode == 0 or world.product != "tarrymq" and '"lost":0,' in done.stdout.replace(" ", ""),
              done.stdout + done.stderr)

    def has_retries(world: World) -> None:
        check(world.product != "rabbitmq", "its classic queues have no retries")

    return Recipe([run], first=[has_retries], last=[call("queue.delete", b"\0\0", "retried.0", b"\0")], count=count,
                  title=title)


def with_pika(*run: Step, first: tuple[Step, ...] = (), **options: Any) -> Recipe:
    return Recipe(run, first=[connect, *first], last=[disconnect, PURGE], **options)


RECIPES = {
    "publish and get over HTTP": Recipe(
        [publish("sink"), hang_up, api("POST", Q + "sink/get", GET), hang_up], first=[hang_up], last=[PURGE_SINK],
        bare="sync", title="Publish and get over HTTP, each on a new connection"),
    "a request on a new connection": Recipe([api("GET", "whoami"), hang_up], first=[hang_up], bare="none"),
    "a transaction": with_pika(send, lambda world: world.client.tx_commit(), bare="sync",
                               first=(lambda world: world.client.tx_select(),), title="A transaction with one publish"),
    "a confirmed publish": with_pika(send, first=(lambda world: world.client.confirm_delivery(),), bare="sync"),
    "get and ack": with_pika(get_and_ack, first=(fill,), bare="none", title="`basic.get` and its acknowledgement"),
    "connect, declare, publish and close": Recipe(
        [connect, lambda world: world.client.queue_declare("work", durable=True), send, disconnect], last=[PURGE],
        bare="none", title="Connect, declare, publish and close, as PHP does"),
    "publish all, then consume": with_pika(send_all_then_consume, count=500,
                                           title="Publish and consume with one pika client"),
    "publish and consume in turns": with_pika(send, lambda world: until_consumed(world, world.n + 1), first=(consume,),
                                              bare="none"),
    "a retry with a prefetch of 10": retries("--confirm-window", "1000", "--prefetch", "10", count=15_000,
                                             title="A retry with a prefetch count of 10"),
    "a retry with a prefetch of 1,000": retries("--confirm-window", "1000", "--prefetch", "1000", count=30_000,
                                                title="A retry with a prefetch count of 1,000"),
    "a retry at 2,000 a second": retries("--rate", "2000", "--prefetch", "0", count=1000,
                                         title="A retry at 2,000 a second"),
}
