"""The cases of scale.py in which much stored data goes away at once."""
import os
from functools import partial

from harness import until
from harness.wire import short
from neighbours import send, time_confirm
from scale_clients import DURABLE, Amqp, declare_queue, delete_queue, method
from scale_queues import expect_queues, queue_names
from scale_trial import Case, Trial

OWN_FILE_BYTES = 66_000   # A message of this size goes to its queue's file instead of the journal.


def expect_no_directories(trial: Trial) -> None:
    """Allows for the directories of the neighbours' queues."""
    path = os.path.join(trial.broker.dir, "data", "queues")
    until(lambda: len(os.listdir(path)) <= trial.workers, "the directories of deleted queues remain")


def fill(client: Amqp, queues: list[str], count: int, message_bytes: int, workers: int) -> None:
    """Returns when the messages are on disk, so that the next step is not charged with them."""
    for queue in queues:
        send(client.wire, "", queue, count, message_bytes)
    client.expect_messages(queues, count * len(queues))
    client.wire.confirm(1)
    for queue in queues[:workers]:
        time_confirm(client.wire, queue)
    client.close()


def filled_queues(message_bytes: int, trial: Trial, size: int) -> None:
    trial.http.call("PUT", "/api/vhosts/full")
    client, names = trial.connect("full"), queue_names(size)
    client.call_all(declare_queue(name, DURABLE) for name in names)
    fill(trial.connect("full"), names, 1, message_bytes, trial.workers)
    with trial.step("delete the vhost"):
        trial.http.call("DELETE", "/api/vhosts/full")
        expect_no_directories(trial)
    expect_queues(trial, 0)


def count_segment_files(trial: Trial) -> int:
    folders = os.walk(os.path.join(trial.broker.dir, "data", "queues"))
    return sum(name.endswith(".seg") for _, _, names in folders for name in names)


def long_queue(trial: Trial, size: int) -> None:
    client = trial.connect()
    client.call_all([declare_queue("q", DURABLE)])
    for label, request in (("purge", method(50, 30, b"\0\0" + short("q") + b"\0")), ("delete", delete_queue("q"))):
        fill(trial.connect(), ["q"], size, 1000, trial.workers)
        with trial.step(label):
            client.call_all([request])
            until(lambda: count_segment_files(trial) <= 2 * trial.workers + 1, "the segments are not removed")
    expect_queues(trial, 0)


CASES = [
    Case("queues with a message in the journal", partial(filled_queues, 100), 0, 100_000),
    Case("queues with a message in a file", partial(filled_queues, OWN_FILE_BYTES), 0, 10_000),
    Case("a long queue", long_queue, 0, 2_000_000),
]
