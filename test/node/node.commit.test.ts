import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import type { NodeOptions } from '../../src/node/node.ts';
import type { PartitionListener } from '../../src/partition/partition.ts';
import type { Reply } from '../../src/resp/reply.ts';
import { startNode, type TestNode } from './start-node.ts';

const turnOfLoop = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

let folder: string;
let open: TestNode | undefined;

beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'fencepost-node-'));
});

afterEach(async () => {
  await open?.stop();
  open = undefined;
  rmSync(folder, { recursive: true, force: true });
});

async function start(
  options: Partial<NodeOptions> = {},
  listener?: PartitionListener,
): Promise<TestNode> {
  open = await startNode({ dataFolder: folder, ...options }, listener);
  return open;
}

async function stop(): Promise<void> {
  await open?.stop();
  open = undefined;
}

for (const fsyncMode of ['on-loop', 'asynchronous'] as const) {
  test(`leases, tokens and log time survive a restart (${fsyncMode} fsync)`, async () => {
    const before = await start({ fsyncMode });
    expect(await before.run('SET', 'lock', 'me', 'NX', 'PX', '60000')).toMatchObject({
      text: 'OK',
    });
    expect(await before.run('SET', 'other', 'me', 'NX')).toMatchObject({ text: 'OK' });
    await stop();
    const after = await start({ fsyncMode });
    expect(await after.run('SET', 'lock', 'you', 'NX', 'PX', '60000')).toEqual({ kind: 'null' });
    expect(await after.run('GET', 'lock')).toMatchObject({ value: 'me' });
    const held = await after.run('KGET', 'lock');
    expect(JSON.stringify(held)).toContain('{"kind":"integer","value":1}');
    expect(await after.run('SET', 'third', 'me')).toMatchObject({ text: 'OK' });
    const third = await after.run('KGET', 'third');
    expect(JSON.stringify(third)).toContain('{"kind":"integer","value":3}');
  });
}

test('outcomes of one turn become ready together, after one write', async () => {
  const node = await start();
  const replies = await Promise.all(
    Array.from({ length: 100 }, (_, at) => node.run('SET', `k${at}`, 'me')),
  );
  expect(replies).toHaveLength(100);
  expect(node.status().partitions[1]).toMatchObject({ lastIndex: 2, lastToken: 100 });
});

test('keys survive a restart, and a different number of partitions is rejected', async () => {
  const before = await start({ partitionCount: 4 });
  for (let at = 0; at < 50; at += 1) await before.run('SET', `k${at}`, `v${at}`);
  const counts = before.status().partitions.map(({ leaseCount }) => leaseCount);
  expect(counts[0]).toBe(0);
  expect(counts.slice(1).every((count) => count > 0)).toBe(true);
  await stop();
  await expect(start({ partitionCount: 2 })).rejects.toMatchObject({ code: 'BAD_OPTION' });
  open = undefined;
  const after = await start({ partitionCount: 4 });
  for (let at = 0; at < 50; at += 1) {
    expect(await after.run('GET', `k${at}`)).toMatchObject({ value: `v${at}` });
  }
});

test('checkpoints are written while commands run; a restart uses the last one', async () => {
  const { checkpointRowCount } = limits;
  Object.assign(limits, { checkpointRowCount: 20_000 });
  onTestFinished(() => void Object.assign(limits, { checkpointRowCount }));
  const before = await start();
  for (let round = 0; round < 5; round += 1) {
    const sets = Array.from({ length: 10_000 }, (_, at) =>
      before.run('SET', `k${round}:${at}`, 'me', 'PX', '600000'),
    );
    await Promise.all(sets);
  }
  await expect.poll(() => before.status().log.checkpointCount).toBeGreaterThan(0);
  await stop();
  const after = await start();
  const { leaseCount, lastToken } = after.status().partitions[1] ?? {};
  expect({ leaseCount, lastToken }).toEqual({ leaseCount: 50_000, lastToken: 50_000 });
});

test('a turn with many bytes of effects is full until it ends', async () => {
  const node = await start();
  const value = 'v'.repeat(limits.entryBytesMax / 16);
  const replies: Promise<Reply>[] = [];
  while (!node.turn.isOver && replies.length < 100) {
    replies.push(node.run('SET', `large${replies.length}`, value));
  }
  expect(replies).toHaveLength(16);
  await Promise.all(replies);
  expect(node.turn.isOver).toBe(false);
});

test('a message reaches local subscribers only after it is committed', async () => {
  const seen: string[] = [];
  const node = await start(
    {},
    { onPublish: ({ channel, message, kind }) => seen.push(channel, message, kind) },
  );
  await node.run('PUBLISH', 'released', 'lock');
  expect(seen.splice(0)).toEqual(['released', 'lock', 'publish']);
  await node.run('SPUBLISH', 'released', 'lock');
  expect(seen).toEqual(['released', 'lock', 'spublish']);
});

test('the data folder of a running node is rejected', async () => {
  await start();
  const first = open;
  await expect(start()).rejects.toMatchObject({ code: 'DATA_FOLDER_IN_USE' });
  open = first;
});

test('a node stops cleanly while very many leases expire', async () => {
  const node = await start({ fsyncMode: 'on-loop' });
  const leaseCount = 3 * limits.expirationsPerTurnMax + 1;
  const sets = Array.from({ length: leaseCount }, (_, at) =>
    node.run('SET', `k${at}`, 'me', 'PX', '1'),
  );
  await Promise.all(sets);
  const lastToken = node.status().partitions[1]?.lastToken;
  while (node.status().partitions[1]?.leaseCount === leaseCount) await turnOfLoop();
  await stop();
  for (let turn = 0; turn < 4; turn += 1) await turnOfLoop();
  const after = await start();
  expect(after.status().partitions[1]).toMatchObject({ lastToken });
});
