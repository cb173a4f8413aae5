"""Definitions files as people write them and as other brokers export and read them, and JSON and TOML with mistakes.

Run it with `tools/test conformance/migration/definitions.py`.
"""
import base64
import hashlib
import json
from pathlib import Path
from typing import Any

import pika
import pytest
from harness import Broker, cases, check

pytestmark = pytest.mark.core


class Api:
    def __init__(self, broker: Broker) -> None:
        self.broker = broker

    def ask(self, method: str, path: str, body: Any = None, user: str = "guest:guest") -> tuple[int, Any]:
        status, answer = self.broker.request(method, "/api/" + path, body, login=user)
        return status, answer

    def call(self, method: str, path: str, body: Any = None) -> Any:
        return self.broker.api(path, body, method)

    def refusal(self, method: str, path: str, body: Any) -> Any:
        status, answer = self.ask(method, path, body)
        check(status == 400, f"{method} {path} {body}: {status} {answer}")
        return answer["reason"]

    def load(self, definitions: Any, *expected: str, into: str = "") -> None:
        """Imports the definitions. The report must have exactly one line with each expected text."""
        lines = (self.call("POST", "definitions" + into, definitions) or {"skipped": []})["skipped"]
        check(len(lines) == len(expected) and all(any(text in line for line in lines) for text in expected),
              f"the report is {lines}, not {expected}")

    def shows(self, path: str, fields: dict[str, Any]) -> None:
        found = self.call("GET", path)
        same({key: found.get(key) for key in fields}, fields)

    def lacks(self, path: str) -> None:
        check(self.ask("GET", path)[0] == 404, path + " exists")


def same(found: Any, expected: Any) -> None:
    check(json.dumps(found, sort_keys=True) == json.dumps(expected, sort_keys=True), f"{found}, not {expected}")


def in_root(**sections: list[dict[str, Any]]) -> dict[str, Any]:
    return {name: [{"vhost": "/", **entry} for entry in entries] for name, entries in sections.items()}


def salted_hash(algorithm: str, password: str) -> str:
    return base64.b64encode(b"salt" + hashlib.new(algorithm, b"salt" + password.encode()).digest()).decode()


def durable_by_default(api: Api) -> None:
    api.load(in_root(queues=[{"name": "plain"}, {"name": "null", "durable": None, "arguments": None}],
                     exchanges=[{"name": "plain", "type": "topic"}]))
    api.load({"queues": [{"name": "in-one"}], "bindings": None, "policies": {}}, into="/%2F")
    for path in ("queues/%2F/plain", "queues/%2F/null", "queues/%2F/in-one", "exchanges/%2F/plain"):
        api.shows(path, {"durable": True, "auto_delete": False})


def converted_values(api: Api) -> None:
    api.load({
        "vhosts": [{"name": 7, "limits": {"max-queues": "9"}}],
        "users": [{"name": 42, "password": 1234, "tags": "management, monitoring", "limits": {"max-channels": 5.0}}],
        "policies": [{"vhost": 7, "name": 1, "pattern": "^none$", "priority": "7", "definition": {"max-length": "3"}}],
        "exchanges": [{"vhost": 7, "name": "x", "type": "headers", "durable": "False", "internal": 1,
                       "arguments": {"alternate-exchange": 5}}],
        "queues": [{"vhost": 7, "name": 8, "durable": "true", "auto_delete": "false", "retry_override": {"limit": "2"},
                    "arguments": {"x-message-ttl": "60000", "x-delayed-retry-min": 1e3, "own": "5",
                                  "x-single-active-consumer": "true"}}],
        "bindings": [{"vhost": 7, "source": "x", "destination": 8, "destination_type": "Queue", "routing_key": 10,
                      "arguments": {"x-message-ttl": "1"}}]})
    same(api.ask("GET", "whoami", user="42:1234"), (200, {"name": "42", "tags": ["management", "monitoring"]}))
    api.shows("users/42", {"limits": {"max-channels": 5}})
    same(api.call("GET", "vhost-limits/7")[0]["value"], {"max-queues": 9})
    api.shows("policies/7/1", {"priority": 7, "definition": {"max-length": 3}})
    api.shows("exchanges/7/x", {"durable": False, "internal": True, "arguments": {"alternate-exchange": "5"}})
    exported = api.call("GET", "definitions/7")
    same(exported["queues"], [{"name": "8", "durable": True, "auto_delete": False, "retry_override": {"limit": 2},
                               "arguments": {"x-message-ttl": 60000, "x-delayed-retry-min": 1000, "own": "5",
                                             "x-single-active-consumer": True}}])
    same(exported["bindings"], [{"source": "x", "destination": "8", "destination_type": "queue", "routing_key": "10",
                                 "arguments": {"x-message-ttl": "1"}}])


