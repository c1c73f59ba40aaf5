package fencepost;

import static fencepost.Machine.nowMs;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.SequencedSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.RedisClusterClient;

/**
 * Sends copies of commands through the application's client (rule 10). No caller touches a socket,
 * because Jedis can't be interrupted while it waits for a frozen node.
 *
 * <p>A request waits in a lane until that has room, and a worker then sends one copy. A sweep puts
 * the request into its lane again whenever another copy is due. The monitor guards all state, and
 * no future is completed under it.
 */
final class Sender {
  static final long OUTAGE_MS = 5_000; // A node without a leader replies within four seconds.
  private static final long COPY_PAUSE_MS = 500;
  private static final long RETRY_PAUSE_MS = 100;
  private static final long SWEEP_MS = 50;
  private static final int COPIES_MAX = 4;
  private static final int WIDTH_MAX = 100;

  /** Lookups count as acquisitions. A turn is an acquisition for which the lock is reserved. */
  enum Kind { ACQUISITION, TURN, RELEASE, EXTENSION }

  /** The reply is null for the server's nil. */
  record Answer(Object reply, long sentAtMs) {}

  private final Client client;
  private final Threads threads;
  private final Lane extensions = new Lane(WIDTH_MAX, COPY_PAUSE_MS);
  private final Lane others;
  private final Set<Request> requests = new HashSet<>();
  private final Set<Copy> copies = new HashSet<>();
  private boolean isSweeping;
  private boolean isClosed;
  private long sweptAtMs;
  private long refreshedAtMs;
  private long heardAtMs; // the last reply to any command
  private volatile Throwable lastFailure; // since then

  Sender(Client client, Threads threads) {
    this.client = client;
    this.threads = threads;
    // One connection of the pool stays free for extensions.
    others = new Lane(Math.clamp(client.poolSize() - 1L, 1, WIDTH_MAX), OUTAGE_MS);
  }

  /**
   * Returns the first reply to any copy of the command. The future fails with an outage at the
   * given time, or with a refusal. Once it is cancelled, no further copy is sent.
   */
  CompletableFuture<Answer> ask(Kind kind, String subject, long untilMs, CommandArguments command) {
    var request = new Request(kind, subject, untilMs, command);
    synchronized (this) {
      if (isClosed && request.isAcquisition()) {
        return CompletableFuture.failedFuture(new LockException.Closed());
      }
      requests.add(request);
      request.queue.add(request);
      dispatch(request.lane);
      if (!isSweeping) {
        isSweeping = true;
        sweptAtMs = nowMs();
        threads.schedule(SWEEP_MS, this::sweep);
      }
    }
    request.answer.whenComplete((_, _) -> forget(request));
    return request.answer;
  }

  /** Waits for an answer, and withdraws the request if the thread is interrupted. */
  static Answer await(CompletableFuture<Answer> answer) throws InterruptedException {
    try {
      return answer.get();
    } catch (ExecutionException failure) {
      throw (LockException) failure.getCause().fillInStackTrace();
    } finally {
      answer.cancel(false);
    }
  }

  /** Returns the last failure since the last reply to any command, or null. */
  Throwable lastFailure() {
    return lastFailure;
  }

  /** Fails all current and later acquisitions. Extensions and releases continue. */
  void close() {
    List<Request> ended;
    synchronized (this) {
      isClosed = true;
      ended = requests.stream().filter(Request::isAcquisition).toList();
    }
    ended.forEach(request -> request.answer.completeExceptionally(new LockException.Closed()));
  }

  private synchronized void forget(Request request) {
    requests.remove(request);
    request.queue.remove(request);
  }

  private void dispatch(Lane lane) {
    while (lane.occupants.size() < lane.width) {
      var queue = lane.urgent.isEmpty() ? lane.normal : lane.urgent;
      if (queue.isEmpty() || lane == others && isConnecting()) {
        return;
      }
      var copy = new Copy(queue.removeFirst());
      copies.add(copy);
      lane.occupants.add(copy);
      copy.request.copyCount++;
      copy.request.wasSent = true;
      copy.request.dueAtMs = copy.sentAtMs + COPY_PAUSE_MS;
      threads.execute(() -> send(copy));
    }
  }

  /**
   * Lets the pool grow by one connection at a time. On a busy node, many TLS handshakes at once
   * would all exceed Jedis' timeout, and their repetitions would keep the node busy.
   */
  private boolean isConnecting() {
    return !others.occupants.isEmpty() && others.occupants.size() > client.connectionCount();
  }

