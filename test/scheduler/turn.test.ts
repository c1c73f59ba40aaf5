import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { busyRunCount } from '../../src/scheduler/turn.ts';
import type { Worker } from '../../src/scheduler/work-queue.ts';
import { StillClock, turnBy } from './turn-clock.ts';

/** Runs a turn on a clock that advances only while commands run, and records their order. */
class Loop {
  readonly ran: string[] = [];
  readonly clock = new StillClock();
  endRequestCount = 0;
  isFull = false;
  readonly turn = turnBy(this.clock, {
    isFull: () => this.isFull,
    requestEnd: () => {
      this.endRequestCount += 1;
    },
  });

  /** A worker with `count` commands that take `micros` each. */
  worker(name: string, count: number, micros: number): Worker {
    let left = count;
    const worker: Worker = {
      isQueued: false,
      work: () => {
        for (let quota = this.turn.quota; left > 0; quota -= 1) {
          if (quota === 0 || this.turn.isOver) return this.turn.enqueue(worker);
          this.turn.readClock();
          this.clock.micros += micros;
          this.turn.readClock();
          this.ran.push(name);
          left -= 1;
        }
      },
    };
    return worker;
  }

  /** A worker that has recently taken long. */
  busyWorker(name: string): Worker {
    const worker = this.worker(name, 9, halfTurn);
    worker.longRunCount = busyRunCount;
    return worker;
  }

  /** A worker with one slow command, which runs whether the turn is over or not. */
  slowWorker(name: string, micros: number): Worker {
    const work = (): void => {
      this.clock.micros += micros;
      this.ran.push(name);
    };
    return { isQueued: false, work };
  }

  /** Ends the turn, and returns the names of the workers that ran since the last call. */
  end(): string {
    this.turn.runWaiting();
    this.turn.next();
    return this.ran.splice(0).join('');
  }
}

const halfTurn = limits.turnMicrosMax / 2;

describe('a turn', () => {
  test('starts no command after its time limit, wherever the command comes from', () => {
    const loop = new Loop();
    loop.turn.offer(loop.worker('a', 3, halfTurn));
    loop.turn.offer(loop.worker('b', 1, halfTurn));
    expect(loop.end()).toBe('aa');
    expect(loop.end()).toBe('ab');
    expect(loop.end()).toBe('');
  });

  test('starts with its first command, however long the event loop was busy before', () => {
    const loop = new Loop();
    loop.clock.micros += 10 * limits.turnMicrosMax;
    loop.turn.offer(loop.worker('a', 2, halfTurn));
    expect(loop.end()).toBe('aa');
  });

  test('lets a command finish that takes longer than a turn', () => {
    const loop = new Loop();
    const workers = ['a', 'b', 'c'].map((name) => loop.worker(name, 2, 5 * limits.turnMicrosMax));
    for (const worker of workers) loop.turn.offer(worker);
    expect([1, 2, 3, 4, 5, 6].map(() => loop.end()).join(' ')).toBe('a a b c b c');
  });

  test('is over while a partition is full, until the disk completes a write', () => {
    const loop = new Loop();
    loop.isFull = true;
    loop.turn.offer(loop.worker('a', 1, 1));
    expect(loop.endRequestCount).toBe(1);
    expect(loop.end()).toBe('');
    expect(loop.endRequestCount).toBe(1);
    loop.isFull = false;
    expect(loop.end()).toBe('a');
  });
});

