import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from 'vitest';
import { FencepostClient } from '../../src/index.ts';
import { LinkProxy } from '../harness/link-proxy.ts';
import { Prng } from '../harness/prng.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

/*
 * The client reaches one server through two proxies, which look like two nodes. Each can hold back
 * requests or replies, like a broken network or a suspended node. These tests cover the real
 * sockets; `faults.commit.test.ts` has further faults, in memory.
 */

let server: ServerProcess;
let proxies: readonly [LinkProxy, LinkProxy];
let client: FencepostClient;
/** Connects to the server directly. */
let witness: FencepostClient;
let keyCount = 0;
let key: string;

beforeAll(async () => {
  server = await startServer();
  const open = () =>
    LinkProxy.open({
      nodeId: 0,
      listen: { host: '127.0.0.1', port: 0 },
      target: server,
      prng: new Prng(1),
      identify: async () => 1,
    });
  proxies = [await open(), await open()];
});

afterAll(async () => {
  for (const proxy of proxies) await proxy.close();
  await server.stop();
});

beforeEach(openClients);
afterEach(closeClients);

function openClients(): void {
  client = new FencepostClient({ nodes: proxies.map(({ port }) => `127.0.0.1:${port}`) });
  witness = new FencepostClient({ nodes: [`${server.host}:${server.port}`] });
  keyCount += 1;
  key = `lock-${keyCount}`;
}

async function closeClients(): Promise<void> {
  await client.close();
  await witness.close();
  for (const proxy of proxies) cut(proxy, 'nothing');
}

/** A client sends no commands before it has the replies to its login, so let it connect first. */
function cut(proxy: LinkProxy, cut: 'requests' | 'replies' | 'nothing'): void {
  proxy.setPassages(new Map([[1, { inward: cut !== 'requests', outward: cut !== 'replies' }]]));
}

/** Returns what happened to a lock, except extensions. */
async function eventsOf(name: string): Promise<unknown> {
  const reply = await witness.call('KHISTORY', name);
  const kinds = Array.isArray(reply) ? reply.map(([, kind]) => kind) : [];
  return kinds.filter((kind) => kind !== 'extended');
}

test('if the reply to a grant is lost, another node returns the same lease', async () => {
  await client.get(key);
  cut(proxies[0], 'replies');
  const lock = await client.acquire(key, { ttlMs: 10_000, waitMs: 4_000 });
  expect(await lock.release()).toBe(true);
  expect(await eventsOf(key)).toEqual(['granted', 'released']);
});

test('an acquisition is never sent after its caller has given up', async () => {
  for (const proxy of proxies) cut(proxy, 'requests');
  const acquired = client.acquire(key, { ttlMs: 60_000, waitMs: 200 });
  await expect(acquired).rejects.toMatchObject({ code: 'NO_REPLY' });
  for (const proxy of proxies) cut(proxy, 'nothing');
  await client.get(key);
  expect(await eventsOf(key)).toEqual([]);
});

test('close ends all connections, even while no node replies', { tags: 'nightly' }, async () => {
  const name = 'unanswered';
  const lost = new FencepostClient({ nodes: proxies.map(({ port }) => `127.0.0.1:${port}`), name });
  await lost.get(key);
  for (const proxy of proxies) cut(proxy, 'replies');
  await expect(lost.acquire(key, { ttlMs: 1_000, waitMs: 2_500 })).rejects.toThrow('no reply');
  expect(await witness.call('CLIENT', 'LIST')).toContain(name);
  await lost.close();
  await expect.poll(() => witness.call('CLIENT', 'LIST')).not.toContain(name);
});

test("using returns the result even if the lock can't be released", {
  tags: 'nightly',
}, async () => {
  const result = client.using(key, { ttlMs: 20_000 }, () => {
    for (const proxy of proxies) cut(proxy, 'replies');
    return 'done';
  });
  expect(await result).toBe('done');
});
