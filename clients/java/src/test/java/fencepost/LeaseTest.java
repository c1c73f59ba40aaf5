package fencepost;

import static fencepost.Server.MINUTE;
import static fencepost.Server.ONCE;
import static fencepost.Server.PATIENT;
import static fencepost.Server.SHARED;
import static fencepost.Server.SHORT_TTL;
import static fencepost.Server.eventually;
import static fencepost.Server.start;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

class LeaseTest {
  private final List<LockEvent> events = new CopyOnWriteArrayList<>();
  private final Locks locks = new Locks(SHARED.admin, events::add);
  private final String name = Server.newName();

  @Test
  void closingStopsOtherThreadsOfTheJob() throws Exception {
    var lease = locks.acquire(name);
    var hasSignalled = new AtomicBoolean();
    lease.onLoss(() -> hasSignalled.set(true));
    final var sleeper = start(() -> lease.awaitLoss(LockOptions.FOREVER));
    assertFalse(lease.awaitLoss(Duration.ZERO));
    lease.close();
    assertTrue(sleeper.get());
    assertThrows(LockException.Lost.class, lease::check);
    assertFalse(hasSignalled.get());
    assertEquals("WAIT ACQUIRE RELEASE", stages());
  }

  @Test
  void lossReachesTheJobAndTheHookOnce() throws Exception {
    var lease = locks.acquire(name, ONCE.ttl(SHORT_TTL));
    var signal = new CountDownLatch(1);
    lease.onLoss(signal::countDown);
    eventually(() -> stages().contains("EXTEND"));
    SHARED.call("KFORCE", name);
    signal.await();
    var loss = assertThrows(LockException.Lost.class, () -> {
      try (lease) {
        lease.check();
      }
    });
    assertTrue(loss.getMessage().contains("released by force"), loss.getMessage());
    assertTrue(stages().matches("WAIT ACQUIRE (EXTEND )+LOSE RELEASE"), stages());
  }

  @Test
  void lossAtTheReleaseOutranksTheJobsException() {
    var loss = assertThrows(LockException.Lost.class, () -> locks.acquire(name).run(_ -> {
      SHARED.call("KFORCE", name);
      throw new IOException();
    }));
    assertInstanceOf(IOException.class, loss.getSuppressed()[0]);
    assertEquals("WAIT ACQUIRE LOSE RELEASE", stages());
  }

  @Test
  void interruptedThreadReleasesAndStaysInterrupted() throws Exception {
    var lease = locks.acquire(name, ONCE);
    Thread.currentThread().interrupt();
    lease.close();
    locks.close();
    assertTrue(Thread.interrupted());
    assertFalse(SHARED.admin.exists(name));
  }

  @Test
  void everyWaitHasOneEnd() throws Exception {
    SHARED.call("KLOCK", name, "rival", 600_000);
    assertThrows(LockException.Taken.class, () -> locks.acquire(name));
    Thread.currentThread().interrupt();
    assertThrows(InterruptedException.class, () -> locks.acquire(name, PATIENT));
    final var waiter = start(() -> assertThrows(LockException.Closed.class,
        () -> locks.acquire(name, ONCE.waitFor(LockOptions.FOREVER))));
    SHARED.awaitWaiters(name, 1);
    locks.close();
    assertEquals(List.of(), SHARED.call("KWAITERS", name));
    assertEquals(waiter.get(), events.getLast().error());
    assertEquals("WAIT FAIL WAIT FAIL WAIT FAIL", stages());
  }

  @Test
  void hookThatFailsOrBlocksCostsNoLease() throws Exception {
    var gate = new Semaphore(0);
    var hooked = new Locks(SHARED.admin, event -> {
      switch (event.stage()) {
        case ACQUIRE -> throw new AssertionError("this hook fails on purpose");
        case EXTEND -> gate.acquireUninterruptibly();
        default -> {}
      }
    });
    try (var lease = hooked.acquire(name, ONCE.ttl(SHORT_TTL))) {
      assertFalse(lease.awaitLoss(SHORT_TTL.multipliedBy(2)));
      assertTrue(gate.hasQueuedThreads());
      gate.release(100);
    }
  }

  @Test
  void leaseOfDeadThreadEndsAtItsMaxHold() throws Exception {
    var options = ONCE.ttl(SHORT_TTL).maxHold(Duration.ofMillis(500));
    var abandoned = start(() -> locks.acquire(name, options)).get();
    try (var next = locks.acquire(name, PATIENT)) {
      assertTrue(abandoned.isLost());
      assertTrue(next.token() > abandoned.token());
    }
  }

  @Test
  void followerSeesEachLeader() throws Exception {
    var seen = new LinkedBlockingQueue<Optional<Holder>>();
    final var follower = start(() -> {
      locks.follow(name, seen::add);
      return "ended";
    });
    assertEquals(Optional.empty(), seen.take());
    var value = "a):value(ü\n";
    try (var leader = locks.elect(name, value, new LockOptions().label("trace"))) {
      var holder = seen.take().orElseThrow();
      assertEquals(new Holder(leader.owner(), leader.token()), holder);
      assertEquals(Optional.of(value), holder.value());
      assertTrue(SHARED.admin.pttl(name) <= 10_000);
    }
    assertEquals(Optional.empty(), seen.take());
    assertTrue(locks.elect(name, "").run(Lease::owner).contains(":election-candidate:"));
    locks.close();
    assertEquals("ended", follower.get());
  }

  @Test
  void badArgumentsFailBeforeTheWait() {
    List<Executable> calls = List.of(
        () -> locks.acquire(""),
        () -> locks.acquireAll(List.of(), ONCE),
        () -> locks.acquireAll(List.of(name, name), ONCE),
        () -> locks.acquireAll(List.of(name, "other"), ONCE.shared()),
        () -> locks.elect(name, "", ONCE.limit(2)),
        () -> ONCE.ttl(Duration.ofMillis(99)),
        () -> ONCE.waitFor(MINUTE.negated()),
        () -> ONCE.maxHold(Duration.ZERO),
        () -> ONCE.limit(0),
        () -> ONCE.shared().limit(2));
    calls.forEach(call -> assertThrows(IllegalArgumentException.class, call));
    assertEquals("", stages());
  }

  private String stages() {
    return events.stream().map(event -> event.stage().name()).collect(Collectors.joining(" "));
  }
}
