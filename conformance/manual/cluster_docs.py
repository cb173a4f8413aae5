"""Follows docs/clustering.md, its reference and docs/etcd.md on three machines, and checks the names that they use.

Each of the pages' machines is a temporary directory, and its addresses become free ports of 127.0.0.1.

    tools/test conformance/manual/cluster_docs.py
"""
import contextlib
import functools
import os
import re
import shutil
import signal
import subprocess
import sys
from http.client import HTTPException
from pathlib import Path
from typing import Any, Callable, Iterator

import pytest

from examples import example
from harness import (BUILD, DEADLINE_S, ROOT, Broker, Fail, Http, Process, check, free_port, free_ports, need, steps,
                     until)

pytestmark = pytest.mark.cluster
ADDRESSES = [f"10.0.0.{number}:{port}" for number in (1, 2, 3) for port in (2379, 2380, 25672)]


def cluster_section(page: str) -> str:
    [text] = re.findall(r"^### Clusters$(.*?)^## ", Path(ROOT, "docs", page).read_text(), re.M | re.S)
    return str(text)


class Machine:
    def __init__(self, top: str, number: int, ports: dict[str, int]) -> None:
        self.number, self.ports, self.folder = number, ports, Path(top, f"mq{number}")
        self.config, self.etcd_config = self.folder / "tarrymq.toml", self.folder / "etcd.env"
        self.single_node_config = f'data_dir = "{self.folder / "data"}"\n'
        self.metrics_port = free_port()
        self.install()
        self.broker = Broker(str(self.folder), "--config", str(self.config), "--metrics-port", str(self.metrics_port),
                             "--workers", "1")
        self.etcd = Process(self.folder / "etcd.log")

    def install(self) -> None:
        self.folder.mkdir(exist_ok=True)
        self.config.write_text(self.single_node_config)
        self.etcd_config.write_text(self.localized(example("etcd"), written_for=1))

    def localized(self, text: str, written_for: int = 0) -> str:
        """Makes a text for another machine this one's. A line that lists all machines is the same on each."""
        lines = [line if ",mq" in line or ",http" in line else line.replace(f"mq{written_for}", f"mq{self.number}")
                 .replace(f"10.0.0.{written_for}", f"10.0.0.{self.number}") for line in text.splitlines()]
        text = re.sub(r"10\.0\.0\.\d:\d+", lambda found: f"127.0.0.1:{self.ports[found[0]]}", "\n".join(lines))
        for theirs, ours in (('"0.0.0.0"', '"127.0.0.1"'), ("runuser -u tarrymq -- ", ""), (" -g tarrymq", ""),
                             ("/etc/default/etcd", str(self.etcd_config)), ("/etc/tarrymq", str(self.folder)),
                             ("/var/lib/etcd", str(self.folder))):
            text = text.replace(theirs, ours)
        return text + "\n"

    def ask_etcd(self, path: str, body: object) -> Any:
        """Returns None after an error."""
        with contextlib.suppress(OSError, HTTPException):
            port = self.ports[f"10.0.0.{self.number}:2379"]
            answer = Http(port, None, timeout=5).request("POST", "/v3/" + path, body)
            return answer.body if answer.status == 200 else None
        return None

    def end_etcd(self) -> None:
        self.etcd.end()

    def restart_etcd(self) -> None:
        self.end_etcd()
        lines = self.etcd_config.read_text().replace('"', "").splitlines()
        self.etcd = Process(self.folder / "etcd.log", dict(line.split("=", 1) for line in lines))
        self.etcd.spawn(["etcd"])

    def configure(self, secret_from: "Machine") -> None:
        port = self.ports[f"10.0.0.{self.number}:25672"]
        settings = self.localized(example("node"), written_for=1)
        self.config.write_text(self.single_node_config + settings + f'cluster_bind = ":{port}"\n')
        self.copy("cluster.secret", secret_from)

    def copy(self, name: str, source: "Machine") -> None:
        if source is not self:
            shutil.copy(source.folder / name, self.folder)

    def lose(self) -> None:
        """Leaves a new machine in its place, on which nothing runs yet."""
        self.broker.kill()
        self.etcd.kill()
        for name in "data", "tarrymq":
            shutil.rmtree(self.folder / name)
        self.install()

    def control(self, action: str, service: str) -> None:
        if service == "etcd":
            if action == "restart":
                self.restart_etcd()
                until(lambda: self.ask_etcd("maintenance/status", {}), "etcd is not ready")
        elif action == "reload":
            start = len(self.broker.log().encode())
            self.broker.signal(signal.SIGHUP)
            until(lambda: "reloaded cluster_secret_file" in self.broker.log(start), "the secret was not reloaded")
        else:
            if action != "start":
                check(self.broker.stop() == 0, f"mq{self.number} did not stop cleanly")
            if action != "stop":
                self.broker.start()

    def run(self, script: str, written_for: int = 0) -> str:
        environment = {**os.environ, "PATH": BUILD + os.pathsep + os.environ["PATH"],
                       "TARRYMQCTL_URI": f"127.0.0.1:{self.broker.http}"}
        runs: list[subprocess.CompletedProcess[str]] = []

        def succeeds(line: str) -> bool:
            runs.append(subprocess.run(["bash", "-o", "pipefail", "-c", line], capture_output=True, text=True,
                                       env=environment, stdin=subprocess.DEVNULL, timeout=2 * DEADLINE_S))
            return runs[-1].returncode == 0

        def failure() -> str:
            return f"{runs[-1].args[-1]}: status {runs[-1].returncode}: {runs[-1].stdout} {runs[-1].stderr}"

        for line in self.localized(script, written_for).splitlines():
            if action := re.match(r"systemctl (\w+) (\w+)|apt install", line):
                self.control(action[1] or "restart", action[2] or "tarrymq")
            elif variable := re.match(r"export (\w+)=(.*)", line):
                environment[variable[1]] = variable[2]
            elif re.match("etcdctl member|.* cluster recover|.* check quorum$", line):   # The pages say to repeat them.
                until(functools.partial(succeeds, line), failure, 2 * DEADLINE_S, pause_s=0.5)
            elif not succeeds(line):
                raise Fail(failure())
        return "".join(run.stdout for run in runs)

    def is_critical(self) -> bool:
        return self.broker.request("GET", "/api/health/checks/node-is-quorum-critical").status != 200

    def metrics(self) -> str:
        return Http(self.metrics_port).request("GET", "/metrics").text


