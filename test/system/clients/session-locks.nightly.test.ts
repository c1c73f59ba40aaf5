import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { Redis } from 'ioredis';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { monotonicMs } from '../../harness/elapse.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';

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

/** Runs the recipe of docs/use/leader.md against a node. Returns once it has been elected. */
async function elect(
  id: number,
  stop?: AbortSignal,
): Promise<{ term: number; signal: AbortSignal }> {
  const page = readFileSync(new URL('../../../docs/use/leader.md', import.meta.url), 'utf8');
  const [, code] = /## With any Redis client.*?```js\n(.*?)```/s.exec(page) ?? [];
  const AsyncFunction = Object.getPrototypeOf(async () => {}).constructor;
  return await new Promise((start, reject) => {
    const address = { host: '127.0.0.1', port: group.place(id).port };
    const variables = {
      Redis,
      randomUUID,
      sleep,
      ttlMs,
      stop,
      ...address,
      scheduler: { start, stop() {} },
    };
    const body = `stop?.addEventListener('abort', () => resign());\n${code}`;
    new AsyncFunction(...Object.keys(variables), body)(...Object.values(variables)).catch(reject);
  });
}

test('the election recipe resigns before the next leader starts if its node freezes', async () => {
  if (!group.running.includes(3)) await group.start(3);
  await group.leaders();
  const first = await elect(3);
  const elected = elect(2).then((next) => ({ ...next, hadResigned: first.signal.aborted }));
  group.server(3).signal('SIGSTOP');
  const second = await elected.finally(() => group.server(3).signal('SIGCONT'));
  expect(second.hadResigned).toBe(true);
  expect(second.term).toBeGreaterThan(first.term);

  // The heartbeats keep the second leader in office, until an operator removes it.
  await sleep(ttlMs);
  expect(second.signal.aborted).toBe(false);
  expect(await group.ask(1, 'KFORCE', 'scheduler')).toBe(1);
  await eventually('the leader resigns', 5 * ttlMs, () => second.signal.aborted || undefined);
});

test('a standby of the election recipe leaves the queue when it resigns', async () => {
  await group.ask(1, 'KLOCK', 'scheduler', 'leader', '600000', 'WAIT', `${ttlMs}`);
  const untilWaiters = (count: number): Promise<boolean> =>
    eventually(`${count} clients wait`, 5 * ttlMs, async () => {
      const waiters = await group.ask(1, 'KWAITERS', 'scheduler');
      return (Array.isArray(waiters) && waiters.length === count) || undefined;
    });
  const stop = new AbortController();
  const standby = elect(2, stop.signal).catch((failure: unknown) => failure);
  await untilWaiters(1);
  stop.abort();
  await untilWaiters(0);
  expect(await standby).toBeInstanceOf(Error);
});
