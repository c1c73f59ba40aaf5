import { randomUUID } from 'node:crypto';
import { describe, expect, test } from 'vitest';
import type { HeldLock, LockClient, LockSession } from '../adapters/lock-client.ts';
import { targetKind } from '../harness/target.ts';
import {
  describeCarelessClient,
  guardings,
  longTtlMs,
  type Scene,
  shortTtlMs,
  useScenes,
} from '../suites/careless-suite.ts';
import { runWithDoctor } from '../suites/doctor-check.ts';
import { brokenClient, brokenRedlock, type Mistake } from './broken-client.ts';

/* The doctor must name each broken client, and not its correct rival. */

describeCarelessClient(brokenClient('a client that ignores the owner', { ignoresOwner: true }));

describe.skipIf(targetKind !== 'fencepost')('the doctor', () => {
  const newScene = useScenes();

  describe.each([{ overwrites: true }, { checksFirst: true }])('with the mistake %o', (mistake) => {
    /** Lets a rival acquire the lock at the last moment before the broken client's SET. */
    async function race(scene: Scene, rivalMistake: Mistake) {
      const rival = await open(scene, 'rival', rivalMistake);
      let held: HeldLock | undefined;
      const afterCheck = async (): Promise<void> => {
        held = await scene.take(rival, longTtlMs);
      };
      if ('overwrites' in mistake) await afterCheck();
      const broken = await open(scene, 'broken', { ...mistake, afterCheck });
      const outcome = await broken.tryAcquire(scene.lockName, longTtlMs).then(() => 'OK', String);
      return { held, outcome };
    }

    test('suspects the client, and has proof once a correct rival names its lease', async () => {
      const scene = newScene();
      const { observer, lockName } = scene;
      const owner = randomUUID();
      const afterCheck = () => observer.call('SET', lockName, owner, 'NX', 'PX', String(longTtlMs));
      if ('overwrites' in mistake) await afterCheck();
      await scene.take(await open(scene, 'broken', { ...mistake, afterCheck }), longTtlMs);
      const finding = { kind: 'lock-taken-away', clientName: 'broken', count: 1 };
      expect(await scene.findings()).toMatchObject([{ ...finding, isSerious: false }]);
      expect(await observer.call('DELEX', lockName, 'IFEQ', owner)).toBe(0);
      expect(await scene.findings()).toMatchObject([{ ...finding, isSerious: true }]);
    });

    test('names the client, and the guard keeps the lease of a correct rival', async () => {
      const scene = newScene('guarded');
      const { held, outcome } = await race(scene, {});
      expect(outcome).toContain('LOCKED ');
      expect(await held?.release()).toBe(true);
      expect(await scene.findings()).toMatchObject([
        { kind: 'lock-taken-away', clientName: 'broken', guarded: 1 },
      ]);
    });

    // Without NX, these are the commands of a cache, unless the guard declares the key a lock.
    test.each(guardings)('accepts a plain SET over a plain SET of %s keys', async (guarding) => {
      const scene = newScene(guarding);
      expect((await race(scene, mistake)).outcome).toBe('OK');
      const possible = { kind: 'lock-taken-away', clientName: 'broken', isSerious: false };
      expect(await scene.findings()).toMatchObject(guarding === 'guarded' ? [possible] : []);
    });
  });

  test('names a client that sets no expiry', async () => {
    const scene = newScene();
    const held = await scene.take(await open(scene, 'broken', { neverExpires: true }), longTtlMs);
    const rival = await open(scene, 'correct', {});
    expect(await rival.tryAcquire(scene.lockName, longTtlMs)).toBeUndefined();
    await held.release();
    await scene.take(rival, longTtlMs);
    expect(await scene.findings()).toMatchObject([
      { kind: 'no-expiry', clientName: 'broken', key: scene.lockName, isSerious: false },
    ]);
  });

  test('names a client whose leases are too short, once it has released a lock', async () => {
    const scene = newScene();
    const broken = await open(scene, 'broken', { expiresEarly: true });
    expect(await (await scene.take(broken, longTtlMs)).release()).toBe(true);
    const late = await scene.take(broken, shortTtlMs);
    await scene.take(await open(scene, 'correct', {}), longTtlMs);
    expect(await late.release()).toBe(false);
    expect(await scene.findings()).toMatchObject([
      { kind: 'late-holder', clientName: 'broken', overlaps: 0, isSerious: false },
    ]);
  });

  // A lease that is never released is a throttle.
  test('does not name a client that does not release', async () => {
    const scene = newScene();
    const held = await scene.take(await open(scene, 'broken', { keepsLock: true }), shortTtlMs);
    await held.release();
    await (await scene.take(await open(scene, 'correct', {}), longTtlMs)).release();
    expect(await scene.findings()).toEqual([]);
  });

  // Keys in different databases are different locks.
  test('does not name a Redlock client that uses only one database', async () => {
    const scene = newScene();
    const client = brokenRedlock('a Redlock client that uses only one server');
    const onDatabases: LockClient = {
      ...client,
      open: (first) => client.open(first, { ...first, db: 1 }, { ...first, db: 2 }),
    };
    const sessions = [await scene.open(onDatabases, 'one'), await scene.open(onDatabases, 'two')];
    const holds = await Promise.all(sessions.map((session) => scene.take(session, longTtlMs)));
    for (const held of holds) expect(await held.release()).toBe(true);
    expect(await scene.findings()).toEqual([]);
  });
});

describe.skipIf(targetKind !== 'fencepost')('the check for false alarms', () => {
  const newScene = useScenes();

  const correct = brokenClient('a correct client', {});

  test('rejects a late holder that the timing of the calls does not explain', async () => {
    const scene = newScene();
    // The check times only the client that it passes to `run`.
    const run = async (): Promise<void> => {
      await scene.observer.call('KLOCK', scene.lockName, 'late-owner', String(shortTtlMs));
      await scene.take(await scene.open(correct, 'rival'), longTtlMs);
      await scene.observer.call('KUNLOCK', scene.lockName, 'late-owner');
    };
    const checked = runWithDoctor({ run }, { client: correct, observer: scene.observer });
    await expect(checked).rejects.toThrow('false alarms');
  });

  test('rejects a late holder that the doctor has missed', async () => {
    const { observer } = newScene();
    const check = { hasLateHolder: true, run: async () => undefined };
    await expect(runWithDoctor(check, { client: correct, observer })).rejects.toThrow('findings');
  });
});

function open(scene: Scene, clientName: string, mistake: Mistake): Promise<LockSession> {
  return scene.open(brokenClient(clientName, mistake), clientName);
}
