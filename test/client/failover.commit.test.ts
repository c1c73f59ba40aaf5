import { execFileSync } from 'node:child_process';
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from 'vitest';
import { FencepostClient } from '../../src/index.ts';
import { untilInTime } from '../harness/in-time.ts';
import { LinkProxy } from '../harness/link-proxy.ts';
import { Prng } from '../harness/prng.ts';
import { fencepostCommand, productEnvironment } from '../harness/product.ts';
import { expectRealTimeBelow } from '../harness/real-time.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

/*
 * The client reaches one server through two proxies, which look like two nodes. Each can hold back
 * requests or replies, like a broken network or a suspended node.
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

/** Sends a command from another process, while this one is blocked. Returns the printed reply. */
function callBlocking(...words: readonly string[]): string {
  const args = [fencepostCommand, 'call', '--port', `${server.port}`, '--timeout', '30s', ...words];
  return execFileSync(process.execPath, args, { encoding: 'utf8', env: productEnvironment() });
}

/**
 * Runs an attempt in which a stall of this process, the server or its disk can let a lease expire.
 * The attempt asserts what must hold in any case, and returns whether its lease has lasted. If it
 * hasn't, the test fails, unless there was a stall of `stallMs`. It then starts again.
 */
function withoutStalls(stallMs: number, attempt: () => Promise<boolean>): Promise<void> {
  return untilInTime(async () => {
    const { hasLasted, longestMs } = await withPulse(attempt);
    await closeClients();
    openClients();
    if (hasLasted) return undefined;
    expect(longestMs, 'the stall that let the lease run out').toBeGreaterThanOrEqual(stallMs);
    return { tooSlow: `the lease ran out after a stall of ${Math.round(longestMs)} ms` };
  });
}

/** Measures the longest stall on a separate connection. */
async function withPulse(attempt: () => Promise<boolean>) {
  const pulse = `${key}:pulse`;
  await witness.call('SET', pulse, 'a', 'PX', 600_000);
  let longestMs = 0;
  let lastMs = performance.now();
  const beat = async () => {
    // An extension is committed, but takes no token.
    await witness.call('PEXPIRE', pulse, 600_000).catch(() => undefined);
    longestMs = Math.max(longestMs, performance.now() - lastMs);
    lastMs = performance.now();
  };
  const timer = setInterval(() => void beat(), 25);
  const hasLasted = await attempt().finally(() => clearInterval(timer));
  await beat();
  return { hasLasted, longestMs };
}

test('if the reply to a grant is lost, another node returns the same lease', async () => {
  await client.get(key);
  cut(proxies[0], 'replies');
  const lock = await client.acquire(key, { ttlMs: 10_000, waitMs: 4_000 });
  expect(await lock.release()).toBe(true);
  expect(await eventsOf(key)).toEqual(['granted', 'released']);
});

test('a client that gave up releases a lock that is granted later', async () => {
  await client.get(key);
  for (const proxy of proxies) cut(proxy, 'requests');
  const acquired = client.acquire(key, { ttlMs: 60_000, waitMs: 200 });
  await expect(acquired).rejects.toMatchObject({ code: 'NO_REPLY' });
  for (const proxy of proxies) cut(proxy, 'nothing');
  // The request may have been sent through both nodes, so the lock may be granted twice.
  await expect.poll(async () => String(await eventsOf(key))).toMatch(/^(granted,released,?)+$/);
  await expect.poll(() => witness.get(key)).toBeNull();
});

test('an acquisition is never sent after its caller has given up', async () => {
  for (const proxy of proxies) cut(proxy, 'requests');
  const acquired = client.acquire(key, { ttlMs: 60_000, waitMs: 200 });
  await expect(acquired).rejects.toMatchObject({ code: 'NO_REPLY' });
  for (const proxy of proxies) cut(proxy, 'nothing');
  await client.get(key);
  expect(await eventsOf(key)).toEqual([]);
});

