import { expect, test } from 'vitest';
import type { AppliedEffect } from '../../../src/keyspace/effect.ts';
import { leaseOf, tokenOf } from '../../../src/keyspace/lease.ts';
import { indexOf, termOf } from '../../../src/raft/types.ts';
import { Scheduler } from '../world/scheduler.ts';
import { LeaseBook } from './lease-book.ts';
import { TokenChecker } from './token-checker.ts';

/** The floor of this time is 250,000. */
const wallMs = Date.UTC(2026, 0, 1, 0, 0, 1);
const absurdMs = Date.UTC(2099, 0, 1);
const office = { partition: 1, term: 1 };

function grant(token: number): AppliedEffect {
  const fields = { db: 0, key: 'a', value: 'x', token: tokenOf(token), grant: '' } as const;
  const lease = leaseOf({ type: 'string', ...fields, expiresAtMs: 9, serverExpiresAtMs: 9 });
  return { kind: 'put', minted: true, lease };
}

/** Returns a function that commits a grant which skips to `token`, as the simulator checks it. */
function committing(token: number, clockMs: number, lostToken?: number) {
  const tokens = new TokenChecker();
  const book = new LeaseBook(new Scheduler(), 1, tokens);
  const raise = { kind: 'raise-token', token: tokenOf(token - 1) } as const;
  const effects = token === 1 ? [grant(token)] : [raise, grant(token)];
  const place = { index: indexOf(1), term: termOf(1), timeMs: 0 };
  const entry = { ...place, kind: 'effects', payload: Buffer.alloc(0) } as const;
  if (lostToken !== undefined) tokens.lost(office, lostToken);
  return (beforeCommit?: (tokens: TokenChecker) => void) => {
    tokens.observe(office, { lastToken: token, wallMs: clockMs, ready: true });
    beforeCommit?.(tokens);
    book.committed(1, entry, { effects, appendedAtMicros: 0 });
    tokens.committed(office, effects);
  };
}

test("a token must be above its leader's clock, unless that is absurd", () => {
  expect(committing(250_001, wallMs)).not.toThrow();
  expect(committing(1, wallMs)).toThrow("a new token is above its leader's clock");
  expect(committing(1, absurdMs)).not.toThrow();
  expect(committing(1, 0)).not.toThrow();
});

test('tokens may skip only to the time that the clock shows', () => {
  expect(committing(250_251, wallMs + 1)).not.toThrow();
  expect(committing(250_251, wallMs)).toThrow('tokens increase by one');
  expect(committing(250_001, absurdMs)).toThrow('tokens increase by one');
});

test('a grant that commits after a dropped turn is checked against the time of the grant', () => {
  const committingLater = (token: number) => (): void => {
    const commit = committing(token, wallMs);
    commit((tokens) => {
      tokens.observe(office, { lastToken: 0, wallMs, ready: false });
      tokens.observe(office, { lastToken: token, wallMs: wallMs + 1, ready: false });
    });
  };
  expect(committingLater(250_001)).not.toThrow();
  expect(committingLater(250_251)).toThrow('tokens increase by one');
  expect(committingLater(1)).toThrow("a new token is above its leader's clock");
});

test('a token of 15 digits is rejected', () => {
  expect(committing(10 ** 15 + 1, absurdMs)).toThrow('a token has at most 15 digits');
});

test('a leader must skip lost tokens before its next grant', () => {
  expect(committing(900_001, wallMs, 900_000)).not.toThrow();
  expect(committing(250_001, wallMs, 900_000)).toThrow('a leader skips lost tokens at once');
});
