import os from 'node:os';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';

describe.runIf(process.platform === 'linux')("the client's clock", () => {
  beforeEach(() => void vi.useFakeTimers());

  afterEach(() => {
    vi.useRealTimers();
    vi.restoreAllMocks();
  });

  /** Returns how far the clock moves in 5 ms, in which the machine's uptime gains `stepMs` more. */
  async function measure(stepMs: number): Promise<number> {
    vi.resetModules();
    const { runtime } = await import('../../src/client/runtime.ts');
    vi.spyOn(process, 'uptime').mockReturnValue(10);
    const uptime = vi.spyOn(os, 'uptime').mockReturnValue(500);
    const sinceMs = runtime.nowMs();
    uptime.mockReturnValue(500 + stepMs / 1_000);
    vi.setSystemTime(Date.now() + 3_600_000);
    vi.advanceTimersByTime(5);
    return runtime.nowMs() - sinceMs;
  }

  test.for([
    ['includes a suspension', 60_000, 60_005],
    ['ignores the wall clock', 0, 5],
    ['ignores the step of an uptime in whole seconds', 1_000, 5],
    ['ignores an uptime that goes back', -60_000, 5],
  ] as const)('%s', async ([, stepMs, expectedMs]) => {
    expect(await measure(stepMs)).toBe(expectedMs);
  });
});
