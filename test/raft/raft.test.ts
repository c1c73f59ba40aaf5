import { expect, test } from 'vitest';
import { AssertionError } from '../../src/base/errors.ts';
import { Raft } from '../../src/raft/raft.ts';
import { emptyOutput, type RaftOptions } from '../../src/raft/replica.ts';
import { indexOf, NO_REPLICA, replicaIdOf, termOf } from '../../src/raft/types.ts';
import { Prng } from '../harness/prng.ts';
import { Driver, entryOf } from './replica-driver.ts';

const payload = Buffer.from('x');

test('a single replica leads once its vote is on disk, and is ready after its no-op', () => {
  const driver = new Driver({ voters: [1] });
  driver.raft.campaign();
  expect(driver.raft.takeOutput()).toEqual({
    ...emptyOutput,
    hardState: { term: 1, votedFor: 1 },
  });
  expect(driver.raft.role).toBe('candidate');
  driver.raft.saved({ term: termOf(1), votedFor: replicaIdOf(1) });
  expect(driver.raft.role).toBe('leader');
  expect(driver.raft.takeOutput().entries).toMatchObject([{ index: 1, kind: 'noop' }]);
  expect(driver.raft.leaderReady).toBe(false);
  driver.raft.appended(indexOf(1), termOf(1));
  expect(driver.raft.leaderReady).toBe(true);
  expect(driver.raft.takeOutput().committed).toMatchObject([{ index: 1, kind: 'noop' }]);
});

test('a single replica becomes leader after its election timeout', () => {
  const driver = new Driver({ voters: [1] }).tick(20).sync();
  expect(driver.raft.role).toBe('leader');
});

test('a single replica commits the entries of a turn after their fsync (B11)', () => {
  const driver = new Driver({ voters: [1] }).elect([]).sync();
  const first = driver.raft.propose('effects', payload, 5);
  driver.raft.takeOutput();
  const second = driver.raft.propose('effects', payload, 6);
  expect(driver.raft.takeOutput().committed).toEqual([]);
  driver.raft.appended(indexOf(2), termOf(1));
  expect(driver.raft.takeOutput().committed.map(({ index }) => index)).toEqual([first]);
  driver.raft.appended(indexOf(3), termOf(1));
  expect(driver.raft.takeOutput().committed.map(({ index }) => index)).toEqual([second]);
});

test('a restarted single replica applies the entries after its checkpoint', () => {
  const driver = new Driver({ voters: [1], log: [1, 1, 2, 2], compacted: 2 }).elect([]).sync();
  expect(driver.committed.map(({ index, term }) => [index, term])).toEqual([
    [3, 2],
    [4, 2],
    [5, 3],
  ]);
});

test('while the disk is stalled, a replica keeps only its last heartbeat reply', () => {
  const { raft } = new Driver({ voters: [1, 2, 3] });
  const [term, leader] = [termOf(5), replicaIdOf(2)];
  const heartbeat = { kind: 'heartbeat', term, commitIndex: indexOf(0) } as const;
  for (let readId = 0; readId < 100; readId += 1) raft.step(leader, { ...heartbeat, readId });
  expect(raft.takeOutput().messages).toEqual([]);
  raft.saved({ term, votedFor: NO_REPLICA });
  expect(raft.takeOutput().messages).toEqual([
    { to: leader, message: { kind: 'heartbeat-reply', term, readId: 99 } },
  ]);
});

test('an idle replica always returns the same output object', () => {
  const driver = new Driver({ voters: [1] }).elect([]).sync();
  expect(driver.raft.hasOutput).toBe(false);
  expect(driver.raft.takeOutput()).toBe(emptyOutput);
});

test('while the disk accepts no writes, heartbeats get replies, and votes and entries wait', () => {
  const driver = new Driver().append({ term: 1, terms: [1] }).sync();
  const heartbeat = { kind: 'heartbeat', term: termOf(1), readId: 0 } as const;
  driver.append({ term: 1, previous: [1, 1], terms: [1] });
  driver.step(2, { ...heartbeat, commitIndex: indexOf(1) });
  const { raft } = driver;
  const output = raft.takeOutput(false);
  expect(output.entries).toEqual([]);
  expect(output.messages.map(({ message }) => message.kind)).toEqual(['heartbeat-reply']);
  expect([raft.hasOutputToSend, raft.hasOutput]).toEqual([false, true]);

  const log = { lastIndex: indexOf(9), lastTerm: termOf(1) };
  driver.step(3, { kind: 'request-vote', term: termOf(2), ...log, transfer: true });
  expect([raft.term, raft.hasOutputToSend]).toEqual([2, false]);
  const write = raft.takeOutput();
  expect(write).toMatchObject({ hardState: { term: 2, votedFor: 3 }, messages: [] });
  expect(write.entries).toMatchObject([{ index: 2 }]);
  raft.saved({ term: termOf(2), votedFor: replicaIdOf(3) });
  expect(raft.takeOutput(false).messages).toMatchObject([{ to: 3, message: { granted: true } }]);
});

