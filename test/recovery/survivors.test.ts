import { createHash } from 'node:crypto';
import { expect, test } from 'vitest';
import { indexOf, termOf } from '../../src/raft/types.ts';
import { encodeEntry, encodeStart, recordOf } from '../../src/recovery/backup-format.ts';
import { combine, isAhead, readSurvivor } from '../../src/recovery/survivors.ts';

/** Each log is the last term, the index of the checkpoint, and the number of later entries. */
function survivor(name: string, logs: number[][], { createdAtMs = 1, clusterId = 'id' } = {}) {
  const checkpoint = { term: termOf(1), timeMs: 0, meta: Buffer.from(name) };
  const checkpoints = logs.map(([, index = 0]) => ({ ...checkpoint, index: indexOf(index) }));
  const tails = logs.map(([lastTerm = 0, , entryCount = 0]) => ({ lastTerm, entryCount }));
  const entry = encodeEntry({ kind: 'effects', timeMs: 0, payload: Buffer.from(name) });
  const records = tails.flatMap(({ entryCount }) => [
    ...Array(entryCount).fill(entry),
    Buffer.of(0),
  ]);
  const start = encodeStart({ clusterId, createdAtMs, checkpoints, tails });
  const body = Buffer.concat([start, ...records.map(recordOf)]);
  return readSurvivor(name, Buffer.concat([body, createHash('sha256').update(body).digest()]));
}

test('each partition comes from the latest term, and within it from the longest log', () => {
  const first = survivor(
    'a',
    [
      [2, 5, 0],
      [2, 90, 9],
      [4, 10, 3],
    ],
    { createdAtMs: 100 },
  );
  const second = survivor(
    'b',
    [
      [2, 5, 0],
      [3, 50, 1],
      [4, 12, 0],
    ],
    { createdAtMs: 200 },
  );
  const { pieces, ...result } = combine([first, second]);
  expect(result).toEqual({ sources: ['b', 'b', 'a'], isComplete: false, createdAtMs: 100 });
  expect(combine([second, first]).pieces).toEqual(pieces);
  expect(isAhead(first, [second])).toBe(true);
  expect(isAhead(first, [first, second])).toBe(false);
  const { replicas } = readSurvivor('', Buffer.concat(pieces));
  expect(replicas).toEqual([second.replicas[0], second.replicas[1], first.replicas[2]]);
});

test('nodes of different clusters are never combined', () => {
  const nodes = ['a', 'b'].map((clusterId) => survivor(clusterId, [[1, 1, 1]], { clusterId }));
  expect(() => combine(nodes)).toThrow('different clusters');
});

test('an incomplete download is rejected', () => {
  expect(() => readSurvivor('a', survivor('a', [[1, 1, 1]]).file.subarray(1))).toThrow(
    'incomplete',
  );
});