def the_setup_keeps_the_data_of_the_first_node(machines: list[Machine]) -> None:
    first = machines[0]
    first.run("tarrymqctl declare_queue orders\n"
              """tarrymqctl publish orders kept --properties '{"delivery_mode": 2}'\n""" + example("secret"))
    for machine in machines:
        machine.configure(secret_from=first)
    first.run("systemctl restart tarrymq")
    for machine in machines[1:]:
        machine.run(example("join"))
    shown = machines[2].run(example("status"))
    for line in example("output").splitlines():
        if not re.match(r"mq\d|Epoch|Data format", line):
            check(line.split() in [one.split() for one in shown.splitlines()], f"{line!r} is not in {shown}")
    check("kept" in machines[1].run("tarrymqctl get orders"), "the message is gone")


def the_documented_fields_and_metrics_exist(machines: list[Machine]) -> None:
    status, section = machines[1].broker.api("cluster"), cluster_section("reference/http-api.md")
    for title, fields in (("the status", set(status) - {"clustered"}), ("a member", set(status["members"][0])),
                          ("an etcd member", set(status["etcd_members"][0]))):
        table = section.partition("| Field of " + title)[2].partition("\n\n")[0]
        named = {name for cell in re.findall(r"^\| (`.*?) \|", table, re.M) for name in re.findall(r"\w+", cell)}
        check(named == fields, f"the fields of {title} and their table differ in {named ^ fields}")
    metric = r"\btarrymq_cluster_\w+"
    served = set(re.findall(metric, machines[0].metrics()))
    named = set(re.findall(metric, cluster_section("reference/metrics.md")))
    check(named == served, f"the metrics and their table differ in {named ^ served}")
    alerted = set(re.findall(metric, Path(ROOT, "config", "prometheus-alerts.yml").read_text()))
    check(alerted <= served, f"the alert rules read {alerted - served}")
    check('tarrymq_cluster_role{role="follower"} 1' in machines[1].metrics(),
          "the follower's metrics port does not give its own role")


def the_hand_over_and_the_upgrade_work(machines: list[Machine]) -> None:
    machines[0].run(example("hand_over"))
    check(machines[2].broker.api("nodes")[0]["name"] == "tarrymq@mq2", "mq2 does not lead")
    machines[2].run(example("upgrade") + example("finish"))


def the_secret_changes_one_node_at_a_time(machines: list[Machine]) -> None:
    first, leader, last = machines
    epoch, old = leader.broker.api("cluster")["epoch"], (first.folder / "cluster.secret").read_text().strip()
    first.run(example("new_secret"))
    for machine in machines:
        machine.copy("new.secret", first)
    for step in "add_secret", "drop_secret":
        for machine in leader, first, last:
            machine.run(example(step))
            for other in machines:   # A follower passes each of these connections on with a new greeting.
                other.run("tarrymqctl --secret-file /etc/tarrymq/cluster.secret cluster status")
            if (step, machine) == ("drop_secret", leader):
                first.run("systemctl restart tarrymq\n" + example("status"))
    check(leader.broker.api("cluster")["epoch"] == epoch, "there was an election")
    answer = Http(leader.broker.http, None).request("GET", "/api/cluster", None, {"Authorization": "Bearer " + old})
    check(answer.status == 401, "the old secret still works")


