import { describe, expect, test } from 'vitest';
import { FencepostError } from '../../src/base/errors.ts';
import { encodeConfiguration } from '../../src/raft/configuration.ts';
import type { Message } from '../../src/raft/message.ts';
import { Replica } from '../../src/raft/replica.ts';
import {
  type Configuration,
  type Entry,
  indexOf,
  NO_REPLICA,
  replicaIdOf,
  termOf,
} from '../../src/raft/types.ts';
import { Prng } from '../harness/prng.ts';
import { Driver, entryOf } from './replica-driver.ts';

/** Expects that the message is rejected as a protocol violation and changes nothing. */
function expectRejected(driver: Driver, message: Message, from = 2): void {
  expectRejection(driver, () => driver.step(from, message));
}

function expectRejection(driver: Driver, receive: (driver: Driver) => void): void {
  const before = shownState(driver);
  let failure: unknown;
  try {
    receive(driver);
  } catch (caught) {
    failure = caught;
  }
  expect(failure).toBeInstanceOf(FencepostError);
  expect(failure).toMatchObject({ code: 'PEER_PROTOCOL' });
  expect(shownState(driver)).toEqual(before);
  expect(driver.raft.hasOutput).toBe(false);
}

function shownState({ raft }: Driver): object {
  const { role, term, leader, commitIndex, lastIndex, lastTerm, configuration } = raft;
  return { role, term, leader, commitIndex, lastIndex, lastTerm, configuration };
}

function follower(): Driver {
  return new Driver({ log: [1, 2] }).append({ term: 2, previous: [2, 2], commit: 1 }).sync();
}

function leader(): Driver {
  return new Driver({ voters: [1, 2, 3] }).elect([2]).sync();
}

/** Returns an AppendEntries of term 3 with entries after (2, 2). */
function appendOf(entries: readonly Entry[]): Message {
  return {
    kind: 'append-entries',
    term: termOf(3),
    session: 1,
    previousIndex: indexOf(2),
    previousTerm: termOf(2),
    entries,
    commitIndex: indexOf(0),
  };
}

function configured(payload: Buffer): Entry {
  return { ...entryOf(3, 3), kind: 'configuration', payload };
}

const members = (voters: readonly number[], learners: readonly number[] = []): Configuration => ({
  voters: voters.map(replicaIdOf),
  outgoing: [],
  learners: learners.map(replicaIdOf),
});

const tooLarge = 2 ** 52 + 1;

describe('AppendEntries is rejected if it contains', () => {
  test.each([
    ['a gap before the first entry', [entryOf(4, 3)]],
    ['a gap between two entries', [entryOf(3, 3), entryOf(5, 3)]],
    ['an entry twice', [entryOf(3, 3), entryOf(3, 3)]],
    ['a decreasing term', [entryOf(3, 3), entryOf(4, 2)]],
    ['an entry with an earlier term than the previous entry', [entryOf(3, 1)]],
    ['an entry with a later term than the message', [entryOf(3, 4)]],
    ['a decreasing time', [entryOf(3, 3), { ...entryOf(4, 3), timeMs: 2 }]],
    ['an entry with an earlier time than the previous entry', [{ ...entryOf(3, 3), timeMs: 1 }]],
    ['an unreasonably large time', [{ ...entryOf(3, 3), timeMs: tooLarge }]],
    ['a malformed configuration', [configured(Buffer.from([9]))]],
    ['a truncated configuration', [configured(encodeConfiguration(members([1])).subarray(0, 2))]],
    ['a configuration without voters', [configured(encodeConfiguration(members([], [])))]],
    [
      'a configuration with a duplicate member',
      [configured(encodeConfiguration(members([1], [1])))],
    ],
    [
      'a configuration with the replica id 0',
      [configured(encodeConfiguration(members([NO_REPLICA])))],
    ],
  ] as const)('%s', (_what, entries) => expectRejected(follower(), appendOf(entries)));

  test('conflicting entries are not a protocol error: they get AppendRejected', () => {
    const driver = new Driver({ log: [1, 1, 2, 2] });
    driver.step(2, appendOf([{ ...entryOf(3, 3), timeMs: 1 }])).sync();
    expect(driver.sent('append-rejected')).toHaveLength(1);
  });

  test('known and conflicting entries after a matching one are accepted', () => {
    const driver = new Driver({ log: [1, 2, 2, 2] });
    driver.step(2, appendOf([entryOf(3, 2), { ...entryOf(4, 3), timeMs: 3 }])).sync();
    expect(driver.raft.lastTerm).toBe(3);
  });
});

