"""A broker on which the manual's examples for operators run as written.

The default ports become free ones, the package's paths move into a temporary directory, and a line
`systemctl ACTION tarrymq` acts on that broker.
"""
import contextlib
import json
import os
import re
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pika
from harness import BUILD, DEADLINE_S, Broker, check, free_ports, until

SHELL_PRELUDE = """set -euo pipefail
curl() { command curl --fail --silent --show-error --noproxy '*' "$@"; }
"""


class Example(NamedTuple):
    name: str
    language: str
    text: str


class Site:
    """A broker in a directory that stands in for a machine with the package installed."""

    def __init__(self, folder: str) -> None:
        self.folder = Path(folder)
        self.log = self.folder / "log" / "tarrymq.log"
        self.log.parent.mkdir()
        (self.folder / "data-backups").mkdir()
        metrics, amqps, https = free_ports(3)
        self.broker = Broker(folder, "--metrics-port", str(metrics), "--log-file", str(self.log))
        self.ports = {"5672": self.broker.amqp, "15672": self.broker.http, "15692": metrics, "5671": amqps,
                      "15671": https}
        self.environment = {name: value for name, value in os.environ.items()
                            if not name.startswith("TARRYMQ") and not name.lower().endswith("_proxy")}
        self.environment.update(
            PATH=BUILD + os.pathsep + os.environ["PATH"],
            TARRYMQCTL_URI=f"http://guest:guest@127.0.0.1:{self.broker.http}",
            TARRYMQ_AMQP_PORT=str(self.broker.amqp), TARRYMQ_HTTP_PORT=str(self.broker.http))

    def fill(self) -> None:
        """Gives `orders` one ready message and one waiting retry, and `failed-messages` one dead letter."""
        with pika.BlockingConnection(pika.URLParameters(self.broker.url)) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("failed-messages", durable=True)
            channel.queue_declare("orders", durable=True, arguments={
                "x-delayed-retry-min": 3_600_000, "x-dead-letter-exchange": "",
                "x-dead-letter-routing-key": "failed-messages"})
            for body, requeue in ((b"dead", False), (b"waiting", True), (b"ready", None)):
                channel.basic_publish("", "orders", body, pika.BasicProperties(delivery_mode=2))
                if requeue is not None:
                    channel.basic_reject(channel.basic_get("orders")[0].delivery_tag, requeue=requeue)
        self.wait_until_filled()

    def wait_until_filled(self) -> None:
        wanted = {"orders": (1, 1), "amq.retry-orders": (0, 0), "failed-messages": (1, 0)}
        until(lambda: wanted == {
            queue["name"]: (queue["messages_ready"], queue["messages_delayed"]) for queue in self.json("/api/queues")},
            f"the queues hold {wanted}")

    def get(self, path: str) -> tuple[int, str]:
        response = self.broker.request("GET", path)
        return response.status, response.text

    def json(self, path: str) -> Any:
        status, text = self.get(path)
        check(status == 200, f"GET {path}: {status} {text}")
        return json.loads(text)

    def localized(self, text: str) -> str:
        text = re.sub(r"\b(?:%s)\b" % "|".join(self.ports), lambda port: str(self.ports[port[0]]), text)
        for theirs, ours in (("0.0.0.0", "127.0.0.1"), ("tarrymq:tarrymq", f"{os.getuid()}:{os.getgid()}"),
                             ("/var/lib/tarrymq", str(self.folder / "data")),
                             ("/var/log/tarrymq", str(self.log.parent))):
            text = re.sub(r"(?<![\d.])" + re.escape(theirs), ours, text)
        return text

    def shell(self, script: str) -> str:
        done = subprocess.run(["bash", "-c", SHELL_PRELUDE + self.localized(script)], cwd=self.folder, text=True,
                              env=self.environment, stdin=subprocess.DEVNULL, capture_output=True, timeout=DEADLINE_S)
        check(done.returncode == 0, f"status {done.returncode}: {done.stderr[-200:]} in: {script}")
        return done.stdout

    def systemctl(self, action: str) -> None:
        check(action in ("start", "stop", "restart", "reload"), "unknown action " + action)
        if action == "reload":
            self.broker.signal(signal.SIGHUP)
        if action in ("stop", "restart"):
            check(self.broker.stop() == 0, "the broker did not stop cleanly")
        if action in ("start", "restart"):
            self.broker.start()

    def run(self, text: str) -> None:
        # Splitting at a pattern with one group puts the actions at the odd positions.
        for position, part in enumerate(re.split(r"^systemctl (\w+) tarrymq$", text, flags=re.M)):
            if position % 2:
                self.systemctl(part)
            elif part.strip():
                self.shell(part)
        # A reader's shell keeps exported variables for the next block.
        for name, value in re.findall(r"^export (\w+)=(.*)$", text, re.M):
            self.environment[name] = self.shell(f'printf %s "{value}"')

    @contextlib.contextmanager
    def started_by(self, example: Example) -> Iterator[None]:
        """Runs the broker that an example starts, in place of the site's own."""
        if example.language == "toml":
            (self.folder / "example.toml").write_text(self.localized(example.text))
            command = "tarrymq --config example.toml"
        else:
            preparation, _, command = example.text.rstrip().rpartition("\n")
            self.shell(preparation)
        # The script ignores its arguments, which are the site's own command.
        self.broker.wrapper = ["bash", "-c", "exec env " + self.localized(command)]
        try:
            self.broker.start(cwd=self.folder, env=self.environment)
            yield
            check(self.broker.stop() == 0, "no clean stop after: " + example.text)
        finally:
            self.broker.end()


@contextlib.contextmanager
def running_site() -> Iterator[Site]:
    with tempfile.TemporaryDirectory(prefix="tarrymq-test-") as folder:
        site = Site(folder)
        with site.broker:
            site.fill()
            yield site
