import { afterAll, beforeAll, expect, test } from 'vitest';
import { monotonicMs } from '../harness/elapse.ts';
import { eventually } from '../harness/eventually.ts';
import { NodeGroup } from '../harness/node-group.ts';

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start();
});

afterAll(async () => {
  await group.stop();
});

const ttlMs = 6_000;

/** Has a client of node 3 hold the lock for longer than its time to live. */
async function holdAtNode3(key: string): Promise<void> {
  const { code, stdout } = await group.runClusterCommand(1, 'transfer', 'all', '1');
  expect(code, stdout).toBe(0);
  const client = await group.connect(3);
  const beganMs = monotonicMs();
  expect(await client.send('KLOCK', key, 'me', `${ttlMs}`, 'SESSION')).toBeTypeOf('number');
  await eventually('the lock has been held for longer than its TTL', 2 * ttlMs, async () => {
    expect(await group.ask(2, 'GET', key)).toBe('me');
    return monotonicMs() > beganMs + 1.2 * ttlMs || undefined;
  });
}

async function untilFree(key: string): Promise<void> {
  await eventually('the lock is free', 5 * ttlMs, async () =>
    (await group.ask(1, 'GET', key)) === null ? true : undefined,
  );
}

async function lastEventOf(key: string): Promise<unknown> {
  const history = await group.ask(1, 'KHISTORY', key);
  return [Array.isArray(history) ? history.at(-1) : undefined].flat()[1];
}

test('after kill -9 of the node of a client, its lock expires when its TTL is over', async () => {
  await holdAtNode3('killed');
  await group.end(3, 'SIGKILL');
  await untilFree('killed');
  expect(await lastEventOf('killed')).toBe('expired');
  await group.start(3);
  await group.leaders();
});

test('a node that stops gracefully releases the locks of its clients', async () => {
  await holdAtNode3('stopped');
  await group.end(3, 'SIGTERM');
  await untilFree('stopped');
  expect(await lastEventOf('stopped')).toBe('released');
});
