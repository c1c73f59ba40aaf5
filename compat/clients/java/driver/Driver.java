package driver;

import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import fencepost.Holder;
import fencepost.Lease;
import fencepost.LockException;
import fencepost.LockOptions;
import fencepost.Locks;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.FileInputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Queue;
import java.util.Scanner;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.LinkedBlockingQueue;
import redis.clients.jedis.ConnectionPoolConfig;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.RedisProtocol;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.SslOptions;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.params.SetParams;
import redis.clients.jedis.util.PrefixedKeyArgumentPreProcessor;

/** Runs clients/java for the tests in compat/clients, whose driver.ts describes the interface. */
final class Driver {
  record Settings(String mode, String host, List<Integer> ports, String name, String user,
      String password, String ca, int protocol, int db, int poolSize, String keyPrefix) {}

  record Operation(long id, String op, String name, List<String> names, long ttlMs, long waitMs,
      boolean shared, int limit, long minHoldMs, long maxHoldMs, String label, long cleanUpMs,
      String value, long ms, long jobMs, boolean library) {}

  interface Task {
    void run() throws InterruptedException;
  }

  static final Gson JSON = new GsonBuilder().serializeNulls().create();
  static final PrintStream OUTPUT = new PrintStream(System.out, true, StandardCharsets.UTF_8);
  static final String RELEASE =
      "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end";

  private final UnifiedJedis client;
  private final Locks locks;

  private Driver(Settings settings) throws Exception {
    client = connect(settings);
    locks = new Locks(client);
  }

  static void main(String[] args) throws Exception {
    new Driver(JSON.fromJson(args[0], Settings.class)).serve();
  }

  private void serve() {
    report(0, "ready", Map.of());
    var callers = new HashMap<Long, Caller>();
    for (var lines = new Scanner(System.in, StandardCharsets.UTF_8); lines.hasNextLine(); ) {
      var operation = JSON.fromJson(lines.nextLine(), Operation.class);
      long id = operation.id();
      switch (operation.op()) {
        case "hold", "elect" -> callers.put(id, new Caller(operation));
        case "cancel" -> callers.get(id).thread.interrupt();
        case "loop" -> start(() -> loop(operation));
        case "leader" -> start(() -> follow(operation));
        case "count" -> report(id, "count", Map.of("running", countThreads()));
        case "holders" -> start(() -> {
          var owners = locks.holders(operation.name()).stream().map(Holder::owner).toList();
          report(id, "holders", Map.of("owners", owners));
        });
        case "close" -> start(() -> {
          locks.close();
          report(id, "closed", Map.of());
        });
        default -> callers.get(id).steps.add(operation.op());
      }
    }
  }

  private static UnifiedJedis connect(Settings settings) throws Exception {
    var builder = DefaultJedisClientConfig.builder();
    builder.user(settings.user()).password(settings.password());
    if (!settings.name().isEmpty()) {
      builder.clientName(settings.name());
    }
    if (settings.protocol() > 0) {
      builder.protocol(settings.protocol() == 2 ? RedisProtocol.RESP2 : RedisProtocol.RESP3);
    }
    if (settings.ca() != null) {
      builder.sslOptions(trusting(settings.ca()));
    }
    final var sentinelConfig = builder.build();
    if (settings.keyPrefix() != null) {
      builder.commandKeyArgumentPreProcessor(
          new PrefixedKeyArgumentPreProcessor(settings.keyPrefix()));
    }
    var config = builder.database(settings.db()).build();
    var pool = new ConnectionPoolConfig();
    if (settings.poolSize() > 0) {
      pool.setMaxTotal(settings.poolSize());
    }
    var nodes = settings.ports().stream().map(port -> new HostAndPort(settings.host(), port))
        .toList();
    return switch (settings.mode()) {
      case "sentinel" -> RedisSentinelClient.builder().masterName("mymaster")
          .sentinels(Set.copyOf(nodes)).sentinelClientConfig(sentinelConfig)
          .clientConfig(config).poolConfig(pool).build();
      case "cluster" -> RedisClusterClient.builder().nodes(Set.copyOf(nodes))
          .clientConfig(config).poolConfig(pool).build();
      default -> RedisClient.builder().hostAndPort(nodes.getFirst())
          .clientConfig(config).poolConfig(pool).build();
    };
  }

  /** Makes the trust store that the guide makes with keytool. */
  private static SslOptions trusting(String ca) throws Exception {
    var store = KeyStore.getInstance("JKS");
    store.load(null);
    try (var file = new FileInputStream(ca)) {
      var certificate = CertificateFactory.getInstance("X.509").generateCertificate(file);
      store.setCertificateEntry("ca", certificate);
    }
    var bytes = new ByteArrayOutputStream();
    var password = "changeit".toCharArray();
    store.store(bytes, password);
    return SslOptions.builder().trustStoreType("JKS")
        .truststore(() -> new ByteArrayInputStream(bytes.toByteArray()), password).build();
  }

  /** One call of a lock. */
  private final class Caller {
    final BlockingQueue<String> steps = new LinkedBlockingQueue<>();
    final Operation operation;
    final Thread thread;

