package fencepost;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;

/**
 * Runs background work. The threads aren't virtual, because jobs that compute in virtual threads
 * would starve the extensions. They are daemons, and end when they have been idle for two seconds.
 */
final class Threads implements Executor {
  private final ScheduledThreadPoolExecutor timer =
      new ScheduledThreadPoolExecutor(1, named("fencepost-timer"));
  private final Executor workers = new ThreadPoolExecutor(
      0, Integer.MAX_VALUE, 2, SECONDS, new SynchronousQueue<>(), named("fencepost-worker"));

  Threads() {
    timer.setRemoveOnCancelPolicy(true);
    timer.setKeepAliveTime(2, SECONDS);
    timer.allowCoreThreadTimeOut(true);
  }

  /** Runs a task that may block. */
  @Override
  public void execute(Runnable task) {
    workers.execute(task);
  }

  /** Runs a task that never blocks. */
  Future<?> schedule(long delayMs, Runnable task) {
    return timer.schedule(task, delayMs, MILLISECONDS);
  }

  private static ThreadFactory named(String name) {
    return Thread.ofPlatform().name(name).daemon().inheritInheritableThreadLocals(false).factory();
  }
}