test('a client that is cancelled before it gets the reply releases the lock', async () => {
  await client.get(key);
  for (const proxy of proxies) cut(proxy, 'replies');
  const canceller = new AbortController();
  const options = { ttlMs: 60_000, waitMs: 10_000, signal: canceller.signal };
  const acquired = client.acquire(key, options);
  await expect.poll(() => witness.get(key)).not.toBeNull();
  canceller.abort(new Error('no longer needed'));
  await expect(acquired).rejects.toThrow('no longer needed');
  await expect.poll(() => witness.get(key)).toBeNull();
});

test(
  'a client that was suspended during a grant ignores the expired lease',
  {
    tags: 'nightly',
  },
  () =>
    untilInTime(async (attempt) => {
      key = `suspended-${attempt}`;
      const first = Number(await witness.call('KLOCK', key, 'first', 600_000));
      const waiting = client.acquire(key, { ttlMs: 1_000, waitMs: 100_000 });
      await expect.poll(async () => (await witness.get(key))?.waiters).toBe(1);
      expect(callBlocking('KUNLOCK', key, 'first')).toBe('(integer) 1\n');
      const endMs = performance.now() + 60_000;
      while (callBlocking('EXISTS', key) !== '(integer) 0\n') {
        expect(performance.now(), 'the lease expires').toBeLessThan(endMs);
      }
      const resumedMs = performance.now();
      const { token, trustedMs } = await waiting;
      const isSlow = performance.now() - resumedMs >= 900;
      expect(token).toBeGreaterThan(first + 1);
      if (isSlow && (token > first + 2 || trustedMs <= 0)) {
        return { tooSlow: 'the next lease expired too' };
      }
      expect(token).toBe(first + 2);
      expect(trustedMs).toBeGreaterThan(0);
      return undefined;
    }),
);

test('a client whose waiting connection is dead gets the lock elsewhere', { tags: 'nightly' }, () =>
  withoutStalls(300, async () => {
    const first = await witness.acquire(key, { ttlMs: 10_000 });
    const waiting = client.acquire(key, { ttlMs: 3_000, waitMs: 20_000 });
    await expect.poll(async () => (await witness.get(key))?.waiters).toBe(1);
    cut(proxies[0], 'replies');
    await first.release();
    const second = await waiting;
    expect(second.token).toBeGreaterThan(first.token);
    return second.token === first.token + 1 && second.trustedMs > 2_000;
  }),
);

test(
  'a lock is kept if extensions fail through one node, and lost if through all',
  { tags: 'nightly' },
  () =>
    withoutStalls(150, async () => {
      const lock = await client.acquire(key, { ttlMs: 1_500 });
      cut(proxies[0], 'requests');
      const rival = await witness.tryAcquire(key, { ttlMs: 1_000, waitMs: 3_000 });
      // Even after a stall, the holder must have stopped trusting the lock before a rival gets it.
      if (rival !== null) expect(lock.trustedMs).toBeLessThanOrEqual(0);
      if (rival !== null || lock.signal.aborted) return false;
      cut(proxies[1], 'replies');
      await new Promise((resolve) => lock.signal.addEventListener('abort', resolve));
      expect(lock.signal.reason).toMatchObject({ reason: 'unconfirmed' });
      // The server had not granted the lock to anybody else.
      const held = await witness.get(key);
      if (held !== null) expect(held.token).toBe(lock.token);
      return held !== null;
    }),
);

test('waitMs limits the call even if every grant arrives too late to be trusted', async () => {
  await client.call('PING');
  for (const proxy of proxies) proxy.setSlowness({ delayMs: 60, jitterMs: 0 });
  try {
    const acquired = client.acquire(key, { ttlMs: 50, waitMs: 300 });
    await expect(acquired).rejects.toThrow();
  } finally {
    for (const proxy of proxies) proxy.setSlowness(undefined);
  }
}, 10_000);

test('waitMs limits the call while all connections are dead', { tags: 'nightly' }, async () => {
  for (const proxy of proxies) cut(proxy, 'replies');
  const startMs = performance.now();
  const acquired = client.acquire(key, { ttlMs: 10_000, waitMs: 1_500 });
  await expect(acquired).rejects.toMatchObject({ code: 'NO_REPLY' });
  expectRealTimeBelow(performance.now() - startMs, 2_000);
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
