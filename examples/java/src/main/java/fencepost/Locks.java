package fencepost;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.io.FileInputStream;
import java.io.FileNotFoundException;
import java.io.FilterInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Queue;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.Semaphore;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.Connection;
import redis.clients.jedis.DefaultJedisSocketFactory;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisClientConfig;
import redis.clients.jedis.Protocol;
import redis.clients.jedis.exceptions.JedisConnectionException;
import redis.clients.jedis.exceptions.JedisDataException;
import redis.clients.jedis.exceptions.JedisValidationException;
import redis.clients.jedis.util.IOUtils;
import redis.clients.jedis.util.RedisInputStream;
import redis.clients.jedis.util.RedisOutputStream;
import redis.clients.jedis.util.SafeEncoder;

/**
 * Runs jobs under Fencepost locks. Copy this file into your project. It needs Java 25 or later, and
 * Jedis 5.0 or later. Create one Locks for your whole program: all callers share one connection,
 * which doesn't belong to your pool.
 *
 * <p>The manual's page docs/design/lock-contract.md gives the reasons for the rules in this file.
 */
public final class Locks implements AutoCloseable {
  /** Another owner has held the lock for the whole wait. */
  @SuppressWarnings("serial")
  public static final class TakenException extends RuntimeException {
    TakenException(String name) {
      super("another owner holds the lock " + name);
    }
  }

  /** No leader has replied. The cause is the last failure. */
  @SuppressWarnings("serial")
  public static final class UnavailableException extends RuntimeException {
    UnavailableException(String reason, Throwable cause) {
      super("the lock server didn't reply in time: " + reason, cause);
    }
  }

  /** The lease has ended before the job, so another owner may have had the lock. */
  @SuppressWarnings("serial")
  public static final class LostException extends RuntimeException {
    LostException(String name, Throwable cause) {
      super("the lock " + name + " was lost", cause);
    }
  }

  /** The Locks was closed before the job began. */
  @SuppressWarnings("serial")
  public static final class ClosedException extends IllegalStateException {
    ClosedException() {
      super("the locks are closed");
    }
  }

  private static final int SILENCE_MS = 5_000; // A node without a leader replies within 4 s.
  private static final int SENTINEL_MS = 3_000;
  private static final int RELEASE_MS = 10_000;
  private static final int RECONNECT_PAUSE_MS = 100;
  private static final int UNANSWERED_MAX = 500; // Further acquisitions would delay the holders.

  /** Guards all state, and is notified when the counts change. */
  private final Object mutex = new Object();

  private final ScheduledThreadPoolExecutor timer =
      new ScheduledThreadPoolExecutor(1, task -> newThread("fencepost-timer", task));
  private final JedisClientConfig config;
  private final Link link;
  private int callCount;
  private int jobCount;
  private boolean isClosed;

  /** Uses one node or a load balancer, with the login, database and TLS settings of `config`. */
  public Locks(HostAndPort address, JedisClientConfig config) {
    this(config, fixed(Objects.requireNonNull(address)));
  }

  /** Asks the Sentinels for a node. The arguments are those of your Jedis client for Sentinel. */
  public Locks(String masterName, JedisClientConfig config, Collection<HostAndPort> sentinels,
      JedisClientConfig sentinelConfig) {
    this(config, new Sentinels(masterName, sentinels, sentinelConfig));
  }

  private Locks(JedisClientConfig config, Supplier<HostAndPort> addresses) {
    timer.setRemoveOnCancelPolicy(true);
    this.config = Objects.requireNonNull(config);
    link = new Link(config, addresses);
    link.writer.start();
  }

  /**
   * Waits up to `wait` for the lock, and extends its lease until you close it. A wait of zero tries
   * once. The name gets the key prefix of the configuration, like the keys of other commands.
   *
   * @throws TakenException if another owner has held the lock for the whole wait
   * @throws UnavailableException in an outage; a wrong password gives Jedis' own exception instead
   * @throws InterruptedException if the thread is interrupted, which cancels the wait
   */
  public Lease hold(String name, Duration ttl, Duration wait) throws InterruptedException {
    long ttlMs = MILLISECONDS.convert(ttl);
    if (name.isEmpty() || ttlMs < 100 || wait.isNegative()) {
      throw new IllegalArgumentException(
          "a lock needs a name, a ttl of at least 100 ms, and a wait of 0 or more");
    }
    var lease = new Lease(keyOf(name), ttlMs);
    count(+1, 0);
    try {
      lease.acquire(Clock.nowMs() + Math.min(MILLISECONDS.convert(wait), 1L << 42));
      return lease;
    } catch (InterruptedException | RuntimeException failure) {
      lease.release();
      throw failure;
    }
  }

