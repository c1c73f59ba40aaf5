"""A Fencepost lock for asyncio. Copy this file. It needs Python 3.11.3+ and redis-py 5.2 to 8.

One task sends the waits, extensions and releases of all callers on one connection, which has
the client's settings but not its retries. Create one `Locks` for each event loop.
"""

import asyncio
import math
import ssl
import uuid
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from itertools import count
from time import monotonic
from typing import Any

import redis.asyncio
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff

_ROUND_SIZE = 500  # commands in one pipeline
_RELEASE_SECONDS = 10  # a caller waits this long for its release, which is enough for a failover


class LockTimeout(Exception):
    """Another owner still held the lock at the end of the wait."""


class LockUnavailable(Exception):
    """The wait ended while no server was answering."""


class LockLost(Exception):
    """Another worker may have held the lock while the job was running."""


class Lease:
    """One hold of a lock. Send `token` with each write."""

    def __init__(self) -> None:
        self.token = 0
        self._trusted_until = math.inf
        self._timer: asyncio.Timeout | None = None  # cancels the job

    @property
    def is_lost(self) -> bool:
        """Reads the clock, so it is right directly after a pause. A loss is final."""
        return monotonic() >= self._trusted_until or bool(self._timer and self._timer.expired())

    def _trust_until(self, end: float) -> None:
        self._trusted_until = end
        if self._timer and not self._timer.expired():
            self._timer.reschedule(asyncio.get_running_loop().time() + end - monotonic())


class _Call:
    """The state of one `hold`. The loop asks it for its next command, and passes it the reply."""

    def __init__(self, name: str, ttl: float, wait: float) -> None:
        self.name, self.ttl, self.lease = name, ttl, Lease()
        self.key, self.owner, self.deadline = name.encode(), uuid.uuid4().hex, monotonic() + wait
        self.sent_at, self.ended_at = 0.0, math.inf
        self.attempts = self.releases = 0  # KLOCKs that may have succeeded; KUNLOCKs sent
        self.is_queued = self.was_gone = False
        self.extend_at = math.inf
        self.error: Exception | None = None
        self.answered, self.released = asyncio.Event(), asyncio.Event()

    def due(self, now: float) -> str | None:
        if self.ended_at < math.inf:
            return "KUNLOCK"
        if self.lease.token:
            return "KEXTEND" if now >= self.extend_at and not self.lease.is_lost else None
        return None if self.is_queued or self.error else "KLOCK"

    def send(self, command: str, call_id: int) -> tuple[object, ...]:
        self.sent_at = monotonic()
        if command == "KUNLOCK":
            self.releases += 1
            return (command, self.key, self.owner)
        words = (command, self.key, self.owner, math.ceil(self.ttl * 1000))
        if command == "KEXTEND":
            return words
        self.attempts += 1
        wait_ms = math.ceil(min(self.deadline - self.sent_at, 86_400) * 1000)
        return (*words, "WAIT", wait_ms, "ASYNC", call_id) if wait_ms > 0 else words

    def receive(self, command: str, reply: Any) -> None:
        self.is_queued = reply in (b"QUEUED", "QUEUED")
        if command == "KUNLOCK":
            self.was_gone = reply == 0 and self.releases == 1
            self.released.set()
        elif command == "KEXTEND":
            if reply == self.lease.token and not self.lease.is_lost:
                self.trust()
            else:
                self.error = reply if isinstance(reply, Exception) else None
                self.lease._trust_until(monotonic())
        elif isinstance(reply, Exception):
            self.fail(reply)
        elif reply is None:
            self.attempts -= 1
            if monotonic() >= self.deadline:
                self.fail(LockTimeout(f"the lock {self.name!r} is still taken"))
        # An older grant may have expired. The next round repeats KLOCK, which renews the lease.
        elif not self.is_queued and not self.error and monotonic() < self.sent_at + self.ttl / 2:
            self.trust()
            self.lease.token = reply
            self.answered.set()

    def trust(self) -> None:
        self.lease._trust_until(self.sent_at + self.ttl * 0.9)  # allows for clock drift
        self.extend_at = self.sent_at + self.ttl / 3

    def fail(self, error: Exception) -> None:
        if not self.answered.is_set():
            self.error = error
            self.answered.set()


