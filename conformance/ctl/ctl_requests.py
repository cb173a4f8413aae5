"""What tarrymqctl sends to a server that stands in for a proxy."""
import http.server
import subprocess
import threading

import pytest

from ctl_rig import UNREACHABLE
from harness import CTL, DEADLINE_S, check

pytestmark = pytest.mark.core


def run(path: str, *words: str, only: str = "") -> tuple[subprocess.CompletedProcess[str], list[str]]:
    """Returns the requests too. The server answers GETs and dry runs, or `only` that path, and hangs up on others."""
    requests = []

    class Proxy(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            harmless = self.command == "GET" or b'"dry_run":true' in body
            requests.append(f"{'asks' if harmless else 'changes'} {self.path}")
            self.close_connection = self.path != only if only else not harmless
            if not self.close_connection:
                self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")

        do_POST = do_PUT = do_DELETE = do_GET

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        done = subprocess.run([CTL, "--uri", f"http://127.0.0.1:{server.server_port}{path}", "--yes", *words],
                              capture_output=True, text=True, timeout=DEADLINE_S)
        server.shutdown()
    return done, requests


@pytest.mark.parametrize("words",
                         [("redrive", "dlq", "--limit", "10"), ("delete_queue", "q"), ("set_user_tags", "kim")])
def test_a_change_whose_answer_is_lost_is_not_repeated(words: tuple[str, ...]) -> None:
    done, requests = run("", *words)
    check(sum(one.startswith("changes") for one in requests) == 1 and len(requests) > 1, requests)
    check(done.returncode == UNREACHABLE and "may have been carried out" in done.stderr, done)


def test_a_backup_stands_if_the_broker_then_goes() -> None:
    done, requests = run("", "backup", "/var/backups/today", only="/api/backup")
    check(requests[0] == "changes /api/backup" and requests[-1].startswith("asks /api/queues"), requests)
    check(done.returncode == 0, done)


@pytest.mark.parametrize("path, prefix",
                         [("/mq/a%20b/", "/mq/a%20b"), ("/mq/api", "/mq"), ("/api/", ""), ("/#/queues", "")])
def test_the_path_of_the_uri_comes_before_the_api(path: str, prefix: str) -> None:
    done, requests = run(path, "ping")
    check(requests == [f"asks {prefix}/api/whoami"], (done, requests))


@pytest.mark.parametrize("command, route", [("delete_user", "users"), ("delete_vhost", "vhosts")])
def test_there_is_no_dry_run_that_nobody_would_read(command: str, route: str) -> None:
    done, requests = run("", "--quiet", command, "old", only=f"/api/{route}/old")
    check(done.returncode == 0 and requests == [f"changes /api/{route}/old"], (done, requests))
