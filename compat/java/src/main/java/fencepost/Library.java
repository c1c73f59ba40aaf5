package fencepost;

import io.lettuce.core.RedisURI;
import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.ClusterTopologyRefreshOptions;
import java.time.Duration;
import java.util.List;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.integration.redis.util.RedisLockRegistry.RedisLockType;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;

/** The libraries that the driver can open sessions with. */
enum Library {
  JEDIS {
    LockSession open(String host, int port, String clientName) {
      return new JedisSession(RedisClient.create(host, port));
    }
  },
  JEDIS_CLUSTER {
    LockSession open(String host, int port, String clientName) {
      return new JedisSession(RedisClusterClient.create(new HostAndPort(host, port)));
    }
  },
  LETTUCE {
    LockSession open(String host, int port, String clientName) {
      var client = io.lettuce.core.RedisClient.create(RedisURI.create(host, port));
      return new LettuceSession(client, client.connect().sync());
    }
  },
  LETTUCE_CLUSTER {
    LockSession open(String host, int port, String clientName) {
      var uri = RedisURI.builder().withHost(host).withPort(port).withTimeout(TIMEOUT).build();
      var client = io.lettuce.core.cluster.RedisClusterClient.create(uri);
      // By default, Lettuce keeps its first slot map.
      var refresh = ClusterTopologyRefreshOptions.builder()
          .enablePeriodicRefresh(REFRESH)
          .enableAllAdaptiveRefreshTriggers()
          .build();
      client.setOptions(ClusterClientOptions.builder().topologyRefreshOptions(refresh).build());
      return new LettuceSession(client, client.connect().sync());
    }
  },
  SPRING_SPIN_LOCK {
    LockSession open(String host, int port, String clientName) {
      return new SpringSession(connect(host, port, clientName), RedisLockType.SPIN_LOCK);
    }
  },
  SPRING_PUB_SUB_LOCK {
    LockSession open(String host, int port, String clientName) {
      return new SpringSession(connect(host, port, clientName), RedisLockType.PUB_SUB_LOCK);
    }
  },
  REDISSON_LOCK {
    LockSession open(String host, int port, String clientName) {
      return RedissonSession.open(host, port, clientName, RedissonSession.Kind.WATCHDOG);
    }
  },
  REDISSON_SEMAPHORE {
    LockSession open(String host, int port, String clientName) {
      return RedissonSession.open(host, port, clientName, RedissonSession.Kind.SEMAPHORE);
    }
  },
  REDISSON_LEASE_TIME {
    LockSession open(String host, int port, String clientName) {
      return RedissonSession.open(host, port, clientName, RedissonSession.Kind.LEASE_TIME);
    }

    @Override
    LockSession openList(List<LockSession.Endpoint> servers) {
      return new RedissonRedLockSession(servers);
    }
  },
  REDISSON_CLUSTER {
    LockSession open(String host, int port, String clientName) {
      return RedissonSession.openCluster(host, port, RedissonSession.Kind.LEASE_TIME);
    }
  },
  REDISSON_DEFAULTS {
    LockSession open(String host, int port, String clientName) {
      return RedissonWorkerSession.withDefaults(host, port);
    }
  },
  REDISSON_LONG_TIMEOUT {
    LockSession open(String host, int port, String clientName) {
      return RedissonWorkerSession.open(host, port, RedissonWorkerSession.Kind.LOCK);
    }
  },
  REDISSON_FAIR {
    LockSession open(String host, int port, String clientName) {
      return RedissonWorkerSession.open(host, port, RedissonWorkerSession.Kind.FAIR);
    }
  },
  REDISSON_READ_WRITE {
    LockSession open(String host, int port, String clientName) {
      return RedissonWorkerSession.open(host, port, RedissonWorkerSession.Kind.READ_WRITE);
    }
  },
  REDISSON_PERMIT {
    LockSession open(String host, int port, String clientName) {
      return RedissonWorkerSession.open(host, port, RedissonWorkerSession.Kind.PERMIT);
    }
  },
  REDISSON_EXPIRABLE_PERMIT {
    LockSession open(String host, int port, String clientName) {
      return RedissonWorkerSession.open(host, port, RedissonWorkerSession.Kind.EXPIRABLE_PERMIT);
    }
  },
  SHEDLOCK {
    LockSession open(String host, int port, String clientName) {
      return ShedLockSession.withSafeUpdate(connect(host, port, clientName));
    }
  },
  SHEDLOCK_DEFAULTS {
    LockSession open(String host, int port, String clientName) {
      return ShedLockSession.withDefaults(connect(host, port, clientName), Duration.ZERO);
    }
  },
  SHEDLOCK_AT_LEAST {
    LockSession open(String host, int port, String clientName) {
      return ShedLockSession.withDefaults(connect(host, port, clientName), Duration.ofSeconds(1));
    }
  };

  private static final Duration REFRESH = Duration.ofSeconds(1);
  private static final Duration TIMEOUT = Duration.ofSeconds(5);

  /** Opens a connection or a pool, as an application would. */
  abstract LockSession open(String host, int port, String clientName);

  /** Connects to each server of a Redlock list. */
  LockSession openList(List<LockSession.Endpoint> servers) {
    throw new UnsupportedOperationException(this + " takes only one address");
  }

  private static LettuceConnectionFactory connect(String host, int port, String clientName) {
    var connections = new LettuceConnectionFactory(host, port);
    if (clientName != null) connections.setClientName(clientName);
    connections.afterPropertiesSet();
    connections.start();
    return connections;
  }
}
