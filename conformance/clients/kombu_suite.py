"""kombu's own integration tests over py-amqp. See skips/kombu.txt for those that are left out.

    tools/test conformance/clients/kombu_suite.py
"""
import urllib.parse

import pytest

import pytest_suite
import sources
from harness import free_port

pytestmark = [pytest.mark.clients, sources.TIME_LIMIT]


def test(report, folder, url):
    url = urllib.parse.urlparse(url)
    tree = sources.unpack("kombu", folder)
    # Another case may have port 12345, but the tests expect a refusal there.
    sources.edit(tree, [(":12345", ":%d" % free_port())], "t/integration/test_py_amqp.py")
    pytest_suite.run(report, tree, ["t/integration/test_py_amqp.py", "-E", "py-amqp"], "kombu.txt",
                     {"RABBITMQ_HOST": url.hostname, "RABBITMQ_5672_TCP": str(url.port)})
