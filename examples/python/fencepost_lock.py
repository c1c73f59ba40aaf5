"""A Fencepost lock for threads or gevent. Copy this file. It needs Python 3.15+, redis-py 5 to 8.

`Locks.hold` hands a `_Call` to the one thread of its `_Session`. That thread moves bytes between a
socket and the `_Protocol`, which takes each call through its steps. Fencepost's manual has the
reason for each rule, in "The contract of a lock client".
"""

import math
import os
import re
import selectors
import socket
import ssl
import struct
import sys
import threading
import time
import weakref
from collections import deque
from collections.abc import Generator
from concurrent.futures import CancelledError
from contextlib import contextmanager, suppress
from functools import partial
from importlib import import_module
from itertools import count
from typing import Any, Literal

import redis
from redis.backoff import NoBackoff
from redis.connection import DefaultParser
from redis.exceptions import ClusterDownError, LockError, LockNotOwnedError, TryAgainError
from redis.retry import Retry

_REPLY_SECONDS = 5  # A connection that owes a reply for this long has failed.
_RELEASE_SECONDS = 10
_HANG_SECONDS = 20
_CLOSED = "this Locks is closed"
_NOT_READY = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)

# This clock continues while the machine is suspended, which time.monotonic does only on Windows.
if sys.platform == "win32":
    _now = time.monotonic
else:
    _now = partial(time.clock_gettime, getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))
    os.register_at_fork(before=lambda: setattr(_Session, "forked_at", _now()))


