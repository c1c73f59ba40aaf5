package fencepost;

import static fencepost.Machine.nowMs;

import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import redis.clients.jedis.args.Rawable;

/** The releases that continue after their leases were closed. Each ends within ten seconds. */
final class SlowReleases {
  private final Map<CompletableFuture<?>, List<Rawable>> pending = new HashMap<>();

  synchronized void add(List<Rawable> keys, CompletableFuture<?> release) {
    if (pending.isEmpty()) {
      // The workers are daemons, so the end of the program would cut off the release.
      Thread.ofPlatform().name("fencepost-releases").daemon(false).start(this::outlast);
    }
    pending.put(release, keys);
    release.thenRun(() -> remove(release));
  }

  /** Delays a last try, which would otherwise find its lock taken by this process's old lease. */
  synchronized void await(List<Rawable> keys) throws InterruptedException {
    long endMs = nowMs() + Sender.OUTAGE_MS;
    for (long leftMs; hasAnyOf(keys) && (leftMs = endMs - nowMs()) > 0; ) {
      wait(leftMs);
    }
  }

  private boolean hasAnyOf(List<Rawable> keys) {
    return pending.values().stream().anyMatch(each -> !Collections.disjoint(each, keys));
  }

  private synchronized void remove(CompletableFuture<?> release) {
    pending.remove(release);
    notifyAll();
  }

  private synchronized void outlast() {
    try {
      while (!pending.isEmpty()) {
        wait();
      }
    } catch (InterruptedException end) {
      // The locks then expire.
    }
  }
}
