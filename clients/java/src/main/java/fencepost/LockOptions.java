package fencepost;

import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Objects;
import java.util.function.Consumer;

/** Describes how to take a lock. It is immutable: each method returns a changed copy. */
public final class LockOptions {
  /** A wait without an end. It outlasts outages, and logs them. */
  public static final Duration FOREVER = ChronoUnit.FOREVER.getDuration();

  /** Stands for "never", and is small enough to be added to a time. */
  static final long NEVER_MS = 1L << 50;

  private static final long UNSET = -1;

  private long ttlMs = UNSET;
  private long waitMs = UNSET;
  private long minHoldMs;
  private long maxHoldMs = NEVER_MS;
  private boolean isShared;
  private int limit;
  private String label = "";
  private boolean isReentrant;

  /** Describes a single try for an exclusive lock, with a time to live of 30 seconds. */
  public LockOptions() {}

  /** Sets how long the lock outlives a crashed holder, which is at least 100 ms. */
  public LockOptions ttl(Duration ttl) {
    return with(copy -> copy.ttlMs = toMs("ttl", ttl, 100));
  }

  /** Sets how long the call waits in the queue, up to {@link #FOREVER}. Zero is a single try. */
  public LockOptions waitFor(Duration wait) {
    return with(copy -> copy.waitMs = toMs("wait", wait, 0));
  }

  /** Takes the read lock, which excludes only writers. */
  public LockOptions shared() {
    return with(copy -> copy.isShared = true);
  }

  /** Takes one of this many permits of a semaphore. */
  public LockOptions limit(int permits) {
    if (permits < 1) {
      throw new IllegalArgumentException("a lock's limit must be at least 1, but is " + permits);
    }
    return with(copy -> copy.limit = permits);
  }

  /** Keeps the lock for this long after its grant, even if it is released earlier. */
  public LockOptions minHold(Duration minHold) {
    return with(copy -> copy.minHoldMs = toMs("minHold", minHold, 0));
  }

  /**
   * Sets the time after which the lease is lost and no longer extended, so that the lock expires.
   * Without it, a job that hangs keeps its lock until the process ends.
   */
  public LockOptions maxHold(Duration maxHold) {
    return with(copy -> copy.maxHoldMs = toMs("maxHold", maxHold, 1));
  }

  /** Adds a text to the owner, for example a trace id. */
  public LockOptions label(String label) {
    return with(copy -> copy.label = Objects.requireNonNull(label, "label"));
  }

  /**
   * Inside {@link Lease#run}, joins that lease if it is still trusted, and is exclusive or has the
   * same mode. That lease keeps its options, and the last one to leave releases it.
   */
  public LockOptions reentrant() {
    return with(copy -> copy.isReentrant = true);
  }

  /** Returns the options with the defaults of an election. */
  LockOptions forElection() {
    if (!isExclusive() || isReentrant) {
      throw new IllegalArgumentException("an election can't be shared, limited or reentrant");
    }
    return with(copy -> {
      copy.ttlMs = ttlMs == UNSET ? 10_000 : ttlMs;
      copy.waitMs = waitMs == UNSET ? NEVER_MS : waitMs;
    });
  }

  /** Returns at least the minimum hold, which must survive a crash. */
  long ttlMs() {
    return Math.max(ttlMs == UNSET ? 30_000 : ttlMs, minHoldMs);
  }

  long waitMs() {
    return waitMs == UNSET ? 0 : waitMs;
  }

  long minHoldMs() {
    return minHoldMs;
  }

  long maxHoldMs() {
    return maxHoldMs;
  }

  boolean isShared() {
    return isShared;
  }

  int permits() {
    return limit;
  }

  String labelText() {
    return label;
  }

  boolean isReentrant() {
    return isReentrant;
  }

  boolean isExclusive() {
    return !isShared && limit == 0;
  }

  private LockOptions with(Consumer<LockOptions> change) {
    var copy = new LockOptions();
    copy.ttlMs = ttlMs;
    copy.waitMs = waitMs;
    copy.minHoldMs = minHoldMs;
    copy.maxHoldMs = maxHoldMs;
    copy.isShared = isShared;
    copy.limit = limit;
    copy.label = label;
    copy.isReentrant = isReentrant;
    change.accept(copy);
    if (copy.isShared && copy.limit > 0) {
      throw new IllegalArgumentException("a lock can be shared or have a limit, but not both");
    }
    return copy;
  }

  /** Rounds up, so that the server never keeps a lock for less than asked. */
  private static long toMs(String name, Duration duration, long minMs) {
    if (duration.compareTo(Duration.ofMillis(minMs)) < 0) {
      throw new IllegalArgumentException(
          "a lock's " + name + " must be at least " + minMs + " ms, but is " + duration);
    }
    boolean isEndless = duration.compareTo(Duration.ofMillis(NEVER_MS)) >= 0;
    return isEndless ? NEVER_MS : duration.plusNanos(999_999).toMillis();
  }
}
