"""Checks how `tarrymqctl move_from` follows the readers and the definitions of two brokers, and what its balance says.

Run it with `tools/test conformance/migration/ctl_move_readers.py`.
"""
import json
import signal
from typing import Any

import pytest
from ctl_rig import contains
from harness import CTL, cases, check, until
from move_site import HOUR_MS, Site, policy, publish, run_case

pytestmark = pytest.mark.clients


def start(s: Site) -> None:
    """Starts a move whose remarks go to the log, and that a client of the old broker keeps from ending."""
    s.client = s.there.connect("/")
    s.command.spawn([CTL, "move_from", s.uri, *s.options, "--format", "json"])
    s.command.logged("The links are set up")


def finish(s: Site) -> dict[str, dict[str, Any]]:
    s.client.close()
    s.ends()
    return {row["queue"]: row for row in json.loads(s.command.log_end(1))["balance"]}


def there(s: Site, queue: str, field: str = "messages") -> Any:
    return {one["name"]: one[field] for one in s.old.api("queues")}.get(queue)


def takes_all(s: Site, queue: str) -> bool:
    return "dest-on-demand" not in s.api("GET", "parameters/shovel/%2F/tarry.move." + queue)["value"]


def a_poller_gets_its_jobs_also_while_the_command_is_away(s: Site) -> None:
    s.queue("work", 3, message_ttl=HOUR_MS, dead_letter_exchange="amq.fanout")
    start(s)
    s.command.stop()
    channel = s.connect("/").channel()
    for _ in range(3):
        channel.basic_ack(until(lambda: channel.basic_get("work")[0], "the poller gets a job").delivery_tag)
    until(lambda: there(s, "work") == 0, "the jobs have left")


def the_backlog_comes_when_the_last_reader_has_switched(s: Site) -> None:
    s.queue("work", 30)
    start(s)
    channels = [rig.connect("/").channel() for rig in (s.there, s)]
    for channel in channels:
        channel.basic_qos(prefetch_count=1)
        next(channel.consume("work"))
    s.waits_for("work", "move its consumers", messages=29)
    check(s.length("work") == 1 and not takes_all(s, "work"), "the worker there is robbed of its backlog")
    channels[0].connection.close()
    until(lambda: s.length("work") == 30, "the backlog arrives")
    s.client.channel().basic_consume("work", print)
    until(lambda: not takes_all(s, "work"), "the shovel heeds a worker that has gone back")


def a_poller_there_is_a_reader(s: Site) -> None:
    s.queue("work")
    start(s)
    s.connect("/").channel().basic_consume("work", print)
    until(lambda: takes_all(s, "work"), "the shovel takes all")
    channel = s.client.channel()
    until(lambda: channel.basic_get("work") and not takes_all(s, "work"), "the shovel heeds the poller")


def an_auto_delete_queue_keeps_its_backlog_and_its_publishers(s: Site) -> None:
    def worker(rig: Any) -> Any:
        channel = rig.connect("/").channel()
        channel.queue_declare("events", auto_delete=True)
        channel.queue_bind("events", "amq.fanout")
        channel.basic_qos(prefetch_count=1)
        channel.basic_consume("events", print)
        return channel.connection

    old_worker = worker(s.there)
    s.old.api("bindings/%2F/e/amq.topic/q/events", {"routing_key": "by.another"})
    for _ in range(10):
        publish(s.old, "", "amq.fanout")
    start(s)
    check(s.api("GET", "queues") == [], "a queue that nobody would delete was copied")
    worker(s)
    until(lambda: there(s, "events", "consumers") == 2, "the shovel consumes")
    old_worker.close()
    until(lambda: s.length("events") == 10, "the backlog arrives")
    publish(s.old, "", "amq.fanout")
    check(finish(s)["events"]["moved"] == s.length("events") == 11, "a message is missing")
    until(lambda: s.old.api("queues") == [], "the queue there deletes itself")
    check("by.another" in [one["routing_key"] for one in s.api("GET", "bindings")], "a binding is missing")


def a_queue_that_deleted_itself_between_two_workers_is_declared_again(s: Site) -> None:
    def worker(rig: Any) -> Any:
        channel = rig.connect("/").channel()
        channel.exchange_declare("news", "topic", auto_delete=True)
        channel.queue_declare("events", auto_delete=True)
        channel.queue_bind("events", "news", "a.*")
        channel.basic_consume("events", print)
        return channel.connection

    old_worker = worker(s.there)
    start(s)
    old_worker.close()
    until(lambda: s.old.api("queues") == [], "the queue deletes itself")
    new_worker = worker(s)
    s.command.logged("'events' .* is declared again")
    publish(s.old, "a.b", "news")
    until(lambda: s.length("events") == 1, "the publishers there reach the worker here")
    new_worker.close()
    until(lambda: s.old.api("queues") == [] and s.api("GET", "parameters") == [], "all ends with the last reader")


def an_expiring_queue_is_renewed_here_until_its_worker_comes(s: Site) -> None:
    s.queue("work", expires=10000)
    s.there.connect("/").channel().basic_consume("work", print)
    start(s)
    publish(s.broker, "work")
    s.api("PUT", "queues/%2F/control", {"durable": True, "arguments": {"x-expires": 11000}})
    until(lambda: "control" not in [one["name"] for one in s.api("GET", "queues")], "the control expires")
    check(s.length("work") == 1, "the queue has expired")


