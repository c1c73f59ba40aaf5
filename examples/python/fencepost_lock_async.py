"""A Fencepost lock for asyncio. Copy this file. It needs Python 3.15+ and redis-py 5 to 8.

`Locks.hold` hands a `_Call` to the `_Session` of its event loop. The session moves bytes between a
socket and the `_Protocol`, which takes each call through its steps. Both use callbacks, because the
end of `asyncio.run` cancels all tasks while jobs may still need their locks. Fencepost's manual has
the reason for each rule, in "The contract of a lock client".
"""

import asyncio
import math
import os
import re
import socket
import ssl
import struct
import sys
import time
from collections import deque
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import count
from typing import Any, Literal

import redis.asyncio
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff
from redis.connection import DefaultParser
from redis.exceptions import ClusterDownError, LockError, LockNotOwnedError, TryAgainError

_REPLY_SECONDS = 5  # A connection that owes a reply for this long has failed.
_RELEASE_SECONDS = 10
_HANG_SECONDS = 20
_CLOSED = "this Locks is closed"

# This clock continues while the machine is suspended, which time.monotonic does only on Windows.
if sys.platform == "win32":
    _now = time.monotonic
else:
    _now = partial(time.clock_gettime, getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


class Lease:
    """One hold of a lock. Send `token` with each write."""

    def __init__(self, token: int, trusted_until: float) -> None:
        self.token, self._trusted_until, self._pid = token, trusted_until, os.getpid()
        self._block: asyncio.Timeout | None = None

    @property
    def is_lost(self) -> bool:
        """Reads the clock, so it is right directly after a pause. A loss is final."""
        return _now() >= self._trusted_until or os.getpid() != self._pid

    def _end(self) -> None:
        block, self._block, self._trusted_until = self._block, None, 0
        if block:
            block.reschedule(0)


class Locks:
    """Sends the commands of all its callers on one connection, which doesn't belong to your pool.

    It copies the settings of your client, which may come from `Sentinel.master_for`.
    """

    def __init__(self, client: redis.asyncio.Redis) -> None:
        self._pool = client.connection_pool
        # by process and event loop, each with the generator from `_keep_open`
        self._sessions: dict[tuple[int, asyncio.AbstractEventLoop], tuple[_Session, Any]] = {}
        self._is_closed = False

    @asynccontextmanager
    async def hold(self, name: str, *, ttl: float = 30, wait: float = 30) -> AsyncGenerator[Lease]:
        """Waits in the lock's queue, and extends the lease until the block ends.

        Times are in seconds, and `wait=0` tries once. Raises `LockError` if the lock stays taken,
        and `redis.TimeoutError` in an outage. A loss cancels the block with `LockNotOwnedError`.
        """
        if not (isinstance(name, str) and name and 0.1 <= ttl < math.inf and 0 <= wait < 1e9):
            raise ValueError("a lock needs a name, a ttl of at least 0.1 s and a finite wait >= 0")
        session, call = await self._get_session(), _Call(name, float(ttl), float(wait))
        try:
            lease = await session.acquire(call)
            try:
                async with asyncio.timeout(None) as block:  # `Lease._end` lets it expire.
                    try:
                        lease._block = block
                        yield lease
                    finally:
                        lease._block = None
            except TimeoutError:
                if not block.expired():
                    raise  # the job's own error
            is_lost = lease.is_lost
        finally:
            call.has_left = True
            await session.release(call)
        if is_lost or call.was_lost:
            raise LockNotOwnedError(f"the lock {name!r} was lost") from call.failure

    async def aclose(self) -> None:
        """Ends all waits with a `RuntimeError`. A running block keeps its lock until it ends."""
        self._is_closed = True
        if entry := self._sessions.get((os.getpid(), asyncio.get_running_loop())):
            await entry[0].close()
        self._sessions.clear()  # Other event loops close their own sessions.

    async def __aenter__(self) -> Locks:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def _get_session(self) -> _Session:
        if self._is_closed:
            raise RuntimeError(_CLOSED)
        key = (os.getpid(), asyncio.get_running_loop())
        if key not in self._sessions:
            for old in [each for each in list(self._sessions) if each[1].is_closed()]:
                self._sessions.pop(old, None)
            keeper = _keep_open(self._pool)
            self._sessions[key] = (await anext(keeper), keeper)
        return self._sessions[key][0]


async def _keep_open(pool: Any) -> AsyncGenerator[_Session]:
    """asyncio closes a generator at the end of `asyncio.run`, or once nothing refers to it."""
    session = _Session(pool)
    try:
        yield session
    finally:
        await session.close()


# A call's step is the command that it needs a result for, or one of three states without any.
type _Step = Literal["new", "KLOCK", "granted", "KEXTEND", "KUNLOCK", "over"]


class _Call:
    """One use of `hold`. After it is submitted, its caller changes only `has_left`."""

    lease: Lease | None = None
    step: _Step = "new"
    has_left = False
    was_lost = False  # The release has shown a loss.
    error: Exception | None = None  # The caller raises it.
    failure: Exception | None = None  # the last reason for a retry or a loss
    sent_at = confirmed_at = deadline = 0.0
    send_count = failure_count = 0  # for the current step
    live_count = 0  # the copies of KLOCK that may have had an effect

    def __init__(self, name: str, ttl: float, wait: float) -> None:
        self.name, self.ttl, self.wait_end = name, ttl, _now() + wait
        self.acquire_end = self.wait_end + max(0, _REPLY_SECONDS - wait)
        self.key_and_owner = _pack(name.encode()) + _pack(os.urandom(16).hex().encode())
        self.packed_ttl = _pack(b"%d" % math.ceil(ttl * 1000))
        self.decided, self.finished = asyncio.Event(), asyncio.Event()


class _Protocol:
    """The calls of one event loop, and the commands and replies of their connection."""

    def __init__(self) -> None:
        self.calls: dict[_Call, None] = {}  # the oldest first
        self.is_closed = False
        self.check_at = math.inf  # when `check_calls` has something to do
        self.heard_at = 0.0
        self.unanswered: deque[tuple[_Call | None, _Step, int]] = deque()  # None is a KPOLL.
        self.urgent: deque[tuple[_Call, _Step]] = deque()
        self.acquisitions: deque[tuple[_Call, _Step]] = deque()
        self._waits: dict[int, _Call] = {}
        self._ids, self._input = count(1), b""

    def update(self, call: _Call) -> None:
        """Handles a caller that asks for its lock, or has left."""
        if call.has_left:
            self._release(call)
        elif self.is_closed:
            self._refuse(call, RuntimeError(_CLOSED))
        else:
            self.calls[call] = None
            self._begin(call, "KLOCK", call.acquire_end)
            self._check(call, _now())

    def check_calls(self) -> None:
        self.check_at, now = math.inf, _now()
        for call in list(self.calls):
            self._check(call, now)

    def take_output(self) -> bytes:
        now, commands = _now(), []
        if not self.unanswered:
            self.heard_at = now
        # A burst of acquisitions must not delay the commands of the holders.
        while self.urgent or (self.acquisitions and len(self.unanswered) < 500):
            call, step = (self.urgent or self.acquisitions).popleft()
            if call.step == step:  # So a KLOCK never follows its KUNLOCK.
                commands.append(self._encode(call, now))
        # The server holds a KPOLL back until a wait ends, or until another command follows it.
        if self._waits and not (self.unanswered and self.unanswered[-1][0] is None):
            self.unanswered.append((None, "over", 0))
            commands.append(b"*1\r\n$5\r\nKPOLL\r\n")
        return b"".join(commands)

    def receive(self, data: bytes) -> None:
        """Handles the complete replies. Raises an error if the connection must be replaced."""
        self.heard_at = _now()
        *lines, rest = (self._input + data).split(b"\r\n")
        at = 0
        while at < len(lines):
            # Only KPOLL's reply has more lines: a header, an id and a result for each wait.
            end = at + 1 + (3 * int(lines[at][1:]) if lines[at][:1] == b"*" else 0)
            if end > len(lines):
                break
            self._handle_reply(lines[at:end])
            at = end
        self._input = b"\r\n".join([*lines[at:], rest])

    def fail(self, error: Exception) -> None:
        """Forgets the failed connection, and repeats the commands that have time left."""
        for part in (self.unanswered, self.urgent, self.acquisitions, self._waits):
            part.clear()
        self._input = b""
        for call in [each for each in self.calls if each.step != "granted"]:
            call.failure, call.failure_count = error, call.failure_count + 1
            # A dropped release would leave the lock taken for a time to live.
            extra = call.ttl if call.step == "KUNLOCK" and not self.is_closed else 0
            if not _is_temporary(error):
                self._finish_step(call, error)
            elif call.failure_count > 1 and _now() >= call.deadline + extra:  # on a new connection
                self._finish_step(call, redis.TimeoutError(f"no lock server replied: {error}"))
            else:
                self._queue(call)

    def _check(self, call: _Call, now: float) -> None:
        """Does what depends on the time, and plans the next check."""
        pause = 1.0  # at most, because a suspension stops timers
        if call.has_left:
            self._release(call)
        elif call.step == "KLOCK" and self.is_closed:
            self._refuse(call, RuntimeError(_CLOSED))
        elif call.lease and call.lease.is_lost:
            call.lease._end()
        elif call.lease:
            due = call.confirmed_at + call.ttl / 3
            if call.step == "granted" and now >= due:
                self._begin(call, "KEXTEND", call.lease._trusted_until)
            due = due if call.step == "granted" else call.lease._trusted_until
            pause = min(pause, max(due - now, call.ttl / 30))  # so that leases share a check
        self.check_at = min(self.check_at, now + pause)

    def _begin(self, call: _Call, step: _Step, deadline: float) -> None:
        call.step, call.deadline, call.send_count, call.failure_count = step, deadline, 0, 0
        self._queue(call)

    def _queue(self, call: _Call) -> None:
        (self.acquisitions if call.step == "KLOCK" else self.urgent).append((call, call.step))

    def _encode(self, call: _Call, now: float) -> bytes:
        call.sent_at, call.send_count, wait_id = now, call.send_count + 1, next(self._ids)
        self.unanswered.append((call, call.step, wait_id))
        if call.step == "KUNLOCK":
            return b"*3\r\n$7\r\nKUNLOCK\r\n" + call.key_and_owner
        words = call.key_and_owner + call.packed_ttl
        if call.step == "KEXTEND":
            return b"*4\r\n$7\r\nKEXTEND\r\n" + words
        call.live_count += 1
        if call.wait_end <= now:
            return b"*4\r\n$5\r\nKLOCK\r\n" + words
        wait = b"$4\r\nWAIT\r\n" + _pack(b"%d" % math.ceil((call.wait_end - now) * 1000))
        return b"*8\r\n$5\r\nKLOCK\r\n" + words + wait + b"$5\r\nASYNC\r\n" + _pack(b"%d" % wait_id)

    def _handle_reply(self, lines: list[bytes]) -> None:
        if not self.unanswered or (self.unanswered[0][0] is None) != (lines[0][:1] == b"*"):
            error = _parse(lines[0])
            raise error if isinstance(error, Exception) else redis.ConnectionError("stray reply")
        call, step, wait_id = self.unanswered.popleft()
        if call is None:
            for id_line, result in zip(lines[2::3], lines[3::3], strict=True):
                self._handle_result(self._waits.pop(int(id_line[1:])), "KLOCK", result)
        elif lines[0] == b"+QUEUED":
            self._waits[wait_id], call.failure_count = call, 0
        else:
            self._handle_result(call, step, lines[0])

    def _handle_result(self, call: _Call, step: _Step, line: bytes) -> None:
        if call.step == step:
            result = _parse(line)
            if step == "KLOCK" and not isinstance(result, int):
                call.live_count -= 1
            self._finish_step(call, result)

    def _finish_step(self, call: _Call, result: int | Exception | None) -> None:
        trusted_until = call.sent_at + call.ttl * 0.9  # allows for clock drift
        if call.step == "KUNLOCK":
            call.was_lost = result == 0 and call.send_count == 1
            if isinstance(result, Exception) and not isinstance(result, redis.TimeoutError):
                call.error = call.error or result
            self._finish(call)
        elif call.step == "KEXTEND" and call.lease:
            call.step = "granted"
            if result == call.lease.token and not call.lease.is_lost:
                call.confirmed_at, call.lease._trusted_until = call.sent_at, trusted_until
                call.failure = None
                self._check(call, _now())
            else:
                call.failure = result if isinstance(result, Exception) else None
                call.lease._end()
        elif isinstance(result, int):
            call.step, call.confirmed_at, call.failure = "granted", call.sent_at, None
            call.lease = Lease(result, trusted_until)
            call.decided.set()
            self.check_at = min(self.check_at, _now() + min(1, call.ttl / 3))
        else:
            self._refuse(call, result or LockError(f"the lock {call.name!r} is still taken"))

    def _refuse(self, call: _Call, error: Exception) -> None:
        call.error = error
        self._release(call)
        call.decided.set()

    def _release(self, call: _Call) -> None:
        """The release also ends a wait, or frees a lease whose token is still in flight."""
        if call.step in ("KUNLOCK", "over"):
            return
        if call.lease:
            call.lease._end()
        if call.live_count:
            self._begin(call, "KUNLOCK", _now() + _RELEASE_SECONDS)
        else:
            self._finish(call)

    def _finish(self, call: _Call) -> None:
        call.step = "over"
        self.calls.pop(call, None)
        call.finished.set()


class _Session:
    """The connection and the timer of one event loop."""

    def __init__(self, pool: Any) -> None:
        manager = getattr(pool, "sentinel_manager", None)
        self._pool, self._sentinels = pool, deque(manager.sentinels if manager else ())
        self._loop, self.pid, self.protocol = asyncio.get_running_loop(), os.getpid(), _Protocol()
        self.link: _Link | None = None
        self._connecting: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at, self._retry_at, self._is_due = math.inf, 0.0, False

    async def acquire(self, call: _Call) -> Lease:
        for attempt in count(1):
            call.decided.clear()
            self.protocol.update(call)
            self.advance_soon()
            await call.decided.wait()
            if call.error:
                raise call.error
            if call.lease and _now() < call.confirmed_at + call.ttl / 3 and not call.lease.is_lost:
                return call.lease
            # An older grant may have expired, so the call asks again.
            if attempt > 2 and _now() >= call.acquire_end:
                break
        raise redis.TimeoutError("no lock server replied within a third of the time to live")

    async def release(self, call: _Call) -> None:
        if os.getpid() != self.pid or self._loop.is_closed():
            return
        error, end = call.error, self._loop.time() + min(call.ttl, _RELEASE_SECONDS)
        self.protocol.update(call)
        self.advance_soon()
        try:  # If this times out, the session still sends the release.
            await _wait(call.finished, end)
        except asyncio.CancelledError:  # The program may be about to exit.
            await _wait(call.finished, end)
            raise
        if call.lease and call.error and not error:
            raise call.error

    async def close(self) -> None:
        if os.getpid() != self.pid:
            return
        self.protocol.is_closed = True
        self.protocol.check_calls()
        self.advance_soon()
        for call in [each for each in self.protocol.calls if each.step == "KUNLOCK"]:
            await call.finished.wait()
        self._advance()
        if self._connecting and not self.protocol.calls:
            await asyncio.wait([self._connecting])
        await asyncio.sleep(0)  # The transport closes its socket in the next turn.

    def advance_soon(self) -> None:
        """Lets the commands of one turn of the event loop share a write."""
        if not self._is_due:
            self._is_due = True
            self._loop.call_soon(self._advance)

    def fail(self, error: Exception) -> None:
        if self.link:
            _discard_unsent_bytes(self.link.transport.get_extra_info("socket"))
            self.link.transport.abort()
        self.link, self._retry_at = None, _now() + 0.1
        self.protocol.fail(_to_redis_error(error))
        self.advance_soon()

    def _advance(self) -> None:
        """Writes the due commands, and connects or disconnects."""
        protocol, self._is_due = self.protocol, False
        if os.getpid() != self.pid:
            return
        wake_at = protocol.check_at if protocol.calls else math.inf
        if protocol.is_closed and not protocol.calls:
            if self._connecting:
                self._connecting.cancel()
            if self.link:
                self.link.transport.abort()  # TLS would otherwise wait for the server.
            self.link = None
        elif self.link:
            if output := protocol.take_output():
                self.link.transport.write(output)
            if protocol.unanswered:
                wake_at = min(wake_at, protocol.heard_at + _REPLY_SECONDS)
        elif (protocol.urgent or protocol.acquisitions) and not self._connecting:
            if _now() < self._retry_at:
                wake_at = min(wake_at, self._retry_at)
            else:
                self._connecting = self._loop.create_task(self._connect(), name="locks")
                self._connecting.add_done_callback(self._end_connecting)
        self._set_timer(wake_at)

    def _set_timer(self, wake_at: float) -> None:
        """Keeps an earlier timer, because a new one for each command would be slow."""
        if self._timer and (wake_at < self._timer_at or self.protocol.is_closed):
            self._timer.cancel()
            self._timer = None
        if not self._timer and wake_at < math.inf:
            self._timer = self._loop.call_later(max(0.001, wake_at - _now()), self._ring)
            self._timer_at = wake_at

    def _ring(self) -> None:
        # The event loop reads sockets before it runs timers, so a blocked loop is no failure.
        protocol, self._timer = self.protocol, None
        if protocol.unanswered and protocol.heard_at + _REPLY_SECONDS <= min(
            self._timer_at, _now()
        ):
            self.fail(redis.TimeoutError(f"the server was silent for {_REPLY_SECONDS} s"))
        protocol.check_calls()
        self._advance()

    async def _connect(self) -> None:
        """Lets redis-py connect and log in, and takes over the transport."""
        connection = _new_connection(self._pool, _REPLY_SECONDS)
        try:
            async with asyncio.timeout(_HANG_SECONDS):  # A provider of credentials may hang.
                if self._sentinels:  # redis-py's own search would start with the failed node again.
                    self._sentinels.rotate()
                    master = await _find_master(self._sentinels[0], self._pool.service_name)
                    await connection.connect_to(master)
                else:
                    await connection.connect()
            self.link = _Link(self, connection._writer)
            connection._reader = connection._writer = None
        except TimeoutError:
            raise redis.TimeoutError("connecting takes too long") from None
        finally:
            await connection.disconnect(nowait=True)

    def _end_connecting(self, task: asyncio.Task[None]) -> None:
        self._connecting = None
        if not task.cancelled() and isinstance(error := task.exception(), Exception):
            self.fail(error)
        self.advance_soon()  # This also replaces a task that the end of asyncio.run has cancelled.


class _Link(asyncio.BufferedProtocol):
    """Passes the events of one connection on, until the session has replaced it."""

    def __init__(self, session: _Session, writer: asyncio.StreamWriter) -> None:
        self._session, self._buffer = session, memoryview(bytearray(65536))
        self._writer, self.transport = writer, writer.transport  # A dropped writer would close it.
        self.transport.set_protocol(self)

    def get_buffer(self, sizehint: int) -> memoryview:
        if os.getpid() != self._session.pid:
            raise RuntimeError("a forked child must not use its parent's event loop")
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        if self._session.link is self:
            try:
                self._session.protocol.receive(bytes(self._buffer[:nbytes]))
                self._session.advance_soon()
            except Exception as error:
                self._session.fail(error)

    def connection_lost(self, exc: Exception | None) -> None:
        if self._session.link is self and os.getpid() == self._session.pid:
            self._session.fail(exc or redis.ConnectionError("the server has closed the connection"))


async def _wait(event: asyncio.Event, end: float) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout_at(end):
            await event.wait()


def _new_connection(pool: Any, timeout: float) -> Any:
    for option in ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile"):
        if path := pool.connection_kwargs.get(option):
            open(path).close()  # redis-py would report a wrong path like an outage.
    options = {"socket_timeout": timeout, "socket_connect_timeout": timeout}
    plain = {"retry": Retry(NoBackoff(), 0), "health_check_interval": 0, "decode_responses": False}
    return pool.connection_class(**pool.connection_kwargs | options | plain)


async def _find_master(sentinel: redis.asyncio.Redis, name: str) -> tuple[str, int]:
    connection = _new_connection(sentinel.connection_pool, timeout=3)
    try:
        await connection.send_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
        master = await connection.read_response()
    finally:
        await connection.disconnect(nowait=True)
    if not master:
        raise redis.ConnectionError(f"Sentinel knows no master {name!r}")
    return master[0].decode(), int(master[1])


def _discard_unsent_bytes(sock: Any) -> None:
    """After an ordinary close, the kernel would still deliver an old KLOCK."""
    with suppress(OSError, AttributeError):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        # Only Linux has this option. It works even if a forked child keeps the socket open.
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 1)


