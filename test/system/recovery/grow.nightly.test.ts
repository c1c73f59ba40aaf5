import { chownSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, expect, test } from 'vitest';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { runFencepost } from '../../harness/run-command.ts';

let group: NodeGroup;

afterEach(() => group.stop());

const single = ['--partitions', '2'];

function grow(id: number, ...flags: string[]) {
  const secret = ['--cluster-secret-file', group.secretFile];
  return runFencepost(['grow', '--data', group.place(id).folder, ...secret, ...flags]);
}

function launchOthers(flags?: (id: number) => readonly string[]) {
  for (const id of [2, 3]) group.launch(id, flags?.(id));
}

/** @returns the token of the lock `held` */
async function fillSingleNode(): Promise<number> {
  await group.start(1, single);
  await group.ask(1, 'ACL', 'SETUSER', 'orders', 'on', '>secret', '+@lock', '~orders:*');
  await group.ask(1, 'HSET', 'settings', 'rate', '5');
  await group.ask(1, 'KLOCK', 'held', 'earlier', '1');
  const token = await group.ask(1, 'KLOCK', 'held', 'worker', '600000', 'WAIT', '10000');
  await group.ask(1, 'KFENCE', 'held', `${token}`);
  return Number(token);
}

test.each([
  ['was stopped', 'SIGTERM', false],
  ['was killed', 'SIGKILL', false],
  ['was repaired', 'SIGTERM', true],
] as const)('a single node that %s keeps its locks, users and tokens', async (_, end, repairs) => {
  group = await NodeGroup.choose({ partitionCount: 2 });
  const token = await fillSingleNode();
  launchOthers();
  await group.end(1, end);
  if (repairs) await runFencepost(['repair', '--data', group.place(1).folder, '--restored']);
  expect(await grow(1, '--peers', group.peers())).toMatchObject({ code: 0 });
  await Promise.all([group.start(1), group.untilServing(2), group.untilServing(3)]);
  await eventually('all nodes vote', 60_000, async () =>
    (await group.runClusterCommand(2, 'status')).code === 0 ? true : undefined,
  );
  await group.end(1, 'SIGKILL');
  await eventually('the others take over', 30_000, async () =>
    (await group.leaders()).includes(1) ? undefined : true,
  );
  expect(await group.ask(2, 'KLOCK', 'held', 'other', '1000')).toBeNull();
  expect(await group.ask(3, 'KEXTEND', 'held', 'worker', '1000')).toBe(token);
  expect(await group.ask(3, 'KFENCE', 'held', `${token - 1}`)).toBe(0);
  expect(await group.ask(3, 'KFENCE', 'held', `${token}`)).toBe(1);
  expect(await group.ask(2, 'FENCEPOST', 'END-RECOVERY')).toBe(repairs ? 1 : 0);
  const next = await group.ask(2, 'KLOCK', 'held', 'other', '1000', 'WAIT', '10000');
  expect(next).toBeGreaterThan(token);
  expect(await group.ask(2, 'HGET', 'settings', 'rate')).toBe('5');
  expect(await group.ask(2, 'AUTH', 'orders', 'secret')).toBe('OK');
});

test('a folder that a member created without its flags is not grown', async () => {
  group = await NodeGroup.start({ partitionCount: 2 });
  await group.addPlace(4);
  await (await group.start(4, [])).end('SIGTERM');
  const beside = await grow(4, '--peers', group.peers([1, 2, 3]));
  expect(beside).toMatchObject({ code: 64, stderr: expect.stringContaining('move it aside') });
  expect(beside.stderr).not.toContain('not reachable');
  group.places.delete(4);
  await group.end(1, 'SIGKILL');
  rmSync(group.place(1).folder, { recursive: true });
  await group.start(1, single);
  await group.end(1, 'SIGTERM');
  const flags = [...group.foundingFlags(1), '--join', 'yes'];
  const { stderr } = await group.runUntilExit(group.place(1), flags);
  expect(stderr).toContain('If the cluster already exists, move the folder aside');
  expect(stderr).not.toContain('fencepost grow');
  expect(await grow(1, '--peers', group.peers())).toMatchObject({
    code: 64,
    stderr: expect.stringContaining('it belongs to a cluster'),
  });
  await Promise.all([2, 3].map((id) => group.end(id, 'SIGKILL')));
  expect(await grow(1, '--peers', group.peers())).toMatchObject({
    code: 64,
    stderr: expect.stringMatching(/node 2 at .*not reachable.*Nothing was changed/),
  });
  for (const id of [2, 3]) rmSync(group.place(id).folder, { recursive: true });
  launchOthers((id) => [...group.foundingFlags(id), '--join', 'yes']);
  expect((await grow(1, '--peers', group.peers())).stderr).toContain('has --join yes');
});

test('mistakes change nothing, and the errors name the way that keeps the data', async () => {
  group = await NodeGroup.choose({ partitionCount: 2 });
  const token = await fillSingleNode();
  const peers = ['--peers', group.peers()];
  launchOthers();
  const added = await group.runClusterCommand(1, 'add', '2', '127.0.0.1:1');
  expect(added.stderr).toContain('fencepost grow');
  expect((await grow(1, ...peers)).stderr).toMatch(/in use|another/);
  await group.end(1, 'SIGTERM');
  const started = await group.runUntilExit(group.place(1), group.foundingFlags(1));
  expect(started).toMatchObject({ code: 64, stderr: expect.stringContaining('fencepost grow') });
  for (const [id, flags, problem] of [
    [1, [], '--peers must list this node as node 1'],
    [1, ['--peers', group.peers([2, 3])], '--peers must list this node as node 1'],
    [1, [...peers, '--node-id', '2'], 'only node 1 keeps its data'],
    [1, ['--peers', group.peers([1, 2])], 'missing here'],
    [2, peers, 'is not a data folder'],
  ] as const) {
    expect((await grow(id, ...flags)).stderr).toContain(problem);
  }
  if (process.getuid?.() === 0) {
    const identity = join(group.place(1).folder, 'identity');
    chownSync(identity, 1000, 1000);
    expect((await grow(1, ...peers)).stderr).toContain('belongs to user 1000');
    chownSync(identity, 0, 0);
  }
  await group.start(1, single);
  expect(await group.ask(1, 'KEXTEND', 'held', 'worker', '600000')).toBe(token);
  await group.end(1, 'SIGTERM');
  expect((await grow(1, ...peers)).stdout).toMatch(
    /now belongs to node 1.*see a Redis Cluster.*--cluster-enabled no/s,
  );
  const config = `${group.place(1).folder}.conf`;
  writeFileSync(config, 'cluster-enabled no\n');
  expect((await grow(1, ...peers, '--config', config)).stdout).toMatch(/this cluster\n$/);
  expect((await grow(1, ...peers)).stdout).toContain('already belongs');
  expect((await grow(1, '--peers', '1=a:1,2=b:1')).stderr).toContain('--moved yes');
});

test('new nodes with another number of partitions are noticed before the change', async () => {
  group = await NodeGroup.choose({ partitionCount: 4 });
  await fillSingleNode();
  launchOthers();
  await group.end(1, 'SIGTERM');
  expect(await grow(1, '--peers', group.peers())).toMatchObject({
    code: 64,
    stderr: expect.stringContaining('--partitions is 4 there, 2 here'),
  });
});
