"""Runs the package of clients/python for the suite. ../driver.ts describes the protocol."""

import asyncio
import json
import logging
import math
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, closing
from importlib import import_module
from queue import SimpleQueue

import fencepost
import fencepost.asyncio

settings = json.loads(sys.argv[1])
output_mutex = threading.Lock()
logging.getLogger("fencepost").addHandler(logging.NullHandler())

OUTCOMES = {
    fencepost.LockTakenError: "taken",
    fencepost.LockOutageError: "outage",
    fencepost.LockLostError: "lost",
    fencepost.LockCancelledError: "cancelled",
    asyncio.CancelledError: "cancelled",
    fencepost.LockRefusedError: "refused",
    fencepost.LocksClosedError: "closed",
}


def connect():
    """Has the settings of docs/use/python.md."""
    library = "valkey" if settings["form"] == "valkey" else "redis"
    module = import_module("redis.asyncio" if settings["form"] == "asyncio" else library)
    backoff = import_module(f"{library}.backoff").NoBackoff()
    retry = import_module(f"{module.__name__}.retry").Retry(backoff, 0)
    options = {"socket_timeout": 2, "socket_connect_timeout": 2, "retry": retry}
    if "password" in settings:
        options |= {"username": settings.get("user"), "password": settings["password"]}
    if "ca" in settings:
        options |= {"ssl": True, "ssl_ca_certs": settings["ca"]}
    if "protocol" in settings:
        options["protocol"] = settings["protocol"]
    names = {"name": "client_name", "poolSize": "max_connections", "db": "db"}
    own = options | {name: settings[key] for key, name in names.items() if key in settings}
    nodes = [(settings["host"], port) for port in settings["ports"]]
    if settings["mode"] == "sentinel":
        return module.Sentinel(nodes, sentinel_kwargs=options).master_for("mymaster", **own)
    if settings["mode"] == "cluster":
        cluster = import_module(f"{module.__name__}.cluster")
        startup_nodes = [cluster.ClusterNode(*each) for each in nodes]
        return getattr(cluster, f"{library.title()}Cluster")(startup_nodes=startup_nodes, **own)
    return getattr(module, library.title())(host=nodes[0][0], port=nodes[0][1], **own)


def emit(request, event, **fields):
    with output_mutex:
        print(json.dumps({"id": request["id"], "event": event, **fields}), flush=True)


def emit_end(request, error):
    outcomes = [name for kind, name in OUTCOMES.items() if isinstance(error, kind)]
    if error is None:
        emit(request, "ended", outcome="ok")
    else:
        emit(request, "ended", outcome=[*outcomes, "error"][0], detail=repr(error))


def emit_held(request, lease):
    emit(request, "held", token=lease.token, tokens=lease.tokens, owner=lease.owner)


def emit_leader(request, leader):
    fields = {name: getattr(leader, name, None) for name in ("owner", "token", "value")}
    emit(request, "leader", **fields)


def emit_loop(request, results):
    waits = sorted(wait for each in results for wait in each)
    p99 = waits[math.ceil(0.99 * len(waits)) - 1] if waits else 0
    emit(request, "loop", pairs=len(waits), p99WaitMs=p99 * 1000)


def options_of(request):
    times = {"ttlMs": "ttl", "waitMs": "wait", "minHoldMs": "min_hold", "maxHoldMs": "max_hold"}
    options = {name: request[key] / 1000 for key, name in times.items() if key in request}
    return options | {
        key: request[key] for key in ("shared", "limit", "label", "value") if key in request
    }


def take_for_loop(request, name):
    if request.get("library"):
        return client.lock(name, timeout=30, blocking_timeout=30)
    return locks.hold(name, wait=30)


def start_thread(target, *args):
    threading.Thread(target=target, args=args, name="driver", daemon=True).start()


def hold_in_thread(request, inbox, cancel):
    take = locks.elect if request["op"] == "elect" else locks.hold
    try:
        names = request.get("names") or request["name"]
        with take(names, cancel=cancel, **options_of(request)) as lease:
            emit_held(request, lease)
            start_thread(lambda: lease.wait_lost() and inbox.put("lost"))
            while (op := inbox.get()) != "finish":
                if op == "cancel":
                    time.sleep(request.get("cleanUpMs", 0) / 1000)
                    raise fencepost.LockCancelledError
                if op == "lost":
                    emit(request, "lost")
                else:
                    emit(request, "write", token=lease.token, isLost=lease.is_lost)
    except Exception as error:
        emit_end(request, error)
    else:
        emit_end(request, None)


