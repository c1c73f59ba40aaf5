"""Fencepost's locks, on your own client of redis-py or valkey-py.

`Locks` is for threads, and `fencepost.asyncio.Locks` for asyncio.
"""

from fencepost._calls import Event, Holder, Options
from fencepost._errors import (
    LockCancelledError,
    LockError,
    LockLostError,
    LockOutageError,
    LockRefusedError,
    LocksClosedError,
    LockTakenError,
    NestedLockError,
)
from fencepost._threads import Lease, Locks

__all__ = [
    "Event",
    "Holder",
    "Lease",
    "LockCancelledError",
    "LockError",
    "LockLostError",
    "LockOutageError",
    "LockRefusedError",
    "LockTakenError",
    "Locks",
    "LocksClosedError",
    "NestedLockError",
    "Options",
]
