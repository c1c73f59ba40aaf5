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
 * <p>A request waits in a lane until that has room. A worker then sends the waiting requests
 * as one batch, so that the pool's size doesn't limit how many commands share a sync of the server.
 * A sweep puts a request into its lane again whenever another copy is due. The monitor guards all
 * state that isn't volatile, and no future is completed under it.
 */
final class Sender {
  static final long OUTAGE_MS = 5_000; // A node without a leader replies within four seconds.
  private static final long COPY_PAUSE_MS = 500;
  private static final long RETRY_PAUSE_MS = 100;
  private static final long SWEEP_MS = 50;
  private static final int COPIES_MAX = 4;
  private static final int LANE_COPIES_MAX = 100;

  /** Lookups count as acquisitions. A turn is an acquisition for which the lock is reserved. */
  enum Kind { ACQUISITION, TURN, RELEASE, EXTENSION }

  /** The reply is null for the server's nil. */
  record Answer(Object reply, long sentAtMs) {}

  private final Client client;
  private final Threads threads;
  private final Lane extensions = new Lane(LANE_COPIES_MAX, COPY_PAUSE_MS);
  private final Lane others;
  private final boolean canPipeline;
  private final Set<Request> requests = new HashSet<>();
  private final Set<Batch> batches = new HashSet<>();
  private Batch openBatch; // takes further requests until its worker starts
  private boolean isSweeping;
  private boolean isClosed;
  private long sweptAtMs;
  private long refreshedAtMs;
  private volatile long heardAtMs; // the last reply to any command
  private volatile Throwable lastFailure; // since then

  Sender(Client client, Threads threads) {
    this.client = client;
    this.threads = threads;
    // One connection of the pool stays free for extensions.
    others = new Lane(Math.max(1, client.poolSize() - 1), OUTAGE_MS);
    canPipeline = client.canPipeline();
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
    while (!lane.urgent.isEmpty() || !lane.normal.isEmpty()) {
      var request = (lane.urgent.isEmpty() ? lane.normal : lane.urgent).getFirst();
      var batch = findBatchFor(request);
      if (batch == null) {
        return;
      }
      batch.requests.add(request);
      request.queue.remove(request);
      request.copyCount++;
      request.wasSent = true;
      request.dueAtMs = batch.sentAtMs + COPY_PAUSE_MS;
    }
  }

  /**
   * Returns the open batch or a new one, or null if the request must wait. Replies come in order,
   * so a command for a partition without a leader holds up its whole batch. That's why extensions
   * and repetitions go alone. A batch gets half of the room, so that it can't block the lane.
   */
  private Batch findBatchFor(Request request) {
    var lane = request.lane;
    int room = LANE_COPIES_MAX - lane.copyCount();
    boolean mayShare = canPipeline && lane == others && !request.wasSent;
    if (mayShare && openBatch != null && openBatch.requests.size() < room) {
      return openBatch;
    }
    if (room == 0 || lane.occupants.size() == lane.width || lane == others && isConnecting()) {
      return null;
    }
    var batch = new Batch(lane);
    threads.execute(() -> send(batch));
    batches.add(batch);
    lane.occupants.add(batch);
    if (mayShare) {
      openBatch = batch;
    }
    return batch;
  }

  /**
   * Lets the pool grow by one connection at a time. On a busy node, many TLS handshakes at once
   * would all exceed Jedis' timeout, and their repetitions would keep the node busy.
   */
  private boolean isConnecting() {
    return !others.occupants.isEmpty() && others.occupants.size() > client.connectionCount();
  }

  private void send(Batch batch) {
    synchronized (this) {
      batch.thread = Thread.currentThread();
      batch.requests.getFirst().wasSentAlone |= batch.requests.size() == 1;
      if (batch == openBatch) {
        openBatch = null;
      }
    }
    var results = client.execute(batch.requests.stream().map(each -> each.command).toList());
    for (int at = 0; at < results.size(); at++) {
      var request = batch.requests.get(at);
      if (results.get(at) instanceof Throwable failure) {
        fail(request, failure);
      } else {
        lastFailure = null;
        heardAtMs = nowMs();
        request.answer.complete(new Answer(results.get(at), batch.sentAtMs));
      }
    }
    synchronized (this) {
      retire(batch);
      dispatch(batch.lane);
    }
  }

  private void fail(Request request, Throwable failure) {
    lastFailure = failure;
    request.failure = failure;
    request.dueAtMs = nowMs() + RETRY_PAUSE_MS;
    Client.findPermanent(failure).ifPresent(refusal -> request.answer.completeExceptionally(
        new LockException.Refused(request.subject, refusal.getMessage(), failure)));
  }

  private void retire(Batch batch) {
    batch.lane.occupants.remove(batch);
    if (batches.remove(batch)) {
      batch.requests.forEach(request -> request.copyCount--);
    }
  }

  private void sweep() {
    var overdue = new ArrayList<Request>();
    synchronized (this) {
      long nowMs = nowMs();
      ageBatches(nowMs);
      for (var request : requests) {
        if (nowMs - sweptAtMs > 1_000) { // A pause of this process is no outage.
          request.untilMs += nowMs - sweptAtMs;
        }
        if (!request.wasSentAlone) { // Neither is a wait behind others while commands get replies.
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
      isSweeping = !requests.isEmpty() || !batches.isEmpty();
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

  private void ageBatches(long nowMs) {
    for (var batch : List.copyOf(batches)) {
      if (nowMs - batch.sentAtMs >= batch.lane.stayMs) {
        batch.lane.occupants.remove(batch);
      }
      if (nowMs - batch.sentAtMs >= OUTAGE_MS && batch.thread != null) {
        retire(batch);
        batch.thread.interrupt(); // By default, it would wait for the pool for ever.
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

  /** Admits {@code width} batches at once. A silent batch makes room after {@code stayMs}. */
  private static final class Lane {
    final SequencedSet<Request> urgent = new LinkedHashSet<>();
    final SequencedSet<Request> normal = new LinkedHashSet<>();
    final Set<Batch> occupants = new HashSet<>();
    final int width;
    final long stayMs;

    Lane(int width, long stayMs) {
      this.width = width;
      this.stayMs = stayMs;
    }

    int copyCount() {
      return occupants.stream().mapToInt(batch -> batch.requests.size()).sum();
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
    volatile long dueAtMs; // of the next copy
    int copyCount; // in flight
    boolean wasSent;
    boolean wasSentAlone;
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

  /** The copies that share one connection and one round trip. */
  private static final class Batch {
    final Lane lane;
    final List<Request> requests = new ArrayList<>();
    final long sentAtMs = nowMs();
    Thread thread;

    Batch(Lane lane) {
      this.lane = lane;
    }
  }
}
