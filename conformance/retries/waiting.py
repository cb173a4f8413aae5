"""Waiting messages and redrives over HTTP (retry-spec 37, 38, 42), with kills in the middle.

Run it with `tools/test conformance/retries/waiting.py`. TARRY_TEST_WAITING is how many wait when pages are timed.
A message counts as lost or doubled by its number in the body. Every wait is for an event, with a deadline.
"""
import base64
import threading
import time

import pika
import pytest
from harness import cases, check, parameter, quote, until

PATIENCE_S = 120
HOUR_MS = 3600000


class World:
    """A broker whose data outlive it."""

    def __init__(self, broker):
        self.broker = broker

    def restart(self):
        self.broker.kill()
        self.broker.start()

    def call(self, method, path, body=None, status=200):
        answer = self.broker.request(method, "/api" + path, body, timeout=PATIENCE_S)
        check(answer.status == status, "%s %s: %d, expected %d: %s" % (method, path, answer.status, status, answer.raw[:300]))
        return answer.body

    def queue(self, name, tail=""):
        return "/queues/%2F/" + quote(name) + tail

    def figures(self, name):
        return self.call("GET", self.queue(name))

    def wait_figure(self, name, key, value):
        until(lambda: self.figures(name).get(key) == value,
              lambda: "%s of %s = %d (is %s)" % (key, name, value, self.figures(name).get(key)), PATIENCE_S)

    def channel(self):
        channel = pika.BlockingConnection(pika.URLParameters(self.broker.url)).channel()
        channel.confirm_delivery()
        return channel

    def declare(self, name, **arguments):
        connection = pika.BlockingConnection(pika.URLParameters(self.broker.url))
        connection.channel().queue_declare(name, durable=True,
                                           arguments={k.replace("_", "-"): v for k, v in arguments.items()})
        connection.close()

    def publish(self, name, bodies, headers=None):
        """Many at once, in a transaction: they are durable then, whatever kill follows."""
        connection = pika.BlockingConnection(pika.URLParameters(self.broker.url))
        channel = connection.channel()
        channel.tx_select()
        for i, body in enumerate(bodies):
            channel.basic_publish("", name, body, pika.BasicProperties(
                delivery_mode=2, headers=headers(i) if headers else None))
        channel.tx_commit()
        connection.close()

    def reject_all(self, name, count, requeue):
        """A consumer rejects `count` messages; that is durable then."""
        connection = pika.BlockingConnection(pika.URLParameters(self.broker.url))
        channel = connection.channel()
        channel.basic_qos(prefetch_count=1000)
        channel.tx_select()
        seen = 0
        for method, _, _ in channel.consume(name, inactivity_timeout=PATIENCE_S):
            check(method is not None, "no delivery of %s" % name)
            seen += 1
            if seen % 1000 == 0 or seen == count:
                channel.basic_nack(method.delivery_tag, multiple=True, requeue=requeue)
                channel.tx_commit()
            if seen == count:
                break
        connection.close()

    def park(self, name, count, first=0, headers=None):
        """`count` numbered messages that a consumer has rejected once."""
        self.publish(name, (b"%d" % i for i in range(first, first + count)), headers)
        before = self.figures(name).get("messages_delayed", 0)
        self.reject_all(name, count, requeue=True)
        self.wait_figure(name, "messages_delayed", before + count)

    def drain(self, name):
        """Bodies and properties of all that is ready, taken."""
        connection = pika.BlockingConnection(pika.URLParameters(self.broker.url))
        channel = connection.channel()
        out = []
        while True:
            method, properties, body = channel.basic_get(name, auto_ack=True)
            if method is None:
                break
            out.append((body, properties, method))
        connection.close()
        return out

    def numbers(self, name):
        return sorted(int(body) for body, _, _ in self.drain(name))


def twenty_five_wait(world):
    world.declare("w", x_delayed_retry_min=HOUR_MS, x_dead_letter_exchange="", x_dead_letter_routing_key="dead")
    world.declare("dead")
    world.park("w", 25, headers=lambda i: {"n": i, "parity": "odd" if i % 2 else "even"})


