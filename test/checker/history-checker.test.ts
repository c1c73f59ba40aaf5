import { describe, expect, test } from 'vitest';
import type { HistoryEvent, Operation } from './history.ts';
import { HistoryChecker } from './history-checker.ts';
import {
  dayMs,
  event,
  extend,
  held,
  lock,
  no,
  read,
  release,
  set,
  unknown,
  yes,
} from './history-events.ts';

/**
 * Returns the violations in a history. The server was killed and restarted between the segments.
 */
function check(...segments: readonly (readonly HistoryEvent[])[]): readonly string[] {
  const checker = new HistoryChecker();
  for (const events of segments) checker.addSegment(events);
  return checker.violations;
}

function expectUnexplained(...events: readonly HistoryEvent[]): void {
  expect(check(events).join()).toContain('nothing explains');
}

describe('accepts histories from a correct server:', () => {
  test('a sequence of grants, refusals and releases', () => {
    const history = [
      event(0, lock('a'), yes(1)),
      event(100, set('b'), no),
      event(200, release('a'), yes()),
      event(300, set('b'), yes()),
      event(400, read, held('b', 2, dayMs - 95)),
    ];
    expect(check(history)).toEqual([]);
  });

  test('a repeated KLOCK from the same owner', () => {
    const history = [event(0, lock('a'), yes(1)), event(100, lock('a'), yes(1))];
    expect(check(history)).toEqual([]);
  });

  test.each([
    ['took effect', held('a', 1)],
    ['did not take effect', no],
  ])('an operation without a reply that %s', (_, seen) => {
    expect(check([event(0, set('a'), unknown)], [event(100, read, seen)])).toEqual([]);
  });

  test('a grant to another owner after a release without a reply', () => {
    const before = [event(0, lock('a'), yes(1)), event(100, release('a'), unknown)];
    expect(check(before, [event(200, set('b'), yes())])).toEqual([]);
  });

  test('twenty waiting clients without a reply, one of which gets the lock', () => {
    const waiting = Array.from({ length: 20 }, (_, at) => event(20 + at, lock(`w${at}`), unknown));
    const queue = [event(0, lock('a'), yes(1)), ...waiting, event(100, release('a'), yes())];
    expect(check([...queue, event(200, read, held('w7', 2, dayMs - 95))])).toEqual([]);
    expectUnexplained(...queue, event(200, read, held('stranger', 2, dayMs - 95)));
  });

  test('twenty short leases without a reply, any of which may have been granted', () => {
    const lost = Array.from({ length: 20 }, (_, at) => ({
      ...event(at, lock(`w${at}`, 50), unknown),
      answeredAtMs: 5_000,
    }));
    const seen = (atMs: number, owner: string, token: number) =>
      event(atMs, read, held(owner, token, 40));
    expect(check([...lost, seen(100, 'w7', 1), seen(200, 'w3', 9)])).toEqual([]);
    // Each request takes effect only once, and tokens grow.
    expectUnexplained(...lost, seen(100, 'w7', 1), seen(200, 'w3', 2), seen(300, 'w7', 3));
    expectUnexplained(...lost, seen(100, 'w7', 9), seen(200, 'w3', 1));
  });

  test('a waiting client that repeats its request twenty times without a reply', () => {
    const lost = Array.from({ length: 20 }, (_, at) => ({
      ...event(at, lock('a'), unknown),
      answeredAtMs: 5_000,
    }));
    const granted = [...lost, event(100, lock('a'), yes(1))];
    const handedOver = [event(200, release('a'), yes()), event(300, lock('b'), yes(2))];
    expect(check([...granted, ...handedOver])).toEqual([]);
    expectUnexplained(...granted, event(300, lock('b'), yes(2)));
  });

  test('concurrent operations, in any order', () => {
    const first: HistoryEvent = { ...event(0, lock('a'), yes(2)), answeredAtMs: 500 };
    const second: HistoryEvent = { ...event(10, lock('b'), yes(1)), answeredAtMs: 490 };
    const between: HistoryEvent = { ...event(20, release('b'), yes()), answeredAtMs: 480 };
    expect(check([first, second, between])).toEqual([]);
  });

  test('a lease that expired on time or a little later', () => {
    const ended = [event(0, lock('a', 50), yes(1)), event(51, lock('b'), yes(2))];
    const late = [event(0, lock('a', 50), yes(1)), event(90, lock('b'), no)];
    expect(check(ended)).toEqual([]);
    expect(check(late)).toEqual([]);
  });

  test('a lease that expired later because the server was down', () => {
    const after = [event(60_000, read, held('a', 1, dayMs))];
    expect(check([event(0, lock('a'), yes(1))], after)).toEqual([]);
  });
});

