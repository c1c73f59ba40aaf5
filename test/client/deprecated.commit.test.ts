import { Redis, ReplyError } from 'ioredis';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test, vi } from 'vitest';
import { type ConnectionOptions, FencepostClient, Lease } from '../../src/deprecated.ts';
import { FencepostClient as CurrentClient } from '../../src/index.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

describe('with a server', () => {
  const ttlMs = 600_000;
  let server: ServerProcess;
  let address: ConnectionOptions;
  let client: FencepostClient;
  let admin: Redis;
  let keyCount = 0;
  let key: string;

  beforeAll(async () => {
    server = await startServer();
    address = { host: server.host, port: server.port };
    admin = new Redis(address);
  });

  afterAll(async () => {
    await admin.quit();
    await server.stop();
  });

  beforeEach(() => {
    client = new FencepostClient(address);
    keyCount += 1;
    key = `deprecated-${keyCount}`;
  });

  afterEach(() => client.close());

  test('acquire returns undefined for a held lock, and the next token is larger', async () => {
    const first = await client.acquire(key, { ttlMs });
    expect(first).toBeInstanceOf(Lease);
    expect(first?.key).toBe(key);
    expect(first?.trustedMs).toBeGreaterThan(0.8 * ttlMs);
    expect(first?.trustedMs).toBeLessThanOrEqual(0.9 * ttlMs);
    expect(await client.acquire(key, { ttlMs })).toBeUndefined();
    expect(await client.acquire(key, { ttlMs, waitMs: 50 })).toBeUndefined();
    expect(await first?.release()).toBe(true);
    expect(first?.trustedMs).toBe(0);
    const second = await client.acquire(key, { ttlMs });
    expect(second?.token).toBeGreaterThan(first?.token ?? Number.POSITIVE_INFINITY);
  });

  test('the same owner gets the same lease again', async () => {
    const first = await client.acquire(key, { ttlMs, owner: 'me' });
    const again = await client.acquire(key, { ttlMs: 2 * ttlMs, owner: 'me' });
    expect(again?.token).toBe(first?.token);
    expect(await admin.pttl(key)).toBeGreaterThan(ttlMs);
  });

  test('a waiting client gets the lock when it is released', async () => {
    const first = await client.acquire(key, { ttlMs });
    const waiting = client.acquire(key, { ttlMs, waitMs: ttlMs });
    await first?.release();
    expect((await waiting)?.token).toBe((first?.token ?? 0) + 1);
  });

  test('a lease that is not extended expires', async () => {
    await client.acquire(key, { ttlMs: 50 });
    expect(await client.acquire(key, { ttlMs, waitMs: ttlMs })).toBeInstanceOf(Lease);
  });

  test('extend sets the time to live, and returns false once the lease is lost', async () => {
    const lease = await client.acquire(key, { ttlMs });
    expect(await lease?.extend(2 * ttlMs)).toBe(true);
    expect(lease?.trustedMs).toBeGreaterThan(ttlMs);
    await admin.set(key, 'another owner');
    expect(await lease?.extend()).toBe(false);
    expect(lease?.trustedMs).toBe(0);
    expect(await lease?.release()).toBe(false);
  });

  test('withLease extends the lease while its work runs, and then releases it', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
    const result = client.withLease(key, { ttlMs }, async (lease, signal) => {
      await admin.pexpire(key, ttlMs / 2);
      vi.advanceTimersByTime(ttlMs / 3);
      // The connection is ordered, so this reply follows that of the extension.
      await client.acquire(key, { ttlMs });
      expect(await admin.pttl(key)).toBeGreaterThan(ttlMs / 2);
      expect([await admin.get(key), signal.aborted]).toEqual([lease.owner, false]);
      return 'done';
    });
    expect(await result.finally(() => vi.useRealTimers())).toBe('done');
    expect(await admin.get(key)).toBeNull();
  });

  test('withLease aborts its signal when the lease is lost', async () => {
    const lost = client.withLease(key, { ttlMs: 300 }, async (_, signal) => {
      await admin.del(key);
      if (!signal.aborted) await new Promise((done) => signal.addEventListener('abort', done));
      return 'aborted';
    });
    expect(await lost).toBe('aborted');
  });

  test('withLease returns the result of its work even if the release fails', async () => {
    const connection = new Redis(address);
    const result = new FencepostClient(connection).withLease(key, { ttlMs }, async () => {
      connection.disconnect();
      return 'done';
    });
    expect(await result).toBe('done');
  });

  test('withLease runs nothing without the lock', async () => {
    await client.acquire(key, { ttlMs });
    const work = vi.fn(async () => 'ran');
    expect(await client.withLease(key, { ttlMs }, work)).toBeUndefined();
    expect(work).not.toHaveBeenCalled();
  });

  test('the options of ioredis apply, including db and stringNumbers', async () => {
    const other = new FencepostClient({ ...address, db: 3, stringNumbers: true });
    const lease = await other.acquire(key, { ttlMs });
    expect(lease?.token).toBeGreaterThan(0);
    expect(await admin.exists(key)).toBe(0);
    expect(await lease?.extend()).toBe(true);
    expect(await lease?.release()).toBe(true);
    await other.close();
  });

  test('a given connection is used, and close leaves it open', async () => {
    const call = vi.spyOn(admin, 'call');
    const sharing = new FencepostClient(admin);
    await sharing.acquire(key, { ttlMs, owner: 'me' });
    await sharing.close();
    expect(call.mock.calls).toEqual([['KLOCK', key, 'me', ttlMs]]);
    call.mockRestore();
    expect(await admin.get(key)).toBe('me');
  });

  test('a connection that is no instance of this ioredis is shared too', async () => {
    const foreign = { call: admin.call.bind(admin) } as Redis;
    const lease = await new FencepostClient(foreign).acquire(key, { ttlMs });
    expect(await admin.get(key)).toBe(lease?.owner);
  });

  test('an error of the server is thrown as the ReplyError of ioredis', async () => {
    await expect(client.acquire(key, { ttlMs: 0 })).rejects.toBeInstanceOf(ReplyError);
  });

  test('it and the client of fencepost/client exclude each other', async () => {
    const current = new CurrentClient({ nodes: [`${server.host}:${server.port}`] });
    const lease = await client.acquire(key, { ttlMs });
    expect(await current.tryAcquire(key, { ttlMs })).toBeNull();
    await lease?.release();
    await current.acquire(key, { ttlMs });
    expect(await client.acquire(key, { ttlMs })).toBeUndefined();
    await current.close();
  });
});

