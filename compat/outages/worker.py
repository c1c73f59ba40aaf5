"""The worker for Python libraries; worker.ts describes its interface."""

import os
import sys
import threading
from collections.abc import Callable

from redis import Redis
from redis.sentinel import Sentinel

TTL_SECONDS = 600
library, mode, ports, *login = sys.argv[1:]


def connect() -> Redis:
    nodes = [("127.0.0.1", int(port)) for port in ports.split(",")]
    options: dict[str, object] = dict(zip(("username", "password"), login))
    if library == "python-redis-lock":
        # By default, redis-py 8 waits only 5 seconds for the reply to BLPOP.
        options["socket_timeout"] = None
    elif mode != "defaults":
        options["socket_timeout"] = 5
    if mode == "Sentinel":
        return Sentinel(nodes, sentinel_kwargs=options).master_for("mymaster", db=3, **options)
    return Redis(*nodes[0], db=3, **options)


def acquire(name: str, waits: bool) -> Callable[[], None]:
    """Returns the function that releases the lock."""
    if library == "python-redis-lock":
        import redis_lock

        lock = redis_lock.Lock(client, name, expire=TTL_SECONDS)
    elif library == "pottery":
        import pottery

        lock = pottery.Redlock(key=name, masters={client}, auto_release_time=TTL_SECONDS)
    else:
        lock = client.lock(name, timeout=TTL_SECONDS)
    if not lock.acquire(blocking=waits):
        raise RuntimeError("the lock is held")
    return lock.release


def answer(call: str, name: str) -> None:
    try:
        if call == "acquire":
            releases[name] = acquire(name, waits=False)
        elif call == "release":
            releases.pop(name)()
        else:
            acquire(name, waits=True)()
        reply = f"ok {call} {name}\n"
    except Exception as failure:
        reply = f"failed {call} {name} {failure!r}\n"
    os.write(sys.stdout.fileno(), reply.encode())


client = connect()
releases: dict[str, Callable[[], None]] = {}
for request in map(str.split, sys.stdin):
    if request[0] == "wait":
        threading.Thread(target=answer, args=request, daemon=True).start()
    else:
        answer(*request)
