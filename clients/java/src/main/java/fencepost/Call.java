package fencepost;

import static fencepost.LockOptions.NEVER_MS;
import static fencepost.Machine.nowMs;
import static fencepost.Sender.OUTAGE_MS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import fencepost.LockEvent.Stage;
import fencepost.Sender.Answer;
import fencepost.Sender.Kind;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeoutException;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.args.Rawable;

/** One owner's wait, lease and release. The monitor guards the state of the lease. */
final class Call {
  static final long RELEASE_MS = 10_000;

  /** A caller that is cancelled, or has got no lock, waits this long for its release. */
  static final long BRIEF_MS = 250;

  /** Fewer late tokens may be due to a failover, or to a pause of this process. */
  private static final int LATE_TOKENS_MAX = 3;

  final Locks locks;
  final List<Rawable> keys;
  final LockOptions options;
  final String owner;
  final String subject;

  private final List<String> names;
  private final long beganAtMs = nowMs();
  private final CompletableFuture<Void> released = new CompletableFuture<>();
  private final List<Lease> leases = new ArrayList<>(); // The last one to leave starts the release.
  private List<CompletableFuture<Answer>> extensions = List.of(); // in flight
  private List<Long> tokens = List.of();
  private long grantedAtMs;
  private long confirmedAtMs; // when the last answered KLOCK or KEXTEND was sent
  private Future<?> timer = CompletableFuture.completedFuture(null);
  private String lossReason;
  private Throwable lossCause;

  private final Object reporting = new Object(); // keeps the lease's events in order
  private final CompletableFuture<Void> announced = new CompletableFuture<>(); // after ACQUIRE
  private Stage lastStage;

  /** The value is null unless the call is a candidate. */
  Call(Locks locks, List<String> names, List<Rawable> keys, LockOptions options, String value) {
    this.locks = locks;
    this.names = names;
    this.keys = keys;
    this.options = options;
    owner = newOwner(options.labelText(), value);
    subject = subjectOf(names);
  }

  static String subjectOf(List<String> names) {
    return (names.size() == 1 ? "the lock \"" : "the locks \"")
        + String.join("\", \"", names) + "\"";
  }

  /** Gets the tokens and starts the extensions, or else starts the release. */
  Lease acquire() throws InterruptedException {
    locks.beginWait();
    Lease lease = null;
    try {
      awaitGrant(locks.listener.add(owner));
      locks.checkOpen();
      synchronized (this) {
        lease = admit(keys);
        tick();
      }
      return lease;
    } finally {
      locks.listener.remove(owner);
      if (lease == null) {
        startRelease(false);
        awaitRelease(BRIEF_MS);
      }
      locks.countBusy(-1);
    }
  }

  /** Follows rules 2 to 4. */
  private void awaitGrant(Semaphore woken) throws InterruptedException {
    long endMs = beganAtMs + options.waitMs();
    byte[] ticket = {'0'};
    var kind = Kind.ACQUISITION;
    var lateTimesMs = new ArrayList<Long>(); // of the tokens in a row that came too late
    while (true) {
      boolean isLastTry = nowMs() >= endMs;
      if (isLastTry) {
        locks.slowReleases.await(keys);
      }
      var answer = askForLock(kind, isLastTry ? null : ticket, endMs);
      var reply = answer.reply();
      if (reply == null && isLastTry) {
        throw new LockException.Taken(subject);
      }
      if (reply instanceof List<?> place && place.size() == 2
          && place.get(0) instanceof Long againMs && place.get(1) instanceof byte[] nextTicket) {
        ticket = nextTicket;
        lateTimesMs.clear();
        locks.listener.start();
        boolean isWoken = woken.tryAcquire(Math.min(againMs, endMs - nowMs()), MILLISECONDS);
        woken.drainPermits();
        kind = isWoken ? Kind.TURN : Kind.ACQUISITION;
      } else if (nowMs() - answer.sentAtMs() < options.ttlMs() / 3) {
        tokens = readTokens(reply);
        confirmedAtMs = answer.sentAtMs();
        grantedAtMs = nowMs();
        return;
      } else {
        lateTimesMs.add(nowMs());
        if (lateTimesMs.size() >= LATE_TOKENS_MAX && nowMs() > lateTimesMs.getFirst() + OUTAGE_MS) {
          throw new LockException.Outage(
              subject, "each reply takes more than a third of the ttl; raise it", null);
        }
        kind = Kind.TURN;
      }
    }
  }

