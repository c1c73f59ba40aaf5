import { describe, expect, onTestFinished, test, vi } from 'vitest';
import type { ElectionOptions } from '../../src/client/election.ts';
import type { Lock } from '../../src/client/lock.ts';
import type { Application } from '../sim/real-client/application.ts';
import { Scene } from '../sim/real-client/scene.ts';

/* Elections of the real client on a simulated cluster, in virtual time. */

async function start(nodeCount = 1) {
  const scene = await Scene.start(nodeCount);
  onTestFinished(scene.end);
  const elect = (app: Application, options: Partial<ElectionOptions>) =>
    scene.begin(app, (client) => client.elect('leader', { onElected() {}, ...options }));
  return { scene, elect, app: await scene.open(), other: await scene.open() };
}

describe('a leader that needs three times its lease to stop', () => {
  const ways: Record<string, (lock: Lock, resigner: AbortController) => unknown> = {
    resigns: (_, resigner) => resigner.abort(),
    releases: async (lock) => expect(await lock.release()).toBe(true),
  };
  const cases = Object.keys(ways).flatMap((way) => [
    { way, slow: 'onElected' },
    { way, slow: 'onLost' },
  ]);

  test.for(cases)('keeps the lock if it $way, until $slow has returned', async ({ way, slow }) => {
    const { scene, elect, app, other } = await start();
    const [resigner, events] = [new AbortController(), [] as unknown[]];
    const stop = async (callback: string) => {
      if (callback !== slow) return;
      await app.process.sleep(30_000);
      events.push('stopped');
    };
    const onElected = async (lock: Lock) => {
      await app.process.sleep(1_000);
      await ways[way]?.(lock, resigner);
      events.push([lock.signal.aborted, lock.trustedMs]);
      await stop('onElected');
    };
    void elect(app, { signal: resigner.signal, onElected, onLost: () => stop('onLost') });
    await scene.wait(500);
    void elect(other, { onElected: () => events.push('successor') });
    await scene.wait(31_000);
    expect(events).toEqual([[true, 0], 'stopped', 'successor']);
    expect(scene.cluster.world.findings.findingCount).toBe(0);
  });

  test('keeps the lock after onElected has thrown, until onLost has returned', async () => {
    const { scene, elect, app } = await start();
    const onElected = () => Promise.reject(new Error('no database'));
    const election = elect(app, { onElected, onLost: () => app.process.sleep(30_000) });
    await scene.wait(29_000);
    expect(scene.heldKeys).toEqual(['leader']);
    await expect(scene.finish(election)).rejects.toThrow('no database');
    expect(scene.heldKeys).toEqual([]);
  });

  test('stops extending the lock if its client closes', async () => {
    const { scene, elect, app } = await start();
    void elect(app, { onElected: (lock) => lock.release(), onLost: () => new Promise(() => {}) });
    await scene.wait(1_000);
    await scene.run(app, (client) => client.close());
    await scene.wait(10_000);
    expect(scene.heldKeys).toEqual([]);
  });
});

test.for(['release', 'handOver'] as const)('a leader runs again after %s', async (method) => {
  const { scene, elect, app } = await start();
  const events: string[] = [];
  let isAborted: boolean | undefined;
  const onElected = async (lock: Lock) => {
    events.push('elected');
    if (events.length > 1) return;
    await lock[method]({ ttlMs: 500 });
    isAborted = lock.signal.aborted;
  };
  const election = elect(app, { onElected, onLost: () => events.push('lost') });
  await scene.wait(2_000);
  await scene.run(app, (client) => client.close());
  await scene.finish(election);
  expect(events).toEqual(['elected', 'lost', 'elected', 'lost']);
  expect([isAborted, app.process.handles.size]).toEqual([method === 'release', 0]);
});

test('a candidate whose tokens arrive too late reports that, and leads afterwards', async () => {
  const { scene, elect, app } = await start();
  const [onElected, onError] = [vi.fn(), vi.fn()];
  void elect(app, { ttlMs: 480, onElected, onError });
  for (let count = 0; count < 30 && onError.mock.calls.length === 0; count += 1) {
    for (const connection of scene.connectionsOf(app)) connection.stall(500_000, 'replies');
    await scene.wait(500);
  }
  expect(onElected).not.toHaveBeenCalled();
  expect(onError.mock.calls[0]?.[0].message).toContain('raise ttlMs');
  await scene.wait(5_000);
  expect(onElected).toHaveBeenCalledOnce();
});

test('an election ends although its leader has released the lock, and never returns', async () => {
  const { scene, elect, app } = await start();
  const election = elect(app, { onElected: (lock) => new Promise(() => lock.release()) });
  await scene.wait(1_000);
  await scene.run(app, (client) => client.close());
  expect([await scene.finish(election), app.process.handles.size]).toEqual([undefined, 0]);
});

test("after a release, an election ignores the signal's error, but no other", async () => {
  const { scene, elect, app } = await start();
  let termCount = 0;
  const onElected = async (lock: Lock) => {
    termCount += 1;
    await lock.release();
    if (termCount === 1) lock.signal.throwIfAborted();
    throw new Error('no database');
  };
  await expect(scene.finish(elect(app, { onElected }))).rejects.toThrow('no database');
  expect([termCount, scene.heldKeys]).toEqual([2, []]);
});

describe.for(['standby', 'observer'] as const)('an outage of a %s', (role) => {
  /** Returns the promise of the role, and a function that freezes the majority for a while. */
  async function begin(options: Pick<ElectionOptions, 'onError'>) {
    const { scene, elect, app, other } = await start(3);
    await scene.run(other, (client) => client.acquire('leader', { ttlMs: 600_000 }));
    const observe = () =>
      scene.begin(app, async (client) => {
        for await (const _ of client.observe('leader', undefined, options));
      });
    const done = role === 'standby' ? elect(app, options) : observe();
    await scene.wait(12_000);
    const interrupt = async () => {
      const majority = scene.cluster.nodes.slice(0, 2);
      for (const { process } of majority) process?.pause();
      await scene.wait(25_000);
      for (const { process } of majority) process?.resume();
      await scene.wait(12_000);
    };
    return { done, interrupt };
  }

  function spyOnWarnings() {
    const spy = vi.spyOn(process, 'emitWarning').mockReturnValue();
    onTestFinished(() => spy.mockRestore());
    return spy;
  }

  test('reaches onError once, and so does the next one', async () => {
    const [onError, warn] = [vi.fn(), spyOnWarnings()];
    const { interrupt } = await begin({ onError });
    for (const count of [0, 1]) {
      expect(onError).toHaveBeenCalledTimes(count);
      await interrupt();
    }
    const failure = { code: expect.stringMatching(/^(NO_REPLY|CLUSTERDOWN)$/) };
    expect([onError.mock.calls, warn.mock.calls]).toMatchObject([[[failure], [failure]], []]);
  });

  test('is a process warning without onError', async () => {
    const warn = spyOnWarnings();
    await (await begin({})).interrupt();
    const message = expect.stringContaining(`the ${role} of 'leader' can't reach the lock server`);
    expect(warn.mock.calls).toEqual([[message, { type: 'FencepostWarning', code: 'OUTAGE' }]]);
  });

  test('ends it if onError throws', async () => {
    const { done, interrupt } = await begin({ onError: () => Promise.reject(new Error('sick')) });
    await interrupt();
    await expect(done).rejects.toThrow('sick');
  });
});
