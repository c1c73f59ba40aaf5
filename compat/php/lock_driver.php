<?php

/*
 * Runs the locks of PHP libraries. The protocol is described in compat/adapters/lock-driver.ts. The first
 * argument selects the library, the second one its Redis client: phpredis or predis. With the
 * argument --cluster, the client runs in cluster mode. Symfony takes two more arguments:
 *
 *   --initial-ttl=SECONDS   each session creates one store, with this initial time to live
 *   --reuse                 each session keeps one Lock object, and thus one owner, per name
 *
 * PHP runs one request at a time, so each session has its own process. It writes its replies
 * directly to standard output.
 */

declare(strict_types=1);

use Illuminate\Cache\RedisStore as LaravelStore;
use Illuminate\Cache\Repository;
use Illuminate\Contracts\Cache\LockTimeoutException;
use Illuminate\Redis\RedisManager;
use malkusch\lock\exception\ExecutionOutsideLockException;
use malkusch\lock\exception\LockReleaseException;
use malkusch\lock\exception\TimeoutException;
use malkusch\lock\mutex\PredisMutex;
use Symfony\Component\Lock\Exception\LockConflictedException;
use Symfony\Component\Lock\Key;
use Symfony\Component\Lock\Lock;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\PersistingStoreInterface;
use Symfony\Component\Lock\Store\CombinedStore;
use Symfony\Component\Lock\Store\RedisStore as SymfonyStore;
use Symfony\Component\Lock\Strategy\ConsensusStrategy;

define('LIBRARY', $argv[1]);
define('CLIENT', $argv[2]);
define('IS_CLUSTER', in_array('--cluster', $argv, true));
define('REUSES_LOCKS', in_array('--reuse', $argv, true));
define('INITIAL_TTL', preg_match('/--initial-ttl=(\d+)/', implode(' ', $argv), $match)
    ? (float) $match[1]
    : null);

if (str_starts_with(LIBRARY, 'symfony')) {
    require_once 'Symfony/Component/Lock/autoload.php';
} elseif (LIBRARY === 'php-lock') {
    require_once 'Malkusch/Lock/autoload.php';
} else {
    require_once 'Illuminate/Cache/autoload.php';
    require_once 'Illuminate/Redis/autoload.php';
}
if (CLIENT === 'predis') {
    require_once 'Predis/autoload.php';
}

const POLL_MS = 10;
/** The ID of a lock starts with that of its session. */
const LOCKS_PER_SESSION = 1_000_000;

interface Session
{
    public function acquire(string $name, int $ttlMs, int $waitMs): ?HeldLock;
}

/** Contains those operations that the library supports. */
final class HeldLock
{
    /**
     * @param ?Closure(): ?bool $release returns whether the lock was still held, if the library
     *                                   reports it
     * @param ?Closure(int): bool $extend
     * @param ?Closure(): ?int $token
     * @param ?Closure(bool): bool $convert changes between reading and writing
     */
    public function __construct(
        public readonly ?Closure $release = null,
        public readonly ?Closure $extend = null,
        public readonly ?Closure $token = null,
        public readonly ?Closure $convert = null,
    ) {
    }
}

/** Symfony Lock. With several servers, it requests each lock from all of them. */
final class SymfonySession implements Session
{
    private ?PersistingStoreInterface $keptStore = null;
    /** @var array<string, array{Key, Lock}> */
    private array $keptLocks = [];

    /**
     * @param list<Redis|RedisCluster|Predis\Client> $connections
     * @param list<int> $databases empty unless each address has its own database
     */
    public function __construct(
        private array $connections,
        private array $databases,
        private bool $isShared,
    ) {
    }

    public function acquire(string $name, int $ttlMs, int $waitMs): ?HeldLock
    {
        $ttl = $ttlMs / 1000;
        [$key, $lock] = REUSES_LOCKS
            ? $this->keptLocks[$name] ??= $this->createLock($name, $ttl)
            : $this->createLock($name, $ttl);
        // Symfony waits without a time limit.
        $acquire = $this->isShared ? $lock->acquireRead(...) : $lock->acquire(...);
        $isAcquired = $acquire(blocking: $waitMs > 0);
        if (!$isAcquired) {
            return null;
        }

        return new HeldLock(
            release: static function () use ($lock): ?bool {
                $lock->release();

                return null;
            },
            extend: static function (int $newTtlMs) use ($lock): bool {
                try {
                    $lock->refresh($newTtlMs / 1000);

                    return true;
                } catch (LockConflictedException) {
                    return false;
                }
            },
            token: fn () => findListToken(
                $this->connections[0],
                $name,
                $key->getState(SymfonyStore::class),
                $this->databases,
            ),
            convert: static fn (bool $isShared) =>
                $isShared ? $lock->acquireRead() : $lock->acquire(),
        );
    }

    /** @return array{Key, Lock} */
    private function createLock(string $name, float $ttl): array
    {
        $store = INITIAL_TTL === null
            ? $this->store($ttl)
            : $this->keptStore ??= $this->store(INITIAL_TTL);
        $key = new Key($name);

        // By default, Symfony releases a lock when the object that represents it is destroyed.
        return [$key, (new LockFactory($store))->createLockFromKey($key, $ttl, autoRelease: false)];
    }

