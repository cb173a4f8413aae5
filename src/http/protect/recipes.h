#pragma once

#include <string_view>

// The code that `protect` prints for the workers of a framework. It is the same as in
// docs/frameworks, with {limit} for the rule's delivery limit and {attempts} for one more.
namespace tarry::http::recipes {

inline constexpr std::string_view kCelery =
    R"code(import traceback
import amqp
from celery.exceptions import Reject, TaskPredicate, TimeLimitExceeded, WorkerLostError
from celery.worker.request import Request

def is_last(request):
    return request.get("x-delivery-count", 0) >= {limit}  # the rule's limit

class ProtectedRequest(Request):
    error = "The task has exceeded its time limit"

    def on_timeout(self, soft, timeout):
        if soft or is_last(self.request_dict):
            super().on_timeout(soft, timeout)

    def on_failure(self, info, *args, **kwargs):
        self.error = str(info.type is Reject and info.exception.reason or info.traceback)
        if info.type in (TimeLimitExceeded, WorkerLostError) and not is_last(self.request_dict):
            info.exception = Reject(self.error, requeue=True)
        super().on_failure(info, *args, **kwargs)

    def reject(self, requeue=False):
        word = amqp.Message("", application_headers={
            "x-retry-error": self.error[-30000:],
            "x-retry-permanent": not requeue or is_last(self.request_dict)})
        self.message.reject = lambda requeue: amqp.Channel.basic_publish(
            self.message.channel, word, "amq.retry", str(self.message.delivery_tag))
        super().reject(requeue)

class ProtectedTask(app.Task):
    Request = ProtectedRequest

    def __call__(self, *args, **kwargs):
        try:
            return super().__call__(*args, **kwargs)
        except Exception as error:
            in_worker = not self.request.called_directly and not self.request.is_eager
            expected = isinstance(error, (TaskPredicate, *self.throws))
            if in_worker and not expected and not is_last(self.request):
                raise Reject(traceback.format_exc(), requeue=True)  # Celery records no failure.
            raise

app.Task = ProtectedTask
app.conf.task_acks_late = True
app.conf.task_acks_on_failure_or_timeout = False)code";

inline constexpr std::string_view kDramatiq =
    R"code(import traceback, types
import pika
from dramatiq.brokers.rabbitmq import _RabbitmqConsumer
from dramatiq.middleware import Retries

LIMIT = {limit}  # the rule's limit

class ProtectedConsumer(_RabbitmqConsumer):
    def __init__(self, *args):
        super().__init__(*args)
        self.iterator = map(self.read_count, self.iterator)

    def read_count(self, delivery):
        self.count = (delivery[1] and delivery[1].headers or {}).get("x-delivery-count", 0)
        return delivery

    def __next__(self):
        if message := super().__next__():
            message.count, message.word = self.count, {}
        return message

    def ack(self, message):
        if not message.word:
            return super().ack(message)
        if message._tag in self.known_tags:
            self.known_tags.remove(message._tag)
            properties = pika.BasicProperties(headers=message.word)
            self.connection.add_callback_threadsafe(
                lambda: self.channel.basic_publish("amq.retry", str(message._tag), b"", properties))

    def nack(self, message):
        message.word["x-retry-permanent"] = True
        self.ack(message)

class ProtectedRetries(Retries):
    def before_process_message(self, broker, message):
        message.options["retries"] = message.count
        if message.count >= LIMIT:
            message.options["max_retries"] = LIMIT

    def after_process_message(self, broker, message, *, result=None, exception=None):
        if exception is not None:
            message.word["x-retry-error"] = traceback.format_exc()[-30000:]
            if isinstance(exception, dramatiq.Retry) and exception.delay:
                message.word["x-retry-delay"] = int(exception.delay)
            no_copy = types.SimpleNamespace(get_actor=broker.get_actor,
                                            enqueue=lambda message, delay: None)
            super().after_process_message(no_copy, message, exception=exception)
            if message.count >= LIMIT:
                message.fail()