describe('the queue', () => {
  test('runs before later arrivals, even in a new turn', () => {
    const loop = new Loop();
    const [first, second] = [loop.worker('a', 3, halfTurn), loop.worker('b', 1, halfTurn)];
    loop.turn.offer(first);
    expect(loop.end()).toBe('aa');
    loop.turn.offer(second);
    expect(loop.ran).toEqual([]);
    expect(loop.end()).toBe('ab');
  });

  test('gives every worker the same share, and a single worker the whole turn', () => {
    const loop = new Loop();
    const count = 2 * limits.requestsPerTurnMax;
    loop.isFull = true;
    for (const name of ['a', 'b', 'c', 'd']) loop.turn.offer(loop.worker(name, count, 0));
    loop.isFull = false;
    const quota = limits.requestsPerTurnMax / 4;
    expect(loop.end()).toBe(['a', 'b', 'c', 'd'].map((name) => name.repeat(quota)).join(''));
    expect(loop.turn.quota).toBe(limits.requestsPerTurnMax);
  });

  test('of workers with long commands does not delay the others', () => {
    const loop = new Loop();
    loop.isFull = true;
    for (const name of ['x', 'y', 'z']) loop.turn.offer(loop.busyWorker(name));
    loop.isFull = false;
    expect([loop.end(), loop.end(), loop.end()]).toEqual(['xx', 'yy', 'zz']);
    loop.turn.offer(loop.worker('a', 1, 1));
    expect(loop.ran).toEqual(['a']);
    expect(loop.end()).toBe('axx');
  });

  test('of workers with long commands gets time, however busy the others are', () => {
    const loop = new Loop();
    loop.turn.enqueue(loop.busyWorker('x'));
    loop.end();
    const turns = [1, 2, 3, 4].map(() => {
      for (let count = 0; count < 20; count += 1) {
        loop.turn.offer(loop.worker('a', 1, limits.turnMicrosMax / 10));
      }
      return loop.end();
    });
    expect(turns.filter((ran) => ran.includes('x'))).toHaveLength(2);
  });

  test('of workers with long commands never comes first only because a partition was full', () => {
    const loop = new Loop();
    loop.turn.enqueue(loop.busyWorker('x'));
    expect(loop.end()).toBe('xx');
    loop.isFull = true;
    loop.turn.enqueue(loop.worker('a', 1, 1));
    expect(loop.end()).toBe('');
    loop.isFull = false;
    expect(loop.end()).toBe('axx');
  });

  test('counts the time to store changes', () => {
    const loop = new Loop();
    const worker: Worker = { isQueued: false, work: () => void loop.turn.countStoring(500_000) };
    loop.turn.enqueue(worker);
    loop.end();
    expect(worker.longRunCount).toBe(1);
  });

  test('holds a worker once', () => {
    const loop = new Loop();
    loop.isFull = true;
    const worker = loop.worker('a', 1, 1);
    loop.turn.enqueue(worker);
    loop.turn.enqueue(worker);
    loop.isFull = false;
    let callCount = 0;
    const { work } = worker;
    worker.work = () => {
      callCount += 1;
      work();
    };
    loop.end();
    expect(callCount).toBe(1);
  });
});

describe('slow requests', () => {
  const slow = 5 * limits.turnMicrosMax;

  test('run last, one at the end of each turn, even if the time limit is reached', () => {
    const loop = new Loop();
    for (const name of ['x', 'y']) loop.turn.enqueueSlow(loop.slowWorker(name, slow));
    loop.turn.offer(loop.worker('a', 3, halfTurn));
    expect(loop.end()).toBe('aax');
  });

  test('leave other requests twice as much time as they take themselves', () => {
    const loop = new Loop();
    const turns: string[] = [];
    for (const name of ['x', 'y', 'z']) loop.turn.enqueueSlow(loop.slowWorker(name, slow));
    loop.turn.offer(loop.worker('a', 100, limits.turnMicrosMax));
    while (turns.length < 13) turns.push(loop.end());
    expect(turns.join(' ')).toBe('ax a a a a a a a a a ay a a');
  });

  test('run without a pause while there are no other requests', () => {
    const loop = new Loop();
    for (const name of ['x', 'y', 'z']) loop.turn.enqueueSlow(loop.slowWorker(name, slow));
    expect([loop.end(), loop.end(), loop.end()]).toEqual(['x', 'y', 'z']);
  });

  test('share a turn if they turn out to be quick', () => {
    const loop = new Loop();
    for (const name of ['x', 'y', 'z']) loop.turn.enqueueSlow(loop.slowWorker(name, 100));
    expect(loop.end()).toBe('xyz');
  });

  test('are reported by isRunningSlow while they run', () => {
    const loop = new Loop();
    const seen: boolean[] = [];
    const work = (): void => void seen.push(loop.turn.isRunningSlow);
    loop.turn.enqueue({ isQueued: false, work });
    loop.turn.enqueueSlow({ isQueued: false, work });
    loop.end();
    expect(seen).toEqual([false, true]);
    expect(loop.turn.isRunningSlow).toBe(false);
  });
});

