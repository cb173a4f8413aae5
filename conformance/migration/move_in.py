"""Moves in from a real RabbitMQ: the rehearsal of docs/migration.md, each kind of link, and RabbitMQ's own guide.

Run it with `tools/test conformance/migration/move_in.py`. TARRY_TEST_SEED and TARRY_TEST_SEEDS choose the random
topologies and
applications. The latter lose jobs to a late shovel only with a short TTL, which needs an idle machine:
    TARRY_TEST_SEEDS=200 TARRY_TEST_TTL_S=4 tools/test -n 0 -s --timeout 0 conformance/migration/move_in.py -k every_job
"""
import collections
import contextlib
import json
import os
import shlex
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Iterator

import pika
import pytest
from ctl_rig import contains
from examples import example, shell
from harness import CTL, ROOT, Broker, Process, check, holds_within, parameter, until
from harness.rabbitmq import RabbitMQ
from move_play import Player, Topology
from move_traffic import Application, Queue
from sources import npm_packages

pytestmark = [pytest.mark.clients, pytest.mark.together]

WAIT_S = 180
PLAY_S = parameter("play_s", WAIT_S)
SEEDS = range(parameter("seed", 1), parameter("seed", 1) + parameter("seeds", 2))
TTL_S = parameter("ttl_s", 600.0)
ALL = {"configure": ".*", "write": ".*", "read": ".*"}
PROGRAMS = Path(ROOT, "conformance", "migration", "moving")
# The command and the vhost of each flow.
FLOWS = {"tasks": ([sys.executable, PROGRAMS / "tasks.py"], "%2F"), "mails": (["node", PROGRAMS / "mails.js"], "%2F"),
         "orders": ([sys.executable, PROGRAMS / "orders.py"], "shop")}
# A flow has a publisher with one message open, and two consumers and a link with ten each. A killed broker also
# forgets its latest acknowledgements.
IN_FLIGHT_MAX = 50


@pytest.fixture(scope="module")
def server() -> Iterator[RabbitMQ]:
    """Its statistics follow within two seconds, and it soon repeats a dead letter that a crash has interrupted."""
    samples = [f"management.sample_retention_policies.{of} = 1\n" for of in ("global.minute", "basic.minute",
                                                                             "detailed.10")]
    one = RabbitMQ(["rabbitmq_consistent_hash_exchange"], "collect_statistics_interval = 500\n" + "".join(samples))
    one.environment["RABBITMQ_SERVER_START_ARGS"] = (
        "-rabbit quorum_tick_interval 500 -rabbit dead_letter_worker_publisher_confirm_timeout 5000")
    with one:
        yield one


@pytest.fixture
def rabbit(server: RabbitMQ) -> RabbitMQ:
    """The rehearsal leaves it killed."""
    return server if server.running() else server.start()


@contextlib.contextmanager
def channel_of(url: str) -> Iterator[Any]:
    with pika.BlockingConnection(pika.URLParameters(url + "?heartbeat=0")) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        yield channel


