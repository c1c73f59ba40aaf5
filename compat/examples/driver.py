"""Runs callers of the files in examples/python, or of redis-py's own Lock, as stdin tells it to."""

import asyncio
import json
import sys
import threading
import time
from concurrent.futures import CancelledError, ThreadPoolExecutor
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

ANSWERS = {"close": "closed", "count": "count", "loop": "loop"}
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


def start_thread(target, *args):
    threading.Thread(target=target, args=args, name="driver").start()


def take_with(locks):
    """Returns a function that takes a lock, for the benchmark."""
    if hasattr(locks, "hold"):
        return locks.hold
    return partial(locks.lock, timeout=30, blocking_timeout=30)


def answer_in_thread(locks, request):
    def loop(name):
        pairs = 0
        while time.monotonic() < end:
            with take(name):
                pairs += 1
        return pairs

    fields = {}
    if request["op"] == "close":
        locks.close()
    elif request["op"] == "count":
        names = [thread.name for thread in threading.enumerate()]
        fields["running"] = sum(name not in ("MainThread", "driver") for name in names)
    else:
        take, end = take_with(locks), time.monotonic() + request["ms"] / 1000
        with ThreadPoolExecutor(len(request["names"])) as pool:
            fields["pairs"] = sum(pool.map(loop, request["names"]))
    emit(id=request["id"], event=ANSWERS[request["op"]], **fields)


async def answer_in_task(locks, request):
    async def loop(name):
        pairs = 0
        while time.monotonic() < end:
            async with take(name):
                pairs += 1
        return pairs

    fields = {}
    if request["op"] == "close":
        await locks.aclose()
    elif request["op"] == "count":
        fields["running"] = sum(task.get_name() != "driver" for task in asyncio.all_tasks())
    else:
        take, end = take_with(locks), time.monotonic() + request["ms"] / 1000
        fields["pairs"] = sum(await asyncio.gather(*map(loop, request["names"])))
    emit(id=request["id"], event=ANSWERS[request["op"]], **fields)


def hold_in_thread(locks, request, inbox, stop):
    with locks.hold(request["name"], **times_of(request), stop=stop) as lease:
        emit(id=request["id"], event="held", token=lease.token)
        start_thread(lambda: lease.wait_lost() and inbox.put("lost"))
        while (op := inbox.get()) != "finish":
            if op == "cancel":
                time.sleep(request.get("cleanUpMs", 0) / 1000)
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
            start_thread(run, request, *caller)
        elif request["op"] in ANSWERS:
            start_thread(answer_in_thread, locks, request)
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
            except asyncio.CancelledError:
                if not lease.is_lost and "cleanUpMs" in request:
                    await asyncio.sleep(request["cleanUpMs"] / 1000)
                raise
            finally:
                if lease.is_lost:
                    emit(id=request["id"], event="lost")
    except Exception as error:
        return error


async def run_tasks(wrap):
    locks, callers = wrap(connect(redis.asyncio.Redis, redis.asyncio.Sentinel)), {}
    asyncio.current_task().set_name("driver")
    lines, answers = asyncio.StreamReader(), []
    protocol = asyncio.StreamReaderProtocol(lines)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)

    def start(request):
        def end(task):
            del callers[request["id"]]
            emit_end(request, asyncio.CancelledError() if task.cancelled() else task.result())

        inbox = asyncio.Queue()
        task = asyncio.create_task(hold_in_task(locks, request, inbox), name="driver")
        task.add_done_callback(end)
        callers[request["id"]] = (inbox, task)

    emit(event="ready")
    async for line in lines:
        request = json.loads(line)
        if request["op"] == "hold":
            start(request)
        elif request["op"] in ANSWERS:
            answers.append(asyncio.create_task(answer_in_task(locks, request), name="driver"))
        elif caller := callers.get(request["id"]):
            if request["op"] == "cancel":
                caller[1].cancel()
            else:
                caller[0].put_nowait(request["op"])


if settings["form"] == "asyncio":
    asyncio.run(run_tasks(fencepost_lock_async.Locks))
elif settings["form"] == "plain-asyncio":  # The benchmark runs redis-py's Lock without additions.
    asyncio.run(run_tasks(lambda client: client))
elif settings["form"] == "plain-threads":
    run_threads(None, connect(redis.Redis, redis.Sentinel))
elif settings["form"] == "threads":
    run_threads(hold_in_thread, fencepost_lock.Locks(connect(redis.Redis, redis.Sentinel)))
else:
    run_threads(hold_with_redis_py, connect(RetryingRedis, ThreadSafeSentinel))
