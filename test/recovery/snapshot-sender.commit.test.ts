import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import type { Partition } from '../../src/partition/partition.ts';
import { indexOf, replicaOf, termOf } from '../../src/raft/types.ts';
import { encodeCheckpointMeta } from '../../src/recovery/checkpointer.ts';
import {
  decodeSnapshotPart,
  type SnapshotPart,
  SnapshotSender,
} from '../../src/recovery/snapshot-transfer.ts';
import type { KeyAndValue } from '../../src/store/platform.ts';
import { collectGarbage } from '../harness/garbage.ts';

test('closing a sender waits for its readers, and prevents new transfers', async () => {
  const calls: string[] = [];
  const note = (call: string): void => void calls.push(call);
  const checkpoint = { index: indexOf(9), term: termOf(1), timeMs: 0, meta: Buffer.from([1]) };
  const sender = new SnapshotSender({
    openSnapshot: () => {
      note('open');
      const read = () => Promise.resolve([]);
      return Promise.resolve({ checkpoint, read, close: () => Promise.resolve(note('close')) });
    },
    send: () => true,
    isLinked: () => true,
    onProgress: () => undefined,
    log: () => undefined,
  });
  const raft = { self: replicaOf(1, 1), role: 'leader', snapshotFailed: () => note('failed') };
  // A transfer uses only these properties of a group.
  const partition = { id: 0, raft } as unknown as Partition;
  const request = { to: replicaOf(2, 1), term: termOf(1), session: 1 };
  sender.start(partition, request);
  await new Promise((resolve) => setImmediate(resolve));
  await sender.close();
  sender.start(partition, request);
  await new Promise((resolve) => setImmediate(resolve));
  expect(calls).toEqual(['open', 'failed', 'close']);
});

/** A group that records how a transfer ends. */
function recordingGroup(note: (call: string) => void): Partition {
  const raft = {
    self: replicaOf(1, 1),
    role: 'leader',
    term: termOf(1),
    configurationAt: () => ({ voters: [], outgoing: [], learners: [] }),
    snapshotSent: () => note('sent'),
    snapshotFailed: () => note('failed'),
  };
  // A transfer uses only these properties of a group.
  return { id: 0, raft } as unknown as Partition;
}

/** Runs all pending callbacks that do not depend on the test. */
async function runPendingCallbacks(): Promise<void> {
  for (let turn = 0; turn < 20; turn += 1) await new Promise((resolve) => setImmediate(resolve));
}

test("a snapshot larger than the link's buffer arrives completely, part by part", async () => {
  const calls: string[] = [];
  const waiting: SnapshotPart[] = [];
  const meta = encodeCheckpointMeta({
    configuration: { voters: [], outgoing: [], learners: [] },
    keyspace: undefined,
  });
  const checkpoint = { index: indexOf(9), term: termOf(1), timeMs: 0, meta };
  const rows = [1, 2, 3, 4, 5].map((each): KeyAndValue => [Buffer.from([each]), Buffer.alloc(9)]);
  const sender = new SnapshotSender({
    openSnapshot: () => {
      const left = [...rows];
      const read = () => Promise.resolve(left.splice(0, 1));
      return Promise.resolve({ checkpoint, read, close: () => Promise.resolve() });
    },
    send: (_nodeId, body) => waiting.length < 2 && waiting.push(decodeSnapshotPart(body)) > 0,
    isLinked: () => true,
    onProgress: () => undefined,
    log: () => undefined,
  });
  sender.start(
    recordingGroup((call) => calls.push(call)),
    {
      to: replicaOf(2, 1),
      term: termOf(1),
      session: 1,
    },
  );
  const arrived: string[] = [];
  for (let round = 0; round < 10; round += 1) {
    await runPendingCallbacks();
    const part = waiting.shift();
    if (part === undefined) break;
    arrived.push(part.kind === 'rows' ? `row ${part.rows[0]?.[0][0]}` : part.kind);
    // The receiver has the part. The link reports only later that it has room again.
    sender.receive(2, { kind: 'taken', transfer: part.transfer });
    await runPendingCallbacks();
    sender.writable(2);
  }
  expect(calls).toEqual(['sent']);
  expect(arrived).toEqual(['begin', 'row 1', 'row 2', 'row 3', 'row 4', 'row 5', 'end']);
});

