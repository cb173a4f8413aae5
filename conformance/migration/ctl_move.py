"""Runs `tarrymqctl move_from` with another TarryMQ as the old broker. move_in.py does it with RabbitMQ.

Run it with `tools/test conformance/migration/ctl_move.py`.
"""
import json
import time
from typing import Any

import pika
import pytest
from ctl_rig import FORBIDDEN, NOT_FOUND, REFUSED, UNREACHABLE, USAGE, contains
from examples import shell
from harness import CTL, Broker, cases, check, free_port, quote, until
from harness.trash import drop, stored
from move_site import ALL, HOUR_MS, PASSWORD, Site, disguised, policy, publish, run_case

pytestmark = pytest.mark.clients


def v3_it_copies_and_drains_and_leaves_no_trace(s: Site) -> None:
    s.old.api("users/guest", {"password": "guest", "tags": "administrator"}, "PUT")
    s.api("PUT", "users/mover", {"password": "another", "tags": "administrator"})
    s.old.api("vhosts/shop", {}, "PUT")
    s.old.api("permissions/shop/mover", ALL, "PUT")
    s.old.api("queues/shop/empty", {"durable": True}, "PUT")
    s.old.api("queues/%2F/temporary", {"auto_delete": True}, "PUT")
    s.old.api("bindings/%2F/e/amq.fanout/q/temporary", {})
    s.old.api("parameters/federation-upstream/%2F/own", {"value": {"uri": s.old.url}}, "PUT")
    policy(s.old, "federated", "^q1$", 0, {"federation-upstream-pattern": "^none$"})
    names = [f"q{number}" for number in range(60)] + ["x" * 255]
    for name in names:
        s.queue(name, 2)
    before, here = s.old.api("definitions"), s.api("GET", "definitions")
    out, err = s.move("--dry-run")
    contains(out + err, "This would import", "q10", "no consumer", "dry run")
    check(s.api("GET", "definitions") == here, "the dry run has changed something")

    out, err = s.move("--user", "mover", "--password", "another", "--leave", "federation-upstream:own")
    contains(err, "'mover' exists here and stays", "federation-upstream 'own' in vhost '/' is left out")
    check(out.endswith("\ndone\n") and "skipped" not in err, out + err)
    s.run("authenticate_user", "mover", "another")
    wrong = {name: length for name in names if (length := s.length(name)) != 2}
    check(not wrong, f"queues do not have their 2 messages: {wrong}: {out}")
    check(not any(queue["messages"] for queue in s.old.api("queues")), "messages were left")
    check(s.old.api("definitions") == before, "the old broker's definitions have changed")
    after = s.api("GET", "definitions")
    check(after["policies"] == before["policies"] and after["parameters"] == [], after)
    check({queue["name"] for queue in after["queues"]} == {"empty", *names}, after["queues"])


def it_sets_no_policy(s: Site) -> None:
    for name in "a", "z":
        s.queue(name)
    policy(s.old, "low", "^a", -500, {"max-length": 1})
    s.move("--keep-links")
    check([one["name"] for one in s.api("GET", "policies")] == ["low"], "policies are left")
    check([one["name"] for one in s.api("GET", "parameters")] == ["tarry.move.a", "tarry.move.z"], "the links")
    publish(s.old, "z")
    check(next(s.connect("/").channel().consume("z", inactivity_timeout=60))[0], "a kept link brings nothing")
    s.run("move_from", "--remove-links")
    check(s.api("GET", "parameters") == [], "shovels are left")


def nothing_is_drained_unasked_while_a_client_is_there(s: Site) -> None:
    s.queue("parked", 3)
    s.queue("backlog", 5)
    client = s.there.connect("/")
    channel = client.channel()
    channel.basic_consume(channel.queue_declare("mine", exclusive=True).method.queue, print)
    s.start("--drain", "backlog")
    s.waits_for("mine", "belongs to its clients", consumers=1)
    until(lambda: s.length("backlog") == 5, "the backlog is drained")
    s.queue("late", 1)
    s.waits_for("late", "no consumer", messages=1)
    s.waits_for("parked", "no consumer", messages=3, consumers=0)
    s.shows(lambda state: len(state["clients"]) == 1, "the links do not count as clients")
    client.close()
    s.ends()
    check((s.length("parked"), s.length("late")) == (3, 1), "messages are missing")


