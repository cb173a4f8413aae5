"""A link has no more rights than its owner has now, and only the owner and administrators see its secrets.

    tools/test conformance/security/access_links.py
"""
import itertools
import json

import pytest

from harness import until
from harness.client import receive
from link_rig import FIXTURES, RETRIES, Site, says

pytestmark = pytest.mark.details
globals().update(FIXTURES)

ALL = {"configure": ".*", "write": ".*", "read": ".*"}
numbers = itertools.count()
lacks_right = says("owner lacks a right")


@pytest.fixture
def other(near):
    """A second vhost of the broker `here`."""
    with Site(near) as site:
        yield site
    site.delete("vhosts/{}")


def maker(*sites, tags="policymaker"):
    """Returns the name and the login of a new user with all permissions in these vhosts."""
    name = f"maker{next(numbers)}"
    return name, [site.user(name, tags) for site in sites][0]


def put(site, component, name, value, login):
    return site.request("PUT", f"parameters/{component}/{{}}/{name}", {"value": value}, login=login).status


def local(site):
    return "amqp:///" + site.vhost


LOSSES = {
    "the source's vhost": lambda here, other, name: other.delete("permissions/{}/" + name),
    "the link's vhost": lambda here, other, name: here.delete("permissions/{}/" + name),
    "read": lambda here, other, name: other.put("permissions/{}/" + name, {**ALL, "read": "^else"}),
    "write": lambda here, other, name: here.put("permissions/{}/" + name, {**ALL, "write": "^else"}),
    "the tag": lambda here, other, name: here.put("users/" + name, {"password": "secret", "tags": "management"})}


@pytest.mark.parametrize("loss", LOSSES)
def test_a_shovel_stops_without_a_right_and_goes_on_with_it(here, other, loss):
    name, login = maker(here, other)
    other.fill("q", [b"1"])
    here.shovel(login=login, src_uri=local(other), dest_queue="copy")
    assert here.status(forwarded=1)["owner"] == name
    LOSSES[loss](here, other, name)
    here.status(state="terminated", reason=lacks_right)
    other.fill("q", [b"2"])
    other.holds("q", 1, consumers=0)
    for site in here, other:
        site.user(name, "policymaker")
    assert here.bodies("copy", 2) == [b"1", b"2"]


def test_a_change_of_other_rights_does_not_interrupt_a_link(here, other):
    name, login = maker(here)
    here.shovel(login=login, dest_queue="copy")
    since = here.status(state="running")["connected_since"]
    other.user(name, "policymaker")
    assert here.status()["connected_since"] == since


def test_an_exchange_shovel_follows_topic_permissions(here):
    name, login = maker(here)
    here.shovel(login=login, src_queue=None, src_exchange="amq.topic", src_exchange_key="pay.#", dest_queue="copy")
    here.status(state="running")
    here.put("topic-permissions/{}/" + name, {"exchange": "amq.topic", "write": ".*", "read": "^news"})
    here.status(state="terminated", reason=says("topic 'pay.#'"))


def test_a_federation_link_stops_when_its_queue_may_not_be_read(here, other):
    name, login = maker(here, other)
    other.fill("q", [b"1"])
    here.declare("q")
    assert put(here, "federation-upstream", "u", {"uri": local(other)}, login) == 201
    here.policy(federation_upstream="u")
    assert receive(here.consumer("q", 10), 1)[0].body == b"1"
    other.put("permissions/{}/" + name, {**ALL, "read": "^else"})
    here.link(status="error", error=lacks_right)
    other.shows("queues/{}/q", {"consumers": 0})


def test_a_former_administrators_webhook_loses_this_machine(here, web):
    name, login = maker(here, tags="administrator")
    here.declare("q", RETRIES)
    here.shovel(login=login, dest_uri=web.uri())
    here.fill("q", [b"1"])
    here.status(forwarded=1)
    here.user(name, "policymaker")
    here.status()   # The links have seen the change when this is answered.
    here.fill("q", [b"2"])
    here.status(last_error=says("only for an administrator"))
    assert len(web.requests) == 1


def test_a_new_user_of_the_same_name_gets_neither_the_link_nor_its_secrets(own):
    here = own()
    name, login = maker(here)
    here.shovel(login=login, dest_uri="amqp://kim:kept-secret@far.test", dest_queue="copy")
    here.delete("users/" + name)
    here.broker.kill()
    here.broker.start()
    here.user(name, "policymaker")
    here.status(state="terminated", owner=name + " (deleted)", reason=lacks_right)
    assert "kept-secret" not in json.dumps(here.request("GET", "parameters", login=login).body)
    here.shovel(login=login, dest_queue="copy")
    here.status(state="running", owner=name)


def test_a_vhost_without_permissions_is_refused_at_the_declaration(here, other):
    _, login = maker(here)
    assert put(here, "federation-upstream", "u", {"uri": local(other)}, login) == 403
    assert put(here, "federation-upstream-set", "s", [{"upstream": "u", "uri": local(other)}], login) == 403
    assert here.try_shovel(login=login, dest_uri=local(other), dest_exchange_key="k").status == 403


