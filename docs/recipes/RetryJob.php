<?php

// app/RetryJob.php hands the failures of Laravel's jobs to TarryMQ, with their errors, if their queue is protected.

namespace App;

use Illuminate\Queue\TimeoutExceededException;
use PhpAmqpLib\Message\AMQPMessage;
use PhpAmqpLib\Wire\AMQPTable;
use Throwable;
use VladimirYuldashev\LaravelQueueRabbitMQ\Queue\Jobs\RabbitMQJob;

class RetryJob extends RabbitMQJob
{
    private ?Throwable $error = null;

    public function attempts(): int
    {
        return parent::attempts() + ($this->receipt() ? (int) $this->header('x-delivery-count') : 0);
    }

    // The rule's limit takes the place of the worker's --tries. A job's own $tries still holds.
    public function maxTries()
    {
        return parent::maxTries() ?? ($this->receipt() ? 0 : null);
    }

    public function fire(): void
    {
        try {
            parent::fire();
        } catch (Throwable $error) {
            if ($this->header('x-tarry-last-attempt')) {
                $this->fail($error);
            }
            throw $this->error = $error;
        }
    }

    // Laravel asks this after a timeout, and then ends the worker.
    public function shouldFailOnTimeout(): bool
    {
        if ($this->header('x-tarry-last-attempt') || parent::shouldFailOnTimeout()) {
            return true;
        }
        if ($this->receipt()) {
            $this->error = TimeoutExceededException::forJob($this);
            $this->release();
        }
        return false;
    }

    public function release($delay = 0): void
    {
        if (!$this->receipt() || !$this->error) { // A wait for a lock is no failure.
            parent::release($delay);
            return;
        }
        $this->report($delay ? ['x-retry-delay' => 1000 * $delay] : []);
        $this->released = true;
    }

    public function fail($e = null): void
    {
        $this->error = $e;
        parent::fail($e);
    }

    public function markAsFailed(): void
    {
        if (!$this->receipt()) {
            parent::markAsFailed();
            return;
        }
        $this->report(['x-retry-permanent' => true]);
        $this->failed = true;
    }

    private function report(array $headers): void
    {
        if ($this->failed || $this->isDeletedOrReleased()) {
            return;
        }
        $text = (string) ($this->error ?? 'The job called fail().');
        $text = strlen($text) > 24000 ? substr_replace($text, ' ... ', 12000, -12000) : $text; // It must fit a frame.
        $headers['x-retry-error'] = mb_scrub($text, 'UTF-8');
        $report = new AMQPMessage('', ['application_headers' => new AMQPTable($headers)]);
        $this->rabbitmq->getChannel()->basic_publish($report, 'amq.retry', $this->receipt());
    }

    private function receipt(): ?string
    {
        return $this->header('x-tarry-receipt');
    }

    private function header(string $name): mixed
    {
        return $this->getRabbitMQMessageHeaders()[$name] ?? null;
    }
}
