"""Runs routines, and sends their commands through the application's client (rule 10).

A routine is a generator that yields the time until which it sleeps. Any event that concerns it
resumes it earlier, so it checks its conditions in a loop. Only one routine runs at a time, and none
blocks. The subclasses of `Engine` supply threads or tasks for the library's calls, and a timer.

Routines aren't tasks of asyncio, because `asyncio.run` cancels all tasks at its end, when jobs that
clean up still need their extensions.
"""

import logging
import math
import os
import re
import socket
import sys
import time
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Generator, Sequence
from contextvars import Context, copy_context
from enum import IntEnum
from functools import partial
from heapq import heapify, heappop, heappush
from itertools import count
from typing import Any, NoReturn, Protocol

from fencepost._errors import LockOutageError, LockRefusedError, describe_silence, is_temporary

logger = logging.getLogger("fencepost")

# This clock continues while the machine is suspended, which time.monotonic does only on Windows.
if sys.platform == "win32":
    now = time.monotonic
else:
    now = partial(time.clock_gettime, getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))

OUTAGE_SECONDS = 5
TICK_SECONDS = 0.005  # Timers that are closer than this share an alarm.
_COPY_SECONDS = 0.5
_RETRY_SECONDS = 0.1
_COPIES_MAX = 4
# This leaves a third of redis-py's default pool to the application.
_CONNECTIONS_MAX = 64
_JOINED_MAX = 64  # With half of the connections, this stays below rule 10's 100 KLOCKs.
_PLAIN_MODULE = re.compile(r"(redis|valkey)(\.asyncio)?\.(client|connection|sentinel)")

type Steps[T] = Generator[float, None, T]
type Callback = Callable[[Any, BaseException | None], None]


class Client(Protocol):
    """A client of redis-py or valkey-py: plain, from Sentinel, or in cluster mode."""

    def execute_command(self, *args: Any, **options: Any) -> Any: ...


class Routine:
    """The state of one generator. Its library calls see the context variables of its creator."""

    steps: Steps[None]
    wake_at = math.inf
    is_stopped = False  # The routine should end as soon as it can.

    def __init__(self, engine: Engine) -> None:
        self.engine, self.context, self.finished = engine, copy_context(), engine.new_flag()

    @property
    def has_job(self) -> bool:
        """Returns whether only the application can end this routine."""
        return False


class Rank(IntEnum):
    """The order in which commands get a connection."""

    EXTENSION = 0
    RELEASE = 1
    OTHER = 2
    PLACE = 3  # keeps a place in a queue alive, and shares the connections of OTHER


class Command:
    """One command with all its copies. `sent_at` belongs to the copy that was answered."""

    reply: Any = None
    failure: BaseException | None = None
    sent_at = due_at = 0.0
    is_sent = is_queued = is_answered = is_refused = is_abandoned = False

    def __init__(self, routine: Routine, rank: Rank, key: str, *words: str | int) -> None:
        self.routine, self.rank, self.key, self.words = routine, rank, key, words
        self.copies: list[float] = []  # when each copy in flight was sent


class _Copy:
    def __init__(self, command: Command, group: dict[_Copy, float]) -> None:
        self.command, self.group, self.sent_at = command, group, now()


