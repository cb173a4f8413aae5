"""Delivery to a URL (rules U1 to U4). webhook_routes.py tests failover and proxies, and link_guard.py where
requests may go.

    tools/test conformance/links/webhooks.py [-k U2]
"""
import base64
import email.utils
import hmac
import itertools
import re
import socket
import ssl
import threading
import time

import pytest

from harness import free_port, until
from harness.certificates import Authority
from link_peers import Server, Web, reply
from link_rig import FIXTURES, RETRIES, numbered, says

pytestmark = pytest.mark.faults
globals().update(FIXTURES)


def hook(here, uri, bodies=(), arguments=None, **keys):
    here.declare("dead")
    here.declare("q", {**RETRIES, **(arguments or {})})
    here.fill("q", bodies)
    here.shovel(dest_uri=uri, **keys)


def held_until(gate):
    return lambda _: reply() if gate.wait(120) else b""


@pytest.mark.core
def test_U1_a_message_becomes_a_post(here, web):
    hook(here, web.uri("/a%20b?c=d", "me%40x:p%3Aw@localhost"))
    here.publish("q", body := bytes(range(256)) * 1000, content_type="image/png", message_id="id-1", headers={
        "text": "grüße", "number": -5, "flag": True, "list": [1], "table": {"a": 1}, "uri_path": "/ignored"})
    request, = web.wait_for(1)
    assert (request.line, request.body) == ("POST /a%20b?c=d HTTP/1.1", body)
    wanted = {"Host": f"localhost:{web.port}", "Content-Type": "image/png", "X-Message-Id": "id-1", "X-Shovel": "s",
              "X-text": "grüße", "X-number": "-5", "X-flag": "true", "X-Delivery-Count": "0",
              "Authorization": "Basic " + base64.b64encode(b"me@x:p:w").decode()}
    assert {name: request[name] for name in wanted} == wanted
    assert not request.all("X-list") + request.all("X-table") + request.all("webhook-signature")
    here.holds("q", 0)
    here.status(state="running", forwarded=1)


def test_U1_without_a_path_in_the_uri_the_message_may_give_one(here, web):
    hook(here, web.uri(""), [b""], src_prefetch_count=1)
    here.fill("q", [b""], {"uri_path": "/orders/7?new=1"})
    assert [request.line for request in web.wait_for(2)] == ["POST / HTTP/1.1", "POST /orders/7?new=1 HTTP/1.1"]


def test_U1_fixed_headers_replace_those_of_the_link_and_the_message(here, web):
    fixed = {"authorization": "Bearer abc", "X-Api-Key": "key", "Content-Type": "application/json", "X-Version": 2,
             "User-Agent": "shop"}
    hook(here, web.uri(host="kim:secret@localhost"), dest_http_headers=fixed)
    here.publish("q", content_type="text/plain", headers={"api-key": "forged", "Api_Key": "forged"})
    request, = web.wait_for(1)
    assert all(request[name] == str(value) for name, value in fixed.items()) and b"forged" not in request.head
    for headers in ({"A": "hush\r\nB: c"}, {"Authorization: hush": ""}, {"host": "hush"}, {"Content-Length": 1},
                    {"A": ["hush"]}, "A: hush", ["A: hush"]):
        status, answer = here.try_shovel(dest_uri=web.uri(), dest_http_headers=headers)
        assert status == 400 and "dest-http-headers" in answer["reason"] and "hush" not in answer["reason"], headers
    assert here.try_shovel(dest_queue="out", dest_http_headers=fixed).status == 400


@pytest.mark.parametrize("key", ["dest_queue", "dest_exchange", "dest_http_proxy"])
def test_U1_a_form_may_leave_a_field_empty(here, web, key):
    hook(here, web.uri(), [b"m"], **{key: ""})
    here.status(forwarded=1)


