import { afterAll, beforeAll, expect, test } from 'vitest';
import { EventListener } from '../../harness/event-listener.ts';
import { NodeGroup } from '../../harness/node-group.ts';

let group: NodeGroup;
let listeners: EventListener[] = [];

beforeAll(async () => {
  // With one partition, the last event shows that all earlier ones have arrived.
  const args = ['--notify-keyspace-events', 'EA'];
  group = await NodeGroup.start({ partitionCount: 1, args });
  listeners = await Promise.all([1, 2, 3].map(listenTo));
});

afterAll(async () => {
  for (const listener of listeners) listener.close();
  await group?.stop();
});

async function listenTo(id: number): Promise<EventListener> {
  return await EventListener.open(group.place(id).port);
}

/** Takes and releases a lock through each of the nodes, and returns the expected events. */
async function lockThrough(ids: readonly number[], round: string): Promise<readonly string[]> {
  const events: string[] = [];
  for (const id of ids) {
    const key = `${round}:${id}`;
    expect(await group.ask(id, 'SET', key, 'me', 'NX', 'PX', '60000')).toBe('OK');
    expect(await group.ask(id, 'DEL', key)).toBe(1);
    events.push(...['set', 'expire', 'del'].map((name) => `__keyevent@0__:${name} ${key}`));
  }
  return events;
}

test('every node publishes each event once, also after a change of leader', async () => {
  const before = await lockThrough([1, 2, 3], 'before');
  const [leader = 0] = (await group.leaders()).slice(1);
  const next = String((leader % 3) + 1);
  const { code, stdout } = await group.runClusterCommand(1, 'transfer', 'all', next);
  expect(code, stdout).toBe(0);
  const after = await lockThrough([1, 2, 3], 'after');
  const last = after.at(-1) ?? '';
  const seen = await Promise.all(listeners.map((listener) => listener.takeUntil(last)));
  const expected = [...before, ...after];
  expect(seen).toEqual([expected, expected, expected]);
});

test('a node that restarts publishes no events from before', async () => {
  listeners[2]?.close();
  await group.end(3, 'SIGKILL');
  await lockThrough([1, 2], 'missed');
  await group.start(3);
  const listener = await listenTo(3);
  listeners[2] = listener;
  await group.leaders();
  const expected = await lockThrough([1, 2, 3], 'current');
  expect(await listener.takeUntil(expected.at(-1) ?? '')).toEqual(expected);
});
