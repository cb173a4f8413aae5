"""Applies the manual's Terraform resource with rabbit-hole, the library of RabbitMQ's Terraform provider.

Run it with `tools/test conformance/api/terraform_policy.py`. It fetches the library that rabbit_hole/go.sum pins.
"""
import contextlib
import json
import os
import re
import subprocess
from typing import Any

import pytest
import sources
from examples import example
from harness import DEADLINE_S, Broker, need
from retry_world import World

pytestmark = [pytest.mark.clients, sources.TIME_LIMIT]


def documented_resource() -> dict[str, Any]:
    """Terraform makes a text of every value in a definition."""
    head, keys = (dict(re.findall(r'([\w-]+) +=  ?"?([^"{\n]+)', part))
                  for part in example("terraform-policy").split("definition"))
    return {"name": head["name"], "vhost": head["vhost"], "pattern": head["pattern"],
            "priority": int(head["priority"]), "apply-to": head["apply_to"], "definition": keys}


def built(folder: str) -> str:
    need("go")
    program = os.path.join(folder, "policies")
    place: Any = {"cwd": os.path.join(os.path.dirname(__file__), "rabbit_hole"), "env": os.environ | sources.GO_MODULES}
    sources.run(["go", "list", "-deps", "."], 300, **place)
    subprocess.run(["go", "build", "-o", program, "."], check=True, timeout=sources.BUILD_S, **place)
    return program


def test_the_resource_turns_retries_on_and_shows_no_drift(broker: Broker, folder: str) -> None:
    def provider(action: str) -> Any:
        done = subprocess.run([program, f"http://127.0.0.1:{broker.http}", action], input=json.dumps(resource),
                              capture_output=True, text=True, timeout=DEADLINE_S)
        return json.loads(done.stdout or "null") if done.returncode == 0 else done.stderr

    program, resource = built(folder), documented_resource()
    with contextlib.closing(World(broker.start())) as w:
        w.declare("shop.orders")
        assert "404" in provider("get")
        assert provider("put") == resource
        shown = w.call("GET", "queues/%2F/shop.orders/settings")["settings"]
        assert [shown[name]["value"] for name in ("limit", "breaker_failures", "max-length", "isolate_suspects")] == [
            5, 10, 100_000, True]
        resource["definition"]["delays"] = "1ms"
        assert provider("put") == resource
        w.publish("shop.orders")
        assert [w.reject("shop.orders") for _ in range(2)] == [None, 1]
        w.take("shop-failed")
        resource["definition"] = {"delayed-retry-min": "1000"}
        assert "requires delayed-retry-type" in provider("put")
        assert provider("delete") is None and not w.retry("shop.orders")["enabled"]