@pytest.mark.core
def test_U1_no_message_adds_a_line_or_changes_the_host(here, web):
    texts = ["a\r\nAdded: 1", "a\nAdded: 1", "a\rAdded: 1", "a\r\n\r\nPOST / HTTP/1.1", "a\0b", "a: b", " ", "\x7f"]
    paths = [*texts, *("/" + text for text in texts), "@other.test/", "http://other.test/", "//other.test/", "*",
             ".other.test", ":1/", "/ HTTP/1.0", "", 5]
    own = dict.fromkeys(["Shovel", "message-id", "Delivery-Count", "Host", "Content-Length"], "forged")
    messages = [*({"headers": {"uri_path": path}} for path in paths), {"headers": own, "message_id": "id"},
                *({"headers": {text: "v", "name": text}} for text in texts),
                *({name: text} for text in texts for name in ("content_type", "content_encoding", "message_id"))]
    hook(here, web.uri(""), dest_http_secret="secret")
    for properties in messages:
        here.publish("q", b"body", **properties)
    here.holds("q", 0, messages_delayed=0)
    here.holds("dead", len(messages) - len(web.requests))
    assert len(web.requests) >= len(messages) - len(paths)
    for request in web.requests:
        assert re.fullmatch(rb"POST /[!-~]* HTTP/1\.1(\r\n[\w!#$%&'*+.^`|~-]+: [\t -~\x80-\xff]*)+", request.head)
        assert not request.all("Added") and request.body == b"body"
        assert request["Host"] == f"127.0.0.1:{web.port}"
        assert (request["X-Shovel"], request["X-Delivery-Count"]) == ("s", "0")
        assert "forged" not in request.all("X-Message-Id")
    assert set(here.broker.connects("passed")) == {f"127.0.0.1 {web.port}"}


@pytest.mark.core
def test_U2_the_status_decides_between_done_retried_and_dead(here, web):
    attempts = {**dict.fromkeys([200, 201, 202, 299, 400, 413, 415, 422], 1),
                **dict.fromkeys([301, 307, 401, 403, 404, 405, 408, 409, 410, 425, 429, 500, 503, 599], 3)}
    web.answer = lambda request: reply(f"{request.body.decode()} Some Words", "Location: " + web.uri("/moved"))
    hook(here, web.uri(), [b"%d" % code for code in attempts], {"x-delivery-limit": 2})
    letters = {int(letter.body): letter.headers["x-last-error"] for letter in here.take("dead", len(attempts) - 4)}
    assert letters.keys() == {code for code in attempts if code >= 300}
    assert all(f"{code} Some Words" in error for code, error in letters.items())
    here.holds("q", 0, messages_delayed=0)
    for code, count in attempts.items():
        assert [(request.line.split()[1], int(request["X-Delivery-Count"])) for request in web.requests
                if int(request.body) == code] == [("/hook", number) for number in range(count)]


def test_U2_retry_after_lengthens_the_delay_up_to_a_day(here, web):
    later = email.utils.formatdate(time.time() + 7200, usegmt=True)
    delays = {"3600": 3600, "900.5": 901, later: 7200, str(int(time.time()) + 1800): 1800, "9" * 30: 86400,
              **dict.fromkeys(["soon", "-5", "0", "1", "Sun, 06 Nov 1994 08:49:37 GMT"], 600)}
    web.answer = lambda request: reply("413 Not Now" if request.body == b"3600" else "500 Not Now",
                                       "retry-after: " + request.body.decode())
    began = time.time()
    hook(here, web.uri(), [text.encode() for text in delays], {"x-delayed-retry-min": 600_000})
    here.holds("q", 0, messages_delayed=len(delays))
    for message in here.get("queues/{}/q/delayed?page=1")["items"]:
        assert began - 2 <= message["due_at"] / 1000 - delays[message["payload"]] <= time.time() + 2, message


