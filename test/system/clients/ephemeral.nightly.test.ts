import { afterAll, beforeAll, expect, test } from 'vitest';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount: 1 });
});

afterAll(async () => {
  await group.stop();
});

const keys = Array.from({ length: 200 }, (_, at) => `lock:${at}`);

test('ephemeral locks survive kill -9 of all nodes at once', async () => {
  const [, leader = 0] = await group.leaders();
  const holder = await group.connect(leader);
  let token = 0;
  for (const key of keys) {
    const reply = await holder.send('KLOCK', key, 'me', '600000', 'EPHEMERAL');
    expect(reply).toBeGreaterThan(token);
    token = Number(reply);
  }
  await Promise.all([1, 2, 3].map((id) => group.end(id, 'SIGKILL')));
  holder.close();

  await Promise.all([1, 2, 3].map((id) => group.start(id)));
  await eventually('a leader serves clients', 20_000, async () =>
    (await group.ask(1, 'GET', 'lock:0')) === 'me' ? true : undefined,
  );
  const rival = await group.connect(1);
  for (const key of keys) expect(await rival.send('KLOCK', key, 'you', '600000')).toBeNull();
  expect(await rival.send('KLOCK', 'lock:new', 'you', '600000')).toBeGreaterThan(token);
  rival.close();
});
