"""The business code of the Python workers. It calls the bank, which the test plays (support/framework_rig.py)."""
import json
import os
import socket
import sys
from typing import Any, Callable

ARGUMENTS: dict[str, Any] = {"x-max-priority": 9} if "PRIORITIES" in os.environ else {}


def handle(job: str, attempt: int) -> None:
    with socket.create_connection(("127.0.0.1", int(os.environ["BANK_PORT"]))) as bank:
        bank.sendall(f"{os.environ['WORKER']} {job} {attempt}\n".encode())
        if (answer := bank.makefile(encoding="utf-8").read()) != "ok":
            raise ConnectionError("the bank does not answer") from OSError(answer)


def note(text: str) -> None:
    handle(text, 0)


def serve(send: Callable[..., None]) -> None:
    for line in sys.stdin:
        send(**json.loads(line))
        print("sent")
