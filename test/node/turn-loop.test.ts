import { describe, expect, test } from 'vitest';
import { timing } from '../../src/base/timing.ts';
import { TurnLoop } from '../../src/node/turn-loop.ts';
import { CheckPhases } from '../harness/check-phases.ts';
import { StillClock } from '../scheduler/turn-clock.ts';

const lateMs = 150;

/** A loop whose parts record their calls. */
class Bench {
  nowMs = 1_000;
  /** The number of further rounds that it takes to expire all due leases. */
  dueRoundCount = 0;
  mayExpire = false;
  hasUncommittedEntries = false;
  readonly calls: string[] = [];
  readonly checks = new CheckPhases();
  readonly loop = new TurnLoop({
    clock: new StillClock(() => this.nowMs),
    defer: this.checks.defer,
    lateMs,
  });

  constructor() {
    const record = (name: string) => (): void => void this.calls.push(name);
    const isIdle = (): boolean => !this.hasUncommittedEntries;
    this.loop.start({
      partitions: [],
      engine: {
        setTime: (_, mayExpire) => {
          this.mayExpire = mayExpire;
        },
        tick: record('tick engine'),
        expire: () => {
          this.calls.push('expire');
          this.dueRoundCount -= 1;
          return this.dueRoundCount >= 0;
        },
        endTurn: record('propose'),
        writing: false,
        get idle() {
          return isIdle();
        },
      },
      router: {
        serveWaiters: record('serve waiting'),
        leadersChanged: record('forward'),
        tick: record('tick router'),
      },
      cluster: { tick: record('tick cluster'), flush: record('flush') },
      checkpointer: { maybeBegin: record('checkpoint') },
    });
  }

  /** Starts a turn after a delay, and returns whether leases may expire in it. */
  beginAfter(delayMs: number): boolean {
    this.nowMs += delayMs;
    this.loop.begin();
    return this.mayExpire;
  }

  countOf(name: string): number {
    return this.calls.filter((call) => call === name).length;
  }

  runUntilIdle(): void {
    while (this.checks.isDue) this.checks.run();
  }
}

describe('a turn', () => {
  test('proposes after all of its commands have run, and flushes last', () => {
    const { loop, checks, calls } = new Bench();
    loop.tick();
    loop.turn.enqueue({ isQueued: false, work: () => void calls.push('command') });
    expect(calls.splice(0)).toEqual(['tick engine', 'tick cluster', 'tick router', 'expire']);
    checks.run();
    expect(calls).toEqual([
      'command',
      'serve waiting',
      'propose',
      'forward',
      'checkpoint',
      'flush',
    ]);
    expect(checks.isDue).toBe(false);
  });

  test('after a busy one continues while commands arrive, for at most 16 more poll phases', () => {
    const bench = new Bench();
    for (let command = 0; command < 5; command += 1) bench.loop.beginCommand();
    bench.checks.run();
    expect(bench.countOf('propose')).toBe(1);
    let pollCount = 0;
    for (; bench.countOf('propose') === 1; pollCount += 1) {
      bench.loop.beginCommand();
      bench.checks.run();
    }
    expect(pollCount).toBe(17);
  });

  test('is followed by more turns until all due leases have expired, unless the node stops', () => {
    const [running, stopping] = [new Bench(), new Bench()];
    stopping.loop.windDown();
    for (const bench of [running, stopping]) {
      bench.dueRoundCount = 3;
      bench.loop.tick();
      bench.runUntilIdle();
    }
    expect(running.countOf('expire')).toBe(4);
    expect([stopping.countOf('expire'), stopping.countOf('checkpoint')]).toEqual([1, 0]);
  });

  test('of a halted loop only flushes', () => {
    const { loop, checks, calls } = new Bench();
    loop.turn.enqueue({ isQueued: false, work: () => void calls.push('command') });
    loop.halt();
    loop.tick();
    checks.run();
    expect(calls).toEqual(['flush']);
  });

  test('of a halted loop still starts HTTP requests, however many are waiting', () => {
    const bench = new Bench();
    const { http } = bench.loop.turn;
    const work = (): void => {
      bench.calls.push('request');
      http.charge(Number.POSITIVE_INFINITY);
    };
    bench.loop.halt();
    for (let count = 0; count < 3; count += 1) http.offer({ isQueued: false, work });
    bench.runUntilIdle();
    expect(bench.countOf('request')).toBe(3);
  });
});

