# tarrymq_pika.py rejects a failed job, and tells TarryMQ its error.
import traceback
from contextlib import suppress
from typing import Any

from pika import BasicProperties
from pika.exceptions import NackError
from pika.spec import Basic


def report_failure(channel: Any, method: Basic.Deliver, properties: BasicProperties, error: BaseException,
                   *, permanent: bool = False, delay_ms: int | None = None) -> None:
    """Call it in place of basic_nack, in a thread that may use the channel. `permanent` gives the job up."""
    receipt = (properties.headers or {}).get("x-tarry-receipt")
    if not receipt:  # The queue is not protected.
        channel.basic_reject(method.delivery_tag, requeue=not permanent)
        return
    headers: dict[str, Any] = {"x-retry-error": error_text(error), "x-retry-permanent": permanent}
    if delay_ms is not None:
        headers["x-retry-delay"] = delay_ms
    with suppress(NackError):  # On a confirm channel, this says that the broker has already taken the job back.
        channel.basic_publish("amq.retry", receipt, b"", BasicProperties(headers=headers))


def error_text(error: BaseException) -> str:
    """Returns the traceback as valid text that fits into a frame."""
    text = "".join(traceback.format_exception(error)).encode(errors="backslashreplace")
    if len(text) > 30_000:
        text = text[:14_000] + b"\n...\n" + text[-14_000:]
    return text.decode(errors="ignore")
