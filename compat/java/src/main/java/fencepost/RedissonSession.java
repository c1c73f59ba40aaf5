package fencepost;

import java.util.concurrent.TimeUnit;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/**
 * Redisson's RLock with its watchdog, or an RSemaphore with one permit. Neither takes a time to
 * live. Uses only methods that versions 3 and 4 have in common.
 */
final class RedissonSession implements LockSession {
  private static final long WATCHDOG_MS = 10_000;

  private final RedissonClient client;
  private final boolean isSemaphore;

  RedissonSession(String host, int port, boolean isSemaphore) {
    var config = new Config().setLockWatchdogTimeout(WATCHDOG_MS).setThreads(2).setNettyThreads(2);
    config.useSingleServer()
        .setAddress("redis://" + host + ":" + port)
        .setConnectionMinimumIdleSize(2);
    client = Redisson.create(config);
    this.isSemaphore = isSemaphore;
  }

  @Override
  public HeldLock acquire(String name, long ttlMs, long waitMs) throws InterruptedException {
    if (isSemaphore) {
      var semaphore = client.getSemaphore(name);
      semaphore.trySetPermits(1);
      var isAcquired = semaphore.tryAcquire(waitMs, TimeUnit.MILLISECONDS);
      return isAcquired ? hold(semaphore::release) : null;
    }
    var lock = client.getLock(name);
    return lock.tryLock(waitMs, TimeUnit.MILLISECONDS) ? hold(lock::unlock) : null;
  }

  private static HeldLock hold(Runnable release) {
    return new HeldLock() {
      @Override
      public boolean extend(long ttlMs) {
        throw new UnsupportedOperationException("the caller can't extend this lock");
      }

      @Override
      public Boolean release() {
        try {
          release.run();
          return true;
        } catch (IllegalMonitorStateException lost) {
          return false;
        }
      }
    };
  }

  @Override
  public void close() {
    client.shutdown();
  }
}
