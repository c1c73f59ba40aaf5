"""Cases that only Python has. The arguments are the name of a function, and a server's port."""

import asyncio
import os
import sys

import fencepost_lock
import fencepost_lock_async
import redis.asyncio
from redis.exceptions import LockNotOwnedError

port = int(sys.argv[2])
observer = redis.Redis(port=port)


def release_at_end_of_asyncio_run():
    async def work(held):
        async with fencepost_lock_async.Locks(redis.asyncio.Redis(port=port)).hold("job"):
            held.set()
            await asyncio.Event().wait()

    async def main():
        held = asyncio.Event()
        task = asyncio.create_task(work(held))
        await held.wait()
        assert observer.exists("job")
        task.cancel()

    asyncio.run(main())
    assert not observer.exists("job")


def release_if_every_step_is_cancelled():
    async def work(held):
        async with fencepost_lock_async.Locks(redis.asyncio.Redis(port=port)).hold("job"):
            held.set()
            await asyncio.Event().wait()

    async def main():
        held = asyncio.Event()
        task = asyncio.create_task(work(held))
        await held.wait()
        while task.cancel():  # as a cancel scope of AnyIO does
            await asyncio.sleep(0)
        async with asyncio.timeout(20):
            while observer.exists("job"):
                await asyncio.sleep(0.01)

    asyncio.run(main())


def cancel_block_if_login_cannot_be_fetched():
    class Vault(redis.CredentialProvider):
        is_down = False

        async def get_credentials_async(self):
            if self.is_down:
                raise RuntimeError("the vault is down")
            return "app", "secret"

    async def main():
        vault = Vault()
        client = redis.asyncio.Redis(port=port, credential_provider=vault)
        async with fencepost_lock_async.Locks(client).hold("job", ttl=3):
            vault.is_down = True
            observer.execute_command("CLIENT", "KILL", "USER", "app")
            try:
                await asyncio.sleep(30)
                raise AssertionError("the block has outlived its lease")
            finally:
                vault.is_down = False

    observer.execute_command("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@lock")
    try:
        asyncio.run(main())
    except LockNotOwnedError:
        return
    raise AssertionError("the loss wasn't reported")


def keep_lock_if_forked_child_exits():
    with fencepost_lock.Locks(redis.Redis(port=port)).hold("job"):
        if os.fork() == 0:
            sys.exit()
        os.wait()
        assert observer.exists("job")


globals()[sys.argv[1]]()
print("passed")
