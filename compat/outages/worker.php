<?php

/*
 * The worker for PHP libraries; worker.ts describes its interface. The library is Symfony or
 * Laravel, a colon, and phpredis or predis.
 */

declare(strict_types=1);

use Illuminate\Cache\RedisStore as LaravelStore;
use Illuminate\Redis\RedisManager;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\RedisStore as SymfonyStore;

require_once 'Illuminate/Cache/autoload.php';
require_once 'Illuminate/Redis/autoload.php';
require_once 'Predis/autoload.php';
require_once 'Symfony/Component/Lock/autoload.php';

const TTL_SECONDS = 600;

[$framework, $client] = explode(':', $argv[1]);
$server = ['host' => '127.0.0.1', 'port' => (int) $argv[3], 'database' => 3];
if ($argv[2] !== 'defaults') {
    $server += ['timeout' => 2, 'read_timeout' => 10];
}
if (isset($argv[4])) {
    $server += $client === 'predis'
        ? ['username' => $argv[4], 'password' => $argv[5]]
        : ['password' => [$argv[4], $argv[5]]];
}
$manager = new RedisManager(null, $client, ['default' => $server]);
// Symfony gets the bare client, without Laravel's reconnection.
$locks = $framework === 'Symfony'
    ? new LockFactory(new SymfonyStore($manager->connection()->client()))
    : new LaravelStore($manager);

while (($request = fgets(STDIN)) !== false) {
    [$call, $name] = explode(' ', trim($request));
    try {
        if ($call === 'acquire') {
            $lock = $framework === 'Symfony'
                ? $locks->createLock($name, TTL_SECONDS, autoRelease: false)
                : $locks->lock($name, TTL_SECONDS);
            $lock->acquire() or throw new RuntimeException('the lock is held');
        } else {
            $lock->release();
        }
        echo "ok $call $name\n";
    } catch (Exception $failure) {
        echo "failed $call $name ", ($failure->getPrevious() ?? $failure)->getMessage(), "\n";
    }
}
