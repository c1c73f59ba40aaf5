import { describe, expect, test } from 'vitest';
import { timing } from '../../src/base/timing.ts';
import { TurnLoop } from '../../src/node/turn-loop.ts';
import { CheckPhases } from '../harness/check-phases.ts';
import { StillClock } from '../scheduler/turn-clock.ts';

/** A loop whose parts record their calls. */
class Bench {
  nowMs = 1_000;
  /** The number of further rounds that it takes to expire all due leases. */
  dueRoundCount = 0;
  /** How long after their deadline leases expire. */
  delayMs = 0;
  readonly calls: string[] = [];
  readonly checks = new CheckPhases();
  readonly clock = new StillClock(() => this.nowMs);
  readonly router = {
    serveWaiters: () => void this.calls.push('serve waiting'),
    leadersChanged: () => void this.calls.push('forward'),
    tick: () => void this.calls.push('tick router'),
    oldestQueuedMicros: undefined as number | undefined,
  };
  readonly loop = new TurnLoop({
    clock: this.clock,
    defer: this.checks.defer,
    tickMs: timing.tickMs,
  });

  readonly horizon = this.loop.turn.horizon;

  constructor() {
    const record = (name: string) => (): void => void this.calls.push(name);
    this.loop.start({
      partitions: [],
      engine: {
        setTime: (nowMs, horizonMs) => {
          this.delayMs = nowMs - horizonMs;
        },
        tick: record('tick engine'),
        expire: () => {
          this.calls.push('expire');
          this.dueRoundCount -= 1;
          return this.dueRoundCount >= 0;
        },
        endTurn: record('propose'),
        writing: false,
      },
      router: this.router,
      cluster: { tick: record('tick cluster'), flush: record('flush') },
      checkpointer: {
        maybeBegin: () => {
          record('checkpoint')();
          return false;
        },
      },
    });
  }

  /** Runs a turn after some time, and returns its `delayMs`. */
  delayAfter(ms: number): number {
    this.nowMs += ms;
    this.clock.micros += ms * 1_000;
    this.loop.begin();
    this.checks.run();
    return this.delayMs;
  }

  delayAfterTicks(count: number): number {
    for (let left = count; left > 0; left -= 1) this.delayAfter(timing.tickMs);
    return this.delayMs;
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

  test('of a busy node ends with the first poll phase that admits no connection', () => {
    const bench = new Bench();
    const { loop, clock, checks } = bench;
    const work = (): void => {
      clock.micros += 10_000;
    };
    loop.turn.enqueue({ isQueued: false, work });
    checks.run();
    loop.begin();
    for (let count = 0; count < 100; count += 1) {
      loop.turn.noteAdmission();
      bench.horizon.sockets.hasAccepted = true;
      checks.run();
    }
    expect(bench.countOf('propose')).toBe(1);
    checks.run();
    expect([bench.countOf('propose'), checks.isDue]).toEqual([2, false]);
  });

  test('of a node with quick commands ends after one new connection, despite its commands', () => {
    const bench = new Bench();
    for (let count = 1; count <= 3; count += 1) {
      bench.loop.turn.noteAdmission();
      for (let command = 0; command < 5; command += 1) bench.loop.beginCommand();
      bench.checks.run();
      expect(bench.countOf('propose')).toBe(count);
    }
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

test('a connection that begins no turn keeps the date of the pause in which it arrived', () => {
  const bench = new Bench();
  const { loop, horizon } = bench;
  const pausedMs = bench.nowMs;
  // The process had polled just before its pause, so its first turn accepts nothing.
  bench.delayAfter(600);
  loop.turn.noteAdmission();
  horizon.sockets.hasAccepted = true;
  const acceptedMs = loop.turn.nowMs;
  bench.nowMs += 5;
  bench.checks.run();
  expect(horizon.arrivalMsOn(acceptedMs)).toBe(pausedMs + timing.tickMs);
});

describe('leases expire', () => {
  const { tickMs, expiryDelayMsMax } = timing;

  test('on time while the loop is idle between its ticks', () => {
    const bench = new Bench();
    expect([bench.delayAfter(tickMs), bench.delayAfter(1), bench.delayAfter(20)]).toEqual([
      0, 0, 0,
    ]);
  });

  test('only as of the start of a long turn, until the sockets have been read again', () => {
    const bench = new Bench();
    bench.loop.begin();
    expect(bench.delayAfter(250)).toBe(250);
    expect(bench.delayAfter(0)).toBe(250);
    expect(bench.delayAfter(0)).toBe(0);
  });

  test('after a pause of any length only once a full poll phase has followed it', () => {
    const bench = new Bench();
    const delaysMs = [60_000, 0, 0].map((ms) => bench.delayAfter(ms));
    expect(delaysMs).toEqual([60_000 - tickMs, 60_000 - tickMs, 0]);
  });

  test('after a pause only once all connections have been accepted', () => {
    const bench = new Bench();
    bench.delayAfter(5_000);
    for (let count = 0; count < 5; count += 1) {
      bench.horizon.sockets.hasAccepted = true;
      expect(bench.delayAfter(0)).toBe(5_000 - tickMs);
    }
    bench.runUntilIdle();
    expect(bench.delayAfter(0)).toBe(0);
  });

  test('no sooner if the process gets little time to accept those connections', () => {
    const bench = new Bench();
    bench.horizon.sockets.hasAccepted = true;
    const firstMs = bench.delayAfter(5_000);
    for (let count = 1; count <= 5; count += 1) {
      bench.horizon.sockets.hasAccepted = true;
      expect(bench.delayAfter(tickMs)).toBe(firstMs + count * tickMs);
    }
  });

  test('only as of the arrival of a request that waits in a connection, then in the router', () => {
    const bench = new Bench();
    let oldestMs: number | undefined = bench.nowMs;
    bench.horizon.add({ measureOldestMs: () => oldestMs });
    expect(bench.delayAfterTicks(10)).toBe(10 * tickMs);
    oldestMs = undefined;
    bench.router.oldestQueuedMicros = bench.clock.micros + 1;
    expect(bench.delayAfterTicks(10)).toBe(20 * tickMs);
    expect(bench.horizon.ownDelayMs).toBe(20 * tickMs);
    bench.router.oldestQueuedMicros = undefined;
    expect([bench.delayAfterTicks(2), bench.horizon.ownDelayMs]).toEqual([0, 0]);
  });

  test('at most a few seconds late, however long a request waits', () => {
    const bench = new Bench();
    bench.horizon.add({ measureOldestMs: () => 0 });
    expect(bench.delayAfterTicks(500)).toBe(expiryDelayMsMax + tickMs);
  });

  test('only as of the arrival of an HTTP request that has not started', () => {
    const bench = new Bench();
    const { http } = bench.loop.turn;
    const work = (): void => http.charge(Number.POSITIVE_INFINITY);
    for (let count = 0; count < 10; count += 1) http.add({ isQueued: false, work });
    expect(bench.delayAfterTicks(10)).toBe(10 * tickMs);
    expect(bench.delayAfterTicks(4)).toBe(0);
  });

  test('late while another node reports a delay, which is not reported back', () => {
    const bench = new Bench();
    bench.horizon.noteDelay(2, 100);
    expect([bench.delayAfterTicks(4), bench.horizon.ownDelayMs]).toEqual([100 + 4 * tickMs, 0]);
    // The node has crashed.
    expect(bench.delayAfterTicks(timing.silentMs / tickMs)).toBe(0);
  });
});
