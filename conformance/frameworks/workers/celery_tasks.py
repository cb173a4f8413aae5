"""An ordinary Celery application."""
import os
import threading
from typing import Any

from celery import Celery, Task, chain, chord
from shop import ARGUMENTS, handle, note
from tarrymq_celery import use_tarrymq_retries  # noqa: F401

app = Celery("shop", broker=os.environ["AMQP_URL"], backend=os.environ.get("REDIS_URL"))
app.conf.task_queue_max_priority = ARGUMENTS.get("x-max-priority")
# printed[0:]
OPTIONS: dict[str, Any] = {"bind": True, "throws": (LookupError,), "default_retry_delay": 0.05}
OPTIONS.update(max_retries=int(os.environ["RETRIES"]))  # unless protected
OPTIONS.update(autoretry_for=[ConnectionError])  # unless protected


def work(self: Task, job: str, tenant: str = "") -> str:
    attempt = self.request.get("x-delivery-count", 0) + 1
    handle(job, attempt)
    return job


app.task(work, name="charge", **OPTIONS)
app.task(work, name="mail", **OPTIONS)
app.task(work, name="export", time_limit=5, **OPTIONS)


@app.task
def report(result: object, text: str) -> None:
    note(text)


def await_result(name: str, result: Any) -> None:
    result.get(propagate=False)
    note(f"{result.state.lower()}:{name}")


def send_chord(jobs: list[str]) -> None:
    """Runs the jobs side by side, and a callback after them."""
    name = jobs[0]
    parts = [app.signature(job.split(".")[0], [job], immutable=True) for job in jobs]
    chord(parts)(report.s(f"callback:{name}").on_error(report.si(None, f"errback:{name}")))


def send_chain(jobs: list[str]) -> None:
    """Runs the jobs one after the other, while a caller waits for the result."""
    name = jobs[0]
    steps = chain(app.signature(job.split(".")[0], [job], immutable=True) for job in jobs)
    result = steps.on_error(report.si(None, f"errback:{name}")).apply_async()
    threading.Thread(target=lambda: await_result(name, app.AsyncResult(result.id))).start()


def send(jobs: list[str], canvas: str = "", **options: Any) -> None:
    if canvas:
        return {"chord": send_chord, "chain": send_chain}[canvas](jobs)
    with app.connection_for_write(transport_options={"confirm_publish": True}) as connection:
        for job in jobs:
            kind, tenant, _ = job.split(".")
            app.send_task(kind, [job], {"tenant": tenant}, connection=connection, **options)
