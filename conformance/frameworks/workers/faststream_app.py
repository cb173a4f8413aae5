"""An ordinary FastStream application."""
import asyncio
import os

from faststream import FastStream
from faststream.rabbit import Channel, RabbitBroker, RabbitMessage, RabbitQueue
from shop import ARGUMENTS, handle_async
from tarrymq_faststream import ErrorReports  # noqa: F401

url = os.environ["AMQP_URL"]
broker = RabbitBroker(url, default_channel=Channel(prefetch_count=10))  # printed[0]


@broker.subscriber(RabbitQueue("orders", arguments=ARGUMENTS))  # type: ignore[call-overload]
async def work(body: bytes, message: RabbitMessage) -> None:
    await handle_async(body.decode(), message.headers)


pass  # printed[1]
asyncio.run(FastStream(broker).run())
