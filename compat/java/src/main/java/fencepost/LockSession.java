package fencepost;

import java.util.function.Supplier;

/** An adapter that only calls a lock library. It never retries or corrects anything. */
interface LockSession extends AutoCloseable {
  /** The polling interval, if the library has such an option. */
  long POLL_MS = 10;

  /** Returns null if the lock is held. Waits for the lock unless `waitMs` is 0. */
  HeldLock acquire(String name, long ttlMs, long waitMs) throws Exception;

  /** Like {@link #acquire}, but for a reader. */
  default HeldLock acquireShared(String name, long waitMs) throws Exception {
    throw new UnsupportedOperationException("this lock has no readers");
  }

  /** One server of a list. A `timeoutMs` of 0 selects the library's default. */
  record Endpoint(String host, int port, int db, int timeoutMs) {}

  interface HeldLock {
    /** Returns false if the lock was lost. */
    boolean extend(long ttlMs);

    /** Returns false if the lock was lost, or null if the library doesn't report it. */
    Boolean release();

    /** Returns null if the lock was lost. */
    default Long token() {
      throw new UnsupportedOperationException("only Redlock libraries read the token");
    }
  }

  /** Polls until the lock is acquired, for libraries that can't wait for it. */
  static HeldLock poll(long waitMs, Supplier<HeldLock> tryOnce) throws InterruptedException {
    var startNs = System.nanoTime();
    for (;;) {
      var held = tryOnce.get();
      if (held != null || System.nanoTime() - startNs >= waitMs * 1_000_000) return held;
      Thread.sleep(POLL_MS);
    }
  }
}