  /**
   * Ends the waiting calls and all later ones with ClosedException. It doesn't wait for running
   * jobs: they keep their locks, and the last one's release closes the connection.
   */
  @Override
  public void close() {
    locked(() -> {
      isClosed = true;
      for (var request : link.requests()) {
        if (request.isAcquisition()) request.reply.completeExceptionally(new ClosedException());
      }
      uninterruptibly(() -> {
        while (callCount > jobCount) mutex.wait();
      });
    });
    count(0, 0);
  }

  private void count(int calls, int jobs) {
    boolean isUnused = lockedGet(() -> {
      callCount += calls;
      jobCount += jobs;
      mutex.notifyAll();
      return isClosed && callCount == 0;
    });
    if (isUnused) {
      timer.shutdown();
      link.stop();
      uninterruptibly(() -> timer.awaitTermination(SILENCE_MS, MILLISECONDS));
    }
  }

  /** One hold of a lock. It has its own owner, so each of its commands can safely be repeated. */
  public final class Lease implements AutoCloseable {
    private final String name;
    private final long ttlMs;
    private final String owner = UUID.randomUUID().toString();
    private final CountDownLatch over = new CountDownLatch(1); // by a loss, or by close
    private long token;
    private long confirmedAtMs; // when the last successful command was sent
    private boolean needsRelease;
    private boolean hasLoss;
    private Throwable lossCause;
    private boolean isReleased;
    private Future<?> ticks;
    private Request extension;

    private Lease(String name, long ttlMs) {
      this.name = name;
      this.ttlMs = ttlMs;
    }

    /** Pass the token with each write, so that your database can reject a former holder. */
    public long token() {
      return token;
    }

    /**
     * Check this before each write. It reads the clock, so it is right even after a pause. It is
     * also true once the lease is closed, because another thread of the job may still be running.
     */
    public boolean isLost() {
      return lockedGet(() -> {
        // A tenth of the time to live allows for clock drift.
        if (!isReleased && Clock.nowMs() - confirmedAtMs >= ttlMs - ttlMs / 10) lose(link.failure);
        return hasLoss || isReleased;
      });
    }

    /** Sleeps until the lease is lost or closed, or for `timeout`, and returns isLost(). */
    public boolean awaitLoss(Duration timeout) throws InterruptedException {
      over.await(NANOSECONDS.convert(timeout), NANOSECONDS);
      return isLost();
    }

    /**
     * Releases the lock, even in an interrupted thread. In an outage, it waits for 10 s at most.
     *
     * @throws LostException if the lease was lost before this call
     */
    @Override
    public void close() {
      boolean isFirst = lockedGet(() -> {
        if (isReleased) return false;
        isLost();
        isReleased = true;
        ticks.cancel(false);
        if (extension != null) extension.reply.cancel(false);
        return true;
      });
      if (!isFirst) return;
      over.countDown();
      count(0, -1);
      var release = release();
      if (hasLoss) throw new LostException(name, lossCause);
      // Only the first copy proves a loss, because an earlier copy may have released the lease.
      if (lockedGet(() -> release.isRefused) && release.value() == 0) {
        throw new LostException(name, null);
      }
    }

    /** Has no timer: the server ends a wait, and the link reports an outage. */
    private void acquire(long waitEndMs) throws InterruptedException {
      long deadlineMs = Math.max(waitEndMs, Clock.nowMs() + SILENCE_MS);
      for (boolean isLast = false; ; isLast = Clock.nowMs() > deadlineMs) {
        var grant = new Request(deadlineMs, waitEndMs, "KLOCK", name, owner, "" + ttlMs);
        token = ask(grant);
        if (token == 0) throw new TakenException(name);
        confirmedAtMs = grant.sentAtMs;
        if (Clock.nowMs() - confirmedAtMs <= ttlMs / 3) break;
        if (isLast) throw new UnavailableException("a grant takes over a third of the ttl", null);
        // The grant is old, and may have expired. Another KLOCK renews it, or waits again.
      }
      locked(() -> {
        if (isClosed) throw new ClosedException();
        // The ticks read the clock, because timers stand still while the machine is suspended.
        long tickMs = Math.min(ttlMs / 20, 1_000);
        ticks = timer.scheduleWithFixedDelay(this::tick, tickMs, tickMs, MILLISECONDS);
        jobCount++;
      });
    }

