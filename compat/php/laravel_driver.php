<?php

/* One process of a Laravel application. compat/suites/framework-suite.ts has the protocol. */

declare(strict_types=1);

use Illuminate\Cache\RateLimiter;
use Illuminate\Config\Repository;
use Illuminate\Contracts\Queue\ShouldBeUnique;
use Illuminate\Contracts\Queue\ShouldQueue;
use Illuminate\Foundation\Application;
use Illuminate\Queue\Jobs\SyncJob;

require_once 'Illuminate/autoload.php';

final class Export implements ShouldQueue, ShouldBeUnique
{
    use Illuminate\Bus\Queueable;
    use Illuminate\Foundation\Bus\Dispatchable;

    public static int $runs = 0;

    public function __construct(public int $uniqueFor)
    {
    }

    public function handle(): void
    {
        self::$runs += 1;
    }
}

$app = new Application(__DIR__);
$app->instance('config', new Repository([
    'database' => ['redis' => [
        'client' => 'phpredis',
        'default' => ['host' => '127.0.0.1', 'port' => (int) $argv[1], 'database' => 0],
    ]],
    'cache' => ['default' => 'redis', 'stores' => ['redis' => ['driver' => 'redis']]],
    'queue' => ['default' => 'redis', 'connections' => [
        'redis' => ['driver' => 'redis', 'connection' => 'default', 'queue' => 'default'],
    ]],
]));
$app->register(Illuminate\Redis\RedisServiceProvider::class);
$app->register(Illuminate\Cache\CacheServiceProvider::class);
$app->register(Illuminate\Bus\BusServiceProvider::class);
$app->register(Illuminate\Queue\QueueServiceProvider::class);

/** The test carries each message to a worker, so that it can choose the machine and lose a job. */
function dispatchExport(Application $app, int $seconds): ?string
{
    Export::dispatch($seconds);
    $app['redis']->lpop('queues:default:notify');

    return $app['redis']->lpop('queues:default') ?: null;
}

function work(Application $app, string $message): bool
{
    $runs = Export::$runs;
    (new SyncJob($app, $message, 'redis', 'default'))->fire();

    return Export::$runs === $runs + 1;
}

/** Allows two wrong passwords in two seconds. */
function login(RateLimiter $limiter, bool $isCorrect): bool
{
    $key = 'user|192.0.2.1';
    if ($limiter->tooManyAttempts($key, 2)) {
        return false;
    }
    $isCorrect ? $limiter->clear($key) : $limiter->hit($key, 2);

    return true;
}

// By default, a read gives up after a minute, which would end an idle driver.
stream_set_timeout(STDIN, 86_400);
while (($line = fgets(STDIN)) !== false) {
    [$call, $argument] = json_decode($line) + [1 => null];
    echo json_encode(match ($call) {
        'ready' => true,
        'dispatch' => dispatchExport($app, $argument),
        'work' => work($app, $argument),
        'lock' => $app['cache']->lock('report', $argument)->get(),
        'unlock' => $app['cache']->lock('report')->forceRelease() ?? true,
        'clear' => $app['cache']->flush(),
        'login' => login($app[RateLimiter::class], $argument),
    }), "\n";
}
