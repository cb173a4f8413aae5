"""What a consumer and an operator can say of a retry, with pika, curl's requests and kill -9 (retry-spec 35, 36, 41).

It runs the queue's example in docs/protect.md. Every wait is for an event, with a deadline.

Run it with `tools/test conformance/retries/own_word.py`.
"""
import contextlib
import json
import time

import pika
import pika.exceptions
import pytest

from examples import example, shell
from harness import Fail, cases, check, need, until

HOUR_MS = 3600000


@contextlib.contextmanager
def connect(broker):
    connection = pika.BlockingConnection(pika.URLParameters(broker.url))
    try:
        yield connection
    finally:
        try:
            connection.close()
        except pika.exceptions.AMQPError:
            pass   # the broker was killed meanwhile


def figures(broker, queue):
    return broker.api("queues/%2F/" + queue)


def declare(channel, name, **arguments):
    channel.queue_declare(name, durable=True, arguments={k.replace("_", "-"): v for k, v in arguments.items()})


def publish(channel, queue, body):
    channel.basic_publish("", queue, body.encode(), pika.BasicProperties(delivery_mode=2))


def say(channel, tag, **headers):
    channel.basic_publish("amq.retry", str(tag), b"", pika.BasicProperties(
        headers={"x-retry-" + k: v for k, v in headers.items()}))


def get(channel, queue):
    """Polls until there is a message: method, headers, body."""
    def one():
        method, properties, body = channel.basic_get(queue)
        return method and (method, properties.headers or {}, body.decode())
    return until(one, "a message in " + queue)


def drain(channel, queue, count):
    """`count` messages, acknowledged: [(headers, body)]; no more must be there."""
    out = []
    while len(out) < count:
        method, headers, body = get(channel, queue)
        channel.basic_ack(method.delivery_tag)
        out.append((headers, body))
    check(channel.basic_get(queue)[0] is None, "%s: more than %d messages" % (queue, count))
    return out


def a_delay_for_this_message(broker):
    with connect(broker) as connection:
        channel = connection.channel()
        declare(channel, "delay", x_delayed_retry_min=HOUR_MS)
        publish(channel, "delay", "m")
        method, headers, _ = get(channel, "delay")
        check(not headers, "headers of a first delivery: %r" % headers)
        said = time.monotonic()
        say(channel, method.delivery_tag, delay=300, error="no connection to the bank")
        method, headers, body = get(channel, "delay")
        waited_ms = (time.monotonic() - said) * 1000
        check(waited_ms >= 300, "came back after %.1f ms, not 300" % waited_ms)
        check(body == "m" and method.redelivered, "another message")
        check(headers == {"x-delivery-count": 1, "x-last-error": "no connection to the bank"}, "headers %r" % headers)
        channel.basic_ack(method.delivery_tag)


def a_permanent_failure(broker):
    with connect(broker) as connection:
        channel = connection.channel()
        declare(channel, "permanent", x_delayed_retry_min=HOUR_MS, x_dead_letter_exchange="",
                x_dead_letter_routing_key="graves")
        declare(channel, "graves")
        publish(channel, "permanent", "m")
        say(channel, get(channel, "permanent")[0].delivery_tag, permanent=True, error="malformed")
        (headers, body), = drain(channel, "graves", 1)
        check(body == "m" and headers["x-last-error"] == "malformed", "headers %r" % headers)
        check(headers["x-death"][0]["reason"] == "rejected", "x-death %r" % headers["x-death"])


def refused(broker, part, speak, queue="refusals", **arguments):
    with connect(broker) as connection:
        channel, other = connection.channel(), connection.channel()
        declare(channel, queue, **arguments)
        channel.queue_purge(queue)
        publish(channel, queue, "m")
        tag = get(channel, queue)[0].delivery_tag
        speak(channel, tag)
        try:
            until(lambda: channel.basic_qos(prefetch_count=1), "a channel.close")
            raise Fail("not refused")
        except pika.exceptions.ChannelClosedByBroker as error:
            check(error.reply_code == 406 and part in error.reply_text, "%d %s" % (error.reply_code, error.reply_text))
        other.queue_declare(queue, passive=True)   # the connection lives
        _, headers, _ = get(other, queue)
        check("x-last-error" not in headers, "settled all the same: %r" % headers)


