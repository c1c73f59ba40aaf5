"""A queue whose readers sleep on sockets.

Python keeps a thread that waits for a mutex or a `SimpleQueue` in a global table. uWSGI forks
without resetting that table, so its workers would crash on the entries of the master's threads.
"""

import os
import socket
import threading
from collections import deque
from contextlib import suppress


class Bell:
    """Wakes one reader."""

    def __init__(self) -> None:
        self._ear, self._button = socket.socketpair()
        self._button.setblocking(False)
        self._pid = os.getpid()

    def ring(self) -> None:
        with suppress(OSError):  # The reader has ended, or has many bytes to read.
            self._button.send(b"!")

    def sleep(self, seconds: float | None) -> None:
        """Raises `TimeoutError` if the bell doesn't ring."""
        if seconds != self._ear.gettimeout():
            self._ear.settimeout(seconds)
        self._ear.recv(4096)
        if os.getpid() != self._pid:
            # gevent's threads survive a fork, so this copy has taken the ring of the parent.
            self.ring()
            threading.Event().wait()

    def close(self) -> None:
        self._ear.close()
        self._button.close()


class Inbox[T]:
    """`put` needs no mutex, so it is safe in a finalizer and can be interrupted."""

    def __init__(self) -> None:
        self._items = deque[T]()
        self._sleepers: list[Bell] = []

    def put(self, item: T) -> None:
        self._items.append(item)
        self._wake_reader()

    def get(self, bell: Bell, seconds: float | None) -> T:
        """Raises `TimeoutError` after a sleep of `seconds`."""
        self._sleepers.append(bell)
        try:
            while True:
                with suppress(IndexError):
                    return self._items.popleft()
                bell.sleep(seconds)
        finally:
            self._sleepers.remove(bell)
            if self._items:  # Several writers may have rung this bell.
                self._wake_reader()

    def _wake_reader(self) -> None:
        for bell in self._sleepers[-1:]:
            bell.ring()
