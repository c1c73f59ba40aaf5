"""A caller's share in a call, and the rules for nested calls."""

import inspect
import math
import sys
import threading
from collections.abc import Generator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from types import CoroutineType, FrameType
from typing import Self

from fencepost._calls import Call, Hook, Terms
from fencepost._errors import LockLostError, LockTakenError
from fencepost._protocol import BRIEF_SECONDS, RELEASE_SECONDS, Listener, run_call

JOIN_ADVICE = (
    "reentrant=True joins only the lease of a surrounding with block or job, "
    "if that is exclusive or has the same mode"
)

# A context, unlike a thread, isn't reused for another request while a generator holds a lock.
_own_leases: ContextVar[tuple[BaseLease, ...]] = ContextVar("fencepost_leases", default=())


class BaseLease:
    """The part of `Lease` that is the same for threads and asyncio."""

    def __init__(
        self, listener: Listener, terms: Terms, hook: Hook | None, block: FrameType | None = None
    ) -> None:
        self._listener, self._terms, self._call = (
            listener,
            terms,
            Call(listener.engine, terms, hook),
        )
        self._thread, self._has_begun = threading.get_ident(), False
        self._block, self._is_detached = block, False

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the locks."""
        return self._terms.names

    @property
    def tokens(self) -> tuple[int, ...]:
        """The fencing token of each lock, in the order of `names`."""
        tokens = dict(zip(self._call.terms.names, self._call.tokens, strict=True))
        return tuple(tokens[name] for name in self.names)

    @property
    def token(self) -> int:
        """The fencing token of the first lock. Send it with each write."""
        return self.tokens[0]

    @property
    def owner(self) -> str:
        """The value that identifies this lease on the server."""
        return self._call.owner

    @property
    def is_lost(self) -> bool:
        """Whether the lease is lost or released. This is right even directly after a pause."""
        return self not in self._call.leases or self._call.is_lost()

    def check(self) -> None:
        """Raises `LockLostError` if `is_lost`. Call it before each write."""
        if self.is_lost:
            self._raise_loss()
            raise LockLostError(f"{self._call.subject} was already released")

    def release_soon(self) -> None:
        """Starts the release, and returns at once. Safe in any thread or finalizer."""
        if self._leave():
            self._report_end()

    def detach(self) -> Self:
        """Declares that the caller no longer works under this lease, and returns the lease.

        Call it before you pass a lease to another thread. The caller's later calls then wait for
        the lease like anyone else's.
        """
        self._is_detached = True
        return self

    def _join(self) -> bool:
        """Shares the caller's lease, if the call asks for that and the lease covers it."""
        terms, own_call = self._terms, self._call
        for outer in self._find_own() if terms.reentrant else ():
            held = outer._call.terms
            is_covered = held.mode in ((), terms.mode) and set(terms.names) <= set(held.names)
            if is_covered and outer._is_block_running():
                self._call, self._has_begun = outer._call, True
                self._call.leases.add(self)
                # This needs no mutex: if `outer` is still there, its release will see this lease.
                if not outer.is_lost:
                    self._register()
                    return True
                self.release_soon()
                self._call, self._has_begun = own_call, False
        return False

    def _is_block_running(self) -> bool:
        """Returns whether the current call comes from the body of this lease's `with` block.

        The context doesn't prove that. A handle may have been passed on, and a suspended generator
        leaves its lease in the context of its reader, which may advance other generators.
        """
        if (block := self._block) is None:
            return False
        if isinstance(block.f_generator, CoroutineType):
            return True  # While it waits, only the tasks that it has started have its context.
        frame = inspect.currentframe()
        while frame and frame is not block:
            frame = frame.f_back
        return frame is block

    def _would_wait_for_own_thread(self) -> bool:
        mode = self._terms.mode
        # A handle may have been passed on, so a single try for its lock is no mistake.
        calls = {
            each._call
            for each in self._find_own()
            if each._thread == self._thread and (each._block or self._terms.wait)
        }
        # Read locks and permits exclude only other modes, until the permits run out.
        is_excluded = any(not mode or each.terms.mode[:1] != mode[:1] for each in calls)
        return is_excluded or len(calls) >= (self._terms.limit or math.inf)

    @contextmanager
    def _waiting(self) -> Generator[None]:
        """Surrounds the wait for `decided`, and reports exactly one end of it."""
        call = self._call
        call.report("wait")
        try:
            yield
            if isinstance(call.error, LockTakenError) and self._find_own():
                raise LockTakenError(f"{call.error}; the caller itself holds it, and {JOIN_ADVICE}")
            if call.error:
                raise call.error
            if call.is_lost():
                raise LockLostError(f"{call.loss}, before its job began")
        except BaseException as error:
            call.report("fail", error)
            raise
        self._has_begun = True
        self._register()
        call.report("acquire")

    def _start(self) -> None:
        call = self._call
        call.leases.add(self)
        call.engine.post(partial(call.engine.start, call, run_call(call, self._listener)))

    def _leave(self) -> bool:
        """Returns whether this was the last lease of its call, so that the release has begun."""
        call = self._call
        if self not in call.leases:
            return False
        if self._has_begun:
            call.is_held = not call.is_lost()
        call.leases.discard(self)
        self._block = None  # The frame's variables include this lease.
        if call.leases or not call.engine.is_ours:
            return False
        call.engine.post(partial(call.engine.stop, call))
        return True

    def _seconds_to_release_after(self, error: BaseException | None) -> float:
        """A cancellation or Ctrl-C isn't an `Exception`, and mustn't wait for a frozen node."""
        is_cancelled = error is not None and not isinstance(error, Exception)
        return RELEASE_SECONDS if self._has_begun and not is_cancelled else BRIEF_SECONDS

    def _report_end(self) -> None:
        call = self._call
        if not call.finished.is_set():
            call.engine.guard(call)
        if self._has_begun:
            if call.loss:
                call.report_once("lose")
            call.report_once("release")

    def _raise_loss(self) -> None:
        if loss := self._call.loss:
            self._call.report_once("lose")
            raise LockLostError(*loss.args) from loss.__cause__

    def _register(self) -> None:
        _own_leases.set((*(each for each in _own_leases.get() if not each.is_lost), self))

    def _find_own(self) -> list[BaseLease]:
        """Returns the caller's trusted leases that have one of these locks."""
        names, engine = set(self.names), self._call.engine
        return [
            each
            for each in _own_leases.get()
            if each._call.engine is engine
            and not names.isdisjoint(each._call.terms.names)
            and not (each._is_detached or each.is_lost)
        ]


def find_block() -> FrameType:
    """Returns the frame of the `with` statement that is entering the calling generator.

    It looks through the application's own context managers.
    """

    def is_entry(frame: FrameType | None) -> bool:
        return frame is not None and frame.f_code.co_name in ("__enter__", "__aenter__")

    frame = sys._getframe(1)
    while frame.f_back and (is_entry(frame) or (frame.f_generator and is_entry(frame.f_back))):
        frame = frame.f_back
    return frame
