package fencepost;

import static fencepost.Machine.nowMs;
import static fencepost.Sender.OUTAGE_MS;
import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.SECONDS;

import fencepost.LockEvent.Stage;
import fencepost.Sender.Answer;
import fencepost.Sender.Kind;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.function.Consumer;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.args.Rawable;

/**
 * Takes locks through one Jedis client. Create one for your program, and share it among all
 * threads. A lock waits in the server's queue, has a fencing token, and is extended until its lease
 * is closed:
 *
 * {@snippet :
 * try (var lease = locks.acquire("report", new LockOptions().waitFor(Duration.ofMinutes(1)))) {
 *   save(lease.token());
 * }
 * }
 */
public final class Locks implements AutoCloseable {
  private static final System.Logger LOGGER = System.getLogger("fencepost");

  final Threads threads = new Threads();
  final SlowReleases slowReleases = new SlowReleases();
  final Client client;
  final Sender sender;
  final Listener listener;

  private final Consumer<LockEvent> onEvent;
  private final CountDownLatch closed = new CountDownLatch(1);
  private final Object mutex = new Object(); // guards the next two
  private final Map<Thread, List<Lease>> leasesByThread = new HashMap<>();
  private int busyCount; // the calls that wait or release

  /**
   * Sends every command through the client, so its login, pool and key prefix apply. The client may
   * use one address, Sentinel or cluster mode.
   */
  public Locks(UnifiedJedis client) {
    this(client, _ -> {});
  }

  /**
   * Also passes each stage of each call to a hook. The hook may run in several threads at once, and
   * its exceptions are only logged.
   */
  public Locks(UnifiedJedis client, Consumer<LockEvent> onEvent) {
    this.client = new Client(Objects.requireNonNull(client, "client"));
    this.onEvent = Objects.requireNonNull(onEvent, "onEvent");
    sender = new Sender(this.client, threads);
    listener = new Listener(this.client, threads);
  }

  /** Tries once to take an exclusive lock, like {@link #acquire(String, LockOptions)}. */
  public Lease acquire(String name) throws InterruptedException {
    return acquire(name, new LockOptions());
  }

  /**
   * Takes the lock, and extends it until any thread closes the lease.
   *
   * @throws LockException.Taken if the lock is still taken at the end of the wait
   * @throws LockException.Outage if no leader has replied five seconds after the wait
   * @throws LockException.Refused if a repetition wouldn't help
   * @throws LockException.Closed if this object is closed
   * @throws InterruptedException if the thread is interrupted, which cancels the wait
   */
  public Lease acquire(String name, LockOptions options) throws InterruptedException {
    return acquireAll(List.of(name), options);
  }

  /**
   * Takes all the locks or none, like {@link #acquire(String, LockOptions)}. With several
   * partitions, the names need the same hash tag.
   */
  public Lease acquireAll(List<String> names, LockOptions options) throws InterruptedException {
    return take(List.copyOf(names), options, null);
  }

  /**
   * Waits as a standby until this process leads, also through outages and without an alert on the
   * server. The time to live is ten seconds. Close the lease to resign.
   *
   * @param value the text that followers see, such as an address; may be empty
   */
  public Lease elect(String name, String value) throws InterruptedException {
    return elect(name, value, new LockOptions());
  }

  /** Is like {@link #elect(String, String)}, except for the options that you have set. */
  public Lease elect(String name, String value, LockOptions options) throws InterruptedException {
    return take(List.of(name), options.forElection(), Objects.requireNonNull(value, "value"));
  }

  /**
   * Passes the leader to the action, at first and after each change. It asks once a second, and
   * sees no change during an outage. It runs until the thread is interrupted or this object closed.
   *
   * @throws LockException.Refused if a repetition wouldn't help
   */
  public void follow(String name, Consumer<Optional<Holder>> action) throws InterruptedException {
    var command = lookUp(name);
    List<Holder> last = null;
    do {
      List<Holder> holders;
      try {
        var answer = askThroughOutage(Kind.ACQUISITION, Call.subjectOf(List.of(name)), command);
        holders = Holder.readAll(answer.reply());
      } catch (LockException.Closed end) {
        return;
      }
      if (!holders.equals(last)) {
        last = holders;
        action.accept(holders.stream().findFirst());
      }
    } while (!closed.await(1, SECONDS));
  }

  /** Returns the current holders of a lock. The leader of an election is its only holder. */
  public List<Holder> holders(String name) throws InterruptedException {
    var subject = Call.subjectOf(List.of(name));
    var answer = sender.ask(Kind.ACQUISITION, subject, nowMs() + OUTAGE_MS, lookUp(name));
    return Holder.readAll(Sender.await(answer).reply());
  }

  /**
   * Ends all waits with {@link LockException.Closed}, and waits up to ten seconds for pending
   * releases, even in an interrupted thread. Running jobs keep their locks, and the client stays
   * open.
   */
  @Override
  public void close() {
    closed.countDown();
    sender.close();
    listener.close();
    boolean isInterrupted = false;
    synchronized (mutex) {
      long endMs = nowMs() + Call.RELEASE_MS;
      for (long leftMs; busyCount > 0 && (leftMs = endMs - nowMs()) > 0; ) {
        try {
          mutex.wait(leftMs);
        } catch (InterruptedException interruption) {
          isInterrupted = true;
        }
      }
    }
    if (isInterrupted) {
      Thread.currentThread().interrupt();
    }
  }

