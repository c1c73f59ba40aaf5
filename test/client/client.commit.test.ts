import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from 'vitest';
import {
  type AcquireOptions,
  FencepostClient,
  type Lock,
  LockLostError,
  LockTimeoutError,
  ReplyError,
} from '../../src/index.ts';
import { findFreePort } from '../harness/free-port.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

let server: ServerProcess;
let client: FencepostClient;
let other: FencepostClient;
let keyCount = 0;
let key: string;

beforeAll(async () => {
  server = await startServer();
});

afterAll(() => server.stop());

beforeEach(() => {
  const nodes = [`${server.host}:${server.port}`];
  client = new FencepostClient({ nodes });
  other = new FencepostClient({ nodes, name: 'other' });
  keyCount += 1;
  key = `client-test-${keyCount}`;
});

afterEach(async () => {
  await client.close();
  await other.close();
});

/** Resolves with the reason when the lock is lost. */
async function lossOf({ signal }: Lock): Promise<unknown> {
  if (!signal.aborted) await new Promise((resolve) => signal.addEventListener('abort', resolve));
  return signal.reason;
}

test('a lock has one holder at a time, and each new holder gets a larger token', async () => {
  const startMs = performance.now();
  const first = await client.acquire(key, { ttlMs: 10_000 });
  expect(first.token).toBeGreaterThan(0);
  expect(first.trustedMs).toBeGreaterThan(9_000 - (performance.now() - startMs));
  expect(first.trustedMs).toBeLessThanOrEqual(9_000);
  expect(await client.tryAcquire(key, { ttlMs: 10_000 })).toBeNull();
  expect(await first.release()).toBe(true);
  expect(first.trustedMs).toBe(0);
  const second = await client.acquire(key, { ttlMs: 10_000 });
  expect(second.token).toBeGreaterThan(first.token);
});

test('acquire names the holder if the lock is not free in time', async () => {
  const { owner, token } = await other.acquire(key, { ttlMs: 10_000 });
  const failure = await client.acquire(key, { ttlMs: 10_000, waitMs: 300 }).catch((error) => error);
  expect(failure).toBeInstanceOf(LockTimeoutError);
  expect(failure.holder).toMatchObject({ name: key, owner, token, mode: 'exclusive' });
  expect(failure.message).toContain(`held by '${owner}' with token ${token}; it expires in `);
});

test('a client that waits acquires the lock when it is released', async () => {
  const first = await other.acquire(key, { ttlMs: 10_000 });
  const waiting = client.acquire(key, { ttlMs: 10_000, waitMs: 20_000 });
  await expect.poll(async () => (await client.get(key))?.waiters).toBe(1);
  await first.release();
  const second = await waiting;
  expect(second.token).toBeGreaterThan(first.token);
  expect(await second.release()).toBe(true);
});

test('a client that is cancelled leaves the queue', async () => {
  const first = await other.acquire(key, { ttlMs: 10_000 });
  const canceller = new AbortController();
  const waiting = client.acquire(key, {
    ttlMs: 10_000,
    waitMs: 20_000,
    signal: canceller.signal,
  });
  await expect.poll(async () => (await client.get(key))?.waiters).toBe(1);
  canceller.abort(new Error('no longer needed'));
  await expect(waiting).rejects.toThrow('no longer needed');
  await expect.poll(async () => (await client.get(key))?.waiters).toBe(0);
  await first.release();
  expect(await client.get(key)).toBeNull();
});

test('a cancelled signal prevents any request', async () => {
  const options = { ttlMs: 10_000, signal: AbortSignal.abort(new Error('too late')) };
  await expect(client.acquire(key, options)).rejects.toThrow('too late');
  expect(await other.get(key)).toBeNull();
});

test('a lock is extended until it is released', async () => {
  const lock = await client.acquire(key, { ttlMs: 3_000 });
  expect(await other.tryAcquire(key, { ttlMs: 600, waitMs: 7_000 })).toBeNull();
  expect(lock.signal.aborted).toBe(false);
  await lock.release();
  // The server may first grant the lock to the request that just timed out.
  expect(await other.tryAcquire(key, { ttlMs: 600, waitMs: 2_000 })).not.toBeNull();
});

test('a lock with a time to live of 90 days is not lost', async () => {
  const lock = await client.acquire(key, { ttlMs: 90 * 86_400_000 });
  await other.acquire(`${key}-2`, { ttlMs: 100 });
  expect(lock.signal.aborted).toBe(false);
  expect(await lock.release()).toBe(true);
});

test('the signal aborts after maxHoldMs, and the lock expires', { tags: 'nightly' }, async () => {
  const lock = await client.acquire(key, { ttlMs: 500, maxHoldMs: 700 });
  expect(await lossOf(lock)).toMatchObject({ name: 'LockLostError', reason: 'expired' });
  expect(await other.tryAcquire(key, { ttlMs: 500, waitMs: 2_000 })).not.toBeNull();
});

