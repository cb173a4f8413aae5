"""The daemon from outside: what it says and how it ends. Every wait is for an event, with a deadline.

Run it with `tools/test conformance/daemon/daemon.py`.
"""
import os
import signal
import socket
import subprocess
import tempfile

import pika
import pika.exceptions
import pytest

from harness import DEADLINE_S, PROGRAM, Broker, cases, check, free_port, need, until

pytestmark = pytest.mark.core


def broker_at(data, *flags, environment=None):
    """Returns a broker that has this data directory and a log of its own."""
    daemon = Broker(None, *flags, environment=environment)
    daemon.data = data
    return daemon


def connect(daemon):
    return pika.BlockingConnection(pika.URLParameters(daemon.url))


def close_code(connection):
    """Waits until the broker closes the connection."""
    with pytest.raises(pika.exceptions.ConnectionClosedByBroker) as closed:
        until(lambda: connection.process_data_events(time_limit=0.2), "the connection is still open", pause_s=0)
    return closed.value.reply_code


def refused(daemon, *words):
    """It ends with 2 and says why in one line on stderr, nothing on stdout."""
    try:
        lines = daemon.refused_start().splitlines()
    finally:
        daemon.end()
    check(len(lines) == 1, "not one line: %r" % lines)
    for word in words:
        check(word in lines[0], "%r does not say %r" % (lines[0], word))
    check(daemon.ready_line == "", "something on stdout")


def bad_settings(data):
    for flags, words in (
            (("--workers", "many"), ("workers", "many", "0..256")),
            (("--frame-max", "4095"), ("frame_max", "4095", "4096..16777216")),
            (("--durability", "hope"), ("durability", "hope", "fsync, os")),
            (("--no-such-flag",), ("no-such-flag",)),
            (("--load-definitions", data + "/none"), ("cannot read %s/none (load_definitions)" % data,)),
            (("--config", data), ("cannot read the settings file", "Is a directory")),
            (("--config", os.path.join(data, "missing.toml")), ("missing.toml",))):
        refused(broker_at(data, *flags), *words)
    refused(broker_at(data, environment={"TARRYMQ_HEARTBEAT_S": "-1"}), "heartbeat_s", "-1", "the environment")
    path = os.path.join(data, "t.toml")
    with open(path, "w") as file:
        file.write("chanel_max = 5\n")
    refused(broker_at(data, "--config", path), "chanel_max", "channel_max", "t.toml")


def data_directory_in_use(data):
    with broker_at(data) as first:
        refused(broker_at(data), data, "in use")
        check(connect(first).is_open, "the first one is gone")
        check(first.stop() == 0, "the first one did not end well")


def data_directory_that_cannot_be_had(data):
    """As after a restore by another user, but so that root is stopped, too: the line names what is wrong."""
    for name, make, word in (("lock", os.mkdir, "Is a directory"),
                             ("definitions-and-index", lambda path: open(path, "w").close(), "Not a directory")):
        folder = os.path.join(data, "of-" + name)
        os.mkdir(folder)
        make(os.path.join(folder, name))
        with open(os.path.join(folder, "clock"), "w"):
            pass   # it was in use
        refused(broker_at(folder), os.path.join(folder, name), word)


def data_one_level_too_deep(data):
    nested = os.path.join(data, "today")
    os.mkdir(os.path.join(data, "lost+found"))
    with broker_at(nested) as daemon:
        connect(daemon).channel().queue_declare("kept", durable=True)
    refused(broker_at(data), nested, "has no data")
    refused(broker_at(data), nested, "has no data")   # A restart by a supervisor must not get past it.
    for name in os.listdir(nested):
        os.rename(os.path.join(nested, name), os.path.join(data, name))
    with broker_at(data) as daemon:
        connect(daemon).channel().queue_declare("kept", passive=True)


def port_in_use(data):
    for taken in ("amqp", "http"):
        with socket.create_server(("127.0.0.1", 0)) as holder:
            daemon, port = broker_at(os.path.join(data, taken)), holder.getsockname()[1]
            setattr(daemon, taken, port)
            refused(daemon, str(port), "in use", taken + "_port")


def sigterm_says_goodbye(data):
    never = ("--handshake-timeout-ms", "600000", "--goodbye-timeout-ms", "600000")   # who waits for one of them is seen
    with broker_at(data, *never) as daemon:
        connection = connect(daemon)
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("kept", durable=True)
        channel.basic_publish("", "kept", b"m", pika.BasicProperties(delivery_mode=2))
        idle = socket.create_connection(("127.0.0.1", daemon.amqp))   # says nothing: must not hold up the stop
        daemon.signal(signal.SIGTERM)
        code = close_code(connection)
        check(code == 320, "close code %d" % code)
        check(daemon.wait() == 0, "exit status, after: %s" % daemon.log()[-300:])
        idle.close()
    with broker_at(data) as daemon:
        method, _, body = connect(daemon).channel().basic_get("kept", auto_ack=True)
        check(method is not None and body == b"m", "the message is gone after the restart")
        daemon.signal(signal.SIGINT)
        check(daemon.wait() == 0, "SIGINT is no clean stop")