describe('a follower rejects', () => {
  const heartbeat = { kind: 'heartbeat', readId: 0 } as const;

  test.each([2 ** 33, Number.MAX_SAFE_INTEGER])('the term %s', (term) => {
    expectRejected(follower(), { ...heartbeat, term: termOf(term), commitIndex: indexOf(0) });
    const pastEnd = { lastIndex: indexOf(9), lastTerm: termOf(9) };
    expectRejected(follower(), { kind: 'pre-vote', term: termOf(term), ...pastEnd });
    expectRejected(follower(), { kind: 'stale-term', term: termOf(term) });
  });

  const valid = { index: indexOf(9), term: termOf(3), timeMs: 9, configuration: members([1, 2]) };

  test.each([
    ['with a later term than the message', { ...valid, term: termOf(4) }],
    ['with an unreasonably large index', { ...valid, index: indexOf(tooLarge) }],
    ['with an unreasonably large time', { ...valid, timeMs: tooLarge }],
    ['without voters', { ...valid, configuration: members([]) }],
    ['with a duplicate member', { ...valid, configuration: members([1, 1]) }],
  ])('a snapshot %s', (_what, snapshot) => {
    expectRejection(follower(), (driver) =>
      driver.offer(2, { term: termOf(3), session: 1, snapshot }),
    );
  });

  test('no valid snapshot', () => {
    const driver = follower().offer(2, { term: termOf(3), session: 1, snapshot: valid });
    expect(driver.take().snapshots).toEqual([valid]);
  });
});

describe('a leader rejects', () => {
  test('an early acknowledgement past the end of its log', () => {
    const driver = leader();
    const { session } = driver.sent('append-entries')[0] ?? { session: 0 };
    const accepted = { kind: 'append-accepted', term: termOf(1), session } as const;
    expectRejected(driver, { ...accepted, kind: 'append-written', writtenIndex: indexOf(2) });
    driver.step(2, { ...accepted, matchIndex: indexOf(1) });
    expect(driver.raft.commitIndex).toBe(1);
  });

  test('the confirmation of a read round that has not started', () => {
    const driver = leader();
    expectRejected(driver, { kind: 'heartbeat-reply', term: termOf(1), readId: 1 });
    driver.step(2, { kind: 'heartbeat-reply', term: termOf(1), readId: 0 });
  });

  test('no replies from an older session or an unknown replica, but ignores them', () => {
    const driver = leader();
    const matchIndex = indexOf(99);
    driver.step(2, { kind: 'append-accepted', term: termOf(1), session: 99, matchIndex });
    driver.step(9, { kind: 'heartbeat-reply', term: termOf(1), readId: 99 });
    expect(driver.raft.role).toBe('leader');
  });
});

test('early votes do not elect a candidate before its own vote is on disk', () => {
  const driver = new Driver().tick(20).take();
  const granted = { term: termOf(0), granted: true } as const;
  driver.step(2, { kind: 'pre-vote-reply', ...granted });
  expect(driver.raft.role).toBe('candidate');
  for (const voter of [2, 3]) {
    driver.step(voter, { kind: 'request-vote-reply', ...granted, term: termOf(1) });
  }
  expect(driver.raft.role).toBe('candidate');
  driver.sync();
  expect(driver.raft.role).toBe('leader');
});

test('a leader ignores TimeoutNow', () => {
  const driver = leader();
  driver.step(2, { kind: 'timeout-now', term: termOf(1) });
  expect(driver.raft.role).toBe('leader');
});

test('a malformed configuration is not appended to the log', () => {
  const replica = new Replica({
    self: replicaIdOf(1),
    configuration: members([1]),
    hardState: { term: termOf(3), votedFor: NO_REPLICA },
    snapshot: { index: indexOf(2), term: termOf(2), timeMs: 0 },
    entries: [],
    electionTimeoutTicks: 10,
    heartbeatTicks: 2,
    prng: new Prng(1),
  });
  expect(() => replica.append(configured(Buffer.from([9])))).toThrow(FencepostError);
  expect(replica.log.lastIndex).toBe(2);
});
