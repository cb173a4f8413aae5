"""librabbitmq's own tests with those that need a broker ("system tests"), and its example programs, built from Debian's
source.

    tools/test conformance/clients/librabbitmq_suite.py
"""
import os
import re
import subprocess
import urllib.parse

import pika
import pytest

import sources
from harness import Process, cases, check, until

pytestmark = [pytest.mark.clients, pytest.mark.together, sources.TIME_LIMIT]


def example(build, name, *arguments):
    done = subprocess.run([os.path.join(build, "examples", name), *map(str, arguments)], stdin=subprocess.DEVNULL,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=120)
    check(done.returncode == 0, "%s ended with %d: %s" % (name, done.returncode, done.stdout[-200:]))
    return done.stdout.decode(errors="replace")


def listens(build, at):
    """amqp_listen shows what amqp_sendstring publishes to amq.direct; it never ends by itself."""
    # A queue that is there before: amqp_bind binds it, so that nothing depends on who is first.
    connection = pika.BlockingConnection(pika.ConnectionParameters(at[0], int(at[1])))
    channel = connection.channel()
    queue = channel.queue_declare("conformance.examples", durable=False).method.queue
    example(build, "amqp_exchange_declare", *at, "conformance.examples", "direct")
    example(build, "amqp_bind", *at, "conformance.examples", "key", queue)
    example(build, "amqp_sendstring", *at, "conformance.examples", "key", "hello")
    listener = Process(os.path.join(build, "listener.log"))
    # Line by line: what it has said must reach us before its end.
    listener.spawn(["stdbuf", "-oL", os.path.join(build, "examples", "amqp_listenq"), *at, queue])
    try:
        until(lambda: "hello" in listener.log() or not listener.running(), "amqp_listenq shows the message")
        text = listener.log()
        check("hello" in text, "amqp_listenq ended: %r" % text)
        check("exchange conformance.examples routingkey key" in text, "said %r" % text)
    finally:
        listener.end()
    example(build, "amqp_unbind", *at, "conformance.examples", "key", queue)
    example(build, "amqp_sendstring", *at, "conformance.examples", "key", "nobody")
    channel = connection.channel()
    # What the killed listener had not acknowledged is back; nothing has come after the unbind.
    bodies = []
    while True:
        method, _, body = channel.basic_get(queue, auto_ack=True)
        if not method:
            break
        bodies.append(body)
    check(b"nobody" not in bodies, "got %r" % bodies)
    channel.queue_delete(queue)
    channel.exchange_delete("conformance.examples")
    connection.close()


def produces(build, at):
    """5000 messages at 2500 a second; the example's own report says how many."""
    said = example(build, "amqp_producer", *at, 2500, 5000)
    check("total" in said.lower() and "5000" in said, "said %r" % said[-200:])


@pytest.fixture(scope="module")
def build(module_folder):
    tree = sources.unpack("librabbitmq", module_folder)
    # The broker's address is written into the test.
    sources.edit(tree, [('"localhost", AMQP_PROTOCOL_PORT', 'getenv("AMQP_HOST"), atoi(getenv("AMQP_PORT"))')],
                 "tests/test_basic.c")
    build = os.path.join(module_folder, "build")
    sources.run(["cmake", "-S", tree, "-B", build, "-G", "Ninja", "-DRUN_SYSTEM_TESTS=ON", "-DENABLE_SSL_SUPPORT=OFF",
                 "-DBUILD_TOOLS=OFF", "-DBUILD_EXAMPLES=ON", "-DCMAKE_BUILD_TYPE=Debug",
                 "-DCMAKE_POLICY_VERSION_MINIMUM=3.5"], sources.BUILD_S)
    sources.run(["cmake", "--build", build, "-j", "2"], sources.BUILD_S)
    return build


def test(report, build, url):
    url = urllib.parse.urlparse(url)
    _, output = sources.run_suite(report, ["ctest", "--timeout", "300", "--output-on-failure"], cwd=build,
                                  env=dict(os.environ, AMQP_HOST=url.hostname, AMQP_PORT=str(url.port)))
    results = re.findall(r"Test +#\d+: (\S+) \.+ *(\S+)", output)
    if not any(name == "basic" for name, _ in results):
        report.say("FAIL", "the suite", "no system test in it: " + output[-300:])
    for name, verdict in results:
        report.say("PASS" if verdict == "Passed" else "FAIL", name, "" if verdict == "Passed" else output[-600:])


@cases((("examples: declare, bind, send, listen, unbind", listens), ("example: a producer of 5000", produces)))
def test_example(case, build, url):
    url = urllib.parse.urlparse(url)
    case(build, (url.hostname, url.port))
