import { describe, expect, test } from 'vitest';
import type { AcquireOptions } from '../../src/client/client.ts';
import { start, ttlMs, waitMs } from './start-scene.ts';

const reentrant = { ttlMs, reentrant: true };

type Call = readonly [string[], Partial<AcquireOptions>];

describe('a reentrant call', () => {
  test.for<readonly [Call, Call, boolean]>([
    [[['a'], {}], [['a'], {}], true],
    [[['a'], {}], [['a'], { shared: true }], true],
    [[['a'], {}], [['a'], { limit: 2 }], true],
    [[['a'], { shared: true }], [['a'], { shared: true }], true],
    [[['a'], { limit: 1 }], [['a'], { limit: 1 }], true],
    [[['a', 'b'], {}], [['b'], {}], true],
    [[['a'], { shared: true }], [['a'], {}], false],
    [[['a'], { limit: 2 }], [['a'], { limit: 3 }], false],
    [[['a'], {}], [['a', 'b'], {}], false],
    [[['a'], {}], [['b'], {}], false],
    [[['a'], {}], [['a'], { reentrant: false }], false],
  ])('under %j, for %j, joins the lease: %s', async ([outer, inner, joins]) => {
    const { scene, app } = await start(1);
    const seen = await scene.run(app, (client) =>
      client.using(outer[0], { ttlMs, ...outer[1] }, async (lock) => {
        const nested = await client.tryAcquire(inner[0], { ...reentrant, ...inner[1] });
        await nested?.release();
        const isJoined = nested?.owner === lock.owner && nested.token === lock.token;
        return [isJoined, nested?.trustedMs ?? 0, lock.trustedMs > 0, scene.heldKeys];
      }),
    );
    expect([seen, scene.heldKeys]).toEqual([[joins, 0, true, outer[0]], []]);
  });

  test('acquires a lock that its caller holds in another database', async () => {
    const { scene, app } = await start(1);
    const owners = await scene.run(app, (client) =>
      client.using('job', reentrant, async (outer) => {
        await client.call('SELECT', 3);
        return [outer.owner, await client.using('job', reentrant, ({ owner }) => owner)];
      }),
    );
    expect(new Set(owners).size).toBe(2);
  });

  test("joins through several levels, and in an election's callback", async () => {
    const { scene, app } = await start(1);
    const stop = new AbortController();
    const owners: string[] = [];
    await scene.run(app, (client) => {
      const enter = (): Promise<unknown> =>
        client.using('job', reentrant, ({ owner }) => owners.push(owner) < 3 && enter());
      const onElected = () => enter().then(() => stop.abort());
      return client.elect('job', { onElected, signal: stop.signal });
    });
    expect([owners.length, new Set(owners).size, scene.heldKeys]).toEqual([3, 1, []]);
    expect(owners[0]).toContain('election-candidate');
  });

  test('learns of the loss, and none joins the lost lease', async () => {
    const { scene, app } = await start(1);
    const seen: unknown[] = [];
    const done = scene.run(app, (client) =>
      client.using('job', { ttlMs: 900 }, async (outer) => {
        const inner = await client.acquire('job', reentrant);
        await client.force('job');
        await app.process.sleep(500);
        const next = await client.using('job', reentrant, ({ token }) => token);
        seen.push(inner.signal.reason?.reason, inner.trustedMs, next > outer.token);
        seen.push(await inner.release());
      }),
    );
    await expect(done).rejects.toMatchObject({ reason: 'forced' });
    expect(seen).toEqual(['forced', 0, true, false]);
  });

  test.for(['hangs', 'stops'])('that %s after its maximum hold frees the lock', async (end) => {
    const { scene, app } = await start(1);
    const inner = await scene.run(app, (client) =>
      client.using('job', { ttlMs }, () => client.acquire('job', { ...reentrant, maxHoldMs: 500 })),
    );
    expect(scene.heldKeys).toEqual(['job']);
    await scene.wait(600);
    expect([inner.signal.reason?.reason, scene.heldKeys]).toEqual(['expired', ['job']]);
    if (end === 'hangs') await scene.wait(ttlMs);
    else expect(await scene.run(app, () => inner.release())).toBe(false);
    expect(scene.heldKeys).toEqual([]);
  });

  test('prevents a handover, and counts once however often it releases', async () => {
    const { scene, app } = await start(1);
    await scene.run(app, (client) =>
      client.using('job', { ttlMs }, async (outer) => {
        const inner = await client.acquire('job', reentrant);
        for (const lock of [outer, inner]) {
          await expect(lock.handOver({ ttlMs })).rejects.toMatchObject({ code: 'BAD_OPTION' });
        }
        expect([await inner.release(), await inner.release()]).toEqual([true, true]);
        expect(await client.get('job')).toMatchObject({ owner: outer.owner });
      }),
    );
  });

  test.for([{ owner: 'me' }, { minHoldMs: 5 }])('refuses %j', async (options) => {
    const { app, acquire } = await start(1);
    await expect(acquire(app, 'job', { ...reentrant, ...options })).rejects.toThrow('combined');
  });
});

describe('a timeout says', () => {
  test.for([0, 300])('that the caller holds the lock, after a wait of %i ms', async (waitMs) => {
    const { scene, app } = await start(1);
    const nested = scene.run(app, (client) =>
      client.using('job', { ttlMs }, () => client.acquire('job', { ttlMs, waitMs })),
    );
    const message = expect.stringContaining('its own caller holds it');
    await expect(nested).rejects.toMatchObject({ isHeldByCaller: true, message });
  });

  test('whether this client holds the lock', async () => {
    const { app, other, acquire } = await start(1);
    await acquire(app, 'job');
    const message = expect.stringContaining('this client holds it');
    await expect(acquire(app, 'job')).rejects.toMatchObject({ isHeldByCaller: false, message });
    await expect(acquire(other, 'job')).rejects.toThrow(/unless it is extended$/);
  });
});

describe('an owner is refused', () => {
  test('for a lock that the client holds with it, until its release', async () => {
    const { scene, app, acquire } = await start(1);
    const { owner } = await acquire(app, 'job');
    await expect(acquire(app, 'job', { owner })).rejects.toMatchObject({ code: 'BAD_OPTION' });
    const other = await acquire(app, 'other', { owner });
    await scene.run(app, (client) =>
      Promise.all([other.release(), client.using('other', { ttlMs, owner }, () => undefined)]),
    );
    expect(scene.heldKeys).toEqual(['job']);
  });

  test('for a lock that the client awaits with it, until that wait is cancelled', async () => {
    const { scene, app, other, acquire } = await start(1);
    await acquire(other, 'job');
    const canceller = new AbortController();
    const options = { ttlMs, owner: 'me' };
    const { signal } = canceller;
    void scene.begin(app, (client) => client.acquire('job', { ...options, waitMs, signal }));
    await expect(acquire(app, 'job', options)).rejects.toThrow('holds or awaits');
    const next = scene.run(app, (client) => {
      canceller.abort();
      return client.tryAcquire('job', options);
    });
    expect(await next).toBeNull();
  });
});
