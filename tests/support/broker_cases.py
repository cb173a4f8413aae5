"""Helpers for scripts whose cases each start a broker of their own."""
import argparse
import http.client
import json
import os
import ssl
import subprocess
import time
from typing import Any, Callable, Iterable, Mapping

from ports import free_port
from process import Broker
from wire import Delivery, Wire

DEADLINE_S = 60
TESTS = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))


class Skip(Exception):
    """The case cannot run on this machine."""


def check(good: object, complaint: object) -> None:
    if not good:
        raise AssertionError(complaint)


def until(condition: Callable[[], Any], why: str) -> Any:
    end = time.monotonic() + DEADLINE_S
    while not (result := condition()):
        check(time.monotonic() < end, why)
        time.sleep(0.02)
    return result


def connect(broker: Broker) -> Wire:
    """Returns a connection whose channel 1 is open."""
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


def api(broker: Broker, path: str, body: Any = None) -> Any:
    """Sends a GET request, or a POST request if there is a body, and returns the decoded response."""
    return request(broker.http, "POST" if body else "GET", "/api/" + path, body)[1]


def enable_tls(broker: Broker) -> tuple[int, ssl.SSLContext]:
    """Gives the next start an AMQPS port. Returns the port and a context that trusts its certificate."""
    port, cert, key = free_port(), broker.dir + "/cert.pem", broker.dir + "/key.pem"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                    "-subj", "/CN=localhost", "-out", cert, "-keyout", key], check=True, capture_output=True)
    broker.args += ["--amqps-port", str(port), "--tls-cert", cert, "--tls-key", key]
    context = ssl.create_default_context(cafile=cert)
    context.check_hostname = False
    return port, context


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
        except Skip as why:
            print(f"SKIP {group}: {name} -- {why}", flush=True)
        except (Exception, SystemExit) as why:
            status = 1
            log = broker.log()[-200:] if broker.p else ""
            print(f"FAIL {group}: {name} -- {why!r}; the log ends with {log!r}", flush=True)
        finally:
            broker.end()
    return status


def run_script(group: str, cases: Mapping[str, Callable[[Broker], None]]) -> int:
    """Runs the cases that the command line selects."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--broker", required=True)
    parser.add_argument("--only", default="", help="run the cases whose name contains this text")
    options = parser.parse_args()
    return run_cases(group, options.broker, options.only, cases.items())
