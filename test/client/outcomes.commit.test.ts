import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { describe, expect, onTestFinished, test } from 'vitest';
import { isCandidate } from '../../src/base/candidate.ts';
import { findMinimumHoldMs } from '../../src/base/minimum-hold.ts';
import { type FencepostClient, type LockEvent, outcomeOf } from '../../src/index.ts';
import { start, ttlMs, waitMs } from './start-scene.ts';

type Context = Awaited<ReturnType<typeof start>> & { readonly canceller: AbortController };

describe('a wait has one end, whose outcome is', () => {
  const endings: Record<string, readonly [string, (context: Context) => unknown]> = {
    'the time is over': ['taken', () => undefined],
    'the node is frozen': ['outage', ({ scene }) => scene.cluster.leader.process?.pause()],
    'the signal aborts': [
      'cancelled',
      ({ scene, app, canceller }) => scene.run(app, async () => canceller.abort('any value')),
    ],
    'the client closes': ['cancelled', ({ app }) => app.close()],
  };

  test.for(Object.entries(endings))('right if %s', async ([, [outcome, end]]) => {
    const context = { ...(await start(1)), canceller: new AbortController() };
    const { scene, app, other, acquire } = context;
    const { signal } = context.canceller;
    await acquire(other, 'job');
    const events: unknown[] = [];
    for (const kind of ['wait', 'acquire', 'fail']) {
      const note = (event: unknown) => events.push([kind, (event as LockEvent).outcome]);
      subscribe(`fencepost:${kind}`, note);
      onTestFinished(() => void unsubscribe(`fencepost:${kind}`, note));
    }
    const waiting = scene.begin(app, (client) =>
      client.acquire('job', { ttlMs, waitMs: 500, signal }).catch((failure) => failure),
    );
    await scene.wait(100);
    await end(context);
    expect(outcomeOf(await scene.finish(waiting), signal)).toBe(outcome);
    expect(events).toEqual([
      ['wait', undefined],
      ['fail', outcome],
    ]);
  });
});

test("outcomes tell a refusal and a loss from the work's own error", async () => {
  const { scene, app } = await start(1);
  const outcomes = await scene.run(app, (client) => {
    const calls = [
      client.acquire('long', { ttlMs: 2 * ttlMs }),
      client.acquire('invalid', { ttlMs: -1 }),
      client.using('forced', { ttlMs }, () => client.force('forced')),
      client.using('failing', { ttlMs }, () => Promise.reject(new Error('own'))),
    ];
    return Promise.all(calls.map((call) => call.catch(outcomeOf)));
  });
  expect(outcomes).toEqual(['refused', 'refused', 'lost', undefined]);
});

describe('with a frozen node, cancelling returns within a second from', () => {
  type Call = (client: FencepostClient, signal: AbortSignal) => Promise<unknown>;
  const aborted = (signal: AbortSignal) =>
    new Promise((resolve) => signal.addEventListener('abort', resolve));
  const calls: Record<string, Call> = {
    'a wait': (client, signal) => client.acquire('busy', { ttlMs, waitMs, signal }),
    'work that returns': (client, signal) =>
      client.using('job', { ttlMs, signal }, () => aborted(signal)),
    'work that throws': (client, signal) =>
      client.using('job', { ttlMs, signal }, () =>
        aborted(signal).then(() => signal.throwIfAborted()),
      ),
    'a block': async (client, signal) => {
      await using _lock = await client.acquire('job', { ttlMs, signal });
      await aborted(signal);
    },
    'an election': (client, signal) => client.elect('job', { ttlMs, onElected() {}, signal }),
    'an observer': (client, signal) => Array.fromAsync(client.observe('job', signal)),
  };

  test.for(Object.entries(calls))('%s, and leaves no lock', async ([, call]) => {
    const { scene, app, other, acquire, release } = await start(1);
    const busy = await acquire(other, 'busy');
    const canceller = new AbortController();
    const done = scene.begin(app, (client) => call(client, canceller.signal).catch(() => {}));
    await scene.wait(500);
    const { process } = scene.cluster.leader;
    process?.pause();
    await scene.wait(1_000);
    await scene.run(app, async () => canceller.abort());
    await scene.wait(990);
    expect(await Promise.race([done, 'waits'])).not.toBe('waits');
    process?.resume();
    await scene.wait(2_000);
    await release(other, busy);
    expect(scene.heldKeys).toEqual([]);
  });
});

test('each of several locks has its own token', async () => {
  const { scene, app, acquire } = await start(1);
  const lock = await scene.run(app, (client) => client.acquire(['b', 'a', 'b'], { ttlMs }));
  const held = await scene.run(app, (client) => Array.fromAsync(client.list()));
  expect(lock.tokens).toEqual(new Map(held.map(({ name, token }) => [name, token])));
  expect(lock.tokens.get('b')).toBeLessThan(lock.token);
  const single = await acquire(app, 'c');
  expect([...single.tokens]).toEqual([['c', single.token]]);
});

describe('a label', () => {
  const label = 'trace (7): ü';

  test('keeps the marks of a minimum hold and a handover', async () => {
    const { scene, app, acquire } = await start(1);
    const kept = await acquire(app, 'cron', { label, minHoldMs: 5 });
    expect(kept.owner).toMatch(/^app-1:host:1:label\(trace \(7\): ü\):[\da-f-]{36}:/);
    expect(findMinimumHoldMs(kept.owner)).toBe(5);
    const lock = await acquire(app, 'job', { label });
    const handover = await scene.run(app, () => lock.handOver({ ttlMs }));
    const next = scene.run(app, (client) => client.takeOver(handover, { ttlMs, label: 'next' }));
    expect((await next)?.owner).toContain(':label(next):');
  });

  test.for([undefined, 'host:80'])('keeps a candidate with the value %s', async (value) => {
    const { scene, app } = await start(1);
    const options = { onElected() {}, label, ...(value && { value }) };
    void scene.begin(app, (client) => client.elect('leader', options));
    await scene.wait(100);
    const leader = await scene.run(app, (client) => client.get('leader'));
    expect(leader?.owner).toContain(label);
    expect([isCandidate(leader?.owner ?? ''), leader?.value]).toEqual([true, value]);
  });

  test.for([{ label: 'a:election-candidate:b' }, { label, owner: 'me' }])(
    'is refused in %j',
    async (options) => {
      const { app, acquire } = await start(1);
      await expect(acquire(app, 'job', options)).rejects.toMatchObject({ code: 'BAD_OPTION' });
    },
  );
});