def test_U2_a_receiver_that_asks_for_a_pause_gets_single_requests(here, web):
    web.answer = lambda _: reply("429 Slow Down", "Retry-After: 3600")
    began = time.monotonic()
    hook(here, web.uri(), numbered(100))
    here.status(waiting_for=says("pause"), returned=lambda count: count >= 10)
    here.broker.skip(5)
    here.status(waiting_for=says("pause"), returned=lambda count: count >= 11)
    assert len(web.requests) <= 11 + (time.monotonic() - began) // 5
    web.answer = lambda _: reply()
    here.broker.skip(60)
    here.holds("q", 0)


def test_U2_one_tenant_that_asks_for_a_pause_does_not_stop_the_others(here, web):
    web.answer = lambda request: reply("429 No", "Retry-After: 3600") if request["X-key"] == "a" else reply()
    here.declare("q", {**RETRIES, "x-group-by": "header:key"})
    here.fill("q", numbered(30), {"key": "a"})
    here.fill("q", numbered(60), {"key": "b"})
    here.shovel(dest_uri=web.uri(), src_prefetch_count=1)
    here.status(forwarded=60, returned=30)


def test_U2_a_receiver_that_refuses_everything_does_not_empty_a_queue_without_dead_letters(here, web):
    web.answer = lambda _: reply("400 Wrong Signature")
    here.declare("q", {"x-delayed-retry-min": 600_000})
    here.fill("q", numbered(50))
    here.shovel(dest_uri=web.uri())
    here.holds("q", 0, messages_delayed=40)


def test_U2_the_error_has_the_start_of_the_body_but_no_secret(here, web):
    def answer(request):
        target = request.line.split()[1]
        echo = "\n".join([target, target.replace("/", "\\/"), request["Authorization"],
                          request["X-Key"].upper()])
        return reply("422 No " + target, body=f"currency\r\n  is missing\x1b {echo} {'x' * 100_000}".encode())

    web.answer = answer
    hook(here, web.uri("/in/path-hush?k=q-hush", "kim:hush@localhost"), [b"m"], dest_http_headers={"X-Key": "a hush"})
    error = here.take("dead", 1)[0].headers["x-last-error"]
    assert error.startswith("HTTP/1.1 422 No (hidden)") and r": currency is missing\x1b (hidden)" in error
    assert "hush" not in error.lower() and base64.b64encode(b"kim:hush").decode() not in error
    assert error.endswith("xxx...") and len(error) < 500


def test_U2_the_error_has_the_exception_of_a_stack_trace(here, web):
    trace = b"Traceback (most recent call last):\n" + b'  File "a.py", line 1\n' * 50 + b"KeyError: 'CHF'"
    web.answer = lambda request: reply("422 No", body=trace)
    hook(here, web.uri("/in"), [b"m"])
    assert here.take("dead", 1)[0].headers["x-last-error"] == "HTTP/1.1 422 No: KeyError: 'CHF'"


@pytest.mark.parametrize("host, error", [("127.0.0.1", "refused"), ("nowhere.test", "resolve")])
def test_U2_an_unreachable_server_costs_an_attempt(here, host, error):
    hook(here, f"http://{host}:{free_port()}/", [b"m"], {"x-delivery-limit": 2})
    assert says(error)(here.take("dead", 1)[0].headers["x-last-error"])
    here.status(returned=3, forwarded=0)


def test_U2_the_source_must_be_a_queue_here_with_retries(here, there, web):
    here.declare("q")
    here.declare("retried", RETRIES)
    for source, word in (({}, "retr"), ({"src_queue": "missing"}, "retr|missing"),
                         ({"src_queue": "retried", "src_uri": there.uri()}, "src-uri|this broker"),
                         ({"src_queue": None, "src_exchange": "amq.topic"}, "src-exchange")):
        status, answer = here.try_shovel(dest_uri=web.uri(), **source)
        assert status == 400 and says(word)(answer["reason"]), (source, answer)
    here.put("retry-rules/{}/r", {"pattern": "^q$", "min": 100})
    here.shovel(dest_uri=web.uri())


