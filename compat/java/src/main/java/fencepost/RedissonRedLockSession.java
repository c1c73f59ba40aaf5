package fencepost;

import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.redisson.Redisson;
import org.redisson.RedissonRedLock;
import org.redisson.api.RLock;
import org.redisson.api.RScript;
import org.redisson.api.RedissonClient;
import org.redisson.client.codec.StringCodec;
import org.redisson.config.Config;

/** RedissonRedLock with a lease time, and with a client and a database for each address. */
final class RedissonRedLockSession implements LockSession {
  /**
   * Each client has its own ID, so the copies have different owners, and `KGET … DATABASES` finds
   * no majority. This script applies the same rule to pairs of a database and an owner.
   */
  private static final String TOKEN_SCRIPT = """
      local tokens = {}
      for at = 1, #ARGV, 2 do
        redis.call('SELECT', ARGV[at])
        if redis.call('HEXISTS', KEYS[1], ARGV[at + 1]) == 1 then
          table.insert(tokens, redis.call('KGET', KEYS[1])[4])
        end
      end
      table.sort(tokens)
      return tokens[math.floor(#ARGV / 4) + 1]""";

  private record Server(RedissonClient client, int db) {}

  private final List<Server> servers;

  RedissonRedLockSession(List<Endpoint> endpoints) {
    servers = endpoints.stream().map(each -> new Server(connect(each), each.db())).toList();
  }

  @Override
  @SuppressWarnings("deprecation")
  public HeldLock acquire(String name, long ttlMs, long waitMs) throws InterruptedException {
    var copies = servers.stream().map(server -> server.client.getLock(name));
    var lock = new RedissonRedLock(copies.toArray(RLock[]::new));
    if (!lock.tryLock(waitMs == 0 ? -1 : waitMs, ttlMs, TimeUnit.MILLISECONDS)) return null;
    var threadId = Thread.currentThread().getId();
    return new HeldLock() {
      @Override
      public boolean extend(long newTtlMs) {
        throw new UnsupportedOperationException("the caller can't extend this lock");
      }

      @Override
      public Boolean release() {
        lock.unlock();
        return null;
      }

      @Override
      public Long token() {
        return readToken(name, threadId);
      }
    };
  }

  @Override
  public void close() {
    for (var server : servers) server.client.shutdown();
  }

  /** Without retries, so that a missing node doesn't delay the others. */
  private static RedissonClient connect(Endpoint endpoint) {
    var config = new Config().setThreads(2).setNettyThreads(2);
    var server = config.useSingleServer()
        .setAddress("redis://" + endpoint.host() + ":" + endpoint.port())
        .setDatabase(endpoint.db())
        .setConnectionMinimumIdleSize(1)
        .setRetryAttempts(0);
    if (endpoint.timeoutMs() > 0) server.setTimeout(endpoint.timeoutMs());
    return Redisson.create(config);
  }

  private Long readToken(String name, long threadId) {
    var pairs = servers.stream()
        .flatMap(server -> Stream.of("" + server.db, server.client.getId() + ":" + threadId))
        .toArray();
    return servers.get(0).client.getScript(StringCodec.INSTANCE)
        .eval(RScript.Mode.READ_WRITE, TOKEN_SCRIPT, RScript.ReturnType.LONG, List.of(name), pairs);
  }
}
