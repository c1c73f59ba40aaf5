import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { encodeLease } from '../../src/keyspace/effect.ts';
import { leaseOf, NEVER, tokenOf } from '../../src/keyspace/lease.ts';
import type { Partition } from '../../src/partition/partition.ts';
import { indexOf, replicaOf, termOf } from '../../src/raft/types.ts';
import { encodeCheckpointMeta } from '../../src/recovery/checkpointer.ts';
import {
  decodeSnapshotPart,
  type SnapshotPart,
  SnapshotReceiver,
} from '../../src/recovery/snapshot-transfer.ts';
import type { SnapshotStage } from '../../src/store/types.ts';
import { collectGarbage } from '../harness/garbage.ts';

const turnOfLoop = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
const self = replicaOf(1, 1);
const lease = leaseOf({
  db: 0,
  key: 'k',
  type: 'string',
  value: 'me',
  token: tokenOf(1),
  expiresAtMs: NEVER,
  serverExpiresAtMs: NEVER,
  grant: '',
});

/**
 * A receiver whose store completes its calls only when the test says so. Its group needs no
 * snapshot.
 */
class Bench {
  readonly calls: string[] = [];
  readonly answers: string[] = [];
  readonly receiver: SnapshotReceiver;
  #letGo: () => void = () => undefined;

  constructor() {
    // An unfinished transfer uses only these properties of a group.
    const raft = { self, offerSnapshot: () => false };
    const partition = { id: 0, raft } as unknown as Partition;
    this.receiver = new SnapshotReceiver({
      partitions: [partition],
      stageSnapshot: () => this.#stage(),
      send: (_nodeId, body) => this.answers.push(decodeSnapshotPart(body).kind) > 0,
      beginTurn: () => undefined,
      onProgress: () => undefined,
      log: (message, details) => this.calls.push(`${message} ${Object.values(details)[1]}`),
    });
  }

  /** Completes all pending calls to the store. */
  completeCalls(): void {
    this.#letGo();
  }

  begin(transfer: number, from = replicaOf(2, 1)): void {
    const configuration = { voters: [self], outgoing: [], learners: [] };
    const meta = encodeCheckpointMeta({ configuration, keyspace: undefined });
    const checkpoint = { index: indexOf(9), term: termOf(1), timeMs: 0, meta };
    const begin = { kind: 'begin', transfer, partition: 0, from, to: self } as const;
    this.receiver.receive(2, { ...begin, term: termOf(1), session: 1, checkpoint });
  }

  receive(part: SnapshotPart): void {
    this.receiver.receive(2, part);
  }

  #stage(): Promise<SnapshotStage> {
    this.calls.push('stage');
    const note = (call: string) => () => Promise.resolve(void this.calls.push(call));
    const stage = { add: note('add'), install: note('install'), abort: note('abort') };
    return new Promise((resolve) => {
      this.#letGo = () => resolve(stage);
    });
  }
}

test('a part that arrives while the node stops does not reach the store', async () => {
  const bench = new Bench();
  bench.begin(1);
  await Promise.resolve();
  const closed = bench.receiver.close();
  bench.begin(2);
  bench.completeCalls();
  await closed;
  bench.begin(3);
  bench.receive({ kind: 'rows', transfer: 3, rows: [] });
  await turnOfLoop();
  expect(bench.calls).toEqual(['stage', 'abort']);
});

test('closing a receiver also waits for abandoned transfers', async () => {
  const bench = new Bench();
  bench.begin(1);
  await Promise.resolve();
  bench.receiver.linkDown(2);
  const closed = bench.receiver.close().then(() => bench.calls.push('closed'));
  await turnOfLoop();
  bench.completeCalls();
  await closed;
  expect(bench.calls).toEqual(['stage', 'abort', 'closed']);
});

test.each([
  ['in a database that does not exist', [2 * limits.databaseCount, 'k']],
  ['without a database', []],
  ['of an unknown kind', ['x']],
])('a snapshot with a row %s is rejected, and none of it is kept', async (_what, key) => {
  const bench = new Bench();
  bench.begin(1);
  await Promise.resolve();
  bench.completeCalls();
  const [db, name] = key;
  const rest = typeof db === 'number' ? [db, ...Buffer.from(`${name}`)] : [];
  const rowKey = Buffer.from([(db === 'x' ? 'x' : 'l').charCodeAt(0), ...rest]);
  const value = encodeLease(lease);
  bench.receive({ kind: 'rows', transfer: 1, rows: [[rowKey, value]] });
  await turnOfLoop();
  expect(bench.calls.slice(-2)).toEqual([expect.stringMatching(/^rejected a snapshot/), 'abort']);
  expect(bench.answers).toEqual(['taken', 'given-up']);
});

test('a snapshot that is not needed is acknowledged once', async () => {
  const bench = new Bench();
  bench.begin(1);
  await turnOfLoop();
  bench.completeCalls();
  bench.receive({ kind: 'end', transfer: 1 });
  await turnOfLoop();
  expect(bench.calls).toEqual(['stage', 'abort']);
  expect(bench.answers).toEqual(['taken', 'taken']);
});

test('a snapshot with many parts does not leak memory', async () => {
  const bench = new Bench();
  bench.begin(1);
  await turnOfLoop();
  bench.completeCalls();
  const heldBytes = async (): Promise<number> => {
    await turnOfLoop();
    bench.calls.length = 0;
    bench.answers.length = 0;
    collectGarbage();
    return process.memoryUsage().heapUsed;
  };
  const before = await heldBytes();
  const partCount = 50_000;
  for (let part = 0; part < partCount; part += 1) {
    bench.receive({ kind: 'rows', transfer: 1, rows: [] });
  }
  expect((await heldBytes()) - before).toBeLessThan(25 * partCount);
});

test('a newer transfer discards the older one first, and takes none of its parts', async () => {
  const bench = new Bench();
  for (const transfer of [1, 2]) {
    bench.begin(transfer);
    await turnOfLoop();
    bench.completeCalls();
    await turnOfLoop();
    bench.receive({ kind: 'rows', transfer: 1, rows: [] });
  }
  bench.receiver.receive(3, { kind: 'end', transfer: 2 });
  await turnOfLoop();
  expect(bench.calls).toEqual(['stage', 'abort', 'stage']);
  expect(bench.answers).toEqual(['taken', 'given-up', 'taken']);
});
