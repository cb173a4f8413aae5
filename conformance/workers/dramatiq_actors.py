"""An ordinary Dramatiq application. An actor cannot read the broker's headers, so it reports each call as the first."""
import os

import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker
from shop import handle

dramatiq.set_broker(RabbitmqBroker(url=os.environ["AMQP_URL"]))


@dramatiq.actor(max_retries=0)
def charge(job: str, tenant: str) -> None:
    handle(job, 1)


@dramatiq.actor(max_retries=0)
def mail(job: str, tenant: str) -> None:
    handle(job, 1)
