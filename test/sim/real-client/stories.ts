import { Scene } from './scene.ts';

/** Races that random seeds reach too rarely. Each story throws if it leaves a lock behind. */
export const clientStories = {
  'a connection delivers an acquisition, and breaks before the release': () =>
    acquireLate('breaks'),
  'the client closes a connection, which still delivers an acquisition': () =>
    acquireLate('closes'),
  'an old wait gets the lock after the release of a minimum hold': waitBeyondHold,
  'an old extension runs after the release of a minimum hold': extendBeyondHold,
  "an old acquisition gets the lock while a chosen owner's release awaits its reply": () =>
    acquireDuringRelease('held'),
  "an old acquisition gets the lock after a chosen owner's release has found it lost": () =>
    acquireDuringRelease('lost'),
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

/** Delays a wait until its caller's minimum hold has passed, and another client has the lock. */
async function waitBeyondHold(): Promise<void> {
  const scene = await Scene.start(1);
  try {
    const [app, other] = [await scene.open(), await scene.open()];
    const options = { ttlMs: 600_000, waitMs: 100_000 };
    const [first] = scene.connectionsOf(app);
    if (first === undefined) throw new Error('the client has not connected');
    // Because of this wait, the connection asks for results, and stays open until it has them.
    const busy = await scene.run(other, (client) => client.acquire('busy', options));
    const waiting = scene.begin(app, (client) => client.using('busy', options, async () => {}));
    await scene.wait(100);
    first.stall(delayMs * 1_000, 'requests');
    first.stall(2 * delayMs * 1_000, 'replies');
    const job = { ...options, minHoldMs: 300 };
    await scene.run(app, (client) => client.using('job', job, async () => {}));
    const next = await scene.run(other, (client) => client.acquire('job', options));
    await scene.wait(delayMs - 1_000);
    await scene.run(other, () => next.release());
    if (!scene.heldKeys.includes('job')) throw new Error('the old wait has not got the lock');
    await scene.wait(2 * delayMs);
    await scene.run(other, () => busy.release());
    await scene.finish(waiting);
    if (scene.heldKeys.length > 0) throw new Error('no lock is held without a holder: job');
  } finally {
    scene.end();
  }
}

/** Delays an extension until its caller has released the lock, shortly before the hold's end. */
async function extendBeyondHold(): Promise<void> {
  const scene = await Scene.start(1);
  try {
    const app = await scene.open();
    const options = { ttlMs: 30_000, minHoldMs: 14_000 };
    const lock = await scene.run(app, (client) => client.acquire('job', options));
    await scene.wait(9_000);
    const extensions = scene.connectionsOf(app).at(-1);
    extensions?.stall(4_000_000, 'requests');
    extensions?.stall(7_000_000, 'replies');
    await scene.wait(3_500);
    await scene.run(app, () => lock.release());
    await scene.wait(2_500);
    if (scene.heldKeys.length === 0) throw new Error('the old extension has not run');
    await scene.wait(3_000);
    if (scene.heldKeys.length > 0) throw new Error('no lock is held without a holder: job');
  } finally {
    scene.end();
  }
}

/** Delays an acquisition until the release has run, and the release's reply until after that. */
async function acquireDuringRelease(state: 'held' | 'lost'): Promise<void> {
  const scene = await Scene.start(1);
  try {
    const [app, other] = [await scene.open(), await scene.open()];
    const options = { ttlMs: 600_000, owner: `${app.name}:chosen` };
    await scene.run(app, (client) => client.using('other', options, async () => {}));
    const first = scene.connectionsOf(app).at(-1);
    first?.stall(delayMs * 1_000, 'requests');
    const acquired = scene.begin(app, (client) => client.acquire('job', options));
    await scene.wait(delayMs - 400);
    const lock = await scene.finish(acquired);
    if (state === 'lost') await scene.run(other, (client) => client.call('KFORCE', 'job', 'test'));
    for (const each of scene.connectionsOf(app)) if (each !== first) each.stall(800_000, 'replies');
    const released = scene.begin(app, () => lock.release());
    await scene.wait(200);
    if (scene.heldKeys.length > 0) throw new Error('the release has not run');
    await scene.wait(400);
    if (scene.heldKeys.length === 0) throw new Error('the old acquisition has not got the lock');
    const wasHeld = await scene.finish(released);
    if (wasHeld !== (state === 'held')) throw new Error(`release() returns ${wasHeld}`);
    if (scene.heldKeys.length > 0) throw new Error('no lock is held without a holder: job');
  } finally {
    scene.end();
  }
}
