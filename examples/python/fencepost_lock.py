"""A Fencepost lock for threads. Copy this file. It needs Python 3.11+ and redis-py 5.2 to 8.

One thread sends the waits, extensions and releases of all callers on one connection, which has
the client's settings but not its retries. Create `Locks` once in each process, after any fork.
"""

import math
import ssl
import threading
import uuid
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from time import monotonic, sleep
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

_ROUND_SIZE = 500  # commands in one pipeline
_RELEASE_SECONDS = 10  # a caller waits this long for its release, which is enough for a failover


class LockTimeout(Exception):
    """Another owner still held the lock at the end of the wait."""


class LockUnavailable(Exception):
    """The wait ended while no server was answering."""


class LockCancelled(Exception):
    """The caller's `stop` event ended the wait."""


class LockLost(Exception):
    """Another worker may have held the lock while the job was running."""


class Lease:
    """One hold of a lock. Send `token` with each write."""

    def __init__(self) -> None:
        self.token = 0
        self._trusted_until = math.inf
        self._lost = threading.Event()

    @property
    def is_lost(self) -> bool:
        """Reads the clock, so it is right directly after a pause. A loss is final."""
        if monotonic() >= self._trusted_until:
            self._lost.set()
        return self._lost.is_set()

    def wait_lost(self, timeout: float = math.inf) -> bool:
        """Sleeps until the lease is lost or released, or for `timeout`. Returns `is_lost`."""
        end = monotonic() + timeout
        while not self.is_lost and monotonic() < end:
            self._lost.wait(min(end, self._trusted_until) - monotonic())
        return self.is_lost


class _Call:
    """The state of one `hold`. The loop asks it for its next command, and passes it the reply."""

    def __init__(self, name: str, ttl: float, wait: float, stop: threading.Event | None) -> None:
        self.name, self.ttl, self.stop, self.lease = name, ttl, stop, Lease()
        self.key, self.owner, self.deadline = name.encode(), uuid.uuid4().hex, monotonic() + wait
        self.sent_at, self.ended_at = 0.0, math.inf
        self.attempts = self.releases = 0  # KLOCKs that may have succeeded; KUNLOCKs sent
        self.is_queued = self.was_gone = False
        self.extend_at = math.inf
        self.error: Exception | None = None
        self.answered, self.released = threading.Event(), threading.Event()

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
                self.lease._lost.set()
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
        self.lease._trusted_until = self.sent_at + self.ttl * 0.9  # allows for clock drift
        self.extend_at = self.sent_at + self.ttl / 3

    def fail(self, error: Exception) -> None:
        if not self.answered.is_set():
            self.error = error
            self.answered.set()