def test_an_export_keeps_the_owner(here, other):
    name, login = maker(here, other)
    other.declare("q")
    here.shovel(login=login, src_uri=local(other), dest_queue="copy")
    other.delete("permissions/{}/" + name)
    export = here.get("definitions/{}")
    assert [one["tarry_owner"] for one in export["parameters"]] == [name]
    here.delete("parameters/shovel/{}/s")
    status, report = here.request("POST", "definitions/{}", export)
    assert status == 200 and lacks_right(report["skipped"])
    here.status(state="terminated", owner=name, reason=lacks_right)
    other.user(name, "policymaker")
    here.status(state="running")
    here.put("shovels/{}/s/pause")
    assert here.request("POST", "definitions/{}", export).status == 204
    assert here.status()["paused"], "an import of the same link has ended its pause"


@pytest.mark.parametrize("is_remote", [False, True])
def test_a_set_does_not_borrow_the_rights_of_an_upstream(here, other, is_remote):
    _, login = maker(here)
    other.fill("public", [b"open"])
    other.fill("payroll", [b"closed"])
    here.declare("q")
    here.upstream("u", other.uri() if is_remote else local(other), queue="public")
    assert put(here, "federation-upstream-set", "s", [{"upstream": "u", "prefetch-count": 5}], login) == 201
    here.policy(federation_upstream_set="s")
    assert receive(here.consumer("q", 10), 1)[0].body == b"open"
    assert put(here, "federation-upstream-set", "s", [{"upstream": "u", "queue": "payroll"}], login) == 204
    here.link(status="error", error=says("its login" if is_remote else "owner lacks a right"))
    other.holds("payroll", 1, consumers=0)


@pytest.mark.parametrize("tags", ["administrator", "policymaker"])
def test_an_upstream_does_not_borrow_the_rights_of_a_set(here, other, tags):
    (_, tenant), (_, lender) = maker(here), maker(here, other, tags=tags)
    other.fill("payroll", [b"closed"])
    here.declare("q")
    assert put(here, "federation-upstream-set", "s", [{"upstream": "u", "uri": local(other)}], lender) == 201
    assert put(here, "federation-upstream", "u", {"uri": "amqp://far.test", "queue": "payroll"}, tenant) == 201
    here.policy(federation_upstream_set="s")
    here.link(status="error", error=lacks_right)


def test_secrets_show_only_to_the_owner_and_to_administrators(here):
    (_, owner), (_, colleague), (_, watcher) = maker(here), maker(here), maker(here, tags="monitoring")
    here.declare("q", RETRIES)
    here.shovel(login=owner, dest_uri="http://kim:hush1@hooks.test/in/hush2?code=hush3", dest_http_secret="hush4")
    here.fill("q", [b"m"])
    here.status(last_error=bool)
    uris = ["amqp://kim:hush5@far.test?password=hush6", "amqp//kim:hush7@far.test"]
    assert put(here, "federation-upstream", "u", {"uri": uris}, owner) == 201
    assert put(here, "federation-upstream-set", "s", [{"upstream": "u", "uri": uris[0]}], owner) == 201
    until(lambda: "leaves out entry 2 of 'uri'" in here.broker.log(), "the log does not name the mistyped URI")

    def shown(login, *paths):
        return json.dumps([here.request("GET", path, login=login).body for path in paths])

    status = ("shovels", "shovels/{}/s", "shovels/vhost/{}/s")
    for login in owner, "guest:guest":
        assert all(f"hush{number}" in shown(login, "parameters") for number in range(1, 8))
        assert shown(login, *status).count("hush") == shown(login, *status).count("/in/hush2") == 3
    for login in colleague, watcher:
        text = shown(login, *status, "parameters", "parameters/shovel/{}/s", "logs", "attention", "audit")
        assert "hooks.test" in text and "hush" not in text
    assert "hush" not in shown("guest:guest", "audit") + here.broker.log()

    masked = here.request("GET", "parameters/shovel/{}/s", login=colleague).body
    assert put(here, "shovel", "s", masked["value"], colleague) == 400
    assert put(here, "federation-upstream-set", "s", [{"upstream": "u", "uri": "amqp://(hidden)@h"}], colleague) == 400
    assert put(here, "federation-upstream", "v", {"uri": "amqp://far.test", "queue": "a (hidden)"}, colleague) == 201


def test_a_replay_needs_only_the_exchange_that_it_names(here):
    here.declare("log", {"x-queue-type": "stream"})
    here.declare("copy")
    here.bind("copy", "amq.fanout")
    here.fill("log", [b"1", b"2", b"3"])
    login = here.user("replayer", "management", configure="^$", write=r"^amq\.fanout$", read="^log$")
    body = {"exchange": "amq.fanout", "routing_key": "k", "rate": 0.01}
    status, answer = here.request("POST", "queues/{}/log/replay", body, login=login)
    assert status == 202 and here.request("DELETE", f"redrives/{answer['id']}", login=login).status == 204


def test_filters_and_group_keys_show_only_to_those_who_may_read_the_queue(here):
    here.declare("q", {**RETRIES, "x-group-by": "header:customer"})
    here.declare("copy")
    here.fill("q", [b"m"], {"customer": "hush"})
    body = {"target": "copy", "filter": {"header": "customer", "value": "hush"}}
    assert here.request("POST", "queues/{}/q/redrive", body).status == 202
    assert here.request("DELETE", "queues/{}/q/group/contents?key=hush").status < 300
    for name, read in ("reader", "^q$"), ("stranger", "^else$"):
        login = here.user(name, "management", read=read)
        for path in "redrives", "audit?action=redrive", "audit?action=purge":
            assert ("hush" in json.dumps(here.request("GET", path, login=login).body)) == (name == "reader"), path
