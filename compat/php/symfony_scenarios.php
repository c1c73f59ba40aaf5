<?php

/*
 * Runs a scenario with Symfony's components, and prints what it observed as JSON. The arguments are
 * the name of the scenario and the port of the server.
 */

declare(strict_types=1);

use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\RedisStore as LockStore;
use Symfony\Component\Semaphore\SemaphoreFactory;
use Symfony\Component\Semaphore\Store\RedisStore as SemaphoreStore;

require_once 'Symfony/Component/Lock/autoload.php';
require_once 'Symfony/Component/Semaphore/autoload.php';

const TTL = 300;

function connect(): Redis
{
    $redis = new Redis();
    $redis->connect('127.0.0.1', (int) $_SERVER['argv'][2]);

    return $redis;
}

/** Every acquisition intersects two sorted sets of all holders, and adds up their weights. */
function semaphore(): array
{
    $limit = 1_000;
    $factory = new SemaphoreFactory(new SemaphoreStore(connect()));
    $create = static fn (int $weight = 1, int $ttl = TTL) =>
        $factory->createSemaphore('pool', $limit, $weight, $ttl, autoRelease: false);
    $holders = array_map(static fn () => $create(), range(1, $limit + 10));
    $seen = ['granted' => count(array_filter($holders, static fn ($one) => $one->acquire()))];
    $holders[0]->refresh();
    $seen['heldAfterRefresh'] = $holders[0]->isAcquired();
    $holders[0]->release();
    $seen['twoPermitsAfterOneRelease'] = $create(2)->acquire();
    $holders[1]->release();
    $seen['twoPermitsAfterTwoReleases'] = $create(2, 1)->acquire();
    // Symfony compares whole seconds.
    sleep(2);
    $seen['twoPermitsAfterExpiry'] = $create(2)->acquire();
    $seen['onePermitTooMany'] = $create()->acquire();

    return $seen;
}

/** The lock passes from writer A to writer B, and its key exists all the time. */
function handover(): array
{
    $redis = connect();
    $create = static fn () =>
        (new LockFactory(new LockStore(connect())))->createLock('report', TTL, autoRelease: false);
    // Redis has no KGET, and returns false.
    $token = static function () use ($redis): ?int {
        $fields = $redis->rawCommand('KGET', 'report');

        return $fields === false ? null : $fields[array_search('token', $fields, true) + 1];
    };
    [$a, $b] = [$create(), $create()];
    $steps = ['aWrites' => $a->acquire()];
    $tokens = ['a' => $token()];
    $a->refresh();
    $tokens['aAfterRefresh'] = $token();
    $steps['aIsDemoted'] = $a->acquireRead();
    $steps['bReads'] = $b->acquireRead();
    $steps['bIsPromotedEarly'] = $b->acquire();
    $a->release();
    $steps['bIsPromoted'] = $b->acquire();
    $tokens['b'] = $token();

    return ['steps' => $steps, 'tokens' => $tokens];
}

echo json_encode(match ($argv[1]) {
    'semaphore' => semaphore(),
    'handover' => handover(),
});
