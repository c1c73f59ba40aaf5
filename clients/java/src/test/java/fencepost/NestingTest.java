package fencepost;

import static fencepost.Server.ONCE;
import static fencepost.Server.PATIENT;
import static fencepost.Server.SHARED;
import static fencepost.Server.start;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;

class NestingTest {
  private final Locks locks = new Locks(SHARED.admin);
  private final String name = Server.newName();

  @Test
  void threadThatWouldWaitForItselfFailsAtOnce() throws Exception {
    for (var outer : List.of(ONCE, ONCE.shared(), ONCE.limit(2))) {
      try (var lease = locks.acquire(name, outer)) {
        assertThrows(LockException.Nested.class, () -> locks.acquire(name, PATIENT));
        assertThrows(LockException.Nested.class,
            () -> locks.acquireAll(List.of(name + "2", name), PATIENT.reentrant()));
        assertFalse(lease.isLost());
      }
    }
  }

  @Test
  void secondReadLockAndFreePermitWork() throws Exception {
    try (var _ = locks.acquire(name, ONCE.shared());
        var _ = locks.acquire(name, ONCE.shared())) {
      assertEquals(2, locks.holders(name).size());
      assertThrows(LockException.Nested.class, () -> locks.acquire(name, PATIENT.reentrant()));
    }
    try (var _ = locks.acquire(name, ONCE.limit(2));
        var _ = locks.acquire(name, ONCE.limit(2))) {
      assertThrows(LockException.Nested.class, () -> locks.acquire(name, PATIENT.limit(2)));
    }
  }

  @Test
  void lastReentrantHolderReleases() throws Exception {
    var outer = locks.acquireAll(List.of(name + "2", name), ONCE);
    var inner = outer.run(_ -> locks.acquire(name, ONCE.shared().reentrant()));
    assertEquals(List.of(outer.tokens().get(1)), inner.tokens());
    outer.close();
    assertTrue(outer.isLost());
    assertFalse(inner.isLost());
    assertEquals(inner.owner(), SHARED.admin.get(name));
    inner.close();
    assertEquals(0, SHARED.admin.exists(name, name + "2"));
  }

  @Test
  void otherThreadNeverJoins() throws Exception {
    locks.acquire(name, ONCE).run(_ -> start(() -> assertThrows(LockException.Taken.class,
        () -> locks.acquire(name, ONCE.reentrant()))).get());
  }

  @Test
  void leaseThatMayHaveBeenPassedOnIsJoinedOnlyByItsJob() throws Exception {
    var lease = locks.acquire(name, ONCE.reentrant());
    assertThrows(LockException.Nested.class, () -> locks.acquire(name, ONCE.reentrant()));
    var began = new CountDownLatch(1);
    var job = start(() -> lease.run(_ -> {
      began.countDown();
      SHARED.awaitWaiters(name, 1);
      return locks.acquire(name, ONCE.reentrant()).run(Lease::token);
    }));
    began.await();
    assertTrue(locks.acquire(name, PATIENT.reentrant()).run(Lease::token) > lease.token());
    assertEquals(lease.token(), job.get());
  }

  @Test
  void lostLeaseIsNotJoined() throws Exception {
    var lost = locks.acquire(name, ONCE.maxHold(Duration.ofMillis(1)));
    assertTrue(lost.awaitLoss(Server.MINUTE));
    assertThrows(LockException.Taken.class, () -> locks.acquire(name, ONCE.reentrant()));
    assertThrows(LockException.Lost.class, lost::close);
  }

  @Test
  void detachedLeaseBelongsToNoThread() throws Exception {
    var lease = locks.acquire(name, ONCE).detach();
    assertThrows(LockException.Taken.class, () -> locks.acquire(name, ONCE.reentrant()));
    var job = start(() -> lease.run(held -> {
      SHARED.awaitWaiters(name, 1);
      return held.token();
    }));
    assertTrue(locks.acquire(name, PATIENT).run(Lease::token) > job.get());
  }
}
