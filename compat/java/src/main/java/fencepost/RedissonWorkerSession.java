package fencepost;

import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import org.redisson.config.SingleServerConfig;

/**
 * Redisson's RLock with the default pool and watchdog. Each lock has a worker thread, so all its
 * leases have the same owner.
 */
final class RedissonWorkerSession implements LockSession {
  private final RedissonClient client;
  private final Map<String, ExecutorService> workers = new ConcurrentHashMap<>();

  private RedissonWorkerSession(RedissonClient client) {
    this.client = client;
  }

  static LockSession open(String host, int port, Consumer<SingleServerConfig> configure) {
    var config = new Config();
    configure.accept(config.useSingleServer().setAddress("redis://" + host + ":" + port));
    return new RedissonWorkerSession(Redisson.create(config));
  }

  @Override
  public HeldLock acquire(String name, long ttlMs, long waitMs) throws Exception {
    var worker = workers.computeIfAbsent(name, unused -> Executors.newSingleThreadExecutor());
    var lock = client.getLock(name);
    if (!worker.submit(() -> lock.tryLock(waitMs, TimeUnit.MILLISECONDS)).get()) return null;
    return RedissonSession.hold(() -> {
      try {
        CompletableFuture.runAsync(lock::unlock, worker).join();
      } catch (CompletionException failure) {
        throw failure.getCause() instanceof RuntimeException cause ? cause : failure;
      }
    });
  }

  @Override
  public void close() {
    workers.values().forEach(ExecutorService::shutdown);
    client.shutdown();
  }
}
