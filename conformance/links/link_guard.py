"""Which hosts links may reach (rules S24 and U5).

    tools/test conformance/links/link_guard.py

The brokers run under link_shim.c, which answers their lookups and stops every connect() that is not for loopback. So
nothing could reach a forbidden address even if the guard were wrong. A case fails if the shim had to stop one.
"""
import pytest

from link_peers import reply
from link_rig import FIXTURES, RETRIES, says

pytestmark = pytest.mark.faults
globals().update(FIXTURES)

NEVER = ["169.254.169.254", "169.254.0.1", "169.254.170.2", "fe80::1", "febf::1", "fd00:ec2::254", "100.100.100.200",
         "::ffff:169.254.169.254", "64:ff9b::a9fe:a9fe", "64:ff9b:1::a9fe:a9fe", "::169.254.169.254",
         "2002:a9fe:a9fe::"]
LOOPBACK = ["127.0.0.1", "127.1.2.3", "::1", "::ffff:127.0.0.1", "0.0.0.0", "::"]
is_refusal = says("link_allowed_hosts|link-local|metadata|loopback")


def literal(address):
    return f"[{address}]" if ":" in address else address


class Trial:
    """Points links of one kind at hosts. The port is always that of the case's own server."""

    def __init__(self, site, scheme, peer, web):
        self.site, self.scheme, self.server = site, scheme, web if scheme == "http" else peer
        peer.confirms, web.answer = True, lambda _: [reply("200 OK", "Connection: close")]
        site.declare("q", {**RETRIES, "x-delivery-limit": 0})

    def put(self, host, **keys):
        self.site.request("DELETE", "parameters/shovel/{}/s")
        self.site.ended()
        return self.site.try_shovel(dest_uri=f"{self.scheme}://{host}:{self.server.port}", reconnect_delay=0, **keys)

    def reaches(self, host, **keys):
        assert self.put(host, **keys).status == 201, host
        self.site.fill("q", [b"m"])
        self.site.status(forwarded=bool)
        assert f"127.0.0.1 {self.server.port}" in self.site.broker.connects("passed"), "the shim sees no connect()"

    def is_refused(self, host, at_once=False, **keys):
        before, (status, answer) = self.server.accepted, self.put(host, **keys)
        if at_once or status != 201:
            assert status == 400 and is_refusal(answer["reason"]), (host, status, answer)
        else:
            self.site.fill("q", [b"m"])
            assert is_refusal(self.site.status(last_error=bool)["last_error"]), (host, self.site.status())
        assert self.server.accepted == before and not self.site.broker.connects("stopped"), host


@pytest.fixture(params=["amqp", "http"])
def trial(request, peer, web):
    """Each case begins with a link that works, which shows that the shim is in place."""
    def begin(site):
        made = Trial(site, request.param, peer, web)
        site.broker.resolve("hook.good.test", "127.0.0.1")
        made.reaches("hook.good.test")
        return made

    return begin


@pytest.mark.core
def test_S24_link_local_and_metadata_addresses_are_refused_however_they_are_named(here, trial):
    links = trial(here)
    for address in NEVER:
        links.is_refused(literal(address), at_once=True)
        here.broker.resolve("bad.test", address)
        links.is_refused("bad.test")
    for spelling in "2852039166", "0xa9fea9fe", "0251.0376.0251.0376", "169.254.43518", "x@169.254.169.254":
        links.is_refused(spelling)
    upstream = {"value": {"uri": "amqp://" + NEVER[0]}}
    status, answer = here.request("PUT", "parameters/federation-upstream/{}/u", upstream)
    assert status == 400 and is_refusal(answer["reason"])


def test_S24_no_setting_allows_them(own, trial):
    links = trial(here := own("--link-allowed-hosts", "*.test, 0.0.0.0/0, ::/0"))
    for address in NEVER:
        here.broker.resolve("bad.test", address)
        links.is_refused("bad.test")
        links.is_refused(literal(address), at_once=True)


def test_S24_the_setting_lists_names_and_networks(own, trial):
    links = trial(here := own("--link-allowed-hosts", "*.good.test, exact.test, 127.0.0.8/30"))
    for host in "exact.test", "EXACT.test", "notgood.test", "good.test.other.test", "sub.exact.test":
        here.broker.resolve(host, "127.0.0.1")
        here.broker.resolve(host.lower(), "127.0.0.1")
        (links.reaches if host.lower() == "exact.test" else links.is_refused)(host)
    links.is_refused("127.0.0.1", at_once=True)
    links.is_refused("127.0.0.12", at_once=True)
    here.broker.resolve("inside.test", "127.0.0.9")
    assert links.put("inside.test").status == 201
    here.fill("q", [b"m"])
    here.status(last_error=bool)   # Nothing listens there.
    assert f"127.0.0.9 {links.server.port}" in here.broker.connects("passed")


def test_S24_without_the_setting_only_administrators_reach_loopback(here, own, trial):
    links, login = trial(here), here.user("maker", "policymaker")
    for address in LOOPBACK:
        here.broker.resolve("self.test", address)
        links.is_refused("self.test", login=login)
        links.is_refused(literal(address), login=login)
    listed = own("--link-allowed-hosts", "127.0.0.1")
    trial(listed).reaches("localhost", login=listed.user("maker", "policymaker"))


def test_U5_each_connection_is_checked_after_its_own_lookup(here, trial):
    links = trial(here)
    here.broker.resolve("mixed.test", f"{NEVER[0]} {NEVER[3]} 127.0.0.1")
    links.reaches("mixed.test")
    here.broker.resolve("changing.test", "127.0.0.1", NEVER[0])
    links.reaches("changing.test")
    if links.scheme == "amqp":
        here.delete("shovels/vhost/{}/s/restart")
    here.fill("q", [b"m"])
    here.status(last_error=is_refusal)
