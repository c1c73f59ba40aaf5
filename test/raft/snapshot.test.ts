import { expect, test } from 'vitest';
import { encodeConfiguration } from '../../src/raft/configuration.ts';
import { Raft } from '../../src/raft/raft.ts';
import {
  indexOf,
  NO_REPLICA,
  replicaIdOf,
  type SnapshotMetadata,
  termOf,
} from '../../src/raft/types.ts';
import { Prng } from '../harness/prng.ts';
import { Driver, entryOf } from './replica-driver.ts';

const payload = Buffer.from('x');

const configuration = {
  voters: [1, 2, 3].map(replicaIdOf),
  outgoing: [],
  learners: [replicaIdOf(7)],
};

function snapshotAt(index: number, term: number): SnapshotMetadata {
  return { index: indexOf(index), term: termOf(term), timeMs: index, configuration };
}

function install(driver: Driver, index: number, term: number, session = 1): Driver {
  const snapshot = snapshotAt(index, term);
  return driver.offer(2, { term: driver.raft.term, session, snapshot });
}

/** Returns a leader of term 1 that has compacted its log up to 4. Replica 3 has only the no-op. */
function compactedLeader(): Driver {
  const driver = new Driver().elect().sync().accept(2, 1, 1).accept(3, 1, 2).sync();
  for (let at = 0; at < 3; at += 1) driver.raft.propose('effects', payload, 0);
  driver.sync().accept(2, 4, 1).sync();
  driver.raft.compact(indexOf(4));
  driver.messages = [];
  return driver;
}

function reject(driver: Driver, previousIndex: number, hintIndex: number): Driver {
  return driver.step(3, {
    kind: 'append-rejected',
    term: termOf(1),
    session: 2,
    previousIndex: indexOf(previousIndex),
    hintIndex: indexOf(hintIndex),
    hintTerm: termOf(1),
  });
}

const reply = { kind: 'heartbeat-reply', term: termOf(1), readId: 0 } as const;

test('a follower that needs compacted entries gets a snapshot (thesis 5.3, B23)', () => {
  const driver = reject(compactedLeader(), 4, 1).take();
  expect(driver.snapshotRequests).toEqual([{ to: 3, term: 1, session: 2 }]);
  expect(driver.raft.progress()[1]).toMatchObject({ state: 'snapshot', matchIndex: 1 });
  driver.raft.propose('effects', payload, 0);
  driver.take();
  for (let round = 0; round < 20; round += 1) driver.tick(2).step(2, reply).step(3, reply).take();
  expect(driver.snapshotRequests).toHaveLength(1);
  expect(driver.sent('append-entries').filter(({ to }) => to === 3)).toEqual([]);
});

test('a follower that accepts a snapshot gets the entries after it (B13)', () => {
  const driver = reject(compactedLeader(), 4, 1).take();
  driver.raft.propose('effects', payload, 0);
  driver.raft.snapshotSent(replicaIdOf(3), 2, indexOf(4));
  driver.take();
  driver.messages = [];
  driver.accept(3, 4, 2).take();
  expect(driver.raft.progress()[1]).toMatchObject({ state: 'replicate', matchIndex: 4 });
  expect(driver.sent('append-entries')).toMatchObject([
    { to: 3, previousIndex: 4, entries: [{ index: 5 }] },
  ]);
});

test('a follower that catches up on its own no longer needs a snapshot', () => {
  const driver = reject(compactedLeader(), 4, 1).take();
  driver.accept(3, 3, 2);
  expect(driver.raft.progress()[1]?.state).toBe('snapshot');
  driver.accept(3, 4, 2);
  expect(driver.raft.progress()[1]?.state).toBe('replicate');
});

test('a failed snapshot is requested again once the follower replies', () => {
  const driver = reject(compactedLeader(), 4, 1).take();
  driver.raft.snapshotFailed(replicaIdOf(3), 2);
  driver.take();
  expect(driver.raft.progress()[1]?.state).toBe('probe');
  expect(driver.snapshotRequests).toHaveLength(1);
  driver.tick(4).step(3, reply).take();
  expect(driver.sent('append-entries')).toMatchObject([{ to: 3, previousIndex: 4 }]);
  reject(driver, 4, 1).take();
  expect(driver.snapshotRequests).toHaveLength(2);
});

test('a leader probes a follower that received a snapshot but never accepted it', () => {
  const driver = reject(compactedLeader(), 4, 1).take();
  driver.raft.snapshotSent(replicaIdOf(3), 2, indexOf(4));
  driver.tick(6).step(2, reply).step(3, reply).take();
  // The follower may still be installing it, so a rejection means nothing yet.
  reject(driver, 4, 1).take();
  expect(driver.snapshotRequests).toHaveLength(1);
  driver.messages = [];
  driver.tick(4).step(2, reply).step(3, reply).take();
  expect(driver.sent('append-entries')).toMatchObject([{ to: 3, previousIndex: 4, entries: [] }]);
  reject(driver, 4, 1).take();
  expect(driver.snapshotRequests).toHaveLength(2);
});

test('the result of a snapshot from another session is ignored (B15)', () => {
  const driver = reject(compactedLeader(), 4, 1).take();
  driver.raft.snapshotFailed(replicaIdOf(3), 1);
  driver.raft.snapshotSent(replicaIdOf(3), 9, indexOf(4));
  driver.tick(40);
  expect(driver.raft.progress()).toEqual([]);
  driver.raft.snapshotSent(replicaIdOf(3), 2, indexOf(4));
  const other = reject(compactedLeader(), 4, 1).take();
  other.raft.snapshotFailed(replicaIdOf(3), 1);
  expect(other.raft.progress()[1]?.state).toBe('snapshot');
});

