import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from 'vitest';
import { type AcquireOptions, FencepostClient, LockTimeoutError } from '../../../src/index.ts';
import { Connection } from '../../harness/connection.ts';
import { elapse } from '../../harness/elapse.ts';
import { buildRelease, lacksRelease } from '../../harness/release-build.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

/** 0.8.0, the last release without `KLOCK … ASYNC`. */
const release = '79c9d585';

/** No lease expires during a test, so a lock that is left behind stays. */
const patient = { ttlMs: 600_000, waitMs: 100_000 };

describe.skipIf(lacksRelease(release))('with a node of 0.8.0', () => {
  let server: ServerProcess;
  let client: FencepostClient;
  let other: FencepostClient;

  beforeAll(async () => {
    server = await startServer({ build: await buildRelease(release) });
  }, 600_000);

  afterAll(() => server?.stop());

  beforeEach(() => {
    client = new FencepostClient({ port: server.port, timeoutMs: 30_000 });
    other = new FencepostClient({ port: server.port, timeoutMs: 30_000 });
  });

  afterEach(async () => {
    await Promise.all([client.close(), other.close()]);
  });

  const untilWaiters = (name: string, count: number) =>
    expect.poll(async () => (await other.get(name))?.waiters).toBe(count);

  /** Returns the number of connections that are blocked by a command. */
  async function countBlocked(): Promise<number> {
    return Number(/blocked_clients:(\d+)/.exec(String(await other.call('INFO', 'clients')))?.[1]);
  }

  test('the node refuses ASYNC', async () => {
    const connection = await Connection.open(server);
    const reply = await connection.send('KLOCK', 'new', 'me', '1000', 'WAIT', '1', 'ASYNC', '1');
    connection.close();
    expect(reply).toBeInstanceOf(Error);
  });

  test('callers block, count as waiters, and get the lock in order', async () => {
    const held = await other.acquire('turns', patient);
    const turns: number[] = [];
    const jobs: Promise<unknown>[] = [];
    const numbers = Array.from({ length: 12 }, (_, at) => at);
    for (const at of numbers) {
      jobs.push((at % 3 === 0 ? other : client).using('turns', patient, () => turns.push(at)));
      await untilWaiters('turns', at + 1);
    }
    expect(await countBlocked()).toBe(numbers.length);
    await held.release();
    await Promise.all(jobs);
    expect(turns).toEqual(numbers);
    expect(await other.get('turns')).toBeNull();
  });

  test('a caller waits for several locks, and gets them together', async () => {
    const held = await other.acquire('{pair}b', patient);
    const waiting = client.acquire(['{pair}a', '{pair}b'], patient);
    await untilWaiters('{pair}b', 1);
    expect(await other.get('{pair}a')).toBeNull();
    await held.release();
    const lock = await waiting;
    expect(lock.token).toBeGreaterThan(held.token);
    for (const name of ['{pair}a', '{pair}b']) {
      expect(await other.get(name)).toMatchObject({ owner: lock.owner });
    }
    expect(await lock.release()).toBe(true);
  });

  test('a caller that times out learns the holder, and leaves the queue', async () => {
    const { owner } = await other.acquire('busy', patient);
    const failure = await client.acquire('busy', { ...patient, waitMs: 2_000 }).catch((e) => e);
    expect(failure).toBeInstanceOf(LockTimeoutError);
    expect(failure).toMatchObject({ holder: { owner } });
    await untilWaiters('busy', 0);
  });

  test.for([
    { owners: 'generated', nameCount: 1 },
    { owners: 'generated', nameCount: 2 },
    { owners: 'chosen', nameCount: 1 },
    { owners: 'chosen', nameCount: 2 },
  ])(
    'waiters that abort just before their turn leave no lock: $owners owners, $nameCount names',
    async ({ owners, nameCount }) => {
      const prefix = `{${owners}-${nameCount}}`;
      const names = Array.from({ length: 200 }, (_, at) => `${prefix}${at}`);
      const holders = await Promise.all(names.map((name) => other.acquire(name, patient)));
      const aborters = names.map(() => new AbortController());
      const waits = names.map((name, at) => {
        const options: AcquireOptions = {
          ...patient,
          ...(aborters[at] && { signal: aborters[at].signal }),
          ...(owners === 'chosen' && { owner: `waiter-${at}` }),
        };
        const wanted = [name, `${name}:second`].slice(0, nameCount);
        return client.acquire(wanted, options).catch((reason: unknown) => reason);
      });
      await expect.poll(countBlocked).toBe(names.length);

      // Each waiter aborts before it can know of a grant, but the node may see the release first.
      const releases = holders.map(async (holder, at) => {
        await elapse(at % 20);
        if (at % 20 < 10) aborters[at]?.abort('gave up');
        const released = holder.release();
        aborters[at]?.abort('gave up');
        return await released;
      });
      expect(await Promise.all(releases)).toEqual(names.map(() => true));
      expect(await Promise.all(waits)).toEqual(names.map(() => 'gave up'));

      // Only a wait could still take a lock.
      await expect.poll(countBlocked).toBe(0);
      const list = () => other.call('KLOCKS', 0, 'MATCH', `${prefix}*`, 'COUNT', 10_000);
      await expect.poll(list).toEqual(['0', []]);
      const { token } = await other.acquire(`next:${prefix}`, patient);
      const grantCount = token - 1 - Math.max(...holders.map((holder) => holder.token));
      expect(grantCount, 'the grants to waiters that had aborted').toBeGreaterThan(0);
    },
  );
});
