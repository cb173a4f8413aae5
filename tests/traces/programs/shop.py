"""Fails in the way that its argument names."""
import asyncio
import importlib
import json
import socket
import sys


async def charge(error: Exception) -> None:
    raise error


async def tasks(depth: int) -> None:
    async with asyncio.TaskGroup() as group:
        group.create_task(tasks(depth - 1) if depth else charge(TimeoutError("the bank does not answer")))
        if not depth:
            group.create_task(charge(KeyError("currency")))


def layer(depth: int) -> None:
    if depth == 0:
        raise KeyError("CHF")
    (lambda: layer(depth - 1))()


match sys.argv[1]:
    case "chain":
        try:
            layer(0)
        except KeyError as cause:
            raise ValueError("order 4711 has no rate") from cause
    case "deep":
        layer(25)
    case "group":
        asyncio.run(tasks(0))
    case "nested":
        asyncio.run(tasks(2))
    case "notes":
        noted = ValueError("order 4711 is invalid\namount: missing")
        noted.add_note("RetryError: this is only a note")
        raise noted
    case "lines":
        raise ValueError("\nthe amount is missing\nin order 4711")
    case "json":
        raise RuntimeError(json.dumps({"path": "/anna", "error": {"code": 503, "message": "bank closed"}}, indent=2))
    case "requests":
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            importlib.import_module("requests").get(f"http://127.0.0.1:{closed.getsockname()[1]}/customers/anna")
