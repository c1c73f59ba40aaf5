import type { Scheduler } from './scheduler.ts';

/** Monotonic clocks start at random values up to this, as if the machines had booted earlier. */
const offsetMsMax = 1_000_000;

/**
 * The clocks of one node: a monotonic clock that may run too fast or too slow, and a wall clock
 * that may jump. They keep running while the node is down or paused, but not while it is suspended.
 */
export class SimClock {
  readonly #scheduler: Scheduler;
  /** The monotonic time at `#sinceMicros`. Since then, the clock has run at `#rate`. */
  #baseMs: number;
  #sinceMicros = 0;
  #rate = 1;
  #stoppedAtMicros: number | undefined;
  #suspendedMicros = 0;
  /** The suspensions that the node may still report. */
  unreportedCount = 0;
  wallOffsetMs = 1_700_000_000_000;

  /** @param offset the initial time, as a fraction of `offsetMsMax` */
  constructor(scheduler: Scheduler, offset: number) {
    this.#scheduler = scheduler;
    this.#baseMs = Math.floor(offset * offsetMsMax);
  }

  get rate(): number {
    return this.#rate;
  }

  /** Sets how many milliseconds the clock advances per real millisecond. */
  setRate(rate: number): void {
    this.#baseMs = this.#exactMs;
    this.#sinceMicros = this.#scheduler.nowMicros;
    this.#rate = rate;
  }

  /** Stops both clocks. */
  suspend(): void {
    this.#baseMs = this.#exactMs;
    this.#stoppedAtMicros = this.#scheduler.nowMicros;
    this.unreportedCount += 1;
  }

  /** @param setsWallClock as after a laptop's sleep, and unlike a paused virtual machine */
  resume(setsWallClock: boolean): void {
    this.#sinceMicros = this.#scheduler.nowMicros;
    const stoppedMicros = this.#sinceMicros - (this.#stoppedAtMicros ?? this.#sinceMicros);
    if (setsWallClock) this.wallOffsetMs += Math.round(stoppedMicros / 1_000);
    this.#suspendedMicros += stoppedMicros;
    this.#stoppedAtMicros = undefined;
  }

  /** The real time without the suspensions. */
  get runningMicros(): number {
    return (this.#stoppedAtMicros ?? this.#scheduler.nowMicros) - this.#suspendedMicros;
  }

  /** The time in whole milliseconds, as the process sees it. */
  get monotonicMs(): number {
    return Math.floor(this.#exactMs);
  }

  get wallMs(): number {
    return this.monotonicMs + this.wallOffsetMs;
  }

  /** Returns how much real time passes while this clock advances by `ms`. */
  microsFor(ms: number): number {
    return Math.round((ms * 1000) / this.#rate);
  }

  get #exactMs(): number {
    if (this.#stoppedAtMicros !== undefined) return this.#baseMs;
    return this.#baseMs + ((this.#scheduler.nowMicros - this.#sinceMicros) * this.#rate) / 1000;
  }
}
