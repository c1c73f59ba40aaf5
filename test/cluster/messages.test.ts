import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { FencepostError } from '../../src/base/errors.ts';
import { decodeControl, encodeControl } from '../../src/cluster/control-message.ts';
import { indexOf, replicaOf, termOf } from '../../src/raft/types.ts';
import { decodeCheckpointMeta, encodeCheckpointMeta } from '../../src/recovery/checkpointer.ts';
import { decodeSnapshotPart, encodeSnapshotPart } from '../../src/recovery/snapshot-transfer.ts';
import { seedOf } from '../seed.ts';

fc.configureGlobal({ seed: seedOf() });

const bytes = fc.uint8Array({ maxLength: 40 }).map((array) => Buffer.from(array));
const number = fc.integer({ min: 0, max: 2 ** 40 });

const snapshotPart = fc.oneof(
  fc.record({
    kind: fc.constant('begin' as const),
    transfer: number,
    partition: fc.integer({ min: 0, max: 256 }),
    from: number.map((id) => replicaOf(id % 1000, 1)),
    to: number.map((id) => replicaOf(id % 1000, 2)),
    term: number.map(termOf),
    session: number,
    checkpoint: fc.record({
      index: number.map(indexOf),
      term: number.map(termOf),
      timeMs: number,
      meta: bytes,
    }),
  }),
  fc.record({
    kind: fc.constant('rows' as const),
    transfer: number,
    rows: fc.array(fc.tuple(bytes, bytes), { maxLength: 5 }),
  }),
  fc.record({ kind: fc.constantFrom('end', 'taken', 'given-up'), transfer: number }),
);

test('decodes every part of a snapshot as it was encoded', async () => {
  await fc.assert(
    fc.property(snapshotPart, (part) => {
      expect(decodeSnapshotPart(encodeSnapshotPart(part))).toEqual(part);
    }),
  );
});

test('rejects bytes that are not part of a snapshot', async () => {
  await fc.assert(
    fc.property(bytes, (body) => {
      try {
        decodeSnapshotPart(body);
      } catch (failure) {
        expect(failure).toBeInstanceOf(FencepostError);
      }
    }),
  );
});

test('decodes control messages as they were encoded', () => {
  const transfer = { kind: 'transfer', partition: 3, nodeId: 2 } as const;
  expect(decodeControl(encodeControl(transfer))).toEqual(transfer);
  const memory = { kind: 'maxmemory', nodeId: 2, bytesMax: Number.MAX_SAFE_INTEGER } as const;
  expect(decodeControl(encodeControl(memory))).toEqual(memory);
  for (const role of ['learner', 'voter', 'removed'] as const) {
    const member = { kind: 'member', nodeId: 7, role, address: '[::1]:17379' } as const;
    expect(decodeControl(encodeControl(member))).toEqual(member);
  }
  const claim = { kind: 'claim', nodeId: 3, incarnation: 2, claim: '0f'.repeat(16) } as const;
  expect(decodeControl(encodeControl(claim))).toEqual(claim);
  const noClaim = encodeControl({ ...claim, claim: 'any text' });
  expect(() => decodeControl(noClaim)).toThrow(FencepostError);
  expect(() => decodeControl(Buffer.from([9, 1]))).toThrow(FencepostError);
});

test('a checkpoint stores the members of the group', () => {
  const configuration = {
    voters: [replicaOf(1, 1), replicaOf(2, 1)],
    outgoing: [replicaOf(1, 1)],
    learners: [replicaOf(3, 2)],
  };
  const keyspace = Buffer.from([1, 2, 3]);
  const meta = encodeCheckpointMeta({ configuration, keyspace });
  expect(decodeCheckpointMeta(meta)).toEqual({ configuration, keyspace });
  const founding = encodeCheckpointMeta({ configuration, keyspace: undefined });
  expect(decodeCheckpointMeta(founding)).toEqual({ configuration, keyspace: undefined });
});

test('decodes the ends of logs as they were encoded', () => {
  const end = { lastTerm: 2 ** 30, lastIndex: 9, isVoter: true, copyToken: 2 ** 52 + 2 ** 51 };
  const ends = [end, { ...end, isVoter: false, copyToken: 0 }];
  const message = { kind: 'logs', nodeId: 2, ends } as const;
  expect(decodeControl(encodeControl(message))).toEqual(message);
});
