import { Scene } from './scene.ts';

/** Races that random seeds reach too rarely. Each story throws if it leaves a lock behind. */
export const clientStories = {
  'a connection delivers an acquisition, and breaks before the release': () =>
    acquireLate('breaks'),
  'the client closes a connection, which still delivers an acquisition': () =>
    acquireLate('closes'),
} as const;

const delayMs = 10_000;

/** Delays an acquisition until its caller has got and released the lock on another connection. */
async function acquireLate(ending: 'breaks' | 'closes'): Promise<void> {
  const scene = await Scene.start(1);
  try {
    const app = await scene.open();
    const [first] = scene.connectionsOf(app);
    if (first === undefined) throw new Error('the client has not connected');
    first.stall(delayMs * 1_000, 'requests');
    // When a write times out, the client closes its silent connection.
    const write = ending === 'closes' && scene.begin(app, (client) => client.call('DEL', 'other'));
    const lock = await scene.run(app, (client) => client.acquire('job', { ttlMs: 600_000 }));
    if (write) await scene.finish(write).catch(() => undefined);
    else first.stall(60_000_000, 'requests');
    if (first.isOpen === (ending === 'closes'))
      throw new Error('the connection is in a wrong state');
    await scene.run(app, () => lock.release());
    for (let ms = 0; scene.heldKeys.length === 0; ms += 10) {
      if (ms > delayMs) throw new Error('the old acquisition has not got the lock');
      await scene.wait(10);
    }
    first.break();
    await scene.wait(10_000);
    if (scene.heldKeys.length > 0) throw new Error('no lock is held without a holder: job');
  } finally {
    scene.end();
  }
}
