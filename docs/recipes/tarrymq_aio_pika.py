# tarrymq_aio_pika.py tells TarryMQ the error of each job that fails inside message.process().
import traceback
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from aio_pika.abc import AbstractIncomingMessage
from aio_pika.exceptions import AMQPError, ChannelInvalidStateError
from pamqp.commands import Basic


class GiveUp(Exception):
    """Raise it to make the job a dead letter at once."""


class RetryAfter(Exception):
    """Raise it to name the delay before the next attempt."""

    def __init__(self, delay_ms: int, reason: str = "") -> None:
        super().__init__(reason or f"retry after {delay_ms} ms")
        self.delay_ms = delay_ms


@asynccontextmanager
async def report_errors(message: AbstractIncomingMessage) -> AsyncIterator[None]:
    """Enter it after message.process(). The broker ignores the rejection that follows a report."""
    try:
        yield
    except Exception as error:
        await send_report(message, error)
        raise


async def send_report(message: AbstractIncomingMessage, error: Exception) -> None:
    receipt = message.headers.get("x-tarry-receipt")
    if not receipt or message.processed:  # The queue is not protected, or the job has settled its message.
        return
    headers: dict[str, Any] = {"x-retry-error": error_text(error), "x-retry-permanent": isinstance(error, GiveUp)}
    if isinstance(error, RetryAfter):
        headers["x-retry-delay"] = error.delay_ms
    # After each of these errors, the broker has already taken the job back.
    with suppress(AMQPError, ChannelInvalidStateError, OSError):
        await message.channel.basic_publish(
            b"", exchange="amq.retry", routing_key=str(receipt), properties=Basic.Properties(headers=headers))


def error_text(error: BaseException) -> str:
    """Returns the traceback as valid text that fits into a frame."""
    text = "".join(traceback.format_exception(error)).encode(errors="backslashreplace")
    if len(text) > 30_000:
        text = text[:14_000] + b"\n...\n" + text[-14_000:]
    return text.decode(errors="ignore")