  /** Sends KLOCK, with QUEUE unless the ticket is null. An endless wait outlasts outages. */
  private Answer askForLock(Kind kind, byte[] ticket, long endMs) throws InterruptedException {
    var command = address("LOCK").add(options.ttlMs());
    if (options.isShared()) {
      command.add("SHARED");
    } else if (options.permits() > 0) {
      command.add("LIMIT").add(options.permits());
    }
    if (ticket != null) {
      locks.listener.addNotify(command.add("QUEUE").add(ticket));
    }
    if (options.waitMs() < NEVER_MS) {
      long untilMs = Math.max(nowMs(), endMs) + OUTAGE_MS;
      return Sender.await(locks.sender.ask(kind, subject, untilMs, command));
    }
    return locks.askThroughOutage(kind, subject, command);
  }

  private List<Long> readTokens(Object reply) {
    List<?> items = reply instanceof List<?> list ? list : Collections.singletonList(reply);
    if (items.size() != keys.size() || !items.stream().allMatch(Long.class::isInstance)) {
      throw new LockException.Refused(subject, "the reply isn't that of a Fencepost server", null);
    }
    return items.stream().map(Long.class::cast).toList();
  }

  /** Returns a further share in the lease, or null if that is lost or released. */
  synchronized Lease join(List<Rawable> wanted) {
    return leases.isEmpty() || isLost() ? null : admit(wanted);
  }

  private Lease admit(List<Rawable> wanted) {
    leases.add(new Lease(this, wanted.stream().map(keys::indexOf).map(tokens::get).toList()));
    return leases.getLast();
  }

  /** Follows rule 5. It runs at least once a second, because a suspension stops timers. */
  private synchronized void tick() {
    if (leases.isEmpty() || isLost()) {
      return;
    }
    long dueAtMs = confirmedAtMs + options.ttlMs() / 3;
    if (extensions.isEmpty() && nowMs() >= dueAtMs) {
      extensions = keys.stream().map(this::extend).toList();
      // The confirmation runs in a worker, so that the hook delays no timer.
      extensions.forEach(extension -> extension.whenCompleteAsync(this::confirm, locks.threads));
    }
    long nextMs = extensions.isEmpty() ? dueAtMs : trustEndMs();
    long delayMs = Math.min(nextMs, grantedAtMs + options.maxHoldMs()) - nowMs();
    timer.cancel(false);
    timer = locks.threads.schedule(Math.min(delayMs, 1_000), this::tick);
  }

  private CompletableFuture<Answer> extend(Rawable key) {
    var command = Client.command("KEXTEND").key(key).add(owner).add(options.ttlMs());
    return locks.sender.ask(Kind.EXTENSION, subject, NEVER_MS, command);
  }

  /** Runs after each answer to a KEXTEND. The lease continues once all locks have theirs. */
  private void confirm(Answer ignored, Throwable refusal) {
    synchronized (this) {
      // A reply after the end of trust doesn't revive the lease.
      if (leases.isEmpty() || isLost() || extensions.isEmpty()) {
        return;
      }
      if (refusal != null) {
        lose(refusal.getMessage(), refusal);
        return;
      }
      var sentAtMs = new ArrayList<Long>();
      for (int at = 0; at < extensions.size(); at++) {
        if (extensions.get(at).state() != Future.State.SUCCESS) {
          continue;
        }
        var answer = extensions.get(at).resultNow();
        if (!tokens.get(at).equals(answer.reply())) {
          lose(answer.reply() == null
              ? "it has expired, or was released by force"
              : "it has a new token, as after a restore from a backup", null);
          return;
        }
        sentAtMs.add(answer.sentAtMs());
      }
      if (sentAtMs.size() < keys.size()) {
        return;
      }
      confirmedAtMs = Collections.min(sentAtMs);
      extensions = List.of();
      tick();
    }
    reportInOrder(Stage.EXTEND);
  }

  /**
   * Follows rule 6. It reads the clock, because after a pause of the process, the job may run
   * before any timer.
   */
  synchronized boolean isLost() {
    if (lossReason == null && !leases.isEmpty()) {
      long nowMs = nowMs();
      if (nowMs - grantedAtMs >= options.maxHoldMs()) {
        lose("the job has reached its maxHold of " + options.maxHoldMs() + " ms", null);
      } else if (nowMs >= trustEndMs()) {
        var failure = locks.sender.lastFailure();
        lose("no extension was confirmed in time; either the process was paused, or "
            + locks.client.explain(failure), failure);
      }
    }
    return lossReason != null;
  }

  /** Returns a new exception each time, because an exception can't suppress itself. */
  synchronized LockException.Lost findLoss() {
    return isLost() ? new LockException.Lost(subject, lossReason, lossCause) : null;
  }

  private long trustEndMs() {
    return confirmedAtMs + options.ttlMs() - options.ttlMs() / 10;
  }

