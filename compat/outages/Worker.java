import java.time.Duration;
import java.util.Arrays;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.locks.Lock;
import java.util.function.Function;
import org.redisson.Redisson;
import org.redisson.config.Config;
import org.springframework.data.redis.connection.RedisConfiguration;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.jedis.JedisConnectionFactory;
import org.springframework.data.redis.connection.lettuce.LettuceClientConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.integration.redis.util.RedisLockRegistry;

/** The worker for Java libraries; worker.ts describes its interface. */
public record Worker(
    String library, String mode, List<String> ports, String user, String password) {
  private static final Duration TTL = Duration.ofMinutes(10);
  private static final int TIMEOUT_MS = 5_000;
  private static final int DATABASE = 3;

  public static void main(String[] given) {
    var args = Arrays.copyOf(given, 5);
    var worker = new Worker(args[0], args[1], List.of(args[2].split(",")), args[3], args[4]);
    // Within one Spring registry, a waiter would wait for a local lock, and not for the server.
    var holders = worker.open();
    var waiters = args[0].equals("Redisson") ? holders : worker.open();
    for (var input = new Scanner(System.in); input.hasNext(); ) {
      var call = input.next();
      var name = input.next();
      if (call.equals("wait")) new Thread(() -> answer(waiters, call, name)).start();
      else answer(holders, call, name);
    }
    Runtime.getRuntime().halt(0);
  }

  private static void answer(Function<String, Lock> locks, String call, String name) {
    try {
      var lock = locks.apply(name);
      if (call.equals("wait")) lock.lock();
      if (!call.equals("acquire")) lock.unlock();
      else if (!lock.tryLock()) throw new IllegalStateException("the lock is held");
      System.out.println("ok " + call + " " + name);
    } catch (RuntimeException failure) {
      System.out.println("failed " + call + " " + name + " " + failure + " " + failure.getCause());
    }
  }

  private Function<String, Lock> open() {
    if (library.equals("Redisson")) return redisson();
    var connections = library.equals("Spring:Jedis") ? jedis() : lettuce();
    var prefix = "registry" + ProcessHandle.current().pid();
    var registry = new RedisLockRegistry(connections, prefix, TTL);
    registry.setRedisLockType(RedisLockRegistry.RedisLockType.PUB_SUB_LOCK);
    return registry::obtain;
  }

  private Function<String, Lock> redisson() {
    var urls = ports.stream().map(port -> "redis://127.0.0.1:" + port).toArray(String[]::new);
    var config = new Config().setUsername(user).setPassword(password);
    config.setLockWatchdogTimeout(TTL.toMillis());
    if (mode.equals("Sentinel")) {
      // The worker starts with a single node, which doesn't pass this check.
      var sentinels = config.useSentinelServers().setCheckSentinelsList(false);
      sentinels.setSentinelUsername(user).setSentinelPassword(password).setTimeout(TIMEOUT_MS);
      sentinels.setMasterName("mymaster").setDatabase(DATABASE).addSentinelAddress(urls);
    } else {
      var server = config.useSingleServer().setAddress(urls[0]).setDatabase(DATABASE);
      if (!mode.equals("defaults")) server.setTimeout(TIMEOUT_MS);
    }
    return Redisson.create(config)::getLock;
  }

  private RedisConnectionFactory jedis() {
    var connections = new JedisConnectionFactory(standalone());
    connections.afterPropertiesSet();
    return connections;
  }

  private RedisConnectionFactory lettuce() {
    var options = LettuceClientConfiguration.builder();
    if (!mode.equals("defaults")) options.commandTimeout(Duration.ofMillis(TIMEOUT_MS));
    RedisConfiguration servers = mode.equals("Sentinel") ? sentinels() : standalone();
    var connections = new LettuceConnectionFactory(servers, options.build());
    connections.afterPropertiesSet();
    return connections;
  }

  private RedisStandaloneConfiguration standalone() {
    var server = new RedisStandaloneConfiguration("127.0.0.1", Integer.parseInt(ports.get(0)));
    server.setDatabase(DATABASE);
    server.setUsername(user);
    server.setPassword(password);
    return server;
  }

  private RedisSentinelConfiguration sentinels() {
    var addresses = ports.stream().map(port -> "127.0.0.1:" + port).toList();
    var servers = new RedisSentinelConfiguration("mymaster", new LinkedHashSet<>(addresses));
    servers.setDatabase(DATABASE);
    servers.setUsername(user);
    servers.setPassword(password);
    servers.setSentinelUsername(user);
    servers.setSentinelPassword(password);
    return servers;
  }
}