class Locks:
    """Takes locks with the settings of your client, which may come from `Sentinel.master_for`."""

    def __init__(self, client: redis.asyncio.Redis) -> None:
        self._pool: Any = client.connection_pool
        manager = getattr(self._pool, "sentinel_manager", None)
        self._sentinels = deque(manager.sentinels if manager else ())
        self._calls: dict[int, _Call] = {}  # in the order of their arrival
        self._ids, self._wake = count(1), asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._outage: Exception | None = None

    @asynccontextmanager
    async def hold(self, name: str, *, ttl: float = 30, wait: float = 30) -> AsyncIterator[Lease]:
        """Waits in the lock's queue, and extends the lease until the block ends.

        Times are in seconds, and `wait=0` tries once. A loss cancels the block.
        Raises one of this file's three errors, or redis-py's error if it is permanent.
        """
        if not (isinstance(name, str) and name and 0.1 <= ttl < math.inf and wait >= 0):
            raise ValueError("a lock needs a name, a ttl of at least 0.1 s and a wait of 0 or more")
        call = self._calls[next(self._ids)] = _Call(name, ttl, wait)
        lease = call.lease
        try:
            self._wake_loop()
            # The server ends the wait. This limit applies only if its reply doesn't arrive.
            if not await _wait(call.answered, max(wait + 1, 5)):
                raise LockUnavailable(f"no server answered for the lock {name!r}") from self._outage
            if call.error and not lease.token:
                raise call.error
            if lease.is_lost:
                raise LockLost(f"the lock {name!r} was lost before its job began")
            try:
                async with asyncio.timeout(lease._trusted_until - monotonic()) as lease._timer:
                    yield lease
            except TimeoutError:
                if not (lease._timer and lease._timer.expired()):
                    raise  # the job's own error
            is_lost = lease.is_lost
        finally:
            lease._timer, call.ended_at = None, monotonic()
            lease._trust_until(call.ended_at)
            if not call.attempts:
                call.released.set()
            self._wake_loop()
            await _wait(call.released, min(ttl, _RELEASE_SECONDS))
        if is_lost or call.was_gone:
            raise LockLost(f"the lock {name!r} was lost") from call.error or self._outage

    def _wake_loop(self) -> None:
        if not self._task or self._task.done():
            self._task = asyncio.create_task(self._run(), name="locks")
        self._wake.set()

    async def _run(self) -> None:
        connection, busy_at, is_exiting = None, monotonic(), False
        while True:
            self._wake.clear()
            self._sweep(is_exiting)
            if self._calls:
                busy_at = monotonic()
            elif not connection or is_exiting or monotonic() > busy_at + 1:
                self._task = None
                break
            try:
                if not connection and self._outage:
                    await asyncio.sleep(0.1)
                connection = connection or await self._connect()
                if not await self._run_round(connection):
                    await _wait(self._wake, 0.01)
            except (Exception, asyncio.CancelledError) as error:
                if connection:
                    await connection.disconnect(nowait=True)
                connection = None
                # asyncio.run cancels all tasks at its end, but the callers must still release.
                is_exiting |= not isinstance(error, Exception)
                self._start_over(error if isinstance(error, Exception) else redis.ConnectionError())
        if connection:
            await connection.disconnect(nowait=True)

    def _sweep(self, is_exiting: bool) -> None:
        now = monotonic()
        for call_id, call in list(self._calls.items()):
            retry_seconds = _RELEASE_SECONDS + (0 if is_exiting else call.ttl)
            if call.released.is_set() or now > call.ended_at + retry_seconds:
                del self._calls[call_id]

    async def _connect(self) -> Any:
        connection = _new_connection(self._pool, self._pool.connection_kwargs.get("socket_timeout"))
        if not self._sentinels:
            await connection.connect()
            return connection
        # redis-py's own search starts with the last Sentinel that answered, often the failed node.
        sentinel = _new_connection(self._sentinels[0].connection_pool, 2)
        self._sentinels.rotate(-1)
        try:
            await sentinel.send_command(
                "SENTINEL", "GET-MASTER-ADDR-BY-NAME", self._pool.service_name
            )
            master = await sentinel.read_response(disable_decoding=True)
        finally:
            await sentinel.disconnect(nowait=True)
        if not master:
            raise redis.ConnectionError(f"{sentinel.host} knows no {self._pool.service_name!r}")
        address = (master[0].decode(), int(master[1]))
        if address != (sentinel.host, sentinel.port):
            self._sentinels.rotate(1)  # This Sentinel will still answer if the master fails.
        await connection.connect_to(address)
        return connection

    async def _run_round(self, connection: Any) -> bool:
        """Sends one pipeline, and handles its replies. Returns whether it had new commands."""
        now = monotonic()
        calls = [(i, call) for i, call in self._calls.items() if not call.released.is_set()]
        due = [(command, i, call) for i, call in calls if (command := call.due(now))]
        due = sorted(due, key=lambda each: each[0] == "KLOCK")[:_ROUND_SIZE]  # holders first
        commands = [call.send(command, i) for command, i, call in due]
        polls = any(call.is_queued for _, call in calls)
        if polls:
            # KPOLL replies at once if a command follows it. Unlike PING, HELLO needs no permission.
            commands += [("KPOLL",), ("HELLO",)]
        if commands:
            await connection.send_packed_command(connection.pack_commands(commands))
            for command, _, call in due:
                call.receive(command, await _read(connection))
            if polls:
                for call_id, result in await connection.read_response():
                    if (waiter := self._calls.get(call_id)) and waiter.is_queued:
                        waiter.receive("KLOCK", _unless_temporary(result))
                await connection.read_response()
            self._outage = None
        return bool(due)

    def _start_over(self, error: Exception) -> None:
        """Waits end with their connection, so the next round sends them again."""
        self._outage = error
        for call in self._calls.values():
            call.is_queued = False
            if not _is_temporary(error):
                call.fail(error)
                if call.ended_at < math.inf:
                    call.released.set()