describe.each([
  ['deliveries', limits.deliveryMicrosMax],
  ['http', limits.httpMicrosMax],
] as const)('the queue %s', (name, budgetMicros) => {
  test('has a new budget in each turn, and asks for turns until it is empty', () => {
    const loop = new Loop();
    for (const each of 'abcde') loop.turn[name].offer(loop.slowWorker(each, budgetMicros / 2));
    const turns = [1, 2, 3].map(() => {
      loop.endRequestCount = 0;
      return `${loop.end()} ${loop.endRequestCount > 0}`;
    });
    expect(turns).toEqual(['ab true', 'cd true', 'e false']);
  });

  test('runs although a partition is full and commands have used up the turn', () => {
    const loop = new Loop();
    loop.turn.offer(loop.worker('x', 9, halfTurn));
    loop.isFull = true;
    for (const each of 'ab') loop.turn[name].add(loop.slowWorker(each, budgetMicros));
    expect([loop.end(), loop.end()]).toEqual(['xxa', 'b']);
  });
});

describe('large replies', () => {
  test('are written in several turns if they take long, but small ones at once', () => {
    const loop = new Loop();
    for (const name of ['X', 'Y', 'a', 'Z', 'b']) {
      const hasLargeReplies = name === name.toUpperCase();
      const flush = (): void => {
        if (hasLargeReplies) loop.clock.micros += limits.largeReplyMicrosMax;
        loop.ran.push(name);
      };
      loop.turn.flushLater({ hasLargeReplies, flush });
    }
    const flushed = [1, 2, 3].map(() => {
      loop.endRequestCount = 0;
      loop.turn.flush();
      return `${loop.end()}, ${loop.endRequestCount > 0 ? 'more' : 'done'}`;
    });
    expect(flushed).toEqual(['Xab, more', 'Y, more', 'Z, done']);
  });
});

describe('while each poll admits a connection, a turn stays open', () => {
  /** Returns for how long the turn admits connections that take 100 µs each. */
  function measureAdmitting({ turn, clock }: Loop): number {
    const beganMicros = clock.micros;
    turn.noteAdmission();
    while (turn.admitsMore()) {
      clock.micros += 100;
      turn.noteAdmission();
    }
    return clock.micros - beganMicros;
  }

  test.each([
    [0, 0],
    [5, 1_000],
    [Number.POSITIVE_INFINITY, 40_000],
  ])('after %d commands for %d µs', (count, micros) => {
    for (const start of ['offer', 'enqueue'] as const) {
      const loop = new Loop();
      loop.turn[start](loop.worker('load', count, 100));
      loop.end();
      expect(measureAdmitting(loop)).toBe(micros);
    }
  });

  test('after HTTP requests, whose commands are only a small part of their time', () => {
    const loop = new Loop();
    loop.turn.http.offer(loop.worker('request', 1, 1_000));
    loop.end();
    expect(measureAdmitting(loop)).toBe(2_000);
  });

  test('no longer after a command that has taken more than a turn', () => {
    const loop = new Loop();
    loop.turn.offer(loop.worker('long', 1, 500_000));
    loop.end();
    expect(measureAdmitting(loop)).toBe(40_000);
  });

  test('not at all if admissions have left the last turn no time for commands', () => {
    const loop = new Loop();
    loop.turn.enqueue(loop.worker('load', Number.POSITIVE_INFINITY, 100));
    loop.end();
    loop.turn.begin();
    measureAdmitting(loop);
    loop.turn.readClock();
    expect(loop.end()).toBe('');
    expect(measureAdmitting(loop)).toBe(0);
    expect(loop.end()).not.toBe('');
  });

  test('not at all for the commands of clients that connect for each request', () => {
    const loop = new Loop();
    for (let count = 0; count < 100; count += 1)
      loop.turn.offer(Object.assign(loop.worker('new', 1, 100), { isNew: true }));
    expect(loop.end()).toBe('new'.repeat(100));
    expect(measureAdmitting(loop)).toBe(0);
  });
});
