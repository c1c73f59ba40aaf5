import com.google.gson.Gson;
import fencepost.Locks;
import java.io.FileInputStream;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicLong;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocketFactory;
import javax.net.ssl.TrustManagerFactory;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisProtocol;

/**
 * Runs examples/java for the tests in compat/examples, which describe its interface. With
 * -Dvirtual=true, each caller is a virtual thread.
 */
public class Driver {
  record Settings(String mode, String host, List<Integer> ports, String name, String user,
      String password, String ca, int protocol) {}

  record Operation(long id, String op, String name, long ttlMs, long waitMs, long cleanUpMs,
      List<String> names, long ms) {}

  static final Gson json = new Gson();

  public static void main(String[] args) throws Exception {
    var locks = connect(json.fromJson(args[0], Settings.class));
    report(0, "ready", Map.of());
    var callers = new HashMap<Long, Caller>();
    for (var lines = new Scanner(System.in, "UTF-8"); lines.hasNextLine(); ) {
      var operation = json.fromJson(lines.nextLine(), Operation.class);
      long id = operation.id();
      switch (operation.op()) {
        case "hold" -> callers.put(id, new Caller(locks, operation));
        case "cancel" -> callers.get(id).thread.interrupt();
        case "loop" -> loop(locks, operation);
        case "count" -> report(id, "count", Map.of("running", countThreads()));
        case "close" -> start(() -> {
          locks.close();
          report(id, "closed", Map.of());
        });
        default -> callers.get(id).steps.add(operation.op());
      }
    }
    System.exit(0);
  }

  static Locks connect(Settings settings) throws Exception {
    var builder = DefaultJedisClientConfig.builder();
    builder.user(settings.user()).password(settings.password());
    if (!settings.name().isEmpty()) builder.clientName(settings.name());
    if (settings.protocol() == 2) builder.protocol(RedisProtocol.RESP2);
    if (settings.protocol() == 3) builder.protocol(RedisProtocol.RESP3);
    if (settings.ca() != null) builder.ssl(true).sslSocketFactory(trusting(settings.ca()));
    var config = builder.build();
    var nodes = settings.ports().stream().map(port -> new HostAndPort(settings.host(), port));
    return settings.mode().equals("sentinel")
        ? new Locks("mymaster", config, nodes.toList(), config)
        : new Locks(nodes.findFirst().orElseThrow(), config);
  }

  static SSLSocketFactory trusting(String ca) throws Exception {
    var store = KeyStore.getInstance(KeyStore.getDefaultType());
    store.load(null);
    try (var file = new FileInputStream(ca)) {
      var certificate = CertificateFactory.getInstance("X.509").generateCertificate(file);
      store.setCertificateEntry("ca", certificate);
    }
    var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    trust.init(store);
    var context = SSLContext.getInstance("TLS");
    context.init(null, trust.getTrustManagers(), null);
    return context.getSocketFactory();
  }

  /** One call of hold. */
  static class Caller {
    final BlockingQueue<String> steps = new LinkedBlockingQueue<>();
    final Operation operation;
    final Thread thread;

    Caller(Locks locks, Operation operation) {
      this.operation = operation;
      thread = start(() -> hold(locks));
    }

    void hold(Locks locks) {
      var ttl = Duration.ofMillis(operation.ttlMs());
      var ending = Map.<String, Object>of("outcome", "ok");
      try (var lease = locks.hold(operation.name(), ttl, Duration.ofMillis(operation.waitMs()))) {
        report(operation.id(), "held", Map.of("token", lease.token()));
        start(() -> watch(lease));
        work(lease);
      } catch (InterruptedException | RuntimeException failure) {
        ending = Map.of("outcome", outcomeOf(failure), "detail", describe(failure));
      }
      report(operation.id(), "ended", ending);
    }

    void watch(Locks.Lease lease) {
      try {
        if (lease.awaitLoss(Duration.ofDays(1))) steps.add("lost");
      } catch (InterruptedException failure) {
        throw new IllegalStateException(failure);
      }
    }

    void work(Locks.Lease lease) throws InterruptedException {
      try {
        for (String step; !(step = steps.take()).equals("finish"); ) {
          report(operation.id(), step, Map.of("token", lease.token(), "isLost", lease.isLost()));
        }
      } catch (InterruptedException cancellation) {
        Thread.sleep(operation.cleanUpMs());
        Thread.currentThread().interrupt(); // The release has to work all the same.
        throw cancellation;
      }
    }
  }

  static void loop(Locks locks, Operation operation) {
    long endNs = System.nanoTime() + operation.ms() * 1_000_000;
    var limit = Duration.ofSeconds(30);
    var pairs = new AtomicLong();
    var running = new AtomicLong(operation.names().size());
    for (var name : operation.names()) {
      start(() -> {
        try {
          for (; System.nanoTime() - endNs < 0; pairs.incrementAndGet()) {
            locks.hold(name, limit, limit).close();
          }
        } catch (InterruptedException | RuntimeException failure) {
          failure.printStackTrace();
          System.exit(1);
        }
        if (running.decrementAndGet() > 0) return;
        report(operation.id(), "loop", Map.of("pairs", pairs.get()));
      });
    }
  }

  static String outcomeOf(Throwable failure) {
    for (var suppressed : failure.getSuppressed()) {
      if (suppressed instanceof Locks.LostException) return "lost";
    }
    if (failure instanceof Locks.LostException) return "lost";
    if (failure instanceof Locks.TakenException) return "timeout";
    return failure instanceof InterruptedException ? "cancelled" : "error";
  }

  static String describe(Throwable failure) {
    return failure + (failure.getCause() == null ? "" : ": " + describe(failure.getCause()));
  }

  static long countThreads() {
    var threads = Thread.getAllStackTraces().keySet().stream();
    return threads.filter(thread -> thread.getName().startsWith("fencepost-")).count();
  }

  static Thread start(Runnable task) {
    return (Boolean.getBoolean("virtual") ? Thread.ofVirtual() : Thread.ofPlatform()).start(task);
  }

  static void report(long id, String event, Map<String, Object> fields) {
    var message = new HashMap<>(fields);
    message.putAll(Map.of("id", id, "event", event));
    System.out.println(json.toJson(message));
  }
}