class Locks:
    """Takes locks with the settings of your client, which may come from `Sentinel.master_for`."""

    def __init__(self, client: redis.Redis) -> None:
        self._pool: Any = client.connection_pool
        manager = getattr(self._pool, "sentinel_manager", None)
        self._sentinels = deque(manager.sentinels if manager else ())
        self._calls: dict[int, _Call] = {}  # in the order of their arrival
        self._ids, self._mutex, self._wake = count(1), threading.Lock(), threading.Event()
        self._thread: threading.Thread | None = None
        self._outage: Exception | None = None

    @contextmanager
    def hold(
        self, name: str, *, ttl: float = 30, wait: float = 30, stop: threading.Event | None = None
    ) -> Iterator[Lease]:
        """Waits in the lock's queue, and extends the lease until the block ends.

        Times are in seconds. `wait=0` tries once, and setting `stop` gives up the wait.
        Raises one of this file's four errors, or redis-py's error if it is permanent.
        """
        if not (isinstance(name, str) and name and 0.1 <= ttl < math.inf and wait >= 0):
            raise ValueError("a lock needs a name, a ttl of at least 0.1 s and a wait of 0 or more")
        call_id, call = next(self._ids), _Call(name, ttl, wait, stop)
        try:
            with self._mutex:
                self._calls[call_id] = call
                if not (self._thread and self._thread.is_alive()):
                    self._thread = threading.Thread(target=self._run, name="locks", daemon=True)
                    self._thread.start()
            self._wake.set()
            # The server ends the wait. This limit applies only if its reply doesn't arrive.
            if not call.answered.wait(min(max(wait + 1, 5), threading.TIMEOUT_MAX)):
                raise LockUnavailable(f"no server answered for the lock {name!r}") from self._outage
            if call.error and not call.lease.token:
                raise call.error
            if call.lease.is_lost:
                raise LockLost(f"the lock {name!r} was lost before its job began")
            yield call.lease
            is_lost = call.lease.is_lost
        finally:
            with self._mutex:
                call.ended_at = monotonic()
                if not call.attempts:
                    call.released.set()
            call.lease._lost.set()
            self._wake.set()
            call.released.wait(min(ttl, _RELEASE_SECONDS))
        if is_lost or call.was_gone:
            raise LockLost(f"the lock {name!r} was lost") from call.error or self._outage

    def _run(self) -> None:
        connection, busy_at = None, monotonic()
        while True:
            self._wake.clear()
            with self._mutex:
                self._sweep()
                if self._calls:
                    busy_at = monotonic()
                elif not connection or monotonic() > busy_at + 1:
                    self._thread = None
                    break
            try:
                connection = connection or self._connect()
                if not self._run_round(connection):
                    self._wake.wait(0.01)
            except Exception as error:
                if connection:
                    connection.disconnect()
                connection = None
                self._start_over(error)
                sleep(0.1)
        if connection:
            connection.disconnect()

    def _sweep(self) -> None:
        now = monotonic()
        for call_id, call in list(self._calls.items()):
            if call.released.is_set() or now > call.ended_at + call.ttl + _RELEASE_SECONDS:
                del self._calls[call_id]
            elif call.stop and call.stop.is_set():
                call.fail(LockCancelled(f"the wait for the lock {call.name!r} was stopped"))

    def _connect(self) -> Any:
        connection = _new_connection(self._pool, self._pool.connection_kwargs.get("socket_timeout"))
        if not self._sentinels:
            connection.connect()
            return connection
        # redis-py's own search starts with the last Sentinel that answered, often the failed node.
        sentinel = _new_connection(self._sentinels[0].connection_pool, 2)
        self._sentinels.rotate(-1)
        try:
            sentinel.send_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", self._pool.service_name)
            master = sentinel.read_response(disable_decoding=True)
        finally:
            sentinel.disconnect()
        if not master:
            raise redis.ConnectionError(f"{sentinel.host} knows no {self._pool.service_name!r}")
        address = (master[0].decode(), int(master[1]))
        if address != (sentinel.host, sentinel.port):
            self._sentinels.rotate(1)  # This Sentinel will still answer if the master fails.
        connection.connect_to(address)
        return connection

    def _run_round(self, connection: Any) -> bool:
        """Sends one pipeline, and handles its replies. Returns whether it had new commands."""
        with self._mutex:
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
            connection.send_packed_command(connection.pack_commands(commands))
            for command, _, call in due:
                call.receive(command, _read(connection))
            if polls:
                for call_id, result in connection.read_response():
                    if (waiter := self._calls.get(call_id)) and waiter.is_queued:
                        waiter.receive("KLOCK", _unless_temporary(result))
                connection.read_response()
            self._outage = None
        return bool(due)

    def _start_over(self, error: Exception) -> None:
        """Waits end with their connection, so the next round sends them again."""
        self._outage = error
        with self._mutex:
            for call in self._calls.values():
                call.is_queued = False
                if not _is_temporary(error):
                    call.fail(error)
                    if call.ended_at < math.inf:
                        call.released.set()


def _new_connection(pool: Any, timeout: float | None) -> Any:
    timeouts = dict.fromkeys(("socket_timeout", "socket_connect_timeout"), timeout or 5)
    no_retries = {"retry": Retry(NoBackoff(), 0), "health_check_interval": 0}
    return pool.connection_class(**{**pool.connection_kwargs, **timeouts, **no_retries})


def _read(connection: Any) -> Any:
    try:
        return connection.read_response()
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
