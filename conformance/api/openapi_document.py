"""Checks the OpenAPI document against the broker, with a stock validator and with a generated client.

Run it with `tools/test conformance/api/openapi_document.py`.
"""
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any, Iterator

import pytest
from harness import Broker
from sources import npm_packages

pytestmark = pytest.mark.clients

VALUES = {"vhost": "%2F", "action": "retry", "id": "drop", "component": "shovel", "limit": "max-queues"}


@pytest.fixture
def broker(broker: Broker) -> Broker:
    return broker.start()


def changes(broker: Broker) -> Iterator[tuple[str, str, Any]]:
    """Yields the method, a target and the description of each PUT and POST."""
    for path, methods in broker.api("openapi.json")["paths"].items():
        for method in sorted(methods.keys() & {"put", "post"}):
            target = re.sub(r"{(\w+)}", lambda name: VALUES.get(name[1], "q"), path)
            for parameter in methods[method].get("parameters", []):
                if parameter["in"] == "query" and parameter["required"]:
                    target += f"?{parameter['name']}=q"
            yield method.upper(), target, methods[method]


def body_schema(operation: Any) -> Any:
    (content,) = operation["requestBody"]["content"].values()
    return content["schema"]


def test_each_route_that_reads_a_body_has_typed_fields(broker: Broker) -> None:
    bodies = 0
    for method, target, operation in changes(broker):
        reads_body = "not valid JSON" in broker.request(method, target, b"{").text
        if not reads_body and "requestBody" not in operation:
            continue
        bodies += 1
        assert "requestBody" in operation, f"{method} {target} reads a body"
        # A single node refuses the commands of a cluster before it reads them.
        assert reads_body or target.startswith("/api/cluster/"), f"{method} {target} reads no body"
        fields = body_schema(operation)["properties"]
        untyped = [name for name, schema in fields.items() if not schema.keys() & {"type", "anyOf"}]
        assert fields and untyped == (["value"] if "parameters/" in target else []), f"{method} {target}"
    assert bodies > 40


def test_closed_bodies_refuse_other_keys_and_name_their_own(broker: Broker) -> None:
    closed = [change for change in changes(broker)
              if "requestBody" in change[2] and body_schema(change[2]).get("additionalProperties") is False]
    assert len(closed) > 10
    for method, target, operation in closed:
        status, answer = broker.request(method, target, {"misspelt": 1})
        assert status == 400 and "unknown key 'misspelt'" in answer["reason"], f"{method} {target}"
        assert set(body_schema(operation)["properties"]) <= set(re.findall(r"[\w-]+", answer["reason"]))
    assert broker.request("PUT", "/api/queues/%2F/q", {"misspelt": 1}).status == 201


def test_operations_have_names_of_their_own(broker: Broker) -> None:
    names = [one["operationId"] for methods in broker.api("openapi.json")["paths"].values() for one in methods.values()]
    assert len(set(names)) == len(names) and "put_queues_vhost_name" in names


def test_the_filter_has_the_keys_that_the_broker_takes(broker: Broker) -> None:
    action = broker.api("openapi.json")["paths"]["/api/messages/{vhost}/{action}"]["post"]
    taken = broker.request("GET", "/api/messages?misspelt=1").body["reason"].partition("valid keys: ")[2]
    assert set(body_schema(action)["properties"]["filter"]["properties"]) == set(taken.split(", "))


def test_a_generated_client_declares_a_queue_sets_a_rule_and_retries(broker: Broker, tmp_path: Path) -> None:
    packages = Path(npm_packages("api/openapi"))
    tools = packages / "node_modules/.bin"

    def run(*command: str | Path) -> None:
        subprocess.run(command, cwd=tmp_path, check=True, timeout=300)

    (tmp_path / "openapi.json").write_bytes(broker.request("GET", "/api/openapi.json").raw)
    shutil.copy(packages / "use_client.ts", tmp_path)
    run(tools / "validate-api", "openapi.json")
    run(tools / "swagger-typescript-api", "generate", "--path", "openapi.json", "--output", ".", "--name", "client.ts")
    run(tools / "tsc", "--strict", "--skipLibCheck", "--target", "esnext", "--module", "commonjs", "use_client.ts")
    run("node", "use_client.js", f"http://127.0.0.1:{broker.http}")