  private void send(Copy copy) {
    synchronized (this) {
      copy.thread = Thread.currentThread();
    }
    var request = copy.request;
    Object reply = null;
    Throwable failure = null;
    try {
      reply = client.jedis().executeCommand(request.command);
    } catch (RuntimeException | Error thrown) {
      failure = thrown;
    }
    var refusal = failure == null ? null : Client.findPermanent(failure).orElse(null);
    synchronized (this) {
      lastFailure = failure;
      if (failure == null) {
        heardAtMs = nowMs();
      }
      if (failure == null || refusal != null) {
        forget(request);
      } else {
        request.failure = failure;
        request.dueAtMs = nowMs() + RETRY_PAUSE_MS;
      }
      retire(copy);
      dispatch(request.lane);
    }
    if (failure == null) {
      request.answer.complete(new Answer(reply, copy.sentAtMs));
    } else if (refusal != null) {
      request.answer.completeExceptionally(
          new LockException.Refused(request.subject, refusal.getMessage(), failure));
    }
  }

  private void retire(Copy copy) {
    copy.request.lane.occupants.remove(copy);
    if (copies.remove(copy)) {
      copy.request.copyCount--;
    }
  }

  private void sweep() {
    var overdue = new ArrayList<Request>();
    synchronized (this) {
      long nowMs = nowMs();
      ageCopies(nowMs);
      for (var request : requests) {
        if (nowMs - sweptAtMs > 1_000) { // A pause of this process is no outage.
          request.untilMs += nowMs - sweptAtMs;
        }
        if (!request.wasSent) { // Neither is a wait in the lane while other commands get replies.
          request.untilMs = Math.max(request.untilMs, heardAtMs + OUTAGE_MS);
        }
        if (nowMs >= request.untilMs) {
          overdue.add(request);
        } else if (request.wasSent && nowMs >= request.dueAtMs && request.copyCount < COPIES_MAX) {
          request.queue.add(request);
          refreshSlots(nowMs);
        }
      }
      sweptAtMs = nowMs;
      overdue.forEach(this::forget);
      isSweeping = !requests.isEmpty() || !copies.isEmpty();
      if (isSweeping) {
        threads.schedule(SWEEP_MS, this::sweep);
      }
      dispatch(extensions);
      dispatch(others);
    }
    for (var request : overdue) {
      var failure = request.failure == null ? lastFailure : request.failure;
      request.answer.completeExceptionally(
          new LockException.Outage(request.subject, client.explain(failure), failure));
    }
  }

  private void ageCopies(long nowMs) {
    for (var copy : List.copyOf(copies)) {
      var lane = copy.request.lane;
      if (nowMs - copy.sentAtMs >= lane.stayMs) {
        lane.occupants.remove(copy);
      }
      if (nowMs - copy.sentAtMs >= OUTAGE_MS && copy.thread != null) {
        retire(copy);
        copy.thread.interrupt(); // By default, it would wait for the pool for ever.
      }
    }
  }

  /** Makes a cluster client look for a new leader, which it would do only after two timeouts. */
  private void refreshSlots(long nowMs) {
    if (client.jedis() instanceof RedisClusterClient cluster && nowMs - refreshedAtMs >= 1_000) {
      refreshedAtMs = nowMs;
      // The future drops a failure, which the command's own copies report.
      CompletableFuture.runAsync(cluster::refreshClusterTopology, threads);
    }
  }

  /** Admits {@code width} copies at once. A silent copy makes room after {@code stayMs}. */
  private static final class Lane {
    final SequencedSet<Request> urgent = new LinkedHashSet<>();
    final SequencedSet<Request> normal = new LinkedHashSet<>();
    final Set<Copy> occupants = new HashSet<>();
    final int width;
    final long stayMs;

    Lane(int width, long stayMs) {
      this.width = width;
      this.stayMs = stayMs;
    }
  }

  private final class Request {
    final CompletableFuture<Answer> answer = new CompletableFuture<>();
    final Kind kind;
    final String subject;
    final CommandArguments command;
    final Lane lane;
    final SequencedSet<Request> queue;
    long untilMs;
    long dueAtMs; // of the next copy
    int copyCount; // in flight
    boolean wasSent;
    volatile Throwable failure;

    Request(Kind kind, String subject, long untilMs, CommandArguments command) {
      this.kind = kind;
      this.subject = subject;
      this.untilMs = untilMs;
      this.command = command;
      lane = kind == Kind.EXTENSION ? extensions : others;
      queue = kind == Kind.ACQUISITION ? lane.normal : lane.urgent;
    }

    boolean isAcquisition() {
      return kind == Kind.ACQUISITION || kind == Kind.TURN;
    }
  }

  private static final class Copy {
    final Request request;
    final long sentAtMs = nowMs();
    Thread thread;

    Copy(Request request) {
      this.request = request;
    }
  }
}