def refused_entries(api: Api) -> None:
    api.load(in_root(queues=[{"name": "bound"}]))
    before = api.call("GET", "definitions")
    policy = {"name": "p", "pattern": "^none$", "definition": {"max-length": 1}}
    whole: dict[str, dict[str, Any]] = {
        "vhosts": {"name": "n", "description": "", "tags": [], "metadata": {}, "protected_from_deletion": False},
        "users": {"name": "n", "password": "", "password_hash": "", "hashing_algorithm": "", "tags": ""},
        "permissions": {"user": "guest", "configure": "", "write": "", "read": ""},
        "topic_permissions": {"user": "guest", "exchange": "x", "write": "", "read": ""},
        "global_parameters": {"name": "n"},
        "parameters": {"component": "operator_policy", "name": "n", "value": policy},
        "policies": {**policy, "priority": 0, "apply-to": "all"},
        "operator_policies": policy,
        "exchanges": {"name": "n", "type": "topic", "durable": True, "auto_delete": False, "internal": False,
                      "arguments": {}},
        "queues": {"name": "n", "durable": True, "auto_delete": False, "arguments": {}},
        "bindings": {"source": "amq.topic", "destination": "bound", "destination_type": "queue", "routing_key": "",
                     "arguments": {}}}
    for section, entry in whole.items():
        api.load(in_root(**{section: [{**entry, field: 1.5} for field in entry]}),
                 *(f"'{field}' must be" for field in entry))
    api.load(in_root(policies=[{key: value for key, value in policy.items() if key != gone} for gone in policy]),
             "entry 1 of 'policies' left out: 'name' is missing",
             "policy 'p' in vhost '/' left out: 'pattern' is missing", "'definition' is missing")
    api.load(in_root(policies=[{**policy, "name": ""}], queues=[{"name": "n", "durable": "maybe"}],
                     exchanges=[{"name": "n"}],
                     parameters=[{"component": "operator_policy", "name": "n",
                                  "value": {"definition": {"expires": 1}}}],
                     bindings=[{**whole["bindings"], "destination_type": "topic"}, {"destination": "bound"}],
                     global_parameters=[{"name": "n"}]),
             "'name' must not be empty",
             "queue 'n' in vhost '/' left out: 'durable' must be true or false, got \"maybe\"",
             "'type' is missing", "in 'value', 'pattern' is missing", "must be queue or exchange",
             "'source' is missing", "'value' is missing")
    same(api.call("GET", "definitions"), before)
    api.load(in_root(policies=[{**policy, "pattern": "", "apply-to": "streams", "definition": {"max-age": "1D"}}]))
    api.shows("policies/%2F/p", {"pattern": ""})


def likely_mistakes(api: Api) -> None:
    api.load(in_root(queues=[{"name": "odd", "auto-delete": True, "x-max-length": 1, "type": "quorum", "node": "n"}]),
             "'auto-delete' is ignored; did you mean 'auto_delete'?",
             "'x-max-length' is ignored; it belongs in 'arguments'",
             "type quorum is ignored")
    api.shows("queues/%2F/odd", {"auto_delete": False, "type": "classic"})
    api.load(b'{"queues": [{"name": "lost", "vhost": "/"}], "queues": []}', "the key 'queues' twice")


