"""Searches a data directory for the bytes of erased messages (src/storage/WIPE.md)."""
import contextlib
import random
import string
from pathlib import Path
from typing import Any

from .backlog import commit
from .checks import check, until
from .client import connect, receive

DONE = "the wipe is done"
RETRIES = {"x-delayed-retry-min": 3_600_000, "x-job-id-by": "header:id"}


def marker() -> str:
    """Returns a text without repetitions, which RocksDB's compression therefore leaves as it is."""
    return "".join(random.SystemRandom().choices(string.ascii_letters + string.digits, k=16))


def files_with(directory: str | Path, *markers: str) -> list[str]:
    found = []
    for path in Path(directory).rglob("*"):
        with contextlib.suppress(FileNotFoundError, IsADirectoryError):
            content = path.read_bytes()
            if any(one.encode() in content for one in markers):
                found.append(str(path.relative_to(directory)))
    return sorted(found)


def check_gone(directory: str | Path, *markers: str) -> None:
    found = files_with(directory, *markers)
    check(not found, f"{directory} has erased bytes in {found}")


def await_wipe(broker: Any, state: str = "done") -> str:
    """Returns the reason that goes with the state."""
    def status() -> Any:
        return broker.api("overview?columns=wipe,wipe_reason")

    found = until(lambda: (now := status())["wipe"] == state and now, lambda: f"the wipe is {status()}")
    return str(found["wipe_reason"])


class Mixed:
    """A queue in which every other message has a secret in its body, its headers and its error text."""

    def __init__(self, broker: Any, queue: str = "mixed", count: int = 40, size: int = 0) -> None:
        self.queue, self.count, self.size = queue, count, size
        self.secrets, self.kept_error = (marker(), marker(), marker()), marker()
        wire = connect(broker)
        wire.declare(1, queue, RETRIES)
        wire.call(1, 90, 10, b"", (90, 11))
        for number in range(count):
            wire.publish(1, "", queue, self.body(number),
                         {"id": str(number), "customer": self.secrets[1] if number % 2 else "kept"})
        commit(wire)
        wire.close()

    def body(self, number: int) -> bytes:
        text = b"%d " % number + (self.secrets[0].encode() if number % 2 else b"kept")
        return text + (b" " + text) * (self.size // (len(text) + 1))

    def fail(self, broker: Any) -> None:
        """Lets every message fail once, so that it waits for a retry."""
        wire = connect(broker)
        wire.call(1, 90, 10, b"", (90, 11))
        wire.consume(1, self.queue)
        for number, one in enumerate(receive(wire, self.count)):
            error = self.secrets[2] if number % 2 else self.kept_error
            wire.publish(1, "amq.retry", str(one.tag), b"", {"x-retry-error": error})
        commit(wire)
        wire.close()

    def erase(self, broker: Any) -> None:
        """Removes the secret messages as a client does. The wipe that any erasure asks for covers them."""
        wire = connect(broker)
        wire.declare(1, "empty")
        wire.call(1, 90, 10, b"", (90, 11))
        for number in range(1, self.count, 2):
            wire.publish(1, "amq.retry", self.queue, b"", {"x-retry-cancel": str(number)})
        commit(wire)
        wire.close()
        broker.api("queues/%2F/empty/contents?erase=true", method="DELETE")

    def check_rest(self, broker: Any, have_failed: bool = False) -> None:
        """Consumes the other messages, without settling them."""
        if have_failed:
            waiting = broker.api(f"messages?state=waiting&queue={self.queue}")["items"]
            check(waiting and all(self.kept_error in str(one) for one in waiting), waiting)
            broker.api("messages/%2F/retry", {"filter": {"queue": self.queue, "state": "waiting"}})
        wire = connect(broker)
        wire.consume(1, self.queue)
        expected = sorted(self.body(number) for number in range(0, self.count, 2))
        check(sorted(one.body for one in receive(wire, len(expected))) == expected, "the other messages have changed")
        check(broker.api(f"queues/%2F/{self.queue}")["messages"] <= len(expected), "erased messages are back")
        wire.close()
