import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import type { ReportedFinding } from '../../test/harness/findings.ts';
import { type ServerProcess, startServer } from '../../test/harness/server-process.ts';
import type { HeldLock, LockClient, LockSession } from '../adapters/lock-client.ts';
import { type LockObserver, type ObservedLock, openObserver } from '../harness/lock-observer.ts';
import { targetKind } from '../harness/target.ts';
import { readFindings } from './doctor-check.ts';

/*
 * Tests the doctor and the guard with lock code that releases a lock without checking its owner.
 * Three workers share a lock, and the first one is late.
 */

/** A lock with a key pattern of its own, and the means to watch it. */
export interface Scene {
  readonly lockName: string;
  readonly observer: LockObserver;
  /** Opens a session that closes when the test ends. */
  open(client: LockClient, clientName?: string): Promise<LockSession>;
  /** Waits for the lock. */
  take(session: LockSession | undefined, ttlMs: number): Promise<HeldLock>;
  findings(): Promise<readonly ReportedFinding[]>;
}

export type Guarding = 'guarded' | 'unguarded';

export const guardings: readonly Guarding[] = ['unguarded', 'guarded'];
export const shortTtlMs = 300;
/** Never expires during a test. */
export const longTtlMs = 300_000;
const waitMs = 30_000;

interface Workers {
  readonly name: string;
  /** The client name of each session. With only one, the workers are threads that share it. */
  readonly clientNames: readonly (string | undefined)[];
}

const arrangements: readonly Workers[] = [
  { name: 'clients with names', clientNames: ['billing', 'mailer', 'archive'] },
  { name: 'clients of one host without names', clientNames: [undefined, undefined, undefined] },
  { name: 'threads of a client with a name', clientNames: ['billing'] },
  { name: 'threads of a client without a name', clientNames: [undefined] },
];

export interface CarelessOptions {
  /** The client name that the library chooses if the application doesn't. */
  readonly defaultName?: string;
  /** Set if a session uses several connections. */
  readonly isPooled?: boolean;
  /** Set if all holders store the same value, as the clients of a throttle do. */
  readonly hasConstantValue?: boolean;
  /** Set if an extension is a `SET XX` with the holder's value, which replaces the owner. */
  readonly extendsWithSet?: boolean;
}

interface Setup {
  readonly scene: Scene;
  readonly key: string;
  readonly sessions: readonly LockSession[];
  readonly lateName: string;
  readonly victimName: string;
  /** Whether the server can tell the workers apart, by their names or their connections. */
  readonly areDistinct: boolean;
  /** Whether the workers differ in their clients and their values. A connection is no proof. */
  readonly isProvable: boolean;
}

export function describeCarelessClient(client: LockClient, options: CarelessOptions = {}): void {
  describe.skipIf(targetKind !== 'fencepost')(`${client.name} ${client.version}`, () => {
    const newScene = useScenes();

    describe.each(arrangements)('in $name', ({ clientNames }) => {
      const [lateName = options.defaultName ?? '', victimName = lateName] = clientNames;
      const hasDifferentNames = lateName !== victimName;
      const areDistinct =
        hasDifferentNames || (clientNames.length > 1 && options.isPooled !== true);
      const isProvable = hasDifferentNames && options.hasConstantValue !== true;

      function check(name: string, guarding: Guarding, run: (setup: Setup) => Promise<void>): void {
        test(name, async () => {
          const scene = newScene(guarding);
          const key = client.storedKey?.(scene.lockName) ?? scene.lockName;
          const sessions = await Promise.all(clientNames.map((each) => scene.open(client, each)));
          // A pool has released locks through its other connections before.
          for (const session of options.isPooled === true ? sessions : []) {
            await (await scene.take(session, longTtlMs)).release();
          }
          await run({ scene, key, sessions, lateName, victimName, areDistinct, isProvable });
        });
      }

      check('the doctor names the clients that end the next lease', 'unguarded', namesCascade);
      if (areDistinct) {
        check(
          'with the guard, no lease is lost, and the late holder is named',
          'guarded',
          keepsLeases,
        );
      } else {
        check(
          'the guard blocks no release, as each may come from the holder',
          'guarded',
          namesCascade,
        );
      }
      if (options.extendsWithSet !== true) {
        check('the guard applies a longer expiry', 'guarded', appliesExtension);
        if (areDistinct) check('the guard blocks a shorter expiry', 'guarded', blocksExtension);
      } else if (hasDifferentNames) {
        // The request names the owner of the ended lease, which proves the overlap.
        check('the guard refuses a late SET XX', 'guarded', (setup) =>
          blocksExtension(setup, { isSerious: true }),
        );
      } else {
        check("the guard accepts a SET XX from the holder's client", 'guarded', appliesExtension);
      }
      for (const guarding of guardings) {
        check(`punctual holders of ${guarding} keys cause no finding`, guarding, acceptsPunctual);
      }
    });
  });
}

