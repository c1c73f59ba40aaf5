package fencepost;

import java.time.Clock;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneOffset;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;

/**
 * ShedLock with its provider for Spring. Without `safeUpdate`, it would also extend and release
 * locks that it has lost.
 */
final class ShedLockSession implements LockSession {
  private final LettuceConnectionFactory connections;
  private final ExtensibleLockProvider provider;
  private final Duration lockAtLeastFor;

  static ShedLockSession withSafeUpdate(LettuceConnectionFactory connections) {
    // ShedLock derives the time to live from two readings of the clock. With a running clock, the
    // recorded value would vary by some milliseconds.
    ClockProvider.setClock(Clock.fixed(Instant.EPOCH, ZoneOffset.UTC));
    var provider = new RedisLockProvider.Builder(connections).safeUpdate(true).build();
    return new ShedLockSession(connections, provider, Duration.ZERO);
  }

  static ShedLockSession withDefaults(LettuceConnectionFactory connections, Duration atLeastFor) {
    return new ShedLockSession(connections, new RedisLockProvider(connections), atLeastFor);
  }

  private ShedLockSession(
      LettuceConnectionFactory connections, ExtensibleLockProvider provider, Duration atLeastFor) {
    this.connections = connections;
    this.provider = provider;
    lockAtLeastFor = atLeastFor;
  }

  @Override
  public HeldLock acquire(String name, long ttlMs, long waitMs) throws InterruptedException {
    return LockSession.poll(waitMs, () -> {
      var ttl = Duration.ofMillis(ttlMs);
      var configuration = new LockConfiguration(ClockProvider.now(), name, ttl, lockAtLeastFor);
      return provider.lock(configuration).map(Held::new).orElse(null);
    });
  }

  private static final class Held implements HeldLock {
    private SimpleLock lock;

    Held(SimpleLock lock) {
      this.lock = lock;
    }

    @Override
    public boolean extend(long ttlMs) {
      // Each extension returns a new object, and invalidates the old one even if it is refused.
      var extended = lock.extend(Duration.ofMillis(ttlMs), Duration.ZERO);
      extended.ifPresent(next -> lock = next);
      return extended.isPresent();
    }

    @Override
    public Boolean release() {
      try {
        lock.unlock();
        return null;
      } catch (IllegalStateException invalidated) {
        return false;
      }
    }
  }

  @Override
  public void close() {
    connections.destroy();
  }
}
