"""A recipe for each AMQP method that a client sends."""
import re
import struct
from pathlib import Path
from typing import Any

from harness import ROOT, check, until
from harness.wire import Closed, Confirm, Delivery, Returned, short
from harness.wire import table as field_table

from .routes import NEEDS_PROVIDER
from .world import BODY, Recipe, Step, World

IDS = {name.replace("_", ".", 1).replace("_", "-"): (int(klass), int(method)) for name, klass, method in re.findall(
    r"(\w+) = of\((\d+), (\d+)\)", Path(ROOT, "include/tarrymq/amqp/spec_0_9_1.h").read_text())}
HANDSHAKE = ("connection.start-ok", "connection.tune-ok")
LEFT_OUT = {
    **dict.fromkeys((*(name for name in IDS if name.endswith("-ok")), "connection.start", "connection.secure",
                     "connection.tune", "connection.blocked", "connection.unblocked", "basic.return", "basic.deliver",
                     "basic.get-empty"), "is an answer, or comes from the broker"),
    **dict.fromkeys(HANDSHAKE, "is a part of connection.open"), "connection.update-secret": NEEDS_PROVIDER}
NO_TABLE = field_table(None)
PASSIVE, DURABLE, EXCLUSIVE = b"\1", b"\2", b"\4"


def call(name: str, *fields: str | bytes, own_channel: bool = False) -> Step:
    """Sends a method, and awaits its answer if it has one. A text is a short string."""
    def step(world: World) -> None:
        channel = world.n + 2 if own_channel else 1
        world.wire.method(channel, *IDS[name], b"".join(
            short(world.fill(field)) if isinstance(field, str) else field for field in fields))
        if answer := IDS.get(name + "-ok"):
            world.wire.expect(channel, *answer)
    return step


def receive(world: World, kind: Any, count: int = 1) -> list[Any]:
    """Waits for this many events of a kind, and drops those of other kinds."""
    found = [event for event in world.wire.take_early() if isinstance(event, kind)]

    def has_all() -> bool:
        events = world.wire.poll(1) if len(found) < count else []
        check(not any(isinstance(event, Closed) for event in events), events)
        found.extend(event for event in events if isinstance(event, kind))
        return len(found) >= count

    until(has_all, f"{count} times {kind.__name__}", 10, pause_s=0)
    return found


def awaited(kind: Any) -> Step:
    return lambda world: receive(world, kind)


def publish(key: str = "work", exchange: str = "", body: bytes = BODY, **options: bool) -> Step:
    return lambda world: world.wire.publish(1, exchange, world.fill(key), body, flush=True, **options)


def fill(world: World) -> None:
    for _ in range(world.n):
        world.wire.publish(1, "", "work", BODY)
    until(lambda: world.wire.depth(1, "work") == world.n or world.product == "bare", "the queue fills", pause_s=0.001)


def get(world: World) -> None:
    world.wire.method(1, *IDS["basic.get"], b"\0\0" + short("work") + b"\1")
    receive(world, Delivery)


def get_nothing(world: World) -> None:
    world.wire.call(1, *IDS["basic.get"], b"\0\0" + short("sink") + b"\1", IDS["basic.get-empty"])


def settle(name: str, bits: int) -> Step:
    return lambda world: world.wire.method(1, *IDS[name], struct.pack(">QB", world.n + 1, bits))


def connect(world: World) -> None:
    world.kept[world.n] = world.connect()


def disconnect(world: World) -> None:
    wire = world.kept[world.n]
    wire.call(0, *IDS["connection.close"], b"\0\xc8" + bytes(5), IDS["connection.close-ok"])
    wire.close()


def declare(name: str, bits: bytes) -> Step:
    return call("queue.declare", b"\0\0", name, bits, NO_TABLE)


def declare_exchange(name: str, bits: bytes) -> Step:
    return call("exchange.declare", b"\0\0", name, "topic", bits, NO_TABLE)


def binding(name: str, destination: str) -> Step:
    no_wait = b"" if name == "queue.unbind" else b"\0"
    return call(name, b"\0\0", destination, "events", "new.$n", no_wait, NO_TABLE)


def pair(making: str, make: Step, removing: str, remove: Step, **options: Any) -> dict[str, Recipe]:
    options = {"most": 50, **options}
    return {making: Recipe([make], after=[remove], **options), removing: Recipe([remove], [make], **options)}


def settling(name: str, bits: int) -> Recipe:
    return Recipe([settle(name, bits)], first=[fill, CONSUME, lambda world: receive(world, Delivery, world.n), CANCEL],
                  last=[PURGE], most=1000)


