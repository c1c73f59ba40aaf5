import { expect } from 'vitest';

/**
 * Whether tests assert upper bounds on real durations. A busy machine can exceed any such bound, so
 * only the stage `timing` of `npm run test:nightly` does. It runs every test file that loads this
 * module, one at a time.
 */
export const checksRealTime: boolean = process.env.FENCEPOST_REAL_TIME === '1';

/** Asserts that a real duration, or a ratio of two, is below `max`, if `checksRealTime` is set. */
export function expectRealTimeBelow(measured: number, max: number): void {
  if (checksRealTime) expect(measured).toBeLessThan(max);
}

/** Blocks this process, as SIGSTOP would. Its sockets still receive data. */
export function pauseProcess(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

/** With these variables, a busy machine causes no election, except in the stage `timing`. */
export const patientUnlessTimed: Readonly<Record<string, string>> = checksRealTime
  ? {}
  : { NODE_OPTIONS: `--import=${new URL('patient-node.js', import.meta.url)}` };