def a_client_that_does_not_answer(data):
    """It has a connection open and never reads: the stop waits for it, but not for ever; a second signal cuts it short."""
    with broker_at(data) as daemon:
        connection = connect(daemon)
        daemon.signal(signal.SIGTERM)
        status = daemon.wait()   # nobody drives `connection`: close-ok never comes
        check(status == 0, "exit status %d: %s" % (status, daemon.log()[-300:]))
        del connection
    with broker_at(data, "--goodbye-timeout-ms", "600000") as daemon:
        connection = connect(daemon)
        daemon.signal(signal.SIGTERM)
        daemon.logged("stopping")
        check(daemon.stop() == 1, "a second signal did not end it with 1")
        del connection


def deliveries_out_at_a_stop_count(data):
    """Retry-spec 16, both for a client that answers connection.close and for one that does not."""
    with broker_at(data) as daemon:
        connection = connect(daemon)
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("out", durable=True, arguments={"x-delayed-retry-min": 3600000})
        channel.basic_publish("", "out", b"m", pika.BasicProperties(delivery_mode=2))
        connection.close()
    # Killed with nothing out: the counter is still 0. Then each clean stop raises it.
    for expected, answers in ((0, True), (1, False), (2, True)):
        with broker_at(data) as daemon:
            connection = connect(daemon)
            method, properties, body = connection.channel().basic_get("out")
            check(method is not None and body == b"m", "the message is gone")
            count = (properties.headers or {}).get("x-delivery-count", 0)
            check(count == expected, "x-delivery-count %d, expected %d" % (count, expected))
            daemon.signal(signal.SIGTERM)
            if answers:
                close_code(connection)
            check(daemon.wait() == 0, "no clean stop: %s" % daemon.log()[-300:])
            del connection


def hangup_reloads_the_log_level(data):
    path = os.path.join(data, "t.toml")
    with open(path, "w") as file:
        file.write('log_level = "info"\n')
    with broker_at(data, "--config", path) as daemon:
        with open(path, "w") as file:
            file.write('log_level = "debug"\nworkers = 3\n')
        daemon.signal(signal.SIGHUP)
        daemon.logged("warning main: SIGHUP: workers has changed; restart the broker to apply it")
        check("log level is debug" in daemon.log(), "not read: %r" % daemon.log()[-300:])
        check(connect(daemon).is_open, "no connection after SIGHUP")
        check(daemon.stop() == 0, "no clean stop")


def memory_alarm(data):
    with broker_at(data, "--memory-limit-bytes", "1") as daemon:
        connection = connect(daemon)
        told = []
        connection.add_on_connection_blocked_callback(lambda _, frame: told.append(frame.method.reason))
        connection.channel().basic_publish("", "nowhere", b"m")
        until(lambda: told or connection.process_data_events(time_limit=0.2), "no connection.blocked", pause_s=0)
        check("memory" in told[0], "reason %r" % told[0])
        check(daemon.stop() == 0, "no clean stop")


def the_api_tells_the_listeners(data):
    metrics = free_port()
    with broker_at(data, "--metrics-port", str(metrics)) as daemon:
        line = daemon.ready_line
        check("metrics 127.0.0.1:%d" % metrics in line, line)
        check(str(daemon.amqp) in line and str(daemon.http) in line and data in line, line)
        overview = daemon.api("overview")
        ports = {listener["port"] for listener in overview["listeners"]}
        check({daemon.amqp, daemon.http, metrics} <= ports, "listeners %s" % overview["listeners"])
        check(daemon.stop() == 0, "no clean stop")


def a_volatile_data_directory_is_warned_of(_):
    need("/dev/shm")
    with tempfile.TemporaryDirectory(dir="/dev/shm") as data, broker_at(data, "--disk-free-min-bytes", "0") as daemon:
        daemon.logged(f"warning main: the data directory {data} is on tmpfs")


def program_without_a_broker(_):
    for flag in ("--version", "--help", "--print-config"):
        done = subprocess.run([PROGRAM, flag], stdout=subprocess.PIPE, stderr=subprocess.PIPE, timeout=DEADLINE_S)
        check(done.returncode == 0 and done.stdout and not done.stderr, "%s: %r" % (flag, done))


CHECKS = (
    ("--version, --help and --print-config need no broker", program_without_a_broker),
    ("a bad setting is one line and status 2", bad_settings),
    ("a data directory in use is one line and status 2", data_directory_in_use),
    ("what of a data directory cannot be had is named", data_directory_that_cannot_be_had),
    ("data that was restored one level too deep stops the start", data_one_level_too_deep),
    ("a port in use is one line and status 2", port_in_use),
    ("SIGTERM: 320 to the clients, all written, status 0", sigterm_says_goodbye),
    ("a client that does not answer delays the stop only so long", a_client_that_does_not_answer),
    ("deliveries that are out at a clean stop count", deliveries_out_at_a_stop_count),
    ("SIGHUP reads the log level again", hangup_reloads_the_log_level),
    ("over memory_limit_bytes publishers are told that they are blocked", memory_alarm),
    ("the API tells the listeners", the_api_tells_the_listeners),
    ("a data directory in memory gets a warning", a_volatile_data_directory_is_warned_of),
)


@cases(CHECKS)
def test(case, folder):
    case(folder)