class Rehearsal:
    def __init__(self, old: RabbitMQ, new: Broker) -> None:
        self.old, self.new = old, new
        self.ledger = Path(new.dir, "ledger")
        self.ledger.touch()
        self.modules = os.path.join(npm_packages("clients/amqplib"), "node_modules")
        self.programs: dict[tuple[str, str], Process] = {}
        self.command = Process(Path(new.dir, "move_from.log"), {"TARRYMQCTL_URI": f"http://127.0.0.1:{new.http}"})

    def end(self) -> None:
        for process in self.command, *self.programs.values():
            process.end()

    def step(self, command: str) -> str:
        """Returns a command of the manual with the addresses of this RabbitMQ."""
        return (command.replace("old:5672", f"127.0.0.1:{self.old.amqp}")
                .replace("old:15672", f"127.0.0.1:{self.old.http}"))

    def start_move(self) -> None:
        runs = self.command.log_count("The links are set up")
        self.command.spawn([CTL, *shlex.split(self.step(example("move")))[1:], "--settle", "5s"])
        until(lambda: self.command.log_count("The links are set up") > runs or not self.command.running(), "the links")
        check(self.command.running(), self.command.log_end())

    def lines(self) -> list[list[str]]:
        return [line.split() for line in self.ledger.read_text().split("\n")[:-1]]

    def names(self, flow: str, *events: str, start: int = 0) -> set[str]:
        return {name for event, of, name in self.lines()[start:] if event in events and of == flow}

    def note(self, event: str, flow: str, name: str) -> None:
        with open(self.ledger, "a") as ledger:
            ledger.write(f"{event} {flow} {name}\n")

    def run(self, flow: str, role: str, broker: Broker | RabbitMQ) -> None:
        """Starts a program with this broker's address, and ends its predecessor when the new one has connected."""
        command, vhost = FLOWS[flow]
        process = Process(Path(self.new.dir, f"{flow}-{role}.log"), {
            "AMQP_URL": f"amqp://app:app@127.0.0.1:{broker.amqp}/{vhost}", "LEDGER": str(self.ledger),
            "NODE_PATH": self.modules, "C_FORCE_ROOT": "1", "PYTHONDONTWRITEBYTECODE": "1"})
        process.spawn([*command, role])
        earlier, self.programs[flow, role] = self.programs.get((flow, role)), process
        if not earlier:
            return
        if role == "publish":
            until(lambda: f"{process.pid}-0" in self.names(flow, "confirmed"), f"{flow} are published here", WAIT_S)
        else:
            queue = "celery" if flow == "tasks" else flow
            until(lambda: broker.api(f"queues/{vhost}/{queue}")["consumers"], f"{flow} are consumed here", WAIT_S)
        earlier.stop()
        self.note("cut", flow, role)

    def all_flow(self) -> None:
        """Waits until each flow has handled twenty messages that were published from now on."""
        start = len(self.lines())
        for flow in FLOWS:
            until(lambda: len(self.names(flow, "sending", start=start) & self.names(flow, "handled")) >= 20,
                  f"{flow} flow", WAIT_S)

    def kill(self, broker: Broker | RabbitMQ) -> None:
        check(not (ending := broker.kill()), ending)
        for flow in FLOWS:
            self.note("cut", flow, "broker")
        broker.start()
        self.all_flow()

    def unfinished(self, flow: str) -> set[str]:
        return self.names(flow, "confirmed") - self.names(flow, "handled", "parked")

    def audit(self, flow: str) -> int:
        """Checks that each doubled message was in flight at a cut, and returns their number."""
        sent: set[str] = set()
        finished: list[str] = []
        open_at_cuts = []
        for event, _, name in (line for line in self.lines() if line[1] == flow):
            if event == "sending":
                sent.add(name)
            elif event in ("handled", "parked"):
                finished.append(name)
            elif event == "cut":
                open_at_cuts.append(sent - set(finished[:-IN_FLIGHT_MAX]))
        doubled = {name for name, count in collections.Counter(finished).items() if count > 1}
        check(set(finished) <= sent, f"{flow}: nobody has sent {set(finished) - sent}")
        unexplained = doubled.difference(*open_at_cuts)
        check(not unexplained, f"{flow}: {sorted(unexplained)} were doubled without being in flight at a cut")
        for in_flight in open_at_cuts:
            check(len(doubled & in_flight) <= IN_FLIGHT_MAX, f"{flow}: a cut doubled {sorted(doubled & in_flight)}")
        return len(finished) - len(set(finished))


@pytest.fixture
def rehearsal(rabbit: RabbitMQ, broker: Broker) -> Iterator[Rehearsal]:
    one = Rehearsal(rabbit, broker.start())
    yield one
    one.end()


@pytest.fixture
def old(rabbit: RabbitMQ, broker: Broker) -> Iterator[str]:
    """The URL of a vhost on RabbitMQ that lasts for one case. The broker here is started."""
    broker.start()
    rabbit.api("vhosts/case", {}, "PUT")
    rabbit.api("permissions/case/guest", ALL, "PUT")
    yield rabbit.url.replace("%2F", "case")
    broker.end()
    rabbit.api("vhosts/case", method="DELETE")


