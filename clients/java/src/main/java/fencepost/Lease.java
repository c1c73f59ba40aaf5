package fencepost;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;

/** One hold of a lock, which is extended until it is closed. Any thread may use and close it. */
public final class Lease implements AutoCloseable {
  /** Any close may be a cancellation, because try-with-resources hides the job's exception. */
  private static final long CLOSE_MS = 600;

  final Call call;

  /** The thread that works under this lease, or null. The mutex of {@link Locks} guards it. */
  Thread thread;

  /** Whether that thread is inside {@link #run}. Any other lease may have been passed on. */
  boolean isRunning;

  /** Becomes true at a loss, or false if the lease is closed first. */
  final CompletableFuture<Boolean> ended = new CompletableFuture<>();

  private final List<Long> tokens;

  Lease(Call call, List<Long> tokens) {
    this.call = call;
    this.tokens = tokens;
  }

  /**
   * Work that runs under a lock.
   *
   * @param <T> its result
   * @param <E> its checked exception
   */
  @FunctionalInterface
  public interface Job<T, E extends Exception> {
    /** Does the work, and returns its result. */
    T run(Lease lease) throws E, InterruptedException;
  }

  /**
   * Returns the fencing token of the first lock. Send it with each write, so that your database can
   * reject a former holder.
   */
  public long token() {
    return tokens.getFirst();
  }

  /** Returns the fencing token of each lock, in the order of the names. */
  public List<Long> tokens() {
    return tokens;
  }

  /** Returns the value that identifies this lease on the server. */
  public String owner() {
    return call.owner;
  }

  /**
   * Returns whether the job must stop. It reads the clock, so it is right even directly after a
   * pause of the process. It is also true once the lease is closed, because another thread of the
   * job may still be running.
   */
  public boolean isLost() {
    return call.isLost() || ended.isDone();
  }

  /**
   * Throws if {@link #isLost} is true. Call it before each write that can't carry the token.
   *
   * @throws LockException.Lost with the reason
   */
  public void check() {
    if (isLost()) {
      throw Objects.requireNonNullElseGet(call.findLoss(),
          () -> new LockException.Lost(call.subject, "it was already released", null));
    }
  }

  /** Sleeps until the lease is lost or closed, or for the timeout, and returns {@link #isLost}. */
  public boolean awaitLoss(Duration timeout) throws InterruptedException {
    try {
      ended.get(NANOSECONDS.convert(timeout), NANOSECONDS);
      return true;
    } catch (ExecutionException | TimeoutException stillOpen) {
      return isLost();
    }
  }

  /** Runs the action in a background thread if the lease is lost, or was, before it is closed. */
  public void onLoss(Runnable action) {
    Objects.requireNonNull(action, "action");
    ended.thenAccept(isLost -> {
      if (isLost) {
        call.locks.threads.execute(action);
      }
    });
  }

  /**
   * Declares that the thread that has acquired this lease no longer works under it, and returns the
   * lease. That thread's later calls then wait for it like anyone else's, instead of failing. Call
   * this before you pass the lease to another thread.
   */
  public Lease detach() {
    call.locks.disown(this);
    return this;
  }

  /**
   * Runs the job in this thread, and then closes the lease. The job's reentrant calls can join the
   * lease. Unless the job is interrupted, this waits up to ten seconds for the release.
   *
   * @throws LockException.Lost if the lease was lost; it suppresses the job's own exception
   */
  public <T, E extends Exception> T run(Job<T, E> job) throws E, InterruptedException {
    T result;
    try {
      check();
      call.locks.own(this, true);
      result = job.run(this);
    } catch (Throwable failure) {
      try {
        leave(failure instanceof InterruptedException ? Call.BRIEF_MS : Call.RELEASE_MS);
      } catch (LockException.Lost loss) {
        loss.addSuppressed(failure);
        throw loss;
      }
      throw failure;
    }
    leave(Call.RELEASE_MS);
    return result;
  }

  /**
   * Releases the lock. A second call does nothing.
   *
   * <p>It returns within a second. A slower release continues in the background, where
   * {@link Locks#close} and the end of the program wait up to ten seconds for it. If no node
   * replies, the job's result stands, and the lock expires.
   *
   * @throws LockException.Lost if the lease was lost before this call
   */
  @Override
  public void close() {
    leave(CLOSE_MS);
  }

  private void leave(long waitMs) {
    detach().call.leave(this, waitMs);
  }
}