    /**
     * Symfony acquires a lock for the initial time to live of its store, and then sets the time to
     * live of the lock. The default of 300 s would outlast the test if the second request failed.
     */
    private function store(float $initialTtl): PersistingStoreInterface
    {
        $stores = array_map(
            static fn ($connection) => new SymfonyStore($connection, $initialTtl),
            $this->connections,
        );

        return count($stores) === 1
            ? $stores[0]
            : new CombinedStore($stores, new ConsensusStrategy());
    }
}

/** php-lock's Redlock. Its one timeout limits the wait, and its leases last a second longer. */
final class PhpLockSession implements Session
{
    /**
     * @param list<Predis\Client> $connections
     * @param list<int> $databases
     */
    public function __construct(private array $connections, private array $databases)
    {
    }

    public function acquire(string $name, int $ttlMs, int $waitMs): ?HeldLock
    {
        $timeout = wholeSeconds($ttlMs) - 1;
        // Exposes the owner and both halves of synchronized(), and can stop waiting earlier.
        $mutex = new class ($this->connections, $name, $timeout) extends PredisMutex {
            public string $owner;
            private float $deadline;

            public function enter(int $waitMs): bool
            {
                $this->deadline = microtime(true) + $waitMs / 1000;
                try {
                    $this->lock();

                    return true;
                } catch (TimeoutException) {
                    return false;
                }
            }

            public function leave(): ?bool
            {
                try {
                    $this->unlock();

                    return true;
                } catch (ExecutionOutsideLockException) {
                    // It has asked no server, and the lease may still be in its last second.
                    return null;
                } catch (LockReleaseException) {
                    return false;
                }
            }

            protected function acquire(string $key, int $expire): bool
            {
                $isAcquired = parent::acquire($key, $expire);
                if (!$isAcquired && microtime(true) >= $this->deadline) {
                    throw new TimeoutException();
                }

                return $isAcquired;
            }

            protected function add($client, string $key, string $value, int $expire): bool
            {
                $this->owner = $value;

                return parent::add($client, $key, $value, $expire);
            }
        };
        if (!$mutex->enter($waitMs)) {
            return null;
        }

        return new HeldLock(
            release: $mutex->leave(...),
            token: fn () =>
                findListToken($this->connections[0], "lock_$name", $mutex->owner, $this->databases),
        );
    }
}

/** Laravel's Cache::lock. */
final class LaravelLockSession implements Session
{
    private Repository $cache;

    public function __construct(RedisManager $redis)
    {
        $this->cache = new Repository(new LaravelStore($redis));
    }

    public function acquire(string $name, int $ttlMs, int $waitMs): ?HeldLock
    {
        $lock = $this->cache->lock($name, wholeSeconds($ttlMs));
        if ($waitMs === 0) {
            $isAcquired = $lock->get();
        } else {
            try {
                $lock->betweenBlockedAttemptsSleepFor(POLL_MS);
                $isAcquired = $lock->block(wholeSeconds($waitMs));
            } catch (LockTimeoutException) {
                $isAcquired = false;
            }
        }

        return $isAcquired ? new HeldLock(release: $lock->release(...)) : null;
    }
}

/**
 * Laravel's Redis::funnel with one slot. It holds the slot while a callback runs, so the callback
 * is suspended until the lock is released.
 */
final class LaravelFunnelSession implements Session
{
    public function __construct(private RedisManager $redis)
    {
    }

    public function acquire(string $name, int $ttlMs, int $waitMs): ?HeldLock
    {
        $funnel = $this->redis->connection()->funnel($name)->limit(1)
            ->releaseAfter(wholeSeconds($ttlMs))
            ->block(wholeSeconds($waitMs));
        $hold = static fn () => Fiber::suspend(true);
        $fiber = new Fiber(static fn () => $funnel->then($hold, static fn () => false));
        if ($fiber->start() !== true) {
            return null;
        }

        return new HeldLock(release: static fn () => $fiber->resume());
    }
}

/** Laravel's Redis::throttle, which allows one call per period. */
final class LaravelThrottleSession implements Session
{
    public function __construct(private RedisManager $redis)
    {
    }

    public function acquire(string $name, int $ttlMs, int $waitMs): ?HeldLock
    {
        return $this->redis->connection()->throttle($name)->allow(1)
            ->every(wholeSeconds($ttlMs))
            ->block(wholeSeconds($waitMs))
            ->then(static fn () => new HeldLock(), static fn () => null);
    }
}

/** @param list<int> $databases */
function findListToken(
    Redis|Predis\Client $redis,
    string $key,
    string $owner,
    array $databases,
): ?int {
    $list = $databases === [] ? [] : ['DATABASES', ...$databases];
    $command = ['KGET', $key, 'OWNER', $owner, ...$list];
    $reply = $redis instanceof Redis
        ? $redis->rawCommand(...$command)
        : $redis->executeRaw($command);

    return $reply ? $reply[3] : null;
}

