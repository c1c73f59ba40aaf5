import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import type { Connection } from '../../harness/connection.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount: 8 });
});

afterAll(async () => {
  await group?.stop();
});

async function logIn(id: number, password: string): Promise<Connection> {
  const connection = await group.connect(id);
  expect(await connection.send('AUTH', 'alice', password)).toBe('OK');
  return connection;
}

test('a user created on any node can log in there at once, and soon on all others', async () => {
  for (const id of [1, 2, 3]) {
    const rules = ['on', `>${id}`, '+@lock', '~app:*'];
    expect(await group.ask(id, 'ACL', 'SETUSER', 'alice', ...rules)).toBe('OK');
    (await logIn(id, String(id))).close();
  }
  await eventually('the user can log in everywhere', 20_000, async () => {
    const replies = await Promise.all([1, 2, 3].map((id) => group.ask(id, 'AUTH', 'alice', '3')));
    return replies.every((reply) => reply === 'OK') ? true : undefined;
  });
});

test("scripts obey the rules of the client's user, whichever node leads", async () => {
  const alice = await logIn(1, '1');
  const script = 'return redis.call("set", ARGV[1], "x")';
  // The keys are in different partitions, which different nodes lead.
  for (let at = 0; at < 12; at += 1) {
    const key = `app:${at}`;
    expect(await alice.send('EVAL', script, '1', key, key)).toBe('OK');
    const refused = await alice.send('EVAL', script, '1', key, `{${key}}`);
    expect(String(refused)).toContain('No permissions to access a key');
  }
  alice.close();
});

test('a deleted user is disconnected from all nodes, and from a node that was down', async () => {
  const [one, two] = [await logIn(1, '1'), await logIn(2, '1')];
  await group.end(3, 'SIGKILL');
  expect(await group.ask(1, 'ACL', 'DELUSER', 'alice')).toBe(1);
  await eventually('the connections close', 20_000, () =>
    one.isOpen || two.isOpen ? undefined : true,
  );
  await group.start(3);
  expect(await group.ask(3, 'AUTH', 'alice', '1')).toBeInstanceOf(Error);
});

test('a node that starts without a majority refuses clients without a password', async () => {
  expect(await group.ask(1, 'ACL', 'SETUSER', 'default', '>secret')).toBe('OK');
  for (const id of [1, 2, 3]) await group.end(id, 'SIGKILL');
  // Alone, node 3 can't know which users are committed.
  await group.start(3);
  // PING needs the password if that change has reached the log of node 3.
  expect(String(await group.ask(3, 'PING'))).toMatch(/PONG|NOAUTH/);
  for (const command of [['CLIENT', 'LIST'], ['SHUTDOWN'], ['KLOCK', 'a', 'me', '1000']]) {
    expect(String(await group.ask(3, ...command))).toMatch(/NOAUTH|CLUSTERDOWN/);
  }
  await expect(group.ask(3, 'AUTH', 'bob', '1')).rejects.toMatchObject({ kind: 'ended' });
});

test('a node that restarts without a majority has the latest users in its log', async () => {
  const own = await NodeGroup.start();
  onTestFinished(() => own.stop());
  const rules = Array.from({ length: 300 }, (_, at) => `~prefix:${at}`);
  for (const name of ['kept', 'gone'])
    await own.ask(3, 'ACL', 'SETUSER', name, 'on', '>old', ...rules);
  // A backup writes a checkpoint, which then has the old passwords.
  await own.ask(3, 'FENCEPOST', 'BACKUP');
  await own.end(1, 'SIGKILL');
  expect(await own.ask(3, 'ACL', 'SETUSER', 'kept', '<old', '>new')).toBe('OK');
  expect(await own.ask(3, 'ACL', 'DELUSER', 'gone')).toBe(1);
  for (const id of [2, 3]) await own.end(id, 'SIGKILL');
  own.launch(3);
  await expect.poll(() => own.ask(3, 'AUTH', 'kept', 'new')).toBe('OK');
  for (const name of ['kept', 'gone'])
    await expect(own.ask(3, 'AUTH', name, 'old')).rejects.toMatchObject({ kind: 'ended' });
  const client = await own.connect(3);
  await client.send('AUTH', 'kept', 'new');
  await own.start(2);
  await own.untilServing(3);
  expect(await client.send('AUTH', 'kept', 'new')).toBe('OK');
});