test('the signal aborts if another client releases the lock by force', async () => {
  const lock = await client.acquire(key, { ttlMs: 6_000 });
  expect(await other.force(key, 'a test')).toBe(true);
  expect(await lossOf(lock)).toMatchObject({ lockName: key, reason: 'forced' });
  expect(await other.force(key)).toBe(false);
});

test('a process that was suspended for too long knows at once that its lock is lost', async () => {
  const lock = await client.acquire(key, { ttlMs: 400 });
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 500);
  expect(lock.trustedMs).toBe(0);
  expect(await lossOf(lock)).toMatchObject({ reason: 'expired' });
});

test('using releases the lock after the callback, also if it throws', async () => {
  expect(await client.using(key, { ttlMs: 10_000 }, (lock) => lock.name)).toBe(key);
  expect(await client.get(key)).toBeNull();
  const failed = client.using(key, { ttlMs: 10_000 }, () => Promise.reject(new Error('disk full')));
  await expect(failed).rejects.toThrow('disk full');
  expect(await client.get(key)).toBeNull();
});

test('using rejects if the lock was lost while the callback ran', async () => {
  const lost = client.using(key, { ttlMs: 10_000 }, () => other.force(key, 'token'));
  await expect(lost).rejects.toThrow(LockLostError);
});

test('shared locks and limits allow several holders', async () => {
  const shared = { ttlMs: 10_000, shared: true };
  const readers = [await client.acquire(key, shared), await other.acquire(key, shared)];
  expect(await client.tryAcquire(key, { ttlMs: 10_000 })).toBeNull();
  expect((await client.get(key))?.holders.map(({ owner }) => owner)).toEqual(
    readers.map(({ owner }) => owner),
  );
  const limited = { ttlMs: 10_000, limit: 2 };
  expect(await client.tryAcquire(`${key}-limit`, limited)).not.toBeNull();
  expect(await client.tryAcquire(`${key}-limit`, limited)).not.toBeNull();
  expect(await client.tryAcquire(`${key}-limit`, limited)).toBeNull();
});

test('several locks are acquired, extended and released in one step', async () => {
  const names = [`${key}:a`, `${key}:b`];
  const single = await other.acquire(names, { ttlMs: 6_000 });
  const failure = await client.acquire(names, { ttlMs: 600 }).catch((error) => error);
  expect(failure.holder).toMatchObject({ name: names[0], owner: single.owner });
  const waiting = client.acquire([`${key}:b`, `${key}:c`], { ttlMs: 6_000, waitMs: 10_000 });
  await expect.poll(async () => (await client.get(`${key}:b`))?.waiters).toBe(1);
  expect(await client.get(`${key}:c`)).toBeNull();
  expect(await single.release()).toBe(true);
  const next = await waiting;
  expect(next.token).toBeGreaterThan(single.token);
  await other.force(`${key}:c`);
  expect(await lossOf(next)).toMatchObject({ reason: 'forced' });
});

test('fence rejects a token if a larger one was used', async () => {
  const seen = [await client.fence(key, 7), await other.fence(key, 6), await client.fence(key, 7)];
  expect(seen).toEqual([true, false, true]);
});

test('list returns the locks whose names match', async () => {
  const names = [`${key}:a`, `${key}:b`];
  for (const name of names) await client.acquire(name, { ttlMs: 10_000 });
  const found: string[] = [];
  for await (const lock of client.list(`${key}:*`)) found.push(lock.name);
  expect(found.sort()).toEqual(names);
  await client.call('SET', `${key}:c`, 'worker-1');
  const stuck: string[] = [];
  for await (const { name } of client.list(`${key}:*`, { noExpiry: true })) stuck.push(name);
  expect(stuck).toEqual([`${key}:c`]);
});

test('elect leads until it is lost, and then runs for election again', {
  tags: 'nightly',
}, async () => {
  const terms: number[] = [];
  const losses: unknown[] = [];
  const canceller = new AbortController();
  const election = client.elect(key, {
    ttlMs: 600,
    signal: canceller.signal,
    onElected: (lock) => terms.push(lock.token),
    onLost: (reason) => losses.push(reason),
  });
  const leaders = other.observe(key, canceller.signal);
  await expect.poll(() => terms.length).toBe(1);
  expect((await leaders.next()).value).toMatchObject({ token: terms[0] });
  await other.force(key);
  await expect.poll(() => terms.length).toBe(2);
  expect(losses).toMatchObject([{ reason: 'forced' }]);
  expect((await leaders.next()).value).toMatchObject({ token: terms[1] });
  canceller.abort();
  await election;
  expect(losses).toMatchObject([{}, { reason: 'closed' }]);
  expect(await other.get(key)).toBeNull();
  expect((await leaders.next()).done).toBe(true);
});