def fill(url: str, queue: str, kind: str, count: int) -> list[bytes]:
    bodies = [b"%d" % number for number in range(count)]
    with channel_of(url) as channel:
        channel.queue_declare(queue, durable=True, arguments={"x-queue-type": kind})
        for body in bodies:
            channel.basic_publish("", queue, body, pika.BasicProperties(
                delivery_mode=2, message_id=body.decode(), headers={"tenant": {"id": 7}}))
    return bodies


def take(url: str, queue: str, count: int) -> list[bytes]:
    """Consumes messages that `fill` has published, and checks their properties."""
    bodies: list[bytes] = []
    with channel_of(url) as channel:
        channel.basic_qos(prefetch_count=20)
        for method, properties, body in channel.consume(queue, inactivity_timeout=WAIT_S):
            check(method, f"only {len(bodies)} of {count} messages came")
            seen = (properties.delivery_mode, properties.message_id, properties.headers["tenant"])
            check(seen == (2, body.decode(), {"id": 7}), properties)
            channel.basic_ack(method.delivery_tag)
            bodies.append(body)
            if len(bodies) == count:
                break
    return bodies


def becomes_empty(rabbit: RabbitMQ, queue: str) -> None:
    """The statistics may still be those from before the queue was filled, so its acknowledgements must show too."""
    def is_empty() -> bool:
        figures = rabbit.api("queues/case/" + queue)
        return bool(figures.get("message_stats", {}).get("ack") and figures.get("messages") == 0)
    until(is_empty, f"{queue} is empty on RabbitMQ")


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_a_shovel_in_each_direction(kind: str, rabbit: RabbitMQ, broker: Broker, old: str) -> None:
    bodies = fill(old, "in", kind, 200)
    fill(broker.url, "out", kind, 200)
    broker.api("parameters/shovel/%2F/in", {"value": {
        "src-uri": old, "src-queue": "in", "src-delete-after": "queue-length", "src-prefetch-count": 30,
        "dest-uri": "amqp://", "dest-queue": "in"}}, "PUT")
    broker.api("parameters/shovel/%2F/out", {"value": {
        "src-uri": "amqp://", "src-queue": "out",
        "dest-uri": old, "dest-queue": "out", "dest-queue-args": {"x-queue-type": kind}}}, "PUT")
    until(lambda: [(one["name"], one["forwarded"]) for one in broker.api("shovels")] == [("out", 200)],
          lambda: f"the shovels are {broker.api('shovels')}")
    check(take(broker.url, "in", 200) == bodies and take(old, "out", 200) == bodies, "the order has changed")
    check(rabbit.api("queues/case/out")["type"] == kind, "the shovel has declared another kind of queue")
    becomes_empty(rabbit, "in")
    until(lambda: not any(queue["messages"] for queue in broker.api("queues")), "the queues here are empty")


def test_a_stream_is_declared_and_a_shovel_copies_its_history(rabbit: RabbitMQ, broker: Broker, old: str) -> None:
    def run(command: str) -> str:
        command = command.replace("admin:secret@old:5672", old.removeprefix("amqp://"))
        command = command.replace("old:15672", f"127.0.0.1:{rabbit.http}")
        return subprocess.check_output([CTL, "--uri", f"http://127.0.0.1:{broker.http}", *shlex.split(command)[1:]],
                                       text=True, stdin=subprocess.DEVNULL, timeout=WAIT_S)

    bodies = fill(old, "events", "stream", 200)
    until(lambda: rabbit.api("queues/case/events").get("messages"), "RabbitMQ counts the messages")
    with pytest.raises(subprocess.CalledProcessError) as unnamed:
        run(example("move") + " --settle 1s --yes")
    contains(unnamed.value.output, "its messages stay there")
    contains(run(example("move") + " --settle 1s --yes --leave queue:events"), "done")
    check(broker.api("queues/case/events")["type"] == "stream", "the stream is not declared")
    broker.api("permissions/case/guest", ALL, "PUT")
    run(example("copy-stream").replace("\\\n", "") + " -p case")
    until(lambda: broker.api("queues/case/events")["messages"] == len(bodies), "the messages are copied")
    copies = broker.api("queues/case/events/stream", {"offset": "first", "count": len(bodies)})
    check([one["payload"].encode() for one in copies] == bodies, "the copies differ")


