"""The business code of the Python workers. It calls the bank, which the test plays (support/framework_rig.py)."""
import os
import socket


def handle(job: str, attempt: int) -> None:
    with socket.create_connection(("127.0.0.1", int(os.environ["BANK_PORT"]))) as bank:
        bank.sendall(f"{os.environ['WORKER']} {job} {attempt}\n".encode())
        if (answer := bank.makefile(encoding="utf-8").read()) != "ok":
            raise ConnectionError("the bank does not answer") from OSError(answer)
