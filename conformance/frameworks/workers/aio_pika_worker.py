"""An ordinary aio-pika worker. After SIGTERM it closes its connection, and abandons its jobs."""
import asyncio
import os
import signal

import aio_pika
from shop import ARGUMENTS, handle_async
from tarrymq_aio_pika import report_errors  # noqa: F401


async def work(message: aio_pika.abc.AbstractIncomingMessage) -> None:
    async with message.process():  # printed[1]
        await handle_async(message.body.decode(), message.headers)


async def main() -> None:
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    async with await aio_pika.connect_robust(os.environ["AMQP_URL"]) as connection:
        channel = await connection.channel()
        await channel.set_qos(prefetch_count=10)  # printed[0]
        queue = await channel.declare_queue("orders", durable=True, arguments=ARGUMENTS)
        await queue.consume(work)
        await stopping.wait()


asyncio.run(main())