def test_federation_leaves_an_auto_delete_queue_its_backlog(rabbit: RabbitMQ, broker: Broker, old: str) -> None:
    with channel_of(old) as channel:
        channel.queue_declare("q", durable=True, auto_delete=True)
        for number in range(30):
            channel.basic_publish("", "q", b"%d" % number, pika.BasicProperties(
                delivery_mode=2, message_id=str(number), headers={"tenant": {"id": 7}}))
    broker.api("queues/%2F/q", {"durable": True}, "PUT")
    broker.api("parameters/federation-upstream/%2F/u", {"value": {"uri": old, "prefetch-count": 3}}, "PUT")
    broker.api("policies/%2F/p", {"pattern": "q", "definition": {"federation-upstream": "u"}}, "PUT")
    with channel_of(broker.url) as channel:
        channel.basic_qos(prefetch_count=1)
        next(channel.consume("q", inactivity_timeout=WAIT_S))
        for state in "consumers with room", "consumers":
            until(lambda: broker.api("federation-links")[0]["waiting_for"] == state, f"the link waits for {state}")
            channel.cancel()
    check(take(broker.url, "q", 30) == [b"%d" % number for number in range(30)], "the order has changed")
    until(lambda: not rabbit.api("queues/case"), "the empty queue goes with the last consumer here")


def test_short_shovels_move_their_number(rabbit: RabbitMQ, broker: Broker, old: str) -> None:
    """RabbitMQ may answer a basic.cancel after the methods that follow it."""
    names = [f"q{number}" for number in range(30)]
    for name in names:
        fill(old, name, "classic", 2)
    broker.api("definitions", {"parameters": [{"component": "shovel", "vhost": "/", "name": name, "value": {
        "src-uri": old, "src-queue": name, "src-delete-after": 1, "dest-uri": "amqp://", "dest-queue": "all"}}
        for name in names]})
    until(lambda: not broker.api("parameters"), "the shovels end")
    check(broker.api("queues/%2F/all")["messages"] == len(names), "they have moved another number of messages")
    check(not broker.log_count("warning links"), "a shovel has failed on the way")


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_v1_the_blue_green_guide(kind: str, rabbit: RabbitMQ, broker: Broker, old: str) -> None:
    """Sends the requests of rabbitmqadmin 2.35, and checks the fields without which it refuses an answer."""
    def declare(component: str, name: str, value: dict[str, object]) -> None:
        broker.api(f"parameters/{component}/%2F/{name}",
                   {"name": name, "vhost": "/", "component": component, "value": value}, "PUT")

    def has_texts(rows: list[dict[str, object]], fields: str) -> bool:
        return all(isinstance(row.get(field), str) for row in rows for field in fields.split())

    bodies = [fill(old, queue, kind, 100) for queue in ("limited", "other", "backlog")][0]
    rabbit.api("policies/case/limit", {"pattern": "^limited$", "definition": {"max-length": 1000}}, "PUT")
    broker.api("definitions/%2F", rabbit.api("definitions/case"))
    # federation declare_upstream_for_queues
    declare("federation-upstream", "blue", {
        "uri": old, "prefetch-count": 1000, "trust-user-id": True, "reconnect-delay": 5, "ack-mode": "on-confirm",
        "bind-nowait": False, "channel-use-mode": "multiple"})
    # policies declare_override, and declare_blanket
    policy = broker.api("policies/%2F/limit")
    broker.api("policies/%2F/overrides.limit", {
        **policy, "name": "overrides.limit", "priority": policy["priority"] + 100,
        "definition": {**policy["definition"], "federation-upstream": "blue"}}, "PUT")
    broker.api("policies/%2F/blanket", {"vhost": "/", "name": "blanket", "pattern": ".*", "apply-to": "queues",
                                        "priority": -20, "definition": {"federation-upstream": "blue"}}, "PUT")
    # federation list_all_links
    until(lambda: [link["status"] for link in broker.api("federation-links")] == ["running"] * 3, "three links run")
    links = broker.api("federation-links")
    check(has_texts(links, "node vhost id uri upstream") and {link["type"] for link in links} == {"queue"}, links)
    for queue in "limited", "other":
        check(take(broker.url, queue, 100) == bodies, f"the order of {queue} has changed")
        becomes_empty(rabbit, queue)
    check(broker.api("queues/%2F/backlog")["messages"] == 0, "a link has fetched what nobody consumes")
    # shovels declare_amqp091, and list
    declare("shovel", "drain", {
        "src-protocol": "amqp091", "dest-protocol": "amqp091", "src-uri": old, "src-queue": "backlog",
        "dest-uri": broker.url, "dest-queue": "backlog", "ack-mode": "on-confirm", "reconnect-delay": 5})
    becomes_empty(rabbit, "backlog")
    shovels = broker.api("shovels")
    check(has_texts(shovels, "node name"), shovels)
    check([(one["type"], one["state"]) for one in shovels] == [("dynamic", "running")], shovels)
    check(take(broker.url, "backlog", 100) == bodies, "the order of the backlog has changed")
    for at in ("parameters/shovel/%2F/drain", "policies/%2F/blanket", "policies/%2F/overrides.limit",
               "parameters/federation-upstream/%2F/blue"):
        broker.api(at, method="DELETE")
    until(lambda: not broker.api("federation-links") and not rabbit.api("vhosts/case/connections"), "the links end")


