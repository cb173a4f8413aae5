"""What shows and steers links: the HTTP routes, the audit record, the metrics, what is wrong, and tarrymqctl.

The other broker is a vhost of the test's own broker, reached over TCP. Run it with
`tools/test conformance/links/link_status.py`.
"""
import json
import re
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from ctl_rig import NOT_FOUND, REFUSED, USAGE, Rig, contains
from harness import PROGRAM, Broker, until

pytestmark = pytest.mark.details

ALL = {"configure": ".*", "write": ".*", "read": ".*"}
SECRET = "SECRET"


class Site(Rig):
    """Has the queue `q` in the vhosts `/` and `far`, and a port on which nothing listens."""

    def __init__(self, broker: Broker, closed_port: int) -> None:
        super().__init__(broker)
        self.api("PUT", "vhosts/far", {})
        self.user("far", "", "far")
        for vhost in "%2F", "far":
            self.api("PUT", f"queues/{vhost}/q", {"durable": True})
        self.api("PUT", "queues/%2F/hooks", {"durable": True, "arguments": {"x-delayed-retry-min": 600000}})
        self.far = f"amqp://far:{SECRET}@127.0.0.1:{broker.amqp}/far"
        self.closed = f"amqp://far:{SECRET}@127.0.0.1:{closed_port}"
        self.url = f"http://kim:{SECRET}@127.0.0.1:{closed_port}/in?code={SECRET}"

    def user(self, name: str, tags: str, vhost: str) -> None:
        self.api("PUT", f"users/{name}", {"password": SECRET, "tags": tags})
        self.api("PUT", f"permissions/{vhost}/{name}", ALL)

    def shovel(self, name: str, **keys: object) -> None:
        """Defines a shovel from `q` here to `q` there. A key with the value None is left out."""
        value: dict[str, object] = {"src-uri": "amqp://", "src-queue": "q", "dest-uri": self.far, "dest-queue": "q"}
        value.update({key.replace("_", "-"): one for key, one in keys.items()})
        self.api("PUT", "parameters/shovel/%2F/" + name, {"value": {k: v for k, v in value.items() if v is not None}})

    def webhook(self, name: str) -> None:
        self.shovel(name, src_queue="hooks", dest_uri=self.url, dest_queue=None, dest_http_secret=SECRET)

    def federate(self, upstream: str, uri: str, pattern: str) -> None:
        self.api("PUT", "parameters/federation-upstream/%2F/" + upstream, {"value": {"uri": uri}})
        self.api("PUT", "policies/%2F/" + upstream,
                 {"pattern": pattern, "apply-to": "queues", "definition": {"federation-upstream": upstream}})

    def publish(self, queue: str, count: int = 1) -> None:
        for _ in range(count):
            self.api("POST", "exchanges/%2F/amq.default/publish",
                     {"routing_key": queue, "payload": "m", "payload_encoding": "string", "properties": {}})

    def listed(self, path: str, **wanted: object) -> Any:
        """Waits for an entry of a list that has these fields."""
        return until(lambda: next((one for one in self.api("GET", path) if wanted.items() <= one.items()), None),
                     lambda: f"{path} lacks {wanted}: {self.api('GET', path)}")

    def status(self, method: str, path: str, user: str = "") -> int:
        return self.broker.request(method, "/api/" + path, login=f"{user}:{SECRET}" if user else "guest:guest").status

    def metric(self, route: str, series: str) -> list[float]:
        text = self.broker.request("GET", route).text
        return [float(value) for value in re.findall(rf"^tarrymq_{series} (\S+)$", text, re.M)]

    def concerns(self) -> list[tuple[str, str]]:
        return [(one["level"], one["text"]) for one in self.api("GET", "attention")["items"] if one["kind"] == "link"]


@pytest.fixture
def site(broker: Broker) -> Iterator[Site]:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        made = Site(broker.start(), closed.getsockname()[1])
        with made:
            yield made


