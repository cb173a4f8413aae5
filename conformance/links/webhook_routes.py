"""How a webhook reaches its receiver: lists of URLs, names with several addresses, forbidden addresses and proxies.

    tools/test conformance/links/webhook_routes.py

The proxies here relay everything to one port on loopback, whatever host they are asked for.
"""
import base64
import contextlib
import socket
import ssl

import pytest

from harness import free_port, until
from harness.certificates import Authority
from link_peers import Proxy, Web, reply
from link_rig import FIXTURES, RETRIES, numbered, says

pytestmark = pytest.mark.faults
globals().update(FIXTURES)

ONE_ATTEMPT = {**RETRIES, "x-delivery-limit": 0}


def hook(here, uri, count=1, **keys):
    here.declare("dead")
    here.declare("q", ONE_ATTEMPT)
    here.fill("q", numbered(count))
    here.shovel(dest_uri=uri, **keys)


class WebProxy(Proxy):
    """Opens tunnels, and passes other requests on as they are. `heads` has the start of each connection."""

    def __init__(self, web):
        self.heads, self.refusal = [], b""
        super().__init__(web.port)

    def uri(self, login=""):
        return f"http://{login}127.0.0.1:{self.port}"

    def serve(self, line):
        if not (head := line.recv(1 << 16, socket.MSG_PEEK)):
            return
        self.heads.append(head.decode("latin-1"))
        if head.startswith(b"CONNECT"):
            line.recv(len(head))
            line.sendall(self.refusal or b"HTTP/1.0 200 Connection established\r\n\r\n")
        super().serve(line)


@contextlib.contextmanager
def silence(host, port):
    """The kernel does not answer those who connect while a listener's backlog is full."""
    with socket.create_server((host, port), backlog=0), socket.create_connection((host, port)):
        yield


def test_a_url_that_takes_no_connection_costs_no_attempt(here, web):
    web.answer = lambda _: [reply("200 OK", "Connection: close")]
    with silence("127.0.0.1", silent := free_port()):
        dead = [f"http://127.0.0.1:{free_port()}/", "http://nowhere.test/", f"http://127.0.0.1:{silent}/"]
        hook(here, [*dead, web.uri()], 100, dest_timeout=600)
        here.status(forwarded=100, returned=0)
    assert sorted(request.body for request in web.requests) == sorted(numbered(100))


def test_a_url_gets_requests_again_when_it_is_back(here, serve, web):
    other = serve(Web())
    web.answer = other.answer = lambda _: [reply("200 OK", "Connection: close")]
    here.broker.resolve("back.test", "127.0.0.2")
    hook(here, [other.uri(host="back.test"), web.uri()], 20)
    here.status(forwarded=20, returned=0)
    here.broker.resolve("back.test", "127.0.0.1")
    until(lambda: here.fill("q", [b"m"]) or here.let_pass(0.2) or other.requests, "the URL stays unused")


@pytest.mark.parametrize("status", ["404 Not Found", "500 Internal Server Error"])
def test_a_retry_does_not_stay_with_a_url_that_fails(here, serve, web, status):
    broken = serve(Web())
    broken.answer = lambda _: reply(status)
    here.declare("q", {**ONE_ATTEMPT, "x-delivery-limit": 2})
    here.fill("q", [b"m"])
    here.shovel(dest_uri=[broken.uri(), web.uri()])
    here.status(forwarded=1, returned=1)


def test_an_attempt_is_used_when_all_urls_fail(here):
    hook(here, [f"http://127.0.0.1:{free_port()}/hush?hush", "http://nowhere.test/hush"])
    error = here.take("dead", 1)[0].headers["x-last-error"]
    assert says("refused", "nowhere.test: cannot resolve")(error) and "hush" not in error
    here.status(returned=1)


def test_a_silent_address_does_not_hide_the_next(here, web):
    silent = [f"127.0.0.{number}" for number in range(2, 6)]
    with contextlib.ExitStack() as stack:
        for host in silent:
            stack.enter_context(silence(host, web.port))
        here.broker.resolve("many.test", " ".join([*silent, "127.0.0.1"]))
        hook(here, web.uri(host="many.test"), 10)   # Four times 10 seconds would be more than a request has.
        here.status(forwarded=10, returned=0)


@pytest.mark.parametrize("host", ["127.0.0.1", "self.test"])
def test_a_forbidden_address_stops_the_link_and_costs_no_attempt(here, web, host):
    here.broker.resolve("self.test", "127.0.0.1")
    hook(here, web.uri(host=host), 20, login=here.user("maker", "policymaker"), reconnect_delay=600)
    here.status(state="terminated", reason=says("link_allowed_hosts"), returned=0)
    here.holds("q", 20)
    assert web.accepted == 0
    here.shovel(dest_uri=web.uri(host=host))
    assert {request["X-Delivery-Count"] for request in web.wait_for(20)} == {"0"}


