"""Runs the cases of a scenario script, each with a broker of its own, and prints a PASS or FAIL line for each."""
import argparse
import base64
import http.client
import json
import os
import subprocess
import time
from typing import Any, Callable, Mapping

from process import Broker
from wire import Delivery, Wire

DEADLINE_S = 60
TESTS = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))


def check(condition: object, why: str) -> None:
    if not condition:
        raise AssertionError(why)


def until(condition: Callable[[], Any], why: str) -> Any:
    end = time.monotonic() + DEADLINE_S
    while not (result := condition()):
        check(time.monotonic() < end, why)
        time.sleep(0.02)
    return result


def connect(broker: Broker) -> Wire:
    """Returns a connection on which channel 1 is open."""
    wire = Wire(broker.port)
    wire.open()
    return wire


def receive(wire: Wire, count: int) -> list[Delivery]:
    got: list[Delivery] = []

    def complete() -> bool:
        got.extend(event for event in wire.take_early() + wire.poll(0.02) if isinstance(event, Delivery))
        return len(got) >= count

    until(complete, f"fewer than {count} messages were delivered")
    return got


def api(broker: Broker, path: str, body: Any = None) -> Any:
    """Sends a GET request, or a POST request if there is a body, and returns the decoded response."""
    link = http.client.HTTPConnection("127.0.0.1", broker.http, timeout=DEADLINE_S)
    try:
        headers = {"Authorization": "Basic " + base64.b64encode(b"guest:guest").decode()}
        link.request("POST" if body else "GET", "/api/" + path, json.dumps(body) if body else None, headers)
        return json.load(link.getresponse())
    finally:
        link.close()


def preload(broker: Broker, source: str) -> dict[str, str]:
    """Compiles a C file below tests/ and returns the environment that preloads it."""
    library = os.path.join(broker.dir, "shim.so")
    subprocess.run(["cc", "-shared", "-fPIC", "-w", "-o", library, os.path.join(TESTS, source), "-ldl"], check=True)
    return {"LD_PRELOAD": library}


def faulty_disk(broker: Broker, fault: str) -> dict[str, str]:
    """Returns the environment in which the data directory has one of the faults of disk_shim.c."""
    word = os.path.join(broker.dir, "word")
    with open(word, "w") as file:
        file.write(fault)
    return {**preload(broker, "fault/disk_shim.c"), "DISK_SHIM_WORD": word, "DISK_SHIM_DIR": broker.dir + "/data"}


def run_cases(topic: str, cases: Mapping[str, Callable[[Broker], None]]) -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--broker", required=True)
    parser.add_argument("--only", default="", help="run the cases whose name contains this text")
    options = parser.parse_args()
    status = 0
    for name, case in cases.items():
        if options.only not in name:
            continue
        broker = Broker(options.broker)
        try:
            case(broker)
            print(f"PASS {topic}: {name}", flush=True)
        except (Exception, SystemExit) as error:
            print(f"FAIL {topic}: {name}: {error!r}", flush=True)
            status = 1
        finally:
            broker.end()
    return status