def move_command(rabbit: RabbitMQ, broker: Broker, old: str, *options: str) -> list[str]:
    return [CTL, "--uri", f"http://127.0.0.1:{broker.http}", "move_from", old, "--management",
            f"http://127.0.0.1:{rabbit.http}", *options]


@pytest.mark.parametrize("seed", SEEDS)
def test_messages_end_where_they_would_have(seed: int, rabbit: RabbitMQ, broker: Broker, old: str,
                                            request: pytest.FixtureRequest) -> None:
    """Plays one topology in two vhosts of RabbitMQ, and moves one of them in the middle of the play."""
    topology = Topology(seed)
    rabbit.api("vhosts/stays", {}, "PUT")
    request.addfinalizer(lambda: rabbit.api("vhosts/stays", method="DELETE"))
    rabbit.api("permissions/stays/guest", ALL, "PUT")
    begun, read_early, drained = topology.some("work"), topology.read_early, topology.some("ttl", "own")
    # A queue without a reader whose messages can expire into an exchange is taken for a wait queue.
    drained += [name for name, role in topology.roles.items()
                if role in ("work", "limited") and topology.targets[name] and name not in read_early]
    players = []
    for vhost in "stays", "case":
        for name, keys in topology.operator_policies.items():
            rabbit.api(f"operator-policies/{vhost}/{name}",
                       {"pattern": f"^{name}$", "apply-to": "queues", "definition": keys}, "PUT")
        rabbit.api("definitions/" + vhost, topology.definitions)
        players.append(Player(topology, rabbit.url.replace("%2F", vhost)))
    stays, moves = players
    until(lambda: all("messages" in one for one in rabbit.api("queues")), "RabbitMQ has figures")
    for player in players:
        player.publish(topology.early)
        for queue in begun:
            player.take_some(queue)
    until(lambda: all(one["messages"] == moves.length(one["name"]) for one in rabbit.api("queues/case")
                      if topology.roles[one["name"]] == "limited"), "RabbitMQ's figures show the backlogs", WAIT_S)

    command = Process(Path(broker.dir, "move.log"), {})
    request.addfinalizer(command.end)
    command.spawn(move_command(rabbit, broker, old, "--settle", "4s", "--format", "json",
                               *(f"--drain={queue}" for queue in drained)))
    until(lambda: "The links are set up" in command.log() or not command.running(), "the links", WAIT_S)
    check(command.running(), command.log_end())
    stays.publish(topology.late)
    stays.consume([name for name, role in topology.roles.items() if role not in ("ttl", "own")])
    last_client = moves.connection
    there = moves.channel
    moves.connect(broker.url.replace("%2F", "case"))
    moves.consume(read_early)

    def playing(condition: Any) -> Any:
        def holds() -> Any:
            for player in players:
                player.work()
            return condition()
        return holds

    until(playing(lambda: not any(there.queue_declare(queue, passive=True).method.message_count
                                  for queue in read_early)), "the readers here empty their queues", WAIT_S)
    last_client.close()
    until(playing(lambda: not command.running()), command.log_end, PLAY_S)
    check(command.wait() == 0, command.log_end())
    balance = {row["queue"]: row for row in json.loads(command.log_end(1))["balance"]}
    check(balance.keys() == topology.roles.keys() and not any(row["left"] for row in balance.values()), balance)
    for queue, role in topology.roles.items():
        if role == "limited":
            check(balance[queue]["found"] == balance[queue]["moved"] == moves.length(queue), balance[queue])
    moves.publish(topology.late)
    moves.consume(list(stays.consumed))

    def is_over() -> bool:
        return stays.deliveries == moves.deliveries and not any(
            player.length(queue) for player in players for queue in topology.roles)

    def difference() -> str:
        return "".join(f"\nonly {side}: {delivery}" for side, ours, theirs in (
            ("without a move", stays, moves), ("with the move", moves, stays))
            for delivery in sorted((ours.deliveries - theirs.deliveries).items(), key=str)[:12])

    until(playing(is_over), difference, PLAY_S)
    print(f"seed {seed}: {sum(row['moved'] for row in balance.values())} moved, {moves.deliveries.total()} deliveries")
    for player in players:
        player.connection.close()