type(broker).consumer_class = ProtectedConsumer
broker.middleware = [ProtectedRetries(max_retries=LIMIT, retry_when=one.retry_when)
                     if type(one) is Retries else one for one in broker.middleware])code";

inline constexpr std::string_view kLaravel =
    R"code(<?php  // app/RetryJob.php
namespace App;
use PhpAmqpLib\{Message\AMQPMessage, Wire\AMQPTable};
class RetryJob extends \VladimirYuldashev\LaravelQueueRabbitMQ\Queue\Jobs\RabbitMQJob {
    private ?\Throwable $error = null;
    private function retries(): int {
        return $this->getRabbitMQMessageHeaders()['x-delivery-count'] ?? 0;
    }
    private function isLast(): bool { return $this->retries() >= {limit}; }
    public function attempts(): int { return parent::attempts() + $this->retries(); }
    // Laravel asks this after a timeout, and then ends the worker.
    public function shouldFailOnTimeout() {
        if ($this->isLast() || parent::shouldFailOnTimeout()) return true;
        $this->error = \Illuminate\Queue\TimeoutExceededException::forJob($this);
        $this->release();
        return false;
    }
    public function fire() {
        try { parent::fire(); } catch (\Throwable $error) {
            if ($this->isLast()) $this->fail($error);
            throw $this->error = $error;
        }
    }
    public function release($delay = 0): void {
        if (!$this->error) { parent::release($delay); return; }  // A wait for a lock is no failure.
        $this->settle($delay ? ['x-retry-delay' => 1000 * $delay] : []);
        $this->released = true;
    }
    public function fail($error = null) { $this->error = $error; parent::fail($error); }
    public function markAsFailed(): void {
        $this->settle(['x-retry-permanent' => true]);
        $this->failed = true;
    }
    private function settle(array $headers): void {
        if ($this->failed || $this->isDeletedOrReleased()) return;
        $headers['x-retry-error'] = mb_strcut($this->error ?? 'The job called fail().', 0, 4000);
        $word = new AMQPMessage('', ['application_headers' => new AMQPTable($headers)]);
        $this->rabbitmq->getChannel()->basic_publish(
            $word, 'amq.retry', (string) $this->message->getDeliveryTag());
    }
}
'options' => ['queue' => ['job' => \App\RetryJob::class]],  // in config/queue.php's connection
php artisan queue:work rabbitmq --tries={attempts}  # or more)code";

inline constexpr std::string_view kNestjs =
    R"code(class ProtectedServer extends ServerRMQ {
  getHandlerByPattern(pattern) {
    const handler = super.getHandlerByPattern(pattern);
    return handler && (async (data, context) => {
      const [message, channel] = context.getArgs();
      const fail = () => channel.nack(message, false, !message.properties.replyTo);
      const complete = () => 'error' in message ? fail() : channel.ack(message);
      return this.transformToObservable(handler(data, context)).pipe(tap({complete, error: fail}));
    });
  }
}
const strategy = new ProtectedServer(
  {prefetchCount: 10, gracefulShutdown: true, ...options, noAck: false});
const app = await NestFactory.createMicroservice(AppModule, {strategy});
app.useGlobalInterceptors({intercept: (context, next) => next.handle().pipe(tap({error(error) {
  // An exception filter may swallow the error.
  context.switchToRpc().getContext().getMessage().error = error;
}}))});
process.once('SIGTERM', () => app.close());)code";

inline constexpr std::string_view kSpring =
    R"code(@Bean
ContainerCustomizer<SimpleMessageListenerContainer> keepDeadLetters() {
    var handler = new ConditionalRejectingErrorHandler();
    handler.setDiscardFatalsWithXDeath(false);
    return container -> container.setErrorHandler(handler);
})code";

inline constexpr std::string_view kSymfony =
    R"code(# config/packages/tarrymq.yaml
