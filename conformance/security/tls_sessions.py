"""TLS sessions that are resumed: a client that comes again is spared the signature and keeps its certificate, until the
broker has read its rules anew. With a broker and certificates of its own.

Run it with `tools/test conformance/security/tls_sessions.py`.
"""
import signal
import socket
import ssl

import pytest

from harness import DEADLINE_S, Broker, check, free_ports
from harness.certificates import Authority

pytestmark = pytest.mark.details

LOCAL = "DNS:localhost,IP:127.0.0.1"
AMQP = b"AMQP\0\0\x09\x01"
HTTP = b"GET /api/whoami HTTP/1.1\r\nHost: localhost\r\n\r\n"
VERSIONS = (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)


def context(ca, version, identity=None):
    made = ssl.create_default_context(cafile=ca.cert)
    made.minimum_version = made.maximum_version = version
    if identity:
        made.load_cert_chain(*identity)
    return made


def come(made, port, first, session=None):
    """(answer, whether the session was resumed, the session to come again with)."""
    with made.wrap_socket(socket.create_connection(("127.0.0.1", port), DEADLINE_S), server_hostname="localhost",
                          session=session) as s:
        s.sendall(first)
        answer = s.recv(65536)   # behind it the tickets of TLS 1.3 have been read
        check(answer, "closed")
        return answer, s.session_reused, s.session


def test_sessions_are_resumed_until_the_rules_are_read_again(folder):
    ca = Authority(folder)
    cert, key = ca.sign("server", "server", LOCAL)
    client = ca.sign("client", "guest")
    amqps, https = free_ports(2)
    with Broker(folder, "--amqps-port", str(amqps), "--https-port", str(https), "--tls-cert", cert, "--tls-key", key,
                "--tls-verify", "peer", "--tls-ca", ca.cert, "--tls-user-from", "common_name") as one:
        kept = []
        for version in VERSIONS:
            for port, first, identity, offered in ((amqps, AMQP, client, True), (amqps, AMQP, None, False),
                                                   (https, HTTP, None, False)):
                made = context(ca, version, identity)
                answer, again, session = come(made, port, first)
                check(not again and (b"EXTERNAL" in answer) == offered, "%s, port %d: the first time" % (version, port))
                for n in range(3):
                    answer, again, session = come(made, port, first, session)
                    check(again, "%s, port %d: no session was resumed" % (version, port))
                    check((b"EXTERNAL" in answer) == offered, "%s: whose certificate it was is forgotten" % version)
                kept.append((made, port, first, session))
        one.signal(signal.SIGHUP)
        for name in ("AMQPS", "HTTPS"):
            one.logged("SIGHUP: %s reloaded its certificates" % name)
        for made, port, first, session in kept:
            _, again, session = come(made, port, first, session)
            check(not again, "port %d: a session outlived the rules it was made by" % port)
            check(come(made, port, first, session)[1], "port %d: no session was resumed afterwards" % port)
        check(one.stop() == 0, "no clean stop")
