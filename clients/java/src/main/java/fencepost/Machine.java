package fencepost;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.FileInputStream;
import java.io.IOException;
import java.net.InetAddress;

/** Provides this machine's name, and a clock that counts the time in which it was suspended. */
final class Machine {
  private static final boolean IS_LINUX = System.getProperty("os.name").equals("Linux");
  private static final long START_UPTIME_MS = readUptimeMs();
  private static final long START_NS = System.nanoTime();

  /** The start of each owner. */
  static final String PROCESS = readHostname() + ":" + ProcessHandle.current().pid();

  private static volatile long lookedAtMs;
  private static volatile long leadMs; // of the uptime over the monotonic clock

  private Machine() {}

  /** Follows only steps of more than a second, because some containers have no finer uptime. */
  static long nowMs() {
    if (monotonicMs() != lookedAtMs) {
      // The uptime comes first, so that a pause here can't look like a step.
      long newLeadMs = readUptimeMs() - START_UPTIME_MS - monotonicMs();
      if (newLeadMs > leadMs + 1_000) {
        leadMs = newLeadMs;
      }
      lookedAtMs = monotonicMs();
    }
    return monotonicMs() + leadMs;
  }

  private static long monotonicMs() {
    return (System.nanoTime() - START_NS) / 1_000_000;
  }

  /** Uses the wall clock outside Linux. Setting that forward can only end trust early. */
  private static long readUptimeMs() {
    if (!IS_LINUX) {
      return System.currentTimeMillis();
    }
    try {
      return (long) (Double.parseDouble(readWord("/proc/uptime")) * 1_000);
    } catch (IOException | NumberFormatException unreadable) {
      return 0;
    }
  }

  /** Avoids InetAddress on Linux, because it looks the name up, which can stall or fail. */
  private static String readHostname() {
    try {
      return IS_LINUX
          ? readWord("/proc/sys/kernel/hostname")
          : InetAddress.getLocalHost().getHostName();
    } catch (IOException unreadable) {
      return "unknown";
    }
  }

  /** Uses a stream that also works in an interrupted thread. */
  private static String readWord(String path) throws IOException {
    try (var file = new FileInputStream(path)) {
      return new String(file.readNBytes(256), UTF_8).strip().split(" ")[0];
    }
  }
}
