import { cp, readFile, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { NodeGroup } from '../../harness/node-group.ts';
import { runFencepost } from '../../harness/run-command.ts';

async function startGroup(nodeCount = 3): Promise<NodeGroup> {
  // The clock would hide a missing leap.
  const args = ['--tokens-above', '0'];
  const group = await NodeGroup.start({ nodeCount, partitionCount: 1, args });
  onTestFinished(() => group.stop());
  return group;
}

const lock = (group: NodeGroup, id: number, name: string, owner = 'ann') =>
  group.ask(id, 'KLOCK', name, owner, '600000');

async function stop(group: NodeGroup, ids = group.running): Promise<void> {
  await Promise.all(ids.map((id) => group.end(id, 'SIGKILL')));
}

async function start(group: NodeGroup, ids: readonly number[]): Promise<void> {
  await Promise.all(ids.map((id) => group.start(id)));
  await group.leaders();
}

/** Waits until a node has applied as much as node 1. */
async function untilReplicated(group: NodeGroup, id: number): Promise<void> {
  const appliedOn = async (each: number) => (await group.replicas(each))[1]?.applied ?? 0;
  await expect.poll(() => appliedOn(id)).toBeGreaterThanOrEqual(await appliedOn(1));
}

/** Stops the nodes, and copies their folders. */
async function save(group: NodeGroup, ids: readonly number[]): Promise<void> {
  await stop(group, ids);
  for (const { folder } of ids.map((id) => group.place(id))) {
    await cp(folder, `${folder}.copy`, { recursive: true });
  }
}

async function putBack(group: NodeGroup, ids: readonly number[], method: 'cp' | 'snapshot') {
  for (const { folder } of ids.map((id) => group.place(id))) {
    await rm(folder, { recursive: true });
    await rename(`${folder}.copy`, folder);
    // A volume snapshot keeps the file's time of creation, which has the same effect.
    if (method === 'snapshot') await rm(join(folder, 'original'));
  }
}

/** Leaves old copies on nodes 1 and 2, and later terms and a later checkpoint on node 3. */
async function outliveCopies(method: 'cp' | 'snapshot'): Promise<NodeGroup> {
  const group = await startGroup();
  await save(group, [1, 2, 3]);
  await start(group, [1, 2, 3]);
  for (let at = 0; at < 20; at += 1) await lock(group, 3, `later-${at}`);
  const file = join(group.folder, 'backup');
  await runFencepost(['backup', file, '--port', `${group.portOf(3)}`]);
  await stop(group);
  await putBack(group, [1, 2], method);
  return group;
}

async function expectRefusal(group: NodeGroup, id: number, text: string): Promise<void> {
  const server = group.findProcess(id);
  await expect.poll(() => server?.child.exitCode).not.toBeNull();
  expect([server?.child.exitCode, server?.output]).toEqual([64, expect.stringContaining(text)]);
}

async function expectWait(group: NodeGroup, id: number, text: string): Promise<void> {
  await expect.poll(() => group.findProcess(id)?.output).toContain(text);
}

test('folders that are copied to new disks start, one at a time or all at once', async () => {
  const group = await startGroup();
  await lock(group, 1, 'held');
  for (const ids of [[1], [2], [3], [1, 2, 3]]) {
    await save(group, ids);
    await putBack(group, ids, 'cp');
    const readMark = () => readFile(join(group.place(ids[0] ?? 0).folder, 'original'), 'utf8');
    const copiedMark = await readMark();
    await start(group, ids);
    // Until it has caught up and renewed its mark, the node counts as a copy in the next move.
    await expect.poll(readMark).not.toBe(copiedMark);
    for (const id of ids) expect(await lock(group, id, 'held', 'bob')).toBeNull();
    // Only the copies of a majority begin a recovery period.
    expect(await group.ask(1, 'FENCEPOST', 'END-RECOVERY')).toBe(ids.length === 1 ? 0 : 1);
  }
  expect(await lock(group, 1, 'next')).toBeGreaterThan(2 ** 40);
});

test('two copies wait for the third node, and then follow it', async () => {
  const group = await outliveCopies('cp');
  for (const id of [1, 2]) group.launch(id);
  await expectWait(group, 1, 'waits for the others');
  await Promise.all([group.start(3), group.untilServing(1), group.untilServing(2)]);
  await group.leaders();
  // Node 1 refuses clients until it has caught up with the users.
  await expect.poll(() => group.ask(1, 'GET', 'later-19')).toBe('ann');
  expect(await lock(group, 1, 'later-19', 'bob')).toBeNull();
});

test('a later node refuses a leader that moved copies have elected', async () => {
  const group = await outliveCopies('snapshot');
  for (const id of [1, 2, 3]) await group.addPlace(id);
  await start(group, [1, 2]);
  const token = Number(await lock(group, 1, 'moved'));
  expect(token).toBeGreaterThan(2 ** 40);
  group.launch(3);
  await expectRefusal(group, 3, 'lacks entries that this node has committed');
  // Node 3 has reported the leap of its own move.
  expect(await lock(group, 2, 'next')).toBeGreaterThan(token);
  for (const id of [1, 2]) expect(group.server(id).output).not.toContain('rolled back');
});

/** Returns a cluster that node 1 has founded alone. Nodes 2 and 3 run, but are no members. */
async function foundAlone(): Promise<NodeGroup> {
  const group = await startGroup(1);
  for (const id of [2, 3]) await group.addPlace(id);
  for (const id of [2, 3]) group.launch(id, group.joiningFlags(id, [1]));
  return group;
}

async function change(group: NodeGroup, action: 'add' | 'promote', id: number): Promise<void> {
  const address = action === 'add' ? [`127.0.0.1:${group.place(id).peerPort}`] : [];
  expect(await group.runClusterCommand(1, action, `${id}`, ...address)).toMatchObject({ code: 0 });
  await group.untilServing(id);
}

test('an only voter that is behind its learner grants nothing', async () => {
  const group = await foundAlone();
  await change(group, 'add', 2);
  const { folder } = group.place(1);
  group.server(1).signal('SIGSTOP');
  await cp(folder, `${folder}.copy`, { recursive: true });
  group.server(1).signal('SIGCONT');
  await lock(group, 1, 'held');
  await untilReplicated(group, 2);
  await stop(group, [1]);
  await putBack(group, [1], 'snapshot');
  group.launch(1, group.foundingFlags(1, group.peers([1, 2])));
  await expectRefusal(group, 1, 'another node has later entries');
});

test('an early snapshot of a lone founder waits for the nodes in --peers', async () => {
  const group = await foundAlone();
  await save(group, [1]);
  // The nodes that are about to be added accept it.
  await start(group, [1]);
  for (const id of [2, 3]) await change(group, 'add', id);
  for (const id of [2, 3]) await change(group, 'promote', id);
  await lock(group, 1, 'held');
  // A voter that was rolled back can elect a follower that lacks the lock, so none may lag.
  for (const id of [2, 3]) await untilReplicated(group, id);
  await stop(group);
  await putBack(group, [1], 'snapshot');
  group.launch(1);
  await expectWait(group, 1, 'granting nothing until a majority');
  await Promise.all([group.start(2), group.start(3), group.untilServing(1)]);
  await group.leaders();
  await expect.poll(() => group.ask(1, 'GET', 'held')).toBe('ann');
});
