import asyncio
import gc
import time
from contextlib import aclosing, asynccontextmanager

import pytest
import redis.asyncio
import valkey.asyncio
from conftest import in_loop

from fencepost import LockLostError, LocksClosedError, LockTakenError
from fencepost.asyncio import Locks

CLIENTS = {
    "plain": lambda port: redis.asyncio.Redis(port=port),
    "pool of two": lambda port: redis.asyncio.Redis(port=port, max_connections=2),
    "cluster": lambda port: redis.asyncio.RedisCluster("127.0.0.1", port),
    "valkey": lambda port: valkey.asyncio.Valkey(port=port),
    "valkey cluster": lambda port: valkey.asyncio.ValkeyCluster("127.0.0.1", port),
}


@asynccontextmanager
async def connect(server, kind="plain", **options):
    async with CLIENTS[kind](server.port) as client, Locks(client, **options) as locks:
        yield locks


async def until(condition):
    async with asyncio.timeout(20):
        while not condition():  # noqa: ASYNC110 (the server has no event for it)
            await asyncio.sleep(0.005)


@pytest.mark.parametrize("kind", CLIENTS)
@in_loop
async def test_jobs_take_turns_and_closing_leaves_no_task(cluster, name, kind):
    async def job(lease):
        tokens.append(lease.token)
        assert [each.owner for each in await locks.holders(name)] == [lease.owner]
        return lease.token

    tokens = []
    async with connect(cluster, kind) as locks:
        results = await asyncio.gather(*(locks.run(name, job, wait=60) for _ in range(6)))
    assert tokens == sorted(set(results))
    await until(lambda: len(asyncio.all_tasks()) == 1)
    with pytest.raises(LocksClosedError):
        await locks.run(name, job)


@in_loop
async def test_loss_cancels_only_the_job(server, name, events):
    async def job(lease):
        server.admin.set(name, "rival")
        await asyncio.Event().wait()

    async with connect(server, on_event=events.append) as locks:
        with pytest.raises(LockLostError):
            await locks.run(name, job, ttl=1)
    assert asyncio.current_task().cancelling() == 0
    assert [each.stage for each in events] == ["wait", "acquire", "lose", "release"]


@pytest.mark.parametrize("has_task_for_each_step", [False, True])
@in_loop
async def test_loss_in_a_generator_reaches_its_reader(server, name, has_task_for_each_step):
    async def steps():
        async with locks.hold(name, ttl=1) as lease:
            while True:
                lease.check()
                yield lease

    async with connect(server) as locks, aclosing(steps()) as source:
        step = asyncio.ensure_future if has_task_for_each_step else lambda each: each
        lease = await step(anext(source))
        server.admin.set(name, "rival")
        await lease.wait_lost()  # The reader is busy with an item, and isn't cancelled.
        with pytest.raises(LockLostError):
            await step(anext(source))


@in_loop
async def test_deadline_ends_a_call_on_a_frozen_node(server, name, events):
    async with connect(server, on_event=events.append) as locks:
        await locks.holders(name)
        began_at = time.monotonic()
        with server.frozen(), pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1), locks.hold(name):
                pass
        assert time.monotonic() - began_at < 5  # A release would wait for ten seconds.
    assert not server.admin.exists(name)
    assert [each.stage for each in events] == ["wait", "fail"]


@in_loop
async def test_blocked_event_loop_is_no_outage(server, name, monkeypatch):
    monkeypatch.setattr("fencepost._protocol.OUTAGE_SECONDS", 0.1)
    server.admin.set(name, "rival")
    async with connect(server) as locks:
        asyncio.get_running_loop().call_later(0.001, time.sleep, 1.3)
        with pytest.raises(LockTakenError):
            await locks.acquire(name)


