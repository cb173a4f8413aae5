"""An old and a new TarryMQ, with `tarrymqctl move_from` between them."""
import contextlib
import http.server
import json
import os
import threading
from typing import Any, Callable, Iterator

from ctl_rig import Rig
from harness import CTL, Broker, Http, Process, check, quote, until

ALL = {"configure": ".*", "write": ".*", "read": ".*"}
PASSWORD = "s3/cr@t"
HOUR_MS = 3600000


class Site(Rig):
    def __init__(self, new: Broker, old: Broker) -> None:
        super().__init__(new)
        self.old, self.there = old, Rig(old)
        self.there.opened = self.opened
        old.api("users/mover", {"password": PASSWORD, "tags": "administrator"}, "PUT")
        old.api("permissions/%2F/mover", ALL, "PUT")
        self.uri = f"amqp://mover:{quote(PASSWORD)}@127.0.0.1:{old.amqp}"
        self.options = ["--management", f"http://127.0.0.1:{old.http}", "--settle", "600ms"]
        self.command = Process(os.path.join(new.dir, "move.log"), self.environment)
        self.client: Any = None   # of the old broker

    def queue(self, name: str, messages: int = 0, **arguments: object) -> None:
        """Declares a queue on the old broker. The argument message_ttl stands for x-message-ttl."""
        self.old.api("queues/%2F/" + quote(name), {"durable": True, "arguments": {
            "x-" + key.replace("_", "-"): value for key, value in arguments.items()}}, "PUT")
        for _ in range(messages):
            publish(self.old, name)

    def move(self, *options: str, **how: Any) -> tuple[str, str]:
        out, err = self.run("move_from", self.uri, *self.options, *options, **how)
        check("s3" not in out + err, f"the output has the password: {out} {err}")
        return out, err

    def start(self, *options: str) -> None:
        self.command.spawn([CTL, "move_from", self.uri, *self.options, "--format", "json", "--quiet", *options])

    def shows(self, holds: Callable[[dict[str, Any]], object], what: str) -> None:
        def latest() -> Any:
            check(self.command.running(), f"{what}: the command has ended: {self.command.log_end()}")
            lines = [line for line in self.command.log().split("\n")[:-1] if line.startswith("{")]
            return lines and holds(json.loads(lines[-1]))
        until(latest, lambda: f"{what}: {self.command.log_end(1)}")

    def waits_for(self, queue: str, note: str, **figures: object) -> None:
        self.shows(lambda state: any(
            row["queue"] == queue and note in row["note"] and figures.items() <= row.items()
            for row in state["queues"]), f"{queue} shows {note!r} and {figures}")

    def ends(self) -> None:
        check(self.command.wait() == 0 and json.loads(self.command.log_end(1))["done"], self.command.log_end())

    def length(self, queue: str) -> int:
        return int(self.api("GET", "queues/%2F/" + quote(queue))["messages"])


def publish(broker: Broker, key: str, exchange: str = "amq.default", **properties: object) -> None:
    broker.api(f"exchanges/%2F/{exchange}/publish", {
        "routing_key": key, "payload": "m", "payload_encoding": "string", "properties": properties})


def policy(broker: Broker, name: str, pattern: str, priority: int, definition: dict[str, object]) -> None:
    broker.api("policies/%2F/" + name, {"pattern": pattern, "priority": priority, "definition": definition}, "PUT")


@contextlib.contextmanager
def disguised(broker: Broker, answer: Callable[[str, int, Any], tuple[int, Any]]) -> Iterator[int]:
    """Yields the port of a proxy, whose `answer` changes the status and the body for a path and its query."""
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            given = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            status, body = answer(self.path, *Http(broker.http).request(self.command, self.path, given or None))
            raw = b"" if status == 204 else json.dumps(body).encode()
            self.send_response(status)
            self.send_header("Content-Length", str(len(raw)))
            self.end_headers()
            self.wfile.write(raw)

        do_POST = do_GET

        def log_message(self, *_: Any, **__: Any) -> None:
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


def run_case(case: Callable[[Site], None], broker: Broker) -> None:
    with Broker() as old:
        site = Site(broker.start(), old)
        with site:
            try:
                case(site)
            finally:
                site.command.end()