  /** Doesn't release the lock, so that the job has the rest of the time to live to stop. */
  private synchronized void lose(String reason, Throwable cause) {
    lossReason = reason;
    lossCause = cause;
    stopExtending();
    leases.forEach(lease -> lease.ended.complete(true));
    locks.threads.execute(() -> reportInOrder(Stage.LOSE));
  }

  private void stopExtending() {
    timer.cancel(false);
    extensions.forEach(extension -> extension.cancel(false));
  }

  /** Ends one share in the lease, and releases the lock if that was the last one. */
  void leave(Lease lease, long waitMs) {
    boolean isLast;
    synchronized (this) {
      final boolean isHeld = !isLost();
      if (!leases.remove(lease)) {
        return;
      }
      lease.ended.complete(false);
      isLast = leases.isEmpty();
      if (isLast) {
        stopExtending();
        startRelease(isHeld);
      }
    }
    if (isLast) {
      awaitRelease(waitMs);
      if (!released.isDone()) {
        locks.slowReleases.add(keys, released);
      }
    }
    var loss = findLoss();
    if (loss != null) {
      reportInOrder(Stage.LOSE);
    }
    if (isLast) {
      reportInOrder(Stage.RELEASE);
    }
    if (loss != null) {
      throw loss;
    }
  }

  /** Follows rules 7 and 8. {@code isHeld} says that a job has ended under a trusted lease. */
  private void startRelease(boolean isHeld) {
    locks.countBusy(+1);
    long untilMs = nowMs() + RELEASE_MS;
    var release = unlock(isHeld ? Collections.max(tokens) : 0, untilMs).thenCompose(answer -> {
      if (!isHeld || Long.valueOf(keys.size()).equals(answer.reply())) {
        return CompletableFuture.completedFuture(answer);
      }
      lose("it was no longer held at its release", null);
      return unlock(0, untilMs);
    });
    release.whenComplete((_, failure) -> {
      released.complete(null);
      locks.countBusy(-1);
      if (failure != null && !tokens.isEmpty()) {
        locks.threads.execute(() -> Locks.warn(
            "a release has failed, so the lock stays until it expires", failure.getCause()));
      }
    });
  }

  private CompletableFuture<Answer> unlock(long token, long untilMs) {
    var command = address("UNLOCK").add("FINAL").add(token);
    if (token > 0 && options.minHoldMs() > 0) {
      command.add("KEEP").add(options.minHoldMs());
    }
    return locks.sender.ask(Kind.RELEASE, subject, untilMs, command);
  }

  /** Shortens the wait if the thread is interrupted, and keeps its interrupt status. */
  private void awaitRelease(long ms) {
    try {
      released.get(ms, MILLISECONDS);
    } catch (InterruptedException interruption) {
      awaitRelease(BRIEF_MS);
      Thread.currentThread().interrupt();
    } catch (ExecutionException | TimeoutException slow) {
      // The release continues in the background.
    }
  }

  /** Returns a command up to the owner. The first key routes it, and the server checks the rest. */
  private CommandArguments address(String verb) {
    var command = keys.size() == 1
        ? Client.command("K" + verb)
        : Client.command("KM" + verb).add(keys.size());
    return command.key(keys.getFirst()).addObjects(keys.subList(1, keys.size())).add(owner);
  }

  void report(Stage stage, Throwable error) {
    boolean hasLease = stage != Stage.WAIT && stage != Stage.FAIL;
    long sinceMs = hasLease && stage != Stage.ACQUIRE ? grantedAtMs : beganAtMs;
    long token = hasLease ? tokens.getFirst() : 0;
    var elapsed = Duration.ofMillis(nowMs() - sinceMs);
    locks.report(new LockEvent(stage, names, owner, token, elapsed, error));
    if (stage == Stage.ACQUIRE) {
      announced.complete(null);
    }
  }

  /** Reports a loss once, although several threads notice it, and nothing after the release. */
  private void reportInOrder(Stage stage) {
    announced.join();
    synchronized (reporting) {
      if (lastStage == Stage.RELEASE || lastStage == Stage.LOSE && stage != Stage.RELEASE) {
        return;
      }
      lastStage = stage;
      report(stage, stage == Stage.LOSE ? findLoss() : null);
    }
  }

  /** Follows rule 1. The server recognizes a standby by the two forms for candidates. */
  private static String newOwner(String label, String value) {
    var start = Machine.PROCESS + (label.isEmpty() ? ":" : ":label(" + label + "):");
    var id = UUID.randomUUID();
    return switch (value) {
      case null -> start + id;
      case "" -> start + "election-candidate:" + id;
      default -> start + id + ":value(" + value + ")";
    };
  }
}
