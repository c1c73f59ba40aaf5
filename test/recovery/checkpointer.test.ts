import { afterAll, expect, onTestFinished, test, vi } from 'vitest';
import { AssertionError, FencepostError } from '../../src/base/errors.ts';
import { limits } from '../../src/base/limits.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { tokenOf } from '../../src/keyspace/lease.ts';
import { Compaction } from '../../src/partition/compaction.ts';
import { Partition } from '../../src/partition/partition.ts';
import { Raft } from '../../src/raft/raft.ts';
import { indexOf, NO_REPLICA, type ReplicaId, replicaIdOf, termOf } from '../../src/raft/types.ts';
import { Checkpointer, type CheckpointStore } from '../../src/recovery/checkpointer.ts';
import type { Checkpoint } from '../../src/store/types.ts';
import { Prng } from '../harness/prng.ts';

const self = replicaIdOf(2 ** 20 + 1);

const realLimits = { ...limits };
Object.assign(limits, { checkpointRowCount: 400, batchRowCount: 20 });
afterAll(() => void Object.assign(limits, realLimits));

function storeThat(checkpoint: CheckpointStore['checkpoint']): CheckpointStore {
  return {
    checkpoint,
    logBytesSinceCheckpoint: () => 0,
    segmentCount: 1,
    pinningPartitions: [],
  };
}

test('checkpoints are written one at a time, with the state committed at their start', async () => {
  const written: number[] = [];
  let finish = (): void => undefined;
  const checkpoint = ({ changes }: Checkpoint): Promise<void> => {
    written.push([...changes].length);
    return new Promise((resolve) => {
      finish = resolve;
    });
  };
  const checkpointer = new Checkpointer(storeThat(checkpoint), [changedPartition()]);
  checkpointer.maybeBegin();
  checkpointer.maybeBegin();
  finish();
  await checkpointer.idle();
  checkpointer.maybeBegin();
  expect(written).toEqual([limits.checkpointRowCount]);
  expect(checkpointer.count).toBe(1);
});

test.each([
  ['is written once the log has its entries', false, 1],
  ['is dropped if the node stops first', true, 0],
])("a checkpoint that is ahead of the leader's own log %s", async (_, stops, count) => {
  const partition = changedPartition();
  let durableIndex = partition.appliedIndex - 1;
  Object.defineProperty(partition.raft, 'durableIndex', { get: () => durableIndex });
  const written: number[] = [];
  const store = storeThat(async ({ index }) => void written.push(index));
  const checkpointer = new Checkpointer(store, [partition]);
  checkpointer.maybeBegin();
  checkpointer.maybeBegin();
  expect(written).toEqual([]);
  if (stops) await checkpointer.stop();
  durableIndex += 1;
  if (!stops) checkpointer.maybeBegin();
  await checkpointer.idle();
  expect([written.length, checkpointer.count]).toEqual([count, count]);
});

test('a checkpoint asks for further turns until its digest is complete', async () => {
  const { digestedLeasesPerTurn } = limits;
  Object.assign(limits, { digestedLeasesPerTurn: 1 });
  onTestFinished(() => void Object.assign(limits, { digestedLeasesPerTurn }));
  const partition = changedPartition();
  const checkpointer = new Checkpointer(
    storeThat(() => Promise.resolve()),
    [partition],
  );
  let turnCount = 1;
  while (checkpointer.maybeBegin()) turnCount += 1;
  // A turn hashes at least one chunk of rows.
  expect(turnCount).toBe(Math.ceil(limits.checkpointRowCount / 256));
  expect(turnCount).toBeGreaterThan(1);
  await checkpointer.idle();
  expect(checkpointer.count).toBe(1);
});

test('fewer changes cause no checkpoint', () => {
  const partition = changedPartition([self], limits.checkpointRowCount - 1);
  const checkpoint = (): Promise<void> => expect.unreachable();
  const checkpointer = new Checkpointer(storeThat(checkpoint), [partition]);
  checkpointer.maybeBegin();
  return expect(checkpointer.idle()).resolves.toBeUndefined();
});