def it_waits_for_messages_that_no_length_shows(s: Site) -> None:
    s.queue("work", delayed_retry_min=HOUR_MS)
    s.queue("wait", 1, message_ttl=HOUR_MS, dead_letter_exchange="", dead_letter_routing_key="work")
    s.old.api("queues/%2F/work/delayed", {"messages": [{"payload": "m", "delay_ms": HOUR_MS}]})
    s.old.api("exchanges/%2F/later", {"type": "x-delayed-message", "arguments": {"x-delayed-type": "fanout"}}, "PUT")
    publish(s.old, "", "later", headers={"x-delay": HOUR_MS})
    s.start()
    s.waits_for("later", "delayed exchange", messages=1)
    until(lambda: s.api("GET", "queues/%2F/work")["messages_delayed"] == 1, "the retry arrives before it is due")
    s.waits_for("wait", "wait queue", messages=1)
    s.old.api("queues/%2F/wait/contents", method="DELETE")
    s.shows(lambda state: [row["queue"] for row in state["queues"]] == ["later"] and not state["settling"], "later")
    s.old.api("exchanges/%2F/later", method="DELETE")
    s.ends()


def it_does_not_overflow_a_queue(s: Site) -> None:
    s.queue("short", 3, max_length=4)
    s.api("PUT", "queues/%2F/short", {"durable": True, "arguments": {"x-max-length": 4}})
    for _ in range(2):
        publish(s.broker, "short")
    s.start()
    s.waits_for("short", "length limit", messages=3)
    s.api("DELETE", "queues/%2F/short/contents")
    s.ends()
    check(s.length("short") == 3, "messages are missing")


def a_wrong_address_shows_and_can_be_corrected(s: Site) -> None:
    s.queue("work", 1)
    s.uri = f"amqp://mover:{quote(PASSWORD)}@127.0.0.1:{free_port()}"
    s.start()
    until(lambda: s.api("GET", "shovels"), "a shovel tries that address too")
    s.waits_for("work", "connect", messages=1)
    s.command.stop()
    s.uri = f"amqp://mover@127.0.0.1:{s.old.amqp}"
    s.move(stdin=PASSWORD.encode())
    check(s.length("work") == 1 and "s3" not in s.command.log(), s.command.log())


def a_wrong_address_shows_although_no_queue_has_messages(s: Site) -> None:
    s.queue("idle")
    s.uri = f"amqp://mover:{quote(PASSWORD)}@127.0.0.1:{free_port()}"
    s.command.spawn([CTL, "move_from", s.uri, *s.options[:2], "--settle", "30s"])
    until(lambda: "a link cannot run" in s.command.log(), s.command.log)


def one_vhost_moves_with_its_users(s: Site) -> None:
    s.queue("stays", 1)
    s.old.api("users/outsider", {"password": "outsider", "tags": ""}, "PUT")
    s.old.api("vhosts/a%20b", {}, "PUT")
    s.old.api("permissions/a%20b/mover", ALL, "PUT")
    s.old.api("queues/a%20b/moves", {"durable": True}, "PUT")
    s.there.connect("/")
    s.uri += "/a%20b?heartbeat=20"
    s.move()
    check([(one["vhost"], one["name"]) for one in s.api("GET", "queues")] == [("a b", "moves")], "the queues")
    check([user["name"] for user in s.api("GET", "users")] == ["guest", "mover"], "the users")