def test_U2_a_queue_that_loses_its_retries_does_not_loop(here, web):
    web.answer = lambda _: reply("500 No")
    here.declare("q")
    here.put("retry-rules/{}/r", {"pattern": "^q$", "min": 100})
    here.shovel(dest_uri=web.uri(), reconnect_delay=600)
    here.status(state="running")
    here.delete("retry-rules/{}/r")
    here.fill("q", [b"m"])
    here.status(state="terminated", reason=says("retr"))
    here.holds("q", 1)
    assert len(web.requests) <= 1


def test_U2_the_queues_rate_holds(here, web):
    began = time.monotonic()
    hook(here, web.uri(), numbered(21), {"x-rate-limit": "20/s burst 1"})
    assert web.wait_for(21)[-1].at - began >= 0.99


@pytest.mark.parametrize("status", [404, 503])
def test_U2_the_queues_breaker_spares_the_messages_in_an_outage(here, web, status):
    web.answer = lambda _: reply(f"{status} Down")
    hook(here, web.uri(), numbered(100), {"x-breaker-failures": 3, "x-breaker-probe-max": 100, "x-delivery-limit": 2},
         src_prefetch_count=2)
    here.shows("queues/{}/q/flow", {"breaker": says("'open'")})
    web.wait_for(len(web.requests) + 10)
    web.answer = lambda _: reply()
    here.status(forwarded=100)
    here.holds("dead", 0)


def test_U2_the_order_of_each_key_holds_across_retries(here, web):
    done = {"a": [], "b": [], "c": []}

    def answer(request):
        if int(request.body) % 5 == 0 and request["X-Delivery-Count"] == "0":
            return reply("500 Once")
        done[request["X-key"]].append(request.body)
        return reply()

    web.answer = answer
    hook(here, web.uri(), [], {"x-group-by": "header:key", "x-group-order": "keep"})
    for key in done:
        here.fill("q", numbered(20), {"key": key})
    here.status(forwarded=60, returned=12)
    assert done == dict.fromkeys(done, numbered(20))


@pytest.mark.parametrize("prefetch, at_once", [(None, 10), (3, 3)])
def test_U3_so_many_requests_run_at_once_over_kept_connections(here, web, prefetch, at_once):
    web.answer = held_until(gate := threading.Event())
    hook(here, web.uri(), numbered(300), src_prefetch_count=prefetch)
    web.wait_for(at_once)
    here.holds("q", 300 - at_once, at_once)
    gate.set()
    here.holds("q", 0)
    assert sorted(request.body for request in web.requests) == sorted(numbered(300)) and web.accepted < 100


def test_U3_a_kept_connection_that_the_server_has_closed_costs_no_attempt(here, web):
    web.answer = lambda _: [reply()]
    hook(here, web.uri(), numbered(100), {"x-delivery-limit": 0}, src_prefetch_count=2)
    here.status(forwarded=100, returned=0)


@pytest.mark.parametrize("timeout, seconds", [(None, 30), (600, 600)])
def test_U3_a_request_has_a_time_limit(here, web, timeout, seconds):
    web.answer = held_until(threading.Event())
    hook(here, web.uri(), [b"m"], {"x-delivery-limit": 0}, dest_timeout=timeout)
    web.wait_for(1)
    if timeout:
        here.let_pass(100)
        here.holds("q", 0, 1)
    here.broker.skip(seconds)
    assert says("time|no answer")(here.take("dead", 1)[0].headers["x-last-error"])


def test_U3_a_pause_ends_what_is_in_flight_and_loses_nothing(here, web):
    web.answer = held_until(gate := threading.Event())
    hook(here, web.uri(), numbered(20), {"x-delivery-limit": 0}, dest_timeout=600)
    web.wait_for(10)
    here.put("shovels/{}/s/pause")
    here.status(paused=True)
    here.broker.skip(5)   # It waits so long for the answers.
    here.holds("q", 20, consumers=0)
    gate.set()
    until(lambda: not web.sockets, "a connection stays open")
    here.put("shovels/{}/s/resume")
    here.holds("q", 0)
    assert sorted(request.body for request in web.requests[10:]) == sorted(numbered(20))