def move_under_load(seed: int, rabbit: RabbitMQ, broker: Broker) -> str:
    """Returns which jobs were done without a move, and not with one."""
    stays, moves = f"stays{seed}", f"moves{seed}"
    for vhost in stays, moves:
        rabbit.api("vhosts/" + vhost, {}, "PUT")
        rabbit.api(f"permissions/{vhost}/guest", ALL, "PUT")
    old = rabbit.url.replace("%2F", moves)
    control = Application(seed, TTL_S, *[rabbit.url.replace("%2F", stays)] * 2)
    moved = Application(seed, TTL_S, old, broker.url.replace("%2F", moves))
    command = Process(Path(broker.dir, f"move{seed}.log"), {})

    def await_overlap(queue: Queue, seconds: float) -> None:
        if queue.danger != "auto-delete" or seconds < 2:
            return time.sleep(seconds)
        until(lambda: any(one["consumer_tag"].startswith("tarry.move") and one["queue"]["name"] == queue.name
                          for one in rabbit.api("consumers/" + moves)), "the shovel consumes")

    def await_binding(queue: str, key: str) -> None:
        holds_within(lambda: key in [one["routing_key"] for one in broker.api(f"queues/{moves}/{queue}/bindings")],
                     TTL_S / 4)
    try:
        for application in control, moved:
            application.start()
        command.spawn(move_command(rabbit, broker, old, "--settle", "5s", "--format", "json"))
        until(lambda: "The links are set up" in command.log() or not command.running(), "the links", WAIT_S)
        with ThreadPoolExecutor() as pool:
            controlled = pool.submit(control.play, lambda _, seconds: time.sleep(min(seconds, 1)), lambda *_: None)
            moved.play(await_overlap, await_binding)
            controlled.result()
        check(command.wait(WAIT_S) == 0, command.log_end())
        rabbit.api("vhosts/" + moves, method="DELETE")
        holds_within(lambda: all(one.confirmed <= one.done for one in (control, moved)), min(3 * TTL_S, WAIT_S))
    finally:
        command.end()
        for application in control, moved:
            application.end()
    rabbit.api("vhosts/" + stays, method="DELETE")
    broker.api("vhosts/" + moves, method="DELETE")
    lost = moved.confirmed - moved.done - (control.confirmed - control.done)
    balance = json.loads(command.log_end(1))["balance"]
    print(f"seed {seed}: {len(moved.confirmed)} jobs, {sum(row['moved'] for row in balance)} moved, {len(lost)} lost; "
          f"the control lost {len(control.confirmed - control.done)}", flush=True)
    errors = control.errors + moved.errors
    return f"seed {seed} lost {sorted(lost)} of {moved.queues}: {errors} {balance}\n" if lost or errors else ""