def later_definitions_come_once(s: Site) -> None:
    def keys() -> set[str]:
        return {one["routing_key"] for one in s.api("GET", "bindings") if one["source"]}

    s.queue("work")
    for key in "unwanted", "removed":
        s.old.api("bindings/%2F/e/amq.direct/q/work", {"routing_key": key})
    start(s)
    s.api("DELETE", "bindings/%2F/e/amq.direct/q/work/unwanted")
    s.old.api("bindings/%2F/e/amq.direct/q/work/removed", method="DELETE")
    s.old.api("exchanges/%2F/new", {"type": "topic"}, "PUT")
    s.old.api("users/newcomer", {"password": "newcomer", "tags": ""}, "PUT")
    policy(s.old, "new", "^none$", 0, {"max-length": 5})
    s.old.api("bindings/%2F/e/new/q/work", {"routing_key": "late"})
    finish(s)
    check(keys() == {"removed", "late"}, keys())
    s.run("authenticate_user", "newcomer", "newcomer")
    check([one["name"] for one in s.api("GET", "policies")] == ["new"], "the policy is missing")
    contains(s.command.log(), "has lost its binding to 'amq.direct' with the key 'removed'",
             "The old broker has changed")


def it_says_when_a_publisher_has_switched_too_early(s: Site) -> None:
    s.queue("work")
    start(s)
    s.client.channel().basic_consume("work", print)
    publish(s.broker, "work")
    s.command.logged("'work' .* gets messages here, which its readers on the old broker cannot reach")


def the_balance_shows_what_no_counter_explains(s: Site) -> None:
    s.queue("work", 10)
    s.queue("purged", 4)
    s.queue("deleted", 3)
    start(s)
    channel = s.client.channel()
    channel.basic_get("work", auto_ack=True)
    channel.basic_ack(channel.basic_get("work")[0].delivery_tag)
    channel.basic_reject(channel.basic_get("work")[0].delivery_tag, requeue=False)
    channel.queue_purge("purged")
    channel.queue_delete("deleted")
    publish(s.old, "work")
    balance = finish(s)
    columns = "found", "arrived", "moved", "consumed", "left", "unaccounted"
    figures = {queue: [row[column] for column in columns] for queue, row in balance.items()}
    check(figures == {"work": [10, 1, 8, 2, 0, 1], "purged": [4, 0, 0, 0, 0, 4], "deleted": [3, 0, 0, 0, 0, 3]},
          figures)
    contains(balance["deleted"]["note"], "deleted there")


def a_second_run_says_what_had_moved_before_it(s: Site) -> None:
    s.queue("work", 5)
    start(s)
    s.connect("/").channel().basic_consume("work", print)
    until(lambda: [one["forwarded"] for one in s.api("GET", "shovels")] == [5], "the messages move")
    s.command.stop()
    s.client.close()
    out = " ".join(s.move()[0].split())
    contains(out, "/ work 5 0 5 0 0 0 5 had moved before this run", "counts as found and moved")


def a_lost_count_calls_nothing_consumed(s: Site) -> None:
    s.queue("work", 5)
    start(s)
    s.command.signal(signal.SIGSTOP)
    next(s.connect("/").channel().consume("work"))
    until(lambda: there(s, "work") == 0, "the messages move")
    s.broker.kill()
    s.command.signal(signal.SIGCONT)
    s.command.logged("trying again")
    s.broker.start()
    row = finish(s)["work"]
    check((row["moved"], row["consumed"], row["unaccounted"]) == (0, 0, 5) and "counts were lost" in row["note"], row)


def more_queues_than_shovels_move(s: Site) -> None:
    s.broker.stop()
    s.broker.flags += ["--memory-limit-bytes", str(64 << 20)]
    s.broker.start()
    s.api("POST", "definitions", {"parameters": [
        {"component": "federation-upstream", "vhost": "/", "name": str(number), "value": {"uri": "amqp://"}}
        for number in range(1024 - 20)]})
    names = [f"q{number}" for number in range(60)]
    for name in names:
        s.queue(name, 1)
    contains(s.move()[1], "keep it running")
    check({s.length(name) for name in names} == {1}, "messages are missing")


def more_read_queues_than_connections_take_turns(s: Site) -> None:
    s.broker.stop()
    s.broker.flags += ["--connections-max", "20"]
    s.broker.start()
    names = [f"q{number}" for number in range(12)]
    for name in names:
        s.queue(name, 1)
    channel = s.connect("/").channel()   # While the shovels start, few connections are left.
    start(s)
    for name in names:
        channel.basic_consume(name, print)
    until(lambda: {s.length(name) for name in names} == {1}, "each queue gets its backlog")
    for name in names:
        publish(s.old, name)
    until(lambda: {s.length(name) for name in names} == {2}, "each queue gets a later job")
    finish(s)
    contains(s.command.log(), "connections_max allows no more shovels")


@cases([
    a_poller_gets_its_jobs_also_while_the_command_is_away, the_backlog_comes_when_the_last_reader_has_switched,
    a_poller_there_is_a_reader, an_auto_delete_queue_keeps_its_backlog_and_its_publishers,
    a_queue_that_deleted_itself_between_two_workers_is_declared_again, later_definitions_come_once,
    an_expiring_queue_is_renewed_here_until_its_worker_comes, it_says_when_a_publisher_has_switched_too_early,
    the_balance_shows_what_no_counter_explains, a_lost_count_calls_nothing_consumed, more_queues_than_shovels_move,
    a_second_run_says_what_had_moved_before_it, more_read_queues_than_connections_take_turns,
])
def test(case, broker):
    run_case(case, broker)