test('a transfer that waits for room is cancelled when the link is lost', async () => {
  const calls: string[] = [];
  let linked = true;
  const checkpoint = { index: indexOf(9), term: termOf(1), timeMs: 0, meta: Buffer.from([1]) };
  const sender = new SnapshotSender({
    openSnapshot: () => {
      const read = () => Promise.resolve([]);
      return Promise.resolve({ checkpoint, read, close: () => Promise.resolve() });
    },
    send: () => false,
    isLinked: () => linked,
    onProgress: () => undefined,
    log: () => undefined,
  });
  const group = recordingGroup((call) => calls.push(call));
  const request = { to: replicaOf(2, 1), term: termOf(1), session: 1 };
  sender.start(group, request);
  await runPendingCallbacks();
  for (let tick = 0; tick <= limits.snapshotIdleTicksMax; tick += 1) sender.tick();
  await runPendingCallbacks();
  expect(calls).toEqual([]);
  sender.abortTransfersTo(2);
  await runPendingCallbacks();
  expect(calls).toEqual(['failed']);
  linked = false;
  sender.start(group, request);
  await runPendingCallbacks();
  expect(calls).toEqual(['failed', 'failed']);
});

test('a finished transfer leaves nothing in memory', async () => {
  const checkpoint = { index: indexOf(9), term: termOf(1), timeMs: 0, meta: Buffer.alloc(0) };
  const sender = new SnapshotSender({
    openSnapshot: () =>
      Promise.resolve({
        checkpoint,
        read: () => Promise.resolve([]),
        close: () => Promise.resolve(),
      }),
    send: () => true,
    isLinked: () => false,
    onProgress: () => undefined,
    log: () => undefined,
  });
  const group = recordingGroup(() => undefined);
  const request = { to: replicaOf(2, 1), term: termOf(1), session: 1 };
  const heldBytesAfter = async (count: number): Promise<number> => {
    for (let transfer = 1; transfer <= count; transfer += 1) {
      sender.start(group, request);
      if (transfer % 5_000 !== 0) continue;
      sender.abortTransfersTo(2);
      await runPendingCallbacks();
    }
    collectGarbage();
    return process.memoryUsage().heapUsed;
  };
  // Readings of an unchanged heap differ by up to 300 kB, so the bound must lie well above that.
  const transferCount = 50_000;
  const before = await heldBytesAfter(5_000);
  expect((await heldBytesAfter(transferCount)) - before).toBeLessThan(25 * transferCount);
});

test.each<[string, (sender: SnapshotSender, partition: Partition) => void]>([
  ['the follower gives up', (sender) => sender.receive(2, { kind: 'given-up', transfer: 1 })],
  [
    'the follower is silent',
    (sender) => {
      for (let tick = 0; tick <= limits.snapshotIdleTicksMax; tick += 1) sender.tick();
    },
  ],
  [
    'the term ends',
    (sender, { raft }) => {
      Object.assign(raft, { term: termOf(2) });
      sender.receive(2, { kind: 'taken', transfer: 1 });
    },
  ],
])('a transfer keeps the log from being compacted until %s', async (_, end) => {
  const calls: string[] = [];
  const checkpoint = { index: indexOf(9), term: termOf(1), timeMs: 0, meta: Buffer.from([1]) };
  const row: KeyAndValue = [Buffer.from([1]), Buffer.alloc(9)];
  const sender = new SnapshotSender({
    openSnapshot: async () => ({ checkpoint, read: async () => [row], close: async () => {} }),
    send: () => true,
    isLinked: () => true,
    onProgress: () => undefined,
    log: () => undefined,
  });
  const partition = recordingGroup((call) => calls.push(call));
  sender.start(partition, { to: replicaOf(2, 1), term: termOf(1), session: 1 });
  sender.receive(3, { kind: 'given-up', transfer: 1 });
  await runPendingCallbacks();
  expect([calls, sender.streamedIndex(0), sender.streamedIndex(1)]).toEqual([[], 9, undefined]);
  end(sender, partition);
  await runPendingCallbacks();
  expect([calls, sender.streamedIndex(0)]).toEqual([['failed'], undefined]);
});
