package fencepost;

import com.google.gson.Gson;
import fencepost.LockSession.Endpoint;
import fencepost.LockSession.HeldLock;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * Reads requests from standard input and writes replies to standard output, as described in
 * compat/adapters/lock-driver.ts. The argument is the name of a {@link Library}.
 */
public final class LockDriver {
  private static final Gson JSON = new Gson();
  private static final ExecutorService REQUESTS = Executors.newCachedThreadPool();
  private static final AtomicInteger LAST_HANDLE = new AtomicInteger();
  private static final Map<Integer, LockSession> SESSIONS = new ConcurrentHashMap<>();
  private static final Map<Integer, DrivenLock> LOCKS = new ConcurrentHashMap<>();

  private record Request(
      int id,
      String call,
      String host,
      int port,
      int db,
      int timeoutMs,
      List<Endpoint> others,
      String clientName,
      int session,
      int lock,
      String name,
      long ttlMs,
      long waitMs,
      boolean isShared) {}

  /** Each lock has its own thread, because some libraries bind locks to threads. */
  private record DrivenLock(HeldLock held, ExecutorService thread) {}

  public static void main(String[] args) throws IOException {
    var library = Library.valueOf(args[0]);
    var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (var line = input.readLine(); line != null; line = input.readLine()) {
      var request = JSON.fromJson(line, Request.class);
      REQUESTS.execute(() -> answer(library, request));
    }
    System.exit(0);
  }

  private static void answer(Library library, Request request) {
    var reply = new HashMap<String, Object>();
    reply.put("id", request.id);
    try {
      reply.put("result", run(library, request));
    } catch (Exception failure) {
      var cause = failure instanceof ExecutionException ? failure.getCause() : failure;
      // Some libraries wrap the server's error in one that doesn't quote it.
      var root = cause;
      while (root.getCause() != null) root = root.getCause();
      reply.put("error", root == cause ? cause.toString() : cause + ", caused by " + root);
    }
    // Gson omits null values, and lock-driver.ts reads a missing result as null.
    System.out.println(JSON.toJson(reply));
  }

  private static Object run(Library library, Request request) throws Exception {
    switch (request.call) {
      case "open":
        return keep(SESSIONS, open(library, request));
      case "acquire":
        return acquire(request);
      case "extend": {
        var lock = LOCKS.get(request.lock);
        return lock.thread.submit(() -> lock.held.extend(request.ttlMs)).get();
      }
      case "release": {
        var lock = LOCKS.get(request.lock);
        var released = lock.thread.submit(lock.held::release);
        lock.thread.shutdown();
        return released.get();
      }
      case "token":
        return LOCKS.get(request.lock).held.token();
      case "close":
        SESSIONS.remove(request.session).close();
        return null;
      default:
        throw new IllegalArgumentException("unknown call: " + request.call);
    }
  }

  private static LockSession open(Library library, Request request) {
    if (request.others == null) return library.open(request.host, request.port, request.clientName);
    var servers = new ArrayList<>(request.others);
    servers.add(0, new Endpoint(request.host, request.port, request.db, request.timeoutMs));
    return library.openList(servers);
  }

  private static Integer acquire(Request request) throws Exception {
    var session = SESSIONS.get(request.session);
    var thread = Executors.newSingleThreadExecutor();
    HeldLock held = null;
    try {
      held = thread
          .submit(() -> request.isShared
              ? session.acquireShared(request.name, request.waitMs)
              : session.acquire(request.name, request.ttlMs, request.waitMs))
          .get();
      return held == null ? null : keep(LOCKS, new DrivenLock(held, thread));
    } finally {
      if (held == null) thread.shutdown();
    }
  }

  private static <T> int keep(Map<Integer, T> table, T value) {
    var handle = LAST_HANDLE.incrementAndGet();
    table.put(handle, value);
    return handle;
  }
}
