import { mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { NodeGroup } from '../../harness/node-group.ts';

let folder: string;
let group: NodeGroup;

beforeEach(async () => {
  folder = mkdtempSync(join(tmpdir(), 'fencepost-disk-'));
  const preload = new URL('../../harness/slow-disk.js', import.meta.url).href;
  const env = { NODE_OPTIONS: `--import ${preload}`, SLOW_DISK: join(folder, 'delay') };
  group = await NodeGroup.start({ partitionCount: 3, env });
});

afterEach(async () => {
  for (const id of group.running) delay(id, 0);
  await group.stop();
  rmSync(folder, { recursive: true, force: true });
});

function delay(id: number, ms: number): void {
  writeFileSync(join(folder, 'draft'), `${ms}`);
  renameSync(join(folder, 'draft'), join(folder, `delay.${group.server(id).pid}`));
}

const statusAt = async (id: number) => JSON.stringify(await group.ask(id, 'FENCEPOST', 'STATUS'));

test('a stalled disk stops no command, and its node leads nothing until it recovers', async () => {
  await expect.poll(async () => new Set(await group.leaders()).size).toBe(3);
  const subscriber = await group.connect(1);
  await subscriber.send('SUBSCRIBE', 'released');
  delay(1, 1e9);
  const names = ['a', 'b', 'c', 'd', 'e', 'f'];
  for (const name of names) expect(await group.ask(2, 'SET', name, 'me', 'NX')).toBe('OK');
  await expect.poll(() => statusAt(2)).toContain('node 1 has a disk that does not complete');
  await expect.poll(() => statusAt(2)).toMatch(/state=stalled-disk,role=voter,leads=0/);
  expect((await group.runClusterCommand(3, 'status')).stdout).toContain('degraded: 2 of 3');
  expect((await group.runClusterCommand(3, 'transfer', '1', '1')).stderr).toContain('cannot lead');
  // Its own clients are still served, also with a script that the cluster has never seen.
  const script = "return redis.call('del', KEYS[1])";
  for (const name of names) expect(await group.ask(1, 'EVAL', script, '1', name)).toBe(1);
  await expect.poll(() => subscriber.isOpen).toBe(false);
  expect(await group.diagnostics()).toContain('a write to the log takes more than');
  delay(1, 0);
  await expect.poll(() => group.leaders(), { timeout: 60_000 }).toContain(1);
});

test('nodes whose disks are all slow elect a new leader', async () => {
  const [, leader = 0] = await group.leaders();
  for (const id of group.running) delay(id, 1_200);
  await group.end(leader, 'SIGKILL');
  const [survivor = 0] = group.running;
  const acquire = () => group.ask(survivor, 'SET', 'b', 'me').catch(String);
  await expect.poll(acquire, { timeout: 90_000 }).toBe('OK');
});