def list_and_peek(world):
    twenty_five_wait(world)
    page = world.call("GET", world.queue("w", "/delayed?page=2&page_size=10&payload_bytes=1"))
    check(page["total_count"] == 25 and page["filtered_count"] == 25 and page["page_count"] == 3, page)
    check(len(page["items"]) == 10 and page["page"] == 2 and page["page_size"] == 10, page)
    item = page["items"][0]
    for key in ("id", "due_at", "rejected_at", "attempt", "delivery_count", "last_error", "routing_key", "exchange",
                "properties", "payload", "payload_encoding", "payload_bytes"):
        check(key in item, "no %s in %s" % (key, item))
    check(item["attempt"] == 1 and item["delivery_count"] == 1 and item["routing_key"] == "w", item)
    check(item["due_at"] - item["rejected_at"] == HOUR_MS and len(item["payload"]) == 1, item)
    check(item["properties"]["headers"]["n"] == 10 and item["properties"]["delivery_mode"] == 2, item)
    check(page["next_due_at"] <= item["due_at"] <= page["last_due_at"], page)
    check(sum(row["count"] for row in page["histogram"]) == 25, page["histogram"])
    ids = [i["id"] for n in (1, 2, 3) for i in world.call("GET", world.queue("w", "/delayed?page_size=10&page=%d" % n))["items"]]
    check(len(set(ids)) == 25, "ids repeat: %s" % ids)
    one = world.call("GET", world.queue("w", "/delayed/" + item["id"]))
    check(one == dict(item, payload="10"), "one by its id: %s" % one)
    check(world.call("GET", world.queue("w", "/delayed/%s?payload_bytes=0" % item["id"]))["payload"] == "", "without its payload")
    for missing in ("x", item["id"][:-1] + ("0" if item["id"][-1] != "0" else "1") + "ff"):
        error = world.call("GET", world.queue("w", "/delayed/" + missing), status=404)
        check(missing in error["reason"], error)
    world.call("GET", world.queue("nobody", "/delayed/" + item["id"]), status=404)
    none = world.call("GET", world.queue("w", "/delayed?due_before=%d" % page["next_due_at"]))
    check(none["items"] == [] and none["filtered_count"] == 0 and none["total_count"] == 25, none)
    check(world.figures("w")["messages_delayed"] == 25, "looking took something")


def bad_requests(world):
    twenty_five_wait(world)
    for query in ("page=0", "page=x", "page_size=0", "page_size=10001", "payload_bytes=-1", "due_before=soon"):
        error = world.call("GET", world.queue("w", "/delayed?" + query), status=400)
        check(query.split("=")[0] in error["reason"], error)
    for body, word in (({}, "ids"), ({"all": True, "ids": ["1-0-1-0"]}, "one of"), ({"ids": []}, "ids"), ({"ids": ["x"]}, "x"),
                       ({"filter": {}}, "filter"), ({"filter": {"colour": 1}}, "colour"), ({"fitler": {}}, "fitler"),
                       ({"filter": {"value": "x"}}, "header")):
        error = world.call("POST", world.queue("w", "/delayed/drop"), body, status=400)
        check(word in error["reason"], error)
    world.call("POST", world.queue("w", "/delayed/explode"), {"all": True}, status=404)
    world.call("GET", world.queue("nobody", "/delayed"), status=404)
    world.call("POST", world.queue("nobody", "/delayed/drop"), {"all": True}, status=404)
    for body, word in (({"limit": 0}, "limit"), ({"rate": 0}, "rate"), ({"target": ""}, "target"), ({"target": "dead"}, "target"),
                       ({"target": "amq.retry-w"}, "target"), ({"filter": {"colour": 1}}, "colour"), ({"lmit": 1}, "lmit"),
                       ({"filter": {"value": 1}}, "header"), ({"dry_run": "maybe"}, "dry_run")):
        error = world.call("POST", world.queue("dead", "/redrive"), body, status=400)
        check(word in error["reason"], error)
    world.call("POST", world.queue("nobody", "/redrive"), {}, status=404)
    error = world.call("POST", world.queue("amq.retry-w", "/redrive"), {}, status=400)
    check("not dead letters" in error["reason"] and "delayed/redeliver" in error["reason"], error)
    world.call("GET", "/redrives/4711", status=404)
    world.call("DELETE", "/redrives/x", status=404)
    check(world.figures("w")["messages_delayed"] == 25, "a bad request did something")


