import { setImmediate } from 'node:timers';
import { Prng } from '../harness/prng.ts';

/** The virtual time, the random numbers and the trace of one run. */
export class Timeline {
  nowMs = 0;
  readonly prng: Prng;
  /** `key` is undefined for a fault. */
  readonly trace: { readonly key: string | undefined; readonly text: string }[] = [];
  /** The next event is the last one. */
  readonly #events: { readonly atMs: number; readonly action: () => void }[] = [];

  constructor(seed: number) {
    this.prng = new Prng(seed);
  }

  /** Events of the same millisecond run in the order in which they were added. */
  after(ms: number, action: () => void): void {
    const atMs = this.nowMs + ms;
    const at = this.#events.findLastIndex((event) => event.atMs > atMs);
    this.#events.splice(at + 1, 0, { atMs, action });
  }

  every(ms: number, action: () => void): void {
    this.after(ms, () => {
      action();
      this.every(ms, action);
    });
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.after(ms, resolve));
  }

  note(text: string, key?: string): void {
    this.trace.push({ key, text: `${(this.nowMs / 1_000).toFixed(3).padStart(8)} ${text}` });
  }

  /** Drops all events, which ends `runUntil`. */
  stop(): void {
    this.#events.length = 0;
  }

  /** After each event, the clients continue until all of them wait again. */
  async runUntil(endMs: number): Promise<void> {
    for (let event = this.#events.pop(); event && event.atMs <= endMs; event = this.#events.pop()) {
      this.nowMs = event.atMs;
      event.action();
      await new Promise(setImmediate);
    }
  }
}