/** Laravel and php-lock count in seconds. */
function wholeSeconds(int $ms): int
{
    return (int) ceil($ms / 1000);
}

/** Connects Laravel as its configuration file config/database.php does. */
function configureLaravel(array $server): RedisManager
{
    ['host' => $host, 'port' => $port] = $server;
    $default = ['host' => $host, 'port' => $port, 'database' => 0];

    return new RedisManager(null, CLIENT, IS_CLUSTER
        ? ['clusters' => ['default' => [$default]]]
        : ['default' => $default]);
}

function connect(array $server): Redis|RedisCluster|Predis\Client
{
    ['host' => $host, 'port' => $port] = $server;
    if (CLIENT === 'predis') {
        $parameters = ['host' => $host, 'port' => $port, 'database' => $server['db'] ?? null];
        if (isset($server['timeoutMs'])) {
            $parameters['read_write_timeout'] = $server['timeoutMs'] / 1000;
        }

        return IS_CLUSTER
            ? new Predis\Client([$parameters], ['cluster' => 'redis'])
            : new Predis\Client($parameters);
    }
    if (IS_CLUSTER) {
        return new RedisCluster(null, ["$host:$port"]);
    }
    $redis = new Redis();
    $redis->connect($host, $port);
    if (isset($server['db'])) {
        $redis->select($server['db']);
    }

    return $redis;
}

/** @param list<array{host: string, port: int, db?: int}> $servers */
function openSession(array $servers): Session
{
    $databases = array_column($servers, 'db');
    if (LIBRARY === 'php-lock') {
        return new PhpLockSession(array_map(connect(...), $servers), $databases);
    }
    if (str_starts_with(LIBRARY, 'symfony')) {
        $connections = array_map(connect(...), $servers);

        return new SymfonySession($connections, $databases, LIBRARY === 'symfony-shared-lock');
    }
    $redis = configureLaravel($servers[0]);

    return match (LIBRARY) {
        'laravel-lock' => new LaravelLockSession($redis),
        'laravel-funnel' => new LaravelFunnelSession($redis),
        'laravel-throttle' => new LaravelThrottleSession($redis),
    };
}

/**
 * Answers the requests of one session until the test closes it.
 *
 * @param resource $requests
 */
function serve(int $sessionId, $requests): void
{
    $session = null;
    $locks = [];
    do {
        $line = fgets($requests);
        if ($line === false) {
            return;
        }
        $request = json_decode($line, true, flags: JSON_THROW_ON_ERROR);
        $reply = ['id' => $request['id']];
        try {
            if ($request['call'] === 'open') {
                $session = openSession([$request, ...$request['others'] ?? []]);
                $reply['result'] = $sessionId;
            } elseif ($request['call'] === 'acquire') {
                ['name' => $name, 'ttlMs' => $ttlMs, 'waitMs' => $waitMs] = $request;
                $lock = $session->acquire($name, $ttlMs, $waitMs);
                if ($lock !== null) {
                    $lockId = $sessionId * LOCKS_PER_SESSION + count($locks);
                    $locks[$lockId] = $lock;
                    $reply['result'] = $lockId;
                }
            } elseif ($request['call'] === 'extend') {
                $reply['result'] = ($locks[$request['lock']]->extend)($request['ttlMs']);
            } elseif ($request['call'] === 'release') {
                $reply['result'] = ($locks[$request['lock']]->release)();
            } elseif ($request['call'] === 'token') {
                $reply['result'] = ($locks[$request['lock']]->token)();
            } elseif ($request['call'] === 'convert') {
                $reply['result'] = ($locks[$request['lock']]->convert)($request['isShared']);
            }
        } catch (Throwable $error) { // The test decides whether this is a failure.
            $cause = $error->getPrevious()?->getMessage();
            $reply['error'] = rtrim($error::class . ': ' . $error->getMessage() . " $cause");
        }
        fwrite(STDOUT, json_encode($reply) . "\n");
    } while ($request['call'] !== 'close');
}

pcntl_signal(SIGCHLD, SIG_IGN); // Prevents zombies.
$sessions = [];
// By default, a read gives up after a minute, which would end an idle driver.
stream_set_timeout(STDIN, 86_400);
while (($line = fgets(STDIN)) !== false) {
    $request = json_decode($line, true, flags: JSON_THROW_ON_ERROR);
    if ($request['call'] === 'open') {
        $sessionId = count($sessions) + 1;
        [$requests, $received] = stream_socket_pair(STREAM_PF_UNIX, STREAM_SOCK_STREAM, 0);
        if (pcntl_fork() === 0) {
            fclose($requests);
            stream_set_timeout($received, 86_400);
            serve($sessionId, $received);
            exit;
        }
        fclose($received);
        $sessions[$sessionId] = $requests;
    } else {
        $sessionId = $request['session'] ?? intdiv($request['lock'], LOCKS_PER_SESSION);
    }
    fwrite($sessions[$sessionId], $line);
}
