"""Measures shovels and deliveries to a URL for `tools/bench manual links`.

tarrymqperf fills a durable queue with persistent messages and confirms, which gives the publish rate. A shovel with
on-confirm then moves them to a second broker, where tarrymqperf checks that each has arrived once and in order. The
shovel runs on the target (pull) or on the source (push). The web server needs Node.js.
"""
import contextlib
import json
import subprocess
import time
from pathlib import Path
from typing import Any

from harness import PERF, Broker, Process, check, free_port, until
from harness.client import connect

QUEUE, SHOVEL = "tarrymqperf.0", "parameters/shovel/%2F/bench"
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


def web_rate(broker: Broker, size: int, count: int) -> float:
    """Returns the signed requests a second."""
    new_queue(broker, {"x-delayed-retry-min": 1000})
    backlog(broker, size, count, "--fill-only")
    port = free_port()
    web = Process(Path(broker.dir, f"web-{port}.log"))
    try:
        web.spawn(["node", "-e", WEB_SERVER, port])
        web.logged("ready")
        began = time.monotonic()
        broker.api(SHOVEL, {"value": {"src-uri": "amqp://", "src-queue": QUEUE, "dest-uri": f"http://127.0.0.1:{port}/",
                                      "dest-http-secret": "whsec_AA=="}}, "PUT")
        until(lambda: any(link["forwarded"] >= count for link in broker.api("shovels")), "the requests have not ended",
              600, pause_s=0.02)
        seconds = time.monotonic() - began
    finally:
        web.end()
    broker.api(SHOVEL, None, "DELETE")
    broker.api("queues/%2F/" + QUEUE, None, "DELETE")
    return count / seconds
