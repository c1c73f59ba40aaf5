import { limits } from '../../../src/base/limits.ts';
import type { Application } from './application.ts';
import { Scene } from './scene.ts';
import type { SimConnection } from './sim-connection.ts';

/**
 * Races that random seeds reach too rarely. Each story throws if it leaves a lock behind. Where
 * nothing may happen, the story's mutant shows that the old command does arrive.
 */
export const clientStories = {
  'an old acquisition arrives after the release, on an open connection': () => acquireLate('open'),
  'an old acquisition arrives after the release, on a closed connection': () =>
    acquireLate('closed'),
  'an old acquisition arrives after the leader has forgotten its owner': acquireForgotten,
  'an old acquisition gets a second lease before the release': acquireAgain,
  'an old wait arrives after its caller has waited for longer than its time to live': waitTooLate,
  'an old wait arrives after the release of a minimum hold': waitBeyondHold,
  'an old extension arrives after the release of a minimum hold': extendBeyondHold,
  'a holder with a minimum hold loses its lock, and releases it': loseDuringHold,
  "a receiver's command arrives after it has given up": takeOverLate,
  "an old acquisition gets the lock while a chosen owner's release awaits its reply": () =>
    acquireDuringRelease('held'),
  "an old acquisition gets the lock after a chosen owner's release has found it lost": () =>
    acquireDuringRelease('lost'),
  'a chosen owner cancels its wait before it has read the grant': cancelChosen,
  'a reentrant call outlasts its caller': outlastCaller,
  'a task asks for a reentrant lock after its caller has left': enterLate,
} as const;

const delayMs = 10_000;

const ttlMs = 600_000;

/** Delays an acquisition until its caller has got and released the lock on another connection. */
function acquireLate(state: 'open' | 'closed'): Promise<void> {
  return play(async (scene, app) => {
    const first = delayRequests(scene, app, delayMs);
    // When a write times out, the client closes its silent connection.
    const write = state === 'closed' && scene.begin(app, (client) => client.call('DEL', 'other'));
    const lock = await scene.run(app, (client) => client.acquire('job', { ttlMs }));
    if (write) await scene.finish(write).catch(() => undefined);
    if (first.isOpen !== (state === 'open')) throw new Error('the connection is in a wrong state');
    await scene.run(app, () => lock.release());
    await watchFreeLock(scene, delayMs);
  });
}

/** Delays an acquisition for longer than a leader remembers a release. */
function acquireForgotten(): Promise<void> {
  return play(async (scene, app) => {
    const lateMs = limits.endedOwnerMs + delayMs;
    delayRequests(scene, app, lateMs);
    await scene.run(app, (client) => client.using('job', { ttlMs }, () => undefined));
    await waitForGrant(scene, lateMs);
    await scene.wait(1_000);
    await watchFreeLock(scene, 100);
  });
}

/** Delays an acquisition until an operator has forced the lease that its repetition has got. */
function acquireAgain(): Promise<void> {
  return play(async (scene, app, other) => {
    delayRequests(scene, app, delayMs);
    const lock = await scene.run(app, (client) => client.acquire('job', { ttlMs }));
    await scene.run(other, (client) => client.force('job'));
    await waitForGrant(scene, delayMs);
    if (await scene.run(app, () => lock.release())) throw new Error('release() returns true');
    await watchFreeLock(scene, 100);
  });
}

/** Delays a wait until its caller has timed out, when a lease of its first copy would be over. */
function waitTooLate(): Promise<void> {
  return play(async (scene, app, other) => {
    const lock = await scene.run(other, (client) => client.acquire('job', { ttlMs }));
    delayRequests(scene, app, delayMs);
    await scene.run(app, (client) => client.tryAcquire('job', { ttlMs: 2_000, waitMs: 4_000 }));
    await scene.run(other, () => lock.release());
    await watchFreeLock(scene, delayMs);
  });
}

function loseDuringHold(): Promise<void> {
  return play(async (scene, app) => {
    const options = { ttlMs: 1_000, minHoldMs: 5_000, maxHoldMs: 500 };
    const lock = await scene.run(app, (client) => client.acquire('job', options));
    await scene.wait(600);
    if (await scene.run(app, () => lock.release())) throw new Error('release() returns true');
    await scene.wait(4_000);
    if (scene.heldKeys.length === 0) throw new Error('the minimum hold has ended early');
    await scene.wait(1_000);
    await watchFreeLock(scene, 100);
  });
}

/** Delays the `SET` of a receiver until it has been cancelled. Another receiver gets the lock. */
function takeOverLate(): Promise<void> {
  return play(async (scene, app, other) => {
    const lock = await scene.run(other, (client) => client.acquire('job', { ttlMs }));
    const handover = await scene.run(other, () => lock.handOver({ ttlMs }));
    delayRequests(scene, app, delayMs);
    const aborter = new AbortController();
    const { signal } = aborter;
    const cancelled = scene.begin(app, (client) => client.takeOver(handover, { ttlMs, signal }));
    await scene.wait(100);
    await scene.run(app, async () => aborter.abort());
    await scene.finish(cancelled).catch(() => undefined);
    await scene.wait(delayMs);
    const next = await scene.run(other, (client) => client.takeOver(handover, { ttlMs }));
    if (next === null) throw new Error('a cancelled receiver has taken the lock');
  });
}