def test_every_job_that_is_done_without_a_move_is_done_with_one(rabbit: RabbitMQ, broker: Broker) -> None:
    broker.start()
    with ThreadPoolExecutor(parameter("at_once", 4)) as pool:
        losses = "".join(pool.map(lambda seed: move_under_load(seed, rabbit, broker), SEEDS))
    check(not losses, losses)


def test_it_stops_where_rabbitmq_heeds_other_settings(rabbit: RabbitMQ, broker: Broker, old: str) -> None:
    """On a quorum queue there, a policy's overflow beats the argument. A skipped policy is no difference."""
    rabbit.api("policies/case/full", {"pattern": "^ledger$", "definition": {"overflow": "reject-publish"}}, "PUT")
    rabbit.api("policies/case/skipped", {"pattern": "^archive$", "apply-to": "queues",
                                         "definition": {"delivery-limit": 5, "message-ttl": 1}}, "PUT")
    rabbit.api("queues/case/ledger", {"durable": True, "arguments": {
        "x-queue-type": "quorum", "x-max-length": 5, "x-overflow": "drop-head"}}, "PUT")
    fill(old, "archive", "classic", 3)
    until(lambda: [one.get("messages") for one in rabbit.api("queues/case")] == [3, 0], "RabbitMQ has figures")
    for options in ["--dry-run"], list[str]():
        result = subprocess.run(move_command(rabbit, broker, old, *options), capture_output=True, text=True,
                                stdin=subprocess.DEVNULL, timeout=WAIT_S)
        contains(result.stderr, "'ledger'", 'overflow would be "drop-head"')
        check(result.returncode == 1 and "'archive'" not in result.stderr and not broker.api("queues"), result)
    rabbit.api("queues/case/ledger", method="DELETE")
    subprocess.run(move_command(rabbit, broker, old, "--settle", "2s"), check=True, stdin=subprocess.DEVNULL,
                   timeout=WAIT_S)
    archive = broker.api("queues/case/archive")
    check(archive["messages"] == 3 and not archive["effective_policy_definition"], archive)


def test_the_dry_run_says_that_keys_are_hashed_differently(rabbit: RabbitMQ, broker: Broker, old: str) -> None:
    rabbit.api("exchanges/case/shards", {"type": "x-consistent-hash"}, "PUT")
    result = subprocess.run(move_command(rabbit, broker, old, "--dry-run"), capture_output=True, text=True,
                            stdin=subprocess.DEVNULL, timeout=WAIT_S, check=True)
    contains(result.stderr, "exchange 'shards' in vhost 'case' (x-consistent-hash) sends a key to another queue")


