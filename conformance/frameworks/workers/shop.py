"""The business code of the Python workers. It calls the bank, which the test plays (support/framework_rig.py)."""
import asyncio
import json
import os
import socket
import sys
from typing import Any, Callable

ARGUMENTS: dict[str, Any] = {"x-max-priority": 9} if "PRIORITIES" in os.environ else {}


def act_on(answer: str) -> None:
    if answer == "exit":
        os._exit(1)
    if answer == "sys.exit":
        sys.exit(1)
    if answer == "unrecoverable":
        raise LookupError("there is no such account")
    if answer == "busy":
        raise TimeoutError("the bank is busy")
    if answer != "ok":
        raise ConnectionError("the bank does not answer: " + answer.replace("HALF", "\ud83d")) from OSError("no line")


def handle(job: str, attempt: int) -> None:
    with socket.create_connection(("127.0.0.1", int(os.environ["BANK_PORT"]))) as bank:
        bank.sendall(f"{os.environ['WORKER']} {job} {attempt}\n".encode())
        act_on(bank.makefile(encoding="utf-8", newline="").read())


async def handle_async(job: str, headers: dict[str, Any]) -> None:
    answer, bank = await asyncio.open_connection("127.0.0.1", int(os.environ["BANK_PORT"]))
    bank.write(f"{os.environ['WORKER']} {job} {headers.get('x-delivery-count', 0) + 1}\n".encode())
    try:
        act_on((await answer.read()).decode())
    finally:
        bank.close()


def note(text: str) -> None:
    handle(text, 0)


def serve(send: Callable[..., None]) -> None:
    for line in sys.stdin:
        send(**json.loads(line))
        print("sent")
