import { expect, test } from 'vitest';
import type { AppliedEffect } from '../../../src/keyspace/effect.ts';
import { noteChannel } from '../../../src/keyspace/effect.ts';
import { leaseOf, tokenOf } from '../../../src/keyspace/lease.ts';
import { FinalChecker, notesOf } from './final-checker.ts';
import type { Version } from './lease-book.ts';

const times = { expiresAtMs: 9_000, serverExpiresAtMs: 9_000 };
const fields = { db: 0, key: 'k', value: 'x', token: tokenOf(1), grant: '' } as const;
const lease = leaseOf({ type: 'string', ...fields, ...times });
const grant = { kind: 'put', lease, minted: true } as AppliedEffect;
const note = { kind: 'spublish', channel: noteChannel, message: notesOf('k', 'x')[0] };

/** The owner `x` releases `k` on a leader that has started from `skippedIndex`. */
function start({ skippedIndex = 0, isHeld = false } = {}) {
  const versions = [{ lease: isHeld ? lease : undefined, appendedAtMicros: 0 }] as Version[];
  const book = { versionsOf: () => versions };
  const checker = new FinalChecker({ book, partitionCount: 1, nowMicros: () => 10 });
  checker.began({ keys: ['k'], owner: 'x', keepMs: 0 });
  checker.skipped(1, { id: 1, index: skippedIndex }, true);
  const policies = { endedOwners: { size: 0 } };
  checker.observe(1, { id: 1, raft: { isLeader: true, term: 1 }, policies });
  const commit = (index: number, effect: unknown, timeMs = 0) => {
    const entry = { partition: 1, index, term: 1, timeMs, appendedAtMicros: index };
    checker.committed(entry, [effect as AppliedEffect]);
  };
  const reply = (count: number, isTrusted = false) =>
    checker.replied('x', { count, isTrusted, readAtMicros: 4, answeredAtMicros: 6 });
  return { checker, commit, reply };
}

test('detects a lease of an owner that the leader must know to have ended', () => {
  const { commit } = start({ skippedIndex: 4 });
  commit(5, note);
  expect(() => commit(6, grant, 119_000)).toThrow('an owner that has ended gets no lease');
});

test('detects such a lease even if it equals the one that was released', () => {
  const { commit } = start();
  commit(1, grant);
  commit(2, { kind: 'delete', db: 0, key: 'k' });
  commit(3, note);
  expect(() => commit(4, grant)).toThrow('an owner that has ended gets no lease');
});

test.each([
  ['the leader has started from a later checkpoint', 5, 0],
  ['two minutes have passed', 0, 120_000],
])('counts the lock as left behind if %s', (_, skippedIndex, timeMs) => {
  const { checker, commit } = start({ skippedIndex, isHeld: true });
  commit(5, note);
  checker.released('x');
  commit(6, grant, timeMs);
  checker.finish();
  expect(checker.leftCount).toBe(1);
});

test('detects a lease that outlasts its release', () => {
  const { checker } = start({ isHeld: true });
  checker.released('x');
  expect(() => checker.finish()).toThrow('a final release leaves no lock');
});

test('detects a reply of 0 to a caller that still trusts its lease', () => {
  const { checker, reply } = start();
  reply(0, true);
  expect(() => checker.finish()).toThrow('a release in time shows no loss');
});

test('accepts different replies only if the power has failed before an early one was safe', () => {
  const finishAfterLossAt = (index: number) => {
    const { checker, commit, reply } = start();
    reply(0);
    reply(1);
    commit(index, { kind: 'flush-scripts' });
    checker.powerLost();
    checker.finish();
  };
  finishAfterLossAt(3);
  expect(() => finishAfterLossAt(7)).toThrow('every copy of a final release gets the same reply');
});
