<?php
// An ordinary Symfony application. "send JOB..." dispatches jobs, and other arguments go to Symfony's console.
namespace App;

require_once 'Symfony/Bundle/FrameworkBundle/autoload.php';
require_once 'Symfony/Component/Console/autoload.php';
require_once 'Symfony/Component/Messenger/autoload.php';
require_once 'Symfony/Component/Messenger/Bridge/Amqp/autoload.php';
require_once 'Symfony/Component/Yaml/autoload.php';

use Symfony\Bundle\FrameworkBundle\Console\Application;
use Symfony\Bundle\FrameworkBundle\FrameworkBundle;
use Symfony\Bundle\FrameworkBundle\Kernel\MicroKernelTrait;
use Symfony\Component\DependencyInjection\Loader\Configurator\ContainerConfigurator;
use Symfony\Component\EventDispatcher\EventSubscriberInterface;
use Symfony\Component\HttpKernel\Kernel;
use Symfony\Component\Messenger\Attribute\AsMessageHandler;
use Symfony\Component\Messenger\Bridge\Amqp\Transport\AmqpStamp;
use Symfony\Component\Messenger\Event\WorkerMessageFailedEvent;
use Symfony\Component\Messenger\Event\WorkerMessageReceivedEvent;
use Symfony\Component\Messenger\Exception\RecoverableMessageHandlingException;
use Symfony\Component\Messenger\Exception\UnrecoverableMessageHandlingException;
use Symfony\Component\Messenger\Stamp\RedeliveryStamp;

if (Kernel::MAJOR_VERSION > 5) {
    require_once 'Composer/InstalledVersions.php';
}
spl_autoload_register(function (string $class): void {
    if (is_file($file = __DIR__.'/'.str_replace('App\\', 'src/', $class).'.php')) {
        require $file;
    }
});

// Calls the bank, which the test plays (support/framework_rig.py).
function call(string $job, int $attempt): string
{
    $bank = fsockopen('127.0.0.1', (int) getenv('BANK_PORT'));
    stream_set_timeout($bank, 3600);
    fwrite($bank, getenv('WORKER')." $job $attempt\n");
    return stream_get_contents($bank);
}

abstract class Order
{
    public function __construct(public string $job) {}
}

final class Charge extends Order {}

final class Mail extends Order {}

final class Parcel extends Order {}

// A parcel has this second handler.
#[AsMessageHandler]
final class Tracker
{
    public function __invoke(Parcel $parcel): void
    {
        call("tracked:$parcel->job", 0);
    }
}

#[AsMessageHandler]
final class OrderHandler implements EventSubscriberInterface
{
    private int $attempt;

    public static function getSubscribedEvents(): array
    {
        return [WorkerMessageReceivedEvent::class => 'onReceived', WorkerMessageFailedEvent::class => 'onFailed'];
    }

    public function onReceived(WorkerMessageReceivedEvent $event): void
    {
        $this->attempt = RedeliveryStamp::getRetryCountFromEnvelope($event->getEnvelope()) + 1;
    }

    public function onFailed(WorkerMessageFailedEvent $event): void
    {
        if (getenv('ERROR_LISTENER') && !$event->willRetry()) {
            call('errback:'.$event->getEnvelope()->getMessage()->job, 0);
        }
    }

    public function __invoke(Order $order): void
    {
        match ($answer = call($order->job, $this->attempt)) {
            'ok' => null,
            'unrecoverable' => throw new UnrecoverableMessageHandlingException('there is no such account'),
            'recoverable' => throw new RecoverableMessageHandlingException('the bank is busy'),
            'later' => throw new RecoverableMessageHandlingException('the bank is closed', retryDelay: 3_600_000),
            default => throw new \RuntimeException('the bank does not answer: '.str_replace('HALF', "\xf0\x9f", $answer)),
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
                'retry_strategy' => ['max_retries' => (int) getenv('RETRIES'), 'delay' => 50, 'multiplier' => 1],
            ]],
            'routing' => [Order::class => 'async'],
        ]]);
        if ($failed = getenv('FAILURE_TRANSPORT')) {
            $container->extension('framework', ['messenger' => [
                'failure_transport' => $failed,
                'transports' => [$failed => "%env(AMQP_URL)%/$failed"],
            ]]);
        }
        $container->import(__DIR__.'/tarrymq.yaml', ignoreErrors: 'not_found');
        $services = $container->services()->defaults()->autowire()->autoconfigure();
        $services->set(OrderHandler::class)->set(Tracker::class);
        if (is_dir(__DIR__.'/src')) {
            $services->load('App\\', __DIR__.'/src/');
        }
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
    $message = new (__NAMESPACE__.'\\'.ucfirst($kind))($job);
    if ($priority = (int) getenv('PRIORITY')) {
        $bus->dispatch($message, [new AmqpStamp(attributes: ['priority' => $priority, 'headers' => ['type' => Mail::class]])]);
        continue;
    }
    $bus->dispatch($message, [new AmqpStamp(attributes: ['headers' => ['type' => $message::class, 'tenant' => $tenant]])]);
}