def test_the_dry_run_sees_a_poller_and_a_lost_limit(rabbit: RabbitMQ, broker: Broker, old: str) -> None:
    """A run has only one look, which shows a poller only if it falls into the window of RabbitMQ's rates."""
    fill(old, "polled", "quorum", 1)

    def names_the_poller() -> bool:
        with subprocess.Popen(move_command(rabbit, broker, old, "--dry-run"), stdin=subprocess.DEVNULL,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as command:
            while command.poll() is None:
                channel.basic_get("polled")
                channel.connection.sleep(0.05)
            output = command.communicate()[0]
        check(command.returncode == 0, output)
        return "move its consumers" in output and "keeps coming back to queue 'polled' in vhost 'case';" in output
    with channel_of(old) as channel:
        until(names_the_poller, "the dry run names the poller and the limit", WAIT_S)


def test_rabbitmqs_operator_policy_takes_no_message_here(rabbit: RabbitMQ, broker: Broker, old: str) -> None:
    rabbit.api("operator-policies/case/short", {"pattern": "(?i)^OWN", "definition": {"max-length": 1}}, "PUT")
    broker.api("vhosts/case", {}, "PUT")
    fill(f"amqp://guest:guest@127.0.0.1:{broker.amqp}/case", "own", "classic", 3)
    until(lambda: broker.api("queues/case/own")["messages"] == 3, "the queue shows its messages")
    result = subprocess.run(move_command(rabbit, broker, old), capture_output=True, text=True,
                            stdin=subprocess.DEVNULL, timeout=WAIT_S)
    contains(result.stderr, "'own'", "operator policy 'short' max-length")
    check(result.returncode == 1 and broker.api("queues/case/own")["messages"] == 3, result)


def test_v5_the_rehearsal(rehearsal: Rehearsal) -> None:
    old, new = rehearsal.old, rehearsal.new
    old.api("vhosts/shop", {}, "PUT")
    for user, password, tags in ("admin", "secret", "administrator"), ("app", "app", ""):
        old.api("users/" + user, {"password": password, "tags": tags}, "PUT")
        for vhost in "%2F", "shop":
            old.api(f"permissions/{vhost}/{user}", ALL, "PUT")
    old.api("policies/%2F/limit", {"pattern": "^mails$", "definition": {"max-length": 100000}}, "PUT")
    for flow in FLOWS:
        for role in "consume", "publish":
            rehearsal.run(flow, role, old)
    rehearsal.all_flow()
    policies = old.api("policies")

    until(lambda: {"celery", "mails", "orders"} <= {one["queue"]["name"] for one in old.api("consumers")},
          "RabbitMQ's statistics show the consumers")
    contains(shell(new, rehearsal.step(example("move-dry-run"))), "celery", "mails", "orders", "client connections")
    check(new.api("queues") == [], "the dry run has copied queues")
    rehearsal.start_move()
    for flow in "tasks", "mails":
        rehearsal.run(flow, "consume", new)
    rehearsal.all_flow()
    rehearsal.kill(old)
    rehearsal.run("orders", "consume", new)
    rehearsal.command.stop()
    rehearsal.all_flow()
    rehearsal.start_move()
    rehearsal.run("tasks", "publish", new)
    rehearsal.kill(new)
    for flow in "mails", "orders":
        check(rehearsal.command.running(), f"it has ended while publishers were left: {rehearsal.command.log_end()}")
        rehearsal.run(flow, "publish", new)
    check(rehearsal.command.wait(WAIT_S) == 0, rehearsal.command.log_end())

    output = rehearsal.command.log()
    check("secret" not in output and "\ndone\n" in output, output)
    check(old.api("policies") == policies and new.api("policies") == policies, new.api("policies"))
    check(new.api("parameters") == [], new.api("parameters"))
    old.kill()
    rehearsal.all_flow()
    for flow in FLOWS:
        rehearsal.programs[flow, "publish"].stop()
    for flow in FLOWS:
        until(lambda: not rehearsal.unfinished(flow), lambda: f"{flow} lost {sorted(rehearsal.unfinished(flow))}")
        print(f"{flow}: {len(rehearsal.names(flow, 'confirmed'))} confirmed, {rehearsal.audit(flow)} doubled")
    with channel_of(f"amqp://app:app@127.0.0.1:{new.amqp}/shop") as channel:
        missing = rehearsal.names("orders", "parked")
        while body := channel.basic_get("orders.parked", auto_ack=True)[2]:
            missing.discard(body.decode())
    check(not missing, f"the parking lot lacks {sorted(missing)}")
    shell(new, output.partition("with requeue:\n")[2])
    check(new.api("queues/shop/orders")["retry_enabled"], f"the proposal gave no retries: {output[-300:]}")