class Engine(ABC):
    """The routines of one `Locks` in one process. Other threads may only call `post`."""

    def __init__(self, client: Any) -> None:
        self.client, self.pid, self.is_closed = client, os.getpid(), False
        self.process = f"{socket.gethostname()}:{self.pid}"
        self.routines: set[Routine] = set()
        self.releasing: dict[str, int] = {}  # the number of releases for each name
        self._actions, self._ready = deque[Callable[[], object]](), deque[Routine]()
        self._is_summoned = False  # `handle` will run soon, so a new action needn't ask for that.
        self._timers: list[tuple[float, int, Routine]] = []
        self._ids, self._alarm_at, self._heard_at = count(), math.inf, 0.0
        self._queues = [deque[Command]() for _ in Rank]
        # The copies of extensions, releases and others that each have a connection, and then those
        # that have joined one of them in a pipeline. The oldest are first.
        self._in_flight: list[dict[_Copy, float]] = [{}, {}, {}, {}]
        self._login_failure: BaseException | None = None
        self._login_due_at = 0.0
        # With TLS, a new connection costs redis-py tens of milliseconds of CPU time. So a burst
        # starts with few connections, and gets more only while the replies are quick.
        self._window: float = _COPIES_MAX
        pool_size = _find_pool_size(client)
        # A subscription keeps a connection, which a small pool needs for extensions.
        self.can_subscribe = pool_size >= 4
        self._connections_max = min(_CONNECTIONS_MAX, pool_size - self.can_subscribe)

    @abstractmethod
    def summon(self) -> None:
        """Has `handle` run soon. Like `post`, it is safe in any thread."""

    @abstractmethod
    def perform(self, routine: Routine, operation: Callable[[], Any], callback: Callback) -> None:
        """Runs a call of the library in the background, and later `handle`s its callback."""

    @abstractmethod
    def defer(self, routine: Routine, hook: Callable[[], None]) -> None:
        """Runs the application's code outside of the engine."""

    @abstractmethod
    def set_alarm(self, seconds: float) -> None:
        """Replaces the timer that `handle`s `tick`."""

    @abstractmethod
    def new_flag(self) -> Any:
        """Returns an event with `set` and `is_set`, for which callers can wait."""

    @abstractmethod
    def guard(self, routine: Routine) -> None:
        """Keeps the end of the program from cutting off a routine that no caller waits for.

        Like `post`, it is safe in any thread.
        """

    @property
    def is_ours(self) -> bool:
        """Returns false in a forked child. A fork handler would miss uWSGI, which forks in C."""
        return os.getpid() == self.pid

    def post(self, action: Callable[[], object]) -> None:
        """Has `handle` run the action soon. Never blocks, and is safe in a finalizer."""
        if self.is_ours:
            try:
                self._actions.append(action)
                if not self._is_summoned:
                    self._is_summoned = True
                    self.summon()
            except BaseException:  # After Ctrl-C, other callers still rely on the summons.
                self.summon()
                raise

    def handle(self, *actions: Callable[[], object]) -> None:
        """Runs all actions and the routines that they wake, and then sends their commands."""
        self._is_summoned = False
        self._actions.extend(actions)
        while self._actions:
            self._actions.popleft()()
            while self._ready:
                self._resume(self._ready.popleft())
        self._dispatch()
        if len(self._timers) > 4 * len(self.routines):  # Old timers keep finished calls in memory.
            self._timers = [each for each in self._timers if each[0] == each[2].wake_at]
            heapify(self._timers)
        if self._timers:
            self._tick_by(self._timers[0][0])

    def start(self, routine: Routine, steps: Steps[None]) -> None:
        routine.steps = steps
        self.routines.add(routine)
        self.wake(routine)

    def wake(self, routine: Routine) -> None:
        self._ready.append(routine)

    def stop(self, routine: Routine) -> None:
        routine.is_stopped = True
        self.wake(routine)

    def tick(self) -> None:
        self._alarm_at, time = math.inf, now()
        for copies in self._in_flight:
            # The library may wait for a frozen node for ever.
            while copies and copies[oldest := next(iter(copies))] + OUTAGE_SECONDS <= time:
                del copies[oldest]
        while self._timers and self._timers[0][0] <= time:
            wake_at, _, routine = heappop(self._timers)
            if wake_at == routine.wake_at:
                routine.wake_at = math.inf
                self.wake(routine)

    def close(self) -> None:
        self.is_closed = True
        self._ready.extend(self.routines)

    def ask(
        self, commands: Sequence[Command], until: float, should_stop: Callable[[], bool] = bool
    ) -> Steps[bool]:
        """Sends copies until each command has a reply. Returns false after `should_stop`."""
        was_paused = False
        try:
            while not should_stop():
                if not (pending := [each for each in commands if not each.is_answered]):
                    return True
                time = now()
                # A command that waits for a connection while others get replies is in no outage.
                if not pending[-1].is_sent:
                    until = max(until, self._heard_at + OUTAGE_SECONDS)
                wake_at = until
                for command in pending:
                    self._advance(command, time, until)
                    wake_at = min(wake_at, command.due_at)
                yield wake_at
                # A pause of this process is no outage either.
                if now() > wake_at + 1 and not was_paused:
                    was_paused, until = True, max(until, now() + OUTAGE_SECONDS)
            return False
        finally:
            for command in commands:
                command.is_abandoned = True

    def _resume(self, routine: Routine) -> None:
        if routine not in self.routines:
            return
        wake_at = next(routine.steps, None)
        if wake_at is None:
            self.routines.remove(routine)
            # The context holds the caller's earlier leases, whose calls have contexts too.
            routine.context, routine.wake_at = Context(), math.inf
            routine.finished.set()
        else:
            self._wake_by(routine, wake_at)

    def _wake_by(self, routine: Routine, wake_at: float) -> None:
        if wake_at < routine.wake_at:  # An earlier timer does no harm.
            routine.wake_at = wake_at
            heappush(self._timers, (wake_at, next(self._ids), routine))

    def _tick_by(self, due_at: float) -> None:
        if due_at < self._alarm_at:
            # A suspension stops timers, so the clock is read at least once a second.
            self._alarm_at = min(due_at, (time := now()) + 1)
            self.set_alarm(max(TICK_SECONDS, self._alarm_at - time))

    def _advance(self, command: Command, time: float, until: float) -> None:
        if command.is_refused or time >= until:
            self._fail(command, is_overdue=time >= until)
        if time >= command.due_at:
            # Thousands of places may wait for a connection, and `_new_copy` sets their next timer.
            is_idle = command.rank is Rank.PLACE and not command.is_sent
            command.due_at = time + (2 if is_idle else _COPY_SECONDS)
            copy_count = len([each for each in command.copies if time < each + OUTAGE_SECONDS])
            if command.failure and not copy_count:  # It has already waited for its turn.
                command.is_queued = True
                self._queues[command.rank].appendleft(command)
            elif copy_count < _COPIES_MAX and not command.is_queued:
                command.is_queued = True
                self._queues[command.rank].append(command)
            if copy_count and time >= max(self._login_due_at, self._heard_at + _COPY_SECONDS):
                self._login_due_at = time + OUTAGE_SECONDS
                self._try_login(command.routine)

    def _fail(self, command: Command, *, is_overdue: bool) -> NoReturn:
        failure, subject = command.failure, f"{command.words[0]} for the lock {command.key!r}"
        if is_overdue and self._login_failure:
            command.is_refused, failure = True, self._login_failure
        if command.is_refused:
            raise LockRefusedError(f"{subject} was refused: {failure}") from failure
        raise LockOutageError(f"{subject} got no reply: {describe_silence(failure)}") from failure

    def _try_login(self, routine: Routine) -> None:
        """By default, redis-py repeats a refused login for so long that it looks like an outage."""
        pool = getattr(self.client, "connection_pool", None)
        if sentinels := getattr(getattr(pool, "sentinel_manager", None), "sentinels", None):
            pool = sentinels[0].connection_pool
        options = dict(getattr(pool, "connection_kwargs", {}))
        if pool is None or options.pop("retry", None) is None:
            return
        connections: list[Any] = []

        def connect() -> Any:
            connections.append(pool.connection_class(**options))
            return connections[0].connect()

        def receive(_: Any, failure: BaseException | None) -> None:
            self._login_failure = failure if failure and not is_temporary(failure) else None
            for each in connections:
                self.perform(routine, each.disconnect, lambda *_: None)

        self.perform(routine, connect, receive)

    def _dispatch(self) -> None:
        """Gives free connections to queued commands. Acquisitions get at most half of them."""
        batches: list[list[_Copy]] = []
        pipeline: list[_Copy] = []
        can_pipeline = sum(map(len, self._queues)) > 1 and _can_pipeline(self.client)
        for queue in filter(None, self._queues):
            while queue:
                # One silent command holds up its whole pipeline. An extension has no time for that,
                # and a further copy must be able to pass.
                command, joined = queue[0], self._in_flight[-1]
                may_share = can_pipeline and not command.is_sent and command.rank != Rank.EXTENSION
                joins = may_share and pipeline and len(joined) < _JOINED_MAX
                if not (joins or self._has_room(command.rank)):
                    break
                queue.popleft()
                if command.is_abandoned or command.is_answered or not command.is_queued:
                    continue
                if joins:
                    pipeline.append(self._new_copy(command, joined))
                else:
                    group = self._in_flight[min(command.rank, Rank.OTHER)]
                    batches.append([self._new_copy(command, group)])
                    pipeline = batches[-1] if may_share else pipeline
        for batch in batches:
            self._send(batch)

    def _has_room(self, rank: Rank) -> bool:
        extensions, releases, others, _ = map(len, self._in_flight)
        if extensions + releases + others >= self._connections_max:
            return False
        if rank >= Rank.OTHER:
            return not others or others + 1 <= min(self._window, self._connections_max / 2)
        return rank is Rank.EXTENSION or releases + 1 <= self._window

    def _new_copy(self, command: Command, group: dict[_Copy, float]) -> _Copy:
        copy = _Copy(command, group)
        group[copy] = sent_at = copy.sent_at
        command.is_queued, command.is_sent, command.due_at = False, True, sent_at + _COPY_SECONDS
        command.copies.append(sent_at)
        self._wake_by(command.routine, command.due_at)
        return copy

    def _send(self, copies: list[_Copy]) -> None:
        first, is_alone = copies[0].command, len(copies) == 1

        def execute() -> Any:
            target = self.client
            if not is_alone:
                pipeline = target.pipeline(transaction=False)
                for copy in copies:
                    pipeline.execute_command(*copy.command.words)
                return pipeline.execute(raise_on_error=False)
            # A cluster client turns repeated TRYAGAINs into this exception, which would hide a
            # recovery period. The node's own client shows the reply.
            if type(first.failure).__name__ == "ClusterError":
                target = _find_node_client(target, first.key)
            return target.execute_command(*first.words)

        def receive(result: Any, failure: BaseException | None) -> None:
            for at, copy in enumerate(copies):
                self._receive(copy, failure or (result if is_alone else result[at]), is_alone)

        self.perform(first.routine, execute, receive)

    def _receive(self, copy: _Copy, result: Any, is_alone: bool) -> None:
        command, sent_at = copy.command, copy.sent_at
        copy.group.pop(copy, None)
        command.copies.remove(sent_at)
        if is_reply := not isinstance(result, BaseException):
            self._heard_at, self._login_failure = now(), None
            if self._queues[command.rank] and self._heard_at < sent_at + _COPY_SECONDS:
                self._window += 1 / self._window
        if command.is_answered or command.is_abandoned:
            return
        if is_reply:
            command.is_answered, command.reply, command.sent_at = True, result, sent_at
        elif not command.is_refused:
            # A pipeline may have failed for another command, such as one that can't be encoded.
            command.failure, command.is_refused = result, is_alone and not is_temporary(result)
            command.due_at = now() + _RETRY_SECONDS
        self.wake(command.routine)


