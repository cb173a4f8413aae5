"""Runs the programs in amqplib/ and npm/, which use the clients and libraries of Node.js.

    tools/test conformance/clients/node_clients.py
    tools/test -k rascal
"""
import pytest

from sources import npm_packages, with_ports

pytestmark = pytest.mark.clients

WITH_URL = {"amqplib": ["client.js", "amqplib"], "amqplib_0": ["client.js", "amqplib-0"],
            "amqplib_own_word": ["own_word.js"]}
# These start a broker themselves, because they restart it.
LIBRARIES = {"rascal": "rascal.js", "nestjs_rabbitmq": "nestjs.js", "amqp_connection_manager": "connection_manager.js",
             "cloudamqp": "cloudamqp.js", "amqplib_restart": "amqplib_restart.js"}


@pytest.fixture
def amqplib():
    return npm_packages("clients/amqplib")


@pytest.fixture
def libraries():
    return npm_packages("clients/npm")


@pytest.mark.parametrize("name", WITH_URL)
def test_client(name, amqplib, url, report):
    script, *arguments = WITH_URL[name]
    report.run(["node", script, url, *arguments], cwd=amqplib)


@pytest.mark.parametrize("name", LIBRARIES)
def test_library(name, libraries, report):
    report.run(["node", LIBRARIES[name]], cwd=libraries, env=with_ports(2))
