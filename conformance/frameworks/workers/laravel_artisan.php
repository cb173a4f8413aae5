<?php
// An ordinary Laravel application. "send" dispatches jobs, and the other commands are those of Laravel and the driver.
namespace App;

require getenv('COMPOSER_PROJECT').'/vendor/autoload.php';
spl_autoload_register(fn ($class) => $class === RetryJob::class && require __DIR__.'/RetryJob.php');

use Illuminate\Bus\Batchable;
use Illuminate\Cache\RateLimiting\Limit;
use Illuminate\Console\Command;
use Illuminate\Contracts\Queue\{ShouldBeUnique, ShouldQueue};
use Illuminate\Foundation\Application;
use Illuminate\Foundation\Queue\Queueable;
use Illuminate\Queue\Middleware\{RateLimited, WithoutOverlapping};
use Illuminate\Support\Facades\{Bus, Queue, RateLimiter};
use Symfony\Component\Console\Input\ArgvInput;
use VladimirYuldashev\LaravelQueueRabbitMQ\LaravelQueueRabbitMQServiceProvider;

// Calls the bank, which the test plays (support/framework_rig.py).
function bank(string $job, int $attempt = 0): string
{
    $bank = fsockopen('127.0.0.1', (int) getenv('BANK_PORT'));
    stream_set_timeout($bank, 3600);
    fwrite($bank, getenv('WORKER')." $job $attempt\n");
    return stream_get_contents($bank);
}

abstract class Order implements ShouldQueue
{
    use Batchable, Queueable;

    public ?int $tries = null;
    public ?int $backoff = null;
    public int $timeout = 3600;
    public int $priority = 0;

    public function __construct(public string $name) {}

    public function handle(): void
    {
        if ($this->batch()?->cancelled()) return;
        match ($answer = bank($this->name, $this->attempts())) {
            'ok' => null,
            'release' => $this->release(),
            'fail' => $this->fail(),
            'hang' => sleep(3600),
            default => throw new \RuntimeException('the bank does not answer: '.str_replace('HALF', "\xf0\x9f", $answer)),
        };
    }
}

class Charge extends Order {}

class Mail extends Order {}

class Refund extends Order
{
    public function failed(?\Throwable $error): void
    {
        bank("failed:$this->name");
    }
}

class Report extends Refund implements ShouldBeUnique {}

class Booking extends Refund
{
    public function middleware(): array
    {
        return [(new WithoutOverlapping('ledger'))->releaseAfter(1)];
    }
}

class Text extends Refund
{
    public function middleware(): array
    {
        return [new RateLimited('texts')];
    }
}

class Send extends Command
{
    protected $signature = 'send {options} {jobs*}';

    public function handle(): void
    {
        $options = json_decode($this->argument('options'), true);
        $jobs = array_map(function ($name) use ($options) {
            $job = new ('App\\'.ucfirst(strtok($name, '.')))($name);
            foreach ($options as $key => $value) {
                if (property_exists($job, $key)) $job->$key = $value;
            }
            return $job;
        }, $this->argument('jobs'));
        $first = $jobs[0]->name;
        Queue::createPayloadUsing(fn () => ['tenant' => explode('.', $first)[1]]);
        Queue::connection()->getChannel()->tx_select();  // The driver asks for no confirms.
        match ($options['together'] ?? null) {
            'batch' => Bus::batch($jobs)
                ->allowFailures($options['allow_failures'] ?? false)
                ->then(static fn () => bank("then:$first"))
                ->catch(static fn () => bank("catch:$first"))
                ->finally(static fn () => bank("finally:$first"))
                ->dispatch(),
            'chain' => Bus::chain($jobs)->catch(static fn () => bank("catch:$first"))->dispatch(),
            null => array_walk($jobs, fn ($job) => dispatch($job)),
        };
        Queue::connection()->getChannel()->tx_commit();
    }
}

function configure(): void
{
    $url = parse_url(getenv('AMQP_URL'));
    config([
        'cache.default' => 'file',
        'logging.default' => 'stderr',
        'database.connections.sqlite.transaction_mode' => 'IMMEDIATE',
        'database.connections.sqlite.synchronous' => 'OFF',
        'queue.default' => 'rabbitmq',
        'queue.connections.rabbitmq' => [
            'driver' => 'rabbitmq',
            'queue' => 'default',
            'hosts' => [['host' => $url['host'], 'port' => $url['port'], 'user' => $url['user'], 'password' => $url['pass']]],
            'options' => [],  // printed[0]
        ],
    ]);
}

exit(Application::configure(__DIR__)
    ->withProviders([LaravelQueueRabbitMQServiceProvider::class])
    ->withCommands([Send::class])
    ->withExceptions()
    ->registered(configure(...))
    ->booted(fn () => RateLimiter::for('texts', fn () => Limit::perSecond(3, 2)))
    ->create()
    ->handleCommand(new ArgvInput()));