    private long ask(Request grant) throws InterruptedException {
      if (Thread.interrupted()) throw new InterruptedException();
      locked(() -> {
        if (isClosed) throw new ClosedException();
        link.enqueue(grant);
      });
      try {
        return grant.reply.get();
      } catch (ExecutionException failure) {
        return grant.value(); // throws the cause
      } finally {
        locked(() -> {
          grant.reply.cancel(false); // No copy is sent after this, so none follows the release.
          needsRelease |= grant.sendCount > 0 && !grant.isRefused;
        });
      }
    }

    private void tick() {
      locked(() -> {
        boolean isDue = Clock.nowMs() - confirmedAtMs >= ttlMs / 3;
        if (isLost() || extension != null || !isDue) return;
        extension = new Request(confirmedAtMs + ttlMs, 0, "KEXTEND", name, owner, "" + ttlMs);
        extension.reply.whenComplete(this::confirm);
        link.enqueue(extension);
      });
    }

    private void confirm(Long value, Throwable failure) {
      if (isLost()) return;
      if (value != null && value == token) confirmedAtMs = extension.sentAtMs;
      else lose(failure);
      extension = null;
    }

    private void lose(Throwable cause) {
      if (hasLoss) return;
      hasLoss = true;
      lossCause = cause;
      if (extension != null) extension.reply.cancel(false);
      over.countDown();
    }

    /**
     * Ends the call. KUNLOCK also ends a wait, and frees a lease whose token is still in flight. It
     * is never withdrawn, because a wait that stayed in the queue would get the lock later.
     */
    private Request release() {
      // Leaving a frozen node can take longer than the caller waits, so the retries continue.
      long deadlineMs = Clock.nowMs() + Math.max(ttlMs, RELEASE_MS);
      var release = new Request(deadlineMs, 0, "KUNLOCK", name, owner);
      if (needsRelease) {
        locked(() -> link.enqueue(release));
        var answered = new CountDownLatch(1);
        release.reply.whenComplete((_, _) -> answered.countDown());
        long endMs = Clock.nowMs() + Math.min(ttlMs, RELEASE_MS);
        uninterruptibly(() -> answered.await(endMs - Clock.nowMs(), MILLISECONDS));
      }
      count(-1, 0);
      return release;
    }
  }

  /** A command that the link repeats until it has a reply, which is 0 for nil. */
  private static final class Request {
    final CompletableFuture<Long> reply = new CompletableFuture<>();
    final long deadlineMs;
    final long waitEndMs;
    final List<String> words;
    long waitId;
    long sentAtMs; // of the last copy
    int sendCount;
    int failureCount; // of connections, since a node has last answered the request
    boolean isRefused; // The only copy has got nil, 0 or an error.

    Request(long deadlineMs, long waitEndMs, String... words) {
      this.deadlineMs = deadlineMs;
      this.waitEndMs = waitEndMs;
      this.words = List.of(words);
    }

    boolean isAcquisition() {
      return words.get(0).equals("KLOCK");
    }

    void answer(Object value) {
      long number = value instanceof Long integer ? integer : 0;
      isRefused = number == 0 && sendCount == 1;
      if (value instanceof JedisDataException error) reply.completeExceptionally(error);
      else reply.complete(number);
    }

    long value() {
      var failure = reply.handle((_, error) -> error).join();
      if (failure instanceof Error error) throw error;
      if (failure != null) throw (RuntimeException) failure;
      return reply.join();
    }
  }

  /**
   * The connection. One thread connects and writes, and another reads. So a pending KPOLL delays
   * nothing: the server answers it as soon as the next command arrives. No caller touches the
   * socket, because the interruption of a virtual thread would close it.
   */
  private final class Link {
    private final Request poll = new Request(0, 0, "KPOLL");
    private final Queue<Request> urgent = new ArrayDeque<>();
    private final Queue<Request> acquisitions = new ArrayDeque<>();
    private final ArrayDeque<Request> unanswered = new ArrayDeque<>();
    private final Map<Long, Request> waits = new LinkedHashMap<>();
    private final Semaphore wake = new Semaphore(0);
    private final CountDownLatch running = new CountDownLatch(1);
    private final Thread writer = newThread("fencepost-writer", this::run);
    private final JedisClientConfig config;
    private final Supplier<HostAndPort> addresses;
    private volatile Socket socket;
    private long lastId;
    private Throwable failure; // of the last connection, until a node replies again