test('a snapshot ahead of the log replaces it, once it is on disk (thesis 5.3)', () => {
  const driver = new Driver({ log: [1, 1], term: 2 }).step(2, {
    kind: 'heartbeat',
    term: termOf(2),
    commitIndex: indexOf(1),
    readId: 0,
  });
  driver.sync();
  driver.messages = [];
  install(driver, 5, 2).take();
  expect(driver.snapshots).toEqual([snapshotAt(5, 2)]);
  expect(driver.messages).toEqual([]);
  expect(driver.raft.lastIndex).toBe(2);
  driver.raft.snapshotInstalled(indexOf(5), termOf(2));
  driver.take();
  expect(driver.sent('append-accepted')).toMatchObject([{ to: 2, session: 1, matchIndex: 5 }]);
  const { raft } = driver;
  expect([raft.lastIndex, raft.lastTerm, raft.commitIndex, raft.durableIndex]).toEqual([
    5, 2, 5, 5,
  ]);
  expect(raft.lastTimeMs).toBe(5);
  expect(raft.configuration).toEqual(configuration);
});

test('a snapshot replaces a longer log that conflicts with it (thesis 5.3, B13)', () => {
  const driver = install(new Driver({ log: [1, 1, 1, 1], term: 3 }), 3, 2).sync();
  expect([driver.raft.lastIndex, driver.raft.lastTerm]).toEqual([3, 2]);
  driver.append({ term: 3, previous: [3, 2], terms: [3], commit: 4 }).sync();
  expect(driver.committed.map(({ index }) => index)).toEqual([4]);
});

test('a snapshot that the log contains only advances the commit index (thesis 5.3)', () => {
  const driver = install(new Driver({ log: [1, 1, 2, 2] }), 3, 2).sync();
  expect(driver.snapshots).toEqual([]);
  expect([driver.raft.lastIndex, driver.raft.commitIndex]).toEqual([4, 3]);
  expect(driver.committed).toHaveLength(3);
  expect(driver.sent('append-accepted')).toMatchObject([{ matchIndex: 3 }]);
});

test('a follower accepts an old snapshot at its commit index without installing it (B13)', () => {
  const driver = new Driver({ log: [1, 1], term: 1 });
  driver.append({ term: 1, previous: [2, 1], commit: 2 }).sync();
  driver.messages = [];
  install(driver, 1, 1).sync();
  expect(driver.snapshots).toEqual([]);
  expect(driver.sent('append-accepted')).toMatchObject([{ matchIndex: 2 }]);
});

test('a snapshot from a leader of an older term is rejected', () => {
  const driver = new Driver({ term: 5 });
  const snapshot = snapshotAt(9, 4);
  driver.offer(2, { term: termOf(4), session: 1, snapshot }).take();
  expect(driver.snapshots).toEqual([]);
  expect(driver.sent('stale-term')).toMatchObject([{ to: 2, term: 5 }]);
});

test('while a snapshot is being installed, entries are ignored and nothing is applied', () => {
  const driver = install(new Driver({ log: [1, 1], term: 2 }), 5, 2).take();
  driver.append({ term: 2, previous: [1, 1], terms: [2], commit: 2 }).take();
  expect([driver.entries, driver.committed, driver.messages]).toEqual([[], [], []]);
  install(driver, 8, 2).take();
  expect(driver.snapshots).toHaveLength(1);
});

test('a replica starts no election while it installs a snapshot', () => {
  const driver = install(new Driver({ term: 2 }), 5, 2)
    .take()
    .tick(60);
  expect(driver.raft.role).toBe('follower');
});

test('a snapshot installed after a leader change is not acknowledged (B15)', () => {
  const driver = install(new Driver({ term: 2 }), 5, 2).take();
  driver.append({ from: 3, term: 3, session: 1, previous: [6, 3] }).take();
  driver.raft.saved({ term: termOf(3), votedFor: replicaIdOf(0) });
  driver.raft.snapshotInstalled(indexOf(5), termOf(2));
  driver.take();
  expect(driver.raft.commitIndex).toBe(5);
  expect(driver.messages).toEqual([]);
});

test('a write from before a snapshot confirms no entries after it (B12, B13)', () => {
  const driver = new Driver({ log: [1], term: 1 });
  driver.append({ term: 1, previous: [1, 1], terms: [1, 1] }).take();
  driver.append({ term: 4, previous: [1, 1], terms: [2] }).take();
  install(driver, 5, 4).take();
  driver.raft.saved({ term: termOf(4), votedFor: replicaIdOf(0) });
  driver.raft.snapshotInstalled(indexOf(5), termOf(4));
  driver.raft.appended(indexOf(3), termOf(1));
  driver.raft.appended(indexOf(2), termOf(2));
  expect(driver.raft.durableIndex).toBe(5);
});

test('a restart recovers the configurations of the snapshot and the log (B14)', () => {
  const later = { ...configuration, outgoing: [replicaIdOf(1)] };
  const entry = { ...entryOf(6, 2), kind: 'configuration' } as const;
  const raft = new Raft({
    self: replicaIdOf(1),
    configuration: { voters: [replicaIdOf(1)], outgoing: [], learners: [] },
    hardState: { term: termOf(2), votedFor: NO_REPLICA },
    snapshot: snapshotAt(5, 2),
    entries: [{ ...entry, payload: encodeConfiguration(later) }],
    electionTimeoutTicks: 10,
    heartbeatTicks: 1,
    prng: new Prng(1),
  });
  expect(raft.configurationAt(indexOf(5))).toEqual(configuration);
  expect(raft.configuration).toEqual(later);
});