def v4_its_proposals_work(s: Site) -> None:
    odd = "it's $(a) [queue]"
    s.queue(odd)
    s.queue("odd.wait", message_ttl=30000, dead_letter_exchange="", dead_letter_routing_key=odd)
    s.queue("ladder", dead_letter_exchange="amq.fanout")
    s.queue("bystander")
    for queue in "ladder", "bystander":
        s.old.api(f"bindings/%2F/e/amq.direct/q/{queue}", {"routing_key": queue})
    s.queue("ladder.1", message_ttl=90000, dead_letter_exchange="amq.direct", dead_letter_routing_key="ladder")
    s.queue("ladder.2", dead_letter_exchange="amq.direct")
    s.old.api("bindings/%2F/e/amq.topic/q/ladder.2", {"routing_key": "ladder"})
    policy(s.old, "second", "^ladder.2$", 0, {"message-ttl": 2000})
    s.old.api("bindings/%2F/e/amq.fanout/q/ladder.1", {})
    out, _ = s.move()
    check("# ladder dead-letters into ladder.1." in out, out)
    check(not any(queue["retry_enabled"] for queue in s.api("GET", "queues")), "the move itself has set retries")
    shell(s.broker, out.partition("with requeue:\n")[2])
    schedules = {queue["name"]: s.api("GET", f"queues/%2F/{quote(queue['name'])}/retry")["schedule"][:2]
                 for queue in s.api("GET", "queues") if queue.get("retry_enabled")}
    check(schedules == {odd: [30000, 30000], "ladder": [2000, 90000]}, f"{schedules}: {out}")
    check(s.length("failed-messages") == 0, "the dead-letter queue")


def get(broker: Broker, queue: str, how: str = "ack_requeue_false") -> list[dict[str, Any]]:
    return list(broker.api(f"queues/%2F/{queue}/get", {"count": 10, "ackmode": how, "encoding": "auto"}))


def a_message_goes_on_from_where_it_was(s: Site) -> None:
    for queue in "bystander", "dead", "copies":
        s.queue(queue)
    for queue in "drained", "read":
        s.queue(queue, dead_letter_exchange="amq.direct", queue_type="quorum", delivery_limit=5)
        s.old.api(f"bindings/%2F/e/amq.topic/q/{queue}", {"routing_key": "order.*"})
    s.old.api("bindings/%2F/e/amq.direct/q/dead", {"routing_key": "order.new"})
    s.old.api("bindings/%2F/e/amq.direct/q/copies", {"routing_key": "bystander"})
    channel = s.there.connect("/").channel()
    channel.confirm_delivery()
    channel.basic_publish("amq.topic", "order.new", bytes(3 << 20), pika.BasicProperties(headers={"CC": ["bystander"]}))
    for queue in ["drained", "read"] * 2:
        for give_back in channel.basic_reject, channel.basic_nack:   # Only the failures go on counting.
            give_back(until(lambda: channel.basic_get(queue)[0], "the message").delivery_tag)
    s.start()
    until(lambda: s.api("GET", "shovels"), "the links")
    here = s.connect("/").channel()
    deliveries = [next(here.consume("read", inactivity_timeout=60))]
    channel.connection.close()
    s.ends()
    deliveries.append(here.basic_get("drained"))
    for method, properties, body in deliveries:
        check((method.exchange, method.routing_key, len(body)) == ("amq.topic", "order.new", 3 << 20), method)
        check(properties.headers == {"CC": ["bystander"], "x-delivery-count": 2, "x-acquired-count": 2},
              properties.headers)
        here.basic_reject(method.delivery_tag, requeue=False)
    until(lambda: [s.length(queue) for queue in ("dead", "copies", "bystander")] == [2, 2, 0], "the dead letters")
    moved = {row["queue"]: row["moved"] for row in json.loads(s.command.log_end(1))["balance"] if row["found"]}
    check(moved == {"drained": 1, "read": 1}, moved)


