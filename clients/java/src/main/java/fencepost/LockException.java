package fencepost;

/** An outcome other than success. A cancelled call throws InterruptedException instead. */
public abstract sealed class LockException extends RuntimeException {
  private static final long serialVersionUID = 1;

  private LockException(String message, Throwable cause) {
    super(message, cause);
  }

  /** The lock was still taken at the end of the wait. */
  public static final class Taken extends LockException {
    private static final long serialVersionUID = 1;

    Taken(String subject) {
      super("another owner holds " + subject, null);
    }
  }

  /** No leader has replied, so the lock may be free or taken. The cause is the last failure. */
  public static final class Outage extends LockException {
    private static final long serialVersionUID = 1;

    Outage(String subject, String reason, Throwable cause) {
      super("the lock server hasn't replied in time for " + subject + ": " + reason, cause);
    }
  }

  /** The lease has ended before its job, so another holder may have worked at the same time. */
  public static final class Lost extends LockException {
    private static final long serialVersionUID = 1;

    Lost(String subject, String reason, Throwable cause) {
      super("the lease of " + subject + " was lost: " + reason, cause);
    }
  }

  /** A repetition wouldn't help, as with a wrong password or in a recovery period. */
  public static sealed class Refused extends LockException {
    private static final long serialVersionUID = 1;

    Refused(String subject, String reason, Throwable cause) {
      super("the request for " + subject + " was refused: " + reason, cause);
    }
  }

  /** The thread holds a lease for which the call would have to wait. */
  public static final class Nested extends Refused {
    private static final long serialVersionUID = 1;

    Nested(String subject) {
      super(subject, "this thread holds the lock, and would wait for itself; reentrant() joins "
          + "a lease only inside Lease.run; detach() a lease that you pass to another thread",
          null);
    }
  }

  /** The {@link Locks} was closed before the job began. */
  public static final class Closed extends LockException {
    private static final long serialVersionUID = 1;

    Closed() {
      super("the Locks is closed", null);
    }
  }
}
