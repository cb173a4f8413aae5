"""What the Python programs of the rehearsal share. Each appends lines such as "handled orders 17-4" to $LEDGER."""
import itertools
import os
import time
from typing import Iterator


def note(event: str, flow: str, name: str) -> None:
    with open(os.environ["LEDGER"], "a") as ledger:
        ledger.write(f"{event} {flow} {name}\n")


def new_names(flow: str) -> Iterator[str]:
    """Yields a name every 40 ms. The caller comes back for the next when the broker has confirmed the last."""
    for number in itertools.count():
        name = f"{os.getpid()}-{number}"
        note("sending", flow, name)
        yield name
        note("confirmed", flow, name)
        time.sleep(0.04)