def dead_letters_stay_failures_and_the_balance_has_all(s: Site) -> None:
    s.queue("dead")
    s.queue("work", 2, dead_letter_exchange="", dead_letter_routing_key="dead")
    get(s.old, "work", "reject_requeue_false")
    s.old.api("queues/%2F/private", {"auto_delete": True}, "PUT")
    publish(s.old, "private")
    until(lambda: s.old.api("failures")["dead"] == 2, "the letters arrive")
    out, _ = s.move("--leave", "queue:private")
    balance = " ".join(out.partition("The balance:")[2].split())
    contains(balance, "/ dead 2 0 2 0 0 0", "/ private 1 0 0 0 1 0 --leave lets",
             "3 messages found and 0 arrived there; 2 moved, 0 consumed there, 1 left behind and 0 unaccounted for; "
             "1 queue had no messages")
    check(s.api("GET", "failures")["dead"] == 2, s.api("GET", "failures"))
    s.run("redrive", "dead", "--wait")
    check(s.length("work") == 2, "the letters have not found their queue")


def what_comes_later_is_not_counted_as_found(s: Site) -> None:
    s.queue("later")
    s.queue("wait", 1, message_ttl=HOUR_MS, dead_letter_exchange="", dead_letter_routing_key="later")
    s.start()
    s.waits_for("wait", "wait queue")
    time.sleep(0.7)   # The command has had its first look, and --settle has certainly passed after this.
    publish(s.old, "later")
    s.old.api("queues/%2F/wait/contents", method="DELETE")
    s.ends()
    row, = (row for row in json.loads(s.command.log_end(1))["balance"] if row["queue"] == "later")
    check((row["found"], row["arrived"], row["moved"]) == (0, 1, 1), row)


def no_name_decides_whether_messages_wait(s: Site) -> None:
    def leads(queue: str, target: str, messages: int = 1, **more: object) -> None:
        s.queue(queue, messages, dead_letter_exchange="", dead_letter_routing_key=target, **more)

    for queue in "orders.dlx", "nightly.dead", "archive", "mail":
        s.queue(queue)
    s.queue("ends", 1, message_ttl=HOUR_MS)
    leads("orders", "orders.dlx", message_ttl=24 * HOUR_MS)
    leads("nightly", "nightly.dead", message_ttl=24 * HOUR_MS)
    leads("reports", "archive", message_ttl=HOUR_MS)
    leads("jobs", "pause", 0, message_ttl=24 * HOUR_MS)
    leads("pause", "jobs", message_ttl=HOUR_MS)
    leads("sync", "sync.retry", 0, message_ttl=HOUR_MS)
    leads("sync.retry", "sync", 0, message_ttl=2 * HOUR_MS)
    s.queue("named", 1)
    leads("reminders", "mail", 0)
    publish(s.old, "reminders", expiration=str(HOUR_MS))
    leads("mail.retry.stuck", "mail")
    s.start("--wait-queue", "named", "--drain", "reports")

    def waits_for(*queues: str) -> None:
        s.shows(lambda state: {row["queue"]: row["note"][:11] for row in state["queues"]}
                == dict.fromkeys(queues, "wait queue:"), f"the wait queues are {queues}")
    waiting = "orders", "pause", "named", "reminders"
    waits_for("nightly", *waiting)
    get(s.old, "orders", "ack_requeue_true")   # An operator who looks at a message is no worker.
    check(next(s.connect("/").channel().consume("nightly", inactivity_timeout=60))[0], "the late worker gets nothing")
    waits_for(*waiting)
    for queue in waiting:
        s.old.api(f"queues/%2F/{queue}/contents", method="DELETE")
    s.ends()
    check({s.length(queue) for queue in ("ends", "reports", "mail.retry.stuck")} == {1}, "lengths")
    check({s.length(queue) for queue in waiting} == {0}, "a timer has started anew")
    rules = [line.split()[2] for line in json.loads(s.command.log_end(1))["proposals"] if line[0] != "#"]
    check(rules == ["'^jobs$'", "'^sync$'"], rules)


