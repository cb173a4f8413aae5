"""Running it: a backup of the live store and a start on it, taking leave of the clients, log rotation, the service
manager's protocol, descriptors, stores of other formats.

Run it with `tools/test conformance/daemon/operations.py`.
"""
import contextlib
import json
import os
import resource
import signal
import socket
import struct
import subprocess
import threading

import pika
import pika.exceptions
import pytest
from harness import CTL, DEADLINE_S, Broker, cases, check, until

pytestmark = pytest.mark.clients


def ctl(broker, *words, status=0):
    done = subprocess.run([CTL, "--uri", "http://guest:guest@127.0.0.1:%d" % broker.http, "--format", "json", *words],
                          stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, timeout=4 * DEADLINE_S)
    check(done.returncode == status, "%s: status %d, expected %d; %s" % (words, done.returncode, status, done.stderr.decode()))
    return json.loads(done.stdout) if status == 0 else done.stderr.decode()


def api(broker, path, method="GET", body=None):
    return tuple(broker.request(method, path, body))


def connect(broker):
    return pika.BlockingConnection(pika.URLParameters(broker.url + "?socket_timeout=30"))


class Load:
    """A publisher with confirms, and a consumer that acknowledges, rejects (a retry) or drops (a dead letter)."""

    def __init__(self, broker):
        self.broker, self.stopping = broker, threading.Event()
        self.confirmed, self.settled, self.failed = [], set(), []
        with connect(broker) as connection:
            channel = connection.channel()
            channel.queue_declare("dead", durable=True)
            channel.queue_declare("work", durable=True, arguments={
                "x-delayed-retry-min": 100, "x-delivery-limit": 2, "x-dead-letter-exchange": "",
                "x-dead-letter-routing-key": "dead"})
        self.threads = [threading.Thread(target=self.guarded, args=(run,)) for run in (self.publish, self.consume)]
        for thread in self.threads:
            thread.start()

    def guarded(self, run):
        try:
            run()
        except Exception as error:   # said by stop()
            self.failed.append(error)

    def publish(self):
        connection = connect(self.broker)
        channel = connection.channel()
        channel.confirm_delivery()
        number = 0
        while not self.stopping.is_set():
            # The largest go to segment files and the others to the journal, so a backup needs both.
            body = b"%d %s" % (number, b"x" * (70_000 if number % 25 == 0 else 20_000 if number % 10 == 0 else 50))
            channel.basic_publish("", "work", body, pika.BasicProperties(delivery_mode=2))
            self.confirmed.append(number)
            number += 1
        connection.close()

    def consume(self):
        connection = connect(self.broker)
        channel = connection.channel()
        channel.basic_qos(prefetch_count=20)
        for method, _, body in channel.consume("work", inactivity_timeout=0.1):
            if self.stopping.is_set():
                break
            if method is None:
                continue
            number = int(body.split()[0])
            if number % 4 == 0:
                self.settled.add(number)   # before it is said: it may be gone from now on
                channel.basic_ack(method.delivery_tag)
            elif number % 4 == 1:
                channel.basic_reject(method.delivery_tag, requeue=True)
            else:
                channel.basic_reject(method.delivery_tag, requeue=False)
        connection.close()

    def close(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def stop(self):
        self.close()
        check(not self.failed, "the load ended early: %s" % self.failed)


def everything_in(broker):
    """Numbers in the two queues, once each as often as they are there; what waits is let go."""
    found = []
    with connect(broker) as connection:
        channel = connection.channel()

        def take():
            for queue in ("work", "dead"):
                while True:
                    method, _, body = channel.basic_get(queue, auto_ack=True)
                    if method is None:
                        break
                    found.append(int(body.split()[0]))
            # Dead letters that were on their way, and what comes due.
            queues = api(broker, "/api/queues/%2F?columns=name,messages")[1]
            return not any(q.get("messages", 0) for q in queues)

        until(take, "the queues are empty")
    return found


def backup_under_load(folder):
    with Broker(folder) as broker, contextlib.closing(Load(broker)) as load:
        until(lambda: len(load.confirmed) > 500, "some load")
        for name in ("first", "second"):
            before = set(load.confirmed)
            copy = os.path.join(folder, name, "data")
            os.mkdir(os.path.dirname(copy))
            state = ctl(broker, "backup", copy)
            check(state["state"] == "done" and state["bytes"] == state["bytes_total"] > 0, state)
            settled = set(load.settled)
            known = len(load.confirmed)   # it goes on: what the copy has must not follow
            until(lambda: len(load.confirmed) > known + 50, "more load behind the backup")
            with Broker(os.path.dirname(copy)) as restored:
                found = everything_in(restored)
                check(restored.stop() == 0, "the copy's broker did not end well")
            missing = before - settled - set(found)
            check(not missing, "%d confirmed before the call are not in the copy: %s" % (len(missing), sorted(missing)[:10]))
            check(len(found) == len(set(found)), "twice in the copy: %s" % sorted(n for n in set(found) if found.count(n) > 1)[:10])
            text = restored.log()
            if "supported file systems" in broker.log():   # The folder is on tmpfs or overlayfs, and every start says so.
                text = "".join(line for line in text.splitlines(True) if "supported file systems" not in line)
            check(" error " not in text and " warning " not in text, "the start on the copy was not silent: " + text[-800:])
        load.stop()
        check(broker.stop() == 0, "the broker did not end well")


def backup_has_the_last_settlements(folder):
    """No client waits for an acknowledgement or a rejection to be written, so the backup has to."""
    with Broker(folder) as broker, connect(broker) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("q", durable=True, arguments={"x-delayed-retry-min": 3_600_000})
        for body in b"done", b"failed":
            channel.basic_publish("", "q", body)
        done, failed = (channel.basic_get("q")[0].delivery_tag for _ in range(2))
        copy = os.path.join(folder, "copy", "data")
        os.mkdir(os.path.dirname(copy))
        channel.basic_ack(done)
        channel.basic_nack(failed)
        channel.queue_declare("q", passive=True)   # The queue has seen both.
        broker.api("backup", {"directory": copy})
        until(lambda: broker.api("backup")["state"] == "done", "the backup")
    with Broker(os.path.dirname(copy)) as restored:
        queue = restored.api("queues/%2F/q")
        check((queue["messages_ready"], queue["messages_delayed"]) == (0, 1), queue)


def backup_refused(folder):
    with Broker(folder) as broker:
        there = os.path.join(folder, "there")
        os.mkdir(there)
        check("already exists" in ctl(broker, "backup", there, status=1), "an existing directory")
        check("inside the data directory" in ctl(broker, "backup", os.path.join(folder, "data", "x"), status=1), "in itself")
        status, answer = api(broker, "/api/backup", "POST", {"directory": "relative"})
        check(status == 400 and "absolute" in answer["reason"], (status, answer))
        status, answer = api(broker, "/api/backup", "POST", {})
        check(status == 400 and "directory" in answer["reason"], (status, answer))
        check(ctl(broker, "backup_status")["state"] == "failed", "the last one's fate")


def drain(folder):
    with Broker(folder) as broker:
        polite, stubborn = connect(broker), connect(broker)
        channel = stubborn.channel()
        channel.queue_declare("q", durable=True)
        channel.basic_publish("", "q", b"held", pika.BasicProperties(delivery_mode=2))
        until(lambda: channel.basic_get("q")[0], "a message to hold")
        check(ctl(broker, "drain_status") == {"state": "none", "connections": 2, "closed": 0, "left_ms": 0}, "before")
        check(api(broker, "/api/health/checks/is-in-service")[0] == 200, "in service before")
        state = ctl(broker, "drain", "--timeout", "3600", "--no-wait")
        check(state["state"] == "waiting" and state["connections"] == 2 and state["left_ms"] > 3_000_000, state)

        def refused():
            try:
                socket.create_connection(("127.0.0.1", broker.amqp), 5).close()
            except ConnectionRefusedError:
                return True
            return False

        until(refused, "new clients are refused")
        check(api(broker, "/api/health/checks/is-in-service")[0] == 503, "in service while it drains")
        check(api(broker, "/api/health/checks/ready-to-serve-clients")[0] == 503, "ready while it drains")
        until(lambda: [one["level"] for one in broker.api("attention")["items"] if "is drained" in one["text"]]
              == ["notice"], "the overview says so")
        check(api(broker, "/api/nodes")[1][0]["being_drained"] is True, "the node does not say so")
        channel.queue_declare("q", passive=True)   # who is there goes on
        polite.close()
        until(lambda: ctl(broker, "drain_status")["connections"] == 1, "one is left")
        state = ctl(broker, "drain", "--timeout", "0", "--no-wait")   # a new time
        try:
            until(lambda: stubborn.process_data_events(0.1), "still connected", pause_s=0)
        except pika.exceptions.ConnectionClosed as closed:
            check(closed.reply_code == 320, closed)
        state = until(lambda: (lambda s: s if s["state"] == "drained" else None)(ctl(broker, "drain_status")), "drained")
        check(state["connections"] == 0 and state["closed"] == 1, state)
        until(lambda: api(broker, "/api/queues/%2F/q")[1]["messages_ready"] == 1, "what was held is ready again")
        check(broker.stop() == 0, "the drained broker did not end well")
        broker.start()   # a start is the way back
        connect(broker).close()


def log_rotation(folder):
    log, old = os.path.join(folder, "tarrymq.log"), os.path.join(folder, "tarrymq.log.1")
    with Broker(folder, "--log-file", log) as broker:
        with open(log) as file:
            check(" started: " in file.read(), "the log is not in the file")
        os.rename(log, old)
        broker.signal(signal.SIGHUP)
        until(lambda: os.path.exists(log) and "SIGHUP" in open(log).read(), "a new file")
        size = os.path.getsize(old)
        check(broker.stop() == 0, "the end")
        check(os.path.getsize(old) == size, "the old file still grows")
        check("stopped" in open(log).read(), "the end is not in the new file")
        check(os.path.getsize(broker.log_path) == 0, "something went to stderr: " + open(broker.log_path).read())
    missing = os.path.join(folder, "no", "such", "log")
    refusal = Broker(folder, "--log-file", missing).refused_start()
    check("log_file: cannot write " + missing in refusal, refusal)


def service_manager(folder):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("\0tarrymq-test-%d" % os.getpid())
        manager.settimeout(DEADLINE_S)

        def heard(first):
            def next_is_it():
                lines = manager.recv(4096).decode().splitlines()
                return lines[0] == first and lines

            return until(next_is_it, "no %s" % first, pause_s=0)

        environment = {"NOTIFY_SOCKET": "@tarrymq-test-%d" % os.getpid(), "WATCHDOG_USEC": "5000000"}
        with Broker(folder, environment=environment) as broker:
            check("amqp 127.0.0.1:%d" % broker.amqp in heard("READY=1")[1], "the status line")
            heard("WATCHDOG=1")
            heard("WATCHDOG=1")
            broker.signal(signal.SIGHUP)
            check(heard("RELOADING=1")[1].startswith("MONOTONIC_USEC="), "the time of the reload")
            heard("READY=1")
            check(broker.stop() == 0, "the end")
            heard("STOPPING=1")


def descriptors(folder):
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    broker = Broker(folder)
    broker.before_exec = lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (256, hard))
    with broker:
        check(api(broker, "/api/nodes")[1][0]["fd_total"] == hard, "the limit is not raised to %d" % hard)