async def _wait(event: asyncio.Event, seconds: float) -> bool:
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds if seconds < math.inf else None):
            await event.wait()
    return event.is_set()


def _new_connection(pool: Any, timeout: float | None) -> Any:
    timeouts = dict.fromkeys(("socket_timeout", "socket_connect_timeout"), timeout or 5)
    no_retries = {"retry": Retry(NoBackoff(), 0), "health_check_interval": 0}
    return pool.connection_class(**{**pool.connection_kwargs, **timeouts, **no_retries})


async def _read(connection: Any) -> Any:
    try:
        return await connection.read_response()
    except redis.ResponseError as error:
        return _unless_temporary(error)


def _unless_temporary(reply: Any) -> Any:
    """Raises a temporary error. A permanent one concerns only its own call, so it is returned."""
    if isinstance(reply, Exception) and _is_temporary(reply):
        raise reply
    return reply


def _is_temporary(error: Exception) -> bool:
    if isinstance(error, redis.ConnectionError):
        is_bad_certificate = isinstance(error.__context__, ssl.SSLCertVerificationError)
        return not is_bad_certificate and not isinstance(error, redis.AuthenticationError)
    errors = redis.exceptions
    kinds = (redis.TimeoutError, errors.ClusterDownError, errors.TryAgainError)
    codes = ("CLUSTERDOWN", "LATE", "TRYAGAIN", "UNCERTAIN")
    return isinstance(error, kinds) or str(error).split(" ")[0] in codes
