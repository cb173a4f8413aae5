"""Keeps the ledger of kill_loop.py on a machine with 128 MiB, one core, 256 descriptors and a disk of 300 MiB.

    tools/test tests/crash/small_machine_ledger.py

While the ledger's clients run, a backlog fills the disk, another program fills it, the broker is killed on the full
disk, and clients cause a memory alarm. Nothing may be lost or doubled, every alarm must end without a restart, and
the broker must not end by itself. TARRY_TEST_FULL_SIZE=1 does all of it five times.
"""
import itertools
import threading

import pytest

import kill_loop
from harness import Broker, check, parameter, until
from harness.client import connect, receive
from harness.small_machine import MIB, SmallDisk, SmallMachine
from harness.wire import Confirm, Wire, short, table

pytestmark = pytest.mark.faults

DISK, MEMORY = "disk_free_alarm", "mem_alarm"


class Backlog:
    """A queue of larger messages that is only consumed on request. It has a ledger of its own."""

    names = (f"backlog-{n}" for n in itertools.count())

    def __init__(self, broker: Broker) -> None:
        self.broker, self.queue = broker, next(self.names)
        self.wire = connect(broker)
        self.wire.declare(1, self.queue)
        self.wire.confirm(1)
        self.sent = 0
        self.unanswered: set[int] = set()
        self.confirmed: set[int] = set()

    def grow(self) -> None:
        """Publishes some more without waiting for the broker."""
        while self.wire.offer() and len(self.unanswered) < 200:
            self.sent += 1
            self.unanswered.add(self.sent)
            self.wire.publish(1, "", self.queue, (b"%d" % self.sent).ljust(30_000, b"x"))
        for event in self.wire.poll(0.001):
            check(isinstance(event, Confirm), event)
            answered = {n for n in self.unanswered if n <= event.tag} if event.multiple else {event.tag}
            self.unanswered -= answered
            self.confirmed |= answered if event.ok else set()

    def consume(self) -> None:
        self.wire.close()
        wire = connect(self.broker)
        wire.qos(1, 200)
        wire.consume(1, self.queue)
        seen: set[int] = set()
        while not self.confirmed <= seen:
            messages = receive(wire, 1)
            for message in messages:
                number = kill_loop.number(message.body)
                check(number not in seen, f"message {number} of the backlog is doubled")
                seen.add(number)
            wire.ack(1, messages[-1].tag, multiple=True)
        wire.depth(1, self.queue)
        wire.close()


class Run:
    def __init__(self, broker: Broker, disk: SmallDisk) -> None:
        self.broker, self.disk, self.ledger = broker, disk, kill_loop.Ledger()
        self.stop = threading.Event()
        self.clients: list[threading.Thread] = []

    def start_clients(self) -> None:
        self.stop.clear()
        self.clients = kill_loop.start_clients(self.broker, self.ledger, self.stop)

    def kill(self) -> None:
        kill_loop.kill_it(self.broker, self.ledger)
        self.stop.set()
        for client in self.clients:
            client.join()
        self.ledger.settled.clear()
        self.check_ledger()

    def restart(self) -> None:
        self.kill()
        self.broker.start()
        self.start_clients()

    def check_ledger(self) -> None:
        kill_loop.whole(self.broker, self.ledger)
        check(not self.ledger.faults, self.ledger.faults[:5])

    def alarm(self, kind: str) -> bool:
        return bool(self.broker.api("nodes")[0][kind])

    def await_normal_work(self, after: str) -> None:
        until(lambda: not self.alarm(DISK) and not self.alarm(MEMORY), f"an alarm stays after {after}")
        ledger = self.ledger
        confirmed, deliveries = len(ledger.confirmed), ledger.deliveries
        until(lambda: len(ledger.confirmed) > confirmed + 2000 and ledger.deliveries > deliveries + 2000,
              f"the clients make no progress after {after}")
        print(f"after {after}: {len(ledger.confirmed)} confirmed, {ledger.deliveries} deliveries", flush=True)

    def fill_with_backlog(self) -> Backlog:
        backlog = Backlog(self.broker)

        def full() -> bool:
            backlog.grow()
            if not self.disk.real and len(backlog.confirmed) > 5000:
                self.disk.fill()
            return self.alarm(DISK)

        until(full, "the backlog raises no disk alarm", pause_s=0.02)
        return backlog

    def consume_backlog(self, backlog: Backlog, after: str) -> None:
        backlog.consume()
        if not self.disk.real:   # the shim does not know that files were deleted
            self.disk.make_room()
        self.await_normal_work(after)
        self.broker.request("DELETE", "/api/queues/%2F/" + backlog.queue)   # it may hold unconfirmed messages

    def backlog_fills_disk(self) -> None:
        self.consume_backlog(self.fill_with_backlog(), "a backlog filled the disk")

    def neighbour_fills_disk(self) -> None:
        self.disk.fill()
        until(lambda: self.alarm(DISK), "the full disk raises no alarm")
        self.disk.make_room()
        self.await_normal_work("another program filled the disk")

    def kill_on_full_disk(self) -> None:
        backlog = self.fill_with_backlog()
        self.disk.fill()
        self.kill()
        self.disk.fill()
        self.broker.start()
        self.start_clients()
        until(lambda: self.alarm(DISK), "there is no alarm after the start on the full disk")
        self.consume_backlog(backlog, "a kill on the full disk")
        self.disk.make_room()

    def memory_alarm(self) -> None:
        """The default shares keep these clients below the limit, so this start gets a lower one."""
        usual = self.broker.flags
        self.broker.flags = ["--memory-limit-bytes", str(15 * MIB)]
        self.restart()
        self.broker.flags = usual
        self.await_normal_work("a kill")
        crowd = [Wire(self.broker.amqp) for _ in range(90)]
        for wire in crowd:
            wire.declare(wire.open(), "idle")
        for wire in crowd:
            if self.alarm(MEMORY):
                break
            for number in range(100):   # basic.consume with no-wait
                arguments = b"\0\0" + short("idle") + short(str(number).ljust(255)) + b"\x08" + table(None)
                wire.method(1, 60, 20, arguments, flush=False)
            wire.depth(1, "idle")
        until(lambda: self.alarm(MEMORY), "the idle consumers raise no memory alarm")
        for wire in crowd:
            wire.close()
        self.await_normal_work("a memory alarm")
        self.restart()


def test_the_ledger_holds_through_full_disks_kills_and_a_memory_alarm(broker):
    with SmallMachine(broker, 128, one_core=True, descriptors=256) as machine, SmallDisk(broker, 300) as disk:
        run = Run(broker, disk)
        kill_loop.declare_all(broker.start())
        run.start_clients()
        run.await_normal_work("the start")
        run.ledger.disk_may_refuse = True
        for _ in range(5 if parameter("full_size", 0) else 1):
            run.memory_alarm()
            run.backlog_fills_disk()
            run.neighbour_fills_disk()
            run.kill_on_full_disk()
        run.kill()
        broker.start()
        kill_loop.check_drained(run.ledger, kill_loop.drain(broker, run.ledger))
        run.kill()
        check("Too many open files" not in broker.log(), "the broker ran out of descriptors")
        print(f"{len(run.ledger.confirmed)} confirmed, 0 lost, 0 doubled, peak {machine.peak_mib():.0f} MiB resident")
