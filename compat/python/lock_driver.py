"""Runs the lock library that the first argument selects, through the protocol of lock-driver.ts.

The second argument, if any, is the protocol version for redis-py.
"""

import asyncio
import concurrent.futures
import contextvars
import inspect
import itertools
import json
import logging
import math
import sys
import threading
from functools import partial

import redis
import redis.asyncio
from redis.backoff import NoBackoff
from redis.exceptions import LockError
from redis.retry import Retry

POLL_SECONDS = 0.01
OPTIONS = {"protocol": int(sys.argv[2])} if len(sys.argv) > 2 else {}

# Some libraries log every refused lock.
logging.disable()

event_loop = asyncio.new_event_loop()
threading.Thread(target=event_loop.run_forever, daemon=True).start()


def resolve(result):
    """Awaits the result of an asyncio client. Results of other clients are returned unchanged."""
    if not inspect.isawaitable(result):
        return result
    return asyncio.run_coroutine_threadsafe(result, event_loop).result()


class RedisPy:
    """redis-py's Lock. With an asyncio client, its methods return coroutines."""

    lost = LockError

    def __init__(self, client_class, servers, **options):
        address = {key: servers[0][key] for key in ("host", "port")}
        self.client = client_class(**address, **options, **OPTIONS)
        resolve(self.client.ping())

    def acquire(self, name, ttl, wait):
        # Each call runs in its own thread, and all of them must see the token of the lock.
        lock = self.client.lock(name, timeout=ttl, sleep=POLL_SECONDS, thread_local=False)
        taken = resolve(lock.acquire(blocking=wait > 0, blocking_timeout=wait or None))
        return lock if taken else None

    def extend(self, lock, ttl):
        resolve(lock.extend(ttl, replace_ttl=True))

    def release(self, lock):
        resolve(lock.release())

    def close(self):
        # Since version 5, close() of asyncio clients is deprecated.
        resolve(getattr(self.client, "aclose", self.client.close)())
        if isinstance(self.client, redis.Redis):
            # In version 4, close() keeps the connections open.
            self.client.connection_pool.disconnect()


class RedisPyWithoutTimeout(RedisPy):
    """redis-py's Lock with its default: it never expires."""

    def acquire(self, name, ttl, wait):
        return super().acquire(name, None, wait)


class Redlock:
    """The connections of a Redlock library, which must notice quickly that a server is down."""

    def __init__(self, servers):
        retry = Retry(NoBackoff(), 0)
        self.databases = [server["db"] for server in servers if "db" in server]
        self.clients = []
        for server in map(dict, servers):
            if "timeoutMs" in server:
                server["socket_timeout"] = server.pop("timeoutMs") / 1000
            self.clients.append(redis.Redis(**server, retry=retry))

    def read_token(self, key, owner):
        databases = ["DATABASES", *self.databases] if self.databases else []
        reply = self.clients[0].execute_command("KGET", key, "OWNER", owner, *databases)
        return reply and reply[b"token"]

    def close(self):
        for client in self.clients:
            client.close()


class Pottery(Redlock):
    def __init__(self, servers):
        import pottery

        super().__init__(servers)
        self.lock_class = pottery.Redlock
        self.lost = (pottery.ExtendUnlockedLock, pottery.ReleaseUnlockedLock)

    def acquire(self, name, ttl, wait):
        lock = self.lock_class(key=name, masters=self.clients, auto_release_time=ttl)
        taken = lock.acquire(timeout=wait) if wait > 0 else lock.acquire(blocking=False)
        return lock if taken else None

    def extend(self, lock, ttl):
        lock.auto_release_time = ttl
        lock.extend()

    def release(self, lock):
        lock.release()

    def token(self, lock):
        # pottery has no public name for the owner.
        return self.read_token(lock.key, lock._uuid)

    def next_id(self, name):
        """Returns None if rivals were faster in each of the library's attempts."""
        from pottery import NextID, QuorumNotAchieved

        try:
            return next(NextID(key=name, masters=self.clients))
        except QuorumNotAchieved:
            return None

    def settle(self):
        """Waits for the threads in which pottery sends its requests."""
        for thread in threading.enumerate():
            if thread.name.startswith("ThreadPoolExecutor") and thread.is_alive():
                thread.join()


class RedlockPy(Redlock):
    """redlock-py can't extend a lock, and doesn't report whether a released lock was held."""

    lost = ()

    def acquire(self, name, ttl, wait):
        from redlock import Redlock as Manager

        tries = math.ceil(wait / POLL_SECONDS) or 1
        manager = Manager(self.clients, retry_count=tries, retry_delay=POLL_SECONDS)
        lock = manager.lock(name, int(ttl * 1000))
        return (manager, lock) if lock else None

    def release(self, held):
        manager, lock = held
        manager.unlock(lock)

    def token(self, held):
        _, lock = held
        return self.read_token(lock.resource, lock.key)