def it_stops_before_a_difference_that_loses_messages(s: Site) -> None:
    s.queue("ttl", 1)
    policy(s.broker, "here", "^ttl$", 0, {"message-ttl": 1})
    s.queue("capped", 1, max_length=100)
    s.api("PUT", "operator-policies/%2F/cap", {"pattern": "^cap", "definition": {"max-length": 5}})
    s.queue("routed", dead_letter_exchange="amq.topic")
    s.queue("longer", message_ttl=HOUR_MS)
    for queue in "routed", "longer", "backlog":
        s.api("PUT", "queues/%2F/" + queue, {"durable": True})
    publish(s.broker, "backlog")
    policy(s.old, "there", "^backlog$", 0, {"max-length": 0})
    before = s.api("GET", "definitions")
    for options in ["--dry-run"], list[str]():
        err = s.move(*options, status=REFUSED)[1]
        contains(err, "4 queues", "'ttl' in vhost '/': message-ttl would be 1 instead of none", "5 instead of 100",
                 'dead-letter-exchange would be none instead of "amq.topic"', "'backlog' in vhost '/': it has messages")
    check(s.api("GET", "definitions") == before and s.length("backlog") == 1, "something has changed")
    s.old.api("policies/%2F/there", method="DELETE")
    s.api("DELETE", "policies/%2F/here")
    contains(s.move("--accept-differences")[1], "accepted: queue 'capped'")
    check((s.length("ttl"), s.length("capped")) == (1, 1), "messages are missing")


def it_reads_a_policys_pattern_as_the_broker_does(s: Site) -> None:
    s.api("PUT", "queues/%2F/backlog", {"durable": True})
    publish(s.broker, "backlog")
    until(lambda: s.length("backlog") == 1, "the queue shows its message")
    for pattern in "(?i)^BACKLOG$", "(?<!audit)log$", r"^[\w-.]+$", r"\Aback", r"^\p{L}+$":
        policy(s.old, "there", pattern, 0, {"max-length": 0})
        contains(s.move(status=REFUSED)[1], "'backlog' in vhost '/': it has messages")
        check(s.length("backlog") == 1, f"the policy with {pattern} has removed the message")


def no_kind_of_policy_takes_messages_that_are_here(s: Site) -> None:
    for name, arguments in (("ready", None), ("retrying", {"x-delayed-retry-min": HOUR_MS}),
                            ("log", {"x-queue-type": "stream", "x-max-age": "7D"})):
        s.api("PUT", "queues/%2F/" + name, {"durable": True, "arguments": arguments or {}})
        publish(s.broker, name)
    s.run("get", "retrying", "--mode", "reject")

    def all_are_here() -> bool:
        return s.length("ready") == s.length("log") == s.api("GET", "queues/%2F/retrying")["messages_delayed"] == 1
    until(all_are_here, "each queue has its message")
    for kind, queue, key, value in (
            ("operator-policies", "ready", "max-length", 0), ("operator-policies", "log", "max-length-bytes", 1),
            ("policies", "retrying", "max-length", 0), ("operator-policies", "retrying", "expires", 1),
            ("policies", "log", "max-age", "1h"), ("policies", "log", "max-length-bytes", 1)):
        s.old.api(kind + "/%2F/p", {"pattern": queue, "definition": {key: value}}, "PUT")
        for options in ["--dry-run"], list[str]():
            contains(s.move(*options, status=REFUSED)[1], f"'{queue}' in vhost '/': it has", f"policy 'p' {key}")
        s.old.api(kind + "/%2F/p", method="DELETE")
    policy(s.old, "later", "ready|retrying", 0, {"message-ttl": 1})   # It leaves a backlog alone.
    policy(s.old, "longer", "log", 0, {"max-age": "1M"})
    policy(s.old, "skipped", "log", 1, {"max-length-bytes": 1, "overflow": "drop-head"})
    # A stream's messages do not move, so the one here may keep its own for a shorter time.
    s.queue("brief", queue_type="stream", max_age="7D")
    s.api("PUT", "queues/%2F/brief", {"durable": True, "arguments": {"x-queue-type": "stream", "x-max-age": "1D"}})
    s.move()
    check(all_are_here(), "messages are missing")