test('elect and observe end when the client is closed', async () => {
  const losses: unknown[] = [];
  const election = client.elect(key, {
    onElected: () => client.close(),
    onLost: (reason) => losses.push(reason),
  });
  await election;
  expect(losses).toMatchObject([{ reason: 'closed' }]);
  const leaders = client.observe(key);
  expect((await leaders.next()).done).toBe(true);
});

test('elect resigns and rejects if onElected throws', async () => {
  const losses: unknown[] = [];
  const failure = new Error('no database');
  const election = client.elect(key, {
    onElected: () => Promise.reject(failure),
    onLost: (reason) => losses.push(reason),
  });
  await expect(election).rejects.toBe(failure);
  expect(losses).toMatchObject([{ reason: 'closed', cause: failure }]);
  expect(await client.get(key)).toBeNull();
});

test('diagnostics channels report every step', { tags: 'nightly' }, async () => {
  const seen: string[] = [];
  const kinds = ['wait', 'acquire', 'extend', 'lose', 'release'];
  const listeners = kinds.map((kind) => () => void seen.push(kind));
  for (const [at, kind] of kinds.entries()) subscribe(`fencepost:${kind}`, listeners[at] as never);
  const first = await client.acquire(key, { ttlMs: 600 });
  const second = client.acquire(key, { ttlMs: 2_000, waitMs: 10_000 });
  await expect.poll(() => seen).toEqual(['acquire', 'wait', 'extend']);
  await first.release();
  const lost = await second;
  await other.force(key);
  await lossOf(lost);
  // A lost lock isn't released, so metrics can count the locks that are held.
  await lost.release();
  expect(seen).toEqual(['acquire', 'wait', 'extend', 'release', 'acquire', 'lose']);
  for (const [at, kind] of kinds.entries())
    unsubscribe(`fencepost:${kind}`, listeners[at] as never);
});

test('a lock can have a number as its name in JavaScript', async () => {
  const name = keyCount as unknown as string;
  const lock = await client.acquire([name, name], { ttlMs: 10_000 });
  expect(await client.get(name)).toMatchObject({ owner: lock.owner });
  expect(await lock.release()).toBe(true);
});

test.for([
  [{}, 'ttlMs must be a positive integer, not undefined'],
  [{ ttlMs: 0.5 }, 'ttlMs must be a positive integer, not 0.5'],
  [{ ttlMs: 1, shared: true, limit: 2 }, "can't be combined"],
] as const)('acquire rejects the options %j', async ([options, reason]) => {
  const acquired = client.acquire(key, options as AcquireOptions);
  await expect(acquired).rejects.toMatchObject({
    code: 'BAD_OPTION',
    message: expect.stringContaining(reason),
  });
});

test.for(['127.0.0.1/7379', '::1', '', ' localhost:7379', 'localhost:73790'])(
  '%j is not the address of a node',
  (address) => {
    expect(() => new FencepostClient({ nodes: [address] })).toThrow("isn't the address of a node");
  },
);

test('many calls can share a signal', async () => {
  const warnings: string[] = [];
  const listener = ({ message }: Error) => void warnings.push(message);
  process.on('warning', listener);
  await client.acquire(key, { ttlMs: 10_000 });
  const canceller = new AbortController();
  const options = { ttlMs: 10_000, waitMs: 20_000, signal: canceller.signal };
  const waiting = Array.from({ length: 20 }, () => other.acquire(key, options));
  await expect.poll(async () => (await client.get(key))?.waiters).toBe(20);
  canceller.abort();
  await Promise.allSettled(waiting);
  process.off('warning', listener);
  expect(warnings).toEqual([]);
});

test('a new client can wait for a few milliseconds', async () => {
  await other.acquire(key, { ttlMs: 10_000 });
  for (let waitMs = 1; waitMs <= 5; waitMs += 1) {
    const nodes = [`${server.host}:${server.port}`];
    const newClient = new FencepostClient({ nodes });
    const acquired = newClient.acquire(key, { ttlMs: 1_000, waitMs });
    await expect(acquired).rejects.toThrow(LockTimeoutError);
    await newClient.close();
  }
});

test('waitMs limits the call if no node can be reached', { tags: 'nightly' }, async () => {
  const lost = new FencepostClient({ nodes: [`127.0.0.1:${await findFreePort()}`] });
  const acquired = lost.acquire(key, { ttlMs: 1_000, waitMs: 300 });
  await expect(acquired).rejects.toMatchObject({
    code: 'NO_REPLY',
    cause: { code: 'ECONNREFUSED' },
  });
  await lost.close();
});

test('a client whose database does not exist gets an error, not a lock elsewhere', async () => {
  const lost = new FencepostClient({ nodes: [`${server.host}:${server.port}`], database: 99 });
  await expect(lost.acquire(key, { ttlMs: 1_000 })).rejects.toThrow(ReplyError);
  expect(await client.get(key)).toBeNull();
  await lost.close();
});
