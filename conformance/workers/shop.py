"""The business code of the Python workers. It appends "NAME ATTEMPT SECONDS" to the file $LEDGER for each call."""
import os
import signal
import time


def handle(name: str, attempt: int) -> None:
    with open(os.environ["LEDGER"], "a") as ledger:
        ledger.write(f"{name} {attempt} {time.monotonic():.6f}\n")
    if name.startswith("hopeless") or (name == "flaky" and attempt < 3):
        # The cause makes the traceback longer than the broker keeps.
        raise ConnectionError("the bank does not answer") from OSError("\u00e4" * 3000)
    if name.startswith("stuck") and attempt == 1:
        signal.pause()
    if name.startswith("fatal") and attempt == 1:
        os.kill(os.getpid(), signal.SIGKILL)
