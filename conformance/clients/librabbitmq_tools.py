"""TarryMQ with librabbitmq's command-line tools (Debian's amqp-tools).

What the tools can't do (declare with arguments, delete what a check has made) is done with pika.

    tools/test conformance/clients/librabbitmq_tools.py
"""
import functools
import subprocess

import pika
import pytest

from harness import DEADLINE_S, cases, check, need, until

pytestmark = pytest.mark.clients


def run_tool(url, name, *arguments, stdin=b"", expect=0):
    need(name)
    done = subprocess.run([name, "--url", url, *arguments], input=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                          timeout=DEADLINE_S)
    if expect is not None:
        check(done.returncode == expect, "%s ended with %d: %s" % (name, done.returncode, done.stderr.decode()[:200]))
    return done


def publish_and_get(tool, channel, queue):
    tool("amqp-declare-queue", "-d", "-q", queue)
    tool("amqp-publish", "-r", queue, "-p", "-C", "text/plain", "-H", "kind: test", "-b", "hello")
    got = tool("amqp-get", "-q", queue)
    check(got.stdout == b"hello", "got %r" % got.stdout)
    # 2: "there was none", by the tool's manual page
    tool("amqp-get", "-q", queue, expect=2)


def publish_lines_and_consume(tool, channel, queue):
    channel.queue_declare(queue, durable=True)
    lines = b"".join(b"line %d\n" % i for i in range(50))
    tool("amqp-publish", "-r", queue, "-l", stdin=lines)
    consumed = tool("amqp-consume", "-q", queue, "-c", "50", "-p", "10", "cat")
    check(consumed.stdout == lines, "got %r" % consumed.stdout[:200])
    left = channel.queue_declare(queue, durable=True, passive=True).method.message_count
    check(left == 0, "%d messages were not acknowledged" % left)


def one_mebibyte(tool, channel, queue):
    channel.queue_declare(queue, durable=True)
    body = bytes((i * 31 + (i >> 8)) & 0xFF for i in range(1 << 20))
    tool("amqp-publish", "-r", queue, "-p", stdin=body)
    got = tool("amqp-get", "-q", queue)
    check(got.stdout == body, "the body has changed (%d bytes)" % len(got.stdout))


def failing_command_ends_in_the_dead_letter(tool, channel, queue):
    """The tool leaves a delivery unacknowledged when its command fails; its connection ends: redelivered at once,
    counted, and over the limit a dead letter."""
    dead = queue + ".dead"
    channel.queue_declare(dead, durable=True)
    channel.queue_declare(queue, durable=True, arguments={
        "x-delayed-retry-min": 3600000, "x-delivery-limit": 2,
        "x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead})
    try:
        tool("amqp-publish", "-r", queue, "-p", "-b", "poison")
        for _ in range(3):
            tool("amqp-consume", "-q", queue, "-c", "1", "false", expect=None)
        found = []
        channel.basic_consume(dead, lambda _, m, p, body: found.append((p, body)), auto_ack=True)
        until(lambda: channel.connection.process_data_events(time_limit=0.2) or found, "no dead letter", pause_s=0)
        death = found[0][0].headers["x-death"][0]
        check(found[0][1] == b"poison" and death["reason"] == "delivery_limit", "x-death %r" % death)
    finally:
        channel.queue_delete(dead)


def unknown_queue_is_an_error(tool, channel, queue):
    done = tool("amqp-get", "-q", queue + ".missing", expect=None)
    check(done.returncode not in (0, 2), "status %d" % done.returncode)
    check(b"404" in done.stderr or b"NOT_FOUND" in done.stderr, "said %r" % done.stderr[:200])


CHECKS = (
    ("declare, publish persistent with properties, get", publish_and_get),
    ("50 published lines are consumed in order and acknowledged", publish_lines_and_consume),
    ("a body of 1 MiB goes through unchanged", one_mebibyte),
    ("a command that always fails ends in the dead letter", failing_command_ends_in_the_dead_letter),
    ("a missing queue is an error with its code", unknown_queue_is_an_error),
)


@cases(CHECKS)
def test(case, url):
    queue = "conformance.librabbitmq." + case.__name__
    with pika.BlockingConnection(pika.URLParameters(url)) as connection:
        try:
            case(functools.partial(run_tool, url), connection.channel(), queue)
        finally:
            connection.channel().queue_delete(queue)
