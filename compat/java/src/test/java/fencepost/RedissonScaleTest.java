package fencepost;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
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
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.redisson.Redisson;
import org.redisson.api.RateType;
import org.redisson.api.RedissonClient;
import org.redisson.client.codec.StringCodec;
import org.redisson.config.Config;

/**
 * Redisson's scripts loop over all waiters, readers or permits, so these tests use thousands of
 * them. The clients connect to the first port in the system property `ports`, and keep Redisson's
 * default timeouts unless the property `patient` is true.
 */
@Timeout(480)
class RedissonScaleTest {
  private static final int COUNT = 2_000;

  private final RedissonClient first = open();
  private final RedissonClient second = open();
  private final ExecutorService threads = Executors.newCachedThreadPool();
  private final String name = "compat:" + UUID.randomUUID();

  @AfterEach
  void disconnect() {
    threads.shutdownNow();
    first.shutdown();
    second.shutdown();
  }

  /** Every tenth waiter gives up, which moves the deadlines of all later ones. */
  @Test
  void fairLockServesWaitersInOrder() throws Exception {
    var held = first.getFairLock(name);
    held.lock();
    var queue = first.<String>getList("redisson_lock_queue:{" + name + "}", StringCodec.INSTANCE);
    var served = Collections.synchronizedList(new ArrayList<String>());
    var holders = new AtomicInteger();
    var patient = new ArrayList<Future<Boolean>>();
    var impatient = new ArrayList<Future<Boolean>>();
    for (int at = 0; at < COUNT; at++) {
      var isImpatient = at % 10 == 0;
      (isImpatient ? impatient : patient).add(threads.submit(() -> {
        var lock = second.getFairLock(name);
        // With another unit, Redisson 4.8.0 miscalculates the deadlines, on Redis too.
        if (!lock.tryLock(isImpatient ? 40_000 : 270_000, MILLISECONDS)) return false;
        assertEquals(1, holders.incrementAndGet());
        served.add(second.getId() + ":" + Thread.currentThread().getId());
        holders.decrementAndGet();
        lock.unlock();
        return true;
      }));
      // Redisson gives up if a command waits for one of its connections for too long.
      var startedCount = at + 1;
      if (startedCount % 20 == 0) await(() -> queue.size() >= startedCount);
    }
    assertEquals(COUNT, queue.size());

    for (var waiter : impatient) assertFalse(waiter.get());
    await(() -> queue.size() == patient.size());
    var order = queue.readAll();
    assertEquals(List.of(), served);
    held.unlock();
    for (var waiter : patient) assertTrue(waiter.get());
    assertEquals(order, served);
    assertTrue(held.tryLock());
  }

  /**
   * The watchdog extends all readers in one script. If the system property `leader` is set, that
   * process is killed after a third of the time.
   */
  @Test
  void readersExcludeWriterForTwoMinutes() throws Exception {
    var read = first.getReadWriteLock(name).readLock();
    var write = second.getReadWriteLock(name).writeLock();
    for (long reader = 1; reader <= COUNT; reader++) read.lockAsync(reader).get();

    assertFalse(write.tryLock(40, SECONDS));
    var leader = Long.getLong("leader");
    if (leader != null) assertTrue(ProcessHandle.of(leader).orElseThrow().destroyForcibly());
    for (int attempt = 0; attempt < 80; attempt++) assertFalse(write.tryLock(1, SECONDS));

    // An unlock throws if the reader has lost the lock.
    for (long reader = 1; reader < COUNT; reader++) read.unlockAsync(reader).get();
    assertFalse(write.tryLock());
    read.unlockAsync(COUNT).get();
    assertTrue(write.tryLock());
  }

  /** After the interval, a single script reclaims all permits. */
  @Test
  void rateLimiterGrantsAndReclaimsPermits() throws Exception {
    var rate = 5_000;
    // However slow the machine is, no permit returns while the workers take them.
    var interval = Duration.ofHours(1);
    assertTrue(first.getRateLimiter(name).trySetRate(RateType.OVERALL, rate, interval));
    var granted = new AtomicInteger();
    var workers = IntStream.range(0, 16).<Callable<Void>>mapToObj(worker -> () -> {
      var limiter = (worker % 2 == 0 ? first : second).getRateLimiter(name);
      while (limiter.tryAcquire()) granted.incrementAndGet();
      return null;
    });
    for (var worker : threads.invokeAll(workers.toList())) worker.get();
    assertEquals(rate, granted.get());

    // Unlike `setRate`, this keeps the permits that have been granted.
    var settings = first.<String, String>getMap(name, StringCodec.INSTANCE);
    var usual = settings.put("interval", "1000");
    SECONDS.sleep(2);
    assertTrue(second.getRateLimiter(name).tryAcquire(rate));
    settings.put("interval", usual);
    assertFalse(first.getRateLimiter(name).tryAcquire());
  }

  /** The system property `maxTtl` is Fencepost's `--max-ttl`, in seconds. */
  @Test
  void fencedLockTokensOutliveMaxTtl() throws Exception {
    long maxTtl = Long.getLong("maxTtl");
    var last = 0L;
    // First in use for longer than the limit, then idle for longer.
    for (var pause : List.of(0L, maxTtl / 2 + 1, maxTtl / 2 + 1, maxTtl + 1, 0L)) {
      var lock = (last % 2 == 0 ? first : second).getFencedLock(name);
      long token = lock.lockAndGetToken();
      assertTrue(token > last, token + " follows " + last);
      last = token;
      lock.unlock();
      SECONDS.sleep(pause);
    }
  }

  private static RedissonClient open() {
    var config = new Config();
    var server = config.useSingleServer()
        .setAddress("redis://127.0.0.1:" + System.getProperty("ports").split(",")[0])
        // Each waiter of a fair lock has its own channel. By default, only 250 can wait.
        .setSubscriptionsPerConnection(COUNT);
    if (Boolean.getBoolean("patient")) {
      // The attempts limit how long a command waits for one of the pool's connections.
      server.setTimeout(60_000).setSubscriptionTimeout(60_000).setRetryAttempts(60);
    }
    return Redisson.create(config);
  }

  private static void await(Callable<Boolean> condition) throws Exception {
    while (!condition.call()) Thread.sleep(10);
  }
}
