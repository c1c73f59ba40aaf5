package fencepost;

import java.util.concurrent.TimeUnit;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/**
 * Redisson's RLock with its watchdog or with a lease time, or an RSemaphore with one permit.
 * Uses only methods that versions 3 and 4 have in common.
 */
final class RedissonSession implements LockSession {
  enum Kind { WATCHDOG, LEASE_TIME, SEMAPHORE }

  private static final long WATCHDOG_MS = 10_000;

  private final RedissonClient client;
  private final Kind kind;

  private RedissonSession(Config config, Kind kind) {
    config.setLockWatchdogTimeout(WATCHDOG_MS).setThreads(2).setNettyThreads(2);
    client = Redisson.create(config);
    this.kind = kind;
  }

  static LockSession open(String host, int port, String clientName, Kind kind) {
    var config = new Config();
    config.useSingleServer()
        .setAddress("redis://" + host + ":" + port)
        .setClientName(clientName)
        .setConnectionMinimumIdleSize(2);
    return new RedissonSession(config, kind);
  }

  static LockSession openCluster(String host, int port, Kind kind) {
    var config = new Config();
    config.useClusterServers()
        .addNodeAddress("redis://" + host + ":" + port)
        .setMasterConnectionMinimumIdleSize(2)
        .setSlaveConnectionMinimumIdleSize(2);
    return new RedissonSession(config, kind);
  }

  @Override
  public HeldLock acquire(String name, long ttlMs, long waitMs) throws InterruptedException {
    if (kind == Kind.SEMAPHORE) {
      var semaphore = client.getSemaphore(name);
      semaphore.trySetPermits(1);
      var isAcquired = semaphore.tryAcquire(waitMs, TimeUnit.MILLISECONDS);
      return isAcquired ? hold(semaphore::release) : null;
    }
    var lock = client.getLock(name);
    var isAcquired = kind == Kind.LEASE_TIME
        ? lock.tryLock(waitMs, ttlMs, TimeUnit.MILLISECONDS)
        : lock.tryLock(waitMs, TimeUnit.MILLISECONDS);
    return isAcquired ? hold(lock::unlock) : null;
  }

  static HeldLock hold(Runnable release) {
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
