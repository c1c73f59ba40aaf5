"""Writes a report under a lock. Start `fencepost dev`, and run this program twice at once."""

import os
import sys

import redis
from redis.exceptions import LockNotOwnedError

from fencepost_lock import Locks

url = os.environ.get("FENCEPOST_URL", "redis://127.0.0.1:7379")
client = redis.Redis.from_url(url, client_name=f"report-{os.getpid()}")

try:
    # The job takes longer than the time to live, so the lease extends itself.
    with Locks(client) as locks, locks.hold("app:report", ttl=3, wait=60) as lease:
        for part in range(1, 5):
            if lease.wait_lost(timeout=1):  # stands for a second of work; see also `is_lost`
                break
            print(f"writing part {part} with token {lease.token}", flush=True)
except LockNotOwnedError as error:
    sys.exit(f"the report is incomplete: {error}")
