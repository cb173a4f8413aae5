<?php

// src/ProtectedTransportFactory.php makes Symfony Messenger's AMQP transports hand failed messages back to TarryMQ.

namespace App;

use Symfony\Component\DependencyInjection\Attribute\AsTaggedItem;
use Symfony\Component\Messenger\Bridge\Amqp\Transport\{AmqpTransport, AmqpTransportFactory, Connection};
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Transport\Serialization\SerializerInterface;
use Symfony\Component\Messenger\Transport\TransportInterface;

#[AsTaggedItem(priority: 10)] // Messenger asks this factory before its own.
final class ProtectedTransportFactory extends AmqpTransportFactory
{
    public function createTransport(
        #[\SensitiveParameter] string $dsn,
        array $options,
        SerializerInterface $serializer
    ): TransportInterface {
        unset($options['transport_name']);

        return new class (Connection::fromDsn($dsn, $options), $serializer) extends AmqpTransport {
            public function __construct(private Connection $amqp, SerializerInterface $serializer)
            {
                parent::__construct($amqp, $serializer);
            }

            public function send(Envelope $envelope): Envelope
            {
                $delivery = $envelope->last(ProtectedDelivery::class);
                $brokerRetries = $delivery?->failure?->willRetry() && !$delivery->needsCopy();
                return $brokerRetries ? $envelope : parent::send($envelope);
            }

            // Newer versions of Messenger acknowledge a message that they retry, and older ones reject it.
            public function ack(Envelope $envelope): void
            {
                $envelope->last(ProtectedDelivery::class)?->failure ? $this->reject($envelope) : parent::ack($envelope);
            }

            public function reject(Envelope $envelope): void
            {
                $delivery = $envelope->last(ProtectedDelivery::class);
                if ($delivery?->needsCopy()) {
                    parent::ack($envelope);
                    return;
                }
                try {
                    if ($delivery?->failure && !$delivery->report($this->amqp->channel()->getConnection())) {
                        return; // After a reconnect, its delivery tag may belong to another message.
                    }
                } catch (\AMQPException) {
                    // Messenger meets the broken connection below, and deals with it as usual.
                }
                parent::reject($envelope); // The broker ignores this after a report, but Messenger keeps a count.
            }
        };
    }
}
