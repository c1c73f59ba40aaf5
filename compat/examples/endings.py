"""Ways in which a Python program ends. The arguments are the name of a function, and a server's port."""

import asyncio
import os
import random
import signal
import sys
import threading
import time
from contextlib import suppress
from decimal import Decimal
from itertools import count

import fencepost_lock
import fencepost_lock_async
import redis.asyncio
import uvloop
from redis.exceptions import LockError, LockNotOwnedError

port = int(sys.argv[2])
observer = redis.Redis(port=port)


def release_at_end_of_asyncio_run():
    async def work(held):
        async with async_locks().hold("job"):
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
        async with async_locks().hold("job"):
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


def extend_during_clean_up_at_end_of_asyncio_run():
    async def work(held):
        async with async_locks().hold("job", ttl=1.5):
            try:
                held.set()
                await asyncio.Event().wait()
            finally:
                await asyncio.sleep(3)
                seen.append(observer.exists("job"))

    async def main():
        held = asyncio.Event()
        tasks.append(asyncio.create_task(work(held)))
        await held.wait()

    seen, tasks = [], []
    asyncio.run(main())
    assert seen == [1]
    assert not observer.exists("job")


def use_one_locks_in_several_event_loops():
    async def main():
        async with locks.hold("job", wait=0):
            pass

    locks = async_locks()
    for run in (asyncio.run, asyncio.run, uvloop.run):
        run(main())
        until_alone()


def requeue_if_event_loop_was_blocked_after_grant():
    async def work(name):
        async with locks.hold(name, ttl=1) as lease:
            assert not lease.is_lost
            time.sleep(1.2)

    async def main():
        results = await asyncio.gather(work("one"), work("two"), return_exceptions=True)
        assert [type(each) for each in results] == [LockNotOwnedError] * 2, results

    locks = async_locks()
    asyncio.run(main())


def end_dropped_locks():
    async def main():
        for _ in range(20):
            async with async_locks().hold("job"):
                pass
        await asyncio.to_thread(until_alone)

    for _ in range(20):
        with thread_locks().hold("job"):
            pass
    until(lambda: threading.active_count() == 1)
    asyncio.run(main())


def close_without_leftovers():
    async def main():
        before = count_files()
        async with async_locks() as locks, locks.hold("job"):
            pass
        assert (len(asyncio.all_tasks()), count_files()) == (1, before)

    before = count_files()
    with thread_locks() as locks, locks.hold("job"):
        pass
    assert (threading.active_count(), count_files()) == (1, before)
    asyncio.run(main())


def report_wrong_path_of_certificate():
    async def main():
        async with async_locks(**options).hold("job", wait=600):
            pass

    options = {"ssl": True, "ssl_ca_certs": "missing.crt"}
    for attempt in (
        thread_locks(**options).hold("job", wait=600).__enter__,
        lambda: asyncio.run(main()),
    ):
        try:
            attempt()
            raise AssertionError("it has connected")
        except redis.ConnectionError as error:
            assert "missing.crt" in str(error)


def release_after_exceptions_from_signal_handler():
    def interrupt(*_):
        raise KeyboardInterrupt

    locks, delays = thread_locks(), random.Random(1)
    signal.signal(signal.SIGALRM, interrupt)
    with locks.hold("job"):
        pass
    for _ in range(500):
        with suppress(KeyboardInterrupt):
            signal.setitimer(signal.ITIMER_REAL, delays.uniform(0.00001, 0.003))
            while True:
                with locks.hold("job", ttl=600):
                    pass
    until(lambda: not observer.exists("job"))


def continue_after_exception_at_any_line_of_refused_call():
    """A signal handler can raise an exception at any line. A trace function chooses the line."""

    def trace(frame, event, _):
        if frame.f_code.co_filename != fencepost_lock.__file__:
            return None
        if event == "line" and next(lines) == chosen:
            raise KeyboardInterrupt
        if event == "line":
            time.sleep(0.002)  # lets the file's thread fall asleep
        return trace

    observer.execute_command("KLOCK", "taken", "test", 600_000)
    locks = thread_locks()
    for chosen in count():
        with locks.hold("job", wait=0):
            lines = count()
        sys.settrace(trace)
        with suppress(KeyboardInterrupt, LockError), locks.hold("taken", wait=0):
            raise AssertionError("it has got a taken lock")
        sys.settrace(None)
        if next(lines) <= chosen:
            assert chosen > 20
            return


def accept_decimal_times():
    async def main():
        async with async_locks().hold("job", **times):
            assert 20 < observer.ttl("job") <= 30

    times = {"ttl": Decimal(30), "wait": Decimal("0.5")}
    locks = thread_locks()
    with locks.hold("other"), locks.hold("job", ttl=times["ttl"]):
        assert 20 < observer.ttl("job") <= 30
    with locks.hold("job", **times):
        pass
    asyncio.run(main())
    assert observer.keys() == []


def thread_locks(**options):
    return fencepost_lock.Locks(redis.Redis(port=port, **options))


def async_locks(**options):
    return fencepost_lock_async.Locks(redis.asyncio.Redis(port=port, **options))


def count_files():
    return len(os.listdir("/dev/fd"))


def until_alone():
    until(lambda: len(observer.client_list()) == 1)


def until(condition):
    end = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.02)


globals()[sys.argv[1]]()
print("passed")