def errors_settle_nothing(broker):
    retry = dict(x_delayed_retry_min=50)
    refused(broker, "expected a delivery's header", lambda channel, tag: say(channel, "one", error="x"), **retry)
    refused(broker, "x-retry-done", lambda channel, tag: say(channel, tag, done=True, error="x"), **retry)
    refused(broker, "x-retry-delay", lambda channel, tag: say(channel, tag, delay="soon", error="x"), **retry)
    refused(broker, "x-retry-dely", lambda channel, tag: say(channel, tag, dely=5, error="x"), **retry)
    refused(broker, "does not have retries enabled",
            lambda channel, tag: say(channel, tag, delay=5, error="x"), queue="no-retries")


def the_exchange_is_not_to_be_changed(broker):
    with connect(broker) as connection:
        declare(connection.channel(), "no-retries")
        for change in (lambda c: c.exchange_declare("amq.retry", "x-retry", durable=True),
                       lambda c: c.exchange_delete("amq.retry"),
                       lambda c: c.queue_bind("no-retries", "amq.retry", "k"),
                       lambda c: c.queue_unbind("no-retries", "amq.retry", "k")):
            try:
                change(connection.channel())
                raise Fail("not refused")
            except pika.exceptions.ChannelClosedByBroker as error:
                check(error.reply_code == 403, "%d %s" % (error.reply_code, error.reply_text))
        connection.channel().exchange_declare("amq.retry", passive=True)


