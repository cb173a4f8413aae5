"""Connections move to the worker of their queues, and their clients notice nothing."""
import concurrent.futures
import itertools
import re
import time

import pytest

from harness import Broker, check, quote, until
from harness.certificates import enable_tls
from harness.client import Client
from harness.wire import Closed, Confirm, Delivery, Method, Unconfirmed, short

pytestmark = pytest.mark.details

BATCH = 50
PHASE_S = 0.15


def moves(broker):
    text = broker.request("GET", "/metrics").text
    return int(re.search(r"^tarrymq_connection_moves_total (\d+)", text, re.MULTILINE)[1])


class Traveller(Client):
    """Publishes numbered messages to its queues and consumes them. Queues that are declared in a row get different
    workers. Two batches are in flight, so a move meets confirms, deliveries and acknowledgements on their way."""

    def __init__(self, port, name, queues, **options):
        super().__init__(port, **options)
        self.sent = {f"{name}-{n}": 0 for n in range(queues)}
        self.received, self.unconfirmed = dict(self.sent), Unconfirmed()
        for queue in self.sent:
            self.declare(1, queue)
        self.confirm(1)
        self.consume_each(1, self.sent)

    def catch_up(self, behind=0):
        def done():
            for event in self.take_early() + self.poll(0.02):
                if isinstance(event, Confirm):
                    check(event.ok, "a publish was refused")
                    self.unconfirmed.settle(event)
                elif isinstance(event, Delivery) and event.consumer in self.sent:
                    expected = self.received[event.consumer]
                    check(int(event.body) == expected and not event.redelivered, f"{event} came in place of {expected}")
                    self.received[event.consumer] += 1
                    self.ack(1, event.tag, flush=False)
                else:
                    self.kept.append(event)
            self.flush()
            return max(len(self.unconfirmed), sum(self.sent.values()) - sum(self.received.values())) <= behind

        until(done, lambda: f"{self.received} of {self.sent} came, {len(self.unconfirmed)} are unconfirmed", pause_s=0)

    def use(self, queue):
        end = time.monotonic() + PHASE_S
        for batches in itertools.count():
            if batches >= 4 and time.monotonic() > end:
                return
            for number in range(self.sent[queue], self.sent[queue] + BATCH):
                self.publish(1, "", queue, b"%d" % number, persistent=number % 3 > 0)
            self.flush()
            self.sent[queue] += BATCH
            self.unconfirmed.sent += BATCH
            self.catch_up(BATCH)

    def travel(self, far_enough):
        queues = itertools.cycle(self.sent)
        until(lambda: self.use(next(queues)) or far_enough(), "too few connections moved", pause_s=0)
        self.catch_up()


def test_messages_keep_their_order_and_come_once():
    broker = Broker(None, "--workers", "4")
    tls_port, tls = enable_tls(broker)
    with broker:
        clients = [Traveller(broker.amqp, f"plain{n}", 4) for n in range(4)]
        clients += [Traveller(tls_port, f"tls{n}", 4, tls=tls) for n in range(2)]
        with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
            list(pool.map(lambda client: client.travel(lambda: moves(broker) >= 3 * len(clients)), clients))
        for client in clients:
            client.sync()
            client.close()
        until(lambda: not broker.api("connections"), "the connections are still listed")
        until(lambda: not any(queue["messages"] for queue in broker.api("queues")), "an acknowledgement was lost")


def test_a_connection_that_keeps_to_one_queue_stays():
    with Broker(None, "--workers", "2") as broker:
        client = Traveller(broker.amqp, "q", 2)
        client.travel(lambda: moves(broker) > 0)
        before = moves(broker)
        for _ in range(8):
            client.use("q-0")
        # A move to the other queue may have been under way.
        check(moves(broker) <= before + 2, "the connection bounces")


def test_timers_replies_and_orders_follow_a_connection():
    with Broker(None, "--workers", "2") as broker:
        client = Traveller(broker.amqp, "q", 2, capabilities={"consumer_cancel_notify": True})
        client.open(2)
        client.declare(2, "slow", {"x-consumer-timeout": 2000})
        client.publish(2, "", "slow", b"never settled")
        client.consume(2, "slow", "slow")
        client.next(Delivery)
        client.travel(lambda: moves(broker) >= 2)
        check(client.next(Closed, "consumer timeout").code == 406, "the channel closed for another reason")

        server = Client(broker.amqp)
        server.consume(1, server.temp(name="requests"), no_ack=True)
        client.consume(1, "amq.rabbitmq.reply-to", "replies", no_ack=True)
        client.send("", "requests", flags=1 << 9, properties=short("amq.rabbitmq.reply-to"))
        server.next(Delivery)
        server.send("", server.last_header[15:].decode(), b"the reply")
        check(client.next(Delivery).body == b"the reply", "another message came")

        broker.api("queues/%2F/q-0", method="DELETE")
        check(client.next(Method, "basic.cancel")[1:3] == (60, 30), "another method came")

        client.publish(1, "", "q-1", b"held", flush=True)
        client.next(Delivery)
        port = client.s.getsockname()[1]
        name = next(one["name"] for one in broker.api("connections") if one["peer_port"] == port)
        broker.api("connections/" + quote(name), method="DELETE")
        client.refused(320, connection=True)
        check(until(lambda: server.get("q-1"), "the delivery did not return").redelivered, "it is not marked")