    Link(JedisClientConfig config, Supplier<HostAndPort> addresses) {
      this.config = config;
      this.addresses = addresses;
    }

    void enqueue(Request request) {
      (request.isAcquisition() ? acquisitions : urgent).add(request);
      wake.release();
    }

    /** Returns the unfinished requests in their order. */
    List<Request> requests() {
      var all = new ArrayList<>(waits.values());
      List.of(unanswered, urgent, acquisitions).forEach(all::addAll);
      all.removeIf(request -> request == poll || request.reply.isDone());
      return all;
    }

    void stop() {
      running.countDown();
      IOUtils.closeQuietly(socket);
      wake.release();
      uninterruptibly(writer::join);
    }

    private void run() {
      while (running.getCount() > 0) {
        try {
          awaitWork();
          if (running.getCount() > 0) serve();
        } catch (IOException error) {
          locked(() -> retry(new JedisConnectionException(error)));
        } catch (RuntimeException | Error error) {
          locked(() -> retry(error));
        }
        uninterruptibly(() -> running.await(RECONNECT_PAUSE_MS, MILLISECONDS));
      }
    }

    private void awaitWork() {
      wake.acquireUninterruptibly();
      wake.drainPermits();
    }

    /**
     * Prepares the next connection. Waits end with their connection, so they are repeated too. One
     * failure ends no request, because a firewall may just have forgotten an idle connection.
     */
    private void retry(Throwable error) {
      var requests = requests();
      List.of(waits.values(), unanswered, urgent, acquisitions).forEach(Collection::clear);
      failure = error;
      for (var request : requests) {
        if (!isTemporary(error)) {
          request.reply.completeExceptionally(error);
        } else if (++request.failureCount > 1 && Clock.nowMs() > request.deadlineMs) {
          request.reply.completeExceptionally(new UnavailableException(error.toString(), error));
        } else {
          enqueue(request);
        }
      }
    }

    /** Uses one socket until it fails. Jedis' sockets reset on close, so no old KLOCK arrives. */
    private void serve() throws IOException {
      try (var current = connect(addresses.get(), config, SILENCE_MS)) {
        socket = current;
        if (running.getCount() == 0) return;
        logIn(current, config);
        current.setSoTimeout(SILENCE_MS / 10);
        var output = new RedisOutputStream(current.getOutputStream());
        var input = new RedisInputStream(new WatchedInput(current.getInputStream()));
        var readFailure = new CompletableFuture<RuntimeException>();
        var reader = newThread("fencepost-reader", () -> {
          readFailure.complete(read(input));
          IOUtils.closeQuietly(current); // The writer may be blocked.
          wake.release();
        });
        reader.start();
        try {
          for (; !readFailure.isDone(); awaitWork()) {
            for (var command : lockedGet(this::takeBatch)) Protocol.sendCommand(output, command);
            output.flush();
          }
        } catch (IOException | JedisConnectionException error) {
          // The reader fails too, and may know the reason, such as a TLS alert.
        }
        uninterruptibly(reader::join);
        throw readFailure.join();
      }
    }

    private List<CommandArguments> takeBatch() {
      var batch = new ArrayList<CommandArguments>();
      while (!urgent.isEmpty()) addCopy(batch, urgent.remove());
      while (canAcquire()) addCopy(batch, acquisitions.remove());
      if (needsPoll()) addCopy(batch, poll);
      return batch;
    }

    private boolean canAcquire() {
      return !acquisitions.isEmpty() && unanswered.size() < UNANSWERED_MAX;
    }

    private boolean needsPoll() {
      return !waits.isEmpty() && unanswered.peekLast() != poll;
    }

    private void addCopy(List<CommandArguments> batch, Request request) {
      if (request.reply.isDone()) return;
      var command = commandOf(request.words);
      request.sentAtMs = Clock.nowMs();
      request.sendCount++;
      if (request.waitEndMs > request.sentAtMs) {
        request.waitId = ++lastId;
        command.add("WAIT").add(request.waitEndMs - request.sentAtMs).add("ASYNC").add(lastId);
      }
      unanswered.add(request);
      batch.add(command);
    }