/** Starts a server for the enclosing suite. Returns a function that creates a scene on it. */
export function useScenes(): (guarding?: Guarding) => Scene {
  let server: ServerProcess;
  let observer: LockObserver;
  let count = 0;

  beforeAll(async () => {
    server = await startServer({ args: ['--guard-locks', '*:guarded:*'] });
    observer = await openObserver(server);
  });

  afterAll(async () => {
    await observer?.close();
    await server?.stop();
  });

  return (guarding = 'unguarded') => {
    count += 1;
    // The doctor ignores numbers when it groups keys.
    const lockName = `report:${guarding}:${'x'.repeat(count)}`;
    return {
      lockName,
      observer,
      open: async (client, clientName) => {
        const { host, port } = server;
        const session = await client.open({ host, port, ...(clientName && { clientName }) });
        onTestFinished(() => session.close());
        return session;
      },
      take: async (session, ttlMs) => {
        if (session === undefined) throw new Error('the session is not open');
        return await session.acquire(lockName, { ttlMs, waitMs });
      },
      findings: async () =>
        (await readFindings(observer)).filter(({ key }) => key.endsWith(lockName)),
    };
  };
}

async function namesCascade(setup: Setup): Promise<void> {
  const { scene, key, lateName, victimName, areDistinct, isProvable } = setup;
  const { late, next, third } = await overtake(setup);
  await late.release();
  const last = await scene.take(third, longTtlMs);
  await next.release();
  expect((await observe(setup)).owner, 'the owner after the second release').toBeNull();
  await last.release();
  const findings = await scene.findings();
  // The surplus release of a single client suggests an overlap, but not which lease each one ended.
  const named = findings.filter(({ kind }) => !areDistinct || kind === 'lock-taken-away');
  expect(namesIn(named)).toEqual(new Set([lateName, victimName]));
  expect(findings[0]).toMatchObject({ key, isSerious: isProvable, guarded: 0 });
  expect(findings[0]?.message.includes('Possible, not proven')).toBe(!isProvable);
}

async function keepsLeases(setup: Setup): Promise<void> {
  const { scene, key, lateName } = setup;
  const { late, next, third } = await overtake(setup);
  const before = await observe(setup);
  await late.release();
  expect(await observe(setup)).toEqual(before);
  expect(await third?.tryAcquire(scene.lockName, longTtlMs)).toBeUndefined();
  await next.release();
  expect((await observe(setup)).owner, 'the owner after its own release').toBeNull();
  await (await scene.take(third, longTtlMs)).release();
  expect((await observe(setup)).owner, 'the owner after the next release').toBeNull();
  const findings = await scene.findings();
  expect(namesIn(findings)).toEqual(new Set([lateName]));
  expect(findings[0]).toMatchObject({ key, isSerious: false, guarded: 1 });
}

async function appliesExtension(setup: Setup): Promise<void> {
  const { late } = await overtake(setup);
  expect(await late.extend(2 * longTtlMs)).toBe(true);
  expect(await setup.scene.observer.call('PTTL', setup.key)).toBeGreaterThan(longTtlMs);
}

async function blocksExtension(setup: Setup, { isSerious = false } = {}): Promise<void> {
  const { lateName } = setup;
  const { late, next } = await overtake(setup);
  const before = await observe(setup);
  // The guard refuses a SET with an error, which libraries wrap in their own.
  expect(await late.extend(longTtlMs / 10).catch(() => false)).toBe(false);
  expect(await observe(setup)).toEqual(before);
  expect(await setup.scene.observer.call('PTTL', setup.key)).toBeGreaterThan(longTtlMs / 10);
  await next.release();
  expect((await observe(setup)).owner, 'the owner after its own release').toBeNull();
  expect(await setup.scene.findings()).toMatchObject([
    { clientName: lateName, isSerious, guarded: 1 },
  ]);
}

async function acceptsPunctual({ scene, key, sessions }: Setup): Promise<void> {
  for (const session of [...sessions, ...sessions]) {
    const held = await scene.take(session, longTtlMs);
    expect(await held.extend(longTtlMs)).toBe(true);
    expect(await held.release()).not.toBe(false);
    expect(await scene.observer.call('EXISTS', key)).toBe(0);
  }
  expect(await scene.findings()).toEqual([]);
}

interface Overtaken {
  readonly late: HeldLock;
  readonly next: HeldLock;
  readonly third: LockSession | undefined;
}

/** The second worker gets the lock when the lease of the first one expires. */
async function overtake({ scene, sessions }: Setup): Promise<Overtaken> {
  const [first, second = first, third = first] = sessions;
  const late = await scene.take(first, shortTtlMs);
  return { late, next: await scene.take(second, longTtlMs), third };
}

async function observe({ scene, key }: Setup): Promise<Omit<ObservedLock, 'ttlMs'>> {
  const { owner, token } = await scene.observer.observe(key);
  return { owner, token };
}

function namesIn(findings: readonly ReportedFinding[]): ReadonlySet<string> {
  return new Set(findings.map(({ clientName }) => clientName));
}
