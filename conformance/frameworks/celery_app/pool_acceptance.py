"""Lets a Celery task wait until the worker's main process knows that the task has begun.

If a pool process dies before that, Celery runs the task again by itself and tells the broker nothing. A task that
kills its own process must therefore wait first, or the number of its runs depends on the scheduler.
"""
import os
import time
from pathlib import Path

from celery import Task
from celery.worker.request import Request


def marker(task_id: str, pid: int) -> Path:
    return Path(os.environ["LEDGER"]).with_name(f"accepted-{task_id}-{pid}")


class MarkingRequest(Request):
    """The `Request` option of a task that calls wait_until_accepted."""

    def on_accepted(self, pid: int, time_accepted: float) -> None:
        super().on_accepted(pid, time_accepted)
        marker(self.id, pid).touch()


def wait_until_accepted(task: Task) -> None:
    """Has no deadline of its own, because the test kills the worker when its deadline passes."""
    while not marker(task.request.id, os.getpid()).exists():
        time.sleep(0.005)