OPEN = call("channel.open", "", own_channel=True)
CLOSE = call("channel.close", b"\0\xc8", bytes(5), own_channel=True)
DELETE = call("queue.delete", b"\0\0", "new$n", b"\0")
DELETE_EXCHANGE = call("exchange.delete", b"\0\0", "new$n", b"\0")
PURGE = call("queue.purge", b"\0\0", "work", b"\0")
CONSUME = call("basic.consume", b"\0\0", "work", "tag$n", b"\0", NO_TABLE)
CANCEL = call("basic.cancel", "tag$n", b"\0")
CONFIRMS, TRANSACTIONS = call("confirm.select", b"\0"), call("tx.select")
# A method without an answer has no bare server, because its cost depends on how many of them one read finds.
RECIPES = {
    **pair("connection.open", connect, "connection.close", disconnect, bare="none", most=20),
    **pair("channel.open", OPEN, "channel.close", CLOSE, bare="none"),
    "channel.flow": Recipe([call("channel.flow", b"\1")], bare="none"),
    "access.request": Recipe([call("access.request", "/data", b"\0")], bare="none"),
    **pair("exchange.declare", declare_exchange("new$n", DURABLE), "exchange.delete", DELETE_EXCHANGE, bare="sync"),
    **pair("exchange.declare, transient", declare_exchange("new$n", b"\0"), "exchange.delete, transient",
           DELETE_EXCHANGE, bare="none"),
    "exchange.declare, again": Recipe([declare_exchange("events", DURABLE)], bare="none"),
    "exchange.declare, passive": Recipe([declare_exchange("events", PASSIVE)], bare="none"),
    **pair("exchange.bind", binding("exchange.bind", "other"), "exchange.unbind", binding("exchange.unbind", "other"),
           bare="sync"),
    **pair("queue.declare", declare("new$n", DURABLE), "queue.delete", DELETE, bare="sync"),
    **pair("queue.declare, exclusive", declare("new$n", EXCLUSIVE), "queue.delete, exclusive", DELETE, bare="none"),
    "queue.declare, again": Recipe([declare("plain", DURABLE)], bare="none"),
    "queue.declare, passive": Recipe([declare("plain", PASSIVE)], bare="none"),
    "queue.delete, with a message": Recipe([DELETE], [declare("new$n", DURABLE), publish("new$n"),
                                                      declare("new$n", PASSIVE)], most=20, bare="sync"),
    "queue.bind": Recipe([binding("queue.bind", "work")], after=[binding("queue.unbind", "work")], most=50,
                         bare="sync", title="A durable binding"),
    "queue.unbind": Recipe([binding("queue.unbind", "work")], [binding("queue.bind", "work")], most=50, bare="sync"),
    **pair("queue.bind, exclusive", binding("queue.bind", "own"), "queue.unbind, exclusive",
           binding("queue.unbind", "own"), first=[declare("own", EXCLUSIVE)],
           last=[call("queue.delete", b"\0\0", "own", b"\0")], bare="none"),
    "queue.bind, again": Recipe([call("queue.bind", b"\0\0", "plain", "events", "k", b"\0", NO_TABLE)], bare="none"),
    "queue.purge": Recipe([call("queue.purge", b"\0\0", "new$n", b"\0")],
                          [declare("new$n", DURABLE), publish("new$n"), declare("new$n", PASSIVE)], [DELETE], most=20,
                          bare="sync"),
    "basic.qos": Recipe([call("basic.qos", struct.pack(">IHB", 0, 10, 0))], bare="none"),
    **pair("basic.consume", CONSUME, "basic.cancel", CANCEL, bare="none"),
    "basic.publish": Recipe([publish()], last=[PURGE], most=1000),
    "basic.publish, transient": Recipe([publish(persistent=False)], last=[PURGE], most=1000),
    "basic.publish, confirmed": Recipe([publish(), awaited(Confirm)], first=[CONFIRMS], last=[PURGE], bare="sync"),
    "basic.publish, confirmed, transient": Recipe([publish(persistent=False), awaited(Confirm)], first=[CONFIRMS],
                                                  last=[PURGE], bare="none"),
    "basic.publish, confirmed, 64 KiB": Recipe([publish(body=bytes(65536)), awaited(Confirm)], first=[CONFIRMS],
                                               last=[PURGE], bare="sync"),
    "basic.publish, returned": Recipe([publish("nowhere", "events", mandatory=True), awaited(Returned)]),
    "basic.publish, delivered": Recipe([publish(), awaited(Delivery)], bare="none", first=[
        call("basic.consume", b"\0\0", "work", "tag", b"\2", NO_TABLE)]),
    "basic.get": Recipe([get], first=[fill], bare="none"),
    "basic.get, empty": Recipe([get_nothing]),
    "basic.ack": settling("basic.ack", 0),
    "basic.reject": settling("basic.reject", 0),
    "basic.reject, requeue": settling("basic.reject", 1),
    "basic.nack": settling("basic.nack", 0),
    "basic.nack, requeue": settling("basic.nack", 2),
    "basic.recover": Recipe([call("basic.recover", b"\1")], bare="none"),
    "basic.recover-async": Recipe([call("basic.recover-async", b"\1")], most=1000),
    "confirm.select": Recipe([call("confirm.select", b"\0", own_channel=True)], [OPEN], [CLOSE], most=50, bare="none"),
    "tx.select": Recipe([call("tx.select", own_channel=True)], [OPEN], [CLOSE], most=50, bare="none"),
    "tx.commit": Recipe([publish(), call("tx.commit")], first=[TRANSACTIONS], last=[PURGE], bare="sync"),
    "tx.commit, empty": Recipe([call("tx.commit")], first=[TRANSACTIONS], bare="none"),
    "tx.rollback": Recipe([publish(), call("tx.rollback")], first=[TRANSACTIONS], bare="none"),
}