def test_plain_requests_go_to_a_proxy_with_the_whole_url(here, serve, web):
    proxy = serve(WebProxy(web))
    hook(here, "http://far.test/in?a=b", 5, dest_http_proxy=proxy.uri("kim:p%40ss@"), src_prefetch_count=1)
    for request in web.wait_for(5):
        assert (request.line, request["Host"]) == ("POST http://far.test/in?a=b HTTP/1.1", "far.test")
        assert request["Proxy-Authorization"] == "Basic " + base64.b64encode(b"kim:p@ss").decode()
    for wrong in "socks5://hush", "https://hush", "http://kim:hush/x@proxy", 5:
        status, answer = here.try_shovel(dest_uri=web.uri(), dest_http_proxy=wrong)
        assert status == 400 and "dest-http-proxy" in answer["reason"] and "hush" not in answer["reason"], wrong


def test_https_goes_through_a_tunnel_and_is_verified(own, serve, folder):
    authority, context = Authority(folder), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.sign("web", "web", "DNS:good.test"))
    here, web = own(SSL_CERT_FILE=authority.cert), serve(Web(context))
    proxy = serve(WebProxy(web))
    hook(here, "https://good.test/in", dest_http_proxy=proxy.uri("kim:hush@"))
    request, = web.wait_for(1)
    assert says("^CONNECT good.test:443 ", "Proxy-Authorization: Basic")(proxy.heads[0])
    assert request.line == "POST /in HTTP/1.1" and not request.all("Proxy-Authorization")
    here.status(forwarded=1)
    for refusal, cause in (b"", "mismatch"), (reply("407 Log In", body=b"no"), "proxy.*407"):
        here.delete("parameters/shovel/{}/s")
        here.ended()
        proxy.refusal = refusal
        hook(here, "https://other.test/in", dest_http_proxy=proxy.uri())
        assert says(cause)(here.take("dead", 1)[0].headers["x-last-error"])


def test_the_guard_holds_for_the_proxy_and_for_the_receiver_behind_it(own, serve, web):
    here, proxy = own("--link-allowed-hosts", "proxy.test, listed.test, 127.0.0.8/30"), serve(WebProxy(web))
    for name, address in ("proxy", "1"), ("unlisted", "1"), ("inside", "9"):
        here.broker.resolve(name + ".test", "127.0.0." + address)
    allowed = f"proxy.test:{proxy.port}"
    hook(here, "http://unlisted.test/", dest_http_proxy=allowed, reconnect_delay=600)
    here.status(state="terminated", reason=says("link_allowed_hosts"))
    for through in proxy.uri(), f"unlisted.test:{proxy.port}":
        here.shovel(dest_uri="http://listed.test/", dest_http_proxy=through, reconnect_delay=600)
        here.status(state="terminated", reason=says("the proxy", "link_allowed_hosts"))
    here.shovel(dest_uri="http://unknown.test/", dest_http_proxy=allowed)
    assert says("resolve", "link_allowed_hosts")(here.take("dead", 1)[0].headers["x-last-error"])
    assert proxy.accepted == 0
    # The proxy must not look a name up again that is allowed only because of its address.
    for host, start in ("inside.test", "CONNECT 127.0.0.9:80 "), ("listed.test", "POST http://listed.test/ "):
        here.shovel(dest_uri=f"http://{host}/", dest_http_proxy=allowed)
        here.status(state="running", forwarded=0)
        here.fill("q", [b"m"])
        here.status(forwarded=1)
        assert proxy.heads[-1].startswith(start) and web.requests[-1]["Host"] == host


def test_the_brokers_proxy_serves_only_receivers_that_cannot_be_reached_directly(own, serve, web):
    proxy = serve(WebProxy(web))
    here = own(http_proxy=proxy.uri(), no_proxy="10.0.0.0/8, .inside.test,other.test:80")
    for name in "near.test", "gone.test":
        here.broker.resolve(name, "127.0.0.1")
    hook(here, web.uri(host="near.test"))
    here.status(forwarded=1)
    for uri in f"http://gone.test:{free_port()}/", "http://a.inside.test/", "http://other.test/":
        here.shovel(dest_uri=uri)
        here.status(state="running", forwarded=0, returned=0)
        here.fill("q", [b"m"])
        here.take("dead", 1)
    assert proxy.accepted == 0
    here.shovel(dest_uri="http://far.test/in")
    here.status(state="running", returned=0)
    here.fill("q", numbered(20))
    here.status(forwarded=20, returned=0)
    assert web.requests[-1].line == "POST http://far.test/in HTTP/1.1"
