package fencepost;

import static fencepost.Server.SHARED;
import static fencepost.Server.SHORT_TTL;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;

@Isolated("no other virtual thread can run during this test")
class VirtualThreadsTest {
  private volatile boolean isOver;

  @Test
  void jobsThatOccupyAllCarriersCostNoLease() throws Exception {
    var locks = new Locks(SHARED.admin);
    var running = new CountDownLatch(Runtime.getRuntime().availableProcessors());
    try (var lease = locks.acquire(Server.newName(), new LockOptions().ttl(SHORT_TTL))) {
      for (long count = running.getCount(); count > 0; count--) {
        Thread.startVirtualThread(() -> {
          for (running.countDown(); !isOver; ) {
            Thread.onSpinWait();
          }
        });
      }
      running.await();
      assertFalse(lease.awaitLoss(SHORT_TTL));
    } finally {
      isOver = true;
    }
  }
}