def actions(world):
    twenty_five_wait(world)
    page = world.call("GET", world.queue("w", "/delayed"))
    first, second = page["items"][0]["id"], page["items"][1]["id"]
    check(world.call("POST", world.queue("w", "/delayed/redeliver"), {"ids": [first]}) == {"affected": 1}, "redeliver one")
    world.wait_figure("w", "messages_ready", 1)
    body, properties, method = world.drain("w")[0]
    check(body == b"0" and properties.headers["x-delivery-count"] == 1 and method.redelivered, "%s %s" % (body, properties))
    check(world.call("POST", world.queue("w", "/delayed/redeliver"), {"ids": [first]}) == {"affected": 0}, "twice")
    check(world.call("POST", world.queue("w", "/delayed/drop"), {"ids": [second]}) == {"affected": 1}, "drop one")
    done = world.call("POST", world.queue("w", "/delayed/dead-letter"), {"filter": {"header": "parity", "value": "odd"}})
    check(done == {"affected": 11}, done)
    world.wait_figure("dead", "messages_ready", 11)
    dead = world.drain("dead")
    check(all(p.headers["x-death"][0]["reason"] == "rejected" and p.headers["x-death"][0]["queue"] == "w" for _, p, _ in dead),
          "x-death: %s" % dead[0][1].headers)
    check(world.call("POST", world.queue("w", "/delayed/redeliver"), {"all": True}) == {"affected": 12}, "the rest")
    world.wait_figure("w", "messages_ready", 12)
    check(world.numbers("w") == list(range(2, 25, 2)), "not the even ones")


