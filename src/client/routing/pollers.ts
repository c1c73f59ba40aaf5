const pauseMs = 100;

const wakeCountMax = 200;

/**
 * The callers that have found a lock taken, but have no place in the server's queue. They take
 * turns asking again, so that thousands of them don't crowd out the client's other requests.
 */
export class Pollers {
  readonly #wakes = new Set<() => void>();
  #timer: NodeJS.Timeout | undefined;

  add(wake: () => void): void {
    this.#wakes.add(wake);
    this.#timer ??= setInterval(() => this.#tick(), pauseMs).unref();
  }

  delete(wake: () => void): void {
    this.#wakes.delete(wake);
  }

  /** Wakes those that have waited longest. Also called when places in the queue become free. */
  wake(count: number): void {
    let left = count;
    for (const wake of this.#wakes) {
      if (left === 0) return;
      left -= 1;
      this.#wakes.delete(wake);
      wake();
    }
  }

  #tick(): void {
    if (this.#wakes.size > 0) return this.wake(wakeCountMax);
    clearInterval(this.#timer);
    this.#timer = undefined;
  }
}
