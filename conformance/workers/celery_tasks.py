"""An ordinary Celery application."""
import os
from typing import Any

from celery import Celery, Task
from shop import ARGUMENTS, handle

app = Celery("shop", broker=os.environ["AMQP_URL"])
app.conf.task_queue_max_priority = ARGUMENTS.get("x-max-priority")
# printed[0:]
OPTIONS: dict[str, Any] = {"bind": True}
OPTIONS.update(autoretry_for=[Exception], max_retries=int(os.environ["RETRIES"]))  # unless protected
OPTIONS.update(default_retry_delay=0.05)  # unless protected


def work(self: Task, job: str, tenant: str) -> None:
    attempt = self.request.get("x-delivery-count", 0) + 1
    handle(job, attempt)


app.task(work, name="charge", **OPTIONS)
app.task(work, name="mail", **OPTIONS)


def send(jobs: list[str], **options: Any) -> None:
    with app.connection_for_write(transport_options={"confirm_publish": True}) as connection:
        for job in jobs:
            kind, tenant, _ = job.split(".")
            app.send_task(kind, [job], {"tenant": tenant}, connection=connection, **options)
