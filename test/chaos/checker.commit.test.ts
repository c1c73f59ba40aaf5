import { describe, expect, test } from 'vitest';
import type { HistoryEvent, Operation } from '../checker/history.ts';
import {
  dayMs,
  event,
  held,
  lock,
  no,
  read,
  release,
  set,
  unknown,
  yes,
} from '../checker/history-events.ts';
import { Checker, partitionOfKey } from './checker.ts';
import { lateBetween } from './disturbance.ts';
import { keysOfPartitions } from './recovery.ts';

/*
 * Runs each check of the checker on a valid history and on an invalid one. The invalid ones are the
 * negative controls: without them, a passed verdict means nothing. The cases of the lease model are
 * in checker/history-checker.test.ts; those here depend on rounds, partitions or lateness.
 */

const partitionCount = 8;
function checked(...events: readonly HistoryEvent[]): string {
  const checker = new Checker(partitionCount);
  checker.addRound(events, lateBetween([]));
  return checker.violations.join('\n');
}

describe('the checker accepts', () => {
  test('a request that takes effect long after its client gave up', () => {
    const history = [
      event(0, lock('a', dayMs), unknown),
      event(50, read, no),
      event(20_000, read, held('a', 1, dayMs - 100)),
    ];
    expect(checked(...history)).toBe('');
  });

  test('a lease that expires late by the duration of a fault', () => {
    const checker = new Checker(partitionCount);
    const late = [event(0, lock('a', 1_000), yes(1)), event(9_000, read, held('a', 1, 500))];
    checker.addRound(late, lateBetween([{ fromMs: 500, toMs: 4_500 }]));
    expect(checker.violations).toEqual([]);
  });

  test('a lease that expires late after a slow reply to its acquisition', () => {
    const checker = new Checker(partitionCount);
    const slow = { operation: set('a'), sentAtMs: 0, answeredAtMs: 400, outcome: yes() };
    const late = [slow, event(20_000, read, held('a', 1, dayMs - 13_000))];
    checker.addRound(late, lateBetween([{ fromMs: 500, toMs: 4_500 }]));
    expect(checker.violations).toEqual([]);
  });

  test('the same token in two partitions', () => {
    const checker = new Checker(partitionCount);
    const [one = '', other = ''] = keysOfPartitions('lock', partitionCount);
    expect(partitionOfKey(one, partitionCount)).not.toBe(partitionOfKey(other, partitionCount));
    const grant = (name: string): HistoryEvent =>
      event(0, { kind: 'lock', key: name, owner: name, ttlMs: dayMs }, yes(1));
    checker.addRound([grant(one), grant(other)], () => 0);
    expect(checker.violations).toEqual([]);
  });
});

describe('the checker finds', () => {
  test('a lost release, although the expiry is plausible', () => {
    const found = checked(
      event(0, lock('a'), yes(1)),
      event(100, release('a'), yes()),
      event(200, read, held('a', 1, dayMs - 195)),
    );
    expect(found).toContain('nothing explains');
  });

  test('two grants with the same token in one partition', () => {
    const checker = new Checker(1);
    const other: Operation = { kind: 'lock', key: 'other', owner: 'b', ttlMs: dayMs };
    checker.addRound([event(0, lock('a'), yes(1)), event(100, other, yes(1))], () => 0);
    expect(checker.violations.join()).toContain(
      'token 1 was given to a of lock:1 and to b of other',
    );
  });

  test('a lease that expired early, which lateness never excuses', () => {
    const found = checked(event(0, lock('a', 5_000), yes(1)), event(4_000, set('b'), yes()));
    expect(found).toContain('nothing explains');
  });

  test('a lease whose remaining time is too short', () => {
    const found = checked(
      event(0, lock('a', 5_000), yes(1)),
      event(100, read, held('a', 1, 2_000)),
    );
    expect(found).toContain('with an expiry that no client requested');
  });

  test("a lease that didn't expire", () => {
    const found = checked(event(0, lock('a', 1_000), yes(1)), event(9_000, read, held('a', 1, 0)));
    expect(found).toContain('with an expiry that no client requested');
  });

  test('a lease that expires later than the faults explain', () => {
    const checker = new Checker(partitionCount);
    const late = [event(0, lock('a', 1_000), yes(1)), event(20_000, read, held('a', 1, 0))];
    checker.addRound(late, lateBetween([{ fromMs: 500, toMs: 4_500 }]));
    expect(checker.violations.join()).toContain('with an expiry that no client requested');
  });
});

describe('the check for gaps between tokens', () => {
  const last: Operation = { kind: 'lock', key: 'last', owner: 'last', ttlMs: dayMs };
  const history = [
    event(0, lock('a'), yes(1)),
    event(100, release('a'), yes()),
    event(200, set('b'), yes()),
    event(300, release('b'), yes()),
    event(400, lock('c'), unknown),
  ];

  function lastToken(token: number): string {
    const checker = new Checker(1);
    checker.addRound(history, () => 0);
    checker.addLastGrants([event(1_000, last, yes(token))]);
    return checker.violations.join('\n');
  }

  test('allows for requests with an unknown outcome', () => {
    expect(lastToken(3)).toBe('');
    expect(lastToken(4)).toBe('');
  });

  test('finds skipped tokens', () => {
    expect(lastToken(5)).toContain('tokens were skipped');
  });

  test('finds reused tokens', () => {
    expect(lastToken(2)).toContain('tokens were reused');
  });

  test('finds a refused last grant', () => {
    const checker = new Checker(1);
    checker.addLastGrants([event(0, last, no)]);
    expect(checker.violations.join()).toContain('refused its last grant');
  });
});
