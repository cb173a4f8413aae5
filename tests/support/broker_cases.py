"""Helpers for scripts whose cases each start a broker of their own."""
import http.client
import json
import time
from typing import Any, Callable, Iterable

from process import Broker
from wire import Wire

DEADLINE_S = 60


def check(good: object, complaint: object) -> None:
    if not good:
        raise AssertionError(complaint)


def until(reached: Callable[[], object], complaint: str) -> None:
    end = time.monotonic() + DEADLINE_S
    while not reached():
        check(time.monotonic() < end, complaint)
        time.sleep(0.02)


def connect(broker: Broker) -> Wire:
    """Returns a connection whose channel 1 is open."""
    wire = Wire(broker.port)
    wire.open()
    return wire


def request(port: int, method: str, path: str, body: object = None) -> tuple[int, Any]:
    """Sends a request as guest. Returns the status and the body, which is decoded if it is JSON."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE_S)
    try:
        connection.request(method, path, None if body is None else json.dumps(body),
                           {"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q=", "Content-Type": "application/json"})
        reply = connection.getresponse()
        text = reply.read().decode()
        return reply.status, json.loads(text) if "json" in reply.getheader("Content-Type", "") else text
    finally:
        connection.close()


def refused_start(broker: Broker) -> str:
    """Checks that the broker refuses to start, and returns its log."""
    try:
        broker.start()
    except SystemExit:
        check(broker.p.returncode == 2, f"the exit status is {broker.p.returncode}")
        return str(broker.log())
    raise AssertionError("the broker started")


def run_cases(group: str, binary: str, only: str, cases: Iterable[tuple[str, Callable[[Broker], None]]]) -> int:
    """Gives each case a broker that is not started yet, prints its verdict, and returns the exit status."""
    status = 0
    for name, case in cases:
        if only not in name:
            continue
        broker = Broker(binary)
        try:
            case(broker)
            print(f"PASS {group}: {name}", flush=True)
        except (Exception, SystemExit) as why:
            status = 1
            log = broker.log()[-200:] if broker.p else ""
            print(f"FAIL {group}: {name} -- {why!r}; the log ends with {log!r}", flush=True)
        finally:
            broker.end()
    return status