def pages_are_fast(world):
    count = parameter("waiting", 20000)
    world.declare("many", x_delayed_retry_min=HOUR_MS)
    world.park("many", count)
    slowest = 0
    for number in (1, 2, count // 200, count // 100 - 1, count // 100):
        took = []
        for _ in range(5):   # what the broker needs is the least of them: the rest is the machine's other work
            began = time.monotonic()
            page = world.call("GET", world.queue("many", "/delayed?page=%d" % number))
            took.append(time.monotonic() - began)
            check(len(page["items"]) == 100, "page %d has %d" % (number, len(page["items"])))
        slowest = max(slowest, min(took))
    print("# %d wait: the slowest page took %.0f ms" % (count, slowest * 1000), flush=True)
    check(slowest < 2, "a page took %.2f s" % slowest)   # twenty times the goal of 100 ms: machines differ
    world.call("DELETE", world.queue("many"), status=204)


def killed_while_acting(world, action):
    """The order is given again after each kill until nothing waits: each message is in one place, once."""
    count = 6000
    world.declare("dead")
    world.declare("w", x_delayed_retry_min=HOUR_MS, x_dead_letter_exchange="", x_dead_letter_routing_key="dead")
    world.park("w", count)
    for round_ in range(4):
        order = threading.Thread(target=lambda: ignoring(lambda: world.call("POST", world.queue("w", "/delayed/" + action), {"all": True})))
        order.start()
        target = "dead" if action == "dead-letter" else "w"
        # in the middle, if it is not over yet
        until(lambda: world.figures("w").get("messages_delayed", 0) < count - 300 * (round_ + 1) or
              world.figures(target)["messages_ready"] > 300 * (round_ + 1), "a start", PATIENCE_S)
        world.restart()
        order.join()
        if action != "drop":
            until(lambda: sum(both(world, "w")) + world.figures("dead")["messages_ready"] == count, "each in one place", PATIENCE_S)
    world.call("POST", world.queue("w", "/delayed/" + action), {"all": True})
    world.wait_figure("w", "messages_delayed", 0)
    if action == "drop":
        check(world.numbers("w") == [] and world.numbers("dead") == [], "dropped ones came back")
        return
    until(lambda: world.figures("w")["messages_ready"] + world.figures("dead")["messages_ready"] == count, "each in one place", PATIENCE_S)
    numbers = sorted(world.numbers("w") + world.numbers("dead"))
    check(numbers == list(range(count)), differences(numbers, count))


def both(world, name):
    figures = world.figures(name)
    return figures["messages_ready"], figures["messages_delayed"]


def ignoring(work):
    try:
        work()
    except Exception:   # the broker was killed meanwhile
        pass


def differences(numbers, count):
    lost = sorted(set(range(count)) - set(numbers))
    doubled = sorted({n for n in numbers if numbers.count(n) > 1}) if len(numbers) != len(set(numbers)) else []
    return "%d lost %s, %d doubled %s" % (len(lost), lost[:5], len(doubled), doubled[:5])


def dead_letters(world, count, **arguments):
    """`count` numbered dead letters in "dead" that died in "orders"."""
    world.declare("dead")
    world.declare("orders", x_delayed_retry_min=HOUR_MS, x_delivery_limit=3, x_dead_letter_exchange="",
          x_dead_letter_routing_key="dead", **arguments)
    world.publish("orders", (b"%d" % i for i in range(count)), lambda i: {"tenant": "t%d" % (i % 4)})
    world.reject_all("orders", count, requeue=False)
    world.wait_figure("dead", "messages_ready", count)
    world.wait_figure("orders", "messages_dead_lettering", 0)
    # They are in their new queue; that they are gone from the old one is for sure on the disk after a clean stop.
    check(world.broker.stop() == 0, "no clean stop")
    world.broker.start()


def ended(world, number):
    return until(lambda: [
        r for r in [world.call("GET", "/redrives/%d" % number)] if r["state"] != "running"], "the end of redrive %d" % number, PATIENCE_S)[0]


def redrive_all_kinds(world):
    dead_letters(world, 40)
    check(world.call("POST", world.queue("dead", "/redrive"), {"dry_run": True}) == {"matched": 40}, "dry run")
    check(world.call("POST", world.queue("dead", "/redrive"), {"dry_run": True, "filter": {"header": "tenant", "value": "t1"}})
          == {"matched": 10}, "dry run with a filter")
    check(world.figures("dead")["messages_ready"] == 40, "a dry run moved something")
    number = world.call("POST", world.queue("dead", "/redrive"), {"filter": {"header": "tenant", "value": "t1"}, "limit": 7},
                        status=202)["id"]
    done = ended(world, number)
    check(done["state"] == "completed" and done["moved"] == 7 and done["matched"] == 7 and done["queue"] == "dead", done)
    check(done["started_at"] and done["finished_at"] >= done["started_at"] and done["reason"], done)
    check(any(r["id"] == number for r in world.call("GET", "/redrives")), "not in the list")
    back = world.drain("orders")
    check(sorted(int(b) for b, _, _ in back) == [1, 5, 9, 13, 17, 21, 25], back)
    body, properties, method = back[0]
    check(method.routing_key == "orders" and method.exchange == "", "%s %s" % (method.exchange, method.routing_key))
    check("x-delivery-count" not in properties.headers and properties.headers["x-death"][0]["queue"] == "orders", properties)
    world.declare("elsewhere")
    began = time.monotonic()
    number = world.call("POST", world.queue("dead", "/redrive"), {"target": "elsewhere", "rate": 20, "limit": 11}, status=202)["id"]
    done = ended(world, number)
    check(done["moved"] == 11 and time.monotonic() - began > 0.35, done)
    world.wait_figure("elsewhere", "messages_ready", 11)
    check(len(world.drain("elsewhere")) == 11, "not all came")
    began = time.monotonic()
    number = world.call("POST", world.queue("dead", "/redrive"), {"rate": 1}, status=202)["id"]
    world.call("DELETE", "/redrives/%d" % number, status=204)
    done = ended(world, number)
    check(done["state"] == "cancelled" and done["moved"] < 5 + time.monotonic() - began, done)
    world.call("DELETE", "/redrives/%d" % number, status=204)


def redrive_stops_at_a_target(world):
    dead_letters(world, 20)
    found = world.call("POST", world.queue("dead", "/redrive"), {"target": "no-such-queue", "dry_run": True})
    check(found["matched"] == 20 and found["missing"] == {"no-such-queue": 20} and "no-such-queue" in found["reason"], found)
    number = world.call("POST", world.queue("dead", "/redrive"), {"target": "no-such-queue"}, status=202)["id"]
    done = ended(world, number)
    check(done["state"] == "stopped" and "no-such-queue" in done["reason"] and done["moved"] == 0, done)
    check(world.figures("dead")["messages_ready"] == 20, "not untouched")
    world.declare("small", x_max_length=5, x_overflow="reject-publish")
    number = world.call("POST", world.queue("dead", "/redrive"), {"target": "small"}, status=202)["id"]
    done = ended(world, number)
    check(done["state"] == "stopped" and "small" in done["reason"] and done["moved"] == 5, done)
    check(world.figures("dead")["messages_ready"] == 15 and done["failed"] > 0, done)
    check(sorted(world.numbers("small") + world.numbers("dead")) == list(range(20)), "lost or doubled")


def redrive_keeps_or_resets_the_budget(world):
    world.declare("dead")
    world.declare("orders", x_delayed_retry_min=1, x_delivery_limit=1, x_dead_letter_exchange="", x_dead_letter_routing_key="dead")
    for keep, expected in ((True, 1), (False, None)):
        world.publish("orders", [b"1"])
        connection = pika.BlockingConnection(pika.URLParameters(world.broker.url))
        channel = connection.channel()
        for _ in range(2):
            got = until(lambda: [g for g in [channel.basic_get("orders")] if g[0]], "a delivery", PATIENCE_S)[0]
            channel.basic_nack(got[0].delivery_tag, requeue=True)
        world.wait_figure("dead", "messages_ready", 1)
        number = world.call("POST", world.queue("dead", "/redrive"), {"reset_budget": not keep}, status=202)["id"]
        check(ended(world, number)["moved"] == 1, "not moved")
        method, properties, _ = until(lambda: [g for g in [channel.basic_get("orders")] if g[0]], "it is back", PATIENCE_S)[0]
        check((properties.headers or {}).get("x-delivery-count") == expected, "%s: %s" % (keep, properties.headers))
        channel.basic_ack(method.delivery_tag)
        connection.close()


def redrive_survives_kills(world):
    count = 8000
    dead_letters(world, count)
    number = world.call("POST", world.queue("dead", "/redrive"), {"rate": 4000, "limit": count - 1000}, status=202)["id"]
    for part in (0.1, 0.4, 0.7):
        until(lambda: world.call("GET", "/redrives/%d" % number)["moved"] >= part * count or
              world.call("GET", "/redrives/%d" % number)["state"] != "running", "some progress", PATIENCE_S)
        world.restart()
    done = ended(world, number)
    check(done["state"] == "completed" and done["moved"] == count - 1000, done)
    world.wait_figure("orders", "messages_ready", count - 1000)
    world.wait_figure("dead", "messages_ready", 1000)
    orders, dead = world.numbers("orders"), world.numbers("dead")
    check(len(dead) == 1000 and len(orders) == count - 1000, "%d went, %d stayed" % (len(orders), len(dead)))
    check(sorted(orders + dead) == list(range(count)), differences(sorted(orders + dead), count))
    world.restart()
    check(world.call("GET", "/redrives/%d" % number)["state"] == "completed", "its result is forgotten")


def get_modes(world):
    """Rule 42."""
    world.declare("dead")
    world.declare("g", x_delayed_retry_min=HOUR_MS, x_dead_letter_exchange="", x_dead_letter_routing_key="dead")
    world.publish("g", [b"a", b"b", b"c"])
    get = world.queue("g", "/get")

    def bodies(mode, count):
        return [m["payload"] for m in world.call("POST", get, {"count": count, "ackmode": mode, "encoding": "auto"})]
    for _ in range(3):
        messages = world.call("POST", get, {"count": 2, "ackmode": "ack_requeue_true", "encoding": "auto"})
        check([m["payload"] for m in messages] == ["a", "b"], messages)
        check(all("x-delivery-count" not in m["properties"].get("headers", {}) for m in messages), messages)
    check(bodies("reject_requeue_true", 1) == ["a"], "the first")
    world.wait_figure("g", "messages_delayed", 1)
    check(world.call("GET", world.queue("g", "/delayed"))["items"][0]["delivery_count"] == 1, "it is no rejection")
    check(bodies("reject_requeue_false", 1) == ["b"], "the second")
    world.wait_figure("dead", "messages_ready", 1)
    check(bodies("ack_requeue_false", 5) == ["c"], "the third")
    check(bodies("ack_requeue_true", 5) == [], "taken ones are there")
    world.call("POST", world.queue("g", "/delayed/redeliver"), {"all": True})
    world.wait_figure("g", "messages_ready", 1)
    for _ in range(2):   # a return that is looked at keeps its counter and its place before fresh ones
        world.publish("g", [b"later"])
        messages = world.call("POST", get, {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"})
        check(messages[0]["payload"] == "a" and messages[0]["properties"]["headers"]["x-delivery-count"] == 1, messages)


def parking(world):
    """What a move from another broker uses."""
    world.declare("p", x_delayed_retry_min=1000, x_delayed_retry_multiplier=2)
    table = base64.b64encode(bytes([0, 0, 0, 7]) + b"\x04kindb\x07").decode()
    body = {"messages": [{"payload": "x", "delay_ms": 0, "delivery_count": 2, "routing_key": "rk", "exchange": "ex",
                          "properties": {"delivery_mode": 2, "message_id": "m1"}, "headers_table": table},
                         {"payload": base64.b64encode(b"\xff").decode(), "payload_encoding": "base64", "delay_ms": HOUR_MS,
                          "properties": {"delivery_mode": 2}, "last_error": "why"}]}
    check(world.call("POST", world.queue("p", "/delayed"), body) == {"parked": 2}, "park")
    world.restart()
    world.wait_figure("p", "messages_ready", 1)
    body_, properties, method = world.drain("p")[0]
    check(body_ == b"x" and properties.headers == {"kind": 7, "x-delivery-count": 2}, properties)
    check(method.exchange == "ex" and method.routing_key == "rk" and properties.message_id == "m1", method)
    item = world.call("GET", world.queue("p", "/delayed"))["items"][0]
    check(item["last_error"] == "why" and item["payload_encoding"] == "base64", item)
    for bad, word in (({}, "messages"), ({"messages": [{"payload": "x"}]}, "delay_ms"),
                      ({"messages": [{"payload": "x", "delay_ms": 1, "colour": 1}]}, "colour"),
                      ({"messages": [{"payload": "x", "delay_ms": 1, "properties": {"expiration": "5"}}]}, "expiration"),
                      ({"messages": [{"payload": "x", "delay_ms": 1, "headers_table": "AAAA"}]}, "headers_table")):
        check(word in world.call("POST", world.queue("p", "/delayed"), bad, status=400)["reason"], bad)
    world.declare("plain")
    check("x-delayed-retry-min" in world.call("POST", world.queue("plain", "/delayed"), body, status=400)["reason"], "no retries")


@pytest.mark.core
@cases([
    ("the list: pages by due time, peek, histogram", list_and_peek),
    ("bad requests say what is wrong and change nothing", bad_requests),
    ("redeliver, dead-letter and drop: one, by filter, all", actions),
    ("HTTP get: a peek is no rejection", get_modes),
    ("parking messages of another broker", parking),
    ("redrive: dry run, filter, limit, target, rate, cancel", redrive_all_kinds),
    ("redrive: a missing or full target stops it", redrive_stops_at_a_target),
    ("redrive: the budget", redrive_keeps_or_resets_the_budget),
])
def test(case, broker):
    case(World(broker.start()))


@pytest.mark.clients
@cases([
    ("redrive: three kills, nothing lost, nothing doubled, the limit holds", redrive_survives_kills),
    ("mass redelivery: four kills", lambda w: killed_while_acting(w, "redeliver")),
    ("mass dead-lettering: four kills", lambda w: killed_while_acting(w, "dead-letter")),
    ("mass drop: four kills", lambda w: killed_while_acting(w, "drop")),
    ("pages of many are fast", pages_are_fast),
], marks={"pages of many are fast": pytest.mark.alone})
def test_with_thousands(case, broker):
    case(World(broker.start()))
