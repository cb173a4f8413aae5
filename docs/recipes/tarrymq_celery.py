# tarrymq_celery.py lets TarryMQ retry Celery's failed tasks, and tells it their errors.
import traceback
from typing import Any

from amqp import Message as AmqpMessage
from amqp.spec import Basic
from billiard import current_process
from celery import Celery, Task
from celery.exceptions import Reject, TaskPredicate, TimeLimitExceeded, WorkerLostError
from celery.worker.request import Request as WorkerRequest
from celery.worker.state import task_ready


def use_tarrymq_retries(app: Celery) -> None:
    app.Task = type("Task", (ProtectedTask, app.Task), {})


def will_be_retried(headers: Any) -> bool:
    """An unprotected queue gives no receipt, so a failure there is the last."""
    return bool(headers.get("x-tarry-receipt")) and not headers.get("x-tarry-last-attempt")


class ProtectedRequest(WorkerRequest):
    error = ""
    timed_out = False

    def on_timeout(self, soft: bool, timeout: float) -> None:
        if not soft:
            self.error, self.timed_out = f"TimeLimitExceeded: the task ran for more than {timeout} s", True
            if will_be_retried(self.request_dict):  # Only the prefork pool calls on_failure too.
                task_ready(self)
                return self.reject(requeue=True)
        super().on_timeout(soft, timeout)

    def on_failure(self, info: Any, *args: Any, **kwargs: Any) -> None:
        error = getattr(info.exception, "exc", info.exception)  # Some pools leave it in a wrapper.
        self.error = str(isinstance(error, Reject) and error.reason or info.traceback)
        self.timed_out = isinstance(error, TimeLimitExceeded)
        # Only a private flag tells that Celery itself has ended the process, as it does in a cold shutdown.
        is_lost = isinstance(error, (WorkerLostError, SystemExit)) and not self._already_cancelled
        if (is_lost or self.timed_out) and will_be_retried(self.request_dict):
            info.exception = Reject(self.error, requeue=True)
        super().on_failure(info, *args, **kwargs)

    def reject(self, requeue: bool = False) -> None:
        if not self.acknowledged and (receipt := self.request_dict.get("x-tarry-receipt")):
            report = AmqpMessage("", application_headers={
                "x-retry-error": fit_into_frame(self.error),
                "x-retry-permanent": not (requeue and will_be_retried(self.request_dict))})
            # Celery has no hook for this. It calls message.reject where the pool may write to the connection.
            # basic_publish would also read from it, which only the consumer may do.
            self.message.reject = lambda requeue: self.message.channel.send_method(
                Basic.Publish, "Bssbb", (0, "amq.retry", receipt, False, False), report)
        elif self.timed_out:  # On an unprotected queue, it would come back for ever.
            requeue = False
        super().reject(requeue)


class ProtectedTask(Task):
    Request = ProtectedRequest
    acks_late = True
    acks_on_failure = acks_on_timeout = acks_on_failure_or_timeout = False

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        request = self.request
        if request.called_directly or request.is_eager or request.get("has_begun"):  # A task may call itself.
            return super().__call__(*args, **kwargs)
        request.has_begun = True
        try:
            try:
                return super().__call__(*args, **kwargs)
            except SystemExit as error:  # A pool without processes would never settle the task.
                if type(error) is SystemExit and current_process().name == "MainProcess":
                    raise RuntimeError(f"the task called sys.exit({error.code!r})") from error
                raise
        except Exception as error:
            if will_be_retried(request) and not isinstance(error, (TaskPredicate, *self.throws)):
                raise Reject(traceback.format_exc(), requeue=True)  # Celery records no failure.
            raise


def fit_into_frame(error: str) -> str:
    """Returns valid text, with both ends of a long one."""
    text = error.encode(errors="backslashreplace")
    if len(text) > 30_000:
        text = text[:14_000] + b"\n...\n" + text[-14_000:]
    return text.decode(errors="ignore")