def a_later_queue_with_such_a_difference_is_held_back(s: Site) -> None:
    s.queue("early")
    policy(s.broker, "here", "late", 0, {"message-ttl": 1})
    client = s.there.connect("/")
    s.start("--drain", "early")
    until(lambda: s.api("GET", "shovels"), "the links")
    s.queue("too.late", 2)
    check(s.command.wait() == REFUSED and "'too.late'" in s.command.log(), s.command.log_end())
    until(lambda: [link["src_queue"] for link in s.api("GET", "shovels")] == ["early"], "only one link is left")
    check(s.old.api("queues/%2F/too.late")["messages"] == 2, "messages have been taken")
    client.close()
    s.api("DELETE", "policies/%2F/here")
    s.move()
    check(s.length("too.late") == 2, "messages are missing")


def only_an_administrators_link_keeps_routes(s: Site) -> None:
    s.queue("work")
    s.api("PUT", "queues/%2F/work", {"durable": True})
    s.api("PUT", "users/tenant", {"password": "tenant", "tags": "policymaker"})
    s.api("PUT", "permissions/%2F/tenant", ALL)
    value = {"src-uri": "amqp://", "src-queue": "in", "dest-uri": "amqp://", "dest-queue": "work", "dest-as-is": True}
    s.run("--user", "tenant", "--password", "tenant", "set_parameter", "shovel", "s", json.dumps(value),
          status=FORBIDDEN)
    mistakes: list[dict[str, object]] = [{"dest-uri": s.old.url}, {"dest-queue": None},
                                         {"dest-add-forward-headers": True}]
    for wrong in mistakes:
        contains(s.run("set_parameter", "shovel", "s", json.dumps(value | wrong), status=REFUSED)[1], "dest-as-is")
    channel = s.connect("/").channel()
    channel.confirm_delivery()
    channel.queue_declare("work", passive=True, arguments={"tarry-only-queue": True})
    channel.basic_publish("amq.topic", "forged", b"")
    check(s.length("work") == 0, "a client has chosen the queue")


def what_the_export_leaves_out_comes_from_the_lists(s: Site) -> None:
    def exports_little(path: str, status: int, body: Any) -> tuple[int, Any]:
        if path == "/api/definitions":
            body |= {"exchanges": [one for one in body["exchanges"] if not one["internal"]], "policies": [],
                     "queues": body["queues"][:1], "bindings": body["bindings"][:1]}
        return status, body

    s.old.api("exchanges/%2F/events", {"type": "topic"}, "PUT")
    policy(s.old, "alternate", "^events$", 0, {"alternate-exchange": "unrouted"})
    for exchange, queue in ("billing", "invoices"), ("unrouted", "rest"):
        s.old.api("exchanges/%2F/" + exchange, {"type": "fanout", "internal": True}, "PUT")
        s.queue(queue, 1)
        s.old.api(f"bindings/%2F/e/{exchange}/q/{queue}", {})
    s.old.api("bindings/%2F/e/events/e/billing", {"routing_key": "order.*"})
    with disguised(s.old, exports_little) as port:
        s.options[1] = f"http://127.0.0.1:{port}"
        out, err = s.move()
    check(out.endswith("\ndone\n") and "skipped" not in err, out + err)
    for key in "order.paid", "unknown":
        publish(s.broker, key, "events")
    until(lambda: (s.length("invoices"), s.length("rest")) == (2, 2), "both ways lead to their queues")