describe('rejects histories from a broken server:', () => {
  test('a lost grant', () => {
    expect(check([event(0, lock('a'), yes(1))], [event(100, read, no)])).toHaveLength(1);
    expect(check([event(0, set('a'), yes())], [event(100, read, no)])).toHaveLength(1);
    expectUnexplained(event(0, lock('a'), yes(1)), event(100, read, no));
  });

  test('a lost grant that shows only when another owner gets the lock', () => {
    expect(check([event(0, lock('a'), yes(1))], [event(100, set('b'), yes())])).toHaveLength(1);
  });

  test('a lost extension', () => {
    const before = [event(0, lock('a', 60_000), yes(1)), event(50, extend('a', dayMs), yes(1))];
    expect(check(before, [event(100, read, held('a', 1, 60_000))])).toHaveLength(1);
  });

  test('a lost change to a shorter time to live', () => {
    const before = [event(0, lock('a'), yes(1)), event(50, extend('a', 60_000), yes(1))];
    expect(check(before, [event(100, read, held('a', 1, dayMs))])).toHaveLength(1);
  });

  test('a lost release', () => {
    const before = [event(0, lock('a'), yes(1)), event(50, release('a'), yes())];
    expect(check(before, [event(100, read, held('a', 1))])).toHaveLength(1);
  });

  test('two owners at once', () => {
    const history = [event(0, set('a'), yes()), event(100, set('b'), yes())];
    expect(check(history)).toHaveLength(1);
    expectUnexplained(event(0, lock('a'), yes(1)), event(100, set('b'), yes()));
  });

  test('an acquisition that ran twice: first with an effect, then with a refusal', () => {
    expectUnexplained(
      { operation: lock('a', 1_000), sentAtMs: 0, answeredAtMs: 3_000, outcome: no },
      event(500, set('b'), no),
      event(1_500, set('c'), yes()),
      event(3_100, read, held('c', 2, dayMs - 1_600)),
    );
  });

  test('a lease that expired early', () => {
    const history = [event(0, lock('a', 5_000), yes(1)), event(4_980, lock('b'), yes(2))];
    expect(check(history)).toHaveLength(1);
  });

  test('a refusal although the lock is free', () => {
    expect(check([event(0, set('a'), no)])).toHaveLength(1);
    expectUnexplained(
      event(0, lock('a'), yes(1)),
      event(100, release('a'), yes()),
      event(200, set('b'), no),
    );
  });

  test('a refusal although the lock was never granted', () => {
    expectUnexplained(
      event(0, lock('a', 1_000), no),
      event(500, set('b'), no),
      event(1_500, set('c'), yes()),
    );
  });

  test("a token that is smaller than the lock's previous one", () => {
    expectUnexplained(
      event(0, lock('a'), yes(7)),
      event(100, release('a'), yes()),
      event(200, lock('b'), yes(5)),
    );
  });

  test('a release by another owner', () => {
    const history = [event(0, lock('a'), yes(1)), event(50, release('b'), yes())];
    expect(check(history)).toHaveLength(1);
  });

  test('a token that changed although the owner stayed the same', () => {
    const history = [event(0, lock('a'), yes(1)), event(50, extend('a', dayMs), yes(2))];
    expect(check(history)).not.toEqual([]);
  });

  test('a smaller token after a restart', () => {
    const before = [event(0, lock('a'), yes(5)), event(50, release('a'), yes())];
    expect(check(before, [event(100, lock('b'), yes(4))])).not.toEqual([]);
  });

  test('a token that is too small after grants by SET', () => {
    const before = [
      event(0, set('a'), yes()),
      event(50, release('a'), yes()),
      event(100, set('b'), yes()),
    ];
    expect(check(before, [event(200, read, held('b', 1, dayMs - 90))])).not.toEqual([]);
  });

  test('the same token for two locks', () => {
    const other: Operation = { kind: 'lock', key: 'lock:2', owner: 'b', ttlMs: dayMs };
    const history = [event(0, lock('a'), yes(1)), event(100, other, yes(1))];
    expect(check(history).join()).toContain('token 1 was given to');
  });

  test('a later grant of another lock with a smaller token', () => {
    const other: Operation = { kind: 'lock', key: 'lock:2', owner: 'b', ttlMs: dayMs };
    const history = [event(0, lock('a'), yes(7)), event(100, other, yes(6))];
    expect(check(history)).toEqual(['token 6 was given when 7 was known']);
  });

  test('such a grant to an owner whose earlier request was refused', () => {
    const other = (operation: Operation): Operation => ({ ...operation, key: 'lock:2' });
    const history = [
      event(0, other(lock('c')), yes(1)),
      event(50, other(lock('b')), no),
      event(100, other(release('c')), yes()),
      event(150, lock('a'), yes(7)),
      event(200, other(lock('b')), yes(6)),
    ];
    expect(check(history)).toEqual(['token 6 was given when 7 was known']);
  });
});
