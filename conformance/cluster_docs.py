"""Follows docs/clustering.md with three brokers and three etcd members, and checks the names that the pages use.

Each of the page's machines is a temporary directory, and its addresses become free ports of 127.0.0.1.

    tools/test conformance/cluster_docs.py
"""
import contextlib
import os
import re
import subprocess
from pathlib import Path
from typing import Callable, Iterator

import pytest

from harness import BUILD, DEADLINE_S, ROOT, Broker, Http, Process, check, free_port, free_ports, need, steps

pytestmark = pytest.mark.cluster
ADDRESSES = [f"10.0.0.{number}:{port}" for number in (1, 2, 3) for port in (2379, 2380, 25672)]


def block(name: str) -> str:
    page = Path(ROOT, "docs", "clustering.md").read_text()
    [text] = re.findall(rf"^<!-- example: {name} -->\n```\w+\n(.*?)^```$", page, re.M | re.S)
    return str(text)


def cluster_section(page: str) -> str:
    [text] = re.findall(r"^### Clusters$(.*?)^## ", Path(ROOT, "docs", page).read_text(), re.M | re.S)
    return str(text)


class Machine:
    def __init__(self, top: str, number: int, ports: dict[str, int]) -> None:
        self.number, self.ports, self.folder = number, ports, Path(top, f"mq{number}")
        self.folder.mkdir()
        self.config = self.folder / "tarrymq.toml"
        self.config.write_text(f'data_dir = "{self.folder / "data"}"\n')
        self.single_node_config = self.config.read_text()
        self.metrics_port = free_port()
        self.broker = Broker(str(self.folder), "--config", str(self.config), "--metrics-port", str(self.metrics_port),
                             "--workers", "1")

    def localized(self, text: str) -> str:
        """The page has the settings of mq1. A line that lists all machines is the same on each."""
        lines = [line if "," in line else line.replace("mq1", f"mq{self.number}").replace(
            "10.0.0.1", f"10.0.0.{self.number}") for line in text.splitlines()]
        text = re.sub(r"10\.0\.0\.\d:\d+", lambda found: f"127.0.0.1:{self.ports[found[0]]}", "\n".join(lines))
        for theirs, ours in (('"0.0.0.0"', '"127.0.0.1"'), ("runuser -u tarrymq -- ", ""), (" -g tarrymq", ""),
                             ("/etc/tarrymq/cluster.secret", str(self.folder.parent / "cluster.secret")),
                             ("/etc/tarrymq", str(self.folder)), ("/var/lib/etcd", str(self.folder))):
            text = text.replace(theirs, ours)
        return text + "\n"

    def start_etcd(self) -> Process:
        settings = dict(line.split("=", 1) for line in self.localized(block("etcd")).splitlines())
        etcd = Process(self.folder / "etcd.log", settings)
        etcd.spawn(["etcd"])
        return etcd

    def configure(self) -> None:
        port = self.ports[f"10.0.0.{self.number}:25672"]
        self.config.write_text(self.single_node_config + self.localized(block("node")) + f'cluster_bind = ":{port}"\n')

    def run(self, script: str) -> str:
        environment = {**os.environ, "PATH": BUILD + os.pathsep + os.environ["PATH"],
                       "TARRYMQCTL_URI": f"127.0.0.1:{self.broker.http}"}
        output = ""
        for line in self.localized(script).splitlines():
            if action := re.match(r"systemctl (\w+) tarrymq|apt install", line):
                if action[1] != "start":
                    check(self.broker.stop() == 0, f"mq{self.number} did not stop cleanly")
                if action[1] != "stop":
                    self.broker.start()
                continue
            done = subprocess.run(["bash", "-o", "pipefail", "-c", line], capture_output=True, text=True,
                                  env=environment, stdin=subprocess.DEVNULL, timeout=2 * DEADLINE_S)
            check(done.returncode == 0, f"{line}: status {done.returncode}: {done.stderr}")
            output += done.stdout
        return output

    def metrics(self) -> str:
        return Http(self.metrics_port).request("GET", "/metrics").text


