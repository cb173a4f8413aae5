"""An ordinary Celery application. framework_pages.py inserts the examples of docs/frameworks/celery.md at the mark."""
import os
from typing import Any

from celery import Celery, Task
from pool_acceptance import MarkingRequest, wait_until_accepted
from shop import handle

app = Celery("shop", broker=os.environ["AMQP_URL"])


class ContextTask(Task):
    """The application's own base class, which prepares each call, as those for Flask do."""
    Request = MarkingRequest

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        self.request.shop = handle
        return super().__call__(*args, **kwargs)


app.Task = order_base = ContextTask

# EXAMPLES


def work(self: Task, name: str) -> None:
    attempt = self.request.get("x-delivery-count", 0) + 1
    if name.startswith("fatal"):
        wait_until_accepted(self)
    self.request.shop(name, attempt)


app.task(work, bind=True, name="order", base=order_base)
app.task(work, bind=True, name="plain")
app.task(work, bind=True, name="limited", base=order_base, time_limit=5)
app.task(work, bind=True, name="autoretry", autoretry_for=(ConnectionError,), max_retries=2, default_retry_delay=0)
app.task(work, bind=True, name="reminder", reject_on_worker_lost=False)