def it_reads_each_list_to_its_end(s: Site) -> None:
    """The old broker cuts a list that is not asked for by pages, as LavinMQ does at 10,000."""
    def cuts(path: str, status: int, body: Any) -> tuple[int, Any]:
        return status, [] if isinstance(body, list) else body

    s.old.api("definitions/%2F", {"queues": [{"name": f"q{number:03}", "auto_delete": True} for number in range(500)]})
    s.queue("z", 3)
    client = s.there.connect("/")
    client.channel().basic_consume("q499", print)
    with disguised(s.old, cuts) as port:
        s.options[1] = f"http://127.0.0.1:{port}"
        s.start()
        s.waits_for("z", "no consumer", messages=3)
        s.waits_for("q499", "belongs to its clients", consumers=1)
        client.close()
        s.ends()
    check(s.length("z") == 3, "messages are missing")


def it_stops_at_once_for_a_way_that_is_missing_here(s: Site) -> None:
    def has_plugins(path: str, status: int, body: Any) -> tuple[int, Any]:
        text = json.dumps(body).replace('"x-consistent-hash"', '"x-of-a-plugin"')
        return status, json.loads(text.replace('"alternate-exchange"', '"key-of-a-plugin"'))

    s.queue("work", 1)
    s.old.api("exchanges/%2F/odd", {"type": "x-consistent-hash"}, "PUT")
    s.old.api("bindings/%2F/e/odd/q/work", {"routing_key": "1"})
    policy(s.old, "strange", "^none$", 0, {"alternate-exchange": "odd"})
    s.old.api("exchanges/%2F/both", {"type": "topic"}, "PUT")
    s.api("PUT", "exchanges/%2F/both", {"type": "direct"})
    with disguised(s.old, has_plugins) as port:
        s.options[1] = f"http://127.0.0.1:{port}"
        contains(s.move("--dry-run")[1], "skipped or changed", "x-of-a-plugin")
        contains(s.move(status=REFUSED)[1], "has stopped, because 4 things", "binding of queue 'work'",
                 "--leave 'exchange:odd'", "--leave 'policy:strange'", "the type direct here, and topic there")
        check(s.api("GET", "parameters") == [] and s.length("work") == 0, "messages have begun to move")
        s.move("--leave", "exchange:odd", "--leave", "exchange:both", "--leave", "policy:strange")
    check(s.length("work") == 1, "the message is missing")


def it_is_not_done_while_something_unnamed_is_left(s: Site) -> None:
    s.queue("work", 1)
    s.queue("events", 2, queue_type="stream")
    s.queue("wait", 1, message_ttl=HOUR_MS, dead_letter_exchange="", dead_letter_routing_key="work")
    s.old.api("queues/%2F/temporary", {"auto_delete": True}, "PUT")
    publish(s.old, "temporary")
    s.old.api("schedules/%2F/yearly", {"cron": "@yearly", "routing_key": "work"}, "PUT")
    out, err = s.move("--leave", "queue:wait", status=REFUSED)
    contains(err, "not done, because 3 things", "it has 2 messages (--leave 'queue:events')",
             "--leave 'queue:temporary'", "--leave 'schedule:yearly'")
    check("The balance" in out and "\ndone" not in out and s.api("GET", "parameters"), out)
    s.api("PUT", "schedules/%2F/yearly", {"cron": "@yearly", "routing_key": "work"})
    s.start(*(f"--leave=queue:{name}" for name in ("wait", "events", "temporary")))
    s.ends()
    check((s.length("work"), s.length("wait")) == (1, 0) and s.api("GET", "parameters") == [], "the result")


def failed_jobs_in_the_old_trash_are_copied_once(s: Site) -> None:
    drop(s.old, "failing", range(3))
    for _ in range(2):
        s.move()
        check(stored(s.broker, "failing", "dropped") == [0, 1, 2], "the new trash has each job once")


