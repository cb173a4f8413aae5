"""The cases of scale.py in which an exchange has many bindings."""
from functools import partial
from typing import Sequence

from scale_clients import DURABLE, Amqp, Table, bind, declare_exchange, declare_queue, delete_exchange, delete_queue, \
    unbind
from scale_queues import queue_names
from scale_trial import Case, Trial

QUICK_SIZES = {"direct": 3000, "fanout": 3000, "topic": 3000, "headers": 2000, "x-consistent-hash": 2000,
               "x-modulus-hash": 2000, "x-random": 0, "x-local-random": 0, "x-delayed-message": 0}


def binding(kind: str, n: int) -> tuple[str, Table | None]:
    """Returns the key and the arguments of the nth binding."""
    if kind == "headers":
        return "", {"x-match": "all", "kind": "order", "customer": n}
    if kind == "x-consistent-hash":
        return "1", {"n": n}   # The key is a weight.
    if kind == "x-local-random":
        return "", {"n": n}   # The key must be empty.
    return f"order.{n}.*" if kind == "topic" else f"order.{n}.new", None


def message(kind: str, n: int) -> tuple[str, Table | None]:
    """Returns the key and the headers of a message that matches the nth binding."""
    return f"order.{n}.new", {"kind": "order", "customer": n} if kind == "headers" else None


def expect_bindings(trial: Trial, count: int) -> None:
    trial.http.expect_count("/api/exchanges/%2F/x/bindings/source", count)


def bind_route_unbind(trial: Trial, client: Amqp, kind: str, label: str, targets: Sequence[str]) -> None:
    size, queues = len(targets), sorted(set(targets))
    with trial.step(f"{label}: bind"):
        client.call_all(bind(queue, "x", *binding(kind, n)) for n, queue in enumerate(targets))
    copies = len(queues) if kind == "fanout" else 1
    # These two exchanges visit every queue for each message, so the number of messages must not grow too.
    visits_all = len(queues) > 1 and kind in ("fanout", "x-consistent-hash")
    numbers = range(0, size, size if visits_all else 10)
    with trial.step(f"{label}: route"):
        client.publish_all("x", (message(kind, n) for n in numbers))
    client.expect_messages(queues, len(numbers) * copies)
    with trial.step(f"{label}: unbind half"):
        client.call_all(unbind(targets[n], "x", *binding(kind, n)) for n in range(0, size, 2))
    expect_bindings(trial, size // 2)


def bindings(kind: str, trial: Trial, size: int) -> None:
    client, names = trial.connect(), queue_names(size)
    exchange = declare_exchange("x", kind, {"x-delayed-type": "direct"} if kind == "x-delayed-message" else None)
    client.call_all([exchange, declare_queue("wide", DURABLE)])
    bind_route_unbind(trial, client, kind, "one queue", ["wide"] * size)
    with trial.step("one queue: delete the queue"):
        client.call_all([delete_queue("wide")])
    expect_bindings(trial, 0)

    client.call_all(declare_queue(name) for name in names)
    bind_route_unbind(trial, client, kind, "many queues", names)
    with trial.step("many queues: delete the exchange"):
        client.call_all([delete_exchange("x")])
    client.call_all([exchange])
    expect_bindings(trial, 0)


def imported_bindings(trial: Trial, size: int) -> None:
    names = queue_names(size // 20)
    definitions = {
        "exchanges": [{"vhost": "/", "name": "x", "type": "topic"}],
        "queues": [{"vhost": "/", "name": name} for name in names],
        "bindings": [{"vhost": "/", "source": "x", "destination": names[n % len(names)], "destination_type": "queue",
                      "routing_key": f"order.{n}.*"} for n in range(size)],
    }
    for label in ("import", "import again"):
        with trial.step(label):
            trial.http.import_definitions(definitions)
    trial.restart("restart")
    expect_bindings(trial, size)
    with trial.step("delete the exchange"):
        trial.http.call("DELETE", "/api/exchanges/%2F/x")
    trial.http.expect_count("/api/exchanges", 0, "^x$")


CASES = [Case(f"bindings of {kind}", partial(bindings, kind), size, 100_000) for kind, size in QUICK_SIZES.items()]
CASES.append(Case("imported bindings", imported_bindings, 8000, 100_000))