class Aioredlock(Redlock):
    """aioredlock has its own connections, without a timeout. redis-py only reads the token."""

    def __init__(self, servers):
        import aioredlock

        super().__init__(servers)
        addresses = [f"redis://{it['host']}:{it['port']}/{it.get('db', 0)}" for it in servers]
        self.manager = aioredlock.Aioredlock(
            addresses, retry_delay_min=POLL_SECONDS, retry_delay_max=2 * POLL_SECONDS
        )
        self.lost = aioredlock.LockError

    def acquire(self, name, ttl, wait):
        self.manager.retry_count = math.ceil(wait / POLL_SECONDS) or 1
        try:
            return resolve(self.manager.lock(name, lock_timeout=ttl))
        except self.lost:
            return None

    def extend(self, lock, ttl):
        resolve(self.manager.extend(lock, lock_timeout=ttl))

    def release(self, lock):
        resolve(self.manager.unlock(lock))

    def token(self, lock):
        return self.read_token(lock.resource, lock.id)

    def close(self):
        super().close()
        # destroy() would also release the locks.
        resolve(self.manager.redis.clear_connections())


class PythonRedisLock(RedisPy):
    """python-redis-lock, which supports only whole seconds."""

    def __init__(self, servers, **lock_options):
        import redis_lock

        # By default, redis-py 8 waits only 5 seconds for the reply to BLPOP.
        super().__init__(redis.Redis, servers, socket_timeout=None)
        self.lock_class = partial(redis_lock.Lock, **lock_options)
        self.lost = redis_lock.NotAcquired

    def acquire(self, name, ttl, wait):
        # A lock has two keys. With the hash tag, both are in the same partition.
        lock = self.lock_class(self.client, f"{{{name}}}", expire=math.ceil(ttl))
        if wait > 0:
            # The library refuses to wait longer than the lock's time to live.
            taken = lock.acquire(timeout=math.ceil(min(wait, ttl)))
        else:
            taken = lock.acquire(blocking=False)
        return lock if taken else None

    def extend(self, lock, ttl):
        lock.extend(math.ceil(ttl))


class CoredisCluster:
    """coredis' Lock on its cluster client. Both keep their default settings."""

    def __init__(self, servers):
        import coredis

        self.client = coredis.RedisCluster(servers[0]["host"], servers[0]["port"])
        self.lost = coredis.exceptions.LockError
        self.closing = asyncio.Event()
        connected = concurrent.futures.Future()
        self.task = asyncio.run_coroutine_threadsafe(self.stay_connected(connected), event_loop)
        next(concurrent.futures.as_completed([connected, self.task])).result()

    async def stay_connected(self, connected):
        """The task that opens the client must also close it."""
        async with self.client:
            connected.set_result(None)
            await self.closing.wait()

    def acquire(self, name, ttl, wait):
        lock = self.client.lock(
            name, timeout=ttl, sleep=POLL_SECONDS, blocking=wait > 0, blocking_timeout=wait or None
        )

        # The lock keeps its owner in a context variable, and each call runs in its own task.
        async def acquire_in_context():
            return (lock, contextvars.copy_context()) if await lock.acquire() else None

        return resolve(acquire_in_context())

    def release(self, held):
        lock, context = held
        context.run(resolve, lock.release())

    def close(self):
        event_loop.call_soon_threadsafe(self.closing.set)
        self.task.result()


LIBRARIES = {
    "redis-py": partial(RedisPy, redis.Redis),
    "redis-py-asyncio": partial(RedisPy, redis.asyncio.Redis),
    "redis-py-cluster": partial(RedisPy, redis.RedisCluster),
    "redis-py-asyncio-cluster": partial(RedisPy, redis.asyncio.RedisCluster),
    "redis-py-without-timeout": partial(RedisPyWithoutTimeout, redis.Redis),
    "coredis-cluster": CoredisCluster,
    "pottery": Pottery,
    "redlock-py": RedlockPy,
    "aioredlock": Aioredlock,
    "python-redis-lock": PythonRedisLock,
    "python-redis-lock-auto-renewal": partial(PythonRedisLock, auto_renewal=True),
}
open_session = LIBRARIES[sys.argv[1]]

sessions = {}
locks = {}
handles = itertools.count(1)
output = threading.Lock()


def keep(table, value):
    handle = next(handles)
    table[handle] = value
    return handle


def run(request):
    call = request["call"]
    if call == "open":
        fields = ("host", "port", "db", "timeoutMs")
        server = {key: request[key] for key in fields if key in request}
        return keep(sessions, open_session([server, *request.get("others", [])]))
    if call == "acquire":
        session = sessions[request["session"]]
        lock = session.acquire(request["name"], request["ttlMs"] / 1000, request["waitMs"] / 1000)
        return None if lock is None else keep(locks, (session, lock))
    if call == "nextId":
        return sessions[request["session"]].next_id(request["name"])
    if call == "settle":
        return sessions[request["session"]].settle()
    if call == "close":
        return sessions.pop(request["session"]).close()
    session, lock = locks[request["lock"]]
    if call == "token":
        return session.token(lock)
    try:
        if call == "extend":
            session.extend(lock, request["ttlMs"] / 1000)
        elif call == "release":
            session.release(lock)
        else:
            raise ValueError(f"unknown call: {call}")
    except session.lost:
        return False
    return True if session.lost else None


def answer(request):
    reply = {"id": request["id"]}
    try:
        reply["result"] = run(request)
    except Exception as error:  # the test decides whether this is a failure
        reply["error"] = f"{type(error).__name__}: {error}"
    with output:
        print(json.dumps(reply), flush=True)


for line in sys.stdin:
    threading.Thread(target=answer, args=(json.loads(line),), daemon=True).start()
