import { openSync, readSync } from 'node:fs';
import { performance } from 'node:perf_hooks';

/**
 * The system's wall clock at a higher resolution than 1 ms: the monotonic clock plus an offset. The
 * offset changes only when a comparison of the two clocks proves it wrong. So it converges, and a
 * process pause between two reads doesn't distort it.
 */
export class WallClock {
  #offsetMs = Number.POSITIVE_INFINITY;

  /** Microseconds since 1970. */
  micros(): number {
    const offsetMs = this.followOffset();
    return Math.floor((performance.now() + offsetMs) * 1000);
  }

  /**
   * Returns the offset of the wall clock from the monotonic clock in ms, possibly slightly too
   * high.
   */
  followOffset(): number {
    const beforeMs = performance.now();
    const wallMs = Date.now();
    const afterMs = performance.now();
    this.#offsetMs = Math.max(this.#offsetMs, wallMs - afterMs);
    this.#offsetMs = Math.min(this.#offsetMs, wallMs + 1 - beforeMs);
    return this.#offsetMs;
  }
}

/**
 * The clocks of one process, read once per turn.
 *
 * The monotonic clock drives leases. It counts whole ms; see `LogClock`.
 *
 * The wall clock is the monotonic clock plus an integer offset, which changes only when the clocks
 * have drifted apart. So EXPIRETIME returns the same value on every call, and a jump of the wall
 * clock doesn't change when a lease expires. It is never behind the wall clock of a client on this
 * machine: otherwise PTTL after PXAT could exceed the time that the client asked for.
 */
export class LoopClock {
  readonly #wallClock = new WallClock();
  #micros: number;
  #monotonicMs: number;
  #wallOffsetMs = 0;

  constructor() {
    const nowMs = performance.now();
    this.#micros = nowMs * 1000;
    this.#monotonicMs = Math.floor(nowMs);
    this.followWallClock();
  }

  /** The monotonic time in microseconds, as of the last `update`. */
  get micros(): number {
    return this.#micros;
  }

  /** The monotonic time in whole milliseconds, as of the last `update`. */
  get monotonicMs(): number {
    return this.#monotonicMs;
  }

  /** Milliseconds since 1970, as of the last `update`. */
  get wallMs(): number {
    return this.#monotonicMs + this.#wallOffsetMs;
  }

  /** Reads the clock. */
  update(): void {
    const nowMs = performance.now();
    this.#micros = nowMs * 1000;
    this.#monotonicMs = Math.floor(nowMs);
  }

  peekMicros(): number {
    return performance.now() * 1000;
  }

  /**
   * Updates the offset if the system's wall clock has changed. Calling it occasionally is enough.
   */
  followWallClock(): void {
    const offsetMs = this.#wallClock.followOffset();
    const aheadMs = this.#wallOffsetMs - offsetMs;
    if (aheadMs < 0 || aheadMs > wallAheadMsMax) this.#wallOffsetMs = Math.ceil(offsetMs);
  }
}

/** Must exceed the 1 ms rounding error, or tiny clock adjustments would change the offset. */
const wallAheadMsMax = 1.5;

/**
 * Returns the CPU time of the calling thread. Where only that of the process is known, it includes
 * the threads that collect garbage, compile and write to the disk.
 */
export function threadCpuMs(): number {
  readCpuMs ??= openThreadCpuClock() ?? processCpuMs;
  return readCpuMs();
}

let readCpuMs: (() => number) | undefined;

/** On Linux, `schedstat` starts with the thread's nanoseconds on a CPU, or 0 if unknown. */
function openThreadCpuClock(): (() => number) | undefined {
  try {
    const file = openSync('/proc/thread-self/schedstat', 'r');
    const buffer = Buffer.alloc(64);
    const read = (): number => {
      const length = readSync(file, buffer, 0, buffer.length, 0);
      return Number.parseInt(buffer.toString('latin1', 0, length), 10) / 1e6;
    };
    return read() > 0 ? read : undefined;
  } catch {
    return undefined;
  }
}

function processCpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}