def crc32c(data, seed):
    """As storage/FORMAT.md has it: without a final inversion."""
    for byte in data:
        seed ^= byte
        for _ in range(8):
            seed = (seed >> 1) ^ (0x82f63b78 if seed & 1 else 0)
    return seed


def other_formats(folder):
    body = b"kept" * 20_000   # large enough to go to a segment file
    with Broker(folder) as broker:
        with connect(broker) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("q", durable=True)
            channel.basic_publish("", "q", body, pika.BasicProperties(delivery_mode=2))
        check(broker.stop() == 0, "the end")
        segments = [os.path.join(at, name) for at, _, names in os.walk(os.path.join(folder, "data", "queues"))
                    for name in names if name.endswith(".seg")]
        check(len(segments) == 1, segments)
        with open(segments[0], "rb") as file:
            whole = file.read()
        for version in (0, 3, 77):
            head = whole[:8] + struct.pack("<I", version) + whole[12:60]
            with open(segments[0], "wb") as file:
                file.write(head + struct.pack("<I", crc32c(head, 0x74617272)) + whole[64:])
            refusal = broker.refused_start()
            words = "%s has format version %d; this program reads version 1" % (segments[0], version)
            check(words in refusal, "not the words: %s" % refusal)
            with open(segments[0], "rb") as file:
                check(file.read()[64:] == whole[64:], "the file was changed")
        with open(segments[0], "wb") as file:
            file.write(whole)
        broker.start()
        with connect(broker) as connection:
            check(connection.channel().basic_get("q", auto_ack=True)[2] == body, "the message after the refusals")


@cases([
    ("a backup under load, and a start on it", backup_under_load),
    ("a backup has the last settlements", backup_has_the_last_settlements),
    ("a backup that cannot be", backup_refused),
    ("drain", drain),
    ("log rotation", log_rotation),
    ("the service manager is told", service_manager),
    ("the limit of descriptors is raised", descriptors),
    ("a store of another format is refused with words", other_formats),
])
def test(case, folder):
    case(folder)
