package fencepost;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import redis.clients.jedis.ConnectionPoolConfig;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisClient;

/** Runs {@code fencepost dev} from this checkout. */
final class Server implements AutoCloseable {
  static final Duration MINUTE = Duration.ofMinutes(1);
  static final LockOptions ONCE = new LockOptions().ttl(Duration.ofMinutes(10));
  static final LockOptions PATIENT = ONCE.waitFor(MINUTE);
  static final Duration SHORT_TTL = Duration.ofSeconds(3);

  /** Serves all tests that don't disturb their server. */
  static final Server SHARED = new Server(1);

  final HostAndPort address;
  final RedisClient admin;
  private final Process process;

  Server(int nodeCount) {
    var command = new ProcessBuilder("node", "../../bin/fencepost.js", "dev", "--port", "0",
        "--nodes", String.valueOf(nodeCount));
    try {
      process = command.redirectErrorStream(true).start();
    } catch (IOException failure) {
      throw new UncheckedIOException(failure);
    }
    Runtime.getRuntime().addShutdownHook(new Thread(process.toHandle()::destroy));
    var start = "export FENCEPOST_NODES=";
    address = process.inputReader().lines().filter(line -> line.startsWith(start)).findFirst()
        .map(line -> HostAndPort.from(line.substring(start.length()).split(",")[0]))
        .orElseThrow(() -> new IllegalStateException("no server; have you run npm run build?"));
    admin = connect(DefaultJedisClientConfig.builder().timeoutMillis(30_000), 8);
  }

  RedisClient connect(DefaultJedisClientConfig.Builder config, int poolSize) {
    var pool = new ConnectionPoolConfig();
    pool.setMaxTotal(poolSize);
    return RedisClient.builder().hostAndPort(address).clientConfig(config.build()).poolConfig(pool)
        .build();
  }

  /** Returns the login of a new user, who may use all keys. */
  DefaultJedisClientConfig.Builder user(String... rules) {
    var name = newName();
    admin.executeCommand(Client.command("ACL").addObjects("SETUSER", name, "on", ">secret", "~*")
        .addObjects(List.of(rules)));
    return DefaultJedisClientConfig.builder().user(name).password("secret");
  }

  Object call(String command, Object... words) {
    return admin.executeCommand(Client.command(command).addObjects(words));
  }

  void awaitWaiters(String name, int count) throws Exception {
    eventually(() -> ((List<?>) call("KWAITERS", name)).size() == count);
  }

  /** Signals the node, which is the only child of {@code fencepost dev}. */
  void signal(String name) throws Exception {
    var pid = String.valueOf(process.children().findFirst().orElseThrow().pid());
    assertEquals(0, new ProcessBuilder("sh", "-c", "kill -" + name + " " + pid).start().waitFor());
  }

  @Override
  public void close() {
    admin.close();
    process.toHandle().destroy();
    process.onExit().join();
  }

  static String newName() {
    return UUID.randomUUID().toString();
  }

  static void eventually(Callable<Boolean> condition) throws Exception {
    for (long endMs = Machine.nowMs() + 60_000; !condition.call(); Thread.sleep(20)) {
      assertTrue(Machine.nowMs() < endMs, "the condition hasn't become true");
    }
  }

  /** Runs the task in another thread. Cancelling the result interrupts it. */
  static <T> FutureTask<T> start(Callable<T> task) {
    var result = new FutureTask<>(task);
    Thread.startVirtualThread(result);
    return result;
  }
}
