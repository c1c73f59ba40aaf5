"""A Fencepost lock for asyncio. Copy this file. It needs Python 3.11.3+ and redis-py 5 to 8."""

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
from redis.exceptions import ClusterDownError, LockError, LockNotOwnedError, TryAgainError


class Lease:
    """One hold of a lock. Send `token` with each write."""

    def __init__(self, token: int, trusted_until: float) -> None:
        self.token, self._trusted_until = token, trusted_until

    @property
    def is_lost(self) -> bool:
        """Reads the clock, so it is right directly after a pause. A loss is final."""
        return monotonic() >= self._trusted_until


class _Request:
    def __init__(self, *words: object, wait_end: float = 0) -> None:
        self.words, self.wait_end, self.done = words, wait_end, asyncio.Event()
        self.sent_at, self.send_count, self.wait_id = 0.0, 0, 0  # wait_id is 0 unless it is queued
        self.reply: Any = None

    def finish(self, reply: Any) -> None:
        if not self.done.is_set():
            self.reply = reply
            self.done.set()


class Locks:
    """Sends the commands of all its callers on one connection, which doesn't belong to your pool.

    It copies the settings of your client, which may come from `Sentinel.master_for`.
    """

    def __init__(self, client: redis.asyncio.Redis) -> None:
        self._pool: Any = client.connection_pool
        manager = getattr(self._pool, "sentinel_manager", None)
        self._sentinels = deque(manager.sentinels if manager else ())
        self._pending: list[_Request] = []
        self._ids, self._wake = count(1), asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._connection: Any = None
        self._outage: Exception | None = None

    @asynccontextmanager
    async def hold(self, name: str, *, ttl: float = 30, wait: float = 30) -> AsyncIterator[Lease]:
        """Waits in the lock's queue, and extends the lease until the block ends.

        Times are in seconds, and `wait=0` tries once. Raises `LockError` if the lock stays taken,
        and `redis.TimeoutError` in an outage. A loss cancels the block with `LockNotOwnedError`.
        """
        if not (isinstance(name, str) and name and 0.1 <= ttl < math.inf and 0 <= wait < 1e9):
            raise ValueError("a lock needs a name, a ttl of at least 0.1 s and a finite wait >= 0")
        key, owner, now = name.encode(), uuid.uuid4().hex, monotonic()
        words, lease, is_lost = (key, owner, math.ceil(ttl * 1000)), Lease(0, 0), False
        try:
            while not lease.token:
                grant = _Request("KLOCK", *words, wait_end=now + wait)
                if await self._send(grant, now + max(wait + 1, 5)) is None:
                    raise LockError(f"the lock {name!r} is still taken")
                if monotonic() < grant.sent_at + ttl / 3:  # An older grant may have expired.
                    lease = Lease(grant.reply, grant.sent_at + ttl * 0.9)  # allows for clock drift
            try:
                async with asyncio.timeout(None) as block:
                    extender = asyncio.create_task(self._extend(lease, ttl, words, block))
                    try:
                        yield lease
                    finally:
                        extender.cancel()
            except TimeoutError:
                if not block.expired():
                    raise  # the job's own error
            is_lost = lease.is_lost
        finally:  # The release also cancels a wait, or a grant that is still in flight.
            lease._trusted_until = 0
            release, deadline = _Request("KUNLOCK", key, owner), monotonic() + min(ttl, 10)
            with suppress(redis.TimeoutError):  # The lease then expires.
                try:
                    await self._send(release, deadline)
                except asyncio.CancelledError:  # The end of asyncio.run cancels an earlier shield.
                    with suppress(redis.RedisError):
                        await asyncio.shield(self._send(_Request(*release.words), deadline))
                    raise
        if is_lost or (release.reply == 0 and release.send_count == 1):
            raise LockNotOwnedError(f"the lock {name!r} was lost") from self._outage

    async def _extend(self, lease: Lease, ttl: float, words: Any, block: asyncio.Timeout) -> None:
        try:
            while not lease.is_lost:
                await asyncio.sleep(lease._trusted_until - ttl * 0.6 - monotonic())
                extension = _Request("KEXTEND", *words)
                token = await self._send(extension, lease._trusted_until)
                if token != lease.token or lease.is_lost:
                    break
                lease._trusted_until = extension.sent_at + ttl * 0.9
        except Exception as error:
            self._outage = self._outage or error
        lease._trusted_until = 0
        block.reschedule(0)

    async def _send(self, request: _Request, deadline: float) -> Any:
        self._pending.append(request)
        self._wake.set()
        if not self._task or self._task.done():
            self._task = asyncio.create_task(self._run(), name="locks")
        try:
            await _wait(request.done, deadline - monotonic())
        finally:  # No later round sends the request, so a KLOCK never follows its KUNLOCK.
            if not request.done.is_set():
                request.finish(redis.TimeoutError(f"no lock server replied: {self._outage}"))
        if isinstance(request.reply, Exception):
            raise request.reply
        return request.reply

    async def _run(self) -> None:
        while pending := [each for each in self._pending if not each.done.is_set()]:
            self._pending = pending.copy()
            self._wake.clear()
            try:
                await asyncio.sleep(0.1 if self._outage else 0)
                self._connection = self._connection or await self._connect()
                await self._run_round(self._connection, pending)
                self._outage = None
                if any(not each.done.is_set() for each in pending):
                    await _wait(self._wake, 0.01)
            # asyncio.run cancels all tasks at its end, but the callers must still release.
            except (Exception, asyncio.CancelledError) as error:
                if self._connection:
                    await self._connection.disconnect(nowait=True)
                self._connection = None
                self._outage = error if isinstance(error, Exception) else redis.ConnectionError()
                for request in pending:  # Waits end with their connection, so they are sent again.
                    request.wait_id = 0
                    if not _is_temporary(self._outage):
                        request.finish(error)

    async def _connect(self) -> Any:
        connection = _new_connection(self._pool, timeout=5)
        if self._sentinels:  # redis-py's own search would start with the failed node again.
            self._sentinels.rotate()
            sentinel = _new_connection(self._sentinels[0].connection_pool, timeout=3)
            name = self._pool.service_name
            await sentinel.send_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
            master = await sentinel.read_response(disable_decoding=True)
            await sentinel.disconnect(nowait=True)
            if not master:
                raise redis.ConnectionError(f"Sentinel knows no master {name!r}")
            await connection.connect_to((master[0].decode(), int(master[1])))
        return connection

    async def _run_round(self, connection: Any, pending: list[_Request]) -> None:
        """Sends one pipeline. It has at most 500 new waits, so a burst can't delay a holder."""
        due = [each for each in pending if not each.wait_id and not each.done.is_set()]
        due = [each for each in due if not each.wait_end] + [e for e in due if e.wait_end][:500]
        commands = []
        for request in due:
            request.sent_at, request.send_count = monotonic(), request.send_count + 1
            request.wait_id, left_ms = next(self._ids), int((request.wait_end - monotonic()) * 1000)
            options = ("WAIT", left_ms, "ASYNC", request.wait_id) if left_ms > 0 else ()
            commands.append(request.words + options)
        # KPOLL replies at once if a command follows it, and HELLO needs no permission.
        commands += [("KPOLL",), ("HELLO",)]
        await connection.send_packed_command(connection.pack_commands(commands))
        replies = {request.wait_id: await _read(connection) for request in due}
        replies.update(await connection.read_response())
        await connection.read_response()
        for request in pending:
            reply = replies.get(request.wait_id, "QUEUED")
            if reply not in ("QUEUED", b"QUEUED") and not _is_temporary(reply):
                request.finish(reply)
        if failure := next(filter(_is_temporary, replies.values()), None):
            raise failure


async def _wait(event: asyncio.Event, seconds: float) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()


def _new_connection(pool: Any, timeout: float) -> Any:
    options = {"socket_timeout": timeout, "socket_connect_timeout": timeout}
    retries = {"retry": Retry(NoBackoff(), 0), "health_check_interval": 0}
    return pool.connection_class(**pool.connection_kwargs | options | retries)


async def _read(connection: Any) -> Any:
    try:
        return await connection.read_response()
    except redis.ResponseError as error:
        return error


def _is_temporary(reply: object) -> bool:
    if isinstance(reply, redis.ConnectionError):
        is_bad_certificate = isinstance(reply.__context__, ssl.SSLCertVerificationError)
        return not is_bad_certificate and not isinstance(reply, redis.AuthenticationError)
    if "the server has recovered" in str(reply):  # A wait gets this refusal only at its end.
        return False
    has_code = str(reply).startswith(("CLUSTERDOWN ", "LATE ", "TRYAGAIN ", "UNCERTAIN "))
    return has_code or isinstance(reply, (redis.TimeoutError, ClusterDownError, TryAgainError))