  private Lease take(List<String> names, LockOptions options, String value)
      throws InterruptedException {
    var keys = keysOf(names);
    if (keys.size() > 1 && !options.isExclusive()) {
      throw new IllegalArgumentException("several locks can't be shared or have a limit");
    }
    for (var held : options.isReentrant() ? findOwnCalls(keys, true) : List.<Call>of()) {
      var lease = covers(held, keys, options) ? held.join(keys) : null;
      if (lease != null) {
        return own(lease, false);
      }
    }
    var call = new Call(this, names, keys, options, value);
    call.report(Stage.WAIT, null);
    Lease lease;
    try {
      if (wouldWaitForItself(findOwnCalls(keys, false), options)) {
        throw new LockException.Nested(call.subject);
      }
      lease = call.acquire();
    } catch (InterruptedException | RuntimeException failure) {
      call.report(Stage.FAIL, failure);
      throw failure;
    }
    call.report(Stage.ACQUIRE, null);
    return own(lease, false);
  }

  private List<Rawable> keysOf(List<String> names) {
    if (names.isEmpty() || names.contains("")) {
      throw new IllegalArgumentException("a lock needs a name");
    }
    if (Set.copyOf(names).size() < names.size()) {
      throw new IllegalArgumentException("the names " + names + " contain a lock twice");
    }
    return names.stream().map(client::keyOf).toList();
  }

  private CommandArguments lookUp(String name) {
    return Client.command("KGET").key(keysOf(List.of(name)).getFirst());
  }

  /** Returns the calls of this thread's trusted leases that hold one of these locks. */
  private List<Call> findOwnCalls(List<Rawable> keys, boolean mustBeRunning) {
    List<Lease> leases;
    synchronized (mutex) {
      leases = leasesByThread.getOrDefault(Thread.currentThread(), List.of()).stream()
          .filter(lease -> lease.isRunning || !mustBeRunning)
          .toList();
    }
    return leases.stream()
        .filter(lease -> !Collections.disjoint(lease.call.keys, keys) && !lease.isLost())
        .map(lease -> lease.call)
        .distinct()
        .toList();
  }

  private static boolean covers(Call held, List<Rawable> keys, LockOptions wanted) {
    boolean hasSameMode =
        held.options.isShared() == wanted.isShared() && held.options.permits() == wanted.permits();
    return held.keys.containsAll(keys) && (held.options.isExclusive() || hasSameMode);
  }

  /** Allows a further read lock, and further permits until they run out. */
  private static boolean wouldWaitForItself(List<Call> own, LockOptions wanted) {
    boolean hasAllPermits = wanted.permits() > 0 && own.size() >= wanted.permits();
    return hasAllPermits || own.stream().map(call -> call.options).anyMatch(held ->
        held.isExclusive() || wanted.isExclusive() || held.isShared() != wanted.isShared());
  }

  /** Makes the current thread the only one that works under the lease. */
  Lease own(Lease lease, boolean isRunning) {
    synchronized (mutex) {
      disown(lease);
      lease.thread = Thread.currentThread();
      lease.isRunning = isRunning;
      leasesByThread.computeIfAbsent(lease.thread, _ -> new ArrayList<>()).add(lease);
    }
    return lease;
  }

  void disown(Lease lease) {
    synchronized (mutex) {
      leasesByThread.computeIfPresent(lease.thread, (_, leases) -> {
        leases.remove(lease);
        return leases.isEmpty() ? null : leases;
      });
      lease.thread = null;
    }
  }

  /** Repeats the command until a leader answers, and logs an outage once. */
  Answer askThroughOutage(Kind kind, String subject, CommandArguments command)
      throws InterruptedException {
    try {
      return Sender.await(sender.ask(kind, subject, nowMs() + OUTAGE_MS, command));
    } catch (LockException.Outage outage) {
      warn("the wait continues", outage);
      return Sender.await(sender.ask(kind, subject, LockOptions.NEVER_MS, command));
    }
  }

  /** Counts a waiting call, unless it must end before its first command. */
  void beginWait() throws InterruptedException {
    synchronized (mutex) {
      checkOpen();
      busyCount++;
    }
  }

  void checkOpen() throws InterruptedException {
    if (Thread.interrupted()) {
      throw new InterruptedException();
    }
    if (closed.getCount() == 0) {
      throw new LockException.Closed();
    }
  }

  void countBusy(int step) {
    synchronized (mutex) {
      busyCount += step;
      if (busyCount == 0) {
        mutex.notifyAll();
      }
    }
  }

  /** Catches even an Error, because the caller would never get the lease that it has to close. */
  void report(LockEvent event) {
    try {
      onEvent.accept(event);
    } catch (Throwable failure) {
      LOGGER.log(WARNING, "the hook has failed at the stage " + event.stage(), failure);
    }
  }

  static void warn(String message, Throwable failure) {
    LOGGER.log(WARNING, message + ": " + failure.getMessage());
  }
}
