import { afterAll, beforeAll, expect, test } from 'vitest';
import { eventually } from '../harness/eventually.ts';
import { NodeGroup } from '../harness/node-group.ts';

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount: 1 });
});

afterAll(async () => {
  await group.stop();
});

/** Acquires locks in a row and kills nodes right after the last reply. Returns the last token. */
async function lockAndKill(name: string, victims: (leader: number) => readonly number[]) {
  const [, leader = 0] = await group.leaders();
  const client = await group.connect(leader);
  let token = 0;
  for (const key of keysOf(name)) {
    const reply = await client.send('KLOCK', key, 'me', '600000', 'EPHEMERAL');
    expect(reply).toBeGreaterThan(token);
    token = Number(reply);
  }
  await Promise.all(victims(leader).map((id) => group.end(id, 'SIGKILL')));
  client.close();
  return { leader, token };
}

function keysOf(name: string): readonly string[] {
  return Array.from({ length: 200 }, (_, at) => `${name}:${at}`);
}

async function expectHeld(id: number, name: string, token: number): Promise<void> {
  await eventually('a leader serves clients', 20_000, async () =>
    (await group.ask(id, 'GET', `${name}:0`)) === 'me' ? true : undefined,
  );
  const client = await group.connect(id);
  for (const key of keysOf(name)) {
    expect(await client.send('KLOCK', key, 'you', '600000')).toBeNull();
  }
  expect(await client.send('KLOCK', `${name}:new`, 'you', '600000')).toBeGreaterThan(token);
  client.close();
}

test('ephemeral locks survive kill -9 of their leader', async () => {
  const { leader, token } = await lockAndKill('one', (id) => [id]);
  await expectHeld((leader % 3) + 1, 'one', token);
  await group.start(leader);
});

test('ephemeral locks survive kill -9 of all nodes at once', { tags: 'nightly' }, async () => {
  const { token } = await lockAndKill('all', () => [1, 2, 3]);
  await Promise.all([1, 2, 3].map((id) => group.start(id)));
  await expectHeld(1, 'all', token);
});
