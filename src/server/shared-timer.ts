/** The callbacks of one interval, and their timer. */
interface Group {
  readonly callbacks: Set<() => void>;
  readonly timer: NodeJS.Timeout;
}

const groups = new Map<number, Group>();

/**
 * Like `setInterval`, but all callbacks with the same interval share one timer, because waking an
 * idle process costs more than their work. So the first call may come early. The timer doesn't keep
 * the process alive.
 *
 * @returns a function that ends the calls
 */
export function repeatEvery(intervalMs: number, callback: () => void): () => void {
  const { callbacks, timer } = groups.get(intervalMs) ?? addGroup(intervalMs);
  callbacks.add(callback);
  return () => {
    if (!callbacks.delete(callback) || callbacks.size > 0) return;
    clearInterval(timer);
    groups.delete(intervalMs);
  };
}

function addGroup(intervalMs: number): Group {
  const callbacks = new Set<() => void>();
  const timer = setInterval(() => {
    for (const callback of callbacks) callback();
  }, intervalMs).unref();
  const group = { callbacks, timer };
  groups.set(intervalMs, group);
  return group;
}