    /** Returns the reason why the connection has to be replaced. */
    @SuppressWarnings("deprecation") // Jedis 5 has only this form of Protocol.read.
    private RuntimeException read(RedisInputStream input) {
      try {
        for (; ; ) {
          try {
            var reply = Protocol.read(input);
            locked(() -> receive(reply));
          } catch (JedisDataException error) {
            if (isTemporary(error) || lockedGet(() -> !isAwaitingCall())) throw error;
            locked(() -> receive(error));
          }
        }
      } catch (RuntimeException error) {
        return error;
      } catch (Error error) {
        return new JedisConnectionException(error);
      }
    }

    private boolean isAwaitingCall() {
      return !unanswered.isEmpty() && unanswered.peek() != poll;
    }

    private void receive(Object reply) {
      var request = unanswered.remove();
      failure = null;
      if (request == poll) {
        for (var pair : (List<?>) reply) endWait((List<?>) pair);
      } else if (reply instanceof byte[]) { // QUEUED
        waits.put(request.waitId, request);
        request.failureCount = 0;
      } else {
        request.answer(reply);
      }
      if (canAcquire() || needsPoll()) wake.release();
    }

    private void endWait(List<?> pair) {
      if (pair.get(1) instanceof JedisDataException error && isTemporary(error)) throw error;
      waits.remove(pair.get(0)).answer(pair.get(1));
    }

    /** Counts timeouts instead of seconds, so that a pause of this process isn't a silence. */
    private final class WatchedInput extends FilterInputStream {
      WatchedInput(InputStream input) {
        super(input);
      }

      @Override
      public int read(byte[] buffer, int offset, int length) throws IOException {
        for (int silentCount = 0; ; ) {
          try {
            return in.read(buffer, offset, length);
          } catch (SocketTimeoutException timeout) {
            silentCount = lockedGet(unanswered::isEmpty) ? 0 : silentCount + 1;
            if (silentCount > 10) throw timeout;
          }
        }
      }
    }
  }

  /** Asks the next Sentinel each time, because the one that answered last may be frozen. */
  private static final class Sentinels implements Supplier<HostAndPort> {
    private final String masterName;
    private final List<HostAndPort> addresses;
    private final JedisClientConfig config;

    Sentinels(String masterName, Collection<HostAndPort> addresses, JedisClientConfig config) {
      if (addresses.isEmpty()) throw new IllegalArgumentException("the list of Sentinels is empty");
      this.masterName = Objects.requireNonNull(masterName);
      this.addresses = new ArrayList<>(List.copyOf(addresses));
      this.config = Objects.requireNonNull(config);
    }

    @Override
    public HostAndPort get() {
      for (int leftCount = addresses.size() - 1; ; leftCount--) {
        var sentinel = addresses.get(0);
        Collections.rotate(addresses, -1);
        try {
          return ask(sentinel);
        } catch (RuntimeException error) {
          if (leftCount == 0 || !isTemporary(error)) throw error;
        }
      }
    }

    private HostAndPort ask(HostAndPort sentinel) {
      var socket = connect(sentinel, config, SENTINEL_MS);
      try {
        var question = commandOf(List.of("SENTINEL", "get-master-addr-by-name", masterName));
        if (!(logIn(socket, config).executeCommand(question) instanceof List<?> master)) {
          throw new JedisConnectionException(sentinel + " knows no master " + masterName);
        }
        int port = Integer.parseInt(SafeEncoder.encode((byte[]) master.get(1)));
        return new HostAndPort(SafeEncoder.encode((byte[]) master.get(0)), port);
      } finally {
        IOUtils.closeQuietly(socket);
      }
    }
  }

  /**
   * Like System.nanoTime, but also counts the time in which the machine was suspended. It follows
   * only steps of more than a second, because some containers have no finer uptime.
   */
  private static final class Clock {
    private static final long START_NS = System.nanoTime();
    private static final long START_UPTIME_MS = readUptimeMs();
    private static volatile long lookedAtMs;
    private static volatile long leadMs; // of the uptime over the monotonic clock

