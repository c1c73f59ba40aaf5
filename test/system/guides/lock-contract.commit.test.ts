import { Redis } from 'ioredis';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';
import { contractClientOn } from '../../harness/contract-client.ts';
import { elapse } from '../../harness/elapse.ts';
import { NodeGroup } from '../../harness/node-group.ts';

/* Runs the client that docs/design/lock-contract.md prints, through a follower. */

let group: NodeGroup;
let nodeId: number;

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount: 1 });
  nodeId = ((await group.leader()) % 3) + 1;
});

afterAll(() => group.stop());

function open(replyDelayMs = 0) {
  const connect = () => new Redis({ port: group.portOf(nodeId) });
  const [redis, subscriber] = [connect(), connect()];
  onTestFinished(() => [redis, subscriber].forEach((each) => void each.disconnect()));
  const call = redis.call.bind(redis) as (...words: unknown[]) => Promise<unknown>;
  const delayed = (...words: unknown[]) => call(...words).finally(() => elapse(replyDelayMs));
  return contractClientOn(Object.assign(redis, { call: delayed }), subscriber);
}

test('it tells a taken lock from a lost one, and leaves neither behind', async () => {
  const locks = await open();
  const outcome = locks.using('a', {}, async () => {
    await expect(locks.using('a', { waitMs: 100 }, () => 1)).rejects.toMatchObject({
      code: 'taken',
    });
    await group.ask(nodeId, 'KFORCE', 'a');
  });
  await expect(outcome).rejects.toMatchObject({ code: 'lost' });
  expect(await group.ask(nodeId, 'EXISTS', 'a')).toBe(0);
});

test('a link that is too slow for the time to live ends the call as an outage', async () => {
  const locks = await open(400);
  const outcome = locks.using('b', { ttlMs: 1_000, waitMs: 100 }, () => 1);
  await expect(outcome).rejects.toMatchObject({ code: 'outage' });
  expect(await group.ask(nodeId, 'EXISTS', 'b')).toBe(0);
});

test('it adds NOTIFY only while it has a subscription', async () => {
  const redis = new Redis({ port: group.portOf(nodeId) });
  const subscriber = redis.duplicate({ lazyConnect: true });
  onTestFinished(() => [redis, subscriber].forEach((each) => void each.disconnect()));
  const call = vi.spyOn(redis, 'call');
  const locks = await contractClientOn(redis, subscriber);
  const notifies = async () => {
    call.mockClear();
    await locks.using('d', {}, () => 1);
    return call.mock.calls.flat().includes('NOTIFY');
  };
  expect(await notifies()).toBe(false);
  await subscriber.connect();
  await expect.poll(notifies, { timeout: 20_000 }).toBe(true);
  subscriber.disconnect();
  await expect.poll(notifies, { timeout: 20_000 }).toBe(false);
});

test('its jobs take turns while the leader is killed', async () => {
  const locks = await open();
  const leader = await group.leader();
  expect(leader).not.toBe(nodeId);
  const steps: number[] = [];
  const jobs = Array.from({ length: 20 }, () =>
    locks.using('c', { waitMs: 60_000 }, async ({ token }) => {
      steps.push(token);
      await (steps.length === 9 ? group.end(leader, 'SIGKILL') : elapse(5));
      steps.push(token);
    }),
  );
  await Promise.all(jobs);
  expect([steps, new Set(steps).size]).toEqual([steps.toSorted((one, other) => one - other), 20]);
  expect([group.running.length, await group.ask(nodeId, 'EXISTS', 'c')]).toEqual([2, 0]);
});
