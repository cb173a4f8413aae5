<?php

// src/ProtectedDelivery.php is the stamp of a message from a protected queue, and reports its failure to TarryMQ.

namespace App;

use Symfony\Component\Messenger\Event\WorkerMessageFailedEvent;
use Symfony\Component\Messenger\Exception\{RecoverableExceptionInterface, WrappedExceptionsInterface};
use Symfony\Component\Messenger\Stamp\{ErrorDetailsStamp, HandledStamp, NonSendableStampInterface};

final class ProtectedDelivery implements NonSendableStampInterface
{
    public ?WorkerMessageFailedEvent $failure = null;

    public function __construct(private string $receipt, public bool $isLast, private int $handledBefore)
    {
    }

    // Only a copy can go on after the last attempt, or remember that a further handler has succeeded.
    public function needsCopy(): bool
    {
        return $this->failure?->willRetry()
            && ($this->isLast || count($this->failure->getEnvelope()->all(HandledStamp::class)) > $this->handledBefore);
    }

    // Returns false if the broker had already taken the message back.
    public function report(\AMQPConnection $connection): bool
    {
        // Messenger counts the confirms of its own channel, so the report needs another.
        $channel = new \AMQPChannel($connection);
        $channel->confirmSelect();
        $isStale = false;
        $channel->setConfirmCallback(fn () => false, function () use (&$isStale): bool {
            $isStale = true;
            return false;
        });
        $exchange = new \AMQPExchange($channel);
        $exchange->setName('amq.retry');
        $exchange->publish('', $this->receipt, \AMQP_NOPARAM, ['headers' => [
            'x-retry-error' => $this->error(),
            ...($this->failure->willRetry() ? $this->delay() : ['x-retry-permanent' => true]),
        ]]);
        $channel->waitForConfirm(60);
        $channel->close();
        return !$isStale;
    }

    private function error(): string
    {
        $details = $this->failure->getEnvelope()->last(ErrorDetailsStamp::class);
        $text = $details?->getFlattenException()?->getAsString() ?? (string) $this->failure->getThrowable();
        // Headers must fit into one frame.
        return mb_scrub(strlen($text) > 24000 ? substr_replace($text, ' ... ', 12000, -12000) : $text, 'UTF-8');
    }

    // From Symfony 7.2 on, a recoverable exception can name its delay. Messenger takes the shortest.
    private function delay(): array
    {
        $thrown = $this->failure->getThrowable();
        $delays = [];
        foreach ($thrown instanceof WrappedExceptionsInterface ? $thrown->getWrappedExceptions() : [$thrown] as $one) {
            if ($one instanceof RecoverableExceptionInterface && method_exists($one, 'getRetryDelay')) {
                $delays[] = $one->getRetryDelay() ?? -1;
            }
        }
        $delays = array_filter($delays, fn (int $delay) => $delay >= 0);
        return $delays ? ['x-retry-delay' => min($delays)] : [];
    }
}
