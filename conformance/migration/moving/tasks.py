"""A Celery application with a classic queue. Its arguments are "publish", or those of Celery's worker."""
import os
import sys
import threading

from celery import Celery
from ledger import new_names, note

app = Celery("tasks", broker=os.environ["AMQP_URL"])
app.conf.update(task_acks_late=True, worker_prefetch_multiplier=10, broker_transport_options={"confirm_publish": True},
                task_publish_retry_policy={"max_retries": None, "interval_start": 0.2, "interval_max": 0.2})


@app.task(name="work")
def work(name: str) -> None:
    note("handled", "tasks", name)


if __name__ == "__main__":
    if sys.argv[1] == "publish":
        for name in new_names("tasks"):
            work.delay(name)
    # With only one thread, Celery 5.2 raises an exception in its handler of SIGTERM. If that interrupts the reading of
    # a frame, the worker never ends. With a second thread it sets a flag, as later versions always do.
    threading.Thread(target=threading.Event().wait, daemon=True).start()
    app.worker_main(["worker", "--pool=solo", "--without-mingle", f"--hostname={os.getpid()}@test"])
