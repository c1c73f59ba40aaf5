"""The locks for asyncio, on a client of `redis.asyncio` or `valkey.asyncio`."""

import asyncio
import sys
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from contextvars import Context
from functools import partial
from typing import Any, Self, Unpack

from fencepost._calls import Holder, Hook, Names, Options, Terms
from fencepost._engine import Callback, Client, Engine, Routine
from fencepost._errors import LocksClosedError
from fencepost._lease import BaseLease, find_block
from fencepost._protocol import (
    BRIEF_SECONDS,
    FOLLOW_SECONDS,
    RELEASE_SECONDS,
    Follower,
    Listener,
    Lookup,
    settle,
)

__all__ = ["Lease", "Locks"]


class Lease(BaseLease):
    """One hold of a lock, which is extended until it is released."""

    async def wait_lost(self) -> None:
        """Sleeps until the lease is lost or released."""
        while not self.is_lost:
            await _wait(self._call.ended, 1)

    async def release(self) -> None:
        """Releases the lock, and raises `LockLostError` if the lease was lost before.

        It waits up to ten seconds for the server, but only briefly during a cancellation. A
        repetition does nothing. From another thread, call `release_soon` instead.
        """
        if self in self._call.leases:
            await self._release(self._seconds_to_release_after(sys.exception()))
            self._raise_loss()

    async def _wait(self) -> None:
        if not self._join():
            with self._waiting():
                self._start()
                await self._call.decided.wait()

    async def _release(self, seconds: float) -> None:
        if self._leave():
            try:
                # A coroutine that the garbage collector closes can't wait.
                if not isinstance(sys.exception(), GeneratorExit):
                    await _wait(self._call.finished, seconds)
            finally:
                self._report_end()


class Locks:
    """Takes locks through your asyncio client of redis-py or valkey-py.

    Create one for each client. Its leases are extended in the event loop, so don't block that.
    `on_event` is a plain function, which is called at each stage, in the caller's context.
    """

    def __init__(self, client: Client, *, on_event: Hook | None = None) -> None:
        if not (hasattr(client, "execute_command") and hasattr(client, "__aenter__")):
            raise TypeError(
                f"Locks needs an asyncio client of redis-py or valkey-py, but got {type(client)}; "
                "for a client for threads, use fencepost.Locks"
            )
        self._client, self._hook, self._is_closed = client, on_event, False
        self._engine: _LoopEngine | None = None

    async def run[T](
        self, names: Names, job: Callable[[Lease], Awaitable[T]], **options: Unpack[Options]
    ) -> T:
        """Runs `job(lease)` in a new task under one lock, or all locks of a list.

        Returns the job's result. A loss cancels that task, and raises `LockLostError` once it has
        ended. If you cancel this call, the lock stays held until the job has cleaned up.
        """
        return await self._run(Terms.of(names, **options), job)

    def hold(self, names: Names, **options: Unpack[Options]) -> AbstractAsyncContextManager[Lease]:
        """Holds a lock for an `async with` block, which may be in a generator.

        A loss cancels nothing, because the block may be running in any task, or in none. So call
        `Lease.check` before each write. Raises `LockLostError` after a block whose lease was lost.
        """
        return self._hold(Terms.of(names, **options))

    async def acquire(self, names: Names, **options: Unpack[Options]) -> Lease:
        """Takes a lock, and keeps it until you call `Lease.release`. A loss cancels nothing."""
        lease = Lease(self._get_engine().listener, Terms.of(names, **options), self._hook)
        try:
            await lease._wait()
            return lease
        except BaseException:
            await lease._release(BRIEF_SECONDS)
            raise

    async def elect[T](
        self,
        name: str,
        job: Callable[[Lease], Awaitable[T]],
        *,
        value: str | None = None,
        ttl: float = 10,
        label: str | None = None,
    ) -> T:
        """Waits as a standby, and then leads while it runs `job` as `run` does. Returning resigns.

        Followers see `value`. The wait outlasts outages, and raises no alert on the server.
        """
        return await self._run(Terms.of_candidate(name, value, ttl, label), job)

    async def follow(self, name: str) -> AsyncGenerator[Holder | None]:
        """Yields the leader, or None, at first and after each change, until `aclose`."""
        follower = Follower()
        with suppress(LocksClosedError):
            while True:
                lookup = Lookup(self._get_engine(), name)
                await lookup.finished.wait()
                if follower.has_news(lookup):
                    yield follower.leader
                await asyncio.sleep(FOLLOW_SECONDS)

    async def holders(self, name: str) -> list[Holder]:
        """Returns the current holders of a lock. The leader of an election is its only holder."""
        lookup = Lookup(self._get_engine(), name)
        await lookup.finished.wait()
        return lookup.result()

    async def aclose(self) -> None:
        """Ends all waits, and waits for pending releases. Running jobs keep their locks.

        Your client stays open.
        """
        self._is_closed = True
        if (engine := self._engine) and engine.is_current:
            engine.post(engine.close)
            await settle(engine).finished.wait()
            await engine.cancel_operations(lambda routine: not routine.has_job)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    @asynccontextmanager
    async def _hold(self, terms: Terms) -> AsyncGenerator[Lease]:
        lease = Lease(self._get_engine().listener, terms, self._hook, find_block())
        try:
            await lease._wait()
            yield lease
            await lease.release()
        except BaseException as error:
            await lease._release(lease._seconds_to_release_after(error))
            raise

    async def _run[T](self, terms: Terms, job: Callable[[Lease], Awaitable[T]]) -> T:
        async def work() -> T:
            return await job(lease)

        async def cancel_on_loss() -> None:
            await lease.wait_lost()
            if lease._call.loss:  # A job may release its lease early, and continue.
                task.cancel()

        async with self._hold(terms) as lease:
            task = asyncio.create_task(work())
            watcher = asyncio.create_task(cancel_on_loss())
            try:
                # This passes each cancellation on to the job, and returns only after the job.
                return await task
            except asyncio.CancelledError:
                if not (caller := asyncio.current_task()) or not caller.cancelling():
                    lease._raise_loss()
                raise
            finally:
                if not watcher.get_loop().is_closed():
                    watcher.cancel()

    def _get_engine(self) -> _LoopEngine:
        if self._is_closed:
            raise LocksClosedError
        if not (self._engine and self._engine.is_current):
            self._engine = _LoopEngine(self._client)
        return self._engine


