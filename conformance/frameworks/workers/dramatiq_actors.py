"""An ordinary Dramatiq application."""
import contextlib
import os
import threading
from typing import Any

import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker
from dramatiq.middleware import CurrentMessage, GroupCallbacks
from dramatiq.results import ResultFailure, Results, ResultTimeout
from shop import ARGUMENTS, handle, note
from tarrymq_dramatiq import use_tarrymq_retries  # noqa: F401

broker = RabbitmqBroker(url=os.environ["AMQP_URL"], confirm_delivery=True, max_priority=ARGUMENTS.get("x-max-priority"))
# printed[0:]
dramatiq.set_broker(broker)
broker.add_middleware(CurrentMessage())
OPTIONS: dict[str, Any] = {"throws": LookupError, "min_backoff": 50, "max_backoff": 50}
OPTIONS.update(max_retries=int(os.environ["RETRIES"]))  # unless protected
if "REDIS_URL" in os.environ:
    from dramatiq.rate_limits.backends.redis import RedisBackend as RedisBarriers
    from dramatiq.results.backends.redis import RedisBackend
    broker.add_middleware(Results(backend=RedisBackend(url=os.environ["REDIS_URL"])))
    broker.add_middleware(GroupCallbacks(RedisBarriers(url=os.environ["REDIS_URL"])))
    OPTIONS.update(store_results=True, on_failure="failed", on_retry_exhausted="exhausted")


def work(job: str, tenant: str = "") -> None:
    message = CurrentMessage.get_current_message()
    assert message
    handle(job, message.options.get("retries", 0) + 1)


for kind in "charge", "mail":
    dramatiq.actor(actor_name=kind, **OPTIONS)(work)


@dramatiq.actor
def report(text: str) -> None:
    note(text)


@dramatiq.actor
def failed(message: dict[str, Any], error: object) -> None:
    note(f"failed:{message['args'][0]}")


@dramatiq.actor
def exhausted(message: dict[str, Any], counts: object) -> None:
    note(f"exhausted:{message['args'][0]}")


def await_result(name: str, message: Any) -> None:
    try:
        while True:
            with contextlib.suppress(ResultTimeout):  # Redis's client does not block for long.
                message.get_result(block=True, timeout=1000)
                return note(f"success:{name}")
    except ResultFailure:
        note(f"failure:{name}")


def send(jobs: list[str], canvas: str = "", priority: int | None = None) -> None:
    messages = [broker.get_actor(job.split(".")[0]).message_with_options(
        args=(job,), kwargs={"tenant": job.split(".")[1]}, broker_priority=priority, pipe_ignore=True) for job in jobs]
    if not canvas:
        for message in messages:
            broker.enqueue(message)
        return
    callback = report.message_with_options(args=(f"callback:{jobs[0]}",), pipe_ignore=True)
    if canvas == "chord":
        group = dramatiq.group(messages)
        group.add_completion_callback(callback)
        group.run()
    else:
        dramatiq.pipeline([*messages, callback]).run()
        threading.Thread(target=await_result, args=(jobs[0], messages[-1])).start()
