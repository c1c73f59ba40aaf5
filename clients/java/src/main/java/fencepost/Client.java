package fencepost;

import java.io.FileNotFoundException;
import java.net.SocketTimeoutException;
import java.security.GeneralSecurityException;
import java.util.Collections;
import java.util.List;
import java.util.NoSuchElementException;
import java.util.Objects;
import java.util.Optional;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.Connection;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.Response;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.args.Rawable;
import redis.clients.jedis.exceptions.JedisDataException;
import redis.clients.jedis.exceptions.JedisValidationException;
import redis.clients.jedis.executors.DefaultCommandExecutor;
import redis.clients.jedis.params.LPosParams;
import redis.clients.jedis.util.Pool;
import redis.clients.jedis.util.SafeEncoder;

/** Knows the keys, pools, pipelines and errors of the application's Jedis client. */
record Client(UnifiedJedis jedis) {
  /** A recovery period refuses a wait only at its end, so that TRYAGAIN is permanent. */
  private static final Pattern TEMPORARY_REPLY = Pattern.compile(
      "(CLUSTERDOWN|LOADING|UNCERTAIN|LATE|MOVED|ASK|ERR max number of clients)\\b"
          + "|TRYAGAIN (?!the server has recovered)");

  /** Java and Jedis have no types for these failures of TLS. */
  private static final Pattern REFUSED_CERTIFICATE =
      Pattern.compile("Received fatal alert|failed ssl/tls hostname verification");

  static CommandArguments command(String name) {
    var bytes = SafeEncoder.encode(name);
    return new CommandArguments(() -> bytes);
  }

  /**
   * Returns the name with the client's key prefix. Jedis prefixes only the commands that it knows,
   * so this lets it build one, and stops it before it is sent. {@code EVAL "return KEYS[1]"} shows
   * the same key, but a user who may only lock can't run that.
   */
  Rawable keyOf(String name) {
    try {
      jedis.lpos(name, "", new LPosParams() {
        @Override
        public void addParams(CommandArguments arguments) {
          throw new Built(arguments.get(1));
        }
      });
    } catch (Built built) {
      return built.key;
    }
    throw new IllegalArgumentException("the client hides its key prefix; pass Jedis' own client");
  }

  /**
   * Returns whether commands may share a pipeline. A cluster's pipeline waits for its slowest node,
   * and an unknown client may choose a node for each command too.
   */
  boolean canPipeline() {
    return hasPlainExecutor() && !(jedis instanceof RedisClusterClient) && !pools().isEmpty();
  }

  /**
   * A pipeline bypasses the client's executor, and a custom one may prefix keys or choose the
   * database. Jedis has no getter for this protected field.
   */
  private boolean hasPlainExecutor() {
    try {
      var field = UnifiedJedis.class.getDeclaredField("executor");
      var executor = field.trySetAccessible() ? field.get(jedis) : null;
      return executor != null && executor.getClass() == DefaultCommandExecutor.class;
    } catch (ReflectiveOperationException unknownVersion) {
      return false;
    }
  }

  /** Returns each command's reply, or the Throwable with which it has failed. */
  List<Object> execute(List<CommandArguments> commands) {
    try {
      if (commands.size() == 1) {
        return Collections.singletonList(jedis.executeCommand(commands.getFirst()));
      }
      List<Response<Object>> responses;
      try (var pipeline = jedis.pipelined()) {
        responses = commands.stream().map(pipeline::sendCommand).toList();
      }
      return responses.stream().map(Client::resultOf).toList();
    } catch (RuntimeException | Error failure) {
      return Collections.nCopies(commands.size(), failure);
    }
  }

  /** Returns the pool of each node, or none if the client doesn't show them. */
  List<Pool<Connection>> pools() {
    try {
      return switch (jedis) {
        case RedisClient client -> List.of(client.getPool());
        case RedisClusterClient client -> List.copyOf(client.getClusterNodes().values());
        case RedisSentinelClient client ->
            List.copyOf(client.getPrimaryNodesConnectionMap().values());
        default -> List.of();
      };
    } catch (ClassCastException customProvider) {
      return List.of();
    }
  }

  /** Returns how many connections the client opens to one node at most. Jedis' default is 8. */
  int poolSize() {
    int size = pools().stream().mapToInt(Pool::getMaxTotal).min().orElse(8);
    return size < 0 ? Integer.MAX_VALUE : size;
  }

  /** Returns how many connections are open, as far as the client shows that. */
  int connectionCount() {
    var pools = pools();
    return pools.isEmpty()
        ? Integer.MAX_VALUE
        : pools.stream().mapToInt(pool -> pool.getNumActive() + pool.getNumIdle()).sum();
  }

  /** Returns the cause that another copy would meet too, even through another node. */
  static Optional<Throwable> findPermanent(Throwable failure) {
    return causesOf(failure).filter(Client::isPermanent).findFirst();
  }

  /** Names the last failure, which may be null, and the setting that may be at fault. */
  String explain(Throwable failure) {
    var causes = causesOf(failure).toList();
    if (causes.stream().anyMatch(NoSuchElementException.class::isInstance)
        || pools().stream().anyMatch(pool -> pool.getNumWaiters() > 0)) {
      return "the client's pool has no free connection; raise its maxTotal if other commands fill "
          + "it, and keep timeoutMillis at 2000, so that commands to a silent node don't fill it";
    }
    if (causes.isEmpty() || causes.stream().anyMatch(SocketTimeoutException.class::isInstance)) {
      return "the node is silent; to leave a frozen node in time, keep the client's timeoutMillis "
          + "at 2000";
    }
    return String.join(": ",
        causes.stream().map(Throwable::getMessage).filter(Objects::nonNull).distinct().toList());
  }

  private static Object resultOf(Response<Object> response) {
    try {
      return response.get();
    } catch (JedisDataException errorReply) {
      return errorReply;
    }
  }

  private static boolean isPermanent(Throwable cause) {
    var text = String.valueOf(cause.getMessage());
    if (cause instanceof JedisDataException) {
      return !TEMPORARY_REPLY.matcher(text).lookingAt();
    }
    return cause instanceof GeneralSecurityException
        || cause instanceof FileNotFoundException
        || cause instanceof JedisValidationException
        || cause instanceof LinkageError
        || REFUSED_CERTIFICATE.matcher(text).find();
  }

  /** Includes suppressed failures, which is where Jedis keeps those of single nodes. */
  private static Stream<Throwable> causesOf(Throwable failure) {
    return Stream.iterate(failure, Objects::nonNull, Throwable::getCause)
        .limit(20)
        .flatMap(cause -> Stream.concat(Stream.of(cause), Stream.of(cause.getSuppressed())));
  }

  private static final class Built extends RuntimeException {
    private static final long serialVersionUID = 1;
    private final transient Rawable key;

    Built(Rawable key) {
      super(null, null, false, false);
      this.key = key;
    }
  }
}