def _pack(word: bytes) -> bytes:
    return b"$%d\r\n%b\r\n" % (len(word), word)


def _parse(line: bytes) -> int | Exception | None:
    """Returns the result of one call. Raises the errors that concern the whole connection."""
    if line[:1] == b":":
        return int(line[1:])
    if line in (b"$-1", b"_"):
        return None
    if line[:1] != b"-":
        raise redis.ConnectionError(f"unexpected reply {line!r}")
    parser: Any = DefaultParser
    error: Exception = parser.parse_error(line[1:].decode(errors="replace"))
    if isinstance(error, redis.ConnectionError) or _is_temporary(error):
        raise error
    return error


def _to_redis_error(error: Exception) -> Exception:
    if isinstance(error, redis.ConnectionError) and isinstance(error.__context__, ssl.SSLError):
        error = error.__context__  # redis-py 5.0 reports only its number.
    if not isinstance(error, OSError):
        return error
    wrapped = redis.ConnectionError(str(error))
    wrapped.__context__ = error
    return wrapped


def _is_temporary(error: Exception) -> bool:
    """Returns whether another attempt, perhaps through another node, can succeed."""
    if isinstance(error, redis.ConnectionError):
        cause = error.__context__
        if isinstance(cause, ssl.SSLError):
            return not re.search("CERTIFICATE|UNKNOWN_CA|HANDSHAKE_FAILURE|PEM|KEY_", str(cause))
        is_bad_file = isinstance(cause, OSError) and cause.filename is not None
        return not is_bad_file and not isinstance(error, redis.AuthenticationError)
    if "the server has recovered" in str(error):  # A wait gets this refusal only at its end.
        return False
    has_code = str(error).startswith(("CLUSTERDOWN ", "LATE ", "TRYAGAIN ", "UNCERTAIN "))
    return has_code or isinstance(error, (redis.TimeoutError, ClusterDownError, TryAgainError))