def the_setup_keeps_the_data_of_the_first_node(machines: list[Machine]) -> None:
    first = machines[0]
    first.run("tarrymqctl declare_queue orders\n"
              """tarrymqctl publish orders kept --properties '{"delivery_mode": 2}'\n""" + block("secret"))
    for machine in machines:
        machine.configure()
    first.run("systemctl restart tarrymq")
    for machine in machines[1:]:
        machine.run(block("join"))
    shown = machines[2].run(block("status"))
    for line in block("output").splitlines():
        if not re.match(r"mq\d|Epoch|Data format", line):
            check(line.split() in [one.split() for one in shown.splitlines()], f"{line!r} is not in {shown}")
    check("kept" in machines[1].run("tarrymqctl get orders"), "the message is gone")


def the_documented_fields_and_metrics_exist(machines: list[Machine]) -> None:
    status, section = machines[1].broker.api("cluster"), cluster_section("http-api.md")
    for title, fields in (("the status", set(status) - {"clustered"}), ("a member", set(status["members"][0]))):
        table = section.partition("| Field of " + title)[2].partition("\n\n")[0]
        named = {name for cell in re.findall(r"^\| (`.*?) \|", table, re.M) for name in re.findall(r"\w+", cell)}
        check(named == fields, f"the fields of {title} and their table differ in {named ^ fields}")
    metric = r"\btarrymq_cluster_\w+"
    served = set(re.findall(metric, machines[0].metrics()))
    named = set(re.findall(metric, cluster_section("monitoring.md")))
    check(named == served, f"the metrics and their table differ in {named ^ served}")
    alerted = set(re.findall(metric, Path(ROOT, "config", "prometheus-alerts.yml").read_text()))
    check(alerted <= served, f"the alert rules read {alerted - served}")
    check('tarrymq_cluster_role{role="follower"} 1' in machines[1].metrics(),
          "the follower's metrics port does not give its own role")


def the_hand_over_and_the_upgrade_work(machines: list[Machine]) -> None:
    machines[0].run(block("hand_over"))
    check(machines[2].broker.api("nodes")[0]["name"] == "tarrymq@mq2", "mq2 does not lead")
    machines[2].run(block("upgrade") + block("finish"))


def a_check_is_about_the_node_that_was_asked(machines: list[Machine]) -> None:
    machines[2].run("systemctl stop tarrymq")
    answer = machines[0].broker.request("GET", "/api/health/checks/node-is-quorum-critical").body
    check(answer.get("node") == "tarrymq@mq1", answer)


def the_last_leader_becomes_a_single_node(machines: list[Machine]) -> None:
    machines[0].run("systemctl stop tarrymq")
    leader = machines[1]
    leader.run("systemctl stop tarrymq\n" + block("leave"))
    leader.config.write_text(leader.single_node_config)
    check("kept" in leader.run("systemctl start tarrymq\ntarrymqctl get orders"), "the message is gone")


@pytest.fixture(scope="module")
def machines(module_folder: str) -> Iterator[list[Machine]]:
    need("etcd")
    ports = dict(zip(ADDRESSES, free_ports(len(ADDRESSES))))
    machines = [Machine(module_folder, number, ports) for number in (1, 2, 3)]
    with contextlib.ExitStack() as stack:
        for machine in machines:
            stack.callback(machine.start_etcd().end)
        for machine in machines:
            stack.enter_context(machine.broker)
        yield machines


@steps([the_setup_keeps_the_data_of_the_first_node, the_documented_fields_and_metrics_exist,
        the_hand_over_and_the_upgrade_work, a_check_is_about_the_node_that_was_asked,
        the_last_leader_becomes_a_single_node])
def test(case: Callable[[list[Machine]], None], machines: list[Machine]) -> None:
    case(machines)