OK, CHUNKED = b"HTTP/1.1 200 OK\r\n", b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
# What a server sends before it closes or repeats without end, and whether the message counts as delivered.
ANSWERS = {
    "chunks": (CHUNKED + b"2;x=y\r\nok\r\n0\r\nTrailer: t\r\n\r\n", b"", True),
    "an interim answer": (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Hints\r\nLink: x\r\n\r\n" + reply(), b"", True),
    "no content": (b"HTTP/1.1 204 No Content\r\n\r\n", b"", True),
    "HTTP/1.0 without a length or a reason": (b"HTTP/1.0 200\r\n\r\nbody", b"", True),
    "a huge body": (OK + b"Content-Length: 99999999999999\r\n\r\n", b"x" * 65536, True),
    "an endless body": (OK + b"\r\n", b"x" * 65536, True),
    "endless chunks": (CHUNKED, b"1\r\nx\r\n" * 1000, True),
    "half a head": (OK + b"Content-", b"", True),
    "nothing": (b"", b"", False),
    "half a status": (b"HTTP/1.1 20", b"", False),
    "another protocol": (b"SSH-2.0-OpenSSH\r\n\r\n", b"", False),
    "an endless line": (b"HTTP/1.1 200 ", b"x" * 65536, False),
    "endless fields": (OK, b"A: b\r\n" * 1000, False),
    "endless interim answers": (b"", b"HTTP/1.1 100 Continue\r\n\r\n" * 100, False),
    "control characters": (b"HTTP/1.1 500 \x1b[2J\xff\0" + b"x" * 6000 + b"\r\n\r\n", b"", False)}


@pytest.mark.parametrize("kind", ANSWERS)
def test_U3_an_odd_answer_ends_only_its_request(here, web, kind):
    start, repeated, delivered = ANSWERS[kind]
    pieces = itertools.chain([start], itertools.repeat(repeated) if repeated else [])
    web.answer = lambda request: reply() if request.body == b"next" else pieces
    hook(here, web.uri(), [b"odd", b"next"], {"x-delivery-limit": 0}, src_prefetch_count=1, dest_timeout=600)
    here.status(forwarded=1 + delivered, pending=0)
    for letter in here.take("dead", 0 if delivered else 1):
        assert letter.body == b"odd" and letter.headers["x-last-error"].isprintable()


def test_U3_an_untidy_200_is_a_success_although_the_server_keeps_the_connection(here, web):
    end = b"Content-Length: 0\r\n\r\n"
    answers = [
        *(line + b"\r\n" + end for line in (b"HTTP/2 200", b"http/1.1 200 OK", b"HTTP/1.1  200 OK", b"HTTP/1.1 200OK")),
        *(OK + field + b"\r\n" + end for field in (b"A : b", b": b", b"A b", b"A: \1\xff", b"A: " + b"x" * 90_000)),
        b"HTTP/1.1 200 OK\nContent-Length: 0\n\n", b"HTTP/1.1 200 OK\r\r\nContent-Length: 0\r\r\n\r\r\n",
        OK + b"Content-Length: 2\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
        OK + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\nok", OK + b"Content-Length: 2 bytes\r\n\r\nok",
        CHUNKED + b"2\nok\n0\n\n", OK + b"\r\n", OK + b"Content-Length: 9\r\n\r\nok"]
    web.answer = lambda request: answers[int(request.body)]
    hook(here, web.uri(), numbered(len(answers)), dest_timeout=600)
    here.status(forwarded=len(answers), returned=0)


class Hasty(Server):
    """Answers after the header, and reads the body only if it has accepted it."""
    status, size, done = "", 0, threading.Event()

    def serve(self, line):
        with line.makefile("rb") as stream:
            while stream.readline().strip():
                pass
            line.sendall(reply(self.status))
            if self.status.startswith("200"):
                self.size = len(stream.read())
            else:
                self.done.wait(120)


@pytest.mark.parametrize("status", ["413 Too Large", "200 OK"])
def test_U3_an_answer_may_come_before_the_request_has_ended(here, serve, status):
    server = serve(Hasty())
    server.status, server.done = status, threading.Event()
    server.listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    hook(here, f"http://127.0.0.1:{server.port}/", [bytes(8 << 20)], dest_timeout=600)
    if status == "200 OK":
        here.status(forwarded=1)
        until(lambda: server.size == 8 << 20, lambda: f"only {server.size} bytes came")
    else:
        here.status(refused=1, last_error=says("413"))
    server.done.set()


def test_U3_an_answer_may_come_a_byte_at_a_time(here, web):
    def trickle(_):
        for byte in CHUNKED + b"0\r\n\r\n":
            yield bytes([byte])
            here.get("shovels/{}")   # The links' thread has had a turn.

    web.answer = trickle
    hook(here, web.uri(), [b"m"])
    here.status(forwarded=1, returned=0)


def test_U3_an_answer_that_nobody_asked_for_settles_no_other_message(here, web):
    web.answer = lambda request: reply() + reply() if request.body == b"0" else reply("400 Bad")
    hook(here, web.uri(), numbered(2), src_prefetch_count=1)
    assert here.bodies("dead", 1) == [b"1"]


def test_U3_https_is_verified(own, serve, folder):
    authority, context = Authority(folder), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.sign("web", "web", "DNS:good.test"))
    here, web = own(SSL_CERT_FILE=authority.cert), serve(Web(context))
    for host in "good.test", "other.test":
        here.broker.resolve(host, "127.0.0.1")
    hook(here, web.uri(host="other.test"), [b"m"], {"x-delivery-limit": 0})
    assert says("mismatch")(here.take("dead", 1)[0].headers["x-last-error"]) and not web.requests
    here.shovel(dest_uri=web.uri(host="good.test"), src_prefetch_count=1)
    here.status(state="running", returned=0)
    here.fill("q", bodies := numbered(5, size=200_000))
    assert [request.body for request in web.wait_for(5)] == bodies and web.accepted < 6