describe('with delayed replies', () => {
  const token = 7;
  const dayMs = 86_400_000;
  let sent: string[];
  let answers: ((reply: number) => void)[];

  beforeEach(() => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
    sent = [];
    answers = [];
  });

  afterEach(() => {
    vi.useRealTimers();
  });

  function leaseOf(ttlMs: number): Lease {
    const call = (name: string): Promise<number> => {
      sent.push(name);
      return new Promise((resolve) => answers.push(resolve));
    };
    const grant = { key: 'k', owner: 'me', token, ttlMs, sentAtMs: performance.now() };
    return new Lease({ call } as unknown as Redis, grant);
  }

  test('calling keepExtending twice starts one timer, which release stops', async () => {
    const lease = leaseOf(30_000);
    expect(lease.keepExtending()).toBe(lease.keepExtending());
    expect(vi.getTimerCount()).toBe(1);
    const released = lease.release();
    answers.shift()?.(1);
    expect(await released).toBe(true);
    expect(vi.getTimerCount()).toBe(0);
  });

  test('an extension that is confirmed after release does not restore the trust', async () => {
    const lease = leaseOf(30_000);
    const extended = lease.extend();
    const released = lease.release();
    answers.shift()?.(token);
    answers.shift()?.(1);
    expect([await extended, await released, lease.trustedMs]).toEqual([false, true, 0]);
  });

  test('the signal aborts if an extension is not confirmed in time', async () => {
    const signal = leaseOf(600_000).keepExtending();
    await vi.advanceTimersByTimeAsync(200_000);
    expect([sent, signal.aborted]).toEqual([['KEXTEND'], false]);
    await vi.advanceTimersByTimeAsync(540_000);
    expect(signal.aborted).toBe(true);
  });

  test('a lease of many days does not overflow the timers', async () => {
    const signal = leaseOf(90 * dayMs).keepExtending();
    await vi.advanceTimersByTimeAsync(dayMs);
    expect(sent).toEqual([]);
    await vi.advanceTimersByTimeAsync(29 * dayMs);
    expect(sent).toEqual(['KEXTEND']);
    await vi.advanceTimersByTimeAsync(dayMs);
    expect(signal.aborted).toBe(false);
  });
});