def answer_in_thread(request):
    def loop(name):
        waits = []
        while (began_at := time.monotonic()) < end:
            with take_for_loop(request, name):
                waits.append(time.monotonic() - began_at)
                if request.get("jobMs"):
                    time.sleep(request["jobMs"] / 1000)
        return waits

    match request["op"]:
        case "close":
            locks.close()
            emit(request, "closed")
        case "count":
            names = [each.name for each in threading.enumerate()]
            emit(request, "count", running=names.count("fencepost"))
        case "holders":
            emit(request, "holders", owners=[each.owner for each in locks.holders(request["name"])])
        case "leader":
            with closing(locks.follow(request["name"])) as leaders:
                emit_leader(request, next(leaders))
        case "loop":
            end = time.monotonic() + request["ms"] / 1000
            with ThreadPoolExecutor(len(request["names"])) as pool:
                emit_loop(request, pool.map(loop, request["names"]))


def run_threads():
    callers = {}
    for request in map(json.loads, sys.stdin):
        if request["op"] in ("hold", "elect"):
            callers[request["id"]] = (SimpleQueue(), threading.Event())
            start_thread(hold_in_thread, request, *callers[request["id"]])
        elif request["id"] in callers:
            inbox, cancel = callers[request["id"]]
            if request["op"] == "cancel":
                cancel.set()
            inbox.put(request["op"])
        else:
            start_thread(answer_in_thread, request)


async def hold_in_task(request, inbox):
    async def job(lease):
        emit_held(request, lease)
        while True:
            try:
                while await inbox.get() != "finish":
                    emit(request, "write", token=lease.token, isLost=lease.is_lost)
                return
            except asyncio.CancelledError:
                if caller.cancelling():
                    await asyncio.sleep(request.get("cleanUpMs", 0) / 1000)
                    raise
                emit(request, "lost")  # The suite decides when a job returns, also after a loss.

    caller, run = asyncio.current_task(), locks.elect if request["op"] == "elect" else locks.run
    try:
        await run(request.get("names") or request["name"], job, **options_of(request))
    except (Exception, asyncio.CancelledError) as error:
        emit_end(request, error)
    else:
        emit_end(request, None)


async def answer_in_task(request):
    async def loop(name):
        waits = []
        while (began_at := time.monotonic()) < end:
            async with take_for_loop(request, name):
                waits.append(time.monotonic() - began_at)
                if request.get("jobMs"):
                    await asyncio.sleep(request["jobMs"] / 1000)
        return waits

    match request["op"]:
        case "close":
            await locks.aclose()
            emit(request, "closed")
        case "count":
            names = [each.get_name() for each in asyncio.all_tasks()]
            emit(request, "count", running=names.count("fencepost"))
        case "holders":
            holders = await locks.holders(request["name"])
            emit(request, "holders", owners=[each.owner for each in holders])
        case "leader":
            async with aclosing(locks.follow(request["name"])) as leaders:
                emit_leader(request, await anext(leaders))
        case "loop":
            end = time.monotonic() + request["ms"] / 1000
            emit_loop(request, await asyncio.gather(*map(loop, request["names"])))


async def run_tasks():
    lines, callers, answers = asyncio.StreamReader(limit=2**24), {}, []
    protocol = asyncio.StreamReaderProtocol(lines)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    async for line in lines:
        request = json.loads(line)
        if request["op"] in ("hold", "elect"):
            inbox = asyncio.Queue()
            task = asyncio.create_task(hold_in_task(request, inbox), eager_start=True)
            callers[request["id"]] = (inbox, task)
        elif request["id"] not in callers:
            answers.append(asyncio.create_task(answer_in_task(request)))
        elif request["op"] == "cancel":
            callers[request["id"]][1].cancel()
        else:
            callers[request["id"]][0].put_nowait(request["op"])


client, is_async = connect(), settings["form"] == "asyncio"
locks = (fencepost.asyncio if is_async else fencepost).Locks(client)
emit({"id": 0}, "ready")
if is_async:
    asyncio.run(run_tasks())
else:
    run_threads()
