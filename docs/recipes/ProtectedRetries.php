<?php

// src/ProtectedRetries.php lets the rule of a protected queue decide how often Symfony Messenger retries a message.

namespace App;

use Symfony\Component\EventDispatcher\EventSubscriberInterface;
use Symfony\Component\Messenger\Bridge\Amqp\Transport\AmqpReceivedStamp;
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Event\{WorkerMessageFailedEvent, WorkerMessageReceivedEvent};
use Symfony\Component\Messenger\Middleware\{MiddlewareInterface, RejectRedeliveredMessageMiddleware, StackInterface};
use Symfony\Component\Messenger\Retry\MultiplierRetryStrategy;
use Symfony\Component\Messenger\Stamp\{HandledStamp, RedeliveryStamp};

final class ProtectedRetries extends MultiplierRetryStrategy implements EventSubscriberInterface, MiddlewareInterface
{
    public static function getSubscribedEvents(): array
    {
        return [
            WorkerMessageReceivedEvent::class => ['onReceived', 1000],
            WorkerMessageFailedEvent::class => ['onFailed', 1000],
        ];
    }

    public function onReceived(WorkerMessageReceivedEvent $event): void
    {
        $envelope = $event->getEnvelope();
        $headers = $envelope->last(AmqpReceivedStamp::class)?->getAmqpEnvelope()->getHeaders();
        if (!isset($headers['x-tarry-receipt'])) {
            return;
        }
        $event->addStamps(new ProtectedDelivery(
            $headers['x-tarry-receipt'],
            isLast: isset($headers['x-tarry-last-attempt']),
            handledBefore: count($envelope->all(HandledStamp::class)),
        ));
        if ($count = (int) ($headers['x-delivery-count'] ?? 0)) {
            $event->addStamps(new RedeliveryStamp($count + RedeliveryStamp::getRetryCountFromEnvelope($envelope)));
        }
    }

    public function onFailed(WorkerMessageFailedEvent $event): void
    {
        if ($delivery = $event->getEnvelope()->last(ProtectedDelivery::class)) {
            $delivery->failure = $event;
        }
    }

    public function isRetryable(Envelope $message, ?\Throwable $throwable = null): bool
    {
        $delivery = $message->last(ProtectedDelivery::class);
        return $delivery ? !$delivery->isLast : parent::isRetryable($message, $throwable);
    }

    // On a protected queue only a copy waits this long, so the delay does not grow with the broker's attempts.
    public function getWaitingTime(Envelope $message, ?\Throwable $throwable = null): int
    {
        $isProtected = $message->last(ProtectedDelivery::class);
        return parent::getWaitingTime($isProtected ? new Envelope($message->getMessage()) : $message, $throwable);
    }

    // Messenger refuses every redelivered message, which would include the broker's retries. It has no option for
    // that, so this takes the place of its middleware.
    public function handle(Envelope $envelope, StackInterface $stack): Envelope
    {
        return $envelope->last(ProtectedDelivery::class)
            ? $stack->next()->handle($envelope, $stack)
            : (new RejectRedeliveredMessageMiddleware())->handle($envelope, $stack);
    }
}
