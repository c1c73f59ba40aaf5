import fencepost.Locks;
import java.net.URI;
import java.time.Duration;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.SslOptions;
import redis.clients.jedis.util.JedisURIHelper;

/**
 * Runs a long job under a lock. Start `fencepost dev`, and then `mvn -q compile exec:java`. To see
 * the reaction to a loss, suspend the program with Ctrl-Z for five seconds.
 */
public class Report {
  void main() throws InterruptedException {
    // One node or a load balancer needs no further options. The URL can include TLS and a login,
    // as in rediss://app:password@host:7379.
    var url = URI.create(System.getenv().getOrDefault("FENCEPOST_URL", "redis://127.0.0.1:7379"));
    var config = DefaultJedisClientConfig.builder()
        .sslOptions(url.getScheme().equals("rediss") ? SslOptions.builder().build() : null)
        .user(JedisURIHelper.getUser(url))
        .password(JedisURIHelper.getPassword(url))
        .database(JedisURIHelper.getDBIndex(url))
        .build();

    // The lease is short so that you can watch the job outlast it. Use 30 seconds in production.
    try (var locks = new Locks(JedisURIHelper.getHostAndPort(url), config);
        var lease = locks.hold("app:report", Duration.ofSeconds(3), Duration.ofMinutes(1))) {
      writeReport(lease);
    }
  }

  void writeReport(Locks.Lease lease) throws InterruptedException {
    for (int page = 1; page <= 5; page++) {
      if (lease.isLost()) {
        IO.println("stopping before page " + page);
        return; // Closing the lease throws Locks.LostException.
      }
      // Pass the token with each write, so that your database can reject a former holder.
      IO.println("writing page " + page + " with token " + lease.token());
      Thread.sleep(1_000);
    }
  }
}
