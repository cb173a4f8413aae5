"""pika's own acceptance tests. See skips/pika.txt for those that are left out.

    tools/test conformance/clients/pika_suite.py
"""
import urllib.parse

import pytest

import pytest_suite
import sources

pytestmark = [pytest.mark.clients, sources.TIME_LIMIT]


def test(report, folder, url):
    url = urllib.parse.urlparse(url)
    tree = sources.unpack("pika", folder)
    # The broker's address is written into the tests.
    blocking, base = "tests/acceptance/blocking_adapter_test.py", "tests/base/async_test_base.py"
    sources.edit(tree, [("5672", str(url.port))], blocking, base)
    # A test's own time limit of 15 s is for a machine that has nothing else to do.
    sources.edit(tree, [("TEST_TIMEOUT = 15", "TEST_TIMEOUT = 60"), ("host='localhost'", "host='%s'" % url.hostname)], base)
    pytest_suite.run(report, tree, [blocking, "tests/acceptance/async_adapter_tests.py"], "pika.txt")
