"""Commands that are due together. Tasks that start in one turn of the loop make that certain."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from functools import wraps

import pytest
import redis.asyncio
import valkey.asyncio
from conftest import in_loop, until

import fencepost
from fencepost import LockRefusedError, LockTakenError
from fencepost.asyncio import Locks


@pytest.fixture
def pipelines(monkeypatch):
    """Has the commands of each pipeline."""

    def spy_on(pipeline_class):
        def spy(pipeline, **options):
            sent.append([words for words, _ in pipeline.command_stack])
            return execute(pipeline, **options)

        execute = pipeline_class.execute
        monkeypatch.setattr(pipeline_class, "execute", spy)

    sent = []
    for library in (redis, redis.asyncio, valkey, valkey.asyncio):
        spy_on(library.client.Pipeline)
    return sent


async def take_each(locks, names, **options):
    calls = [locks.acquire(each, **options) for each in names]
    return await asyncio.gather(*calls, return_exceptions=True)


async def release_each(leases):
    await asyncio.gather(*(each.release() for each in leases))


@pytest.mark.parametrize("client_class", [redis.asyncio.Redis, valkey.asyncio.Valkey])
@in_loop
async def test_each_call_gets_its_own_reply(server, name, pipelines, client_class):
    names = [f"{name}:{at}" for at in range(300)]
    server.admin.set(names[0], "rival")
    async with client_class(port=server.port) as client, Locks(client) as locks:
        taken, *leases = await take_each(locks, names)
        assert isinstance(taken, LockTakenError)
        for lease in leases:
            [holder] = await locks.holders(lease.names[0])
            assert (holder.owner, holder.token) == (lease.owner, lease.token)
        await release_each(leases)
    assert 20 < max(map(len, pipelines)) <= 100
    assert server.admin.keys(f"{name}*") == names[:1]


@pytest.mark.parametrize("client_class", [redis.Redis, valkey.Valkey])
def test_threads_share_pipelines(server, name, pipelines, client_class):
    def work(lock):
        with locks.hold(lock) as lease:
            assert server.admin.get(lock) == lease.owner

    def has_pipelined():
        list(pool.map(work, [f"{name}:{at}" for at in range(20)]))
        return pipelines

    client = client_class(port=server.port)
    with client, fencepost.Locks(client) as locks, ThreadPoolExecutor(20) as pool:
        until(has_pipelined)
    assert not server.admin.keys(f"{name}*")


@pytest.mark.parametrize("bad_name", ["forbidden", "\ud800"], ids=["by the server", "by redis-py"])
@in_loop
async def test_refusal_concerns_only_its_own_call(server, name, pipelines, bad_name):
    login = server.user(f"resetkeys ~{name}* +klock +kunlock")
    async with redis.asyncio.Redis(port=server.port, **login) as client, Locks(client) as locks:
        first, refused, last = await take_each(locks, [f"{name}:a", bad_name, f"{name}:b"])
        assert len(pipelines[0]) == 3
        assert isinstance(refused, LockRefusedError)
        await release_each([first, last])


@in_loop
async def test_copies_and_extensions_pass_silent_pipelines(server, name, events, monkeypatch):
    async def hang(pipeline, **_):
        silent.append(pipeline.command_stack)
        await asyncio.Event().wait()

    silent, names = [], [f"{name}:{at}" for at in range(20)]
    monkeypatch.setattr(redis.asyncio.client.Pipeline, "execute", hang)
    client = redis.asyncio.Redis(port=server.port)
    async with client, Locks(client, on_event=events.append) as locks:
        leases = await take_each(locks, names, ttl=3)
        while sum(each.stage == "extend" for each in events) < 20:
            assert not any(each.is_lost for each in leases)
            await asyncio.sleep(0.01)
        assert [len(each) for each in silent] == [20]
        await release_each(leases)
    assert not server.admin.exists(*names)


@pytest.mark.parametrize("place", ["subclass", "instance", "class", "connection"])
@in_loop
async def test_hook_sees_each_command_in_its_callers_context(server, name, place, monkeypatch):
    def add_prefix(method):
        @wraps(method)
        def send(self, *words, **options):
            if words[0] in ("KLOCK", "KUNLOCK"):
                words = (words[0], f"{tenant.get()}:{words[1]}", *words[2:])
            return method(self, *words, **options)

        return send

    async def take(own):
        tenant.set(own)
        return await locks.acquire(name)

    tenant, client = ContextVar("tenant"), redis.asyncio.Redis(port=server.port)
    execute, connection_class = add_prefix(type(client).execute_command), redis.asyncio.Connection
    match place:
        case "subclass":
            subclass = type("Prefixing", (redis.asyncio.Redis,), {"execute_command": execute})
            client = subclass(port=server.port)
        case "instance":
            client.execute_command = lambda *words: execute(client, *words)
        case "class":
            monkeypatch.setattr(type(client), "execute_command", execute)
        case "connection":
            send = add_prefix(connection_class.send_command)
            monkeypatch.setattr(connection_class, "send_command", send)
    async with client, Locks(client) as locks:
        leases = await asyncio.gather(*map(take, "abc"))
        assert sorted(server.admin.keys(f"*{name}")) == [f"{each}:{name}" for each in "abc"]
        await release_each(leases)
    assert not server.admin.keys(f"*{name}")


@in_loop
async def test_single_connection_keeps_its_login(server, name):
    client = redis.asyncio.Redis(port=server.port, single_connection_client=True)
    async with client, Locks(client) as locks:
        login = server.user("+get")
        await client.auth(login["password"], login["username"])
        results = await take_each(locks, [f"{name}:a", f"{name}:b"])
    assert [type(each) for each in results] == [LockRefusedError] * 2