def test_H1_a_pause_is_terminated_and_rabbitmqadmin_knows_every_word(site: Site) -> None:
    site.shovel("s")
    site.webhook("hook")
    site.listed("shovels", name="s", state="running", paused=False, type="dynamic", blocked_status="running")
    assert [site.status("PUT", "shovels/%2F/s/" + verb) for verb in ("resume", "pause", "pause")] == [422, 204, 422]
    site.listed("shovels/%2F", name="s", state="terminated", reason="paused", paused=True, error=None)
    assert site.concerns() == [("notice", "Shovel 's' is paused.")]
    for one in site.api("GET", "shovels"):
        assert one["state"] in ("starting", "running", "terminated")
        assert {one.get("src_protocol"), one.get("dest_protocol")} <= {None, "amqp091", "local"}
        assert re.fullmatch(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d", one["timestamp"])
    assert site.status("PUT", "shovels/%2F/s/resume") == 204
    site.listed("shovels", name="s", state="running")


@pytest.mark.parametrize("kind", ["backup", "older backup", "set aside", "older set aside"])
def test_a_copy_starts_with_its_links_paused_until_they_are_resumed(site: Site, kind: str) -> None:
    def paused() -> set[str]:
        links = site.api("GET", "shovels") + site.api("GET", "federation-links")
        return {one.get("name") or one["upstream"] for one in links if one["paused"]}

    broker = site.broker
    for name in "s", "off":
        site.shovel(name)
    site.api("PUT", "shovels/%2F/off/pause")
    site.webhook("hook")
    site.federate("up", site.far, "^q$")
    site.run("backup", broker.dir + "/backup")
    broker.stop()
    subprocess.run([PROGRAM, "--data-dir", broker.data, "--set-data-aside"], check=True)
    broker.data = broker.dir + ("/backup" if "backup" in kind else "/data/set-aside/1")
    mark = Path(broker.data, "copy")
    if "older" in kind:
        mark.unlink()
    for starts in 1, 2:
        broker.start()
        broker.logged("4 links are paused.*resume_links", starts)
        site.shovel("s")
        assert paused() == {"s", "off", "hook", "up"} and site.api("GET", "connections") == []
        (level, text), = site.concerns()
        assert level == "action" and "resume_links" in text
        until(lambda: not mark.exists(), "the mark is gone")
        broker.kill()
    broker.start()
    site.shovel("new")
    site.run("resume_shovel", "hook")
    assert site.json("resume_links", "-p", "far") == {"resumed": 0} and paused() == {"s", "off", "up"}
    assert site.json("resume_links") == {"resumed": 2}
    site.listed("shovels", name="s", state="running")
    site.listed("federation-links", status="running")
    broker.kill()
    if "backup" in kind:
        Path(broker.data, "lock").unlink()   # That alone does not make a copy.
    broker.start()
    assert paused() == {"off"}


def test_a_copy_holds_the_links_of_its_file_and_leaves_the_queue_of_the_original(site: Site, tmp_path: Path) -> None:
    site.shovel("s", src_uri=site.far, src_queue=None, src_exchange="amq.topic", src_exchange_key="#")
    site.listed("shovels", state="running")
    site.run("backup", str(tmp_path / "opened"))
    site.shovel("later")
    file = tmp_path / "definitions.json"
    file.write_text(json.dumps(site.api("GET", "definitions")))
    queues = site.api("GET", "queues/far?columns=name")
    site.run("pause_shovel", "s")
    copy = Broker(None, "--load-definitions", str(file))
    copy.data = str(tmp_path / "opened")
    with copy:
        assert [one["paused_as_copy"] for one in copy.api("shovels")] == [True, True]
        copy.api("parameters/shovel/%2F/s", None, "DELETE")
        assert len(copy.api("shovels")) == 1
        # A successor of the same name starts only when the deleted shovel has cleaned up.
        Rig(copy).run("add_shovel", "s", "--src-queue", "a", "--dest-queue", "b")
        until(lambda: copy.api("shovels/%2F/s")["state"] == "running", "the new shovel runs")
    assert site.api("GET", "queues/far?columns=name") == queues


def test_H1_a_full_target_shows_in_blocked_status_alone(site: Site) -> None:
    site.api("PUT", "queues/far/full", {"arguments": {"x-max-length": 0, "x-overflow": "reject-publish"}})
    site.shovel("s", dest_queue="full")
    site.publish("q")
    assert site.listed("shovels", state="running", blocked_status="flow", pending=1, forwarded=0)["returned"] > 0
    until(lambda: site.metric("/metrics", "link_holding") == [1], "the link counts as holding")
    until(lambda: any("holds messages" in text for _, text in site.concerns()), "the overview says so")


def test_H2_the_status_counts_and_says_what_may_lose(site: Site) -> None:
    site.shovel("s")
    site.publish("q", 3)
    one = site.listed("shovels", forwarded=3, pending=0, returned=0, refused=0, message_count=3, warning=None,
                      src_queue="q", dest_queue="q", remaining="unlimited", last_error=None, next_attempt_at=None)
    assert one["connected_since"] <= one["last_message_at"] and one["rate"] >= 0
    assert one["dest_uri"] == site.far.replace(f"far:{SECRET}@", "")
    assert site.api("GET", "shovels/%2F/s?columns=name,forwarded") == {"name": "s", "forwarded": 3}
    site.shovel("s", ack_mode="no-ack")
    site.listed("shovels", ack_mode="no-ack", warning="may lose messages")


def test_H3_a_link_that_cannot_connect_is_listed_restarted_and_deleted(site: Site) -> None:
    site.shovel("s", dest_uri=site.closed, reconnect_delay=3600)
    first = site.listed("shovels", state="terminated")
    assert "refused" in first["reason"] and first["next_attempt_at"] > first["last_error_at"]
    [(level, text)] = site.concerns()
    assert level == "notice" and text.startswith("Shovel 's' is down: " + first["reason"])   # It may yet come back.

    def tries_again() -> bool:
        assert site.status("DELETE", "shovels/vhost/%2F/s/restart") == 204
        return bool(site.listed("shovels", state="terminated")["last_error_at"] > first["last_error_at"])

    until(tries_again, "a restart makes another attempt")
    assert [site.status("DELETE", "shovels/vhost/%2F/s") for _ in range(2)] == [204, 204]
    until(lambda: site.api("GET", "shovels") == [], "it is gone")
    for method, path in (("GET", "vhost/%2F/s"), ("GET", "%2F/s"), ("DELETE", "vhost/%2F/s/restart"),
                         ("PUT", "%2F/s/pause"), ("GET", "absent"), ("DELETE", "vhost/absent/s")):
        assert site.status(method, "shovels/" + path) == 404, path


def test_F7_federation_links_are_listed_and_restarted(site: Site) -> None:
    for queue in "lost1", "lost2", "lost3":
        site.api("PUT", "queues/%2F/" + queue, {"durable": True})
    site.federate("old", site.far, "^q$")
    site.federate("gone", site.closed, "^lost")
    one = site.listed("federation-links/%2F", status="running", type="queue", queue="q", upstream_queue="q",
                      upstream="old", consumer_tag="federation-link-old", waiting_for="consumers")
    assert re.fullmatch("[0-9a-f]{8}", one["id"]) and "error" not in one
    site.listed("connections", user_provided_name=one["local_connection"])
    for path in "federation-links/state/down", "federation-links/%2F/state/down":
        until(lambda: {link["queue"] for link in site.api("GET", path) if link["error"]} == {"lost1", "lost2", "lost3"},
              "only the failed links are down")
    [(level, text)] = site.concerns()
    assert level == "notice" and text.endswith("The same goes for 2 other links of this upstream.")
    restart = "federation-links/vhost/%2F/{}/" + one["node"] + "/restart"
    assert [site.status("DELETE", restart.format(name)) for name in (one["id"], "old")] == [204, 404]
    entry = site.api("GET", "audit?action=restart")["items"][0]
    assert (entry["kind"], entry["name"], entry["new"]["queue"]) == ("link", "old", "q")
    assert site.api("GET", "shovels") == []


def test_V1_the_requests_of_rabbitmqadmin_2_work_and_their_answers_have_its_fields(site: Site) -> None:
    """The bodies and the required fields are those of its client library, rabbitmq_http_client."""
    def declare(component: str, value: dict[str, object]) -> None:
        site.api("PUT", f"parameters/{component}/%2F/old",
                 {"name": "old", "vhost": "/", "component": component, "value": value})

    declare("federation-upstream", {"uri": site.far, "prefetch-count": 1000, "trust-user-id": False, "queue": None,
                                    "reconnect-delay": 5, "ack-mode": "on-confirm", "bind-nowait": False,
                                    "channel-use-mode": "multiple", "resource-cleanup-mode": "default"})
    site.api("PUT", "policies/%2F/blanket", {"vhost": "/", "name": "blanket", "pattern": ".*", "apply-to": "queues",
                                             "priority": -20, "definition": {"federation-upstream": "old"}})
    declare("shovel", {"src-protocol": "amqp091", "src-uri": site.far, "src-queue": "q", "src-predeclared": True,
                       "dest-protocol": "amqp091", "dest-uri": "amqp://", "dest-queue": "q", "ack-mode": "on-confirm",
                       "reconnect-delay": 5})
    link = site.listed("federation-links", queue="q", status="running", type="queue")
    shovel = site.listed("shovels", state="running", type="dynamic")
    for value in *(link[key] for key in ("node", "vhost", "id", "uri", "upstream")), shovel["node"], shovel["name"]:
        assert isinstance(value, str)


def test_a_policymaker_sees_only_own_vhosts_and_monitoring_all(site: Site) -> None:
    site.shovel("s", dest_uri=site.closed, reconnect_delay=3600)
    site.listed("shovels", state="terminated")
    for tags, vhost, sees in (("policymaker", "%2F", True), ("policymaker", "far", False), ("monitoring", "far", True)):
        user = tags + vhost.strip("%")
        site.user(user, tags, vhost)
        for path in "shovels", "attention":
            assert ("refused" in site.broker.request("GET", "/api/" + path, login=f"{user}:{SECRET}").text) == sees
        for path in "shovels/%2F/s", "shovels/vhost/%2F/s":
            assert site.status("GET", path, user) == (200 if sees else 403)
    site.user("manager", "management", "%2F")
    assert "Shovel" not in site.broker.request("GET", "/api/attention", login="manager:" + SECRET).text


def test_S22_changes_are_audited_and_only_parameters_show_secrets(site: Site) -> None:
    site.shovel("s", dest_uri=[site.closed, site.closed + "/other"])
    site.webhook("hook")
    site.federate("old", site.closed, "^q$")
    site.publish("hooks")
    site.listed("shovels", name="s", state="terminated")
    site.listed("shovels", name="hook", returned=1)
    site.listed("federation-links", status="error")
    shown = [site.broker.request("GET", path).text for path in (
        "/api/shovels", "/api/shovels/vhost/%2F/s", "/api/shovels/vhost/%2F/hook", "/api/federation-links",
        "/api/attention", "/api/connections", "/api/consumers", "/api/failures", "/metrics/per-object")]
    shown.append(site.run("list_federation_upstreams")[0])
    assert site.api("GET", "shovels/vhost/%2F/hook")["value"]["src-queue"] == "hooks"
    assert site.api("GET", "parameters/shovel/%2F/hook")["value"]["dest-uri"] == site.url
    site.shovel("s")
    for method, path in (("PUT", "shovels/%2F/s/pause"), ("PUT", "shovels/%2F/s/resume"),
                         ("DELETE", "shovels/vhost/%2F/s/restart"), ("DELETE", "shovels/vhost/%2F/s"),
                         ("DELETE", "shovels/vhost/%2F/s"), ("DELETE", "parameters/shovel/%2F/hook"),
                         ("DELETE", "parameters/federation-upstream/%2F/old")):
        site.api(method, path)
    entries = site.api("GET", "audit?kind=link")["items"]
    assert [f"{entry['text']} {entry['name']}" for entry in reversed(entries)] == [
        "created the shovel s", "created the shovel hook", "created the upstream old", "changed the shovel s",
        "paused the shovel s", "resumed the shovel s", "restarted the shovel s", "deleted the shovel s",
        "deleted the shovel hook", "deleted the upstream old"]
    site.broker.logged(" audit.*deleted the upstream")
    for text in *shown, json.dumps(entries), site.broker.log():
        assert SECRET not in text


def test_H4_each_link_has_metrics_and_the_sums_have_no_labels(site: Site) -> None:
    assert site.metric("/metrics", "link_down") == [0]
    site.shovel("s")
    site.webhook("hook")
    site.federate("old", site.closed, "^q$")
    site.publish("q", 2)
    site.publish("hooks")
    site.listed("shovels", name="s", forwarded=2)
    site.listed("shovels", name="hook", returned=1)
    site.api("PUT", "shovels/%2F/hook/pause")
    site.listed("shovels", name="hook", paused=True)
    for name, labels, value in (("running", 'kind="shovel",link="s",queue="q"', 1),
                                ("forwarded_total", 'kind="shovel",link="s",queue="q"', 2),
                                ("paused", 'kind="webhook",link="hook",queue="hooks"', 1),
                                ("returned_total", 'kind="webhook",link="hook",queue="hooks"', 1),
                                ("down", 'kind="federation",link="old",queue="q"', 1)):
        series = f'link_{name}{{vhost="/",{labels},id="\\w+"}}'
        assert site.metric("/metrics/per-object", series) == [value], name
        assert site.metric("/metrics/detailed?family=link_metrics", "detailed_" + series) == [value], name
        assert site.metric("/metrics", f"link_{name}\\S*") == [value], name
    assert len(site.metric("/metrics/detailed?family=link_metrics&queue=^q$", r"detailed_link_idle_seconds\S*")) == 2


def test_H5_tarrymqctl_steers_shovels_and_webhooks(site: Site, tmp_path: Path) -> None:
    _, said = site.run("add_shovel", "s", "--src-queue", "q", "--dest-uri", "@-", "--dest-queue", "7",
                       "--ack-mode", "on-publish", "--src-prefetch-count", "5", "--reconnect-delay", "1m",
                       "--src-predeclared", stdin=site.far.encode() + b"\r\n")
    contains(said, "may lose")
    assert site.api("GET", "parameters/shovel/%2F/s")["value"] == {
        "src-uri": "amqp://", "src-queue": "q", "dest-uri": site.far, "dest-queue": "7", "ack-mode": "on-publish",
        "src-prefetch-count": 5, "reconnect-delay": 60, "src-predeclared": True}
    secrets = tmp_path / "secrets"
    hook = ["add_shovel", "hook", "--src-queue", "hooks", "--dest-uri", site.url, "--dest-http-secret", f"@{secrets}"]
    contains(site.run(*hook, status=USAGE)[1], "cannot read")
    secrets.write_text("\n")
    contains(site.run(*hook, status=USAGE)[1], "is empty")
    secrets.write_text("new\nold\n")
    site.run(*hook)
    assert site.api("GET", "parameters/shovel/%2F/hook")["value"]["dest-http-secret"] == ["new", "old"]
    site.run(*hook, "--dest-http-headers", "@-", "--dest-http-proxy", site.url.partition("/in")[0],
             stdin=b'{\n "Authorization": "Bearer abc"\n}\n')
    stored = site.api("GET", "parameters/shovel/%2F/hook")["value"]
    assert stored["dest-http-headers"] == {"Authorization": "Bearer abc"}
    contains(site.run("add_shovel", "none", status=REFUSED)[1], "src-queue")
    site.run("pause_shovel", "s")
    site.run("pause_shovel", "s", status=REFUSED)
    until(lambda: re.search(r"^/ +s +terminated .* paused +paused", site.run("list_shovels")[0], re.M), "it is paused")
    for command in "resume_shovel", "restart_shovel", "delete_shovel":
        site.run(command, "s")
    for command in "pause_shovel", "resume_shovel", "restart_shovel", "delete_shovel":
        site.run(command, "s", status=NOT_FOUND)
    assert site.json("shovel_status", "name") == [{"name": "hook"}]


def test_a_webhook_that_fails_shows_its_backlog(site: Site) -> None:
    site.webhook("hook")
    site.publish("hooks", 3)
    row = r"^/ +hook +running +hooks .* 0 +0 +messages that are not due yet .*refused.* failing +3$"
    until(lambda: re.search(row, site.run("list_shovels")[0], re.M), "it is failing")
    site.api("PUT", "queues/%2F/hooks/flow", {"breaker_failures": 2})
    site.publish("hooks", 5)
    until(lambda: "open breaker" in (site.api("GET", "shovels/%2F/hook")["waiting_for"] or ""), "the breaker opens")
    assert site.api("GET", "shovels/%2F/hook")["health"] == "failing"


def test_H5_tarrymqctl_steers_federation(site: Site) -> None:
    site.run("add_federation_upstream", "old", site.far, "--prefetch-count", "5")
    assert site.json("list_federation_upstreams") == [
        {"vhost": "/", "name": "old", "value": {"uri": site.far.replace(SECRET, "***"), "prefetch-count": 5}}]
    site.run("set_policy", "move", "^q$", '{"federation-upstream": "old"}', "--apply-to", "queues")
    until(lambda: re.search(r"q +old +\w{8} +running .* consumers", site.run("list_federation_links")[0]), "it runs")
    for name in "q", site.json("federation_status")[0]["id"]:
        site.run("restart_federation_link", name)
    site.run("restart_federation_link", "hooks", status=NOT_FOUND)
    assert len(site.api("GET", "audit?action=restart")["items"]) == 2
    site.run("delete_federation_upstream", "old")
    until(lambda: site.json("list_federation_links") == [], "its links are gone")
