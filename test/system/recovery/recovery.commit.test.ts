import { mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { Store } from '../../../src/store/store.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { openStore } from '../../store/sample-log.ts';

const partitionCount = 2;
/** Locks that are held during all tests. */
const held = ['lock:a', 'lock:b', 'lock:c', 'lock:d'];

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount });
  for (const key of held)
    expect(await group.ask(1, 'KLOCK', key, 'me', '600000')).toBeTypeOf('number');
});

afterAll(async () => {
  await group.stop();
});

/** Waits until the node is a voter in every partition and knows the leader. */
async function votes(id: number): Promise<void> {
  await eventually(`node ${id} votes again`, 20_000, async () => {
    const { stdout } = await group.runClusterCommand(id, 'status');
    const rows = stdout.split('\n').filter((line) => /^\d+ .* 1\/2\/3$/.test(line));
    const lines = await group.replicas(id);
    const follows = lines.every(({ role, leader }) => /^(follower|leader)$/.test(role) && leader);
    return rows.length === partitionCount + 1 && follows ? true : undefined;
  });
}

/**
 * Checks that the cluster still has all acknowledged locks without node `other`, so that node `id`
 * is needed for a majority.
 */
async function expectLocksHeldBy(id: number, other: number): Promise<void> {
  await votes(id);
  await group.end(other, 'SIGKILL');
  for (const key of held) {
    await eventually(`${key} is served`, 10_000, async () =>
      (await group.ask(id, 'GET', key)) === 'me' ? true : undefined,
    );
    expect(await group.ask(id, 'KLOCK', key, 'you', '600000')).toBeNull();
  }
  await group.start(other);
  await group.leaders();
}

test('a node with a damaged log recovers automatically and votes again', {
  tags: 'nightly',
}, async () => {
  const { folder } = group.place(2);
  await group.end(2, 'SIGKILL');
  const log = join(folder, 'log');
  const [first = ''] = (await readdir(log)).filter((name) => name.endsWith('.log')).sort();
  const bytes = await readFile(join(log, first));
  // Damage the middle of the log, where no write can have been interrupted by a crash.
  const at = Math.floor(bytes.findLastIndex((byte) => byte !== 0) / 2);
  bytes[at] = (bytes[at] ?? 0) ^ 1;
  await writeFile(join(log, first), bytes);
  const server = await group.start(2);
  expect(server.output).toMatch(/warn .*log.*damaged-1/);
  await expectLocksHeldBy(2, 3);
});

test('a node that lost its data folder rejoins with a new incarnation', async () => {
  const { folder } = group.place(3);
  await group.end(3, 'SIGKILL');
  await rm(folder, { recursive: true });
  await group.start(3);
  await expectLocksHeldBy(3, 1);
});

test('a node rejoins after a power cut while it created its database', {
  tags: 'nightly',
}, async () => {
  const { folder } = group.place(3);
  await group.end(3, 'SIGKILL');
  await rm(folder, { recursive: true });
  await mkdir(join(folder, 'state'), { recursive: true });
  await writeFile(join(folder, 'state/CURRENT'), 'MANIFEST-000001\n');
  await writeFile(join(folder, 'state/MANIFEST-000001'), '');
  await group.start(3);
  await expectLocksHeldBy(3, 1);
});

test('a node rejoins after a power cut before it created its partitions', {
  tags: 'nightly',
}, async () => {
  const { folder } = group.place(3);
  await group.end(3, 'SIGKILL');
  const create = Store.findIdentity(folder) ?? expect.fail('node 3 has no identity');
  await rm(folder, { recursive: true });
  await (await openStore({ folder, create })).close();
  await group.start(3);
  expect(Store.findIdentity(folder)?.incarnation).toBe(create.incarnation + 1);
  await expectLocksHeldBy(3, 1);
});

test("a node that lost its data while all were down can't use its old incarnation", {
  tags: 'nightly',
}, async () => {
  for (const id of [1, 2, 3]) await group.end(id, 'SIGKILL');
  await rm(group.place(1).folder, { recursive: true });
  await Promise.all([1, 2, 3].map((id) => group.start(id)));
  expect(Store.findIdentity(group.place(1).folder)?.incarnation).toBe(2);
  await expectLocksHeldBy(1, 2);
});

test('a node that has fallen too far behind catches up from a snapshot', {
  tags: 'nightly',
  // It replicates enough data for three checkpoints.
  timeout: 600_000,
}, async () => {
  await group.end(2, 'SIGTERM');
  await group.leaders();
  const keyCount = 20_000;
  const large = 'x'.repeat(1024 * 1024);
  const client = await group.connect(1);
  // Write all keys several times: a checkpoint keeps the log entries since the previous one.
  for (const round of ['first', 'second', 'third']) {
    for (let from = 0; from < keyCount; from += 1_000) {
      const batch = Array.from({ length: 1_000 }, (_, at) => {
        return ['SET', `{many}:${from + at}`, round, 'PX', '600000'];
      });
      await client.sendAll(batch);
    }
    for (let bytes = 0; bytes <= limits.checkpointLogBytes; bytes += large.length) {
      await client.send('SET', '{many}:large', large);
    }
  }
  client.close();
  const server = await group.start(2);
  await eventually('a snapshot is installed', 120_000, () =>
    server.output.includes('installed a snapshot') ? true : undefined,
  );
  const before = await group.ask(1, 'DBSIZE');
  await group.leaders();
  const { code, stdout } = await group.runClusterCommand(1, 'transfer', 'all', '2');
  expect(code, stdout).toBe(0);
  // Node 2 is the leader now, so its replies come from its own state.
  expect(await group.ask(2, 'DBSIZE')).toBe(before);
  for (const at of [0, 999, keyCount - 1]) {
    expect(await group.ask(2, 'GET', `{many}:${at}`)).toBe('third');
  }
  for (const key of held) expect(await group.ask(2, 'GET', key)).toBe('me');
});

test('a cluster reports that it is degraded if a voter is down', { tags: 'nightly' }, async () => {
  const statusEndsWith = (expected: number) =>
    eventually(`cluster status ends with ${expected}`, 20_000, async () => {
      const { code, stdout } = await group.runClusterCommand(1, 'status');
      return code === expected ? stdout : undefined;
    });
  await statusEndsWith(0);
  await group.end(3, 'SIGKILL');
  expect(await statusEndsWith(3)).toContain('degraded: 2 of 3 voters reachable');
  expect(await group.ask(1, 'INFO', 'fencepost')).toContain('voters:3\r\nvoters_reachable:2\r\n');
  await eventually('the log warns', 20_000, () =>
    /warn +degraded: 2 of 3 .* unreachable="3"/.test(group.server(1).output) ? true : undefined,
  );
  await group.start(3);
  await statusEndsWith(0);
});
