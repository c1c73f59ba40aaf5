<?php

/* A Laravel application. ../page-suite.ts has the protocol. */

declare(strict_types=1);

use Illuminate\Console\Scheduling\Schedule;
use Illuminate\Contracts\Queue\ShouldBeUnique;
use Illuminate\Contracts\Queue\ShouldQueue;
use Illuminate\Queue\Middleware\WithoutOverlapping;
use Illuminate\Support\Facades\{Cache, Facade, Queue, Redis};

require_once 'Illuminate/autoload.php';
require_once __DIR__.'/../serve.php';

class Job implements ShouldQueue
{
    use Illuminate\Bus\Queueable;
    use Illuminate\Foundation\Bus\Dispatchable;

    public static Closure $work;

    public function handle(): void
    {
        (self::$work)();
    }
}

final class UniqueJob extends Job implements ShouldBeUnique
{
    public int $uniqueFor = 300;
}

function block(int $number): string
{
    return file_get_contents(__DIR__."/dist/$number.php");
}

function runUniqueJob(Closure $work): void
{
    Job::$work = $work;
    UniqueJob::dispatch();
    Queue::pop()?->fire();
}

function runTask(Closure $work): void
{
    $task = app(Schedule::class)->call($work)->name('report')->withoutOverlapping();
    if ($task->filtersPass(app())) {
        $task->run(app());
    }
}

$redis = ['url' => env('REDIS_URL')];
$app = new Illuminate\Foundation\Application(__DIR__);
$app->instance('config', new Illuminate\Config\Repository([
    'database' => ['redis' => [
        'client' => 'phpredis',
        'options' => ['prefix' => 'shop_database_'],
        'default' => $redis,
        'cache' => $redis,
        ...eval('return ['.block(1).'];'),
    ]],
    'cache' => ['default' => 'redis', 'prefix' => 'shop_cache', ...eval('return ['.block(2).'];')],
    'queue' => ['default' => 'redis', 'connections' => [
        'redis' => ['driver' => 'redis', 'connection' => 'default', 'queue' => 'default'],
    ]],
]));
Facade::setFacadeApplication($app);
$app->register(Illuminate\Redis\RedisServiceProvider::class);
$app->register(Illuminate\Cache\CacheServiceProvider::class);
$app->register(Illuminate\Bus\BusServiceProvider::class);
$app->register(Illuminate\Queue\QueueServiceProvider::class);
eval(block(3));
// The console kernel gives the scheduler its store.
$app->make(Illuminate\Foundation\Console\Kernel::class);
$app->boot();

serve(
    store: function (): void {
        Cache::put('greeting', 'hello', 300);
        Job::dispatch()->onQueue('mail');
    },
    clear: fn () => Cache::flush(),
    withLock: fn (Closure $work) => match ($argv[1]) {
        'cache' => Cache::lock('report', 300)->get($work),
        'middleware' => (new WithoutOverlapping())->dontRelease()->expireAfter(300)
            ->handle(new Job(), $work),
        'unique' => runUniqueJob($work),
        'scheduler' => runTask($work),
        'funnel' => Redis::connection('locks')->funnel('report')->limit(1)->releaseAfter(300)
            ->block(0)->then($work, fn () => null),
    },
);
