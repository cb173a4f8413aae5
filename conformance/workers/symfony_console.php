<?php
// An ordinary Symfony application. framework_pages.py puts messenger.yaml and the class of docs/frameworks/symfony-messenger.md beside
// it. The handler appends "NAME ATTEMPT SECONDS" to the file $LEDGER for each call.
namespace App;

require_once 'Symfony/Bundle/FrameworkBundle/autoload.php';
require_once 'Symfony/Component/Messenger/autoload.php';
require_once __DIR__.'/RequeueTransportFactory.php';

use Symfony\Bundle\FrameworkBundle\Console\Application;
use Symfony\Bundle\FrameworkBundle\FrameworkBundle;
use Symfony\Bundle\FrameworkBundle\Kernel\MicroKernelTrait;
use Symfony\Component\DependencyInjection\Loader\Configurator\ContainerConfigurator;
use Symfony\Component\EventDispatcher\EventSubscriberInterface;
use Symfony\Component\HttpKernel\Kernel;
use Symfony\Component\Messenger\Bridge\Amqp\Transport\AmqpReceivedStamp;
use Symfony\Component\Messenger\Event\WorkerMessageReceivedEvent;
use Symfony\Component\Messenger\Exception\RecoverableMessageHandlingException;
use Symfony\Component\Messenger\Exception\UnrecoverableMessageHandlingException;
use Symfony\Component\Messenger\Handler\MessageHandlerInterface;

final class Order
{
    public string $name;
}

final class OrderHandler implements MessageHandlerInterface, EventSubscriberInterface
{
    private int $attempt;
    private bool $hasRecovered = false;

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

    public function __invoke(Order $order): void
    {
        $name = $order->name;
        file_put_contents(getenv('LEDGER'), sprintf("%s %d %.6F\n", $name, $this->attempt, hrtime(true) / 1e9), \FILE_APPEND);
        if (str_starts_with($name, 'hopeless') || ('flaky' === $name && $this->attempt < 3)) {
            throw new \RuntimeException('the bank does not answer');
        }
        if ('unrecoverable' === $name) {
            throw new UnrecoverableMessageHandlingException('there is no such account');
        }
        if ('recoverable' === $name && !$this->hasRecovered) {
            $this->hasRecovered = true;
            throw new RecoverableMessageHandlingException('the bank is busy');
        }
        while (str_starts_with($name, 'stuck') && 1 === $this->attempt) {
            sleep(60);
        }
    }
}

// A second handler for the same message, which always succeeds.
final class OrderAuditor implements MessageHandlerInterface
{
    public function __invoke(Order $order): void
    {
        file_put_contents(getenv('LEDGER'), "audit-{$order->name} 1 0\n", \FILE_APPEND);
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
        $container->extension('framework', ['secret' => 'test']);
        $container->import(__DIR__.'/messenger.yaml');
        $services = $container->services()->defaults()->autoconfigure();
        $services->set(OrderAuditor::class);
        $services->set(OrderHandler::class);
        $services->set(RequeueTransportFactory::class);
    }
}

// Symfony caches its container for each environment, so each configuration gets an environment of its own.
exit((new Application(new ShopKernel('c'.md5_file(__DIR__.'/messenger.yaml'), false)))->run());
