"""An ordinary Celery application. framework_pages.py inserts the examples of docs/celery.md at the mark."""
import os

from celery import Celery, Task
from shop import handle

app = Celery("shop", broker=os.environ["AMQP_URL"])

# EXAMPLES


@app.task(bind=True, name="order")
def order(self: Task, name: str) -> None:
    attempt = self.request.get("x-delivery-count", 0) + 1
    handle(name, attempt)