def password_hashes(api: Api) -> None:
    users = [{"name": name, "password_hash": salted_hash(name, "pw"), "tags": "management"}
             for name in ("sha256", "sha512")]
    users.append({**users[0], "name": "named", "hashing_algorithm": "SHA256"})
    api.load({"users": users + [{"name": "empty", "password": "", "tags": "management"}]})
    for user in users:
        same(api.ask("GET", "whoami", user=user["name"] + ":pw")[0], 200)
    api.shows("users/empty", {"password_hash": ""})
    api.load({"rabbit_version": "3.5.7", "users": [{"name": "old", "password_hash": salted_hash("md5", "pw")}]})
    api.shows("users/old", {"hashing_algorithm": "rabbit_password_hashing_md5"})


def vhost_metadata(api: Api) -> None:
    metadata = {"description": "d", "tags": ["a"], "default_queue_type": "quorum", "protected_from_deletion": True}
    api.call("PUT", "vhosts/existing")
    api.load({"queues": [{"name": "older"}]}, into="/existing")
    api.load({"vhosts": [{"name": name, "metadata": metadata} for name in ("new", "existing")]})
    api.load({"vhosts": [{"name": "existing"}], "queues": [{"vhost": "new", "name": "q"}] * 2})
    exported = {vhost["name"]: vhost for vhost in api.call("GET", "definitions")["vhosts"]}
    for name in ("new", "existing"):
        api.shows("vhosts/" + name, metadata)
        same(exported[name], {"name": name, "metadata": metadata, **metadata})
        same(api.ask("DELETE", "vhosts/" + name)[0], 412)
    api.load(api.call("GET", "definitions/existing"), into="/new")
    api.shows("queues/new/q", {"type": "quorum"})
    api.shows("queues/new/older", {"type": "classic"})
    api.load({"vhosts": [{"name": "new", "description": "beside", "metadata": {"description": "inside"}}]},
             "'description' has another value in 'metadata'")
    api.shows("vhosts/new", {"description": "inside"})
    api.load({"limits": {"max-queues": 5}, "metadata": {"protected_from_deletion": False}},
             "deletion protection", into="/new")
    same(api.call("GET", "vhost-limits/new")[0]["value"], {"max-queues": 5})


def export_of_rabbitmqctl(api: Api) -> None:
    api.load({"vhosts": [{"name": "ctl", "limits": [["max-queues", 5]],
                          "metadata": {"default_queue_type": "undefined"}}],
              "users": [{"name": "ctl", "password_hash": "", "hashing_algorithm": "null", "tags": [], "limits": {}}],
              "queues": [{"vhost": "ctl", "name": "q", "arguments": {"x-queue-type": "undefined"}}],
              "exchanges": [{"vhost": "ctl", "name": "amq.rabbitmq.log", "type": "topic", "internal": True}],
              "policies": [{"vhost": "ctl", "name": "p", "pattern": "a", "definition": {"delivery-limit": -5}}]})
    same(api.call("GET", "vhost-limits/ctl")[0]["value"], {"max-queues": 5})
    api.shows("policies/ctl/p", {"definition": {"delivery-limit": -1}})


def existing_objects(api: Api) -> None:
    first = in_root(queues=[{"name": "there", "arguments": {"x-max-length": 1}}],
                    exchanges=[{"name": "there", "type": "topic"}])
    api.load(first)
    api.load(first)
    kept = "'there' in vhost '/' already exists and keeps its current settings: inequivalent arg "
    api.load(in_root(queues=[{"name": "there", "arguments": {"x-max-length": 2}}],
                     exchanges=[{"name": "there", "type": "direct"}]),
             "queue " + kept + "'x-max-length'", "exchange " + kept + "'type'")
    api.shows("queues/%2F/there", {"arguments": {"x-max-length": 1}})


