import { afterAll, beforeAll, expect, test } from 'vitest';
import { NodeGroup } from '../../harness/node-group.ts';

let group: NodeGroup;
let leader: number;
let follower: number;

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount: 1, args: ['--cluster-enabled', 'no'] });
  [leader = 1] = await group.leaders();
  follower = (leader % 3) + 1;
});

afterAll(() => group?.stop());

const valuesOf = (name: string) =>
  Promise.all(group.ids.map(async (id) => String(await group.ask(id, 'CONFIG', 'GET', name))));

test('a waiter on any node gets the key events that a library has just turned on', async () => {
  expect(await group.ask(follower, 'CONFIG', 'SET', 'NOTIFY-keyspace-events', 'Kg')).toBe('OK');
  for (const id of group.ids) {
    const waiter = await group.connect(id);
    // A follower may still publish the events of the previous key.
    const key = `report:${id}`;
    await waiter.send('SUBSCRIBE', `__keyspace@0__:${key}`);
    await group.ask(leader, 'SET', key, 'ann');
    await group.ask(leader, 'DEL', key);
    expect(await waiter.takeMessages('del')).toHaveLength(1);
    waiter.close();
  }
});

test('changes through all nodes at once leave one value', async () => {
  for (let round = 0; round < 10; round += 1) {
    const set = (id: number) => group.ask(id, 'CONFIG', 'SET', 'guard-locks', `${round}:${id}:*`);
    expect(await Promise.all(group.ids.map(set))).toEqual(['OK', 'OK', 'OK']);
    const values = async () => [...new Set(await valuesOf('guard-locks'))];
    await expect.poll(values).toEqual([expect.stringMatching(`,${round}:`)]);
  }
});

test('a frozen node closes its subscribers if key events have begun without it', async () => {
  const subscriber = await group.connect(follower);
  await subscriber.send('SUBSCRIBE', 'lock');
  await group.inject('frozen', follower);
  expect(await group.ask(leader, 'CONFIG', 'SET', 'notify-keyspace-events', 'KEA')).toBe('OK');
  await group.heal();
  await expect.poll(() => subscriber.isOpen).toBe(false);
});

test('a frozen node gets a change when it resumes, and one that restarts is named', async () => {
  await group.inject('frozen', follower);
  const status = async () => String(await group.ask(leader, 'FENCEPOST', 'STATUS'));
  await expect.poll(status).toContain('state=down');
  expect(await group.ask(leader, 'CONFIG', 'SET', 'max-ttl', '60')).toBe('OK');
  await group.heal();
  await expect.poll(() => valuesOf('max-ttl')).toEqual(group.ids.map(() => 'max-ttl,60'));
  await group.end(follower, 'SIGTERM');
  await group.start(follower);
  const warning = new RegExp(`max-ttl differs: .*"0" on node ${follower}`);
  await expect.poll(() => group.server(leader).output).toMatch(warning);
  await expect
    .poll(() => group.runClusterCommand(leader, 'status'))
    .toMatchObject({ code: 0, stdout: expect.stringMatching(warning) });
});
