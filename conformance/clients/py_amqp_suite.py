"""py-amqp's own integration tests, each of them plain and over TLS, against a broker of this script's own. See
skips/py-amqp.txt for those that are left out.

    tools/test conformance/clients/py_amqp_suite.py
"""
import os
import shutil

import pytest

import pytest_suite
import sources
from harness import free_port
from harness.certificates import Authority

pytestmark = [pytest.mark.clients, sources.TIME_LIMIT]


def put_certificates(authority, tree):
    """Where the tests look for them."""
    folder = os.path.join(tree, "t", "certs")
    os.makedirs(folder, exist_ok=True)
    cert, key = authority.sign("client", "client")
    for source, name in ((authority.cert, "ca_certificate.pem"), (cert, "client_certificate.pem"), (key, "client_key.pem")):
        shutil.copy(source, os.path.join(folder, name))
    for name in ("client_certificate_broken.pem", "client_key_broken.pem"):
        with open(os.path.join(folder, name), "w") as out:
            out.write("-----BEGIN CERTIFICATE-----\nbroken\n-----END CERTIFICATE-----\n")


def test(report, folder, broker):
    tree = sources.unpack("py-amqp", folder)
    amqps = free_port()
    authority = Authority(broker.dir)
    cert, key = authority.sign("server", "server", "DNS:localhost,IP:127.0.0.1")
    put_certificates(authority, tree)
    broker.flags += ["--amqps-port", str(amqps), "--tls-cert", cert, "--tls-key", key, "--tls-ca", authority.cert,
                     "--tls-verify", "peer"]
    broker.start()
    pytest_suite.run(report, tree, ["t/integration"], "py-amqp.txt",
                     {"RABBITMQ_HOST": "127.0.0.1", "RABBITMQ_5672_TCP": str(broker.amqp), "RABBITMQ_5671_TCP": str(amqps)})
