"""Memory and disk alarms: publishers are told and stopped, consumers are not. Limits of a vhost. With brokers of its own.

The disk alarm is raised by a file that takes the room away, and ends when the file does.

Run it with `tools/test conformance/protocol/limits.py`.
"""
import os
import struct

import pytest

from harness import Broker, cases, check, skip, until
from harness.client import Client, queue_declare
from harness.wire import Confirm, Delivery, Gone, Method, short

pytestmark = pytest.mark.faults

GB = 1 << 30
DURABLE_EXCLUSIVE = 6  # flags of queue.declare
BLOCKED, UNBLOCKED = (0, 10, 60), (0, 10, 61)


def publisher(broker, **options):
    c = Client(broker.amqp, capabilities=["connection.blocked"], **options)
    c.confirm(1)
    return c


def told(c, which):
    def found():
        c.kept += c.take_early() + c.poll(0.1)
        return [i for i, e in enumerate(c.kept) if isinstance(e, Method) and (e.channel, e.cls, e.mid) == which]

    return c.kept.pop(until(found, lambda: "not told %s; came: %s" % (which, c.kept), pause_s=0)[0]).args


def silent(c):
    c.kept += c.take_early() + c.poll(0.2)
    check(not c.kept, "came: %s" % c.kept)


def refusal(broker, method, path, body=None):
    """(status, reason) of a request that has to fail."""
    status, answer = broker.request(method, "/api/" + path, body)
    check(status >= 400, "%s %s: %s" % (method, path, answer))
    return status, answer["reason"]


def http_publishing(broker):
    """[(path, body)] for both routes that add messages. They go to a new queue, q-http."""
    broker.api("queues/%2F/q-http", {"durable": True, "arguments": {"x-delayed-retry-min": 1000}}, "PUT")
    message = {"routing_key": "q-http", "payload": "m", "payload_encoding": "string", "properties": {}}
    return [("exchanges/%2F/amq.default/publish", message),
            ("queues/%2F/q-http/delayed", {"messages": [dict(message, delay_ms=10 ** 9)]})]


def http_is_refused(broker, requests, alarm):
    for path, body in requests:
        status, reason = refusal(broker, "POST", path, body)
        check(status == 503 and alarm in reason, "%s: %d %s" % (path, status, reason))
    queue = broker.api("queues/%2F/q-http")
    check(queue["messages"] == 0, "a refused message was stored")


def memory(folder):
    """The limit is below what any process needs, so the alarm is on as soon as somebody looks."""
    with Broker(folder, "--memory-limit-bytes", "1") as broker:
        scout = publisher(broker)
        scout.publish(1, "", "q-none", b"", flush=True)
        told(scout, BLOCKED)
        scout.close()
        http_is_refused(broker, http_publishing(broker), "memory alarm")
        consumer = publisher(broker)
        deaf = Client(broker.amqp)  # has not announced the capability: blocked, but not told
        queue = consumer.temp(name="q-alarm")
        consumer.consume(1, queue, "t")
        one = publisher(broker)
        one.publish(1, "", queue, b"1")
        one.publish(1, "", queue, b"2")
        one.flush()
        reason = told(one, BLOCKED)
        check(b"memory" in reason, "reason %r" % reason)
        deaf.publish(1, "", queue, b"3", flush=True)
        silent(one)
        silent(deaf)
        silent(consumer)
        check(consumer.depth(1, queue) == 0, "a publish was taken")

        def states():
            return sorted(c["state"] for c in broker.api("connections"))

        # The scout's connection stays for its unread publish.
        until(lambda: states() == ["blocked", "blocked", "blocked", "running"], lambda: "states %s" % states())
        check(broker.stop() == 0, "no clean stop")


def room_on(folder):
    st = os.statvfs(folder)
    return st.f_bavail * st.f_frsize