def operator_policies(api: Api) -> None:
    value = {"pattern": "^none$", "definition": {"max-length": 10}, "apply-to": "queues", "priority": 2}
    path = "operator-policies/%2F/cap"
    api.call("PUT", path, value)
    exported = api.call("GET", "definitions")
    parameters = [one for one in exported["parameters"] if one["component"] == "operator_policy"]
    same(parameters, [{"vhost": "/", "component": "operator_policy", "name": "cap", "value": value}])
    same(exported["operator_policies"], [{"vhost": "/", "name": "cap", **value}])
    same(api.call("GET", "definitions/%2F")["parameters"],
         [{"component": "operator_policy", "name": "cap", "value": value}])
    both = {"parameters": parameters, "operator_policies": exported["operator_policies"]}
    for section, entries in both.items():
        api.call("DELETE", path)
        api.load({section: entries})
        api.shows(path, value)
    for definition in (parameters[0]["value"]["definition"], exported["operator_policies"][0]["definition"]):
        definition["queue-version"] = 2
    api.load(both, "queue-version is kept but has no effect")
    parameters[0]["value"].update(value, priority=3)
    api.load(both, "the one in 'parameters' is used")
    api.shows(path, {"priority": 3})


def transient_objects(api: Api) -> None:
    api.call("PUT", "vhosts/short")
    with pika.BlockingConnection(pika.URLParameters(api.broker.url.replace("%2F", "short"))) as connection:
        channel = connection.channel()
        channel.exchange_declare("x", "fanout")
        channel.exchange_bind("x", "amq.topic", "#")
        for name, exclusive in (("q", False), ("mine", True), ("", False)):
            channel.queue_bind(channel.queue_declare(name, exclusive=exclusive).method.queue, "x")
        exported = api.call("GET", "definitions/short")
    same([(one["name"], one["durable"]) for one in exported["queues"] + exported["exchanges"]],
         [("q", False), ("x", False)])
    same([(one["source"], one["destination"]) for one in exported["bindings"]], [("amq.topic", "x"), ("x", "q")])
    api.call("PUT", "vhosts/copy")
    api.load(exported, into="/copy")
    same(api.call("GET", "definitions/copy"), exported)


def policy_keys_without_effect(api: Api) -> None:
    definition = {"queue-mode": "lazy", "queue-version": 2, "queue-leader-locator": "balanced", "max-length": 9}
    api.call("PUT", "policies/%2F/lazy", {"pattern": "^none$", "definition": definition})
    api.shows("policies/%2F/lazy", {"definition": definition,
                                    "keys_without_effect": ["queue-leader-locator", "queue-mode", "queue-version"]})
    api.broker.logged("policy 'lazy' in vhost '/': queue-mode is kept but has no effect")
    for key, value in (("queue-mode", "fast"), ("queue-version", 3), ("ha-mode", "all")):
        reason = api.refusal("PUT", "policies/%2F/bad", {"pattern": "a", "definition": {key: value}})
        check(key in reason, reason)
    for key in ("max-lenght", "x-max-length"):
        reason = api.refusal("PUT", "policies/%2F/bad", {"pattern": "a", "definition": {key: 1}})
        check("did you mean max-length?" in reason, reason)
    api.load(in_root(policies=[{"name": "lazy", "pattern": "^none$",
                                "definition": {"queue-mode": "lazy", "queue-version": 3}}]),
             "queue-mode is kept but has no effect", "queue-version left out: queue-version: expected an integer")
    api.shows("policies/%2F/lazy", {"definition": {"queue-mode": "lazy"}})


def broken_json(api: Api) -> None:
    for text, expected in (
            ('{\n  "queues": [\n    {"name": "q"},\n  ]\n}', "line 4, column 3: a comma before ']' is not allowed"),
            ('\ufeff{"ü": 1 "b": 2}', "line 1, column 9: unexpected string literal; expected '}'"),
            ('{\r\n// why\r\n}', "line 2, column 1: comments are not allowed"),
            ("{'a': 1}", "line 1, column 2: unexpected character; keys and strings must be in double quotes"),
            ('{"a": [', "line 1, column 8: the text ends too early"),
            ('{"password": "secret\\d"}', "line 1, column 22: invalid string: forbidden character after backslash")):
        for method, path in (("POST", "definitions"), ("PUT", "queues/%2F/broken")):
            same(api.refusal(method, path, text.encode()), "the body is not valid JSON: " + expected)
    for encoding in ("utf-8-sig", "utf-16", "utf-16-be"):
        definitions = in_root(queues=[{"name": encoding, "arguments": {"own": "ü😀"}}])
        api.load(json.dumps(definitions, ensure_ascii=False).encode(encoding))
        api.shows("queues/%2F/" + encoding, {"arguments": {"own": "ü😀"}})


