import { limits } from '../../base/limits.ts';
import { runtime, type Timer } from '../runtime.ts';

const pauseMs = 100;

/**
 * The callers that have found a lock taken, but have no place in the server's queue. They take
 * turns asking again, so that thousands of them don't crowd out the client's other requests. The
 * names take turns too, so that a batch of jobs for one lock doesn't delay the callers of others.
 */
export class Pollers {
  /** By the name of the lock. */
  readonly #wakes = new Map<string, Set<() => void>>();
  #timer: Timer | undefined;

  add(name: string, wake: () => void): void {
    this.#wakes.set(name, (this.#wakes.get(name) ?? new Set()).add(wake));
    this.#timer ??= runtime.after(pauseMs, () => this.#tick()).unref();
  }

  delete(name: string, wake: () => void): void {
    const wakes = this.#wakes.get(name);
    if (wakes?.delete(wake) && wakes.size === 0) this.#wakes.delete(name);
  }

  /** Wakes the oldest caller of each name in turn. Also called when a queue has room again. */
  wake(count: number): void {
    let left = count;
    for (const [name, wakes] of this.#wakes) {
      const [wake] = wakes;
      if (left === 0 || wake === undefined) return;
      left -= 1;
      wakes.delete(wake);
      // The name moves to the end, where this loop meets it again.
      this.#wakes.delete(name);
      if (wakes.size > 0) this.#wakes.set(name, wakes);
      wake();
    }
  }

  #tick(): void {
    this.wake(limits.clientPollCountMax);
    this.#timer =
      this.#wakes.size > 0 ? runtime.after(pauseMs, () => this.#tick()).unref() : undefined;
  }
}
