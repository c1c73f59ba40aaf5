package bench;

import com.sun.management.OperatingSystemMXBean;
import fencepost.LockOptions;
import fencepost.Locks;
import java.lang.management.ManagementFactory;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.stream.Stream;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryOneTime;
import org.redisson.Redisson;
import org.redisson.config.Config;
import redis.clients.jedis.RedisClient;

/**
 * One application of {@code npm run bench -- --java}. Its arguments are a library and a port. Each
 * line of its input is a load, {@code THREADS LOCKS CLIENTS MS}, and the reply is a sample in JSON.
 */
final class Application {
  interface Client {
    void acquireAndRelease(String name) throws Exception;
  }

  private final List<Client> clients = new ArrayList<>();

  void main(String[] args) {
    try {
      for (String line; (line = IO.readln()) != null; ) {
        var words = Stream.of(line.split(" ")).map(Integer::parseInt).toList();
        while (clients.size() < words.get(2)) {
          clients.add(open(args[0], Integer.parseInt(args[1])));
        }
        IO.println(measure(words.get(0), words.get(1), words.get(2), words.get(3)));
      }
    } catch (Exception failure) {
      failure.printStackTrace();
    }
    // The libraries' threads would keep the process alive.
    System.exit(0);
  }

  private static Client open(String library, int port) throws InterruptedException {
    return switch (library) {
      case "package" -> openPackage(port);
      case "Curator" -> openCurator(port);
      case "Redisson" -> openRedisson(port);
      default -> throw new IllegalArgumentException("unknown library " + library);
    };
  }

  private static Client openPackage(int port) {
    var locks = new Locks(RedisClient.create("127.0.0.1", port));
    var options = new LockOptions().waitFor(Duration.ofMinutes(1));
    return name -> locks.acquire(name, options).close();
  }

  private static Client openCurator(int port) throws InterruptedException {
    var curator = CuratorFrameworkFactory.builder().connectString("127.0.0.1:" + port)
        .ensembleTracker(false).retryPolicy(new RetryOneTime(100)).build();
    curator.start();
    curator.blockUntilConnected();
    return name -> {
      var mutex = new InterProcessMutex(curator, "/" + name);
      mutex.acquire();
      mutex.release();
    };
  }

  private static Client openRedisson(int port) {
    var config = new Config();
    config.useSingleServer().setAddress("redis://127.0.0.1:" + port);
    var redisson = Redisson.create(config);
    return name -> {
      var lock = redisson.getLock(name);
      lock.lock();
      lock.unlock();
    };
  }

  private String measure(int threadCount, int lockCount, int clientCount, int ms) throws Exception {
    var system = ManagementFactory.getPlatformMXBean(OperatingSystemMXBean.class);
    var compiler = ManagementFactory.getCompilationMXBean();
    final long cpuNs = system.getProcessCpuTime();
    final long compilingMs = compiler.getTotalCompilationTime();
    long beganNs = System.nanoTime();
    var callers = new ArrayList<Callable<Long>>();
    for (int thread = 0; thread < threadCount; thread++) {
      var client = clients.get(thread % clientCount);
      var name = "bench-" + ProcessHandle.current().pid() + "-" + thread % lockCount;
      callers.add(() -> repeat(client, name, beganNs + ms * 1_000_000L));
    }
    long count = 0;
    try (var threads = Executors.newFixedThreadPool(threadCount)) {
      for (var result : threads.invokeAll(callers)) {
        count += result.get();
      }
    }
    double elapsedMs = (System.nanoTime() - beganNs) / 1e6;
    return "{\"perSecond\":%s,\"cpuMicros\":%s,\"compilerCores\":%s}".formatted(
        count * 1e3 / elapsedMs,
        (system.getProcessCpuTime() - cpuNs) / 1e3 / count,
        (compiler.getTotalCompilationTime() - compilingMs) / elapsedMs);
  }

  private static long repeat(Client client, String name, long endNs) throws Exception {
    long count = 0;
    do {
      client.acquireAndRelease(name);
      count++;
    } while (System.nanoTime() - endNs < 0);
    return count;
  }
}