def its_own_look_at_a_message_is_no_reader(s: Site) -> None:
    s.queue("wait", dead_letter_exchange="amq.fanout")
    publish(s.old, "wait", expiration=str(HOUR_MS))
    s.api("PUT", "queues/%2F/wait", {"durable": True, "arguments": {"x-dead-letter-exchange": "amq.fanout"}})
    publish(s.broker, "wait")
    s.command.spawn([CTL, "move_from", s.uri, *s.options, "--format", "json"])
    s.waits_for("wait", "wait queue:")
    check(s.old.api("queues/%2F/wait")["message_stats"]["get"] == 1, "the look does not show")
    publish(s.old, "wait", expiration=str(HOUR_MS))
    s.waits_for("wait", "wait queue:", messages=2)
    check("cannot reach" not in s.command.log(), s.command.log())


def amqps_means_https(s: Site) -> None:
    contains(s.run("move_from", "amqps://u:p@127.0.0.1", "--management", f"127.0.0.1:{s.old.http}",
                   status=UNREACHABLE)[1], f"https://127.0.0.1:{s.old.http}")


def mistakes_change_nothing(s: Site) -> None:
    s.queue("work", 1)
    before = s.api("GET", "definitions")
    here, there = f"127.0.0.1:{s.broker.http}", f"127.0.0.1:{s.old.http}"
    mistakes: list[tuple[list[str], int, str]] = [
        ([], USAGE, "needs the old broker"), (["http://u:s3@" + there], USAGE, "must have the form"),
        ([f"amqp://u:{PASSWORD}@127.0.0.1"], USAGE, "%2F"), (["amqp://"], USAGE, "the form"),
        ([s.uri + "/a", "--vhost", "/"], USAGE, "another vhost"), ([s.uri, "--settle", "5"], USAGE, "expected"),
        ([s.uri, "--leave", "work"], USAGE, "KIND:NAME"),
        ([s.uri + "/absent"], NOT_FOUND, "no vhost 'absent'"),
        ([s.uri, "--drain", "wrok"], NOT_FOUND, "no queue 'wrok'"),
        ([s.uri, "--management", "mover:s3@" + there], FORBIDDEN, "'mover'; check its password"),
        ([s.uri, "--management", f"127.0.0.1:{free_port()}"], UNREACHABLE, "--management names"),
        ([s.uri, "--management", "guest:guest@" + here], USAGE, "the same broker")]
    for words, status, text in mistakes:
        management = [] if "--management" in words else ["--management", there]
        out, err = s.run("move_from", *words, *management, status=status)
        check(text in err and "s3" not in out + err, f"{words}: {err}")
    check(s.api("GET", "definitions") == before, "the definitions have changed")
    s.broker.stop()
    s.broker.flags += ["--link-allowed-hosts", "127.0.0.2"]
    s.broker.start()
    contains(s.move(status=REFUSED)[1], "link_allowed_hosts")
    check(s.api("GET", "parameters") == [], "a shovel was set up")


@cases([
    v3_it_copies_and_drains_and_leaves_no_trace, it_sets_no_policy,
    nothing_is_drained_unasked_while_a_client_is_there, it_waits_for_messages_that_no_length_shows,
    it_does_not_overflow_a_queue, a_wrong_address_shows_and_can_be_corrected, one_vhost_moves_with_its_users,
    a_wrong_address_shows_although_no_queue_has_messages, v4_its_proposals_work, mistakes_change_nothing,
    a_message_goes_on_from_where_it_was, dead_letters_stay_failures_and_the_balance_has_all,
    what_comes_later_is_not_counted_as_found,
    no_name_decides_whether_messages_wait, it_stops_before_a_difference_that_loses_messages,
    a_later_queue_with_such_a_difference_is_held_back, only_an_administrators_link_keeps_routes, amqps_means_https,
    it_reads_a_policys_pattern_as_the_broker_does, no_kind_of_policy_takes_messages_that_are_here,
    what_the_export_leaves_out_comes_from_the_lists, it_reads_each_list_to_its_end,
    it_stops_at_once_for_a_way_that_is_missing_here, it_is_not_done_while_something_unnamed_is_left,
    failed_jobs_in_the_old_trash_are_copied_once,
    its_own_look_at_a_message_is_no_reader,
])
def test(case, broker):
    run_case(case, broker)
