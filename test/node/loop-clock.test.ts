import { performance } from 'node:perf_hooks';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { LoopClock } from '../../src/node/clock.ts';

let nowMs = 1_000;
let wallMs = 1_700_000_000_000;

beforeEach(() => {
  nowMs = 1_000;
  wallMs = 1_700_000_000_000;
  vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
  vi.spyOn(Date, 'now').mockImplementation(() => wallMs);
});

afterEach(() => {
  vi.restoreAllMocks();
});

describe('the monotonic clock', () => {
  test('returns whole ms, and does not advance between two reads', () => {
    const clock = new LoopClock();
    nowMs = 1_007.9;
    expect(clock.monotonicMs).toBe(1_000);
    clock.update();
    expect(clock.monotonicMs).toBe(1_007);
  });
});

describe('the wall clock', () => {
  /** Advances both clocks. The system returns the wall clock in whole ms. */
  function pass(ms: number): void {
    nowMs += ms;
    wallMs += ms;
  }

  test('is at most 2 ms ahead of the system clock, and never behind it', () => {
    vi.spyOn(Date, 'now').mockImplementation(() => Math.floor(wallMs));
    // Use fractions that a floating-point timestamp can represent exactly.
    for (const offsetMs of [0, 1 / 256, 1 / 2, 255 / 256]) {
      wallMs = 1_700_000_000_000 + offsetMs;
      const clock = new LoopClock();
      for (let tick = 0; tick < 100; tick += 1) {
        pass(50 + 43 / 256);
        clock.followWallClock();
        clock.update();
        expect([0, 1, 2]).toContain(clock.wallMs - Date.now());
      }
    }
  });

  test('is correct even if the process is paused while the two clocks are compared', () => {
    const pauses = [13, 0, 13, 0];
    vi.spyOn(Date, 'now').mockImplementation(() => {
      const now = Math.floor(wallMs);
      pass(pauses.shift() ?? 0);
      return now;
    });
    const clock = new LoopClock();
    for (let tick = 0; tick < 3; tick += 1) {
      pass(50);
      clock.followWallClock();
    }
    clock.update();
    expect([0, 1, 2]).toContain(clock.wallMs - wallMs);
  });

  test('keeps its offset from the monotonic clock during tiny adjustments', () => {
    const clock = new LoopClock();
    pass(50);
    clock.followWallClock();
    const offsetMs = clock.wallMs - clock.monotonicMs;
    for (let tick = 0; tick < 100; tick += 1) {
      pass(50);
      wallMs += tick % 2 === 0 ? 0.2 : -0.2;
      clock.followWallClock();
    }
    expect(clock.wallMs - clock.monotonicMs).toBe(offsetMs);
  });

  test("follows a jump of the system's wall clock, unlike the monotonic clock", () => {
    const clock = new LoopClock();
    nowMs += 50;
    wallMs -= 3_600_000;
    clock.followWallClock();
    clock.update();
    expect([0, 1, 2]).toContain(clock.wallMs - wallMs);
    expect(clock.monotonicMs).toBe(1_050);
  });
});
