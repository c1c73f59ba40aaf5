import fs from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { type ClusterStatus, clusterStatusOf } from '../../../src/inspection/cluster-status.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { runFencepost } from '../../harness/run-command.ts';

const patient = { timeout: 60_000, interval: 200 };
const slow = { timeout: 300_000 };

test('old nodes stay dead after two restores, until their marks are deleted', slow, async () => {
  const group = await startOldCluster();
  await restore(group, [1]);
  const { predecessors = [] } = await statusOf(group, 1);
  expect(predecessors).toHaveLength(3);
  const listed = `${'a'.repeat(32)}@127.0.0.1:1`;
  await restore(group, [1], [listed, listed, ...predecessors.slice(-1)]);
  const remembered = (await statusOf(group, 1)).predecessors;
  expect(remembered).toEqual(expect.arrayContaining([listed, ...predecessors]));

  await expectDead(group, [2, 3]);
  await group.end(1, 'SIGTERM');
  await expectDead(group, [2, 3]);

  for (const id of [2, 3]) fs.rmSync(join(group.place(id).folder, 'superseded-1'));
  await Promise.all([2, 3].map((id) => group.start(id)));
  await expect.poll(() => group.ask(2, 'GET', 'held'), patient).toBe('owner');
});

test('a node that has copied the restored data stops old nodes, also alone', slow, async () => {
  const group = await startOldCluster();
  await restore(group, [1, 2]);
  for (const id of [1, 2]) await group.end(id, 'SIGKILL');
  group.launch(2, []);
  await expectDead(group, [3]);
});

async function startOldCluster(build?: string): Promise<NodeGroup> {
  const group = await NodeGroup.start({ partitionCount: 1, build });
  onTestFinished(() => group.stop());
  expect(await group.ask(1, 'SET', 'held', 'owner', 'NX')).toBe('OK');
  // This command returns once the members are on record.
  expect(await group.runClusterCommand(1, 'promote', '3')).toMatchObject({ code: 0 });
  return group;
}

/** Kills all nodes, and replaces their cluster with one on these machines. */
async function restore(
  group: NodeGroup,
  ids: readonly number[],
  replaces: readonly string[] = [],
): Promise<void> {
  const file = join(group.folder, 'backup');
  const saved = await runFencepost(['backup', file, '--port', `${group.portOf(1)}`]);
  expect(saved).toMatchObject({ code: 0 });
  for (const id of group.running) await group.end(id, 'SIGKILL');
  for (const id of ids) fs.rmSync(group.place(id).folder, { recursive: true, force: true });
  const peers = group.peers(ids);
  const place = ['--data', group.place(1).folder, '--node-id', '1', '--peers', peers];
  const restored = await runFencepost(['restore', file, `--replaces=${replaces}`, ...place]);
  expect(restored).toMatchObject({ code: 0 });
  await Promise.all(ids.map((id) => group.start(id, group.foundingFlags(id, peers))));
  for (const id of ids) {
    await expect.poll(() => statusOf(group, id), patient).toMatchObject({ state: 'ok' });
  }
}

async function expectDead(group: NodeGroup, ids: readonly number[]): Promise<void> {
  const results = await Promise.all(ids.map((id) => group.runUntilExit(group.place(id))));
  for (const { code, stdout, stderr } of results) {
    expect(stdout + stderr).toContain('delete the file superseded-1');
    expect(code).toBe(64);
  }
}

async function statusOf(group: NodeGroup, id: number): Promise<ClusterStatus> {
  return clusterStatusOf(await group.ask(id, 'FENCEPOST', 'STATUS'));
}
