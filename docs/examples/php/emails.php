<?php

// Publishes five email jobs to TarryMQ, cancels one, and works on the others.
//
// Set up the queue once:  tarrymqctl protect '^emails$' --job-due-by header:eta --job-id-by message-id

declare(strict_types=1);

use PhpAmqpLib\Channel\AMQPChannel;
use PhpAmqpLib\Connection\AMQPStreamConnection;
use PhpAmqpLib\Message\AMQPMessage;
use PhpAmqpLib\Wire\AMQPTable;

require __DIR__ . '/vendor/autoload.php';

const QUEUE = 'emails';

// php-amqplib does not take a URL, so this function takes it apart.
function connect(string $url): AMQPStreamConnection
{
    $parts = parse_url($url);
    if (($parts['scheme'] ?? '') !== 'amqp') {
        throw new InvalidArgumentException('this example takes only amqp:// URLs');
    }
    return new AMQPStreamConnection(
        $parts['host'],
        $parts['port'] ?? 5672,
        rawurldecode($parts['user'] ?? 'guest'),
        rawurldecode($parts['pass'] ?? 'guest'),
        rawurldecode(substr($parts['path'] ?? '', 1)) ?: '/',
    );
}

// The publisher.

// Publishes a message on a channel in confirm mode, and waits until the broker has stored it.
// Throws if the broker refuses the message, and returns false if no queue took it.
function send(AMQPChannel $channel, string $exchange, AMQPMessage $message): bool
{
    $routed = true;
    $channel->set_return_listener(function () use (&$routed): void {
        $routed = false;
    });
    $channel->set_nack_handler(fn () => throw new RuntimeException('the broker refused the message (nack)'));
    $channel->basic_publish($message, $exchange, QUEUE, mandatory: true);
    $channel->wait_for_pending_acks_returns(timeout: 30);
    return $routed;
}

function publish(AMQPChannel $channel, string $id, string $to, int $delaySeconds = 0): void
{
    // The header eta is the time at which the job is due, in milliseconds since 1970.
    $headers = $delaySeconds ? ['eta' => (int) ((microtime(true) + $delaySeconds) * 1000)] : [];
    $message = new AMQPMessage(json_encode(['to' => $to], JSON_THROW_ON_ERROR), [
        'message_id' => $id,
        'application_headers' => new AMQPTable($headers),
        'content_type' => 'application/json',
        'delivery_mode' => AMQPMessage::DELIVERY_MODE_PERSISTENT,
    ]);
    if (!send($channel, '', $message)) {
        throw new RuntimeException("no queue took $id");
    }
    echo $delaySeconds ? "$id: planned\n" : "$id: published\n";
}

function cancel(AMQPChannel $channel, string $id): void
{
    $request = new AMQPMessage('', ['application_headers' => new AMQPTable(['x-retry-cancel' => $id])]);
    // The broker returns the request if the queue has no such job, or if a worker already has it.
    echo send($channel, 'amq.retry', $request) ? "$id: cancelled\n" : "$id: too late to cancel\n";
}

// The worker.

// The job can never succeed, so a retry would not help.
final class BadInput extends Exception
{
}

// Put your own work here. A job can be delivered twice, so the work should be safe to repeat.
function sendEmail(string $body, int $attempt): void
{
    try {
        $to = json_decode($body, true, flags: JSON_THROW_ON_ERROR)['to'] ?? null;
    } catch (JsonException $error) {
        throw new BadInput("cannot read the job: {$error->getMessage()}");
    }
    if (!is_string($to) || !str_contains($to, '@')) {
        throw new BadInput('not an email address: ' . json_encode($to));
    }
    if ($to === 'bob@example.com' && $attempt === 1) { // This simulates a temporary failure.
        throw new RuntimeException('the mail server is busy');
    }
}

function headers(AMQPMessage $delivery): array
{
    return $delivery->has('application_headers') ? $delivery->get('application_headers')->getNativeData() : [];
}

// Reports a failure with its error text. The report names the delivery by its receipt, and takes the place of a reject.
function fail(AMQPMessage $delivery, string $error, bool $permanent): void
{
    $receipt = headers($delivery)['x-tarry-receipt'] ?? null;
    if ($receipt === null) { // The queue is not protected.
        $delivery->reject(requeue: !$permanent);
        return;
    }
    // Headers must fit into one frame, so a long text loses its middle.
    $text = strlen($error) > 24000 ? substr_replace($error, ' ... ', 12000, -12000) : $error;
    $headers = new AMQPTable(['x-retry-error' => mb_scrub($text, 'UTF-8'), 'x-retry-permanent' => $permanent]);
    $report = new AMQPMessage('', ['application_headers' => $headers]);
    $delivery->getChannel()->basic_publish($report, 'amq.retry', $receipt);
}

// Works on one delivery. Returns false if the job will be retried.
function handle(AMQPMessage $delivery): bool
{
    $id = $delivery->has('message_id') ? $delivery->get('message_id') : '';
    $headers = headers($delivery);
    $attempt = ($headers['x-delivery-count'] ?? 0) + 1;
    if (isset($headers['x-last-error'])) {
        echo "$id: attempt $attempt, last error: {$headers['x-last-error']}\n";
    }
    try {
        sendEmail($delivery->getBody(), $attempt);
    } catch (BadInput $error) { // The job goes to the dead-letter queue at once.
        fail($delivery, $error->getMessage(), permanent: true);
        echo "$id: gave up: {$error->getMessage()}\n";
        return true;
    } catch (Throwable $error) { // The broker delivers the job again after a delay.
        $text = $error::class . ': ' . $error->getMessage();
        fail($delivery, $text, permanent: false);
        echo "$id: failed: $text\n";
        return false;
    }
    $delivery->ack(); // Acknowledge only after the work is done.
    echo "$id: sent\n";
    return true;
}

// Returns when this many jobs have ended. A real worker would not count, and would keep running.
function work(AMQPChannel $channel, int $jobs): void
{
    $channel->basic_qos(0, 10, false);
    $channel->basic_consume(QUEUE, callback: function (AMQPMessage $delivery) use (&$jobs): void {
        if (handle($delivery)) {
            $jobs--;
        }
    });
    while ($jobs > 0) {
        $channel->wait();
    }
}

$connection = connect(getenv('AMQP_URL') ?: 'amqp://guest:guest@localhost:5672');
$channel = $connection->channel();
$channel->queue_declare(QUEUE, durable: true, auto_delete: false);
$channel->confirm_select();

publish($channel, 'welcome-ada', 'ada@example.com');
publish($channel, 'welcome-bob', 'bob@example.com');
publish($channel, 'welcome-eve', 'eve');
publish($channel, 'reminder-ada', 'ada@example.com', delaySeconds: 3);
publish($channel, 'reminder-bob', 'bob@example.com', delaySeconds: 2);
cancel($channel, 'reminder-bob');

work($connection->channel(), jobs: 4);
$connection->close();
