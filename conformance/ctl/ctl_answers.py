"""How tarrymqctl reads the answers of servers that are slow, break off, or write HTTP in other ways than the broker."""
import contextlib
import socket
import subprocess
import threading
import time
from pathlib import Path
from typing import Callable

import pytest

from ctl_rig import REFUSED, UNREACHABLE, contains
from harness import CTL, DEADLINE_S, check

pytestmark = pytest.mark.core

Reply = Callable[[socket.socket], object]
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
EMPTY = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}"


def chunk(data: bytes) -> bytes:
    return b"%x\r\n%s\r\n" % (len(data), data)


def sends(data: bytes, closes: bool = False) -> Reply:
    def reply(client: socket.socket) -> None:
        client.sendall(data)
        if closes:
            client.shutdown(socket.SHUT_WR)
    return reply


def run(replies: list[Reply], *words: str) -> tuple[subprocess.CompletedProcess[str], list[bytes]]:
    """Each header gets the next reply, or else an empty object. Returns the headers too."""
    headers: list[bytes] = []

    def serve() -> None:
        with contextlib.suppress(OSError):
            while True:
                with server.accept()[0] as client, contextlib.suppress(ConnectionError):
                    while header := client.recv(65536):
                        headers.append(header)
                        (replies.pop(0) if replies else sends(EMPTY))(client)

    with socket.create_server(("127.0.0.1", 0)) as server:
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        done = subprocess.run([CTL, "--uri", f"http://127.0.0.1:{server.getsockname()[1]}", "--yes", *words],
                              capture_output=True, text=True, timeout=DEADLINE_S)
        server.shutdown(socket.SHUT_RDWR)
        thread.join(DEADLINE_S)
    return done, headers


@pytest.mark.parametrize("answer", [
    CHUNKED + chunk(b'[{"name"') + chunk(b':"kim"}]') + chunk(b""),
    b'HTTP/1.0 200 OK\r\n\r\n[{"name":"kim"}]',
    b'HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\ncontent-length: 16\r\n\r\n[{"name":"kim"}]'],
    ids=["chunked", "until the end", "interim"])
def test_each_way_to_end_a_body_is_read(answer: bytes) -> None:
    done, _ = run([sends(answer, closes=True)], "-q", "list_users", "name")
    check((done.returncode, done.stdout) == (0, "kim\n"), done)


def test_a_question_is_repeated_if_the_kept_connection_ends() -> None:
    done, headers = run([sends(EMPTY), sends(b"", closes=True)], "-p", "shop", "list_queues")
    check(done.returncode == 0 and len(headers) == 3 and headers[1] == headers[2], (done, headers))


def test_a_download_keeps_its_bytes() -> None:
    text = 'id,error\n1,"two\n\nlines"\n2,no end'
    done, _ = run([sends(CHUNKED + chunk(text.encode()) + chunk(b""))], "export_messages", "--format", "csv")
    check((done.returncode, done.stdout) == (0, text), done)


@pytest.mark.parametrize("closes", [True, False], ids=["closed", "silent"])
def test_a_download_that_breaks_off_says_so(closes: bool) -> None:
    limit = [] if closes else ["--timeout", "2"]
    done, headers = run([sends(CHUNKED + chunk(b'{"id":1}\n{"id"'), closes)], *limit, "export_messages")
    check((done.returncode, done.stdout, len(headers)) == (UNREACHABLE, '{"id":1}\n', 1), (done, headers))
    contains(done.stderr, "the download broke off, so the output is incomplete")


def test_the_timeout_of_a_download_counts_only_silence() -> None:
    def drip(client: socket.socket) -> None:
        client.sendall(CHUNKED)
        for _ in range(25):
            client.sendall(chunk(b"{}\n"))
            time.sleep(0.1)
        client.sendall(chunk(b""))

    done, _ = run([drip], "--timeout", "2", "export_messages")
    check((done.returncode, done.stdout) == (0, "{}\n" * 25), done)


def test_a_refusal_counts_before_the_upload_has_ended(tmp_path: Path) -> None:
    def refuse(client: socket.socket) -> None:
        client.sendall(b'HTTP/1.1 413 Too Large\r\nContent-Length: 22\r\n\r\n{"reason":"too large"}')
        raise ConnectionAbortedError

    (tmp_path / "export").write_text('{"payload":"%s"}' % ("m" * 20_000_000))
    done, headers = run([refuse], "import_messages", str(tmp_path / "export"))
    check(done.returncode == REFUSED and len(headers) == 1, done)
    contains(done.stderr, "line 1: too large")


def test_only_the_own_id_and_vhost_of_a_line_decide_where_it_goes(tmp_path: Path) -> None:
    (tmp_path / "export").write_text(
        r'{"payload": "\\\", \"vhost\": \"no\\", "vhost" : "gr\u00fcn", "id": "1-0-0-2", "x": {"vhost": "no"}}' "\n"
        r'{"a": ["vhost", "no", {"id": "1-0-0-3"}], "id": "1-0-0-1", "b": "vhost", "c": "}", "vhost": "grün"}',
        encoding="utf-8")
    result = b'HTTP/1.1 200 OK\r\nContent-Length: 26\r\n\r\n{"imported":2,"failed":[]}'
    done, (request,) = run([sends(result)], "import_messages", str(tmp_path / "export"))
    check(done.returncode == 0 and request.startswith(b"POST /api/messages/gr%C3%BCn/import "), (done, request))
    check(request.index(b"1-0-0-1") < request.index(b"1-0-0-2"), request)
