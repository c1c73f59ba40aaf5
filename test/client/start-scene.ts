import { onTestFinished } from 'vitest';
import type { AcquireOptions } from '../../src/client/client.ts';
import type { Lock } from '../../src/client/lock.ts';
import type { Knobs } from '../sim/profile.ts';
import type { Application } from '../sim/real-client/application.ts';
import { Scene } from '../sim/real-client/scene.ts';

/*
 * The real client on a simulated cluster, in virtual time. The simulator's checkers run too, so a
 * serious finding of the doctor fails a test.
 */

export const ttlMs = 600_000;
export const waitMs = 100_000;

export async function start(nodeCount: number, knobs: Partial<Knobs> = {}) {
  const scene = await Scene.start(nodeCount, knobs);
  onTestFinished(scene.end);
  const acquire = (app: Application, name: string, options: Partial<AcquireOptions> = {}) =>
    scene.run(app, (client) => client.acquire(name, { ttlMs, ...options }));
  const release = (app: Application, lock: Lock) => scene.run(app, () => lock.release());
  const stall = (app: Application, ms: number, direction: 'requests' | 'replies' | 'both') => {
    for (const connection of scene.connectionsOf(app)) connection.stall(ms * 1_000, direction);
  };
  return { scene, acquire, release, stall, app: await scene.open(), other: await scene.open() };
}