def null_in_bodies(api: Api) -> None:
    api.call("PUT", "vhosts/tagged", {"tags": "a"})
    api.call("PUT", "vhosts/tagged", {"tags": None})
    api.shows("vhosts/tagged", {"tags": ["a"]})
    same(api.refusal("PUT", "vhost-limits/tagged/max-queues", {"value": None}), "'value' is missing")
    queue = "queues/%2F/nulls"
    api.call("PUT", queue, {"arguments": {"x-delayed-retry-min": 5}})
    reason = api.refusal("POST", queue + "/delayed", {"messages": [{"payload": "", "delay_ms": None}]})
    check("'delay_ms' is missing" in reason, reason)
    check("at least one condition" in api.refusal("POST", queue + "/delayed/drop", {"filter": {"error": None}}),
          "the filter is not named")
    api.call("POST", "exchanges/%2F/amq.default/publish",
             {"routing_key": "nulls", "payload": "whole", "payload_encoding": "string", "properties": {}})
    same(api.call("POST", queue + "/get", {"truncate": None})[0]["payload"], "whole")


def test_load_definitions_takes_a_directory(folder: str) -> None:
    files, settings = Path(folder, "definitions.d"), Path(folder, "settings.toml")
    files.mkdir()
    settings.write_text(f"load_definitions = '{files}'\r\n", encoding="utf-16")
    user = {"name": "u", "tags": "management"}
    for name, definitions in {
            "1.json": {**in_root(bindings=[{"source": "amq.topic", "destination": "q"}]),
                       "users": [{**user, "password": "a"}]},
            "2.json": {**in_root(queues=[{"name": "q"}, {}]), "users": [{**user, "password": "b"}]},
            "3.json.bak": in_root(queues=[{"name": "old"}]), ".4.json": []}.items():
        (files / name).write_text(json.dumps(definitions))
    with Broker(folder, "--config", str(settings)) as broker:
        api = Api(broker)
        same(len(api.call("GET", "bindings/%2F/e/amq.topic/q/q")), 1)
        same(api.ask("GET", "whoami", user="u:b")[0], 200)
        api.lacks("queues/%2F/old")
        broker.logged("2.json: entry 2 of 'queues' left out")
        broker.logged("skips .*3.json.bak")
    (files / "5.json").write_text("{\n,")
    refusal = broker.refused_start()
    check("5.json: the definitions are not valid JSON: line 2, column 1" in refusal, refusal)


def test_an_empty_settings_file_is_valid(broker: Broker) -> None:
    empty = Path(broker.dir, "empty.toml")
    empty.touch()
    broker.flags += ["--config", str(empty)]
    broker.start()


@cases([
    ("queues and exchanges are durable by default", durable_by_default),
    ("values of another type are converted", converted_values),
    ("an entry with a wrong or missing field is refused by name", refused_entries),
    ("likely mistakes are reported", likely_mistakes),
    ("the algorithm of a password hash is recognised", password_hashes),
    ("the metadata of a vhost is imported and exported", vhost_metadata),
    ("an export of rabbitmqctl is imported whole", export_of_rabbitmqctl),
    ("an existing object that differs is reported", existing_objects),
    ("operator policies are parameters", operator_policies),
    ("transient objects are exported", transient_objects),
    ("policy keys without effect are kept and reported", policy_keys_without_effect),
    ("broken JSON is refused with line and column", broken_json),
    ("null in a request is not read as a value", null_in_bodies),
])
def test(case, broker):
    case(Api(broker.start()))
