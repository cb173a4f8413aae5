"""Messages keep their order while they pass between two busy workers.

The simulations run all workers on one thread, so they cannot see a fault in how threads hand over their mail.
"""
import pytest

import sizing
from harness import Broker, check

pytestmark = pytest.mark.load
COUNT = 100_000
WAYS = {"queue": ["--durable"], "stream": ["--stream"], "fed_queue": ["--stream", "--fed"]}


@pytest.mark.parametrize("way", WAYS)
def test_nothing_is_overtaken(way: str) -> None:
    with Broker(None, "--workers", "2") as broker:
        for _ in range(3):   # Each round places its queues and connections anew.
            found = sizing.perf(broker, "throughput", *WAYS[way], "--persistent", "--size", "1024",
                                "--count", str(COUNT), "--seconds", "600", "--confirm-window", "1000",
                                "--prefetch", "5000", "--ack-batch", "1000", "--max-behind", "5000", timeout=900)
            check((found["received"], found["out_of_order"], found["redelivered"]) == (COUNT, 0, 0), found)
