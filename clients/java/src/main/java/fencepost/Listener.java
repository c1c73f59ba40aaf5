package fencepost;

import static fencepost.Machine.nowMs;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadLocalRandom;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.Connection;
import redis.clients.jedis.JedisPubSub;

/**
 * Wakes a waiting call when its turn has come (rule 9). Calls poll whenever it has no subscription.
 *
 * <p>Jedis' own {@code subscribe} would occupy a connection of the pool, and couldn't leave a
 * frozen node. So the pool's factory opens one outside the pool, with the client's settings.
 */
final class Listener {
  private static final long LINGER_MS = 5_000; // The subscription outlasts the last wait this long.
  private static final long SILENCE_MS = 3_000;

  private final String channel = "__fencepost__:wake:" + UUID.randomUUID();
  private final Map<String, Semaphore> waiters = new ConcurrentHashMap<>();
  private final CountDownLatch closed = new CountDownLatch(1);
  private final Client client;
  private final Threads threads;
  private volatile Subscription current;
  private long neededAtMs;
  private boolean isRunning;

  Listener(Client client, Threads threads) {
    this.client = client;
    this.threads = threads;
  }

  /** Returns the owner's signal, which keeps a message that arrives during a command. */
  Semaphore add(String owner) {
    return waiters.computeIfAbsent(owner, _ -> new Semaphore(0));
  }

  void remove(String owner) {
    waiters.remove(owner);
  }

  void addNotify(CommandArguments command) {
    var subscription = current;
    if (subscription != null && subscription.isActive()) {
      command.add("NOTIFY").add(channel);
    }
  }

  /** Subscribes in the background, unless that has already happened. */
  synchronized void start() {
    neededAtMs = nowMs();
    if (!isRunning) {
      isRunning = true;
      threads.execute(this::run);
    }
  }

  void close() {
    closed.countDown();
    wakeAll();
  }

  private void run() {
    for (long pauseMs = 0; continuesAfter(pauseMs); ) {
      try {
        listen();
        pauseMs = 500;
      } catch (Exception failure) {
        // The user may lack +subscribe. The waiters' own commands report any other problem.
        pauseMs = Client.findPermanent(failure).isPresent() ? 60_000 : 500;
      }
    }
  }

  private boolean continuesAfter(long pauseMs) {
    sleep(pauseMs);
    synchronized (this) {
      isRunning = isNeeded();
      return isRunning;
    }
  }

  private synchronized boolean isNeeded() {
    return closed.getCount() > 0 && (!waiters.isEmpty() || nowMs() - neededAtMs < LINGER_MS);
  }

  /** Uses one subscription until it fails, falls silent or is no longer needed. */
  private void listen() throws Exception {
    var pools = client.pools();
    if (pools.isEmpty()) {
      return;
    }
    var factory = pools.get(ThreadLocalRandom.current().nextInt(pools.size())).getFactory();
    var connection = factory.makeObject().getObject();
    var subscription = new Subscription(connection);
    current = subscription;
    try {
      subscription.watch();
    } finally {
      current = null;
      subscription.isOver = true;
      connection.forceDisconnect();
    }
  }

  private void sleep(long ms) {
    try {
      closed.await(ms, MILLISECONDS);
    } catch (InterruptedException unexpected) {
      // Only this package knows the thread, and a shorter sleep does no harm.
    }
  }

  private void wakeAll() {
    waiters.values().forEach(Semaphore::release);
  }

  private final class Subscription extends JedisPubSub {
    private final CompletableFuture<Void> reading;
    private volatile long heardAtMs = nowMs();
    private volatile boolean isConfirmed;
    private volatile boolean isOver;

    Subscription(Connection connection) {
      reading = CompletableFuture.runAsync(() -> proceed(connection, channel), threads);
      reading.whenComplete((_, _) -> {
        wakeAll();
        connection.close();
      });
    }

    boolean isActive() {
      return isConfirmed && !reading.isDone();
    }

    void watch() {
      for (sleep(1_000); isNeeded() && nowMs() - heardAtMs < SILENCE_MS; sleep(1_000)) {
        if (reading.isDone()) {
          reading.join(); // This throws the failure.
          return;
        }
        if (isConfirmed) {
          subscribe(channel); // A repetition reveals a frozen node, and needs no other permission.
        }
      }
    }

    @Override
    public void onSubscribe(String name, int count) {
      heardAtMs = nowMs();
      if (isOver) {
        unsubscribe(); // Jedis reconnects if the connection was closed before it began to read.
      } else if (!isConfirmed) {
        isConfirmed = true;
        wakeAll();
      }
    }

    @Override
    public void onMessage(String name, String owner) {
      heardAtMs = nowMs();
      var waiter = waiters.get(owner);
      if (waiter != null) {
        waiter.release();
      } else if (owner.isEmpty()) {
        wakeAll();
      }
    }
  }
}
