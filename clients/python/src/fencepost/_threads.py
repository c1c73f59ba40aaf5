"""The locks for threads and gevent.

A caller never runs the engine or the library itself. So it can leave a frozen node or be cancelled,
and neither Ctrl-C nor a finalizer can interrupt the engine.
"""

import atexit
import inspect
import math
import os
import sys
import threading
import weakref
from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from contextvars import Context
from functools import partial
from typing import Any, Self, Unpack, cast

from fencepost._calls import Call, Holder, Hook, Names, Options, Terms
from fencepost._engine import TICK_SECONDS, Callback, Client, Engine, Routine, Steps, now
from fencepost._errors import LockCancelledError, LocksClosedError, NestedLockError
from fencepost._inbox import Bell, Inbox
from fencepost._lease import JOIN_ADVICE, BaseLease, find_block
from fencepost._protocol import (
    BRIEF_SECONDS,
    FOLLOW_SECONDS,
    RELEASE_SECONDS,
    Follower,
    Listener,
    Lookup,
    settle,
)


class Lease(BaseLease):
    """One hold of a lock, which is extended until it is released. Any thread may use it."""

    _cancel: threading.Event | None = None

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Sleeps until the lease is lost or released, or for `timeout`. Returns `is_lost`."""
        self._call.ended.wait(math.inf if timeout is None else timeout, lambda: self.is_lost)
        return self.is_lost

    def release(self) -> None:
        """Releases the lock, and raises `LockLostError` if the lease was lost before.

        It waits up to ten seconds for the server, but only briefly once `cancel` is set or during
        Ctrl-C, and never in a finalizer. A repetition does nothing.
        """
        if self in self._call.leases:
            self._release(self._seconds_to_release_after(sys.exception()))
            self._raise_loss()

    def _wait(self, cancel: threading.Event | None) -> None:
        self._cancel = cancel
        if self._join():
            return
        call = self._call
        with self._waiting():
            if self._would_wait_for_own_thread():
                raise NestedLockError(
                    f"this thread already holds {call.subject}, and would wait for itself; "
                    f"{JOIN_ADVICE}; detach() a lease that you pass to another thread"
                )
            call.is_cancelled = cancel is not None and cancel.is_set()
            self._start()
            if cancel:
                call.engine.post(partial(cast(_ThreadEngine, call.engine).watch, call, cancel))
            call.decided.wait(math.inf)
            _require_result(call.engine, call.decided)

    def _release(self, seconds: float) -> None:
        if self._leave():
            try:
                if not _is_in_finalizer():
                    self._wait_for_release(seconds)
            finally:
                self._report_end()

    def _wait_for_release(self, seconds: float) -> None:
        for _ in range(math.ceil(seconds / BRIEF_SECONDS)):
            if self._call.finished.wait(BRIEF_SECONDS) or (self._cancel and self._cancel.is_set()):
                return


class Locks:
    """Takes locks through your client of redis-py or valkey-py.

    Create one for your program. All threads may share it, and it may be created before a fork.
    `on_event` is called at each stage of a call, in the caller's context.
    """

    def __init__(self, client: Client, *, on_event: Hook | None = None) -> None:
        if not hasattr(client, "execute_command") or hasattr(client, "__aenter__"):
            raise TypeError(
                f"Locks needs a client of redis-py or valkey-py, but got {type(client)}; "
                "for an asyncio client, use fencepost.asyncio.Locks"
            )
        self._client, self._hook, self._is_closed = client, on_event, False
        self._engines: dict[int, _ThreadEngine] = {}  # by process

    def hold(
        self, names: Names, *, cancel: threading.Event | None = None, **options: Unpack[Options]
    ) -> AbstractContextManager[Lease]:
        """Holds one lock, or all locks of a list, for a `with` block.

        Setting `cancel` ends the wait. Raises a subclass of `LockError` if the block can't begin,
        and `LockLostError` after a block whose lease was lost, unless the block has raised.
        """
        return self._hold(Terms.of(names, **options), cancel)

    def acquire(
        self, names: Names, *, cancel: threading.Event | None = None, **options: Unpack[Options]
    ) -> Lease:
        """Takes a lock as `hold` does, and keeps it until any thread calls `Lease.release`."""
        lease = Lease(self._get_engine().listener, Terms.of(names, **options), self._hook)
        try:
            lease._wait(cancel)
            return lease
        except BaseException:
            lease._release(BRIEF_SECONDS)
            raise

    def elect(
        self,
        name: str,
        *,
        value: str | None = None,
        ttl: float = 10,
        label: str | None = None,
        cancel: threading.Event | None = None,
    ) -> AbstractContextManager[Lease]:
        """Waits as a standby, and leads for a `with` block. Leaving the block resigns.

        Followers see `value`. The wait outlasts outages, and raises no alert on the server.
        """
        return self._hold(Terms.of_candidate(name, value, ttl, label), cancel)

    def follow(
        self, name: str, *, cancel: threading.Event | None = None
    ) -> Generator[Holder | None]:
        """Yields the leader, or None, at first and after each change, until `cancel` or `close`."""
        follower = Follower()

        def is_over() -> bool:
            return self._is_closed or (cancel is not None and cancel.is_set())

        with suppress(LocksClosedError):
            while not is_over():
                lookup = Lookup(self._get_engine(), name)
                if lookup.finished.wait(math.inf, is_over) and follower.has_news(lookup):
                    yield follower.leader
                lookup.engine.new_flag().wait(FOLLOW_SECONDS, is_over)

    def holders(self, name: str) -> list[Holder]:
        """Returns the current holders of a lock. The leader of an election is its only holder."""
        lookup = Lookup(self._get_engine(), name)
        lookup.finished.wait(math.inf)
        _require_result(lookup.engine, lookup.finished)
        return lookup.result()

    def close(self) -> None:
        """Ends all waits, and waits for pending releases. Running jobs keep their locks.

        Your client stays open.
        """
        self._is_closed = True
        if engine := self._engines.get(os.getpid()):
            engine.post(engine.close)
            engine.wait_for_releases()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @contextmanager
    def _hold(self, terms: Terms, cancel: threading.Event | None) -> Generator[Lease]:
        lease = Lease(self._get_engine().listener, terms, self._hook, find_block())
        try:
            lease._wait(cancel)
            yield lease
            lease.release()
        except BaseException as error:
            lease._release(lease._seconds_to_release_after(error))
            raise
        finally:
            lease._call.leases.discard(lease)  # in case that Ctrl-C has interrupted the release

    def _get_engine(self) -> _ThreadEngine:
        if self._is_closed:
            raise LocksClosedError
        if (engine := self._engines.get(os.getpid())) is None:
            # This needs no mutex, which a fork could copy while it is locked.
            created = _ThreadEngine(self._client)
            engine = self._engines.setdefault(created.pid, created)
            weakref.finalize(self, created.post, created.close).atexit = False
            if engine is not created or self._is_closed:
                created.post(created.close)
        return engine


class _Latch:
    """An event that is set once. Unlike with `threading.Event`, setting it can never block."""

    def __init__(self, engine: _ThreadEngine) -> None:
        self._engine, self._is_set, self._gate = engine, False, threading.Lock()
        self._gate.acquire()

    def set(self) -> None:
        self._is_set = True
        self._gate.release()

    def is_set(self) -> bool:
        return self._is_set

    def wait(self, seconds: float, should_stop: Callable[[], bool] | None = None) -> bool:
        end = now() + seconds
        while not self._is_set and self._engine.is_alive and not (should_stop and should_stop()):
            if (left := end - now()) <= 0:
                break
            if self._gate.acquire(timeout=min(left, 1 if should_stop else 5)):
                self._gate.release()  # for the next waiter
        return self._is_set


class _EngineThread(threading.Thread):
    def __init__(self, work: Callable[[Bell], None]) -> None:
        super().__init__(name="fencepost", daemon=True, context=Context())
        self._work, self._bell = work, Bell()

    def run(self) -> None:
        with closing(self._bell):
            self._work(self._bell)


class _ThreadEngine(Engine):
    """Has one thread for the timer, one for each call of the library, and one to spare.

    The workers take turns to run the engine. A worker runs the first operation that it has caused
    itself, so that a command needs only the switches from its caller and back.
    """

    _IDLE_SECONDS = 10

    def __init__(self, client: Client) -> None:
        monkey = sys.modules.get("gevent.monkey")
        if monkey and monkey.is_module_patched("socket") != monkey.is_module_patched("threading"):
            # A waiter would block the greenlet that holds its lock.
            raise RuntimeError("Locks needs gevent to patch threads too; call monkey.patch_all()")
        super().__init__(client)
        self.listener = Listener(self, lambda pubsub: pubsub.close())
        self._cancels: dict[Call, threading.Event] = {}
        self._mutex = threading.Lock()
        # None asks a worker to look for actions.
        self._jobs = Inbox[Callable[[], object] | None]()
        self._alarms = Inbox[float]()
        self._new_jobs: list[Callable[[], object]] = []
        self._worker_count, self._job_count, self._has_ended = 1, 0, False
        _EngineThread(self._work).start()
        _EngineThread(self._keep_time).start()
        _engines.add(self)

    @property
    def is_alive(self) -> bool:
        return self.is_ours and not self._has_ended

    def summon(self) -> None:
        self._jobs.put(None)

    def perform(self, routine: Routine, operation: Callable[[], Any], callback: Callback) -> None:
        context = routine.context.copy()

        def job() -> None:
            try:
                result, failure = context.run(operation), None
            except BaseException as error:
                result, failure = None, error
            self._actions.append(partial(callback, result, failure))

        self._new_jobs.append(job)

    def defer(self, routine: Routine, hook: Callable[[], None]) -> None:
        self.perform(routine, hook, lambda *_: None)

    def set_alarm(self, seconds: float) -> None:
        self._alarms.put(seconds)

    def new_flag(self) -> _Latch:
        return _Latch(self)

    def guard(self, routine: Routine) -> None:
        """Does nothing, because `_wait_for_all_releases` covers all routines."""

    def watch(self, call: Call, cancel: threading.Event) -> None:
        """An event has no callbacks, and thousands of polling callers would starve the workers."""

        def poll() -> Steps[None]:
            while self._cancels:
                yield now() + 0.1
                for call, cancel in list(self._cancels.items()):
                    if call.decided.is_set() or not call.leases:
                        del self._cancels[call]
                    elif cancel.is_set():
                        call.is_cancelled = True
                        self.wake(call)

        if not self._cancels:
            self.start(Routine(self), poll())
        self._cancels[call] = cancel

    def wait_for_releases(self) -> None:
        if self.is_ours and not _is_in_finalizer():
            settle(self).finished.wait(RELEASE_SECONDS + 1)

    def _work(self, bell: Bell) -> None:
        while not self._has_ended:
            try:
                job = self._jobs.get(bell, self._IDLE_SECONDS)
            except TimeoutError:
                self._stay_out_of_child()
                with self._mutex:
                    if self._worker_count > self._job_count + 1:
                        self._worker_count -= 1
                        return
                continue
            if job is None:
                job = self._run_engine(has_finished_job=False)
            while job:
                self._stay_out_of_child()
                job()
                job = self._run_engine(has_finished_job=True)
        self._jobs.put(None)  # for the next worker

    def _run_engine(self, *, has_finished_job: bool) -> Callable[[], object] | None:
        """Handles the posted actions, and returns the next job for this worker."""
        self._stay_out_of_child()
        with self._mutex:
            self.handle()
            # The worker with the next reply, or else the timer, sends the new commands together.
            if sum(map(len, self._in_flight)) >= 4 and now() < self._heard_at + TICK_SECONDS:
                self._is_summoned = True
                self._tick_by(now() + TICK_SECONDS)
            jobs, self._new_jobs = self._new_jobs, []
            self._job_count += len(jobs) - has_finished_job
            with suppress(RuntimeError, OSError):  # The jobs then wait for a worker.
                while self._worker_count <= self._job_count:
                    _EngineThread(self._work).start()
                    self._worker_count += 1
            if self.is_closed and not self.routines:
                self._has_ended = True
                self._alarms.put(0)
        for job in jobs[1:]:
            self._jobs.put(job)
        return jobs[0] if jobs else None

    def _keep_time(self, bell: Bell) -> None:
        seconds = None
        while not self._has_ended:
            try:
                seconds = self._alarms.get(bell, seconds)
            except TimeoutError:
                seconds = None
                self._stay_out_of_child()
                self._actions.append(self.tick)
                self.summon()

    def _stay_out_of_child(self) -> None:
        """gevent's threads survive a fork. If such a thread ended, Python would print an error."""
        if not self.is_ours:
            threading.Event().wait()


_engines = weakref.WeakSet[_ThreadEngine]()


@atexit.register
def _wait_for_all_releases() -> None:
    for engine in list(_engines):
        engine.wait_for_releases()


def _require_result(engine: Engine, done: _Latch) -> None:
    if not engine.is_ours:
        raise LockCancelledError("the call belongs to the parent process")
    if not done.is_set():  # The engine had ended before the call reached it.
        raise LocksClosedError


def _is_in_finalizer() -> bool:
    """A finalizer interrupts any code, which may hold a mutex that the release needs."""
    if isinstance(sys.exception(), GeneratorExit) or sys.is_finalizing():
        return True
    frame, finalize = inspect.currentframe(), weakref.finalize.__call__.__code__
    while frame:
        if frame.f_code.co_name == "__del__" or frame.f_code is finalize:
            return True
        frame = frame.f_back
    return isinstance(threading.current_thread(), _EngineThread)