@in_loop
async def test_lock_is_released_although_every_step_is_cancelled(server, name):
    async with connect(server) as locks:
        task = asyncio.create_task(locks.run(name, lambda _: asyncio.Event().wait()))
        await until(lambda: server.admin.exists(name))
        while task.cancel():  # noqa: ASYNC110 (as a cancel scope of AnyIO does)
            await asyncio.sleep(0)
    assert not server.admin.exists(name)


@in_loop
async def test_nested_call_waits_and_joins_only_on_request(server, name):
    async def outer(lease):
        with pytest.raises(LockTakenError, match="the caller itself holds it"):
            await locks.acquire(name, wait=0.1)
        async with locks.hold(name, reentrant=True) as inner:
            assert inner.token == lease.token
        assert server.admin.get(name) == lease.owner
        return asyncio.create_task(locks.acquire(name, wait=30))

    async with connect(server) as locks:
        child = await locks.run(name, outer)
        await (await child).release()
    assert not server.admin.exists(name)


@in_loop
async def test_block_is_joined_by_its_tasks_but_not_by_a_sibling_generator(server, name):
    async def token():
        async with locks.hold(name, reentrant=True) as lease:
            return lease.token

    async def stream():
        async with locks.hold(name, reentrant=True) as lease:
            yield await token() == lease.token

    async with connect(server) as locks:
        async with locks.hold(name) as lease:
            assert await asyncio.create_task(token()) == lease.token
        async with aclosing(stream()) as first:
            assert await anext(first)
            with pytest.raises(LockTakenError):
                await anext(stream())
        handle = await locks.acquire(name, reentrant=True)
        with pytest.raises(LockTakenError):
            await token()
        await handle.release()


@in_loop
async def test_deadline_ends_the_release_of_a_handle_on_a_frozen_node(server, name):
    async with connect(server) as locks:
        lease, began_at = await locks.acquire(name), time.monotonic()
        with server.frozen(), pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1):
                try:
                    await asyncio.Event().wait()
                finally:
                    await lease.release()
        assert time.monotonic() - began_at < 5  # A release would wait for ten seconds.
    assert not server.admin.exists(name)


@in_loop
async def test_another_thread_or_the_collector_releases(server, name):
    async def abandoned():
        async with locks.hold(f"{name}:abandoned"):
            await asyncio.sleep(0)
            held.append(True)
            await asyncio.Future()

    held = []
    async with connect(server) as locks:
        lease = await locks.acquire(name)
        await asyncio.to_thread(lease.release_soon)
        asyncio.get_running_loop().set_exception_handler(lambda *_: None)
        asyncio.create_task(abandoned())
        await until(lambda: held)
        await until(lambda: gc.collect() >= 0 and not server.admin.keys(f"{name}*"))


def test_end_of_asyncio_run_extends_a_job_that_cleans_up_and_releases(server, name, events):
    async def job(lease):
        try:
            began.set()
            await asyncio.Event().wait()
        finally:
            await until(lambda: events[-1].stage == "extend")

    async def main():
        await anext(closer)
        locks = Locks(client, on_event=events.append)
        tasks.append(asyncio.create_task(locks.run(name, job, ttl=1.5)))
        await began.wait()
        (await locks.acquire(f"{name}:soon")).release_soon()

    began, tasks, client = asyncio.Event(), [], redis.asyncio.Redis(port=server.port)
    closer = close_at_end(client)
    asyncio.run(main())
    assert tasks[0].cancelled()
    assert server.admin.keys(f"{name}*") == []


async def close_at_end(client):
    """`asyncio.run` closes generators after all tasks have ended."""
    async with client:
        yield


@in_loop
async def test_follower_sees_the_leader_resign(server, name):
    async def lead(lease):
        leader = await anext(leaders)
        assert (leader.token, leader.value) == (lease.token, "10.0.0.1:80")

    async with connect(server) as locks, aclosing(locks.follow(name)) as leaders:
        await locks.elect(name, lead, value="10.0.0.1:80")
        assert await anext(leaders) is None