test('compaction drops entries and keeps the term of the last one', () => {
  const driver = new Driver({ voters: [1] }).elect([]).sync();
  for (let at = 0; at < 5; at += 1) driver.raft.propose('effects', payload, at);
  driver.sync();
  driver.raft.compact(indexOf(6));
  driver.raft.compact(indexOf(2));
  expect([driver.raft.lastIndex, driver.raft.lastTerm]).toEqual([6, 1]);
  expect(driver.raft.propose('effects', payload, 9)).toBe(7);
  expect(driver.sync().committed.at(-1)?.index).toBe(7);
});

test('entries cannot be compacted before they are handed out', () => {
  const driver = new Driver({ voters: [1] }).elect([]).sync();
  driver.raft.propose('effects', payload, 1);
  expect(() => driver.raft.compact(indexOf(2))).toThrow(/handed out/);
});

test.each([
  { name: 'a gap', entries: [entryOf(1, 1), entryOf(3, 1)], term: 1, message: /gap/ },
  { name: 'a decreasing term', entries: [entryOf(1, 2), entryOf(2, 1)], term: 2, message: /terms/ },
  {
    name: 'a decreasing time',
    entries: [entryOf(1, 1), { ...entryOf(2, 1), timeMs: 0 }],
    term: 1,
    message: /time/,
  },
  {
    name: 'an entry of a later term than the hard state',
    entries: [entryOf(1, 2)],
    term: 1,
    message: /later term/,
  },
])('a recovered log with $name is rejected', ({ entries, term, message }) => {
  expect(() => new Raft({ ...optionsOf(term), entries })).toThrow(message);
  expect(() => new Raft(optionsOf(term))).not.toThrow();
});

test('a configuration without voters or with a duplicate member is rejected', () => {
  const one = [replicaIdOf(1)];
  for (const configuration of [
    { voters: one, outgoing: [], learners: one },
    { voters: [...one, ...one], outgoing: [], learners: [] },
    { voters: [], outgoing: [], learners: one },
    { voters: [], outgoing: one, learners: [] },
  ]) {
    expect(() => new Raft({ ...optionsOf(1), configuration })).toThrow(AssertionError);
  }
});

test('equal inputs produce equal outputs', () => {
  const run = (): string => {
    const driver = new Driver({ seed: 7 }).tick(30).sync();
    driver.append({ term: 3, terms: [1, 3], commit: 1 }).sync();
    driver.tick(40).sync();
    return JSON.stringify([driver.messages, driver.entries, driver.hardStates, driver.committed]);
  };
  expect(run()).toBe(run());
});

test('progress lists all other replicas in id order', () => {
  const driver = new Driver({ self: 2, voters: [1, 2, 3], learners: [4] }).elect([1, 3]).sync();
  driver.accept(3, 1, 2);
  expect(driver.raft.progress()).toMatchObject([
    { id: 1, isLearner: false, state: 'probe', matchIndex: 0, isActive: false },
    { id: 3, isLearner: false, state: 'replicate', matchIndex: 1, isActive: true },
    { id: 4, isLearner: true, state: 'probe', matchIndex: 0, isActive: false },
  ]);
  driver.step(1, { kind: 'stale-term', term: termOf(3) });
  expect(driver.raft.progress()).toEqual([]);
});

function optionsOf(term: number): RaftOptions {
  return {
    self: replicaIdOf(1),
    configuration: { voters: [replicaIdOf(1)], outgoing: [], learners: [] },
    hardState: { term: termOf(term), votedFor: NO_REPLICA },
    snapshot: { index: indexOf(0), term: termOf(0), timeMs: 0 },
    entries: [],
    electionTimeoutTicks: 10,
    heartbeatTicks: 1,
    prng: new Prng(1),
  };
}
