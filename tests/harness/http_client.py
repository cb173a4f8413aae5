"""The tests' HTTP client. It ignores the user's proxies and follows no redirect."""
import base64
import dataclasses
import http.client
import json
import ssl
import urllib.parse
from typing import Any, Iterator, Mapping

from .checks import DEADLINE_S, check


def quote(text: object) -> str:
    """Makes one part of a path."""
    return urllib.parse.quote(str(text), safe="")


def without_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """The broker writes its objects field by field, so a mistake could give one a name twice."""
    fields = dict(pairs)
    if len(fields) < len(pairs):
        names = [name for name, _ in pairs if "\ufffd" not in name]   # Other bytes of a client may look alike.
        check(len(set(names)) == len(names), f"an object has a name twice: {names}")
    return fields


@dataclasses.dataclass
class Response:
    """It unpacks as `status, body`."""

    status: int
    headers: http.client.HTTPMessage
    raw: bytes

    @property
    def text(self) -> str:
        return self.raw.decode()

    @property
    def body(self) -> Any:
        """The decoded JSON, or else the text."""
        return (json.loads(self.raw, object_pairs_hook=without_repeats)
                if self.raw and "json" in self.headers.get("Content-Type", "") else self.text)

    def __iter__(self) -> Iterator[Any]:
        return iter((self.status, self.body))


class Http:
    """Each request has a connection of its own, unless `keep_alive` is set. With login=None it does not log in."""

    def __init__(self, port: int, login: str | None = "guest:guest", host: str = "127.0.0.1",
                 tls: ssl.SSLContext | None = None, timeout: float = DEADLINE_S, keep_alive: bool = False) -> None:
        self.port, self.login, self.host = port, login, host
        self.tls, self.timeout, self.keep_alive = tls, timeout, keep_alive
        self.kept: http.client.HTTPConnection | None = None

    def connect(self) -> http.client.HTTPConnection:
        if self.tls:
            return http.client.HTTPSConnection(self.host, self.port, timeout=self.timeout, context=self.tls)
        return http.client.HTTPConnection(self.host, self.port, timeout=self.timeout)

    def request(self, method: str, path: str, body: object = None,
                headers: Mapping[str, str] | None = None) -> Response:
        """A body of bytes is sent as it is, and any other as JSON."""
        sent = {} if body is None else {"Content-Type": "application/json"}
        if self.login is not None:
            sent["Authorization"] = "Basic " + base64.b64encode(self.login.encode()).decode()
        payload = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        connection, self.kept = self.kept or self.connect(), None
        try:
            connection.request(method, path, payload, {**sent, **(headers or {})})
            reply = connection.getresponse()
            response = Response(reply.status, reply.msg, reply.read())
            self.kept = connection if self.keep_alive else None
            return response
        finally:
            if not self.kept:
                connection.close()

    def api(self, path: str, body: object = None, method: str | None = None) -> Any:
        """Returns the body of a request below /api/ that must succeed. It is a GET, or with a body a POST."""
        method = method or ("GET" if body is None else "POST")
        response = self.request(method, "/api/" + path, body)
        check(response.status < 300, f"{method} /api/{path}: {response.status} {response.raw[:300]!r}")
        return response.body

    def close(self) -> None:
        if self.kept:
            self.kept.close()
            self.kept = None
