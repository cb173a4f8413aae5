"""An ordinary Dramatiq application. An actor cannot read the broker's headers, so it reports each call as the first."""
import os

import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker
from shop import ARGUMENTS, handle

broker = RabbitmqBroker(url=os.environ["AMQP_URL"], confirm_delivery=True, max_priority=ARGUMENTS.get("x-max-priority"))
dramatiq.set_broker(broker)


@dramatiq.actor(max_retries=int(os.environ["RETRIES"]), min_backoff=50, max_backoff=50)  # printed[0]
def charge(job: str, tenant: str) -> None:
    handle(job, 1)


@dramatiq.actor(max_retries=int(os.environ["RETRIES"]), min_backoff=50, max_backoff=50)  # printed[0]
def mail(job: str, tenant: str) -> None:
    handle(job, 1)


def send(jobs: list[str], priority: int | None = None) -> None:
    for job in jobs:
        kind, tenant, _ = job.split(".")
        broker.get_actor(kind).send_with_options(args=(job,), kwargs={"tenant": tenant}, broker_priority=priority)
