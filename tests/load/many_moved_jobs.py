"""Moves very many planned jobs between two brokers of 256 MiB each, and then exports and imports them.

`TARRY_TEST_JOBS=1000000 tools/test -n 0 -s tests/load/many_moved_jobs.py` prints the times for a million jobs.
"""
import os
import random
import subprocess
import time

import pytest
from harness import CTL, Broker, check, parameter, until
from harness.client import Client
from harness.small_machine import SmallMachine
from harness.wire import Confirm, Unconfirmed

pytestmark = pytest.mark.load

JOBS, MEMORY_MIB = parameter("JOBS", 100_000), parameter("MEMORY_MIB", 256)
ARGUMENTS = {"x-job-due-by": "header:eta", "x-job-id-by": "header:id", "x-delayed-retry-min": 1000}


def plan_jobs(broker):
    broker.api("queues/%2F/jobs", {"durable": True, "arguments": ARGUMENTS}, "PUT")
    client, unconfirmed, dice = Client(broker.amqp), Unconfirmed(), random.Random(1)
    client.confirm(1)
    tomorrow_ms = int(time.time() * 1000) + 86_400_000
    for number in range(JOBS):
        headers = {"id": f"reminder-{number}", "eta": tomorrow_ms + dice.randrange(30 * 86_400_000)}
        client.publish(1, "", "jobs", b"%0180d" % number, headers, flush=number % 1000 == 0 or number == JOBS - 1)
        unconfirmed.sent += 1
        while len(unconfirmed) > (5000 if number < JOBS - 1 else 0):
            confirm = client.next(Confirm)
            check(confirm.ok, "a job was refused")
            unconfirmed.settle(confirm)
    client.close()


def planned(broker):
    return broker.api("queues/%2F/jobs")["messages_planned"]


def timed(what, broker, *words, **streams):
    began = time.monotonic()
    subprocess.run([CTL, "--quiet", "--port", str(broker.http), *words], check=True, **streams)
    print(f"{what}: {time.monotonic() - began:.1f} s")


def test_they_move_and_are_imported_in_little_memory(folder):
    old, new = (Broker(os.path.join(folder, name)) for name in ("old", "new"))
    for broker in old, new:
        os.mkdir(broker.dir)
    with SmallMachine(old, MEMORY_MIB) as there, SmallMachine(new, MEMORY_MIB) as here:
        plan_jobs(old.start())
        timed(f"moving {JOBS} jobs", new.start(), "move_from", old.url, "--management", f"http://127.0.0.1:{old.http}",
              "--settle", "600ms", stdout=subprocess.DEVNULL)
        new.kill()
        assert (planned(old), planned(new.start())) == (0, JOBS)

        file = os.path.join(folder, "jobs.jsonl")
        with open(file, "wb") as out:
            timed("exporting them", new, "export_messages", "--state", "planned", stdout=out)
        timed("importing them", old, "import_messages", file)
        timed("importing them again", old, "import_messages", file)
        assert planned(old) == JOBS
        Client(old.amqp).publish(1, "amq.retry", "jobs", b"", {"x-retry-cancel": "reminder-7"}, flush=True)
        until(lambda: planned(old) == JOBS - 1, "a cancel finds its job")
        print(f"peak memory: {there.peak_mib():.0f} and {here.peak_mib():.0f} MiB")