framework:
  messenger: {transports: {async: {retry_strategy: {max_retries: {limit}}}}}  # the rule's limit
services:
  messenger.middleware.reject_redelivered_message_middleware:
    '@messenger.middleware.failed_message_processing_middleware'
<?php // src/ProtectedTransportFactory.php
namespace App;

use Symfony\Component\EventDispatcher\EventSubscriberInterface;
use Symfony\Component\Messenger\Bridge\Amqp\Transport\AmqpReceivedStamp;
use Symfony\Component\Messenger\Bridge\Amqp\Transport\{AmqpTransport, Connection};
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Event\WorkerMessageReceivedEvent;
use Symfony\Component\Messenger\Stamp\{ErrorDetailsStamp, HandledStamp, RedeliveryStamp};
use Symfony\Component\Messenger\Transport\Serialization\SerializerInterface;
use Symfony\Component\Messenger\Transport\{TransportFactoryInterface, TransportInterface};

final class ProtectedTransportFactory implements TransportFactoryInterface, EventSubscriberInterface
{
    public static function getSubscribedEvents(): array
    {
        return [WorkerMessageReceivedEvent::class => ['addCount', 1000]];
    }

    public function addCount(WorkerMessageReceivedEvent $event): void
    {
        $envelope = $event->getEnvelope();
        $received = $envelope->last(AmqpReceivedStamp::class)?->getAmqpEnvelope();
        if ($count = (int) $received?->getHeader('x-delivery-count')) {
            $count += RedeliveryStamp::getRetryCountFromEnvelope($envelope);
            $event->addStamps(new RedeliveryStamp($count));
        }
    }

    public function supports(string $dsn, array $options): bool
    {
        return str_starts_with($dsn, 'protected+amqp');
    }

    public function createTransport(
        string $dsn, array $options, SerializerInterface $serializer): TransportInterface
    {
        unset($options['transport_name']);
        $connection = Connection::fromDsn(substr($dsn, strlen('protected+')), $options);
        $confirms = str_contains($dsn, 'confirm_timeout=') || isset($options['confirm_timeout']);

        return new class($connection, $serializer, $confirms) extends AmqpTransport {
            private string $retry = '';

            public function __construct(
                private Connection $amqp, SerializerInterface $serializer, private bool $confirms)
            {
                parent::__construct($amqp, $serializer);
            }

            public function send(Envelope $envelope): Envelope
            {
                $count = RedeliveryStamp::getRetryCountFromEnvelope($envelope);
                if ($count > 0 && $envelope->last(AmqpReceivedStamp::class)) {
                    // Only a copy can remember the handlers that have succeeded,
                    // or go on after the rule's limit.
                    $needsCopy = $envelope->last(HandledStamp::class) || $count > {limit};
                    $this->retry = $needsCopy ? 'copy' : 'broker';
                    if ('broker' === $this->retry) {
                        return $envelope;
                    }
                }
                return parent::send($envelope);
            }

            public function reject(Envelope $envelope): void
            {
                [$retry, $this->retry] = [$this->retry, ''];
                if ('copy' === $retry) {
                    $this->ack($envelope);
                    return;
                }
                $error = $envelope->last(ErrorDetailsStamp::class)
                    ?->getFlattenException()?->getAsString();
                $tag = $envelope->last(AmqpReceivedStamp::class)
                    ->getAmqpEnvelope()->getDeliveryTag();
                $exchange = new \AMQPExchange($this->amqp->channel());
                $exchange->setName('amq.retry');
                $exchange->publish('', (string) $tag, \AMQP_NOPARAM, ['headers' => [
                    'x-retry-error' => substr((string) $error, 0, 4000),
                    'x-retry-permanent' => '' === $retry]]);
                if ($this->confirms) {
                    $this->amqp->channel()->waitForConfirm(60);
                }
            }
        };
    }
})code";

}  // namespace tarry::http::recipes
