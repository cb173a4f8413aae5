"""Measures a crowd of workers that connect over TLS at once, for `tools/bench manual tls`.

The workers prepare their first TLS message beforehand, so that the broker gets all of them together, as it would from
many machines. Each then logs in and consumes from one queue, and none tries twice. Meanwhile another process publishes
a persistent message over TLS every 5 ms, without waiting for the earlier ones, and times the confirms.
"""
import contextlib
import multiprocessing
import resource
import selectors
import socket
import ssl
import struct
import subprocess
import time
from collections.abc import Iterator
from typing import Any

from harness import Broker, check, free_port
from harness.wire import Confirm, Wire, long, short, table

KEYS = {"P-256": ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"], "RSA-2048": ["rsa:2048"], "RSA-4096": ["rsa:4096"]}
PUBLISH_EVERY_S, PATIENCE_S = 0.005, 120


def method(channel: int, class_id: int, method_id: int, arguments: bytes) -> bytes:
    return struct.pack(">BHIHH", 1, channel, len(arguments) + 4, class_id, method_id) + arguments + b"\xce"


# What a worker sends, and the method that it then waits for.
DIALOGUE = [
    (b"AMQP\0\0\x09\x01", (10, 10)),
    (method(0, 10, 11, table({}) + short("PLAIN") + long(b"\0guest\0guest") + short("en_US")), (10, 30)),
    (method(0, 10, 31, struct.pack(">HIH", 1, 131072, 0)) + method(0, 10, 40, short("/") + b"\0\0"), (10, 41)),
    (method(1, 20, 10, b"\0"), (20, 11)),
    (method(1, 60, 20, b"\0\0" + short("work") + b"\0\0" + table({})), (60, 21)),
]


def worker(context: ssl.SSLContext, link: socket.socket, port: int) -> Iterator[bool]:
    """Yields before it connects, and then whenever it waits for its socket. It ends when it consumes."""
    received, unsent = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = context.wrap_bio(received, unsent, server_hostname="localhost")

    def exchange() -> Iterator[bool]:
        link.sendall(unsent.read())
        yield True
        if not received.write(link.recv(1 << 16)):
            raise ConnectionError("the broker has closed the connection")

    with contextlib.suppress(ssl.SSLWantReadError):
        tls.do_handshake()
    yield True
    link.connect(("127.0.0.1", port))
    while not tls.version():
        yield from exchange()
        with contextlib.suppress(ssl.SSLWantReadError):
            tls.do_handshake()
    for request, wanted in DIALOGUE:
        tls.write(request)
        answer = b""
        while not answer:
            yield from exchange()
            with contextlib.suppress(ssl.SSLWantReadError):
                answer = tls.read(1 << 16)
        check(struct.unpack_from(">HH", answer, 7) == wanted, f"a worker got {answer!r}")


def time_confirms(port: int, context: ssl.SSLContext, pipe: Any) -> None:
    """Says when it is ready, publishes until it is told to stop, and answers with the seconds of each confirm."""
    wire: Any = Wire(port, tls=context)
    wire.open()
    for queue in "work", "neighbour":
        wire.declare(1, queue, {})
    wire.call(1, 85, 10, b"\0", (85, 11))
    pipe.send(None)
    began, sent = time.monotonic(), 0
    waits: list[float] = []
    while not (stopped := pipe.poll()) or len(waits) < sent:
        if not stopped and time.monotonic() >= began + sent * PUBLISH_EVERY_S:
            wire.publish(1, "", "neighbour", bytes(500), flush=True)
            sent += 1
        for event in wire.poll(max(0.001, began + sent * PUBLISH_EVERY_S - time.monotonic())):
            check(isinstance(event, Confirm) and event.ok, f"the publisher got {event}")
            waits += [time.monotonic() - began - n * PUBLISH_EVERY_S for n in range(len(waits), event.tag)]
    pipe.send(waits)


def admit(crowd: dict[socket.socket, Iterator[bool]]) -> list[float]:
    """Returns the seconds after which each worker consumed, without those that the broker has dropped."""
    began, times = time.monotonic(), []
    with selectors.DefaultSelector() as waiting:
        for link, steps in crowd.items():
            next(steps)
            waiting.register(link, selectors.EVENT_READ, steps)
        while waiting.get_map() and (ready := waiting.select(PATIENCE_S)):
            for key, _ in ready:
                with contextlib.suppress(OSError):
                    if next(key.data, False):
                        continue
                    times.append(time.monotonic() - began)
                waiting.unregister(key.fileobj)
    return times


def reconnect_storm(clients: int = 2000, key: str = "P-256", workers: int = 0, curve: str = "") -> dict[str, float]:
    """Starts a broker with a certificate from KEYS and `workers` threads (0: its default), and returns the figures.

    The clients offer only `curve`, such as "prime256v1", or else what the machine's OpenSSL is configured to offer.
    """
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    with contextlib.ExitStack() as stack:
        port, broker = free_port(), Broker(None, *(["--workers", str(workers)] if workers else []))
        stack.callback(broker.end)
        cert, secret = f"{broker.dir}/cert.pem", f"{broker.dir}/key.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", *KEYS[key], "-nodes", "-subj", "/CN=localhost",
                        "-out", cert, "-keyout", secret], check=True, capture_output=True)
        broker.flags += ["--amqps-port", str(port), "--tls-cert", cert, "--tls-key", secret]
        broker.start()
        context = ssl.create_default_context(cafile=cert)
        context.check_hostname = False
        if curve:
            context.set_ecdh_curve(curve)
        crowd = {}
        for _ in range(clients):
            link = stack.enter_context(socket.socket())
            crowd[link] = worker(context, link, port)
            next(crowd[link])
        pipe, its_pipe = multiprocessing.Pipe()
        publisher = multiprocessing.get_context("fork").Process(target=time_confirms, args=(port, context, its_pipe))
        publisher.start()
        stack.callback(publisher.join)
        stack.callback(publisher.kill)
        check(pipe.poll(PATIENCE_S), "the publisher has not started")
        pipe.recv()
        cpu_s = broker.cpu_seconds()
        times = admit(crowd)
        cpu_s = broker.cpu_seconds() - cpu_s
        pipe.send(None)
        check(pipe.poll(PATIENCE_S), "the publisher lacks confirms")
        waits, peak_mib = sorted(pipe.recv()), broker.peak_mib()
    return {"admitted": len(times), "seconds": max(times, default=0), "broker_cpu_s": cpu_s,
            "confirm_p50_ms": waits[len(waits) // 2] * 1e3, "confirm_p99_ms": waits[len(waits) * 99 // 100] * 1e3,
            "confirm_max_ms": waits[-1] * 1e3, "peak_mib": peak_mib}