describe('leases may expire', () => {
  test('only as of the start of a turn', () => {
    const bench = new Bench();
    expect([bench.beginAfter(1), bench.beginAfter(1)]).toEqual([true, false]);
  });

  test('unless two turns start further apart than allowed', () => {
    const bench = new Bench();
    expect(bench.beginAfter(lateMs)).toBe(true);
    bench.checks.run();
    expect(bench.beginAfter(lateMs + 1)).toBe(false);
  });

  test('again after one full poll phase has followed a delay', () => {
    const bench = new Bench();
    bench.beginAfter(10_000);
    bench.checks.run();
    expect(bench.beginAfter(timing.backlogIdleMs)).toBe(false);
    bench.checks.run();
    expect(bench.beginAfter(0)).toBe(true);
  });

  test('not right after a long turn of many short commands', () => {
    const bench = new Bench();
    for (let command = 0; command < 100; command += 1) bench.beginAfter(100);
    bench.runUntilIdle();
    expect(bench.beginAfter(0)).toBe(false);
  });

  /** Runs turns of 10 ms with `act` after a pause, and returns when leases may first expire. */
  function firstExpiryMs(pauseMs: number, act: (bench: Bench, sinceMs: number) => void): number {
    const bench = new Bench();
    const startMs = bench.nowMs + pauseMs;
    for (bench.beginAfter(pauseMs); !bench.mayExpire; bench.beginAfter(10)) {
      expect(bench.nowMs - startMs).toBeLessThan(10_000);
      act(bench, bench.nowMs - startMs);
      bench.checks.run();
    }
    return bench.nowMs - startMs;
  }

  test('only once the commands that piled up during a pause have run', () => {
    const run = ({ loop }: Bench, sinceMs: number) => sinceMs < 300 && loop.turn.begin();
    expect(firstExpiryMs(5_000, run)).toBe(340);
  });

  test('only once those commands are committed, because more may follow them', () => {
    const commitLate = (bench: Bench, sinceMs: number): void => {
      bench.hasUncommittedEntries = sinceMs < 300;
    };
    expect(firstExpiryMs(5_000, commitLate)).toBe(340);
  });

  test.each([
    [200, 200],
    [60_000, 1_000],
  ])('after a pause of %i ms within %i ms, although commands keep coming', (pauseMs, msMax) => {
    expect(firstExpiryMs(pauseMs, ({ loop }) => loop.turn.begin())).toBe(msMax);
  });

  test('not after a single turn without commands', () => {
    const run = ({ loop }: Bench, sinceMs: number) => sinceMs === 30 && loop.turn.begin();
    expect(firstExpiryMs(5_000, run)).toBe(80);
  });

  test('only after the backlog of a long pause that follows a short one', () => {
    const pauseAgain = (bench: Bench, sinceMs: number): void => {
      bench.loop.turn.begin();
      if (sinceMs === 50) bench.nowMs += 5_000;
    };
    expect(firstExpiryMs(200, pauseAgain)).toBe(5_060 + timing.backlogMs);
  });

  test('although slow commands keep delaying the loop', () => {
    let turnCount = 0;
    const runSlowly = (bench: Bench): void => {
      bench.loop.turn.begin();
      if (turnCount++ % 5 === 0) bench.nowMs += 250;
    };
    expect(firstExpiryMs(5_000, runSlowly)).toBeLessThan(1_300);
  });

  test('only after the last of two overlapping delays', () => {
    const bench = new Bench();
    bench.beginAfter(10_000);
    bench.checks.run();
    bench.beginAfter(10_000);
    bench.checks.run();
    expect(bench.beginAfter(timing.backlogIdleMs)).toBe(false);
    bench.checks.run();
    expect(bench.beginAfter(0)).toBe(true);
  });
});
