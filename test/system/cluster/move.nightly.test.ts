import { cp, rm } from 'node:fs/promises';
import { afterEach, expect, test } from 'vitest';
import { Store } from '../../../src/store/store.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';

const ids = [1, 2, 3];
const groups: NodeGroup[] = [];

afterEach(async () => {
  for (const group of groups.splice(0)) await group.stop();
});

/** The clock would hide a missing leap. */
const withoutClock = ['--tokens-above', '0'];

/** Returns a stopped cluster in which `old` holds the lock `lock`. */
async function stoppedCluster(): Promise<NodeGroup> {
  const group = await NodeGroup.start({ partitionCount: 1, args: withoutClock });
  groups.push(group);
  expect(await group.ask(1, 'KLOCK', 'lock', 'old', '600000')).toBeGreaterThan(0);
  await stopAll(group);
  return group;
}

async function stopAll(group: NodeGroup): Promise<void> {
  await Promise.all(group.running.map((id) => group.end(id, 'SIGKILL')));
}

async function startAll(group: NodeGroup, flagsOf = (id: number) => group.foundingFlags(id)) {
  await Promise.all(ids.map((id) => group.start(id, flagsOf(id))));
}

function storedPeers(group: NodeGroup, id: number): string {
  const peers = [...(Store.findIdentity(group.place(id).folder)?.peers ?? [])];
  return String(peers.map(([nodeId, address]) => `${nodeId}=${address}`).sort());
}

async function expectMoved(group: NodeGroup, nodeIds = ids): Promise<void> {
  await eventually('the nodes store the new addresses', 60_000, async () =>
    nodeIds.every((id) => storedPeers(group, id) === group.peers()) ? true : undefined,
  );
  await group.leaders();
  for (const id of nodeIds) expect(await group.ask(id, 'GET', 'lock')).toBe('old');
}

test('a cluster keeps its locks, and its tokens leap, when all addresses change', async () => {
  const group = await stoppedCluster();
  const before = group.peers();
  for (const id of ids) await group.addPlace(id);
  const { peerPort: mistyped } = await group.addPlace(9);
  group.places.delete(9);
  const typo = group.peers().replace(`:${group.place(1).peerPort}`, `:${mistyped}`);
  await startAll(group, (id) =>
    group.foundingFlags(id).map((flag) => (id === 3 && flag === group.peers() ? typo : flag)),
  );
  const wrong = group.server(3);
  await eventually('node 3 names the difference', 60_000, async () =>
    wrong.output.includes(`node 1 at 127.0.0.1:${mistyped}, not at`) ? true : undefined,
  );
  await group.end(3, 'SIGKILL');
  await expectMoved(group, [1, 2]);
  expect(storedPeers(group, 3)).toBe(before);
  await group.start(3);
  await expectMoved(group);
  // The folders now suffice, and a node without data finds the others.
  await stopAll(group);
  await rm(group.place(3).folder, { recursive: true });
  await startAll(group, (id) => (id === 3 ? group.foundingFlags(id) : []));
  await expectMoved(group);
  expect(await group.ask(3, 'KLOCK', 'next', 'new', '600000')).toBeGreaterThan(2 ** 40);
}, 180_000);

test('nodes that have swapped their addresses move with the flags in the warning', {
  timeout: 120_000,
}, async () => {
  const group = await stoppedCluster();
  const [one, two] = [group.place(1), group.place(2)];
  group.places.set(1, { ...one, peerPort: two.peerPort });
  group.places.set(2, { ...two, peerPort: one.peerPort });
  const { output } = await group.start(3);
  const [, advised = ''] = /ignoring --peers.*"(--peers \S+ --moved yes)"/.exec(output) ?? [];
  await stopAll(group);
  await startAll(group, () => advised.split(' '));
  await expectMoved(group);
});

test('copies of all folders at new addresses leave the original nodes alone', {
  timeout: 120_000,
}, async () => {
  const group = await stoppedCluster();
  const copies = await NodeGroup.choose({ partitionCount: 1, args: withoutClock });
  groups.push(copies);
  await cp(group.secretFile, copies.secretFile);
  for (const id of ids) {
    await cp(group.place(id).folder, copies.place(id).folder, { recursive: true });
  }
  await startAll(group);
  await startAll(copies);
  await expectMoved(copies);
  expect(String(await copies.ask(1, 'KLOCK', 'copied', 'new', '600000'))).toContain('TRYAGAIN');
  expect(await copies.runClusterCommand(1, 'end-recovery')).toMatchObject({ code: 0 });
  expect(await copies.ask(1, 'KLOCK', 'copied', 'new', '600000')).toBeGreaterThan(2 ** 40);
  expect(await group.ask(1, 'GET', 'copied')).toBeNull();
  await expectMoved(group);
  for (const id of ids) expect(group.server(id).output).not.toContain('refused a peer');
});
