#!/usr/bin/python3
"""Measures shovels and deliveries to a URL in one run, and prints a Markdown table of medians.

  tools/bench_links.py [--rabbitmq PROGRAM] [--rounds 3] [--scale 1]

tarrymqperf fills a durable queue with persistent messages and confirms, which gives the publish rate. A shovel with
on-confirm then moves them to a second broker, where tarrymqperf checks that each has arrived once and in order. The
shovel runs on the target (pull) or on the source (push). The web server needs Node.js.
"""
import argparse
import collections
import contextlib
import json
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
sys.dont_write_bytecode = True
sys.path.append(str(ROOT / "tests"))
from harness import PERF, Broker, Process, check, free_port, until  # noqa: E402
from harness.client import connect  # noqa: E402
from harness.rabbitmq import RabbitMQ  # noqa: E402

QUEUE, SHOVEL = "tarrymqperf.0", "parameters/shovel/%2F/bench"
COUNTS = {16: 2_000_000, 1024: 500_000}   # by the size of a body
RABBITMQ_SHARE, WEB_SHARE = 0.05, 0.1
WEB_SERVER = r"""
require('net').createServer({noDelay: true}, socket => {
  let text = '';
  socket.on('error', () => {}).on('data', data => {
    text += data.latin1Slice();
    const head = text.indexOf('\r\n\r\n');
    if (head < 0 || text.length < head + 4 + Number(/content-length: *(\d+)/i.exec(text)[1])) return;
    text = '';
    socket.write('HTTP/1.1 204 No Content\r\n\r\n');
  });
}).listen(Number(process.argv[1]), '127.0.0.1', () => console.log('ready'));
"""


def backlog(broker: Any, size: int, count: int, step: str) -> Any:
    done = subprocess.run([PERF, "--uri", broker.url, "--json-only", "--keep-queues", "--persistent", "--durable",
                           "--confirm-window", "1000", "--ack-batch", "100", "--prefetch", "1000", "--size", str(size),
                           "--count", str(count), "backlog", step], capture_output=True, text=True)
    check(done.returncode == 0, f"tarrymqperf failed: {done.stdout} {done.stderr}")
    return json.loads(done.stdout.splitlines()[-1])


def new_queue(broker: Any, arguments: dict[str, int]) -> None:
    with contextlib.closing(connect(broker)) as client:
        client.declare(1, QUEUE, arguments)


def shovel_rates(source: Any, target: Any, way: str, size: int, count: int) -> tuple[float, float]:
    """Returns the messages a second of the publisher and of the shovel, whose time includes its start."""
    for broker in source, target:
        new_queue(broker, {})
    published = backlog(source, size, count, "--fill-only")["fill_per_s"]
    owner, ends = (target, (source.url, "amqp://")) if way == "pull" else (source, ("amqp://", target.url))
    with contextlib.closing(connect(target)) as client:
        began = time.monotonic()
        owner.api(SHOVEL, {"value": {"src-uri": ends[0], "src-queue": QUEUE, "dest-uri": ends[1], "dest-queue": QUEUE}},
                  "PUT")
        until(lambda: client.depth(1, QUEUE) >= count, "the shovel has not finished", 600, pause_s=0.01)
        seconds = time.monotonic() - began
    backlog(target, size, count, "--drain-only")
    owner.api(SHOVEL, None, "DELETE")
    for broker in source, target:
        broker.api("queues/%2F/" + QUEUE, None, "DELETE")
    return published, count / seconds


def web_rate(broker: Broker, size: int, count: int, keys: dict[str, str]) -> float:
    new_queue(broker, {"x-delayed-retry-min": 1000})
    backlog(broker, size, count, "--fill-only")
    began = time.monotonic()
    broker.api(SHOVEL, {"value": {"src-uri": "amqp://", "src-queue": QUEUE, **keys}}, "PUT")
    until(lambda: any(link["forwarded"] >= count for link in broker.api("shovels")), "the requests have not ended", 600,
          pause_s=0.02)
    seconds = time.monotonic() - began
    broker.api(SHOVEL, None, "DELETE")
    broker.api("queues/%2F/" + QUEUE, None, "DELETE")
    return count / seconds


def start_rabbitmq(stack: contextlib.ExitStack) -> RabbitMQ:
    node = RabbitMQ(["rabbitmq_shovel"])
    # The tests give it one scheduler, but here it gets its defaults.
    node.environment["RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"] = (
        "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}")
    return stack.enter_context(node)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter,
                                     epilog="The variable TARRYMQ names another program than build/release/tarrymq.")
    parser.add_argument("--rabbitmq", metavar="PROGRAM", help="also measure the shovel of this rabbitmq-server")
    parser.add_argument("--rounds", type=int, default=3, help="how often to measure each figure (default: 3)")
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies the numbers of messages")
    options = parser.parse_args()
    rates: dict[str, dict[int, list[float]]] = collections.defaultdict(lambda: collections.defaultdict(list))

    def note(row: str, size: int, rate: float) -> None:
        rates[row][size].append(rate)
        print(f"{row}, {size} B: {rate:,.0f}/s", file=sys.stderr)

    with contextlib.ExitStack() as stack:
        ours = [stack.enter_context(Broker()) for _ in range(2)]
        pairs: list[tuple[str, list[Any], float]] = [("TarryMQ", ours, 1)]
        if options.rabbitmq:
            os.environ["TARRY_TEST_RABBITMQ"] = options.rabbitmq
            pairs.append(("RabbitMQ", [start_rabbitmq(stack) for _ in range(2)], RABBITMQ_SHARE))
        web, port = Process(Path(ours[0].dir, "web.log")), free_port()
        stack.callback(web.end)
        web.spawn(["node", "-e", WEB_SERVER, port])
        web.logged("ready")
        for size, count in [(size, count * options.scale) for size, count in COUNTS.items()] * options.rounds:
            for name, (source, target), share in pairs:
                for way in "pull", "push":
                    published, moved = shovel_rates(source, target, way, size, max(100, int(count * share)))
                    note(f"{name}, confirmed publishes", size, published)
                    note(f"{name}, shovel ({way})", size, moved)
            plain = {"dest-uri": f"http://127.0.0.1:{port}/"}
            for row, keys in ("requests", plain), ("signed requests", plain | {"dest-http-secret": "whsec_AA=="}):
                note(f"TarryMQ, {row} to a URL", size, web_rate(ours[0], size, max(100, int(count * WEB_SHARE)), keys))

    def cell(row: str, size: int) -> str:
        rate, ratios = statistics.median(rates[row][size]), []
        if row.startswith("TarryMQ, shovel"):
            published = statistics.median(rates["TarryMQ, confirmed publishes"][size])
            ratios.append(f"{rate / published:.0%} of the publishes")
            if theirs := rates.get(row.replace("TarryMQ", "RabbitMQ")):
                ratios.append(f"{rate / statistics.median(theirs[size]):.1f} times RabbitMQ")
        return ", ".join([f"{rate:,.0f}", *ratios])

    print("| Messages a second | 16 B | 1 KiB |\n|---|---|---|")
    for row in rates:
        print(f"| {row} | {' | '.join(cell(row, size) for size in COUNTS)} |")


if __name__ == "__main__":
    main()