test.each([
  ['a cluster node', false, 1],
  ['a single node', true, 0],
])(
  'many changes allow a longer log only if it is not kept in memory: %s',
  async (_, isAlone, count) => {
    const partition = changedPartition([self], limits.batchRowCount, isAlone);
    const logBytesSinceCheckpoint = () => limits.checkpointLogBytes;
    const store = { ...storeThat(() => Promise.resolve()), logBytesSinceCheckpoint };
    const checkpointer = new Checkpointer(store, [partition]);
    checkpointer.maybeBegin();
    await checkpointer.idle();
    expect(checkpointer.count).toBe(count);
  },
);

test('a partition whose old versions take much memory gets a checkpoint', async () => {
  const partition = changedPartition([self], 1);
  const options = { findRetaining: () => partition };
  const checkpointer = new Checkpointer(
    storeThat(() => Promise.resolve()),
    [partition],
    options,
  );
  checkpointer.maybeBegin();
  await checkpointer.idle();
  expect(checkpointer.count).toBe(1);
});

test('stopping cancels the running checkpoint', async () => {
  const states: unknown[] = [];
  const checkpoint = async ({ isCancelled }: Checkpoint): Promise<void> => {
    states.push(isCancelled?.());
    await Promise.resolve();
    states.push(isCancelled?.());
  };
  const checkpointer = new Checkpointer(storeThat(checkpoint), [changedPartition()]);
  checkpointer.maybeBegin();
  await checkpointer.stop();
  expect([states, checkpointer.count]).toEqual([[false, true], 0]);
});

test('a failed checkpoint write does not cause an unhandled rejection', async () => {
  const failure = new FencepostError('DISK_FULL', 'no space left');
  const refuse = (): Promise<void> => Promise.reject(failure);
  const checkpointer = new Checkpointer(storeThat(refuse), [changedPartition()]);
  checkpointer.maybeBegin();
  await expect(checkpointer.idle()).resolves.toBeUndefined();
  expect(checkpointer.count).toBe(0);
});

test('a broken invariant is not reported as a disk failure', async () => {
  const breaks = (): Promise<void> => Promise.reject(new AssertionError('never'));
  const checkpointer = new Checkpointer(storeThat(breaks), [changedPartition()]);
  checkpointer.maybeBegin();
  await expect(checkpointer.idle()).rejects.toThrow('never');
});

test.each([
  [1, limits.checkpointLogBytes / 8, Infinity, 0],
  [1, limits.checkpointLogBytes / 2, Infinity, limits.checkpointLogBytes / 4],
  [1, limits.checkpointLogBytes, Infinity, 1e9],
  [4, limits.checkpointLogBytes / 32, Infinity, 0],
  [4, limits.checkpointLogBytes / 4, Infinity, 1e9],
  [256, limits.checkpointLogBytesMin, Infinity, 1e9],
  [1, limits.checkpointLogBytes / 2, 8 * limits.checkpointLogBytes, 1e9],
])('%i data partitions share the log limit: %i bytes each', async (count, bytes, memory, data) => {
  const begun: number[] = [];
  const checkpoint = ({ partition }: Checkpoint): Promise<void> => {
    begun.push(partition);
    return Promise.resolve();
  };
  for (const logBytes of [bytes - 1, bytes]) {
    const store = { ...storeThat(checkpoint), logBytesSinceCheckpoint: () => logBytes };
    const partitions = Array.from({ length: 1 + count }, () => changedPartition([self], 1));
    for (const { keyspace } of partitions)
      Object.defineProperty(keyspace, 'byteCount', { value: data });
    const checkpointer = new Checkpointer(store, partitions, { memoryBytesMax: () => memory });
    checkpointer.maybeBegin();
    await checkpointer.idle();
    expect(begun).toEqual(logBytes < bytes ? [] : [0]);
  }
});

