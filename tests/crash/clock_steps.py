"""The wall clock is set back and forward by a day while messages wait: never early, never stuck (retry-spec 29).

    tools/test tests/crash/clock_steps.py [-k NAME]

The daemon runs under libfaketime, which moves its wall clock while it runs and leaves its steady clock alone. Each case
rejects a message in a queue with a delay, sets one with an expiration beside it, steps the clock, and perhaps restarts
the daemon with SIGTERM or SIGKILL, at once, before it can have noticed the step, or steps while it is down. Lower bounds
are exact, upper bounds generous. TARRY_TEST_DELAY is the delay and the expiration in seconds.
"""
import glob
import os
import time
from functools import partial

import pytest

from harness import cases, check, parameter, skip, until
from harness.client import connect
from harness.wire import Confirm, Delivery, Unconfirmed, short

pytestmark = pytest.mark.faults

PATIENCE_S, DAY_S = 30.0, 86400


class FakeClock:
    """The wall clock of the daemon: the machine's, plus `offset` seconds."""

    def __init__(self, folder):
        self.path = os.path.join(folder, "faketime.rc")
        self.set(0)

    def set(self, offset):
        with open(self.path + ".new", "w") as f:
            f.write("%+d\n" % offset)
        os.replace(self.path + ".new", self.path)

    def environment(self):
        library = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
        if not library:
            skip("libfaketime is not installed (package faketime)")
        return {"LD_PRELOAD": library[0], "FAKETIME_TIMESTAMP_FILE": self.path, "FAKETIME_NO_CACHE": "1",
                "FAKETIME_DONT_FAKE_MONOTONIC": "1", "FAKETIME_DISABLE_SHM": "1"}


def take(w, kind):
    """The events of this kind that have come. The others are kept for their turn."""
    events = w.take_early() + w.poll(0.01)
    w.early += [e for e in events if not isinstance(e, kind)]
    return [e for e in events if isinstance(e, kind)]


def next_delivery(w, why):
    """The first delivery and when it came."""
    return until(lambda: take(w, Delivery), why, PATIENCE_S, pause_s=0)[0], time.monotonic()


def confirmed(w, publishes):
    waiting = Unconfirmed()
    waiting.sent = publishes

    def settled():
        for e in take(w, Confirm):
            waiting.settle(e)
        return not waiting

    until(settled, "no confirm", PATIENCE_S, pause_s=0)


def run(step, restart, while_down, broker):
    delay_s, clock = parameter("delay", 2.0), FakeClock(broker.dir)
    broker.environment = clock.environment()
    broker.start()
    w = connect(broker)
    w.declare(1, "late", {"x-delayed-retry-min": int(delay_s * 1000), "x-delayed-retry-multiplier": 1})
    w.declare(1, "dead")
    w.declare(1, "ttl", {"x-message-ttl": int(delay_s * 1000), "x-dead-letter-exchange": "",
                         "x-dead-letter-routing-key": "dead"})
    w.confirm(1)
    published = time.monotonic()
    w.publish(1, "", "late", b"again")
    w.publish(1, "", "ttl", b"expires", flush=True)
    w.consume(1, "late")
    first, _ = next_delivery(w, "no first delivery")
    if restart:   # On a busy machine the retry could otherwise be delivered before the restart.
        w.call(1, 60, 30, short("c") + b"\0", (60, 31))
    rejected = time.monotonic()
    w.publish(1, "amq.retry", str(first.tag), b"", flush=True)   # a rejection that is confirmed once it is durable
    confirmed(w, 3)
    if not while_down:
        clock.set(step)
    if restart:
        if restart == "kill":
            broker.kill()
        else:
            broker.stop()
        if while_down:
            clock.set(step)
        broker.start()
        w = connect(broker)
        w.consume(1, "late")
    second, at = next_delivery(w, "stuck: no second delivery")
    check(at - rejected >= delay_s, "early: after %.3f s" % (at - rejected))
    check(second.headers.get("x-delivery-count") == 1, "x-delivery-count is %s" % second.headers)
    w.ack(1, second.tag)
    w.consume(1, "dead", tag="dead")
    _, dead_at = next_delivery(w, "stuck: nothing expired")
    check(dead_at - published >= delay_s, "expired early: after %.3f s" % (dead_at - published))
    w.close()


def case_of(step, restart, while_down):
    name = "%s by a day%s%s" % ("forward" if step > 0 else "back", {None: "", "term": ", restart", "kill": ", kill -9"}[restart],
                                ", while it is down" if while_down else "")
    return name, partial(run, step, restart, while_down)


CASES = [case_of(step, restart, False) for step in (DAY_S, -DAY_S) for restart in (None, "term", "kill")]
CASES += [case_of(step, restart, True) for step in (DAY_S, -DAY_S) for restart in ("term", "kill")]


@cases(CASES)
def test(case, broker):
    case(broker)
