package fencepost;

import java.time.Duration;
import java.util.List;

/**
 * Tells the hook of a {@link Locks} that a call has reached a stage.
 *
 * @param stage the stage
 * @param names the names of the call's locks
 * @param owner the same in all events of a call, and in no others
 * @param token that of the first lock, or 0 without a lease
 * @param elapsed the length of the wait for ACQUIRE and FAIL, and later the lease's age
 * @param error the reason for FAIL and LOSE, or else null
 */
public record LockEvent(
    Stage stage, List<String> names, String owner, long token, Duration elapsed, Throwable error) {

  /** A step in the life of a call. A call that joins its thread's lease has no stages. */
  public enum Stage {
    /** The call has begun. Exactly one ACQUIRE or FAIL follows, in the same thread. */
    WAIT,
    /** The call has its lease. */
    ACQUIRE,
    /** The call has ended without a lease. */
    FAIL,
    /** The server has confirmed an extension. */
    EXTEND,
    /** The lease is lost. This happens at most once. */
    LOSE,
    /** The last holder has closed the lease. No event follows. */
    RELEASE
  }
}
