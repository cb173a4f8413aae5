"""Schedules (flow-spec 32 to 37). Most have a turn at midnight, and the case moves the broker's clock from day to day.

Run it with `tools/test conformance/jobs/schedules.py`. TARRY_TEST_SCHEDULES=10000 fills a vhost.
"""
import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from ctl_rig import NOT_FOUND, USAGE, Rig, contains
from examples import example, shell
from harness import Broker, parameter, until
from harness.shims import faulty_disk, set_fault
from harness.small_machine import SmallMachine
from link_rig import LinkBroker

pytestmark = pytest.mark.clients

ALL = {"configure": ".*", "write": ".*", "read": ".*"}
DAILY = {"cron": "@daily", "routing_key": "q", "payload": "SECRET"}
FIRST_DAY = int(time.time()) // 86400 + 2


def midnight(day: int) -> int:
    return (FIRST_DAY + day) * 86_400_000


class Site(Rig):
    """Has the queue `q`, and begins at noon of day 0."""
    broker: LinkBroker

    def go_to(self, day: int, hour: float = 12) -> None:
        self.broker.step_clock(int(midnight(day) / 1000 + hour * 3600 - time.time()))

    def user(self, name: str, tags: str = "policymaker") -> None:
        self.api("PUT", f"users/{name}", {"password": name, "tags": tags})
        self.api("PUT", f"permissions/%2F/{name}", ALL)

    def put(self, name: str = "s", user: str = "guest", **fields: object) -> int:
        return self.broker.request("PUT", "/api/schedules/%2F/" + name, DAILY | fields, login=f"{user}:{user}").status

    def get(self, name: str = "s", user: str = "guest") -> Any:
        return self.broker.request("GET", "/api/schedules/%2F/" + name, login=f"{user}:{user}").body

    def result(self, day: int, name: str = "s") -> str:
        until(lambda: self.get(name)["last_at"] == midnight(day), lambda: f"no turn on day {day}: {self.get(name)}")
        return str(self.get(name)["last_result"])

    def messages(self, queue: str = "q") -> Any:
        return self.api("POST", f"queues/%2F/{queue}/get", {"count": 100, "ackmode": "ack_requeue_true"})

    def turns(self, queue: str = "q") -> list[tuple[int, int]]:
        """Returns the day of each message, and the turns that were missed before it."""
        headers = [one["properties"]["headers"] for one in self.messages(queue)]
        return [(one["x-schedule-time"] // 86_400_000 - FIRST_DAY, one["x-schedule-missed"]) for one in headers]

    def let_pass(self) -> None:
        """Waits until the broker has looked at all schedules again, which it does in the order of their names."""
        self.put("zz", cron="* * * * * *", routing_key="nowhere")
        until(lambda: self.get("zz")["last_at"], "a turn")
        self.api("DELETE", "schedules/%2F/zz")

    def concerns(self) -> str:
        return " ".join(one["text"] for one in self.api("GET", "attention")["items"] if one["kind"] == "schedule")

    def restart_on_faulty_disk(self) -> None:
        self.broker.stop()
        clock = self.broker.environment["LD_PRELOAD"]
        self.broker.environment.update(faulty_disk(self.broker, "0"))
        self.broker.environment["LD_PRELOAD"] += " " + clock
        self.broker.start()
        self.api("PUT", "queues/%2F/other", {"durable": True})   # This waits for the writes of the start.


@pytest.fixture
def site() -> Iterator[Site]:
    made = Site(LinkBroker())
    made.go_to(0)
    with made.broker:
        made.api("PUT", "queues/%2F/q", {"durable": True})
        yield made


def test_f32_a_definition_is_checked_exported_and_recorded(site: Site) -> None:
    wrong: Any
    for wrong in ({"cron": "0 0 30 2 *"}, {"time_zone": "Atlantis"}, {"timezone": "UTC"}, {"late_max": 999},
                  {"exchange": "missing"}, {"exchange": "amq.retry"}, {"routing_key": ""}, {"routing_key": "k" * 256},
                  {"payload": "x" * 65537}, {"payload_encoding": "hex"}, {"properties": {"priority": 256}},
                  {"properties": {"expiration": "soon"}}, {"name": "n" * 240}):
        assert site.put(**wrong) == 400, wrong
    assert site.put("big", payload="\0" * 65536, late_max="5m") == 201 and site.get("big")["late_max"] == 300000
    assert [site.put(), site.put(), site.put(payload="SECRE2")] == [201, 204, 204]
    site.api("PUT", "schedules/%2F/s", site.get())
    record = site.broker.request("GET", "/api/audit?kind=schedule&name=s").text
    assert record.count("changed the schedule") == 1 and "created the schedule" in record and "SECRE" not in record
    exported = site.api("GET", "definitions/%2F")
    site.api("PUT", "vhosts/v", {})
    site.api("POST", "definitions/v", exported)
    site.broker.kill()
    site.broker.start()
    assert site.api("GET", "definitions/v")["schedules"] == exported["schedules"] != []
    site.api("DELETE", "vhosts/v")
    site.api("PUT", "vhosts/v", {})
    site.api("DELETE", "schedules/%2F/big")
    site.broker.kill()
    site.broker.start()
    assert [one["name"] for one in site.api("GET", "schedules")] == ["s"]


def test_f32_a_schedule_has_the_rights_that_its_owner_has_now(site: Site) -> None:
    site.api("POST", "bindings/%2F/e/amq.topic/q/q", {"routing_key": "#"})
    site.api("PUT", "exchanges/%2F/inner", {"type": "fanout", "internal": True})
    users = "deleted", "untagged", "unwriting", "topic", "posing"
    for name in users:
        site.user(name, "policymaker,impersonator")
        properties = {"user_id": "guest", "headers": {"BCC": ["other"]}}
        assert site.put(name, name, exchange="amq.topic", properties=properties) == 201
    assert site.get("topic", "topic")["payload"] == site.get("topic")["payload"] == "SECRET"
    site.api("DELETE", "users/deleted")
    site.user("deleted", "policymaker,impersonator")
    site.user("untagged", "management,impersonator")
    site.api("PUT", "permissions/%2F/unwriting", ALL | {"write": ""})
    site.api("PUT", "topic-permissions/%2F/topic", {"exchange": "amq.topic", "write": "^q$", "read": ""})
    site.user("posing")
    assert not {"payload", "properties"} & set(site.get("deleted", "deleted"))
    assert {site.put(user="unwriting"), site.put(exchange="inner"), site.put(routing_key="amq.retry-q")} == {403}
    site.broker.kill()
    site.broker.start()
    exported = site.api("GET", "definitions")["schedules"]
    copies = [one | {"name": one["name"] + "2"} for one in exported]
    assert len(site.api("POST", "definitions", {"schedules": copies})["skipped"]) == 5
    contains(site.concerns(), "'deleted' cannot publish: there is no user", "9 other schedules")
    site.go_to(1)
    assert {site.result(1, name + copy) for name in users for copy in ("", "2")} == {"refused"} and site.turns() == []
    site.user("unwriting", "policymaker,impersonator")
    assert site.get("unwriting")["problem"] is None


def test_f32_a_restored_schedule_is_paused_until_it_is_resumed(site: Site) -> None:
    site.put()
    site.run("backup", site.broker.dir + "/backup")
    site.broker.stop()
    site.broker.data = site.broker.dir + "/backup"
    site.go_to(1)
    for _ in range(2):
        site.broker.start()
        site.put()
        site.let_pass()
        assert site.get()["paused_as_copy"] and "resume_links" in site.concerns() and site.turns() == []
        site.broker.kill()
    site.broker.start()
    assert site.json("resume_links") == {"resumed": 1}
    assert site.result(1) == "routed" and site.concerns() == ""


def test_f32_payloads_cannot_fill_a_small_machine(broker: Broker) -> None:
    with SmallMachine(broker, 128):
        broker.start()
        answers = (broker.request("PUT", f"/api/schedules/%2F/{n}", DAILY | {"payload": "x" * 65536})
                   for n in range(10000))
        assert "memory_limit_bytes" in next(one for one in answers if one.status != 201).text
        broker.api("queues/%2F/q", {}, "PUT")
        broker.stop()
        assert len(broker.start().api("definitions")["schedules"]) > 20


def test_f34_a_turn_is_published_or_counted(site: Site) -> None:
    site.api("PUT", "queues/%2F/full", {"arguments": {"x-max-length": 0, "x-overflow": "reject-publish"}})
    site.api("PUT", "exchanges/%2F/x", {"type": "fanout"})
    name = "n" * 239
    site.put(name, payload="/w==", payload_encoding="base64", properties={"type": "t", "headers": {"a": 1}})
    site.put("full", routing_key="full")
    site.put("lost", routing_key="later")
    site.put("gone", exchange="x")
    site.api("DELETE", "exchanges/%2F/x")
    site.go_to(1)
    assert [site.result(1, one) for one in (name, "full", "lost", "gone")] == ["routed", "refused"] + ["unroutable"] * 2
    for one, problem in ("full", "a full queue"), ("lost", "reaches no queue"), ("gone", "no exchange 'x'"):
        contains(site.get(one)["problem"], problem)
    contains(site.broker.request("GET", "/metrics").text, 'tarrymq_schedule_turns_total{result="unroutable"} 2')
    until(lambda: "schedule 'full' in vhost '/' cannot publish its run" in site.broker.log(), "the warning")
    message, = site.messages()
    assert message["payload"] == "/w==" and message["properties"] == {
        "type": "t", "delivery_mode": 2, "message_id": f"{name}@{midnight(1)}",
        "headers": {"a": 1, "x-schedule-name": name, "x-schedule-time": midnight(1), "x-schedule-missed": 0}}


FULL = {"x-max-length": 1, "x-overflow": "reject-publish"}


def fill(site: Site, queue: str, **more: object) -> None:
    site.api("PUT", "queues/%2F/" + queue, {"durable": True, "arguments": FULL | more})
    site.api("POST", "exchanges/%2F/amq.default/publish", {
        "routing_key": queue, "payload": "m", "payload_encoding": "string", "properties": {"delivery_mode": 2}})


@pytest.mark.parametrize("restart", [False, True])
def test_f34_a_turn_that_no_queue_takes_is_owed(site: Site, restart: bool) -> None:
    fill(site, "full")
    site.user("owner")
    site.put("full", routing_key="full")
    site.put("later", routing_key="later")
    site.put("q", "owner")
    site.api("PUT", "permissions/%2F/owner", ALL | {"write": ""})
    site.go_to(1)
    names = "full", "later", "q"
    assert [site.result(1, name) for name in names] == ["refused", "unroutable", "refused"]
    assert site.get("full")["next_at"] == midnight(2)
    if restart:
        site.broker.kill()
        site.broker.start()
    site.api("DELETE", "queues/%2F/full/contents")
    site.api("PUT", "queues/%2F/later", {})
    site.user("owner")
    until(lambda: all(site.get(name)["last_result"] == "routed" for name in names), "the turns are made up for")
    site.let_pass()
    assert [site.turns(name) for name in names] == [[(1, 0)]] * 3 and site.concerns() == ""


def test_f34_an_owed_turn_ends_with_the_next_one_or_with_late_max(site: Site) -> None:
    site.put(routing_key="later")
    site.put("brief", routing_key="later", late_max="13h")
    site.go_to(1)
    assert site.result(1) == site.result(1, "brief") == "unroutable"
    site.go_to(1, 14)
    until(lambda: site.get("brief")["last_result"] == "late", "the turn is too late")
    site.api("DELETE", "schedules/%2F/brief")
    site.go_to(2)
    assert site.result(2) == "unroutable"
    site.broker.logged("schedule 's' in vhost '/' has lost its run")
    site.api("PUT", "queues/%2F/later", {})
    assert until(lambda: site.turns("later"), "the second turn") == [(2, 1)]


def test_f34_only_the_queue_that_has_refused_a_turn_gets_it_later(site: Site) -> None:
    site.api("PUT", "queues/%2F/dead", {})
    fill(site, "full")
    fill(site, "spills", **{"x-overflow": "reject-publish-dlx", "x-dead-letter-exchange": "",
                            "x-dead-letter-routing-key": "dead"})
    for queue in "q", "full", "spills":
        site.api("POST", f"bindings/%2F/e/amq.fanout/q/{queue}", {})
    site.put(exchange="amq.fanout")
    site.go_to(1)
    assert site.result(1) == "refused"
    site.let_pass()
    site.api("DELETE", "queues/%2F/full/contents")
    until(lambda: site.get()["last_result"] == "routed", "the turn is made up for")
    assert [site.turns(queue) for queue in ("q", "full", "dead")] == [[(1, 0)]] * 3


def test_f34_many_turns_in_one_second_all_arrive(site: Site) -> None:
    count = parameter("schedules", 1500)
    site.api("POST", "definitions/%2F", {"schedules": [DAILY | {"name": f"s{n}"} for n in range(count)]})
    assert site.put(routing_key="nowhere") == (201 if count < 10000 else 400)
    site.go_to(1)
    until(lambda: site.api("GET", "queues/%2F/q")["messages"], "the first turns")
    assert site.broker.stop() == 0
    site.broker.start()
    until(lambda: all(one["last_at"] for one in site.api("GET", "schedules?columns=last_at")), "all turns")
    until(lambda: site.api("GET", "queues/%2F/q")["messages"] == count, "one message for each")


def test_f36_only_the_latest_missed_turn_is_published_unless_it_is_late(site: Site) -> None:
    site.api("PUT", "queues/%2F/often", {"durable": True})
    site.put(late_max="2h")
    site.put("often", cron="* * * * * *", routing_key="often")
    for day, hour, result in (3, 1, "routed"), (5, 3, "late"), (6, 1, "routed"):
        site.broker.stop()
        site.go_to(day, hour)
        site.broker.start()
        assert site.result(day) == result
    assert site.turns() == [(3, 2), (6, 2)] and (3, 10000) in site.turns("often")


def test_f36_a_turn_waits_while_publishers_are_blocked(site: Site) -> None:
    site.put()
    site.broker.stop()
    site.broker.flags += ["--disk-free-min-bytes", str(1 << 50)]
    site.broker.start().logged("disk alarm")
    site.go_to(2)
    contains(site.concerns(), "publishers are blocked")
    site.broker.stop()
    site.broker.flags.clear()
    site.broker.start()
    assert site.result(2) == "routed" and site.turns() == [(2, 1)]


@pytest.mark.parametrize("fault", ["F", "M"])
def test_f36_a_turn_waits_for_a_disk_that_takes_nothing(site: Site, fault: str) -> None:
    site.put()
    site.restart_on_faulty_disk()
    set_fault(site.broker, fault)
    site.go_to(1)
    until(lambda: site.api("GET", "nodes")[0]["disk_free_alarm"] or site.get()["last_at"], "an attempt")
    set_fault(site.broker, "0")
    assert site.result(1) == "routed" and site.turns() == [(1, 0)]


def test_f37_progress_outlasts_imports_replacements_and_a_clock_that_goes_back(site: Site) -> None:
    file = Path(site.broker.dir, "definitions.json")
    file.write_text(json.dumps({"schedules": [DAILY | {"vhost": "/", "name": "s"}]}))
    site.broker.flags += ["--load-definitions", str(file)]
    for day in 0, 1:
        site.broker.kill()
        site.go_to(day)
        site.broker.start()
    assert site.result(1) == "routed"
    site.go_to(0, 23)
    site.put(cron="0 0 * * *", payload="new")
    site.go_to(1)
    site.let_pass()
    assert site.turns() == [(1, 0)]


@pytest.mark.parametrize("restart", [False, True])
def test_f37_a_schedule_goes_on_after_a_clock_that_was_ahead(site: Site, restart: bool) -> None:
    site.put()
    site.go_to(400)
    site.result(400)
    if restart:
        site.broker.stop()
    site.go_to(1)
    if restart:
        site.broker.start()
    site.broker.logged("schedule 's' .* by a clock that was ahead")
    site.go_to(2)
    assert site.result(2) == "routed" and site.turns() == [(400, 399), (2, 0)]


def test_j27_a_planned_job_follows_the_clock(site: Site) -> None:
    site.api("PUT", "queues/%2F/jobs", {"durable": True, "arguments": {"x-job-due-by": "header:eta"}})
    for day in 1, 3:
        site.api("POST", "exchanges/%2F/amq.default/publish", {
            "routing_key": "jobs", "payload": f"day {day}", "payload_encoding": "string",
            "properties": {"delivery_mode": 2, "headers": {"eta": midnight(day)}}})
    site.go_to(1)
    assert [one["payload"] for one in until(lambda: site.messages("jobs"), "the first job")] == ["day 1"]
    site.broker.kill()
    site.go_to(3)
    site.broker.start()
    until(lambda: len(site.messages("jobs")) == 2, "the second job")


def test_f36_a_pause_leaves_out_its_turns_and_outlasts_changes(site: Site) -> None:
    site.put()
    site.run("schedule_pause", "s")
    site.put(payload="new")
    site.broker.kill()
    site.go_to(2)
    site.broker.start()
    site.let_pass()
    assert site.get()["paused"] and site.get()["next_at"] is None and site.concerns() == "Schedule 's' is paused."
    exported = site.api("GET", "definitions/%2F")
    site.run("schedule_resume", "s")
    site.let_pass()
    assert site.turns() == [] and site.concerns() == ""
    site.go_to(3)
    assert site.result(3) == "routed" and site.turns() == [(3, 2)]
    site.api("POST", "definitions/%2F", exported)
    assert site.get()["paused"]
    site.run("schedule_pause", "missing", status=NOT_FOUND)


def test_f36_a_run_has_its_own_id_and_moves_no_turn(site: Site) -> None:
    for name in "owner", "other":
        site.user(name)
    site.put(user="owner", id_header="id", paused=True)
    other, owner = (site.broker.request("POST", "/api/schedules/%2F/s/run", {}, login=f"{name}:{name}")
                    for name in ("other", "owner"))
    assert other.status == 403 and owner.body["routed"]
    message, = site.messages()
    assert message["properties"]["headers"]["id"] == message["properties"]["message_id"] == owner.body["message_id"]
    assert site.put(user="owner", paused=False) == 204
    assert site.get()["last_at"] is None and site.get()["next_at"] == midnight(1)
    contains(site.broker.request("GET", "/api/audit?action=run").text, "started a run of the schedule")
    site.api("PUT", "permissions/%2F/owner", ALL | {"write": ""})
    assert site.broker.request("POST", "/api/schedules/%2F/s/run", {}).status == 403
    site.put(routing_key="nowhere")
    contains(site.run("schedule_run", "s", status=1)[1], "no queue took the message")


def test_the_manual_pauses_runs_and_resumes_a_schedule(site: Site) -> None:
    shell(site.broker, "".join(example(name) for name in ("job-repeat", "job-repeat-pause")))
    assert len(site.messages("sales")) == 1 and not site.get("nightly")["paused"]


def test_f37_a_turn_in_flight_does_not_outlast_its_schedule(site: Site) -> None:
    site.put()
    site.restart_on_faulty_disk()
    set_fault(site.broker, "H")
    site.go_to(1)
    until(lambda: site.api("GET", "queues/%2F/q")["messages"], "the turn is on its way")
    with ThreadPoolExecutor() as pool:
        pool.submit(site.put, cron="0 6 * * *")
        until(lambda: site.get()["cron"] != "@daily", "it is replaced")
        set_fault(site.broker, "0")
    site.broker.stop()
    site.broker.start()
    assert site.get()["last_at"] is None and site.turns() == [(1, 0)]


def test_f37_a_kill_repeats_a_turn_with_its_id_and_the_manuals_queue_stores_it_once(site: Site) -> None:
    shell(site.broker, "".join(example(name) for name in ("job-repeat", "job-repeat-once")))
    site.put()
    site.restart_on_faulty_disk()
    set_fault(site.broker, "W")   # Messages are stored, but no progress is.
    site.go_to(1)
    until(lambda: site.get()["last_at"] and site.get("nightly")["last_at"], "both turns")
    site.broker.kill()
    set_fault(site.broker, "0")
    site.broker.start()
    until(lambda: site.get()["last_at"] and site.get("nightly")["last_at"], "both turns are repeated")
    assert [one["properties"]["message_id"] for one in site.messages()] == [f"s@{midnight(1)}"] * 2
    assert site.turns("sales") == [(1, 0)]


def test_the_commands_show_the_next_turns(site: Site) -> None:
    said = site.run("schedule_set", "s", "@daily", "--queue", "typo", "--payload-file", "-", stdin=b"\xff")[1]
    contains(said, "The next run is at", "T00:00:00Z", "reaches no queue")
    assert site.json("schedule", "s")["payload"] == "/w=="
    assert [one["next_at"] for one in site.json("list_schedules")] == [midnight(1)]
    assert site.json("schedule_preview", "@daily", "--count", "2")["turns"] == [midnight(1), midnight(2)]
    contains(site.run("schedule_preview", "@daily", "--time-zone", "Asia/Tokyo", "--after", "2030-01-01T00:00Z")[0],
             "2030-01-01T15:00:00Z", "2030-01-02 00:00:00")
    contains(site.run("list_schedules")[0], "T00:00:00Z", "'typo'")
    again = "schedule_set", "s", "@daily", "--queue", "typo", "--properties"
    contains(site.run(*again, '{"contentType": "a"}', status=1)[1], "no property 'contentType'")
    contains(site.run(*again, '{"message_id": "a"}')[1], "payload=/w== is no longer set")
    assert site.json("schedule", "s")["properties"] == {}
    site.run("schedule_set", "s", "@daily", status=USAGE)
    site.run("schedule_clear", "s")
    site.run("schedule", "s", status=NOT_FOUND)