    static long nowMs() {
      if (monotonicMs() != lookedAtMs) {
        // The uptime comes first, so that a pause here can't look like a step.
        long newLeadMs = readUptimeMs() - START_UPTIME_MS - monotonicMs();
        if (newLeadMs > leadMs + 1_000) leadMs = newLeadMs;
        lookedAtMs = monotonicMs();
      }
      return monotonicMs() + leadMs;
    }

    private static long monotonicMs() {
      return (System.nanoTime() - START_NS) / 1_000_000;
    }

    /** Uses the wall clock outside Linux. Setting that forward can only end trust early. */
    private static long readUptimeMs() {
      if (!System.getProperty("os.name").equals("Linux")) return System.currentTimeMillis();
      // Unlike the methods of Files, this stream works in an interrupted thread.
      try (var file = new FileInputStream("/proc/uptime")) {
        var seconds = SafeEncoder.encode(file.readNBytes(64)).split(" ")[0];
        return (long) (Double.parseDouble(seconds) * 1_000);
      } catch (IOException | NumberFormatException error) {
        return 0;
      }
    }
  }

  private static Supplier<HostAndPort> fixed(HostAndPort address) {
    return () -> address;
  }

  private static Socket connect(HostAndPort address, JedisClientConfig config, int timeoutMs) {
    var socket = new DefaultJedisSocketFactory(address, config).createSocket();
    try {
      socket.setSoTimeout(timeoutMs);
      return socket;
    } catch (IOException error) {
      IOUtils.closeQuietly(socket);
      throw new JedisConnectionException(error);
    }
  }

  private static Connection logIn(Socket socket, JedisClientConfig config) {
    return new Connection(() -> socket, config);
  }

  private static CommandArguments commandOf(List<String> words) {
    var command = new CommandArguments(() -> SafeEncoder.encode(words.get(0)));
    words.subList(1, words.size()).forEach(command::add);
    return command;
  }

  /** A recovery period refuses a wait only at its end, so that TRYAGAIN is permanent. */
  private static final Pattern TEMPORARY_REPLY = Pattern.compile(
      "(CLUSTERDOWN|LOADING|UNCERTAIN|LATE|ERR max number of clients)\\b"
          + "|TRYAGAIN (?!the server has recovered)");

  /** Java and Jedis have no types for these failures of TLS. */
  private static final Pattern REFUSED_CERTIFICATE =
      Pattern.compile("Received fatal alert|failed ssl/tls hostname verification");

  /** Returns whether another attempt, perhaps through another node, can succeed. */
  private static boolean isTemporary(Throwable error) {
    for (var cause = error; cause != null; cause = cause.getCause()) {
      var text = String.valueOf(cause.getMessage());
      if (cause instanceof JedisDataException) return TEMPORARY_REPLY.matcher(text).lookingAt();
      boolean isWrongSetting = cause instanceof GeneralSecurityException
          || cause instanceof FileNotFoundException
          || cause instanceof JedisValidationException
          || cause instanceof LinkageError
          || REFUSED_CERTIFICATE.matcher(text).find();
      if (isWrongSetting) return false;
    }
    return true;
  }

  private interface Wait {
    void run() throws InterruptedException;
  }

  private static void uninterruptibly(Wait wait) {
    try {
      wait.run();
    } catch (InterruptedException interruption) {
      uninterruptibly(wait);
      Thread.currentThread().interrupt();
    }
  }

  /** Uses reflection, because a configuration can have a key prefix only since Jedis 8. */
  private String keyOf(String name) {
    try {
      var getter = JedisClientConfig.class.getMethod("getCommandKeyArgumentPreProcessor");
      var prefixer = getter.invoke(config);
      if (prefixer == null) return name;
      var actualKey = getter.getReturnType().getMethod("actualKey", Object.class);
      return (String) actualKey.invoke(prefixer, name);
    } catch (NoSuchMethodException olderJedis) {
      return name;
    } catch (ReflectiveOperationException failure) {
      throw new IllegalStateException("can't add the key prefix to " + name, failure);
    }
  }

  /** The thread is a daemon, so that a Locks that isn't closed doesn't keep the program alive. */
  private static Thread newThread(String name, Runnable task) {
    return Thread.ofPlatform().name(name).daemon().unstarted(task);
  }

  private void locked(Runnable step) {
    synchronized (mutex) {
      step.run();
    }
  }

  private <T> T lockedGet(Supplier<T> step) {
    synchronized (mutex) {
      return step.get();
    }
  }
}