/** Delays a wait until its caller's minimum hold has passed, and another client has the lock. */
function waitBeyondHold(): Promise<void> {
  return play(async (scene, app, other) => {
    const options = { ttlMs, waitMs: 100_000 };
    // The client would close the connection after the reply, and so end the wait.
    delayRequests(scene, app, delayMs).stall(2 * delayMs * 1_000, 'replies');
    const job = { ...options, minHoldMs: 300 };
    await scene.run(app, (client) => client.using('job', job, async () => {}));
    const next = await scene.run(other, (client) => client.acquire('job', options));
    await scene.wait(delayMs - 1_000);
    await scene.run(other, () => next.release());
    await watchFreeLock(scene, 100);
  });
}

/** Delays an extension until its caller has released the lock, shortly before the hold's end. */
function extendBeyondHold(): Promise<void> {
  return play(async (scene, app) => {
    const options = { ttlMs: 30_000, minHoldMs: 14_000 };
    const lock = await scene.run(app, (client) => client.acquire('job', options));
    await scene.wait(9_000);
    const extensions = scene.connectionsOf(app).at(-1);
    extensions?.stall(4_000_000, 'requests');
    extensions?.stall(7_000_000, 'replies');
    await scene.wait(3_500);
    await scene.run(app, () => lock.release());
    await scene.wait(1_000);
    if (scene.heldKeys.length === 0) throw new Error('the minimum hold has ended early');
    await scene.wait(1_000);
    await watchFreeLock(scene, 3_000);
  });
}

/** Delays an acquisition until the release has run, and the release's reply until after that. */
function acquireDuringRelease(state: 'held' | 'lost'): Promise<void> {
  return play(async (scene, app, other) => {
    const options = { ttlMs, owner: `${app.name}:chosen` };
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
    await watchFreeLock(scene, 10);
  });
}

/** No final release protects a chosen owner from its own next acquisition. */
function cancelChosen(): Promise<void> {
  return play(async (scene, app, other) => {
    const lock = await scene.run(other, (client) => client.acquire('job', { ttlMs }));
    const aborter = new AbortController();
    const options = { ttlMs, waitMs: delayMs, owner: `${app.name}:chosen`, signal: aborter.signal };
    void scene.begin(app, (client) => client.acquire('job', options));
    await scene.wait(100);
    for (const each of scene.connectionsOf(app)) each.stall(300_000, 'replies');
    await scene.run(other, () => lock.release());
    await waitForGrant(scene, 100);
    await scene.run(app, async () => aborter.abort());
    await scene.wait(1_000);
    await watchFreeLock(scene, 100);
  });
}

/** The lease must last until the last call has left, and no longer. */
function outlastCaller(): Promise<void> {
  return play(async (scene, app) => {
    const options = { ttlMs: 600, reentrant: true };
    const inner = await scene.run(app, (client) =>
      client.using('job', options, () => client.acquire('job', options)),
    );
    await scene.wait(2_000);
    if (scene.heldKeys.length === 0 || inner.trustedMs === 0) {
      throw new Error('a holder keeps its lock until its work has stopped: job');
    }
    await scene.run(app, () => inner.release());
    await watchFreeLock(scene, 100);
  });
}

/** A task that the holder has started still has its context when a rival has got the lock. */
function enterLate(): Promise<void> {
  return play(async (scene, app, other) => {
    const { task } = await scene.run(app, (client) =>
      client.using('job', { ttlMs }, () => {
        const enter = () => client.tryAcquire('job', { ttlMs, reentrant: true });
        return { task: app.process.sleep(500).then(enter) };
      }),
    );
    await scene.run(other, (client) => client.acquire('job', { ttlMs }));
    if (await scene.finish(task)) throw new Error('a trusted lease is held: job');
  });
}

/** Plays a story with one node and two applications. */
async function play(
  story: (scene: Scene, app: Application, other: Application) => Promise<void>,
): Promise<void> {
  const scene = await Scene.start(1);
  try {
    await story(scene, await scene.open(), await scene.open());
  } finally {
    scene.end();
  }
}

/** Holds back the commands on the application's first connection, and returns that. */
function delayRequests(scene: Scene, app: Application, ms: number): SimConnection {
  const [first] = scene.connectionsOf(app);
  if (first === undefined) throw new Error('the client has not connected');
  first.stall(ms * 1_000, 'requests');
  return first;
}

async function waitForGrant(scene: Scene, limitMs: number): Promise<void> {
  for (let ms = 0; scene.heldKeys.length === 0; ms += 100) {
    if (ms > limitMs) throw new Error('the old acquisition has not got the lock');
    await scene.wait(100);
  }
}

async function watchFreeLock(scene: Scene, forMs: number): Promise<void> {
  for (let ms = 0; ms < forMs; ms += 10) {
    if (scene.heldKeys.length > 0) throw new Error('no lock is held without a holder: job');
    await scene.wait(10);
  }
}