def a_full_etcd_is_reported_and_gets_room(machines: list[Machine]) -> None:
    first = machines[0]
    member = first.ask_etcd("maintenance/status", {})["header"]["member_id"]
    first.ask_etcd("maintenance/alarm", {"action": "ACTIVATE", "memberID": member, "alarm": "NOSPACE"})
    until(lambda: first.is_critical() and "tarrymq_cluster_etcd_alarms 1" in first.metrics(), "the alarm is not shown")
    check("database is full" in first.run("tarrymqctl cluster status"), "the status does not name the alarm")
    check(first.broker.api("cluster")["etcd_size_bytes"] > 0, "the status has no size")
    first.run(example("make_room"))
    until(lambda: not first.is_critical(), "the alarm stays")


def add_machine(new: Machine, survivor: Machine) -> None:
    new.run(example("add_member"), written_for=3)
    new.broker.start()   # as the package does
    new.configure(secret_from=survivor)
    new.run(example("join"))


def the_publisher_passes_over_a_lost_machine(machines: list[Machine]) -> None:
    first, _, lost = machines
    first.run("tarrymqctl add_user app secret\ntarrymqctl set_permissions app '^invoices$' '^amq.default$' ''")
    lost.lose()
    program = example("cluster-publisher")
    for number, machine in enumerate(reversed(machines), 1):   # The lost one is tried first.
        program = program.replace(f"10.0.0.{number}:5672", f"127.0.0.1:{machine.broker.amqp}")
    subprocess.run([sys.executable, "-c", program], check=True, timeout=DEADLINE_S)
    check(set(re.findall(r"order-\d", first.run("tarrymqctl get invoices --count 10")))
          == {"order-1", "order-2", "order-3"}, "an order is missing")


def a_lost_machine_is_replaced_with_its_member_of_etcd(machines: list[Machine]) -> None:
    first, _, lost = machines
    until(lambda: re.search(r'etcd_member_up{.*member="mq3".*} 0', first.metrics()), "the member is not shown as down")
    until(lambda: "etcd member mq3 is down" in first.run("tarrymqctl cluster status"), "the status lacks the member")
    lost.run(example("remove_member"), written_for=3)
    add_machine(lost, first)
    lost.run(example("replaced"))


def the_cluster_comes_back_from_one_machine(machines: list[Machine]) -> None:
    survivor, *lost = machines
    for machine in lost:
        machine.lose()
    survivor.run(example("only_member") + example("alone"))
    survivor.run("""tarrymqctl publish orders later --properties '{"delivery_mode": 2}'""")
    for machine in lost:
        add_machine(machine, survivor)
    lost[-1].run(example("replaced") + example("hand_over"))


def a_check_is_about_the_node_that_was_asked(machines: list[Machine]) -> None:
    machines[2].run("systemctl stop tarrymq")
    answer = machines[0].broker.request("GET", "/api/health/checks/node-is-quorum-critical").body
    check(answer.get("node") == "tarrymq@mq1", answer)


def the_last_leader_becomes_a_single_node(machines: list[Machine]) -> None:
    machines[0].run("systemctl stop tarrymq")
    leader = machines[1]
    leader.run("systemctl stop tarrymq\n" + example("leave"))
    leader.config.write_text(leader.single_node_config)
    check("kept" in leader.run("systemctl start tarrymq\ntarrymqctl get orders"), "the message is gone")


@pytest.fixture(scope="module")
def machines(module_folder: str) -> Iterator[list[Machine]]:
    need("etcd")
    need("etcdctl")
    ports = dict(zip(ADDRESSES, free_ports(len(ADDRESSES))))
    machines = [Machine(module_folder, number, ports) for number in (1, 2, 3)]
    with contextlib.ExitStack() as stack:
        for machine in machines:
            machine.restart_etcd()
            stack.callback(machine.end_etcd)
        for machine in machines:
            stack.enter_context(machine.broker)
        yield machines


@steps([the_setup_keeps_the_data_of_the_first_node, the_documented_fields_and_metrics_exist,
        the_hand_over_and_the_upgrade_work, the_secret_changes_one_node_at_a_time,
        a_full_etcd_is_reported_and_gets_room, the_publisher_passes_over_a_lost_machine,
        a_lost_machine_is_replaced_with_its_member_of_etcd, the_cluster_comes_back_from_one_machine,
        a_check_is_about_the_node_that_was_asked, the_last_leader_becomes_a_single_node])
def test(case: Callable[[list[Machine]], None], machines: list[Machine]) -> None:
    case(machines)