class _LoopEngine(Engine):
    """Runs in the callbacks of one event loop, with a task for each call of the library."""

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self._loop, self._context = asyncio.get_running_loop(), Context()
        self._alarm: asyncio.TimerHandle | None = None
        self._operations: dict[asyncio.Task[Any], Routine] = {}
        self._guards: set[asyncio.Task[None]] = set()
        self.listener = Listener(self, lambda pubsub: pubsub.aclose())

    @property
    def is_current(self) -> bool:
        return self.is_ours and self._loop is asyncio.get_running_loop()

    @property
    def _is_in_task(self) -> bool:
        try:
            task = asyncio.current_task()
        except RuntimeError:  # This thread has no loop.
            return False
        return task is not None and task.get_loop() is self._loop

    def summon(self) -> None:
        with suppress(RuntimeError):  # The loop is closed.
            # A task's loop is awake, which saves the system calls that wake it.
            call = self._loop.call_soon if self._is_in_task else self._loop.call_soon_threadsafe
            call(self.handle, context=self._context)

    def perform(self, routine: Routine, operation: Callable[[], Any], callback: Callback) -> None:
        async def run() -> Any:
            return await operation()

        def end(task: asyncio.Task[Any]) -> None:
            del self._operations[task]
            # The end of `asyncio.run` cancels this task too, and the routine sends another copy.
            failure = ConnectionAbortedError("cancelled") if task.cancelled() else task.exception()
            self.handle(partial(callback, None if failure else task.result(), failure))

        task = self._start_task(run(), routine.context.copy())
        self._operations[task] = routine
        task.add_done_callback(end, context=self._context)

    def defer(self, routine: Routine, hook: Callable[[], None]) -> None:
        self._loop.call_soon(hook, context=routine.context.copy())

    def set_alarm(self, seconds: float) -> None:
        if self._alarm:
            self._alarm.cancel()
        self._alarm = self._loop.call_later(seconds, self.handle, self.tick, context=self._context)

    def new_flag(self) -> asyncio.Event:
        return asyncio.Event()

    def guard(self, routine: Routine) -> None:
        """Starts a task, because `asyncio.run` waits for the tasks that it cancels."""

        async def outlast() -> None:
            try:
                await finished.wait()
            except asyncio.CancelledError:
                self.post(partial(self.stop, routine))
                await _wait(finished, 1 if routine is self.listener else RELEASE_SECONDS)
                await self.cancel_operations(lambda each: each is routine)
                raise

        def start() -> None:
            task = self._start_task(outlast(), Context())
            self._guards.add(task)
            task.add_done_callback(self._guards.discard)

        finished = routine.finished
        self.post(start)

    async def cancel_operations(self, is_chosen: Callable[[Routine], bool]) -> None:
        """Ends calls of the library that still wait for a frozen node."""
        if tasks := [task for task, routine in self._operations.items() if is_chosen(routine)]:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks, timeout=BRIEF_SECONDS)

    def _start_task[T](self, work: Coroutine[Any, Any, T], context: Context) -> asyncio.Task[T]:
        # A task that is cancelled before its first step would skip its handlers.
        return asyncio.Task(
            work, loop=self._loop, name="fencepost", context=context, eager_start=True
        )


async def _wait(event: asyncio.Event, seconds: float) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()