def _can_pipeline(client: Any) -> bool:
    """Returns whether a pipeline is the same as single commands.

    It would bypass a subclass or a hook, which may trace commands or prefix their keys, and the
    state of a single connection. In cluster mode, one frozen node would hold up all others.
    """
    pool = getattr(client, "connection_pool", None)
    send = getattr(getattr(pool, "connection_class", None), "send_command", None)
    is_plain = all(
        _PLAIN_MODULE.fullmatch(getattr(each, "__module__", None) or "")
        and not hasattr(each, "__wrapped__")
        for each in (type(client), type(pool), client.execute_command, send)
    )
    return is_plain and not (client.connection or getattr(client, "single_connection_client", 0))


def _find_node_client(cluster: Any, key: str) -> Any:
    node = cluster.get_node_from_key(key)
    for getter in ("get_redis_connection", "get_valkey_connection"):
        if hasattr(cluster, getter):
            return getattr(cluster, getter)(node)
    return node  # In asyncio, a node is its own client.


def _find_pool_size(client: Any) -> int:
    """Returns how many connections the client opens to one node at most."""
    if hasattr(client, "connection_pool"):
        size = client.connection_pool.max_connections
    elif hasattr(client, "get_connection_kwargs"):
        size = client.get_connection_kwargs().get("max_connections")
    else:
        size = None
    return size if isinstance(size, int) else 100