def disk(folder):
    free = room_on(folder)
    if free < 3 * GB:
        skip("less than 3 GB are free")
    with Broker(folder, "--disk-free-min-bytes", str(free - GB)) as broker:
        one, early, consumer = publisher(broker), publisher(broker), publisher(broker)
        plain = Client(broker.amqp, capabilities=["connection.blocked"])  # no confirms: a loss would be silent
        queue = consumer.temp(name="q-alarm", flags=DURABLE_EXCLUSIVE)
        dying = consumer.temp({"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}, "q-dying", DURABLE_EXCLUSIVE)
        for key, body in ((queue, b"early"), (dying, b"dead")):
            early.publish(1, "", key, body, flush=True)
            check(early.next(Confirm).ok, "refused before the alarm")
        held = consumer.get(dying, no_ack=False)
        over_http = http_publishing(broker)
        hog = os.open(os.path.join(folder, "hog"), os.O_CREAT | os.O_WRONLY)
        try:
            try:
                os.posix_fallocate(hog, 0, 2 * GB)
            except OSError as error:
                skip("cannot take room away: %s" % error)
            reason = told(early, BLOCKED)
            check(b"disk" in reason, "reason %r" % reason)
            broker.logged(r"disk alarm: \d+ bytes are free on the disk of .*, but disk_free_min_bytes is %d"
                          % (free - GB))
            http_is_refused(broker, over_http, "disk alarm")
            consumer.consume(1, queue, "t")
            d = consumer.next(Delivery)
            check(d.body == b"early", "%s" % (d,))
            consumer.ack(1, d.tag)
            # There is room still: what was under way when publishers were stopped is not lost.
            consumer.method(1, 60, 90, struct.pack(">QB", held.tag, 0))
            check(consumer.next(Delivery).body == b"dead", "the dead letter is missing")
            plain.publish(1, "", queue, b"plain", flush=True)
            told(plain, BLOCKED)
            one.publish(1, "", queue, b"one", flush=True)
            told(one, BLOCKED)
            consumer.sync()
            early.sync()  # told, but it may do all but publish
        finally:
            os.close(hog)
            os.unlink(os.path.join(folder, "hog"))
        told(one, UNBLOCKED)
        told(early, UNBLOCKED)
        answers = [broker.api(path, body) for path, body in over_http]
        check(answers == [{"routed": True}, {"parked": 1}], "after the alarm: %s" % answers)
        check(one.next(Confirm).ok, "the publish that had to wait was refused")
        bodies = sorted(consumer.next(Delivery).body for _ in range(2))
        check(bodies == [b"one", b"plain"], bodies)
        silent(consumer)
        check(broker.stop() == 0, "no clean stop")


def vhost(folder):
    with Broker(folder) as broker:
        broker.api("vhosts/v", {}, "PUT")
        broker.api("permissions/v/guest", {"configure": ".*", "write": ".*", "read": ".*"}, "PUT")
        broker.api("vhost-limits/v/max-queues", {"value": 2}, "PUT")
        broker.api("vhost-limits/v/max-connections", {"value": 1}, "PUT")
        c = Client(broker.amqp, vhost="v")
        try:
            Client(broker.amqp, vhost="v")
            check(False, "a second connection")
        except Gone as closed:
            check("530" in str(closed) and "connection limit (1) is reached" in str(closed), str(closed))
        Client(broker.amqp).close()  # another vhost has limits of its own
        c.exchange("d", "x-delayed-message", {"x-delayed-type": "direct"})  # its holding queue does not count
        c.temp(name="q1")
        c.temp(name="q2")
        c.temp(name="q1")  # is there
        c.ask(50, 10, queue_declare("q3"), 406, r"queue limit in vhost 'v' \(2\) is reached")
        c.call(1, 50, 40, b"\0\0" + short("q1") + b"\0", (50, 41))
        c.temp(name="q3")
        c.close()

        def admitted():
            try:
                return Client(broker.amqp, vhost="v")
            except Gone:
                return None

        c = until(admitted, "the place of a closed connection is not free")
        broker.api("vhost-limits/v/max-connections", method="DELETE")
        broker.api("vhost-limits/v/max-queues", method="DELETE")
        another = Client(broker.amqp, vhost="v")
        for i in range(3):
            another.temp()
        check(broker.stop() == 0, "no clean stop")


def connection_limit(folder):
    checks = ["health/checks/below-node-connection-limit", "health/checks/ready-to-serve-clients"]
    with Broker(folder, "--connections-max", "2") as broker:
        first = Client(broker.amqp)
        for path in checks:
            broker.api(path)
        second = Client(broker.amqp)
        for path in checks:
            status, reason = refusal(broker, "GET", path)
            check(status == 503 and "node connection limit is reached" in reason, "%s: %d %s" % (path, status, reason))
        second.close()
        until(lambda: broker.api("drain")["connections"] <= 1, "the closed connection still counts")
        for path in checks:
            broker.api(path)
        first.close()


CASES = (
    ("over the memory limit publishers are told and stopped, consumers are not", memory),
    ("without room on the disk too, and it ends by itself", disk),
    ("a vhost takes so many queues and connections and no more", vhost),
    ("the health checks fail while connections_max is reached", connection_limit),
)


# The disk's free space belongs to the whole machine.
@cases(CASES, marks={"without room on the disk too, and it ends by itself": pytest.mark.alone})
def test(case, folder):
    case(folder)
