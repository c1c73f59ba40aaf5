package fencepost;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.redisson.api.RateType;
import org.redisson.api.RedissonClient;
import org.redisson.client.codec.StringCodec;

/** Tests Redisson's locks and synchronizers with two applications. */
@Timeout(60)
class RedissonTest {
  /** Redisson extends a lease after a third of this time. */
  private static final long WATCHDOG_MS = 4_500;
  /** Short enough for a test to wait until a lease expires. */
  private static final long SHORT_MS = 500;
  /** Client and server both truncate times to milliseconds. */
  private static final long ROUNDING_MS = 2;
  private static final long WAIT_S = 30;

  private static final ExecutorService threads = Executors.newCachedThreadPool();
  private static Application first;
  private static Application second;

  @BeforeAll
  static void connect() {
    first = Application.open(WATCHDOG_MS);
    second = Application.open(WATCHDOG_MS);
  }

  @AfterAll
  static void disconnect() {
    threads.shutdownNow();
    first.close();
    second.close();
  }

  @ParameterizedTest
  @EnumSource
  void lockIsExclusiveAndReentrant(LockKind kind) {
    var name = newName();
    var held = kind.create(first, name);
    var refused = kind.create(second, name);
    assertTrue(held.tryLock());
    assertTrue(held.tryLock());
    assertFalse(refused.tryLock());
    held.unlock();
    assertFalse(refused.tryLock());
    held.unlock();
    assertTrue(refused.tryLock());
    refused.unlock();
    assertEquals(0, kind.storedIn(first).getKeys().countExists(name));
  }

  @ParameterizedTest
  @EnumSource
  void waiterGetsExpiredLock(LockKind kind) throws Exception {
    var name = newName();
    var startNs = System.nanoTime();
    kind.create(first, name).lock(SHORT_MS, MILLISECONDS);
    var next = kind.create(second, name);
    assertTrue(next.tryLock(WAIT_S, SECONDS));
    assertTrue(elapsedMs(startNs) >= SHORT_MS - ROUNDING_MS);
    next.unlock();
  }

  @ParameterizedTest
  @EnumSource
  void watchdogExtendsLock(LockKind kind) throws Exception {
    var name = newName();
    var lock = kind.create(first, name);
    lock.lock();
    awaitExtension(kind.storedIn(first), name);
    lock.unlock();
  }

  @ParameterizedTest
  @EnumSource
  void contendersNeverHoldLockTogether(LockKind kind) throws Exception {
    var name = newName();
    var holders = new AtomicInteger();
    var contenders = new ArrayList<Future<Void>>();
    for (var application : List.of(first, second, first, second)) {
      contenders.add(threads.submit(() -> {
        for (var round = 0; round < 5; round += 1) {
          var lock = kind.create(application, name);
          assertTrue(lock.tryLock(WAIT_S, SECONDS));
          assertEquals(1, holders.incrementAndGet());
          Thread.yield();
          holders.decrementAndGet();
          lock.unlock();
        }
        return null;
      }));
    }
    for (var contender : contenders) contender.get();
  }

  @Test
  void lockExpiresAfterItsClientStops() throws Exception {
    var name = newName();
    var stopped = Application.open(WATCHDOG_MS);
    stopped.client().getLock(name).lock();
    stopped.close();
    var next = first.client().getLock(name);
    assertFalse(next.tryLock());
    assertTrue(next.tryLock(WAIT_S, SECONDS));
    next.unlock();
  }

  @Test
  void fairLockServesWaitersInOrder() throws Exception {
    var name = newName();
    var served = Collections.synchronizedList(new ArrayList<Integer>());
    var waiters = new ArrayList<Future<Void>>();
    var held = first.client().getFairLock(name);
    held.lock();
    for (var number = 0; number < 4; number += 1) {
      var waiter = number;
      var client = (number % 2 == 0 ? first : second).client();
      waiters.add(threads.submit(() -> {
        var lock = client.getFairLock(name);
        lock.lock();
        served.add(waiter);
        lock.unlock();
        return null;
      }));
      var queueName = "redisson_lock_queue:{" + name + "}";
      var queue = first.client().getList(queueName, StringCodec.INSTANCE);
      await(() -> queue.size() == waiter + 1);
    }
    held.unlock();
    for (var waiter : waiters) waiter.get();
    assertEquals(List.of(0, 1, 2, 3), served);
  }

  @Test
  void readersShareLockAndExcludeWriters() throws Exception {
    var name = newName();
    var one = first.client().getReadWriteLock(name);
    var other = second.client().getReadWriteLock(name);
    one.readLock().lock();
    assertTrue(other.readLock().tryLock());
    assertFalse(other.writeLock().tryLock());
    awaitExtension(first.client(), name);
    one.readLock().unlock();
    other.readLock().unlock();
    assertTrue(other.writeLock().tryLock());
    assertFalse(one.readLock().tryLock());
    assertTrue(other.readLock().tryLock(), "the writer may read");
    other.writeLock().unlock();
    assertTrue(one.readLock().tryLock(), "the writer has become a reader");
    one.readLock().unlock();
    other.readLock().unlock();
  }

