"""aiormq's own tests (the client below aio-pika), from Debian's source. See skips/aiormq.txt for those that are left
out. The plugin of pytest that they want is not in Debian: aiormq/ has the part of it that they use.

    tools/test conformance/clients/aiormq_suite.py
"""
import os

import pytest

import pytest_suite
import sources
from harness import free_port

pytestmark = [pytest.mark.clients, sources.TIME_LIMIT]


def describe(tree):
    """What an installed package says of itself: aiormq asks for its own version when it is imported."""
    name, version = os.path.basename(tree).removeprefix("python-").rsplit("-", 1)
    folder = os.path.join(tree, "%s-%s.dist-info" % (name, version))
    os.mkdir(folder)
    with open(os.path.join(folder, "METADATA"), "w") as file:
        file.write("Metadata-Version: 2.1\nName: %s\nVersion: %s\n" % (name, version))


def test(report, folder, url):
    tree = sources.unpack("aiormq", folder)
    # Each test comes with and without a name for the connection, and with and without TLS: once will do.
    sources.edit(tree, [("for name, url in amqp_urls.items():", 'for name, url in [("amqp", AMQP_URL)]:')],
                 "tests/conftest.py")
    # The kernel may give port 59999 to anybody, but the test expects a refusal there.
    sources.edit(tree, [(":59999/", ":%d/" % free_port())], "tests/test_connection.py")
    describe(tree)
    pytest_suite.run(report, tree, ["tests"], "aiormq.txt",
                     {"AMQP_URL": url, "TEST_QUICK": "1", "PYTEST_ADDOPTS": "-p aiomisc_pytest -o asyncio_mode=auto"},
                     [os.path.join(sources.HERE, "clients", "aiormq")])
