"""Kills either broker of a link at random moments while a publisher keeps a ledger.

    tools/test tests/crash/link_kills.py

Every confirmed message must arrive, and each kill may double only what was in flight. TARRY_TEST_KILLS and
TARRY_TEST_SEED change the number and the moments of the kills.
"""
import collections
import contextlib
import itertools
import random
import threading
import time

import pytest

from harness import parameter, until
from harness.wire import Confirm, Delivery, Gone, Unconfirmed
from link_peers import reply
from link_rig import FIXTURES, RETRIES

pytestmark = pytest.mark.faults
globals().update(FIXTURES)
PREFETCH, BATCH = 20, 10


class Ledger:
    def __init__(self):
        self.numbers, self.confirmed, self.arrived = itertools.count(), set(), []
        self.publishing, self.consuming, self.threads = True, True, []

    def run(self, site, work, goes_on):
        """Repeats the work on a thread, with a new connection after each kill."""
        def repeat():
            while goes_on():
                with contextlib.suppress(Gone):
                    work(site.client())
                time.sleep(0.02)

        self.threads.append(threading.Thread(target=repeat, daemon=True))
        self.threads[-1].start()

    def publish(self, client):
        client.confirm(1)
        waiting = Unconfirmed()
        while self.publishing:
            batch = list(itertools.islice(self.numbers, BATCH))
            for number in batch:
                client.publish(1, "", "q", b"%d" % number)
            client.flush()
            waiting.sent += BATCH
            while waiting:
                waiting.settle(confirm := client.next(Confirm))
                assert confirm.ok
            self.confirmed.update(batch)
            time.sleep(0.01)   # The backlog stays small.

    def consume(self, client):
        client.qos(1, PREFETCH)
        client.consume(1, "q")
        while self.consuming:
            for event in client.take_early() + client.poll(0.1):
                if isinstance(event, Delivery):
                    self.arrived.append(int(event.body))
                    client.ack(1, event.tag)


# A kill also undoes the acknowledgements that are not written yet, and a busy machine has more of those.
@pytest.mark.alone
@pytest.mark.parametrize("kind", ["push", "pull", "on-demand", "federation", "webhook"])
def test_no_kill_loses_a_confirmed_message(own, web, kind):
    seed, kills = parameter("seed", random.randrange(1 << 24)), parameter("kills", 4)
    print("TARRY_TEST_SEED =", seed)
    chance, ledger, here = random.Random(seed), Ledger(), own()
    there = here if kind == "webhook" else own()
    source, target = (here, there) if kind == "push" else (there, here)
    source.declare("q", {**RETRIES, "x-delivery-limit": 1000} if kind == "webhook" else None)
    if kind == "webhook":
        def answer(request):
            if int(request.body) % 7 == 0 and request["X-Delivery-Count"] == "0":
                return reply("503 Once")
            ledger.arrived.append(int(request.body))
            return reply()

        web.answer = answer
        here.shovel(dest_uri=web.uri(), src_prefetch_count=PREFETCH)
    else:
        target.declare("q")
        if kind == "federation":
            here.federate(there.uri(), prefetch_count=PREFETCH)
        elif kind == "on-demand":
            here.shovel(src_uri=there.uri(), dest_queue="q", src_prefetch_count=PREFETCH, dest_as_is=True,
                        dest_on_demand=True)
        else:
            here.shovel(**{"dest_uri" if kind == "push" else "src_uri": there.uri()}, dest_queue="q",
                        src_prefetch_count=PREFETCH)
        ledger.run(target, ledger.consume, lambda: ledger.consuming)
    ledger.run(source, ledger.publish, lambda: ledger.publishing)
    try:
        for site in itertools.islice(itertools.cycle([source, target]), kills):
            goal = len(ledger.arrived) + chance.randrange(1, 400)
            until(lambda: len(ledger.arrived) >= goal, "the link moves nothing")
            time.sleep(chance.random() / 50)
            assert site.broker.kill() == ""
            site.broker.start()
        ledger.publishing = False
        ledger.threads[-1].join()
        until(lambda: ledger.confirmed <= set(ledger.arrived),
              lambda: f"lost: {sorted(ledger.confirmed - set(ledger.arrived))[:20]}")
        source.holds("q", 0)
        target.holds("q", 0)
    finally:
        ledger.publishing = ledger.consuming = False
    doubled = [number for number, times in collections.Counter(ledger.arrived).items() for _ in range(times - 1)]
    print(f"{len(ledger.confirmed)} confirmed, {len(doubled)} doubled")
    assert len(doubled) <= kills * 2 * PREFETCH, doubled   # the link's prefetch and the consumer's
