import { cp, readdir, rename, rm } from 'node:fs/promises';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { Store } from '../../../src/store/store.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount: 1 });
});

afterAll(async () => {
  await group.stop();
});

test('a node that was rolled back says so, and rejoins as a new incarnation', async () => {
  const { folder } = group.place(3);
  await group.end(3, 'SIGTERM');
  await cp(folder, `${folder}-snapshot`, { recursive: true });
  await group.start(3);
  await eventually('node 3 has acknowledged a lock to a leader that stays', 60_000, async () => {
    if ((await group.ask(3, 'SET', 'lock', 'me', 'PX', '600000')) !== 'OK') return undefined;
    const [own, other] = await Promise.all([group.replicas(3), group.replicas(1)]);
    return own[1]?.leader !== 3 && own[1]?.applied === other[1]?.applied ? true : undefined;
  });
  await group.end(3, 'SIGTERM');
  await rm(folder, { recursive: true });
  await rename(`${folder}-snapshot`, folder);
  const server = await group.start(3);
  await eventually('node 3 votes as incarnation 2', 60_000, async () => {
    const isNew = Store.findIdentity(folder)?.incarnation === 2;
    return isNew && (await group.runClusterCommand(3, 'status')).code === 0 ? true : undefined;
  });
  expect(server.output).toMatch(
    /was rolled back.*: node [12] shows for partition [01] that it had/,
  );
  expect(server.output).not.toContain('invalid data from a peer');
  expect(await readdir(folder)).toEqual(expect.arrayContaining(['damaged-1', 'rolled-back-1']));
  expect(await group.ask(3, 'GET', 'lock')).toBe('me');
}, 180_000);
