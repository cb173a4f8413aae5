<?php
// An ordinary Symfony application. "send JOB..." dispatches jobs, and other arguments go to Symfony's console.
namespace App;

require_once 'Symfony/Bundle/FrameworkBundle/autoload.php';
require_once 'Symfony/Component/Messenger/autoload.php';

use Symfony\Bundle\FrameworkBundle\Console\Application;
use Symfony\Bundle\FrameworkBundle\FrameworkBundle;
use Symfony\Bundle\FrameworkBundle\Kernel\MicroKernelTrait;
use Symfony\Component\DependencyInjection\Loader\Configurator\ContainerConfigurator;
use Symfony\Component\EventDispatcher\EventSubscriberInterface;
use Symfony\Component\HttpKernel\Kernel;
use Symfony\Component\Messenger\Bridge\Amqp\Transport\AmqpReceivedStamp;
use Symfony\Component\Messenger\Bridge\Amqp\Transport\AmqpStamp;
use Symfony\Component\Messenger\Event\WorkerMessageReceivedEvent;
use Symfony\Component\Messenger\Exception\RecoverableMessageHandlingException;
use Symfony\Component\Messenger\Exception\UnrecoverableMessageHandlingException;
use Symfony\Component\Messenger\Handler\MessageHandlerInterface;

abstract class Order
{
    public function __construct(public string $job) {}
}

final class Charge extends Order {}

final class Mail extends Order {}

final class OrderHandler implements MessageHandlerInterface, EventSubscriberInterface
{
    private int $attempt;

    public static function getSubscribedEvents(): array
    {
        return [WorkerMessageReceivedEvent::class => 'onReceived'];
    }

    public function onReceived(WorkerMessageReceivedEvent $event): void
    {
        $envelope = $event->getEnvelope();
        $attempt = (int) $envelope->last(AmqpReceivedStamp::class)->getAmqpEnvelope()->getHeader('x-delivery-count') + 1;
        $this->attempt = $attempt;
    }

    // Calls the bank, which the test plays (support/framework_rig.py).
    public function __invoke(Order $order): void
    {
        $bank = fsockopen('127.0.0.1', (int) getenv('BANK_PORT'));
        stream_set_timeout($bank, 3600);
        fwrite($bank, getenv('WORKER')." $order->job $this->attempt\n");
        match (stream_get_contents($bank)) {
            'ok' => null,
            'unrecoverable' => throw new UnrecoverableMessageHandlingException('there is no such account'),
            'recoverable' => throw new RecoverableMessageHandlingException('the bank is busy'),
            default => throw new \RuntimeException('the bank does not answer'),
        };
    }
}

final class ShopKernel extends Kernel
{
    use MicroKernelTrait;

    public function registerBundles(): iterable
    {
        return [new FrameworkBundle()];
    }

    public function getProjectDir(): string
    {
        return __DIR__;
    }

    protected function configureContainer(ContainerConfigurator $container): void
    {
        $container->extension('framework', ['secret' => 'test', 'messenger' => [
            'transports' => ['async' => [
                'dsn' => '%env(AMQP_URL)%/messages?confirm_timeout=60',
                'options' => ['queues' => ['messages' => ['arguments' => getenv('PRIORITIES') ? ['x-max-priority' => 9] : []]]],
            ]],
            'routing' => [Order::class => 'async'],
        ]]);
        $container->import(__DIR__.'/tarrymq.yaml');
        $services = $container->services()->defaults()->autoconfigure();
        $services->set(OrderHandler::class);
    }
}

$kernel = new ShopKernel('prod', false);
if ('send' !== $argv[1]) {
    exit((new Application($kernel))->run());
}
$kernel->boot();
$bus = $kernel->getContainer()->get('messenger.default_bus');
foreach (\array_slice($argv, 2) as $job) {
    [$kind, $tenant] = explode('.', $job);
    $message = 'mail' === $kind ? new Mail($job) : new Charge($job);
    if ($priority = (int) getenv('PRIORITY')) {
        $bus->dispatch($message, [new AmqpStamp(attributes: ['priority' => $priority, 'headers' => ['type' => Mail::class]])]);
        continue;
    }
    $bus->dispatch($message, [new AmqpStamp(attributes: ['headers' => ['type' => $message::class, 'tenant' => $tenant]])]);
}
