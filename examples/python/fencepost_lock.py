"""A Fencepost lock for threads. Copy this file. It needs Python 3.10+ and redis-py 5 to 8."""

import math
import os
import ssl
import threading
import uuid
from collections import deque
from collections.abc import Iterator
from concurrent.futures import CancelledError
from contextlib import contextmanager, suppress
from itertools import count
from time import monotonic, sleep
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.exceptions import ClusterDownError, LockError, LockNotOwnedError, TryAgainError
from redis.retry import Retry


class Lease:
    """One hold of a lock. Send `token` with each write."""

    def __init__(self, token: int, trusted_until: float) -> None:
        self.token, self._trusted_until, self._lost = token, trusted_until, threading.Event()

    @property
    def is_lost(self) -> bool:
        """Reads the clock, so it is right directly after a pause. A loss is final."""
        if monotonic() >= self._trusted_until:
            self._lost.set()
        return self._lost.is_set()

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Sleeps until the lease is lost or released, or for `timeout`. Returns `is_lost`."""
        return self._lost.wait(timeout) or self.is_lost


class _Request:
    def __init__(self, *words: object, wait_end: float = 0, stop: threading.Event | None = None):
        self.words, self.wait_end, self.stop, self.done = words, wait_end, stop, threading.Event()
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

    def __init__(self, client: redis.Redis) -> None:
        self._pool: Any = client.connection_pool
        manager = getattr(self._pool, "sentinel_manager", None)
        self._sentinels = deque(manager.sentinels if manager else ())
        self._inbox: deque[_Request] = deque()
        self._ids, self._mutex, self._wake = count(1), threading.Lock(), threading.Event()
        self._thread = threading.Thread()
        self._outage: Exception | None = None

    @contextmanager
    def hold(
        self, name: str, *, ttl: float = 30, wait: float = 30, stop: threading.Event | None = None
    ) -> Iterator[Lease]:
        """Waits in the lock's queue, and extends the lease until the block ends.

        Times are in seconds, and `wait=0` tries once. Raises `LockError` if the lock stays taken,
        `CancelledError` if you set `stop` during the wait, `redis.TimeoutError` in an outage, and
        `LockNotOwnedError` after a block whose lock was lost.
        """
        if not (isinstance(name, str) and name and 0.1 <= ttl < math.inf and 0 <= wait < 1e9):
            raise ValueError("a lock needs a name, a ttl of at least 0.1 s and a finite wait >= 0")
        key, owner, now, pid = name.encode(), uuid.uuid4().hex, monotonic(), os.getpid()
        words, lease, is_lost = (key, owner, math.ceil(ttl * 1000)), Lease(0, 0), False
        try:
            while not lease.token:
                grant = _Request("KLOCK", *words, wait_end=now + wait, stop=stop)
                if self._send(grant, now + max(wait + 1, 5)) is None:
                    raise LockError(f"the lock {name!r} is still taken")
                if monotonic() < grant.sent_at + ttl / 3:  # An older grant may have expired.
                    lease = Lease(grant.reply, grant.sent_at + ttl * 0.9)  # allows for clock drift
            threading.Thread(target=self._extend, args=(lease, ttl, words), daemon=True).start()
            yield lease
            is_lost = lease.is_lost
        finally:  # The release also cancels a wait, or a grant that is still in flight.
            lease._lost.set()
            release = _Request("KUNLOCK", key, owner)
            with suppress(redis.TimeoutError):  # The lease then expires.
                if os.getpid() == pid:  # A forked child must not release its parent's lock.
                    self._send(release, monotonic() + min(ttl, 10))
        if is_lost or (release.reply == 0 and release.send_count == 1):
            raise LockNotOwnedError(f"the lock {name!r} was lost") from self._outage

    def _extend(self, lease: Lease, ttl: float, words: tuple[object, ...]) -> None:
        with suppress(redis.TimeoutError, CancelledError):
            try:
                while not lease.wait_lost(lease._trusted_until - ttl * 0.6 - monotonic()):
                    extension = _Request("KEXTEND", *words, stop=lease._lost)
                    if self._send(extension, lease._trusted_until) != lease.token or lease.is_lost:
                        break
                    lease._trusted_until = extension.sent_at + ttl * 0.9
            finally:
                lease._lost.set()

    def _send(self, request: _Request, deadline: float) -> Any:
        try:
            with self._mutex:
                if not self._thread.is_alive():  # also after a fork
                    self._thread = threading.Thread(target=self._run, name="locks", daemon=True)
                    self._thread.start()
            self._inbox.append(request)
            self._wake.set()
            request.done.wait(deadline - monotonic())
        finally:  # No later round sends the request, so a KLOCK never follows its KUNLOCK.
            if not request.done.is_set():
                request.finish(redis.TimeoutError(f"no lock server replied: {self._outage}"))
        if isinstance(request.reply, Exception):
            raise request.reply
        return request.reply

    def _run(self) -> None:
        connection = None
        pending: list[_Request] = []
        while True:
            self._wake.wait(0.01 if any(not each.done.is_set() for each in pending) else None)
            self._wake.clear()
            pending += [self._inbox.popleft() for _ in range(len(self._inbox))]
            for request in pending:
                if request.stop and request.stop.is_set():
                    request.finish(CancelledError("the wait for the lock was stopped"))
            pending = [each for each in pending if not each.done.is_set()]
            try:
                connection = connection or self._connect()
                self._run_round(connection, pending)
                self._outage = None
            except Exception as error:
                if connection:
                    connection.disconnect()
                connection, self._outage = None, error
                for request in pending:  # Waits end with their connection, so they are sent again.
                    request.wait_id = 0
                    if not _is_temporary(error):
                        request.finish(error)
                sleep(0.1)

    def _connect(self) -> Any:
        connection = _new_connection(self._pool, timeout=5)
        if self._sentinels:  # redis-py's own search would start with the failed node again.
            self._sentinels.rotate()
            sentinel = _new_connection(self._sentinels[0].connection_pool, timeout=3)
            name = self._pool.service_name
            sentinel.send_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
            master = sentinel.read_response(disable_decoding=True)
            sentinel.disconnect()
            if not master:
                raise redis.ConnectionError(f"Sentinel knows no master {name!r}")
            connection.connect_to((master[0].decode(), int(master[1])))
        return connection

    def _run_round(self, connection: Any, pending: list[_Request]) -> None:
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
        connection.send_packed_command(connection.pack_commands(commands))
        replies = {request.wait_id: _read(connection) for request in due}
        replies.update(connection.read_response())
        connection.read_response()
        for request in pending:
            reply = replies.get(request.wait_id, "QUEUED")
            if reply not in ("QUEUED", b"QUEUED") and not _is_temporary(reply):
                request.finish(reply)
        if failure := next(filter(_is_temporary, replies.values()), None):
            raise failure


def _new_connection(pool: Any, timeout: float) -> Any:
    options = {"socket_timeout": timeout, "socket_connect_timeout": timeout}
    retries = {"retry": Retry(NoBackoff(), 0), "health_check_interval": 0}
    return pool.connection_class(**pool.connection_kwargs | options | retries)


def _read(connection: Any) -> Any:
    try:
        return connection.read_response()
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
