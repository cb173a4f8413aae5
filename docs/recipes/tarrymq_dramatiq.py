# tarrymq_dramatiq.py lets TarryMQ retry Dramatiq's failed messages, and tells it their errors.
import traceback
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

from dramatiq import Broker, Retry
from dramatiq.brokers.rabbitmq import RabbitmqBroker, _RabbitmqConsumer
from dramatiq.middleware import Retries
from pika import BasicProperties
from pika.exceptions import AMQPError


def use_tarrymq_retries(broker: Broker) -> None:
    setattr(RabbitmqBroker, "consumer_class", ProtectedConsumer)
    broker.middleware = [ProtectedRetries(one) if type(one) is Retries else one for one in broker.middleware]


class ProtectedConsumer(_RabbitmqConsumer):
    """Only this private class sees the headers of a delivery, and has its channel."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.iterator: Any = map(self.keep_headers, self.iterator)

    def keep_headers(self, delivery: Any) -> Any:
        self.headers = delivery[1] and delivery[1].headers or {}
        return delivery

    def __next__(self) -> Any:
        if message := super().__next__():
            message.consumer, message.headers, message.report = self, self.headers, {}
            message.receipt = self.headers.get("x-tarry-receipt")
        return message

    def ack(self, message: Any) -> None:
        if message.consumer is not self:  # After a reconnect, its tag belongs to another message.
            return
        if not message.report:
            return super().ack(message)
        self.known_tags.discard(message._tag)
        properties = BasicProperties(headers=message.report)
        with suppress(AMQPError):  # The connection is lost, so the broker has taken the message back.
            self.connection.add_callback_threadsafe(
                lambda: self.channel.basic_publish("amq.retry", message.receipt, b"", properties))

    def nack(self, message: Any) -> None:
        if message.receipt:
            message.report["x-retry-permanent"] = True
            if message._exception:  # An unknown actor, for example, reaches no middleware.
                message.report.setdefault("x-retry-error", error_text(message._exception))
            self.ack(message)
        elif message.consumer is self:
            super().nack(message)


class ProtectedRetries(Retries):
    """Decides as Dramatiq does whether a failure is the last, but publishes no copy of the message."""

    def __init__(self, original: Retries) -> None:
        super().__init__(max_retries=None, retry_when=original.retry_when)  # type: ignore[arg-type]
        self.original = original

    def before_process_message(self, broker: Broker, message: Any) -> None:
        if getattr(message, "receipt", None):
            message.options["retries"] = message.headers.get("x-delivery-count", 0)

    def after_process_message(self, broker: Broker, message: Any, *, result: Any = None,
                              exception: BaseException | None = None) -> None:
        if exception is None or not getattr(message, "receipt", None):  # An unprotected queue gives no receipt.
            return self.original.after_process_message(broker, message, result=result, exception=exception)
        message.report["x-retry-error"] = error_text(exception)
        if isinstance(exception, Retry) and exception.delay is not None:
            message.report["x-retry-delay"] = int(exception.delay)
        if message.headers.get("x-tarry-last-attempt"):
            message.options["max_retries"] = message.options["retries"]
            message.fail()
        no_copy = SimpleNamespace(get_actor=broker.get_actor, enqueue=lambda message, delay: None)
        super().after_process_message(no_copy, message, exception=exception)


def error_text(error: BaseException) -> str:
    """Returns the traceback as valid text that fits into a frame."""
    text = "".join(traceback.format_exception(error)).encode(errors="backslashreplace")
    if len(text) > 30_000:
        text = text[:14_000] + b"\n...\n" + text[-14_000:]
    return text.decode(errors="ignore")