class Lease:
    """One hold of a lock. Send `token` with each write."""

    def __init__(self, token: int, trusted_until: float) -> None:
        self.token, self._trusted_until = token, trusted_until
        self._pid, self._is_lost, self._ended = os.getpid(), False, _new_signal()

    @property
    def is_lost(self) -> bool:
        """Reads the clock, so it is right directly after a pause. A loss is final."""
        if _now() >= self._trusted_until or os.getpid() != self._pid:
            self._is_lost = True
        return self._is_lost

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Sleeps until the lease is lost or released, or for `timeout`. Returns `is_lost`."""
        end = math.inf if timeout is None else _now() + timeout
        while not self.is_lost and (now := _now()) < end:
            # A suspension stops timers, so the clock is read at least once a second.
            if self._ended.acquire(timeout=max(0, min(end, self._trusted_until, now + 1) - now)):
                self._ended.release()  # for the next sleeper
        return self.is_lost

    def _end(self) -> None:
        if self._trusted_until:
            self._trusted_until = 0
            self._ended.release()


class Locks:
    """Sends the commands of all its callers on one connection, which doesn't belong to your pool.

    It copies the settings of your client, which may come from `Sentinel.master_for`.
    """

    def __init__(self, client: redis.Redis) -> None:
        self._pool = client.connection_pool
        self._session: _Session | None = None
        self._mutexes: dict[int, Any] = {}  # by process, because a fork may copy a locked one
        self._is_closed = False

    @contextmanager
    def hold(
        self, name: str, *, ttl: float = 30, wait: float = 30, stop: threading.Event | None = None
    ) -> Generator[Lease]:
        """Waits in the lock's queue, and extends the lease until the block ends.

        Times are in seconds, and `wait=0` tries once. Raises `LockError` if the lock stays taken,
        `CancelledError` if you set `stop` during the wait, `redis.TimeoutError` in an outage, and
        `LockNotOwnedError` after a block whose lock was lost.
        """
        if not (isinstance(name, str) and name and 0.1 <= ttl < math.inf and 0 <= wait < 1e9):
            raise ValueError("a lock needs a name, a ttl of at least 0.1 s and a finite wait >= 0")
        session, call = self._get_session(), _Call(name, float(ttl), float(wait), stop)
        try:
            lease = session.acquire(call)
            yield lease
            is_lost = lease.is_lost
        finally:
            call.has_left = True  # This comes first, so that not even Ctrl-C prevents the release.
            session.release(call)
        if is_lost or call.was_lost:
            raise LockNotOwnedError(f"the lock {name!r} was lost") from call.failure

    def close(self) -> None:
        """Ends all waits with a `RuntimeError`. A running block keeps its lock until it ends."""
        with self._mutexes.setdefault(os.getpid(), threading.RLock()):
            self._is_closed = True
        if self._session:
            self._session.close()

    def __enter__(self) -> Locks:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _get_session(self) -> _Session:
        if self._session and self._session.is_ours() and not self._is_closed:
            return self._session
        with self._mutexes.setdefault(os.getpid(), threading.RLock()):
            if self._is_closed:
                raise RuntimeError(_CLOSED)
            if not (self._session and self._session.is_ours()):
                self._session = _Session(self._pool)
                weakref.finalize(self, self._session.begin_closing).atexit = False
            return self._session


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

    def __init__(self, name: str, ttl: float, wait: float, stop: threading.Event | None) -> None:
        self.name, self.ttl, self.stop, self.wait_end = name, ttl, stop, _now() + wait
        self.acquire_end = self.wait_end + max(0, _REPLY_SECONDS - wait)
        self.key_and_owner = _pack(name.encode()) + _pack(os.urandom(16).hex().encode())
        self.packed_ttl = _pack(b"%d" % math.ceil(ttl * 1000))
        self.decided, self.finished = _new_signal(), _new_signal()


class _Protocol:
    """The calls of one process, and the commands and replies of their connection."""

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
        elif call.step == "KLOCK" and call.stop:
            pause = 0.05  # An Event has no callbacks.
            if call.stop.is_set():
                self._refuse(call, CancelledError("the wait for the lock was stopped"))
        elif call.step == "granted" and call.lease and not call.lease.is_lost:
            due = call.confirmed_at + call.ttl / 3
            if now >= due:
                self._begin(call, "KEXTEND", call.lease._trusted_until)
            else:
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
            call.decided.release()
            self.check_at = min(self.check_at, _now() + min(1, call.ttl / 3))
        else:
            self._refuse(call, result or LockError(f"the lock {call.name!r} is still taken"))

    def _refuse(self, call: _Call, error: Exception) -> None:
        call.error = error
        self._release(call)
        call.decided.release()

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
        call.finished.release()


class _Session:
    """The thread and the connection of one process. Only that thread uses the `_Protocol`."""

    forked_at = 0.0

    def __init__(self, pool: Any) -> None:
        manager = getattr(pool, "sentinel_manager", None)
        self._pool, self._sentinels = pool, deque(manager.sentinels if manager else ())
        self._pid, self._protocol = os.getpid(), _Protocol()
        self._inbox: deque[_Call] = deque()
        self._is_closing = self._is_asleep = False
        self._closed, self._is_settled = _new_signal(), False
        self._alarm, self._bell = socket.socketpair()  # A byte from the bell wakes the thread.
        self._connection: Any = None
        self._output = b""
        self._thread = threading.Thread(target=self._run, name="locks", daemon=True)
        self._thread.start()

    def is_ours(self) -> bool:
        """A fork handler would miss uWSGI, and the state of the thread would miss gevent too."""
        return os.getpid() == self._pid

    def acquire(self, call: _Call) -> Lease:
        for attempt in count(1):
            self._submit(call)
            if self._is_closing:  # The thread may have ended.
                raise RuntimeError(_CLOSED)
            # The thread decides, unless it hangs in a lookup or in a provider of credentials.
            limits = (max(0, call.acquire_end - _now()), _HANG_SECONDS)
            if not any(call.decided.acquire(timeout=limit) for limit in limits):
                raise redis.TimeoutError("no lock server replied: connecting takes too long")
            if not self.is_ours():
                raise RuntimeError("the wait for the lock belongs to the parent process")
            if call.error:
                raise call.error
            if call.lease and _now() < call.confirmed_at + call.ttl / 3:
                return call.lease
            # An older grant may have expired, so the call asks again.
            if attempt > 2 and _now() >= call.acquire_end:
                break
        raise redis.TimeoutError("no lock server replied within a third of the time to live")

    def release(self, call: _Call) -> None:
        if not self.is_ours() or (self._is_closing and not call.live_count):
            return
        error = call.error
        self._submit(call)
        # If this times out, the thread still sends the release.
        call.finished.acquire(timeout=min(call.ttl, _RELEASE_SECONDS))
        if call.lease:
            call.lease._is_lost = True
            if call.error and not error:
                raise call.error

    def begin_closing(self) -> None:
        self._is_closing = True
        self._wake()

    def close(self) -> None:
        if self.is_ours():
            self.begin_closing()
            if self._closed.acquire(timeout=_RELEASE_SECONDS + _HANG_SECONDS):
                self._closed.release()  # for the next caller
                if not self._protocol.calls:
                    self._thread.join()

    def _submit(self, call: _Call) -> None:
        self._inbox.append(call)
        with suppress(IndexError):  # The thread has taken the call already.
            # One byte is enough for the whole inbox. But Ctrl-C can keep a caller from sending it,
            # and the thread has no timer for a call that is over.
            if (first := self._inbox[0]) is call or first.step == "over":
                self._wake()

    def _wake(self) -> None:
        if self._is_asleep and self.is_ours():
            with suppress(OSError):  # The thread has ended.
                self._bell.send(b"!")

    def _run(self) -> None:
        with selectors.DefaultSelector() as self._selector, self._alarm, self._bell:
            self._selector.register(self._alarm, selectors.EVENT_READ)
            while self.is_ours() and self._update_calls():
                try:
                    self._exchange()
                except Exception as error:
                    if self.is_ours():
                        self._reset_connection()
                        self._protocol.fail(_to_redis_error(error))
                        time.sleep(0.1)
            if self._connection:
                self._connection.disconnect()  # In a child, this closes only its copy.
        if not self.is_ours():  # gevent's threads survive a fork, and so do waiting callers.
            for call in [*self._protocol.calls, *self._inbox]:
                if call.step in ("new", "KLOCK") and call.decided.locked():
                    call.decided.release()
            threading.Event().wait()  # If an inherited thread ends, Python prints a KeyError.

    def _update_calls(self) -> bool:
        """Returns whether the thread is still needed."""
        protocol = self._protocol
        if self._is_closing and not protocol.is_closed:
            protocol.is_closed, protocol.check_at = True, 0
        while self._inbox:
            protocol.update(self._inbox.popleft())
        if _now() >= protocol.check_at:
            protocol.check_calls()
        is_due = protocol.is_closed and not self._is_settled
        if is_due and all(call.step != "KUNLOCK" for call in protocol.calls):
            self._is_settled = True
            self._closed.release()
        return bool(protocol.calls) or not protocol.is_closed

    def _exchange(self) -> None:
        """Writes the due commands, and sleeps until a reply, a caller or a timer needs it."""
        protocol = self._protocol
        if not self._connection and (protocol.urgent or protocol.acquisitions):
            return self._connect()
        if self._connection:
            self._write()
        now = _now()
        silent_at = protocol.heard_at + _REPLY_SECONDS if protocol.unanswered else math.inf
        wake_at = min(silent_at, protocol.check_at if protocol.calls else math.inf)
        self._is_asleep = True
        if self._inbox or self._is_closing != protocol.is_closed:
            wake_at = now
        ready = self._selector.select(None if wake_at == math.inf else max(0, wake_at - now))
        self._is_asleep = False
        for key, events in ready if self.is_ours() else ():
            if key.fileobj is self._alarm:
                self._alarm.recv(4096)
            elif events & selectors.EVENT_READ:
                self._read()
        # The time is from before the look at the socket, so a pause of this process is no failure.
        if protocol.unanswered and now >= protocol.heard_at + _REPLY_SECONDS:
            raise redis.TimeoutError(f"the server was silent for {_REPLY_SECONDS} s")

    def _write(self) -> None:
        self._output += self._protocol.take_output()
        if self._output:
            with suppress(*_NOT_READY):
                self._output = self._output[self._socket.send(self._output) :]
            events = selectors.EVENT_READ | (selectors.EVENT_WRITE if self._output else 0)
            self._selector.modify(self._socket, events)

    def _read(self) -> None:
        with suppress(*_NOT_READY):
            if not (data := self._socket.recv(65536)):
                raise redis.ConnectionError("the server has closed the connection")
            self._protocol.receive(data)

    def _connect(self) -> None:
        """Lets redis-py connect and log in, and takes over the socket."""
        began_at, connection = _now(), _new_connection(self._pool, _REPLY_SECONDS)
        if self._sentinels:  # redis-py's own search would start with the failed node again.
            self._sentinels.rotate()
            connection.connect_to(_find_master(self._sentinels[0], self._pool.service_name))
        else:
            connection.connect()
        if _uses_gevent() and _Session.forked_at >= began_at:
            connection.disconnect()  # The child's copy of this thread is reading the socket too.
            raise redis.ConnectionError("the process has forked during the login")
        self._connection, self._socket = connection, connection._sock
        self._socket.setblocking(False)
        self._selector.register(self._socket, selectors.EVENT_READ)

    def _reset_connection(self) -> None:
        if self._connection:
            self._selector.unregister(self._socket)
            _discard_unsent_bytes(self._socket)
            self._connection.disconnect()
        self._connection, self._output = None, b""


def _uses_gevent() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return bool(monkey and monkey.is_module_patched("socket"))


def _new_signal() -> Any:
    """Returns a locked mutex, which is several times faster than an Event."""
    # If gevent has patched only the sockets, a thread's mutex would block all greenlets.
    signal = import_module("gevent.thread").LockType() if _uses_gevent() else threading.Lock()
    signal.acquire()
    return signal


def _new_connection(pool: Any, timeout: float) -> Any:
    for option in ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile"):
        if path := pool.connection_kwargs.get(option):
            open(path).close()  # redis-py would report a wrong path like an outage.
    options = {"socket_timeout": timeout, "socket_connect_timeout": timeout}
    plain = {"retry": Retry(NoBackoff(), 0), "health_check_interval": 0, "decode_responses": False}
    return pool.connection_class(**pool.connection_kwargs | options | plain)


def _find_master(sentinel: redis.Redis, name: str) -> tuple[str, int]:
    connection = _new_connection(sentinel.connection_pool, timeout=3)
    try:
        connection.send_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
        master = connection.read_response()
    finally:
        connection.disconnect()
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
