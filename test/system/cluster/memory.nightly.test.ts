import { rm } from 'node:fs/promises';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { messageOf } from '../../../src/base/errors.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';

const megabyte = 1024 * 1024;
const bytesMax = 24 * megabyte;
const value = 'x'.repeat(90_000);
const nodes = [1, 2, 3];

let group: NodeGroup;
let lockCount = 0;

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount: 1, args: ['--maxmemory', String(bytesMax)] });
});

afterAll(async () => {
  await group.stop();
});

/** Sends a command, and retries it during an election. */
async function ask(id: number, ...args: readonly string[]): Promise<string> {
  return await eventually(`node ${id} answers ${args[0]}`, 20_000, async () => {
    const text = messageOf(await group.ask(id, ...args));
    return /^(UNCERTAIN|CLUSTERDOWN)/.test(text) ? undefined : text;
  });
}

async function infoOf(id: number, field: string): Promise<number> {
  const text = messageOf(await group.ask(id, 'INFO', 'memory', 'fencepost'));
  return Number(new RegExp(`^${field}:(.*)$`, 'm').exec(text)?.[1]);
}

/** Acquires, extends and releases a lock through one node. */
async function lockThrough(id: number): Promise<void> {
  lockCount += 1;
  const key = `lock:${lockCount}`;
  expect(await ask(id, 'KLOCK', key, 'me', '60000')).toMatch(/^\d+$/);
  expect(await ask(id, 'KEXTEND', key, 'me', '60000')).toMatch(/^\d+$/);
  await ask(id, 'DEL', key);
  expect(await ask(id, 'EXISTS', key)).toBe('0');
}

/**
 * Writes values without an expiry through all nodes until every node has rejected one. Returns the
 * number of values.
 */
async function leak(): Promise<number> {
  let written = 0;
  const refusing = new Set<number>();
  for (let at = 0; refusing.size < nodes.length; at += 1) {
    const id = nodes[at % nodes.length] ?? 1;
    const reply = await ask(id, 'SET', `leak:${at}`, value);
    if (reply === 'OK') written += 1;
    else refusing.add(id);
    if (reply !== 'OK') expect(reply).toMatch(/^OOM command not allowed/);
    expect(written * value.length).toBeLessThan(2 * bytesMax);
    await lockThrough(id);
  }
  return written;
}

test('when memory is full, every node rejects new values but still grants locks', async () => {
  expect((await leak()) * value.length).toBeGreaterThan(10 * megabyte);
  for (const id of nodes) {
    expect(await infoOf(id, 'used_memory')).toBeLessThan(bytesMax + 4 * megabyte);
    await lockThrough(id);
  }
}, 180_000);

test('a node that lost its data can recover it from its peers even if memory is full', async () => {
  const count = await ask(1, 'DBSIZE');
  await group.end(3, 'SIGKILL');
  await rm(group.place(3).folder, { recursive: true });
  await group.start(3);
  await eventually('node 3 has all leases', 30_000, async () =>
    (await infoOf(3, 'leases')) === Number(count) ? true : undefined,
  );
  for (const id of nodes) await lockThrough(id);
  // The next test needs the vote of node 3.
  expect((await group.runClusterCommand(1, 'promote', '3')).code).toBe(0);
});

test('the smallest memory limit of all nodes applies, even while that node is down', async () => {
  const smaller = 5 * megabyte;
  const applies = (id: number) =>
    eventually(`node ${id} applies the smallest limit`, 20_000, async () =>
      (await infoOf(id, 'cluster_maxmemory')) === smaller ? true : undefined,
    );
  expect(await ask(2, 'CONFIG', 'SET', 'maxmemory', '5mb')).toBe('OK');
  for (const id of nodes) await applies(id);
  await group.end(2, 'SIGKILL');
  await group.end(1, 'SIGKILL');
  await group.start(1);
  await applies(1);
  await applies(3);
  expect(await ask(1, 'SET', 'leak', value)).toMatch(/^OOM/);
});
