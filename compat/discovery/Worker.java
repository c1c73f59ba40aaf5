import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.SetArgs;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.masterreplica.MasterReplica;
import java.time.Duration;
import java.util.Arrays;
import java.util.UUID;
import java.util.function.Predicate;
import org.redisson.Redisson;
import org.redisson.config.Config;

/** A Redisson or Lettuce worker for workers.ts, which describes its interface. */
public final class Worker {
  private static final int REDISSON_DEFAULT_TIMEOUT_MS = 3_000;
  private static final int REDISSON_RETRY_DELAY_MS_MIN = 500;

  public static void main(String[] args) throws Exception {
    var addresses = args[2].split(",");
    var timeoutMs = args.length > 4 ? Integer.parseInt(args[4]) : REDISSON_DEFAULT_TIMEOUT_MS;
    var cycle =
        args[0].equals("redisson")
            ? redisson(args[1], addresses, args[3], timeoutMs)
            : lettuce(args[0].equals("lettuce-master-replica"), addresses, args[3]);
    new Thread(() -> work(cycle)).start();
    System.in.readAllBytes();
    Runtime.getRuntime().halt(0);
  }

  private static void work(Predicate<String> cycle) {
    while (true) {
      var startMs = System.currentTimeMillis();
      try {
        var key = ProcessHandle.current().pid() + "-" + UUID.randomUUID();
        var isGranted = cycle.test(key);
        System.out.println(isGranted ? "ok " + startMs + " " + key : "failed to get the lock");
      } catch (RuntimeException failure) {
        System.out.println("failed " + failure);
      }
      try {
        Thread.sleep(100);
      } catch (InterruptedException interrupted) {
        return;
      }
    }
  }

  private static Predicate<String> redisson(
      String mode, String[] addresses, String master, int timeoutMs) {
    var urls = Arrays.stream(addresses).map(each -> "redis://" + each).toArray(String[]::new);
    var config = new Config().setUsername("worker").setPassword("secret");
    if (mode.equals("balancer")) {
      config.useSingleServer().setTimeout(timeoutMs).setAddress(urls[0]);
    } else if (mode.equals("cluster")) {
      config.useClusterServers().setTimeout(timeoutMs).addNodeAddress(urls);
    } else {
      // A single Redis Sentinel doesn't pass this check either.
      var sentinels = config.useSentinelServers().setCheckSentinelsList(urls.length > 1);
      sentinels.setTimeout(timeoutMs).setMasterName(master).addSentinelAddress(urls);
    }
    var client = Redisson.create(config);
    return key -> {
      var lock = client.getLock(key);
      var startMs = System.currentTimeMillis();
      if (!lock.tryLock()) return false;
      // Redisson resends an acquisition that got no reply, and both can count, as on Redis.
      var mayBeResent = System.currentTimeMillis() - startMs >= REDISSON_RETRY_DELAY_MS_MIN;
      var isHeldTwice = mayBeResent && lock.getHoldCount() > 1;
      lock.unlock();
      if (isHeldTwice) throw new IllegalStateException("one tryLock has counted twice");
      return true;
    };
  }

  private static Predicate<String> lettuce(boolean followsEvents, String[] addresses, String master) {
    var builder = RedisURI.builder().withSentinelMasterId(master);
    for (var address : addresses) {
      var parts = address.split(":");
      builder.withSentinel(parts[0], Integer.parseInt(parts[1]));
    }
    var uri =
        builder.withAuthentication("worker", "secret").withTimeout(Duration.ofSeconds(2)).build();
    var client = RedisClient.create();
    var connection =
        followsEvents ? MasterReplica.connect(client, StringCodec.UTF8, uri) : client.connect(uri);
    var commands = connection.sync();
    return key -> {
      var reply = commands.set(key, "me", SetArgs.Builder.nx().px(60_000));
      commands.del(key);
      return reply != null;
    };
  }
}