@pytest.mark.core
def test_U4_requests_are_signed_as_standard_webhooks_describes(here, web):
    secrets = [bytes(range(24)), b"plain text", b"Ym90aCB3YXlz", b"both ways"]
    began = int(time.time())
    hook(here, web.uri(),
         dest_http_secret=["whsec_" + base64.b64encode(secrets[0]).decode(), "plain text", "Ym90aCB3YXlz"])
    here.publish("q", b'{"a": "\xff\0"}', message_id="msg_1")
    request, = web.wait_for(1)
    assert request["webhook-id"] == "msg_1" and began <= int(request["webhook-timestamp"]) <= time.time()
    signed = f"msg_1.{request['webhook-timestamp']}.".encode() + request.body
    assert request["webhook-signature"].split(" ") == [
        "v1," + base64.b64encode(hmac.digest(secret, signed, "sha256")).decode() for secret in secrets]
    for secret in "", "whsec_!", [], 5:
        assert here.try_shovel(dest_uri=web.uri(), dest_http_secret=secret).status == 400, secret


def test_U4_a_message_without_an_id_gets_one_that_stays_and_is_its_own(own, web):
    def ids(count):
        return {request["webhook-id"] for request in web.requests if request["X-Delivery-Count"] == str(count)}

    here = own()
    web.answer = lambda _: reply("500 No")
    hook(here, web.uri(), [b"twin", b"twin", b"other"], {"x-delayed-retry-min": 600_000}, dest_http_secret="secret")
    here.holds("q", 0, messages_delayed=3)
    assert here.broker.stop() == 0
    here.broker.start()
    assert here.request("POST", "queues/{}/q/delayed/redeliver", {"all": True}).status < 300
    web.wait_for(6)
    assert len(ids(0)) == 3 and ids(1) == ids(0)