test.each([
  ['has the entries of the last checkpoint', 20, limits.checkpointLogBytes / 8],
  ['can still continue from the log', 10, limits.checkpointLogBytes],
  ['has not answered since the election', 0, limits.checkpointLogBytes],
  ['needs a snapshot anyway', 9, limits.checkpointLogBytes / 8],
])('the length of the log if a silent follower %s', async (_, matchIndex, dueBytes) => {
  const partition = changedPartition([self], 1);
  const configuration = partition.raft.configurationAt(indexOf(0));
  let appliedIndex = 0;
  let logBytes = 0;
  Object.defineProperty(partition, 'appliedIndex', { get: () => appliedIndex });
  Object.defineProperties(partition.raft, {
    durableIndex: { get: () => appliedIndex },
    configurationAt: { value: () => configuration },
    progress: { value: () => [{ matchIndex, nextIndex: 15, isActive: false, state: 'probe' }] },
    compact: { value: () => undefined },
  });
  const compaction = new Compaction(partition.raft, indexOf(0));
  partition.compactUpTo = (index) => compaction.upTo(index, indexOf(appliedIndex));
  partition.hasFollowerBefore = (index) => compaction.hasFollowerBefore(index);
  const store = { ...storeThat(() => Promise.resolve()), logBytesSinceCheckpoint: () => logBytes };
  const checkpointer = new Checkpointer(store, [partition]);
  for (appliedIndex of [10, 20]) await checkpointer.write(partition);
  appliedIndex = 30;
  for (logBytes of [dueBytes - 1, dueBytes]) {
    checkpointer.maybeBegin();
    await checkpointer.idle();
    expect(checkpointer.count).toBe(logBytes < dueBytes ? 2 : 3);
  }
});

test('no checkpoint is written while the replica does not know its members', async () => {
  const checkpoint = (): Promise<void> => Promise.reject(new AssertionError('no members'));
  for (const segmentCount of [1, 99]) {
    const store = { ...storeThat(checkpoint), segmentCount, pinningPartitions: [0] };
    const checkpointer = new Checkpointer(store, [changedPartition([])]);
    checkpointer.maybeBegin();
    await expect(checkpointer.idle()).resolves.toBeUndefined();
  }
});

test('no checkpoint hides a no-op that calls for a recovery period', async () => {
  const partition = changedPartition();
  const { keyspace, policies } = partition;
  const checkpoint = vi.fn(() => Promise.resolve());
  const checkpointer = new Checkpointer(storeThat(checkpoint), [partition]);
  const place = { index: indexOf(1), term: termOf(1), timeMs: 0, payload: Buffer.of(1) };
  for (const kind of ['noop', 'time', 'effects'] as const) {
    policies.recovery.entryApplies({ ...place, kind }, keyspace);
    while (checkpointer.maybeBegin());
    await checkpointer.idle();
    expect(checkpoint).toHaveBeenCalledTimes(kind === 'effects' ? 1 : 0);
  }
});

/** A partition with enough changes for a checkpoint, none of which are in the log. */
function changedPartition(
  voters: readonly ReplicaId[] = [self],
  keyCount: number = limits.checkpointRowCount,
  isOnlyReplica = false,
): Partition {
  const committed = new CommittedState(limits.databaseCount);
  const keyspace = new Keyspace(committed, { leaseGuardPercent: 0 });
  for (let at = 0; at < keyCount; at += 1) keyspace.put(0, `k${at}`, 'me', 600_000);
  keyspace.seal(1);
  keyspace.commit(1, 0);
  const start = { index: indexOf(0), term: termOf(0), timeMs: 0 };
  const raft = new Raft({
    self,
    configuration: { voters, outgoing: [], learners: [] },
    hardState: { term: termOf(0), votedFor: NO_REPLICA },
    snapshot: start,
    entries: [],
    electionTimeoutTicks: 10,
    heartbeatTicks: 1,
    prng: new Prng(1),
  });
  return new Partition({
    id: 0,
    raft,
    keyspace,
    appliedIndex: start.index,
    appliedTerm: start.term,
    appliedTimeMs: start.timeMs,
    monotonicMs: 0,
    graceMs: 0,
    isOnlyReplica,
    lostToken: tokenOf(0),
  });
}