    Caller(Operation operation) {
      this.operation = operation;
      thread = start(this::hold);
    }

    void hold() {
      Map<String, Object> ending;
      try {
        ending = Map.of("outcome", acquire().run(this::work));
      } catch (InterruptedException | RuntimeException failure) {
        ending = Map.of("outcome", outcomeOf(failure), "detail", failure.toString());
      }
      report(operation.id(), "ended", ending);
    }

    Lease acquire() throws InterruptedException {
      var options = new LockOptions().ttl(Duration.ofMillis(operation.ttlMs()))
          .minHold(Duration.ofMillis(operation.minHoldMs()))
          .label(Objects.toString(operation.label(), ""));
      if (operation.op().equals("elect")) {
        return locks.elect(operation.name(), Objects.toString(operation.value(), ""), options);
      }
      options = options.waitFor(Duration.ofMillis(operation.waitMs()));
      if (operation.shared()) {
        options = options.shared();
      }
      if (operation.limit() > 0) {
        options = options.limit(operation.limit());
      }
      if (operation.maxHoldMs() > 0) {
        options = options.maxHold(Duration.ofMillis(operation.maxHoldMs()));
      }
      return operation.names() == null
          ? locks.acquire(operation.name(), options)
          : locks.acquireAll(operation.names(), options);
    }

    String work(Lease lease) throws InterruptedException {
      report(operation.id(), "held",
          Map.of("token", lease.token(), "tokens", lease.tokens(), "owner", lease.owner()));
      lease.onLoss(() -> steps.add("lost"));
      try {
        for (String step; !(step = steps.take()).equals("finish"); ) {
          report(operation.id(), step, Map.of("token", lease.token(), "isLost", lease.isLost()));
        }
        return "ok";
      } catch (InterruptedException cancellation) {
        Thread.sleep(operation.cleanUpMs());
        throw cancellation;
      }
    }
  }

  private void follow(Operation operation) {
    try {
      locks.follow(operation.name(), leader -> {
        var fields = new HashMap<String, Object>();
        fields.put("owner", leader.map(Holder::owner).orElse(null));
        fields.put("token", leader.map(Holder::token).orElse(null));
        fields.put("value", leader.flatMap(Holder::value).orElse(null));
        report(operation.id(), "leader", fields);
        Thread.currentThread().interrupt();
      });
    } catch (InterruptedException expected) {
      // The first leader was enough.
    }
  }

  private void loop(Operation operation) throws InterruptedException {
    long endNs = System.nanoTime() + operation.ms() * 1_000_000;
    Queue<Long> waitsNs = new ConcurrentLinkedQueue<>();
    var threads = new ArrayList<Thread>();
    for (var name : operation.names()) {
      threads.add(start(() -> {
        for (long sinceNs; (sinceNs = System.nanoTime()) - endNs < 0; ) {
          Runnable release = operation.library() ? setNx(name) : acquire(name);
          waitsNs.add(System.nanoTime() - sinceNs);
          if (operation.jobMs() > 0) {
            Thread.sleep(operation.jobMs());
          }
          release.run();
        }
      }));
    }
    for (var thread : threads) {
      thread.join();
    }
    var sorted = waitsNs.stream().sorted().toList();
    double p99WaitMs = sorted.get(sorted.size() * 99 / 100) / 1e6;
    report(operation.id(), "loop", Map.of("pairs", sorted.size(), "p99WaitMs", p99WaitMs));
  }

  private Runnable acquire(String name) throws InterruptedException {
    return locks.acquire(name, new LockOptions().waitFor(Duration.ofSeconds(30)))::close;
  }

  /** Jedis has no lock of its own. This one polls as often as redis-py's does. */
  private Runnable setNx(String name) throws InterruptedException {
    var owner = UUID.randomUUID().toString();
    while (client.set(name, owner, SetParams.setParams().nx().px(30_000)) == null) {
      Thread.sleep(100);
    }
    return () -> client.eval(RELEASE, List.of(name), List.of(owner));
  }

  private static String outcomeOf(Exception failure) {
    return switch (failure) {
      case LockException.Taken _ -> "taken";
      case LockException.Outage _ -> "outage";
      case LockException.Lost _ -> "lost";
      case LockException.Refused _ -> "refused";
      case LockException.Closed _ -> "closed";
      case InterruptedException _ -> "cancelled";
      default -> "error";
    };
  }

  private static long countThreads() {
    var threads = Thread.getAllStackTraces().keySet().stream();
    return threads.filter(thread -> thread.getName().startsWith("fencepost-")).count();
  }

  private static Thread start(Task task) {
    return Thread.startVirtualThread(() -> {
      try {
        task.run();
      } catch (InterruptedException | RuntimeException failure) {
        failure.printStackTrace();
        System.exit(1);
      }
    });
  }

  private static void report(long id, String event, Map<String, Object> fields) {
    var message = new HashMap<>(fields);
    message.putAll(Map.of("id", id, "event", event));
    OUTPUT.println(JSON.toJson(message));
  }
}
