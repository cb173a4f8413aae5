"""The cases of scale.py in which many queues or consumers come and go."""
from functools import partial

from scale_clients import AUTO_DELETE, DURABLE, EXCLUSIVE, bind, cancel, consume, declare_exchange, declare_queue, \
    delete_queue
from scale_trial import Case, Trial


def queue_names(count: int) -> list[str]:
    return [f"q{n}" for n in range(count)]


def expect_queues(trial: Trial, count: int) -> None:
    trial.http.expect_count("/api/queues", count, "^q")


def queues(flags: int, trial: Trial, size: int) -> None:
    client, names = trial.connect(), queue_names(size)
    with trial.step("declare"):
        client.call_all(declare_queue(name, flags) for name in names)
    with trial.step("publish to each"):
        client.publish_all("", ((name, None) for name in names))
    client.expect_messages(names, size)
    with trial.step("delete half"):
        client.call_all(delete_queue(name) for name in names[::2])
    if flags & DURABLE:
        trial.restart("restart")
        client = trial.connect()
    client.expect_messages(names[1::2], size // 2)
    with trial.step("delete the rest"):
        client.call_all(delete_queue(name) for name in names[1::2])
    expect_queues(trial, 0)


def limited_queues(trial: Trial, size: int) -> None:
    trial.http.call("PUT", "/api/vhost-limits/%2F/max-queues", {"value": 2 * size})
    client = trial.connect()
    with trial.step("declare"):
        client.call_all(declare_queue(name) for name in queue_names(size))
    expect_queues(trial, size)


def owned_queues(flags: int, trial: Trial, size: int) -> None:
    client, names = trial.connect(), queue_names(size)
    with trial.step("declare and bind"):
        client.call_all(declare_queue(name, flags) for name in names)
        client.call_all(bind(name, "amq.direct", name) for name in names)
    if flags & AUTO_DELETE:
        with trial.step("consume"):
            client.call_all(consume(name, name) for name in names)
    expect_queues(trial, size)
    with trial.step("end the connection"):
        client.close()
    expect_queues(trial, 0)
    trial.http.expect_count("/api/exchanges/%2F/amq.direct/bindings/source", 0)


def consumers(trial: Trial, size: int) -> None:
    client, observer, tags = trial.connect(), trial.connect(), [f"c{n}" for n in range(size)]
    client.call_all([declare_queue("q")])
    with trial.step("consume"):
        client.call_all(consume("q", tag) for tag in tags)
    observer.expect_consumers("q", size)
    with trial.step("cancel a tenth"):
        client.call_all(cancel(tag) for tag in tags[::10])
    observer.expect_consumers("q", size - len(tags[::10]))
    with trial.step("end the connection"):
        client.close()
    observer.expect_consumers("q", 0)


def full_vhost(trial: Trial, size: int) -> None:
    trial.http.call("PUT", "/api/vhosts/full")
    client, names = trial.connect("full"), queue_names(size)
    with trial.step("declare and bind"):
        client.call_all(declare_exchange(name, "direct") for name in names)
        client.call_all(declare_queue(name, DURABLE) for name in names)
        client.call_all(bind(name, name, "key") for name in names)
    expect_queues(trial, size)
    with trial.step("delete the vhost"):
        trial.http.call("DELETE", "/api/vhosts/full")
    expect_queues(trial, 0)
    trial.http.expect_count("/api/exchanges", 0, "^q")


CASES = [
    Case("durable queues", partial(queues, DURABLE), 1500, 100_000),
    Case("transient queues", partial(queues, 0), 1500, 100_000),
    Case("max-queues", limited_queues, 5000, 100_000),
    Case("exclusive queues", partial(owned_queues, EXCLUSIVE), 6000, 50_000),
    Case("auto-delete queues", partial(owned_queues, AUTO_DELETE), 6000, 50_000),
    Case("consumers", consumers, 12_000, 50_000),
    Case("a vhost with exchanges and queues", full_vhost, 4000, 20_000),
]
