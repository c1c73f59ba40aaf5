"""Runs callers of the files in examples/python, or of redis-py's own Lock, as stdin tells it to."""

import asyncio
import json
import sys
import threading
import time
from concurrent.futures import CancelledError
from contextlib import suppress
from functools import partial
from pathlib import Path
from queue import Empty, SimpleQueue

import redis
import redis.asyncio
from redis.backoff import ConstantBackoff
from redis.exceptions import ClusterDownError, LockError, LockNotOwnedError, TryAgainError
from redis.retry import Retry

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).parents[2] / "examples/python"))

import fencepost_lock  # noqa: E402
import fencepost_lock_async  # noqa: E402

settings = json.loads(sys.argv[1])
output = threading.Lock()


OUTCOMES = (
    (LockNotOwnedError, "lost"),
    (LockError, "timeout"),
    ((CancelledError, asyncio.CancelledError), "cancelled"),
)


def emit(**event):
    with output:
        print(json.dumps(event), flush=True)


def emit_end(request, error):
    if error is None:
        return emit(id=request["id"], event="ended", outcome="ok", detail="")
    outcome = next((name for kinds, name in OUTCOMES if isinstance(error, kinds)), "error")
    cause = f" ({error.__cause__})" if error.__cause__ else ""
    detail = f"{type(error).__name__}: {error}{cause}"
    emit(id=request["id"], event="ended", outcome=outcome, detail=detail)


# These two classes are those of docs/use/python.md.
class RetryingRedis(redis.Redis):
    def execute_command(self, *args, **options):
        send = partial(super().execute_command, *args, **options)
        errors = (redis.ConnectionError, redis.TimeoutError, ClusterDownError, TryAgainError)
        return Retry(ConstantBackoff(0.5), 20, errors).call_with_retry(send, lambda error: None)


class ThreadSafeSentinel(redis.Sentinel):
    mutex = threading.Lock()

    def discover_master(self, name):
        with self.mutex:
            return super().discover_master(name)


def connect(redis_class, sentinel_class):
    options = {"socket_timeout": 5}
    if "password" in settings:
        options |= {"username": settings.get("user"), "password": settings["password"]}
    if "ca" in settings:
        options |= {"ssl": True, "ssl_ca_certs": settings["ca"]}
    if "protocol" in settings:
        options["protocol"] = settings["protocol"]
    nodes = [(settings["host"], port) for port in settings["ports"]]
    name = settings["name"]
    if settings["mode"] == "address":
        return redis_class(host=nodes[0][0], port=nodes[0][1], **options, client_name=name)
    sentinel = sentinel_class(nodes, sentinel_kwargs=options)
    return sentinel.master_for("mymaster", redis_class, **options, client_name=name)


def times_of(request):
    return {"ttl": request["ttlMs"] / 1000, "wait": request["waitMs"] / 1000}


def hold_in_thread(locks, request, inbox, stop):
    with locks.hold(request["name"], **times_of(request), stop=stop) as lease:
        emit(id=request["id"], event="held", token=lease.token)
        threading.Thread(
            target=lambda: lease.wait_lost() and inbox.put("lost"), daemon=True
        ).start()
        while (op := inbox.get()) != "finish":
            if op == "cancel":
                raise CancelledError
            if op == "lost":
                emit(id=request["id"], event="lost")
            else:
                emit(id=request["id"], event="write", token=lease.token, isLost=lease.is_lost)


def hold_with_redis_py(client, request, inbox, _stop):
    """Follows docs/use/python.md. The job ends at the first error, and a wait can't be stopped."""
    ttl, wait = times_of(request).values()
    lock = client.lock(request["name"], timeout=ttl, blocking_timeout=wait)
    with lock:
        extend_at = time.monotonic() + ttl / 3
        token = client.execute_command("KEXTEND", lock.name, lock.local.token, request["ttlMs"])
        if token is None:
            raise LockNotOwnedError("the lock has expired")
        emit(id=request["id"], event="held", token=token)
        op = None
        while op != "finish":
            if time.monotonic() >= extend_at:
                extend_at = time.monotonic() + ttl / 3
                lock.reacquire()
            op = None
            with suppress(Empty):
                op = inbox.get(timeout=max(0, extend_at - time.monotonic()))
            if op == "cancel":
                raise CancelledError
            if op == "write":
                emit(id=request["id"], event="write", token=token, isLost=False)


def run_threads(hold, locks):
    callers = {}

    def run(request, inbox, stop):
        failure = None
        try:
            hold(locks, request, inbox, stop)
        except Exception as error:
            failure = error
        del callers[request["id"]]
        emit_end(request, failure)

    emit(event="ready")
    for request in map(json.loads, sys.stdin):
        if request["op"] == "hold":
            caller = callers[request["id"]] = (SimpleQueue(), threading.Event())
            threading.Thread(target=run, args=(request, *caller)).start()
        elif caller := callers.get(request["id"]):
            if request["op"] == "cancel":
                caller[1].set()
            caller[0].put(request["op"])
    for inbox, stop in list(callers.values()):
        stop.set()
        inbox.put("cancel")


async def hold_in_task(locks, request, inbox):
    try:
        async with locks.hold(request["name"], **times_of(request)) as lease:
            emit(id=request["id"], event="held", token=lease.token)
            try:
                while await inbox.get() != "finish":
                    emit(id=request["id"], event="write", token=lease.token, isLost=lease.is_lost)
            finally:
                if lease.is_lost:
                    emit(id=request["id"], event="lost")
    except Exception as error:
        return error


async def run_tasks():
    client = connect(redis.asyncio.Redis, redis.asyncio.Sentinel)
    locks, callers = fencepost_lock_async.Locks(client), {}
    lines = asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(lines)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)

    def start(request):
        def end(task):
            del callers[request["id"]]
            emit_end(request, asyncio.CancelledError() if task.cancelled() else task.result())

        inbox = asyncio.Queue()
        task = asyncio.create_task(hold_in_task(locks, request, inbox))
        task.add_done_callback(end)
        callers[request["id"]] = (inbox, task)

    emit(event="ready")
    async for line in lines:
        request = json.loads(line)
        if request["op"] == "hold":
            start(request)
        elif caller := callers.get(request["id"]):
            if request["op"] == "cancel":
                caller[1].cancel()
            else:
                caller[0].put_nowait(request["op"])


if settings["form"] == "asyncio":
    asyncio.run(run_tasks())
elif settings["form"] == "threads":
    run_threads(hold_in_thread, fencepost_lock.Locks(connect(redis.Redis, redis.Sentinel)))
else:
    run_threads(hold_with_redis_py, connect(RetryingRedis, ThreadSafeSentinel))
