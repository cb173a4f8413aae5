"""An ordinary Celery application."""
import os

from celery import Celery, Task
from shop import handle

app = Celery("shop", broker=os.environ["AMQP_URL"])
app.conf.task_acks_late = True
app.conf.task_acks_on_failure_or_timeout = False


def work(self: Task, job: str, tenant: str) -> None:
    attempt = self.request.get("x-delivery-count", 0) + 1
    handle(job, attempt)


app.task(work, bind=True, name="charge")
app.task(work, bind=True, name="mail")