def confirmed_settlements_survive_kill_9(broker):
    count, told = 120, 90
    with connect(broker) as connection:
        channel = connection.channel()
        declare(channel, "kill", x_delayed_retry_min=HOUR_MS, x_dead_letter_exchange="",
                x_dead_letter_routing_key="kill-graves")
        declare(channel, "kill-graves")
        channel.confirm_delivery()
        for i in range(count):
            publish(channel, "kill", "m%d" % i)
        tags = {}
        while len(tags) < count:
            method, _, body = get(channel, "kill")
            tags[body] = method.delivery_tag
        due = time.time() + 2
        for i in range(told):   # each call returns with the broker's confirm
            if i % 2:
                say(channel, tags["m%d" % i], permanent=True, error="error %d" % i)
            else:
                say(channel, tags["m%d" % i], delay=2000, error="error %d" % i)
        broker.kill()
    broker.start()
    with connect(broker) as connection:
        channel = connection.channel()
        graves = drain(channel, "kill-graves", told // 2)
        check(sorted(body for _, body in graves) == sorted("m%d" % i for i in range(1, told, 2)), "other graves")
        for headers, body in graves:
            check(headers["x-last-error"] == "error " + body[1:], "%s: %r" % (body, headers))
        early = []
        while time.time() < due:   # what was told to wait is not there yet
            method, _, body = channel.basic_get("kill")
            if method is None:
                break
            early.append((body.decode(), time.time()))   # by then it was there
            channel.basic_ack(method.delivery_tag)
        before = [body for body, came in early if int(body[1:]) < told and came < due]
        check(not before, "before their time: %r" % before)
        rest = drain(channel, "kill", count - told // 2 - len(early))
        bodies = [body for _, body in rest] + [body for body, _ in early]
        check(sorted(bodies) == sorted("m%d" % i for i in range(count) if i >= told or i % 2 == 0), "lost or doubled")
        for headers, body in rest:
            if int(body[1:]) < told:
                check(headers == {"x-delivery-count": 1, "x-last-error": "error " + body[1:]}, "%s: %r" % (body, headers))


def the_override_of_a_live_queue(broker):
    need("curl")
    with connect(broker) as connection:
        channel = connection.channel()
        declare(channel, "orders", x_delayed_retry_min=HOUR_MS, x_delivery_limit=5)
        channel.tx_select()   # what is committed survives the kill; a bare publish or nack may not
        publish(channel, "orders", "long")
        channel.tx_commit()
        channel.basic_nack(get(channel, "orders")[0].delivery_tag)
        channel.tx_commit()
        shell(broker, r"""
            curl -sf -u guest:guest -X PUT localhost:15672/api/queues/%2F/orders/retry -d '{"min": 1000, "limit": 3}'
            curl -sf -u guest:guest localhost:15672/api/queues/%2F/orders/retry
        """)
        status, shown = broker.request("GET", "/api/queues/%2F/orders/retry")
        check(status == 200 and shown["override"] == {"min": 1000, "limit": 3}, "%d %r" % (status, shown))
        check(shown["declared"]["min"] == HOUR_MS and shown["effective"]["min"] == 1000, "%r" % shown)
        check(shown["schedule"] == [1000, 2000, 3000] and shown["total_ms"] == 6000 and shown["deliveries_max"] == 4,
              "%r" % shown)
        broker.kill()
    broker.start()
    check(broker.api("queues/%2F/orders/retry") == shown, "changed by kill -9")
    with connect(broker) as connection:
        channel = connection.channel()
        declare(channel, "orders", x_delayed_retry_min=HOUR_MS, x_delivery_limit=5)   # what was declared rules equivalence
        publish(channel, "orders", "short")
        channel.basic_nack(get(channel, "orders")[0].delivery_tag)
        (headers, body), = drain(channel, "orders", 1)
        check(body == "short" and headers["x-delivery-count"] == 1, "%s %r" % (body, headers))
        until(lambda: figures(broker, "orders")["messages_delayed"] == 1,
              "one waits: the other one has kept its due time")
        check(channel.basic_get("orders")[0] is None, "it did not wait")
    status, _ = broker.request("PUT", "/api/queues/%2F/orders/retry", {"min": 0})
    check(status == 400, "a bad value: %d" % status)
    check(broker.request("DELETE", "/api/queues/%2F/orders/retry").status == 204, "delete")
    check(broker.api("queues/%2F/orders/retry")["effective"]["min"] == HOUR_MS, "still overridden")


def the_documented_queue(broker):
    with connect(broker) as connection:
        channel = connection.channel()
        exec(example("queue").replace("refunds", "orders"), {"channel": channel})
        _, shown = broker.request("GET", "/api/queues/%2F/orders/retry")
        check(shown["schedule"] == [500, 1000, 2000, 4000, 8000], "not that of the page: %r" % shown)
        for queue in ("orders", "failed-messages"):
            channel.queue_delete(queue)


def the_preview_of_a_schedule(broker):
    need("curl")
    shown = json.loads(shell(broker, r"""
        curl -sf -u guest:guest 'localhost:15672/api/retry-preview?min=500&multiplier=2&max=30000&limit=5'
    """))
    check(shown == {"deliveries_max": 6, "schedule": [500, 1000, 2000, 4000, 8000], "total_ms": 15500}, "%r" % shown)


def at_least_once_loses_nothing(broker):
    """A wait queue that expires into a full queue, and into none at all, over kill -9."""
    count = 50
    with connect(broker) as connection:
        channel = connection.channel()
        arguments = {"x-message-ttl": 100, "x-dead-letter-exchange": "", "x-dead-letter-strategy": "at-least-once"}
        for name, target in (("wait-full", "full"), ("wait-none", "none")):
            channel.queue_declare(name, durable=True, arguments=dict(arguments, **{"x-dead-letter-routing-key": target}))
        declare(channel, "full", x_max_length=1, x_overflow="reject-publish")
        channel.confirm_delivery()
        publish(channel, "full", "in the way")
        for i in range(count):
            publish(channel, "wait-full", "m%d" % i)
            publish(channel, "wait-none", "m%d" % i)
    for name in ("wait-full", "wait-none"):
        until(lambda: figures(broker, name)["messages_dead_lettering"] == count, "%s held" % name)
        check(figures(broker, name)["messages_ready"] == 0, "%s: held letters are ready" % name)
    broker.kill()
    broker.start()
    for name in ("wait-full", "wait-none"):
        until(lambda: figures(broker, name)["messages_dead_lettering"] == count, "%s held after kill -9" % name)
    with connect(broker) as connection:
        channel = connection.channel()
        declare(channel, "none")
        came = drain(channel, "none", count)
        check(sorted(body for _, body in came) == sorted("m%d" % i for i in range(count)), "lost or doubled")
        check(drain_slowly(channel, "full", count + 1) == sorted(["in the way"] + ["m%d" % i for i in range(count)]),
              "lost or doubled")
        for headers, _ in came:
            check(headers["x-death"][0]["reason"] == "expired", "x-death %r" % headers["x-death"])
    for name in ("wait-full", "wait-none"):
        until(lambda: figures(broker, name)["messages_dead_lettering"] == 0, "%s has nothing left" % name)
        dropped = figures(broker, name)["retry_stats"]["dropped"]
        check(not dropped, "%s: dropped %r" % (name, dropped))


def drain_slowly(channel, queue, count):
    """From a queue with room for one: the others come in one by one."""
    bodies = []
    while len(bodies) < count:
        method, _, body = get(channel, queue)
        channel.basic_ack(method.delivery_tag)
        bodies.append(body)
    return sorted(bodies)


def a_consumer_that_reports(broker):
    class Busy(Exception):
        pass

    class Malformed(Exception):
        pass

    def handle(body):
        if body == b"busy":
            raise Busy("try later")
        if body == b"malformed":
            raise Malformed("no such account")
        if body == b"surprise":
            raise KeyError("iban")

    def fail(channel, properties, error, headers):
        report = pika.BasicProperties(headers={"x-retry-error": repr(error), **headers})
        channel.basic_publish("amq.retry", properties.headers["x-tarry-receipt"], b"", report)

    def on_message(channel, method, properties, body):
        try:
            handle(body)
        except Busy as error:
            fail(channel, properties, error, {"x-retry-delay": 30000})
        except Malformed as error:
            fail(channel, properties, error, {"x-retry-permanent": True})
        except KeyError as error:
            fail(channel, properties, error, {})
        else:
            channel.basic_ack(method.delivery_tag)

    with connect(broker) as connection:
        channel = connection.channel()
        declare(channel, "example", x_delayed_retry_min=HOUR_MS, x_dead_letter_exchange="",
                x_dead_letter_routing_key="failed")
        declare(channel, "failed")
        began = time.monotonic()
        for body in ("good", "busy", "malformed", "surprise"):
            publish(channel, "example", body)
        channel.basic_consume("example", on_message, arguments={"x-tarry-receipts": True})
        until(lambda: connection.process_data_events(0.05) or (
            figures(broker, "example")["messages"] == figures(broker, "example")["messages_delayed"] == 2),
            "all handled")
        (headers, body), = drain(channel, "failed", 1)
        check(body == "malformed" and headers["x-last-error"] == "Malformed('no such account')", "%s %r" % (body, headers))
        due_in_s = figures(broker, "example")["next_due_at"] / 1000 - time.time()
        over = time.monotonic() - began
        check(30 - over - 1 < due_in_s <= 30.5, "due in %.1f s, not 30 less %.1f" % (due_in_s, over))
        last = broker.api("queues/%2F/example/delayed")["items"][-1]
        check(last["last_error"] == "KeyError('iban')", "the unexpected exception: %r" % last)


CHECKS = [a_delay_for_this_message, a_permanent_failure, errors_settle_nothing, the_exchange_is_not_to_be_changed,
          confirmed_settlements_survive_kill_9, the_documented_queue, the_override_of_a_live_queue, the_preview_of_a_schedule,
          at_least_once_loses_nothing, a_consumer_that_reports]
WITH_CURL = (the_override_of_a_live_queue, the_preview_of_a_schedule)


@cases(CHECKS, marks={one.__name__: pytest.mark.clients if one in WITH_CURL else pytest.mark.core for one in CHECKS})
def test(case, broker):
    case(broker.start())
    check(broker.stop() == 0, "the broker did not stop cleanly")
