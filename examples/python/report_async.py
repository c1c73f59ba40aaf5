"""Writes a report under a lock. Start `fencepost dev`, and run this program twice at once."""

import asyncio
import os
import sys

from redis.asyncio import Redis
from redis.exceptions import LockNotOwnedError

from fencepost_lock_async import Locks


async def main() -> None:
    url = os.environ.get("FENCEPOST_URL", "redis://127.0.0.1:7379")
    client = Redis.from_url(url, client_name=f"report-{os.getpid()}")
    # The job takes longer than the time to live, so the lease extends itself.
    async with Locks(client) as locks, locks.hold("app:report", ttl=3, wait=60) as lease:
        for part in range(1, 5):
            await asyncio.sleep(1)  # stands for a second of work, which a loss cancels
            if lease.is_lost:
                break
            print(f"writing part {part} with token {lease.token}", flush=True)


try:
    asyncio.run(main())
except LockNotOwnedError as error:
    sys.exit(f"the report is incomplete: {error}")
