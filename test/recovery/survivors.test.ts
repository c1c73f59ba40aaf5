import { createHash } from 'node:crypto';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { expect, test } from 'vitest';
import { indexOf, termOf } from '../../src/raft/types.ts';
import {
  encodeEntry,
  encodeStart,
  entryPieceBytes,
  recordOf,
} from '../../src/recovery/backup-format.ts';
import { combine, isAhead, readSurvivor } from '../../src/recovery/survivors.ts';

/** Each log is the last term, the index of the checkpoint, and the number of later entries. */
function fileOf(name: string, logs: number[][], { createdAtMs = 1, clusterId = 'id' } = {}) {
  const checkpoint = { term: termOf(1), timeMs: 0, meta: Buffer.from(name) };
  const checkpoints = logs.map(([, index = 0]) => ({ ...checkpoint, index: indexOf(index) }));
  const tails = logs.map(([lastTerm = 0, , entryCount = 0]) => ({ lastTerm, entryCount }));
  const entry = encodeEntry({ kind: 'effects', timeMs: 0, payload: Buffer.alloc(1000, name) });
  const records = tails.flatMap(({ entryCount }) => [
    ...Array(entryCount).fill(entry),
    Buffer.of(0),
  ]);
  const start = encodeStart({ clusterId, createdAtMs, checkpoints, tails });
  const body = Buffer.concat([start, ...records.map(recordOf)]);
  return Buffer.concat([body, createHash('sha256').update(body).digest()]);
}

/** The pieces end in the middle of records. */
function read(name: string, file: Buffer, progress = { bytes: 0 }) {
  async function* pieces() {
    for (; progress.bytes < file.length; progress.bytes += 777)
      yield file.subarray(progress.bytes, progress.bytes + 777);
  }
  return readSurvivor(name, pieces());
}

const survivor = (...args: Parameters<typeof fileOf>) => read(args[0], fileOf(...args));

test('each partition comes from the latest term, and within it from the longest log', async () => {
  const first = await survivor(
    'a',
    [
      [2, 5, 0],
      [2, 90, 9],
      [4, 10, 3],
    ],
    { createdAtMs: 100 },
  );
  const second = await survivor(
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
  expect(combine([second, first])).toMatchObject(result);
  expect(isAhead(first, [second])).toBe(true);
  expect(isAhead(first, [first, second])).toBe(false);
  const { replicas, records } = await read('', await buffer(Readable.from(pieces)));
  expect(replicas).toEqual([second.replicas[0], second.replicas[1], first.replicas[2]]);
  let origins = '';
  for await (const record of records) origins += record?.toString('latin1', 1, 2) ?? '|';
  expect(origins).toBe('|b|aaa|');
});

test('the chosen nodes are read in turns, and only as fast as the file is written', async () => {
  const progress = [{ bytes: 0 }, { bytes: 0 }];
  const first = await read(
    'a',
    fileOf('a', [
      [2, 1, 2000],
      [1, 1, 0],
    ]),
    progress[0],
  );
  const second = await read(
    'b',
    fileOf('b', [
      [1, 1, 2000],
      [2, 1, 0],
    ]),
    progress[1],
  );
  await combine([first, second]).pieces[Symbol.asyncIterator]().next();
  expect(progress.map(({ bytes }) => Math.round(bytes / entryPieceBytes))).toEqual([1, 1]);
});

test('nodes of different clusters are never combined', async () => {
  const nodes = await Promise.all(
    ['a', 'b'].map((clusterId) => survivor(clusterId, [[1, 1, 1]], { clusterId })),
  );
  expect(() => combine(nodes)).toThrow('different clusters');
});

test('an incomplete or damaged download is rejected', async () => {
  const file = fileOf('a', [[1, 1, 1]]);
  for (const bad of [file.subarray(0, -1), Buffer.from(file).fill(0, 500, 501)]) {
    const { pieces } = combine([await read('a', bad)]);
    await expect(buffer(Readable.from(pieces))).rejects.toThrow('incomplete');
  }
});