  @Test
  void fencedLockReturnsIncreasingTokens() throws Exception {
    var name = newName();
    var last = 0L;
    for (var application : List.of(first, second, first)) {
      var lock = application.client().getFencedLock(name);
      var token = lock.lockAndGetToken();
      assertTrue(token > last);
      assertEquals(token, lock.getToken());
      // Without a wait time, Redisson 4.8.0 waits until the lock is released, with Redis too.
      var refused = (application == first ? second : first).client().getFencedLock(name);
      assertNull(refused.tryLockAndGetToken(500, MILLISECONDS));
      lock.unlock();
      last = token;
    }
  }

  @Test
  void multiLockNeedsAllLocks() {
    var name = newName();
    var single = second.client().getLock(name + ":other");
    var multi = LockKind.MULTI_LOCK.create(first, name);
    single.lock();
    assertFalse(multi.tryLock());
    assertFalse(second.client().getLock(name).isLocked());
    single.unlock();
    assertTrue(multi.tryLock());
    assertFalse(single.tryLock());
    multi.unlock();
  }

  @Test
  void semaphoreGrantsPermitsUpToLimit() throws Exception {
    var name = newName();
    var semaphore = first.client().getSemaphore(name);
    var other = second.client().getSemaphore(name);
    assertTrue(semaphore.trySetPermits(3));
    assertFalse(other.trySetPermits(5));
    assertTrue(semaphore.tryAcquire(2));
    assertFalse(other.tryAcquire(2));
    assertTrue(other.tryAcquire());
    assertEquals(0, semaphore.availablePermits());
    var waiter = threads.submit(() -> other.tryAcquire(2, Duration.ofSeconds(WAIT_S)));
    semaphore.release(2);
    assertTrue(waiter.get());
    assertFalse(semaphore.tryAcquire());
  }

  @Test
  void expirableSemaphoreGrantsExpiredPermits() throws Exception {
    var name = newName();
    var semaphore = first.client().getPermitExpirableSemaphore(name);
    var other = second.client().getPermitExpirableSemaphore(name);
    assertTrue(semaphore.trySetPermits(2));
    var startNs = System.nanoTime();
    var expiring = semaphore.tryAcquire(0, SHORT_MS, MILLISECONDS);
    var extended = semaphore.tryAcquire(0, 60_000, MILLISECONDS);
    assertNotNull(expiring);
    assertNotNull(extended);
    assertTrue(semaphore.updateLeaseTime(extended, 90, SECONDS));
    var next = other.tryAcquire(WAIT_S, 60, SECONDS);
    assertNotNull(next);
    assertTrue(elapsedMs(startNs) >= SHORT_MS - ROUNDING_MS);
    assertFalse(semaphore.tryRelease(expiring));
    assertNull(semaphore.tryAcquire());
    assertTrue(semaphore.tryRelease(extended));
    assertTrue(other.tryRelease(next));
    assertEquals(2, semaphore.availablePermits());
  }

  @Test
  void latchOpensAtZero() throws Exception {
    var name = newName();
    var latch = first.client().getCountDownLatch(name);
    var other = second.client().getCountDownLatch(name);
    assertTrue(latch.trySetCount(2));
    assertFalse(other.trySetCount(1));
    var waiter = threads.submit(() -> other.await(WAIT_S, SECONDS));
    latch.countDown();
    assertEquals(1, other.getCount());
    assertFalse(other.await(1, MILLISECONDS));
    latch.countDown();
    assertTrue(waiter.get());
    assertEquals(0, other.getCount());
  }

  @Test
  void rateLimiterGrantsPermitsUpToRate() {
    var name = newName();
    var limiter = first.client().getRateLimiter(name);
    var other = second.client().getRateLimiter(name);
    assertTrue(limiter.trySetRate(RateType.OVERALL, 3, Duration.ofHours(1)));
    assertTrue(limiter.tryAcquire(2));
    assertFalse(other.tryAcquire(2));
    assertTrue(other.tryAcquire());
    assertFalse(limiter.tryAcquire());
    assertEquals(0, limiter.availablePermits());
    assertTrue(limiter.delete());
  }

  @Test
  void rateLimiterGrantsPermitsAgainAfterInterval() {
    var name = newName();
    var limiter = first.client().getRateLimiter(name);
    assertTrue(limiter.trySetRate(RateType.OVERALL, 2, Duration.ofMillis(SHORT_MS)));
    var startNs = System.nanoTime();
    assertTrue(limiter.tryAcquire(2));
    assertTrue(second.client().getRateLimiter(name).tryAcquire(2, Duration.ofSeconds(WAIT_S)));
    assertTrue(elapsedMs(startNs) >= SHORT_MS - ROUNDING_MS);
  }

  private static String newName() {
    return "compat:" + UUID.randomUUID();
  }

  private static long elapsedMs(long startNs) {
    return (System.nanoTime() - startNs) / 1_000_000;
  }

  /**
   * Waits until the remaining time to live grows considerably. All locks of a client share one
   * timer, so the first extension can follow immediately after the lock was acquired.
   */
  private static void awaitExtension(RedissonClient client, String name) throws Exception {
    var lastMs = new AtomicLong(WATCHDOG_MS);
    await(() -> {
      var ttlMs = client.getKeys().remainTimeToLive(name);
      assertTrue(ttlMs > 0, "the lock has expired");
      return ttlMs - lastMs.getAndSet(ttlMs) > WATCHDOG_MS / 5;
    });
  }

  private static void await(Callable<Boolean> condition) throws Exception {
    while (!condition.call()) Thread.sleep(10);
  }
}
