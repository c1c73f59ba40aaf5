package fencepost;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import java.util.Scanner;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cache.CacheManager;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.connection.lettuce.LettuceClientConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.integration.redis.util.RedisLockRegistry;

/**
 * A Spring Boot application. ../page-suite.ts has the protocol. The test appends the page's class
 * to this file, which therefore has its imports too.
 */
@SpringBootApplication
@EnableCaching
public class Application {
  public static void main(String[] args) {
    var replies = System.out;
    System.setOut(System.err);
    try (var beans = SpringApplication.run(Application.class,
        "--spring.data.redis.url=${REDIS_URL}",
        "--spring.main.banner-mode=off",
        "--logging.level.root=error")) {
      var cache = beans.getBean(CacheManager.class).getCache("pages");
      Optional<Runnable> release = Optional.empty();
      for (var requests = new Scanner(System.in); requests.hasNextLine(); ) {
        var call = requests.nextLine().replaceAll("\\W", "");
        switch (call) {
          case "ready" -> {}
          case "store" -> {
            cache.putIfAbsent("greeting", "hello");
            beans.getBean(StringRedisTemplate.class).opsForList().leftPush("mail", "job");
          }
          case "clear" -> cache.invalidate();
          case "lock" -> release = tryLock(beans, args[0]);
          case "unlock" -> release.orElseThrow().run();
          default -> throw new IllegalArgumentException("unknown call " + call);
        }
        replies.println(!call.equals("lock") || release.isPresent());
      }
    }
  }

  /** Returns the function that releases the lock, unless another process holds it. */
  private static Optional<Runnable> tryLock(ApplicationContext beans, String kind) {
    if (kind.equals("registry")) {
      var lock = beans.getBean(RedisLockRegistry.class).obtain("report");
      return lock.tryLock() ? Optional.of(lock::unlock) : Optional.empty();
    }
    var task = new LockConfiguration(Instant.now(), "report", Duration.ofMinutes(5), Duration.ZERO);
    return beans.getBean(LockProvider.class).lock(task).map(lock -> lock::unlock);
  }
}
