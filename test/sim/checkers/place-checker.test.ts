import { expect, test } from 'vitest';
import type { AppliedEffect } from '../../../src/keyspace/effect.ts';
import { offerIdOf, packedGrantOf } from '../../../src/keyspace/grant.ts';
import { leaseOf, NEVER, tokenOf } from '../../../src/keyspace/lease.ts';
import type { Version } from './lease-book.ts';
import { PlaceChecker } from './place-checker.ts';

const times = { expiresAtMs: NEVER, serverExpiresAtMs: NEVER };
const fields = { db: 0, key: 'k', value: 'b', token: tokenOf(1) };
const offer = leaseOf({
  type: 'string',
  ...fields,
  ...times,
  grant: packedGrantOf(offerIdOf('1')),
});

/** `a` has a place for `k` before `b` begins to wait. That lock is only ever offered to `b`. */
function start() {
  const clock = { micros: 10_000_000 };
  const health = { wasFlawlessSince: () => true, overloadedUntilMicros: 0, handoverAtMicros: 0 };
  const checker = new PlaceChecker({
    book: { versionsBetween: () => [{ lease: offer } as Version] },
    nowMicros: () => clock.micros,
    health: () => health,
  });
  const process = { troubledUntilMicros: 0 };
  const repeat = (got = '1-2-0') => checker.placed(process, { owner: 'a', sent: '1-2-0', got });
  checker.began({ keys: ['k'], owner: 'a' }, process);
  repeat();
  clock.micros += 1;
  checker.began({ keys: ['k'], owner: 'b' }, { troubledUntilMicros: 0 });
  const serve = () => checker.committed([{ kind: 'put', lease: offer } as AppliedEffect]);
  return { checker, clock, process, repeat, serve };
}

test('detects a waiter that is passed, unless its process has been slow', () => {
  expect(start().serve).toThrow('a punctual waiter keeps its turn');
  const { checker, process, serve } = start();
  checker.troubled(process);
  serve();
});

test('detects a lock that has only been offered for five seconds', () => {
  const { clock, repeat } = start();
  clock.micros += 4_900_000;
  repeat();
  clock.micros += 200_000;
  expect(repeat).toThrow('no waiter starves on an idle lock');
});

test('detects a ticket that has moved back', () => {
  expect(() => start().repeat('2-1-0')).toThrow('a ticket keeps its position');
});

test('detects the token of a lease that is still an offer', () => {
  const span = { readAtMicros: 0, answeredAtMicros: 0 };
  const read = () => start().checker.granted({ keys: ['k'], owner: 'b' }, span);
  expect(read).toThrow('no client gets the token of an offer');
});
